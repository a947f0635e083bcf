// The kinds of faults, and how a seed draws them. This is the main file of faults/. A fault is plain data: a kind, a
// start, a duration and a few fields. plan.ts draws the whole list before the run, so that a run can be repeated with
// some faults removed.
//
// The draws follow swarm testing: each seed first draws which kinds occur at all, and how strongly. A fault that always
// occurs hides the effects of other faults. For example, constant crashes would never let a queue grow long.
//
// A fault is temporary or permanent:
//   - Temporary faults end with the safety phase at the latest. Any number may overlap, on all replicas at once.
//   - Permanent faults (`lasts` is null) never end. Those that break a replica hit at most f replicas, so the remaining
//     replicas are a quorum, and the run may demand progress from them. `brokenForEver` returns the broken replicas.
//
// Example: `{ kind: 'crash', at: 18245, lasts: 19, node: 'primary', point: 'log-written', log: 'kept', guard: 'lost'
// }`. From 18.245 s on, the fault waits until the primary has written its log but not yet its vote guard. The primary
// crashes there, loses the guard's write, and restarts 19 ms later.
//
// Tests pin seeds, so the order of the draws must not change. Give a new kind its own random stream, or draw it last.
//
// The other files of this folder:
//   injector.ts    starts and ends the listed faults in a cluster
//   memories.ts    lost and rolled-back disks
//   changes.ts     random epoch changes
//   conspiracy.ts  liars that try to fork the chain, with blocks from rivals.ts
//   falsifier.ts   a liar that changes random fields
//   insider/       a liar with a memory and with foresight
//   counterfeiter/ liars that put proofs together, and forge them
//   scheduler.ts   an adversary that controls the network, view by view
//   smuggler.ts    liars that misuse the bodies of bundles
//   dawdler.ts     a slow primary, and a member that shirks its duties
//   sabotage.ts    bugs in the untrusted parts of honest replicas, with bundles from junk.ts
//   lossy-lanes.ts lanes of honest replicas that lose batches and reports
//   old-keys.ts    a thief of the keys of ended epochs
//
// What a run can meet:
//   - Messages: delayed, lost, duplicated, reordered, or with a flipped bit; some paths lose all that is larger than a
//     vote.
//   - Connections: cut, clogged, partitioned one way or both, slow to come up; sometimes bad for minutes.
//   - Uplinks: thin, unequal and changing, from 0.3 to 100 Mbit/s; a host's connections take turns, and votes wait in a
//     shared queue of 100 ms.
//   - Batches: a member gives them to the primary alone, to all others, late, or with two signatures; holds them and
//     does not vote; or withholds them, or pretends to lack them.
//   - Processes: crashes at any moment or at a point of a write, power cuts, hangs; the log and the guard each lose or
//     keep the interrupted write.
//   - Disks: slow, hung or low.
//   - Clocks: drift, jumps, and errors of weeks.
//   - Primaries: delay all bundles, release them one by one, stay just within the allowed lateness, or censor one
//     client.
//   - Lost state: a lost sign-state, a lost log, a silent rollback, or a second host with the key; such a replica
//     counts among the f.
//   - Changes: members, keys, addresses, limits, policy, rules and crash-fault protocols change regardless of faults; a
//     hostile operator ends epoch after epoch.
//   - Lossy lanes: in one trial of a quarter of the PBFT seeds, the lanes of all honest members lose batches, reports
//     and wants.
//   - Clients: retransmit, replay old bundles and grants, begin new sessions, and fill a small table of sessions.

import { unreachable } from '../../../protocol/base/assert.ts';
import type { Random } from '../random.ts';
import type { CrashPoint, InterruptedWrites } from '../world/replica.ts';
import type { Dawdling } from './dawdler.ts';
import { SMUGGLINGS, type Smuggling } from './smuggler.ts';
import type { Sabotage } from './untrusted-parts.ts';

