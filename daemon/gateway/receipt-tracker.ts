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
//   2. Stored: the block is found through the log's index of bundles, and read again at the asker's expense.
//
// Invariants: a waiter gets at most one final answer for each `wait`, either a receipt or a refusal. A search that
// finds nothing names the heights that it has covered, and leaves out pruned blocks and gaps.
//
// Example: a bundle is decided in block 90, and the connection breaks before the receipt is sent. At height 95 the
// client sends the bundle again. The tracker finds it in block 90, and the client gets `known` and the receipt.

import type { Bytes } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { asHeight, type Hash, type Height } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { type AdmissionCode, hasExpired, type SignedBundle } from '../../protocol/chain/bundle.ts';
import { contiguousFrom } from '../../protocol/chain/gaps.ts';
import type { Decided } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';
import { ABANDONED } from '../access/turns.ts';
import type { AdmissionResult, Meter, ReplicaPort } from '../ports.ts';
import { type CertifiedChain, type Delivered, ReceiptMaker } from './block-source.ts';
import { ALL_HEIGHTS, BundleSearch } from './bundle-search.ts';
import { contain, type OnFailure } from './failures.ts';
import type { LogReader } from './log-reader.ts';

/** A waiter: a connection, or the HTTP API. The tracker never calls it from inside `wait`. */
export interface ReceiptWaiter {
  /** Pays if a receipt must be made from the log. */
  readonly account?: TimeAccount;
  /** Called with the receipts of decided bundles. Nothing more follows for these digests. */
  delivered(bundles: readonly Delivered[], source: 'live' | 'stored'): void;
  /** Called with the replica's answer to a bundle. If `final` is true, nothing more follows for this digest. */
  admission(digest: Hash, code: TrackerCode, final: boolean): void;
  /** Sends the delivered receipts at once. */
  hurry?(): void;
  /** Ends the waiter's connection, because an answer has failed. */
  close?(code: 'internal'): void;
}

/** `busy` also means that the replica refuses the bundle, and the tracker could not check whether it was decided. */
export type TrackerCode = AdmissionResult;

/**
 * The result of a search for a bundle.
 * No certified block from `lowest` to `height` holds it, except the one in `found`.
 */
export interface Looked {
  readonly found: Delivered | null;
  readonly lowest: Height;
  readonly height: Height;
}

/**
 * `absent`: no searched block holds the bundle. `lookup-failed`: the search was skipped or has failed, so the bundle
 * may be decided. Only `absent` allows a refusal, because a refused client signs its transactions anew.
 */
type LookupResult = Delivered | 'absent' | 'lookup-failed';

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
const promptMax = 8;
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
  readonly waiting: Set<ReceiptWaiter>;
}

