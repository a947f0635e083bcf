// Decides whose frame the gateway handles next. Each connection with waiting frames is a worker, and the workers run
// round-robin, one step each. So a client with a thousand waiting frames delays another client by only one step.
//
// A run ends when its time slice is used up, and goes on in the next turn of the event loop. The votes of peers are
// read in between. This queue counts steps, not their cost: access/budget.ts stops a client whose steps are expensive.
//
// The node has two other fair queues, for other kinds of cost. uplink-queue.ts counts bytes, and
// hosting/execution/fair-queue.ts counts weighted time that is known only afterwards.
// Neither rule suits frames: they are the most frequent work, and
// with 4,096 busy connections those rules took 1.6 us and 31 us to choose one, against 0.1 us here.

export interface Worker {
  /** Does one small piece of work. Returns true if there is more. Never throws. */
  handleNextFrame(): boolean;
}

export class RoundRobin {
  readonly #turnMsMax: number;
  readonly #now: () => number;
  /** In the order in which they run. Each worker appears at most once, so connectionsMax bounds the size. */
  readonly #workers = new Set<Worker>();
  #scheduled = false;

  constructor(options: { readonly turnMsMax: number; readonly now: () => number }) {
    this.#turnMsMax = options.turnMsMax;
    this.#now = options.now;
  }

  add(worker: Worker): void {
    this.#workers.add(worker);
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.#runTimeSlice());
  }

  remove(worker: Worker): void {
    this.#workers.delete(worker);
  }

  #runTimeSlice(): void {
    this.#scheduled = false;
    const until = this.#now() + this.#turnMsMax;

    // A set iterates in insertion order, and includes entries that are added meanwhile.
    for (const worker of this.#workers) {
      this.#workers.delete(worker);
      if (worker.handleNextFrame()) this.#workers.add(worker);
      if (this.#now() >= until) break;
    }

    if (this.#workers.size === 0) return;
    this.#scheduled = true;
    setImmediate(() => this.#runTimeSlice());
  }
}
