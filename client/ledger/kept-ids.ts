// Tells a sender which ids a ledger keeps for ever. safe-repeat.ts explains why the answer must come from a state that
// is not older than the payment's start. Payments share their start for half a minute, so they share one read too.

import type { KeptIds } from './id-bucket.ts';

export interface ProvenKeptIds {
  /** Undefined if the state does not say that any are kept for ever. */
  readonly kept: KeptIds | undefined;
  /** The time of the state. */
  readonly time: number;
}

export class KeptIdsCache {
  readonly #fetch: () => Promise<ProvenKeptIds>;
  #cached: ProvenKeptIds | undefined;
  #pendingFetch: Promise<ProvenKeptIds> | undefined;

  /** @param fetch reads a state that is not older than any that the client has seen before the call */
  constructor(fetch: () => Promise<ProvenKeptIds>) {
    this.#fetch = fetch;
  }

  /** [FATE-13] Returns the kept ids of a state whose time is at least this proved block time. Rejects if `fetch` does. */
  async keptSince(start: number): Promise<KeptIds | undefined> {
    // A read that was under way at the call may be too old. The next one is not.
    const isRecent = (): boolean => this.#cached !== undefined && this.#cached.time >= start;
    for (let left = 2; left > 0 && !isRecent(); left--) {
      this.#pendingFetch ??= this.#fetch().finally(() => (this.#pendingFetch = undefined));
      this.#cached = await this.#pendingFetch;
    }
    return isRecent() ? this.#cached?.kept : undefined;
  }

  invalidate(): void {
    this.#cached = undefined;
  }
}
