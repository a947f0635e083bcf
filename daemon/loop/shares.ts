// Gives each peer a fair share of this replica's event loop, disk and uplink (SHARE-1 to SHARE-5). A faulty member
// could otherwise slow the chain with valid messages that nobody needs. Crash-fault mode has no shares.
//
// Each peer has two time accounts, one for votes and one for bulk data. All work that the peer's frames cause is timed
// and charged to the peer, whatever their kind (bill.ts). Passing time pays the debts, at the rate of the peer's share.
//
//   debt up to half of the credit   the peer's frames are taken as usual
//   debt above half of the credit   the peer is in debt: its frames come last in each turn of the loop
//   debt above the credit           the peer is throttled: its frames wait, and its connection is not read
//
// A peer is throttled only while there is contention, mainly for a second after each vote of this replica. So an idle
// replica serves a peer's catch-up at full speed. A debt of one peer never throttles another.
//
// No message counts as needed by its kind, because a liar would find a way to earn each such exemption. Instead, the
// honest peers show what ordering costs. Of the f+1 most expensive peers one is honest, so the (f+1)th highest cost is
// the *honest level*, and every peer earns twice that much. Liars cannot raise the level above an honest peer's cost,
// and an honest peer needs no more: a block needs two votes from each of 2f peers, so if f peers have given two, the
// other 2f have given one on average. The level follows the load, the machine and the peers' versions without a table.
// Only data that this replica has requested is free, because a single peer may have to bring all of it.
//
// The bodies of bundles are paid in advance, because nobody knows yet whether they will be
// ordered. A body is refunded when it is decided, unless another sender competes. All members judge alike, because a
// batch that a quorum holds is ordered in any case.
//
// Time is measured, because a list of prices or rates for each kind of message would miss the next expensive one. A
// peer only waits, and is never punished, because an honest member that catches up looks like one that only asks. In
// the same way, a member that sends for many clients looks like one that makes its bundles up. So valid bundles
// compete only with other bundles. docs/reference/progress.md, "Limits of the resource quotas between members", says
// what remains possible. The simulator has the queues but no time accounts, because work takes no time there.
//
// Example: with f = 1, a follower floods this busy replica with useless requests. The follower spends its credit of 250
// ms, and is throttled. From then on its bulk time account earns 150 ms in a second, twice what an honest peer's bulk
// data costs beyond its price, and a part of the price of the bundles that others want ordered. Its votes use the other
// time account, so they still count.

import { toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Core } from '../../protocol/core.ts';
import type { Channel } from './kinds.ts';

export const SHARE_LIMITS = {
  /** The part of the time that f peers get together, and the least part of one peer. */
  share: { vote: 0.05, bulk: 0.15 },
  shareMin: 0.01,
  primaryFactor: 2,
  /**
   * If a busy host gives this replica less than this part of a processor, the share shrinks in proportion. The bulk
   * share begins to shrink later, because honest members can fill it with their clients' bundles.
   */
  processorPart: { vote: 1, bulk: 1 / 2 },
  slowdownMax: 8,
  /** [SHARE-5] Every peer earns this multiple of the honest level. */
  levelFactor: 2,
  /** [SHARE-5] How far a peer counts as above and below the level, so that old work neither raises nor holds it. */
  levelDistanceMs: { above: 250, below: 50 },
  /** A time account that owes more waits. */
  creditMs: 250,
  /** The most for one piece of work, because a garbage collection may fall into the measurement. */
  chargeMsMax: { vote: 100, bulk: 500 },
  /**
   * Shares bind for this long after a vote of this replica. For as long, a source of bundles competes with the others.
   */
  contentionMs: 1_000,
  /** A peer is reported if it has waited again and again for this long. */
  reportMs: 1_000,
} as const;

/** Prices in milliseconds, for work that no stopwatch here can see. */
export const SHARE_PRICES = {
  /** Measured time counts half as much again, for the connection, the replies and the garbage. */
  measured: 1.5,
  frame: 0.01,
  byteIn: 2 / 2 ** 20,
  /** To read a byte from the log or to write it, and to send it. */
  byteOut: 8 / 2 ** 20,
  /** To ask the disk for an answer, whatever its size. */
  read: 0.2,
  connection: 10,
  /** In the time of the core's rules, this many old batches weigh as much as one input. */
  batchesPerInput: 64,
  /** To order a bundle, one of its transactions, and a new session. */
  bundle: 0.2,
  transaction: 0.002,
  session: 0.5,
} as const;

