// A column for each member. The columns wrap on a phone and in a large network.

import type { Picture, Seat } from '../../inspect/reports/feed.ts';
import { duration, hue, sentence } from '../format.ts';
import { Who } from '../views/seats.tsx';

const STATES = {
  voting: 'votes',
  'not-voting': 'does not vote',
  away: 'does not answer',
  faulty: 'is faulty',
} as const;

/** A row is omitted if no member has a value for it. */
const ROWS: Record<string, (seat: Seat) => string | number | null> = {
  Votes: ({ votes }) => (votes?.of ? `${votes.heard} of ${votes.of}` : null),
  Height: ({ height }) => height,
  Head: ({ hash }) => hash?.slice(0, 8) ?? null,
  Behind: ({ behindMs }) => (behindMs === null ? null : behindMs === 0 ? 'no' : duration(behindMs)),
  View: ({ view }) => view,
  Heard: ({ heardMsAgo: ms }) => (ms === null ? null : ms < 1000 ? 'now' : `${duration(ms)} ago`),
  Clock: ({ clockOffMs: ms }) => (ms === null ? null : `${ms < 0 ? '−' : '+'}${duration(Math.abs(ms))}`),
  Disk: ({ diskLow, diskFreeBytes: free }) =>
    diskLow ? 'nearly full' : free === null ? null : `${(free / 1e9).toFixed(free < 1e10 ? 1 : 0)} GB free`,
  Version: ({ version }) => version,
  'Key of': ({ keyEpoch }) => `epoch ${keyEpoch}`,
};

export function Members({ members, primary, level, headline, noQuorum }: Picture & { noQuorum: boolean }) {
  const rows = Object.entries(ROWS).filter(([, cell]) => members.some((seat) => cell(seat) !== null));
  return (
    <div class="members">
      {members.map((seat, id) => {
        const { name, state, votes, words } = seat;
        const waits = noQuorum && state === 'not-voting';
        const isWell = state === 'voting' || waits;
        const share = votes?.of ? votes.heard / votes.of : Number(isWell);
        return (
          <section key={name} class="sheet" aria-label={name} style={{ '--c': hue(id) }}>
            <div class="title">
              <h2 title={`Public key ${seat.publicKey}`}>
                <Who id={id} name={name} down={!isWell} />
              </h2>
              <p class={isWell ? 'soft' : 'alarm'}>
                {name === primary && 'primary, '}
                {waits ? 'answers' : STATES[state]}
              </p>
            </div>
            <div class="share">
              <div style={{ width: `${100 * share}%` }} />
            </div>
            <dl class="small">
              {rows.map(([row, cell]) => (
                <div key={row}>
                  <dt>{row}</dt>
                  <dd>
                    {cell(seat) ?? (
                      <span class="soft" title="unknown">
                        –
                      </span>
                    )}
                  </dd>
                </div>
              ))}
            </dl>
            {level !== 'well' && words !== null && words !== headline && (
              <p class="says soft small">“{sentence(words)}”</p>
            )}
          </section>
        );
      })}
    </div>
  );
}
