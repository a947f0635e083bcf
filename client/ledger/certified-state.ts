// The main file of client/ledger/, with which a user verifies an application's state through one untrusted node, as a
// light client does. It runs in browsers too.
//
// A receipt proves only that a transaction was ordered. The proof of a balance, or of an outcome, has three links:
//   1. Epoch proofs lead from the genesis document to the current members.
//   2. A quorum of those members has signed the application hash at one height (state-statement.ts).
//   3. A Merkle proof leads from the value to that hash.
// This file checks the first two links. The third depends on the application, so the value stays `unverified` here.
// Other files add the third link: for a key of a `Ledger`, for a list, an outcome, a fate, and an EVM account
// (proven-*.ts). All of them work offline. certified-query.ts fetches answers, and ledger-client.ts wraps that.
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

import type * as z from 'zod/mini';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { quorumsOf, type Trust } from '../../protocol/base/modes.ts';
import { asHash } from '../../protocol/base/types.ts';
import { areStatementsStillValid } from '../../protocol/verify/in-force.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { type CertifiedAnswer, savedAnswerSchema } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { addEpochProofsInOrder, readGenesis } from '../genesis.ts';
import { hexToBytes, tryParseJsonAs } from '../json.ts';
import { takeByteList } from '../take-bytes.ts';
import { filterValidStatements } from './state-statement.ts';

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
   *
   * The proofs of `client.epochs` itself are not verified again. The call does not change that object.
   */
  readonly epochs?: readonly Bytes[] | EpochChain;
  /** Hashes of the accepted recoveries. [REC-49] A client takes answers only from a chain that has them all. */
  readonly recoveries?: readonly Bytes[];
}

/** Returns a caller's history with copies of its bytes. @throws ClientError `option-invalid` */
export function takeKnownHistory({ epochs = [], recoveries = [] }: KnownHistory): Required<KnownHistory> {
  return {
    epochs: epochs instanceof EpochChain ? epochs : takeByteList(epochs, 'epochs'),
    recoveries: takeByteList(recoveries, 'recoveries'),
  };
}

/** Returns the epochs that a verifier knows before it has asked any node. */
export function chainOf(document: Bytes, known: KnownHistory): EpochChain {
  const { epochs, recoveries } = takeKnownHistory(known);
  const genesis = readGenesis(native, document);
  if (epochs instanceof EpochChain) {
    if (!equalBytes(epochs.last.chainId, genesis.chainId))
      throw new ClientError('option-invalid', { option: 'epochs' });
    return epochs.accepting(recoveries.map(asHash)).copy();
  }

  const chain = new EpochChain({ genesis: { ...genesis, recoveries: recoveries.map(asHash) }, crypto: native });
  throwIfEpochsRefused(addEpochProofsInOrder(chain, epochs));
  return chain;
}

/**
 * On success, a quorum has signed the returned state [APP-6]. The text is that of {@link certifiedQuery}.
 * The value in the result is still unverified: check its proof against `hash`. Believe nothing else in the text.
 *
 * @throws {@link ClientError} `state-uncertified` if the text is malformed, or no quorum of a known epoch has signed
 *   it.
 * @throws {@link ClientError} `proof-outdated` if the signatures no longer count. {@link renewProof} gets new ones.
 * @throws {@link ClientError} `genesis-invalid` or `genesis-older` for the genesis document.
 * @throws {@link ClientError} `epoch-fork`, `recovery-unknown` or `rules-unknown` if the epoch proofs cannot be
 *   followed.
 * @throws {@link ClientError} `recovery-missing` if neither `epochs` nor the text proves one of `recoveries`.
 */
export function verifyState(text: string, genesis: Bytes, known: KnownHistory = {}): CertifiedState {
  return verifySavedAnswer(savedAnswerSchema, text, genesis, known).state;
}

