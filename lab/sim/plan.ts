// Draws all that a seed decides before its run begins: the size and parameters of the cluster, the clients' habits, and
// the list of faults. run.ts carries the plan out. A fault's number is its index in the plan, so `--faults` and
// shrink.ts can select faults by number.
//
// Most features draw from a stream of their own (`STREAM` in random.ts), so that a new feature does not change the
// other draws of an old seed. Within one stream the order of the draws matters, even the order of the fields in an
// object literal.
//
// A plan must stay within what the protocol promises, or a run would fail without a bug. For example, at most f
// replicas break permanently, and no replica lies or loses state in crash-fault mode.

import { toHex } from '../../crypto/bytes.ts';
import { WINDOW_MAX } from '../../protocol/base/bounds.ts';
import { hasLeader, isByzantine, type Protocol, quorumsAmong } from '../../protocol/base/modes.ts';
import { RULES_MIN, thisBuild } from '../../protocol/base/versions.ts';
import type { GenesisDocument } from '../../protocol/chain/genesis.ts';
import { drawChanges, drawRulesChange, SPARE_NODES, withChanges } from './faults/changes.ts';
import type { Dawdling } from './faults/dawdler.ts';
import type { Fault, Swarm } from './faults/faults.ts';
import {
  brokenForEver,
  drawAroundCore,
  drawFaults,
  drawForgetting,
  drawLeadershipTransfers,
  drawLongTrouble,
  drawWrongClocks,
} from './faults/faults.ts';
import { drawInsiderFaults } from './faults/insider/occasions.ts';
import { drawSabotage } from './faults/sabotage.ts';
import { isPinnedSeed } from './pinned-seeds.ts';
import { Random, STREAM, seedOf } from './random.ts';
import type { Habits } from './users/clients.ts';
import { ISSUER_NAMES } from './users/issuers.ts';
import type { Faults } from './world/network.ts';
import { keyPair } from './world/signatures.ts';

export interface PlanOptions {
  readonly seed: number;
  /** Default: pbft. */
  readonly protocol?: Protocol;
  /** Replicas; null: drawn. */
  readonly n: number | null;
  /**
   * Replicas that may be permanently broken, lie or lose state at once. Default and maximum:
   * as many as n replicas tolerate.
   */
  readonly f?: number | null;
  /** Length of the safety phase in simulated milliseconds, at least 1000. */
  readonly ms: number;
  /** Null: one seed in 16 has them. */
  readonly realSignatures: boolean | null;
  /** Whether the operators change the epoch. Default: in one run out of three. */
  readonly changes?: boolean | null;
  /**
   * True leaves out permissioned chains, the faults that follow the wrong clocks, and the trials of ending.ts.
   * For tests that pin a seed to one situation in a core.
   */
  readonly coreOnly?: boolean;
}

/** The draws of one seed. */
export interface Plan {
  readonly n: number;
  readonly f: number;
  readonly realSignatures: boolean;
  /** The rules of the genesis document. */
  readonly rules: number;
  /** Whether the members have operators. */
  readonly operators: boolean;
  /** Additional nodes, if the operators make random changes. */
  readonly spare: number;
  /** Public keys in hex. Undefined on an open chain. */
  readonly issuers: string[] | undefined;
  readonly parameters: NonNullable<GenesisDocument['parameters']>;
  /** Decided blocks that each replica keeps. */
  readonly retain: readonly number[];
  readonly base: Faults;
  readonly habits: Habits;
  /** Mean time between two reads of one reader. Null if there are no readers. */
  readonly readEveryMs: number | null;
  readonly noticeMs: number | null;
  /** How the primary delays proposals in the final trial. Null if it does not. */
  readonly dawdling: Dawdling | null;
  /** Whether clients fall silent before the last quarantine has ended. */
  readonly endsQuietly: boolean;
  /** How long the network is bad after the other faults, in milliseconds; mostly 0. */
  readonly troubleMs: number;
  /** Whether the run continues after recovery, to check that the chain does not stop again. */
  readonly watchesProgress: boolean;
  /**
   * Ordinary faults, then epoch changes, leadership transfers, wrong clocks, those around the core, insiders,
   * sabotage, a change of the rules, lossy lanes, and a lost quorum.
   * A fault's number is its index here.
   */
  readonly faults: readonly Fault[];
}

