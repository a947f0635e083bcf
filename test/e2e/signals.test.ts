// Tests with real processes how a replica handles signals, that no signal exposes its keys,
// and which keys it refuses at startup.
// Suite: wide, every Node, no build.

import { execFileSync } from 'node:child_process';
import { closeSync, constants as FILE, openSync, readdirSync, readFileSync, readSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { constants } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t, { type Test } from 'tap';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import { modulePath, projectPath } from '../../daemon/process/project-files.ts';
import { LogOutput } from '../../daemon/telemetry/log-output.ts';
import { eventually } from '../support/eventually.ts';
import { freePort } from '../support/hosts/epoch-net.ts';
import { npmRunSim, Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const dir = testdir(t);
const config = (i: number) => join(dir, 'net', `node-${i}`, 'config.json');

t.before(async () => {
  const made = await synod(['init', 'net', '--unencrypted'], { cwd: dir });
  if (made.code !== 0) throw new Error(made.stderr);
});

/** Starts one replica, which runs but cannot decide alone. The process ends with the test. */
function start(t: Test, i: number, { env = {}, args = [] }: { env?: Record<string, string>; args?: string[] } = {}) {
  const replica = new Program(['start', config(i), ...args], { env });
  t.teardown(() => replica.end());
  return replica;
}

const STARTED = /"msg":"(started|observing)"/;

/** True if the process has a handler for this signal. Until then, the signal ends the process. */
function catches({ child }: Program, signal: NodeJS.Signals): boolean {
  const mask = /^SigCgt:\s*([0-9a-f]+)$/m.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))?.[1] ?? '0';
  return ((BigInt(`0x${mask}`) >> BigInt(constants.signals[signal] - 1)) & 1n) === 1n;
}

