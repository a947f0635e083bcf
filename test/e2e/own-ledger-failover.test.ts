// The example ledgers fail over between a firm's two hosts, a member and an observer, as docs/manual/own-ledger.md says.
// The hosts are network namespaces, so a cut drops packets without a reset. The nodes have TLS, and share one token.
//
// Each ledger's user pays one payment after the other, so every cut meets open submissions and long polls.
// Suite: release, alone.

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import { namespaces } from '../support/hosts/namespaces.ts';
import { buildLedgers, LEDGERS, python, signPayment, whyNoLedgers } from '../support/ledgers/example-ledgers.ts';
import { Program, type RunOptions } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const DELAY_MS_MAX = 5_000;
/** An observer takes this long to notice that the members are silent. */
const LONG_CUT_MS = 13_000;
const SHORT_CUT_MS = 6_000;
const BALANCE = 1_000_000;
/** The index of each host. The other firms' members share one. */
const HOSTS = { member: 0, observer: 1, otherFirms: 2, ledgers: 3 } as const;
const FIRM = ['member', 'observer'] as const;
const URLS = { member: 'https://10.0.0.1:8000', observer: 'https://10.0.0.2:8000' } as const;
const BOTH_URLS = Object.values(URLS).join(' ');
/** A proxy whose node is away. It answers 503, but now and then begins a 200, and never ends that. */
const BROKEN_PROXY = `const { readFileSync } = require('node:fs');
let requests = 0;
require('node:https').createServer({ cert: readFileSync('tls.crt'), key: readFileSync('tls.key') }, (_, answer) => {
  if (++requests % 16 === 0) answer.writeHead(200, { 'content-type': 'application/json' }).write('{"transactions":[');
  else answer.writeHead(503).end('<h1>503 Service Unavailable</h1>');
}).listen(8000, () => console.log('listening'));`;

const root = testdir(t);
const hosts = whyNoLedgers ? null : await namespaces(Object.keys(HOSTS).length);
const skip = whyNoLedgers || (hosts === null && 'needs user namespaces');
const cwd = skip ? root : await buildLedgers(root);
const programs: Program[] = [];
t.teardown(async () => {
  await Promise.all(programs.map((program) => program.end()));
  hosts?.close();
});

function startOn(host: keyof typeof HOSTS, args: readonly string[], options: RunOptions = {}): Program {
  const program = new Program(args, { cwd, through: hosts!.through(HOSTS[host]), ...options });
  programs.push(program);
  return program;
}

async function outputOf(program: Program): Promise<string> {
  const { code, stdout, stderr } = await eventually(`${program.name} ends`, () => program.ended);
  if (code !== 0) throw new Error(`${program.name}: ${stdout}${stderr}`);
  return stdout;
}

const synodOn = (host: keyof typeof HOSTS, line: string, input = ''): Promise<string> =>
  outputOf(startOn(host, line.split(' '), { input }));

const startLedger = (command: string, token: string, options: RunOptions = {}): Program =>
  startOn('ledgers', ['-c', `exec ${command}`], {
    executable: 'sh',
    env: { SYNOD_TOKEN: token, SSL_CERT_FILE: 'ca.crt' },
    ...options,
  });

const startNode = (node: (typeof FIRM)[number]): Program =>
  startOn(node, node === 'member' ? ['start', 'net/north'] : ['observe', 'net/genesis.json', 'net/second']);

function waitUntilReady(node: (typeof FIRM)[number]): Promise<boolean> {
  const curl = ['-fs', '--max-time', '2', '--cacert', 'ca.crt', `${URLS[node]}/readyz`];
  const isReady = async () => (await startOn('ledgers', curl, { executable: 'curl' }).ended).code === 0;
  return eventually(`the ${node} is ready`, isReady, { pauseMs: 500 });
}

