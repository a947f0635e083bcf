// The guard signs only what is durable: across writes that wait or fail, new epochs, and processes that are killed.
// Suite: long, every Node, no build.

import { closeSync, readdirSync, readlinkSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { inspect } from 'node:util';
import t from 'tap';
import { equalBytes, fromHex, toHex } from '../../../crypto/bytes.ts';
import { GuardError, GuardRefusal } from '../../../keys/errors.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import type { PledgePayload } from '../../../keys/guard/rules.ts';
import { FROZEN_VIEW, lockBytesMax } from '../../../keys/guard/sign-state.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHeight, asView } from '../../../protocol/base/types.ts';
import { bundleSigningBytes } from '../../../protocol/chain/bundle.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import type { ReplicaPledge } from '../../../protocol/wire/replica-messages.ts';
import { Bench, guardInMemory, nextEpoch, outcome, upTo } from '../../support/guard-bench.ts';
import {
  A,
  assertNoSecret,
  B,
  chainId,
  checkpoint,
  commit,
  filled,
  freshGuard,
  guardChild,
  newPath,
  none,
  optionsFor,
  prepare,
  promise,
  promiseAndSign,
  proposal,
  rejection,
  reopened,
  sign,
  start,
  verifies,
  viewChange,
} from '../../support/guard-kit.ts';

t.setTimeout(0);

t.test(
  'GRD-1: a pledge is signed only after that exact pledge is promised and durable; a batch is atomic',
  async (t) => {
    const path = newPath();
    let guard = await freshGuard(path);
    const one = prepare(0, 1, A);
    t.throws(() => sign(guard, one), { code: 'guard-not-promised' });
    const pending = promise(guard, one);
    t.throws(() => sign(guard, one), { code: 'guard-not-promised' }, 'not durable yet');
    await pending;
    const signature = sign(guard, one);
    t.ok(verifies(voteSigningBytes(chainId, { phase: 'prepare', ...one.pledge }), signature));
    t.ok(equalBytes(sign(guard, one), signature), 'the same pledge has the same signature');
    t.throws(() => sign(guard, prepare(0, 1, B)), { code: 'guard-not-promised' });
    t.throws(() => sign(guard, commit(0, 1, A)), { code: 'guard-not-promised' });

    const before = await readFile(path);
    const foreign = { ...prepare(0, 1, A), pledge: { ...prepare(0, 1, A).pledge, epoch: asEpoch(1) } };
    await t.rejects(promise(guard, prepare(0, 2, A), foreign), { code: 'guard-wrong-epoch' });
    t.throws(() => sign(guard, prepare(0, 2, A)), { code: 'guard-not-promised' });
    t.ok(equalBytes(before, await readFile(path)), 'nothing was written');
    await promise(guard, prepare(0, 2, B));
    const held = () => guard.state.marks.map(({ height, hash }) => `${height} ${toHex(hash).slice(0, 2)}`);
    t.strictSame(held(), ['1 aa', '2 bb']);

    const second = await readFile(path);
    await t.rejects(promise(guard, prepare(0, 3, A), prepare(0, 1, B)), { code: 'guard-conflict' });
    t.throws(() => sign(guard, prepare(0, 3, A)), { code: 'guard-not-promised' });
    t.ok(equalBytes(second, await readFile(path)), 'nothing was written');
    t.strictSame(held(), ['1 aa', '2 bb']);

    guard = await reopened(guard, path);
    t.throws(() => sign(guard, one), { code: 'guard-not-promised' }, 'promises are given again after a restart');
    const unchanged = await readFile(path);
    await promise(guard, one);
    t.ok(equalBytes(unchanged, await readFile(path)), 'a mark that is held needs no write');
    t.ok(equalBytes(sign(guard, one), signature));
    await promise(guard, prepare(0, 3, B));
    t.strictSame(held(), ['1 aa', '2 bb', '3 bb'], 'the position that the conflict came with was not taken');

    // Concurrent pledges share writes. Each waits for the write that contains it.
    const many = Array.from({ length: 20 }, (_, i) => prepare(0, 10 + i, A));
    const waits = many.map((pledge) => promise(guard, pledge));
    await Promise.all(waits);
    for (const pledge of many)
      t.ok(verifies(voteSigningBytes(chainId, { phase: 'prepare', ...pledge.pledge }), sign(guard, pledge)));
    guard = await reopened(guard, path);
    t.equal(guard.state.marks.length, 23);

    // In one batch, the votes of a view may precede the view-change that ends it. All are signed.
    const batch = [commit(0, 1, A), viewChange(1, A)];
    await promise(guard, ...batch);
    for (const pledge of batch) t.equal(sign(guard, pledge).length, 64);
    await t.rejects(promise(guard, viewChange(2, A), commit(1, 1, A)), { code: 'guard-view-passed' });
    t.equal(guard.state.view, 1);
    await guard.close();
  },
);

t.test('GRD-1: a pledge that arrives during a write is durable only after the next write', async (t) => {
  const guard = await freshGuard();
  for (let height = 1; height < 40; height += 2) {
    const first = promise(guard, prepare(0, height, A));
    // The first write has begun by now, and cannot carry the second pledge.
    await new Promise((resolve) => setImmediate(resolve));
    let isDurable = false;
    const second = promise(guard, prepare(0, height + 1, A)).then(() => {
      isDurable = true;
    });
    await first;
    if (!isDurable) t.throws(() => sign(guard, prepare(0, height + 1, A)), { code: 'guard-not-promised' });
    await second;
    t.equal(sign(guard, prepare(0, height + 1, A)).length, 64);
  }
  await guard.close();
});

t.test('GRD-1 and GRD-7: a process killed after its promise, before or after it signed, is bound by it', async (t) => {
  const path = newPath();
  const voter = guardChild(
    path,
    `await guard.recordPledges({ pledges: [{ pledge: prepare(4, 7, 0xaa), payload }], lock: null, log });
     console.log(Buffer.from(guard.sign(prepare(4, 7, 0xaa), payload)).toString('hex'));`,
  );
  const signature = await voter.line();
  await voter.end();
  let guard = await openGuard(optionsFor(path));
  await t.rejects(promise(guard, prepare(3, 7, B)), { code: 'guard-view-passed' });
  await t.rejects(promise(guard, prepare(4, 7, B)), { code: 'guard-conflict' });
  guard = await reopened(guard, path);
  t.equal(toHex(await promiseAndSign(guard, prepare(4, 7, A))), signature);
  await guard.close();

  const primary = guardChild(
    path,
    `await guard.recordLead(5);
     console.log(Buffer.from(guard.signProposal(prepare(5, 8, 0xaa))).toString('hex'));`,
  );
  t.ok(verifies(voteSigningBytes(chainId, { phase: 'prepare', ...proposal(5, 8, A) }), fromHex(await primary.line())!));
  await primary.end();
  guard = await openGuard(optionsFor(path));
  await t.rejects(promise(guard, prepare(5, 8, B)), { code: 'guard-view-burned' });
  await t.rejects(guard.recordLead(asView(5)), { code: 'guard-view-burned' });
  await guard.close();
});

t.test('GRD-1: a process killed at any moment of a stream of promises is bound by all it signed', async (t) => {
  const path = newPath();
  const signed = new Map<number, string>();
  let next = 1;
  for (let round = 0; round < 6; round++) {
    const first = next;
    const voter = guardChild(
      path,
      `for (let height = ${next}; ; height++) {
         const pledge = prepare(1, height, height % 251);
         await guard.recordPledges({ pledges: [{ pledge, payload }], lock: null, log });
         console.log(height + ' ' + Buffer.from(guard.sign(pledge, payload)).toString('hex'));
       }`,
    );
    for (let i = 0; i < 5 + 7 * round; i++) {
      const [height = '', signature = ''] = (await voter.line()).split(' ');
      signed.set(Number(height), signature);
      next = Number(height) + 1;
    }
    await voter.end();
    let guard = await openGuard(optionsFor(path));
    // The child may have continued after the last line that was read.
    next = Math.max(next, (guard.state.marks.at(-1)?.height ?? 0) + 1);
    const lowest = guard.state.marks[0]?.height ?? 0;
    const held = new Map(guard.state.marks.map(({ height, hash }) => [Number(height), toHex(hash)]));
    for (const [height, signature] of signed) {
      if (height < lowest) {
        await t.rejects(promise(guard, prepare(1, height, filled(0xff))), { code: 'guard-height-passed' });
        continue;
      }
      t.equal(held.get(height), toHex(filled(height % 251)));
      t.equal(toHex(await promiseAndSign(guard, prepare(1, height, filled(height % 251)))), signature);
    }
    // A conflict burns the view, so each check uses a new guard.
    for (const height of signed.keys()) {
      if (height < Math.max(first, lowest)) continue;
      guard = await reopened(guard, path);
      await t.rejects(promise(guard, prepare(1, height, filled(0xff))), { code: 'guard-conflict' });
    }
    await guard.close();
  }
});

t.test('GRD-1: the errors of the guard contain no secret', async (t) => {
  const guard = await freshGuard();
  const errors: unknown[] = [];
  const pledges: ReplicaPledge[] = [prepare(0, 1, A).pledge, checkpoint(1, A).pledge];
  for (const pledge of pledges) {
    try {
      guard.sign(pledge, none);
    } catch (error) {
      errors.push(error);
    }
  }
  errors.push(await rejection(openGuard(optionsFor(newPath()))));
  await guard.close();
  for (const error of errors) {
    t.ok(error instanceof GuardRefusal || error instanceof GuardError);
    assertNoSecret(t, inspect(error, { depth: 20, showHidden: true }));
  }
});

t.test('GRD-1: a pledge is signed only after a write that began behind its promise', async (t) => {
  const bench = new Bench();
  const first = prepare(0, 1, A);
  const second = prepare(0, 2, A);
  bench.guard.recordPledges({ pledges: [first], lock: null, log: start });
  bench.guard.beginWrite();
  bench.guard.recordPledges({ pledges: [second], lock: null, log: start });
  t.equal(bench.sign(first), 'guard-not-promised');
  bench.guard.onWriteDurable();
  t.same([bench.sign(first), bench.sign(second)], ['ok', 'guard-not-promised']);
});

t.test('GRD-1, GRD-13: a refused pledge is reported, and the other pledges and the lock are kept', async (t) => {
  const late = prepare(0, 1, A);
  const good = prepare(1, 1, A);
  for (const lock of [null, B])
    for (const pledges of [[], [good], [late], [late, good], [good, late]]) {
      const bench = new Bench();
      bench.remember(viewChange(1, A));
      const refused: PledgePayload[] = [];
      const allowed = bench.guard.recordAllowedPledges({ pledges, lock, log: start }, (one) => refused.push(one));
      bench.write();
      t.same(
        [allowed, refused, bench.guard.state.lock, bench.sign(good) === 'ok'],
        [pledges.filter((one) => one === good), pledges.filter((one) => one === late), lock, pledges.includes(good)],
      );
    }
});

t.test('GRD-1: the promises that come during a write share the next one', async (t) => {
  const { file, guard } = await guardInMemory(t);
  const writes = t.capture(file, 'write', async () => {});
  const pledges = [1, 2, 3].map((height) => prepare(0, height, A));
  await Promise.all(pledges.map((pledge) => promise(guard, pledge).then(() => sign(guard, pledge))));
  t.equal(writes().length, 2);
});

t.test('GRD-7: a view that was led is burned at the next start', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.recordLead(asView(3));
  guard.signProposal(proposal(3, 1, A));
  await promise(guard, prepare(3, 1, A));
  guard = await reopened(guard, path);
  t.match(guard.state, { led: 3, burned: 3, view: 3 });
  for (const view of [2, 3]) {
    await t.rejects(promise(guard, prepare(view, 1, A)), { code: 'guard-view-burned' });
    await t.rejects(promise(guard, commit(view, 9, A)), { code: 'guard-view-burned' });
    await t.rejects(guard.recordLead(asView(view)), { code: 'guard-view-burned' });
    t.throws(() => guard.signProposal(proposal(view, 2, B)), { code: 'guard-view-burned' });
  }
  await promiseAndSign(guard, viewChange(4, A));
  await promiseAndSign(guard, prepare(4, 1, B));
  guard = await reopened(guard, path);
  t.equal(guard.state.burned, 3, 'for ever');
  await promiseAndSign(guard, commit(4, 1, B));
  await guard.close();
});

