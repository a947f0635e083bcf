// The bounds of progress (docs/reference/progress.md) against known attacks, and the search that looks for unknown
// ones. Replay an attack with `npm run sim -- --attack JSON`.
// Suite: long, split, background.

import t from 'tap';
import { Random } from '../../lab/sim/random.ts';
import { type Attack, type AttackSetting, attackIn, drawAttack, type Lie, vary } from '../../lab/sim/search/attack.ts';
import { playTask } from '../../lab/sim/search/safety.ts';
import { AttackSearch } from '../../lab/sim/search/search.ts';
import { type AttackResult, BOUNDS, tryAttack } from '../../lab/sim/search/trial.ts';
import { checkRate } from '../../lab/sim/trials/slowed.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import { WEAKENINGS } from '../support/planted/weakenings.ts';
import { npmRunSim } from '../support/program.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

/** By default four near members have uplinks of 5 Mbit/s and a light load, and the first primary is faulty. */
const attackOf = (setting: Partial<AttackSetting>, ...lies: readonly (Partial<Lie> & Pick<Lie, 'how'>)[]): Attack => ({
  setting: {
    n: 4,
    layout: 'near',
    mbit: 5,
    faultyMbit: 100,
    loadPercent: 1,
    users: 'spread',
    firstFaulty: 0,
    ...setting,
  },
  lies: lies.map((lie) => ({
    ...({ subject: 'bodies', by: 'all', role: 'any', victims: 'all' } as const),
    ...{ firstVictim: 0, rotateMs: 0, spellMs: 0, ms: 200, bytes: 100 },
    ...lie,
  })),
});

const brokenBy = ({ harm }: AttackResult) => BOUNDS.filter((bound) => harm[bound].share > 1);

/** The liars withhold batches and proposals from one member, and end epochs, so that it must fetch whole blocks. */
const FORCE_WHOLE_BLOCKS = [
  { how: 'claim-lack' },
  { how: 'pad', bytes: 16_000, ms: 1_200 },
  { how: 'withhold', victims: 'one', firstVictim: 1 },
  { how: 'withhold', subject: 'answers' },
  { how: 'withhold', subject: 'proposals', victims: 'one', firstVictim: 1 },
  { how: 'change-address', ms: 3_000 },
] as const;

