// The JSON of the HTTP API, as zod schemas. They type the handlers' answers (routes.ts), and their descriptions reach
// users through the OpenAPI document. Each export becomes a named schema of that document, so renaming an export
// renames a type in generated clients.
//
// A route has one schema for 200 and 202, because a generated Java client reads both into the same class.
//
// The node never parses with these schemas. submission.ts parses the only request body by hand, to bound the cost.

import { z } from 'zod';
import {
  answerForms,
  answerSchema,
  freshAnswerSchema,
  servedSchema,
  sharedProofSchema,
  stateSchema,
} from '../../client/app-forms.ts';
import { blockSchema } from '../../client/proofs/served-block.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import { NO_END } from '../../protocol/chain/grant.ts';
import { offenceKinds } from '../../protocol/verify/conflict.ts';
import { receiptSchema } from '../../protocol/verify/verify-receipt.ts';
import { storageFields, VIEW_DESCRIPTION } from '../inspect/reports/feed.ts';
import { actionCodes } from '../inspect/why/causes.ts';
import { namedConsensusSchema } from '../inspect/why/consensus.ts';
import { notReadyCodes } from '../inspect/why/diagnosis.ts';
import { reportSchema } from '../inspect/why/schema.ts';
import { type ProblemCode, problems } from '../shared/problem-codes.ts';

export {
  findingSchema as finding,
  networkOverviewSchema as overview,
  updateSchema as update,
} from '../inspect/reports/feed.ts';
export { mergedIncidentsSchema as incidents } from '../inspect/reports/incidents.ts';

const int = z.int();
const count = int.min(0);
const text = z.string();
const time = int.describe('Milliseconds since 1970.');
const hexOf = (bytes: number) => text.regex(new RegExp(`^[0-9a-f]{${2 * bytes}}$`));
const hash = hexOf(32);
const chainId = hash.describe('Hash of the genesis document.');
const publicKey = hexOf(32).describe('Ed25519 public key.');
const encoding = z.enum(['hex', 'base64']);
const explanation = reportSchema.shape.explanation.shape;

export const named = z.object({ replica: int, name: text });
export const member = named.extend({ publicKey: publicKey.optional() });

/** The fields of an answer whose search has stopped early. */
const incompleteSearch = {
  searched: z
    .array(z.object({ from: count, to: count }))
    .optional()
    .describe('If a search has stopped early: the heights that this request has searched. Both ends are included.'),
  location: text.optional().describe('If a search has stopped early: the path at which any node goes on with it.'),
};

// ---- transactions and blocks ----------------------------------------------------------------------------------------

export const transactionReceipt = receiptSchema;
export const certificate = receiptSchema.shape.certificate;
export const inclusion = receiptSchema.shape.inclusion.def.innerType;

export const submission = z.strictObject({ encoding, transactions: z.array(text.min(2)).min(1) });

const slice = { bundle: hash.describe('Digest of the bundle.'), firstInBundle: count, transactionCount: int.min(1) };

export const certifiedAnswer = freshAnswerSchema;
export const { outcomes } = answerForms;
export const list = z.strictObject({ ...answerForms.list.shape, fresh: freshAnswerSchema.shape.fresh });
export const fate = z
  .strictObject(answerForms.fate.shape)
  .partial()
  .extend({
    status: z.literal('unknown').optional().describe('With 202, the answer has only this field and `until`.'),
    until: count
      .optional()
      .describe('The expiry, in milliseconds since 1970. Ask again after that time at the latest.'),
  });

export const sharedProof = z
  .object(sharedProofSchema.shape)
  .describe('With proofs=shared, this replaces `proof`. See docs/reference/proofs.md, "Shared proofs".');

export const omission = z
  .object({
    reason: text.describe('`too-large` or `busy`.'),
    message: text,
    location: text.describe('The path at which any node gives the positions and the receipts.'),
  })
  .describe('Present if the answer leaves out requested proofs or positions.');