t.test('GRD-10: marks belong to one key, one chain and one epoch', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.recordPledges({ pledges: [prepare(5, 1, A), checkpoint(64, A)], lock: A, log: start });
  await guard.recordLead(asView(5));
  const wrong = { ...prepare(5, 1, A), pledge: { ...prepare(5, 1, A).pledge, epoch: asEpoch(1) } };
  await t.rejects(promise(guard, wrong), { code: 'guard-wrong-epoch' });
  t.throws(() => guard.signProposal({ ...proposal(5, 1, A), epoch: asEpoch(1) }), { code: 'guard-wrong-epoch' });
  await guard.close();
  await t.rejects(openGuard(optionsFor(path, { secret: SecretKey.generate() })), { code: 'guard-wrong-owner' });
  await t.rejects(openGuard(optionsFor(path, { chainId: A })), { code: 'guard-wrong-owner' });
  guard = await openGuard(optionsFor(path, { epoch: asEpoch(2) }));
  t.match(guard.state, { epoch: 2, view: 0, led: null, burned: null, lock: null, marks: [] });
  await t.rejects(
    guard.recordLead(asView(0)).then(() => promise(guard, prepare(0, 1, A))),
    { code: 'guard-wrong-epoch' },
  );
  const again = { pledge: { ...checkpoint(64, B).pledge, epoch: asEpoch(2) }, payload: none };
  await t.rejects(promise(guard, again), { code: 'guard-conflict' }, 'heights go on');
  await guard.close();
  await t.rejects(openGuard(optionsFor(path, { epoch: asEpoch(1) })), { code: 'guard-epoch-passed' });
  guard = await openGuard(optionsFor(path, { epoch: null }));
  t.equal(guard.state.epoch, 2, "the file's own, where the log is still to say which");
  await guard.close();
});