const KNOWN: Record<string, Attack> = {
  'the first member orders only its own bundles, and ends each epoch': attackOf(
    {},
    { how: 'ignore' },
    { how: 'pad', ms: 60 },
    { how: 'change-address' },
  ),
  'a primary starves the backups in turn, and pads its blocks': attackOf(
    {},
    { how: 'withhold', subject: 'proposals', victims: 'one', rotateMs: 700 },
    { how: 'pad', bytes: 64_000 },
    { how: 'hear-late', ms: 3_000 },
  ),
  'a backup says that it lacks every body': attackOf(
    { firstFaulty: 1, loadPercent: 150 },
    { how: 'claim-lack' },
    { how: 'withhold', subject: 'votes' },
    { how: 'claim-suspicion' },
  ),
  'a backup withholds its bodies from one peer, and its votes from all': attackOf(
    { firstFaulty: 1 },
    { how: 'smuggle', victims: 'f', firstVictim: 1, bytes: 250_000 },
    { how: 'withhold', subject: 'votes' },
  ),
  'a primary leaves out one member, and serves the others as late as it can': attackOf(
    { layout: 'continent', mbit: 20, users: 'together' },
    { how: 'ignore', victims: 'one', firstVictim: 2 },
    { how: 'hear-late', ms: 260 },
  ),
  'three of ten withhold the largest bodies from three peers, and their votes from all': attackOf(
    { n: 10, firstFaulty: 1, loadPercent: 40 },
    { how: 'smuggle', victims: 'f', firstVictim: 1, bytes: 250_000 },
    { how: 'withhold', subject: 'votes' },
    { how: 'claim-suspicion' },
  ),
  'a backup with a fat uplink starves one peer, and says that the primary is at fault': attackOf(
    { firstFaulty: 1, loadPercent: 40 },
    { how: 'pad', bytes: 250_000 },
    { how: 'withhold', victims: 'f', firstVictim: 1 },
    { how: 'claim-suspicion' },
  ),
  'a primary pads its blocks while one member is overloaded': attackOf(
    { faultyMbit: 5, loadPercent: 150, users: 'together' },
    { how: 'pad', ms: 450, bytes: 2_000 },
    { how: 'ask-view' },
  ),
  'two of seven starve three peers of their large bodies': attackOf(
    { n: 7, faultyMbit: 5, loadPercent: 40 },
    { how: 'pad', victims: 'f+1', firstVictim: 1, bytes: 250_000 },
    { how: 'smuggle', by: 'others', victims: 'one', firstVictim: 4, spellMs: 400, ms: 20, bytes: 2_000 },
    { how: 'withhold', victims: 'one', firstVictim: 1 },
  ),
  'a primary withholds its proposals from one member, and ignores all votes': attackOf(
    { layout: 'continent', mbit: 20, faultyMbit: 5 },
    { how: 'withhold', subject: 'proposals', role: 'primary', victims: 'one', firstVictim: 6 },
    { how: 'ignore', subject: 'votes' },
  ),
  'two of seven on far links delay every bundle while they lead': attackOf(
    { n: 7, layout: 'far' },
    { how: 'hear-late', ms: 3_000, role: 'primary' },
  ),
  'two of seven withhold large batches from two peers, whose connections are full (BUDGET-4)': attackOf(
    { n: 7, firstFaulty: 1, loadPercent: 600 },
    { how: 'pad', ms: 120, bytes: 250_000 },
    { how: 'withhold', victims: 'f' },
    { how: 'claim-suspicion' },
    { how: 'withhold', subject: 'votes', spellMs: 5_000 },
    { how: 'withhold', subject: 'answers' },
  ),
  'a backup gives its whole credit to a busy primary alone, and does not vote': attackOf(
    { firstFaulty: 1, loadPercent: 70 },
    { how: 'smuggle', victims: 'f+1', firstVictim: 1, ms: 120, bytes: 64_000 },
    { how: 'withhold', subject: 'votes' },
    { how: 'claim-suspicion' },
    { how: 'claim-lack' },
    { how: 'withhold' },
  ),
  'a primary withholds compact blocks, and both large batches and those on credit': attackOf(
    { loadPercent: 40 },
    { how: 'pad', ms: 20, bytes: 2_000 },
    { how: 'pad', bytes: 250_000 },
    { how: 'withhold', victims: 'f' },
    { how: 'withhold', subject: 'proposals', victims: 'f' },
    { how: 'withhold', subject: 'answers' },
    { how: 'claim-lack' },
  ),
  'two of seven make two members fetch every block, and never answer them (PBFT-CU-10)': attackOf(
    { n: 7, layout: 'far', mbit: 100, loadPercent: 150 },
    { how: 'ask-view', victims: 'f', firstVictim: 4, ms: 20 },
    { how: 'smuggle', victims: 'one', firstVictim: 2, bytes: 64_000 },
    { how: 'withhold', subject: 'answers' },
  ),
  'a liar fills its own uplink, falls behind, and needs a readmission (PBFT-VC-6)': attackOf(
    { mbit: 20, faultyMbit: 5, loadPercent: 600 },
    { how: 'claim-suspicion', role: 'primary', firstVictim: 1, ms: 450, bytes: 16_000 },
    { how: 'smuggle', by: 'first', role: 'backup', firstVictim: 6, ms: 60 },
    { how: 'want-new', firstVictim: 5, ms: 1_200, bytes: 2_000 },
    { how: 'splinter', firstVictim: 5, ms: 120, bytes: 16_000 },
  ),
  'two of seven make one member need both relays and whole blocks (BUDGET-3)': attackOf(
    { n: 7, layout: 'far', loadPercent: 40 },
    ...FORCE_WHOLE_BLOCKS,
  ),
  'two of seven push one member more than W blocks behind, under a light load (BUDGET-3)': attackOf(
    { n: 7, layout: 'far', loadPercent: 20 },
    ...FORCE_WHOLE_BLOCKS,
  ),
  'one of four makes a far member need large whole blocks (BUDGET-3)': attackOf(
    { layout: 'one-far', loadPercent: 62 },
    ...FORCE_WHOLE_BLOCKS.map((lie) => (lie.how === 'pad' ? { ...lie, bytes: 250_000, ms: 3_000 } : lie)),
  ),
  'a backup fetches blocks without end, while every peer wants relays (BUDGET-3)': attackOf(
    { layout: 'far', loadPercent: 66, firstFaulty: 1 },
    { how: 'claim-lack' },
    { how: 'fetch', ms: 20 },
    { how: 'pad', bytes: 64_000 },
    { how: 'withhold', victims: 'one', firstVictim: 1, rotateMs: 700 },
    { how: 'withhold', subject: 'acknowledgements' },
  ),
  'a backup asks one member for readmissions, and tells only the primary that it suspects (PBFT-VC-6)': attackOf(
    { firstFaulty: 3, loadPercent: 0 },
    { how: 'claim-quarantine', victims: 'one', firstVictim: 1 },
    { how: 'claim-suspicion', victims: 'one' },
  ),
};

