// Tests the simulator itself: determinism, that the checks catch bugs, the shrinking of failures, and the command line.
// Suite: release, background.

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { CHECKS, CheckFailure, type CheckName } from '../../lab/sim/checks/checks.ts';
import { brokenForEver, type Fault } from '../../lab/sim/faults/faults.ts';
import { tryOldKeys } from '../../lab/sim/faults/old-keys.ts';
import { drawPlan, type Plan } from '../../lab/sim/plan.ts';
import { type SimulationOptions, simulate } from '../../lab/sim/run.ts';
import { shrink } from '../../lab/sim/shrink.ts';
import { checkProgress } from '../../lab/sim/trials/progress.ts';
import { simulateWithLog } from '../../lab/sim/trials/real-log.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { Cluster, type ClusterOptions, calm } from '../../lab/sim/world/cluster.ts';
import { fair } from '../../lab/sim/world/network.ts';
import { keyPair, standInCrypto, standInKey } from '../../lab/sim/world/signatures.ts';
import { voteSigningBytes } from '../../protocol/base/certificate.ts';
import { protocols } from '../../protocol/base/modes.ts';
import { byzantineQuorums } from '../../protocol/base/quorum.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asView, asWallTime } from '../../protocol/base/types.ts';
import { RULES_MIN, thisBuild } from '../../protocol/base/versions.ts';
import type { Decided } from '../../protocol/core.ts';
import { EpochChain, firstSpan } from '../../protocol/verify/verify.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { BoundFromNothing, caughtAt, PLANTED, patched, simulateWith } from '../support/planted/pbft.ts';
import { npmRunSim, type Run, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

// Takes much longer when the whole suite runs in parallel.
t.setTimeout(0);

const life = (seed: number, more: Partial<SimulationOptions> = {}): SimulationOptions => ({
  seed,
  n: null,
  ms: 5_000,
  realSignatures: null,
  ...more,
});

const synodSim = (...args: readonly (string | number)[]): Promise<Run> => npmRunSim([...args.map(String)]);

// ---- determinism ----------------------------------------------------------------------------------------------------

t.test('GEN-2: the same seed gives the same run, in this process and in another one', async (t) => {
  for (const seed of [3, 16, 17]) {
    const first = simulate(life(seed));
    t.same(simulate(life(seed)), first, `seed ${seed}`);
    const { stdout, code } = await synodSim('--seed', seed, '--ms', 5_000, '--json');
    t.equal(code, 0);
    t.equal(JSON.parse(stdout).digest, first.digest, `seed ${seed} in another process`);
    t.not(simulate(life(seed + 1)).digest, first.digest);
  }
});

t.test('no simulation depends on the machine', async (t) => {
  const folder = projectPath('lab/');
  const asks =
    /\bDate\b|Math\.random\(|\bperformance\b|\bprocess\.\w|\bset(Timeout|Immediate|Interval)\b|randomBytes|node:(os|fs|net|child_process)/;
  for (const file of readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((path) =>
    /^(sim\/(?!cli\/)|course\/play\/).*\.ts$/.test(path),
  )) {
    const lines = readFileSync(join(folder, file), 'utf8')
      .split('\n')
      .filter((line) => !line.trimStart().startsWith('//') && !line.trimStart().startsWith('*'));
    t.same(
      lines.filter((line) => asks.test(line)),
      [],
      file,
    );
  }
});

t.test('real signatures and stand-ins', async (t) => {
  const key = standInKey('someone');
  const message = Buffer.from('something');
  const signature = key.sign(message);
  t.ok(standInCrypto.verify(key.publicKey, message, signature));
  t.notOk(standInCrypto.verify(key.publicKey, Buffer.from('something else'), signature), 'bound to the bytes');
  t.notOk(standInCrypto.verify(standInKey('another').publicKey, message, signature), 'and to the key');
  t.notOk(native.verify(key.publicKey, message, signature), 'and no real one');
  t.ok(standInCrypto.verify(key.publicKey, message, keyPair('someone').sign(message)), 'a real one does as well');
  t.equal(drawPlan(life(32)).realSignatures, true, 'one seed in 16 has real ones');
  const count = Array.from({ length: 64 }, (_, seed) => drawPlan(life(seed))).filter(
    (plan) => plan.realSignatures,
  ).length;
  t.equal(count, 4);
  t.equal(simulate(life(5, { realSignatures: true, ms: 2_000 })).failure, null);
});

t.test('[VER-7] most new seeds begin with the newest rules, and the others activate them', async (t) => {
  const plansFrom = (first: number) => Array.from({ length: 100 }, (_, offset) => drawPlan(life(first + offset)));
  const hasFault = ({ faults }: Plan, test: (fault: Fault) => boolean) => faults.some(test);

  const withOldRules = plansFrom(2_000_000_000).filter(({ rules }) => rules < thisBuild.rules);
  t.ok(withOldRules.length > 10 && withOldRules.length < 40, `${withOldRules.length} of 100`);
  t.ok(withOldRules.every((plan) => hasFault(plan, (fault) => fault.kind === 'change' && fault.what === 'rules')));

  const pinned = plansFrom(1).filter((plan) => !hasFault(plan, ({ kind }) => kind === 'hostile-operator'));
  t.ok(
    pinned.every(({ rules }) => rules === RULES_MIN),
    'pinned seeds keep their rules',
  );
});

// ---- faults ---------------------------------------------------------------------------------------------------------

t.test('the swarm draws all kinds, and never breaks more than f replicas for ever', async (t) => {
  const forEver = ['twin', 'liar', 'falsifier', 'insider', 'amnesia', 'lost-log', 'rollback'];
  for (let seed = 1; seed <= 50; seed++) {
    const { faults } = drawPlan(life(seed, { n: 7, f: 0, ms: 60_000 }));
    if (brokenForEver(faults, 7).size > 0 || faults.some(({ kind }) => forEver.includes(kind)))
      t.fail(`seed ${seed}: somebody is broken for ever or forgets, and none may`);
    if (brokenForEver(drawPlan(life(seed, { n: 7, f: 1, ms: 60_000 })).faults, 7).size > 1)
      t.fail(`seed ${seed}: more than one`);
  }
  const kinds = new Set<string>();
  for (let seed = 1; seed <= 200; seed++) {
    const { n, faults, troubleMs } = drawPlan(life(seed, { ms: 60_000 }));
    const broken = brokenForEver(faults, n).size;
    if (broken > byzantineQuorums(n).f) t.fail(`seed ${seed}: ${broken} of ${n} are broken for ever`);
    for (const fault of faults) {
      kinds.add(fault.kind);
      const end = fault.lasts === null ? 0 : fault.at + fault.lasts;
      if (Math.max(end, fault.at) > 60_000 + troubleMs) t.fail(`seed ${seed}: a fault lasts into the liveness phase`);
    }
  }
  t.same([...kinds].sort(), [
    'amnesia',
    'change',
    'clock-drift',
    'clock-jump',
    'clogged-link',
    'corruption',
    'crash',
    'cut-link',
    'delay',
    'disk-stall',
    'duplication',
    'falsifier',
    'hostile-operator',
    'insider',
    'isolation',
    'liar',
    'loss',
    'lossy-lanes',
    'lost-log',
    'lost-quorum',
    'low-disks',
    'narrow-path',
    'one-way-partition',
    'partition',
    'power-cut',
    'reordering',
    'revocation',
    'rollback',
    'sabotage',
    'shirker',
    'slow-dialling',
    'slow-disk',
    'slow-link',
    'slow-primary',
    'small-table',
    'smuggler',
    'stall',
    'thin-uplinks',
    'twin',
    'wrong-clocks',
  ]);
});

t.test('removing one fault changes no draw of the others', async (t) => {
  const options = life(9, { ms: 20_000 });
  const { faults } = drawPlan(options);
  t.ok(faults.length > 3);
  t.same(
    drawPlan({ ...options, only: [0] } as SimulationOptions).faults,
    faults,
    'the numbers of faults are those of the whole list',
  );
  t.not(simulate({ ...options, only: [] }).digest, simulate(options).digest, 'and they do something');
});

t.test('connections: clogged ones lose nothing, cut ones everything, and order is kept on request', async (t) => {
  const cluster = new Cluster({ seed: 4 });
  const heard: number[] = [];
  const { nodes } = cluster;
  const arrive = nodes[1]!.arrive.bind(nodes[1]!);
  nodes[1]!.arrive = (from, signed) => {
    if (from === 0 && signed.message.kind === 'fetch-state') heard.push(signed.message.chunk);
    arrive(from, signed);
  };
  const say = (chunk: number) => cluster.inject(0, 1, { kind: 'fetch-state', height: asHeight(1), chunk });
  cluster.faults = { ...calm, delayMs: [1, 40], inOrder: true };
  for (let i = 0; i < 20; i++) say(i);
  cluster.run(100);
  t.same(
    heard.splice(0),
    Array.from({ length: 20 }, (_, i) => i),
    'in order',
  );
  cluster.setWeather(0, 1, { ...fair, clogged: true });
  say(1);
  cluster.run(500);
  t.same(heard, []);
  cluster.setWeather(0, 1, fair);
  cluster.run(100);
  t.same(heard.splice(0), [1], 'late');
  cluster.setWeather(0, 1, { ...fair, cut: true });
  say(2);
  cluster.run(100);
  cluster.setWeather(0, 1, fair);
  cluster.run(100);
  t.same(heard, [], 'lost');
});

// ---- the checks catch bugs ------------------------------------------------------------------------------------------

t.test('checks that the planted bugs do not reach first, one by one', async (t) => {
  const begin = () => {
    const cluster = new Cluster({ seed: 2 });
    cluster.run(20);
    const client = new SimClient(cluster.genesis, 'alice');
    const bundles = [1, 2].map((i) => client.bundle([Buffer.from(`${i}`)]));
    for (const bundle of bundles) {
      cluster.submit(0, bundle);
      if (!cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), 1_000)) t.fail('not ordered');
    }
    return cluster;
  };
  const breaks = (check: CheckName, what: (cluster: Cluster, decided: Decided) => void) => {
    const cluster = begin();
    const last = cluster.delivered[0]!.at(-1)!;
    const decided = { ...last, certificate: null };
    try {
      what(cluster, decided);
      t.fail(`${check} says nothing`);
    } catch (error) {
      if (!(error instanceof CheckFailure)) throw error;
      t.equal(error.check, check, error.message);
    }
  };
  const a = asReplicaId(0);
  const b = asReplicaId(1);
  const hash = asHash(new Uint8Array(32).fill(1));
  const epoch = asEpoch(0);
  const again = ({ block }: Decided, height: number, bundles = block.bundles): Decided => ({
    certificate: null,
    block: {
      ...block,
      bundles,
      hash: asHash(new Uint8Array(32).fill(height)),
      header: { ...block.header, height: asHeight(height) },
    },
  });

  breaks('one-block-per-height', ({ checks }, decided) => {
    checks.booted(b, decided.block.header.height - 1, 0);
    checks.decided(b, again(decided, decided.block.header.height));
  });
  breaks('exactly-once', ({ checks }, decided) => checks.decided(a, again(decided, decided.block.header.height + 1)));
  breaks('session-order', ({ checks, genesis }, decided) => {
    const other = new SimClient(genesis, 'bob').bundle([Buffer.from('x')], { sequence: 2 });
    checks.decided(a, again(decided, decided.block.header.height + 1, [other]));
  });
  breaks('session-order', ({ checks, genesis }, decided) => {
    const late = new SimClient(genesis, 'bob').bundle([Buffer.from('x')], { validUntil: 1 });
    checks.decided(a, again(decided, decided.block.header.height + 1, [late]));
  });
  breaks('session-order', ({ checks, genesis }, decided) => {
    const { height, time } = decided.block.header;
    const expired = new SimClient(genesis, 'bob').bundle([Buffer.from('x')], { expiresAt: time - 1 });
    checks.decided(a, again(decided, height + 1, [expired]));
  });
  breaks('in-order', ({ checks }, decided) => checks.decided(a, again(decided, decided.block.header.height + 2, [])));
  const checkpointTwice = (cluster: Cluster, first: 'said' | 'saidUnknowing') => {
    const vote = { kind: 'checkpoint', epoch, height: asHeight(64), hash, logRoot: hash, memberSetHash: hash } as const;
    const { checks, nodes } = cluster;
    // Pretend that the vote is durable: the check under test comes after the durability check.
    const digest = new Uint8Array(32);
    nodes[0]!.guard.rules.recordPledges({
      pledges: [{ pledge: { ...vote, stateDigest: hash }, payload: digest }],
      lock: null,
      log: nodes[0]!.disk.position,
      decided: asHeight(0),
    });
    nodes[0]!.guard.settle();
    nodes[0]!.disk.checkpoints.set(64, { content: digest, certificate: null, header: new Uint8Array(0) });
    checks[first](a, cluster.sign(a, { ...vote, stateDigest: hash }));
    checks.said(a, cluster.sign(a, { ...vote, stateDigest: asHash(digest) }));
  };
  breaks('one-vote-per-position', (cluster) => checkpointTwice(cluster, 'said'));
  // A signature made on an older disk was not counted as a violation, but still binds the replica.
  breaks('one-vote-per-position', (cluster) => checkpointTwice(cluster, 'saidUnknowing'));
  breaks('views-never-run-back', (cluster) => {
    const status = {
      kind: 'status',
      epoch,
      active: true,
      height: asHeight(0),
      hash,
      stable: asHeight(0),
      lowest: asHeight(1),
      time: asWallTime(cluster.now),
      voting: true,
      diskLow: false,
      suspects: false,
    } as const;
    cluster.checks.said(a, cluster.sign(a, { ...status, view: asView(3) }));
    cluster.checks.said(a, cluster.sign(a, { ...status, view: asView(2) }));
  });
  breaks('one-certificate-per-position', (cluster) => {
    const { lock } = cluster.nodes[0]!.guard;
    const ready = cluster.nodes[0]!.core!.step([], cluster.nodes[0]!.clock.now());
    const position = { ...lock!, hash };
    const bytes = voteSigningBytes(cluster.genesis.chainId, position);
    const signatures = [0, 1, 2].map((id) => ({ replica: asReplicaId(id), signature: cluster.keys[id]!.sign(bytes) }));
    cluster.checks.kept(a, { ...ready, lock: { ...position, signatures } });
  });
  breaks('readmitted-above-votes', ({ checks }, { block }) =>
    checks.readmitted(a, { view: asView(9), height: asHeight(block.header.height - 1) }),
  );
  breaks('acknowledged-stays', ({ checks }) => checks.acknowledged('00', 1));
  breaks('acknowledged-stays', ({ checks }, { block }) => {
    checks.acknowledged(toHex(block.bundles[0]!.digest), block.header.height);
    checks.atEnd(a, block.header.height - 1);
  });
  breaks('within-bounds', ({ checks, nodes }) => checks.bounds(a, { ...nodes[0]!.resourceUse()!, inbox: 1_000_000 }));
});

