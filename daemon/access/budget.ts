// The time budget: each client's share of the event loop. This file also shows how a node divides its other resources.
//
// One thread votes and serves clients. Keys cost nothing, and a request of 150 bytes can cost 35 ms. So limits
// on bytes or counts cannot protect the votes from a stranger (an unauthenticated client). Instead, each piece of work
// is charged to an account, in microseconds (prices.ts). Passing time pays the debts, and an account that owes more
// than 50 ms waits.
//
//   - While blocks are being decided, each second pays 600 ms of debts. At other times clients may use the whole event
//     loop.
//   - Work that orders nothing, such as a query or a refused bundle, is charged six times: the surcharge.
//   - The payment is divided evenly among the addresses that owe something, and then among the accounts of each
//     address. No debtor gets more than it owes, and the other debtors share the rest (max-min fairness).
//   - A known key counts as an address of its own, weighted by the share in its grant (allowlist entry). On a closed
//     chain (permissioned network), all strangers together count as one address.
//
// Debts are used instead of one queue, so that an expensive request delays only its sender. Time is divided by address
// first, because an address is the only thing that costs a stranger something. docs/reference/node.md, "Under load",
// lists what a flood can still do.
//
// Invariants: a debt outlives its connection, so reconnecting does not help. An account saves nothing while it is idle.
// Charges only delay work, and never decide whether a bundle or a block is valid.
//
// Example: on a busy node, address A floods queries of 1 ms each, and address B submits bundles that cost 50 ms a
// second. B gets its 50 ms and never waits. A gets the other 550 ms, which at six times the price buy about 92 queries
// a second.
//
// Ten files divide resources. A submission meets them in this order; "SDK" and "HTTP" mark those of one API only.
//
//     file                             resource               rule                                    over the limit
//  1  node/sockets.ts                  open files             the log and the members come first      fewer slots
//  2  transport/admission.ts (SDK)     slots for handshakes   the most crowded address loses one      disconnected
//  3  transport/client-slots.ts (SDK)  slots for clients      known keys, then regulars, strangers    disconnected
//  4  gateway/round-robin.ts (SDK)     the order of frames    one frame for each connection           waits
//  5  access/budget.ts                 processor time         see above; handshakes pay too           waits
//  6  gateway/pool-shares.ts           memory, open requests  an address gets a part of what is free  `busy`
//  7  app/fair-queue.ts                the application's time by the weights of the accounts          waits, or `busy`
//  8  http/request-queue.ts (HTTP)     room in a bundle       equal bytes for each address            waits, or `busy`
//  9  gateway/uplink-queue.ts          the uplink, when full  equal bytes for each sender             waits
// 10  protocol/engine/pool.ts          the pool (mempool)     a quota for each key, and a total       refused
//
// HTTP counts its open requests and their bodies (6) before it asks for time (5). The traffic of members meets none of
// 3 to 9: loop/shares.ts gives each peer its share. In this folder, access.ts, roles.ts and tokens.ts decide who may
// use the APIs at all.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { calibrate, type Prices } from './prices.ts';

export const BUDGET_LIMITS = {
  /** The share of the event loop for all accounts together, while blocks are being decided. */
  share: 0.6,
  /** The price factor for work that orders nothing. Such work gets at most a tenth of a busy event loop. */
  surcharge: 6,
  /** An account waits while it owes more than this. */
  creditMicros: 50_000,
  /** A key gets its own account when its connection reaches this age. Until then all keys of an address share one. */
  keyAgeMs: 10_000,
  /** Beyond these numbers, further addresses or keys share one account. */
  addressesMax: 256,
  keysPerAddressMax: 16,
  payEveryMs: 5,
} as const;

interface Debt {
  readonly name: string;
  micros: number;
  /** The share of a granted key, or 1. */
  weight: number;
  /** True if the account is that of a known key. */
  isKnown: boolean;
  /** True if the debt is cut to the credit, so that the account never waits. */
  isCapped: boolean;
  /** Called in this order when the account may go on. */
  readonly waiting: Set<() => void>;
  /** Jobs that have not ended, and the end of the last one. */
  jobs: number;
  lastJob: Promise<unknown>;
}

