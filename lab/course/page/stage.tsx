// The playground's moving picture, in SVG: Alice, the wallets, the replicas with their votes and timers, and the
// messages in flight. The theatre and the lanes of the race use it.
//
// The stage has no state and no animation of its own. It draws a `Picture` (lab/course/play/picture.ts), which says
// what to show, and this file only says where.
//
// Two rules keep it readable:
//   - A colour stands for a value, and never for a replica. So a fork has two colours.
//   - No word moves. A message travels as an arrow or a dot, and its words stand in a bubble at its sender. Each
//     replica has a place of its own for its name and two more lines, so labels do not overlap at any moment.
// With more than five members, the stage leaves out most words.

import { replicaColour } from '../../../daemon/web-ui/format.ts';
import { along, PEOPLE, type Point, positionsOf, STAGE } from '../play/circle.ts';
import { nameOf, WALLET_LABELS } from '../play/moment.ts';
import { colourNumberOf, shortNameOf } from '../play/payments.ts';
import { ALICE, type MessagePicture, type Picture } from '../play/picture.ts';
import { connectionName } from '../play/play.ts';
import { Ring } from './ring.tsx';

export interface StageProps {
  readonly picture: Picture;
  /** True to leave out most words. */
  readonly isSmall?: boolean;
  readonly chosen?: number | null;
  readonly onReplica?: (id: number) => void;
  readonly onConnection?: (a: number, b: number) => void;
}

const AREA = { middle: STAGE.middle, reach: 132, top: 142, bottom: 292 };
const HEIGHT = 384;
/** The height of the row with Alice and the wallets. */
const PEOPLE_HEIGHT = 50;
const RADIUS = { body: 24, ring: 28.5, outerRing: 33.5, timer: 35 };
const LINE_HEIGHT = 17;
/** The width of a character in a bubble, in the widest of the usual fonts. */
const CHAR_WIDTH = 6.7;
/** With more members the picture is crowded: it draws them smaller, and with fewer words. */
const ROOMY_MEMBERS_MAX = 5;

/** Returns the CSS colour of a value, or grey if the value pays nobody. */
export const colourOf = (value: string): string => replicaColour(colourNumberOf(value));

/** A refusal is outlined, so that nobody takes its red for a value. */
const paintOf = ({ shape, value }: MessagePicture) => ({ class: shape, style: { '--c': colourOf(value) } });

export function Stage(props: StageProps) {
  const { picture, isSmall = false, onConnection } = props;
  const { replicas, messages, wallets, cut } = picture;
  const isCrowded = replicas.length > ROOMY_MEMBERS_MAX;
  const points = pointsOf(replicas.length);
  const pairs = points.flatMap((_, b) => points.slice(0, b).map((_, a) => [a, b] as const));
  const rim = isCrowded ? 24 : 32;
  const top = wallets.length > 0 ? 0 : PEOPLE_HEIGHT;
  const saidBy = (id: number) => (isSmall || isCrowded ? [] : messages.filter(({ from }) => from === id));
  return (
    <svg
      class={isSmall ? 'stage small' : 'stage'}
      viewBox={`0 ${top} ${STAGE.width} ${HEIGHT - top}`}
      aria-label="The servers and their messages"
      aria-hidden={isSmall}
    >
      {pairs.map(([a, b]) => {
        const isCut = cut.includes(connectionName(a, b));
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
            {isCut && <path class="cross" d={`M${on(0.25)}m-4 -4l8 8m0 -8l-8 8`} />}
          </g>
        );
      })}
      {wallets.length > 0 && <People {...picture} />}
      {points.map((point, id) => (
        <Replica key={id} {...props} {...{ id, point }} isSpeaking={linesOf(saidBy(id)).length > 0} />
      ))}
      <g class="flights">
        {messages.map((message, index) => {
          const { from, to, share, isLost } = message;
          const start = from === ALICE ? PEOPLE.alice : points[from];
          // A message to a dead replica would only crowd the picture.
          if (!start || !points[to] || from === to || (isLost && replicas[to]!.isDown)) return null;
          const [x, y] = along(start, points[to], share, 6, rim);
          const degrees = (Math.atan2(points[to][1] - start[1], points[to][0] - start[0]) * 180) / Math.PI;
          return (
            <g
              key={index}
              transform={`translate(${x} ${y}) rotate(${degrees})`}
              opacity={isLost ? Math.max(0, 1 - 2 * share) : 1}
              {...paintOf(message)}
            >
              <Dot {...message} />
            </g>
          );
        })}
        <Bubble messages={saidBy(ALICE)} x={248} y={PEOPLE.alice[1]} grows={0} />
        {points.map(([x, y], id) => {
          const side = sideOf([x, y]);
          return <Bubble key={id} messages={saidBy(id)} x={x} y={y + side * 54} grows={side} />;
        })}
      </g>
    </svg>
  );
}

/** Returns where the replicas stand. A crowded picture needs more room, and a square less width. */
function pointsOf(members: number): Point[] {
  if (members === 1) return [[AREA.middle, 200]];
  if (members > ROOMY_MEMBERS_MAX) return positionsOf(members, { ...AREA, reach: 156, top: 104, bottom: 330 });
  return positionsOf(members, members === 5 ? AREA : { ...AREA, reach: 104 });
}

/** Returns -1 if a replica's words stand above it, and 1 if below. */
const sideOf = ([, y]: Point): number => (y < 260 ? -1 : 1);

