// The second pass of the incident viewer: returns the state of all recorded replicas after any one step. viewer.tsx
// calls it whenever the user moves.
//
// The steps of all tracks are ordered by time, then by track. That order is total, so a step forward and a step back
// return to the same position. Times come from different clocks, so a message may seem to arrive just before it was
// sent.
//
// A core cannot run backwards, and keeping every state would take too much memory. So the player holds one core for
// each member, and the descriptions (frames) of up to 64 recent steps. It reaches a step in the cheapest of three ways:
//   1. The frame is still there.
//   2. The core is before the step, and no bookmark is nearer: replay forward.
//   3. Otherwise, restore the last bookmark before the step (load.ts), and replay from there.
//
// The headline is computed as in `synod why`, from the replicas whose recordings cover the moment. It uses a little
// hindsight, because replicas notice a stopped peer one after another. The frames themselves are never adjusted.
//
// Example: the user is at step 5,000 of node-1, and goes back one step. That frame is kept. A jump to step 900 restores
// the bookmark at step 700, and replays 200 steps. Every other member is brought to its last step up to that time.

import { formatStepName, type ReplayedStep } from '../../daemon/inspect/replay/replay.ts';
import { type Description, describeEffects, describeInput } from '../../daemon/inspect/replay/words.ts';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { assessHealth } from '../../daemon/inspect/why/health.ts';
import { createFormatter, replicaHeadline } from '../../daemon/inspect/why/words.ts';
import { type HealthStatus, type SeatView, toHealthStatus } from '../../daemon/web-ui/model.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { Explanation, HeightExplanation } from '../../protocol/explanation.ts';
import { openSegment, ReplayCursor, Unplayable } from './cursor.ts';
import { isSameProcess, type LoadProgress, type Track } from './load.ts';
import { heardBy, namesOf, reportOf } from './survey.ts';

/** The frames that are kept for each member, so that a step back seldom needs a replay. */
const FRAMES_MAX = 64;
/** The most inputs, effects and messages that a frame describes. */
const LINES_MAX = 12;
/** A running replica notices a silent peer after 2 T, and a busy one later. */
const NOTICE_TIMEOUTS = 3;

/** A track's index, and a step in it, from 1. */
export interface TrackPosition {
  readonly track: number;
  readonly step: number;
}

/** One step of a replica, and its state afterwards. */
export interface IncidentFrame {
  /** As in `synod node replay`: `17.204`. */
  readonly name: string;
  readonly inputs: readonly string[];
  readonly effects: readonly string[];
  readonly received: readonly { readonly from: number; readonly kind: string }[];
  readonly explanation: Explanation;
  /** The votes for the next height. */
  readonly next: HeightExplanation;
  readonly why: string;
}

export interface Moment {
  readonly position: TrackPosition;
  readonly at: number;
  /** The replica that takes this step. */
  readonly member: string;
  readonly frame: IncidentFrame;
  /** The members of that replica's epoch. */
  readonly seats: readonly SeatView[];
  /** By name, for the members whose recordings cover this moment. */
  readonly frames: ReadonlyMap<string, IncidentFrame>;
  readonly healthStatus: HealthStatus;
}

export const timeOf = ({ survey }: Track, step: number): number => survey.times[step - 1]! + survey.shiftMs;

export class Player {
  readonly #tracks: readonly Track[];
  readonly #running = new Map<string, { track: Track; cursor: ReplayCursor; frames: Map<number, IncidentFrame> }>();

  constructor(tracks: readonly Track[]) {
    this.#tracks = tracks;
  }

  /** Returns the last step at or before this time, or else the first step. */
  positionAt(at: number): TrackPosition {
    const before = this.#sorted((track) => stepsUntil(track, at, true));
    return before.at(-1) ?? this.#sorted(() => 1)[0]!;
  }

