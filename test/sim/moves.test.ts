// No button of the playground breaks a scene: seeded scripts try every action in every scene, under each protocol.
// Suite: wide.

import t from 'tap';
import { healthStatusOf, safetyOf } from '../../lab/course/page/reading.ts';
import { pictureAt } from '../../lab/course/play/picture.ts';
import { FRAME_MS, play } from '../../lab/course/play/play.ts';
import { canRun, SCENE_NAMES, sceneOf } from '../../lab/course/play/scenes.ts';
import { type Act, act, applies, type Script, scriptText, type Verb } from '../../lab/course/play/script.ts';
import { Random } from '../../lab/sim/random.ts';
import { protocols } from '../../protocol/base/modes.ts';

t.setTimeout(600_000);

const OFFERED = [
  'kill',
  'start',
  'double',
  'steal',
  'deceive',
  'undeceive',
  'forget',
  'miss',
  'cut',
  'repair',
] as const;
const LATEST_ACT_MS = 3_600;
const RUN_MS = 5_000;
/** One frame in so many is drawn. */
const DRAWN_EVERY = 10;

/** Returns the acts of one button, at a random moment and for a random replica. */
function press(verb: Verb, { n }: Script, random: Random): Act[] {
  const at = FRAME_MS * random.between(0, LATEST_ACT_MS / FRAME_MS);
  const id = random.between(0, n);
  const other = (id + random.between(1, n)) % (n + 1);
  if (verb === 'steal') return [act(at, verb, id), act(at, 'deceive', other)];
  return [verb === 'cut' || verb === 'repair' ? act(at, verb, id, other) : act(at, verb, id)];
}

/** Plays and draws the script. Returns what went wrong, or null. */
function problemOf(script: Script): string | null {
  try {
    const run = play(script);
    for (let index = run.frames.length - 1; index >= 0; index -= DRAWN_EVERY) {
      const frame = run.frames[index]!;
      pictureAt(run, index * FRAME_MS);
      const words = `${healthStatusOf(run, frame).words} ${safetyOf(run, frame).words}`;
      if (/undefined|NaN|found a bug/.test(words)) return words;
    }
    return null;
  } catch (error) {
    return String(error);
  }
}

let seed = 0;
for (const protocol of protocols)
  for (const name of SCENE_NAMES.filter((each) => canRun(sceneOf(each, protocol))))
    t.test(`${protocol}: ${name}`, async (t) => {
      const scene = sceneOf(name, protocol).script;
      const verbs = OFFERED.filter((verb) => applies(verb, protocol));
      for (const verb of verbs) {
        const random = new Random(seed++);
        const others = Array.from({ length: random.between(0, 4) }, () => random.pick(verbs));
        const acts = [...scene.acts, ...[verb, ...others].flatMap((each) => press(each, scene, random))];
        const script = { ...scene, ms: RUN_MS, acts: acts.sort((a, b) => a.at - b.at) };
        t.equal(problemOf(script), null, scriptText(script));
      }
    });