interface TimeAccount {
  debtMs: number;
  paidAt: number;
  /** The channel's income at `paidAt`. */
  incomeMs: number;
}

export interface SharesParts {
  readonly core: Pick<Core, 'primary' | 'countOldBatches'>;
  readonly self?: ReplicaId;
  readonly faultyMax: number;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  /** Returns a function that tells how much work this replica has done since the call, in milliseconds. */
  readonly stopwatch: () => () => number;
  /** Returns the part of a processor that the host gives this replica. Default: a whole one. */
  readonly processorPart?: () => number;
}

/** [SHARE-5] The (f+1)th highest of the peers' charges on one channel, since the start. It never falls. */
class HonestLevel {
  readonly #faultyMax: number;
  #levelMs = 0;
  readonly #chargedMs = new Map<ReplicaId, number>();
  /** The peers above the level: at most f. */
  readonly #above = new Set<ReplicaId>();

  constructor(faultyMax: number) {
    this.#faultyMax = faultyMax;
  }

  /** Adds a charge of the peer, and returns by how much the level has risen. */
  addCharge(peer: ReplicaId, ms: number): number {
    const { above, below } = SHARE_LIMITS.levelDistanceMs;
    const beforeMs = this.#levelMs;
    const chargedMs = Math.min(beforeMs + above, Math.max(beforeMs - below, this.#chargedOf(peer)) + ms);
    this.#chargedMs.set(peer, chargedMs);
    if (chargedMs > beforeMs) this.#above.add(peer);
    if (this.#above.size <= this.#faultyMax) return 0;

    this.#levelMs = Math.min(...[...this.#above].map((each) => this.#chargedOf(each)));
    for (const each of this.#above) if (this.#chargedOf(each) <= this.#levelMs) this.#above.delete(each);
    return this.#levelMs - beforeMs;
  }

  #chargedOf(peer: ReplicaId): number {
    return this.#chargedMs.get(peer) ?? 0;
  }
}

export class PeerShares {
  readonly #parts: SharesParts;
  readonly #faulty: number;
  readonly #accounts = { vote: new Map<ReplicaId, TimeAccount>(), bulk: new Map<ReplicaId, TimeAccount>() };
  /** The income of each time account since the start, besides time. */
  readonly #incomeMs = { vote: 0, bulk: 0 };
  readonly #levels: Record<Channel, HonestLevel>;
  /** When each peer, and this replica's own clients, last brought a bundle. */
  readonly #lastOfferAt = new Map<ReplicaId, number>();
  /**
   * By digest: what each peer has paid for a body, so that a copy takes nobody's refund.
   * Twice as many bodies as the store holds.
   */
  readonly #refundsByDigest = new BoundedCache<Map<ReplicaId, number>, string>(12_288);
  readonly #throttled = new Map<ReplicaId, { readonly since: number; readonly at: number }>();
  #contendedAt = Number.NEGATIVE_INFINITY;
  #primary: ReplicaId | undefined;
  #imposedWorkMs = 0;

  constructor(parts: SharesParts) {
    this.#parts = parts;
    this.#faulty = Math.max(1, parts.faultyMax);
    this.#levels = { vote: new HonestLevel(parts.faultyMax), bulk: new HonestLevel(parts.faultyMax) };
    this.#primary = parts.core.primary;
  }

  /**
   * [STALL-1] The processor time that others have imposed on this follower since the start, in ms. It has gone into the
   * primary's messages, into the core's rules, which do the work that those messages leave, and into the messages of
   * peers in debt, which may be the primary's accomplices.
   */
  get imposedWorkMs(): number {
    return this.#imposedWorkMs;
  }

  /** [STALL-1] Notes processor time that has gone into a peer's message, or into the core's rules. */
  recordWork(cause: ReplicaId | 'rules', ms: number): void {
    const { core, self } = this.#parts;
    if (core.primary === self) return;

    const isImposed =
      cause === 'rules' || cause === core.primary || this.isInDebt(cause, 'vote') || this.isInDebt(cause, 'bulk');
    if (isImposed) this.#imposedWorkMs += ms;
  }

  /** Call this before some work. Returns a function that ends the measurement, and tells the work's cost in ms. */
  meterWork(cause: ReplicaId | 'rules'): () => number {
    const elapsed = this.#parts.stopwatch();
    return () => {
      const ms = elapsed();
      this.recordWork(cause, ms);
      return SHARE_PRICES.measured * ms;
    };
  }

  /** Like `meterWork`, for the arrival of a frame. The cost includes the price of the frame's bytes. */
  meterFrame(from: ReplicaId, bytes: number): () => number {
    const cost = this.meterWork(from);
    return () => cost() + SHARE_PRICES.frame + SHARE_PRICES.byteIn * bytes;
  }

  /** [SHARE-1] [SHARE-5] Charges the peer's time account of this channel for work that has cost `ms`. */
  charge(peer: ReplicaId, channel: Channel, ms: number): void {
    const { chargeMsMax, levelFactor } = SHARE_LIMITS;
    this.#addDebt(peer, channel, ms);
    this.#incomeMs[channel] += levelFactor * this.#levels[channel].addCharge(peer, Math.min(ms, chargeMsMax[channel]));
  }

  /**
   * [SHARE-1] Divides the time of the core's rules among the inputs and the old batches, which the rules must visit.
   * Charges the owners of those batches, and returns the part of one input.
   */
  apportionRulesCost(ms: number, inputCount: number): number {
    const oldBatches = [...(this.#parts.core.countOldBatches?.() ?? [])];
    const oldCount = oldBatches.reduce((sum, [, count]) => sum + count, 0);
    const partMs = ms / (inputCount + oldCount / SHARE_PRICES.batchesPerInput);

    // Ordering does not need this work, so it does not raise the honest level.
    for (const [owner, count] of oldBatches)
      if (count > 0) this.#addDebt(owner, 'bulk', (partMs * count) / SHARE_PRICES.batchesPerInput);
    return partMs;
  }

  /** Adds `ms` to the debt of the time account. A negative amount is a refund. */
  #addDebt(peer: ReplicaId, channel: Channel, ms: number): void {
    const { chargeMsMax, creditMs } = SHARE_LIMITS;
    const account = this.#settleAccount(peer, channel);
    account.debtMs += Math.min(ms, chargeMsMax[channel]);

    // Time that nobody else wanted is not owed later.
    if (!this.#isContended(account.paidAt)) account.debtMs = Math.min(account.debtMs, creditMs);
  }

  /** True if the peer has spent half of its credit. A flood stays near the whole credit, now above it and now below. */
  isInDebt(peer: ReplicaId, channel: Channel): boolean {
    return this.#settleAccount(peer, channel).debtMs > SHARE_LIMITS.creditMs / 2;
  }

  /** [SHARE-2] True if the peer's frames of this channel must wait. Also records that wait for the report. */
  checkThrottled(peer: ReplicaId, channel: Channel): boolean {
    const at = this.#parts.now();
    if (!this.#isContended(at) || this.#settleAccount(peer, channel).debtMs <= SHARE_LIMITS.creditMs) return false;

    const before = this.#throttled.get(peer);
    const isOngoing = before !== undefined && at - before.at < SHARE_LIMITS.reportMs;
    this.#throttled.set(peer, { since: isOngoing ? before.since : at, at });
    return true;
  }

  /** Returns the peers that keep asking for more than their share. */
  throttledPeers(): ReplicaId[] {
    const { reportMs } = SHARE_LIMITS;
    const now = this.#parts.now();
    return [...this.#throttled].flatMap(([peer, { since, at }]) =>
      now - at < reportMs && at - since >= reportMs ? peer : [],
    );
  }

  /** Notes a vote of this replica. */
  recordOwnVote(): void {
    this.#contendedAt = this.#parts.now();
  }

  /**
   * [SHARE-4] Notes bundles that a peer or this replica's clients want ordered.
   * Every other peer earns a part of their price.
   */
  recordOfferedBundles(source: ReplicaId, bundles: readonly SignedBundle[]): void {
    if (bundles.length === 0) return;

    // The source's account is marked as if it had already received this income, so only the others earn it.
    const earnedMs = orderingPriceMs(bundles) / 2 / this.#faulty;
    this.#settleAccount(source, 'bulk').incomeMs += earnedMs;
    this.#incomeMs.bulk += earnedMs;
    this.#lastOfferAt.set(source, this.#parts.now());
  }

  /** [SHARE-4] Charges the owner of a verified batch that has cost `ms`, and notes what a decision will refund. */
  chargeBatch(from: ReplicaId, bundles: readonly SignedBundle[], ms: number): void {
    const { core, now } = this.#parts;
    const priceMs = orderingPriceMs(bundles);
    const dueMs = Math.max(ms, priceMs);
    this.recordOfferedBundles(from, bundles);

    const hasRival = [...this.#lastOfferAt].some(([id, at]) => id !== from && now() - at < SHARE_LIMITS.contentionMs);
    // A flood can slow the blocks until votes are rare, and that must not lift the shares.
    if (hasRival && bundles.length > 0) this.#contendedAt = now();

    const isRefundable = !hasRival || from === core.primary;
    for (const bundle of isRefundable ? bundles : []) {
      const key = toHex(bundle.digest);
      // Each body has its own price. Otherwise small bodies that are decided would pay for a large one that is not.
      const refundMs = (dueMs * orderingPriceMs([bundle])) / priceMs;
      this.#refundsByDigest.set(key, (this.#refundsByDigest.get(key) ?? new Map()).set(from, refundMs));
    }

    // The price has already given the other peers their income, so only the rest counts for the level.
    this.#addDebt(from, 'bulk', priceMs);
    this.charge(from, 'bulk', dueMs - priceMs);
  }

  /** [SHARE-4] Refunds what peers have paid for these decided bundles. */
  refundDecided(bundles: readonly SignedBundle[]): void {
    for (const { digest } of bundles)
      for (const [peer, ms] of this.#refundsByDigest.get(toHex(digest)) ?? []) this.#addDebt(peer, 'bulk', -ms);
  }

  #isContended(now: number): boolean {
    // On a busy host votes are rarer, and a flood that slows them further must not lift the shares.
    return now - this.#contendedAt < SHARE_LIMITS.contentionMs * this.#slowdownOf('bulk');
  }

  /** [SHARE-1] Returns the part of the clock's time that pays the debts of this time account. */
  #shareOf(peer: ReplicaId, channel: Channel): number {
    const { share, shareMin, primaryFactor } = SHARE_LIMITS;
    const usual = Math.max(shareMin, share[channel] / this.#faulty) * (peer === this.#primary ? primaryFactor : 1);
    return usual / this.#slowdownOf(channel);
  }

  /** Returns the factor by which a busy host shrinks the shares of this channel. */
  #slowdownOf(channel: Channel): number {
    const { processorPart, slowdownMax } = SHARE_LIMITS;
    return Math.min(slowdownMax, Math.max(1, processorPart[channel] / (this.#parts.processorPart?.() ?? 1)));
  }

  /** [SHARE-1] Returns the time account, after paying with the time and the income since the last call. */
  #settleAccount(peer: ReplicaId, channel: Channel): TimeAccount {
    const { primary } = this.#parts.core;
    // A new primary's proposals must not wait for what it sent during the view change.
    if (primary !== undefined && primary !== this.#primary) this.#accounts.bulk.delete(primary);
    this.#primary = primary;

    const now = this.#parts.now();
    const incomeMs = this.#incomeMs[channel];
    const account = this.#accounts[channel].get(peer) ?? { debtMs: 0, paidAt: now, incomeMs };
    this.#accounts[channel].set(peer, account);

    const rate = this.#shareOf(peer, channel);
    account.debtMs = Math.max(0, account.debtMs - rate * (now - account.paidAt) - (incomeMs - account.incomeMs));
    account.paidAt = now;
    account.incomeMs = incomeMs;
    return account;
  }
}

/** Returns the estimated time to order these bundles, in ms. */
function orderingPriceMs(bundles: readonly SignedBundle[]): number {
  const { bundle, transaction, session, byteOut } = SHARE_PRICES;
  let ms = 0;
  for (const { sequence, transactions, payload } of bundles)
    ms += bundle + transaction * transactions.length + byteOut * payload.length + (sequence === 1 ? session : 0);
  return ms;
}
