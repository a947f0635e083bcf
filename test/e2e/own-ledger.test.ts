// Builds the three ledgers of docs/manual/own-ledger.md with the lesson's commands, and runs them through crashes, a
// lying primary and a change of members. Their generated clients also read every answer of openapi.test.ts.
// Suite: release, alone.

import { randomInt } from 'node:crypto';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { modulePath, projectPath } from '../../daemon/process/project-files.ts';
import { Random } from '../../lab/sim/random.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import {
  BUILDS,
  buildLedgers,
  GO_ENVIRONMENT,
  LEDGERS,
  languages,
  python,
  signPayment,
  whyNoLedgers as skip,
} from '../support/ledgers/example-ledgers.ts';
import { Program, programPath, synod } from '../support/program.ts';
import { readAll } from '../support/sockets/delivery.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const PAYMENTS_PER_ROUND = 5;

const root = testdir(t);
const cwd = join(root, 'apps/examples/own-ledger');
const begin = (command: string, input = '') =>
  new Program(['-c', command], { executable: 'sh', cwd, input, env: GO_ENVIRONMENT });

async function outputOf(command: string, input = ''): Promise<string> {
  const { code, stdout, stderr } = await begin(command, input).ended;
  if (code !== 0) throw new Error(`${command}: ${stdout}${stderr}`);
  return stdout;
}

const signed = (signer: string, payment: string): string => signPayment(cwd, signer, payment);

/** Returns the balances, the payments and the position in a ledger's database, as JSON. */
async function stateOf(language: string): Promise<string> {
  const script = `import json, sqlite3
db = sqlite3.connect('${language}.db')
print(json.dumps([sorted(db.execute(f'SELECT {what}')) for what in ['name, balance FROM accounts', '* FROM payments', '* FROM reader']]))`;
  return (await begin(`${python} -`, script).ended).stdout;
}

t.test("the lesson's commands build the ledgers", { skip, timeout: 0 }, async (t) => {
  for (const command of BUILDS) t.match(readFileSync(projectPath('docs/manual/own-ledger.md'), 'utf8'), command);
  await buildLedgers(root);
});

t.test('the generated clients read every JSON answer', { skip, timeout: 0 }, async (t) => {
  const file = join(root, 'answers');
  const run = await synod([], { main: modulePath('test/e2e/openapi.test.ts'), env: { SYNOD_ANSWERS: file } });
  t.equal(run.code, 0, 'every route has answered', { output: run.stdout });
  cpSync(projectPath('test/support/ledgers/generated'), join(cwd, 'go/read'), { recursive: true });
  const answers = `${readFileSync(file)}getReadPoint 200 {"height":"planted"}\n`;
  for (const command of [
    'go -C go run ./read',
    "java --enable-native-access=ALL-UNNAMED -cp 'java/target/*' go/read/ReadAnswers.java",
  ]) {
    const failures = await outputOf(command, answers);
    t.strictSame(failures.match(/^\w+ \d+/gm), ['getReadPoint 200'], command, { failures });
  }
});

