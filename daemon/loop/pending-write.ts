// Collects the durable parts of all Readys since the last write, so that they share the next write (group commit).
// persister.ts owns the collection, and does the writing.
//
// Log records are never dropped. A waiting pledge may be dropped, for example if its height was decided while the disk
// was slow. That is safe, because the pledge has not been signed, and so no peer has seen it.

import type { Certificate } from '../../protocol/base/certificate.ts';
import type { View } from '../../protocol/base/types.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { OutgoingPledge, Ready } from '../../protocol/core.ts';

export interface PendingWrite {
  records: LogRecord[];
  pledges: OutgoingPledge[];
  lock: Certificate | null;
  lead: View | null;
  readmit: Ready['readmit'];
}

export const emptyPendingWrite = (): PendingWrite => ({
  records: [],
  pledges: [],
  lock: null,
  lead: null,
  readmit: null,
});

/**
 * True if a vote or its precondition waits, so a write must begin now. Records alone can wait:
 * the quorum that prepared them holds them.
 */
export const isUrgent = ({ pledges, lock, lead, readmit }: PendingWrite): boolean =>
  pledges.length > 0 || lead !== null || lock !== null || readmit !== null;

export const isEmpty = (pending: PendingWrite): boolean => pending.records.length === 0 && !isUrgent(pending);

/** How long records may wait to share a write, if no vote depends on them. */
export const LAZY_WRITE_MS_MAX = 20;

/** Adds the durable parts of a Ready. [EPO-12] If the epoch has ended, keeps only the records and drops all pledges. */
export function addToPendingWrite(pending: PendingWrite, ready: Ready): void {
  pending.records.push(...ready.records);
  if (ready.ended !== null) {
    Object.assign(pending, { ...emptyPendingWrite(), records: pending.records });
    return;
  }

  pending.pledges.push(...ready.pledges);
  dropStalePledges(pending, ready);
  pending.lock = ready.lock ?? pending.lock;
  pending.lead = ready.lead ?? pending.lead;
  pending.readmit = ready.readmit ?? pending.readmit;
}

/**
 * Drops pledges that became useless while the disk was slow:
 * for decided heights, past views, or checkpoints below a stable one.
 */
function dropStalePledges(pending: PendingWrite, { deliver, pledges, events }: Ready): void {
  let decided: number = deliver.at(-1)?.block.header.height ?? 0;
  let view = 0;
  let stable = 0;

  for (const { pledge } of pledges) if (pledge.kind === 'view-change') view = Math.max(view, pledge.view);
  for (const event of events) {
    // The replica may skip ahead, into a view that others opened or to a fetched checkpoint.
    if (event.type === 'view-entered') view = Math.max(view, event.view);
    if (event.type === 'checkpoint-installed') decided = Math.max(decided, event.height);
    // The write that an older checkpoint's vote waits for may delete that checkpoint's state.
    if (event.type === 'checkpoint-stable' || event.type === 'checkpoint-installed')
      stable = Math.max(stable, event.height);
  }

  if (decided === 0 && view === 0 && stable === 0) return;

  pending.pledges = pending.pledges.filter(({ pledge }) => {
    if (pledge.kind === 'checkpoint') return pledge.height >= stable;
    if (pledge.kind !== 'prepare' && pledge.kind !== 'commit') return true;
    return pledge.height > decided && pledge.view >= view;
  });
}
