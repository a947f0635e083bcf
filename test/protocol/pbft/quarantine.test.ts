// One PBFT core after a lost memory: how it notices the loss, keeps silent, and returns.
// amnesia.test.ts has whole clusters.

import t from 'tap';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import type { VotePhase } from '../../../protocol/base/certificate.ts';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import type { StandingMessage } from '../../../protocol/wire/replica-messages.ts';
import {
  answering,
  asking,
  catchUp,
  disconnected,
  enter,
  eventsOf,
  install,
  leftAfter,
  nonce,
  proposals,
  quarantined,
  replica,
  restart,
  rivals,
  statusOf,
  suspectedAfter,
  suspicions,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  altered,
  codes,
  epoch,
  heard,
  history,
  join,
  type Out,
  other,
  proposal,
  Solo,
  said,
  sentKinds,
  T,
  viewChange,
} from '../../support/core/solo.ts';

t.setTimeout(0);

/** Shows the replica its own vote, inside the new-view of view 9. */
function showOwnVote(solo: Solo, phase: VotePhase, view: number, height: number): void {
  const certificate = { ...solo.certificate(phase, rivals(solo, 1)[0]!, view, [0, 1, 3]), height: asHeight(height) };
  enter(solo, 9, phase === 'commit' ? { commit: certificate } : { prepared: certificate });
}

function showOwnRequest(solo: Solo, view: number): void {
  const viewChanges = [0, 1, 3].map((id) => said(id, viewChange(view)));
  solo.hear(view % 4, { ...solo.newView(view), viewChanges });
}

const bounds = (out: Out) => out.events.flatMap((event) => (event.type === 'quarantine-bounded' ? [event.height] : []));

/** Brings a replica in quarantine to height 5, above its bound of 4. */
function aboveBound(solo = quarantined(), answer: Partial<StandingMessage> = {}): Solo {
  solo.all(...answering([0, 1, 2], answer));
  for (const block of history(solo, 5)) solo.decide(block);
  return solo;
}

t.test('REC-1: nothing is pledged in quarantine, from the first step on', async (t) => {
  const quarantine = { nonce, abstained: { view: null, height: asHeight(0) } };
  const recovery = { log: null, guard: { view: asView(0), led: null, lock: null }, quarantine };
  const solo = new Solo({ recovery });
  t.equal(solo.decide(solo.block()).lock, null);
  solo.decide(solo.block());
  solo.all(...asking(1));
  t.strictSame([solo.view, solo.pledged, solo.core.explain().height], ['0', [], 2]);
  const first = new Solo({ self: 0, recovery });
  t.equal(first.step().lead, null);
  t.match(statusOf(first), { view: 0, active: false, voting: false });
  t.strictSame(first.connect().all({ type: 'transfer-leadership' }).events, []);
});

t.test('REC-1, PBFT-PP-9: a chain that was contradicted in quarantine had no votes, so the view goes on', async (t) => {
  for (const take of [catchUp, install]) {
    const solo = quarantined();
    enter(solo, 1);
    solo.all(...proposals(rivals(solo, 1, 1), 1));
    take(solo, history(solo, 4));
    solo.all({ type: 'readmitted', view: asView(0), height: asHeight(0) });
    t.strictSame([solo.view, solo.core.explain().height], ['1', 4]);
  }
});

t.test('REC-1: in quarantine nothing of a contradicted chain is waited for', async (t) => {
  const solo = quarantined();
  enter(solo, 1);
  const accepted = rivals(solo, 3, 1);
  solo.all(...proposals(accepted, 1));
  catchUp(solo, [solo.block({ bundles: accepted.flatMap(({ bundles }) => bundles) })]);
  solo.all({ type: 'readmitted', view: asView(0), height: asHeight(0) });
  t.strictSame([solo.core.explain().inFlight, leftAfter(solo, 3 * T), solo.pledged], [0, null, []]);
});

t.test('REC-1, PBFT-PP-3: in quarantine an invalid proposal is refused once', async (t) => {
  const solo = quarantined();
  const out = solo.all(...proposals([altered(solo.block(), { logRoot: other(1) })]));
  t.strictSame([codes(out).length, codes(solo.all()), solo.view], [1, [], '0']);
});

t.test(
  'REC-2: it asks the connected peers that have not answered, every other heartbeat, until its terms are fixed',
  async (t) => {
    const asked = (out: Out) => sentKinds(out, 'fetch-standing').map(({ to }) => to);
    const solo = quarantined();
    solo.all(...answering([0]), disconnected(1));
    t.strictSame([asked(solo.wait(150)), asked(solo.wait(50))], [[], [2]]);

    const five = quarantined(undefined, { n: 6, self: 5 });
    five.all(...answering([3]));
    aboveBound(five);
    t.strictSame(asked(five.wait(200)), []);
    t.strictSame(bounds(five.all(...answering([4]))), [], 'a late answer moves no bound');
  },
);