interface Timed {
  /** Milliseconds from the start. */
  readonly at: number;
  /** Milliseconds; null: for ever. */
  readonly lasts: number | null;
}

export type Fault = Timed &
  (
    | { readonly kind: 'delay' /** Mean of an exponential one, on every link. */; readonly meanMs: number }
    | { readonly kind: 'loss' | 'duplication' | 'corruption' /** Share of the messages. */; readonly rate: number }
    | { readonly kind: 'reordering' }
    | { readonly kind: 'clogged-link' | 'cut-link'; readonly from: number; readonly to: number }
    | { readonly kind: 'partition'; readonly side: readonly number[] }
    /** Messages from the side to the others are lost; the opposite direction works. */
    | { readonly kind: 'one-way-partition'; readonly side: readonly number[] }
    /** The links of these replicas lose every message that is larger than a vote, by default in both directions. */
    | { readonly kind: 'narrow-path'; readonly side: readonly number[]; readonly only?: 'outgoing' | 'incoming' }
    | { readonly kind: 'isolation'; readonly node: number }
    /**
     * Crashes at `at`, or when a write next reaches `point`, which may never happen. 'primary' means the leader of the
     * latest view at that time, because the others must cope with its unfinished work.
     */
    | ({
        readonly kind: 'crash';
        readonly node: number | 'primary';
        readonly point: CrashPoint | 'now';
      } & InterruptedWrites)
    | ({ readonly kind: 'power-cut' } & InterruptedWrites)
    | { readonly kind: 'slow-disk'; readonly node: number; readonly meanMs: number }
    | { readonly kind: 'slow-link'; readonly node: number; readonly meanMs: number }
    /** Of overlapping limits, the lowest holds. */
    | { readonly kind: 'thin-uplinks'; readonly side: readonly number[]; readonly bytesPerMs: number }
    | { readonly kind: 'clock-drift'; readonly node: number /** 1 is right. */; readonly rate: number }
    | { readonly kind: 'clock-jump'; readonly node: number; readonly ms: number }
    /** These hosts' wall clocks are wrong by the same amount until the fault ends. */
    | { readonly kind: 'wrong-clocks'; readonly side: readonly number[]; readonly ms: number }
    | { readonly kind: 'stall'; readonly node: number }
    | Forgetting
    /**
     * From then on a second host runs with its key, from a copy of its disk, and every peer talks to one of the two.
     */
    | { readonly kind: 'twin'; readonly node: number }
    /** No write completes until the fault ends. */
    | { readonly kind: 'disk-stall'; readonly node: number }
    /** The current primary delays its proposals. */
    | { readonly kind: 'slow-primary'; readonly dawdling: Dawdling }
    /** The adversary controls the replica and its key. */
    | { readonly kind: 'liar'; readonly node: number }
    /** A liar that never leads or votes, and only asks for later views. */
    | { readonly kind: 'shirker'; readonly node: number }
    /** A liar that changes single fields of its messages (falsifier.ts). */
    | { readonly kind: 'falsifier'; readonly node: number; readonly seed: number }
    /** A liar that replays, imitates and forges (insider/insider.ts). */
    | { readonly kind: 'insider'; readonly node: number; readonly seed: number }
    /** A liar that misuses separate bodies (smuggler.ts). */
    | { readonly kind: 'smuggler'; readonly node: number; readonly how: Smuggling }
    /** A bug in one untrusted part of honest replicas. The run then judges only safety. */
    | Sabotage
    /** The connections of a restarted replica come up one by one. */
    | { readonly kind: 'slow-dialling'; readonly meanMs: number }
    | { readonly kind: 'low-disks'; readonly side: readonly number[] }
    /** The table of sessions has only a few entries, in the whole run. */
    | { readonly kind: 'small-table' }
    /** In one trial, the lanes of all honest members lose batches and reports (trials/lossy-lanes.ts). */
    | { readonly kind: 'lossy-lanes'; readonly seed: number }
    /** In one trial, a second network loses its quorum, and its operators recover it (trials/recovery/). */
    | { readonly kind: 'lost-quorum'; readonly seed: number }
    /** This node's operator ends every epoch as early as it may. The replica is honest. */
    | { readonly kind: 'hostile-operator'; readonly operator: number }
    /** On a permissioned chain, this client has no grant until the fault ends. */
    | { readonly kind: 'revocation'; readonly client: number }
    /** Not a fault: an operator asks the leader to transfer leadership, as before a shutdown. */
    | { readonly kind: 'transfer-leadership' }
    /** Not a fault: the operators submit an epoch change (changes.ts). */
    | EpochChange
  );

