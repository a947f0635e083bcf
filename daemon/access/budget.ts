// The time budget: each client's share of the event loop. This file also shows how a node divides its other resources.
//
// One thread votes and serves clients. Keys cost nothing, and a request of 150 bytes can cost 35 ms. So limits
// on bytes or counts cannot protect the votes from a stranger. Instead, each piece of work
// is charged to a time account, in microseconds (prices.ts). Passing time pays the debts, and a time account that owes
// more than 50 ms waits.
//
//   - While blocks are being decided, each second pays 600 ms of debts. At other times clients may use the whole event
//     loop. An observer has no votes to protect, so each moment in which its event loop is idle counts as such a time.
//     Without any limit, no time account would wait, and a flood would crowd the other users out.
//   - Work that orders nothing, such as a query or a refused bundle, is charged six times: the surcharge.
//   - The payment is divided evenly among the addresses that owe something, and then among the time accounts of each
//     address. No debtor gets more than it owes, and the other debtors share the rest (max-min fairness).
//   - A known key counts as an address of its own, weighted by the share in its grant. On a permissioned
//     chain, all strangers together count as one address.
//   - Each kind of reading has a time account of its own (`READ_QUEUE_LIMITS`), so no payment waits behind reads.
//     Inside a time account, connections take turns by cost (scheduling.ts).
//
// Debts are used instead of one queue, so that an expensive request delays only its sender. Time is divided by address
// first, because an address is the only thing that costs a stranger something. docs/reference/node.md, "Rate limits and
// overload protection", lists what a flood can still do.
//
// Invariants: a debt outlives its connection, so reconnecting does not help. A time account saves nothing while it is
// idle. Charges only delay work, and never decide whether a bundle or a block is valid.
//
// Example: on a busy node, address A floods queries of 1 ms each, and address B submits bundles that cost 50 ms a
// second. B gets its 50 ms and never waits. A gets the other 550 ms, which at six times the price buy about 92 queries
// a second.
//
// Ten files divide resources. A submission meets them in this order; "SDK" and "HTTP" mark those of one API only.
//
//     file                                resource                rule                                over the limit
//  1  node/socket-limits.ts               open files              the log and the members come first  fewer slots
//  2  transport/handshake-slots.ts (SDK)  slots for handshakes    the most crowded address loses one  disconnected
//  3  transport/client-slots.ts (SDK)     slots for clients       known keys, regulars, strangers     disconnected
//  4  gateway/round-robin.ts (SDK)        the order of frames     one frame for each connection       waits
//  5  access/budget.ts                    processor time          see above; handshakes pay too       waits
//  6  gateway/address-quota.ts            memory, open requests   each address: part of what is free  `busy`
//  7  hosting/execution/fair-queue.ts     the application's time  by the time accounts' weights       waits, or `busy`
//  8  http/request-queue.ts (HTTP)        room in a bundle        equal bytes for each address        waits, or `busy`
//  9  gateway/uplink-queue.ts             the uplink, when full   equal bytes for each sender         waits
// 10  protocol/engine/mempool.ts       the mempool            a quota for each key, and a total       refused
//
// HTTP counts its open requests and their bodies (6) before it asks for time (5). The traffic of members meets none of
// 3 to 9: daemon/loop/shares.ts gives each peer its share. In this folder, access.ts, roles.ts and tokens.ts decide who
// may use the APIs at all.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { calibrate, type Prices } from './prices.ts';
import { ABANDONED, CheapestFirstQueue, type RequestScope } from './scheduling.ts';

export const BUDGET_LIMITS = {
  /** The share of the event loop for all time accounts together, while blocks are being decided. */
  share: 0.6,
  /** The price factor for work that orders nothing. Such work gets at most a tenth of a busy event loop. */
  surcharge: 6,
  /** A time account waits while it owes more than this. */
  creditMicros: 50_000,
  /**
   * A key gets its own time account when its connection reaches this age. Until then all keys of an address share one.
   */
  keyAgeMs: 10_000,
  /** Beyond these numbers, further addresses or keys share one time account. */
  addressesMax: 256,
  keysPerAddressMax: 16,
  payEveryMs: 5,
} as const;

