// Keeps one submitter for each token, and one for requests without a token. Each token has its own client key, so a
// bundle never mixes the transactions of two tokens. The chain can therefore grant and revoke each token's key
// separately.
//
// A token's submitter is made at the token's first request, because its key cannot be derived without the token.

import { clientSigner } from '../../keys/client-key.ts';
import { type Bearer, TOKENS_MAX } from '../access/tokens.ts';
import { Submitter, type SubmitterParts } from './submitter.ts';

export class Submitters {
  readonly #parts: SubmitterParts;
  /** By client key, least recently used first. */
  readonly #all = new Map<string, Submitter>();
  #draining = false;

  /** `parts.signer` signs for requests without a token. */
  constructor(parts: SubmitterParts) {
    this.#parts = parts;
  }

  /**
   * Returns the submitter that signs with this token's key. For null, returns the one for requests without a
   * token.
   */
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
    const { replica } = this.#parts;
    const signer = bearer === null ? this.#parts.signer : clientSigner(bearer.secret(), replica.genesis.chainId);
    const submitter = new Submitter({ ...this.#parts, signer });
    if (this.#draining) submitter.drain();
    return submitter;
  }

  drain(): void {
    this.#draining = true;
    for (const submitter of this.#all.values()) submitter.drain();
  }

  leaveEpoch(): void {
    this.#draining = true;
    for (const submitter of this.#all.values()) submitter.leaveEpoch();
  }
}
