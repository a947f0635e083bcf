// The inbox of the real loop (loop/inbox.ts), for messages that are passed as objects.

import { PeerInbox } from '../../loop/inbox.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Core } from '../../protocol/core.ts';
import { epochIn } from '../../protocol/verify/verify.ts';
import type { ReplicaMessage, SignedMessage, Verified } from '../../protocol/wire/replica-messages.ts';
import type { SimReplica } from './replica.ts';
import type { Surroundings } from './surroundings.ts';

/** A message, and the node that it came from. */
export interface Heard {
  readonly signed: SignedMessage<ReplicaMessage>;
  readonly from: ReplicaId;
}

export type SimInbox = PeerInbox<Heard>;

interface InboxWorld extends Pick<Surroundings, 'heard' | 'timeline'> {
  readonly check: (signed: SignedMessage<ReplicaMessage>) => Verified<ReplicaMessage> | null;
}

export function simInbox(replica: SimReplica, core: Core, { heard, timeline, check }: InboxWorld): SimInbox {
  return new PeerInbox({
    core,
    opener: {
      epoch: replica.epoch.epoch,
      sizeOf: ({ signed }) => signed.payload.length,
      kindOf: ({ signed }) => signed.message.kind,
      open: ({ frame: { signed } }) => heard(replica, signed) ?? { ofEpoch: epochIn(signed.message) },
      check,
    },
    now: () => timeline.now,
    refused: () => {},
    requested: () => {}, // answered as they come
    dropped: () => {},
  });
}