const isOpen = (port: number) =>
  new Promise<boolean>((resolve) => {
    const socket = connect(port, '127.0.0.1');
    socket.on('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.on('error', () => resolve(false));
  });

t.test('[KEY-6] SIGUSR1 opens no debugger, from the first moment on', async (t) => {
  const port = await freePort();
  const replica = start(t, 0, { env: { NODE_OPTIONS: `--inspect-port=${port} --heapsnapshot-signal=SIGUSR2` } });
  await eventually('Node listens to SIGUSR1', () => catches(replica, 'SIGUSR1'));
  const signals = setInterval(() => replica.child.kill('SIGUSR1'), 5);
  await replica.printed(STARTED).finally(() => clearInterval(signals));
  t.notOk(await isOpen(port), 'no debugger after a whole start full of signals');
  replica.child.kill('SIGUSR1');
  replica.child.kill('SIGUSR2');
  await replica.printed('SIGUSR2 is ignored');
  await replica.printed(/SIGUSR1 is ignored/);
  t.notOk(await isOpen(port));
  const { code, stderr } = await replica.end('SIGTERM');
  t.equal(code, 0);
  t.notMatch(stderr, /heapsnapshot/i, 'no heap is written either');
});

/** Runs `code` in a new process that has a debugger, and returns its output. Throws unless the process exits with 0. */
function withDebugger(code: string): string {
  const script = `import inspector from 'node:inspector';
    import { installSignalHandlers } from ${JSON.stringify(pathToFileURL(modulePath('daemon/process/signals.ts')))};
    ${code}`;
  const options = ['--inspect=0', '--heapsnapshot-signal=SIGUSR2', '--input-type=module'];
  return execFileSync(process.execPath, [...options, '-e', script], { cwd: dir, encoding: 'utf8', stdio: 'pipe' });
}

t.test('[KEY-6] a debugger is closed even if pending signals reopen it at once', async (t) => {
  const output = withDebugger(`
    const { close } = inspector;
    let pending = 3;
    inspector.close = () => {
      close();
      if (pending-- > 0) inspector.open();
    };
    installSignalHandlers({ hold: true });
    console.log(inspector.url() ?? 'closed');`);
  t.equal(output, 'closed\n');
});

t.test('a signal does not end the process while its listener is replaced', async (t) => {
  const output = withDebugger(`
    process.on('removeListener', (name) => String(name).startsWith('SIG') && process.kill(process.pid, name));
    installSignalHandlers({ hold: true });
    console.log('alive');`);
  t.equal(output, 'alive\n');
});

t.test('[KEY-6] a debugger that an option opens is closed, and the log says so', async (t) => {
  const port = await freePort();
  const replica = start(t, 0, { env: { NODE_OPTIONS: `--inspect=${port}` } });
  await replica.printed(STARTED);
  await replica.printed(/"level":"warn".*a debugger was open/);
  t.notOk(await isOpen(port));
  const shown = await synod(['keys', 'show', join(dir, 'net', 'client.key')], {
    env: { NODE_OPTIONS: `--inspect=${port}` },
  });
  t.match(shown, { code: 0, stderr: /synod: a debugger was open/ }, 'other commands say so on standard error');
});

t.test('[KEY-6] every place that starts Node forbids the debugger', async (t) => {
  const textOf = (path: string) => readFileSync(projectPath(path), 'utf8');
  const sources = [
    'apps/examples',
    'apps/ledger',
    'cli',
    'client',
    'crypto',
    'daemon',
    'hosting',
    'keys',
    'lab',
    'storage',
  ]
    .flatMap((folder) =>
      readdirSync(projectPath(folder), { recursive: true, encoding: 'utf8' }).map((path) => join(folder, path)),
    )
    .filter((path) => path.endsWith('.ts') && /node:(child_process|cluster)/.test(textOf(path)));
  const calls = sources.flatMap((path) =>
    [...textOf(path).matchAll(/(?<![.\w])(?:fork|spawn|exec|execFile)(?:Sync|\))?\(\s*([^,]+),[^;]*/g)].map(
      ([call, command]) => ({ path, call, command }),
    ),
  );
  t.strictSame([...new Set(calls.map(({ path }) => path))], sources, 'each import has a call that this test finds');
  t.strictSame(
    calls
      .filter(({ call }) => !/NO_DEBUGGER|debuggerOption/.test(call))
      .map(({ command }) => command)
      .sort(),
    // `program` is the one that an application starts, with that application's rights, or that of --sign-with.
    [
      'program',
      'program',
      "'git'",
      "'unshare'",
      "'sh'",
      "'getconf'",
      'name',
      "'env'",
      "'cometbft'",
      "'flock'",
      "'/bin/sh'",
      "'/bin/sh'",
      'command!',
    ].sort(),
    'the other programs are not Node',
  );
  t.match(textOf('cli/shared/cluster.ts'), /const commandOf[^;]*debuggerOption/, 'the source of `command!`');
  for (const launcher of ['deploy/synod.sh', 'cli/main.ts'])
    t.match(textOf(launcher), new RegExp(`node"? ${NO_DEBUGGER}`));
  // project/setup.test.ts checks that the scripts of package.json start their programs with this option.
});

t.test('[KEY-6] no child can open a debugger, even before its first line', async (t) => {
  const probe = join(dir, 'probe.cjs');
  const report = join(dir, 'report');
  const app = modulePath('test/support/counter-app.ts');
  // Without arguments, `open` does what SIGUSR1 does.
  writeFileSync(
    probe,
    `const inspector = require('node:inspector');
    if (process.ppid !== ${process.pid} && require('node:worker_threads').isMainThread) {
      inspector.open();
      require('node:fs').appendFileSync(${JSON.stringify(report)}, process.argv[1] + ' ' + inspector.url() + '\\n');
    }`,
  );
  writeFileSync(report, '');
  const env = { NODE_OPTIONS: `--inspect-port=0 --require ${JSON.stringify(probe)}` };
  const lines = () => readFileSync(report, 'utf8').split('\n').slice(0, -1);
  const network = new Program(['dev', '--app', app], { env });
  t.teardown(() => network.end());
  await eventually('four replicas and their applications', () => lines().length >= 8);
  await network.end('SIGTERM');
  await npmRunSim(['--seeds', '1..2', '--ms', '1000', '--jobs', '2'], { env, cwd: dir });
  const found = new Set(lines().map((line) => line.replace(/.*\/(?:cli|hosting)\/(.*)\.[jt]s /, '$1 ')));
  t.strictSame([...found].sort(), ['main undefined', 'process/child undefined', 'worker undefined']);
});

t.test('no signal ends a replica without a line in its log', async (t) => {
  const replica = start(t, 0);
  // A supervisor that reloads too early.
  await eventually('it listens to SIGHUP', () => catches(replica, 'SIGHUP'));
  replica.child.kill('SIGHUP');
  await replica.printed(STARTED);
  await replica.printed(/SIGHUP: the log level is set/);
  const harmless: NodeJS.Signals[] = ['SIGALRM', 'SIGVTALRM', 'SIGXFSZ', 'SIGIO', 'SIGPROF', 'SIGTTOU', 'SIGTSTP'];
  for (const signal of harmless) replica.child.kill(signal);
  for (const signal of harmless) await replica.printed(`${signal} is ignored`);
  t.match(await replica.end('SIGQUIT'), { code: 0, stdout: /"reason":"SIGQUIT"/ });

  const observer = start(t, 1, { args: ['--observe'] });
  await eventually('Node listens to SIGABRT', () => catches(observer, 'SIGABRT'));
  t.match(await observer.end('SIGABRT'), { code: 0, stdout: /"reason":"SIGABRT"/ });
});

t.test('a network of `synod dev` shuts down cleanly when its terminal closes', async (t) => {
  const network = new Program(['dev']);
  t.teardown(() => network.end());
  await eventually('all have started', () => network.stdout.match(/ info {2}started /g)?.length === 4);
  const { code, stdout, stderr } = await network.end('SIGHUP');
  t.equal(code, 0);
  t.match(stderr, /stopping all replicas/);
  t.equal(stdout.match(/ info {2}stopped /g)?.length, 4);
});

t.test('a replica outlives those who read its log, and its terminal', async (t) => {
  const replica = start(t, 0);
  await replica.printed(STARTED);
  replica.child.stdout?.destroy();
  replica.child.stderr?.destroy();
  replica.child.kill('SIGHUP');
  const { http } = JSON.parse(readFileSync(config(0), 'utf8'));
  for (let i = 0; i < 3; i++) {
    replica.child.kill('SIGHUP');
    const response = await fetch(`http://${http.host}:${http.port}/v1/status`);
    t.equal(response.status, 200);
  }
  t.equal((await replica.end('SIGTERM')).code, 0);
});

t.test('A40 a replica whose log lies on a full disk works, and ends when it is asked', async (t) => {
  const { http } = JSON.parse(readFileSync(config(0), 'utf8'));
  const replica = new Program(['start', config(0)], { through: ['sh', '-c', 'exec "$@" >/dev/full 2>&1', 'sh'] });
  t.teardown(() => replica.end());
  const answers = () =>
    fetch(`http://${http.host}:${http.port}/v1/status`).then(
      ({ status }) => status === 200,
      () => false,
    );
  await eventually('the replica answers', answers);
  t.equal((await replica.end('SIGTERM')).code, 0);
});

t.test('A40 nobody reads the log: the buffer is bounded, and the last lines do not delay shutdown', async (t) => {
  const pipe = join(dir, 'pipe');
  execFileSync('mkfifo', [pipe]);
  const file = openSync(pipe, FILE.O_RDWR | FILE.O_NONBLOCK);
  t.teardown(() => closeSync(file));
  const output = new LogOutput(file);
  const line = `${'x'.repeat(1023)}\n`;
  for (let i = 0; i < 8192; i++) output.write(line);
  output.flush();
  output.flush();
  const read = Buffer.alloc(1 << 20);
  t.equal(readSync(file, read) % 4096, 0, 'the pipe is full, and the process goes on');
});

t.test('an unusable next key fails at startup, not at the epoch change', async (t) => {
  const run = async (...args: string[]) => t.equal((await synod(args, { cwd: dir })).code, 0, args.join(' '));
  await run('keys', 'generate', 'net/node-3/bare.key', '--unencrypted');
  writeFileSync(config(3), JSON.stringify({ ...JSON.parse(readFileSync(config(3), 'utf8')), nextKey: 'bare.key' }));
  const bare = await start(t, 3).ended;
  t.match(bare, { code: 2, stderr: /\[key-without-sign-state\]\n.*keys generate FILE --sign-state/ });
  writeFileSync(join(dir, 'other'), 'battery staple\n');
  await run('keys', 'encrypt', 'net/node-3/bare.key', '--passphrase-file', 'other');
  const wrong = await start(t, 3, { env: { SYNOD_PASSPHRASE: 'correct horse' } }).ended;
  t.match(wrong, { code: 2, stderr: /bare\.key.*\[key-passphrase\]\n.*One passphrase opens both/ });
});
