// The rules of the vote guard at their edges, without a file: what is refused, what is forgotten, and when a write is due.

import t from 'tap';
import { GuardRefusal } from '../../keys/errors.ts';
import { heightsMax } from '../../keys/guard/marks.ts';
import type { PledgeLayouts } from '../../keys/guard/pledges.ts';
import { type PledgeBatch, type PledgePayload, VoteGuard } from '../../keys/guard/rules.ts';
import { firstState, isSealed, lockBytesMax, sealed, withoutLog } from '../../keys/guard/sign-state.ts';
import { InvariantViolation } from '../../protocol/base/assert.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../../protocol/base/types.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import {
  A,
  B,
  chainId,
  checkpoint,
  checkpointSigningBytes,
  commit,
  epoch,
  newView,
  none,
  prepare,
  proposal,
  secret,
  start,
  viewChange,
} from '../support/guard-kit.ts';

const layouts: PledgeLayouts = {
  chainId,
  checkpointSigningBytes,
  frameSigningBytes: (kind, payload) => frameSigningBytes(chainId, kind, payload),
};
const owner = { publicKey: secret.publicKey, chainId };
const nextEpoch = asEpoch(1);
const upTo = (view: number, height: number) => ({ view: asView(view), height: asHeight(height) });
const appended = (term: number, match = 1): PledgePayload => ({
  pledge: { kind: 'appended', epoch, term: asView(term), match: asHeight(match) },
  payload: Buffer.from(`${term} ${match}`),
});
const voteFor = (term: number, candidate: number): PledgePayload => ({
  pledge: { kind: 'vote', epoch, term: asView(term), candidate: asReplicaId(candidate) },
  payload: Uint8Array.of(term, candidate),
});

/** Returns the code of the refusal, or 'ok'. */
function outcome(ask: () => unknown): string {
  try {
    ask();
    return 'ok';
  } catch (error) {
    if (error instanceof GuardRefusal) return error.code;
    throw error;
  }
}

/** A guard whose writes are durable at once. */
class Bench {
  readonly guard: VoteGuard;

  constructor(state = firstState(owner, epoch, false)) {
    this.guard = new VoteGuard(layouts, state);
    this.write();
  }

  /** Returns true if a write was due. */
  write(): boolean {
    if (!this.guard.isWriteDue) return false;
    this.guard.beginWrite();
    this.guard.written();
    return true;
  }

  /** Returns 'written', 'held' if no write was needed, or the code of the refusal. */
  change(ask: () => void): string {
    const code = outcome(ask);
    if (code !== 'ok') return code;
    return this.write() ? 'written' : 'held';
  }

  batch(batch: Partial<PledgeBatch>): string {
    return this.change(() => this.guard.remember({ pledges: [], lock: null, log: start, ...batch }));
  }

  remember(...pledges: PledgePayload[]): string {
    return this.batch({ pledges });
  }

  lead(view: number): string {
    return this.change(() => this.guard.lead(asView(view)));
  }

  sign({ pledge, payload }: PledgePayload): string {
    return outcome(() => this.guard.pledgeBytes(pledge, payload));
  }

  propose(view: number, height: number, hash = A): string {
    return outcome(() => this.guard.proposalBytes(proposal(view, height, hash)));
  }

  get marks(): string[] {
    return this.guard.state.marks.map(({ phase, height }) => `${phase} ${height}`);
  }
}

t.test('GRD-1: a pledge is signed only after a write that began behind its promise', async (t) => {
  const bench = new Bench();
  const [first, second] = [prepare(0, 1, A), prepare(0, 2, A)];
  bench.guard.remember({ pledges: [first], lock: null, log: start });
  bench.guard.beginWrite();
  bench.guard.remember({ pledges: [second], lock: null, log: start });
  t.equal(bench.sign(first), 'guard-not-promised');
  bench.guard.written();
  t.same([bench.sign(first), bench.sign(second)], ['ok', 'guard-not-promised']);
});

