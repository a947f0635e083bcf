// Stops a replica that finds a signature of its own key which it does not remember. Either the whole disk was rolled
// back, or a second process has the key. After a rollback the log and the vote guard are old but consistent, so only
// messages from peers can reveal it.
//
// The replica keeps upper bounds on the views and heights that it may have signed. voting.ts compares
// certificates and view-changes with those bounds. The check is no guarantee: a certificate holds only a quorum of the
// signatures, and the replica may vote before it sees one.

import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import type { PbftState } from './state.ts';

/** [REC-9] Throws if a verified certificate holds a vote of this key that the replica does not remember. */
export function assertOwnVoteRemembered(s: PbftState, { view, height, signatures }: Certificate): void {
  if (s.quarantine !== null || view <= s.ownSignatures.givenUp) return;
  if (!signatures.some((by) => by.replica === s.self)) return;
  assertSignatureRemembered(view <= highestRememberedView(s) && height <= s.ownSignatures.height);
}

/** [REC-9] The same check for a verified view-change of this key that a peer has relayed. */
export function assertOwnViewChangeRemembered(s: PbftState, view: number): void {
  if (s.quarantine !== null || view <= s.ownSignatures.givenUp) return;
  assertSignatureRemembered(view <= highestRememberedView(s));
}

const highestRememberedView = (s: PbftState): number => Math.max(s.view.number, s.ownSignatures.view);

/** Stops the replica, because its next signature could contradict a forgotten one. */
function assertSignatureRemembered(isRemembered: boolean): void {
  assert(
    isRemembered,
    'guard-behind: this key signed a vote that the guard does not remember. The disk was rolled back, or a second process has the key',
  );
}
