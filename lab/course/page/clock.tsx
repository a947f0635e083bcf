// The time of a playground run as it plays, and the controls for it: play, step, seek and speed. The run is already
// computed, so the clock is only a number, and may move in both directions.
//
// The time is in the run's simulated milliseconds. One drawn frame adds at most 100 ms of real time, so a hidden tab
// does not skip the run. A new `Showing` object restarts the clock, so a caller must memoize it.

import { useLayoutEffect, useState } from 'preact/hooks';
import { WRITE_MS } from '../play/play.ts';

/** How many times slower than real time. */
const SLOWDOWNS = [40, 20, 10, 4, 2, 1];
/** By default, a part plays as slowly as it can within this real time. */
const WATCH_MS_MAX = 12_000;
/** The most real time that one drawn frame adds. A hidden tab draws no frames. */
const STEP_MS_MAX = 100;

/** The part of a run that can be watched. A new object starts the clock anew. */
export interface Showing {
  readonly from: number;
  readonly to: number;
  readonly at: number;
  readonly plays: boolean;
  /** Default: as slow as the length allows. */
  readonly slowdown?: number | undefined;
}

export type PlayClock = ReturnType<typeof useClock>;

export function useClock(showing: Showing) {
  const { from, to } = showing;
  const start = () => {
    // A reader who prefers no motion gets the result at once.
    const isStill = matchMedia('(prefers-reduced-motion: reduce)').matches;
    const slowdown = showing.slowdown ?? SLOWDOWNS.find((each) => each * (to - from) <= WATCH_MS_MAX) ?? 1;
    return { showing, time: isStill && showing.plays ? to : showing.at, plays: showing.plays && !isStill, slowdown };
  };
  const [kept, setState] = useState(start);
  const state = kept.showing === showing ? kept : start();
  const at = Math.max(from, Math.min(to, state.time));
  const isMoving = state.plays && at < to;
  const change = (fields: Partial<typeof state>) => setState({ ...state, ...fields });
  useLayoutEffect(() => change({}), [showing]);
  useLayoutEffect(() => {
    if (!isMoving) return;
    let last: number | undefined;
    let request = requestAnimationFrame(function tick(now) {
      const passed = Math.min(STEP_MS_MAX, now - (last ?? now));
      last = now;
      setState((before) => ({ ...before, time: before.time + passed / before.slowdown }));
      request = requestAnimationFrame(tick);
    });
    return () => cancelAnimationFrame(request);
  }, [isMoving]);
  return { from, to, at, isMoving, slowdown: state.slowdown, change };
}

export function Controls({ from, to, at, isMoving, slowdown, change }: PlayClock) {
  const seek = (time: number) => change({ time, plays: false });
  const playLabel = at >= to ? 'Replay' : 'Play';
  return (
    <div class="row controls">
      <button type="button" class="edge play" onClick={() => change({ time: at >= to ? from : at, plays: !isMoving })}>
        {isMoving ? 'Pause' : playLabel}
      </button>
      <button type="button" class="edge" aria-label="Step back" onClick={() => seek(at - WRITE_MS)}>
        ‹
      </button>
      <button type="button" class="edge" aria-label="Step forward" onClick={() => seek(at + WRITE_MS)}>
        ›
      </button>
      <input
        type="range"
        aria-label="Time"
        aria-valuetext={`${Math.round(at)} ms`}
        min={from}
        max={to}
        step={1}
        value={at}
        onInput={({ currentTarget }) => seek(currentTarget.valueAsNumber)}
      />
      <select
        aria-label="Speed"
        value={slowdown}
        onChange={({ currentTarget }) => change({ slowdown: Number(currentTarget.value) })}
      >
        {SLOWDOWNS.map((each) => (
          <option key={each} value={each}>
            {each === 1 ? 'real time' : `${each}× slower`}
          </option>
        ))}
      </select>
    </div>
  );
}
