// The playground's moving picture, in SVG: Alice, the wallets, the replicas with their votes and timers, and the
// messages in flight. The theatre and the lanes of the race use it.
//
// The picture has no state and no animation of its own. It is a function of a run and a time, so it can be paused, or
// drawn for any earlier moment. sim/play/moment.ts says what to show, and this file only says where. With more than
// five members, it leaves out most words.

import { along, PEOPLE, type Point, positionsOf, STAGE } from '../../inspect/circle.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import {
  flightsAt,
  frameAt,
  lookOf,
  type MessageLook,
  nameOf,
  replicaAt,
  submissionsAt,
  tallyAt,
  WALLET_LABELS,
  walletsAt,
} from '../../sim/play/moment.ts';
import { connectionName, DELAY_MS, type Run } from '../../sim/play/play.ts';
import { hue } from '../format.ts';
import { Ring } from '../views/ring.tsx';

interface Props {
  readonly run: Run;
  readonly at: number;
  /** `alone` draws only node-0, and `small` leaves out most words. */
  readonly view?: 'alone' | 'small' | undefined;
  readonly chosen?: number | null;
  readonly onReplica?: (id: number) => void;
  readonly onConnection?: (a: number, b: number) => void;
}

const TIMER_RADIUS = 43;
/** With more members the picture is crowded: it draws them smaller, and with fewer words. */
const ROOMY_MEMBERS_MAX = 5;

export function Stage(props: Props) {
  const { run, at, view, onConnection } = props;
  const frame = frameAt(run, at);
  const points = view === 'alone' ? [[STAGE.middle, 230] as const] : positionsOf(frame.members, areaOf(frame.members));
  const pairs = points.flatMap((_, b) => points.slice(0, b).map((_, a) => [a, b] as const));
  const rim = frame.members > ROOMY_MEMBERS_MAX ? 28 : STAGE.rim;
  const flying = flightsAt(run, at).map((flight) => ({ ...flight, look: lookOf(run, flight) }));
  return (
    <svg
      class={`stage ${view ?? ''}`}
      viewBox={`0 0 ${STAGE.width} ${STAGE.height}`}
      aria-label="Alice, the wallets and the replicas"
      aria-hidden={view === 'small'}
    >
      {pairs.map(([a, b]) => {
        const isCut = frame.cut.includes(connectionName(a, b));
        const on = (share: number) => along(points[a]!, points[b]!, share, 0, rim);
        const d = `M${on(0)}L${on(1)}`;
        const label = `${isCut ? 'Repair' : 'Cut'} ${nameOf(a)} to ${nameOf(b)}`;
        return (
          <g
            key={connectionName(a, b)}
            class={isCut ? 'wire cut' : 'wire'}
            {...(onConnection && button(label, () => onConnection(a, b)))}
          >
            <path class="reach" d={d} />
            <path d={d} />
            {isCut && <path class="cross" d={`M${on(0.4)}m-6 -6l12 12m0 -12l-12 12`} />}
          </g>
        );
      })}
      <People {...props} />
      {points.map((point, id) => (
        <Replica key={id} {...props} id={id} point={point} />
      ))}
      <g class="flights">
        {/* Labels are drawn on top. */}
        {flying
          .sort((a, b) => a.look.label.length - b.look.label.length)
          .map(({ from, to, look, lost, ...flight }, index) => {
            const share = (at - flight.at) / (flight.until - flight.at);
            // A message to a dead replica would only crowd the picture.
            if (!points[from] || !points[to] || (lost && !frame.replicas[to])) return null;
            const position = along(points[from], points[to], share, 12, rim);
            return (
              <g
                key={index}
                transform={`translate(${position})`}
                opacity={lost ? Math.max(0, 1 - 2.5 * share) : 1}
                style={{ '--c': hue(from) }}
              >
                <Message {...look} />
              </g>
            );
          })}
        {submissionsAt(run, at).map(
          ({ to, name, at: sentAt }, index) =>
            points[to] && (
              <g
                key={`${name} ${index}`}
                transform={`translate(${along(PEOPLE.alice, points[to], (at - sentAt) / DELAY_MS, 0, 30)})`}
                style={{ '--c': 'var(--ink)' }}
              >
                <Message shape="label" label={name} signers={[]} isInvented={false} />
              </g>
            ),
        )}
      </g>
    </svg>
  );
}

/** Returns the area in which the replicas stand. A crowded picture needs more room, and a square less width. */
function areaOf(members: number) {
  if (members > ROOMY_MEMBERS_MAX) return { ...STAGE, reach: 156, top: 112, bottom: 346 };
  return members === 4 ? { ...STAGE, reach: 116 } : STAGE;
}

function People({ run, at, view }: Props) {
  const wallets = walletsAt(run, at, (id) => view !== 'alone' || id === 0);
  const isFork = wallets.filter(({ state }) => state === 'paid').length > 1;
  return (
    <>
      <g class="person" transform={`translate(${PEOPLE.alice})`}>
        <circle cx={-24} cy={-7} r={6} />
        <path d="M-35 13a11 11 0 0 1 22 0z" />
        <text class="name" x={12} y={6}>
          Alice
        </text>
      </g>
      {wallets.map(({ owner, state }, index) => (
        <g
          key={owner}
          class={`wallet ${isFork ? 'forked' : state}`}
          transform={`translate(${index === 0 ? PEOPLE.left : PEOPLE.right})`}
        >
          <rect x={-56} y={-22} width={112} height={44} rx={8} />
          <text y={-5}>{owner}’s wallet</text>
          <text class="name" y={13}>
            {WALLET_LABELS[state]}
          </text>
        </g>
      ))}
    </>
  );
}

