// Where a patch of the application begins, and which proofs its plan says that it may revoke.

import t from 'tap';
import {
  appWarnings,
  findKeptIdsProblem,
  findPatchProblem,
  lowestPatchHeight,
  type ReportedApp,
} from '../../cli/reconfigure/app-plan.ts';
import { toNamedVersion } from '../../protocol/chain/app.ts';

const epoch = { epoch: 4, members: ['a', 'b', 'c', 'd'].map((name) => ({ name })) } as never;
const report = (proved: number, settled: number, state: 'works' | 'stopped' | 'differs'): ReportedApp => ({
  name: 'a',
  app: { proved, settled, isWorking: state === 'works', differs: state === 'differs' },
});
const warning = (from: number | null, reported: ReportedApp[] | null) =>
  appWarnings(epoch, { change: 'set-app', app: { code: 'new' }, from } as never, reported).find((each) =>
    each.includes('revokes'),
  );

t.test('the patch of a split begins above the certified states, and names those that it revokes', async (t) => {
  const three = [report(16, 20, 'differs'), report(12, 19, 'works'), report(16, 20, 'works')];
  t.equal(lowestPatchHeight(epoch, three), null, 'one member may lie');
  const split = [...three, report(900, 900, 'differs')];
  t.equal(lowestPatchHeight(epoch, split), 17);
  t.match(warning(17, split), /from height 17 to 20 may already be certified.* knows epoch 5/);
  t.match(warning(17, null), /from height 17 on may/, 'without reports');
  t.equal(warning(null, split), undefined);
});

t.test('APP-32: the patch of stopped applications revokes nothing', async (t) => {
  const stopped = [90, 99, 99, 100].map((settled) => report(80, settled, 'stopped'));
  t.same([lowestPatchHeight(epoch, stopped), warning(100, stopped)], [100, undefined]);
  t.match(warning(99, stopped), /from height 99 to 99/);
});

t.test('a skip is refused unless an honest member names the transaction', async (t) => {
  const change = { change: 'skip-transaction', transaction: 'ab', from: 8, isUndo: false } as const;
  const { app } = report(7, 7, 'stopped');
  const problem = (...culprits: string[]) =>
    findPatchProblem(
      epoch,
      [change as never],
      culprits.map((culprit) => ({ name: 'a', app: { ...app!, culprit } })),
    );
  t.equal(problem('ab', 'ab', 'cd'), null);
  t.match(problem('ab', 'cd', 'cd'), /needs 2 members .* but 1 report/);
});

t.test('[FATE-12] no switch ends the keeping of ids, or begins it while a member cannot follow', async (t) => {
  const appOf = (keepsIds: boolean) => ({ version: toNamedVersion({ version: 2, keepsIds }) });
  const problem = (before: boolean, after: boolean, canKeepIds?: boolean) =>
    findKeptIdsProblem(
      { app: appOf(before) } as never,
      [{ change: 'set-app', app: appOf(after) } as never],
      canKeepIds === undefined ? null : [{ name: 'a', app: { code: { canKeepIds } } } as never],
    );
  t.match(problem(true, false), /would end that/, 'also without reports');
  t.match(problem(false, true, false), /the code of a cannot/);
  t.same([problem(false, true, true), problem(true, true, false), problem(false, false, false)], [null, null, null]);
});
