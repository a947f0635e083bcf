// The search finds bugs of which it knows nothing. Each bug is planted in a copy of the built code, whose own search
// then runs until its first finding.
// Suite: long, split, background.

import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import { attackIn } from '../../lab/sim/search/attack.ts';
import { playTask, type SearchTask } from '../../lab/sim/search/safety.ts';
import { AttackSearch } from '../../lab/sim/search/search.ts';
import { BOUNDS } from '../../lab/sim/search/trial.ts';
import { patchedBuild } from '../support/hosts/builds.ts';
import { casesOf, runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

interface Bug {
  readonly name: string;
  readonly patch: readonly [file: string, from: RegExp, to: string];
  /** To save time, only the tasks with this field are played. */
  readonly field: 'ambush' | 'lies';
  readonly finding: RegExp;
}

const BUGS: readonly Bug[] = [
  {
    name: "WIRE-21: a tail's certificate may be for another header",
    patch: ['protocol/verify/verify-message.js', / \|\| !equalBytes\(previous\.hash, hash\)/, ''],
    field: 'ambush',
    finding: /^forgeries-are-refused|^one-block-per-height/,
  },
  {
    name: "PBFT-NV-2: a view's base is the highest certificate, and not the latest",
    patch: [
      'protocol/pbft/view.js',
      /export function viewBaseOf\(newView\) \{/,
      '$& const isLater = (a, b) => a.height > b.height || (a.height === b.height && a.view > b.view);',
    ],
    field: 'ambush',
    finding: /^base-is-kept|^step-of-the-model/,
  },
  {
    name: 'PBFT-VC-7: f suspicions are joined',
    patch: ['protocol/pbft/suspicion.js', /others >= quorums\.oneHonest/, 'others >= quorums.f'],
    field: 'lies',
    finding: /deposed|standstill/,
  },
  {
    name: 'PBFT-VC-8: a new epoch clears the delay counter',
    patch: ['protocol/pbft/suspicion.js', /isSamePrimary \? lateMs : 0/, '0'],
    field: 'lies',
    finding: /wait|slowed/,
  },
  {
    name: 'LANE-5: a pass trusts a report of any age',
    patch: ['protocol/pbft/broadcast.js', /trusted: 8/, 'trusted: Infinity'],
    field: 'lies',
    finding: /^passes-are-true/,
  },
];

/** A search of ten minutes on two cores plays more than this many tasks of each kind. */
const TASKS_MAX = 600;
const SEED = 1;

/** Returns the failed check of a task with its message, or the bounds that the task breaks. Empty if all is well. */
function describeFinding(result: ReturnType<typeof playTask>): string {
  if ('harm' in result) return BOUNDS.filter((bound) => result.harm[bound].share > 1).join();
  return result.failure === null ? '' : `${result.failure.check}: ${result.failure.message}`;
}

/** The bugs need no large network, so the test leaves out the attacks of the climb. */
const isSmall = (task: SearchTask) => !('lies' in task) || (task.setting.n === 4 && task.setting.loadPercent === 0);

for (const { name, patch, field, finding } of casesOf(BUGS, BUGS.slice(0, 1)))
  t.test(`the search finds this bug: ${name}`, async (t) => {
    const dist = dirname(dirname(patchedBuild(testdir(t), '0.0.0', [patch])));
    const planted: { playTask: typeof playTask } = await import(
      pathToFileURL(join(dist, 'lab/sim/search/safety.js')).href
    );

    const search = new AttackSearch(SEED);
    for (let played = 0; played < TASKS_MAX;) {
      const task = search.nextTask();
      if (!(field in task) || !isSmall(task)) continue;
      played += 1;

      const found = describeFinding(planted.playTask(task, { isHasty: true }));
      if (found === '') continue;
      t.match(found, finding, `task ${played}: ${JSON.stringify(task)}`);
      t.equal(describeFinding(playTask(task, { isHasty: true })), '', 'without the bug, that task finds nothing');
      return;
    }
    t.fail(`not found in ${TASKS_MAX} tasks`);
  });

if (runsIn('long')) {
  const search = new AttackSearch(SEED);
  const tasks = Array.from({ length: 300 }, () => search.nextTask());

  t.test('a search has tasks of every kind, and begins with small networks', async (t) => {
    for (const field of ['ambush', 'lies', 'upheaval', 'run'])
      t.ok(
        tasks.some((task) => field in task),
        field,
      );
    t.strictSame(
      tasks.filter((task) => 'lies' in task && task.setting.n > 7),
      [],
    );
  });

  t.test('every task but a run is a valid script, and a wrong seed of an ambush is named', async (t) => {
    const scripts = tasks.filter((task) => !('run' in task));
    t.strictSame(
      scripts.map((task) => attackIn(JSON.parse(JSON.stringify(task)))),
      scripts,
    );
    t.match(attackIn({ ambush: -1 }), /^ambush: a whole number/);
  });

  t.test(
    '[LANE-9] a standstill ends in time, although an outage has settled batches at their owner alone',
    async (t) => {
      t.equal(describeFinding(playTask({ ambush: 806_785_891 })), '');
    },
  );

  t.test('the same ambush goes the same way', async (t) => {
    const [first, second] = [1, 2].map(() => {
      const lines: string[] = [];
      playTask({ ambush: 1 }, { onLine: (line) => lines.push(line) });
      return lines.join('\n');
    });
    t.match(first, /the scheduler begins a round/);
    t.ok(first === second);
  });
}
