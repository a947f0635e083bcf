// What four real members sign after a split with a liar, and after damage to the record of signed states.
// Suite: wide.

import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { certifiedQuery, connect, verifyState } from '../../../client/index.ts';
import { statementPayload } from '../../../client/ledger/state-statement.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { DamageRecord } from '../../../daemon/shared/damage-record.ts';
import { CERTIFIED_FILE, readCertifiedState } from '../../../hosting/execution/certified.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { frameSigningBytes } from '../../../protocol/wire/codec.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { stateProofOf } from '../../support/state-proof.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** The hash counts the applied payments. The bug: a file on the host decides. Each start rebuilds the state. */
const SOURCE = `
import fs from 'node:fs';
let isLax, applied = 0;
export default class {
  open({ directory }) {
    isLax = fs.existsSync(directory + '/../../lax');
    return { height: 0, hash: Buffer.alloc(32) };
  }
  execute({ height, transactions }) {
    if (isLax) applied += transactions.length;
    return { height, hash: Buffer.alloc(32, applied) };
  }
  query() { return { value: null }; }
}`;

t.test('what a member has signed stays true', async (t) => {
  const net = new EpochNet(t, testdir(t, { 'app.mjs': SOURCE }));
  const path = (name: string) => join(net.dir, 'net', name);
  const where = ['--network', 'net'];
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  const lax = names.slice(1, 3);
  const start = (name: string) => net.start(name, '--app', 'app.mjs');
  const get = (name: string, route: string) =>
    fetch(`${net.api(name)}/v1/${route}`).then(
      async (answer) => JSON.parse(await answer.text()),
      () => null,
    );
  const signs = async (name: string, height: number) =>
    (await get(name, `statements/${height}`))?.signature !== undefined;
  for (const name of lax) writeFileSync(path(`${name}/lax`), '');
  for (const name of names) start(name);
  await net.inEpoch(0, names);
  const genesis = readFileSync(path('genesis.json'));
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const client = await connect({ genesis, replicas, key: SecretKey.generate() });
  t.teardown(() => client.close());
  const pay = async () => (await client.submit(Buffer.from('pay'))).height;

  step(t, 'a payment splits the members, and node-3 signs the other side too');
  const paid = await pay();
  for (const name of names)
    await eventually(`${name} sees the split`, async () => (await get(name, 'why'))?.appState?.differsAt === paid);
  const statements = await Promise.all(lax.map((name) => get(name, `statements/${paid}`)));
  const liar = await openKeyFile(path('node-3/replica.key'), undefined);
  const lie = frameSigningBytes(client.epochs.last.chainId, 'app-statement', statementPayload(statements[0]));
  statements.push({ ...statements[0], key: toHex(liar.publicKey), signature: toHex(signBytes(liar, lie)) });
  const applied = stateProofOf(statements);
  t.equal(verifyState(applied, genesis).hash[0], 1);

  step(t, 'SIGN-2: a rebuild does not release the members');
  for (const name of lax) {
    await net.stop(name);
    rmSync(path(`${name}/lax`));
    start(name);
    await eventually(`${name} pauses`, async () => (await get(name, 'why'))?.app?.pauseReason === 'contradicts');
    t.notOk(await signs(name, paid));
  }

  step(t, 'a patch does, and revokes the proof');
  const { stderr } = await net.ok('change', 'app', 'switch', '1', '--patch', ...where, '--out', 'patch.json');
  t.match(stderr, /from height \d+ to \d+ may already be certified.* until it knows epoch 1/);
  for (const name of names.slice(1))
    await net.ok('change', 'sign', 'patch.json', '--key', path(`operators/${name}.key`), ...where);
  await net.ok('change', 'submit', 'patch.json', ...where);
  await net.inEpoch(1, names);
  const patched = await pay();
  for (const name of names) await eventually(`${name} signs the patched state`, () => signs(name, patched));
  const refused = await certifiedQuery({ genesis, urls: names.map(net.api), path: 'applied', height: patched });
  t.equal(verifyState(refused, genesis).hash[0], 0);
  t.throws(() => verifyState(applied, genesis, { epochs: client.epochs.proofs }), { code: 'proof-outdated' });

  step(t, 'SIGN-4: after a flipped bit, a member votes, signs no state, and records the damage');
  const dataDir = path('node-3/data');
  const isDamaged = async () => new DamageRecord(dataDir).has('signed-states');
  await eventually('node-3 has a record of epoch 1', async () => readCertifiedState(dataDir)?.epoch === 1);
  await Promise.all(['node-2', 'node-3'].map(net.stop));
  const record = join(dataDir, CERTIFIED_FILE);
  writeFileSync(
    record,
    readFileSync(record, 'utf8').replace(/(?<="height":)\d/, (digit) => `${Number(digit) ^ 1}`),
  );
  start('node-3');
  await eventually('the damage is recorded', isDamaged);
  const last = await pay();
  const isSilent = async () => {
    await eventually(
      'node-3 has executed the last payment',
      async () => (await get('node-3', 'why'))?.appState?.executed >= last,
    );
    return (await get('node-3', `statements/${last}`)).error?.code === 'app-not-kept';
  };
  t.ok(await isSilent());

  step(t, 'SIGN-5: after the remedy, the member waits for a quorum of the others');
  await net.stop('node-3');
  t.match(await net.synod('node', 'repair', 'net/node-3'), {
    code: 1,
    stdout: /next: synod node repair \S+ --signed-states/,
  });
  await net.ok('node', 'repair', 'net/node-3', '--signed-states');
  start('node-3');
  await eventually('the doubt is reported', isDamaged);
  t.ok(await isSilent());
  start('node-2');
  await eventually('node-3 signs again', () => signs('node-3', last));
  await eventually('the record has healed', async () => !(await isDamaged()));

  step(t, 'SIGN-5: a readmitted member does not trust its record either');
  await Promise.all(['node-2', 'node-3'].map(net.stop));
  await net.ok('node', 'repair', 'net/node-3', '--readmit', '--force');
  start('node-3');
  t.ok(await isSilent());
  start('node-2');
  await eventually('node-3 signs again', async () => signs('node-3', (await get('node-3', 'why')).appState.executed));
});
