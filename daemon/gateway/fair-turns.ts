// Decides whose frame the gateway handles next. Each connection with waiting frames is a worker, and the workers run
// round-robin, one step each. So a client with a thousand waiting frames delays another client by only one step.
//
// A run ends when its time slice is used up, and goes on in the next turn of the event loop. The votes of peers are
// read in between. This queue counts steps, not their cost: access/budget.ts stops a client whose steps are expensive.

export interface Worker {
  /** Does one small piece of work. Returns true if there is more. Never throws. */
  step(): boolean;
}

export class FairTurns {
  readonly #turnMsMax: number;
  readonly #now: () => number;
  /** In the order of their turns. Each worker appears at most once, so connectionsMax bounds the size. */
  readonly #rotation = new Set<Worker>();
  #scheduled = false;

  constructor(options: { readonly turnMsMax: number; readonly now: () => number }) {
    this.#turnMsMax = options.turnMsMax;
    this.#now = options.now;
  }

  add(worker: Worker): void {
    this.#rotation.add(worker);
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.#run());
  }

  remove(worker: Worker): void {
    this.#rotation.delete(worker);
  }

  #run(): void {
    this.#scheduled = false;
    const until = this.#now() + this.#turnMsMax;
    // A set iterates in insertion order, and includes entries that are added meanwhile.
    for (const worker of this.#rotation) {
      this.#rotation.delete(worker);
      if (worker.step()) this.#rotation.add(worker);
      if (this.#now() >= until) break;
    }
    if (this.#rotation.size === 0) return;
    this.#scheduled = true;
    setImmediate(() => this.#run());
  }
}
