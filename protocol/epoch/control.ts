// The format of a control transaction, which ends an epoch and defines the next one (a reconfiguration). In the log it
// is an ordinary transaction, recognised by its first 16 bytes. MessagePack follows, with three parts:
//   payload     the encoded body: the chain, the epoch to end, a last valid height, and the list of changes
//   signatures  of operators, who approve the body
//   joins       of new replica keys, which show that their replicas are running, and at which height
//
// Both kinds of signature cover the digest of the payload. So operators can sign one after another, offline, and
// anybody can assemble the transaction. The lists are strictly sorted by key, so no key counts twice.
//
// This file checks the form and the signatures, which needs no state. A valid signature does not show that the signer
// is an operator: successor.ts decides that, and whether the transaction may end the current epoch.

import { type Bytes, compareBytes, concat } from '../../crypto/bytes.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { domainTag, LayoutWriter } from '../base/layout.ts';
import { encodeMsgpack, type WireValue } from '../base/msgpack.ts';
import { asHash, type Epoch, type Hash, type Height, type Policy } from '../base/types.ts';
import { type AppVersion, appValues, type Skip, skipValues } from '../chain/app.ts';
import { HEADER_BYTES } from '../chain/block.ts';
import { ADDRESS_PATTERN, ISSUERS_MAX, NAME_PATTERN, type Parameters, parameterNames } from '../chain/genesis.ts';
import { copyBytes } from '../wire/bytes.ts';
import { certificateBytesMax } from '../wire/certificate.ts';
import { type Fields, MEMBERS_MAX } from '../wire/fields.ts';
import { frameSigningBytes } from '../wire/frame.ts';
import { CHANGES_MAX, CONTROL_BYTES_MAX, CONTROL_PAYLOAD_BYTES_MAX } from '../wire/limits.ts';
import { refuse, type WireRefusal } from '../wire/refusal.ts';
import { decodeFields } from '../wire/table.ts';
import { readApp, readSkip } from './document.ts';
import { type RulesStatement, rulesPayload } from './rules.ts';

/** One change that a control transaction makes to the next epoch. */
export type Change =
  /** Appends a member to the list. Its key must sign the change (`Join`). */
  | {
      readonly change: 'add-member';
      readonly name: string;
      readonly publicKey: Bytes;
      readonly operatorKey: Bytes | null;
      readonly address: string | null;
    }
  /** [VER-7] Switches later rules on. Every member has made a statement, or is named in `behind`. */
  | {
      readonly change: 'set-rules';
      readonly rules: number;
      readonly statements: readonly RulesStatement[];
      readonly behind: readonly string[];
    }
  /** The ids of all later members decrease by one. */
  | { readonly change: 'remove-member'; readonly name: string }
  /** The new key must sign the change (`Join`). */
  | { readonly change: 'replace-replica-key'; readonly name: string; readonly publicKey: Bytes }
  | { readonly change: 'replace-operator-key'; readonly name: string; readonly operatorKey: Bytes | null }
  | { readonly change: 'change-address'; readonly name: string; readonly address: string | null }
  /** [GRANT-11] Suspends or restores the right of a member's key to submit. */
  | { readonly change: 'suspend-member' | 'resume-member'; readonly name: string }
  /** [GRANT-1] An empty list opens the chain. */
  | { readonly change: 'set-issuers'; readonly issuers: readonly Bytes[] }
  /** [APP-28] With `from`, the change is a *patch*, which also applies to blocks that are already decided. */
  | { readonly change: 'set-app'; readonly app: AppVersion; readonly from: Height | null }
  /** [APP-47] A patch that keeps one transaction from the application. */
  | ({ readonly change: 'skip-transaction' } & Skip)
  | { readonly change: 'set-parameter'; readonly parameter: keyof Parameters; readonly value: number }
  | { readonly change: 'set-policy'; readonly policy: Policy }
  /** Any name decodes. successor.ts refuses a protocol that this program does not have. */
  | { readonly change: 'set-protocol'; readonly protocol: string }
  /**
   * [REC-21] As the first change, makes the control transaction a *recovery*, which is in no block. The epoch ends at
   * the block of `header`. The encoded `certificate` shows that replicas decided or prepared that block.
   * [PRF-2] `handoverHash` commits to the next members, as the header of an ordinary last block does.
   */
  | { readonly change: 'recover'; readonly header: Bytes; readonly handoverHash: Hash; readonly certificate: Bytes };

