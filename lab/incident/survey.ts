// The first replay of a segment (load.ts) keeps this: the time of each step, and bounded samples of views, blocks,
// times to commit and troubles for the time axis. A trouble is a time in which the replica's own diagnosis named a
// cause.
//
// A full list of samples is thinned, and keeps the weightiest item of each interval. So a long wait survives among
// thousands of short ones. The survey also estimates how far the replica's clock was from its peers' clocks, so that
// overview.ts can align the recordings.

import { toHex } from '../../crypto/bytes.ts';
import type { Origin } from '../../daemon/inspect/replay/origin.ts';
import type { ReplayedStep } from '../../daemon/inspect/replay/replay.ts';
import type { CauseCode } from '../../daemon/inspect/why/causes.ts';
import {
  diagnose,
  findViewChangeWait,
  isPeerResponsive,
  isStoppedByLowDisks,
} from '../../daemon/inspect/why/diagnosis.ts';
import { vocabularyOfExplanation } from '../../daemon/inspect/why/vocabulary.ts';
import { createFormatter, describeCause } from '../../daemon/inspect/why/words.ts';
import type { BlockMark, TransactionMark, ViewSpan } from '../../daemon/web-ui/model.ts';
import type { Explanation } from '../../protocol/explanation.ts';
import { type ReplayCursor, Unplayable } from './cursor.ts';

export const SAMPLES_MAX = 2048;
/** The most bundles whose time to commit is measured at once. */
const WAITING_MAX = 4096;
/** Between events, a replica is diagnosed this often. */
const LOOK_MS = 50;
/** A peer's time arrives late by the network's delay, and may then wait for the next heartbeat. */
const DELAY_MS = 250;
/** Half of the range of a Date, which leaves room for a clock's correction. */
const TIME_MAX = 4e15;
const blocking: readonly CauseCode[] = [
  'view-change',
  'primary-silent',
  'proposal-missing',
  'proposal-misdated',
  'votes-missing',
  'checkpoint-missing',
  'two-proposals',
  'disk-slow',
];

/** A time in which `why` named a cause. */
export interface Trouble {
  readonly at: number;
  end: number;
  /** `outage`: a replica could not order. `start`: it had not been ready since it started. */
  readonly kind: 'outage' | 'degraded' | 'start';
  /** The cause that lasted longest. The first one is often a symptom, or only a part of the truth. */
  settled: Spell;
  /** The step after which the trouble appeared. */
  readonly step: number;
}

/** A time in which the first cause and its members stayed the same. */
interface Spell {
  readonly key: string;
  readonly at: number;
  ms: number;
  readonly words: string;
}

/** A list in order of insertion. When it is full, it keeps only the heaviest item of each interval of time. */
export class Samples<Item extends { readonly at: number }> {
  items: Item[] = [];
  #intervalMs = 1;
  readonly #weight: (item: Item) => number;

  constructor(weight: (item: Item) => number) {
    this.#weight = weight;
  }

