// [DMG-11] Gets the chain's state for a new log that has none, while the node observes with open ports.
//
// The problem. If a lost sector held a part of the state, the old files have no whole checkpoint. The state follows
// from the blocks, but a year of blocks takes days to apply. Any peer has the state, with a certificate.
//
// So the node asks its peers for a checkpoint, again and again. If none has come after REPLAY_DELAY_MS, the node also
// replays its own blocks (storage/damage/replay.ts). The first of the two ways to arrive ends the other.
//
// Invariants:
//   - Only the loop of `repairState` writes. The question to the peers runs beside it, and only returns a state.
//   - A peer's checkpoint counts only if it is near the goal, so no peer can lead the node through old states.
//   - The replay stores its state every few seconds, so a restart loses little, and the status shows the progress.
//
// Example: the segments end at block 16,384, and all peers are down. After 30 s the replay begins. At block 9,000 a
// peer returns, and serves the checkpoint 17,984. The node installs it, and log-healer.ts adds the blocks above.

import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../client/net/backoff.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { FetchedState, Observer, OwnState } from '../../protocol/engine/observer.ts';
import type { Logger } from '../ports.ts';

const REPLAY_DELAY_MS = 30_000;
/** The pauses between the rounds of questions to the peers. */
const ASK_BACKOFF = { firstMs: 500, maxMs: 8_000 };
/** A replay stores its state this often. */
const STORE_MS = 5_000;
/** A peer's stable checkpoint may lag by this many intervals. So few blocks are replayed without a delay. */
const NEAR_INTERVALS = 4;

export interface StateRepairParts {
  /** The height that the state must reach. */
  readonly goal: number;
  readonly observer: Pick<Observer, 'height' | 'document'>;
  readonly logger: Pick<Logger, 'warn' | 'info'>;
  readonly signal: AbortSignal;
  /** Returns null if no node serves a checkpoint above this height. */
  fetchState(above: Height, signal: AbortSignal): Promise<FetchedState | null>;
  /** Begins a replay at the log's head. */
  replayState(): AsyncGenerator<OwnState, void>;
  /** Makes the state the log's head. */
  installState(state: FetchedState | OwnState): Promise<void>;
}

/** Resolves when the log's state has reached the goal, when the replay lacks a block, or on an abort. */
export async function repairState(parts: StateRepairParts, replayDelayMs = REPLAY_DELAY_MS): Promise<void> {
  const { goal, observer, logger } = parts;
  const nearHeight = goal - NEAR_INTERVALS * observer.document.parameters.checkpointInterval;

  if (observer.height < nearHeight) {
    logger.warn({ goal, replayDelayMs }, 'the log has lost its state: asking other nodes for a checkpoint');
    const arrived = new AbortController();
    const signal = AbortSignal.any([parts.signal, arrived.signal]);
    const fetching = fetchUntilServed({ ...parts, signal }, asHeight(nearHeight)).finally(() => arrived.abort());
    // The error is thrown below, after the replay's last write.
    fetching.catch(() => undefined);

    try {
      await sleep(replayDelayMs, null, { signal }).catch(() => undefined);
      if (!signal.aborted) await replayUntilGoal({ ...parts, signal });
      if (!signal.aborted || parts.signal.aborted) return;
    } finally {
      arrived.abort();
    }

    const state = await fetching;
    if (state !== null && state.certificate.height > observer.height) await parts.installState(state);
  }

  if (observer.height < goal) await replayUntilGoal(parts);
}

/** Returns null only after an abort. */
async function fetchUntilServed({ fetchState, signal }: StateRepairParts, above: Height): Promise<FetchedState | null> {
  for (let round = 0; !signal.aborted; round++) {
    const state = await fetchState(above, signal);
    if (state !== null) return state;
    await sleep(backoffMs(ASK_BACKOFF, round), null, { signal }).catch(() => undefined);
  }
  return null;
}

/** Replays up to the first checkpoint at the goal or above. Stores the last state, also after an abort. */
async function replayUntilGoal({ goal, observer, logger, signal, ...parts }: StateRepairParts): Promise<void> {
  logger.warn({ height: observer.height, goal }, 'replaying the stored blocks, until a checkpoint arrives');
  let last: OwnState | undefined;
  let storedAt = performance.now();

  for await (last of parts.replayState()) {
    if (signal.aborted || last.content.height >= goal) break;
    if (performance.now() - storedAt < STORE_MS) continue;

    await parts.installState(last);
    storedAt = performance.now();
    logger.info({ height: observer.height, goal }, 'replaying');
  }

  if (last !== undefined && last.content.height > observer.height) await parts.installState(last);
}
