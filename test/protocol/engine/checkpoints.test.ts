// When a checkpoint is taken, signed and stable, and what may be dropped below it.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { encodeHeader } from '../../../protocol/chain/block.ts';
import { ChainState, type Extension } from '../../../protocol/engine/chain-state.ts';
import { inheritChainState, recoverChainState } from '../../../protocol/engine/recover.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../../../protocol/wire/codec.ts';
import type { CheckpointContent, CheckpointVote, Status } from '../../../protocol/wire/replica-messages.ts';
import { A, B, checkpointAt, Host, signatures } from '../../support/core/engine-kit.ts';
import { replica, restart } from '../../support/core/pbft-kit.ts';
import {
  codes,
  heard,
  history,
  type Out,
  other,
  resentKinds,
  Solo,
  sentKinds,
  small,
} from '../../support/core/solo.ts';

t.setTimeout(0);

function atCheckpoint(options: ConstructorParameters<typeof Solo>[0] = {}): {
  solo: Solo;
  own: CheckpointVote;
  out: Out;
} {
  const solo = new Solo({ parameters: small, ...options }).connect();
  let out = solo.all();
  for (let i = 0; i < 4; i++) {
    out = solo.decide(solo.block());
    if (i < 3 && solo.pledgesOf('checkpoint').length > 0) throw new Error('a checkpoint between the intervals');
  }
  return { solo, own: solo.pledgesOf('checkpoint')[0]!, out };
}

const certified = (content: CheckpointContent) => ({ ...content, signatures });

t.test('PBFT-CP-1: at each interval, over the whole state, once its chunks are written', async (t) => {
  const { solo, own, out } = atCheckpoint();
  t.equal(solo.pledgesOf('checkpoint').length, 1);
  t.equal(own.height, 4);
  t.ok(equalBytes(own.hash, solo.chain[3]!.block.hash));
  const mirror = new ChainState({ crypto: native, genesis: solo.genesis });
  for (const { block } of solo.chain) mirror.apply(mirror.extend([], block) as Extension);
  const { stateDigest, logRoot } = mirror.checkpoint();
  t.ok(equalBytes(own.stateDigest, stateDigest));
  t.ok(equalBytes(own.logRoot, logRoot));
  t.ok(equalBytes(own.logRoot, solo.chain[3]!.block.header.logRoot));
  t.ok(equalBytes(own.memberSetHash, mirror.memberSetHash));
  const types = out.records.map(({ type }) => type);
  t.ok(types.includes('state-chunk') && types.lastIndexOf('state-chunk') < types.indexOf('checkpoint'));
  t.ok(types.indexOf('decided') < types.indexOf('state-chunk'));

  // Written and signed for, and then a crash: the vote is cast again.
  const guard = { view: asView(0), led: null, lock: null };
  const again = new Solo({ parameters: small, recovery: { log: solo.disk.recover(), guard } });
  again.all();
  t.strictSame(again.pledgesOf('checkpoint'), [own]);
});

t.test('PBFT-CP-1: after a restart the vote for a checkpoint comes with the first heartbeat or block', async (t) => {
  const solo = replica({ parameters: small });
  for (const block of history(solo, 4)) solo.decide(block);
  t.equal(restart(solo).pledgesOf('checkpoint').length, 1);
  const again = restart(solo, {}, { connected: [] });
  again.decide(solo.block());
  t.equal(again.pledgesOf('checkpoint').length, 1);
});

t.test('PBFT-CP-1, EPO-10: votes are kept for the start of the epoch and for the next 16 intervals', async (t) => {
  const host = new Host(5);
  host.checkpoints.adoptStable(certified(checkpointAt(4)));
  for (const height of [4, 5, 6, 8, 68, 72]) host.hear(checkpointAt(height), 0);
  t.same(host.kept, [5, 8, 68]);
  t.same(
    host.out.refusals.map(({ code }) => code),
    ['not-a-checkpoint-height'],
  );
});

t.test('PBFT-CP-1: after a restart the vote for a checkpoint is cast again, unless it is stable', async (t) => {
  const before = new Host();
  const content = before.take();
  const chunks = new Map(
    before.out.records.flatMap((each) => (each.type === 'state-chunk' ? [[each.chunk, each.bytes] as const] : [])),
  );
  const header = encodeHeader(before.chainState.head.header);
  const pledged = [null, encodeCheckpointCertificate(certified(content))].map((certificate) => {
    const host = new Host();
    const checkpoint = {
      height: content.height,
      content: encodeCheckpointContent(content),
      certificate,
      header,
      chunks,
    };
    recoverChainState(host, { ...new SimDisk().recover(), checkpoint, stable: certificate && checkpoint }, () => {});
    host.checkpoints.castScheduledVote(host);
    return host.pledged;
  });
  t.same(pledged, [[4], []]);
});

