// Scripts as links, and the claims of the playground's guide.

import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { GUIDE, type Step } from '../../page/playground/guide.ts';
import { frameAt } from '../../page/playground/reading.ts';
import { play } from '../../sim/play/play.ts';
import { sceneOf } from '../../sim/play/scenes.ts';
import { act, parseScript, scriptText } from '../../sim/play/script.ts';

const { script } = sceneOf('dies', 'raft');

t.test('a link holds a script, and a hostile link is refused', async (t) => {
  const text = scriptText(script);
  t.strictSame(parseScript(`https://example.org/a?b=c#playground?${text}\n`), script);
  for (const [part, ...others] of [
    ['&v=1', '', '&v=2', `&v=1&${'x'.repeat(5_000)}`],
    ['raft', '\u001b[2J'],
    ['n=4', 'n=2', 'n=8', 'n=4.5'],
    ['ms=6000', 'ms=60001', 'ms=1e4'],
    ['seed=1', 'seed=-1', 'seed=4294967296'],
    ['1200', '6001', `${'1.join_'.repeat(100)}1200`],
    ['kill.0', 'kill.5', 'kill', 'cut.1.1', 'constructor.0', 'miss.0'],
  ] as const)
    for (const other of others) t.throws(() => parseScript(text.replace(part, other)), /^script-invalid: [ -~]+$/);
});

t.test('an act changes the future only', async (t) => {
  const short = { ...script, ms: 1_000 };
  const [before, after] = [play(short), play({ ...short, acts: [act(600, 'join'), act(600, 'steal', 1)] })];
  t.equal(JSON.stringify(after.frames.slice(0, 30)), JSON.stringify(before.frames.slice(0, 30)));
  t.not(after.digest, before.digest);
  t.equal(play(short).digest, before.digest);
});

/** Returns what the reader sees when a step ends. */
function endOf({ script, to }: Step) {
  const run = play({ ...script, ms: to });
  const { replicas } = frameAt(run, to);
  return {
    run,
    heights: replicas.map((each) => each?.explanation.height),
    prepares: replicas.map((each) => each?.next.candidates.find(({ accepted }) => accepted)?.prepares.length ?? 0),
    flying: run.flights.filter(({ at, until }) => at <= to && to < until).map(({ signed }) => signed.message),
    seconds: run.decisions.filter(({ height }) => height === 2).map(({ hash }) => hash),
  };
}

t.test('each step of the guide shows what it says', async (t) => {
  t.equal(endOf(GUIDE.proposal).flying.filter(({ kind }) => kind === 'pre-prepare').length, 3);
  t.ok(endOf(GUIDE.prepare).prepares.every((count) => count >= 3));
  t.same(
    endOf(GUIDE.commit).run.decisions.map(({ commits }) => commits.length),
    [3, 3, 3, 3],
  );
  t.equal(new Set(endOf(GUIDE.three).seconds).size, 2);
  const four = endOf(GUIDE.four);
  t.same([endOf({ ...GUIDE.four, to: 860 }).prepares[1], four.heights.slice(1), four.run.fork], [2, [1, 2, 2], null]);
  t.same(frameAt(four.run, GUIDE.four.to).replicas[1]?.explanation.proven, [0]);
  const dies = endOf(GUIDE.dies);
  t.same([dies.heights, dies.prepares, dies.seconds.length], [[undefined, 1, 1, 1], [0, 4, 4, 4], 1]);
  const carried = endOf(GUIDE.change).flying.flatMap((each) =>
    each.kind === 'view-change' ? [each.prepared && toHex(each.prepared.hash)] : [],
  );
  t.same(carried, Array(9).fill(dies.seconds[0]));
  t.same(endOf(GUIDE.kept).seconds, Array(4).fill(dies.seconds[0]));
});
