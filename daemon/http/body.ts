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
import { type Exchange, isProblem } from './exchange.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';

/**
 * Reads the whole body and passes it to `use`, or returns a problem.
 * The memory counts against the address until `use` has ended.
 */
export async function withBody<Result>(
  { request, address }: Exchange,
  { bytesMax, memory }: { readonly bytesMax: number; readonly memory: AddressQuota },
  use: (body: Bytes) => Promise<Result>,
): Promise<Result | Problem> {
  const tooLarge = httpProblem('body-too-large', `a body has at most ${bytesMax} bytes`, { field: 'content-length' });
  const announced = request.headers['content-length'];
  // Node's parser has refused a length that is not a number, or that comes with chunked encoding.
  const length = announced === undefined ? undefined : Number(announced);
  if (length !== undefined && length > bytesMax) return tooLarge;

  const encoding = request.headers['content-encoding'];
  if (encoding !== undefined && encoding !== 'identity')
    return standardProblem('content-encoding-unsupported', { field: 'content-encoding' });

  const reserved = length ?? bytesMax;
  if (!memory.hasRoom(address)) return httpProblem('busy', 'too many uploads at once', { retryAfterSeconds: 1 });
  memory.adjustUsage(address, reserved);

  try {
    const body = await readBody(request, reserved, tooLarge);
    if (body === null) return httpProblem('request-malformed', 'the body was cut off');
    return isProblem(body) ? body : await use(body);
  } finally {
    memory.adjustUsage(address, -reserved);
  }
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

/** Copies the body into a new buffer. A chunk of one byte would keep the socket's whole buffer alive. */
function readBody(request: IncomingMessage, bytesMax: number, tooLarge: Problem): Promise<Bytes | Problem | null> {
  return new Promise((resolve) => {
    const body = Buffer.allocUnsafeSlow(bytesMax);
    let bytes = 0;

    request.on('data', (chunk: Buffer) => {
      if (bytes + chunk.length > bytesMax) {
        request.removeAllListeners('data');
        resolve(tooLarge);
        return;
      }

      body.set(chunk, bytes);
      bytes += chunk.length;
    });

    // A short body of unknown length must not keep the whole buffer while it is queued.
    request.once('end', () => resolve(bytes === bytesMax ? body : new Uint8Array(body.subarray(0, bytes))));
    request.once('error', () => resolve(null));
    request.once('close', () => resolve(null));
  });
}
