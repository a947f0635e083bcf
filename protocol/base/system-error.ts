// The one classifier of the errors of a file system. Callers ask for a kind, such as `full`, and list no codes
// (test/project/system-errors.test.ts). This file does no I/O. It is here because keys/ and storage/ both need it.
//
// The same error arrives in three forms:
//   - Node has a name for it: the code is `ENOSPC`.
//   - Node has no name for it: the code is `UNKNOWN` or "Unknown system error -122", and only the number tells.
//   - A storage engine reports the C library's words: "IO error: /data/log/000003.log: Disk quota exceeded".

export type SystemErrorKind =
  /** The path leads to nothing. */
  | 'missing'
  /** The disk or the file system has lost the data. */
  | 'unreadable'
  /** The volume is full, or the user's quota on it. */
  | 'full'
  | 'denied'
  | 'read-only'
  /** The file is a mount point, or in use in another way. */
  | 'busy'
  /** The path has a folder in place of a file, or the reverse, or a loop of links. */
  | 'wrong-type'
  /** The device or the server of the volume is gone. */
  | 'detached'
  /** This file system cannot do the operation. */
  | 'unsupported';

interface KnownError {
  readonly kind: SystemErrorKind;
  /** The words of glibc, and then those of musl and macOS if they differ. */
  readonly words: readonly string[];
  /** If a version of Node has no name for the error: its number under Linux, and then under macOS. */
  readonly numbers?: readonly number[];
}

/** No file system reports a number that means another of these errors on the other platform. */
const knownErrors: Readonly<Record<string, KnownError>> = {
  EACCES: { kind: 'denied', words: ['permission denied'] },
  EPERM: { kind: 'denied', words: ['operation not permitted'] },
  EROFS: { kind: 'read-only', words: ['read-only file system'] },
  EBUSY: { kind: 'busy', words: ['device or resource busy', 'resource busy'] },
  ENOSPC: { kind: 'full', words: ['no space left on device'] },
  EDQUOT: { kind: 'full', words: ['disk quota exceeded', 'quota exceeded', 'disc quota exceeded'], numbers: [122, 69] },
  EIO: { kind: 'unreadable', words: ['input/output error', 'i/o error'] },
  // ext4, XFS and Btrfs report a damaged structure or a wrong checksum with these two. musl has no words for the first.
  EUCLEAN: { kind: 'unreadable', words: ['structure needs cleaning', 'no error information'], numbers: [117] },
  EBADMSG: { kind: 'unreadable', words: ['bad message'], numbers: [74, 94] },
  // Linux reports a bad sector in this way if the read bypasses the cache.
  ENODATA: { kind: 'unreadable', words: ['no data available'], numbers: [61] },
  EISDIR: { kind: 'wrong-type', words: ['is a directory'] },
  ENOTDIR: { kind: 'wrong-type', words: ['not a directory'] },
  ELOOP: { kind: 'wrong-type', words: ['too many levels of symbolic links', 'symbolic link loop'] },
  ENOENT: { kind: 'missing', words: ['no such file or directory'] },
  ESTALE: { kind: 'detached', words: ['stale file handle', 'stale nfs file handle'], numbers: [116, 70] },
  ENOTCONN: { kind: 'detached', words: ['transport endpoint is not connected'] },
  ENODEV: { kind: 'detached', words: ['no such device'] },
  ENXIO: { kind: 'detached', words: ['no such device or address'] },
  ENOTSUP: { kind: 'unsupported', words: ['operation not supported'] },
  EOPNOTSUPP: { kind: 'unsupported', words: ['operation not supported'], numbers: [95, 102] },
  ENOSYS: { kind: 'unsupported', words: ['function not implemented'] },
  EMLINK: { kind: 'unsupported', words: ['too many links'] },
};

const knownNames = Object.keys(knownErrors);
const UNNAMED = /UNKNOWN: unknown error|Unknown system error -(\d+)(: Unknown system error -\d+)?/;

/**
 * Returns the kind of a file system's error, or undefined for any other error. Takes an error of Node or of an engine,
 * an error that has one of those as its cause, or the text of one.
 */
export function classifySystemError(error: unknown): SystemErrorKind | undefined {
  if (!(error instanceof Error)) return typeof error === 'string' ? classifyText(error) : undefined;

  const name = systemErrorNameOf(error);
  if (name !== undefined) return knownErrors[name]?.kind;
  return error.cause instanceof Error ? classifySystemError(error.cause) : classifyText(error.message);
}

/** True if the error is of one of these kinds. */
export const isSystemErrorOf = (error: unknown, ...kinds: readonly SystemErrorKind[]): boolean =>
  kinds.some((kind) => kind === classifySystemError(error));

/** Returns the name of Node's system error, such as `EDQUOT`, even if Node does not know that name. */
export function systemErrorNameOf(error: Error): string | undefined {
  if ('code' in error && typeof error.code === 'string' && /^E[A-Z]+$/.test(error.code)) return error.code;
  return 'errno' in error && typeof error.errno === 'number' ? findNameOfNumber(-error.errno) : undefined;
}

/** Returns the error's message. If Node says "unknown error", the message gets the error's name and words instead. */
export function describeSystemError(error: Error): string {
  const name = systemErrorNameOf(error);
  const known = knownErrors[name ?? ''];
  return known === undefined ? error.message : error.message.replace(UNNAMED, `${name}: ${known.words[0]}`);
}

/** Returns the text with only the last name of each absolute path. A folder's name must not pass for a cause. */
export const withoutFolders = (text: string): string => text.replace(/(?<!\w)\/[^:'\n]*\//g, '');

const findNameOfNumber = (number: number): string | undefined =>
  knownNames.find((name) => knownErrors[name]!.numbers?.includes(number));

function classifyText(text: string): SystemErrorKind | undefined {
  const cause = withoutFolders(text);
  const lowerCase = cause.toLowerCase();
  const name =
    cause.match(/\bE[A-Z]+(?=[:),]|$)/g)?.find((each) => each in knownErrors) ??
    findNameOfNumber(Number(UNNAMED.exec(cause)?.[1])) ??
    knownNames.find((each) => knownErrors[each]!.words.some((words) => lowerCase.includes(words)));
  return knownErrors[name ?? '']?.kind;
}
