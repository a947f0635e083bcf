// An application that counts transactions. A file in its directory makes it fail, stall, miscount or store nothing.

import { createHash } from 'node:crypto';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Application, ChainFacts, OrderedBlock, Snapshots } from '../../hosting/contract/application.ts';

export const hashOf = (count: number) => createHash('sha256').update(String(count)).digest();
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString();

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Counter implements Application {
  #directory = '';
  #state = { height: 0, count: 0 };
  readonly #copies = new Map<number, number>();
  readonly #file = (name: string) => join(this.#directory, name);

  open({ directory }: ChainFacts) {
    this.#directory = directory;
    if (existsSync(this.#file('state'))) this.#state = JSON.parse(readFileSync(this.#file('state'), 'utf8'));
    return this.#store(this.#state.height, this.#state.count);
  }

  async execute({ height, transactions }: OrderedBlock) {
    if (this.#isPlanted('stall', height)) writeFileSync(this.#file('stalled'), '');
    while (this.#isPlanted('stall', height)) await pause(20);
    if (this.#isPlanted('fail', height)) throw new Error('planted');
    const results = transactions.map((each) => (text(each) === 'void' ? { refused: 'void' } : ('applied' as const)));
    const more = results.filter((each) => each === 'applied').length + Number(existsSync(this.#file('miscount')));
    return { ...this.#store(height, this.#state.count + more), results };
  }

  admit(transaction: Uint8Array) {
    return text(transaction) === 'bad' ? { refused: 'bad' } : ('valid' as const);
  }

  query(path: string) {
    if (path === 'throw') throw new Error('planted');
    if (path === 'hang') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    return { value: Buffer.from(path === 'env' ? Object.keys(process.env).join() : String(this.#state.count)) };
  }

  readonly snapshots: Snapshots = {
    take: () => {
      const { height, count } = this.#state;
      this.#copies.set(height, count);
      return { height, hash: hashOf(count), chunks: 1 };
    },
    chunk: ({ height }) => Buffer.from(String(this.#copies.get(height)).padStart(1 << 20)),
    restore: async ({ height }, chunks) => {
      let count = 0;
      for await (const chunk of chunks) count = Number(text(chunk));
      return this.#store(height, count);
    },
  };

  /** The file may name the first height that it affects. */
  #isPlanted(name: string, height: number): boolean {
    try {
      return height >= Number(readFileSync(this.#file(name), 'utf8'));
    } catch {
      return false;
    }
  }

  #store(height: number, count: number) {
    this.#state = { height, count };
    if (existsSync(this.#file('forget'))) return { height, hash: hashOf(count) };
    writeFileSync(this.#file('next'), JSON.stringify(this.#state));
    renameSync(this.#file('next'), this.#file('state'));
    return { height, hash: hashOf(count) };
  }
}
