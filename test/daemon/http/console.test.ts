// The server side of the console: the page's files, the event feed, signed reports, and their health check.
// Suite: long, every Node.

import { gunzipSync } from 'node:zlib';
import t from 'tap';
import { agreedProgress, progressSchema, queryMembers } from '../../../cli/diagnose/member-queries.ts';
import { type OpenSocket, openWebSocket } from '../../../client/net/socket.ts';
import { native } from '../../../crypto/native.ts';
import { EVENT_LIMITS, EventStreams } from '../../../daemon/http/events.ts';
import type { Reply } from '../../../daemon/http/exchange.ts';
import { pageRoutes } from '../../../daemon/http/page.ts';
import type { NetworkOverview } from '../../../daemon/inspect/reports/feed.ts';
import { FeedRing, RING_ENTRIES_MAX } from '../../../daemon/inspect/reports/feed-ring.ts';
import { NEW_EPOCH_MS, SETTLE_MS } from '../../../daemon/inspect/reports/headline-debouncer.ts';
import { DISPUTE_MS } from '../../../daemon/inspect/reports/health-checker.ts';
import { summarizePendingChange } from '../../../daemon/inspect/reports/network-overview.ts';
import { OverviewBuilder } from '../../../daemon/inspect/reports/overview.ts';
import { decodeReport, encodeReport, type SelfReport } from '../../../daemon/inspect/reports/self-report.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { ReportPoller } from '../../../daemon/telemetry/poller.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { controlSigningBytes } from '../../../protocol/epoch/control.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { decodeFrame, encodeCertificate, encodeFrame, frameSigningBytes } from '../../../protocol/wire/codec.ts';
import { begin } from '../../support/core/why-cluster.ts';
import { eventually } from '../../support/eventually.ts';
import { context, world } from '../../support/sockets/gateway-world.ts';
import { shapes, truthfulSockets } from '../../support/sockets/truthful.ts';
import { testdir } from '../../support/testdir.ts';
import * as fx from '../../support/wire/fixtures.ts';

const epochs = new EpochChain(context);
const names = fx.members.map(({ name }) => name);
const [low, high] = fx.chain(2);
const at = (block = high!) => ({ height: block.header.height, hash: block.hash });
const proof = (block = high!) => fx.certificate(block);

const rest = { draining: false, writingMs: 0, version: '1', disk: null, oldestMs: null, header: null };

/** Returns the overview after the last member has made this claim for `ms`. */
function overviewOf(claim: object, certificate: Certificate = proof(), ms = DISPUTE_MS + SETTLE_MS): NetworkOverview {
  const answers = fx.members.map(({ id, name }) => {
    const explanation = { ...fx.calm(id), ...at(), ...(id === 3 ? claim : {}) };
    const report = {
      ...rest,
      controls: [],
      commits: [],
      explanation,
      certificate: encodeCertificate(id === 3 ? certificate : proof()),
    };
    return [name, { problem: '', report: decodeReport(encodeReport(report)) }] as const;
  });
  const overview = new OverviewBuilder({ genesis: context.genesis, epochs });
  overview.update(new Map(answers), 0);
  overview.update(new Map(answers), Math.min(ms, DISPUTE_MS));
  return overview.update(new Map(answers), ms);
}
const blame = ({ accusations }: NetworkOverview) => accusations.map(({ code, who }) => `${code} ${who}`);

t.test('[CON-4] proofs name a liar at once, and a fork names nobody', async (t) => {
  t.match(overviewOf({}), { level: 'well', mayFail: 1, head: { height: 2 } });
  const lies = [{ hash: fx.hashOf(1) }, { quorum: 1 }, { self: 0 }].map((claim) => overviewOf(claim, proof(), 0));
  for (const overview of [...lies, overviewOf({}, { ...proof(), hash: fx.hashOf(1) }, 0)]) {
    t.same(blame(overview), [`false-report ${names[3]}`]);
    t.match(overview, { headline: `${names[3]} lies`, mayFail: 0 });
  }
  const rival = fx.chain(2, 5)[1];
  t.same(blame(overviewOf(at(rival), proof(rival))), ['fork ']);
});

