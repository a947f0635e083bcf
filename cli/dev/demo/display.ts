// Prints the output of `synod demo`: permanent lines and, on a terminal, a live panel below them.
//
// The panel is erased by moving the cursor up by the number of lines drawn. So the demo must print through this class
// while the panel is shown, and the panel's lines are cut to the terminal's width. Without a terminal, the panel's last
// line is printed once a second.

import { type Lines, type Palette, paletteFor, renderLines } from '../../shared/output.ts';

const redrawMs = 100;
const plainMs = 1_000;

/** One line for each replica, then the progress. */
export type Panel = () => { readonly rows: readonly string[]; readonly progress: string };

export class Display {
  readonly palette: Palette;
  readonly #stream: NodeJS.WriteStream;
  readonly #isTerminal: boolean;
  #renderPanel: Panel | null = null;
  #drawnLines = 0;
  #timer: NodeJS.Timeout | undefined;
  #startedAt = performance.now();

  /** With `json`, writes to standard error, so that standard output holds one JSON object and nothing else. */
  constructor({ json }: { readonly json: boolean }) {
    this.#stream = json ? process.stderr : process.stdout;
    this.palette = paletteFor(this.#stream);
    this.#isTerminal = this.#stream.isTTY === true && process.env.TERM !== 'dumb';
  }

  /** Prints a permanent line that begins with the seconds since the start. */
  printTimed(line: string): void {
    const seconds = ((performance.now() - this.#startedAt) / 1000).toFixed(1).padStart(5);
    this.printLine(`${this.palette.dim(seconds)}  ${line}`);
  }

  /** Prints permanent lines above the panel. */
  printLine(lines: Lines): void {
    this.#erasePanel();
    this.#stream.write(renderLines(lines));
    this.#drawPanel();
  }

  showPanel(panel: Panel): void {
    this.hidePanel();
    this.#renderPanel = panel;
    this.#timer = setInterval(() => this.#refreshPanel(), this.#isTerminal ? redrawMs : plainMs);
  }

  /** Erases the panel. */
  hidePanel(): void {
    clearInterval(this.#timer);
    this.#erasePanel();
    this.#renderPanel = null;
  }

  #refreshPanel(): void {
    if (this.#isTerminal) {
      this.#erasePanel();
      this.#drawPanel();
    } else if (this.#renderPanel !== null) {
      this.printTimed(this.#renderPanel().progress);
    }
  }

  #erasePanel(): void {
    if (this.#drawnLines > 0) this.#stream.write(`\u001b[${this.#drawnLines}A\u001b[J`);
    this.#drawnLines = 0;
  }

  #drawPanel(): void {
    if (!this.#isTerminal || this.#renderPanel === null) return;
    const { rows, progress } = this.#renderPanel();
    const lines = ['', ...rows, progress];

    // A line that wraps would break the count of lines to clear.
    const width = (this.#stream.columns ?? 80) - 1;
    this.#stream.write(`${lines.map((line) => truncateVisible(renderLines(line).trimEnd(), width)).join('\n')}\n`);
    this.#drawnLines = lines.length;
  }
}

/** Truncates the visible text, and keeps the colour codes. */
function truncateVisible(line: string, width: number): string {
  let seen = 0;
  let out = '';
  // biome-ignore lint/suspicious/noControlCharactersInRegex: colours are control characters
  for (const part of line.split(/(\u001b\[\d+m)/)) {
    if (part.startsWith('\u001b')) {
      out += part;
      continue;
    }
    out += part.slice(0, Math.max(0, width - seen));
    seen += part.length;
  }
  return out;
}

export function formatProgressBar(share: number, width: number): string {
  const full = Math.round(Math.min(1, Math.max(0, share)) * width);
  return `${'█'.repeat(full)}${'░'.repeat(width - full)}`;
}
