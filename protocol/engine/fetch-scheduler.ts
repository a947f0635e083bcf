// Chooses what a lagging replica requests, from which peer, and when a request is overdue. catch-up.ts verifies the
// answers, and explains the states of a catch-up. T is the view timeout.
//
// A bug here can slow a catch-up down, or skip blocks by a certified checkpoint. It cannot decide a block or install a
// state: the scheduler sees the chain through read-only types, and cannot look into the answers that it buffers.
//
// A replica that is only a little behind first waits for two heartbeats, because the votes are probably on their way.
// Votes also often arrive before their block, so fetching at once would double the traffic of every loaded cluster
// (attack A6).
//
// Invariants:
//   - A checkpoint leaves a gap in the log, so it is the last resort. The replica takes one only if an honest peer has
//     pruned the next block, or if nobody delivers that block in time (PBFT-CU-7).
//   - A peer that lies or stays silent is skipped for 4 T, and the request goes to another peer.
//   - If an honest peer is among the late ones, each missed deadline doubles. Otherwise repeated requests would choke
//     a thin link. Liars alone can neither raise a deadline nor lower it.
//   - Blocks are decided in order, so one slow range holds up all others. A peer that is idle is therefore asked for
//     that range too: a hedged request (Dean and Barroso, The Tail at Scale, CACM 2013; PBFT-CU-10).
//   - The ranges and chunks in flight are limited for each peer (base/requests.ts), so that the answers do not delay
//     the peer's votes.
//
// A liar could also serve pruned blocks very slowly, and so keep the replica from ever taking a checkpoint. The
// *shortfall* prevents that: it rises with time, and falls with each fetched block. At its limit the replica asks for a
// checkpoint (PBFT-CU-6).

import { toHex } from '../../crypto/bytes.ts';
import { horizonAbove } from '../base/bounds.ts';
import type { Certificate } from '../base/certificate.ts';
import { isAuxiliaryIn, isByzantine } from '../base/modes.ts';
import type { Quorums } from '../base/quorum.ts';
import { OpenRequests, RAISE_FACTOR_MAX, SLOW_FACTOR } from '../base/requests.ts';
import { transferMs } from '../base/send-window.ts';
import { asHeight, type Hash, type Height, type Hex, type Millis, plus, type ReplicaId } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { CoreEvent, Outgoing } from '../core.ts';
import type { CatchUpView } from '../explanation.ts';
import { certifiedBlockBytes, PAYLOAD_BYTES_MAX } from '../wire/codec.ts';
import type { Blocks, FetchBlock, FetchBlocks, FetchCheckpoint, FetchState, Status } from '../wire/replica-messages.ts';
import { type ReadonlyChainState, STATE_CHUNKS } from './chain-state.ts';
import { BUCKET_SESSIONS_MAX, SESSION_BYTES } from './client-sessions.ts';

type Request = FetchBlock | FetchBlocks | FetchCheckpoint | FetchState;

/** The part of a core that catch-up needs to ask for blocks. It gives no write access to the chain. */
export interface RequestHost {
  readonly now: Millis;
  readonly decidedAt: Millis;
  readonly self: ReplicaId;
  readonly parameters: Parameters;
  readonly quorums: Quorums;
  readonly chainState: ReadonlyChainState;
  readonly headCertificate: Certificate | null;
  readonly peers: ReadonlyMap<ReplicaId, { readonly connected: boolean; readonly status: Status | null }>;
  readonly out: { readonly send: { push(message: Outgoing<Request>): unknown } };
}

/** The part of a core that the scheduler uses in a step. It gives no write access to the chain either. */
export interface SchedulerHost extends RequestHost {
  readonly checkpoints: { readonly stableHeight: Height };
  readonly out: RequestHost['out'] & {
    readonly events: { push(event: Extract<CoreEvent, { type: 'catching-up' | 'caught-up' }>): unknown };
  };
}

export interface WantedBlock {
  readonly height: Height;
  readonly hash: Hash;
  readonly holders: readonly ReplicaId[];
  readonly since: Millis;
  /** [LINK-21] True if the block may come without a request. */
  inTransit: boolean;
  rotation: number;
  /** The number of requests that the holders have left unanswered. */
  misses: number;
  /** The last request for this block. */
  lastRequest: { readonly peer: ReplicaId; readonly at: Millis } | null;
}

/** The scheduler's view of a state transfer. It shows neither the checkpoint's digest nor the bytes of a chunk. */
export interface TransferProgress {
  readonly certificate: { readonly height: Height };
  readonly chunks: Pick<ReadonlyMap<number, unknown>, 'has' | 'size'>;
  /** The size of the largest chunk of sessions so far. Null before the first. */
  chunkBytes: number | null;
  /** The peers that left a request unanswered or sent a false chunk, and have sent no true chunk since. */
  readonly silentPeers: Set<ReplicaId>;
}

/** Blocks that are requested, or that have arrived before lower ones. */
interface BlockRange<Answer> {
  readonly to: Height;
  /** When the last request for these blocks has left, or their answer has arrived. */
  at: Millis;
  answer: Answer | null;
}

/** The usable blocks of an answer. */
interface AnswerExtent {
  readonly from: Height;
  readonly count: number;
  /** The mean and the largest size of all blocks in the answer. */
  readonly meanBytes: number;
  readonly largestBytes: number;
}