export const committed = z.object({
  status: z.literal('committed'),
  ...slice,
  height: count,
  time: int.describe("Milliseconds since 1970, by the proposer's clock."),
  blockHash: hash,
  firstTransaction: count.describe('Index in the block.'),
  position: text.optional().describe('The position of the last transaction, for /v1/deliver and /v1/receipts.'),
  positions: z.array(text).optional().describe('The position of each transaction, in the order of the request.'),
  proof: z
    .object({ kind: z.literal('submission'), receipts: z.array(transactionReceipt), outcomes: z.array(outcomes) })
    .optional()
    .describe('A file for `synod verify`; the fields beside it are only claims.'),
  sharedProof: sharedProof.optional(),
  omitted: omission.optional(),
});

export const error = z
  .object({
    error: z.object({
      code: z.enum(Object.keys(problems) as ProblemCode[]),
      message: text,
      field: text.optional().describe('Which part of the request is to blame.'),
      mayBeOrdered: z
        .boolean()
        .optional()
        .describe('In every error of a submission: false if this request has ordered nothing, and never will.'),
      retryable: z
        .boolean()
        .optional()
        .describe('In every error of a submission: true if the same request can succeed later, or at another node.'),
      ...incompleteSearch,
      location: text
        .optional()
        .describe(
          'With `undecided` and `outcome-pending`: the path at which any node tells what has become of the bundle. If a search has stopped early: the path at which any node goes on with it.',
        ),
    }),
    ...committed.omit({ status: true }).partial().shape,
    unproven: z
      .array(z.object({ index: count, reason: text, location: text.optional().describe('The path of the outcome.') }))
      .optional()
      .describe(
        "The request's transactions without an outcome. The node only claims each reason; GET /v1/fates/{transaction} has a proof.",
      ),
  })
  .describe('Only `outcome-missing` has fields beside `error`: the block, and all that is proved.');

export const submitted = committed
  .partial({ height: true, time: true, blockHash: true, firstTransaction: true })
  .extend({
    status: z
      .enum(['committed', 'accepted', 'pending'])
      .describe(
        '`committed` comes with 200, and with the fields of the block. Treat `pending` like the error `undecided`.',
      ),
    expiresAt: count
      .optional()
      .describe('With 202, in ms since 1970. After this time, the location gives a final answer.'),
    location: text.optional().describe('With 202: the path at which any node tells what has become of the bundle.'),
  });

export const deliveredTransaction = z.object({
  position: text.describe('Give this as `after` to go on after this transaction.'),
  height: count,
  time: int.describe('The agreed time of the block, in milliseconds since 1970. It never runs back.'),
  submitter: publicKey.describe(
    'The key that has signed the bundle: of a node, a token or a client. It proves no user.',
  ),
  data: text.meta({ format: 'byte', description: 'The bytes of the transaction, in base64.' }),
});

export const delivery = z.object({
  transactions: z.array(deliveredTransaction),
  next: text.describe(
    "The position after this page. Store it together with the page's effects, also of an empty page.",
  ),
  current: z
    .boolean()
    .describe('False if this node is cut off or behind, so that newer transactions may exist. /readyz says why.'),
  head: count.describe("The height of this node's last block."),
});

export const header = z.object({
  height: count,
  hash: hash.describe("SHA-256 of the header's bytes."),
  parent: hash.describe('Hash of the block below.'),
  chainId,
  epoch: count,
  time,
  proposer: int,
  transactionRoot: hash.describe("RFC 6962 root of the block's transactions."),
  logRoot: hash.describe('RFC 6962 root of the log, one leaf for each block.'),
  transactionTotal: int,
  memberSetHash: hash.describe('Identifies the members that may sign.'),
  bodyHash: hash,
  handoverHash: hash.describe('Zeros, unless the block ends its epoch. Then it identifies the next members.'),
  bundleCount: int,
  transactionCount: int,
  payloadBytes: int,
});

const headed = z.object({
  header,
  headerBytes: hexOf(HEADER_BYTES).describe('The bytes that are hashed.'),
  inclusion: z.optional(inclusion),
});

export const block = z.strictObject(blockSchema.shape).extend(headed.shape);

