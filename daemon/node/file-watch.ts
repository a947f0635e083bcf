// [DISK-5] Stops a node whose data directory, log or sign-state is no longer at its path.
//
// The problem. A process can write to an open file that was deleted, renamed, replaced or lazily unmounted, and every
// sync succeeds. The node would acknowledge writes that no later start can find.
//
// So a role notes the device and the inode of each part, and compares them with what the path leads to now:
//   - before each write of a member, and so before every vote that depends on the write;
//   - before an observer reports a new block;
//   - four times a second, so that an idle node stops too.
// The files stay open meanwhile, so the system cannot give their numbers to other files.
//
// A check is three synchronous `stat` calls. Measured: 5 µs each, or a sixth of the processor time of an asynchronous
// call. The system's notifications of changes would cost nothing, but they miss a renamed parent and a lazy unmount.
//
// The log counts as gone if both of the engine's files LOCK and CURRENT are. The loss of single files is damage, which
// the node repairs (scrubber.ts). A log that has gone is never rebuilt in this process, because it may come back.
//
// Example: a script deletes `data/log` under a leader. The next request makes the leader begin a write, whose check
// fails. The leader signs nothing, and exits with `storage-gone`.

import { closeSync, existsSync, openSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { classifySystemError } from '../../protocol/base/system-error.ts';
import { errorMessageOf, StorageError } from '../../storage/errors.ts';
import { findEngine } from '../../storage/open.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { type OwnKey, signStatePathOf } from './node-keys.ts';

const POLL_MS = 250;

interface FileWatchParts {
  readonly config: NodeConfig;
  readonly keys: readonly OwnKey[];
  /** Returns the public key that is in use. The sign-state of a replaced key may be deleted. */
  readonly currentKey: () => Bytes;
  /** Counts the reports of damage in the log. */
  readonly healer: { readonly findings: number };
  readonly logger: Pick<Logger, 'error'>;
}

interface NotedFile {
  readonly path: string;
  readonly dev: bigint;
  readonly ino: bigint;
}

/** A part of a node's data. The part is in place while one of its files is. */
interface WatchedPart {
  readonly path: string;
  readonly files: readonly NotedFile[];
  /** Set for a sign-state. */
  readonly publicKey?: Bytes;
}

export class FileWatch {
  readonly #parts: FileWatchParts;
  readonly #watched: WatchedPart[] = [];
  readonly #descriptors: number[] = [];
  readonly #gone = new AbortController();
  #timer: NodeJS.Timeout | undefined;

  /** Call this when the log is open. */
  static async open(parts: FileWatchParts): Promise<FileWatch> {
    const { logDir } = parts.config;
    const engineFolder = (await findEngine(logDir))?.folder ?? logDir;
    const watch = new FileWatch(parts);
    try {
      watch.#start(engineFolder);
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    }
  }

  private constructor(parts: FileWatchParts) {
    this.#parts = parts;
  }

  /** Aborts when a check finds that a part has gone. The reason is the error `storage-gone`. */
  get gone(): AbortSignal {
    return this.#gone.signal;
  }

  /** @throws StorageError storage-gone if a part has gone, or had gone at an earlier check */
  assertInPlace(): void {
    this.#checkParts();
    this.gone.throwIfAborted();
  }

  /** Call this when the role ends. The missing files of a log that has gone must not be repaired as damage. */
  assertNotGoneAtEnd(): void {
    if (this.#parts.healer.findings > 0) this.#checkParts();
    this.gone.throwIfAborted();
  }

  close(): void {
    clearInterval(this.#timer);
    for (const descriptor of this.#descriptors.splice(0)) closeSync(descriptor);
  }

  #start(engineFolder: string): void {
    const { config, keys } = this.#parts;
    const { dataDir, logDir } = config;
    // The engine keeps LOCK open. Closing a second descriptor of that file would release the engine's lock.
    const logFiles = [noteFile(join(engineFolder, 'LOCK')), this.#openAndNote(join(engineFolder, 'CURRENT'))];
    this.#watched.push({ path: dataDir, files: [this.#openAndNote(dataDir)] }, { path: logDir, files: logFiles });

    // An observer may have no sign-state.
    for (const { path: keyPath, secret } of keys) {
      const path = signStatePathOf(config, keyPath);
      if (existsSync(path)) this.#watched.push({ path, files: [this.#openAndNote(path)], publicKey: secret.publicKey });
    }
    this.#timer = setInterval(() => this.#checkParts(), POLL_MS).unref();
  }

  #openAndNote(path: string): NotedFile {
    this.#descriptors.push(openSync(path, 'r'));
    return noteFile(path);
  }

  #checkParts(): void {
    if (this.gone.aborted) return;

    const { currentKey, logger } = this.#parts;
    for (const { path, files, publicKey } of this.#watched) {
      const isUnused = publicKey !== undefined && !equalBytes(publicKey, currentKey());
      if (isUnused || files.some((file) => findWhyGone(file) === null)) continue;

      const reason = findWhyGone(files[0]!) ?? 'it was away for a moment';
      const error = new StorageError('storage-gone', { path, reason });
      logger.error({ code: error.code, path, reason }, 'the node stops, because its data is no longer at this path');
      this.#gone.abort(error);
      return;
    }
  }
}

function noteFile(path: string): NotedFile {
  const { dev, ino } = statSync(path, { bigint: true });
  return { path, dev, ino };
}

/** Returns null if the path still leads to the file, or if the system's error does not say that the file has gone. */
function findWhyGone({ path, dev, ino }: NotedFile): string | null {
  try {
    const now = noteFile(path);
    return now.dev === dev && now.ino === ino ? null : 'it was replaced, or a volume was mounted or unmounted there';
  } catch (error) {
    const kind = classifySystemError(error);
    if (kind === 'missing' || kind === 'wrong-type') return 'it was deleted or renamed, or its volume was unmounted';
    return kind === 'detached' || kind === 'unreadable' ? errorMessageOf(error) : null;
  }
}
