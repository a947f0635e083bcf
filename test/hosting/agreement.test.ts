// One node's comparison of application hashes, against scripted members:
// splits, patches, restarts, and members that lag or never answer.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { StateAgreement } from '../../hosting/execution/agreement.ts';
import { HighWaterMarks } from '../../hosting/execution/certified.ts';
import { HeightCache } from '../../hosting/execution/height-cache.ts';
import { ChildHost } from '../../hosting/process/host.ts';
import { eventually } from '../support/eventually.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(120_000);
t.jobs = 8;

type Member = (height: number) => string | null | Promise<null>;
const from =
  (first: number, hash: string): Member =>
  (height) =>
    height < first ? 'own' : hash;
const agrees: Member = () => 'own';

/** Node 0 has executed 40 blocks. The caller may replace the other members. */
function start(t: Test, others: Member[], dataDir = testdir(t, { app: {} }), isLate = false) {
  const ending = new AbortController();
  const states = new HeightCache<object>(100);
  const errors: object[] = [];
  const statement = async (nodeId: string, height: number) => {
    const hash = await others[Number(nodeId)]!(height);
    return hash && { replica: Number(nodeId) + 1, blockHash: 'block', hash };
  };
  const document = {
    epoch: 0,
    members: [0, ...others].map((_, id) => ({ id, name: `node-${id}` })),
    parameters: { viewTimeoutMs: 2_000 },
  };
  const highWaterMarks = new HighWaterMarks(dataDir, { documents: [document] } as never);
  const app = { height: 40, states: new Map(), noted: 0, floor: 0 };
  highWaterMarks.tryApply({ type: 'sign', state: { height: 40, epoch: 0, hash: 'own' }, key: 'key', app });
  const agreement = new StateAgreement({
    host: new ChildHost('', join(dataDir, 'app')),
    highWaterMarks,
    pauses: {},
    statements: { sign: (state: object) => state },
    replica: { self: 0, document },
    peers: { nodeIds: Object.keys(others), fetchVerifiedStatement: statement },
    executor: { height: 40, states },
    logger: { info: () => {}, warn: t.fail, error: (fields: object) => errors.push(fields) },
    signal: ending.signal,
    isLate: () => isLate,
  } as never);
  for (let height = 0; height <= 40; height++) {
    states.set(height, { blockHash: 'block', hash: 'own' });
    agreement.onHeightExecuted(height);
  }
  const stop = () => {
    ending.abort();
    return agreement.ended;
  };
  t.teardown(stop);
  return {
    agreement,
    highWaterMarks,
    errors,
    dataDir,
    stop,
    isMarked: () => existsSync(join(dataDir, 'app/synod-diverged')),
  };
}

t.test('a member that never answers delays nothing', async (t) => {
  const { agreement } = start(t, [() => new Promise(() => {}), agrees, agrees]);
  await eventually('a state is certified', () => agreement.progress.certified !== null);
  t.match(agreement.progress, { executed: 40, certified: 40, waitingMs: 0 });
});

t.test('if the others lag, the height that they have reached is certified', async (t) => {
  const lags: Member = (height) => (height > 30 ? null : 'own');
  const { agreement } = start(t, [lags, lags, lags]);
  await eventually('state 30 is certified', () => agreement.progress.certified === 30);
  t.ok(agreement.progress.waitingMs > 0);
});

t.test('the wait for signatures does not count while the node catches up', async (t) => {
  const { agreement } = start(
    t,
    Array(3).fill(() => null),
    undefined,
    true,
  );
  const later = performance.now() + 2;
  await eventually('the wait is forgotten', () => performance.now() > later && agreement.progress.waitingMs === 0);
  t.equal(agreement.progress.certified, null);
});

t.test('APP-7: one liar makes nobody differ', async (t) => {
  const { agreement, highWaterMarks, errors } = start(t, [from(0, 'lie'), agrees, () => null]);
  await eventually('the split is noticed', () => agreement.progress.split);
  t.strictSame(highWaterMarks.all, [{ epoch: 0, height: 40, hash: 'own', lowest: 40 }], 'nor disputes a mark');
  t.strictSame([agreement.difference, errors, agreement.progress.split?.groups], [null, [], [[0, 2], [1]]]);
});

for (const [name, others, groups] of [
  ['two against two', [agrees, from(17, 'x'), from(17, 'x')], '0,1 2,3'],
  ['all differ', [from(17, 'x'), from(17, 'y'), from(17, 'z')], '0 1 2 3'],
] as const)
  t.test(`APP-7: ${name}, and nobody is known to be wrong`, async (t) => {
    const { agreement, highWaterMarks, errors, isMarked } = start(t, [...others]);
    await eventually('the split is noticed', () => agreement.progress.split);
    t.match(
      highWaterMarks.all,
      [{ height: 16 }, { height: 40, isDisputed: true }],
      'SIGN-2: the member keeps what it has signed',
    );
    t.match(agreement.progress, { certified: 16, differsAt: 17, split: { height: 17 } });
    t.equal(agreement.progress.split?.groups.join(' '), groups);
    t.strictSame([errors, isMarked()], [[{ code: 'app-diverged', height: 17, isWrong: false }], false]);
  });

t.test('APP-7: a diverged node stays so after a restart, until a quorum signs its hash', async (t) => {
  const first = start(t, Array(3).fill(from(17, 'x')));
  await eventually('the difference is noticed', () => first.agreement.difference);
  t.match(first.agreement.progress, { certified: 40, waitingMs: 0 }, 'the others certify without it');
  await first.stop();
  const { agreement, isMarked } = start(t, [agrees, agrees, () => null], first.dataDir);
  await agreement.loadDivergedMark();
  t.strictSame(agreement.difference, { height: 17, isWrong: true });
  await eventually('the difference is gone', () => agreement.difference === null);
  t.notOk(isMarked());
});
