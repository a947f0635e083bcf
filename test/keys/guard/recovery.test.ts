// What the guard keeps after a loss: a quarantine, a lost log, the request for a view
// (docs/explain/adr/0006-amnesia.md).

import { copyFile, readFile, rename, rm } from 'node:fs/promises';
import t from 'tap';
import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { identityNotePathOf, pinOrCheckFileIdentity } from '../../../keys/guard/file-identity.ts';
import { type Guard, openGuard } from '../../../keys/guard/guard.ts';
import {
  contentBytesMax,
  decodeSignState,
  encodeSignState,
  initialSignState,
  isFrozen,
  lockBytesMax,
  stateAfterLogLoss,
  withFrozenEpoch,
} from '../../../keys/guard/sign-state.ts';
import {
  createQuarantinedSignState,
  inspectSignState,
  recordLogLoss,
  undoQuarantine,
} from '../../../keys/guard/sign-state-file.ts';
import { decodeSlotFile } from '../../../keys/guard/slots.ts';
import { asEpoch, asHeight, asView, type Hash } from '../../../protocol/base/types.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import { Bench, nextEpoch, outcome, stateWith, upTo, used, voteFor } from '../../support/guard-bench.ts';
import {
  A,
  B,
  chainId,
  checkpoint,
  commit,
  epoch,
  filled,
  freshGuard,
  newPath,
  newView,
  none,
  optionsFor,
  prepare,
  promise,
  promiseAndSign,
  proposal,
  reopened,
  secret,
  start,
  verifies,
  viewChange,
} from '../../support/guard-kit.ts';

t.setTimeout(0);

const owner = { publicKey: secret.publicKey, chainId };

t.test(
  'REC-1 REC-4: in quarantine a replica signs nothing binding, even after restarts, until it is readmitted',
  async (t) => {
    const path = newPath();
    const owner = { publicKey: optionsFor(path).secret.publicKey, chainId };
    t.ok(await createQuarantinedSignState(path, owner, asEpoch(0)));
    t.notOk(await createQuarantinedSignState(path, owner, asEpoch(0)), 'one that is there is never replaced');
    let guard = await openGuard(optionsFor(path));
    for (let round = 0; round < 2; round++) {
      t.ok(guard.state.quarantined);
      for (const pledge of [prepare(9, 99, A), commit(9, 99, A), checkpoint(64, A), viewChange(9, A)])
        await t.rejects(promise(guard, pledge), { code: 'guard-quarantined' });
      await t.rejects(guard.recordLead(asView(9)), { code: 'guard-quarantined' });
      t.throws(() => guard.signProposal(proposal(9, 99, A)), { code: 'guard-not-leading' });
      t.ok(verifies(frameSigningBytes(chainId, 'status', A), guard.signStatement('status', A)));
      await guard.abstain({ view: asView(2), height: asHeight(7) });
      guard = await reopened(guard, path);
    }
    t.match(guard.state.abstained, { view: 2, height: 7 }, 'what it learns meanwhile is kept');
    await t.rejects(inspectSignState(path, owner), { code: 'guard-locked' });
    const tooLarge = guard.readmit({ view: asView(9), height: asHeight(40), lock: new Uint8Array(1 << 16) });
    await t.rejects(tooLarge, { code: 'guard-lock-too-large' });
    t.ok(guard.state.quarantined, 'without its certificate it is not over');
    await guard.readmit({ view: asView(5), height: asHeight(40), lock: A });
    for (let round = 0; round < 2; round++) {
      t.notOk(guard.state.quarantined);
      t.strictSame(guard.state.lock, A, 'what its view-changes show is kept in the same write');
      await t.rejects(promise(guard, commit(5, 41, A)), { code: 'guard-view-burned' });
      await t.rejects(promise(guard, viewChange(5, A)), { code: 'guard-view-burned' });
      await t.rejects(
        promise(guard, viewChange(6, A)),
        { code: 'guard-conflict' },
        'one that was forgotten may be under way',
      );
      await t.rejects(promise(guard, prepare(6, 40, A)), { code: 'guard-height-passed' });
      guard = await reopened(guard, path);
    }
    await promiseAndSign(guard, prepare(6, 41, A));
    await promiseAndSign(guard, viewChange(7, A));
    await guard.close();
  },
);

t.test('REC-1, REC-4: a readmitted key votes in the next view, and never asks for that view', async (t) => {
  const bench = new Bench(initialSignState(owner, epoch, true));
  const readmit = (bytes: number) =>
    bench.change(() => bench.guard.readmit({ ...upTo(2, 5), lock: new Uint8Array(bytes) }));
  t.equal(readmit(lockBytesMax + 1), 'guard-lock-too-large');
  t.same([bench.remember(prepare(3, 6, A)), bench.lead(3)], ['guard-quarantined', 'guard-quarantined']);
  t.equal(readmit(lockBytesMax), 'written');
  t.has(bench.guard.state, { view: 3, abstained: upTo(2, 5) });
  t.equal(bench.remember(viewChange(3, A)), 'guard-conflict');
  t.equal(bench.remember(voteFor(3, 0)), 'guard-conflict');
  t.equal(bench.remember(prepare(3, 6, A)), 'written');
});

