// Asks the replicas' HTTP APIs for heights and epoch proofs, to plan a change. Asks twice if a replica must catch up.

import { toHex } from '../../crypto/bytes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Change } from '../../protocol/verify/verify.ts';
import type { Endpoint } from '../shared/network.ts';
import { note } from '../shared/output.ts';
import { fetchStatus } from '../shared/replica-http.ts';
import type { Later, ReportedHeight } from './epoch-plan.ts';

const askMs = 2_000;
/** The time between the two samples. */
const APART_MS = 1_000;

/** Omits replicas without a known HTTP address, because they may not be down. */
export async function askStandings(
  endpoints: readonly Endpoint[],
  genesis: Genesis,
): Promise<readonly ReportedHeight[]> {
  const standings = await Promise.all(
    endpoints.map(async ({ name, http }): Promise<ReportedHeight | null> => {
      if (http === null) return null;
      const status = await fetchStatus(http, askMs);
      const isOurs = status === null || status.chain.chainId === toHex(genesis.chainId);
      if (!isOurs) note(`${http}: a replica of another network answers there`);
      const height = status === null || !isOurs ? null : status.height;
      // A replica that was given by address reports its own name.
      if (name !== null) return { name, height };
      if (status === null) note(`${http}: no replica answers there`);
      return status === null || height === null ? null : { name: status.node.name, height };
    }),
  );
  return standings.filter((each) => each !== null);
}

/** `later` is a second sample if the holder of a new key answers, otherwise null. */
export async function askTwice(
  endpoints: readonly Endpoint[],
  genesis: Genesis,
  changes: readonly Change[],
): Promise<{ readonly standings: readonly ReportedHeight[]; readonly later: Later | null }> {
  const began = performance.now();
  const standings = await askStandings(endpoints, genesis);
  const comes = (name: string) => changes.some((change) => 'publicKey' in change && change.name === name);
  if (!standings.some(({ name, height }) => height !== null && comes(name))) return { standings, later: null };
  await new Promise((resolve) => setTimeout(resolve, Math.max(0, began + APART_MS - performance.now())));
  const seconds = (performance.now() - began) / 1000;
  return { standings, later: { seconds, standings: await askStandings(endpoints, genesis) } };
}
