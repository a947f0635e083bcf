// All routes of the HTTP API. A test checks that openapi.json describes exactly these.

import type { Bytes } from '../../crypto/bytes.ts';
import { encodeEpochsFile } from '../../inspect/proofs/epochs-file.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { AppService } from '../app/app-service.ts';
import openapi from '../openapi.json' with { type: 'json' };
import type { ReplicaPort } from '../ports.ts';
import type { EvidenceSource } from '../replica/evidence-book.ts';
import { appRoutes } from './app-routes.ts';
import type { Events } from './events.ts';
import { evidenceFile, evidenceList } from './evidence.ts';
import { json, type Route } from './exchange.ts';
import { grantsForm } from './grants.ts';
import type { LoopHealth } from './loop-health.ts';
import { problem } from './problem.ts';
import type { BlockRoutes } from './reads.ts';
import { type NodeInfo, notReady, statusForm } from './status.ts';
import { checkpointNote, tile } from './tiled-log.ts';
import type { Transactions } from './transactions.ts';
import type { Why } from './why.ts';

/** The text of a scrape (daemon/telemetry/metrics.ts). */
export interface MetricsSource {
  readonly contentType: string;
  scrape(): Promise<string>;
}

export interface RouteParts {
  readonly replica: ReplicaPort;
  readonly app: AppService | undefined;
  readonly reads: BlockRoutes;
  readonly events: Events;
  readonly why: Why;
  readonly transactions: Transactions;
  readonly health: LoopHealth;
  readonly metrics: MetricsSource;
  readonly node: NodeInfo;
  readonly evidence: EvidenceSource;
  /** The document's bytes, as the chain id hashes them. */
  readonly genesisDocument: Bytes;
  readonly epochs: EpochChain;
  draining(): boolean;
}

export const get = (role: Route['role'], path: string, query: readonly string[], answer: Route['answer']): Route => ({
  role,
  method: 'GET',
  path,
  query,
  answer,
});

/** The routes that a verifier needs. `synod console` serves them too. */
export const proofRoutes = (genesisDocument: Bytes, epochs: EpochChain): Route[] => [
  get('public', '/v1/genesis', [], () => ({ status: 200, contentType: 'application/json', body: genesisDocument })),
  get('public', '/v1/epochs', [], () => ({
    status: 200,
    contentType: 'application/octet-stream',
    body: encodeEpochsFile(epochs.last.chainId, epochs.proofs),
  })),
];

export function routesOf(parts: RouteParts): readonly Route[] {
  const { replica, reads, why, transactions, health, metrics, node, evidence, genesisDocument, epochs, draining } =
    parts;
  return [
    {
      role: 'submit',
      method: 'POST',
      path: '/v1/transactions',
      query: ['wait', 'timeout', 'receipts'],
      answer: (exchange) => transactions.post(exchange),
    },
    get('read', '/v1/bundles/{digest}', ['first', 'count', 'receipts'], (exchange) => reads.bundle(exchange)),
    get('read', '/v1/blocks', ['from', 'limit'], (exchange) => reads.headers(exchange)),
    get('read', '/v1/blocks/{height}', ['encoding'], (exchange) => reads.block(exchange)),
    get('read', '/v1/read-point', [], () => reads.readPoint()),
    ...appRoutes(parts.app, epochs),
    get('read', '/v1/status', [], () => json(200, statusForm(replica, node, draining()))),
    get('read', '/v1/grants', [], () => json(200, grantsForm(replica))),
    get('read', '/v1/evidence', [], () => evidenceList(evidence)),
    get('read', '/v1/evidence/{id}', [], (exchange) => evidenceFile(evidence, exchange)),
    get('read', '/v1/why', [], () => json(200, { ...why.why(), mismatches: node.mismatches?.() ?? [] })),
    get('read', '/v1/explain/{place}', [], (exchange) => why.explain(exchange)),
    get('read', '/v1/events', [], (exchange) => parts.events.answer(exchange)),
    ...proofRoutes(genesisDocument, epochs),
    get('public', '/v1/log/checkpoint', [], () => checkpointNote(replica, epochs)),
    get('read', '/v1/log/tile/{path}', [], (exchange) => tile(replica, exchange)),
    get('public', '/v1/openapi.json', [], () => json(200, openapi)),
    get('probe', '/healthz', [], () => {
      const { responsive, medianMs, maxMs } = health.read();
      if (!responsive) return problem('loop-slow', `the event loop is late by ${medianMs} ms`);
      return json(200, { alive: true, eventLoopDelayMs: { median: medianMs, max: maxMs } });
    }),
    get('probe', '/readyz', [], () => {
      const explanation = replica.explain();
      const reason = notReady(explanation, replica.document, draining());
      if (reason !== null) return problem(reason.code, reason.message, { retryAfterSeconds: 1 });
      return json(200, { ready: true, height: explanation.height, view: explanation.view });
    }),
    get('metrics', '/metrics', [], async () => ({
      status: 200,
      contentType: metrics.contentType,
      body: await metrics.scrape(),
    })),
  ];
}