const WANTS_MAX = 64;
const BLOCKS_PER_REQUEST = 256;
/** Each range may hold a frame in memory. */
const RANGES_MAX = 16;
/** The least size that is expected of a block before the first answer. */
const BLOCK_BYTES_GUESS = 8 << 10;
/** A chunk's proof and frame. */
const CHUNK_OVERHEAD_BYTES = 512;
/**
 * [PBFT-CU-6] After a transfer,
 * a replica that fetches this many times as fast as the chain grows needs no further checkpoint.
 */
const GAIN_FACTOR = 9 / 8;
/** [PBFT-CU-6] At this shortfall the replica asks for a checkpoint instead of blocks. */
const SHORTFALL_MAX = 8;
/** [PBFT-CU-6] A full answer takes this much off the shortfall. */
const REQUESTS_PER_FULL_ANSWER = 4;
/** A peer that has lied or stayed silent is skipped for this many view timeouts. */
const SKIP_TIMEOUTS = 4;
/** [LINK-21] A replica that is only a little behind waits this many heartbeats for the votes, before it asks. */
const VOTES_HEARTBEATS = 2;
/** A request for blocks aims at this part of a frame, because the size of the blocks is only a guess. */
const FRAME_PART = 3 / 4;
/** [PBFT-CU-7] In view timeouts: long enough to ask a skipped peer again. Each faulty peer can waste one more. */
const DELIVERY_TIMEOUTS = 8;

/** `Answer` holds the blocks of a range. The type is a parameter, so that this class can neither make nor change one. */
export class FetchScheduler<Answer> {
  /** Returns the lowest height whose block is still to be fetched. */
  readonly #nextHeightToFetch: (host: RequestHost) => Height;
  #wantedBlocks: Map<Hex, WantedBlock> = new Map();
  /** For each peer, the number of unanswered requests for single blocks since its last answer. */
  #unanswered: Map<ReplicaId, number> = new Map();
  /** Peers that withheld data or lied are skipped until this time. */
  #skippedUntil: Map<ReplicaId, Millis> = new Map();
  /** Since when this replica has lagged at height `at`. */
  #behind: { since: Millis; at: Height } | null = null;
  /** The time of the last progress. Null unless this replica is behind. */
  #progressAt: Millis | null = null;
  /** The open request for a checkpoint. */
  #checkpointRequest: { readonly peer: ReplicaId; readonly at: Millis } | null = null;
  /** [PBFT-CU-3] The peers that were asked for a checkpoint, each once, the most recently asked last. */
  #checkpointSources: readonly ReplicaId[] = [];
  /** By the first height. */
  #ranges: Map<number, BlockRange<Answer>> = new Map();
  #blockRequests = new OpenRequests();
  #chunkRequests = new OpenRequests();
  /** The mean size of the blocks in the last answer. Null before the first answer, and after a doubled deadline. */
  #blockBytes: number | null = null;
  /** [LINK-21] The largest block that this catch-up has fetched. Any request may meet such a block. */
  #largestBytes = 0;
  /** [LINK-21] The factor by which missed deadlines have raised the next ones. */
  #backoff = 1;
  /** The peers that have missed a deadline since their last fast answer. */
  #latePeers: Set<ReplicaId> = new Set();
  /** The head of this replica and of the chain, after a transfer in this catch-up. */
  #installed: { readonly height: Height; readonly trustedHeight: Height } | null = null;
  /** [PBFT-CU-6] The requests for pruned blocks that no answers have made up for. */
  #shortfall = 0;
  #shortfallAt: Millis | null = null;
  /** [PBFT-CU-7] Since when a checkpoint has proved that the block above height `at` exists. */
  #nextBlockProved: { readonly since: Millis; readonly at: Height } | null = null;
  /** Since when peers have reported a stable checkpoint at or below our head whose certificate we lack. */
  #unstableSince: Millis | null = null;
  #isAnnounced = false;
  #rotation = 0;

  constructor(nextHeightToFetch: (host: RequestHost) => Height) {
    this.#nextHeightToFetch = nextHeightToFetch;
  }

  /** True during a long catch-up. */
  get isAnnounced(): boolean {
    return this.#isAnnounced;
  }

  /** True if a range is requested, or waits for lower ones. */
  get hasRanges(): boolean {
    return this.#ranges.size > 0;
  }

