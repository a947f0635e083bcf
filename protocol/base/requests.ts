// Tracks the open requests of a replica that catches up (engine/fetch-scheduler.ts): which peer owes which blocks or
// state chunks, whether a peer may be asked for more, and when an answer is overdue.
//
// Each peer has a window of expected bytes, which follows the delay of its answers (send-window.ts). So a long path is
// kept busy, and a thin uplink keeps room for ordering (LINK-20).
//
// An overdue request may go to another peer, but the first peer's late answer still counts. Otherwise a timeout that is
// too short for a slow link would discard every answer. The deadline also follows the measured answers, as TCP's does
// (RFC 6298). Otherwise a replica whose answers are all slow would repeat its requests, and so make them slower still.
// On a thin link of its own, a replica may have no answer to measure yet. So misses also double the deadline, as
// TCP's backoff does. fetch-scheduler.ts keeps that factor, because blocks and chunks share the link.

import { QUEUE_MS, SendWindow, transferMs } from './send-window.ts';
import type { Millis, ReplicaId } from './types.ts';

/** Open requests to one peer. A peer drops those beyond 32 (engine/budget.ts). */
const PEER_REQUESTS_MAX = 24;
/**
 * An answer shares its uplink with ordering, so it may take this many times as long as on the thinnest uplink alone.
 */
const SHARED_FACTOR = 4;
/** [LINK-21] [PBFT-CU-10] A request is slow if it has taken this many times as long as a measured answer. */
export const SLOW_FACTOR = 2;
/** [LINK-21] Slow answers and misses raise a deadline by at most this factor, because an outage looks like them. */
export const RAISE_FACTOR_MAX = 16;

interface PeerRequests {
  readonly window: SendWindow;
  /** When the peer last answered its oldest request. */
  movedAt: number;
  /** The newest overdue requests. Their answers still count. */
  late: readonly { readonly key: number; readonly sentAt: Millis }[];
  /** How long the peer's last answer took, in ms. Null if it has not answered since its last deadline passed. */
  answerMs: number | null;
}

/** A request is known by its peer and a key: the number of a chunk, or a height. */
export class OpenRequests {
  #sources = new Map<ReplicaId, PeerRequests>();

