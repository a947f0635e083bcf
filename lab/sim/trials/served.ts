// [LOG-22] The check `blocks-are-served`, and the trial before it, in which a member catches up from a truthful liar
// (faults/truthful-liar.ts). Both come after the other trials of run.ts.

import { asHeight } from '../../../protocol/base/types.ts';
import { encodePayload, PAYLOAD_BYTES_MAX } from '../../../protocol/wire/codec.ts';
import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import { reshapeIn, SHAPES } from '../faults/truthful-liar.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import { checkReturn } from './promises.ts';

/** More than two certified runs, so that the liar's answers can join. */
const ABSENCE = { blocks: [140], msMax: 10_000 };

/**
 * Fails unless a member returns although a peer reshapes its answers. Meanwhile that peer is in `faulty`.
 * Clients must keep submitting.
 */
export function checkTruthfulLiar(
  cluster: Cluster,
  healed: readonly number[],
  random: Random,
  faulty: Set<number>,
): void {
  // The liar needs the missed blocks. If the others have pruned them, the liar is the only source.
  const liar = healed.find((id) => cluster.nodes[id]!.disk.retain === Infinity);
  const others = healed.filter((id) => id !== liar);
  if (liar === undefined || others.length === 0) return;
  // If the liar is the only other node with a log, nothing can make up for answers that are slower than the chain.
  const fair = isExcused('only-source', others.length === 1) ? SHAPES.filter((shape) => shape !== 'slow') : SHAPES;
  const shapes = random.chance(0.3) ? fair : [random.pick(fair)];
  cluster.remark(`node-${liar} answers with true blocks: ${shapes.join(', ')}`);

  const { tamper } = cluster;
  const wasFaulty = faulty.has(liar);
  faulty.add(liar);
  reshapeIn(cluster, liar, shapes, random);
  checkReturn(cluster, others, random, ABSENCE);
  cluster.tamper = tamper;
  if (!wasFaulty) faulty.delete(liar);
}

/** [CHP-11] Fails if a running auxiliary serves a checkpoint without having its block. */
function checkAuxiliaries(cluster: Cluster): void {
  for (const node of cluster.nodes.filter(({ core, isAuxiliary }) => core !== null && isAuxiliary)) {
    const answer = node.answer({ kind: 'fetch-checkpoint' });
    if (answer?.kind === 'checkpoint-proof' && !node.disk.decided.has(answer.checkpoint.height))
      fail(
        'blocks-are-served',
        `node-${node.id} serves the checkpoint at ${answer.checkpoint.height} without its block`,
      );
  }
}

/** Fails unless every running, honest node serves each block that it keeps, with a proof that fits into a frame. */
export function checkServed(cluster: Cluster): void {
  checkAuxiliaries(cluster);
  for (const node of cluster.nodes.filter(({ id, isUp }) => isUp && !cluster.byzantine.has(id)))
    for (const height of [...node.disk.decided.keys()].map(asHeight)) {
      const answer = node.answer({ kind: 'fetch-blocks', from: height, to: height });
      const isProved = answer?.kind === 'blocks' && (answer.tail ?? answer.blocks[0])?.certificate;
      if (!isProved || encodePayload(answer).length > PAYLOAD_BYTES_MAX)
        fail('blocks-are-served', `node-${node.id} keeps block ${height}, and cannot serve it with a proof`);
    }
}
