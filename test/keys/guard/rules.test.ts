// The rules of the guard: what it refuses, and what it forgets. A model searches for forbidden signatures.

import { readFile, rm, writeFile } from 'node:fs/promises';
import t from 'tap';
import { ascii, type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { GuardRefusal } from '../../../keys/errors.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import { checkpointsMax, heightsMax } from '../../../keys/guard/marks.ts';
import type { GuardState, PledgePayload, ProposalPosition } from '../../../keys/guard/rules.ts';
import { lockBytesMax, stateAfterLogLoss } from '../../../keys/guard/sign-state.ts';
import { FILE_BYTES } from '../../../keys/guard/slots.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asHeight, asView, type Hash } from '../../../protocol/base/types.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import type { Vote } from '../../../protocol/wire/replica-messages.ts';
import { Bench, outcome, upTo, voteFor } from '../../support/guard-bench.ts';
import {
  A,
  B,
  chainId,
  checkpoint,
  checkpointSigningBytes,
  commit,
  epoch,
  freshGuard,
  newPath,
  newView,
  optionsFor,
  prepare,
  promise,
  promiseAndSign,
  proposal,
  reopened,
  sign,
  start,
  verifies,
  viewChange,
  vote,
} from '../../support/guard-kit.ts';
import { fc } from '../../support/property.ts';

t.setTimeout(0);

const appended = (term: number, match = 1): PledgePayload => ({
  pledge: { kind: 'appended', epoch, term: asView(term), match: asHeight(match) },
  payload: Buffer.from(`${term} ${match}`),
});

t.test('GRD-2: at one view, height and phase a key signs one hash', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  for (const at of [prepare, commit]) {
    await promiseAndSign(guard, at(3, 7, A));
    await t.rejects(promise(guard, at(3, 7, B)), { code: 'guard-conflict' });
    guard = await reopened(guard, path);
  }
  for (const at of [prepare, commit]) {
    await t.rejects(promise(guard, at(3, 7, B)), { code: 'guard-conflict' }, 'after a restart');
    guard = await reopened(guard, path);
    await promiseAndSign(guard, at(3, 7, A));
    guard = await reopened(guard, path);
  }
  await promise(guard, prepare(3, 9, A));
  await promise(guard, commit(3, 9, B), commit(3, 8, B));
  guard = await reopened(guard, path);
  t.strictSame(
    guard.state.marks.map(({ phase, view, height, hash }) => `${phase} ${view} ${height} ${toHex(hash).slice(0, 2)}`),
    ['prepare 3 7 aa', 'commit 3 7 aa', 'commit 3 8 bb', 'prepare 3 9 aa', 'commit 3 9 bb'],
  );
  await guard.close();
});

/** Returns the position and the content of a pledge, as peers see them. */
function positionOf({ pledge, payload }: PledgePayload): [string, Bytes] {
  switch (pledge.kind) {
    case 'prepare':
    case 'commit':
      return [`${pledge.kind} ${pledge.view} ${pledge.height}`, pledge.hash];
    case 'checkpoint':
      return [`${pledge.kind} ${pledge.height}`, pledge.hash];
    default:
      if ('view' in pledge) return [`${pledge.kind} ${pledge.view}`, payload];
      return [`${pledge.kind} ${'ballot' in pledge ? pledge.ballot : pledge.term}`, payload];
  }
}

/** Null if the call was not refused. */
function refusable(attempt: () => void): GuardRefusal | null {
  try {
    attempt();
    return null;
  } catch (error) {
    if (!(error instanceof GuardRefusal)) throw error;
    return error;
  }
}

async function settled(promise: Promise<void>): Promise<GuardRefusal | null> {
  try {
    await promise;
    return null;
  } catch (error) {
    if (!(error instanceof GuardRefusal)) throw error;
    return error;
  }
}

type VoteCode =
  'none' | 'guard-conflict' | 'guard-height-passed' | 'guard-not-leading' | `guard-view-${'burned' | 'passed'}`;

function same(what: string, got: unknown, expected: unknown): void {
  if (got !== expected) throw new Error(`${what}: ${got}, not ${expected}`);
}

/**
 * A model of GRD-2, GRD-4, GRD-6, GRD-7 and GRD-17 for a guard that forgets no height.
 * Predicts refused votes and their codes.
 */
class VoteModel {
  /** How often a conflict burned a view that was not burned yet. */
  burns = 0;
  /** How many prepares below the lowest proposal of their view were promised. */
  bases = 0;
  #view = 0;
  #led = -1;
  #burned = -1;
  /** By phase and height, of `#view`. */
  #votes = new Map<string, Hash>();
  /** The view led by this incarnation, and what it proposed there. */
  #leads = -1;
  #proposed = new Map<number, Hash>();

