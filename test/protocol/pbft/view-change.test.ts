// When a PBFT replica asks for a later view, and what its request carries.
// suspicion.test.ts has the reasons that depend on time.

import t from 'tap';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asView, asWallTime } from '../../../protocol/base/types.ts';
import { recoverChainState } from '../../../protocol/engine/recover.ts';
import { decodeHardState } from '../../../protocol/pbft/hard-state.ts';
import { encodeCertificate, encodePayload, encodeStoredBlock } from '../../../protocol/wire/codec.ts';
import type { PbftPledge } from '../../../protocol/wire/replica-messages.ts';
import { Host, signatures } from '../../support/core/engine-kit.ts';
import {
  asking,
  candidates,
  catchUp,
  connected,
  depose,
  enter,
  leave,
  proposals,
  replica,
  restart,
  votes,
} from '../../support/core/pbft-kit.ts';
import { altered, epoch, heard, proposal, Solo, viewChange, vote } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test(
  'PBFT-VC-2: a view-change carries the highest certificates ever held, and comes with its hard state',
  async (t) => {
    const solo = new Solo().connect();
    const one = solo.block();
    solo.decide(one);
    const two = solo.block();
    solo.all(heard(0, proposal(two)), heard(1, vote('prepare', two)));
    const out = depose(solo);
    const [asked] = solo.pledgesOf('view-change');
    t.strictSame([asked?.view, asked?.commit?.height, asked?.commit?.phase], [1, 1, 'commit']);
    t.strictSame([asked?.prepared?.height, asked?.prepared?.view, asked?.prepared?.phase], [2, 0, 'prepare']);
    t.ok(out.records.some(({ type }) => type === 'hard-state'));

    // A later view that prepares nothing does not hide the certificate.
    // A certificate of a later view wins, even at a lower height.
    solo.hear(1, solo.newView(1));
    depose(solo, [0, 2]);
    const second = solo.pledgesOf('view-change')[1];
    t.strictSame([second?.view, second?.prepared?.height, second?.prepared?.view], [2, 2, 0]);
  },
);

t.test('PBFT-VC-2: after a restart in the middle, the same view-change again and no vote below it', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  const lock = solo.certificate('prepare', block);
  depose(solo);
  const before = encodePayload(solo.pledgesOf('view-change')[0]!);
  const guard = { view: asView(1), led: null, lock };
  const again = new Solo({ recovery: { log: solo.disk.recover(), guard } }).connect();
  t.equal(again.view, '1?');
  t.ok(equalBytes(encodePayload(again.pledgesOf('view-change')[0]!), before));
  again.all(heard(0, proposal(block)), heard(1, vote('prepare', block)), heard(2, vote('prepare', block)));
  t.strictSame([...again.prepares(), ...again.commits()], []);

  // The guard's file became durable before the log, in a view that the replica entered. That view is unusable too.
  const torn = new Solo({ recovery: { log: new SimDisk().recover(), guard: { ...guard, view: asView(5) } } });
  torn.connect();
  t.equal(torn.view, '6?');
  t.ok(equalBytes(torn.pledgesOf('view-change')[0]!.prepared!.hash, block.hash), "the lock is the guard's");
});

t.test('PBFT-VC-2: a restarted backup votes again for what it had accepted, and for nothing else', async (t) => {
  const solo = new Solo().connect();
  const blocks = [solo.block(), solo.block()];
  for (const block of blocks) solo.hear(0, proposal(block));
  const guard = { view: asView(0), led: null, lock: null };
  const again = new Solo({ recovery: { log: solo.disk.recover(), guard } }).connect();
  t.strictSame(again.prepares(), ['0/1', '0/2']);
  const rival = altered(blocks[0]!, { time: asWallTime(blocks[0]!.header.time + 1) });
  again.hear(0, proposal(rival));
  t.strictSame(again.prepares(), ['0/1', '0/2']);
});

t.test('PBFT-VC-2: neither certificate goes back', async (t) => {
  const solo = replica();
  const first = solo.block();
  const second = solo.block();
  solo.all(...proposals([first, second]), ...votes('prepare', second));
  const out = solo.all(...votes('prepare', first));
  t.strictSame([out.lock, out.events], [null, [{ type: 'prepared', view: 0, height: 1 }]]);
  t.equal(candidates(solo, 1)[0]?.preparedAt, solo.now);
  solo.all(...votes('commit', second));
  enter(solo, 1, { commit: solo.certificate('commit', first) });
  leave(solo);
  t.match(solo.pledgesOf('view-change'), [{ commit: { height: 2 }, prepared: { height: 2 } }]);
});

t.test('PBFT-VC-2: a commit certificate is not replaced by an older one for the same block', async (t) => {
  const solo = replica();
  const block = solo.block();
  catchUp(solo, [block], 1);
  enter(solo, 2, { commit: solo.certificate('commit', block, 0) });
  leave(solo);
  t.equal(solo.pledgesOf('view-change')[0]?.commit?.view, 1);
});

