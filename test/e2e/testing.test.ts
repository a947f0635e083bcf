// `synod/testing` and `synod dev --json`: the page's test, each fault, failed starts, and what a dead test leaves.

import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { type NetworkFacts, type StartNetworkOptions, startNetwork } from '../../cli/dev/testing.ts';
import { createLocalNetwork } from '../../cli/shared/network-files.ts';
import { modulePath, moduleUrl, projectPath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { listLeftovers } from '../support/leftovers.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const counter = moduleUrl('test/support/counter-app.ts');

/** Returns a user's project that has the package `synod`, and an empty folder for its temporary files. */
function createProject(t: Test, files: Record<string, string> = {}): { cwd: string; tmp: string } {
  const cwd = testdir(t, { 'package.json': '{}', tmp: {}, ...files });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(projectPath('.'), join(cwd, 'node_modules', 'synod'));
  return { cwd, tmp: join(cwd, 'tmp') };
}

/** Gives the networks of this process an empty folder for their temporary files. */
function useOwnTmpdir(t: Test, files: Record<string, string> = {}): { cwd: string; tmp: string } {
  const project = createProject(t, files);
  const before = process.env.TMPDIR;
  process.env.TMPDIR = project.tmp;
  t.teardown(() => void Object.assign(process.env, { TMPDIR: before ?? '' }));
  return project;
}

async function submit(httpUrl: string, token: string | null): Promise<number> {
  const headers = { 'content-type': 'application/octet-stream', ...(token && { authorization: `Bearer ${token}` }) };
  const response = await fetch(`${httpUrl}/v1/transactions`, { method: 'POST', headers, body: 'a payment' });
  await response.arrayBuffer();
  return response.status;
}

async function takePort(t: Test, port: number): Promise<void> {
  const server = createServer((_, response) => response.end('{}')).listen(port, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => void server.close().closeAllConnections());
}

t.test("the page's test passes as printed, and leaves nothing", async (t) => {
  const page = readFileSync(projectPath('docs/how-to/test-a-ledger.md'), 'utf8');
  const { cwd, tmp } = createProject(t, { 'ledger.test.mjs': /```js\n(.*?)```/s.exec(page)![1]! });
  const run = await synod(['--test', 'ledger.test.mjs'], { executable: process.execPath, cwd, env: { TMPDIR: tmp } });
  t.match(run, { code: 0, stdout: /pass 1\n/ });
  t.strictSame(listLeftovers(tmp), []);
});

t.test('a permissioned chain with an application survives each fault', async (t) => {
  const { tmp } = useOwnTmpdir(t);
  const network = await startNetwork({ protocol: 'raft', permissioned: true, app: counter, appSettings: { fee: 1 } });
  t.teardown(network.stop);
  const { members, token } = network;
  const genesis = JSON.parse(Buffer.from(network.genesis).toString());
  t.match(genesis, { protocol: 'raft', issuers: [String], app: { settings: '{"fee":1}' } });
  t.equal(await submit(members[0]!.httpUrl, null), 401);
  for (const { httpUrl } of members) t.equal(await submit(httpUrl, token), 200, 'the token works at once');
  t.match(await synod(['submit', '--network', network.directory], { input: 'by the client key' }), { code: 0 });

  const first = await network.leader();
  await first.pause();
  t.not(await network.leader(), first);
  await first.resume();
  await eventually('the resumed member orders', async () => (await submit(first.httpUrl, token)) === 200);

  const { pid } = first;
  for (const member of members) await member.kill();
  t.notMatch(listLeftovers(tmp).join(), /child\.[jt]s/, 'the applications end with their members');
  await t.rejects(first.pause(), { code: 'usage', message: /does not run/ });
  for (const member of members) await member.restart();
  t.not(first.pid, pid);
  await eventually('the restarted member orders', async () => (await submit(first.httpUrl, token)) === 200);
  t.match(readFileSync(first.logFile, 'utf8'), /"started".*"started"/s);

  await first.pause();
  await Promise.all([network.stop(), network.stop()]);
  t.strictSame(listLeftovers(tmp), []);
  await t.rejects(first.restart(), { code: 'network-stopped' });
});

t.test('bad options and failed starts name their cause, and leave nothing', async (t) => {
  const { cwd, tmp } = useOwnTmpdir(t, { 'broken.mjs': 'throw new Error("planted");' });
  const cases: [options: object, code: string, message: RegExp][] = [
    [{ members: 3 }, 'usage', /members: pbft needs at least 4/],
    [{ replicas: 4 }, 'usage', /"replicas".*\nThe options are members, /],
    [{ app: class {} }, 'usage', /app is a function/],
    [{ app: 'missing.js' }, 'app-missing', /missing\.js does not exist/],
    [{ app: join(cwd, 'broken.mjs') }, 'usage', /does not open: .*planted/s],
    [{ protocol: 'raft', timeoutMs: 0.001 }, 'not-ready', /has not started.*timeoutMs/s],
  ];
  for (const [options, code, message] of cases) {
    await t.rejects(startNetwork(options as StartNetworkOptions), { name: 'TestNetworkError', code, message });
    t.strictSame(listLeftovers(tmp), []);
  }
});

t.test('if another program takes a port during the start, the network moves to other ports', async (t) => {
  const { tmp } = useOwnTmpdir(t);
  // If the member was faster than this test, try again.
  const { network, port } = await eventually('the test takes a port first', async () => {
    const starting = startNetwork({ protocol: 'cheap-paxos' });
    const config = await eventually('the config exists', () =>
      readdirSync(tmp)
        .map((folder) => join(tmp, folder, 'net-1/node-0/config.json'))
        .find(existsSync),
    );
    const { port } = JSON.parse(readFileSync(config, 'utf8')).http;
    const isTaken = await takePort(t, port).then(
      () => true,
      () => false,
    );
    const network = await starting;
    return isTaken ? { network, port } : network.stop().then(() => null);
  });
  t.teardown(network.stop);
  t.not(network.members[0]!.httpUrl, `http://127.0.0.1:${port}`);
  t.equal(await submit((await network.leader()).httpUrl, null), 200);
});

t.test('a test that is killed leaves nothing, not even a paused member', async (t) => {
  const { cwd, tmp } = createProject(t, {
    'test.mjs': `
      import { startNetwork } from 'synod/testing';
      const network = await startNetwork({ protocol: 'raft', app: ${JSON.stringify(modulePath('test/support/counter-app.ts'))} });
      await network.members[0].pause();
      console.log('paused');
      process.stdin.resume();`,
  });
  const test = new Program([], { main: 'test.mjs', cwd, input: null, env: { TMPDIR: tmp } });
  await test.printed('paused');
  t.match(listLeftovers(tmp).join(), /node-0\/config\.json/, 'the search finds the members');
  await test.end('SIGKILL');
  await eventually('nothing is left', () => listLeftovers(tmp).length === 0);
});

t.test("a test's loaders and variables stay its own, and a forgotten stop() hangs nothing", async (t) => {
  const { cwd, tmp } = createProject(t, {
    'loader.cjs': `if (!process.argv[1].endsWith('test.mjs')) process.exit(7);`,
    'test.mjs': `
      import assert from 'node:assert/strict';
      import { startNetwork } from 'synod/testing';
      const observe = () => [{ ...process.env }, process.eventNames()];
      const before = observe();
      globalThis.setTimeout = () => assert.fail('a fake timer');
      await startNetwork({ protocol: 'raft' });
      assert.deepEqual(observe(), before);`,
  });
  writeFileSync(join(cwd, 'tokens'), 'not a token');
  const variables = { SYNOD_NETWORK: 'missing', SYNOD_TOKEN_FILE: 'tokens', SYNOD_PASSPHRASE: 'of another network' };
  const env = { ...variables, TMPDIR: tmp, NODE_OPTIONS: '--require ./loader.cjs' };
  t.match(await synod([], { main: 'test.mjs', cwd, env }), { code: 0, stderr: /^$/ });
  await eventually('nothing is left', () => listLeftovers(tmp).length === 0);
});

for (const ending of ['its standard input ends', 'it is killed'])
  t.test(`synod dev --json prints one line, and leaves no paused member when ${ending}`, async (t) => {
    const { cwd, tmp } = createProject(t);
    const args = ['dev', '--json', '--with-parent', '--permissioned', '--protocol', 'raft'];
    const dev = new Program(args, { cwd, input: null, env: { TMPDIR: tmp } });
    await dev.printed(/^\{.*\}\n/);
    const { members, token }: NetworkFacts = JSON.parse(dev.stdout);
    t.equal(await submit(members[2]!.httpUrl, token), 200);
    process.kill(members[0]!.pid, 'SIGSTOP');

    if (ending === 'it is killed') await dev.end('SIGKILL');
    else {
      process.kill(members[1]!.pid, 'SIGKILL');
      await dev.printed('ended: SIGKILL');
      const [executable, ...words] = members[1]!.command;
      const restarted = new Program(words, { executable: executable!, input: null });
      await restarted.printed('"started"');
      await restarted.end();

      dev.child.stdin!.end();
      t.match(await dev.ended, { code: 0, stdout: /^[^\n]+\n$/, stderr: /node-0 \| .* stopped/ });
    }
    await eventually('nothing is left', () => listLeftovers(tmp).length === 0);
  });

t.test('synod dev --json fails without a line if a port is taken', async (t) => {
  const directory = join(testdir(t), 'net');
  const { configs } = await createLocalNetwork({ directory, name: 'dev', protocol: 'raft', parameters: {} }, 3);
  await takePort(t, JSON.parse(readFileSync(configs[0]!, 'utf8')).listen.port);
  const run = await synod(['dev', '--json', '--network', directory]);
  t.match(run, { code: 1, stdout: /^$/, stderr: /a port of node-0 \[port-taken\]/ });
});
