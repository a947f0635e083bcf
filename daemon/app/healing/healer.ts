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
// A damaged state is replaced as a whole. The damage may be in SQLite's own structure, which no write repairs, and a
// peer is usually at another height. Results and the index count as state, because only an execution produces them
// again.
// Outcomes are no part of a snapshot. So snapshots stay small, and a new member signs before it has old outcomes.
//
// Example: a query meets a flipped bit in a balance. The user gets "try again", and the damage is recorded. The node
// sets the state aside, and executes its log again. The next round reads the new state, and ends the record.

import { setTimeout as pause } from 'node:timers/promises';
import type { Lack } from '../../../ledger/application.ts';
import { contiguousFrom } from '../../../protocol/chain/gaps.ts';
import { reasonOf } from '../../../storage/errors.ts';
import type { AppProcess } from '../app-process.ts';
import type { Executor, ExecutorParts } from '../executor.ts';
import type { Ask } from '../peers.ts';
import { recordLack, scrubState } from './scrub.ts';

const ROUND_MS = 1_000;
/** The pause doubles after each round that has failed, and after each search in which no peer had the outcomes. */
const PAUSE_MS_MAX = 60_000;
/** Each peer gets this much time in turn, so a slow one only delays the others. */
const TURN_MS = 5_000;
/** Peers may be restarting, so outcomes count as lost only after this many futile searches. */
const SEARCHES_MIN = 3;

type Parts = Pick<ExecutorParts, 'host' | 'replica' | 'peers' | 'damage' | 'fallback' | 'logger' | 'signal'> & {
  readonly executor: Executor;
  isDiskShort(): Promise<boolean>;
};

const pauseAfter = (failures: number): number => Math.min(ROUND_MS * 2 ** failures, PAUSE_MS_MAX);

export class Healer {
  /** Resolves after the abort. */
  readonly ended: Promise<void>;
  readonly #parts: Parts;
  /** The searches that have brought one process nothing below `end`, and the time of the next search. */
  #futile: { app: AppProcess; end: number; count: number; nextAt: number } | undefined;
  #mayHaveAside = true;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.ended = this.#run();
  }

  async *scrub(): AsyncGenerator<void, boolean> {
    const { executor, damage, host, fallback } = this.#parts;
    const app = executor.process;
    if (app === null) throw new Error('the application does not run');
    yield* scrubState(damage, app, host);
    yield* fallback.scrub();
    return app.has.healing;
  }

  async #run(): Promise<void> {
    const { executor, signal, logger } = this.#parts;
    for (let failures = 0; await pause(pauseAfter(failures), true, { signal }).catch(() => false); ) {
      if (executor.process === null || executor.trouble !== null) continue;
      try {
        await this.#round(executor.process);
        failures = 0;
      } catch (error) {
        failures += 1;
        if (!signal.aborted)
          logger.warn({ error: reasonOf(error) }, "the care of the application's files is postponed");
      }
    }
  }

  async #round(app: AppProcess): Promise<void> {
    const { executor, replica, damage, host, fallback } = this.#parts;
    let lack = await recordLack(damage, app, replica.log.lowest);
    if (lack !== null && (await this.#search(app, lack))) return;
    if (damage.has('state') || (damage.has('outcomes') && !lack?.isDamaged)) {
      this.#mayHaveAside = true;
      for (const pass = this.scrub(); !(await paced(pass.next())).done; );
      lack = await recordLack(damage, app);
      if (executor.process !== app) return;
      await Promise.all([damage.healed('state'), lack?.isDamaged || damage.healed('outcomes')]);
    }
    if (lack === null && this.#mayHaveAside) {
      await host.clearDraft('damaged');
      this.#mayHaveAside = false;
    }
    await fallback.renew(app, executor);
  }

  /** Asks each peer for the lacking outcomes, unless a pause is due. Returns false if they count as lost. */
  async #search(app: AppProcess, { end, isDamaged }: Lack): Promise<boolean> {
    const { isDiskShort, replica, peers, fallback } = this.#parts;
    if (this.#futile?.app !== app || this.#futile.end !== end) this.#futile = { app, end, count: 0, nextAt: 0 };
    const futile = this.#futile;
    if (performance.now() < futile.nextAt) return futile.count < SEARCHES_MIN;
    let wanted: number | undefined = end;
    for (const url of isDamaged || !(await isDiskShort()) ? peers.urls : [])
      if (wanted !== undefined) wanted = await peers.talk(url, TURN_MS, (ask) => this.#fetch(app, ask, wanted));
    futile.nextAt = performance.now() + pauseAfter(futile.count++);
    if (wanted !== end) this.#futile = undefined;
    if (wanted !== end || futile.count < SEARCHES_MIN) return true;
    const canRebuild = isDamaged && (contiguousFrom(replica.log) <= 1 || (await fallback.usable()) !== null);
    if (canRebuild) await app.kill(`state-damaged: no peer has the outcomes just below number ${end}`);
    else await app.fill(replica.log.lowest, null);
    return canRebuild;
  }

  /** Takes batches from one peer while they help. Returns the end of the outcomes that are still lacking. */
  async #fetch(app: AppProcess, ask: Ask, end: number | undefined): Promise<number | undefined> {
    for (const until = performance.now() + TURN_MS; end !== undefined && performance.now() < until; ) {
      const batch = await ask('outcomes', end);
      if (batch === null) break;
      const lack: Lack | null = await paced(app.fill(this.#parts.replica.log.lowest, batch));
      if (lack?.end === end) break;
      end = lack?.end;
    }
    return end;
  }
}

/** Rests after the work for as long as it took, so that blocks keep half of the application's time. */
async function paced<Result>(work: Promise<Result>): Promise<Result> {
  const began = performance.now();
  const result = await work;
  return pause(Math.min(performance.now() - began, ROUND_MS), result);
}
