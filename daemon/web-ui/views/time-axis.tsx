// Views, blocks and times to commit on one time axis, for the console and the incident viewer.
//
// A transaction is a dot at the time of its submission, as high as its wait on a logarithmic scale. So an outage looks
// like a cliff: its first transaction waited longest, and each later one less. A transaction that still waits is a red
// ring. Marks on the same pixels are drawn once, so the size of the drawing depends on its width, and not on the load.

import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { isCrashFault, type Vocabulary } from '../../inspect/why/vocabulary.ts';
import { capitalize, formatDuration, pluralize, replicaColour } from '../format.ts';
import type { Timeline } from '../model.ts';

interface Props {
  readonly timeline: Timeline;
  readonly names: readonly string[];
  readonly vocabulary: Vocabulary;
  readonly from: number;
  readonly to: number;
  /** The end of the known time; `to` by default. */
  readonly now?: number;
  /** Draws a line at this time. */
  readonly cursor?: number;
  /** Labels a tick. Without it, ticks count back from `to`. */
  readonly label?: (at: number) => string;
  /** Called on a click or drag. The caller must also offer a control for the keyboard. */
  readonly onSeek?: (at: number) => void;
}

const LEFT = 56;
const RIGHT = 44;
const LETTER = 6.6;

/** Returns a ref and its element's width. Drawings use real pixels, so that text stays readable on a phone. */
export function useWidth() {
  const ref = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(320);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.max(200, entry!.contentRect.width)));
    observer.observe(ref.current!);
    return () => observer.disconnect();
  }, []);
  return [ref, width] as const;
}

export function TimeAxis({ timeline, names, vocabulary, from, to, now = to, cursor, label, onSeek }: Props) {
  const [ref, width] = useWidth();
  const span = Math.max(1, to - from);
  const inner = width - LEFT - RIGHT;
  const timeToX = (at: number) => LEFT + inner * clamp((at - from) / span);
  const isVisible = ({ at }: { at: number }) => at >= from && at <= Math.min(to, now);
  const blocks = timeline.blocks.filter(isVisible);

  // Marks on the same pixels are drawn once, and each colour is one path.
  // The cost depends on the width, not on the load.
  const bars = new Map<string, Set<string>>();
  for (const { at, transactions, proposer } of blocks) {
    const bar = `M${Math.round(timeToX(at))} 92v-${Math.min(38, Math.round(8 + 3 * Math.log2(1 + transactions)))}`;
    bars.set(replicaColour(proposer), (bars.get(replicaColour(proposer)) ?? new Set<string>()).add(bar));
  }

  const done = new Set<string>();
  const waiting = new Set<string>();
  let longest = 0;
  for (const { at, tookMs } of timeline.transactions) {
    const end = Math.min(now, at + (tookMs ?? Infinity));
    if (end < from || at > Math.min(to, now)) continue;
    longest = Math.max(longest, end - at);
    const dots = tookMs === null || at + tookMs > now ? waiting : done;
    dots.add(`M${Math.round(timeToX(at))} ${Math.round(latencyToY(end - at))}h0`);
  }

  const seek = (event: PointerEvent) => {
    if (event.buttons === 1)
      onSeek?.(from + span * clamp((event.clientX - ref.current!.getBoundingClientRect().left - LEFT) / inner));
  };

  const last = blocks.at(-1);
  const summary =
    last === undefined ? 'No blocks' : `Blocks up to ${last.height}, the last one ${formatDuration(now - last.at)} ago`;
  const views = (vocabulary.hasLeader ? timeline.views : [])
    .map((view, index) => ({ ...view, end: Math.min(now, timeline.views[index + 1]?.at ?? now) }))
    .filter(({ at, end }) => end > from && at <= Math.min(to, now));

  return (
    <div ref={ref} class={onSeek ? 'axis seekable' : 'axis'} onPointerDown={seek} onPointerMove={seek}>
      <svg
        height={220}
        role="img"
        aria-label={`Time axis of ${formatDuration(span)}. ${pluralize(new Set(views.map(({ view }) => view)).size, vocabulary.period)}. ${summary}. Longest wait: ${formatDuration(longest)}.`}
      >
        {vocabulary.hasLeader && <text y={37}>{capitalize(vocabulary.period)}s</text>}
        <text y={86}>Blocks</text>
        <text y={146}>Time to</text>
        <text y={162}>commit</text>
        <ViewBands views={views} names={names} vocabulary={vocabulary} timeToX={timeToX} />
        <Notes notes={timeline.notes.filter(isVisible)} names={names} width={width} timeToX={timeToX} />
        <path class="rule" d={`M${LEFT} 92.5h${inner}`} />
        {[...bars].map(([colour, path]) => (
          <path key={colour} class="bars" stroke={colour} d={[...path].join('')} />
        ))}
        {[10, 100, 1000, 10_000].map((ms) => (
          <g key={ms}>
            <path class="rule" stroke-dasharray="2 4" d={`M${LEFT} ${latencyToY(ms)}h${inner}`} />
            <text class="soft" x={width} y={latencyToY(ms) + 4} text-anchor="end">
              {ms === 100 ? '0.1 s' : formatDuration(ms)}
            </text>
          </g>
        ))}
        <path class="dots" stroke="var(--ink)" stroke-width={4.5} d={[...done].join('')} />
        <path class="dots" stroke="var(--bad)" stroke-width={8} d={[...waiting].join('')} />
        <path class="dots" stroke="var(--sheet)" stroke-width={4} d={[...waiting].join('')} />
        {tickOffsets(span, inner).map((offset) => (
          <text key={offset} class="soft" x={timeToX(label ? from + offset : to - offset)} y={212} text-anchor="middle">
            {label?.(from + offset) ?? (offset === 0 ? 'now' : `${formatDuration(offset)} ago`)}
          </text>
        ))}
        {cursor !== undefined && <path stroke="var(--ink)" stroke-width={1.5} d={`M${timeToX(cursor)} 16V198`} />}
      </svg>
    </div>
  );
}

