// Log replication: section 5.3 of the paper. The leader sends missing entries without waiting for replies (progress.ts).

import { asHeight, type Height, plus, type ReplicaId } from '../base/types.ts';
import type { Audience } from '../core.ts';
import type { CrashState } from '../crash/state.ts';
import type { AppendEntries } from '../wire/replica-messages.ts';
import type { EntryLog } from './log.ts';
import type { Progress } from './progress.ts';
import type { RaftState } from './state.ts';

export interface Replicating {
  readonly s: CrashState;
  readonly r: RaftState;
  readonly log: EntryLog;
  readonly progress: Progress;
}

/** Sends the entry that was just appended, in one message for all followers. Each of them has been sent all earlier entries. */
export function replicateLast(leader: Replicating): void {
  const { r, log, progress } = leader;
  const { last } = log;
  const { followers } = progress;
  if (followers.length > 0) sayAppend(leader, followers, asHeight(last - 1), log.at(last) ?? null);
  for (const replica of followers) progress.send(replica, plus.height(last, 1));
  // The message also tells them what is decided.
  r.term.told = r.committed;
}

/** Sends a follower all unsent entries, one per message, without waiting for replies. */
export function replicate(leader: Replicating, to: ReplicaId): void {
  const { log, progress } = leader;
  for (let at = nextFor(leader, to); at <= log.last; at++) sayAppend(leader, to, asHeight(at - 1), log.at(at) ?? null);
  progress.send(to, plus.height(log.last, 1));
}

function nextFor({ log, progress }: Replicating, replica: ReplicaId): number {
  return Math.max(progress.nextOf(replica), log.decided + 1);
}

export function sayAppend({ s, r, log }: Replicating, to: Audience, prev: Height, entry: AppendEntries['entry']): void {
  s.out.say(to, {
    kind: 'append-entries',
    epoch: s.epoch,
    term: r.term.number,
    prev,
    prevTerm: log.termAt(prev),
    decided: r.committed,
    entry,
  });
}
