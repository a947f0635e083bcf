// A replica and a client return after every key of the others has changed, with real processes. Both know only the old
// members and addresses. Observers serve, follow each other, begin at a checkpoint,
// and are promoted when they have nearly caught up.
// Suite: release.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { type Client, connect, verifyReceiptFile } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { loadGenesis } from '../../../daemon/config.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { FEW_BLOCKS } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('[EPO-18] [EPO-19] [EPO-20] [EPO-21] replicas and clients return after a long absence', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { synod, ok, start, stop, config, api, status, inEpoch, change, submit, isClose } = net;
  const answerOf = (name: string) => eventually(`${name} answers`, () => status(name));
  const operators = [0, 1, 2].map((i) => `net/operators/node-${i}.key`);
  await ok(
    'init',
    'net',
    '--unencrypted',
    ...['viewTimeoutMs=1500', 'checkpointInterval=4', 'window=2'].flatMap((each) => ['--param', each]),
  );
  const four = [0, 1, 2, 3].map((i) => `node-${i}`);
  for (const name of four.slice(0, 3)) {
    await ok('keys', 'generate', `net/${name}/new.key`, '--unencrypted', '--sign-state', 'net/genesis.json');
    writeFileSync(join(dir, `net/${name}/config.json`), JSON.stringify({ ...config(name), nextKey: 'new.key' }));
  }
  for (const name of four) {
    writeFileSync(join(dir, `net/${name}/config.json`), JSON.stringify({ ...config(name), retainBlocks: FEW_BLOCKS }));
    start(name);
  }
  await inEpoch(0, four);
  const loaded = loadGenesis(native, join(dir, 'net/genesis.json'));
  if ('refused' in loaded) throw new Error(loaded.problem);
  const { genesis } = loaded;
  const old = four.map((name) => ({ name, url: `ws://127.0.0.1:${config(name).listen.port}` }));
  const clients: Client[] = [];
  t.teardown(() => Promise.all(clients.map((client) => client.close())));
  const join_ = async (more: object = {}) => {
    const client = await connect({ genesis, replicas: old, key: SecretKey.generate(), ...more });
    clients.push(client);
    return client;
  };
  // This client and its stream stay open through all later changes.
  const lasting = await join_();
  const heights: number[] = [];
  const streamed = (async () => {
    for await (const { header } of lasting.follow({ from: 1 })) heights.push(header.height);
  })().catch(() => undefined);
  const first = await lasting.submit(Buffer.from('first'));

  step(t, 'three members change their keys');
  // This replica is down while the other three change their keys, one by one.
  await stop('node-3');
  for (const [index, name] of four.slice(0, 3).entries()) {
    const key = `net/${name}/new.key`;
    const rotate = ['change', 'member', 'rotate', name, '--key', key];
    await submit(name, await change(name, operators, rotate, ['--key', key, '--at', '1']));
    await inEpoch(index + 1, four.slice(0, 3));
    t.ok((await lasting.submit(Buffer.from(`after ${name}`))).height > first.height);
  }
  t.equal(lasting.epochs.last.epoch, 3, 'the client has crossed all three');

  step(t, 'the fourth member returns');
  // The replica knows no current key, and returns without a flag or a file.
  start('node-3');
  await inEpoch(3, four);
  await stop('node-0');
  t.ok(
    (await lasting.submit(Buffer.from('with its vote'))).height > 0,
    'three of four, so the one that came back votes',
  );
  start('node-0');
  await inEpoch(3, four);

  step(t, 'a new client finds the network');
  // A client with the genesis document and old addresses alone.
  const late = await join_();
  t.equal(late.epochs.last.epoch, 3);
  const receipt = await late.submit(Buffer.from('found them'));
  t.notOk(
    'refused' in verifyReceiptFile(JSON.stringify(receipt), { genesis, crypto: native }),
    'offline, from genesis',
  );

  step(t, 'the logs are pruned, and observers join');
  // More blocks than any of them keeps.
  while ((await answerOf('node-1')).height < FEW_BLOCKS + 100)
    for (let i = 0; i < 100; i++) await late.submit(Buffer.from(`block ${i}`));
  await eventually('blocks are forgotten', async () => (await answerOf('node-1')).lowest > 1);

  // A fifth node, an observer, starts from a checkpoint and serves clients.
  const members = Object.fromEntries(old.map(({ name, url }) => [name, url]));
  const fifthUrl = await net.observer('node-4', { peers: members, retainBlocks: FEW_BLOCKS });
  await isClose('node-4', 'node-1');
  const fifth = await eventually('the observer is ready', async () => {
    const now = await status('node-4');
    return now?.ready === true && now;
  });
  t.ok(fifth.lowest > 1, `it begins at height ${fifth.lowest}`);
  t.match(fifth.node, { name: 'node-4', observer: true });
  const { height } = await late.submit(Buffer.from('served'));
  await eventually('the observer follows', async () => (await answerOf('node-4')).height >= height);
  t.equal((await fetch(`${api('node-4')}/v1/blocks/${height}`)).status, 200);
  t.equal((await fetch(`${api('node-4')}/v1/transactions`, { method: 'POST', body: '{}' })).ok, false, 'it takes none');

  // A sixth node follows only the fifth, and a client follows the sixth.
  const sixthUrl = await net.observer('node-5', {
    peers: {},
    sources: { 'node-4': fifthUrl },
    retainBlocks: FEW_BLOCKS,
  });
  await isClose('node-5', 'node-1');
  const reader = await connect({
    genesis,
    replicas: [],
    sources: [{ name: 'node-5', url: sixthUrl }],
  });
  clients.push(reader);
  t.equal(reader.epochs.last.epoch, 3, 'it learns the links there too');
  for await (const block of reader.follow({ from: height })) {
    t.equal(block.header.height, height);
    break;
  }

  step(t, 'an observer becomes a member');
  // A node is promoted only when it has nearly caught up. An old height is refused, and the error gives the distance.
  await net.generateKey('fifth.key');
  const add = ['change', 'member', 'add', 'node-4', '--key', 'net/node-4/replica.key', '--operator', 'fifth.key'];
  const address = ['--address', fifthUrl];
  const key = ['--key', 'net/node-4/replica.key'];
  const far = await change('node-1', operators, [...add, ...address], [...key, '--at', String(height - 300)]);
  const shown = await synod('change', 'show', far, ...GENESIS, '--epochs', 'net.epochs', '--height', String(height));
  t.equal(shown.code, 3);
  t.match(shown.stdout + shown.stderr, /[0-9]+ blocks behind; limit: 64 \[control-join-far\]/);
  const near = await change('node-1', operators, [...add, ...address], [...key, '--at', String(height)]);
  await submit('node-1', near);
  await inEpoch(4, [...four, 'node-4']);
  await stop('node-0');
  t.ok((await late.submit(Buffer.from('four of five'))).height > height, 'with its vote');
  await isClose('node-5', 'node-1');

  step(t, 'the first stream has missed no block');
  await eventually('the stream has reached the head', () => heights.at(-1) === lasting.head().height);
  t.strictSame(
    heights,
    Array.from({ length: heights.length }, (_, i) => i + 1),
  );
  await Promise.all(clients.map((client) => client.close()));
  await streamed;
});
