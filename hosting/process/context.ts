// Two services that child.ts gives to an application, inside the application's process.
// `HelperPrograms` starts helper programs such as geth. If one of them ends, the whole process ends and is restarted.
// `OwnTransactions` queues the transactions that the application submits itself, and sends them to the node in order.

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import type { Bytes } from '../../crypto/bytes.ts';
import { noOpTransaction } from '../../protocol/engine/no-op.ts';
import { CHUNK_BYTES_MAX, packTransactions, type Submitted } from './calls.ts';

/**
 * The programs that an application has started. If one of them ends before `stop`, the application's process
 * ends too.
 */
export class HelperPrograms {
  readonly #running = new Set<ChildProcess>();
  #isStopping = false;

  start = async ([program = '', ...args]: readonly string[]) => {
    const child = spawn(program, args, { stdio: ['ignore', 'inherit', 'inherit'] });
    await once(child, 'spawn');
    this.#running.add(child);
    child.on(
      'exit',
      (code, signal) => this.#running.has(child) && this.fail(`${program} has ended with ${signal ?? code}`),
    );
    return { stop: () => this.#stopProgram(child) };
  };

  /** An exit, unlike a message, lets the node report the last output of the programs too. */
  fail = (reason: string): void => {
    if (!this.#isStopping) process.stderr.write(`${reason}\n`, () => process.exit(1));
  };

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all([...this.#running].map((child) => this.#stopProgram(child)));
  }

  async #stopProgram(child: ChildProcess): Promise<void> {
    if (this.#running.delete(child) && child.kill('SIGTERM')) await once(child, 'exit');
  }
}

const WAITING_BYTES_MAX = 32 << 20;
/** The memory of a waiting transaction, without its bytes. */
const ENTRY_BYTES = 256;
/** The default limits of a bundle. */
const BATCH = { transactions: 1_024, bytes: 256 << 10 };

interface QueuedTransaction {
  readonly transaction: Bytes;
  resolve(height: number): void;
  reject(error: Error): void;
}

const refusalError = (code: string) => Object.assign(new Error(`the transaction is not ordered: ${code}`), { code });

/** [APP-40] One batch is under way at a time. That keeps the order, and makes large bundles under load. */
export class OwnTransactions {
  readonly #sendToNode: (packed: Bytes) => void;
  readonly #waiting: QueuedTransaction[] = [];
  #bytes = 0;

  constructor(send: (packed: Bytes) => void) {
    this.#sendToNode = send;
  }

  submit = (transaction: Bytes): Promise<number> =>
    new Promise((resolve, reject) => {
      if (transaction.length > CHUNK_BYTES_MAX / 2) return reject(refusalError('too-large'));
      if (this.#bytes > WAITING_BYTES_MAX) return reject(refusalError('busy'));
      this.#bytes += ENTRY_BYTES + transaction.length;
      if (this.#waiting.push({ transaction, resolve, reject }) === 1) setImmediate(() => this.#sendBatch());
    });

  tick = (): Promise<number> => this.submit(noOpTransaction());

  onBatchResult(answer: Submitted): void {
    for (const { transaction, resolve, reject } of this.#waiting.splice(0, answer.count)) {
      this.#bytes -= ENTRY_BYTES + transaction.length;
      if ('height' in answer) resolve(answer.height);
      else reject(refusalError(answer.refused));
    }
    if (this.#waiting.length > 0) this.#sendBatch();
  }

  #sendBatch(): void {
    const batch: Bytes[] = [];
    let bytes = 0;
    for (const { transaction } of this.#waiting) {
      bytes += transaction.length;
      if (batch.push(transaction) === BATCH.transactions || bytes >= BATCH.bytes) break;
    }
    this.#sendToNode(packTransactions(batch));
  }
}
