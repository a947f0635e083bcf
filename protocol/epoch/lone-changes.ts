// Limits the lone changes: the single-operator changes that a member's operator signs without the operators that the
// policy needs.
//
// The problem. An operator must be able to revoke its stolen replica key at once, so it may end an epoch alone. But
// each epoch adds its proof to every later receipt, permanently. Rules 5 only make an operator wait for one checkpoint
// interval, so one operator can enlarge everybody's proofs without end.
//
// From rules 6 on, these limits replace that wait (EPO-39):
//   - A lone change has at most two entries, which is enough for a key and an address. The format bounds everything
//     else: it has one encoding, no free field, and signatures only of operators and of new keys.
//   - Each member's first single-operator change since the last agreed epoch is always allowed. No other operator can
//     use it up.
//   - A further lone change is allowed only while fewer than 16 epochs have begun since the last agreed one.
//
// So n operators add at most n + 16 small epochs between two agreed ones. The count needs no new field, because the
// epoch document already names the last agreed epoch. Only a change of another kind begins an agreed epoch, and such a
// change needs the policy's signatures.
//
// Example: of four operators, a faulty one changes its address 16 times. Its 17th change needs a quorum. Each of the
// other three can still revoke its key alone, once. After a quorum has changed a parameter, the count starts again.
//
// The limit is a rule of validity, because a refusal at admission would not bind a faulty primary. Verifiers apply the
// same check to old epochs, so the limit needs a new version of the rules.
//
// *Rejected*: any number of single-operator changes, so that an operator can always replace a stolen key alone. Proofs
// without a bound harm every user permanently.
//
// *The price.* A faulty operator can use up the count that all operators share. An operator that has already made a
// single-operator change then needs a quorum to revoke a key. A policy of one signature has no lone changes, and so no
// limit.

import type { Height, Member } from '../base/types.ts';
import type { ControlBody } from './control.ts';
import type { ControlRefusal } from './control-refusal.ts';
import { type EpochDocument, lastAgreedEpoch, signaturesNeeded } from './document.ts';

/** The first rules that limit the number and the size of lone changes. */
export const LONE_LIMITS_RULES = 6;
/**
 * After this many epochs since the last agreed one, only a member's first single-operator change may be a lone change.
 */
export const OWN_EPOCHS_MAX = 16;
/** The most entries in a lone change's list of changes. */
export const LONE_ENTRIES_MAX = 2;

/** Returns the number of epochs that single-operator changes have begun since the last agreed epoch. */
export const countOwnEpochs = (epoch: EpochDocument): number => epoch.epoch - lastAgreedEpoch(epoch).epoch;

/** True if this member has had a single-operator change since the last agreed epoch. */
export const hasOwnChange = (epoch: EpochDocument, { id }: Member): boolean =>
  (epoch.ownChanges?.changedIn[id] ?? 0) > lastAgreedEpoch(epoch).epoch;

/** [EPO-39] True if this member's operator can make no further lone change before the next agreed epoch. */
export const hasReachedLoneLimit = (epoch: EpochDocument, member: Member): boolean =>
  epoch.rules >= LONE_LIMITS_RULES && hasOwnChange(epoch, member) && countOwnEpochs(epoch) >= OWN_EPOCHS_MAX;

/**
 * [EPO-3] [EPO-39] Returns null if the operator of `owner` may make this single-operator change alone, and otherwise a
 * refusal. If `height` is null, the wait of rules 5 is not checked.
 */
export function checkLoneChange(
  epoch: EpochDocument,
  owner: Member,
  { changes }: Pick<ControlBody, 'changes'>,
  height: Height | null,
): ControlRefusal | null {
  const { need } = signaturesNeeded(epoch);
  const refuse = (refused: ControlRefusal['refused'], condition: string): ControlRefusal => ({
    refused,
    field: 'signatures',
    problem: `needs ${need} signatures ${condition}`,
  });

  if (epoch.rules < LONE_LIMITS_RULES) {
    const from = epoch.start.height + epoch.parameters.checkpointInterval;
    const isTooSoon = hasOwnChange(epoch, owner) && height !== null && height < from;
    return isTooSoon ? refuse('control-too-soon', `before height ${from}`) : null;
  }

  if (changes.length > LONE_ENTRIES_MAX)
    return refuse('control-unauthorised', `for more than ${LONE_ENTRIES_MAX} entries`);
  if (hasReachedLoneLimit(epoch, owner))
    return refuse('control-unauthorised', `after ${OWN_EPOCHS_MAX} single-operator changes in a row`);
  return null;
}
