// The fate of a transaction, and its proof.
//
// The problem: a user who has sent a payment must learn whether to pay again, from nodes that may lie. An outcome
// proves that a transaction was applied or refused. But silence proves nothing, so "never" needs a proof too.
//
// A ledger keeps three invariants (apps/ledger/ledger.ts):
//   - A transaction can have an effect only from its start to its expiry, which are at most an hour apart.
//   - The first transaction with a signer and an id *uses* that id, and gets an outcome. Others get none while the id
//     is kept, which is for the ledger's promised time plus an hour.
//   - The state has the kept ids in buckets, and each bucket says since when it is complete (apps/ledger/used-ids.ts).
//
// A use *settles* a transaction if the id is kept at the transaction's expiry. Then the transaction is that use, or has
// no effect at any time: an earlier use by it would have kept the id until the expiry, and no later use is possible.
// A node answers with the outcome of that use if it has it, and else with the id's bucket. Each answer gives one fate:
//   an outcome with this body                                 applied, or refused
//   an outcome with another body                              conflict
//   a bucket with that use, or incomplete since the start     pruned
//   another bucket, in a block after the expiry               never
//   another bucket, in an earlier block                       unknown
// Each proof stays true, so it need not be fresh. A liar cannot pass off last month's use of the same id, which settles
// nothing today.
//
// But the status can change. `never` is about one transaction, and the other proved fates are about the use of its id.
// A repeat has no effect of its own. So it has the fate of the first use while the id is kept, and `never` afterwards.
// `never` therefore does not mean that an order is unpaid. It comes with the time since which the id was unused.
// safe-repeat.ts decides whether the order may be sent again.
//
// `conflict` is a status of its own, so that nobody can pay 1, sign 1,000 under the same id, and show `applied`.
//
// Example: order-7 is paid on Monday at 12:00, and kept until Tuesday at 13:00. On Tuesday at 11:59 a worker sends it
// again, and a liar holds those bytes back. They expire by 12:59, so no block can apply them.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { ClientError } from '../errors.ts';
import { takeBytes } from '../take-bytes.ts';
import { findIdUse, hashSignerAndId, type IdBucket, isIdKeptAt, unusedSince } from './id-bucket.ts';
import type { ProvedAt, ProvenOutcome } from './outcome-log.ts';
import { bodyHashOf, readSignedInPlace, type Signed } from './user-transaction.ts';

interface TransactionIdentity {
  /** The SHA-256 of the transaction, in hex. */
  readonly transaction: string;
  /** The signed transaction. Submitting these bytes again is always safe. */
  readonly bytes: Bytes;
  readonly id: string;
}

interface Proved extends TransactionIdentity {
  /** A file for `synod verify` and {@link verifyFateProof}. */
  readonly proof: string;
}

/**
 * The ledger has applied this body under this id, or has refused it with the code `refused`. Either uses up the id.
 * `transaction` names the bytes that were executed, which may be those of an earlier call.
 */
export interface ExecutedFate extends Omit<ProvenOutcome, 'transaction' | 'id'>, Proved {}

/** Another body has used the id, with the outcome `first`. This transaction has had no effect, and never will. */
export interface ConflictFate extends Proved {
  readonly status: 'conflict';
  readonly first: ProvenOutcome;
  readonly provedAt: ProvedAt;
}

/**
 * These bytes have expired without an effect. Other bytes with the same id may have been applied before `unusedSince`,
 * or may still be applied. So send again only with the same `id` and `firstAttemptAt`.
 */
export interface NeverFate extends Proved {
  readonly status: 'never';
  /**
   * No transaction has used the id from this block time up to the state `provedAt`, in milliseconds since 1970.
   * The proof says nothing about earlier times. With 0, it covers the whole chain.
   */
  readonly unusedSince: number;
  readonly provedAt: ProvedAt;
}

