// Z3 checks the proofs of docs/explain/proof.md, refutes each planted mistake,
// and finds runs that show that the models are not empty.
// Suite: long.

import t from 'tap';
import { testdir } from '../support/testdir.ts';
import { and, equal, induction, type Model, not, run, type Sizes, type State } from './logic.ts';
import { agreement, before, leadsTo, type Mistake, pbft, start } from './pbft.ts';
import { type Mistake as QuarantineMistake, quarantine } from './quarantine.ts';
import { installSolver } from './solver.ts';

t.setTimeout(0);

const solve = await installSolver(testdir(t));

const OPEN = ['view-change', 'new-view'];
const PREPARE = ['prepare', 'prepared'];
const COMMIT = ['commit', 'decided'];
const DECIDE = [...PREPARE, ...COMMIT];

/** Returns the names of the steps that the run leaves out. */
const unused = (model: Model, steps: readonly string[]) =>
  Object.keys(model.steps(model.first, { n: '', m: '', q: '', v: '', w: '', b: '', c: '', d: '' })).filter(
    (name) => !steps.includes(name),
  );

t.test('PBFT-C-3: all decided blocks lie on one chain, for any number of members, views and blocks', async (t) => {
  const questions = induction(pbft());
  t.ok(questions.has('decided: agreement'));
  for (const [name, question] of questions) t.equal(solve(question), 'unsat', name);
});

t.test('REC-4: members that lose their memory and return through a quarantine take only steps of PBFT', async (t) => {
  const questions = induction(quarantine());
  t.ok(questions.has('prepare: refines'));
  for (const [name, question] of questions) t.equal(solve(question), 'unsat', name);
});

t.test('the axioms are consistent, and a run with every step decides two blocks in two views', async (t) => {
  const steps = [...OPEN, ...DECIDE, ...OPEN, 'drop-base', ...DECIDE];
  t.strictSame(unused(pbft(), steps), []);
  // The parameters of a step end with its index.
  const v = 'v_5';
  const a = 'b_5';
  const w = 'v_12';
  const b = 'b_12';
  const hasGrown = and(not(equal(a, start)), not(leadsTo(b, a)), before(v, w));
  t.equal(solve(run(pbft(), [], () => 'true')), 'sat');
  t.equal(solve(run(pbft(), steps, () => hasGrown)), 'sat');
});

t.test('a run with every step readmits a member that had voted, and the member votes again', async (t) => {
  const steps = [
    ...OPEN,
    'prepare',
    'forget',
    'answer',
    ...DECIDE,
    'drop-base',
    ...DECIDE,
    'readmit',
    'lose-log',
    ...OPEN,
    'prepare',
  ];
  t.strictSame(unused(quarantine(), steps), []);
  const members = [2, steps.indexOf('forget'), steps.indexOf('readmit'), steps.length - 1].map((index) => `n_${index}`);
  t.equal(solve(run(quarantine(), steps, () => equal(...members))), 'sat');
});

/** For each mistake, the steps of a run that ends in a fork. Z3 finds their parameters. */
const FORKS: Readonly<Record<Mistake, readonly string[]>> = {
  'quorums need not overlap': [...OPEN, ...DECIDE, ...OPEN, ...DECIDE],
  'a view-change hides the lock': [...OPEN, ...DECIDE, ...OPEN, ...DECIDE],
  'the base is chosen by height alone': [...OPEN, ...PREPARE, ...OPEN, ...DECIDE, ...OPEN, ...DECIDE],
  'any decided block replaces the base': [...OPEN, ...DECIDE, ...OPEN, 'drop-base', ...DECIDE],
  'a prepare ignores the base': [...OPEN, ...DECIDE, ...OPEN, ...DECIDE],
  'a member prepares two chains in one view': [...OPEN, ...DECIDE, ...DECIDE],
  'a member commits in a view that it has left': [...OPEN, ...PREPARE, ...OPEN, ...COMMIT, ...DECIDE],
  'a commit needs no prepared certificate': [...COMMIT, ...COMMIT],
};

t.test('each mistake in PBFT leads to a fork', async (t) => {
  const isForked = (s: State<string>) => not(agreement(s));
  for (const [mistake, steps] of Object.entries(FORKS))
    t.equal(solve(run(pbft(mistake as Mistake), steps, isForked)), 'sat', mistake); // a key of FORKS
});

/** For each mistake, a step and the claim that it breaks, from a state in which all claims hold. */
const BREAKS: Readonly<Record<QuarantineMistake, string>> = {
  'a member votes in quarantine': 'prepare: refines',
  'a member in quarantine answers': 'answer: answers reach the old top',
  'an answer hides the lock': 'answer: answers reach the old top',
  'answers to an old nonce count': 'forget: answers reach the old top',
  'one answer is enough': 'readmit: the lock covers all commits',
  'the bound has no margin': 'readmit: the lock covers all commits',
  'a member votes beyond the horizon': 'prepare: votes are in the horizon',
  'a member asks for any view': 'view-change: views are left one by one',
  'a member returns in the view of the certificate': 'readmit: the log covers all prepares',
  'the new lock may be below the bound': 'readmit: the lock covers all commits',
  'a lost log gives up no view': 'lose-log: the log covers all prepares',
};
const SMALL: Sizes = { Member: 2, Quorum: 1, View: 3, Block: 3 };

t.test('each mistake in the quarantine breaks its proof', async (t) => {
  // A key of BREAKS.
  for (const [mistake, name] of Object.entries(BREAKS))
    t.equal(solve(induction(quarantine(mistake as QuarantineMistake), SMALL).get(name)!), 'sat', mistake);
});
