// The example ledgers of all languages give one verdict on a file, and give their token only to their node.
// The node is real. A stand-in on loopback plays a proxy, a redirect, or another server.
// Suite: release.

import { once } from 'node:events';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { startNetwork } from '../../cli/dev/testing.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import {
  buildLedgers,
  LEDGERS,
  python,
  signPayment,
  whyNoLedgers as skip,
} from '../support/ledgers/example-ledgers.ts';
import { Program, type RunOptions, synod } from '../support/program.ts';
import { readAll } from '../support/sockets/delivery.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const TOKEN = `synod_ledger_${'a7'.repeat(32)}`;
const root = testdir(t);
const cwd = skip ? root : await buildLedgers(root);
const commands = Object.values(LEDGERS);
const options = { skip, timeout: 0 };

const start = (command: string, more: RunOptions = {}) =>
  new Program(['-c', `exec ${command}`], { executable: 'sh', cwd, input: '', ...more });
function run(command: string, more?: RunOptions) {
  const { ended } = start(command, more);
  return eventually(`${command} ends`, () => ended);
}
const write = (file: string, content: string | Buffer) => writeFileSync(join(cwd, file), content);

/** Returns a text as Notepad, PowerShell, and an editor on an old Mac save it. */
function savedForms(text: string): Buffer[] {
  const windows = `\ufeff${text.replaceAll('\n', ' \r\n')}\r\n`;
  const utf16 = () => Buffer.from(windows, 'utf16le');
  return [Buffer.from(windows), utf16(), utf16().swap16(), Buffer.from(text.trim().replaceAll('\n', '\r'))];
}
const withTabsAndCapitals = (text: string): string =>
  text.replaceAll(' ', '\t ').replace(/[0-9a-f]{64,}/g, (hex) => hex.toUpperCase());

/** Starts a server on loopback, and keeps the header `authorization` of each request. */
async function standIn(t: Test, answer: (response: ServerResponse) => void, server = createServer()) {
  const seen: (string | undefined)[] = [];
  server.on('request', (request, response) => {
    seen.push(request.headers.authorization);
    request.resume().on('end', () => answer(response.setHeader('content-type', 'application/json')));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, seen };
}
const refuse = (response: ServerResponse) => response.writeHead(401).end('{}');

t.test('files are read as people save them', options, async (t) => {
  const network = await startNetwork({ protocol: 'raft' });
  t.teardown(network.stop);
  const url = network.members[0]!.httpUrl;
  await run(`${python} wallet.py open alice bob`);
  const accounts = readFileSync(join(cwd, 'accounts.txt'), 'utf8');
  const payments = [1, 2].map((id) => signPayment(cwd, 'alice', `alice ${id} bob 5`));
  const logged = async () => (await readAll(url)).map(({ data }) => Buffer.from(data, 'base64').toString());

  const inputs = savedForms(withTabsAndCapitals(`${payments.join('\n')}\n`));
  for (const command of commands)
    for (const input of inputs) t.match(await run(`${command} send ${url}/`, { input }), { code: 0 }, command);
  t.strictSame(
    await logged(),
    Array(commands.length * inputs.length)
      .fill(payments)
      .flat(),
  );

  for (const command of commands) {
    const lines = ['x'.repeat(65_536), 'é'];
    await run(`${command} send ${url}`, { input: lines.join('\n') });
    t.strictSame((await logged()).slice(-2), lines, `${command} sends a long line, and the one after it`);
    for (const input of [`${'x'.repeat(20 << 20)}\nb`, Buffer.from('é', 'latin1'), Buffer.from('a\n', 'utf16le')])
      t.match(await run(`${command} send ${url}`, { input }), { code: 2, stdout: /^$/ }, `${command} stops aloud`);
  }

  const schemas = savedForms(readFileSync(join(cwd, 'schema.sql'), 'utf8'));
  for (const [form, saved] of savedForms(withTabsAndCapitals(accounts)).entries()) {
    write('accounts.txt', saved);
    write('schema.sql', schemas[form]!);
    for (const [language, command] of Object.entries(LEDGERS)) {
      const ledger = start(`${command} run ${url} ${language}-${form}.db`);
      await ledger.printed('paid alice 2 bob 5');
      t.equal((await ledger.end()).stdout, 'paid alice 1 bob 5\npaid alice 2 bob 5\n', `${language}, form ${form}`);
    }
  }

  const wrong = [
    accounts.toUpperCase(),
    accounts.replace(/1000\n$/, '1,000'),
    accounts + accounts,
    `name key\n${accounts}`,
  ];
  for (const text of wrong) {
    write('accounts.txt', text.replaceAll('\n', '\r\n'));
    const [first, ...others] = await Promise.all(commands.map((command) => run(`${command} run ${url} wrong.db`)));
    t.match(first, { code: 2, stderr: /^accounts\.txt/ });
    t.strictSame(others, [first, first]);
  }

  write('accounts.txt', accounts);
  mkdirSync(join(cwd, 'data'));
  const create = 'node token create coins node-0 --role submit,read --leave-open';
  const created = await synod(create.split(' '), { cwd: network.directory });
  const production = `${python} python/production.py`;
  const copies = savedForms(withTabsAndCapitals((await run(`${production} key coins-north`)).stdout));
  for (const [form, saved] of savedForms(created.stdout).entries()) {
    const signed = await run(`${python} wallet.py sign coins`, { input: savedForms(`bob ${form} alice 1\n`)[form]! });
    write('coins.token', saved);
    write('copies.txt', copies[form]!);
    await run(`${production} send coins`, { input: savedForms(signed.stdout)[form]! });
    const copy = start(`${production} run coins-north`);
    await copy.printed(`paid bob ${form} alice 1`);
    t.match(await run(`${production} check coins-north`), { code: 3, stdout: 'has not reported' });
    await copy.end();

    const node = await standIn(t, refuse);
    write('other.token', savedForms(`# north\n${node.url}/ ${TOKEN.toUpperCase()}\n`)[form]!);
    t.match(await run(`${production} send other`, { input: 'a' }), { code: 2 });
    t.strictSame(node.seen, [`Bearer ${TOKEN}`]);
  }
  t.match(await run(`${python} wallet.py pay alice 3 Bob 5`), { code: 2, stdout: /^$/ }, 'no ledger would apply that');
});

t.test('a CA and a token are read as people save them', options, async (t) => {
  const { certFile, keyFile } = new PrivateCa(cwd).issue('tls');
  const tls = createTlsServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) });
  const node = await standIn(t, refuse, tls);
  const env = { SYNOD_TOKEN: `\ufeff${TOKEN.toUpperCase()}\r`, SSL_CERT_FILE: 'saved.crt' };
  const sendAll = () =>
    Promise.all(commands.map((each) => run(`${each} send ${node.url.replace('http', 'https')}`, { env, input: 'a' })));

  for (const saved of savedForms(readFileSync(join(cwd, 'ca.crt'), 'utf8'))) {
    write('saved.crt', saved);
    await sendAll();
    t.strictSame(node.seen.splice(0), Array(commands.length).fill(`Bearer ${TOKEN}`));
  }
  write('saved.crt', 'no certificate');
  for (const result of await sendAll()) t.match(result, { code: 2, stderr: /PEM/ });
  rmSync(join(cwd, 'saved.crt'));
  for (const result of await sendAll()) t.match(result, { code: 2, stderr: /saved\.crt/ });
});

