// Real processes go through several epochs. A limit and a key change while one replica is down, a fifth joins, and the
// first primary leaves. Ordering never stops, and at the end everything is verified from the genesis document.
// Suite: wide.

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { loadGenesis } from '../../../daemon/config.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, freePort } from '../../support/hosts/epoch-net.ts';
import { synod as run } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
t.test('[EPO-12] [EPO-16] [EPO-17] a network changes its limits, a key and its members while it orders', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { synod, ok, start, config, api, inEpoch, nodes, status, stop } = net;
  const genesisFlag = ['--network', 'net/genesis.json'];
  await net.init({ parameters: { viewTimeoutMs: 1_500 } });
  let receipts = 0;
  const order = async (text: string) => {
    receipts += 1;
    const ended = run(['submit', '--network', 'net', '--receipt', `${receipts}.receipt`], { cwd: dir, input: text });
    const { code, stderr } = await ended;
    t.equal(code, 0, `ordered: ${text} ${stderr}`);
  };
  /** Builds a change from the epochs that this replica can prove, signs it as these operators, and submits it. */
  const change = async (name: string, by: readonly string[], args: readonly string[], joining?: readonly string[]) => {
    const epochs = await fetch(`${api(name)}/v1/epochs`);
    writeFileSync(join(dir, 'net.epochs'), new Uint8Array(await epochs.arrayBuffer()));
    const known = [...genesisFlag, '--epochs', 'net.epochs', '--height', '2'];
    const file = `change-${Math.random()}.json`;
    await ok(...args, ...known, '--out', file);
    for (const key of by) await ok('change', 'sign', file, '--key', key, ...known);
    if (joining !== undefined) await ok('change', 'member', 'promote', file, ...joining);
    const submitted = await ok('change', 'submit', file, ...genesisFlag, '--replica', api(name));
    t.match(submitted.stdout, /^epoch \d+ began at height \d+: /);
  };
  const operators = [0, 1, 2, 3].map((i) => `net/operators/node-${i}.key`);
  const four = [0, 1, 2, 3].map((i) => `node-${i}`);

  // The next key of node-2 exists from the start.
  await ok('keys', 'generate', 'net/node-2/new.key', '--unencrypted', '--sign-state', 'net/genesis.json');
  writeFileSync(join(dir, 'net/node-2/config.json'), JSON.stringify({ ...config('node-2'), nextKey: 'new.key' }));
  for (const name of four) start(name);
  await inEpoch(0, four);
  await order('in the first epoch');

  const loaded = loadGenesis(native, join(dir, 'net/genesis.json'));
  if ('refused' in loaded) throw new Error(loaded.problem);
  const replicas = four.map((name) => ({ name, url: `ws://127.0.0.1:${config(name).listen.port}` }));
  const client = await connect({ genesis: loaded.genesis, replicas, key: SecretKey.generate() });
  t.teardown(() => client.close());
  const lost: string[] = [];
  client.on('disconnected', ({ replica }) => lost.push(replica));
  // Replicas that dialled each other at the same time have closed one of their two connections.
  const disconnects = async (names = four) => {
    const metrics = names.map(async (name) => await (await fetch(`${api(name)}/metrics`)).text());
    return (await Promise.all(metrics)).map((text) => text.match(/^synod_transport_disconnects_total.*$/gm));
  };
  await eventually('every replica is connected to every other', async () =>
    (await Promise.all(four.map(status))).every((each) => each?.peers.every(({ connected }) => connected)),
  );
  const before = await disconnects();
  await change('node-0', operators.slice(0, 3), ['change', 'param', 'set', 'window=4', 'blockBundlesMax=512']);
  await inEpoch(1, four);
  await order('under other limits');
  t.ok((await client.submit(Buffer.from('over a connection of the epoch before'))).height > 1);
  t.equal(client.epochs.last.epoch, 1);
  t.strictSame(lost, [], '[EPO-22] the APIs have stayed open');
  t.strictSame(await disconnects(), before, 'and so have the links between them');

  // This replica misses two changes.
  t.equal((await nodes.get('node-3')!.end('SIGTERM')).code, 0);
  const three = four.slice(0, 3);
  // Count only among the running replicas: the disconnect of the stopped one may not be counted yet.
  const between = async () =>
    (await disconnects(three)).map((lines) => lines?.filter((line) => !line.includes('peer="node-3"')) ?? []);
  const awake = await between();
  lost.splice(0);
  await change(
    'node-0',
    operators.slice(0, 3),
    ['change', 'member', 'rotate', 'node-2', '--key', 'net/node-2/new.key'],
    ['--key', 'net/node-2/new.key', '--at', '3'],
  );
  await inEpoch(2, three);
  await order('with the new key');
  t.ok((await client.submit(Buffer.from('over a connection of the key before'))).height > 1);
  t.strictSame(
    lost.filter((name) => name !== 'node-3'),
    [],
    '[EPO-23] the APIs have stayed open for the replica with another key',
  );
  t.strictSame(await between(), awake, 'and the links between them');
  // The replica is killed as soon as it logs that the switch has begun.
  const killed = nodes.get('node-0')!;
  killed.child.stdout?.on('data', (chunk: string) => {
    if (/the epoch has ended/.test(chunk)) killed.child.kill('SIGKILL');
  });
  await change('node-1', operators.slice(0, 3), ['change', 'param', 'set', 'window=6']);
  t.equal((await eventually('node-0 ends its epoch, and is killed', () => killed.ended)).code, null, 'killed');
  start('node-0');
  await inEpoch(3, three);
  start('node-3');
  await inEpoch(3, four);
  await order('all four again');

  // The replica moves. The peer addresses in its config are dead,
  // so the peers must connect to the address in the epoch.
  await stop('node-3');
  const newPort = await freePort();
  const moved = {
    ...config('node-3'),
    listen: { host: '127.0.0.1', port: newPort },
    peers: Object.fromEntries(three.map((name) => [name, 'ws://127.0.0.1:1'])),
  };
  writeFileSync(join(dir, 'net/node-3/config.json'), JSON.stringify(moved));
  const move = ['change', 'member', 'address', 'node-3', `ws://127.0.0.1:${newPort}`];
  await change('node-0', operators.slice(0, 3), move);
  await inEpoch(4, three);
  start('node-3');
  await inEpoch(4, four);
  await eventually('[EPO-25] the others have dialled it', async () => {
    const peers = (await status('node-0'))?.peers;
    return peers?.some(({ name, connected }) => name === 'node-3' && connected) === true;
  });
  await order('from another place');

  // A replica loses its log. Its marks are of a later epoch than the empty log, and it rejoins in that epoch.
  await stop('node-1');
  const repaired = await ok('node', 'repair', 'net/node-1/config.json', '--log');
  t.match(repaired.stdout, /log: none yet\nnothing to repair; next: synod start \S+\n$/);
  start('node-1');
  await inEpoch(4, four);
  await order('over a lost log');
  await stop('node-1');
  const looked = await ok('node', 'repair', 'net/node-1/config.json');
  t.match(looked.stdout, /^sign-state: valid, .*\nlog: valid, blocks \d+ to \d+, in epoch 4\n/);
  start('node-1');
  await inEpoch(4, four);

  // A fifth node observes until it becomes a member.
  mkdirSync(join(dir, 'net/node-4'));
  await ok('keys', 'generate', 'net/node-4/replica.key', '--unencrypted', '--sign-state', 'net/genesis.json');
  await net.generateKey('fifth.key');
  const port = await freePort();
  const httpPort = await freePort();
  const peers = { ...config('node-0').peers, ...config('node-1').peers };
  const fifth = {
    genesis: '../genesis.json',
    member: 'node-4',
    key: 'replica.key',
    dataDir: 'data',
    listen: { host: '127.0.0.1', port },
    peers,
    http: { host: '127.0.0.1', port: httpPort },
  };
  writeFileSync(join(dir, 'net/node-4/config.json'), JSON.stringify(fifth));
  const early = await synod('start', 'net/node-4/config.json');
  t.equal(early.code, 2, 'it cannot start as a member');
  start('node-4', '--observe');
  const add = [
    'change',
    'member',
    'add',
    'node-4',
    '--key',
    'net/node-4/replica.key',
    '--operator',
    'fifth.key',
    '--address',
    `ws://127.0.0.1:${port}`,
  ];
  await change('node-0', operators.slice(0, 3), add, ['--key', 'net/node-4/replica.key', '--at', '7']);
  const five = [...four, 'node-4'];
  await inEpoch(5, five);
  await order('five of them');

  // The first primary is removed. Its process exits and reports why.
  await change('node-1', [...operators.slice(1), 'fifth.key'], ['change', 'member', 'remove', 'node-0']);
  await inEpoch(6, five.slice(1));
  const gone = await eventually('the removed member exits', () => nodes.get('node-0')!.ended);
  t.equal(gone.code, 2, 'nobody starts it again');
  t.match(gone.stderr, /^synod: .* \[not-a-member\]$/m);
  await order('without the first');
  // The HTTP APIs report the epoch, so no file is needed.
  const plan = await eventually('all four members answer for a plan', async () => {
    const run = await synod('change', 'param', 'set', 'window=7', '--network', 'net', '--plan', '--json');
    return run.stdout !== '' && JSON.parse(run.stdout).live?.answer.length === 4 && run;
  });
  t.match(JSON.parse(plan.stdout), {
    epoch: 6,
    before: { members: five.slice(1) },
    live: { answer: five.slice(1) },
    refusals: [{ code: 'control-unauthorised' }],
  });
  t.equal(plan.stderr, '');

  // From a later epoch on, with its epoch proofs: over the network, and from a log.
  const { height } = JSON.parse((await ok('verify', `${receipts}.receipt`, ...genesisFlag, '--json')).stdout);
  await eventually('node-4 has the last block', async () => ((await status('node-4'))?.height ?? 0) >= height);
  await ok('audit', 'export', '--network', 'net', '--from', `${height - 1}`, '--out', 'late.chain');
  const late = await ok('verify', 'late.chain', ...genesisFlag, '--json');
  t.match(JSON.parse(late.stdout), { valid: true, epoch: 6 });
  const followed = await ok('follow', '--network', 'net', '--from', `${height}`, '--to', `${height}`, '--json');
  t.match(JSON.parse(followed.stdout), { height, epoch: 6, proposer: /^node-[1-4]$/ });

  // Verify everything from the genesis document.
  for (let i = 1; i <= receipts; i++) await ok('verify', `${i}.receipt`, ...genesisFlag);
  t.equal((await nodes.get('node-4')!.end('SIGTERM')).code, 0);
  await ok(
    'audit',
    'export',
    '--offline',
    '--network',
    'net/node-4/config.json',
    '--from',
    `${height}`,
    '--out',
    'log.chain',
  );
  t.match(JSON.parse((await ok('verify', 'log.chain', ...genesisFlag, '--json')).stdout), { valid: true, epoch: 6 });
  await ok('audit', 'export', '--offline', '--network', 'net/node-4/config.json', '--out', 'net.chain');
  const verified = await ok('verify', 'net.chain', ...genesisFlag, '--json');
  t.match(JSON.parse(verified.stdout), { valid: true, from: 1, epoch: 6 });
});
