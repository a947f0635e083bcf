// Judges the plan of a recovery by what the simulator knows of the old history, and the operators do not.
//
// A recovery may lose decided blocks, but never silently. A block is lost if the recovered chain has another block or
// none at its height, or if no log of the recovery holds it. Each such block must be named in the plan, unless a log's
// retention no longer covers it.
//
// Example: node-0 alone decides blocks 11 to 90, and is lost. An auxiliary has the checkpoint at 90, which becomes the
// base. The plan must name blocks 11 to 90, although they lie below the base.

import { type Gap, gapAt } from '../../../protocol/chain/gaps.ts';
import { fail } from '../failure.ts';
import { isExcused } from './excuses.ts';

/** Block hashes in hex, by height. */
type Chain = ReadonlyMap<number, string>;

export interface RecoveryOutcome {
  /** All that the old history had decided at the time of the draft. */
  readonly decided: Chain;
  /** The recovered chain, up to its base. */
  readonly recovered: Chain;
  /** True if a log of the recovery holds the recovered chain's block, or may have pruned it. */
  isStored(height: number): boolean;
  /** The heights that the plan names as lost. A range without an end stands for a warning about all later blocks. */
  readonly named: readonly Gap[];
}

/** [REC-45] Fails if the recovery loses a decided block that its plan does not name. */
export function checkLostBlocks({ decided, recovered, isStored, named }: RecoveryOutcome): void {
  for (const [height, hash] of decided) {
    const isInChain = recovered.get(height) === hash;
    if ((isInChain && isStored(height)) || isExcused('named-as-lost', gapAt(named, height) !== undefined)) continue;
    const fate = isInChain ? 'is in no log' : 'is not in the recovered chain';
    fail(
      'losses-are-named',
      `the decided block ${height} ${fate}, and the plan with the base ${recovered.size} omits it`,
    );
  }
}
