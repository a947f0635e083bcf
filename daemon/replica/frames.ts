// Decodes and verifies the frames from peers, for the loop's inbox (daemon/loop/inbox.ts). The inbox decides which
// frame is next; this file supplies the codec and the cryptography.
//
// The work has two stages. `open` decodes a frame, and `check` verifies its signatures and certificates. In between,
// the inbox asks whether the core still wants the message, so a late vote costs no signature check. A frame of another
// epoch is reported as such, and is no offence.

import type { Bytes } from '../../crypto/bytes.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Core } from '../../protocol/core.ts';
import {
  dependsOnEpoch,
  epochOfFrame,
  openFrame,
  type VerifyContext,
  verifyMessage,
} from '../../protocol/verify/verify.ts';
import { decodeFrame, isRefusal, kindInFrame } from '../../protocol/wire/codec.ts';
import { type InboxParts, type Opener, PeerInbox } from '../loop/inbox.ts';
import type { Meter } from '../ports.ts';

export type FrameInbox = PeerInbox<Bytes>;

export interface FrameInboxParts extends Pick<InboxParts<Bytes>, 'shares' | 'now' | 'refused'> {
  readonly core: Core;
  readonly verify: VerifyContext;
  readonly meter: Meter;
}

export function frameInbox({ core, shares, verify, meter, now, refused }: FrameInboxParts): FrameInbox {
  const opener: Opener<Bytes> = {
    epoch: verify.epoch,
    sizeOf: (frame) => frame.length,
    kindOf: kindInFrame,
    open: ({ from, frame: bytes, key }) => {
      const context = key === undefined ? verify : underKey(verify, from, key);
      const frame = decodeFrame(bytes);
      if (isRefusal(frame)) return { refused: frame.refused, kind: 'frame' };
      const signed = openFrame(frame, context);
      if (!isRefusal(signed)) return signed;
      const epoch = epochOfFrame(frame, context);
      if (epoch === undefined || epoch === verify.epoch) return { refused: signed.refused, kind: frame.kind };
      return { ofEpoch: epoch };
    },
    check: (signed, { from, key }) => {
      const { kind } = signed.message;
      const started = performance.now();
      const checked = verifyMessage(signed, verify, key);
      meter.observe('synod_verify_ms', performance.now() - started, { kind });
      if (!isRefusal(checked)) return checked;
      const isInnocentRelay = from !== signed.sender && dependsOnEpoch(checked);
      if (!isInnocentRelay) refused(from, checked.refused, kind);
      return null;
    },
  };
  const dropped = () => meter.count('synod_queue_dropped_total', { queue: 'frames' });
  return new PeerInbox({ core, shares, opener, now, refused, dropped });
}

/**
 * Returns a context in which the peer already has this key, only to open its frame. The content is verified as usual.
 */
const underKey = (verify: VerifyContext, from: ReplicaId, publicKey: Bytes): VerifyContext => ({
  ...verify,
  members: verify.members.map((member) => (member.id === from ? { ...member, publicKey } : member)),
});
