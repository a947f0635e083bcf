// Each step of the course shows what it says, each question has one right choice, no term comes before its chapter,
// and the levels can be won as they claim. models.test.ts checks the rules of the papers' models.
// Suite: long, background.

import t from 'tap';
import { CHAPTERS, type CourseStep, type RealStep } from '../../lab/course/page/course.ts';
import { LEVELS } from '../../lab/course/page/levels.ts';
import { heardAt, tallyAt, walletsAt } from '../../lab/course/play/moment.ts';
import { shortNameOf } from '../../lab/course/play/payments.ts';
import { type LogCell, type Picture, pictureAt } from '../../lab/course/play/picture.ts';
import { FRAME_MS, play, SILENCE_MS, WRITE_MS } from '../../lab/course/play/play.ts';
import { countsAt, raceScript } from '../../lab/course/play/race.ts';
import { scriptOf } from '../../lab/course/play/script.ts';
import type { Story } from '../../lab/course/play/stories.ts';
import { type Protocol, protocols } from '../../protocol/base/modes.ts';

t.setTimeout(0);

/** What a visitor sees, one thing on each line: during a whole step, and when it ends. */
interface Sight {
  readonly during: string;
  readonly end: string;
}

/** In a log, `Bob/3!` is "pay Bob" with ballot, term or view 3, and known to be decided. */
function linesOf({ wallets, replicas, messages, forkedAt }: Picture): string[] {
  const cellOf = (cell: LogCell | null) =>
    cell ? `${shortNameOf(cell.value)}${cell.round.replace(/^\w+ /, '/')}${cell.isDecided ? '!' : ''}` : '-';
  return [
    forkedAt === null ? 'no fork' : `fork at ${forkedAt}`,
    ...wallets.map(({ owner, state }) => `${owner} ${state}`),
    ...replicas.flatMap(({ role, block, state, log, timer }, id) => [
      `${id} ${role} [${block}] ${state}`,
      `${id}: ${typeof log === 'string' ? log : log.map(cellOf).join(' ')}`,
      timer === null ? '' : `${id} has a timer`,
      typeof log === 'string' ? '' : log.map((cell) => cell?.round).join(' '),
    ]),
    ...messages.map(
      ({ from, to, label, detail, isLost }) => `${from}>${to} ${isLost ? 'lost ' : ''}${label} | ${detail}`,
    ),
  ];
}

function watch([from, to]: readonly [number, number], linesAt: (at: number) => string[]): Sight {
  const moments = Array.from({ length: Math.ceil((to - from) / FRAME_MS) }, (_, index) => from + index * FRAME_MS);
  const textOf = (times: number[]) => `\n${[...new Set(times.flatMap(linesAt))].join('\n')}`;
  return { during: textOf([...moments, to]), end: textOf([to]) };
}

function watchStory(story: Story): Sight {
  const model = story();
  return watch(model.span, (at) => linesOf(model.pictureAt(at)));
}

const runOf = ({ run, span }: RealStep, acts = '') => play(scriptOf(acts ? `${run}_${acts}` : run, span[1] + FRAME_MS));

function watchStep(step: CourseStep): Sight {
  if ('story' in step) return watchStory(step.story);
  const run = runOf(step);
  const { span, view } = step;
  return watch([span[0], Math.min(run.ms, span[1])], (at) => {
    const { need, votes } = tallyAt(run, at);
    const tally = view === 'tally' ? [...votes].map(([name, voters]) => `${name} ${voters.length}/${need}`) : [];
    return [...linesOf(pictureAt(run, at, view === 'tally' ? undefined : view)), ...tally];
  });
}

/**
 * For each step, the beginnings of lines that must be there at its end. A line after `~` may be there at any moment,
 * and a line after `never` at none. For a question on a model, each choice's lines follow after `=>`.
 */
