// Describes a genesis document for `synod genesis show`. The reader is a founding member who does not trust the
// document's author.
//
// Every field is shown, including fields that are added to the format later, and dangerous settings get a warning. The
// chain id is the hash of the document. It is also shown as 32 English words, one for each byte, which members can read
// to each other on the telephone. They must compare all words: the author could find two documents whose ids begin
// alike. Eight words would cost the author 2^32 hashes, and all 32 cost 2^128. A longer list of words would shorten the
// call, but its words would be rarer and easier to confuse.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { describeNamedVersion } from '../../protocol/chain/app.ts';
import { type Genesis, parameterDefaults, parameterNames } from '../../protocol/chain/genesis.ts';
import { isDriver } from '../shared/drivers.ts';
import { formatTable } from '../shared/output.ts';
import type { PartyFile } from '../shared/party-files.ts';
import { describeIssuerOwner, matchIssuers } from '../shared/party-record.ts';
import { settingWarnings } from '../shared/setting-warnings.ts';

const WORDS_PER_LINE = 4;

/** Returns lines that show every field of the document, and the party of each issuer. */
export function describeGenesis(genesis: Genesis, now: number, partyFiles: readonly PartyFile[] = []): string[] {
  const { name, createdAt, chainId, initial, recoveries: _, ...restOfGenesis } = genesis;
  const { protocol, members, parameters, policy, issuers = [], app, ...rest } = initial;
  const { n, f, quorum } = quorumsOf(initial);
  const operators = members.filter(({ operatorKey }) => operatorKey !== undefined).length;
  const signatures = typeof policy.signatures === 'number' ? policy.signatures : quorum;

  const matches = matchIssuers([initial], partyFiles);
  const owners = matches.flatMap(({ parties }) => parties);
  const repeatedOwners = new Set(owners.filter((owner, index) => owners.indexOf(owner) < index));

  const warnings = [
    !isByzantine(protocol) && `with ${protocol}, one member that lies can fork the chain`,
    signatures < quorum && `fewer operators than a quorum can take over the network: ${signatures} of ${operators}`,
    signatures > operators - f && 'the network may be unable to replace a member whose operator does not sign',
    operators < n && 'some members have no operator key',
    createdAt > now + parameters.timeDriftMsMax &&
      'the document is dated in the future, and no block can have an earlier time',
    ...[...repeatedOwners].map((owner) => `${owner} has signed several party files, and so has several issuers`),
    ...settingWarnings(initial),
  ].filter((warning) => warning !== false);

  const words = chainIdToWords(chainId);
  const formatIndentedTable = (rows: readonly string[][]) => formatTable(rows).map((line) => `  ${line}`);
  return [
    `network ${name}, dated ${new Date(createdAt).toJSON() ?? createdAt}`,
    `${protocol}: ${n} members, quorum ${quorum}, tolerates ${f} ${isByzantine(protocol) ? 'faulty in any way' : 'silent'}`,
    ...members.flatMap(({ id, name, address, publicKey, operatorKey }) => [
      `  ${name}  ${address ?? 'no address'}${protocol === 'cheap-paxos' && id >= n - f ? '  (auxiliary)' : ''}`,
      `    replica   ${toHex(publicKey)}`,
      `    operator  ${operatorKey === undefined ? 'none' : toHex(operatorKey)}`,
    ]),
    `a change needs ${signatures} of ${operators} operators`,
    `each member needs an uplink of ${parameters.uplinkMbit} Mbit/s: if yours is slower, ask for a lower uplinkMbit`,
    issuers.length === 0
      ? 'no issuers: anybody may write'
      : 'issuers, each of which can admit anybody, and revoke only its own grants:',
    ...matches.map((match) => `  ${match.issuer}  ${describeIssuerOwner(match)}`),
    ...(app === undefined
      ? []
      : [
          `application ${app.name}, ${describeNamedVersion(app.version)}`,
          `  code      ${app.code} (${isDriver(app) ? "synod's own driver" : '`synod app check` prints it'})`,
          `  settings  ${app.settings}`,
        ]),
    // A field that is added to the document must never be hidden from the parties.
    ...Object.entries({ ...restOfGenesis, ...rest }).map(([field, value]) => `${field}: ${JSON.stringify(value)}`),
    'parameters:',
    ...formatIndentedTable(
      parameterNames.map((each) => [
        each,
        String(parameters[each]),
        parameters[each] === parameterDefaults[each] ? '' : `(default: ${parameterDefaults[each]})`,
      ]),
    ),
    `chain id ${toHex(chainId)}`,
    ...formatIndentedTable(
      Array.from({ length: words.length / WORDS_PER_LINE }, (_, line) => [
        `${line + 1}.`,
        ...words.slice(line * WORDS_PER_LINE, (line + 1) * WORDS_PER_LINE),
      ]),
    ),
    ...warnings.map((warning) => `warning: ${warning}`),
  ];
}

/**
 * One word for each value of a byte. Never change the list: parties with different versions must hear the same words.
 */
const wordList = `acorn actor airport album almond anchor angel apple apron arrow artist atlas autumn avocado baby bacon
balloon bamboo banana barrel basket beaver bicycle biscuit blanket bottle bridge bronze buffalo butter
cabbage cactus camel candle canyon captain carpet castle cherry chicken chimney circus cloud cobra
coconut coffee comet compass copper cousin crystal daisy dancer delta dentist desert diamond doctor
dolphin domino donkey dragon drum eagle earth echo eclipse elbow elephant emerald empire engine envelope
factory falcon family feather festival finger flag flamingo flute forest fossil fountain fox frog galaxy
garden garlic ghost giant giraffe glacier glove gold gorilla granite grape guitar hammer harvest hazel
hedgehog helmet holiday honey horizon horse hospital hotel hurricane iceberg igloo insect iron island
ivory jaguar jasmine jelly journey judge juice jungle kangaroo kayak keyboard kingdom kiwi knife koala
lagoon lantern laser lemon leopard library lion lizard lobster machine magnet mango marble meadow mirror
mosquito motor museum mushroom napkin nature needle nephew nickel notebook nurse oasis ocean octopus
office olive onion opera orange orbit ostrich oven oxygen oyster palace panda paper parrot peanut pelican
pencil penguin piano picnic pilot pizza planet potato pumpkin puzzle pyramid quartz queen rabbit radio
rainbow raven record ribbon river robot rocket ruby saddle salad sandwich satellite scissors shadow shark
silver snake soldier spider sponge squirrel station sugar summer table taxi teacher telescope tennis
thunder tiger toast tobacco tower tractor triangle trumpet tulip tunnel turtle umbrella uncle uniform
valley vanilla velvet village vinegar violin volcano wagon walnut water wedding whale whistle window wolf
yacht yellow yoga zebra zigzag zipper`.split(/\s/);

/**
 * Returns a word for every byte.
 * An assembler could find two documents that share a prefix of b bits in 2^(b/2) tries.
 */
export const chainIdToWords = (chainId: Bytes): string[] => Array.from(chainId, (byte) => wordList[byte]!);