  add(added: Item): void {
    if (this.items.length === SAMPLES_MAX) while (this.#thin() > SAMPLES_MAX / 2) this.#intervalMs *= 2;
    this.items.push(added);
  }

  #thin(): number {
    const best = new Map<number, Item>();
    for (const item of this.items) {
      const interval = Math.floor(item.at / this.#intervalMs);
      const rival = best.get(interval);
      if (rival === undefined || this.#weight(item) > this.#weight(rival)) best.set(interval, item);
    }
    this.items = [...best.values()];
    return best.size;
  }
}

export const reportOf = (explanation: Explanation) => ({ explanation, draining: false, writingMs: 0 });
export const namesOf = ({ document }: Origin): string[] => document.members.map(({ name }) => name);

/** All times are on the replica's own clock. */
export class Survey {
  readonly times: number[] = [];
  /** For each step: true if it only exchanged heartbeats, or only time passed, and no trouble began. */
  readonly quiet: boolean[] = [];
  readonly views = new Samples<ViewSpan>(({ at }) => at);
  readonly blocks = new Samples<BlockMark>(({ transactions }) => transactions);
  readonly troubles = new Samples<Trouble>(({ at, end }) => end - at);
  readonly transactions = new Samples<TransactionMark>(({ tookMs }) => tookMs ?? Infinity);
  /** The moments at which a peer stopped answering. */
  readonly losses = new Samples<{ at: number; peer: number }>(() => 0);
  /** Add this to a time to get the network's time. Set by `finish`. */
  shiftMs = 0;
  threw = '';
  readonly #names: readonly string[];
  readonly #waiting = new Map<string, number>();
  readonly #shifts = new Samples<{ at: number; ms: number }>(() => 0);
  #wallAheadMs: number | null = null;
  #lookedAt = -Infinity;
  #trouble: Trouble | null = null;
  #spell: Spell | null = null;
  #heard: readonly number[] = [];
  #isStarting: boolean;
  readonly #skewMsMin: number;

  constructor(origin: Origin, initial: Explanation) {
    this.#names = namesOf(origin);
    this.#skewMsMin = DELAY_MS + origin.document.parameters.heartbeatMs;
    this.#isStarting = initial.peers.every(({ heardAt }) => heardAt === null);
  }

  /** @throws Unplayable */
  add(step: ReplayedStep, core: ReplayCursor['core']): void {
    const { now, inputs, ready } = step;
    if (!(now >= (this.times.at(-1) ?? 0) && now <= TIME_MAX))
      throw new Unplayable('recording-malformed', 'a step has an impossible time');
    this.threw = step.threw;
    this.#follow(step);
    const isEvent = ready?.events.some(({ type }) => type !== 'prepared') || inputs.some((input) => 'peer' in input);
    if (ready !== null && (isEvent || now - this.#lookedAt >= LOOK_MS)) this.#look(now, core.explain());
    this.times.push(now);
    this.quiet.push(isQuiet(step) && this.#trouble?.step !== this.times.length);
  }

  /** Keeps `shiftMs`, that of the previous segment of this process, unless the clock clearly differs. */
  finish(shiftMs: number): void {
    for (const at of this.#waiting.values()) this.transactions.add({ at, tookMs: null });
    this.#waiting.clear();
    const shifts = this.#shifts.items
      .splice(0)
      .map(({ ms }) => ms)
      .sort((a, b) => a - b);
    const median = shifts[shifts.length >> 1] ?? shiftMs;
    this.shiftMs = Math.abs(median - shiftMs) >= this.#skewMsMin && Math.abs(median) <= TIME_MAX ? median : shiftMs;
  }

  #follow({ now, inputs, ready }: ReplayedStep): void {
    if (ready === null) return;
    const waiting = this.#waiting;
    for (const input of inputs) {
      const message = input.type === 'message' ? input.signed.message : null;
      const sent = message?.kind === 'batch' ? message.bundles : [];
      const bundles = input.type === 'bundle' ? [input.bundle] : sent;
      for (const { digest } of bundles)
        if (waiting.size < WAITING_MAX && !waiting.has(toHex(digest))) waiting.set(toHex(digest), now);
    }
    for (const { block } of ready.deliver) {
      const { height, transactionCount: transactions, proposer } = block.header;
      this.blocks.add({ at: now, height, transactions, proposer });
      for (const { digest } of block.bundles) {
        const at = waiting.get(toHex(digest));
        if (at !== undefined) this.transactions.add({ at, tookMs: now - at });
        waiting.delete(toHex(digest));
      }
    }
    for (const { message } of ready.send) if (message.kind === 'status') this.#wallAheadMs = message.time - now;
  }

  #look(at: number, explanation: Explanation): void {
    this.#lookedAt = at;
    const { clock, mempool, inFlight } = explanation;
    // The remaining bundles were refused, or were decided before they arrived.
    if (mempool.bundles === 0 && inFlight === 0) this.#waiting.clear();
    if (this.#wallAheadMs !== null && typeof clock?.offMs === 'number')
      this.#shifts.add({ at, ms: this.#wallAheadMs - clock.offMs });
    const wait = findViewChangeWait(explanation);
    const primary = wait === undefined ? explanation.primary : null;
    // Between views, this is the view that the replica waits for.
    const view = wait?.what === 'leader' ? explanation.view + 1 : (wait ?? explanation).view;
    const last = this.views.items.at(-1);
    if (last?.view !== view || last.primary !== primary)
      this.views.add({ at, view, primary, ...termOf(view, explanation) });

    const heard = heardBy(explanation);
    for (const peer of this.#heard) if (!heard.includes(peer)) this.losses.add({ at, peer });
    this.#heard = heard;

    const { causes, ready } = diagnose(reportOf(explanation));
    if (ready && wait === undefined) this.#isStarting = false;
    const isBlocked = !ready || causes.some((cause) => blocking.includes(cause.code) || isStoppedByLowDisks(cause));
    const kindOnceStarted = isBlocked ? 'outage' : 'degraded';
    const kind = this.#isStarting ? 'start' : kindOnceStarted;
    if (this.#trouble !== null) this.#trouble.end = at;
    const [cause] = causes;
    if (cause === undefined) {
      this.#trouble = this.#spell = null;
      return;
    }
    const key = `${kind} ${cause.code} ${cause.who}`;
    if (this.#spell?.key !== key)
      this.#spell = { key, at, ms: 0, words: describeCause(cause, createFormatter(explanation, this.#names)) };
    this.#spell.ms = at - this.#spell.at;
    if (this.#trouble?.kind !== kind) {
      this.#trouble = { at, end: at, kind, settled: this.#spell, step: this.times.length + 1 };
      this.troubles.add(this.#trouble);
    }
    if (this.#spell.ms > this.#trouble.settled.ms) this.#trouble.settled = this.#spell;
  }
}

export const heardBy = (explanation: Explanation): number[] =>
  explanation.peers.flatMap((peer) => (isPeerResponsive(explanation, peer) ? peer.replica : []));

function isQuiet({ inputs, ready }: ReplayedStep): boolean {
  return (
    ready !== null &&
    inputs.every(
      (input) => input.type === 'wall' || (input.type === 'message' && input.signed.message.kind === 'status'),
    ) &&
    ready.send.every(({ message }) => message.kind === 'status') &&
    [ready.events, ready.pledges, ready.resend, ready.deliver, ready.refusals].every(({ length }) => length === 0)
  );
}

function termOf(view: number, explanation: Explanation): Pick<ViewSpan, 'term'> {
  const { period, numberOf } = vocabularyOfExplanation(explanation);
  return period === 'term' ? { term: numberOf(view) } : {};
}
