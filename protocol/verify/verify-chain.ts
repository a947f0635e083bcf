// Verifies a stream of blocks for a follower, such as a client or an observer, that does not trust its source
// (docs/reference/wire.md, "The client API").
//
// Not every block has a certificate of its own. A certificate covers its block and, through the parent hashes, every
// block below it (BLK-7). So a block that `feed` accepts is in one of two states:
//   pending  It links to the block before it, and its body matches its header. The caller does not get it yet.
//   proven   This block or a later one came with a proof. `feed` returns all pending blocks, in order.
//
// While the epoch runs, the proof is a certificate. If the epoch's end is known, a certificate is not enough, because
// old keys may have been stolen. The certified block then also needs an inclusion proof (inclusion.ts), or must be the
// end itself (EPO-28).
//
// Example: blocks 11 and 12 arrive without a certificate, and `feed` returns nothing. Block 13 arrives with one, and
// `feed` returns 11, 12 and 13. If block 13 holds a control transaction, block 14 is checked against the next epoch's
// members.
//
// Invariants: the returned blocks form one chain, without a gap, from the trusted head on. At most `pendingMax` blocks
// wait, so a source cannot fill the memory. A refused block is not kept, so the follower can ask another replica for
// it. A returned block has only verified fields: a false or uncheckable inclusion proof is left out (PRF-6).

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import { asEpoch, type Epoch, type Hash, type Height } from '../base/types.ts';
import { type BlockHeader, blockHash, decodeHeader, type EpochInclusion } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { copyBytes } from '../wire/bytes.ts';
import type { StreamedBlock } from '../wire/client-messages.ts';
import { decodeBlockParts } from '../wire/encode-block.ts';
import { isRefusal } from '../wire/refusal.ts';
import type { CertifiedBlock } from '../wire/replica-messages.ts';
import { controlIn, type EpochChain } from './epoch-chain.ts';
import { checkedInclusion } from './inclusion.ts';
import {
  type EpochHeaderFields,
  expectedHeaderFields,
  hasDecidingPhase,
  type SignerSet,
  type VerifyRefusal,
  verificationRefusal,
  verifyEpochInclusion,
  verifyHeaderFields,
  verifyVotes,
} from './verify-certificate.ts';

/** A block that is already trusted: the genesis block, or the head of an earlier run. */
export interface TrustedHead {
  readonly height: Height;
  readonly hash: Hash;
  /** The epoch of the block. Absent if the caller does not know it. */
  readonly epoch?: Epoch | undefined;
}

/** A block that a quorum has decided. */
export interface ProvenBlock {
  readonly header: BlockHeader;
  readonly headerBytes: Bytes;
  readonly hash: Hash;
  /** Null if only the header was given. */
  readonly bundles: readonly SignedBundle[] | null;
  /** The block's own certificate. Null if a later block's certificate covers it. */
  readonly certificate: Certificate | null;
  /** The proof that the block belongs to an ended epoch. Null unless one was sent, and was verified. */
  readonly inclusion: EpochInclusion | null;
}

/** A block whose body has not been checked yet. */
type Head = Omit<ProvenBlock, 'bundles'>;

/** `lacksInclusion`: proven by a certificate of an epoch that has ended, for callers with `inclusionLater`. */
type ProofStatus = 'proven' | 'lacks-inclusion' | 'waits';

/** The signers and parameters of the first block's epoch, and the block from which to continue. */
export interface ChainOptions extends SignerSet {
  readonly parameters: Parameters;
  /** If null, the first block may have any height, and its certificate is the trust anchor. */
  readonly trusted: TrustedHead | null;
  /** Blocks that may wait for a proof: 64 (LINKS_MAX) for a follower (WIRE-23). */
  readonly pendingMax: number;
  /**
   * The known epochs. The verifier adds those that the blocks prove.
   * If absent, it follows only the epoch of these signers.
   */
  readonly epochs?: EpochChain | undefined;
  /**
   * [WIRE-41] If true, a certificate alone yields blocks of an ended epoch, and `lacksInclusion` shows whether their
   * inclusion proof is still missing. Only for callers that report nothing before they have seen the last block.
   */
  readonly inclusionLater?: boolean | undefined;
  /**
   * If true, blocks that extend the end of their epoch are accepted too. Only for audits, which look for their signers.
   */
  readonly goesPastEnd?: boolean | undefined;
}

/**
 * Verifies consecutive blocks from an untrusted source, and returns each one when it is proven. A refusal changes
 * nothing, so the same blocks may be fetched again from another replica.
 *
 * Untrusted blocks never make a method throw. `feed` returns a refusal instead, and lists the codes.
 */
