// One chain with three epochs and a recovery, and ways to falsify its proofs.

import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { type Block, type BlockHeader, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import { type Change, EpochChain, encodeControl } from '../../../protocol/verify/verify.ts';
import type { WireReceipt } from '../../../protocol/wire/client-messages.ts';
import { filled, must, text } from '../wire/fixtures.ts';
import { controlFor, type Draft, EpochWorld, encodeEnd, opened, recovering, sha256 } from './epoch-world.ts';

const abc = ['a', 'b', 'c'];
export const moving = (name: string, address: string | null = 'ws://moved:1'): Change => ({
  change: 'change-address',
  name,
  address,
});
export const move: Draft = { changes: [moving('b')], by: abc };
export const noMsgpack = Uint8Array.of(0xc1);
export const noSignature = filled(1, 64);
export const tag = text('synod-v1:control');

// One history, which no test extends. Block 4 ends epoch 0, block 7 ends epoch 1, and block 8 is the head.
export const world = new EpochWorld(undefined, { parameters: { window: 2, checkpointInterval: 6 } });
export const epoch0 = world.epoch;
export const epoch1 = world.idle(3).end(move);
export const stateAt4 = world.checkpoint();
export const epoch2 = world.idle(2).end({ changes: [moving('c')], by: abc });
world.idle(1);
export const { genesis } = world;
export const link1 = world.links[0]!;
export const link2 = world.links[1]!;
export const entry = (height: number) => world.blocks[height - 1]!;
export const block = (height: number) => entry(height).block;
export const transactionsAt = (height: number) => block(height).bundles[0]!.transactions;
export const ending = transactionsAt(4)[0]!;
export const headAt = (height: number) => ({
  height: asHeight(height),
  hash: block(height).hash,
  epoch: block(height).header.epoch,
});

/** The block at this height with another header. */
export function altered(height: number, changes: Partial<BlockHeader>): Block {
  const header = { ...block(height).header, ...changes };
  const headerBytes = encodeHeader(header);
  return { ...block(height), header, headerBytes, hash: blockHash(sha256, headerBytes) };
}

/** A block of epoch 0 that extends the end of epoch 0. */
export const pastEnd = altered(5, { epoch: epoch0.epoch, memberSetHash: epoch0.hash });
export const certify = (of: Block) => world.certify(of, epoch0);
export const weakened = (certificate: Certificate) => ({ ...certificate, signatures: certificate.signatures.slice(1) });
export const linkOf = (of: Block, control: Bytes, certificate = certify(of)) =>
  encodeEnd(epoch0, { headerBytes: of.headerBytes, certificate, control });

export const prepared2 = world.prepare(block(2), epoch0);
export const recoveryAt = ({ headerBytes: header }: Block, draft: Partial<Draft> = {}) =>
  controlFor(epoch0, {
    changes: recovering(epoch0, header, prepared2),
    by: abc,
    ...draft,
  });
/** Ends epoch 0 at block 2 instead. */
export const recovery = recoveryAt(block(2));
export const recoveryProof = linkOf(block(2), recovery, prepared2);

/** A chain that accepts `recovery` and knows these epoch proofs. */
export function chainOf(...links: Bytes[]): EpochChain {
  const epochs = new EpochChain({ genesis: { ...genesis, recoveries: [opened(recovery).digest] }, crypto: native });
  for (const link of links) must(epochs.add(link));
  return epochs;
}

export const knowing = (...links: Bytes[]) => ({ genesis, crypto: native, epochs: chainOf(...links) });

/** The control transaction with invalid signatures in one of its lists. */
export function forged(transaction: Bytes, list: 'signatures' | 'joins' = 'signatures'): Bytes {
  const control = opened(transaction);
  return encodeControl({ ...control, [list]: control[list].map((each) => ({ ...each, signature: noSignature })) });
}

/** The receipt of the only bundle at this height. */
export function receiptAt(height: number): WireReceipt {
  const { headerBytes, bundles } = block(height);
  const { certificate } = entry(height);
  return {
    digest: bundles[0]!.digest,
    headerBytes,
    links: [],
    certificate,
    firstTransaction: 0,
    transactionCount: 1,
    proof: [],
    inclusion: null,
  };
}
