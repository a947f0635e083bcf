// Tests how both APIs hold bundles back while the uplink is full,
// with a replica whose uplink and clock the test controls.
// Suite: long, every Node, no build.

import t from 'tap';
import { AddressQuota } from '../../../daemon/gateway/address-quota.ts';
import { UplinkQueue } from '../../../daemon/gateway/uplink-queue.ts';
import { RequestQueue } from '../../../daemon/http/request-queue.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { adding, controlFor, EpochWorld } from '../../support/core/epoch-world.ts';
import { eventually } from '../../support/eventually.ts';
import { bundleOf, type FakeReplica, turn, type World, world } from '../../support/sockets/gateway-world.ts';
import * as fixture from '../../support/wire/fixtures.ts';

t.setTimeout(0);

/** The backlog is 10,000 bytes, and a bundle holds three requests of `post`. */
const thin = {
  isFull: true,
  wasFull: false,
  waitingBytes: 0,
  bytesPerSecond: 100_000,
  bundleBytes: 3_500,
  lagMs: 0,
};

/** Makes the uplink full, and counts each submitted bundle as waiting. The returned function sends all that waits. */
function fill(replica: FakeReplica): () => void {
  let sent = 0;
  let before = 10_000;
  const waiting = () => replica.submitted.slice(sent).reduce((sum, { payload }) => sum + payload.length, before);
  replica.uplinkLoad = () => ({ ...thin, waitingBytes: waiting() });
  return () => {
    [sent, before] = [replica.submitted.length, 0];
  };
}

const submitted = (replica: FakeReplica, count: number) =>
  eventually(`${count} bundles are submitted`, () => replica.submitted.length >= count);

function post({ url }: World, query = '', body: Uint8Array = new Uint8Array(1_000)) {
  const headers = { 'content-type': 'application/octet-stream' };
  return fetch(`${url}/v1/transactions?receipts=none${query}`, { method: 'POST', headers, body });
}

/** Posts requests, and returns their answers once all are queued. */
async function queue(here: World, count: number) {
  const { add } = RequestQueue.prototype;
  let added = 0;
  RequestQueue.prototype.add = function (request) {
    added += 1;
    add.call(this, request);
  };
  const answers = Array.from({ length: count }, () => post(here, '&timeout=60000'));
  await eventually('all requests are queued', () => added === count);
  RequestQueue.prototype.add = add;
  return answers;
}

/** Frees the uplink, and decides all bundles until these requests are answered. */
async function finish({ replica }: World, answers: Promise<Response>[]): Promise<number[]> {
  replica.uplinkLoad = () => replica.load;
  let decided = 0;
  const stop = setInterval(() => {
    if (replica.submitted.length > decided) void replica.decide([replica.submitted.slice(decided)]);
    decided = replica.submitted.length;
  }, 1);
  const statuses = (await Promise.all(answers)).map(({ status }) => status);
  clearInterval(stop);
  return [...new Set(statuses)];
}

/** Resolves when the uplink queue has run once more, and `submitted` stands still. */
async function settled({ replica }: World): Promise<number> {
  const { uplinkLoad } = replica;
  let looks = 0;
  replica.uplinkLoad = () => {
    looks += 1;
    return uplinkLoad();
  };
  await eventually('the queue looks at the uplink', () => looks > 0);
  replica.uplinkLoad = uplinkLoad;
  return replica.submitted.length;
}

t.test('HTTP: a full uplink gets a short backlog of small bundles', async (t) => {
  let now = 0;
  const here = await world(t, { now: () => now });
  const { replica } = here;
  const send = fill(replica);
  const answers = await queue(here, 60);
  t.equal(await settled(here), 0, 'the backlog is full');
  for (const count of [4, 8, 12]) {
    send();
    await submitted(replica, count);
    t.equal(await settled(here), count, 'one backlog more, although none is decided');
  }
  t.same(new Set(replica.submitted.map(({ transactions }) => transactions.length)), new Set([3]));
  now += 5_000;
  send();
  await eventually('the submitter rests', () => settledAt(here));
  t.equal(replica.submitted.length, 12, 'no more while the oldest bundle is late');
  t.same(await finish(here, answers), [200]);
  t.equal(replica.submitted.flatMap(({ transactions }) => transactions).length, 60);
});

/** True once no sender waits for a turn. */
function settledAt({ replica, gateway }: World): boolean {
  const { uplinkLoad } = replica;
  replica.uplinkLoad = () => replica.load;
  const { isFree } = gateway.uplink;
  replica.uplinkLoad = uplinkLoad;
  return isFree;
}

t.test('bundles are small if the uplink is full, or this replica sends them to all members', async (t) => {
  const sizeAt = (load: object) => new UplinkQueue({ uplinkLoad: () => ({ ...thin, ...load }) }).bundleBytes;
  t.same([sizeAt({}), sizeAt({ isFull: false, wasFull: true }), sizeAt({ isFull: false })], [3_500, 3_500, 10_000]);
});