/** More reads than this do not wait in one queue. */
export const QUEUE_MAX = 256;
const NO_MAX = Number.POSITIVE_INFINITY;
const UNBOUNDED = { creditMicros: BUDGET_LIMITS.creditMicros, stepsMax: NO_MAX, jobsMax: NO_MAX };
const BOUNDED = { ...UNBOUNDED, stepsMax: QUEUE_MAX, jobsMax: QUEUE_MAX };

/** [BUD-7] The time accounts beside that of submissions. The number of connections bounds a queue without a maximum. */
const READ_QUEUE_LIMITS = {
  /** The questions that a payment needs. */
  fate: BOUNDED,
  /** One block wakes all subscribers. With so little credit they are answered in slices, between the votes. */
  feed: { ...BOUNDED, creditMicros: 1_000, stepsMax: NO_MAX },
  read: BOUNDED,
  /** Blocks and states, for the SDK and for other nodes. */
  history: UNBOUNDED,
  /** The answer `busy` to a read. */
  refusal: UNBOUNDED,
};
export type ReadKind = keyof typeof READ_QUEUE_LIMITS;

interface Debt {
  readonly now: () => number;
  readonly limits: { readonly creditMicros: number; readonly stepsMax: number; readonly jobsMax: number };
  readonly name: string;
  micros: number;
  /** The share of a granted key, or 1. */
  weight: number;
  /** True if the time account is that of a known key. */
  isKnown: boolean;
  /** True if the debt is cut to the credit, so that the time account never waits. */
  isCapped: boolean;
  /** The steps that wait until the time account may go on, and the jobs that wait for the running one. */
  readonly stepQueue: CheapestFirstQueue;
  readonly jobQueue: CheapestFirstQueue;
  hasJob: boolean;
  /** The cost of each connection, and the cost of an even share. No connection counts as cheaper than that share. */
  readonly costs: WeakMap<object, number>;
  evenCost: number;
}

export interface BudgetOptions {
  /** True if votes are waiting, or were a moment ago. Otherwise clients may use all of the event loop. */
  readonly isBusy: () => boolean;
  /** Only for an observer: returns for how many ms the event loop has been idle since the start. */
  readonly idleMs?: (() => number) | undefined;
  /** Keys in hex. Each counts as an address of its own. */
  readonly named?: ReadonlySet<string> | undefined;
  /** Returns the share of a key that has a grant. Such a key counts as an address of its own. */
  readonly shareOf?: (key: Bytes) => number | undefined;
  /** True for other keys that count as an address of their own: those of members and issuers. */
  readonly isKnown?: (key: Bytes) => boolean;
  /** True if this sponsor's read credential for this reader no longer counts. */
  readonly isOutdated?: (sponsor: Bytes, reader: Bytes) => boolean;
  /** True if the chain has issuers. Default: true if `shareOf` is given. */
  readonly isClosed?: () => boolean;
  /** Default: measured now. */
  readonly prices?: Prices;
  /** A monotonic clock, in milliseconds. */
  readonly now?: () => number;
}

export class TimeBudget {
  readonly prices: Prices;
  readonly #options: BudgetOptions;
  readonly #now: () => number;
  /** By address, then by key or purpose. A debt outlives its connection, so reconnecting does not help. */
  readonly #debts = new Map<string, Map<string, Debt>>();
  #paidAt: number;
  #paidIdleMs: number;
  #timer: NodeJS.Timeout | null = null;

  constructor(options: BudgetOptions) {
    this.#options = options;
    this.prices = options.prices ?? calibrate();
    this.#now = options.now ?? (() => performance.now());
    this.#paidAt = this.#now();
    this.#paidIdleMs = options.idleMs?.() ?? 0;
  }

  isNamedInConfig(key: Bytes): boolean {
    return this.#options.named?.has(toHex(key)) === true;
  }

  /** True if the key is known: named, granted, a member's or an issuer's. */
  isKnownKey(key: Bytes): boolean {
    return this.#weightOf(key) !== null;
  }

