// [REC-35] Stops a member in crash-fault mode whose epoch the operators have ended with a recovery.
//
// The problem. A recovery is for members that seem to be lost, and nobody can freeze those. If two of three hosts
// return with their old folders, they are a majority of the old epoch. They would acknowledge writes that the recovered
// chain never has. So a member that sees the signed recovery freezes its own key (REC-20), and ends.
//
// A freeze cannot be undone, so it needs all of these:
//   - A quorum of the epoch's operators has signed the recovery. `EpochChain` verifies that, whoever has sent it.
//   - The epoch is the latest that the node's epochs file, log and sign-state know. The operator keys of an ended epoch
//     may be retired, and in wrong hands.
//   - The epoch is in crash-fault mode. Under PBFT only the member's own operator can freeze it.
//
// The member does not follow the recovery, because only its operator may accept one (REC-23).
// The callers are the member at its start, its scout (epoch-scout.ts), and a member that catches up as an observer.
//
// Example: node-1 returns in epoch 0, and asks all addresses for later epochs. node-0 answers with a recovery of
// epoch 0. node-1 freezes epoch 0, and exits. Every later start fails too, until `synod recover accept` has run there.

import type { Guard } from '../../keys/guard/guard.ts';
import { FROZEN_VIEW } from '../../keys/guard/sign-state.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain, UnacceptedRecovery } from '../../protocol/verify/epoch-chain.ts';
import type { NodeConfig } from '../config.ts';
import { epochRecoveredError } from './history-error.ts';
import { findOrOpenGuard, membershipIn, type OwnKey } from './node-keys.ts';

interface NodeEpochs {
  readonly config: NodeConfig;
  readonly keys: readonly OwnKey[];
  readonly epochs: EpochChain;
  /** The epoch of the log. It is later than the last of `epochs` if a proof is missing. */
  readonly own: EpochDocument;
}

interface RunningParts {
  /** The guards that the caller has open. */
  readonly openGuards?: readonly (Guard | null)[];
  /** Stops the replica at once. It is called before the freeze. */
  readonly stopVoting?: () => void;
}

/**
 * Freezes the member's key durably and throws, if this recovery must stop the member. Otherwise changes nothing.
 * @throws HistoryError epoch-recovered; GuardError
 */
export async function stopIfEpochRecovered(
  recovery: UnacceptedRecovery | null,
  { config, keys, epochs, own }: NodeEpochs,
  { openGuards = [], stopVoting }: RunningParts = {},
): Promise<void> {
  if (recovery === null) return;
  const { ended, hash } = recovery;
  const { epoch } = ended;
  const membership = membershipIn(ended, config, keys);
  const isLatestKnown = epoch >= Math.max(epochs.last.epoch, own.epoch);
  if (!isLatestKnown || isByzantine(ended.protocol) || 'refused' in membership) return;

  const guard = await findOrOpenGuard(openGuards, membership.key, config, ended);
  try {
    // After a loss of the log, only the sign-state knows of a later epoch.
    if (guard.state.epoch > epoch) return;

    stopVoting?.();
    if (guard.state.epoch < epoch) guard.beginEpoch(epoch);
    await guard.abstain({ view: FROZEN_VIEW, height: asHeight(0) });
  } finally {
    if (!openGuards.includes(guard)) await guard.close();
  }
  throw epochRecoveredError(epoch, hash);
}
