// Clients that submit continuously while a test changes the network.
// At the end their receipts are compared with the chain.

import type { Client, Receipt } from '../../../client/index.ts';

/** The prefix that separates these transactions from those of other clients. */
const WORD = 'transaction ';
const loopsMax = 4;
const pauseMsMin = 60;
const pauseMsMax = 400;

export class SteadyLoad {
  /** By transaction. */
  readonly receipts = new Map<string, Receipt>();
  readonly #ended: Promise<unknown>;
  #sent = 0;
  #goesOn = true;
  /** All loops but the first wait for this. */
  #lull: Promise<unknown> = Promise.resolve();

  constructor(clients: readonly Client[]) {
    this.#ended = Promise.all(
      Array.from({ length: loopsMax }, (_, i) => this.#submit(clients[i % clients.length]!, i === 0)),
    );
    // Avoids an unhandled rejection if the test ends early.
    this.#ended.catch(() => undefined);
  }

  /**
   * Keeps only one loop running until `work` ends. Use it for offline commands:
   * full load would only take their processor time.
   */
  lightDuring<T>(work: Promise<T>): Promise<T> {
    this.#lull = work.catch(() => undefined);
    return work;
  }

  async #submit(client: Client, isFirst: boolean): Promise<void> {
    while (this.#goesOn) {
      const text = `${WORD}${++this.#sent}`;
      const since = performance.now();
      this.receipts.set(text, await client.submit(Buffer.from(text)));
      // On a slow machine the load leaves time for the commands of the test.
      const pauseMs = Math.min(pauseMsMax, pauseMsMin + 4 * (performance.now() - since));
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      if (!isFirst) await this.#lull;
    }
  }

  /** The highest height in any receipt. */
  get height(): number {
    return Math.max(...[...this.receipts.values()].map(({ height }) => height));
  }

  /** Resolves when all transactions are acknowledged. @throws if a client was refused */
  async end(): Promise<void> {
    this.#goesOn = false;
    await this.#ended;
  }

  /**
   * Call after `end`. Returns the faults up to the last receipt:
   * transactions that are lost, duplicated, or not at their receipt's position.
   */
  async wrongs(reader: Client): Promise<string[]> {
    const wrongs: string[] = [];
    const found = new Map<string, number>();
    for await (const { header, bundles } of reader.follow({ from: 1, to: this.height }))
      for (const { transactions } of bundles ?? [])
        for (const transaction of transactions) {
          const text = Buffer.from(transaction).toString();
          if (!text.startsWith(WORD)) continue;
          if (found.has(text)) wrongs.push(`${text} stands twice`);
          found.set(text, header.height);
        }
    for (const [text, { height }] of this.receipts)
      if (found.get(text) !== height)
        wrongs.push(`${text}: at ${height} by its receipt, at ${found.get(text)} by the chain`);
    if (this.receipts.size !== this.#sent) wrongs.push(`${this.#sent} sent, ${this.receipts.size} acknowledged`);
    return wrongs;
  }
}