t.test('every check is documented', async (t) => {
  const text = readFileSync(projectPath('lab/sim/failure.ts'), 'utf8');
  for (const check of CHECKS) t.match(text, new RegExp(`// .+\n  '${check}',`), check);
});

t.test('bugs that are planted in the real log are caught', async (t) => {
  const options = life(10, { n: 4, realSignatures: false });
  t.equal((await simulateWithLog(options)).failure, null);
  for (const forgotten of ['accepted', 'hard-state', 'decided']) {
    const open: typeof openLogStore = async (kv, settings) => {
      const opened = await openLogStore(kv, settings);
      const write = opened.log.write.bind(opened.log);
      const nothing = { type: 'forget-accepted', height: asHeight(0) } as const;
      opened.log.write = (records) => write(records.map((record) => (record.type === forgotten ? nothing : record)));
      return opened;
    };
    let check: string | undefined;
    for (let seed = 10; seed <= 100 && check === undefined; seed += 10)
      check = (await simulateWithLog({ ...options, seed }, open)).failure?.check;
    t.equal(check, 'real-log-agrees', `it drops records of the type ${forgotten}`);
  }
});

t.test('EPO-29: a verifier that forgets the end of an epoch is caught', async (t) => {
  const cluster = new Cluster({ operators: true });
  cluster.run(20);
  cluster.submit(0, new Operators(cluster).bundle([{ change: 'set-parameter', parameter: 'window', value: 3 }]));
  cluster.run(500);
  tryOldKeys(cluster, cluster.random);
  const { signersOf } = EpochChain.prototype;
  const plant = patched(EpochChain, {
    signersOf(epoch) {
      return { ...signersOf.call(this, epoch)!, span: firstSpan };
    },
  });
  t.teardown(plant());
  t.throws(() => tryOldKeys(cluster, cluster.random), /a verifier believes a forged block/);
});