t.test('GRD-10, REC-20: after a frozen epoch, the key signs the checkpoint at which a recovery begins', async (t) => {
  const guard = await freshGuard(newPath());
  await guard.recordPledges({ pledges: [checkpoint(64, A)], lock: null, log: start });
  await guard.abstain({ view: FROZEN_VIEW, height: asHeight(0) });
  guard.beginEpoch(asEpoch(1));

  const inEpoch1 = (digest: typeof A) => ({
    pledge: { ...checkpoint(64, digest).pledge, epoch: asEpoch(1) },
    payload: none,
  });
  await t.resolves(promise(guard, inEpoch1(B)));
  await t.rejects(promise(guard, inEpoch1(A)), { code: 'guard-conflict' }, 'but only one');
  await t.rejects(promise(guard, checkpoint(64, B)), { code: 'guard-wrong-epoch' });
  await guard.close();
});

t.test('GRD-10: a guard that enters the next epoch equals a guard that was opened in that epoch', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.recordLead(asView(3));
  guard.signProposal(proposal(3, 1, A));
  await guard.recordPledges({ pledges: [prepare(5, 1, A), checkpoint(64, A)], lock: A, log: start });
  t.throws(() => guard.beginEpoch(asEpoch(0)), { code: 'guard-epoch-passed' }, 'the same one');
  guard.beginEpoch(asEpoch(2));
  t.match(guard.state, { epoch: 2, view: 0, led: null, burned: null, lock: null, marks: [] });
  t.throws(
    () => guard.sign(prepare(5, 1, A).pledge, none),
    { code: 'guard-not-promised' },
    'what was promised is forgotten',
  );
  const { state } = guard;
  t.throws(() => guard.beginEpoch(asEpoch(1)), { code: 'guard-epoch-passed' });
  const again = { pledge: { ...checkpoint(64, B).pledge, epoch: asEpoch(2) }, payload: none };
  await t.rejects(promise(guard, again), { code: 'guard-conflict' }, 'heights go on');
  await guard.recordLead(asView(0));
  guard.signProposal({ ...proposal(0, 1, B), epoch: asEpoch(2) });
  await guard.close();
  // A guard that reopens the file finds the same state.
  guard = await openGuard(optionsFor(path, { epoch: null }));
  t.strictSame({ ...guard.state, burned: null, led: null }, state, 'durable');
  await guard.close();
});

