// Faults that lose or roll back disks, and the operator's repairs (docs/explain/adr/0006-amnesia.md). The injector
// calls this file for three kinds:
//   amnesia   The sign-state is lost. The replica restarts in quarantine, and does not vote until it is readmitted.
//   lost-log  The log is lost, and the sign-state is kept. The replica restarts with an empty log.
//   rollback  Both silently return to an older copy. The replica runs on until it or its operator notices.
//
// A replica that has lost state counts among the f until it has recovered. The plan cannot know when that will be, so
// the limit is checked when a fault begins. A fault that would exceed f is skipped.

import type { Cluster } from '../world/cluster.ts';
import { SimDisk } from '../world/disk.ts';
import type { KeyFiles } from '../world/keyring.ts';
import type { SimReplica } from '../world/replica.ts';
import { brokenForEver, type Fault, type ForgettingFault } from './faults.ts';

/** A disk at one moment. */
interface Copy {
  readonly disk: SimDisk;
  readonly files: KeyFiles;
}

/** The operator's reaction time after a replica detects its rollback and stops. */
const REPAIR_MS = 500;

export class Memories {
  readonly #cluster: Cluster;
  readonly #f: number;
  readonly #broken: ReadonlySet<number>;
  readonly #boot: (id: number) => void;
  readonly #copies = new Map<Fault, Copy>();
  /** For each replica that lost its log: the height up to which it may have held rare copies of blocks. */
  readonly #lostBelow = new Map<number, number>();

  /**
   * @param f how many replicas may be faulty at once @param boot starts a replica, unless another fault keeps it down
   */
  constructor(cluster: Cluster, faults: readonly Fault[], f: number, boot: (id: number) => void) {
    this.#cluster = cluster;
    this.#f = f;
    this.#broken = brokenForEver(faults, cluster.nodes.length);
    this.#boot = boot;
    cluster.forgives = (replica, error) => this.#forgives(replica, error);
    for (const fault of faults)
      if ('copiedAt' in fault) cluster.after(fault.copiedAt, () => this.#copies.set(fault, this.#copy(fault.node)));
  }

  #copy(id: number): Copy {
    const node = this.#cluster.nodes[id]!;
    return { disk: node.disk.copy(), files: node.keyring.copy() };
  }

  /** Crashes the replica and applies the fault. False if the fault is skipped. */
  begin(fault: ForgettingFault): boolean {
    const { node: id } = fault;
    if (!this.hasRoom(id)) return false;
    const cluster = this.#cluster;
    const node = cluster.nodes[id]!;
    const { disk, guard } = node;
    const copy = this.#copies.get(fault);
    this.#copies.delete(fault);
    switch (fault.kind) {
      case 'amnesia':
        cluster.crash(id);
        if (fault.log !== 'kept') disk.become(fault.log === 'older' && copy !== undefined ? copy.disk : new SimDisk());
        node.keyring.lose();
        cluster.rolledBack.delete(id);
        return true;
      case 'lost-log':
        // A rolled-back replica has already lost marks.
        if (cluster.rolledBack.has(id)) return false;
        cluster.crash(id);
        this.#lostBelow.set(
          id,
          // A second loss must not hide the first, whose marks are gone.
          Math.max(
            this.#lostBelow.get(id) ?? 0,
            cluster.chain.size,
            disk.head,
            ...disk.accepted.keys(),
            ...guard.durable.marks.votes.keys(),
          ),
        );
        disk.become(new SimDisk());
        node.keyring.giveUpLog();
        cluster.checks.lostLog(node.id);
        return true;
      case 'rollback':
        if (copy === undefined) return false;
        cluster.crash(id);
        disk.become(copy.disk);
        node.keyring.put(copy.files);
        cluster.rolledBack.add(id);
        cluster.wasRolledBack.add(id);
        this.#boot(id);
        return true;
    }
  }

  end(fault: ForgettingFault): void {
    if (fault.kind === 'rollback') this.#repair(fault.node);
    else this.#boot(fault.node);
  }

  /** True if at most f replicas are faulty after this one loses state. */
  hasRoom(id: number): boolean {
    if (this.#cluster.byzantine.has(id)) return false;
    const faulty = new Set(this.#broken);
    for (const node of this.#cluster.nodes) if (this.#isForgetful(node)) faulty.add(node.id);
    return faulty.has(id) || faulty.size < this.#f;
  }

  #isForgetful({ id, guard, disk }: SimReplica): boolean {
    return guard.durable.quarantined || this.#cluster.rolledBack.has(id) || disk.head < (this.#lostBelow.get(id) ?? 0);
  }

  /** [REC-9] A rolled-back replica may stop itself, but only with this error. */
  #forgives({ id }: SimReplica, error: unknown): boolean {
    if (!this.#cluster.rolledBack.has(id) || !(error instanceof Error) || !error.message.startsWith('guard-behind: '))
      return false;
    this.#cluster.remark(`node-${id} was shown what it has forgotten, and ends: ${error.message}`);
    this.#cluster.after(REPAIR_MS, () => this.#repair(id));
    return true;
  }

  /** Simulates `synod node repair --readmit` after the rollback is detected. */
  #repair(id: number): void {
    const cluster = this.#cluster;
    if (!cluster.rolledBack.delete(id)) return;
    cluster.crash(id);
    cluster.nodes[id]!.keyring.lose();
    this.#boot(id);
  }
}
