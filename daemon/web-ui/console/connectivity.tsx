// The console's card that draws which members hear each other. It appears only if the diagnosis has found a split, a
// member that is cut off, or a broken connection.
//
// Each member draws half of a line towards every member that it hears, by its own report. So a whole line means that
// both ends agree, and half a line shows a one-way fault or a missing report.

import type { NetworkOverview } from '../../inspect/reports/feed.ts';
import { joinNames, replicaColour } from '../format.ts';
import { Card } from './cards.tsx';

/** Above this, the drawing is a tangle, and only the sentences remain. */
const DRAWN_MAX = 13;

export function ConnectivityCard({ members, causes }: NetworkOverview) {
  if (!causes.some(({ code }) => ['split', 'cut-off', 'link-down'].includes(code))) return null;

  const heard = members.map(
    ({ name, hears }) => hears && members.filter((to) => to.name === name || hears.includes(to.name)),
  );
  const sides = new Map<string, string[]>();
  for (const [id, some] of heard.entries()) {
    const unreachable = some && members.filter((other) => !some.includes(other)).map(({ name }) => name);
    if (unreachable?.length)
      sides.set(joinNames(unreachable), [...(sides.get(joinNames(unreachable)) ?? []), members[id]!.name]);
  }

  const positionOf = (id: number) => {
    const angle = (2 * Math.PI * (id - 0.5)) / members.length;
    return { x: 130 * Math.sin(angle), y: -75 * Math.cos(angle) };
  };

  return (
    <Card title="Connectivity">
      <div class="hearing">
        {members.length <= DRAWN_MAX && (
          <svg viewBox="-200 -105 400 210" aria-hidden="true">
            {heard.flatMap((some, id) =>
              some
                ?.filter((other) => other !== members[id])
                .map((other) => {
                  const from = positionOf(id);
                  const to = positionOf(members.indexOf(other));
                  const half = { x2: (from.x + to.x) / 2, y2: (from.y + to.y) / 2 };
                  return (
                    <line key={`${id} ${other.name}`} x1={from.x} y1={from.y} {...half} stroke={replicaColour(id)} />
                  );
                }),
            )}
            {members.map(({ name }, id) => (
              <g key={name} transform={`translate(${positionOf(id).x} ${positionOf(id).y})`}>
                <circle r={8} stroke={replicaColour(id)} fill={heard[id] ? replicaColour(id) : 'var(--sheet)'} />
                <text y={positionOf(id).y < 0 ? -14 : 24}>{name}</text>
              </g>
            ))}
          </svg>
        )}
        <div>
          {[...sides].map(([deaf, names]) => (
            <p key={deaf}>
              <b>{joinNames(names)}</b> {names.length === 1 ? 'reports' : 'report'} no messages from {deaf}.
            </p>
          ))}
          <p class="soft small">Each member's half of a line means that it reports messages from the other end.</p>
        </div>
      </div>
    </Card>
  );
}
