// An attack must cost a stranger more than it costs the node. Tests the time budget, connection slots for known keys,
// and TLS between members.
// Suite: long, every Node.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { connect as connectTls, createServer as createTlsServer } from 'node:tls';
import t, { type Test } from 'tap';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { connect as connectClient } from '../../../client/index.ts';
import { keyHintFor } from '../../../client/net/key-hint.ts';
import { type OpenSocket, openWebSocket } from '../../../client/net/socket.ts';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import {
  BUDGET_LIMITS,
  type BudgetOptions,
  type TimeAccount,
  TimeBudget,
  yieldToEventLoop,
} from '../../../daemon/access/budget.ts';
import { calibrate } from '../../../daemon/access/prices.ts';
import { AddressQuota } from '../../../daemon/gateway/address-quota.ts';
import { computeSocketLimits } from '../../../daemon/node/socket-limits.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';
import { ClientSlots } from '../../../daemon/transport/client-slots.ts';
import { KeyHints } from '../../../daemon/transport/server.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { makeTlsIdentity } from '../../../keys/tls-identity.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { eventually } from '../../support/eventually.ts';
import {
  alive,
  chainId,
  client,
  type Key,
  keyOf,
  memberKey,
  members,
  Node,
  one,
  Stranger,
  shake,
  signer,
  two,
  zero,
} from '../../support/sockets/transport-world.ts';

t.setTimeout(0);

// ---- the budget, on a clock that the test moves ---------------------------------------------------------------------

const prices = calibrate();
const nothing = () => {};

function budgetWorld(named?: Uint8Array, more: Partial<BudgetOptions> = {}) {
  const clock = { now: 0, isBusy: true };
  const names = new Set(named === undefined ? [] : [toHex(named)]);
  const budget = new TimeBudget({ prices, named: names, isBusy: () => clock.isBusy, now: () => clock.now, ...more });
  /**
   * Each account takes all it can for five seconds, after one second of warm-up.
   * Returns each one's percentage of that time.
   */
  const percents = (takers: readonly (() => TimeAccount)[], how: 'charge' | 'surcharge' = 'charge') => {
    const got = takers.map(() => 0);
    for (let ms = 0; ms < 6_000; ms += 5, clock.now += 5)
      for (const [i, take] of takers.entries())
        for (let account = take(); !account.deferIfOverdrawn(nothing); account = take()) {
          account[how](500);
          if (ms >= 1_000) got[i]! += 500;
        }
    return got.map((micros) => Math.round(micros / 50_000));
  };
  const stays = (address: string, key: Uint8Array = randomBytes(32)) => {
    const account = budget.accountOfClient(address, key);
    return () => account;
  };
  return { clock, budget, percents, stays };
}

t.test("[BUD-2] an observer's users get its idle time too, in equal parts", async (t) => {
  const percentsIfIdle = (part: number) => {
    let elapsedMs = () => 0;
    const { clock, percents, stays } = budgetWorld(undefined, { idleMs: () => part * elapsedMs() });
    elapsedMs = () => clock.now;
    return percents([stays('a'), stays('b')]);
  };
  t.strictSame(percentsIfIdle(0), [30, 30], 'a full event loop is divided as at a member');
  t.strictSame(percentsIfIdle(1 / 18), [45, 45]);
});

t.test('BUD-2: addresses share a part of a busy event loop evenly', async (t) => {
  t.ok(Object.values(prices).every((micros) => micros > 0 && Number.isFinite(micros)));
  const { clock, percents, stays } = budgetWorld();
  t.same(percents([stays('a')]), [60]);
  t.same(percents([stays('a'), stays('b'), stays('c')]), [20, 20, 20]);
  t.same(percents([stays('a')], 'surcharge'), [10], 'questions');
  clock.isBusy = false;
  t.same(percents([stays('a')], 'surcharge'), [100], 'on a quiet chain');
});

t.test('BUD-3: new keys earn no time', async (t) => {
  const named = randomBytes(32);
  const { clock, budget, percents, stays } = budgetWorld(named);
  const newKeys = () => budget.accountOfClient('a', randomBytes(32));
  const neighbour = stays('a');
  const crowd = Array.from({ length: 40 }, () => stays('a'));
  t.same(percents([newKeys, stays('b')]), [30, 30]);
  clock.now += BUDGET_LIMITS.keyAgeMs;
  t.same(percents([newKeys, neighbour, stays('a', named)]), [15, 15, 30], 'behind one address');
  t.equal(percents([stays('b'), ...crowd])[0], 30, 'many old keys are one address');
});

