// [FINAL-1] Decides whether a refusal is final, for the HTTP API and the client API.
//
// Some refusals tell a caller to stop: "pruned", "not granted", "too large". Each follows from a part of this node's
// state, which is the refusal's *basis*. At a node that is new, restored, behind or cut off, that part may still change
// without any action of the caller. The node then gives an error that invites a retry.
//
//   basis        Examples                       It may still change while
//   chain        grants, size limits            the node is behind or cut off
//   application  `admit`, queries, outcomes     the same, or the application is down or lags behind the others
//   tokens       an unknown token               a restored node waits for the import of its tokens
//   heights      missing blocks                 the node fetches one of those blocks (node/backfill.ts)
//
// A refusal without a basis, such as that of malformed JSON, is always final.
// A ready node may still lack the blocks of the last moment. Only a question to a quorum could rule that out, and a
// refused request must cause no traffic.
//
// Example: an observer with a new disk takes the checkpoint at 1,152, and its ledger asks for block 1,140. The ledger
// gets 503 until the block has arrived. A reader of block 5 gets 503 too, and 410 after no other node has had it.

import { type Extent, type Gap, gapsWithout } from '../../protocol/chain/gaps.ts';
import { diagnose, findNotReadyCause } from '../inspect/why/diagnosis.ts';
import type { Report } from '../inspect/why/schema.ts';

export type RefusalBasis = 'chain' | 'application' | 'tokens' | Gap;

/** The causes for which the chain may have blocks that this node does not know. */
const CHAIN_CAUSES = ['no-quorum', 'observer-cut-off', 'catching-up', 'behind', 'block-missing'] as const;

/** The codes of the errors that replace a refusal which is not final. */
export const provisionalCodes = [...CHAIN_CAUSES, 'app-unavailable', 'damaged'] as const;
type ProvisionalCode = (typeof provisionalCodes)[number];

/** The gaps that no other node has been able to fill. The backfill writes this. */
export interface UnavailableBlocks {
  gaps: readonly Gap[];
}

interface FinalityParts {
  readonly log: Extent;
  readonly unavailableBlocks: Readonly<UnavailableBlocks>;
  readonly report: () => Report;
}

export class RefusalFinality {
  readonly #parts: FinalityParts;

  constructor(parts: FinalityParts) {
    this.#parts = parts;
  }

  /** Returns why a refusal with this basis may not last. Null if the refusal is final. */
  reasonToRetry(basis: RefusalBasis): ProvisionalCode | null {
    if (typeof basis === 'object') {
      // The blocks may have arrived since the caller looked for them.
      const { lowest, gaps } = this.#parts.log;
      const haveArrived = basis.from >= lowest && !overlaps(gaps, basis);
      return haveArrived || this.isFetchingBlocks(basis) ? 'catching-up' : null;
    }

    const report = this.#parts.report();
    if (basis === 'tokens')
      return report.damage?.some(({ part, isHealed }) => part === 'tokens' && !isHealed) ? 'damaged' : null;

    const { causes } = diagnose(report);
    const chainCause = CHAIN_CAUSES.find((code) => causes.some((cause) => cause.code === code));
    if (chainCause !== undefined) return chainCause;

    // An observer that waits for its own grant gets no block, and the next block may admit its users too.
    if (report.isReadRefused) return 'observer-cut-off';

    // The diagnosis ignores a short catch-up, but one missing block may hold the caller's grant.
    const { catchUp, height, highestSeen } = report.explanation;
    if (catchUp !== null && highestSeen > height) return 'catching-up';

    const appCauses = causes.filter(({ code }) => code === 'application' || code === 'app-slow');
    return basis === 'application' && findNotReadyCause(appCauses, report) ? 'app-unavailable' : null;
  }

  /** True if the log lacks a block of these heights, and may still get it. */
  isFetchingBlocks(heights: Gap): boolean {
    const { log, unavailableBlocks } = this.#parts;
    return overlaps(unavailableBlocks.gaps.reduce(gapsWithout, log.gaps), heights);
  }
}

const overlaps = (gaps: readonly Gap[], { from, to }: Gap): boolean =>
  gaps.some((gap) => gap.from <= to && from <= gap.to);