type Scale = (at: number) => number;

/** Each note has a flag, and also its words if they fit. */
function Notes({
  notes,
  names,
  width,
  timeToX,
}: Pick<Props, 'names'> & { notes: Timeline['notes']; width: number; timeToX: Scale }) {
  let free = 0;
  return notes.map(({ at, words }) => {
    const text = words.slice(0, width / LETTER);
    const left = Math.min(timeToX(at), width - text.length * LETTER);
    const fits = left >= free;
    if (fits) free = left + text.length * LETTER + 12;

    return (
      <g key={`${at} ${words}`}>
        <title>{words}</title>
        <path class="flag" d={`M${timeToX(at)} 15v7`} />
        {fits && (
          <text class="warn" x={left} y={11}>
            {capitalize(text, names)}
          </text>
        )}
      </g>
    );
  });
}

type Band = Timeline['views'][number] & { readonly end: number };

function ViewBands({
  views,
  names,
  vocabulary,
  timeToX,
}: Pick<Props, 'names' | 'vocabulary'> & { views: readonly Band[]; timeToX: Scale }) {
  const change = isCrashFault(vocabulary) ? 'election' : 'view change';
  return views.map(({ at, end, view, term, primary }) => {
    const room = Math.max(1, timeToX(end) - timeToX(at) - 1);
    // A span from before a change of the protocol may lack a term.
    const unit = vocabulary.period === 'term' ? 'view' : vocabulary.period;
    const period = term === undefined ? `${unit} ${view}` : `term ${term}`;
    const words = primary === null ? change : `${period} under ${names[primary] ?? primary}`;
    const text = [words, primary === null ? '' : period].find(({ length }) => length * LETTER + 12 < room);
    return (
      <g key={`${at} ${words}`}>
        <title>{words}</title>
        <rect
          x={timeToX(at)}
          y={22}
          width={room}
          height={22}
          rx={3}
          fill={primary === null ? 'var(--line)' : replicaColour(primary)}
        />
        <text x={timeToX(at) + 7} y={37} fill={primary === null ? 'var(--ink)' : 'var(--sheet)'}>
          {text}
        </text>
      </g>
    );
  });
}

/** The scale is logarithmic, from 3 ms to 30 s, so that it shows both a usual commit and an outage. */
function latencyToY(ms: number): number {
  return 194 - 90 * clamp(Math.log10(Math.max(3, ms) / 3) / 4);
}

function tickOffsets(span: number, pixels: number): number[] {
  const least = (span * 90) / pixels;
  const unit =
    least > 20_000
      ? 60_000 * 10 ** Math.max(0, Math.floor(Math.log10(least / 60_000)))
      : 10 ** Math.floor(Math.log10(least));
  const step = unit * ([1, 2, 5].find((factor) => factor * unit >= least) ?? 10);
  return Array.from({ length: Math.floor(span / step) + 1 }, (_, index) => index * step);
}

function clamp(share: number): number {
  return Math.min(1, Math.max(0, share));
}