export const headers = z.object({
  blocks: z
    .array(headed.extend({ certificate: z.nullable(certificate).describe("Null if a later block's covers this one.") }))
    .describe('Consecutive. Empty if the height is not decided yet.'),
  next: int.describe('The first height of the next page.'),
  lowest: count,
  head: count,
});

// ---- the application ------------------------------------------------------------------------------------------------

export const queryAnswer = answerSchema;
const result = z.union([z.literal('applied'), z.object({ refused: text })]);
export const results = z
  .object(stateSchema.shape)
  .partial({ hash: true })
  .extend({
    results: z
      .array(result.nullable())
      .describe(
        'Null for control transactions, grant transactions and no-ops. If the node has no results of a block in which ' +
          'a transaction is skipped, all other transactions have null too.',
      ),
  });
export const statement = servedSchema;

// ---- the replica ----------------------------------------------------------------------------------------------------

export const readPoint = z
  .object({ height: count })
  .describe('A ledger that has applied up to this height answers linearizably.');

const grant = z.object({
  client: publicKey,
  name: z.string().max(32),
  share: int,
  end: time.min(0).max(NO_END).nullable(),
});
export const grants = z.object({
  epoch: int,
  height: int,
  time: time
    .min(0)
    .max(NO_END)
    .optional()
    .describe("Grants end by this time: the node's, or the chain's if that is ahead."),
  issuers: z
    .array(z.object({ issuer: publicKey, serial: int, grants: z.array(grant) }))
    .describe('Empty on an open chain.'),
});

export const evidenceList = z
  .object({
    evidence: z.array(
      z.object({
        id: hexOf(16).describe('The first 16 bytes of the SHA-256 of the piece.'),
        culprit: member,
        offence: z.enum(offenceKinds),
        epoch: count,
        view: int.nullable().describe('Null for checkpoints.'),
        height: int.nullable().describe('Null for view-changes and new-views.'),
        words: text,
        bytes: int.describe('The size of the file.'),
        keptAt: time,
      }),
    ),
    newViews: z.array(z.object({ id: text.regex(/^new-view-[0-9]{1,16}$/), view: count, bytes: int })),
  })
  .describe('All stored items, oldest first. Do not trust the list: download the files and verify them.');

export const margin = z.object({
  voting: z.array(named),
  members: int,
  mayFail: int.describe('How many more of the voting replicas may fail. Also 0 if ordering has already stopped.'),
});

export const rules = z
  .object({ active: int.nullable(), statement: z.object({ publicKey, known: int.min(1), signature: hexOf(64) }) })
  .describe("The epoch's rules, null without its proof; and the node's signed statement of the highest that it knows.");

export const consensus = namedConsensusSchema(named);

export const status = z.object({
  node: z.object({
    replica: int.describe("The node's number in the current epoch. For an observer, a number that no member has."),
    name: text,
    observer: z.boolean().optional().describe('True if the node is an observer. Absent otherwise.'),
    version: text,
    startedAt: time,
    formats: z
      .object({ wireMin: int, wireMax: int, log: int, rules: int })
      .describe('The wire formats, the log format and the highest rules of this build.'),
    runtime: text,
  }),
  rules: rules.optional(),
  chain: z.object({
    name: text,
    chainId,
    access: z.enum(['open', 'permissioned']).describe('On a permissioned chain, only granted clients may write.'),
    protocol: text,
    members: z.array(member),
  }),
  ready: z.boolean(),
  reason: z.object({ code: text, message: text }).nullable(),
  epoch: count,
  view: count.describe(VIEW_DESCRIPTION),
  primary: member.describe('The member to which the view belongs. Under Paxos and Raft, use `consensus.leader`.'),
  consensus: consensus.optional(),
  phase: explanation.phase,
  height: count,
  hash: hash.describe('Hash of the last decided block.'),
  stable: count,
  lowest: count,
  gaps: z
    .array(z.object({ from: int.min(1), to: int.min(1) }))
    .describe('Decided blocks that the retention asks for and this node lacks. Both ends are included.'),
  ...storageFields,
  highestSeen: count,
  mempool: explanation.mempool,
  inFlight: int,
  viewChanges: int,
  timeoutMs: int,
  margin,
  waits: z.array(explanation.waits.element.extend({ missing: z.array(member), words: text })),
  peers: z.array(explanation.peers.element.extend({ name: text })),
});

