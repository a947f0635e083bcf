// Renames the files that `synod node repair` replaces. Each may be the only copy of something, so none is deleted.

import { existsSync, readdirSync } from 'node:fs';
import { rename } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { identityNotePathOf } from '../../keys/guard/file-identity.ts';
import { syncDirectory } from '../../storage/files.ts';
import { writeLine } from '../shared/output.ts';

const ASIDE = '.aside-';

export function asidePathOf(path: string): string {
  const stamp = new Date().toISOString().replace(/[-:.]/g, '');
  let aside = `${path}${ASIDE}${stamp}`;
  for (let again = 2; existsSync(aside); again++) aside = `${path}${ASIDE}${stamp}-${again}`;
  return aside;
}

/**
 * `noteOf` returns the path of the file's note.
 * The note moves second, because a file without its note is never put back (REC-12).
 */
export async function moveAside(path: string, noteOf?: (path: string) => string): Promise<void> {
  const aside = asidePathOf(path);
  await rename(path, aside);
  if (noteOf !== undefined && existsSync(noteOf(path))) await rename(noteOf(path), noteOf(aside));
  await syncDirectory(dirname(path));
  await writeLine(`${path}: moved to ${basename(aside)}`);
}

export function listMovedAsideFiles(path: string): string[] {
  const directory = dirname(path);
  if (!existsSync(directory)) return [];
  const names = readdirSync(directory).filter((name) => name.startsWith(`${basename(path)}${ASIDE}`));
  const files = names.map((name) => join(directory, name));
  return files.filter((file) => !files.some((other) => identityNotePathOf(other) === file));
}
