// No command, log line or error of the SDK shows the password of a URL: at a running node, at a dead one, or if the
// URL is malformed. A node ignores the password, so the URLs work without a proxy.

import { readFileSync } from 'node:fs';
import { inspect } from 'node:util';
import t from 'tap';
import { connect, fetchValueProof, LedgerClient } from '../../client/index.ts';
import { freePort, GENESIS } from '../support/hosts/epoch-net.ts';
import { RecoveryNet } from '../support/hosts/recovery-net.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const SECRET = /made-up/;
const withPassword = (url: string, password = 'made-up'): string => url.replace('//', `//shop:${password}@`);

const cwd = testdir(t);
const net = new RecoveryNet(t, cwd);
await net.init({ protocol: 'raft' });
const names = ['node-0', 'node-1', 'node-2'];
const peers = Object.fromEntries(
  names.map((name) => [name, withPassword(`ws://127.0.0.1:${net.config(name).listen.port}`)]),
);
const { 'node-0': own, ...others } = peers;
const dead = withPassword(`http://127.0.0.1:${await freePort()}`);
const deadPeer = dead.replace('http', 'ws');

net.configure('node-0', { peers: others, log: { level: 'debug' } });
for (const name of names.slice(0, 2)) net.start(name);
await net.inEpoch(0, names.slice(0, 2));
const live = withPassword(net.api('node-0'));

t.test('commands hide the password', async (t) => {
  const network = GENESIS.join(' ');
  const reads = ['status', 'status --json', 'why', 'why --json', 'why 1', 'why 1 --json', 'audit evidence'];
  const lines = [
    ...reads.map((command) => `${command} ${network} --replica ${live} --replica ${dead} --replica node-0=${own}`),
    ...['status', 'why', 'why 1 --json'].map((command) => `${command} --replica ${dead}`),
    'status --network net/node-0',
    'doctor net/node-0',
    ...[live, dead].map((url) => `node probe net/genesis.json --url ${url}`),
    `ledger get a ${network} --replica ${live}`,
    `submit a ${network} --key net/client.key --observer ${own}`,
    `observe net/genesis.json second --init --unencrypted --source ${deadPeer}`,
    `change member address node-1 ${deadPeer} ${network} --out change.json`,
    `status --network ${dead}`,
    ...['a/made-up', 'made-up#a'].map((password) => `status --replica ${withPassword('http://127.0.0.1:1', password)}`),
    'status --replica=shop:made-up@127.0.0.1:1',
    `observe net/genesis.json third --init --unencrypted --source ${dead}`,
  ];

  let printed = '';
  for (const line of lines) {
    const { stdout, stderr } = await synod(line.split(' '), { cwd });
    t.notMatch(stdout + stderr, SECRET, line);
    t.notMatch(stderr, /unknown (option|command)|required option/, line);
    printed += stdout;
  }
  t.match(printed, 'ws://shop:***@127.0.0.1');
});

t.test('nodes hide the password in their logs and answers', async (t) => {
  await net.observer('reader', { peers, sources: { dead: deadPeer }, log: { level: 'debug' } });
  await net.isClose('reader', 'node-0');
  for (const name of ['reader', 'node-0']) {
    for (const route of ['v1/status', 'v1/health', 'metrics'])
      t.notMatch(await (await fetch(`${net.api(name)}/${route}`)).text(), SECRET, route);
    t.notMatch(JSON.stringify(await net.nodes.get(name)!.end('SIGTERM')), SECRET, name);
  }
});

t.test('the SDK hides the password', async (t) => {
  const genesis = readFileSync(net.path('net/genesis.json'));
  const options = { connectTimeoutMs: 500 };
  const noApp = withPassword(net.api('node-1'));
  for (const url of [
    noApp,
    `${noApp}/other`,
    dead,
    deadPeer,
    withPassword('wss://127.0.0.1:1', 'made-up/a'),
    dead.slice(7),
  ]) {
    const calls = [
      async () => new LedgerClient({ genesis, url, timeoutMs: 500 }).value('a'),
      () => fetchValueProof({ genesis, urls: [url], key: 'a', timeoutMs: 500 }),
      () => connect({ genesis, replicas: [], sources: [{ name: 'a', url }], options }),
    ];
    const results = await Promise.allSettled(calls.map((call) => call()));
    for (const result of results) if (result.status === 'fulfilled') await Object(result.value).close();
    t.notMatch(inspect(results, { depth: null }), SECRET, url);
  }

  const client = await connect({ genesis, replicas: Object.entries(peers).map(([name, url]) => ({ name, url })) });
  t.notMatch(JSON.stringify(client.status()), SECRET);
  await client.close();
});