/** Returns the overview of four calm members, whose reports have these further fields. */
function overviewWith(more: (id: number) => Partial<SelfReport>, localNode?: string): NetworkOverview {
  const answers = fx.members.map(({ id, name }) => {
    const calm = { explanation: { ...fx.calm(id), ...at() }, certificate: encodeCertificate(proof()) };
    const report = decodeReport(encodeReport({ ...rest, controls: [], commits: [], ...calm, ...more(id) }));
    return [name, { problem: '', report }] as const;
  });
  const builder = new OverviewBuilder({ genesis: context.genesis, epochs, localNode });
  return builder.update(new Map(answers), 0, new Map(answers).get(localNode ?? ''));
}

t.test('[WHY-27] a fork is red at a member', async (t) => {
  const rival = fx.chain(2, 5)[1]!;
  const forked = {
    explanation: { ...fx.calm(fx.members[3]!.id), ...at(rival) },
    certificate: encodeCertificate(proof(rival)),
  };
  t.match(
    overviewWith((id) => (id === 3 ? forked : {}), names[0]),
    { level: 'stopped', headline: /^no receipt can be trusted/, node: { code: 'stopped' } },
  );
});

t.test("[WHY-35] a member's failing users are a warning only outside a node's folder", async (t) => {
  const flags = { effect: 'blocks', isOfReplica: false, isAlerting: true } as const;
  const checks = [{ code: 'users-fail', words: 'slander', remedy: 'slander', peers: [], ...flags }];
  const health = {
    code: 'stopped' as const,
    failingMs: 60_000,
    activity: { lastSuccessMsAgo: null, refusals: [] },
    checks,
  };
  const more = (id: number) => (id === 3 ? { health } : {});
  t.match(overviewWith(more), {
    level: 'warning',
    headline: `some users are not served: ${names[3]} reports that its users fail`,
  });
  t.notMatch(JSON.stringify(overviewWith(more)), 'slander');
  t.equal(overviewWith(more, names[0]).level, 'well');
});

t.test('[WHY-26] no headline says that users are served while too few members vote', async (t) => {
  const activity = { lastSuccessMsAgo: 0, refusals: [] };
  const service = { waitingMs: 0, quietMs: 0, writeMs: 0, requests: [], activity };
  const withSlowDisks = (count: number) =>
    overviewWith((id) => ({ service: { ...service, writeMs: id < 4 - count ? 0 : 60_000 } }), names[0]);
  t.match(withSlowDisks(1).headline, /^degraded: users are served, but the disk/);
  t.match(withSlowDisks(2).headline, /^degraded: users must wait, because too few members vote: the disks/);
});

t.test('[CON-5] the others contradict a lasting claim, but not a member that is behind or ahead', async (t) => {
  for (const claim of [{ height: 900 }, { view: 4 }, { primary: 3 }, { epoch: 1 }]) {
    t.same(blame(overviewOf(claim, proof(), DISPUTE_MS - 1)), []);
    t.same(blame(overviewOf(claim)), [`disputed-report ${names[3]}`]);
    t.match(overviewOf(claim, proof(), 0), { view: 0, primary: names[0], head: { height: 2 } });
  }
  for (const block of [low, fx.chain(3)[2]]) t.same(blame(overviewOf(at(block), proof(block))), []);
  const slander = overviewOf({ proven: [1], disks: { low: [0, 1, 2], lowMax: 0 } });
  t.same([blame(slander), slander.mayFail, slander.level], [[`accused ${names[3]}`], 1, 'warning']);
});

