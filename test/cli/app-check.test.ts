// `synod app check` finds planted bugs, and passes sound ledgers.
// Suite: long, 20 s.

import { join } from 'node:path';
import t from 'tap';
import { modulePath } from '../../daemon/own-files.ts';
import { synod } from '../support/program.ts';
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
    modulePath('examples/audit-log/ledger.ts'),
  ])
    t.match(await check(module, 7), { code: 0, stdout: /changed the hash: [1-7], kills: 2, snapshots restored: 1/ });
});
