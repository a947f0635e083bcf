// The incident page without a browser: loading, merging and moving through flight recordings.
// Suite: long.

import { File } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { type Recording, readRecording } from '../../cli/node/recordings.ts';
import { concat } from '../../crypto/bytes.ts';
import { crc32 } from '../../crypto/crc32.ts';
import { native } from '../../crypto/native.ts';
import { encodeEnd, encodeHead, encodeState, encodeStepRecord } from '../../daemon/inspect/replay/format.ts';
import { SegmentReplay } from '../../daemon/inspect/replay/replay.ts';
import { LIMITS, load } from '../../lab/incident/load.ts';
import { overviewOf } from '../../lab/incident/overview.ts';
import { Player, type TrackPosition, timeOf } from '../../lab/incident/player.ts';
import { SAMPLES_MAX, Samples } from '../../lab/incident/survey.ts';
import { recordOutage, SKEW_MS } from '../support/recordings.ts';
import { testdir } from '../support/testdir.ts';

const directory = testdir(t);
const paths = recordOutage(join(directory, 'pbft'));
const fileAt = (path: string) => new File([readFileSync(path)], path);
const files = paths.map(fileAt);
const go = () => true;
const limits = { ...LIMITS, spacingBytes: 4_000, bookmarkBytes: 200_000 };
const { tracks, problems } = (await load(files.toReversed(), go, limits))!;
const overview = overviewOf(tracks);

t.test('the outage is found, and names the killed primary', async (t) => {
  t.strictSame(problems, []);
  const { outage, timeline } = overview;
  t.strictSame([...outage!.members].sort(), ['node-1', 'node-2', 'node-3']);
  const moment = (await new Player(tracks).moment(outage!.settled.position, go))!;
  t.match(moment.healthStatus, { tone: 'warn', words: /node-0/ });
  t.strictSame([...moment.frames.keys()].sort(), ['node-1', 'node-2', 'node-3']);
  t.strictSame(timeline.views.map(({ primary }) => primary).slice(-3), [0, null, 1]);
  t.ok(timeline.blocks.length > 3 && timeline.blocks.every(({ height }, index) => height === index + 1));
  t.ok(timeline.transactions.some(({ at, tookMs }) => at < outage!.end && at + tookMs! > outage!.at));
});

t.test('two replicas are killed: no moment blames a survivor, and the page opens on the settled cause', async (t) => {
  const all = recordOutage(join(directory, 'two'), 'pbft', [0, 1]);
  for (const chosen of [all, all.filter((path) => /node-[23]/.test(path))]) {
    const { tracks } = (await load(chosen.map(fileAt), go))!;
    const { outage } = overviewOf(tracks);
    const player = new Player(tracks);
    const { healthStatus, at } = (await player.moment(outage!.settled.position, go))!;
    t.match(healthStatus, {
      tone: 'bad',
      words: /nothing .* ordered.*node-0.*node-1/,
      action: /bring back.*node-0.*node-1/,
    });
    t.ok(at > outage!.at + 500);
    const said = new Set<string>();
    let position: TrackPosition | null = player.positionAt(outage!.at - 100);
    for (
      ;
      position !== null && timeOf(tracks[position.track]!, position.step) < at;
      position = player.beside(position, 1, false)
    )
      said.add(`${(await player.moment(position, go))!.healthStatus.action}`);
    t.strictSame(
      [...said].filter((action) => /repair|node-[23]/.test(action)),
      [],
    );
  }
});

t.test('a short hiccup at all replicas does not outrank a longer outage at fewer', async (t) => {
  const { tracks } = (await load(files, go))!;
  const { at, end } = overview.outage!;
  for (const { survey } of tracks) {
    const start = at - 1_000 - survey.shiftMs;
    const settled = { key: 'hiccup', at: start, ms: 20, words: 'a hiccup' };
    survey.troubles.add({ at: start, end: start + 20, kind: 'outage', settled, step: 1 });
  }
  const { outage, troubleSpans } = overviewOf(tracks);
  t.equal(troubleSpans.find(({ settled }) => settled.words === 'a hiccup')?.members.size, 4);
  t.match(outage, { at, end, settled: { words: /node-0/ } });
});

t.test('a replica with a wrong clock is moved to the time of the others', async (t) => {
  for (const { origin, survey } of tracks)
    t.ok(Math.abs(survey.shiftMs + (origin.head.member === 'node-3' ? SKEW_MS : 0)) < 250, `${survey.shiftMs}`);
});

t.test('stepping visits every step once, in order of time, in both directions', async (t) => {
  const player = new Player(tracks);
  const walk = (at: number, direction: 1 | -1, skipQuiet: boolean) => {
    const positions: TrackPosition[] = [];
    for (
      let position: TrackPosition | null = player.positionAt(at);
      position;
      position = player.beside(position, direction, skipQuiet)
    )
      positions.push(position);
    return positions;
  };
  const all = tracks
    .flatMap(({ survey }, track) => survey.times.map((_, index) => ({ track, step: index + 1 })))
    .sort((a, b) => timeOf(tracks[a.track]!, a.step) - timeOf(tracks[b.track]!, b.step));
  t.equal(JSON.stringify(walk(-1, 1, false)), JSON.stringify(all));
  t.equal(JSON.stringify(walk(Infinity, -1, false).reverse()), JSON.stringify(all));
  t.ok(walk(-1, 1, true).length < all.length);
});

