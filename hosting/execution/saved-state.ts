// A snapshot on disk, as a backup holds it: a folder with one file for each chunk, and one file that describes them.
// The outcomes follow the chunks, with one file for each batch, the newest first.
// The description is written last, so an unfinished folder counts as no snapshot.
// A restored backup leaves its snapshot pending in the data directory. At its next start the node restores the snapshot
// into a draft, and adopts the draft only if its hash is the described one. A crash before that repeats the restore.
// The node restores the snapshot, and not `synod restore`, because the application's supervisor may not run yet.
// One restored state is confirmed by one member only, and another node's snapshot needs f+1 (APP-8). So after the loss
// of all hosts, every member must restore the newest backup's history.

import { existsSync } from 'node:fs';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { z } from 'zod';
import { OWN_PATHS } from '../../client/app-forms.ts';
import { hexToBytes, tryParseJsonAs } from '../../client/json.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { isDroppedByRecovery } from '../../protocol/app/signing.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { readStoredFile, readStoredFileSync } from '../../storage/stored-file.ts';
import type { Answer, Refusal } from '../contract/application.ts';
import { NOT_NOW } from '../contract/values.ts';
import type { AppProcess } from '../process/app-process.ts';
import type { AppHost, Slot, StartOptions } from '../process/host.ts';
import { certifiedSchema } from './certified.ts';
import { writeChainBinding } from './chain-binding.ts';
import { writeEpochNote } from './pauses.ts';
import { offerSchema, restoreSnapshotInto, streamChunks } from './snapshots.ts';

const DESCRIPTION = 'snapshot.json';

/** The statements may be too few: ask `isCertified`. */
export const savedSchema = certifiedSchema.extend({
  ...offerSchema.shape,
  /** The number of the oldest saved outcome, and the number of batches. Absent if the application has no outcomes. */
  outcomes: z.object({ oldest: z.int().min(0), batches: offerSchema.shape.chunks }).optional(),
  /** The checksum of the description's other fields and of all files. */
  sum: z.int().optional(),
});
export type SavedState = z.output<typeof savedSchema>;

/** The snapshot that the node restores at its next start. */
export const pendingSnapshotFolder = (dataDir: string): string => join(dataDir, 'app-snapshot');
export const deletePendingSnapshot = (dataDir: string) =>
  rm(pendingSnapshotFolder(dataDir), { recursive: true, force: true });

export function readSavedState(folder: string): SavedState | null {
  const file = join(folder, DESCRIPTION);
  return existsSync(file) ? tryParseJsonAs(savedSchema, String(readStoredFileSync(file).bytes)) : null;
}

/** A snapshot above the base of a recovery is of another history. Returns null for it. */
export function readUsableSavedState(folder: string, epochs: Pick<EpochChain, 'documents'>): SavedState | null {
  const state = readSavedState(folder);
  return state && isDroppedByRecovery(state, epochs) ? null : state;
}

/** Returns a batch of the outcomes below `end`; no bytes if the application has none; null if it cannot answer now. */
export type ReadBatch = (end: number) => Promise<Bytes | null>;

/** Returns the reader of an application's batches. A caller that serves strangers gives its own `query`. */
export const outcomeBatchReader =
  (
    app: AppProcess,
    query: (path: string, data: Bytes) => Promise<Answer | Refusal | null> = app.query.bind(app),
  ): ReadBatch =>
  async (end) => {
    const answer = app.has.healing ? await query(OWN_PATHS.batch, Buffer.from(`${end}`)) : { value: null };
    if (answer === null || ('refused' in answer && answer.refused === NOT_NOW.refused)) return null;
    return ('value' in answer && answer.value) || new Uint8Array();
  };