const SEEN: Readonly<Record<string, readonly string[]>> = {
  order: [
    'Bob paid; 0: Bob!; never 1:',
    'Bob paid; Eve refused; 0: Bob! Eve!',
    'Bob waiting; 0 down',
    '1: Bob!; 2: Bob!',
    '2 replica',
  ],
  basic: [
    '0 proposer; 0>1 prepare 3',
    '1>0 promise 3 | nothing to report; 1 acceptor [] promised 3',
    '0>1 accept 3: pay Bob',
    '~1: Bob/3; ~0>2 chosen: pay Bob; Bob paid; 2: Bob/3!',
    'Bob paid; 0 down; 0: Bob/3!; 1: Bob/3; never 1: Bob/3!; 2: -',
    '~-1>2 pay Eve; 2 proposer; 1>2 promise 5 | has Bob, ballot 3',
    '~2>1 accept 5: pay Bob; Eve refused; 2: Bob/5!',
    '1 proposer; 1>1 promise 4 | has Eve, ballot 1; 2>1 promise 4 | has Bob, ballot 3; never 0: Bob; never Bob paid' +
      ' => fork at 1; Bob paid; Eve paid; 0: Bob/3!; 1: Eve/4! => no fork; Eve refused; 0: Bob/3!; 1: Bob/4!',
    '0: Bob/3!; 1: Eve/1; 2: Bob/3; never 0>1 prepare 3; never 0: Eve; never 2: Eve',
    '0>0 promise 5 | has Bob, ballot 1; 1>0 promise 5 | has Bob, ballot 1; 2>0 promise 5 | has Eve, ballot 3; Eve paid',
    '~1 acceptor [] promised 5; ~1 down; ~1: Bob/3; 0: Bob/3!; 2: Eve/5!; fork at 1',
    '~1>0 no: promised 5; ~2>1 accept 5; 1>2 no: promised 6; Bob waiting; never 1: Bob; never 1: Eve',
    '~2>1 no: promised 2; ~1>2 pay Bob; ~0>1  |; 0: Eve+!; 1: Eve+!; never 1>0 prepare 4',
  ],
  multi: [
    '~0>1 prepare 3 | from slot 1 on; 0 leader; 1: Bob/3!',
    '0 down; 0: Bob/3! Cy/3 Di/3!; 1: Bob/3! - -; 2: Bob/3! - Di/3 -; never 0>1 prepare',
    '~1>2 prepare 4 | from slot 2 on; 2>1 promise 4 | slot 3: Di, ballot 3; 1>1 promise 4 | nothing',
    '1 leader; 1: Bob/3! no-op/4! Di/4!; 2: Bob/3! no-op/4! Di/4!; no fork',
    '~3 spare; 3 acceptor; 3: Bob! no-op! Di! 0 → 3! Fay!; never 1>3 accept; 0 down; never 0 acceptor; never 0 leader',
    '~1 has a timer; ~2>1 promise 4 | has Bob, ballot 3; 1>2 accept 4: pay Bob; 0: Bob!; 1: Bob/4; 2: Bob/3',
    '0 leader',
  ],
  raft: [
    '4 has a timer; ~0 follower [term 0]; 0 candidate [term 1]; 0>1 elect me, term 1',
    '~1>0 vote; ~0>1 append pay Bob; 0 leader; 4: Bob/1!',
    '0 down; 0: Bob/1! Eve/1 Fay/1; 1 candidate [term 2] 2 of 3 votes; 4 candidate [term 2] 2 of 3 votes',
    'never 1 leader [term 2]; never 4 leader; 1 leader [term 3]; 4: Bob/1! Cy/3!',
    '1 down; 0: Bob/1! Eve/1 Fay/1; 2>0 no: your log is behind; 3>0 no: your log; 4>0 no: your log',
    '2 leader; ~2>0 heartbeat | after index 2, term 3; 0>2 no: index 2 has term 1',
    '~2>0 append pay Cy | after index 1, term 1; 0: Bob/1! Cy/3! -; no fork',
    '0: Bob/1! Eve/1 Fay/1; 1: Bob/1! Cy/2! -; 2: Bob/1! Cy/2! Di/2; 0 follower; 1 follower; 2 follower' +
      ' => ~1>0 no: your log; ~2>0 no: your log => ~0>1 vote; ~2>1 no: your log; 1 leader => 2 leader',
    '0 down; 4 down; 0: Cy/1! Bob/2 -; 1: Cy/1! Bob/2 -; 2: Cy/1! - -; 3: Cy/1! - -; 4: Cy/1! Eve/3 -',
    '0 leader [term 4]; 0: Cy/1! Bob/2 Di/4; 1: Cy/1! Bob/2 -; 2: Cy/1! Bob/2 -; 3: Cy/1! - -; 4: Cy/1! Eve/3' +
      ' => fork at 2; 0: Cy/1! Bob/2!; 4 leader [term 5]; 1: Cy/1! Eve/3!' +
      ' => 0: Cy/1! Bob/2! Di/4!; 2: Cy/1! Bob/2 Di/4; 1>4 no: your log; 2>4 no: your log; never 4 leader',
    '~1>2 elect me, term 2; never 2 candidate; 1>2 append empty; 1: empty! Bob! empty/2',
    '0 down; 2>1 copy of pay Cy; 2: empty! Bob! Cy!; 1: empty! Bob! -',
  ],
  cheap: [
    '1: Bob/3!; 2 auxiliary; never 0>2',
    '1 down; ~0>1 lost accept 3: pay Cy; ~0>2 accept 3: pay Cy; 0: Bob/3! Cy/3!',
    '~2: - Cy/3 drop 1/3 no-op/3; 2: - - - - -; 0: Bob/3! Cy/3! drop 1/3! no-op/3! Di/3!; never 0>2 accept 3: pay Di',
    '0 down; ~1>2 prepare 4; never 2>1; 1 proposer; 1: Bob/3! - - - -',
    '1 down; ~2>0 promise 6; 0>2 mains: 0',
    '1 down; 0 leader',
  ],
  fast: [
    '~-1>0 pay Bob; 0 coordinator; 0: Bob/1!',
    '~0>4 round 1: any value; ~-1>4 pay Bob; 4: Bob/1!; never 0>4 accept',
    '0: Bob/1; 2: Bob/1; 3: Eve/1; 4: Eve/1; Bob waiting',
    '~0>3 accept 2: pay Bob; never 0>3 prepare; 3: Bob/2!',
    '0: Bob/1; 1: Eve/1; 2: Eve/1; never 3: Eve; never 4: Eve; never Eve paid' +
      ' => no fork; 0: Eve/2! => fork at 1; 3: Eve/1; 4: Eve/1!; 0: Bob/2!',
    '~1>2 pay Bob; ~3>2 pay Eve; 3: Eve/5; 0>3 accept 5: pay Bob',
  ],
  byzantine: [
    '0>1 accept 3: pay Bob; 0>2 accept 3: pay Eve',
    'Bob paid; Eve paid; pay Bob 2/2; pay Eve 2/2; 1: Bob!; 2: Eve!; fork at 1',
    '0 lying primary; 3: Eve/0; 1: Bob/0',
    'pay Bob 3/3; pay Eve 2/3',
    'Bob paid; 0 down; 0: Bob!; 1 follower [pay Bob] 1 of 3 commits',
    '~1 has a timer; 2>1 view 1: pay Bob | signed by 0, 1, 2; 3>1 view 1: pay Bob | signed by',
    '1 primary; 1>2 keep pay Bob | signed by',
    '1 primary [pay Bob] decided; 3: Bob!',
    'Bob paid; 0: Bob/0!; 1: Bob/0; never 1 follower [pay Bob] prepared; never 2 follower [pay Bob] prepared',
    '~2>1 view 1 | no certificate; Bob paid; Eve paid; 3: Eve/1!; fork at 1',
    'Bob paid; 1>1 view 1 | no certificate; 2>1 view 1 | prepared: pay Bob',
    '1 lying primary; 1>2 view 1: pay Eve => fork at 1; 2: Eve/1! => no fork; 2>1 no: wrong value; 3>1 no: wrong value',
    '2: Bob! Cy!; 2>1 view 1: pay Cy | signed by',
    '0 primary',
  ],
};

