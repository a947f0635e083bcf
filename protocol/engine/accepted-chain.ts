// Finds a chain among the blocks that a log has accepted and not yet decided. A recovery may end its epoch at such a
// block (docs/explain/adr/0013-recovery.md), and the node must then decide all blocks up to that one.
//
// The log may have accepted several blocks for one height, in different views. So the search starts at the end's hash,
// and follows the parent hashes down to the height of the decided head.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Block } from '../chain/block.ts';
import { storedParameters } from '../chain/genesis.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import { CERTIFIED_RUN_MAX } from '../chain/provable.ts';
import type { EndBlock } from '../verify/inclusion.ts';
import { decodeStoredBlock, isRefusal } from '../wire/codec.ts';

/**
 * Returns the accepted blocks from the decided head up to `end`, in order.
 * Null if one is missing, or if one certificate cannot prove so many (LOG-22).
 */
export function acceptedBlocksUpTo(
  sha256: Sha256,
  end: Pick<EndBlock, 'height' | 'hash'>,
  { log, recovered }: { readonly log: { readonly head: number }; readonly recovered: Pick<RecoveredLog, 'accepted'> },
): Block[] | null {
  const context = { sha256, parameters: storedParameters };
  const blocks: Block[] = [];
  let wanted = { height: end.height as number, hash: end.hash };

  while (wanted.height > log.head) {
    const accepted = recovered.accepted.find(({ hash }) => equalBytes(hash, wanted.hash));
    if (accepted === undefined || blocks.length === CERTIFIED_RUN_MAX) return null;

    const block = decodeStoredBlock(accepted.bytes, context);
    if (isRefusal(block)) return null;
    blocks.unshift(block);
    wanted = { height: wanted.height - 1, hash: block.header.parent };
  }
  return blocks;
}
