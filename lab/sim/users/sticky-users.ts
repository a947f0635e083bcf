// Users who each stay with one node, as a ledger does with the node on its host. T is the view timeout.
//
// The patient clients (clients.ts) retry at random nodes, so another node makes up for one that serves nobody. These
// users retry only at their own node, and are served only when that node has decided their bundle or has answered their
// read.

import { toHex } from '../../../crypto/bytes.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Cluster } from '../world/cluster.ts';
import { Courier } from './courier.ts';

/** One user's write or read. */
export interface UserRequest {
  readonly node: number;
  readonly since: number;
  isServed: boolean;
}

/** A user repeats a request after this many T. */
const RETRY_TIMEOUTS = 2;
/** Above the sessions of the other users of the same key. */
const FIRST_SESSION = 2 ** 32;

export class StickyUsers {
  readonly #cluster: Cluster;
  readonly #courier: Courier;
  readonly #writes = new Map<UserRequest, { bundle: SignedBundle; readonly onServed: (() => void) | undefined }>();
  /** By the number of the read. */
  readonly #reads = new Map<number, UserRequest>();

  /** On a permissioned chain, the key needs a grant. */
  constructor(cluster: Cluster, key: SimulationKey) {
    this.#cluster = cluster;
    this.#courier = new Courier(cluster, key, FIRST_SESSION);
    cluster.stepTaps.push((_, { deliver, reads }) => {
      // The cluster records a step's decisions only after this tap.
      if (deliver.length > 0) cluster.after(0, () => this.#settleWrites());
      for (const answer of reads) {
        const request = this.#reads.get(answer.id);
        if (request !== undefined && 'height' in answer) request.isServed = true;
      }
    });
  }

  /** Submits one transaction of this size at the node, until the node has decided it. */
  write(node: number, bytes = 8, onServed?: () => void): UserRequest {
    const sign = () => this.#courier.wrap(new Uint8Array(bytes));
    const request = { node, since: this.#cluster.now, isServed: false };
    const write = { bundle: sign(), onServed };
    this.#writes.set(request, write);

    this.#repeat(request, () => {
      const hasExpired =
        write.bundle.validUntil <= this.#cluster.chain.size && this.#heightOf(write.bundle) === undefined;
      if (hasExpired) write.bundle = sign();
      this.#cluster.submit(node, write.bundle);
    });
    return request;
  }

  /** Submits one transaction at the node, for a user who then leaves. */
  writeOnce(node: number): void {
    this.#cluster.submit(node, this.#courier.wrap(new Uint8Array(8)));
  }

  /** In crash-fault mode: asks the node for a read point, until the node gives one. */
  read(node: number): UserRequest {
    const request = { node, since: this.#cluster.now, isServed: false };
    this.#repeat(request, () => {
      const id = this.#cluster.checks.history.begin();
      this.#reads.set(id, request);
      this.#cluster.nodes[node]!.input({ type: 'read', id });
    });
    return request;
  }

  #repeat(request: UserRequest, send: () => void): void {
    // A node that installs a checkpoint delivers no block.
    this.#settleWrites();
    if (request.isServed) return;

    send();
    const { viewTimeoutMs } = this.#cluster.latestEpoch.parameters;
    this.#cluster.after(RETRY_TIMEOUTS * viewTimeoutMs, () => this.#repeat(request, send));
  }

  #settleWrites(): void {
    for (const [request, { bundle, onServed }] of this.#writes) {
      if ((this.#heightOf(bundle) ?? Infinity) > this.#cluster.height(request.node)) continue;
      this.#writes.delete(request);
      request.isServed = true;
      onServed?.();
    }
  }

  #heightOf({ digest }: SignedBundle): number | undefined {
    return this.#cluster.positionOf(toHex(digest));
  }
}
