// GET /v1/deliver: one page of the users' transactions after a position (client/follow/delivery.ts). If there are none,
// the request waits for a block (long polling). The node keeps nothing about a reader between two requests.
//
// A page comes from one of two places:
//   memory    The newest blocks. All readers at one position share one page, and pay the plain price for their copy.
//   the log   Older blocks. The page is made for one reader, in a turn of its own, and that reader pays the surcharge.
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

import { type DeliveredBlock, type DeliveredTransaction, transactionsAfter } from '../../client/follow/delivery.ts';
import { liesIn, parsePosition, positionsIn, type ReaderPosition, START } from '../../client/position.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { mainsOf } from '../../protocol/base/modes.ts';
import { asHeight, type JsonOf } from '../../protocol/base/types.ts';
import { lacks, nextHeld } from '../../protocol/chain/gaps.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ownTurn } from '../access/budget.ts';
import type { Finality } from '../gateway/finality.ts';
import type { LogReader } from '../gateway/log-reader.ts';
import type { FrameCache } from '../gateway/recent-blocks.ts';
import type { ReplicaPort } from '../ports.ts';
import { SERVED } from '../telemetry/service-meter.ts';
import { type Exchange, isFault, type Reply } from './exchange.ts';
import { integer, parameters } from './parameters.ts';
import { missingBlock, type Problem, type ProblemCode, plainProblem, problem, undecidedBlock } from './problem.ts';
import type { delivery } from './schemas.ts';

const PAGE = { bytesMax: 512 << 10, blocksMax: 256 } as const;
/** So many pages are shared, each until the next block or for this time. So `current` is never older. */
const SHARED = { pagesMax: 16, ms: 100 } as const;
/** No event says that a decided block has reached the log, so a reader that needs the block looks again this often. */
const WRITE_MS = 50;
export const NO_LOG = problem('position-pruned', 'an auxiliary keeps no log; ask another node');

interface Page {
  readonly reply: Reply<JsonOf<typeof delivery>>;
  readonly next: string;
  /** `ahead`: the node has later blocks. `level`: it has none. Both mean that the page is empty. */
  readonly state: 'filled' | 'ahead' | 'level';
}

interface Wanted {
  readonly after: string;
  readonly position: ReaderPosition;
  readonly limit: number;
}

export interface DeliveriesParts {
  readonly replica: ReplicaPort;
  readonly reader: LogReader;
  readonly recent: Pick<FrameCache, 'range'>;
  readonly epochs: EpochChain;
  readonly finality: Finality | undefined;
  /** True if /readyz answers 200. */
  readonly isReady: () => boolean;
}

export class Deliveries {
  readonly #parts: DeliveriesParts;
  /** Each function wakes one reader. */
  readonly #waiting = new Set<() => void>();
  #shared: { readonly pages: BoundedCache<Page | Problem>; readonly isReady: boolean } | null = null;
  #draining = false;

