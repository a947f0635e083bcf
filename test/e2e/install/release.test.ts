// Builds the releases beside which this build runs, each from its commit.
// A loaded network rolls from the last of them to the working tree, and back.
// The working tree plays a made-up next release, which knows one more wire format, and later rules.
// A second network goes through all of them, by docs/manual/upgrade.md.
// It changes its members while two builds run in it.
// The commands of both builds describe a mixed network.
// Then members of each release and of the working tree order together under each protocol, with either as the leader.
// Suite: release.

import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { hasLeader, membersMin, type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { commitOf, NEIGHBOURS } from '../../frozen/releases.ts';
import { pages } from '../../support/drill/pages.ts';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, constant, MixedNet, patchedBuild } from '../../support/hosts/builds.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { program, synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const builds = testdir(t);

t.test('VER-1: four replicas roll forward to the next release and back', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const released = await buildRelease(builds, NEIGHBOURS.at(-1)!);
  const next = patchedBuild(join(net.dir, 'next'), '50.0.0', [
    constant('WIRE_MAX', thisBuild.wireMax + 1),
    constant('RULES_MAX', thisBuild.rules + 1),
  ]);
  await net.command(released, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, released);
  await net.together(0);
  const client = await net.client();
  t.teardown(() => client.close());
  const load = new SteadyLoad([client]);
  const roll = async (main: string) => {
    for (const name of net.names) {
      await net.stop(name);
      t.equal(net.nodes.get(name)?.child.exitCode, 0, `${name} stops cleanly`);
      // The quorum now needs all three others, so both builds must vote.
      const { height } = await client.submit(Buffer.from(`without ${name}`));
      await net.run(name, main);
      await net.together(height);
    }
  };
  await load.lightDuring(roll(next));
  t.match(await net.command(next, '--version'), `wire ${thisBuild.wireMin}-${thisBuild.wireMax + 1}`);
  await net.command(next, 'submit', '--network', 'net', 'from a client of the next release');
  await load.lightDuring(roll(released));
  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
});

t.test('VER-1: a loaded network goes through the releases, and changes its members', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const mains: string[] = [];
  for (const release of NEIGHBOURS) mains.push(await buildRelease(builds, release));
  const [first, ...later] = [...mains, projectPath('dist/cli/main.js')];
  await net.command(first!, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, first!);
  await net.together(0);
  await net.command(first!, 'submit', 'first', '--network', 'net', '--receipt', 'first.receipt');

  const client = await net.client();
  t.teardown(() => client.close());
  const load = new SteadyLoad([client]);
  const operators = net.names.map((name) => `net/operators/${name}.key`);

  const addMember = async () => {
    await net.ok('keys', 'generate', 'node-4.key', '--unencrypted');
    const peers = Object.fromEntries(net.names.map((name) => [name, `ws://127.0.0.1:${net.config(name).listen.port}`]));
    const url = await net.observer('node-4', { peers });
    await net.isClose('node-4', 'node-3');

    const key = ['--key', 'net/node-4/replica.key'];
    const add = ['change', 'member', 'add', 'node-4', ...key, '--operator', 'node-4.key', '--address', url];
    const { height } = await eventually('node-4 answers', () => net.status('node-4'));
    await net.submit('node-3', await net.change('node-3', operators, add, [...key, '--at', String(height)]));
    await net.inEpoch(1, [...net.names, 'node-4']);
  };
  const removeMember = async () => {
    await net.submit('node-3', await net.change('node-3', operators, ['change', 'member', 'remove', 'node-4']));
    await net.inEpoch(2, net.names);
  };
  // During the first upgrade, these changes follow the second and the third member.
  const changes = [null, addMember, removeMember];

  for (const [index, main] of later.entries())
    for (const name of net.names) {
      await eventually(`the installed release finds no fault at ${name}`, async () => {
        const { stdout } = await synod(['why'], { main: mains[index]!, cwd: join(net.dir, 'net', name) });
        return /^(healthy|idle)/.test(stdout);
      });

      await net.stop(name);
      const { height } = await client.submit(Buffer.from(`without ${name}`));
      await net.run(name, main);
      await net.together(height);
      await eventually(`${name} is ready`, async () => (await fetch(net.api(name) + pages.upgrade('/readyz'))).ok);

      await changes.shift()?.();
    }

  t.match(await net.ok('verify', 'first.receipt', ...GENESIS), { stdout: /^proved/ }, 'the first receipt verifies');

  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
  t.match(await net.synod('doctor', 'net/node-0', '--timeout', '60s'), { stdout: /^epoch +ok +epoch 2 is proved/m });
});

/** The only member with its build. So every block that this member proposes needs a vote of the other build. */
const LEADER = 'node-0';

const statusOf = async (net: MixedNet, name: string) =>
  JSON.parse(await (await fetch(`${net.api(name)}/v1/status`)).text());

/** Submits a transaction at each of these members in turn. Returns true if all transactions were committed. */
async function submitAtEach(net: MixedNet, names: readonly string[]): Promise<boolean> {
  for (const name of names) {
    const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body: randomUUID() };
    const answer = await fetch(`${net.api(name)}/v1/transactions`, request);
    await answer.arrayBuffer();
    if (answer.status !== 200) return false;
  }
  return true;
}