/** Writes the nodes' folders, and returns the token and the keys that need a grant. Only the member knows the token. */
async function prepareNetwork(): Promise<{ token: string; keys: string[] }> {
  const members = 'north=10.0.0.1:7000,south=10.0.0.3:7001,east=10.0.0.3:7002,west=10.0.0.3:7003';
  await synodOn('member', 'keys generate issuer.key --unencrypted');
  await synodOn('member', `init net --unencrypted --issuer issuer.key --hosts ${members}`);

  const { certFile, keyFile } = new PrivateCa(cwd).issue('tls', { hosts: 'IP:10.0.0.1,IP:10.0.0.2,IP:127.0.0.1' });
  const file = join(cwd, 'net/north/config.json');
  const config = JSON.parse(readFileSync(file, 'utf8'));
  const http = { ...config.http, host: '10.0.0.1', port: 8000, tls: { certFile, keyFile } };
  writeFileSync(file, JSON.stringify({ ...config, http }));

  const api = '--http 10.0.0.2:8000 --tls-cert tls.crt --tls-key tls.key';
  const observerKey = await synodOn('observer', `observe net/genesis.json net/second --init --unencrypted ${api}`);
  // A node without any token would answer 503, and not refuse the ledgers.
  await synodOn('observer', 'node token create auditor net/second --role read');
  const created = JSON.parse(await synodOn('member', 'node token create ledger net/north --role submit,read --json'));
  return { token: created.token, keys: [created.clientKey, observerKey.trim()] };
}

async function copyTokensToObserver(): Promise<void> {
  await synodOn('observer', 'node token import net/second', await synodOn('member', 'node token export net/north'));
}

/** One ledger's two programs, and the user who pays through them. */
class PayingUser {
  readonly name: string;
  readonly sender: Program;
  readonly reader: Program;
  /** The payments that the user has sent, as the reader prints them. */
  readonly sent: string[] = [];
  readonly applied: string[] = [];
  /** The longest time from a payment's start until it was acknowledged and applied. The test resets this. */
  longestMs = 0;
  /** The start of the last payment that is complete. */
  servedAt = 0;
  #acknowledged = 0;

