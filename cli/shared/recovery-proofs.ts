// [REC-50] The file `recoveries.epochs` beside a genesis document. `synod recover accept FILE` keeps the epoch proofs of
// the recovery there, so that `synod verify` knows where the old history ends. The format is that of `--epochs`.
//
// Only the file `recoveries` says what is accepted. So the proofs count only while they hold every accepted recovery,
// and no other. Otherwise the operators may have abandoned or replaced their recovery, and the proofs are ignored.
// That is safe, because a verifier without them refuses every proof that does not bring the recoveries itself.

import { existsSync } from 'node:fs';
import { decodeEpochsFile, encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { recoveriesFile } from '../../daemon/config.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { readEpochsFile } from './epochs-file.ts';
import { updateFile } from './output-files.ts';

export const recoveryProofsFile = (genesisFile: string): string => `${recoveriesFile(genesisFile)}.epochs`;

/** Returns the kept epochs. Undefined if there are none, or if they do not fit the recoveries that `genesis` accepts. */
export function loadRecoveryProofs(genesisFile: string, genesis: Genesis): EpochChain | undefined {
  const file = recoveryProofsFile(genesisFile);
  const epochs = existsSync(file) ? decodeEpochsFile(readEpochsFile(file), genesis) : undefined;
  return epochs instanceof EpochChain && epochs.missingRecoveries.length === 0 ? epochs : undefined;
}

/** Keeps these epochs, unless the kept ones already hold every recovery that `genesis` accepts. */
export async function saveRecoveryProofs(genesisFile: string, genesis: Genesis, { proofs }: EpochChain): Promise<void> {
  if (loadRecoveryProofs(genesisFile, genesis) !== undefined) return;
  await updateFile(recoveryProofsFile(genesisFile), encodeEpochsFile(genesis.chainId, proofs));
}