/**
 * Cheap Paxos drops a failed main, and only the other mains know the later decisions. If they all fail before it
 * rejoins, the protocol stops (Lamport and Massa, section 3.2).
 * So permanent faults begin only after all mains have been healthy for this long.
 */
export const MAINS_WELL_MS = 12_000;
/**
 * Replicas that may lose state or be broken at once, in runs with epoch changes.
 * The smallest network tolerates no more.
 */
export const FORGETFUL_WITH_CHANGES_MAX = 1;
/** The lease of Multi-Paxos, in runs that have one. It is as long as the shortest view timeout that is drawn. */
const LEASE_MS = 400;
/**
 * The habits of clients in a run with a wide window.
 * A primary goes far ahead only with large blocks, and only if many bundles wait.
 */
const FILLS_WINDOWS: Partial<Habits> = {
  clients: 1,
  everyMs: 1_500,
  ahead: WINDOW_MAX,
  bytesMin: 48 << 10,
  bytesMax: 48 << 10,
  sessionBundles: 1_000_000,
};
/** One seed in so many has trouble that lasts minutes. */
const LONG_TROUBLE_ONE_IN = 20;
/** This share of the PBFT seeds has insiders, if the network tolerates a faulty member. */
const INSIDER_SHARE = 1 / 3;
/** In this share of the PBFT seeds, the lanes lose at will in one trial. */
const LOSSY_LANES_SHARE = 1 / 4;
/** In this share of the seeds, a network loses its quorum in one trial. */
const LOST_QUORUM_SHARE = 1 / 2;
/** One seed in so many has real signatures. */
const REAL_SIGNATURES_ONE_IN = 16;
/** The longest validity of a bundle in a run with a small table, in blocks. A full table then soon has room again. */
const SHORT_HORIZON = 64;

/** Returns the plan of a seed. Equal options give equal plans. */
export function drawPlan(options: PlanOptions): Plan {
  const plan = drawCorePlan(options);
  if (options.coreOnly === true) return plan;
  const { seed, ms, changes, protocol = 'pbft' } = options;
  const random = new Random(seedOf(seed, STREAM.aroundCore));
  const isClosed = random.chance(0.25);
  const hasOperators = changes !== false;
  const granted = isClosed ? plan.habits.clients : 0;
  const swarm = { n: plan.n, f: plan.f, ms, liars: isByzantine(protocol), granted, hasOperators };
  const faults = drawAroundCore(random, swarm, plan.faults);
  const sabotage = drawSabotage(new Random(seedOf(seed, STREAM.sabotage)), swarm);
  if (isByzantine(protocol)) faults.push(...drawInsiders(seed, swarm, [...plan.faults, ...faults]));
  const isSmall = faults.some(({ kind }) => kind === 'small-table');
  const rulesChange = hasOperators ? drawRulesChange(new Random(seedOf(seed, STREAM.rulesChange)), ms) : [];
  const lossyLanes = hasOperators && isByzantine(protocol) ? drawLossyLanes(seed) : [];
  const lostQuorum = hasOperators ? drawLostQuorum(seed) : [];
  return {
    ...plan,
    rules: drawRules(seed, [...faults, ...rulesChange]),
    operators: hasOperators,
    issuers: isClosed ? ISSUER_NAMES.map((name) => toHex(keyPair(name).publicKey)) : undefined,
    parameters: { ...plan.parameters, ...(isSmall ? { validUntilHorizon: SHORT_HORIZON } : {}) },
    // [REQ-2] A primary owes no bundle that has expired, or that finds the table full (SES-5).
    // With a small table most bundles do.
    dawdling: isSmall ? null : plan.dawdling,
    faults: [...plan.faults, ...faults, ...sabotage, ...rulesChange, ...lossyLanes, ...lostQuorum],
  };
}

