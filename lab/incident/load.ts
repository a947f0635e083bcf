// The first pass of the incident viewer: replays the chosen files once, checks every step, and leaves bookmarks from
// which any moment is reached quickly. Each segment becomes a `Track`.
//
// The files are untrusted, so files, steps and the memory for bookmarks all have limits. If the bookmarks outgrow
// theirs, every second one is dropped, and their distance doubles. A file that fails in the middle keeps the steps
// before the problem. Files of another chain than most, and second copies of a segment, are left out and reported.

import { equalBytes } from '../../crypto/bytes.ts';
import { type Origin, recordingRemedies } from '../../daemon/inspect/replay/origin.ts';
import { shortHash } from '../../protocol/wire/describe.ts';
import {
  type Bookmark,
  type FlightFile,
  openSegment,
  ReplayCursor,
  type ReplayProblemCode,
  Unplayable,
} from './cursor.ts';
import { Survey } from './survey.ts';

export const LIMITS = {
  files: 256,
  steps: 1 << 22,
  /** The size of all bookmarks together. */
  bookmarkBytes: 32 << 20,
  /** The distance between bookmarks in a file. It doubles whenever they exceed their size. */
  spacingBytes: 128 << 10,
};

/** One replayed segment, with at least one step. */
export interface Track {
  readonly file: FlightFile;
  readonly origin: Origin;
  readonly survey: Survey;
  bookmarks: Bookmark[];
  /** `open`: the file has no end record. `broken`: the replay stopped at a problem. */
  ending: 'closed' | 'open' | 'broken';
}

export const isSameProcess = ({ origin: a }: Track, { origin: b }: Track): boolean =>
  a.head.member === b.head.member && a.head.startedAt === b.head.startedAt;

export interface FileProblem {
  readonly file: string;
  readonly code: ReplayProblemCode;
  readonly words: string;
  readonly remedy: string;
  /** The number of steps before the problem, which are shown. */
  readonly steps: number;
}

/**
 * Called before each step with the share of the work that is done.
 * It may let the page draw, and returns false to cancel.
 */
export type LoadProgress = (share: number) => boolean | Promise<boolean>;

const remedies: Record<ReplayProblemCode, string> = {
  ...recordingRemedies,
  'recording-missing': 'Copy the files first, and open the copies: a running replica changes them.',
  'replay-differs':
    'Open it with the synod that wrote it. If this is that version, report the bug as SECURITY.md says.',
  'recording-foreign': 'Open the recordings of one network at a time.',
  'recording-repeated': 'Choose only one copy of each segment.',
  'recording-limit': 'Choose only the segments around the incident.',
};

export function problemOf(file: string, error: unknown, steps = 0): FileProblem {
  // A state with the right fields may still hold values that make a core throw.
  const { code, message } =
    error instanceof Unplayable ? error : new Unplayable('recording-malformed', `its content makes no sense: ${error}`);
  return { file, code, words: message.slice(0, 300), remedy: remedies[code], steps };
}

/**
 * Returns the tracks by member and number, or null if cancelled.
 * A bad file becomes a problem, and does not affect the others.
 */
