// Verifies the blocks of one stream, for follow.ts. A block is released only once a commit certificate covers it: its
// own, or that of a later block that descends from it. Until then the block waits here.
// protocol/verify/verify.ts checks certificates, parent hashes and bodies; this file adds the stream's start and end.
// A stream from height 1 starts at the genesis block. Any other starts at the caller's last block, if one is given,
// and otherwise at its first certificate.

import { equalBytes } from '../../crypto/bytes.ts';
import type { SignatureCache } from '../../protocol/base/signature-cache.ts';
import { asEpoch, asHash, asHeight, type Height } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import {
  ChainVerifier,
  type EpochChain,
  type ProvenBlock,
  type TrustedHead,
  type VerifyCode,
} from '../../protocol/verify/verify.ts';
import { copyBytes } from '../../protocol/wire/bytes.ts';
import type * as wire from '../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../protocol/wire/codec.ts';

/**
 * A decided block. Bundles and transactions are views into a received frame of up to a megabyte: copy them to keep them
 * for long. `bundles` is null if only headers were requested.
 * `certificate` is null if a later block's certificate covers this one.
 */
export type FollowedBlock = ProvenBlock;

/** Faults in a stream that an honest replica never causes. */
export type FollowRefusal = VerifyCode | 'follow-height' | 'follow-body';

export interface StreamVerifierOptions {
  /** The known epochs. The stream adds those that it proves. */
  readonly epochs: EpochChain;
  readonly from: Height;
  /** The last height that is delivered; headers above it serve as proof only. */
  readonly to: Height;
  readonly headersOnly: boolean;
  /** The block below `from`, if the caller has it: the stream must continue it. */
  readonly trusted?: TrustedHead | undefined;
  /** Signatures that are known to be valid. */
  readonly seen?: SignatureCache | undefined;
}

export class StreamVerifier {
  readonly #options: StreamVerifierOptions;
  readonly #epochs: EpochChain;
  /**
   * The last proven block, or the block right before the first.
   * If the hash is null, the chain starts at the first certificate.
   */
  #head: Omit<TrustedHead, 'hash'> & { readonly hash: TrustedHead['hash'] | null };
  #hasProvedBlock = false;
  /** Null until the first block has come from the present replica. */
  #verifier: ChainVerifier | null = null;

  constructor(options: StreamVerifierOptions) {
    this.#options = options;
    const { epochs, from, trusted } = options;
    this.#epochs = epochs;
    const { start } = epochs.at(asEpoch(0))!; // always known
    this.#head = trusted ?? (from === 1 ? start : { height: asHeight(from - 1), hash: null });
  }

  /** The next height to be proved. */
  get nextHeight(): Height {
    return asHeight(this.#head.height + 1);
  }
  /** True once a block was proved. */
  get hasProvedBlock(): boolean {
    return this.#hasProvedBlock;
  }
  /**
   * [EPO-28] True if the replica has sent certified blocks without the proof that they lead to the end of their epoch.
   */
  get lacksInclusionProof(): boolean {
    return this.#verifier?.lacksInclusionProof === true;
  }
  /** [EPO-30] True if the last proven block is not in the chain that ended its epoch. */
  get isForked(): boolean {
    const { epoch, height, hash } = this.#head;
    return epoch !== undefined && hash !== null && this.#epochs.rulesOutBlock({ epoch, height, hash });
  }
  /** Blocks that wait for a certificate, those above `to` not counted. */
  get unprovedCount(): number {
    return Math.min(this.#verifier?.pending ?? 0, Math.max(0, this.#options.to - this.#head.height));
  }

  /** Restarts after the last proven block, for a switch to another replica. */
  restart(): void {
    this.#verifier = null;
  }

  /** Moves the start up to where the replica's history begins, unless a block was proved already. */
  skipTo(height: Height): void {
    if (!this.hasProvedBlock && height > this.nextHeight) this.#head = { height: asHeight(height - 1), hash: null };
    this.restart();
  }

  /** Returns the blocks up to `to` that this block proves, in order; often none. */
  verifyBlock(block: wire.StreamedBlock): readonly FollowedBlock[] | { readonly refused: FollowRefusal } {
    const { to, headersOnly } = this.#options;
    const verifier = this.#verifier ?? this.#newVerifier(block);
    if ('refused' in verifier) return verifier;
    this.#verifier = verifier;

    const height = this.#head.height + verifier.pending + 1;
    // Without this a body could be left out, and nothing in the chain of headers would show it.
    if ((block.bundles === null) !== (headersOnly || height > to)) return { refused: 'follow-body' };

    const proven = verifier.feed(block);
    if ('refused' in proven) return { refused: proven.refused };
    const last = proven.at(-1);
    if (last === undefined) return [];

    if (this.#contradictsTrustedBlock(proven[0]?.header.parent)) return { refused: 'history-fork' };
    if (verifier.head !== null) this.#head = verifier.head;
    this.#hasProvedBlock = true;

    // The verifier checks the next block against the last hash, so the consumer gets a copy of that hash.
    const released = [...proven.slice(0, -1), { ...last, hash: asHash(copyBytes(last.hash)) }];
    return last.header.height <= to ? released : released.filter(({ header }) => header.height <= to);
  }

  /** True if the first block does not continue the caller's last block. Only a proof of that block shows a fork. */
  #contradictsTrustedBlock(parent: Uint8Array | undefined): boolean {
    const { trusted } = this.#options;
    return !this.#hasProvedBlock && trusted !== undefined && parent !== undefined && !equalBytes(parent, trusted.hash);
  }

  #newVerifier({ headerBytes }: wire.StreamedBlock): ChainVerifier | { readonly refused: FollowRefusal } {
    const { hash, ...head } = this.#head;
    // Without a previous block the verifier accepts any first height, so check for the requested one.
    const header = decodeHeader(headerBytes);
    const isUnanchored = hash === null || this.#contradictsTrustedBlock(header?.parent);
    if (isUnanchored && header?.height !== this.nextHeight) return { refused: 'follow-height' };

    const epoch = header !== undefined && this.#epochs.at(header.epoch) !== undefined ? header.epoch : asEpoch(0);
    return new ChainVerifier({
      ...this.#epochs.signersOf(epoch)!, // checked above
      parameters: this.#epochs.at(epoch)!.parameters,
      epochs: this.#epochs,
      seen: this.#options.seen,
      trusted: isUnanchored ? null : { ...head, hash },
      pendingMax: LINKS_MAX,
    });
  }
}
