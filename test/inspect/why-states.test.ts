// Who agrees with whom, from the members' reports about their applications. Some of the members lie.

import t from 'tap';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { sampledHeights } from '../../daemon/inspect/why/hash-samples.ts';
import { diagnoseNetwork } from '../../daemon/inspect/why/network.ts';
import type { AppProgress, Report } from '../../daemon/inspect/why/schema.ts';
import { createFormatter, describeCause } from '../../daemon/inspect/why/words.ts';
import { asMillis, asReplicaId } from '../../protocol/base/types.ts';
import { calm } from '../support/wire/fixtures.ts';

const at = asMillis(1_000_000);
const formatter = createFormatter(calm(asReplicaId(0), at), [...'abcd']);
const reportOf = (id: number, more: Partial<Report>): Report => ({
  explanation: calm(asReplicaId(id), at),
  draining: false,
  writingMs: 0,
  ...more,
});

/** A member whose state is `hash` from height 70 on. */
const runs = (hash: string, more: Partial<AppProgress> = {}): Partial<Report> => {
  const { executed = 100, differsAt = 0 } = more;
  const heights = sampledHeights(executed).filter((height) => height >= differsAt);
  const hashes = heights.map((height) => ({ height, hash: height < 70 ? 'old' : hash }));
  return { state: { executed, certified: 69, waitingMs: 0, hashes, ...more } };
};
const differs = (hash: string, more: Partial<AppProgress> = {}) => runs(hash, { differsAt: 70, ...more });
const none = { state: null };

const network = (...members: Partial<Report>[]) =>
  diagnoseNetwork({
    members: 4,
    quorum: 3,
    witnesses: 2,
    asked: members.map((more, id) => ({ replica: asReplicaId(id), report: reportOf(id, more) })),
  });
function told(...members: Partial<Report>[]) {
  const { causes, action } = network(...members);
  return [
    ...causes.map(({ cause }) => describeCause(cause, formatter)),
    ...(action ? [`${action.code} ${action.who}`] : []),
  ];
}
const groups = 'the applications differ, first seen at height 70; their hashes form the groups';
const alone = 'the application of d differs from those of a, b and c, first seen at height 70';

t.test('who agrees with whom, also if the members are at different heights', async (t) => {
  const diverged = { ...differs('y', { executed: 91 }), app: { stage: 'diverged', height: 70 } } as const;
  t.strictSame(told(runs('x'), runs('x', { executed: 97 }), runs('x'), diverged), [alone, 'rebuild 3']);
  t.strictSame(told(...[...'xyxy'].map((hash) => differs(hash))), [`${groups} {a and c} {b and d}`, 'compare 0,1,2,3']);
  t.strictSame(told(...[...'wxyz'].map((hash) => differs(hash))), [`${groups} {a} {b} {c} {d}`, 'compare 0,1,2,3']);
  t.strictSame(told(runs('x'), runs('x'), differs('y'), none), [
    'the application of c differs from those of a and b, first seen at height 70; d runs no application',
    'compare 2',
  ]);
  t.strictSame(told(runs('x'), runs('x', { executed: 3 }), runs('x'), runs('x')), []);
});

t.test('members without an application', async (t) => {
  t.strictSame(told(none, none, none, none), []);
  t.strictSame(told(runs('x'), runs('x'), runs('x'), none), []);
  t.strictSame(told(runs('x'), {}, {}, {}), [], 'a report without the field says nothing');
  t.match(network(runs('x'), none, none, none).causes, [{ cause: { code: 'app-missing' }, isClaim: true }]);
  t.match(network(runs('x'), runs('x'), none, none), {
    causes: [{ cause: { code: 'app-missing', who: [2, 3] }, by: [0, 1], isClaim: false }],
    action: { code: 'run', count: 1 },
  });
});

t.test('members with other code are named, unless the chain names the application', async (t) => {
  const causes = (isNamed: boolean) =>
    network(...[...'aaab'].map((hash) => runs('x', { isNamed, code: { name: 'till', versions: [1], hash } }))).causes;
  t.match(causes(false), [{ cause: { code: 'app-code', who: [3] } }]);
  t.strictSame(causes(true), []);
});

t.test('a liar frames nobody, and hides nothing', async (t) => {
  const blamed = (...members: Partial<Report>[]) => network(...members).causes.map(({ cause }) => cause.who.join());
  const onlyAt = (height: number) => differs('', { differsAt: 0, hashes: [{ height, hash: 'lie' }] });
  const framing = runs('x', { split: { height: 1, groups: [[1, 2, 3], [0]] } });
  t.strictSame(blamed(runs('x'), runs('x'), runs('x'), framing), []);
  t.strictSame(blamed(runs('x', { executed: 101 }), runs('x'), runs('x'), onlyAt(101)), ['3'], 'one against one');
  t.strictSame(blamed(runs('x'), runs('x'), differs('y'), onlyAt(64)).sort(), ['2', '3'], 'behind an older difference');
  t.match(told(differs('x'), differs('y'), differs('z'), differs('w', { differsAt: 1 }))[0], 'height 70');
  const saw = runs('x', { split: { height: 70, groups: [[0, 1, 2], [3]] } });
  t.strictSame(told(saw, saw, runs('x'), runs('x')), [alone, 'rebuild 3'], 'its report hides what it signs');
  t.match(diagnose(reportOf(0, saw)), { ready: true, causes: [{ code: 'app-split', who: [3] }] });
});

t.test('the same trouble of several applications is one cause', async (t) => {
  const failed = (height: number) => ({ app: { stage: 'failed', height } }) as const;
  t.strictSame(told(failed(5), failed(6), { app: { stage: 'hung', height: 5 } }, failed(5)), [
    'the application of a, b and d has failed, and is restarted',
    'the application of c hangs after height 5, and is restarted if that lasts',
    'code 0,1,3',
  ]);
});

t.test('what holds the log is named, and changes the remedy for a low disk', async (t) => {
  const whole = (isBeyondLimits: boolean) => runs('x', { pinsLog: { from: 0, isWhole: true, isBeyondLimits } });
  t.strictSame(told(whole(false), whole(false), whole(false), whole(false)), []);
  t.match(told(whole(true), whole(true), whole(false), whole(false)), [/^the whole log of a and b/, 'export 0,1']);
  const withLowDisks = (more: Partial<Report>) =>
    [0, 1, 2, 3].map((id) => ({
      ...more,
      explanation: { ...calm(asReplicaId(id), at), disks: { low: [asReplicaId(0), asReplicaId(1)], lowMax: 1 } },
    }));
  t.equal(told(...withLowDisks(runs('x'))).at(-1), 'free 0,1');
  t.equal(told(...withLowDisks(whole(false))).at(-1), 'export 0,1');
});

t.test('the remedy is a skip only if several members name one transaction', async (t) => {
  const failsAt = (transaction?: string) =>
    ({ ...runs('x'), app: { stage: 'failed', height: 6, failing: { height: 7, transaction } } }) as const;
  const { causes, action } = network(failsAt('ee'), failsAt('ab'), failsAt('ab'), failsAt('ab'));
  t.match(
    causes.map(({ cause }) => describeCause(cause, formatter)).join(),
    'the application of b, c and d keeps failing in block 7, at transaction ab, and is restarted with a backoff',
  );
  t.has(action, { about: 'skip', transaction: 'ab' }, 'one liar does not choose the hash');
  t.equal(told(failsAt('ab'), runs('x'), runs('x'), runs('x')).at(-1), 'look 0');
  t.has(network(failsAt(), failsAt(), failsAt(), failsAt()).action, { about: 'stopped' });
});
