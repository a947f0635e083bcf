// Submits no-ops (protocol/engine/no-op.ts) as a client does. A chain without users makes no
// blocks, but three things need its height to grow:
//   - A replica in quarantine votes again only when the chain has gone far enough.
//   - A full table of sessions has room again only when sessions expire, and they expire by height.
//   - A bundle or a transaction has expired only when a block has a later time (daemon/gateway/chain-time.ts).
//
// A no-op is a bundle that the member's own key signs, and it is ordered like any other bundle.

import type { Guard } from '../../keys/guard/guard.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { Height } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { type NoOpCause, noOpAt, QuietChainDetector } from '../../protocol/engine/no-op.ts';
import { decodeBundle, encodeBundlePayload, isRefusal } from '../../protocol/wire/codec.ts';
import type { ReplicaPort } from '../ports.ts';
import type { Replica } from './replica.ts';

/** Submits no-ops whenever they are needed, until this replica's epoch ends, or the process is stopping. */
export function submitNoOps(replica: Replica, signer: Guard, stopping: AbortSignal): void {
  const { core, crypto } = replica.view;
  const quietChain = new QuietChainDetector();
  let inQuarantine = signer.state.quarantined;

  const submitNoOp = (height: Height, cause: NoOpCause) =>
    replica.submit(noOpBundle({ crypto, document: replica.document }, signer, height, cause));
  // [SES-11] While the session table is full, no-ops make the blocks that let sessions expire.
  const expireSessions = () => {
    if (core.noOpHeight !== null) submitNoOp(core.noOpHeight, 'full-table');
  };

  const maybeSubmitNoOps = () => {
    expireSessions();
    if (!inQuarantine) return;
    const explanation = core.explain();
    inQuarantine = explanation.phase === 'quarantine';
    if (quietChain.pollNoOpDue(explanation)) submitNoOp(explanation.height, 'quarantine'); // REC-13
  };

  const stop = () => {
    clearInterval(timer);
    stopping.removeEventListener('abort', stop);
    unsubscribe();
  };

  // Outside a quarantine each decision causes a check, so the timer only covers the start and a refused no-op.
  const { heartbeatMs, viewTimeoutMs } = replica.document.parameters;
  const timer = setInterval(maybeSubmitNoOps, inQuarantine ? heartbeatMs : viewTimeoutMs);
  const unsubscribe = replica.subscribe({ onDecided: expireSessions, onEpochEnded: stop, onFatalError: stop });
  stopping.addEventListener('abort', stop);
  if (stopping.aborted) stop();
}

/** Returns this member's no-op for a height, signed. */
export function noOpBundle(
  { crypto, document }: Pick<ReplicaPort, 'crypto' | 'document'>,
  signer: Guard,
  height: Height,
  cause: NoOpCause,
): SignedBundle {
  const payload = encodeBundlePayload(noOpAt(height, signer.publicKey, cause));
  const signature = signer.signNoOp(height, cause);
  const bundle = decodeBundle({ payload, signature }, { sha256: crypto.sha256, parameters: document.parameters });
  assert(!isRefusal(bundle), 'a no-op fits into every limit');
  return bundle;
}
