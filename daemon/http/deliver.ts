// GET /v1/deliver: one page of the users' transactions after a position (client/follow/delivery.ts). If there are none,
// the request waits for a block (long polling). No answer depends on a reader's earlier requests, which the node
// remembers only to measure the reader's lag (telemetry/reader-lag.ts).
//
// A page comes from one of two places:
//   memory    The newest blocks. All readers at one position share one page, and pay the plain price for their copy.
//             Pages at different positions share the JSON of each whole block (page-draft.ts).
//   the log   Older blocks. The page is made for one reader, in a turn of its own, and that reader pays the surcharge.
//             The read stops when the page is full (log-pages.ts).
//
// A new reader has no position, and may name its first block with `from`. The node turns that block into a position.
// The oldest and the newest block of a node that is still fetching are accidents, so that node answers 503.
//
// Invariants:
//   - A page follows its position without a gap. If a block is missing here, the answer is an error.
//   - A page has at most `limit` transactions, and ends with the one that reaches 512 KiB.
//   - An empty page with `current` means that this node is ready, and has nothing after the position.
//
// Example: 1,000 readers wait after block 7. Block 8 has only a no-op, so they go on waiting. Block 9 has a
// payment. The first reader makes the page, and the others get the same bytes.

import { parsePosition, positionFormatter, type ReaderPosition, START } from '../../client/position.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import { asHeight, type JsonOf } from '../../protocol/base/types.ts';
import { nextStoredHeight } from '../../protocol/chain/gaps.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { TokenHolder } from '../access/tokens.ts';
import type { RefusalFinality } from '../gateway/finality.ts';
import type { LogReader } from '../gateway/log-reader.ts';
import type { FrameCache } from '../gateway/recent-blocks.ts';
import type { ReplicaPort } from '../ports.ts';
import type { ProblemCode } from '../shared/problem-codes.ts';
import { SizedCache } from '../shared/sized-cache.ts';
import type { ReaderLags, ReaderProgress } from '../telemetry/reader-lag.ts';
import { SERVED } from '../telemetry/service-meter.ts';
import { type Exchange, isProblem, type Reply } from './exchange.ts';
import type { HeightWaits } from './height-waits.ts';
import { LogPages } from './log-pages.ts';
import { PAGE, PageDraft, type RenderedBlocks } from './page-draft.ts';
import { parameters, parseInteger } from './parameters.ts';
import { httpProblem, missingBlockProblem, type Problem, standardProblem } from './problem.ts';
import type { delivery } from './schemas.ts';

/** So many pages are shared, each until the next block or for this time. So `current` is never older. */
const SHARED = { pagesMax: 16, ms: 100 } as const;
/** For the JSON of the newest blocks. */
const RENDERED_BYTES_MAX = 4 << 20;
/** No event says that a decided block has reached the log, so a reader that needs the block looks again this often. */
const WRITE_MS = 50;
export const NO_LOG = httpProblem('position-pruned', 'an auxiliary keeps no log; ask another node');

interface Page {
  readonly reply: Reply<JsonOf<typeof delivery>>;
  readonly next: string;
  /** `ahead`: the node has later blocks. `level`: it has none. Both mean that the page is empty. */
  readonly state: 'filled' | 'ahead' | 'level';
  readonly progress: ReaderProgress;
}

export interface DeliverRouteParts {
  readonly replica: ReplicaPort;
  readonly reader: LogReader;
  readonly recent: Pick<FrameCache, 'getRange'>;
  readonly epochs: EpochChain;
  readonly finality: RefusalFinality | undefined;
  readonly heightWaits: HeightWaits;
  readonly lags?: ReaderLags | undefined;
  /** Returns the holder of the request's token, also if the role is open. */
  readonly findTokenHolder?: (exchange: Exchange) => TokenHolder | null;
  /** True if /readyz answers 200. */
  readonly isReady: () => boolean;
}

export class DeliverRoute {
  readonly #parts: DeliverRouteParts;
  readonly #logPages: LogPages;
  readonly #renderedBlocks: RenderedBlocks = new SizedCache(RENDERED_BYTES_MAX);
  /** Each function wakes one reader. */
  readonly #waitingReaders = new Set<() => void>();
  #shared: { readonly pages: BoundedCache<Page | Problem>; readonly isReady: boolean } | null = null;
  #draining = false;

