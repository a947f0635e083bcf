// Proves the outcomes of a block once, for all users who have submitted to it through this node.
//
// A certified page of the log of outcomes holds every hash that the proof of one of its outcomes needs. So the node
// asks the application for the block's pages, and cuts each user's proof from those. This work is a part of ordering:
// it waits in no client's queue, and is bounded by the size of the block.

import type { FreshAnswer } from '../../client/ledger/freshness.ts';
import {
  decodeRangeProof,
  encodeRangeProof,
  frontierIn,
  type LedgerOutcome,
  OWN_PATHS,
  outcomeLeaf,
} from '../../client/ledger/outcome-log.ts';
import { native } from '../../crypto/native.ts';
import { leafProver } from '../../crypto/sparse-tree.ts';
import type { AppService } from './app-service.ts';
import { hex } from './executor.ts';

/** By the transaction's SHA-256 in hex: returns the same file as the query `synod/outcome`, without its epochs. */
type Proofs = Map<string, () => FreshAnswer & { kind: 'outcomes'; outcomes: unknown[] }>;

/** An application that is no `Ledger` might never end its pages. */
const PAGES_MAX = 128;

export class BlockProofs {
  readonly #app: Pick<AppService, 'prove' | 'height'>;
  /** By height. The users of a block all come when it is executed, so nothing is kept afterwards. */
  readonly #making = new Map<number, Promise<Proofs>>();

  constructor(app: Pick<AppService, 'prove' | 'height'>) {
    this.#app = app;
  }

  /** Returns the proofs that this node can make now for a block. Null if the block is not executed. */
  of(height: number): Promise<Proofs> | null {
    if (this.#app.height < height) return null;
    const proofs = this.#making.get(height) ?? this.#make(height).finally(() => this.#making.delete(height));
    this.#making.set(height, proofs);
    return proofs;
  }

  async #make(height: number): Promise<Proofs> {
    const proofs: Proofs = new Map();
    for (let pages = 0, count = 0; pages < PAGES_MAX; pages++) {
      const page = await this.#app.prove({
        path: OWN_PATHS.wholeBlock,
        data: Buffer.from(`${height} ${count}`),
        height,
      });
      const added = page === null || 'refused' in page ? 0 : cut(page, height, proofs);
      if (added === 0) break;
      count += added;
    }
    return proofs;
  }
}

/** Adds the proofs of a page. Returns the number of its outcomes, or 0 if no further page is needed. */
function cut(page: FreshAnswer, height: number, proofs: Proofs): number {
  try {
    const lines = Buffer.from(page.value ?? '', 'hex')
      .toString()
      .split('\n');
    const whole = decodeRangeProof(Buffer.from(page.proof ?? '', 'hex'));
    const { size } = frontierIn(whole.head);
    const leaves = lines.map(outcomeLeaf);
    const prove = leafProver({ sha256: native.sha256, leaves, start: whole.first, size, proof: whole.range });
    for (const [offset, line] of lines.entries()) {
      const outcome: LedgerOutcome = JSON.parse(line);
      const { transaction: data = '' } = outcome;
      if (outcome.height !== height) return 0;
      proofs.set(data, () => {
        const first = whole.first + offset;
        const own = {
          value: hex(Buffer.from(line)),
          proof: hex(encodeRangeProof({ ...whole, first, range: prove(first) })),
        };
        return { outcomes: [outcome], ...page, kind: 'outcomes', path: OWN_PATHS.outcome, data, ...own };
      });
    }
    return whole.first + lines.length < size ? lines.length : 0;
  } catch {
    return 0; // the block has no outcome, or the application has answered something else
  }
}
