// The models of the papers follow the papers' rules: under random faults they never fork, and with one rule broken they
// do. The exercises are other ones than the course shows.

import t from 'tap';
import type { Model } from '../../lab/course/play/model.ts';
import { PaxosModel } from '../../lab/course/play/paxos-model.ts';
import { RaftModel } from '../../lab/course/play/raft-model.ts';
import { Random } from '../../lab/sim/random.ts';

const SEEDS = Array.from({ length: 150 }, (_, seed) => seed);

/** Plays random moves and faults. Returns the values that any server ever held as decided, by slot. */
function explore(model: Model<unknown>, random: Random, n: number, move: (id: number, turn: number) => void) {
  const decided = new Map<number, Set<string>>();
  for (let turn = 1; turn <= 60; turn++) {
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
    const runs = SEEDS.map((seed) => paxos(seed, 'propose', isFast));
    t.strictSame(
      SEEDS.filter((seed) => runs[seed]!.hasForked),
      [],
      'the seeds that fork',
    );
    t.ok(runs.filter(({ hasDecided }) => hasDecided).length > SEEDS.length / 2);
    t.ok(SEEDS.some((seed) => paxos(seed, 'ask', isFast).hasForked));
  }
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
  const runs = SEEDS.map((seed) => {
    const random = new Random(seed);
    const n = seed % 2 === 0 ? 3 : 5;
    const model = new RaftModel({ n, slots: 12 }, seed);
    return explore(model, random, n, (id, turn) => {
      if (model.pictureAt().replicas[id]!.role === 'leader') model.append(id, `value ${turn}`);
      else if (random.chance(0.2)) model.timeOut(id);
    });
  });
  t.strictSame(
    SEEDS.filter((seed) => runs[seed]!.hasForked),
    [],
    'the seeds that fork',
  );
  t.ok(runs.filter(({ hasDecided }) => hasDecided).length > SEEDS.length / 2);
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
