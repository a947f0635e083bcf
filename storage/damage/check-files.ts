// [DMG-8] Checks the engine's files by their own checksums, while the engine may be writing.
//
// A read through the engine cannot do that. The engine answers from memory, keeps deleted files open, and reads its
// write-ahead log and its manifest only at the next start. By then the sound copy in memory is gone.
//
// The long checks yield after each short step, so that the scrubber can rest.

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, compareBytes } from '../../crypto/bytes.ts';
import type { EngineLocation } from '../engine-location.ts';
import { column } from '../layout.ts';
import { readOrEmpty, type StoredBytes } from '../stored-file.ts';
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

const listFolder = (folder: string): Promise<string[]> =>
  readdir(folder).catch((error) => (error.code === 'ENOENT' ? [] : Promise.reject(error)));

const readManifestName = async (folder: string) =>
  /^(MANIFEST-\d+)\n$/.exec(String((await readOrEmpty(join(folder, 'CURRENT'))).bytes))?.[1];

/** Returns true if the file is sound. The zeros of an unreadable sector could pass for an unfinished write. */
function* checkUnits(
  file: StoredBytes,
  parseUnits: (file: Buffer) => Iterable<Unit>,
  onUnit = (_: Unit) => {},
): Generator<void, boolean> {
  if (file.unreadableSectors > 0) return false;

  let bytes = STEP_BYTES;
  for (const unit of parseUnits(file.bytes)) {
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
  if (edits.bytes.length === 0 || !(yield* checkUnits(edits, parseLogUnits))) return damageResult(manifest);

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
    if (!(yield* checkUnits(await readOrEmpty(join(folder, name)), parseLogUnits, onUnit))) return damageResult(name);
  }

  return batches > 0 && !isComplete ? damageResult(`${names.at(-1)} ends early`) : { damage: null, isComplete };
}

/**
 * Returns the name of a damaged table, or null. `inUse` gives the numbers of the tables that an open engine uses.
 * Without it, a readable table without a footer is skipped, because a crash may have interrupted its writing.
 */
export async function* checkTables(folder: string, inUse?: () => number[]): AsyncGenerator<void, string | null> {
  const wanted = inUse?.();
  const names = new Map((await listFolder(folder)).filter(isTable).map((name) => [Number.parseInt(name, 10), name]));

  for (const number of wanted ?? names.keys()) {
    const name = names.get(number) ?? `table ${number}`;
    const file = await readOrEmpty(join(folder, name));
    if (yield* checkUnits(file, parseTableUnits)) continue;
    // A compaction may have replaced the table meanwhile.
    if (inUse?.().includes(number) ?? (file.unreadableSectors > 0 || footerOf(file.bytes))) return name;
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
    const file = await readOrEmpty(join(folder, name));
    if (file.unreadableSectors > 0) return name;

    let isBroken = false;
    for (const { isSound, bytes } of parseLogUnits(file.bytes)) {
      isBroken ||= !isSound;
      // A power cut can only destroy the last unit.
      if (isBroken && bytes.length > 0) return name;
    }
  }

  const manifest = await readManifestName(folder);
  if (manifest === undefined) return null;
  const edits = await readOrEmpty(join(folder, manifest));
  if (edits.unreadableSectors > 0) return manifest;

  const last = backend === 'classic-level' && [...parseLogUnits(edits.bytes)].at(-1);
  const needed = last ? parseWriteAheadNumber(last) : 0;
  const isThere = needed === 0 || names.some((name) => Number.parseInt(name, 10) === needed);
  return isThere ? null : `${manifest} names a write-ahead log that is gone`;
}
