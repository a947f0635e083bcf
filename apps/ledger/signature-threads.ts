// Checks the users' signatures of a block on other threads, while the ledger's thread executes the block.
//
// The threads share the block's bytes, a verdict for each transaction, and a counter with which they take the next
// transaction. The ledger's thread never waits. If a verdict is missing, that thread takes transactions like any other.
// If none is left, it checks the missing one itself.
// A verdict depends only on the bytes. So the number of threads, and a thread that dies or hangs, change no result.

import { availableParallelism } from 'node:os';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { hasValidSignature } from '../../client/ledger/user-transaction.ts';
import type { Bytes } from '../../crypto/bytes.ts';

/** Four threads check faster than one executes. */
const THREADS_MAX = isMainThread ? Math.min(4, availableParallelism() - 1) : 0;
/** Fewer transactions are not worth the waking of a thread. */
const TRANSACTIONS_PER_THREAD = 16;
/** A thread that has ended is replaced after this time. */
const RESTART_MS = 10_000;
const VERDICT = { open: 0, valid: 1, invalid: 2 } as const;
const ROLE = 'synod-signatures';

interface Checks {
  readonly chainId: Bytes;
  readonly bytes: Bytes;
  /** The start of each transaction in `bytes`, and the end of the last one. */
  readonly offsets: readonly number[];
  /** A verdict for each transaction, and then the number of those that are taken. */
  readonly verdicts: Int32Array;
}

export const threads = new Set<Worker>();

/** [MAP-3] Begins the checks, and returns a function that says whether the signature at a position is valid. */
export function startSignatureChecks(transactions: readonly Bytes[], chainId: Bytes, threadsMax = THREADS_MAX) {
  const verifyOnThisThread = (position: number) => hasValidSignature(transactions[position]!, chainId);
  const wanted = Math.min(threadsMax, Math.floor(transactions.length / TRANSACTIONS_PER_THREAD));
  if (wanted === 0) return verifyOnThisThread;
  if (threads.size < wanted) startThread();

  const offsets = [0];
  for (const { length } of transactions) offsets.push(offsets.at(-1)! + length);
  const bytes = new Uint8Array(new SharedArrayBuffer(offsets.at(-1)!));
  for (const [position, transaction] of transactions.entries()) bytes.set(transaction, offsets[position]);
  const checks = { chainId, bytes, offsets, verdicts: new Int32Array(new SharedArrayBuffer(4 * offsets.length)) };
  for (const thread of threads) thread.postMessage(checks);

  return (position: number): boolean => {
    while (Atomics.load(checks.verdicts, position) === VERDICT.open)
      if (!verifyNextSignature(checks)) return verifyOnThisThread(position);
    return Atomics.load(checks.verdicts, position) === VERDICT.valid;
  };
}

/** Checks the next transaction that no thread has taken. Returns false if there is none. */
function verifyNextSignature({ chainId, bytes, offsets, verdicts }: Checks): boolean {
  const count = offsets.length - 1;
  const position = Atomics.add(verdicts, count, 1);
  if (position >= count) return false;
  const isValid = hasValidSignature(bytes.slice(offsets[position], offsets[position + 1]), chainId);
  Atomics.store(verdicts, position, isValid ? VERDICT.valid : VERDICT.invalid);
  return true;
}

function startThread(): void {
  try {
    const thread = new Worker(new URL(import.meta.url), { workerData: ROLE });
    thread.on('error', (error) => process.stderr.write(`a thread that checks signatures has failed: ${error}\n`));
    thread.on('exit', () => setTimeout(() => threads.delete(thread), RESTART_MS).unref()).unref();
    threads.add(thread);
  } catch {
    // The system has no thread to give, so the ledger's own does the work.
  }
}

if (workerData === ROLE)
  parentPort?.on('message', (checks: Checks) => {
    while (verifyNextSignature(checks));
  });
