// Tells each end of a connection between members in which epoch the other end is (docs/reference/wire.md, "Another
// epoch"). protocol/epoch/history.ts explains why the number alone is not enough.
//
// The hellos name the first epochs. A connection outlives an epoch, so each end then sends a `new-epoch` before its
// first frame of a later one. That frame covers the connection's id, and epochs must rise, so it is valid only once.
// A peer may name no hash in its hello. It then gets no `new-epoch`, and its epoch stays unknown.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Epoch, Hash } from '../base/types.ts';
import { type Frame, frameSigningBytes } from './frame.ts';
import { decodeHandshakePayload, type HandshakeOptions, type NewEpoch, type RemoteEnd } from './handshake.ts';
import { isRefusal, type WireRefusal } from './refusal.ts';

export type NewEpochCode = WireRefusal['refused'] | 'new-epoch-order' | 'new-epoch-session' | 'new-epoch-signature';

type AnnouncedEpoch = Pick<NewEpoch, 'epoch' | 'hash'>;

export class ConnectionEpochs {
  readonly #options: Pick<HandshakeOptions, 'crypto' | 'chainId'>;
  readonly #session: Hash;
  /** The last epoch that this end has named. */
  #own: Epoch;
  #peer: AnnouncedEpoch | undefined;

  constructor(
    options: Pick<HandshakeOptions, 'crypto' | 'chainId' | 'epoch'>,
    { epoch, epochHash, session }: RemoteEnd,
  ) {
    this.#options = options;
    this.#session = session;
    this.#own = options.epoch;
    this.#peer = epochHash && { epoch, hash: epochHash };
  }

  /** The epoch in which the other end sends its next frame. Undefined if it names no hash. */
  get peer(): AnnouncedEpoch | undefined {
    return this.#peer;
  }

  /** [WIRE-55] Returns the message to send before any frame of this epoch. Null if the other end needs none. */
  changeOwnEpoch({ epoch, hash }: AnnouncedEpoch): NewEpoch | null {
    if (this.#peer === undefined || epoch === this.#own) return null;
    this.#own = epoch;
    return { kind: 'new-epoch', epoch, hash, session: this.#session };
  }

  /**
   * [WIRE-55] Accepts the other end's next epoch. A refusal changes nothing.
   * @param peerKey the key that the other end has proved last
   */
  receive({ payload, signature }: Frame, peerKey: Bytes): { readonly refused: NewEpochCode } | null {
    const { crypto, chainId } = this.#options;
    const message = decodeHandshakePayload('new-epoch', payload);
    if (isRefusal(message)) return { refused: message.refused };

    const isLater = message.kind === 'new-epoch' && this.#peer !== undefined && message.epoch > this.#peer.epoch;
    if (!isLater) return { refused: 'new-epoch-order' };
    if (!equalBytes(message.session, this.#session)) return { refused: 'new-epoch-session' };
    if (!crypto.verify(peerKey, frameSigningBytes(chainId, 'new-epoch', payload), signature))
      return { refused: 'new-epoch-signature' };

    this.#peer = { epoch: message.epoch, hash: message.hash };
    return null;
  }
}
