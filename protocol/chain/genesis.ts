// Parses and validates the genesis document: the JSON file with the members, protocol and parameters of the first
// epoch. It is the root of trust. From it alone, a verifier can check every later epoch, block and receipt.
//
// The chain id is the hash of the file's bytes, not of the parsed values. So every replica, client and verifier must
// hold the same file byte for byte, and reformatting it makes another chain. Votes, bundles and frames are signed with
// the chain id, so two chains never accept each other's signatures.
//
// `parseGenesis` refuses unknown fields, invalid or repeated keys, and parameters that do not fit together. Later
// epochs must pass the same `parameterProblem`. `Genesis.initial` describes only epoch 0: for the members and
// parameters in force, use the current `EpochDocument` (epoch/document.ts).

import { en } from 'zod/locales';
import * as z from 'zod/mini';
import { type Bytes, concat, fromHex } from '../../crypto/bytes.ts';
import { parseExact } from '../../crypto/exact-json.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { WINDOW_MAX } from '../base/bounds.ts';
import { domainTag } from '../base/layout.ts';
import { membersMin, type Protocol, protocols } from '../base/modes.ts';
import { asHash, asMillis, asReplicaId, type Hash, type Member, type Millis, type Policy } from '../base/types.ts';
import { RULES_MIN, thisBuild } from '../base/versions.ts';
import { appField, HASH_PATTERN, type NamedApp, SETTINGS_PATTERN } from './app.ts';

/**
 * Limits and timing of an epoch.
 * All replicas must agree on them, so they are in the genesis document, not in a config file.
 */
export interface Parameters {
  /** Payload bytes of one block, at most. */
  readonly blockBytesMax: number;
  readonly blockBundlesMax: number;
  readonly bundleBytesMax: number;
  readonly bundleTransactionsMax: number;
  readonly transactionBytesMax: number;
  /** Blocks the primary may propose above the last decided one. */
  readonly window: number;
  /** Blocks between checkpoints. */
  readonly checkpointInterval: number;
  /** How many blocks above the current height a bundle's valid-until may be. Sessions are remembered for that long. */
  readonly validUntilHorizon: number;
  /** How far a proposal's time may be from a voter's clock. */
  readonly timeDriftMsMax: number;
  /** The base view timeout T. */
  readonly viewTimeoutMs: number;
  readonly heartbeatMs: number;
  /** Multi-Paxos: how long a leader's lease lasts (PXS-R-2); 0: it has none. */
  readonly leaseMs: number;
  /** Decided blocks that every replica keeps at least, whatever its config says. */
  readonly retainBlocksMin: number;
  /** How much of the mempool one client may fill (REQ-4). */
  readonly clientMempoolPercent: number;
  /** U: the uplink that every honest member has at least, in Mbit/s. */
  readonly uplinkMbit: number;
}

/** The settings that hold for one epoch. A change of any of them begins the next epoch. */
export interface EpochSettings {
  /** [VER-7] The version of the rules that decide whether a block is valid, and its effect. */
  readonly rules: number;
  readonly protocol: Protocol;
  /** `members[i].id` is i. A replica's id is valid for one epoch only. */
  readonly members: readonly Member[];
  /** [GRANT-1] The keys that may grant clients. Absent on an open chain, and never empty. */
  readonly issuers?: readonly Bytes[];
  /** [APP-28] Absent if the chain has never named one. */
  readonly app?: NamedApp;
  readonly parameters: Parameters;
  /** Without operator keys there is nobody to sign, and the epoch is the last one. */
  readonly policy: Policy;
}

/** Identifies a chain, and never changes. The members and parameters in force are those of an `EpochDocument`. */
export interface Genesis {
  /** SHA-256 over a domain tag and the bytes of the document. */
  readonly chainId: Hash;
  readonly name: string;
  readonly createdAt: Millis;
  /** The settings of epoch 0. Any of them may have changed since. */
  readonly initial: EpochSettings;
  /** [REC-23] The hashes of the recoveries that the caller accepts; none by default. Not part of the document. */
  readonly recoveries?: readonly Hash[] | undefined;
}

