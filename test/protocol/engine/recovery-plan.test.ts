// Which base a recovery gets for each shape of the surviving logs, and which blocks it names as lost.
// test/protocol/epoch/recovery.test.ts has the order of certificates under PBFT.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { isByzantine, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import {
  type NodeMemory,
  planRecovery,
  type RecoveryEvidence,
  type RecoveryPlan,
} from '../../../protocol/engine/recovery-plan.ts';
import { encodeWithGapEnd, mustSkipTo, verifyRecoveryState } from '../../../protocol/engine/recovery-state.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { EpochWorld, set } from '../../support/core/epoch-world.ts';
import { memoryOfLog } from '../../support/core/memories.ts';

/** A chain of 12 blocks. Block 8 ends epoch 0, and has a checkpoint. Under Cheap Paxos, d is the auxiliary. */
function chainOf(protocol: Protocol) {
  const world = new EpochWorld(['a', 'b', 'c', 'd'], { protocol }).idle(7);
  world.end({ changes: [set('heartbeatMs', 77)], by: ['a', 'b', 'c'] });
  const checkpoint = world.checkpoint();
  world.idle(4);

  const epochs = new EpochChain({ genesis: world.genesis, crypto: native });
  for (const link of world.links) epochs.add(link);
  const chunks = new Map(
    Array.from({ length: STATE_CHUNKS }, (_, at) => [at, checkpoint.chunks.get(at) ?? new Uint8Array()]),
  );
  const signatures = checkpoint.certificate.signatures.slice(0, protocol === 'cheap-paxos' ? 1 : undefined);
  const state = encodeWithGapEnd({ ...checkpoint, certificate: { ...checkpoint.certificate, signatures }, chunks }, 0);

  /** A node that is frozen in epoch 1, and shows the certificate and header of this block. */
  const node = (member: string, shown: number, more: Partial<NodeMemory> = {}): RecoveryEvidence => {
    const { block, certificate } = world.blocks[shown - 1]!;
    const memory = memoryOfLog(member, shown, { epoch: 1, enteredEpoch: shown < 8 ? 0 : 1, ...more });
    return { file: member, found: [{ certificate, header: block.headerBytes }], memory };
  };
  const plan = (...evidence: RecoveryEvidence[]) => planRecovery(epochs, evidence, native) as RecoveryPlan;
  return { epochs, state, node, plan };
}

const at = (epoch: number, height: number) => ({ epoch: { epoch }, base: { certificate: { height } } });
const skippedTo8 = { from: 9, to: 8, lowest: 9, gaps: [{ from: 1, to: 8 }] };

for (const protocol of protocols)
  t.test(
    `[REC-37] [REC-44] [REC-45] ${protocol}: the base is reachable, and each missing block is named`,
    async (t) => {
      const { epochs, state, node, plan } = chainOf(protocol);
      const whole = plan(node('a', 3), node('b', 12));
      t.match(whole, { ...at(1, 12), state: null, frozen: ['a', 'b'], frozenMin: isByzantine(protocol) ? 2 : 4 });
      t.strictSame([whole.lostBlocks, whole.prunedBlocks, whole.cutOff, whole.spentKeys], [[], [], [], []]);

      const pruned = plan(node('a', 3), node('b', 12, { log: { from: 7, to: 12 }, state }));
      t.strictSame([pruned.lostBlocks, pruned.prunedBlocks], [[], [{ from: 4, to: 6 }]], 'pruning is no loss');
      t.equal(verifyRecoveryState(pruned.state, epochs, 1, native)?.gapEnd, 0);

      const gap = { from: 9, to: 12, lowest: 1, gaps: [{ from: 3, to: 8 }] };
      const holed = plan(node('a', 4), node('b', 12, { log: gap, state }));
      t.match(holed, at(1, 12));
      t.strictSame(holed.lostBlocks, [{ from: 5, to: 8 }], 'a gap is lost as far as no other log fills it');
      t.match(plan(node('watcher', 8), node('b', 12, { log: gap, state })).prunedBlocks, { length: 0 });
      t.strictSame(plan(node('a', 4), node('watcher', 12)).sources, ['watcher']);

      const stuckApp = plan(
        node('a', 4, { hasApp: true }),
        node('b', 12, { log: gap, state, hasApp: true, appHeight: 2 }),
      );
      t.match(
        stuckApp,
        { ...at(0, 4), lacksAppState: false, spentKeys: [{ member: 'b' }] },
        'no application passes a gap',
      );
      t.strictSame(stuckApp.lostBlocks, [{ from: 5, to: 12 }]);
      t.match(plan(node('a', 4), node('b', 12, { log: gap, state, hasApp: true, appHeight: 8 })), at(1, 12));
      t.match(plan(node('b', 12, { log: gap, state, hasApp: true })), { ...at(1, 12), lacksAppState: true });

      // The last certificate of b is that of block 6, and its head is a checkpoint at block 11.
      const ahead = node('b', 6, { log: { from: 12, to: 11, lowest: 1, gaps: [{ from: 7, to: 11 }] } });
      const behind = plan(node('a', 4), ahead);
      t.match(behind, at(0, 4), 'a log that must be given up supplies nothing');
      t.strictSame(behind.lostBlocks, [{ from: 5, to: 11 }]);
      t.equal(plan(ahead).base, null);
    },
  );

t.test("[REC-44] [REC-45] an auxiliary's checkpoint is a base only if the members can install it", async (t) => {
  const { epochs, state, node, plan } = chainOf('cheap-paxos');
  // A file of an older release has no gaps.
  for (const log of [skippedTo8, { from: 9, to: 8 }]) {
    const skipping = plan(node('b', 3), node('d', 8, { log, state }));
    t.match(skipping, { ...at(1, 8), supplier: null, cutOff: ['a', 'b', 'c'] });
    t.strictSame([skipping.lostBlocks, skipping.prunedBlocks], [[{ from: 4, to: 8 }], []]);
    const carried = verifyRecoveryState(skipping.state, epochs, 1, native)!;
    t.strictSame(
      [0, 3, 8].map((height) => mustSkipTo(carried, height)),
      [true, true, false],
    );

    const damaged = state.with(150, state[150]! ^ 1);
    for (const more of [{ state: null }, { state: damaged }, { state, hasApp: true }]) {
      const lower = plan(node('b', 3), node('d', 8, { log, ...more }));
      t.match(lower, { ...at(0, 3), frozen: ['b', 'd'], state: null });
      t.strictSame([lower.lostBlocks, lower.spentKeys.map(({ member }) => member)], [[{ from: 4, to: 8 }], ['d']]);
    }
  }

  const filled = plan(node('b', 8), node('d', 8, { log: skippedTo8, state }));
  t.strictSame([filled.lostBlocks, verifyRecoveryState(filled.state, epochs, 1, native)?.gapEnd], [[], 0]);
});
