// Merges the surveys of all tracks (survey.ts) into the timeline and the list of incidents that the viewer shows. Each
// replica's times are first shifted to the network's clock.
//
// A block appears once, when the first replica decides it, and the views follow the most advanced replica. Troubles of
// one kind that overlap in time form one incident, named after the cause that lasted longest. Member numbers change
// with the epoch, so the timeline refers to members by their index in a list of all names.

import type { AxisLabel, BlockMark, Timeline, ViewSpan } from '../../daemon/web-ui/model.ts';
import type { Track } from './load.ts';
import { Player, type TrackPosition, timeOf } from './player.ts';
import { namesOf, type Survey, type Trouble } from './survey.ts';

const TROUBLE_SPANS_MAX = 50;

/** Troubles of one kind that overlap in time. */
export interface TroubleSpan extends Pick<Trouble, 'at' | 'end' | 'kind'> {
  /** The cause that lasted longest at any replica, for how long, and the middle of that time. */
  settled: { readonly words: string; readonly ms: number; readonly position: TrackPosition };
  readonly members: Set<string>;
}

export interface IncidentOverview {
  /** The members of all epochs. The timeline refers to them by index. */
  readonly names: readonly string[];
  readonly from: number;
  readonly to: number;
  readonly timeline: Timeline;
  /** In order of time. */
  readonly troubleSpans: readonly TroubleSpan[];
  /** The longest outage. */
  readonly outage: TroubleSpan | null;
}

const byTime = (a: { at: number }, b: { at: number }): number => a.at - b.at;
export const endOf = (track: Track): number => timeOf(track, track.survey.times.length);

export function overviewOf(tracks: readonly Track[]): IncidentOverview {
  const origins = tracks.map(({ origin }) => origin).sort((a, b) => a.document.epoch - b.document.epoch);
  const names = [...new Set(origins.flatMap(namesOf))];
  const indexOf = ({ origin }: Track, id: number | null) =>
    id === null ? null : names.indexOf(origin.document.members[id]?.name ?? '');
  const all = <Item extends { at: number }>(pick: (survey: Survey) => { items: Item[] }) =>
    tracks
      .flatMap((track) =>
        pick(track.survey).items.map((item) => ({ ...item, at: item.at + track.survey.shiftMs, track })),
      )
      .sort(byTime);
  const to = Math.max(...tracks.map(endOf));

  const blocks: BlockMark[] = [];
  for (const { track, ...block } of all((survey) => survey.blocks))
    if (block.height > (blocks.at(-1)?.height ?? 0))
      blocks.push({ ...block, proposer: indexOf(track, block.proposer) });
  const views = all((survey) => survey.views).map(({ track, ...span }) => ({
    ...span,
    primary: indexOf(track, span.primary),
    epoch: track.origin.document.epoch,
  }));
  // If blocks follow the end of a segment, they may hold the bundles that still waited there.
  const transactions = all((survey) => survey.transactions).filter(
    ({ tookMs, track }) => tookMs !== null || endOf(track) >= (blocks.at(-1)?.at ?? 0),
  );

  const troubleSpans: TroubleSpan[] = [];
  const latest = new Map<Trouble['kind'], TroubleSpan>();
  const player = new Player(tracks);
  for (const { track, ...trouble } of all((survey) => survey.troubles)) {
    const { at, ms, words } = trouble.settled;
    const settled = () => ({ words, ms, position: player.positionAt(at + ms / 2 + track.survey.shiftMs) });
    let troubleSpan = latest.get(trouble.kind);
    if (troubleSpan === undefined || troubleSpan.end < trouble.at) {
      troubleSpan = { at: trouble.at, end: trouble.at, kind: trouble.kind, settled: settled(), members: new Set() };
      troubleSpans.push(troubleSpan);
      latest.set(trouble.kind, troubleSpan);
    }
    troubleSpan.end = Math.max(troubleSpan.end, trouble.end + track.survey.shiftMs);
    if (ms > troubleSpan.settled.ms) troubleSpan.settled = settled();
    troubleSpan.members.add(track.origin.head.member);
  }
  const rank = ({ kind }: TroubleSpan) => (kind === 'outage' ? 1 : 0);
  const [worst] = troubleSpans.sort((a, b) => rank(b) - rank(a) || b.end - b.at - (a.end - a.at));
  return {
    names,
    from: 1000 * Math.floor(Math.min(...tracks.map((track) => timeOf(track, 1))) / 1000),
    to,
    timeline: {
      views: mergeViews(views, blocks),
      blocks,
      transactions,
      notes: tracks.flatMap((track) => notesOf(track, to)).sort(byTime),
    },
    troubleSpans: troubleSpans.slice(0, TROUBLE_SPANS_MAX).sort(byTime),
    outage: worst?.kind === 'outage' ? worst : null,
  };
}

/**
 * Follows the most advanced replica. A new block ends a view change, because the others have evidently not joined it.
 */
function mergeViews(spans: readonly (ViewSpan & { epoch: number })[], blocks: readonly BlockMark[]): ViewSpan[] {
  const merged: ViewSpan[] = [];
  let active: (typeof spans)[number] | undefined;
  for (const each of [...spans, ...blocks].sort(byTime)) {
    const isChanging = merged.at(-1)?.primary === null;
    if ('height' in each) {
      if (isChanging && active !== undefined) merged.push({ ...active, at: each.at });
      continue;
    }
    const ahead: number = active === undefined ? 1 : each.epoch - active.epoch || each.view - active.view;
    if (ahead <= 0 || (each.primary === null && isChanging)) continue;
    merged.push(each);
    if (each.primary !== null) active = each;
  }
  return merged;
}

/** Copies of running replicas' files all end at about the same time, which is not worth a note. */
const COPY_MS = 1_000;

function notesOf(track: Track, to: number): AxisLabel[] {
  const { member } = track.origin.head;
  const at = endOf(track);
  if (track.survey.threw !== '') return [{ at, words: `the core of ${member} throws` }];
  return track.ending === 'closed' || to - at < COPY_MS ? [] : [{ at, words: `the recording of ${member} breaks off` }];
}
