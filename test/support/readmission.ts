// Amnesia for simulated clusters: a replica loses its disk and guard, and returns in quarantine.
// A witness records all that it ever signed.

import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Cluster, Tamper } from '../../lab/sim/world/cluster.ts';
import { SimDisk } from '../../lab/sim/world/disk.ts';
import type { SimGuard } from '../../lab/sim/world/guard.ts';
import { deniesCommit } from '../../protocol/verify/conflict.ts';
import { encodePayload } from '../../protocol/wire/codec.ts';
import type { ReplicaMessage, ReplicaPledge } from '../../protocol/wire/replica-messages.ts';

/** Restarts the replica with nothing but its key. */
export function wipe(cluster: Cluster, id: number): SimGuard {
  cluster.crash(id);
  const { disk, guard } = cluster.nodes[id]!;
  disk.become(new SimDisk());
  guard.lose();
  cluster.boot(id);
  return guard;
}

/** Returns a snapshot of the whole disk: log and marks at one moment. */
export function snapshot(cluster: Cluster, id: number): { readonly disk: SimDisk; readonly file: SimGuard['file'] } {
  const { disk, guard } = cluster.nodes[id]!;
  return { disk: disk.copy(), file: guard.file };
}

/** Its disk is put back to the snapshot, and it starts again. */
export function rollBack(cluster: Cluster, id: number, to: ReturnType<typeof snapshot>): void {
  cluster.crash(id);
  const { disk, guard } = cluster.nodes[id]!;
  disk.become(to.disk);
  guard.file = to.file;
  cluster.rolledBack.add(id);
  cluster.boot(id);
}

/** Records all that each replica signs, across restarts. */
export class Witness {
  /** Two different statements of one key at one place, or a view-change that denies a commit (ACC-3). */
  readonly doubles: string[] = [];
  /** Each replica's pledges, in the order of sending. */
  readonly said = new Map<number, ReplicaPledge[]>();
  readonly #positions = new Map<string, string>();

  /** To be called with everything that is sent. */
  heard(from: number, message: ReplicaMessage): void {
    const word = wordOf(message);
    if (word === null) return;
    const position = `${from} ${word.position}`;
    const before = this.#positions.get(position);
    if (before === word.digest) return;
    if (before === undefined) this.#positions.set(position, word.digest);
    else this.doubles.push(position);
    const said = this.said.get(from) ?? [];
    if (
      message.kind === 'view-change' &&
      said.some((before) => before.kind === 'commit' && deniesCommit(message, before))
    )
      this.doubles.push(`${from} denies a commit`);
    if (isPledge(message)) said.push(message);
    this.said.set(from, said);
  }
}

/** Watches all that is sent; `lie` may change it afterwards. */
export function witness(cluster: Cluster, lie: Tamper = (_from, _to, message) => message): Witness {
  const watching = new Witness();
  cluster.tamper = (from, to, message) => {
    // Liars may contradict themselves.
    if (!cluster.byzantine.has(from)) watching.heard(from, message);
    return lie(from, to, message);
  };
  return watching;
}

function isPledge(message: ReplicaMessage): message is ReplicaPledge {
  return ['prepare', 'commit', 'view-change', 'new-view', 'checkpoint'].includes(message.kind);
}

function wordOf(message: ReplicaMessage): { readonly position: string; readonly digest: string } | null {
  switch (message.kind) {
    case 'pre-prepare': {
      const { header, hash } = message.block;
      return { position: `prepare ${message.view} ${header.height}`, digest: toHex(hash) };
    }
    case 'prepare':
    case 'commit':
      return { position: `${message.kind} ${message.view} ${message.height}`, digest: toHex(message.hash) };
    case 'checkpoint':
      return { position: `checkpoint ${message.height}`, digest: toHex(message.stateDigest) };
    case 'view-change':
    case 'new-view':
      return { position: `${message.kind} ${message.view}`, digest: toHex(native.sha256(encodePayload(message))) };
    default:
      return null;
  }
}