export interface EpochChange {
  readonly kind: 'change';
  readonly what:
    | 'add'
    | 'remove'
    | 'rekey'
    | 'parameter'
    | 'operator-key'
    | 'policy'
    | 'address'
    | 'bundle-limit'
    | 'rules';
  /** Selects one of the possible changes. */
  readonly pick: number;
}

/** A replica loses state, and counts among the f until it has recovered. A fault that would exceed f is skipped. */
type Forgetting = {
  readonly node: number;
  /** The replica is isolated or mute for this long before it crashes, so that no peer sees its last signatures. */
  readonly unheardMs: number;
  readonly unheard: 'alone' | 'mute';
} & StateLoss;

type StateLoss =
  /**
   * The sign-state is lost and replaced by a quarantined one.
   * The log is kept, wiped, or restored to its state at `copiedAt`.
   */
  | {
      readonly kind: 'amnesia';
      readonly log: 'wiped' | 'kept' | 'older';
      readonly copiedAt: number;
    }
  /** The log is lost, but not the sign-state. The replica starts with an empty log (REC-6). */
  | { readonly kind: 'lost-log' }
  /**
   * The whole disk silently returns to its state at `copiedAt`. The replica may notice (REC-9);
   * otherwise the operator does when the fault ends.
   */
  | { readonly kind: 'rollback'; readonly copiedAt: number };

export type ForgettingFault = Timed & Forgetting;
export type FaultKind = Fault['kind'];

const FORGETTING = ['amnesia', 'lost-log', 'rollback'] as const;
type Special =
  | 'liar'
  | 'shirker'
  | 'falsifier'
  | 'insider'
  | 'smuggler'
  | 'sabotage'
  | 'thin-uplinks'
  | 'slow-dialling'
  | 'low-disks'
  | 'small-table'
  | 'lossy-lanes'
  | 'lost-quorum'
  | 'hostile-operator'
  | 'revocation'
  | 'wrong-clocks'
  | 'slow-link'
  | 'twin'
  | 'change'
  | 'transfer-leadership'
  | (typeof FORGETTING)[number];

/** The kinds that a seed can enable, with the range of faults per minute. */
const SWARM: Readonly<Record<Exclude<FaultKind, Special | LateKind>, readonly [number, number]>> = {
  delay: [2, 12],
  loss: [2, 12],
  duplication: [1, 8],
  corruption: [1, 8],
  reordering: [1, 8],
  'clogged-link': [2, 20],
  'cut-link': [2, 20],
  partition: [2, 12],
  'one-way-partition': [1, 10],
  isolation: [1, 10],
  crash: [4, 40],
  'power-cut': [1, 4],
  'slow-disk': [1, 12],
  'clock-drift': [1, 6],
  'clock-jump': [1, 8],
  stall: [1, 16],
};

/** Drawn last, so that the other draws stay unchanged. */
const LATE_SWARM: Readonly<Record<LateKind, readonly [number, number]>> = {
  'disk-stall': [1, 8],
  'slow-primary': [1, 6],
  'narrow-path': [1, 8],
};
type LateKind = 'disk-stall' | 'slow-primary' | 'narrow-path';

/**
 * In bytes per ms. The lowest rates are below what synod is made for, so that the few bundles of a run fill them too.
 */
