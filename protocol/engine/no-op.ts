// Defines no-ops, and when a replica submits one. daemon/replica/no-op.ts and the simulator do
// the submitting.
//
// Two things happen only through new blocks: a quarantine ends (REC-4), and client sessions
// expire (SES-3). But a quiet chain makes no blocks, and a full session table admits no new client. PBFT has no empty
// blocks, so a replica then acts as an ordinary client.
//
// A no-op's bytes follow from its key, its height and its cause. So a member whose submitting is suspended can sign
// no-ops, and still cannot put any data into the chain that way.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { domainTag } from '../base/layout.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { Bundle } from '../chain/bundle.ts';
import type { EpochDocument } from '../epoch/document.ts';
import type { Explanation } from '../explanation.ts';

const tag = domainTag('synod-v1:noop');

/**
 * [REC-13] True if a transaction means nothing. A ledger that follows the chain may ignore it.
 * Anybody may submit one, and it does no harm.
 */
export const isNoOp = (transaction: Bytes): boolean => equalBytes(transaction, tag);

export const noOpTransaction = (): Bytes => tag.slice();

/**
 * For how many blocks a no-op is valid.
 * A no-op for a full table expires with the next block, so that it needs no entry in it (SES-10).
 * A no-op that moves the chain's time on is the same bundle.
 */
const VALID_BLOCKS = { quarantine: 16, 'full-table': 1, time: 1 } as const;

export type NoOpCause = keyof typeof VALID_BLOCKS;

/**
 * [REC-13] Returns the no-op for this height, always the same bundle.
 * Each no-op has its own session, so a lost one blocks no other.
 */
export const noOpAt = (height: Height, client: Bytes, cause: NoOpCause = 'quarantine'): Bundle => ({
  client,
  session: height + 1,
  sequence: 1,
  validUntil: asHeight(height + VALID_BLOCKS[cause]),
  transactions: [noOpTransaction()],
});

/**
 * [GRANT-11] True if this is a member's no-op for a height up to `head`.
 * Each member has one for each height and cause, with no free content.
 */
export const isMemberNoOp = (bundle: Bundle, document: EpochDocument, head: Height): boolean =>
  bundle.transactions.length === 1 &&
  bundle.transactions.every(isNoOp) &&
  bundle.sequence === 1 &&
  bundle.session <= head + 1 &&
  (hasNoOpLifetime(bundle, 'quarantine') || hasNoOpLifetime(bundle, 'full-table')) &&
  document.members.some(({ publicKey }) => equalBytes(publicKey, bundle.client));

const hasNoOpLifetime = ({ session, validUntil }: Bundle, cause: NoOpCause): boolean =>
  validUntil === session - 1 + VALID_BLOCKS[cause];

/** The chain is quiet if no block from another source was decided for this many heartbeats. */
const QUIET_HEARTBEATS = 10;

/** Detects a quiet chain for a replica in quarantine. */
export class QuietChainDetector {
  #height = 0;
  /** Heartbeats since the last no-op or the last block from another source. */
  #quietHeartbeats = 0;
  /** True if a no-op was submitted and nothing has been decided since. */
  #isNoOpPending = false;

  /**
   * [REC-13] True if a no-op should be submitted now: the replica waits for blocks, and the chain is quiet. Call once
   * per heartbeat. The next no-op waits until this one is decided, so there are no more no-ops than needed.
   */
  pollNoOpDue({ height, waits }: Pick<Explanation, 'height' | 'waits'>): boolean {
    const rise = height - this.#height;
    this.#height = height;

    // If the only new block is this replica's no-op, the chain is still quiet, and the next no-op is due at once.
    if (rise === 0) this.#quietHeartbeats += 1;
    else this.#quietHeartbeats = this.#isNoOpPending && rise === 1 ? QUIET_HEARTBEATS : 0;
    if (rise > 0) this.#isNoOpPending = false;

    if (this.#quietHeartbeats < QUIET_HEARTBEATS) return false;
    const awaitsReadmission = waits.some(({ what }) => what === 'readmission');
    if (!awaitsReadmission) return false;

    this.#quietHeartbeats = 0;
    this.#isNoOpPending = true;
    return true;
  }
}
