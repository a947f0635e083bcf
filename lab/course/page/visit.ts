// The address of the playground holds the run and its moment, so every run is a link, and the browser's Back button
// undoes an act. index.tsx parses the address into a `PlaygroundVisit`, and each mode gets its script from that.
//
// A run is computed in full during rendering. `useRun` therefore keeps it for as long as the script's text stays the
// same.

import { useMemo } from 'preact/hooks';
import { play, type Run } from '../play/play.ts';
import { type Act, SCRIPT_LIMITS, type Script, scriptText } from '../play/script.ts';

/** One arrival at an address. */
export interface PlaygroundVisit {
  /** The parts of the path after `#playground`. */
  readonly path: readonly string[];
  /** The run in the address, if there is one. */
  readonly script: Script | null;
  readonly at: number | null;
  /** False for a link, which opens at its moment and waits. */
  readonly plays: boolean;
  /** Stays on this page, with another run. */
  load(script: Script, at?: number, plays?: boolean): void;
}

/** Adds the acts, and lets the run go on for at least `ms` after them. */
export const withActs = (script: Script, acts: readonly Act[], ms = 0): Script => ({
  ...script,
  acts: [...script.acts, ...acts].sort((a, b) => a.at - b.at),
  ms: Math.min(SCRIPT_LIMITS.ms, Math.max(script.ms, ...acts.map(({ at }) => at + ms))),
});

/** Returns the visitor's run if it only adds to `own`. A link can hold any other run. */
export function variantOf({ script }: PlaygroundVisit, own: Script): Script | null {
  if (script?.protocol !== own.protocol || script.n !== own.n || script.ms < own.ms) return null;
  const acts = script.acts.map((each) => JSON.stringify(each));
  return own.acts.every((each) => acts.includes(JSON.stringify(each))) ? script : null;
}

export const useRun = (script: Script): Run => useMemo(() => play(script), [scriptText(script)]);
