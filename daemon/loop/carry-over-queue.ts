// The carry-over queue: bundles that waited when an epoch ended, on their way into the mempool of the
// next epoch (EPO-15). Each bundle is checked against the new epoch. If it is no longer valid, its client is told.
//
// A change from crash-fault mode to PBFT must check all signatures (CFT-W-2). For a full mempool that takes a second,
// so the work is spread over turns of the event loop, and the new replica works in between. Until the queue is empty,
// new bundles line up behind it, so that no bundle overtakes an earlier one of its session.

import type { Protocol } from '../../protocol/base/modes.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { type EpochTransition, survivesEpochChange } from '../../protocol/engine/begin-epoch.ts';
import { LOOP_LIMITS } from './limits.ts';

export interface CarryOverParts {
  /** Tells the clients that wait for a bundle that it was dropped. */
  readonly refuse: (digest: Hash, code: 'bundle-invalid' | 'mempool-full') => void;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  /** Calls `run` once, after the replica has had the chance to take a turn. */
  readonly defer: (run: () => void) => void;
}

/** The next epoch and its replica. */
export interface Destination extends Pick<EpochTransition, 'to' | 'crypto'> {
  /** Returns false if it has no room. */
  readonly submit: (bundle: SignedBundle) => boolean;
}

export class CarryOverQueue {
  readonly #parts: CarryOverParts;
  /** `from` is the protocol under which the bundle was admitted. */
  #waiting: { readonly bundle: SignedBundle; readonly from: Protocol }[] = [];
  #bytes = 0;
  /** The newest destination. A deferred turn for an earlier one does nothing. */
  #destination: Destination | null = null;

  constructor(parts: CarryOverParts) {
    this.#parts = parts;
  }

  /** Takes the first turn at once. Bundles that still wait from an earlier epoch also go to the new destination. */
  begin(bundles: readonly SignedBundle[], from: Protocol, destination: Destination): void {
    for (const bundle of bundles) this.#enqueue(bundle, from);
    this.#destination = destination;
    this.#submitWaiting(destination);
  }

  /** True if new bundles must queue here, because they may follow a waiting bundle in their session. */
  get hasWaitingBundles(): boolean {
    return this.#waiting.length > 0;
  }

  /**
   * Puts a client's new bundle behind the others. Returns false if there is no room.
   * @param from the protocol of this epoch
   */
  tryEnqueue(bundle: SignedBundle, from: Protocol): boolean {
    if (this.#waiting.length >= LOOP_LIMITS.bundlesMax || this.#bytes >= LOOP_LIMITS.bundleBytesMax) return false;
    this.#enqueue(bundle, from);
    return true;
  }

  #enqueue(bundle: SignedBundle, from: Protocol): void {
    this.#waiting.push({ bundle, from });
    this.#bytes += bundle.payload.length;
  }

  /** Submits as many waiting bundles as one turn has time and room for, and defers the rest. */
  #submitWaiting(destination: Destination): void {
    if (destination !== this.#destination) return;

    const { refuse, now, defer } = this.#parts;
    const began = now();
    let taken = 0;
    let submitted = 0;

    for (const { bundle, from } of this.#waiting) {
      const isOutOfTime = taken > 0 && now() - began > LOOP_LIMITS.turnMsMax;
      if (isOutOfTime) break;

      if (!survivesEpochChange(bundle, { from, ...destination })) {
        refuse(bundle.digest, 'bundle-invalid');
      } else if (destination.submit(bundle)) {
        submitted += 1;
      } else {
        // The replica's queue is full, and its own turn will make room. If it took no bundle at all, it is ending.
        if (submitted > 0) break;
        refuse(bundle.digest, 'mempool-full');
      }

      taken += 1;
      this.#bytes -= bundle.payload.length;
    }

    this.#waiting.splice(0, taken);
    if (this.hasWaitingBundles) defer(() => this.#submitWaiting(destination));
  }
}
