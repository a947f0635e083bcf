// A state taken from peers: PBFT-CU-3. Every chunk has been proved against the digest that a quorum signed.

import { equalBytes } from '../../crypto/bytes.ts';
import { adoptState, type CheckpointState } from '../engine/deliver.ts';
import { forgetUndecided, giveUpChain } from './chain.ts';
import type { PbftState } from './state.ts';

/** [PBFT-CU-3] Restarts the chain state, the log and the window from the checkpoint. */
export function installState(s: PbftState, state: CheckpointState): void {
  const { certificate } = state;
  // [PBFT-PP-9] Unless the checkpoint is the last accepted block, this replica cannot tell whether it is on the accepted chain.
  const last = s.chain.at(-1)?.block;
  if (last !== undefined && s.quarantine === null && !equalBytes(last.hash, certificate.hash))
    s.view.contradicted = true;
  giveUpChain(s);
  adoptState(s, state);
  forgetUndecided(s, certificate.height);
  s.decidedAt = s.now;
  s.mayPropose = true;
  s.out.admissions.push(...s.pool.sweep(s.chainState));
}
