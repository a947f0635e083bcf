// What `synod dev` and `synod demo` delete or ignore, and how an application's output is shown.
// Suite: long.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { Stage } from '../../cli/dev/demo/stage.ts';
import { createLocalNetwork } from '../../cli/shared/network-files.ts';
import { claimFreePortRange, findFreePortRange } from '../../cli/shared/ports.ts';
import { markAppLines } from '../../hosting/process/launch.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.test('the demo removes only what it has created', async (t) => {
  const root = testdir(t);
  const options = { protocol: 'raft', replicas: 3, keep: false, onEvent() {}, onUnexpectedExit() {} } as const;
  const run = async (directory: string, saved?: string) => {
    const stage = await Stage.create({ ...options, directory });
    if (saved !== undefined) writeFileSync(join(directory, saved), 'mine');
    await stage.tearDown();
    return existsSync(directory) && readdirSync(directory);
  };

  t.equal(await run(join(root, 'new/demo')), false);
  t.same(readdirSync(root), []);
  t.same(await run(join(root, 'used'), 'hello.proof'), ['hello.proof']);
  mkdirSync(join(root, 'given'));
  t.same(await run(join(root, 'given')), []);
});

t.test('dev refuses what it would ignore, and a replay that would lose a state', async (t) => {
  const cwd = testdir(t, { 'app.mjs': '', 'settings.json': '{"a":1}' });
  const plan = { directory: join(cwd, 'net'), name: 'dev', protocol: 'raft', parameters: {} } as const;
  const { configs } = await createLocalNetwork(plan, 3);
  writeFileSync(configs[1]!, JSON.stringify({ ...JSON.parse(readFileSync(configs[1]!, 'utf8')), retainBlocks: 2_000 }));

  const refusals: [string[], RegExp][] = [
    [['--protocol', 'pbft'], /--protocol: the network in net exists/],
    [['--permissioned'], /--permissioned: the network in net exists/],
    [['--param', 'viewTimeoutMs=777'], /--param: the network in net exists/],
    [['--replicas', '5'], /--replicas: the network in net exists/],
    [['--app-settings', 'settings.json'], /--app-settings: the network in net exists/],
    [['--replicas', '3', '--protocol', 'raft', '--watch'], /node-1\/config.json prunes the blocks/],
  ];
  for (const [args, stderr] of refusals)
    t.match(await synod(['dev', '--network', 'net', '--app', 'app.mjs', ...args], { cwd }), { code: 2, stderr });
});

t.test('claimed ports go to no other network, although nothing listens on them', async (t) => {
  const before = process.env.SYNOD_PORTS;
  t.teardown(() => void Object.assign(process.env, { SYNOD_PORTS: before ?? '' }));
  const base = await claimFreePortRange('127.0.0.1', 8);

  process.env.SYNOD_PORTS = `${base}-${base + 8}`;
  t.ok(await findFreePortRange('127.0.0.1', 2));
  await t.rejects(claimFreePortRange('127.0.0.1', 2), { code: 'no-free-ports' });
});

t.test("no line of an application passes for synod's, or steers the terminal", async (t) => {
  t.same(markAppLines('a\r\nsynod: b\rc\u001b[2J\n'), ['app: a', 'app: synod: b\\rc\\u{1b}[2J']);
});
