// Draws a run of the playground as an animated SVG, for `npm run sim -- --script LINK --svg`. The picture in the README
// is made in this way.
//
// The animation uses only SMIL elements and no script, so it also plays inside an <img>. Every element has the same
// duration, and appears during its own part of that loop. The output depends only on the run, so a test can compare it
// with docs/liar.svg.

import { along, PEOPLE, type Point, positionsOf, STAGE } from './play/circle.ts';
import { lookOf, type MessageLook, nameOf, replicaAt, WALLET_LABELS, walletsAt } from './play/moment.ts';
import { narrationAt } from './play/narration.ts';
import { colourNumberOf } from './play/payments.ts';
import { DELAY_MS, type Run, WRITE_MS } from './play/play.ts';
import { PROTOCOL_TITLES } from './play/scenes.ts';

const WIDTH = 800;
const LEFT = 450;
const LINE_CHARS = 32;
/** The picture is this many times slower than the run, and rests at the end. */
const SLOWDOWN = 45;
const REST_MS = 80;
const HUES = ['#2a62c9', '#b94d12', '#0c7a63', '#8d3fa6', '#6b6a00', '#a33a5c', '#3d6d80'];
/** A colour stands for a value, as in the playground. */
const hue = (value: string) => HUES[colourNumberOf(value) ?? -1] ?? '#59636b';

/** The picture has its own background, so it stays readable if page and browser disagree about the theme. */
const colours = (paper: string, ink: string, line: string, good: string): string =>
  `.paper{fill:${paper}}text,.ink{fill:${ink}}.line{stroke:${line}}.paid{fill:${good}}`;
const rounded = (point: Point): string => point.map((each) => each.toFixed(1)).join(' ');
const text = ([x, y]: Point, words: string, attributes = ''): string =>
  `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" ${attributes}>${words}</text>`;

/** Returns the two kinds of animation of a film that ends at `ms`, rests, and repeats. */
function animationsUntil(ms: number) {
  const total = ms + REST_MS;
  const loop = `dur="${(SLOWDOWN * total) / 1000}s" repeatCount="indefinite"`;
  const times = (...each: number[]) => `keyTimes="${each.map((at) => Math.min(1, at / total).toFixed(4)).join(';')}"`;
  // A viewer that animates nothing shows the end.
  const during = (from: number, to: number, content: string) =>
    `<g opacity="${Number(to >= total)}"><animate attributeName="opacity" calcMode="discrete" values="0;1;0" ${times(0, from, to)} ${loop}/>${content}</g>`;
  /** Draws the results of `draw`, each for as long as it stays the same. */
  const changing = (draw: (at: number) => string) => {
    const moments = Array.from(
      { length: Math.floor(ms / WRITE_MS) + 1 },
      (_, i) => [i * WRITE_MS, draw(i * WRITE_MS)] as const,
    );
    const changes = moments.filter(([, content], i) => content !== moments[i - 1]?.[1]);
    return changes.map(([at, content], i) => content && during(at, changes[i + 1]?.[0] ?? total, content));
  };
  const travel = (at: number, from: Point, to: Point, aside: number, content: string) => {
    const path = `M${rounded(along(from, to, 0, aside, 34))}L${rounded(along(from, to, 1, aside, 34))}`;
    const motion = `<animateMotion path="${path}" calcMode="linear" keyPoints="0;0;1;1" ${times(0, at, at + DELAY_MS, total)} ${loop}/>`;
    return at + DELAY_MS > ms ? '' : during(at, at + DELAY_MS, motion + content);
  };
  return { changing, travel };
}