/** The largest message on the wire; `blockBytesMax` and `bundleBytesMax` leave room for what surrounds them. */
export const FRAME_BYTES_MAX = 1 << 20;

/** Without this option, zod/mini describes every problem as "Invalid input". */
const englishMessages = { error: en().localeError };

const integerBetween = (low: number, high: number) => z.int().check(z.minimum(low), z.maximum(high));

const parametersSchema = z.strictObject({
  blockBytesMax: z._default(integerBetween(1024, 786_432), 524_288),
  blockBundlesMax: z._default(integerBetween(1, 2048), 1024),
  bundleBytesMax: z._default(integerBetween(256, 524_288), 262_144),
  bundleTransactionsMax: z._default(integerBetween(1, 4096), 1024),
  transactionBytesMax: z._default(integerBetween(1, 524_288), 131_072),
  window: z._default(integerBetween(1, WINDOW_MAX), 8),
  checkpointInterval: z._default(integerBetween(4, 4096), 64),
  validUntilHorizon: z._default(integerBetween(64, 10_000_000), 100_000),
  timeDriftMsMax: z._default(integerBetween(100, 3_600_000), 10_000),
  viewTimeoutMs: z._default(integerBetween(50, 600_000), 500),
  heartbeatMs: z._default(integerBetween(10, 60_000), 100),
  leaseMs: z._default(integerBetween(0, 600_000), 0),
  retainBlocksMin: z._default(integerBetween(0, 1_000_000_000), 0),
  clientMempoolPercent: z._default(integerBetween(1, 100), 50),
  uplinkMbit: z._default(integerBetween(1, 100_000), 5),
});

/** For the names of networks and members. */
export const NAME_PATTERN = /^[a-z0-9-]{1,32}$/;
/** A WebSocket URL of a host and a port, with a path or without. */
export const ADDRESS_PATTERN =
  /^wss?:\/\/(?:[A-Za-z0-9](?:[A-Za-z0-9.-]{0,251}[A-Za-z0-9])?|\[[0-9a-fA-F:.]{2,45}\]):[1-9][0-9]{0,4}(?:\/[A-Za-z0-9._~/-]{0,200})?$/;
/** The minimum for any protocol. base/modes.ts has the minimum of each. */
export const MEMBERS_MIN = 3;
export const ISSUERS_MAX = 16;

const name = z.string().check(z.regex(NAME_PATTERN, 'a name of 1 to 32 characters out of a-z, 0-9 and -'));
const key = z.string().check(z.regex(/^[0-9a-f]{64}$/, '64 characters of lower-case hex'));

const documentSchema = z.strictObject({
  synod: z.literal(1),
  name,
  protocol: z.enum(protocols),
  rules: z
    .int()
    .check(
      z.minimum(RULES_MIN),
      z.maximum(thisBuild.rules, 'this version does not know these rules: install a later one'),
    ),
  createdAt: integerBetween(0, Number.MAX_SAFE_INTEGER),
  members: z
    .array(
      z.strictObject({
        name,
        publicKey: key,
        operatorKey: z.optional(key),
        address: z.optional(
          z.string().check(z.regex(ADDRESS_PATTERN, 'a WebSocket address with its port, such as ws://10.0.0.2:7000')),
        ),
      }),
    )
    .check(z.minLength(MEMBERS_MIN), z.maxLength(128)),
  issuers: z.optional(z.array(key).check(z.minLength(1), z.maxLength(ISSUERS_MAX))),
  app: z.optional(
    z.strictObject({
      name,
      version: z.int().check(z.minimum(1)),
      code: z.string().check(z.regex(HASH_PATTERN, '64 characters of lower-case hex')),
      settings: z.string().check(z.regex(SETTINGS_PATTERN, '1 to 4,096 printable ASCII characters')),
    }),
  ),
  parameters: z.prefault(parametersSchema, {}),
  policy: z.optional(z.strictObject({ signatures: integerBetween(1, 128) })),
});

/**
 * [VER-7] Matches a document with earlier rules or with none.
 * Its other fields may have a form that this build does not know.
 */
