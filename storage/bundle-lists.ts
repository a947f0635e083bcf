// [SEG-4] Searches the blocks in the engine for a bundle, by their checked lists of digests.
//
// The problem. The engine has an index entry for each bundle, and each entry has a checksum. But no checksum shows that
// an entry is missing, for example because a bit of its key has flipped. So the index can only say "yes". A list can
// say "no": its key is known from the height, and the block's header says whether the list must exist.
//
// One search may cover thousands of lists, and refused bundles come in bursts. So the first four bytes of each checked
// digest stay in memory, in one *summary* for each span of heights. A search reads a span's lists only if they are new,
// or if their summary has the first bytes of the wanted digest. A decided block never changes, so a summary holds.
//
// Example: the blocks 1 to 300 were searched, and the head is now 302. The next search reads two lists.

import type { Bytes } from '../crypto/bytes.ts';
import { asHeight } from '../protocol/base/types.ts';
import { asBuffer, DIGEST_BYTES, hasDigest } from './segments/format.ts';
import { type HeightRange, splitIntoSpans } from './segments/names.ts';

/** Enough for the bundles of three full segments. Beyond that, the lowest summaries are dropped. */
const SUMMARY_BYTES_MAX = 2 << 20;
/** The memory of a summary without its digests. */
const SUMMARY_OVERHEAD_BYTES = 256;

interface Summary {
  /** The last height whose list is included. */
  readonly to: number;
  readonly prefixes: Uint32Array;
}

/** Returns the checked list of each of these blocks. */
type ReadLists = (heights: HeightRange) => Promise<readonly Bytes[]>;

const prefixAt = (digests: Buffer, at: number): number => digests.readUInt32BE(at);
const memoryOf = ({ prefixes }: Summary): number => SUMMARY_OVERHEAD_BYTES + prefixes.byteLength;

export class BundleLists {
  /** By first height. */
  readonly #summaries = new Map<number, Summary>();
  #bytes = 0;

  /**
   * Returns the height of the bundle. Undefined only if no list of `wanted` has it.
   * @param stored consecutive blocks that stay in the engine during the search, unless they are pruned
   */
  async findBundle(digest: Bytes, stored: HeightRange, wanted: HeightRange, read: ReadLists) {
    const prefix = prefixAt(asBuffer(digest), 0);
    for (const span of splitIntoSpans(stored, wanted).reverse()) {
      const known = this.#summaries.get(span.from);
      const { prefixes } = known !== undefined && known.to >= span.to ? known : await this.#summarise(span, read);
      if (!prefixes.includes(prefix)) continue;

      const index = (await read(span)).findIndex((list) => hasDigest(list, digest));
      if (index >= 0) return asHeight(span.from + index);
    }
    return undefined;
  }

  /** Reads the lists that the span's summary lacks, and returns the complete summary. */
  async #summarise({ from, to }: HeightRange, read: ReadLists): Promise<Summary> {
    const known = this.#summaries.get(from) ?? { to: from - 1, prefixes: new Uint32Array(0) };
    const digests = Buffer.concat(await read({ from: known.to + 1, to }));

    const prefixes = new Uint32Array(known.prefixes.length + Math.floor(digests.length / DIGEST_BYTES));
    prefixes.set(known.prefixes);
    for (let i = known.prefixes.length, at = 0; i < prefixes.length; i++, at += DIGEST_BYTES)
      prefixes[i] = prefixAt(digests, at);

    const summary = { to, prefixes };
    this.#dropSummary(from);
    this.#summaries.set(from, summary);
    this.#bytes += memoryOf(summary);
    while (this.#bytes > SUMMARY_BYTES_MAX) this.#dropSummary(Math.min(...this.#summaries.keys()));
    return summary;
  }

  #dropSummary(from: number): void {
    const summary = this.#summaries.get(from);
    if (summary !== undefined) this.#bytes -= memoryOf(summary);
    this.#summaries.delete(from);
  }
}
