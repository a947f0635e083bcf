// The moving picture: replicas with the votes that each has counted, their connections, and the messages in flight.

import { toHex } from '../../crypto/bytes.ts';
import { hasLeader, isByzantine } from '../../protocol/base/modes.ts';
import { describeMessage, valueIn } from '../../protocol/wire/describe.ts';
import { connectionName, type Flight, type PlayFrame, type Run } from '../../sim/play/play.ts';
import { hue } from '../format.ts';
import { useWidth } from '../views/time-axis.tsx';
import { fingerprint, frameAt, nameOf } from './reading.ts';

type Point = readonly [number, number];
export const HEIGHT = 420;
const RADIUS = 46;
const FINAL_VOTES = ['commit', 'accepted', 'fast-accepted', 'appended'];

interface Props {
  readonly run: Run;
  readonly at: number;
  readonly chosen: number | null;
  readonly onReplica: (id: number) => void;
  readonly onLink: (a: number, b: number) => void;
}

export function Stage({ run, at, chosen, onReplica, onLink }: Props) {
  const [ref, pixels] = useWidth();
  const frame = frameAt(run, at);
  const width = Math.max(pixels, frame.members > 4 ? 520 : 360);
  const points = placesOf(frame.members, width);
  // Large messages have labels, and are drawn on top.
  const flying = flightsAt(run, at).sort((a, b) => a.signed.payload.length - b.signed.payload.length);
  const pairs = points.flatMap((_, b) => points.slice(0, b).map((_, a) => [a, b] as const));
  return (
    <div ref={ref} class="stage">
      <svg viewBox={`0 0 ${width} ${HEIGHT}`} aria-label="The replicas and their connections">
        {pairs.map(([a, b]) => {
          const isCut = frame.cut.includes(connectionName(a, b));
          const on = (share: number) => along(points[a]!, points[b]!, share);
          const d = `M${on(0)}L${on(1)}`;
          return (
            <g
              key={connectionName(a, b)}
              class={isCut ? 'wire cut' : 'wire'}
              {...button(`${isCut ? 'Repair' : 'Cut'} ${nameOf(a)} to ${nameOf(b)}`, () => onLink(a, b))}
            >
              <path class="reach" d={d} />
              <path d={d} />
              {isCut && <path class="cross" d={`M${on(0.35)}m-6 -6l12 12m0 -12l-12 12`} />}
            </g>
          );
        })}
        {points.map((point, id) => (
          <Replica key={id} {...{ run, frame, id, point }} isChosen={id === chosen} onClick={() => onReplica(id)} />
        ))}
        <g class="flights">
          {flying.map((flight, index) => {
            const [from, to] = [points[flight.from], points[flight.to]];
            if (!from || !to) return null;
            const share = (at - flight.at) / (flight.until - flight.at);
            return (
              <g
                key={index}
                transform={`translate(${along(from, to, share, 12)})`}
                opacity={flight.lost ? Math.max(0, 1 - 3 * share) : 1}
                style={{ '--c': hue(flight.from) }}
              >
                <Message run={run} flight={flight} />
              </g>
            );
          })}
        </g>
      </svg>
      <p class="legend soft small">
        <span class="proposal">proposal</span>
        {isByzantine(run.script.protocol) && <span class="prepare">prepare, inner ring</span>}
        <span>{isByzantine(run.script.protocol) ? 'commit, outer ring' : 'vote, ring'}</span>
        <span class="other">other message</span>
      </p>
    </div>
  );
}

function Replica({
  run,
  frame,
  id,
  point,
  isChosen,
  onClick,
}: {
  run: Run;
  frame: PlayFrame;
  id: number;
  point: Point;
  isChosen: boolean;
  onClick: () => void;
}) {
  const replica = frame.replicas[id];
  const block = replica?.next.candidates.find(({ accepted }) => accepted) ?? replica?.next.candidates[0];
  const height = block ? replica?.next.height : replica?.explanation.height;
  const isPbft = isByzantine(run.script.protocol);
  const role = roleOf(run, frame, id);
  // A core drops the votes of a decided block, but the certificate still names them.
  const decided = run.decisions.find((each) => each.id === id && each.height === height)?.commits ?? [];
  const [prepares, commits] = [block?.prepares ?? [], block?.commits ?? decided];
  const votes = isPbft ? `prepares ${prepares.length}, commits ${commits.length}` : `votes ${commits.length}`;
  const state = !replica ? '' : block ? votes : height === 0 ? 'waiting' : `decided block ${height}`;
  const y = point[1] < HEIGHT / 2 ? -72 : 66;
  return (
    <g class={replica ? 'replica' : 'replica dead'} transform={`translate(${point})`} style={{ '--c': hue(id) }}>
      <circle
        {...button([nameOf(id), role, block && `block ${height}`, state].filter(Boolean).join(', '), onClick, isChosen)}
        class="halo"
        r={RADIUS + 5}
      />
      <circle class="body" r={28} />
      {replica && isPbft && <Ring radius={35} members={frame.members} voters={prepares} />}
      {replica && <Ring radius={isPbft ? 43 : 37} members={frame.members} voters={commits} />}
      <text class="height" y={replica && height ? 1 : 6}>
        {replica ? height : '×'}
      </text>
      {replica && height !== 0 && (
        <text class="mono soft" y={16}>
          {fingerprint((block ?? replica.explanation).hash)}
        </text>
      )}
      <text class={frame.stolen.includes(id) ? 'name liar' : 'name'} y={y}>
        {nameOf(id)}
        {role && ` · ${role}`}
      </text>
      <text class="soft" y={y + 16}>
        {state}
      </text>
    </g>
  );
}

