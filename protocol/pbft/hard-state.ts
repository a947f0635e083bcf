// The part of a PBFT replica's view that must survive a crash, and its encoding. The record goes to the log whenever
// the replica asks for a view or enters one, and recover.ts reads it. The highest prepared certificate is in the vote
// guard's file instead (keys/guard/guard.ts), and the chain is in the log's `accepted` records.
//
// The record holds the exact bytes of the replica's view-change. After a restart the replica may know later
// certificates, but two different view-changes for one view would be evidence against it.

import type { Bytes } from '../../crypto/bytes.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import { asEpoch, asReplicaId, asView, type Epoch, type ReplicaId, type View } from '../base/types.ts';
import { encodePayload } from '../wire/codec.ts';
import type { ViewChange } from '../wire/replica-messages.ts';
import type { PbftState } from './state.ts';

export interface PbftHardState {
  /** The epoch to which the other fields belong. */
  readonly epoch: Epoch;
  readonly view: View;
  readonly mode: 'active' | 'changing';
  /** The payload of the view-change pledged for `view`. After a restart, exactly these bytes are signed again. */
  readonly viewChange: Bytes | null;
  /** The new-view that opened `view`. It is sent to peers that are behind, and gives the base after a restart. */
  readonly newView: { readonly sender: ReplicaId; readonly payload: Bytes; readonly signature: Bytes } | null;
}

const VERSION = 2;
const SIGNATURE_BYTES = 64;
/** The version, the epoch, the view, the mode, two lengths, and the new-view's sender and signature. */
const FIXED_BYTES = 1 + 8 + 8 + 1 + 4 + 4 + 4 + SIGNATURE_BYTES;

export function encodeHardState(state: PbftHardState): Bytes {
  const viewChange = state.viewChange ?? new Uint8Array(0);
  const newView = state.newView?.payload ?? new Uint8Array(0);

  return new LayoutWriter(FIXED_BYTES + viewChange.length + newView.length)
    .u8(VERSION)
    .u64(state.epoch)
    .u64(state.view)
    .u8(state.mode === 'active' ? 1 : 0)
    .u32(viewChange.length)
    .bytes(viewChange, viewChange.length)
    .u32(newView.length)
    .bytes(newView, newView.length)
    .u32(state.newView?.sender ?? 0)
    .bytes(state.newView?.signature ?? new Uint8Array(SIGNATURE_BYTES), SIGNATURE_BYTES)
    .done();
}

/** Decodes trusted bytes from the log. Returns undefined if another version wrote them. */
export function decodeHardState(bytes: Bytes): PbftHardState | undefined {
  const reader = new LayoutReader(bytes);
  if (reader.u8() !== VERSION) return undefined;

  const epoch = asEpoch(reader.u64());
  const view = asView(reader.u64());
  const mode = reader.u8() === 1 ? 'active' : 'changing';
  const viewChange = reader.bytes(reader.u32());
  const newView = reader.bytes(reader.u32());
  const sender = asReplicaId(reader.u32());
  const signature = reader.bytes(SIGNATURE_BYTES);

  return {
    epoch,
    view,
    mode,
    viewChange: viewChange.length === 0 ? null : viewChange,
    newView: newView.length === 0 ? null : { sender, payload: newView, signature },
  };
}

/** Returns the hard state of the current view. */
export function hardStateOf(s: PbftState): PbftHardState {
  const { number, mode, newView } = s.view;
  const viewChange = mode === 'changing' ? encodePayload(buildViewChange(s)) : null;
  return { epoch: s.epoch, view: number, mode, viewChange, newView };
}

/** [PBFT-VC-2] Returns this replica's request for the current view, with its highest certificates. */
export function buildViewChange(s: PbftState): ViewChange {
  return { kind: 'view-change', epoch: s.epoch, view: s.view.number, commit: s.headCertificate, prepared: s.prepared };
}
