// Remembers why this replica refused the most recent bundles. The core forgets what it refuses, but `synod why` is
// asked afterwards (http/why.ts).
//
// The record is only for diagnosis. It is bounded, lives in memory, and never decides about a bundle that comes again.

import { asMillis, type Hash, type Millis } from '../../protocol/base/types.ts';
import type { AdmissionCode } from '../../protocol/chain/bundle.ts';
import type { ReplicaPort } from '../ports.ts';
import { hostTime } from '../shared/quorum-clock.ts';

/** The newest ones are kept. */
const REFUSED_MAX = 4_096;

export interface RefusedBundle {
  readonly code: AdmissionCode;
  readonly at: Millis;
}

export class RecentRefusals {
  readonly #refusals = new Map<string, RefusedBundle>();
  readonly #unsubscribe: () => void;

  constructor(replica: Pick<ReplicaPort, 'subscribe'>) {
    this.#unsubscribe = replica.subscribe({
      onAdmission: (digest, code) => {
        // An observer has given the bundle up, which is no refusal by a replica.
        if (code === 'busy' || code === 'app-refused') return;
        if (code !== 'pooled' && code !== 'known') this.#recordRefusal(digest, { code, at: asMillis(hostTime()) });
        // The bundle may have been refused earlier, but is accepted now.
        else if (this.#refusals.size > 0) this.#refusals.delete(toMapKey(digest));
      },
    });
  }

  find(digest: Hash): RefusedBundle | null {
    return this.#refusals.get(toMapKey(digest)) ?? null;
  }

  close(): void {
    this.#unsubscribe();
  }

  #recordRefusal(digest: Hash, refusal: RefusedBundle): void {
    const key = toMapKey(digest);
    this.#refusals.delete(key);
    this.#refusals.set(key, refusal);

    if (this.#refusals.size <= REFUSED_MAX) return;
    const oldest = this.#refusals.keys().next().value;
    if (oldest !== undefined) this.#refusals.delete(oldest);
  }
}

/** A latin-1 string costs half of hex. */
const toMapKey = (digest: Hash): string =>
  Buffer.from(digest.buffer, digest.byteOffset, digest.length).toString('latin1');
