// Creates a file that must never be overwritten, such as a key file or a sign-state file. If two processes create the
// same file, the first wins and the second gets EEXIST.
//
// The content is written to a draft and synced. A hard link then gives it its name: unlike a rename, a link fails if
// the name exists. So the file is complete from the moment at which it has its name.

import { randomUUID } from 'node:crypto';
import { link, open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isSystemErrorOf } from '../protocol/base/system-error.ts';

/**
 * Gives the finished draft its name. The draft may be gone afterwards. Without hard links, an empty file reserves the
 * name first. If a crash leaves that file, every reader refuses it as damaged.
 * Rejects with EEXIST if the name is taken.
 */
export async function publishFileExclusively(draft: string, path: string, linkFile: typeof link = link): Promise<void> {
  try {
    // If the name exists, a link fails, but a rename would replace the file.
    await linkFile(draft, path);
  } catch (error) {
    // FAT, many network mounts and some container volumes have no hard links, and report one of these.
    if (!isSystemErrorOf(error, 'unsupported', 'denied')) throw error;
    await (await open(path, 'wx', 0o600)).close();
    await rename(draft, path);
  }
}

/** Creates the file atomically and durably, with mode 0600. Rejects with EEXIST if the name is taken. */
export async function createFileExclusively(path: string, content: string | Uint8Array): Promise<void> {
  const draft = `${path}.${randomUUID()}.new`;
  try {
    const file = await open(draft, 'wx', 0o600);
    await file
      .writeFile(content)
      .then(() => file.sync())
      .finally(() => file.close());
    await publishFileExclusively(draft, path);
  } finally {
    await rm(draft, { force: true });
  }

  await syncDirectory(dirname(path));
}

export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  await directory.sync().finally(() => directory.close());
}
