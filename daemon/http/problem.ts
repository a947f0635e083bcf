// The errors of the HTTP API. Every error is answered as `{"error": {"code", "message", "field"?}}`, with the status
// from this table. An error of a submission also has `mayBeOrdered` and `retryable`. The OpenAPI document lists the
// same texts.
//
// Programs decide by the code, which never changes its meaning. Messages are for people and may change.

import { describeMissingBlock, type Extent, type Gap } from '../../protocol/chain/gaps.ts';
import type { RefusalBasis } from '../gateway/finality.ts';

/** For each code, the status and the meaning. The meaning is also the message, unless the caller has a better one. */
export const problems = {
  'host-unknown': [421, 'the Host is a name that this node does not know; add it to `http.names`'],
  'origin-refused': [403, 'the request comes from a page of another site'],
  'token-missing': [401, 'the role needs a token'],
  'token-unknown': [401, 'this node does not know the token; ask its operator for a new one'],
  'role-missing': [403, 'the token lacks the role'],
  'role-not-served': [403, 'the role is off, or has another port; see `http.roles`'],
  'not-found': [404, 'see /v1/openapi.json for what is here'],
  'block-not-found': [404, 'the block is not decided yet'],
  'block-pending': [503, 'the block is not decided at this node yet; ask again'],
  'block-pruned': [410, 'this node no longer has the block; ask one that keeps more'],
  'position-invalid': [400, 'give `start`, or a position exactly as it was delivered; to begin at a block, use `from`'],
  'position-foreign': [
    409,
    'the position is of another chain, or a recovery has dropped its block; check the node, or build the state again from `start`',
  ],
  'position-pruned': [410, 'this node lacks the blocks at the position; ask one that keeps more'],
  'bundle-not-found': [
    404,
    'this node does not know the bundle; use the whole `location` of its submission to learn more',
  ],
  'bundle-pending': [404, 'the bundle is not decided at this node, and may still be; ask again'],
  'bundle-expired': [410, 'this node claims that the bundle was never ordered and never will be; send it again'],
  'bundle-pruned': [410, 'this node lacks blocks that may hold the bundle; ask one that keeps more'],
  'search-incomplete': [
    422,
    'one request searches only a part of the log, and the bundle may be in the rest; go on at `location`',
  ],
  'checkpoint-not-found': [404, 'this epoch has no signed checkpoint here yet: ask again after more blocks'],
  'tile-not-found': [404, 'the tile reaches above the last block here'],
  'tile-pruned': [410, 'the tile needs a block that was pruned, or skipped by a state transfer'],
  'evidence-not-found': [404, 'no evidence of this name is kept'],
  'method-not-allowed': [405, 'the header `allow` names the methods'],
  'query-invalid': [400, 'a parameter is unknown, repeated or out of its range'],
  'path-invalid': [400, 'a part of the path is malformed'],
  'request-malformed': [400, 'the request is not HTTP, or was cut off'],
  'request-timeout': [408, 'the request did not arrive in time'],
  'headers-too-large': [431, 'the headers are too large'],
  'content-type-unsupported': [415, 'send application/json, or application/octet-stream for one transaction'],
  'content-encoding-unsupported': [415, 'compressed bodies are not supported'],
  'idempotency-key-unsupported': [
    400,
    'no node filters repeated requests, so remove this header; put an id into the signed transaction, and apply each id once: docs/learn/own-ledger.md#deduplication-send-twice-apply-once',
  ],
  'body-empty': [400, 'a transaction has at least one byte'],
  'body-too-large': [413, 'the body is larger than any bundle of this chain'],
  'body-not-json': [400, 'the body is not JSON'],
  'body-invalid': [400, 'correct the named field of the body'],
  'transaction-empty': [400, 'a transaction has at least one byte'],
  'transaction-too-large': [413, 'a transaction is larger than `transactionBytesMax`'],
  'transactions-too-many': [413, 'there are more transactions than `bundleTransactionsMax`'],
  'bundle-too-large': [413, 'the transactions together are larger than `bundleBytesMax`'],
  busy: [503, 'this node takes no more at the moment, or is an observer that is cut off or behind; see /readyz'],
  'client-quota': [429, 'too many transactions from this HTTP API wait to be ordered'],
  'mempool-full': [503, 'too many bundles wait to be ordered'],
  'disk-low': [503, 'the disks of too many members are nearly full'],
  'sessions-full': [503, 'the chain has no room for another session'],
  'control-refused': [
    422,
    'the control transaction is invalid, or may not end this epoch; `synod change show` says why',
  ],
  'not-granted': [
    403,
    "the chain is permissioned, and the client key of this request has no grant, or one that has ended by the chain's time, which can be ahead of the clocks; ask an issuer to run `synod grant add`",
  ],
  'grant-refused': [
    422,
    'the grant transaction is invalid or outdated, or its issuer has a full list; sign a new one, with a --serial above the one in `synod grant list`, and after a recovery with --epochs',
  ],
  'app-absent': [501, 'this node runs no application; set appSocket in its config'],
  'app-not-kept': [404, 'this node does not have that; ask a member for a recent height'],
  'no-outcome': [404, 'this node has no certified outcome for that; the message is its claim of the reason'],
  'fate-pruned': [
    410,
    'the transaction may have been applied, but this node no longer has its outcome or its id; ask one that keeps more',
  ],
  'app-refused': [422, "the application refuses; the message is the application's own code"],
  'app-unavailable': [503, 'the application cannot answer for this height now; see /v1/why, or ask another replica'],
  'not-ordered': [503, 'the transactions were not ordered and never will be, so they may be sent again'],
  undecided: [
    503,
    'the wait has ended before a decision, and the transactions may still be ordered; ask any node at `location`, or send the same bytes again if your ledger ignores repeats',
  ],
  'outcome-pending': [
    503,
    'the transactions are ordered, but the wait has ended before their outcomes were proved; ask any node at /v1/outcomes/{hash}, or at `location` for the receipts',
  ],
  'reads-unsupported': [
    501,
    'a PBFT chain, an auxiliary and an observer have no read points: read a ledger through `/v1/proofs`, which is linearizable',
  ],
  'reads-full': [503, 'too many reads wait here'],
  'read-unconfirmed': [503, 'no leader was confirmed in time, or this replica did not get so far'],
  draining: [503, 'this replica is shutting down'],
  'no-quorum': [503, 'too few members answer'],
  'observer-cut-off': [503, 'this observer reaches too few members, and no source that reaches them'],
  'view-change': [503, 'no view is active, or no leader is elected'],
  'catching-up': [503, 'this node is behind, and is fetching the blocks that it lacks'],
  behind: [503, 'this replica is behind, and makes no progress'],
  'block-missing': [503, 'this replica lacks a certified block'],
  'working-set': [503, 'no member of the latest working set has promised'],
  quarantine: [503, 'this replica may have forgotten votes, so it does not vote'],
  application: [503, "this replica's application is down, behind, or differs from the others"],
  'app-slow': [503, "this replica's application lags behind those of the others"],
  unproved: [503, "too few members sign this replica's state"],
  damaged: [503, "this node's log is being healed, or its tokens are not restored yet; ask again, or ask another node"],
  'read-refused': [503, "the members refuse this observer's key; its operator must get a grant for that key"],
  'api-port-unavailable': [503, 'this node cannot listen on the port for its users; `synod why` there says why'],
  'certificate-unusable': [503, 'this node has no usable TLS certificate and key; its log and `synod doctor` say why'],
  'loop-slow': [503, 'the event loop is late; restart the process'],
  internal: [500, 'this replica could not answer'],
} as const satisfies Record<string, readonly [number, string]>;

