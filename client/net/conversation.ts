// A connection to the node at one address, for data that carries its own proof, such as epochs or checkpoints.
// Unlike a `ReplicaConnection` it never dials again, and it does not check the signature of an answer.
// The node may be hostile, so each step has a timeout, and each query allows the node only a bounded number of bytes.
//
//   const node = new QueryConnection(request);
//   const answer = await node.ask({ kind: 'query-checkpoint' }); // null after a failure, which `node.code` names
//   node.end();
//
// A caller with several open queries uses `send`, and reads `messages`. Only one reader may wait at a time.
// No method rejects: a failure only ends the connection.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import type { Build } from '../../protocol/base/versions.ts';
import { FRAME_BYTES_MAX, storedParameters } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { GatewayMessage } from '../../protocol/wire/client-messages.ts';
import { decodeFrame, decodePayload, type Frame, isGatewayKind, isRefusal } from '../../protocol/wire/codec.ts';
import { ClientAuthenticator, type Query } from './authenticator.ts';
import type { MessageSocket, OpenSocket } from './socket.ts';

export interface QueryConnectionOptions {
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
  /**
   * True if the node's pings restart the timeout too.
   * The connection then lasts while the node lives, and the caller times the answers.
   */
  readonly staysOpen?: boolean;
  /** Ends the connection. */
  readonly signal?: AbortSignal | undefined;
}

type Kind = GatewayMessage['kind'];
type MessageOf<Wanted extends Kind> = Extract<GatewayMessage, { kind: Wanted }>;

/** A message of the node. The frame has its signature, which nobody has checked. */
export interface Received<Wanted extends Kind = Kind> {
  readonly message: MessageOf<Wanted>;
  readonly frame: Frame;
}

/**
 * [CON-18] The bytes that a node may send after each query: an answer, and news of an epoch or a view.
 * Small frames count as larger.
 */
const ALLOWANCE_BYTES = 2 * FRAME_BYTES_MAX;
const FRAME_BYTES_MIN = 16 << 10;
/** A node pings every two seconds. A ping that follows another one sooner than this counts as a frame. */
const PING_MS_MIN = 1_000;

export class QueryConnection {
  /** The build that the node named in the handshake, even if the builds refused each other. */
  build: Build | null = null;
  /** The epoch of the node's log, as it said in the handshake. */
  epoch: number | null = null;
  /** The key that the node has proved in the handshake. */
  key: Bytes | null = null;
  isOpen = true;
  /** Why the connection has ended: the argument of `end`, or the failure of the node or of the socket. */
  code = 'closed';
  /** Resolves after the handshake, or at the end if that comes first. */
  readonly ready: Promise<void>;
  readonly #request: QueryConnectionOptions;
  /** The messages that the reader has not taken yet. The allowance bounds them. */
  readonly #inbox: Received[] = [];
  #resolveReady = () => {};
  #wakeReader = () => {};
  readonly #socket: MessageSocket;
  #authenticator: ClientAuthenticator | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #allowanceBytes = ALLOWANCE_BYTES;
  #pingedAt = Number.NEGATIVE_INFINITY;
  #hasAskedForHead = false;

