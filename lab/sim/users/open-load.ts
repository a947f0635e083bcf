// Users who arrive at random and at a fixed mean rate, whatever the network does: an open load. Each gives one bundle
// to one member. trials/slowed.ts and search/ use them to measure the bounds of progress.
//
// Clients that wait for each answer submit less when the network is slow, and so hide the slowness. These users do not
// wait for one another. They measure only what a user can see, so they share no measurement with the rules that they
// judge. A wait ends when the user's own member decides the bundle, so a member that is starved of blocks shows.

import { toHex } from '../../../crypto/bytes.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import {
  boundsOf,
  type Harm,
  harmOfTime,
  type MemberService,
  type ProgressBounds,
  worstOf,
} from '../checks/bounds-of-progress.ts';
import { nodeOf } from '../membership.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import { WIRE_BYTES_PER_BYTE } from '../world/uplink.ts';
import { SimClient, validForIn } from './clients.ts';

export interface LoadShape {
  /** The nodes that have users. */
  readonly members: readonly number[];
  /** True if the members get the users in turn. By default each user picks a member at random. */
  readonly isInTurns?: boolean;
  readonly bundlesPerSecond: number;
  /** The size of each bundle's only transaction. */
  readonly bytes: number;
  readonly key: SimulationKey;
  readonly random: Random;
}

/** The bundles that were decided in a second, those that arrived in a second, and the median wait of the former. */
export interface Served {
  readonly rate: number;
  readonly offered: number;
  readonly medianMs: number;
  readonly members: readonly MemberService[];
}

class MemberQueue {
  /** The bundles that the member has not decided, by digest and oldest first, with the time when each user came. */
  readonly open = new Map<string, { readonly at: number; readonly validUntil: number }>();
  /** Since when the first of them is the oldest, and the longest time for which an earlier one was. */
  oldestSince = 0;
  longestMs = 0;
  /** The waits that have ended in this measurement. */
  waits: number[] = [];
  /** The blocks that only other honest members have decided, and the longest time for which an earlier one was here. */
  readonly lacked: { readonly height: number; readonly at: number; readonly digests: readonly string[] }[] = [];
  behindMs = 0;
}

/** A user who finds this many bytes waiting at his member gives up. */
const QUEUE_BYTES_MAX = 4 << 20;
/** The client's key and signature, and the other fields of a bundle. */
const BUNDLE_HEADER_BYTES = 116;

/** Returns the bytes that a bundle with one transaction of this size takes on a link, as a part of a larger message. */
export const bundleWireBytes = (bytes: number): number => (bytes + BUNDLE_HEADER_BYTES) * WIRE_BYTES_PER_BYTE;

const medianOf = (waits: number[]): number | undefined => waits.sort((a, b) => a - b)[waits.length >> 1];

export class OpenLoad {
  /** The nodes that have proposed the decided blocks, without repetitions. */
  readonly primaries: number[];
  /** The views that honest members have asked for. */
  readonly viewChanges: { readonly member: number; readonly view: number; readonly reason: string }[] = [];
  readonly #cluster: Cluster;
  #shape: LoadShape;
  /** By node number. */
  readonly #queues: readonly MemberQueue[];
  #height: number;
  #sessions = 0;
  #turn = 0;
  #arrivals = 0;
  #measuredSince = 0;
  #isStopped = false;