t.test('PBFT-VC-2: a restart keeps both certificates and the accepted blocks for the next view', async (t) => {
  const solo = replica();
  const first = solo.block();
  const second = solo.block();
  solo.decide(first);
  solo.all(...proposals([second]));
  const lock = solo.certificate('prepare', second);
  leave(solo);
  const again = restart(solo, { view: asView(1), lock });
  again.all(...asking(2));
  t.match(again.pledgesOf('view-change').at(-1), { view: 2, commit: { height: 1 }, prepared: { height: 2 } });
  enter(again, 2, { prepared: lock });
  t.strictSame(again.prepares(), ['2/2']);
});

t.test('PBFT-VC-2: a restart gives the commit certificates of the log back to the core', async (t) => {
  const block = new Host().decide();
  const position = { height: block.header.height, hash: block.hash };
  const certificate: Certificate = { phase: 'commit', epoch, view: asView(2), ...position, signatures };
  const decided = [{ ...position, bytes: encodeStoredBlock(block), certificate: encodeCertificate(certificate) }];
  const views: number[] = [];
  recoverChainState(new Host(), { ...new SimDisk().recover(), decided }, ({ view }) => views.push(view));
  t.same(views, [2]);
});

t.test('PBFT-VC-3: f + 1 view-changes above the own view pull a replica into the smallest', async (t) => {
  for (const n of [4, 7]) {
    const { oneHonest } = byzantineQuorums(n);
    const solo = new Solo({ n, self: n - 1 }).connect();
    // Avoid the primary, whose view-change is followed at once (STALL-2).
    for (let id = 1; id <= oneHonest; id++) {
      t.equal(solo.view, '0', `${id} of n = ${n}`);
      solo.hear(id, viewChange(9 - id));
    }
    t.equal(solo.view, `${9 - oneHonest}?`, `f + 1 of n = ${n}`);
    t.equal(solo.pledgesOf('view-change').length, 1);
  }
  const one = new Solo().connect();
  for (const view of [1, 2, 3, 4]) one.hear(2, viewChange(view));
  t.equal(one.view, '0', 'one replica is one replica');
});

t.test('PBFT-VC-5: if the guard refuses a vote, the replica has forgotten one, and leaves the view', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.hear(0, proposal(block));
  solo.all({ type: 'refused', pledge: viewChange(0) }, { type: 'refused', pledge: vote('prepare', block, 7) });
  t.equal(solo.view, '0', 'another pledge, or another view, is no vote of this one');
  solo.all({ type: 'refused', pledge: vote('prepare', block) });
  t.equal(solo.view, '1?');
  const before = solo.prepares().length;
  solo.hear(0, proposal(solo.block()));
  t.equal(solo.prepares().length, before);
});

t.test('PBFT-VC-5: only a refused vote of the active view ends it', async (t) => {
  const solo = replica();
  const block = solo.block();
  const after = (pledge: PbftPledge) => {
    solo.all({ type: 'refused', pledge });
    return solo.view;
  };
  enter(solo, 1);
  t.strictSame(
    [viewChange(1), vote('commit', block, 0), vote('commit', block, 1), vote('commit', block, 2)].map(after),
    ['1', '1', '2?', '2?'],
  );
  t.equal(solo.core.explain().viewChanges, 1);
  t.equal(decodeHardState(solo.disk.hardState!)?.newView, null);
});

t.test('GRD-18: a log that has lost the request leads to no later view: the same bytes again', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  const lock = solo.certificate('prepare', block);
  depose(solo);
  const request = encodePayload(solo.pledgesOf('view-change')[0]!);
  const guard = { view: asView(1), led: null, lock, request };
  // Twice, because the log does not record the request until a view is entered.
  for (let round = 0; round < 2; round++) {
    const again = new Solo({ recovery: { log: new SimDisk().recover(), guard } }).connect();
    t.equal(again.view, '1?');
    t.strictSame(
      again.pledgesOf('view-change').map((pledge) => toHex(encodePayload(pledge))),
      [toHex(request)],
    );
  }
  const joins = new Solo({ recovery: { log: new SimDisk().recover(), guard } }).connect();
  joins.hear(1, joins.newView(1));
  t.equal(joins.view, '1', 'it enters the view that it has asked for');
});

t.test('GEN-3: no proposal, vote or commit of a view is carried into the next one', async (t) => {
  const solo = replica();
  const first = solo.block();
  const second = solo.block();
  const third = solo.block();
  solo.all(...proposals([first, third]), ...votes('prepare', first));
  enter(solo, 4);
  t.strictSame(solo.all(connected(1)).resend, []);
  solo.all(...proposals([first, second], 4));
  t.strictSame([solo.prepares(), solo.commits()], [['0/1', '4/1', '4/2'], ['0/1']]);
  solo.all(...votes('prepare', first, 4));
  t.strictSame(solo.commits(), ['0/1', '4/1']);
});
