// Scripts as links.

import t from 'tap';
import { play } from '../../lab/course/play/play.ts';
import { sceneOf } from '../../lab/course/play/scenes.ts';
import { act, momentIn, parseScript, scriptText } from '../../lab/course/play/script.ts';

const { script } = sceneOf('dies', 'raft');

t.test('a link holds a script, and a hostile link is refused', async (t) => {
  const text = scriptText(script);
  t.strictSame(parseScript(`https://example.org/a?b=c#playground?${text}\n`), script);
  t.same([momentIn(`#playground?${scriptText(script, 340)}`), momentIn(text)], [340, null]);
  for (const [part, ...others] of [
    ['&v=4', '', '&v=', `&v=4&${'x'.repeat(5_000)}`],
    ['raft', '\u001b[2J'],
    ['n=3', 'n=2', 'n=8', 'n=4.5'],
    ['ms=6000', 'ms=60001', 'ms=1e4'],
    ['seed=1', 'seed=-1', 'seed=4294967296'],
    ['1200', '6001', `${'1.join_'.repeat(100)}1200`],
    ['kill.0', 'kill.4', 'kill', 'cut.1.1', 'constructor.0', 'miss.0', 'hold.0'],
  ] as const)
    for (const other of others) t.throws(() => parseScript(text.replace(part, other)), /^script-invalid: [ -~]+$/);
  for (const other of ['&v=1', '&v=5']) t.throws(() => parseScript(text.replace('&v=4', other)), /^script-version: /);
});

t.test('an act changes the future only', async (t) => {
  const short = { ...script, ms: 1_000 };
  const before = play(short);
  const after = play({ ...short, acts: [act(600, 'join'), act(600, 'steal', 1)] });
  t.equal(JSON.stringify(after.frames.slice(0, 30)), JSON.stringify(before.frames.slice(0, 30)));
  t.not(after.digest, before.digest);
  t.equal(play(short).digest, before.digest);
});