  constructor(name: keyof typeof LEDGERS | 'production', token: string) {
    this.name = name;
    const [send, run] =
      name === 'production'
        ? [`${python} python/production.py send coins`, `${python} python/production.py run coins-north`]
        : [`${LEDGERS[name]} send ${BOTH_URLS}`, `${LEDGERS[name]} run ${BOTH_URLS} data/${name}.db`];
    this.sender = startLedger(send, token, { input: null, onLine: () => this.#acknowledged++ });
    const onLine = (line: string) => line.startsWith(`paid ${name} `) && this.applied.push(line);
    this.reader = startLedger(run, token, { onLine });
  }

  async payUntil(stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      const lines = Array.from({ length: this.name === 'production' ? 250 : 1 }, () => this.#signNextPayment());
      const startedAt = performance.now();
      this.sender.child.stdin!.write(`${lines.join('\n')}\n`);
      const isComplete = () => Math.min(this.#acknowledged, this.applied.length) >= this.sent.length;
      await eventually(`the payment of ${this.name} is applied`, isComplete, 60_000);

      this.longestMs = Math.max(this.longestMs, Math.round(performance.now() - startedAt));
      this.servedAt = startedAt;
      await pause(this.name === 'production' ? 1_000 : 100);
    }
  }

  #signNextPayment(): string {
    const payment = `${this.name} ${this.sent.length} shop 1`;
    this.sent.push(`paid ${payment}`);
    if (this.name !== 'production') return signPayment(cwd, this.name, payment);
    return `coins ${signPayment(cwd, this.name, payment, 'coins')}`;
  }
}

/** Waits until each user has completed a payment that began after so long. */
function payFor(users: readonly PayingUser[], ms: number): Promise<boolean> {
  const until = performance.now() + ms;
  return eventually('all users are served', () => users.every(({ servedAt }) => servedAt > until));
}

/** Checks the delays of all payments from the last check until the fault has lasted for `ms`. */
async function checkDelays(t: Test, users: readonly PayingUser[], fault: string, ms: number): Promise<void> {
  await payFor(users, ms);
  for (const user of users) {
    t.ok(user.longestMs < DELAY_MS_MAX, `${fault}: ${user.name} waits for at most ${user.longestMs} ms`);
    user.longestMs = 0;
  }
}

/** Waits until each of these programs has logged a matching error. */
async function waitForErrors(ledgers: readonly Program[], pattern: RegExp): Promise<void> {
  for (const ledger of ledgers) await ledger.printed(pattern);
}

t.test('each ledger goes on within 5 s, and applies each payment once', { skip, timeout: 0 }, async (t) => {
  const { token, keys } = await prepareNetwork();
  for (const name of ['south', 'east', 'west']) startOn('otherFirms', ['start', `net/${name}`]);
  const nodes = { member: startNode('member'), observer: startNode('observer') };
  await waitUntilReady('member');
  const issuer = '--key issuer.key --network net/genesis.json --timeout 180s';
  await synodOn('member', `grant add ${keys.map((key, i) => `${key} --name north-${i}`).join(' ')} ${issuer}`);
  await waitUntilReady('observer');

  const names = ['python', 'go', 'java', 'production'] as const;
  const accounts = join(cwd, 'accounts.txt');
  await outputOf(startLedger(`${python} wallet.py open ${names.join(' ')} shop`, token));
  writeFileSync(accounts, readFileSync(accounts, 'utf8').replaceAll(' 1000\n', ` ${BALANCE}\n`));
  await outputOf(startLedger(`${python} python/production.py key coins-north > copies.txt`, token));
  writeFileSync(join(cwd, 'coins.token'), FIRM.map((node) => `${URLS[node]} ${token}\n`).join(''));
  mkdirSync(join(cwd, 'data'));

  step(t, 'a node that does not know the token stops no ledger');
  const users = names.map((name) => new PayingUser(name, token));
  const senders = users.map(({ sender }) => sender);
  const ledgers = [...senders, ...users.map(({ reader }) => reader)];
  const stop = new AbortController();
  t.teardown(() => stop.abort());
  const load = Promise.all(users.map((user) => user.payUntil(stop.signal)));
  await waitForErrors(ledgers, /10\.0\.0\.2:8000\/? 401 .*token-unknown/);
  await copyTokensToObserver();
  await payFor(users, 1_000);
  // The first payments have waited for the start of the programs.
  for (const user of users) user.longestMs = 0;

  for (const node of FIRM) {
    const heal = async () => {
      hosts!.reconnect(HOSTS[node]);
      await waitUntilReady(node);
      await checkDelays(t, users, `the ${node} is back`, SHORT_CUT_MS);
    };

    step(t, `all packets of the ${node} are dropped`);
    hosts!.cutOff(HOSTS[node]);
    await checkDelays(t, users, `the ${node} is silent`, LONG_CUT_MS);
    await heal();

    step(t, `the ${node} answers the ledgers, but reaches no other firm`);
    hosts!.separate(HOSTS[node], HOSTS.otherFirms);
    await checkDelays(t, users, `the ${node} is cut off from the members`, LONG_CUT_MS);
    await heal();

    step(t, `the ${node} stops, and a proxy in its place answers 503 or half a page`);
    await nodes[node].end('SIGTERM');
    const proxy = startOn(node, ['-e', BROKEN_PROXY], { executable: process.execPath, name: 'proxy' });
    await proxy.printed('listening');
    await checkDelays(t, users, `the ${node} answers 503`, SHORT_CUT_MS);
    await proxy.end();
    nodes[node] = startNode(node);
    await heal();
  }

  step(t, 'every payment counts once');
  stop.abort();
  await load;
  for (const { name, sent, applied } of users) t.strictSame(applied, sent, `${name}: ${sent.length} payments`);
  for (const { name, sent } of users) {
    const file = name === 'production' ? 'coins-north' : name;
    const script = `import sqlite3
print(*sqlite3.connect('data/${file}.db').execute("SELECT balance FROM accounts WHERE name = '${name}'").fetchone())`;
    t.equal(Number(await outputOf(startLedger(`${python} -`, token, { input: script }))), BALANCE - sent.length);
  }
  t.match(await outputOf(startLedger(`${python} python/production.py check coins-north`, token)), 'agrees');

  step(t, 'a token that both nodes refuse stops each program');
  await synodOn('member', 'node token revoke ledger net/north');
  // A node notices a revocation a moment later, so a sender may need several lines.
  const haveEnded = () => {
    for (const { child } of senders) child.stdin!.write('no payment\n'.repeat(250));
    return ledgers.every(({ isRunning }) => !isRunning);
  };
  await eventually('all ledgers have ended', haveEnded, { pauseMs: 1_000 });
  for (const { name, ended } of ledgers) t.equal((await ended).code, 2, name);
});
