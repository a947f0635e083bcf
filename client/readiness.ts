// Decides when a new client knows enough to begin.

import type { Epoch } from '../protocol/base/types.ts';
import type { ReplicaConnection } from './net/replica-connection.ts';

/** How long to wait for the remaining replicas, if enough others have answered. */
const patienceMs = 1_000;

export class Readiness {
  readonly #patientUntil: number;

  constructor(connectTimeoutMs: number) {
    this.#patientUntil = performance.now() + Math.min(patienceMs, connectTimeoutMs / 2);
  }

  /**
   * [EPO-30] True if `needed` of these replicas have reported their heads. Also waits briefly for the others: they may know a later epoch,
   * in which the first answers prove nothing.
   */
  isReached(
    connections: readonly ReplicaConnection[],
    { epoch, needed }: { readonly epoch: Epoch; readonly needed: number },
  ): boolean {
    const heard = connections.filter(({ claim }) => claim !== null && claim.epoch <= epoch);
    const settled = connections.filter((connection) => heard.includes(connection) || connection.lastCode !== null);
    return heard.length >= needed && (settled.length === connections.length || performance.now() >= this.#patientUntil);
  }
}
