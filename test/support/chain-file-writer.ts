// Writes a chain file record by record, so that a test can make files that `synod audit export` would never write.

import { writeFile } from 'node:fs/promises';
import { CHAIN_TAG, encodeChainBlockRecord, encodeProofRecord } from '../../client/proofs/chain-records.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';

export class ChainFileWriter {
  readonly #path: string;
  readonly #parts: Bytes[] = [];

  private constructor(path: string) {
    this.#path = path;
  }

  static async create(path: string, genesis: Genesis): Promise<ChainFileWriter> {
    const writer = new ChainFileWriter(path);
    writer.#parts.push(CHAIN_TAG, genesis.chainId);
    return writer;
  }

  async appendEpochProof(proof: Bytes): Promise<void> {
    this.#parts.push(encodeProofRecord(proof));
  }

  async appendBlock(block: StreamedBlock): Promise<void> {
    this.#parts.push(encodeChainBlockRecord(block));
  }

  commit(): Promise<void> {
    return writeFile(this.#path, Buffer.concat(this.#parts));
  }
}
