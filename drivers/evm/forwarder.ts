// Submits the transactions of the local geth's pool (mempool) to synod. Nothing here affects the state.
//
// The forwarder has geth build a trial block from its pool, and submits the transactions of that block. So geth's own
// rules decide about errors, pending nonces and replacements, and an honest member submits only what can be valid.
// A transaction that is left out of the next EVM block stays in the pool, and is submitted again after that block.

import { setTimeout as pause } from 'node:timers/promises';
import type { AppNode } from '../../ledger/index.ts';
import { bytesOf, type Geth, type Header, heightOf } from './geth.ts';
import { type BuiltBlock, isHalfFull, SubmitterQueue } from './seal.ts';

/**
 * Busy members submit at the same moments, the last one shortly before a seal.
 * Small blocks would cost the replicas more than geth.
 */
const GATHER = { ms: 250, leadMs: 100 };

interface Parts {
  readonly node: AppNode;
  readonly geth: Geth;
  /** Null during a seal. */
  head(): Header | null;
  buildFromPool(): Promise<BuiltBlock>;
}

export class PoolForwarder {
  /** Call this when geth's pool or head has changed. */
  wake = () => {};
  readonly #parts: Parts;
  /** The height at which each transaction was ordered; infinite while it is under way. */
  readonly #sent = new Map<string, number>();

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  async run(): Promise<never> {
    for (;;) {
      const woken = new Promise<void>((resolve) => {
        this.wake = resolve;
      });
      const head = this.#parts.head();
      const began = performance.now();
      // This fails if the head moves meanwhile.
      const raws = head && (await this.#chosen(head).catch(() => null));
      const isBusy = raws !== null && head === this.#parts.head() && this.#submit(raws, head!);
      // A build executes the whole pool, so it gets about a fifth of geth's time at most.
      await pause(Math.min(4 * (performance.now() - began), GATHER.ms));
      if (isBusy) await pause(GATHER.ms - ((Date.now() + GATHER.leadMs) % GATHER.ms));
      await woken;
    }
  }

  /**
   * [DRV-12] Returns the transactions that this geth would put into a block.
   * A contract can burn gas in that trial alone, and pay nothing.
   * So if real blocks have room, each sender's first one goes too.
   */
  async #chosen(head: Header): Promise<readonly string[]> {
    const { geth, buildFromPool } = this.#parts;
    const { executionPayload: trial } = await buildFromPool();
    if (!isHalfFull(trial) || isHalfFull(head)) return trial.transactions;
    type Pool = { pending: Record<string, Record<number, { hash: string; gasPrice: string }>> };
    const firsts = Object.values((await geth<Pool>('txpool_content')).pending)
      .flatMap((byNonce) => Object.values(byNonce).slice(0, 1))
      .filter(({ gasPrice }) => BigInt(gasPrice) >= BigInt(trial.baseFeePerGas));
    const raws = await Promise.all(firsts.map(({ hash }) => geth<string | null>('eth_getRawTransactionByHash', hash)));
    return [...new Set([...trial.transactions, ...raws.flatMap((raw) => raw ?? [])])];
  }

  /** Returns true if a transaction was new. */
  #submit(raws: readonly string[], head: Header): boolean {
    const sent = this.#sent;
    for (const [raw, height] of sent) if (height <= heightOf(head)) sent.delete(raw);
    const queue = new SubmitterQueue();
    const before = sent.size;
    for (const raw of raws) {
      const transaction = bytesOf(raw);
      if (queue.add(transaction, Number(head.gasLimit)) === null || sent.has(raw)) continue;
      sent.set(raw, Number.POSITIVE_INFINITY);
      this.#parts.node.submit(transaction).then(
        (height) => sent.set(raw, height),
        () => sent.delete(raw),
      );
    }
    return sent.size > before;
  }
}
