// Epoch proofs at the start of a chain file or an evidence file. With them, a reader needs only the genesis document to
// verify the file's signatures (docs/reference/wire.md, "Chain files").
//
// A file must have the proofs from epoch 1 on, in order and without a gap, even if this reader already knows some of
// those epochs. So a file cannot depend on what one reader happens to know. Their total size needs no limit,
// because a reader stops at the first invalid proof (WIRE-54).

import type { Bytes } from '../../crypto/bytes.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';

/** [EPO-11] Returns the epoch proofs from the genesis document to this epoch. Null if they are not known. */
export const epochProofsUpTo = (epochs: EpochChain, epoch: Epoch): readonly Bytes[] | null =>
  epochs.last.epoch < epoch ? null : epochs.proofs.slice(0, epoch);

/** Verifies the epoch proofs of one file in order, from epoch 1 and without a gap. */
export class LeadingProofs {
  readonly #epochs: EpochChain;
  #count = 0;

  /** @param epochs receives the proven epochs */
  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
  }

  /** The number of accepted proofs. */
  get count(): number {
    return this.#count;
  }

  /** [WIRE-37] Returns null if the proof is accepted. Otherwise returns its refusal. */
  verifyNext(proof: Bytes): { readonly refused: string; readonly problem: string } | null {
    const epoch = this.#count + 1;
    const known = this.#epochs.add(proof);
    if ('refused' in known) return { refused: known.refused, problem: `the proof of epoch ${epoch}: ${known.field}` };
    if (known.epoch !== epoch)
      return {
        refused: 'certificate-epoch',
        problem: `a proof of epoch ${known.epoch} in the place of epoch ${epoch}`,
      };

    this.#count += 1;
    return null;
  }
}
