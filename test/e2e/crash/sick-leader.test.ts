// Real processes replace a leader whose large packets are lost, and keep a leader whose link is only thin.
// test/protocol/crash/suspicion.test.ts has all cases, and their times.
// Suite: wide.

import t from 'tap';
import { relayTo, Uplink } from '../../../lab/bench/harness/relay.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { leaderSeenBy, lossyRoute, startRouted, writeAt } from '../../support/hosts/routed-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NAMES = ['node-0', 'node-1', 'node-2'];
/** Even several votes and statuses in a row are smaller. */
const LARGE_BYTES = 8_000;

for (const [protocol, lost] of [
  ['raft', 'incoming'],
  ['multi-paxos', 'outgoing'],
] as const)
  t.test(`[CFT-S-6] ${protocol}: a leader whose large ${lost} packets are lost is replaced`, async (t) => {
    const net = new EpochNet(t, testdir(t));
    let sick: string | null = null;
    await net.init({ protocol });
    const route = lossyRoute(
      net,
      (from, to, bytes) => bytes >= LARGE_BYTES && sick === (lost === 'outgoing' ? from : to),
    );
    await startRouted(net, NAMES, route);
    await writeAt(net, 'node-0');

    sick = await leaderSeenBy(net, 'node-0');
    const healthy = NAMES.find((name) => name !== sick)!;
    await writeAt(net, healthy, 4 * LARGE_BYTES);
    t.not(await leaderSeenBy(net, healthy), sick);
  });

t.test('[CFT-S-5] a leader stays while one block takes many view timeouts on a thin link', async (t) => {
  const net = new EpochNet(t, testdir(t));
  // A long timeout, so that a busy machine causes no election. The two copies of the block take 8 T.
  const parameters = { viewTimeoutMs: 2_000, heartbeatMs: 400, bundleBytesMax: 524_288, transactionBytesMax: 500_000 };
  await net.init({ protocol: 'raft', parameters });
  const uplinks = new Map(NAMES.map((name) => [name, new Uplink(0.5)]));
  await startRouted(net, NAMES, (from, to) => relayTo(net.config(to).listen, uplinks.get(from)!, uplinks.get(to)!, 0));
  await writeAt(net, 'node-0');

  const leader = await leaderSeenBy(net, 'node-0');
  const before = await net.status(leader);
  await writeAt(net, leader, 500_000);
  t.equal((await net.status(leader))?.view, before?.view);
});
