// [PRF-6] A node alters each field of each message of the client API in turn, before and after true messages have
// filled the caches. The SDK and an observer must still get their results, and hand on only true bytes.
// Suite: long, split.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { withNodeLog } from '../../cli/shared/node-files.ts';
import { type Client, connect, type FollowedBlock } from '../../client/index.ts';
import { CHAIN_TAG, encodeChainBlockRecord } from '../../client/proofs/chain-records.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { concat, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadConfig } from '../../daemon/config.ts';
import { inclusionField } from '../../daemon/gateway/inclusions.ts';
import { Backfill } from '../../daemon/node/backfill.ts';
import { fetchCheckpoint } from '../../daemon/node/checkpoint-fetch.ts';
import { runObserver } from '../../daemon/node/observer.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { saveKey } from '../../keys/keystore.ts';
import { asEpoch, asHeight } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import {
  buildTransactionReceipt,
  certificateToJson,
  EpochChain,
  verifyCertificate,
} from '../../protocol/verify/verify.ts';
import type { GatewayMessage } from '../../protocol/wire/client-messages.ts';
import { encodeCertificate, encodePayload, encodeStoredBlock } from '../../protocol/wire/codec.ts';
import { type LogStore, openLogStore } from '../../storage/log-store.ts';
import { type Alter, FieldLiar, verifyOffline } from '../support/altered-answers.ts';
import { EpochWorld, operatorKey, replicaKey, set, sha256 } from '../support/core/epoch-world.ts';
import { eventually } from '../support/eventually.ts';
import { MemoryDisk } from '../support/memory-disk.ts';
import { EpochNode } from '../support/sockets/epoch-nodes.ts';
import { casesOf, runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';
import { must } from '../support/wire/fixtures.ts';

t.setTimeout(0);

/** The members have no addresses, so a client dials only the nodes that it is given. */
const members = [...'abcd'].map((name) => ({
  name,
  publicKey: toHex(replicaKey(name).publicKey),
  operatorKey: toHex(operatorKey(name).publicKey),
}));
const newWorld = () => new EpochWorld([], { members });

/** This change replaces no key, so every true proof stays valid. */
const endEpoch = (world: EpochWorld) =>
  world.end({ changes: [set('heartbeatMs', 100 + world.height)], by: ['a', 'b', 'c'] });

/** Block 3 ends epoch 0. Block 6 ends epoch 1, which the nodes do not know yet. Blocks 2 and 4 lack certificates. */
const history = newWorld();
endEpoch(history.idle(2));
endEpoch(history.idle(2));
const UNCERTIFIED = [2, 4];
const { genesis } = history;

const liar = new FieldLiar({
  time: 1,
  inclusion: history.inclusionAt(1),
  certificate: history.blocks[0]!.certificate,
  bundles: history.blocks[0]!.block.bundles.map(({ payload, signature }) => ({ payload, signature })),
  answer: { question: 1, digest: new Uint8Array(32), lowest: 1, height: 1 },
});
const logger = { debug() {}, info() {}, warn() {}, error() {} };
const key = SecretKey.generate();

type Cleanups = (() => unknown)[];

/** Adds a test that runs the scenario with each lie. */
function testEachLie(name: string, concurrency: number, scenario: (alter: Alter, cleanups: Cleanups) => Promise<void>) {
  const run = async (alter: Alter) => {
    const cleanups: Cleanups = [];
    await scenario(alter, cleanups).finally(async () => {
      for (const cleanup of cleanups.reverse()) await cleanup();
    });
  };
  t.test(`[PRF-6] ${name}`, (t) => liar.tellEachLie(t, { run, encode: encodePayload, concurrency }));
}

async function startNode(cleanups: Cleanups, world = history, name = 'a'): Promise<EpochNode> {
  const node = await new EpochNode(world, replicaKey(name)).start();
  cleanups.push(() => node.stop());
  return world === history ? Object.assign(node, { epoch: 1, uncertified: UNCERTIFIED }) : node;
}

/** Returns the hook of a node that may alter the messages of these kinds. Each block is a topic of its own. */
function altering(alter: Alter, round: string, ...kinds: GatewayMessage['kind'][]): EpochNode['changesMessage'] {
  return (message) => {
    const block = message.kind === 'follow-blocks' ? decodeHeader(message.blocks[0]!.headerBytes) : undefined;
    return kinds.includes(message.kind) ? alter(`${round} ${message.kind} ${block?.height ?? ''}`, message) : message;
  };
}

function epochsUpTo(epoch: number, world = history): EpochChain {
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const proof of world.links.slice(0, epoch)) must(epochs.add(proof));
  return epochs;
}