  /**
   * [PBFT-NV-4] Requests a block by its hash. `holders` are the replicas that voted for it.
   * [LINK-21] A proposal may be `inTransit`.
   */
  requestBlockByHash(
    host: RequestHost,
    height: Height,
    hash: Hash,
    holders: readonly ReplicaId[],
    inTransit: boolean,
  ): void {
    const key = toHex(hash) as Hex; // toHex of 32 bytes is what Hex means
    const known = this.#wantedBlocks.get(key);
    if (known !== undefined) known.inTransit &&= inTransit;
    if (known !== undefined || this.#wantedBlocks.size >= WANTS_MAX) return;

    this.#wantedBlocks.set(key, {
      height,
      hash,
      holders: holders.filter((r) => r !== host.self),
      since: host.now,
      inTransit,
      rotation: this.#rotation++,
      misses: 0,
      lastRequest: null,
    });
    this.#requestWantedBlocks(host);
  }

  /** True if this answer was requested from this peer. */
  awaitsAnswer(kind: 'blocks' | 'checkpoint-proof', sender: ReplicaId): boolean {
    return kind === 'blocks'
      ? this.#blockRequests.keysOwedBy(sender).length > 0
      : this.#checkpointRequest?.peer === sender;
  }

  awaitsRange(from: number, sender: ReplicaId): boolean {
    return this.#blockRequests.keysOwedBy(sender).includes(from);
  }

  awaitsChunk(chunk: number, sender: ReplicaId): boolean {
    return this.#chunkRequests.keysOwedBy(sender).includes(chunk);
  }

  awaitsBlock(hash: Hash): boolean {
    return this.#wantedBlocks.has(toHex(hash) as Hex); // as above
  }

  /** Ends the request for one block. Returns false for a duplicate, or if the block was never requested. */
  tryEndWant(key: Hex, sender: ReplicaId): boolean {
    if (!this.#wantedBlocks.delete(key)) return false;

    this.#unanswered.delete(sender);
    return true;
  }

  /** Repeats the late requests for single blocks, and skips the peers whose ranges are overdue. */
  enforceDeadlines(host: SchedulerHost): void {
    this.#requestWantedBlocks(host);
    if (this.#latePeers.size > 0 && this.trustedHeight(host) <= host.chainState.height) this.#endBackoff();
    this.#expireRequests(host, this.#blockRequests, this.#largestBytes);
  }

  /** Compares this replica's height with those of its peers, and asks for blocks or a checkpoint if it lags. */
  requestMissing(host: SchedulerHost, awaitsBodies: boolean): void {
    const height = host.chainState.height;
    const goal = this.#targetHeight(host);
    if (goal <= height) return this.#finishCatchUp(host);

    this.#progressAt ??= host.now;
    if (this.#keepOrExpireCheckpointRequest(host)) return;

    const startsNewLag = this.#behind !== null && this.#behind.at < height && !this.#isAnnounced;
    if (this.#behind === null || startsNewLag) this.#behind = { since: host.now, at: height };

    // [LINK-21] Votes usually arrive shortly after the status, and large blocks some time later, so wait for them.
    const isNear = goal <= horizonAbove(height, host.parameters);
    const graceMs = VOTES_HEARTBEATS * host.parameters.heartbeatMs + blockTransitMs(host);
    const awaitsVotes = isNear && host.now - this.#behind.since < graceMs;
    if ((awaitsVotes || awaitsBodies) && !this.#isAnnounced) return;

    this.#requestBlocksOrCheckpoint(host, goal);
  }

  /** [LINK-21] Skips the peers whose answers are overdue, and returns them. */
  #expireRequests(host: SchedulerHost, requests: OpenRequests, bytesMin = 0): ReplicaId[] {
    const { now, parameters, quorums } = host;
    const overdue = requests.expireOverdue(now, parameters.viewTimeoutMs, quorums.oneHonest, bytesMin, this.#backoff);
    for (const peer of overdue) this.#recordMissedDeadline(host, peer);
    return overdue;
  }

  /** [LINK-21] Skips the peer. If an honest peer is among the late ones, also doubles the deadlines. */
  #recordMissedDeadline(host: SchedulerHost, peer: ReplicaId): void {
    this.skipPeer(host, peer);
    this.#latePeers.add(peer);
    if (this.#latePeers.size < host.quorums.oneHonest) return;

    this.#backoff = Math.min(2 * this.#backoff, RAISE_FACTOR_MAX);
    // The next blocks may be far larger than the last ones.
    this.#blockBytes = null;
  }

  #endBackoff(): void {
    this.#backoff = 1;
    this.#latePeers.clear();
  }

  /** [LINK-21] Notes an answer. A fast one excuses only its own peer, because a liar can always send nothing. */
  #recordAnswer(host: SchedulerHost, requests: OpenRequests, peer: ReplicaId, key: number, bytes: number): void {
    const tookMs = requests.recordAnswer(peer, key, host.now);
    if (tookMs > host.parameters.viewTimeoutMs + transferMs(bytes)) return;

    this.#latePeers.delete(peer);
    if (this.#latePeers.size < host.quorums.oneHonest) this.#backoff = 1;
  }

  /** True while a request for a checkpoint is open. After its deadline, ends the request and skips its peer. */
  #keepOrExpireCheckpointRequest(host: SchedulerHost): boolean {
    if (this.#checkpointRequest === null) return false;
    if (host.now - this.#checkpointRequest.at < this.#backoff * host.parameters.viewTimeoutMs) return true;

    this.#recordMissedDeadline(host, this.#checkpointRequest.peer);
    this.#checkpointRequest = null;
    return false;
  }

  /**
   * The highest height that a certificate proves or a peer claims.
   * A liar's claim costs one unanswered request at a time.
   */
  #targetHeight(host: SchedulerHost): Height {
    let goal = host.headCertificate?.height ?? asHeight(0);
    for (const [replica, { status, connected }] of host.peers) {
      const isAhead = connected && status !== null && status.height > goal;
      if (isAhead && !this.#isSkipped(host, replica)) goal = status.height;
    }
    return goal;
  }

  /** Returns the highest height that a certificate proves, or that at least one honest peer claims. */
  trustedHeight(host: RequestHost): Height {
    return asHeight(Math.max(host.headCertificate?.height ?? 0, highestHonestClaim(host, 'height')));
  }

  /** Ends the catch-up, because no usable peer is ahead. */
  #finishCatchUp(host: SchedulerHost): void {
    if (this.#isAnnounced) host.out.events.push({ type: 'caught-up', height: host.chainState.height });
    this.#isAnnounced = false;
    this.#behind = null;
    this.#shortfall = 0;

    // A lagging replica also gets here while it skips all peers that are ahead.
    if (this.#progressAt !== null && this.trustedHeight(host) <= host.chainState.height) this.#progressAt = null;
    this.#installed = null;

    // The sizes of blocks and the state of the links may differ at the next catch-up.
    const hasMeasured = this.#blockBytes !== null || this.#largestBytes > 0;
    if (this.#progressAt === null && hasMeasured && this.#blockRequests.openKeys().length === 0) {
      this.#blockBytes = null;
      this.#largestBytes = 0;
      this.#blockRequests = new OpenRequests();
    }

    this.#maybeFetchStableCertificate(host);
  }

  /**
   * Fetches the certificate of a checkpoint that this replica passed during catch-up, because the window depends on it.
   */
  #maybeFetchStableCertificate(host: SchedulerHost): void {
    if (this.#keepOrExpireCheckpointRequest(host)) return;
    for (const [replica, { status, connected }] of host.peers) {
      if (!connected || status === null || this.#isSkipped(host, replica)) continue;
      const isLearnable = status.stable > host.checkpoints.stableHeight && status.stable <= host.chainState.height;
      if (!isLearnable) continue;

      // The checkpoint votes are probably in transit, so wait one view timeout for them.
      this.#unstableSince ??= host.now;
      if (host.now - this.#unstableSince < host.parameters.viewTimeoutMs) return;

      this.#unstableSince = null;
      return this.#requestCheckpoint(host, replica);
    }
  }

  /** Asks for the next blocks, or for a checkpoint if no peer serves those blocks fast enough. */
  #requestBlocksOrCheckpoint(host: SchedulerHost, goal: Height): void {
    const from = this.#nextHeightToFetch(host);
    const ahead = this.#peersThatDecided(host, from);
    if (ahead.length === 0) return;

    // One peer's claim justifies a request, but not a `catching-up` event.
    const believed = this.trustedHeight(host);
    const isFarBehind = believed - host.chainState.height > 2 * host.parameters.window;
    if (isFarBehind && !this.#isAnnounced) {
      this.#isAnnounced = true;
      host.out.events.push({ type: 'catching-up', from, to: believed });
    }

    // [PBFT-CU-6] The next block is scarce if an honest peer has pruned it, or if nothing has arrived for a long time.
    const isPruned = peersThatPruned(host, from).filter(({ connected }) => connected).length >= host.quorums.oneHonest;
    const isScarce = isPruned || isNextBlockOverdue(host, this.#progressAt ?? host.now);
    if (!isScarce) this.#shortfall = 0;

    const isAsked = this.#findRangeStart(from) !== undefined;
    const isServed = isAsked || ahead.some((peer) => retainsBlock(host, peer, from));
    if (isServed && this.#shortfall < SHORTFALL_MAX) {
      const hasAsked = this.#requestBlocks(host, goal);
      this.#hedgeSlowRequests(host);
      if (hasAsked && isScarce) this.#updateShortfall(host, believed);
    } else if (!isAsked) {
      // [PBFT-CU-3] No peer serves the next blocks, or only too slowly, so fetch a checkpoint.
      this.#shortfall = Math.max(0, this.#shortfall - 1);
      this.#shortfallAt = null;
      this.#isAnnounced ||= this.mayTakeCheckpoint(host);

      // The peers take turns, because a liar can waste a transfer without ever being skipped.
      const lastTurn = (peer: ReplicaId): number => this.#checkpointSources.indexOf(peer);
      const candidates = rotated(ahead, this.#rotation++).sort((a, b) => lastTurn(a) - lastTurn(b));
      this.#requestCheckpoint(host, candidates[0]!); // `ahead` is not empty
    }
  }

  /**
   * [PBFT-CU-3] From a doubling of the deadlines until the next blocks, puts the least recently skipped peer first.
   * The rotation alone could leave one peer out for ever, because each skip changes the list that rotates.
   */
  #rankPeersAfterMiss(peers: readonly ReplicaId[]): readonly ReplicaId[] {
    if (this.#backoff === 1 || this.#blockBytes !== null) return peers;

    const skippedUntil = (peer: ReplicaId): number => this.#skippedUntil.get(peer) ?? 0;
    return [...peers].sort((a, b) => skippedUntil(a) - skippedUntil(b));
  }

  /** Returns the first height of a range that holds this height. */
  #findRangeStart(height: number): number | undefined {
    return [...this.#ranges].find(([first, { to }]) => first <= height && height <= to)?.[0];
  }

  /** Returns the usable peers that have decided this height. */
  #peersThatDecided(host: SchedulerHost, height: number): ReplicaId[] {
    const { headCertificate: head } = host;
    const signers = head !== null && head.height >= height ? head.signatures.map(({ replica }) => replica) : [];

    return [...host.peers].flatMap(([peer, { connected, status }]) => {
      const hasDecided = (status?.height ?? 0) >= height || signers.includes(peer);
      return connected && hasDecided && !this.#isSkipped(host, peer) ? peer : [];
    });
  }

  /**
   * [PBFT-CU-6] Adds 1 to the shortfall, at most once in a view timeout. Clears it instead if this replica has gained
   * on the chain since its last checkpoint.
   */
  #updateShortfall(host: SchedulerHost, believed: Height): void {
    if (this.#shortfallAt !== null && host.now - this.#shortfallAt < host.parameters.viewTimeoutMs) return;
    this.#shortfallAt = host.now;

    const installed = this.#installed;
    const isGaining =
      installed !== null &&
      host.chainState.height - installed.height > GAIN_FACTOR * (believed - installed.trustedHeight);
    this.#shortfall = isGaining ? 0 : this.#shortfall + 1;
  }

  /**
   * [PBFT-CU-8] Requests the lowest missing ranges, as far as the peers' windows allow. Returns true if it has asked.
   */
  #requestBlocks(host: SchedulerHost, goal: Height): boolean {
    const blockBytes = this.#expectedBlockBytes(host);
    const next: number = this.#nextHeightToFetch(host);
    const rangesBefore = this.#ranges.size;

    // [LINK-21] A miss may mean large blocks on a thin link. So until the next answer, a request is for one block.
    const isProbing = this.#blockBytes === null && this.#latePeers.size > 0;
    const hasDoubled = this.#backoff > 1;
    const isRecent = ({ at }: BlockRange<Answer>) => host.now - at < host.parameters.viewTimeoutMs;

    for (let from = next; from <= goal; from = this.#ranges.get(from)!.to + 1) {
      from = this.#findRangeStart(from) ?? from;
      if (this.#ranges.has(from)) continue;

      // The first answer tells the size of the blocks. Until then, one more peer is asked in each view timeout,
      // unless the deadline has doubled.
      const awaitsFirst = this.#blockBytes === null && (hasDoubled || [...this.#ranges.values()].some(isRecent));
      if (from > next && (awaitsFirst || this.#ranges.size >= RANGES_MAX)) break;

      // Only trusted peers are ranked by speed: a near liar could attract all requests, and answer each with one block.
      const inTurn = this.#rankPeersAfterMiss(rotated(this.#peersServing(host, from), this.#rotation));
      const arePeersTrusted = !isByzantine(host.chainState.document.protocol);
      const candidates = arePeersTrusted ? this.#blockRequests.withSlowPeersLast(inTurn) : inTurn; // PBFT-CU-10
      const source = this.#blockRequests.firstPeerWithRoom(candidates);
      if (source === undefined) break;

      const bytes = Math.min(source.bytesMax / 2, FRAME_PART * PAYLOAD_BYTES_MAX);
      const count = isProbing ? 1 : Math.max(1, Math.min(BLOCKS_PER_REQUEST, Math.floor(bytes / blockBytes)));
      // A short range at the end needs no request, because those blocks come with the answer before them.
      const isShortTail = from > next && goal - from + 1 < Math.min(count, host.parameters.window);
      if (isShortTail) break;

      this.#rotation += 1;
      // The request reaches beyond the goal, because the chain grows while the request travels.
      const laterStarts = [...this.#ranges.keys()].filter((first) => first > from);
      const to = asHeight(Math.min(from + count, ...laterStarts) - 1);
      this.#ranges.set(from, { to: asHeight(Math.min(to, goal)), at: host.now, answer: null });
      this.#requestRange(host, source.peer, asHeight(from), to);
    }

    return this.#ranges.size > rangesBefore;
  }

  /** [PBFT-CU-10] Repeats slow requests at peers that are idle, the lowest range first. */
  #hedgeSlowRequests(host: SchedulerHost): void {
    const idle = this.#blockRequests.idlePeers();
    if (idle.length === 0) return;

    for (const [from, range] of this.#sortedRanges()) {
      const waitedMs = host.now - range.at;
      if (range.answer !== null || waitedMs < host.parameters.viewTimeoutMs) continue;

      const serving = this.#peersServing(host, from);
      const faster = idle.filter(({ peer, answerMs }) => serving.includes(peer) && waitedMs >= SLOW_FACTOR * answerMs);
      const source = this.#blockRequests.firstPeerWithRoom(faster.map(({ peer }) => peer));
      if (source === undefined) continue;

      range.at = host.now;
      this.#requestRange(host, source.peer, asHeight(from), range.to);
    }
  }

  #sortedRanges(): [from: number, range: BlockRange<Answer>][] {
    return [...this.#ranges].sort(([a], [b]) => a - b);
  }

  #requestRange(host: SchedulerHost, peer: ReplicaId, from: Height, to: Height): void {
    this.#blockRequests.recordSent(peer, from, (to - from + 1) * this.#expectedBlockBytes(host), host.now);
    host.out.send.push({ to: peer, message: { kind: 'fetch-blocks', from, to } });
  }

  #expectedBlockBytes(host: SchedulerHost): number {
    return this.#blockBytes ?? Math.max(BLOCK_BYTES_GUESS, host.chainState.head.header.payloadBytes);
  }

  /** Returns the usable peers that have decided this height, and have not pruned it. */
  #peersServing(host: SchedulerHost, height: number): ReplicaId[] {
    return this.#peersThatDecided(host, height).filter((peer) => retainsBlock(host, peer, height));
  }

  /** [PBFT-CU-7] True if this replica may skip its next block, and take a checkpoint instead. */
  mayTakeCheckpoint(host: SchedulerHost): boolean {
    // A peer's statement counts after its connection has closed, so that a transfer is not lost.
    const { height } = host.chainState;
    if (peersThatPruned(host, height + 1).length >= host.quorums.oneHonest) return true;

    // Otherwise a checkpoint must have proved that the block exists, and nobody has delivered the block in time.
    return this.#nextBlockProved?.at === height && isNextBlockOverdue(host, this.#nextBlockProved.since);
  }

  #requestCheckpoint(host: SchedulerHost, peer: ReplicaId): void {
    this.#checkpointRequest = { peer, at: host.now };
    this.#checkpointSources = [...this.#checkpointSources.filter((other) => other !== peer), peer];
    host.out.send.push({ to: peer, message: { kind: 'fetch-checkpoint' } });
  }

  /**
   * Ends the request for the range that begins at `first`, or the oldest request if the answer is empty.
   * Returns false if the peer owes no such answer.
   */
  tryEndRangeRequest(host: SchedulerHost, peer: ReplicaId, first: Height | undefined, bytes: number): boolean {
    const owed = this.#blockRequests.keysOwedBy(peer);
    // [PBFT-CU-8] [PBFT-B-3] Other blocks may answer a request that has expired, or one from before a restart.
    // If they made this replica skip the peer, its open requests would bring more such answers, without an end.
    const from = first === undefined ? owed[0] : owed.find((key) => key === first);
    if (from === undefined) return false;

    this.#recordAnswer(host, this.#blockRequests, peer, from, bytes);
    return true;
  }

  /** Keeps an answer until the blocks below it have arrived, if there is room. */
  bufferAnswer(host: SchedulerHost, { from, count, meanBytes, largestBytes }: AnswerExtent, answer: Answer): void {
    this.#blockBytes = meanBytes;
    this.#largestBytes = Math.max(this.#largestBytes, largestBytes);

    // An overdue answer has no range. It is kept all the same, because a second request may be just as slow.
    const hasRoom =
      this.#ranges.has(from) || from <= this.#nextHeightToFetch(host) || this.#ranges.size < 2 * RANGES_MAX;
    if (hasRoom) this.#ranges.set(from, { to: asHeight(from + count - 1), at: host.now, answer });
  }

  /** Passes on the answers that follow the head, and forgets the ranges that are decided or no longer requested. */
  drainDueAnswers(host: SchedulerHost, decide: (answer: Answer) => void): void {
    const requested = this.#blockRequests.openKeys();

    for (const [from, { to, answer }] of this.#sortedRanges()) {
      const next = this.#nextHeightToFetch(host);
      if (answer !== null && from <= next) {
        decide(answer);
        this.#ranges.delete(from);
        continue;
      }

      const isPending = to >= next && (answer !== null || requested.includes(from));
      if (!isPending) this.#ranges.delete(from);
    }
  }

  /** Notes the progress that a block brings, if the block extends the chain. */
  recordFetchedBlock(host: SchedulerHost, fetched: Blocks['blocks'][number]): void {
    // Each block lowers the shortfall by its share of a full answer (PBFT-CU-6).
    if (this.#shortfall > 0) {
      const share = Math.max(1 / BLOCKS_PER_REQUEST, certifiedBlockBytes(fetched) / PAYLOAD_BYTES_MAX);
      this.#shortfall = Math.max(0, this.#shortfall - share * REQUESTS_PER_FULL_ANSWER);
    }

    this.#progressAt = host.now;
  }

  /** Ends the request for a checkpoint. Returns false if this peer was not asked. */
  tryEndCheckpointRequest(peer: ReplicaId): boolean {
    if (this.#checkpointRequest?.peer !== peer) return false;

    this.#checkpointRequest = null;
    return true;
  }

  skipPeerIfBehind(host: SchedulerHost, peer: ReplicaId): void {
    if (this.#targetHeight(host) > host.chainState.height) this.skipPeer(host, peer);
  }

  /** Returns true if the state of this checkpoint above the head is to be fetched. Otherwise skips its sender. */
  tryBeginTransfer(host: SchedulerHost, peer: ReplicaId, height: Height): boolean {
    // The checkpoint proves that the next block exists, so the deadline for that block begins (PBFT-CU-7).
    if (this.#nextBlockProved?.at !== host.chainState.height)
      this.#nextBlockProved = { since: host.now, at: host.chainState.height };

    // [PBFT-CU-5] An old checkpoint is refused, because only the sender might still have its state.
    const isOutdated = height + host.parameters.checkpointInterval < highestHonestClaim(host, 'stable');
    if (!this.mayTakeCheckpoint(host) || isOutdated) {
      this.skipPeer(host, peer);
      return false;
    }

    this.#chunkRequests = new OpenRequests();
    return true;
  }

  /** [PBFT-CU-3] Requests the missing chunks of the state, several at a time and spread over the peers. */
  requestChunks(host: SchedulerHost, transfer: TransferProgress): 'fetching' | 'dropped' {
    for (const peer of this.#expireRequests(host, this.#chunkRequests)) transfer.silentPeers.add(peer);

    // [CHP-11] An auxiliary does not have the state, so a request to it would only wait for its deadline.
    const isSource = (id: ReplicaId) => !this.#isSkipped(host, id) && !isAuxiliaryIn(host.chainState.document, id);
    const peers = [...host.peers].flatMap(([id, { connected }]) => (connected && isSource(id) ? id : []));
    const asked = new Set(this.#chunkRequests.openKeys());
    if (peers.every((peer) => transfer.silentPeers.has(peer))) {
      if (asked.size > 0) return 'fetching';
      this.#dropTransfer(host);
      return 'dropped';
    }

    // The buckets of sessions have similar sizes. Chunk 0 tells nothing about them, so it comes last.
    const bytes = (transfer.chunkBytes ?? BUCKET_SESSIONS_MAX * SESSION_BYTES) + CHUNK_OVERHEAD_BYTES;
    for (let chunk = STATE_CHUNKS - 1; chunk >= 0; chunk--) {
      if (transfer.chunks.has(chunk) || asked.has(chunk)) continue;

      // A silent peer is tried with one chunk at a time.
      const busy = this.#chunkRequests.busyPeers();
      const usable = peers.filter((peer) => !transfer.silentPeers.has(peer) || !busy.includes(peer));
      const source = this.#chunkRequests.firstPeerWithRoom(this.#rankChunkSources(transfer, rotated(usable, chunk)));
      if (source === undefined) break;

      this.#chunkRequests.recordSent(source.peer, chunk, bytes, host.now);
      host.out.send.push({
        to: source.peer,
        message: { kind: 'fetch-state', height: transfer.certificate.height, chunk },
      });
    }
    return 'fetching';
  }

  /**
   * [PBFT-CU-5] Gives up a checkpoint that perhaps no peer has any more. A liar may have chosen that checkpoint, so the
   * missed chunks prove nothing about the other peers. After one view timeout, all peers are equally usable again.
   */
  #dropTransfer(host: SchedulerHost): void {
    const retryAt = plus.millis(host.now, host.parameters.viewTimeoutMs);
    for (const peer of host.peers.keys()) this.#skippedUntil.set(peer, retryAt);
  }

  /**
   * [PBFT-CU-3] After a miss, puts the peers that deliver first, and the silent ones last.
   * A deadline can outlast a skip, so two silent peers could otherwise get the last chunk in turns for ever.
   */
  #rankChunkSources({ silentPeers }: TransferProgress, peers: readonly ReplicaId[]): readonly ReplicaId[] {
    if (silentPeers.size === 0) return peers;

    const rank = (peer: ReplicaId): number =>
      Number(silentPeers.has(peer)) - Number(this.#chunkRequests.hasAnswered(peer));
    return [...peers].sort((a, b) => rank(a) - rank(b));
  }

  endChunkRequest(host: SchedulerHost, peer: ReplicaId, chunk: number, bytes: number): void {
    this.#recordAnswer(host, this.#chunkRequests, peer, chunk, bytes);
  }

  recordFalseChunk(host: SchedulerHost, transfer: TransferProgress, peer: ReplicaId): void {
    this.skipPeer(host, peer);
    // Move this peer's other requests to other peers, so that a liar costs one chunk.
    // A peer that is only late may still deliver.
    this.#chunkRequests.cancel(peer);
    transfer.silentPeers.add(peer);
  }

  recordTrueChunk(host: SchedulerHost, transfer: TransferProgress, peer: ReplicaId, bytes: number): void {
    transfer.chunkBytes = Math.max(transfer.chunkBytes ?? 0, bytes);
    transfer.silentPeers.delete(peer);
    this.#progressAt = host.now;
  }

  endTransfer(transfer: TransferProgress): void {
    // A liar may have chosen a checkpoint that only it still has, and must not choose the next one too (PBFT-CU-5).
    for (const peer of transfer.silentPeers) this.#skippedUntil.delete(peer);
  }

  /** Notes that the state of the checkpoint at this height is the new head. */
  recordInstalled(host: SchedulerHost, height: Height): void {
    this.#shortfall = 0;
    this.#installed = { height, trustedHeight: this.trustedHeight(host) };
  }

  /** Returns the open requests and the time of the last progress. Null unless this replica is behind. */
  explain(host: RequestHost, transfer: TransferProgress | null): CatchUpView | null {
    if (this.#progressAt === null) return null;

    const asked = [
      this.#checkpointRequest?.peer,
      ...(transfer === null ? this.#blockRequests : this.#chunkRequests).busyPeers(),
    ];
    return {
      since: this.#progressAt,
      what: transfer === null ? this.#fetching : 'state',
      asked: [...new Set(asked)].filter((peer) => peer !== undefined),
      skipped: [...this.#skippedUntil.keys()].filter((peer) => this.#isSkipped(host, peer)),
      chunks: transfer === null ? null : { have: transfer.chunks.size, need: STATE_CHUNKS },
    };
  }

  get #fetching(): 'blocks' | 'checkpoint' {
    return this.#checkpointRequest === null ? 'blocks' : 'checkpoint';
  }

  /** Returns the blocks that are requested by hash. */
  wantedBlocks(): readonly Pick<WantedBlock, 'height' | 'hash' | 'holders' | 'since'>[] {
    return [...this.#wantedBlocks.values()];
  }

  /** Requests each block that is wanted by hash, and asks another holder if the answer is late. */
  #requestWantedBlocks(host: RequestHost): void {
    // [LINK-21] Ranges will bring these blocks, or the lower ones that they need.
    const isFetching = this.#ranges.size > 0 && highestHonestClaim(host, 'height') > host.chainState.height;

    for (const [key, want] of this.#wantedBlocks) {
      if (want.height <= host.chainState.height || want.holders.length === 0) {
        this.#wantedBlocks.delete(key);
        continue;
      }

      if (isFetching) continue;
      const mayStillArrive = want.inTransit && host.now - Math.max(want.since, host.decidedAt) < blockTransitMs(host);
      if (mayStillArrive) continue;

      if (want.lastRequest !== null) {
        const { peer, at } = want.lastRequest;
        if (host.now - at < this.#wantTimeoutMs(host, peer)) continue;
        this.#unanswered.set(peer, (this.#unanswered.get(peer) ?? 0) + 1);
        want.misses += 1;
      }

      const peer = this.#pickHolder(want);
      want.lastRequest = { peer, at: host.now };
      const message = { kind: 'fetch-block', height: want.height, hash: want.hash } as const;
      host.out.send.push({ to: peer, message });
      if (want.misses >= want.holders.length) host.out.send.push({ to: pickFallbackSource(host, want), message });
    }
  }

  /**
   * [LINK-21] Returns how long the peer may take to send a wanted block.
   * The block is probably as large as the last one, and waits behind the others that this peer owes.
   */
  #wantTimeoutMs({ chainState, parameters }: RequestHost, peer: ReplicaId): number {
    const owedBlocks = [...this.#wantedBlocks.values()].filter(({ lastRequest }) => lastRequest?.peer === peer).length;
    const bytes = Math.min(PAYLOAD_BYTES_MAX, owedBlocks * chainState.head.header.payloadBytes);
    return parameters.viewTimeoutMs / 2 + Math.floor(transferMs(bytes));
  }

  /** [LIVE-1] Returns the holder with the fewest unanswered requests. Holders with equally many rotate. */
  #pickHolder(want: WantedBlock): ReplicaId {
    const holders = rotated(want.holders, want.rotation++);
    const unanswered = (peer: ReplicaId): number => this.#unanswered.get(peer) ?? 0;
    return holders.reduce((best, peer) => (unanswered(peer) < unanswered(best) ? peer : best));
  }

  skipPeer(host: SchedulerHost, peer: ReplicaId): void {
    this.#skippedUntil.set(peer, plus.millis(host.now, SKIP_TIMEOUTS * host.parameters.viewTimeoutMs));
  }

  #isSkipped(host: RequestHost, peer: ReplicaId): boolean {
    return (this.#skippedUntil.get(peer) ?? 0) > host.now;
  }

  dump() {
    return {
      wants: this.#wantedBlocks,
      unanswered: this.#unanswered,
      skippedUntil: this.#skippedUntil,
      behind: this.#behind,
      gainedAt: this.#progressAt,
      request: this.#checkpointRequest,
      checkpointSources: this.#checkpointSources,
      ranges: this.#ranges,
      blockRequests: this.#blockRequests.dump(),
      chunkRequests: this.#chunkRequests.dump(),
      blockBytes: this.#blockBytes,
      largestBytes: this.#largestBytes,
      backoff: this.#backoff,
      latePeers: this.#latePeers,
      installed: this.#installed,
      shortfallAt: this.#shortfallAt,
      shortfall: this.#shortfall,
      owed: this.#nextBlockProved,
      unstableSince: this.#unstableSince,
      announced: this.#isAnnounced,
      rotation: this.#rotation,
    };
  }

  load(fields: ReturnType<FetchScheduler<Answer>['dump']>): void {
    this.#wantedBlocks = fields.wants;
    this.#unanswered = fields.unanswered;
    this.#skippedUntil = fields.skippedUntil;
    this.#behind = fields.behind;
    this.#progressAt = fields.gainedAt;
    this.#checkpointRequest = fields.request;
    this.#checkpointSources = fields.checkpointSources;
    this.#ranges = fields.ranges;
    this.#blockRequests.load(fields.blockRequests);
    this.#chunkRequests.load(fields.chunkRequests);
    this.#blockBytes = fields.blockBytes;
    this.#largestBytes = fields.largestBytes;
    this.#backoff = fields.backoff;
    this.#latePeers = fields.latePeers;
    this.#installed = fields.installed;
    this.#shortfallAt = fields.shortfallAt;
    this.#shortfall = fields.shortfall;
    this.#nextBlockProved = fields.owed;
    this.#unstableSince = fields.unstableSince;
    this.#isAnnounced = fields.announced;
    this.#rotation = fields.rotation;
  }
}

/**
 * [LIVE-1] Returns a replica that is not a known holder, a different one after each miss, and this replica first.
 * A damaged disk can take a block from all honest voters, and a rebuilt log stores blocks that its core does not know.
 */
function pickFallbackSource({ self, peers }: RequestHost, { holders, misses }: WantedBlock): ReplicaId {
  const others = [self, ...peers.keys()].filter((replica) => !holders.includes(replica));
  return others[(misses - holders.length) % others.length]!; // `holders` never has this replica
}

function rotated(peers: readonly ReplicaId[], rotation: number): ReplicaId[] {
  const first = rotation % peers.length;
  return [...peers.slice(first), ...peers.slice(0, first)];
}

/** Returns the peers that have said that they have pruned this block. [CHP-11] An auxiliary does not count. */
const peersThatPruned = ({ peers, chainState: { document } }: SchedulerHost, height: number) =>
  [...peers].flatMap(([id, peer]) => ((peer.status?.lowest ?? 0) > height && !isAuxiliaryIn(document, id) ? peer : []));

/** True unless the peer has said that it has pruned this block. */
const retainsBlock = ({ peers }: SchedulerHost, peer: ReplicaId, height: number): boolean =>
  (peers.get(peer)?.status?.lowest ?? 0) <= height;

/**
 * [LINK-21] Returns how long the copies of a block like the last one take on the thinnest uplink, in ms.
 * At most half a view timeout.
 */
const blockTransitMs = ({ peers, chainState, parameters }: RequestHost): number =>
  Math.floor(Math.min(parameters.viewTimeoutMs / 2, transferMs(peers.size * chainState.head.header.payloadBytes)));

/** True if a peer that has the next block would have delivered it by now. */
const isNextBlockOverdue = ({ now, quorums, parameters }: SchedulerHost, since: Millis): boolean =>
  now - since >= (DELIVERY_TIMEOUTS + quorums.f) * parameters.viewTimeoutMs;

/** Returns the highest value that the status of at least one honest, connected peer reaches. */
function highestHonestClaim({ peers, quorums }: RequestHost, field: 'height' | 'stable'): number {
  const claims = [...peers.values()].map(({ status, connected }) => (connected && status !== null ? status[field] : 0));
  return claims.sort((a, b) => b - a)[quorums.oneHonest - 1] ?? 0;
}
