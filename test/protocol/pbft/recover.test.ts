// What a PBFT core takes from its log after a restart, and from the core of the epoch before.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { LayoutWriter } from '../../../protocol/base/layout.ts';
import { asEpoch, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { hardStateOfEpoch } from '../../../protocol/engine/recover.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { decodeHardState, encodeHardState } from '../../../protocol/pbft/hard-state.ts';
import { lastLoggedPosition } from '../../../protocol/pbft/quarantine.ts';
import { asking, enter, give, nonce, proposals, replica, restart, statusOf } from '../../support/core/pbft-kit.ts';
import { altered, epoch, heard, history, proposal, Solo, small, text, vote } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test(
  'PBFT-PP-8: after a restart the whole chain of the view is there again, through its base and above',
  async (t) => {
    const solo = new Solo().connect();
    const one = solo.block();
    const two = solo.block();
    solo.all(heard(0, proposal(one)), heard(0, proposal(two)));
    const prepared = solo.certificate('prepare', two);
    solo.hear(1, solo.newView(1, [{ prepared }]));
    const three = solo.block({ proposer: 1 });
    solo.hear(1, proposal(three, 1));
    t.strictSame(solo.prepares(), ['0/1', '0/2', '1/2', '1/3']);
    const guard = { view: asView(1), led: null, lock: prepared };
    const again = new Solo({ recovery: { log: solo.disk.recover(), guard } }).connect();
    t.strictSame([again.view, again.prepares()], ['1', ['1/2', '1/3']]);
    again.all(...[1, 2].map((id) => heard(id, vote('prepare', three, 1))));
    t.ok(again.commits().includes('1/3'), 'and its votes count on');
    const rival = altered(three, { time: asWallTime(three.header.time + 1) });
    again.hear(1, proposal(rival, 1));
    t.ok(again.pledgesOf('prepare').every(({ hash }) => !equalBytes(hash, rival.hash)));
  },
);

t.test(
  'PBFT-PP-8, GEN-3: after a restart no block that was accepted in an older view is voted for in this one',
  async (t) => {
    const solo = new Solo().connect();
    const blocks = [solo.block(), solo.block(), solo.block()];
    solo.all(...blocks.map((block) => heard(0, proposal(block))));
    const prepared = solo.certificate('prepare', blocks[1]!);
    solo.hear(1, solo.newView(1, [{ prepared }]));
    t.strictSame(solo.prepares(), ['0/1', '0/2', '0/3', '1/2']);
    const guard = { view: asView(1), led: null, lock: prepared };
    const again = new Solo({ recovery: { log: solo.disk.recover(), guard } }).connect();
    t.strictSame([again.view, again.prepares()], ['1', ['1/2']]);
  },
);

t.test('PBFT-PP-8: blocks of an older view do not join the chain after a restart', async (t) => {
  for (const hasBase of [false, true]) {
    const solo = replica();
    const blocks = history(solo, 2);
    solo.all(...proposals(blocks));
    enter(solo, 1, { prepared: hasBase ? solo.certificate('prepare', blocks[0]!) : null });
    const again = restart(solo, { view: asView(1) });
    t.strictSame(
      [again.view, again.prepares(), again.core.explain().inFlight],
      ['1', hasBase ? ['1/1'] : [], Number(hasBase)],
    );
  }
});

t.test('PBFT-PP-8: a restart votes again from a prepared base on, and only above a decided one', async (t) => {
  for (const baseHeight of [1, 2]) {
    const solo = replica();
    const blocks = history(solo, baseHeight);
    const base = blocks.at(-1)!;
    solo.all(...proposals(blocks));
    enter(solo, 1, { prepared: solo.certificate('prepare', base) });
    solo.all(...proposals([solo.block({ proposer: 1 })], 1));
    const again = restart(solo, { view: asView(1) });
    t.strictSame(again.prepares(), [`1/${baseHeight}`, `1/${baseHeight + 1}`]);
    t.strictSame(
      again.core.explain().waits.map(({ what }) => what),
      ['prepare', 'prepare'],
    );

    const told = replica();
    enter(told, 1, { commit: told.certificate('commit', base) });
    const log = { ...solo.disk.recover(), hardState: told.disk.hardState };
    t.strictSame(restart(solo, { view: asView(1) }, { log }).prepares(), [`1/${baseHeight + 1}`]);
  }
});

t.test('PBFT-PP-8: a restart keeps the blocks above a base that is the decided head', async (t) => {
  const solo = replica();
  const base = solo.block();
  solo.decide(base);
  enter(solo, 1, { commit: solo.certificate('commit', base) });
  solo.all(...proposals([solo.block({ proposer: 1 })], 1));
  t.strictSame(restart(solo, { view: asView(1) }).prepares(), ['1/2']);
});

t.test('PBFT-PP-8: accepted blocks that do not extend the decided head get no vote after a restart', async (t) => {
  const solo = replica();
  solo.all(...proposals(history(solo, 2)));
  const log = solo.disk.recover();
  t.strictSame(restart(solo, {}, { log: { ...log, accepted: log.accepted.slice(1) } }).prepares(), []);
});

t.test('EPO-12: a restart does not read blocks that another epoch accepted', async (t) => {
  const solo = replica();
  const block = solo.block();
  const { hash, headerBytes } = altered(block, { epoch: asEpoch(1) });
  const accepted = [{ height: asHeight(1), hash, view: asView(0), bytes: { header: headerBytes, body: text('?') } }];
  const again = restart(solo, {}, { log: { ...solo.disk.recover(), accepted } });
  t.strictSame(again.prepares(), []);
  t.throws(() => enter(again, 1, { prepared: solo.certificate('prepare', block, 0, [0, 1, 3]) }), /guard-behind/);
});

t.test('EPO-12: a hard state of another version is not read', async (t) => {
  const state = { epoch: asEpoch(5), view: asView(9), mode: 'active', viewChange: null, newView: null } as const;
  const bytes = encodeHardState(state);
  t.strictSame(decodeHardState(bytes), state);
  t.equal(decodeHardState(Uint8Array.of(1, ...bytes.subarray(9))), undefined);
  t.equal(decodeHardState(Uint8Array.of(3, ...bytes.subarray(1))), undefined);
  const solo = replica();
  enter(solo, 1);
  t.equal(decodeHardState(solo.disk.hardState!)?.viewChange, null, 'an active view has no request');
});

t.test(
  'EPO-12: a core that inherits its state signs its checkpoint, and knows what the log still serves',
  async (t) => {
    const solo = replica({ parameters: small });
    history(solo, 4);
    for (const extension of solo.chain) solo.chainState.apply(extension);
    solo.chainState.checkpoint();
    const heir = restart(solo, {}, { log: null, inherited: { chainState: solo.chainState, lowest: asHeight(3) } });
    t.strictSame([heir.pledgesOf('checkpoint').map(({ height }) => height), statusOf(heir)?.lowest], [[4], 3]);
  },
);

t.test('EPO-12: a hard state counts only in its own epoch', async (t) => {
  const hardState = new LayoutWriter(9).u8(2).u64(2).done();
  t.same(
    [0, 1, 2, 3].filter((each) => hardStateOfEpoch({ hardState }, asEpoch(each)) !== null),
    [2],
  );
});

t.test('EPO-22: inherited connections count at once, and receive nothing before the next heartbeat', async (t) => {
  const guard = { view: asView(0), led: null, lock: null };
  const solo = new Solo({ recovery: { log: null, guard, connected: [0, 1].map(asReplicaId) } });
  t.strictSame(solo.all().send, []);
  t.strictSame(
    solo.core.explain().peers.map((peer) => peer.connected),
    [true, true, false],
  );
});

t.test('GRD-12: a log shows the view of its own epoch and the highest accepted block', async (t) => {
  const solo = replica();
  solo.all(...proposals(history(solo, 2)));
  t.strictSame(lastLoggedPosition(solo.disk.recover(), epoch), { view: 0, height: 2 });
  solo.all(...asking(5));
  t.strictSame(lastLoggedPosition(solo.disk.recover(), epoch), { view: 5, height: 2 });
  t.strictSame(lastLoggedPosition(solo.disk.recover(), asEpoch(1)), { view: 0, height: 2 });
});

t.test(
  'REC-12: a replica starts with a chain above its horizon, even if the stored new-view has a lower base',
  async (t) => {
    const parameters = { window: 1 };
    const restartWith = (before: Solo, recovery: Omit<CoreRecovery, 'log'>): Solo => {
      const solo = replica({ parameters, recovery: { log: before.disk.recover(), ...recovery } });
      solo.disk.become(before.disk);
      return solo;
    };

    const lagging = replica({ parameters });
    const blocks = history(lagging, 8);
    enter(lagging, 1, { prepared: lagging.certificate('prepare', blocks[7]!) });
    for (const block of blocks.toReversed()) lagging.all(give(block));

    // In the quarantine, the faulty primary shows another new-view for the same view.
    const marks = { view: asView(1), height: asHeight(8) };
    const noMarks = { view: asView(0), led: null, lock: null };
    const following = restartWith(lagging, { guard: noMarks, quarantine: { nonce, abstained: marks } });
    enter(following, 1, { prepared: lagging.certificate('prepare', blocks[6]!) });

    const undone = restartWith(following, { guard: { ...noMarks, ...marks, abstained: marks.view } });
    t.strictSame(undone.prepares(), ['1/7', '1/8']);
  },
);