const olderSchema = z.object({ synod: z.literal(1), rules: z.optional(z.int().check(z.lt(RULES_MIN))) });

/** The content of the JSON file before defaults are applied, as `synod init` writes it. */
export type GenesisDocument = z.input<typeof documentSchema>;

export type GenesisProblem = {
  readonly refused: 'genesis-invalid' | 'genesis-older';
  readonly field: string;
  readonly problem: string;
};

/** Returns the field `issuers` of a document. An open chain has no such field. */
export const issuersField = (issuers: readonly Bytes[] = []) => (issuers.length === 0 ? {} : { issuers });

const genesisTag = domainTag('synod-v1:genesis');

export function chainIdOf(sha256: Sha256, document: Bytes): Hash {
  return asHash(sha256(concat(genesisTag, document)));
}

const refuse = (field: string, problem: string): GenesisProblem => ({ refused: 'genesis-invalid', field, problem });

/** Parses untrusted UTF-8 JSON. Returns the genesis, or which field is wrong and why. Never throws. */
export function parseGenesis(crypto: Crypto, document: Bytes, text: string): Genesis | GenesisProblem {
  let json: unknown;
  try {
    json = parseExact(text);
  } catch (error) {
    return refuse('(document)', `not JSON: ${error instanceof Error ? error.message : 'unreadable'}`);
  }

  const older = olderSchema.safeParse(json);
  if (older.success) {
    const problem = `the document names ${older.data.rules ?? 'none'}, and this version needs at least ${RULES_MIN}`;
    return { refused: 'genesis-older', field: 'rules', problem };
  }

  const parsed = documentSchema.safeParse(json, englishMessages);
  if (!parsed.success) {
    const issue = parsed.error.issues[0];
    return refuse(issue?.path.join('.') || '(document)', issue?.message ?? 'invalid');
  }

  const { name, protocol, rules, createdAt, members, app, parameters, policy } = parsed.data;
  if (members.length < membersMin(protocol))
    return refuse('members', `${protocol} needs at least ${membersMin(protocol)} of them`);
  const list = readMembers(crypto, members);
  if ('refused' in list) return list;

  const issuers = readIssuers(crypto, parsed.data.issuers ?? []);
  if ('refused' in issuers) return issuers;

  const problem = parameterProblem(parameters, protocol);
  if (problem !== null) return refuse(`parameters.${problem.field}`, problem.problem);

  const operators = list.filter(({ operatorKey }) => operatorKey !== undefined).length;
  if (policy !== undefined && policy.signatures > operators)
    return refuse('policy.signatures', `there are ${operators} operator keys`);

  return {
    chainId: chainIdOf(crypto.sha256, document),
    name,
    createdAt: asMillis(createdAt),
    initial: {
      rules,
      protocol,
      members: list,
      ...issuersField(issuers),
      ...appField(app && { ...app, from: 1 }),
      parameters,
      policy: policy ?? { signatures: 'quorum' },
    },
  };
}

/** Returns the members with their ids, or the first repeated name, repeated key or invalid key. */
function readMembers(crypto: Crypto, entries: GenesisDocument['members']): Member[] | GenesisProblem {
  const names = new Set<string>();
  const keys = new Set<string>();
  const readKey = (field: string, hex: string): Bytes | GenesisProblem => {
    const bytes = fromHex(hex)!; // the schema has checked it
    const verdict = crypto.admitKey(bytes);
    if (verdict !== 'ok') return refuse(field, verdict);
    if (keys.has(hex)) return refuse(field, 'the key of another member, or its other key');
    keys.add(hex);
    return bytes;
  };

  const members: Member[] = [];
  for (const [index, entry] of entries.entries()) {
    const at = `members.${index}`;
    if (names.has(entry.name)) return refuse(`${at}.name`, `${entry.name} appears twice`);
    names.add(entry.name);

    const publicKey = readKey(`${at}.publicKey`, entry.publicKey);
    if ('refused' in publicKey) return publicKey;
    const operatorKey = entry.operatorKey === undefined ? undefined : readKey(`${at}.operatorKey`, entry.operatorKey);
    if (operatorKey !== undefined && 'refused' in operatorKey) return operatorKey;

    members.push({
      id: asReplicaId(index),
      name: entry.name,
      publicKey,
      ...(operatorKey === undefined ? {} : { operatorKey }),
      ...(entry.address === undefined ? {} : { address: entry.address }),
    });
  }
  return members;
}

