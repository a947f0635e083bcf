// The transactions of this node's users, from CheckTx until they are executed. Nothing here affects the state.
// A transaction that passes CheckTx goes through PrepareProposal, which may rewrite it (propose.ts).
// The results are submitted to synod in batches. A batch fits into a block (block-limits.ts), and the next one waits
// until it is executed, so a transaction that must be submitted again is never overtaken.
// A transaction waits for as long as the network is busy or the blocks are full. Otherwise it gets three tries.
// A block excludes all checks, and as in CometBFT the pending transactions are checked again after it, in order.
// A program may count nonces in CheckTx, and would otherwise refuse a user's next transaction.

import { setTimeout as pause } from 'node:timers/promises';
import { CheckTxType, type ResponseCheckTx } from 'cosmjs-types/tendermint/abci/types';
import type { AppNode } from '../../ledger/index.ts';
import { createSerialQueue } from '../shared/users.ts';
import { type BlockLimits, encodeDeclaration, fitsGas, LIMITS_VERSION } from './block-limits.ts';
import type { Abci } from './connection.ts';
import { txHashHex } from './results.ts';

const PENDING_MAX = 5_000;
const PENDING_BYTES_MAX = 24 << 20;
const TRIES_MAX = 3;
const RETRY_MS = 1_000;
/** Half of a bundle's default limits, so that a batch and its declaration stay in one block. */
const BATCH = { transactions: 512, bytes: 128 << 10 };
/** The refusals of a submission that end by themselves. */
const TRANSIENT = ['busy', 'unknown', 'client-quota', 'mempool-full', 'sessions-full', 'disk-low'];
/** The refusals that a transaction's own bytes cause. */
const FINAL = ['too-large', 'malformed'];

/** CometBFT's words, which clients look for. */
export const REPEATED = 'tx already exists in cache';

export interface MempoolParts {
  readonly abci: Abci;
  /** Returns the bytes to order for a transaction that has passed CheckTx. */
  prepare(tx: Uint8Array): Promise<Uint8Array>;
  /** Returns why no block would give these bytes to the program, or undefined. */
  refusalReason(tx: Uint8Array, isPrepared: boolean): string | undefined;
  /** Returns the limits of the next block, and the driver's version in the last block, if there is one. */
  nextBlock(): { readonly limits: BlockLimits; readonly version: number | undefined };
}

/** The hashes of a block's transactions that need no further try, and of those for which it had no room. */
export interface BlockOutcome {
  readonly done: readonly string[];
  readonly deferred: readonly string[];
}

interface PendingTx {
  readonly hash: string;
  /** The bytes that CheckTx has seen, and the bytes to order. */
  readonly tx: Uint8Array;
  readonly prepared: Uint8Array;
  readonly gas: bigint;
  tries: number;
  /** True if the block of the last try had no room. */
  isDeferred: boolean;
  readonly leave: (reason: string | null) => void;
}

