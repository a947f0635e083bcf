// [DRV-17] The debts of the queues (backlog.ts). A queue that has made geth work for nothing owes that work, in gas.
// Until the debt is paid off, the queue may not take the same kind of risk again.
//
// Time pays a debt off. For each kind, all queues together earn one block's gas in 300 seconds.
//
// All members must agree on the debts, also after a restart or a snapshot, and geth's chain is the only stored state.
// So each block lists the open debts as withdrawals (EIP-4895) of the amount zero, which change no account. The address
// is a hash of the kind and the queue, and `validatorIndex` has the remaining seconds.
//
// `extraData` has too few bytes for the debts. A debt forbids a risk, and not a queue: a budget that silenced a queue
// would let any user silence an honest member.

import { sha256 } from '../shared/setup.ts';
import { type EvmHead, hex, quantity, type Withdrawal } from './geth.ts';

const EARNING_SECONDS = 300;
/** More than a block can have debts. Explorers need each withdrawal's index to be unique. */
const INDEXES_PER_BLOCK = 1_024;

/**
 * `overflow`: transactions that did not fit by their declared gas did not fit by their real gas either.
 * `delegated`: an earlier transaction of the block has made that of a delegated account invalid.
 * `unused`: most of what the backlog had admitted, and so had read, did not get into the block.
 * `invalid`: geth has found a fault that transaction.ts has missed. No honest geth takes such a transaction.
 */
export type DebtKind = 'overflow' | 'delegated' | 'unused' | 'invalid';

export class Debts {
  readonly #head: EvmHead;
  /** By address: the seconds from the head's timestamp until the debt is paid off. */
  readonly #seconds: Map<string, number>;
  readonly #addresses = new Map<string, string>();

  constructor(head: EvmHead) {
    this.#head = head;
    this.#seconds = new Map(head.withdrawals.map(({ address, validatorIndex }) => [address, Number(validatorIndex)]));
  }

  owes(risk: DebtKind, queue: string): boolean {
    return this.#seconds.size > 0 && this.#seconds.has(this.#addressOf(risk, queue));
  }

  /** `timestamp` is that of the next block, and `queues` the number of all queues. */
  charge(risk: DebtKind, queue: string, gas: number, queues: number, timestamp: number): void {
    const seconds = Math.ceil((EARNING_SECONDS * queues * gas) / Number(this.#head.gasLimit));
    const address = this.#addressOf(risk, queue);
    this.#seconds.set(address, seconds + Math.max(this.#seconds.get(address) ?? 0, this.#passed(timestamp)));
  }

  /** Returns the debts for the next block. */
  withdrawalsAt(timestamp: number): Withdrawal[] {
    const passed = this.#passed(timestamp);
    return [...this.#seconds]
      .filter(([, seconds]) => seconds > passed)
      .map(([address, seconds], index) => ({
        index: quantity((Number(this.#head.number) + 1) * INDEXES_PER_BLOCK + index),
        validatorIndex: quantity(seconds - passed),
        address,
        amount: '0x0',
      }));
  }

  #passed(timestamp: number): number {
    return timestamp - Number(this.#head.timestamp);
  }

  #addressOf(risk: DebtKind, queue: string): string {
    const name = `${risk} ${queue}`;
    if (!this.#addresses.has(name)) this.#addresses.set(name, hex(sha256(name).subarray(0, 20)));
    return this.#addresses.get(name)!; // set above
  }
}
