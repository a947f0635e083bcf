// A leader removes itself, and the others never hear of that decision. They lack a majority of the old epoch, but are
// one of the next. This needs real processes, because a removed member of the simulator never exits.
// Under Cheap Paxos the removed member may also be the only one with the older blocks.
// Suite: wide.

import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { leaderSeenBy, lossyRoute, startRouted, writeAt } from '../../support/hosts/routed-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NAMES = ['node-0', 'node-1', 'node-2', 'node-3'];
/** The entry with the signed change is larger, and two statuses are smaller. */
const ENTRY_BYTES_MIN = 700;
/** A node needs longer to fetch so many blocks than to enter an epoch. */
const HISTORY_BLOCKS = 1_000;

t.test('[EPO-42] the others learn of the decision with which a leader has removed itself', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ protocol: 'raft', replicas: 4, parameters: { viewTimeoutMs: 2_000, heartbeatMs: 500 } });
  let muted: string | null = null;
  const haveEntry = new Set<string>();
  const route = lossyRoute(net, (from, to, bytes) => {
    const isLost = from === muted && haveEntry.has(to);
    if (from === muted && bytes >= ENTRY_BYTES_MIN) haveEntry.add(to);
    return isLost;
  });
  await startRouted(net, NAMES, route);
  await writeAt(net, 'node-0');

  const leader = await leaderSeenBy(net, 'node-0');
  const [down, ...stay] = NAMES.filter((name) => name !== leader);
  const operators = NAMES.slice(1).map((name) => `net/operators/${name}.key`);
  const removal = await net.change(leader, operators, ['change', 'member', 'remove', leader]);
  await net.kill([down!]);

  muted = leader;
  // Without --force the command would ask for reports, which the lossy route takes for the entry.
  const submitted = net.synod('change', 'submit', removal, '--network', 'net', '--timeout', '180s', '--force');
  await eventually('the others have lost their leader', async () => {
    const statuses = await Promise.all(stay.map(net.status));
    return statuses.every((status) => status?.ready === false);
  });
  muted = null;

  await net.inEpoch(1, stay);
  await writeAt(net, stay[0]!);
  const gone = await eventually('the removed member exits', () => net.nodes.get(leader)!.ended);
  t.match(gone, { code: 2, stderr: /\[not-a-member\]/ });
  t.equal((await submitted).code, 0);
});

t.test('[EPO-42] the only main with the history stays until a promoted auxiliary has fetched it', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const [only, second, third, promoted, auxiliary] = ['node-0', 'node-1', 'node-2', 'node-3', 'node-4'] as const;
  await net.init({ protocol: 'cheap-paxos', replicas: 5, parameters: { viewTimeoutMs: 1_000 } });
  const operators = [only, second, third].map((name) => `net/operators/${name}.key`);
  const change = async (...args: string[]) => net.submit(only, await net.change(only, operators, ['change', ...args]));

  step(t, 'one main decides alone, and the auxiliaries skip its blocks');
  for (const name of [only, promoted, auxiliary]) net.start(name);
  await net.inEpoch(0, [only]);
  for (let i = 0; i < HISTORY_BLOCKS; i++) await writeAt(net, only);
  await change('param', 'set', 'blockBundlesMax=1000');
  await net.inEpoch(1, [only, promoted, auxiliary]);

  step(t, 'that main removes itself, and exits');
  // Two of the remaining four members run, which is no quorum.
  await net.submit(only, await net.change(only, operators, ['change', 'member', 'remove', only]), '--force');
  const gone = await eventually('the removed member exits', () => net.nodes.get(only)!.ended);
  t.match(gone, { code: 2, stderr: /\[not-a-member\]/ });
  t.match(await eventually(`${promoted} answers`, () => net.status(promoted)), { epoch: 2, gaps: { length: 0 } });
});
