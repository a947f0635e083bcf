// One run of the playground, with the means to change it: the picture (stage.tsx), the clock's controls, the moves for
// a chosen replica, and the logs (logs.tsx). The course, the game and the scenes put their text beside it.
//
// The theatre never changes a run itself. A move becomes acts at the start of the present frame, and goes to the
// caller, which loads a new script. After a fork or a failed check, or if a link could not hold it, no move is taken.

import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { isByzantine } from '../../../protocol/base/modes.ts';
import { describeMessage } from '../../../protocol/wire/describe.ts';
import { flightsAt, frameAt, nameOf } from '../play/moment.ts';
import { isBrokenAt } from '../play/narration.ts';
import { pictureAt, type Simplification } from '../play/picture.ts';
import { connectionName, FRAME_MS, type Run } from '../play/play.ts';
import { type Act, act, applies, SCRIPT_LIMITS, scriptText, type Verb } from '../play/script.ts';
import { Controls, type PlayClock } from './clock.tsx';
import { Logs } from './logs.tsx';
import { safetyOf } from './reading.ts';
import { Stage, type StageProps } from './stage.tsx';

type Move = readonly [Verb, ...number[]];

/** The most acts that one button adds: a theft, and its victim. */
const MOVE_ACTS_MAX = 2;

interface ScreenProps extends StageProps {
  readonly clock: PlayClock;
  readonly children: ComponentChildren;
  /** These stand below the controls, and below the logs. */
  readonly moves?: ComponentChildren;
  readonly results?: ComponentChildren;
}

interface Props {
  readonly run: Run;
  readonly clock: PlayClock;
  readonly simple?: Simplification | undefined;
  /** False to offer no lies, which the course introduces last. */
  readonly hasLiars?: boolean;
  /** True to explain the run's safety, and to offer its link. */
  readonly isFree?: boolean;
  /** Receives the visitor's acts, which all have the present time. */
  act(acts: Act[], now: number): void;
  readonly children: ComponentChildren;
}

/** Lays out the text, the stage, the clock's controls and the logs. A model of a paper needs no more than this. */
export function Screen({ children, clock, moves, results, ...stage }: ScreenProps) {
  return (
    <div class="theatre">
      {children}
      <section class="sheet picture" aria-label="Simulation">
        <Stage {...stage} />
        <Controls {...clock} />
        {moves}
      </section>
      <div class="results">
        <Logs {...stage.picture} />
        {results}
      </div>
    </div>
  );
}

export function Theatre({ run, clock, simple, hasLiars = true, isFree = false, act: make, children }: Props) {
  const { at } = clock;
  const [chosen, setChosen] = useState<number | null>(null);
  const row = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => setChosen(null), [run, clock.from]);
  useLayoutEffect(() => {
    if (chosen === null) return;
    row.current?.querySelector('button')?.focus({ preventScroll: true });
    row.current?.scrollIntoView({ block: 'nearest' });
  }, [chosen]);
  // The buttons of a replica vanish with its move. The focus returns to that replica, and the view to the picture.
  const [moved, setMoved] = useState<{ id: number } | null>(null);
  useLayoutEffect(() => {
    const theatre = row.current?.closest('.theatre');
    if (moved === null || !theatre) return;
    theatre.querySelectorAll<SVGElement>('.halo')[moved.id]?.focus({ preventScroll: true });
    for (const part of ['.lead', '.stage']) theatre.querySelector(part)?.scrollIntoView({ block: 'nearest' });
  }, [moved]);
  const frame = frameAt(run, at);
  const now = Math.floor(at / FRAME_MS) * FRAME_MS;
  const hasEnded = isBrokenAt(run, at);
  const isFull = run.script.acts.length + MOVE_ACTS_MAX > SCRIPT_LIMITS.acts;
  let refusal = hasEnded ? 'The run ends here. Go back in time to try something else.' : null;
  if (isFull) refusal = 'A link can hold no more actions. The browser’s Back button undoes the last one.';
  const move = (...made: Move[]) => {
    if (refusal !== null) return;
    const acts = made.map((each) => act(now, ...each));
    make(acts, now);
  };
  const moveReplica = (id: number, made: Move[]) => {
    move(...made);
    setChosen(null);
    setMoved({ id });
  };
  const safety = safetyOf(run, frame);
  const moves = (
    <div ref={row} class="row moves">
      {chosen !== null && chosen < frame.members && refusal === null ? (
        <Moves {...{ run, at, hasLiars }} id={chosen} move={(...made) => moveReplica(chosen, made)} />
      ) : (
        <p class="soft small">
          {refusal ?? `Touch a server to kill it${hasLiars ? ' or make it lie' : ''}, or a connection to cut it.`}{' '}
          {!simple &&
            (isByzantine(run.script.protocol)
              ? 'Hollow dots and the inner ring are first votes. Full dots and the outer ring are second votes.'
              : 'A ring shows the votes that a server has counted.')}
        </p>
      )}
    </div>
  );
  const results = isFree && (
    <>
      {!(hasEnded && safety.isSafe) && (
        <section class={safety.isSafe ? 'sheet' : 'sheet unsafe'}>
          <h2>{safety.isSafe ? 'Why it is safe' : 'Why it is not safe'}</h2>
          <p>{safety.words}</p>
          {at >= run.ms && <Proofs run={run} />}
        </section>
      )}
      <Share run={run} at={Math.round(at)} />
    </>
  );
  return (
    <Screen
      {...{ clock, chosen, moves, results }}
      picture={pictureAt(run, at, simple)}
      onReplica={(id) => {
        clock.change({ plays: false });
        setChosen(id === chosen ? null : id);
      }}
      onConnection={(a, b) => move([frame.cut.includes(connectionName(a, b)) ? 'repair' : 'cut', a, b])}
    >
      {children}
    </Screen>
  );
}

