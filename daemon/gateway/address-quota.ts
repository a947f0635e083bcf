// Divides a fixed room among addresses. The gateway uses it for the mempool: the mempool's own quota is for each
// key, and keys cost nothing. The HTTP API uses it for open requests, for their bodies and for its queue of
// submissions.
//
// An address may take more only while it holds less than a multiple of the room that is still free. So the rule needs
// no count of the addresses, and the room fills only slowly as they become more. With factor 1, one flooding address
// gets half of the room, three get a quarter each, and a newcomer finds the last quarter free.
//
// `hasRoom` does not know the size of the next item, so an address can exceed its share by one item.

import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { MEMPOOL_LIMITS, memoryCostOf } from '../../protocol/engine/mempool-limits.ts';

/** The mempool also limits the number of bundles, so a small bundle counts as this many bytes. */
const BUNDLE_COST_MIN = MEMPOOL_LIMITS.mempoolCostMax / MEMPOOL_LIMITS.mempoolBundlesMax;
export const quotaCostOf = (bundle: SignedBundle): number => Math.max(BUNDLE_COST_MIN, memoryCostOf(bundle));

/**
 * An address may hold as much as is still free.
 * So one address gets half of the room, three get a quarter each, and a newcomer finds some.
 */
export class AddressQuota {
  /** By address, in the unit of the room. */
  readonly #usage = new Map<string, number>();
  readonly #factor: number;
  #free: number;

  /** An address may hold `factor` times the free room. */
  constructor(room: number, factor = 1) {
    this.#factor = factor;
    this.#free = room;
  }

  hasRoom(address: string): boolean {
    return (this.#usage.get(address) ?? 0) < this.#factor * this.#free;
  }

  /** Counts this much room against the address. A negative cost gives room back. */
  adjustUsage(address: string, cost: number): void {
    const held = (this.#usage.get(address) ?? 0) + cost;
    this.#free -= cost;
    if (held > 0) this.#usage.set(address, held);
    else this.#usage.delete(address);
  }
}
