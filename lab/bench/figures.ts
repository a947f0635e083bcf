// Draws saved results as SVG: a line for each system of sweeps.ts, and a bar for each wait of distance.ts. It also
// writes each result's table beside the figure.
//
// It reads only the JSON files that main.ts has saved, so `--draw` can redraw a figure without a new measurement. Every
// figure carries a caption with the revision and the machine. If a sweep had several rounds, its line shows their
// median.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type DistanceResult, distanceCaption, distanceTable } from './distance.ts';
import { median } from './harness/histogram.ts';
import { mean } from './harness/regions.ts';
import { whole } from './report.ts';
import { bestRate, captionOf, OBSERVER_LINE, SWEEPS, type SweepResult, sweepTable } from './sweeps.ts';

const WIDTH = 760;
const HEIGHT = 400;
const LEFT = 70;
const RIGHT = 580;
const TOP = 70;
const BOTTOM = 310;
const LABEL_HEIGHT = 17;
/** Of Okabe and Ito's palette, which colour-blind readers can tell apart. */
const COLOURS = ['#0072b2', '#009e73', '#d55e00', '#cc79a7', '#e69f00', '#56b4e9'];
/** The figure brings its own background, because a page's theme may differ from the system's. */
const STYLE = `text{font:13px system-ui,sans-serif;fill:#1f2328}rect{fill:#fff}.title{font-size:16px;font-weight:600}
.note{font-size:11px}.middle{text-anchor:middle}.end{text-anchor:end}.grid{stroke:#8884}.best{stroke:#888;stroke-dasharray:2 4}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}rect{fill:#0d1117}}`;

/** Writes a figure and a table beside each saved result in the directory. Returns the paths of the figures. */
export function drawResults(directory: string): string[] {
  const draw = <Result>(part: string, tableOf: (result: Result) => string, drawingOf: (result: Result) => string) => {
    const base = join(directory, part);
    if (!existsSync(`${base}.json`)) return [];
    const result: Result = JSON.parse(readFileSync(`${base}.json`, 'utf8')); // written by main.ts
    writeFileSync(`${base}.txt`, tableOf(result));
    writeFileSync(`${base}.svg`, drawingOf(result));
    return [`${base}.svg`];
  };
  return [...SWEEPS.flatMap((part) => draw(part, sweepTable, figureOf)), ...draw('distance', distanceTable, barsOf)];
}

const text = (x: number, y: number, words: string, kind = '') =>
  `<text x="${x}" y="${y}" class="${kind}">${words.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}</text>`;
const rule = (y: number, kind: string) => `<path d="M${LEFT} ${y}H${RIGHT}" class="${kind}"/>`;

/** Returns the ticks of the rate's axis, and the height of a rate between 0 and 1. */
function axisOf(rates: readonly number[], isLogarithmic: boolean) {
  const low = Math.max(1, Math.min(...rates));
  const high = Math.max(10, ...rates);
  const round = Array.from({ length: 24 }, (_, i) => [1, 2, 5][i % 3]! * 10 ** Math.floor(i / 3));
  if (isLogarithmic) {
    const first = round.findLast((tick) => tick <= low)!;
    const last = round.find((tick) => tick > high)!;
    const ticks = round.filter((tick) => tick >= first && tick <= last);
    return { ticks, shareOf: (rate: number) => Math.log(Math.max(1, rate) / first) / Math.log(last / first) };
  }
  const step = round.find((tick) => 7 * tick >= high)!;
  const ticks = Array.from({ length: Math.ceil(high / step) + 1 }, (_, i) => i * step);
  return { ticks, shareOf: (rate: number) => rate / ticks.at(-1)! };
}

