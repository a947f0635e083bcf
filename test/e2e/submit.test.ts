// However `synod submit` ends, it has printed each transaction that it sent. Its files replace nothing else.

import { existsSync, mkdirSync, readFileSync, rmdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { startNetwork } from '../../cli/dev/testing.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { eventually, PATIENCE_MS } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { Program, program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const SUBMIT = ['submit', '--network', 'net', '--timeout', '120s'];
const numbered = (count: number): string => Array.from({ length: count }, (_, index) => `pay ${index}\n`).join('');

/** Returns the numbers of the lines that this output accounts for. */
const printedLines = (output: string): number[] =>
  [...output.matchAll(/[0-9a-f]{64} {2}line (\d+) of .*\n/g)].map(([, line]) => Number(line));
const upTo = (last: number): number[] => Array.from({ length: last }, (_, index) => index + 1);
const lastSentLine = (stderr: string): number => Number(/nothing after line (\d+)/.exec(stderr)?.[1]);

t.test('submit', async (t) => {
  const cwd = testdir(t);
  const at = (name: string) => join(cwd, name);
  const net = new EpochNet(t, cwd);
  await net.init({ protocol: 'raft' });
  const names = ['node-0', 'node-1'];
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);

  const begin = (...args: string[]) => new Program([...SUBMIT, '--lines', ...args], { cwd, input: null });
  const orderedCount = async () => {
    const { stdout } = await net.ok(...SUBMIT, 'mark', '--json');
    const { height } = JSON.parse(stdout);
    const block = await net.ok('follow', '--network', 'net', '--from', `${height}`, '--to', `${height}`, '--json');
    return JSON.parse(block.stdout).transactionTotal;
  };

  await t.test('a refused input sends nothing after it, and a checked one nothing at all', async (t) => {
    const before = await orderedCount();
    const input = `a\n\nb\n${'x'.repeat(200_000)}\nc\n`;
    writeFileSync(at('lines'), input);
    const named = /line 4 of .*\[transaction-too-large\]/;
    t.match(await net.synod(...SUBMIT, '--lines', '--file', 'lines'), { code: 1, stdout: /^$/, stderr: named });
    t.match(await net.synod(...SUBMIT, 'a', 'b', '--receipt', 'two'), { code: 2, stdout: /^$/ });
    t.match(await net.synod(...SUBMIT, 'a', '--receipt', 'none/a'), { code: 2, stderr: /output-unusable/ });

    const piped = await synod([...SUBMIT, '--lines'], { cwd, input });
    t.match(piped, { code: 1, stderr: named });
    t.strictSame(printedLines(piped.stdout), [1, 3]);
    t.equal(await orderedCount(), before + 3);
  });

  await t.test('a receipt or an export replaces only its own kind, and only if asked', async (t) => {
    await net.ok(...SUBMIT, 'a', '--receipt', 'a.receipt');
    t.match(await net.synod(...SUBMIT, 'b', '--receipt', 'a.receipt'), { code: 2, stderr: /--overwrite/ });
    await net.ok(...SUBMIT, 'b', '--receipt', 'a.receipt', '--overwrite');

    const key = readFileSync(at('net/client.key'));
    const overwrite = ['audit', 'export', '--network', 'net', '--overwrite', '--out'];
    t.match(await net.synod(...overwrite, 'net/client.key'), { code: 2, stderr: /is not a chain file/ });
    t.strictSame(readFileSync(at('net/client.key')), key);
    t.match(await net.synod(...overwrite, 'none.chain', '--from', '999'), { code: 2 });
    t.notOk(existsSync(at('none.chain')));
    await net.ok(...overwrite, 'net.chain');

    const script =
      'for file in a.receipt net.chain; do "$@" verify <(cat $file) --network <(cat net/genesis.json); done';
    const piped = await synod(['-ec', script, 'bash', process.execPath, program], { cwd, executable: 'bash' });
    t.match(piped, { code: 0, stdout: /^proved: this.*^proved: blocks/ms }, 'pipes are read once');
  });

  await t.test('a receipt that cannot be written', async (t) => {
    mkdirSync(at('gone'));
    const run = begin('--receipt', 'gone/a.receipt');
    // The command reads its input only after the plan, and no pipe holds this much.
    await new Promise((resolve) => run.child.stdin!.write('\n'.repeat(1 << 19), resolve));
    rmdirSync(at('gone'));
    run.child.stdin!.end('a\n');
    t.match(await run.ended, { code: 1, stdout: /^height /, stderr: /is ordered, but .*Do not submit it again/s });
  });

  await t.test('a closed output ends the sending, and the answers go to standard error', async (t) => {
    const run = begin();
    run.child.stdin!.write('a\n');
    await run.printed('line 1 of');
    run.child.stdout!.destroy();
    run.child.stdin!.write('b\nc\n');
    const { code, stderr } = await run.ended;
    t.equal(code, 1);
    t.strictSame(printedLines(stderr), [2, 3]);
  });

  await t.test('a signal ends the command while its output is full', async (t) => {
    const run = begin();
    run.child.stdout!.pause();
    const before = await orderedCount();
    run.child.stdin!.write(numbered(30_000));
    await eventually('more is ordered than a pipe holds', async () => (await orderedCount()) > before + 8_000);
    run.child.kill('SIGTERM');
    await eventually('the command ends', () => !run.isRunning);
    run.child.stdout!.resume();
    const { code, stdout, stderr } = await run.ended;
    t.equal(code, 130);
    t.ok([...new Set(printedLines(stdout + stderr))].join() === upTo(lastSentLine(stderr)).join(), 'each sent line');
  });

  await t.test('without a quorum, a timeout or a signal prints the sent lines as unknown', async (t) => {
    await synod(['lines.fifo'], { cwd, executable: 'mkfifo' });
    const silent = new Program(['-c', 'exec 3>lines.fifo; echo a >&3; exec cat >&3'], {
      cwd,
      executable: 'sh',
      input: null,
    });
    const waiting = begin('--file', 'lines.fifo');
    const timed = begin('--timeout', '10s', '--json');
    timed.child.stdin!.write('a\n');
    await Promise.all([waiting.printed('line 1 of lines.fifo'), timed.printed('"line":1')]);

    await net.kill();
    silent.child.stdin!.write('b\n');
    timed.child.stdin!.write('b\n');
    t.match(await timed.ended, { code: 4, stdout: /"unknown".*"line":2}\n$/, stderr: /line 2 .*not-in-time/ });
    t.match(await waiting.end('SIGHUP'), { code: 130, stdout: /^unknown .* line 2 of lines.fifo\n$/m });
    await silent.end();
  });
});

t.test('submit on a permissioned chain with an application', async (t) => {
  const cwd = testdir(t);
  const app = modulePath('test/support/counter-app.ts');
  const network = await startNetwork({ protocol: 'raft', permissioned: true, app, timeoutMs: PATIENCE_MS });
  t.teardown(network.stop);
  symlinkSync(network.directory, join(cwd, 'net'));

  for (const args of [
    [...SUBMIT, 'secret', '--receipt', 'a.receipt'],
    ['audit', 'export', '--network', 'net', '--out', 'net.chain'],
    ['verify', 'a.receipt', '--network', 'net', '--extract', 'a.proof'],
  ])
    t.match(await synod(args, { cwd }), { code: 0 });
  for (const file of ['a.receipt', 'net.chain', 'a.proof'])
    t.equal(statSync(join(cwd, file)).mode & 0o777, 0o600, file);

  const input = `${numbered(600)}bad\n${numbered(600)}`;
  const { code, stdout, stderr } = await synod([...SUBMIT, '--lines'], { cwd, input });
  t.match({ code, stderr }, { code: 1, stderr: /^600 ordered.*failed is line 601 .*app-refused/s });
  t.strictSame(printedLines(stdout), upTo(lastSentLine(stderr)));
});