/** Returns a file of this form, and the state that it certifies. The caller checks the fields of the file's kind. */
export function verifySavedAnswer<File extends CertifiedAnswer>(
  form: z.core.$ZodType<File>,
  text: string,
  genesis: Bytes,
  known: KnownHistory,
) {
  const chain = chainOf(genesis, known);
  const file = tryParseJsonAs(form, text);
  if (file === null)
    throw new ClientError('state-uncertified', { because: 'a field is unknown, missing or malformed' });

  throwIfEpochsRefused(addEpochProofsInOrder(chain, file.epochs.map(hexToBytes)));
  const state = verifyCertifiedState(file, chain, chain.documents[file.statements[0]?.epoch ?? 0]);
  throwIfRecoveryMissing(chain);
  return { file, state };
}

/** [REC-50] Throws if the verifier lacks the proof of an accepted recovery, which may have dropped any fact. */
export function throwIfRecoveryMissing({ missingRecoveries }: EpochChain): void {
  if (missingRecoveries.length > 0)
    throw new ClientError('recovery-missing', { recoveries: missingRecoveries.map(toHex) });
}

/** Returns the facts that say when and by whom a state was proved. */
export const provedAtOf = ({ height, time, epoch, trust }: CertifiedState) => ({ height, time, epoch, trust });

/** By epoch: the last statements that were checked, and their true signers. All outcomes of a block share them. */
const lastChecked = new WeakMap<object, { readonly claim: string; readonly keys: Bytes[] }>();

/** [PRF-3] Returns the state if a quorum of `signedIn` has signed it, and those signatures still count. */
export function verifyCertifiedState(
  answer: CertifiedAnswer,
  chain: EpochChain,
  signedIn = chain.last,
): CertifiedState {
  const { epoch } = signedIn;
  const signers = verifySigners(answer, signedIn);

  const need = quorumsOf(signedIn).quorum;
  if (signers.length < need) throw new ClientError('state-uncertified', { epoch, have: signers.length, need });

  // A false statement beside a quorum would still tell a reader that its member has signed [PRF-1].
  const hasFalseStatement = signers.length < answer.statements.length;
  if (hasFalseStatement) throw new ClientError('state-uncertified', { because: 'a statement is false' });

  if (!areStatementsStillValid(chain, epoch, answer.height, signers))
    throw new ClientError('proof-outdated', { epoch, latest: chain.last.epoch });
  return { ...readStateUnchecked(answer, chain), epoch };
}

/** Returns the keys of this epoch's members that have validly signed the answer's state. Caches the last result. */
function verifySigners(answer: CertifiedAnswer, signedIn: EpochChain['last']): Bytes[] {
  const { statements } = answer;
  const claim = JSON.stringify([answer.height, answer.time, answer.blockHash, answer.hash, statements]);
  const cached = lastChecked.get(signedIn);
  if (cached?.claim === claim) return cached.keys;

  const keys = filterValidStatements(native, signedIn, answer, statements).map(({ key }) => hexToBytes(key));
  lastChecked.set(signedIn, { claim, keys });
  return keys;
}

/** Returns what an answer says, without a check of its statements. Only for the node that has collected them. */
export function readStateUnchecked(answer: CertifiedAnswer, chain: EpochChain): CertifiedState {
  const { epoch } = chain.last;
  const { height, time, blockHash, hash, value, proof } = answer;
  const unverified = {
    value: value === null ? null : hexToBytes(value),
    proof: proof === null ? null : hexToBytes(proof),
  };
  return {
    height,
    time,
    blockHash: hexToBytes(blockHash),
    hash: hexToBytes(hash),
    epoch,
    trust: chain.trustUpTo(epoch),
    unverified,
  };
}

/** Throws the error for the code with which an epoch proof was refused. Does nothing for null. */
export function throwIfEpochsRefused(code: string | null): void {
  if (code === 'epoch-fork' || code === 'rules-unknown') throw new ClientError(code);
  if (code === 'recovery-unknown' || code === 'recovery-missing') throw new ClientError(code);
  if (code !== null) throw new ClientError('state-uncertified', { because: code });
}
