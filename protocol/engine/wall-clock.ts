// The time in blocks. A replica has two clocks, and a type for each: `Millis` is for timers and never leaps; `WallTime` dates blocks, and may be
// wrong for a while. So every status says what its sender's wall clock shows, and a clock that differs from the others' counts for nothing.

import type { Quorums } from '../base/quorum.ts';
import { asWallTime, type Millis, type ReplicaId, type WallTime } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { ClockView } from '../explanation.ts';

/** What a core knows of the clocks. */
export interface Clocks {
  readonly now: Millis;
  /** How far this replica's wall clock is ahead of `now`, in ms; negative: behind it. */
  readonly wallAheadMs: number;
  readonly peers: ReadonlyMap<
    ReplicaId,
    {
      readonly connected: boolean;
      /** The same of the peer's wall clock, as of its last status; null: it has sent none. */
      readonly wallAheadMs: number | null;
    }
  >;
  readonly quorums: Quorums;
  readonly parameters: Parameters;
}

/** What this replica's own wall clock shows: for its status alone. */
export const ownWall = ({ now, wallAheadMs }: Clocks): WallTime => asWallTime(now + wallAheadMs);

/**
 * [BLK-9] The time for blocks: this replica's wall clock, or the median of a quorum's if the two differ by more than a quarter of the drift. Then the
 * clocks of two honest replicas never differ by more than half of the drift, and the other half is left for the way of a proposal.
 */
export function blockClock(clocks: Clocks): WallTime {
  const { now, wallAheadMs, parameters } = clocks;
  const low = medians(clocks)?.[0] ?? wallAheadMs;
  const isOff = Math.abs(wallAheadMs - low) > parameters.timeDriftMsMax / 4;
  return asWallTime(now + (isOff ? low : wallAheadMs));
}

/**
 * How far this replica's wall clock is ahead of the others', in ms; negative: behind. 0 if it lies between the two middle ones: nobody can tell then which
 * half is right. Null: fewer than a quorum are heard.
 */
export function clockOffset(clocks: Clocks): number | null {
  const middle = medians(clocks);
  if (middle === null) return null;
  const [low, high] = middle;
  const { wallAheadMs } = clocks;
  return wallAheadMs < low ? wallAheadMs - low : Math.max(0, wallAheadMs - high);
}

/** The two middle ones of all wall clocks that are known, ahead of `now`; of an odd number it is one. Null: fewer than a quorum. */
function medians(clocks: Clocks): readonly [number, number] | null {
  const known = knownClocks(clocks);
  return known === null ? null : [known[(known.length - 1) >> 1]!, known[known.length >> 1]!]; // there is at least its own
}

/**
 * [BLK-4] The earliest and the latest clock that a voter believes: its own one, and all that remain without the f earliest and the f latest. So f clocks
 * that are wrong, or lie, widen nothing. If more are wrong, two replicas that know different clocks still accept a common time.
 */
function believed(clocks: Clocks): readonly [WallTime, WallTime] {
  const own = blockClock(clocks);
  const known = knownClocks(clocks);
  if (known === null) return [own, own];
  const { now, quorums } = clocks;
  const low = known[quorums.f]!; // a quorum is more than 2 f
  const high = known[known.length - 1 - quorums.f]!;
  return [asWallTime(Math.min(own, now + low)), asWallTime(Math.max(own, now + high))];
}

/** All wall clocks that are known, ahead of `now`, in order. Null: fewer than a quorum. */
function knownClocks({ wallAheadMs, peers, quorums }: Clocks): readonly number[] | null {
  const known = [wallAheadMs];
  for (const peer of peers.values()) if (peer.connected && peer.wallAheadMs !== null) known.push(peer.wallAheadMs);
  return known.length < quorums.quorum ? null : known.sort((a, b) => a - b);
}

/**
 * [BLK-4] By how much a block's time is too far from the clocks, in ms; negative: it is too old. 0: it may be voted for. A chain that is ahead goes on
 * at its own time until the clocks have caught up; one that is not cannot be held back.
 */
export function timeProblem(
  clocks: Clocks,
  time: WallTime,
  { parent, heldUpMs }: { readonly parent: WallTime; readonly heldUpMs: number },
): number {
  const drift = clocks.parameters.timeDriftMsMax;
  const [earliest, latest] = believed(clocks);
  // One that runs back is no matter of clocks: the ledger refuses it.
  if (time < parent) return 0;
  if (time < earliest - drift - heldUpMs) return time - earliest;
  return time > latest + drift && time > parent ? time - latest : 0;
}

/** @param head the time of the last block that is accepted here */
export function explainClock(clocks: Clocks, head: WallTime, misdated: ClockView['misdated'] = null): ClockView {
  const driftMsMax = clocks.parameters.timeDriftMsMax;
  const aheadMs = head - blockClock(clocks);
  return { offMs: clockOffset(clocks), chainAheadMs: aheadMs > driftMsMax ? aheadMs : 0, driftMsMax, misdated };
}
