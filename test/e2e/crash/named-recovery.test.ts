// Clients that name a recovery meet the history which that recovery has ended. Real processes.
// Suite: wide.

import { copyFileSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import {
  connect,
  fetchValueProof,
  LedgerClient,
  renewProof,
  UserKey,
  verifyValueProof,
} from '../../../client/index.ts';
import { ascii, toHex } from '../../../crypto/bytes.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { eventually } from '../../support/eventually.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const notes = `
import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  name = 'notes';
  apply({ body }) {
    this.state.set('note', body.text);
  }
}`;
const three = namesOf(3);
const missing = { code: 'recovery-missing' };
const refused = { stderr: /\[recovery-missing\]/ };

t.test('[REC-49] [REC-50] a client with the hash takes nothing from old members', async (t) => {
  const net = new RecoveryNet(t, testdir(t, { 'notes.mjs': notes }));
  const { ok, synod } = net;
  await net.init({ protocol: 'raft', app: 'notes.mjs', parameters: { viewTimeoutMs: 1_000 } });
  net.separateHosts(three);
  for (const name of three) net.configure(name, { app: net.path('notes.mjs') });

  const genesis = readFileSync(net.path('net/genesis.json'));
  const replicas = three.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const urls = three.map(net.api);
  const user = new UserKey(new Uint8Array(32).fill(1));
  const ledgerAt = (name: string, recoveries: Uint8Array[] = []) =>
    new LedgerClient({ genesis, url: net.api(name), recoveries, timeoutMs: 120_000 });
  const writeNote = async (ledger: LedgerClient, text: string) =>
    t.match(await ledger.as(user).send({ text }), { status: 'applied' }, text);

  for (const name of three) net.start(name);
  await net.inEpoch(0, three);
  await writeNote(ledgerAt('node-0'), 'before');
  const before = await ledgerAt('node-0').value('note');
  await Promise.all(three.map(net.stop));

  // The recovery keeps the key of node-1, which never learns of it.
  await net.replaceHost('node-2');
  await net.freeze('node-0');
  await net.signRecovery(['node-0'], ['node-2'], ['node-0', 'node-1']);
  const { digest } = readControlFile(net.path('recovery.json'));
  const hash = toHex(digest);
  mkdirSync(net.path('user'));
  copyFileSync(net.path('net/genesis.json'), net.path('user/genesis.json'));
  await net.generateKey('user/client.key');
  const home = ['--network', 'user/genesis.json'];
  await ok('recover', 'accept', hash, ...home);

  step(t, 'the old majority orders, and then begins an epoch of its own');
  renameSync(net.path('net/node-2'), net.path('net/new-node-2'));
  renameSync(net.path('net/old-node-2'), net.path('net/node-2'));
  const old = three.slice(1);
  for (const name of old) net.start(name);
  await net.inEpoch(0, old);
  const stranger = await connect({ genesis, replicas, key: SecretKey.generate() });
  writeFileSync(net.path('lost.receipt'), JSON.stringify(await stranger.submit(ascii('lost'))));
  await stranger.close();

  const named = { genesis, recoveries: [hash], key: SecretKey.generate() };
  const oldReplicas = replicas.slice(1);
  await t.rejects(connect({ ...named, replicas: oldReplicas }), missing);
  await t.rejects(connect({ ...named, replicas: oldReplicas, epochs: stranger.epochs }), missing);
  await t.rejects(connect({ ...named, replicas: [], sources: oldReplicas }), missing);

  const operators = old.map((name) => `net/operators/${name}.key`);
  await net.submit('node-1', await net.change('node-1', operators, ['change', 'param', 'set', 'window=3']));
  await writeNote(ledgerAt('node-1'), 'lost');
  await net.write('node-1', 12);

  step(t, 'no read, payment, command or observer uses that history');
  const ledger = new LedgerClient({ genesis, urls: urls.toReversed(), recoveries: [digest], timeoutMs: 120_000 });
  const atOld = ledgerAt('node-1', [digest]);
  await t.rejects(atOld.value('note'), missing);
  await t.rejects(atOld.list({}, { consistency: 'stale' }), missing);
  await t.rejects(atOld.outcomes().next(), missing);
  await t.rejects(atOld.as(user).send({ text: 'never' }), missing);
  const signed = user.sign(atOld.chainId, { text: 'never' }, { id: '1', expires: Date.now() + 600_000 });
  t.match(await atOld.submit(signed), { status: 'unknown', error: missing });
  t.match(await ledgerAt('node-1').value('note'), { value: 'lost' }, 'nothing was sent');
  const question = { genesis, recoveries: [digest], key: 'note' };
  await t.rejects(fetchValueProof({ ...question, urls: oldReplicas.map(({ url }) => url) }), missing);

  const flagsFor = (given: typeof replicas) => given.flatMap(({ name, url }) => ['--replica', `${name}=${url}`]);
  const submit = ['submit', 'pay', ...home, '--key', 'user/client.key'];
  t.match(await synod(...submit, ...flagsFor(oldReplicas)), refused);
  t.match(await synod('status', ...home, ...flagsFor(oldReplicas)), refused);
  for (const command of ['ledger get note', 'change list', 'grant list'])
    t.match(await synod(...command.split(' '), ...home, '--replica', net.api('node-1')), refused, command);

  const peers = Object.fromEntries(replicas.map(({ name, url }) => [name, url]));
  await net.observer('reader', { genesis: '../../user/genesis.json', peers, app: net.path('notes.mjs') });
  await net.nodes.get('reader')!.printed('recovery-missing');
  t.match(await net.status('reader'), { epoch: 0, height: 0 });
  t.match(await synod('verify', 'lost.receipt', ...home), { code: 3, ...refused });

  step(t, 'they all find the recovered chain, beside a member of the longer old one');
  await net.stop('node-2');
  renameSync(net.path('net/node-2'), net.path('net/old-node-2'));
  renameSync(net.path('net/new-node-2'), net.path('net/node-2'));
  const recovered = ['node-0', 'node-2'];
  // node-1 still shows the blocks of the old history.
  for (const name of recovered) t.match(await net.tryAccept(name, '--force'), { code: 0 }, name);
  for (const name of recovered) net.start(name);
  await net.inEpoch(1, recovered);
  const oldHeight = (await net.status('node-1'))!.height;

  const client = await connect({ ...named, replicas });
  t.teardown(() => client.close());
  const { height } = await client.submit(ascii('kept'));
  await eventually('the client has left node-1', () =>
    client.status().some(({ name, lastCode }) => name === 'node-1' && lastCode === 'recovery-missing'),
  );
  t.ok(client.head().height < oldHeight, "the old history's head does not count");

  t.match(await ledger.value('note'), { value: 'before' });
  const proof = await fetchValueProof({ ...question, urls: [urls[1]!, urls[0]!] });
  t.match(verifyValueProof(proof, genesis, 'note', { recoveries: [digest] }), { value: 'before' });
  const renewed = await renewProof(before.proof, { genesis, recoveries: [digest], urls: [urls[0]!] });
  t.match(verifyValueProof(renewed, genesis, 'note', { recoveries: [digest] }), { value: 'before' }, 'renewed');
  await ok(...submit, ...flagsFor(replicas), '--replica', net.api('node-1'));
  await eventually('the observer follows', async () => ((await net.status('reader'))?.height ?? 0) >= height);
  t.match(await ledgerAt('reader', [digest]).value('note'), { value: 'before' });
  t.match(await synod('verify', 'lost.receipt', ...home, '--epochs', 'net/node-0/data/epochs'), {
    code: 3,
    stderr: /\[certificate-span\]/,
  });
});
