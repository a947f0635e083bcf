// A member and an observer fail their users, while the network is well. Every view must say so.
// Suite: wide.

import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { fetchBounded } from '../../client/net/fetch-bounded.ts';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { browseAndErr } from '../support/mistakes.ts';
import { Program } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const net = new EpochNet(t, testdir(t));
const ca = new PrivateCa(net.dir);
const ok = async (line: string) => (await net.ok(...line.split(' '))).stdout.trim();
const grant = (verb: string, key: string) => ok(`grant ${verb} ${key} --key issuer.key --network net --timeout 180s`);

/** Changes a node's config, and returns the URL of a new plain port for its probes and metrics. */
async function configure(name: string, http: object = {}, more: object = {}): Promise<string> {
  const file = join(net.dir, 'net', name, 'config.json');
  const config = JSON.parse(readFileSync(file, 'utf8'));
  const plain = { access: 'open', port: await freePort(), ...('tls' in http && { tls: false }) };
  const roles = { ...config.http.roles, ...Object(http).roles, probe: plain, metrics: plain };
  const document = { ...config, ...more, http: { ...config.http, ...http, roles } };
  writeFileSync(file, JSON.stringify(document));
  return `http://127.0.0.1:${plain.port}`;
}

/** The status is 0 if nothing answers. */
async function call(url: string, token?: string) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
  const post = token && { method: 'POST' as const, body: 'x', headers };
  const request = { ...post, ca: ca.pem, signal: AbortSignal.timeout(70_000) };
  const answer = await fetchBounded(url, request, 1 << 20).catch(() => null);
  return { status: answer?.status ?? 0, text: Buffer.from(answer?.body ?? []).toString() };
}

const whySays = (name: string, words: RegExp) =>
  eventually(`why at ${name} says ${words}`, async () => {
    const said = JSON.parse((await net.synod('why', '--network', `net/${name}`, '--json', '--since', '1h')).stdout);
    return words.test(said.words) && said;
  });

/** Waits until the metrics, the log and the incidents name the outage. */
async function awaitTraces(name: string, plain: string, check: string): Promise<void> {
  const isStopped = async () => (await call(`${plain}/metrics`)).text.includes('synod_service{code="stopped"} 1');
  await eventually(`the metric of ${name} says stopped`, isStopped);
  await net.nodes.get(name)!.printed(new RegExp(`"check":"${check}".*a check fails`));
  await eventually(`${name} has the incident`, async () =>
    (await whySays(name, /./)).incidents.some(
      ({ code, level }: Record<string, string>) => code === check && level === 'stopped',
    ),
  );
}

await ok('keys generate issuer.key --unencrypted');
await ok('init net --unencrypted --issuer issuer.key --param viewTimeoutMs=4000');
const tls = ca.issue('tls');
const member = await configure('node-0', { tls });
await configure('node-2', { roles: { read: { access: 'open' } } }, { limits: { httpConnectionsMax: 16 } });
for (const name of ['node-0', 'node-1', 'node-2', 'node-3']) net.start(name);

t.test('WHY-31: strangers that hold all connections cause only a warning', { timeout: 0 }, async (t) => {
  // The log is still empty, so each of these requests waits.
  const strangers = setInterval(() => void call(`${net.api('node-2')}/v1/deliver?timeout=60000`), 200);
  t.teardown(() => clearInterval(strangers));

  // This member has no tokens, so a stranger's empty page counts as a success.
  const node = { code: /^(idle|served)$/ };
  t.match(await whySays('node-2', /other callers hold the connections/), { level: 'warning', node });
});

