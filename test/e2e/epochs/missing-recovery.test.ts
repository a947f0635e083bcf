// Nodes and verifiers that have accepted a recovery by its hash, and lack its proof. Real processes.
// Suite: wide, split.

import { copyFileSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { chainOf } from '../../../client/ledger/certified-state.ts';
import { QueryConnection } from '../../../client/net/conversation.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { membersMin, protocols } from '../../../protocol/base/modes.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually, PATIENCE_MS } from '../../support/eventually.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { step } from '../../support/step.ts';
import { casesOf } from '../../support/suite.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const parameters = { viewTimeoutMs: 1_000 };
const HASH = 'ab'.repeat(32);
const missing = /\[recovery-missing\]/;

/** Returns the status and the code of an answer. Null between two roles. */
async function ask(net: RecoveryNet, name: string, path: string, body?: string) {
  const post = { method: 'POST', body: body ?? null, headers: { 'content-type': 'application/octet-stream' } };
  const response = await fetch(`${net.api(name)}${path}`, body === undefined ? {} : post).catch(() => null);
  const text = await response?.text().catch(() => undefined);
  return response && text !== undefined ? `${response.status} ${/"code":"([\w-]+)"/.exec(text)?.[1]}` : null;
}

const awaitRefusal = (net: RecoveryNet, name: string, path = '/readyz', body?: string) =>
  eventually(`${name} refuses ${path}`, async () => (await ask(net, name, path, body)) === '503 recovery-missing');

for (const protocol of casesOf(protocols, ['pbft', 'cheap-paxos']))
  t.test(`[REC-54] ${protocol}: a node with only a hash neither votes nor serves, until it is deleted`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const all = namesOf(membersMin(protocol));
    // Without these, node-0 is left with too few. Under Cheap Paxos they are a main and the auxiliary.
    const [running, stopped] = all.slice(-2) as [string, string];
    const ws = (name: string) => `ws://127.0.0.1:${net.config(name).listen.port}`;
    const acceptHash = (name: string) => net.ok('recover', 'accept', HASH, '--network', `net/${name}`, '--force');
    await net.init({ protocol, parameters });
    net.separateHosts(all);
    for (const name of all) net.start(name);
    await net.observer('reader', { peers: Object.fromEntries(all.map((name) => [name, ws(name)])) });
    await net.write('reader');
    await net.write(running);
    await net.stop(stopped);

    step(t, 'an observer and a member get the hash while they run');
    await net.ok('recover', 'accept', HASH, ...GENESIS);
    t.notOk(await net.tryWrite('reader'), 'from the moment of the acceptance');
    await acceptHash(running);
    t.notOk(await net.tryWrite(running));

    step(t, 'a member starts with the hash');
    await acceptHash(stopped);
    const { stdout, stderr } = await net.synod('doctor', `net/${stopped}`);
    t.match(stdout + stderr, 'synod recover accept FILE', 'doctor');
    net.start(stopped);
    for (const name of ['reader', running, stopped]) {
      for (const path of ['/readyz', '/v1/blocks/1', '/v1/deliver?after=start', '/v1/grants', '/v1/epochs'])
        await awaitRefusal(net, name, path);
      await awaitRefusal(net, name, '/v1/transactions?wait=accepted', 'pay');
      await eventually(`${name} observes`, async () => (await net.status(name))?.node.observer);
      t.match(await net.status(name), { ready: false, reason: { code: 'recovery-missing', message: HASH } }, name);
    }
    t.notOk(await net.tryWrite('node-0'), 'the others do not get their votes');

    const epochs = chainOf(readFileSync(net.path('net/genesis.json')), {});
    const askForState = async (name: string) => {
      const target = { url: ws(name), epochs, crypto: native, openSocket: openWebSocket, timeoutMs: PATIENCE_MS };
      const connection = new QueryConnection(target);
      return connection.ask({ kind: 'query-checkpoint' }).finally(() => connection.end());
    };
    t.ok(await askForState('node-0'));
    t.equal(await askForState(running), null, 'the port of the SDK refuses too');

    step(t, 'the node says why');
    const remedy = /synod recover accept FILE/;
    t.match(await net.synod('why', '--network', `net/${running}`), { code: 1, stderr: remedy });
    t.match(await net.synod('why', '--replica', net.api(running)), { code: 1, stdout: remedy });

    step(t, 'without the hash, they go on');
    for (const folder of ['.', running, stopped]) rmSync(net.path('net', folder, 'recoveries'));
    for (const name of ['node-0', running, 'reader']) await net.write(name);
  });