t.test('REC-3: a bound that leaves out the block that its epoch starts from is caught', async (t) => {
  const wipeInNewEpoch = (options: ClusterOptions) => {
    const cluster = new Cluster({ operators: true, parameters: { window: 1 }, ...options });
    const client = new SimClient(cluster.genesis, 'alice');
    for (let i = 0; i < 10; i++, cluster.run(50)) cluster.submit(0, client.bundle([Buffer.from('x')]));
    // Without a stable checkpoint the answers prove no height.
    cluster.tamper = (_from, _to, message) => (message.kind === 'checkpoint' ? null : message);
    cluster.submit(0, new Operators(cluster).bundle([{ change: 'set-policy', policy: { signatures: 4 } }]));
    cluster.run(500);
    cluster.crash(3);
    cluster.nodes[3]!.keyring.lose();
    cluster.boot(3);
    cluster.run(1_000);
  };
  t.doesNotThrow(() => wipeInNewEpoch({}));
  t.throws(() => wipeInNewEpoch({ Replica: BoundFromNothing }), /below the start of its epoch/);
});

t.test('a chain that stalls after it has recovered is caught', async (t) => {
  const cluster = new Cluster();
  const client = new SimClient(cluster.genesis, 'alice');
  for (let i = 1; i < 100; i++) cluster.after(100 * i, () => cluster.submit(0, client.bundle([Buffer.from('x')])));
  cluster.after(2_000, () => {
    for (const node of cluster.nodes) node.stalledUntil = cluster.now + 5_000;
  });
  t.throws(() => checkProgress(cluster, cluster.live()), /after it had recovered/);
});

