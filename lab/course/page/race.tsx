// The playground's race: the same payment under all six protocols, side by side and on one clock.
// lab/course/play/race.ts has the scripts, and counts the delays, writes and messages in the runs.
//
// Delays and writes are shown only in the heat in which all is well, because they mean nothing once a timer has had to
// run out. Each lane links to its run, which the visitor can then change.

import { useMemo } from 'preact/hooks';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { walletsAt } from '../play/moment.ts';
import { pictureAt } from '../play/picture.ts';
import { play, type Run } from '../play/play.ts';
import { countsAt, HEATS, type Heat, type RaceCounts, raceScript } from '../play/race.ts';
import { PROTOCOL_TITLES } from '../play/scenes.ts';
import { scriptText } from '../play/script.ts';
import { Bar } from './bar.tsx';
import { Controls, useClock } from './clock.tsx';
import { Stage } from './stage.tsx';
import type { PlaygroundVisit } from './visit.ts';

const HEAT_TEXTS: Readonly<Record<Heat, { title: string; text: string; to: number }>> = {
  well: {
    title: 'All is well',
    text: 'Alice hands one payment to node-1, which does not lead. Each network is sized for two faults.',
    to: 440,
  },
  dead: {
    title: 'A dead leader',
    text: 'The same payment, but node-0 dies at that moment. A protocol that needs its leader must wait for a timer, and all timers are equal.',
    to: 1_700,
  },
  liar: {
    title: 'A liar',
    text: 'Alice hands the payment to node-0, which leads and lies: it shows two replicas “pay Eve”.',
    to: 1_700,
  },
};

const TOLERATES: Readonly<Record<Protocol, string>> = {
  'basic-paxos': '2 of 5 may crash; proposers can duel',
  'multi-paxos': '2 of 5 may crash',
  raft: '2 of 5 may crash; followers learn from the leader',
  'cheap-paxos': '2 of 5 may crash, but not every working main',
  'fast-paxos': '2 of 5 may crash; fast only while 4 run',
  pbft: '2 of 7 may crash or lie',
};

export function Race({ visit }: { visit: PlaygroundVisit }) {
  const heat = HEATS.find((each) => each === visit.path[1]) ?? 'well';
  const protocols = Object.keys(PROTOCOL_TITLES) as Protocol[];
  const runs = useMemo(() => protocols.map((protocol) => play(raceScript(heat, protocol))), [heat]);
  const clock = useClock(useMemo(() => ({ from: 80, to: HEAT_TEXTS[heat].to, at: 80, plays: true }), [visit]));
  return (
    <>
      <Bar>
        <nav class="chapters named" aria-label="Heats">
          {HEATS.map((each) => (
            <a key={each} href={`#playground/race/${each}`} aria-current={each === heat ? 'step' : undefined}>
              {HEAT_TEXTS[each].title}
            </a>
          ))}
        </nav>
      </Bar>
      <h1 class="heat">{HEAT_TEXTS[heat].text}</h1>
      <Controls {...clock} />
      <div class="race">
        {runs.map((run) => (
          <Lane key={run.script.protocol} run={run} heat={heat} at={Math.min(run.ms, clock.at)} />
        ))}
      </div>
      <p class="soft small">
        The lanes run synod’s code. A message takes 50 ms here, a write that is synced to disk 10 ms, and a timer 900
        ms. Delays and writes are those in sequence, until Alice’s replica has decided. Heartbeats and repeats are not
        counted.
      </p>
    </>
  );
}

function Lane({ run, heat, at }: { run: Run; heat: Heat; at: number }) {
  const { protocol } = run.script;
  const counted = countsAt(run, at);
  const { isDone, delays, writes, messages } = counted;
  const paid = walletsAt(run, at)
    .filter(({ state }) => state === 'paid')
    .map(({ owner }) => owner);
  const result = describeResult(heat, paid, counted);
  const counts = heat === 'well' ? { delays, 'synced writes': writes, messages } : { messages };
  return (
    <section class={paid.length > 1 ? 'sheet unsafe' : 'sheet'} aria-label={PROTOCOL_TITLES[protocol]}>
      <h2>
        <a href={`#playground/scenes?${scriptText(run.script)}`}>{PROTOCOL_TITLES[protocol]}</a>
      </h2>
      <Stage picture={pictureAt(run, at)} isSmall />
      <p class={isDone || paid.length > 0 ? 'do' : 'do soft'}>{result}</p>
      <dl>
        {Object.entries(counts).map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
      <p class="soft small">{TOLERATES[protocol]}</p>
    </section>
  );
}

/** Returns a lane's result so far. `paid` are the owners of the wallets that show a payment. */
function describeResult(heat: Heat, paid: readonly string[], { isDone, ms, afterTimerMs }: RaceCounts): string {
  if (paid.length > 1) return 'Forked: both are paid';
  if (heat === 'liar' && paid[0]) return `Only ${paid[0]} is paid`;
  if (afterTimerMs > 0) return `${isDone ? 'Decided: timer' : 'Timer'} + ${afterTimerMs}\u00a0ms`;
  return isDone ? `Decided after ${ms}\u00a0ms` : `${ms} ms`;
}