/** Returns the claims that the sight does not bear out. */
function unseen({ during, end }: Sight, claims: string): string[] {
  return claims.split('; ').filter((claim) => {
    if (claim.startsWith('never ')) return during.includes(`\n${claim.slice('never '.length)}`);
    return claim.startsWith('~') ? !during.includes(`\n${claim.slice(1)}`) : !end.includes(`\n${claim}`);
  });
}

const sights = CHAPTERS.map(({ steps }) => steps.map(watchStep));

for (const [position, { name, steps }] of CHAPTERS.entries())
  t.test(`the chapter ${name}`, async (t) => {
    t.equal(SEEN[name]!.length, steps.length);
    for (const [index, step] of steps.entries()) {
      const title = `step ${index + 1}`;
      const [claims = '', ...afterChoices] = SEEN[name]![index]!.split(' => ');
      t.strictSame(unseen(sights[position]![index]!, claims), [], title);
      t.match(step.source, /, § \d/, `${title} names its section`);
      if ('story' in step && step.question) {
        const { choices, isSolved } = step.question;
        const stories = Object.values(choices);
        for (const [choice, story] of stories.entries())
          t.strictSame(unseen(watchStory(story), afterChoices[choice]!), [], `${title}, choice ${choice + 1}`);
        t.equal(stories.filter((story) => isSolved(story().pictureAt())).length, 1, `${title} has one answer`);
      } else if ('run' in step && step.question) {
        const { choices, isSolved } = step.question;
        t.notOk(isSolved(runOf(step)), 'doing nothing is no answer');
        t.equal(Object.values(choices).filter((acts) => isSolved(runOf(step, acts))).length, 1);
      }
    }
  });