/** Returns why no block with these limits can hold the transaction, in CometBFT's words, or undefined. */
function findExcess({ prepared, gas }: Pick<PendingTx, 'prepared' | 'gas'>, limits: BlockLimits): string | undefined {
  if (!fitsGas(gas, limits)) return `gas wanted ${gas} is greater than max gas ${limits.gas}`;
  return prepared.length > limits.bytes ? `tx size is too big: ${prepared.length}, max: ${limits.bytes}` : undefined;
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
  /** By the hash of the ordered bytes, in the order of their checks. */
  readonly #pending = new Map<string, PendingTx>();
  #bytes = 0;
  #height = 0;
  #isSubmitting = false;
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
    const { abci, prepare, refusalReason, nextBlock } = this.#parts;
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
      const gas = check.gasWanted > 0n ? check.gasWanted : 0n;
      const excess = findExcess({ prepared, gas }, nextBlock().limits);
      if (excess !== undefined) throw new Error(excess);

      const left = new Promise<string | null>((leave) =>
        this.#pending.set(hash, { hash, tx, prepared, gas, tries: 0, isDeferred: false, leave }),
      );
      this.#bytes += tx.length;
      if (!this.#isSubmitting) void this.#submitPending(node);
      return { check, hash, left };
    });
  }

  /**
   * Runs `execute`, which commits a block and returns its outcome.
   * Commit resets the state of CheckTx. So no check runs until the pending transactions are checked again, in order.
   */
  commit<Result extends BlockOutcome>(height: number, execute: () => Promise<Result>) {
    return this.#runExclusively(async () => {
      const result = await execute();
      for (const hash of result.done) this.#removePending(hash);
      for (const pending of result.deferred.flatMap((hash) => this.#pending.get(hash) ?? [])) pending.isDeferred = true;

      const checks = [...this.#pending].map(async ([hash, { tx }]) => {
        if ((await this.#parts.abci('checkTx', { tx, type: CheckTxType.RECHECK })).code !== 0)
          this.#removePending(hash);
      });
      await Promise.all(checks);

      this.#height = height;
      for (const wake of this.#commitWaiters.splice(0)) wake();
      return result;
    });
  }

  /** Submits one batch after another, until no transaction is pending. */
  async #submitPending(node: AppNode): Promise<void> {
    this.#isSubmitting = true;
    while (this.#pending.size > 0) {
      const { limits, version } = this.#parts.nextBlock();
      // Only a block tells whether the members read declarations. The driver's first tick makes one.
      if (limits.gas !== null && version === undefined) {
        await this.#waitForCommit();
        continue;
      }

      const declaresGas = limits.gas !== null && (version ?? 1) >= LIMITS_VERSION;
      const { batch, gas } = this.#packBatch(limits);

      // If the declaration is refused, the transactions in its bundle are too.
      if (declaresGas && batch.length > 0) node.submit(encodeDeclaration(gas)).catch(() => undefined);
      const mustPause = await Promise.all(batch.map((pending) => this.#trySubmit(pending, node)));
      if (mustPause.includes(true)) await pause(RETRY_MS);
    }
    this.#isSubmitting = false;
  }

  /** [DRV-33] Returns the oldest transactions that fit into a block. Drops one that exceeds a lowered limit. */
  #packBatch(limits: BlockLimits): { batch: PendingTx[]; gas: bigint } {
    const batch: PendingTx[] = [];
    let gas = 0n;
    let bytes = 0;
    for (const pending of this.#pending.values()) {
      const excess = findExcess(pending, limits);
      if (excess !== undefined) {
        this.#removePending(pending.hash, excess);
        continue;
      }

      bytes += pending.prepared.length;
      const isFull = batch.length === BATCH.transactions || bytes > Math.min(BATCH.bytes, limits.bytes);
      if (batch.length > 0 && (isFull || !fitsGas(gas + pending.gas, limits))) break;
      gas += pending.gas;
      batch.push(pending);
    }
    return { batch, gas };
  }

  /** Submits a transaction once, and waits until its block is executed. Returns true if the next try must wait. */
  async #trySubmit(pending: PendingTx, node: AppNode): Promise<boolean> {
    const countTry = (reason: string) => ++pending.tries >= TRIES_MAX && this.#removePending(pending.hash, reason);
    pending.isDeferred = false;

    try {
      const height = await node.submit(pending.prepared);
      while (this.#height < height) await this.#waitForCommit();
      if (!pending.isDeferred) countTry('ProcessProposal rejects the transaction');
      return false;
    } catch (error) {
      const { code = '', message } = error as NodeJS.ErrnoException;
      if (FINAL.includes(code)) this.#removePending(pending.hash, message);
      else if (!TRANSIENT.includes(code)) countTry(message);
      return this.#pending.has(pending.hash);
    }
  }

  #waitForCommit(): Promise<void> {
    return new Promise((wake) => this.#commitWaiters.push(wake));
  }

  /** `reason` says why the transaction is given up. */
  #removePending(hash: string, reason: string | null = null): void {
    const pending = this.#pending.get(hash);
    this.#bytes -= pending?.tx.length ?? 0;
    this.#pending.delete(hash);
    pending?.leave(reason);
  }
}