// ---- shrinking ------------------------------------------------------------------------------------------------------

t.test('a failure is shrunk: every remaining fault is needed', async (t) => {
  const bug = PLANTED.find(({ name }) => name === 'the base of a new view is not recomputed')!;
  const caught = caughtAt(bug, 20_000)!; // as tested above
  const options = life(caught.seed, { ms: 20_000, realSignatures: false });
  const run = (more: SimulationOptions) => simulateWith(bug, more);
  const failure = caught.outcome.failure!; // it was caught
  const shrunk = await shrink(options, failure, { runsMax: 150, run });
  t.ok(shrunk.faults.length < shrunk.of, `${shrunk.faults.length} of ${shrunk.of} faults after ${shrunk.runs} runs`);
  t.equal(run({ ...options, only: shrunk.faults }).failure?.check, failure.check, 'they are enough');
  if (shrunk.runs < 150)
    for (const left of shrunk.faults) {
      const without = shrunk.faults.filter((number) => number !== left);
      t.not(run({ ...options, only: without }).failure?.check, failure.check, `fault ${left} is needed`);
    }
});

// ---- the command line -----------------------------------------------------------------------------------------------

t.test('npm run sim: one seed, a range, a trace, JSON', async (t) => {
  const one = await synodSim('--seed', 7, '--ms', 2_000);
  t.match(one, { code: 0, stdout: /^PASS {2}1 seed, 0 failed/ });
  t.match(one.stdout, /simulated hours; .* in each minute/);
  const range = await synodSim('--seeds', '1..2', '--ms', 2_000, '--jobs', 2, '--json');
  t.equal(range.code, 0);
  t.match(JSON.parse(range.stdout), { seeds: 2, failed: 0, failures: [], protocol: 'pbft' });
  const traced = await synodSim('--seed', 7, '--ms', 1_000, '--trace');
  t.match(traced.stdout, /\d\.\d{3} node-0 hears node-1: status view 0 height 0/);
  t.match(traced.stdout, /decides height 1/);
  const few = await synodSim('--seed', 7, '--ms', 2_000, '--faults', 'none', '--n', 5, '--json');
  t.match(JSON.parse(few.stdout), { seeds: 1, failed: 0, faults: 0 });
  const wrong = await synodSim('--seed', 7, '--ms', 2_000, '--faults', '1,999');
  t.match(wrong, { code: 2, stderr: /--faults 999: seed 7 has \d+ faults.*\[usage\]/ }, 'no replay of what never was');
});

