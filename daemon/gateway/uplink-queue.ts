// Divides a full uplink among the senders of bundles. A sender is a connection of the
// SDK, or a submitter of the HTTP API.
//
// The replica must send each bundle in its mempool to other members. If clients bring more than the uplink
// carries, the mempool becomes one long queue, in which a light user waits behind a flood. So the queue is kept in the
// APIs instead, where it can be fair and costs the other members nothing.
//
// The queue has two states:
//   - Free: the uplink is not full, and no sender waits. Callers give their bundles straight to the replica.
//   - Queueing: senders register. Every 5 ms the queue tops the mempool's unsent bundles up to 100 ms of the uplink, by
//     calling `sendBundle` of the sender that is next.
//
// The bundles themselves stay with their senders, which therefore keep the order of their sessions. The senders get
// equal bytes by deficit round robin: a sender pays for a bundle after sending it, and each round cancels 4 KiB of
// every debt. A sender with a debt stays listed, so leaving and joining again gains nothing.
//
// Clients, uplinks and applications each have a fair queue of their own. One queue for all would change the order of
// service, and save only about 30 lines. It would also be slower: the choice among 4,096 busy connections takes 0.09 µs
// by round robin, and 1.6 µs by deficits.
//
// Example: A sends bundles of 64 KiB, and B bundles of 4 KiB. After one bundle A must wait for 16 rounds, and B sends
// one bundle in each of those rounds.

import type { ReplicaPort } from '../ports.ts';

/**
 * The backlog in the mempool, in seconds of the uplink.
 * It must outlast a busy turn of the event loop, or the uplink idles.
 */
export const BACKLOG_SECONDS = 0.1;
/** How often a full uplink is checked for room. */
const CHECK_MS = 5;
/**
 * The least gap between paced bundles, for each member.
 * Every replica then checks at most 400 of them in a second, for each key.
 */
const GAP_MS_PER_MEMBER = 2.5;
/** The bytes that each round takes off every debt. */
const ROUND_BYTES = 4_096;

/**
 * Gives its members equal bytes, however large their pieces are (deficit round robin; Shreedhar and Varghese, 1995).
 */
export class DeficitRoundRobin<Member> {
  /** The bytes that each member has had in advance. The first member is the next to be served. */
  readonly #debts = new Map<Member, number>();

  get size(): number {
    return this.#debts.size;
  }

  /** Adds the member if it is new, and charges it for these bytes. */
  charge(member: Member, bytes: number): void {
    this.#debts.set(member, (this.#debts.get(member) ?? 0) + bytes);
  }

  /** Removes a member that has nothing to send. A member with a debt stays, so that leaving gains nothing. */
  removeUnlessInDebt(member: Member): void {
    if ((this.#debts.get(member) ?? 0) <= 0) this.#debts.delete(member);
  }

  /** Returns the member to serve. That is the same member until it has a debt or leaves. */
  nextToServe(): Member | undefined {
    for (const [member, debt] of this.#debts) {
      if (debt <= 0) return member;
      this.#debts.delete(member);
      this.#debts.set(member, debt - ROUND_BYTES);
    }
    return undefined;
  }
}

export interface BundleSender {
  /** Gives the replica one bundle, and returns its bytes. Returns 0 if the sender has none to give now. */
  sendBundle(): number;
}

export class UplinkQueue {
  readonly #replica: Pick<ReplicaPort, 'uplinkLoad'>;
  readonly #senders = new DeficitRoundRobin<BundleSender>();
  #isScheduled = false;

  constructor(replica: Pick<ReplicaPort, 'uplinkLoad'>) {
    this.#replica = replica;
  }

  /** True if a bundle may go to the replica at once, without joining the queue. */
  get isFree(): boolean {
    return this.#senders.size === 0 && this.#replica.uplinkLoad?.().isFull !== true;
  }

  /**
   * The size for a new bundle, in bytes.
   * A link that is not full yet may still be thin, so the backlog limits the size then.
   */
  get bundleBytes(): number {
    const load = this.#replica.uplinkLoad?.();
    if (load === undefined) return Number.POSITIVE_INFINITY;
    if (!this.isFree || load.wasFull) return load.bundleBytes;
    return Math.max(load.bundleBytes, BACKLOG_SECONDS * load.bytesPerSecond);
  }

  /**
   * Returns the least time between two paced bundles, in ms.
   * Infinity if links are short of room, since small bundles waste it.
   */
  pacingGapMs(members: number): number {
    const load = this.#replica.uplinkLoad?.();
    if (load === undefined || load.wasFull || !this.isFree) return Number.POSITIVE_INFINITY;
    return Math.max(GAP_MS_PER_MEMBER * members, 2 * load.lagMs);
  }

  /** Queues the sender. The queue calls its `sendBundle` until it has nothing to send. */
  addSender(sender: BundleSender): void {
    this.#senders.charge(sender, 0);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => this.#serveSenders());
  }

  removeSender(sender: BundleSender): void {
    this.#senders.removeUnlessInDebt(sender);
  }

  /** Fills the backlog. The core takes these bundles in its next step, which comes before the next run. */
  #serveSenders(): void {
    const { waitingBytes = 0, bundleBytes = 1, bytesPerSecond = 0 } = this.#replica.uplinkLoad?.() ?? {};
    let room = Math.max(bundleBytes, BACKLOG_SECONDS * bytesPerSecond) - waitingBytes;

    while (room > 0) {
      const sender = this.#senders.nextToServe();
      if (sender === undefined) break;

      const bytes = sender.sendBundle();
      room -= bytes;
      if (bytes > 0) this.#senders.charge(sender, bytes);
      else this.#senders.removeUnlessInDebt(sender);
    }

    this.#isScheduled = this.#senders.size > 0;
    if (this.#isScheduled) setTimeout(() => this.#serveSenders(), CHECK_MS).unref();
  }
}
