// Old keys sign a rival history: another end of their epoch, and later epochs. The two histories do not show which one
// is right, so a node or client that sees both must notice and report the conflict.
// Suite: long.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect } from '../../../client/index.ts';
import { learnEpochs } from '../../../client/net/epochs.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { EpochScout } from '../../../daemon/node/epoch-scout.ts';
import { runObserver } from '../../../daemon/node/observer.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { saveKey } from '../../../keys/keystore.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { EpochWorld, replicaKey } from '../../support/core/epoch-world.ts';
import { EpochNode } from '../../support/sockets/epoch-nodes.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
type Ending = { teardown(end: () => unknown): void };

const window = (value: number) => ({
  changes: [{ change: 'set-parameter', parameter: 'window', value } as const],
  by: ['a', 'b', 'c'],
});

/**
 * Epochs that end after `lengths` blocks each, and some blocks of the last one. `lie` is the first epoch that differs.
 */
function worldOf(lengths: readonly number[], lie = Number.POSITIVE_INFINITY): EpochWorld {
  const world = new EpochWorld();
  for (const [epoch, length] of lengths.entries()) {
    for (let i = 1; i < length; i++)
      world.decide(world.bundle(`${epoch < lie ? 'true' : 'forged'} ${world.height + 1}`));
    world.end(window(5 + epoch));
  }
  return world.idle(3);
}

const epochsOf = ({ genesis }: EpochWorld, links: readonly Bytes[] = []) => {
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const link of links) if ('refused' in epochs.add(link)) throw new Error('a link that does not hold');
  return epochs;
};

async function nodesOf(test: Ending, ...worlds: [EpochWorld, string][]) {
  const nodes = await Promise.all(worlds.map(([world, name]) => new EpochNode(world, replicaKey(name)).start()));
  test.teardown(() => Promise.all(nodes.map((node) => node.stop())));
  return nodes;
}

t.test('[EPO-31] a node that serves epoch proofs notices a rival history in those of the requester', async (t) => {
  const truth = worldOf([4, 4, 4]);
  const [node] = await nodesOf(t, [truth, 'd']);
  const ask = async (known: EpochWorld, links = known.links) => {
    const epochs = epochsOf(known, links);
    const { chainId } = truth.genesis;
    const signer = clientSigner(SecretKey.generate(), chainId);
    const talk = { url: node!.url, epochs, crypto: native, signer, openSocket: openWebSocket };
    return learnEpochs({ ...talk, timeoutMs: 60_000 });
  };
  t.match(await ask(truth), { epochs: 0, code: null }, 'the same links');
  t.match(await ask(truth, truth.links.slice(0, 1)), { epochs: 2, code: null });
  for (const lie of [0, 1, 2])
    for (const lengths of [
      [4, 4, 4],
      [5, 5, 5],
      [5, 5, 5, 5],
    ])
      t.match(await ask(worldOf(lengths, lie)), { epochs: 0, code: 'epoch-fork' }, `${lengths} from epoch ${lie} on`);
  for (const count of [1, 2])
    t.match(await ask(worldOf([5, 5, 5], 0), worldOf([5, 5, 5], 0).links.slice(0, count)), { code: 'epoch-fork' });
});

const quick = { reconnectMs: 5, reconnectMsMax: 40, headIntervalMs: 20, retryMs: 300, connectTimeoutMs: 40_000 };

t.test('[EPO-31] a new client that sees two ends of one epoch trusts neither', async (t) => {
  const truth = worldOf([5]);
  const rival = worldOf([7], 0);
  for (const world of [truth, rival]) world.onBundle = (bundle) => void world.decide(bundle);
  for (const liars of ['a', 'ab', 'abc', 'bcd', 'd']) {
    const names = [...'abcd'];
    const nodes = await nodesOf(
      t,
      ...names.map((name): [EpochWorld, string] => [liars.includes(name) ? rival : truth, name]),
    );
    const replicas = nodes.map(({ url }, i) => ({ name: names[i]!, url }));
    const request = { genesis: truth.genesis, replicas, key: SecretKey.generate(), options: quick };
    await t.rejects(connect(request), { code: 'epoch-fork' }, `${liars} lie`);
    const client = await connect({ ...request, epochs: epochsOf(truth, truth.links) }).catch(() => null);
    if (liars.length < 3) t.equal(client?.epochs.last.start.height, 5, `${liars} lie, and the caller gave the epochs`);
    await client?.close();
  }
});

