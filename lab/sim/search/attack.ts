// An attack is plain data: a network, a load, the faulty members, and their lies. As JSON, it is also the script that
// `npm run sim -- --attack` replays.
//
// Each field has a short list of values, and a value that is listed twice is drawn twice as often. The search
// (search.ts) draws from those lists, and varies an attack by drawing one field again. Every lie has every field, even
// those that it ignores. So any combination of values is a valid attack.

import { KEPT_TIMEOUTS, STUCK_TIMEOUTS } from '../../../protocol/pbft/lanes.ts';
import type { Random } from '../random.ts';

/** The kinds of messages that a lie can concern. */
export const SUBJECTS = {
  bodies: ['batch'],
  proposals: ['pre-prepare', 'compact-block'],
  acknowledgements: ['ack'],
  commits: ['commit'],
  votes: ['prepare', 'commit', 'checkpoint'],
  views: ['view-change', 'new-view'],
  statuses: ['status'],
  distances: ['distances', 'echo'],
  answers: ['blocks', 'block-data', 'checkpoint-proof', 'state-chunk'],
} as const;

/** The view timeout of an attack's chain, which is the default, in ms. */
export const T = 500;

/** Times just before and after those at which the protocol gives up on something, in ms. */
export const EXPIRIES_MS = [...new Set([1, ...Object.values(KEPT_TIMEOUTS), ...Object.values(STUCK_TIMEOUTS)])].flatMap(
  (timeouts) => [timeouts * T - 50, timeouts * T + 200],
);

const LIE_VALUES = {
  /** liars.ts and false-reports.ts say what each does. */
  how: [
    ...['withhold', 'withhold', 'withhold', 'withhold', 'delay', 'delay', 'ignore', 'ignore', 'hear-late', 'hear-late'],
    ...['pad', 'pad', 'pad', 'smuggle', 'smuggle', 'whisper', 'splinter', 'misnumber', 'spoil', 'change-address'],
    ...['ignore-credit', 'propose-whole', 'misname', 'claim-lack', 'claim-lack', 'claim-held', 'claim-passed'],
    ...[
      'want-new',
      'want-old',
      'invent',
      'report-nothing',
      'report-late',
      'never-pass',
      'claim-full',
      'want-compact-blocks',
    ],
    ...['want-view', 'claim-receipt', 'claim-suspicion', 'claim-quarantine', 'ask-view', 'fetch'],
    ...['claim-distance', 'claim-users', 'stagger', 'reconnect'],
  ],
  /** Most of the protocol's time goes to bodies, proposals and votes, so these are drawn more often. */
  subject: [
    ...(Object.keys(SUBJECTS) as (keyof typeof SUBJECTS)[]),
    'bodies',
    'bodies',
    'bodies',
    'proposals',
    'votes',
  ], // the keys of a literal
  /** The first faulty member alone, the other faulty members, or all of them. */
  by: ['first', 'others', 'all', 'all'],
  role: ['primary', 'backup', 'any', 'any'],
  /** How many honest members the lie is aimed at. */
  victims: ['one', 'f', 'f+1', 'all', 'all'],
  firstVictim: [0, 1, 2, 3, 4, 5, 6],
  /** The victims change after this time. 0: never. */
  rotateMs: [0, 0, 0, 100, 700, 5_000],
  /** The lie is told for this time, and then rests as long. 0: it never rests. */
  spellMs: [0, 0, 0, 400, 2_000, 5_000],
  /**
   * The lie is told only while some honest follower is about to suspect the primary, or only while none is.
   * A script may leave this field out.
   */
  cue: ['none', 'none', 'none', 'none', 'impatience', 'patience'],
  /** A delay, or the time between two acts. */
  ms: [...[20, 20, 60, 60, 120, 120, 200, 200, 350, 350, 700, 700, 3_000], ...EXPIRIES_MS],
  bytes: [100, 2_000, 16_000, 64_000, 250_000],
} as const;

export const LIE_KINDS = [...new Set(LIE_VALUES.how)];

/** A member's distance from the middle of the network, in ms. A message takes the sum of two distances. */
export const LAYOUTS = {
  near: () => 1,
  continent: () => 20,
  far: () => 87,
  'one-far': (member: number) => (member === 2 ? 170 : 2),
  scattered: (member: number) => 5 + 27 * (member % 4),
} as const;

const SETTING_VALUES = {
  n: [4, 4, 4, 4, 4, 7, 7, 7, 10, 10, 13, 16],
  layout: Object.keys(LAYOUTS) as (keyof typeof LAYOUTS)[], // the keys of a literal
  /** The uplinks of the honest members, and of the faulty ones, in Mbit/s. */
  mbit: [5, 5, 20, 100],
  faultyMbit: [5, 100],
  /**
   * The users' load, in percent of what uplinks of 5 Mbit/s can carry. Above 100, such uplinks are saturated.
   * 0 stands for a few tiny bundles.
   */
  loadPercent: [0, 1, 5, 40, 40, 70, 150, 600],
  /** The users are at every honest member, or all at the last one. */
  users: ['spread', 'spread', 'together'],
  /** The f faulty members have consecutive numbers from this one. Member 0 leads first. */
  firstFaulty: [0, 0, 1, 3],
  /** A script may leave this field out, and then has the oldest rules. */
  rules: [5, 6],
} as const;

type Drawn<Values extends Record<string, readonly unknown[]>> = {
  readonly [Field in keyof Values]: Values[Field][number] extends number ? number : Values[Field][number];
};

