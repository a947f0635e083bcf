// The rows of the part `features` in which many readers share a network that is deciding blocks. The nodes' processor
// time includes the ordering of those blocks, so a few readers each bear more of it than many.

import { deepEqual, equal } from 'node:assert/strict';
import { createInterface } from 'node:readline';
import type { Client } from '../../../client/index.ts';
import type { delivery } from '../../../daemon/http/schemas.ts';
import type { JsonOf } from '../../../protocol/base/types.ts';
import { median } from '../harness/histogram.ts';
import { pause } from '../harness/pause.ts';
import type { Feature, Sample } from './feature.ts';
import { runTogether, type Site } from './site.ts';
import { makeBatch, postOne, postTransactions } from './submissions.ts';

const HEAD_BLOCKS = 15;
const BACKLOG = { batches: 10, transactions: 200 } as const;
const LIGHT_LOAD_PAUSE_MS = 100;
const UPDATES = 5;
/** A node serves 32 event streams, and 8 to one address. So 100 listeners need all members, and four addresses. */
const LISTENER_ADDRESSES = 4;

type Reader = AsyncIterator<{ readonly position: string }>;

/** Yields the transactions after a position, from GET /v1/deliver. */
export async function* deliverByHttp(site: Site, position: string): AsyncGenerator<{ readonly position: string }> {
  for (let after = position; ;) {
    const page = await site.fetchJson<JsonOf<typeof delivery>>(`/v1/deliver?after=${after}`);
    yield* page.transactions;
    after = page.next;
  }
}

/** Reads so many transactions, and returns the position of the last. */
export async function readTransactions(reader: Reader, count: number): Promise<string> {
  for (let read = 1; read < count; read++) await reader.next();
  return (await reader.next()).value.position;
}

/** Orders one transaction at a time. A wait lasts from the submission until a reader has the transaction. */
async function measureAtHead(site: Site, readers: readonly Reader[]): Promise<Sample> {
  const deliverOne = async (): Promise<number[]> => {
    const began = performance.now();
    const reads = readers.map(async (reader) => ({
      position: await readTransactions(reader, 1),
      at: performance.now(),
    }));
    const [position, arrivals] = await Promise.all([postOne(site), Promise.all(reads)]);
    deepEqual(new Set(arrivals.map((arrival) => arrival.position)), new Set([position]));
    return arrivals.map(({ at }) => at - began);
  };

  // The first delivery opens the connections.
  await deliverOne();
  const waits: number[] = [];
  const cost = await site.measureCalls(HEAD_BLOCKS, async () => waits.push(...(await deliverOne())));
  return { ...cost, units: waits.length, waitMs: median(waits) };
}

/** Measures work while blocks are being decided, because only then does a node's budget limit its readers. */
async function measureBesideLightLoad(site: Site, units: number, work: () => Promise<unknown>): Promise<Sample> {
  let isOver = false;
  const submitUntilOver = async () => {
    while (!isOver) await Promise.all([postOne(site), pause(LIGHT_LOAD_PAUSE_MS)]);
  };
  const measuring = site.measure(work).finally(() => {
    isOver = true;
  });
  const [cost] = await Promise.all([measuring, submitUntilOver()]);
  return { ...cost, units };
}

async function listenToEvents(site: Site, listener: number): Promise<void> {
  const { names } = site.cluster;
  const node = names[listener % names.length]!;
  const localAddress = `127.0.0.${1 + (Math.floor(listener / names.length) % LISTENER_ADDRESSES)}`;
  const response = await site.openResponse('/v1/events', { node, localAddress });

  let updates = 0;
  for await (const line of createInterface({ input: response })) {
    if (line.startsWith('data: {"first":')) updates += 1;
    if (updates === UPDATES) break;
  }
  response.destroy();
  equal(updates, UPDATES);
}

const atHead = { name: 'deliver at the head', size: [10, 'readers'], unit: 'delivery', figure: 'wait' } as const;

export const readers: readonly Feature[] = [
  {
    ...atHead,
    via: 'HTTP',
    async measure(site, count) {
      const after = await postOne(site);
      return await measureAtHead(
        site,
        Array.from({ length: count }, () => deliverByHttp(site, after)),
      );
    },
  },
  {
    ...atHead,
    via: 'SDK',
    async measure(site, count) {
      const clients: Client[] = [];
      while (clients.length < count) clients.push(await site.connectClient());
      const after = await postOne(site);
      return await measureAtHead(
        site,
        clients.map((client) => client.deliver({ after })),
      );
    },
  },
  {
    name: 'deliver behind',
    via: 'HTTP',
    size: [10, 'readers'],
    unit: 'tx',
    figure: 'rate',
    async measure(site, count) {
      const after = await postOne(site);
      let last = after;
      for (let i = 0; i < BACKLOG.batches; i++)
        last = await postTransactions(site, makeBatch(site, BACKLOG.transactions));

      const backlog = BACKLOG.batches * BACKLOG.transactions;
      const readBacklog = async () => equal(await readTransactions(deliverByHttp(site, after), backlog), last);
      return await measureBesideLightLoad(site, count * backlog, () => runTogether(count, readBacklog));
    },
  },
  {
    name: 'event streams',
    via: 'HTTP',
    size: [10, 'listeners'],
    unit: 'update',
    figure: 'rate',
    measure: (site, count) =>
      measureBesideLightLoad(site, count * UPDATES, () => runTogether(count, (i) => listenToEvents(site, i))),
  },
];