  #weightOf(key: Bytes): number | null {
    return this.#options.shareOf?.(key) ?? (this.isNamedInConfig(key) || this.#options.isKnown?.(key) ? 1 : null);
  }

  /**
   * Returns the time account for what an address does without a known key. `handshakes` is for the steps before a
   * caller can name its key. That time account never waits, because a known key may be behind the address. Its debt
   * only slows the address's other time accounts.
   */
  accountOfAddress(address: string, purpose: 'handshakes' | 'strangers' | 'http' | 'https' | 'metrics'): TimeAccount {
    return this.#createAccount((reading) =>
      Object.assign(this.#getOrCreateDebt(address, purpose, reading), { isCapped: purpose === 'handshakes' }),
    );
  }

  /** [AUTH-25] Returns the key whose budget and connection slots a client uses now: its sponsor's, or its own. */
  payerOf(key: Bytes, sponsor: Bytes): Bytes {
    return equalBytes(key, sponsor) || this.#options.isOutdated?.(sponsor, key) ? key : sponsor;
  }

  /** [BUD-3] Returns the time account of a connection that has just proved this key. */
  accountOfClient(address: string, key: Bytes, sponsor = key): TimeAccount {
    const keyName = toHex(key);
    const sponsorName = toHex(sponsor);
    const ownFrom = this.#now() + BUDGET_LIMITS.keyAgeMs;

    return this.#createAccount((reading) => {
      // A grant or a read credential may begin or end while the connection lasts.
      const payer = this.payerOf(key, sponsor);
      const name = payer === key ? keyName : sponsorName;
      const weight = this.#weightOf(payer);
      if (weight === null) return this.#getOrCreateDebt(address, this.#now() < ownFrom ? '' : name, reading);
      return this.#debtOfKnownKey(name, weight, reading);
    });
  }

  /**
   * [BUD-3] Returns the time account of one request with a token. `clientKey` is the token's key, in hex.
   * A request is short, so its weight is looked up once.
   */
  accountOfToken(clientKey: string): TimeAccount {
    const weight = this.#weightOf(Buffer.from(clientKey, 'hex')) ?? 1;
    return this.#createAccount((reading) => this.#debtOfKnownKey(clientKey, weight, reading));
  }

  #debtOfKnownKey(name: string, weight: number, reading?: ReadKind): Debt {
    const debt = this.#getOrCreateDebt(name, name, reading, NO_MAX);
    debt.weight = weight;
    debt.isKnown = true;
    return debt;
  }

  #createAccount(debt: (reading?: ReadKind) => Debt): TimeAccount {
    return new TimeAccount(this.prices, debt, () => this.#scheduleResume());
  }

  #getOrCreateDebt(address: string, user: string, reading?: ReadKind, room: number = BUDGET_LIMITS.addressesMax): Debt {
    this.#payDownDebts();
    const debts = getOrCreateBounded(this.#debts, address, room, () => new Map<string, Debt>());
    const name = reading ? `${user} ${reading}` : user;
    const limits = reading && debts.size < BUDGET_LIMITS.keysPerAddressMax ? READ_QUEUE_LIMITS[reading] : UNBOUNDED;
    return getOrCreateBounded(debts, name, BUDGET_LIMITS.keysPerAddressMax, () =>
      createEmptyDebt(`${address} ${name}`, limits, this.#now),
    );
  }

  /** [BUD-2] Pays with the time that has passed, and forgets time accounts that owe nothing. */
  #payDownDebts(): void {
    const { payEveryMs, share, surcharge } = BUDGET_LIMITS;
    const ms = this.#now() - this.#paidAt;
    if (ms < payEveryMs) return;
    this.#paidAt += ms;

    const { isBusy, shareOf, isClosed = () => shareOf !== undefined } = this.#options;
    const addresses = [...this.#debts.values()].map((accounts) => groupDebtors([...accounts.values()]));
    const strangers = groupDebtors(addresses.filter(({ isKnown }) => !isKnown));
    const debtors = isClosed() ? [strangers, ...addresses.filter(({ isKnown }) => isKnown)] : addresses;

    const idleMs = (this.#options.idleMs?.() ?? 0) - this.#paidIdleMs;
    this.#paidIdleMs += idleMs;
    // An idle node pays so fast that even surcharged work may take the whole event loop.
    const freeMs = isBusy() ? Math.min(idleMs, ms) : ms;
    distributePayment(groupDebtors(debtors), 1_000 * (freeMs * surcharge + (ms - freeMs) * share));

    for (const [address, debts] of this.#debts) {
      for (const [name, { micros, stepQueue, hasJob }] of debts)
        if (micros < 1 && stepQueue.size === 0 && !hasJob) debts.delete(name);
      if (debts.size === 0) this.#debts.delete(address);
    }
  }

  #scheduleResume(): void {
    this.#timer ??= setTimeout(() => this.#resumeSolventAccounts(), BUDGET_LIMITS.payEveryMs).unref();
  }

  #resumeSolventAccounts(): void {
    this.#timer = null;
    this.#payDownDebts();

    for (const debt of [...this.#debts.values()].flatMap((debts) => [...debts.values()])) {
      while (isSolvent(debt) && debt.stepQueue.resumeNext());
      if (debt.stepQueue.size > 0) this.#scheduleResume();
    }
  }
}