t.test('GRD-19: nothing is promised below the highest term, and only its first append is written', async (t) => {
  const bench = new Bench();
  t.equal(bench.remember(appended(2)), 'written');
  t.equal(bench.batch({ pledges: [appended(2, 2)], decided: asHeight(1) }), 'held');
  t.same(
    [1, 2, 3].map((match) => bench.sign(appended(2, match))),
    ['ok', 'ok', 'guard-not-promised'],
  );
  t.equal(bench.remember(appended(1)), 'guard-view-passed');
  t.equal(bench.remember(voteFor(1, 0)), 'guard-view-passed');
});

t.test('GRD-19: a key votes for one candidate in a term', async (t) => {
  const bench = new Bench();
  bench.remember(appended(1));
  t.same(
    [0, 0, 1].map((id) => bench.remember(voteFor(1, id))),
    ['written', 'held', 'guard-conflict'],
  );
  t.equal(bench.guard.state.request, null);
  t.equal(bench.sign({ ...voteFor(1, 0), pledge: voteFor(1, 1).pledge }), 'guard-not-promised');
});

t.test('GRD-12: no pledge is promised at or below the abstained view', async (t) => {
  for (const pledgeIn of [appended, (view: number) => viewChange(view, A), (view: number) => prepare(view, 1, A)]) {
    t.match(new Bench().remember(pledgeIn(0)), /written|held/, 'a new key abstains from no view');
    const bench = new Bench();
    bench.guard.abstain(upTo(2, 0));
    t.same(
      [1, 2, 3].map((view) => bench.remember(pledgeIn(view))),
      ['guard-view-burned', 'guard-view-burned', 'written'],
    );
  }
});

t.test('GRD-12: the abstained view and height only rise', async (t) => {
  const bench = new Bench();
  const after = (view: number, height: number) => {
    bench.guard.abstain(upTo(view, height));
    return bench.guard.state.abstained;
  };
  t.equal(bench.guard.state.burned, null);
  t.strictSame(after(0, 4), upTo(0, 4));
  t.equal(bench.guard.state.burned, 0);
  t.strictSame([after(2, 3), after(1, 8)], [upTo(2, 4), upTo(2, 8)]);
  t.equal(bench.remember(prepare(3, 8, A)), 'guard-height-passed');
  t.equal(bench.remember(checkpoint(8, A)), 'guard-height-passed');
  t.equal(bench.remember(prepare(3, 9, A), checkpoint(9, A)), 'written');
});

t.test('GEN-1: a number that the file cannot hold is a bug, and no refusal', async (t) => {
  const bench = new Bench();
  t.throws(() => bench.remember(appended(0.5)), InvariantViolation);
  t.throws(() => bench.remember(checkpoint(0.5, A)), InvariantViolation);
  t.throws(() => bench.guard.abstain(upTo(0.5, 1)), InvariantViolation);
  t.throws(() => bench.guard.abstain(upTo(1, 0.5)), InvariantViolation);
  t.throws(() => bench.guard.leadIfAllowed(asView(0.5), () => {}), InvariantViolation);
  const batch = { pledges: [appended(0.5)], lock: null, log: start };
  t.throws(() => bench.guard.rememberAllowed(batch, () => {}), InvariantViolation);
});

