// The parameters of the routes, in paths and queries, and the functions that parse them. The handlers parse by
// the limits and defaults in this table, and openapi.ts publishes the same table. The `about` texts reach users.
//
// A parser returns a `Problem` that names the field, and never throws.

import { LIST_LIMITS } from '../../client/app-forms.ts';
import { httpProblem, type Problem } from './problem.ts';

/** A parameter is in the path if the route's path names it, and else in the query. */
export interface RouteParameter {
  readonly name: string;
  readonly about: string;
  /** An integer has a `min`. */
  readonly min?: number;
  readonly max?: number;
  readonly fallback?: number;
  /** The allowed values. The first is the default. */
  readonly choices?: readonly [string, ...string[]];
  readonly pattern?: RegExp;
}

export const parameters = {
  wait: {
    name: 'wait',
    choices: ['committed', 'accepted', 'outcome'],
    about: 'Answer when decided, when taken here, or with the proved outcomes of up to 256 transactions.',
  },
  epoch: {
    name: 'epoch',
    min: 0,
    about: 'An epoch that the verifier knows. The answer leaves out the epoch proofs up to it.',
  },
  timeout: {
    name: 'timeout',
    min: 1,
    max: 60_000,
    fallback: 20_000,
    about:
      'Milliseconds until the answer is 503, whose `mayBeOrdered` says whether the transactions were submitted. If the queue is too long for that, 503 comes at once.',
  },
  receipts: {
    name: 'receipts',
    choices: ['each', 'none'],
    about: 'A receipt for each transaction, or only positions.',
  },
  proofs: {
    name: 'proofs',
    choices: ['separate', 'shared'],
    about:
      'A complete file for each transaction in `proof`, or the much smaller `sharedProof`, which has their shared parts once.',
  },
  after: {
    name: 'after',
    about: 'The `next` of the last page, the `position` of a transaction, or `start`, the default.',
  },
  firstBlock: {
    name: 'from',
    pattern: /^(oldest|newest|[1-9][0-9]{0,14})$/,
    about:
      "For a reader's first request, instead of `after`: begin with this node's `oldest` or `newest` block, or with the block at a height. If the block before that height has not arrived, the node waits for up to a second, and then answers 503.",
  },
  position: { name: 'position', about: "A transaction's position, from its submission or its delivery." },
  transactions: {
    name: 'limit',
    min: 1,
    max: 4096,
    fallback: 4096,
    about: 'The most transactions of the page. A page also ends when it has 512 KiB of them.',
  },
  patience: {
    name: 'timeout',
    min: 0,
    max: 60_000,
    fallback: 5_000,
    about: 'Milliseconds for which the node waits for a transaction. Then the page is empty.',
  },
  digest: { name: 'digest', pattern: /^[0-9a-f]{64}$/, about: 'SHA-256 of the bundle.' },
  first: { name: 'first', min: 0, fallback: 0, about: 'Index in the bundle of the first transaction asked for.' },
  count: { name: 'count', min: 1, about: 'How many; default: the rest.' },
  above: {
    name: 'above',
    min: 0,
    about:
      'From the `location` of a submission: the height at which the bundle was signed. The node then searches upwards from there, and otherwise downwards from its newest block.',
  },
  below: {
    name: 'below',
    min: 1,
    about: 'From the `location` of a search that has stopped early: the node searches downwards, below this height.',
  },
  resume: {
    name: 'resume',
    min: 1,
    about:
      'From the `location` of a search that has stopped early: if the node lacks the block next to `above` or `below`, it goes on at this height.',
  },
  expiresAt: {
    name: 'expiresAt',
    min: 1,
    about:
      'From the `location` of a submission. Without it, the node cannot say that a bundle has expired or is pruned.',
  },
  from: { name: 'from', min: 1, about: 'First height; default: the newest page.' },
  limit: { name: 'limit', min: 1, max: 256, fallback: 32, about: 'The maximum number of headers.' },
  height: { name: 'height', min: 1, about: "The block's height." },
  encoding: { name: 'encoding', choices: ['hex', 'base64'], about: 'The encoding of the transactions.' },
  tile: {
    name: 'path',
    about: 'As in c2sp.org/tlog-tiles: 0/x001/234, 1/000.p/17 or entries/000. Slashes may be escaped.',
  },
  evidence: { name: 'id', pattern: /^([0-9a-f]{32}|new-view-[0-9]{1,16})$/, about: 'An id from the list.' },
  transaction: { name: 'hash', pattern: /^[0-9a-f]{64}$/, about: 'SHA-256 of the transaction.' },
  signed: {
    name: 'transaction',
    pattern: /^([0-9a-f]{2})+$/,
    about: 'The signed transaction in hex, of up to about 3,500 bytes.',
  },
  number: { name: 'from', min: 0, about: 'The number of the first outcome. The first of the ledger has 0.' },
  prefix: { name: 'prefix', about: 'Only keys that begin with this.' },
  fromKey: { name: 'from', about: 'Only this key and later ones, in the order of UTF-8.' },
  toKey: { name: 'to', about: 'Only keys before this one.' },
  afterKey: {
    name: 'after',
    about: 'Only keys after this one. For the next page, give the `next` of the last answer.',
  },
  entries: {
    name: 'limit',
    min: 1,
    max: LIST_LIMITS.entries,
    fallback: LIST_LIMITS.entriesByDefault,
    about: 'The most entries of the page. Large values make a page shorter; only `next` says whether the list ends.',
  },
  queryPath: { name: 'path', about: 'May contain slashes.' },
  data: { name: 'data', pattern: /^([0-9a-f]{2})*$/, about: 'Bytes for the application, in hex.' },
  atLeast: { name: 'height', min: 0, about: 'The node waits up to ten seconds for at least this height.' },
  seen: {
    name: 'seen',
    min: 0,
    about: 'The node holds its answer back until it is above this height, for five seconds at most.',
  },
  consistency: {
    name: 'consistency',
    choices: ['linearizable', 'stale'],
    about: 'A linearizable answer has every write that was acknowledged before the request. A stale one may be old.',
  },
  challenge: {
    name: 'challenge',
    pattern: /^[0-9a-f]{64}$/,
    about: '32 new random bytes, in hex. The answer then has `fresh`, the proof that it is linearizable.',
  },
  executed: {
    name: 'height',
    pattern: /^([0-9]{1,16}|latest|checkpoint)$/,
    about:
      'A recent height, `latest`, or `checkpoint` for the last one that this member has signed. The node waits up to ten seconds for it.',
  },
  subject: {
    name: 'subject',
    pattern: /^([1-9][0-9]{0,15}|[0-9a-fA-F]{64})$/,
    about:
      'A height, or the SHA-256 of a bundle or transaction in hex. Without an application on `synod/ledger`, a decided transaction is found only in the newest 64 blocks.',
  },
} as const satisfies Record<string, RouteParameter>;

