// Shows one moment of the loaded recordings, with the controls that move it: the time axis, single steps, and jumps to
// incidents. It opens in the longest outage, or else at the end.
//
// The selected position changes at once, but the player (player.ts) may need a while to replay to it. The previous
// moment stays on the screen until then. The player's calls must not overlap, so `useMoment` queues them, and a new
// position cancels the replay before it.

import type { ComponentChildren } from 'preact';
import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { type Vocabulary, vocabularyOfEpoch } from '../../daemon/inspect/why/vocabulary.ts';
import { capitalize, formatDuration, joinNames, toSentence } from '../../daemon/web-ui/format.ts';
import { Headline } from '../../daemon/web-ui/views/headline.tsx';
import { MemberLabel, Seats } from '../../daemon/web-ui/views/seats.tsx';
import { TimeAxis } from '../../daemon/web-ui/views/time-axis.tsx';
import { paced } from './browser.ts';
import { type FileProblem, problemOf, type Track } from './load.ts';
import { endOf, overviewOf, type TroubleSpan } from './overview.ts';
import { DRAWN_MAX, Picture } from './picture.tsx';
import { type Moment, Player, type TrackPosition, timeOf } from './player.ts';

const SPAN_MS_MIN = 100;
const LONG_MS = 10_000;
/** The time that is shown before and after a span, at least. */
const CONTEXT_MS = 15_000;
const kinds = { outage: 'Outage', degraded: 'Degraded', start: 'Start' };
const endings = { closed: 'complete', open: 'no end: killed, or copied while it ran', broken: 'replayed in part' };

/** Times are in UTC, so that operators in different places see the same. */
const dateOf = (at: number): string => new Date(at).toISOString().replace('T', ' ').slice(0, -1);
const clockOf = (at: number): string => dateOf(at).slice(-12);

export function Viewer({ tracks }: { tracks: readonly Track[] }) {
  const navigation = useNavigation(tracks);
  const { player, position, names } = navigation;
  const { moment, share, problem } = useMoment(player, position);
  const who = (name: string) => <MemberLabel id={names.indexOf(name)} name={name} />;

  if (problem !== null)
    return (
      <Headline tone="bad" words={`${problem.file} cannot be replayed; ${problem.words}`} action={problem.remedy} />
    );
  if (moment === null) return <progress aria-label="Replaying to this moment" value={share ?? 0} />;
  const { frame, healthStatus } = moment;
  const seats = moment.seats.map((seat) => ({ ...seat, id: names.indexOf(seat.name) }));
  const vocabulary = vocabularyOfEpoch(tracks[moment.position.track]!.origin.document);
  return (
    <>
      <div class="incident-health">
        <Headline {...healthStatus} names={names} />
        <Seats seats={seats} quorum={frame.explanation.quorum} />
      </div>
      <Controls navigation={navigation} moment={moment} share={share} vocabulary={vocabulary} />
      <div class="incident-pair">
        {seats.length <= DRAWN_MAX && (
          <div class="sheet playground incident-picture">
            <Picture moment={moment} names={names} vocabulary={vocabulary} />
          </div>
        )}
        <section
          class="sheet incident-step"
          aria-label="This step"
          aria-live="polite"
          aria-busy={moment.position !== position}
        >
          <h2>
            Step {frame.name} of {who(moment.member)}
          </h2>
          <Lines title="Inputs" lines={frame.inputs} empty="time passed" />
          <Lines title="Results" lines={frame.effects} empty="nothing to send or write" />
        </section>
        <Replicas moment={moment} who={who} vocabulary={vocabulary} />
      </div>
      <div class="incident-pair">
        <Troubles {...navigation} />
        <Recordings tracks={tracks} who={who} />
      </div>
    </>
  );
}

