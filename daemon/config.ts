// The local settings of one node: paths, addresses, logging and retention. Settings that all replicas must share are in
// the genesis document, which this file also loads.
//
// The JSON file is read once and checked as a whole. An unknown field is an error, so that a misspelt limit is not
// silently ignored. Relative paths start at the folder of the config file, not at the working directory. A mistake is
// returned as a `ConfigProblem` that names the field, and is not thrown.
//
// The descriptions in the schema reach users, in docs/reference/config.md and as hints in editors. Run `npm run docs`
// after a change.

import { isUtf8 } from 'node:buffer';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { z } from 'zod';
import type { ReplicaAddress, SourceAddress } from '../client/connect.ts';
import { type Bytes, fromHex } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import type { PassphraseSource } from '../keys/passphrase.ts';
import { textOf } from '../keys/text-file.ts';
import { asHash, type Hash, type JsonOf } from '../protocol/base/types.ts';
import { type Genesis, parseGenesis } from '../protocol/chain/genesis.ts';
import type { EpochDocument } from '../protocol/epoch/document.ts';
import { foundingProblem } from '../protocol/epoch/successor.ts';
import { reasonOf } from '../storage/errors.ts';
import { roleSettingsSchema } from './access/roles.ts';
import { appModule } from './own-files.ts';

/** The largest config file or genesis document. */
export const fileBytesMax = 1 << 20;

const port = z.int().min(1).max(65_535);
const host = z.string().min(1, 'a host name or an IP address').max(255);
const hostName = z
  .string()
  .regex(/^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$/, 'a host name, without a port')
  .max(253);
const path = z.string().min(1, 'a path').max(4096);
const memberName = z.string().regex(/^[a-z0-9-]{1,32}$/, 'a name of 1 to 32 characters out of a-z, 0-9 and -');
const peerUrl = z
  .url({ protocol: /^wss?$/, error: 'an address such as ws://10.0.0.2:7000 or wss://host:7000' })
  .meta({ pattern: '^wss?://' });
const publicKey = z.string().regex(/^[0-9a-f]{64}$/, 'a public key: 64 lower-case hex digits');
const source = z.union(
  [peerUrl, z.strictObject({ url: peerUrl, publicKey })],
  'an address such as ws://10.0.0.2:7000, or {"url": such an address, "publicKey": 64 lower-case hex digits}',
);
const count = (low: number, high: number) => z.int().min(low).max(high);

/** The minimum holds one state and a few blocks. Above the maximum, the flight recorder would be an archive. */
const RECORDER_MIB_MIN = 16;
const RECORDER_MIB_MAX = 65_536;
const recorderSizes = `0, or ${RECORDER_MIB_MIN} to ${RECORDER_MIB_MAX}`;

const limitsSchema = z.strictObject({
  clientsMax: count(1, 100_000)
    .default(4096)
    .describe('Clients of the SDK connected at the same time. Fewer if the limit of open files is low.'),
  connectionsPerAddressMax: count(1, 100_000)
    .default(2048)
    .describe('Clients of the SDK from one address. It shrinks together with `clientsMax`.'),
  httpConnectionsMax: count(1, 100_000)
    .default(12_288)
    .describe(
      'Connections and open requests of the HTTP API; one address gets seven eighths. Fewer if the limit of open files is low.',
    ),
  clientBufferedBytesMax: count(2 << 20, 1 << 30)
    .default(16 << 20)
    .describe('A client is disconnected if more bytes wait for it to read them.'),
  appLagBlocksMax: count(1, 1_000_000)
    .default(256)
    .describe('Submissions are refused while the application is more blocks behind.'),
  appCallMsMax: count(100, 3_600_000)
    .default(30_000)
    .describe('The application is restarted if one call takes longer. A long `open` can report progress.'),
});

const httpSchema = z.strictObject({
  host: host.describe('The address of the HTTP API.'),
  port: port.describe('The port of the HTTP API.'),
  // [HTTP-1]
  names: z.array(hostName).max(64).default([]).describe('Accepted host names besides `host` and `localhost`.'),
  keepAliveSeconds: count(1, 3_600)
    .default(120)
    .describe('How long an idle connection stays open; longer than your load balancer keeps one.'),
  roles: roleSettingsSchema
    .optional()
    .describe('For `probe`, `metrics`, `read` or `submit`: `access` (`open`, `token`, `off`), `port` and `host`.'),
});

