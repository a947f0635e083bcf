// Describes a genesis document to a party that does not trust its assembler.

import { toHex } from '../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { type Genesis, parameterDefaults, parameterNames } from '../../protocol/chain/genesis.ts';
import { table } from '../shared/output.ts';
import { settingWarnings } from '../shared/setting-warnings.ts';
import { chainWords } from './chain-words.ts';

const WORDS_PER_LINE = 4;

/** [FND-3] Returns lines that show every field of the document. */
export function genesisInWords(genesis: Genesis, now: number): string[] {
  const { name, createdAt, chainId, initial, recoveries: _, ...restOfGenesis } = genesis;
  const { protocol, members, parameters, policy, issuers = [], ...rest } = initial;
  const { n, f, quorum } = quorumsOf(initial);
  const operators = members.filter(({ operatorKey }) => operatorKey !== undefined).length;
  const signatures = typeof policy.signatures === 'number' ? policy.signatures : quorum;
  const warnings = [
    !isByzantine(protocol) && `with ${protocol}, one member that lies can fork the chain`,
    signatures < quorum && `fewer operators than a quorum can take over the network: ${signatures} of ${operators}`,
    signatures > operators - f && 'the network may be unable to replace a member whose operator does not sign',
    operators < n && 'some members have no operator key',
    createdAt > now + parameters.timeDriftMsMax &&
      'the document is dated in the future, and no block can have an earlier time',
    ...settingWarnings(initial),
  ].filter((warning) => warning !== false);
  const words = chainWords(chainId);
  const indented = (rows: readonly string[][]) => table(rows).map((line) => `  ${line}`);
  return [
    `network ${name}, dated ${new Date(createdAt).toJSON() ?? createdAt}`,
    `${protocol}: ${n} members, quorum ${quorum}, tolerates ${f} ${isByzantine(protocol) ? 'faulty in any way' : 'silent'}`,
    ...members.flatMap(({ id, name, address, publicKey, operatorKey }) => [
      `  ${name}  ${address ?? 'no address'}${protocol === 'cheap-paxos' && id >= n - f ? '  (auxiliary)' : ''}`,
      `    replica   ${toHex(publicKey)}`,
      `    operator  ${operatorKey === undefined ? 'none' : toHex(operatorKey)}`,
    ]),
    `a change needs ${signatures} of ${operators} operators`,
    issuers.length === 0 ? 'no issuers: anybody may write' : 'issuers, each of which can admit clients:',
    ...issuers.map((issuer) => `  ${toHex(issuer)}`),
    // A field that is added to the document must never be hidden from the parties.
    ...Object.entries({ ...restOfGenesis, ...rest }).map(([field, value]) => `${field}: ${JSON.stringify(value)}`),
    'parameters:',
    ...indented(
      parameterNames.map((each) => [
        each,
        String(parameters[each]),
        parameters[each] === parameterDefaults[each] ? '' : `(default: ${parameterDefaults[each]})`,
      ]),
    ),
    `chain id ${toHex(chainId)}`,
    ...indented(
      Array.from({ length: words.length / WORDS_PER_LINE }, (_, line) => [
        `${line + 1}.`,
        ...words.slice(line * WORDS_PER_LINE, (line + 1) * WORDS_PER_LINE),
      ]),
    ),
    ...warnings.map((warning) => `warning: ${warning}`),
  ];
}