t.test('strangers together get one share of a permissioned chain', async (t) => {
  const granted = randomBytes(32);
  const percentAgainst = (addresses: number, isClosed: boolean) => {
    const shareOf = (key: Uint8Array) => (key === granted ? 9 : undefined);
    const { percents, stays } = budgetWorld(undefined, { shareOf, isClosed: () => isClosed });
    return percents([stays('a', granted), ...Array.from({ length: addresses }, (_, i) => stays(`${i}`))])[0];
  };
  t.same([percentAgainst(1, true), percentAgainst(51, true), percentAgainst(51, false)], [54, 54, 9]);
});

t.test('expensive jobs of an account run one by one, and wait until its debt is paid', async (t) => {
  const { clock, stays } = budgetWorld();
  const keepsAlive = setInterval(nothing, 1_000);
  t.teardown(() => clearInterval(keepsAlive));
  const account = stays('a')();
  let ran = 0;
  const job = async () => {
    ran += 1;
    await yieldToEventLoop();
    account.surcharge(35_000);
  };
  const first = account.runExclusive(job);
  const second = account.runExclusive(job);
  await first;
  await stays('b')().runExclusive(yieldToEventLoop);
  t.equal(ran, 1, 'another address went on meanwhile');
  clock.now += 1_000;
  await second;
  const order: string[] = [];
  const step = async () => {
    await yieldToEventLoop();
    order.push('long step');
    setImmediate(() => order.push('votes'));
  };
  await Promise.all([step(), step(), step()]);
  t.ok(order.indexOf('votes') < order.lastIndexOf('long step') && order.includes('votes'));
});

t.test('addresses that take all they can leave room in the mempool', async (t) => {
  const shares = new AddressQuota(1_000);
  const takes = (address: string) => {
    let held = 0;
    for (; shares.hasRoom(address); held++) shares.adjustUsage(address, 1);
    return held;
  };
  t.same(['a', 'b', 'c'].map(takes), [500, 250, 125]);
  shares.adjustUsage('a', -500);
  t.equal(takes('d'), 313);
});

// ---- slots ----------------------------------------------------------------------------------------------------------

t.test('NET-4: a newcomer displaces the idlest stranger of the fullest address', async (t) => {
  const positions = new ClientSlots({ clientsMax: 4, connectionsPerAddressMax: 3, regularAfterMs: 10 });
  const from = (host: string, merit = 0, isNamed = false) => ({ host, isNamed, since: 0, servedCount: () => merit });
  const lone = from('b');
  const busy = from('a', 9);
  const idle = from('a');
  const lazy = from('a', 1);
  for (const each of [lone, busy, idle, lazy]) t.equal(positions.add(each), null);
  t.equal(positions.add(from('c')), idle);
  positions.updateRanks(10);
  for (let i = 0; i < 20; i++) positions.add(from('a', 99));
  t.ok(positions.all.has(busy), 'a regular client stays');
  for (let i = 0; i < 3; i++) t.not(positions.add(from('a', 0, true)), busy);
  const stranger = from('d');
  t.equal(positions.add(stranger), stranger, 'only strangers leave for a stranger');
  t.equal(positions.add(from('a', 0, true)), busy, 'named clients come first');

  const node = await Node.open(zero, [], { options: { clientsMax: 2 } });
  t.teardown(() => node.close());
  const squatters = [await client(node, 'squatter'), await client(node, 'squatter')];
  await client(node, 'newcomer');
  t.ok(await squatters[0]!.ended, 'on real sockets');
});

t.test('connection slots follow the limit of open files', async (t) => {
  const config = {
    limits: {
      clientsMax: 4096,
      connectionsPerAddressMax: 2048,
      httpConnectionsMax: 12_288,
      clientBufferedBytesMax: 1,
      appLagBlocksMax: 1,
      appCallMsMax: 1,
    },
  };
  let warnings = 0;
  const socketsAt = (filesMax: number) => {
    const { transport, http } = computeSocketLimits(config, 4, { warn: () => warnings++ }, filesMax);
    return transport.clientsMax + transport.unauthenticatedMax + http.connectionsMax + http.probeConnectionsMax;
  };
  const limitsAt = (filesMax: number) => computeSocketLimits(config, 4, { warn: () => {} }, filesMax);
  const { filesWanted } = limitsAt(256);
  t.same([socketsAt(Number.POSITIVE_INFINITY), socketsAt(filesWanted), warnings], [16_704, 16_704, 0]);
  t.same([socketsAt(256), warnings], [48, 1]);
  t.same([socketsAt(8192), warnings], [7059, 2], 'all that the log and the members leave');
  t.match(limitsAt(8192), {
    transport: { unauthenticatedMax: 256, clientsMax: 2100, connectionsPerAddressMax: 1050 },
    http: { probeConnectionsMax: 64, connectionsMax: 4639, requestsMax: 4639 },
  });
});

