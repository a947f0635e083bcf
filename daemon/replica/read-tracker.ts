// Tracks the callers that wait for a read point. The core always answers in bounded time (CFT-RP-4), unless it stops.

import type { ReadAnswer } from '../../protocol/core.ts';
import type { ReadPoint } from '../ports.ts';

export class ReadTracker {
  readonly #waiting = new Map<number, (point: ReadPoint) => void>();
  #asked = 0;
  #closed = false;

  /** @param give hands the read to the core */
  ask(give: (id: number) => void): Promise<ReadPoint> {
    if (this.#closed) return Promise.resolve({ refused: 'read-unconfirmed' });
    this.#asked += 1;
    const id = this.#asked;
    return new Promise((resolve) => {
      this.#waiting.set(id, resolve);
      give(id);
    });
  }

  answered(answers: readonly ReadAnswer[]): void {
    for (const { id, ...point } of answers) {
      this.#waiting.get(id)?.(point);
      this.#waiting.delete(id);
    }
  }

  /** [EPO-12] Refuses all reads, because the core has stopped. Callers can retry with the next core. */
  close(): void {
    this.#closed = true;
    for (const resolve of this.#waiting.values()) resolve({ refused: 'read-unconfirmed' });
    this.#waiting.clear();
  }
}
