// `synod app check` finds planted bugs, and passes correct ledgers. Also the other tools of an author:
// the log of a failure, and `dev --watch`.
// Suite: wide.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { NetworkFacts } from '../../cli/dev/testing.ts';
import { LedgerClient } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { AppProcess } from '../../hosting/process/app-process.ts';
import { eventually } from '../support/eventually.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(600_000);

const counter = (bug: string, restored = 'JSON.parse(Buffer.from(chunk))') => `
import { createHash } from 'node:crypto';
import fs from 'node:fs';
let file, state = { height: 0, sum: 0 }, cache = 0;
const position = () => ({ height: state.height, hash: createHash('sha256').update(String(state.sum)).digest() });
let save = () => { fs.writeFileSync(file + '.new', JSON.stringify(state)); fs.renameSync(file + '.new', file); };
export default class {
  open({ directory }) {
    file = directory + '/state';
    if (fs.existsSync(file)) state = JSON.parse(fs.readFileSync(file));
    return position();
  }
  async execute({ height, time, transactions }) {
    state.sum += 1;
    ${bug};
    state.height = height;
    save();
    return position();
  }
  snapshots = {
    take: () => ({ ...position(), chunks: 1 }),
    chunk: () => Buffer.from(JSON.stringify(state)),
    async restore(_, chunks) { for await (const chunk of chunks) state = ${restored}; save(); return position(); },
  };
}`;
const check = (module: string, blocks: number) =>
  synod(['app', 'check', module, '--seed', '1', '--kill-every', '3', '--blocks', String(blocks)]);

for (const [name, source, block, code] of [
  ['the date', counter('state.sum += Math.floor(Date.now() / 864e5)'), 1, 'differs'],
  ['the time zone', counter('state.sum += new Date(time).getHours()'), 1, 'differs'],
  ['a random number', counter('if (height > 1) state.sum += Math.random()'), 2, 'differs'],
  ['a state in memory', counter('save = () => {}'), 3, 'forgets'],
  ['a field in memory', counter('state.sum += cache++'), 4, 'differs'],
  [
    'a height that is stored later',
    counter('save(); await new Promise((go) => setTimeout(go, 100))'),
    '\\d+',
    'not-atomic',
  ],
  ['an exception for garbage', counter('for (const bytes of transactions) JSON.parse(Buffer.from(bytes))'), 2, 'fails'],
  ['an exception in admit', counter('').replace('snapshots =', 'admit() { throw 1; } snapshots ='), 1, 'fails'],
  ['an incomplete snapshot', counter('', '{ height: 2, sum: 0 }'), 2, 'snapshot'],
] as const)
  t.test(`finds ${name}`, async (t) => {
    const run = await check(join(testdir(t, { 'app.mjs': source }), 'app.mjs'), code === 'snapshot' ? 4 : 100);
    t.equal(run.code, 1);
    t.match(run.stderr, new RegExp(`block ${block}: .*\\[app-check-${code}\\].*--seed 1\\.`, 's'));
  });

t.test('passes the counter without a bug, and the audit log', async (t) => {
  for (const module of [
    join(testdir(t, { 'app.mjs': counter('') }), 'app.mjs'),
    modulePath('apps/examples/audit-log/ledger.ts'),
  ])
    t.match(await check(module, 7), { code: 0, stdout: /changed the hash: [1-7], kills: 2, snapshots restored: 1/ });
});

const ledger = (body: string) => `
import { hostname } from 'node:os';
import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  begin({ time }) { this.time = time; }
  read(bytes) {
    return String.fromCharCode(...bytes).match(/^\\{"id":\\d}$/) ? { signer: 'a', id: String(bytes[6] - 48), start: this.time, expires: this.time, body: {} } : { refused: 'odd' };
  }
  apply({ body }, block) { const set = (value) => this.state.set('the/key', value); ${body} }
}
export function* samples() { for (let id = 0; ; id++) yield Buffer.from(JSON.stringify({ id })); }`;
const fileOf = (body: string) => join(testdir(t, { 'app.mjs': ledger(body) }), 'app.mjs');
const parts = /transaction \d+ \(\{"id":\d}\) leaves the key "the\/key" .+ in one copy, and .+ in the other/;