  /** Returns the next or the previous step, or null if there is none. */
  beside(position: TrackPosition, direction: 1 | -1, skipQuiet: boolean): TrackPosition | null {
    const candidates = this.#sorted(({ survey }, index) => {
      let step = this.#doneAt(index, position);
      if (direction === 1 || index === position.track) step += direction;
      while (skipQuiet && survey.quiet[step - 1]) step += direction;
      return step;
    });
    return candidates.at(direction === 1 ? 0 : -1) ?? null;
  }

  /**
   * Returns the state after this step, or null if cancelled. Calls must not overlap.
   * @throws Unplayable if a file has changed
   */
  async moment(position: TrackPosition, pace: LoadProgress): Promise<Moment | null> {
    const own = this.#tracks[position.track]!;
    const at = timeOf(own, position.step);
    const wanted = new Map<string, TrackPosition>();
    // This position sorts last, so it wins if two segments of its member overlap.
    for (const each of this.#sorted((_, index) => this.#doneAt(index, position)))
      if (this.#covers(each.track, at)) wanted.set(this.#tracks[each.track]!.origin.head.member, each);
    const frames = new Map<string, IncidentFrame>();
    for (const [member, { track, step }] of wanted) {
      const frame = await this.#frame(this.#tracks[track]!, step, (share) => pace((frames.size + share) / wanted.size));
      if (frame === null) return null;
      frames.set(member, frame);
    }
    const { member } = own.origin.head;
    const frame = frames.get(member)!;
    const known = this.#withHindsight(
      [...wanted].map(([name, { track }]) => ({ ...frames.get(name)!, track })),
      at,
    );
    return { position, at, member, frame, frames, ...judged(frame, known, own.origin) };
  }

  /**
   * Returns the explanations as they would be if all replicas noticed a stopped peer at once. In truth they notice it
   * one after another, and their clocks differ, so the first of them would seem to be cut off.
   */
  #withHindsight(seen: readonly { explanation: Explanation; track: number }[], at: number): Explanation[] {
    const soon = at + NOTICE_TIMEOUTS * seen[0]!.explanation.baseTimeoutMs; // the replica that takes the step is there
    const memberOf = (track: number) => this.#tracks[track]!.origin.head.member;
    const later = this.#tracks.flatMap((each, i) =>
      timeOf(each, 1) <= soon && this.#covers(i, soon) ? memberOf(i) : [],
    );
    const goesOn = ({ track }: { track: number }) => later.includes(memberOf(track));
    const missing = (epoch: number, id: number) =>
      seen.filter(({ explanation: its }) => its.epoch === epoch && its.self !== id && !heardBy(its).includes(id));
    const running = seen.filter(
      (each) => goesOn(each) || !missing(each.explanation.epoch, each.explanation.self).some(goesOn),
    );
    return running.map(({ explanation, track }) => {
      const { losses, shiftMs } = this.#tracks[track]!.survey;
      const isGone = (id: number) =>
        losses.items.some((loss) => loss.peer === id && loss.at >= explanation.at && loss.at + shiftMs <= soon) &&
        missing(explanation.epoch, id).length > 0 &&
        running.every((other) => other.explanation.self !== id);
      const peers = explanation.peers.map((peer) => (isGone(peer.replica) ? { ...peer, connected: false } : peer));
      return { ...explanation, peers };
    });
  }

  /** True until the track's last step, or until the next segment if that continues without a gap. */
  #covers(index: number, at: number): boolean {
    const track = this.#tracks[index]!;
    const next = this.#tracks[index + 1];
    if (at <= timeOf(track, track.survey.times.length)) return true;
    if (next === undefined || track.ending !== 'closed' || at > timeOf(next, 1)) return false;
    const a = track.origin.head;
    const b = next.origin.head;
    return isSameProcess(track, next) && a.number + 1 === b.number && b.missed === 0;
  }

  #doneAt(index: number, { track, step }: TrackPosition): number {
    return index === track ? step : stepsUntil(this.#tracks[index]!, timeOf(this.#tracks[track]!, step), index < track);
  }

  /** Picks a step of each track, and returns those that exist in order. */
  #sorted(pick: (track: Track, index: number) => number): TrackPosition[] {
    const time = ({ track, step }: TrackPosition) => timeOf(this.#tracks[track]!, step);
    return this.#tracks
      .map((each, track) => ({ track, step: pick(each, track) }))
      .filter(({ track, step }) => step >= 1 && step <= this.#tracks[track]!.survey.times.length)
      .sort((a, b) => time(a) - time(b));
  }

  async #frame(track: Track, step: number, pace: LoadProgress): Promise<IncidentFrame | null> {
    const { file, origin, bookmarks } = track;
    let running = this.#running.get(origin.head.member);
    if (running?.track === track && running.frames.has(step)) return running.frames.get(step)!;
    const bookmark = bookmarks.findLast(({ done }) => done < step);
    if (running?.track !== track || running.cursor.done >= step || running.cursor.done < (bookmark?.done ?? 0)) {
      const cursor = new ReplayCursor(file, origin, bookmark ?? (await openSegment(file)).start);
      running = { track, cursor, frames: new Map() };
      this.#running.set(origin.head.member, running);
    }
    const { cursor, frames } = running;
    for (const began = cursor.done; cursor.done < step;) {
      if (!(await pace((cursor.done - began) / (step - began)))) return null;
      // A core that throws is left inconsistent, so its last frame shows the state before.
      const before =
        track.survey.threw !== '' && cursor.done + 1 === track.survey.times.length ? stateOf(cursor) : null;
      const replayed = await cursor.next();
      if (replayed === null) throw new Unplayable('recording-missing', 'it changed after you chose it');
      if (step - cursor.done < FRAMES_MAX)
        frames.set(cursor.done, frameOf(replayed, before ?? stateOf(cursor), namesOf(origin)));
      if (frames.size > FRAMES_MAX) frames.delete(frames.keys().next().value!);
    }
    return frames.get(step)!;
  }
}

