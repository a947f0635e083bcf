// Builds the inbox of a real replica: the loop's inbox and decoder (daemon/loop/), with the metrics of both.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Core } from '../../protocol/core.ts';
import { type VerifyContext, verifyMessage } from '../../protocol/verify/verify.ts';
import { createFrameDecoder } from '../loop/frame-decoder.ts';
import { type InboxParts, PeerInbox } from '../loop/inbox.ts';
import type { Meter } from '../ports.ts';

export type FrameInbox = PeerInbox<Bytes>;

export interface FrameInboxParts extends Pick<InboxParts<Bytes>, 'shares' | 'now' | 'onRefused'> {
  readonly core: Core;
  readonly verify: VerifyContext;
  readonly meter: Meter;
}

export function createFrameInbox({ core, shares, verify, meter, now, onRefused }: FrameInboxParts): FrameInbox {
  const runVerification: typeof verifyMessage = (signed, context, key) => {
    const started = performance.now();
    const checked = verifyMessage(signed, context, key);
    meter.observe('synod_verify_ms', performance.now() - started, { kind: signed.message.kind });
    return checked;
  };

  const opener = createFrameDecoder({ verify, onRefused, runVerification });
  const dropped = () => meter.count('synod_queue_dropped_total', { queue: 'frames' });
  return new PeerInbox({ core, shares, decoder: opener, now, onRefused, onDropped: dropped });
}
