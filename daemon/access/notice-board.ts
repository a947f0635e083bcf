// [AUTH-24] The newest notice of each other node, in memory and in the folder `notices` of the data directory.
//
// A notice stays after its key has lost the right to read, because a new grant must not revive an outdated read
// credential. Only a full board drops a notice, and only for one of a better rank.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { decodeNotice, isNoticeSigned, type Notice } from '../../keys/notice.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { NOTICES_MAX } from '../../protocol/wire/limits.ts';
import { listFolderContent, makeDirectory, writeFileAtomically } from '../../storage/files.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';

/** The order in which notices are kept, saved and passed on. A stranger's notice is not accepted. */
export const RANK = { holder: 0, member: 1, reader: 2, stranger: 3 } as const;
export type Rank = (typeof RANK)[keyof typeof RANK];

/** The node's own keys are not on the board, but count towards the limit of the wire. */
const BOARD_MAX = NOTICES_MAX - 2;
/** So many notices are saved at once. Peers that sign new ones all the time must not keep the disk busy. */
const SAVES_MAX = 8;

export const noticeFolderOf = (dataDir: string): string => join(dataDir, 'notices');

/** Returns the stored notices, without a check of their signatures. @throws a system error */
export function readStoredNotices(dataDir: string): Notice[] {
  const folder = noticeFolderOf(dataDir);
  const files = listFolderContent(folder).filter((file) => /^[0-9a-f]{64}$/.test(file));
  return files.slice(0, BOARD_MAX).flatMap((file) => {
    try {
      return decodeNotice(readStoredFileSync(join(folder, file)).bytes) ?? [];
    } catch (error) {
      if (isSystemErrorOf(error, 'missing')) return [];
      throw error;
    }
  });
}

export class NoticeBoard {
  readonly #dataDir: string;
  readonly #chainId: Hash;
  readonly #rankOf: (notice: Notice) => Rank;
  /** By key. */
  readonly #notices = new Map<string, Notice>();
  /** The keys whose node has gone back to a release without notices. Each has the empty file `KEY.rolled-back`. */
  readonly #rolledBack = new Set<string>();
  /** The keys whose files are out of date. */
  readonly #unsaved = new Set<string>();

  constructor(dataDir: string, chainId: Hash, rankOf: (notice: Notice) => Rank) {
    this.#dataDir = dataDir;
    this.#chainId = chainId;
    this.#rankOf = rankOf;
  }

  /** Skips damaged files, which the peers replace. @throws a system error */
  load(): void {
    for (const notice of readStoredNotices(this.#dataDir).filter((each) => isNoticeSigned(each, this.#chainId))) {
      this.#notices.set(notice.key, notice);
      if (existsSync(this.#rollbackMarkOf(notice.key))) this.#rolledBack.add(notice.key);
    }
  }

  get all(): Notice[] {
    return [...this.#notices.values()];
  }

  get isFull(): boolean {
    return this.#notices.size >= BOARD_MAX;
  }

  get(key: string): Notice | undefined {
    return this.#notices.get(key);
  }

  get hasUnsaved(): boolean {
    return this.#unsaved.size > 0;
  }

  isSaved({ key }: Notice): boolean {
    return !this.#unsaved.has(key);
  }

  isRolledBack(key: string): boolean {
    return this.#rolledBack.has(key);
  }

  setRolledBack(key: string, isRolledBack: boolean): void {
    if (!this.#notices.has(key) || this.isRolledBack(key) === isRolledBack) return;
    if (isRolledBack) this.#rolledBack.add(key);
    else this.#rolledBack.delete(key);
    this.#unsaved.add(key);
  }

  /** Keeps the notice if it is the newest of its key, and if that key has or gets a place. */
  offer(notice: Notice): 'added' | 'ignored' | 'forged' {
    const known = this.#notices.get(notice.key);
    if (known !== undefined && known.serial >= notice.serial) return 'ignored';

    const rank = this.#rankOf(notice);
    if (known === undefined && rank === RANK.stranger) return 'ignored';
    if (!isNoticeSigned(notice, this.#chainId)) return 'forged';

    if (known === undefined && this.isFull) {
      const worst = rank === RANK.reader ? undefined : this.listByRank().at(-1);
      if (worst === undefined || this.#rankOf(worst) <= rank) return 'ignored';
      this.remove(worst.key);
    }

    this.#notices.set(notice.key, notice);
    this.#rolledBack.delete(notice.key);
    this.#unsaved.add(notice.key);
    return 'added';
  }

  remove(key: string): void {
    this.#rolledBack.delete(key);
    if (this.#notices.delete(key)) this.#unsaved.add(key);
  }

  /** The best rank comes first, and then the smallest notice. */
  listByRank(isWanted: (notice: Notice) => boolean = () => true): Notice[] {
    return this.all
      .filter(isWanted)
      .map((notice) => ({ notice, rank: this.#rankOf(notice) }))
      .sort((a, b) => a.rank - b.rank || a.notice.bytes.length - b.notice.bytes.length)
      .map(({ notice }) => notice);
  }

  /** Writes some of the changes. Calls must not overlap. */
  async saveSome(): Promise<void> {
    const removed = [...this.#unsaved].filter((key) => !this.#notices.has(key));
    const changed = this.listByRank(({ key }) => this.#unsaved.has(key)).map(({ key }) => key);
    for (const key of [...removed, ...changed.slice(0, SAVES_MAX)]) await this.#save(key);
  }

  async #save(key: string): Promise<void> {
    const folder = noticeFolderOf(this.#dataDir);
    const writeOrRemove = (path: string, bytes: Uint8Array | undefined) =>
      bytes === undefined ? rm(path, { force: true }) : writeFileAtomically(path, bytes);
    const notice = this.#notices.get(key);
    const isRolledBack = this.isRolledBack(key);

    await makeDirectory(folder);
    await writeOrRemove(this.#rollbackMarkOf(key), isRolledBack ? new Uint8Array() : undefined);
    await writeOrRemove(join(folder, key), notice?.bytes);
    if (this.#notices.get(key) === notice && this.isRolledBack(key) === isRolledBack) this.#unsaved.delete(key);
  }

  #rollbackMarkOf(key: string): string {
    return join(noticeFolderOf(this.#dataDir), `${key}.rolled-back`);
  }
}
