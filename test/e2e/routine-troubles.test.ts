// One permissioned network has the troubles of routine operation: other programs take the HTTP ports of its members,
// a token and a grant come near their ends, and the daily backup stops.
// Suite: wide.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { synod } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const DAY_MS = 86_400_000;
const net = new EpochNet(t, testdir(t));
const at = (...path: string[]) => join(net.dir, 'net', ...path);
const inDays = (days: number) => new Date(Date.now() + days * DAY_MS).toISOString();

await net.generateKey('issuer.key');
await net.init({ issuer: 'issuer.key', parameters: { viewTimeoutMs: 5000 } });
net.forbidExits();

function editHttp(name: string, fields: object): void {
  const config = net.config(name);
  writeFileSync(at(name, 'config.json'), JSON.stringify({ ...config, http: { ...config.http, ...fields } }));
}

/** Starts another program at this port, which notes the tokens that it gets. */
async function takePort(port: number) {
  const tokens: string[] = [];
  const server = createServer(({ headers }, response) => {
    if (headers.authorization) tokens.push(headers.authorization);
    response.writeHead(404).end();
  });
  const release = () => server.close().closeAllConnections();
  t.teardown(release);
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return { tokens, release };
}

async function createToken(name: string, node: string, ...more: string[]) {
  const made = await net.ok('node', 'token', 'create', name, `net/${node}`, '--role', 'submit,read', '--json', ...more);
  return JSON.parse(made.stdout) as { token: string; clientKey: string };
}

const statusOf = (url: string, authorization = '') =>
  fetch(url, { headers: { authorization } }).then(
    ({ status }) => status,
    () => 0,
  );

/** Waits until `synod why` in the node's folder prints this. */
const awaitWhy = (node: string, pattern: RegExp) =>
  eventually(`synod why at ${node} prints ${pattern}`, async () => {
    const run = await net.synod('why', '--network', `net/${node}`, '--timeout', '60s');
    return pattern.test(run.stdout) && run;
  });

const grant = (key: string, ...more: string[]) =>
  net.ok('grant', 'add', key, '--key', 'issuer.key', '--network', 'net/node-0', '--timeout', '120s', ...more);

t.test('[HTTP-19] [AUTH-18] members vote without their HTTP ports, and take them later', { timeout: 0 }, async (t) => {
  const metricsPort = await freePort();
  const probePort = await freePort();
  editHttp('node-1', { roles: { metrics: { access: 'open', port: metricsPort } } });
  editHttp('node-2', { roles: { probe: { port: probePort } } });
  // No host has this address (RFC 5737).
  editHttp('node-3', { roles: { metrics: { host: '192.0.2.1', port: metricsPort } } });
  const { token } = await createToken('ops', 'node-2');
  writeFileSync(at('ops.token'), `${net.api('node-2')} ${token}\n`, { mode: 0o600 });
  const atMetrics = await takePort(metricsPort);
  const atApi = await takePort(net.config('node-2').http.port);

  step(t, 'the quorum needs two of the three members that lack a port');
  for (const name of ['node-0', 'node-1', 'node-2', 'node-3']) net.start(name);
  await net.nodes.get('node-0')!.printed('started');
  await eventually('node-0 is ready', async () => (await statusOf(`${net.api('node-0')}/readyz`)) === 200);
  await grant((await createToken('first', 'node-0')).clientKey);

  step(t, 'each says why');
  await awaitWhy('node-1', new RegExp(`^degraded.*another program holds the HTTP port ${metricsPort} .*metrics`, 's'));
  await eventually('node-1 is ready', async () => (await statusOf(`${net.api('node-1')}/readyz`)) === 200);
  await awaitWhy('node-3', /cannot be bound: EADDRNOTAVAIL.*monitor-port-unavailable/s);
  await awaitWhy('node-2', /^node-2 does not serve its users.*api-port-unavailable/s);
  await net.nodes.get('node-2')!.printed('"check":"api-port-unavailable"');
  t.match(await (await fetch(`http://127.0.0.1:${probePort}/readyz`)).text(), 'api-port-unavailable');
  const { stdout: rows } = await net.synod('doctor', 'net/node-2');
  t.match(rows, /^api-port-unavailable +fail/m);
  t.notMatch(rows, /^ports +ok/m);

  step(t, 'a supervisor finds the member alive, and not ready');
  editHttp('node-2', { roles: {} });
  const probe = (...more: string[]) => net.synod('node', 'probe', 'net/node-2', '--timeout', '60s', ...more);
  t.match(await probe(), { code: 0, stderr: /runs, but does not listen on this port/ });
  t.match(await probe('--ready'), { code: 1, stderr: /runs, but does not listen on this port/ });

  step(t, 'the other program gets no token that ever works');
  const listGrants = (env = {}) =>
    synod(['grant', 'list', '--network', 'net/node-2', '--replica', net.api('node-2')], { cwd: net.dir, env });
  await listGrants({ SYNOD_TOKEN_FILE: at('ops.token') });
  await listGrants();
  t.notMatch(atApi.tokens.join(), token);
  t.equal(new Set(atApi.tokens).size, 1, 'only the void token of the commands');

  step(t, 'the ports come free');
  atMetrics.release();
  atApi.release();
  await eventually('the metrics', async () => (await statusOf(`http://127.0.0.1:${metricsPort}/metrics`)) === 200);
  await eventually('the commands have a token', async () => (await listGrants()).code === 0);
  t.match(await listGrants({ SYNOD_TOKEN_FILE: at('ops.token') }), { code: 0 });
  t.equal(await statusOf(`${net.api('node-2')}/v1/status`, atApi.tokens[0]), 401);
  for (const name of ['node-1', 'node-2']) await awaitWhy(name, /^(idle|healthy)/);

  step(t, 'a member that still retries stops in good order');
  await net.stop('node-3');
  t.equal(net.nodes.get('node-3')!.child.exitCode, 0);
  editHttp('node-3', { roles: {} });
  net.start('node-3');
});

t.test('[WHY-34] ends warn two weeks before, and a stopped backup after two days', { timeout: 0 }, async (t) => {
  const soon = inDays(13);
  const later = inDays(15);
  const ledger = await createToken('ledger', 'node-0', '--until', soon);
  await grant(ledger.clientKey, '--until', soon);
  await grant((await createToken('later', 'node-0', '--until', later)).clientKey, '--until', later);
  await grant((await createToken('foreign', 'node-1')).clientKey, '--until', soon);

  await net.ok('backup', 'net/node-0', '--out', 'saved');
  const note = at('node-0', 'data', 'last-backup');
  writeFileSync(note, JSON.stringify({ ...JSON.parse(readFileSync(note, 'utf8')), at: Date.now() - 2.1 * DAY_MS }));

  const { code, stdout } = await awaitWhy('node-0', /^(idle|healthy).*backup-old/s);
  t.equal(code, 0);
  t.match(stdout, `warning: token ledger expires at ${soon} [token-due]`);
  t.match(stdout, `warning: the grant of token ledger expires at ${soon} [grant-due]`);
  t.match((await net.synod('doctor', 'net/node-0')).stdout, /^token-due +warn.*^grant-due +warn.*^backup +warn/ms);

  step(t, 'each remedy ends its warning');
  await grant(ledger.clientKey, '--drop-end');
  await net.ok('node', 'token', 'revoke', 'ledger', 'net/node-0');
  await net.ok('backup', 'net/node-0', '--out', 'saved-again');
  await awaitWhy('node-0', /^(idle|healthy)(?!.*(-due|backup-old))/s);
});