t.test('REC-1, REC-4: a readmitted key votes in the next view, and never asks for that view', async (t) => {
  const bench = new Bench(firstState(owner, epoch, true));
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

t.test('REC-4, GRD-9: a readmission keeps the mark of a view-change for a later view', async (t) => {
  for (const view of [3, 4]) {
    const bench = new Bench();
    bench.remember(viewChange(view, A));
    bench.change(() => bench.guard.readmit({ ...upTo(2, 5), lock: B }));
    t.equal(bench.remember(viewChange(view, A)), 'held');
  }
});

t.test('GRD-2: each phase holds its own hash', async (t) => {
  for (const pair of [
    [prepare(0, 1, A), commit(0, 1, B)],
    [commit(0, 1, A), prepare(0, 1, B)],
  ]) {
    const bench = new Bench();
    t.same([bench.remember(...pair), bench.remember(...pair)], ['written', 'held']);
  }
});

t.test('GRD-5: votes up to the decided height are forgotten and refused', async (t) => {
  const bench = new Bench();
  bench.remember(prepare(0, 1, A), prepare(0, 2, A), prepare(0, 3, A));
  t.same(
    [2, 2, 1].map((height) => bench.batch({ decided: asHeight(height) })),
    ['written', 'held', 'held'],
  );
  t.same(bench.marks, ['prepare 3']);
  t.equal(bench.remember(prepare(0, 2, B)), 'guard-height-passed');
  t.equal(bench.remember(prepare(1, 2, B), commit(1, 2, B)), 'written', 'the next view has its own floor');
});

t.test('GRD-3: a later view forgets the votes of the same batch, too', async (t) => {
  const bench = new Bench();
  bench.remember(prepare(0, 1, A), prepare(1, 2, A));
  t.same(bench.marks, ['prepare 2']);
});

t.test('GRD-5: the marks hold 128 heights, and then the lowest one goes', async (t) => {
  const bench = new Bench();
  bench.remember(...Array.from({ length: heightsMax }, (_, i) => prepare(0, heightsMax - i, A)));
  t.equal(bench.remember(prepare(0, 1, A)), 'held');
  bench.remember(prepare(0, heightsMax + 1, A));
  t.same(
    [1, 2].map((height) => bench.remember(prepare(0, height, A))),
    ['guard-height-passed', 'held'],
  );
});

t.test('GRD-5: the guard signs the 512 pledges that were promised last', async (t) => {
  const bench = new Bench();
  bench.remember(...Array.from({ length: 512 }, (_, i) => appended(1, i)));
  bench.remember(appended(1, 512));
  t.same(
    [0, 1].map((match) => bench.sign(appended(1, match))),
    ['guard-not-promised', 'ok'],
  );
});

t.test('GRD-8: a checkpoint below the highest one is promised only if it is held', async (t) => {
  const bench = new Bench();
  bench.remember(checkpoint(4, A), checkpoint(12, A));
  t.same(
    [4, 8, 12].map((height) => bench.remember(checkpoint(height, A))),
    ['held', 'guard-height-passed', 'held'],
  );
});

t.test('GRD-6: proposals rise, and a prepare of the led view agrees with them', async (t) => {
  const bench = new Bench();
  t.equal(bench.lead(1), 'written');
  t.same(
    [3, 5, 3].map((height) => bench.propose(1, height)),
    ['ok', 'ok', 'ok'],
  );
  t.equal(bench.lead(1), 'held');
  t.equal(bench.propose(1, 2), 'guard-height-passed');
  t.same(
    [2, 3, 4, 6].map((height) => bench.remember(prepare(1, height, A))),
    ['written', 'written', 'guard-height-passed', 'written'],
  );
  t.equal(bench.remember(prepare(1, 5, B)), 'guard-conflict');
  t.equal(bench.remember(prepare(2, 5, B)), 'written', 'a proposal binds in its own view only');
  t.equal(bench.propose(2, 6), 'guard-not-leading');
});

t.test('GRD-4, GRD-6: a lead ends the views below it', async (t) => {
  const bench = new Bench();
  bench.lead(1);
  bench.propose(1, 5);
  bench.lead(2);
  t.same([bench.lead(1), bench.propose(1, 6), bench.remember(commit(1, 5, A))], Array(3).fill('guard-view-passed'));
  t.same([bench.propose(2, 4, B), bench.propose(2, 5, B)], ['ok', 'ok']);
});

t.test('GRD-5, GRD-6: no prepare is promised at the height of a forgotten proposal', async (t) => {
  const bench = new Bench();
  bench.lead(0);
  for (let height = 1; height <= heightsMax + 1; height++) bench.propose(0, height);
  t.equal(bench.remember(prepare(0, 1, B)), 'guard-height-passed');
  t.equal(bench.propose(0, 2), 'ok');
});

t.test('GRD-17: a conflict of votes or proposals burns the view, and no other refusal does', async (t) => {
  const burnedBy = (act: (bench: Bench) => string) => {
    const bench = new Bench();
    bench.lead(1);
    bench.remember(newView(1, A), prepare(1, 1, A), commit(1, 1, A));
    bench.propose(1, 2);
    return [act(bench), bench.guard.state.burned];
  };
  t.same(
    burnedBy((bench) => bench.remember(prepare(1, 1, B))),
    ['guard-conflict', 1],
  );
  t.same(
    burnedBy((bench) => bench.remember(commit(1, 1, B))),
    ['guard-conflict', 1],
  );
  t.same(
    burnedBy((bench) => bench.propose(1, 1, B)),
    ['guard-conflict', 1],
  );
  t.same(
    burnedBy((bench) => bench.propose(1, 2, B)),
    ['guard-conflict', 1],
  );
  t.same(
    burnedBy((bench) => bench.remember(newView(1, B))),
    ['guard-conflict', null],
  );
  t.same(
    burnedBy((bench) => bench.remember(prepare(1, 0, B))),
    ['guard-height-passed', null],
  );
});

t.test('GRD-18, REC-6: a view-change outlives a lost log until something else is marked in its view', async (t) => {
  const after = (act: (bench: Bench) => unknown) => {
    const bench = new Bench();
    bench.remember(viewChange(3, A));
    act(bench);
    const { request, abstainedView } = withoutLog(bench.guard.content).marks;
    return [request, abstainedView];
  };
  t.same(
    after(() => {}),
    [A, 2],
  );
  t.same(
    after((bench) => bench.lead(3)),
    [null, 3],
  );
  t.same(
    after((bench) => bench.remember(prepare(3, 1, A))),
    [null, 3],
  );
  t.same(
    after((bench) => bench.remember(newView(3, B))),
    [null, 3],
  );
});

t.test('GRD-18: a view-change that the file cannot hold is refused', async (t) => {
  t.equal(new Bench().remember(viewChange(1, new Uint8Array(2 * lockBytesMax))), 'guard-lock-too-large');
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

t.test('GRD-1, GRD-13: a refused pledge is reported, and the other pledges and the lock are kept', async (t) => {
  const [late, good] = [prepare(0, 1, A), prepare(1, 1, A)];
  for (const lock of [null, B])
    for (const pledges of [[], [good], [late], [late, good], [good, late]]) {
      const bench = new Bench();
      bench.remember(viewChange(1, A));
      const refused: PledgePayload[] = [];
      const allowed = bench.guard.rememberAllowed({ pledges, lock, log: start }, (one) => refused.push(one));
      bench.write();
      t.same(
        [allowed, refused, bench.guard.state.lock, bench.sign(good) === 'ok'],
        [pledges.filter((one) => one === good), pledges.filter((one) => one === late), lock, pledges.includes(good)],
      );
    }
});

t.test('REC-1: in quarantine an empty batch passes, and a lock does not', async (t) => {
  const { guard } = new Bench(firstState(owner, epoch, true));
  const ask = (lock: Uint8Array | null) =>
    outcome(() => guard.rememberAllowed({ pledges: [], lock, log: start }, () => {}));
  t.same([ask(null), ask(A)], ['ok', 'guard-quarantined']);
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
    outcome(() => bench.guard.proposalBytes(next.pledge)),
    'guard-not-leading',
  );
  t.same(
    [bench.remember(old), bench.propose(1, 1), outcome(() => bench.guard.decidedBytes(old.pledge))],
    Array(3).fill('guard-wrong-epoch'),
  );
});

t.test('GRD-20: at each of the last 128 heights one block is called decided', async (t) => {
  const { guard } = new Bench();
  const say = (height: number, hash = A) => outcome(() => guard.decidedBytes(proposal(0, height, hash)));
  for (let height = 1; height <= heightsMax; height++) say(height);
  t.same([say(1, B), say(1, A)], ['guard-conflict', 'ok']);
  say(heightsMax + 1);
  t.equal(say(2, B), 'guard-conflict');
  t.equal(say(1, B), 'ok', 'the memory is bounded (PBFT-B-2)');
});

t.test('REC-20: a seal keeps the marks of its epoch, or begins a later epoch', async (t) => {
  const bench = new Bench();
  bench.remember(prepare(2, 1, A));
  t.notOk(isSealed(bench.guard.state));
  const same = new Bench(sealed(bench.guard.content, epoch));
  t.same(same.marks, ['prepare 1']);
  t.equal(same.remember(prepare(9, 2, A)), 'guard-view-burned');
  const { state } = new Bench(sealed(bench.guard.content, nextEpoch)).guard;
  t.same([state.epoch, state.marks, isSealed(state)], [1, [], true]);
});
