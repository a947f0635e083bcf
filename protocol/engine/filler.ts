// A quarantine needs new blocks to end (REC-4), and a quiet chain produces none. So a replica in quarantine acts as a client and submits
// meaningless transactions until there are enough blocks. This file defines their content and timing.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { domainTag } from '../base/layout.ts';
import { asHeight, type Height, type Member } from '../base/types.ts';
import type { Bundle } from '../chain/bundle.ts';
import type { Explanation } from '../explanation.ts';

const tag = domainTag('synod-v1:filler');

/** [REC-13] True if a transaction means nothing. A ledger that follows the chain may ignore it. Anybody may submit one, and it does no harm. */
export const isFiller = (transaction: Bytes): boolean => equalBytes(transaction, tag);

/** A filler expires after this many blocks. */
const VALID_BLOCKS = 16;

/** [REC-13] Returns the filler for this height, always the same bundle. Each filler has its own session, so a lost one blocks no other. */
export const fillerAt = (height: Height, client: Bytes): Bundle => ({
  client,
  session: height + 1,
  sequence: 1,
  validUntil: asHeight(height + VALID_BLOCKS),
  transactions: [tag.slice()],
});

/** [GRANT-6] True if this is a member's filler for a height up to `head`. Each member has one for each height, with no free content. */
export const isMemberFiller = (bundle: Bundle, members: readonly Member[], head: Height): boolean =>
  bundle.transactions.length === 1 &&
  bundle.transactions.every(isFiller) &&
  bundle.sequence === 1 &&
  bundle.session <= head + 1 &&
  bundle.validUntil === bundle.session - 1 + VALID_BLOCKS &&
  members.some(({ publicKey }) => equalBytes(publicKey, bundle.client));

/** The chain is quiet if no block from another source was decided for this many heartbeats. */
const QUIET_LOOKS = 10;

/** Detects a quiet chain for a replica in quarantine. */
export class QuietChain {
  #height = 0;
  /** Heartbeats since the last filler or the last block from another source. */
  #looks = 0;
  /** True if a filler was submitted and nothing has been decided since. */
  #isOurs = false;

  /**
   * [REC-13] True if a filler should be submitted now: the replica waits for blocks, and the chain is quiet. Call once per heartbeat. The
   * next filler waits until this one is decided, so there are no more fillers than needed.
   */
  isDue({ height, waits }: Pick<Explanation, 'height' | 'waits'>): boolean {
    const rise = height - this.#height;
    this.#height = height;
    if (rise === 0) this.#looks += 1;
    else this.#looks = this.#isOurs && rise === 1 ? QUIET_LOOKS : 0;
    if (rise > 0) this.#isOurs = false;
    if (this.#looks < QUIET_LOOKS || !waits.some(({ what }) => what === 'readmission')) return false;
    this.#looks = 0;
    this.#isOurs = true;
    return true;
  }
}
