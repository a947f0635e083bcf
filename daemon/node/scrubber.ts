// [DMG-8] Reads everything that a node has stored, again and again, in the background.
//
// Most data is written once, and is read again only when another copy is lost. Without a scrubber, the copies of a
// block could decay one after the other, and nobody would notice before the last one is needed.
//
// A pass checks the files that a start needs (check-setup.ts), the log, and the application's state. Each of those
// checks records its own findings (daemon/shared/damage-record.ts). A pass is a series of short steps. After each step
// the scrubber rests for so long that it works for only `scrub.percent` of the time. A slow or busy disk makes the
// steps longer, and so the rests too.
//
// The log's segments come last, one at a time, and may take days. The file `scrub-position` has the next height, so a
// restart goes on from there. Every ten minutes the other checks get another turn.
//
// A new kind of file needs a check here, or else a line in docs/reference/node.md that says why it has none.
//
// The scrubber also has the last word on a damaged log: the log is healed when no segment waits for its repair, and a
// check of the engine finds nothing.
// That check begins when the peers have supplied the blocks, and takes half the time.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { removeHardLinks } from '../../storage/damage/preserve-files.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { damagePartNames } from '../inspect/why/damage.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import { type GapOwner, gapsToFill } from './backfill.ts';
import type { NodeContext } from './node-context.ts';

const POLL_MS = 1_000;
/** The first pass begins this long after a start, which has work of its own. A failed pass is repeated after it too. */
const DELAY_MS = 5_000;
/** An engine that has run for this long will not abort at the next start. */
const STABLE_MS = 60_000;
const URGENT_PERCENT = 50;
const SEGMENTS_TURN_MS = 600_000;
/** Shorter rests are added up, because a timer costs more than such a step. */
const REST_MS_MIN = 20;

interface ScrubberParts extends Pick<NodeContext, 'config' | 'healer' | 'damage' | 'metrics' | 'logger'> {
  readonly log: LogStore;
  readonly epochs: GapOwner['epochs'];
  /** The checks of everything but the log. Each yields after a step, and throws if it cannot be completed now. */
  readonly checks: readonly (() => AsyncGenerator<void>)[];
}

export class Scrubber {
  readonly #parts: ScrubberParts;
  readonly #closing = new AbortController();
  readonly #ended: Promise<unknown>;
  readonly #startedAt = performance.now();
  #passedAt = this.#startedAt;
  #dueAt: number;
  /** True if the log is recorded as damaged, and only a pass is missing. */
  #isUrgent = false;
  #hasHardLinks = true;
  /** The height at which the check of the segments goes on. Undefined before the file is read. */
  #position: number | undefined;

  constructor(parts: ScrubberParts) {
    this.#parts = parts;
    this.#dueAt = this.#startedAt + Math.min(DELAY_MS, parts.config.scrub.pauseSeconds * 1000);
    this.#ended = Promise.all([
      removeHardLinks(parts.config.logDir, false).catch(() => undefined), // `#pollDamage` tries again
      this.#repeatUntilClosed(() => this.#pollDamage()),
      this.#repeatUntilClosed(() => this.#runScrubPassIfDue()),
    ]);
  }

  /** The times since damage was last found or healed, and since the last whole pass or the start. */
  get ages(): { readonly damageAgeMs: number; readonly scrubAgeMs: number } {
    const lastAt = Math.max(Number.NEGATIVE_INFINITY, ...this.#parts.damage.all.map(({ at }) => at));
    return { damageAgeMs: hostTime() - lastAt, scrubAgeMs: performance.now() - this.#passedAt };
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#ended;
    await removeHardLinks(this.#parts.config.logDir, true);
  }

  async #repeatUntilClosed(work: () => Promise<void>): Promise<void> {
    const { signal } = this.#closing;
    do await work().catch(this.#logFailure);
    while (await pause(POLL_MS, true, { signal, ref: false }).catch(() => false));
  }

  readonly #logFailure = (error: unknown): void =>
    this.#parts.logger.debug({ error: errorMessageOf(error) }, 'the scrubber will try again');

  async #pollDamage(): Promise<void> {
    const { config, damage, healer, log, metrics } = this.#parts;
    damage.reload();
    for (const part of damagePartNames) metrics.gauge('synod_damaged', Number(damage.has(part)), { part });
    metrics.gauge('synod_damage_age_ms', this.ages.damageAgeMs);
    metrics.gauge('synod_scrub_age_ms', this.ages.scrubAgeMs);

    this.#isUrgent = (await healer.advanceRepair(log, () => gapsToFill(this.#parts))) && damage.has('log');
    if (!this.#hasHardLinks || performance.now() - this.#startedAt < STABLE_MS) return;
    await removeHardLinks(config.logDir, true);
    this.#hasHardLinks = false;
  }

  async #runScrubPassIfDue(): Promise<void> {
    const { config, checks, metrics } = this.#parts;
    if (this.#isUrgent) await this.#runThrottled(this.#checkLog());
    if (performance.now() < this.#dueAt) return;

    let isWhole = true;
    for (const check of [() => this.#checkLog(), ...checks, () => this.#checkSegments()])
      await this.#runThrottled(check()).catch((error) => {
        isWhole = false;
        this.#logFailure(error);
      });

    if (isWhole && this.#position !== 1) return;
    this.#dueAt = performance.now() + (isWhole ? config.scrub.pauseSeconds * 1000 : DELAY_MS);
    if (!isWhole) return;

    this.#passedAt = performance.now();
    metrics.count('synod_scrub_passes_total');
  }

  async *#checkLog(): AsyncGenerator<void> {
    const { healer, log } = this.#parts;
    const { findings } = healer;
    const wasUrgent = this.#isUrgent;
    yield* log.scrubEngine();
    if (wasUrgent && healer.findings === findings && !log.hasDamagedSegments) await healer.finishRepair();
    this.#isUrgent = false;
  }

  /** Checks segments until the last one, or until other checks are due. After the last one, the position is 1. */
  async *#checkSegments(): AsyncGenerator<void> {
    const { config, log } = this.#parts;
    const path = join(config.dataDir, 'scrub-position');
    // A wrong position only changes where one pass begins, so the file needs no checksum and no sync.
    this.#position ??= Number.parseInt(await readFile(path, 'latin1').catch(() => ''), 10) || 1;

    const endsAt = performance.now() + SEGMENTS_TURN_MS;
    do {
      const next: number = (yield* log.scrubSegment(this.#position)) ?? 1;
      if (next !== this.#position) await writeFile(path, `${next}\n`, { mode: 0o600 }).catch(() => undefined);
      this.#position = next;
    } while (this.#position !== 1 && !this.#isUrgent && performance.now() < endsAt);
  }

  /** Runs the steps with their rests. Rejects if the scrubber is closed. */
  async #runThrottled(steps: AsyncGenerator<void>): Promise<void> {
    const { signal } = this.#closing;
    signal.throwIfAborted();
    let began = performance.now();
    for await (const _ of steps) {
      const percent = Math.max(this.#parts.config.scrub.percent, this.#isUrgent ? URGENT_PERCENT : 0);
      const restMs = (performance.now() - began) * (100 / percent - 1);
      if (restMs < REST_MS_MIN) continue;

      await pause(restMs, null, { signal, ref: false });
      began = performance.now();
    }
  }
}
