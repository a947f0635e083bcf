// The processes behind a replica's name: usually one. Two honest processes with one key form a faulty replica (A20;
// Bano et al., Twins: BFT Systems Made Robust, 2020). Each has its own disk and guard, so neither knows what the other
// has signed.
//
// Such twins contradict each other without any code that lies. An operator causes the same by starting a copy of a
// running host. cluster.ts asks `at` for every message, to learn which of the processes a peer talks to.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Audience } from '../../../protocol/core.ts';
import type { SimReplica } from './replica.ts';

/** True if this twin can exchange messages with the other replica. */
export type Reaches = (other: ReplicaId, which: 'first' | 'second') => boolean;

/** True if the audience includes this member. */
export const isAmong = (member: ReplicaId, to: Audience): boolean =>
  to === 'all' || (typeof to === 'number' ? to === member : to.includes(member));

interface Second {
  readonly replica: SimReplica;
  readonly reaches: Reaches;
  /** The peers that talk to the second host instead of the first. Used by `double` only. */
  readonly peers: Set<number>;
}

export class Hosts {
  readonly #nodes: readonly SimReplica[];
  readonly #make: (id: ReplicaId) => SimReplica;
  readonly #seconds = new Map<number, Second>();
  /** The single process of each name, cached because every message needs it. */
  readonly #alone: readonly (readonly SimReplica[])[];

  constructor(nodes: readonly SimReplica[], make: (id: ReplicaId) => SimReplica) {
    this.#nodes = nodes;
    this.#alone = nodes.map((node) => [node]);
    this.#make = make;
  }

  /** The processes under the name of `id` that this peer talks to. */
  at(id: number, peer: number): readonly SimReplica[] {
    const second = this.#seconds.get(id);
    if (second === undefined) return this.#alone[id]!;
    const first = this.#nodes[id]!;
    const other = this.#nodes[peer]!.id;
    return [first, second.replica].filter((_, i) => second.reaches(other, i === 0 ? 'first' : 'second'));
  }

  second(id: number): SimReplica | undefined {
    return this.#seconds.get(id)?.replica;
  }

  /** Adds a second host with an empty disk, without starting it. */
  add(id: ReplicaId, reaches: Reaches): SimReplica {
    return this.#add(id, reaches, new Set());
  }

  /**
   * Adds a second host with a copy of the first one's disk, without starting or connecting it. A key's newer connection
   * replaces the older one, so each peer talks to one host at a time.
   */
  double(id: number): SimReplica {
    const { id: name, disk, keyring } = this.#nodes[id]!;
    const peers = new Set<number>();
    const replica = this.#add(name, (other, which) => peers.has(other) === (which === 'second'), peers);
    replica.disk.retain = disk.retain;
    replica.disk.become(disk);
    replica.keyring.put(keyring.copy());
    return replica;
  }

  #add(id: ReplicaId, reaches: Reaches, peers: Set<number>): SimReplica {
    const replica = this.#make(id);
    this.#seconds.set(id, { replica, reaches, peers });
    return replica;
  }

  /** Moves this peer to the other host. The caller disconnects and reconnects. */
  move(id: number, peer: number): void {
    const peers = this.#seconds.get(id)?.peers;
    if (peers?.delete(peer) === false) peers.add(peer);
  }
}
