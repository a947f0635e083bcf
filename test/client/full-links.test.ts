// Tests the SDK on full links:
// its window and its choice of members against models, and the whole client against fake replicas.
// Suite: long, every Node.

import t from 'tap';
import type { Client } from '../../client/index.ts';
import { ByteWindow, CarrierBalancer } from '../../client/submit/flow.ts';
import { eventually } from '../support/eventually.ts';
import { cluster, mine, type Replica, range } from '../support/sockets/fake-replicas.ts';
import { text } from '../support/wire/fixtures.ts';

t.setTimeout(0);

/** Floods a link for a minute. Returns the share of the link that was used, and the last wait in its queue in ms. */
function flood(window: ByteWindow, bytesPerMs: number, pathMs: number) {
  const flight: { bytes: number; ahead: number; sentAt: number; dueAt: number }[] = [];
  let now = 0;
  let freeAt = 0;
  let inFlight = 0;
  let committed = 0;
  let waitMs = 0;
  while (now < 60_000) {
    while (inFlight < window.bytesMax) {
      const bytes = window.targetBundleBytes(true);
      freeAt = Math.max(freeAt, now) + bytes / bytesPerMs;
      flight.push({ bytes, ahead: inFlight, sentAt: now, dueAt: freeAt + pathMs });
      inFlight += bytes;
    }
    const { bytes, ahead, sentAt, dueAt } = flight.shift()!;
    [now, inFlight, committed, waitMs] = [dueAt, inFlight - bytes, committed + bytes, dueAt - sentAt - pathMs];
    window.recordReceipt(bytes, ahead, now - sentAt);
  }
  return { used: committed / (now * bytesPerMs), waitMs };
}

t.test('the window fills any link, and queues for about a second', async (t) => {
  const window = new ByteWindow();
  // One window meets all of these in turn: the link gets thinner and wider, and the path longer.
  for (const [bytesPerMs, pathMs] of [
    [3_000, 10],
    [200, 10],
    [100_000, 600],
    [3_000, 2_000],
  ] as const) {
    if (pathMs === 2_000) flood(window, bytesPerMs, pathMs);
    const { used, waitMs } = flood(window, bytesPerMs, pathMs);
    t.ok(used > 0.75 && waitMs < 1_500, JSON.stringify({ bytesPerMs, pathMs, used, waitMs }));
  }
});

t.test('the shares of the members follow their links', async (t) => {
  const members = [1, 1, 0.25, 1].map((rate, id) => ({ id, bytesPerMs: 800 * rate, freeAt: 0 }));
  type Member = (typeof members)[number];
  const carriers = new CarrierBalancer<Member>();
  const flight: { member: Member; leavesAt: number; dueAt: number }[] = [];
  let now = 0;
  let settledAt = 0;
  const queuedAt = (at: Member) =>
    flight.filter(({ member, leavesAt }) => member === at && leavesAt > now + 160).length;
  for (let sent = 0; sent < 4_000; sent++) {
    if (sent === 1_000) settledAt = now;
    const member = carriers.pickCarrier(members, 40_000, queuedAt)!;
    const leavesAt = Math.max(member.freeAt, now);
    member.freeAt = leavesAt + 40_000 / member.bytesPerMs;
    if (flight.push({ member, leavesAt, dueAt: member.freeAt + 200 }) < 64) continue;
    const oldest = flight.shift()!;
    carriers.recordWait(oldest.member, Math.max(0, oldest.dueAt - now), members);
    now = Math.max(now, oldest.dueAt);
  }
  const used = (3_000 * 40_000) / (now - settledAt) / 2_600;
  t.ok(used > 0.95, `all links are busy: ${used}`);

  const picks = () => range(1, 100).filter(() => carriers.pickCarrier(members, 40_000)?.id === 0).length;
  carriers.penalize(members[0]!, 'kept');
  t.ok(picks() <= 1, 'a member that failed gets almost nothing');
  for (const member of members.slice(1)) carriers.recordWait(member, 16_000, members);
  t.ok(picks() >= 10, 'until the client has waited as long for the others');
});

