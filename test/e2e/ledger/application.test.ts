// An application behind four real replicas and an observer:
// admission, queries, certified state, failures, divergence and snapshots.
// Suite: wide.

import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { unwrapOrThrow } from '../../../cli/shared/errors.ts';
import { certifiedQuery, connect, verifyState } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { keepsBlocksForApp, loadConfig } from '../../../daemon/config.ts';
import { loadKeys } from '../../../daemon/node/node-keys.ts';
import { runObserver } from '../../../daemon/node/observer.ts';
import { modulePath, moduleUrl } from '../../../daemon/process/project-files.ts';
import { checkChainBinding, writeChainBinding } from '../../../hosting/execution/chain-binding.ts';
import { SnapshotOffers } from '../../../hosting/execution/snapshots.ts';
import { AppProcess } from '../../../hosting/process/app-process.ts';
import { createAppHost } from '../../../hosting/process/create-host.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { hashOf } from '../../support/counter-app.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { stateProofOf } from '../../support/state-proof.ts';
import { testdir } from '../../support/testdir.ts';

const module = modulePath('test/support/counter-app.ts');
const optionsIn = (directory: string) => ({
  module,
  chain: { chainId: new Uint8Array(32), name: 'test', directory },
  output: () => {},
});
const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
t.setTimeout(0);

t.test('APP-1: the process gets no passphrase, survives a query that throws, and is killed if it hangs', async (t) => {
  process.env.SYNOD_PASSPHRASE = 'secret';
  const intervals = t.capture(globalThis, 'setInterval', setInterval);
  const app = await AppProcess.start(optionsIn(testdir(t)));
  delete process.env.SYNOD_PASSPHRASE;
  const none = new Uint8Array();
  t.same(await app.query('throw', none), { refused: 'app-threw' });
  const env = await app.query('env', none);
  t.match('value' in env && String(Buffer.from(env.value!)), /^(?!.*PASSPHRASE).*PATH/);
  const hung = app.query('hang', none);
  for (let tick = 0; tick <= 10; tick++) intervals.calls[0]!.args[0]();
  await t.rejects(hung, { code: 'app-hung' });
  await app.ended;
});

t.test('APP-1: a blocked application ends when its parent is killed', async (t) => {
  const server = createServer().listen(0, '127.0.0.1').unref();
  await once(server, 'listening');
  const directory = testdir(t, {
    'blocked.mjs': `import { connect } from 'node:net';
      const socket = connect(${(server.address() as AddressInfo).port}, '127.0.0.1');
      await new Promise((resolve) => socket.on('connect', resolve));
      process.kill(process.ppid, 'SIGKILL');
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60_000);
      socket.write('survived');`,
  });
  const parent = `import('${moduleUrl('hosting/process/app-process.ts')}').then(({ AppProcess }) => AppProcess.start({ module: 'blocked.mjs' }))`;
  const connection = once(server, 'connection');
  new Program(['-e', parent], { executable: process.execPath, cwd: directory });
  const [socket] = await eventually('the application connects', () => connection);
  t.same(await socket.toArray(), []);
});

t.test('APP-8: a snapshot that has outlasted its question is offered at the next one', async (t) => {
  let takes = 0;
  const position = { height: 9, hash: hashOf(0) };
  const take = () => {
    takes++;
    // The rest is twenty times as long as the snapshot has taken.
    t.capture(performance, 'now', () => 1e12);
    return Promise.resolve({ ...position, chunks: 1 });
  };
  const offers = new SnapshotOffers({ position, takeSnapshot: take } as unknown as AppProcess);
  await offers.findOrTakeSnapshot(9, 'fallback');
  position.height = 20;
  t.same([await offers.findOrTakeSnapshot(20, 'peer'), takes], [{ height: 9, chunks: 1 }, 1]);
});

