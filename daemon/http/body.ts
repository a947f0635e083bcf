// Reads request bodies. One limit applies to each body and one to all bodies together, so that many slow uploads cannot
// fill the memory.
//
// The memory is reserved against the sender's address before the first byte is read: the announced length, or the
// largest allowed body if no length is announced. Compressed bodies are refused, so a body never grows after it has
// been counted.

import type { IncomingMessage } from 'node:http';
import type { Bytes } from '../../crypto/bytes.ts';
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

/** Copies the body into a new buffer. A chunk of one byte would keep the socket's whole buffer alive. */
function readBody(request: IncomingMessage, bytesMax: number, tooLarge: Problem): Promise<Bytes | Problem | null> {
  return new Promise((resolve) => {
    const body = Buffer.allocUnsafeSlow(bytesMax);
    let bytes = 0;

    request.on('data', (chunk: Buffer) => {
      if (bytes + chunk.length > bytesMax) {
        // Discard the rest until the request times out.
        // A client that is disconnected while it sends never reads the answer.
        request.removeAllListeners('data');
        request.resume();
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