  /** Dials the node. */
  constructor(request: QueryConnectionOptions) {
    this.#request = request;
    this.ready = new Promise((resolve) => {
      this.#resolveReady = resolve;
    });

    this.#restartTimer();
    this.#socket = request.openSocket(request.url, {
      open: (binding) => this.#startHandshake(binding ?? null),
      message: (bytes) => this.#onFrame(bytes),
      pinged: () => this.#onPing(),
      closed: (reason) => this.#close(reason === '' ? 'closed' : reason),
    });

    request.signal?.addEventListener('abort', this.#abort);
    if (request.signal?.aborted) this.end();
  }

  readonly #abort = (): void => this.end();

  /**
   * Sends a query after the handshake, and returns the node's next message. With `kind`, skips all other messages.
   * Returns null if the connection ends first; `code` then says why.
   */
  async ask<Wanted extends Kind = Kind>(question: Query, kind?: Wanted): Promise<Received<Wanted> | null> {
    await this.ready;
    this.send(question);
    for await (const { message, frame } of this.messages())
      if (kind === undefined || message.kind === kind) return { message: message as MessageOf<Wanted>, frame };
    return null;
  }

  /**
   * Yields the node's messages in order, until the connection has ended. A later loop continues where one has left.
   */
  async *messages(): AsyncGenerator<Received, void> {
    while (this.isOpen || this.#inbox.length > 0) {
      const received = this.#inbox.shift();
      if (received !== undefined) yield received;
      else await new Promise<void>((resolve) => (this.#wakeReader = resolve));
    }
  }

  /**
   * Signs and sends a query without waiting for its answer, and restarts the timeout. Await `ready` first.
   * `due` is the number of frames that the node owes now, for this query and for earlier ones.
   */
  send(question: Query, due = 1): void {
    if (!this.isOpen) return;
    this.#restartTimer();
    this.#allowanceBytes = ALLOWANCE_BYTES + Math.max(0, due - 1) * FRAME_BYTES_MAX;
    this.#hasAskedForHead ||= question.kind === 'query-head';
    this.#authenticator?.send(question);
  }

  /** Closes the connection, and drops the messages that were not taken. */
  end(code = 'closed'): void {
    this.#inbox.length = 0;
    this.#close(code);
  }

  /** Closes the connection. The reader still gets the messages that have arrived before. */
  #close(code: string): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.code = code;

    clearTimeout(this.#timer);
    this.#request.signal?.removeEventListener('abort', this.#abort);
    this.#socket.close();

    this.#resolveReady();
    this.#wakeReader();
  }

  #startHandshake(binding: Bytes | null): void {
    const { crypto, epochs, signer, expected = null } = this.#request;
    const send = (frame: Bytes) => this.#socket.send(frame);
    this.#authenticator = new ClientAuthenticator({ crypto, document: epochs.last, signer, expected, binding, send });
  }

  #onPing(): void {
    const now = performance.now();
    if (now - this.#pingedAt < PING_MS_MIN) this.#allowanceBytes -= FRAME_BYTES_MIN;
    this.#pingedAt = now;
    if (this.#allowanceBytes < 0) this.#close('frames-unasked');
    if (this.#request.staysOpen && this.isOpen) this.#restartTimer();
  }

  #onFrame(bytes: Bytes): void {
    if (!this.isOpen) return;
    this.#allowanceBytes -= Math.max(bytes.length, FRAME_BYTES_MIN);
    if (this.#allowanceBytes < 0) return this.#close('frames-unasked');

    const frame = decodeFrame(bytes);
    if (isRefusal(frame)) return this.#close(frame.refused);

    if (this.#authenticator?.keys === null) {
      const step = this.#authenticator.onHandshakeFrame(frame);
      this.build = ('refused' in step ? step.proved : step)?.peer?.build ?? null;
      if ('refused' in step) return this.#close(step.refused);
      this.epoch = step.peer?.epoch ?? null;
      this.key = step.peer?.key ?? null;
      if (step.peer !== null) this.#resolveReady();
      return;
    }

    const { kind, payload } = frame;
    // The node that proved its key may continue under any other.
    if (kind === 'rekey') return;
    if (!isGatewayKind(kind)) return this.#close('frame-kind');

    const { crypto } = this.#request;
    // Most answers carry their own proofs. For the others, the caller checks the frame's signature.
    const message = decodePayload(kind, payload, { sha256: crypto.sha256, parameters: storedParameters });
    if (isRefusal(message)) return this.#close(message.refused);

    // After a view change the node sends its head to every client, also to one that waits for another answer.
    if (kind === 'head' && !this.#hasAskedForHead) return;
    // The cast is safe: isGatewayKind was checked above.
    this.#inbox.push({ message: message as GatewayMessage, frame });
    this.#wakeReader();
  }

  #restartTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#close('silent'), this.#request.timeoutMs);
  }
}
