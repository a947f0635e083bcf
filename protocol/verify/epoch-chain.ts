// The chain of epochs: a proof, from the genesis document to the members of any later epoch. A link is the last block of an epoch as its
// members have certified it, with the control transaction that it holds; whoever knows the epoch computes the next one from it. Whoever
// knows the genesis document so comes to know every epoch, believing nobody.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { isByzantine, proofOf, quorumsOf, type Trust } from '../base/modes.ts';
import { decodeMsgpack, encodeMsgpack } from '../base/msgpack.ts';
import type { Seen } from '../base/seen.ts';
import { asEpoch, type Epoch, type Hash } from '../base/types.ts';
import { type BlockHeader, blockHash, decodeHeader, HEADER_BYTES, type Sha256 } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Genesis } from '../chain/genesis.ts';
import { type Control, controlFlaw, decodeControl, isControl, recoveryIn } from '../epoch/control.ts';
import { type EpochDocument, genesisEpoch } from '../epoch/document.ts';
import { judgeControl, judgeRecovery, nextEpoch } from '../epoch/successor.ts';
import { own } from '../wire/bytes.ts';
import { CERTIFICATE_FIELDS, CERTIFICATE_VALUES_MAX, certificateValue, readCertificate } from '../wire/certificate.ts';
import { Fields, Problem } from '../wire/fields.ts';
import { CONTROL_BYTES_MAX, EPOCH_PROOF_BYTES_MAX } from '../wire/limits.ts';
import { refuse, type WireRefusal } from '../wire/refusal.ts';
import type { EpochEnd } from './place.ts';
import {
  refuseVerify,
  type SignerSet,
  type Span,
  type VerifyRefusal,
  verifyCertificate,
  verifyMarks,
} from './verify-certificate.ts';

/**
 * [WIRE-34] The last block of an epoch: its header, the commit certificate of exactly this block (where its members are trusted, the word of one,
 * CFT-PR-1), and the one transaction in it. [REC-22] If a recovery has ended the epoch, the certificate may be a prepared one, and the transaction is in no block.
 */
export interface EpochProof {
  readonly headerBytes: Bytes;
  readonly certificate: Certificate;
  readonly control: Bytes;
}

export function encodeEpochProof({ headerBytes, certificate, control }: EpochProof): Bytes {
  return encodeMsgpack([headerBytes, certificateValue(certificate), control]);
}

/** [WIRE-34] Well formed, nothing more. Bytes from outside: never throws, and keeps none of them. */
export function decodeEpochProof(bytes: Bytes): EpochProof | WireRefusal {
  const limits = { bytesMax: EPOCH_PROOF_BYTES_MAX, depthMax: 4, valuesMax: 3 + CERTIFICATE_VALUES_MAX };
  const decoded = decodeMsgpack(bytes, limits);
  if ('refused' in decoded) return refuse('payload-malformed', 'epoch-link', '', decoded.refused);
  const problem = new Problem();
  const fields = Fields.of(decoded.value, 3, '', problem);
  const headerBytes = fields.owned('header', HEADER_BYTES);
  const certificate = readCertificate(fields.tuple('certificate', CERTIFICATE_FIELDS));
  const control = own(fields.bytes('control', 1, CONTROL_BYTES_MAX));
  if (problem.found !== undefined) return refuse(problem.found.code, 'epoch-link', problem.found.field);
  return { headerBytes, certificate, control };
}

/** [EPO-8] The control transaction of a block that ends its epoch: alone in its bundle, and that alone in the block. */
export function controlIn(bundles: readonly Pick<SignedBundle, 'transactions'>[]): Bytes | null {
  const transaction = bundles.length === 1 ? bundles[0]!.transactions[0] : undefined;
  if (transaction === undefined || bundles[0]!.transactions.length !== 1) return null;
  return isControl(transaction) ? transaction : null;
}

/**
 * [EPO-16] Whose signatures count in an epoch that goes on: no end of it is known here. Verifiers of what others have kept ask an EpochChain, which
 * knows the ends.
 */
export function signersOf(document: EpochDocument, crypto: Crypto, seen?: Seen | undefined): SignerSet {
  const { chainId, epoch, members, protocol, hash, start } = document;
  const { quorum } = quorumsOf(document);
  const span = { start: start.height, end: null };
  return { crypto, chainId, epoch, span, members, protocol, quorum, memberSetHash: hash, seen };
}

/** The span of an epoch as it is known now: its end is put in when it comes to be known, for everybody who holds the span. */
type GrowingSpan = { -readonly [Field in keyof Span]: Span[Field] };

/** [EPO-11] Every epoch that is known so far, each proved by the one before. Grows by one verified link at a time. */
export class EpochChain {
  readonly #crypto: Crypto;
  readonly #seen: Seen | undefined;
  /** [REC-23] Hashes of the recoveries that are accepted. */
  readonly #accepted: readonly Hash[];
  readonly #documents: EpochDocument[];
  readonly #links: Bytes[] = [];
  readonly #spans: GrowingSpan[] = [];

