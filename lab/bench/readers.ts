// The bench's part `readers`: how fast GET /v1/deliver serves a reader that is behind, and a crowd that waits.
//
// The reader that is behind runs while blocks are being decided, because only then does the node's budget limit it.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { Agent, get } from 'node:http';
import { json } from 'node:stream/consumers';
import type { Client } from '../../client/index.ts';
import type { delivery } from '../../daemon/http/schemas.ts';
import type { JsonOf } from '../../protocol/base/types.ts';
import { pause } from './harness/pause.ts';
import { table } from './report.ts';
import { clientOf, withCluster } from './siege.ts';

const TRANSACTION_BYTES = 64;
const IN_FLIGHT = { bundles: 16, transactions: 500 } as const;
const READERS = 1_000;
const BLOCK_GAP_MS = 1_000;

type Read = (after: string) => Promise<JsonOf<typeof delivery>>;

export const measureReaders = (seconds: number): Promise<string> =>
  withCluster(async (cluster) => {
    const client = await clientOf(cluster);
    const agent = new Agent({ keepAlive: true, maxFreeSockets: READERS });
    const read: Read = async (after) => {
      const url = `${cluster.api(cluster.names.at(-1)!)}/v1/deliver?timeout=60000&after=${after}`;
      const [response] = await once(get(url, { agent }), 'response');
      if (response.statusCode !== 200) throw new Error(`bench: ${url} answered ${response.statusCode}`);
      return json(response) as ReturnType<Read>;
    };
    try {
      const { rows, next } = await readBehind(client, read, seconds);
      const crowd = await readWaiting(client, read, next, seconds);
      return `${table('A reader that is behind', rows)}\n\n${table('Waiting readers', crowd)}`;
    } finally {
      agent.destroy();
      await client.close();
    }
  });

/** Orders as much as possible, and then reads it all beside a light load. */
async function readBehind(client: Client, read: Read, seconds: number) {
  const bundle = Array.from({ length: IN_FLIGHT.transactions }, () => randomBytes(TRANSACTION_BYTES));
  let ordered = 0;
  const began = performance.now();
  const order = async () => {
    for (; performance.now() < began + 1_000 * seconds; ordered += bundle.length) await client.submitBundle(bundle);
  };
  await Promise.all(Array.from({ length: IN_FLIGHT.bundles }, order));
  const orderedAt = performance.now();
  let count = 0;
  let next = 'start';
  const readTo = async (total: number) => {
    while (count < total) {
      const page = await read(next);
      count += page.transactions.length;
      next = page.next;
    }
    return performance.now();
  };
  const reading = readTo(ordered);
  let extra = 0;
  for (; count < ordered; extra++) await Promise.all([client.submit(bundle[0]!), pause(50)]);
  const orderRate = ordered / (orderedAt - began);
  const readRate = ordered / ((await reading) - orderedAt);
  await readTo(ordered + extra);
  const rates = [orderRate, readRate].map((rate) => (1_000 * rate).toFixed(0));
  return {
    next,
    rows: [
      ['ordered, tx/s', 'delivered, tx/s', 'ratio'],
      [...rates, (readRate / orderRate).toFixed(2)],
    ],
  };
}

/** Orders one transaction at a time, and measures how long after its submission each reader has it. */
async function readWaiting(client: Client, read: Read, from: string, blocks: number): Promise<string[][]> {
  const waits: number[] = [];
  let answers = 0;
  const reader = async () => {
    let after = from;
    for (let count = 0; count < blocks; answers++) {
      const { transactions, next } = await read(after);
      for (const { data } of transactions) waits.push(performance.now() - Number(atob(data)));
      count += transactions.length;
      after = next;
    }
  };
  const readers = Promise.all(Array.from({ length: READERS }, reader));
  await pause(2 * BLOCK_GAP_MS);
  for (let i = 0; i < blocks; i++)
    await Promise.all([client.submit(Buffer.from(`${performance.now()}`)), pause(BLOCK_GAP_MS)]);
  await readers;
  waits.sort((a, b) => a - b);
  return [
    ['readers', 'answers for each reader and block', 'median wait, ms', 'longest, ms'],
    [
      `${READERS}`,
      (answers / READERS / blocks).toFixed(2),
      waits[waits.length >> 1]!.toFixed(0),
      waits.at(-1)!.toFixed(0),
    ],
  ];
}
