// What an epoch takes over from the previous one:
// its first primary, the delay counter of that primary, and the bundles with their clocks.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Change } from '../../../protocol/epoch/control.ts';
import { decodeEpoch, encodeEpoch, primaryOfView } from '../../../protocol/epoch/document.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import { batch, newSession, reported, sized, submitted } from '../../support/core/batches.ts';
import { controlFor, EpochWorld, genesisWith, remove, set, sha256 } from '../../support/core/epoch-world.ts';
import { connected, replica, votes } from '../../support/core/pbft-kit.ts';
import { epoch, heard, history, proposal, type Solo, said, small, T, viewChange } from '../../support/core/solo.ts';

t.setTimeout(0);

const names = ['a', 'b', 'c', 'd', 'e'];
const by = ['a', 'b', 'c', 'd'];
const move: Change = { change: 'change-address', name: 'a', address: 'ws://a:1' };
const agreed = set('blockBytesMax', 262_144);

t.test('[PBFT-VC-8] the proposer of the last block leads the next epoch, or the next member that stays', async (t) => {
  const leaders = (proposer: number, change: Change, protocol: 'pbft' | 'raft' = 'pbft') => {
    const world = Object.assign(new EpochWorld(names, { protocol }), { proposer: asReplicaId(proposer) });
    const next = world.end({ changes: [change], by });
    t.strictSame(decodeEpoch(sha256, encodeEpoch(next)), next);
    if (protocol === 'pbft') {
      const chain = new EpochChain({ genesis: world.genesis, crypto: native });
      chain.add(world.links[0]!);
      t.same(chain.last, next, 'a verifier finds the same');
    }
    return [0, 1].map((view) => next.members[primaryOfView(next, view)]!.name).join();
  };
  t.equal(leaders(2, agreed), 'c,d');
  t.equal(leaders(2, remove('a')), 'c,d', 'under another number');
  t.equal(leaders(2, remove('c')), 'd,e');
  t.equal(leaders(4, remove('e')), 'a,b');
  t.equal(leaders(2, agreed, 'raft'), 'a,b', 'crash-fault mode elects its leaders');
});

/** Returns member d, after enough blocks for a single-operator change. */
function backup(): Solo {
  const solo = replica({ genesis: genesisWith(names, { parameters: small }).genesis, n: names.length });
  for (const block of history(solo, small.checkpointInterval)) solo.decide(block);
  return solo;
}

/** Returns the block of member a that ends the epoch. */
function ending(solo: Solo, change: Change): Block {
  const control = controlFor(solo.chainState.document, { changes: [change], by: change === move ? ['a'] : by });
  return solo.block({ bundles: [newSession(solo).bundle([control])] });
}

/** Returns member d's core in the next epoch, and what that core says in its first step. */
function goOn({ core: before, genesis, now }: Solo) {
  const chainState = before.successor!;
  const { document } = chainState;
  const self = document.members.find(({ name }) => name === 'd')!.id;
  const core = new Pbft(
    { genesis, document, self, crypto: native },
    { log: null, inherited: { chainState, lowest: asHeight(1) }, guard: { view: asView(0), led: null, lock: null } },
    asMillis(now),
  );
  core.inheritFrom(before);
  const peers = document.members.flatMap(({ id }) => (id === self ? [] : connected(id)));
  const { send } = core.step(peers, asMillis(now));
  return { core, status: send.map(({ message }) => message).findLast((message) => message.kind === 'status') };
}

t.test(
  '[PBFT-VC-8] [EPO-15] a primary keeps its delay counter, and after a single-operator change the clocks run on',
  async (t) => {
    const after = (change: Change) => {
      const solo = backup();
      solo.all(...submitted(sized(solo)));
      solo.wait(6 * T);
      const before = solo.core.explain().pace!;
      t.ok(before.lateMs > T);
      solo.decide(ending(solo, change));
      const { pace, mempool } = goOn(solo).core.explain();
      return [pace!.lateMs === before.lateMs, pace!.owedSince === before.owedSince, mempool.bundles];
    };
    t.strictSame(after(move), [true, true, 1]);
    t.strictSame(after(agreed), [true, false, 0], 'the caller moves the bundles');
    t.strictSame(after(remove('a')), [false, false, 0], 'another primary owes nothing');
  },
);

t.test('[PBFT-VC-8] an epoch does not give the lead back to a primary whose view has ended', async (t) => {
  const begins = (view: number) => {
    const solo = backup();
    const block = ending(solo, move);
    solo.hear(0, proposal(block));
    const others = [0, 1, 2, 4];
    const prepared = solo.certificate('prepare', block, 0, others);
    const viewChanges = others.map((id) => said(id, viewChange(1, { prepared })));
    if (view > 0) solo.hear(view, { kind: 'new-view', epoch, view: asView(view), viewChanges });
    solo.all(...votes('prepare', block, view, others));
    solo.all(...votes('commit', block, view, others));
    const { core, status } = goOn(solo);
    return [core.primary, status?.suspects];
  };
  t.strictSame(begins(0), [0, false]);
  t.strictSame(begins(1), [0, true], 'its block was decided under its successor');
});

t.test('[EPO-13] a batch of an earlier epoch counts, and one of a later epoch does not', async (t) => {
  const solo = backup();
  solo.decide(ending(solo, move));
  const { core } = goOn(solo);
  const isHeld = (of: number) => {
    solo.now += solo.genesis.initial.parameters.heartbeatMs;
    const out = core.step([heard(1, batch([sized(solo)], { epoch: asEpoch(of) }))], asMillis(solo.now));
    return reported(out, 'held').length === 1;
  };
  t.strictSame([0, 1, 2].map(isHeld), [true, true, false]);
});

t.test("[BLK-9] the next epoch knows the quorum's clock before any status, also under other numbers", async (t) => {
  for (const change of [move, agreed, remove('a')]) {
    const solo = backup();
    solo.all(...solo.others.map((id) => heard(id, solo.status({ time: asWallTime(solo.now - 70) }))));
    solo.decide(ending(solo, change));
    t.equal(goOn(solo).core.quorumAheadMs, -70);
  }
});
