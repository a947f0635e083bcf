// The value of a slot in crash-fault mode: a block that is not yet linked into the chain. A value has bundles, a
// proposer and a time. It cannot name a parent, because Paxos may choose a slot before the lower ones.
//
// When all lower slots are decided, `buildBlockFromValue` builds the block with the same code as PBFT, and leaves out
// the bundles that are invalid there. All replicas have the same lower blocks, so all build the same block.
//
// A value has the encoding and the limits of a block, so the wire format and the log need no special case. But its hash
// differs from that of its block: votes name the value, and receipts name the block.

import type { Sha256 } from '../../crypto/provider.ts';
import { asHash, type Epoch, type Height, type ReplicaId, type WallTime } from '../base/types.ts';
import { type Block, type BlockHeader, blockHash, encodeHeader } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { bodyMarks } from '../chain/transaction-tree.ts';
import type { ChainState, Extension } from '../engine/chain-state.ts';

export interface ValueContext {
  readonly sha256: Sha256;
  readonly epoch: Epoch;
  readonly chainState: ChainState;
}

const ZERO_HASH = asHash(new Uint8Array(32));

/**
 * [CFT-V-1] Votes name a value by its hash. A value without bundles is a no-op (Lamport, Paxos Made Simple, section 3).
 */
export function makeValue(
  { sha256, epoch, chainState }: ValueContext,
  {
    slot,
    bundles,
    time,
    proposer,
  }: { slot: Height; bundles: readonly SignedBundle[]; time: WallTime; proposer: ReplicaId },
): Block {
  const marks = bodyMarks(sha256, bundles);
  const header: BlockHeader = {
    chainId: chainState.genesisBlock.header.chainId,
    epoch,
    height: slot,
    parent: ZERO_HASH,
    time,
    proposer,
    logRoot: ZERO_HASH,
    transactionTotal: marks.transactionCount,
    memberSetHash: chainState.memberSetHash,
    handoverHash: ZERO_HASH,
    ...marks,
  };
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
}

/**
 * [CFT-V-2] Returns the block for a chosen value on top of `chain`, without the bundles that break block or session
 * rules. All replicas drop the same bundles, because they hold the same lower values.
 * [CFT-V-3] The block may be empty, since every slot is a height.
 * [CFT-V-4] If nothing is dropped, the value's body hashes are reused.
 */
export function buildBlockFromValue(
  chainState: ChainState,
  chain: readonly Extension[],
  { header, bundles }: Block,
): Extension {
  const { time, proposer } = header;
  // Never null here: in this mode a block may be empty, and nobody asks for one after the end of the epoch.
  return chainState.build(chain, { bundles, time, proposer, marks: header })!;
}

/** True if the parent and the log root are empty, as in a value. The decoder does not check this. */
export function isValue({ header }: Block): boolean {
  return header.parent.every((byte) => byte === 0) && header.logRoot.every((byte) => byte === 0);
}