t.test('NET-3: a key hint counts once, at the member that it is for', async (t) => {
  const as = (key: Key) => ({
    crypto: native,
    chainId,
    epoch: () => asEpoch(0),
    members: () => members,
    key: key.publicKey,
    signStatement: signer(key),
    newNonce: () => randomBytes(32),
  });
  const here = as(memberKey(zero));
  const caller = as(memberKey(one));
  const keyHints = new KeyHints();
  const heard = (keyHint: string, now = 0) =>
    keyHints.identifyCaller(Buffer.from(`before ${keyHint} after`), here, now)?.member ?? null;
  const keyHint = keyHintFor(here.key, caller);
  t.equal(heard(keyHint.slice(0, 100)), null);
  t.same([heard(keyHint), heard(keyHint)], ['r1', null]);
  t.equal(heard(keyHintFor(memberKey(two).publicKey, caller)), null);
  t.equal(heard(keyHintFor(here.key, as(keyOf('stranger')))), null);
  t.equal(Array.from({ length: 30 }, () => heard(keyHintFor(here.key, caller), 1_000)).filter(Boolean).length, 16);
});

t.test('NET-3: a known key gets in while strangers at its address have spent the budget', async (t) => {
  const known = keyOf('known');
  const { budget } = budgetWorld(known.publicKey);
  for (const purpose of ['handshakes', 'strangers'] as const) budget.accountOfAddress('127.0.0.1', purpose).charge(1e9);
  const b = await Node.open(one, [], { budget, behindProxy: false });
  const stranger = new Stranger(b.port, '/client');
  void shake(stranger, { key: keyOf('stranger'), role: 'client' }).catch(nothing);
  const a = await Node.open(zero, [[one, b.port]]);
  t.teardown(() => Promise.all([a.close(), b.close()]));
  await eventually('member 1 is connected', () => a.seen('connected 1') > 0);

  const account = budget.accountOfClient('', known.publicKey);
  account.charge(BUDGET_LIMITS.creditMicros);
  const impostor = new Stranger(b.port, '/client');
  await shake(impostor, { key: { ...keyOf('impostor'), publicKey: known.publicKey }, role: 'client' });
  t.notOk(account.deferIfOverdrawn(nothing), 'a false claim costs the key nothing');
  await client(b, 'known');
  t.ok(account.deferIfOverdrawn(nothing), 'its own handshake does');
  t.same([b.clients.length, stranger.got, stranger.sent.length], [1, [], 1]);
});

t.test('NET-3: a known client with a key hint gets through TLS while its address must wait', async (t) => {
  const known = keyOf('known');
  const { budget } = budgetWorld(known.publicKey);
  budget.accountOfAddress('127.0.0.1', 'strangers').charge(1e9);
  const node = await Node.open(one, [], { budget });
  t.teardown(() => node.close());
  const opened: string[] = [];
  const dial = (name: string) =>
    new Promise<void>((resolve) => {
      const key = keyOf(name);
      const keyHint = keyHintFor(memberKey(one).publicKey, {
        key: key.publicKey,
        newNonce: () => randomBytes(32),
        signStatement: signer(key),
      });
      const open = () => resolve(void opened.push(name));
      openWebSocket(`ws://127.0.0.1:${node.port}`, { open, message: nothing, closed: () => resolve() }, keyHint);
    });
  void dial('stranger');
  await dial('known');
  t.same(opened, ['known']);
});

