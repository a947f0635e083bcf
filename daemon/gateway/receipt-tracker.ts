// Tracks which clients wait for which bundles, for the gateway and the HTTP API. The tracker subscribes to the
// replica's admissions and decided blocks, and builds only the receipts that somebody waits for.
//
// A client that misses its receipt sends the bundle again, perhaps to another replica. The core then refuses the
// bundle, because its sequence number has passed or it has expired. If the client believed that refusal, it would sign
// the transactions anew, and they would be ordered twice. So the tracker searches for the bundle before it passes on
// such a refusal, and sends the stored receipt if there is one. If the search fails, the answer is `busy`.
//
// One request searches only a bounded part of the log (bundle-search.ts). If a refused bundle needs more, the answer is
// `busy` too, and the tracker remembers the searched heights. The client's next copy, or its next query, goes on there.
//
// A decided block arrives with its proof (LOG-22), and passes two stages here:
//   1. Fresh: the log does not show the block yet. The tracker keeps it in memory.
//   2. Stored: the block is found through the log's index of bundles, and read again at the requester's expense.
//
// Invariants: a waiter gets at most one final answer for each `tryAddWaiter`, either a receipt or a refusal. A search
// that finds nothing names the heights that it has covered, and leaves out pruned blocks and gaps.
//
// Example: a bundle is decided in block 90, and the connection breaks before the receipt is sent. At height 95 the
// client sends the bundle again. The tracker finds it in block 90, and the client gets `known` and the receipt.

import type { Bytes } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { asHeight, type Hash, type Height } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { type AdmissionCode, hasExpired, type SignedBundle } from '../../protocol/chain/bundle.ts';
import { gapAt, gapsWithout, isBlockMissing, lowestContiguousHeight, withGap } from '../../protocol/chain/gaps.ts';
import type { Decided } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { type HeightRange, intersect } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';
import { ABANDONED } from '../access/scheduling.ts';
import type { AdmissionResult, Meter, ReplicaPort } from '../ports.ts';
import { ALL_HEIGHTS, BundleSearch, type SearchPlan, type SearchResult } from './bundle-search.ts';
import { type OnFailure, runCatching } from './failures.ts';
import type { LogReader } from './log-reader.ts';
import { type CertifiedChain, type DecidedBundle, ReceiptMaker } from './receipt-maker.ts';

/** A waiter: a connection, or the HTTP API. The tracker never calls it from inside `tryAddWaiter`. */
export interface ReceiptWaiter {
  /** Pays if a receipt must be made from the log. */
  readonly account?: TimeAccount;
  /** Called with the receipts of decided bundles. Nothing more follows for these digests. */
  onReceipts(bundles: readonly DecidedBundle[], source: 'live' | 'stored'): void;
  /** Called with the replica's answer to a bundle. If `final` is true, nothing more follows for this digest. */
  onAdmission(digest: Hash, code: TrackerCode, final: boolean): void;
  /** Sends the delivered receipts at once. */
  flushReceipts?(): void;
  /** Ends the waiter's connection, because an answer has failed. */
  close?(code: 'internal'): void;
}

/** `busy` also means that the tracker has closed, or could not check whether a refused bundle was decided. */
export type TrackerCode = AdmissionResult;

/**
 * The result of a search for a bundle.
 * No certified block from `lowest` to `height` holds it, except the one in `found`.
 */
export interface BundleLookup {
  readonly found: DecidedBundle | null;
  readonly lowest: Height;
  readonly height: Height;
}

/**
 * `absent`: no stored block holds the bundle. `lookup-failed`: the search was skipped, has failed or has stopped early,
 * so the bundle may be decided. Only `absent` allows a refusal, because a refused client signs its transactions anew.
 */
type LookupResult = DecidedBundle | 'absent' | 'lookup-failed';

/** The result of one request's search, the blocks in memory included. */
export interface BundleSearchResult extends Omit<SearchResult, 'height'> {
  readonly found: DecidedBundle | null;
  /** The highest decided block at the start of the search. */
  readonly head: Height;
}

/** What this node's blocks show about a bundle. */
export type BundleFate =
  | { readonly is: 'decided'; readonly found: DecidedBundle }
  /** No block holds the bundle. `never`: and no later block can. */
  | { readonly is: 'never' | 'open' }
  /** Only blocks that this node lacks can hold the bundle. They lie within `unsearched`. */
  | { readonly is: 'pruned'; readonly unsearched: HeightRange }
  /** The search has stopped early. */
  | { readonly is: 'incomplete'; readonly searched: readonly HeightRange[]; readonly next: SearchCursor };

