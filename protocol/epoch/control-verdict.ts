// Checks the control transaction in a bundle, before a core hears of that bundle. A stranger can put thousands of signatures and new keys into one
// frame, so the cheap checks come first, and every check is paid for by the one before it.

import type { Crypto } from '../../crypto/provider.ts';
import { SeenSignatures, verifyOnce } from '../base/seen.ts';
import type { Height } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { decodeControl, isControl, newKeyFlaw, operatorFlaw } from './control.ts';
import type { EpochDocument } from './document.ts';
import { judgeAuthority, judgeControl } from './successor.ts';

/**
 * `sound`: the bundle has no control transaction, or one that may end this epoch at some height, with valid signatures.
 * `unfit`: the ledger of this epoch refuses it at every height, or at the one that was asked about, so not every signature was checked. It may be right in another epoch.
 * `invalid`: no honest replica passes it on, in any epoch.
 */
export type ControlVerdict = 'sound' | 'unfit' | 'invalid';

/**
 * [EPO-4] [EPO-7] [EPO-8] The verdict on a bundle's control transaction. A stranger's costs one signature check at most: operators of this epoch
 * must have signed before anything else in it is looked at.
 */
export function controlVerdict(
  { transactions }: Pick<SignedBundle, 'transactions'>,
  crypto: Crypto,
  epoch: EpochDocument,
  height: Height | null = null,
): ControlVerdict {
  const transaction = transactions.find(isControl);
  if (transaction === undefined) return 'sound';
  if (transactions.length > 1) return 'invalid';
  const control = decodeControl(crypto.sha256, transaction);
  if ('refused' in control || judgeAuthority(epoch, control, height) !== null) return 'unfit';
  const remembering = withMemory(crypto, epoch);
  if (operatorFlaw(remembering, epoch.chainId, control) !== null) return 'invalid';
  if ('refused' in judgeControl(epoch, control, height)) return 'unfit';
  return newKeyFlaw(remembering, epoch.chainId, control) === null ? 'sound' : 'invalid';
}

/** More than the signatures of one control transaction: 128 of operators and 32 of joins. */
const MEMORY_ENTRIES = 512;

const memories = new WeakMap<EpochDocument, SeenSignatures>();

/**
 * [EPO-4] A signature that was found valid in a control transaction of this epoch is not checked again. Until the operators' transaction is decided,
 * anybody who has seen it can send it again and again, each time in a new bundle or with a new flaw at its end.
 */
function withMemory(crypto: Crypto, epoch: EpochDocument): Crypto {
  const seen = memories.get(epoch) ?? new SeenSignatures(MEMORY_ENTRIES);
  memories.set(epoch, seen);
  return { ...crypto, verify: (key, message, signature) => verifyOnce(crypto, seen, key, message, signature) };
}

/** Whether a client's transactions may go to the core. Not if they are unfit: the core of the next epoch may be the one that gets them. */
export const isControlSound = (
  bundle: Pick<SignedBundle, 'transactions'>,
  crypto: Crypto,
  epoch: EpochDocument,
): boolean => controlVerdict(bundle, crypto, epoch) === 'sound';
