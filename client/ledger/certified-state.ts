// The main file of client/ledger/, with which a user verifies an application's state through one untrusted node, as a
// light client does. It runs in browsers too.
//
// A receipt proves only that a transaction was ordered. The proof of a balance, or of an outcome, has three links:
//   1. Epoch proofs lead from the genesis document to the current members.
//   2. A quorum of those members has signed the application hash at one height (state-statement.ts).
//   3. A Merkle proof leads from the value to that hash.
// This file checks the first two links. The third depends on the application, so the value stays `unverified` here.
// Three files add the third link: for a key of a `Ledger`, for a transaction's outcome, and for an EVM account
// (evm.ts). ledger-client.ts wraps the first two for users, and ask-node.ts does the requests.
//
// Invariants:
//   - A node must answer with statements of the latest known epoch. Removed members may have lost or sold their keys.
//     A saved answer stays valid while its signers' keys are in force (protocol/verify/in-force.ts).
//   - An answer is never below the height that the caller demands.
// These links do not show that a state is the newest. Unless the caller asks for a stale read, freshness.ts adds that.
// With the stolen keys of an ended epoch, a node could hide the later epochs. Against that, the caller gives its known
// epochs, or several nodes, which are all asked for later epochs.
//
// The node collects the statements, because members can reach each other, and users often reach only one company.
//
// Example: a user has a receipt for block 120, and asks for her balance with `height: 120`. The node answers at height
// 123, with the statements of three of four members. Anybody with the genesis document can check that answer offline.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { quorumsOf, type Trust } from '../../protocol/base/modes.ts';
import { asHash } from '../../protocol/base/types.ts';
import { statementsLast } from '../../protocol/verify/in-force.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { readGenesis } from '../genesis.ts';
import { addProofs, askEpochs, askNode, blame, type NodeAddress, NodeUnavailable, type Question } from './ask-node.ts';
import { challengeFor, isFresh, type ReadOptions } from './freshness.ts';
import type { Refusal } from './refusal.ts';
import { bytesOf, type CertifiedAnswer, certifiedAnswerSchema, confirming, parseAs } from './state-statement.ts';

/** After one node has answered, the others get this long to prove a later epoch. */
const GRACE_MS = 250;
/** A node waits ten seconds for a height, and then a few for the statements. */
export const ANSWER_MS = 20_000;

export interface CertifiedState {
  readonly height: number;
  /** The time of the block at `height`, in ms since 1970. On a quiet chain, even the newest state has an old time. */
  readonly time: number;
  readonly blockHash: Bytes;
  /** The application hash. */
  readonly hash: Bytes;
  /** The epoch whose members have signed. */
  readonly epoch: number;
  readonly trust: Trust;
  /** One node's claim. Check `proof` against `hash` before you believe `value`. */
  readonly unverified: { readonly value: Bytes | null; readonly proof: Bytes | null };
}

export interface KnownHistory {
  /**
   * Epoch proofs that the verifier knows, such as `client.epochs.proofs`.
   * Keys of the epochs that they end certify nothing.
   */
  readonly epochs?: readonly Bytes[];
  /** Hashes of the accepted recoveries. */
  readonly recoveries?: readonly Bytes[];
}

export interface CertifiedQuery extends KnownHistory, ReadOptions {
  readonly genesis: Bytes;
  /** One node is enough. With more, a faulty one is skipped, and cannot hide an epoch. */
  readonly urls: readonly (string | NodeAddress)[];
  readonly path: string;
  readonly data?: Bytes;
  /** If this returns false or throws, the next node is asked. */
  readonly check?: (answer: CertifiedState) => unknown;
  /** For each node. Default: 20 seconds. */
  readonly timeoutMs?: number;
}

/** Returns the epochs that a verifier knows before it has asked any node. */
export function chainOf(document: Bytes, { epochs = [], recoveries = [] }: KnownHistory): EpochChain {
  const genesis = readGenesis(native, document);
  const chain = new EpochChain({ genesis: { ...genesis, recoveries: recoveries.map(asHash) }, crypto: native });
  addProofs(chain, epochs);
  return chain;
}

/**
 * [APP-6] Verifies the text from {@link certifiedQuery} offline, and returns the state that a quorum has signed.
 * The value in the result is still unverified: check its proof against `hash`.
 *
 * @throws {@link ClientError} `state-uncertified` if the text is malformed, or no quorum of a known epoch has signed
 *   it.
 * @throws {@link ClientError} `proof-outdated` if the signatures no longer count. {@link renewProof} gets new ones.
 * @throws {@link ClientError} `genesis-invalid` or `genesis-older` for the genesis document.
 * @throws {@link ClientError} `epoch-fork`, `recovery-unknown` or `rules-unknown` if the epoch proofs cannot be
 *   followed.
 */
export function verifyState(text: string, genesis: Bytes, known: KnownHistory = {}): CertifiedState {
  const chain = chainOf(genesis, known);
  const answer = parseAs(certifiedAnswerSchema, text);
  if (answer === null) throw new ClientError('state-uncertified', { because: 'malformed' });
  addProofs(chain, answer.epochs.map(bytesOf));
  return stateIn(answer, chain, chain.documents[answer.statements[0]?.epoch ?? 0]);
}

