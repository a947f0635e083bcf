// The settings of an EVM network, and the genesis file for geth that follows from them (docs/applications/drivers.md).
// Every member derives the file from the signed settings, so all have the same genesis block. All forks up to Osaka
// are active from the start, and a setting schedules Amsterdam. The first state has the system contracts of them all.
//
// The file is not taken from `geth dumpgenesis`, which differs between versions, and for which the founders would need
// geth.

import { z } from 'zod';
import { readGenesisFile } from '../../../hosting/contract/driver.ts';
import { parseExact, parsePortable } from '../../ledger/index.ts';
import { commonSettings, parseOrThrow } from '../shared/setup.ts';

const address = z
  .string()
  .regex(/^(0x)?[0-9a-fA-F]{40}$/, 'an address of 40 hex digits')
  .transform((text) => `0x${text.slice(-40).toLowerCase()}`);
const hex = z.string().regex(/^0x([0-9a-fA-F]{2})*$/, 'bytes in hex, after 0x');
const amount = z.string().regex(/^(0x[0-9a-fA-F]{1,64}|\d{1,77})$/, 'a whole number, as a string');
const account = z.strictObject({
  balance: amount.default('0'),
  nonce: amount.optional(),
  code: hex.optional(),
  storage: z.record(hex, hex).optional(),
});
/** [EXACT-1] Two spellings of one address would become one account, and a balance would vanish. */
const isUnique = (names: string[]) => new Set(names.map((name) => name.slice(-40).toLowerCase())).size === names.length;
const alloc = z
  .record(z.string(), z.unknown())
  .refine((accounts) => isUnique(Object.keys(accounts)), 'give each address once')
  .pipe(z.record(address, account))
  .default({});

/** Under Amsterdam a smaller block could touch more state than its access list may name (EIP-7928). */
export const AMSTERDAM_GAS_LIMIT = 30_000_000;

const schema = z
  .strictObject({
    ...commonSettings,
    chainId: z.int().min(1),
    alloc,
    gasLimit: z.int().min(1_000_000).max(1_000_000_000).default(AMSTERDAM_GAS_LIMIT),
    feeRecipient: address.default(`0x${'0'.repeat(40)}`),
    forks: z.strictObject({ amsterdam: z.iso.datetime({ offset: true }).optional() }).default({}),
  })
  .refine(({ forks, gasLimit }) => forks.amsterdam === undefined || gasLimit >= AMSTERDAM_GAS_LIMIT, {
    path: ['gasLimit'],
    error: `Amsterdam needs at least ${AMSTERDAM_GAS_LIMIT}`,
  })
  .refine(({ alloc, genesisSha256 }) => Object.keys(alloc).length > 0 || genesisSha256 !== undefined, {
    path: ['alloc'],
    error: 'fund at least one account, since gas is not free',
  });

export type EvmSettings = z.output<typeof schema>;

export const readSettings = (text: string): EvmSettings => parseOrThrow(schema, parsePortable(text), 'settings');

/** [DRV-21] A member offers the version 2 if its geth knows Amsterdam. */
export const requiredDriverVersion = ({ forks }: EvmSettings): number => (forks.amsterdam === undefined ? 1 : 2);

