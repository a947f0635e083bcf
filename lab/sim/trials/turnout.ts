// Compares the turnout that replicas report, which is who votes, with the actual votes. `synod why` uses the
// turnout to count how many more members may fail.
//
// The trial checks both errors: a member that votes must not be reported as silent, and a member that withholds its
// votes must be. That member keeps its connections and sends all other messages, so only the missing votes can give it
// away. run.ts runs the trial under PBFT if the network tolerates one more fault.

import type { Explanation } from '../../../protocol/explanation.ts';
import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import { memberIn } from '../membership.ts';
import type { Cluster } from '../world/cluster.ts';
import { sampled } from '../world/timeline.ts';

/** Within this time every replica must know which members vote. */
const KNOWN_MS_MAX = 30_000;

/**
 * First checks that no replica in `healed` is reported as silent. Then the follower `mute` withholds its votes, and all
 * others must report it. They must stop soon after it votes again. Clients must keep submitting.
 */
export function checkTurnout(cluster: Cluster, healed: readonly number[], mute: number): void {
  const explained = () =>
    healed.flatMap((id) => {
      const { core, epoch } = cluster.nodes[id]!;
      const explanation = core?.explain();
      return explanation === undefined ? [] : [{ id, epoch, explanation }];
    });
  const isSilent = ({ peers }: Explanation, member: number | null) =>
    peers.some(({ replica, votes }) => replica === member && votes !== null && votes.silentSince !== null);
  /** Returns the wrong reports. A replica in a view change gets no votes to count (PBFT-VC-6). */
  const silent = (expected: number | null) =>
    explained().flatMap(({ id, epoch, explanation }) =>
      isExcused('changing-view', explanation.phase === 'view-change')
        ? []
        : healed
            .filter((other) => other !== id && isSilent(explanation, memberIn(epoch, other)) !== (other === expected))
            .map((other) => `node-${id} of node-${other}`),
    );
  const expectReports = (expected: number | null, what: string) => {
    const isKnown = sampled(cluster, () => silent(expected).length === 0);
    if (cluster.until(isKnown, KNOWN_MS_MAX)) return;
    const wrong = silent(expected);
    fail('silence-is-known', `${what}, and after ${KNOWN_MS_MAX / 1000} s these reports are still wrong: ${wrong}`);
  };
  expectReports(null, 'all vote');
  const { tamper } = cluster;
  cluster.remark(`node-${mute} withholds its votes`);
  cluster.tamper = (from, to, message) => {
    if (from === mute && (message.kind === 'prepare' || message.kind === 'commit')) return null;
    return tamper === null ? message : tamper(from, to, message);
  };
  try {
    expectReports(mute, `node-${mute} withholds its votes`);
  } finally {
    cluster.tamper = tamper;
  }
  cluster.remark(`node-${mute} votes again`);
  expectReports(null, `node-${mute} votes again`);
}