  /** Returns the keys of the open requests that are not overdue. */
  openKeys(): number[] {
    return [...this.#sources.values()].flatMap(({ window }) => [...window.flights.keys()]);
  }

  /** Returns the peers that owe such a request. */
  busyPeers(): ReplicaId[] {
    return [...this.#sources].flatMap(([peer, { window }]) => (window.flights.size > 0 ? peer : []));
  }

  /** Returns the keys whose answers are taken from this peer: the open ones, oldest first, and then the overdue. */
  keysOwedBy(peer: ReplicaId): number[] {
    const source = this.#sources.get(peer);
    return source === undefined ? [] : [...source.window.flights.keys(), ...source.late.map(({ key }) => key)];
  }

  /** Returns the first of these peers whose window has room, and the size of that window in bytes. */
  firstPeerWithRoom(peers: readonly ReplicaId[]): { peer: ReplicaId; bytesMax: number } | undefined {
    for (const peer of peers) {
      const { room, flights, bytesMax } = this.#requestsTo(peer).window;
      if (room > 0 && flights.size < PEER_REQUESTS_MAX) return { peer, bytesMax };
    }
    return undefined;
  }

  /** True if the peer has answered, and has missed no deadline since. */
  hasAnswered(peer: ReplicaId): boolean {
    return (this.#sources.get(peer)?.answerMs ?? null) !== null;
  }

  /** [PBFT-CU-10] Returns the peers that have answered and owe nothing, the fastest first. */
  idlePeers(): { peer: ReplicaId; answerMs: number }[] {
    return [...this.#sources]
      .flatMap(([peer, { window, answerMs }]) =>
        answerMs === null || window.flights.size > 0 ? [] : { peer, answerMs },
      )
      .sort((a, b) => a.answerMs - b.answerMs);
  }

  /** [PBFT-CU-10] Moves the peers to the end whose last answer was slow, compared with the fastest of these peers. */
  withSlowPeersLast(peers: readonly ReplicaId[]): ReplicaId[] {
    const answerMsOf = (peer: ReplicaId) => this.#sources.get(peer)?.answerMs ?? null;
    const fastestMs = Math.min(...peers.flatMap((peer) => answerMsOf(peer) ?? []));
    const isSlow = (peer: ReplicaId) => (answerMsOf(peer) ?? 0) > SLOW_FACTOR * fastestMs + QUEUE_MS;
    return peers.toSorted((a, b) => Number(isSlow(a)) - Number(isSlow(b)));
  }

  /** @param bytes the expected size of the answer */
  recordSent(peer: ReplicaId, key: number, bytes: number, now: Millis): void {
    const source = this.#requestsTo(peer);
    // A repeated request is timed from its last copy, so that a lost one does not look like a slow answer.
    source.late = source.late.filter((each) => each.key !== key);
    source.window.recordSent(key, bytes, now);
  }

  /** Returns how long the answer took, in ms. Infinity if the request is unknown. */
  recordAnswer(peer: ReplicaId, key: number, now: Millis): number {
    const source = this.#requestsTo(peer);
    const { window } = source;
    const [oldest] = window.flights.keys();
    if (oldest === key) source.movedAt = now;

    const request = window.flights.get(key) ?? source.late.find((each) => each.key === key);
    if (request !== undefined) source.answerMs = now - request.sentAt;
    source.late = source.late.filter((each) => each.key !== key);

    window.recordAck(key, now);
    return now - (request?.sentAt ?? Number.NEGATIVE_INFINITY);
  }

  /**
   * [LINK-21] Returns the peers whose oldest request is past its deadline, and makes all their requests overdue.
   * The deadline is `timeoutMs` plus the time for the answer's bytes, which count as at least `bytesMin`.
   * If `oneHonest` peers have answered slowly, every peer gets more time.
   * @param backoff the factor by which earlier misses have raised the deadline
   */
  expireOverdue(now: Millis, timeoutMs: number, oneHonest: number, bytesMin = 0, backoff = 1): ReplicaId[] {
    const overdue: ReplicaId[] = [];
    const measured = [...this.#sources.values()].map(({ answerMs }) => answerMs ?? 0).sort((a, b) => b - a);
    const slowMs = SLOW_FACTOR * (measured[oneHonest - 1] ?? 0);

    for (const [peer, { window, movedAt, late }] of this.#sources) {
      const [oldest] = window.flights.values();
      if (oldest === undefined) continue;

      const waitedMs = now - Math.max(oldest.sentAt, movedAt);
      const dueMs = timeoutMs + SHARED_FACTOR * transferMs(Math.max(oldest.bytes, bytesMin));
      const deadlineMs = Math.max(backoff * dueMs, Math.min(slowMs, RAISE_FACTOR_MAX * dueMs));
      if (waitedMs < deadlineMs) continue;

      const all = [...late, ...[...window.flights].map(([key, { sentAt }]) => ({ key, sentAt }))];
      this.#sources.set(peer, {
        window: new SendWindow(),
        movedAt,
        late: all.slice(-PEER_REQUESTS_MAX),
        answerMs: null,
      });
      overdue.push(peer);
    }
    return overdue;
  }

  /** Takes no further answer from this peer. */
  cancel(peer: ReplicaId): void {
    this.#sources.delete(peer);
  }

  #requestsTo(peer: ReplicaId): PeerRequests {
    const source = this.#sources.get(peer) ?? { window: new SendWindow(), movedAt: 0, late: [], answerMs: null };
    this.#sources.set(peer, source);
    return source;
  }

  dump() {
    return [...this.#sources].map(([peer, source]) => ({ ...source, peer, window: { ...source.window } }));
  }

  load(sources: ReturnType<OpenRequests['dump']>): void {
    this.#sources = new Map();
    for (const { peer, window, ...rest } of sources)
      this.#sources.set(peer, { ...rest, window: Object.assign(new SendWindow(), window) });
  }
}