/** [PRF-3] Returns the state if a quorum of `signedIn` has signed it, and those signatures still count. */
function stateIn(answer: CertifiedAnswer, chain: EpochChain, signedIn = chain.last): CertifiedState {
  const { epoch } = signedIn;
  // A later verifier takes the epoch from the first statement, so a false one there would spoil the saved file.
  const statements = answer.statements[0]?.epoch === epoch ? answer.statements : [];
  const keys = confirming(native, signedIn, answer, statements).map(({ key }) => bytesOf(key));
  const need = quorumsOf(signedIn).quorum;
  if (keys.length < need) throw new ClientError('state-uncertified', { epoch, have: keys.length, need });
  if (!statementsLast(chain, epoch, answer.height, keys))
    throw new ClientError('proof-outdated', { epoch, latest: chain.last.epoch });
  return { ...factsIn(answer, chain), epoch };
}

/** Returns what an answer says, without a check of its statements. Only for the node that has collected them. */
export function factsIn(answer: CertifiedAnswer, chain: EpochChain): CertifiedState {
  const { epoch } = chain.last;
  const { height, time, blockHash, hash, value, proof } = answer;
  const unverified = { value: value === null ? null : bytesOf(value), proof: proof === null ? null : bytesOf(proof) };
  return {
    height,
    time,
    blockHash: bytesOf(blockHash),
    hash: bytesOf(hash),
    epoch,
    trust: chain.trustUpTo(epoch),
    unverified,
  };
}

/** Returns one node's answer, verified and as a file; or the refusal that the node claims. */
export const askCertified: typeof askAndVerify = (node, question, chain, signal, ...rest) =>
  askAndVerify(node, question, chain, signal, ...rest).catch((error) =>
    error.action === 'distrust' ? blame(error, node, chain.last.chainId, signal) : Promise.reject(error),
  );

async function askAndVerify(
  node: NodeAddress,
  question: Question,
  chain: EpochChain,
  signal: AbortSignal,
  epochsKnown?: () => Promise<unknown>,
): Promise<{ readonly state: CertifiedState; readonly file: CertifiedAnswer } | Refusal> {
  const found = await askNode(node, question, chain, signal);
  if ('refused' in found) return found;
  // A file says nothing about freshness, because a later verifier has not chosen the challenge.
  const { fresh, ...answer } = found;
  if (answer.height < question.height) throw new ClientError('state-uncertified', { because: 'the answer is too old' });
  await epochsKnown?.();
  if (answer.statements.some(({ epoch }) => epoch < chain.last.epoch))
    throw new NodeUnavailable('the epoch of its statements has ended');
  const file = { ...answer, path: question.path, data: toHex(question.data), epochs: chain.proofs.map(toHex) };
  const state = stateIn(answer, chain);
  if (!question.challenge || isFresh(chain.last, question.challenge, state.height, fresh)) return { state, file };
  if (fresh?.confirmations.some(({ epoch }) => epoch < chain.last.epoch))
    throw new NodeUnavailable('the epoch of its confirmations has ended');
  throw new ClientError('state-not-fresh', { height: state.height });
}

const endsQuery = (error: unknown): boolean =>
  error instanceof ClientError && (error.code === 'epoch-fork' || error.code === 'rules-unknown');

/**
 * Asks one node after another, and returns the first certified answer as JSON text, for {@link verifyState}.
 *
 * @throws {@link ClientError} if no node gives such an answer, with the code of the first node that is worth a retry,
 *   or else of the first node. `details.because` has each node's reason. A refusal by the application is
 *   `query-refused`, and a failed `check` is `value-unproven`.
 * @throws {@link ClientError} `genesis-invalid` or `genesis-older` for the genesis document.
 * @throws {@link ClientError} `epoch-fork`, `recovery-unknown` or `rules-unknown` if the epoch proofs cannot be
 *   followed.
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
  const { genesis, path, data = new Uint8Array(), height = 0, check, timeoutMs = ANSWER_MS } = request;
  const nodes = request.urls.map((node) => (typeof node === 'string' ? { url: node } : node));
  const challenge = challengeFor(request.consistency);
  const chain = chainOf(genesis, request);
  const ending = new AbortController();
  let fatal: unknown;
  // The quorum of an ended epoch must not hide the current members.
  const learnt = Promise.all(
    (nodes.length > 1 ? nodes : []).map((node) =>
      askEpochs(node, chain, ending.signal).catch((error) => {
        if (endsQuery(error)) fatal = error;
      }),
    ),
  );
  const epochsKnown = () => Promise.race([learnt, new Promise((resolve) => setTimeout(resolve, GRACE_MS))]);
  const failures: ClientError[] = [];
  for (const node of nodes) {
    try {
      const found = await askCertified(
        node,
        { path, data, height, challenge },
        chain,
        AbortSignal.timeout(timeoutMs),
        epochsKnown,
      );
      if (fatal !== undefined) break;
      if ('refused' in found) throw new ClientError('query-refused', { because: found.refused });
      if ((await check?.(found.state)) === false) throw new ClientError('value-unproven');
      ending.abort();
      return JSON.stringify(found.file);
    } catch (error) {
      if (endsQuery(error)) fatal = error;
      failures.push(error instanceof ClientError ? error : new ClientError('value-unproven', { because: `${error}` }));
    }
    if (fatal !== undefined) break;
  }
  ending.abort();
  // One node that may answer later makes a retry worthwhile, whatever the others have said.
  const { code } = failures.find(({ action }) => action === 'retry') ?? failures[0] ?? { code: 'option-invalid' };
  const because = failures.map(({ code, details }, at) =>
    [nodes[at]?.url, code, details.because ?? []].flat().join(': '),
  );
  throw fatal ?? new ClientError(code, nodes.length === 0 ? { option: 'urls' } : { because });
}