function Replica({ run, at, view, chosen, onReplica, id, point }: Props & { id: number; point: Point }) {
  const { members, stolen, replicas } = frameAt(run, at);
  const { block, isDecided, prepares, commits, timer, ...words } = replicaAt(run, id, at);
  const isAlone = view === 'alone';
  const { role, state } = isAlone && replicas[id] ? { role: 'server', state: isDecided ? 'in the log' : '' } : words;
  const isPbft = isByzantine(run.script.protocol);
  const hasRings = replicas[id] && !isAlone && state !== 'asleep';
  const scale = members > ROOMY_MEMBERS_MAX ? 0.72 : 1;
  const isAbove = point[1] < STAGE.bottom - (members > ROOMY_MEMBERS_MAX ? 90 : 20) && !isAlone;
  const y = isAbove ? -TIMER_RADIUS * scale - (members > ROOMY_MEMBERS_MAX ? 6 : 21) : TIMER_RADIUS * scale + 16;
  const label = [nameOf(id), role, block, state].filter(Boolean).join(', ');
  const content = state === 'asleep' ? 'z z z' : block.replace('new member', 'change').replace(/ \+.*/, '+');
  const shortName = stolen.includes(id) ? `${nameOf(id)} lies` : nameOf(id);
  const looks = [replicas[id] ? '' : 'dead', state === 'asleep' ? 'asleep' : '', isDecided ? 'decided' : ''];
  return (
    <g class={`replica ${looks.join(' ')}`} transform={`translate(${point})`} style={{ '--c': hue(id) }}>
      <g transform={`scale(${scale})`}>
        <circle {...(onReplica && button(label, () => onReplica(id), id === chosen))} class="halo" r={TIMER_RADIUS} />
        <circle class="body" r={28} />
        {hasRings && isPbft && <Ring radius={32.5} members={members} voters={prepares} />}
        {hasRings && <Ring radius={isPbft ? 38 : 33} members={members} voters={commits} />}
        {timer !== null && !isAlone && (
          <circle
            class="timer"
            r={TIMER_RADIUS}
            pathLength={1}
            stroke-dasharray={`${timer} 1`}
            transform="rotate(-90)"
          />
        )}
        <text class={replicas[id] ? 'held' : 'height'} y={replicas[id] ? 4 : 6}>
          {replicas[id] ? content : '×'}
        </text>
      </g>
      <text class={stolen.includes(id) ? 'name liar' : 'name'} y={y}>
        {view === 'small' || members > ROOMY_MEMBERS_MAX ? shortName : `${nameOf(id)} · ${role}`}
      </text>
      {members <= ROOMY_MEMBERS_MAX && (
        <text class="state soft" y={y + 15}>
          {state}
        </text>
      )}
    </g>
  );
}

function Message({ shape, label, signers, isInvented }: MessageLook) {
  if (shape !== 'label') return <circle class={shape} r={shape === 'first' || shape === 'vote' ? 5 : 2} />;
  const half = label.length * 3.4 + 7;
  const hasSigners = signers.length > 0;
  const plainLook = isInvented ? 'invented' : '';
  return (
    <g class={hasSigners ? 'certificate' : plainLook}>
      <rect x={-half} y={-10} width={2 * half} height={hasSigners ? 32 : 20} rx={5} />
      <text y={4}>{label}</text>
      {signers.map((id, index) => (
        <circle key={id} cx={11 * index - 5.5 * (signers.length - 1)} cy={14} r={4.5} fill={hue(id)} />
      ))}
    </g>
  );
}

/** Draws the votes that each value of the first slot has, and the empty places of those that it needs. */
export function Tally({ run, at }: { run: Run; at: number }) {
  const { need, votes } = tallyAt(run, at);
  const { stolen } = frameAt(run, at);
  const lookOfVoter = (id: number) => (stolen.includes(id) ? 'stolen' : '');
  return (
    <ul class="tally" aria-label="Votes">
      {[...votes].map(([name, voters]) => (
        <li key={name}>
          <b>{name}</b>
          {Array.from({ length: Math.max(need, voters.length) }, (_, position) => voters[position]).map(
            (id, position) => (
              <span
                key={position}
                class={id === undefined ? 'open' : lookOfVoter(id)}
                style={{ '--c': hue(id ?? null) }}
              >
                {id}
              </span>
            ),
          )}
          {voters.length >= need ? 'enough' : `${need - voters.length} missing`}
        </li>
      ))}
    </ul>
  );
}

function button(label: string, onClick: () => void, isExpanded?: boolean) {
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    onClick();
  };
  return { role: 'button', tabindex: 0, 'aria-label': label, 'aria-expanded': isExpanded, onClick, onKeyDown } as const;
}