t.test('[EPO-31] an observer learns of an end that differs from the one it knows', async (t) => {
  const truth = worldOf([12]);
  const rival = worldOf([15], 0);
  const directory = testdir(t);
  const at = (name: string) => join(directory, name);
  writeFileSync(at('genesis.json'), truth.document);
  const secret = SecretKey.generate();
  await saveKey({ path: at('x.key'), secret, protection: 'none' });
  const nodes = await nodesOf(t, [rival, 'a'], [rival, 'b'], [truth, 'c'], [truth, 'd']);
  const said: unknown[] = [];
  const logger = { debug() {}, info() {}, warn() {}, error: (fields: unknown) => said.push(fields) } as never;
  const run = (dataDir: string, peers: readonly number[], ms = 60_000) => {
    const document = {
      genesis: at('genesis.json'),
      member: 'x',
      key: at('x.key'),
      dataDir: at(dataDir),
      listen: { host: '127.0.0.1', port: 1 },
      peers: Object.fromEntries(peers.map((i) => ['abcd'[i]!, nodes[i]!.url])),
      http: null,
    };
    writeFileSync(at(`${dataDir}.json`), JSON.stringify(document));
    const loaded = loadConfig(at(`${dataDir}.json`));
    if ('refused' in loaded) throw new Error(JSON.stringify(loaded));
    const config = { ...loaded, listen: { ...loaded.listen, port: 0 } };
    const keys = [{ path: at('x.key'), secret }];
    return runObserver({ config, keys, until: 'member', logger, signal: AbortSignal.timeout(ms) });
  };
  await t.rejects(run('new', [0, 1, 2, 3]), { code: 'epoch-fork' }, 'it has kept nothing, and cannot tell');
  t.equal(await run('late', [0, 1], 4_000), false, 'liars are all that it reaches');
  said.length = 0;
  await t.rejects(run('late', [0, 1, 2, 3]), { code: 'epoch-fork' }, 'as many tell another end');
  t.match(said, [{ code: 'epoch-fork' }]);
  t.equal(await run('true', [2, 3], 4_000), false);
  said.length = 0;
  t.equal(await run('true', [0, 2, 3], 4_000), false, 'one liar stops no observer');
  t.match(said[0], { code: 'epoch-fork', source: nodes[0]!.url });
});

t.test(
  '[EPO-32] a replica that old members keep in their epoch finds out, although enough of them are connected',
  async (t) => {
    const truth = worldOf([5]);
    const rival = worldOf([9], 0);
    const [node] = await nodesOf(t, [truth, 'd']);
    const logger = { debug() {}, info() {}, warn() {}, error() {} } as never;
    for (const [name, world, height, verdict] of [
      ['below the end', rival, 4, 'none'],
      ['at the end', truth, 5, 'none'],
      ['another block at the end', rival, 5, 'forked at 5'],
      ['above the end', rival, 7, 'forked at 7'],
    ] as const) {
      const epochs = epochsOf(truth);
      const { header, hash } = world.blocks[height - 1]!.block;
      const found = new Promise<string>((resolve) => {
        const scout = new EpochScout({
          onUnknownRules: () => t.fail('the rules are known'),
          own: truth.documents[0]!,
          epochs,
          addresses: () => [node!.url],
          hasTooFewPeers: () => false,
          head: () => ({ height: header.height, hash }),
          onEpochsLearnt: async () => {
            if (verdict === 'none') resolve('none');
          },
          onUnknownRecovery: () => {},
          onLeftBehind: () => resolve('behind'),
          onFork: (at) => resolve(`forked at ${at}`),
          logger,
        });
        t.teardown(() => scout.close());
      });
      t.equal(await found, verdict, name);
    }
  },
);
