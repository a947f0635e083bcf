// What a faulty member achieves in a recovery with the data that nobody signs, or with proofs of another history.

import t from 'tap';
import { addNewEpochProofs } from '../../../client/net/epochs.ts';
import { native } from '../../../crypto/native.ts';
import { isByzantine, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import { type NodeMemory, planRecovery, type RecoveryPlan } from '../../../protocol/engine/recovery-plan.ts';
import { encodeWithGapEnd, mustSkipTo, verifyRecoveryState } from '../../../protocol/engine/recovery-state.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { controlFor, EpochWorld, encodeEnd, opened, recovering, rekey, set } from '../../support/core/epoch-world.ts';
import { memoryOfLog } from '../../support/core/memories.ts';

const by = ['a', 'b', 'c'];

/** A chain of 12 blocks. Block 8 ends epoch 0, and has a checkpoint. */
function chainOf(protocol: Protocol) {
  const world = new EpochWorld(['a', 'b', 'c', 'd'], { protocol }).idle(7);
  world.end({ changes: [set('heartbeatMs', 77)], by });
  const checkpoint = world.checkpoint();
  world.idle(4);

  const epochs = new EpochChain({ genesis: world.genesis, crypto: native });
  for (const link of world.links) epochs.add(link);
  const chunks = new Map(
    Array.from({ length: STATE_CHUNKS }, (_, at) => [at, checkpoint.chunks.get(at) ?? new Uint8Array()]),
  );
  const signatures = checkpoint.certificate.signatures.slice(0, protocol === 'cheap-paxos' ? 1 : undefined);
  const state = { ...checkpoint, certificate: { ...checkpoint.certificate, signatures }, chunks };
  return { world, epochs, state };
}

for (const protocol of protocols) {
  const { world, epochs, state } = chainOf(protocol);

  t.test(`[REC-44] ${protocol}: one node's application takes no block from the members that run none`, async (t) => {
    const node = (member: string, head: number, more: Partial<NodeMemory>) => {
      const { block, certificate } = world.blocks[head - 1]!;
      const memory = memoryOfLog(member, head, { epoch: 1, ...more });
      return { file: member, found: [{ certificate, header: block.headerBytes }], memory };
    };
    const pruned = ['a', 'b'].map((name) =>
      node(name, 12, { log: { from: 7, to: 12 }, state: encodeWithGapEnd(state, 0) }),
    );

    for (const name of ['c', 'watcher']) {
      const plan = planRecovery(epochs, [...pruned, node(name, 3, { hasApp: true })], native) as RecoveryPlan;
      t.strictSame([plan.base.certificate.height, plan.lostBlocks, plan.lacksAppState], [12, [], true], name);
    }

    const withApps = pruned.map((each) => ({ ...each, memory: { ...each.memory, hasApp: true } }));
    for (const to of [12, 1_000]) {
      const plan = planRecovery(epochs, [...withApps, node('c', 12, { log: { from: 1, to } })], native);
      t.match(plan, { base: { certificate: { height: 12 } }, lacksAppState: false }, 'nor does denying one matter');
    }
  });

  t.test(`[REC-44] ${protocol}: a node believes an unsigned gap only where nobody lies`, async (t) => {
    const carried = verifyRecoveryState(encodeWithGapEnd(state, 8), epochs, 1, native)!;
    t.equal(mustSkipTo(carried, 3), !isByzantine(protocol));
  });
}

t.test('[REC-49] another end of a recovered epoch is noticed, also at the same block', async (t) => {
  const { world } = chainOf('pbft');
  const { block, certificate, epoch } = world.blocks[7]!;
  const recoveryWith = (key: string) => {
    const changes = recovering(epoch, block.headerBytes, certificate, rekey('d', key));
    const control = controlFor(epoch, { changes, by, joins: { [key]: 0 } });
    const proof = encodeEnd(epoch, { headerBytes: block.headerBytes, certificate, control });
    return { proof, hash: opened(control).digest };
  };
  const own = recoveryWith('d2');
  const rival = recoveryWith('d3');
  const epochs = new EpochChain({ genesis: { ...world.genesis, recoveries: [own.hash] }, crypto: native });

  t.equal(addNewEpochProofs(epochs, [own.proof, own.proof]), null);
  t.ok(epochs.hasProof(own.proof));
  t.equal(
    addNewEpochProofs(epochs, world.links)?.code,
    'recovery-missing',
    'the base held a change of the old members',
  );
  t.equal(addNewEpochProofs(epochs, [rival.proof])?.code, 'recovery-unknown');
});
