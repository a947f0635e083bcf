// The fate of a transaction, and its proof.
//
// The problem: a user who has sent a payment must learn whether to pay again, from nodes that may lie. An outcome
// proves that a transaction was applied or refused. But silence proves nothing, so "never" needs a proof too.
//
// A ledger keeps three invariants (ledger/ledger.ts):
//   - Each nonce of a signer is used once, in order, and only by a transaction.
//   - The transaction that uses a nonce gets the one outcome that names this signer and this nonce.
//   - No block with a time after a transaction's expiry lets it use a nonce, and the time of blocks never goes back.
//
// So a node answers the question "signer, nonce" with that outcome if it has it, and else with the signer's next nonce.
// One certified answer gives exactly one fate:
//   the outcome names this transaction                     applied, or refused
//   the outcome names another transaction                  never: nonce-taken
//   the nonce is unused, and the block is after the expiry never: expired
//   the nonce is unused, and the block is not              unknown, until the expiry
//   the nonce is used, and the node shows no outcome       pruned
// The first three rows stay true in every later state, so their proofs need not be fresh. A liar can choose only among
// the true row, `unknown` and `pruned`, and neither of the last two tells a user to pay again.
//
// Some signatures, such as ECDSA, let a stranger make a second encoding of a transaction: a *twin*. If a ledger has its
// own `read`, an outcome therefore also names the signed content, and counts for every twin.
//
// Rejected alternatives:
//   - A record of each failed transaction would need the transaction to be ordered, and a liar can prevent that.
//   - A list of recent hashes in the state, instead of nonces, would cost a new key for each transaction.
//   - An upper bound on the expiry would not end the question sooner, because a transaction that is refused as too
//     early becomes valid later. sender.ts bounds the lifetime instead.
//
// Example: two tabs sign a payment with nonce 4. The first is applied. The second tab gets the same outcome, sees
// another hash in it, and so holds a proof that its own payment can never be applied. It signs again with nonce 5.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Trust } from '../../protocol/base/modes.ts';
import { ClientError } from '../errors.ts';
import type { CertifiedState } from './certified-state.ts';
import type { ProvenOutcome } from './proven-outcome.ts';
import { contentOf, readSigned, type Signed, type TransactionReader } from './user-transaction.ts';

interface OfTransaction {
  /** The SHA-256 of the transaction, in hex. */
  readonly transaction: string;
  /** The signed transaction. Submitting these bytes again is always safe. */
  readonly bytes: Bytes;
}

interface Proved extends OfTransaction {
  /** A file for `synod verify` and {@link verifyFateProof}. */
  readonly proof: string;
}

/** The ledger has applied the transaction, or has refused it with the code `refused`. Either uses up the nonce. */
export interface ExecutedFate extends Omit<ProvenOutcome, 'transaction'>, Proved {}

/** The transaction has had no effect, and never will. It is safe to sign the same payment again. */
export interface NeverFate extends Proved {
  readonly status: 'never';
  readonly reason: 'nonce-taken' | 'expired';
  /** The time of the certified state that proves this fate, in milliseconds since 1970. */
  readonly time: number;
  /** The epoch whose members have signed. */
  readonly epoch: number;
  readonly trust: Trust;
}

/** The transaction may have been applied, or may still be. Ask again, and do not sign the same payment again. */
export interface UnknownFate extends OfTransaction {
  readonly status: 'unknown';
  /** The expiry, in milliseconds since 1970. After this time, an honest node with a quorum proves another fate. */
  readonly until: number;
  /** The last failure, if a node was unavailable, refused the request or lied. The `code` says what to repair. */
  readonly error?: Error & Partial<Pick<ClientError, 'code' | 'action'>>;
}

/** The nonce is used, but the node says that it no longer has the outcome. Ask a node that keeps more history. */
export interface PrunedFate extends OfTransaction {
  readonly status: 'pruned';
}

export type ProvenFate = ExecutedFate | NeverFate;

/** What is known about a transaction. Only `never` and `refused` show that it has had no effect. */
export type Fate = ProvenFate | UnknownFate | PrunedFate;

/** A transaction, with what its reader has found in it. */
export type ReadTransaction = OfTransaction & Signed;

/** What a state shows about a nonce: the outcome that has used it, or else the signer's next nonce. */
export interface NonceFacts extends Pick<CertifiedState, 'time' | 'epoch' | 'trust'> {
  readonly found: ProvenOutcome | number;
}

/** @throws ClientError `transaction-invalid` if the reader refuses the bytes */
export function readTransaction(bytes: Bytes, chainId: Bytes, read: TransactionReader = readSigned): ReadTransaction {
  const signed = bytes instanceof Uint8Array ? read(bytes, chainId) : { refused: 'give the signed bytes' };
  if ('refused' in signed) throw new ClientError('transaction-invalid', { because: signed.refused });
  return { ...signed, bytes, transaction: toHex(native.sha256(bytes)) };
}

/** Returns the data of the query `synod/fate`. */
export const fateQuestion = ({ expires, nonce, signer }: Signed): Bytes =>
  new TextEncoder().encode(`${expires} ${nonce} ${signer}`);

/** [FATE-4] Returns the fate that these facts give. `prove` makes the file of a proved fate. */
export function fateOf(sent: ReadTransaction, facts: NonceFacts, prove: (shown: object) => string): Fate {
  const { transaction, bytes } = sent;
  const { found, time, epoch, trust } = facts;
  const proved = (shown: object) => ({ transaction, bytes, proof: prove({ ...shown, bytes: toHex(bytes) }) });
  const never = (reason: NeverFate['reason']): Fate => {
    const shown = { status: 'never', reason } as const;
    return { ...shown, time, epoch, trust, ...proved(shown) };
  };
  if (typeof found === 'number') {
    if (found > sent.nonce) return { status: 'pruned', transaction, bytes };
    return time > sent.expires ? never('expired') : { status: 'unknown', transaction, bytes, until: sent.expires };
  }
  const hasNonce = found.signer === sent.signer && found.nonce === sent.nonce;
  // [FATE-8]
  const isTwin = hasNonce && found.content !== undefined && found.content === contentOf(sent);
  if (found.transaction === transaction || isTwin) return { ...found, ...proved({ status: found.status }) };
  // If the ledger's `read` has dropped the salt that this reader sees, the outcome may be a twin's or a rival's.
  const mayBeTwin = found.content !== undefined && found.content === contentOf(sent, false);
  if (hasNonce && !mayBeTwin) return never('nonce-taken');
  throw new ClientError('outcome-unproven', { transaction });
}
