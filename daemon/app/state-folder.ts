// The folder of an application's state. It may be a mount point or a link, so drafts lie inside it, and it is never renamed.

import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rename, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';
import { syncDirectory, writeWhole } from '../../storage/files.ts';
import type { Slot } from './host.ts';

/** The name of a folder tells which step a crash has interrupted. */
type Step = 'leaving' | 'replacing' | 'arriving';

export class StateFolder {
  readonly #root: string;

  constructor(root: string) {
    this.#root = root;
  }

  /** Returns the folder of a slot, ready for a process. */
  async prepare(slot: Slot): Promise<string> {
    await mkdir(this.#path(slot), { recursive: true, mode: 0o700 });
    if (slot === 'state') await this.#finish();
    return this.#path(slot);
  }

  async clearDraft(slot: Exclude<Slot, 'state'> = 'draft'): Promise<void> {
    await rm(this.#path(slot), { recursive: true, force: true });
  }

  async adoptDraft(): Promise<void> {
    await this.prepare('state');
    await this.#rename('draft', this.#path('replacing'));
    await this.#finish();
  }

  async setAside(): Promise<string> {
    await this.prepare('state');
    await mkdir(this.#path('leaving'));
    return this.#leave();
  }

  async readNote(name: string, slot: Slot = 'state'): Promise<Bytes | null> {
    return readFile(join(this.#path(slot), name)).catch((error) => {
      if (error.code === 'ENOENT') return null;
      throw error;
    });
  }

  async writeNote(name: string, bytes: Bytes | null, slot: Slot = 'state'): Promise<void> {
    const path = join(await this.prepare(slot), name);
    await (bytes === null ? rm(path, { force: true }) : writeWhole(path, bytes));
  }

  async freeBytes(): Promise<number> {
    await mkdir(this.#root, { recursive: true, mode: 0o700 });
    const { bavail, bsize } = await statfs(this.#root);
    return bavail * bsize;
  }

  /** Completes the steps that have begun. */
  async #finish(): Promise<void> {
    if (existsSync(this.#path('leaving'))) await this.#leave();
    if (existsSync(this.#path('replacing'))) {
      for (const name of await entriesOf(this.#root)) await rm(join(this.#root, name), { recursive: true });
      await this.#rename('replacing', this.#path('arriving'));
    }
    if (existsSync(this.#path('arriving'))) {
      await moveEntries(this.#path('arriving'), this.#root);
      await rm(this.#path('arriving'), { recursive: true });
    }
  }

  async #leave(): Promise<string> {
    const aside = join(this.#root, `.synod-aside-${new Date().toISOString().replaceAll(':', '')}`);
    await moveEntries(this.#root, this.#path('leaving'));
    await this.#rename('leaving', aside);
    return aside;
  }

  async #rename(from: Slot | Step, to: string): Promise<void> {
    await syncDirectory(this.#root);
    await rename(this.#path(from), to);
    await syncDirectory(this.#root);
  }

  #path(name: Slot | Step): string {
    return name === 'state' ? this.#root : join(this.#root, `.synod-${name}`);
  }
}

const entriesOf = async (folder: string): Promise<string[]> =>
  (await readdir(folder)).filter((name) => !name.startsWith('.synod-') && name !== 'lost+found');

async function moveEntries(from: string, to: string): Promise<void> {
  for (const name of await entriesOf(from)) await rename(join(from, name), join(to, name));
  await syncDirectory(to);
}
