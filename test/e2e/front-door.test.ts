// Outages in front of the nodes and behind them, and a node that cannot start.
// Suite: wide, split.

import { once } from 'node:events';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type RequestOptions, request, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { shortFolder } from '../support/ledgers/programs.ts';
import { runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const net = new EpochNet(t, testdir(t));
const write = (file: string, text: string) => writeFileSync(join(net.dir, file), text, { mode: 0o600 });
const ok = async (line: string) => (await net.ok(...line.split(' '))).stdout;
const says = (pattern: RegExp) =>
  eventually(`why says ${pattern}`, async () => {
    const { stdout } = await net.synod('why', '--json', '--network', 'net/node-0');
    return pattern.test(stdout) && JSON.parse(stdout);
  });

write(
  'ledger.mjs',
  `import { Ledger } from 'synod/ledger';
  export default class extends Ledger {
    apply({ body }, { time }) { if (body.later) this.schedule('later', time); }
    timer() { throw new Error('no rates'); }
  }`,
);
await ok('init net --unencrypted --protocol raft --param viewTimeoutMs=3000');
write('net/node-0/config.json', JSON.stringify({ ...net.config('node-0'), reading: 'closed' }));
for (const name of ['node-0', 'node-1', 'node-2']) net.start(name, '--app', join(net.dir, 'ledger.mjs'));
write('token', await ok('node token create shop net/node-0 --role submit,read'));
chmodSync(join(net.dir, 'token'), 0o600);
const authorization = `Bearer ${/synod_\w+/.exec(readFileSync(join(net.dir, 'token'), 'utf8'))}`;

type Proxy = (asked: IncomingMessage, answer: ServerResponse) => unknown;
const forwarding =
  (changed: RequestOptions = {}): Proxy =>
  (asked, answer) => {
    const options = { method: asked.method, headers: asked.headers, ...changed };
    const passed = request(net.api('node-0') + asked.url, options, (got) =>
      got.pipe(answer.writeHead(got.statusCode!)),
    );
    asked.pipe(passed.on('error', () => answer.destroy()));
  };
const onPost =
  (fault: Proxy): Proxy =>
  (asked, answer) =>
    (asked.method === 'POST' ? fault : forwarding())(asked, answer);
let proxy = forwarding();
const server = createServer((asked, answer) => proxy(asked, answer)).listen(0, '127.0.0.1');
await once(server, 'listening');
t.teardown(() => server.close().closeAllConnections());
const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
const post = (body: string) =>
  fetch(`${url}/v1/transactions`, {
    method: 'POST',
    headers: { authorization, 'content-type': 'application/octet-stream' },
    body,
  }).then((answer) => answer.text());

const probe = (timeout: string) =>
  net.synod('node', 'probe', 'net/genesis.json', '--url', url, '--token-file', 'token', '--timeout', timeout);

t.test('a working probe is no evidence of users, and each broken proxy fails it', { timeout: 0 }, async (t) => {
  await eventually('the probe passes', async () => (await probe('30s')).code === 0);
  t.match(await says(/"healthy":true,"level"/), { words: /^idle: .*no user request has succeeded/ });
  const cached = await post('synod-v1:noop\0\0\0');
  const faults: [RegExp, Proxy][] = [
    [/token-missing/, forwarding({ headers: {} })],
    [/answers 404/, forwarding({ path: '/elsewhere' })],
    [/JSON/, (_, answer) => answer.end('<h1>Back soon</h1>')],
    [/no answer in time/, () => {}],
    [/answers 504/, onPost((_, answer) => answer.writeHead(504).end())],
    [/proof-invalid/, onPost((_, answer) => answer.end('{"status":"committed"}'))],
    [/token-/, forwarding({ headers: { authorization: 'Bearer synod_other' } })],
    [/answers 502/, (_, answer) => answer.writeHead(502).end()],
    [/answers 429/, onPost((_, answer) => answer.writeHead(429).end())],
    [/answers 413/, onPost((_, answer) => answer.writeHead(413).end())],
    [/answers 405/, onPost(forwarding({ method: 'PUT' }))],
    [/answers 4/, onPost(forwarding({ headers: { authorization, 'content-type': 'application/json' } }))],
    [/^synod: /, (_, answer) => answer.destroy()],
    [/^synod: /, (_, answer) => answer.writeHead(302, { location: '/login' }).end()],
    [/^synod: /, onPost((_, answer) => answer.writeHead(202).end('{"status":"accepted"}'))],
    [/^synod: /, onPost((_, answer) => answer.write(cached.slice(0, 99), () => answer.destroy()))],
    [/an old one/, onPost((_, answer) => answer.end(cached))],
  ];
  for (const [stderr, fault] of faults) {
    proxy = fault;
    t.match(await probe(stderr.test('no answer in time') ? '1s' : '30s'), { code: 1, stderr }, `${stderr}`);
  }
});

t.test('a proxy that drops tokens makes the status idle, and a timer that throws amber', { timeout: 0 }, async (t) => {
  proxy = forwarding();
  const read = () =>
    fetch(`${url}/v1/deliver?timeout=0`, { headers: { authorization } }).then(
      (answer) => answer.text(),
      () => undefined,
    );
  const reading = setInterval(read, 500);
  t.teardown(() => clearInterval(reading));
  // The failures of the test before this one count for a while.
  t.match(await says(/"well","service":{"code":"served"/), { words: /^healthy: /, node: { code: 'served' } });
  proxy = forwarding({ headers: {} });
  const words = /^idle: .*the last success was .* ago; refused since then: `token-missing`/;
  t.match(await says(/"well","service":{"code":"idle"/), { healthy: true, words });
  proxy = forwarding();
  await ok('ledger send {"later":true} --key net/client.key --network net/node-1');
  t.match(await says(/"words":"degraded[^"]*a timer of the ledger has thrown/), { level: 'warning' });
});

if (runsIn('release'))
  t.test('harmless events page nobody, and a frozen quorum does', { timeout: 0 }, async (t) => {
    const ask =
      (path: string, init: RequestInit = { headers: { authorization } }) =>
      () =>
        Promise.all(
          Array.from({ length: 5 }, () => fetch(net.api('node-0') + path, init).then((answer) => answer.text())),
        );
    const junk = (port: number) => () => once(connect(port, '127.0.0.1').end('\0junk\r\n\r\n').resume(), 'close');
    const posting = (type: string, body: string) =>
      ask('/v1/transactions', { method: 'POST', headers: { authorization, 'content-type': type }, body });
    const events = {
      'no token': ask('/v1/status', {}),
      'a wrong token': ask('/v1/status', { headers: { authorization: 'Bearer synod_other' } }),
      'a scanner': ask('/wp-login.php', {}),
      "a stranger's submission": ask('/v1/transactions', { method: 'POST', body: 'a' }),
      'a missing role': ask('/metrics'),
      'a future block': ask('/v1/blocks/999999'),
      'a wrong height': ask('/v1/blocks/first'),
      'an unknown parameter': ask('/v1/blocks/1?colour=red'),
      'a wrong method': ask('/v1/status', { method: 'DELETE', headers: { authorization } }),
      'broken JSON': posting('application/json', '{'),
      'a wrong type': posting('image/png', 'a'),
      'an unsigned payment': posting('application/octet-stream', 'pay'),
      'junk at the API': junk(net.config('node-0').http.port),
      "junk at the peers' port": junk(net.config('node-0').listen.port),
      'a new token': () => ok('node token create other net/node-0 --role read'),
      'a revoked token': () => ok('node token revoke other net/node-0'),
      'a backup': () => ok('backup net/node-1 --out backup --with-log'),
      'an export': () => ok('audit export --network net/node-1 --out net.chain'),
      'a stop': () => net.stop('node-2'),
      'a start': () => net.start('node-2', '--app', join(net.dir, 'ledger.mjs')),
    };
    for (const [name, event] of Object.entries(events)) {
      await event();
      t.not((await says(/"level"/)).level, 'stopped', name);
    }
    await net.inEpoch(0, ['node-2']);
    t.match(await probe('60s'), { code: 0 });
    for (const name of ['node-1', 'node-2']) net.nodes.get(name)!.child.kill('SIGSTOP');
    t.match(await probe('2s'), { code: 1 });
    t.notMatch((await says(/"level":"stopped"/)).words, /users are served/);
    for (const name of ['node-1', 'node-2']) net.nodes.get(name)!.child.kill('SIGCONT');
    await net.inEpoch(0, ['node-1', 'node-2']);
  });

t.test('`why` quotes a wrong passphrase, and two keys may have two passphrases', { timeout: 0 }, async (t) => {
  await net.stop('node-2');
  const socket = join(
    shortFolder(t, () => {}),
    'socket',
  );
  for (const name of ['old', 'new']) write(name, `${name} words\n`);
  write('both', 'old words\nnew words\n');
  await ok('keys encrypt net/node-2/replica.key --passphrase-file old');
  await ok('keys generate net/node-2/new.key --sign-state net --passphrase-file new');
  write('net/node-2/config.json', JSON.stringify({ ...net.config('node-2'), nextKey: 'new.key', appSocket: socket }));
  t.match(await net.synod('start', 'net/node-2', '--passphrase-file', 'old'), { code: 2 });
  const { stdout } = await net.synod('why', '--network', 'net/node-2');
  t.match(stdout, /do: remove what ended node-2 .* ago: the passphrase is wrong.*\[key-passphrase\]/);
  net.start('node-2', '--passphrase-file', 'both');
  await net.synod('app', 'serve', 'absent.mjs', '--state', 'state', '--socket', socket);
  const quotes = async () =>
    /the application of node-2 .* ago: .*absent.mjs/.test((await net.synod('why', '--network', 'net/node-2')).stdout);
  await t.resolves(eventually("why quotes the supervisor's error", quotes));
  await net.kill(['node-2']);
  t.notMatch((await net.synod('why', '--network', 'net/node-2')).stdout, 'passphrase', 'a good start forgets it');
});
