// The transactions of this node's users, from CheckTx until they are executed. Nothing here affects the state.
// A transaction that passes CheckTx goes through PrepareProposal, which may rewrite it (propose.ts).
// The result is submitted to synod, up to three times if it is not ordered or is left out.
// A block excludes all checks, and as in CometBFT the pending transactions are checked again after it, in order.
// A program may count nonces in CheckTx, and would otherwise refuse a user's next transaction.

import { setTimeout as pause } from 'node:timers/promises';
import { CheckTxType, type ResponseCheckTx } from 'cosmjs-types/tendermint/abci/types';
import type { AppNode } from '../../ledger/index.ts';
import { createSerialQueue } from '../shared/users.ts';
import type { Abci } from './connection.ts';
import { txHashHex } from './results.ts';

const PENDING_MAX = 5_000;
const PENDING_BYTES_MAX = 24 << 20;
const TRIES_MAX = 3;
const RETRY_MS = 1_000;

/** CometBFT's words, which clients look for. */
export const REPEATED = 'tx already exists in cache';

export interface MempoolParts {
  readonly abci: Abci;
  /** Returns the bytes to order for a transaction that has passed CheckTx. */
  prepare(tx: Uint8Array): Promise<Uint8Array>;
  /** Returns why no block would give these bytes to the program, or undefined. */
  refusalReason(tx: Uint8Array, isPrepared: boolean): string | undefined;
}

export interface Added {
  readonly check: ResponseCheckTx;
  /** Of the bytes that are ordered. */
  readonly hash: string;
  /** Absent if CheckTx refuses. Resolves when the transaction leaves the pool, with the reason if it was given up. */
  readonly left?: Promise<string | null>;
}

export class AbciMempool {
  readonly #parts: MempoolParts;
  /** The bytes that CheckTx has seen, by the hash of the ordered bytes, in the order of their checks. */
  readonly #pending = new Map<string, Uint8Array>();
  #bytes = 0;
  #height = 0;
  /** Called at the next commit. */
  readonly #commitWaiters: (() => void)[] = [];
  readonly #runExclusively = createSerialQueue();

  constructor(parts: MempoolParts) {
    this.#parts = parts;
  }

  /**
   * [DRV-31] Checks a transaction, and has it ordered if the code is 0. Throws for a repeat, or a user who has left.
   */
  add(tx: Uint8Array, node: AppNode, throwIfUserLeft: () => void): Promise<Added> {
    const { abci, prepare, refusalReason } = this.#parts;
    const checkNewAndHash = (bytes: Uint8Array, isPrepared: boolean) => {
      const hash = txHashHex(bytes);
      const problem = this.#pending.has(hash) ? REPEATED : refusalReason(bytes, isPrepared);
      if (problem !== undefined) throw new Error(problem);
      return hash;
    };

    return this.#runExclusively(async () => {
      throwIfUserLeft();
      const given = checkNewAndHash(tx, false);
      if (this.#pending.size >= PENDING_MAX || this.#bytes > PENDING_BYTES_MAX) throw new Error('mempool is full');

      const check = await abci('checkTx', { tx });
      if (check.code !== 0) return { check, hash: given };

      const prepared = await prepare(tx);
      const hash = checkNewAndHash(prepared, true);
      this.#pending.set(hash, tx);
      this.#bytes += tx.length;
      return { check, hash, left: this.#submitWithRetries(hash, prepared, node) };
    });
  }

  /**
   * Runs `execute`, which commits a block and returns the hashes of the transactions that are done, with its result.
   * Commit resets the state of CheckTx. So no check runs until the pending transactions are checked again, in order.
   */
  commit<Result extends { readonly done: readonly string[] }>(height: number, execute: () => Promise<Result>) {
    return this.#runExclusively(async () => {
      const result = await execute();
      for (const hash of result.done) this.#removePending(hash);

      const checks = [...this.#pending].map(async ([hash, tx]) => {
        if ((await this.#parts.abci('checkTx', { tx, type: CheckTxType.RECHECK })).code !== 0)
          this.#removePending(hash);
      });
      await Promise.all(checks);

      this.#height = height;
      for (const wake of this.#commitWaiters.splice(0)) wake();
      return result;
    });
  }

  /** Submits again if the transaction was not ordered, or left out of its block. */
  async #submitWithRetries(hash: string, tx: Uint8Array, node: AppNode): Promise<string | null> {
    let reason = 'ProcessProposal rejects the transaction';
    for (let tries = 0; tries < TRIES_MAX && this.#pending.has(hash); tries++) {
      const height = await node.submit(tx).catch((error) => {
        reason = error.message;
        return pause(RETRY_MS, 0);
      });
      while (this.#height < height) await new Promise<void>((wake) => this.#commitWaiters.push(wake));
    }
    return this.#removePending(hash) ? reason : null;
  }

  #removePending(hash: string): boolean {
    this.#bytes -= this.#pending.get(hash)?.length ?? 0;
    return this.#pending.delete(hash);
  }
}
