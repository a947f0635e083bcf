// Makes the frames of blocks for all streams of this replica (follow-stream.ts). Blocks near the head come from memory
// (recent-blocks.ts), and older blocks from the log. Each frame has a bounded size.
//
// A follower trusts only blocks that a certificate covers, so a frame ends at a certified block if it can. Followers at
// the head share one cached frame, and pay little for it. A frame from the log is made for one follower, in a turn of
// the event loop of its own, and that follower pays the surcharge.

import { asHeight, type Height } from '../../protocol/base/types.ts';
import { nextStoredHeight } from '../../protocol/chain/gaps.ts';
import type { Decided } from '../../protocol/core.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { type TimeAccount, yieldToEventLoop } from '../access/budget.ts';
import { MinorGcTrigger } from '../transport/minor-gc.ts';
import type { FrameSigner } from './frame-signer.ts';
import type { LogReader } from './log-reader.ts';
import { FrameCache } from './recent-blocks.ts';

/** The search for a certificate looks at this many cached blocks, and then goes to the log. */
const CACHED_LINKS_MAX = 64;

export interface FrameWanted {
  readonly from: Height;
  /** Included. */
  readonly to: Height;
  readonly headersOnly: boolean;
  /** `to` is the last block of the stream, so a frame that reaches it must prove it. */
  readonly endsAtTo: boolean;
}

export interface FollowFrame {
  readonly frame: Uint8Array;
  /** The number of stream blocks in the frame, at least one. Headers above the stream's last block do not count. */
  readonly blocks: number;
}

export interface FollowSourceOptions {
  readonly reader: LogReader;
  readonly signer: FrameSigner;
  readonly head: () => Height;
  readonly followBytesMax: number;
  readonly followBlocksMax: number;
  readonly recentBlocksMax: number;
  readonly recentBytesMax: number;
}

export class FollowSource {
  readonly #options: FollowSourceOptions;
  readonly cache: FrameCache;
  readonly #gcTrigger = new MinorGcTrigger();

  constructor(options: FollowSourceOptions) {
    this.#options = options;
    this.cache = new FrameCache({ blocksMax: options.recentBlocksMax, bytesMax: options.recentBytesMax });
  }

  cacheBlocks(blocks: readonly Decided[]): void {
    this.cache.push(blocks);
  }

  /** Forgets the cached frames when another epoch has begun, because this replica's key may have changed. */
  onNewEpoch(): void {
    this.cache.dropFrames();
  }

  headHeight(): Height {
    return this.#options.head();
  }

  /** Returns the first height from `from` on that is neither pruned nor in a gap. */
  lowestAvailableHeight(from = 1): Height {
    return nextStoredHeight(this.#options.reader.extent, from);
  }

  /**
   * Returns a frame with the first wanted blocks. Undefined if they are missing or not yet provable. If possible, a
   * frame ends at a certified block.
   * If the stream's last block has no certificate, the headers up to a certified block follow, only as proof.
   */
  async buildFrame(wanted: FrameWanted, account: TimeAccount): Promise<FollowFrame | undefined> {
    const { from, to, headersOnly, endsAtTo } = wanted;
    const { followBytesMax: bytesMax, followBlocksMax: blocksMax, reader, signer } = this.#options;

    const range = { from, to, bytesMax, blocksMax };
    const recent = this.cache.getRange(range);
    const available =
      recent?.map((each) => toStreamedBlock(each, headersOnly)) ??
      (await reader.readForStream({ ...range, headersOnly, toCertificate: true }));
    if (available.length === 0) return undefined;

    const certifiedCount = available.findLastIndex(({ certificate }) => certificate !== null) + 1;
    const blocks = certifiedCount > 0 ? available.slice(0, certifiedCount) : available;
    const mustProve = certifiedCount === 0 && endsAtTo && from + blocks.length > to;
    const links = mustProve ? await this.#headersUpToCertificate(to) : [];
    if (mustProve && links.length === 0) return undefined;

    const proving = reader.inclusions.attachProofs([...blocks, ...links]);
    const withProof = proving instanceof Promise ? await proving : proving;
    if (recent === undefined) await yieldToEventLoop();

    const signFrame = () => signer.signFrame({ kind: 'follow-blocks', blocks: withProof });
    // A frame that was made before its epoch ended has no inclusion proofs.
    const inclusions = withProof.filter(({ inclusion }) => inclusion).length;
    const key = `${from}:${blocks.length}:${links.length}:${headersOnly}:${inclusions}`;
    const frame = recent === undefined ? signFrame() : this.cache.getOrBuildFrame(key, signFrame);
    // The data from the log and the frame become garbage as soon as the frame is sent.
    if (recent === undefined) this.#gcTrigger.countGarbage(frame.length);

    const { prices } = account;
    const copying = frame.length * prices.byte;
    if (recent === undefined) account.surcharge(prices.lookup + 2 * copying + (blocks.length * prices.frame) / 4);
    else account.charge(prices.frame / 4 + copying);
    return { frame, blocks: blocks.length };
  }

  async #headersUpToCertificate(height: Height): Promise<readonly StreamedBlock[]> {
    const head = this.headHeight();
    const recent = this.cache.getRange({
      from: asHeight(height + 1),
      to: head,
      bytesMax: Number.MAX_SAFE_INTEGER,
      blocksMax: CACHED_LINKS_MAX,
    });

    const end = recent?.findIndex(({ certificate }) => certificate !== null) ?? -1;
    if (recent !== undefined && end >= 0) return recent.slice(0, end + 1).map((each) => toStreamedBlock(each, true));
    return this.#options.reader.readHeadersUpToCertificate(height);
  }
}

function toStreamedBlock({ block, certificate }: Decided, headersOnly: boolean): StreamedBlock {
  return { headerBytes: block.headerBytes, bundles: headersOnly ? null : block.bundles, certificate };
}
