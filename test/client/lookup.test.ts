// Lookups of host names: a dead name delays no other name, and the settings of the system still count.
// Suite: long, every Node, no build.

import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { mock } from 'node:test';
import t from 'tap';
import { NodeApi } from '../../cli/shared/node-api.ts';
import { DnsCache } from '../../client/net/lookup.ts';
import { knownAddresses } from '../../daemon/node/epoch-scout.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const FORWARD_PROXY = { NODE_USE_ENV_PROXY: '1', HTTP_PROXY: 'http://127.0.0.1:9', NO_PROXY: '', no_proxy: '' };
const at = (address: string) => [{ address, family: 4 }];

/** Returns lookups that the test answers by hand. */
function byHand() {
  const asked: (ReturnType<typeof deferred<ReturnType<typeof at>>> & { signal: AbortSignal })[] = [];
  const names = new DnsCache((_, signal) => {
    asked.push({ ...deferred(), signal });
    return asked.at(-1)!.promise;
  });
  return { names, asked };
}

t.test('callers share a lookup, which ends when the last of them has gone', async (t) => {
  const { names, asked } = byHand();
  const callers = [new AbortController(), new AbortController()];
  const answers = callers.map(({ signal }) => names.resolveAddresses('a', signal));
  t.equal(asked.length, 1);
  callers[0]!.abort();
  t.notOk(asked[0]!.signal.aborted);
  callers[1]!.abort();
  t.ok(asked[0]!.signal.aborted);
  asked[0]!.reject(new Error('cancelled'));
  for (const answer of answers) await t.rejects(answer);
});

t.test('a lookup ends after five seconds', async (t) => {
  const { names, asked } = byHand();
  mock.timers.enable({ apis: ['setTimeout'] });
  void names.resolveAddresses('a');
  const ended = [4_999, 1].map((ms) => {
    mock.timers.tick(ms);
    return asked[0]!.signal.aborted;
  });
  mock.timers.reset();
  t.same(ended, [false, true]);
});

t.test('the last good address serves until a lookup finds another', async (t) => {
  const { names, asked } = byHand();
  const ask = (answer: (lookup: (typeof asked)[number]) => void) => {
    const found = names.resolveAddresses('a');
    answer(asked.at(-1)!);
    return found;
  };
  t.same(await ask(({ resolve }) => resolve(at('old'))), at('old'));
  t.same(await ask(({ reject }) => reject(new Error('no such name'))), at('old'));
  t.same(await ask(() => {}), at('old'), 'a slow lookup is not awaited');
  t.same(await ask(({ resolve }) => resolve(at('new'))), at('new'));
  t.equal(asked.length, 3, 'the slow lookup went on');
});

t.test('a member that keeps moving has one address among those that are asked for epochs', async (t) => {
  const documents = Array.from({ length: 100 }, (_, i) => ({
    members: [
      { name: 'mover', address: `ws://dead-${i}:1` },
      ...(i === 0 ? [{ name: 'former', address: 'ws://former:1' }] : []),
    ],
  }));
  t.same(knownAddresses({ documents } as unknown as EpochChain, ['given']), [
    'given',
    'ws://dead-99:1',
    'ws://former:1',
  ]);
});

t.test('a request follows no redirect, and closes its connection when its time is over', async (t) => {
  const closed = deferred<void>();
  const server = createServer(({ url, socket }, response) => {
    if (url === '/moved') return void response.writeHead(302, { location: '/' }).end('{}');
    socket.on('close', () => closed.resolve());
    response.write('{');
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => server.close());
  const base = `http://localhost:${(server.address() as AddressInfo).port}`;
  t.same(await new NodeApi(base).fetchJsonOrProblem('/moved', 60_000), { problem: 'failed' });
  let isAsked = false;
  server.on('request', () => {
    isAsked = true;
  });
  while (!isAsked) t.same(await new NodeApi(base).fetchJsonOrProblem('/', 200), { problem: 'timeout' });
  await closed.promise;
});

t.test('dead names delay no other, and hosts, search domains and IPv6 work', async (t) => {
  const dir = testdir(t);
  const files = ['hosts', 'resolv.conf'];
  for (const file of files) writeFileSync(join(dir, file), '');
  const enter = `ip link set lo up${files.map((file) => ` && mount --bind ${file} /etc/${file}`).join('')} && exec "$@"`;
  const inside = (...command: string[]) =>
    spawnSync('unshare', ['-rmn', 'sh', '-c', enter, 'sh', ...command], {
      cwd: dir,
      encoding: 'utf8',
      timeout: 120_000,
      env: { ...process.env, ...FORWARD_PROXY },
    });
  const skip = inside('true').status !== 0 && 'needs user namespaces and `ip`';
  await t.test('with a name server of its own', { skip }, async (t) => {
    const { stdout, stderr } = inside(process.execPath, modulePath('test/support/hosts/names-inside.ts'));
    t.equal(stdout, 'done\n', { stderr });
  });

  const lacksTun = inside('ip', 'tuntap', 'add', 'mode', 'tun').status !== 0 && 'needs a TUN device';
  await t.test(
    'every kind of socket reaches a far host of several addresses',
    { skip: skip || lacksTun },
    async (t) => {
      const { stdout, stderr } = inside(process.execPath, modulePath('test/support/hosts/far-inside.ts'));
      t.equal(stdout, 'done\n', { stderr });
    },
  );
});