/** Returns the issuers' keys, or the first repeated or invalid one. */
function readIssuers(crypto: Crypto, hexKeys: readonly string[]): Bytes[] | GenesisProblem {
  const issuers: Bytes[] = [];
  for (const [index, hex] of hexKeys.entries()) {
    if (hexKeys.indexOf(hex) !== index) return refuse(`issuers.${index}`, 'appears twice');
    const bytes = fromHex(hex)!; // the schema has checked it
    const verdict = crypto.admitKey(bytes);
    if (verdict !== 'ok') return refuse(`issuers.${index}`, verdict);
    issuers.push(bytes);
  }
  return issuers;
}

/** In the order of docs/reference/wire.md, which is that of an epoch document. */
// The schema has exactly these keys.
export const parameterNames = Object.keys(parametersSchema.shape) as readonly (keyof Parameters)[];

export const parameterDefaults: Parameters = parametersSchema.parse({});

/** Bytes of a block for each transaction, at least. */
const BYTES_PER_TRANSACTION = 32;

/**
 * [BLK-8] Returns how many transactions a block may have. Each costs every replica a hash and some 350 bytes of heap,
 * however small it is. Without this bound, a block of one-byte transactions would take longer to check than a view
 * waits.
 */
export const blockTransactionsMax = ({ blockBytesMax, bundleTransactionsMax }: Parameters): number =>
  Math.max(bundleTransactionsMax, Math.floor(blockBytesMax / BYTES_PER_TRANSACTION));

export interface ParameterProblem {
  readonly field: keyof Parameters | '(parameters)';
  readonly problem: string;
}

/** The largest possible limits, for decoding stored blocks of any epoch. Each block met its own epoch's limits. */
export const storedParameters: Parameters = {
  ...parameterDefaults,
  blockBytesMax: 786_432,
  blockBundlesMax: 2048,
  bundleBytesMax: 524_288,
  bundleTransactionsMax: 4096,
  transactionBytesMax: 524_288,
};

/** Returns the first problem with a parameter or a combination of them. Null if all are valid. */
export function parameterProblem(parameters: Parameters, protocol: Protocol): ParameterProblem | null {
  const parsed = parametersSchema.safeParse(parameters, englishMessages);
  if (!parsed.success) {
    const issue = parsed.error.issues[0];
    const field = parameterNames.find((candidate) => candidate === issue?.path[0]) ?? '(parameters)';
    return { field, problem: issue?.message ?? 'invalid' };
  }

  if (parameters.bundleBytesMax > parameters.blockBytesMax)
    return { field: 'bundleBytesMax', problem: 'a bundle must fit into a block (blockBytesMax)' };
  if (parameters.transactionBytesMax + 256 > parameters.bundleBytesMax)
    return { field: 'transactionBytesMax', problem: 'a transaction must fit into a bundle (bundleBytesMax - 256)' };

  if (parameters.heartbeatMs * 3 > parameters.viewTimeoutMs)
    return { field: 'heartbeatMs', problem: 'at least three heartbeats must fit into viewTimeoutMs' };
  if (parameters.checkpointInterval < 2 * parameters.window && parameters.checkpointInterval < 16)
    return { field: 'checkpointInterval', problem: 'at least twice the window, or 16' };

  const { leaseMs, heartbeatMs, viewTimeoutMs } = parameters;
  if (leaseMs > 0 && protocol !== 'multi-paxos')
    return { field: 'leaseMs', problem: 'only a leader of multi-paxos has a lease' };
  if (leaseMs > 0 && (leaseMs < 2 * heartbeatMs || leaseMs > viewTimeoutMs))
    return { field: 'leaseMs', problem: 'none (0), or from two heartbeats to viewTimeoutMs' };
  return null;
}
