// The paths that fetch, in a node and in the SDK, against a liar that tells only the truth. The shapes and the paths
// run side by side, because most of the time is spent waiting for a turn to end.
// Suite: long.

import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { connect } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { Backfill } from '../../../daemon/node/backfill.ts';
import { fetchCheckpoint } from '../../../daemon/node/checkpoint-fetch.ts';
import { runObserver } from '../../../daemon/node/observer.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { AppHealer } from '../../../hosting/execution/healing/healer.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { asEpoch, asHeight } from '../../../protocol/base/types.ts';
import { unprovableBlocks } from '../../../protocol/chain/provable.ts';
import { STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { EpochWorld, replicaKey, set, sha256 } from '../../support/core/epoch-world.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { EpochNode } from '../../support/sockets/epoch-nodes.ts';
import { type Shape, shapes } from '../../support/sockets/truthful.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
t.jobs = 8;

const logger = { debug() {}, info() {}, warn() {}, error() {} };
const names = ['a', 'b', 'c', 'd'];
const world = new EpochWorld().idle(150);
const state = world.checkpoint();
const { genesis } = world.idle(2);
// A chunk's proof is costly, and many nodes serve it.
const chunks = Array.from({ length: STATE_CHUNKS }, (_, chunk) => world.chunk({ ...state.certificate, chunk }));
world.chunk = ({ chunk }) => chunks[chunk]!;
const hashes = world.blocks.map(({ block }) => block.hash);
const newEpochs = () => new EpochChain({ genesis, crypto: native });
const count = (node: EpochNode, kind: string) => node.heard.filter((each) => each === kind).length;
const nodesOf = (list: readonly EpochNode[], signal?: AbortSignal) =>
  new RemoteNodes({
    list: () => list.map(({ url }) => ({ name: url, url })),
    epochs: newEpochs(),
    answerMs: 60_000,
    signal,
  });

async function serve(t: Test, shape: Shape | null, history = world, name = 'a'): Promise<EpochNode> {
  const node = new EpochNode(history, replicaKey(name));
  node.shape = shape;
  t.teardown(() => node.stop());
  return await node.start();
}

async function members(t: Test, shape: Shape, liar: string, history = world) {
  const nodes = await Promise.all(names.map((name) => serve(t, name === liar ? shape : null, history, name)));
  return { nodes, replicas: nodes.map(({ url }, at) => ({ name: names[at]!, url })) };
}

/** Lists only the liar until it is asked, and then an honest node too. */
async function liarFirst(t: Test, shape: Shape, kind: string) {
  const liar = await serve(t, shape);
  const honest = await serve(t, null);
  const list = () => (count(liar, kind) === 0 ? [liar] : [liar, honest]).map(({ url }) => ({ name: url, url }));
  return { liar, honest, nodes: new RemoteNodes({ list, epochs: newEpochs() }) };
}

function everyShape(title: string, run: (t: Test, shape: Shape, folder: string) => Promise<void>): void {
  t.test(title, async (t) => {
    const folder = testdir(t);
    await Promise.all(shapes.map((shape) => run(t, shape, join(folder, shape))));
  });
}

everyShape('[LOG-18] a gap is filled with blocks that can be proved', async (t, shape) => {
  const kept = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
  const { log } = await openLogStore(new MemoryDisk().open(), kept);
  const observer = new Observer({ crypto: native, genesis }, null);
  const take = (at: number) => observer.take(world.blocks[at]!.block, world.blocks[at]!.certificate);
  await log.write([...take(0), ...observer.install(state), ...take(150), ...take(151)]);
  const { honest, nodes } = await liarFirst(t, shape, 'follow');
  const backfill = new Backfill({ log, genesis, nodes, logger, disk: { isShort: false } });
  t.teardown(() => backfill.close());
  await eventually(`${shape}: the gap is filled`, () => log.gaps.length === 0);
  const { blocks } = await log.readDecidedRange({ from: asHeight(1), to: log.head, bytesMax: 1 << 30 });
  t.same([blocks.length, unprovableBlocks(blocks)], [152, []], shape);
  if (shape === 'slow') t.ok(count(honest, 'follow'), 'the slow node is left');
});

everyShape('[EPO-20] a checkpoint arrives', async (t, shape, folder) => {
  const { honest, nodes } = await liarFirst(t, shape, 'query-checkpoint');
  const fetch = () => fetchCheckpoint({ nodes, folder, above: asHeight(0), logger, turnMs: 1_000 });
  const fetched = await eventually(`${shape}: the state is whole`, fetch);
  t.doesNotThrow(() => new Observer({ crypto: native, genesis }, null).install(fetched), shape);
  if (shape === 'slow') t.ok(count(honest, 'query-state'), 'the slow node is left');
});

t.test('[EPO-20] the sound chunks outlast a source that calls the state gone, and a restart', async (t) => {
  const folder = testdir(t);
  const first = await serve(t, null);
  const second = await serve(t, null);
  const from = (node: EpochNode) => fetchCheckpoint({ nodes: nodesOf([node]), folder, above: asHeight(0), logger });
  first.changesChunk = (same) => (same.chunk < 250 ? same : { ...same, found: null });
  const chunkFile = (chunk: number) => join(folder, String(state.certificate.height), String(chunk));
  // On a busy machine, a round may miss its handshake and bring nothing.
  await eventually('the first source has served all that it has', async () => {
    return (await from(first)) === null && existsSync(chunkFile(249));
  });
  writeFileSync(chunkFile(7), 'torn');
  const asked = new Set<number>();
  second.changesChunk = (same) => asked.add(same.chunk) && same;
  const fetched = await eventually('the state is whole', () => from(second));
  t.equal(fetched.chunks.size, STATE_CHUNKS);
  t.same([...asked], [7, 250, 251, 252, 253, 254, 255, 256]);
});

t.test("a fault of the own disk is a warning, and a source's fault is none", async (t) => {
  const folder = join(testdir(t, { file: '' }), 'file');
  const warnings: object[] = [];
  const warn = (fields: object) => void warnings.push(fields);
  const request = { nodes: nodesOf([await serve(t, null)]), folder, logger: { ...logger, warn } };
  await fetchCheckpoint({ ...request, above: asHeight(1_000) });
  t.same(warnings, []);
  await fetchCheckpoint({ ...request, above: asHeight(0) });
  t.match(warnings, [{ error: /ENOTDIR/ }]);
});

const manyEpochs = new EpochWorld().idle(1);
for (let i = 0; i < 20; i++) manyEpochs.end({ changes: [set('blockBytesMax', 262_144 + i)], by: names });

everyShape('[EPO-18] the epochs are learnt, and a liar gets only a few questions', async (t, shape) => {
  const list = [await serve(t, shape, manyEpochs)];
  const nodes = nodesOf(list);
  await nodes.fetchEpochsFromAll();
  t.ok(count(list[0]!, 'query-epochs') < 8, shape);
  list.push(await serve(t, null, manyEpochs));
  await nodes.fetchEpochsFromAll();
  t.equal(nodes.epochs.last.epoch, 20, shape);
});

everyShape('the lacking outcomes arrive', async (t, shape) => {
  const { liar, honest, nodes } = await liarFirst(t, shape, 'query-app');
  for (const node of [liar, honest]) node.app = ({ height }) => Buffer.from(String(height - 1));
  let end = 80;
  const lack = async () => (end === 0 ? null : { end, isDamaged: false });
  const fill = (_: number, batch?: Uint8Array | null) => {
    if (batch === null) t.fail(`${shape}: the outcomes count as lost`);
    if (batch && Number(Buffer.from(batch).toString()) === end - 1) end -= 1;
    return lack();
  };
  const ending = new AbortController();
  t.teardown(() => ending.abort());
  new AppHealer({
    executor: { process: { has: { healing: true }, fillOutcomes: fill }, trouble: null },
    replica: { log: { lowest: 1, gaps: [] } },
    damage: { has: () => false },
    host: { clearDraft() {} },
    fallback: { maybeRenew() {} },
    isDiskShort: async () => false,
    peers: { nodes },
    signal: ending.signal,
    logger,
  } as never);
  await eventually(`${shape}: no outcome is lacking`, () => end === 0);
  if (shape === 'slow') t.ok(count(honest, 'query-app'), 'the slow node is left');
});

everyShape('[WIRE-23] a follower gets each block once', async (t, shape) => {
  // A stream begins at the first backup.
  const { nodes, replicas } = await members(t, shape, 'b');
  const options = { withholdMs: 1_000, connectTimeoutMs: 60_000 };
  const client = await connect({ genesis, replicas, key: SecretKey.generate(), options });
  t.teardown(() => client.close());
  await eventually('all members have told their heads', () => client.nodes.every(({ claim }) => claim !== null));
  const followed = [];
  for await (const { hash } of client.follow({ from: 1, to: world.height })) followed.push(hash);
  t.ok(Buffer.concat(followed).equals(Buffer.concat(hashes)), shape);
  if (shape === 'slow')
    t.ok(
      nodes.some((node) => node.shape === null && count(node, 'follow')),
      'the slow node is left',
    );
});

t.test('[LOG-22] a follower gets a certified run that takes longer than `withholdMs` from every node', async (t) => {
  const history = new EpochWorld().idle(11);
  const { nodes, replicas } = await members(t, 'slow', 'a', history);
  for (const node of nodes) Object.assign(node, { shape: 'slow', uncertified: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10] });
  const options = { withholdMs: 1_000, connectTimeoutMs: 60_000 };
  const client = await connect({ genesis, replicas, key: SecretKey.generate(), options });
  t.teardown(() => client.close());
  let first: number | undefined;
  void client
    .follow({ from: 1 })
    .next()
    .then(({ value }) => (first = value?.header.height));
  t.equal(await eventually('the first block is proved', () => first), 1);
});

