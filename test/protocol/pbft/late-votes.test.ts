// Tests PBFT votes and certificates that arrive late, twice, or for another block. These cases catch incomplete conditions. rules.test.ts
// tests the limits of the rules themselves.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import { baseOf } from '../../../protocol/pbft/new-view.ts';
import { epoch, heard, join, proposal, Solo, said, sentKinds, T, viewChange, vote } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test(
  'PBFT-C-1, PBFT-VC-2: a lower block that is prepared later does not replace the highest certificate',
  async (t) => {
    const solo = new Solo().connect();
    const [one, two] = [solo.block(), solo.block()];
    solo.all(heard(0, proposal(one)), heard(0, proposal(two)));
    t.equal(solo.hear(1, vote('prepare', two)).lock?.height, 2);
    t.equal(solo.hear(1, vote('prepare', one)).lock, null);
    t.strictSame(solo.commits(), ['0/2', '0/1'], 'both are committed');
    solo.wait(T + 50, { alive: [1, 2] });
    t.equal(solo.pledgesOf('view-change')[0]?.prepared?.height, 2);
  },
);

t.test('PBFT-C-1: a block committed in one view is committed again in the next', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  solo.hear(1, solo.newView(1, [{ prepared: solo.certificate('prepare', block) }]));
  solo.all(...[1, 2].map((id) => heard(id, vote('prepare', block, 1))));
  t.strictSame(solo.commits(), ['0/1', '1/1']);
});

t.test('PBFT-C-2, PBFT-PP-9: a commit certificate decides its own block, not the one accepted there', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  const rival = new Solo().block({ time: block.header.time + 1 });
  solo.hear(0, proposal(block));
  const certified = solo.all(...[0, 1, 2].map((id) => heard(id, vote('commit', rival))));
  t.strictSame(certified.deliver, []);
  const { deliver } = solo.hear(1, { kind: 'block-data', block: rival });
  t.ok(deliver.length === 1 && equalBytes(deliver[0]!.block.hash, rival.hash));
  t.equal(solo.view, '1?', 'it has voted for another one in this view');
  solo.hear(1, solo.newView(1));
  t.equal(solo.view, '1', 'and not in the next one');
});

t.test('PBFT-NV-1: a repeated new-view does not restart the view', async (t) => {
  const solo = new Solo().connect();
  const opening = solo.newView(1);
  solo.hear(1, opening);
  const block = solo.block({ proposer: 1 });
  solo.hear(1, proposal(block, 1));
  solo.hear(1, opening);
  solo.hear(2, vote('prepare', block, 1));
  t.strictSame(solo.commits(), ['1/1'], 'the votes from before it count');
});

t.test("PBFT-PP-1: a primary proposes nothing in the others' next view", async (t) => {
  const solo = new Solo({ self: 0 }).connect();
  const first = solo.all({ type: 'bundle', bundle: solo.client.bundle([new Uint8Array(1)]) });
  t.equal(sentKinds(first, 'pre-prepare').length, 1);
  const viewChanges = [1, 2, 3].map((id) => said(id, viewChange(1)));
  solo.hear(1, { kind: 'new-view', epoch, view: asView(1), viewChanges });
  const second = solo.all({ type: 'bundle', bundle: solo.client.bundle([new Uint8Array(2)]) });
  t.strictSame([solo.view, sentKinds(second, 'pre-prepare')], ['1', []]);
});

t.test('PBFT-NV-2: of two certificates for one place, the commit certificate is the base, in any order', async (t) => {
  const solo = new Solo();
  const block = solo.block();
  const prepared = solo.certificate('prepare', block);
  const commit = solo.certificate('commit', block);
  for (const holding of [[{ prepared }, { commit }], [{ commit }, { prepared }], [{ commit, prepared }]])
    t.equal(baseOf(solo.newView(1, holding))?.kind, 'decided');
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
    const [six, seven] = [solo.block(), solo.block()];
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