const causeCodes = [
  ...notReadyCodes,
  'app-split',
  'log-pinned',
  'disk-slow',
  'disk-low',
  'clock-off',
  'proposal-misdated',
  'batch-missing',
  'votes-missing',
  'proposal-missing',
  'checkpoint-missing',
  'primary-silent',
  'primary-slow',
  'leader-suspected',
  'stalled',
  'two-proposals',
  'proven-faulty',
  'duplicate-process',
  'throttled',
  'uplink-full',
  'uplink-slow',
  'not-voting',
  'member-away',
  'link-down',
] as const;

export const cause = z
  .looseObject({ code: z.enum(causeCodes), who: z.array(named), since: time.nullable(), words: text })
  .describe('docs/reference/causes.md explains the codes. Some have further fields, such as have, need and height.');

export const action = z.object({
  code: z.enum(actionCodes),
  who: z.array(named),
  count: int.describe('This many of them are enough.'),
  reason: text.optional().describe('The reason of a failed connection that this action removes.'),
  part: text.optional().describe('With `repair`: the damaged part.'),
  about: text.optional().describe('With `code`: why the application does not go on.'),
  transaction: hash.optional().describe('If `about` is `skip`: the transaction at which the application fails.'),
  leaderIs: z.enum(['deciding', 'stuck']).optional().describe('With `look`, for a suspected leader.'),
  words: text,
});

export const why = reportSchema.extend({
  appState: reportSchema.shape.state,
  replica: named,
  chain: z.object({ name: text, chainId, members: z.array(text) }),
  healthy: z.boolean().describe('True if there is no fault, even if `words` begins with "idle".'),
  ready: z.boolean().describe('The same as /readyz reports.'),
  state: z.enum([...explanation.phase.options, 'cut-off', 'draining']),
  words: text,
  causes: z.array(cause),
  action: action.nullable(),
  margin,
  waits: z.array(text),
  heard: z.array(text).describe('The last message from each peer, and its time.'),
});

const causes = z.array(z.object({ code: text, words: text }));
const stages = ['unknown', 'proposed', 'prepared', 'committed', 'decided'] as const;
const content = z.object({ proposer: named, bundles: int, transactions: int });

export const heightExplanation = z.object({
  replica: named.optional(),
  height: count,
  stage: z.enum([...stages, 'pruned']),
  view: count,
  head: count,
  lowest: count,
  quorum: int,
  words: text,
  decided: content
    .extend({ hash, time, certified: z.object({ height: count, view: count, signers: z.array(named) }) })
    .nullable(),
  candidates: z.array(
    z.object({
      hash,
      accepted: z.boolean(),
      block: content.nullable(),
      prepares: z.array(named),
      commits: z.array(named),
      acceptedAt: time.nullable(),
      preparedAt: time.nullable(),
    }),
  ),
  causes,
});

export const bundleExplanation = z.object({
  replica: named,
  digest: hash,
  bundle: hash.nullable(),
  transaction: int.nullable(),
  stage: z.enum([...stages, 'refused', 'expired', 'pooled']),
  words: text,
  height: count.nullable(),
  index: int.nullable(),
  result: result.optional().describe("This node's claim of what the application has made of a decided transaction."),
  mempool: z
    .object({
      since: time,
      ahead: int,
      session: count,
      sequence: count,
      nextSequence: count,
      validUntil: count,
      forwardedAt: time.nullable(),
    })
    .nullable(),
  refused: z.object({ code: text, at: time }).nullable(),
  block: heightExplanation.nullable(),
  causes,
  ...incompleteSearch,
});

export const progress = z
  .union([heightExplanation, bundleExplanation])
  .describe('If the item is unknown, the stage says so.');

export const alive = z.object({ alive: z.boolean(), eventLoopDelayMs: z.object({ median: int, max: int }) });
export const ready = z.object({
  ready: z.boolean(),
  height: count,
  view: count,
  health: text.optional().describe("The health status for this node's users. It does not change readiness."),
});