t.test('GRD-10, GRD-12: the next epoch inherits the abstention, but no lead', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.abstain({ view: asView(1), height: asHeight(50) });
  await guard.recordLead(asView(2));
  guard.signProposal(proposal(2, 51, A));
  const next = asEpoch(1);
  const inNext = (height: number) => ({ pledge: { ...prepare(2, height, A).pledge, epoch: next }, payload: none });
  const isLike = async (message: string) => {
    await t.rejects(promise(guard, inNext(50)), { code: 'guard-height-passed' }, message);
    const led = { ...proposal(2, 51, A), epoch: next };
    t.throws(() => guard.signProposal(led), { code: 'guard-not-leading' }, message);
  };
  guard.beginEpoch(next);
  await isLike('the guard that goes on');
  await promise(guard, inNext(51));
  guard = await reopened(guard, path, { epoch: next });
  await isLike('one that is opened there');
  await guard.close();
});

t.test('GRD-10: a guard can report its state for a later epoch before it enters that epoch', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.abstain({ view: asView(1), height: asHeight(2) });
  await guard.recordLead(asView(3));
  guard.signProposal(proposal(3, 3, A));
  const promised = prepare(5, 3, A);
  await guard.recordPledges({ pledges: [promised, checkpoint(64, A)], lock: A, log: start });
  const { state } = guard;
  t.throws(() => guard.previewStateIn(asEpoch(0)), { name: 'GuardError', code: 'guard-epoch-passed' }, 'the same one');
  const foreseen = guard.previewStateIn(asEpoch(2));
  t.strictSame(guard.state, state, 'nothing has changed');
  const signedBytes = voteSigningBytes(chainId, { phase: 'prepare', ...promised.pledge });
  t.ok(verifies(signedBytes, sign(guard, promised)), 'and what was promised is signed');
  guard.beginEpoch(asEpoch(2));
  t.strictSame(guard.state, foreseen);
  for (const passed of [0, 1, 2])
    t.throws(() => guard.previewStateIn(asEpoch(passed)), { name: 'GuardError', code: 'guard-epoch-passed' });
  t.strictSame(guard.state, foreseen);
  await guard.close();
  // The query does not change the epoch: the file is still of the previous one.
  guard = await openGuard(optionsFor(path));
  t.strictSame(guard.previewStateIn(asEpoch(2)), foreseen);
  await guard.close();
});