t.test('names the transaction and the key', async (t) => {
  for (const [body, words] of [
    ['set((1234.5).toLocaleString())', parts],
    ['set(hostname())', parts],
    ['set(process.version)', parts],
    ['set(Math.exp(0.5))', parts],
    ['set(Date.now() > block.time)', parts],
    ['const depth = () => { try { return 1 + depth(); } catch { return 0; } }; set(depth() > 8000)', parts],
    ['return { events: [Math.random()] }', /has the outcome/],
    ['body.name.trim()', /transaction \d+ \(.*\) has thrown: TypeError.*app-check-fails/s],
    ["return { refused: 'no' }", /every sample was refused: \d+ as "no".*app-check-refused/s],
  ] as const)
    t.match(await check(fileOf(body), 2), { code: 1, stderr: words }, body);
  const trusting = `import { UserKey } from 'synod'; import { Ledger } from 'synod/ledger';
    export default class extends Ledger { apply({ body }) { body.name.trim(); } }
    export function* samples({ chainId, sign }) { yield sign(new UserKey(chainId), { name: 'a' }); }`;
  t.match(await check(join(testdir(t, { 'app.mjs': trusting }), 'app.mjs'), 100), { stderr: /has thrown: TypeError/ });
  t.match(await check(modulePath('apps/examples/auction/ledger.ts'), 7), { code: 0 });
});

t.test('a check that reaches no code of the ledger fails', async (t) => {
  const withoutSamples = `import { Ledger } from 'synod/ledger';
    export default class extends Ledger { apply() { this.state.set('now', Date.now()); } }`;
  const module = join(testdir(t, { 'app.mjs': withoutSamples }), 'app.mjs');
  t.match(await check(module, 4), { code: 1, stderr: /Export `samples`|\[app-check-idle]/ });
});

t.test('[MAP-7] the reason of a hang or an overflow names the block and the transaction', async (t) => {
  for (const body of ['for (;;);', 'const deep = () => 1 + deep(); deep()']) {
    const module = fileOf(body);
    const chain = { chainId: new Uint8Array(32), name: 'test', directory: join(module, '..') };
    // The time limit is reached by hand, once the process has named its transaction.
    const intervals = t.capture(globalThis, 'setInterval', setInterval);
    const output = (text: string) => {
      if (text.includes('still in')) for (const { args } of intervals.calls) Array.from({ length: 11 }, args[0]);
    };
    const app = await AppProcess.start({ module, chain, output, callMsMax: 600_000 });
    const transactions = ['odd', '{"id":0}'].map((text) => Buffer.from(text));
    const block = { height: 1, hash: chain.chainId, time: 0, version: 1, settings: '{}', submitters: [] };
    await t.rejects(app.execute({ ...block, transactions, indexes: [1, 4] }));
    t.match((await app.ended).message, /block 1, transaction 4/);
  }
});

t.test(
  'dev --watch replays the chain under the edited code, and keeps the old code while the new does not load',
  async (t) => {
    const module = fileOf('set(1)');
    const dev = new Program(['dev', '--json', '--app', module, '--watch'], { cwd: join(module, '..') });
    t.teardown(() => dev.end('SIGTERM'));
    await dev.printed(/^\{.*\}\n/);
    const { genesisFile, members }: NetworkFacts = JSON.parse(dev.stdout);
    const read = () => ({ signer: 'a', id: '0', start: 0, expires: Date.now() + 3_600_000, body: {} });
    const client = new LedgerClient({
      genesis: readFileSync(genesisFile),
      url: members[0]!.httpUrl,
      read,
      timeoutMs: 240_000,
    });
    await client.submit(Buffer.from('{"id":0}'));
    writeFileSync(module, ledger('set('));
    await dev.printed('not replayed');
    t.equal((await client.value('the/key')).value, 1);
    writeFileSync(module, ledger('set(2)'));
    await dev.printed('replaying');
    await eventually('the edited code has set the value', async () => (await client.value('the/key')).value === 2);
  },
);