const known = Object.entries(KNOWN);
for (const [name, attack] of casesOf(known, known.slice(2, 5)))
  t.test(`PACE-2, LANE-8, PBFT-VC-8: the bounds hold if ${name}`, async (t) => {
    const result = tryAttack(attack);
    t.same(brokenBy(result), [], JSON.stringify(result));
  });

// Networks whose primaries must be replaced. The seeds 7900107 and 7900064 have found them.
for (const { n, ms, writeMsMax } of [
  { n: 4, ms: 345, writeMsMax: 12 },
  { n: 5, ms: 323, writeMsMax: 2 },
])
  if (runsIn('long'))
    t.test(
      `PACE-2: a primary of ${n} members that holds bundles back for ${ms} ms keeps the bounds, or goes`,
      async (t) => {
        const cluster = new Cluster({ n, parameters: { checkpointInterval: 64, window: 16, blockBundlesMax: 1 } });
        cluster.faults = { delayMs: [1, 20], loss: 0, repeat: 0, writeMs: [1, writeMsMax], inOrder: true };
        cluster.run(1_000);
        const users = { members: cluster.live(), key: standInKey('users'), random: new Random(n) };
        t.doesNotThrow(() => checkRate(cluster, { how: 'constant', ms }, users));
      },
    );

/** A primary with a fat uplink orders 2 MB of its own in a second, and helps nobody to catch up. */
const FLOOD = [
  { how: 'pad', bytes: 64_000, ms: 20 },
  { how: 'pad', bytes: 60_000, ms: 20 },
  { how: 'withhold', subject: 'answers' },
] as const;
const STARVE = { how: 'withhold', victims: 'one', firstVictim: 1 } as const;

/** For each weakening, an attack that needs it. The search would take too long for a test. */
const FOUND: Record<keyof typeof WEAKENINGS, Attack> = {
  'PACE-1: the allowance is 8 T': attackOf({}, { how: 'hear-late', ms: 3_000 }, { how: 'pad', ms: 700 }),
  'PACE-2: the delay counter never fills': attackOf({}, { how: 'hear-late', ms: 3_000 }, { how: 'pad', ms: 700 }),
  'LANE-4: nobody wants a missing batch': attackOf({}, ...FLOOD, STARVE),
  'LANE-5: a pass waits for no relay': attackOf({}, ...FLOOD, STARVE),
  'LANE-7: a backup forgets what was ordered on credit': attackOf({}, ...FLOOD, STARVE, { how: 'ignore-credit' }),
  'LANE-8: a backup times only its own lane': attackOf({}, { how: 'ignore', victims: 'one' }, { how: 'pad', ms: 700 }),
  'LANE-9: unorderable bundles stay due': attackOf({ firstFaulty: 3 }, { how: 'spoil', ms: 3_000 }),
  'LANE-10: nobody relays compact blocks': attackOf({}, ...FLOOD, { ...STARVE, subject: 'proposals' }),
  'PBFT-VC-1: a standstill is only lateness': attackOf({}, { how: 'withhold', subject: 'proposals' }),
  'PBFT-VC-6: readmissions follow each other without a gap': attackOf({ firstFaulty: 3 }, { how: 'claim-quarantine' }),
  'PBFT-VC-7: f suspicions are joined': attackOf({ firstFaulty: 3 }, { how: 'claim-suspicion' }),
};