const UPLINK_RATES = [40, 150, 625, 2_500, 12_500];

const TRANSFERS_PER_MINUTE = [1, 30] as const;

/** The kinds that come singly, in the order in which they are drawn. */
const KINDS = Object.keys(SWARM) as (keyof typeof SWARM)[]; // the keys of a literal
const CRASH_POINTS: readonly (CrashPoint | 'now')[] = [
  'now',
  'now',
  'write-begun',
  'log-written',
  'guard-written',
  'spoken',
];

const idsOf = (n: number): number[] => Array.from({ length: n }, (_, id) => id);

export interface Swarm {
  readonly n: number;
  readonly f: number;
  /** Whether a broken replica may lie. If not, it is silent, slow or cut off. Default: yes. */
  readonly liars?: boolean;
  /** Length of the safety phase. */
  readonly ms: number;
  /** The start of permanent faults. Default: the end of the safety phase. */
  readonly foreverAt?: number;
}

/** Returns the faults of one run in order of time: those of the safety phase, and the permanent ones. */
export function drawFaults(random: Random, { n, f, ms, foreverAt = ms, liars = true }: Swarm): Fault[] {
  const on = KINDS.filter(() => random.chance(0.4));
  const faults: Fault[] = [];
  for (const kind of on) {
    const [low, high] = SWARM[kind];
    const count = Math.max(1, Math.round((random.between(low, high) * ms) / 60_000));
    // The mean duration: from very short to much longer than every timeout.
    const lastsMs = random.pick([50, 300, 1_000, 4_000]);
    const strength = random.next();
    for (let i = 0; i < count; i++) {
      const at = random.between(100, ms - 1);
      const lasts = Math.min(1 + random.exponential(lastsMs), ms - at);
      faults.push(drawOne(kind, { at, lasts }, { random, n, strength }));
    }
  }
  const broken = random.shuffled(idsOf(n)).slice(0, random.between(0, f));
  const lies = random.chance(0.3) && liars;
  for (const node of broken) faults.push(...drawForEver(random, { node, ms: foreverAt, lies, n }));
  for (const kind of ['disk-stall', 'slow-primary', 'narrow-path'] as const)
    if (random.chance(0.3)) faults.push(...drawLate(kind, random, { n, ms }));
  return faults.sort((a, b) => a.at - b.at);
}

/** Draws losses of state and second hosts that fit the other faults. Needs separate random numbers. */
export function drawForgetting(random: Random, { n, f, ms }: Swarm, others: readonly Fault[]): Fault[] {
  const all = idsOf(n);
  const broken = brokenForEver(others, n);
  const faults: Fault[] = [];
  if (broken.size < f && random.chance(0.15)) {
    const node = random.pick(all.filter((id) => !broken.has(id)));
    faults.push({ kind: 'twin', at: random.between(100, ms - 1), lasts: null, node });
    broken.add(node);
  }
  if (!random.chance(0.5)) return faults;
  // If f replicas are permanently broken, only they may lose state.
  const victims = broken.size < f ? all : [...broken];
  if (victims.length === 0) return faults;
  for (const kind of FORGETTING.filter(() => random.chance(0.6))) {
    const count = Math.max(1, Math.round((random.between(2, 12) * ms) / 60_000));
    const lastsMs = random.pick([50, 1_000, 8_000]);
    for (let i = 0; i < count; i++) {
      const at = random.between(100, ms - 1);
      const unheardMs = random.pick([0, 1]) * Math.min(random.exponential(600), ms - at);
      const forgets = {
        at,
        lasts: Math.min(unheardMs + 1 + random.exponential(lastsMs), ms - at),
        node: random.pick(victims),
        unheardMs,
        unheard: random.pick(['alone', 'mute'] as const),
      };
      const copiedAt = Math.max(50, at - 1 - random.exponential(random.pick([200, 2_000, 20_000])));
      const log = random.pick(['wiped', 'wiped', 'kept', 'older'] as const);
      if (kind === 'amnesia') faults.push({ kind, ...forgets, log, copiedAt });
      else if (kind === 'rollback') faults.push({ kind, ...forgets, copiedAt });
      else faults.push({ kind, ...forgets });
    }
  }
  return faults;
}