export class ChainVerifier {
  readonly #options: ChainOptions;
  /** The signers of the next block's epoch. */
  #signers: SignerSet & Pick<ChainOptions, 'parameters'>;
  #expectedFields: EpochHeaderFields;
  #head: TrustedHead | null;
  #pending: ProvenBlock[] = [];
  #lacksInclusion = false;

  constructor(options: ChainOptions) {
    this.#options = options;
    this.#signers = options;
    this.#expectedFields = expectedHeaderFields(options);
    this.#head = options.trusted;
  }

  /** The last proven block. Null if no block is proven or trusted yet. */
  get head(): TrustedHead | null {
    return this.#head;
  }

  /** The number of received blocks that are not yet proven. */
  get pending(): number {
    return this.#pending.length;
  }

  /** True if certified blocks still lack the proof that they belong to their ended epoch. */
  get lacksInclusionProof(): boolean {
    return this.#pending.some(({ certificate }) => certificate !== null);
  }

  /** With `inclusionLater`: true if the last returned blocks are not yet proven to belong to their ended epoch. */
  get lacksInclusion(): boolean {
    return this.#lacksInclusion;
  }

  /**
   * [WIRE-23] Returns the newly proven blocks in ascending order, ending with this one. Empty if their proof is still
   * to come.
   *
   * Never throws. The codes of a refusal:
   * - the form: `payload-malformed`, `field-out-of-range`, `bundle-too-large`, `block-body-mismatch`
   * - the chain: `chain-mismatch`, `chain-broken`, `chain-uncertified`, `history-fork`
   * - the certificate: `certificate-epoch`, `certificate-phase`, `certificate-position`, `certificate-span`,
   *   `certificate-malformed`, `certificate-order`, `certificate-signer-unknown`, `certificate-below-quorum`,
   *   `certificate-above-quorum`, `certificate-signature`
   * - an epoch's end: `inclusion-unproven`, `epoch-control`, `epoch-fork`, `rules-unknown`
   */
  feed(block: StreamedBlock | CertifiedBlock): readonly ProvenBlock[] | VerifyRefusal {
    const headerBytes = 'block' in block ? block.block.headerBytes : block.headerBytes;
    const header = decodeHeader(headerBytes);
    if (header === undefined) return verificationRefusal('payload-malformed', 'chain', 'header');
    this.#maybeEnterEpochOf(header);

    const { sha256 } = this.#options.crypto;
    const hash = 'block' in block ? block.block.hash : blockHash(sha256, headerBytes);
    const sent = 'inclusion' in block ? block.inclusion : null;
    const inclusion = checkedInclusion(sha256, { height: header.height, hash }, sent, this.#signers.span.end);
    const head: Head = { header, headerBytes, hash, certificate: block.certificate, inclusion };

    const mismatch = this.#verifyPosition(head);
    if (mismatch !== null) return mismatch;
    const status = this.#verifyProof(head);
    if (typeof status !== 'string') return { ...status, kind: 'chain' };

    const decoded = this.#decodeBody(block, head);
    if (isRefusal(decoded)) return decoded;
    const nextEpoch = this.#maybeEndEpoch(decoded);
    if (nextEpoch !== null && isRefusal(nextEpoch)) return { ...nextEpoch, kind: 'chain' };

    this.#pending.push(decoded);
    if (status === 'waits') return [];

    // This block's proof covers all pending blocks, through their parent hashes.
    this.#lacksInclusion = status === 'lacks-inclusion';
    const proven = this.#pending;
    this.#pending = [];
    this.#head = { height: header.height, hash, epoch: header.epoch };
    if (nextEpoch !== null) this.#enterEpoch(nextEpoch);
    return proven;
  }

  /** Returns null if the block follows the previous one and matches its certificate. */
  #verifyPosition({ header, hash, certificate }: Head): VerifyRefusal | null {
    const foreign = this.#forkRefusal ?? verifyHeaderFields(header, this.#expectedFields, 'chain');
    if (foreign !== null) return foreign;

    const last = this.#pending.at(-1);
    const tip = last === undefined ? this.#head : { height: last.header.height, hash: last.hash };
    if (tip !== null && header.height !== tip.height + 1)
      return verificationRefusal('chain-broken', 'chain', 'header.height');

    // If the epoch has ended, an inclusion proof will show whether this block or the trusted head is wrong.
    const defersParentCheck = last === undefined && this.#signers.span.end !== null && !this.#options.inclusionLater;
    if (tip !== null && !equalBytes(header.parent, tip.hash) && !defersParentCheck)
      return verificationRefusal('chain-broken', 'chain', 'header.parent');

    if (certificate === null) {
      // Certified blocks that lack their inclusion proof are no fault of the source.
      const hasRoom = this.pending < this.#options.pendingMax || this.lacksInclusionProof;
      return hasRoom ? null : verificationRefusal('chain-uncertified', 'chain', 'certificate');
    }

    if (!hasDecidingPhase(certificate, this.#signers))
      return verificationRefusal('certificate-phase', 'chain', 'certificate.phase');
    if (certificate.height !== header.height || !equalBytes(certificate.hash, hash))
      return verificationRefusal('certificate-position', 'chain', 'certificate');
    return null;
  }

  /** [EPO-30] A refusal if the end of the head's epoch has become known, and rules the head out. */
  get #forkRefusal(): VerifyRefusal | null {
    const { epoch, height, hash } = this.#head ?? {};
    if (epoch === undefined || height === undefined || hash === undefined) return null;
    const isForked = this.#options.epochs?.rulesOutBlock({ epoch, height, hash }) === true;
    return isForked ? verificationRefusal('history-fork', 'chain', 'header.parent') : null;
  }

  /** [EPO-28] Returns the proof status of this block and of all pending blocks. */
  #verifyProof({ header, hash, certificate, inclusion }: Head): ProofStatus | VerifyRefusal {
    const { pendingMax, inclusionLater } = this.#options;
    const notIncluded = verifyEpochInclusion({ height: header.height, hash }, inclusion, this.#signers);
    if (notIncluded !== null && notIncluded.refused !== 'inclusion-unproven') return notIncluded;

    const problem = certificate === null ? null : verifyVotes(certificate, this.#signers);
    if (problem !== null) return problem;

    // [LOG-22] An inclusion proof cannot replace the certificate, because a log stores only certificates.
    if (notIncluded !== null || certificate === null) {
      if (inclusionLater === true && certificate !== null) return 'lacks-inclusion';
      return this.pending < pendingMax ? 'waits' : verificationRefusal('inclusion-unproven', 'chain', 'inclusion');
    }

    if (this.#signers.span.end === null) return 'proven';
    const { parent } = this.#pending[0]?.header ?? header;
    const isContinued = this.#head === null || equalBytes(parent, this.#head.hash);
    return isContinued ? 'proven' : verificationRefusal('history-fork', 'chain', 'header.parent');
  }

  /**
   * [EPO-11] If the block ends its epoch, records the epoch proof and returns the next epoch.
   * Null if the epoch continues.
   */
  #maybeEndEpoch({
    header,
    headerBytes,
    hash,
    bundles,
    certificate,
  }: ProvenBlock): EpochDocument | VerifyRefusal | null {
    const { epochs, goesPastEnd } = this.#options;
    if (goesPastEnd === true) return null;

    const { start, end } = this.#signers.span;
    const isEnd = header.height === end?.height;
    const control = bundles === null ? null : controlIn(bundles);
    if (control === null && !isEnd) return null;

    // [EPO-9] No block of an epoch extends its last block, so that block needs its own certificate.
    if (certificate === null) return verificationRefusal('chain-uncertified', 'chain', 'certificate');
    if (epochs !== undefined)
      return control === null || isEnd
        ? (epochs.at(asEpoch(header.epoch + 1)) ?? null)
        : epochs.addEnd({ headerBytes, certificate, control });

    // The only followed epoch has ended.
    const { height, logRoot } = header;
    this.#signers = { ...this.#signers, span: { start, end: { height, hash, logRoot } } };
    return null;
  }

  /**
   * Enters an epoch that was learned from another source.
   * Needed if the blocks have no bodies, or if no block is trusted yet.
   */
  #maybeEnterEpochOf({ epoch }: BlockHeader): void {
    if (epoch === this.#signers.epoch || this.#pending.length > 0) return;
    const document = this.#options.epochs?.at(epoch);
    if (document === undefined) return;
    const { start } = document;
    const head = this.#head;
    if (head === null || (head.height === start.height && equalBytes(head.hash, start.hash)))
      this.#enterEpoch(document);
  }

  #enterEpoch({ epoch, parameters }: EpochDocument): void {
    const signers = this.#options.epochs?.signersOf(epoch);
    assert(signers !== undefined, 'the document came out of this chain of epochs');
    this.#signers = { ...signers, parameters, seen: this.#options.seen };
    this.#expectedFields = expectedHeaderFields(signers);
  }

  /** Decodes the body and checks it against the header. */
  #decodeBody(block: StreamedBlock | CertifiedBlock, head: Head): ProvenBlock | VerifyRefusal {
    if ('block' in block) return { ...head, bundles: block.block.bundles };
    if (block.bundles === null) return { ...head, headerBytes: copyBytes(head.headerBytes), bundles: null };
    const { crypto, parameters } = this.#signers;
    const opened = decodeBlockParts(
      head.headerBytes,
      block.bundles,
      { sha256: crypto.sha256, parameters },
      'follow-blocks',
    );
    return isRefusal(opened) ? opened : { ...opened, certificate: head.certificate, inclusion: head.inclusion };
  }
}
