// [SEG-6] Deletes the oldest segments of a log whose engine is closed.
//
// An engine writes files when it opens, so it cannot open on a full volume. But only the open log knows which blocks
// the chain and the application still need. So the open log keeps the note `prunable` up to date (names.ts), and this
// file deletes nothing above that note. The note `pruned` then tells the next start that no file was lost.

import { findNewestExcess } from '../size-limit.ts';
import { createMarkerFile } from './catalog.ts';
import type { SegmentFolder } from './folder.ts';
import { DRAFT_NAME, fileNameOf, parseFileNames } from './names.ts';

/**
 * Deletes the oldest prunable segments until the rest has at most `bytesMax`. Returns how many it has deleted.
 * No other process may have the log open.
 */
export async function pruneOffline(folder: SegmentFolder, bytesMax: number): Promise<number> {
  const names = await folder.list();
  const files = parseFileNames(names);
  const prunableTo = parseFileNames(names, 'prunable')[0]?.to ?? 0;
  await folder.remove(DRAFT_NAME);

  const excess = await findNewestExcess(files, bytesMax, (file) => folder.sizeOf(fileNameOf(file)));
  const last = files.findLast(({ to }) => to <= Math.min(excess?.part.to ?? 0, prunableTo));

  // A rename needs no free space.
  if (last !== undefined) await folder.rename(fileNameOf(last), fileNameOf(last, 'pruned'));
  return freePrunedFiles(folder, prunableTo);
}

/** Frees the segments that the notes `pruned` cover, also after an interrupted call. Returns their number. */
async function freePrunedFiles(folder: SegmentFolder, prunableTo: number): Promise<number> {
  const names = await folder.list();
  let files = parseFileNames(names);
  let freed = 0;

  for (const note of parseFileNames(names, 'pruned')) {
    const lower = files.filter(({ to }) => to < note.from);
    const isDone = lower.length === 0 && (await folder.sizeOf(fileNameOf(note, 'pruned'))) === 0;
    if (isDone || note.to > prunableTo) continue;

    // The note is durable before any block is gone.
    await folder.sync();
    for (const file of lower) await folder.remove(fileNameOf(file));
    await createMarkerFile(folder, fileNameOf(note, 'pruned'));
    files = files.slice(lower.length);
    freed += lower.length + 1;
  }
  return freed;
}