/**
 * [CFT-H-1] Draws leadership transfers for half of the crash-fault runs that have a leader.
 * Needs separate random numbers.
 */
export function drawLeadershipTransfers(random: Random, ms: number): Fault[] {
  if (random.chance(0.5)) return [];
  const count = Math.max(1, Math.round((random.between(...TRANSFERS_PER_MINUTE) * ms) / 60_000));
  return Array.from({ length: count }, () => ({
    kind: 'transfer-leadership',
    at: random.between(100, ms - 1),
    lasts: 0,
  }));
}

/**
 * [BLK-4] [BLK-9] In one run out of four, one or more clocks are wrong by hours or weeks, which is longer than a run.
 * Every replica restarts before and after the clocks are corrected. Needs separate random numbers.
 */
export function drawWrongClocks(random: Random, { n, ms }: Pick<Swarm, 'n' | 'ms'>): Fault[] {
  if (!random.chance(0.25)) return [];
  const all = idsOf(n);
  const side = random.shuffled(all).slice(0, random.pick([1, random.between(1, n), n]));
  const at = random.between(0, ms >> 2);
  const lasts = random.between(ms >> 2, ms >> 1);
  const offsetMs = random.pick([-1, 1, 1]) * random.between(1, 720) * 3_600_000;
  const restarts = [at, at + lasts].flatMap((from) => {
    const gapMs = random.pick([0, ms >> 5]);
    return all.map((node): Fault => {
      const timed = { at: from + 1 + node * gapMs, lasts: 20 };
      return { kind: 'crash', ...timed, node, point: 'now', log: 'kept', guard: 'kept' };
    });
  });
  const faults: Fault[] = [{ kind: 'wrong-clocks', at, lasts, side, ms: offsetMs }, ...restarts];
  return faults.filter(({ at }) => at + 20 <= ms);
}

/**
 * Draws trouble on all links that follows the other faults.
 * If f allows another liar, one remains when the trouble ends.
 */
export function drawLongTrouble(
  random: Random,
  { n, f, ms, liars }: Swarm,
  lasts: number,
  others: readonly Fault[],
): Fault[] {
  const timed = { at: ms, lasts };
  const trouble = random.pick<Fault>([
    { kind: 'narrow-path', ...timed, side: idsOf(n) },
    { kind: 'loss', ...timed, rate: 0.5 + 0.4 * random.next() },
    { kind: 'delay', ...timed, meanMs: random.between(500, 4_000) },
  ]);
  const broken = brokenForEver(others, n);
  if (liars === false || broken.size >= f) return [trouble];
  const node = random.pick(idsOf(n).filter((id) => !broken.has(id)));
  return [trouble, { kind: 'shirker', at: ms + lasts, lasts: null, node }];
}

/**
 * Draws the faults around the core. `granted` is the number of clients of a permissioned chain, or 0.
 * Needs separate random numbers.
 */
