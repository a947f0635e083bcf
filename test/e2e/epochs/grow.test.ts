// A real network grows from four to seven members and shrinks to four under constant load, until no original member is
// left. A backup is down during one change, the current primary leaves first, and the batch limits change too.
// Suite: release, alone.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { fetchStatus } from '../../../cli/shared/replica-http.ts';
import { connect } from '../../../client/index.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('[EPO-12] [EPO-17] [EPO-24] 4 to 7 to 4, every original member replaced, under load', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { ok, start, stop, config, api, inEpoch, nodes, status } = net;
  const originals = [0, 1, 2, 3].map((i) => `node-${i}`);
  // Seven replicas share the processors with another test. Rare heartbeats save processor time.
  await net.init({ parameters: { viewTimeoutMs: 3_000, heartbeatMs: 500 } });
  for (const name of originals) start(name);
  await inEpoch(0, originals);

  let members = originals;
  let epoch = 0;
  const operatorKeys = new Map(originals.map((name) => [name, `net/operators/${name}.key`]));
  const addressOf = (name: string) => `ws://127.0.0.1:${config(name).listen.port}`;
  const genesis = new Uint8Array(readFileSync(join(dir, 'net/genesis.json')));
  const join_ = async (names: readonly string[]) => {
    const replicas = names.map((name) => ({ name, url: addressOf(name) }));
    const client = await connect({ genesis, replicas, key: SecretKey.generate() });
    t.teardown(() => client.close());
    return client;
  };
  // The clients are given only the addresses of the first four members.
  const clients = await Promise.all([0, 1, 2, 3].map(() => join_(originals)));
  const load = new SteadyLoad(clients);
  const more = (count: number) => {
    const from = load.receipts.size;
    return eventually(`${count} more are ordered`, async () => load.receipts.size >= from + count);
  };

  const primaryOf = async (by: string) =>
    (await eventually(`${by} answers`, () => fetchStatus(new NodeApi(api(by)), 2_000))).primary.name;
  /** Signs with as few operators as needed, preferring those of the newest members. */
  const change = async (by: string, args: readonly string[], joining?: readonly string[]) => {
    const { quorum } = byzantineQuorums(members.length);
    const operators = members.slice(-quorum).map((name) => operatorKeys.get(name)!);
    const file = await load.lightDuring(net.change(by, operators, args, joining));
    const { stdout } = await net.submit(by, file);
    const [, began, height] = /^epoch (\d+) began at height (\d+): /.exec(stdout) ?? [];
    t.equal(Number(began), ++epoch, args.join(' '));
    return Number(height);
  };
  /** Creates a node, lets it observe until it has nearly caught up, and promotes it. */
  const grow = async (name: string, down: readonly string[] = []) => {
    operatorKeys.set(name, `${name}.key`);
    await net.generateKey(`${name}.key`);
    const peers = Object.fromEntries(originals.map((each) => [each, addressOf(each)]));
    const url = await load.lightDuring(net.observer(name, { peers }));
    const by = members.at(-1)!;
    await net.isClose(name, by);
    const key = ['--key', `net/${name}/replica.key`];
    const add = ['change', 'member', 'add', name, ...key, '--operator', `${name}.key`, '--address', url];
    const { height } = await eventually(`${name} answers`, () => status(name));
    await change(by, add, [...key, '--at', String(height)]);
    members = [...members, name];
    await inEpoch(
      epoch,
      members.filter((each) => !down.includes(each)),
    );
    await more(50);
  };
  const shrink = async (name: string) => {
    await change(members.findLast((each) => each !== name)!, ['change', 'member', 'remove', name]);
    members = members.filter((each) => each !== name);
    const gone = await eventually(`the removed ${name} exits`, () => nodes.get(name)!.ended);
    t.equal(gone.code, 2, `nobody starts ${name} again`);
    t.match(gone.stderr, /^synod: .* \[not-a-member\]$/m, 'and it says why');
    await inEpoch(epoch, members);
    await more(50);
  };

  step(t, 'the network grows to seven members, while one is down for a time');
  await more(50);
  await grow('node-4');
  // Four of five, and then of six, are a quorum.
  const primary = await primaryOf('node-4');
  const down = originals.findLast((name) => name !== primary)!;
  t.equal((await nodes.get(down)!.end()).code, null, 'killed');
  await grow('node-5', [down]);
  start(down);
  await inEpoch(epoch, members);
  const limited = await change('node-5', ['change', 'param', 'set', 'blockBundlesMax=2', 'blockBytesMax=393216']);
  await inEpoch(epoch, members);
  await grow('node-6');
  t.equal(members.length, 7, 'seven');

  step(t, 'the first four members leave');
  // The primary stays in each new epoch, and the next member follows one that leaves.
  // So a removal usually hits the current primary.
  const removed: string[] = [];
  const led: string[] = [];
  const shrinkFirst = async () => {
    const leads = await primaryOf(members.at(-1)!);
    const name = originals.includes(leads) ? leads : members.find((each) => originals.includes(each))!;
    if (name === leads) led.push(name);
    removed.push(name);
    await shrink(name);
  };
  for (let i = 0; i < 3; i++) await shrinkFirst();
  t.equal(members.length, 4, 'four');
  await grow('node-7');
  await shrinkFirst();
  t.same(members, ['node-4', 'node-5', 'node-6', 'node-7'], 'only those that came later');
  t.same(removed.toSorted(), originals, 'all of the first');
  t.ok(led.length > 0, `the primary of the moment was removed: ${led}`);

  step(t, 'a member restarts with outdated addresses');
  // No member is left at any address in this node's config.
  await stop('node-5');
  start('node-5');
  await inEpoch(epoch, members);
  await more(50);
  await load.end();
  t.comment(`${load.receipts.size} transactions, ${load.height} blocks, ${epoch} epochs`);

  step(t, 'a new client and every log show one whole history');
  const late = await join_(members);
  t.equal(late.epochs.last.epoch, epoch, 'from the genesis document and addresses of later members alone');
  t.same(await load.wrongs(late), [], 'nothing is lost, nothing is doubled');
  t.equal(late.epochs.last.parameters.blockBundlesMax, 2);
  for await (const { header, bundles } of late.follow({ from: limited + 1, to: load.height }))
    if ((bundles?.length ?? 0) > 2) t.fail(`a block of ${bundles?.length} bundles, at ${header.height}`);
  const { height } = await eventually('all members have one head', async () => {
    const all = await Promise.all(members.map((name) => fetchStatus(new NodeApi(api(name)), 2_000)));
    const heads = new Set(all.map((each) => `${each?.height} ${each?.hash}`));
    return heads.size === 1 && all.every((each) => each !== null && each.height >= load.height) && all[0];
  });
  await Promise.all(members.map(stop));
  const ofMember = async (name: string) => {
    t.equal((await nodes.get(name)!.ended).code, 0, `${name} ends well`);
    await ok('audit', 'export', '--offline', '--network', `net/${name}/config.json`, '--out', `${name}.chain`);
    const { stdout } = await ok('verify', `${name}.chain`, ...GENESIS, '--json');
    t.match(
      JSON.parse(stdout),
      { valid: true, from: 1, to: height, epoch },
      `from the genesis document, the log of ${name}`,
    );
  };
  await Promise.all(members.map(ofMember));
});
