// Each reader on a link on which an answer takes longer than the reader's first deadline, also with a liar among its
// sources. A busy machine only adds misses, so the tests count attempts and assert no time.
// Suite: long.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { fetchEpochsFromAll } from '../../../cli/shared/replica-epochs.ts';
import { type ClientOptions, connect } from '../../../client/index.ts';
import { type OpenSocket, openWebSocket } from '../../../client/net/socket.ts';
import { encodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { native } from '../../../crypto/native.ts';
import { fetchCheckpoint } from '../../../daemon/node/checkpoint-fetch.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { type Attempt, Transfer } from '../../../daemon/remote/transfer.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { decodeFrame, isRefusal } from '../../../protocol/wire/codec.ts';
import { EpochWorld, replicaKey, set } from '../../support/core/epoch-world.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNode } from '../../support/sockets/epoch-nodes.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
t.jobs = 4;

const FIRST_MS = 100;
/** Longer than two doublings. */
const SLOW_MS = 500;
const names = ['a', 'b', 'c', 'd'];
const logger = { debug() {}, info() {}, warn() {} };

const world = new EpochWorld().idle(150);
world.checkpoint();
const { genesis } = world;
const reconfigured = new EpochWorld().idle(1);
reconfigured.end({ changes: [set('blockBytesMax', 262_144)], by: names });
const newEpochs = () => new EpochChain({ genesis, crypto: native });

/** Returns sockets on which the first message of this kind takes `SLOW_MS`. Later messages wait behind that one. */
function slowSockets(kind: string): OpenSocket {
  return (url, events) => {
    let arrival: Promise<unknown> | undefined;
    const message = (bytes: Uint8Array) => {
      const frame = decodeFrame(bytes);
      if (!isRefusal(frame) && frame.kind === kind) arrival ??= new Promise((resolve) => setTimeout(resolve, SLOW_MS));
      if (arrival === undefined) events.message(bytes);
      else void arrival.then(() => events.message(bytes));
    };
    return openWebSocket(url, { ...events, message });
  };
}

async function serve(t: Test, history = world, some = names) {
  const nodes = await Promise.all(some.map((name) => new EpochNode(history, replicaKey(name)).start()));
  t.teardown(() => Promise.all(nodes.map((node) => node.stop())));
  return { nodes, addresses: nodes.map(({ url }, index) => ({ name: some[index]!, url })) };
}

/** Follows all blocks from these sources, and returns the deadline after each late source. */
async function followAll(t: Test, sources: readonly { name: string; url: string }[], options: ClientOptions) {
  const client = await connect({ genesis, replicas: [], sources, options: { connectTimeoutMs: 60_000, ...options } });
  t.teardown(() => client.close());
  const deadlines: number[] = [];
  client.on('late', ({ nextDeadlineMs }) => deadlines.push(nextDeadlineMs));

  const stream = client.follow({ from: 1, to: world.height });
  let height = 0;
  void (async () => {
    for await (const { header } of stream) height = header.height;
  })().catch(() => {});
  await eventually('all blocks have arrived', () => height === world.height);
  return deadlines;
}

for (const [option, options] of [
  ['withholdMs', { withholdMs: FIRST_MS }],
  ['silenceMsMax', { withholdMs: 30_000, silenceMsMax: FIRST_MS, headIntervalMs: 20 }],
] as const)
  t.test(`[NET-8] a follower gets a frame that takes longer than \`${option}\``, async (t) => {
    const { addresses } = await serve(t);
    await followAll(t, addresses, { ...options, openSocket: slowSockets('follow-blocks') });
    t.pass();
  });

t.test('[NET-8] a follower reports each late source, with the next deadline', async (t) => {
  const { addresses } = await serve(t);
  // No frame arrives on the first two streams.
  let streams = 0;
  const openSocket: OpenSocket = (url, events) => {
    let isLost: boolean | undefined;
    const message = (bytes: Uint8Array) => {
      const frame = decodeFrame(bytes);
      if (!isRefusal(frame) && frame.kind === 'follow-blocks') isLost ??= ++streams <= 2;
      if (!isLost) events.message(bytes);
    };
    return openWebSocket(url, { ...events, message });
  };
  const [first = 0, second = 0] = await followAll(t, addresses, { withholdMs: FIRST_MS, openSocket });
  t.ok(first >= 2 * FIRST_MS && second >= 2 * first, `${first} and ${second} ms`);
});

t.test('[NET-8] a liar that is just in time cannot keep a follower from a source that was late', async (t) => {
  const { nodes, addresses } = await serve(t, world, ['a', 'b']);
  const [honest, liar] = nodes as [EpochNode, EpochNode];
  liar.shape = 'slow';

  // The blocks of the first turn are lost. If they were only slow, a busy machine could let them arrive in time.
  const countTurns = () => honest.heard.filter((kind) => kind === 'follow').length;
  const openSocket: OpenSocket = (url, events) => {
    const message = (bytes: Uint8Array) => {
      const frame = decodeFrame(bytes);
      const isLost = url === honest.url && countTurns() === 1 && !isRefusal(frame) && frame.kind === 'follow-blocks';
      if (!isLost) events.message(bytes);
    };
    return openWebSocket(url, { ...events, message });
  };

  await followAll(t, addresses, { withholdMs: 3 * FIRST_MS, suspicionMs: 3_600_000, openSocket });
  t.ok(countTurns() > 1, 'the late source gets another turn');
});

/** Runs a transfer over nodes that each need so long for a piece, without real time. Returns each node's deadlines. */
async function deadlinesIn(rounds: number, needs: Record<string, number>) {
  const deadlines: Record<string, number[]> = {};
  const warnings: object[] = [];
  const all = Object.keys(needs).map((name) => ({ name, url: name }));
  const visit: RemoteNodes['withConnection'] = (node, use, answerMs = 0) => {
    deadlines[node.name] = [...(deadlines[node.name] ?? []), answerMs];
    return use({ code: answerMs < needs[node.name]! ? 'silent' : 'closed' } as never);
  };
  const attempt: Attempt = async ({ connection, recordProgress }) => {
    if (connection.code !== 'silent') recordProgress(1);
    return false;
  };

  const warn = (fields: object) => void warnings.push(fields);
  const transfer = new Transfer(
    { all, withConnection: visit, signal: undefined },
    { what: 'pieces', logger: { ...logger, warn } },
  );
  for (let round = 0; round < rounds; round++) await transfer.tryEachSource(attempt);
  return { deadlines, warnings };
}

t.test('[NET-8] a transfer doubles a missed deadline up to ten minutes, and says so', async (t) => {
  const { deadlines, warnings } = await deadlinesIn(8, { far: Infinity });
  t.same(deadlines.far, [10_000, 20_000, 40_000, 80_000, 160_000, 320_000, 600_000, 600_000]);
  t.same(warnings[0], { what: 'pieces', name: 'far', nextDeadlineMs: 20_000 });
});

t.test('[NET-8] a silent liar gains no time in a transfer', async (t) => {
  const { deadlines } = await deadlinesIn(8, { liar: Infinity, b: 0, c: 0 });
  t.same(deadlines.liar, Array(8).fill(10_000));
});

t.test(
  '[NET-8] the node that has raised the deadline comes last, also in the next transfer of that work',
  async (t) => {
    const nodes = new RemoteNodes({ list: () => names.map((name) => ({ name, url: name })), epochs: newEpochs() });
    nodes.withConnection = (node, use) => use({ code: node.name === 'b' ? 'silent' : 'closed' } as never);

    // No node has anything to give, so no fast turn restores the deadline.
    const lastNodes: string[] = [];
    for (let i = 0; i < 20; i++)
      await nodes.createTransfer({ what: 'pieces', logger }).tryEachSource(async ({ node }) => {
        lastNodes[i] = node.name;
        return false;
      });
    t.same([...new Set(lastNodes.slice(1))], ['b']);
  },
);

t.test('[NET-8] a checkpoint arrives from one slow source, although each fetch gives up', async (t) => {
  const { addresses } = await serve(t, world, ['a']);
  const nodes = new RemoteNodes({ list: () => addresses, epochs: newEpochs(), openSocket: slowSockets('state-here') });
  const transfer = nodes.createTransfer.bind(nodes);
  nodes.createTransfer = (options) => transfer({ ...options, answerMs: FIRST_MS });
  const request = { nodes, folder: testdir(t), above: asHeight(0), logger };
  t.ok(await eventually('the state is whole', () => fetchCheckpoint(request)));
});

async function slowNodes(t: Test, kind: string) {
  const { nodes, addresses } = await serve(t, reconfigured);
  for (const node of nodes) node.app = () => Buffer.from('statement');
  return new RemoteNodes({
    list: () => addresses,
    epochs: newEpochs(),
    answerMs: FIRST_MS,
    openSocket: slowSockets(kind),
  });
}

t.test('[NET-8] a node learns slow epochs from all nodes at once', async (t) => {
  const nodes = await slowNodes(t, 'epochs');
  await nodes.fetchEpochsFromAll();
  t.equal(nodes.epochs.last.epoch, 1);
});

/** Returns a source, and three nodes that never accept a connection. Counts the dials of those three. */
async function behindFirewall(t: Test) {
  const { addresses: sources } = await serve(t, world, ['a']);
  const hidden = ['b', 'c', 'd'].map((name) => ({ name, url: name }));
  const dials: string[] = [];
  const openSocket: OpenSocket = (url, events) => {
    if (url === sources[0]!.url) return openWebSocket(url, events);
    const isRetry = dials.includes(url);
    dials.push(url);
    if (isRetry) queueMicrotask(() => events.closed('refused'));
    return { send() {}, close() {}, bufferedBytes: 0 };
  };
  const nodes = new RemoteNodes({ list: () => [...hidden, ...sources], epochs: newEpochs(), openSocket });
  return { nodes, sources, dials };
}

t.test('[EPO-43] if a source answers, nodes behind a firewall get no retry, and come last', async (t) => {
  const { nodes, sources, dials } = await behindFirewall(t);
  await eventually('the source answers in time', async () => {
    dials.length = 0;
    return (await nodes.fetchEpochsFromAll(sources)).get(sources[0]!.url)?.code === null && dials.length === 3;
  });

  const firstNodes = new Set<string>();
  for (let i = 0; i < 20; i++)
    await nodes
      .createTransfer({ what: 'pieces', logger })
      .tryEachSource(async ({ node }) => !!firstNodes.add(node.name));
  t.same([...firstNodes], ['a']);
});

t.test('[EPO-43] without a source, those nodes get their retry', async (t) => {
  const { nodes, dials } = await behindFirewall(t);
  await nodes.fetchEpochsFromAll();
  t.equal(dials.length, 6);
});

t.test('[EPO-43] a fast source cannot hide the epochs of slow members', async (t) => {
  const { addresses: sources } = await serve(t, world, ['a']);
  const { addresses: members } = await serve(t, reconfigured, ['b', 'c', 'd']);
  const slow = slowSockets('epochs');
  const openSocket: OpenSocket = (url, events) => (url === sources[0]!.url ? openWebSocket : slow)(url, events);
  const list = () => [...members, ...sources];
  const nodes = new RemoteNodes({ list, epochs: newEpochs(), answerMs: SLOW_MS / 2, openSocket });
  await eventually('the epoch is known', async () => {
    await nodes.fetchEpochsFromAll(sources);
    return nodes.epochs.last.epoch === 1;
  });
  t.pass();
});

t.test('[NET-8] a node learns slow epochs from one node after another, as the scout does', async (t) => {
  const nodes = await slowNodes(t, 'epochs');
  await eventually('the epoch is known', async () => (await nodes.fetchEpochsFrom(nodes.all[0]!)).epochs === 1);
  t.pass();
});

t.test('[NET-8] a state sync gets slow statements', async (t) => {
  const nodes = await slowNodes(t, 'app-here');
  const answers = await nodes.withConnectionToEach((line) => line.askApp('statement', 1));
  t.ok(answers.filter((answer) => answer !== null).length >= 2);
});

t.test('[NET-8] a command gets a slow file of epochs', async (t) => {
  const server = createServer((_, response) => {
    response.flushHeaders();
    setTimeout(() => response.end(encodeEpochsFile(genesis.chainId, reconfigured.links)), SLOW_MS);
  }).listen(0, '127.0.0.1');
  t.teardown(() => server.close().closeAllConnections());
  await once(server, 'listening');

  const endpoints = [{ api: null }, { api: new NodeApi(`http://127.0.0.1:${(server.address() as AddressInfo).port}`) }];
  const known = await eventually(
    'the file is whole',
    async () => (await fetchEpochsFromAll(endpoints, genesis, FIRST_MS))[1],
  );
  t.equal(known.last.epoch, 1);
});
