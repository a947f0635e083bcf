// Checks the control transaction in a bundle before a core receives the bundle. A stranger
// can put thousands of signatures and new keys into one frame, so the order of the checks bounds the cost of an attack:
//   1. The form, the epoch, and whether the named signers are operators. This needs no signature check.
//   2. The operators' signatures. A stranger's transaction fails at the first one.
//   3. The changes (successor.ts), and then the new keys and their signatures.
//
// The result has three values, because a transaction that does not fit this epoch may come from an honest replica in
// another epoch. Only an invalid transaction proves that its sender is faulty.
//
// The verdict keeps junk out of the mempool and the lanes, and grants nothing. A bundle may wait until another epoch
// has begun, so the chain state checks the transaction again when a block holds it (BLK-12).

import type { Crypto } from '../../crypto/provider.ts';
import { SeenSignatures, verifyCached } from '../base/signature-cache.ts';
import type { Height } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { decodeControl, isControl, newKeyFlaw, operatorFlaw } from './control.ts';
import type { EpochDocument } from './document.ts';
import { judgeAuthority, judgeControl } from './successor.ts';

/**
 * `valid`: the bundle has no control transaction, or one that may end this epoch at some height, with valid signatures.
 * `unfit`: this epoch's chain state refuses the transaction at every height, or at the given one, so not every
 * signature was checked. The transaction may be valid in another epoch.
 * `invalid`: no honest replica admits the bundle to its mempool, in any epoch.
 */
export type ControlVerdict = 'valid' | 'unfit' | 'invalid';

/**
 * [EPO-4] [EPO-7] [EPO-8] Returns the verdict on a bundle's control transaction. A stranger's transaction costs at most
 * one signature check, because the operators' signatures are checked first.
 *
 * Never throws, and has no refusal codes: the result is `valid`, `unfit` or `invalid`.
 */
export function controlVerdict(
  { transactions }: Pick<SignedBundle, 'transactions'>,
  crypto: Crypto,
  epoch: EpochDocument,
  height: Height | null = null,
): ControlVerdict {
  const transaction = transactions.find(isControl);
  if (transaction === undefined) return 'valid';
  if (transactions.length > 1) return 'invalid';

  const control = decodeControl(crypto.sha256, transaction);
  if ('refused' in control || judgeAuthority(epoch, control, height) !== null) return 'unfit';

  const caching = withSignatureCache(crypto, epoch);
  if (operatorFlaw(caching, epoch.chainId, control) !== null) return 'invalid';

  if ('refused' in judgeControl(epoch, control, height)) return 'unfit';
  return newKeyFlaw(caching, epoch.chainId, control) === null ? 'valid' : 'invalid';
}

/** More than the signatures of one control transaction: 128 of operators, and 32 joins or 128 rules statements. */
const CACHE_ENTRIES = 512;

const signatureCaches = new WeakMap<EpochDocument, SeenSignatures>();

/**
 * [EPO-4] Returns a Crypto that caches the valid signatures of this epoch's changes and grants. Until such a
 * transaction is decided, anybody can replay it many times, in new bundles or with a new flaw at its end.
 */
export function withSignatureCache(crypto: Crypto, epoch: EpochDocument): Crypto {
  const seen = signatureCaches.get(epoch) ?? new SeenSignatures(CACHE_ENTRIES);
  signatureCaches.set(epoch, seen);
  return { ...crypto, verify: (key, message, signature) => verifyCached(crypto, seen, key, message, signature) };
}

/** True if `controlVerdict` is `valid`, so that a client's bundle is worth passing to the core. Never throws. */
export const isControlValid = (
  bundle: Pick<SignedBundle, 'transactions'>,
  crypto: Crypto,
  epoch: EpochDocument,
): boolean => controlVerdict(bundle, crypto, epoch) === 'valid';
