// Reads GET /v1/deliver as a ledger does, and holds each answer against openapi.json.

import type { delivery } from '../../../daemon/http/schemas.ts';
import type { JsonOf } from '../../../protocol/base/types.ts';
import { described } from './openapi.ts';

/** Returns one page. By default the node does not wait. Throws if the node refuses. */
export async function pageAt(url: string, after: string, query = 'timeout=0'): Promise<JsonOf<typeof delivery>> {
  const { status, body, bytes } = await described(`${url}/v1/deliver?after=${after}&${query}`);
  if (status !== 200) throw new Error(String(bytes));
  return body;
}

/** Returns all transactions that the node delivers now. */
export async function readAll(url: string, query = 'limit=4096') {
  const all = [];
  for (let after = 'start'; ;) {
    const { transactions, next } = await pageAt(url, after, `timeout=0&${query}`);
    if (next === after) return all;
    all.push(...transactions);
    after = next;
  }
}
