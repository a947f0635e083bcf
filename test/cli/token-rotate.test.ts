// `synod node token rotate` and `create` at a node that does not run: their input, their output, and restores.
// Suite: wide.

import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { PrivateCa } from '../support/certificates.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { type RunOptions, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const DAY = 86_400_000;
const net = new EpochNet(t, testdir(t));
await net.init();
const at = (...path: string[]) => join(net.dir, ...path);
const run = (line: string, options: RunOptions = {}) => synod(line.split(' '), { cwd: net.dir, ...options });
const rotate = (words: string, input: string) => run(`node token rotate ${words}`, { input });

t.test('rotate prints the line of create, keeps the lifetime, and says when each token ends', async (t) => {
  const tokens = new TokenStore(at('net/node-0/data'));
  const { token, clientKey } = await tokens.create('shop', ['submit'], new Date(Date.now() + 90 * DAY));
  const through = ['sh', '-c', 'umask 022; exec "$@" >new.token', 'sh'];
  const { stderr } = await run('node token rotate shop net/node-0', { input: `http://node ${token}\n`, through });
  const daysUntil = (words: string) =>
    Math.round((Date.parse(new RegExp(`${words} (\\S+)\\.`).exec(stderr)![1]!) - Date.now()) / DAY);
  t.strictSame([daysUntil('old token works until'), daysUntil('new token expires at')], [1, 90]);
  t.equal(statSync(at('new.token')).mode & 0o777, 0o600);

  const line = readFileSync(at('new.token'), 'utf8');
  const [url, fresh = ''] = line.trim().split(' ');
  t.has([url, tokens.authenticate(fresh)], [net.api('node-0'), { clientKey }]);
  t.match((await run('node token list net/node-0')).stdout, /\nshop +submit .*\nshop \(older\) +submit /);

  const again = JSON.parse(
    (await rotate('shop net/node-0 --until never --overlap 0 --json', `${token}\n${line}`)).stdout,
  );
  t.has(again, { name: 'shop', roles: ['submit'], clientKey, until: null, urls: [url] });
  const listed = JSON.parse((await run('node token list net/node-0 --json')).stdout);
  t.match(listed.tokens, [{ name: 'shop', until: null, clientKey, older: { length: 0 } }]);

  const before = tokens.readRecord('shop');
  for (const [words, input, stderr] of [
    ['shop', '', /holds no token of shop/],
    ['shop', token, /does not know that token/],
    ['shopp', again.token, /there is no token shopp/],
    [again.token, '', /^(?!.*synod_shop).*not the name of a token/s],
    ['shop --overlap 48', again.token, /a time with its unit/],
    ['shop --overlap 99999999d', again.token, /overlap is too long/],
  ] as const)
    t.match(await rotate(`${words} net/node-0`, input), { code: 2, stdout: /^$/, stderr });
  t.strictSame(tokens.readRecord('shop'), before);
});

t.test('rotations at the same time lose no token', async (t) => {
  const tokens = new TokenStore(at('net/node-0/data'));
  const { token } = await tokens.create('busy', ['read']);
  const runs = await Promise.all([1, 2, 3].map(() => rotate('busy net/node-0 --json', token)));
  for (const { stdout } of runs) t.has(tokens.authenticate(JSON.parse(stdout).token), { name: 'busy' });
});

t.test('[AUTH-22] a restore brings back a rotation, and no token that a newer backup shows as replaced', async (t) => {
  const { token } = await new TokenStore(at('net/node-1/data')).create('shop', ['submit']);
  await net.ok('backup', 'net/node-1', '--out', 'series/backup-000001', '--without-log');
  const fresh = JSON.parse((await rotate('shop net/node-1 --overlap 0 --json', token)).stdout).token;
  await net.ok('backup', 'net/node-1', '--out', 'series/backup-000002', '--without-log');

  t.match(await run('restore series --to newest --new-key'), { code: 0, stdout: '--from-backup shop`' });
  t.match(await rotate('shop newest', fresh), { code: 2, stderr: /unconfirmed.*--from-backup shop/s });
  await run('node token import newest --from-backup shop');
  const restored = new TokenStore(at('newest/data'));
  t.strictSame([restored.check(token).status, restored.check(fresh).status], ['expired', 'valid']);

  const older = await run('restore series/backup-000001 --to older --new-key');
  t.match(older, { code: 0, stderr: /rotated after this backup, so they are not restored: shop/ });
  t.match(await run('node token import older --from-backup shop'), { code: 2 });

  await run('node token revoke shop net/node-1');
  await net.ok('backup', 'net/node-1', '--out', 'series/backup-000003', '--without-log');
  await run('restore series/backup-000002 --to revoked --new-key');
  t.match(await run('node token import revoked --from-backup shop'), { code: 2, stderr: /no unconfirmed token/ });
});

t.test('create prints a URL that the certificate covers, and that the node answers for', async (t) => {
  mkdirSync(at('ca'));
  const ca = new PrivateCa(at('ca'));
  const config = net.config('node-2');
  const cases: [host: string, names: string[], hosts: string, printed: string | null][] = [
    ['0.0.0.0', ['shop.example', 'node.firm.example'], 'DNS:*.firm.example,IP:127.0.0.1', 'node.firm.example'],
    ['0.0.0.0', [], 'DNS:unnamed.example,IP:192.0.2.7', '192.0.2.7'],
    ['127.0.0.1', ['node.example'], 'DNS:node.example,IP:127.0.0.1', '127.0.0.1'],
    ['127.0.0.1', [], 'DNS:localhost', 'localhost'],
    ['0.0.0.0', [], 'DNS:unnamed.example', null],
  ];
  for (const [index, [host, names, hosts, printed]] of cases.entries()) {
    const http = { ...config.http, host, names, tls: ca.issue(`node-${index}`, { hosts }) };
    writeFileSync(at('net/node-2/config.json'), JSON.stringify({ ...config, http }));
    const { stdout, stderr } = await run(`node token create url-${index} net/node-2 --role read`);
    t.equal(stdout.split(' ')[0], `https://${printed ?? '127.0.0.1'}:${http.port}`);
    t.equal(stderr.includes('Programs may refuse'), printed === null);
  }
});

t.test('create refuses a token whose roles are all off', async (t) => {
  const config = net.config('node-3');
  const http = { ...config.http, roles: { submit: { access: 'off' } } };
  writeFileSync(at('net/node-3/config.json'), JSON.stringify({ ...config, http }));
  t.match(await run('node token create idle net/node-3 --role submit'), { code: 2, stderr: /serves none of these/ });
  t.match(await run('node token create idle net/node-3 --role submit,read'), { code: 0 });
});
