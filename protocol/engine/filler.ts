// A quarantine ends only above new blocks (REC-4), and on a quiet chain nobody makes any. So a replica in quarantine submits transactions that mean
// nothing, as a client of its own, until there are enough blocks. This file says when, and what they look like.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { domainTag } from '../base/layout.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { Bundle } from '../chain/bundle.ts';
import type { Explanation } from '../explanation.ts';

const tag = domainTag('synod-v1:filler');

/** [REC-13] True if a transaction means nothing. A ledger that follows the chain may ignore it. Anybody may submit one, and it does no harm. */
export const isFiller = (transaction: Bytes): boolean => equalBytes(transaction, tag);

/** A filler that was not ordered in so many blocks is not needed any more. */
const VALID_BLOCKS = 16;

/** [REC-13] At one height one filler: if it is submitted again, it is still the same bundle. Each is alone in its session, so one that is lost holds up no other. */
export const fillerAt = (height: Height, client: Bytes): Bundle => ({
  client,
  session: height + 1,
  sequence: 1,
  validUntil: asHeight(height + VALID_BLOCKS),
  transactions: [tag.slice()],
});

/** The chain is quiet if nobody else's block was decided for so many heartbeats. */
const QUIET_LOOKS = 10;

/** What a replica in quarantine remembers of the chain, to see whether it is quiet. */
export class QuietChain {
  #height = 0;
  /** Since the last block of somebody else, or the last filler. */
  #looks = 0;
  /** A filler is under way, and nothing was decided since. */
  #isOurs = false;

  /**
   * [REC-13] True if the filler of this height is to be submitted now: the replica waits for blocks, and the chain is quiet. To be asked once in a heartbeat.
   * The next filler waits until this one is decided, so there are no more than the bound needs.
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
