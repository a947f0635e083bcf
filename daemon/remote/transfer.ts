// Long work that any node can serve: a snapshot, a checkpoint's state, the blocks of a gap, old outcomes.
//
// The rule: a long transfer is checked piece by piece, keeps what it has across connections and restarts, changes its
// source if that is slow, and says how far it is. The caller checks and keeps the pieces. This file chooses the source.
//
// A liar can send only true pieces, and stay just above any fixed least speed. So there is no such speed. The nodes
// take turns instead, and a turn ends early if another node has been much faster.
//
// Invariants:
//   - In a round, each node has one turn. So f slow nodes delay the work by a bounded factor, and cannot stop it.
//   - A turn ends between two pieces, so no piece is fetched twice. Only if the node takes another `answerMs` is its
//     connection cut.
//   - After a missed deadline, the answers and the turns of all nodes get twice the time (client/net/deadline.ts).
//     The late node comes last, so that it cannot use that time before the others.
//   - The pause between rounds doubles while they bring nothing, so trouble makes no traffic.
//
//   await nodes.createTransfer({ what: 'the snapshot', logger }).retryUntilDone(async (turn) => {
//     do turn.recordProgress(await store(await turn.connection.askApp('part', height, next++)));
//     while (next < count && !turn.isTurnOver());
//     return next === count;
//   });

import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../client/net/backoff.ts';
import { AdaptiveDeadline, LATE_MESSAGE } from '../../client/net/deadline.ts';
import type { Logger } from '../ports.ts';
import { type KnownNode, type NodeConnection, nodeIdOf } from './node-connection.ts';

const TURN_MS = 10_000;
const ANSWER_MS = 10_000;
/** A node that is this many times slower than another one gets only this fraction of a turn. */
const SLOW_FACTOR = 4;
const ROUND_BACKOFF = { firstMs: 1_000, maxMs: 30_000 };

/** The nodes among which a transfer chooses. */
export interface TransferSources {
  readonly all: KnownNode[];
  readonly signal: AbortSignal | undefined;
  /** Holds a new connection to the node while `use` runs. */
  withConnection<Result>(
    node: KnownNode,
    use: (line: NodeConnection) => Promise<Result>,
    answerMs?: number,
  ): Promise<Result>;
}

export interface TransferOptions {
  /** Names the work in the log. */
  readonly what: string;
  readonly logger: Pick<Logger, 'info' | 'debug' | 'warn'>;
  /** Returns how far the work is. It is logged after each turn that has brought something. */
  readonly progress?: () => Record<string, unknown>;
  /** The length of a turn, until a deadline is missed. Default: 10 s. */
  readonly turnMs?: number;
  /** The time for each answer, until a deadline is missed. Default: 10 s. */
  readonly answerMs?: number;
  readonly signal?: AbortSignal | undefined;
}

export interface SourceTurn {
  readonly node: KnownNode;
  /** A new connection to the node, which ends with the turn. */
  readonly connection: NodeConnection;
  /** Reports new pieces that were checked and kept, in any one unit. */
  recordProgress(amount: number): void;
  /** True if the attempt should return, because the time is up, the node is slow, or the connection has ended. */
  isTurnOver(): boolean;
}

/** The other node has failed or lied. The message is a code. */
export class SourceFault extends Error {}

/**
 * Takes pieces from one node. Returns true if the whole work is done. A rejection only ends the turn.
 * Any error but a `SourceFault` is this node's own, such as a full disk, and is logged as a warning.
 */
export type Attempt = (turn: SourceTurn) => Promise<boolean>;

/** [NET-8] What a transfer that gives up leaves to the next one of the same work. */
export interface TimeoutHistory {
  /** The time for each answer. */
  readonly deadline: AdaptiveDeadline;
  /** The `nodeIdOf` of each node whose last turn has ended with a miss. */
  readonly lateNodes: Set<string>;
}

export class Transfer {
  /** The number of rounds in a row that have brought nothing. */
  futileRounds = 0;
  /** The length of the next turns, before the deadline's factor. */
  turnMs: number;
  readonly timeoutHistory: TimeoutHistory;
  readonly #nodes: TransferSources;
  readonly #options: TransferOptions;
  /** By `nodeIdOf`: the gain for each millisecond of the node's last turn. */
  readonly #speeds = new Map<string, number>();
  #endedAt = 0;

  constructor(nodes: TransferSources, options: TransferOptions, lateness?: TimeoutHistory) {
    this.#nodes = nodes;
    this.timeoutHistory = lateness ?? {
      deadline: new AdaptiveDeadline(options.answerMs ?? ANSWER_MS),
      lateNodes: new Set(),
    };
    this.turnMs = options.turnMs ?? TURN_MS;
    this.#options = { ...options, signal: options.signal ?? nodes.signal };
  }

