// What replicas say of each other's votes, held against who votes (WHY-8): `synod why` counts from it how many more may fail.

import type { Explanation } from '../protocol/explanation.ts';
import type { Cluster } from './cluster.ts';
import { fail } from './failure.ts';
import { memberIn } from './membership.ts';
import { sampled } from './timeline.ts';

/** After so long each of them has voted often enough, or missed enough, for everybody to know. */
const KNOWN_MS_MAX = 30_000;

/**
 * Clients are busy meanwhile. At first all of `sound` vote, and none of them may be called silent. Then one that does not lead withholds its votes for
 * a while, and all others must say so; and must not any more soon after it votes again.
 */
export function holdTurnout(cluster: Cluster, sound: readonly number[]): void {
  const explained = () =>
    sound.flatMap((id) => {
      const { core, epoch } = cluster.nodes[id]!;
      const explanation = core?.explain();
      return explanation === undefined ? [] : [{ id, epoch, explanation }];
    });
  const isSilent = ({ peers }: Explanation, member: number | null) =>
    peers.some(({ replica, votes }) => replica === member && votes !== null && votes.silentSince !== null);
  /** Who is said to be silent, by those that are at work. */
  const silent = (expected: number | null) =>
    explained().flatMap(({ id, epoch, explanation }) =>
      explanation.phase === 'view-change'
        ? []
        : sound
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
      fail('silence-is-known', `${what}, and after ${KNOWN_MS_MAX / 1000} s it is not so to ${silent(expected)}`);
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
