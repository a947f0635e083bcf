// Reads request bodies. One limit applies to each body and one to all bodies together, so that many slow uploads cannot
// fill the memory.
//
// The memory is reserved against the sender's address before the first byte is read: the announced length, or the
// largest allowed body if no length is announced. Compressed bodies are refused, so a body never grows after it has
// been counted.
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

/** Returns how many bytes the body may have, or a problem. The caller reserves that many in `memory`, and then reads. */
export function checkBodyHeaders({ request, address }: Exchange, bytesMax: number, memory: AddressQuota) {
  // Node's parser has refused a length that is not a number, or that comes with chunked encoding.
  const length = Number(request.headers['content-length'] ?? bytesMax);
  if (length > bytesMax) return tooLarge(bytesMax);

  const encoding = request.headers['content-encoding'];
  if (encoding !== undefined && encoding !== 'identity')
    return standardProblem('content-encoding-unsupported', { field: 'content-encoding' });

  return memory.hasRoom(address) ? length : httpProblem('busy', 'too many uploads at once', { retryAfterSeconds: 1 });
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

/** Reads a body of at most `bytesMax` bytes, and calls `onEnd` once. */
export function readBody(request: IncomingMessage, bytesMax: number, onEnd: (body: Bytes | Problem) => void): void {
  let body: Bytes | undefined;
  let bytes = 0;

  const onData = (chunk: Buffer) => {
    if (bytes + chunk.length > bytesMax) return finish(tooLarge(bytesMax));

    // Any other chunk is copied, because a chunk of one byte could keep the socket's whole buffer alive.
    const isWholeBuffer = chunk.length === bytesMax && chunk.buffer.byteLength === bytesMax;
    body ??= isWholeBuffer ? chunk : Buffer.allocUnsafeSlow(bytesMax);
    if (body !== chunk) body.set(chunk, bytes);
    bytes += chunk.length;
  };
  // A short body of unknown length must not keep the whole buffer while it is queued.
  const onComplete = () => finish(body?.length === bytes ? body : new Uint8Array(body?.subarray(0, bytes) ?? []));
  // The event `close` also follows an error, which Node emits only if it has a listener.
  const onClose = () => finish(httpProblem('request-malformed', 'the body was cut off'));

  const finish = (result: Bytes | Problem) => {
    request.off('data', onData).off('end', onComplete).off('close', onClose);
    onEnd(result);
  };
  request.on('data', onData).on('end', onComplete).on('close', onClose);
}
