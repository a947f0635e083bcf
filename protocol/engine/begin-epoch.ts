// Finds the epoch in which a replica starts, and decides which waiting bundles may follow
// into a new epoch. The daemon and the simulator call it before they create a core.
//
// One write stores an epoch's last decision together with the state and the document of the next epoch. So the log's
// last checkpoint always names the current epoch, and an epoch begins from the same state with or without a crash
// (ADR 10).

import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { isByzantine, type Protocol } from '../base/modes.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Genesis } from '../chain/genesis.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import { type EpochDocument, genesisEpoch } from '../epoch/document.ts';
import { verifyBundle } from '../verify/verify-message.ts';
import { epochInLogChunk } from './chain-state.ts';

/** [EPO-12] Returns the epoch that continues the log. */
export function epochOfLog(sha256: Sha256, genesis: Genesis, log: RecoveredLog | null): EpochDocument {
  const chunk = log?.checkpoint?.chunks.get(0);
  return (chunk === undefined ? null : epochInLogChunk(sha256, chunk)) ?? genesisEpoch(sha256, genesis);
}

/** The transition from one epoch to the next. */
export interface EpochTransition {
  readonly from: Protocol;
  readonly to: EpochDocument;
  readonly crypto: Crypto;
}

/**
 * [CFT-W-2] True if a bundle may be offered to the next epoch's mempool, which checks that epoch's rules itself.
 * On a switch to Byzantine mode, checks the signatures that crash-fault mode skipped.
 */
export function survivesEpochChange(bundle: SignedBundle, { from, to, crypto }: EpochTransition): boolean {
  return isByzantine(from) || !isByzantine(to.protocol) || verifyBundle(bundle, { crypto, chainId: to.chainId });
}