export function drawAroundCore(
  random: Random,
  { n, f, ms, liars, granted, hasOperators }: Swarm & { readonly granted: number; readonly hasOperators: boolean },
  others: readonly Fault[],
): Fault[] {
  const all = idsOf(n);
  const always = { at: 0, lasts: null };
  const faults: Fault[] = [{ kind: 'slow-dialling', ...always, meanMs: random.pick([10, 100, 600]) }];
  if (random.chance(0.1)) faults.push({ kind: 'small-table', ...always });
  if (random.chance(0.125) && hasOperators)
    faults.push({ kind: 'hostile-operator', ...always, operator: random.pick(all) });
  const broken = brokenForEver(others, n);
  const suspects = broken.size < f ? all : [...broken];
  if (random.chance(0.4) && liars !== false && suspects.length > 0)
    faults.push({ kind: 'falsifier', ...always, node: random.pick(suspects), seed: random.between(0, 1_000_000) });
  const spells = () =>
    Array.from({ length: Math.ceil((random.between(2, 12) * ms) / 60_000) }, () => {
      const at = random.between(100, ms - 1);
      return { at, lasts: Math.min(1 + random.exponential(2_000), ms - at) };
    });
  for (const timed of random.chance(0.25) ? spells() : [])
    faults.push({ kind: 'low-disks', ...timed, side: random.shuffled(all).slice(0, random.between(1, n)) });
  for (const timed of granted > 0 ? spells() : [])
    faults.push({ kind: 'revocation', ...timed, client: random.between(0, granted - 1) });
  for (const timed of random.chance(0.3) ? [{ at: 0, lasts: ms }, ...spells()] : []) {
    const side = random.shuffled(all).slice(0, random.between(1, n));
    faults.push({ kind: 'thin-uplinks', ...timed, side, bytesPerMs: random.pick(UPLINK_RATES) });
  }
  const faulty = brokenForEver([...others, ...faults], n);
  if (random.chance(0.15) && liars !== false && f > 0) {
    const how = random.pick(Object.keys(SMUGGLINGS) as Smuggling[]); // the keys of a literal
    faults.push({ kind: 'smuggler', ...always, node: random.pick(faulty.size < f ? all : [...faulty]), how });
  }
  return faults;
}

function drawLate(kind: LateKind, random: Random, { n, ms }: { n: number; ms: number }): Fault[] {
  const [low, high] = LATE_SWARM[kind];
  const count = Math.max(1, Math.round((random.between(low, high) * ms) / 60_000));
  const lastsMs = random.pick([300, 1_000, 4_000]);
  return Array.from({ length: count }, (): Fault => {
    const at = random.between(100, ms - 1);
    const timed = { at, lasts: Math.min(1 + random.exponential(lastsMs), ms - at) };
    if (kind === 'disk-stall') return { kind, ...timed, node: random.between(0, n - 1) };
    if (kind === 'narrow-path')
      return { kind, ...timed, side: random.shuffled(idsOf(n)).slice(0, random.between(1, n)) };
    return { kind, ...timed, dawdling: drawDawdling(random) };
  });
}

/** Draws a slow primary's behaviour. Its delays stay below a view timeout of 500 ms. */
export function drawDawdling(random: Random): Dawdling {
  const how = random.pick(['constant', 'trickle', 'adaptive', 'censor'] as const);
  return how === 'constant' || how === 'trickle' ? { how, ms: random.between(100, 480) } : { how };
}

function drawOne(
  kind: keyof typeof SWARM,
  timed: Timed,
  { random, n, strength }: { random: Random; n: number; strength: number },
): Fault {
  const node = () => random.between(0, n - 1);
  const side = () => random.shuffled(idsOf(n)).slice(0, random.between(1, n - 1));
  const interrupted = (): InterruptedWrites => ({
    log: random.chance(0.5) ? 'lost' : 'kept',
    guard: random.chance(0.5) ? 'lost' : 'kept',
  });
  switch (kind) {
    case 'delay':
      return { kind, ...timed, meanMs: Math.ceil(strength * 150) };
    case 'loss':
      return { kind, ...timed, rate: strength * 0.4 };
    case 'duplication':
      return { kind, ...timed, rate: strength * 0.2 };
    case 'corruption':
      return { kind, ...timed, rate: strength * 0.5 };
    case 'reordering':
      return { kind, ...timed };
    case 'clogged-link':
    case 'cut-link': {
      const from = node();
      return { kind, ...timed, from, to: (from + random.between(1, n - 1)) % n };
    }
    case 'partition':
    case 'one-way-partition':
      return { kind, ...timed, side: side() };
    case 'isolation':
    case 'stall':
      return { kind, ...timed, node: node() };
    case 'crash':
      return {
        kind,
        ...timed,
        node: random.chance(0.4) ? 'primary' : node(),
        point: random.pick(CRASH_POINTS),
        ...interrupted(),
      };
    case 'power-cut':
      return { kind, ...timed, ...interrupted() };
    case 'slow-disk':
      return { kind, ...timed, node: node(), meanMs: Math.ceil(strength * 400) };
    case 'clock-drift':
      return { kind, ...timed, node: node(), rate: 1 + (random.next() - 0.5) * 0.1 };
    case 'clock-jump':
      return { kind, ...timed, node: node(), ms: random.between(-60_000, 60_000) };
  }
}

