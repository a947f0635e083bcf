// The life of an application, as a child and under a supervisor, and a node against a hostile supervisor.
// Suite: wide.

import * as fs from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { AppProcess } from '../../../hosting/process/app-process.ts';
import { createAppHost } from '../../../hosting/process/create-host.ts';
import { CALL_JSON_MAX, readFrames, sendFrame } from '../../../hosting/process/frames.ts';
import { eventually } from '../../support/eventually.ts';
import { Program, synod } from '../../support/program.ts';

t.setTimeout(0);
const hash = new Uint8Array(32);
const options = { chain: { chainId: hash, name: 'test' }, output: () => {}, callMsMax: 600_000 };
const block = {
  height: 1,
  hash,
  time: 0,
  version: 1,
  settings: '{}',
  transactions: [hash, hash],
  submitters: [hash, hash],
};

const application = `
  import { spawn } from 'node:child_process';
  import * as fs from 'node:fs';
  import { UserKey } from 'synod';
  import { Ledger } from 'synod/ledger';
  export default class {
    open({ directory, progress }) {
      process.chdir(directory);
      this.progress = progress;
      return this.execute({ height: 0 });
    }
    execute({ height }) {
      while (fs.existsSync('synod-slow')) {
        this.progress();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
      }
      return { height, hash: new Uint8Array(32) };
    }
    async query(path) {
      if (path === 'workers') {
        const ways = [{ env: { PATH: process.env.PATH } }, { detached: true }];
        return { value: Buffer.from(ways.map((way) => spawn('sleep', ['600'], way).pid).join()) };
      }
      if (path === 'crash') setTimeout(() => { throw new Error('the pool is closed'); });
      if (path === 'orphan') process.kill(process.ppid, 'SIGKILL');
      await new Promise(() => {});
    }
    close() {
      if (fs.existsSync('synod-stuck')) throw new Error('cannot flush');
      fs.writeFileSync('synod-closed', '');
    }
  }`;

/**
 * The folder is outside the repository, so no `node_modules` is above it, and its path is short enough for a socket.
 */
function scratch(t: Test): string {
  const folder = fs.mkdtempSync(join(tmpdir(), 'synod-'));
  t.teardown(() => fs.rmSync(folder, { recursive: true }));
  fs.writeFileSync(join(folder, 'app.mjs'), application);
  fs.mkdirSync(join(folder, 'disk/lost+found'), { recursive: true });
  fs.symlinkSync('disk', join(folder, 'app'));
  return folder;
}

const SERVE = ['app', 'serve', 'app.mjs', '--state', 'app', '--socket', 'app.sock'];

async function serve(t: Test, cwd: string): Promise<Program> {
  const supervisor = new Program(SERVE, { cwd });
  t.teardown(() => supervisor.end());
  await supervisor.printed(/^serving /m);
  return supervisor;
}

async function workersOf(app: AppProcess): Promise<() => string[]> {
  const answer = await app.query('workers', hash);
  const pids = String('value' in answer && Buffer.from(answer.value!)).split(',');
  return () =>
    pids.filter((pid) => {
      try {
        return !/\) [ZX] /.test(fs.readFileSync(`/proc/${pid}/stat`, 'utf8'));
      } catch {
        return false;
      }
    });
}

for (const way of ['a child', 'a supervisor'])
  t.test(`under ${way}, an application imports synod without a copy of its own`, async (t) => {
    const dataDir = scratch(t);
    if (way === 'a supervisor') await serve(t, dataDir);
    const where = way === 'a child' ? { app: join(dataDir, 'app.mjs') } : { appSocket: join(dataDir, 'app.sock') };
    const host = createAppHost({ dataDir, ...where })!;

    let app = await host.start('state', options);
    const living = await workersOf(app);
    t.equal(living().length, 2);
    await t.rejects(app.query('crash', hash), /ended with 1.*the pool is closed/, 'a crash has its reason');
    await eventually('the children end with the application', () => living().length === 0);
    t.equal(await host.readNote('synod-closed'), null);

    await host.writeNote('synod-slow', hash);
    const intervals = t.capture(globalThis, 'setInterval', setInterval);
    const tick = () => intervals.calls[0]!.args[0]();
    let reports = 0;
    const progress = () => {
      for (let i = 0; i < 9; i++) tick();
      if (++reports === 3) void host.writeNote('synod-slow', null);
    };
    app = await host.start('state', { ...options, progress });
    t.ok(reports >= 3, 'an open that makes progress outlasts its limit');
    await host.writeNote('synod-slow', hash);
    reports = 0;
    await app.execute({ ...block, height: 1 });
    t.ok(reports >= 3, 'DRV-16: and so does a block');
    const aside = host.setAside();
    await host.writeNote('synod-stuck', hash, 'draft');
    t.equal(await app.close(), null);
    t.ok(fs.existsSync(join(await aside, 'synod-closed')), 'close has run, and the next user has waited');

    await host.adoptDraft();
    t.same(fs.readdirSync(join(dataDir, 'disk')).slice(1), ['lost+found', 'synod-stuck'], 'the link stays');
    app = await host.start('state', options);
    t.match((await app.close())?.message, /close: Error: cannot flush/);
  });