/** Returns the description. `requireDiskSpace` runs before each file, because the size is not known beforehand. */
export async function writeSavedState(
  folder: string,
  state: SavedState,
  chunks: AsyncIterable<Bytes>,
  readBatch: ReadBatch = async () => new Uint8Array(),
  requireDiskSpace?: (bytes: number) => Promise<void>,
): Promise<SavedState> {
  await mkdir(folder, { recursive: true, mode: 0o700 });
  let index = 0;
  let sum = 0;
  const writeNextFile = async (bytes: Bytes) => {
    await requireDiskSpace?.(bytes.length);
    await writeFile(join(folder, String(index++)), bytes, { mode: 0o600 });
    sum = crc32(`${sum}`, crc32(bytes));
  };

  for await (const chunk of chunks) await writeNextFile(chunk);

  const saved = { ...state };
  while (saved.outcomes?.oldest !== 0) {
    const batch = await readBatch(saved.outcomes?.oldest ?? 0);
    if (batch === null) throw new Error('some outcomes are damaged, or cannot be read now');
    const oldest = Number.parseInt(Buffer.from(batch.subarray(0, 15)).toString(), 10);
    if (!(oldest < (saved.outcomes?.oldest ?? Number.POSITIVE_INFINITY))) break;
    await writeNextFile(batch);
    saved.outcomes = { oldest, batches: index - state.chunks };
  }

  saved.sum = checksumOf(saved, sum);
  await writeFile(join(folder, DESCRIPTION), JSON.stringify(saved), { mode: 0o600 });
  return saved;
}

const checksumOf = (state: SavedState, files: number) =>
  crc32(JSON.stringify(savedSchema.parse({ ...state, sum: 0 })), files);
const readPart = async (folder: string, index: number) => (await readStoredFile(join(folder, String(index)))).bytes;

/** Reads one file in each step. Returns true if the folder is as `writeSavedState` has written it. */
export async function* checkSavedState(folder: string): AsyncGenerator<void, boolean> {
  const state = readSavedState(folder);
  if (state === null) return false;

  let sum = 0;
  for (let index = 0; index < state.chunks + (state.outcomes?.batches ?? 0); index++) {
    const bytes = await readPart(folder, index).catch(() => null);
    if (bytes === null) return false;
    sum = crc32(`${sum}`, crc32(bytes));
    yield;
  }
  return checksumOf(state, sum) === state.sum;
}

/** Throws unless the state is restored. Returns false if some saved outcomes are not; other nodes may have those. */
export async function restoreSavedState(
  host: AppHost,
  slot: Slot,
  options: StartOptions,
  folder: string,
  state: SavedState,
) {
  const chunks = streamChunks(state, (index) => readPart(folder, index));
  const { oldest = 0, batches = 0 } = state.outcomes ?? {};
  let reached = 0;
  await restoreSnapshotInto(host, slot, options, { ...state, hash: hexToBytes(state.hash) }, chunks, async (app) => {
    for (let index = 0; index < batches; index++)
      reached = (await app.fillOutcomes(0, await readPart(folder, state.chunks + index).catch(() => null)))?.end ?? 0;
  });

  await writeChainBinding(host, options.chain.chainId, state, slot);
  // [APP-32] A backup's state may be uncertified, so a later patch may overtake it.
  await writeEpochNote(host, state.epoch, slot);
  return reached <= oldest;
}

/** Makes a pending snapshot the state, unless the state is as high. Returns the snapshot if it did. */
export async function maybeAdoptPendingSnapshot(
  host: AppHost,
  options: StartOptions,
  dataDir: string,
  epochs: Pick<EpochChain, 'documents'>,
): Promise<SavedState | null> {
  const folder = pendingSnapshotFolder(dataDir);
  const state = readUsableSavedState(folder, epochs);
  if (state === null) return null;

  const app = await host.start('state', options);
  await app.close();
  if (app.position.height >= state.height) return null;

  await host.clearDraft();
  await restoreSavedState(host, 'draft', options, folder, state).catch((error) => {
    throw new Error(
      `the snapshot in ${folder} is not restored; delete it to go on without it: ${errorMessageOf(error)}`,
    );
  });
  await host.adoptDraft();
  return state;
}

/** The node's answer if its own reader asks for a snapshot. A node that cannot answer now gives none. */
export const ownOfferSchema = z.union([savedSchema, z.enum(['no-snapshots', 'diverged', 'empty'])]);
export type OwnOffer = z.output<typeof ownOfferSchema>;
