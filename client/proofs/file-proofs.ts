// Epoch proofs at the start of a chain file or an evidence file. With them, a reader needs only the genesis document to
// verify the file's signatures (docs/reference/wire.md, "Chain files").
//
// A file must have the proofs from epoch 1 on, in order and without a gap, even if this reader already knows some of
// those epochs. So a file cannot depend on what one reader happens to know. The total size of the proofs is limited,
// because the file is untrusted.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { EPOCHS_FILE_BYTES_MAX } from './epochs-file.ts';

/** [EPO-11] Returns the epoch proofs from the genesis document to this epoch. Null if they are not known. */
export const proofsTo = (epochs: EpochChain, epoch: Epoch): readonly Bytes[] | null =>
  epochs.last.epoch < epoch ? null : epochs.proofs.slice(0, epoch);

/** Verifies the epoch proofs of one file in order, from epoch 1 and without a gap. */
export class LeadingProofs {
  readonly #epochs: EpochChain;
  #count = 0;
  #bytes = 0;

  /** @param epochs receives the proven epochs */
  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
  }

  /** The number of accepted proofs. */
  get count(): number {
    return this.#count;
  }

  /** [WIRE-37] Returns null if the proof is accepted. Otherwise returns its refusal, or `epochs-too-large`. */
  take(proof: Bytes): { readonly refused: string; readonly problem: string } | null {
    const epoch = this.#count + 1;
    this.#bytes += proof.length;
    if (this.#bytes > EPOCHS_FILE_BYTES_MAX)
      return { refused: 'epochs-too-large', problem: `more than ${EPOCHS_FILE_BYTES_MAX} bytes of epoch proofs` };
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