  constructor(state: GuardState) {
    this.read(state);
  }

  /** Takes the state that a power cut left from a newly opened guard. */
  read(state: GuardState): void {
    this.#view = state.view;
    this.#led = state.led ?? -1;
    this.#votes = new Map(state.marks.map(({ phase, height, hash }) => [`${phase} ${height}`, hash]));
    this.restart();
  }

  restart(): void {
    this.#burned = this.#led;
    this.#leads = -1;
    this.#proposed = new Map();
  }

  assertLike({ view, burned, led, marks }: GuardState): void {
    same('view', view, this.#view);
    same('led', led ?? -1, this.#led);
    same('burned', burned ?? -1, this.#burned);
    same('votes', marks.length, this.#votes.size);
  }

  remember(pledges: readonly PledgePayload[], refusal: GuardRefusal | null): void {
    // This model covers only refusals of votes.
    if (['checkpoint', 'view-change', 'new-view'].includes(String(refusal?.fields.kind))) return;
    const before = { view: this.#view, votes: new Map(this.#votes), bases: this.bases };
    let code: VoteCode = 'none';
    for (const { pledge } of pledges) {
      if (pledge.kind === 'checkpoint' || 'ballot' in pledge || 'term' in pledge) continue;
      if (pledge.kind === 'prepare' || pledge.kind === 'commit') code = this.#vote(pledge);
      else this.#raise(pledge.view);
      if (code === 'none') continue;
      this.#view = before.view;
      this.#votes = before.votes;
      this.bases = before.bases;
      this.#burnIf(code, pledge.view);
      break;
    }
    same('promise', refusal?.code ?? 'none', code);
  }

  lead(view: number, refusal: GuardRefusal | null): void {
    const code = this.#votable(view);
    same('lead', refusal?.code ?? 'none', code);
    if (code !== 'none') return;
    this.#raise(view);
    this.#led = view;
    if (this.#leads !== view) this.#proposed = new Map();
    this.#leads = view;
  }

  propose({ view, height, hash }: ProposalPosition, refusal: GuardRefusal | null): void {
    let code = this.#votable(view);
    if (code === 'none' && view !== this.#leads) code = 'guard-not-leading';
    if (code === 'none' && this.#contradicts('prepare', view, height, hash)) code = 'guard-conflict';
    if (code === 'none') code = this.#agrees(height, hash);
    const isNew = !this.#proposed.has(height);
    if (code === 'none' && isNew && height < Math.max(...this.#proposed.keys())) code = 'guard-height-passed';
    same('propose', refusal?.code ?? 'none', code);
    this.#burnIf(code, view);
    if (code === 'none') this.#proposed.set(height, hash);
  }

  #burnIf(code: VoteCode, view: number): void {
    if (code !== 'guard-conflict') return;
    if (view > this.#burned) this.burns += 1;
    this.#burned = Math.max(this.#burned, view);
  }

  #vote({ kind, view, height, hash }: Vote): VoteCode {
    const votable = this.#votable(view);
    if (votable !== 'none') return votable;
    if (this.#contradicts(kind, view, height, hash)) return 'guard-conflict';
    const isHeld = view === this.#view && this.#votes.has(`${kind} ${height}`);
    const code = kind === 'prepare' && view === this.#leads && !isHeld ? this.#agrees(height, hash) : 'none';
    if (code !== 'none') return code;
    this.#raise(view);
    this.#votes.set(`${kind} ${height}`, hash);
    const isBase = kind === 'prepare' && view === this.#leads && height < Math.min(...this.#proposed.keys());
    if (isBase && this.#proposed.size > 0) this.bases += 1;
    return 'none';
  }

  #votable(view: number): VoteCode {
    if (view <= this.#burned) return 'guard-view-burned';
    return view < this.#view ? 'guard-view-passed' : 'none';
  }

  #contradicts(phase: 'prepare' | 'commit', view: number, height: number, hash: Hash): boolean {
    const held = view === this.#view ? this.#votes.get(`${phase} ${height}`) : undefined;
    return held !== undefined && !equalBytes(held, hash);
  }

  /** In the led view, a vote must match its proposal, or lie below or above all proposals. */
  #agrees(height: number, hash: Hash): VoteCode {
    const proposed = this.#proposed.get(height);
    if (proposed !== undefined) return equalBytes(proposed, hash) ? 'none' : 'guard-conflict';
    const heights = [...this.#proposed.keys()];
    return Math.min(...heights) < height && height < Math.max(...heights) ? 'guard-height-passed' : 'none';
  }

  #raise(view: number): void {
    if (view > this.#view) this.#votes = new Map();
    this.#view = Math.max(view, this.#view);
  }
}

t.test(
  'GRD-2, GRD-6, GRD-7 and GRD-17: no sequence of requests, restarts and power cuts gets two signatures at one position',
  async (t) => {
    // Views are counted from the highest one marked, so that most requests are near what is allowed.
    const ahead = fc.constantFrom(-1, 0, 0, 0, 0, 0, 0, 1);
    const height = fc.integer({ min: 1, max: 4 });
    const hash = fc.constantFrom(A, B);
    const pledge: fc.Arbitrary<(view: number) => PledgePayload> = fc
      .record({
        kind: fc.constantFrom('prepare', 'prepare', 'commit', 'view-change', 'new-view', 'checkpoint'),
        ahead,
        height,
        hash,
      })
      .map(({ kind, ahead, height, hash }) => (marked) => {
        const view = Math.max(marked + ahead, 0);
        if (kind === 'prepare' || kind === 'commit') return vote(kind, view, height, hash);
        if (kind === 'checkpoint') return checkpoint(height, hash);
        return kind === 'view-change' ? viewChange(view, hash) : newView(view, hash);
      });
    const pledges = fc.array(pledge, { minLength: 1, maxLength: 3 });
    const single = fc.oneof(
      { weight: 6, arbitrary: fc.record({ do: fc.constant('promise' as const), pledges, isImpatient: fc.boolean() }) },
      { weight: 2, arbitrary: fc.record({ do: fc.constant('sign' as const), pledge }) },
      { weight: 2, arbitrary: fc.record({ do: fc.constant('lead' as const), ahead }) },
      { weight: 5, arbitrary: fc.record({ do: fc.constant('propose' as const), ahead, height, hash }) },
      { weight: 1, arbitrary: fc.record({ do: fc.constant('restart' as const) }) },
      { weight: 1, arbitrary: fc.record({ do: fc.constant('power cut' as const), pledges, kept: fc.nat() }) },
    );
    // A primary that begins its view: it proposes, and only then prepares the base.
    const beginning = fc.record({ height, hash }).map(({ height, hash }) => [
      { do: 'lead' as const, ahead: 1 },
      { do: 'propose' as const, ahead: 0, height: height + 1, hash: A },
      {
        do: 'promise' as const,
        pledges: [(view: number): PledgePayload => prepare(view, height, hash)],
        isImpatient: false,
      },
    ]);
    const step = fc.oneof({ weight: 18, arbitrary: single.map((one) => [one]) }, { weight: 1, arbitrary: beginning });
    const reached = { signatures: 0, burns: 0, bases: 0 };
    await fc.assert(
      fc.asyncProperty(fc.array(step, { minLength: 10, maxLength: 40 }), async (steps) => {
        const path = newPath();
        let guard = await freshGuard(path);
        const signed = new Map<string, string>();
        const record = (position: string, said: Bytes) => {
          if ((signed.get(position) ?? toHex(said)) !== toHex(said)) throw new Error(`two signatures at ${position}`);
          signed.set(position, toHex(said));
        };
        const trySign = (wanted: PledgePayload) =>
          refusable(() => {
            sign(guard, wanted);
            record(...positionOf(wanted));
          });
        const model = new VoteModel(guard.state);
        for (const step of steps.flat()) {
          const { view } = guard.state;
          switch (step.do) {
            case 'promise': {
              const wanted = step.pledges.map((of) => of(view));
              const promised = settled(promise(guard, ...wanted));
              if (step.isImpatient) for (const one of wanted) trySign(one);
              model.remember(wanted, await promised);
              for (const one of wanted) trySign(one);
              break;
            }
            case 'sign':
              trySign(step.pledge(view));
              break;
            case 'lead': {
              const led = Math.max(view + step.ahead, 0);
              model.lead(led, await settled(guard.recordLead(asView(led))));
              break;
            }
            case 'propose': {
              const position = proposal(Math.max(view + step.ahead, 0), step.height, step.hash);
              const refusal = refusable(() => {
                guard.signProposal(position);
                record(...positionOf(prepare(position.view, position.height, position.hash)));
              });
              model.propose(position, refusal);
              break;
            }
            case 'restart':
              guard = await reopened(guard, path);
              model.restart();
              break;
            case 'power cut': {
              // The write is torn, so the process never learns that it is durable, and signs none of its pledges.
              const image = await readFile(path);
              await settled(promise(guard, ...step.pledges.map((of) => of(view))));
              await guard.close();
              const after = await readFile(path);
              for (let at = 0; at < FILE_BYTES; at += 512) {
                if ((step.kept >> ((at / 512) % 30)) & 1) after.copy(image, at, at, at + 512);
              }
              await writeFile(path, image);
              guard = await openGuard(optionsFor(path));
              model.read(guard.state);
              break;
            }
          }
          model.assertLike(guard.state);
        }
        reached.signatures += signed.size;
        reached.burns += model.burns;
        reached.bases += model.bases;
        await guard.close();
        await rm(path);
      }),
      { numRuns: 70 },
    );
    t.ok(reached.signatures > 150, `${reached.signatures} positions signed at`);
    t.ok(reached.burns > 5, `${reached.burns} views burned by a conflict`);
    t.ok(reached.bases > 20, `${reached.bases} prepares below a proposal`);
  },
);

t.test('GRD-2: each phase holds its own hash', async (t) => {
  for (const pair of [
    [prepare(0, 1, A), commit(0, 1, B)],
    [commit(0, 1, A), prepare(0, 1, B)],
  ]) {
    const bench = new Bench();
    t.same([bench.remember(...pair), bench.remember(...pair)], ['written', 'held']);
  }
});

t.test('GRD-3 and GRD-4: marks are kept for the highest view, and votes in lower views are refused', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await promise(guard, prepare(2, 5, A));
  await promise(guard, prepare(4, 5, B));
  t.equal(guard.state.view, 4);
  t.equal(guard.state.marks.length, 1);
  for (const pledge of [prepare(3, 9, A), commit(2, 5, A), prepare(2, 5, A)]) {
    await t.rejects(promise(guard, pledge), { code: 'guard-view-passed' });
  }
  await promise(guard, viewChange(6, A));
  guard = await reopened(guard, path);
  t.equal(guard.state.view, 6);
  t.strictSame(guard.state.viewChange, { view: 6, digest: new Uint8Array(native.sha256(A)) });
  await t.rejects(promise(guard, commit(5, 6, A)), { code: 'guard-view-passed' });
  await t.rejects(promise(guard, prepare(4, 5, B)), { code: 'guard-view-passed' });
  await promiseAndSign(guard, prepare(6, 1, A));
  await guard.close();
});

t.test('GRD-3: a later view forgets the votes of the same batch, too', async (t) => {
  const bench = new Bench();
  bench.remember(prepare(0, 1, A), prepare(1, 2, A));
  t.same(bench.marks, ['prepare 2']);
});

t.test('GRD-4, GRD-6: a lead ends the views below it', async (t) => {
  const bench = new Bench();
  bench.lead(1);
  bench.propose(1, 5);
  bench.lead(2);
  t.same([bench.lead(1), bench.propose(1, 6), bench.remember(commit(1, 5, A))], Array(3).fill('guard-view-passed'));
  t.same([bench.propose(2, 4, B), bench.propose(2, 5, B)], ['ok', 'ok']);
});

t.test('GRD-5: marks are bounded, and votes at forgotten heights are refused', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  for (let height = 1; height <= heightsMax + 3; height++)
    await promise(guard, prepare(1, height, A), commit(1, height, A));
  for (let round = 0; round < 2; round++) {
    t.equal(guard.state.marks.length, 2 * heightsMax);
    await t.rejects(promise(guard, prepare(1, 3, A)), { code: 'guard-height-passed' });
    await t.rejects(promise(guard, commit(1, 1, B)), { code: 'guard-height-passed' });
    await promiseAndSign(guard, prepare(1, 4, A));
    await t.rejects(promise(guard, prepare(1, 4, B)), { code: 'guard-conflict' });
    guard = await reopened(guard, path);
  }
  await promiseAndSign(guard, prepare(2, 1, B));
  t.equal(guard.state.marks.length, 1, 'a new view has a floor of its own');
  await guard.close();
});

t.test('GRD-5: heights that are decided in the log are forgotten and refused, also after a restart', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  for (let height = 1; height <= 9; height++) await promise(guard, prepare(1, height, A), commit(1, height, A));
  const decided = asHeight(7);
  await guard.recordPledges({ pledges: [prepare(1, 10, A)], lock: null, log: start, decided });
  for (let round = 0; round < 2; round++) {
    t.strictSame(
      guard.state.marks.map(({ height }) => Number(height)),
      [8, 8, 9, 9, 10],
    );
    await t.rejects(promise(guard, prepare(1, 7, A)), { code: 'guard-height-passed' });
    await t.rejects(promise(guard, commit(1, 2, B)), { code: 'guard-height-passed' });
    await t.rejects(promise(guard, prepare(1, 8, B)), { code: 'guard-conflict' }, 'what is not decided is remembered');
    guard = await reopened(guard, path);
    await guard.recordPledges({ pledges: [prepare(1, 9, A)], lock: null, log: start, decided: asHeight(3) });
  }
  await t.rejects(
    guard.recordPledges({
      pledges: [prepare(1, 10, A), prepare(1, 9, B)],
      lock: null,
      log: start,
      decided: asHeight(9),
    }),
    { code: 'guard-height-passed' },
  );
  t.equal(guard.state.marks.length, 5, 'a batch is all or nothing, what it forgets too');
  await guard.close();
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

t.test('GRD-5, GRD-6: no prepare is promised at the height of a forgotten proposal', async (t) => {
  const bench = new Bench();
  bench.lead(0);
  for (let height = 1; height <= heightsMax + 1; height++) bench.propose(0, height);
  t.equal(bench.remember(prepare(0, 1, B)), 'guard-height-passed');
  t.equal(bench.propose(0, 2), 'ok');
});

t.test('GRD-6: a proposal is signed at once in a view whose lead is durable, at rising heights', async (t) => {
  const guard = await freshGuard();
  t.throws(() => guard.signProposal(proposal(0, 1, A)), { code: 'guard-not-leading' });
  const leading = guard.recordLead(asView(0));
  t.throws(() => guard.signProposal(proposal(0, 1, A)), { code: 'guard-not-leading' }, 'not durable yet');
  await leading;
  await guard.recordLead(asView(0));
  const signature = guard.signProposal(proposal(0, 1, A));
  t.ok(verifies(voteSigningBytes(chainId, { phase: 'prepare', ...proposal(0, 1, A) }), signature));
  t.ok(equalBytes(signature, guard.signProposal(proposal(0, 1, A))));
  guard.signProposal(proposal(0, 5, A));
  t.throws(() => guard.signProposal(proposal(0, 4, A)), { code: 'guard-height-passed' });
  t.throws(() => guard.signProposal(proposal(1, 6, A)), { code: 'guard-not-leading' });
  // The primary's prepare and its proposal must agree, in either order.
  await t.rejects(promise(guard, prepare(0, 4, B)), { code: 'guard-height-passed' });
  await promise(guard, prepare(0, 5, A));
  t.ok(equalBytes(await promiseAndSign(guard, prepare(0, 1, A)), signature));
  await promise(guard, prepare(0, 6, A));
  guard.signProposal(proposal(0, 6, A));
  for (let height = 7; height < 7 + 2 * heightsMax; height++) guard.signProposal(proposal(0, height, A));
  t.throws(
    () => guard.signProposal(proposal(0, 7, A)),
    { code: 'guard-height-passed' },
    'what is forgotten is refused',
  );
  for (const hash of [A, B]) await t.rejects(promise(guard, prepare(0, 7, hash)), { code: 'guard-height-passed' });

  const changing = promise(guard, viewChange(1, A));
  t.throws(() => guard.signProposal(proposal(0, 900, A)), { code: 'guard-view-passed' }, 'from the promise on');
  await changing;
  await t.rejects(guard.recordLead(asView(0)), { code: 'guard-view-passed' });
  await guard.recordLead(asView(1));
  guard.signProposal(proposal(1, 1, B));
  await guard.recordLead(asView(2));
  guard.signProposal(proposal(2, 1, A));
  t.equal(guard.state.burned, null, 'none of these contradicts anything');
  t.throws(() => guard.signProposal(proposal(2, 1, B)), { code: 'guard-conflict' });
  await guard.recordLead(asView(3));
  await promiseAndSign(guard, prepare(3, 1, B));
  t.throws(() => guard.signProposal(proposal(3, 1, A)), { code: 'guard-conflict' });
  await guard.recordLead(asView(4));
  guard.signProposal(proposal(4, 1, A));
  await t.rejects(promise(guard, prepare(4, 1, B)), { code: 'guard-conflict' });
  await guard.close();
});

t.test('GRD-6 and PBFT-NV-3: a primary prepares the base of its view after it has proposed above it', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await guard.recordLead(asView(4));
  guard.signProposal(proposal(4, 11, A));
  const base = prepare(4, 10, B);
  const signature = await promiseAndSign(guard, base);
  t.ok(verifies(voteSigningBytes(chainId, { phase: 'prepare', ...base.pledge }), signature));
  await promiseAndSign(guard, commit(4, 10, B));
  guard.signProposal(proposal(4, 14, A));
  for (const height of [12, 13]) {
    await t.rejects(promise(guard, prepare(4, height, A)), { code: 'guard-height-passed' }, 'between proposals');
  }
  for (const height of [9, 12, 13]) {
    t.throws(() => guard.signProposal(proposal(4, height, A)), { code: 'guard-height-passed' });
  }
  t.throws(() => guard.signProposal(proposal(4, 10, B)), { code: 'guard-height-passed' }, 'the base is not proposed');
  t.equal(guard.state.burned, null, 'none of them contradicts a mark');
  t.ok(equalBytes(await promiseAndSign(guard, base), signature), 'again, with more proposals above');
  for (const height of [11, 14]) await promiseAndSign(guard, prepare(4, height, A));
  guard.signProposal(proposal(4, 15, A));

  await t.rejects(promise(guard, prepare(4, 10, A)), { code: 'guard-conflict' }, 'there is one base');
  t.throws(() => guard.signProposal(proposal(4, 16, A)), { code: 'guard-view-burned' });
  await guard.recordLead(asView(5));
  await promiseAndSign(guard, prepare(5, 10, A));
  guard.signProposal(proposal(5, 11, A));
  guard = await reopened(guard, path);
  await t.rejects(promise(guard, prepare(5, 10, A)), { code: 'guard-view-burned' }, 'as ever, after a restart');
  await guard.close();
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

t.test('GRD-8: one checkpoint digest per height, at rising heights', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  const text = checkpointSigningBytes(checkpoint(64, A).pledge);
  t.ok(verifies(text, await promiseAndSign(guard, checkpoint(64, A))), 'the text itself is signed');
  await t.rejects(promise(guard, checkpoint(64, B)), { code: 'guard-conflict' });
  await t.rejects(promise(guard, checkpoint(32, A)), { code: 'guard-height-passed' });
  for (let i = 2; i <= checkpointsMax + 1; i++) await promise(guard, checkpoint(64 * i, A));
  guard = await reopened(guard, path);
  await promiseAndSign(guard, checkpoint(128, A));
  await t.rejects(promise(guard, checkpoint(128, B)), { code: 'guard-conflict' });
  await t.rejects(promise(guard, checkpoint(64, A)), { code: 'guard-height-passed' }, 'the last eight are held');
  await guard.close();
  for (const bytes of [ascii('no newline'), voteSigningBytes(chainId, { phase: 'commit', ...proposal(0, 1, A) })]) {
    const odd = await openGuard(optionsFor(newPath(), { create: true, checkpointSigningBytes: () => bytes }));
    await t.rejects(promise(odd, checkpoint(64, A)), { code: 'guard-binding-kind' }, 'a vote is no note');
    await odd.close();
  }
});

t.test('GRD-8: a checkpoint below the highest one is promised only if it is held', async (t) => {
  const bench = new Bench();
  bench.remember(checkpoint(4, A), checkpoint(12, A));
  t.same(
    [4, 8, 12].map((height) => bench.remember(checkpoint(height, A))),
    ['held', 'guard-height-passed', 'held'],
  );
});

t.test('GRD-9: one view-change payload and one new-view payload per view', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  for (const [kind, pledge] of [
    ['view-change', viewChange],
    ['new-view', newView],
  ] as const) {
    t.ok(verifies(frameSigningBytes(chainId, kind, A), await promiseAndSign(guard, pledge(5, A))));
    await t.rejects(promise(guard, pledge(5, B)), { code: 'guard-conflict' });
    t.throws(() => sign(guard, pledge(5, B)), { code: 'guard-not-promised' });
    await t.rejects(promise(guard, pledge(4, A)), { code: 'guard-view-passed' });
  }
  await promise(guard, prepare(7, 1, A));
  guard = await reopened(guard, path);
  for (const pledge of [viewChange, newView]) {
    await promiseAndSign(guard, pledge(5, A));
    await t.rejects(promise(guard, pledge(5, B)), { code: 'guard-conflict' });
    await t.rejects(promise(guard, pledge(6, A)), { code: 'guard-view-passed' });
  }
  await guard.close();
});

t.test('GRD-12: a replica signs nothing that it abstains from, before or after a restart', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  await promise(guard, prepare(1, 1, A));
  await guard.abstain({ view: asView(4), height: asHeight(100) });
  for (let round = 0; round < 2; round++) {
    t.throws(() => sign(guard, prepare(1, 1, A)), { code: 'guard-not-promised' });
    await t.rejects(promise(guard, commit(4, 101, A)), { code: 'guard-view-burned' });
    await t.rejects(guard.recordLead(asView(4)), { code: 'guard-view-burned' });
    await t.rejects(promise(guard, viewChange(4, A)), { code: 'guard-view-burned' });
    await t.rejects(promise(guard, prepare(5, 100, A)), { code: 'guard-height-passed' });
    await t.rejects(promise(guard, checkpoint(64, A)), { code: 'guard-height-passed' });
    guard = await reopened(guard, path);
  }
  await promiseAndSign(guard, prepare(5, 101, A));
  await guard.abstain({ view: asView(2), height: asHeight(50) });
  await t.rejects(promise(guard, prepare(6, 100, A)), { code: 'guard-height-passed' }, 'it only rises');
  await guard.recordLead(asView(7));
  await guard.abstain({ view: asView(7), height: asHeight(0) });
  t.throws(() => guard.signProposal(proposal(7, 200, A)), { code: 'guard-view-burned' });
  await guard.close();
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

t.test('GRD-17: after a vote that contradicts a mark no vote of its view is promised any more', async (t) => {
  for (const at of [prepare, commit]) {
    const path = newPath();
    const guard = await freshGuard(path);
    await promise(guard, prepare(3, 7, A), commit(3, 7, A));
    const before = await readFile(path);
    await t.rejects(promise(guard, at(3, 7, B)), { code: 'guard-conflict' });
    t.match(guard.state, { burned: 3, view: 3, led: null });
    const refused = [
      prepare(3, 8, A),
      commit(3, 8, B),
      prepare(3, 6, A),
      prepare(3, 7, A),
      commit(3, 7, A),
      at(3, 7, B),
    ];
    for (const pledge of refused) {
      await t.rejects(promise(guard, pledge), { code: 'guard-view-burned' }, 'at a free height, and what is held too');
    }
    t.throws(() => sign(guard, prepare(3, 8, A)), { code: 'guard-not-promised' });
    await t.rejects(guard.recordLead(asView(3)), { code: 'guard-view-burned' });
    t.throws(() => guard.signProposal(proposal(3, 8, A)), { code: 'guard-view-burned' });
    await t.rejects(promise(guard, viewChange(4, A), prepare(3, 8, A)), { code: 'guard-view-burned' });
    t.equal(guard.state.marks.length, 2);
    t.ok(equalBytes(before, await readFile(path)), 'nothing was written');

    // The key can vote again in the next view, as backup or primary. Checkpoints belong to no view.
    t.ok(verifies(frameSigningBytes(chainId, 'view-change', A), await promiseAndSign(guard, viewChange(4, A))));
    await promiseAndSign(guard, checkpoint(64, A));
    await promiseAndSign(guard, newView(4, A));
    await promiseAndSign(guard, prepare(4, 7, B));
    await promiseAndSign(guard, commit(4, 7, B));
    await guard.recordLead(asView(5));
    t.equal(guard.signProposal(proposal(5, 8, A)).length, 64);
    t.equal(guard.state.burned, 3);
    await guard.close();
  }
});

t.test('GRD-17: a burned view is forgotten at a restart; the mark is not, and burns it again', async (t) => {
  const path = newPath();
  let guard = await freshGuard(path);
  const signature = await promiseAndSign(guard, prepare(3, 7, A));
  for (let round = 0; round < 2; round++) {
    await t.rejects(promise(guard, prepare(3, 7, B)), { code: 'guard-conflict' });
    await t.rejects(promise(guard, prepare(3, 8, B)), { code: 'guard-view-burned' });
    t.equal(guard.state.burned, 3);
    guard = await reopened(guard, path);
    t.match(guard.state, { burned: null, view: 3 });
  }
  t.ok(equalBytes(await promiseAndSign(guard, prepare(3, 7, A)), signature), 'who remembers goes on');
  await promiseAndSign(guard, prepare(3, 8, A));
  await guard.close();
});

t.test('GRD-17: a prepare that contradicts a proposal burns the view; other refusals burn nothing', async (t) => {
  const guard = await freshGuard();
  await promise(guard, prepare(2, 1, A), checkpoint(64, A), viewChange(2, A), newView(2, A));
  for (const other of [checkpoint(64, B), viewChange(2, B), newView(2, B)]) {
    await t.rejects(promise(guard, other), { code: 'guard-conflict' }, 'not a vote');
  }
  await t.rejects(promise(guard, prepare(1, 1, B)), { code: 'guard-view-passed' });
  t.throws(() => sign(guard, prepare(2, 1, B)), { code: 'guard-not-promised' }, 'never asked to promise it');
  t.equal(guard.state.burned, null);
  await promiseAndSign(guard, prepare(2, 2, A));

  await guard.recordLead(asView(3));
  guard.signProposal(proposal(3, 5, A));
  await t.rejects(promise(guard, prepare(3, 5, B)), { code: 'guard-conflict' });
  t.throws(() => guard.signProposal(proposal(3, 6, A)), { code: 'guard-view-burned' });
  t.throws(() => guard.signProposal(proposal(3, 5, A)), { code: 'guard-view-burned' });
  await t.rejects(promise(guard, prepare(3, 4, A)), { code: 'guard-view-burned' }, 'the base neither');
  await t.rejects(promise(guard, commit(3, 5, A)), { code: 'guard-view-burned' });
  await promiseAndSign(guard, viewChange(4, A));

  await guard.recordLead(asView(5));
  await promise(guard, prepare(5, 2, A)); // of the view's base
  guard.signProposal(proposal(5, 1, A));
  guard.signProposal(proposal(5, 3, A));
  await t.rejects(promise(guard, prepare(5, 2, B)), { code: 'guard-conflict' }, 'a mark between two proposals');
  t.equal(guard.state.burned, 5);
  await guard.close();
});

t.test('GRD-17: a proposal that contradicts a proposal or a mark burns the view like a vote', async (t) => {
  for (const marked of [false, true]) {
    const path = newPath();
    const guard = await freshGuard(path);
    await guard.recordLead(asView(3));
    // The guard signs at height 5. Then it is asked for another block there, as if the core had forgotten the first.
    const held = prepare(3, 5, A);
    if (marked) await promise(guard, held);
    else guard.signProposal(proposal(3, 5, A));
    const before = await readFile(path);
    t.throws(() => guard.signProposal(proposal(3, 5, B)), { code: 'guard-conflict' });
    t.equal(guard.state.burned, 3);
    for (const [height, hash] of [
      [6, B],
      [5, A],
      [5, B],
    ] as const) {
      t.throws(
        () => guard.signProposal(proposal(3, height, hash)),
        { code: 'guard-view-burned' },
        'nothing on top of it',
      );
      await t.rejects(promise(guard, prepare(3, height, hash)), { code: 'guard-view-burned' });
      await t.rejects(promise(guard, commit(3, height, hash)), { code: 'guard-view-burned' });
    }
    await t.rejects(guard.recordLead(asView(3)), { code: 'guard-view-burned' });
    t.ok(equalBytes(before, await readFile(path)), 'nothing was written');
    if (marked) t.equal(sign(guard, held).length, 64, 'what was promised stands');
    await promiseAndSign(guard, viewChange(4, A));
    await guard.recordLead(asView(7));
    guard.signProposal(proposal(7, 5, B));
    await guard.close();
  }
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
    const { request, abstainedView } = stateAfterLogLoss(bench.guard.content).marks;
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

t.test('GRD-20: at each of the last 128 heights one block is called decided', async (t) => {
  const { guard } = new Bench();
  const say = (height: number, hash = A) => outcome(() => guard.authorizeDecision(proposal(0, height, hash)));
  for (let height = 1; height <= heightsMax; height++) say(height);
  t.same([say(1, B), say(1, A)], ['guard-conflict', 'ok']);
  say(heightsMax + 1);
  t.equal(say(2, B), 'guard-conflict');
  t.equal(say(1, B), 'ok', 'the memory is bounded (PBFT-B-2)');
});

t.test('GEN-1: a number that the file cannot hold is a bug, and no refusal', async (t) => {
  const bench = new Bench();
  t.throws(() => bench.remember(appended(0.5)), InvariantViolation);
  t.throws(() => bench.remember(checkpoint(0.5, A)), InvariantViolation);
  t.throws(() => bench.guard.abstain(upTo(0.5, 1)), InvariantViolation);
  t.throws(() => bench.guard.abstain(upTo(1, 0.5)), InvariantViolation);
  t.throws(() => bench.guard.tryRecordLead(asView(0.5), () => {}), InvariantViolation);
  const batch = { pledges: [appended(0.5)], lock: null, log: start };
  t.throws(() => bench.guard.recordAllowedPledges(batch, () => {}), InvariantViolation);
});
