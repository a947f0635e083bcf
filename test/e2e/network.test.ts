// End to end with real processes, sockets and disks: the demo as `npm start` runs it, and a network on this machine
// under every command that talks to one. Nothing may be left behind: no process, no directory.
// Suite: wide.

import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap, { type Test } from 'tap';
import { z } from 'zod';
import { eventually } from '../support/eventually.ts';
import { Program, type Run, synod as run } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

// tap's own 30 seconds are for tests without a cluster.
tap.setTimeout(0);

/** All of them in one directory, so that files have short names. */
const synod = (args: readonly string[], cwd: string, input = ''): Promise<Run> => run(args, { cwd, input });

/** Starts a command that ends with the test at the latest. */
function begun(t: Test, args: readonly string[], cwd: string): Program {
  const program = new Program(args, { cwd });
  t.teardown(() => program.end('SIGTERM'));
  return program;
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

/** Process ids that the demo has named. */
const pidsIn = (text: string): number[] => [...new Set([...text.matchAll(/pid (\d+)/g)].map(([, pid]) => Number(pid)))];

const resultSchema = z.object({
  passed: z.boolean(),
  checks: z.array(z.object({ name: z.string(), passed: z.boolean(), detail: z.string() })),
  figures: z.object({
    transactions: z.literal(1557),
    blocks: z.int().min(1),
    latencyP50Ms: z.number().positive(),
    latencyP99Ms: z.number().positive(),
    failoverGapMs: z.number().positive(),
    viewChangeMs: z.number().positive(),
    catchUpMs: z.number().positive(),
  }),
});

tap.test('the demo: a real block, a crash, a proof', async (t) => {
  const dir = testdir(t);
  const { code, stdout, stderr } = await synod(['demo', '--once', '--json', '--pace', '15ms'], dir);
  const parsed = resultSchema.safeParse(stdout === '' ? null : JSON.parse(stdout));
  if (!parsed.success) return t.fail(`no result: ${parsed.error.message}\n${stderr}`);
  for (const check of parsed.data.checks) t.ok(check.passed, check.name, { detail: check.detail });
  t.equal(parsed.data.checks.length, 7);
  t.ok(parsed.data.passed);
  t.equal(code, 0);
  const pids = pidsIn(stderr);
  t.equal(pids.length, 5, 'four replicas, one of them twice');
  t.strictSame(pids.filter(isAlive), [], 'no process is left');
  t.strictSame(readdirSync(dir), [], 'no file is left');
});

tap.test('the demo: Ctrl-C in the middle leaves nothing', async (t) => {
  const dir = testdir(t);
  const demo = begun(t, ['demo', '--once', '--keep', '--dir', 'kept'], dir);
  await demo.printed(/a client submits them/);
  const pids = pidsIn(demo.stdout);
  t.equal(pids.length, 4);
  t.strictSame(pids.filter(isAlive), pids);
  const { code, stderr } = await demo.end('SIGINT');
  t.equal(code, 130);
  t.match(stderr, /^synod: interrupted \[interrupted\]\n$/);
  t.strictSame(pids.filter(isAlive), [], 'no process is left');
  t.ok(existsSync(join(dir, 'kept', 'node-0', 'replica.log')), '--keep keeps the files');
});

tap.test('a network under every command', async (t) => {
  const dir = testdir(t);
  const made = await synod(['init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=2000'], dir);
  t.equal(made.code, 0, made.stderr);
  const net = ['--network', 'net'];
  const genesisFlag = ['--network', 'net/genesis.json'];
  const first = begun(t, ['dev', '--network', 'net'], dir);
  const statusSchema = z.object({
    replicas: z.array(z.object({ answers: z.boolean(), ready: z.boolean().optional(), height: z.int().optional() })),
  });
  const replicas = async () =>
    statusSchema.parse(JSON.parse((await synod(['status', ...net, '--json'], dir)).stdout)).replicas;
  /** Waits until all four are ready at one height, and returns their heights. */
  const settled = () =>
    eventually('four replicas are ready at one height', async () => {
      const all = await replicas();
      const isSettled = all.length === 4 && all.every(({ ready, height }) => ready && height === all[0]!.height);
      return isSettled && all.map(({ height }) => height ?? 0);
    });
  await settled();

  const hello = await synod(['submit', ...net, '--receipt', 'hello.receipt'], dir, 'hello\n');
  t.match(hello, { code: 0, stdout: /^height 1 {2}index 0 {2}[0-9a-f]{64}\n$/ });
  const lines = Array.from({ length: 300 }, (_, index) => `transaction ${index}`);
  const many = await synod(['submit', ...net, '--lines', '--json'], dir, `${lines.join('\n')}\n`);
  t.equal(many.code, 0, many.stderr);
  t.equal(many.stdout.trim().split('\n').length, 300);

  await t.test('receipts', async (t) => {
    t.match(await synod(['verify', 'hello.receipt', ...genesisFlag], dir), {
      code: 0,
      stdout: /^proved: this transaction of 6 bytes/,
    });
    const text = readFileSync(join(dir, 'hello.receipt'), 'utf8');
    writeFileSync(join(dir, 'forged.receipt'), text.replace(/"index": 0/, '"index": 1'));
    t.match(await synod(['verify', 'forged.receipt', ...genesisFlag], dir), {
      code: 3,
      stdout: '',
      stderr: /not proved: .*\[receipt-range\]/,
    });
    await synod(['init', 'other', '--unencrypted'], dir);
    const other = await synod(['verify', 'hello.receipt', '--network', 'other/genesis.json'], dir);
    t.match(other, { code: 3, stdout: '', stderr: /\[chain-mismatch\]/ });
  });

  await t.test('follow: delivers in order, and resumes where it stopped', async (t) => {
    const lineSchema = z.object({ position: z.string(), data: z.string() });
    const head = Math.max(...(await settled()));
    const follow = async (after: string) => {
      const { code, stdout } = await synod(['follow', ...net, '--after', after, '--to', String(head), '--json'], dir);
      t.equal(code, 0);
      return stdout.split('\n').flatMap((line) => (line === '' ? [] : [lineSchema.parse(JSON.parse(line))]));
    };
    const all = await follow('start');
    t.strictSame(
      all.map(({ data }) => Buffer.from(data, 'base64').toString()),
      ['hello\n', ...lines],
    );
    t.strictSame(await follow(all[1]!.position), all.slice(2));
    t.strictSame(await follow(all.at(-1)!.position), []);
    // The reader leaves at once; whether a block was written by then or not, that is no failure.
    const cut = begun(t, ['follow', ...net, '--from', 'oldest', '--json'], dir);
    await cut.printed(/height/);
    cut.child.stdout?.destroy();
    await synod(['submit', ...net, 'one more'], dir);
    t.equal((await cut.ended).code, 0, 'a broken pipe is no failure');
  });

  await t.test('export and verify', async (t) => {
    await settled();
    const done = await synod(['audit', 'export', ...net, '--out', 'net.chain'], dir);
    t.match(done, { code: 0, stdout: /^net\.chain: blocks 1 to \d+, 302 transactions/ });
    t.match(await synod(['verify', 'net.chain', ...genesisFlag], dir), {
      code: 0,
      stdout: /from the genesis block on; 302 transactions/,
    });
    const bytes = readFileSync(join(dir, 'net.chain'));
    const flipped = Buffer.from(bytes);
    const middle = Math.floor(flipped.length / 2);
    flipped[middle] = (flipped[middle] ?? 0) ^ 1;
    writeFileSync(join(dir, 'flipped.chain'), flipped);
    t.match(await synod(['verify', 'flipped.chain', ...genesisFlag], dir), { code: 3, stdout: '' }, 'one bit');
    writeFileSync(join(dir, 'cut.chain'), bytes.subarray(0, bytes.length - 1));
    t.match(await synod(['verify', 'cut.chain', ...genesisFlag], dir), { code: 3, stdout: '' }, 'one byte less');
  });

  const before = await settled();
  t.equal((await first.end('SIGTERM')).code, 0, 'SIGTERM stops all of them in order');
  t.equal((first.stdout.match(/\| .*info +stopped/g) ?? []).length, 4, 'every replica has drained');
  // With the replicas stopped, export each chain from its log. All must be equal.
  for (const name of ['node-0', 'node-1']) {
    const own = await synod(
      ['audit', 'export', '--offline', '--network', `net/${name}/config.json`, '--out', `${name}.chain`],
      dir,
    );
    t.match(own, { code: 0, stdout: new RegExp(`^${name}\\.chain: blocks 1 to \\d+, 302 transactions`) }, own.stderr);
  }
  t.match(await synod(['audit', 'forks', 'node-0.chain', 'node-1.chain', 'net.chain', ...genesisFlag], dir), {
    code: 0,
    stdout: /where they overlap they are one chain\nnothing is proved against anybody\n$/,
  });
  const away = await synod(['status', ...net], dir);
  t.match(away, { code: 4, stderr: /\[no-replica-answers\]/ });

  const second = begun(t, ['dev', '--network', 'net'], dir);
  t.strictSame(await settled(), before, 'nothing was lost');
  t.match(await synod(['submit', ...net, 'after the restart'], dir), { code: 0 });
  t.equal((await second.end('SIGINT')).code, 0);
});

tap.test('why: two of four are stopped, and it says which; nothing is ordered, and it says why not', async (t) => {
  const dir = testdir(t);
  await synod(['init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=2000'], dir);
  const net = ['--network', 'net'];
  const start = (id: number) => begun(t, ['start', `net/node-${id}/config.json`], dir);
  const replicas = [0, 1, 2, 3].map(start);
  const patient = ['--timeout', '60s'];
  /** Waits until a command that only reads prints these words, and returns that run. */
  const told = (words: RegExp, args = ['why', ...net]) =>
    eventually(`synod ${args.join(' ')} prints ${words}`, async () => {
      const run = await synod([...args, ...patient], dir);
      return words.test(run.stdout) && run;
    });
  t.match(await told(/^idle: 4 of 4 vote; 1 more may fail; (idle|ordering) at height 0 .*\n$/), {
    code: 0,
    stderr: '',
  });
  t.match(await synod(['submit', ...net], dir, 'hello\n'), { code: 0 });
  t.match(await told(/^block 1 is decided: node-/, ['why', '1', ...net]), { code: 0 });
  const sha256 = '5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03';
  t.match(await told(/is decided/, ['why', sha256, ...net]), {
    code: 0,
    stdout: /^this transaction, number 0 of its bundle, is decided: block 1, index 0\n$/,
  });

  for (const id of [1, 3]) replicas[id]?.child.kill('SIGTERM');
  for (const id of [1, 3]) t.equal((await replicas[id]?.ended)?.code, 0);
  const stopped = await told(/^nothing is ordered: 2 of 4 replicas answer/);
  t.equal(stopped.code, 1);
  const lines = stopped.stdout.split('\n');
  t.match(lines[0], /3 are needed; node-1 was last seen [\d.]+ m?s ago, node-3 was last seen .* \[no-quorum\]$/);
  t.match(lines[1], /^ {2}do: bring back node-1 or node-3\b/);
  t.match(lines.slice(2).join('\n'), /^ {2}node-1 gives no report: .*\n {2}node-3 gives no report: .*\n$/);
  const lastMessage = /^nothing is ordered: 2 of 4 .*\n[\s\S]*\n {2}last message from node-0: \w+ \d+/;
  t.match(await told(lastMessage, ['why', '--network', 'net/node-2/config.json']), { code: 1 });
  const fromDead = await told(/nothing is ordered: 2 of 4/, ['status', '--network', 'net/node-1']);
  t.match(fromDead.stdout, /\nnode-0 +\d.*\nnode-1 .*no report[\s\S]*\nnothing is ordered: 2 of 4/, '[CON-7]');
  const plan = await synod(['change', 'param', 'set', 'window=2', '--plan', '--network', 'net/node-0'], dir);
  t.match(plan.stdout, 'node-0, node-2 answer; node-1, node-3 do not', '[CON-7] from one seat');
  const json = JSON.parse((await synod(['why', ...net, ...patient, '--json'], dir)).stdout);
  t.match(json, {
    healthy: false,
    state: 'stopped',
    causes: [{ code: 'no-quorum', who: ['node-1', 'node-3'], have: 2, need: 3, of: 4 }],
    action: { code: 'start', who: ['node-1', 'node-3'], count: 1 },
  });
  t.equal(json.causes.length, 1, 'and no other');

  const stuck = begun(t, ['submit', ...net, 'stuck'], dir);
  const position = createHash('sha256').update('stuck').digest('hex');
  const explain = ['why', position, ...net];
  const waits = /is in a block that is not decided yet: block 2 is proposed, .*2 of 4 prepares|waits in the mempool/;
  await told(waits, explain);
  await told(/Why not yet: 2 of 4 replicas answer, 3 are needed/, explain);

  replicas[3] = start(3);
  t.match(await stuck.ended, { code: 0 }, 'the action that was proposed is enough');
  const less = await told(/^degraded: .*\[member-away\]/);
  t.match(less, {
    code: 1,
    stdout: /^degraded: .* node-1 was last seen .*; no further replica may fail/,
  });
  await told(/is decided: block 2, index 0/, explain);
});

tap.test('start: alone, with an encrypted key', async (t) => {
  const dir = testdir(t, { right: 'correct horse\n', wrong: 'battery staple\n' });
  await synod(['init', 'net', '--unencrypted'], dir);
  const key = join(dir, 'net', 'node-0', 'replica.key');
  t.equal((await synod(['keys', 'encrypt', key, '--passphrase-file', 'right'], dir)).code, 0);
  const config = join(dir, 'net', 'node-0', 'config.json');
  const text = readFileSync(config, 'utf8');
  const start = (passphraseFile: string) => {
    writeFileSync(config, JSON.stringify({ ...JSON.parse(text), passphraseFile: `../../${passphraseFile}` }));
    return begun(t, ['start', config], dir);
  };
  const refused = await start('wrong').ended;
  t.match(refused, {
    code: 2,
    stderr: /^synod: the passphrase is wrong, or the key file is damaged .*\[key-passphrase\]/,
  });
  const alone = start('right');
  await alone.printed(/"msg":"started"/);
  const twice = await start('right').ended;
  t.match(twice, { code: 1, stderr: /\[storage-locked\]/ }, 'one key never runs twice');
  const { code, stdout, stderr } = await alone.end('SIGTERM');
  t.equal(code, 0, 'SIGTERM drains and ends well');
  t.match(stdout, /"msg":"stopped"/, 'the last lines of the log are written');
  t.equal(stderr, '');
  t.notMatch(stdout, /correct horse/, 'no secret in the log');
});