export interface BudgetOptions {
  /** True if votes are waiting, or were a moment ago. Otherwise clients may use all of the event loop. */
  readonly isBusy: () => boolean;
  /** Keys in hex. Each counts as an address of its own. */
  readonly named?: ReadonlySet<string> | undefined;
  /** Returns the share of a key that has a grant. Such a key counts as an address of its own. */
  readonly shareOf?: (key: Bytes) => number | undefined;
  /** True for other keys that count as an address of their own: those of members and issuers. */
  readonly isKnown?: (key: Bytes) => boolean;
  /** True if the chain has issuers. Default: true if `shareOf` is given. */
  readonly isClosed?: () => boolean;
  /** Default: measured now. */
  readonly prices?: Prices;
  /** A monotonic clock, in milliseconds. */
  readonly now?: () => number;
}

export class Budget {
  readonly prices: Prices;
  readonly #options: BudgetOptions;
  readonly #now: () => number;
  /** By address, then by key or purpose. A debt outlives its connection, so reconnecting does not help. */
  readonly #debts = new Map<string, Map<string, Debt>>();
  #paidAt: number;
  #timer: NodeJS.Timeout | null = null;

  constructor(options: BudgetOptions) {
    this.#options = options;
    this.prices = options.prices ?? calibrate();
    this.#now = options.now ?? (() => performance.now());
    this.#paidAt = this.#now();
  }

  isNamed(key: Bytes): boolean {
    return this.#options.named?.has(toHex(key)) === true;
  }

  /** True if the key is known: named, granted, a member's or an issuer's. */
  hasOwnShare(key: Bytes): boolean {
    return this.#weightOf(key) !== null;
  }

  #weightOf(key: Bytes): number | null {
    return this.#options.shareOf?.(key) ?? (this.isNamed(key) || this.#options.isKnown?.(key) ? 1 : null);
  }

  /**
   * Returns the account for what an address does without a known key. `handshakes` is for the steps before a
   * caller can name its key. That account never waits, because a known key may be behind the address. Its debt only
   * slows the address's other accounts.
   */
  ofAddress(address: string, purpose: 'handshakes' | 'strangers' | 'http' | 'metrics'): Account {
    return this.#account(() => Object.assign(this.#debt(address, purpose), { isCapped: purpose === 'handshakes' }));
  }

  /**
   * [BUD-3] Returns the account of a connection that has just proved this key. `hasToken`:
   * the operator has given the key a token.
   */
  ofClient(address: string, key: Bytes, hasToken = false): Account {
    const name = toHex(key);
    const ownFrom = this.#now() + BUDGET_LIMITS.keyAgeMs;
    return this.#account(() => {
      // A grant may begin or end while the connection lasts.
      const weight = this.#weightOf(key) ?? (hasToken ? 1 : null);
      if (weight === null) return this.#debt(address, this.#now() < ownFrom ? '' : name);
      return Object.assign(this.#debt(name, name, Number.POSITIVE_INFINITY), { weight, isKnown: true });
    });
  }

  #account(debt: () => Debt): Account {
    return new Account(this.prices, debt, () => this.#wakeSoon());
  }

  #debt(address: string, name: string, room: number = BUDGET_LIMITS.addressesMax): Debt {
    this.#pay();
    const debts = entryOf(this.#debts, address, room, () => new Map<string, Debt>());
    return entryOf(debts, name, BUDGET_LIMITS.keysPerAddressMax, () => noDebt(`${address} ${name}`));
  }

  /** [BUD-2] Pays with the time that has passed, and forgets accounts that owe nothing. */
  #pay(): void {
    const { payEveryMs, share, surcharge } = BUDGET_LIMITS;
    const ms = this.#now() - this.#paidAt;
    if (ms < payEveryMs) return;
    this.#paidAt += ms;
    const { isBusy, shareOf, isClosed = () => shareOf !== undefined } = this.#options;
    const addresses = [...this.#debts.values()].map((accounts) => groupOf([...accounts.values()]));
    const strangers = groupOf(addresses.filter(({ isKnown }) => !isKnown));
    const debtors = isClosed() ? [strangers, ...addresses.filter(({ isKnown }) => isKnown)] : addresses;
    // An idle node pays so fast that even surcharged work may take the whole event loop.
    const rate = isBusy() ? share : surcharge;
    payTo(groupOf(debtors), 1_000 * ms * rate);
    for (const [address, debts] of this.#debts) {
      for (const [name, { micros, waiting, jobs }] of debts)
        if (micros < 1 && waiting.size === 0 && jobs === 0) debts.delete(name);
      if (debts.size === 0) this.#debts.delete(address);
    }
  }

  #wakeSoon(): void {
    this.#timer ??= setTimeout(() => this.#wake(), BUDGET_LIMITS.payEveryMs).unref();
  }

  #wake(): void {
    this.#timer = null;
    this.#pay();
    for (const debt of [...this.#debts.values()].flatMap((debts) => [...debts.values()])) {
      for (const goOn of debt.waiting) {
        if (!isSolvent(debt)) break;
        debt.waiting.delete(goOn);
        goOn();
      }
      if (debt.waiting.size > 0) this.#wakeSoon();
    }
  }
}

