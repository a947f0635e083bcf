// Writes a chain file to disk, and reads one from there. client/proofs/chain-file.ts has the format and its checks.

import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import { type OpenVerifier, readChain } from '../../client/proofs/chain-file.ts';
import { CHAIN_TAG, encodeChainBlockRecord, encodeProofRecord } from '../../client/proofs/chain-records.ts';
import { type Bytes, concat } from '../../crypto/bytes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { readFileChunks } from './input-files.ts';

export { isChainFile, type OpenVerifier } from '../../client/proofs/chain-file.ts';

/** Yields the proved blocks of the file at this path, as `readChain` does. */
export const readChainFile = (path: string, genesis: Genesis, epochs?: EpochChain, verifier?: OpenVerifier) =>
  readChain(readFileChunks(path), genesis, epochs, verifier);

/** Writes a temporary file and renames it, so a chain file is complete or absent. */
export class ChainFileWriter {
  readonly #file: FileHandle;
  readonly #path: string;
  readonly #temporaryPath: string;
  bytes = 0;

  private constructor(file: FileHandle, path: string, draft: string) {
    this.#file = file;
    this.#path = path;
    this.#temporaryPath = draft;
  }

  static async create(path: string, genesis: Genesis): Promise<ChainFileWriter> {
    const draft = `${path}.${process.pid}.partial`;
    const writer = new ChainFileWriter(await open(draft, 'wx', 0o644), path, draft);
    await writer.#write(concat(CHAIN_TAG, genesis.chainId));
    return writer;
  }

  /** [WIRE-37] Writes an epoch proof. The proofs precede the first block, in order. */
  async appendEpochProof(proof: Bytes): Promise<void> {
    await this.#write(encodeProofRecord(proof));
  }

  async appendBlock(block: StreamedBlock): Promise<void> {
    await this.#write(encodeChainBlockRecord(block));
  }

  async commit(): Promise<void> {
    await this.#file.sync();
    await this.#file.close();
    await rename(this.#temporaryPath, this.#path);
  }

  async discard(): Promise<void> {
    await this.#file.close();
    await rm(this.#temporaryPath, { force: true });
  }

  async #write(bytes: Bytes): Promise<void> {
    await this.#file.writeFile(bytes);
    this.bytes += bytes.length;
  }
}
