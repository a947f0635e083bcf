// [LOG-18] Stores decided blocks in a gap of the log. The caller has verified their certificates.

import { equalBytes } from '../crypto/bytes.ts';
import { assert } from '../protocol/base/assert.ts';
import { asHeight, type Hash } from '../protocol/base/types.ts';
import { decodeHeader } from '../protocol/chain/block.ts';
import { gapAt, without } from '../protocol/chain/gaps.ts';
import type { StoredBlock } from '../protocol/chain/log-records.ts';
import type { Batch } from './batch.ts';
import { bodyHashIn, decidedParts, keys } from './layout.ts';
import { type ReaderContext, readDecidedRange } from './reader.ts';
import type { LogState } from './state.ts';

export interface FilledBlock extends StoredBlock {
  /** The digests of the block's bundles. */
  readonly bundles: readonly Hash[];
}

/** True if the blocks form a chain with each other, and with their stored neighbours. */
export async function isLinked(context: ReaderContext, blocks: readonly StoredBlock[]): Promise<boolean> {
  const stored = async (at: number) => {
    const height = asHeight(at);
    return (await readDecidedRange(context, { from: height, to: height, bytesMax: 0, headersOnly: true })).blocks;
  };
  const [first, last] = [blocks[0], blocks.at(-1)];
  assert(first !== undefined && last !== undefined, 'there is a block to fill in');
  const chain = [...(await stored(first.height - 1)), ...blocks, ...(await stored(last.height + 1))];
  return chain.slice(1).every(({ height, bytes }, i) => {
    const [before, header] = [chain[i]!, decodeHeader(bytes.header)]; // `i` is one behind
    return height === before.height + 1 && header !== undefined && equalBytes(header.parent, before.hash);
  });
}

/** Adds the blocks that still lie in a gap. Retention may have passed the others meanwhile. */
export function addFilled(batch: Batch, state: LogState, blocks: readonly FilledBlock[]): void {
  let { gaps } = state.bounds;
  for (const { height, hash, bytes, certificate, bundles } of blocks) {
    if (gapAt(gaps, height) === undefined) continue;
    const { header, body } = bytes;
    const bodyCrc = batch.putBody(height, bodyHashIn(header), body);
    batch.putHeader(height, hash, { header, bodyBytes: body.length, bodyCrc });
    batch.put(keys.decided(height), ...decidedParts(hash, certificate));
    batch.putBundles(height, bundles);
    gaps = without(gaps, { from: height, to: height });
  }
  state.bounds = { ...state.bounds, gaps };
  batch.putBounds(state.bounds);
}
