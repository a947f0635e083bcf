// Translates a pledge of any protocol into the terms of the vote guard: its position, the digest of its content, and
// the bytes to sign. marks.ts checks the position and the digest, and only guard.ts signs the bytes.
//
// For a prepare or a commit, all three come from the same fields, so the vote cannot be recorded at one position and
// signed for another. Checkpoints work alike. Other pledges are signed over the caller's encoded payload.

import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { voteSigningBytes } from '../../protocol/base/certificate.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type { CheckpointContent, ReplicaPledge } from '../../protocol/wire/replica-messages.ts';
import { assertCheckpointNote, assertNotVoteOrBundle, type FrameSigningBytes } from '../statement.ts';
import { candidateDigest, type PledgePosition, PROMISED } from './marks.ts';

/** The layouts of one chain. */
export interface PledgeLayouts {
  readonly chainId: Hash;
  /** The UTF-8 text of the checkpoint note, its final newline included. */
  readonly checkpointSigningBytes: (position: CheckpointContent) => Bytes;
  readonly frameSigningBytes: FrameSigningBytes;
}

export interface PledgeSigningData {
  readonly position: PledgePosition;
  readonly signingBytes: Bytes;
  /** Distinguishes the pledges of a position at which several may be signed. */
  readonly of?: Bytes;
}

export function signingDataOf(pledge: ReplicaPledge, payload: Bytes, layouts: PledgeLayouts): PledgeSigningData {
  const { chainId, checkpointSigningBytes } = layouts;
  const checkedFrameBytes = (kind: ReplicaPledge['kind']) => {
    const signingBytes = layouts.frameSigningBytes(kind, payload);
    assertNotVoteOrBundle(kind, signingBytes);
    return signingBytes;
  };

  switch (pledge.kind) {
    case 'prepare':
    case 'commit': {
      const { kind, epoch, view, height, hash } = pledge;
      const signingBytes = voteSigningBytes(chainId, { phase: kind, epoch, view, height, hash });
      return { position: { kind, epoch, view, height, digest: hash }, signingBytes };
    }
    case 'checkpoint': {
      const { kind, epoch, height } = pledge;
      const signingBytes = checkpointSigningBytes(pledge);
      assertCheckpointNote(signingBytes);
      return { position: { kind, epoch, height, digest: sha256(signingBytes) }, signingBytes };
    }
    case 'view-change':
    case 'new-view': {
      const { kind, epoch, view } = pledge;
      return {
        position: { kind, epoch, view, digest: sha256(payload), payload },
        signingBytes: checkedFrameBytes(kind),
      };
    }
    case 'vote': {
      const { kind, epoch, term, candidate } = pledge;
      const position = { kind, epoch, view: term, digest: candidateDigest(candidate) } as const;
      return { position, signingBytes: checkedFrameBytes(kind), of: sha256(payload) };
    }
    case 'appended': {
      const { kind, epoch, term } = pledge;
      const position = { kind, epoch, view: term, digest: PROMISED } as const;
      return { position, signingBytes: checkedFrameBytes(kind), of: sha256(payload) };
    }
    case 'promise':
    case 'accepted':
    case 'configured':
    case 'fast-accepted': {
      const { kind, epoch, ballot } = pledge;
      const position = { kind, epoch, view: ballot, digest: PROMISED } as const;
      return { position, signingBytes: checkedFrameBytes(kind), of: sha256(payload) };
    }
  }
}

function sha256(bytes: Bytes): Bytes {
  return native.sha256(bytes);
}
