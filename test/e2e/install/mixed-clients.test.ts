// The SDK and the observer of release 0.4.1 work with this build's members, and the reverse. Each SDK submits at the
// members and at each observer, before and after a member dies.
// Suite: release.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t, { type Test } from 'tap';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import type { Client, ReplicaAddress } from '../../../client/index.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, MixedNet } from '../../support/hosts/builds.ts';
import { Program, program } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const LEDGER = 'apps/examples/accounts';
/** The last sizes are too large for a light load, so a new observer gives them to one member. */
const SIZES = [100, 20_000, 20_000, 20_000];

async function loadBuild(name: string, main: string, dist: string) {
  const load = (path: string) => import(pathToFileURL(join(dist, path)).href);
  const sdk: typeof import('../../../client/index.ts') = await load('client/index.js');
  const { users }: typeof import('../../../apps/examples/accounts/users.ts') = await load(`${LEDGER}/users.js`);
  return { name, main, sdk, users, app: join(dist, LEDGER, 'ledger.js') };
}
type Build = Awaited<ReturnType<typeof loadBuild>>;

const oldMain = await buildRelease(testdir(t), '0.4.1');
const builds = [
  await loadBuild('old', oldMain, join(oldMain, '../..')),
  await loadBuild('new', program, projectPath('dist')),
];

/** Starts a network with the rules of 0.4.1, and returns its genesis document. */
async function startMembers(net: MixedNet, { main }: Build, ...args: string[]): Promise<Buffer> {
  await net.command(oldMain, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, main, ...args);
  await net.together(0);
  return readFileSync(join(net.dir, 'net/genesis.json'));
}

async function startObserver(net: MixedNet, { name, main }: Build): Promise<ReplicaAddress> {
  const port = await findFreePortRange('127.0.0.1', 1);
  const args = ['observe', 'net/genesis.json', `net/${name}`, '--port', `${port}`];
  net.nodes.set(name, new Program(args, { main, cwd: net.dir }));
  await eventually(`the ${name} observer is ready`, async () => {
    const answer = await fetch(`http://127.0.0.1:${port}/readyz`).catch(() => null);
    return answer?.ok === true;
  });
  return addressOf(net, name);
}

const addressOf = (net: MixedNet, name: string) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` });

/** Submits several bundles at once, and reads them back. */
async function checkClient(t: Test, client: Client, label: string): Promise<void> {
  const sent = SIZES.map((size, index) => `${label}: ${index}`.padEnd(size));
  const submitting = sent.map((text) => client.submitBundle([Buffer.from(text)], { wait: 'accepted' }));
  const receipts = await Promise.all(submitting.map(async (accepted) => (await accepted).committed));

  const ordered: string[] = [];
  for await (const { bundles } of client.follow({ from: receipts[0]!.height, to: receipts.at(-1)!.height }))
    ordered.push(...bundles!.flatMap(({ transactions }) => transactions.map((each) => Buffer.from(each).toString())));
  const own = ordered.filter((text) => text.startsWith(label));
  t.strictSame(own, sent, label);
}

/** Submits by HTTP in both modes, and waits until the same node delivers each transaction. */
async function checkHttp(t: Test, api: string, label: string): Promise<void> {
  let after = 'start';
  for (const wait of ['accepted', 'committed']) {
    const body = Buffer.from(`${label}: ${wait}`.padEnd(SIZES.at(-1)!));
    const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body };
    const answer = await fetch(`${api}/v1/transactions?wait=${wait}&timeout=60000`, request);
    t.match(await answer.json(), { status: wait }, `${label}: ${wait}`);

    await eventually('the transaction is delivered', async () => {
      const page = await (await fetch(`${api}/v1/deliver?after=${after}`)).text();
      after = JSON.parse(page).next ?? after;
      return page.includes(body.toString('base64'));
    });
  }
}

for (const members of builds) {
  await t.test(`both SDKs and both observers work with ${members.name} members`, async (t) => {
    const net = new MixedNet(t, testdir(t));
    const genesis = await startMembers(net, members);
    const observers: ReplicaAddress[] = [];
    for (const build of builds) observers.push(await startObserver(net, build));

    const routes = [
      { route: 'the members', replicas: net.names.map((name) => addressOf(net, name)), sources: [] },
      ...observers.map((source) => ({ route: `the ${source.name} observer`, replicas: [], sources: [source] })),
    ];
    const clients = new Map<string, Client>();
    const settings = {
      genesis,
      key: readFileSync(join(net.dir, 'net/client.key')),
      options: { connectTimeoutMs: 60_000 },
    };
    for (const { name, sdk } of builds)
      for (const { route, ...nodes } of routes) {
        const client = await sdk.connect({ ...settings, ...nodes });
        t.teardown(() => client.close());
        clients.set(`the ${name} SDK at ${route}`, client);
      }

    const checkAll = async (phase: string) => {
      step(t, phase);
      await Promise.all([
        ...[...clients].map(([label, client]) => checkClient(t, client, `${phase}, ${label}`)),
        ...observers.map(({ name }) => checkHttp(t, net.api(name), `${phase}, HTTP at the ${name} observer`)),
      ]);
    };
    await checkAll('all members run');
    await net.kill(['node-2']);
    await checkAll('one member is dead');
    t.strictSame(net.penalties, []);
  });

  await t.test(`both SDKs pay at ${members.name} members, and verify each other's proofs`, async (t) => {
    const net = new MixedNet(t, testdir(t));
    const genesis = await startMembers(net, members, '--app', members.app);

    for (const { name, sdk, users } of builds) {
      const bank = new sdk.LedgerClient({ genesis, url: net.api('node-1'), timeoutMs: 120_000 }).as(users.bank);
      // Payments that are sent together share a request.
      const fates = await Promise.all([1, 2, 3].map((amount) => bank.send({ to: users.alice.id, amount })));
      for (const fate of fates) {
        assert(fate.status === 'applied', fate.status);
        const verdicts = builds.map((each) => each.sdk.verifyFateProof(fate.proof, genesis, fate.bytes).status);
        t.strictSame(verdicts, ['applied', 'applied'], `a proof of the ${name} SDK`);
      }
    }
  });
}