/** Returns the part of a request that carries the parameter, on the route with this path. */
export const parameterLocation = (path: string, { name }: RouteParameter) =>
  path.includes(`{${name}}`) ? 'path' : 'query';

/** Refuses repeated and unknown parameters, so that a misspelt one is not silently ignored. */
export function parseQuery(text: string, known: readonly string[]): ReadonlyMap<string, string> | Problem {
  try {
    decodeURIComponent(text);
  } catch {
    // URLSearchParams would replace the bytes that are no UTF-8, and a list would go on after another key.
    return httpProblem('query-invalid', 'percent-encoded UTF-8', { field: 'query' });
  }

  const query = new Map<string, string>();
  for (const [name, value] of new URLSearchParams(text)) {
    const field = name.slice(0, 64);
    if (!known.includes(name))
      return httpProblem('query-invalid', `known here: ${known.join(', ') || 'none'}`, { field });
    if (query.has(name)) return httpProblem('query-invalid', 'appears twice', { field });
    query.set(name, value);
  }
  return query;
}

export function parseInteger(text: string | undefined, parameter: RouteParameter): number | Problem {
  const { name, min = 0, max = Number.MAX_SAFE_INTEGER, fallback = 0 } = parameter;
  if (text === undefined) return fallback;
  const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value;
  return httpProblem('query-invalid', `an integer from ${min} to ${max}`, { field: name });
}

export function parseChoice<const Choice extends string>(
  text: string | undefined,
  { name, choices }: { readonly name: string; readonly choices: readonly [Choice, ...Choice[]] },
): Choice | Problem {
  const match = text === undefined ? choices[0] : choices.find((candidate) => candidate === text);
  return match ?? httpProblem('query-invalid', `one of ${choices.join(', ')}`, { field: name });
}