/**
 * [SEG-8] The place at which a search goes on. The bound of the search never passes a block that was not searched, so a
 * link stays true at another node, and after a gap was filled.
 */
export interface SearchCursor {
  /** The bundle can only be above this height, or only below it if the search goes down. */
  readonly bound: number;
  /** If a node lacks the block next to `bound`, it goes on at this height. */
  readonly resume?: number | undefined;
}

/** The heights that can hold a refused bundle, and have not been searched for it. */
interface RefusedSearch {
  unsearched: readonly HeightRange[];
}

/** The blocks that can hold a bundle. */
export interface Lifetime {
  /** The decided height at signing. The bundle can only be in a higher block. */
  readonly above: number;
  readonly validUntil: number;
  readonly expiresAt: number;
}

/** Decided blocks that the log has not made durable yet; the loop writes them within milliseconds. */
const freshBlocksMax = 512;
/** Blocks whose tree is kept for the retries of many bundles at once. */
const storedBlocksMax = 4;
/** Up to this many waiters get their receipts without delay. */
const immediateFlushesMax = 8;
/** A query has only a digest. Unless this node has refused that bundle, the search ends after this many segments. */
const QUERIED_SEGMENTS_MAX = 16;
const REFUSED_BUNDLES_MAX = 16_384;
/**
 * Above this many queued lookups, refused bundles are not looked up.
 * Queries always are, since each client runs one at a time.
 */
const lookupsWaitingMax = 4096;

interface Entry {
  readonly digest: Hash;
  readonly above: number;
  readonly validUntil: number;
  readonly waiters: Set<ReceiptWaiter>;
}

export class ReceiptTracker {
  readonly #replica: ReplicaPort;
  readonly #reader: LogReader;
  readonly #meter: Meter;
  readonly #onError: OnFailure;
  readonly #bundlesMax: number;
  readonly #entries = new Map<string, Entry>();
  /** Decided blocks that the log does not show yet, by rising height. */
  #freshBlocks: ReceiptMaker[] = [];
  readonly #makerCache = new Map<number, ReceiptMaker>();
  readonly #search: BundleSearch;
  readonly #epochs: () => readonly EpochDocument[];
  /** The recently refused bundles, whose clients will query them or send them again. */
  readonly #recentlyRefused = new BoundedCache<RefusedSearch>(REFUSED_BUNDLES_MAX);
  readonly #unsubscribe: () => void;

