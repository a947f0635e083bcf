// The HTTP requests that wait for a bundle of one submitter (submitter.ts). This is a fair queue: addresses
// get equal bytes of the bundles, by deficit round robin. The connections of one address take turns too.
//
// The queue also measures how fast it moves while it is not empty. From that rate, `estimateWaitMs` estimates how long
// a new request would wait. So the submitter can refuse a request at once, instead of letting it time out.

import { FairSubmissionQueue } from '../access/scheduling.ts';
import type { AddressQuota } from '../gateway/address-quota.ts';
import { DeficitRoundRobin } from '../gateway/uplink-queue.ts';
import type { Submission } from './submission.ts';

/**
 * The queue's rate is known after this time without a gap.
 * Older measurements lose half of their weight in the same time.
 */
const MEASURED_MS = 2_000;

/** Each transaction is an object of its own, which takes about this much memory beside its bytes. */
const TRANSACTION_OBJECT_BYTES = 256;

/** Returns a request's memory in bytes. */
const memoryBytesOf = ({ bundleBytes, transactions }: Submission): number =>
  bundleBytes + TRANSACTION_OBJECT_BYTES * transactions.length;

export interface QueuedRequest extends Submission {
  readonly address: string;
  readonly connection?: object | undefined;
}

export class RequestQueue<Request extends QueuedRequest> {
  /** The sum of `bundleBytes`. */
  bytes = 0;
  /** The number of requests. */
  size = 0;
  /** By address. None is empty. */
  readonly #queues = new Map<string, { readonly requests: FairSubmissionQueue<Request>; bytes: number }>();
  readonly #addresses = new DeficitRoundRobin<string>();
  readonly #memoryQuota: AddressQuota;
  readonly #now: () => number;
  /** The bytes that were taken from `since` until `until`. The queue was never empty in that time. */
  #throughput = { bytes: 0, since: 0, until: 0 };

  /** `shares` counts the memory of each address. `now` is a monotonic clock in ms. */
  constructor(shares: AddressQuota, now: () => number) {
    this.#memoryQuota = shares;
    this.#now = now;
  }

  add(request: Request): void {
    const { address, bundleBytes } = request;
    if (this.bytes === 0) this.#throughput = { bytes: 0, since: this.#now(), until: 0 };

    const queue = this.#queues.get(address) ?? { requests: new FairSubmissionQueue<Request>(), bytes: 0 };
    this.#queues.set(address, queue);
    queue.requests.add(request, bundleBytes, request.connection);
    queue.bytes += bundleBytes;

    this.#addresses.charge(address, 0);
    this.#memoryQuota.adjustUsage(address, memoryBytesOf(request));
    this.bytes += bundleBytes;
    this.size += 1;
  }

  /** Returns false if the request is not queued. */
  delete(request: Request): boolean {
    const { address, bundleBytes } = request;
    const queue = this.#queues.get(address);
    if (queue?.requests.delete(request) !== true) return false;

    queue.bytes -= bundleBytes;
    if (queue.requests.first === undefined) {
      this.#queues.delete(address);
      this.#addresses.removeUnlessInDebt(address);
    }

    this.#memoryQuota.adjustUsage(address, -memoryBytesOf(request));
    this.bytes -= bundleBytes;
    this.size -= 1;
    return true;
  }

  /** [LINK-32] Removes and returns as many requests as fit into these limits, and at least one if any is queued. */
  takeBatch(bytesMax: number, transactionsMax: number): Request[] {
    const taken: Request[] = [];
    let bytes = 0;
    let transactions = 0;
    for (let request = this.#nextRequest(); request !== undefined; request = this.#nextRequest()) {
      transactions += request.transactions.length;
      const exceedsLimits = bytes + request.bundleBytes > bytesMax || transactions > transactionsMax;
      if (taken.length > 0 && exceedsLimits) break;

      bytes += request.bundleBytes;
      this.#addresses.charge(request.address, request.bundleBytes);
      this.delete(request);
      taken.push(request);
    }

    const before = this.#throughput;
    const until = this.#now();
    const weight = until - before.since > 2 * MEASURED_MS ? 1 / 2 : 1;
    this.#throughput = {
      bytes: weight * (before.bytes + bytes),
      since: until - weight * (until - before.since),
      until,
    };
    return taken;
  }

  #nextRequest(): Request | undefined {
    for (let address = this.#addresses.nextToServe(); address !== undefined; address = this.#addresses.nextToServe()) {
      const first = this.#queues.get(address)?.requests.first;
      if (first !== undefined) return first;
      this.#addresses.removeUnlessInDebt(address);
    }
    return undefined;
  }

  /** Returns how long a new request of this address would wait, in ms. Returns 0 while the rate is not known. */
  estimateWaitMs(address: string): number {
    const { bytes, since, until } = this.#throughput;
    if (until - since < MEASURED_MS) return 0;

    // Each other address sends at most as much as this one meanwhile.
    const ahead = Math.min(this.bytes, this.#queues.size * (this.#queues.get(address)?.bytes ?? 0));
    return (ahead * (until - since)) / bytes;
  }
}
