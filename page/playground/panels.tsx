// The panels beside the picture.

import { isByzantine, type Protocol, protocols } from '../../protocol/base/modes.ts';
import { outcomeWords, type PlayFrame, type Run } from '../../sim/play/play.ts';
import { canRun, SCENE_NAMES, sceneOf } from '../../sim/play/scenes.ts';
import { type Act, act, applies, type Script, scriptText, type Verb } from '../../sim/play/script.ts';
import { hue } from '../format.ts';
import { Who } from '../views/seats.tsx';
import { STEPS } from './guide.ts';
import { frameAt, nameOf } from './reading.ts';

const BLOCKS_SHOWN = 5;
/** The thief begins after the first block. */
export const THEFT_AT = 600;
export const GAME: Script = { protocol: 'pbft', n: 4, seed: 1, ms: 3_000, acts: [] };

export function Lesson({ index, go }: { index: number; go: (path: string) => void }) {
  const { text, watch, question } = STEPS[index]!;
  const isLast = index === STEPS.length - 1;
  return (
    <section class="sheet lesson lead" aria-label="Guide">
      <div aria-live="polite">
        {text.map((each) => (
          <p key={each}>{each}</p>
        ))}
        <p class="watch">
          <b>Watch:</b> {watch}
        </p>
      </div>
      {question && (
        <details key={index}>
          <summary>Test yourself: {question.ask}</summary>
          <p>{question.answer}</p>
        </details>
      )}
      <div class="row">
        <button type="button" class="edge" disabled={index === 0} onClick={() => go(`/guide/${index}`)}>
          Back
        </button>
        <button type="button" class="solid" onClick={() => go(isLast ? '/game' : `/guide/${index + 2}`)}>
          {isLast ? 'Now try to break it' : 'Next'}
        </button>
        <span class="soft small">
          {index + 1} of {STEPS.length}
        </span>
      </div>
    </section>
  );
}

export function Scenes({ script, load }: { script: Script; load: (script: Script) => void }) {
  const { protocol } = script;
  const current = SCENE_NAMES.find((name) => scriptText(sceneOf(name, protocol).script) === scriptText(script));
  const switchTo = (other: Protocol) => {
    const scene = sceneOf(current ?? 'well', other);
    load((canRun(scene) ? scene : sceneOf('dies', other)).script);
  };
  return (
    <section class="sheet lead" aria-label="Scenes">
      <label class="row">
        Protocol
        <select value={protocol} onChange={({ currentTarget }) => switchTo(protocols[currentTarget.selectedIndex]!)}>
          {protocols.map((each) => (
            <option key={each} value={each}>
              {each}: tolerates {isByzantine(each) ? 'lies' : 'crashes'}
            </option>
          ))}
        </select>
      </label>
      <div class="row">
        {SCENE_NAMES.map((name) => {
          const scene = sceneOf(name, protocol);
          return (
            canRun(scene) && (
              <button
                key={name}
                type="button"
                class="edge"
                aria-pressed={name === current}
                onClick={() => load(scene.script)}
              >
                {scene.title}
              </button>
            )
          );
        })}
      </div>
      <p class="watch">
        {current
          ? sceneOf(current, protocol).claim
          : 'This is your own run. Go back to any moment, and do something else from there.'}
      </p>
    </section>
  );
}

export function Game({
  run,
  isOver,
  load,
}: {
  run: Run;
  isOver: boolean;
  load: (script: Script, plays: boolean) => void;
}) {
  const { script } = run;
  const ids = Array.from({ length: script.n }, (_, id) => id);
  const is = (verb: Verb, id: number) => (each: Act) => each.verb === verb && each.ids[0] === id;
  const named = (verb: Verb) => ids.filter((id) => script.acts.some(is(verb, id)));
  const stolen = named('steal');
  const own = script.acts.filter(({ verb }) => verb !== 'conspire');
  const choice = (verb: Verb, legend: string) => (
    <fieldset class="row">
      <legend>{legend}</legend>
      {ids.map((id) => {
        const isOn = named(verb).includes(id);
        const acts = isOn ? own.filter((each) => !is(verb, id)(each)) : [...own, act(THEFT_AT, verb, id)];
        return (
          <button
            key={id}
            type="button"
            class="edge"
            aria-pressed={isOn}
            disabled={verb === 'deceive' && !isOn && stolen.includes(id)}
            onClick={() => load({ ...script, acts }, false)}
          >
            <Who id={id} name={nameOf(id)} down={!isOn} />
          </button>
        );
      })}
    </fieldset>
  );
  // The computer tries the simple lie first, and then the simulator's adversary.
  const honest = ids.filter((id) => !stolen.includes(id));
  const automatic = [
    ...stolen.map((id) => act(THEFT_AT, 'steal', id)),
    act(THEFT_AT, 'deceive', honest[script.seed % honest.length] ?? 0),
    act(2 * THEFT_AT, 'conspire'),
  ];
  return (
    <section class="sheet lead" aria-label="Game">
      <p>
        You win if two honest replicas decide different blocks. You may also kill replicas and cut connections. How few
        keys do you need?
      </p>
      {choice('steal', '1. Steal the keys of')}
      {choice('deceive', '2. Show another block to')}
      <div class="row">
        <button type="button" class="solid" onClick={() => load({ ...script, acts: own }, true)}>
          Attack
        </button>
        <button
          type="button"
          class="edge"
          disabled={stolen.length === 0}
          onClick={() =>
            load(
              { ...GAME, n: Math.max(GAME.n, script.n), seed: (script.seed + 1) >>> 0, ms: 6_000, acts: automatic },
              true,
            )
          }
        >
          Let the computer try
        </button>
        <button type="button" onClick={() => load(GAME, false)}>
          Start over
        </button>
      </div>
      <div role="status">
        {isOver && (
          <p class="watch">
            {run.fork
              ? `You won, with ${stolen.length} of ${script.n} keys.`
              : `${outcomeWords(run)} ${hintOf(run, stolen)}`}
          </p>
        )}
      </div>
    </section>
  );
}

