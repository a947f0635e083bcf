// The playground: the guide, the scenes and the game. The URL's fragment holds the script, so every run is a link.

import './playground.css';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { connectionName, FRAME_MS, play, type Run } from '../../sim/play/play.ts';
import { sceneOf } from '../../sim/play/scenes.ts';
import { act, parseScript, SCRIPT_LIMITS, type Script, ScriptError, scriptText } from '../../sim/play/script.ts';
import { duration } from '../format.ts';
import { Headline } from '../views/headline.tsx';
import { TimeAxis } from '../views/time-axis.tsx';
import { STEPS } from './guide.ts';
import { Chains, GAME, Game, Lesson, type Move, Moves, Proofs, Scenes, THEFT_AT } from './panels.tsx';
import { frameAt, isBroken, nameOf, safetyOf, timelineOf, verdictOf } from './reading.ts';
import { InFlight, Stage } from './stage.tsx';

const MODES = { guide: 'Five minutes to understand', scenes: 'Scenes', game: 'Fork it if you can' } as const;
type Mode = keyof typeof MODES;
/** How many times slower than real time. */
const SLOWDOWNS = [40, 10, 4, 1];
const USUAL_SLOWDOWN = { guide: 40, scenes: 10, game: 4 } as const;
/** A step of the guide shows its result for this much real time, and then repeats. */
const REST_MS = 5_000;
/** A run goes on for this long after a move. */
const AFTER_MOVE_MS = 6_000;

/** A fragment, with the moment at which to show its run. */
interface Visit {
  readonly hash: string;
  readonly at?: number | undefined;
  readonly plays?: boolean | undefined;
}
type Go = (path: string, at?: number, plays?: boolean) => void;

