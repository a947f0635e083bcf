// The contract of drivers. A driver is an application of synod that runs an existing ledger program.
// There are two kinds of configuration. Settings are signed by the operators, are the same on every member, and may
// affect the state. Local options, such as the RPC address, belong to one node, and must never affect the state.
// `DriverSetup` is what commands such as `synod dev` need to know about a driver without running it.
// The commands load it by the driver's name, so the daemon imports no driver.

import { constants } from 'node:buffer';
import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { InexactJson, parsePortable } from '../../crypto/exact-json.ts';
import { decodeTextStrictly, describeBadJson, readBoundedFile, readTextFile } from '../../keys/text-file.ts';

export { SitePolicy } from '../../client/net/site-policy.ts';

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
  /** Returns the version of the driver with which a new network begins under these settings. */
  versionOf(text: string): number;
  /** Returns the lowest version that can follow these settings after a switch. Default: `versionOf`. */
  lowestVersionOf?(text: string): number;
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
  /** Further host names of the RPC, and of the sites whose pages may call it. */
  readonly names: readonly string[];
  /** The file with the secrets of the RPC, of which a caller must send one. */
  readonly secretFile: string | undefined;
  /** True if the RPC needs no secret on a permissioned chain. */
  readonly isOpen: boolean;
  /** The file that `genesisSha256` in the settings names. */
  readonly genesis: string | undefined;
  readonly anyVersion: boolean;
  /** The program and its arguments. May be empty. */
  readonly command: readonly string[];
}

const USAGE =
  'the local options are [--rpc HOST:PORT] [--rpc-name NAME]... [--rpc-secret-file FILE | --rpc-open] [--genesis FILE] [--any-version] [PROGRAM ARGUMENT...]';
const options = {
  rpc: { type: 'string' },
  'rpc-name': { type: 'string', multiple: true },
  'rpc-secret-file': { type: 'string' },
  'rpc-open': { type: 'boolean' },
  genesis: { type: 'string' },
  'any-version': { type: 'boolean' },
} as const;

export function readOptions(args: readonly string[], rpcPort: number): LocalOptions {
  const { tokens } = parseArgs({ args: [...args], options, strict: false, tokens: true });
  const end = tokens.find(({ kind }) => kind === 'positional')?.index ?? args.length;
  const unknown = tokens.find((token) => token.index < end && token.kind === 'option' && !(token.name in options));
  if (unknown !== undefined) throw new Error(`${args[unknown.index]} is unknown before the program; ${USAGE}`);

  const { values } = parseArgs({ args: args.slice(0, end), options });
  const [, host, port] = /^\[?(.+?)\]?:(\d{1,5})$/.exec(values.rpc ?? `127.0.0.1:${rpcPort}`) ?? [];
  if (host === undefined || Number(port) > 65_535) throw new Error(`--rpc ${values.rpc} is not an address; ${USAGE}`);

  const names = values['rpc-name'] ?? [];
  const invalid = names.find((name) => !/^[\w-]+(\.[\w-]+)*$/.test(name));
  if (invalid !== undefined) throw new Error(`--rpc-name ${invalid}: give one host name, without a scheme or a port`);

  const { 'rpc-secret-file': secretFile, 'rpc-open': isOpen = false, 'any-version': anyVersion = false } = values;
  if (isOpen && secretFile !== undefined) throw new Error('give --rpc-secret-file or --rpc-open, and not both');

  const { genesis } = values;
  return { host, port: Number(port), names, secretFile, isOpen, genesis, anyVersion, command: args.slice(end) };
}

const SECRET_FILE_BYTES_MAX = 64 << 10;
/** These characters need no escape in a URL or a header. */
const SECRET = /^[\w-]{32,256}$/;

/** Returns the secrets of the RPC, or none if the options name no file. No error quotes the file. */
export function readRpcSecrets({ secretFile: file }: LocalOptions): string[] {
  if (file === undefined) return [];
  const unusable = (problem: string) => new Error(`--rpc-secret-file ${file}: ${problem}`);

  const stats = statSync(file, { throwIfNoEntry: false });
  if (!stats?.isFile()) throw unusable('give a regular file that exists, because each start reads it');
  if (stats.mode & 0o006) throw unusable('every user of this host can open it; set its mode to 0600 or 0640');

  const secrets = readTextFile(file, SECRET_FILE_BYTES_MAX).match(/\S+/g) ?? [];
  if (secrets.length > 0 && secrets.every((secret) => SECRET.test(secret))) return secrets;
  throw unusable('each line must be 32 to 256 letters, digits, - and _, such as the output of `openssl rand -hex 32`');
}

export const sha256 = (...parts: readonly (Uint8Array | string)[]): Buffer =>
  parts.reduce((hash, part) => hash.update(part), createHash('sha256')).digest();

/**
 * [DRV-1] Returns the JSON of the file that the settings name, or an empty object if they name none.
 * The hash is that of the file's bytes, or of its text, so a copy may have gained a byte order mark or CR LF.
 */
export function readGenesisFile(
  genesisSha256: string | undefined,
  file: string | undefined,
  read = parsePortable,
): object {
  if (genesisSha256 === undefined && file === undefined) return {};
  if (genesisSha256 === undefined) throw new Error('the settings have no genesisSha256; leave out --genesis');
  const remedy = `give the file with the SHA-256 ${genesisSha256} as the local option --genesis`;
  if (file === undefined) throw new Error(remedy);
  if (!statSync(file).isFile()) throw new Error(`--genesis ${file}: give a regular file, because each start reads it`);

  const bytes = readBoundedFile(file, constants.MAX_STRING_LENGTH);
  const text = decodeTextStrictly(bytes, file);
  if (![bytes, text].some((content) => sha256(content).toString('hex') === genesisSha256.toLowerCase()))
    throw new Error(`${file} has another hash, which any edit or formatting causes; ${remedy}`);

  try {
    return Object(read(text));
  } catch (error) {
    throw new SyntaxError(`${file}: ${error instanceof InexactJson ? error.message : describeBadJson(text)}`);
  }
}
