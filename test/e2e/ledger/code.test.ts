// The code of an application changes under four real replicas: by mistake, by a switch, and by a patch.
// The operators also skip a transaction.
// Suite: wide.

import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { readControlFile, toWireOrder, updateControlFile } from '../../../cli/shared/control-file.ts';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { certifiedQuery, connect, verifyState } from '../../../client/index.ts';
import { transactionHashHex } from '../../../hosting/contract/skips.ts';
import { CERTIFIED_FILE, readCertifiedState } from '../../../hosting/execution/certified.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { controlSigningBytes } from '../../../protocol/epoch/control.ts';
import { encodeControl, encodeControlBody } from '../../../protocol/verify/verify.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** A till that adds a price for each transaction. Every byte of its hash is the sum, so a proof shows the sum. */
const source = (versions: number[], price = 'version * JSON.parse(settings).fee') => `
import fs from 'node:fs';
let file, state = { height: 0, sum: 0 };
const position = () => ({ height: state.height, hash: Buffer.alloc(32, state.sum) });
export default class {
  name = 'till';
  versions = [${versions}];
  open({ directory }) {
    file = directory + '/state';
    if (fs.existsSync(file)) state = JSON.parse(fs.readFileSync(file));
    return position();
  }
  execute({ height, version, settings, transactions }) {
    if (version < 3 && transactions.some((each) => Buffer.from(each).toString() === 'poison')) throw new Error('poison');
    if (transactions.some((each) => Buffer.from(each).toString() === 'bomb')) process.exit(1);
    state = { height, sum: state.sum + transactions.length * (${price}) };
    fs.writeFileSync(file + '.new', JSON.stringify(state));
    fs.renameSync(file + '.new', file);
    return position();
  }
  query(path) { return path === 'crash' ? process.exit(1) : { value: null }; }
}`;

/** The price of a transaction is the version times the fee. The fee is 1 at first, and 5 from version 2 on. */
const PRICE = { version1: 1 * 1, version2: 2 * 5, version3: 3 * 5 };