type WithOptional<Fields, Field extends keyof Fields> = Omit<Fields, Field> & Partial<Pick<Fields, Field>>;
const OPTIONAL_FIELDS: readonly string[] = ['cue', 'rules'];

export type Lie = WithOptional<Drawn<typeof LIE_VALUES>, 'cue'>;
export type AttackSetting = WithOptional<Drawn<typeof SETTING_VALUES>, 'rules'>;

export interface Attack {
  readonly setting: AttackSetting;
  readonly lies: readonly Lie[];
  /** If set, each faulty member is also an insider (faults/insider/), and this is their seed. */
  readonly insider?: number;
}

/** Insiders, while epochs change and members restart (upheaval.ts). Only safety is judged. */
export interface Upheaval {
  readonly setting: AttackSetting;
  /** The seed of the insiders, the changes and the restarts. */
  readonly upheaval: number;
}

/** The adversary controls the network, and lies with proofs (ambush.ts). */
export interface Ambush {
  /** The seed of everything in it. */
  readonly ambush: number;
}

export type AttackScript = Attack | Upheaval | Ambush;

const LIES_MAX = 6;
const SEED_MAX = 0xffff_ffff;

function draw<Values extends Record<string, readonly unknown[]>>(random: Random, values: Values): Drawn<Values> {
  // The cast: each field gets one of its own values.
  return Object.fromEntries(Object.entries(values).map(([field, list]) => [field, random.pick(list)])) as Drawn<Values>;
}

/**
 * Half of the lies are told by everybody and all the time.
 * Their effect shows most clearly, and the search can refine them later.
 */
export const drawLie = (random: Random): Lie => ({
  ...draw(random, LIE_VALUES),
  ...(random.chance(1 / 2) && ({ by: 'all', role: 'any', rotateMs: 0, spellMs: 0, cue: 'none' } as const)),
});

export function drawAttack(random: Random): Attack {
  const lies = Array.from({ length: random.between(0, LIES_MAX - 2) }, () => drawLie(random));
  return { setting: draw(random, SETTING_VALUES), lies };
}

/** Draws the seed of an insider, an upheaval, an ambush or a run. */
export const drawSeed = (random: Random): number => random.between(0, SEED_MAX);

/** Draws an upheaval in a small network, which is cheap to simulate. */
export function drawUpheaval(random: Random): Upheaval {
  const setting = { ...draw(random, SETTING_VALUES), n: random.pick([4, 4, 4, 4, 4, 4, 5, 7]), loadPercent: 1 };
  return { setting, upheaval: drawSeed(random) };
}

/** Returns the attack with one change: a field is drawn again, or a lie is dropped, added, or taken from `other`. */
export function vary(random: Random, { setting, lies }: Attack, other: Attack): Attack {
  const redrawn = <Fields extends object>(old: Fields, fresh: Fields): Fields => {
    const [field, value] = random.pick(Object.entries(fresh));
    return { ...old, [field]: value };
  };
  if (random.chance(0.2)) return { setting: redrawn(setting, draw(random, SETTING_VALUES)), lies };
  const [chosen, ...rest] = random.shuffled(lies);
  if (chosen !== undefined && random.chance(0.55))
    return { setting, lies: [...rest, redrawn(chosen, draw(random, LIE_VALUES))] };
  if (lies.length === LIES_MAX || (lies.length > 0 && random.chance(0.25))) return { setting, lies: rest };
  return {
    setting,
    lies: [...lies, other.lies.length > 0 && random.chance(0.5) ? random.pick(other.lies) : drawLie(random)],
  };
}

/**
 * Returns the attack in a parsed script, or a sentence that names the wrong field.
 * A number may be any in the range of its list.
 */
export function attackIn(script: unknown): AttackScript | string {
  // The fields are checked below.
  const { setting, lies, insider, upheaval, ambush } = (script ?? {}) as Partial<Attack & Upheaval & Ambush>;
  if (ambush !== undefined) return problemIn({ ambush }, { ambush: [0, SEED_MAX] }) ?? { ambush };
  if (upheaval !== undefined) {
    const problem = problemIn({ upheaval }, { upheaval: [0, SEED_MAX] }) ?? problemIn(setting, SETTING_VALUES);
    return problem ?? { setting: setting!, upheaval }; // it has no problem
  }

  if (!Array.isArray(lies) || lies.length > LIES_MAX) return `lies: a list of at most ${LIES_MAX} lies`;
  const problems = [problemIn(setting, SETTING_VALUES), ...lies.map((lie) => problemIn(lie, LIE_VALUES))];
  if (insider !== undefined) problems.push(problemIn({ insider }, { insider: [0, SEED_MAX] }));
  const attack = { setting: setting!, lies, ...(insider !== undefined && { insider }) }; // used only without a problem
  return problems.find((problem) => problem !== null) ?? attack;
}

function problemIn(fields: object | undefined, values: Record<string, readonly (string | number)[]>): string | null {
  for (const [field, list] of Object.entries(values)) {
    const value: unknown = Reflect.get(Object(fields), field);
    if (value === undefined && OPTIONAL_FIELDS.includes(field)) continue;

    const least = Math.min(...list.map(Number));
    const most = Math.max(...list.map(Number));
    if (Number.isNaN(least) && !list.some((each) => each === value)) return `${field}: one of ${[...new Set(list)]}`;
    const isInRange = Number.isInteger(value) && Number(value) >= least && Number(value) <= most;
    if (!Number.isNaN(least) && !isInRange) return `${field}: a whole number from ${least} to ${most}`;
  }
  return null;
}
