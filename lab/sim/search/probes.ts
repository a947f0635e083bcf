// Probes: small attacks on progress, which try every lie beside every offence. T is the view timeout.
//
// Many holes in progress have the same shape. The protocol punishes an *offence*, such as a censored member, but some
// other act resets the timer or shifts the blame. Chance seldom draws both, and the search cannot climb towards the
// pair, because the second lie alone does no harm. So the probes deal all lies, a few at a time, to each offence in
// turn (pairwise testing).
//
// A probe has four members and few users, so that the search can play one in about a second.

import type { Random } from '../random.ts';
import { type Attack, type AttackSetting, drawLie, EXPIRIES_MS, LIE_KINDS, type Lie } from './attack.ts';

interface Offence {
  /** Member 0 leads first. */
  readonly firstFaulty: number;
  readonly lies: readonly (Partial<Lie> & Pick<Lie, 'how'>)[];
}

/** Keeps the chain going, so that an offence is no plain standstill. */
const KEEP_ALIVE = { how: 'pad', ms: 700, bytes: 100 } as const;
const NO_VOTES = { how: 'withhold', subject: 'votes' } as const;

const OFFENCES: readonly Offence[] = [
  { firstFaulty: 0, lies: [] },
  { firstFaulty: 0, lies: [{ how: 'ignore', victims: 'one' }, KEEP_ALIVE] },
  { firstFaulty: 0, lies: [{ how: 'ignore' }, KEEP_ALIVE] },
  { firstFaulty: 0, lies: [{ how: 'hear-late' }, KEEP_ALIVE] },
  { firstFaulty: 0, lies: [{ how: 'ignore', cue: 'patience' }, KEEP_ALIVE] },
  { firstFaulty: 0, lies: [{ how: 'withhold', subject: 'proposals' }] },
  { firstFaulty: 0, lies: [{ how: 'withhold', subject: 'proposals', victims: 'one' }] },
  { firstFaulty: 3, lies: [] },
  { firstFaulty: 3, lies: [{ how: 'claim-quarantine' }] },
  { firstFaulty: 1, lies: [NO_VOTES, { how: 'claim-suspicion' }] },
  { firstFaulty: 3, lies: [NO_VOTES, { how: 'smuggle', victims: 'one', ms: 3_000, bytes: 250_000 }] },
  { firstFaulty: 3, lies: [NO_VOTES, { how: 'stagger', victims: 'one', bytes: 250_000 }] },
];

/** Each probe adds this many lies to its offence. */
const HAND = 4;
/** Each lie is told by the faulty member in any role, and without rests. */
const STEADY = { by: 'all', role: 'any', rotateMs: 0, spellMs: 0 } as const;
/** The lies whose time is a delay or a pause. Those of a probe act just before or after something expires. */
const TIMED: readonly Lie['how'][] = [
  'delay',
  'hear-late',
  'stagger',
  'spoil',
  'want-old',
  'report-late',
  'change-address',
];

/** Yields probes without end. Each pass tries each kind of lie once beside each offence. */
export function* dealProbes(random: Random): Generator<Attack, never> {
  for (;;) {
    const decks = OFFENCES.map((offence) => ({ offence, kinds: random.shuffled(LIE_KINDS) }));
    for (let first = 0; first < LIE_KINDS.length; first += HAND)
      for (const { offence, kinds } of decks) yield drawProbe(random, offence, kinds.slice(first, first + HAND));
  }
}

function drawProbe(random: Random, { firstFaulty, lies }: Offence, kinds: readonly Lie['how'][]): Attack {
  const layout = random.pick(['near', 'near', 'continent'] as const);
  const network = { n: 4, layout, mbit: 5, faultyMbit: 100, loadPercent: 0, users: 'spread' } as const;
  const setting: AttackSetting = { ...network, firstFaulty, rules: random.pick([5, 6, 6, 6]) };

  const plain = { ...STEADY, subject: 'bodies', victims: 'all', cue: 'none' } as const;
  const offences = lies.map((lie) => ({ ...drawTimedLie(random, lie.how), ...plain, ...lie }));

  // A primary that is about to fall has most to gain from a well-timed act.
  const cues =
    firstFaulty === 0 && lies.length > 0 ? (['impatience', 'impatience', 'none'] as const) : (['none'] as const);
  const others = kinds.map((how) => ({ ...drawTimedLie(random, how), ...STEADY, cue: random.pick(cues) }));
  return { setting, lies: [...offences, ...others] };
}

function drawTimedLie(random: Random, how: Lie['how']): Lie {
  const lie = drawLie(random);
  // Large bundles come seldom, because they cost most of a trial's time.
  const ms = TIMED.includes(how) ? random.pick(EXPIRIES_MS) : Math.max(lie.ms, Math.ceil(lie.bytes / 100));
  return { ...lie, how, ms };
}