t.test('the network knows which code it runs', async (t) => {
  const files = { 'v1.mjs': source([1]), 'one.json': '{ "fee": 1 }', 'five.json': '{ "fee": 5 }' };
  const net = new EpochNet(t, testdir(t, files));
  const path = (name: string) => join(net.dir, name);
  const where = ['--network', 'net'];
  const founding = ['--app', 'v1.mjs', '--app-settings', 'one.json', '--param', 'viewTimeoutMs=5000'];
  await net.ok('init', 'net', '--unencrypted', ...founding);
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  const install = (text: string, ...some: string[]) =>
    Promise.all(
      some.map(async (name) => {
        await net.stop(name);
        writeFileSync(path(`${name}.mjs`), text);
        net.start(name, '--app', `${name}.mjs`);
        await eventually(`${name} has code`, async () => (await get(name, 'why'))?.appState.code !== undefined);
      }),
    );
  const get = (name: string, route: string) =>
    fetch(`${net.api(name)}/v1/${route}`).then(
      async (answer) => JSON.parse(await answer.text()),
      () => null,
    );
  const why = async () => (await net.synod('why', ...where)).stdout.replace(/\s+/g, ' ');
  const inTrouble = (want: string | undefined, ...some: string[]) =>
    eventually(`the trouble of ${some} is ${want ?? 'over'}`, async () => {
      const all = await Promise.all(some.map((name) => get(name, 'why')));
      return all.every((each) => each !== null && (each.app?.pauseReason ?? each.app?.stage) === want);
    });
  await install(source([1]), ...names);
  await net.inEpoch(0, names);
  const genesis = readFileSync(path('net/genesis.json'));
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const client = await connect({ genesis, replicas, key: SecretKey.generate() });
  t.teardown(() => client.close());
  const pay = async () => (await client.submit(Buffer.from('pay'))).height;
  const proved = async (height: number) => {
    const query = { genesis, urls: names.map(net.api), path: 'sum', height };
    const text = await eventually(`height ${height} is proved`, () => certifiedQuery(query).catch(() => null));
    return verifyState(text, genesis).hash[0];
  };
  const operators = await Promise.all(
    names.slice(1).map((name) => openKeyFile(path(`net/operators/${name}.key`), undefined)),
  );
  const signed = (payload: Uint8Array) => {
    const { digest, body } = toWireOrder({ payload, signatures: [], joins: [] });
    const sign = (key: SecretKey) => signBytes(key, controlSigningBytes(body.chainId, digest));
    return toWireOrder({
      payload,
      joins: [],
      signatures: operators.map((key) => ({ operatorKey: key.publicKey, signature: sign(key) })),
    });
  };
  const switchBy = (...args: string[]) => decide('switch', ...args);
  const decide = async (...args: string[]) => {
    rmSync(path('switch.json'), { force: true });
    // The plan needs a report of each member, which may be late.
    const { stderr } = await eventually('the change is written', async () => {
      const run = await net.synod('change', 'app', ...args, ...where, '--out', 'switch.json');
      return run.code === 0 && run;
    });
    const control = signed(readControlFile(path('switch.json')).payload);
    await updateControlFile(path('switch.json'), control);
    const { stdout } = await net.ok('change', 'submit', 'switch.json', ...where);
    return { stderr, body: control.body, height: Number(/at height (\d+)/.exec(stdout)?.[1]) };
  };

  step(t, 'version 1 runs with the settings of the genesis document');
  let sum = PRICE.version1;
  t.equal(await proved(await pay()), sum, 'APP-28: the genesis document has the settings');

  step(t, 'changed code under the same version waits, and code with a further version runs');
  const changed = source([1], '7');
  writeFileSync(path('node-3.mjs'), changed);
  await get('node-3', 'query/crash');
  await net.nodes.get('node-3')!.printed('app-edited');
  await install(changed, 'node-3');
  await inTrouble('code', 'node-3'); // APP-31
  await install(source([1, 2]), 'node-0', 'node-1');
  sum += PRICE.version1;
  t.equal(await proved(await pay()), sum, 'APP-31: a higher version runs at once');

  step(t, 'the operators switch to version 2, and leave two members behind');
  await eventually('`status` lists the new code', async () =>
    /till, versions 1, 2, code \w+: node-0, node-1\n/.test((await net.synod('status', ...where)).stdout),
  );
  await eventually('a switch is refused, with the versions of each member', async () => {
    const { stderr } = await net.synod('change', 'app', 'switch', '2', ...where, '--plan');
    return /node-1 has versions 1, 2 .*node-2 has versions 1 .*\[app-code-unconfirmed\]/.test(stderr);
  });
  const second = await switchBy('2', '--settings', 'five.json', '--leave-behind', 'node-2', 'node-3');
  t.match(second.stderr, /no state is certified until 3 members/);
  await inTrouble('version', 'node-2');
  const paid = await pay();
  await eventually('`why` says that node-2 waits', async () =>
    (await why()).includes('node-2 waits, because its code lacks the version'),
  );
  await install(source([1, 2]), 'node-2', 'node-3');
  sum += PRICE.version2;
  t.equal(await proved(paid), sum, 'APP-29');

  step(t, 'a transaction crashes every copy, and version 3 patches that');
  await eventually(
    'APP-33: node-0 has stored the certified state',
    async () => readCertifiedState(path('net/node-0/data'))?.height === paid,
  );
  copyFileSync(path(`net/node-0/data/${CERTIFIED_FILE}`), path(CERTIFIED_FILE));
  await inTrouble(undefined, ...names);
  const poisoned = (await client.submit(Buffer.from('poison'))).height;
  await inTrouble('failed', ...names);
  await net.ok('audit', 'export', ...where, '--out', 'net.chain');
  const check = (text: string) => {
    writeFileSync(path('v3.mjs'), text);
    const history = ['--replay', 'net.chain', '--certified', CERTIFIED_FILE, '--patch'];
    return net.synod('app', 'check', 'v3.mjs', ...history, '--blocks', '1', ...where);
  };
  t.match(await check(source([1, 2, 3], '3')), { code: 1, stderr: /\[app-check-history\]/ });
  t.match(await check(source([1, 2, 3])), { code: 0, stdout: /reached the certified state at height 4/ });
  await install(source([1, 2, 3]), ...names);
  await inTrouble('failed', ...names);
  const patch = await switchBy('3', '--patch');
  t.match(patch.body.changes, [{ from: poisoned }], 'APP-32');
  sum += PRICE.version3; // the patched code has executed the poisoned transaction
  t.equal(await proved(patch.height), sum);
  sum += PRICE.version3;
  t.equal(await proved(await pay()), sum);

  step(t, 'a patch of certified history is refused, or undone');
  const { chainId, epoch, hash: epochHash, app } = client.epochs.last;
  const changes = [{ change: 'set-app', app: app!, from: asHeight(1) }] as const;
  const low = signed(encodeControlBody({ chainId, epoch, epochHash, validUntil: asHeight(99), changes }));
  await updateControlFile(path('low.json'), low);
  t.match((await net.synod('change', 'submit', 'low.json', ...where)).stderr, /\[app-patch-refused\]/, 'APP-32');
  const forced = (await client.submit(encodeControl(low))).height;
  await inTrouble('patch', ...names);
  t.match(
    await get('node-0', `statements/${forced - 1}`),
    { error: { code: 'app-not-kept' } },
    'APP-32: nobody follows',
  );
  t.equal(await proved((await switchBy('--undo')).height), sum, 'APP-32: the history is the same again');

  step(t, 'a transaction ends every copy without a word, and the operators skip it');
  const bomb = Buffer.from('bomb');
  const bombHash = transactionHashHex(bomb);
  const refusal = await net.synod('change', 'app', 'skip', bombHash, ...where, '--out', 'never.json');
  t.match(refusal.stderr, /\[app-patch-refused\]/, 'APP-47: not while the applications work');
  const bombed = (await client.submitBundle([Buffer.from('pay'), bomb, Buffer.from('pay')])).height;
  await eventually('all members name the transaction', async () => {
    const all = await Promise.all(names.map((name) => get(name, 'why')));
    return all.every((each) => each?.app?.failing?.transaction === bombHash);
  });
  const advice = [
    `keeps failing in block ${bombed}, at transaction ${bombHash}`,
    `synod change app skip ${bombHash} --out skip.json`,
  ];
  await eventually('`why` names the transaction and the remedy', async () => {
    const told = await why();
    return advice.every((words) => told.includes(words));
  });
  const skip = await decide('skip', bombHash);
  t.match(skip, { body: { changes: [{ from: bombed }] }, stderr: /^(?!.*beware)/s });
  sum += 2 * PRICE.version3;
  t.equal(await proved(skip.height), sum);
  t.same((await get('node-1', `results/${bombed}`)).results, [null, { refused: 'skipped' }, null], 'APP-48');
  await inTrouble(undefined, ...names);
  t.equal(await proved((await client.submit(bomb)).height), sum, 'APP-47: the same bytes stop nobody again');

  step(t, 'a skip of a certified transaction is not followed, and is undone');
  const { epoch: latest, hash: latestHash } = client.epochs.last;
  const theft = {
    change: 'skip-transaction',
    transaction: transactionHashHex(Buffer.from('pay')),
    from: 1,
    isUndo: false,
  } as const;
  const body = { chainId, epoch: latest, epochHash: latestHash, validUntil: asHeight(99), changes: [theft] };
  await client.submit(encodeControl(signed(encodeControlBody(body))));
  await inTrouble('patch', ...names);
  t.equal(await proved((await switchBy('--undo')).height), sum);

  step(t, 'a backup and a replay check the history of versions');
  await net.stop('node-3');
  await net.ok('backup', 'net/node-3', '--out', 'saved', '--with-log');
  writeFileSync(path('v3.mjs'), source([1, 2, 3], '3'));
  const restored = await net.synod('app', 'check', 'v3.mjs', '--backup', 'saved/data', '--network', 'net/genesis.json');
  t.match(restored.stderr, /is not the certified one/, 'the check from a backup');
  rmSync(path('net/node-3/data/app'), { recursive: true });
  await install(source([1, 2, 3]), 'node-3');
  const last = await pay();
  sum += PRICE.version3;
  t.match(
    await get('node-3', `statements/${last}`),
    { hash: Buffer.alloc(32, sum).toString('hex') },
    'APP-29 APP-47: a replay has every version and skip in its place',
  );
});