/** Draws a replica's permanent fault. It begins after the safety phase, but a liar lies from the start. */
function drawForEver(
  random: Random,
  { node, ms, lies, n }: { node: number; ms: number; lies: boolean; n: number },
): Fault[] {
  const timed = { at: ms, lasts: null };
  if (lies) return [{ kind: 'liar', at: 0, lasts: null, node }];
  switch (random.pick(['down', 'cut-off', 'deaf', 'mute', 'slow'] as const)) {
    case 'down':
      return [{ kind: 'crash', ...timed, node, point: 'now', log: 'lost', guard: 'lost' }];
    case 'cut-off':
      return [{ kind: 'isolation', ...timed, node }];
    case 'mute':
      return [{ kind: 'one-way-partition', ...timed, side: [node] }];
    case 'deaf': {
      const side = idsOf(n).filter((id) => id !== node);
      return [{ kind: 'one-way-partition', ...timed, side }];
    }
    case 'slow':
      return [
        { kind: 'slow-disk', ...timed, node, meanMs: random.between(100, 1_500) },
        { kind: 'slow-link', ...timed, node, meanMs: random.between(50, 1_000) },
      ];
  }
}

/** Returns the replicas that have a permanent fault. */
export function brokenForEver(faults: readonly Fault[], n: number): Set<number> {
  const broken = new Set<number>();
  for (const fault of faults) {
    if (fault.lasts !== null) continue;
    if ('node' in fault && fault.node !== 'primary') broken.add(fault.node);
    // A side of one is mute; a side of all but one leaves that one deaf.
    else if ('side' in fault && fault.side.length === 1) broken.add(fault.side[0]!);
    else if ('side' in fault) for (let id = 0; id < n; id++) if (!fault.side.includes(id)) broken.add(id);
  }
  return broken;
}

/** Returns one readable line. */
export function describeFault(fault: Fault): string {
  const from = (fault.at / 1000).toFixed(3).padStart(9);
  const lasts = fault.lasts === null ? 'for ever' : `for ${fault.lasts} ms`;
  return `${from} ${what(fault)} ${lasts}`;
}

