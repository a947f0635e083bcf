// A host runs an application and keeps its state. Only a host touches the state's folder, which may belong to another
// user. `ChildHost` starts the application as a child of this process; `SocketHost` (supervisor.ts) asks a supervisor.
//
// A host has five slots, each with a folder and at most one process. `state` is the real state. `draft` receives a
// snapshot, and replaces the state atomically once it is checked. `trial` is for checks, and never becomes the state.
// `damaged` keeps a state that the node has replaced by itself. `probe` has a copy of the state while the node looks
// for the transaction that makes a block fail (culprit.ts).
// A note is a small file that synod keeps in a slot's folder, so that the note is copied or replaced with the state.

import { constants, cp, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import type { Bytes } from '../../crypto/bytes.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { DEFAULT_APP_VERSION } from '../../protocol/chain/app.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import {
  finishPendingMoves,
  listFolderContent,
  makeDirectory,
  replaceWithDraft,
  setContentAside,
  setContentAsideOnce,
  writeFileAtomically,
} from '../../storage/files.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import { measureVolume } from '../../storage/volume.ts';
import { AppError, AppProcess, type AppProcessOptions } from './app-process.ts';
import type { OpenFacts } from './calls.ts';
import { pinCodeHash } from './code-hash.ts';
import { CLOSE_MS_MAX } from './launch.ts';

/** A `draft` may replace the state. A `trial` never does, so a check cannot disturb a running node. */
export type Slot = 'state' | 'draft' | 'trial' | 'damaged' | 'probe';
export type StartOptions = Omit<AppProcessOptions, 'module' | 'pinned' | 'options' | 'chain'> & {
  readonly chain: Omit<OpenFacts, 'directory'>;
};

/**
 * Returns what `open` tells an application about its chain. The settings are those of the genesis document.
 */
export const chainFactsOf = ({ chainId, name, initial }: Genesis): StartOptions['chain'] => ({
  chainId,
  name,
  settings: (initial.app ?? DEFAULT_APP_VERSION).settings,
});

export interface AppHost {
  /** Runs the application on a slot, and creates the slot's folder if necessary. A slot has one process at a time. */
  start(slot: Slot, options: StartOptions): Promise<AppProcess>;
  clearDraft(slot?: Exclude<Slot, 'state'>): Promise<void>;
  /** Replaces the state and its notes by those of the draft. A crash leaves the old state or the new one. */
  adoptDraft(): Promise<void>;
  /** Replaces the slot `probe` by a copy of the state. Throws if that would take more than half of the free space. */
  copyState(): Promise<void>;
  /** From now on requests are given up within seconds, so that a supervisor cannot hold up the node's stop. */
  shortenTimeouts?(): void;
  /** Leaves an empty state, and returns the folder that keeps the old one. */
  setAside(): Promise<string>;
  /** Leaves an empty state. The slot `damaged` keeps the old one, unless it still has an earlier one. */
  setDamagedAside(): Promise<void>;
  /**
   * Reads a small file that travels with a state, such as `synod-diverged`. The application can change it.
   * Call `start` first. [HEAL-1] Throws `state-damaged` if the file's checksum is wrong.
   */
  readNote(name: `synod-${string}`, slot?: Slot): Promise<Bytes | null>;
  writeNote(name: `synod-${string}`, bytes: Bytes | null, slot?: Slot): Promise<void>;
}

const SUM_BYTES = 9;
const withChecksum = (note: Bytes) =>
  Buffer.concat([Buffer.from(`${crc32(note).toString(16).padStart(8, '0')} `), note]);

/**
 * Runs the application as a child of this process.
 * The state's folder may be a mount point or a link, so drafts lie inside it.
 */
export class ChildHost implements AppHost {
  readonly module: string;
  readonly options: readonly string[];
  readonly #folder: string;
  readonly #isDev: boolean;
  /** Each promise resolves when the slot's user has ended. */
  readonly #slotLocks = new Map<Slot, Promise<void>>();

  constructor(module: string, folder: string, options: readonly string[] = [], isDev = false) {
    this.module = module;
    this.options = options;
    this.#folder = folder;
    this.#isDev = isDev;
  }

  get pinned(): string | undefined {
    return this.#isDev ? undefined : pinCodeHash(this.module);
  }

  start(slot: Slot, options: StartOptions): Promise<AppProcess> {
    return new Promise((resolve, reject) => {
      this.withSlotsLocked([slot], async (directory) => {
        const app = await AppProcess.start({
          ...options,
          module: this.module,
          pinned: this.pinned,
          options: this.options,
          chain: { ...options.chain, directory },
        });
        resolve(app);
        await app.ended;
      }).catch(reject);
    });
  }

  clearDraft(slot: Exclude<Slot, 'state'> = 'draft'): Promise<void> {
    return this.withSlotsLocked([slot], (directory) => rm(directory, { recursive: true }));
  }

  adoptDraft(): Promise<void> {
    return this.withSlotsLocked(['state', 'draft'], (directory) =>
      replaceWithDraft(directory, this.#slotPath('draft')),
    );
  }

  copyState(): Promise<void> {
    return this.withSlotsLocked(['state', 'probe'], async (directory) => {
      await rm(this.#slotPath('probe'), { recursive: true, force: true });

      let room = (await measureVolume(directory)).free / 2;
      const filter = async (path: string) => {
        const stats = await stat(path);
        room -= stats.size;
        if (room < 0) throw new Error('the disk has no room for a copy of the state');
        return stats.isFile() || stats.isDirectory();
      };

      // A copied link would lead the probe to the real files.
      const how = { recursive: true, dereference: true, mode: constants.COPYFILE_FICLONE, filter };
      for (const name of listFolderContent(directory))
        await cp(join(directory, name), join(this.#slotPath('probe'), name), how);
    });
  }

  setAside(): Promise<string> {
    return this.withSlotsLocked(['state'], setContentAside);
  }

  setDamagedAside(): Promise<void> {
    return this.withSlotsLocked(['state', 'damaged'], (directory) =>
      setContentAsideOnce(directory, this.#slotPath('damaged')),
    );
  }

  async readNote(name: string, slot: Slot = 'state'): Promise<Bytes | null> {
    const file = await readStoredFile(join(this.#slotPath(slot), name)).catch((error) => {
      if (error.code === 'ENOENT') return null;
      throw error;
    });
    if (file === null) return null;

    const stored = file.bytes;
    const note = stored.subarray(SUM_BYTES);
    if (!stored.equals(withChecksum(note))) throw new Error(`state-damaged: the file ${name}`);
    return note;
  }

  async writeNote(name: string, bytes: Bytes | null, slot: Slot = 'state'): Promise<void> {
    const path = join(await this.#ensureSlotFolder(slot), name);
    await (bytes === null ? rm(path, { force: true }) : writeFileAtomically(path, withChecksum(bytes)));
  }

  /**
   * Makes `work` the only user of the slots, and gives it the first one's folder.
   * Waits for a user that may be closing.
   */
  async withSlotsLocked<Value>(
    slots: readonly [Slot, ...Slot[]],
    work: (directory: string) => Promise<Value>,
  ): Promise<Value> {
    const late = pause(CLOSE_MS_MAX + 2_000, true, { ref: false });
    const findHeldLock = () => slots.map((slot) => this.#slotLocks.get(slot)).find((lock) => lock !== undefined);
    for (let lock = findHeldLock(); lock !== undefined; lock = findHeldLock())
      if (await Promise.race([lock, late]))
        throw new AppError('app-failed', `the ${slots[0]} is in use: stop the node or the command that uses it`);

    const done = deferred<void>();
    for (const slot of slots) this.#slotLocks.set(slot, done.promise);
    try {
      if (slots[0] === 'state') await finishPendingMoves(this.#folder);
      return await work(await this.#ensureSlotFolder(slots[0]));
    } finally {
      for (const slot of slots) this.#slotLocks.delete(slot);
      done.resolve();
    }
  }

  async #ensureSlotFolder(slot: Slot): Promise<string> {
    await makeDirectory(this.#slotPath(slot));
    return this.#slotPath(slot);
  }

  #slotPath(slot: Slot): string {
    return slot === 'state' ? this.#folder : join(this.#folder, `.synod-${slot}`);
  }
}