t.test('GRD-10: a promise or a lead of one epoch means nothing in another', async (t) => {
  const bench = new Bench();
  const old = prepare(1, 1, A);
  const next = { pledge: { ...old.pledge, epoch: nextEpoch }, payload: none };
  bench.guard.abstain(upTo(0, 0));
  bench.lead(1);
  bench.remember(old);
  t.equal(bench.sign(next), 'guard-not-promised');
  t.equal(
    bench.change(() => bench.guard.beginEpoch(nextEpoch)),
    'written',
  );
  t.equal(bench.guard.state.burned, null);
  t.equal(bench.sign(old), 'guard-not-promised');
  t.equal(
    outcome(() => bench.guard.authorizeProposal(next.pledge)),
    'guard-not-leading',
  );
  t.same(
    [bench.remember(old), bench.propose(1, 1), outcome(() => bench.guard.authorizeDecision(old.pledge))],
    Array(3).fill('guard-wrong-epoch'),
  );
});

t.test('GRD-11: a statement does not restrict later signatures', async (t) => {
  const guard = await freshGuard();
  t.ok(verifies(frameSigningBytes(chainId, 'status', A), guard.signStatement('status', A)));
  for (const kind of ['prepare', 'commit', 'checkpoint', 'view-change', 'new-view', 'pre-prepare', 'submit']) {
    t.throws(() => guard.signStatement(kind, A), { code: 'guard-binding-kind' });
  }
  for (const kind of ['', 'toString', 'approve'])
    t.throws(() => guard.signStatement(kind, A), { code: 'guard-unknown-kind' });
  await guard.close();
  const position = { phase: 'commit', ...proposal(0, 1, A) } as const;
  for (const bytes of [voteSigningBytes(chainId, position), bundleSigningBytes(chainId, A)]) {
    const odd = await openGuard(optionsFor(newPath(), { create: true, frameSigningBytes: () => bytes }));
    t.throws(() => odd.signStatement('status', A), { code: 'guard-binding-kind' }, 'whatever it is called');
    await t.rejects(promise(odd, viewChange(1, A)), { code: 'guard-binding-kind' });
    await odd.close();
  }
});

