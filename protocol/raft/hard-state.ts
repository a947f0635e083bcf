// Raft's "persistent state" without the entries, and its encoding: Ongaro and Ousterhout, In Search of an
// Understandable Consensus Algorithm (2014), figure 2. raft.ts writes the record in the same write as the votes and
// acknowledgements that depend on it. The entries are the log's `accepted` records.
//
// Unlike in the paper, the record includes the end of the log. Truncated entries may remain in the store, and would
// otherwise return after a restart.

import type { Bytes } from '../../crypto/bytes.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import type { Epoch, Height, ReplicaId, View } from '../base/types.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../base/types.ts';

export interface RaftHardState {
  /** The epoch to which the other fields belong. */
  readonly epoch: Epoch;
  readonly term: View;
  /** Null: nobody in this term. */
  readonly votedFor: ReplicaId | null;
  /** The last entry of the log, decided or not. */
  readonly last: Height;
  /** [RAFT-L-5] Entries up to this height might not extend the installed checkpoint; 0 if there are none. */
  readonly unsure: Height;
}

/** Different from that of every other protocol, so that no protocol reads another one's. */
const VERSION = 0x32;
const NOBODY = 0xffff_ffff;
const HARD_STATE_BYTES = 1 + 8 + 8 + 4 + 8 + 8;

export function encodeHardState({ epoch, term, votedFor, last, unsure }: RaftHardState): Bytes {
  return new LayoutWriter(HARD_STATE_BYTES)
    .u8(VERSION)
    .u64(epoch)
    .u64(term)
    .u32(votedFor ?? NOBODY)
    .u64(last)
    .u64(unsure)
    .done();
}

/** Decodes trusted bytes from the log. Returns undefined if a newer version or another protocol wrote them. */
export function decodeHardState(bytes: Bytes): RaftHardState | undefined {
  if (bytes.length !== HARD_STATE_BYTES) return undefined;
  const reader = new LayoutReader(bytes);
  if (reader.u8() !== VERSION) return undefined;

  const epoch = asEpoch(reader.u64());
  const term = asView(reader.u64());
  const votedFor = reader.u32();
  const last = asHeight(reader.u64());
  const unsure = asHeight(reader.u64());
  return { epoch, term, votedFor: votedFor === NOBODY ? null : asReplicaId(votedFor), last, unsure };
}
