// The table of all routes of the HTTP API. A row has the route's role, parameters, schemas, error codes and handler.
// The table drives both the router and the OpenAPI document, and the compiler checks each handler's JSON against the
// row's schemas.
//
// To add a route, add a row and run `npm run docs`. http-api.ts checks the role, charges the time account, and refuses
// query parameters that the row does not list. The row's `problems` are only documentation: keep them equal to what the
// handler returns.

import { z } from 'zod';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { JsonOf } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { mergeIncidentLists } from '../inspect/reports/incidents.ts';
import { notReadyCodes } from '../inspect/why/diagnosis.ts';
import type { Report } from '../inspect/why/schema.ts';
import type { ReplicaPort } from '../ports.ts';
import type { EvidenceSource } from '../replica/evidence-store.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import type { Reporter } from '../telemetry/reporter.ts';
import type { AppApi } from './app-api.ts';
import type { CertificateWatcher } from './certificate.ts';
import type { DeliverRoute } from './deliver.ts';
import type { EventStreams } from './events.ts';
import { type ApiRoute, type Exchange, jsonReply, type LaterResult, type Route, type RouteResult } from './exchange.ts';
import { buildOpenapiDocument, type Operation } from './openapi.ts';
import { parameterLocation, parameters } from './parameters.ts';
import { httpProblem, standardProblem } from './problem.ts';
import type { BlockRoutes } from './reads.ts';
import * as schemas from './schemas.ts';
import { findNotReadyReason, type LoopHealth, type NodeInfo, statusToJson } from './status.ts';
import { serveCheckpointNote, serveTile } from './tiled-log.ts';
import { evidenceToJson, grantsToJson } from './to-json.ts';
import { beginSubmission, type TransactionsOptions } from './transactions.ts';
import type { DiagnosisRoutes } from './why.ts';

/** The text of a scrape (daemon/telemetry/metrics.ts). */
export interface MetricsSource {
  readonly contentType: string;
  scrape(): Promise<string>;
}

export interface RouteParts {
  readonly replica: ReplicaPort;
  readonly app: AppApi | undefined;
  readonly reads: BlockRoutes;
  readonly events: EventStreams;
  readonly why: DiagnosisRoutes;
  readonly transactions: TransactionsOptions;
  readonly deliveries: DeliverRoute;
  readonly health: LoopHealth;
  /** Absent without `http.tls`. */
  readonly certificate?: Pick<CertificateWatcher, 'facts'> | undefined;
  readonly lacksUserPort: () => boolean;
  readonly metrics: MetricsSource;
  readonly node: NodeInfo;
  /** Absent if the node keeps no evidence. */
  readonly evidence?: EvidenceSource | undefined;
  /** The document's bytes, as the chain id hashes them. */
  readonly genesisDocument: Bytes;
  readonly epochs: EpochChain;
  readonly reporter: Pick<Reporter, 'nodeCode' | 'healthStatus' | 'incidents' | 'onMetricsScraped' | 'diskDaysToFull'>;
  report(): Report;
}

/** Returns a row of the table. The compiler holds the JSON that `handle` returns against the row's schemas. */
function defineRoute<Ok extends z.core.$ZodType>(
  id: string,
  role: Route['role'],
  path: string,
  row: Omit<Operation, 'id' | 'role' | 'method' | 'path'> & {
    readonly answer: Ok;
    readonly handle: (
      parts: RouteParts,
      exchange: Exchange,
    ) => NoInfer<RouteResult<JsonOf<Ok>> | LaterResult<JsonOf<Ok>>>;
  },
) {
  return { id, role, method: row.body ? 'POST' : 'GET', path, ...row } as const;
}

const BYTES = 'application/octet-stream';
const binarySchema = (description: string) => z.string().meta({ format: 'binary', description });
const proofParameters = [parameters.atLeast, parameters.epoch, parameters.consistency, parameters.challenge];
const appProblems = ['app-absent', 'app-unavailable', 'no-quorum', 'path-invalid'] as const;
const APP_ABSENT = httpProblem('app-absent');

/** The handlers for what a verifier needs. `synod console` serves them too. */
export const genesisReply = (body: Bytes) => ({ status: 200, contentType: 'application/json', body });
export const epochsReply = ({ last, proofs }: EpochChain) => ({
  status: 200,
  contentType: BYTES,
  body: encodeEpochsFile(last.chainId, proofs),
});