function roleOf({ script }: Run, { replicas, stolen, deceived }: PlayFrame, id: number): string {
  const explanation = replicas[id]?.explanation;
  if (explanation === undefined) return 'down';
  const { phase, primary } = explanation;
  const leads = hasLeader(script) && primary === id && phase !== 'view-change';
  if (stolen.includes(id)) return leads ? 'lying leader' : 'liar';
  if (phase !== 'idle' && phase !== 'ordering') return phase.replace('-', ' ');
  return leads ? 'leader' : deceived.includes(id) && stolen.length > 0 ? 'deceived' : '';
}

/** The arcs are arranged like the voters on the stage. */
export function Ring({
  radius,
  members,
  voters,
  colourOf = hue,
}: {
  radius: number;
  members: number;
  voters: readonly number[];
  colourOf?: (id: number) => string;
}) {
  const end = (turn: number) => onCircle(turn, members).map((value) => value * radius);
  return (
    <g class="ring">
      {Array.from({ length: members }, (_, id) => (
        <path
          key={id}
          stroke={voters.includes(id) ? colourOf(id) : 'var(--mute)'}
          d={`M${end(id - 0.46)}A${radius} ${radius} 0 0 1 ${end(id + 0.46)}`}
        />
      ))}
    </g>
  );
}

function Message({
  run,
  flight: {
    signed: { message },
  },
}: {
  run: Run;
  flight: Flight;
}) {
  const block =
    message.kind === 'pre-prepare' ? message.block : message.kind === 'outline' ? message : valueIn(message);
  let label = block && fingerprint(block.hash);
  if (message.kind === 'view-change')
    label = message.prepared ? `keep ${fingerprint(message.prepared.hash)}` : 'next view';
  if (message.kind === 'new-view') label = `view ${message.view}`;
  if (message.kind === 'paxos-prepare' || message.kind === 'request-vote') label = 'follow me?';
  if (message.kind === 'promise' || message.kind === 'vote') label = 'yes';
  if (label === null) {
    if (message.kind === 'prepare') return <circle class="hollow" r={5} />;
    return FINAL_VOTES.includes(message.kind) ? <circle r={6} /> : <circle class="faint" r={2} />;
  }
  const half = label.length * 3.6 + 7;
  return (
    <>
      <rect
        class={block && run.invented.has(toHex(block.hash)) ? 'invented' : ''}
        x={-half}
        y={-10}
        width={2 * half}
        height={20}
        rx={5}
      />
      <text class="mono" y={4}>
        {label}
      </text>
    </>
  );
}

/** The same messages as text. */
export function InFlight({ run, at }: { run: Run; at: number }) {
  const flights = flightsAt(run, at);
  return (
    <details>
      <summary>Messages in flight: {flights.length}</summary>
      {flights.map(({ from, to, signed, lost }, index) => (
        <p
          key={index}
          class="mono small"
        >{`${nameOf(from)} to ${nameOf(to)}: ${describeMessage(signed.message)}${lost ? ' (lost)' : ''}`}</p>
      ))}
    </details>
  );
}

const flightsAt = ({ flights }: Run, at: number) => flights.filter((each) => each.at <= at && at < each.until);

function button(label: string, onClick: () => void, isExpanded?: boolean) {
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    onClick();
  };
  return { role: 'button', tabindex: 0, 'aria-label': label, 'aria-expanded': isExpanded, onClick, onKeyDown } as const;
}

function onCircle(turn: number, members: number): Point {
  const angle = (2 * Math.PI * (turn - (members % 2 === 0 ? 0.5 : 0))) / members;
  return [Math.sin(angle), -Math.cos(angle)];
}

/** Stretches a regular polygon over the stage. */
export function placesOf(members: number, width: number): Point[] {
  const corners = Array.from({ length: members }, (_, id) => onCircle(id, members));
  const ys = corners.map(([, y]) => y);
  const [top, bottom] = [Math.min(...ys), Math.max(...ys)];
  const scale = Math.min(width / 2 - 84, members > 4 ? 240 : 190) / Math.max(...corners.map(([x]) => x));
  return corners.map(([x, y]) => [width / 2 + x * scale, 90 + ((y - top) / (bottom - top)) * (HEIGHT - 180)]);
}

/** Returns a point between the rims of two replicas. `aside` separates the two directions. */
export function along([ax, ay]: Point, [bx, by]: Point, share: number, aside = 0): Point {
  const length = Math.hypot(bx - ax, by - ay);
  const [dx, dy] = [(bx - ax) / length, (by - ay) / length];
  const way = RADIUS + share * (length - 2 * RADIUS);
  return [ax + dx * way - dy * aside, ay + dy * way + dx * aside];
}
