// [REC-49] How a recovery names the recovery that it replaces.
//
// A client demands every recovery whose hash it was given. A replacement ends the same epoch as the replaced recovery,
// so no chain has both. The client must therefore see in the replacement which hash it may stop waiting for.
//
// A recovery is never in a block, so its `validUntil` needs only to reach the base. A replacement puts the start of the
// replaced hash there, above every real height. Every verifier accepts such a recovery, but would refuse a new field.
// Six bytes are enough: the operators sign them, and a client compares them only with the few hashes that it was given.

import { asHeight, type Hash, type Height } from '../base/types.ts';
import type { Control } from './control.ts';

const REPLACEMENT_MARK = 2 ** 52;
const PREFIX_BYTES = 6;

/** Returns the `validUntil` of a recovery that replaces the recovery with this hash. */
export const validUntilOfReplacement = (replaced: Hash): Height =>
  asHeight(REPLACEMENT_MARK + replaced.subarray(0, PREFIX_BYTES).reduce((number, byte) => 256 * number + byte, 0));

/** True if this recovery replaces the recovery with this hash. */
export const replacesRecovery = ({ body }: Control, hash: Hash): boolean =>
  body.validUntil === validUntilOfReplacement(hash);
