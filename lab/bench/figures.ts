// Draws saved results as SVG: a line for each system of sweeps.ts, a bar for each wait of distance.ts, and a row of
// bars for each protocol and load of trade-offs.ts. It also writes each result's table beside the figure.
//
// It reads only the JSON files that main.ts has saved, so `--draw` can redraw a figure without a new measurement. Every
// figure carries a caption with the revision and the machine. If a sweep had several rounds, its line shows their
// median. The open loops of a sweep are only in its table.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type DistanceResult, distanceCaption, distanceTable } from './distance.ts';
import { featuresTable } from './features.ts';
import { median } from './harness/histogram.ts';
import { mean } from './harness/regions.ts';
import { whole } from './report.ts';
import { bestRate, captionOf, OBSERVER_LINE, SWEEPS, type SweepResult, sweepTable } from './sweeps.ts';
import {
  perTransaction,
  remarkOn,
  type TradeOff,
  type TradeOffsResult,
  tradeOffsCaption,
  tradeOffsTable,
} from './trade-offs.ts';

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

/**
 * Writes a table beside each saved result in the directory, and a figure if the part has one.
 * Returns the path of each figure, or else of the table.
 */
export function drawResults(directory: string): string[] {
  const draw = <Result>(part: string, tableOf: (result: Result) => string, drawingOf?: (result: Result) => string) => {
    const base = join(directory, part);
    if (!existsSync(`${base}.json`)) return [];
    const result: Result = JSON.parse(readFileSync(`${base}.json`, 'utf8')); // written by main.ts
    writeFileSync(`${base}.txt`, tableOf(result));
    if (drawingOf === undefined) return [`${base}.txt`];
    writeFileSync(`${base}.svg`, drawingOf(result));
    return [`${base}.svg`];
  };
  return [
    ...SWEEPS.flatMap((part) => draw(part, sweepTable, figureOf)),
    ...draw('distance', distanceTable, barsOf),
    ...draw('protocols', tradeOffsTable, tradeOffsFigure),
    ...draw('features', featuresTable),
  ];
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
  const closedLoops = result.points.filter(({ rate }) => rate === undefined);
  const lines = [...new Set(result.points.map(({ system }) => system))].map((name, i) => {
    const rounds = loads.map((load) => closedLoops.filter(({ system, users }) => system === name && users === load));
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

/** The left edge of each column of the protocols' figure, and the length of the column's longest bar. */
const COLUMNS = {
  wait: { left: 160, width: 170 },
  messages: { left: 455, width: 75 },
  disk: { left: 595, width: 110 },
} as const;
const ROW_HEIGHT = 30;

function tradeOffsFigure(result: TradeOffsResult): string {
  const [title = '', ...notes] = tradeOffsCaption(result);
  const parts = [
    text(16, 28, title, 'title'),
    text(COLUMNS.wait.left, 56, 'the wait: median / 99th percentile'),
    text(COLUMNS.messages.left, 56, 'messages'),
    text(COLUMNS.disk.left, 56, 'KB written, by member'),
    text(COLUMNS.wait.left, 71, 'both loads on one scale', 'note'),
    text(COLUMNS.messages.left, 71, 'per transaction', 'note'),
    text(COLUMNS.disk.left, 71, 'per transaction', 'note'),
  ];
  // One long tail must not shrink all other bars, so the scale ends at twice the highest median.
  const waits = result.points.map(({ latencyMs }) => latencyMs);
  const longestMs = Math.min(Math.max(...waits.map(({ p99 }) => p99)), 2 * Math.max(...waits.map(({ p50 }) => p50)));

  let y = 72;
  for (const users of new Set(result.points.map((point) => point.users))) {
    const points = result.points.filter((point) => point.users === users);
    const load =
      users === 1 ? 'A lone user, at a member that does not lead' : `A crowd of ${users} users, at all members`;
    y += ROW_HEIGHT;
    parts.push(`<path d="M16 ${y - 19}H${WIDTH - 16}" class="grid"/>`, text(16, y, load, 'head'));
    for (const [i, point] of points.entries())
      parts.push(...tradeOffRow(point, points, { y: y + 20 + i * ROW_HEIGHT, colour: COLOURS[i]!, longestMs }));
    y += points.length * ROW_HEIGHT + 8;
  }

  parts.push(
    ...notes.map((note, i) => text(16, y + 20 + 15 * i, note, 'note')),
    '<style>.head{font-weight:600}</style>',
  );
  return svgOf(title, parts, y + 48);
}

/** Draws one protocol under one load. Messages and bytes are scaled to the largest value among `rivals`. */
function tradeOffRow(
  point: TradeOff,
  rivals: readonly TradeOff[],
  { y, colour, longestMs }: { y: number; colour: string; longestMs: number },
): string[] {
  const { wait, messages, disk } = COLUMNS;
  const bar = (from: number, to: number, height = 14) =>
    `<path d="M${from.toFixed(1)} ${y}H${to.toFixed(1)}" stroke="${colour}" stroke-width="${height}"/>`;
  const label = (barEnd: number, words: string) => text(Math.round(barEnd) + 6, y + 4, words);
  const largest = (counter: 'messages' | 'logBytes') =>
    Math.max(...rivals.map((each) => perTransaction(each, counter)));
  const remark = remarkOn(point);
  const parts = [
    text(wait.left - 10, y + (remark === '' ? 4 : 0), `${point.protocol}, n=${point.members.length}`, 'end'),
  ];
  if (remark !== '') parts.push(text(wait.left - 10, y + 12, remark, 'note end'));

  const { p50, p99 } = point.latencyMs;
  const xOfWait = (ms: number) => wait.left + wait.width * Math.min(1, ms / longestMs);
  parts.push(
    bar(wait.left, xOfWait(p50)),
    bar(wait.left, xOfWait(p99), 3),
    label(xOfWait(p99), `${p99 > longestMs ? '» ' : ''}${whole(p50)} / ${whole(p99)} ms`),
  );

  const messagesEnd = messages.left + (messages.width * perTransaction(point, 'messages')) / largest('messages');
  parts.push(bar(messages.left, messagesEnd), label(messagesEnd, perTransaction(point, 'messages').toFixed(1)));

  let diskEnd: number = disk.left;
  for (const { logBytes } of point.members.filter(({ logBytes }) => logBytes > 0)) {
    const width = (disk.width * logBytes) / point.transactions / largest('logBytes');
    parts.push(bar(diskEnd, diskEnd + Math.max(0, width - 1.5)));
    diskEnd += width;
  }
  return [...parts, label(diskEnd, (perTransaction(point, 'logBytes') / 1_000).toFixed(1))];
}

function svgOf(title: string, parts: readonly string[], height = HEIGHT): string {
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">
<title>${title}</title><style>${STYLE}</style><rect width="${WIDTH}" height="${height}" rx="8"/>
${parts.join('\n')}\n</svg>\n`;
}
