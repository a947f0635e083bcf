// The lies of an attack about the reports in a status (protocol/pbft/broadcast.ts). liars.ts decides who tells which
// lie to whom. The adversary sees each batch as it leaves its owner, so it can name a batch before it could hold it.
//
//   claim-lack               it wants the batches of the victims' lanes from everybody, and never holds them
//   claim-held, claim-passed it holds or has passed each batch at once
//   want-new, want-old       it wants each batch at once, or `ms` later, when the batch may be decided
//   invent                   it holds, has passed and wants batches that do not exist
//   report-nothing           its statuses have no report
//   report-late              it reports each batch `ms` late
//   never-pass               it holds batches, and passes none
//   claim-full               its uplink is full
//   want-compact-blocks, want-view it lacks the primary's compact blocks, or the new-view

import { native } from '../../../crypto/native.ts';
import { asReplicaId } from '../../../protocol/base/types.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import { NAME_BYTES, NAMES_MAX } from '../../../protocol/wire/limits.ts';
import type { BatchName, BundleBatch, LaneReport, Status } from '../../../protocol/wire/replica-messages.ts';
import type { Cluster } from '../world/cluster.ts';
import type { Lie } from './attack.ts';

const NO_REPORT: LaneReport = {
  held: [],
  passed: [],
  wanted: [],
  wasFull: false,
  lacksCompactBlocks: false,
  newViewFrom: null,
};
/** A report has one invented name for this many of the lie's bytes. */
const BYTES_PER_INVENTION = 2_000;

const joined = (a: readonly BatchName[], b: readonly BatchName[]) => [...new Set([...a, ...b])].slice(0, NAMES_MAX);

export class FalseReports {
  readonly #cluster: Cluster;
  readonly #seen = new WeakSet<BundleBatch>();
  readonly #owners = new Map<BatchName, number>();
  /** All batches of the trial, oldest first, and how many of them each lie has named on each connection. */
  readonly #batches: { readonly name: BatchName; readonly at: number }[] = [];
  readonly #named = new Map<string, number>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Notes a batch that leaves a member. A relay is the same object, so the first sender is the owner. */
  see(sender: number, batch: BundleBatch): void {
    if (batch.bundles.length === 0 || this.#seen.has(batch)) return;
    this.#seen.add(batch);
    const name = nameOf(native, asReplicaId(sender), batch);
    if (!this.#owners.has(name)) this.#batches.push({ name, at: this.#cluster.now });
    this.#owners.set(name, sender);
  }

  /** Returns the status with a want in place of each entry about these lanes. */
  lacking(status: Status, lanes: readonly number[]): Status {
    const { report = NO_REPORT } = status;
    const isLacked = (name: BatchName) => lanes.includes(this.#owners.get(name) ?? -1);
    const others = (names: readonly BatchName[]) => names.filter((name) => !isLacked(name));
    const wanted = joined(report.wanted, [...report.held, ...report.passed].filter(isLacked));
    return { ...status, report: { ...report, held: others(report.held), passed: others(report.passed), wanted } };
  }

  /** Returns the status with this lie in its report. A lie about something else changes nothing. */
  tell(status: Status, { how, ms, bytes }: Lie, from: number, to: number): Status {
    const { report = NO_REPORT } = status;
    const { held, passed, wanted } = report;
    const changed = (fields: Partial<LaneReport>) => ({ ...status, report: { ...report, ...fields } });
    const aged = (ageMs: number) => this.#takeNames(`${how} ${ms} ${from} ${to}`, ageMs);
    if (how === 'claim-held') return changed({ held: joined(held, aged(0)) });
    if (how === 'claim-passed') return changed({ passed: joined(passed, aged(0)) });
    if (how === 'want-new') return changed({ wanted: joined(wanted, aged(0)) });
    if (how === 'want-old') return changed({ wanted: joined(wanted, aged(ms)) });
    if (how === 'report-nothing') return changed(NO_REPORT);
    if (how === 'report-late') return changed({ held: [], passed: aged(ms), wanted: [] });
    if (how === 'never-pass') return changed({ held: joined(held, passed), passed: [] });
    if (how === 'claim-full') return changed({ wasFull: true });
    if (how === 'want-compact-blocks') return changed({ lacksCompactBlocks: true });
    if (how === 'want-view') return { ...changed({ newViewFrom: asReplicaId(to) }), active: false };
    if (how !== 'invent') return status;
    // All liars invent the same names.
    const nameAt = (i: number) => `${Math.floor(this.#cluster.now / ms)}f${i}`.padStart(2 * NAME_BYTES, '0');
    const names = Array.from({ length: Math.ceil(bytes / BYTES_PER_INVENTION) }, (_, i) => nameAt(i));
    return changed({ passed: joined(passed, names), wanted: joined(wanted, names) });
  }

  /** Returns the batches that have reached this age since the last call with the key. */
  #takeNames(key: string, ageMs: number): BatchName[] {
    const end = this.#batches.findLastIndex(({ at }) => this.#cluster.now - at >= ageMs) + 1;
    const first = Math.max(this.#named.get(key) ?? 0, end - NAMES_MAX);
    this.#named.set(key, end);
    return this.#batches.slice(first, end).map(({ name }) => name);
  }
}