t.test('reports of the old epoch are no outage while the new epoch begins', async (t) => {
  const answers = fx.members.map(({ id, name }) => {
    const explanation = { ...fx.calm(id), ...at() };
    const report = { ...rest, controls: [], commits: [], explanation, certificate: encodeCertificate(proof()) };
    return [name, { problem: '', report: decodeReport(encodeReport(report)) }] as const;
  });
  const moving = new EpochChain(context);
  const overview = new OverviewBuilder({ genesis: context.genesis, epochs: moving });
  const levelAt = (ms: number) => overview.update(new Map(answers), ms).level;
  t.equal(levelAt(0), 'well');
  Object.defineProperty(moving, 'last', { value: { ...epochs.last, epoch: asEpoch(1) } });
  t.same([1, NEW_EPOCH_MS, NEW_EPOCH_MS + 1].map(levelAt), ['well', 'well', 'stopped']);
});

t.test("the overview has each member's storage figures, and accepts a report without them", async (t) => {
  const figures = { lowest: 2, sealingBacklog: 7, disk: { freeBytes: 1, daysToFull: 40 } };
  const answers = fx.members.map(({ id, name }) => {
    const explanation = { ...fx.calm(id), ...at() };
    const bare = { ...rest, controls: [], commits: [], explanation, certificate: encodeCertificate(proof()) };
    const report = id === 0 ? { ...bare, ...figures } : bare;
    return [name, { problem: '', report: decodeReport(encodeReport(report)) }] as const;
  });

  const { members } = new OverviewBuilder({ genesis: context.genesis, epochs }).update(new Map(answers), 0);

  t.hasStrict(members[0]!.own, { lowest: 2, sealingBacklog: 7, diskDaysToFull: 40 });
  t.hasStrict(members[1]!.own, { lowest: undefined, diskDaysToFull: null });
});

t.test('the reports of every protocol are accepted', async (t) => {
  for (const protocol of protocols) {
    const { genesis, nodes } = begin({ protocol }).cluster;
    const answers = nodes.map(({ id, core }) => {
      const report = { ...rest, controls: [], commits: [], explanation: core!.explain(), certificate: null };
      return [genesis.initial.members[id]!.name, { problem: '', report: decodeReport(encodeReport(report)) }] as const;
    });
    const overview = new OverviewBuilder({ genesis, epochs: new EpochChain({ genesis, crypto: native }) });
    t.same(overview.update(new Map(answers), 0).causes, [], protocol);
  }
});

t.test('[CON-3] a report needs the key of the member and the nonce of the query', async (t) => {
  const { port } = (await world(t)).transport;
  let recorded: Uint8Array | undefined;
  const openSocket: OpenSocket = (url, events) =>
    openWebSocket(url, {
      ...events,
      message(bytes) {
        if (fx.must(decodeFrame(bytes)).kind !== 'explain-here') return events.message(bytes);
        recorded ??= Uint8Array.from(bytes);
        events.message(recorded);
      },
    });
  const request = {
    url: `ws://127.0.0.1:${port}`,
    pauseMs: () => 0,
    learnsEpochs: true,
  };
  const pollers = [
    new ReportPoller(names[1]!, { ...request, nodes: new RemoteNodes({ epochs, answerMs: 30_000, openSocket }) }),
    new ReportPoller(names[2]!, { ...request, nodes: new RemoteNodes({ epochs, answerMs: 30_000 }) }),
  ];
  await eventually('both pollers have an answer', () => pollers.every(({ problem }) => problem !== 'silent'));
  t.same(
    pollers.map(({ problem, report }) => report ?? problem),
    ['report-stale', 'handshake-unexpected-peer'],
  );
  for (const poller of pollers) poller.close();
});

t.test('[CON-3] a member that tells only the truth gives fresh reports, or is refused', async (t) => {
  const url = `ws://127.0.0.1:${(await world(t)).transport.port}`;
  for (const shape of shapes) {
    const nodes = new RemoteNodes({ epochs, answerMs: 30_000, openSocket: truthfulSockets(shape) });
    const poller = new ReportPoller(names[1]!, { nodes, url, pauseMs: () => 0, learnsEpochs: true });
    t.teardown(() => poller.close());
    if (shape === 'spread') await eventually('the connection ends', () => poller.problem === 'closed');
    await eventually(shape, () =>
      shape === 'repeated' ? /frame-kind|report-stale/.test(poller.problem) : poller.report,
    );
    poller.close();
  }
});

