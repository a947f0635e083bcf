// [CFT-PR-1] Adds a proof to each decided block in crash-fault mode. Paxos and Raft produce no certificates, so the
// proof is this replica's signed statement that a majority has decided the block. It convinces only a client that
// trusts the members.
//
// A core has no key, so daemon/loop/loop.ts passes every Ready through `withBlockProofs` before any other duty. The
// signature needs no write before it, because a decided block never changes. The type `Proven` keeps a block without a
// proof from reaching a client.

import type { Certificate } from '../base/certificate.ts';
import { asView, type Epoch, type Hash, type Height, type ReplicaId } from '../base/types.ts';
import type { LogRecord } from '../chain/log-records.ts';
import type { Decided, Ready } from '../core.ts';
import { encodeCertificate } from '../wire/codec.ts';

export interface BlockSigner {
  readonly self: ReplicaId;
  readonly epoch: Epoch;
  /** 64 bytes over the layout of decidedSigningBytes. */
  readonly sign: (position: { readonly epoch: Epoch; readonly height: Height; readonly hash: Hash }) => Uint8Array;
}

declare const proven: unique symbol;
/** A decided block that may go to clients: it has a certificate, or the certificate of a later block covers it. */
export type Proven = Decided & { readonly [proven]: true };
type ProvenReady = Omit<Ready, 'deliver'> & { readonly deliver: readonly Proven[] };

/** Returns the Ready with proven blocks. PBFT needs no signer: its core delivers the commit certificates. */
export function withBlockProofs(ready: Ready, blockSigner: BlockSigner | undefined): ProvenReady {
  // The cast is safe, because either the core or `attestDecidedBlocks` has given every block its proof.
  return (blockSigner === undefined ? ready : attestDecidedBlocks(ready, blockSigner)) as ProvenReady;
}

/**
 * Returns the Ready with a proof for every decided block:
 * in the deliveries, in the log records, and in the epoch proof.
 */
export function attestDecidedBlocks(ready: Ready, { self, epoch, sign }: BlockSigner): Ready {
  if (ready.deliver.length === 0) return ready;

  const proofs = new Map<Height, Certificate>();
  const deliver = ready.deliver.map((decided): Decided => {
    const { height } = decided.block.header;
    const position = { epoch, height, hash: decided.block.hash };
    const signatures = [{ replica: self, signature: sign(position) }];
    const certificate: Certificate = { phase: 'decided', view: asView(0), ...position, signatures };
    proofs.set(height, certificate);
    return { ...decided, certificate };
  });

  const records = ready.records.map((record): LogRecord => {
    const proof = record.type === 'decided' ? proofs.get(record.height) : undefined;
    return record.type === 'decided' && proof !== undefined
      ? { ...record, certificate: encodeCertificate(proof) }
      : record;
  });

  const { ended } = ready;
  const own = ended === null ? undefined : proofs.get(ended.next.start.height);
  if (ended === null || own === undefined) return { ...ready, deliver, records };
  return { ...ready, deliver, records, ended: { ...ended, proof: { ...ended.proof, certificate: own } } };
}