  constructor(parts: DeliveriesParts) {
    this.#parts = parts;
    parts.replica.subscribe({ decided: () => this.#wakeAll() });
  }

  /** Answers the waiting readers and all later ones with `draining`. */
  drain(): void {
    this.#draining = true;
    this.#wakeAll();
  }

  async answer(exchange: Exchange) {
    const { query, owner, account, counted, isRevoked } = exchange;
    const limit = integer(query.get('limit'), parameters.transactions);
    const waitMs = integer(query.get('timeout'), parameters.patience);
    if (isFault(limit)) return limit;
    if (isFault(waitMs)) return waitMs;
    const until = performance.now() + waitMs;

    const first = query.has('from') ? await this.#resolveFrom(exchange) : (query.get('after') ?? START);
    if (isFault(first)) return first;

    for (let after = first; !this.#draining; ) {
      const head = this.#parts.replica.head().height;
      const page = await account.inTurn(() => this.#page(after, limit, exchange));
      if (isFault(page)) return query.has('from') && after === first ? problemOfFrom(page, query) : page;
      // A wait for the next block is no delay of the service.
      counted?.end(SERVED);

      const leftMs = until - performance.now();
      if (page.state === 'filled' || leftMs <= 0) {
        if (page.state !== 'filled') account.surcharge(account.prices.lookup);
        return isRevoked?.() ? problem('token-unknown') : page.reply;
      }

      const isStill = page.next === after && head === this.#parts.replica.head().height;
      if (isStill) await this.#nextBlock(page.state === 'ahead' ? WRITE_MS : leftMs, owner.gone);
      after = page.next;
    }
    return plainProblem('draining', { retryAfterSeconds: 1 });
  }

  /** Returns the position just before the block that the parameter `from` names. */
  async #resolveFrom({ query, account }: Exchange): Promise<string | Problem> {
    const { replica, reader, recent } = this.#parts;
    const from = query.get('from') ?? '';
    if (query.has('after') || !parameters.firstBlock.pattern.test(from))
      return problem('query-invalid', 'give `oldest`, `newest` or a height from 1, and no `after`', { field: 'from' });
    if (isAuxiliary(replica)) return NO_LOG;

    const height = this.#heightOf(from);
    if (isFault(height)) return height;
    if (height === 1) return START;
    const head = replica.head().height;
    if (height > head + 1) return undecidedBlock(head, 'from');

    // The next block does not exist yet, but it begins at the end of the head.
    const known = asHeight(Math.min(height, head));
    const range = { ...PAGE, from: known, to: known, headersOnly: true };
    const readHeader = async () => {
      account.surcharge(account.prices.lookup);
      return (await reader.decoded(range))[0];
    };
    const block = recent.range(range)?.[0]?.block ?? (await account.run(readHeader));
    if (block === undefined) return problemOfFrom(missingBlock('position-pruned', reader.extent, known, 'from'), query);
    return positionsIn(block)(height > head ? block.header.transactionCount : 0);
  }

  /** Returns the height that a valid value of `from` means at this node. */
  #heightOf(from: string): number | Problem {
    if (from !== 'oldest' && from !== 'newest') return Number(from);

    const { replica, reader, finality } = this.#parts;
    const head = replica.head().height;
    const height = from === 'oldest' ? nextHeld(reader.extent, 1) : Math.max(1, head);
    if (from === 'oldest' && finality?.isFetching({ from: 1, to: height })) return retryFrom('catching-up');

    const dependsOnHead = from === 'newest' || height > head;
    const cause = dependsOnHead && finality?.whyProvisional('chain');
    return cause ? retryFrom(cause) : height;
  }

  /** Resolves at the next block, after `ms`, or when the reader has gone. */
  #nextBlock(ms: number, gone: Promise<void>): Promise<void> {
    return new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        this.#waiting.delete(wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.ceil(ms));
      this.#waiting.add(wake);
      void gone.then(wake);
    });
  }

  #wakeAll(): void {
    this.#shared = null;
    for (const wake of this.#waiting) wake();
  }

  get #now() {
    if (this.#shared === null) setTimeout(() => (this.#shared = null), SHARED.ms).unref();
    this.#shared ??= { pages: new BoundedCache(SHARED.pagesMax), isReady: this.#parts.isReady() };
    return this.#shared;
  }

  async #page(after: string, limit: number, exchange: Exchange): Promise<Page | Problem> {
    const { replica, recent, epochs } = this.#parts;
    exchange.account.charge(exchange.account.prices.frame);

    const key = `${limit} ${after}`;
    const shared = this.#now.pages.get(key);
    if (shared !== undefined) return shared;

    const position = parsePosition(after, epochs);
    if (typeof position === 'string') return plainProblem(position, { field: 'after' });
    if (isAuxiliary(replica)) return NO_LOG;

    const wanted = { after, position, limit };
    const range = { from: asHeight(Math.max(1, position.height)), to: replica.head().height };
    const cached = range.from > range.to ? [] : recent.range({ ...PAGE, ...range, bytesMax: Number.POSITIVE_INFINITY });
    // After a state transfer, the cache ends below the head.
    const isWhole = cached !== undefined && range.from + cached.length > range.to;
    if (!isWhole) return exchange.account.run(() => this.#read(wanted, exchange));

    const blocks = cached.map(({ block }) => block);
    const page = this.#pageOf(wanted, blocks, exchange);
    this.#now.pages.set(key, page);
    return page;
  }

  /** Makes a page from the log. */
  async #read(wanted: Wanted, exchange: Exchange): Promise<Page | Problem> {
    const { reader } = this.#parts;
    const { height, count } = wanted.position;
    const { account } = exchange;

    // If the position's block is used up, its body must not fill the page's room.
    const own = height === 0 ? [] : await reader.decoded({ ...PAGE, from: height, to: height, headersOnly: true });
    const isUsedUp = height === 0 || own[0]?.header.transactionCount === count;
    const from = asHeight(isUsedUp ? height + 1 : height);
    const blocks = from > reader.head() ? [] : await reader.decoded({ ...PAGE, from, to: reader.head() });

    const { lookup, frame, byte } = account.prices;
    account.surcharge(blocks.reduce((sum, { header }) => sum + frame / 4 + 2 * header.payloadBytes * byte, lookup));
    if (blocks.length === 0 && lacks(reader.extent, from))
      return missingBlock('position-pruned', reader.extent, from, 'after');

    await ownTurn();
    return this.#pageOf(wanted, isUsedUp ? [...own, ...blocks] : blocks, exchange);
  }

  /** Returns the page from consecutive blocks, of which the first is the position's own. */
  #pageOf(
    { after, position, limit }: Wanted,
    blocks: readonly DeliveredBlock[],
    { account }: Exchange,
  ): Page | Problem {
    if (position.height > 0 && blocks[0] !== undefined && !liesIn(position, blocks[0]))
      return foreignPosition(position, this.#parts.replica, 'after');

    const { transactions, next = after } = fill(position, limit, blocks);
    account.charge(transactions.length * account.prices.transaction);

    const head = this.#parts.replica.head().height;
    const reached = blocks.at(-1)?.header.height ?? Math.max(0, position.height - 1);
    const isFilled = transactions.length > 0;
    const current = this.#now.isReady && position.height <= head && (isFilled || reached >= head);

    const text = `{"transactions":[${transactions.join()}],"next":"${next}","current":${current},"head":${head}}\n`;
    const reply = { status: 200, contentType: 'application/json', body: Buffer.from(text, 'latin1') };
    const emptyState = reached < head ? 'ahead' : 'level';
    return { reply, next, state: isFilled ? 'filled' : emptyState };
  }
}

