// Makes an application's files whole again, while the node runs.
//
// The application checks all that it reads, and the scrubber has it read everything. There are two kinds of damage:
//   state      The application ends. executor.ts replaces the state from the fallback, from the log, or from a peer.
//   outcomes   The application goes on, and has the users of these outcomes try again. This file fetches the rows from
//              the peers, just as it fetches the outcomes that a snapshot has skipped.
//
// Once a second, a round fills in outcomes, renews the fallback, and checks a part that is recorded as damaged.
//
// Invariants:
//   - A record alone replaces nothing: the application must find the damage itself. So a stale record costs one pass.
//   - A part counts as healed only after a whole pass has found nothing, in an application that has caught up.
//   - The state that was set aside is deleted only when the new one is healed and lacks no outcome.
//
// A damaged state is replaced as a whole. The damage may be in SQLite's own structure, which no write heals, and a
// peer is usually at another height. Results and the index count as state, because only an execution produces them
// again.
// Outcomes are no part of a snapshot. So snapshots stay small, and a new member signs before it has old outcomes.
//
// Example: a query meets a flipped bit in a balance. The user gets "try again", and the damage is recorded. The node
// sets the state aside, and executes its log again. The next round reads the new state, and ends the record.

import { setTimeout as pause } from 'node:timers/promises';
import { backoffMs } from '../../../client/net/backoff.ts';
import type { SourceTurn, Transfer } from '../../../daemon/remote/transfer.ts';
import { lowestContiguousHeight } from '../../../protocol/chain/gaps.ts';
import { errorMessageOf } from '../../../storage/errors.ts';
import type { Lack } from '../../contract/application.ts';
import type { AppProcess } from '../../process/app-process.ts';
import type { Executor, ExecutorParts } from '../executor.ts';
import { checkMissingOutcomes, scrubState } from './scrub.ts';

const ROUND_MS = 1_000;
/** The pause doubles after each round that has failed. */
const PAUSE_MS_MAX = 60_000;
const TURN_MS = 5_000;
/** Peers may be restarting, so outcomes count as lost only after this many futile searches. */
const SEARCHES_MIN = 3;

type Parts = Pick<ExecutorParts, 'host' | 'replica' | 'peers' | 'damage' | 'fallback' | 'logger' | 'signal'> & {
  readonly executor: Executor;
  isDiskShort(): Promise<boolean>;
};

interface OutcomeSearch {
  readonly app: AppProcess;
  readonly transfer: Transfer;
  end: number | undefined;
}

const backoffMsAfter = (failures: number): number => backoffMs({ firstMs: ROUND_MS, maxMs: PAUSE_MS_MAX }, failures);

export class AppHealer {
  /** Resolves after the abort. */
  readonly ended: Promise<void>;
  readonly #parts: Parts;
  /** The search of one process for the outcomes below `end`. */
  #search: OutcomeSearch | undefined;
  #mayHaveDamagedCopy = true;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.ended = this.#healUntilStopped();
  }

  async *scrub(): AsyncGenerator<void, boolean> {
    const { executor, damage, host, fallback } = this.#parts;
    const app = executor.process;
    if (app === null) throw new Error('the application does not run');
    yield* scrubState(damage, app, host);
    yield* fallback.scrub();
    return app.has.healing;
  }

  async #healUntilStopped(): Promise<void> {
    const { executor, signal, logger } = this.#parts;
    for (let failures = 0; await pause(backoffMsAfter(failures), true, { signal }).catch(() => false);) {
      if (executor.process === null || executor.trouble !== null) continue;
      try {
        await this.#runHealingRound(executor.process);
        failures = 0;
      } catch (error) {
        failures += 1;
        if (!signal.aborted)
          logger.warn({ error: errorMessageOf(error) }, "the care of the application's files is postponed");
      }
    }
  }

  async #runHealingRound(app: AppProcess): Promise<void> {
    const { executor, replica, damage, host, fallback } = this.#parts;
    let lack = await checkMissingOutcomes(damage, app, replica.log.lowest);
    if (lack !== null && (await this.#fetchMissingOutcomes(app, lack))) return;

    const mayBeHealed = damage.has('state') || (damage.has('outcomes') && !lack?.isDamaged);
    if (mayBeHealed) {
      this.#mayHaveDamagedCopy = true;
      for (const pass = this.scrub(); !(await awaitThenCoolDown(pass.next())).done;);
      lack = await checkMissingOutcomes(damage, app);
      if (executor.process !== app) return;
      await Promise.all([damage.recordHealed('state'), lack?.isDamaged || damage.recordHealed('outcomes')]);
    }

    if (lack === null && this.#mayHaveDamagedCopy) {
      await host.clearDraft('damaged');
      this.#mayHaveDamagedCopy = false;
    }

    await fallback.maybeRenew(app, executor);
  }

  /** Asks each peer for the lacking outcomes, unless a pause is due. Returns false if they count as lost. */
  async #fetchMissingOutcomes(app: AppProcess, { end, isDamaged }: Lack): Promise<boolean> {
    const { isDiskShort, replica, peers, fallback, logger, signal } = this.#parts;
    if (this.#search?.app !== app || this.#search.end !== end) {
      const progress = () => ({ lacksBelow: this.#search?.end });
      const options = { what: 'outcomes', turnMs: TURN_MS, answerMs: TURN_MS, progress, logger, signal };
      this.#search = { app, end, transfer: peers.nodes.createTransfer(options) };
    }

    const search = this.#search;
    const { transfer } = search;
    if (transfer.pauseMs > 0) return transfer.futileRounds < SEARCHES_MIN;

    const hasRoom = isDamaged || !(await isDiskShort());
    let hasAnswer = false;
    await transfer.tryEachSource(async (turn) => {
      const isDone = hasRoom && (await this.#fetchOutcomesFromPeer(search, turn));
      hasAnswer ||= hasRoom && turn.connection.isOpen;
      return isDone;
    });
    if (transfer.futileRounds < SEARCHES_MIN || signal.aborted) return true;

    const canRebuild =
      isDamaged && (lowestContiguousHeight(replica.log) <= 1 || (await fallback.readIfUsable()) !== null);
    if (canRebuild) await app.kill(`state-damaged: no peer has the outcomes just below number ${end}`);
    // A node that is cut off must not tell its users that the outcomes are pruned (FINAL-1).
    else if (hasAnswer) await app.fillOutcomes(replica.log.lowest, null);
    return canRebuild;
  }

  /** Takes batches from one peer while they help. The application checks and stores them. True if none is lacking. */
  async #fetchOutcomesFromPeer(
    search: OutcomeSearch,
    { connection, isTurnOver, recordProgress }: SourceTurn,
  ): Promise<boolean> {
    while (search.end !== undefined && !isTurnOver()) {
      const batch = await connection.askApp('outcomes', search.end);
      if (batch === null) break;

      const lack = await awaitThenCoolDown(search.app.fillOutcomes(this.#parts.replica.log.lowest, batch));
      if (lack?.end === search.end) break;
      recordProgress(Math.abs(search.end - (lack?.end ?? 0)));
      search.end = lack?.end;
    }
    return search.end === undefined;
  }
}

/** Rests after the work for as long as it took, so that blocks keep half of the application's time. */
async function awaitThenCoolDown<Result>(work: Promise<Result>): Promise<Result> {
  const began = performance.now();
  const result = await work;
  return pause(Math.min(performance.now() - began, ROUND_MS), result);
}
