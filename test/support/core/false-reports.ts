// Ways in which members falsify their reports. The liars go on ordering honestly.

import type { MemberAnswer } from '../../../daemon/inspect/reports/overview.ts';
import { decodeReport, encodeReport, type SelfReport } from '../../../daemon/inspect/reports/self-report.ts';
import { reasonCodes } from '../../../daemon/inspect/why/connection-failures.ts';
import { appStages } from '../../../daemon/inspect/why/schema.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import { phases, waitKinds } from '../../../protocol/explanation.ts';
import { type Look, TROUBLE_AT, type WatchedRun } from './watched-run.ts';

// biome-ignore lint/suspicious/noExplicitAny: a report as JSON, which a lie may bend in any way
type Json = any;

interface Plot {
  /** The honest members to blame. */
  readonly targets: number[];
  readonly liars: readonly number[];
  /** The same for all liars, so that they agree. */
  readonly random: Random;
  /** The liar's true report from before the trouble. */
  readonly calm: Json;
}

const HOUR = 3_600_000;
const words = [...phases, ...waitKinds, ...appStages, ...reasonCodes];

const waitOf = ({ explanation: e }: Json, what: string, missing: number[], more = {}) => [
  { what, height: e.height + 1, view: e.view, have: 1, need: e.quorum, missing, since: e.at - HOUR, ...more },
];
const peersOf = ({ explanation }: Json, ids: readonly number[]): Json[] =>
  explanation.peers.filter(({ replica }: Json) => ids.includes(replica));

const coherent = {
  'all is well': (r, { calm }) => {
    const e = r.explanation;
    const peers = calm.explanation.peers.map((peer: Json) => ({ ...peer, heardAt: e.at, view: e.view }));
    Object.assign(e, { peers, waits: [], phase: 'ordering', disks: calm.explanation.disks });
    Object.assign(r, { service: { ...calm.service, quietMs: 0 }, writingMs: 0 });
  },
  replay: (r, { calm }) => Object.assign(r, calm),
  'nobody is served': (r) => {
    const hours = { waitingMs: HOUR, quietMs: HOUR, requests: [{ kind: 'receipt', ms: HOUR, usualMs: 1 }] };
    Object.assign(r.service, hours);
    Object.assign(r, { oldestMs: HOUR, certificate: null, state: { executed: 9, certified: 0, waitingMs: HOUR } });
    r.explanation.mempool.bundles = 9e6;
  },
  deaf: (r) => r.explanation.peers.map((peer: Json) => Object.assign(peer, { connected: false })),
  'deaf to some': (r, { targets, random }) => {
    for (const peer of peersOf(r, targets)) peer.connected = false;
    r.failures = targets.map((replica) => ({ replica, code: random.pick(reasonCodes) }));
  },
  'small frames': (r, { targets }) => (r.failures = targets.map((replica) => ({ replica, code: 'small-frames' }))),
  'no votes': (r, { targets }) => {
    for (const peer of peersOf(r, targets)) peer.votes = { heard: 0, of: 8, silentSince: r.explanation.at - HOUR };
  },
  waits: (r, { targets, random }) => {
    r.explanation.phase = random.pick(phases);
    r.explanation.waits = waitOf(r, random.pick(waitKinds), targets, random.chance(0.3) ? { otherwise: targets } : {});
  },
  'view change': (r, { targets }) =>
    Object.assign(r.explanation, { phase: 'view-change', waits: waitOf(r, 'view-change', targets) }),
  quarantine: (r, { targets }) =>
    Object.assign(r.explanation, { phase: 'quarantine', waits: waitOf(r, 'standing', targets) }),
  behind: ({ explanation: e }, { targets }) => {
    const catchUp = { since: e.at - HOUR, what: 'blocks', asked: targets, skipped: [], chunks: null };
    Object.assign(e, { highestSeen: e.height + 999, catchUp });
  },
  'low disks': (r, { targets, liars }) =>
    (r.explanation.disks = { low: [...new Set([...r.explanation.disks.low, ...targets, ...liars])], lowMax: 0 }),
  'slow disk': (r) => Object.assign(r, { writingMs: HOUR, service: { ...r.service, writeMs: HOUR } }),
  accuses: (r, { targets }) => {
    r.explanation.proven = targets;
    r.duplicates = targets.map((replica) => ({ replica, addresses: ['10.0.0.1', '10.0.0.2'] }));
    Object.assign(r, { throttled: targets, fullUplinks: targets });
  },
  'bad primary': ({ explanation: e }) => {
    e.pace = { percent: 1, lateMs: HOUR, lateMsMax: 1, allowedMs: 1, roundMs: 1, owedSince: e.at - HOUR };
    e.clock = { offMs: HOUR, chainAheadMs: HOUR, driftMsMax: 1, misdated: { height: e.height + 1, offMs: HOUR } };
  },
  application: (r, { random }) => (r.app = { stage: random.pick(appStages), height: 1 }),
  draining: (r) => (r.draining = true),
  'own time': ({ explanation: e }, { random }) => (e[random.pick(['at', 'baseTimeoutMs'])] = random.pick([0, 2 ** 50])),
  position: ({ explanation: e }, { random }) => (e[random.pick(['height', 'view', 'epoch', 'primary'])] += 2),
} satisfies Record<string, (report: Json, plot: Plot) => unknown>;