export type Recovery = Extract<Change, { readonly change: 'recover' }>;

/** [APP-32] Returns the first block of a patch, or null for any other change. */
export const patchStartHeight = (change: Change): number | null => ('from' in change ? change.from : null);

/** The part that operators sign. Valid until the next agreed epoch (EPO-34), and up to a given height. */
export interface ControlBody {
  readonly chainId: Hash;
  /** The epoch to end, and the hash of its document. */
  readonly epoch: Epoch;
  readonly epochHash: Hash;
  /** The last height at which a block may hold the transaction. */
  readonly validUntil: Height;
  /** 1 to 32 changes, applied in order. */
  readonly changes: readonly Change[];
}

/** A new replica key's signature. Shows that the key's holder is running, and how far behind it is at most. */
export interface Join {
  readonly publicKey: Bytes;
  /** The height that the holder's replica had decided or followed when it signed. */
  readonly height: Height;
  readonly signature: Bytes;
}

/** A decoded control transaction. Decoding verifies no signature: see `controlFlaw`. */
export interface Control {
  /** The signed bytes. A body is never re-encoded to check a signature. */
  readonly payload: Bytes;
  /** SHA-256 of the payload. */
  readonly digest: Hash;
  readonly body: ControlBody;
  /** By strictly rising operator key. */
  readonly signatures: readonly { readonly operatorKey: Bytes; readonly signature: Bytes }[];
  /** By strictly rising replica key. */
  readonly joins: readonly Join[];
}

const controlTag = domainTag('synod-v1:control');
const joinTag = domainTag('synod-v1:join');
const VERSION = 1;

/**
 * [EPO-2] True if the transaction begins with the reserved 16-byte control tag, whether or not it is valid. Never
 * throws.
 */
export function isControl(transaction: Bytes): boolean {
  if (transaction.length < controlTag.length) return false;
  for (let i = 0; i < controlTag.length; i++) if (transaction[i] !== controlTag[i]) return false;
  return true;
}

/**
 * [WIRE-33] Returns the 80 bytes that an operator signs. `digest` is the SHA-256 of the encoded body.
 * @throws InvariantViolation if a hash does not have 32 bytes
 */
export function controlSigningBytes(chainId: Hash, digest: Hash): Bytes {
  return new LayoutWriter(80).bytes(controlTag, 16).bytes(chainId, 32).bytes(digest, 32).done();
}

/**
 * [WIRE-33] Returns the 88 bytes that a new replica key signs. `digest` is the SHA-256 of the encoded body.
 * @throws InvariantViolation if a hash does not have 32 bytes, or if the height is not an integer from 0 to 2^53 - 1
 */
export function joinSigningBytes(chainId: Hash, digest: Hash, height: Height): Bytes {
  return new LayoutWriter(88).bytes(joinTag, 16).bytes(chainId, 32).bytes(digest, 32).u64(height).done();
}

/**
 * Encodes a body. The result is the payload whose digest the operators sign.
 * @throws InvariantViolation if `decodeControlBody` would refuse the result
 * @throws RangeError if a number is not an integer from 0 to 2^53 - 1
 */
export function encodeControlBody(body: ControlBody): Bytes {
  const { chainId, epoch, epochHash, validUntil, changes } = body;
  const payload = encodeMsgpack([VERSION, chainId, epoch, epochHash, validUntil, changes.map(changeToWire)]);
  assert(!('refused' in decodeControlBody(payload)), 'a control body within its bounds');
  return payload;
}