t.test('no text and no picture uses a term before its chapter', async (t) => {
  const textsOf = ({ text, question }: CourseStep) => [text, question?.right, question?.wrong].join(' ');
  let before = '';
  for (const [position, { name, steps }] of CHAPTERS.entries()) {
    const texts = steps.map(textsOf).join(' ');
    const terms = [...texts.matchAll(/\*\*(.+?)\*\*/g)].map(([, term]) => term!.replace(/s$/, ''));
    const early = terms.filter((term) => new RegExp(`\\b${term}s?\\b`, 'i').test(before));
    t.strictSame(early, [], name);
    before += texts + sights[position]!.map(({ during }) => during.replace('no fork', '')).join('');
  }
});

t.test('an act that misses the point of a question is no answer', async (t) => {
  for (const [name, acts] of [
    ['order', '40.kill.0'],
    ['order', '40.cut.0.1_40.cut.0.2'],
    ['multi', '400.kill.1'],
    ['cheap', '1000.start.1'],
  ]) {
    const step = CHAPTERS.find((each) => each.name === name)!.steps.at(-1) as RealStep;
    t.notOk(step.question!.isSolved(runOf(step, acts)), `${name}: ${acts}`);
  }
});

t.test('the levels', async (t) => {
  const tries: [level: string, acts: string, isWon: boolean, words: string][] = [
    ['raft', '0.steal.0_0.deceive.2', true, 'one key'],
    ['raft', '0.steal.1_0.deceive.2', false, 'Only node-0'],
    ['duel', '0.hold.0_0.hold.1_0.hold.2', true, 'forever'],
    ['duel', '0.hold.0', false, 'got through'],
    ['duel', '0.kill.0_0.kill.1', false, 'do not count'],
    ['stall', '0.kill.3_0.cut.1.2', true, 'rather wait'],
    ['stall', '0.kill.0', false, 'Bob is paid'],
    ['stall', '0.kill.0_0.kill.1', false, 'more than one'],
    ['four', '0.steal.0_0.steal.1_0.deceive.3', true, 'Two of four'],
    ['four', '0.steal.0_0.deceive.3', false, 'one more key'],
    ['seven', '0.steal.0_0.steal.1_0.steal.2_0.deceive.5_0.deceive.6', true, 'ten votes'],
    ['seven', '0.steal.0_0.steal.1_0.deceive.5_0.deceive.6', false, 'one more key'],
    ['escape', '0.steal.0_0.deceive.3', false, 'convicts node-0'],
    ['escape', '0.steal.0_0.steal.1_0.deceive.3_0.cut.2.3_220.kill.3', false, 'convicts node-0'],
    ['escape', '500.double.0', false, 'No two'],
    ['escape', '0.steal.0_0.deceive.3_160.kill.3', false, 'No two'],
  ];
  for (const [name, acts, isWon, words] of tries) {
    const level = LEVELS.find((each) => each.name === name)!;
    const run = play(scriptOf(`${level.run}_${acts}`, level.ms));
    t.equal(level.isWon(run), isWon, `${name}: ${acts}`);
    t.match(level.words(run, isWon), words);
  }
  for (const level of LEVELS) t.notOk(level.isWon(play(scriptOf(level.run, level.ms))), `${level.name} needs an act`);
});

t.test('in the race, all timers are equal, so PBFT replaces a leader no faster than Raft', async (t) => {
  const after = (protocol: Protocol) => countsAt(play(raceScript('dead', protocol)), 1_700);
  for (const protocol of ['multi-paxos', 'raft', 'cheap-paxos', 'pbft'] as const) {
    const run = play(raceScript('dead', protocol));
    const first = run.flights.find(({ at, signed: { message } }) =>
      message.kind === 'status'
        ? 'suspects' in message && message.suspects
        : at > 100 && ['paxos-prepare', 'request-vote'].includes(message.kind),
    )!;
    const lateMs = first.at - heardAt(run, 0, first.from, first.at) - SILENCE_MS;
    t.ok(lateMs >= 0 && lateMs <= WRITE_MS, `${protocol} acts ${lateMs} ms after the timer`);
  }
  t.equal(after('raft').afterTimerMs, after('multi-paxos').afterTimerMs);
  t.ok(after('raft').afterTimerMs < after('pbft').afterTimerMs);
  t.ok(after('raft').ms < after('pbft').ms);
});

t.test('in the race, all survive a dead leader, and only PBFT survives a liar', async (t) => {
  for (const protocol of protocols) {
    const dead = play(raceScript('dead', protocol));
    const liar = play(raceScript('liar', protocol));
    t.ok(countsAt(dead, 1_700).isDone, protocol);
    const paid = walletsAt(liar, liar.ms).filter(({ state }) => state === 'paid');
    t.equal(paid.length, protocol === 'pbft' ? 1 : 2, protocol);
  }
});