export class Account {
  readonly prices: Prices;
  readonly #debt: () => Debt;
  readonly #wakeSoon: () => void;

  constructor(prices: Prices, debt: () => Debt, wakeSoon: () => void) {
    this.prices = prices;
    this.#debt = debt;
    this.#wakeSoon = wakeSoon;
  }

  /** [APP-37] The name and the weight of this account, for other resources that are divided by shares. */
  get share(): { readonly name: string; readonly weight: number } {
    return this.#debt();
  }

  /** Steps that wait until this account may go on. */
  get waiting(): number {
    return this.#debt().waiting.size;
  }

  /** Adds to the debt at the plain price. Use it for work that orders a bundle, or hands out a new block. */
  charge(micros: number): void {
    const debt = this.#debt();
    debt.micros += micros;
    if (debt.isCapped) debt.micros = Math.min(debt.micros, BUDGET_LIMITS.creditMicros);
  }

  /** Adds to the debt at the raised price. Use it for handshakes, queries, history and refused bundles. */
  surcharge(micros: number): void {
    this.charge(BUDGET_LIMITS.surcharge * micros);
  }

  /** Returns true if the account owes too much. Then `goOn` is called once, when enough is paid. */
  defers(goOn: () => void): boolean {
    const debt = this.#debt();
    if (isSolvent(debt)) return false;
    debt.waiting.add(goOn);
    this.#wakeSoon();
    return true;
  }

  /**
   * Runs a job whose price is not known in advance.
   * An account runs one such job at a time, so it overdraws by at most one job.
   */
  async run<Result>(job: () => Promise<Result>): Promise<Result> {
    const debt = this.#debt();
    debt.jobs += 1;
    const result = debt.lastJob.then(() => new Promise<void>((goOn) => this.defers(goOn) || goOn())).then(job);
    const ended = () => {
      debt.jobs -= 1;
    };
    debt.lastJob = result.then(ended, ended);
    return await result;
  }
}

const noDebt = (name: string): Debt => ({
  name,
  micros: 0,
  weight: 1,
  isKnown: false,
  isCapped: false,
  waiting: new Set(),
  jobs: 0,
  lastJob: Promise.resolve(),
});
const isSolvent = ({ micros }: Debt): boolean => micros <= BUDGET_LIMITS.creditMicros;

/** Returns the entry of this name, or makes it. If the map is full, returns the entry that all others share. */
function entryOf<Entry>(map: Map<string, Entry>, name: string, entriesMax: number, make: () => Entry): Entry {
  const key = map.has(name) || map.size < entriesMax ? name : '';
  const entry = map.get(key) ?? make();
  map.set(key, entry);
  return entry;
}

/** An account, or a group that shares its payments: the accounts of an address, or the addresses of all strangers. */
type Debtor = Pick<Debt, 'micros' | 'weight' | 'isKnown'> & { readonly parts?: Debtor[] };

function groupOf(parts: Debtor[]): Debtor {
  const { weight = 1, isKnown = false } = parts[0] ?? {};
  return { parts, weight, isKnown, micros: parts.reduce((sum, { micros }) => sum + micros, 0) };
}

function payTo(debtor: Debtor, micros: number): void {
  debtor.micros -= micros;
  for (const [part, paid] of evenly(micros, debtor.parts ?? [])) payTo(part, paid);
}

/** Divides an amount by weight. A debtor gets no more than it owes, and the others share the rest. */
function evenly(amount: number, debtors: Debtor[]): [Debtor, number][] {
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
export function ownTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => new Promise((resolve) => setImmediate(resolve)));
  return lastTurn;
}
