// [APP-8] State sync: fetches a snapshot from other nodes, if the log lacks the block that the application needs next.
//
// No source is trusted:
//   1. Ask all nodes for a snapshot from which the local log continues. Asking again makes them keep their snapshots.
//   2. Ask the members for their statements at each offered height. So many must agree that no other hash can get a
//      quorum.
//   3. Fetch the chunks to disk (download.ts), from one node after the other (daemon/remote/transfer.ts).
//   4. Restore the chunks into an empty draft. If that reopens with the confirmed hash, it replaces the state.
//
// If the application can verify single chunks, as a `Ledger` can, all sources of one height fill the same download.
// Otherwise each source has its own download, whose size is bounded by the sizes that the members offer.
//
// Equal turns for several downloads would fetch the state several times. So only the leading download gets whole
// turns. Each other source is asked for one chunk now and then, which measures its speed. A source's cost is the time
// that it has taken so far, plus the time that it still needs. The largest download leads, among those with a source
// that serves and costs at most four times the least. A liar's cost grows with its time, whatever it sends or claims.
//
// Example: honest sources need 60 s. A liar sends 99% of a true snapshot, offers another height, and does so again and
// again. After about 240 s at most, the liar no longer leads.

import { rm } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';
import type { AppTrouble } from '../../daemon/inspect/why/schema.ts';
import { type KnownNode, nodeIdOf } from '../../daemon/remote/node-connection.ts';
import type { SourceTurn } from '../../daemon/remote/transfer.ts';
import { isDroppedByRecovery, statePauseReason } from '../../protocol/app/signing.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { type Extent, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { AppProcess } from '../process/app-process.ts';
import type { StartOptions } from '../process/host.ts';
import type { AppParts } from './app-parts.ts';
import { type ChunkVerifier, downloadsFolder, SnapshotDownload } from './download.ts';
import { type AppPeers, decodeJsonAs } from './peers.ts';
import { fetchChunk, offerSchema, restoreSnapshotInto, type SnapshotOffer, streamChunks } from './snapshots.ts';

/** An export may take long. A run waits only `wait` for the offers, and takes later ones as they come. */
const OFFER_MS = { wait: 5_000, max: 60_000 };
/** The time between two questions for one node's offer. */
const ASK_MS = { serving: 20_000, failing: 1_000 };
const COST = { factor: 4, slackMs: 10_000 };
/** One turn without a chunk may be a broken connection. */
const MISSES_MAX = 1;
/** The sources that do not lead get about one part in this many of the time. */
const PROBE_PARTS = 8;
const FUTILE_ROUNDS_MAX = 3;
/** Honest snapshots differ in their heights, and so in their sizes. */
const SIZE = { factor: 2, slackChunks: 8 };

class SnapshotSource {
  /** The number of chunks in the last offer. */
  chunks: number | undefined;
  download: SnapshotDownload | undefined;
  /** Undefined before the first question for an offer, and Infinity during one. */
  answeredAt: number | undefined;
  spentMs = 0;
  msPerChunk: number | undefined;
  /** The turns in a row that have brought nothing. */
  misses = 0;
  probeAt = 0;

  get hasOffer(): boolean {
    return this.chunks !== undefined && this.download !== undefined;
  }

  get cost(): number {
    return this.spentMs + Math.max(1, (this.chunks ?? 0) - (this.download?.count ?? 0)) * (this.msPerChunk ?? 0);
  }
}

/** Returns a node's offer. Throws if it has none from which the log continues. */
export async function requestSnapshotOffer(
  peers: AppPeers,
  node: KnownNode,
  log: Extent,
  height: number,
): Promise<SnapshotOffer> {
  const answer = await peers.nodes.withConnection(node, (line) => line.askApp('snapshot', height), OFFER_MS.max);
  const offer = decodeJsonAs(offerSchema, answer);
  if (offer === null || offer.height + 1 < lowestContiguousHeight(log))
    throw new Error('it offers none that reaches this log');
  return offer;
}

