// Users who arrive at random and at a fixed mean rate, whatever the network does: an open load. Each gives one bundle
// to one member. trials/slowed.ts and search/trial.ts use them to measure the bounds of progress.
//
// Clients that wait for each answer submit less when the network is slow, and so hide the slowness. These users do not
// wait for one another. They measure only what a user can see, so they share no measurement with the rules that they
// judge.

import { toHex } from '../../crypto/bytes.ts';
import type { SimulationKey } from '../../keys/simulation-key.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import { SimClient, validForIn } from './clients.ts';

export interface LoadShape {
  /** The nodes that have users. */
  readonly members: readonly number[];
  readonly bundlesPerSecond: number;
  readonly bytes: number;
  readonly key: SimulationKey;
  readonly random: Random;
}

/** The bundles that were decided in a second, and their median wait. */
export interface Served {
  readonly rate: number;
  readonly medianMs: number;
}

interface MemberQueue {
  /**
   * The undecided bundles by digest, oldest first:
   * when each user came, and the last height at which his bundle is valid.
   */
  readonly open: Map<string, { readonly at: number; readonly validUntil: number }>;
  /** Since when the first of them is the oldest. */
  oldestSince: number;
}

/** A user who finds this many bytes waiting at his member gives up. */
const QUEUE_BYTES_MAX = 4 << 20;

export class OpenLoad {
  /** The proposers of the decided blocks, without repetitions. */
  readonly primaries: number[];
  readonly #cluster: Cluster;
  readonly #shape: LoadShape;
  readonly #queues: Map<number, MemberQueue>;
  #waits: number[] = [];
  #longestMs = 0;
  #height = 0;
  #sessions = 0;
  #isStopped = false;

  /** The users begin at once. They take `cluster.watch` for themselves. */
  constructor(cluster: Cluster, shape: LoadShape) {
    this.#cluster = cluster;
    this.#shape = shape;
    this.primaries = [cluster.primary];
    this.#queues = new Map(shape.members.map((id) => [id, { open: new Map(), oldestSince: cluster.now }]));
    cluster.watch = (id, { deliver }) => {
      if (!cluster.byzantine.has(id)) for (const { block } of deliver) this.#decided(block);
    };
    this.#arrive();
  }

  stop(): void {
    this.#isStopped = true;
    this.#cluster.watch = null;
  }

  #arrive(): void {
    if (this.#isStopped) return;
    const { members, bundlesPerSecond, bytes, random } = this.#shape;
    const member = random.pick(members);
    const queue = this.#queues.get(member)!; // each member has one
    if (queue.open.size === 0) queue.oldestSince = this.#cluster.now;
    if (queue.open.size * bytes <= QUEUE_BYTES_MAX) queue.open.set(...this.#submit(member, this.#cluster.now));
    this.#cluster.after(random.exponential(1_000 / bundlesPerSecond), () => this.#arrive());
  }

  #submit(member: number, at: number): Parameters<MemberQueue['open']['set']> {
    const { genesis, chain } = this.#cluster;
    const validUntil = chain.size + validForIn(genesis);
    const client = new SimClient(genesis, '', ++this.#sessions, this.#shape.key);
    const bundle = client.bundle([new Uint8Array(this.#shape.bytes)], { validUntil });
    this.#cluster.submit(member, bundle);
    return [toHex(bundle.digest), { at, validUntil }];
  }

  #decided({ header, bundles }: Block): void {
    if (header.height <= this.#height) return;
    this.#height = header.height;
    if (header.proposer !== this.primaries.at(-1)) this.primaries.push(header.proposer);
    const { now } = this.#cluster;
    const digests = bundles.map(({ digest }) => toHex(digest));
    for (const [member, queue] of this.#queues) {
      const [oldest] = queue.open.keys();
      for (const digest of digests) {
        const { at } = queue.open.get(digest) ?? {};
        if (at !== undefined) this.#waits.push(now - at);
        queue.open.delete(digest);
      }
      if (oldest !== undefined && !queue.open.has(oldest)) {
        this.#longestMs = Math.max(this.#longestMs, now - queue.oldestSince);
        queue.oldestSince = now;
      }
      // A user whose bundle has expired signs again, and his wait goes on.
      for (const [digest, { at, validUntil }] of queue.open) {
        if (validUntil > header.height) break;
        queue.open.delete(digest);
        queue.open.set(...this.#submit(member, at));
      }
    }
  }

  /** The longest time for which a bundle was its member's oldest, or has been so far. */
  get longestMs(): number {
    const waiting = [...this.#queues.values()].filter(({ open }) => open.size > 0);
    return Math.max(this.#longestMs, ...waiting.map(({ oldestSince }) => this.#cluster.now - oldestSince));
  }

  /** Runs the cluster for this time, and returns what the users have got in it. */
  measure(ms: number): Served {
    this.#waits = [];
    this.#cluster.run(ms);
    const waits = this.#waits.sort((a, b) => a - b);
    return { rate: (1_000 * waits.length) / ms, medianMs: waits[waits.length >> 1] ?? ms };
  }
}