export async function load(
  files: readonly FlightFile[],
  pace: LoadProgress,
  limits = LIMITS,
): Promise<{ tracks: Track[]; problems: FileProblem[] } | null> {
  const problems: FileProblem[] = [];
  const chosen = await choose(files.slice(0, limits.files), problems);
  if (files.length > limits.files)
    problems.push(
      problemOf(
        `${files.length - limits.files} more`,
        new Unplayable('recording-limit', `the page opens at most ${limits.files} files`),
      ),
    );
  const tracks: Track[] = [];
  const mark = bookmarker(tracks, limits);
  const total = chosen.reduce((sum, { size }) => sum + size, 0);
  let bytes = 0;
  let steps = 0;
  for (const file of chosen) {
    let track: Track | undefined;
    try {
      const { origin, start } = await openSegment(file);
      const cursor = new ReplayCursor(file, origin, start);
      track = { file, origin, survey: new Survey(origin, cursor.core.explain()), bookmarks: [], ending: 'broken' };
      tracks.push(track);
      while (track.survey.threw === '') {
        if (!(await pace((bytes + cursor.offset) / total))) return null;
        mark(track, cursor);
        const step = await cursor.next();
        if (step === null) break;
        if (++steps > limits.steps)
          throw new Unplayable('recording-limit', `the page holds at most ${limits.steps} steps`);
        track.survey.add(step, cursor.core);
      }
      // A complete segment may be empty, as at a change of epoch. Beside other segments, nothing is missing then.
      const isHarmless = cursor.isClosed && steps > 0;
      if (cursor.done === 0 && !isHarmless) throw new Unplayable('recording-malformed', 'it holds no step');
      track.ending = cursor.isClosed ? 'closed' : 'open';
    } catch (error) {
      problems.push(problemOf(file.name, error, track?.survey.times.length));
    }
    const before = tracks.at(-2);
    track?.survey.finish(before && isSameProcess(before, track) ? before.survey.shiftMs : 0);
    bytes += file.size;
  }
  return { tracks: tracks.filter(({ survey }) => survey.times.length > 0), problems };
}

/** Returns the segments of the chain that most files belong to. Of several copies of a segment, takes the longest. */
async function choose(files: readonly FlightFile[], problems: FileProblem[]): Promise<FlightFile[]> {
  const opened: (Origin['head'] & { file: FlightFile })[] = [];
  for (const file of files) {
    try {
      opened.push({ ...(await openSegment(file)).origin.head, file });
    } catch (error) {
      problems.push(problemOf(file.name, error));
    }
  }
  const votes = opened.map((one) => opened.filter(({ chainId }) => equalBytes(chainId, one.chainId)).length);
  const chain = opened[votes.indexOf(Math.max(...votes))]?.chainId;
  if (chain === undefined) return [];
  opened.sort((a, b) => a.member.localeCompare(b.member) || a.number - b.number || b.file.size - a.file.size);
  const chosen = new Map<string, FlightFile>();
  for (const { file, chainId, member, number, startedAt } of opened) {
    const key = `${number} ${startedAt} ${member}`;
    const refuse = (code: ReplayProblemCode, words: string) =>
      problems.push(problemOf(file.name, new Unplayable(code, words)));
    if (!equalBytes(chainId, chain))
      refuse(
        'recording-foreign',
        `it belongs to another network: chain ${shortHash(chainId)}, not ${shortHash(chain)}`,
      );
    else if (chosen.has(key)) refuse('recording-repeated', `segment ${number} of ${member} is already open`);
    else chosen.set(key, file);
  }
  return [...chosen.values()];
}

/** Returns a function that adds a bookmark if one is due. */
function bookmarker(tracks: readonly Track[], { bookmarkBytes, spacingBytes }: typeof LIMITS) {
  const largest = bookmarkBytes / 8;
  let spacing = spacingBytes;
  let dueAt = 0;
  let held = 0;
  return (track: Track, { done, offset, core }: ReplayCursor): void => {
    if (done === 0) dueAt = offset + spacing;
    if (offset < dueAt) return;
    const keyframe = core.encodeKeyframe(largest)?.slice();
    // A large state is saved less often, so that bookmarks never cost more than the replay.
    dueAt = offset + Math.max(spacing, keyframe?.length ?? largest);
    if (keyframe === undefined) return;
    track.bookmarks.push({ done, offset, keyframe });
    held += keyframe.length;
    for (; held > bookmarkBytes; spacing *= 2) {
      for (const each of tracks) each.bookmarks = each.bookmarks.filter((_, index) => index % 2 === 1);
      held = tracks.flatMap(({ bookmarks }) => bookmarks).reduce((sum, each) => sum + each.keyframe.length, 0);
    }
  };
}