function changeToWire(change: Change): readonly WireValue[] {
  switch (change.change) {
    case 'add-member':
      return [change.change, change.name, change.publicKey, change.operatorKey, change.address];
    case 'set-rules': {
      const statements = change.statements.map(({ publicKey, known, signature }) => [publicKey, known, signature]);
      return [change.change, change.rules, statements, change.behind];
    }
    case 'suspend-member':
    case 'resume-member':
    case 'remove-member':
      return [change.change, change.name];
    case 'replace-replica-key':
      return [change.change, change.name, change.publicKey];
    case 'replace-operator-key':
      return [change.change, change.name, change.operatorKey];
    case 'change-address':
      return [change.change, change.name, change.address];
    case 'set-issuers':
      return [change.change, concat(...change.issuers)];
    case 'set-app':
      return [change.change, ...appValues(change.app), change.from];
    case 'skip-transaction':
      return [change.change, ...skipValues(change)];
    case 'set-parameter':
      return [change.change, change.parameter, change.value];
    case 'set-policy':
      return [change.change, change.policy.signatures === 'quorum' ? 0 : change.policy.signatures];
    case 'set-protocol':
      return [change.change, change.protocol];
    case 'recover':
      return [change.change, change.header, change.handoverHash, change.certificate];
  }
}

/**
 * [WIRE-33] Decodes the payload of a control transaction from untrusted bytes, and checks only its form.
 *
 * Never throws. A refusal has the code `payload-malformed` or `field-out-of-range`.
 */
export function decodeControlBody(payload: Bytes): ControlBody | WireRefusal {
  const limits = { bytesMax: CONTROL_PAYLOAD_BYTES_MAX, depthMax: 5, valuesMax: 8 + 7 * CHANGES_MAX + 4 * MEMBERS_MAX };
  return decodeFields('control', payload, limits, 6, (fields) => {
    fields.uint('version', VERSION, VERSION);
    return {
      chainId: fields.hash('chainId'),
      epoch: fields.epoch('epoch'),
      epochHash: fields.hash('epochHash'),
      validUntil: fields.height('validUntil', 1),
      changes: fields.lists('changes', { min: 1, max: CHANGES_MAX }, readChange),
    };
  });
}

const changeNames = [
  'add-member',
  'remove-member',
  'replace-replica-key',
  'replace-operator-key',
  'change-address',
  'suspend-member',
  'resume-member',
  'set-issuers',
  'set-app',
  'skip-transaction',
  'set-parameter',
  'set-rules',
  'set-policy',
  'set-protocol',
  'recover',
] as const satisfies readonly Change['change'][];