const positionProblems = [
  'position-invalid',
  'position-foreign',
  'position-pruned',
  'block-pending',
  'draining',
] as const;

const transactions = [
  defineRoute('postTransactions', 'submit', '/v1/transactions', {
    summary: 'Submits transactions. They go into one block, consecutively and in this order.',
    description:
      'On success, the transactions are ordered for good; with `wait=outcome` the answer also proves the outcome of each one, and with `wait=accepted` they are only taken. Without an answer, or after a `retryable` error, send the same bytes again to any node. Unless `mayBeOrdered` was false, they may then be ordered twice, so a ledger applies each signer and id once.',
    parameters: [parameters.wait, parameters.timeout, parameters.receipts, parameters.proofs, parameters.epoch],
    body: { 'application/json': schemas.submission, [BYTES]: binarySchema('The bytes of one transaction.') },
    answer: schemas.submitted,
    accepted: 'Only with wait=accepted: taken, but perhaps never ordered. Ask at `location`.',
    problems: [
      ...([
        'request-malformed',
        'request-timeout',
        'content-type-unsupported',
        'content-encoding-unsupported',
      ] as const),
      'idempotency-key-unsupported',
      'body-empty',
      'body-not-json',
      'body-invalid',
      'body-too-large',
      'bundle-too-large',
      'transaction-empty',
      'transaction-too-large',
      'transactions-too-many',
      'not-granted',
      'control-refused',
      'grant-refused',
      'app-absent',
      'app-refused',
      'app-unavailable',
      'not-ordered',
      'undecided',
      'outcome-pending',
      'outcome-missing',
      'client-quota',
      'draining',
      'mempool-full',
      'disk-low',
      'sessions-full',
    ],
    handle: ({ transactions }, exchange) => beginSubmission(transactions, exchange),
  }),
  defineRoute('deliver', 'read', '/v1/deliver', {
    summary: "The users' transactions after a position, in order. Waits if there are none.",
    description:
      'On success, the page has the next transactions after the position, without a gap. The answer has no proof, so ask a node that you run yourself, such as that of `synod observe`.',
    parameters: [parameters.after, parameters.firstBlock, parameters.transactions, parameters.patience],
    answer: schemas.delivery,
    problems: positionProblems,
    isFeed: true,
    handle: ({ deliveries }, exchange) => deliveries.servePage(exchange),
  }),
  defineRoute('getReceipt', 'read', '/v1/receipts/{position}', {
    summary: 'The receipt of the transaction at a position, as a file for `synod verify`.',
    description:
      'On success, the answer proves that the transaction is at this position. If the node does not have the block yet, it waits for up to a second, and then answers 503.',
    parameters: [parameters.position, parameters.epoch],
    answer: schemas.transactionReceipt,
    problems: positionProblems,
    handle: ({ reads }, exchange) => reads.serveReceipt(exchange),
  }),
  defineRoute('getBundle', 'read', '/v1/bundles/{digest}', {
    summary: 'The position of a decided bundle, with receipts.',
    description:
      'On success, the bundle is decided, and the answer has its receipts or says where they are. At the `location` of a submission, any node also says whether the bundle is pending, expired or pruned. In a long history, follow the `location` of each `search-incomplete`.',
    parameters: [
      ...[parameters.digest, parameters.first, parameters.count, parameters.above, parameters.expiresAt],
      ...[parameters.below, parameters.resume, parameters.receipts, parameters.proofs, parameters.epoch],
    ],
    answer: schemas.committed,
    problems: [
      'path-invalid',
      'bundle-not-found',
      'bundle-pending',
      'bundle-expired',
      'bundle-pruned',
      'search-incomplete',
      'block-pending',
    ],
    handle: ({ reads }, exchange) => reads.serveBundle(exchange),
  }),
];

