// Computes the block at height 0, the parent of the first ordered block. It is empty, and follows from the genesis
// document alone. So every replica and verifier computes the same block, and it needs no certificate.
//
// Its header holds the chain id, so the parent hashes bind every later block to that document.

import { merkleRoot } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asWallTime, type Hash } from '../base/types.ts';
import { type Block, type BlockHeader, blockHash, bodyHash, encodeHeader } from './block.ts';
import type { Genesis } from './genesis.ts';

/** [BLK-2] Height 0, computed by everyone from the genesis document; nobody signs it. */
export function genesisBlock({
  sha256,
  genesis,
  memberSetHash: members,
}: {
  sha256: Sha256;
  genesis: Pick<Genesis, 'chainId' | 'createdAt'>;
  memberSetHash: Hash;
}): Block {
  const zero = asHash(new Uint8Array(32));
  const header: BlockHeader = {
    chainId: genesis.chainId,
    epoch: asEpoch(0),
    height: asHeight(0),
    parent: zero,
    time: asWallTime(genesis.createdAt),
    proposer: asReplicaId(0),
    transactionRoot: asHash(merkleRoot(sha256, [])),
    logRoot: asHash(merkleRoot(sha256, [])),
    transactionTotal: 0,
    memberSetHash: members,
    bodyHash: bodyHash(sha256, []),
    bundleCount: 0,
    transactionCount: 0,
    payloadBytes: 0,
    handoverHash: zero,
  };

  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles: [] };
}