t.test('REC-1: in quarantine an empty batch passes, and a lock does not', async (t) => {
  const { guard } = new Bench(initialSignState(owner, epoch, true));
  const ask = (lock: Uint8Array | null) =>
    outcome(() => guard.recordAllowedPledges({ pledges: [], lock, log: start }, () => {}));
  t.same([ask(null), ask(A)], ['ok', 'guard-quarantined']);
});

t.test('REC-4, GRD-9: a readmission keeps the mark of a view-change for a later view', async (t) => {
  for (const view of [3, 4]) {
    const bench = new Bench();
    bench.remember(viewChange(view, A));
    bench.change(() => bench.guard.readmit({ ...upTo(2, 5), lock: B }));
    t.equal(bench.remember(viewChange(view, A)), 'held');
  }
});

t.test('REC-6: without its log a replica keeps its marks, and votes in no view that they name', async (t) => {
  const path = newPath();
  const owner = { publicKey: optionsFor(path).secret.publicKey, chainId };
  const order: string[] = [];
  await t.rejects(
    recordLogLoss([{ path, owner }], async () => void order.push('moved')),
    { code: 'guard-missing' },
  );
  let guard = await freshGuard(path);
  const log = { sequence: 9, hash: filled(9) };
  await guard.recordPledges({ pledges: [prepare(3, 8, A), checkpoint(8, A)], lock: A, log });
  await t.rejects(
    recordLogLoss([{ path, owner }], async () => void order.push('moved')),
    { code: 'guard-locked' },
  );
  t.strictSame(order, [], 'nothing is moved under a running replica, or without marks');
  await guard.close();
  await t.rejects(
    recordLogLoss([{ path, owner }], () => Promise.reject(new Error('disk'))),
    { message: 'disk' },
  );
  t.match(
    await inspectSignState(path, owner),
    { hasSigned: true, view: 3, floor: { sequence: 9 } },
    'the floor stands',
  );
  await recordLogLoss([{ path, owner }], async () => void order.push('moved'));
  t.strictSame(order, ['moved']);
  t.match(await inspectSignState(path, owner), { quarantined: false, floor: { sequence: 0 } });
  guard = await openGuard(optionsFor(path));
  t.ok(equalBytes(guard.state.lock ?? none, A), 'the certificate that a view change rests on');
  await t.rejects(promise(guard, prepare(3, 9, A)), { code: 'guard-view-burned' });
  await promiseAndSign(guard, viewChange(4, A));
  await promiseAndSign(guard, prepare(4, 8, A));
  await t.rejects(promise(guard, checkpoint(8, B)), { code: 'guard-conflict' });
  await guard.close();
});

t.test('REC-6: a lost log costs a key its view, unless the key has never signed', async (t) => {
  t.equal(stateAfterLogLoss(stateWith({})).marks.abstainedView, null);
  t.strictSame(
    used.map((state) => stateAfterLogLoss(state).marks.abstainedView),
    used.map(({ marks }) => marks.view),
  );
});

t.test('REC-12: a running quarantine can be undone, with exactly the memory that it replaced', async (t) => {
  const path = newPath();
  const owner = { publicKey: optionsFor(path).secret.publicKey, chainId };
  const position = { path, owner };
  let asides = 0;
  /** As `synod node repair --readmit` does it. */
  const readmit = async () => {
    const aside = `${path}.aside-${++asides}`;
    const digest = (await inspectSignState(path, owner))?.digest ?? null;
    await pinOrCheckFileIdentity(path);
    await rename(path, aside);
    await rename(identityNotePathOf(path), identityNotePathOf(aside));
    await createQuarantinedSignState(path, owner, asEpoch(0), digest);
    return aside;
  };
  let guard = await freshGuard(path);
  await promiseAndSign(guard, prepare(3, 8, A));
  await guard.recordPledges({ pledges: [commit(3, 8, A)], lock: A, log: { sequence: 9, hash: filled(9) } });
  await guard.close();
  t.notOk(await undoQuarantine(position, [path]), 'there is no quarantine');

  const aside = await readmit();
  const other = newPath();
  await (await freshGuard(other)).close();
  t.notOk(await undoQuarantine(position, [other, newPath()]), 'another memory of the same key, or none');
  guard = await openGuard(optionsFor(path));
  await guard.abstain({ view: asView(5), height: asHeight(20) });
  await t.rejects(undoQuarantine(position, [aside]), { code: 'guard-locked' }, 'while the replica runs');
  await guard.close();
  await copyFile(aside, other);
  await t.rejects(undoQuarantine(position, [other]), { code: 'guard-copied' }, 'it may be older than what was signed');
  guard = await openGuard(optionsFor(aside));
  await t.rejects(
    undoQuarantine(position, [aside]),
    { code: 'guard-locked' },
    'while a process signs by the earlier file',
  );
  await guard.close();
  t.ok(await undoQuarantine(position, [aside]));
  guard = await openGuard(optionsFor(path));
  t.match(guard.state, { quarantined: false, view: 3, abstained: { view: 3 }, floor: { sequence: 0 } });
  t.strictSame(guard.state.lock, A, 'what its view-changes show');
  await t.rejects(promise(guard, prepare(3, 9, A)), { code: 'guard-view-burned' }, 'the log was written on meanwhile');
  await promiseAndSign(guard, prepare(4, 9, A));
  await guard.close();
  t.notOk(await undoQuarantine(position, [aside]), 'once is enough');

  // The replica has signed since, so the first file stays outdated, whatever is lost next.
  const second = await readmit();
  t.notOk(await undoQuarantine(position, [aside]));
  guard = await openGuard(optionsFor(path));
  await guard.readmit({ view: asView(6), height: asHeight(40), lock: A });
  await guard.close();
  t.notOk(await undoQuarantine(position, [aside, second]), 'the quarantine has ended');
  await rm(path);
  await createQuarantinedSignState(path, owner, asEpoch(0));
  t.notOk(await undoQuarantine(position, [aside, second]), 'it has replaced nothing');
  await rm(path);
  await t.rejects(undoQuarantine(position, [aside, second]), { code: 'guard-missing' });
});

