// Saved proofs under four real replicas, across an upgrade of the ledger and a change of members.
// `synod verify` and the example in Python must agree at each step.
// Suite: wide.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { connect, LedgerClient, renewProof, UserKey, verifyProof } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { signJoin } from '../../../keys/join.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { controlSigningBytes } from '../../../protocol/epoch/control.ts';
import { type Change, encodeControl, encodeControlBody } from '../../../protocol/verify/verify.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { python, VERIFY_PY, withoutPython } from '../../support/hosts/python.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const source = (versions: number[]) => `
import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  name = 'notes';
  versions = [${versions}];
  apply({ body }, { version }) {
    this.state.set(body.key, version);
  }
}`;

t.test('[PRF-2] [PRF-3] proofs outlast an upgrade, and are renewed', { skip: withoutPython }, async (t) => {
  const net = new EpochNet(t, testdir(t, { 'first.mjs': source([1]), 'notes.mjs': source([1, 2]) }));
  const at = (name: string) => join(net.dir, name);
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  await net.init({ app: 'first.mjs', parameters: { viewTimeoutMs: 5_000 } });
  // The code with version 2 may run before the switch (APP-31).
  for (const name of names) net.start(name, '--app', 'notes.mjs');
  await net.inEpoch(0, names);
  const genesis = readFileSync(at('net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url: net.api('node-0'), timeoutMs: 180_000 });
  const peers = Object.fromEntries(names.map((name) => [name, `ws://127.0.0.1:${net.config(name).listen.port}`]));
  const replicas = Object.entries(peers).map(([name, url]) => ({ name, url }));
  const client = await connect({ genesis, replicas, key: SecretKey.generate(), options: { connectTimeoutMs: 90_000 } });
  t.teardown(() => client.close());
  const keyIn = (file: string) => openKeyFile(at(`net/${file}.key`), undefined);
  const operators = await Promise.all(names.map((name) => keyIn(`operators/${name}`)));
  /** Has the operators sign a change, and orders it. Other tests cover the commands for that. */
  const decide = async (change: Change, joining: SecretKey[] = []) => {
    const { chainId, epoch, hash: epochHash } = ledger.epochs.last;
    const payload = encodeControlBody({ chainId, epoch, epochHash, validUntil: asHeight(10_000), changes: [change] });
    const digest = asHash(native.sha256(payload));
    const height = asHeight(1);
    const signatures = operators.map((key) => ({
      operatorKey: key.publicKey,
      signature: signBytes(key, controlSigningBytes(chainId, digest)),
    }));
    const joins = joining.map((key) => ({
      publicKey: key.publicKey,
      height,
      signature: signJoin(key, { chainId, digest, height }),
    }));
    await client.submit(encodeControl({ payload, signatures, joins }));
    await net.inEpoch(epoch + 1, names);
  };
  const user = new UserKey(new Uint8Array(32).fill(3));
  const save = (name: string, found: object) => writeFileSync(at(name), Object(found).proof);
  const inPython = (name: string) => {
    const { status, stdout, stderr } = python([VERIFY_PY, 'net/genesis.json', name, '--epochs', 'net.epochs'], {
      cwd: net.dir,
    });
    const hasEpochs = ledger.epochs.last.epoch > 0;
    if (status === 0)
      t.equal(/no operator's authority.*`synod verify`/.test(stderr), hasEpochs, `the warning for ${name}`);
    return status === 0 ? JSON.parse(stdout) : { status, stderr };
  };
  const inSdk = (name: string) =>
    verifyProof(readFileSync(at(name)), genesis, { epochs: ledger.epochs.proofs }).catch(({ details }) => details);

  step(t, 'a proof of each kind, in epoch 0');
  const paid = await ledger.as(user).send({ key: 'note/a' });
  save('fate', paid);
  save('never', await ledger.fate(user.sign(ledger.chainId, { key: 'rival' }, { id: 'late', expires: 1 })));
  save('outcome', await ledger.outcome(paid.bytes));
  save('value', await ledger.value('note/a'));
  save('absent', await ledger.value('later'));
  save('list', await ledger.list({ prefix: 'note/' }));
  const post = {
    method: 'POST',
    headers: { 'content-type': 'application/octet-stream' },
    body: user.sign(ledger.chainId, { key: 'other' }, { id: 'other' }),
  };
  const { receipts } = JSON.parse(await (await fetch(`${net.api('node-0')}/v1/transactions`, post)).text()).proof;
  writeFileSync(at('receipt'), JSON.stringify(receipts[0]));
  const expected = {
    fate: { status: 'applied', transaction: paid.transaction },
    never: { status: 'never' },
    outcome: { outcomes: [{ transaction: paid.transaction }] },
    value: { key: 'note/a', value: 1 },
    list: { entries: [['note/a', 1]], next: null },
  };
  const allHold = async (facts: Record<string, object>, epoch: number) => {
    for (const [name, each] of Object.entries(facts))
      for (const found of [inPython(name), await inSdk(name)]) t.has(found, { ...each, epoch }, name);
  };

  step(t, 'an upgrade of the ledger changes no key, so every proof stays valid');
  const code = JSON.parse(await (await fetch(`${net.api('node-0')}/v1/why`)).text()).appState.code.hash;
  await decide({ change: 'set-app', app: { ...ledger.epochs.last.app!, version: 2, code }, from: null });
  t.has(await ledger.as(user).send({ key: 'later' }), { status: 'applied', provedAt: { epoch: 1 } });
  await net.known('node-0');
  await allHold({ ...expected, receipt: { kind: 'receipt' } }, 0);

  step(t, 'a fifth member raises the quorum to four, so every proof is outdated');
  const address = await net.observer('node-4', { peers, app: at('notes.mjs') });
  await net.isClose('node-4', 'node-0');
  const key = await keyIn('node-4/replica');
  await decide({ change: 'add-member', name: 'node-4', publicKey: key.publicKey, operatorKey: null, address }, [key]);
  await net.inEpoch(2, [...names, 'node-4']);
  await net.known('node-0');
  t.has(await ledger.as(user).send({ key: 'last' }), { status: 'applied', provedAt: { epoch: 2 } });
  for (const name of [...Object.keys(expected), 'receipt']) {
    t.match(inPython(name), { status: 3, stderr: /outdated/ }, name);
    t.match(await inSdk(name), { remedy: /--renew.*renewProof/ }, name);
  }

  step(t, 'the new member renews them, unless the fact has changed');
  const renew = (name: string) =>
    renewProof(readFileSync(at(name), 'utf8'), { genesis, urls: [net.api('node-4')], height: ledger.height });
  for (const name of ['never', 'outcome', 'value', 'list']) writeFileSync(at(name), await renew(name));
  await t.rejects(renew('absent'), { code: 'proof-changed' });
  const known = [...GENESIS, '--epochs', 'net.epochs'];
  t.match(await net.synod('verify', 'fate', ...known), { code: 3, stderr: /\[proof-outdated\].*--renew/s });
  for (const name of ['fate', 'receipt']) await net.ok('verify', name, '--network', 'net', '--renew');
  await allHold(expected, 2);
  await allHold({ receipt: { kind: 'receipt' } }, 0);
  const before = readFileSync(at('absent'), 'utf8');
  t.match(await net.synod('verify', 'absent', '--network', 'net', '--renew'), { stderr: /proof-changed/ });
  t.equal(readFileSync(at('absent'), 'utf8'), before, 'the old file is kept');
});
