// The errors of the log, as stable codes with fields. Programs compare the code, and the command line adds the remedy.
//
// A StorageError means that the disk, the directory or the engine is at fault, or that the log is closed. Records that
// contradict the log are a bug in the caller, and throw InvariantViolation instead.

import { describeSystemError, isSystemErrorOf } from '../protocol/base/system-error.ts';

export const storageSentences = {
  'storage-damaged': 'the log on disk is not what was written',
  'storage-lost-writes': 'the log is older than what this replica has signed for',
  'storage-floor-passed': 'the sign-state is much older than the log, so it may lack votes',
  'storage-wrong-chain': 'the data directory belongs to another chain',
  'storage-format-newer': 'the log was written by a later version',
  'storage-format-older': 'the log was written by an earlier version, which used another format',
  'storage-locked': "another process uses the node's data directory, or has its log open",
  'storage-not-writable': 'the data directory cannot be written',
  'storage-backend-unavailable': 'this installation cannot load the storage engine RocksDB',
  'storage-conversion-failed': 'the log was not converted, because its files do not give every block and promise',
  'storage-open-failed': 'the log could not be opened',
  'storage-write-failed': 'a write to the log failed, and nobody knows what is durable now',
  'storage-gone': 'the node has stopped, because data that it had open is no longer at its path',
  'storage-no-room': 'the volume of the log has too little free space',
  'storage-read-failed': 'the log could not be read',
  'storage-closed': 'the log is closed',
};

export type StorageErrorCode = keyof typeof storageSentences;

export type StorageErrorFields = Readonly<Record<string, string | number>>;

export class StorageError extends Error {
  override readonly name = 'StorageError';
  readonly code: StorageErrorCode;
  readonly fields: StorageErrorFields;

  constructor(code: StorageErrorCode, fields: StorageErrorFields = {}, cause?: unknown) {
    const details = Object.entries(fields).map(([name, value]) => `${name}=${value}`);
    super([code, ...details].join(' '), cause === undefined ? undefined : { cause });
    this.code = code;
    this.fields = fields;
  }
}

/** Returns the error for a task that was not begun, because it needs more free bytes than the volume has. */
export const noSpaceError = (task: string, needed: number, free: number): StorageError =>
  new StorageError('storage-no-room', {
    task,
    neededMiB: Math.ceil(needed / 2 ** 20),
    freeMiB: Math.floor(free / 2 ** 20),
  });

/** The text of whatever was thrown, for a field of an error. */
export function errorMessageOf(thrown: unknown): string {
  return thrown instanceof Error ? describeSystemError(thrown) : String(thrown);
}

/** True if the error says that the log on disk is unreadable, or is not what was written. */
export const isDamage = (error: unknown): error is StorageError =>
  error instanceof StorageError && (error.code === 'storage-damaged' || error.code === 'storage-lost-writes');

/** True if the error says that the system has refused a write for lack of space, or of quota. */
export const isVolumeFull = (error: unknown): boolean => isSystemErrorOf(error, 'full');

/** Returns the data that such an error affects, such as "body 7: checksum". */
export function describeStorageDamage({ code, fields }: StorageError): string {
  if (code === 'storage-lost-writes') return `write ${fields.expected} is missing`;
  // Other members read this text, so it names files without their folders.
  const why = String(fields.why ?? fields.reason).replace(/\/\S*\//g, '');
  if (fields.kind === 'segment') return `segment with blocks ${fields.height} to ${fields.to}: ${why}`;
  return `${[fields.kind, fields.height ?? fields.sequence].join(' ').trim()}: ${why}`;
}
