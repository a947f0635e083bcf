// Defines fillers (no-op transactions), and when a replica submits one. daemon/replica/filler.ts and the simulator do
// the submitting.
//
// Two things happen only through new blocks: a quarantine (non-voting recovery) ends (REC-4), and client sessions
// expire (SES-3). But a quiet chain makes no blocks, and a full session table admits no new client. PBFT has no empty
// blocks, so a replica then acts as an ordinary client.
//
// A filler's bytes follow from its key, its height and its cause. So a member whose submitting is suspended can sign
// fillers, and still cannot put any data into the chain that way.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { domainTag } from '../base/layout.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { Bundle } from '../chain/bundle.ts';
import type { EpochDocument } from '../epoch/document.ts';
import type { Explanation } from '../explanation.ts';

const tag = domainTag('synod-v1:filler');

/**
 * [REC-13] True if a transaction means nothing. A ledger that follows the chain may ignore it.
 * Anybody may submit one, and it does no harm.
 */
export const isFiller = (transaction: Bytes): boolean => equalBytes(transaction, tag);

export const fillerTransaction = (): Bytes => tag.slice();

/**
 * For how many blocks a filler is valid.
 * A filler for a full table expires with the next block, so that it needs no entry in it (SES-10).
 * A filler that moves the chain's time on is the same bundle.
 */
const VALID_BLOCKS = { quarantine: 16, 'full-table': 1, time: 1 } as const;

export type FillerCause = keyof typeof VALID_BLOCKS;

/**
 * [REC-13] Returns the filler for this height, always the same bundle.
 * Each filler has its own session, so a lost one blocks no other.
 */
export const fillerAt = (height: Height, client: Bytes, cause: FillerCause = 'quarantine'): Bundle => ({
  client,
  session: height + 1,
  sequence: 1,
  validUntil: asHeight(height + VALID_BLOCKS[cause]),
  transactions: [fillerTransaction()],
});

/**
 * [GRANT-11] True if this is a member's filler for a height up to `head`.
 * Each member has one for each height and cause, with no free content.
 */
export const isMemberFiller = (bundle: Bundle, document: EpochDocument, head: Height): boolean =>
  bundle.transactions.length === 1 &&
  bundle.transactions.every(isFiller) &&
  bundle.sequence === 1 &&
  bundle.session <= head + 1 &&
  (isValidFor(bundle, 'quarantine') || isValidFor(bundle, 'full-table')) &&
  document.members.some(({ publicKey }) => equalBytes(publicKey, bundle.client));

const isValidFor = ({ session, validUntil }: Bundle, cause: FillerCause): boolean =>
  validUntil === session - 1 + VALID_BLOCKS[cause];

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
   * [REC-13] True if a filler should be submitted now: the replica waits for blocks, and the chain is quiet. Call once
   * per heartbeat. The next filler waits until this one is decided, so there are no more fillers than needed.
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
