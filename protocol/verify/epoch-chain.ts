// The epoch chain proves the members of any epoch from the genesis document, as a light client follows validator sets.
//
// The problem. Members change, so the keys in the genesis document cannot check a recent certificate. A replica could
// simply name the current members, but that replica may lie.
//
// So each epoch ends with an epoch proof: the header of its last block, that block's certificate, and the control
// transaction in it. `add` checks the certificate against the members that it already knows, and the operators'
// signatures. It then computes the next document itself (epoch/successor.ts). By induction, every known epoch follows
// from the genesis document, whoever supplied the proofs. A proof also carries the next members, for verifiers that
// lack those rules (epoch/handover.ts). `add` refuses a proof whose members differ from the computed ones.
//
// Invariants:
//   - The known epochs are 0 to `last`, without a gap. The chain only grows.
//   - An epoch has one end. A second valid end is refused with `epoch-fork`: more than f of its keys are in wrong
//     hands.
//   - Once an end is known, the epoch's keys count for no block above it, also in signer sets that were handed out
//     before.
//   - A recovery, in which operators end an epoch outside the log, counts only if the caller has named its hash.
//   - While a named recovery is missing, the known epochs may be those of the history that the recovery has ended.
//     The chain cannot take an end back. So a client tries a node's proofs on a `copy`, and then calls `adopt`.
//
// Example: a client knows only epoch 0, and gets a receipt from epoch 2 with two proofs. The members of epoch 0 have
// certified the first proof, which yields epoch 1. Those of epoch 1 have certified the second, which yields the keys
// for the receipt.
//
// The chain cannot show that `last` is the current epoch, because a source may withhold later proofs.
//
// Receipts and chain files include their epoch proofs, because a second file would get lost.
//
// A verifier that knows the end of an epoch believes no other history of it (EPO-28 to EPO-30). Below the end a
// certificate is not enough: f members of a network that has grown can be a quorum of the first epoch. So a block also
// needs an inclusion proof under the log root of the last header.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { isByzantine, quorumsOf, type Trust } from '../base/modes.ts';
import type { SignatureCache } from '../base/signature-cache.ts';
import { asEpoch, type Epoch, type Hash } from '../base/types.ts';
import { type BlockHeader, blockHash, decodeHeader } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Genesis } from '../chain/genesis.ts';
import { type Control, controlFlaw, decodeControl, isControl, recoveryIn } from '../epoch/control.ts';
import { type EpochDocument, genesisEpoch } from '../epoch/document.ts';
import { encodeHandover } from '../epoch/handover.ts';
import { replacesRecovery } from '../epoch/replaced-recovery.ts';
import { knowsRules } from '../epoch/rules.ts';
import { judgeRecovery, nextEpoch, verifyControl } from '../epoch/successor.ts';
import type { WireRefusal } from '../wire/refusal.ts';
import { decodeEpochProof, type EpochProof, encodeEpochProof } from './epoch-proof.ts';
import type { EndBlock } from './inclusion.ts';
import {
  expectedHeaderFields,
  hasDecidingPhase,
  type SignerSet,
  type Span,
  type VerifyRefusal,
  verificationRefusal,
  verifyCertificate,
  verifyHeaderFields,
} from './verify-certificate.ts';

/**
 * Returns the epoch that a proof claims to end.
 * [REC-31] A recovery names its epoch, because its base may belong to an earlier one.
 */
export function epochEndedBy(sha256: Sha256, { headerBytes, control }: EpochProof): Epoch | undefined {
  return decodeRecovery(sha256, control)?.control.body.epoch ?? decodeHeader(headerBytes)?.epoch;
}

/** [EPO-8] Returns the control transaction if it is the only transaction of the only bundle. Otherwise null. */
export function controlIn(bundles: readonly Pick<SignedBundle, 'transactions'>[]): Bytes | null {
  const transaction = bundles.length === 1 ? bundles[0]!.transactions[0] : undefined;
  if (transaction === undefined || bundles[0]!.transactions.length !== 1) return null;
  return isControl(transaction) ? transaction : null;
}

/**
 * [EPO-16] Returns the signers of a running epoch, with no known end. To verify data that others have stored, use an
 * EpochChain, which knows the ends.
 */
export function signersOf(document: EpochDocument, crypto: Crypto, seen?: SignatureCache | undefined): SignerSet {
  const { chainId, epoch, members, protocol, hash, start } = document;
  const { quorum } = quorumsOf(document);
  const span = { start: start.height, end: null };
  return { crypto, chainId, epoch, span, start, members, protocol, quorum, memberSetHash: hash, seen };
}

