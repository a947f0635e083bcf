// Every file in the folder of a busy node gets a flipped bit, is truncated, is deleted, and is replaced by an older
// copy. A file that no line of `kinds` matches fails the test. Files of different groups do not depend on each other,
// so one restart tries a file of each group.
// Suite: wide, split.

import { readFileSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { casesOf, runsIn } from '../../support/suite.ts';

t.setTimeout(0);

/** The tests of the wide run. */
const wide = runsIn('wide') ? t : null;

const ways = ['flip', 'truncate', 'delete', 'older'] as const;
type Way = (typeof ways)[number];

interface Kind {
  /** The name in docs/reference/node.md. */
  readonly name: string;
  readonly files: RegExp;
  /** The node heals such a file, or does without it. */
  readonly group?: 'log' | 'app' | 'own';
  /** An older copy is a rollback that no other file exposes. */
  readonly hidesRollback?: true;
}

const kinds: readonly Kind[] = [
  { name: 'log/', files: /^data\/log\/\d+\.log$/, group: 'log' },
  { name: 'log/', files: /^data\/log\/\d+\.(ldb|sst)$/, group: 'log' },
  { name: 'log/', files: /^data\/log\/MANIFEST-\d+$/, group: 'log' },
  { name: 'log/', files: /^data\/log\/CURRENT$/, group: 'log' },
  { name: 'log/', files: /^data\/log\/BACKEND$/, group: 'log' },
  { name: 'log/', files: /^data\/log\/(FORMAT|LOCK|LOG(\.old.*)?|IDENTITY|OPTIONS-\d+)$/, group: 'own' },
  { name: 'app/', files: /^data\/app\/state\.sqlite$/, group: 'app' },
  { name: 'app/', files: /^data\/app\/state\.sqlite-wal$/, group: 'app' },
  { name: 'app/', files: /^data\/app\/state\.sqlite-shm$/, group: 'app' },
  { name: 'app/', files: /^data\/app\/synod-(chain|epoch)$/, group: 'app' },
  { name: 'epochs', files: /^data\/epochs$/, group: 'own' },
  { name: 'damage/', files: /^data\/damage\/[\w-]+\.healed$/, group: 'own' },
  { name: 'recorder/', files: /^data\/recorder\/[\w.-]+$/, group: 'own' },
  { name: 'incidents.json', files: /^data\/incidents\.json$/, group: 'own' },
  { name: 'last-backup', files: /^data\/last-backup$/, group: 'own' },
  { name: 'reader.json', files: /^data\/reader\.json$/, group: 'own' },
  { name: 'app-record-exists', files: /^data\/app-record-exists$/, group: 'own' },
  { name: 'app-durable', files: /^data\/app-durable$/, group: 'own' },
  { name: 'evidence/', files: /^data\/evidence\/[\w.-]+$/, group: 'own' },
  { name: 'config.schema.json', files: /^config\.schema\.json$/, group: 'own' },
  { name: 'config.json', files: /^config\.json$/, hidesRollback: true },
  { name: 'genesis.json', files: /^genesis\.json$/ },
  { name: 'replica.key', files: /^replica\.key$/ },
  { name: 'sign-state', files: /^data\/sign-state$/, hidesRollback: true },
  { name: 'sign-state.home', files: /^data\/sign-state\.home$/ },
  { name: 'app-certified.json', files: /^data\/app-certified\.json$/, hidesRollback: true },
  { name: 'tokens/', files: /^data\/tokens\/shop$/, hidesRollback: true },
];

const patient = 'node-3';
const net = new DamageNet(t);
const path = (file = '') => net.path(patient, file);
/** A kill may leave the draft of a file, and the second names of the log's files. */
const listed = () => filesIn(path()).filter((file) => !/\.partial$|\/\.synod-opening\//.test(file));
const snapshot = () => new Map(listed().map((file) => [file, readFileSync(path(file))]));
const repair = (...options: string[]) => net.synod('node', 'repair', `net/${patient}`, ...options);
const createToken = async () =>
  /synod_\S+/.exec((await net.ok('node', 'token', 'create', 'shop', `net/${patient}`, '--role', 'submit')).stdout)![0];
const change = async (timeoutMs: number) => {
  const operators = [0, 1, 2].map((id) => `net/operators/node-${id}.key`);
  await net.submit(
    patient,
    await net.change('node-0', operators, ['change', 'param', 'set', `viewTimeoutMs=${timeoutMs}`]),
  );
};

await net.found('pbft', true, [patient]);
const first = await net.pay(patient);
let token = await createToken();
await change(500);
await net.stop(patient);
await net.up([patient]);
await net.pay(patient);
await net.ok('backup', `net/${patient}`, '--out', 'backup', '--with-log');
await net.kill([patient]);
const old = snapshot();
await net.up([patient]);
await change(501);
while ((await net.pay(patient)).value < 16);
await net.kill([patient]);

/** The engine numbers its files, so the older copy of one may have another name. */
function harm(file: string, way: Way, kind?: Kind): void {
  const older = old.get(file) ?? [...old].findLast(([name]) => kind?.files.test(name))?.[1] ?? '';
  if (way === 'older') writeFileSync(path(file), older);
  else harms[way](path(file), kind === undefined ? 0.5 : net.random.next());
}

wide?.test('every file has its line, here and in the reference', async (t) => {
  t.same(
    listed().filter((file) => !kinds.some(({ files }) => files.test(file))),
    [],
  );
  const rows = readFileSync(projectPath('docs/reference/node.md'), 'utf8').split('\n');
  for (const { name, hidesRollback = false } of kinds) {
    const row = rows.find((line) => line.split('|')[1]?.includes(`\`${name}\``));
    t.equal(row?.includes('**rollback**'), hidesRollback, name);
  }
});

for (const way of casesOf(ways, ['flip']))
  t.test(`${way}: the node heals`, async (t) => {
    // Only a command writes this file, and an earlier way may have deleted it.
    writeFileSync(path('data/last-backup'), old.get('data/last-backup')!);
    const inGroup = (group: Kind['group']) => kinds.filter((kind) => kind.group === group);
    for (let round = 0; round < Math.max(inGroup('log').length, inGroup('app').length); round++) {
      const chosen = [
        inGroup('log')[round] ?? [],
        inGroup('app')[round] ?? [],
        round === 1 ? inGroup('own') : [],
      ].flat();
      const harmed: string[] = [];
      for (const kind of chosen) {
        const files = listed().filter((file) => kind.files.test(file));
        if (kind.group !== 'own') t.ok(files.length > 0, `${kind.files} exists`);
        for (const file of files) harm(file, way, kind);
        harmed.push(...files);
      }
      net.start(patient);
      await net.scrubbed([patient], true);
      await net.pay(patient);
      t.match(await net.ledger(patient).outcome(first.transaction), { height: first.height }, harmed.join(' '));
      await net.kill([patient]);
    }
  });

const losses = ['flip', 'truncate', 'delete'] as const;
const start = () => net.synod('start', `net/${patient}/config.json`);

wide?.test("[DMG-8] the operator's files are named while the node runs, and a copy repairs them", async (t) => {
  t.match(await repair(), { code: 0, stdout: /log: valid, blocks 1 to \d+, in epoch 2\napplication: sound/ });
  await net.up([patient]);
  for (const [index, file] of ['replica.key', 'config.json', 'genesis.json'].entries())
    for (const way of losses) {
      const copy = readFileSync(path(file));
      // The first byte: elsewhere a flipped bit in a document may pass for an edit.
      if (way === 'flip' && file !== 'replica.key') harms.flip(path(file), 0);
      else harm(file, way);
      // Each wait takes a pass, so the running node sees each file and each way once.
      if (way === losses[index])
        await eventually(`${patient} names the damage: ${way} ${file}`, async () =>
          (await net.damage(patient))?.some(({ what, isHealed }) => what === file && !isHealed),
        );
      t.match(await start(), { stderr: /\[(config|key|genesis)-[\w-]+\]/ }, `${way} ${file}`);
      writeFileSync(path(file), copy, { mode: 0o600 });
      await net.whole([patient]);
    }
});

wide?.test('a damaged token is refused, and a new one works', async (t) => {
  // The token is checked before the body, which is empty.
  const headers = () => ({ authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' });
  const ask = () => net.get(patient, '/v1/transactions', { method: 'POST', body: '', headers: headers() });
  for (const way of losses) {
    harm('data/tokens/shop', way);
    t.match(await ask(), { status: 401, text: /token-/ }, way);
    await net.synod('node', 'token', 'revoke', 'shop', `net/${patient}`);
    token = await createToken();
    t.match(await ask(), { text: /body-empty/ });
  }
  await net.whole([patient]);
  await net.stop(patient);
});

wide?.test('the records of what was signed need the operator, whose repair works', async (t) => {
  for (const way of ['flip', 'truncate'] as const) {
    harm('data/sign-state.home', way);
    t.match(await start(), { stderr: /\[guard-copied\]/ }, way);
    t.match(await repair('--moved'), { code: 0 });
  }
  harm('data/sign-state.home', 'delete');
  await net.up([patient]);
  await net.stop(patient);
  for (const way of losses) {
    harm('data/app-certified.json', way);
    // Each half of the file is a slot. Only the newer one counts.
    if (way === 'flip') harms.flip(path('data/sign-state'), 0);
    harm('data/sign-state', way);
    t.match(await start(), { stderr: /\[guard-(damaged|missing)\]/ }, way);
    t.match(await repair(), { code: 1, stdout: /next: .* --signed-states --readmit/ });
    t.match(await repair('--signed-states', '--readmit'), { code: 0 });
  }
  await net.up([patient]);
  await net.pay(patient);
  await net.whole();
  await net.stop('node-0');
  t.ok(await net.pay(patient), 'it votes and signs again');
});