t.test('three ledgers stay equal, and each acknowledged payment counts once', { skip, timeout: 0 }, async (t) => {
  const seed = Number(process.env.SYNOD_SEED ?? randomInt(2 ** 32));
  t.comment(`SYNOD_SEED=${seed}`);
  const random = new Random(seed);
  const net = new EpochNet(t, cwd);
  await net.init({ parameters: { viewTimeoutMs: 2_000 } });
  await outputOf(`${python} wallet.py open ${languages.join(' ')} shop`);
  const honest = ['node-1', 'node-2', 'node-3'];
  const liar = { cwd, main: programPath('test/support/lying-replica.ts'), input: null };
  net.nodes.set('node-0', new Program(['equivocates', 'net/node-0/config.json'], liar));
  const starts = new Map(honest.map((name) => [name, () => net.start(name)]));
  const urls = ['node-0', ...honest].map(net.api);
  for (const name of languages) {
    const port = `${await freePort()}`;
    const observe = ['observe', 'net/genesis.json', `net/${name}`, '--port', port];
    const run = `exec ${LEDGERS[name]} run http://127.0.0.1:${port} ${name}.db`;
    urls.push(`http://127.0.0.1:${port}`);
    starts.set(name, () => net.nodes.set(name, new Program(observe, { cwd })));
    starts.set(`${name}-ledger`, () => net.nodes.set(`${name}-ledger`, begin(run)));
  }
  for (const start of starts.values()) start();
  for (const name of languages) await net.nodes.get(name)?.printed('observing');

  const paid: string[] = [];
  /** Each ledger's program sends the payments of the user with its name to the shop, while the trouble happens. */
  const round = async (trouble: () => Promise<unknown>) => {
    const senders = languages.map((name) => {
      for (let i = 0; i < PAYMENTS_PER_ROUND; i++) paid.push(signed(name, `${name} ${paid.length} shop 1`));
      return begin(`exec ${LEDGERS[name]} send ${urls.join(' ')}`, paid.slice(-PAYMENTS_PER_ROUND).join('\n'));
    });
    await random.pick(senders).printed('ordered');
    await trouble();
    for (const { name, ended } of senders) t.match(await eventually(name, () => ended), { code: 0 });
  };
  const send = (url: string, lines: readonly string[]) => outputOf(`${LEDGERS.go} send ${url}`, lines.join('\n'));

  // The shop has too little now. Later it has enough, and a replay must still not pay.
  const refused = (await outputOf(`${python} wallet.py pay shop early go 1001`)).trim();
  const forged = [signed('shop', 'go 5 shop 999'), `go 6 shop 9 ${'f'.repeat(128)}`, 'é'];
  await send(urls.join(' '), [refused, ...forged]);
  const [members, observers, ledgers] = [honest, languages, languages].map((names) => random.shuffled<string>(names));
  for (const i of languages.keys())
    await round(async () => {
      const victims = [members![i]!, observers![i]!, `${ledgers![i]}-ledger`];
      await net.kill(victims);
      for (const name of victims) starts.get(name)?.();
    });
  // A rolling restart answers the waiting senders with 503.
  await round(async () => {
    for (const name of honest) {
      await net.stop(name);
      net.start(name);
      await net.inEpoch(0, [name]);
    }
  });
  await send(`${net.api('node-0')} ${net.api('node-1')}`, [refused, ...random.shuffled(paid).slice(0, 10)]);

  await net.generateKey('operator.key');
  const address = await net.observer('fresh', { peers: {} });
  await net.isClose('fresh', 'node-1');
  await net.inEpoch(0, honest);
  const operators = honest.map((name) => `net/operators/${name}.key`);
  const key = ['--key', 'net/fresh/replica.key'];
  const add = ['change', 'member', 'add', 'fresh', ...key, '--operator', 'operator.key', '--address', address];
  const { height } = await eventually('the newcomer answers', () => net.status('fresh'));
  const adding = await net.change('node-1', operators, add, [...key, '--at', `${height}`]);
  await round(() => net.submit('node-1', adding));
  await net.inEpoch(1, [...honest, 'fresh']);
  const removing = await net.change('node-1', [...operators, 'operator.key'], ['change', 'member', 'remove', 'node-0']);
  await round(() => net.submit('node-1', removing));
  await round(async () => {});

  const [balances, payments] = await eventually(
    'the three databases are equal and complete',
    async () => {
      const [state, ...others] = new Set(await Promise.all(languages.map(stateOf)));
      return others.length === 0 && state && JSON.parse(state)[1].length > paid.length && JSON.parse(state);
    },
    { pauseMs: 500 },
  );
  const left = 1_000 - paid.length / 3;
  t.strictSame(Object.fromEntries(balances), { go: left, java: left, python: left, shop: 1_000 + paid.length });
  t.equal(payments.length, paid.length + 1);
  t.ok((await readAll(net.api('go'))).length > paid.length + 10, 'the log has the repeats');
  t.match(await net.status('go'), { epoch: 2 });
});
