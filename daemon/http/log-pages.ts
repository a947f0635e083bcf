// [HTTP-21] Fills the pages of GET /v1/deliver from the log, and reads about as much as it hands out.
//
// The problem. A reader may ask for ten transactions at a time, and one block may have thousands. A body has one
// checksum, so the log can only read a block as a whole.
//
// So a read ends with the block that fills the page, which the headers tell before any body is read. That block is
// kept as a *bookmark*, and the next page begins with it. A header also counts synod's own transactions, which no page
// has. If those leave the page short, another read follows.
//
// Invariants:
//   - A bookmark changes no answer. It serves only a position with its hash, and only while the log has its height.
//   - The bookmarks are bounded in memory. If one was evicted, its reader pays for reading that block again.
//
// Example: the blocks 5 and 6 have 25 transactions each, and a reader takes pages of ten. The first page reads block 5,
// and the second reads nothing. The third reads block 6, which replaces block 5 as the bookmark.

import type { DeliveredBlock } from '../../client/follow/delivery.ts';
import { isPositionInBlock, type ReaderPosition } from '../../client/position.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import { type TimeAccount, yieldToEventLoop } from '../access/budget.ts';
import type { LogReader } from '../gateway/log-reader.ts';
import { SizedCache } from '../shared/sized-cache.ts';
import { PAGE, type PageDraft } from './page-draft.ts';

const BOOKMARKS_BYTES_MAX = 8 << 20;
/** Estimates of the memory that decoded objects take besides their bytes. */
const OVERHEAD_BYTES = { block: 2048, bundle: 1024, transaction: 128 } as const;

export class LogPages {
  readonly #reader: LogReader;
  readonly #bookmarks = new SizedCache<Height, DeliveredBlock>(BOOKMARKS_BYTES_MAX);

  constructor(reader: LogReader) {
    this.#reader = reader;
  }

  /**
   * Adds blocks to an empty draft, and charges the account for the reads.
   * Returns null, or the height of a missing block if the page would have to begin with that block.
   */
  async fillPage(draft: PageDraft, account: TimeAccount): Promise<Height | null> {
    const { position } = draft;
    const reader = this.#reader;
    account.surcharge(account.prices.lookup);

    // If the position's block is used up, its header is enough.
    const bookmark = this.#findBookmark(position);
    const own = bookmark ?? (await this.#readHeader(position.height));
    const isUsedUp = position.height === 0 || own?.header.transactionCount === position.count;
    if (own !== undefined && (isUsedUp || own === bookmark)) draft.addBlock(own);

    const firstUnread = asHeight(isUsedUp ? position.height + 1 : position.height);
    await this.#readUntilFull(draft, account);
    const { lastBlock } = draft;
    const hasAdvanced = lastBlock !== undefined && lastBlock.header.height >= firstUnread;
    if (!hasAdvanced && isBlockMissing(reader.extent, firstUnread)) return firstUnread;

    if (bookmark !== undefined) this.#bookmarks.delete(position.height);
    if (lastBlock?.bundles) this.#bookmarks.set(lastBlock.header.height, lastBlock, memoryOf(lastBlock));
    return null;
  }

  /** Adds the blocks that follow the draft's last one. Stops at the end of the log, at a gap, or at a page's limits. */
  async #readUntilFull(draft: PageDraft, account: TimeAccount): Promise<void> {
    const { position } = draft;
    const { frame, byte } = account.prices;
    let blocksMax: number = PAGE.blocksMax;
    let payloadBytesLeft: number = PAGE.bytesMax;

    // Each further read asks for twice as much, so a long run of no-ops takes few reads.
    for (let factor = 1; draft.takesMoreBlocks && blocksMax > 0 && payloadBytesLeft > 0; factor *= 2) {
      const { lastBlock } = draft;
      const from = asHeight(lastBlock === undefined ? Math.max(1, position.height) : lastBlock.header.height + 1);
      const to = this.#reader.durableHeight();
      if (from > to) return;

      const enoughTransactions = factor * draft.transactionsLeft + (from === position.height ? position.count : 0);
      const range = { from, to, blocksMax, bytesMax: draft.bytesLeft, enoughTransactions };
      const blocks = await this.#reader.readDecodedBlocks(range);
      if (blocks[0] === undefined) return;

      const payloadBytes = blocks.reduce((sum, { header }) => sum + header.payloadBytes, 0);
      account.surcharge((blocks.length * frame) / 4 + 2 * payloadBytes * byte);
      blocksMax -= blocks.length;
      payloadBytesLeft -= payloadBytes;

      const isUnlinked = lastBlock !== undefined && !equalBytes(blocks[0].header.parent, lastBlock.hash);
      if (isUnlinked) await this.#failAtBrokenLink(lastBlock.header.height);
      await yieldToEventLoop();
      for (const block of blocks) draft.addBlock(block);
    }
  }

  /**
   * Throws, because the block above this height has another parent. The log checks parents only within one read.
   * So this reads both headers at once, and the log reports and repairs its damage.
   */
  async #failAtBrokenLink(height: Height): Promise<never> {
    this.#bookmarks.delete(height);
    await this.#reader.readDecodedBlocks({ ...PAGE, from: height, to: asHeight(height + 1), headersOnly: true });
    throw new Error(`log: block ${height} was replaced during a read`);
  }

  async #readHeader(height: Height): Promise<DeliveredBlock | undefined> {
    if (height === 0) return undefined;
    return (await this.#reader.readDecodedBlocks({ ...PAGE, from: height, to: height, headersOnly: true }))[0];
  }

  #findBookmark(position: ReaderPosition): DeliveredBlock | undefined {
    const block = this.#bookmarks.get(position.height);
    if (block === undefined || isBlockMissing(this.#reader.extent, position.height)) return undefined;
    return isPositionInBlock(position, block) ? block : undefined;
  }
}

const memoryOf = ({ header }: DeliveredBlock): number =>
  header.payloadBytes +
  OVERHEAD_BYTES.block +
  header.bundleCount * OVERHEAD_BYTES.bundle +
  header.transactionCount * OVERHEAD_BYTES.transaction;
