// A liar that tells only the truth. It answers requests for blocks with decided blocks and valid certificates, in the
// worst shape that it can find. No signature or hash exposes it, so it tests whether a replica gets enough, and in
// time.
//
//   cut        leaves out certificates: all that a proof can spare, or one more, or all but the last
//   joined     sends no certified block, but a tail, so that two answers in a row have no certificate between them
//   padded     sends all its blocks from the requested one on
//   repeated   sends each answer twice, with the previous answer in between
//   slow       sends one block, just before the request expires
//   spread     sends a few blocks with a tail, and then opens a new connection

import { CERTIFIED_RUN_MAX } from '../../../protocol/chain/provable.ts';
import type { Blocks, CertifiedBlock } from '../../../protocol/wire/replica-messages.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';

export const SHAPES = ['cut', 'joined', 'padded', 'repeated', 'slow', 'spread'] as const;
export type AnswerShape = (typeof SHAPES)[number];

/** Makes this replica answer in one of these shapes from now on. It follows the protocol in everything else. */
export function reshapeIn(cluster: Cluster, liar: number, shapes: readonly AnswerShape[], random: Random): void {
  const { tamper } = cluster;
  const node = cluster.nodes[liar]!;
  let previous: Blocks | undefined;
  cluster.tamper = (from, to, original) => {
    const message = tamper === null ? original : tamper(from, to, original);
    if (from !== liar || message?.kind !== 'blocks' || message.blocks.length === 0) return message;
    const all = node.answer({ kind: 'fetch-blocks', from: message.blocks[0]!.block.header.height, to: node.disk.head });
    if (all?.kind !== 'blocks' || all.tail !== null) return message;
    const later = (ms: number, answer: Blocks) =>
      cluster.after(ms, () => node.core && cluster.inject(liar, to, { ...answer }));
    switch (random.pick(shapes)) {
      case 'cut':
        return {
          ...all,
          blocks: thinned(all.blocks, random.pick([CERTIFIED_RUN_MAX, CERTIFIED_RUN_MAX + 1, Infinity])),
        };
      case 'joined':
        return withTail(all, CERTIFIED_RUN_MAX);
      case 'padded':
        return all;
      case 'repeated':
        for (const again of [previous ?? message, message]) later(1, again);
        previous = message;
        return message;
      case 'slow':
        later(0.9 * node.epoch.parameters.viewTimeoutMs, withTail(all, 1));
        return null;
      case 'spread':
        cluster.after(random.between(1, 50), () => {
          cluster.disconnect(liar, to);
          cluster.connect(liar, to);
        });
        return withTail(all, random.between(1, 8));
    }
  };
}

/** Returns the blocks with as few certificates as certified runs of this length need. */
function thinned(blocks: readonly CertifiedBlock[], length: number): CertifiedBlock[] {
  const end = blocks.slice(0, length).findLastIndex(({ certificate }) => certificate !== null);
  if (end < 0) return [];
  return [...blocks.slice(0, end).map(bare), blocks[end]!, ...thinned(blocks.slice(end + 1), length)];
}

/** Returns at most `count` blocks without their certificates, and the longest tail that proves them. */
function withTail(all: Blocks, count: number): Blocks {
  const certifiedRun = thinned(all.blocks.slice(0, CERTIFIED_RUN_MAX), CERTIFIED_RUN_MAX);
  const certificate = certifiedRun.at(-1)?.certificate;
  if (!certificate) return all;
  // [WIRE-21] A tail needs a header, so a lone block keeps its certificate. Otherwise the answer would be invalid.
  if (certifiedRun.length === 1) return { ...all, blocks: certifiedRun };
  const blocks = certifiedRun.splice(0, Math.min(count, certifiedRun.length - 1)).map(bare);
  return { ...all, blocks, tail: { links: certifiedRun.map(({ block }) => block.headerBytes), certificate } };
}

const bare = ({ block }: CertifiedBlock): CertifiedBlock => ({ block, certificate: null });
