// Loads epoch proofs for a command. An epoch proof shows that one set of members ended its epoch and named the next
// set, like a validator set change that a light client verifies.
//
// Every proof is verified, starting from the genesis document. So the file may come from anybody: a false file is
// refused, and an old one only lacks the newest epochs. A proof of a recovery counts only if this host has accepted
// that recovery's hash.

import { existsSync, readFileSync, statSync } from 'node:fs';
import { isEpochsFile } from '../../client/epochs-reader.ts';
import { decodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { LeadingProofs } from '../../client/proofs/file-proofs.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { forgedEpochError, unknownRulesError } from '../../daemon/node/history-error.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { CommandError } from './errors.ts';
import { readMagicBytes } from './input-files.ts';

/** Returns a node's file of epoch proofs, or undefined if it has none yet. */
export const ownEpochsFile = ({ epochsFile }: NodeConfig): string | undefined =>
  existsSync(epochsFile) ? epochsFile : undefined;

/** Returns the epochs that the file proves, or only the genesis epoch if there is no file. */
export function loadEpochs(genesis: Genesis, file: string | undefined): EpochChain {
  if (file === undefined) return new EpochChain({ genesis, crypto: native });

  // A file of epoch proofs has no size limit (WIRE-54), so a file of another kind must not be read whole.
  const isOtherFile = statSync(file).isFile() && !isEpochsFile(readMagicBytes(file));
  const chain = decodeEpochsFile(isOtherFile ? new Uint8Array(0) : readFileSync(file), genesis);
  if (chain instanceof EpochChain) return chain;

  if ('beyond' in chain) throw unknownRulesError(chain.beyond);
  if (chain.refused === 'recovery-unknown') throw fileNotProvedError(file, chain.refused);
  throw new CommandError({
    refused: chain.refused,
    sentence: `not proved: ${file}: ${chain.problem}`,
    remedy:
      'forged' in chain
        ? forgedEpochError(chain.forged, file).remedy
        : 'Take the epochs of a replica of this network (GET /v1/epochs at its HTTP API), and the right genesis document. ' +
          "If this is a node's own file, rename the file, and run this command again: the node fetches the proofs anew.",
  });
}

/** Adds the epoch proofs that came in this file, from the first on. */
export function addEpochProofsOrThrow(file: string, proofs: readonly Bytes[], epochs: EpochChain): void {
  const leading = new LeadingProofs(epochs);
  for (const proof of proofs) {
    const problem = leading.verifyNext(proof);
    if (problem !== null) throw fileNotProvedError(file, problem.refused);
  }
}

export const fileNotProvedError = (file: string, code: string): CommandError =>
  new CommandError({
    refused: code,
    sentence: `not proved: ${file}`,
    remedy:
      code === 'recovery-unknown'
        ? 'It rests on an earlier recovery. Accept that first: `synod recover accept HASH --network GENESIS.json`.'
        : 'Check that the file and the genesis document belong to the same network.',
  });