const blocks = [
  defineRoute('getBlocks', 'read', '/v1/blocks', {
    summary: 'Headers of decided blocks.',
    parameters: [parameters.from, parameters.limit],
    answer: schemas.headers,
    problems: ['block-pruned'],
    handle: ({ reads }, exchange) => reads.serveHeaders(exchange),
  }),
  defineRoute('getBlock', 'read', '/v1/blocks/{height}', {
    summary: 'A decided block, with its certificate.',
    description: 'On success, the answer proves that this block is decided at this height.',
    parameters: [parameters.height, parameters.encoding],
    answer: schemas.block,
    problems: ['path-invalid', 'block-not-found', 'block-pruned'],
    handle: ({ reads }, exchange) => reads.serveBlock(exchange),
  }),
  defineRoute('getCheckpoint', 'public', '/v1/log/checkpoint', {
    summary: 'The newest stable checkpoint, as a signed note.',
    description: 'On success, a quorum has signed this root of the log.',
    type: 'text/plain',
    answer: z.string().describe('See c2sp.org/tlog-checkpoint, and docs/reference/wire.md, "Checkpoint notes".'),
    problems: ['checkpoint-not-found'],
    handle: ({ replica, epochs }) => serveCheckpointNote(replica, epochs),
  }),
  defineRoute('getTile', 'read', '/v1/log/tile/{path}', {
    summary: 'A tile of the log tree, which has one leaf per block.',
    parameters: [parameters.tile],
    type: BYTES,
    answer: binarySchema('Hashes of 32 bytes, or entries, each after its length (2 bytes, big-endian).'),
    problems: ['path-invalid', 'tile-not-found', 'tile-pruned'],
    handle: ({ replica }, exchange) => serveTile(replica, exchange),
  }),
];