function Moves(props: { run: Run; at: number; id: number; hasLiars: boolean; move(...moves: Move[]): void }) {
  const { run, at, id, hasLiars, move } = props;
  const { replicas, stolen, deceived } = frameAt(run, at);
  const honest = replicas.map((_, each) => each).filter((each) => each !== id && !stolen.includes(each));
  // A lie needs a victim.
  const victims = honest.some((each) => deceived.includes(each)) ? [] : honest.slice(0, 1);
  const offer = (words: string, verb: Verb, ...more: Move[]) =>
    applies(verb, run.script.protocol) && (
      <button type="button" class="edge" onClick={() => move([verb, id], ...more)}>
        {words}
      </button>
    );
  return (
    <>
      <b>{nameOf(id)}</b>
      {replicas[id] ? offer('Kill', 'kill') : offer('Start', 'start')}
      {offer('Hand it “pay Eve”', 'double')}
      {hasLiars &&
        !stolen.includes(id) &&
        offer('Make it lie', 'steal', ...victims.map((each): Move => ['deceive', each]))}
      {stolen.length > 0 &&
        !stolen.includes(id) &&
        (deceived.includes(id) ? offer('Tell it the truth', 'undeceive') : offer('Deceive it', 'deceive'))}
      {offer('Erase its disk', 'forget')}
      {offer('Lose votes to it', 'miss')}
    </>
  );
}

/** Lists the first proof that the audit verified against each culprit. */
function Proofs({ run }: { run: Run }) {
  return (
    <ul class="proofs" aria-label="Proofs">
      {run.culprits.map(({ epoch, member, proofs }) => {
        const {
          conflict: { offence, view, height },
          piece,
        } = proofs[0]!;
        const deed = offence.startsWith('two-')
          ? `signed two different ${offence.slice(4)}`
          : 'hid a block that it had committed';
        return (
          <li key={`${epoch} ${member.id}`}>
            <b>{member.name}</b> {deed}
            {height !== null && ` for block ${height}`}
            {view !== null && ` in view ${view}`}. <span class="soft">Proof verified, {piece.length} bytes.</span>
          </li>
        );
      })}
    </ul>
  );
}

function Share({ run, at }: { run: Run; at: number }) {
  const link = `${location.href.split('#')[0]}${location.hash.split('?')[0]}?${scriptText(run.script, at)}`;
  const flights = flightsAt(run, at);
  return (
    <section class="sheet share" aria-label="Share">
      <label class="row">
        Link to this moment
        <input class="mono" readOnly value={link} onFocus={({ currentTarget }) => currentTarget.select()} />
      </label>
      <p class="soft small">
        <code class="mono">npm run sim -- --script '{scriptText(run.script)}'</code> repeats the run, with the trace{' '}
        <span class="mono digest">{run.digest}</span>.
      </p>
      <details>
        <summary>Messages in flight: {flights.length}</summary>
        {flights.map(({ from, to, signed, lost }, index) => (
          <p
            key={index}
            class="mono small"
          >{`${nameOf(from)} to ${nameOf(to)}: ${describeMessage(signed.message)}${lost ? ' (lost)' : ''}`}</p>
        ))}
      </details>
    </section>
  );
}
