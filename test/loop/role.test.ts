// The decision of a node's role, as a table. test/sim/roles.test.ts plants bugs in it.

import t from 'tap';
import {
  forcedObserverGoal,
  isObserverAtGoal,
  mayGiveUp,
  nextRole,
  type ObserverGoal,
  type Role,
  type RoleHistory,
} from '../../daemon/loop/role.ts';
import { asEpoch } from '../../protocol/base/types.ts';

const inside = (epoch: number) => ({ epoch: asEpoch(epoch), isMember: true });
const outside = (epoch: number) => ({ epoch: asEpoch(epoch), isMember: false });
const goalOf = (goal: 'member' | 'latest' | number): ObserverGoal => (typeof goal === 'number' ? asEpoch(goal) : goal);
const observer = (until: Parameters<typeof goalOf>[0]): Role => ({ kind: 'observer', until: goalOf(until) });
const MEMBER: Role = { kind: 'member' };
const REFUSE: Role = { kind: 'refuse' };

type Listed = ReturnType<typeof inside>;
type Row = [
  title: string,
  flag: '' | '--observe',
  RoleHistory['last'],
  own: Listed,
  latest: Listed,
  marks: number | null,
  Role,
];

const ROWS: readonly Row[] = [
  ['a founder', '', 'none', inside(0), inside(0), 0, MEMBER],
  ['a new key has older marks', '', 'none', inside(2), inside(2), 0, MEMBER],
  ['the epochs file is behind the log', '', 'none', inside(2), outside(0), 2, MEMBER],
  ['EPO-17: a newcomer', '--observe', 'none', outside(0), outside(0), null, observer('member')],
  ['EPO-17: a member with the flag', '--observe', 'none', inside(0), inside(0), 0, observer('member')],
  ['EPO-17: the newcomer is listed', '--observe', 'arrived', inside(1), inside(1), 0, MEMBER],
  ['a stranger', '', 'none', outside(0), outside(0), null, REFUSE],
  ['a stranger in both epochs', '', 'none', outside(0), outside(2), null, REFUSE],
  ['a removed member', '', 'epoch-ended', outside(1), inside(0), null, REFUSE],
  ['a removed member with the flag', '--observe', 'epoch-ended', outside(1), inside(0), null, REFUSE],
  ['removed while it was away', '', 'arrived', outside(2), outside(2), null, REFUSE],
  ['REC-7: restored with a later key', '', 'none', outside(0), inside(2), null, observer(2)],
  ['REC-7: the same after giving up', '', 'gave-up', outside(0), inside(2), null, observer(2)],
  ['REC-10: later marks', '', 'none', inside(0), inside(0), 1, observer(1)],
  ['REC-10: the marks come first', '', 'none', inside(0), inside(3), 2, observer(2)],
  ['REC-10: later marks after giving up', '', 'gave-up', inside(0), inside(1), 1, observer(1)],
  ['REC-10: later marks of the next key', '', 'epoch-ended', inside(1), inside(1), 2, observer(2)],
  ['EPO-32: the epoch has ended', '', 'none', inside(0), inside(1), 0, observer(1)],
  ['EPO-32: it has ended without this node', '', 'none', inside(0), outside(1), 0, observer(1)],
  ['EPO-32: it has ended since the arrival', '--observe', 'arrived', inside(1), inside(2), 1, observer(2)],
  ['EPO-32: no node serves its end', '', 'gave-up', inside(0), inside(1), 0, MEMBER],
  ['EPO-14: peers lead the way', '', 'epoch-ended', inside(1), inside(3), 0, MEMBER],
  ['EPO-19: left behind', '', 'behind', inside(0), inside(1), 0, observer('latest')],
  ['EPO-19: left behind with the flag', '--observe', 'behind', inside(0), inside(1), 0, observer('member')],
];

t.test('EPO-35: the next role', async (t) => {
  for (const [title, flag, last, own, latest, marks, role] of ROWS) {
    const course = { mayObserve: flag === '--observe', last };
    t.strictSame(nextRole({ ...course, own, latest, guardEpoch: marks === null ? null : asEpoch(marks) }), role, title);
    const needsFiles = role.kind !== 'observer' || typeof role.until === 'number';
    t.equal(forcedObserverGoal(course), needsFiles ? null : role.until, `${title}, before the files are open`);
  }
});

t.test('EPO-35: where an observer stops', async (t) => {
  const rows = [
    ['member', inside(2), 2, true],
    ['member', outside(2), 2, false],
    ['member', inside(1), 2, false],
    ['latest', outside(2), 2, true],
    ['latest', inside(3), 2, true],
    ['latest', inside(1), 2, false],
    [2, outside(2), 1, true],
    [2, inside(1), 1, false],
    [2, inside(2), 3, false],
  ] as const;
  for (const [goal, own, latest, expected] of rows)
    t.equal(isObserverAtGoal(goalOf(goal), own, asEpoch(latest)), expected, JSON.stringify({ goal, own, latest }));
  t.strictSame((['member', 'latest', 2] as const).map(goalOf).map(mayGiveUp), [false, true, true], 'EPO-32');
});
