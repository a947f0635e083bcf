// [AUTH-27] Says which other nodes are known to hold a token. The commands and the running node share this knowledge
// through the folder `notices`. Beside the notices (notice-board.ts), that folder has three kinds of empty files:
//   shared.ID.NAME       Another node has held this record. The file gives the id after the record is revoked or damaged.
//   imported.ID.HOST     The record came from this host's export, and no notice of that host has mentioned it yet.
//   forgotten.PRINT      The operator says that the host whose last notice has this fingerprint is gone for good.
//                        If the host returns, it signs another notice, and counts again.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Notice } from '../../keys/notice.ts';
import { listFolderContent, makeDirectory, syncDirectory, writeFileAtomically } from '../../storage/files.ts';
import { noticeFolderOf, readStoredNotices } from './notice-board.ts';
import { type Claim, labelOf, openClaims, outlasts } from './token-claims.ts';

/** Stands for the host that has made an export of release 0.6.0 or earlier, which names none. */
export const UNNAMED_EXPORTER = 'unnamed-exporter';

export class TokenHolders {
  readonly #dataDir: string;
  readonly #folder: string;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
    this.#folder = noticeFolderOf(dataDir);
  }

  markShared(id: string, name: string): Promise<void> {
    return this.#mark(`shared.${id}.${name}`);
  }

  /** Returns the ids of the shared records, also of the revoked ones. */
  listSharedIds(name?: string): string[] {
    return this.#listMarks('shared').flatMap(({ id, rest }) => (name === undefined || rest === name ? id : []));
  }

  async markImported(id: string, name: string, host: string): Promise<void> {
    await this.markShared(id, name);
    await this.#mark(`imported.${id}.${host}`);
  }

  listImports(): { readonly id: string; readonly host: string }[] {
    return this.#listMarks('imported').map(({ id, rest }) => ({ id, host: rest }));
  }

  async unmarkImported(id: string, host: string): Promise<void> {
    await rm(join(this.#folder, `imported.${id}.${host}`), { force: true });
    await syncDirectory(this.#folder);
  }

  isForgotten({ fingerprint }: Notice): boolean {
    return existsSync(join(this.#folder, `forgotten.${fingerprint}`));
  }

  /**
   * Returns the hosts that know these records, and those of them that may still accept a token for too long.
   * `own` has this node's claims, by id.
   */
  compare(own: ReadonlyMap<string, readonly Claim[]>): { all: string[]; unconfirmed: string[] } {
    const ids = new Map([...own.keys()].map((id) => [labelOf(id), id]));
    // The node saves an exporter's notice before it removes the mark. So the marks must be read first.
    const unconfirmed = new Set(this.listImports().flatMap(({ id, host }) => (own.has(id) ? host : [])));
    const all = new Set(unconfirmed);

    for (const notice of readStoredNotices(this.#dataDir).filter((each) => !this.isForgotten(each)))
      for (const [id, claims] of openClaims(notice, ids)) {
        all.add(notice.name);
        if (outlasts(claims, own.get(id)!)) unconfirmed.add(notice.name);
      }
    return { all: [...all].sort(), unconfirmed: [...unconfirmed].sort() };
  }

  /** Returns false if nothing is known about this host. */
  async forget(host: string): Promise<boolean> {
    const notices = readStoredNotices(this.#dataDir).filter(({ name }) => name === host);
    const imports = this.listImports().filter((each) => each.host === host);

    for (const { fingerprint } of notices) await this.#mark(`forgotten.${fingerprint}`);
    for (const { id } of imports) await this.unmarkImported(id, host);
    return notices.length + imports.length > 0;
  }

  #listMarks(kind: 'shared' | 'imported'): { readonly id: string; readonly rest: string }[] {
    return listFolderContent(this.#folder).flatMap((file) => {
      const [, found, id = '', rest = ''] = /^(\w+)\.([0-9a-f]{64})\.([a-z0-9-]+)$/.exec(file) ?? [];
      return found === kind ? { id, rest } : [];
    });
  }

  async #mark(file: string): Promise<void> {
    const path = join(this.#folder, file);
    if (existsSync(path)) return;
    await makeDirectory(this.#folder);
    await writeFileAtomically(path, new Uint8Array());
  }
}