t.test('[LINK-32] addresses get equal bytes of the queue, and senders of the uplink', async (t) => {
  const requests = new RequestQueue(new AddressQuota(1 << 30), () => 0);
  for (let i = 0; i < 20; i++) requests.add({ address: 'large', bundleBytes: 50_000, transactions: [] });
  for (let i = 0; i < 999; i++) requests.add({ address: 'small', bundleBytes: 1_000, transactions: [] });
  const large = requests.takeBatch(1_000_000, 1).filter(({ address }) => address === 'large');
  t.equal(large.length, 10);

  const queue = new UplinkQueue({ uplinkLoad: () => thin });
  const sent = new Map<number, number>();
  let left = 1_000_000;
  for (const bytes of [50_000, 1_000]) {
    const sendBundle = () => {
      if (left <= 0) return 0;
      left -= bytes;
      sent.set(bytes, (sent.get(bytes) ?? 0) + bytes);
      return bytes;
    };
    queue.addSender({ sendBundle });
  }
  await eventually('all bytes are sent', () => left <= 0);
  t.ok(Math.abs(sent.get(1_000)! - sent.get(50_000)!) <= 55_000, JSON.stringify([...sent]));
});

t.test('HTTP: a request that would wait too long is refused at once, with the time to retry', async (t) => {
  let now = 0;
  const here = await world(t, { now: () => now });
  const send = fill(here.replica);
  const answers = await queue(here, 72);
  // Twelve requests leave in two seconds. So the other sixty take ten.
  now += 2_000;
  send();
  await submitted(here.replica, 4);
  const refused = await post(here, '&timeout=8000');
  t.same([refused.status, refused.headers.get('retry-after')], [503, '4'], 'then six of its eight seconds are enough');
  answers.push(...(await queue(here, 1)));
  t.same(await finish(here, answers), [200]);
});

t.test('[LINK-34] a control transaction passes the backlog, and a full share', async (t) => {
  const here = await world(t, { http: { queuedBytesMax: 12_000 } });
  const { replica } = here;
  const { epoch } = new EpochWorld();
  replica.document = epoch;
  const control = controlFor(epoch, { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 } });
  fill(replica);
  const answers = await queue(here, 8);
  t.equal((await post(here)).status, 503);
  t.equal((await post(here, '&wait=accepted', control)).status, 202);
  const client = await here.client();
  const other = await here.client();
  client.submit(fixture.bundle(1, [control]));
  t.equal((await client.admission()).code, 'pooled');
  other.submit(bundleOf());
  other.submit(fixture.bundle(9, [control]));
  await other.settled();
  t.equal(replica.submitted.length, 2, 'it does not pass a bundle of its own session');
  t.same(await finish(here, answers), [200]);
});

t.test('[LINK-35] the gateway holds bundles in order, without a refusal, and clients take turns', async (t) => {
  const here = await world(t);
  const { replica, gateway } = here;
  const send = fill(replica);
  const busy = await here.client();
  const other = await here.client();
  const many = Array.from({ length: 12 }, () => bundleOf('many', { count: 1, bytes: 5_000 }));
  const one = bundleOf('one');
  for (const bundle of [...many, many[1]!]) busy.submit(bundle);
  await busy.settled();
  other.submit(one);
  await other.settled();
  t.equal(await settled(here), 0);
  t.same(new Set(busy.messages.map(({ kind }) => kind)), new Set(['head']), 'polls are answered, and no verdict comes');
  await eventually('every bundle is answered as queued', () => busy.queued.length === many.length);
  t.same(
    busy.queued.map(({ digest }) => [...digest]),
    many.map(({ digest }) => [...digest]),
    'each is reported as queued, once',
  );
  // Another member has had this one ordered.
  await replica.decide([[many[0]!]]);
  await busy.next('receipts');
  send();
  await submitted(replica, 3);
  const sequences = (bundles: readonly SignedBundle[]) => bundles.map(({ sequence }) => sequence);
  t.same(sequences(replica.submitted), sequences([many[1]!, one, many[2]!]));

  const codes = async (count: number) => {
    const found = new Set<string>();
    for (let i = 0; i < count; i++) found.add((await busy.admission()).code);
    return [...found];
  };
  t.same(await codes(2), ['pooled']);
  replica.document = { ...replica.document, epoch: asEpoch(replica.document.epoch + 1) };
  send();
  t.same(await codes(2), ['pooled'], 'the mempool of the next epoch judges them itself');
  fill(replica);
  await turn();
  gateway.drain();
  t.same(await codes(7), ['busy']);
  t.same([replica.submitted.length, gateway.tracker.size], [5, 5]);
});

t.test('[BUD-7] behind one address, a small request overtakes large ones, and does not starve them', async (t) => {
  const requests = new RequestQueue(new AddressQuota(1 << 30), () => 0);
  const add = (bundleBytes: number) => requests.add({ address: 'one', bundleBytes, transactions: [], connection: {} });
  add(3_500);
  const taken = Array.from({ length: 4 }, () => {
    add(1_000);
    return requests.takeBatch(0, 1)[0]?.bundleBytes;
  });
  t.strictSame(taken, [1_000, 1_000, 1_000, 3_500]);
});
