// Each scene of the playground shows what it claims, under each protocol. One stolen key never forks PBFT, and two do.
// Suite: long.

import t, { type Test } from 'tap';
import { healthStatusOf, safetyOf } from '../../lab/course/page/reading.ts';
import { frameAt, replicaAt, walletsAt } from '../../lab/course/play/moment.ts';
import { play, type Run } from '../../lab/course/play/play.ts';
import { canRun, SCENE_NAMES, type SceneName, sceneOf } from '../../lab/course/play/scenes.ts';
import { type Act, act } from '../../lab/course/play/script.ts';
import { Random } from '../../lab/sim/random.ts';
import { protocols } from '../../protocol/base/modes.ts';

t.setTimeout(600_000);

const last = (run: Run, id: number) => frameAt(run, run.ms).replicas[id]?.explanation;
const culprits = ({ fork }: Run) => fork?.culprits.map(({ member }) => member.id);
const attack = (acts: Act[], seed = 1, ms = 2_400) =>
  play({ protocol: 'pbft', n: 4, seed, ms, acts: acts.sort((a, b) => a.at - b.at) });

function orders(t: Test, run: Run): void {
  t.same([run.fork, run.ms], [null, run.script.ms]);
  t.same(
    run.transactions.filter(({ at, doneAt }) => doneAt === null && at < run.ms - 1_000),
    [],
  );
  t.ok(safetyOf(run, frameAt(run, run.ms)).isSafe);
}

function breaks(t: Test, run: Run): void {
  t.notOk(safetyOf(run, frameAt(run, run.ms)).isSafe);
  const { protocol } = run.script;
  t.same(culprits(run), protocol === 'pbft' ? [0, 2] : []);
  t.same(
    walletsAt(run, run.ms).map(({ state }) => state),
    ['paid', 'paid'],
  );
}

const claims: Record<SceneName, (t: Test, run: Run) => void> = {
  well(t, run) {
    orders(t, run);
    const told = run.frames.map((frame) => healthStatusOf(run, frame).words).join(' ');
    const { protocol } = run.script;
    t.match(
      told,
      { pbft: /primary.*certificate/, raft: /term.*committed/ }[protocol as string] ?? /acceptors.*learners/,
    );
  },
  dies(t, run) {
    orders(t, run);
    t.same([run.decisions.some(({ at }) => at > 2_000), last(run, 0)], [true, undefined]);
  },
  stories(t, run) {
    t.ok(run.invented.size > 0);
    (run.script.protocol === 'pbft' ? orders : breaks)(t, run);
    if (run.script.protocol === 'pbft') for (const id of [1, 2, 3]) t.same(last(run, id)?.proven, [0], 'ACC-6');
  },
  gone(t, run) {
    orders(t, run);
    t.same(
      run.decisions.filter(({ at }) => at > 1_200 && at < 3_400),
      [],
    );
    t.match(healthStatusOf(run, frameAt(run, 3_000)).words, /waits|silent|passes/);
  },
  forgets(t, run) {
    orders(t, run);
    if (run.script.protocol !== 'pbft') return void t.equal(last(run, 1), undefined);
    t.equal(frameAt(run, 2_000).replicas[1]?.explanation.phase, 'quarantine');
    const vote = run.flights.find(
      ({ at, from, signed }) => at > 1_200 && from === 1 && signed.message.kind === 'prepare',
    );
    t.ok(vote !== undefined && vote.at > 4_000);
  },
  joins(t, run) {
    orders(t, run);
    t.equal(last(run, run.script.n)?.epoch, 1);
  },
  collision(t, run) {
    orders(t, run);
    const sign = run.script.protocol === 'fast-paxos' ? 'accept' : 'reject';
    t.ok(run.flights.some(({ signed }) => signed.message.kind === sign));
  },
  carried: orders, // course.test.ts follows the block through the view change
  fork: breaks,
};

for (const protocol of protocols)
  for (const name of SCENE_NAMES.filter((each) => canRun(sceneOf(each, protocol))))
    t.test(`${protocol}: ${name}`, async (t) => {
      const run = play(sceneOf(name, protocol).script);
      t.equal(run.failure, null);
      const told = run.frames.flatMap((frame) => [healthStatusOf(run, frame).words, safetyOf(run, frame).words]);
      const foreign = { pbft: /ballot|acceptor|term /, raft: /ballot|acceptor|primary|view/ }[protocol as string];
      for (const wrong of [/undefined|NaN/, foreign ?? /primary|view|certificate|term /])
        t.notMatch([sceneOf(name, protocol).claim, ...new Set(told)].join('\n'), wrong);
      claims[name](t, run);
    });

t.test('a new member that forgets stays down in crash-fault mode', async (t) => {
  const run = play({
    protocol: 'raft',
    n: 4,
    seed: 1,
    ms: 2_000,
    acts: [act(200, 'join'), act(1_200, 'forget', 4), act(1_400, 'start', 4)],
  });
  t.same([run.failure, last(run, 4)], [null, undefined]);
});

t.test('CFT-R-1: a member that forgets after another has joined refuses to start, and the rest go on', async (t) => {
  for (const protocol of protocols.filter((each) => each !== 'pbft')) {
    const { script } = sceneOf('joins', protocol);
    const run = play({ ...script, acts: [...script.acts, act(3_000, 'forget', 1), act(4_000, 'start', 1)] });
    orders(t, run);
    t.has(replicaAt(run, 1, run.ms), { role: 'down', state: 'refuses to start' }, protocol);
    t.same([run.failure, last(run, 1)], [null, undefined]);
  }
});

t.test('one key never forks', async (t) => {
  const holds = ({ fork, failure }: Run) => t.same([fork, failure], [null, null]);
  for (let set = 1; set < 8; set++)
    holds(
      attack([
        act(600, 'steal', 0),
        ...[1, 2, 3].filter((id) => (set >> (id - 1)) & 1).map((id) => act(600, 'deceive', id)),
      ]),
    );
  const automatic = [1, 2, 3, 4].map((seed) => attack([act(600, 'steal', 0), act(600, 'conspire')], seed));
  automatic.forEach(holds);
  t.ok(
    automatic.some(({ invented }) => invented.size > 0),
    'a late conspiracy can build blocks',
  );
  for (let seed = 0; seed < 16; seed++) {
    const random = new Random(seed);
    const acts = Array.from({ length: 8 }, () => {
      const verb = random.pick([
        'kill',
        'start',
        'start',
        'deceive',
        'miss',
        'cut',
        'repair',
        'conspire',
        'join',
        'forget',
      ] as const);
      const id = random.between(0, 3);
      return act(random.between(600, 3_000), verb, id, (id + 1) % 4);
    });
    holds(attack([act(0, 'steal', seed % 2), ...acts], seed, 5_000));
  }
});

t.test('two keys fork, and the audit names exactly their owners', async (t) => {
  const theft = (at: number, ids: number[], victim: number) => [
    ...ids.map((id) => act(at, 'steal', id)),
    act(at, 'deceive', victim),
  ];
  for (const second of [1, 2, 3])
    for (const victim of [1, 2, 3].filter((id) => id !== second))
      t.same(culprits(attack(theft(600, [0, second], victim))), [0, second]);
  t.same(
    culprits(attack([act(400, 'join'), ...theft(1_800, [0, 1, 2], 3)])),
    [0, 1, 2],
    'five members take three keys',
  );
});