/** Returns the selected position, the visible range of time, and the functions that move both. */
function useNavigation(tracks: readonly Track[]) {
  const player = useMemo(() => new Player(tracks), [tracks]);
  const overview = useMemo(() => overviewOf(tracks), [tracks]);
  const { from, to, outage } = overview;
  const [position, setPosition] = useState(() => outage?.settled.position ?? player.positionAt(to));
  // The slider has its own time, or a key could not move it across a gap between steps.
  const [sought, setSought] = useState<number | null>(null);
  const [[left, right], setRange] = useState<[number, number]>([from, to]);
  const timeAt = ({ track, step }: TrackPosition) => timeOf(tracks[track]!, step);
  const at = timeAt(position);
  const span = right - left;

  const zoom = (middle: number, wanted: number) => {
    const length = Math.round(Math.min(to - from, Math.max(SPAN_MS_MIN, wanted)));
    const start = Math.round(Math.max(from, Math.min(to - length, middle - length / 2)));
    // Ticks count from the start, and a long axis labels them in whole seconds.
    setRange([length > LONG_MS ? start - (start % 1000) : start, start + length]);
  };
  const go = (next: TrackPosition | null) => {
    if (next === null) return;
    setPosition(next);
    setSought(null);
    if (timeAt(next) < left || timeAt(next) > right) zoom(timeAt(next), span);
  };
  const seek = (time: number) => {
    setPosition(player.positionAt(time));
    setSought(time);
  };
  const jump = (troubleSpan: TroubleSpan) => {
    go(troubleSpan.settled.position);
    zoom((troubleSpan.at + troubleSpan.end) / 2, 1.5 * (troubleSpan.end - troubleSpan.at) + 2 * CONTEXT_MS);
  };
  return { ...overview, player, position, at, sought, left, right, span, zoom, go, seek, jump };
}

type Navigation = ReturnType<typeof useNavigation>;
type Naming = (name: string) => ComponentChildren;

function Controls({
  navigation,
  moment,
  share,
  vocabulary,
}: {
  navigation: Navigation;
  moment: Moment;
  share: number | null;
  vocabulary: Vocabulary;
}) {
  const { player, position, names, timeline, outage, zoom, go, seek, jump } = navigation;
  const { from, to, at, sought, left, right, span } = navigation;
  const [skipQuiet, setSkipQuiet] = useState(true);
  const previous = player.beside(position, -1, skipQuiet);
  const next = player.beside(position, 1, skipQuiet);
  return (
    <section class="sheet" aria-label="Time">
      <div class="incident-row incident-controls">
        <button type="button" class="solid" disabled={outage === null} onClick={() => outage && jump(outage)}>
          {outage === null ? 'No outage found' : 'Jump to the outage'}
        </button>
        <button type="button" class="edge" aria-disabled={previous === null} onClick={() => go(previous)}>
          Previous step
        </button>
        <button type="button" class="edge" aria-disabled={next === null} onClick={() => go(next)}>
          Next step
        </button>
        <label>
          <input type="checkbox" checked={skipQuiet} onChange={() => setSkipQuiet(!skipQuiet)} /> Skip heartbeats
        </label>
        <b>{dateOf(moment.at)} UTC</b>
        <button type="button" class="edge" aria-disabled={span <= SPAN_MS_MIN} onClick={() => zoom(at, span / 4)}>
          Zoom in
        </button>
        <button type="button" class="edge" aria-disabled={span >= to - from} onClick={() => zoom(at, span * 4)}>
          Zoom out
        </button>
        {share !== null && <progress aria-label="Replaying to this moment" value={share} />}
      </div>
      <TimeAxis
        timeline={timeline}
        names={names}
        vocabulary={vocabulary}
        from={left}
        to={right}
        now={to}
        cursor={at}
        label={(time) => clockOf(time).slice(0, span > LONG_MS ? 8 : 12)}
        onSeek={seek}
      />
      <input
        type="range"
        aria-label="Moment"
        aria-valuetext={clockOf(at)}
        max={1000}
        value={(1000 * ((sought ?? at) - left)) / Math.max(1, span)}
        onInput={({ currentTarget }) => seek(left + (span * currentTarget.valueAsNumber) / 1000)}
      />
    </section>
  );
}

