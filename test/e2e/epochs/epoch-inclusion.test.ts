// A real network has changed its epoch, and its verifiers know that. A client and an observer follow from height 1. A
// newly fetched receipt of the first epoch verifies, and so does an export.
// Suite: wide.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { loadGenesis } from '../../../daemon/config.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
t.test('[WIRE-39] data served from an ended epoch convinces verifiers that know its end', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { ok, start, config, api, inEpoch, isClose } = net;
  await net.init({ parameters: { viewTimeoutMs: 1_500 } });
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  for (const name of names) start(name);
  await inEpoch(0, names);
  const loaded = loadGenesis(native, join(dir, 'net/genesis.json'));
  if ('refused' in loaded) throw new Error(loaded.problem);
  const { genesis } = loaded;
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${config(name).listen.port}` }));
  const client = await connect({ genesis, replicas, key: SecretKey.generate() });
  t.teardown(() => client.close());
  // More blocks than may wait for a proof.
  while (client.head().height < 100) await client.submit(Buffer.from(`block ${client.head().height}`));
  const operators = names.slice(0, 3).map((name) => `net/operators/${name}.key`);
  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=4']));
  await inEpoch(1, names);
  await client.submit(Buffer.from('in the next epoch'));
  const end = client.epochs.endBlockOf(asEpoch(0))!;
  t.ok(end.height > 100, `the first epoch has ended at ${end.height}`);

  const late = await connect({ genesis, replicas, epochs: client.epochs });
  t.teardown(() => late.close());
  let next = 1;
  for await (const { header } of late.follow({ from: 1, to: end.height + 1 })) if (header.height === next) next += 1;
  t.equal(next, end.height + 2, 'a client that knows the end follows from 1');

  await net.observer('node-4', { peers: Object.fromEntries(replicas.map(({ name, url }) => [name, url])) });
  await isClose('node-4', 'node-0');

  await net.known('node-0'); // writes net.epochs
  for (const name of ['node-1', 'node-4']) {
    const get = async (path: string) => JSON.parse(await (await fetch(`${api(name)}${path}`)).text());
    for (const height of [2, end.height - 1]) {
      const { bundles } = await get(`/v1/blocks/${height}`);
      const { receipts } = (await get(`/v1/bundles/${bundles[0].digest}`)).proof;
      writeFileSync(join(dir, 'late.receipt'), JSON.stringify(receipts[0]));
      t.match(receipts[0].inclusion, { path: Array }, `${name}: the place of block ${height}`);
      await ok('verify', 'late.receipt', ...GENESIS, '--epochs', 'net.epochs');
    }
  }

  await ok('audit', 'export', '--network', 'net', '--to', '80', '--out', 'part.chain');
  await ok('verify', 'part.chain', ...GENESIS, '--epochs', 'net.epochs');
  await net.stop('node-2');
  await ok('audit', 'export', '--offline', '--network', 'net/node-2/config.json', '--to', '80', '--out', 'log.chain');
  await ok('verify', 'log.chain', ...GENESIS, '--epochs', 'net.epochs');
});
