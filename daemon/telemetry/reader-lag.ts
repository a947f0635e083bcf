// Measures how far each reader of GET /v1/deliver is behind this node's last block. Kafka calls that consumer lag.
//
// A reader stores its own position, and commits no offset. But it names its position in each request, so that position
// counts as processed. A page that was sent counts as unread until the reader asks for the next one. So a reader that
// fails on the same page again and again has a growing lag.
//
// For each token, the node keeps only the oldest unread transaction of a user. A page says which one that is. If the
// reader had nothing to read, the next decided block with a user's transaction says it. So a measurement reads no log,
// and no-ops, grants and changes of an otherwise idle chain make no lag.
//
// Invariants [HTTP-15]:
//   - Only a valid token of this node has an entry, so strangers can cause neither a series nor a warning.
//   - The entries are in memory. After a restart a token has none until its next request.
//
// Example: a ledger asks after block 7, gets an empty page, and dies. Block 8 has a no-op, and the lag stays 0.
// Block 9 has a payment. From then on the lag in seconds is the age of block 9.

import { isForApp } from '../../client/system.ts';
import { type Block, type BlockHeader, decodeHeader } from '../../protocol/chain/block.ts';
import { TOKENS_MAX, type TokenHolder } from '../access/tokens.ts';
import type { ReplicaPort } from '../ports.ts';
import { nextBlockTime } from '../shared/quorum-clock.ts';

/** A reader is lagging if a transaction has waited for it this long. */
export const LAGGING_MS = 300_000;
/** A reader that is silent for longer may have moved to another node, so it causes no more warning. */
export const SILENT_MS = 3_600_000;

/** A user's transaction in the log. */
export interface LogMark {
  /** The number of all transactions before it. */
  readonly offset: number;
  /** The time of its block. */
  readonly time: number;
}

/** What a page says about its reader: the first transaction in it, or the height up to which there is none. */
export type ReaderProgress = { readonly oldestUnread: LogMark } | { readonly emptyThrough: number };

export interface ReaderLag {
  /** The token's name. */
  readonly token: string;
  /** From the oldest unread transaction of a user to the end of the log, with synod's own transactions. */
  readonly transactions: number;
  /** The age of the oldest unread transaction of a user, or 0. */
  readonly ms: number;
  /** The time since the node last looked up a page for this token. */
  readonly silentMs: number;
  /** True if the operator should be warned. */
  readonly isLagging: boolean;
}

export type ReaderToken = Pick<TokenHolder, 'name' | 'clientKey'>;

interface ReaderLagsParts {
  readonly replica: Pick<ReplicaPort, 'subscribe' | 'head' | 'log' | 'chainTime' | 'quorumTime'>;
  /** False for a token that is revoked or has ended, and for the token of the node's own commands. */
  readonly isTokenValid: (token: ReaderToken) => boolean;
  /** A monotonic clock. */
  readonly now?: () => number;
}

interface Entry {
  readonly token: ReaderToken;
  readonly askedAt: number;
  progress: ReaderProgress;
}

/** Returns the mark of the transaction with this index in the block. */
export const markInBlock = ({ transactionTotal, transactionCount, time }: BlockHeader, index = 0): LogMark => ({
  offset: transactionTotal - transactionCount + index,
  time,
});

const hasUserTransaction = ({ bundles }: Block): boolean =>
  bundles.some(({ transactions }) => transactions.some(isForApp));

export class ReaderLags {
  readonly close: () => void;
  readonly #parts: ReaderLagsParts;
  readonly #now: () => number;
  /** By the token's client key. */
  readonly #entries = new Map<string, Entry>();
  #transactionTotal: number | null = null;
  #lastUserBlock: BlockHeader | null = null;

  constructor(parts: ReaderLagsParts) {
    this.#parts = parts;
    this.#now = parts.now ?? (() => performance.now());
    this.close = parts.replica.subscribe({
      onDecided: (blocks) => {
        for (const { block } of blocks) this.#onBlockDecided(block);
      },
    });
  }

  /** Learns the length of the log, if no block has been decided since the start. Never rejects. */
  async maybeLoadHead(): Promise<void> {
    if (this.#transactionTotal !== null) return;
    const { replica } = this.#parts;
    const { height } = replica.head();
    if (height === 0) return;

    // If the log is damaged, the reader's own page says so.
    const range = await replica.log.readDecidedRange({ from: height, to: height, bytesMax: 1 }).catch(() => null);
    const header = range?.blocks[0] && decodeHeader(range.blocks[0].bytes.header);
    this.#transactionTotal ??= header?.transactionTotal ?? null;
  }

  /** Replaces the token's entry, so readers that share a token overwrite each other. */
  recordProgress({ name, clientKey }: ReaderToken, progress: ReaderProgress): void {
    if (!this.#entries.has(clientKey) && this.#entries.size > TOKENS_MAX) this.#removeInvalidTokens();

    const entry = { token: { name, clientKey }, askedAt: this.#now(), progress };
    this.#entries.set(clientKey, entry);
    // That block may have been decided while the page was being read.
    if (this.#lastUserBlock !== null) markAsUnread(entry, this.#lastUserBlock);
  }

  /** Returns the lag of each valid token that has read since the start, and forgets the other tokens. */
  collectLags(): ReaderLag[] {
    this.#removeInvalidTokens();
    const chainNow = nextBlockTime(this.#parts.replica);

    return [...this.#entries.values()].map(({ token, askedAt, progress }) => {
      const unread = 'oldestUnread' in progress ? progress.oldestUnread : null;
      const transactions = unread ? Math.max(1, (this.#transactionTotal ?? 0) - unread.offset) : 0;
      const ms = unread ? Math.max(0, chainNow - unread.time) : 0;
      const silentMs = this.#now() - askedAt;
      return { token: token.name, transactions, ms, silentMs, isLagging: ms > LAGGING_MS && silentMs < SILENT_MS };
    });
  }

  #removeInvalidTokens(): void {
    for (const [clientKey, { token }] of this.#entries)
      if (!this.#parts.isTokenValid(token)) this.#entries.delete(clientKey);
  }

  #onBlockDecided(block: Block): void {
    this.#transactionTotal = block.header.transactionTotal;
    if (!hasUserTransaction(block)) return;

    this.#lastUserBlock = block.header;
    for (const entry of this.#entries.values()) markAsUnread(entry, block.header);
  }
}

/** Makes this block the reader's oldest unread one, if the reader had nothing to read and has not seen the block. */
function markAsUnread(entry: Entry, header: BlockHeader): void {
  if ('emptyThrough' in entry.progress && entry.progress.emptyThrough < header.height)
    entry.progress = { oldestUnread: markInBlock(header) };
}