/** Returns how many steps the track takes before this time, or up to and including it. */
function stepsUntil(track: Track, at: number, including: boolean): number {
  let low = 0;
  let high = track.survey.times.length;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    const time = timeOf(track, middle);
    if (time < at || (including && time === at)) low = middle;
    else high = middle - 1;
  }
  return low;
}

function stateOf({ core }: ReplayCursor): Pick<IncidentFrame, 'explanation' | 'next'> {
  const explanation = core.explain();
  return { explanation, next: core.explainHeight(asHeight(explanation.height + 1)) };
}

function frameOf(
  { name, inputs, ready, threw }: ReplayedStep,
  { explanation, next }: ReturnType<typeof stateOf>,
  names: readonly string[],
): IncidentFrame {
  const formatter = createFormatter(explanation, names);
  const messages = inputs.flatMap((input) => (input.type === 'message' ? [input.signed] : []));
  return {
    name: formatStepName(name),
    inputs: linesOf(inputs.map((input) => describeInput(input, formatter.nameOf))),
    effects:
      ready === null
        ? [`the core throws: ${threw}`]
        : linesOf(describeEffects(ready, formatter.nameOf, formatter.vocabulary)),
    received: messages.slice(0, LINES_MAX).map(({ sender, message }) => ({ from: sender, kind: message.kind })),
    explanation,
    next,
    why: replicaHeadline(diagnose(reportOf(explanation)), explanation, formatter),
  };
}

function linesOf(told: readonly Description[]): string[] {
  const lines = told.slice(0, LINES_MAX).map(({ words }) => words);
  return told.length > LINES_MAX ? [...lines, `and ${told.length - LINES_MAX} more`] : lines;
}

/** Returns what `synod why` would have said if it had asked the recorded replicas of this frame's epoch. */
function judged(
  { explanation: own }: IncidentFrame,
  explanations: readonly Explanation[],
  origin: Track['origin'],
): Pick<Moment, 'healthStatus' | 'seats'> {
  const names = namesOf(origin);
  const known = explanations.filter(({ epoch }) => epoch === own.epoch);
  const asked = known.map((explanation) => ({ replica: explanation.self, report: reportOf(explanation) }));
  const judgement = assessHealth({ protocol: origin.document.protocol, names, timeoutMs: own.baseTimeoutMs, asked });
  const { margin } = judgement;
  return {
    healthStatus: toHealthStatus(judgement),
    seats: names.map((name, id) => ({ id, name, counts: margin.voting.some((voter) => voter === id) })),
  };
}
