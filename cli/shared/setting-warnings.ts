// Warns of protocol parameters and addresses that are valid, but would cripple a network.
//
// The author of a genesis document or of an epoch change may be careless or hostile, and the others must notice before
// they agree. `synod genesis show` and the plan of a change print these warnings. The limits here are advice only:
// replicas do not enforce them.

import { equalBytes } from '../../crypto/bytes.ts';
import type { EpochSettings, Parameters } from '../../protocol/chain/genesis.ts';
import { isValidAddress } from '../../protocol/epoch/address.ts';

interface Range {
  /** A limit, and the harm of a value beyond it. */
  readonly min?: readonly [number, string];
  readonly max?: readonly [number, string];
}

/** Every parameter has an entry, so that a new one cannot be forgotten. */
const ranges: Record<keyof Parameters, Range> = {
  blockBytesMax: { min: [32_768, 'a block holds very little'] },
  blockBundlesMax: { min: [32, 'a block serves very few clients'] },
  bundleBytesMax: { min: [8_192, 'a client needs a signature for very few bytes'] },
  bundleTransactionsMax: { min: [16, 'a client needs a signature for very few transactions'] },
  transactionBytesMax: { min: [4_096, 'a change of several members or keys may not fit into a transaction'] },
  window: { min: [2, 'each block waits until the one before is decided'] },
  checkpointInterval: {
    min: [16, 'checkpoints take much of the time, and a new member can hardly come close enough to join'],
    max: [1_024, "pruning, and an operator's change of its own key, wait for that many blocks"],
  },
  validUntilHorizon: {
    min: [1_000, 'bundles may expire before they are ordered'],
    max: [1_000_000, 'sessions are remembered for so long that their table may fill up'],
  },
  timeDriftMsMax: {
    min: [1_000, 'ordinary clocks and delays exceed this'],
    max: [300_000, "a faulty primary can falsify the chain's time by this much"],
  },
  viewTimeoutMs: {
    min: [200, 'ordinary delays replace a healthy leader'],
    max: [20_000, 'a silent leader stops the chain for this long'],
  },
  heartbeatMs: {
    min: [25, 'heartbeats take much of the time'],
    max: [5_000, 'replicas notice lost messages only after this long'],
  },
  // A lease is never longer than viewTimeoutMs.
  leaseMs: {},
  retainBlocksMin: { max: [100_000, 'no operator can prune these blocks, even if its disk is full'] },
  clientMempoolPercent: {
    min: [5, 'a busy client is refused while the mempool is almost empty'],
    max: [75, 'one client can crowd all others out of the mempool'],
  },
  uplinkMbit: {
    min: [2, 'members that are behind catch up very slowly'],
    max: [50, 'a member with less bandwidth overloads its uplink, so users wait and healthy leaders are replaced'],
  },
};

/** Returns one sentence for each harmful parameter, each invalid or shared address, and each key with two roles. */
export function settingWarnings({
  parameters,
  members,
  issuers = [],
}: Pick<EpochSettings, 'parameters' | 'members' | 'issuers'>): string[] {
  const warnings: string[] = [];
  for (const [name, { min, max }] of Object.entries(ranges)) {
    const value = parameters[name as keyof Parameters]; // the keys of `ranges`
    if (min !== undefined && value < min[0]) warnings.push(`${name} is ${value}, below ${min[0]}: ${min[1]}`);
    if (max !== undefined && value > max[0]) warnings.push(`${name} is ${value}, above ${max[0]}: ${max[1]}`);
  }

  for (const { name, address } of members) {
    if (address !== undefined && !isValidAddress(address))
      warnings.push(`the address of ${name}, ${address}, is not a valid URL: it counts as no address`);

    const first = members.find((other) => other.address?.toLowerCase() === address?.toLowerCase())?.name;
    if (address !== undefined && first !== name)
      warnings.push(`${first} and ${name} have the same address: only one of them can be reached there`);
  }

  for (const { name, operatorKey } of members)
    if (operatorKey !== undefined && issuers.some((issuer) => equalBytes(issuer, operatorKey)))
      warnings.push(
        `the operator key of ${name} is also an issuer: every grant exposes a key that can change the network`,
      );
  return warnings;
}
