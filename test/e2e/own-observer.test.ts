// The life of a ledger's own observer on a permissioned chain: its grant, its diagnosis, a restore, tokens and TLS.
// Suite: wide.

import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { fetchBounded } from '../../client/net/fetch-bounded.ts';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { Program, synod } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const net = new EpochNet(t, testdir(t));
const ca = new PrivateCa(net.dir);
const port = await freePort();
const OBSERVE = 'observe net/genesis.json net/own';
const run = (line: string) => net.synod(...line.split(' '));
const ok = async (line: string) => (await net.ok(...line.split(' '))).stdout;

await ok('keys generate issuer.key --unencrypted');
await ok('init net --unencrypted --protocol raft --issuer issuer.key --param viewTimeoutMs=5000');

function observe(...options: string[]): Program {
  const program = new Program([...OBSERVE.split(' '), ...options], { cwd: net.dir });
  net.nodes.set('own', program);
  return program;
}

const whySays = (pattern: RegExp) =>
  eventually(`why says ${pattern}`, async () => {
    const said = await run('why --network net/own');
    return pattern.test(said.stdout) && said;
  });

/** Calls the API without a token. The status is 0 if nothing answers. */
async function call(url: string, body?: string) {
  const post = body && { method: 'POST' as const, body, headers: { 'content-type': 'application/octet-stream' } };
  const request = { ...post, ca: ca.pem, signal: AbortSignal.timeout(70_000) };
  const answer = await fetchBounded(url, request, 1 << 20).catch(() => null);
  return { status: answer?.status ?? 0, text: Buffer.from(answer?.body ?? []).toString() };
}

const succeeds = (url: string, body?: string) => eventually(url, async () => (await call(url, body)).status === 200);