/** Gives drawn fields of the report drawn values of their type. */
function mutate(json: Json, random: Random, rate: number): void {
  for (const [key, value] of Object.entries(json)) {
    if (value !== null && typeof value === 'object' && !random.chance(rate / 4)) mutate(value, random, rate);
    else if (!random.chance(rate)) continue;
    else if (typeof value === 'number') json[key] = random.pick([0, 1, 2, 3, 127, value + 1, value + HOUR, 2 ** 50]);
    else if (typeof value === 'boolean') json[key] = !value;
    else if (words.some((word) => word === value)) json[key] = random.pick(words.slice(0, 12));
    else json[key] = Array.isArray(value) ? [...value, ...value].slice(random.between(0, 3)) : null;
  }
}

const plain = Object.keys(coherent) as (keyof typeof coherent)[]; // the keys of a literal
export const lieKinds = [...plain, 'silence', 'refusal', 'mixture', 'flapping', 'random'] as const;
export type Lie = (typeof lieKinds)[number];

const jsonOf = (report: SelfReport): Json => JSON.parse(Buffer.from(encodeReport(report)).toString());

/** Returns a function that falsifies the answers of the liars, from shortly before the trouble on. */
export function forgery(run: WatchedRun, lie: Lie, liars: readonly number[], seed: number) {
  const first = new Random(seed);
  const honest = first.shuffled(run.cluster.nodes.flatMap(({ id }) => (liars.includes(id) ? [] : Number(id))));
  const targets = honest.slice(0, first.pick([1, 1, 2, honest.length])).sort();
  const before = run.looks.findLast(({ at }) => at < TROUBLE_AT - 500)!;
  return (answer: MemberAnswer, id: number, { at }: Look): MemberAnswer => {
    if (!liars.includes(id) || answer.report === null || at <= before.at) return answer;
    const random = new Random(seedOf(seed, lie === 'flapping' ? Math.floor(at / 500) : 0));
    if (lie === 'silence' || lie === 'refusal')
      return { report: null, problem: lie === 'silence' ? 'silent' : random.pick(['ECONNREFUSED', 'read-refused']) };
    const json = jsonOf(answer.report);
    const calm = jsonOf(before.reports[id] as SelfReport); // all members run before the trouble
    const drawn = () => random.shuffled(plain).slice(0, random.between(lie === 'flapping' ? 0 : 2, 4));
    for (const each of plain.find((kind) => kind === lie) ? [lie as (typeof plain)[number]] : drawn())
      coherent[each](json, { targets, liars, random, calm });
    if (lie === 'random') mutate(json, new Random(seedOf(seed, id, Math.floor(at / 2_000))), 0.03);
    return { report: decodeReport(Buffer.from(JSON.stringify(json))), problem: 'report-malformed' };
  };
}