function Replicas({
  moment: { seats, frames },
  who,
  vocabulary,
}: {
  moment: Moment;
  who: Naming;
  vocabulary: Vocabulary;
}) {
  return (
    <section class="sheet incident-replicas" aria-label="Replicas">
      <h2>Each replica at this moment</h2>
      <table>
        <thead>
          <tr>
            <th>Replica</th>
            <th>{capitalize(vocabulary.period)}</th>
            <th>Height</th>
            <th>Mempool</th>
            <th>Why</th>
          </tr>
        </thead>
        <tbody>
          {[...new Set([...seats.map(({ name }) => name), ...frames.keys()])].map((name) => {
            const own = frames.get(name);
            return (
              <tr key={name}>
                <td>{who(name)}</td>
                {own === undefined ? (
                  <td colSpan={4} class="soft">
                    Not recorded at this moment.
                  </td>
                ) : (
                  <>
                    <td>{`${own.explanation.consensus?.term ?? own.explanation.consensus?.promised ?? own.explanation.view}`}</td>
                    <td>{`${own.explanation.height}`}</td>
                    <td>{`${own.explanation.mempool.bundles}`}</td>
                    <td>
                      {toSentence(
                        own.why,
                        seats.map(({ name }) => name),
                      )}
                    </td>
                  </>
                )}
              </tr>
            );
          })}
        </tbody>
      </table>
    </section>
  );
}

function Troubles({ troubleSpans, at, jump, names }: Navigation) {
  return (
    <section class="sheet" aria-label="Troubles">
      <h2>Troubles</h2>
      {troubleSpans.length === 0 && <p class="soft">No recorded replica had any.</p>}
      <div class="incident-troubles">
        {troubleSpans.map((troubleSpan) => (
          <button
            key={`${troubleSpan.kind} ${troubleSpan.at}`}
            type="button"
            aria-current={troubleSpan.at <= at && at <= troubleSpan.end}
            onClick={() => jump(troubleSpan)}
          >
            <b>
              {kinds[troubleSpan.kind]}, {formatDuration(troubleSpan.end - troubleSpan.at)}
            </b>{' '}
            <span class="soft">
              from {clockOf(troubleSpan.at)} at {joinNames([...troubleSpan.members].sort())}
            </span>
            <br />
            {toSentence(troubleSpan.settled.words, names)}
          </button>
        ))}
      </div>
    </section>
  );
}

function Recordings({ tracks, who }: { tracks: readonly Track[]; who: Naming }) {
  return (
    <section class="sheet" aria-label="Recordings">
      <h2>Recordings</h2>
      <table>
        <thead>
          <tr>
            <th>Replica</th>
            <th>Segment</th>
            <th>Covers</th>
          </tr>
        </thead>
        <tbody>
          {tracks.map((track, index) => (
            <tr key={index}>
              <td>{who(track.origin.head.member)}</td>
              <td>{track.origin.head.number}</td>
              <td>
                {clockOf(timeOf(track, 1))} to {clockOf(endOf(track))}
                <p class="soft small">{remarksOf(track)}</p>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function Lines({ title, lines, empty }: { title: string; lines: readonly string[]; empty: string }) {
  return (
    <div>
      <h3 class="soft small">{title}</h3>
      <ul>
        {(lines.length === 0 ? [empty] : lines).map((line, index) => (
          <li key={index}>{line}</li>
        ))}
      </ul>
    </div>
  );
}

function remarksOf({ origin: { head }, survey: { shiftMs, threw }, ending }: Track): string {
  const remarks = [
    `synod ${head.software.slice(0, 40)}`,
    threw === '' ? endings[ending] : 'the core threw in the last step',
  ];
  if (head.missed > 0) remarks.push(`${head.missed} steps before it are not recorded (${head.gap})`);
  if (shiftMs !== 0)
    remarks.push(
      `shown ${formatDuration(Math.abs(shiftMs))} ${shiftMs > 0 ? 'later' : 'earlier'}, to match the other clocks`,
    );
  return remarks.join('; ');
}

/** Returns the last moment that was reached. A new position cancels the replay to the one before. */
function useMoment(player: Player, position: TrackPosition) {
  const [moment, setMoment] = useState<Moment | null>(null);
  const [share, setShare] = useState<number | null>(null);
  const [problem, setProblem] = useState<FileProblem | null>(null);
  const queue = useRef(Promise.resolve());
  useEffect(() => {
    const stop = new AbortController();
    queue.current = queue.current
      .then(async () => {
        const reached = stop.signal.aborted ? null : await player.moment(position, paced(stop.signal, setShare));
        if (reached === null) return;
        setMoment(reached);
        setShare(null);
      })
      .catch((error: unknown) => setProblem(problemOf('a recording', error)));
    return () => stop.abort();
  }, [player, position]);
  return { moment, share, problem };
}