everyShape('each transaction gets its receipt, and is ordered once', async (t, shape) => {
  const history = new EpochWorld();
  const { nodes, replicas } = await members(t, shape, 'a', history);
  history.onBundle = (bundle) => {
    history.decide(bundle);
    for (const node of nodes) node.pump();
  };
  const client = await connect({ genesis, replicas, key: SecretKey.generate(), options: { connectTimeoutMs: 60_000 } });
  t.teardown(() => client.close());
  for (let height = 1; height <= 12; height++) t.match(await client.submit(Buffer.from([height])), { height }, shape);
});

const ended = new EpochWorld().idle(110);
ended.end({ changes: [set('blockBytesMax', 262_144)], by: names });
ended.idle(1);

everyShape('[EPO-17] an observer stores an ended epoch', async (t, shape, dataDir) => {
  const { replicas } = await members(t, shape, 'b', ended);
  const peers = Object.fromEntries(replicas.map(({ name, url }) => [name, url]));
  writeFileSync(`${dataDir}.genesis`, ended.document);
  const files = { genesis: `${dataDir}.genesis`, key: `${dataDir}.key`, dataDir };
  const listen = { host: '127.0.0.1', port: 1 };
  const loaded = loadConfig(`${dataDir}.json`, JSON.stringify({ ...files, member: 'x', listen, peers, http: null }));
  if ('refused' in loaded) throw new Error(JSON.stringify(loaded));
  const config = { ...loaded, listen: { ...listen, port: 0 } };
  const keys = [{ path: files.key, secret: SecretKey.generate() }];
  const signal = AbortSignal.timeout(120_000);
  await eventually(`${shape}: it arrives`, () => runObserver({ config, keys, until: asEpoch(1), logger, signal }));
  t.pass(shape);
});
