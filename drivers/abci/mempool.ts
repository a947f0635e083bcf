// The transactions of this node's users, from CheckTx until they are executed. Nothing here affects the state.
// A transaction that passes CheckTx is submitted to synod, up to three times if it is not ordered or is left out.
// As in CometBFT, Commit excludes all checks, and the pending transactions are checked again after it, in order.
// A program may count nonces in CheckTx, and would otherwise refuse a user's next transaction.

import { setTimeout as pause } from 'node:timers/promises';
import { CheckTxType, type ResponseCheckTx } from 'cosmjs-types/tendermint/abci/types';
import type { AppNode } from '../../ledger/index.ts';
import type { Abci } from './connection.ts';
import { hashOf } from './results.ts';

const PENDING_MAX = 5_000;
const PENDING_BYTES_MAX = 24 << 20;
const TRIES_MAX = 3;
const RETRY_MS = 1_000;

export class Mempool {
  readonly #abci: Abci;
  /** By hash, in the order of their checks. */
  readonly #pending = new Map<string, Uint8Array>();
  #bytes = 0;
  #height = 0;
  /** Called at the next commit. */
  readonly #waiting: (() => void)[] = [];
  #last: Promise<unknown> = Promise.resolve();

  constructor(abci: Abci) {
    this.#abci = abci;
  }

  /**
   * Checks a transaction, and has it ordered if the code is 0.
   * `left` resolves when it has left the pool, with the reason if it was given up.
   */
  add(tx: Uint8Array, node: AppNode): Promise<{ check: ResponseCheckTx; left?: Promise<string | null> }> {
    return this.#exclusively(async () => {
      const hash = hashOf(tx);
      if (this.#pending.has(hash)) throw new Error('tx already exists in cache');
      if (this.#pending.size >= PENDING_MAX || this.#bytes > PENDING_BYTES_MAX) throw new Error('mempool is full');
      const check = await this.#abci('checkTx', { tx });
      if (check.code !== 0) return { check };
      this.#pending.set(hash, tx);
      this.#bytes += tx.length;
      return { check, left: this.#deliver(hash, tx, node) };
    });
  }

  /**
   * Commit resets the state of CheckTx. So no check runs until the pending transactions are checked again, in order.
   */
  commit(height: number, txs: readonly Uint8Array[], commit: () => Promise<void>): Promise<void> {
    return this.#exclusively(async () => {
      await commit();
      if (this.#pending.size > 0) for (const tx of txs) this.#drop(hashOf(tx));
      const checks = [...this.#pending].map(async ([hash, tx]) => {
        if ((await this.#abci('checkTx', { tx, type: CheckTxType.RECHECK })).code !== 0) this.#drop(hash);
      });
      await Promise.all(checks);
      this.#height = height;
      for (const wake of this.#waiting.splice(0)) wake();
    });
  }

  /** Submits again if the transaction was not ordered, or left out of its block. */
  async #deliver(hash: string, tx: Uint8Array, node: AppNode): Promise<string | null> {
    let reason = 'ProcessProposal rejects the transaction';
    for (let tries = 0; tries < TRIES_MAX && this.#pending.has(hash); tries++) {
      const height = await node.submit(tx).catch((error) => {
        reason = error.message;
        return pause(RETRY_MS, 0);
      });
      while (this.#height < height) await new Promise<void>((wake) => this.#waiting.push(wake));
    }
    return this.#drop(hash) ? reason : null;
  }

  #drop(hash: string): boolean {
    this.#bytes -= this.#pending.get(hash)?.length ?? 0;
    return this.#pending.delete(hash);
  }

  #exclusively<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => undefined);
    return result;
  }
}
