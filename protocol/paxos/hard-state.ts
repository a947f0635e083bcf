// An acceptor's durable state, and its encoding: Lamport, Paxos Made Simple (2001), section 2.5. The record holds the
// highest promised ballot, and in Cheap Paxos the latest working set. The accepted values are the log's `accepted`
// records.
//
// acceptor.ts writes the record whenever one of the two changes, in the same write as the pledge that announces the
// change. An acceptor that forgot its promise could accept a lower ballot, and two values could then be chosen.

import type { Bytes } from '../../crypto/bytes.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import { asEpoch, asHeight, asReplicaId, asView, type Epoch, type View } from '../base/types.ts';
import type { WorkingSet } from '../wire/replica-messages.ts';

export interface PaxosHardState {
  /** The epoch to which the other fields belong. */
  readonly epoch: Epoch;
  /** The highest ballot promised. */
  readonly promised: View;
  /** Cheap Paxos: the latest working set noted; null: none. */
  readonly working: WorkingSet | null;
}

/** Different from that of every other protocol, so that no protocol reads another one's. */
const VERSION = 0x21;
/** The version, the epoch and the promised ballot. */
const PLAIN_BYTES = 1 + 8 + 8;
/** A working set's ballot and cutoff. One byte for each member follows. */
const WORKING_BYTES = 8 + 8;

export function encodeHardState({ epoch, promised, working }: PaxosHardState): Bytes {
  const size = PLAIN_BYTES + (working === null ? 0 : WORKING_BYTES + working.members.length);
  const writer = new LayoutWriter(size).u8(VERSION).u64(epoch).u64(promised);
  if (working === null) return writer.done();

  writer.u64(working.ballot).u64(working.cutoff);
  for (const member of working.members) writer.u8(member);
  return writer.done();
}

/** Decodes trusted bytes from the log. Returns undefined if a newer version or another protocol wrote them. */
export function decodeHardState(bytes: Bytes): PaxosHardState | undefined {
  if (bytes.length !== PLAIN_BYTES && bytes.length <= PLAIN_BYTES + WORKING_BYTES) return undefined;
  const reader = new LayoutReader(bytes);
  if (reader.u8() !== VERSION) return undefined;

  const epoch = asEpoch(reader.u64());
  const promised = asView(reader.u64());
  if (bytes.length === PLAIN_BYTES) return { epoch, promised, working: null };

  const ballot = asView(reader.u64());
  const cutoff = asHeight(reader.u64());
  const members = Array.from({ length: bytes.length - PLAIN_BYTES - WORKING_BYTES }, () => asReplicaId(reader.u8()));
  return { epoch, promised, working: { ballot, cutoff, members } };
}
