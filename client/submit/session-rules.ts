// The rules of sessions for a sender of bundles. The SDK and the HTTP API's submitter both follow them.
// A session is a numbered series of one key's bundles, by which replicas keep the order and refuse repeats.
// Replicas enforce the limits (protocol/engine/client-sessions.ts). A sender stays a little inside them, because a
// replica may be a few blocks behind the sender.

import type { Parameters } from '../../protocol/chain/genesis.ts';
import { validBlocksMax } from '../../protocol/engine/client-sessions.ts';

/** The share of the earned validity that a sender uses. */
const EARNED_SHARE = 7 / 8;

/**
 * [SES-2] Returns for how many blocks the bundle with this sequence is valid.
 * That is less than the session has earned, so that a replica that is a little behind accepts the bundle too.
 */
export const bundleValidityBlocks = (sequence: number, wanted: number, parameters: Parameters): number =>
  Math.min(wanted, Math.floor(EARNED_SHARE * validBlocksMax(sequence, parameters)));

/**
 * Returns true if an idle session should be replaced: its last bundle has less than half of its validity left.
 * Replicas forget a session when that validity ends (SES-3).
 */
export const isSessionNearExpiry = (blocksLeft: number, validBlocks: number): boolean => blocksLeft < validBlocks >> 1;

const NO_ROOM = ['mempool-full', 'disk-low', 'client-quota', 'sessions-full'] as const;
export type NoRoom = (typeof NO_ROOM)[number];

/** Returns true if the replica refused a bundle for lack of room. The sender may try the same sequence again later. */
export const isCapacityRefusal = (code: string): code is NoRoom => NO_ROOM.some((each) => each === code);

/**
 * True if the grants forbid the bundle.
 * Only a replica that has reached the height of signing knows the client's grant.
 */
export const isGrantRefusal = (code: string) => code === 'not-granted' || code === 'grant-refused';
