// Lets a connection survive a change of a replica's key, so that an epoch change needs no new handshake
// (docs/reference/wire.md, "Another key"; attack A27 in docs/explain/adversary.md).
//
// The end whose key changes sends a `rekey`, signed with the new key. Its transcript covers the connection's id, the
// direction, the epoch, and the old and the new key. So it is invalid on any other connection. Epochs must rise, so it
// is also valid only once.
//
// A rekey proves that the sender holds the key, not that it is a member: the epoch documents decide that (EPO-23).

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { LayoutWriter } from '../base/layout.ts';
import { asHash, type Epoch, type Hash } from '../base/types.ts';
import { type Frame, frameSigningBytes } from './frame.ts';
import { decodeHandshakePayload, type HandshakeOptions, type Rekey, type RemoteEnd, sessionTag } from './handshake.ts';
import { isRefusal, type WireRefusal } from './refusal.ts';

/** 3 if the initiator of the handshake changes its key, 4 if the responder does. */
export type RekeyDirection = 3 | 4;

export interface RekeyTranscript {
  readonly chainId: Hash;
  /** The first epoch in which the sender uses the new key. */
  readonly epoch: Epoch;
  /** The key by which the receiver knows the sender on this connection. */
  readonly oldKey: Bytes;
  readonly newKey: Bytes;
  /** The connection's id: the transcript of the initiator's auth. */
  readonly session: Hash;
}

/** [WIRE-38] Returns the hash that a rekey of this direction carries. The hash covers 153 bytes. */
export function rekeyTranscript(sha256: Crypto['sha256'], direction: RekeyDirection, t: RekeyTranscript): Hash {
  return asHash(
    sha256(
      new LayoutWriter(16 + 32 + 1 + 8 + 3 * 32)
        .bytes(sessionTag, 16)
        .bytes(t.chainId, 32)
        .u8(direction)
        .u64(t.epoch)
        .bytes(t.oldKey, 32)
        .bytes(t.newKey, 32)
        .bytes(t.session, 32)
        .done(),
    ),
  );
}

export type RekeyCode =
  WireRefusal['refused'] | 'rekey-kind' | 'rekey-key' | 'rekey-epoch' | 'rekey-transcript' | 'rekey-signature';

/** One end as the other one knows it. */
export interface SessionEnd {
  readonly key: Bytes;
  /** As of its hello, or of its last rekey. */
  readonly epoch: Epoch;
}

/** This side's options at the time of the handshake. */
export type SessionOptions = Pick<HandshakeOptions, 'crypto' | 'chainId' | 'side' | 'key' | 'epoch'>;

export class ConnectionKeys {
  readonly #options: SessionOptions;
  readonly #id: Hash;
  #own: SessionEnd;
  #peer: SessionEnd;

  constructor(options: SessionOptions, { key, epoch, session }: RemoteEnd) {
    this.#options = options;
    this.#id = session;
    this.#own = { key: options.key, epoch: options.epoch };
    this.#peer = { key, epoch };
  }

  /** The key and epoch that the other end proved last. */
  get peer(): SessionEnd {
    return this.#peer;
  }

  /**
   * Returns the rekey to sign with the new key, and to send before any other use of that key.
   * Null if the key is unchanged.
   */
  changeOwnKey({ key, epoch }: SessionEnd): Rekey | null {
    if (equalBytes(key, this.#own.key)) return null;
    const oldKey = this.#own.key;
    this.#own = { key, epoch };
    return {
      kind: 'rekey',
      epoch,
      transcript: this.#transcriptHash(this.#directionOf('own'), { epoch, oldKey, newKey: key }),
    };
  }

  /**
   * [EPO-23] [WIRE-38] Accepts the other end's new key, which applies to all its later frames.
   * A refusal changes nothing.
   */
  receive({ kind, payload, sender, signature }: Frame): { readonly refused: RekeyCode } | null {
    const { crypto, chainId } = this.#options;
    if (kind !== 'rekey') return { refused: 'rekey-kind' };
    const message = decodeHandshakePayload(kind, payload);
    if (isRefusal(message)) return { refused: message.refused };
    if (message.kind !== 'rekey') return { refused: 'rekey-kind' };

    const { epoch, transcript } = message;
    if (equalBytes(sender, this.#peer.key) || equalBytes(sender, this.#own.key)) return { refused: 'rekey-key' };
    // Epochs must increase, so that no rekey can be replayed, even if an old key returns.
    if (epoch <= this.#peer.epoch) return { refused: 'rekey-epoch' };

    const expected = this.#transcriptHash(this.#directionOf('peer'), { epoch, oldKey: this.#peer.key, newKey: sender });
    if (!equalBytes(transcript, expected)) return { refused: 'rekey-transcript' };
    if (!crypto.verify(sender, frameSigningBytes(chainId, kind, payload), signature))
      return { refused: 'rekey-signature' };

    this.#peer = { key: new Uint8Array(sender), epoch }; // a copy, because the key outlives the frame
    return null;
  }

  #directionOf(speaker: 'own' | 'peer'): RekeyDirection {
    return (this.#options.side === 'initiator') === (speaker === 'own') ? 3 : 4;
  }

  #transcriptHash(direction: RekeyDirection, change: Omit<RekeyTranscript, 'chainId' | 'session'>): Hash {
    const { crypto, chainId } = this.#options;
    return rekeyTranscript(crypto.sha256, direction, { ...change, chainId, session: this.#id });
  }
}