  /** The users begin at once. They take `cluster.watch` for themselves. */
  constructor(cluster: Cluster, shape: LoadShape) {
    this.#cluster = cluster;
    this.#shape = shape;
    this.#height = cluster.chain.size;
    this.primaries = [cluster.primaryAmong(shape.members)];
    this.#queues = cluster.nodes.map(() => new MemberQueue());
    cluster.watch = (member, { deliver, events }) => {
      if (cluster.byzantine.has(member)) return;
      for (const event of events) if (event.type === 'view-change-started') this.viewChanges.push({ member, ...event });
      for (const { block } of deliver) {
        if (block.header.height > this.#height) this.#decided(block, cluster.nodes[member]!.epoch);
        this.#reached(member, block.header.height);
      }
    };
    this.#arrive(shape, 0);
  }

  /** Changes the load at once, without waiting for the next user of the old load. */
  change(fields: Pick<LoadShape, 'members' | 'bundlesPerSecond'>): void {
    this.#shape = { ...this.#shape, ...fields };
    this.#arrive(this.#shape, 0);
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    this.#cluster.watch = null;
  }

  /** Virtual time has whole milliseconds, so `restMs` carries the fraction to the next user. */
  #arrive(shape: LoadShape, restMs: number): void {
    if (this.#isStopped || shape !== this.#shape) return;
    const { members, isInTurns, bundlesPerSecond, bytes, random } = this.#shape;
    const member = isInTurns ? members[this.#turn++ % members.length]! : random.pick(members); // within the list
    const queue = this.#queues[member]!;
    this.#arrivals += 1;
    if (queue.open.size === 0) queue.oldestSince = this.#cluster.now;
    if (queue.open.size * bytes <= QUEUE_BYTES_MAX) this.#submit(member, this.#cluster.now);
    const ms = restMs + random.exponential(1e6 / bundlesPerSecond) / 1e3;
    this.#cluster.after(Math.floor(ms), () => this.#arrive(shape, ms % 1));
  }

  #submit(member: number, at: number): void {
    const { genesis, chain } = this.#cluster;
    const validUntil = chain.size + validForIn(genesis);
    const client = new SimClient(genesis, '', ++this.#sessions, this.#shape.key);
    const bundle = client.bundle([new Uint8Array(this.#shape.bytes)], { validUntil });
    this.#cluster.submit(member, bundle);
    this.#queues[member]!.open.set(toHex(bundle.digest), { at, validUntil });
  }

  #decided({ header: { height, proposer }, bundles }: Block, epoch: EpochDocument): void {
    this.#height = height;
    const primary = nodeOf(epoch, proposer);
    if (primary !== this.primaries.at(-1)) this.primaries.push(primary);
    const block = { height, at: this.#cluster.now, digests: bundles.map(({ digest }) => toHex(digest)) };
    for (const { lacked } of this.#queues) lacked.push(block);
  }

  /** Ends the waits at a member up to this height. The member may have skipped blocks with a checkpoint. */
  #reached(member: number, height: number): void {
    const { now } = this.#cluster;
    const queue = this.#queues[member]!;
    const { open, lacked } = queue;
    const [oldest] = open.keys();
    queue.behindMs = this.#behindMs(member);
    for (const { digests } of lacked.splice(0, lacked.findLastIndex((block) => block.height <= height) + 1))
      for (const digest of digests) {
        const user = open.get(digest);
        if (user !== undefined) queue.waits.push(now - user.at);
        open.delete(digest);
      }
    if (oldest !== undefined && !open.has(oldest)) {
      queue.longestMs = Math.max(queue.longestMs, now - queue.oldestSince);
      queue.oldestSince = now;
    }
    // A user whose bundle has expired signs again, and his wait goes on.
    for (const [digest, { at, validUntil }] of open) {
      if (validUntil > height) break;
      open.delete(digest);
      this.#submit(member, at);
    }
  }

  #behindMs(member: number): number {
    const { behindMs, lacked } = this.#queues[member]!;
    return Math.max(behindMs, this.#cluster.now - (lacked[0]?.at ?? this.#cluster.now));
  }

  /** The bounds that these users are promised. */
  get bounds(): ProgressBounds {
    const { latestEpoch, network, nodes, byzantine } = this.#cluster;
    const honest = nodes.map(({ id }) => id).filter((id) => !byzantine.has(id));
    return boundsOf(latestEpoch, network.longestTripMsAmong(honest), bundleWireBytes(this.#shape.bytes));
  }

  /** Judges the longest time for which a bundle was its member's oldest, or has been so far. */
  waitHarm(faultyPrimaries: number): Harm {
    const harms = this.#shape.members.map((id) => {
      const { open, oldestSince, longestMs } = this.#queues[id]!;
      const ms = Math.max(longestMs, open.size > 0 ? this.#cluster.now - oldestSince : 0);
      return harmOfTime(`the oldest bundle of node-${id} waits`, ms, this.bounds.waitMs(faultyPrimaries));
    });
    return worstOf(harms);
  }

  /** Judges the longest time for which one of these members was behind, or has been so far. */
  behindHarm(members = this.#shape.members): Harm {
    return worstOf(
      members.map((id) => harmOfTime(`node-${id} is behind by`, this.#behindMs(id), this.bounds.behindMs)),
    );
  }

  /** Runs the cluster for this time, and returns what the users have got in it. Restarts the meters of the uplinks. */
  measure(ms: number): Served {
    const cluster = this.#cluster;
    for (const queue of this.#queues) queue.waits = [];
    for (const uplink of cluster.network.uplinks) uplink.restartMeter();
    this.#arrivals = 0;
    this.#measuredSince = cluster.now;
    return this.extendMeasurement(ms);
  }

  /**
   * Runs the cluster until the last measurement has lasted `ms` in all, and returns what the users have got since its
   * start. At most half of `ms` may have passed.
   */
  extendMeasurement(ms: number): Served {
    const cluster = this.#cluster;
    cluster.run(this.#measuredSince + (ms >> 1) - cluster.now);
    const early = this.#queues.map(({ waits, open }) => waits.length + open.size);
    cluster.run(ms - (ms >> 1));
    const gapMs = (1_000 * this.#shape.members.length) / this.#shape.bundlesPerSecond;
    const members = this.#shape.members.map((member) => {
      const { waits, open } = this.#queues[member]!;
      const medianMs = medianOf([...waits, ...Array.from(open.values(), ({ at }) => cluster.now - at)]) ?? 0;
      const behindMs = this.#behindMs(member);
      return { member, ms, gapMs, decided: waits.length, early: early[member]!, medianMs, behindMs };
    });
    const all = this.#queues.flatMap(({ waits }) => waits);
    const seconds = ms / 1_000;
    return { rate: all.length / seconds, offered: this.#arrivals / seconds, medianMs: medianOf(all) ?? ms, members };
  }
}