/** Waits until each of these members has had a transaction committed under `LEADER`, and all have the same head. */
async function orderUnderLeader(net: MixedNet, protocol: Protocol, names: readonly string[]): Promise<void> {
  await eventually(`${names} order under ${LEADER}`, async () => {
    if (!hasLeader({ protocol })) return submitAtEach(net, names);

    const { primary, view } = await statusOf(net, LEADER);
    if (primary.name === LEADER) return (await submitAtEach(net, names)) && (await statusOf(net, LEADER)).view === view;

    // The leader chooses its successor, so several transfers may be needed.
    if (names.includes(primary.name)) await net.synod('node', 'transfer-leadership', join('net', primary.name));
    else await submitAtEach(net, [LEADER]); // PBFT replaces a dead primary only if a transaction waits
    return false;
  });

  await eventually(`${names} have the same head`, async () => {
    const statuses = await Promise.all(names.map((name) => statusOf(net, name)));
    return statuses.every(({ hash }) => hash === statuses[0].hash);
  });
}

/** Waits until `why` and `status` of each build print these words in each folder. `code` is the exit code of `why`. */
async function awaitStatus(net: MixedNet, mains: string[], folders: string[], words: RegExp, code: number) {
  for (const main of mains)
    for (const folder of folders)
      for (const command of ['why', 'status'])
        await eventually(`${command} of ${main} prints ${words} in ${folder}`, async () => {
          const run = await synod([command, '--network', folder], { main, cwd: net.dir });
          return run.code === (command === 'why' ? code : 0) && words.test(run.stdout);
        });
}

for (const release of NEIGHBOURS)
  t.test(`WHY-27: the commands of either build describe members of ${release} and of this build`, async (t) => {
    const net = new MixedNet(t, testdir(t));
    const old = await buildRelease(builds, release);
    await net.command(old, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=4000');
    for (const [index, name] of net.names.entries()) await net.run(name, index % 2 === 0 ? old : program);
    await net.together(0);
    const mains = [old, program];
    const folders = ['net', 'net/node-0', 'net/node-1'];

    step(t, 'all members run');
    await awaitStatus(net, mains, folders, /^idle: .*4 of 4 vote/m, 0);

    step(t, 'a member of each build stops in turn');
    await net.stop('node-3');
    await awaitStatus(net, mains, folders, /^degraded: .*node-3.*\[member-away\]/m, 1);
    await net.stop('node-2');
    await awaitStatus(net, mains, folders, /^nothing is ordered: .*\[no-quorum\]/m, 1);

    step(t, "each build reads the other's incidents, and this build reads the other's status over HTTP");
    for (const main of mains) {
      const why = async (...args: string[]) => (await synod(['why', ...args], { main, cwd: net.dir })).stdout;
      await eventually('the outage is an incident', async () =>
        /from the lists of node-0, node-1\n.*no-quorum/s.test(await why('--network', 'net', '--since', '1h')),
      );

      // The older command demands `service.users`, which this build does not serve. So it asks only its own build.
      for (const name of main === old ? ['node-0'] : ['node-0', 'node-1'])
        await eventually(`${name} answers`, async () =>
          /^nothing is ordered/.test(await why('--replica', net.api(name))),
        );
    }
    t.strictSame(net.penalties, []);
  });

for (const [release, protocol] of NEIGHBOURS.flatMap((each) => protocols.map((name) => [each, name] as const)))
  t.test(
    `VER-1: ${protocol}: members of ${release} and of this build order together, whichever build leads`,
    async (t) => {
      const net = new MixedNet(t, testdir(t));
      const old = await buildRelease(builds, release);
      const names = net.names.slice(0, membersMin(protocol));
      const mains = protocol === 'cheap-paxos' ? names.slice(0, 2) : names;
      const operators = names.map((name) => `net/operators/${name}.key`);
      await net.command(old, 'init', 'net', '--unencrypted', '--protocol', protocol, '--param', 'viewTimeoutMs=2000');
      net.forbidExits();

      const mixtures = [
        { title: 'an old leader', leader: old, others: program },
        { title: 'a new leader', leader: program, others: old },
      ];
      for (const [epoch, { title, leader, others }] of mixtures.entries()) {
        step(t, `${title}: all members order`);
        for (const name of names) await net.run(name, name === LEADER ? leader : others);
        await net.together(0, names);
        const versions = await Promise.all(names.map(async (name) => (await statusOf(net, name)).node.version));
        const oldCount = versions.filter((version) => version.includes(commitOf(release))).length;
        t.equal(oldCount, leader === old ? 1 : names.length - 1, `${versions}`);
        await orderUnderLeader(net, protocol, mains);

        step(t, `${title}: the members enter a new epoch`);
        const change = ['change', 'param', 'set', `blockBundlesMax=${512 + epoch}`];
        await net.submit(LEADER, await net.change(LEADER, operators, change));
        await net.inEpoch(epoch + 1, names);
        await orderUnderLeader(net, protocol, mains);

        step(t, `${title}: a member crashes, so all others are needed, an auxiliary too`);
        await net.kill(['node-1']);
        await orderUnderLeader(
          net,
          protocol,
          mains.filter((name) => name !== 'node-1'),
        );

        step(t, `${title}: the member returns, and catches up`);
        await net.run('node-1', others);
        await net.together(0, names);
        await orderUnderLeader(net, protocol, mains);
      }
      t.strictSame(net.penalties, []);
    },
  );