  constructor(parts: DeliverRouteParts) {
    this.#parts = parts;
    this.#logPages = new LogPages(parts.reader);
    parts.replica.subscribe({ onDecided: () => this.#wakeAllReaders() });
  }

  /** Answers the waiting readers and all later ones with `draining`. */
  drain(): void {
    this.#draining = true;
    this.#wakeAllReaders();
  }

  async servePage(exchange: Exchange) {
    const { query, owner, account, counted, findRefusal } = exchange;
    const limit = parseInteger(query.get('limit'), parameters.transactions);
    const waitMs = parseInteger(query.get('timeout'), parameters.patience);
    if (isProblem(limit)) return limit;
    if (isProblem(waitMs)) return waitMs;
    const until = performance.now() + waitMs;

    const first = query.has('from') ? await this.#resolveStartPosition(exchange) : (query.get('after') ?? START);
    if (isProblem(first)) return first;

    const { lags, findTokenHolder } = this.#parts;
    const holder = exchange.bearer ?? findTokenHolder?.(exchange);
    if (holder) await lags?.maybeLoadHead();

    for (let after = first; !this.#draining;) {
      const head = this.#parts.replica.head().height;
      const page = await account.runWhenSolvent(() => this.#getPage(after, limit, exchange));
      if (isProblem(page)) return query.has('from') && after === first ? asStartProblem(page, query) : page;
      // A wait for the next block is no delay of the service.
      counted?.end(SERVED);
      if (holder) lags?.recordProgress(holder, page.progress);

      const leftMs = until - performance.now();
      if (page.state === 'filled' || leftMs <= 0) {
        if (page.state !== 'filled') account.surcharge(account.prices.lookup);
        return findRefusal?.() ?? page.reply;
      }

      const isUnchanged = page.next === after && head === this.#parts.replica.head().height;
      if (isUnchanged) await this.#waitForNextBlock(page.state === 'ahead' ? WRITE_MS : leftMs, owner.cancelled);
      after = page.next;
    }
    return standardProblem('draining', { retryAfterSeconds: 1 });
  }

  /** Returns the position just before the block that the parameter `from` names. */
  async #resolveStartPosition(exchange: Exchange): Promise<string | Problem> {
    const { query, account } = exchange;
    const { replica, reader, recent, heightWaits } = this.#parts;
    const from = query.get('from') ?? '';
    if (query.has('after') || !parameters.firstBlock.pattern.test(from))
      return httpProblem('query-invalid', 'give `oldest`, `newest` or a height from 1, and no `after`', {
        field: 'from',
      });
    if (isAuxiliary(replica)) return NO_LOG;

    const height = this.#resolveStartHeight(from);
    if (isProblem(height)) return height;
    if (height === 1) return START;
    const notYet = await heightWaits.awaitHeight(height - 1, 'from', exchange);
    if (notYet !== null) return notYet;

    // The next block does not exist yet, but it begins at the end of the head.
    const head = replica.head().height;
    const known = asHeight(Math.min(height, head));
    const range = { ...PAGE, from: known, to: known, headersOnly: true };
    const readHeader = async () => {
      account.surcharge(account.prices.lookup);
      return (await reader.readDecodedBlocks(range))[0];
    };
    const block = recent.getRange(range)?.[0]?.block ?? (await account.runExclusive(readHeader));
    if (block === undefined)
      return asStartProblem(missingBlockProblem('position-pruned', reader.extent, known, 'from'), query);
    return positionFormatter(block)(height > head ? block.header.transactionCount : 0);
  }

  /** Returns the height that a valid value of `from` means at this node. */
  #resolveStartHeight(from: string): number | Problem {
    if (from !== 'oldest' && from !== 'newest') return Number(from);

    const { replica, reader, finality } = this.#parts;
    const head = replica.head().height;
    const height = from === 'oldest' ? nextStoredHeight(reader.extent, 1) : Math.max(1, head);
    if (from === 'oldest' && finality?.isFetchingBlocks({ from: 1, to: height }))
      return retryableStartProblem('catching-up');

    const dependsOnHead = from === 'newest' || height > head;
    const cause = dependsOnHead && finality?.reasonToRetry('chain');
    return cause ? retryableStartProblem(cause) : height;
  }

  /** Resolves at the next block, after `ms`, or when the reader has gone. */
  #waitForNextBlock(ms: number, gone: Promise<void>): Promise<void> {
    return new Promise((resolve) => {
      const wakeReader = () => {
        clearTimeout(timer);
        this.#waitingReaders.delete(wakeReader);
        resolve();
      };
      const timer = setTimeout(wakeReader, Math.ceil(ms));
      this.#waitingReaders.add(wakeReader);
      void gone.then(wakeReader);
    });
  }