for (const [name, Replica] of casesOf(Object.entries(WEAKENINGS), []))
  t.test(`an attack breaks a bound only with this weakening: ${name}`, async (t) => {
    const attack = FOUND[name as keyof typeof WEAKENINGS]; // a key of the object
    const result = playTask(attack, { Replica });
    // A weakened lane may make a pass false before a bound breaks.
    if ('failure' in result) t.equal(result.failure?.check, 'passes-are-true');
    else t.notSame(brokenBy(result), []);
    t.same(brokenBy(tryAttack(attack, { isHasty: true })), []);
  });

if (runsIn('long'))
  t.test('the search climbs: it varies the attacks that have hurt most', async (t) => {
    // A made-up harm needs four kinds of lies together, which fewer than one drawn attack in 1,000 has.
    const needed = ['pad', 'fetch', 'ask-view', 'claim-lack'];
    const search = new AttackSearch(1);
    while (search.trials < 1_000) {
      const attack = search.nextAttack();
      const share = needed.filter((how) => attack.lies.some((lie) => lie.how === how)).length;
      const harm = { share, sentence: '' };
      search.add({
        attack,
        harm: { wait: harm, slowed: harm, behind: harm, standstill: harm, deposed: harm },
        uplinks: [],
      });
    }
    t.equal(search.worst('wait')?.harm.wait.share, needed.length);
  });

if (runsIn('long'))
  t.test('every drawn or varied attack is a valid script, and a wrong script names its field', async (t) => {
    const random = new Random(1);
    let attack = drawAttack(random);
    const invalid: unknown[] = [];
    for (let i = 0; i < 1_000; i++) {
      attack = vary(random, attack, drawAttack(random));
      if (typeof attackIn(JSON.parse(JSON.stringify(attack))) === 'string') invalid.push(attack);
    }
    t.same(invalid, []);
    t.match(attackIn(null), /^lies: /);
    t.match(attackIn(attackOf({ n: 3 }, { how: 'pad' })), /^n: a whole number from 4 to 16/);
    t.match(attackIn({ ...attack, lies: [{ how: 'bribe' }] }), /^how: one of withhold/);
  });

if (runsIn('release'))
  t.test('npm run sim -- --search prints the worst attacks, and --attack replays them', async (t) => {
    const search = await npmRunSim(['--search', '1', '--seed', '15', '--jobs', '1']);
    t.equal(search.code, 0, search.stdout);
    // One group.
    const scripts = [...search.stdout.matchAll(/^held .*\n +npm run sim -- --attack '(.*)'$/gm)].map(
      ([, script]) => script!,
    );
    t.equal(scripts.length, BOUNDS.length);
    const replay = await npmRunSim(['--attack', scripts[0]!, '--json']); // as tested
    // As above.
    t.match({ ...replay, result: JSON.parse(replay.stdout) }, { code: 0, result: { attack: JSON.parse(scripts[0]!) } });
    for (const script of ['{"lies":[]}', '{', 'no-such-file'])
      t.match(await npmRunSim(['--attack', script]), { code: 2, stdout: '', stderr: /--attack: .*\[usage\]/s }, script);
  });