/** A shared, mutable span. When the epoch's end becomes known, every holder of the span sees it. */
type GrowingSpan = { -readonly [Field in keyof Span]: Span[Field] };

/** A valid recovery, signed by a quorum of the operators, whose hash the caller has not named. */
export interface UnacceptedRecovery {
  readonly ended: EpochDocument;
  readonly hash: Hash;
}

/**
 * [EPO-11] All known epochs, each proved by the previous one. Grows by one verified epoch proof at a time. A new chain
 * knows only epoch 0.
 *
 * Untrusted bytes never make a method throw. `add` returns a refusal instead, and lists the codes.
 */
export class EpochChain {
  readonly #genesis: Genesis;
  readonly #crypto: Crypto;
  readonly #seen: SignatureCache | undefined;
  /** [REC-23] Hashes of the recoveries that are accepted. */
  readonly #acceptedRecoveries: readonly Hash[];
  readonly #documents: EpochDocument[];
  readonly #proofs: Bytes[] = [];
  /** The recoveries among the proofs. */
  readonly #recoveries: Control[] = [];
  readonly #spans: GrowingSpan[] = [];
  #beyond: EpochDocument | null = null;
  #unacceptedRecovery: UnacceptedRecovery | null = null;

  constructor({ genesis, crypto, seen }: { genesis: Genesis; crypto: Crypto; seen?: SignatureCache | undefined }) {
    this.#genesis = genesis;
    this.#crypto = crypto;
    this.#seen = seen;
    this.#acceptedRecoveries = genesis.recoveries ?? [];
    const document = genesisEpoch(crypto.sha256, genesis);
    this.#documents = [document];
    this.#spans.push({ start: document.start.height, end: null });
  }

  /** The latest epoch that is known. */
  get last(): EpochDocument {
    return this.#documents.at(-1)!; // epoch 0 is always there
  }

  /** [VER-8] The epoch after `last`, if it is proved but has rules that this build does not know. */
  get beyond(): EpochDocument | null {
    return this.#beyond;
  }

  /** [REC-35] A recovery of `last` that this chain has refused with `recovery-unknown`. Null if there is none. */
  get unacceptedRecovery(): UnacceptedRecovery | null {
    return this.#unacceptedRecovery;
  }