export const isAuxiliary = ({ self, document }: ReplicaPort): boolean =>
  self < document.members.length && !mainsOf(document).includes(self);

const retryFrom = (code: ProblemCode): Problem => plainProblem(code, { field: 'from', retryAfterSeconds: 1 });

/** Returns a page's problem for a request with `from`. If the oldest or newest block is gone, a retry finds another. */
function problemOfFrom(refusal: Problem, query: Exchange['query']): Problem {
  const isHeight = Number(query.get('from')) > 0;
  return refusal.code === 'position-pruned' && !isHeight ? retryFrom('busy') : { ...refusal, field: 'from' };
}

/**
 * Returns the problem for a position that does not lie in this node's block of that height.
 * If the position has a later epoch, this node may still have to follow a recovery, which drops its own block.
 */
export const foreignPosition = ({ epoch }: ReaderPosition, { document }: ReplicaPort, field: string): Problem =>
  plainProblem('position-foreign', { field, ...(epoch > document.epoch && { basis: 'chain' }) });

/** Returns a transaction as JSON. No field can need an escape, and `JSON.stringify` would search all data for one. */
const transactionJson = ({ position, height, time, submitter, data }: DeliveredTransaction): string =>
  `{"position":"${position}","height":${height},"time":${time},"submitter":"${submitter}","data":"${toBase64(data)}"}`;

/** Returns the transactions of a page as JSON, and its last position. Without blocks there is no such position. */
function fill(position: ReaderPosition, limit: number, blocks: readonly DeliveredBlock[]) {
  const transactions = [];
  let bytes = 0;
  for (const block of blocks)
    for (const each of transactionsAfter(position, block)) {
      transactions.push(transactionJson(each));
      bytes += each.data.length;
      if (transactions.length >= limit || bytes >= PAGE.bytesMax) return { transactions, next: each.position };
    }

  const last = blocks.at(-1);
  return { transactions, next: last && positionsIn(last)(last.header.transactionCount) };
}