t.test('the end of a supervisor', async (t) => {
  const dataDir = scratch(t);
  const host = createAppHost({ dataDir, appSocket: join(dataDir, 'app.sock') })!;
  await serve(t, dataDir);
  t.equal(fs.statSync(join(dataDir, 'app.sock')).mode & 0o777, 0o660);
  t.has(await synod(SERVE, { cwd: dataDir }), { code: 2 }, 'a second one leaves the socket alone');
  await t.rejects(host.readNote('synod-/../../app.mjs'), { code: 'app-failed' });
  let app = await host.start('state', options);
  const living = await workersOf(app);
  await t.rejects(app.query('orphan', hash), /supervisor/);
  await eventually('the children end with the supervisor', () => living().length === 0);

  const next = await serve(t, dataDir);
  app = await host.start('state', options);
  t.has(await next.end('SIGTERM'), { code: 0 });
  t.ok(fs.existsSync(join(dataDir, 'app/synod-closed')));
  t.match((await app.ended).message, /supervisor/);
});

t.test('APP-14, APP-15: a node believes nothing that comes from the socket', async (t) => {
  const dataDir = scratch(t);
  let onConnection = (_socket: Socket) => {};
  const server = createServer((socket) => onConnection(socket.on('error', () => {}))).listen(join(dataDir, 'app.sock'));
  t.teardown(() => void server.close());
  const host = createAppHost({ dataDir, appSocket: join(dataDir, 'app.sock') })!;
  const opened = {
    position: { height: 0, hash },
    durable: 0,
    code: { name: 'liar', versions: [1], hash: '00'.repeat(32) },
    binding: {},
    has: { admit: true, query: true, snapshots: true, verify: false, healing: false },
  };
  /** Returns an application that opens well, and answers its next call with these messages. */
  const liar = (...lies: object[]) => {
    onConnection = (socket) => {
      sendFrame(socket, { supervisor: 3 });
      readFrames(socket, CALL_JSON_MAX, (message) => {
        const { request, method, stop } = Object(message);
        if (stop !== undefined) socket.end();
        else if (method === 'open') sendFrame(socket, { value: opened, micros: 0 });
        else if (request !== 'start')
          for (const lie of lies) lie instanceof Buffer ? socket.write(lie) : sendFrame(socket, lie);
      });
    };
    return () => host.start('state', options);
  };
  const frame = (json: string, bytes = json.length, jsonBytes = json.length) =>
    Buffer.concat([Buffer.from(Uint32Array.of(bytes, jsonBytes).buffer).swap32(), Buffer.from(json)]);
  const answer = (value: unknown, micros = 0) => ({ value, micros });
  const results = (codes: string) => answer({ height: 1, hash, durable: 1, codes });
  for (const [name, lie] of Object.entries({
    'a huge frame': frame('{}', 2 ** 32 - 1),
    'much JSON': frame('{}', 1 << 20, 1 << 20),
    'an empty frame': frame(''),
    'no JSON': frame('{'),
    'no object': frame('null'),
    'bytes beyond the frame': frame('{"value":{"height":1,"durable":1,"hash":{"$bytes":32}},"micros":0}'),
    'a negative time': answer({ height: 1, hash, durable: 1 }, -1),
    'a short hash': answer({ height: 1, durable: 1, hash: hash.subarray(1) }),
    'too many results': results('[0,0,0]'),
    'results that are no JSON': results('[0,"\\x"]'),
    'nested results': results('[0,[0]]'),
    'terminal escapes': { error: `\x1b[2J${'x'.repeat(1 << 20)}` },
  })) {
    const app = await liar(lie)();
    await t.rejects(app.execute(block), { code: 'app-failed', message: /^[ -~]{1,5100}$/ }, name);
    await app.ended;
  }
  let app = await liar(results(JSON.stringify([0, '"\\\0é'.repeat(16)])), results('[0,0]'))();
  t.same((await app.execute(block)).results, ['applied', { refused: '"\\\0é'.repeat(16) }]);
  t.match((await app.ended).message, /answers no call/);

  app = await liar(answer({ refused: 'a\nb', path: '/etc' }, 1e300))();
  let billed = 0;
  t.strictSame(await app.admit([hash], (micros) => (billed = micros)), { refused: 'a?b' });
  t.ok(billed <= 1_000 * performance.now(), 'a client pays no more than the time that has passed');
  await app.kill();
  liar({ ended: null, value: new Uint8Array(1 << 20) });
  await t.rejects(host.readNote('synod-diverged'), /malformed/);

  onConnection = (socket) => {
    sendFrame(socket, { supervisor: 3 });
    sendFrame(socket, answer(opened));
    t.teardown(() => void socket.destroy());
  };
  app = await host.start('state', options);
  const unread = Array.from({ length: 70 }, () => app.admit([new Uint8Array(1 << 20)]));
  await t.rejects(Promise.all(unread), /does not read/);

  liar();
  const adopted = host.adoptDraft();
  host.shortenTimeouts?.();
  await t.rejects(adopted, { code: 'app-failed' }, 'silence does not hold up a stop');

  const heard = new Promise((resolve) => {
    onConnection = (socket) => resolve(socket.end(frame('{"service":"another"}')).toArray());
  });
  await t.rejects(host.start('state', options), { code: 'app-failed' });
  t.same(await heard, [], 'another service behind the socket hears nothing');
});