t.test('a stranger gets no new snapshot during a copy, and its wait for a chunk ends', async (t) => {
  const module = join(
    testdir(t, {
      'slow.mjs': `const hash = new Uint8Array(32); let height = 0;
        export default class { open = () => ({ height, hash }); execute = () => ({ height: ++height, hash });
          snapshots = { take: () => ({ height, hash, chunks: 2 }), isReady: () => false }; }`,
    }),
    'slow.mjs',
  );
  const app = await AppProcess.start({ ...optionsIn(join(module, '..')), module });
  t.teardown(() => app.kill());
  const offers = new SnapshotOffers(app);
  const next = async (height: number, isOwn: boolean) => {
    await app.execute({
      height,
      hash: hashOf(0),
      time: 0,
      version: 1,
      settings: '{}',
      transactions: [],
      submitters: [],
    });
    return (await offers.findOrTakeSnapshot(height, isOwn ? 'backup' : 'peer'))?.height;
  };
  await next(1, false);
  const waiting = t.rejects(offers.readSnapshotPart(1, 2, 'peer'), /gone/);
  t.same([await next(2, false), await next(3, true), await next(4, true)], [1, 3, 4]);
  await waiting;
});

t.test('a state is tied to its chain and to its last block, and says what is durable', async (t) => {
  const hashes = [0, 1, 2].map(hashOf);
  const chain = { chainId: hashes[0]!, name: 'test' };
  const own = { ...chain, hashAt: async (height: number) => hashes[height] };
  const foreign = { name: 'ForeignState' };
  for (const path of [modulePath('apps/examples/audit-log/ledger.ts'), module]) {
    const host = createAppHost({ app: path, dataDir: testdir(t) })!;
    const first = await host.start('state', { chain });
    const block = {
      height: 1,
      hash: hashes[1]!,
      time: 0,
      version: 1,
      settings: '{}',
      transactions: [],
      submitters: [],
    };
    t.match(await first.executeCompact(block), { durable: 1 });
    await first.kill();
    // The counter stores no tie, so it depends on the note.
    if (path === module) await writeChainBinding(host, chain.chainId, { height: 1, blockHash: toHex(block.hash) });
    const app = await host.start('state', { chain });
    await app.kill();
    await checkChainBinding(host, app, own);
    await t.rejects(checkChainBinding(host, app, { ...own, chainId: hashes[2]! }), foreign);
    await t.rejects(checkChainBinding(host, app, { ...own, hashAt: async () => hashes[2] }), foreign);
  }
});

t.test('an export of several chunks is imported', async (t) => {
  const start = () => AppProcess.start({ ...optionsIn(testdir(t)), module: modulePath('test/support/export-app.ts') });
  const [from, to] = await Promise.all([start(), start()]);
  t.teardown(() => Promise.all([from.kill(), to.kill()]));
  const execute = (height: number) =>
    from.execute({
      height,
      hash: hashOf(0),
      time: 0,
      version: 1,
      settings: '{}',
      transactions: [hashOf(0)],
      submitters: [hashOf(0)],
    });
  await execute(1);
  const snapshot = await from.takeSnapshot();
  await execute(2);
  await from.takeSnapshot([snapshot.height]);
  const chunks = await Promise.all([0, 1].map((index) => from.readChunk(snapshot, index)));
  t.equal(snapshot.chunks, 2);
  t.same(Buffer.from((await to.restore(snapshot, chunks)).hash), hashOf(1));
});