function readChange(fields: Fields): Change {
  const change = fields.oneOf('change', changeNames);
  const readName = () => fields.text('name', NAME_PATTERN);
  const keyReader = (field: string) => (item: Fields) => item.copiedBytes(field, 32);
  const readAddress = () => fields.nullable((item) => item.text('address', ADDRESS_PATTERN));
  switch (change) {
    case 'add-member':
      return {
        change,
        name: readName(),
        publicKey: keyReader('publicKey')(fields),
        operatorKey: fields.nullable(keyReader('operatorKey')),
        address: readAddress(),
      };
    case 'set-rules':
      return {
        change,
        rules: fields.uint('rules'),
        statements: fields.tuples('statements', { max: MEMBERS_MAX }, 3, (item) => ({
          publicKey: item.copiedBytes('publicKey', 32),
          known: item.uint('known'),
          signature: item.copiedBytes('signature', 64),
        })),
        behind: fields.values('behind', { max: MEMBERS_MAX }, (item) => item.text('behind', NAME_PATTERN)),
      };
    case 'suspend-member':
    case 'resume-member':
    case 'remove-member':
      return { change, name: readName() };
    case 'replace-replica-key':
      return { change, name: readName(), publicKey: keyReader('publicKey')(fields) };
    case 'replace-operator-key':
      return { change, name: readName(), operatorKey: fields.nullable(keyReader('operatorKey')) };
    case 'change-address':
      return { change, name: readName(), address: readAddress() };
    case 'set-issuers': {
      const keys = copyBytes(fields.bytes('issuers', 0, 32 * ISSUERS_MAX));
      if (keys.length % 32 !== 0) fields.problem.record('field-out-of-range', 'changes.issuers');
      return { change, issuers: Array.from({ length: keys.length >> 5 }, (_, i) => keys.slice(32 * i, 32 * i + 32)) };
    }
    case 'set-app':
      return { change, app: readApp(fields), from: fields.nullable((item) => item.height('from', 1)) };
    case 'skip-transaction':
      return { change, ...readSkip(fields) };
    case 'set-parameter': {
      const [first, ...rest] = parameterNames;
      assert(first !== undefined, 'there are parameters');
      return { change, parameter: fields.oneOf('parameter', [first, ...rest]), value: fields.uint('value') };
    }
    case 'set-policy': {
      const signatures = fields.uint('policy', MEMBERS_MAX);
      return { change, policy: { signatures: signatures === 0 ? 'quorum' : signatures } };
    }
    case 'set-protocol':
      return { change, protocol: fields.text('protocol', NAME_PATTERN) };
    case 'recover': {
      const header = fields.copiedBytes('header', HEADER_BYTES);
      const handoverHash = fields.hash('handoverHash');
      return {
        change,
        header,
        handoverHash,
        certificate: copyBytes(fields.bytes('certificate', 1, certificateBytesMax(MEMBERS_MAX))),
      };
    }
  }
}

/**
 * [REC-21] Returns the recovery, or null for an ordinary control transaction, which goes into a block. Never throws.
 */
export function recoveryIn({ changes: [first] }: Pick<ControlBody, 'changes'>): Recovery | null {
  return first?.change === 'recover' ? first : null;
}

/**
 * [WIRE-33] Returns the transaction's bytes. Sorts the signatures and joins.
 * @throws RangeError if a join's height is not an integer from 0 to 2^53 - 1
 */
export function encodeControl({
  payload,
  signatures,
  joins,
}: Pick<Control, 'payload' | 'signatures' | 'joins'>): Bytes {
  const rising = [...signatures].sort((a, b) => compareBytes(a.operatorKey, b.operatorKey));
  const joined = [...joins].sort((a, b) => compareBytes(a.publicKey, b.publicKey));

  return concat(
    controlTag,
    encodeMsgpack([
      payload,
      rising.map(({ operatorKey, signature }) => [operatorKey, signature]),
      joined.map(({ publicKey, height, signature }) => [publicKey, height, signature]),
    ]),
  );
}

/**
 * [WIRE-33] Decodes a control transaction from untrusted bytes, and checks only its form. Keeps no view into the input.
 *
 * Never throws. A refusal has the code `payload-malformed` or `field-out-of-range`.
 */
export function decodeControl(sha256: Sha256, transaction: Bytes): Control | WireRefusal {
  if (!isControl(transaction)) return refuse('payload-malformed', 'control', 'tag');
  if (transaction.length > CONTROL_BYTES_MAX) return refuse('field-out-of-range', 'control', '(size)');

  const limits = { bytesMax: CONTROL_BYTES_MAX, depthMax: 3, valuesMax: 8 + 3 * MEMBERS_MAX + 4 * CHANGES_MAX };
  const parts = decodeFields('control', transaction.subarray(controlTag.length), limits, 3, readControlParts);
  if ('refused' in parts) return parts;

  const body = decodeControlBody(parts.payload);
  return 'refused' in body ? body : { ...parts, digest: asHash(sha256(parts.payload)), body };
}

