// Checks the users' signatures of a block on other threads, while the ledger's thread executes the block.
// crypto/signature-pool.ts has the threads. Their number, and a thread that dies or hangs, change no result.

import { signatureCheckOf } from '../../client/ledger/user-transaction.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { startSignatureJob, THREADS_MAX } from '../../crypto/signature-pool.ts';

/** [MAP-3] Begins the checks, and returns a function that says whether the signature at a position is valid. */
export function startSignatureChecks(
  transactions: readonly Bytes[],
  chainId: Bytes,
  threadsMax: number = THREADS_MAX,
): (position: number) => boolean {
  const checks = transactions.map((transaction) => signatureCheckOf(transaction, chainId));
  return startSignatureJob(checks, { threadsMax, onThreadFailure: reportThreadFailure }).isValid;
}

function reportThreadFailure(error: Error): void {
  process.stderr.write(`a thread that checks signatures has failed: ${error}\n`);
}
