// The one HTTP client with which the SDK and the commands call a node. The node may be hostile, so every request has
// two bounds: a signal for its time, and a maximum for the size of the answer. The body of a refusal is read too,
// or its connection would stay open. http.ts sends the request, or http-web.ts in a browser.

import type { Bytes } from '../../crypto/bytes.ts';
import { readAllUpTo, type SizeLimit } from '../read-whole.ts';
import { fetchFromNode, type NodeRequest } from './http.ts';

export interface BoundedAnswer {
  readonly status: number;
  /** Null if the body is larger than the maximum. */
  readonly body: Bytes | null;
}

/** The signal has aborted while the body was arriving. Unlike a dead node, this one may succeed with more time. */
export class UnfinishedAnswer extends Error {}

/**
 * Returns the node's answer, whatever its status. Rejects if the connection fails, or if the signal aborts.
 * @throws UnfinishedAnswer
 */
export async function fetchBounded(url: string, request: NodeRequest, limit: SizeLimit): Promise<BoundedAnswer> {
  const response = await fetchFromNode(url, request);
  return await readBounded(response, limit).catch((error: unknown) => {
    throw request.signal.aborted ? new UnfinishedAnswer('the answer arrives too slowly') : error;
  });
}

async function readBounded({ status, body }: Response, limit: SizeLimit): Promise<BoundedAnswer> {
  const reader = body?.getReader();
  // Not every browser can iterate over a body.
  async function* readChunks() {
    for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) yield part.value;
  }

  const whole = await readAllUpTo(readChunks(), limit);
  if (whole === null) await reader?.cancel();
  return { status, body: whole };
}
