// Remembers why the last leader has stopped leading, for `synod status`, the metrics and the log. No rule of a protocol
// reads this record. It is not durable, and each epoch begins without one.
//
// Only a leader knows why it steps down, and no message carries the reason. So each replica records what it has seen:
//   - The leader records its own reason, and emits the event `stepped-down`.
//   - A follower records how it has lost the leader: the leader fell silent, resigned, or was replaced.
// daemon/inspect/reports/consensus-table.ts shows the record that says most. A crashed leader has none.
//
// A follower can be wrong, because the silence may come from its own connection. So a follower drops its record if the
// same leader is heard again. A leader of Cheap or Fast Paxos that only moves to a new ballot has not stepped down.
//
// Example: node-0 leads term 1, and is cut off. It records `no-majority`, while node-1 and node-2 record `silent`.

import type { Millis, ReplicaId, View } from '../base/types.ts';
import type { EngineState } from '../engine/state.ts';
import type { StepDownReason, StepDownView } from '../explanation.ts';

/** The time for which one replica has led. */
interface Leadership {
  readonly leader: ReplicaId;
  readonly view: View;
  /** Null while the leadership lasts. */
  readonly end: { readonly reason: StepDownReason; readonly at: Millis } | null;
}

/** The last two leaderships that this replica has seen. */
export interface Leaderships {
  latest: Leadership | null;
  previous: Leadership | null;
}

type Host = EngineState & { readonly leaderships: Leaderships };

/** Records why this replica stops leading. Does nothing unless it leads, or is moving to its next ballot. */
export function recordOwnStepDown(s: Host, reason: StepDownReason): void {
  const { latest } = s.leaderships;
  if (latest?.leader !== s.self || latest.end !== null) return;

  endLeadership(s, reason);
  s.out.events.push({ type: 'stepped-down', view: latest.view, reason });
}

/** Records that the leader has asked this replica to take over. */
export const recordTakeOver = (s: Host): void => endLeadership(s, 'transferred');

/** Notes the present leader and its view after each step. `leader` is null if this replica has none. */
export function trackLeader(s: Host, leader: ReplicaId | null, view: View): void {
  const { leaderships } = s;
  const { latest } = leaderships;
  const isLasting = latest !== null && latest.end === null;
  if (leader === null) {
    if (isLasting && latest.leader !== s.self) endLeadership(s, hasResigned(s, latest.leader) ? 'resigned' : 'silent');
    return;
  }
  if (isLasting && latest.view === view) return;

  if (isLasting && latest.leader !== leader) endLeadership(s, 'replaced');

  const hasNeverStopped = latest?.leader === leader && (latest.end === null || latest.end.reason === 'silent');
  if (!hasNeverStopped) leaderships.previous = leaderships.latest;
  leaderships.latest = { leader, view, end: null };
}

/** Returns the end of the last leadership that has ended, or null. */
export function explainLastStepDown({ leaderships: { latest, previous }, now }: Host): StepDownView | null {
  const ended = latest?.end ? latest : previous;
  if (!ended?.end) return null;
  return { leader: ended.leader, view: ended.view, reason: ended.end.reason, msAgo: now - ended.end.at };
}

function endLeadership({ leaderships, now }: Host, reason: StepDownReason): void {
  if (leaderships.latest !== null) leaderships.latest = { ...leaderships.latest, end: { reason, at: now } };
}

/** True if the last status of this peer says that it has no leader. */
const hasResigned = ({ peers }: Host, leader: ReplicaId): boolean => peers.get(leader)?.status?.active === false;