function figureOf(result: SweepResult): string {
  const loads = [...new Set(result.users)].sort((a, b) => a - b);
  const lines = [...new Set(result.points.map(({ system }) => system))].map((name, i) => {
    const rounds = loads.map((load) => result.points.filter(({ system, users }) => system === name && users === load));
    const rates = rounds.map((points) => median(points.map(({ transactions, seconds }) => transactions / seconds)));
    return { name, rates, colour: COLOURS[i % COLOURS.length] };
  });
  const best = bestRate(result);
  // Without a limit the rates span decades, and a linear axis would hide the small loads.
  const { ticks, shareOf } = axisOf([...lines.flatMap(({ rates }) => rates), best ?? []].flat(), best === null);
  const span = Math.log(loads.at(-1)! / loads[0]!) || 1;
  const xs = loads.map((load) => Math.round(LEFT + ((RIGHT - LEFT) * Math.log(load / loads[0]!)) / span));
  const yOf = (rate: number) => Math.round(BOTTOM - (BOTTOM - TOP) * shareOf(rate));
  const [title = '', ...notes] = captionOf(result);
  const parts = [
    text(16, 28, title, 'title'),
    text(16, 52, `transactions/s${best === null ? ', logarithmic' : ''}`),
    ...ticks.map((tick) => rule(yOf(tick), 'grid') + text(LEFT - 10, yOf(tick) + 4, whole(tick), 'end')),
    ...loads.map((load, i) => text(xs[i]!, BOTTOM + 20, whole(load), 'middle')),
    text((LEFT + RIGHT) / 2, BOTTOM + 40, 'users, each with one transaction in flight', 'middle'),
    ...notes.map((note, i) => text(16, BOTTOM + 64 + 15 * i, note, 'note')),
  ];
  if (best !== null) parts.push(rule(yOf(best), 'best'), text(RIGHT + 44, yOf(best) + 4, 'best possible'));
  if (lines.some(({ name }) => name === OBSERVER_LINE))
    parts.push(text(WIDTH - 16, 52, 'via observer: pbft; submit at an observer, until delivered', 'note end'));
  // Labels stand at the ends of their lines, and move up until they are clear of each other.
  let labelY = Number.POSITIVE_INFINITY;
  for (const { name, rates, colour } of lines.sort((a, b) => a.rates.at(-1)! - b.rates.at(-1)!)) {
    labelY = Math.min(labelY - LABEL_HEIGHT, yOf(rates.at(-1)!));
    const path = rates.map((rate, i) => `${xs[i]} ${yOf(rate)}`).join('L');
    const dashes = name.startsWith('synod') ? 'none' : '6 3';
    parts.push(
      `<path d="M${path}M${RIGHT + 14} ${labelY}h24" fill="none" stroke="${colour}" stroke-width="2.5" stroke-dasharray="${dashes}"/>`,
      ...rates.map((rate, i) => `<circle cx="${xs[i]}" cy="${yOf(rate)}" r="3.5" fill="${colour}"/>`),
      text(RIGHT + 44, labelY + 4, name),
    );
  }
  return svgOf(title, parts);
}

function barsOf(result: DistanceResult): string {
  const left = 210;
  const right = 620;
  const barHeight = 18;
  const { placements } = result;
  const most = Math.ceil(
    Math.max(...placements.flatMap(({ limitMs, waits }) => waits.map(({ meansMs }) => mean(meansMs) / limitMs))),
  );
  const xOf = (limits: number) => Math.round(left + ((right - left) * limits) / most);
  const upright = (limits: number, kind: string) => `<path d="M${xOf(limits)} ${TOP - 18}V${BOTTOM}" class="${kind}"/>`;
  const ticks = Array.from({ length: most + 1 }, (_, i) => i).filter((tick) => tick % Math.ceil(most / 12) === 0);
  const [title = '', ...notes] = distanceCaption(result);
  const parts = [
    text(16, 28, title, 'title'),
    ...ticks.map((tick) => upright(tick, 'grid') + text(xOf(tick), BOTTOM + 20, `${tick}`, 'middle')),
    text((left + right) / 2, BOTTOM + 40, "round trips from the user's member to its nearest quorum", 'middle'),
    ...notes.map((note, i) => text(16, BOTTOM + 64 + 15 * i, note, 'note')),
  ];
  for (const [row, { regions, limitMs, waits }] of placements.entries()) {
    const top = TOP - 18 + Math.round((row * (BOTTOM - TOP + 18)) / placements.length);
    parts.push(text(16, top + 13, `${regions.join(', ')}: the limit is ${whole(limitMs)} ms`));
    for (const [i, { name, meansMs }] of waits.entries()) {
      const y = top + 30 + i * (barHeight + 2);
      const limits = mean(meansMs) / limitMs;
      parts.push(
        text(left - 10, y + 4, name, 'end'),
        `<path d="M${left} ${y}H${xOf(limits)}" stroke="${COLOURS[i]}" stroke-width="${barHeight}"/>`,
        text(xOf(limits) + 8, y + 4, `${limits.toFixed(1)} (${whole(mean(meansMs))} ms)`),
      );
    }
  }
  return svgOf(title, parts);
}

function svgOf(title: string, parts: readonly string[]): string {
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${HEIGHT}" viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img">
<title>${title}</title><style>${STYLE}</style><rect width="${WIDTH}" height="${HEIGHT}" rx="8"/>
${parts.join('\n')}\n</svg>\n`;
}