const logSchema = z.strictObject({
  level: z
    .enum(['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'])
    .default('info')
    .describe('SIGHUP applies a new level.'),
  format: z.enum(['json', 'pretty']).default('json').describe('For programs, or for people.'),
});

/** The descriptions become docs/reference/config.md and the hints of editors. */
const configSchema = z.strictObject({
  $schema: path.optional().describe('The JSON Schema for editors. The node ignores it.'),
  genesis: path.describe('The genesis document, byte for byte the same on every host.'),
  member: memberName.describe("This node's name among the members."),
  key: path.describe('The key file, with mode 0600.'),
  nextKey: path
    .optional()
    .describe('The key file that replaces `key` when an epoch change names it, or when that file is deleted.'),
  passphraseFile: path.optional().describe('Its first line opens `key` and `nextKey`. Default: `SYNOD_PASSPHRASE`.'),
  dataDir: path.describe('Log, sign-state, evidence and recordings, on a disk that keeps synced writes.'),
  app: path
    .optional()
    .describe("An application's module, `evm` or `abci`, for development: it runs as this user, and can read the key."),
  appOptions: z.array(z.string()).max(256).optional().describe('The local options of `app`, word by word.'),
  appSocket: path.optional().describe('The socket of `synod app serve`, which runs the application as another user.'),
  listen: z.strictObject({
    host: host.describe('The address for peers and clients. `::` is every IPv4 and IPv6 address.'),
    port: port.describe('The port for peers and clients.'),
    behindProxy: z.boolean().optional().describe('True if members come through a TLS proxy.'),
  }),
  clients: z
    .record(memberName, publicKey)
    .default({})
    .describe('Public keys in hex, by name. These clients can always connect, and have their own time budget.'),
  reading: z.enum(['open', 'closed']).optional().describe('Default: closed while the chain has issuers.'),
  peers: z.record(memberName, peerUrl).describe('`ws://host:port` of every other member, by name, until it moves.'),
  sources: z
    .record(memberName, source)
    .default({})
    .describe('Non-members that an observer also reads from, by name: a URL, or `{url, publicKey}`.'),
  http: httpSchema.nullable().describe('`null` turns the HTTP API off.'),
  log: logSchema.prefault({}),
  retainBlocks: z
    .union([count(1_024, Number.MAX_SAFE_INTEGER), z.literal('all')], 'a number of blocks from 1024, or "all"')
    .default(1_000_000)
    .describe("Decided blocks to keep, and never fewer than the chain's `retainBlocksMin`."),
  retainMiB: count(64, 2 ** 32)
    .optional()
    .describe('Old blocks are dropped beyond this size, down to `retainBlocksMin`. Default: no limit.'),
  pruneWithoutSnapshots: z
    .boolean()
    .optional()
    .describe(
      'Drop old blocks although the application has no snapshots and no export. No backup then holds its state.',
    ),
  diskReserveMiB: count(0, 2 ** 32)
    .optional()
    .describe(
      'Less free space is `disk-low`; below twice as much, recordings are deleted. Default: 128, or a tenth of a smaller volume.',
    ),
  recorderMiB: z
    .int({ error: recorderSizes })
    .refine((mib) => mib === 0 || (mib >= RECORDER_MIB_MIN && mib <= RECORDER_MIB_MAX), recorderSizes)
    .meta({ anyOf: [{ const: 0 }, { minimum: RECORDER_MIB_MIN, maximum: RECORDER_MIB_MAX }] })
    .default(256)
    .describe('Disk space for the flight recorder. 0 turns it off.'),
  limits: limitsSchema.prefault({}),
});

/** Returns the JSON Schema of the config file, in the draft that most editors know. */
export const configJsonSchema = () => z.toJSONSchema(configSchema, { target: 'draft-7', io: 'input' });

/** The content of the file before defaults are applied, as `synod init` writes it. */
export type NodeConfigDocument = z.input<typeof configSchema>;
type Settings = Omit<JsonOf<typeof configSchema>, '$schema' | 'nextKey' | 'passphraseFile' | 'peers' | 'sources'>;