  /**
   * [REC-49] The hashes of the accepted recoveries that this chain neither has nor replaces. Unless the list is empty,
   * nothing shows that a block of the last epoch belongs to the recovered history.
   */
  get missingRecoveries(): readonly Hash[] {
    const isSettled = (hash: Hash) =>
      this.#recoveries.some((recovery) => equalBytes(recovery.digest, hash) || replacesRecovery(recovery, hash));
    return withoutRepeats(this.#acceptedRecoveries.filter((hash) => !isSettled(hash)));
  }

  /** The encoded epoch proofs, in order. The genesis document is enough to verify them. */
  get proofs(): readonly Bytes[] {
    return this.#proofs;
  }

  /** The documents of all known epochs, from 0 on. */
  get documents(): readonly EpochDocument[] {
    return this.#documents;
  }

  /** Returns the document of this epoch, or undefined if the epoch is not known yet. */
  at(epoch: Epoch): EpochDocument | undefined {
    return this.#documents[epoch];
  }

  /**
   * [CFT-PR-1] Returns the trust that a proof from this known epoch requires. If any epoch up to this one ran in
   * crash-fault mode, the member list depends on the honesty of that epoch's members.
   */
  trustUpTo(epoch: Epoch): Trust {
    const known = this.#documents.slice(0, epoch + 1);
    return known.every(({ protocol }) => isByzantine(protocol)) ? 'byzantine' : 'crash-fault';
  }

  /**
   * [REC-23] Returns the hashes of the recoveries that lead to this epoch.
   * Proofs from the epoch also depend on their operators' honesty.
   */
  recoveriesUpTo(epoch: Epoch): readonly Hash[] {
    return this.#spans.slice(0, epoch).flatMap(({ end }) => end?.recovery ?? []);
  }

  /**
   * The epochs that recoveries have started, in order.
   * @internal
   */
  get recoveredEpochs(): readonly Epoch[] {
    return this.#recoveries.map(({ body }) => asEpoch(body.epoch + 1));
  }

  /** The last epoch that a recovery started, or 0 if there is none. No block proves such an epoch. */
  get lastRecovered(): Epoch {
    return this.recoveredEpochs.at(-1) ?? asEpoch(0);
  }

  /** [REC-24] Returns the next epoch if a recovery ended this one at this block. Otherwise null. */
  recoveredAt(epoch: Epoch, { height, hash }: Pick<EndBlock, 'height' | 'hash'>): EpochDocument | null {
    const end = this.endBlockOf(epoch);
    const isRecoveryBase = end?.recovery !== undefined && end.height === height && equalBytes(end.hash, hash);
    return isRecoveryBase ? this.#documents[epoch + 1]! : null; // an end has its successor
  }

  /** Returns the block that ended this epoch. Undefined if no end is known. */
  endBlockOf(epoch: Epoch): EndBlock | undefined {
    return this.#spans[epoch]?.end ?? undefined;
  }

  /**
   * [EPO-29] Returns the members whose signatures count in this epoch, or undefined if the epoch is unknown. The set's
   * span stays current: an end that becomes known later also applies to it.
   */
  signersOf(epoch: Epoch): SignerSet | undefined {
    const document = this.#documents[epoch];
    const span = this.#spans[epoch];
    if (document === undefined || span === undefined) return undefined;
    return { ...signersOf(document, this.#crypto, this.#seen), span };
  }

  /**
   * [EPO-30] True if the known ends show that this block is not in the chain. False proves nothing:
   * a block below an end needs an inclusion proof.
   */
  rulesOutBlock({ epoch, height, hash }: Pick<BlockHeader, 'epoch' | 'height'> & { readonly hash: Hash }): boolean {
    const end = this.endBlockOf(epoch);
    if (end === undefined || height < end.height) return false;
    return height > end.height || !equalBytes(hash, end.hash);
  }

  /** [EPO-38] True if another epoch of this number is proved. */
  rulesOutEpoch({ epoch, hash }: EpochDocument): boolean {
    const proved = this.#documents[epoch];
    return proved !== undefined && !equalBytes(proved.hash, hash);
  }

  /**
   * [EPO-11] Verifies an epoch proof and returns the proved epoch. A proof of a known epoch is still checked, but
   * changes nothing.
   *
   * Never throws. The codes of a refusal:
   * - the form: `payload-malformed`, `field-out-of-range`
   * - the block: `chain-mismatch`, `chain-broken`, `certificate-epoch`
   * - its certificate: `certificate-phase`, `certificate-position`, `certificate-span`, `certificate-malformed`,
   *   `certificate-order`, `certificate-signer-unknown`, `certificate-below-quorum`, `certificate-above-quorum`,
   *   `certificate-signature`
   * - the change: `epoch-control`, `epoch-fork`, `recovery-unknown`, `rules-unknown`
   */
  add(bytes: Bytes): EpochDocument | VerifyRefusal {
    const proof = decodeEpochProof(this.#crypto.sha256, bytes);
    return 'refused' in proof ? proof : this.addEnd(proof);
  }

  /** Like `add`, for the parts of an epoch's last block. If they have no handover, the chain computes it. */
  addEnd(proof: EpochProof & { readonly handover?: Bytes }): EpochDocument | VerifyRefusal {
    const header = decodeHeader(proof.headerBytes);
    if (header === undefined) return verificationRefusal('payload-malformed', 'epoch-link', 'header');
    const epoch = this.#documents[epochEndedBy(this.#crypto.sha256, proof) ?? header.epoch];
    if (epoch === undefined) return verificationRefusal('certificate-epoch', 'epoch-link', 'header.epoch');

    const next = this.#verifyEpochProof(epoch, header, proof);
    if ('refused' in next) return next;

    const recovery = decodeRecovery(this.#crypto.sha256, proof.control)?.control;
    const handover = encodeHandoverTo(next, epoch, recovery !== undefined);
    if (!equalBytes(proof.handover ?? handover, handover))
      return verificationRefusal('epoch-control', 'epoch-link', 'handover');

    const known = this.#documents[next.epoch];
    if (known === undefined) {
      if (this.#beyond !== null && !equalBytes(this.#beyond.hash, next.hash))
        return verificationRefusal('epoch-fork', 'epoch-link', 'header'); // VER-8
      if (!knowsRules(next)) {
        this.#beyond = next;
        return verificationRefusal('rules-unknown', 'epoch-link', 'control.rules');
      }
      this.#appendEpoch(next, encodeEpochProof({ ...proof, handover }), header, recovery);
      return next;
    }

    // Two certified ends of one epoch: more than f of its members are faulty.
    if (!equalBytes(known.hash, next.hash)) return verificationRefusal('epoch-fork', 'epoch-link', 'header');
    return known;
  }

  /**
   * True if the epoch proof names a known end of an epoch: the same block, and the same recovery or none. Two histories
   * can part at one block. Does not verify the proof.
   */
  hasProof(bytes: Bytes): boolean {
    const proof = decodeEpochProof(this.#crypto.sha256, bytes);
    if ('refused' in proof) return false;
    const { sha256 } = this.#crypto;
    const ended = epochEndedBy(sha256, proof);
    const end = ended === undefined ? undefined : this.endBlockOf(ended);
    if (end === undefined || !equalBytes(end.hash, blockHash(sha256, proof.headerBytes))) return false;

    const recovery = decodeRecovery(sha256, proof.control)?.control.digest;
    return recovery && end.recovery ? equalBytes(recovery, end.recovery) : recovery === end.recovery;
  }

  /**
   * Returns this chain if it accepts all these recoveries, and otherwise a copy that does.
   * @internal
   */
  accepting(recoveries: readonly Hash[] = []): EpochChain {
    const added = recoveries.filter((hash) => !this.#acceptedRecoveries.some((each) => equalBytes(each, hash)));
    return added.length === 0 ? this : this.copy([...this.#acceptedRecoveries, ...added]);
  }

  /**
   * Returns a chain with the same epochs, which grows independently of this one.
   * @internal
   */
  copy(recoveries = this.#acceptedRecoveries): EpochChain {
    const copy = new EpochChain({ genesis: { ...this.#genesis, recoveries }, crypto: this.#crypto, seen: this.#seen });
    copy.#documents.length = 0;
    copy.#spans.length = 0;
    for (const document of this.#documents) copy.#documents.push(document);
    for (const span of this.#spans) copy.#spans.push({ ...span });
    for (const proof of this.#proofs) copy.#proofs.push(proof);
    copy.#recoveries.push(...this.#recoveries);
    copy.#beyond = this.#beyond;
    return copy;
  }

  /**
   * [REC-49] Adds the epochs that a copy of this chain has learned, unless the copy still lacks a named recovery.
   * Returns null, or else `recovery-missing`, or `epoch-fork` if this chain has meanwhile learned other epochs.
   * @internal
   */
  adopt(trial: EpochChain): VerifyRefusal['refused'] | null {
    const isRecovered = trial.missingRecoveries.length === 0;
    for (const proof of isRecovered ? trial.#proofs : []) {
      const added = this.hasProof(proof) ? this.last : this.add(proof);
      if ('refused' in added) return added.refused;
    }

    if (equalBytes(trial.last.hash, this.last.hash)) {
      // A member must stop at an unaccepted recovery, whichever others it has named (REC-35).
      this.#unacceptedRecovery ??= trial.#unacceptedRecovery;
      if (isRecovered) this.#beyond ??= trial.#beyond;
    }
    return isRecovered ? null : 'recovery-missing';
  }

  #appendEpoch(next: EpochDocument, proof: Bytes, { logRoot }: BlockHeader, control: Control | undefined): void {
    const recovery = control?.digest;
    if (control !== undefined) this.#recoveries.push(control);
    this.#documents.push(next);
    this.#unacceptedRecovery = null;
    this.#proofs.push(proof);
    this.#spans[next.epoch - 1]!.end = { ...next.start, logRoot, recovery }; // epochs are added without gaps
    this.#spans.push({ start: next.start.height, end: null });
  }

  #verifyEpochProof(epoch: EpochDocument, header: BlockHeader, proof: EpochProof): EpochDocument | VerifyRefusal {
    const { sha256 } = this.#crypto;
    const { headerBytes, certificate, control } = proof;
    const hash = blockHash(sha256, headerBytes);
    const recovery = decodeRecovery(sha256, control);

    // [REC-31] The members of an earlier epoch have certified the block that began this one.
    const earlier = recovery !== null && equalBytes(hash, epoch.start.hash) ? this.signersOf(header.epoch) : undefined;
    const signers = earlier ?? signersOf(epoch, this.#crypto, this.#seen);
    const foreign = verifyHeaderFields(header, expectedHeaderFields(signers), 'epoch-link');
    if (foreign !== null) return foreign;

    const isPreparedBase = recovery !== null && earlier === undefined && certificate.phase === 'prepare';
    if (!hasDecidingPhase(certificate, signers) && !isPreparedBase)
      return verificationRefusal('certificate-phase', 'epoch-link', 'certificate.phase');
    if (certificate.height !== header.height || !equalBytes(certificate.hash, hash))
      return verificationRefusal('certificate-position', 'epoch-link', 'certificate');
    const problem = verifyCertificate(certificate, signers);
    if (problem !== null) return { ...problem, kind: 'epoch-link' };

    if (recovery === null) return epochAfter(this.#crypto, epoch, { header, hash, control });

    if (!equalBytes(recovery.header, headerBytes)) return verificationRefusal('epoch-control', 'epoch-link', 'header');
    const next = epochAfterRecovery(this.#crypto, epoch, recovery.control, { header, hash });
    // Check acceptance last, so that users are never asked about a recovery that no quorum of operators signed.
    const { digest } = recovery.control;
    if ('refused' in next || this.#acceptedRecoveries.some((accepted) => equalBytes(accepted, digest))) return next;

    if (epoch === this.last) this.#unacceptedRecovery = { ended: epoch, hash: digest };
    return verificationRefusal('recovery-unknown', 'epoch-link', 'control');
  }
}

/**
 * [EPO-38] True if this refusal of `addEnd` shows that the members have certified a change that was not valid. Damaged
 * bytes cannot cause such a refusal, because the certificate covers the transaction. No certificate covers a recovery.
 */
export function isForgedEnd(sha256: Sha256, { control }: EpochProof, { refused, field }: VerifyRefusal): boolean {
  return (
    refused === 'epoch-control' && field?.startsWith('control.') === true && decodeRecovery(sha256, control) === null
  );
}

const withoutRepeats = (hashes: readonly Hash[]): Hash[] =>
  hashes.filter((hash, at) => hashes.findIndex((each) => equalBytes(each, hash)) === at);

const encodeHandoverTo = (next: EpochDocument, epoch: EpochDocument, isRecovery: boolean): Bytes =>
  encodeHandover(epoch, { next, height: next.start.height, isRecovery });

/** Returns a recovery and the header of the block that it names. Null for any other transaction. */
function decodeRecovery(
  sha256: Sha256,
  transaction: Bytes,
): { readonly control: Control; readonly header: Bytes } | null {
  const control = decodeControl(sha256, transaction);
  const recovery = 'refused' in control ? null : recoveryIn(control.body);
  return recovery === null || 'refused' in control ? null : { control, header: recovery.header };
}

/** [REC-22] Returns the epoch that a recovery starts from its block. The caller checks the block's certificate. */
function epochAfterRecovery(
  crypto: Crypto,
  epoch: EpochDocument,
  recovery: Control,
  base: { readonly header: BlockHeader; readonly hash: Hash },
): EpochDocument | VerifyRefusal {
  const successor = judgeRecovery(crypto.sha256, epoch, recovery);
  if ('refused' in successor) return verificationRefusal('epoch-control', 'epoch-link', `control.${successor.field}`);
  const flaw = controlFlaw(crypto, epoch.chainId, recovery);
  if (flaw !== null) return verificationRefusal('epoch-control', 'epoch-link', `control.${flaw.field}`);
  return nextEpoch(crypto.sha256, epoch, successor, base);
}

/**
 * [EPO-8] Returns the next epoch if this block ends `epoch` with this control transaction.
 * The caller checks the certificate and marks.
 */
export function epochAfter(
  crypto: Crypto,
  epoch: EpochDocument,
  {
    header,
    hash,
    control: transaction,
  }: { readonly header: BlockHeader; readonly hash: Hash; readonly control: Bytes },
): EpochDocument | VerifyRefusal {
  // The transaction is alone in the block, so the root equals its leaf hash.
  if (header.transactionCount !== 1 || !equalBytes(leafHash(crypto.sha256, transaction), header.transactionRoot))
    return verificationRefusal('epoch-control', 'epoch-link', 'control');

  const control: Control | WireRefusal = decodeControl(crypto.sha256, transaction);
  if ('refused' in control) return control;
  // Honest members checked all this before they voted, but a verifier does not rely on that.
  const successor = verifyControl(crypto, epoch, control, header.height);
  if ('refused' in successor) return verificationRefusal('epoch-control', 'epoch-link', `control.${successor.field}`);

  const next = nextEpoch(crypto.sha256, epoch, successor, { header, hash });
  const isNamed = equalBytes(header.handoverHash, crypto.sha256(encodeHandoverTo(next, epoch, false))); // PRF-2
  return isNamed ? next : verificationRefusal('epoch-control', 'epoch-link', 'header.handoverHash');
}
