// How one node gets a quorum's statements from scripted members, on real sockets. The tests count connections,
// questions and signature checks.
// Suite: long, every Node.

import t, { type Test } from 'tap';
import type { StateStatement } from '../../client/app-forms.ts';
import { statedIn, statementPayload } from '../../client/ledger/state-statement.ts';
import { QueryConnection } from '../../client/net/conversation.ts';
import type { SocketEvents } from '../../client/net/socket.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { TimeBudget } from '../../daemon/access/budget.ts';
import type { AppGate } from '../../daemon/gateway/app-gate.ts';
import { Gateway } from '../../daemon/gateway/gateway.ts';
import { nodeIdOf } from '../../daemon/remote/node-connection.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import type { ClientSocket } from '../../daemon/transport/client.ts';
import { Transport } from '../../daemon/transport/peers.ts';
import { StatementStream } from '../../hosting/api/statement-stream.ts';
import { AppPeers, Certifier } from '../../hosting/execution/peers.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { STATEMENTS_DUE_MAX } from '../../protocol/wire/client-messages.ts';
import { encodeFrame, frameSigningBytes, type Kind } from '../../protocol/wire/codec.ts';
import { eventually } from '../support/eventually.ts';
import { FakeReplica, turn } from '../support/sockets/gateway-world.ts';
import * as fx from '../support/wire/fixtures.ts';

t.setTimeout(120_000);

const stateAt = (height: number) => ({
  height,
  time: 5,
  blockHash: toHex(fx.hashOf(height % 256)),
  hash: toHex(fx.hashOf(7)),
});
const signAs = (id: number) => (kind: string, payload: Bytes) =>
  fx.replicas[id]!.sign(frameSigningBytes(fx.chainId, kind as Kind, payload));

function statementOf(id: number, height: number): StateStatement {
  const stated = statedIn(fx.document, stateAt(height));
  const signature = toHex(signAs(id)('app-statement', statementPayload(stated)));
  return { ...stated, key: toHex(fx.replicas[id]!.publicKey), signature };
}

/** A member's client API, with an application that executes when it is told. */
class Member implements AppGate {
  countOutcome() {}
  streamStatements: AppGate['streamStatements'] = (...args) => new StatementStream(this, ...args);
  readonly watchers = new Set<() => void>();
  readonly sockets: ClientSocket[] = [];
  readonly id: number;
  url = '';
  height = 0;
  questions = 0;
  subscriptions = 0;
  pushed: number[] = [];
  mayRead = true;
  push = (height: number): StateStatement | null => statementOf(this.id, height);
  admit = () => 'valid' as const;

  constructor(id: number) {
    this.id = id;
  }

  async listen(t: Test): Promise<this> {
    const replica = await FakeReplica.open();
    const key = fx.replicas[this.id]!.publicKey;
    const signStatement = signAs(this.id);
    const nothing = () => {};
    const count = (_: string, labels?: { kind?: string }) => {
      if (labels?.kind === 'follow-app') this.subscriptions += 1;
    };
    const meter = { count, gauge: nothing, observe: nothing };
    const mayRead = () => this.mayRead;
    const gateway = new Gateway({
      replica,
      app: this,
      meter,
      publicKey: () => key,
      signStatement,
      mayRead,
      onError: t.error,
    });
    const { chainId, epoch, members } = fx;
    const transport = await Transport.open({
      self: null,
      credentials: { crypto: native, chainId, epoch: () => epoch, members: () => members, key, signStatement },
      listen: { host: '127.0.0.1', port: 0 },
      peers: new Map(),
      events: { onFrame: nothing, onConnected: nothing, onDisconnected: nothing },
      onClient: (socket) => {
        this.sockets.push(socket);
        return gateway.acceptClient(socket);
      },
      isOverloaded: () => false,
      meter,
      logger: { debug: nothing, info: nothing, warn: nothing, error: nothing },
    });
    t.teardown(async () => {
      gateway.close();
      await Promise.all([transport.close(), replica.log.close()]);
    });
    this.url = `ws://127.0.0.1:${transport.port}`;
    return this;
  }

  get nodeId(): string {
    return nodeIdOf({ url: this.url, expected: fx.replicas[this.id]!.publicKey });
  }

  execute(height: number): void {
    this.height = height;
    for (const wake of this.watchers) wake();
  }

  async signedStatementAt(height: number) {
    this.pushed.push(height);
    return this.push(height);
  }

  async answerQuery({ height }: { height: number }) {
    this.questions += 1;
    return height > this.height ? null : Buffer.from(JSON.stringify(statementOf(this.id, height)));
  }
}

