// The `localStorage` of one tab, for tests without a browser. All tabs of a user share one map.

import type { JournalStorage } from '../../../client/index.ts';

export class TabStorage implements JournalStorage {
  /** A closed tab's code goes on running in a test, but can no longer write. */
  isClosed = false;
  readonly #shared: Map<string, string>;

  constructor(shared: Map<string, string>) {
    this.#shared = shared;
  }

  get length(): number {
    return this.#shared.size;
  }

  key = (index: number) => [...this.#shared.keys()][index] ?? null;
  getItem = (key: string) => this.#shared.get(key) ?? null;
  setItem = (key: string, value: string) => void this.#writable.set(key, value);
  removeItem = (key: string) => void this.#writable.delete(key);

  get #writable(): Map<string, string> {
    if (this.isClosed) throw new Error('the tab is closed');
    return this.#shared;
  }
}
