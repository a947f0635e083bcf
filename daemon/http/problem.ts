// The errors of the HTTP API. Every error is answered as `{"error": {"code", "message", "field"?}}`, with the status
// from ../shared/problem-codes.ts. An error of a submission also has `mayBeOrdered` and `retryable`.

import { describeMissingBlock, type Extent, type Gap } from '../../protocol/chain/gaps.ts';
import type { RefusalBasis } from '../gateway/finality.ts';
import { type ProblemCode, problems } from '../shared/problem-codes.ts';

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