t.test('REC-12: the digest of the replaced memory ends with the quarantine', async (t) => {
  t.strictSame(decodeSignState(encodeSignState(stateWith({}, { replaced: A }))), stateWith({}));
});

t.test('REC-20: a freeze keeps the marks of its epoch, or begins a later epoch', async (t) => {
  const bench = new Bench();
  bench.remember(prepare(2, 1, A));
  t.notOk(isFrozen(bench.guard.state));
  const same = new Bench(withFrozenEpoch(bench.guard.content, epoch));
  t.same(same.marks, ['prepare 1']);
  t.equal(same.remember(prepare(9, 2, A)), 'guard-view-burned');
  const { state } = new Bench(withFrozenEpoch(bench.guard.content, nextEpoch)).guard;
  t.same([state.epoch, state.marks, isFrozen(state)], [1, [], true]);
});

async function stateAfterLoss(guard: Guard, path: string, owner: { publicKey: Bytes; chainId: Hash }) {
  await guard.close();
  await recordLogLoss([{ path, owner }], async () => {});
  const again = await openGuard(optionsFor(path));
  const { view, abstained } = again.state;
  await again.close();
  return { view, abstained: abstained.view };
}

t.test('GRD-18: the request for a view is kept until something else is marked there', async (t) => {
  const path = newPath();
  const owner = { publicKey: optionsFor(path).secret.publicKey, chainId };
  const payload = filled(7);
  let guard = await freshGuard(path);
  await promiseAndSign(guard, prepare(2, 8, A));
  t.equal(guard.state.request, null);
  const log = { sequence: 9, hash: filled(9) };
  await guard.recordPledges({ pledges: [viewChange(3, payload)], lock: A, log });
  guard = await reopened(guard, path);
  t.ok(equalBytes(guard.state.request ?? none, payload), 'across a restart');
  t.equal(decodeSlotFile(await readFile(path))?.content[0], 3, 'a layout that an earlier build refuses');
  await guard.close();
  await recordLogLoss([{ path, owner }], async () => {});
  guard = await openGuard(optionsFor(path));
  t.match(guard.state, { view: 3, abstained: { view: 2 } }, 'nothing that the request says rests on a log (REC-6)');
  await promiseAndSign(guard, viewChange(3, payload));
  await t.rejects(promise(guard, viewChange(3, A)), { code: 'guard-conflict' });
  t.ok(equalBytes(guard.state.request ?? none, payload));
  await t.rejects(
    guard.recordPledges({ pledges: [viewChange(4, new Uint8Array(contentBytesMax))], lock: null, log }),
    { code: 'guard-lock-too-large' },
    'more than the certificates of 128 replicas',
  );
  t.match(guard.state, { view: 3 }, 'nothing has changed');
  await promiseAndSign(guard, prepare(3, 9, A));
  t.equal(guard.state.request, null, 'a vote');
  await promiseAndSign(guard, viewChange(4, payload));
  await promise(guard, newView(4, A));
  t.equal(guard.state.request, null, 'a new-view');
  await promiseAndSign(guard, viewChange(5, payload));
  await guard.recordLead(asView(5));
  t.equal(guard.state.request, null, 'a lead');
  await promise(guard, viewChange(6, payload), prepare(7, 9, A));
  t.equal(guard.state.request, null, 'a later view');
  t.strictSame(await stateAfterLoss(guard, path, owner), { view: 7, abstained: 7 }, 'with votes the view is given up');
});
