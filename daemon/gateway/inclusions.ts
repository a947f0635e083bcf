// [WIRE-39] Makes inclusion proofs, which show that a block lies below the last block of its epoch.
//
// The keys of an ended epoch may have been stolen since, and could then certify any block (a long-range attack). So a
// client that knows the end of an epoch does not believe a certificate of that epoch alone. An inclusion proof ties the
// block to the log root in the epoch's last header, which the epoch proof has fixed.
//
// The end is unknown when a block is stored, so the proof is made from the log when the block is served.

import { type BlockHeader, decodeHeader, type EpochInclusion } from '../../protocol/chain/block.ts';
import { type EpochChain, inclusionToJson } from '../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';

export interface InclusionsOptions {
  readonly log: Pick<LogStore, 'readInclusionProof'>;
  /** The ends that are known here. Absent: none. */
  readonly epochs?: Pick<EpochChain, 'endBlockOf'> | undefined;
}

type EpochAndHeight = Pick<BlockHeader, 'epoch' | 'height'>;

export class InclusionProver {
  readonly #options: InclusionsOptions;

  constructor(options: InclusionsOptions) {
    this.#options = options;
  }

  /** True if the end of the block's epoch is known, and is above the block. */
  needsProof({ epoch, height }: EpochAndHeight): boolean {
    const end = this.#options.epochs?.endBlockOf(epoch);
    return end !== undefined && height < end.height;
  }

  /** Returns null if the block needs no such proof, or if the log lacks the block or the end. */
  async readProof({ epoch, height }: EpochAndHeight): Promise<EpochInclusion | null> {
    const end = this.#options.epochs?.endBlockOf(epoch);
    if (end === undefined || height >= end.height) return null;
    return (await this.#options.log.readInclusionProof(height, end.height)) ?? null;
  }

  /**
   * Adds to consecutive blocks the inclusion proofs that a follower needs: on the first and last certified block, and
   * at least every LINKS_MAX blocks. The last block of an epoch needs none.
   * Returns synchronously if none of their epochs has ended.
   */
  attachProofs(blocks: readonly StreamedBlock[]): readonly StreamedBlock[] | Promise<readonly StreamedBlock[]> {
    const first = blocks[0] === undefined ? undefined : decodeHeader(blocks[0].headerBytes);
    // Epochs rise with the height.
    return first === undefined || this.#options.epochs?.endBlockOf(first.epoch) === undefined
      ? blocks
      : this.#readAndAttachProofs(blocks);
  }

  async #readAndAttachProofs(blocks: readonly StreamedBlock[]): Promise<readonly StreamedBlock[]> {
    const proving = indexesNeedingProof(blocks);
    return Promise.all(
      blocks.map(async (block, index) => {
        const header = proving.has(index) ? decodeHeader(block.headerBytes) : undefined;
        return header === undefined ? block : { ...block, inclusion: await this.readProof(header) };
      }),
    );
  }
}

/** Returns the field `inclusion` of a block or receipt in JSON, or no field if there is no such proof. */
export function inclusionField(inclusion: EpochInclusion | null | undefined) {
  return inclusion ? { inclusion: inclusionToJson(inclusion) } : {};
}

/** Returns the indexes of the blocks that prove the others. */
function indexesNeedingProof(blocks: readonly StreamedBlock[]): ReadonlySet<number> {
  const proving = new Set<number>();
  const certified = blocks.flatMap(({ certificate }, index) => (certificate === null ? [] : [index]));
  // Blocks of an earlier message may wait already, so the first certified block gets a proof.
  let last = -LINKS_MAX;
  for (const [i, index] of certified.entries()) {
    const next = certified[i + 1];
    if (next !== undefined && next - last <= LINKS_MAX) continue;
    proving.add(index);
    last = index;
  }
  return proving;
}
