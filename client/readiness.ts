// When a new client knows enough to begin.

import type { Epoch } from '../protocol/base/types.ts';
import type { ReplicaConnection } from './replica-connection.ts';

/** How long those are waited for who have not answered, when enough others have. */
const patienceMs = 1_000;

export class Readiness {
  readonly #patientUntil: number;

  constructor(connectTimeoutMs: number) {
    this.#patientUntil = performance.now() + Math.min(patienceMs, connectTimeoutMs / 2);
  }

  /**
   * [EPO-30] Whether `needed` of these links have told their heads. The others may know of a later epoch, in which the first ones prove nothing: they are waited
   * for, too, but only for a while.
   */
  isReached(
    links: readonly ReplicaConnection[],
    { epoch, needed }: { readonly epoch: Epoch; readonly needed: number },
  ): boolean {
    const heard = links.filter(({ claim }) => claim !== null && claim.epoch <= epoch);
    const settled = links.filter((link) => heard.includes(link) || link.lastCode !== null);
    return heard.length >= needed && (settled.length === links.length || performance.now() >= this.#patientUntil);
  }
}
