// The epoch document lists an epoch's members, keys, protocol, parameters, policy and starting block. This file defines
// it, with its encoding and its hash.
//
// Nobody signs the document. Every node computes it: for epoch 0 from the genesis document, and later from the previous
// document and the control transaction (successor.ts). Every header of the epoch contains its hash, as `memberSetHash`,
// so replicas with different documents cannot decide a block together.
//
// The optional fields follow the ten fixed ones, in the order issuers, application, skips, single-operator changes. An
// absent field takes no bytes, so the decoder recognises each by its type.

import { type Bytes, concat, isBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { domainTag, LayoutReader, LayoutWriter } from '../base/layout.ts';
import { protocols, quorumsOf } from '../base/modes.ts';
import { decodeMsgpack, encodeMsgpack } from '../base/msgpack.ts';
import type { Epoch, Hash, Height, Member, ReplicaId } from '../base/types.ts';
import { asEpoch, asHash, asHeight, asReplicaId } from '../base/types.ts';
import {
  type AppVersion,
  appField,
  appValues,
  HASH_PATTERN,
  SETTINGS_PATTERN,
  type Skip,
  skipValues,
} from '../chain/app.ts';
import { memberSetHash } from '../chain/block.ts';
import {
  ADDRESS_PATTERN,
  type EpochSettings,
  type Genesis,
  ISSUERS_MAX,
  issuersField,
  MEMBERS_MIN,
  NAME_PATTERN,
  type Parameters,
  parameterNames,
} from '../chain/genesis.ts';
import { genesisBlock } from '../chain/genesis-block.ts';
import { Fields, FirstError, MEMBERS_MAX } from '../wire/fields.ts';
import { CHANGES_MAX } from '../wire/limits.ts';
import { refuse, type WireRefusal } from '../wire/refusal.ts';

/** All that holds for one epoch: its members and their keys, its protocol and parameters, and its starting block. */
export interface EpochDocument extends EpochSettings {
  readonly chainId: Hash;
  readonly epoch: Epoch;
  /** The last block of the previous epoch, or the genesis block for epoch 0. */
  readonly start: { readonly height: Height; readonly hash: Hash };
  /** [PBFT-PP-1] The primary of view 0. In epoch 0 and in crash-fault mode it is member 0. */
  readonly firstPrimary: ReplicaId;
  /** [APP-47] The skips of the change that began this epoch. Later documents do not repeat them. Never empty. */
  readonly skips?: readonly Skip[];
  /** [EPO-33] Absent in an agreed epoch. */
  readonly ownChanges?: OwnChanges;
  /** [EPO-1] The member set hash in every header of the epoch. */
  readonly hash: Hash;
}

/**
 * The single-operator changes since the last agreed epoch. Each has replaced only the replica key or the address of one
 * member.
 */
export interface OwnChanges {
  readonly agreed: Pick<EpochDocument, 'epoch' | 'hash'>;
  /**
   * By replica id: the epoch that the member's last single-operator change began, or the agreed epoch if there was
   * none.
   */
  readonly changedIn: readonly Epoch[];
}

/**
 * [PBFT-PP-1] Returns the member that leads a view of this epoch, or owns a ballot.
 * The members take turns in their order.
 */
export const primaryOfView = (
  { firstPrimary, members }: Pick<EpochDocument, 'firstPrimary' | 'members'>,
  view: number,
): ReplicaId => asReplicaId((firstPrimary + view) % members.length);

/** [EPO-33] Returns the last agreed epoch: the latest one, up to this one, that no single-operator change began. */
export const lastAgreedEpoch = (document: EpochDocument): OwnChanges['agreed'] =>
  document.ownChanges?.agreed ?? document;

/** [EPO-34] True if signatures that were made for the epoch `signedFor` still count in this one. */
export const acceptsSignaturesOfEpoch = (document: EpochDocument, signedFor: number): boolean =>
  signedFor >= lastAgreedEpoch(document).epoch && signedFor <= document.epoch;

const tag = domainTag('synod-v1:epoch');
const DOCUMENT_FIELDS = 10;
/** Exceeds the largest document: 128 members, each with a name, two keys and an address of 480 characters. */
export const EPOCH_DOCUMENT_BYTES_MAX = 96 << 10;

/**
 * [EPO-1] Returns the document of epoch 0. Its hash covers only the members' keys, because the chain id covers the
 * rest. Never throws for a parsed genesis document.
 */
export function genesisEpoch(sha256: Sha256, genesis: Genesis): EpochDocument {
  const hash = memberSetHash(sha256, asEpoch(0), genesis.initial.members);
  return {
    ...genesis.initial,
    chainId: genesis.chainId,
    epoch: asEpoch(0),
    start: { height: asHeight(0), hash: genesisBlock({ sha256, genesis, memberSetHash: hash }).hash },
    firstPrimary: asReplicaId(0),
    hash,
  };
}

/** [EPO-1] [WIRE-32] Returns the document of an epoch above 0, with its hash. */
export function epochDocument(sha256: Sha256, fields: Omit<EpochDocument, 'hash'>): EpochDocument {
  assert(fields.epoch > 0, 'the document of epoch 0 is the genesis document');
  return { ...fields, hash: asHash(sha256(concat(tag, encodeFields(fields)))) };
}

/**
 * Returns the bytes of a document, which are hashed, kept in the replicated state and served on request. Only for
 * epochs above 0: `decodeEpoch` refuses the bytes of epoch 0. Never throws for a document that was decoded or proved.
 */
export const encodeEpoch = (document: EpochDocument): Bytes => encodeFields(document);

function encodeFields({
  rules,
  chainId,
  epoch,
  start,
  protocol,
  members,
  issuers,
  app,
  skips,
  parameters,
  policy,
  firstPrimary,
  ownChanges,
}: Omit<EpochDocument, 'hash'>): Bytes {
  return encodeMsgpack([
    rules,
    chainId,
    epoch,
    start.height,
    start.hash,
    protocol,
    members.map(memberValues),
    parameterNames.map((name) => parameters[name]),
    policy.signatures === 'quorum' ? 0 : policy.signatures,
    firstPrimary,
    ...(issuers === undefined ? [] : [issuers]),
    ...(app === undefined ? [] : [[...appValues(app), app.from]]),
    ...(skips === undefined ? [] : [skips.map(skipValues)]),
    ...(ownChanges === undefined ? [] : [encodeOwnChanges(ownChanges)]),
  ]);
}

/** Returns a member's fields in the order of the encoding. */
export function memberValues({ name, publicKey, operatorKey, address, isSuspended }: Member) {
  return [name, publicKey, operatorKey ?? null, address ?? null, ...(isSuspended ? [true] : [])];
}

const ownChangesBytes = (members: number): number => 32 + 8 + 8 * members;

function encodeOwnChanges({ agreed, changedIn }: OwnChanges): Bytes {
  const layout = new LayoutWriter(ownChangesBytes(changedIn.length)).bytes(agreed.hash, 32).u64(agreed.epoch);
  for (const epoch of changedIn) layout.u64(epoch);
  return layout.done();
}

function readOwnChanges(fields: Fields, members: readonly Member[]): OwnChanges {
  const reader = new LayoutReader(fields.copiedBytes('ownChanges', ownChangesBytes(members.length)));
  const agreed = { hash: asHash(reader.bytes(32)), epoch: asEpoch(reader.u64()) };
  return { agreed, changedIn: members.map(() => asEpoch(reader.u64())) };
}

/**
 * Decodes a document from untrusted bytes, and checks only its form. Only an `EpochChain` shows that a document belongs
 * to a chain.
 *
 * Never throws. A refusal has the code `payload-malformed` or `field-out-of-range`.
 */
export function decodeEpoch(sha256: Sha256, bytes: Bytes): EpochDocument | WireRefusal {
  const valuesMax = 41 + ISSUERS_MAX + 6 * MEMBERS_MAX + 4 * CHANGES_MAX;
  const limits = { bytesMax: EPOCH_DOCUMENT_BYTES_MAX, depthMax: 3, valuesMax };
  const decoded = decodeMsgpack(bytes, limits);
  if ('refused' in decoded) return refuse('payload-malformed', 'epoch', '', decoded.refused);

  // An absent optional field takes no bytes, so each one is recognised by its type.
  const optional = Array.isArray(decoded.value) ? decoded.value.slice(DOCUMENT_FIELDS) : [];
  const hasApp = optional.some((field) => Array.isArray(field) && typeof field[0] === 'string');
  const hasSkips = optional.some((field) => Array.isArray(field) && Array.isArray(field[0]));
  const hasIssuers = Array.isArray(optional[Number(hasApp) + Number(hasSkips)]);
  const hasOwnChanges = isBytes(optional.at(-1));
  const count = DOCUMENT_FIELDS + Number(hasIssuers) + Number(hasApp) + Number(hasSkips) + Number(hasOwnChanges);

  const problem = new FirstError();
  const fields = Fields.of(decoded.value, count, '', problem);
  const rules = fields.uint('rules', Number.MAX_SAFE_INTEGER, 1);
  const chainId = fields.hash('chainId');
  const epoch = asEpoch(fields.uint('epoch', Number.MAX_SAFE_INTEGER, 1));
  const start = { height: fields.height('start.height', 1), hash: fields.hash('start.hash') };
  const protocol = fields.oneOf('protocol', protocols);
  const members = fields.lists('members', { min: MEMBERS_MIN, max: MEMBERS_MAX }, readMember);
  const range = { min: parameterNames.length, max: parameterNames.length };
  const values = fields.values('parameters', range, (item) => item.uint('parameters'));
  const policy = fields.uint('policy', MEMBERS_MAX);
  const firstPrimary = asReplicaId(fields.uint('firstPrimary', Math.max(0, members.length - 1)));

  const issuers = hasIssuers
    ? fields.values('issuers', { min: 1, max: ISSUERS_MAX }, (item) => item.copiedBytes('issuers', 32))
    : [];
  const named = hasApp ? fields.tuple('app', 5) : undefined;
  const app = named && { ...readApp(named), from: named.height('from', 1) };
  const skips = hasSkips ? { skips: fields.tuples('skips', { min: 1, max: CHANGES_MAX }, 3, readSkip) } : {};
  const ownChanges =
    hasOwnChanges && problem.first === undefined ? { ownChanges: readOwnChanges(fields, members) } : {};
  if (problem.first !== undefined) return refuse(problem.first.code, 'epoch', problem.first.field);

  // The cast is safe: every name has a value.
  const parameters = Object.fromEntries(parameterNames.map((name, i) => [name, values[i]])) as unknown as Parameters;
  const document: EpochDocument = {
    rules,
    chainId,
    epoch,
    start,
    firstPrimary,
    protocol,
    members,
    ...issuersField(issuers),
    ...appField(app),
    ...skips,
    parameters,
    policy: { signatures: policy === 0 ? 'quorum' : policy },
    ...ownChanges,
    hash: asHash(sha256(concat(tag, bytes))),
  };
  return document;
}

export const readApp = (fields: Fields): AppVersion => ({
  name: fields.text('name', NAME_PATTERN),
  version: fields.uint('version', Number.MAX_SAFE_INTEGER, 1),
  code: fields.text('code', HASH_PATTERN),
  settings: fields.text('settings', SETTINGS_PATTERN),
});

export const readSkip = (fields: Fields): Skip => ({
  transaction: fields.text('transaction', HASH_PATTERN),
  from: fields.height('from', 1),
  isUndo: fields.flag('isUndo'),
});

function readMember(fields: Fields, index: number): Member {
  const name = fields.text('name', NAME_PATTERN);
  const publicKey = fields.copiedBytes('publicKey', 32);
  const operatorKey = fields.nullable((item) => item.copiedBytes('operatorKey', 32));
  const address = fields.nullable((item) => item.text('address', ADDRESS_PATTERN));

  return {
    id: asReplicaId(index),
    name,
    publicKey,
    ...(operatorKey === null ? {} : { operatorKey }),
    ...(address === null ? {} : { address }),
    ...(fields.optionalFlag() && { isSuspended: true }),
  };
}

/**
 * Returns how many operators must sign to end this epoch, and how many operators there are.
 * @throws InvariantViolation if the policy is `quorum` and the protocol cannot run with this number of members
 */
export function signaturesNeeded({
  policy,
  protocol,
  members,
}: Pick<EpochDocument, 'policy' | 'protocol' | 'members'>): {
  readonly need: number;
  readonly operators: number;
} {
  const need = policy.signatures === 'quorum' ? quorumsOf({ protocol, members }).quorum : policy.signatures;
  return { need, operators: members.filter(({ operatorKey }) => operatorKey !== undefined).length };
}