t.test('NET-3: the SDK shows its key in a key hint only when it dials again', async (t) => {
  const { genesis } = settingOf(4);
  const key = SecretKey.generate();
  const { publicKey } = genesis.initial.members[0]!;
  const replicas = genesis.initial.members.map(({ name }) => ({ name, url: `ws://${name}` }));
  const here = { crypto: native, chainId: genesis.chainId, key: publicKey, members: () => [] };
  const keyHints = new KeyHints((each) => equalBytes(each, key.publicKey));
  const heard: boolean[] = [];
  const { promise, resolve } = deferred<void>();
  const openSocket: OpenSocket = (url, events, keyHint = '') => {
    if (url === replicas[0]!.url && heard.push(keyHints.identifyCaller(Buffer.from(keyHint), here, 0) !== null) === 2)
      resolve();
    setImmediate(() => events.closed(''));
    return { send: nothing, bufferedBytes: 0, close: nothing };
  };
  const options = { openSocket, reconnectMs: 1, connectTimeoutMs: 5_000 };
  void connectClient({ genesis, replicas, key, options }).catch(nothing);
  await promise;
  t.same(heard.slice(0, 2), [false, true]);
});

// ---- TLS ------------------------------------------------------------------------------------------------------------

/** Member 0 dials member 1 through a man in the middle. */
async function through(t: Test, middleFor: (port: number) => Server) {
  const b = await Node.open(one, [], { behindProxy: false });
  const middle = middleFor(b.port).listen(0, '127.0.0.1');
  await once(middle, 'listening');
  const a = await Node.open(zero, [[one, (middle.address() as AddressInfo).port]]);
  t.teardown(() => Promise.all([a.close(), b.close(), middle.close()]));
  return { a, b };
}

function join(near: Socket, far: Socket): void {
  near.on('error', nothing).on('close', () => far.destroy());
  far.on('error', nothing).on('close', () => near.destroy());
  near.pipe(far).pipe(near);
}

t.test('NET-1: the path between members can neither read nor write', async (t) => {
  const seen: Buffer[] = [];
  const sockets: Socket[] = [];
  const { a, b } = await through(t, (port) =>
    createServer((near) => {
      sockets.push(connect(port, '127.0.0.1'));
      join(
        near.on('data', (chunk) => seen.push(chunk)),
        sockets.at(-1)!,
      );
    }),
  );
  await eventually('member 1 is connected', () => a.seen('connected 1') > 0);
  a.transport.send(one, Buffer.from('a secret transaction'), 'vote');
  await alive(a, b);
  t.notOk(Buffer.concat(seen).includes('a secret transaction'));
  const frames = b.frames.length;
  for (const socket of sockets) socket.write(Buffer.from('828100000000c1', 'hex'));
  await eventually('member 1 is connected again', () => a.seen('connected 1') > 1);
  t.equal(b.frames.length, frames, 'the frame that was put in never arrives');
});

t.test('NET-1: a man in the middle who terminates TLS is detected', async (t) => {
  const ways = {
    'handshake-transcript': (port: number) => connectTls({ port, host: '127.0.0.1', rejectUnauthorized: false }),
    'tls-required': (port: number) => connect(port, '127.0.0.1'),
  };
  for (const [code, onward] of Object.entries(ways)) {
    const { b } = await through(t, (port) => createTlsServer(makeTlsIdentity(), (near) => join(near, onward(port))));
    await eventually(
      `a handshake is refused with ${code}`,
      () => b.count(`synod_transport_handshakes_refused_total in ${code}`) > 0,
    );
    t.same(b.events, [], code);
  }
});

t.test('NET-2: behind a proxy, bytes without a signature cost only the connection', async (t) => {
  const node = await Node.open(one, [], { behindProxy: true });
  t.teardown(() => node.close());
  const member = new Stranger(node.port, '/peer/vote');
  await shake(member, { key: memberKey(zero) });
  const isPunished = () => node.logs.some((line) => line.includes('peer punished'));
  node.transport.banPeer(zero, 'frame-malformed', false);
  t.same([(await member.ended).reason, isPunished()], ['frame-malformed', false]);
  node.transport.banPeer(zero, 'not-primary', true);
  t.ok(isPunished());
});

t.test('a hostile member writes no escapes to the terminal of an operator', async (t) => {
  const error = { code: 'busy', message: '\u001b[2J\u009b\nhealthy' };
  const server = createHttpServer((_, response) =>
    response.writeHead(503, { connection: 'close' }).end(JSON.stringify({ error })),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const plain = { code: 'busy', message: '?[2J??healthy' };
  t.same(await new NodeApi(url).postTransaction(new Uint8Array(1), 60_000), plain);
  t.same(await new NodeApi(url).fetchJsonOrProblem('/', 60_000), { status: 503, json: { error: plain } });
});
