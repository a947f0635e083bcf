// The two free modes of the playground: the game (levels.ts) and the scenes (lab/course/play/scenes.ts). Each puts its
// text and its choices beside the picture of theatre.tsx.
//
// They treat the visitor's acts differently. In the game, an act is added to the script. The level's tools act at time
// 0, and so does a move that comes too late to matter (levels.ts). In a scene, an act replaces the future: all later
// acts are dropped, except the payments.

import { useMemo } from 'preact/hooks';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { frameAt, nameOf } from '../play/moment.ts';
import { canRun, PROTOCOL_TITLES, SCENE_NAMES, sceneOf } from '../play/scenes.ts';
import { type Act, act, type Script, scriptOf, scriptText, type Verb } from '../play/script.ts';
import { Bar } from './bar.tsx';
import { useClock } from './clock.tsx';
import { isTooLate, LEVELS, TOOL_LABELS, withActsFromStart } from './levels.ts';
import { healthStatusOf } from './reading.ts';
import { Theatre } from './theatre.tsx';
import { type PlaygroundVisit, useRun, variantOf, withActs } from './visit.ts';

/** A scene goes on for this long after a move. */
const AFTER_MOVE_MS = 6_000;

export function Game({ visit }: { visit: PlaygroundVisit }) {
  const level = LEVELS.find(({ name }) => name === visit.path[1]) ?? LEVELS[0]!;
  const start = scriptOf(level.run, level.ms);
  const script = variantOf(visit, start) ?? start;
  const run = useRun(script);
  const clock = useClock(useMemo(() => ({ from: 0, to: run.ms, at: visit.at ?? 0, plays: visit.plays }), [visit]));
  const isWon = level.isWon(run);
  const is = (verb: Verb, id: number) => (each: Act) => each.verb === verb && each.ids[0] === id;
  const toggle = (verb: Verb, id: number) => {
    const others = script.acts.filter((each) => !is(verb, id)(each));
    visit.load(others.length < script.acts.length ? { ...script, acts: others } : withActs(script, [act(0, verb, id)]));
  };
  const add = (acts: Act[], now: number) =>
    isTooLate(run, now) ? visit.load(withActsFromStart(script, acts)) : visit.load(withActs(script, acts), now);
  return (
    <>
      <Bar>
        <nav class="chapters" aria-label="Levels">
          {LEVELS.map(({ name, title }, position) => (
            <a
              key={name}
              href={`#playground/game/${name}`}
              aria-current={name === level.name ? 'step' : undefined}
              aria-label={`${position + 1} ${title}`}
            >
              {position + 1} <span>{title}</span>
            </a>
          ))}
        </nav>
      </Bar>
      <Theatre {...{ run, clock }} isFree act={add}>
        <section class="sheet lesson lead" aria-label="Level">
          <h1>{level.title}</h1>
          <p class="sentence" aria-live="polite">
            {clock.at < clock.to ? (
              level.goal
            ) : (
              <span class={isWon ? 'right' : 'wrong'}>
                <b>{isWon ? 'You won.' : 'Not won.'}</b> {level.words(run, isWon)}
              </span>
            )}
          </p>
          {level.tools.map((verb) => (
            <fieldset key={verb} class="row">
              <legend>{TOOL_LABELS[verb]}</legend>
              {Array.from({ length: script.n }, (_, id) => script.acts.some(is(verb, id))).map((isOn, id) => (
                <button key={id} type="button" class="edge" aria-pressed={isOn} onClick={() => toggle(verb, id)}>
                  {nameOf(id)}
                </button>
              ))}
            </fieldset>
          ))}
          <div class="row turn">
            <button type="button" class="solid" onClick={() => visit.load(script, 0, true)}>
              Attack
            </button>
            <button type="button" class="edge" onClick={() => visit.load(start)}>
              Start over
            </button>
          </div>
        </section>
      </Theatre>
    </>
  );
}

export function Scenes({ visit }: { visit: PlaygroundVisit }) {
  const script = visit.script ?? sceneOf('well', 'basic-paxos').script;
  const { protocol } = script;
  const run = useRun(script);
  const plays = visit.plays || visit.at === null;
  const clock = useClock(useMemo(() => ({ from: 0, to: run.ms, at: visit.at ?? 0, plays, slowdown: 20 }), [visit]));
  const frame = frameAt(run, clock.at);
  const { isBad, words } = useMemo(() => healthStatusOf(run, frame), [frame]);
  const current = SCENE_NAMES.find((name) => scriptText(sceneOf(name, protocol).script) === scriptText(script));
  const show = (shown: Script) => visit.load(shown, 0, true);
  const switchTo = (other: Protocol) => {
    const scene = sceneOf(current ?? 'well', other);
    show((canRun(scene) ? scene : sceneOf('well', other)).script);
  };
  /** The visitor's act replaces the future. */
  const replace = (acts: Act[], now: number) => {
    const past = script.acts.filter(({ at, verb }) => at <= now || verb === 'pay');
    visit.load(withActs({ ...script, acts: past }, acts, AFTER_MOVE_MS), now, true);
  };
  return (
    <>
      <Bar />
      <Theatre {...{ run, clock }} isFree act={replace}>
        <section class="sheet lesson lead" aria-label="Scenes">
          <div class="row">
            <select
              aria-label="Protocol"
              value={protocol}
              onChange={({ currentTarget }) => switchTo(currentTarget.value as Protocol)}
            >
              {Object.entries(PROTOCOL_TITLES).map(([each, title]) => (
                <option key={each} value={each}>
                  {title}
                </option>
              ))}
            </select>
            <select
              aria-label="Scene"
              value={current ?? ''}
              onChange={({ currentTarget }) =>
                show(sceneOf(SCENE_NAMES.find((name) => name === currentTarget.value) ?? 'well', protocol).script)
              }
            >
              {current === undefined && <option value="">Your own run</option>}
              {SCENE_NAMES.filter((name) => canRun(sceneOf(name, protocol))).map((name) => (
                <option key={name} value={name}>
                  {sceneOf(name, protocol).title}
                </option>
              ))}
            </select>
          </div>
          <p>
            {current ? sceneOf(current, protocol).claim : 'Go back to any moment, and do something else from there.'}
          </p>
          <h1 class={isBad ? 'now wrong' : 'now'}>{words}</h1>
        </section>
      </Theatre>
    </>
  );
}