export class TimeAccount {
  readonly prices: Prices;
  /** Without an owner, steps wait for as long as it takes. */
  readonly owner: RequestScope | undefined;
  readonly #resolveDebt: (reading?: ReadKind) => Debt;
  readonly #scheduleResume: () => void;

  constructor(prices: Prices, debt: (reading?: ReadKind) => Debt, scheduleResume: () => void, owner?: RequestScope) {
    this.owner = owner;
    this.prices = prices;
    this.#resolveDebt = debt;
    this.#scheduleResume = scheduleResume;
  }

  /** Returns this time account, or its sibling for a kind of reading, for the work of one owner. */
  scopedTo(owner: RequestScope, reading?: ReadKind): TimeAccount {
    return new TimeAccount(this.prices, (other = reading) => this.#resolveDebt(other), this.#scheduleResume, owner);
  }

  /** [APP-37] The name and the weight of this time account, for other resources that are divided by shares. */
  get share(): { readonly name: string; readonly weight: number } {
    return this.#resolveDebt();
  }

  /** Steps that wait until this time account may go on. */
  get queuedSteps(): number {
    return this.#resolveDebt().stepQueue.size;
  }

  /** Adds to the debt at the plain price. Use it for work that orders a bundle, or hands out a new block. */
  charge(micros: number): void {
    const debt = this.#resolveDebt();
    debt.micros += micros;
    this.#addConnectionCost(debt, micros);
    if (debt.isCapped) debt.micros = Math.min(debt.micros, BUDGET_LIMITS.creditMicros);
  }

  /** Adds to the debt at the raised price. Use it for handshakes, queries, history and refused bundles. */
  surcharge(micros: number): void {
    this.charge(BUDGET_LIMITS.surcharge * micros);
  }

  /** Returns true if the time account owes too much. Then `resume` is called once, when enough is paid. */
  deferIfOverdrawn(resume: () => void): boolean {
    const debt = this.#resolveDebt();
    if (isSolvent(debt)) return false;
    if (!debt.stepQueue.has(resume))
      debt.stepQueue.add({ cost: this.#connectionCost(debt), owner: this.owner, resume });
    this.#scheduleResume();
    return true;
  }

  /**
   * Runs a step in its turn. The step must charge the time account at once, before the next one is let through.
   * @throws ABANDONED if the owner leaves first, or if the queue is full
   */
  runWhenSolvent<Result>(step: () => Result): Promise<Awaited<Result>> {
    const debt = this.#resolveDebt();
    return this.#runOrQueueStep(debt, this.#connectionCost(debt), step);
  }

  /** As `runWhenSolvent`, but without a promise: calls `step` in its turn, or else `abandon`. Neither may throw. */
  callWhenSolvent(step: () => void, abandon: (reason: Error) => void): void {
    const debt = this.#resolveDebt();
    this.#callOrQueueStep(debt, this.#connectionCost(debt), step, abandon);
  }

  /**
   * Runs a job whose price is not known in advance.
   * A time account runs one such job at a time, so it overdraws by at most one job.
   * @throws ABANDONED as `runWhenSolvent` does
   */
  async runExclusive<Result>(job: () => Promise<Result>): Promise<Result> {
    const { owner } = this;
    const debt = this.#resolveDebt();
    const cost = this.#connectionCost(debt);

    if (debt.hasJob)
      await new Promise<void>((resume, abandon) =>
        debt.jobQueue.add({ cost, owner, resume, abandon }, debt.limits.jobsMax),
      );
    debt.hasJob = true;

    try {
      // The job has had its turn, so it goes before the steps.
      return await this.#runOrQueueStep(debt, -1, () => {
        // A job that only waits pays nothing, but it holds up the others.
        const startedAt = debt.now();
        return job().finally(() => this.#addConnectionCost(debt, 1_000 * (debt.now() - startedAt)));
      });
    } finally {
      debt.hasJob = debt.jobQueue.resumeNext();
    }
  }

  #runOrQueueStep<Result>(debt: Debt, cost: number, step: () => Result): Promise<Awaited<Result>> {
    const runStep = async (): Promise<Awaited<Result>> => await step();
    return new Promise((resolve, abandon) => this.#callOrQueueStep(debt, cost, () => resolve(runStep()), abandon));
  }

  #callOrQueueStep(debt: Debt, cost: number, resume: () => void, abandon: (reason: Error) => void): void {
    const { owner } = this;
    if (owner?.isCancelled) return abandon(ABANDONED);

    // A job that has had its turn comes with a negative cost, and skips the queue.
    const isNext = debt.stepQueue.size === 0 || cost < 0;
    if (isSolvent(debt) && isNext) return resume();

    this.#scheduleResume();
    debt.stepQueue.add({ cost, owner, abandon, resume }, debt.limits.stepsMax);
  }

  #addConnectionCost(debt: Debt, micros: number): void {
    if (this.owner) debt.costs.set(this.owner.connection, this.#connectionCost(debt) + micros);
    debt.evenCost += micros / (1 + debt.stepQueue.size + debt.jobQueue.size);
  }

  #connectionCost({ costs, evenCost }: Debt): number {
    return Math.max(evenCost, (this.owner && costs.get(this.owner.connection)) ?? 0);
  }
}

