// Tracks which clients wait for which bundles, for the gateway and the HTTP API. The tracker subscribes to the
// replica's admissions and decided blocks, and builds only the receipts that somebody waits for.
//
// A client that misses its receipt sends the bundle again, perhaps to another replica. The core then refuses the
// bundle, because its sequence number has passed or it has expired. If the client believed that refusal, it would sign
// the transactions anew, and they would be ordered twice. So the tracker searches for the bundle before it passes on
// such a refusal, and sends the stored receipt if there is one. If the search fails, the answer is `busy`.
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
import { lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { Decided } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';
import { ABANDONED } from '../access/scheduling.ts';
import type { AdmissionResult, Meter, ReplicaPort } from '../ports.ts';
import { ALL_HEIGHTS, BundleSearch } from './bundle-search.ts';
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

/** `busy` also means that the replica refuses the bundle, and the tracker could not check whether it was decided. */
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
 * `absent`: no searched block holds the bundle. `lookup-failed`: the search was skipped or has failed, so the bundle
 * may be decided. Only `absent` allows a refusal, because a refused client signs its transactions anew.
 */
type LookupResult = DecidedBundle | 'absent' | 'lookup-failed';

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
  /** The `validUntil` of recently refused bundles, whose clients will query them. */
  readonly #recentlyRefused = new BoundedCache<number>(REFUSED_BUNDLES_MAX);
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

  /** Returns false if the tracker is full. A second call for the same digest and waiter has no effect. */
  tryAddWaiter({ digest, validUntil }: Pick<SignedBundle, 'digest' | 'validUntil'>, waiter: ReceiptWaiter): boolean {
    const key = toMapKey(digest);
    const entry = this.#entries.get(key);
    if (entry !== undefined) {
      entry.waiters.add(waiter);
      return true;
    }

    if (this.#entries.size >= this.#bundlesMax) return false;
    this.#entries.set(key, { digest, validUntil, waiters: new Set([waiter]) });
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

  /** Returns the receipt of a decided bundle. Null if the bundle is not in the log, or not yet certified. */
  async findReceipt(digest: Hash, account?: TimeAccount, heights = ALL_HEIGHTS): Promise<DecidedBundle | null> {
    return (await this.#searchBundle(digest, heights, account)).found;
  }

  /**
   * [SEG-4] Like `findReceipt`, but at a bounded cost, and with the searched range. Rejects if the log cannot be read.
   */
  async answerBundleQuery(digest: Hash, account?: TimeAccount): Promise<BundleLookup> {
    const validUntil = this.#recentlyRefused.get(toMapKey(digest));
    if (validUntil !== undefined) return this.#searchBundle(digest, this.#possibleHeights(validUntil), account);

    const heights = this.#search.newestHeights(QUERIED_SEGMENTS_MAX);
    const lookup = await this.#searchBundle(digest, heights, account);
    return { ...lookup, lowest: asHeight(Math.max(lookup.lowest, heights.from)) };
  }

  /** [SES-2] Returns the heights at which a bundle with this `validUntil` is valid in any epoch. */
  #possibleHeights(validUntil: number): HeightRange {
    const epochs = this.#epochs();
    const knowsAllEpochs = epochs.length > this.#replica.document.epoch;
    const horizon = epochs.reduce((most, { parameters }) => Math.max(most, parameters.validUntilHorizon), 0);
    return { from: knowsAllEpochs ? Math.max(1, validUntil - horizon) : 1, to: validUntil };
  }

  /** The result's range holds only if no block outside `heights` can have the bundle. */
  async #searchBundle(digest: Hash, heights: HeightRange, account?: TimeAccount): Promise<BundleLookup> {
    let searchedTo = this.#reader.durableHeight();
    // Read the extent now: a gap that is filled during the search was not searched.
    const lowestAtStart = lowestContiguousHeight(this.#reader.extent);

    for (const maker of this.#freshBlocks) {
      const { header } = maker.chain.block;
      if (header.height <= searchedTo) continue;

      const delivered = maker.findReceipt(digest);
      if (delivered !== null) return { found: delivered, lowest: lowestAtStart, height: searchedTo };

      // This block counts as searched, though it is not durable yet.
      if (header.height === searchedTo + 1) searchedTo = header.height;
    }

    const { height: storedAt, lowest } = await this.#search.findHeight(digest, heights, account);
    const maker =
      storedAt === undefined ? undefined : await runOnAccount(account, () => this.#loadReceiptMaker(storedAt, account));
    const delivered = maker?.findReceipt(digest) ?? null;

    // The range excludes blocks that were pruned during the search, and a block that cannot be proved yet.
    const isUnprovable = storedAt !== undefined && delivered === null;
    return {
      found: delivered,
      lowest: asHeight(Math.max(lowestAtStart, lowest, lowestContiguousHeight(this.#reader.extent))),
      height: isUnprovable ? asHeight(Math.min(searchedTo, storedAt - 1)) : searchedTo,
    };
  }

  /**
   * Returns the receipt of a bundle, or what this node's blocks show without one. It needs no memory of the
   * bundle, so every node gives a true answer, also after a restart. Rejects if the log cannot be read.
   */
  async findFate(
    digest: Hash,
    lifetime: Lifetime,
    account?: TimeAccount,
  ): Promise<DecidedBundle | 'never' | 'pruned' | 'open'> {
    const { found, lowest, height } = await this.#searchBundle(
      digest,
      { from: lifetime.above + 1, to: lifetime.validUntil },
      account,
    );
    if (found !== null) return found;
    if (lowest > lifetime.above + 1) return 'pruned';
    return hasExpired(lifetime, { height, time: await this.#blockTimeAt(height) }) ? 'never' : 'open';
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

  close(): void {
    this.#unsubscribe();
    this.#entries.clear();
    this.#freshBlocks = [];
    this.#makerCache.clear();
  }

  /** Keeps the new blocks until the log shows them, and sends the receipts that somebody waits for. */
  #onBlocksDecided(blocks: readonly Decided[]): void {
    const durableHead = this.#reader.durableHeight();
    const makers = attachCertificates(blocks).map((chain) => new ReceiptMaker(this.#replica.crypto.sha256, chain));
    const stillFresh = this.#freshBlocks.filter((maker) => maker.chain.block.header.height > durableHead);
    this.#freshBlocks = [...stillFresh, ...makers].slice(-freshBlocksMax);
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
    const heights = isRefused ? this.#possibleHeights(entry.validUntil) : this.#search.recentHeights;
    let result = await this.#tryFindReceipt(entry, heights);

    // A refusal may come just before the delivery of the block that caused it, so search again in the next turn.
    if (result === 'absent' && isRefused && this.#entries.get(key) === entry) {
      await new Promise<void>((resolve) => setImmediate(resolve));
      result = await this.#tryFindReceipt(entry, heights);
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
  async #tryFindReceipt({ digest, waiters: [firstWaiter] }: Entry, heights: HeightRange): Promise<LookupResult> {
    if (this.#search.queuedSteps >= lookupsWaitingMax) return 'lookup-failed';

    const result = await this.findReceipt(digest, firstWaiter?.account, heights).catch((error) => {
      if (error !== ABANDONED) this.#onError(error);
      return 'lookup-failed' as const;
    });
    return result ?? 'absent';
  }

  #refuseBundle(entry: Entry, code: TrackerCode): void {
    this.#entries.delete(toMapKey(entry.digest));
    if (code === 'sequence-passed' || code === 'expired')
      this.#recentlyRefused.set(toMapKey(entry.digest), entry.validUntil);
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