  #wakeAllReaders(): void {
    this.#shared = null;
    for (const wakeReader of this.#waitingReaders) wakeReader();
  }

  get #pageCache() {
    if (this.#shared === null) setTimeout(() => (this.#shared = null), SHARED.ms).unref();
    this.#shared ??= { pages: new BoundedCache(SHARED.pagesMax), isReady: this.#parts.isReady() };
    return this.#shared;
  }

  async #getPage(after: string, limit: number, exchange: Exchange): Promise<Page | Problem> {
    const { replica, recent, epochs } = this.#parts;
    exchange.account.charge(exchange.account.prices.frame);

    const key = `${limit} ${after}`;
    const shared = this.#pageCache.pages.get(key);
    if (shared !== undefined) return shared;

    const position = parsePosition(after, epochs);
    if (typeof position === 'string') return standardProblem(position, { field: 'after' });
    if (isAuxiliary(replica)) return NO_LOG;

    const draft = new PageDraft(position, limit);
    const range = { from: asHeight(Math.max(1, position.height)), to: replica.head().height };
    const cached =
      range.from > range.to ? [] : recent.getRange({ ...PAGE, ...range, bytesMax: Number.POSITIVE_INFINITY });
    // After a state transfer, the cache ends below the head.
    const isWhole = cached !== undefined && range.from + cached.length > range.to;
    if (!isWhole) return exchange.account.runExclusive(() => this.#readPageFromLog(after, draft, exchange));

    for (const { block } of cached) draft.addBlock(block, this.#renderedBlocks);
    const page = this.#finishPage(after, draft, exchange);
    this.#pageCache.pages.set(key, page);
    return page;
  }

  async #readPageFromLog(after: string, draft: PageDraft, exchange: Exchange): Promise<Page | Problem> {
    const missingHeight = await this.#logPages.fillPage(draft, exchange.account);
    if (missingHeight === null) return this.#finishPage(after, draft, exchange);
    return missingBlockProblem('position-pruned', this.#parts.reader.extent, missingHeight, 'after');
  }

  /** Returns the answer for a draft that has all its blocks. */
  #finishPage(after: string, draft: PageDraft, { account }: Exchange): Page | Problem {
    const { position, transactionCount, firstMark, next = after } = draft;
    if (draft.isForeign) return foreignPositionProblem(position, this.#parts.replica, 'after');
    account.charge(transactionCount * account.prices.transaction);

    const head = this.#parts.replica.head().height;
    const reached = draft.lastBlock?.header.height ?? Math.max(0, position.height - 1);
    const isFilled = transactionCount > 0;
    const current = this.#pageCache.isReady && position.height <= head && (isFilled || reached >= head);

    const reply = { status: 200, contentType: 'application/json', body: draft.toJson({ next, current, head }) };
    const emptyState = reached < head ? 'ahead' : 'level';
    const progress = firstMark ? { oldestUnread: firstMark } : { emptyThrough: reached };
    return { reply, next, state: isFilled ? 'filled' : emptyState, progress };
  }
}

export const isAuxiliary = ({ self, document }: ReplicaPort): boolean => isAuxiliaryIn(document, self);

const retryableStartProblem = (code: ProblemCode): Problem =>
  standardProblem(code, { field: 'from', retryAfterSeconds: 1 });

/** Returns a page's problem for a request with `from`. If the oldest or newest block is gone, a retry finds another. */
function asStartProblem(refusal: Problem, query: Exchange['query']): Problem {
  const isHeight = Number(query.get('from')) > 0;
  return refusal.code === 'position-pruned' && !isHeight
    ? retryableStartProblem('busy')
    : { ...refusal, field: 'from' };
}

/**
 * Returns the problem for a position that does not lie in this node's block of that height.
 * If the position has a later epoch, this node may still have to follow a recovery, which drops its own block.
 */
export const foreignPositionProblem = ({ epoch }: ReaderPosition, { document }: ReplicaPort, field: string): Problem =>
  standardProblem('position-foreign', { field, ...(epoch > document.epoch && { basis: 'chain' }) });