  constructor({ genesis, crypto, seen }: { genesis: Genesis; crypto: Crypto; seen?: Seen | undefined }) {
    this.#crypto = crypto;
    this.#seen = seen;
    this.#accepted = genesis.recoveries ?? [];
    const first = genesisEpoch(crypto.sha256, genesis);
    this.#documents = [first];
    this.#spans.push({ start: first.start.height, end: null });
  }

  /** The latest epoch that is known. */
  get last(): EpochDocument {
    return this.#documents.at(-1)!; // epoch 0 is always there
  }

  /** The links that lead to it, in order, as bytes: whoever has the genesis document checks them. */
  get links(): readonly Bytes[] {
    return this.#links;
  }

  /** Of every epoch that is known, from 0 on. */
  get documents(): readonly EpochDocument[] {
    return this.#documents;
  }

  at(epoch: Epoch): EpochDocument | undefined {
    return this.#documents[epoch];
  }

  /**
   * [CFT-PR-1] What one must believe for a proof of this epoch, which is known: where the members of any epoch up to it are trusted, who its own
   * members are hangs on their word.
   */
  trustUpTo(epoch: Epoch): Trust {
    const known = this.#documents.slice(0, epoch + 1);
    return known.every(({ protocol }) => isByzantine(protocol)) ? 'byzantine' : 'crash-fault';
  }

  /** [REC-23] The hashes of the recoveries that lead to this epoch: what is proved in it rests on the word of their operators, too. */
  recoveriesUpTo(epoch: Epoch): readonly Hash[] {
    return this.#spans.slice(0, epoch).flatMap(({ end }) => end?.recovery ?? []);
  }