function what(fault: Fault): string {
  switch (fault.kind) {
    case 'delay':
      return `delay of ${fault.meanMs} ms on average`;
    case 'loss':
    case 'duplication':
    case 'corruption':
      return `${fault.kind} of ${(100 * fault.rate).toFixed(1)} % of the messages`;
    case 'reordering':
      return 'messages out of order';
    case 'clogged-link':
      return `link of node-${fault.from} to node-${fault.to} clogged`;
    case 'cut-link':
      return `link of node-${fault.from} to node-${fault.to} cut`;
    case 'partition':
      return `partition, on one side ${names(fault.side)},`;
    case 'one-way-partition':
      return `no messages arrive from ${names(fault.side)}`;
    case 'narrow-path':
      return `${fault.only ?? 'all'} links of ${names(fault.side)} lose messages larger than a vote`;
    case 'shirker':
      return `node-${fault.node} only asks for later views`;
    case 'isolation':
      return `node-${fault.node} alone`;
    case 'crash': {
      const when = fault.point === 'now' ? '' : ` when ${fault.point},`;
      const who = fault.node === 'primary' ? 'the primary' : `node-${fault.node}`;
      return `${who} crashes${when} (log ${fault.log}, guard ${fault.guard}), down`;
    }
    case 'power-cut':
      return `power cut everywhere (log ${fault.log}, guard ${fault.guard})`;
    case 'slow-disk':
      return `disk of node-${fault.node} slow, ${fault.meanMs} ms on average,`;
    case 'slow-link':
      return `links of node-${fault.node} slow, ${fault.meanMs} ms on average,`;
    case 'clock-drift':
      return `clock of node-${fault.node} at ${fault.rate.toFixed(4)} of its speed`;
    case 'clock-jump':
      return `clock of node-${fault.node} off by ${fault.ms} ms`;
    case 'wrong-clocks':
      return `clocks of ${names(fault.side)} wrong by ${fault.ms / 3_600_000} h`;
    case 'stall':
      return `node-${fault.node} hangs`;
    case 'amnesia': {
      const log = fault.log === 'older' ? `that of ${(fault.copiedAt / 1000).toFixed(3)}` : fault.log;
      return `node-${fault.node} loses its sign-state (log ${log})${describeUnheard(fault)}, down`;
    }
    case 'lost-log':
      return `node-${fault.node} loses its log${describeUnheard(fault)}, down`;
    case 'rollback':
      return `disk of node-${fault.node} as it was at ${(fault.copiedAt / 1000).toFixed(3)}${describeUnheard(fault)}, unnoticed`;
    case 'twin':
      return `node-${fault.node} runs on two hosts`;
    case 'disk-stall':
      return `disk of node-${fault.node} hangs`;
    case 'slow-primary': {
      const { dawdling } = fault;
      return `the primary holds bundles back, ${dawdling.how}${'ms' in dawdling ? ` every ${dawdling.ms} ms` : ''},`;
    }
    case 'liar':
      return `node-${fault.node} lies`;
    case 'falsifier':
      return `node-${fault.node} falsifies fields of its messages (${fault.seed})`;
    case 'insider':
      return `node-${fault.node} replays, imitates and forges (${fault.seed})`;
    case 'smuggler':
      return `node-${fault.node} ${SMUGGLINGS[fault.how]}`;
    case 'sabotage':
      return `sabotage of ${fault.part} in ${fault.nodes ? names(fault.nodes) : 'all nodes'}, every ${fault.everyMs} ms (${fault.seed}),`;
    case 'thin-uplinks':
      return `uplinks of ${names(fault.side)} carry ${fault.bytesPerMs / 125} Mbit/s`;
    case 'slow-dialling':
      return `connections come up ${fault.meanMs} ms after a start, on average,`;
    case 'low-disks':
      return `disks of ${names(fault.side)} low`;
    case 'small-table':
      return 'a small table of sessions';
    case 'lossy-lanes':
      return `in one trial the lanes lose batches and reports (${fault.seed}), drawn`;
    case 'lost-quorum':
      return `in one trial a network loses its quorum and is recovered (${fault.seed}), drawn`;
    case 'hostile-operator':
      return `the operator of node-${fault.operator} changes its address whenever it may`;
    case 'revocation':
      return `client-${fault.client} has no grant`;
    case 'transfer-leadership':
      return 'the primary is asked to transfer leadership,';
    case 'change':
      return `operators: ${fault.what} (${fault.pick}),`;
    default:
      return unreachable(fault);
  }
}

const describeUnheard = ({ unheard, unheardMs }: Pick<ForgettingFault, 'unheard' | 'unheardMs'>): string =>
  unheardMs === 0 ? '' : ` after ${unheardMs} ms ${unheard}`;

const names = (side: readonly number[]): string =>
  [...side]
    .sort((a, b) => a - b)
    .map((id) => `node-${id}`)
    .join(', ');