for (const protocol of casesOf(['pbft', 'raft'] as const, ['pbft']))
  t.test(`[REC-50] [REC-54] [REC-45] ${protocol}: a recovery drops a payment`, async (t) => {
    const net = new RecoveryNet(t, testdir(t));
    const { ok, synod } = net;
    const all = namesOf(membersMin(protocol));
    const lost = all.slice(1);
    const submit = (name: string) => ok('submit', name, '--network', 'net', '--receipt', `${name}.receipt`);
    await net.init({ protocol, parameters });
    net.separateHosts(all);
    for (const name of all) net.start(name);
    await net.write('node-0');
    await submit('kept');
    await net.write('node-0', 2);
    await net.stop('node-0');
    await net.write('node-1', 2);
    await submit('dropped');
    await ok('audit', 'export', '--network', 'net', '--out', 'dropped.chain');
    await Promise.all(lost.map(net.stop));

    for (const name of lost) await net.replaceHost(name);
    await net.freeze('node-0');
    await net.signRecovery(['node-0'], lost, all);
    const hash = toHex(readControlFile(net.path('recovery.json')).digest);

    step(t, 'an auditor with only the hash is told what to get');
    mkdirSync(net.path('auditor'));
    copyFileSync(net.path('net/genesis.json'), net.path('auditor/genesis.json'));
    const auditor = ['--network', 'auditor/genesis.json'];
    const verify = (...args: string[]) => synod('verify', ...args, ...auditor);
    await ok('recover', 'accept', hash, ...auditor);
    t.match(await verify('dropped.receipt'), { code: 3, stderr: /\[recovery-missing\]\n.*recover accept FILE/ });
    const many = await verify('kept.receipt', 'dropped.chain', '--json');
    t.match(many, { code: 3, stdout: /^(.*"valid":false,"code":"recovery-missing".*\n){2}$/ });
    if (protocol === 'pbft')
      t.match(await synod('audit', 'forks', 'dropped.chain', ...auditor), { code: 3, stderr: missing });

    step(t, 'with the file, the dropped payment is refused');
    await ok('recover', 'accept', 'recovery.json', ...auditor);
    t.match(await verify('dropped.receipt'), { code: 3, stderr: /is not in the history/ });
    t.match(await verify('dropped.chain'), { code: 3, stderr: /not proved/ });
    t.match(await verify('kept.receipt'), { code: 3, stderr: /\[inclusion-unproven\]\n.*--renew/ });

    step(t, 'joining members with only the hash wait for the recovery, and then vote');
    for (const name of lost) await ok('recover', 'accept', hash, '--network', `net/${name}`);
    for (const name of lost) net.start(name, '--observe');
    for (const name of lost) await awaitRefusal(net, name);
    await net.stop('node-1');
    await net.accept('node-1');
    await net.accept('node-0');
    for (const name of ['node-0', 'node-1']) net.start(name);
    await net.inEpoch(1, all);
    await net.write('node-2');

    step(t, 'a renewed receipt verifies, and a dropped one cannot be renewed');
    const renew = (file: string) => synod('verify', file, '--network', 'net/node-0', '--renew');
    t.match(await renew('kept.receipt'), { code: 0 });
    t.match(await verify('kept.receipt', '--json'), { code: 0, stdout: /"valid": ?true/ });
    t.match(await renew('dropped.receipt'), { code: 3, stderr: /\[history-fork\]/ });
    await ok('audit', 'export', '--network', 'net/node-0', '--out', 'kept.chain');
    t.match(await verify('kept.chain'), { code: 0 });

    step(t, "the console's card does not call the dropped payment proved");
    const browser = await launchBrowser();
    t.teardown(() => browser.close());
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(net.api('node-0'));
    const card = page.getByRole('region', { name: 'Check a proof' });
    await card.getByLabel('Receipt or other proof').setInputFiles(net.path('dropped.receipt'));
    await card
      .getByRole('status')
      .filter({ hasText: /Not checked.*disaster recovery/s })
      .waitFor();
    await browser.close();

    step(t, 'a draft from the old files calls the loss unknown');
    await Promise.all(all.map(net.stop));
    const keys = lost.flatMap((name) => ['--key', `${name}=${net.keyOf(name)}`]);
    t.match(await synod('recover', 'draft', 'node-0.memory', ...keys, ...auditor, '--out', 'stale.json'), {
      code: 3,
      stdout: `the loss is unknown: these files are older than the accepted recovery ${hash}`,
      stderr: /loss is unknown.*\[recovery-loses\]/,
    });

    step(t, 'an old member that has the dropped blocks stops when it learns the recovery');
    renameSync(net.path('net/old-node-1'), net.path('net/returned'));
    writeFileSync(net.path('net/returned/recoveries'), `${hash}\n`);
    net.start('returned');
    await awaitRefusal(net, 'returned');
    net.start('node-0');
    t.match(await net.exitOf('returned'), { code: 2, stderr: /\[history-fork\]\n.*node repair --log/ });
  });