/** The transaction may have been applied, or may still be. Ask again, or repeat its `id` and `firstAttemptAt`. */
export interface UnknownFate extends TransactionIdentity {
  readonly status: 'unknown';
  /** The expiry, in milliseconds since 1970. After this time, an honest node with a quorum proves another fate. */
  readonly until: number;
  /** The last failure, if a node was unavailable, refused the request or lied. The `code` says what to repair. */
  readonly error?: Error & Partial<Pick<ClientError, 'code' | 'action'>>;
}

/** The transaction may have been applied, but the node says that it has dropped the outcome or the id. */
export interface PrunedFate extends TransactionIdentity {
  readonly status: 'pruned';
}

export type ProvenFate = ExecutedFate | ConflictFate | NeverFate;

/** All that is known about a transaction. */
export type Fate = ProvenFate | UnknownFate | PrunedFate;

/** A transaction, with what its reader has found in it. */
export type ParsedTransaction = TransactionIdentity & Signed;

/** Reads a copy of a caller's transaction. @throws ClientError `transaction-invalid` if the reader refuses the bytes */
export function readTransaction(given: Bytes, chainId: Bytes, read = readSignedInPlace): ParsedTransaction {
  const bytes = takeBytes(given, 'transaction', 'transaction-invalid');
  const signed = read(bytes, chainId);
  if ('refused' in signed) throw new ClientError('transaction-invalid', { because: signed.refused });
  return { ...signed, bytes, transaction: toHex(native.sha256(bytes)) };
}

/** Returns the data of the query `synod/fate`. */
export const fateQuestion = (sent: ParsedTransaction): Bytes =>
  new TextEncoder().encode(`${sent.expires} ${hashSignerAndId(sent)} ${sent.transaction}`);

/** Returns data for `synod/fate` that gets an id's bucket: no use settles the expiry 0, and no hash is all zeros. */
export const encodeBucketQuery = (name: string): Bytes => new TextEncoder().encode(`0 ${name} ${'0'.repeat(64)}`);

/**
 * [FATE-4] Returns the fate that an outcome, or the bucket of the id, gives.
 * `makeProofFile` makes the file of a proved fate.
 * @throws ClientError `outcome-unproven` if the outcome does not settle the transaction
 */
export function deriveFate(
  sent: ParsedTransaction,
  evidence: ProvenOutcome | IdBucket,
  provedAt: ProvedAt,
  makeProofFile: (shown: object) => string,
): Fate {
  const { transaction, bytes, id, expires } = sent;
  const own = { transaction, bytes, id };
  const withProof = (status: string) => ({ ...own, provedAt, proof: makeProofFile({ status, bytes: toHex(bytes) }) });

  const isBucket = 'records' in evidence;
  if (isBucket) {
    const name = hashSignerAndId(sent);
    const use = findIdUse(evidence, name);
    const mayHaveDroppedId = evidence.since > sent.start;
    if (mayHaveDroppedId || (use && isIdKeptAt(use, expires))) return { status: 'pruned', ...own };

    const hasExpired = provedAt.time > expires;
    if (!hasExpired) return { status: 'unknown', ...own, until: expires };
    return { status: 'never', ...withProof('never'), unusedSince: unusedSince(evidence, name) };
  }

  const outcome = evidence;
  const hasSameId = outcome.signer === sent.signer && outcome.id === id;
  if (!hasSameId || !isIdKeptAt(outcome, expires)) throw new ClientError('outcome-unproven', { transaction });

  // Only a refusal lacks the body's hash, so a missing hash cannot make another body look applied [FATE-8].
  const countsAsSameBody =
    outcome.transaction === transaction || outcome.bodyHash === undefined || outcome.bodyHash === bodyHashOf(sent);
  if (countsAsSameBody) return { ...outcome, ...withProof(outcome.status), transaction: outcome.transaction! };
  return { status: 'conflict', first: outcome, ...withProof('conflict') };
}