export class ReceiptTracker {
  readonly #replica: ReplicaPort;
  readonly #reader: LogReader;
  readonly #meter: Meter;
  readonly #onError: OnFailure;
  readonly #bundlesMax: number;
  readonly #entries = new Map<string, Entry>();
  /** Decided blocks that the log does not show yet, by rising height. */
  #fresh: ReceiptMaker[] = [];
  readonly #stored = new Map<number, ReceiptMaker>();
  readonly #search: BundleSearch;
  readonly #epochs: () => readonly EpochDocument[];
  /** The `validUntil` of recently refused bundles, whose clients will query them. */
  readonly #refused = new BoundedCache<number>(REFUSED_BUNDLES_MAX);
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
      decided: (blocks) => this.#decided(blocks),
      admission: (digest, code) => this.#admission(digest, code),
    });
  }

  /** Bundles that somebody waits for. */
  get size(): number {
    return this.#entries.size;
  }

  /** Returns false if the tracker is full. A second call for the same digest and waiter has no effect. */
  wait({ digest, validUntil }: Pick<SignedBundle, 'digest' | 'validUntil'>, waiting: ReceiptWaiter): boolean {
    const key = keyOf(digest);
    const entry = this.#entries.get(key);
    if (entry !== undefined) {
      entry.waiting.add(waiting);
      return true;
    }

    if (this.#entries.size >= this.#bundlesMax) return false;
    this.#entries.set(key, { digest, validUntil, waiting: new Set([waiting]) });
    return true;
  }

  forget(digest: Hash, waiting: ReceiptWaiter): void {
    const key = keyOf(digest);
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    entry.waiting.delete(waiting);
    if (entry.waiting.size === 0) this.#entries.delete(key);
  }

  /** Returns a decided block with its proof. Undefined if it is missing. */
  async chain(height: Height, account?: TimeAccount): Promise<CertifiedChain | undefined> {
    const fresh = this.#fresh.find((maker) => maker.chain.block.header.height === height);
    return fresh?.chain ?? (await runFor(account, () => this.#read(height, account)));
  }

  /** Returns the maker of a decided block's receipts. Undefined if the block is missing. */
  async receiptMaker(height: Height, account: TimeAccount): Promise<ReceiptMaker | undefined> {
    if (height > this.#reader.head()) return this.#fresh.find(({ chain }) => chain.block.header.height === height);
    return await account.run(() => this.#makerAt(height, account));
  }

  /** Reads a block from the log, which hashes all its transactions again. */
  async #read(height: Height, account: TimeAccount | undefined): Promise<CertifiedChain | undefined> {
    const chain = await this.#reader.certifiedChain(height);
    if (chain === undefined || account === undefined) return chain;

    const { transactionCount, payloadBytes } = chain.block.header;
    const { lookup, transaction, byte } = account.prices;
    account.surcharge(lookup + transactionCount * transaction + 3 * payloadBytes * byte);
    return chain;
  }

  /** Returns the receipt of a decided bundle. Null if the bundle is not in the log, or not yet certified. */
  async find(digest: Hash, account?: TimeAccount, heights = ALL_HEIGHTS): Promise<Delivered | null> {
    return (await this.#look(digest, heights, account)).found;
  }

  /** [SEG-4] Like `find`, but at a bounded cost, and with the searched range. Rejects if the log cannot be read. */
  async answerQuery(digest: Hash, account?: TimeAccount): Promise<Looked> {
    const validUntil = this.#refused.get(keyOf(digest));
    if (validUntil !== undefined) return this.#look(digest, this.#possibleHeights(validUntil), account);

    const heights = this.#search.newestHeights(QUERIED_SEGMENTS_MAX);
    const looked = await this.#look(digest, heights, account);
    return { ...looked, lowest: asHeight(Math.max(looked.lowest, heights.from)) };
  }

  /** [SES-2] Returns the heights at which a bundle with this `validUntil` is valid in any epoch. */
  #possibleHeights(validUntil: number): HeightRange {
    const epochs = this.#epochs();
    const knowsAllEpochs = epochs.length > this.#replica.document.epoch;
    const horizon = epochs.reduce((most, { parameters }) => Math.max(most, parameters.validUntilHorizon), 0);
    return { from: knowsAllEpochs ? Math.max(1, validUntil - horizon) : 1, to: validUntil };
  }

  /** The result's range holds only if no block outside `heights` can have the bundle. */
  async #look(digest: Hash, heights: HeightRange, account?: TimeAccount): Promise<Looked> {
    let searchedTo = this.#reader.head();
    // Read the extent now: a gap that is filled during the search was not searched.
    const lowestAtStart = contiguousFrom(this.#reader.extent);

    for (const maker of this.#fresh) {
      const { header } = maker.chain.block;
      if (header.height <= searchedTo) continue;

      const delivered = maker.find(digest);
      if (delivered !== null) return { found: delivered, lowest: lowestAtStart, height: searchedTo };

      // This block counts as searched, though it is not durable yet.
      if (header.height === searchedTo + 1) searchedTo = header.height;
    }

    const { height: storedAt, lowest } = await this.#search.findHeight(digest, heights, account);
    const maker = storedAt === undefined ? undefined : await runFor(account, () => this.#makerAt(storedAt, account));
    const delivered = maker?.find(digest) ?? null;

    // The range excludes blocks that were pruned during the search, and a block that cannot be proved yet.
    const isUnprovable = storedAt !== undefined && delivered === null;
    return {
      found: delivered,
      lowest: asHeight(Math.max(lowestAtStart, lowest, contiguousFrom(this.#reader.extent))),
      height: isUnprovable ? asHeight(Math.min(searchedTo, storedAt - 1)) : searchedTo,
    };
  }

  /**
   * Returns the receipt of a bundle, or what this node's blocks show without one. It needs no memory of the
   * bundle, so every node gives a true answer, also after a restart. Rejects if the log cannot be read.
   */
  async fate(digest: Hash, life: Lifetime, account?: TimeAccount): Promise<Delivered | 'never' | 'pruned' | 'open'> {
    const { found, lowest, height } = await this.#look(digest, { from: life.above + 1, to: life.validUntil }, account);
    if (found !== null) return found;
    if (lowest > life.above + 1) return 'pruned';
    return hasExpired(life, { height, time: await this.#timeAt(height) }) ? 'never' : 'open';
  }

  /** Returns the time of a decided block, or 0 if this node lacks the block. */
  async #timeAt(height: Height): Promise<number> {
    const fresh = this.#fresh.find(({ chain }) => chain.block.header.height === height);
    if (fresh !== undefined || height === 0) return fresh?.chain.block.header.time ?? 0;

    const wanted = { from: height, to: height, bytesMax: 1, blocksMax: 1, headersOnly: true };
    const [stored] = await this.#reader.followed(wanted);
    return (stored && decodeHeader(stored.headerBytes)?.time) ?? 0;
  }

  /** Returns the maker for a stored block. Undefined if the block is pruned or not yet certified. */
  async #makerAt(height: Height, account: TimeAccount | undefined): Promise<ReceiptMaker | undefined> {
    const { inclusions } = this.#reader;
    const cached = this.#stored.get(height);
    // A maker from before the end of its epoch lacks the inclusion proof, and must be built again.
    const isReusable =
      cached !== undefined && (cached.chain.inclusion || !inclusions.isNeeded(cached.chain.block.header));
    if (isReusable) return cached;

    const chain = await this.#read(height, account);
    if (chain === undefined) return undefined;
    const inclusion = await inclusions.of(chain.block.header);
    const maker = new ReceiptMaker(this.#replica.crypto.sha256, { ...chain, inclusion });

    this.#stored.set(height, maker);
    for (const oldest of this.#stored.keys()) {
      if (this.#stored.size <= storedBlocksMax) break;
      this.#stored.delete(oldest);
    }
    return maker;
  }

  close(): void {
    this.#unsubscribe();
    this.#entries.clear();
    this.#fresh = [];
    this.#stored.clear();
  }

  /** Keeps the new blocks until the log shows them, and sends the receipts that somebody waits for. */
  #decided(blocks: readonly Decided[]): void {
    const durableHead = this.#reader.head();
    const makers = certify(blocks).map((chain) => new ReceiptMaker(this.#replica.crypto.sha256, chain));
    const stillFresh = this.#fresh.filter((maker) => maker.chain.block.header.height > durableHead);
    this.#fresh = [...stillFresh, ...makers].slice(-freshBlocksMax);
    if (this.#entries.size === 0) return;

    const receiptsByWaiter = this.#takeAwaitedReceipts(makers);
    for (const [waiter, receipts] of receiptsByWaiter) this.#call(waiter, () => waiter.delivered(receipts, 'live'));

    // Each flush costs a signature. Many of them would delay the other replicas.
    if (receiptsByWaiter.size <= promptMax) for (const waiter of receiptsByWaiter.keys()) waiter.hurry?.();
    this.#meter.gauge('synod_bundles_waiting', this.#entries.size);
  }

  /** Builds the receipt of each awaited bundle in these blocks, and stops tracking those bundles. */
  #takeAwaitedReceipts(makers: readonly ReceiptMaker[]): Map<ReceiptWaiter, Delivered[]> {
    const receiptsByWaiter = new Map<ReceiptWaiter, Delivered[]>();
    for (const maker of makers) {
      for (const [index, bundle] of maker.chain.block.bundles.entries()) {
        const key = keyOf(bundle.digest);
        const entry = this.#entries.get(key);
        if (entry === undefined) continue;
        this.#entries.delete(key);

        const delivered = contain(
          () => maker.deliver(index),
          (error) => this.#failed(entry, error),
        );
        if (!delivered) continue;

        for (const waiter of entry.waiting) {
          const receipts = receiptsByWaiter.get(waiter);
          if (receipts === undefined) receiptsByWaiter.set(waiter, [delivered]);
          else receipts.push(delivered);
        }
      }
    }
    return receiptsByWaiter;
  }

  #admission(digest: Hash, code: AdmissionResult): void {
    const entry = this.#entries.get(keyOf(digest));
    if (entry === undefined) return;

    const mayBeDecided = code === 'known' || code === 'sequence-passed' || code === 'expired';
    if (mayBeDecided) void this.#settle(entry, code);
    else if (code === 'pooled') this.#tell(entry, code, false);
    else this.#refuse(entry, code);
  }

  /** [SES-6] Answers a decided bundle with its receipt. Refuses only a bundle that is neither decided nor pooled. */
  async #settle(entry: Entry, code: AdmissionCode): Promise<void> {
    const key = keyOf(entry.digest);
    const isRefused = code !== 'known';
    if (!isRefused) this.#tell(entry, 'known', false);

    // A bundle that was in a mempool a moment ago is not in an old segment.
    const heights = isRefused ? this.#possibleHeights(entry.validUntil) : this.#search.newestHeights(1);
    let result = await this.#findQuietly(entry, heights);

    // A refusal may come just before the delivery of the block that caused it, so search again in the next turn.
    if (result === 'absent' && isRefused && this.#entries.get(key) === entry) {
      await new Promise<void>((resolve) => setImmediate(resolve));
      result = await this.#findQuietly(entry, heights);
    }

    // The entry is gone if the bundle was decided during the search, or if nobody waits any more.
    if (this.#entries.get(key) !== entry) return;

    // A known bundle without a receipt is still on its way to a block, so its waiters go on waiting.
    if (result === 'absent' || result === 'lookup-failed') {
      if (isRefused) this.#refuse(entry, result === 'absent' ? code : 'busy');
      return;
    }

    this.#entries.delete(key);
    if (isRefused) this.#tell(entry, 'known', false);
    for (const waiter of entry.waiting) this.#call(waiter, () => waiter.delivered([result], 'stored'));
  }

  /** Searches for the bundle at the expense of its first waiter. A failed read is logged, and not thrown. */
  async #findQuietly({ digest, waiting: [firstWaiter] }: Entry, heights: HeightRange): Promise<LookupResult> {
    if (this.#search.queuedSteps >= lookupsWaitingMax) return 'lookup-failed';

    const result = await this.find(digest, firstWaiter?.account, heights).catch((error) => {
      if (error !== ABANDONED) this.#onError(error);
      return 'lookup-failed' as const;
    });
    return result ?? 'absent';
  }

  #refuse(entry: Entry, code: TrackerCode): void {
    this.#entries.delete(keyOf(entry.digest));
    if (code === 'sequence-passed' || code === 'expired') this.#refused.set(keyOf(entry.digest), entry.validUntil);
    this.#tell(entry, code, true);
  }

  #tell({ digest, waiting }: Entry, code: TrackerCode, final: boolean): void {
    for (const each of waiting) this.#call(each, () => each.admission(digest, code, final));
  }

  /** Runs one waiter's part. The tracker works inside the replica's turn, which an exception would end for good. */
  #call(waiter: ReceiptWaiter, work: () => void): void {
    contain(work, (error) => {
      this.#onError(error);
      waiter.close?.('internal');
    });
  }

  /** The bundle is decided, but its receipt has failed. `busy` promises nothing, so the waiters ask elsewhere. */
  #failed(entry: Entry, error: unknown): void {
    this.#onError(error);
    this.#refuse(entry, 'busy');
    for (const each of entry.waiting) each.close?.('internal');
  }
}

const runFor = <Result>(account: TimeAccount | undefined, job: () => Promise<Result>): Promise<Result> =>
  account === undefined ? job() : account.run(job);

/** Returns each block of these whole certified runs with its proof (BLK-7). */
export function certify(blocks: readonly Decided[]): CertifiedChain[] {
  const chains: CertifiedChain[] = [];
  let open: Decided[] = [];
  for (const decided of blocks) {
    open.push(decided);
    const { certificate } = decided;
    if (certificate === null) continue;

    const headers = open.map((each) => each.block.headerBytes);
    for (const [i, each] of open.entries())
      chains.push({ block: each.block, links: headers.slice(i + 1), certificate });
    open = [];
  }
  return chains;
}

/** A digest as a map key; a latin-1 string costs a tenth of hex. */
function keyOf(digest: Bytes): string {
  return Buffer.from(digest.buffer, digest.byteOffset, digest.length).toString('latin1');
}