  /** The last epoch that a recovery has started, which no block proves; 0: there is none. */
  get lastRecovered(): Epoch {
    return asEpoch(this.#spans.findLastIndex(({ end }) => end?.recovery !== undefined) + 1);
  }

  /** [REC-24] The epoch that follows this one, if a recovery has ended this one at this block; else null. */
  recoveredAt(epoch: Epoch, { height, hash }: Pick<EpochEnd, 'height' | 'hash'>): EpochDocument | null {
    const end = this.endOf(epoch);
    const isThere = end?.recovery !== undefined && end.height === height && equalBytes(end.hash, hash);
    return isThere ? this.#documents[epoch + 1]! : null; // an end has its successor
  }

  /** The block that ended this epoch. Undefined: no end is known here. */
  endOf(epoch: Epoch): EpochEnd | undefined {
    return this.#spans[epoch]?.end ?? undefined;
  }

  /**
   * [EPO-29] Undefined: that epoch is not known here. The span of the set stays up to date: an end that comes to be known later counts for sets that were
   * made before.
   */
  signersOf(epoch: Epoch): SignerSet | undefined {
    const document = this.#documents[epoch];
    const span = this.#spans[epoch];
    if (document === undefined || span === undefined) return undefined;
    return { ...signersOf(document, this.#crypto, this.#seen), span };
  }

  /** [EPO-30] True: the known ends show that this block is not in the chain. False says nothing: below an end only a place can tell. */
  rulesOut({ epoch, height, hash }: Pick<BlockHeader, 'epoch' | 'height'> & { readonly hash: Hash }): boolean {
    const end = this.endOf(epoch);
    if (end === undefined || height < end.height) return false;
    return height > end.height || !equalBytes(hash, end.hash);
  }

  /** [EPO-11] The epoch that this link proves. One that is known already is checked all the same, and changes nothing. */
  add(bytes: Bytes): EpochDocument | VerifyRefusal {
    const link = decodeEpochProof(bytes);
    if ('refused' in link) return link;
    const header = decodeHeader(link.headerBytes);
    if (header === undefined) return refuseVerify('payload-malformed', 'epoch-link', 'header');
    const epoch = this.#documents[header.epoch];
    if (epoch === undefined) return refuseVerify('certificate-epoch', 'epoch-link', 'header.epoch');
    const next = this.#verify(epoch, header, link);
    if ('refused' in next) return next;
    const known = this.#documents[next.epoch];
    if (known === undefined) {
      this.#push(next, own(bytes), header, recoveryOf(this.#crypto.sha256, link.control)?.control.digest);
      return next;
    }
    // Two certified ends of one epoch: more than f of its members are faulty.
    if (!equalBytes(known.hash, next.hash)) return refuseVerify('epoch-fork', 'epoch-link', 'header');
    return known;
  }

  /** Whether it says what is known already: of the same block. Whether it proves that is not looked at. */
  knows(bytes: Bytes): boolean {
    const link = decodeEpochProof(bytes);
    if ('refused' in link) return false;
    const header = decodeHeader(link.headerBytes);
    const next = header === undefined ? undefined : this.#documents[header.epoch + 1];
    return next !== undefined && equalBytes(next.start.hash, blockHash(this.#crypto.sha256, link.headerBytes));
  }

  /**
   * The epoch that this process itself has seen decided: what decided it has checked all that a link proves. False: an earlier one is missing here, or
   * another one is known in its place.
   */
  append(next: EpochDocument, link: EpochProof): boolean {
    const known = this.#documents[next.epoch];
    if (known !== undefined) return equalBytes(known.hash, next.hash);
    if (next.epoch !== this.last.epoch + 1) return false;
    this.#push(next, encodeEpochProof(link), decodeHeader(link.headerBytes)!); // a core has decided it
    return true;
  }

  #push(next: EpochDocument, link: Bytes, { logRoot }: BlockHeader, recovery?: Hash | undefined): void {
    this.#documents.push(next);
    this.#links.push(link);
    this.#spans[next.epoch - 1]!.end = { ...next.start, logRoot, recovery }; // links come without a gap
    this.#spans.push({ start: next.start.height, end: null });
  }

  #verify(epoch: EpochDocument, header: BlockHeader, link: EpochProof): EpochDocument | VerifyRefusal {
    const { sha256 } = this.#crypto;
    const { headerBytes, certificate, control } = link;
    const signers = signersOf(epoch, this.#crypto, this.#seen);
    const foreign = verifyMarks(
      header,
      { chainId: epoch.chainId, epoch: epoch.epoch, memberSetHash: epoch.hash },
      'epoch-link',
    );
    if (foreign !== null) return foreign;
    const hash = blockHash(sha256, headerBytes);
    const recovery = recoveryOf(sha256, control);
    if (certificate.phase !== proofOf(epoch).phase && (recovery === null || certificate.phase !== 'prepare'))
      return refuseVerify('certificate-phase', 'epoch-link', 'certificate.phase');
    if (certificate.height !== header.height || !equalBytes(certificate.hash, hash))
      return refuseVerify('certificate-place', 'epoch-link', 'certificate');
    const problem = verifyCertificate(certificate, signers);
    if (problem !== null) return { ...problem, kind: 'epoch-link' };
    if (recovery === null) return epochAfter(this.#crypto, epoch, { header, hash, control });
    if (!equalBytes(recovery.header, headerBytes)) return refuseVerify('epoch-control', 'epoch-link', 'header');
    const next = epochRecovered(this.#crypto, epoch, recovery.control, { height: header.height, hash });
    // Last: what no quorum of the operators has signed is not even to be asked about.
    const { digest } = recovery.control;
    if ('refused' in next || this.#accepted.some((accepted) => equalBytes(accepted, digest))) return next;
    return refuseVerify('recovery-unknown', 'epoch-link', 'control');
  }
}

/** Null: the control transaction is an ordinary one, or none. `header` is that of the block that it names. */
function recoveryOf(sha256: Sha256, transaction: Bytes): { readonly control: Control; readonly header: Bytes } | null {
  const control = decodeControl(sha256, transaction);
  const recovery = 'refused' in control ? null : recoveryIn(control.body);
  return recovery === null || 'refused' in control ? null : { control, header: recovery.header };
}

/** [REC-22] The epoch that a recovery starts from the block that it names. The certificate of that block is the caller's to check. */
function epochRecovered(
  crypto: Crypto,
  epoch: EpochDocument,
  recovery: Control,
  base: EpochDocument['start'],
): EpochDocument | VerifyRefusal {
  const successor = judgeRecovery(epoch, recovery);
  if ('refused' in successor) return refuseVerify('epoch-control', 'epoch-link', `control.${successor.field}`);
  const flaw = controlFlaw(crypto, epoch.chainId, recovery);
  if (flaw !== null) return refuseVerify('epoch-control', 'epoch-link', `control.${flaw.field}`);
  return nextEpoch(crypto.sha256, epoch, successor, base);
}

/** [EPO-8] The epoch that starts from this block of `epoch`, if the block ends it with this control transaction. Its certificate and its marks are the caller's to check. */
export function epochAfter(
  crypto: Crypto,
  epoch: EpochDocument,
  {
    header,
    hash,
    control: transaction,
  }: { readonly header: BlockHeader; readonly hash: Hash; readonly control: Bytes },
): EpochDocument | VerifyRefusal {
  // It is all that the block holds: a tree of one leaf is that leaf.
  if (header.transactionCount !== 1 || !equalBytes(leafHash(crypto.sha256, transaction), header.transactionRoot))
    return refuseVerify('epoch-control', 'epoch-link', 'control');
  const start = { height: header.height, hash };
  const control: Control | WireRefusal = decodeControl(crypto.sha256, transaction);
  if ('refused' in control) return control;
  // Honest members have checked all this before they voted; a verifier does not rest on that.
  const successor = judgeControl(epoch, control, start.height);
  if ('refused' in successor) return refuseVerify('epoch-control', 'epoch-link', `control.${successor.field}`);
  const flaw = controlFlaw(crypto, epoch.chainId, control);
  if (flaw !== null) return refuseVerify('epoch-control', 'epoch-link', `control.${flaw.field}`);
  return nextEpoch(crypto.sha256, epoch, successor, start);
}