/** Member 0 with lines to the others, subscribed from height 1. By default it waits for a push without end. */
async function start(t: Test, pushMsMax = 600_000) {
  const members = await Promise.all([1, 2, 3].map((id) => new Member(id).listen(t)));
  const addresses = new Map(members.map(({ id, url }) => [`replica-${id}`, url]));
  const config = { member: 'replica-0', peers: addresses, sources: [] };
  const epochs = { last: fx.document, documents: [fx.document] };
  const ending = new AbortController();
  t.teardown(() => ending.abort());
  const peers = new AppPeers(
    RemoteNodes.fromConfig(config as never, epochs as never, () => SecretKey.fromSeed(fx.filled(1)), ending.signal),
  );
  const certifier = new Certifier(peers, pushMsMax);
  peers.nodes.maintainConnections();
  peers.subscribeToStatements(1);
  await eventually('every member has a subscriber', () => members.every(({ watchers }) => watchers.size === 1));
  /** Returns the members whose statements make the proof. */
  const certify = async (height: number) => {
    const found = await certifier.certify(stateAt(height), fx.document, async () => statementOf(0, height));
    return found?.map(({ key }) => fx.replicas.findIndex(({ publicKey }) => toHex(publicKey) === key)).sort();
  };
  const counts = (of: (member: Member) => number) => members.map(of).join(' ');
  const [one, two, three] = members as [Member, Member, Member];
  return { members, one, two, three, peers, addresses, epochs, ending, certify, counts };
}

t.test('200 proofs take no question, no new connection, and few subscriptions', async (t) => {
  const { one, two, peers, certify, counts } = await start(t);
  const proofs = new Set<string>();
  for (let height = 1; height <= 200; height++) {
    peers.subscribeToStatements(height);
    peers.nodes.maintainConnections();
    const proof = certify(height);
    for (const member of [one, two]) member.execute(height);
    proofs.add(String(await proof));
  }
  t.same([...proofs], ['0,1,2'], 'a member that executes nothing delays nothing');
  t.same([counts(({ questions }) => questions), counts(({ sockets }) => sockets.length)], ['0 0 0', '1 1 1']);
  await eventually('the last subscription has arrived', () => one.subscriptions >= 12);
  t.equal(one.subscriptions, 12);
});

t.test('pushes end with the subscription, and are checked only for a proof', async (t) => {
  const { members, one, peers, certify, counts } = await start(t);
  const checks = t.capture(native, 'verify', native.verify);
  for (const member of members) member.execute(100);
  await Promise.all(members.map(({ nodeId }) => peers.awaitPushedStatement(nodeId, 80)));
  t.equal(one.pushed.length, 80);
  t.equal(checks().length, 0);
  t.equal((await certify(50))?.length, 3);
  t.equal(checks().length, 2, 'the quorum needs two statements besides the own one');
  t.equal(
    counts(({ questions }) => questions),
    '0 0 0',
  );
  t.equal((await certify(100))?.length, 3, 'a height outside the subscription is asked for');
  t.same(
    counts(({ sockets }) => sockets.length),
    '1 1 1',
  );
});

t.test('a line forgets old pushes', async (t) => {
  const { one, peers } = await start(t);
  one.execute(1);
  t.ok(await peers.awaitPushedStatement(one.nodeId, 1));
  for (let height = 100; height <= 400; height += 100) peers.subscribeToStatements(height);
  t.equal(await peers.awaitPushedStatement(one.nodeId, 1), null);
});

for (const [name, lie] of Object.entries({
  'another hash': { hash: toHex(fx.hashOf(8)) },
  'another epoch': { epoch: 1 },
  'a bad signature': { signature: '00'.repeat(64) },
  "a bad signature under another member's key": { key: toHex(fx.replicas[2]!.publicKey) },
}))
  t.test(`a push with ${name} does not count, and its sender is asked at once`, async (t) => {
    const { one, two, peers, certify, counts } = await start(t);
    one.push = (height) => ({ ...statementOf(1, height), ...lie });
    one.execute(1);
    await peers.awaitPushedStatement(one.nodeId, 1);
    const proof = certify(1);
    two.execute(1);
    t.same([await proof, counts(({ questions }) => questions)], [[0, 1, 2], '1 0 0']);
  });

t.test('if pushes are lost, the members are asked', async (t) => {
  const { one, two, certify } = await start(t, 10);
  for (const member of [one, two]) Object.assign(member, { push: () => null }).execute(1);
  t.same(await certify(1), [0, 1, 2]);
  t.equal(await certify(2), undefined);
});