t.test(
  'npm run sim -- --changes: the operators change the epoch in every run, and with --no-changes in none',
  async (t) => {
    const drawn = (changes: boolean | null) =>
      [1, 2, 3, 4, 5, 6].filter((seed) => drawPlan(life(seed, { changes })).spare > 0).length;
    t.equal(drawn(true), 6);
    t.equal(drawn(false), 0);
    t.ok(drawn(null) > 0 && drawn(null) < 6, 'else it is drawn');
    const epochsOf = async (...flags: readonly string[]) => {
      const run = await synodSim('--seeds', '1..2', '--ms', 3_000, '--jobs', 1, '--json', ...flags);
      t.equal(run.code, 0, run.stdout);
      return JSON.parse(run.stdout).epochs as number;
    };
    t.ok((await epochsOf('--changes')) >= 1, 'they reach the lives');
    t.equal(await epochsOf('--no-changes'), 0);
  },
);

t.test('npm run sim: the summary and its digest depend on the seeds, and not on the number of processes', async (t) => {
  const summary = async (seeds: string, jobs: number) => {
    const { stdout } = await synodSim('--seeds', seeds, '--ms', 3_000, '--jobs', jobs, '--json');
    return { ...JSON.parse(stdout), wallMs: 0, simulatedHoursPerMinute: 0 };
  };
  const whole = await summary('3..4', 2);
  t.match(whole, { seeds: 2, failed: 0, digest: /^[0-9a-f]{32}$/ });
  t.strictSame(await summary('3..4', 1), whole);
  t.not((await summary('3..3', 1)).digest, whole.digest);
});

