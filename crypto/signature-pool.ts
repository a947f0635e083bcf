// Verifies many signatures on other threads, while the caller's thread does its other work. A process has one pool.
// A ledger uses it for the transactions of a block, and a reader for the certificates of a long chain.
//
// The threads share the bytes of a job, a verdict for each signature, and a counter with which they take the next
// signature. The caller's thread never waits. If a verdict is missing, that thread takes signatures like any other.
// If none is left, it verifies the missing one itself.
//
// Invariants:
//   - A verdict depends only on the bytes. So the number of threads, and a thread that dies or hangs, change no result.
//   - A thread starts when a job needs it, ends when the pool is idle, and never keeps the process alive.
//   - A thread runs this file. If a bundler has merged this file into a program, no thread starts, because each thread
//     would run that whole program again.
//
// Example: a job has 600 signatures, and the caller asks for the verdicts in order. The threads have reached number 90
// when the caller asks for number 10, so it only reads the verdict. If it catches up with the threads, it helps them.

import { availableParallelism } from 'node:os';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import type { Bytes } from './bytes.ts';
import { native } from './native.ts';
import type { SignatureCheck, SignatureJob } from './provider.ts';

const isOwnFile = /\/crypto\/signature-pool\.[jt]s$/.test(import.meta.url);

/** Four threads verify faster than one executes or stores. Zero if this process cannot use threads. */
export const THREADS_MAX: number = isMainThread && isOwnFile ? Math.min(4, availableParallelism() - 1) : 0;
/** Fewer signatures are not worth the waking of a thread. */
const SIGNATURES_PER_THREAD = 16;
/** The threads end after this time without a job. */
const IDLE_MS = 5_000;
/** A thread that has failed is replaced after this time. */
const RESTART_MS = 10_000;
const VERDICT = { open: 0, valid: 1, invalid: 2 } as const;
const ROLE = 'synod-signatures';
/** A check has a key, a message and a signature. */
const PARTS_PER_CHECK = 3;

interface SharedJob {
  /** The parts of all checks, one after the other. */
  readonly bytes: Bytes;
  /** The start of each part in `bytes`, and the end of the last one. */
  readonly offsets: Uint32Array;
  /** A verdict for each check, and then the number of the checks that are taken. */
  readonly verdicts: Int32Array;
}

export interface PoolOptions {
  readonly threadsMax?: number;
  /** Reports the failure of a thread that this job has started. The verdicts stay correct. */
  readonly onThreadFailure?: (error: Error) => void;
}

export const threads = new Set<Worker>();
let idleTimer: ReturnType<typeof setTimeout> | undefined;

/** Begins to verify these signatures as `native.verify` does. A small job runs only on the caller's thread. */
export function startSignatureJob(checks: readonly SignatureCheck[], options: PoolOptions = {}): SignatureJob {
  const { threadsMax = THREADS_MAX, onThreadFailure = () => {} } = options;
  const verifyOnThisThread = (position: number): boolean => native.verify(...checks[position]!);
  const wanted = Math.min(threadsMax, Math.floor(checks.length / SIGNATURES_PER_THREAD));
  if (wanted === 0) return { isValid: verifyOnThisThread, cancel: () => {} };

  if (threads.size < wanted) tryStartThread(onThreadFailure);
  clearTimeout(idleTimer);
  idleTimer = setTimeout(endThreads, IDLE_MS).unref();

  const job = copyToSharedMemory(checks);
  for (const thread of threads) thread.postMessage(job);

  return {
    isValid(position: number): boolean {
      while (Atomics.load(job.verdicts, position) === VERDICT.open)
        if (!verifyNextSignature(job)) return verifyOnThisThread(position);
      return Atomics.load(job.verdicts, position) === VERDICT.valid;
    },
    cancel: () => void Atomics.store(job.verdicts, checks.length, checks.length),
  };
}

function copyToSharedMemory(checks: readonly SignatureCheck[]): SharedJob {
  const parts = checks.flat();
  const offsets = new Uint32Array(new SharedArrayBuffer(4 * (parts.length + 1)));
  for (const [index, { length }] of parts.entries()) offsets[index + 1] = offsets[index]! + length;

  const bytes = new Uint8Array(new SharedArrayBuffer(offsets.at(-1)!));
  for (const [index, part] of parts.entries()) bytes.set(part, offsets[index]);
  return { bytes, offsets, verdicts: new Int32Array(new SharedArrayBuffer(4 * (checks.length + 1))) };
}

/** Verifies the next signature that no thread has taken. Returns false if there is none. */
function verifyNextSignature({ bytes, offsets, verdicts }: SharedJob): boolean {
  const count = verdicts.length - 1;
  const position = Atomics.add(verdicts, count, 1);
  if (position >= count) return false;

  // The libraries get copies, because not all of them accept shared memory.
  const first = PARTS_PER_CHECK * position;
  const copyPart = (index: number): Bytes => bytes.slice(offsets[first + index], offsets[first + index + 1]);
  const isValid = native.verify(copyPart(0), copyPart(1), copyPart(2));
  Atomics.store(verdicts, position, isValid ? VERDICT.valid : VERDICT.invalid);
  return true;
}

function tryStartThread(onFailure: (error: Error) => void): void {
  try {
    const thread = new Worker(new URL(import.meta.url), { workerData: ROLE });
    thread.on('error', onFailure);
    thread.on('exit', () => setTimeout(() => threads.delete(thread), RESTART_MS).unref()).unref();
    threads.add(thread);
  } catch {
    // The system has no thread to give, so the caller's own does the work.
  }
}

function endThreads(): void {
  for (const thread of threads) void thread.terminate();
  threads.clear();
}

if (workerData === ROLE)
  parentPort?.on('message', (job: SharedJob) => {
    while (verifyNextSignature(job));
  });
