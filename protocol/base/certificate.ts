// Votes and certificates. A vote is a signature over a fixed layout: chain id, epoch, phase, view, height and block
// hash. A certificate is a quorum of signatures over the same layout. The layout names no signer and needs no decoder,
// so a program in any language can check a certificate with docs/reference/wire.md.
//
// The names are PBFT's (Castro and Liskov 1999, sections 4.2 and 4.4). A quorum of prepares is a prepared certificate.
// A quorum of commits is a commit certificate, which proves that the block is decided.
// protocol/verify/verify-certificate.ts checks both.

import type { Bytes } from '../../crypto/bytes.ts';
import { domainTag, LayoutWriter, pooledBytes } from './layout.ts';
import { asView, type Epoch, type Hash, type Height, type ReplicaId, type View } from './types.ts';

export type VotePhase = 'prepare' | 'commit';
/**
 * The phase of a certificate. 'decided' is not a vote, but one trusted replica's statement that a majority decided the
 * block (CFT-PR-1). It has its own phase byte, so it cannot be confused with a vote.
 */
export type ProofPhase = VotePhase | 'decided';

/** The subject of a vote. Two hashes for one (epoch, view, height, phase) under one key prove guilt. */
export interface VotePosition {
  readonly phase: ProofPhase;
  readonly epoch: Epoch;
  readonly view: View;
  readonly height: Height;
  readonly hash: Hash;
}

export interface SignatureOf {
  readonly replica: ReplicaId;
  /** 64 bytes. */
  readonly signature: Bytes;
}

/** At least a quorum of signatures over one position, by strictly rising replica. */
export interface Certificate extends VotePosition {
  readonly signatures: readonly SignatureOf[];
}

const voteTag = domainTag('synod-v1:vote');
const phaseByte: Record<ProofPhase, number> = { prepare: 1, commit: 2, decided: 3 };

/** Returns the 105 bytes that are signed for a prepare, a commit or a proposal (the primary's prepare). */
export function voteSigningBytes(chainId: Hash, vote: VotePosition): Bytes {
  return new LayoutWriter(16 + 32 + 8 + 1 + 8 + 8 + 32, pooledBytes)
    .bytes(voteTag, 16)
    .bytes(chainId, 32)
    .u64(vote.epoch)
    .u8(phaseByte[vote.phase])
    .u64(vote.view)
    .u64(vote.height)
    .bytes(vote.hash, 32)
    .done();
}

/**
 * [CFT-PR-1] Returns the bytes that a replica signs to state that a block is decided.
 * The view is 0, because the ballot does not matter.
 */
export function decidedSigningBytes(chainId: Hash, position: Pick<VotePosition, 'epoch' | 'height' | 'hash'>): Bytes {
  return voteSigningBytes(chainId, { ...position, phase: 'decided', view: asView(0) });
}

/** True if `a` is later by view, then height. A new view starts from the latest certificate (PBFT-NV-2). */
export function isLater(a: VotePosition, b: VotePosition): boolean {
  return a.view !== b.view ? a.view > b.view : a.height > b.height;
}
