// A loaded network with rules 5 is upgraded, and adopts rules 6 as docs/manual/upgrade.md describes. One operator ends
// epochs alone, before and afterwards. The older build is a copy of this one that knows only rules 5.
// Suite: wide, split.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import type { Client } from '../../../client/index.ts';
import { native } from '../../../crypto/native.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { Authority } from '../../../keys/authority.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { type Change, encodeControl, encodeControlBody } from '../../../protocol/epoch/control.ts';
import { eventually } from '../../support/eventually.ts';
import { constant, MixedNet, patchedBuild } from '../../support/hosts/builds.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { Program, program, synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { runsIn } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NETWORK = ['--network', 'net'];
const CHECKPOINT_INTERVAL = 4;
/** The lone changes before the upgrade. In a release there are more than rules 6 allow. */
const OLD_EPOCHS = runsIn('wide') ? 1 : 17;
/** Four more lone changes precede the change of the rules. */
const ADOPTED_EPOCH = OLD_EPOCHS + 5;
const STOPPED = { code: 2, stderr: /has rules 6, .* \[rules-unknown\]/ };

/** Returns the arguments of the guide's command that begins with these words. */
function quoteGuide(start: string): string[] {
  const lines = readFileSync(projectPath('docs/manual/upgrade.md'), 'utf8').split('\n');
  return lines
    .find((line) => line.startsWith(start))!
    .split(' ')
    .slice(1);
}

/** Lets the operator of this member change its address alone, and waits for the next epoch. */
async function moveAlone(net: MixedNet, client: Client, name: string, entries = 1): Promise<void> {
  const { chainId, epoch, hash, rules } = client.epochs.last;
  const waitsFor = rules === 5 ? CHECKPOINT_INTERVAL : 0;
  for (let i = 0; i < waitsFor; i++) await client.submit(Buffer.from('a block'));

  const address = `ws://127.0.0.1:${net.config(name).listen.port}/${epoch}`;
  const changes: Change[] = Array(entries).fill({ change: 'change-address', name, address });
  const payload = encodeControlBody({ chainId, epoch, epochHash: hash, validUntil: asHeight(2 ** 40), changes });
  const key = await openKeyFile(join(net.dir, `net/operators/${name}.key`), undefined);
  const signature = await new Authority(key).signControl(chainId, asHash(native.sha256(payload)));
  await client.submit(encodeControl({ payload, signatures: [{ operatorKey: key.publicKey, signature }], joins: [] }));
  await eventually(`the client knows epoch ${epoch + 1}`, () => client.epochs.last.epoch > epoch);
}