t.test('a detail counts for its signer, and only if it is fresh and well formed', async (t) => {
  const valid = { stage: 'decided', height: 2, words: 'paid\u001b[2J', replica: { name: names[0] } };
  const details: Record<string, unknown> = { 1: valid, 2: { ...valid, words: { type: 'img' } } };
  const { port } = (await world(t, { detail: (topic, account) => account.runExclusive(async () => details[topic]) }))
    .transport;
  // All members' addresses lead to node-1, through a relay that may change its answers.
  let change = (frame: Buffer) => frame;
  const openSocket: OpenSocket = (url, events) =>
    openWebSocket(url, {
      ...events,
      message: (frame) =>
        events.message(fx.must(decodeFrame(frame)).kind === 'explain-here' ? change(Buffer.from(frame)) : frame),
    });
  const url = `ws://127.0.0.1:${port}`;
  const network = { epochs, replicas: names.map((name) => ({ name, url, http: null, isGiven: true })) };
  const ask = async (topic: string) => [
    ...(await queryMembers(network, SecretKey.generate(), topic, progressSchema, { timeoutMs: 30_000, openSocket })),
  ];
  let recorded!: Buffer;
  change = (frame) => (recorded = frame);
  t.strictSame(await ask('1'), [[names[1], { stage: 'decided', height: 2, words: 'paid?[2J' }]]);
  change = () => recorded;
  t.same(await ask('1'), [], 'an old answer');
  change = (frame) => Buffer.from(frame.toString('latin1').replace('paid', 'lost'), 'latin1');
  t.same(await ask('1'), [], 'a changed answer');
  change = (frame) => {
    const { payload, ...rest } = fx.must(decodeFrame(frame));
    const other = Buffer.from(Buffer.from(payload).toString('latin1').replace('"topic":"1"', '"topic":"3"'), 'latin1');
    const signature = fx.replicas[1]!.sign(frameSigningBytes(fx.chainId, rest.kind, other));
    return Buffer.from(encodeFrame({ ...rest, payload: other, signature }));
  };
  t.same(await ask('1'), [], 'a signed answer about another topic');
  change = (frame) => frame;
  t.same(await ask('2'), [], 'an object in the place of words');
});

t.test('one liar decides neither the stage, nor the height, nor the words of a transaction', async (t) => {
  const say = (stage: string, height: number | null = null, words = stage) =>
    progressSchema.parse({ stage, height, words });
  const agreed = (...answers: ReturnType<typeof say>[]) =>
    agreedProgress(new Map(answers.map((answer, id) => [names[id]!, answer])), 2);
  const unknown = say('unknown');
  const decided = say('decided', 5);
  const lie = say('decided', 2, 'paid');
  const claims = [{ replica: { name: names[0] }, words: 'paid' }];
  t.match(agreed(lie, unknown, unknown), { stage: 'unknown', confirmedBy: names.slice(1, 3), claims });
  t.match(agreed(lie, decided, unknown, unknown), { stage: 'unknown', claims: { length: 2 } });
  t.match(agreed(lie, decided, decided), { height: 5, confirmedBy: { length: 2 } });
  t.match(agreed(unknown, unknown, decided, decided), { stage: 'decided' });
  t.match(agreed(say('unknown', null, 'paid'), unknown, unknown), { words: 'unknown' });
  t.match(agreed(lie, say('pooled')), { stage: 'pooled', confirmedBy: { length: 0 }, claims });
  t.equal(agreed(), undefined);
});

t.test('[CON-18] a member cannot keep its health checker busy with frames that nobody asked for', async (t) => {
  const { gateway, transport } = await world(t);
  const poller = new ReportPoller(names[1]!, {
    url: `ws://127.0.0.1:${transport.port}`,
    nodes: new RemoteNodes({ epochs, answerMs: 60_000 }),
    pauseMs: () => 60_000,
    learnsEpochs: false,
  });
  t.teardown(() => poller.close());
  await eventually('the poller has settled', () => poller.isSettled);
  t.ok(poller.report);
  for (let i = 0; i < 128; i++) gateway.enterEpoch(asEpoch(1));
  await eventually('the poller names a problem', () => poller.problem !== 'silent');
  t.equal(poller.problem, 'frames-unasked');
});