  /** The time until the next round is due. A caller of `tryEachSource` waits for this long. */
  get pauseMs(): number {
    if (this.futileRounds === 0) return 0;
    const pauseMs = backoffMs(ROUND_BACKOFF, this.futileRounds - 1);
    return Math.max(0, this.#endedAt + pauseMs - performance.now());
  }

  get #isStopped(): boolean {
    return Boolean(this.#options.signal?.aborted || this.#nodes.signal?.aborted);
  }

  /** Runs rounds, with their pauses. Returns false if it is stopped, or after this many futile rounds in a row. */
  async retryUntilDone(attempt: Attempt, futileRoundsMax = Number.POSITIVE_INFINITY): Promise<boolean> {
    do {
      await sleep(this.pauseMs, null, { signal: this.#options.signal }).catch(() => {});
      if (await this.tryEachSource(attempt)) return true;
    } while (!this.#isStopped && this.futileRounds < futileRoundsMax);
    return false;
  }

  /** Gives each node one turn, the fastest first. Returns true as soon as the work is done. Never rejects. */
  async tryEachSource(attempt: Attempt): Promise<boolean> {
    const { what, logger } = this.#options;
    const { deadline, lateNodes } = this.timeoutHistory;

    const sources = [...this.#nodes.all];
    const ids = new Set(sources.map(nodeIdOf));
    for (const known of [this.#speeds, lateNodes]) for (const id of known.keys()) if (!ids.has(id)) known.delete(id);
    this.futileRounds += 1;

    // Nodes that were not tried, or were fast, are likely to finish the work.
    const speedOf = (node: KnownNode) => this.#speeds.get(nodeIdOf(node)) ?? Number.MAX_VALUE;
    const latenessOf = (node: KnownNode) => Number(lateNodes.has(nodeIdOf(node)));
    sources.push(...sources.splice(0, randomInt(sources.length || 1)));
    sources.sort((a, b) => latenessOf(a) - latenessOf(b) || speedOf(b) - speedOf(a));

    for (const node of sources) {
      if (this.#isStopped) break;
      try {
        if (
          !(await this.#nodes.withConnection(
            node,
            (connection) => this.#runSourceTurn(node, connection, attempt),
            deadline.ms,
          ))
        )
          continue;
        deadline.reset();
        this.futileRounds = 0;
        return true;
      } catch (error) {
        if (error instanceof SourceFault)
          logger.debug({ what, name: node.name, error: error.message }, 'nothing more from this node');
        else if (!this.#isStopped) logger.warn({ what, error: String(error) }, 'a fault of this node stops a fetch');
      }
    }

    this.#endedAt = performance.now();
    return false;
  }

  async #runSourceTurn(node: KnownNode, connection: NodeConnection, attempt: Attempt): Promise<boolean> {
    const { what, logger, progress, signal } = this.#options;
    const { deadline, lateNodes } = this.timeoutHistory;
    const turnMs = this.turnMs * deadline.factor;
    const id = nodeIdOf(node);
    this.#speeds.delete(id);
    lateNodes.delete(id);

    const fastest = Math.max(0, ...this.#speeds.values());
    const startedAt = performance.now();
    let gain = 0;
    const elapsedMs = () => Math.max(1, performance.now() - startedAt);
    const isSlow = () => SLOW_FACTOR * (gain / elapsedMs()) < fastest;
    const isTurnOver = () => !connection.isOpen || elapsedMs() > (isSlow() ? turnMs / SLOW_FACTOR : turnMs);

    let gainedAt = startedAt;
    let longestWaitMs = 0;
    const recordProgress = (amount: number) => {
      gain += amount;
      longestWaitMs = Math.max(longestWaitMs, performance.now() - gainedAt);
      gainedAt = performance.now();
    };

    const closeConnection = () => connection.close();
    const timer = setTimeout(() => connection.close('silent'), turnMs + deadline.ms);
    signal?.addEventListener('abort', closeConnection);
    try {
      return await attempt({ node, connection, isTurnOver, recordProgress });
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', closeConnection);
      this.#speeds.set(id, gain / elapsedMs());
      if (gain > 0) {
        this.futileRounds = 0;
        logger.info({ what, name: node.name, ...progress?.() }, 'fetching from other nodes');
      }

      if (connection.code === 'silent') {
        lateNodes.add(id);
        deadline.recordMiss(this.#nodes.all.length);
        logger.warn({ what, name: node.name, nextDeadlineMs: deadline.ms }, LATE_MESSAGE);
      } else if (gain > 0) deadline.recordSuccess(longestWaitMs);
    }
  }
}
