// [DMG-8] Checks the engine's files by their own checksums, while the engine may be writing.
//
// A read through the engine cannot do that. The engine answers from memory, keeps deleted files open, and reads its
// write-ahead log and its manifest only at the next start. By then the sound copy in memory is gone.
//
// The long checks yield after each short step, so that the scrubber can rest.

import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, compareBytes } from '../../crypto/bytes.ts';
import type { EngineLocation } from '../engine-location.ts';
import { column } from '../layout.ts';
import {
  footerOf,
  isTable,
  isWriteAhead,
  parseBatchRecords,
  parseLogUnits,
  parseTableUnits,
  parseWriteAheadNumber,
  type Unit,
} from './engine-files.ts';

const STEP_BYTES = 1 << 20;

/** Returns no bytes if the file is missing, or if the disk cannot read it. Throws other system errors. */
export const readOrEmpty = (path: string): Promise<Buffer> =>
  readFile(path).catch((error) => (['ENOENT', 'EIO'].includes(error.code) ? Buffer.alloc(0) : Promise.reject(error)));

const listFolder = (folder: string): Promise<string[]> =>
  readdir(folder).catch((error) => (error.code === 'ENOENT' ? [] : Promise.reject(error)));

const readManifestName = async (folder: string) =>
  /^(MANIFEST-\d+)\n$/.exec(String(await readOrEmpty(join(folder, 'CURRENT'))))?.[1];

function* checkUnits(units: Iterable<Unit>, onUnit = (_: Unit) => {}): Generator<void, boolean> {
  let bytes = STEP_BYTES;
  for (const unit of units) {
    if (!unit.isSound) return false;
    onUnit(unit);
    for (bytes += unit.bytes.length; bytes >= STEP_BYTES; bytes -= STEP_BYTES) yield;
  }
  return true;
}

/**
 * Checks the write-ahead logs and the manifest. `lastKey` is the journal entry of the last durable write batch.
 * `isComplete` is false if no write-ahead log has that entry, which is normal after the engine has written a table.
 */
export async function* checkWriteAhead(folder: string, lastKey: Bytes | undefined) {
  const damageResult = (damage: string) => ({ damage, isComplete: false });

  const manifest = await readManifestName(folder);
  if (manifest === undefined) return damageResult('CURRENT');
  const edits = await readOrEmpty(join(folder, manifest));
  if (edits.length === 0 || !(yield* checkUnits(parseLogUnits(edits)))) return damageResult(manifest);

  const names = (await listFolder(folder)).filter(isWriteAhead).sort();
  if (names.length === 0) return damageResult('no write-ahead log');

  let isComplete = lastKey === undefined;
  let batches = 0;
  const onUnit = (unit: Unit) => {
    batches += 1;
    for (const { key } of parseBatchRecords(unit))
      isComplete ||= key[0] === column.journal && compareBytes(key, lastKey ?? key) >= 0;
  };

  for (const name of names) {
    batches = 0;
    if (!(yield* checkUnits(parseLogUnits(await readOrEmpty(join(folder, name))), onUnit))) return damageResult(name);
  }

  return batches > 0 && !isComplete ? damageResult(`${names.at(-1)} ends early`) : { damage: null, isComplete };
}

/**
 * Returns the name of a damaged table, or null. `inUse` gives the numbers of the tables that an open engine uses.
 * Without it, a table without a footer is skipped, because a crash may have interrupted its writing.
 */
export async function* checkTables(folder: string, inUse?: () => number[]): AsyncGenerator<void, string | null> {
  const wanted = inUse?.();
  const names = new Map((await listFolder(folder)).filter(isTable).map((name) => [Number.parseInt(name, 10), name]));

  for (const number of wanted ?? names.keys()) {
    const name = names.get(number) ?? `table ${number}`;
    const file = await readOrEmpty(join(folder, name));
    if (yield* checkUnits(parseTableUnits(file))) continue;
    // A compaction may have replaced the table meanwhile.
    if (inUse?.().includes(number) ?? footerOf(file)) return name;
  }
  return null;
}

/**
 * [DMG-4] Returns damage that a starting engine would take for an interrupted write, or null. The engine would drop the
 * end of its write-ahead log. With a truncated manifest, LevelDB would overwrite the table that it has forgotten.
 */
export async function checkBeforeOpening({ folder, backend }: EngineLocation): Promise<string | null> {
  const names = (await listFolder(folder)).filter(isWriteAhead);
  for (const name of names) {
    let isBroken = false;
    for (const { isSound, bytes } of parseLogUnits(await readOrEmpty(join(folder, name)))) {
      isBroken ||= !isSound;
      // A power cut can only destroy the last unit.
      if (isBroken && bytes.length > 0) return name;
    }
  }

  const manifest = backend === 'classic-level' ? await readManifestName(folder) : undefined;
  const last = manifest && [...parseLogUnits(await readOrEmpty(join(folder, manifest)))].at(-1);
  const needed = last ? parseWriteAheadNumber(last) : 0;
  const isThere = needed === 0 || names.some((name) => Number.parseInt(name, 10) === needed);
  return isThere ? null : `${manifest} names a write-ahead log that is gone`;
}
