// An adversary that searches for attacks on the bounds of progress (SECURITY.md). This is the main file of
// search/, and `npm run sim -- --search` drives it.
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
// variation inherits. And before each attack come a few upheavals (upheaval.ts), which are always drawn afresh.
//
// The caller asks for tasks with `nextRound`, plays them, and gives each attack's harm to `add`. Several trials may run
// at once. With one trial at a time, the seed determines the whole search. A task is plain data, so a finding can be
// replayed without the search.
//
// Example: a primary that delays its proposals does a harm of 0.4, and is kept. A variation adds a backup that
// withholds its votes. If the harm rises to 0.6, the variation replaces its parent, and is varied further.
//
// The other files of this folder:
//   attack.ts    what an attack is, and how it is drawn, varied and parsed
//   liars.ts     carries out the lies in a cluster, with false-reports.ts
//   trial.ts     plays one attack, and measures its harm
//   upheaval.ts  plays insiders while epochs change and members restart
//   safety.ts    plays an attack or an upheaval, and returns a failed check
//   grid.ts      loads networks that have no faulty member
//   stage.ts     the network of all these

import { Random, STREAM, seedOf } from '../random.ts';
import { type Attack, drawAttack, drawSeed, drawUpheaval, type Upheaval, vary } from './attack.ts';
import { type AttackResult, BOUNDS, type ProgressBound } from './trial.ts';

/**
 * The attacks that are kept for each bound. No two have the same setting, so that one network does not take all trials.
 */
const KEPT_MAX = 8;
/** The share of attacks that are drawn anew. */
const FRESH_SHARE = 1 / 3;

/** The share of attacks that get a new insider. */
const INSIDER_SHARE = 1 / 5;
/** The most upheavals before one attack. A search begins with so many, because safety matters most. */
const UPHEAVALS_MAX = 12;

export class AttackSearch {
  trials = 0;
  readonly #random: Random;
  readonly #insiderRandom: Random;
  /** The most harmful first. */
  readonly #kept = new Map<ProgressBound, AttackResult[]>();

  constructor(seed: number) {
    this.#random = new Random(seed);
    this.#insiderRandom = new Random(seedOf(seed, STREAM.insider));
  }

  /** Yields upheavals, and then the next attack. An attack on many members takes long, so more upheavals precede it. */
  *nextRound(): Generator<Attack | Upheaval> {
    const attack = this.next();
    const count = this.trials === 0 ? UPHEAVALS_MAX : Math.min(UPHEAVALS_MAX, attack.setting.n ** 2 / 8);
    for (let i = 0; i < count; i++) yield drawUpheaval(this.#insiderRandom);
    yield attack;
  }

  next(): Attack {
    const attack = this.#drawOrVary();
    const random = this.#insiderRandom;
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
