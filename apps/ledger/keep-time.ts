// Moves the time of a quiet chain on. An application knows only the time of its blocks, and a quiet chain has no
// blocks, so nothing would happen at a deadline. `keepTime` submits a tick (a no-op transaction) when the quorum's
// clock says that something is due. That clock only causes a block; the state depends on the block's agreed time alone.

import { setTimeout as pause } from 'node:timers/promises';
import type { AppNode } from '../../hosting/contract/application.ts';

const POLL_MS = 50;

/** Add this to the time of an empty block. Members then tick at different moments, and the first tick serves all. */
export const IDLE_LAG_MS = 700 * Math.random();

/**
 * Returns the time that a quorum of the members' clocks has reached, in ms since 1970. Returns null until the node has
 * heard a quorum. Use this clock to decide when to tick or submit. The result of a block must never depend on it.
 */
export function quorumTime(node: AppNode): number | null {
  // biome-ignore lint/plugin: only a stand-in for a node has no clock, and it dates its blocks on this host
  return node.time ? node.time() : Date.now();
}

/**
 * Submits a tick whenever the time `dueAt`, in ms, has passed. The primary's clock may be behind, so one tick
 * may not be enough.
 * The next tick waits until `height` shows that the last one is executed. Otherwise an application that lags would make
 * more work for all members.
 * Runs for ever. A refused tick is tried again, so the promise rejects only if `now` throws.
 */
export async function keepTime(node: AppNode, now: () => { height: number; dueAt: number }): Promise<never> {
  for (let ticked = 0; ;) {
    const { height, dueAt } = now();
    const ms = height < ticked ? POLL_MS : dueAt - (quorumTime(node) ?? 0);
    if (ms < 0) ticked = await node.tick().catch(() => pause(1_000, 0));
    await pause(ms < 0 ? 2 * POLL_MS : Math.min(ms + 2, POLL_MS));
  }
}
