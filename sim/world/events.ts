// The events and refusals that the cores of a cluster report.

import type { ReplicaId } from '../../protocol/base/types.ts';

export class ClusterEvent {
  readonly at: ReplicaId;
  /** Milliseconds from the start. */
  readonly time: number;
  readonly type: string;
  readonly #fields: object;

  constructor(at: ReplicaId, time: number, type: string, fields: object) {
    this.at = at;
    this.time = time;
    this.type = type;
    this.#fields = fields;
  }

  /** The fields as JSON, built on demand. */
  get detail(): string {
    return JSON.stringify(this.#fields);
  }
}

/** A message that one replica refused from another. */
export interface ClusterRefusal {
  readonly at: ReplicaId;
  readonly from: ReplicaId;
  readonly code: string;
  readonly kind: string;
}