/** All paths absolute, all defaults filled in. */
export interface NodeConfig extends Settings, Readonly<ReturnType<typeof dataPaths>> {
  /** The file this was read from. */
  readonly file: string;
  /** [APP-31] Set by `synod dev`: changed code runs at once. */
  readonly dev?: true;
  readonly nextKey: string | null;
  /** Null: the passphrase comes from SYNOD_PASSPHRASE, or the key is not encrypted. */
  readonly passphraseFile: string | null;
  readonly peers: ReadonlyMap<string, string>;
  readonly sources: readonly SourceAddress[];
}

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** [OPS-14] Returns the options of `listen`. Without a host, Node takes both families, or IPv4 if the kernel has no IPv6. */
export const bindingOf = ({ host, port }: Address) => (host === '::' ? { port } : { host, port });

export type LogLevel = Settings['log']['level'];
export type LogFormat = Settings['log']['format'];

/** `field` names what to change, and `problem` gives the reason. The command line builds a sentence from both. */
export interface ConfigProblem {
  readonly refused:
    | 'config-unreadable'
    | 'config-invalid'
    | 'genesis-unreadable'
    | 'genesis-invalid'
    | 'genesis-older'
    | 'config-genesis';
  readonly file: string;
  readonly field: string;
  readonly problem: string;
}

export function loadConfig(file: string): NodeConfig | ConfigProblem {
  const where = resolve(file);
  const refuse = (field: string, problem: string): ConfigProblem => ({
    refused: 'config-invalid',
    file: where,
    field,
    problem,
  });
  const read = readText(where);
  if ('problem' in read) return { ...refuse('(file)', read.problem), refused: 'config-unreadable' };
  let json: unknown;
  try {
    json = JSON.parse(read.text);
  } catch (error) {
    return refuse('(file)', `not JSON: ${reasonOf(error)}`);
  }
  const parsed = configSchema.safeParse(json);
  if (!parsed.success) return refuse(...firstIssue(parsed.error));
  const { $schema, genesis, key, nextKey, passphraseFile, dataDir, peers, sources, member, ...rest } = parsed.data;
  if (Object.hasOwn(peers, member)) return refuse(`peers.${member}`, 'this replica itself: leave it out');
  if (rest.app !== undefined && rest.appSocket !== undefined)
    return refuse('app', 'leave it out, since `appSocket` is set');
  const at = (path: string) => resolve(dirname(where), path);
  // [OPS-17]
  const isDestroyed = nextKey !== undefined && !existsSync(at(key)) && existsSync(at(nextKey));
  return {
    ...rest,
    ...(rest.app === undefined ? {} : { app: appModule(rest.app, dirname(where)) }),
    ...(rest.appSocket === undefined ? {} : { appSocket: at(rest.appSocket) }),
    file: where,
    member,
    genesis: at(genesis),
    key: at(isDestroyed ? nextKey : key),
    nextKey: nextKey === undefined || isDestroyed ? null : at(nextKey),
    passphraseFile: passphraseFile === undefined ? null : at(passphraseFile),
    dataDir: at(dataDir),
    ...dataPaths(at(dataDir)),
    peers: new Map(Object.entries(peers)),
    sources: Object.entries(sources).map(([name, to]) =>
      typeof to === 'string' ? { name, url: to } : { name, ...to },
    ),
  };
}

/** [AUTH-10] Returns the key of the source or member from which this node reads. Undefined for a source without a key in the config. */
export function expectedKey(
  { name, url }: ReplicaAddress,
  { sources }: NodeConfig,
  { members }: EpochDocument,
): Bytes | undefined {
  const source = sources.find((each) => each.name === name && each.url === url);
  if (source === undefined) return members.find((member) => member.name === name)?.publicKey;
  return source.publicKey === undefined ? undefined : fromHex(source.publicKey);
}

/** In the data directory. */
export const RECORDER_FOLDER = 'recorder';

export const dataPaths = (dataDir: string) => ({
  logDir: join(dataDir, 'log'),
  /** The vote guard's file. `synod init` creates it, because only a new key may start without one. */
  signState: join(dataDir, 'sign-state'),
  evidenceDir: join(dataDir, 'evidence'),
  epochsFile: join(dataDir, 'epochs'),
  recorderDir: join(dataDir, RECORDER_FOLDER),
});

