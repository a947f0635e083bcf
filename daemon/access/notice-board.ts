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

/** The order in which notices are kept and passed on. A stranger's notice is not accepted. */
export const RANK = { holder: 0, member: 1, reader: 2, stranger: 3 } as const;
export type Rank = (typeof RANK)[keyof typeof RANK];

/** The node's own keys are not on the board, but count towards the limit of the wire. */
const BOARD_MAX = NOTICES_MAX - 2;
/** Peers that sign new notices all the time must not keep the disk busy. After a burst, one is saved each second. */
const SAVES_BURST = 32;
const SAVE_MS = 1_000;
/** The search for the worst notice ranks the whole board, so its result is kept for this long. */
const WORST_MS = 1_000;

/** The fingerprint decides a tie. Otherwise two nodes would send each other a liar's two notices for ever. */
const isNewer = (one: Notice, other: Notice): boolean =>
  one.serial === other.serial ? one.fingerprint > other.fingerprint : one.serial > other.serial;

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
  /** The keys whose files are out of date, in the order of their changes. */
  readonly #unsaved = new Set<string>();
  /** The time until which the saves so far have used up their rate. */
  #savesPaidAt = Number.NEGATIVE_INFINITY;
  #worst = { key: '', foundAt: Number.NEGATIVE_INFINITY };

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
    if (known !== undefined && !isNewer(notice, known)) return 'ignored';

    const rank = this.#rankOf(notice);
    const displaced = known === undefined && this.isFull ? this.#findWorst() : undefined;
    const rankToBeat = displaced === undefined ? RANK.stranger : this.#rankOf(displaced);
    if (known === undefined && rank >= rankToBeat) return 'ignored';
    if (!isNoticeSigned(notice, this.#chainId)) return 'forged';

    if (displaced !== undefined) this.remove(displaced.key);
    this.#notices.set(notice.key, notice);
    this.#rolledBack.delete(notice.key);
    this.#unsaved.add(notice.key);
    return 'added';
  }

  #findWorst(): Notice {
    const now = performance.now();
    if (!this.#notices.has(this.#worst.key) || now - this.#worst.foundAt >= WORST_MS)
      this.#worst = { key: this.listByRank().at(-1)!.key, foundAt: now }; // the board is full
    return this.#notices.get(this.#worst.key)!;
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

  /** Writes the removals and the urgent notices, and other changes as the rate allows. Calls must not overlap. */
  async saveSome(isUrgent: (notice: Notice) => boolean): Promise<void> {
    const keys = [...this.#unsaved];
    const removed = keys.filter((key) => !this.#notices.has(key));
    const changed = keys.flatMap((key) => this.#notices.get(key) ?? []);
    const others = changed.filter((notice) => !isUrgent(notice) && this.#paySave());
    for (const key of [...removed, ...[...changed.filter(isUrgent), ...others].map(({ key }) => key)])
      await this.#save(key);
  }

  /** Lets the next `saveSome` write a whole burst. */
  allowBurst(): void {
    this.#savesPaidAt = Number.NEGATIVE_INFINITY;
  }

  /** Returns false if the rate allows no further save now. */
  #paySave(): boolean {
    const now = performance.now();
    const paidAt = Math.max(this.#savesPaidAt, now - SAVES_BURST * SAVE_MS) + SAVE_MS;
    if (paidAt <= now) this.#savesPaidAt = paidAt;
    return paidAt <= now;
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

    // A key that has changed meanwhile goes to the end of the line.
    this.#unsaved.delete(key);
    if (this.#notices.get(key) !== notice || this.isRolledBack(key) !== isRolledBack) this.#unsaved.add(key);
  }

  #rollbackMarkOf(key: string): string {
    return join(noticeFolderOf(this.#dataDir), `${key}.rolled-back`);
  }
}