t.test('every jump reaches the state of a straight replay, with bounded bookmarks', async (t) => {
  const track = tracks.length - 1;
  const recording = readRecording(paths[track]!) as Recording;
  const replay = SegmentReplay.fromKeyframe(recording, recording.keyframe) as SegmentReplay;
  const states: string[] = [];
  while (replay.replayNextStep(recording) !== null) states.push(JSON.stringify(replay.explanation));
  const player = new Player(tracks);
  const { done } = tracks[track]!.bookmarks[0]!;
  t.equal(await player.moment({ track, step: done }, (share) => share < 0.1), null);
  for (const step of [states.length, states.length - 1, 1, done + 1, done, 2, states.length >> 1])
    t.equal(JSON.stringify((await player.moment({ track, step }, go))!.frame.explanation), states[step - 1]);
  const held = tracks.flatMap(({ bookmarks }) => bookmarks).reduce((sum, { keyframe }) => sum + keyframe.length, 0);
  t.ok(held <= limits.bookmarkBytes);
});

t.test('a bad file gets a code, and its good steps are kept', async (t) => {
  const { head, keyframe, steps } = readRecording(paths[0]!) as Recording;
  const start = concat(encodeHead(head), ...encodeState(keyframe));
  const good = concat(start, ...steps.slice(0, 5).flatMap(({ digest, inputs }) => encodeStepRecord(digest!, [inputs])));
  const ofVersion = (version: number) => {
    const bytes = Buffer.from(encodeHead(head));
    bytes[30] = version;
    bytes.writeUInt32BE(crc32(bytes.subarray(28)), 20);
    bytes.writeUInt32BE(crc32(bytes.subarray(16, 24)), 24);
    return bytes;
  };
  const large = new Uint8Array(700_000);
  for (const [bytes, code, kept, words] of [
    [new Uint8Array(0), 'recording-malformed', 0, /not a segment/],
    [start, 'recording-malformed', 0, /no step/],
    [ofVersion(1), 'recording-version', 0, /of version 1/],
    [ofVersion(3), 'recording-version', 0, /of version 3/],
    [good.with(-1, ~good.at(-1)!), 'recording-damaged', 4, /checksum/],
    [concat(good, ...encodeStepRecord(1, [steps[5]!.inputs])), 'replay-differs', 5, /step 1\.6/],
    // These records are larger than one read.
    [concat(good, ...encodeStepRecord(1, [steps[5]!.inputs, large])), 'recording-malformed', 5, /extra bytes/],
    [concat(encodeHead(head), ...encodeState(large)), /^recording-/, 0, /its state/],
  ] as const)
    t.match((await load([new File([bytes], 'bad')], go))!.problems, [{ file: 'bad', code, steps: kept, words }]);

  const torn = new File([good.subarray(0, -1)], 'torn');
  t.equal((await load([torn], go))!.tracks[0]!.ending, 'open');
  const foreign = fileAt(recordOutage(join(directory, 'raft'), 'raft')[1]!);
  t.strictSame((await load([foreign], go))!.problems, []);
  t.match((await load([foreign, torn, files[0]!], go))!.problems, [
    { file: 'torn', code: 'recording-repeated' },
    { file: foreign.name, code: 'recording-foreign' },
  ]);
  t.match((await load(files, go, { ...LIMITS, files: 1, steps: 3 }))!.problems, [
    { code: 'recording-limit', steps: 0 },
    { code: 'recording-limit', steps: 3 },
  ]);
  t.equal(await load(files, (share) => share < 0.05), null, 'cancelled');
});

t.test('a complete segment without steps is a problem only if it is alone', async (t) => {
  const { head, keyframe } = readRecording(paths[0]!) as Recording;
  const end = encodeEnd({ why: 'stopped', steps: 0, state: native.sha256(keyframe) });
  const empty = new File([concat(encodeHead({ ...head, number: 2 }), ...encodeState(keyframe), ...end)], 'empty');
  t.match(await load([empty, files[0]!], go), { tracks: { length: 1 }, problems: { length: 0 } });
  t.match((await load([empty], go))!.problems, [{ file: 'empty', words: /no step/ }]);
});

t.test('samples are bounded, and keep the longest wait', async (t) => {
  const samples = new Samples<{ at: number }>(({ at }) => (at === 777 ? 9 : 1));
  for (let at = 0; at < 10 * SAMPLES_MAX; at++) samples.add({ at });
  t.ok(samples.items.length <= SAMPLES_MAX);
  t.ok(samples.items.some(({ at }) => at === 777));
});