function readControlParts(fields: Fields): Pick<Control, 'payload' | 'signatures' | 'joins'> {
  const payload = copyBytes(fields.bytes('payload', 1, CONTROL_PAYLOAD_BYTES_MAX));
  const signatures = fields.tuples('signatures', { max: MEMBERS_MAX }, 2, (item) => ({
    operatorKey: item.copiedBytes('operatorKey', 32),
    signature: item.copiedBytes('signature', 64),
  }));
  const joins = fields.tuples('joins', { max: CHANGES_MAX }, 3, (item) => ({
    publicKey: item.copiedBytes('publicKey', 32),
    height: item.height('height'),
    signature: item.copiedBytes('signature', 64),
  }));

  if (!isStrictlyAscending(signatures.map(({ operatorKey }) => operatorKey)))
    fields.problem.record('field-out-of-range', 'signatures.operatorKey');
  if (!isStrictlyAscending(joins.map(({ publicKey }) => publicKey)))
    fields.problem.record('field-out-of-range', 'joins.publicKey');
  return { payload, signatures, joins };
}

/** Strict order ensures that no key counts twice, and that a set has only one encoding. */
function isStrictlyAscending(keys: readonly Bytes[]): boolean {
  return keys.every((key, i) => i === 0 || compareBytes(keys[i - 1]!, key) < 0);
}

/** A flaw that makes a control transaction invalid in every epoch. */
export type ControlFlaw = { readonly refused: 'control-signature' | 'control-key'; readonly field: string };

/**
 * [EPO-4] Verifies every signature of a control transaction, and every key that it adds. Returns null if all are valid.
 * It does not check that the signers are operators: `judgeControl` does.
 *
 * Never throws. A refusal has the code `control-signature` or `control-key`.
 */
export function controlFlaw(crypto: Crypto, chainId: Hash, control: Control): ControlFlaw | null {
  return operatorFlaw(crypto, chainId, control) ?? newKeyFlaw(crypto, chainId, control);
}

/**
 * Returns the first invalid operator signature.
 * Check first with successor.ts that the signers are operators of the epoch.
 */
export function operatorFlaw(crypto: Crypto, chainId: Hash, { digest, signatures }: Control): ControlFlaw | null {
  const message = controlSigningBytes(chainId, digest);
  for (const [index, { operatorKey, signature }] of signatures.entries())
    if (!crypto.verify(operatorKey, message, signature))
      return { refused: 'control-signature', field: `signatures.${index}` };
  return null;
}

/** Returns the first invalid join, invalid rules statement or inadmissible new key. */
export function newKeyFlaw(crypto: Crypto, chainId: Hash, { body, digest, joins }: Control): ControlFlaw | null {
  for (const [index, { publicKey, height, signature }] of joins.entries())
    if (!crypto.verify(publicKey, joinSigningBytes(chainId, digest, height), signature))
      return { refused: 'control-signature', field: `joins.${index}` };

  for (const [index, change] of body.changes.entries()) {
    const hasForgedStatement =
      change.change === 'set-rules' &&
      !change.statements.every((each) => isRulesStatementValid(crypto, chainId, body.epoch, each));
    if (hasForgedStatement) return { refused: 'control-signature', field: `changes.${index}.statements` };

    const keys = ['publicKey' in change ? change.publicKey : null, 'operatorKey' in change ? change.operatorKey : null];
    for (const key of 'issuers' in change ? change.issuers : keys)
      if (key !== null && crypto.admitKey(key) !== 'ok') return { refused: 'control-key', field: `changes.${index}` };
  }
  return null;
}

/** [VER-6] True if the key made this statement for this epoch. */
export const isRulesStatementValid = (
  crypto: Crypto,
  chainId: Hash,
  epoch: Epoch,
  { publicKey, known, signature }: RulesStatement,
): boolean => crypto.verify(publicKey, frameSigningBytes(chainId, 'hello', rulesPayload(epoch, known)), signature);
