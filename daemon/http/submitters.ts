// One submitter for each token, and one for requests without a token. So a bundle never mixes the transactions of two tokens.

import { type ClientSigner, clientSigner } from '../../keys/client-key.ts';
import { type Bearer, TOKENS_MAX } from '../access/tokens.ts';
import { PoolShares } from '../gateway/pool-shares.ts';
import type { ReceiptTracker } from '../gateway/receipt-tracker.ts';
import type { ReplicaPort } from '../ports.ts';
import { SHARE_FACTOR } from './limits.ts';
import { Submitter } from './submitter.ts';

/** Bytes of the requests that wait for a bundle. The limit on open requests bounds their number. */
const queuedBytesMax = 16 << 20;

interface Parts {
  readonly replica: ReplicaPort;
  readonly tracker: ReceiptTracker;
  /** Signs for requests without a token. */
  readonly signer: ClientSigner;
}

export class Submitters {
  readonly #parts: Parts;
  readonly #shares = new PoolShares(queuedBytesMax, SHARE_FACTOR);
  /** By client key, least recently used first. */
  readonly #all = new Map<string, Submitter>();
  #draining = false;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** [AUTH-4] */
  of(bearer: Bearer | null): Submitter {
    const key = bearer?.clientKey ?? '';
    const submitter = this.#all.get(key) ?? this.#create(bearer);
    this.#all.delete(key);
    // A submitter that is dropped here still finishes its requests.
    const [oldest = ''] = this.#all.keys();
    if (this.#all.size > TOKENS_MAX) this.#all.delete(oldest);
    this.#all.set(key, submitter);
    return submitter;
  }

  #create(bearer: Bearer | null): Submitter {
    const { replica, tracker } = this.#parts;
    const signer = bearer === null ? this.#parts.signer : clientSigner(bearer.secret(), replica.genesis.chainId);
    const submitter = new Submitter({ replica, tracker, signer, shares: this.#shares });
    if (this.#draining) submitter.drain();
    return submitter;
  }

  drain(): void {
    this.#draining = true;
    for (const submitter of this.#all.values()) submitter.drain();
  }

  handOver(): void {
    this.#draining = true;
    for (const submitter of this.#all.values()) submitter.handOver();
  }
}
