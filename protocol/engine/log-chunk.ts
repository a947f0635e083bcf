// Chunk 0 of the replicated state: the frontier of the log tree, the grants of a closed chain, and the epoch's document.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { Frontier } from '../../crypto/merkle.ts';
import { assert } from '../base/assert.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import type { Height } from '../base/types.ts';
import type { Sha256 } from '../chain/block.ts';
import { decodeEpoch, type EpochDocument, encodeEpoch } from '../epoch/document.ts';
import { decodeGrants, encodeGrants, type Grants } from './grants.ts';

/** Precedes the grants. MessagePack never uses this byte, so no document begins with it. */
const GRANTS_MARK = 0xc1;

export function encodeLogChunk(frontier: Frontier, grants: Grants, document: EpochDocument): Bytes {
  const { size, hashes } = frontier.state();
  const parts = [new LayoutWriter(12).u64(size).u32(hashes.length).done(), ...hashes];
  const lists = encodeGrants(grants); // GRANT-8
  if (lists.length > 0) parts.push(new LayoutWriter(5).u8(GRANTS_MARK).u32(lists.length).done(), lists);
  // [EPO-10] The state includes its epoch document, except in epoch 0, which the genesis document defines.
  if (document.epoch > 0) parts.push(encodeEpoch(document));
  return concat(...parts);
}

function partsOf(chunk: Bytes) {
  const reader = new LayoutReader(chunk);
  const size = reader.u64();
  const hashes = Array.from({ length: reader.u32() }, () => reader.bytes(32));
  const rest = chunk.subarray(12 + 32 * hashes.length);
  const end = rest[0] === GRANTS_MARK ? 5 + new LayoutReader(rest.subarray(1)).u32() : 0;
  return { size, hashes, grants: rest.subarray(5, end), document: rest.subarray(end) };
}

/** Decodes the chunk of this epoch and height. The chunk must be certified or written by this replica. */
export function decodeLogChunk(sha256: Sha256, chunk: Bytes | undefined, epoch: EpochDocument, height: Height) {
  assert(chunk !== undefined && chunk.length >= 12, 'a certified state has its log chunk');
  const { size, hashes, grants } = partsOf(chunk);
  const frontier = Frontier.restore(sha256, { size, hashes });
  assert(frontier !== undefined && size === height, 'a certified log chunk is well formed');
  const document = documentIn(sha256, chunk);
  assert(document === null ? epoch.epoch === 0 : equalBytes(document.hash, epoch.hash), 'the state is of this epoch');
  return { frontier, grants: decodeGrants(epoch, grants) };
}

/** [EPO-10] Returns the epoch document in a log chunk, or null for epoch 0. The chunk must be certified or written by this replica. */
export function documentIn(sha256: Sha256, logChunk: Bytes): EpochDocument | null {
  const bytes = partsOf(logChunk).document;
  if (bytes.length === 0) return null;
  const document = decodeEpoch(sha256, bytes);
  assert(!('refused' in document), 'the state holds a document of its epoch');
  return document;
}
