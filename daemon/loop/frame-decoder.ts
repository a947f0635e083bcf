// Decodes and verifies the frames from peers, for the inbox (inbox.ts). The inbox decides which frame is next; this
// file supplies the codec and the cryptography. The daemon and the simulator both use it.
//
// The work has two stages. `decode` decodes a frame, and `verify` verifies its signatures and certificates. In between,
// the inbox asks whether the core still wants the message, so a late vote costs no signature check. A frame of another
// epoch is reported as such, and is no offence.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { SignatureCache } from '../../protocol/base/signature-cache.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { signersOf } from '../../protocol/verify/epoch-chain.ts';
import {
  decodePeerFrame,
  dependsOnEpoch,
  epochOfFrame,
  type VerifyContext,
  type verifyMessage,
} from '../../protocol/verify/verify.ts';
import { decodeFrame, isRefusal, kindInFrame } from '../../protocol/wire/codec.ts';
import type { FrameDecoder, InboxParts } from './inbox.ts';

/** Returns the context in which a member of this epoch verifies frames. `seen` remembers valid signatures. */
export function verifyContextOf(document: EpochDocument, crypto: Crypto, seen?: SignatureCache): VerifyContext {
  return { ...signersOf(document, crypto, seen), parameters: document.parameters, document };
}

export interface FrameDecoderParts extends Pick<InboxParts<Bytes>, 'onRefused'> {
  readonly verify: VerifyContext;
  /** Calls `verifyMessage`. The daemon measures each call, and the simulator shares the results among its replicas. */
  readonly runVerification: typeof verifyMessage;
}

/** Returns the decoder of the frames that arrive in the epoch of `verify`. */
export function createFrameDecoder({ verify, onRefused, runVerification }: FrameDecoderParts): FrameDecoder<Bytes> {
  return {
    epoch: verify.epoch,
    epochHash: verify.document.hash,
    sizeOf: (frame) => frame.length,
    kindOf: kindInFrame,

    decode: ({ from, frame: bytes, key }) => {
      const context = key === undefined ? verify : withPeerKey(verify, from, key);
      const frame = decodeFrame(bytes);
      if (isRefusal(frame)) return { refused: frame.refused, kind: 'frame' };
      const signed = decodePeerFrame(frame, context);
      if (!isRefusal(signed)) return signed;

      const epoch = epochOfFrame(frame, context);
      if (epoch === undefined || epoch === verify.epoch) return { refused: signed.refused, kind: frame.kind };
      return { ofEpoch: epoch };
    },

    verify: (signed, { from, key }) => {
      const checked = runVerification(signed, verify, key);
      if (!isRefusal(checked)) return checked;

      const isInnocentRelay = from !== signed.sender && dependsOnEpoch(checked);
      if (!isInnocentRelay) onRefused(from, checked.refused, signed.message.kind);
      return null;
    },
  };
}

/**
 * Returns a context in which the peer already has this key, only to open its frame. The content is verified as usual.
 */
const withPeerKey = (verify: VerifyContext, from: ReplicaId, publicKey: Bytes): VerifyContext => ({
  ...verify,
  members: verify.members.map((member) => (member.id === from ? { ...member, publicKey } : member)),
});
