// [DRV-17] The debts of the queues (backlog.ts). A queue that has made geth work for nothing owes that work, in gas.
// For a while, the queue may not take the same kind of risk again.
//
// Time pays waste off. For each kind, all queues together earn one block's gas in 300 seconds. A queue's *record* is
// its waste that is not yet paid off. Its *debt* is the time without that risk, and is short while the record is small.
// With four members, overflows in a row cost 3 s, 24 s, 188 s, and from then on the full 25 minutes. So honest users
// hardly notice one accident in their queue, and a lasting attack gains only three more blocks.
//
// All members must agree on the debts, also after a restart or a snapshot, and geth's chain is the only stored state.
// So each block lists debts and records as withdrawals (EIP-4895) of the amount zero, which change no account. The
// address is a hash of the kind and the queue, and `validatorIndex` has the remaining seconds.
//
// `extraData` has too few bytes for the debts. A debt forbids a risk, and not a queue: a budget that silenced a queue
// would let any user silence an honest member.

import { sha256 } from '../../../hosting/contract/driver.ts';
import { type EvmHead, hex, toHexQuantity, type Withdrawal } from './geth.ts';

const EARNING_SECONDS = 300;
/** For each block of gas by which the record is below this many, a debt is an eighth as long. */
const FULL_DEBT_BLOCKS = 4;
/** More than a block can have debts. Explorers need each withdrawal's index to be unique. */
const INDEXES_PER_BLOCK = 1_024;

/**
 * `overflow`: transactions that did not fit by their declared gas did not fit by their real gas either.
 * `delegated`: an earlier transaction of the block has made that of a delegated account invalid.
 * `unused`: most of what the backlog had admitted, and so had read, did not get into the block.
 * `invalid`: geth has found a fault that transaction.ts has missed. No honest geth takes such a transaction.
 */
export const debtKinds = ['overflow', 'delegated', 'unused', 'invalid'] as const;
export type DebtKind = (typeof debtKinds)[number];
type DebtEntry = DebtKind | `record ${DebtKind}`;

export class Debts {
  /** A line for the log, about each debt since the head. */
  readonly charged: string[] = [];
  readonly #head: EvmHead;
  /** By address: the seconds from the head's timestamp until the debt is paid off. */
  readonly #seconds: Map<string, number>;
  readonly #addresses = new Map<string, string>();

  constructor(head: EvmHead) {
    this.#head = head;
    this.#seconds = new Map(head.withdrawals.map(({ address, validatorIndex }) => [address, Number(validatorIndex)]));
  }

  /** Returns the seconds that remain at this timestamp, by default at the head's. */
  remainingSeconds(entry: DebtEntry, queue: string, timestamp = Number(this.#head.timestamp)): number {
    if (this.#seconds.size === 0) return 0;
    return Math.max(0, (this.#seconds.get(this.#addressOf(entry, queue)) ?? 0) - this.#secondsSinceHead(timestamp));
  }

  owes(risk: DebtKind, queue: string, timestamp?: number): boolean {
    return this.remainingSeconds(risk, queue, timestamp) > 0;
  }

  /** Returns the longest debt of these queues, in seconds. */
  longestSeconds(queues: readonly string[]): number {
    return Math.max(...queues.flatMap((queue) => debtKinds.map((risk) => this.remainingSeconds(risk, queue))));
  }

  /** `timestamp` is that of the next block, and `queues` the number of all queues. */
  charge(risk: DebtKind, queue: string, gas: number, queues: number, timestamp: number): void {
    const addSeconds = (entry: DebtEntry, seconds: number) => {
      const sum = seconds + this.remainingSeconds(entry, queue, timestamp);
      this.#seconds.set(this.#addressOf(entry, queue), sum + this.#secondsSinceHead(timestamp));
      return sum;
    };

    const full = Math.ceil((EARNING_SECONDS * queues * gas) / Number(this.#head.gasLimit));
    const blocks = Math.ceil(addSeconds(`record ${risk}`, full) / (EARNING_SECONDS * queues));
    // Only a faulty node proposes invalid transactions.
    const eighths = risk === 'invalid' ? 0 : Math.max(0, FULL_DEBT_BLOCKS - blocks);
    const seconds = addSeconds(risk, Math.ceil(full / (1 << (3 * eighths))));
    this.charged.push(`the queue ${queue} has a debt of the kind ${risk}, for ${seconds} s`);
  }

  /** Returns the debts for the next block. */
  withdrawalsAt(timestamp: number): Withdrawal[] {
    const passed = this.#secondsSinceHead(timestamp);
    return [...this.#seconds]
      .filter(([, seconds]) => seconds > passed)
      .map(([address, seconds], index) => ({
        index: toHexQuantity((Number(this.#head.number) + 1) * INDEXES_PER_BLOCK + index),
        validatorIndex: toHexQuantity(seconds - passed),
        address,
        amount: '0x0',
      }));
  }

  #secondsSinceHead(timestamp: number): number {
    return timestamp - Number(this.#head.timestamp);
  }

  #addressOf(risk: DebtEntry, queue: string): string {
    const name = `${risk} ${queue}`;
    if (!this.#addresses.has(name)) this.#addresses.set(name, hex(sha256(name).subarray(0, 20)));
    return this.#addresses.get(name)!; // set above
  }
}