t.test('[AUTH-17] a token reaches only its node, and no password is printed', options, async (t) => {
  const other = await standIn(t, (response) => response.end('{}'));
  const node = await standIn(t, (response) => response.writeHead(307, { location: `${other.url}/login` }).end());
  const javaProxy = `-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort=${new URL(other.url).port} -Dhttp.nonProxyHosts=`;
  const proxies = { http_proxy: other.url, HTTP_PROXY: other.url, no_proxy: '', NO_PROXY: '', NODE_USE_ENV_PROXY: '1' };
  const given = { env: { ...proxies, JAVA_TOOL_OPTIONS: javaProxy, SYNOD_TOKEN: TOKEN }, input: 'a' };
  const withPassword = (password: string) => node.url.replace('//', `//shop:${password}@`);
  // The rule goes by the URL's spelling, so this address of loopback counts as a remote one.
  const remote = node.url.replace('127.0.0.1', '[::ffff:127.0.0.1]');

  for (const command of commands) {
    t.match(await run(`${command} send ${node.url}`, given), { code: 2, stderr: / 307 / }, command);
    t.match(await run(`${command} send '${remote}'`, given), { code: 2, stderr: /could read the token/ });
    t.strictSame(node.seen.splice(0), [`Bearer ${TOKEN}`]);
    await run(`${command} send '${remote}'`, { ...given, env: { ...given.env, SYNOD_ALLOW_HTTP: '1' } });
    t.strictSame(node.seen.splice(0), [`Bearer ${TOKEN}`], 'the operator can allow plain HTTP');

    for (const words of [`send ${withPassword('made-up')}`, `run ${node.url} ${withPassword('made-up/a')}`]) {
      const { code, stderr } = await run(`${command} ${words}`, given);
      t.ok(code !== 0 && !stderr.includes('made-up'), stderr);
    }
  }
  const carry = `${process.execPath} ${projectPath('apps/examples/clique/carry.mjs')}`;
  for (const url of [withPassword('made-up'), withPassword('made-up/a')]) {
    const { code, stderr } = await run(`${carry} alloc ${url} alloc.json`, given);
    t.ok(code === 1 && !stderr.includes('made-up'), stderr);
  }
  t.strictSame(other.seen, []);

  for (const command of commands) {
    const sender = start(`${command} send ${other.url}`, { input: 'a' });
    await eventually(`${command} asks again`, () => other.seen.length >= 2);
    t.equal((await sender.end()).stdout, '', "another server's 200 is no answer");
    other.seen.length = 0;
  }
});