/** Connects a client that has only this node, and that soon asks it again after a lie. */
async function connectTo({ url }: EpochNode, cleanups: Cleanups, epochs = epochsUpTo(0)): Promise<Client> {
  const pauses = { reconnectMs: 1, reconnectMsMax: 10, suspicionMs: 0, retryMs: 400, connectTimeoutMs: 120_000 };
  const options = { ...pauses, session: { id: 1, firstSequence: 1 } };
  const client = await connect({ genesis, epochs, replicas: [], sources: [{ name: 'liar', url }], key, options });
  cleanups.push(() => client.close());
  return client;
}

for (const hasEnded of [false, true])
  if (runsIn(hasEnded ? 'release' : 'long'))
    testEachLie(`receipts of an epoch that ${hasEnded ? 'has ended' : 'runs'}`, 8, async (alter, cleanups) => {
      const world = newWorld();
      const node = await startNode(cleanups, world);
      const client = await connectTo(node, cleanups);

      // Three bundles share block 1, which the certificate of block 2 proves.
      const bundles = new Map<number, SignedBundle>();
      node.uncertified = [1];
      world.onBundle = (bundle) => {
        if (bundles.set(bundle.sequence, bundle).size < 4) return;
        world.decide(...[1, 2, 3].map((sequence) => bundles.get(sequence)!));
        world.decide(bundles.get(4)!);
        if (hasEnded) endEpoch(world);
        node.tellLinks();
      };

      // The second receipt finds its block as the last one, and the fourth finds it among the earlier ones.
      node.changesMessage = (message) => {
        if (message.kind !== 'receipts' || message.receipts.length === 0) return message;
        const receipts = [1, 2, 4, 3].map((sequence) => node.receiptOf(bundles.get(sequence)!.digest)!);
        return alter('receipts', { ...message, receipts });
      };

      const sent = [1, 2, 3, 4].map((bundle) => [Buffer.from(`${bundle}a`), Buffer.from(`${bundle}b`)]);
      const results = await Promise.all(sent.map((transactions) => client.submitBundle(transactions)));
      const files = results.map((result) => JSON.stringify(result.receipt(1)));
      assert.deepEqual(
        results.map(({ height, firstIndex }) => `${height}/${firstIndex}`),
        ['1/0', '1/2', '1/4', '2/0'],
      );

      if (!hasEnded) endEpoch(world);
      for (const [index, file] of files.entries()) await verifyOffline(file, world, sent[index]![1]);
    });

/** Throws unless each field of the block is true, or is a proof that was left out. */
function assertTrueBlock({ certificate, inclusion, ...block }: FollowedBlock): void {
  const { height } = block.header;
  const truth = history.blocks[height - 1]!;
  const trueProofs = {
    certificate: certificate && certificateToJson(truth.certificate),
    inclusion: inclusion && inclusionField(history.inclusionAt(height)),
  };
  const proofs = {
    certificate: certificate && certificateToJson(certificate),
    inclusion: inclusion && inclusionField(inclusion),
  };
  assert.deepEqual(encodeStoredBlock({ ...block, bundles: block.bundles! }), encodeStoredBlock(truth.block));
  assert.deepEqual(proofs, trueProofs, `block ${height} has a false proof`);
}

/** The first round finds the client's caches empty. The second one follows true answers. */
const ROUNDS = ['first', 'second'];

for (const lyingRound of casesOf(ROUNDS, ['second']))
  testEachLie(`the ${lyingRound} stream of blocks`, 8, async (alter, cleanups) => {
    const node = await startNode(cleanups);
    const client = await connectTo(node, cleanups, epochsUpTo(1));
    for (const round of ROUNDS) {
      if (round === lyingRound) node.changesMessage = altering(alter, round, 'follow-blocks');
      const blocks: FollowedBlock[] = [];
      for await (const block of client.follow({ from: 1, to: 5 })) blocks.push(block);

      blocks.forEach(assertTrueBlock);
      await verifyOffline(concat(CHAIN_TAG, genesis.chainId, ...blocks.map(encodeChainBlockRecord)), history);
    }
  });

if (runsIn('release'))
  testEachLie('heads and epoch proofs', 8, async (alter, cleanups) => {
    const node = await startNode(cleanups);
    node.changesMessage = altering(alter, 'first', 'head', 'epochs');
    const client = await connectTo(node, cleanups);

    for (const round of ROUNDS) {
      let heads = 0;
      const change = altering(alter, round, 'head', 'epochs');
      node.changesMessage = (message) => {
        if (message.kind === 'head') heads += 1;
        return change(message);
      };
      node.tellLinks();
      // The client asks for a head only after it has handled the one before.
      await eventually('the client has the true head', () => {
        client.nodes[0]!.queryHead(performance.now());
        return heads > 1 && client.head().height === history.height;
      });

      assert.equal(verifyCertificate(client.head().certificate!, epochsUpTo(1).signersOf(asEpoch(1))!), null);
      await verifyOffline(encodeEpochsFile(genesis.chainId, client.epochs.proofs), history);
    }
  });

