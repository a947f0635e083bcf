// Gathers the facts for a node's checks (../inspect/why/checks.ts), and shows the failing checks in the metrics and in
// the log. No other code needs a gauge, a log line or an alert rule for a lasting problem.
//
// `assess` is cheap, and runs for each report. `sampleFacts` may read files, and runs once a second, as does `publish`.
// If gathering a fact throws, the check `check-failed` fails, and all other checks go on.
//
// A check is followed for each peer that it concerns, so the restarts of several members do not add up to one alert.
// A check that passes for a moment keeps its age, so that a trouble which comes and goes still raises its alert.
//
// Example: node-3 stops. After 3 s the log says that `member-away` fails. After a minute,
// `synod_check_failing{check="member-away",peer="node-3"}` is 1. Five seconds after node-3 is back, the log says so.

import { errorMessageOf } from '../../storage/errors.ts';
import { assessNode, CHECK_FAILED, holdingMsOf, isStuck, type NodeFacts } from '../inspect/why/checks.ts';
import type { FailingCheck, NodeHealth } from '../inspect/why/node-health.ts';
import type { Logger, Meter } from '../ports.ts';

/** A shorter failure is not logged. Every start has one. */
const LOG_AFTER_MS = 3_000;
/** A check has passed when it has not failed for this long. */
const PASSED_MS = 5_000;

type BaseFacts = Pick<NodeFacts, 'name' | 'members' | 'report'>;
export type FactSource = () => Partial<Omit<NodeFacts, keyof BaseFacts>>;

interface MonitorParts {
  readonly meter: Pick<Meter, 'gauge'>;
  readonly logger: Pick<Logger, 'info' | 'warn' | 'error'>;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/** One check for one peer, or for no peer. */
interface Failure {
  readonly peer: string;
  readonly since: number;
  check: FailingCheck;
  lastAt: number;
  isLogged: boolean;
}

export class HealthMonitor {
  readonly #parts: MonitorParts;
  readonly #sources = new Map<string, FactSource>();
  #sampled: ReturnType<FactSource> = {};
  /** By code and peer. The checks and the members bound their number. */
  readonly #failures = new Map<string, Failure>();
  #stuckSince: number | null = null;

  constructor(parts: MonitorParts) {
    this.#parts = parts;
  }

  /** `subject` completes the sentence "the node cannot check". */
  addSource(subject: string, source: FactSource): void {
    this.#sources.set(subject, source);
  }

  sampleFacts(): void {
    const unknown: string[] = [];
    const facts = [...this.#sources].map(([subject, source]) => {
      try {
        return source();
      } catch (error) {
        if (!this.#sampled.unknown?.includes(subject))
          this.#parts.logger.error({ subject, error: errorMessageOf(error) }, 'a fact cannot be checked');
        unknown.push(subject);
        return {};
      }
    });
    this.#sampled = Object.assign({ unknown }, ...facts);
  }

  /** Returns the node's health, from these facts and the sampled ones. */
  assess(fresh: BaseFacts & ReturnType<FactSource>): NodeHealth {
    const now = this.#parts.now();
    const facts = { ...this.#sampled, ...fresh };
    this.#stuckSince = isStuck(facts) ? (this.#stuckSince ?? now) : null;

    const health = assessNode(facts, now - (this.#stuckSince ?? now));
    const checks = health.checks.map((check) => ({ ...check, isAlerting: this.#recordFailure(check, now) }));
    return { ...health, checks };
  }

  /** Notes that the node could not even make its report. */
  recordBrokenReport(error: unknown): void {
    const texts = { words: `the health check throws: ${errorMessageOf(error)}`, remedy: 'report this bug' };
    const flags = { effect: 'degrades', isOfReplica: false, isAlerting: false } as const;
    this.#recordFailure({ code: CHECK_FAILED, ...texts, peers: [], ...flags }, this.#parts.now());
  }

  /** [WHY-32] Sets the gauge of each check, and logs those that have begun to fail or have passed. */
  publish(): void {
    const { meter, logger, now } = this.#parts;
    for (const [key, failure] of this.#failures) {
      const { code, words, remedy, effect } = failure.check;
      const labels = { check: code, peer: failure.peer };
      const fields = failure.peer === '' ? { check: code } : labels;
      const hasPassed = now() - failure.lastAt >= PASSED_MS;
      meter.gauge('synod_check_failing', Number(!hasPassed && isAlerting(failure)), labels);

      if (hasPassed) {
        this.#failures.delete(key);
        if (failure.isLogged) logger.info(fields, 'a check passes again');
        continue;
      }

      const isWorthLogging = isAlerting(failure) || (effect !== 'warns' && lastedMs(failure) >= LOG_AFTER_MS);
      if (failure.isLogged || !isWorthLogging) continue;
      failure.isLogged = true;
      logger.warn({ ...fields, problem: words, remedy }, 'a check fails');
    }
  }

  /** Returns true if the check has failed for its holding time. */
  #recordFailure(check: FailingCheck, now: number): boolean {
    const failures = (check.peers.length > 0 ? check.peers : ['']).map((peer) => {
      const key = `${check.code} ${peer}`;
      const failure = this.#failures.get(key) ?? { peer, since: now, check, lastAt: now, isLogged: false };
      this.#failures.set(key, failure);
      return Object.assign(failure, { check, lastAt: now });
    });
    return failures.some(isAlerting);
  }
}

const lastedMs = ({ since, lastAt }: Failure): number => lastAt - since;
const isAlerting = (failure: Failure): boolean => lastedMs(failure) >= holdingMsOf(failure.check.code);

/** Returns a function that takes a counter's total about once a second, and returns its growth within `spanMs`. */
export function createGrowthMeter(spanMs: number): (total: number, now: number) => number {
  /** At most one a second, for `spanMs`. */
  let steps: { readonly at: number; readonly by: number }[] = [];
  let last: number | undefined;
  return (total, now) => {
    // A counter of the core restarts with each epoch.
    if (last !== undefined && total !== last) steps.push({ at: now, by: total > last ? total - last : total });
    last = total;
    steps = steps.filter(({ at }) => now - at <= spanMs);
    return steps.reduce((sum, { by }) => sum + by, 0);
  };
}
