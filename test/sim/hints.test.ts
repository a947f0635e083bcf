// A visitor who only does what the hints of the game say wins every level, whatever the plan was before.
// In the level that cannot be won, the hints lead to the sentence that says so.
// Suite: wide.

import t from 'tap';
import { type GameLevel, isTooLate, LEVELS, withActsFromStart } from '../../lab/course/page/levels.ts';
import { play } from '../../lab/course/play/play.ts';
import { act, type Script, scriptOf, scriptText, type Verb } from '../../lab/course/play/script.ts';
import { Random } from '../../lab/sim/random.ts';

t.setTimeout(600_000);

const PLANS = 14;
const HINTS_MAX = 12;
/** The verbs that the picture offers for a replica. */
const MOVES = ['kill', 'start', 'double', 'steal', 'deceive', 'forget', 'miss'] as const;

/** Returns the plan after the step that the hint names. If the hint leaves a choice, the choice is random. */
function follow(hint: string, level: GameLevel, script: Script, random: Random): Script {
  const all = Array.from({ length: script.n }, (_, id) => id);
  const having = (verb: Verb) => all.filter((id) => script.acts.some((it) => it.verb === verb && it.ids[0] === id));
  const lacking = (verb: Verb) => all.filter((id) => !having(verb).includes(id));
  const add = (verb: Verb, ...ids: number[]) => withActsFromStart(script, [act(script.ms, verb, ...ids)]);
  const remove = (verb: Verb, id: number) => ({
    ...script,
    acts: script.acts.filter((each) => each.verb !== verb || each.ids[0] !== id),
  });

  if (hint.includes('Start over')) return scriptOf(level.run, level.ms);
  if (hint.includes('Try its key')) return add('steal', 0);
  if (hint.includes('one more key')) return add('steal', random.pick(lacking('steal')));
  if (hint.includes('give another back')) return remove('steal', random.pick(having('steal').slice(1)));
  if (hint.includes('hold back one more')) return add('hold', random.pick(lacking('hold')));
  if (hint.includes('Kill one')) return add('kill', random.pick(all));
  if (hint.includes('Cut one between two running')) {
    const spared = random.pick(lacking('kill'));
    return add('cut', ...lacking('kill').filter((id) => id !== spared));
  }

  const wanted = /to exactly (\d)/.exec(hint)?.[1];
  if (wanted === undefined) throw new Error(`This hint names no step: ${hint}`);
  const honest = (ids: number[]) => ids.filter((id) => lacking('steal').includes(id));
  const victims = honest(having('deceive'));
  if (victims.length > Number(wanted)) return remove('deceive', random.pick(victims));
  return add('deceive', random.pick(honest(lacking('deceive'))));
}

/** Returns a plan with some of the level's tools, and for odd seeds with moves in the picture. Seed 0 has neither. */
function planOf(level: GameLevel, seed: number, random: Random): Script {
  const start = scriptOf(level.run, level.ms);
  const anyId = () => random.between(0, start.n - 1);
  const tools = new Set(Array.from({ length: seed % 7 }, () => `0.${random.pick(level.tools)}.${anyId()}`));
  const moves = Array.from({ length: (seed % 2) * random.between(1, 3) }, () => {
    const at = 20 * random.between(0, 20);
    const id = anyId();
    const verb = random.pick([...MOVES, 'cut', 'cut'].filter((each) => each !== 'miss' || start.protocol !== 'raft'));
    return verb === 'cut' ? `${at}.cut.${id}.${(id + 1) % start.n}` : `${at}.${verb}.${id}`;
  });
  return scriptOf([level.run, ...tools, ...moves].join('_'), level.ms);
}

for (const level of LEVELS)
  t.test(level.title, async (t) => {
    for (let seed = 0; seed < PLANS; seed++) {
      const random = new Random(seed);
      let script = planOf(level, seed, random);
      const hints: string[] = [];
      while (hints.length < HINTS_MAX) {
        const run = play(script);
        const hint = level.words(run, level.isWon(run));
        if (level.isWon(run) || hint.includes('cannot be won')) break;
        hints.push(`${scriptText(script)}: ${hint}`);
        script = follow(hint, level, script, random);
      }
      const restarts = hints.filter((hint) => hint.includes('Start over'));
      t.ok(hints.length < HINTS_MAX && restarts.length <= Math.min(seed, 1), `seed ${seed}`, { hints });
    }
  });

t.test('each kill, and each cut among the rest, stalls PBFT', async (t) => {
  const level = LEVELS.find(({ name }) => name === 'stall')!;
  const all = [0, 1, 2, 3];
  for (const dead of all)
    for (const spared of all.filter((id) => id !== dead)) {
      const acts = `0.kill.${dead}_0.cut.${all.filter((id) => id !== dead && id !== spared).join('.')}`;
      t.ok(level.isWon(play(scriptOf(`${level.run}_${acts}`, level.ms))), acts);
    }
});

t.test('a move counts from the start if it comes too late, and a repair then removes the cut', async (t) => {
  const script = scriptOf('pbft 4 100.pay.0_300.cut.0.1', 1_000);
  const paid = play(script);
  const stalled = play(scriptOf('pbft 4 0.kill.0_0.kill.1_100.pay.0', 1_000));
  t.strictSame([isTooLate(paid, 200), isTooLate(paid, 600)], [false, true]);
  t.strictSame([isTooLate(stalled, 600), isTooLate(stalled, 1_000)], [false, true]);
  t.strictSame(withActsFromStart(script, [act(600, 'repair', 0, 1)]), scriptOf('pbft 4 100.pay.0', 1_000));
  t.strictSame(withActsFromStart(script, [act(600, 'cut', 0, 1)]), scriptOf('pbft 4 0.cut.0.1_100.pay.0', 1_000));
});