const replica = [
  defineRoute('getGrants', 'read', '/v1/grants', {
    summary: 'The issuers and their grants.',
    answer: schemas.grants,
    handle: ({ replica }) => jsonReply(200, grantsToJson(replica)),
  }),
  defineRoute('getEvidence', 'read', '/v1/evidence', {
    summary: 'The conflicting statements that this replica has seen, and the new-views that it entered.',
    answer: schemas.evidenceList,
    handle: ({ evidence }) => jsonReply(200, evidenceToJson(evidence ?? { pieces: [], newViews: [] })),
  }),
  defineRoute('getEvidenceFile', 'read', '/v1/evidence/{id}', {
    summary: 'One item as a file, for `synod verify` and `synod audit forks`.',
    description: 'On success, the file has the signed messages of this item.',
    parameters: [parameters.evidence],
    type: BYTES,
    answer: binarySchema('See docs/reference/wire.md, "Evidence files".'),
    problems: ['evidence-not-found'],
    async handle({ evidence }, { path }) {
      const body = await evidence?.read(path.get('id') ?? '');
      return body ? { status: 200, contentType: BYTES, body } : standardProblem('evidence-not-found', { field: 'id' });
    },
  }),
  defineRoute('queryApplication', 'read', '/v1/query/{path}', {
    summary: 'Asks the application.',
    parameters: [parameters.queryPath, parameters.data, parameters.atLeast],
    answer: schemas.queryAnswer,
    problems: [...appProblems, 'app-refused'],
    handle: ({ app }, exchange) => app?.routes.queryAnswer(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getProof', 'read', '/v1/proofs/{path}', {
    summary: "Asks the application, and adds a quorum's statements. The answer is a file for `synod verify`.",
    description: 'On success, a quorum has signed the state from which the answer comes.',
    parameters: [parameters.queryPath, parameters.data, parameters.seen, ...proofParameters],
    answer: schemas.certifiedAnswer,
    problems: [...appProblems, 'app-refused'],
    handle: ({ app }, exchange) => app?.routes.certifiedAnswer(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getList', 'read', '/v1/list', {
    summary: "A page of a ledger's keys and values, with the proof that none is missing, as a file for `synod verify`.",
    description: 'On success, the answer proves all entries of the range up to `next`.',
    parameters: [
      parameters.prefix,
      parameters.fromKey,
      parameters.toKey,
      parameters.afterKey,
      parameters.entries,
      ...proofParameters,
    ],
    answer: schemas.list,
    problems: [...appProblems, 'app-refused'],
    handle: ({ app }, exchange) => app?.routes.list(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getFate', 'read', '/v1/fates/{transaction}', {
    summary:
      "The proof that a ledger's transaction is applied, refused or never to be applied, as a file for `synod verify`.",
    description:
      'On success, which is status 200, the answer proves what has become of these bytes. After 202 the transaction may still be applied, and after `never` another one with its id may have been. Sign the payment again only with the same id, and only while the ledger keeps that id; the SDK checks this with `firstAttemptAt`.',
    parameters: [parameters.signed, parameters.atLeast, parameters.epoch],
    answer: schemas.fate,
    accepted: 'The fate is not known yet.',
    problems: [...appProblems, 'app-refused', 'fate-pruned'],
    handle: ({ app }, exchange) => app?.routes.fate(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getOutcome', 'read', '/v1/outcomes/{hash}', {
    summary: "A transaction's outcome with its proof, as a file for `synod verify`.",
    description: 'On success, the answer proves that the ledger has applied or refused this transaction.',
    parameters: [parameters.transaction, parameters.atLeast, parameters.epoch],
    answer: schemas.outcomes,
    problems: [...appProblems, 'no-outcome'],
    handle: ({ app }, exchange) => app?.routes.outcomes(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getOutcomes', 'read', '/v1/outcomes', {
    summary:
      'A page of consecutive outcomes with their proof. Ask on from the next number. After an empty page, give its height as `seen` to wait for new ones.',
    description: 'On success, the answer proves each outcome from this number on, without a gap.',
    parameters: [parameters.number, parameters.seen, parameters.atLeast, parameters.epoch],
    answer: schemas.outcomes,
    problems: [...appProblems, 'no-outcome'],
    handle: ({ app }, exchange) => app?.routes.outcomes(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getResults', 'read', '/v1/results/{height}', {
    summary: "This node's claim of the results of a block, by the index of a receipt.",
    parameters: [parameters.executed],
    answer: schemas.results,
    problems: [...appProblems, 'app-not-kept'],
    handle: ({ app }, exchange) => app?.routes.results(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getStatement', 'read', '/v1/statements/{height}', {
    summary: "This member's signed statement of the application hash.",
    description: 'On success, this member has signed this state.',
    parameters: [parameters.executed],
    answer: schemas.statement,
    problems: [...appProblems, 'app-not-kept'],
    handle: ({ app }, exchange) => app?.routes.statement(exchange) ?? APP_ABSENT,
  }),
  defineRoute('getReadPoint', 'read', '/v1/read-point', {
    summary: 'A height, decided here, that covers every result reported to anyone before this request.',
    description: 'On success, a read at this height is linearizable.',
    answer: schemas.readPoint,
    problems: ['reads-unsupported', 'reads-full', 'read-unconfirmed'],
    handle: ({ reads }) => reads.serveReadPoint(),
  }),
  defineRoute('getStatus', 'read', '/v1/status', {
    summary: 'The status of this replica, and what it waits for.',
    answer: schemas.status,
    handle: ({ replica, node, report, reporter }) =>
      jsonReply(200, statusToJson(replica, node, report(), reporter.diskDaysToFull)),
  }),
  defineRoute('getWhy', 'read', '/v1/why', {
    summary: "This replica's own diagnosis, with the facts behind it.",
    answer: schemas.why,
    handle: ({ why }) => jsonReply(200, why.ownDiagnosis()),
  }),
  defineRoute('getHealthStatus', 'read', '/v1/health-status', {
    summary:
      'Are the users of the network served? This node asks all members for signed reports, which can take seconds.',
    answer: schemas.overview,
    handle: async ({ reporter }) => jsonReply(200, await reporter.healthStatus()),
  }),
  defineRoute('getIncidents', 'read', '/v1/incidents', {
    summary: 'The troubles that this node has seen in the last days: when, what users got, and the cause.',
    answer: schemas.incidents,
    handle: ({ reporter }) => jsonReply(200, mergeIncidentLists(new Map([['', reporter.incidents]]), 1, hostTime())),
  }),
  defineRoute('getExplanation', 'read', '/v1/explain/{subject}', {
    summary: 'The progress of a block, a bundle or a transaction at this replica, and what delays it.',
    description: 'If the stage is `unknown` and the answer has a `location`, older blocks remain to be searched there.',
    parameters: [parameters.subject, parameters.below],
    answer: schemas.progress,
    problems: ['path-invalid'],
    handle: ({ why }, exchange) => why.serveExplanation(exchange),
  }),
  defineRoute('getEvents', 'read', '/v1/events', {
    summary: 'The feed of the console, as server-sent events, twice per second.',
    type: 'text/event-stream',
    answer: schemas.update,
    handle: ({ events }, exchange) => events.openStream(exchange),
  }),
  defineRoute('getEpochs', 'public', '/v1/epochs', {
    summary: 'The epoch proofs. With the genesis document they prove the members of every epoch.',
    description: 'On success, the file proves the members of every epoch that this node knows.',
    type: BYTES,
    answer: binarySchema(
      'synod-v1:epochs and a zero, the chain id, then each proof after its length (4 bytes, big-endian).',
    ),
    handle: ({ epochs }) => epochsReply(epochs),
  }),
  defineRoute('getGenesis', 'public', '/v1/genesis', {
    summary: 'The genesis document, byte for byte: its hash is the chain id.',
    answer: z.record(z.string(), z.unknown()),
    handle: ({ genesisDocument }) => genesisReply(genesisDocument),
  }),
  defineRoute('getOpenapi', 'public', '/v1/openapi.json', {
    summary: 'The OpenAPI 3.1 document of this API.',
    answer: z.record(z.string(), z.unknown()),
    handle: () => ({ status: 200, contentType: 'application/json', body: openapiText() }),
  }),
];

const operations = [
  defineRoute('getHealth', 'probe', '/healthz', {
    summary: "Is the process alive and its event loop responsive? For a supervisor's liveness probe.",
    answer: schemas.alive,
    problems: ['loop-slow'],
    handle({ health }) {
      const { responsive, medianMs, maxMs } = health.lastMeasurement();
      if (!responsive) return httpProblem('loop-slow', `the event loop is late by ${medianMs} ms`);
      return jsonReply(200, { alive: true, eventLoopDelayMs: { median: medianMs, max: maxMs } });
    },
  }),
  defineRoute('getReady', 'probe', '/readyz', {
    summary: 'Can this node serve a user now? For a load balancer.',
    description: 'A refusal gives the same reason as /v1/why. Do not restart the node for it.',
    answer: schemas.ready,
    problems: [...notReadyCodes, 'api-port-unavailable', 'certificate-unusable', 'read-refused', 'recovery-missing'],
    handle({ replica, report, certificate, lacksUserPort, reporter }) {
      if (lacksUserPort()) return httpProblem('api-port-unavailable', undefined, { retryAfterSeconds: 1 });

      // Nodes often share a certificate, and a proxy may verify none. So its dates and names do not count (HTTP-14).
      if (certificate?.facts.problem?.kind === 'unusable')
        return httpProblem('certificate-unusable', undefined, { retryAfterSeconds: 1 });

      const own = report();
      const { explanation } = own;
      const reason = findNotReadyReason(own, replica.document);
      if (reason !== null) return httpProblem(reason.code, reason.message, { retryAfterSeconds: 1 });
      return jsonReply(200, {
        ready: true,
        height: explanation.height,
        view: explanation.view,
        health: reporter.nodeCode,
      });
    },
  }),
  defineRoute('getMetrics', 'metrics', '/metrics', {
    summary: 'Metrics for Prometheus.',
    type: 'text/plain',
    answer: z.string().describe('Text exposition format.'),
    async handle({ metrics, reporter }) {
      reporter.onMetricsScraped();
      return { status: 200, contentType: metrics.contentType, body: await metrics.scrape() };
    },
  }),
];

/** The routes, by their tag in the OpenAPI document. */
export const routeTable = { transactions, blocks, replica, operations };

let text: string | undefined;

/** Returns the OpenAPI document. The first call builds it. */
export function openapiText(): string {
  text ??= `${JSON.stringify(buildOpenapiDocument(routeTable))}\n`;
  return text;
}

export const bindRoutes = (parts: RouteParts): readonly ApiRoute[] =>
  Object.values(routeTable)
    .flat()
    .map(({ role, method, path, parameters = [], isFeed = false, handle }) => ({
      isFeed,
      role,
      method,
      path,
      query: parameters.filter((each) => parameterLocation(path, each) === 'query').map(({ name }) => name),
      handle: (exchange) => handle(parts, exchange),
    }));