export function Playground() {
  const [visit, setVisit] = useState<Visit>({ hash: location.hash });
  useLayoutEffect(() => {
    const follow = () => location.hash.startsWith('#playground') && setVisit({ hash: location.hash });
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  const go: Go = (path, at, plays) => {
    const hash = `#playground${path}`;
    if (hash !== location.hash) history.pushState(null, '', hash);
    setVisit({ hash, at, plays });
  };
  const { mode, index, text } = routeOf(visit.hash);
  const run = useMemo(() => {
    try {
      return play(parseScript(text));
    } catch (error) {
      if (error instanceof ScriptError) return error;
      throw error;
    }
  }, [text]);
  return (
    <div class="playground">
      <nav class="modes" aria-label="Playground">
        {Object.entries(MODES).map(([each, title]) => (
          <a key={each} href={`#playground/${each}`} aria-current={each === mode ? 'page' : undefined}>
            {title}
          </a>
        ))}
      </nav>
      {run instanceof ScriptError ? (
        <Headline tone="bad" words="this link cannot be played" action={run.message} />
      ) : (
        <Theatre {...{ run, mode, index, visit, go }} />
      )}
    </div>
  );
}

function routeOf(hash: string): { mode: Mode; index: number; text: string } {
  const [, name, step] = hash.split('?')[0]!.split('/');
  const given = hash.includes('?') ? hash : null;
  if (name === 'game') return { mode: 'game', index: 0, text: given ?? scriptText(GAME) };
  if (name === 'scenes' || given !== null)
    return { mode: 'scenes', index: 0, text: given ?? scriptText(sceneOf('well', 'pbft').script) };
  const index = STEPS[Number(step) - 1] ? Number(step) - 1 : 0;
  return { mode: 'guide', index, text: scriptText(STEPS[index]!.script) };
}

function Theatre({ run, mode, index, visit, go }: { run: Run; mode: Mode; index: number; visit: Visit; go: Go }) {
  const { script } = run;
  const step = mode === 'guide' ? STEPS[index] : undefined;
  const [from, to] = [step?.from ?? 0, step?.to ?? run.ms];
  const [time, setTime] = useState(from);
  const [plays, setPlays] = useState(false);
  const [slowdown, setSlowdown] = useState(1);
  const [chosen, setChosen] = useState<number | null>(null);
  const moves = useRef<HTMLDivElement>(null);
  const at = Math.max(from, Math.min(to, time));
  const isMoving = plays && (at < to || step !== undefined);
  useLayoutEffect(() => setSlowdown(USUAL_SLOWDOWN[mode]), [mode]);
  useLayoutEffect(() => {
    // A reader who prefers no motion gets the result of a step or an attack at once.
    const isStill = matchMedia('(prefers-reduced-motion: reduce)').matches;
    setTime(isStill && (step || visit.plays) ? to : (visit.at ?? from));
    setPlays(!isStill && (visit.plays ?? (mode !== 'game' || script.acts.length > 0)));
    setChosen(null);
  }, [visit]);
  useLayoutEffect(() => {
    if (!isMoving) return;
    let last: number | undefined;
    let request = requestAnimationFrame(function tick(now) {
      const passed = Math.min(100, now - (last ?? now));
      last = now;
      setTime((before) => (step && before > to + REST_MS / slowdown ? from : before + passed / slowdown));
      request = requestAnimationFrame(tick);
    });
    return () => cancelAnimationFrame(request);
  }, [isMoving, slowdown, step]);
  useLayoutEffect(() => {
    if (chosen !== null) moves.current?.querySelector('button')?.focus();
  }, [chosen]);

  const frame = frameAt(run, at);
  const now = Math.floor(at / FRAME_MS) * FRAME_MS;
  const verdict = useMemo(() => verdictOf(run, frame), [frame]);
  const timeline = useMemo(() => timelineOf(run), [run]);
  const safety = safetyOf(run, frame);
  const hasEnded = isBroken(run, frame);
  const seek = (target: number) => {
    setPlays(false);
    setTime(Math.max(from, Math.min(to, target)));
  };
  const load = (next: Script, start?: number, starts?: boolean) =>
    go(`/${mode === 'game' ? mode : 'scenes'}?${scriptText(next)}`, start, starts);
  /** Replaces the future. */
  const make = (...made: Move[]) => {
    if (hasEnded) return;
    const acts = [...script.acts.filter((each) => each.at <= now), ...made.map((move) => act(now, ...move))];
    load({ ...script, acts, ms: Math.min(SCRIPT_LIMITS.ms, Math.max(script.ms, now + AFTER_MOVE_MS)) }, now);
  };
  const link = `${location.href.split('#')[0]}#playground?${scriptText(script)}`;
  return (
    <>
      {step ? <h1 class="title">{step.title}</h1> : <Headline {...verdict} />}
      <div class="theatre">
        {step && <Lesson index={index} go={go} />}
        {mode === 'scenes' && <Scenes script={script} load={load} />}
        {mode === 'game' && <Game run={run} isOver={at >= to} load={(next, starts) => load(next, THEFT_AT, starts)} />}
        <section class="sheet picture" aria-label="Simulation">
          <Stage
            run={run}
            at={at}
            chosen={chosen}
            onReplica={(id) => {
              setPlays(false);
              setChosen(id === chosen ? null : id);
            }}
            onLink={(a, b) => make([frame.cut.includes(connectionName(a, b)) ? 'repair' : 'cut', a, b])}
          />
          <div ref={moves} class="row moves">
            {chosen !== null && chosen < frame.members && !hasEnded ? (
              <Moves run={run} frame={frame} id={chosen} make={make} />
            ) : (
              <p class="soft">
                {hasEnded
                  ? 'The run ends here. Go back in time to try something else.'
                  : 'Click a replica to kill it or make it lie. Click a connection to cut it.'}
              </p>
            )}
          </div>
          <div class="row">
            <button
              type="button"
              class="solid play"
              onClick={() => {
                if (!isMoving && at >= to) setTime(from);
                setPlays(!isMoving);
              }}
            >
              {isMoving ? 'Pause' : at >= to ? 'Replay' : 'Play'}
            </button>
            <button type="button" class="edge" aria-label="Step back" onClick={() => seek(now - FRAME_MS)}>
              ‹
            </button>
            <button type="button" class="edge" aria-label="Step forward" onClick={() => seek(now + FRAME_MS)}>
              ›
            </button>
            <input
              type="range"
              aria-label="Time"
              aria-valuetext={`${now} ms`}
              min={from}
              max={to}
              step={10}
              value={at}
              onInput={({ currentTarget }) => seek(currentTarget.valueAsNumber)}
            />
            <span>{(at / 1000).toFixed(2)} s</span>
            <select
              aria-label="Speed"
              value={slowdown}
              onChange={({ currentTarget }) => setSlowdown(Number(currentTarget.value))}
            >
              {SLOWDOWNS.map((each) => (
                <option key={each} value={each}>
                  {each === 1 ? 'real time' : `${each}× slower`}
                </option>
              ))}
            </select>
          </div>
        </section>
        <div class="results">
          <Chains run={run} at={at} />
          {!step && !(hasEnded && safety.isSafe) && (
            <section class={safety.isSafe ? 'sheet' : 'sheet unsafe'}>
              <h2>{safety.isSafe ? 'Why it is safe' : 'Why it is not safe'}</h2>
              <p>{safety.words}</p>
              {hasEnded && <Proofs run={run} />}
            </section>
          )}
        </div>
      </div>
      {!step && (
        <section class="sheet history" aria-label="History">
          <TimeAxis
            timeline={timeline}
            names={run.frames.at(-1)!.replicas.map((_, id) => nameOf(id))}
            from={0}
            to={run.ms}
            cursor={at}
            label={duration}
            onSeek={seek}
          />
          <label class="row">
            Link to this run
            <input class="mono" readOnly value={link} onFocus={({ currentTarget }) => currentTarget.select()} />
          </label>
          <p class="soft small">
            <span class="mono">synod sim --script 'LINK'</span> repeats it, with the trace{' '}
            <span class="mono digest">{run.digest}</span>.
          </p>
          <InFlight run={run} at={at} />
        </section>
      )}
    </>
  );
}
