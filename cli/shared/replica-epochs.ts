// Fetches the epoch proofs from the replicas' HTTP APIs, verifies them, and chooses among the answers.
// The route is public, so these requests carry no token.

import { epochsFileLimit } from '../../client/epochs-reader.ts';
import { AdaptiveDeadline, ANSWER_MS_MAX, LATE_MESSAGE, queryAllWithRetry } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { UnfinishedAnswer } from '../../client/net/fetch-bounded.ts';
import { missingRecoveryError } from '../../client/net/named-recoveries.ts';
import { decodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { native } from '../../crypto/native.ts';
import { unknownRulesError } from '../../daemon/node/history-error.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { deadlineOf, type NodeApi } from './node-api.ts';
import { printNotice } from './output.ts';

/**
 * Returns the epochs that a replica can prove. Null if the answer is missing or invalid.
 * @throws HistoryError rules-unknown
 */
export async function fetchEpochs(
  api: NodeApi,
  genesis: Genesis,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<EpochChain | null> {
  const [epochs = null] = await fetchEpochsFromAll([{ api }], genesis, timeoutMs, signal);
  return epochs;
}

/** Returns null if the file is invalid. @throws HistoryError rules-unknown */
function verifyEpochsFile(file: Uint8Array, genesis: Genesis, proved: EpochChain): EpochChain | null {
  const epochs = decodeEpochsFile(file, genesis, proved);
  if (epochs instanceof EpochChain) return epochs;
  if (epochs.beyond !== undefined) throw unknownRulesError(epochs.beyond);
  return null;
}

/**
 * Returns the epochs that each replica proves; null for a missing or invalid answer.
 * [NET-8] If most answers are still arriving after `timeoutMs`, asks for those again with more time.
 * The retries end when `signal` aborts.
 */
export async function fetchEpochsFromAll(
  endpoints: readonly { readonly api: NodeApi | null }[],
  genesis: Genesis,
  timeoutMs = FIRST_ANSWER_MS,
  signal?: AbortSignal,
): Promise<(EpochChain | null)[]> {
  // A long file is verified while it arrives, and a retry must not repeat that work.
  const provedBy = new Map<NodeApi, EpochChain>();
  const fetchFromReplica = async (api: NodeApi, deadlineMs: number) => {
    const proved = provedBy.get(api) ?? new EpochChain({ genesis, crypto: native });
    provedBy.set(api, proved);

    const path = '/v1/epochs';
    const limit = epochsFileLimit(proved);
    if (deadlineMs > timeoutMs) printNotice(`${api.url}${path}: ${LATE_MESSAGE} (${deadlineMs} ms)`);
    // The route is public, so it gets no token. A bad file of tokens still ends the command before its work begins.
    api.findTokenInFile(path);
    const answer = await api
      .fetchWithoutToken(path, { signal: deadlineOf(deadlineMs, signal) }, limit)
      .catch((error: unknown) => (error instanceof UnfinishedAnswer && !signal?.aborted ? ('late' as const) : null));
    if (answer === null || answer === 'late') return answer;
    return answer.status < 400 && answer.body !== null ? verifyEpochsFile(answer.body, genesis, proved) : null;
  };

  const apis = endpoints.flatMap(({ api }) => api ?? []);
  const answers = await queryAllWithRetry(
    apis,
    new AdaptiveDeadline(timeoutMs, ANSWER_MS_MAX),
    fetchFromReplica,
    (answer) => answer === 'late',
  );
  return endpoints.map(({ api }) => {
    const answer = api === null ? null : answers[apis.indexOf(api)];
    return answer instanceof EpochChain ? answer : null;
  });
}

/** [REC-49] True if a replica has answered with epochs that lack a recovery which this host has accepted. */
export const lacksRecovery = (fetched: EpochChain | null | undefined): boolean =>
  (fetched?.missingRecoveries.length ?? 0) > 0;

/**
 * Returns the longest epoch chain that has all accepted recoveries, or else `known`.
 * Every proof is verified, so the source does not matter.
 */
export function preferredEpochChain(known: EpochChain, fetched: readonly (EpochChain | null)[]): EpochChain {
  const candidates = [known, ...fetched].flatMap((each) => (each === null || lacksRecovery(each) ? [] : each));
  return candidates.reduce((a, b) => (b.last.epoch > a.last.epoch ? b : a), candidates[0] ?? known);
}

/**
 * Like `preferredEpochChain`, for a caller that has no other nodes to ask.
 * @throws ClientError recovery-missing if replicas have answered, and no chain has all accepted recoveries
 */
export function longestEpochChain(known: EpochChain, fetched: readonly (EpochChain | null)[]): EpochChain {
  const epochs = preferredEpochChain(known, fetched);
  if (lacksRecovery(epochs) && fetched.some(lacksRecovery)) throw missingRecoveryError(epochs);
  return epochs;
}

/**
 * [REC-49] Returns the endpoints without those that lack an accepted recovery, for answers that carry no proof.
 * @throws ClientError recovery-missing if no replica that answers shows them all
 */
export async function dropUnrecoveredEndpoints<Endpoint extends { readonly api: NodeApi | null }>(
  endpoints: readonly Endpoint[],
  genesis: Genesis | null,
): Promise<readonly Endpoint[]> {
  if (!genesis?.recoveries?.length) return endpoints;
  const fetched = await fetchEpochsFromAll(endpoints, genesis);
  const answers = fetched.filter((each) => each !== null);
  if (answers[0] !== undefined && answers.every(lacksRecovery)) throw missingRecoveryError(answers[0]);
  return endpoints.filter((_, at) => !lacksRecovery(fetched[at]));
}
