// Fetches certified answers from untrusted nodes, and returns only those that verify (certified-state.ts).
// The verifiers are in other files, so that `synod/verify` loads no code that opens a connection.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { type CertifiedAnswer, type FreshAnswer, OWN_PATHS, questionFields } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { takeBytes } from '../take-bytes.ts';
import { withTakenKey } from '../take-key.ts';
import {
  fetchCertifiedAnswer,
  fetchEpochProofs,
  type NodeAddress,
  NodeUnavailable,
  type Question,
  throwRootCause,
} from './ask-node.ts';
import { type CertifiedState, chainOf, type KnownHistory, verifyCertifiedState } from './certified-state.ts';
import { newReadChallenge, type ReadOptions, verifyFreshness } from './freshness.ts';
import type { LedgerOutcome } from './outcome-log.ts';
import { extractSoleOutcome, hashOfTransaction } from './proven-outcome.ts';
import { encodeKeyQuery, isValueProved } from './proven-value.ts';
import type { Refusal } from './refusal.ts';

/** After one node has answered, the others get this long to prove a later epoch. */
const GRACE_MS = 250;
/** A node waits ten seconds for a height, and then a few for the statements. */
export const ANSWER_MS = 20_000;

export interface CertifiedQuery extends KnownHistory, ReadOptions {
  readonly genesis: Bytes;
  /** One node is enough. With more, a faulty one is skipped, and cannot hide an epoch. */
  readonly urls: readonly (string | NodeAddress)[];
  /** The default for `allowHttp` of each node in `urls`. */
  readonly allowHttp?: boolean | undefined;
  readonly path: string;
  readonly data?: Bytes;
  /** If this returns false or throws, the next node is asked. */
  readonly check?: (answer: CertifiedState) => unknown;
  /** For each node. Default: 20 seconds. */
  readonly timeoutMs?: number;
}

/** Returns one node's answer, verified and as a file; or the refusal that the node claims. */
export const fetchVerifiedAnswer: typeof fetchAndVerify = (node, question, chain, signal, ...rest) =>
  fetchAndVerify(node, question, chain, signal, ...rest).catch((error) =>
    error.action === 'distrust' ? throwRootCause(error, node, chain.last.chainId, signal) : Promise.reject(error),
  );

async function fetchAndVerify(
  node: NodeAddress,
  question: Question,
  chain: EpochChain,
  signal: AbortSignal,
  waitForEpochs?: () => Promise<unknown>,
): Promise<{ readonly state: CertifiedState; readonly file: CertifiedAnswer } | Refusal> {
  const reply = await fetchCertifiedAnswer(node, question, chain, signal);
  if ('refused' in reply) return reply;
  await waitForEpochs?.();
  return verifyAnswer(reply, question, chain);
}

/** Returns a node's answer, verified and as a file. `chain` must have the answer's epochs. */
export function verifyAnswer({ fresh, ...answer }: FreshAnswer, question: Question, chain: EpochChain) {
  if (answer.height < question.height) throw new ClientError('state-uncertified', { because: 'the answer is too old' });
  if (answer.statements.some(({ epoch }) => epoch < chain.last.epoch))
    throw new NodeUnavailable('the epoch of its statements has ended');

  // A file says nothing about freshness, because a later verifier has not chosen the challenge.
  const file = { ...answer, ...questionFields(question), epochs: chain.proofs.map(toHex) };
  const state = verifyCertifiedState(answer, chain);
  if (!question.challenge || verifyFreshness(chain.last, question.challenge, state.height, fresh))
    return { state, file };

  if (fresh?.confirmations.some(({ epoch }) => epoch < chain.last.epoch))
    throw new NodeUnavailable('the epoch of its confirmations has ended');
  throw new ClientError('state-not-fresh', { height: state.height });
}

export const isFatalEpochError = (error: unknown): boolean =>
  error instanceof ClientError && (error.code === 'epoch-fork' || error.code === 'rules-unknown');

/**
 * On success, {@link verifyState} accepts the returned JSON text. The nodes are asked one after another.
 *
 * @throws {@link ClientError} if no node gives such an answer, with the code of the first node that is worth a retry,
 *   or else of the first node. `details.because` has each node's reason. A refusal by the application is
 *   `query-refused`, and a failed `check` is `value-unproven`.
 * @throws {@link ClientError} `genesis-invalid` or `genesis-older` for the genesis document.
 * @throws {@link ClientError} `epoch-fork`, `recovery-unknown` or `rules-unknown` if the epoch proofs cannot be
 *   followed, and `recovery-missing` if no node shows all of `recoveries`.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { certifiedQuery, verifyState } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const urls = ['http://127.0.0.1:8000'];
 * const text = await certifiedQuery({ genesis, urls, path: 'count', height: 1 }); // a path of your application
 * const { height, hash } = verifyState(text, genesis);
 * console.log(height, Buffer.from(hash).toString('hex'));
 * ```
 */
