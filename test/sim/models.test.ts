// The models of the papers follow the papers' rules: under random faults they never fork, and with one rule broken they
// do. The exercises are other ones than the course shows.
// Suite: long.

import t, { type Test } from 'tap';
import type { Model } from '../../lab/course/play/model.ts';
import { PaxosModel, type PaxosOptions } from '../../lab/course/play/paxos-model.ts';
import { PbftModel } from '../../lab/course/play/pbft-model.ts';
import { RaftModel } from '../../lab/course/play/raft-model.ts';
import { Random } from '../../lab/sim/random.ts';

const SEEDS = Array.from({ length: 150 }, (_, seed) => seed);

/** Plays random moves and faults. Returns the values that any server ever held as decided, by slot. */
function explore(
  model: Model<unknown>,
  random: Random,
  n: number,
  move: (id: number, turn: number) => void,
  turns = 60,
) {
  const decided = new Map<number, Set<string>>();
  for (let turn = 1; turn <= turns; turn++) {
    const id = random.between(0, n - 1);
    if (random.chance(0.3)) model.repair();
    if (random.chance(0.3))
      model.cut(
        [id],
        [random.between(0, n - 1)].filter((other) => other !== id),
      );
    if (random.chance(0.1)) {
      model.crash(id);
      model.restart(id);
    }
    move(id, turn);
    model.tick();
    for (const { log } of model.pictureAt().replicas)
      for (const [slot, cell] of (typeof log === 'string' ? [] : log).entries())
        if (cell?.isDecided) decided.set(slot, (decided.get(slot) ?? new Set()).add(cell.value));
  }
  const counts = [...decided.values()].map(({ size }) => size);
  return { hasDecided: counts.length > 0, hasForked: counts.some((count) => count > 1) };
}

function paxos(seed: number, phase2: 'propose' | 'ask', isFast = false) {
  const random = new Random(seed);
  const n = isFast ? 5 : 3;
  const model = new PaxosModel({ n, slots: 1 });
  if (isFast) {
    model.prepare(0, 1);
    model.settle();
    model.openFastRound(0);
    model.tick();
    for (let id = 0; id < n; id++) model.hand(random.chance(0.7) ? 'a' : 'b', id);
  }
  return explore(model, random, n, (id, turn) => {
    if (model.mayPropose(id) && !(isFast && id === 0)) model[phase2](id, `value ${turn}`);
    else if (id > 0 && random.chance(0.4)) model.prepare(id, turn + 1);
  });
}

t.test('Paxos and Fast Paxos never fork, unless a proposer ignores the reports', async (t) => {
  for (const isFast of [false, true]) {
    holds(t, (seed) => paxos(seed, 'propose', isFast));
    t.ok(SEEDS.some((seed) => paxos(seed, 'ask', isFast).hasForked));
  }
});

/** Asserts that no seed forks, and that most seeds decide. */
function holds(t: Test, run: (seed: number) => ReturnType<typeof explore>): void {
  const runs = SEEDS.map(run);
  t.strictSame(
    SEEDS.filter((seed) => runs[seed]!.hasForked),
    [],
    'the seeds that fork',
  );
  t.ok(runs.filter(({ hasDecided }) => hasDecided).length > SEEDS.length / 2);
}

/** Leaders work on several slots at once, change the members, and send each request to a random part of the servers. */
function withChanges(seed: number, options: Partial<PaxosOptions>, forgets = false) {
  const random = new Random(seed);
  const model = new PaxosModel({ n: 3, slots: 6, ...options });
  const some = (share: number) => [0, 1, 2, 3, 4].filter(() => random.chance(share));
  // Forks need quorums that barely meet.
  const few = () =>
    random.pick([
      [0, 1],
      [0, 1, 2],
      [1, 2],
      [0, 2],
      [0, 3, 4],
      [1, 3, 4],
    ]);
  model.addSpare();
  model.addSpare();
  return explore(
    model,
    random,
    5,
    (id, turn) => {
      model.prepare(id, turn, few());
      model.tick(2);
      if (forgets) for (const each of some(0.5)) model.forgetPromise(each);
      for (const leader of some(0.8))
        for (let slot = 1; slot <= 6; slot++) {
          const wish = random.pick([`value ${turn} of ${leader}`, ...Object.keys(options.changes ?? {})]);
          if (model.mayPropose(leader, slot) && random.chance(0.4)) model.propose(leader, wish, slot, few());
        }
      model.tick(2);
      // A crash keeps the leader's decisions secret.
      if (random.chance(0.6)) model.crash(id);
      else model.dismissAuxiliaries(id);
      model.restart(id);
    },
    20,
  );
}