t.test('npm run sim: wrong flags are named', async (t) => {
  const wrong: readonly (readonly [readonly (string | number)[], RegExp])[] = [
    [['--seed', 'x'], /--seed/],
    [['--seeds', '9..2'], /--seeds.*a range such as/],
    [['--seeds', '5'], /--seeds/],
    [['--seed', 1, '--seeds', '1..2'], /--seed and --seeds exclude each other/],
    [['--trace'], /--trace is for one seed/],
    [['--faults', '1'], /--faults is for one seed/],
    [['--seed', 1, '--faults', '1,x'], /--faults/],
    [['--seed', 1, '--trace', '--json'], /--trace and --json/],
    [['--protocol', 'zab'], /--protocol.*pbft/],
    [['--n', 2], /--n.*from 3 to 31/],
    [['--n', 3], /--n 3: pbft needs at least 4/],
    [['--f', 2], /--f 2: 4 replicas tolerate 1; give --n 7/],
    [['--ms', 10], /--ms.*from 1000/],
    [['--jobs', 0], /--jobs/],
  ];
  const runs = await Promise.all(wrong.map(([args]) => synodSim(...args)));
  for (const [index, [args, sentence]] of wrong.entries()) {
    const { code, stdout, stderr } = runs[index]!; // one for each
    t.match(stderr, sentence, args.join(' '));
    t.match(stderr, /\[usage\]/);
    t.notMatch(stderr, /\n\s+at /, 'no stack trace');
    t.same([code, stdout], [2, '']);
  }
});

t.test('a recording of a run in each protocol replays to the same state', async (t) => {
  const folder = testdir(t);
  for (const protocol of protocols) {
    const runs = `${folder}/${protocol}`;
    const lived = await synodSim('--protocol', protocol, '--seed', 6, '--ms', 4_000, '--record', runs);
    t.equal(lived.code, 0, lived.stderr);
    const nodes = readdirSync(runs).filter((name) => name.startsWith('node-'));
    t.ok(nodes.length >= (protocol === 'pbft' ? 4 : 3));
    for (const node of nodes.slice(0, 1)) {
      const { code, stdout, stderr } = await synod(['node', 'replay', `${runs}/${node}`, '--quiet']);
      t.equal(code, 0, `${protocol} ${node}: ${stderr}`);
      t.match(stdout, /identical\n$/, `${protocol} ${node}`);
    }
  }
});
