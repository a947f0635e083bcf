// [LOG-22] The check `blocks-are-served`, and the trial before it, in which a member catches up from a truthful liar
// (faults/truthful-liar.ts). Both come after all other trials of the cluster.

import { asHeight } from '../../protocol/base/types.ts';
import { encodePayload, PAYLOAD_BYTES_MAX } from '../../protocol/wire/codec.ts';
import { fail } from '../failure.ts';
import { reshapeIn, SHAPES } from '../faults/truthful-liar.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import { checkReturn } from './promises.ts';

/** More than two segments, so that the liar's answers can join. */
const MISSED_BLOCKS = 140;

/** Fails unless a member returns although a peer reshapes its answers. Clients must keep submitting. */
export function checkTruthfulLiar(cluster: Cluster, healed: readonly number[], random: Random): void {
  // A replica asks its peers in turn, so the first of them gets the most requests.
  const [liar, ...others] = healed;
  if (liar === undefined || others.length === 0) return;
  const shapes = random.chance(0.3) ? SHAPES : [random.pick(SHAPES)];
  cluster.remark(`node-${liar} answers with true blocks: ${shapes.join(', ')}`);
  reshapeIn(cluster, liar, shapes, random);
  checkReturn(cluster, others, random, [MISSED_BLOCKS]);
}

/** Fails unless every running, honest node serves each block that it keeps, with a proof that fits into a frame. */
export function checkServed(cluster: Cluster): void {
  for (const node of cluster.nodes.filter(({ id, isUp }) => isUp && !cluster.byzantine.has(id)))
    for (const height of [...node.disk.decided.keys()].map(asHeight)) {
      const answer = node.answer({ kind: 'fetch-blocks', from: height, to: height });
      const isProved = answer?.kind === 'blocks' && (answer.tail ?? answer.blocks[0])?.certificate;
      if (!isProved || encodePayload(answer).length > PAYLOAD_BYTES_MAX)
        fail('blocks-are-served', `node-${node.id} keeps block ${height}, and cannot serve it with a proof`);
    }
}
