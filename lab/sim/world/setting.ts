// The genesis document of a simulated chain, and the keys of its members. The document goes through the real parser, so
// no simulation runs with parameters that a real chain would refuse.
//
// Keys are derived from names such as `replica-0`, and the date is fixed. So equal arguments give the same chain id in
// every process. Anybody can compute these keys.

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { RULES_MIN } from '../../../protocol/base/versions.ts';
import { type Genesis, type GenesisDocument, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { keyPair, standInKey } from './signatures.ts';

export interface Setting {
  readonly genesis: Genesis;
  /** By index in the member list. */
  readonly keys: readonly SimulationKey[];
  /** In the same order. Empty if there are no operators. */
  readonly operators: readonly SimulationKey[];
  readonly document: Uint8Array;
}

/** @param n 4 to 128; 3 to 128 in crash-fault mode */
export function settingOf(
  n: number,
  parameters: GenesisDocument['parameters'] = {},
  {
    realSignatures = true,
    protocol = 'pbft',
    operators: withOperators = false,
    issuers,
    rules = RULES_MIN,
  }: {
    readonly realSignatures?: boolean;
    readonly protocol?: Protocol;
    readonly operators?: boolean;
    readonly issuers?: string[] | undefined;
    /** The chain id covers the rules, so a fixed default keeps the runs of all seeds when a build learns new rules. */
    readonly rules?: number | undefined;
  } = {},
): Setting {
  const keyOf = realSignatures ? keyPair : standInKey;
  const keys = Array.from({ length: n }, (_, i) => keyOf(`replica-${i}`));
  const operators = Array.from({ length: withOperators ? n : 0 }, (_, i) => keyOf(`operator-${i}`));
  const text = JSON.stringify({
    synod: 1,
    name: 'simulation',
    protocol,
    rules,
    createdAt: 1_700_000_000_000,
    members: keys.map((key, i) => ({
      name: `node-${i}`,
      publicKey: toHex(key.publicKey),
      ...(operators[i] === undefined ? {} : { operatorKey: toHex(operators[i].publicKey) }),
    })),
    parameters,
    issuers,
  } satisfies GenesisDocument);
  const document = new TextEncoder().encode(text);
  const genesis = parseGenesis(native, document, text);
  if ('refused' in genesis) throw new Error(`${genesis.field}: ${genesis.problem}`);
  return { genesis, keys, operators, document };
}
