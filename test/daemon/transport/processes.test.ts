// The detection of a second process with a member's key,
// and the verdicts of `synod doctor` that a healthy host cannot show.

import { randomBytes } from 'node:crypto';
import t from 'tap';
import { checkFsyncTimes } from '../../../cli/node/doctor/host.ts';
import { checkClock, checkVersions } from '../../../cli/node/doctor/peers.ts';
import { ownBuild } from '../../../daemon/process/version.ts';
import { FORGET_MS, ProcessTracker, processStampOf } from '../../../daemon/transport/processes.ts';
import { eventually } from '../../support/eventually.ts';
import { Node, one, zero } from '../../support/sockets/transport-world.ts';

t.test('only processes whose lives overlap are duplicates', async (t) => {
  const processes = new ProcessTracker();
  const saw = (stamp: string, provenAt: number, now: number) => {
    processes.recordSighting({ stamp, ip: `${stamp}@${now}`, provenAt }, now);
    return processes.findConcurrentAddresses(now);
  };
  saw('a', 0, 1);
  t.strictSame([saw('a', 2, 3), saw('a', 4, 5)], [[], []], 'reconnects from other addresses');
  t.strictSame(saw('b', 10, 11), [], 'a restart');
  t.strictSame(saw('a', 9, 12), [], 'a late answer of the dead process');
  t.strictSame(saw('a', 13, 14), ['a@14', 'b@11']);
  t.strictSame(saw('a', FORGET_MS + 10, FORGET_MS + 11), [], 'the second one has gone');
  t.equal(processStampOf(randomBytes(32)), processStampOf(randomBytes(32)), 'a build without stamps');
});

for (const [self, peer] of [
  [zero, one],
  [one, zero],
] as const)
  t.test(`replica ${self} reports a second process, but no restart or reconnect`, async (t) => {
    const open = async (...[id, peers, more]: Parameters<typeof Node.open>) => {
      const node = await Node.open(id, peers, { ...more, options: { pingIntervalMs: 100 } });
      t.teardown(() => node.close());
      return node;
    };
    const first = await open(peer);
    const { port } = first;
    const witness = await open(self, [[peer, port]]);
    const connected = (times: number) =>
      eventually(`the peer has connected ${times} times`, () => witness.seen(`connected ${peer}`) >= times);
    await connected(1);
    witness.transport.banPeer(peer, 'cut', false);
    await connected(2);
    await first.close();
    await open(peer, [[self, witness.port]], { port });
    await connected(3);
    const gauge = `synod_peer_duplicate r${peer}`;
    witness.gauges.delete(gauge);
    await eventually('a sweep sets the gauge', () => witness.gauges.has(gauge));
    t.strictSame(witness.transport.duplicateProcesses(), []);
    await open(peer, [[self, witness.port]]);
    await eventually('the gauge shows a duplicate', () => witness.gauges.get(gauge) === 1);
    t.strictSame(witness.transport.duplicateProcesses(), [{ replica: peer, addresses: ['127.0.0.1'] }]);
  });

t.test('a slow disk, a wrong clock and another version', async (t) => {
  t.strictSame(
    [
      [1, 1, 9],
      [1, 1, 600],
      [1, 60, 60],
      [1, 300, 300],
    ].map((times) => checkFsyncTimes(times, 1_000).result),
    ['ok', 'warn', 'warn', 'fail'],
  );
  const peers = (...offsets: number[]) =>
    offsets.map((aheadMs) => ({ name: 'east', problem: null, build: { ...ownBuild(), version: '0.0.0' }, aheadMs }));
  t.equal(checkClock(peers(0, 9_000), 2_000).result, 'ok');
  t.equal(checkClock(peers(1_500), 2_000).result, 'warn');
  t.match(checkClock(peers(-9_000, 0, -9_000), 2_000), { result: 'fail', found: /^9.0 s behind/ });
  t.match(checkVersions(peers(0)), { result: 'warn', found: /east runs 0.0.0/ });
  t.strictSame(
    [{}, { rules: 99 }, { wireMin: 99, wireMax: 99 }].map(
      (formats) => checkVersions([{ ...peers(0)[0]!, build: { ...ownBuild(), ...formats } }]).result,
    ),
    ['ok', 'warn', 'fail'],
  );
});
