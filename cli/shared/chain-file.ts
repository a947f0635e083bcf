// Reads a chain file from disk. client/proofs/chain-file.ts has the format and its checks.

import { type OpenVerifier, readChain } from '../../client/proofs/chain-file.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { readFileChunks } from './input-files.ts';

export { isChainFile, type OpenVerifier } from '../../client/proofs/chain-file.ts';

/** Yields the proved blocks of the file at this path, as `readChain` does. */
export const readChainFile = (path: string, genesis: Genesis, epochs?: EpochChain, verifier?: OpenVerifier) =>
  readChain(readFileChunks(path), genesis, epochs, verifier);
