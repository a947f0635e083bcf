// Tests when the HTTP API's bundles leave on long paths, with a replica whose uplink and clock the test controls.

import t, { type Test } from 'tap';
import { AddressQuota } from '../../../daemon/gateway/address-quota.ts';
import { Submitter } from '../../../daemon/http/submitter.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import type { UplinkLoad } from '../../../protocol/explanation.ts';
import { eventually } from '../../support/eventually.ts';
import { turn, world } from '../../support/sockets/gateway-world.ts';

t.setTimeout(0);

async function start(t: Test) {
  const clock = { now: 0 };
  const now = () => clock.now;
  const { replica, gateway } = await world(t, { now });
  const { tracker, uplink } = gateway;
  const signer = clientSigner(SecretKey.generate(), replica.genesis.chainId);
  const submitter = new Submitter({ replica, tracker, uplink, signer, memoryQuota: new AddressQuota(1 << 30), now });
  t.teardown(() => submitter.drain());
  const request = async () => {
    const { promise: ended, resolve: onProgress } = deferred<unknown>();
    const submission = { transactions: [new Uint8Array(8)], bundleBytes: 100 };
    submitter.submit(submission, { address: 'user', limitMs: 60_000, onProgress });
    await turn();
    return { ended };
  };
  /** Lets one lone bundle take `ms`. */
  const fly = async (ms: number) => {
    const job = await request();
    clock.now += ms;
    await replica.decide([replica.submitted.splice(0)]);
    await job.ended;
  };
  return { clock, replica, request, fly };
}

/** Makes a request in each millisecond, and decides none. Returns the times at which bundles left. */
async function pacedAfter(t: Test, flightsMs: readonly number[], load: Partial<UplinkLoad> = {}): Promise<number[]> {
  const { clock, replica, request, fly } = await start(t);
  for (const ms of flightsMs) await fly(ms);
  replica.load = { ...replica.load, ...load };
  const times: number[] = [];
  for (let ms = 0; ms < 1_300; ms++) {
    clock.now += 1;
    await request();
    while (times.length < replica.submitted.length) times.push(ms);
  }
  return times;
}

const shapeOf = (times: readonly number[]) => ({
  flights: times.length,
  gaps: [...new Set(times.slice(8).map((ms, i) => ms - times[i + 7]!))],
});

t.test('the number of bundles follows the path, and they leave evenly', async (t) => {
  const shape = async (...args: [number[], Partial<UplinkLoad>?]) => shapeOf(await pacedAfter(t, ...args));
  t.same(await shape([30]), { flights: 8, gaps: [] }, 'a short path');
  t.same(await shape([200]), { flights: 40, gaps: [10] });
  t.same(await shape([512]), { flights: 64, gaps: [16] }, 'a very long one');
  t.same(await shape([30, 200]), { flights: 40, gaps: [10] }, 'the path has become longer');
  t.same(await shape([200], { lagMs: 20 }), { flights: 10, gaps: [40] }, 'a busy event loop');
  t.same(await shape([200], { wasFull: true }), { flights: 8, gaps: [] }, 'links without room');
});

t.test('a waiting request leaves after the gap, although nothing else happens', async (t) => {
  const { clock, replica, request, fly } = await start(t);
  await fly(200);
  for (let i = 0; i < 10; i++) await request();
  t.equal(replica.submitted.length, 8);
  clock.now += 10;
  await eventually('the paced bundle is submitted', () => replica.submitted[8]);
  t.equal(replica.submitted[8]?.transactions.length, 2);
});

t.test('a queue is no distance', async (t) => {
  const { clock, replica, request, fly } = await start(t);
  await fly(30);
  await request();
  const queued = await request();
  clock.now += 500;
  await replica.decide([replica.submitted.splice(1)]);
  await queued.ended;
  for (let i = 0; i < 20; i++, clock.now += 20) await request();
  t.equal(replica.submitted.length, 8);
});

t.test('[PACE-7] users who return one by one share a bundle, and a missing one delays it by a round', async (t) => {
  const { clock, replica, request } = await start(t);
  const ROUND_MS = 10;
  /** Lets so many users send, 1 ms apart. Returns the sizes of the bundles that have left. */
  const send = async (users: number) => {
    for (let user = 0; user < users; user++, clock.now += 1) await request();
    return replica.submitted.map(({ transactions }) => transactions.length);
  };
  const decide = async () => {
    clock.now += ROUND_MS;
    await replica.decide([replica.submitted.splice(0)]);
  };

  t.same(await send(4), [1, 1, 1, 1], 'nothing is known about these users yet');
  for (let round = 0; round < 40; round++) await decide().then(() => send(4));
  await decide();
  t.same(await send(4), [4]);

  await decide();
  t.same(await send(3), []);
  clock.now += ROUND_MS + 1;
  await eventually('the bundle leaves without the fourth user', () => replica.submitted[0]);
  t.equal(replica.submitted[0]?.transactions.length, 3);
});
