// Reads request bodies. One limit applies to each body and one to all bodies together, so that many slow uploads cannot
// fill the memory.
//
// [HTTP-20] Memory counts against the sender's address before it is allocated. An announced length is reserved before
// the first byte is read, so such a body is never refused halfway. A chunked body begins with nothing, and asks the
// quota before each growth. Its buffer at least doubles, so tiny chunks cause few copies. Compressed bodies are
// refused, so a body never grows after it has been counted.
//
// [HTTP-16] A refusal is often ready before the body has arrived. If the node then closed the connection, the system
// would answer the rest of the body with a reset. A client that reads only after it has sent everything, such as
// Python's urllib, would never see the refusal, and would retry for ever. So the refusal is written at once, but its
// response ends only after `discardBody`. nginx calls that a lingering close.

import type { IncomingMessage } from 'node:http';
import type { Bytes } from '../../crypto/bytes.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { AddressQuota } from '../gateway/address-quota.ts';
import type { Exchange } from './exchange.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';

const tooLarge = (bytesMax: number): Problem =>
  httpProblem('body-too-large', `a body has at most ${bytesMax} bytes`, { field: 'content-length' });
const NO_ROOM = httpProblem('busy', 'too many uploads at once', { retryAfterSeconds: 1 });
const NO_BYTES: Bytes = new Uint8Array(0);

/** Returns the request's unread body, or a problem if the headers or the quota already rule the body out. */
export function openBody(exchange: Exchange, bytesMax: number, memory: AddressQuota): RequestBody | Problem {
  const { request, address } = exchange;
  if (announcedLengthOf(request) > bytesMax) return tooLarge(bytesMax);

  const encoding = request.headers['content-encoding'];
  if (encoding !== undefined && encoding !== 'identity')
    return standardProblem('content-encoding-unsupported', { field: 'content-encoding' });

  return memory.hasRoom(address) ? new RequestBody(exchange, bytesMax, memory) : NO_ROOM;
}

/** Returns 0 for a chunked body. Node's parser has refused a length that is not a number, or that comes with chunks. */
const announcedLengthOf = ({ headers }: IncomingMessage): number => Number(headers['content-length'] ?? 0);

/** The body of one request. Its memory counts against the sender's address from `read` until `releaseMemory`. */
export class RequestBody {
  readonly #exchange: Exchange;
  readonly #bytesMax: number;
  readonly #memory: AddressQuota;
  #reservedBytes = 0;

  constructor(exchange: Exchange, bytesMax: number, memory: AddressQuota) {
    this.#exchange = exchange;
    this.#bytesMax = bytesMax;
    this.#memory = memory;
  }

  /** Reads the body, and calls `onEnd` once. After a problem, the rest of the body is left to `discardBody`. */
  read(onEnd: (body: Bytes | Problem) => void): void {
    const { request } = this.#exchange;
    let buffer = NO_BYTES;
    let bytes = 0;
    this.#setReservation(announcedLengthOf(request));

    const onData = (chunk: Buffer) => {
      const neededBytes = bytes + chunk.length;
      const problem = this.#tryReserve(neededBytes);
      if (problem !== null) return finish(problem);

      // Any other chunk is copied, because a chunk of one byte could keep the socket's whole buffer alive.
      const isWholeBuffer = chunk.length === this.#reservedBytes && chunk.buffer.byteLength === chunk.length;
      if (neededBytes > buffer.length) buffer = isWholeBuffer ? chunk : enlarge(buffer, this.#reservedBytes);
      if (buffer !== chunk) buffer.set(chunk, bytes);
      bytes = neededBytes;
    };
    // A chunked body must not keep the unused part of its buffer while it is queued.
    const onComplete = () => finish(buffer.length === bytes ? buffer : new Uint8Array(buffer.subarray(0, bytes)));
    // The event `close` also follows an error, which Node emits only if it has a listener.
    const onClose = () => finish(httpProblem('request-malformed', 'the body was cut off'));

    const finish = (result: Bytes | Problem) => {
      request.off('data', onData).off('end', onComplete).off('close', onClose);
      onEnd(result);
    };
    request.on('data', onData).on('end', onComplete).on('close', onClose);
  }

  /** Gives the memory back to the quota. A second call does nothing. */
  releaseMemory(): void {
    this.#setReservation(0);
  }

  /** Returns null if at least this many bytes are reserved now, or else why the body may not grow. */
  #tryReserve(neededBytes: number): Problem | null {
    if (neededBytes <= this.#reservedBytes) return null;
    if (neededBytes > this.#bytesMax) return tooLarge(this.#bytesMax);
    if (!this.#memory.hasRoom(this.#exchange.address)) return NO_ROOM;

    this.#setReservation(Math.min(this.#bytesMax, Math.max(neededBytes, 2 * this.#reservedBytes)));
    return null;
  }

  #setReservation(bytes: number): void {
    if (bytes !== this.#reservedBytes) this.#memory.adjustUsage(this.#exchange.address, bytes - this.#reservedBytes);
    this.#reservedBytes = bytes;
  }
}

/** Returns a new buffer of this size that begins with the old one. */
function enlarge(buffer: Bytes, bytes: number): Bytes {
  const larger = Buffer.allocUnsafeSlow(bytes);
  larger.set(buffer);
  return larger;
}

/**
 * Reads the rest of a refused request's body, keeps none of it, and charges the account for it.
 * Resolves to true when the body has ended, and to false after more than `bytesMax` bytes. If the connection closes
 * first, as it does at the request's deadline (`requestMsMax`), nothing waits for the result any more.
 */
export function discardBody(request: IncomingMessage, bytesMax: number, account: TimeAccount): Promise<boolean> {
  return new Promise((resolve) => {
    let bytes = 0;
    request.once('end', () => resolve(true)).resume();
    request.on('data', ({ length }: Buffer) => {
      account.charge(length * account.prices.byte);
      bytes += length;
      if (bytes <= bytesMax) return;

      request.pause();
      resolve(false);
    });
  });
}
