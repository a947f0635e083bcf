// A page of GET /v1/deliver while it is being filled. The draft takes consecutive blocks, from memory or from the log,
// and says how much room it has left. So its caller knows when to stop reading.
//
// Each block gives one *part* of the page. Readers near the head ask at their own pace, so their pages differ, but
// consist of the same blocks. So the part of a whole block can be cached, and a later page only copies its text.

import { type DeliveredBlock, type DeliveredTransaction, transactionsAfter } from '../../client/follow/delivery.ts';
import { isPositionInBlock, positionFormatter, type ReaderPosition } from '../../client/position.ts';
import { toBase64 } from '../../crypto/base64.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type { SizedCache } from '../shared/sized-cache.ts';
import { type LogMark, markInBlock } from '../telemetry/reader-lag.ts';

export const PAGE = { bytesMax: 512 << 10, blocksMax: 256 } as const;
/** An estimate of the memory that a cached part takes besides its text. */
const PART_OVERHEAD_BYTES = 512;

/** Consecutive transactions of users from one block. */
interface Part {
  /** The transactions in JSON, with commas between them. */
  readonly text: string;
  readonly count: number;
  readonly dataBytes: number;
  /** The position of the last transaction, if that one has filled the page. */
  readonly filledAt: string | undefined;
}

/** The parts of whole blocks. The key is the hash object of a block in memory, so a lookup encodes nothing. */
export type RenderedBlocks = SizedCache<Hash, Part>;

export class PageDraft {
  /** The page begins after this position. */
  readonly position: ReaderPosition;
  transactionCount = 0;
  bytesLeft: number = PAGE.bytesMax;
  /** The mark of the first transaction. */
  firstMark: LogMark | undefined;
  /** The block in which the page ends so far. */
  lastBlock: DeliveredBlock | undefined;
  /** True if the position does not lie in the block of its height. Such a draft takes nothing. */
  isForeign = false;
  readonly #limit: number;
  /** None is empty. */
  readonly #parts: Part[] = [];

  constructor(position: ReaderPosition, limit: number) {
    this.position = position;
    this.#limit = limit;
  }

  get transactionsLeft(): number {
    return this.#limit - this.transactionCount;
  }

  get takesMoreBlocks(): boolean {
    return this.transactionsLeft > 0 && this.bytesLeft > 0 && !this.isForeign;
  }

  /** The position at which the page ends. Undefined before the first block. */
  get next(): string | undefined {
    const last = this.lastBlock;
    return this.#parts.at(-1)?.filledAt ?? (last && positionFormatter(last)(last.header.transactionCount));
  }

  /** Adds the users' transactions of a block, as far as the page has room. The first block is the position's own. */
  addBlock(block: DeliveredBlock, rendered?: RenderedBlocks): void {
    const { position } = this;
    const isOwn = block.header.height === position.height;
    this.isForeign ||= isOwn && !isPositionInBlock(position, block);
    if (!this.takesMoreBlocks) return;

    this.lastBlock = block;
    const skipped = isOwn ? position.count : 0;
    if (skipped === block.header.transactionCount) return;

    const part = rendered && skipped === 0 ? this.#getOrRenderPart(block, rendered) : this.#renderPart(block);
    if (part.count === 0) return;
    this.firstMark ??= markInBlock(block.header, skipped);
    this.#parts.push(part);
    this.transactionCount += part.count;
    this.bytesLeft -= part.dataBytes;
  }

  /** Returns the body of the answer. Each part is copied once, because a page may be a megabyte of text. */
  toJson({ next, current, head }: { readonly next: string; readonly current: boolean; readonly head: number }): Buffer {
    const pieces = ['{"transactions":['];
    for (const { text } of this.#parts) pieces.push(pieces.length > 1 ? ',' : '', text);
    pieces.push(`],"next":"${next}","current":${current},"head":${head}}\n`);

    const json = Buffer.allocUnsafe(pieces.reduce((sum, { length }) => sum + length, 0));
    let at = 0;
    for (const piece of pieces) at += json.write(piece, at, 'latin1');
    return json;
  }

  /** Like `#renderPart`, for a block of which nothing is skipped. The cache has only parts that have filled no page. */
  #getOrRenderPart(block: DeliveredBlock, rendered: RenderedBlocks): Part {
    const cached = rendered.get(block.hash);
    const leavesRoom =
      cached !== undefined && cached.count < this.transactionsLeft && cached.dataBytes < this.bytesLeft;
    if (leavesRoom) return cached;

    const part = this.#renderPart(block);
    if (part.filledAt === undefined) rendered.set(block.hash, part, part.text.length + PART_OVERHEAD_BYTES);
    return part;
  }

  /** Returns the block's transactions after the position, up to the one that fills the page. */
  #renderPart(block: DeliveredBlock): Part {
    const texts: string[] = [];
    let dataBytes = 0;
    let filledAt: string | undefined;
    for (const each of transactionsAfter(this.position, block)) {
      texts.push(transactionJson(each));
      dataBytes += each.data.length;
      if (texts.length < this.transactionsLeft && dataBytes < this.bytesLeft) continue;

      filledAt = each.position;
      break;
    }
    return { text: texts.join(), count: texts.length, dataBytes, filledAt };
  }
}

/** Returns a transaction as JSON. No field can need an escape, and `JSON.stringify` would search all data for one. */
const transactionJson = ({ position, height, time, submitter, data }: DeliveredTransaction): string =>
  `{"position":"${position}","height":${height},"time":${time},"submitter":"${submitter}","data":"${toBase64(data)}"}`;