t.test('REC-2: a peer is answered once in a heartbeat, with its own request, and never from quarantine', async (t) => {
  const answers = (solo: Solo) => sentKinds(solo.hear(1, { kind: 'fetch-standing', epoch, nonce }), 'standing');
  const solo = replica({ now: 10 });
  solo.all(...asking(5, [1]));
  t.match(answers(solo), [{ to: 1, message: { asked: { sender: 1, message: { view: 5 } } } }]);
  solo.now += 99;
  t.equal(answers(solo).length, 0);
  solo.now += 1;
  t.equal(answers(solo).length, 1);
  t.equal(answers(quarantined()).length, 0);
});

t.test('REC-3: the bound rests on the highest proof in the first fresh answers of a quorum', async (t) => {
  for (const field of ['commit', 'prepared'] as const) {
    const solo = quarantined();
    const certificate = solo.certificate(field === 'commit' ? 'commit' : 'prepare', solo.block());
    const proving = (height: number) => ({ [field]: { ...certificate, height } });
    const tooFew = solo.all(
      ...answering([0], proving(7)),
      ...answering([0], proving(20)),
      ...answering([1], proving(3)),
      ...answering([2], { ...proving(30), nonce: other(8) }),
    );
    t.strictSame([bounds(tooFew), bounds(solo.all(...answering([2])))], [[], [11]]);
  }
  t.strictSame(bounds(quarantined({ view: null, height: asHeight(9) }).all(...answering())), [9]);
  t.strictSame(bounds(replica().all(...answering())), []);
});

t.test(
  'REC-4: a replica comes back only if it has a bound, and has decided and seen prepared a block above it',
  async (t) => {
    const comesBack = ({ by = [0, 1, 2], prepared = 5, decided = 5, lacksBlock = false }) => {
      const solo = quarantined();
      for (const block of history(solo, 5)) {
        const { height } = block.header;
        solo.all(...proposals([block]), ...(height <= prepared ? votes('prepare', block) : []));
        if (height <= decided) solo.all(...votes('commit', block));
      }
      if (lacksBlock) solo.all(...votes('commit', solo.block()));
      solo.all(...answering(by));
      return enter(solo, 1).readmit !== null;
    };
    t.ok(comesBack({}));
    for (const short of [
      { by: [0, 1] },
      { prepared: 4 },
      { prepared: 3 },
      { prepared: 0 },
      { decided: 4 },
      { lacksBlock: true },
    ])
      t.notOk(comesBack(short), JSON.stringify(short));
  },
);

t.test('REC-4, REC-5: it waits for a view that its key has not voted in, and asks its guard once', async (t) => {
  t.match(statusOf(aboveBound(quarantined(), { asked: said(3, viewChange(6)) })), { view: 6, active: false });
  t.match(statusOf(aboveBound(quarantined(), { asked: said(2, viewChange(6)) })), { view: 1, active: false });
  const solo = aboveBound(quarantined({ view: asView(2), height: asHeight(0) }));
  t.equal(enter(solo, 2).readmit, null);
  t.match(statusOf(solo), { view: 3, active: false });
  t.match(enter(solo, 4).readmit, { view: 2, height: 4, prepared: { height: 5 } });
  t.equal(solo.all().readmit, null);
  t.match(statusOf(solo), { view: 4, active: true, voting: false });
});

t.test('REC-4: in quarantine a prepared certificate counts also below a commit certificate', async (t) => {
  const solo = quarantined();
  solo.all(...answering());
  for (const block of history(solo, 4)) solo.decide(block);
  const last = solo.block();
  solo.all(...votes('commit', last));
  solo.all(...proposals([last]), ...votes('prepare', last));
  t.match(enter(solo, 1).readmit, { prepared: { height: 5 } });
});

t.test('REC-5: a replica that reports waiting for a later view is followed by one view', async (t) => {
  const solo = replica();
  const reports = (voting: boolean) => solo.hear(2, solo.status({ view: asView(2), active: false, voting }));
  reports(true);
  t.equal(suspectedAfter(solo, 9 * T, { alive: [0, 1] }), null, 'a replica that can vote waits for nobody');
  reports(false);
  t.equal(suspectedAfter(solo, 9 * T, { alive: [0, 1] }), 8 * T + 50);
  solo.all(...suspicions(solo, [0, 1]));
  t.equal(solo.view, '1?');
});