t.test('EPO-39 VER-7 VER-8 WHY-25: a network with rules 5 adopts rules 6 under load', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const old = patchedBuild(join(net.dir, 'old'), '0.0.1', [constant('RULES_MAX', 5)]);
  const runOld = (...args: string[]) => synod(args, { main: old, cwd: net.dir });
  const sign = (file: string, name: string) =>
    net.ok('change', 'sign', file, '--key', `net/operators/${name}.key`, ...NETWORK);
  const warningOf = (code: string) =>
    eventually(`why warns with ${code}`, async () => {
      const { stdout } = await net.synod('why', ...NETWORK);
      return stdout.split('\n').find((line) => line.includes(`[${code}]`));
    });
  const upgraded = net.names.slice(0, 3);

  step(t, 'under the older build, one operator ends epochs alone');
  const parameters = ['viewTimeoutMs=5000', 'window=1', `checkpointInterval=${CHECKPOINT_INTERVAL}`];
  await net.command(old, 'init', 'net', '--unencrypted', ...parameters.flatMap((each) => ['--param', each]));
  for (const name of net.names) await net.run(name, old);
  await net.together(0);
  const client = await net.client();
  t.teardown(() => client.close());
  for (let i = 0; i < OLD_EPOCHS; i++) await moveAlone(net, client, 'node-3');
  await net.command(old, 'submit', 'before', ...NETWORK, '--receipt', 'old.receipt');

  const peers = Object.fromEntries(net.names.map((name) => [name, `ws://127.0.0.1:${net.config(name).listen.port}`]));
  await net.observer('observer', { peers });
  await net.kill(['observer']);
  const observer = new Program(['start', 'net/observer/config.json', '--observe'], { main: old, cwd: net.dir });
  net.nodes.set('observer', observer);
  await net.isClose('observer', 'node-0');

  step(t, 'three members are upgraded, and both builds go on with rules 5');
  const load = new SteadyLoad([client]);
  for (const name of upgraded) {
    await net.stop(name);
    // The quorum needs all three others, so both builds must accept a change that rules 6 would refuse.
    await moveAlone(net, client, 'node-3', 3);
    await net.run(name, program);
    await net.together(load.height);
  }
  t.match(await warningOf('proofs-swell'), /synod change param rules 6/);

  step(t, 'the operators activate rules 6, while the lone operator goes on');
  for (const [index, file] of ['east.json', 'south.json', 'west.json'].entries())
    writeFileSync(join(net.dir, file), await (await fetch(`${net.api(upgraded[index]!)}/v1/status`)).text());
  const draft = [...quoteGuide('synod change param rules'), ...NETWORK];
  t.match(await net.synod(...draft), { code: 3, stderr: 'from node-3 [control-rules-unconfirmed]' });
  await net.ok(...draft, '--leave-behind', 'node-3');
  for (const name of upgraded) await sign('rules.json', name);
  await moveAlone(net, client, 'node-3');
  const { stdout } = await net.ok(...quoteGuide('synod change submit'), ...NETWORK, '--timeout', '180s');
  t.match(stdout, `epoch ${ADOPTED_EPOCH} began`);

  step(t, 'the older member, observer and commands stop, and work again after their upgrade');
  for (const node of [net.nodes.get('node-3')!, observer])
    t.match(await eventually('the older build stops', () => node.ended), STOPPED);
  t.match(await runOld('submit', 'late', ...NETWORK), STOPPED);
  await net.run('node-3', program);
  net.start('observer', '--observe');
  await net.inEpoch(ADOPTED_EPOCH, net.names);
  await eventually('the observer follows', async () => (await net.status('observer'))?.epoch === ADOPTED_EPOCH);

  await net.ok('submit', 'after', ...NETWORK, '--receipt', 'new.receipt');
  for (const file of ['old.receipt', 'new.receipt'])
    t.match(await net.ok('verify', file, ...GENESIS), { stdout: /^proved/ });
  t.match(await runOld('verify', 'old.receipt', ...GENESIS), { code: 0 });
  t.match(await runOld('verify', 'new.receipt', ...GENESIS), { code: 3, stderr: 'rules-unknown' });

  step(t, 'the operator has 16 changes, and then needs a quorum');
  await eventually('the client knows the new rules', () => client.epochs.last.rules === 6);
  await t.rejects(moveAlone(net, client, 'node-3', 3), { code: 'control-refused' });
  for (let i = 0; i < 16; i++) await moveAlone(net, client, 'node-3');
  await t.rejects(moveAlone(net, client, 'node-3'), { code: 'control-refused' });
  await moveAlone(net, client, 'node-0');
  t.match(await warningOf('own-changes-limit'), /a further change of node-0 or node-3 needs a quorum of 3/);

  const address = `ws://127.0.0.1:${net.config('node-0').listen.port}`;
  const submit = () => net.synod('change', 'submit', 'own.json', ...NETWORK, '--timeout', '180s');
  const limited = /node-0 may no longer sign alone.*have more operators sign/;
  t.match(await net.ok('change', 'member', 'address', 'node-0', address, ...NETWORK, '--out', 'own.json'), {
    stderr: limited,
  });
  await sign('own.json', 'node-0');
  t.match(await submit(), { code: 3, stderr: limited });
  for (const name of upgraded.slice(1)) await sign('own.json', name);
  t.match(await submit(), { code: 0, stdout: `epoch ${ADOPTED_EPOCH + 18} began` });

  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
});
