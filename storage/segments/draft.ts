// Copies decided blocks from the log into the file `draft`, for sealer.ts. The blocks come through the log's ordinary
// reads, so they are checked, and may lie in the engine or in the segment that the draft will replace.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { crc32 } from '../../crypto/crc32.ts';
import { isFrontierKept } from '../../crypto/sparse-tree.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import { noSpaceError } from '../errors.ts';
import { computeFrontier } from '../log-tree.ts';
import { type ReaderContext, type ReadLog, readBundleDigests, readDecidedRange } from '../reader.ts';
import type { SegmentFolder } from './folder.ts';
import { encodeHead, type RecordHead, SEGMENT_BLOCKS, TrailerBuilder } from './format.ts';
import { DRAFT_NAME, type HeightRange } from './names.ts';

/** One step copies at most this much, which keeps the event loop for a few milliseconds. */
const STEP_BYTES = 4 << 20;
const STEP_BLOCKS = 256;
/** A draft leaves this much of the volume to the engine, because a failed write of the engine stops the node. */
const ENGINE_ROOM_BYTES = 1 << 20;

export interface DraftPlan {
  readonly heights: HeightRange;
  /** The draft may end early, at a certified block, once it has this size. Null if it must have all the heights. */
  readonly bytesMax: number | null;
}

interface DraftParts {
  readonly folder: SegmentFolder;
  readonly chainId: Bytes;
  readonly read: ReadLog;
}

type BlockRecord = RecordHead & { readonly body: Bytes };

/**
 * Writes and syncs the draft, and returns its last height. Returns null if a block was pruned or found damaged.
 * @throws StorageError `storage-no-room`, or a system error
 */
export async function writeDraft({ folder, chainId, read }: DraftParts, plan: DraftPlan): Promise<number | null> {
  const { heights, bytesMax } = plan;
  const builder = new TrailerBuilder();
  const isFull = () => bytesMax !== null && (builder.recordsBytes >= bytesMax || builder.blocks >= SEGMENT_BLOCKS);
  const draft = await folder.create(DRAFT_NAME);

  try {
    let { to } = heights;
    for (let from = heights.from; from <= to; from = heights.from + builder.blocks) {
      const records = await read((reader) => readRecords(reader, { from, to }, heights.from));
      if (records.length === 0) return null;

      const bytesBefore = builder.recordsBytes;
      const parts: Bytes[] = [];
      for (const record of records) {
        const head = encodeHead(record);
        builder.addRecord(head, record);
        parts.push(head, record.body);
        if (record.certificate === null || !isFull()) continue;
        to = heights.from + builder.blocks - 1;
        break;
      }

      await requireFreeSpace(folder, 'writing a segment', builder.recordsBytes - bytesBefore);
      await draft.append(parts);
    }

    await draft.append([builder.build(chainId, heights.from).trailer]);
    await draft.sync();
    return to;
  } finally {
    await draft.close();
  }
}

/** Throws `storage-no-room` unless the volume can take this many bytes for `task`, and still serve the engine. */
export async function requireFreeSpace(folder: SegmentFolder, task: string, bytes: number): Promise<void> {
  const { free } = await folder.measureVolume();
  if (free < bytes + ENGINE_ROOM_BYTES) throw noSpaceError(task, bytes + ENGINE_ROOM_BYTES, free);
}

/** Returns the first blocks of `heights`. The first block of the file gets a frontier, so it needs no lower file. */
async function readRecords(reader: ReaderContext, heights: HeightRange, firstOfFile: number): Promise<BlockRecord[]> {
  const from = asHeight(heights.from);
  const to = asHeight(Math.min(heights.to, from + STEP_BLOCKS - 1));
  const { blocks } = await readDecidedRange(reader, { from, to, bytesMax: STEP_BYTES });
  if (blocks.length === 0) return [];
  const digests = await readBundleDigests(reader, blocks);

  const records: BlockRecord[] = [];
  for (const [i, { height, certificate, bytes }] of blocks.entries()) {
    const hasFrontier = height === firstOfFile || isFrontierKept(height - 1);
    const frontier = hasFrontier ? await computeFrontier(reader, height - 1) : null;
    records.push({
      ...bytes,
      certificate,
      digests: digests[i]!, // one for each block
      frontier: concat(...(frontier?.state().hashes ?? [])),
      bodyBytes: bytes.body.length,
      bodyCrc: crc32(bytes.body),
    });
  }

  // If retention has overtaken this read, a list of digests may have been deleted.
  return isBlockMissing(reader.view, from) ? [] : records;
}