t.test('a network with an application', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ parameters: { viewTimeoutMs: 5_000, checkpointInterval: 16 } });
  const file = (path: string) => join(net.dir, 'net', path);
  const configure = (name: string, more: object) =>
    writeFileSync(file(`${name}/config.json`), JSON.stringify({ ...net.config(name), ...more }));
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  for (const name of names) configure(name, { limits: { appLagBlocksMax: 2, appCallMsMax: 300_000 } });
  for (const name of names) net.start(name, '--app', module);
  await net.inEpoch(0, names);
  const genesis = readFileSync(file('genesis.json'));
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const client = await connect({ genesis, replicas, key: SecretKey.generate() });
  t.teardown(() => client.close());
  const submit = async (text: string) => (await client.submit(Buffer.from(text))).height;
  const get = async (name: string, path: string, init = {}) =>
    JSON.parse(await (await fetch(`${net.api(name)}/v1/${path}`, init)).text());
  const post = (name: string, body: string) =>
    get(name, 'transactions', { method: 'POST', body, headers: { 'content-type': 'application/octet-stream' } });
  const inStage = (name: string, stage?: string) =>
    eventually(
      `the application of ${name} is ${stage ?? 'well'}`,
      async () => (await get(name, 'why')).app?.stage === stage,
    );
  const urls = names.map(net.api).reverse();

  await t.rejects(submit('bad'), { code: 'app-refused' }, 'admit refuses');
  await t.rejects(client.send(client.prepare(Buffer.from('bad'))), { code: 'app-refused' });
  const early = get('node-1', 'query/the/count?height=1');
  await submit('one');
  t.match(await early, { height: 1, value: '31' }, 'a query waits for its height');
  t.match(await post('node-1', 'bad'), { error: { code: 'app-refused', message: 'bad' } });
  t.match(await get('node-1', `results/${await submit('void')}`), { results: [{ refused: 'void' }] });

  const text = await certifiedQuery({ genesis, urls, path: 'count', height: 2 });
  t.same(Buffer.from(verifyState(text, genesis).hash), hashOf(1));
  const proof = JSON.parse(text);
  const [a, b] = proof.statements;
  const uncertified = { code: 'state-uncertified' };
  for (const forged of [
    { hash: proof.blockHash },
    { blockHash: proof.hash },
    { height: 3 },
    { time: 1 },
    { statements: [a, b, a] },
  ])
    t.throws(() => verifyState(JSON.stringify({ ...proof, ...forged }), genesis), uncertified, 'APP-6');

  writeFileSync(file('node-3/data/app/forget'), '');
  writeFileSync(file('node-3/data/app/fail'), '4');
  writeFileSync(file('node-3/data/app/stall'), '3');
  for (let i = 0; i < 3; i++) await submit('more');
  await net.isClose('node-3', 'node-0');
  await inStage('node-3', 'hung');
  for (const name of ['stall', 'stalled']) rmSync(file(`node-3/data/app/${name}`));
  await inStage('node-3', 'failed');
  writeFileSync(file('node-3/data/app/stall'), '4');
  await eventually('block 3 is repeated', async () => existsSync(file('node-3/data/app/stalled')));
  t.match(await get('node-3', 'why'), { app: { stage: 'failed' } }, 'failed until the block passes');
  t.match(await post('node-3', 'more'), { error: { code: 'app-unavailable' } }, 'no submission');
  t.match(await (await fetch(`${net.api('node-3')}/readyz`)).json(), { error: { code: 'application' } });
  for (const name of ['forget', 'fail', 'stall']) rmSync(file(`node-3/data/app/${name}`));
  await inStage('node-3');
  t.match(await get('node-3', 'query/count?height=5'), { value: '34' }, 'APP-2: each block counts once');

  await eventually('node-3 signs height 5', async () => 'signature' in (await get('node-3', 'statements/5')));
  await net.stop('node-3');
  for (const name of ['state', 'stalled']) rmSync(file(`node-3/data/app/${name}`));
  writeFileSync(file('node-3/data/app/stall'), '5');
  net.start('node-3', '--app', module);
  await eventually('node-3 answers', () => net.status('node-3'));
  const readiness = new Set<number>();
  await eventually('four blocks are repeated', async () => {
    const { appState } = await get('node-3', 'why');
    readiness.add((await fetch(`${net.api('node-3')}/readyz`)).status);
    return appState?.executed === 4;
  });
  t.same([...readiness], [503], 'a node that answers no query is never ready');
  t.match(await get('node-3', 'why'), { app: { stage: /behind|hung/ } }, 'HEAL-3: below its signed height');
  t.match(await get('node-3', 'query/count'), { error: { code: 'app-unavailable' } });
  rmSync(file('node-3/data/app/stall'));
  await inStage('node-3');

  writeFileSync(file('node-3/data/app/miscount'), '');
  for (let i = 0; i < 3; i++) await submit('more');
  const honest = await certifiedQuery({ genesis, urls, path: 'count', height: 8 });
  t.same(Buffer.from(verifyState(honest, genesis).hash), hashOf(7), 'a wrong replica is skipped');
  await inStage('node-3', 'diverged');
  const split = /node-3 differs from those of node-0, node-1 and node-2, first seen at height 6/;
  await eventually('APP-7: `why` names the split', async () =>
    split.test((await net.synod('why', '--network', 'net')).stdout),
  );
  await eventually('the split is reported', async () => {
    const { appState, causes } = await get('node-3', 'why');
    return appState.certified === 8 && causes.some(({ code }: { code: string }) => code === 'app-split');
  });
  const metrics = async () => (await fetch(`${net.api('node-3')}/metrics`)).text();
  await eventually('the gauges show the divergence', async () =>
    /_app_up 0.*_app_certified_height 8.*_app_uncertified_seconds 0.*_app_diverged 1/s.test(await metrics()),
  );
  await net.stop('node-3');
  net.start('node-3', '--app', module);
  await eventually('node-3 answers again', () => net.status('node-3'));
  t.match(await get('node-3', 'query/count'), { error: { code: 'app-unavailable' } }, 'diverged after a restart');

  const operators = names.slice(0, 3).map((name) => `net/operators/${name}.key`);
  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=4']));
  await net.inEpoch(1, names.slice(0, 3));
  const later = await certifiedQuery({ genesis, urls, path: 'count', height: 9 });
  t.match(verifyState(later, genesis), { epoch: 1, height: 9 }, 'a new epoch certifies before its first block');
  await submit('more');
  t.has(verifyState(text, genesis, { epochs: client.epochs.proofs }), { epoch: 0 }, 'PRF-3: no key has changed');
  t.match(await get('node-0', 'statements/0'), { error: { code: 'app-not-kept' } }, 'APP-6: nor its checkpoints');

  // Every quorum needs the vote of one of these two.
  const stalled = names.filter((name) => name !== client.head().primary).slice(0, 2);
  for (const name of stalled) writeFileSync(file(`${name}/data/app/stall`), '');
  let height = 0;
  while (height < 20) height = await submit('more');
  for (const name of stalled) {
    await inStage(name, 'behind');
    t.match(await post(name, 'more'), { error: { code: 'app-unavailable' } }, 'behind, but voting');
    rmSync(file(`${name}/data/app/stall`));
    await inStage(name);
  }
  const statements = await Promise.all(
    names.slice(0, 3).map(async (name) => {
      await get(name, `statements/${height}`);
      return get(name, 'statements/checkpoint');
    }),
  );
  const checkpoint = stateProofOf(statements);
  t.match(verifyState(checkpoint, genesis), { epoch: 1, height: 16 }, 'APP-6: members sign at checkpoints');

  // Without an application and with a short retention, an observer skips to a checkpoint.
  await net.observer('node-4', {
    app: module,
    peers: Object.fromEntries(replicas.map(({ name, url }) => [name, url])),
  });
  await net.stop('node-4');
  const withoutApp = (name: string) => ({ ...unwrapOrThrow(loadConfig(file(`${name}/config.json`))), app: undefined });
  t.ok(keepsBlocksForApp(withoutApp('node-0')), '[APP-2] a start without the application keeps its blocks');
  const config = { ...withoutApp('node-4'), retainBlocks: 1 };
  rmSync(file('node-4/data/app-durable'), { force: true });
  const ending = new AbortController();
  const skipping = runObserver({
    config,
    keys: await loadKeys(config, logger),
    until: 'member',
    logger,
    signal: ending.signal,
  });
  await net.isClose('node-4', 'node-0');
  await eventually('the first blocks are neither kept nor wanted', async () => {
    const status = await net.status('node-4');
    return status !== null && Math.min(status.lowest, status.gaps[0]?.from ?? status.lowest) > 10;
  });
  ending.abort();
  await skipping;
  net.start('node-4', '--observe');
  await net.isClose('node-4', 'node-0');
  await eventually(
    'node-4 has restored a snapshot',
    async () => 'hash' in (await get('node-4', `query/count?height=${height}`)),
  );
  const query = `query/count?height=${await submit('last')}`;
  t.same(await get('node-4', query), await get('node-0', query), 'APP-8: an observer goes on from a snapshot');
});
