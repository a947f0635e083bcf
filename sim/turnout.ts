// Compares the turnout that replicas report with the actual votes (WHY-8). `synod why` uses it to count how many more members may fail.

import { contiguousFrom } from '../protocol/chain/gaps.ts';
import type { Explanation } from '../protocol/explanation.ts';
import type { Cluster } from './cluster.ts';
import { fail } from './failure.ts';
import { memberIn } from './membership.ts';
import { sampled } from './timeline.ts';

/** Within this time every replica must know which members vote. */
const KNOWN_MS_MAX = 30_000;

/**
 * First checks that no replica in `sound` is reported as silent. Then one backup withholds its votes, and all others must report it. They
 * must stop soon after it votes again. Clients must keep submitting.
 */
export function holdTurnout(cluster: Cluster, sound: readonly number[]): void {
  // If logs keep fewer blocks than are decided during a state transfer, a replica goes from one transfer to the next, and cannot vote.
  const isServed = (id: number) =>
    sound.some((other) => other !== id && contiguousFrom(cluster.nodes[other]!.disk) <= cluster.height(id) + 1);
  const explained = () =>
    sound.filter(isServed).flatMap((id) => {
      const { core, epoch } = cluster.nodes[id]!;
      const explanation = core?.explain();
      return explanation === undefined ? [] : [{ id, epoch, explanation }];
    });
  const isSilent = ({ peers }: Explanation, member: number | null) =>
    peers.some(({ replica, votes }) => replica === member && votes !== null && votes.silentSince !== null);
  /** Returns the wrong reports of the replicas that are not in a view change. */
  const silent = (expected: number | null) =>
    explained().flatMap(({ id, epoch, explanation }) =>
      explanation.phase === 'view-change'
        ? []
        : sound
            .filter(isServed)
            .filter((other) => other !== id && isSilent(explanation, memberIn(epoch, other)) !== (other === expected))
            .map((other) => `node-${id} of node-${other}`),
    );
  const hold = (expected: number | null, what: string) => {
    if (
      !cluster.until(
        sampled(cluster, () => silent(expected).length === 0),
        KNOWN_MS_MAX,
      )
    )
      fail(
        'silence-is-known',
        `${what}, and after ${KNOWN_MS_MAX / 1000} s these reports are still wrong: ${silent(expected)}`,
      );
  };
  hold(null, 'all vote');
  const mute = sound.find((id) => id !== cluster.primary);
  if (mute === undefined) return;
  const { tamper } = cluster;
  cluster.remark(`node-${mute} withholds its votes`);
  cluster.tamper = (from, to, message) => {
    if (from === mute && (message.kind === 'prepare' || message.kind === 'commit')) return null;
    return tamper === null ? message : tamper(from, to, message);
  };
  hold(mute, `node-${mute} withholds its votes`);
  cluster.tamper = tamper;
  cluster.remark(`node-${mute} votes again`);
  hold(null, `node-${mute} votes again`);
}