t.test('PBFT-CP-2: a quorum of equal votes makes it stable; f wrong ones do nothing (A17)', async (t) => {
  const { solo, own } = atCheckpoint({ n: 7, self: 6 });
  const wrong: CheckpointVote[] = [
    { ...own, stateDigest: other(1) },
    { ...own, hash: other(1) },
  ];
  wrong.forEach((bad, id) => void solo.hear(id, bad));
  t.strictSame(codes(solo.hear(0, own)), ['equivocation'], 'the first vote counts');
  for (const id of [2, 3, 4]) {
    solo.hear(id, own);
    solo.hear(id, own);
  }
  t.equal(solo.core.explain().stable, 0, 'four of seven are not five');
  const out = solo.hear(5, own);
  t.equal(solo.core.explain().stable, 4);
  const [stored] = out.records.filter((record) => record.type === 'checkpoint');
  t.ok(stored?.type === 'checkpoint' && stored.certificate !== null);
  t.strictSame(codes(solo.hear(0, { ...own, height: asHeight(6) })), ['not-a-checkpoint-height']);
});

t.test('PBFT-CP-2: a checkpoint is awaited until a quorum has signed the same', async (t) => {
  const host = new Host();
  t.equal(host.checkpoints.lowestUnstable(), null);
  const content = host.take();
  host.hear(checkpointAt(4), 3);
  host.hear(content, 0, 1);
  t.same(host.checkpoints.lowestUnstable(), { height: 4, voters: [0, 1] });
  host.hear(content, 2);
  t.same([host.checkpoints.stableHeight, host.checkpoints.lowestUnstable(), host.kept], [4, null, []]);
});

t.test('PBFT-CP-2: early votes count as soon as the checkpoint is taken', async (t) => {
  const host = new Host();
  host.hear(new Host().take(), 0, 1, 2);
  t.equal(host.checkpoints.stable, null);
  host.take();
  t.equal(host.checkpoints.stableHeight, 4);
});

t.test("PBFT-CP-2: a peer's certificate counts once, and only for a checkpoint that was taken here", async (t) => {
  const host = new Host();
  const content = host.take();
  for (const each of [checkpointAt(3), checkpointAt(8), content, content])
    host.checkpoints.learnStable(host, certified(each));
  t.same(host.out.events, [{ type: 'checkpoint-stable', height: 4 }]);
});

t.test('PBFT-CP-3: data below a stable checkpoint is neither requested nor kept', async (t) => {
  const { solo, own } = atCheckpoint();
  t.ok(solo.core.isWorthVerifying(own, asReplicaId(0)));
  t.equal(resentKinds(solo.all({ type: 'connected', peer: asReplicaId(1) }), 'checkpoint').length, 1);
  solo.all(heard(0, own), heard(1, own));
  t.notOk(solo.core.isWorthVerifying(own, asReplicaId(0)));
  t.equal(resentKinds(solo.all({ type: 'connected', peer: asReplicaId(1) }), 'checkpoint').length, 0);
  solo.disk.retain = 1;
  solo.decide(solo.block());
  t.strictSame([...solo.disk.decided.keys()], [4, 5]);
  const log = solo.disk.recover();
  const guard = { view: asView(0), led: null, lock: null };
  const again = new Solo({ parameters: small, recovery: { log, guard } });
  t.strictSame([again.core.explain().height, again.core.explain().stable], [5, 4], 'the rest is enough to start from');
  again.all({ type: 'retained', lowest: asHeight(4) });
  const beats = sentKinds(again.wait(200), 'status').map(({ message }) => (message as Status).lowest);
  t.equal(beats.at(-1), 4, 'and the others learn what is left');
});

t.test('PBFT-CP-3: the stable checkpoint only rises, and needs no more votes', async (t) => {
  const host = new Host();
  const stable = certified(checkpointAt(8));
  for (const each of [certified(checkpointAt(4)), stable, { ...stable }, certified(checkpointAt(4))])
    host.checkpoints.adoptStable(each);
  t.equal(host.checkpoints.stable, stable);
  for (let i = 0; i < 3; i++) host.take();
  t.same(host.pledged, [12]);
  t.same(
    [8, 12].map((height) => host.checkpoints.needsVote(checkpointAt(height))),
    [false, true],
  );
});

t.test(
  "GEN-1, PBFT-CP-2: a replica whose state differs from a quorum's stops; from f others it does not",
  async (t) => {
    const { solo, own } = atCheckpoint();
    const theirs = { ...own, stateDigest: other(1) };
    solo.hear(0, theirs);
    solo.hear(1, theirs);
    t.throws(() => solo.hear(2, theirs), InvariantViolation);
    t.throws(() => atCheckpoint().solo.core.step([], asMillis(0)), InvariantViolation, 'time never runs back');
  },
);

t.test('ACC-1: a second vote for a checkpoint is evidence only if it differs', async (t) => {
  const host = new Host();
  for (const hash of [A, A, B]) host.hear(checkpointAt(4, hash), 1);
  t.same(
    host.out.evidence.map(({ culprit }) => culprit),
    [1],
  );
  t.same(
    host.out.refusals.map(({ code }) => code),
    ['equivocation'],
  );
});

t.test('EPO-12: the next core knows the lowest block, and votes once for the inherited state', async (t) => {
  const host = new Host(3);
  for (let i = 0; i < 3; i++) host.decide();
  inheritChainState(host, { chainState: host.chainState, lowest: asHeight(2) });
  for (let i = 0; i < 2; i++) host.checkpoints.castScheduledVote(host);
  t.same([host.lowest, host.pledged], [2, [3]]);
});
