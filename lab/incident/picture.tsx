// The incident viewer's picture of one moment: the replicas in a circle, the votes that each has counted for its next
// height, and the messages that the current step receives.
//
// Each replica is drawn from its own recording, so two replicas may show different votes. A replica is drawn as "not
// recorded" if no recording of this epoch covers the moment. That need not mean that it was down. A connection is
// dashed if either end lacks it.

import { isBetweenViews } from '../../daemon/inspect/why/diagnosis.ts';
import { replicaColour } from '../../daemon/web-ui/format.ts';
import '../course/page/playground.css';
import { formatPhase, isCrashFault, type Vocabulary } from '../../daemon/inspect/why/vocabulary.ts';
import { useWidth } from '../../daemon/web-ui/views/time-axis.tsx';
import { Ring } from '../course/page/ring.tsx';
import { along, type Point, positionsOf } from '../course/play/circle.ts';
import type { Moment } from './player.ts';

/** More replicas than this would overlap. */
export const DRAWN_MAX = 8;

const HEIGHT = 420;

const pointsOf = (count: number, width: number) =>
  positionsOf(count, {
    middle: width / 2,
    reach: Math.min(width / 2 - 84, count > 4 ? 240 : 190),
    top: 90,
    bottom: HEIGHT - 90,
  });

/** `names` determines the colours. */
export function Picture({
  moment,
  names,
  vocabulary,
}: {
  moment: Moment;
  names: readonly string[];
  vocabulary: Vocabulary;
}) {
  const isPbft = !isCrashFault(vocabulary);
  const { seats, frame, frames, member } = moment;
  const [ref, pixels] = useWidth();
  const width = Math.max(pixels, seats.length > 4 ? 520 : 340);
  const points = pointsOf(seats.length, width);
  const self = seats.findIndex(({ name }) => name === member);
  const colourOf = (id: number) => replicaColour(names.indexOf(seats[id]!.name));
  const shown = seats
    .map(({ name }) => frames.get(name))
    .map((each) => (each?.explanation.epoch === frame.explanation.epoch ? each : undefined));
  const lacks = (a: number, b: number) =>
    shown[a]?.explanation.peers.some(({ replica, connected }) => replica === b && !connected);
  return (
    <div ref={ref} class="stage">
      <svg viewBox={`0 0 ${width} ${HEIGHT}`} aria-label="The replicas and their connections">
        {points.flatMap((to, b) =>
          points
            .slice(0, b)
            .map(
              (from, a) =>
                (shown[a] || shown[b]) && (
                  <path
                    key={`${a} ${b}`}
                    class={lacks(a, b) || lacks(b, a) ? 'wire cut' : 'wire'}
                    d={`M${along(from, to, 0)}L${along(from, to, 1)}`}
                  />
                ),
            ),
        )}
        {seats.map(({ id, name }) => {
          const own = shown[id];
          const block = own?.next.candidates.find(({ accepted }) => accepted) ?? own?.next.candidates[0];
          const prepares = block?.prepares ?? [];
          const commits = block?.commits ?? [];
          const votes = isPbft ? `prepares ${prepares.length}, commits ${commits.length}` : `votes ${commits.length}`;
          const phase = own ? formatPhase(`${own.explanation.phase}`, vocabulary).replace('-', ' ') : 'not recorded';
          const leads = vocabulary.hasLeader && own?.explanation.primary === id && !isBetweenViews(own.explanation);
          const y = points[id]![1] < HEIGHT / 2 ? -74 : 68;
          return (
            <g
              key={id}
              class={own ? '' : 'dead'}
              transform={`translate(${points[id]})`}
              style={{ '--c': colourOf(id) }}
            >
              {id === self && <circle class="halo" r={51} stroke="var(--ink)" />}
              <circle class="body" r={28} />
              {own && isPbft && <Ring radius={35} members={seats.length} voters={prepares} colourOf={colourOf} />}
              {own && <Ring radius={isPbft ? 43 : 37} members={seats.length} voters={commits} colourOf={colourOf} />}
              <text class={own && own.next.height > 9999 ? '' : 'height'} y={6}>
                {own ? `${(block ? own.next : own.explanation).height}` : '?'}
              </text>
              <text class="name" y={y}>
                {leads ? `${name} · ${vocabulary.leader}` : name}
              </text>
              <text class="soft" y={y + 16}>
                {block ? votes : phase}
              </text>
            </g>
          );
        })}
        <g class="flights">
          {points.map((point, id) => {
            const [first, ...more] = frame.received.filter(({ from }) => from === id);
            if (first === undefined || id === self) return null;
            const label = more.length === 0 ? first.kind : `${first.kind} +${more.length}`;
            return <Arrow key={id} from={point} to={points[self]!} label={label} colour={colourOf(id)} />;
          })}
        </g>
      </svg>
      <p class="legend soft small">
        {isPbft ? 'Inner ring: prepares. Outer ring: commits.' : 'Ring: votes.'} Dashed line: no connection.
      </p>
    </div>
  );
}

function Arrow({ from, to, label, colour }: { from: Point; to: Point; label: string; colour: string }) {
  const on = (share: number, aside = 0) => along(from, to, share, aside);
  const [x, y] = on(0.45);
  const half = label.length * 3.6 + 7;
  return (
    <g style={{ '--c': colour }}>
      <path stroke="var(--c)" stroke-width={2} d={`M${on(0)}L${on(0.95)}M${on(0.9, 4)}L${on(0.95)}L${on(0.9, -4)}z`} />
      <rect x={x - half} y={y - 10} width={2 * half} height={20} rx={5} />
      <text class="mono" x={x} y={y + 4}>
        {label}
      </text>
    </g>
  );
}
