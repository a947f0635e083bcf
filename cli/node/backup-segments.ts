// Gives a new backup the log's segment files, at a cost that follows the day's blocks and not the chain's age.
//
// A segment never changes. So if the previous backup has the same segment, the new backup gets a hard link to that
// copy, and inherits its checks. Each backup is still a whole folder that can be restored alone. The node's own files
// are never linked, because the backup would share their damage.
//
// Linked backups share damage with each other. So each backup hashes a part of the old segments again, and continues
// where the previous backup stopped. A segment that fails is copied from the node anew. So is one that was damaged
// already at the node, because the node may have healed it since.
//
// Example: yesterday's backup has 320 segments, and the node has sealed 10 more. Today's backup links 320, hashes 10 of
// those again, and copies and verifies the 10 new ones. After 32 days, every old segment has been hashed again.

import { createHash } from 'node:crypto';
import { existsSync, linkSync, lstatSync, mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { createMarkerFile } from '../../storage/segments/catalog.ts';
import { SEGMENTS_FOLDER, type SegmentFolder, segmentFolderOf } from '../../storage/segments/folder.ts';
import { fileNameOf, type HeightRange, overlaps, parseFileNames } from '../../storage/segments/names.ts';
import { readFooter } from '../../storage/segments/segment-file.ts';
import { readFileChunks } from '../shared/input-files.ts';
import { printNotice } from '../shared/output.ts';
import { copyReadableBytes } from './backup-files.ts';

/** Each backup hashes this share of the old segments again, within the two limits. */
const RECHECKED_SHARE = 1 / 32;
const RECHECKED_MIN = 4;
const RECHECKED_MAX = 1024;

const segmentSchema = z.object({
  from: z.int(),
  to: z.int(),
  /** The hash in the footer, which tells whether the node still has the same segment. */
  id: z.string(),
  bytes: z.int(),
  sha256: z.string(),
  /** True if `--check` has verified the blocks and their signatures. */
  isProved: z.boolean(),
  /** True if the file was damaged when it was copied. It still has its sound blocks. */
  isDamaged: z.boolean().optional(),
});

/** The part of a backup's manifest that describes its segments. */
export const segmentListSchema = z.object({
  files: z.array(segmentSchema),
  /** The next backup hashes the segments from this height on. */
  recheckFrom: z.int(),
});

export type BackupSegment = z.output<typeof segmentSchema>;
export type SegmentList = z.output<typeof segmentListSchema>;

export interface PreviousBackup extends SegmentList {
  readonly logDir: string;
  /** True if `--check` follows. It will read the unproved files, and must meet no loss that the manifest lacks. */
  readonly hashesUnproved: boolean;
}

interface CopyOptions {
  readonly nodeLogDir: string;
  readonly logDir: string;
  /** The names in the node's segment folder, before and after the cut of the engine. */
  readonly names: readonly string[];
  readonly previous: PreviousBackup | null;
  /** Throws if the backup may not take this many more bytes. */
  requireRoom(bytes: number): Promise<void>;
}

export const segmentPath = (logDir: string, file: HeightRange): string =>
  join(logDir, SEGMENTS_FOLDER, fileNameOf(file));

/** Returns the file's SHA-256, or null if the file cannot be read. */
export async function hashFile(path: string): Promise<string | null> {
  const hash = createHash('sha256');
  try {
    for await (const chunk of readFileChunks(path)) hash.update(chunk);
  } catch {
    return null;
  }
  return hash.digest('hex');
}

/** Links or copies all segments. The caller must check those in `copied`, which came from the node. */
export async function copySegments(options: CopyOptions): Promise<SegmentList & { copied: BackupSegment[] }> {
  const { nodeLogDir, logDir, names, previous } = options;
  const nodeFolder = segmentFolderOf(nodeLogDir);
  const earlier = new Map(
    previous?.files.filter(({ isDamaged }) => !isDamaged).map((file) => [fileNameOf(file), file]),
  );
  const rechecked = chooseSegmentsToRecheck(previous);
  mkdirSync(join(logDir, SEGMENTS_FOLDER), { recursive: true, mode: 0o700 });

  let files: BackupSegment[] = [];
  const copied: BackupSegment[] = [];
  let pruned = parseFileNames(names, 'pruned').at(-1);
  for (const range of parseFileNames(names)) {
    // If the node's file is damaged or pruned by now, the previous backup's copy is the better one.
    const id = await readSegmentId(nodeFolder, range);
    const old = earlier.get(fileNameOf(range));
    const isReusable = previous !== null && old !== undefined && (id === null || id === old.id);
    const isHashDue =
      old !== undefined && (rechecked.includes(old) || (previous?.hashesUnproved === true && !old.isProved));
    if (isReusable && (await tryReuseSegment(options, previous, old, isHashDue))) {
      files.push(old);
      continue;
    }

    await options.requireRoom(await nodeFolder.sizeOf(fileNameOf(range)));
    const sha256 = await copyFromNode(options, range);
    if (sha256 !== null) {
      const file = {
        ...range,
        id: id ?? '',
        bytes: lstatSync(segmentPath(logDir, range)).size,
        sha256,
        isProved: false,
      };
      files.push(file);
      copied.push(file);
    } else if (parseFileNames(await nodeFolder.list()).every(({ from }) => from > range.to)) {
      // The node has pruned this segment since the cut, so the backup begins above it.
      pruned = range;
      files = removeUnusedSegments(logDir, files, []);
    }
  }

  if (pruned !== undefined) await createMarkerFile(segmentFolderOf(logDir), fileNameOf(pruned, 'pruned'));
  return { files, copied, recheckFrom: (rechecked.at(-1)?.to ?? 0) + 1 };
}

/** Deletes the backup's files that have none of the `sealed` heights, and returns the others. */
export function removeUnusedSegments(logDir: string, files: readonly BackupSegment[], sealed: readonly HeightRange[]) {
  for (const file of files) if (!overlaps(sealed, file)) rmSync(segmentPath(logDir, file));
  return files.filter((file) => overlaps(sealed, file));
}

function chooseSegmentsToRecheck(previous: SegmentList | null): BackupSegment[] {
  if (previous === null) return [];
  const { files, recheckFrom } = previous;
  const count = Math.min(RECHECKED_MAX, Math.max(RECHECKED_MIN, Math.ceil(files.length * RECHECKED_SHARE)));
  const done = files.filter(({ from }) => from < recheckFrom);
  return [...files.slice(done.length), ...done].slice(0, count);
}

async function readSegmentId(folder: SegmentFolder, range: HeightRange): Promise<string | null> {
  const file = await folder.open(fileNameOf(range));
  const footer = file && (await readFooter(file).finally(() => file.close()));
  return footer === undefined ? null : toHex(footer.hash);
}

/** Returns false if the previous backup's copy is missing or damaged. */
async function tryReuseSegment(options: CopyOptions, previous: PreviousBackup, file: BackupSegment, isDue: boolean) {
  const source = segmentPath(previous.logDir, file);
  const target = segmentPath(options.logDir, file);
  const entry = lstatSync(source, { throwIfNoEntry: false });

  if (entry?.isFile() && entry.size === file.bytes) {
    const isLinked = tryLink(source, target);
    if (isLinked && !isDue) return true;
    if (!isLinked) await options.requireRoom(entry.size).then(() => copyReadableBytes(source, target));
    if ((await hashFile(target)) === file.sha256) return true;
    rmSync(target);
  }

  printNotice(
    `${source} is damaged, and older backups may share that file; the new backup gets its own copy [backup-damaged]`,
  );
  return false;
}

/** Returns false if the file system has no hard links. */
function tryLink(source: string, target: string): boolean {
  try {
    linkSync(source, target);
    return true;
  } catch {
    return false;
  }
}

/** Returns the copy's SHA-256, or null if the node no longer has the file. */
async function copyFromNode({ nodeLogDir, logDir }: CopyOptions, range: HeightRange): Promise<string | null> {
  const source = segmentPath(nodeLogDir, range);
  const target = segmentPath(logDir, range);
  try {
    await copyReadableBytes(source, target);
  } catch (error) {
    if (existsSync(source)) throw error;
    return null;
  }
  return hashFile(target);
}
