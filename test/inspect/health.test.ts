// Holds the health status against what simulated clients really got, with true reports and with f false ones.
// SEEDS=500 runs more seeds, and SEED=7,9 only those. LIES=24 tries each lie in each run.
// VERBOSE=1 prints the headings of a run that fails, and LIST=1 prints one line for each finding.
// Suite: long, background.

import t from 'tap';
import type { NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import { HeadlineDebouncer, SETTLE_MS } from '../../daemon/inspect/reports/headline-debouncer.ts';
import type { SelfReport } from '../../daemon/inspect/reports/self-report.ts';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import type { HealthAssessment } from '../../daemon/inspect/why/health-types.ts';
import { overdueMs } from '../../daemon/inspect/why/service.ts';
import { Random, seedOf } from '../../lab/sim/random.ts';
import { protocols, quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { forgery, type Lie, lieKinds } from '../support/core/false-reports.ts';
import {
  END_AT,
  HEALED_AT,
  type Look,
  reaches,
  TROUBLE_AT,
  type Trouble,
  troubleKinds,
  WatchedRun,
} from '../support/core/watched-run.ts';
import { T } from '../support/core/why-cluster.ts';

t.setTimeout(0);

const { SEED, SEEDS, VERBOSE } = process.env;

/** Returns the seeds that were asked for, or else the usual ones. */
function seedsOr(...usual: number[]): number[] {
  if (SEED !== undefined) return SEED.split(',').map(Number);
  return SEEDS === undefined ? usual : Array.from({ length: Number(SEEDS) }, (_, i) => i);
}

/** Clients must have gone without service for this long before the heading has to say so. */
const LOST_MS = overdueMs(T) + 750;
const HEADINGS_MAX = 5;
const LIES_PER_RUN = Number(process.env.LIES ?? 2);

/** The causes that must head the overview for a health checker that reaches all members. */
const CAUSES: Partial<Record<Trouble, readonly string[]>> = {
  crash: ['member-away', 'no-quorum', 'working-set'],
  hang: ['member-away', 'no-quorum', 'working-set'],
  'low-disks': ['disk-low'],
};

interface Watch {
  readonly run: WatchedRun;
  readonly localNode: number | null;
  readonly liars: readonly number[];
  readonly overviews: readonly NetworkOverview[];
}

const idOf = (name: string) => Number(name.slice('node-'.length));
const saysServed = ({ service: { code } }: NetworkOverview) => code === 'idle' || code === 'served';
const headingOf = ({ service: { code }, causes: [first] }: NetworkOverview) =>
  `${code === 'idle' ? 'served' : code} ${first?.code} ${first?.who}`;

/** Yields the looks at which the first sentence contradicts the clients. */
function* wrongService(watch: Watch): Generator<[number, string]> {
  const { run, localNode, liars, overviews } = watch;
  const { submissions, looks } = run;
  const { oneHonest, quorum, f } = quorumsOf(run.cluster.genesis.initial);
  for (const [i, look] of looks.entries()) {
    const { at, reports } = look;
    const overview = overviews[i]!;
    const idsIn = (each: Look) => honestIn(each, watch).map(({ explanation }) => Number(explanation.self));
    const honest = idsIn(look);
    // A member that has only just come within reach has not changed the heading yet.
    const known = idsIn(looks.findLast((each) => each.at < at - SETTLE_MS) ?? look);
    const isDry = !submissions.some(({ servedAt }) => servedAt > at - LOST_MS && servedAt <= at);
    const unserved = honest.filter((id) => {
      if (!known.includes(id)) return false;
      const own = submissions.filter(({ member }) => member === id);
      const refusals = own.filter((each) => each.isRefused && each.endedAt <= at).map(({ endedAt }) => endedAt);
      const isRefused = at < HEALED_AT && Math.max(...refusals) - Math.min(...refusals) > LOST_MS;
      return isRefused || own.some((each) => each.at < at - LOST_MS && each.endedAt > at && each.servedAt > at);
    });
    if (isDry && unserved.length > 0 && (saysServed(overview) || overview.level === 'well'))
      yield [i, 'nobody is served, and the heading denies it'];
    if (isDry && (unserved.length >= oneHonest || unserved.includes(localNode!)) && overview.level !== 'stopped')
      yield [i, 'nobody is served, and the heading is not red'];
    if (saysServed(overview) && overview.members.filter(({ state }) => state === 'voting').length < quorum)
      yield [i, 'too few vote, and the heading says that users are served'];
    const running = reports.filter((report) => report !== null && report !== 'hangs').length;
    if (running < quorum && at > TROUBLE_AT + 2 * T + SETTLE_MS + 500 && saysServed(overview))
      yield [i, 'no quorum runs, and the heading says that users are served'];
    const isQuick = (from: number, to: number) =>
      submissions.some((each) => each.at >= from && each.at <= to && each.servedAt - each.at < T / 2);
    const works = run.trouble === 'none' || (isQuick(at - 1_000, at - T) && isQuick(at - T, at) && isQuick(at, at + T));
    // WHY-15: if the local node reaches only f honest members, liars can pretend to share their fate.
    const isFooled = liars.length > 0 && honest.filter((id) => !run.victims.includes(id)).length <= f;
    if (works && !isFooled && (overview.service.code === 'stopped' || overview.service.code === 'uncertified'))
      yield [i, 'users are served, and the heading says stopped'];
  }
}

function* wrongCourse({ run, localNode, overviews }: Watch): Generator<[number, string]> {
  const { looks } = run;
  for (const [i, { at }] of looks.entries()) {
    const { level, phase } = overviews[i]!;
    const isCalm = (at > 1_500 && (at < TROUBLE_AT || run.trouble === 'none')) || at === END_AT;
    if (isCalm && level !== 'well') yield [i, 'all is well, and the heading is not'];
    // The status stays `served` for 20 s after the last success.
    if (at === END_AT && !(phase === 'idle' && saysServed(overviews[i]!))) yield [i, 'a quiet chain is not idle'];
  }
  const settled = looks.findLastIndex(({ at }) => at < HEALED_AT);
  const [first] = overviews[settled]!.causes;
  const codes = CAUSES[run.trouble];
  if (
    codes &&
    localNode === null &&
    !(codes.includes(first?.code ?? '') && `${first?.who.map(idOf)}` === `${run.victims}`)
  )
    yield [settled, 'the cause is not named'];
  const blamesDisk = overviews.findIndex(({ causes }) => causes.some(({ code }) => code === 'disk-slow'));
  if (blamesDisk >= 0 && !/disks|hang/.test(run.trouble)) yield [blamesDisk, 'a healthy disk is blamed'];
  const during = overviews.filter((_, i) => looks[i]!.at >= TROUBLE_AT && looks[i]!.at < HEALED_AT).map(headingOf);
  const changes = during.filter((heading, i) => i > 0 && heading !== during[i - 1]);
  if (changes.length > HEADINGS_MAX) yield [0, `the heading changes too often: ${changes.join(' | ')} (${localNode})`];
}

/**
 * Returns the members that an overview blames as a fact, or against which it advises an action.
 * A claim may lead to its source.
 */
const blamedIn = ({ causes, members }: NetworkOverview): number[] =>
  [
    ...causes.flatMap(({ isClaim, who }) => (isClaim ? [] : who)),
    ...causes.flatMap(({ isClaim, by, who, action }) => {
      const claimants = by.length > 0 ? by : who;
      const sources = isClaim ? claimants : [];
      return action?.who.filter((name) => !sources.includes(name)) ?? [];
    }),
    ...members.flatMap(({ name, state }) => (state === 'faulty' ? name : [])),
  ].map(idOf);

/** Returns the true reports of the honest members that the local node reaches. */
const honestIn = (look: Look, { localNode, liars }: Watch): SelfReport[] =>
  look.reports.flatMap((report, id) =>
    report !== null && report !== 'hangs' && reaches(look, localNode, id) && !liars.includes(id) ? report : [],
  );

/** Compares the overviews with those that the same local node gets from true reports. */
function* wrongBlame(watch: Watch, truth: readonly NetworkOverview[]): Generator<[number, string]> {
  const { run, liars, overviews } = watch;
  const { f } = quorumsOf(run.cluster.genesis.initial);
  for (const [i, look] of run.looks.entries()) {
    const overview = overviews[i]!;
    const near = truth.filter((_, j) => Math.abs(run.looks[j]!.at - look.at) <= 2 * SETTLE_MS);
    const honest = honestIn(look, watch);
    // A cause may also be true and yet hidden behind another in the true overview. Then an honest member reports it.
    const isReported = (id: number) =>
      run.looks.some(
        (each) =>
          Math.abs(each.at - look.at) <= SETTLE_MS &&
          honestIn(each, watch).some((report) =>
            diagnose(report).causes.some(
              ({ code, who }) =>
                (report.explanation.self === id &&
                  (code === 'view-change' || (run.cutsPaths && /no-quorum|away|silent/.test(code)))) ||
                (code !== 'no-quorum' && who.some((one) => one === id)),
            ),
          ),
      );
    const excused = [...liars, ...run.victims, ...near.flatMap(blamedIn)];
    const wronged = blamedIn(overview).filter((id) => !excused.includes(id) && !isReported(id));
    if (wronged.length > 0) yield [i, 'an honest member is blamed'];
    if (/undefined|NaN|Infinity/.test(JSON.stringify([overview.headline, overview.causes.map(({ words }) => words)])))
      yield [i, 'a sentence is broken'];
    if (honest.length <= f) continue;
    const { service, waiting, state } = overview;
    const past = run.looks.filter(({ at }) => at <= look.at && at >= look.at - 2 * SETTLE_MS);
    const reports = past.flatMap((each) => each.reports.filter((_, id) => !liars.includes(id)));
    const most = (figure: (report: (typeof honest)[number]) => number | null | undefined) =>
      Math.max(...reports.map((report) => (report && report !== 'hangs' && figure(report)) || 0));
    if (service.waitingMs > most((report) => report.service?.waitingMs)) yield [i, "the wait is a liar's"];
    if ((service.commitMs ?? 0) > most((report) => report.service?.requests[0]?.ms)) yield [i, "the time is a liar's"];
    if ((service.usualMs ?? 0) > most((report) => report.service?.requests[0]?.usualMs))
      yield [i, "the usual time is a liar's"];
    if (waiting.bundles > most(({ explanation }) => explanation.mempool.bundles)) yield [i, "the mempool is a liar's"];
    if ((waiting.oldestMs ?? 0) > most(({ oldestMs }) => oldestMs)) yield [i, "the oldest wait is a liar's"];
    if (state !== null) yield [i, "the state is a liar's"];
    if (liars.some((id) => run.victims.includes(id))) continue;
    // The real cause: one that has settled, and names a victim.
    const namesVictim = ({ isClaim, who }: NetworkOverview['causes'][number]) =>
      !isClaim && who.some((name) => run.victims.includes(idOf(name)));
    if (
      look.at >= HEALED_AT ||
      run.trouble === 'one-way' ||
      !near.every(({ causes }) => causes.slice(0, 1).some(namesVictim))
    )
      continue;
    const isVictims = ({ by }: NetworkOverview['causes'][number]) =>
      by.some((name) => run.victims.includes(idOf(name)));
    if (!overview.causes.some((each) => namesVictim(each) || isVictims(each))) yield [i, 'the real cause is gone'];
    else if (truth[i]!.level === 'stopped' && !namesVictim(overview.causes[0]!))
      yield [i, 'the real cause has left the heading of an outage'];
  }
}

/** Returns the first finding of each kind. */
function told({ run, localNode, overviews }: Watch, about: string, wrongs: Iterable<[number, string]>): string[] {
  const line = (i: number) => `${run.looks[i]!.at} ms: ${overviews[i]!.headline}`;
  const first = new Map([...wrongs].reverse().map(([i, wrong]) => [wrong, i]));
  const causes = (i: number) => overviews[i]!.causes.map(({ words, action }) => `${words} => ${action?.words}`);
  if (VERBOSE && first.size > 0) console.error(overviews.map((_, i) => line(i)).join('\n'));
  return [...first].map(
    ([wrong, i]) => `${wrong}; ${run.title}, local node ${localNode}${about}; ${line(i)} [${causes(i).join(' | ')}]`,
  );
}

function check(t: { same(a: unknown, b: unknown, title: string): void }, run: WatchedRun, wrongs: string[]) {
  if (process.env.LIST) for (const wrong of wrongs) console.error(wrong);
  t.same(wrongs, [], run.title);
}

function checkTruth(run: WatchedRun, localNode: number | null): { overviews: NetworkOverview[]; wrongs: string[] } {
  const watch = { run, localNode, liars: [], overviews: run.overviews(localNode) };
  return { ...watch, wrongs: told(watch, '', [...wrongService(watch), ...wrongCourse(watch)]) };
}

function checkLie(
  setting: Omit<Watch, 'overviews'>,
  lie: Lie,
  seed: number,
  truth: readonly NetworkOverview[],
): string[] {
  const { run, localNode, liars } = setting;
  const watch = { ...setting, overviews: run.overviews(localNode, forgery(run, lie, liars, seed)) };
  return told(watch, `, "${lie}" by [${liars}]`, [...wrongService(watch), ...wrongBlame(watch, truth)]);
}

/** The local node is a member's host. Its health checker goes on while the node is down. */
const localNodeOf = (random: Random, ids: readonly number[]) => (random.chance(0.35) ? null : random.pick(ids));

t.test('in crash-fault mode, the health status says what the clients got', async (t) => {
  const family = protocols.filter((protocol) => protocol !== 'pbft');
  // Each protocol runs. Seed 30 once blamed a healthy disk.
  for (const seed of seedsOr(1, 3, 5, 7, 9, 30)) {
    const random = new Random(seedOf(seed, 1));
    const kinds = troubleKinds.filter((kind) => kind !== 'wiped'); // CFT-R-1
    const trouble = kinds[seed % kinds.length]!;
    const run = new WatchedRun(family[seed % family.length]!, random.pick([3, 5]), trouble, seed);
    check(t, run, checkTruth(run, localNodeOf(random, run.cluster.live())).wrongs);
  }
});

t.test('[WHY-15] in PBFT it does so too, and f false reports blame nobody and hide nothing', async (t) => {
  // Each trouble occurs. In seed 90 one primary after another fails.
  for (const seed of seedsOr(...troubleKinds.keys(), 90)) {
    const random = new Random(seedOf(seed, 2));
    const run = new WatchedRun('pbft', seed % 4 === 2 ? 7 : 4, troubleKinds[seed % troubleKinds.length]!, seed);
    const ids = random.shuffled(run.cluster.live());
    // Liars either cover up their own trouble, or use that of others.
    const isOwn = random.chance(0.4);
    const liars = ids
      .filter((id) => run.victims.includes(id) === (isOwn && run.victims.length > 0))
      .slice(0, quorumsOf(run.cluster.genesis.initial).f);
    const localNode = localNodeOf(
      random,
      ids.filter((id) => !liars.includes(id)),
    );
    const { overviews: truth, wrongs } = checkTruth(run, localNode);
    for (let i = 0; i < LIES_PER_RUN; i++) {
      const lie = lieKinds[(seed * LIES_PER_RUN + i) % lieKinds.length]!;
      wrongs.push(...checkLie({ run, localNode, liars }, lie, seedOf(seed, i), truth));
    }
    check(t, run, wrongs);
  }
});

t.test(
  '[WHY-15] a liar neither invents nor hides an outage of the applications, and slanders no later epoch',
  async (t) => {
    const run = new WatchedRun('pbft', 4, 'none', 2);
    const last = (change: (id: number, report: SelfReport) => Partial<SelfReport>) =>
      run
        .overviews(null, ({ report }, id) => ({ report: { ...report!, ...change(id, report!) }, problem: '' }))
        .at(-1)!;
    const stuckAt = (ids: number[]) => (id: number) => ({
      state: { executed: 9, certified: 5, waitingMs: ids.includes(id) ? 60_000 : 0 },
    });
    t.match(last(stuckAt([0, 3])), { service: { code: /idle|served/ } }, 'one that is stuck, and a liar');
    t.match(last(stuckAt([0, 1, 2])), {
      level: 'stopped',
      service: { code: 'uncertified' },
      state: { waitingMs: 60_000 },
    });
    const failing = { state: { ...stuckAt([])(0).state, failingMs: 60_000 } };
    const hung = { ...failing, app: { stage: 'hung', height: 1 } } as const;
    t.match(
      last((id) => (id < 2 ? hung : stuckAt([id])(id))),
      { headline: /no result could be proved .*: the application of node-0 and node-1 hangs/ },
      'a hung application is named',
    );
    const failed = { stage: 'failed', height: 1 } as const;
    t.match(
      last((id) => (id < 2 ? { ...failing, app: failed } : stuckAt([id])(id))),
      { level: 'stopped' },
    );
    t.match(
      last((id) => (id < 3 ? { ...failing, app: failed } : {})),
      { headline: /^no result can be proved: the application of node-0, node-1 and node-2/ },
    );
    const later = last((id, { explanation }) => ({ explanation: { ...explanation, epoch: asEpoch(id < 2 ? 1 : 0) } }));
    t.same(later.accusations, []);
  },
);

t.test('[WHY-15] lies that once worked', async (t) => {
  const cases = [
    ['crash', 14, 1, 'all is well', /^nothing is ordered: 2 of 4 replicas answer/],
    ['hang', 14, 1, 'all is well', /^users of node-2 are not served, and the rest is unknown: node-1 claims/],
    ['narrow', 32, 2, 'draining', /^nothing is ordered: no view is active/],
    ['low-disks', 20, 3, 'low disks', /^degraded: users are served, but the disk of node-0 is nearly full/],
  ] as const;
  for (const [trouble, seed, liar, lie, headline] of cases) {
    const run = new WatchedRun('pbft', 4, trouble, seed);
    const settled = run.looks.findLastIndex(({ at }) => at < HEALED_AT);
    t.match(run.overviews(null, forgery(run, lie, [liar], seed))[settled]!.headline, headline, run.title);
  }
});

t.test('a replica that asks alone for a view is named, and the network is not', async (t) => {
  const run = new WatchedRun('pbft', 4, 'none', 2);
  const last = run.overviews(null, forgery(run, 'view change', [3], 1)).at(-1)!;
  t.match(last, { level: 'warning', phase: 'idle', headline: /^degraded: users are served, but only node-3 asks/ });
});

t.test('a heading holds still', async (t) => {
  const judged = (code: string, cause?: string) => {
    const causes = cause ? [{ code: cause, who: ['a'], words: cause, isClaim: false }] : [];
    const network = { state: cause === 'unreachable' ? cause : 'idle' };
    // the rest is not read
    return { code, isOutage: code === 'stopped', causes, network } as unknown as HealthAssessment;
  };
  const shown = (...steps: [number, string, string?][]) => {
    const steady = new HeadlineDebouncer();
    const all = steps.map(([now, code, cause]) => steady.debounce(judged(code, cause), now));
    return all.map(({ code, causes }) => causes[0]?.words ?? code);
  };
  t.same(shown([0, 'idle'], [1, 'slow'], [SETTLE_MS, 'slow'], [SETTLE_MS + 1, 'slow']), [
    'idle',
    'idle',
    'idle',
    'slow',
  ]);
  t.same(shown([0, 'idle'], [1, 'slow'], [900, 'idle'], [1_100, 'slow']), ['idle', 'idle', 'idle', 'idle']);
  t.same(shown([0, 'idle'], [1, 'stopped'], [2, 'served']), ['idle', 'stopped', 'served'], 'an outage shows at once');
  t.same(shown([0, 'stopped', 'split'], [1, 'stopped', 'no-quorum']), ['split', 'split'], 'its cause holds still');
  t.same(shown([0, 'stopped', 'unreachable'], [1, 'stopped', 'split']), ['unreachable', 'split'], 'the first reports');
  t.same(shown([0, 'idle'], [1, 'idle', 'false-report']), ['idle', 'false-report'], 'so does a proof');
  const flaps = [0, 1, 2, 3, 4, 5].map((i): [number, string, string?] =>
    i % 2 === 0 ? [100 * i, 'idle', 'disk-slow'] : [100 * i, 'idle'],
  );
  const again = 'repeatedly, disk-slow';
  t.same(shown(...flaps, [15_000, 'idle'], [16_000, 'idle'], [17_000, 'idle']).slice(4), [
    again,
    again,
    again,
    again,
    'idle',
  ]);
});
