// The critical path of one commit in each protocol on an idle cluster, from signing a bundle to verifying its receipt.
// baselines.ts multiplies these counts by the measured times, which gives the baseline of a commit's latency.
//
// Only steps that must happen one after the other count. For example, all replicas write at the same time, and that
// counts as one write. The counts are written by hand. docs/protocols/playground.md counts the same, and
// test/protocol/crash/figures.test.ts checks it in the simulator.

import { type Protocol, quorumsAmong } from '../../protocol/base/modes.ts';

export interface Path {
  /** Messages, one after the other. */
  readonly hops: number;
  /** Synced writes, one after the other. */
  readonly syncs: number;
  /** `alone`: by one process. `shared`: by several replicas at the same moment. */
  readonly signs: { readonly alone: number; readonly shared: number };
  readonly verifies: { readonly alone: number; readonly shared: number };
}

/** Assumes that the client talks to the leader, if there is one. */
export function pathOf(protocol: Protocol, n: number): Path {
  const { quorum } = quorumsAmong(protocol, n);
  switch (protocol) {
    case 'pbft':
      // Client, primary, prepare, commit, receipt;
      // the client's bundle and the proposal are signed alone, prepare and commit by all at once.
      return {
        hops: 5,
        syncs: 2,
        signs: { alone: 2, shared: 2 },
        // The bundle at the primary, the certificate at the client;
        // bundle and proposal at a backup, prepares and commits but one's own.
        verifies: { alone: 1 + quorum, shared: 2 + (quorum - 2) + (quorum - 1) },
      };
    case 'multi-paxos':
    case 'cheap-paxos':
    case 'fast-paxos':
    case 'raft':
      // Client, accept (append), accepted, receipt; the leader writes while the others do.
      // Two members of three are enough.
      return {
        hops: 4,
        syncs: 1,
        signs: { alone: 3, shared: 1 },
        verifies: { alone: 2 + (quorum - 1), shared: 2 },
      };
    case 'basic-paxos':
      // Adds a prepare, which waits for the proposer's own promise, and a promise.
      return {
        hops: 6,
        syncs: 3,
        signs: { alone: 4, shared: 3 },
        verifies: { alone: 2 + 2 * (quorum - 1), shared: 3 },
      };
  }
}