t.test('Multi-Paxos and Cheap Paxos never fork, unless a leader runs further ahead than α', async (t) => {
  for (const options of [
    { changes: { out: [2, 3, 4], left: [0], right: [1] } },
    { auxiliaries: [2], changes: { 'drop 0': [1, 2], 'drop 1': [0, 2], both: [0, 1, 2] } },
  ]) {
    holds(t, (seed) => withChanges(seed, options));
    t.ok(SEEDS.some((seed) => withChanges(seed, { ...options, window: 6 }).hasForked));
  }
  t.ok(
    SEEDS.some((seed) => withChanges(seed, {}, true).hasForked),
    'or unless promises are forgotten',
  );
});

/** The liar equivocates, votes for both values, and hides or invents certificates. */
function pbft(seed: number, skipped?: PbftModel['skipped']) {
  const random = new Random(seed);
  const liar = seed % 4;
  const model = Object.assign(new PbftModel(liar), { skipped });
  const some = (share: number) => [0, 1, 2, 3].filter(() => random.chance(share));
  let view = 0;
  return explore(model, random, 4, () => {
    const value = random.pick(['a', 'b']);
    if (random.chance(0.25)) view += 1;
    const claimed = random.chance(0.3) ? { view: view - 1, value } : undefined;
    for (const id of some(0.7)) model.askForView(id, view, claimed);
    for (const id of some(1)) if (model.mayPropose(id)) model.propose(id, value, some(0.7));
    model.vote(liar, random.pick(['prepare', 'commit'] as const), { view, value }, some(0.4));
  });
}

t.test('PBFT never forks with one liar, unless it skips the commits or the check of a new view', async (t) => {
  holds(t, (seed) => pbft(seed));
  for (const skipped of ['commit', 'check'] as const)
    t.ok(
      SEEDS.some((seed) => pbft(seed, skipped).hasForked),
      skipped,
    );
});

t.test('a proposer takes the value of the highest ballot, in whatever order the promises come', async (t) => {
  for (const ballots of [
    [2, 7, 4],
    [7, 2, 4],
    [2, 4, 7],
  ]) {
    const model = new PaxosModel({ n: 7, slots: 1 });
    for (const ballot of [...ballots].sort()) {
      const id = ballots.indexOf(ballot);
      model.prepare(id, ballot, [3, 4, 5, 6]);
      model.settle();
      model.propose(id, `value ${ballot}`, 1, [id]);
      model.settle();
    }
    model.prepare(6, 9, [0, 1, 2, 6]);
    t.throws(() => model.propose(6, 'own'), /lacks the promises/);
    model.settle();
    t.equal(model.boundValue(6), 'value 7');
    t.throws(() => model.prepare(5, 9), /used before/);
  }
});

t.test('Raft never forks', async (t) => {
  holds(t, (seed) => {
    const random = new Random(seed);
    const n = seed % 2 === 0 ? 3 : 5;
    const model = new RaftModel({ n, slots: 12 }, seed);
    return explore(model, random, n, (id, turn) => {
      if (model.pictureAt().replicas[id]!.role === 'leader') model.append(id, `value ${turn}`);
      else if (random.chance(0.2)) model.timeOut(id);
    });
  });
});

t.test('of five Raft logs, those can win that a majority is not ahead of', async (t) => {
  const wins = (candidate: number) => {
    const model = new RaftModel({ n: 5, slots: 4 });
    const settled = (move: () => void) => {
      move();
      model.settle();
    };
    settled(() => model.timeOut(0));
    settled(() => model.append(0, 'a'));
    settled(() => model.append(0, 'b', [1]));
    settled(() => model.append(0, 'c', []));
    model.cut([0, 1]);
    settled(() => model.timeOut(4));
    settled(() => model.append(4, 'd', []));
    model.repair();
    // The terms of the logs are now 1 1 1, 1 1, 1, 1 and 1 2. The first attempt may have too low a term.
    model.cut([candidate]);
    settled(() => model.timeOut(candidate));
    model.repair();
    settled(() => model.timeOut(candidate));
    return model.pictureAt().replicas[candidate]!.role === 'leader';
  };
  t.strictSame([0, 1, 2, 3, 4].filter(wins), [0, 1, 4]);
});