t.test(
  'REC-5, PBFT-CU-4: a readmitted replica votes from the base on, and above what is known to be decided',
  async (t) => {
    const readmitted = { type: 'readmitted', view: asView(0), height: asHeight(4) } as const;
    const following = () => {
      const solo = aboveBound();
      const blocks = history(solo, 2);
      solo.all(...proposals(blocks));
      enter(solo, 1, { prepared: solo.certificate('prepare', blocks[1]!) });
      const last = solo.block({ proposer: 1 });
      solo.all(...proposals([last], 1));
      return { solo, last };
    };
    const { solo, last } = following();
    solo.all(...votes('prepare', last, 1));
    const out = solo.all(readmitted);
    t.strictSame([solo.prepares(), solo.commits()], [['1/7', '1/8'], ['1/8']]);
    t.strictSame(out.lock, solo.certificate('prepare', last, 1), 'the lock has moved since the guard was asked');
    t.strictSame(eventsOf(out, 'readmitted'), [readmitted]);

    const late = following();
    late.solo.all(...votes('commit', { ...late.last, hash: other(1) }, 1));
    late.solo.all(readmitted);
    t.strictSame(late.solo.prepares(), []);

    const plain = aboveBound();
    enter(plain, 1);
    plain.all(...proposals([plain.block({ proposer: 1 })], 1));
    plain.all(readmitted);
    t.strictSame(plain.prepares(), ['1/6'], 'a view without a base');
  },
);

t.test('REC-5: back from quarantine, a replica votes from the base of its view on', async (t) => {
  for (const kind of ['prepared', 'commit'] as const) {
    const nonce = new Uint8Array(32);
    const quarantine = { nonce, abstained: { view: null, height: asHeight(0) } };
    const guard = { view: asView(0), led: null, lock: null };
    const solo = new Solo({ parameters: { window: 1 }, recovery: { log: null, guard, quarantine } }).connect();
    const standing = {
      kind: 'standing',
      epoch,
      nonce,
      commit: null,
      prepared: null,
      stable: null,
      asked: null,
    } as const;
    solo.all(...[0, 1, 2].map((id) => heard(id, standing)));
    for (let height = 1; height <= 5; height++) solo.decide(solo.block());
    const six = solo.block();
    const seven = solo.block();
    solo.all(heard(0, proposal(six)), heard(0, proposal(seven)));
    const holding = { [kind]: solo.certificate(kind === 'prepared' ? 'prepare' : 'commit', seven) };
    const entered = solo.hear(1, solo.newView(1, [holding]));
    const proposed = solo.hear(1, proposal(solo.block({ proposer: 1 }), 1));
    const { readmit } = join(join(entered, proposed), solo.wait(1_000));
    t.strictSame(solo.pledged, [], 'nothing before');
    solo.all({ type: 'readmitted', view: readmit!.view, height: readmit!.height });
    t.strictSame(solo.prepares(), kind === 'prepared' ? ['1/7', '1/8'] : ['1/8']);
  }
});

t.test('REC-9: its own signature stops a replica only beyond what it knows or has given up', async (t) => {
  const marked = (guard: Partial<CoreRecovery['guard']> = {}) => restart(replica(), { height: asHeight(2), ...guard });
  t.doesNotThrow(() => showOwnVote(marked(), 'prepare', 0, 2));
  t.throws(() => showOwnVote(marked(), 'prepare', 0, 3), /guard-behind/);
  t.throws(() => showOwnVote(marked(), 'commit', 0, 3), /guard-behind/);
  t.throws(() => showOwnVote(marked(), 'prepare', 1, 2), /guard-behind/);
  t.throws(() => showOwnRequest(marked(), 1), /guard-behind/);
  t.doesNotThrow(() => showOwnVote(marked({ abstained: asView(1) }), 'prepare', 1, 3));
  t.doesNotThrow(() => showOwnRequest(marked({ abstained: asView(1) }), 1));
  t.doesNotThrow(() => showOwnVote(quarantined(), 'prepare', 1, 3));
  t.doesNotThrow(() => showOwnRequest(quarantined(), 1));
});

t.test('REC-9: its own vote of a later view in its log does not stop a restart', async (t) => {
  const solo = replica();
  enter(solo, 1);
  const block = solo.block({ proposer: 1 });
  solo.all(...proposals([block], 1), ...votes('prepare', block, 1), ...votes('commit', block, 1, [0, 1]));
  t.equal(restart(solo, { view: asView(1) }).core.explain().height, 1);
});

t.test('REC-9: after a quarantine, its votes in the views that it gave up do not stop a replica', async (t) => {
  const back = () => {
    const solo = quarantined();
    solo.all({ type: 'readmitted', view: asView(1), height: asHeight(4) });
    return solo;
  };
  t.doesNotThrow(() => showOwnVote(back(), 'prepare', 1, 3));
  t.throws(() => showOwnVote(back(), 'prepare', 2, 3), /guard-behind/);
  t.doesNotThrow(() => showOwnRequest(back(), 2));
});

t.test('REC-9: its own signature in a view that it has never been in stops a replica', async (t) => {
  for (const by of [
    [0, 1, 2],
    [0, 1, 3],
  ]) {
    const solo = new Solo().connect();
    const block = solo.block();
    solo.hear(0, proposal(block));
    const newView = solo.newView(2, [{ prepared: solo.certificate('prepare', block, 1, by) }]);
    if (by.includes(solo.self)) t.throws(() => solo.hear(2, newView), InvariantViolation);
    else solo.hear(2, newView);
  }
});
