// A log's engine and its folder of segments in memory, which fail together at any step that changes either of them.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { MemoryStore } from '../../lab/sim/world/memory-store.ts';
import { StorageError } from '../../storage/errors.ts';
import type { KeyValueStore } from '../../storage/kv.ts';
import type { SegmentFolder } from '../../storage/segments/folder.ts';

interface Inode {
  content: Bytes;
  synced: Bytes;
}

/** What a crash loses. A file system may write a folder before its files, and a deletion before an earlier rename. */
export const LOSSES = ['nothing', 'content', 'content and names', 'content and new names'] as const;
export type Loss = (typeof LOSSES)[number];

export class MemoryVolume {
  engine = new MemoryStore();
  files = new Map<string, Inode>();
  freeBytes = Number.POSITIVE_INFINITY;
  /** The names of the files that were opened for reading, in order. */
  readonly opened: string[] = [];
  openFiles = 0;
  /** Called before each change. If it throws, the change does not happen. */
  beforeChange: (step: string) => void = () => {};
  #syncedFiles = new Map<string, Inode>();

  /** Returns the volume that a crash at this moment would leave. */
  afterCrash(loss: Loss = 'nothing'): MemoryVolume {
    const volume = new MemoryVolume();
    volume.engine = this.engine.copy();

    const linked = new Set(this.files.values());
    for (const [name, inode] of loss.endsWith('names') ? this.#syncedFiles : this.files) {
      const isDeleted = !this.files.has(name) && !linked.has(inode);
      if (loss === 'content and new names' && isDeleted) continue;
      const content = loss === 'nothing' ? inode.content : inode.synced;
      volume.files.set(name, { content, synced: content });
    }
    volume.#syncedFiles = new Map(volume.files);
    return volume;
  }

  get segmentNames(): string[] {
    return [...this.files.keys()].filter((name) => name.endsWith('.segment')).sort();
  }

  /** Changes a file in place, as a failing disk would. */
  damage(name: string, change: (copy: Buffer) => Bytes): void {
    const inode = this.files.get(name)!;
    inode.content = inode.synced = change(Buffer.from(inode.content));
  }

  open(): KeyValueStore {
    const { engine } = this;
    return {
      name: 'memory',
      segments: this.folder,
      get: (key) => engine.get(key),
      getMany: (keys) => engine.getMany(keys),
      range: (range) => engine.range(range),
      reclaim: () => engine.reclaim(),
      sizeBytes: () => engine.sizeBytes(),
      close: () => engine.close(),
      write: async (ops) => {
        await this.#change('write the engine', () => {}).catch((error) => {
          throw new StorageError('storage-write-failed', { reason: error.message });
        });
        await engine.write(ops);
      },
    };
  }

  readonly folder: SegmentFolder = {
    list: async () => [...this.files.keys()],
    sizeOf: async (name) => this.files.get(name)?.content.length ?? 0,
    measureVolume: async () => ({ total: Number.POSITIVE_INFINITY, free: this.freeBytes }),
    remove: (name) => this.#change(`remove ${name}`, () => this.files.delete(name)),
    sync: () => this.#change('sync the folder', () => (this.#syncedFiles = new Map(this.files))),
    rename: (from, to) => this.#change(`rename ${from}`, () => this.files.set(to, this.files.get(from)!).delete(from)),

    open: async (name) => {
      const inode = this.files.get(name);
      if (inode === undefined) return undefined;
      this.opened.push(name);
      this.openFiles += 1;
      return {
        bytes: inode.content.length,
        read: async (at, bytes) => inode.content.subarray(at, at + bytes),
        close: async () => void this.openFiles--,
      };
    },

    create: async (name) => {
      const empty: Inode = { content: new Uint8Array(0), synced: new Uint8Array(0) };
      const inode = this.files.get(name) ?? empty;
      await this.#change(`create ${name}`, () => this.files.set(name, Object.assign(inode, empty)));
      return {
        append: (parts) => this.#change('append', () => (inode.content = concat(inode.content, ...parts))),
        sync: () => this.#change('sync the file', () => (inode.synced = inode.content)),
        close: async () => {},
      };
    },
  };

  async #change(step: string, apply: () => unknown): Promise<void> {
    this.beforeChange(step);
    apply();
  }
}
