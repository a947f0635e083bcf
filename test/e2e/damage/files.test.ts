// Each file of a busy node's engine and of its ledger gets a flipped bit, is truncated, is deleted, and is replaced by an
// older copy. The node heals without its operator. e2e/advice/ harms these folders as a whole, and all other files.
// Suite: wide, split.

import { readFileSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { casesOf } from '../../support/suite.ts';

t.setTimeout(0);

const ways = ['flip', 'truncate', 'delete', 'older'] as const;
type Way = (typeof ways)[number];

/** The engine and the ledger do not depend on each other, so one restart tries a kind of file of each. */
const rounds: readonly (readonly RegExp[])[] = [
  [/^data\/log\/\d+\.log$/, /^data\/app\/state\.sqlite$/],
  [/^data\/log\/\d+\.(ldb|sst)$/, /^data\/app\/state\.sqlite-wal$/],
  [/^data\/log\/MANIFEST-\d+$/, /^data\/app\/state\.sqlite-shm$/],
  [/^data\/log\/CURRENT$/, /^data\/app\/synod-(chain|epoch)$/],
  [/^data\/log\/BACKEND$/],
  [/^data\/log\/(FORMAT|LOCK|LOG(\.old.*)?|IDENTITY|OPTIONS-\d+)$/],
];

const patient = 'node-3';
const net = new DamageNet(t);
const path = (file = '') => net.path(patient, file);
/** A kill may leave the draft of a file, and the second names of the log's files. */
const listed = () => filesIn(path()).filter((file) => !/\.partial$|\/\.synod-opening\//.test(file));
const snapshot = () => new Map(listed().map((file) => [file, readFileSync(path(file))]));
const change = async (timeoutMs: number) => {
  const operators = [0, 1, 2].map((id) => `net/operators/node-${id}.key`);
  await net.submit(
    patient,
    await net.change('node-0', operators, ['change', 'param', 'set', `viewTimeoutMs=${timeoutMs}`]),
  );
};

await net.found('pbft', true, [patient]);
const first = await net.pay(patient);
await change(500);
await net.stop(patient);
await net.up([patient]);
await net.pay(patient);
await net.kill([patient]);
const old = snapshot();
await net.up([patient]);
await change(501);
while ((await net.pay(patient)).value < 16);
await net.kill([patient]);

/** The engine numbers its files, so the older copy of one may have another name. */
function harm(file: string, way: Way, kind: RegExp): void {
  const older = old.get(file) ?? [...old].findLast(([name]) => kind.test(name))?.[1] ?? '';
  if (way === 'older') writeFileSync(path(file), older);
  else harms[way](path(file), net.random.next());
}

for (const way of casesOf(ways, ['flip']))
  t.test(`${way}: the node heals`, async (t) => {
    for (const kinds of rounds) {
      const harmed: string[] = [];
      for (const kind of kinds) {
        const files = listed().filter((file) => kind.test(file));
        t.ok(files.length > 0, `${kind} exists`);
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
