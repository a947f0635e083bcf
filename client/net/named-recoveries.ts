// [REC-49] Finds the recoveries that a client has named, before the client believes any node.
//
// The problem. A recovery replaces members that seem to be lost. If they return, they may be a quorum of the old epoch,
// and acknowledge writes that the recovered chain never has. Their proofs are valid for anybody who does not know that
// the epoch has ended. A recovery's hash does not say which epoch it ends, or where.
//
// So a client with a hash first fetches the recovery's proof, from any node. From then on the usual checks refuse every
// block and every state of the old history (EPO-28 to EPO-30). Until then the client sends and accepts nothing else.
//
// Example: node-1 and node-2 return in epoch 0, and node-0 has the recovered epoch 1. A client with the hash learns
// epoch 1 from node-0. If node-0 cannot be reached, the client fails with `recovery-missing`.

import { toHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { backoffMs } from './backoff.ts';
import { type LearnRequest, learnEpochs } from './epochs.ts';
import { setupFaultOf } from './setup-fault.ts';

const RETRY_BACKOFF = { firstMs: 50, maxMs: 1_000 };
/** The codes of a node that has answered. If several nodes differ, an earlier code explains more. */
const ANSWER_CODES = ['recovery-unknown', 'epoch-fork', 'rules-unknown', 'recovery-missing'] as const;

/** Returns the error for nodes that do not show the recoveries which this chain still lacks. */
export const missingRecoveryError = ({ missingRecoveries }: EpochChain): ClientError =>
  new ClientError('recovery-missing', { recoveries: missingRecoveries.map(toHex) });

/** Returns why these results of `learnEpochs` have left a recovery missing. Null if a retry may help at every node. */
export function explainMissingRecovery(epochs: EpochChain, codes: readonly (string | null)[]): ClientError | null {
  const answered = ANSWER_CODES.find((code) => codes.includes(code));
  if (answered === 'recovery-missing') return missingRecoveryError(epochs);

  const code = answered ?? (codes.every(setupFaultOf) ? setupFaultOf(codes[0] ?? null) : null);
  return code === null ? null : new ClientError(code);
}

/**
 * Asks all nodes at once, until one has proved the named recoveries to `epochs`. Asks nobody if none is missing.
 * A node that does not answer is asked again until `timeoutMs` has passed, but only if `retries` is true.
 * Returns the last code of each node. Never rejects.
 */
export async function learnNamedRecoveries(
  urls: readonly string[],
  { retries, signal, ...request }: Omit<LearnRequest, 'url'> & { readonly retries: boolean },
): Promise<(string | null)[]> {
  const { epochs, timeoutMs } = request;
  const isDone = () => epochs.missingRecoveries.length === 0 || signal?.aborted === true;
  if (isDone()) return [];

  const deadline = performance.now() + timeoutMs;
  const queries = urls.map((url) => ({ url, cancellation: new AbortController() }));
  const cancelAll = () => {
    for (const { cancellation } of queries) cancellation.abort();
  };

  const askNode = async ({ url, cancellation }: (typeof queries)[number]) => {
    for (let attempt = 0; ; attempt++) {
      const timeoutMs = deadline - performance.now();
      const { code } = await learnEpochs({ ...request, url, timeoutMs, signal: cancellation.signal });
      if (isDone()) cancelAll();

      const pauseMs = backoffMs(RETRY_BACKOFF, attempt);
      const isFinal = isDone() || explainMissingRecovery(epochs, [code]) !== null;
      if (isFinal || !retries || performance.now() + pauseMs >= deadline) return code;
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      if (isDone()) return code;
    }
  };

  signal?.addEventListener('abort', cancelAll);
  return await Promise.all(queries.map(askNode)).finally(() => signal?.removeEventListener('abort', cancelAll));
}