function hintOf({ script, isBeyondPromise }: Run, stolen: readonly number[]): string {
  if (script.n - stolen.length < 2) return 'A fork needs two honest replicas that disagree.';
  if (!stolen.includes(0)) return 'Only the leader proposes blocks. Try its key.';
  return isBeyondPromise
    ? 'Deceive some of the honest replicas, but not all.'
    : 'Your votes are too few for two blocks. Try one more key.';
}

export type Move = readonly [Verb, ...number[]];

export function Moves({
  run,
  frame,
  id,
  make,
}: {
  run: Run;
  frame: PlayFrame;
  id: number;
  make: (...moves: Move[]) => void;
}) {
  const { replicas, stolen, deceived } = frame;
  const honest = replicas.map((_, each) => each).filter((each) => each !== id && !stolen.includes(each));
  // A lie needs a victim.
  const victims = honest.some((each) => deceived.includes(each)) ? [] : honest.slice(0, 1);
  const offer = (words: string, verb: Verb, ...more: Move[]) =>
    applies(verb, run.script.protocol) && (
      <button type="button" class="edge" onClick={() => make([verb, id], ...more)}>
        {words}
      </button>
    );
  return (
    <>
      <Who id={id} name={nameOf(id)} />
      {replicas[id] ? offer('Kill', 'kill') : offer('Start', 'start')}
      {!stolen.includes(id) && offer('Make it lie', 'steal', ...victims.map((each): Move => ['deceive', each]))}
      {stolen.length > 0 &&
        !stolen.includes(id) &&
        (deceived.includes(id) ? offer('Tell it the truth', 'undeceive') : offer('Deceive it', 'deceive'))}
      {offer('Erase its disk', 'forget')}
      {offer('Lose commits to it', 'miss')}
    </>
  );
}

export function Chains({ run, at }: { run: Run; at: number }) {
  const frame = frameAt(run, at);
  const decisions = run.decisions.filter((each) => each.at <= at);
  const forkedAt = at >= run.ms ? run.fork?.height : undefined;
  const top = Math.max(BLOCKS_SHOWN, forkedAt ?? decisions.reduce((max, { height }) => Math.max(max, height), 0));
  const heights = Array.from({ length: BLOCKS_SHOWN }, (_, index) => top - BLOCKS_SHOWN + 1 + index);
  return (
    <section class="sheet chains">
      <h2>The chain that each replica has decided</h2>
      <table>
        <thead>
          <tr>
            <th scope="col">Block</th>
            {heights.map((height) => (
              <th key={height} scope="col">
                {height}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {frame.replicas.map((replica, id) => (
            <tr key={id}>
              <th scope="row">
                <Who id={id} name={nameOf(id)} down={!replica} />
              </th>
              {frame.stolen.includes(id) ? (
                <td colSpan={BLOCKS_SHOWN} class="soft small">
                  a liar can claim any chain
                </td>
              ) : (
                heights.map((height) => {
                  const block = decisions.findLast((each) => each.id === id && each.height === height);
                  const isHeld = block && height <= (replica?.explanation.height ?? height);
                  return (
                    <td key={height}>
                      {isHeld ? (
                        <span
                          class={height === forkedAt ? 'mono held forked' : 'mono held'}
                          style={{ '--c': hue(block.proposer) }}
                        >
                          {block.hash.slice(0, 4)}
                        </span>
                      ) : (
                        <span />
                      )}
                    </td>
                  );
                })
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/** Lists the first proof that the audit verified against each culprit. */
export function Proofs({ run }: { run: Run }) {
  return (
    <ul class="proofs" aria-label="Proofs">
      {run.fork?.culprits.map(({ epoch, member, proofs }) => {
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
