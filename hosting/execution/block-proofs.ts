// Proves the outcomes of a block once, for all users who have submitted to it through this node.
//
// The node asks the application for the block's pages of outcomes, and cuts each user's proof from those
// (client/ledger/outcome-page.ts). This work is a part of ordering: it waits in no client's queue, and is bounded by
// the size of the block.

import { OWN_PATHS } from '../../client/app-forms.ts';
import type { Question } from '../../client/ledger/ask-node.ts';
import { type PageAnswer, type ProofPage, parsePage } from '../../client/ledger/outcome-page.ts';
import type { Refusal } from '../contract/application.ts';

/** The part of app-service.ts that this file needs. */
interface Prover {
  /** The last executed block. */
  readonly height: number;
  queryWithProof(question: Question): Promise<PageAnswer | Refusal | null>;
}

/** One outcome of a certified page. */
export interface PagedOutcome {
  readonly page: ProofPage;
  readonly offset: number;
}

/** By the transaction's SHA-256 in hex. */
type Proofs = Map<string, PagedOutcome>;

/** An application that does not extend the `Ledger` class might never end its pages. */
const PAGES_MAX = 128;

export class BlockProofs {
  readonly #app: Prover;
  /** By height. The users of a block all come when it is executed, so nothing is kept afterwards. */
  readonly #pendingByHeight = new Map<number, Promise<Proofs>>();

  constructor(app: Prover) {
    this.#app = app;
  }

  /** Returns the proofs that this node can make now for a block. Null if the block is not executed. */
  proveBlock(height: number): Promise<Proofs> | null {
    if (this.#app.height < height) return null;
    const proofs =
      this.#pendingByHeight.get(height) ??
      this.#buildProofs(height).finally(() => this.#pendingByHeight.delete(height));
    this.#pendingByHeight.set(height, proofs);
    return proofs;
  }

  async #buildProofs(height: number): Promise<Proofs> {
    const proofs: Proofs = new Map();
    for (let pages = 0, count = 0; pages < PAGES_MAX; pages++) {
      const page = await this.#app.queryWithProof({
        path: OWN_PATHS.wholeBlock,
        data: Buffer.from(`${height} ${count}`),
        height,
      });

      const added = page === null || 'refused' in page ? 0 : addPageProofs(page, height, proofs);
      if (added === 0) break;
      count += added;
    }
    return proofs;
  }
}

/** Adds the proofs of a page. Returns the number of its outcomes, or 0 if no further page is needed. */
function addPageProofs(answer: PageAnswer, height: number, proofs: Proofs): number {
  const page = parsePage(answer);
  if (page === null) return 0;

  for (const [offset, outcome] of page.outcomes.entries()) {
    if (outcome.height !== height) return 0;
    proofs.set(outcome.transaction ?? '', { page, offset });
  }
  return page.endsLog ? 0 : page.outcomes.length;
}
