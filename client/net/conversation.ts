// A short-lived connection to the node at one address, for data that carries its own proof, such as epochs or
// checkpoints. Unlike a `ReplicaConnection` it never dials again, and it does not check the signature of an answer.
// The node may be hostile, so each step has a timeout, and each query allows the node only a bounded number of bytes.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import type { Build } from '../../protocol/base/versions.ts';
import { FRAME_BYTES_MAX } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { GatewayMessage } from '../../protocol/wire/client-messages.ts';
import { decodeFrame, decodePayload, type Frame, isGatewayKind, isRefusal } from '../../protocol/wire/codec.ts';
import { Caller, type Query } from './caller.ts';
import type { MessageSocket, OpenSocket } from './socket.ts';

export interface ConversationRequest {
  readonly url: string;
  /** The epochs that the caller knows. */
  readonly epochs: EpochChain;
  readonly crypto: Crypto;
  /** Default: a temporary key, which is enough for epoch proofs. */
  readonly signer?: ClientSigner | undefined;
  /** The key that must answer. Default: any. */
  readonly expected?: Bytes | undefined;
  readonly openSocket: OpenSocket;
  /** For each step: the connection with its handshake, and each answer. */
  readonly timeoutMs: number;
  /** True if the node's pings restart the timeout too. The connection then lasts while the node lives, and the caller times the answers. */
  readonly staysOpen?: boolean;
}

export interface ConversationEvents {
  /** The node is ready for queries. */
  ready(): void;
  message(message: GatewayMessage, frame: Frame): void;
  /** Called once, as the last event. `code` is the caller's argument to `end`, or the reason why the node or the connection failed. */
  ended(code: string | null): void;
}

/** [CON-18] The bytes that a node may send after each query: an answer, and news of an epoch or a view. Small frames count as larger. */
const ALLOWANCE_BYTES = 2 * FRAME_BYTES_MAX;
const FRAME_BYTES_MIN = 16 << 10;
/** A node pings every two seconds. A ping that follows another one sooner than this counts as a frame. */
const PING_MS_MIN = 1_000;

export class Conversation {
  /** The build that the node named in the handshake, even if the builds refused each other. */
  build: Build | null = null;
  readonly #request: ConversationRequest;
  readonly #events: ConversationEvents;
  readonly #socket: MessageSocket;
  #caller: Caller | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #over = false;
  #allowance = ALLOWANCE_BYTES;
  #pingedAt = Number.NEGATIVE_INFINITY;

  constructor(request: ConversationRequest, events: ConversationEvents) {
    this.#request = request;
    this.#events = events;
    this.#restartTimer();
    this.#socket = request.openSocket(request.url, {
      open: (binding) => this.#greet(binding ?? null),
      message: (bytes) => this.#received(bytes),
      pinged: () => this.#pinged(),
      closed: (reason) => this.end(reason === '' ? 'closed' : reason),
    });
  }

  /** Signs and sends a query, and restarts the timeout. */
  ask(question: Query): void {
    this.#restartTimer();
    this.#allowance = ALLOWANCE_BYTES;
    this.#caller?.send(question);
  }

  end(code: string | null): void {
    if (this.#over) return;
    this.#over = true;
    clearTimeout(this.#timer);
    this.#socket.close();
    this.#events.ended(code);
  }

  #greet(binding: Bytes | null): void {
    const { crypto, epochs, signer, expected = null } = this.#request;
    const send = (frame: Bytes) => this.#socket.send(frame);
    this.#caller = new Caller({ crypto, document: epochs.last, signer, expected, binding, send });
  }

  #pinged(): void {
    const now = performance.now();
    if (now - this.#pingedAt < PING_MS_MIN) this.#allowance -= FRAME_BYTES_MIN;
    this.#pingedAt = now;
    if (this.#allowance < 0) this.end('frames-unasked');
    if (this.#request.staysOpen && !this.#over) this.#restartTimer();
  }

  #received(bytes: Bytes): void {
    if (this.#over) return;
    this.#allowance -= Math.max(bytes.length, FRAME_BYTES_MIN);
    if (this.#allowance < 0) return this.end('frames-unasked');
    const frame = decodeFrame(bytes);
    if (isRefusal(frame)) return this.end(frame.refused);
    if (this.#caller?.keys === null) {
      const step = this.#caller.greet(frame);
      this.build = ('refused' in step ? step.proved : step)?.peer?.build ?? null;
      if ('refused' in step) return this.end(step.refused);
      if (step.peer !== null) this.#events.ready();
      return;
    }
    const { kind, payload } = frame;
    // The node that proved its key may continue under any other.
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

  #restartTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.end('silent'), this.#request.timeoutMs);
  }
}
