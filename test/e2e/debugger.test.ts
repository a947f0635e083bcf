// Attaches to the debuggers of real processes, as an editor does. signals.test.ts tests who gets no debugger.
// Suite: wide, every Node, no build.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { WebSocket } from 'ws';
import { findNetwork } from '../../cli/shared/network.ts';
import { arePortsFree, findFreePortRange, portsOf } from '../../cli/shared/ports.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { Program, program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
await synod(['init', 'net', '--unencrypted'], { cwd });

/** Runs `synod` with this option on Node's own command line. */
function runWithNodeOption(t: Test, option: string, args: readonly string[]): Program {
  const running = new Program([option, program, ...args], { executable: process.execPath, cwd });
  t.teardown(() => running.end());
  return running;
}

/**
 * Attaches to a debugger, and sets a breakpoint at the first line of a source file that contains `text`.
 * Returns a function that waits until the process has stopped there. The process resumes by itself.
 */
async function setBreakpoint(t: Test, port: number, source: string, text: string): Promise<() => Promise<unknown>> {
  const response = await eventually('the debugger listens', () =>
    fetch(`http://127.0.0.1:${port}/json`).catch(() => false as const),
  );
  const [{ webSocketDebuggerUrl }] = (await response.json()) as [{ webSocketDebuggerUrl: string }];
  const socket = new WebSocket(webSocketDebuggerUrl);
  t.teardown(() => socket.terminate());
  await once(socket, 'open');

  let requests = 0;
  let answers = 0;
  let wasHit = false;
  const send = (method: string, params = {}) => socket.send(JSON.stringify({ id: ++requests, method, params }));
  socket.on('message', (data) => {
    const { id, method, params } = JSON.parse(String(data));
    if (id !== undefined) answers++;
    if (method !== 'Debugger.paused') return;
    wasHit ||= params.hitBreakpoints?.length > 0;
    send('Debugger.resume');
  });

  const lineNumber = readFileSync(modulePath(source), 'utf8')
    .split('\n')
    .findIndex((line) => line.includes(text));
  assert(lineNumber >= 0, `${source} has no ${text}`);
  send('Debugger.enable');
  send('Debugger.setBreakpointByUrl', { urlRegex: source.replace(/ts$/, '[jt]s$'), lineNumber });
  send('Runtime.runIfWaitingForDebugger');
  await eventually('the breakpoint is set', () => answers >= 2);

  return () => eventually(`the process stops in ${source}`, () => wasHit);
}

t.test('a command stops at a breakpoint', async (t) => {
  const port = await findFreePortRange('127.0.0.1', 1);
  const command = runWithNodeOption(t, `--inspect-brk=${port}`, ['verify', '--json', '--help']);

  const waitForHit = await setBreakpoint(t, port, 'cli/audit/verify.ts', 'define()');

  await t.resolves(waitForHit());
  t.match(await command.ended, { code: 0 });
});

t.test('[KEY-6] a command closes its debugger when it touches a key file', async (t) => {
  for (const args of ['keys generate new.key --unencrypted', 'keys show new.key'])
    t.match(
      await runWithNodeOption(t, '--inspect=0', args.split(' ')).ended,
      { code: 0, stderr: /has been closed/ },
      args,
    );
});

t.test("[KEY-6] a production node closes a debugger from Node's command line", async (t) => {
  const port = await findFreePortRange('127.0.0.1', 1);
  const replica = runWithNodeOption(t, `--inspect=${port}`, ['start', 'net/node-0']);

  await replica.printed(/a debugger was open/);

  t.ok(await arePortsFree('127.0.0.1', port, 1));

  await replica.printed(/"msg":"started"/);
  const follower = runWithNodeOption(t, '--inspect=0', ['follow', '--network', 'net/node-0']);
  await eventually("a command that reads the node's reader key closes its debugger too", () =>
    /has been closed/.test(follower.stderr),
  );
});

t.test('a replica of `synod dev --inspect` and its application stop at breakpoints', async (t) => {
  const port = await findFreePortRange('127.0.0.1', 2, portsOf(findNetwork({ network: join(cwd, 'net') }).replicas));
  const app = 'test/support/counter-app.ts';
  const args = ['dev', '--network', 'net', '--app', modulePath(app), '--inspect-port', `${port}`];
  t.match(await synod([...args, '--inspect', 'nobody'], { cwd }), { code: 2, stderr: /Name one of node-0/ });

  const dev = new Program([...args, '--inspect', 'node-3'], { cwd });
  t.teardown(() => dev.end('SIGTERM'));
  const waitForReplica = await setBreakpoint(t, port, 'hosting/process/app-process.ts', "method: 'execute'");
  const waitForApplication = await setBreakpoint(t, port + 1, app, 'const results');
  await eventually(
    'a transaction is ordered',
    async () => (await synod(['submit', 'a', '--network', 'net'], { cwd })).code === 0,
  );

  await t.resolves(waitForReplica());
  await t.resolves(waitForApplication());
  t.match(await synod(args, { cwd }), { code: 2, stderr: /port \d+ is in use/ });
});