t.test('GRD-13: the lock and the floor of the log are kept with the marks', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  const log = { sequence: 9, hash: filled(9) };
  const lock = new Uint8Array(lockBytesMax).fill(7);
  await guard.recordPledges({ pledges: [prepare(0, 1, A)], lock, log });
  await guard.recordPledges({ pledges: [prepare(0, 2, A)], lock: null, log });
  for (const wrong of [start, { sequence: 9, hash: filled(8) }, { sequence: 8, hash: filled(9) }]) {
    await t.rejects(guard.recordPledges({ pledges: [prepare(0, 3, A)], lock: null, log: wrong }), {
      code: 'guard-log-behind',
    });
  }
  const tooLong = new Uint8Array(lockBytesMax + 1);
  await t.rejects(guard.recordPledges({ pledges: [], lock: tooLong, log }), { code: 'guard-lock-too-large' });
  await t.rejects(guard.recordPledges({ pledges: [], lock: null, log: { sequence: 10, hash: none } }), {
    name: 'InvariantViolation',
  });
  guard = await reopened(guard, path);
  t.strictSame([guard.state.floor.sequence, toHex(guard.state.floor.hash)], [9, toHex(log.hash)]);
  t.ok(equalBytes(guard.state.lock ?? none, lock));
  await guard.recordPledges({ pledges: [], lock: A, log });
  await guard.resetFloor(start);
  guard = await reopened(guard, path);
  t.ok(equalBytes(guard.state.lock ?? none, A));
  t.equal(guard.state.floor.sequence, 0);
  await promiseAndSign(guard, prepare(0, 3, A));
  await guard.close();
});

t.test('GRD-13: a lock is written if it differs from the last one', async (t) => {
  const bench = new Bench();
  t.same(
    [A, A, B, null].map((lock) => bench.batch({ lock })),
    ['written', 'held', 'written', 'held'],
  );
  t.same(bench.guard.state.lock, B);
  t.equal(bench.batch({ lock: new Uint8Array(lockBytesMax) }), 'written');
  t.equal(bench.batch({ lock: new Uint8Array(lockBytesMax + 1) }), 'guard-lock-too-large');
});

t.test('GRD-13: a log below the floor, or with another hash there, is refused', async (t) => {
  const bench = new Bench();
  const at = (sequence: number, hash = A) => bench.batch({ log: { sequence, hash } });
  t.same([at(2), at(2), at(2, B), at(1)], ['written', 'held', 'guard-log-behind', 'guard-log-behind']);
});

/** Closes a file's descriptor without its owner's knowledge, so that the next write fails. */
function closeUnder(path: string): void {
  for (const name of readdirSync('/proc/self/fd')) {
    const fd = Number(name);
    try {
      if (readlinkSync(`/proc/self/fd/${name}`) === path) closeSync(fd);
    } catch {
      // The descriptor of the listing itself is gone.
    }
  }
}

t.test('GRD-14: after a failed write nothing is signed, until the process starts again', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await promise(guard, prepare(0, 1, A));
  const first = promise(guard, prepare(0, 2, A));
  await first;
  closeUnder(path);
  const writing = promise(guard, prepare(0, 3, A));
  const waiting = promise(guard, prepare(0, 4, A));
  await t.rejects(writing, { code: 'guard-poisoned' });
  await t.rejects(waiting, { code: 'guard-poisoned' });
  t.throws(() => sign(guard, prepare(0, 1, A)), { code: 'guard-poisoned' });
  t.throws(() => guard.signStatement('status', A), { code: 'guard-poisoned' });
  t.throws(() => guard.signProposal(proposal(0, 9, A)), { code: 'guard-poisoned' });
  await t.rejects(promise(guard, prepare(0, 1, A)), { code: 'guard-poisoned' });
  await t.rejects(guard.recordLead(asView(1)), { code: 'guard-poisoned' });
  await t.rejects(guard.close(), { code: 'EBADF' });
  guard = await openGuard(optionsFor(path));
  await promiseAndSign(guard, prepare(0, 2, A));
  await guard.close();
  await guard.close();
  t.throws(() => guard.signStatement('status', A), { code: 'guard-closed' });
  await t.rejects(promise(guard, prepare(0, 1, A)), { code: 'guard-closed' });
});

t.test('GRD-14: after a failed write every call names the failure', async (t) => {
  const { file, guard } = await guardInMemory(t);
  const cause = new Error('the disk is gone');
  file.write = () => Promise.reject(cause);
  for (const height of [1, 2])
    await t.rejects(promise(guard, prepare(0, height, A)), { code: 'guard-poisoned', cause });
});
