// Gives a new backup the log's segment files, at a cost that follows the day's blocks and not the chain's age.
//
// A segment never changes. So if an earlier backup has the same segment, the new backup gets a hard link to that copy,
// and inherits its checks. Each backup is still a whole folder that can be restored alone.
//
// [DMG-18] Linked files share their damage. So the link goes to the backup before last, and never to a file of the last
// backup or of the node. The kept backups then hold two copies of each segment, which they use in turn. A segment that
// cannot be linked is copied from the node, or from an earlier backup if the node's file is damaged or gone.
//
// Each backup also hashes a part of its links again, and continues where the linked backup stopped. A segment that
// fails is copied anew. So is one that was damaged already at the node, because the node may have healed it since.
//
// Example: Monday's backup has 320 segments, Tuesday's has 330, and the node has sealed 10 more. Wednesday's backup
// links Monday's 320, and hashes 10 of those again. It copies 20, and verifies the 10 that Tuesday's has not proved.

import { createHash } from 'node:crypto';
import { linkSync, lstatSync, mkdirSync, rmSync } from 'node:fs';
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
  /** The next backup that links to this one hashes the segments from this height on. */
  recheckFrom: z.int(),
});

export type BackupSegment = z.output<typeof segmentSchema>;
export type SegmentList = z.output<typeof segmentListSchema>;

export interface EarlierBackup extends SegmentList {
  readonly logDir: string;
}

export interface EarlierBackups {
  /** The newest first. */
  readonly all: readonly EarlierBackup[];
  /** The backup whose files are linked. */
  readonly linked?: EarlierBackup | undefined;
  /** The backup with which the new one must share no file. */
  readonly separate?: EarlierBackup | undefined;
}

export interface SegmentCopyOptions {
  readonly nodeLogDir: string;
  readonly logDir: string;
  /** The names in the node's segment folder, before and after the cut of the engine. */
  readonly names: readonly string[];
  readonly earlier: EarlierBackups;
  /** Present if `--check` follows. The check reads the unproved files, and the blocks from `executedFrom` on. */
  readonly check?: { readonly executedFrom: number } | undefined;
  /** Throws if the backup may not take this many more bytes. */
  requireRoom(bytes: number): Promise<void>;
}

export interface CopiedSegments extends SegmentList {
  /** The files from the node that no earlier backup has. The caller must check them. */
  readonly unchecked: readonly BackupSegment[];
  /** The links that were not hashed. */
  readonly unread: readonly BackupSegment[];
  /** The files that an earlier backup has supplied, because the node's file is damaged. */
  readonly damagedAtNode: readonly BackupSegment[];
}