  constructor(options: {
    readonly replica: ReplicaPort;
    readonly reader: LogReader;
    /** Returns the known epochs, from the first on. */
    readonly epochs: () => readonly EpochDocument[];
    readonly meter: Meter;
    readonly onError: OnFailure;
    readonly waitingBundlesMax: number;
  }) {
    this.#replica = options.replica;
    this.#reader = options.reader;
    this.#search = new BundleSearch(options.replica.log);
    this.#epochs = options.epochs;
    this.#meter = options.meter;
    this.#onError = options.onError;
    this.#bundlesMax = options.waitingBundlesMax;

    this.#unsubscribe = options.replica.subscribe({
      onDecided: (blocks) => this.#onBlocksDecided(blocks),
      onAdmission: (digest, code) => this.#onAdmission(digest, code),
    });
  }

  /** Bundles that somebody waits for. */
  get size(): number {
    return this.#entries.size;
  }

  /**
   * Returns false if the tracker is full. A second call for the same digest and waiter has no effect.
   * @param above the decided height at signing, if this node has signed the bundle
   */
  tryAddWaiter(bundle: Pick<SignedBundle, 'digest' | 'validUntil'>, waiter: ReceiptWaiter, above = 0): boolean {
    const { digest, validUntil } = bundle;
    const key = toMapKey(digest);
    const entry = this.#entries.get(key);
    if (entry !== undefined) {
      entry.waiters.add(waiter);
      return true;
    }

    if (this.#entries.size >= this.#bundlesMax) return false;
    this.#entries.set(key, { digest, above, validUntil, waiters: new Set([waiter]) });
    return true;
  }

  removeWaiter(digest: Hash, waiter: ReceiptWaiter): void {
    const key = toMapKey(digest);
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    entry.waiters.delete(waiter);
    if (entry.waiters.size === 0) this.#entries.delete(key);
  }

  /** Returns a decided block with its proof. Undefined if it is missing. */
  async getCertifiedBlock(height: Height, account?: TimeAccount): Promise<CertifiedChain | undefined> {
    const fresh = this.#freshBlocks.find((maker) => maker.chain.block.header.height === height);
    return fresh?.chain ?? (await runOnAccount(account, () => this.#readBlockAndCharge(height, account)));
  }

  /** Returns the maker of a decided block's receipts. Undefined if the block is missing. */
  async receiptMaker(height: Height, account: TimeAccount): Promise<ReceiptMaker | undefined> {
    if (height > this.#reader.durableHeight())
      return this.#freshBlocks.find(({ chain }) => chain.block.header.height === height);
    return await account.runExclusive(() => this.#loadReceiptMaker(height, account));
  }

  /** Reads a block from the log, which hashes all its transactions again. */
  async #readBlockAndCharge(height: Height, account: TimeAccount | undefined): Promise<CertifiedChain | undefined> {
    const chain = await this.#reader.readCertifiedBlock(height);
    if (chain === undefined || account === undefined) return chain;

    const { transactionCount, payloadBytes } = chain.block.header;
    const { lookup, transaction, byte } = account.prices;
    account.surcharge(lookup + transactionCount * transaction + 3 * payloadBytes * byte);
    return chain;
  }

  /**
   * Searches down from the block before `below`, for a diagnosis. If this node has refused the bundle, only the heights
   * that can hold the bundle count. Rejects if the log cannot be read.
   */
  searchBelow(digest: Hash, below: number, account: TimeAccount): Promise<BundleSearchResult> {
    const { unsearched = [ALL_HEIGHTS] } = this.#recentlyRefused.get(toMapKey(digest)) ?? {};
    const heights = intersect(unsearched, { from: 1, to: below - 1 });
    return this.#searchBundle(digest, { heights, direction: 'down' }, account);
  }

  /** [SEG-4] Answers a client's query, with the searched range. Rejects if the log cannot be read. */
  async answerBundleQuery(digest: Hash, account?: TimeAccount): Promise<BundleLookup> {
    const refused = this.#recentlyRefused.get(toMapKey(digest));
    const newest = this.#search.newestHeights(QUERIED_SEGMENTS_MAX);
    const progress = refused ?? { unsearched: [newest] };
    const { found, stoppedAt, head } = await this.#continueSearch(digest, progress, account);

    // [SEG-8] The true range would tell a client that this node can no longer know. An empty one makes it ask again.
    if (refused !== undefined && stoppedAt !== null) return { found, lowest: asHeight(1), height: asHeight(0) };

    const highestUnsearched = intersect(progress.unsearched, { from: 1, to: head }).at(-1)?.to ?? 0;
    const lowestWanted = refused === undefined ? newest.from : 1;
    const lowest = Math.max(lowestWanted, highestUnsearched + 1, lowestContiguousHeight(this.#reader.extent));
    return { found, lowest: asHeight(lowest), height: head };
  }

  /** Returns the state of the search for a refused bundle, and keeps that state for the next request. */
  #rememberRefusal({ digest, above, validUntil }: Entry): RefusedSearch {
    const key = toMapKey(digest);
    const known = this.#recentlyRefused.get(key);
    if (known !== undefined) return known;

    const progress = {
      unsearched: intersect([this.#possibleHeights(validUntil)], { ...ALL_HEIGHTS, from: above + 1 }),
    };
    this.#recentlyRefused.set(key, progress);
    return progress;
  }

  /** [SES-2] Returns the heights at which a bundle with this `validUntil` is valid in any epoch. */
  #possibleHeights(validUntil: number): HeightRange {
    const epochs = this.#epochs();
    const knowsAllEpochs = epochs.length > this.#replica.document.epoch;
    const horizon = epochs.reduce((most, { parameters }) => Math.max(most, parameters.validUntilHorizon), 0);
    // A later epoch may have a longer horizon.
    const from = Math.min(validUntil - horizon, this.#reader.durableHeight() + 1);
    return { from: knowsAllEpochs ? Math.max(1, from) : 1, to: validUntil };
  }

  /** Searches the newest of the unsearched heights, and takes them out of `progress`. */
  async #continueSearch(digest: Hash, progress: RefusedSearch, account?: TimeAccount): Promise<BundleSearchResult> {
    const result = await this.#searchBundle(digest, { heights: progress.unsearched, direction: 'down' }, account);
    progress.unsearched = result.searched.reduce(gapsWithout, progress.unsearched);
    return result;
  }

  /** Searches the blocks in memory, and then the log. */
  async #searchBundle(digest: Hash, plan: SearchPlan, account?: TimeAccount): Promise<BundleSearchResult> {
    const durable = this.#reader.durableHeight();
    let head = durable;
    for (const maker of this.#freshBlocks) {
      const { height } = maker.chain.block.header;
      if (height <= durable) continue;

      const found = maker.findReceipt(digest);
      if (found !== null) return { found, searched: [], stoppedAt: null, head };

      // This block counts as searched, though it is not durable yet.
      if (height === head + 1) head = height;
    }

    // If the bundle's block goes missing before it is read, that block is not among the searched ones.
    const { height, searched, stoppedAt } = await this.#search.findHeight(digest, plan, account);
    const maker =
      height === undefined ? undefined : await runOnAccount(account, () => this.#loadReceiptMaker(height, account));

    const fresh = intersect(plan.heights, { from: durable + 1, to: head });
    return { found: maker?.findReceipt(digest) ?? null, searched: fresh.reduce(withGap, searched), stoppedAt, head };
  }

  /**
   * [SEG-8] Searches upwards through a bundle's lifetime. It needs no memory of the bundle, so every node gives a true
   * answer, also after a restart. Rejects if the log cannot be read.
   */
  async findFate(
    digest: Hash,
    lifetime: Lifetime & Pick<SearchCursor, 'resume'>,
    account?: TimeAccount,
  ): Promise<BundleFate> {
    const { above, validUntil, resume = 0 } = lifetime;
    const first = above + 1;
    const from = isBlockMissing(this.#reader.extent, first) ? Math.max(first, resume) : first;
    const isLastBlock = async (height: Height) =>
      hasExpired(lifetime, { height, time: await this.#blockTimeAt(height) });

    const plan = { heights: [{ from, to: validUntil }], direction: 'up', isLastBlock } as const;
    const { found, searched, stoppedAt, head } = await this.#searchBundle(digest, plan, account);
    if (found !== null) return { is: 'decided', found };

    const bound = gapAt(searched, first)?.to ?? above;
    if (await isLastBlock(asHeight(Math.min(bound, head)))) return { is: 'never' };
    if (stoppedAt !== null) return { is: 'incomplete', searched, next: cursorOf(bound, bound + 1, stoppedAt) };
    return fateIfUnsearched({ from: first, to: Math.min(head, validUntil) }, searched) ?? { is: 'open' };
  }

  /** [SEG-8] Like `findFate` for a digest alone: searches downwards, by default from the head. */
  async findFateByDigest(digest: Hash, cursor: SearchCursor | undefined, account: TimeAccount): Promise<BundleFate> {
    const { bound: below = this.#reader.durableHeight() + 1, resume = below } = cursor ?? {};
    const last = below - 1;
    const to = isBlockMissing(this.#reader.extent, last) ? Math.min(last, resume) : last;

    const plan = { heights: [{ from: 1, to }], direction: 'down' } as const;
    const { found, searched, stoppedAt } = await this.#searchBundle(digest, plan, account);
    if (found !== null) return { is: 'decided', found };

    const bound = gapAt(searched, last)?.from ?? below;
    if (stoppedAt !== null) return { is: 'incomplete', searched, next: cursorOf(bound, bound - 1, stoppedAt) };
    return fateIfUnsearched({ from: 1, to: last }, searched) ?? { is: 'open' };
  }

  /** Returns the time of a decided block, or 0 if this node lacks the block. */
  async #blockTimeAt(height: Height): Promise<number> {
    const fresh = this.#freshBlocks.find(({ chain }) => chain.block.header.height === height);
    if (fresh !== undefined || height === 0) return fresh?.chain.block.header.time ?? 0;

    const wanted = { from: height, to: height, bytesMax: 1, blocksMax: 1, headersOnly: true };
    const [stored] = await this.#reader.readForStream(wanted);
    return (stored && decodeHeader(stored.headerBytes)?.time) ?? 0;
  }

  /** Returns the maker for a stored block. Undefined if the block is pruned or not yet certified. */
  async #loadReceiptMaker(height: Height, account: TimeAccount | undefined): Promise<ReceiptMaker | undefined> {
    const { inclusions } = this.#reader;
    const cached = this.#makerCache.get(height);
    // A maker from before the end of its epoch lacks the inclusion proof, and must be built again.
    const isReusable =
      cached !== undefined && (cached.chain.inclusion || !inclusions.needsProof(cached.chain.block.header));
    if (isReusable) return cached;

    const chain = await this.#readBlockAndCharge(height, account);
    if (chain === undefined) return undefined;
    const inclusion = await inclusions.readProof(chain.block.header);
    const maker = new ReceiptMaker(this.#replica.crypto.sha256, { ...chain, inclusion });

    this.#makerCache.set(height, maker);
    for (const oldest of this.#makerCache.keys()) {
      if (this.#makerCache.size <= storedBlocksMax) break;
      this.#makerCache.delete(oldest);
    }
    return maker;
  }

  /** [HTTP-18] Tells the remaining waiters that the fate of their bundles is unknown here. */
  close(): void {
    this.#unsubscribe();
    for (const entry of this.#entries.values()) this.#refuseBundle(entry, 'busy');
    this.#freshBlocks = [];
    this.#makerCache.clear();
  }

  /** Keeps the new blocks until the log shows them, and sends the receipts that somebody waits for. */
  #onBlocksDecided(blocks: readonly Decided[]): void {
    const durableHead = this.#reader.durableHeight();
    const makers = attachCertificates(blocks).map((chain) => new ReceiptMaker(this.#replica.crypto.sha256, chain));

    // The heights rise, so the durable blocks come first. In an observer's first sync, hundreds of others follow them.
    const fresh = this.#freshBlocks;
    while (fresh[0] !== undefined && fresh[0].chain.block.header.height <= durableHead) fresh.shift();
    fresh.push(...makers);
    while (fresh.length > freshBlocksMax) fresh.shift();
    if (this.#entries.size === 0) return;

    const receiptsByWaiter = this.#takeAwaitedReceipts(makers);
    for (const [waiter, receipts] of receiptsByWaiter)
      this.#runOrCloseWaiter(waiter, () => waiter.onReceipts(receipts, 'live'));

    // Each flush costs a signature. Many of them would delay the other replicas.
    if (receiptsByWaiter.size <= immediateFlushesMax)
      for (const waiter of receiptsByWaiter.keys()) waiter.flushReceipts?.();
    this.#meter.gauge('synod_bundles_waiting', this.#entries.size);
  }

  /** Builds the receipt of each awaited bundle in these blocks, and stops tracking those bundles. */
  #takeAwaitedReceipts(makers: readonly ReceiptMaker[]): Map<ReceiptWaiter, DecidedBundle[]> {
    const receiptsByWaiter = new Map<ReceiptWaiter, DecidedBundle[]>();
    for (const maker of makers) {
      for (const [index, bundle] of maker.chain.block.bundles.entries()) {
        const key = toMapKey(bundle.digest);
        const entry = this.#entries.get(key);
        if (entry === undefined) continue;
        this.#entries.delete(key);

        const delivered = runCatching(
          () => maker.receiptAt(index),
          (error) => this.#onReceiptFailure(entry, error),
        );
        if (!delivered) continue;

        for (const waiter of entry.waiters) {
          const receipts = receiptsByWaiter.get(waiter);
          if (receipts === undefined) receiptsByWaiter.set(waiter, [delivered]);
          else receipts.push(delivered);
        }
      }
    }
    return receiptsByWaiter;
  }

  #onAdmission(digest: Hash, code: AdmissionResult): void {
    const entry = this.#entries.get(toMapKey(digest));
    if (entry === undefined) return;

    const mayBeDecided = code === 'known' || code === 'sequence-passed' || code === 'expired';
    if (mayBeDecided) void this.#sendReceiptOrRefusal(entry, code);
    else if (code === 'pooled') this.#notifyWaiters(entry, code, false);
    else this.#refuseBundle(entry, code);
  }

  /** [SES-6] Answers a decided bundle with its receipt. Refuses only a bundle that is neither decided nor pooled. */
  async #sendReceiptOrRefusal(entry: Entry, code: AdmissionCode): Promise<void> {
    const key = toMapKey(entry.digest);
    const isRefused = code !== 'known';
    if (!isRefused) this.#notifyWaiters(entry, 'known', false);

    // A bundle that was in a mempool a moment ago is not in an old block.
    const progress = isRefused ? this.#rememberRefusal(entry) : { unsearched: [this.#search.recentHeights] };
    let result = await this.#tryFindReceipt(entry, progress);

    // A refusal may come just before the delivery of the block that caused it, so search again in the next turn.
    if (result === 'absent' && isRefused && this.#entries.get(key) === entry) {
      await new Promise<void>((resolve) => setImmediate(resolve));
      result = await this.#tryFindReceipt(entry, progress);
    }

    // The entry is gone if the bundle was decided during the search, or if nobody waits any more.
    if (this.#entries.get(key) !== entry) return;

    // A known bundle without a receipt is still on its way to a block, so its waiters go on waiting.
    if (result === 'absent' || result === 'lookup-failed') {
      if (isRefused) this.#refuseBundle(entry, result === 'absent' ? code : 'busy');
      return;
    }

    this.#entries.delete(key);
    if (isRefused) this.#notifyWaiters(entry, 'known', false);
    for (const waiter of entry.waiters) this.#runOrCloseWaiter(waiter, () => waiter.onReceipts([result], 'stored'));
  }

  /** Searches for the bundle at the expense of its first waiter. A failed read is logged, and not thrown. */
  async #tryFindReceipt({ digest, waiters: [firstWaiter] }: Entry, progress: RefusedSearch): Promise<LookupResult> {
    if (this.#search.queuedSteps >= lookupsWaitingMax) return 'lookup-failed';

    try {
      const { found, stoppedAt } = await this.#continueSearch(digest, progress, firstWaiter?.account);
      return found ?? (stoppedAt === null ? 'absent' : 'lookup-failed');
    } catch (error) {
      if (error !== ABANDONED) this.#onError(error);
      return 'lookup-failed';
    }
  }

  #refuseBundle(entry: Entry, code: TrackerCode): void {
    this.#entries.delete(toMapKey(entry.digest));
    this.#notifyWaiters(entry, code, true);
  }

  #notifyWaiters({ digest, waiters }: Entry, code: TrackerCode, final: boolean): void {
    for (const each of waiters) this.#runOrCloseWaiter(each, () => each.onAdmission(digest, code, final));
  }

  /** Runs one waiter's part. The tracker works inside the replica's turn, which an exception would end for good. */
  #runOrCloseWaiter(waiter: ReceiptWaiter, work: () => void): void {
    runCatching(work, (error) => {
      this.#onError(error);
      waiter.close?.('internal');
    });
  }

  /** The bundle is decided, but its receipt has failed. `busy` promises nothing, so the waiters ask elsewhere. */
  #onReceiptFailure(entry: Entry, error: unknown): void {
    this.#onError(error);
    this.#refuseBundle(entry, 'busy');
    for (const each of entry.waiters) each.close?.('internal');
  }
}

/** Returns the cursor of a search that has stopped at `stoppedAt`. `next` is the first height that it has not searched. */
const cursorOf = (bound: number, next: number, stoppedAt: number): SearchCursor =>
  next === stoppedAt ? { bound } : { bound, resume: stoppedAt };

/** Returns the fate of a bundle if the search has left out any of these heights. */
function fateIfUnsearched(heights: HeightRange, searched: readonly HeightRange[]): BundleFate | undefined {
  const unsearched = searched.reduce(gapsWithout, intersect([heights], ALL_HEIGHTS));
  const first = unsearched[0];
  const last = unsearched.at(-1);
  return first && last && { is: 'pruned', unsearched: { from: first.from, to: last.to } };
}

const runOnAccount = <Result>(account: TimeAccount | undefined, job: () => Promise<Result>): Promise<Result> =>
  account === undefined ? job() : account.runExclusive(job);

/** Returns each block of these whole certified runs with its proof (BLK-7). */
export function attachCertificates(blocks: readonly Decided[]): CertifiedChain[] {
  const chains: CertifiedChain[] = [];
  let uncertified: Decided[] = [];
  for (const decided of blocks) {
    uncertified.push(decided);
    const { certificate } = decided;
    if (certificate === null) continue;

    const headers = uncertified.map((each) => each.block.headerBytes);
    for (const [i, each] of uncertified.entries())
      chains.push({ block: each.block, links: headers.slice(i + 1), certificate });
    uncertified = [];
  }
  return chains;
}

/** A digest as a map key; a latin-1 string costs a tenth of hex. */
function toMapKey(digest: Bytes): string {
  return Buffer.from(digest.buffer, digest.byteOffset, digest.length).toString('latin1');
}