/** Throws unless the log has the true blocks up to this height, each with its true certificate or none. */
async function assertTrueLog(log: Pick<LogStore, 'readDecidedRange'>, to: number, world = history): Promise<void> {
  const { blocks } = await log.readDecidedRange({ from: asHeight(1), to: asHeight(to), bytesMax: 1 << 20 });
  assert.equal(blocks.length, to);
  for (const [index, { bytes, certificate }] of blocks.entries()) {
    const truth = world.blocks[index]!;
    const { header, body } = encodeStoredBlock(truth.block);
    assert.deepEqual(concat(bytes.header, bytes.body), concat(header, body));
    if (certificate !== null) assert.deepEqual(concat(certificate), concat(encodeCertificate(truth.certificate)));
  }
}

if (runsIn('release')) {
  testEachLie('the renewal of a receipt', 8, async (alter, cleanups) => {
    const node = await startNode(cleanups);
    const client = await connectTo(node, cleanups, epochsUpTo(1));
    for (const round of ROUNDS) {
      node.changesMessage = altering(alter, round, 'follow-blocks');
      for (const height of [1, 4]) {
        const { digest, transactions } = history.blocks[height - 1]!.block.bundles[0]!;
        const context = { genesis, crypto: native, epochs: client.epochs };
        const file = must(buildTransactionReceipt(node.receiptOf(digest)!, context, transactions, 0));
        const spoiled = { ...file, certificate: { ...file.certificate, view: 9 } };
        await verifyOffline(JSON.stringify(await client.complete(spoiled)), history, transactions[0]);
      }
    }
  });

  const directory = testdir(t);
  const keyFile = join(directory, 'observer.key');
  await saveKey({ path: keyFile, secret: key, protection: 'none' });
  writeFileSync(join(directory, 'genesis.json'), history.document);

  testEachLie("an observer's log and its file of epochs", 8, async (alter, cleanups) => {
    const peers: Record<string, string> = {};
    for (const name of 'abcd') {
      const node = await startNode(cleanups, history, name);
      node.changesMessage = altering(alter, 'first', 'head', 'epochs', 'follow-blocks');
      peers[name] = node.url;
    }

    const dataDir = mkdtempSync(join(directory, 'data-'));
    cleanups.push(() => rmSync(dataDir, { recursive: true }));
    const listen = { host: '127.0.0.1', port: 1 };
    const settings = { genesis: 'genesis.json', member: 'x', key: keyFile, dataDir, listen, peers, http: null };
    writeFileSync(`${dataDir}.json`, JSON.stringify(settings));
    const config = { ...must(loadConfig(`${dataDir}.json`)), listen: { ...listen, port: 0 } };

    const { signal } = new AbortController();
    const keys = [{ path: keyFile, secret: key }];
    await runObserver({ config, keys, until: asEpoch(1), logger, signal });
    await withNodeLog({ config, genesis }, null, ({ log }) => assertTrueLog(log, Math.max(3, log.head)));
    await verifyOffline(readFileSync(config.epochsFile), history);
  });

  /** Blocks 1 to 4 lie below a checkpoint. */
  const skipped = newWorld();
  endEpoch(skipped.idle(2));
  const state = skipped.idle(1).checkpoint();
  const twice = ({ url }: EpochNode) => ['liar', 'again'].map((name) => ({ name, url: `${url}/?${name}` }));

  testEachLie('the blocks that fill a gap of the log', 32, async (alter, cleanups) => {
    const node = await startNode(cleanups, skipped);
    node.uncertified = [2];
    node.changesMessage = altering(alter, 'first', 'follow-blocks');

    const kept = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
    const { log } = await openLogStore(new MemoryDisk().open(), kept);
    await log.write(new Observer({ crypto: native, genesis }, null).install(state));
    const list = twice(node);
    const nodes = new RemoteNodes({ epochs: epochsUpTo(1, skipped), list: () => list });
    const backfill = new Backfill({ log, genesis, nodes, disk: { isShort: false }, logger });
    cleanups.push(() => backfill.close());

    await eventually('the gap is filled', () => log.gaps.length === 0);
    await assertTrueLog(log, 4, skipped);
  });

  testEachLie('a checkpoint and its state', 2, async (alter, cleanups) => {
    const node = await startNode(cleanups, skipped);
    node.changesMessage = altering(alter, 'first', 'checkpoint-here', 'state-here');
    const folder = mkdtempSync(join(directory, 'checkpoints-'));
    cleanups.push(() => rmSync(folder, { recursive: true }));

    const list = twice(node);
    const nodes = new RemoteNodes({ epochs: epochsUpTo(1, skipped), list: () => list });
    const fetched = await fetchCheckpoint({ nodes, folder, above: asHeight(0), logger });
    const recordsOf = (each: typeof state) => new Observer({ crypto: native, genesis }, null).install(each);
    assert.deepEqual(recordsOf(fetched!).at(-1), recordsOf(state).at(-1));
  });
}