/**
 * Makes the replicas answer `queued` first, and submits one transaction that takes at least `slowMs`,
 * so that the client knows.
 */
async function fill(replicas: readonly Replica[], client: Client, slowMs = 30): Promise<void> {
  await eventually('all connections are open', () => client.status().every(({ state }) => state === 'open'));
  let isFirst = true;
  for (const replica of replicas)
    replica.onSubmit = (api, bundle) => {
      api.admission(bundle, 'queued');
      if (isFirst) setTimeout(() => replica.admit(api, bundle), slowMs);
      else replica.admit(api, bundle);
    };
  await client.submit(text('first'));
  isFirst = false;
}

const names = range(1, 200).map((number) => String(number).padEnd(1_000));
const submitAll = (client: Client) => Promise.all(names.map((name) => client.submit(text(name))));
const counts = (replicas: readonly Replica[]) => replicas.map(({ submitted }) => submitted.length);

t.test('only on full links, small bundles go to all members, once and in order', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.keepsEarly = true;
  const client = await connect();
  await submitAll(client);
  t.same(counts(replicas).slice(1), [0, 0, 0]);
  await fill(replicas, client, 250);
  for (const replica of replicas) replica.submitted.length = 0;
  await submitAll(client);
  const bundles = replicas.flatMap(({ submitted }) => submitted);
  t.ok(Math.min(...counts(replicas)) >= 2, String(counts(replicas)));
  t.equal(bundles.flatMap(({ transactions }) => transactions).length, names.length);
  t.ok(bundles.every(({ payload }) => payload.length < 20_000));
  t.same(mine(log), [...names, 'first', ...names]);
  await client.submitBundle(names.slice(0, 50).map(text));
  t.equal(log.blocks.at(-1)?.bundles[0]?.transactions.length, 50, "the caller's bundle is not cut");
});

t.test('a client sends no more than its window', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect({ bundleTransactionsMax: 20 });
  const all = Promise.all(range(1, 4).map(() => submitAll(client)));
  await eventually('the primary has the bundle', () => replicas[0]!.submitted.length > 0);
  t.same(client.pending, { bundles: 4, transactions: 720 }, '64 KiB');
  log.automatic = true;
  log.order();
  await all;
});

t.test('a bundle that waits for a full uplink is not copied', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ escalateMs: 1, headIntervalMs: 1 });
  await fill(replicas, client);
  log.automatic = false;
  const waiting = client.submit(text('a'));
  const polls = replicas[0]!.heard.length;
  await eventually('the primary is polled 30 more times', () => replicas[0]!.heard.length > polls + 30);
  t.equal(replicas.flatMap(({ submitted }) => submitted).filter(({ sequence }) => sequence === 2).length, 1);
  log.order();
  await waiting;
});

for (const code of ['queued', 'pooled', 'sequence-gap', 'busy', 'expired'] as const)
  t.test(`the client gets past a member that answers ${code} and keeps the bundles`, async (t) => {
    const { log, replicas, connect } = await cluster(t);
    log.keepsEarly = true;
    const client = await connect(code === 'queued' || code === 'pooled' ? { retryMs: 100, escalateMs: 100 } : {});
    await fill(replicas, client);
    replicas[2]!.onSubmit = (api, bundle) => api.admission(bundle, code);
    await submitAll(client);
    t.same(mine(log), ['first', ...names]);
  });

t.test('if the members refuse early bundles, all bundles go to the primary', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  await fill(replicas, client);
  replicas[2]!.onSubmit = (api, bundle) => api.admission(bundle, 'sequence-gap');
  await submitAll(client);
  const before = counts(replicas).slice(1);
  await submitAll(client);
  t.same(counts(replicas).slice(1), before);
  t.same(mine(log), ['first', ...names, ...names]);
});
