// Keeps one submitter for each token, and one for requests without a token. Each token has its own client key, so a
// bundle never mixes the transactions of two tokens. The chain can therefore grant and revoke each token's key
// separately.
//
// A token's submitter is made at the token's first request, because its key cannot be derived without the token.

import { clientSigner } from '../../keys/client-key.ts';
import { TOKENS_MAX, type TokenHolder } from '../access/tokens.ts';
import { Submitter, type SubmitterParts } from './submitter.ts';

export class Submitters {
  readonly #parts: SubmitterParts;
  /** By client key, least recently used first. */
  readonly #byClientKey = new Map<string, Submitter>();
  #draining = false;

  /** `parts.signer` signs for requests without a token. */
  constructor(parts: SubmitterParts) {
    this.#parts = parts;
  }

  /**
   * Returns the submitter that signs with this token's key. For null, returns the one for requests without a
   * token.
   */
  forToken(bearer: TokenHolder | null): Submitter {
    const key = bearer?.clientKey ?? '';
    const submitter = this.#byClientKey.get(key) ?? this.#createSubmitter(bearer);
    this.#byClientKey.delete(key);

    // A submitter that is dropped here still finishes its requests.
    const [oldest = ''] = this.#byClientKey.keys();
    if (this.#byClientKey.size > TOKENS_MAX) this.#byClientKey.delete(oldest);
    this.#byClientKey.set(key, submitter);
    return submitter;
  }

  #createSubmitter(bearer: TokenHolder | null): Submitter {
    const { replica } = this.#parts;
    const signer =
      bearer === null ? this.#parts.signer : clientSigner(bearer.deriveSecretKey(), replica.genesis.chainId);
    const submitter = new Submitter({ ...this.#parts, signer });
    if (this.#draining) submitter.drain();
    return submitter;
  }

  drain(): void {
    this.#draining = true;
    for (const submitter of this.#byClientKey.values()) submitter.drain();
  }

  onEpochEnded(): void {
    this.#draining = true;
    for (const submitter of this.#byClientKey.values()) submitter.onEpochEnded();
  }
}
