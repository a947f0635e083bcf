// A message chart as SVG, drawn as in the PBFT paper: a line for each replica, time from left to right, an arrow for each message.
// The picture shows messages, crashes and decisions. The text chart (chart.ts) has all details.

const WIDTH = 880;
const LEFT = 100;
const RIGHT = 830;
const ROW = 30;
const TEXT_LINE = 14;
/** The least distance between two times on the axis. Messages that start closer together share a label. */
const LABEL_WIDTH = 40;

/** The picture has its own background, so it stays readable if page and browser disagree about the theme. */
const colours = (paper: string, ink: string, faint: string, arrow: string): string =>
  `rect{fill:${paper}}text{fill:${ink}}.replica{stroke:${faint}}.message{stroke:${arrow}}.kind,.tip{fill:${arrow}}`;

interface Scene {
  readonly title: string;
  readonly messages: { ms: number; from: number; to: number; kind: string }[];
  readonly marks: { ms: number; id: number; kind: 'crash' | 'decided' }[];
}

export class SimPicture {
  readonly #names: readonly string[];
  readonly #delayMs: number;
  readonly #write: (line: string) => void;
  readonly #scenes: Scene[] = [];

  /** `delayMs` is the time that every message and every synced write takes. */
  constructor(names: readonly string[], delayMs: number, write: (line: string) => void) {
    this.#names = names;
    this.#delayMs = delayMs;
    this.#write = write;
  }

  section(title: string): void {
    this.#scenes.push({ title, messages: [], marks: [] });
  }

  said(ms: number, { from, to, text }: { readonly from: number; readonly to: number; readonly text: string }): void {
    const [kind = ''] = text.split(' ');
    const scene = this.#scenes.at(-1);
    const isLost = scene?.marks.some((mark) => mark.kind === 'crash' && mark.id === to);
    // Replicas show the new-view again to a peer whose last heartbeat was of the old view.
    const isRepeat = kind === 'new-view' && scene?.messages.some((sent) => sent.kind === kind && sent.ms < ms);
    const handsOn = kind === 'forward' || kind === 'offer' || kind === 'holding';
    if (!handsOn && !isLost && !isRepeat) scene?.messages.push({ ms, from, to, kind });
  }

  did(ms: number, id: number, text: string, mark?: string): void {
    if (mark === '✕') this.#scenes.at(-1)?.marks.push({ ms, id, kind: 'crash' });
    else if (text.includes(' decides ')) this.#scenes.at(-1)?.marks.push({ ms, id, kind: 'decided' });
  }

  /** Writes the whole document. */
  end(): void {
    const sceneHeight = 80 + ROW * this.#names.length;
    const height = sceneHeight * this.#scenes.length + 32;
    const legend = `Simulated: a message or a disk write takes ${this.#delayMs} ms. Long waits are shortened. Not shown: heartbeats, relayed and lost messages.`;
    const lines = [
      `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${height}" font-family="Helvetica, Arial, sans-serif" font-size="12">`,
      '<title>The messages of a decision and of a failover</title>',
      `<style>${colours('#f6f8fa', '#1f2328', '#afb8c1', '#0969da')}`,
      `@media (prefers-color-scheme:dark){${colours('#161b22', '#e6edf3', '#484f58', '#58a6ff')}}</style>`,
      '<marker id="tip" markerWidth="8" markerHeight="6" refX="8" refY="3" orient="auto"><path class="tip" d="M0 0L8 3L0 6z"/></marker>',
      `<rect width="${WIDTH}" height="${height}" rx="8"/>`,
      ...this.#scenes.flatMap((scene, i) => [...this.#draw(scene, i * sceneHeight)]),
      label(20, height - 12, legend, 'font-size="11"'),
      '</svg>',
    ];
    for (const line of lines) this.#write(line);
  }

  *#draw({ title, messages, marks }: Scene, top: number): Generator<string> {
    const times = [...messages.flatMap(({ ms }) => [ms, ms + this.#delayMs]), ...marks.map(({ ms }) => ms)];
    const axis = axisOf(times, 1.5 * this.#delayMs);
    const x = (ms: number) => axis.get(ms) ?? LEFT;
    const y = (id: number) => top + 74 + ROW * id;
    yield label(20, top + 26, title, 'font-size="14" font-weight="bold"');
    for (const [id, name] of this.#names.entries()) {
      const isDown = marks.some((mark) => mark.kind === 'crash' && mark.id === id);
      yield label(20, y(id) + 4, name);
      yield `<path class="replica" d="M${LEFT - 20} ${y(id)}H${WIDTH - 20}"${isDown ? ' stroke-dasharray="2 6"' : ''}/>`;
    }
    for (const { ms, from, to } of messages)
      yield `<path class="message" d="M${x(ms)} ${y(from)}L${x(ms + this.#delayMs)} ${y(to)}" marker-end="url(#tip)"/>`;
    for (const { ms, id, kind } of marks)
      yield kind === 'crash'
        ? `<path d="M${x(ms) - 6} ${y(id) - 6}l12 12m0 -12l-12 12" stroke="#e5534b" stroke-width="3"/>`
        : `<circle cx="${x(ms) + 6}" cy="${y(id)}" r="6" fill="#2da44e"/>`;
    let free = 0;
    for (const [ms, left] of axis) {
      if (left < free) continue;
      free = left + LABEL_WIDTH;
      yield label(left, y(this.#names.length) - 6, `${ms.toFixed(0)} ms`, 'font-size="11" text-anchor="middle"');
      const here = [...messages, ...marks].filter((event) => x(event.ms) >= left && x(event.ms) < free);
      for (const [i, kind] of [...new Set(here.map((event) => event.kind))].reverse().entries())
        yield label(left - 14, y(0) - TEXT_LINE * (i + 1), kind, 'class="kind"');
    }
  }
}

/** Returns the x of each time, in ascending order. A wait longer than `waitMsMax` is shortened to that. */
function axisOf(times: readonly number[], waitMsMax: number): Map<number, number> {
  const sorted = times.toSorted((a, b) => a - b);
  let length = 0;
  const offsets = sorted.map((ms, i) => {
    length += Math.min(waitMsMax, ms - (sorted[i - 1] ?? ms));
    return { ms, offset: length };
  });
  return new Map(offsets.map(({ ms, offset }) => [ms, Math.round(LEFT + ((RIGHT - LEFT) * offset) / length)]));
}

const label = (x: number, y: number, text: string, attributes?: string): string =>
  `<text x="${x}" y="${y}"${attributes === undefined ? '' : ` ${attributes}`}>${text}</text>`;
