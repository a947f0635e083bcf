// An archive of a permissioned chain is away while the others prune, with real processes. It keeps its blocks, names
// its gap, and fills the gap when a node with the blocks returns.
// Suite: wide.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect } from '../../client/index.ts';
import { native } from '../../crypto/native.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('[LOG-10] [LOG-18] an archive returns after the others have pruned', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { synod, ok, start, stop, config, api, status } = net;
  const configure = (name: string, more: object) => {
    const http = { ...config(name).http, roles: { read: { access: 'open' }, submit: { access: 'open' } } };
    writeFileSync(join(dir, `net/${name}/config.json`), JSON.stringify({ ...config(name), http, ...more }));
  };
  const parameters = { viewTimeoutMs: 3_000, checkpointInterval: 4, window: 2 };
  await net.generateKey('issuer.key');
  await net.init({ replicas: 5, issuer: 'issuer.key', parameters });
  // node-3 is the archive. node-4 has the blocks of its gap, and is down when the archive returns.
  const all = [0, 1, 2, 3, 4].map((i) => `node-${i}`);
  const pruning = all.slice(0, 3);
  for (const name of all) {
    configure(name, { recorderMiB: 0 });
    start(name);
  }
  await net.inEpoch(0, all);
  await ok('grant', 'add', 'net/client.key', '--key', 'issuer.key', '--network', 'net');
  const client = await connect({
    genesis: readFileSync(join(dir, 'net/genesis.json')),
    replicas: all.map((name) => ({ name, url: `ws://127.0.0.1:${config(name).listen.port}` })),
    key: readFileSync(join(dir, 'net/client.key'), 'utf8'),
  });
  t.teardown(() => client.close());
  for (let i = 0; i < 4; i++) await client.submit(Buffer.from(`early ${i}`));
  await net.isClose('node-3', 'node-0');
  await stop('node-3');
  for (let i = 0; i < 12; i++) await client.submit(Buffer.from(`missed ${i}`));
  await client.close();
  for (const name of all.slice(1)) if (name !== 'node-3') await net.isClose(name, 'node-0');
  await Promise.all(all.map(stop));

  // A config keeps at least 1,024 blocks, which would take long to order.
  for (const name of pruning) {
    const kept = { sha256: native.sha256, chainId: client.genesis.chainId, retainBlocks: 2 };
    const { log } = await openLogStore(await openStore(join(dir, `net/${name}/data/log`)), { ...kept, floor: null });
    await log.prune();
    await log.close();
    start(name);
  }
  for (const name of pruning)
    await eventually(`${name} has pruned`, async () => ((await status(name))?.lowest ?? 0) > 10);
  await eventually('the status shows the pruning', async () =>
    /oldest block.*\nnode-0 +\d\d /.test((await ok('status', '--network', 'net')).stdout),
  );
  const exported = (...more: string[]) => synod('audit', 'export', '--out', 'part.chain', '--overwrite', ...more);
  t.match(await exported('--network', 'net', '--to', '3'), { code: 1, stderr: /lies above 3.*blocks-missing/s });
  t.notOk(existsSync(join(dir, 'part.chain')));

  start('node-3');
  await net.isClose('node-3', 'node-0');
  const gaps = async () => (await status('node-3'))?.gaps;
  const stored = await eventually('the checkpoint is stored', async () => {
    const now = await status('node-3');
    return now !== null && now.gaps.length > 0 && now;
  });
  const [gap] = stored.gaps;
  t.equal(stored.lowest, 1);
  t.equal((await fetch(`${api('node-3')}/v1/blocks/2`)).status, 200);
  await eventually(
    'no node has the gap',
    async () => (await fetch(`${api('node-3')}/v1/blocks/${gap!.from}`)).status === 410,
  );
  await eventually('synod status names the gap', async () =>
    (await ok('status', '--network', 'net')).stdout.includes(`node-3: blocks ${gap!.from} to `),
  );
  t.match(await exported('--network', 'net', '--from', '1', '--to', '3'), { code: 0, stdout: /blocks 1 to 3/ });
  t.match(await exported('--network', 'net', '--from', '1'), { stderr: /\[pruned\]/ });
  await stop('node-3');
  t.match(await exported('--offline', '--network', 'net/node-3/config.json'), {
    code: 1,
    stderr: `lacks block ${gap!.from}`,
  });

  start('node-3');
  start('node-4');
  await eventually('the gap is filled', async () => (await gaps())?.length === 0, 300_000);
  await stop('node-3');
  t.match(await exported('--offline', '--network', 'net/node-3/config.json'), { code: 0, stdout: /blocks 1 to/ });
  t.equal((await synod('verify', 'part.chain', ...GENESIS)).code, 0);
});