/** Returns the rules of the genesis document. The versions differ only in what one operator may do alone (EPO-39). */
function drawRules(seed: number, faults: readonly Fault[]): number {
  const hasHostileOperator = faults.some(({ kind }) => kind === 'hostile-operator');
  if (hasHostileOperator && new Random(seedOf(seed, STREAM.rules)).chance(0.5)) return thisBuild.rules;

  const activatesRules = faults.some((fault) => fault.kind === 'change' && fault.what === 'rules');
  return activatesRules || isPinnedSeed(seed) ? RULES_MIN : thisBuild.rules;
}

function drawLossyLanes(seed: number): Fault[] {
  const random = new Random(seedOf(seed, STREAM.lossyLanes));
  if (!random.chance(LOSSY_LANES_SHARE)) return [];
  return [{ kind: 'lossy-lanes', at: 0, lasts: null, seed: random.between(0, 1_000_000) }];
}

function drawLostQuorum(seed: number): Fault[] {
  const random = new Random(seedOf(seed, STREAM.lostQuorum));
  if (!random.chance(LOST_QUORUM_SHARE)) return [];
  return [{ kind: 'lost-quorum', at: 0, lasts: null, seed: random.between(0, 1_000_000_000) }];
}

/** Draws insiders among the broken members, or among the others while fewer than f are broken. */
function drawInsiders(seed: number, swarm: Swarm & { hasOperators: boolean }, others: readonly Fault[]): Fault[] {
  const random = new Random(seedOf(seed, STREAM.insider));
  const { n, f } = swarm;
  if (!random.chance(INSIDER_SHARE) || f === 0) return [];

  // Member 0 leads first, and a primary can lie more than a follower.
  const shuffled = random.shuffled(Array.from({ length: n }, (_, id) => id));
  const candidates = new Set([...brokenForEver(others, n), ...(random.chance(0.5) ? [0] : []), ...shuffled]);
  const insiders = [...candidates].slice(0, f).slice(-random.between(1, f));
  return drawInsiderFaults(random, { ...swarm, insiders });
}

function drawCorePlan({
  seed,
  n,
  ms,
  f: most = null,
  realSignatures,
  changes = null,
  protocol = 'pbft',
}: PlanOptions): Plan {
  const random = new Random(seedOf(seed, STREAM.plan));
  const lies = isByzantine(protocol);
  const drawnN = random.pick(lies ? [4, 4, 4, 5, 6, 7] : [3, 3, 3, 4, 5, 7]);
  const size = n ?? drawnN;
  const f = Math.min(quorumsAmong(protocol, size).f, most ?? size);
  const retain = random.pick([8, 32, Number.POSITIVE_INFINITY]);
  const changesDrawn = drawChanges(new Random(seedOf(seed, STREAM.changes)), { ms, wanted: changes });
  const validFor = random.pick([100, 3_000, 3_000]);
  const trouble = new Random(seedOf(seed, STREAM.longTrouble));
  const troubleMs = trouble.chance(1 / LONG_TROUBLE_ONE_IN) ? trouble.between(60_000, 180_000) : 0;
  const swarm: Swarm = {
    n: size,
    f,
    ms,
    liars: lies,
    ...(protocol === 'cheap-paxos' ? { foreverAt: ms + troubleMs + MAINS_WELL_MS } : {}),
  };
  const faults = drawFaults(new Random(seedOf(seed, STREAM.faults)), swarm);
  if (troubleMs > 0) faults.push(...drawLongTrouble(trouble, swarm, troubleMs, faults));
  const operators = changesDrawn.length > 0;
  const window = drawWideWindow(new Random(seedOf(seed, STREAM.wideWindow)));
  const reading = new Random(seedOf(seed, STREAM.readPlan));
  const readEveryMs = !lies && reading.chance(0.5) ? null : reading.pick(lies ? [100, 500] : [20, 100, 500]);
  // Only Multi-Paxos has leases, and operators might switch to another protocol.
  const leased = readEveryMs !== null && protocol === 'multi-paxos' && !operators && reading.chance(0.5);
  // If members leave, four may remain, which tolerate one fault.
  const forgetful = operators ? { ...swarm, f: Math.min(f, FORGETFUL_WITH_CHANGES_MAX) } : swarm;
  // In crash-fault mode a replica that loses state cannot restart (CFT-R-1).
  if (lies) faults.push(...drawForgetting(new Random(seedOf(seed, STREAM.forgetting)), forgetful, faults));
  return {
    n: size,
    f,
    rules: RULES_MIN,
    realSignatures: realSignatures ?? seed % REAL_SIGNATURES_ONE_IN === 0,
    parameters: {
      checkpointInterval: random.pick([16, 32, 64]),
      window: random.pick([1, 4, 8]),
      ...(window === null ? {} : { window, blockBundlesMax: 1 }),
      ...(leased ? { leaseMs: LEASE_MS } : {}),
    },
    readEveryMs,
    retain: Array.from({ length: size }, () => (random.chance(0.8) ? retain : Number.POSITIVE_INFINITY)),
    base: drawBase(random),
    habits: { ...drawHabits(random, seed), validFor, ...(window === null ? {} : FILLS_WINDOWS) },
    noticeMs: random.pick([null, 300, 2_000]),
    // In crash-fault mode no member delays on purpose.
    dawdling: lies ? drawTrial(new Random(seedOf(seed, STREAM.slowPrimary))) : null,
    endsQuietly: lies && new Random(seedOf(seed, STREAM.quietEnd)).chance(0.5),
    troubleMs,
    watchesProgress: troubleMs > 0 || trouble.chance(1 / 8),
    operators,
    spare: operators ? SPARE_NODES : 0,
    issuers: undefined,
    faults: [
      ...withChanges(
        (leased ? withinBound(faults) : faults).sort((a, b) => a.at - b.at),
        changesDrawn,
        size,
      ),
      ...(lies || !hasLeader({ protocol })
        ? []
        : drawLeadershipTransfers(new Random(seedOf(seed, STREAM.leadershipTransfers)), ms)),
      ...drawWrongClocks(new Random(seedOf(seed, STREAM.wrongClocks)), { n: size, ms }),
    ],
  };
}