const createEmptyDebt = (name: string, limits: Debt['limits'], now: () => number): Debt => ({
  now,
  limits,
  name,
  micros: 0,
  weight: 1,
  isKnown: false,
  isCapped: false,
  stepQueue: new CheapestFirstQueue(),
  jobQueue: new CheapestFirstQueue(),
  hasJob: false,
  costs: new WeakMap(),
  evenCost: 0,
});
const isSolvent = ({ micros, limits }: Debt): boolean => micros <= limits.creditMicros;

/** Returns the entry of this name, or makes it. If the map is full, returns the entry that all others share. */
function getOrCreateBounded<Entry>(
  map: Map<string, Entry>,
  name: string,
  entriesMax: number,
  make: () => Entry,
): Entry {
  const known = map.get(name);
  if (known !== undefined) return known;

  const key = map.size < entriesMax ? name : '';
  const entry = map.get(key) ?? make();
  map.set(key, entry);
  return entry;
}

/**
 * A time account, or a group that shares its payments: the time accounts of an address, or the addresses of all
 * strangers.
 */
type Debtor = Pick<Debt, 'micros' | 'weight' | 'isKnown'> & { readonly parts?: Debtor[] };

function groupDebtors(parts: Debtor[]): Debtor {
  const { weight = 1, isKnown = false } = parts[0] ?? {};
  return { parts, weight, isKnown, micros: parts.reduce((sum, { micros }) => sum + micros, 0) };
}

function distributePayment(debtor: Debtor, micros: number): void {
  debtor.micros -= micros;
  for (const [part, paid] of divideByWeight(micros, debtor.parts ?? [])) distributePayment(part, paid);
}

/** Divides an amount by weight. A debtor gets no more than it owes, and the others share the rest. */
function divideByWeight(amount: number, debtors: Debtor[]): [Debtor, number][] {
  let left = amount;
  let weights = debtors.reduce((sum, { weight }) => sum + weight, 0);

  return debtors
    .sort((a, b) => a.micros / a.weight - b.micros / b.weight)
    .map((debtor) => {
      const part = Math.min(debtor.micros, (left * debtor.weight) / weights);
      weights -= debtor.weight;
      left -= part;
      return [debtor, part];
    });
}

let lastTurn = Promise.resolve();

/** Resolves in a turn of the event loop that no other caller gets. Votes are read between two long steps. */
export function yieldToEventLoop(): Promise<void> {
  lastTurn = lastTurn.then(() => new Promise((resolve) => setImmediate(resolve)));
  return lastTurn;
}
