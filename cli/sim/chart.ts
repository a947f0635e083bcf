// A message-sequence chart in text, which shows who waits for whom. Each replica has a column. Each action has a line, and so has each
// message, with an arrow to every receiver.

const TIME_WIDTH = 9;
const COLUMN_WIDTH = 9;

export class Chart {
  readonly #names: readonly string[];
  readonly #write: (line: string) => void;
  readonly #down = new Set<number>();
  /** The last message, buffered so that all its receivers share one line. */
  #open: { readonly ms: number; readonly from: number; readonly text: string; readonly to: Set<number> } | null = null;

  constructor(names: readonly string[], write: (line: string) => void) {
    this.#names = names;
    this.#write = write;
  }

  /** Starts a section with a title and the column names. */
  section(words: string): void {
    this.#flush();
    this.#write('');
    this.#write(words);
    this.#write('');
    this.#write(
      `${'ms'.padStart(TIME_WIDTH)}   ${this.#names.map((name) => name.padEnd(COLUMN_WIDTH)).join('')}`.trimEnd(),
    );
  }

  /** Adds a message. Copies sent to other replicas at the same moment share its line. */
  said(ms: number, message: { readonly from: number; readonly to: number; readonly text: string }): void {
    const { from, to, text } = message;
    const open = this.#open;
    if (open !== null && open.ms === ms && open.from === from && open.text === text && !open.to.has(to))
      return void open.to.add(to);
    this.#flush();
    this.#open = { ms, from, text, to: new Set([to]) };
  }

  /** Adds an action or event of one replica. */
  did(ms: number, id: number, text: string, mark: '◆' | '✕' | '●' = '◆'): void {
    this.#flush();
    if (mark === '✕') this.#down.add(id);
    if (mark === '●') this.#down.delete(id);
    this.#line(ms, (i) => (i === id ? mark : this.#life(i)), text);
  }

  end(): void {
    this.#flush();
  }

  #flush(): void {
    const open = this.#open;
    this.#open = null;
    if (open === null) return;
    const { ms, from, to, text } = open;
    const [first, last] = [Math.min(from, ...to), Math.max(from, ...to)];
    const at = (i: number): string => {
      if (i === from) return '●';
      if (to.has(i)) return i > from ? '▶' : '◀';
      return i > first && i < last ? '┼' : this.#life(i);
    };
    this.#line(ms, at, text, (i) => i >= first && i < last);
  }

  #life(id: number): string {
    return this.#down.has(id) ? ' ' : '│';
  }

  /** `at` returns the content of a replica's column. `joins` is true if a line continues to the next column. */
  #line(ms: number, at: (id: number) => string, text: string, joins: (id: number) => boolean = () => false): void {
    const columns = this.#names.map((_, i) => at(i) + (joins(i) ? '─' : ' ').repeat(COLUMN_WIDTH - 1));
    this.#write(`${ms.toFixed(0).padStart(TIME_WIDTH)}   ${columns.join('')} ${text}`);
  }
}
