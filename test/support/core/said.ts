// Records the messages of replicas across restarts, to check that no honest replica signs conflicting statements.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { deniesCommit, findConflict, positionName } from '../../../protocol/verify/conflict.ts';
import { controlIn } from '../../../protocol/verify/epoch-chain.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import type { PbftPledge, ReplicaMessage, ViewChange, Vote } from '../../../protocol/wire/replica-messages.ts';

/** Checks that no two pledges of a replica conflict, across all receivers and restarts. */
export class EverythingSaid {
  readonly #positions = new Map<string, Bytes>();
  readonly #commits = new Map<number, Vote[]>();
  readonly #viewChanges = new Map<number, ViewChange[]>();
  /** Votes by replica and view. */
  readonly #votes = new Map<string, Map<string, Vote>>();
  readonly #blocks = new Map<string, Block>();
  readonly conflicts: string[] = [];
  statements = 0;

  hear(from: number, message: ReplicaMessage): void {
    if (message.kind === 'pre-prepare' || message.kind === 'block-data') this.know(message.block);
    const pledge = pledgeIn(message);
    // Other replicas also forward a new-view.
    if (pledge === null || (pledge.kind === 'new-view' && pledge.view % this.n !== from)) return;
    const payload = encodePayload(pledge);
    const position = `${from} ${positionName(pledge)}`;
    const before = this.#positions.get(position);
    if (before === undefined) {
      this.statements += 1;
      this.#positions.set(position, payload);
      if (pledge.kind === 'prepare' || pledge.kind === 'commit') {
        const votes = this.#votes.get(`${from} ${pledge.view}`) ?? new Map<string, Vote>();
        this.#votes.set(`${from} ${pledge.view}`, votes.set(toHex(pledge.hash), pledge));
      }
      if (pledge.kind === 'commit') this.#commits.set(from, [...(this.#commits.get(from) ?? []), pledge]);
      if (pledge.kind === 'view-change') this.#viewChanges.set(from, [...(this.#viewChanges.get(from) ?? []), pledge]);
    } else if (findConflict({ message: pledge, payload }, { message: pledge, payload: before }) !== null)
      this.conflicts.push(position);
  }

  /** A block that somebody may vote for. */
  know(block: Block): void {
    this.#blocks.set(toHex(block.hash), block);
  }

  /** Runs at the end, because a view-change may come long after the commit that it denies. */
  #endDenials(): void {
    for (const [from, commits] of this.#commits)
      for (const commit of commits)
        for (const viewChange of this.#viewChanges.get(from) ?? [])
          if (deniesCommit(viewChange, commit))
            this.conflicts.push(`${from} ${positionName(commit)} / ${positionName(viewChange)}`);
  }

  /** [PBFT-PP-9] Checks that the blocks that a replica voted for in a view form one chain. */
  #endChains(): void {
    for (const [position, votes] of this.#votes) {
      const highest = [...votes.values()].sort((a, b) => b.height - a.height)[0]!;
      const lowest = Math.min(...[...votes.values()].map(({ height }) => height));
      const chain = new Set<string>();
      for (let hash = toHex(highest.hash), height: number = highest.height; height >= lowest; height--) {
        chain.add(hash);
        if (height === lowest)
          for (const [voted, vote] of votes) if (!chain.has(voted)) this.conflicts.push(`${position}: ${vote.height}`);
        const block = this.#blocks.get(hash);
        // The block is unknown, so its ancestors cannot be checked.
        if (block === undefined) break;
        hash = toHex(block.header.parent);
      }
      this.chains += 1;
    }
  }

  /** Runs the checks that need all messages. */
  end(): readonly string[] {
    this.#endDenials();
    this.#endChains();
    return this.conflicts;
  }

  /** The number of (replica, view) pairs with votes. */
  chains = 0;
  readonly n: number;
  constructor(n: number) {
    this.n = n;
  }
}

/** [ACC-4] Checks every vote of an honest cluster against the end of its epoch. */
export class VotesAboveEnds {
  readonly #blocks = new Map<string, Block>();
  readonly #votes = new Map<string, Vote>();

  constructor(cluster: Cluster) {
    const { tamper } = cluster;
    cluster.tamper = (from, to, message) => {
      this.#hear(message);
      return tamper === null ? message : tamper(from, to, message);
    };
  }

  #hear(message: ReplicaMessage): void {
    if (message.kind === 'prepare' || message.kind === 'commit') this.#votes.set(toHex(message.hash), message);
    if (message.kind === 'pre-prepare' || message.kind === 'block-data')
      this.#blocks.set(toHex(message.block.hash), message.block);
  }

  /**
   * Counts the blocks voted for above their epoch's end.
   * `guilty` lists the votes that extend the end, and must be empty.
   */
  end(): { readonly inFlight: number; readonly guilty: readonly Vote[] } {
    const ends = new Map<number, number>();
    for (const { header } of this.#blocks.values()) {
      const parent = this.#blocks.get(toHex(header.parent));
      if (parent !== undefined && parent.header.epoch < header.epoch)
        ends.set(parent.header.epoch, parent.header.height);
    }
    const votes = [...this.#votes.values()];
    return {
      inFlight: votes.filter(({ epoch, height }) => height > (ends.get(epoch) ?? Number.POSITIVE_INFINITY)).length,
      guilty: votes.filter((vote) => this.#standsOnEnd(vote)),
    };
  }

  #standsOnEnd({ epoch, hash }: Vote): boolean {
    let block = this.#blocks.get(toHex(hash));
    while (block !== undefined) {
      block = this.#blocks.get(toHex(block.header.parent));
      if (block === undefined || block.header.epoch !== epoch) return false;
      if (controlIn(block.bundles) !== null) return true;
    }
    return false;
  }
}

/** Starts recording the messages of honest replicas, and the blocks that liars send them. */
export function saidByHonest(cluster: Cluster, liars: readonly number[]): EverythingSaid {
  const said = new EverythingSaid(cluster.nodes.length);
  const { tamper } = cluster;
  cluster.tamper = (from, to, message) => {
    if (!liars.includes(from)) said.hear(from, message);
    const passed = tamper === null ? message : tamper(from, to, message);
    if (passed?.kind === 'pre-prepare') said.know(passed.block);
    return passed;
  };
  return said;
}

/** Returns the statement by which this message binds its sender, or null. A pre-prepare counts as a prepare. */
function pledgeIn(message: ReplicaMessage): PbftPledge | null {
  switch (message.kind) {
    case 'pre-prepare': {
      const { epoch, view, block } = message;
      return { kind: 'prepare', epoch, view, height: block.header.height, hash: block.hash };
    }
    case 'prepare':
    case 'commit':
    case 'checkpoint':
    case 'view-change':
    case 'new-view':
      return message;
    default:
      return null;
  }
}
