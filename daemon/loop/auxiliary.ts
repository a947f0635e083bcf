// How an auxiliary of Cheap Paxos changes its epoch. The daemon and the simulator both use these rules.
//
// The problem. A main enters the next epoch by deciding the last block. An auxiliary decides nothing, and must not
// fetch the log. But the next epoch tolerates no failure until the auxiliary is there.
//
//   voting ──the mains have left (CHP-9)──▶ observing ──a checkpoint of the latest epoch (CHP-10)──▶ voting there
//      ▲                                        │
//      └──────────no node serves one────────────┘
//
// The auxiliary's log then has a head, and no block for that head. Such a log must not pass for a pruned one: a main
// that is behind would skip to a checkpoint, although the missing blocks only wait on the disk of another main.
//
// Invariants:
//   - A status only makes the auxiliary ask. The auxiliary leaves its epoch for a verified epoch proof.
//   - A main that has missed the last decision may need the auxiliary's vote to repeat it. So the auxiliary stays for
//     that main, until a node of the later epoch has lived long enough to serve the last blocks.
//   - An auxiliary offers nothing that it has skipped (CHP-11). Its status names no height (engine/state.ts), it serves
//     no such checkpoint (fetch-server.ts), and it calls no such block pruned (gateway/client-connection.ts).
//     The last rule outlasts a change that makes the auxiliary a main.
//
// Example: node-1 is down, and node-0 alone decides blocks 11 to 90. Block 90 ends the epoch. The auxiliary takes the
// checkpoint at 90 from node-0. Then node-0 dies, and node-1 returns at height 10. node-1 hears of no higher block and
// gets no checkpoint, so it waits. When node-0 returns, node-1 fetches all 80 blocks.

import type { MainsPosition } from '../../protocol/core.ts';
import type { EpochMembership, ObserverGoal } from './role.ts';

/** In view timeouts. A node that hangs counts as live for one of them, so this must be more. */
const SPLIT_TIMEOUTS = 2;
/** In view timeouts: how long an auxiliary votes again after it has found no checkpoint. */
const RETURN_TIMEOUTS = 4;

/** [CHP-9] Decides when an auxiliary should leave its epoch. */
export class MainsWatch {
  readonly #viewTimeoutMs: number;
  readonly #staysUntil: number;
  /** Since when a live node has been in a later epoch, without a pause. */
  #aheadSince: number | null = null;

  /** @param options.hasReturned true if the auxiliary votes in an epoch whose end it knows already */
  constructor(options: { readonly viewTimeoutMs: number; readonly hasReturned: boolean; readonly now: number }) {
    this.#viewTimeoutMs = options.viewTimeoutMs;
    this.#staysUntil = options.now + (options.hasReturned ? RETURN_TIMEOUTS * options.viewTimeoutMs : 0);
  }

  /** Records where the mains are now, and returns true if the auxiliary should leave. Call this at each heartbeat. */
  recordAndCheckDue(mains: MainsPosition, now: number): boolean {
    if (mains === 'here' || mains === 'silent') {
      this.#aheadSince = null;
      return false;
    }

    this.#aheadSince ??= now;
    const hasWaited = now - this.#aheadSince >= SPLIT_TIMEOUTS * this.#viewTimeoutMs;
    return now >= this.#staysUntil && (mains === 'ahead' || hasWaited);
  }
}

/** An epoch, and whether it lists this node's name and key as an auxiliary's. */
export type AuxiliaryMembership = EpochMembership & { readonly isAuxiliary: boolean };

/**
 * [CHP-10] True if an observer needs only a checkpoint of the latest epoch, and no block.
 * That holds for an auxiliary of that epoch, and for an auxiliary that only has to learn of its removal.
 */
export function needsOnlyCheckpoint(goal: ObserverGoal, own: AuxiliaryMembership, latest: AuxiliaryMembership) {
  return latest.isMember ? latest.isAuxiliary : own.isAuxiliary && goal !== 'member';
}
