// One run of the playground, with the means to change it: the picture (stage.tsx), the clock's controls, the moves for
// a chosen replica, and the replicas' logs. The course, the game and the scenes put their text beside it.
//
// The theatre never changes a run itself. A move becomes acts at the start of the present frame, and goes to the
// caller, which loads a new script. After a fork or a failed check, the run has ended, and no move is taken.

import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { isByzantine } from '../../protocol/base/modes.ts';
import { describeMessage } from '../../protocol/wire/describe.ts';
import { flightsAt, frameAt, nameOf } from '../../sim/play/moment.ts';
import { isBrokenAt } from '../../sim/play/narration.ts';
import { connectionName, FRAME_MS, type Run } from '../../sim/play/play.ts';
import { type Act, act, applies, scriptText, type Verb } from '../../sim/play/script.ts';
import { Who } from '../views/seats.tsx';
import { Controls, type PlayClock } from './clock.tsx';
import { safetyOf } from './reading.ts';
import { Stage } from './stage.tsx';

const BLOCKS_SHOWN = 4;

type Move = readonly [Verb, ...number[]];

interface Props {
  readonly run: Run;
  readonly clock: PlayClock;
  readonly isAlone?: boolean;
  /** True to explain the run's safety, and to offer its link. */
  readonly isFree?: boolean;
  /** Receives the visitor's acts, which all have the present time. */
  act(acts: Act[], now: number): void;
  readonly children: ComponentChildren;
}

export function Theatre({ run, clock, isAlone = false, isFree = false, act: make, children }: Props) {
  const { at } = clock;
  const [chosen, setChosen] = useState<number | null>(null);
  const moves = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => setChosen(null), [run, clock.from]);
  useLayoutEffect(() => {
    if (chosen !== null) moves.current?.querySelector('button')?.focus();
  }, [chosen]);
  const frame = frameAt(run, at);
  const now = Math.floor(at / FRAME_MS) * FRAME_MS;
  const hasEnded = isBrokenAt(run, at);
  const move = (...made: Move[]) => {
    if (hasEnded) return;
    const acts = made.map((each) => act(now, ...each));
    make(acts, now);
  };
  const safety = safetyOf(run, frame);
  return (
    <div class="theatre">
      {children}
      <section class="sheet picture" aria-label="Simulation">
        <Stage
          {...{ run, at, chosen }}
          view={isAlone ? 'alone' : undefined}
          onReplica={(id) => {
            clock.change({ plays: false });
            setChosen(id === chosen ? null : id);
          }}
          onConnection={(a, b) => move([frame.cut.includes(connectionName(a, b)) ? 'repair' : 'cut', a, b])}
        />
        <Controls {...clock} />
        <div ref={moves} class="row moves">
          {chosen !== null && chosen < frame.members && !hasEnded ? (
            <Moves run={run} at={at} id={chosen} move={move} />
          ) : (
            <p class="soft small">
              {hasEnded
                ? 'The run ends here. Go back in time to try something else.'
                : 'Touch a replica to kill it or make it lie, or a connection to cut it.'}{' '}
              {!isAlone &&
                (isByzantine(run.script.protocol)
                  ? 'Hollow dots and the inner ring are prepares. Full dots and the outer ring are commits.'
                  : 'Large dots are votes, and a ring shows those that a replica has counted.')}
            </p>
          )}
        </div>
      </section>
      <div class="results">
        <Logs run={run} at={at} shown={isAlone ? 1 : frame.members} />
        {isFree && !(hasEnded && safety.isSafe) && (
          <section class={safety.isSafe ? 'sheet' : 'sheet unsafe'}>
            <h2>{safety.isSafe ? 'Why it is safe' : 'Why it is not safe'}</h2>
            <p>{safety.words}</p>
            {at >= run.ms && <Proofs run={run} />}
          </section>
        )}
        {isFree && <Share run={run} at={Math.round(at)} />}
      </div>
    </div>
  );
}

function Moves({ run, at, id, move }: { run: Run; at: number; id: number; move(...moves: Move[]): void }) {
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
      <Who id={id} name={nameOf(id)} />
      {replicas[id] ? offer('Kill', 'kill') : offer('Start', 'start')}
      {offer('Hand it “pay Eve”', 'double')}
      {!stolen.includes(id) && offer('Make it lie', 'steal', ...victims.map((each): Move => ['deceive', each]))}
      {stolen.length > 0 &&
        !stolen.includes(id) &&
        (deceived.includes(id) ? offer('Tell it the truth', 'undeceive') : offer('Deceive it', 'deceive'))}
      {offer('Erase its disk', 'forget')}
      {offer('Lose votes to it', 'miss')}
    </>
  );
}

function Logs({ run, at, shown }: { run: Run; at: number; shown: number }) {
  const { replicas, stolen } = frameAt(run, at);
  const decisions = run.decisions.filter((each) => each.at <= at && each.id < shown);
  const forkedAt = at >= run.ms ? run.fork?.height : undefined;
  const top = Math.max(BLOCKS_SHOWN, forkedAt ?? Math.max(0, ...decisions.map(({ height }) => height)));
  const heights = Array.from({ length: BLOCKS_SHOWN }, (_, index) => top - BLOCKS_SHOWN + 1 + index);
  const cell = (id: number, height: number) => {
    const block = decisions.findLast((each) => each.id === id && each.height === height);
    // A replica may have lost its disk since.
    const isHeld = block && height <= (replicas[id]?.explanation.height ?? height) + Number(at - block.at < FRAME_MS);
    const look = height === forkedAt ? 'held forked' : 'held';
    return (
      <td key={height}>
        <span class={isHeld ? look : ''}>{isHeld && block.name}</span>
      </td>
    );
  };
  return (
    <section class="sheet chains" aria-label="Logs">
      <table>
        <thead>
          <tr>
            <th scope="col">Log, slot</th>
            {heights.map((height) => (
              <th key={height} scope="col">
                {height}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {replicas.slice(0, shown).map((replica, id) => (
            <tr key={id}>
              <th scope="row">
                <Who id={id} name={nameOf(id)} down={!replica} />
              </th>
              {stolen.includes(id) && isByzantine(run.script.protocol) ? (
                <td colSpan={BLOCKS_SHOWN} class="soft small">
                  a liar can claim any log
                </td>
              ) : (
                heights.map((height) => cell(id, height))
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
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
            <Who id={member.id} name={member.name} /> {deed}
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
        <span class="mono">synod sim --script 'LINK'</span> repeats the run, with the trace{' '}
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
