// Leadership transfer: Ongaro's dissertation (2014), section 3.10. It spares the cluster an election timeout before a
// planned stop, or on the operator's command. Each protocol with a leader supplies its part as a `TransferHooks`.
//
// The leader stops proposing, waits until its successor holds all proposals, and tells the successor to start an
// election. If that takes longer than a view timeout, the leader goes on as before. The election follows the usual
// rules, so a transfer cannot break safety.
//
// One thing differs from the dissertation. The leader steps down and reports that in its status, so followers answer
// the successor like any candidate, and no flag in a vote request can unseat a leader. If the message to the successor
// is lost, an election follows without the usual timeout.

import { asReplicaId, type ReplicaId } from '../base/types.ts';
import { trailingBlocksMax } from '../engine/pacing.ts';
import type { CrashState } from './state.ts';
import { recordOwnStepDown } from './step-down.ts';

/** The protocol-specific part of a transfer. */
export interface TransferHooks {
  /** True if `replica` is a suitable leader. */
  mayLead(replica: ReplicaId): boolean;
  /** True if `replica` holds all that this leader has proposed. */
  isCaughtUp(replica: ReplicaId): boolean;
  /** Tells `replica` to start an election, and steps down. */
  transferTo(replica: ReplicaId): void;
}

/**
 * [CFT-H-1] Begins a transfer to the healthy replica that would start an election first. Does nothing if there is none.
 */
export function beginTransfer(s: CrashState, lead: TransferHooks | null): void {
  if (lead === null || s.transfer !== null) return;

  const n = s.members.length;
  for (let distance = 1; distance < n; distance++) {
    const to = asReplicaId((s.self + distance) % n);
    if (!isPeerHealthy(s, to) || !lead.mayLead(to)) continue;
    s.transfer = { to, since: s.now };
    s.out.events.push({ type: 'transferring-leadership', to });
    return;
  }
}

/** [CFT-H-2] Continues the transfer in each step. After T the leader abandons it and proposes again. */
export function maybeFinishTransfer(s: CrashState, lead: TransferHooks | null): void {
  if (s.transfer === null) return;
  const { to, since } = s.transfer;
  const isLate = s.now - since > s.parameters.viewTimeoutMs;
  if (lead !== null && !isLate && !lead.isCaughtUp(to)) return;

  s.transfer = null;
  s.mayPropose = true;
  if (lead === null || isLate) return;
  recordOwnStepDown(s, 'transferred');
  lead.transferTo(to);
}

/** True if the peer is connected, recently active and not far behind, so that it will accept without delay. */
export function isPeerHealthy(s: CrashState, replica: ReplicaId): boolean {
  const { now, peers, parameters, chainState, epoch } = s;
  const { connected, heardAt, status } = peers.get(replica) ?? {};
  if (connected !== true || heardAt == null || status == null || status.epoch !== epoch) return false;
  return now - heardAt <= parameters.viewTimeoutMs && status.height + trailingBlocksMax(s) >= chainState.height;
}