const drawBase = (random: Random): Plan['base'] => ({
  delayMs: [1, random.pick([2, 5, 20])],
  loss: 0,
  repeat: 0,
  writeMs: [1, random.pick([2, 4, 12])],
  inOrder: true,
});

const drawHabits = (random: Random, seed: number) => ({
  clients: random.between(1, 4),
  everyMs: random.pick([250, 600, 1_500]),
  ahead: random.pick([1, 2, 8]),
  bytesMax: random.pick([64, 1_024]),
  lifetimeMs: new Random(seedOf(seed, STREAM.lifetimes)).pick([0, 0, 0, 0, 500, 5_000]) || undefined,
  replay: random.pick([0, 0.1]),
  sessionBundles: random.pick([5, 50, 1_000_000]),
  spread: new Random(seedOf(seed, STREAM.spread)).pick([0, 0, 0.5, 0.9]),
});

/** [PBFT-B-2] Returns a wide window, up to the maximum, in one run out of eight. Null keeps the narrow window. */
function drawWideWindow(random: Random): number | null {
  return random.chance(1 / 8) ? random.pick([WINDOW_MAX / 4, WINDOW_MAX / 2, WINDOW_MAX, WINDOW_MAX]) : null;
}

/** [PXS-R-2] Removes overlapping drifts of one clock, which may exceed what leases tolerate. */
function withinBound(faults: readonly Fault[]): Fault[] {
  const until = new Map<number, number>();
  return faults.filter((fault) => {
    if (fault.kind !== 'clock-drift') return true;
    if (fault.at < (until.get(fault.node) ?? 0)) return false;
    until.set(fault.node, fault.at + (fault.lasts ?? Number.POSITIVE_INFINITY));
    return true;
  });
}

/**
 * Draws a slow primary for half of the runs. Some of its delays keep the bounds of progress, and some do not.
 */
function drawTrial(random: Random): Dawdling | null {
  if (random.chance(0.5)) return null;
  const how = random.pick(['constant', 'constant', 'trickle', 'adaptive', 'censor'] as const);
  return how === 'constant' || how === 'trickle' ? { how, ms: random.between(300, 1_500) } : { how };
}