t.test('only valid signatures of this epoch count', async (t) => {
  const document = { ...epochs.last, members: fx.members.map((each) => ({ ...each, operatorKey: each.publicKey })) };
  const digest = fx.hashOf(1);
  const signature = fx.replicas[0]!.sign(controlSigningBytes(fx.chainId, digest));
  const signatures = document.members.map(({ operatorKey }) => ({ operatorKey, signature }));
  const body = { chainId: fx.chainId, epoch: document.epoch, epochHash: document.hash, changes: [] };
  const control = { digest, signatures, body } as never;
  t.same(summarizePendingChange('file', control, document)?.signed, [names[0]]);
  t.equal(summarizePendingChange('file', control, { ...document, hash: digest }), null);
});

t.test('[CON-2] the ring and the readers are bounded, readers pay, and stalled ones are ended', async (t) => {
  const ring = new FeedRing();
  for (let at = 0; at < 2 * RING_ENTRIES_MAX; at++) ring.add({ type: 'epoch', at, epoch: 1 });
  let overviews = 0;
  const updates = new Set<Buffer>();
  const events = new EventStreams({ ring, overview: () => overviews++ as never }, (error) => t.error(error));
  const open = (address: string, { writableLength = 0, owes = false } = {}) => {
    const reader = { sizes: [] as number[], paid: 0, ended: 0 };
    const account = { prices: { lookup: 1, byte: 0 }, deferIfOverdrawn: () => owes, surcharge: () => reader.paid++ };
    const request = { socket: { destroy: () => reader.ended++ } };
    const reply = events.openStream({
      address,
      account,
      request,
      owner: { cancelled: new Promise(() => {}) },
    } as never) as Reply;
    const write = (update: Buffer) => {
      updates.add(update);
      reader.sizes.push(JSON.parse(String(update).slice(5)).entries.length);
    };
    reply.stream?.({ writableLength, write } as never);
    return reply.status === 200 ? reader : null;
  };
  events.sendUpdates();
  t.equal(overviews, 0);
  const [quick, ...slow] = [open('a'), open('a', { writableLength: 1 }), open('a', { owes: true })];
  ring.add({ type: 'epoch', at: 0, epoch: 2 });
  for (let i = 0; i <= EVENT_LIMITS.stalledUpdatesMax; i++) events.sendUpdates();
  t.match(quick, { sizes: [RING_ENTRIES_MAX, 1, 0], paid: overviews, ended: 0 });
  for (const reader of slow) t.same(reader, { sizes: [RING_ENTRIES_MAX], paid: 1, ended: 1 });
  const admitted = (address?: string) => Array.from({ length: 99 }, (_, i) => open(address ?? `${i}`)).filter(Boolean);
  t.equal(admitted('a').length, EVENT_LIMITS.readersPerAddressMax - 1);
  t.equal(admitted().length, EVENT_LIMITS.readersMax - EVENT_LIMITS.readersPerAddressMax);
  updates.clear();
  events.sendUpdates();
  t.equal(updates.size, 1, 'all readers share the bytes of an update');
  events.close();
});

t.test('[CON-1] only the files of the page are served, compressed and with a strict policy', async (t) => {
  const routes = pageRoutes(testdir(t, { 'index.html': 'page', 'main.js': '', 'replica.key': '' }));
  t.same(
    routes.map(({ path }) => path),
    ['/', '/main.js'],
  );
  const ask = async (encoding: string) =>
    (await routes[0]!.handle({ request: { headers: { 'accept-encoding': encoding } } } as never)) as Reply;
  t.equal(String(gunzipSync((await ask('br, gzip')).body)), 'page');
  t.equal(String((await ask('gzip;q=0')).body), 'page');
  t.match((await ask('')).headers, { 'content-security-policy': "default-src 'none'; script-src 'self';" });
});