/** [REC-23] The file beside the genesis document that lists accepted recoveries, one hash per line. It is trusted as much as that document. */
export const recoveriesFile = (genesis: string): string => join(dirname(genesis), 'recoveries');

function readRecoveries(file: string): readonly Hash[] | ConfigProblem {
  if (!existsSync(file)) return [];
  const read = readText(file);
  const hashes = 'problem' in read ? [] : (read.text.match(/\S+/g) ?? []);
  const bytes = hashes.map((line) => fromHex(line));
  if ('problem' in read || bytes.some((each) => each?.length !== 32))
    return { refused: 'genesis-invalid', file, field: '(file)', problem: 'one hash on each line, in hex' };
  return bytes.map((each) => asHash(each!)); // checked above
}

export interface LoadedGenesis {
  readonly genesis: Genesis;
  /** The exact bytes of the file. Their hash is the chain id. */
  readonly document: Bytes;
}

export function loadGenesis(crypto: Crypto, file: string): LoadedGenesis | ConfigProblem {
  const where = resolve(file);
  const read = readText(where, false);
  if ('problem' in read) return { refused: 'genesis-unreadable', file: where, field: '(file)', problem: read.problem };
  const genesis = parseGenesis(crypto, read.bytes, read.text);
  if ('refused' in genesis) return { ...genesis, file: where };
  const problem = foundingProblem(genesis); // FND-7
  if (problem !== null) return { ...problem, file: where };
  const recoveries = readRecoveries(recoveriesFile(where));
  if ('refused' in recoveries) return recoveries;
  return { genesis: recoveries.length === 0 ? genesis : { ...genesis, recoveries }, document: read.bytes };
}

/** Checks that this member is in the genesis document, and that every other member has an address. */
export function checkAgainstGenesis(config: NodeConfig, genesis: Genesis): ConfigProblem | undefined {
  const refuse = (field: string, problem: string): ConfigProblem => ({
    refused: 'config-genesis',
    file: config.file,
    field,
    problem,
  });
  const names = genesis.initial.members.map((member) => member.name);
  if (!names.includes(config.member))
    return refuse('member', `${config.member} is no member of ${config.genesis}; the members are ${names.join(', ')}`);
  for (const name of config.peers.keys())
    if (!names.includes(name)) return refuse(`peers.${name}`, `no member of ${config.genesis}`);
  for (const name of names)
    if (name !== config.member && !config.peers.has(name))
      return refuse(`peers.${name}`, 'missing: where does it listen?');
  return undefined;
}

/** Where the passphrase of an encrypted key comes from: the file that the config names, else SYNOD_PASSPHRASE. */
export function passphraseSource(passphraseFile: string | null): PassphraseSource {
  return passphraseFile === null
    ? { from: 'environment', name: 'SYNOD_PASSPHRASE' }
    : { from: 'file', path: passphraseFile };
}

/** Returns the first problem, such as "peers.north: unknown field". */
function firstIssue(error: z.ZodError): [field: string, problem: string] {
  const issue = error.issues[0];
  if (issue === undefined) return ['(file)', 'invalid'];
  const field = issue.path.join('.');
  if (issue.code === 'unrecognized_keys') return [[...issue.path, issue.keys[0]].join('.'), 'unknown field'];
  if (issue.code === 'invalid_type' && issue.input === undefined && issue.message.endsWith('received undefined'))
    return [field, 'missing'];
  return [field === '' ? '(file)' : field, issue.message.replace(/^Invalid input: /, '')];
}

function readText(
  file: string,
  mayBeUtf16 = true,
): { readonly bytes: Bytes; readonly text: string } | { readonly problem: string } {
  let bytes: Bytes;
  try {
    bytes = readFileSync(file);
  } catch (error) {
    return { problem: reasonOf(error) };
  }
  if (bytes.length > fileBytesMax) return { problem: `larger than ${fileBytesMax} bytes` };
  const text = textOf(bytes);
  return isUtf8(bytes) || (mayBeUtf16 && !text.includes('\uFFFD')) ? { bytes, text } : { problem: 'not UTF-8' };
}
