// Finds the transaction at which an application keeps failing, so that operators can sign to skip it.
//
// The problem. A crash, a kill or a hang leaves no message, and an ABCI program gets a whole block in one call.
// A wrong name would cost an innocent user a transaction, so the node does not guess. It has two sound ways:
//   watching   After a failure in a block, the next try is watched. The application's process then writes each
//              transaction that `chain.executing` names to a pipe, before it goes on. The last one is the culprit.
//   searching  If the application names nothing, the node executes prefixes of the block on copies of the state, and
//              bisects. The culprit ends a prefix that fails, and the prefix before the culprit passes.
//
// Invariants:
//   - A search never touches the real state. Each probe has a new copy, so a failure while storing is found too.
//   - No transaction is named if the block fails without any, or if the whole block passes on a copy.
//   - A node searches at most once for each block and epoch, and for as long as it knows no later epoch.
//
// To skip the whole block would cost every user in it a transaction. Trials on the real state would need no copy, but
// could not run ABCI's Commit, where CometBFT's own example panics. A search copies the state about log2(n) times for n
// transactions, and a hang costs `appCallMsMax` in each trial.
// The node never gives up on the block: it tries again every 10 seconds, and so outlasts a fault of its host.
//
// Example: block 42 has 8 transactions, and the program has died in it twice. The prefixes of 0 and 4 transactions
// pass, that of 6 fails, and that of 5 passes. So `synod why` names the sixth.

import type { AppTrouble } from '../../daemon/inspect/why/schema.ts';
import type { OrderedBlock } from '../contract/application.ts';
import { transactionHashHex } from '../contract/skips.ts';
import type { AppError } from '../process/app-process.ts';
import type { AppHost, StartOptions } from '../process/host.ts';

export interface SearchParts {
  readonly host: Pick<AppHost, 'start' | 'copyState' | 'clearDraft'>;
  readonly options: StartOptions;
  blockAt(height: number): Promise<OrderedBlock>;
  /** True if the result is no longer wanted. */
  isCancelled(): boolean;
}

/** The failures of the application in one block, under one epoch. */
export class FailingBlock {
  readonly height: number;
  readonly epoch: number;
  #failures = 1;
  #transaction: string | undefined;

  /** Make this after the first failure. */
  constructor(height: number, epoch: number) {
    this.height = height;
    this.epoch = epoch;
  }

  /** Undefined after only one failure, which may have any cause. */
  get report(): AppTrouble['failing'] {
    return this.#failures > 1 ? { height: this.height, transaction: this.#transaction } : undefined;
  }

  /** Notes a further failure. Returns true if a search is due. */
  recordRepeatedFailure({ executing }: Pick<AppError, 'executing'>): boolean {
    if (executing !== undefined) this.#transaction = executing ?? undefined;
    return ++this.#failures === 2 && executing === undefined;
  }

  /** Throws if the state cannot be copied, or if a copy fails before this block. */
  async bisectForCulprit(parts: SearchParts): Promise<void> {
    const { host, options } = parts;
    const block = await parts.blockAt(this.height);
    const { transactions } = block;
    if (transactions.length === 0) return;

    try {
      await host.clearDraft('probe');
      const empty = await host.start('probe', options);
      await empty.kill();
      if (empty.position.height > 0) throw new Error('the application keeps its state outside its directory');

      // The longest prefix that has passed, and the shortest that has failed. Both begin outside the block.
      let passing = -1;
      let failing = transactions.length + 1;
      while (failing - passing > 1) {
        if (parts.isCancelled()) return;
        const count = passing < 0 ? 0 : (passing + failing) >> 1;
        if (await tryBlockOnStateCopy(truncateBlock(block, count), parts)) passing = count;
        else failing = count;
      }

      const culprit = transactions[passing];
      this.#transaction = culprit && transactionHashHex(culprit);
    } finally {
      await host.clearDraft('probe');
    }
  }
}

const truncateBlock = (block: OrderedBlock, count: number): OrderedBlock => ({
  ...block,
  transactions: block.transactions.slice(0, count),
  submitters: block.submitters.slice(0, count),
  indexes: block.indexes?.slice(0, count),
});

/** True if a new copy of the state executes the block. The copy first gets the earlier blocks that it lacks. */
async function tryBlockOnStateCopy(block: OrderedBlock, { host, options, blockAt }: SearchParts): Promise<boolean> {
  await host.copyState();
  const app = await host.start('probe', options);
  try {
    while (app.position.height + 1 < block.height) await app.executeCompact(await blockAt(app.position.height + 1));
    return (await app.executeCompact(block).catch(() => null)) !== null;
  } finally {
    await app.kill();
  }
}
