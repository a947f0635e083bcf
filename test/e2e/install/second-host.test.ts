// A firm follows docs/manual/found-a-network.md with two hosts, as printed. Then it loses each host in turn, while the
// example ledgers in Python, Go and Java pay and read. A lost host sends no reset: its packets just vanish.
// At the end, the page's commands take a new, a rotated and a revoked token to the second host.
// Suite: release, alone.

import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { enterOwnNetwork, type Host, type Site, whyNoHosts } from '../../support/drill/machines.ts';
import { blockOf } from '../../support/drill/pages.ts';
import { eventually } from '../../support/eventually.ts';
import {
  type Firms,
  fill,
  HOSTS_FILE,
  ledgerMachineOf,
  listPorts,
  PRINTED_VALUES,
  runCommand,
  withFoundedFirms,
} from '../../support/hosts/founding-firms.ts';
import { foundingCommands, onlyCommand, tokenCommands } from '../../support/hosts/founding-page.ts';
import {
  buildLedgers,
  LEDGERS,
  languages,
  python,
  signPayment,
  whyNoLedgers,
} from '../../support/ledgers/example-ledgers.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';

/** The page's promise. */
const PAUSE_MS_MAX = 5_000;
/** After 10 s the nodes give up their silent connections, which must not stop a ledger either. */
const CUT_MS = 15_000;
/** Each sender pays at most 20 times a second. */
const PAYMENT_PAUSE_MS = 50;
const OPENING_BALANCE = 1_000;

t.setTimeout(0);
const skip = whyNoHosts() || whyNoLedgers;
const root = mkdtempSync(join(tmpdir(), 'synod-ledgers-'));
process.on('exit', () => rmSync(root, { recursive: true }));
const cwd = skip ? '' : await buildLedgers(root);
// The builds need this machine's network, so the run in the test's own network only copies their results.
process.env.SYNOD_BUILT_LEDGERS = cwd;
if (!skip) enterOwnNetwork();

/** Returns the balances in a ledger's database, and the number of its payments. */
function readDatabase(language: string): { balances: Record<string, number>; payments: number } {
  const script = `import json, sqlite3
db = sqlite3.connect('${language}.db')
[payments] = db.execute('SELECT count(*) FROM payments').fetchone()
print(json.dumps({'balances': dict(db.execute('SELECT name, balance FROM accounts')), 'payments': payments}))`;
  return JSON.parse(execFileSync(python!, ['-c', script], { cwd, encoding: 'utf8' }));
}

type Language = (typeof languages)[number];

/** The three ledgers of north. Each has a reader, and a sender that pays the next language's account. */
class Ledgers {
  /** Every payment that a sender has got, as the readers print it. */
  readonly payments: string[] = [];
  readonly readers = new Map<Language, Program>();
  readonly #senders: Program[] = [];
  /** By the name of a program: the time of each line that shows progress. */
  readonly #progress = new Map<string, number[]>();
  readonly #site: Site;
  readonly #values: Record<string, string>;
  #isPaying = true;