/** Returns the document. @param ms the end of the part that is shown */
export function filmOf(run: Run, ms: number): string {
  const { changing, travel } = animationsUntil(ms);
  const points = positionsOf(run.frames.at(-1)!.members, { ...STAGE, middle: 220, reach: 116 });
  const people = (position: keyof typeof PEOPLE, down = 0): Point => [
    PEOPLE[position][0] + 20,
    PEOPLE[position][1] + 6 + down,
  ];
  const wallets = (at: number) =>
    walletsAt(run, at).map(({ owner, state }, index) => {
      const side = index === 0 ? 'left' : 'right';
      return (
        text(people(side, -4), `${owner}’s wallet`) +
        text(people(side, 14), WALLET_LABELS[state], `class="${state}" font-size="15" font-weight="bold"`)
      );
    });
  const replica = ([x, y]: Point, id: number, at: number) => {
    const { role, state, block, isDecided } = replicaAt(run, id, at);
    const top = y < STAGE.bottom - 20 ? y - 54 : y + 48;
    return [
      `<circle cx="${x.toFixed(1)}" cy="${y.toFixed(1)}" r="30" fill="${hue(block)}" fill-opacity="${isDecided ? 0.45 : 0.1}" stroke="${hue(block)}" stroke-width="${role === 'down' ? 0 : 2}"/>`,
      text([x, y + 4], block, 'font-weight="bold"'),
      text([x, top], `${nameOf(id)} · ${role}`, 'font-weight="bold"') + text([x, top + 15], state),
    ].join('');
  };
  const caption = (at: number) =>
    (narrationAt(run, at).match(new RegExp(`\\S.{0,${LINE_CHARS}}(?=\\s|$)`, 'g')) ?? []).map((line, i) =>
      text([LEFT, 170 + 27 * i], line, 'font-size="19" text-anchor="start"'),
    );
  const lines = [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${STAGE.height}" font-family="Helvetica, Arial, sans-serif" font-size="12" text-anchor="middle">`,
    `<title>A run of ${PROTOCOL_TITLES[run.script.protocol]}</title>`,
    `<style>${colours('#f6f8fa', '#1f2328', '#d0d7de', '#0c7a63')}@media (prefers-color-scheme:dark){${colours('#161b22', '#e6edf3', '#30363d', '#4cc7aa')}}.on{fill:#fff}</style>`,
    `<rect class="paper" width="${WIDTH}" height="${STAGE.height}" rx="8"/>`,
    ...points.flatMap((a, id) =>
      points
        .slice(0, id)
        .map((b) => `<path class="line" d="M${rounded(along(a, b, 0, 0, 34))}L${rounded(along(a, b, 1, 0, 34))}"/>`),
    ),
    text(people('alice', 6), 'Alice', 'font-size="15" font-weight="bold"'),
    text(
      [LEFT, 120],
      `${PROTOCOL_TITLES[run.script.protocol]}, ${points.length} replicas`,
      'font-size="24" font-weight="bold" text-anchor="start"',
    ),
    text(
      [LEFT, STAGE.height - 20],
      `The real protocol code in the simulator, ${SLOWDOWN} times slower.`,
      'text-anchor="start"',
    ),
    ...changing((at) => wallets(at).join('')),
    ...points.flatMap((point, id) => changing((at) => replica(point, id, at))),
    ...changing((at) => caption(at).join('')),
    ...run.flights.map((flight) => {
      const look = lookOf(run, flight);
      const from = points[flight.from];
      const to = points[flight.to];
      return from && to && !flight.lost && !['minor', 'aside'].includes(look.shape)
        ? travel(flight.at, from, to, 10, drawn(look))
        : '';
    }),
    ...run.submissions.map(({ at, to, name }) =>
      points[to] ? travel(at, people('alice'), points[to], 0, drawn({ shape: 'label', label: name, value: name })) : '',
    ),
    '</svg>',
  ];
  return lines.filter((line) => line !== '').join('\n');
}

function drawn({ shape, label, value }: Pick<MessageLook, 'shape' | 'label' | 'value'>): string {
  const colour = hue(value);
  if (label === '')
    return `<circle r="5" stroke="${colour}" stroke-width="2" fill="${shape === 'first' ? 'none' : colour}"/>`;
  const half = Math.round(label.length * 3.4 + 7);
  return `<rect x="${-half}" y="-10" width="${2 * half}" height="20" rx="5" fill="${colour}"/>${text([0, 4], label, 'class="on" font-weight="bold"')}`;
}