t.test('WHY-31: browsing and mistakes change nothing, and an expired token is an outage', { timeout: 0 }, async (t) => {
  const api = net.api('node-3');
  const create = async (options: string) => JSON.parse(await ok(`node token create ${options} --json`)).token;

  step(t, 'a caller without a token, a reader and a payer make every mistake');
  const reader = await create('reader net/node-3 --role read');
  const payer = JSON.parse(await ok('node token create payer net/node-3 --role submit,read --json'));
  await grant('add', payer.clientKey);
  await eventually('node-3 knows the grant', async () => {
    const noOp = { method: 'POST', body: 'synod-v1:noop\0\0\0' };
    const headers = { authorization: `Bearer ${payer.token}`, 'content-type': 'application/octet-stream' };
    return (await fetch(`${api}/v1/transactions`, { ...noOp, headers })).ok;
  });
  t.ok((await browseAndErr(api)).has('token-missing'));
  t.ok((await browseAndErr(api, reader)).has('role-missing'));
  const codes = await browseAndErr(api, payer.token);
  for (const code of ['app-absent', 'reads-unsupported', 'block-pending', 'body-empty']) t.ok(codes.has(code), code);

  // A single failure would be listed as `requests-keep-failing`.
  const { node } = await whySays('node-3', /^idle: node-3 is ready/);
  t.notMatch(JSON.stringify(node.checks), /users-fail|requests-keep-failing/);

  step(t, 'a ledger stops at the first refusal of its expired token');
  const until = new Date(Date.now() + 20_000).toISOString().replace(/\.\d+/, '');
  const headers = { authorization: `Bearer ${await create(`ledger net/node-3 --role read --until ${until}`)}` };
  const isRefused = async () => (await fetch(`${api}/v1/deliver?timeout=5000`, { headers })).status === 401;
  await eventually('the token is refused', isRefused);
  t.match(await whySays('node-3', /does not serve/), {
    level: 'stopped',
    words: `node-3 does not serve its users: token ledger expired at ${until}`,
    action: { words: /synod node token rotate ledger/ },
  });

  step(t, 'a revoked token is no user');
  await ok('node token revoke ledger net/node-3');
  t.ok(await isRefused());
  await whySays('node-3', /^(idle|healthy)/);
});

t.test("WHY-31, WHY-32: a ledger's grant ends, at a member and at an observer", { timeout: 0 }, async (t) => {
  const port = await freePort();
  await grant('add', await ok(`observe net/genesis.json net/own --init --unencrypted --close --port ${port}`));
  const observer = await configure('own');
  net.nodes.set('own', new Program(['start', 'net/own', '--observe'], { cwd: net.dir }));

  for (const [name, api, plain] of [
    ['node-0', net.api('node-0').replace('http:', 'https:'), member],
    ['own', `http://127.0.0.1:${port}`, observer],
  ] as const) {
    step(t, `${name}: the ledger is served`);
    const { token, clientKey } = JSON.parse(await ok(`node token create ledger net/${name} --role submit --json`));
    await grant('add', clientKey);
    const ledger = setInterval(() => void call(`${api}/v1/transactions?receipts=none`, token), 500);
    t.teardown(() => clearInterval(ledger));
    await whySays(name, /^healthy/);

    step(t, `${name}: the ledger is refused`);
    await grant('revoke', clientKey);
    t.match(await whySays(name, /does not serve its users: ledger got no receipt.*not-granted/), {
      level: 'stopped',
      node: { code: 'stopped' },
    });
    await awaitTraces(name, plain, 'users-fail');
    t.match(
      await call(`${plain}/readyz`),
      { status: 200, text: '"health":"stopped"' },
      'no other node would do better',
    );
    t.match(await net.synod('doctor', `net/${name}`), { code: 1, stdout: /^users-fail +fail/m });
    t.equal((await whySays('node-1', /^(idle|healthy)/)).level, 'well', 'another firm is not disturbed');

    step(t, `${name}: a revoked token is no user`);
    await ok(`node token revoke ledger net/${name}`);
    await net.nodes.get(name)!.printed(/"check":"users-fail".*a check passes again/);
    clearInterval(ledger);
  }
  await net.stop('own');
});

t.test('WHY-31: an idle member with an expired certificate is red, and stays ready', { timeout: 0 }, async (t) => {
  const install = ({ certFile, keyFile }: typeof tls) => {
    copyFileSync(certFile, tls.certFile);
    copyFileSync(keyFile, tls.keyFile);
  };
  await net.stop('node-0');
  t.match(await whySays('node-0', /does not run/), { level: 'stopped', causes: [{ code: 'node-down' }] });
  t.match(await net.synod('why', '--network', 'net/node-0'), { code: 1, stdout: /\[node-down\]\n {2}the network: / });

  install(ca.issue('expired', { fromDay: -2, toDay: -1 }));
  net.start('node-0');
  await whySays('node-0', /^node-0 does not serve its users: the certificate/);
  await awaitTraces('node-0', member, 'certificate-unusable');
  await eventually('the member is ready', async () => (await call(`${member}/readyz`)).status === 200);

  install(ca.issue('renewed'));
  await whySays('node-0', /^(idle|healthy)/);
});