  constructor(site: Site, [{ values }]: Firms) {
    this.#site = site;
    this.#values = values;
    writeFileSync(join(cwd, 'hosts'), HOSTS_FILE);
    const urls = `https://${values.HOST}:8000 https://${values.SECOND_HOST}:8000`;

    for (const [index, language] of languages.entries()) {
      const payee = languages[(index + 1) % languages.length];
      const pay = () => {
        if (!this.#isPaying) return void sender.child.stdin!.end();
        const payment = `${language} ${this.payments.length} ${payee} 1`;
        this.payments.push(payment);
        sender.child.stdin!.write(`${signPayment(cwd, language, payment)}\n`);
      };
      const sender = this.#start(language, `send ${urls}`, () => setTimeout(pay, PAYMENT_PAUSE_MS));
      this.#senders.push(sender);
      this.readers.set(language, this.#start(language, `run ${urls} ${language}.db`));
      pay();
    }
  }

  /** Starts a program that knows the firms' host names, their CA, and north's token. */
  #start(language: Language, words: string, onProgress?: () => void): Program {
    const name = `${language} ${words.split(' ')[0]}`;
    const times: number[] = [];
    this.#progress.set(name, times);
    const onLine = (line: string) => {
      if (!/^(ordered|paid) /.test(line)) return;
      times.push(performance.now());
      onProgress?.();
    };

    const script = `mount --bind hosts /etc/hosts && exec ${LEDGERS[language]} ${words}`;
    const env = { SYNOD_TOKEN: this.#values.TOKEN, SSL_CERT_FILE: join(this.#site.folder, 'ca.crt'), no_proxy: '*' };
    const program = new Program(['--mount', 'sh', '-c', script], {
      executable: 'unshare',
      name,
      cwd,
      env,
      input: null,
      onLine,
    });
    this.#site.machines.push(program);
    return program;
  }

  /** Resolves when every program has made several steps from now on. */
  async awaitProgress(): Promise<void> {
    const from = performance.now();
    const hasMoved = (times: number[]) => times.filter((time) => time > from).length >= 20;
    await eventually('all ledgers pay and read', () => [...this.#progress.values()].every(hasMoved));
  }

  /** Returns each program's longest time without progress, from its last step before `from` until now. */
  longestPausesSince(from: number): [name: string, ms: number][] {
    return [...this.#progress].map(([name, all]) => {
      const times = [...all.slice(all.findLastIndex((time) => time <= from)), performance.now()];
      return [name, Math.round(Math.max(...times.slice(1).map((time, index) => time - times[index]!)))];
    });
  }

  /** Returns the senders' exit codes, after each has had its last payment ordered. */
  async stopPaying(): Promise<(number | null)[]> {
    this.#isPaying = false;
    const runs = await eventually('the senders end', () => Promise.all(this.#senders.map(({ ended }) => ended)));
    return runs.map(({ code }) => code);
  }
}

const awaitReady = ({ name, root }: Host): Promise<true> =>
  eventually(`${name} is ready`, async () => (await root.quietly('synod node probe /var/lib/synod --ready')).ok, {
    pauseMs: 1_000,
  });

/** Cuts the host off, and connects it again. No ledger may pause for long, also not when the host returns. */
async function loseHost(t: Test, host: Host, ledgers: Ledgers, firms: Firms): Promise<void> {
  await ledgers.awaitProgress();
  const cutAt = performance.now();
  host.cutOff();
  const curl = `curl -s --max-time 2 http://${host.ip}:8010/metrics || echo $?`;
  const [{ stdout }] = await Promise.all([ledgerMachineOf(firms[0], firms).quietly(curl), sleep(CUT_MS)]);
  t.equal(stdout, '28\n', 'a request to the host times out, and is not refused');

  host.reconnect();
  await awaitReady(host);
  await ledgers.awaitProgress();
  for (const [name, ms] of ledgers.longestPausesSince(cutAt)) t.ok(ms < PAUSE_MS_MAX, `${name} pauses for ${ms} ms`);
}

async function checkFailOver(t: Test, site: Site, firms: Firms): Promise<void> {
  const [{ host, secondHost }] = firms;
  execFileSync(python!, ['wallet.py', 'open', ...languages], { cwd });
  const ledgers = new Ledgers(site, firms);

  step(t, 'the member is lost');
  await loseHost(t, host, ledgers, firms);

  step(t, 'the observer is lost');
  await loseHost(t, secondHost!, ledgers, firms);

  // After the first loss north is a backup, and a new observer reads from the first backup that is up to date.
  step(t, 'the member is lost again, after a restart of the observer');
  await secondHost!.root.run('systemctl restart synod');
  await awaitReady(secondHost!);
  await loseHost(t, host, ledgers, firms);

  step(t, 'each ledger has applied every payment once');
  t.strictSame(await ledgers.stopPaying(), [0, 0, 0]);
  const expected = ledgers.payments.map((payment) => `paid ${payment}`).sort();
  const count = (field: number, name: string) =>
    ledgers.payments.filter((each) => each.split(' ')[field] === name).length;
  const balances = Object.fromEntries(
    languages.map((name) => [name, OPENING_BALANCE - count(0, name) + count(2, name)]),
  );
  for (const [language, reader] of ledgers.readers) {
    const applied = () => reader.stdout.match(/^(paid|refused) .*/gm) ?? [];
    await eventually(`${language} has printed all payments`, () => applied().length >= expected.length);
    await eventually(`${language} has stored them`, () => readDatabase(language).payments >= expected.length);
    t.strictSame(readDatabase(language), { balances, payments: expected.length });
    t.strictSame([...applied()].sort(), expected, `${language} has paid each of ${expected.length} payments once`);
  }
}

async function checkTokens(t: Test, firms: Firms): Promise<void> {
  const [north] = firms;
  const { SECOND_HOST, TOKEN } = north.values;
  const run = (text: string) => runCommand(onlyCommand(tokenCommands, text), north, firms);
  const tokenFrom = async (text: string) => PRINTED_VALUES.TOKEN.exec((await run(text)).stdout)![1]!;
  const copyTokens = () => run('token export').then(() => run('token import'));
  const statusFor = async (token: string | undefined, request: string) => {
    const curl = `curl -s -o /dev/null -w '%{http_code}' --cacert ca.crt --oauth2-bearer ${token}`;
    return Number(
      (await ledgerMachineOf(north, firms).run(`${curl} https://${SECOND_HOST}:8000/v1/${request}`)).stdout,
    );
  };
  const submission = 'transactions -H content-type:application/octet-stream -d hello';

  step(t, 'a new token reaches the second host');
  const shop = await tokenFrom('token create');
  t.equal(await statusFor(shop, 'status'), 401);
  await copyTokens();
  t.equal(await statusFor(shop, 'status'), 200);

  step(t, 'a rotated token reaches the second host, and keeps its grant');
  const rotated = await tokenFrom('token rotate');
  t.strictSame([await statusFor(TOKEN, submission), await statusFor(rotated, submission)], [200, 401]);
  await copyTokens();
  t.strictSame([await statusFor(TOKEN, submission), await statusFor(rotated, submission)], [200, 200]);

  step(t, 'a revocation reaches the second host');
  await run('token revoke');
  t.equal(await statusFor(shop, 'status'), 401);
}

async function checkSecondHost(t: Test, firms: Firms): Promise<void> {
  const [north] = firms;
  const { SECOND_HOST, ELSEWHERE, CLIENT } = north.values;
  const secondHost = north.secondHost!;

  step(t, "the second host answers the page's request, serves its metrics, and has the token in its backup");
  const { place, line } = onlyCommand(foundingCommands, 'curl');
  await runCommand({ place, line: line.replace('$HOST', '$SECOND_HOST') }, north, firms);
  t.strictSame(await listPorts(secondHost, { withLoopback: false }), ['8000', '8010']);
  const [target] = new RegExp(`${SECOND_HOST}:\\d+`).exec(
    fill(blockOf('found', 'yaml').replace('$ALERTMANAGER', ''), north),
  )!;
  t.match((await ledgerMachineOf(north, firms).quietly(`curl -fsS http://${target}/metrics`)).stdout, 'synod_service');
  await secondHost.root.run(`grep -rq ${CLIENT} ${ELSEWHERE}-second`);
}

t.test('a firm with two hosts keeps settling through the loss of either', { skip, timeout: 0 }, (t) =>
  withFoundedFirms(t, { hostsOfNorth: 2 }, async (site, firms) => {
    await checkSecondHost(t, firms);
    await checkFailOver(t, site, firms);
    await checkTokens(t, firms);
  }),
);