/** A segment that was sound when earlier backups took it. */
interface KnownSegment {
  readonly file: BackupSegment;
  /** The newest first. */
  readonly holders: EarlierBackup[];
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

/** Links or copies all segments that the node has. */
export async function copySegments(options: SegmentCopyOptions): Promise<CopiedSegments> {
  const { nodeLogDir, logDir, names, earlier } = options;
  const nodeFolder = segmentFolderOf(nodeLogDir);
  const plan = await planCopies(options);
  const rechecked = chooseSegmentsToRecheck(earlier.linked);
  mkdirSync(join(logDir, SEGMENTS_FOLDER), { recursive: true, mode: 0o700 });

  let files: BackupSegment[] = [];
  const unchecked: BackupSegment[] = [];
  const unread: BackupSegment[] = [];
  const damagedAtNode: BackupSegment[] = [];
  let pruned = parseFileNames(names, 'pruned').at(-1);
  for (const { range, id, known, isReadByCheck } of plan) {
    const isHashDue = isReadByCheck || overlaps(rechecked, range);
    if (known !== undefined && (await tryLinkSegment(options, known, isHashDue))) {
      files.push(known.file);
      if (!isHashDue) unread.push(known.file);
      continue;
    }

    let sha256 = await copyFromNode(options, range);
    if (known !== undefined && sha256 !== known.file.sha256) {
      const isRescued = await tryCopyFromBackups(options, known);
      if (isRescued && sha256 !== null) damagedAtNode.push(known.file);
      sha256 = isRescued ? known.file.sha256 : await copyFromNode(options, range);
    }

    if (sha256 !== null) {
      const checked = sha256 === known?.file.sha256 ? known.file : undefined;
      const bytes = lstatSync(segmentPath(logDir, range)).size;
      const file = { ...range, id: id ?? '', sha256, isProved: false, ...checked, bytes };
      files.push(file);
      if (checked === undefined) unchecked.push(file);
    } else if (parseFileNames(await nodeFolder.list()).every(({ from }) => from > range.to)) {
      // The node has pruned this segment since the cut, so the backup begins above it.
      pruned = range;
      files = removeUnusedSegments(logDir, files, []);
    }
  }

  if (pruned !== undefined) await createMarkerFile(segmentFolderOf(logDir), fileNameOf(pruned, 'pruned'));
  return { files, unchecked, unread, damagedAtNode, recheckFrom: (rechecked.at(-1)?.to ?? 0) + 1 };
}

/** Returns the node's segments, each with its copies in the earlier backups. */
async function planCopies({ nodeLogDir, names, earlier, check }: SegmentCopyOptions) {
  const knownByName = indexKnownSegments(earlier);
  const segments = [];
  for (const range of parseFileNames(names)) {
    // If the node's file has lost its footer, or is pruned by now, an earlier copy is the better one.
    const id = await readSegmentId(segmentFolderOf(nodeLogDir), range);
    const known = knownByName.get(fileNameOf(range));
    segments.push({ range, id, known: id === null || id === known?.file.id ? known : undefined });
  }

  // The check also reads the parent of each block that it proves. It must meet no loss that the manifest lacks.
  const isProved = segments.map(({ known }) => known?.file.isProved === true);
  return segments.map((segment, i) => ({
    ...segment,
    isReadByCheck: check !== undefined && (!isProved[i] || !isProved[i + 1] || segment.range.to >= check.executedFrom),
  }));
}

/** Returns the newest sound version of each segment, by its file name. */
function indexKnownSegments({ all }: EarlierBackups): Map<string, KnownSegment> {
  const knownByName = new Map<string, KnownSegment>();
  for (const backup of all)
    for (const file of backup.files.filter(({ isDamaged }) => !isDamaged)) {
      const known = knownByName.get(fileNameOf(file)) ?? { file, holders: [] };
      if (known.file.sha256 === file.sha256) known.holders.push(backup);
      knownByName.set(fileNameOf(file), known);
    }
  return knownByName;
}

/** Adds the segments of earlier backups that have `lost` blocks, and whose files the node lacks. Returns them. */
export async function addMissingSegments(
  options: SegmentCopyOptions,
  files: readonly HeightRange[],
  lost: readonly HeightRange[],
): Promise<BackupSegment[]> {
  const added: BackupSegment[] = [];
  if (lost.length === 0) return added;

  for (const known of indexKnownSegments(options.earlier).values()) {
    const { file } = known;
    if (!overlaps(lost, file) || overlaps(files, file) || overlaps(added, file)) continue;
    if ((await tryLinkSegment(options, known, true)) || (await tryCopyFromBackups(options, known))) added.push(file);
  }
  return added;
}

/** Deletes the backup's files that have none of the `sealed` heights, and returns the others. */
export function removeUnusedSegments(logDir: string, files: readonly BackupSegment[], sealed: readonly HeightRange[]) {
  for (const file of files) if (!overlaps(sealed, file)) rmSync(segmentPath(logDir, file));
  return files.filter((file) => overlaps(sealed, file));
}

function chooseSegmentsToRecheck(linked: SegmentList | undefined): BackupSegment[] {
  if (linked === undefined) return [];
  const { files, recheckFrom } = linked;
  const count = Math.min(RECHECKED_MAX, Math.max(RECHECKED_MIN, Math.ceil(files.length * RECHECKED_SHARE)));
  const done = files.filter(({ from }) => from < recheckFrom);
  return [...files.slice(done.length), ...done].slice(0, count);
}

async function readSegmentId(folder: SegmentFolder, range: HeightRange): Promise<string | null> {
  const file = await folder.open(fileNameOf(range));
  const footer = file && (await readFooter(file).finally(() => file.close()));
  return footer === undefined ? null : toHex(footer.hash);
}

const statSegment = ({ logDir }: EarlierBackup, file: HeightRange) =>
  lstatSync(segmentPath(logDir, file), { bigint: true, throwIfNoEntry: false });

/** Returns false if the linked backup has no sound copy of its own, or if the file system has no hard links. */
async function tryLinkSegment(
  { earlier, logDir }: SegmentCopyOptions,
  { file, holders }: KnownSegment,
  isHashDue: boolean,
) {
  const { linked, separate } = earlier;
  if (linked === undefined || !holders.includes(linked)) return false;

  // Two backups share a file after `--keep 1`, after the one between them was deleted, or up to release 0.6.0.
  const entry = statSegment(linked, file);
  if (entry !== undefined && separate !== undefined && entry.ino === statSegment(separate, file)?.ino) return false;

  const source = segmentPath(linked.logDir, file);
  const target = segmentPath(logDir, file);
  if (entry?.isFile() && entry.size === BigInt(file.bytes)) {
    if (!tryLink(source, target)) return false;
    if (!isHashDue || (await hashFile(target)) === file.sha256) return true;
    rmSync(target);
  }

  printNotice(
    `${source} is damaged, and older backups may share that file; the new backup gets its own copy [backup-damaged]`,
  );
  return false;
}

/** Returns false, and leaves no file, if no earlier backup has a sound copy. */
async function tryCopyFromBackups({ logDir, requireRoom }: SegmentCopyOptions, { file, holders }: KnownSegment) {
  const target = segmentPath(logDir, file);
  for (const holder of holders) {
    rmSync(target, { force: true });
    const source = segmentPath(holder.logDir, file);
    if (!statSegment(holder, file)?.isFile() || (await hashFile(source)) !== file.sha256) continue;

    await requireRoom(file.bytes);
    await copyReadableBytes(source, target);
    if ((await hashFile(target)) === file.sha256) return true;
  }
  rmSync(target, { force: true });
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

/** Returns the copy's SHA-256, or null if the node no longer has the file, or its disk cannot open the file. */
async function copyFromNode({ nodeLogDir, logDir, requireRoom }: SegmentCopyOptions, range: HeightRange) {
  const nodeFolder = segmentFolderOf(nodeLogDir);
  const target = segmentPath(logDir, range);
  await requireRoom(await nodeFolder.sizeOf(fileNameOf(range)));
  try {
    await copyReadableBytes(segmentPath(nodeLogDir, range), target);
  } catch (error) {
    // If the node's file opens, the error is one of the backup's volume.
    const source = await nodeFolder.open(fileNameOf(range));
    if (source === undefined) return null;
    await source.close();
    throw error;
  }
  return hashFile(target);
}
