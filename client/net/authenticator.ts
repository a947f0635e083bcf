// The client's end of one connection: chooses the key to prove, runs the handshake, and signs each query
// (docs/reference/wire.md, "Binding"). It has no socket and no timer; its two users add those.
// A signed query is bound to its connection, so a node cannot replay the query elsewhere. The client's real key is used
// only if the connection has a TLS binding or an expected node key. Otherwise a temporary key takes its place.
//
// The problem: readers keep dialling the hosts of former members, and such a host must not read a permissioned chain by
// passing a handshake on (AUTH-9 to AUTH-11).
//   - Under Node, a client uses the members' TLS on every chain, because it cannot know that a chain is still open. The
//     price is a costlier handshake, and that a proxy for plain WebSockets cannot serve these clients.
//   - A browser cannot read its TLS exporter, so it signs the session and a number into each query. The number is
//     needed because a relay can keep a connection open after the reader has left. Answers are not encrypted a second
//     time: that would be a transport protocol of our own, and `wss://` does the job.
//   - Without bound TLS a client must know its node's key. Otherwise a source could pass everything on to a member, and
//     read the answers.
//   - The hello names the binding, and the transcript covers the hello, so nobody can downgrade a connection. A small
//     client may still bind nothing, and submit or read an open chain.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { type ClientSigner, clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { hasNotices } from '../../protocol/base/versions.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { ClientMessage } from '../../protocol/wire/client-messages.ts';
import { encodeFrame, encodePayload, type Frame } from '../../protocol/wire/codec.ts';
import { Handshake, type HandshakeMessage, type HandshakeStep } from '../../protocol/wire/handshake.ts';
import { ConnectionKeys } from '../../protocol/wire/rekey.ts';
import { createQueryBinder, type SignedPart } from '../../protocol/wire/signed-part.ts';
import { randomBytes } from '../runtime.ts';

export interface ClientAuthenticatorOptions {
  readonly crypto: Crypto;
  /** The latest epoch that the client knows. */
  readonly document: EpochDocument;
  /** The client's key. If absent, the connection uses a temporary key, which may read only what is public. */
  readonly signer: ClientSigner | undefined;
  /** The key of the node that the client means. Null accepts any node. */
  readonly expected: Bytes | null;
  /** The TLS exporter of the socket, if the socket has one. */
  readonly binding: Bytes | null;
  readonly send: (frame: Bytes) => void;
}

export type Query = Exclude<ClientMessage, { kind: 'submit' }>;

export class ClientAuthenticator {
  /** Null until the handshake has succeeded. */
  keys: ConnectionKeys | null = null;
  readonly #options: ClientAuthenticatorOptions;
  readonly #signer: ClientSigner;
  readonly #handshake: Handshake;
  readonly #identity;
  #signedPart: SignedPart = (payload) => payload;

  constructor(options: ClientAuthenticatorOptions) {
    const { crypto, document, expected, binding } = options;
    const { chainId, epoch } = document;

    // [AUTH-10] Without TLS or an expected key,
    // the dialled host could pass the whole connection on to another node, and read along.
    const signer = binding !== null || expected !== null ? options.signer : undefined;
    this.#options = options;
    this.#signer = signer ?? clientSigner(SecretKey.generate(), chainId);

    this.#identity = { crypto, chainId, epoch, side: 'initiator', key: this.#signer.publicKey } as const;
    this.#handshake = new Handshake({
      ...this.#identity,
      members: null,
      role: 'client',
      nonce: randomBytes(32),
      expected,
      binding,
      bindsQueries: true,
      passes: this.#signer.passes,
    });

    for (const message of this.#handshake.start()) this.send(message);
  }

  /** Takes a frame of the handshake, and sends the answer. */
  onHandshakeFrame(frame: Frame): HandshakeStep {
    const step = this.#handshake.receive(frame);
    if ('refused' in step) return step;

    for (const message of step.send) this.send(message);
    if (step.peer !== null) {
      this.keys = new ConnectionKeys(this.#identity, step.peer);
      this.#signedPart = createQueryBinder(step.peer);

      // [AUTH-25] The sponsor's node may have stopped before it could announce this reader.
      const { notices = [] } = this.#signer;
      if (notices.length > 0 && hasNotices(step.peer.build)) this.send({ kind: 'notices', notices });
    }
    return step;
  }

  send(message: Query | HandshakeMessage): void {
    const payload = encodePayload(message);
    const signature = this.#signer.signStatement(message.kind, this.#signedPart(payload));
    this.#options.send(encodeFrame({ kind: message.kind, payload, sender: this.#signer.publicKey, signature }));
  }
}
