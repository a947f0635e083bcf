// The contract of drivers. A driver is an application of synod that runs an existing ledger program.
// There are two kinds of configuration. Settings are signed by the operators, are the same on every member, and may
// affect the state. Local options, such as the RPC address, belong to one node, and must never affect the state.
// `DriverSetup` is what commands such as `synod dev` need to know about a driver without running it.
// The commands load it by the driver's name, so the daemon imports no driver.

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { parsePortable } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';

/** Each function throws an Error whose message names the fault and the remedy. */
export interface DriverSetup {
  readonly rpcPort: number;
  /** Protocol parameters of a new network, unless its founders give others. */
  readonly parameters: Readonly<Record<string, number>>;
  /** The settings of a network on this machine. */
  readonly devSettings: object;
  /** The settings that a switch may change. The others describe the first state. */
  readonly switchable: readonly string[];
  checkSettings(text: string): object;
  /** Returns the lowest version of the driver that can follow these settings. */
  versionOf(text: string): number;
  /** How long the worst block may take. A driver with this limit answers the query `cost` in a copy without a node. */
  readonly blockSecondsMax?: number;
  checkProgram(options: LocalOptions): unknown;
  /** Returns the height of the ledger behind this URL. */
  heightAt(url: string): Promise<number>;
  /** Returns the lines that tell a user of `synod dev` how to begin. */
  welcome(settings: string, url: string): string[];
}

export interface LocalOptions {
  /** The address of the users' RPC. */
  readonly host: string;
  readonly port: number;
  /** The file that `genesisSha256` in the settings names. */
  readonly genesis: string | undefined;
  readonly anyVersion: boolean;
  /** The program and its arguments. May be empty. */
  readonly command: readonly string[];
}

const USAGE = 'the local options are [--rpc HOST:PORT] [--genesis FILE] [--any-version] [PROGRAM ARGUMENT...]';
const options = { rpc: { type: 'string' }, genesis: { type: 'string' }, 'any-version': { type: 'boolean' } } as const;

export function readOptions(args: readonly string[], rpcPort: number): LocalOptions {
  const { tokens } = parseArgs({ args: [...args], options, strict: false, tokens: true });
  const end = tokens.find(({ kind }) => kind === 'positional')?.index ?? args.length;
  const unknown = tokens.find((token) => token.index < end && token.kind === 'option' && !(token.name in options));
  if (unknown !== undefined) throw new Error(`${args[unknown.index]} is unknown before the program; ${USAGE}`);

  const { values } = parseArgs({ args: args.slice(0, end), options });
  const [, host, port] = /^\[?(.+?)\]?:(\d{1,5})$/.exec(values.rpc ?? `127.0.0.1:${rpcPort}`) ?? [];
  if (host === undefined || Number(port) > 65_535) throw new Error(`--rpc ${values.rpc} is not an address; ${USAGE}`);

  const anyVersion = values['any-version'] === true;
  return { host, port: Number(port), genesis: values.genesis, anyVersion, command: args.slice(end) };
}

export const sha256 = (...parts: readonly (Uint8Array | string)[]): Buffer =>
  parts.reduce((hash, part) => hash.update(part), createHash('sha256')).digest();

/** [DRV-1] Returns the JSON of the file that the settings name, or an empty object if they name none. */
export function readGenesisFile(
  genesisSha256: string | undefined,
  file: string | undefined,
  read = parsePortable,
): object {
  if (genesisSha256 === undefined && file === undefined) return {};

  const bytes = file === undefined ? undefined : readFileSync(file);
  if (bytes !== undefined && sha256(bytes).toString('hex') === genesisSha256) {
    const text = decodeUtf8(bytes);
    if (text === undefined) throw new Error(`${file} is not UTF-8`);
    return Object(read(text));
  }

  throw new Error(
    genesisSha256 === undefined
      ? 'the settings have no genesisSha256; leave out --genesis'
      : `give the file with the SHA-256 ${genesisSha256} as the local option --genesis`,
  );
}
