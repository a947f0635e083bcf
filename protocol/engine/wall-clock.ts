// The time in blocks: which time a proposer writes, and which times a PBFT voter accepts.
//
// A replica has two clocks. `Millis` drives the timers and never jumps. `WallTime` dates blocks, and may be wrong for a
// while. The chain's time never runs back, so one block dated next year would stop that time for a year. Yet one wrong
// clock must not keep its replica from proposing or voting.
//
// So every status carries its sender's wall time. The *quorum's clock* is the latest time that a quorum of the known
// clocks has reached. D is the allowed drift, `timeDriftMsMax`.
//   - A proposer uses its own clock, unless that differs from the quorum's clock by more than D/4 (BLK-9).
//   - A voter accepts a time within D of the clocks that it believes (BLK-4). It believes a time ahead of its own clock
//     only from a quorum.
//
// So fewer than a quorum of wrong clocks cannot move the time ahead. A misdated block gets no vote for now, but it is
// not invalid, and nobody is accused. Decided blocks are never checked against a clock.
//
// Example: of four clocks, one is an hour ahead. The quorum's clock is the third latest, which is a right one. The
// member with the wrong clock sees the difference, and uses the quorum's clock to date and judge blocks.

import type { Quorums } from '../base/quorum.ts';
import { asWallTime, type Millis, type ReplicaId, type WallTime } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { ClockView } from '../explanation.ts';

/** The clocks that a core knows. */
export interface Clocks {
  readonly now: Millis;
  /** How far this replica's wall clock is ahead of `now`, in ms. Negative if behind. */
  readonly wallAheadMs: number;
  readonly peers: ReadonlyMap<
    ReplicaId,
    {
      readonly connected: boolean;
      /** The same offset for the peer, as of its last status. Null if the peer has sent none. */
      readonly wallAheadMs: number | null;
    }
  >;
  readonly quorums: Quorums;
  readonly parameters: Parameters;
}

/** Returns this replica's own wall time. Used only for its status. */
export const ownWallTime = ({ now, wallAheadMs }: Clocks): WallTime => asWallTime(now + wallAheadMs);

/**
 * [BLK-9] Returns the time for blocks: this replica's wall clock, or the quorum's clock if they differ by over a
 * quarter of the drift. So two honest replicas differ by at most half of the drift.
 * The other half covers a proposal's network delay.
 */
export function blockClock(clocks: Clocks): WallTime {
  const { now, wallAheadMs, parameters } = clocks;
  const reached = quorumClockOffset(clocks) ?? wallAheadMs;
  const isOff = Math.abs(wallAheadMs - reached) > parameters.timeDriftMsMax / 4;
  return asWallTime(now + (isOff ? reached : wallAheadMs));
}

/** Returns the highest offset that the clocks of a quorum have reached. Null without a quorum of clocks. */
export const quorumClockOffset = (clocks: Clocks): number | null =>
  knownClockOffsets(clocks)?.at(-clocks.quorums.quorum) ?? null;

/**
 * Returns how far this replica's wall clock is ahead of the others, in ms, or a negative number if behind. Returns 0
 * between the two medians, because either half may be right. Null if fewer than a quorum of clocks are known.
 */
export function clockOffset(clocks: Clocks): number | null {
  const middle = medianClockOffsets(clocks);
  if (middle === null) return null;

  const [low, high] = middle;
  const { wallAheadMs } = clocks;
  return wallAheadMs < low ? wallAheadMs - low : Math.max(0, wallAheadMs - high);
}

/**
 * Returns the lower and upper median of the known clock offsets, which are equal for an odd count.
 * Null without a quorum of clocks.
 */
function medianClockOffsets(clocks: Clocks): readonly [number, number] | null {
  const known = knownClockOffsets(clocks);
  // The list has at least this replica's clock.
  return known === null ? null : [known[(known.length - 1) >> 1]!, known[known.length >> 1]!];
}

/**
 * [BLK-4] Returns the earliest and latest time that a voter trusts. A time cannot be taken back, so the voter trusts a
 * time ahead of its own clock only from a quorum.
 * A quorum's clock that is behind is trusted too, so that blocks go on at the old time.
 */
function trustedTimeRange(clocks: Clocks): readonly [WallTime, WallTime] {
  const own = blockClock(clocks);
  const known = knownClockOffsets(clocks);
  if (known === null) return [own, own];

  const { now, quorums, wallAheadMs } = clocks;
  const low = known.at(-quorums.quorum)!; // a quorum is known
  // If f others confirm the voter's own clock, the voter still trusts it, whatever slow clocks a liar reports.
  const high = Math.min(wallAheadMs, known.at(-quorums.oneHonest)!);
  return [asWallTime(Math.min(own, now + low)), asWallTime(Math.max(own, now + high))];
}

/** Returns the sorted offsets of all known wall clocks from `now`. Null if fewer than a quorum are known. */
function knownClockOffsets({ wallAheadMs, peers, quorums }: Clocks): readonly number[] | null {
  const known = [wallAheadMs];
  for (const peer of peers.values()) if (peer.connected && peer.wallAheadMs !== null) known.push(peer.wallAheadMs);
  return known.length < quorums.quorum ? null : known.sort((a, b) => a - b);
}

/**
 * [BLK-4] Returns 0 if a block's time is acceptable. Otherwise returns its distance from the clocks in ms, negative if
 * too old. A chain that is ahead keeps its own time until the clocks catch up.
 * Otherwise a block's time must keep up with the clocks.
 */
export function blockTimeSkewMs(
  clocks: Clocks,
  time: WallTime,
  { parent, heldUpMs }: { readonly parent: WallTime; readonly heldUpMs: number },
): number {
  const drift = clocks.parameters.timeDriftMsMax;
  const [earliest, latest] = trustedTimeRange(clocks);

  // The chain state refuses a time before the parent's, regardless of the clocks.
  if (time < parent) return 0;

  if (time < earliest - drift - heldUpMs) return time - earliest;
  return time > latest + drift && time > parent ? time - latest : 0;
}

/** Returns the state of the clocks for `synod why`. `head` is the time of the last block that is accepted here. */
export function explainClock(clocks: Clocks, head: WallTime, misdated: ClockView['misdated'] = null): ClockView {
  const driftMsMax = clocks.parameters.timeDriftMsMax;
  const aheadMs = head - blockClock(clocks);
  return { offMs: clockOffset(clocks), chainAheadMs: aheadMs > driftMsMax ? aheadMs : 0, driftMsMax, misdated };
}
