// A short exchange with any node at one address, for data that carries its own proof. The node proves a key in the handshake, but any key
// is accepted.

import type { Bytes } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import type { ClientSigner } from '../keys/client-key.ts';
import type { Hash } from '../protocol/base/types.ts';
import type { Build } from '../protocol/base/versions.ts';
import type { EpochChain } from '../protocol/verify/verify.ts';
import type {
  GatewayMessage,
  QueryApp,
  QueryCheckpoint,
  QueryEpochs,
  QueryExplain,
  QueryState,
} from '../protocol/wire/client-messages.ts';
import {
  decodeFrame,
  decodePayload,
  encodeFrame,
  encodePayload,
  type Frame,
  isGatewayKind,
  isRefusal,
} from '../protocol/wire/codec.ts';
import { Handshake, type HandshakeMessage } from '../protocol/wire/handshake.ts';
import { randomBytes } from './runtime.ts';
import type { MessageSocket, OpenSocket } from './socket.ts';

export interface ConversationRequest {
  readonly url: string;
  readonly chainId: Hash;
  /** The epochs that the caller knows. */
  readonly epochs: EpochChain;
  readonly crypto: Crypto;
  readonly signer: ClientSigner;
  readonly openSocket: OpenSocket;
  /** For each step: the connection with its handshake, and each answer. */
  readonly timeoutMs: number;
}

export interface ConversationEvents {
  /** The node is ready for queries. */
  ready(): void;
  message(message: GatewayMessage, frame: Frame): void;
  /** Called once, as the last event. `code` is the caller's argument to `end`, or the reason why the node or the connection failed. */
  ended(code: string | null): void;
}

export class Conversation {
  /** The build that the node named in the handshake, even if the builds refused each other. */
  build: Build | null = null;
  readonly #request: ConversationRequest;
  readonly #events: ConversationEvents;
  readonly #socket: MessageSocket;
  #handshake: Handshake | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #over = false;

  constructor(request: ConversationRequest, events: ConversationEvents) {
    this.#request = request;
    this.#events = events;
    this.#restartTimer();
    this.#socket = request.openSocket(request.url, {
      open: () => this.#greet(),
      message: (bytes) => this.#received(bytes),
      closed: (reason) => this.end(reason === '' ? 'closed' : reason),
    });
  }

  /** Signs and sends a query, and restarts the timeout. */
  ask(question: QueryApp | QueryExplain | QueryEpochs | QueryCheckpoint | QueryState): void {
    this.#restartTimer();
    this.#send(question);
  }

  end(code: string | null): void {
    if (this.#over) return;
    this.#over = true;
    clearTimeout(this.#timer);
    this.#socket.close();
    this.#events.ended(code);
  }

  #greet(): void {
    const { crypto, chainId, epochs, signer } = this.#request;
    this.#handshake = new Handshake({
      crypto,
      chainId,
      epoch: epochs.last.epoch,
      members: null,
      side: 'initiator',
      role: 'client',
      key: signer.publicKey,
      nonce: randomBytes(32),
      expected: null,
    });
    for (const message of this.#handshake.start()) this.#send(message);
  }

  #received(bytes: Bytes): void {
    if (this.#over) return;
    const frame = decodeFrame(bytes);
    if (isRefusal(frame)) return this.end(frame.refused);
    if (this.#handshake !== null) {
      const step = this.#handshake.receive(frame);
      this.build = ('refused' in step ? step.proved : step)?.peer?.build ?? null;
      if ('refused' in step) return this.end(step.refused);
      for (const message of step.send) this.#send(message);
      if (step.peer === null) return;
      this.#handshake = null;
      return this.#events.ready();
    }
    const { kind, payload } = frame;
    // Any key is accepted.
    if (kind === 'rekey') return;
    if (!isGatewayKind(kind)) return this.end('frame-kind');
    const { crypto, epochs } = this.#request;
    // Most answers carry their own proofs. For the others, the caller checks the frame's signature.
    const message = decodePayload(kind, payload, { sha256: crypto.sha256, parameters: epochs.last.parameters });
    if (isRefusal(message)) return this.end(message.refused);
    // Ignore heads: after a view change the node sends one to every client.
    // The cast is safe: isGatewayKind was checked above.
    if (kind !== 'head') this.#events.message(message as GatewayMessage, frame);
  }

  #send(message: HandshakeMessage | QueryApp | QueryExplain | QueryEpochs | QueryCheckpoint | QueryState): void {
    const { signer } = this.#request;
    const payload = encodePayload(message);
    const signature = signer.signStatement(message.kind, payload);
    this.#socket.send(encodeFrame({ kind: message.kind, payload, sender: signer.publicKey, signature }));
  }

  #restartTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.end('silent'), this.#request.timeoutMs);
  }
}