export type ProblemCode = keyof typeof problems;

/** [FINAL-1] The codes that follow from the node's state. For missing blocks, the caller gives their heights. */
const BASES: Partial<Record<ProblemCode, RefusalBasis>> = {
  'token-unknown': 'tokens',
  'body-too-large': 'chain',
  'transaction-too-large': 'chain',
  'transactions-too-many': 'chain',
  'bundle-too-large': 'chain',
  'control-refused': 'chain',
  'not-granted': 'chain',
  'grant-refused': 'chain',
  'app-refused': 'application',
  'fate-pruned': 'application',
  'no-outcome': 'application',
};

export const refusalBasisOf = ({ code, basis }: Problem): RefusalBasis | undefined => basis ?? BASES[code];

export interface Problem {
  readonly status: number;
  readonly code: ProblemCode;
  readonly message: string;
  /** Which part of the request is to blame. */
  readonly field?: string;
  /** The client may try again after this many seconds. */
  readonly retryAfterSeconds?: number;
  /** True if a submission has failed, and its transactions may be ordered all the same. */
  readonly mayBeOrdered?: boolean;
  /** If the wait of a submission has ended after its bundle was signed: the path at which any node tells its fate. */
  readonly location?: string;
  /** The part of the node's state from which the problem follows, if the code alone does not say that. */
  readonly basis?: RefusalBasis;
  /** If a search has stopped early: the heights that it has searched, and the link that goes on. */
  readonly search?: { readonly searched: readonly Gap[]; readonly location: string };
}

type Details = Omit<Problem, 'status' | 'code' | 'message'>;

export function httpProblem(code: ProblemCode, message: string = problems[code][1], more: Details = {}): Problem {
  return { status: problems[code][0], code, message, ...more };
}

/** Returns the problem with the message of the table. */
export const standardProblem = (code: ProblemCode, more: Details): Problem => httpProblem(code, undefined, more);

/** Returns the problem for a block that the log lacks. */
export const missingBlockProblem = (code: ProblemCode, extent: Extent, height: number, field: string): Problem =>
  httpProblem(code, describeMissingBlock(extent, height), { field, basis: { from: height, to: height } });

/** True if the same request can succeed later or at another node, without any change. */
export const isRetryable = ({ status, code }: Problem): boolean =>
  [408, 429, 500, 503].includes(status) || code === 'request-malformed';
