// A crowd that follows a ledger's outcomes, and one greedy reader. They make the requests of `ledger.outcomes()` and
// `ledger.list()`, but verify nothing, because real users would do that on their own machines.

import { randomBytes } from 'node:crypto';
import { Agent, get } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import { HOLD_MS } from '../../../client/ledger/ask-node.ts';
import { decodeRangeProof, parseLogHead } from '../../../client/ledger/outcome-log.ts';

export interface SubscribersTask {
  readonly kind: 'subscribers';
  readonly url: string;
  readonly token?: string;
  readonly subscribers: number;
  /** The connections of the greedy reader. */
  readonly greedy: number;
}

/** The pages that the subscribers have got, how old their first outcomes were then, and the failed requests. */
export interface Followed {
  readonly agesMs: number[];
  failures: number;
}

/** Reads until the signal aborts. Calls `onLive` when every subscriber has had an answer, and counts from then. */
export async function follow(task: SubscribersTask, signal: AbortSignal, onLive: () => void): Promise<Followed> {
  const agent = new Agent({ keepAlive: true, maxFreeSockets: Number.POSITIVE_INFINITY });
  const headers = task.token === undefined ? {} : { authorization: `Bearer ${task.token}` };
  const read = (route: string) =>
    new Promise<string | null>((resolve) => {
      get(`${task.url}/v1/${route}`, { agent, headers }, (answer) => {
        let text = '';
        answer.on('data', (part) => (text += part));
        answer.on('close', () => resolve(answer.complete && answer.statusCode === 200 ? text : null));
      }).on('error', () => resolve(null));
    });
  const followed: Followed = { agesMs: [], failures: 0 };
  let waiting = task.subscribers;
  const subscribe = async (_: unknown, index: number) => {
    await pause(index);
    // A number beyond the log gives the log's size.
    for (let next = 1e14, seen = '', heartbeatAt = 0; !signal.aborted;) {
      const isHeartbeat = performance.now() > heartbeatAt;
      if (isHeartbeat) heartbeatAt = performance.now() + 0.9 * HOLD_MS;
      const wanted = isHeartbeat ? `challenge=${randomBytes(32).toString('hex')}` : 'consistency=stale';
      const text = await read(`proofs/synod/outcomes?data=${Buffer.from(`${next}`).toString('hex')}&${wanted}${seen}`);
      if (text === null) {
        if (waiting === 0 && !signal.aborted) followed.failures += 1;
        await pause(500);
        continue;
      }
      const { value, proof, height } = JSON.parse(text);
      const lines = value === '' ? [] : Buffer.from(value, 'hex').toString().split('\n');
      if (seen === '') next = parseLogHead(decodeRangeProof(Buffer.from(proof, 'hex')).head).size;
      if (seen === '' && --waiting === 0) onLive();
      if (lines[0] && waiting === 0) followed.agesMs.push(Date.now() - JSON.parse(lines[0]).time);
      next += lines.length;
      seen = `&seen=${height}`;
    }
  };
  const beGreedy = async () => {
    while (!signal.aborted) await read(`list?limit=256&consistency=stale&after=${randomBytes(8).toString('hex')}`);
  };
  signal.addEventListener('abort', () => agent.destroy());
  await Promise.all([
    ...Array.from({ length: task.subscribers }, subscribe),
    ...Array.from({ length: task.greedy }, beGreedy),
  ]);
  return followed;
}