t.test('CON-18: a member that floods loses its line, and is dialled again', async (t) => {
  const { one, two, three, peers, certify } = await start(t);
  const payload = statementPayload(statementOf(1, 1_000));
  const frame = encodeFrame({ kind: 'app-statement', payload, sender: fx.filled(1), signature: fx.filled(1, 64) });
  for (let i = 0; i < 129; i++) one.sockets[0]!.send(frame);
  t.equal(await peers.awaitPushedStatement(one.nodeId, 1), null);
  t.equal(await peers.awaitPushedStatement(one.nodeId, 1_000), null);
  await eventually('the subscription has ended', () => one.watchers.size === 0);
  for (const member of [two, three]) member.execute(1);
  t.same(await certify(1), [0, 2, 3]);
  await eventually('a new line is open', () => peers.nodes.maintainConnections() ?? one.sockets.length === 2);
});

t.test('the rest between dials doubles up to eight seconds', async (t) => {
  const { one, peers, addresses } = await start(t);
  for (const name of ['replica-2', 'replica-3']) addresses.delete(name);
  let now = performance.now();
  t.intercept(performance, 'now', { value: () => now });
  const dials = t.capture(SecretKey, 'fromSeed', SecretKey.fromSeed);
  one.mayRead = false;
  const seconds: number[] = [];
  for (let second = 0; second < 25; second++, now += 1_001) {
    peers.subscribeToStatements(100 * (second + 1));
    await peers.awaitPushedStatement(one.nodeId, 100 * (second + 1));
    if (second > 0) peers.nodes.maintainConnections();
    if (dials().length > 0) seconds.push(second);
  }
  t.same(seconds, [1, 2, 3, 5, 9, 17]);
});

t.test('lines follow addresses and epochs, and end with the node', async (t) => {
  const { members, one, two, peers, addresses, epochs, ending } = await start(t);
  const moved = await new Member(1).listen(t);
  addresses.set('replica-1', moved.url);
  peers.nodes.maintainConnections();
  await eventually('the line has moved', () => one.watchers.size === 0 && moved.sockets.length === 1);
  t.equal(two.sockets.length, 1);
  epochs.last = { ...fx.document, epoch: 1 as never };
  peers.nodes.maintainConnections();
  peers.subscribeToStatements(1);
  await eventually('a new line has subscribed', () => two.sockets.length === 2 && two.subscriptions === 2);
  ending.abort();
  await eventually('all subscriptions have ended', () => members.every(({ watchers }) => watchers.size === 0));
  t.equal(await peers.requestStatement(two.nodeId, 0), null);
});

t.test('AUTH-5: a revoked reader gets no further statement', async (t) => {
  const { one, peers } = await start(t);
  one.mayRead = false;
  one.execute(1);
  t.equal(await peers.awaitPushedStatement(one.nodeId, 1), null);
});

t.test('a member owes a bounded range, and a subscriber in debt waits', async (t) => {
  const member = new Member(1);
  const clock = { now: 0 };
  const budget = new TimeBudget({ isBusy: () => false, now: () => clock.now });
  const account = budget.accountOfAddress('a', 'strangers');
  const stream = new StatementStream(member, account, () => {}, t.error);
  for (let from = 0; from < 500; from += 50) stream.subscribe({ kind: 'follow-app', from: asHeight(from), count: 50 });
  member.pushed = [];
  account.charge(1e6);
  member.execute(1_000);
  await turn();
  t.equal(member.pushed.length, 0);
  await eventually('the debt is paid', () => {
    clock.now += 1_000;
    return member.pushed.at(-1) === 499;
  });
  t.equal(member.pushed.length, STATEMENTS_DUE_MAX);
});

t.test('CON-18: pings keep a line open, and a flood of pings ends it', async (t) => {
  let now = 0;
  t.intercept(performance, 'now', { value: () => now });
  const sockets: SocketEvents[] = [];
  const openSocket = (_: string, events: SocketEvents) => {
    sockets.push(events);
    return { send: () => {}, close: () => {}, bufferedBytes: 0 };
  };
  const request = { url: '', epochs: {} as never, crypto: native, openSocket, timeoutMs: 600_000, staysOpen: true };
  const talk = new QueryConnection(request);
  const timers = t.capture(globalThis, 'setTimeout', setTimeout);
  for (let i = 0; i < 300; i++, now += 2_000) sockets[0]!.pinged!();
  t.same([talk.isOpen, timers().length], [true, 300]);
  for (let i = 0; i < 130; i++) sockets[0]!.pinged!();
  t.equal(talk.code, 'frames-unasked');
});
