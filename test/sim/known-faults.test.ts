// The known faults in the progress of Paxos and Raft, each with a seed that shows it under `--crash-fault-bound`.
// SECURITY.md promises these protocols no bound, so the seeds pass without that option.
// When a fault is repaired, its test fails: delete its line then. If only the seed has changed, look for another one.
// Suite: long, background.

import t from 'tap';
import { simulate } from '../../lab/sim/run.ts';
import type { Protocol } from '../../protocol/base/modes.ts';

t.setTimeout(0);

const LARGE_PACKETS = /^sick-member-is-survived: .* the leader loses large packets/;
const HUNG_DISK = /^sick-member-is-survived: .* the leader has a hung disk/;
const QUIET_CHAIN = /^quiet-node-serves/;

const KNOWN_FAULTS: readonly (readonly [protocol: Protocol, seed: number, failure: RegExp, fault: string])[] = [
  ['basic-paxos', 3, /^nobody-starves/, "one node's users starve those of the other nodes"],
  ['raft', 31, QUIET_CHAIN, 'a node stays without a leader until somebody writes elsewhere'],
  ['multi-paxos', 31, QUIET_CHAIN, 'a node stays without a leader until somebody writes elsewhere'],
  ['fast-paxos', 31, QUIET_CHAIN, 'a node stays without a leader until somebody writes elsewhere'],
  ['raft', 18, LARGE_PACKETS, 'a leader that loses large packets stays'],
  ['multi-paxos', 18, LARGE_PACKETS, 'a leader that loses large packets stays'],
  ['cheap-paxos', 18, LARGE_PACKETS, 'a leader that loses large packets stays'],
  ['fast-paxos', 18, LARGE_PACKETS, 'a leader that loses large packets stays'],
  ['raft', 29, HUNG_DISK, 'a leader with a hung disk stays'],
  ['cheap-paxos', 29, HUNG_DISK, 'a leader with a hung disk stays'],
  ['fast-paxos', 29, HUNG_DISK, 'a leader with a hung disk stays'],
];

for (const [protocol, seed, expected, fault] of KNOWN_FAULTS)
  t.test(`${protocol}: ${fault}`, async (t) => {
    const run = { protocol, seed, n: 3, ms: 1_000, changes: false, realSignatures: null };
    const replay = `npm run sim -- --protocol ${protocol} --seed ${seed} --n 3 --ms 1000 --no-changes`;
    const { failure } = simulate({ ...run, crashFaultBound: true });
    t.match(`${failure?.check}: ${failure?.message}`, expected, `${replay} --crash-fault-bound`);
    t.equal(simulate(run).failure, null, replay);
  });

t.test('on request, the bound is checked for most of the time after the faults', async (t) => {
  const run = { protocol: 'raft', seed: 2, n: 3, ms: 1_000, realSignatures: false, only: [] } as const;
  const { failure, coverage } = simulate({ ...run, crashFaultBound: true });
  t.equal(failure, null);
  t.ok(coverage.checkedMs.wait > coverage.healedMs / 2, JSON.stringify(coverage));
  t.equal(simulate(run).coverage.checkedMs.wait, 0, 'and otherwise never');
});
