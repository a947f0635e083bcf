// An adversary that searches for attacks on safety and on the bounds of progress (docs/reference/progress.md). This is
// the main file of search/, and `npm run sim -- --search` drives it.
//
// Hand-written liars find only what their author has thought of, so this one combines lies at random. A harmful
// combination is rare, so the search climbs towards it. Each trial gives a harm for each bound, as a number: a harm
// above 1 breaks the bound.
//
// The state is the eight most harmful attacks for each bound. No two of them have the same setting, so that one network
// cannot take all trials. A third of the new attacks are drawn afresh. The others are variations of kept attacks, and
// mostly of the more harmful ones.
//
// Safety gives the search no direction, because a check holds or fails. So some attacks get an insider, which a
// variation inherits. And most of the time goes to small tasks that are always drawn afresh:
//
//   ambush    the adversary controls the network, and its members lie with proofs
//   probe     a small attack on progress, from which the climb can start
//   upheaval  insiders strike while epochs change and members restart
//   run       a short run of a seed, with all its faults and trials
//
// Each kind of task has a share of the work (`WORK`). The kind that is furthest below its share comes next. The work is
// estimated and not timed, so with one trial at a time, the seed determines the whole search.
//
// The caller asks for tasks with `nextTask`, plays them, and gives each attack's harm to `add`. Several trials may run
// at once. A task is plain data, so a finding can be replayed without the search.
//
// Example: a primary that delays its proposals does a harm of 0.4, and is kept. A variation adds a follower that
// withholds its votes. If the harm rises to 0.6, the variation replaces its parent, and is varied further.
//
// The other files of this folder:
//   attack.ts    what an attack is, and how it is drawn, varied and parsed
//   liars.ts     carries out the lies in a cluster, with false-reports.ts
//   trial.ts     plays one attack, and measures its harm
//   probes.ts    deals the probes
//   ambush.ts    plays an ambush
//   upheaval.ts  plays insiders while epochs change and members restart
//   safety.ts    plays any task, and returns a failed check
//   grid.ts      loads networks that have no faulty member
//   stage.ts     the network of all these

import { Random, STREAM, seedOf } from '../random.ts';
import { type Attack, drawAttack, drawSeed, drawUpheaval, vary } from './attack.ts';
import { dealProbes } from './probes.ts';
import type { SearchTask } from './safety.ts';
import { type AttackResult, BOUNDS, type ProgressBound } from './trial.ts';

/**
 * The attacks that are kept for each bound. No two have the same setting, so that one network does not take all trials.
 */
const KEPT_MAX = 8;
/** The share of attacks that are drawn anew. */
const FRESH_SHARE = 1 / 3;

/** The share of attacks that get a new insider. */
const INSIDER_SHARE = 1 / 5;

/** For each kind of task: its share of the work, and the work of one task, in about the seconds that it takes. */
const WORK = {
  ambush: { share: 0.25, each: 0.25 },
  probe: { share: 0.35, each: 0.45 },
  upheaval: { share: 0.1, each: 1 },
  run: { share: 0.1, each: 1.5 },
  attack: { share: 0.2, each: 1.5 },
} as const;
type TaskKind = keyof typeof WORK;
const TASK_KINDS = Object.keys(WORK) as TaskKind[]; // the keys of a literal

/** An attack may take at most this share of all work so far, so that one large network cannot fill a short search. */
const ATTACK_SHARE_MAX = 1 / 8;
/** The safety phase of a run, in ms. */
const RUN_MS = 15_000;

/** Returns the work of an attack. Each member has a lane, and checks the votes of every other. */
const workOf = ({ setting }: Attack): number => WORK.attack.each * (setting.n / 4) ** 3;

export class AttackSearch {
  trials = 0;
  readonly #random: Random;
  /** For all but the climb, so that its draws do not depend on the order of the results. */
  readonly #freshRandom: Random;
  readonly #probes: Iterator<Attack, never>;
  readonly #work: Record<TaskKind, number> = { ambush: 0, probe: 0, upheaval: 0, run: 0, attack: 0 };
  /** The most harmful first. */
  readonly #kept = new Map<ProgressBound, AttackResult[]>();

  constructor(seed: number) {
    this.#random = new Random(seed);
    this.#freshRandom = new Random(seedOf(seed, STREAM.insider));
    this.#probes = dealProbes(new Random(seedOf(seed, STREAM.probes)));
  }

  nextTask(): SearchTask {
    const progressOf = (kind: TaskKind) => (this.#work[kind] + WORK[kind].each) / WORK[kind].share;
    const kind = TASK_KINDS.reduce((least, each) => (progressOf(each) < progressOf(least) ? each : least));
    const task = this.#drawTask(kind);
    this.#work[kind] += kind === 'attack' && 'lies' in task ? workOf(task) : WORK[kind].each;
    return task;
  }

  #drawTask(kind: TaskKind): SearchTask {
    const random = this.#freshRandom;
    switch (kind) {
      case 'ambush':
        return { ambush: drawSeed(random) };
      case 'probe':
        return this.#probes.next().value;
      case 'upheaval':
        return drawUpheaval(random);
      case 'run':
        return { run: { seed: drawSeed(random), n: null, ms: RUN_MS, realSignatures: null } };
      case 'attack':
        return this.#drawAffordableAttack();
    }
  }

  #drawAffordableAttack(): Attack {
    const done = TASK_KINDS.reduce((sum, kind) => sum + this.#work[kind], 0);
    for (;;) {
      const attack = this.nextAttack();
      if (workOf(attack) <= Math.max(WORK.attack.each, ATTACK_SHARE_MAX * done)) return attack;
    }
  }

  /** Returns the next attack of the climb. */
  nextAttack(): Attack {
    const attack = this.#drawOrVary();
    const random = this.#random;
    return random.chance(INSIDER_SHARE) ? { ...attack, insider: drawSeed(random) } : attack;
  }

  #drawOrVary(): Attack {
    const random = this.#random;
    if (this.trials < KEPT_MAX || random.chance(FRESH_SHARE)) return drawAttack(random);
    const good = () => {
      const kept = this.#kept.get(random.pick(BOUNDS)) ?? [];
      return kept[Math.floor(random.next() * random.next() * kept.length)]!.attack; // a trial has filled each list
    };
    const parent = good();
    let attack = vary(random, parent, good());
    while (random.chance(1 / 2)) attack = vary(random, attack, good());
    return { ...parent, ...attack };
  }

  add(result: AttackResult): void {
    this.trials += 1;
    for (const bound of BOUNDS) {
      // Of two equally harmful attacks the shorter one wins, because it is easier to understand.
      const sorted = [result, ...(this.#kept.get(bound) ?? [])].sort(
        (a, b) => b.harm[bound].share - a.harm[bound].share || a.attack.lies.length - b.attack.lies.length,
      );
      const settings = sorted.map(({ attack }) => JSON.stringify(attack.setting));
      const distinct = sorted.filter((_, i) => settings.indexOf(settings[i]!) === i);
      this.#kept.set(bound, distinct.slice(0, KEPT_MAX));
    }
  }

  /** Returns the most harmful attack on this bound. Undefined before the first trial. */
  worst(bound: ProgressBound): AttackResult | undefined {
    return this.#kept.get(bound)?.[0];
  }
}
