// The settings of an ABCI network (docs/applications/drivers.md), and what the commands need to know about this driver.
// The settings have the fields of CometBFT's genesis file, so an existing file can be used. The schema refuses what
// cannot work here: vote extensions, and a first block other than 1.

import { existsSync } from 'node:fs';
import { delimiter, resolve } from 'node:path';
import { z } from 'zod';
import { type DriverSetup, type LocalOptions, readGenesisFile } from '../../../hosting/contract/driver.ts';
import { parsePortable } from '../../ledger/index.ts';
import { callRpc, commonSettings, parseOrThrow } from '../shared/setup.ts';
import { LIMITS_VERSION } from './block-limits.ts';

const int64Schema = z
  .union([z.int(), z.string().regex(/^-?\d{1,19}$/)])
  .transform((value) => BigInt(value))
  .pipe(z.int64());
const consensusParams = z.object({
  block: z.object({ max_bytes: int64Schema.default(22_020_096n), max_gas: int64Schema.default(-1n) }).prefault({}),
  abci: z.object({ vote_extensions_enable_height: z.literal(['0', 0], 'vote extensions cannot work') }).optional(),
});
const validators = z.array(z.object({ pub_key: z.object({ value: z.base64() }), power: int64Schema })).nullish();

const genesisSchema = z.object({
  chain_id: z.string().min(1).max(50).optional(),
  genesis_time: z.iso.datetime({ offset: true }).default('1970-01-01T00:00:00Z'),
  initial_height: z.literal(['1', 1, '0', 0], 'the first block of synod is 1').optional(),
  app_state: z.unknown().default({}),
  consensus_params: consensusParams.prefault({}),
  validators,
  /** Cosmos SDK has the last two fields here. */
  consensus: z.object({ params: consensusParams, validators }).optional(),
});
const pattern = z.string().transform((source, context) => {
  try {
    return new RegExp(source, 's');
  } catch (error) {
    context.addIssue(String(error));
    return z.NEVER;
  }
});
const settingsSchema = z.strictObject({
  ...genesisSchema.shape,
  ...commonSettings,
  app_hash: z.string().optional(),
  /** [DRV-32] The program gets no transaction that matches. Each byte counts as one character. */
  refusePattern: pattern.optional(),
});

export type AbciGenesis = z.output<typeof genesisSchema>;

export const readSettings = (text: string) => parseOrThrow(settingsSchema, parsePortable(text), 'settings');

/** [DRV-1] The fields in the settings outrank those in the file. */
export function loadAbciGenesis(settings: string, file: string | undefined): AbciGenesis {
  const stored = readGenesisFile(readSettings(settings).genesisSha256, file);
  return parseOrThrow(genesisSchema, { ...stored, ...JSON.parse(settings) }, 'genesis');
}

export function checkProgram({ command }: LocalOptions): void {
  const [program = ''] = command;
  if (!/\{(socket|port)\}/.test(command.join(' ')))
    throw new Error(
      "give the program's command after `--`, with {socket} or {port} for its address, and {dir} for its folder: -- abci-cli kvstore --address {socket} --persist {dir}",
    );
  const folders = program.includes('/') ? ['.'] : (process.env.PATH ?? '').split(delimiter);
  if (!folders.some((folder) => existsSync(resolve(folder, program))))
    throw new Error(`${program} is not installed; put it on the PATH, or give its path`);
}

export const abciSetup: DriverSetup = {
  rpcPort: 26_657,
  parameters: {},
  devSettings: {},
  switchable: ['idleSeconds', 'refusePattern'],
  checkSettings: readSettings,
  versionOf: () => LIMITS_VERSION,
  lowestVersionOf: () => 1,
  checkProgram,
  async heightAt(url) {
    const status = await callRpc<{ sync_info: { latest_block_height: string } }>(url, 'status');
    return Number(status.sync_info.latest_block_height);
  },
  welcome: (_, url) => [`try: curl ${url}/status`],
};