/** The code is that of the EIPs. geth builds no block without them, except for the last. */
const systemContracts = {
  // EIP-4788
  '0x000f3df6d732807ef1319fb7b8bb8522d0beac02':
    '0x3373fffffffffffffffffffffffffffffffffffffffe14604d57602036146024575f5ffd5b5f35801560495762001fff810690815414603c575f5ffd5b62001fff01545f5260205ff35b5f5ffd5b62001fff42064281555f359062001fff015500',
  // EIP-2935
  '0x0000f90827f1c53a10cb7a02335b175320002935':
    '0x3373fffffffffffffffffffffffffffffffffffffffe14604657602036036042575f35600143038111604257611fff81430311604257611fff9006545f5260205ff35b5f5ffd5b5f35611fff60014303065500',
  // EIP-7002
  '0x00000961ef480eb55e80d19ad83579a64c007002':
    '0x3373fffffffffffffffffffffffffffffffffffffffe1460cb5760115f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff146101f457600182026001905f5b5f82111560685781019083028483029004916001019190604d565b909390049250505036603814608857366101f457346101f4575f5260205ff35b34106101f457600154600101600155600354806003026004013381556001015f35815560010160203590553360601b5f5260385f601437604c5fa0600101600355005b6003546002548082038060101160df575060105b5f5b8181146101835782810160030260040181604c02815460601b8152601401816001015481526020019060020154807fffffffffffffffffffffffffffffffff00000000000000000000000000000000168252906010019060401c908160381c81600701538160301c81600601538160281c81600501538160201c81600401538160181c81600301538160101c81600201538160081c81600101535360010160e1565b910180921461019557906002556101a0565b90505f6002555f6003555b5f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff14156101cd57505f5b6001546002828201116101e25750505f6101e8565b01600290035b5f555f600155604c025ff35b5f5ffd',
  // EIP-7251
  '0x0000bbddc7ce488642fb579f8b00f3a590007251':
    '0x3373fffffffffffffffffffffffffffffffffffffffe1460d35760115f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff1461019a57600182026001905f5b5f82111560685781019083028483029004916001019190604d565b9093900492505050366060146088573661019a573461019a575f5260205ff35b341061019a57600154600101600155600354806004026004013381556001015f358155600101602035815560010160403590553360601b5f5260605f60143760745fa0600101600355005b6003546002548082038060021160e7575060025b5f5b8181146101295782810160040260040181607402815460601b815260140181600101548152602001816002015481526020019060030154905260010160e9565b910180921461013b5790600255610146565b90505f6002555f6003555b5f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff141561017357505f5b6001546001828201116101885750505f61018e565b01600190035b5f555f6001556074025ff35b5f5ffd',
  // EIP-8282, for Amsterdam
  '0x0000bff46984e3725691fa540a8c7589300d8282':
    '0x3373fffffffffffffffffffffffffffffffffffffffe1461011c575f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff146102705760015460088111605257506058565b60089003015b601190600182026001905f5b5f821115607f57810190830284830290049160010191906064565b90939004925050503660b814609f57366102705734610270575f5260205ff35b8034106102705760383567ffffffffffffffff1680633b9aca001161027057633b9aca00029034031061027057600154600101600155600354806006026004015f358155600101602035815560010160403581556001016060358155600101608035815560010160a035905560b85f5f3760b85fa0600101600355005b60035460025480820380604011610131575060405b5f5b8181146101d7578281016006026004018160b8028154815260200181600101548152602001816002015480825260401c67ffffffffffffffff16816010018160381c81600701538160301c81600601538160281c81600501538160201c81600401538160181c81600301538160101c81600201538160081c816001015353602001816003015481526020018160040154815260200190600501549052600101610133565b91018092146101e957906002556101f4565b90505f6002555f6003555b36610242575f54600154817fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff1461023057600882820111610238575b50505f610264565b0160089003610264565b7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff5b5f555f60015560b8025ff35b5f5ffd',
  '0x000064d678505ad48f8ccb093bc65613800e8282':
    '0x3373fffffffffffffffffffffffffffffffffffffffe1460e1575f54807fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff146101c65760015460028111605157506057565b60029003015b601190600182026001905f5b5f821115607e57810190830284830290049160010191906063565b909390049250505036603014609e57366101c657346101c6575f5260205ff35b34106101c657600154600101600155600354806003026004013381556001015f35815560010160203590553360601b5f5260305f60143760445fa0600101600355005b6003546002548082038060101160f5575060105b5f5b81811461012d5782810160030260040181604402815460601b8152601401816001015481526020019060020154905260010160f7565b910180921461013f579060025561014a565b90505f6002555f6003555b36610198575f54600154817fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff146101865760028282011161018e575b50505f6101ba565b01600290036101ba565b7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff5b5f555f6001556044025ff35b5f5ffd',
  // The factory through which Foundry and others use CREATE2 (EIP-7997).
  '0x4e59b44847b379578588920ca78fbf26c0b4956c':
    '0x7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffe03601600081602082378035828234f58015156039578182fd5b8082525050506014600cf3',
};

const forkBlocks = 'homestead eip150 eip155 eip158 eip170 byzantium constantinople petersburg istanbul berlin london';
const forkTimes = 'shanghai cancun prague osaka';
const forksActiveAtGenesis = (forks: string, unit: string) =>
  Object.fromEntries(forks.split(' ').map((fork) => [fork + unit, 0]));
/** geth demands a schedule, although no block has blobs. */
const blobs = { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716 };

/** [DRV-2] Returns geth's genesis file. It names synod's chain, so geth refuses the data of another network. */
export function buildGethGenesis(settings: EvmSettings, synodChainId: string, file: string | undefined) {
  // The file's `config` is ignored, and may have a difficulty beyond 2^53.
  const more = parseOrThrow(
    z.object({ alloc }),
    readGenesisFile(settings.genesisSha256, file, parseExact),
    '--genesis',
  );
  const given = { ...more.alloc, ...settings.alloc };
  // A balance that wraps around would make a certain transaction invalid.
  if (Object.values(given).reduce((sum, { balance }) => sum + BigInt(balance), 0n) >= 2n ** 256n)
    throw new Error('alloc: the balances together must be below 2^256');

  // An account from an earlier chain keeps its nonce, if it has the right code.
  const contracts = Object.entries(systemContracts)
    .filter(([at, code]) => given[at]?.code !== code)
    .map(([at, code]) => [at, { balance: given[at]?.balance ?? '0', nonce: '1', code }]);

  return {
    config: {
      chainId: settings.chainId,
      ...forksActiveAtGenesis(forkBlocks, 'Block'),
      ...forksActiveAtGenesis(forkTimes, 'Time'),
      terminalTotalDifficulty: 0,
      // geth fails on a malformed log of this contract. That of EIP-4788 writes no logs.
      depositContractAddress: Object.keys(systemContracts)[0],
      blobSchedule: { cancun: blobs, prague: blobs, osaka: blobs },
    },
    difficulty: '0',
    extraData: synodChainId,
    gasLimit: String(settings.gasLimit),
    alloc: { ...given, ...Object.fromEntries(contracts) },
  };
}
