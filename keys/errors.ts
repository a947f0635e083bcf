// The errors of keys/, as stable codes with fields. There are three classes, because callers react differently:
//   KeyError      A key, its file or its passphrase is unusable.
//   GuardError    The vote guard cannot be opened or used, so the replica must not vote.
//   GuardRefusal  The guard works, and refuses one signature. The replica goes on without that message.
//
// Errors are printed and logged, so no field ever holds a secret, a passphrase or the content of a key file.

import { systemErrorNameOf } from '../protocol/base/system-error.ts';

type Fields = Readonly<Record<string, string | number>>;

class CodedError<Code extends KeyErrorCode | GuardErrorCode | GuardRefusalCode> extends Error {
  readonly code: Code;
  readonly fields: Fields;

  constructor(code: Code, fields: Fields = {}, cause?: unknown) {
    super(formatErrorMessage(code, fields), cause === undefined ? undefined : { cause });
    this.code = code;
    this.fields = fields;
  }
}

/** The stable codes for a problem with a key, its file or its passphrase. */
export const keySentences = {
  'key-seed-invalid': 'the secret in the key file has the wrong length',
  'key-file-exists': 'there is a file already, and a key is never overwritten',
  'key-file-missing': 'there is no such key file',
  'key-file-mode': 'users other than its owner may read or write the key file',
  'key-file-owner': 'the key file belongs to another user',
  'key-file-invalid': 'this is not a key file',
  'key-file-io': 'the system refused access to the key or passphrase file',
  'key-passphrase': 'the passphrase is wrong, or the key file is damaged',
  'key-passphrase-missing': 'the key is encrypted and no passphrase was given',
  'key-passphrase-encoding': 'the passphrase is not UTF-8',
  'key-passphrase-end': 'the new passphrase ends with a blank or an invisible character',
  'key-device': 'the device has not signed with this key',
  'key-mismatch': 'the secret in the key file does not belong to the public key in it',
  'key-without-sign-state': 'the next key has no sign-state file beside it, so it could not vote',
  'key-not-member': 'the key is not the one that the epoch has for this member',
  'not-a-member': 'this replica is not a member in the current epoch',
};

export type KeyErrorCode = keyof typeof keySentences;

export class KeyError extends CodedError<KeyErrorCode> {
  override readonly name = 'KeyError';
}

/** The stable codes for a guard that cannot be opened or used. */
export const guardSentences = {
  'guard-missing': 'there is no sign-state file, so it is not known what this key has signed',
  'guard-damaged': 'the sign-state file is damaged, so it is not known what this key has signed',
  'guard-copied': 'the sign-state file is a copy, or was put back: what this key has signed since is not in it',
  // [DMG-9]
  'guard-behind':
    'the sign-state lacks votes that this key has signed: it was rolled back, or a second process has the key',
  // [REC-20]
  'guard-frozen': 'this epoch was frozen for a recovery, so the replica no longer votes in it',
  // [CFT-R-1]
  'guard-memory-lost': 'some promises of this key are lost, and this protocol cannot recover from that',
  'guard-wrong-owner': 'the sign-state file belongs to another key or another chain',
  'guard-unbound': 'this key was made to found a network, but the genesis document does not give it to this member',
  'guard-epoch-passed': 'the sign-state file has seen a later epoch',
  'guard-locked': "another process uses this replica's sign-state file",
  'guard-lock-unavailable': 'this system offers no file lock',
  'guard-poisoned': 'the sign-state file could not be written',
  'guard-closed': 'the sign-state file is closed',
};

export type GuardErrorCode = keyof typeof guardSentences;

export class GuardError extends CodedError<GuardErrorCode> {
  override readonly name = 'GuardError';
}

/** Stable codes of why the guard does not sign something. Nothing has changed when one is thrown. */
export type GuardRefusalCode =
  /** A different statement was signed or recorded at the same position. */
  | 'guard-conflict'
  /** The view is lower than one this key has made a mark in. */
  | 'guard-view-passed'
  /** This key led that view, or a later one, before the last restart; or abstains from it (GRD-7, GRD-12). */
  | 'guard-view-burned'
  /** The height is at or below one whose mark was dropped. */
  | 'guard-height-passed'
  /** This key's memory was lost, and it has not been readmitted (REC-1). */
  | 'guard-quarantined'
  /** The guard was opened for another epoch. */
  | 'guard-wrong-epoch'
  /** A proposal in a view that `recordLead` has not made durable. */
  | 'guard-not-leading'
  /** A signature was requested without a durable record of exactly this pledge. */
  | 'guard-not-promised'
  /** The log's confirmed position is not at or above the floor. */
  | 'guard-log-behind'
  /** A statement of a kind that binds, or in the layout of a vote. */
  | 'guard-binding-kind'
  /** A statement of a kind that the wire does not have. */
  | 'guard-unknown-kind'
  /** The lock is longer than `lockBytesMax`. */
  | 'guard-lock-too-large';

export class GuardRefusal extends CodedError<GuardRefusalCode> {
  override readonly name = 'GuardRefusal';
}

const advice: Partial<Record<KeyErrorCode | GuardErrorCode, string>> = {
  'key-file-mode': 'run chmod 600 on it',
  'key-passphrase': 'wrong passphrase or damaged file',
  'guard-lock-unavailable': 'on Linux, install the flock command of util-linux',
};

function formatErrorMessage(code: KeyErrorCode | GuardErrorCode | GuardRefusalCode, fields: Fields): string {
  const details = Object.entries(fields).map(([name, value]) => `${name} ${value}`);
  const hint = Object.entries(advice).find(([of]) => of === code)?.[1];
  return [code, ...details, ...(hint === undefined ? [] : [hint])].join(', ');
}

/** The code of a system error (`ENOENT`), or undefined. */
export function errnoOf(error: unknown): string | undefined {
  if (!(error instanceof Error) || !('code' in error)) return undefined;
  return systemErrorNameOf(error) ?? (typeof error.code === 'string' ? error.code : undefined);
}