/** Returns the state that the members confirm at this height, or throws. */
export async function requireConfirmedState(peers: AppPeers, height: number): Promise<SnapshotDownload['state']> {
  const { epoch } = peers.nodes.epochs.last;
  const state = await peers.fetchConfirmedState(height);
  if (state !== null) return { height, epoch, hash: state.hash };
  throw new Error(
    `too few members confirm a state at height ${height}; if too few have one, stop the node and run \`synod app set-aside --from BACKUP\``,
  );
}

const largestDownload = (downloads: readonly SnapshotDownload[]) => downloads.toSorted((a, b) => b.count - a.count)[0];

type Parts = Pick<AppParts, 'host' | 'config' | 'replica' | 'peers' | 'epochs' | 'logger'>;

export class StateSync {
  readonly #parts: Parts;
  /** By `nodeIdOf`. */
  readonly #sources = new Map<string, SnapshotSource>();
  #downloads: SnapshotDownload[];
  /** Whether the application verifies single chunks. Undefined until it has run. */
  #verifies: boolean | undefined;
  #isRunning = false;
  /** The sources have paid for the time until here. The leaders also pay for a pause between two rounds. */
  #paidUntil = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#downloads = SnapshotDownload.loadAll(parts.config.dataDir);
  }

  /** How far the leading download is, during `restore`. */
  get progress(): AppTrouble['fetched'] {
    if (!this.#isRunning) return undefined;
    const { download, chunks = 0 } = this.#leadingSources()[0] ?? {};
    return download && { chunks: download.count, of: Math.max(chunks, download.count) };
  }

  /** The log must keep the blocks above this height. Infinity if nothing is fetched. */
  get lowest(): number {
    return Math.min(...this.#downloads.map(({ state }) => state.height));
  }

  /** Deletes all downloads, when the state no longer needs them. */
  async clear(): Promise<void> {
    this.#sources.clear();
    this.#downloads = [];
    await rm(downloadsFolder(this.#parts.config.dataDir), { recursive: true, force: true });
  }

  /**
   * Returns true when `adoptDraft` has replaced the state by a checked draft. Returns false if the work is stuck, or is
   * no longer wanted; the next call continues it. Leaves the retention pin at the start of the log.
   */
  async restore(options: StartOptions, adoptDraft: () => Promise<void>, isWanted = () => true): Promise<boolean> {
    const { host, replica, logger } = this.#parts;
    replica.log.retainFrom(lowestContiguousHeight(replica.log));
    this.#isRunning = true;

    try {
      const whole = await this.#withVerifier(options, (verifier) =>
        this.#downloadSnapshot(verifier, options, isWanted),
      );
      if (whole === undefined) return false;

      await this.#restoreIntoDraft(whole, options);
      await adoptDraft();
      logger.info({ height: whole.state.height }, 'the application was restored from a snapshot');
      await this.clear();
      return true;
    } catch (error) {
      logger.warn({ error: errorMessageOf(error) }, 'the snapshot is not restored');
      return false;
    } finally {
      this.#isRunning = false;
      await host.clearDraft();
    }
  }

  /** Runs the application on an empty draft during `use`, if it verifies chunks. */
  async #withVerifier<Result>(options: StartOptions, use: (verifier: AppProcess | null) => Promise<Result>) {
    const { host } = this.#parts;
    if (this.#verifies === false) return use(null);
    await host.clearDraft();
    const app = await host.start('draft', options);
    this.#verifies = app.has.verify;
    return use(this.#verifies ? app : null).finally(() => app.close());
  }

  async #restoreIntoDraft(whole: SnapshotDownload, options: StartOptions): Promise<void> {
    const { host } = this.#parts;
    const began = performance.now();
    try {
      await host.clearDraft();
      await restoreSnapshotInto(host, 'draft', options, whole.snapshot, streamChunks(whole.snapshot, whole.readChunk));
    } catch (error) {
      options.signal?.throwIfAborted();
      // Verified chunks fail only if this node has a fault. Other chunks may be a lie.
      await this.#withVerifier(options, (verifier) =>
        verifier ? whole.reverifyLastChunks(verifier, whole.count) : whole.clear(),
      );

      for (const source of this.#sources.values())
        if (source.download === whole && !this.#verifies) this.#recordSourceCost(source, began, 0, MISSES_MAX + 1);
      throw error;
    }
  }

  /** Returns a whole download, or undefined if none becomes whole now. */
  async #downloadSnapshot(verifier: ChunkVerifier | null, { signal }: StartOptions, isWanted: () => boolean) {
    const { peers, logger } = this.#parts;
    const isCompleteAndUsable = (download: SnapshotDownload) => download.isComplete && this.#isUsable(download);
    if (verifier) for (const download of this.#downloads) await download.reverifyLastChunks(verifier, 1);
    let whole = this.#downloads.find((download) => download.count > 0 && isCompleteAndUsable(download));
    if (whole !== undefined) return whole;

    await Promise.race([this.#refreshDueOffers(), pause(OFFER_MS.wait, null, { ref: false })]);
    await this.#deleteUselessDownloads();
    if (this.#sourcesWithOffers().length === 0) return undefined;

    const progress = () => ({ ...this.progress });
    const transfer = peers.nodes.createTransfer({ what: 'a snapshot', logger, signal, progress });
    this.#paidUntil = performance.now();
    await transfer.retryUntilDone(async (turn) => {
      void this.#refreshDueOffers();
      await this.#deleteUselessDownloads();
      const download = await this.#fetchChunksFromSource(turn, verifier);
      if (download !== undefined && isCompleteAndUsable(download)) whole = download;
      return whole !== undefined || !isWanted();
    }, FUTILE_ROUNDS_MAX);
    return whole;
  }

  /** Takes chunks from one node, and returns their download. Undefined if the node is not due. */
  async #fetchChunksFromSource(
    { node, connection, recordProgress, isTurnOver }: SourceTurn,
    verifier: ChunkVerifier | null,
  ): Promise<SnapshotDownload | undefined> {
    const source = this.#sources.get(nodeIdOf(node));
    if (source?.download === undefined || !this.#sourcesWithOffers().includes(source)) return undefined;

    const { download } = source;
    const began = performance.now();
    const before = download.count;
    const leaders = this.#leadingSources();
    const leads = leaders.includes(source);
    const awaitsNextProbe = !leads && leaders.length > 0 && began < source.probeAt;
    if (awaitsNextProbe) return undefined;

    for (const leader of leaders) leader.spentMs += began - this.#paidUntil;
    try {
      while (!download.isComplete) {
        await download.appendChunk(
          await fetchChunk(connection.askApp, download.state.height, download.count),
          node.name,
          verifier,
        );
        recordProgress(1);
        if (!leads || isTurnOver()) break;
      }
    } catch (error) {
      if (connection.isOpen) this.#logSourceFailure(node, error);
    }

    this.#recordSourceCost(source, began, download.count - before, download.count > before ? 0 : source.misses + 1);
    if (leads) source.probeAt = 0;
    return download;
  }

  #recordSourceCost(source: SnapshotSource, began: number, chunks: number, misses: number): void {
    const ms = performance.now() - began;
    source.spentMs += ms;
    this.#paidUntil = began + ms;
    source.misses = misses;
    source.probeAt = began + PROBE_PARTS * this.#sources.size * ms;
    if (chunks > 0) source.msPerChunk = ms / chunks;
  }

  /** Returns the sources whose offers are confirmed, and are not too large. */
  #sourcesWithOffers(): SnapshotSource[] {
    const { peers, epochs } = this.#parts;
    const sources = [...this.#sources.values()].filter(({ hasOffer }) => hasOffer);
    if (this.#verifies || sources.length === 0) return sources;

    const { oneHonest } = quorumsOf(epochs.last);
    const { all } = peers.nodes;
    const honestSizeAmong = (nodes: KnownNode[]) =>
      nodes.flatMap((node) => this.#sources.get(nodeIdOf(node))?.chunks ?? []).sort((a, b) => b - a)[oneHonest - 1];
    // An honest member offers at least this size. An observer may know the members only as its `sources`.
    const size =
      honestSizeAmong(all.filter(({ name }) => epochs.last.members.some((each) => each.name === name))) ??
      honestSizeAmong(all);
    return sources.filter(({ chunks = 0 }) => chunks <= SIZE.factor * (size ?? 0) + SIZE.slackChunks);
  }

  /** Returns the sources that get whole turns. They all fill one download. */
  #leadingSources(): SnapshotSource[] {
    const serving = this.#sourcesWithOffers().filter(({ misses }) => misses <= MISSES_MAX);
    const least = Math.min(...serving.flatMap(({ msPerChunk, cost }) => (msPerChunk === undefined ? [] : cost)));
    const cheap = serving.filter(({ cost }) => cost <= COST.factor * least + COST.slackMs);
    const largest = largestDownload(cheap.flatMap(({ download }) => download ?? []));
    return cheap.filter(({ download }) => download === largest);
  }

  /** Renews the offers that are due. Never rejects. */
  async #refreshDueOffers(): Promise<void> {
    const { all } = this.#parts.peers.nodes;
    const ids = all.map(nodeIdOf);
    for (const id of this.#sources.keys()) if (!ids.includes(id)) this.#sources.delete(id);

    const asked = all.map(async (node) => {
      const source = this.#sources.get(nodeIdOf(node)) ?? new SnapshotSource();
      this.#sources.set(nodeIdOf(node), source);
      // After a restart, each source continues its own download. The largest of all may be a liar's.
      if (source.answeredAt === undefined)
        source.download = largestDownload(this.#downloads.filter((each) => each.hasSource(node.name)));

      const { answeredAt, hasOffer, misses } = source;
      const restMs = hasOffer && misses === 0 ? ASK_MS.serving : ASK_MS.failing;
      if (answeredAt !== undefined && performance.now() < answeredAt + restMs) return;

      source.answeredAt = Number.POSITIVE_INFINITY;
      await this.#refreshOffer(node, source).catch((error) => this.#logSourceFailure(node, error));
      source.answeredAt = performance.now();
    });
    await Promise.all(asked);
  }

  async #refreshOffer(node: KnownNode, source: SnapshotSource): Promise<void> {
    const { peers, config, replica } = this.#parts;
    // The first question is for a begun snapshot. A new one must be recent, because members forget their statements.
    const begun = source.download ?? (source.chunks === undefined ? largestDownload(this.#downloads) : undefined);
    const { height, chunks } = await requestSnapshotOffer(
      peers,
      node,
      replica.log,
      begun?.state.height ?? replica.log.head,
    );

    const origin = this.#verifies ? '' : `${chunks}_${node.name}`;
    const findDownload = () => this.#downloads.find((each) => each.state.height === height && each.origin === origin);
    [source.chunks, source.download] = [chunks, findDownload()];
    if (source.download !== undefined) return;

    const state = await requireConfirmedState(peers, height);
    if (findDownload() === undefined) this.#downloads.push(new SnapshotDownload(config.dataDir, state, origin));
    source.download = findDownload();
  }

  /** False if the log no longer continues from the download, or a recovery or a patch has changed its blocks. */
  #isUsable({ state, origin }: SnapshotDownload): boolean {
    const { replica, epochs } = this.#parts;
    const restored = { height: state.height, noted: state.epoch, states: new Map(), floor: 0 };
    const isOvertaken =
      isDroppedByRecovery(state, epochs) || statePauseReason([], restored, epochs.documents) !== undefined;
    if (isOvertaken) return false;

    const hasVerifiedChunks = origin === '';
    return state.height + 1 >= lowestContiguousHeight(replica.log) && hasVerifiedChunks === this.#verifies;
  }

  /** Deletes the downloads that are of no use. Of those that nobody offers, the largest waits for its source. */
  async #deleteUselessDownloads(): Promise<void> {
    const sources = [...this.#sources.values()];
    const unoffered = this.#downloads.filter((each) => !sources.some(({ download }) => download === each));
    const isAbandoned = (each: SnapshotDownload) => unoffered.includes(each) && each !== largestDownload(unoffered);
    for (const useless of this.#downloads.filter((each) => isAbandoned(each) || !this.#isUsable(each))) {
      await useless.clear();
      this.#downloads = this.#downloads.filter((each) => each !== useless);
      for (const source of sources) if (source.download === useless) source.download = undefined;
    }
  }

  #logSourceFailure({ url }: KnownNode, error: unknown): void {
    this.#parts.logger.warn({ url, error: errorMessageOf(error) }, 'no snapshot from this node');
  }
}