t.test('AUTH-14, WHY-27: from the lesson to tokens and TLS', { timeout: 0 }, async (t) => {
  const plain = `http://127.0.0.1:${port}`;
  const secure = `https://localhost:${port}`;
  const grant = (key = '') => ok(`grant add ${key} --key issuer.key --network net --timeout 180s`);
  for (const name of ['node-0', 'node-1', 'node-2']) net.start(name);

  step(t, 'one grant lets the programs of the host read and submit');
  const first = observe('--port', `${port}`, '--leave-open');
  await first.printed(/synod grant add .* --key/);
  t.match(await whySays(/^observer-\w+ does not serve its users.*\[read-refused\]/), { code: 1, stdout: /grant/ });
  const [, advice, key] = /synod grant add ((\w+) .*) --key /.exec(first.stdout) ?? [];
  await grant(advice);
  t.match(await whySays(/^idle: observer-\w+ is ready/), { code: 0 });
  await succeeds(`${plain}/v1/transactions`, 'one');
  const page = await call(`${plain}/v1/deliver?after=start&timeout=60000`);
  t.match(JSON.parse(page.text).transactions, [{ data: btoa('one'), submitter: key }]);
  await eventually('a read makes the observer healthy', async () => {
    await call(`${plain}/v1/deliver`);
    return (await call(`${plain}/v1/health-status`)).text.includes('"healthy: observer-');
  });

  step(t, 'a dead observer is a fault, and a restored one is ready without tokens');
  await ok('backup net/own --out saved');
  t.match(await run('restore saved --to twin'), { code: 1, stderr: '[original-running]' }, 'REC-7');
  await net.kill(['own']);
  t.match(await run('why --network net/own'), { code: 1, stdout: /^observer-.* does not run \[observer-down\]/ });
  rmSync(join(net.dir, 'net/own'), { recursive: true });
  t.match(await ok('restore saved --to net/own --leave-open'), /warning: .*without a token/);
  const restored = observe();
  await succeeds(`${plain}/readyz`);

  step(t, 'tokens and other hosts need a choice');
  const refusal = { code: 2, stdout: /^$/, stderr: /http.roles.read.*\[access-open\]/ };
  t.match(await run('node token create shop net/own --role read'), refusal);
  t.match(await run(`${OBSERVE} --init --set http.host=0.0.0.0`), refusal);
  await ok('node token create other net/node-0 --role read');
  const input = await ok('node token export net/node-0');
  t.match(await synod(['node', 'token', 'import', 'net/own'], { cwd: net.dir, input }), refusal);
  await ok('node token create reader net/own --role read --leave-open');
  t.match((await run('doctor net/own')).stdout, /^access +warn /m);
  t.equal((await call(`${plain}/v1/deliver`)).status, 200);

  const shop = JSON.parse(await ok('node token create shop net/own --role submit,read --close --json'));
  const answers = [call(`${plain}/v1/deliver`), call(`${plain}/v1/transactions`, 'two'), call(`${plain}/metrics`)];
  for (const { status } of await Promise.all(answers)) t.equal(status, 401, 'the running node is closed');
  await grant(shop.clientKey);
  t.equal((await restored.end('SIGTERM')).code, 0);

  step(t, 'with TLS, the commands and the probes go on working');
  ca.issue('tls', { hosts: 'DNS:localhost' });
  observe('--tls-cert', 'tls.crt', '--tls-key', 'tls.key');
  await succeeds(`${secure}/readyz`);
  await call(`${secure}/v1/deliver`);
  t.match(await whySays(/^idle: .*refused since then: `token-missing`/), { code: 0 });

  writeFileSync(join(net.dir, 'tokens'), `${secure} ${shop.token}\n`, { mode: 0o600 });
  const probe = `node probe net/genesis.json --url ${secure} --token-file tokens --timeout 60s`;
  t.match(await run(probe), { code: 1, stderr: /--ca-file/ });
  await eventually('the probe passes', async () => (await run(`${probe} --ca-file ca.crt`)).code === 0);
  t.match(await run(`why --replica ${secure}`), { code: 1, stdout: /NODE_EXTRA_CA_CERTS/ });
  const env = { NODE_EXTRA_CA_CERTS: ca.file, SYNOD_TOKEN_FILE: 'tokens' };
  t.match((await synod(['why', '--replica', secure], { cwd: net.dir, env })).stdout, 'computed this health status');

  step(t, 'a broken key file fails no probe, but the doctor names it, and new options are checked');
  writeFileSync(join(net.dir, 'tls.key'), '');
  t.match(await run('node probe net/own'), { code: 0 });
  t.match((await run('doctor net/own')).stdout, /^access +ok .*\ntls +fail +http.tls.keyFile/m);
  await net.kill();
  t.match(await run(`${OBSERVE} --init --tls-cert tls.crt --tls-key tls.key`), { code: 0 }, 'as a pod repeats it');
  t.match(await run(`${OBSERVE} --tls-cert ca.crt --tls-key tls.key`), { code: 2, stderr: /keyFile.*\[tls-invalid\]/ });
});

t.test(
  'a new observer for other hosts requires tokens, and wrong options make no folder',
  { timeout: 0 },
  async (t) => {
    const init = 'observe net/genesis.json net/front --init';
    t.match(await run(`${init} --source nowhere`), { code: 2, stderr: /--source: .*\[usage\]/ });
    t.match(await run(init), { code: 2, stderr: /needs a passphrase/ });
    t.match(await run(`${init} --host-name shop --set reading=open`), { code: 2, stderr: /access-open/ });
    t.notOk(existsSync(join(net.dir, 'net/front')));

    t.match(await ok(`${init} --unencrypted --http 0.0.0.0:8100 --allow-http`), /^\w{64}\n$/);
    t.equal(net.config('front').retainBlocks, 'all');
    t.match(await run('node token create shop net/front --role read'), { code: 0 }, 'nothing is open');

    await ok('init other --unencrypted');
    t.match(await run('observe other/genesis.json net/front'), { code: 2, stderr: /another chain/ });
  },
);