export async function certifiedQuery(request: CertifiedQuery): Promise<string> {
  const { genesis, path, height = 0, check, timeoutMs = ANSWER_MS } = request;
  const { urls, allowHttp } = request;
  const data = takeBytes(request.data ?? new Uint8Array(), 'data');
  const nodes = urls.map((node) => (typeof node === 'string' ? { url: node } : withTakenKey({ allowHttp, ...node })));
  const challenge = newReadChallenge(request.consistency);
  const chain = chainOf(genesis, request);

  const cancellation = new AbortController();
  let fatal: unknown;
  // The quorum of an ended epoch must not hide the current members.
  const epochFetches = Promise.all(
    (nodes.length > 1 ? nodes : []).map((node) =>
      fetchEpochProofs(node, chain, cancellation.signal).catch((error) => {
        if (isFatalEpochError(error)) fatal = error;
      }),
    ),
  );
  const waitForEpochs = () => Promise.race([epochFetches, new Promise((resolve) => setTimeout(resolve, GRACE_MS))]);

  const failures: ClientError[] = [];
  for (const node of nodes) {
    try {
      const reply = await fetchVerifiedAnswer(
        node,
        { path, data, height, challenge },
        chain,
        AbortSignal.timeout(timeoutMs),
        waitForEpochs,
      );
      if (fatal !== undefined) break;
      if ('refused' in reply) throw new ClientError('query-refused', { because: reply.refused });
      if ((await check?.(reply.state)) === false) throw new ClientError('value-unproven');

      cancellation.abort();
      return JSON.stringify(reply.file);
    } catch (error) {
      if (isFatalEpochError(error)) fatal = error;
      failures.push(error instanceof ClientError ? error : new ClientError('value-unproven', { because: `${error}` }));
    }
    if (fatal !== undefined) break;
  }
  cancellation.abort();

  // One node that may answer later makes a retry worthwhile, whatever the others have said.
  const { code } = failures.find(({ action }) => action === 'retry') ?? failures[0] ?? { code: 'option-invalid' };
  const because = failures.map(({ code, details }, at) =>
    [hidePasswordOf(String(nodes[at]?.url)), code, details.because ?? []].flat().join(': '),
  );
  throw fatal ?? new ClientError(code, nodes.length === 0 ? { option: 'urls' } : { because });
}

export interface ValueRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check'> {
  readonly key: string;
}

/**
 * On success, {@link verifyValueProof} accepts the returned JSON text for this key. Nodes whose answers are not proved
 * are skipped.
 *
 * @throws {@link ClientError} with a code of {@link certifiedQuery} if no node proves the value.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { fetchValueProof, verifyValueProof } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const proof = await fetchValueProof({ genesis, urls: ['http://127.0.0.1:8000'], key: 'lot/vase' });
 * const { value, height } = verifyValueProof(proof, genesis, 'lot/vase'); // needs no network
 * console.log(value, height);
 * ```
 */
export function fetchValueProof({ key, ...request }: ValueRequest): Promise<string> {
  return certifiedQuery({
    ...request,
    path: 'state',
    data: encodeKeyQuery(key),
    check: (state) => isValueProved(state, key),
  });
}

export interface OutcomeRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check' | 'consistency'> {
  /** The bytes, or their SHA-256 in hex. */
  readonly transaction: Bytes | string;
}

/**
 * On success, {@link verifyOutcomeProof} accepts the returned JSON text for this transaction. Nodes whose answers are
 * not proved are skipped.
 *
 * @throws {@link ClientError} `no-outcome` if the nodes know no outcome. The transaction may still get one later.
 * @throws {@link ClientError} `option-invalid` if `transaction` is a string but no SHA-256 in hex.
 * @throws {@link ClientError} with another code of {@link certifiedQuery}.
 */
export async function fetchOutcomeProof({ transaction, ...request }: OutcomeRequest): Promise<string> {
  const data = hashOfTransaction(transaction);
  let outcomes: readonly LedgerOutcome[] = [];
  const check = (state: CertifiedState) => {
    ({ outcomes } = extractSoleOutcome(state, data));
  };

  const text = await certifiedQuery({ ...request, consistency: 'stale', path: OWN_PATHS.outcome, data, check }).catch(
    (error) => {
      throw error.code === 'query-refused' ? new ClientError('no-outcome', error.details) : error;
    },
  );
  return JSON.stringify({ outcomes, ...JSON.parse(text) });
}
