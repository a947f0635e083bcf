// The file of epoch proofs. An epoch proof shows that the members of one epoch decided the change
// that began the next. A replica stores and serves the file (`GET /v1/epochs`), and verifiers read it beside the
// genesis document, to learn the present members.
//
// Format: `synod-v1:epochs` and a zero (16 bytes), the chain id, then each proof after its 4-byte big-endian length
// (docs/reference/wire.md).
//
// The file is not trusted: each proof is verified against the previous epoch, unless the same bytes were verified
// before. A file can still be out of date, because nothing in it proves that its last epoch is the latest.

import { type Bytes, concatAll } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { LayoutWriter } from '../../protocol/base/layout.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { addEpochsFile, EPOCHS_FILE_TAG, type EpochsFileProblem } from '../epochs-reader.ts';

export function encodeEpochsFile(chainId: Bytes, proofs: readonly Bytes[]): Bytes {
  const records = proofs.flatMap((proof) => [new LayoutWriter(4).u32(proof.length).done(), proof]);
  return concatAll([EPOCHS_FILE_TAG, chainId, ...records]);
}

/**
 * [EPO-11] Returns the epochs that these bytes prove, or the problem.
 * @param chain the known epochs, which this call extends
 */
export function decodeEpochsFile(
  bytes: Bytes,
  genesis: Genesis,
  chain = new EpochChain({ genesis, crypto: native }),
): EpochChain | EpochsFileProblem {
  return addEpochsFile(chain, bytes);
}
