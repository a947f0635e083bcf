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
import { existsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { z } from 'zod';
import type { SourceAddress } from '../client/addresses.ts';
import { type Bytes, fromHex } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import type { PassphraseSource } from '../keys/passphrase.ts';
import { decodeTextStrictly, InputError, parseJsonText, readBoundedFile } from '../keys/text-file.ts';
import { asHash, type Hash, type JsonOf } from '../protocol/base/types.ts';
import { type Genesis, parseGenesis } from '../protocol/chain/genesis.ts';
import { foundingProblem } from '../protocol/epoch/successor.ts';
import { errorMessageOf } from '../storage/errors.ts';
import { roleSettingsSchema } from './access/roles.ts';
import { resolveAppModule } from './process/project-files.ts';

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
const publicKey = z
  .string()
  .regex(/^[0-9a-fA-F]{64}$/, 'a public key: 64 hex digits')
  .toLowerCase();
const source = z.union(
  [peerUrl, z.strictObject({ url: peerUrl, publicKey })],
  'an address such as ws://10.0.0.2:7000, or {"url": such an address, "publicKey": 64 hex digits}',
);
const intBetween = (low: number, high: number) => z.int().min(low).max(high);

/** The minimum holds one state and a few blocks. Above the maximum, the flight recorder would be an archive. */
const RECORDER_MIB_MIN = 16;
const RECORDER_MIB_MAX = 65_536;
const recorderSizes = `0, or ${RECORDER_MIB_MIN} to ${RECORDER_MIB_MAX}`;

const limitsSchema = z.strictObject({
  clientsMax: intBetween(1, 100_000)
    .default(4096)
    .describe(
      'This many clients of the SDK may be connected at the same time. Beyond that, a newcomer displaces an ' +
        'idle client or is refused. Each client needs an open file; if the limit of open files is too low, the ' +
        'node takes fewer and logs a warning.',
    ),
  connectionsPerAddressMax: intBetween(1, 100_000)
    .default(2048)
    .describe(
      'This many clients of the SDK may be connected from one address. Raise it if many clients come through ' +
        'one proxy or NAT. If the node lowers `clientsMax` for lack of open files, this limit shrinks by the ' +
        'same factor.',
    ),
  httpConnectionsMax: intBetween(1, 100_000)
    .default(12_288)
    .describe(
      'The HTTP API takes this many connections, and this many open requests. One address, such as a load ' +
        'balancer, may use seven eighths of the requests; further requests get 503 `busy`. If the limit of open ' +
        'files is too low, the node takes fewer and logs a warning.',
    ),
  clientBufferedBytesMax: intBetween(2 << 20, 1 << 30)
    .default(16 << 20)
    .describe(
      'A client of the SDK is disconnected if more than this many bytes wait for it to read them. A higher ' +
        'value tolerates slower clients, and lets each of them use more memory.',
    ),
  appLagBlocksMax: intBetween(1, 1_000_000)
    .default(256)
    .describe(
      'The node refuses submissions while its application is more than this many blocks behind the chain. ' +
        'Clients then try other members, and the application can catch up.',
    ),
  appCallMsMax: intBetween(100, 3_600_000)
    .default(30_000)
    .describe(
      'The application is restarted if one call takes longer than this many milliseconds. Set it well above ' +
        'the time of your slowest block, or that block never finishes. A long `open`, export or import can call ' +
        '`chain.progress()` for more time.',
    ),
});

const httpSchema = z.strictObject({
  host: host.describe(
    'The HTTP API listens on this address. Use `127.0.0.1` to serve only this host, or `::` for every IPv4 ' +
      'and IPv6 address.',
  ),
  port: port.describe(
    'The HTTP API listens on this port. If tokens cross an untrusted network, set `tls`, or use a TLS proxy.',
  ),
  tls: z
    .strictObject({
      certFile: path.describe(
        'With `tls`, the HTTP API speaks only HTTPS. This PEM file has the certificate, followed by its ' +
          'intermediate certificates. The node reloads both files when they change, and keeps the old pair if ' +
          'clients would refuse the new one. Without a usable pair the node runs, and every handshake fails.',
      ),
      keyFile: path.describe("This PEM file has the certificate's private key, without a passphrase."),
    })
    .optional()
    .describe('These files give the HTTP API its own TLS.'),
  names: z
    .array(hostName)
    .max(64)
    .default([])
    .describe(
      'The HTTP API answers under these host names, besides `host`, `localhost` and IP addresses. Add the name ' +
        'of your load balancer, and of each site whose pages may call the API. Other names are refused, which ' +
        'protects against DNS rebinding. If the list is not empty, the certificate of `tls` must have one of its names.',
    ),
  keepAliveSeconds: intBetween(1, 3_600)
    .default(120)
    .describe(
      'An idle HTTP connection stays open for this many seconds. Make it longer than the idle timeout of your ' +
        'load balancer, or the balancer may send a request into a closed connection.',
    ),
  expirySeconds: intBetween(1, 86_400)
    .default(60)
    .describe(
      'A submission over HTTP expires after this many seconds. At its `location`, its user learns by then whether it ' +
        'was ordered. A short time can refuse submissions that only wait for a change of leader.',
    ),
  signWithNodeKey: z
    .boolean()
    .optional()
    .describe(
      "If this is true, the node's own key signs the submissions that have no token, so its grant covers them. " +
        'Use it only on an observer whose HTTP API listens on loopback.',
    ),
  roles: roleSettingsSchema
    .optional()
    .describe(
      'Each of the roles `probe`, `metrics`, `read` and `submit` can have its own `access` (`open`, `token` or ' +
        '`off`), `port` and `host`. By default all roles use the main port. They are open, unless the chain has ' +
        'issuers: then every role except `probe` needs a token. A role with its own port can set `tls` to false.',
    ),
});

const logSchema = z.strictObject({
  level: z
    .enum(['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'])
    .default('info')
    .describe(
      'The node logs messages of this level and above. To change the level without a restart, edit this file ' +
        'and send the node SIGHUP.',
    ),
  format: z
    .enum(['json', 'pretty'])
    .default('json')
    .describe('`json` writes one JSON object per line, for a log collector. `pretty` writes lines for people to read.'),
});

/** The descriptions become docs/reference/config.md and the hints of editors. */
const configSchema = z.strictObject({
  $schema: path
    .optional()
    .describe('This is the path of the JSON Schema with which editors check this file. The node ignores it.'),
  genesis: path.describe(
    'This is the path of the genesis document. It must be the same on every host, byte for byte, because its ' +
      'hash is the chain id.',
  ),
  member: memberName.describe(
    "This is the node's name. The node votes if the current epoch lists this name with one of the node's " + 'keys.',
  ),
  key: path.describe(
    "This is the path of the node's secret key. The file must have mode 0600. Never run two nodes with one " +
      'key, because they could sign conflicting votes.',
  ),
  nextKey: path
    .optional()
    .describe(
      "This is the path of the node's next key, during a key rotation. The node switches to it when an epoch " +
        'change names it. If the file of `key` has been deleted, the node uses this key ' +
        'instead.',
    ),
  passphraseFile: path
    .optional()
    .describe(
      'The first line of this file is the passphrase that decrypts `key` and `nextKey`. If this setting is ' +
        'absent, the node reads the environment variable `SYNOD_PASSPHRASE`.',
    ),
  dataDir: path.describe(
    'This directory holds the log, the sign-state, evidence and flight recordings. ' +
      'Its disk must keep synced writes through a power loss. Every vote waits for such a write, so a faster ' +
      'disk gives lower latency.',
  ),
  app: path
    .optional()
    .describe(
      'The node runs this application itself: the path of a module, `evm` or `abci`. Use it only for ' +
        "development, because the application runs as the node's user and can read the key. In production, set " +
        '`appSocket` instead.',
    ),
  appOptions: z
    .array(z.string())
    .max(256)
    .optional()
    .describe(
      'These arguments are passed to the application of `app`, one for each item of the list. They are local ' +
        'to this node, so they must not change the result of any transaction.',
    ),
  appSocket: path
    .optional()
    .describe(
      'The node reaches its application through this socket, on which `synod app serve` listens. The ' +
        'application then runs as another user, and cannot read the key. Do not set `app` as well.',
    ),
  listen: z.strictObject({
    host: host.describe(
      'The node listens on this address for other members and for clients of the SDK. `::` means every IPv4 ' +
        'and IPv6 address.',
    ),
    port: port.describe(
      'The node listens on this port for other members and for clients of the SDK. All other members should be ' +
        'able to reach it.',
    ),
    behindProxy: z
      .boolean()
      .optional()
      .describe(
        'Set this to true if other members reach this node through a proxy that ends TLS, at a `wss://` address. ' +
          'Their handshakes are then not bound to the TLS connection, so leave it off if there is no proxy.',
      ),
  }),
  clients: z
    .record(memberName, publicKey)
    .default({})
    .describe(
      'This maps names to the public keys, in hex, of clients that the node prefers. No other client displaces ' +
        'them, each has its own time budget, and they may read even if reading is closed. The right to write on ' +
        'a chain with issuers still needs a grant.',
    ),
  reading: z
    .enum(['open', 'closed'])
    .optional()
    .describe(
      'This says who may read the chain from this node. With `open`, anybody may. With `closed`, the SDK needs ' +
        'the key of a member, of an entry in `clients` or with a grant, and HTTP needs a token. By default, ' +
        'reading is closed if the chain has ever had issuers.',
    ),
  peers: z
    .record(memberName, peerUrl)
    .describe(
      'This maps the name of every other member to its address, such as `ws://host:port`. If an epoch change ' +
        'gives a member a new address, the node uses that address instead.',
    ),
  sources: z
    .record(memberName, source)
    .default({})
    .describe(
      'This maps names to further nodes that are not members, from which an observer also reads blocks. Each ' +
        'is a URL, or `{url, publicKey}`. The blocks are verified, so a source need not be trusted.',
    ),
  http: httpSchema
    .nullable()
    .describe(
      'These settings configure the HTTP API. `null` turns the API off, and with it the probes, the metrics ' +
        'and the web page.',
    ),
  log: logSchema.prefault({}),
  retainBlocks: z
    .union([intBetween(1_024, Number.MAX_SAFE_INTEGER), z.literal('all')], 'a number of blocks from 1024, or "all"')
    .default('all')
    .describe(
      'The log keeps this many of the newest decided blocks, and deletes older ones. It never keeps fewer than ' +
        "the chain's `retainBlocksMin`. The node cannot serve a deleted block or its receipts. The default, " +
        '`all`, keeps every block.',
    ),
  retainMiB: intBetween(64, 2 ** 32)
    .optional()
    .describe(
      'The log deletes its oldest blocks when all blocks together take more than this many MiB, but keeps at ' +
        "least the chain's `retainBlocksMin`. Set it well below the size of the volume. By default the size has no " +
        'limit.',
    ),
  pruneWithoutSnapshots: z
    .boolean()
    .optional()
    .describe(
      'If the application has neither snapshots nor an export, the log keeps all blocks, because only they can ' +
        'rebuild the state. Set this to true to delete old blocks anyway. Then no backup holds the state, and a ' +
        'new member cannot build it.',
    ),
  diskReserveMiB: intBetween(0, 2 ** 32)
    .optional()
    .describe(
      'If fewer MiB than this are free on the volume of `dataDir`, the node reports `disk-low`. Below twice as ' +
        'much, the node deletes its flight recordings. The default is 128, or a tenth of the volume if that is ' +
        'less.',
    ),
  scrub: z
    .strictObject({
      percent: z
        .number()
        .min(0.1)
        .max(50)
        .default(2)
        .describe('The scrubber works for at most this share of the time. A larger share finds damage sooner.'),
      pauseSeconds: z.int().min(0).max(86_400).default(30).describe('The pause between two passes of the scrubber.'),
    })
    .prefault({})
    .describe('The scrubber reads all stored data in the background, to find damage while a sound copy still exists.'),
  recorderMiB: z
    .int({ error: recorderSizes })
    .refine((mib) => mib === 0 || (mib >= RECORDER_MIB_MIN && mib <= RECORDER_MIB_MAX), recorderSizes)
    .meta({ anyOf: [{ const: 0 }, { minimum: RECORDER_MIB_MIN, maximum: RECORDER_MIB_MAX }] })
    .default(256)
    .describe(
      'The flight recorder may use this many MiB of disk, for the recent steps that `synod node replay` can repeat. ' +
        'More space reaches further into the past. 0 turns the recorder off.',
    ),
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

/**
 * Returns the options of `listen`.
 * Without a host, Node takes both families, or IPv4 if the kernel has no IPv6.
 */
export const toListenOptions = ({ host, port }: Address) => (host === '::' ? { port } : { host, port });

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

/** Returns the config in this file, or its first problem. With `text`, checks that content, and reads no file. */
export function loadConfig(file: string, text?: string): NodeConfig | ConfigProblem {
  const absolutePath = resolve(file);
  const refuse = (field: string, problem: string): ConfigProblem => ({
    refused: 'config-invalid',
    file: absolutePath,
    field,
    problem,
  });

  const read = text === undefined ? readText(absolutePath) : { text };
  if ('problem' in read) return { ...refuse('(file)', read.problem), refused: 'config-unreadable' };

  let json: unknown;
  try {
    json = parseJsonText(read.text, absolutePath);
  } catch (error) {
    return refuse('(file)', problemOf(error));
  }

  const parsed = configSchema.safeParse(json);
  if (!parsed.success) return refuse(...describeFirstIssue(parsed.error));
  const { $schema, genesis, key, nextKey, passphraseFile, dataDir, peers, sources, member, http, ...rest } =
    parsed.data;
  if (Object.hasOwn(peers, member)) return refuse(`peers.${member}`, 'this replica itself: leave it out');
  if (rest.app !== undefined && rest.appSocket !== undefined)
    return refuse('app', 'leave it out, since `appSocket` is set');

  const resolvePath = (path: string) => resolve(dirname(absolutePath), path);
  // If the old key was deleted after a rotation, the next key is the node's only key.
  const isOldKeyDeleted = nextKey !== undefined && !existsSync(resolvePath(key)) && existsSync(resolvePath(nextKey));
  return {
    ...rest,
    ...(rest.app === undefined ? {} : { app: resolveAppModule(rest.app, dirname(absolutePath)) }),
    ...(rest.appSocket === undefined ? {} : { appSocket: resolvePath(rest.appSocket) }),
    http: http?.tls
      ? { ...http, tls: { certFile: resolvePath(http.tls.certFile), keyFile: resolvePath(http.tls.keyFile) } }
      : http,
    file: absolutePath,
    member,
    genesis: resolvePath(genesis),
    key: resolvePath(isOldKeyDeleted ? nextKey : key),
    nextKey: nextKey === undefined || isOldKeyDeleted ? null : resolvePath(nextKey),
    passphraseFile: passphraseFile === undefined ? null : resolvePath(passphraseFile),
    dataDir: resolvePath(dataDir),
    ...dataPaths(resolvePath(dataDir)),
    peers: new Map(Object.entries(peers)),
    sources: Object.entries(sources).map(([name, to]) =>
      typeof to === 'string' ? { name, url: to } : { name, ...to },
    ),
  };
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

/**
 * [REC-23] The file beside the genesis document that lists accepted recoveries, one hash per line.
 * It is trusted as much as that document.
 */
export const recoveriesFile = (genesis: string): string => join(dirname(genesis), 'recoveries');

export function readRecoveries(file: string): readonly Hash[] | ConfigProblem {
  if (!existsSync(file)) return [];
  const read = readText(file);
  const refuse = (problem: string): ConfigProblem => ({ refused: 'genesis-invalid', file, field: '(file)', problem });
  if ('problem' in read) return refuse(read.problem);

  const bytes = (read.text.match(/\S+/g) ?? []).map((line) => fromHex(line));
  if (bytes.some((each) => each?.length !== 32)) return refuse('one hash on each line, in hex');
  return bytes.map((each) => asHash(each!)); // checked above
}

export interface LoadedGenesis {
  readonly genesis: Genesis;
  /** The exact bytes of the file. Their hash is the chain id. */
  readonly document: Bytes;
}

export function loadGenesis(crypto: Crypto, file: string): LoadedGenesis | ConfigProblem {
  const absolutePath = resolve(file);
  const unreadable = (problem: string): ConfigProblem => ({
    refused: 'genesis-unreadable',
    file: absolutePath,
    field: '(file)',
    problem,
  });
  const read = readText(absolutePath);
  if ('problem' in read) return unreadable(read.problem);
  // The chain id is the hash of the bytes, so no other encoding can be the same document.
  if (!isUtf8(read.bytes)) return unreadable('not UTF-8, but UTF-16, so a shell or an editor has changed its bytes');

  try {
    parseJsonText(read.text, absolutePath);
  } catch (error) {
    return { refused: 'genesis-invalid', file: absolutePath, field: '(document)', problem: problemOf(error) };
  }

  const genesis = parseGenesis(crypto, read.bytes, read.text);
  if ('refused' in genesis) return { ...genesis, file: absolutePath };
  const problem = foundingProblem(genesis);
  if (problem !== null) return { ...problem, file: absolutePath };

  const recoveries = readRecoveries(recoveriesFile(absolutePath));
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
    return refuse(
      'member',
      `${config.member} is not a member of ${config.genesis}; the members are ${names.join(', ')}`,
    );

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
function describeFirstIssue(error: z.ZodError): [field: string, problem: string] {
  const issue = error.issues[0];
  if (issue === undefined) return ['(file)', 'invalid'];
  const field = issue.path.join('.');
  if (issue.code === 'unrecognized_keys') return [[...issue.path, issue.keys[0]].join('.'), 'unknown field'];
  if (issue.code === 'invalid_type' && issue.input === undefined && issue.message.endsWith('received undefined'))
    return [field, 'missing'];
  return [field === '' ? '(file)' : field, issue.message.replace(/^Invalid input: /, '')];
}

function readText(file: string): { readonly bytes: Bytes; readonly text: string } | { readonly problem: string } {
  try {
    const bytes = readBoundedFile(file, fileBytesMax);
    return { bytes, text: decodeTextStrictly(bytes, file) };
  } catch (error) {
    return { problem: problemOf(error) };
  }
}

const problemOf = (error: unknown): string => (error instanceof InputError ? error.problem : errorMessageOf(error));

export const hasApp = ({ app, appSocket }: Pick<NodeConfig, 'app' | 'appSocket'>): boolean =>
  (app ?? appSocket) !== undefined;

/** In the data directory: the height up to which the application's state is on disk. */
export const DURABLE_FILE = 'app-durable';

/** [APP-2] True if the log must keep an application's blocks, even if this start has left the application out. */
export const keepsBlocksForApp = (config: Pick<NodeConfig, 'app' | 'appSocket' | 'dataDir'>): boolean =>
  hasApp(config) || existsSync(join(config.dataDir, DURABLE_FILE));