function People({ wallets }: Picture) {
  const isFork = wallets.filter(({ state }) => state === 'paid').length > 1;
  return (
    <>
      <g class="person" transform={`translate(${PEOPLE.alice})`}>
        <circle cy={-7} r={6} />
        <path d="M-11 13a11 11 0 0 1 22 0z" />
        <text class="name" x={-38} y={6}>
          Alice
        </text>
      </g>
      {wallets.map(({ owner, state }, index) => (
        <g
          key={owner}
          class={`wallet ${state} ${isFork ? 'forked' : ''}`}
          transform={`translate(${index === 0 ? PEOPLE.left : PEOPLE.right})`}
          style={{ '--c': colourOf(`pay ${owner}`) }}
        >
          {isFork && <rect class="alarm" x={-56} y={-24} width={112} height={48} rx={11} />}
          <rect x={-52} y={-20} width={104} height={40} rx={8} />
          <text y={-4}>{owner}’s wallet</text>
          <text class="name" y={13}>
            {WALLET_LABELS[state]}
          </text>
        </g>
      ))}
    </>
  );
}

function Replica(props: StageProps & { id: number; point: Point; isSpeaking: boolean }) {
  const { picture, isSmall, chosen, onReplica, id, point, isSpeaking } = props;
  const { role, state, block, isDecided, isDown, isLiar, prepares, commits, timer } = picture.replicas[id]!;
  const members = picture.replicas.length;
  const isCrowded = members > ROOMY_MEMBERS_MAX;
  const isAsleep = state === 'asleep';
  const scale = isCrowded ? 0.72 : 1;
  const side = sideOf(point);
  const nameY = side * (RADIUS.timer * scale + 10) + 4;
  const label = [nameOf(id), role, block, state].filter(Boolean).join(', ');
  const content = isAsleep ? 'z z z' : shortNameOf(block);
  const shortName = isLiar ? `${nameOf(id)} lies` : nameOf(id);
  const leads = /leader|primary|coordinator/.test(role);
  const looks = Object.entries({ dead: isDown, asleep: isAsleep, decided: isDecided, leads }).filter(([, is]) => is);
  const ring = (radius: number, voters: readonly number[]) =>
    voters.length > 0 && <Ring {...{ radius, members, voters }} colourOf={() => 'var(--c)'} />;
  return (
    <g
      class={`replica ${looks.map(([name]) => name).join(' ')}`}
      transform={`translate(${point})`}
      style={{ '--c': colourOf(block) }}
    >
      <g transform={`scale(${scale})`}>
        <circle {...(onReplica && button(label, () => onReplica(id), id === chosen))} class="halo" r={RADIUS.timer} />
        <circle class="body" r={RADIUS.body} />
        {ring(RADIUS.ring, prepares)}
        {ring(picture.hasPrepares ? RADIUS.outerRing : RADIUS.ring, commits)}
        {timer !== null && (
          <circle
            class="timer"
            r={RADIUS.timer}
            pathLength={1}
            stroke-dasharray={`${timer} 1`}
            transform="rotate(-90)"
          />
        )}
        <text class={isDown ? 'height' : 'held'} y={isDown ? 6 : 4}>
          {isDown ? '×' : content}
        </text>
      </g>
      <text class={isLiar ? 'name liar' : 'name'} y={nameY}>
        {isSmall || isCrowded ? shortName : `${nameOf(id)} · ${role}`}
      </text>
      {!isCrowded && !isSpeaking && (
        <text class="state soft" y={nameY + side * LINE_HEIGHT}>
          {state}
        </text>
      )}
    </g>
  );
}

/** A message with words is an arrow, so that a paused picture shows its direction. A vote is a circle. */
function Dot({ shape, label }: MessagePicture) {
  if (label !== '') return <path class="dot" d="M10 0L-7 7.5L-3 0L-7 -7.5z" />;
  return <circle class="dot" r={shape === 'aside' || shape === 'minor' ? 2 : 5} />;
}

/** Returns the lines of one sender's bubble: both lines of its message, or else the labels of two different ones. */
function linesOf(messages: readonly MessagePicture[]): { text: string; message: MessagePicture }[] {
  const byLabel = new Map(messages.filter(({ label }) => label !== '').map((each) => [each.label, each]));
  const [first, second] = byLabel.values();
  if (first === undefined) return [];
  const below = second ? { text: second.label, message: second } : { text: first.detail, message: first };
  return [{ text: first.label, message: first }, below].filter(({ text }) => text !== '');
}

/** `grows` is -1 if the bubble stands above `y`, 1 if below, and 0 if around it. */
function Bubble({ messages, x, y, grows }: { messages: MessagePicture[]; x: number; y: number; grows: number }) {
  const lines = linesOf(messages);
  if (lines.length === 0) return null;
  const width = Math.max(...lines.map(({ text }) => text.length)) * CHAR_WIDTH + 12;
  const middle = Math.max(width / 2, Math.min(STAGE.width - width / 2, x));
  const top = y + ((grows - 1) * lines.length * LINE_HEIGHT) / 2;
  const isOne = lines.every(({ message }) => message === lines[0]!.message);
  const boxes = isOne ? lines.slice(0, 1) : lines;
  const height = (lines.length * LINE_HEIGHT) / boxes.length;
  return (
    <g class="bubble" transform={`translate(${middle} ${top})`}>
      {boxes.map(({ text, message }, index) => (
        <rect key={text} x={-width / 2} y={index * height} {...{ width, height }} rx={6} {...paintOf(message)} />
      ))}
      {lines.map(({ text, message }, index) => (
        <text key={text} y={index * LINE_HEIGHT + 12.5} class={message.shape}>
          {text}
        </text>
      ))}
    </g>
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
