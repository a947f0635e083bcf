// The console's column for each member: its state, the share of its votes that arrive, and some figures. The columns
// wrap on a phone and in a large network.
//
// Most figures appear only if they set the member apart, such as a height that lags. So healthy members look alike, and
// the odd one stands out. If the network has no quorum, nobody's vote counts, and a member that answers is not marked
// as failing. The oldest block and the forecast for the disk appear whenever the member reports them.

import { buildConsensusTable, countBlocksIn } from '../../inspect/reports/consensus-table.ts';
import type { MemberStatus, NetworkOverview } from '../../inspect/reports/feed.ts';
import { formatDuration, pluralize, replicaColour } from '../format.ts';
import { MemberLabel } from '../views/seats.tsx';

const STATES = {
  voting: 'votes',
  'not-voting': 'does not vote',
  away: 'does not answer',
  faulty: 'is faulty',
} as const;

const LATE_MS = 1000;

/** A row is hidden if its value is false or null. */
const ROWS: Record<string, (member: MemberStatus, overview: NetworkOverview) => string | number | false | null> = {
  Votes: ({ votes }) => votes !== null && votes.heard < votes.of / 2 && `${votes.heard} of ${votes.of}`,
  Height: ({ height, behindMs, state, isAuxiliary }, { head }) =>
    !isAuxiliary && height !== head.height && (state !== 'voting' || (behindMs ?? 0) >= LATE_MS) && height,
  Head: ({ height, hash }, { members }) =>
    members.some((other) => other.height === height && (other.hash ?? hash) !== hash) && (hash?.slice(0, 8) ?? null),
  Behind: ({ behindMs: ms }) => ms !== null && ms >= LATE_MS && formatDuration(ms),
  Lacks: ({ own }) => own !== null && own.gaps.length > 0 && pluralize(countBlocksIn(own.gaps), 'older block'),
  View: ({ view }, overview) => overview.chain.protocol === 'pbft' && view !== overview.view && view,
  'Last seen': ({ heardMsAgo: ms, state }) => ms !== null && state === 'away' && `${formatDuration(ms)} ago`,
  Version: ({ version }, { warnings }) => warnings.some(({ code }) => code === 'versions') && version,
  'Key since': ({ keyEpoch }) => keyEpoch > 0 && `epoch ${keyEpoch}`,
  'Oldest block': ({ own, height }) => own?.lowest !== undefined && own.lowest <= (height ?? 0) && own.lowest,
  'Disk full in': ({ own }) => typeof own?.diskDaysToFull === 'number' && pluralize(own.diskDaysToFull, 'day'),
};

export function Members({ noQuorum, ...overview }: NetworkOverview & { noQuorum: boolean }) {
  const { members, primary } = overview;
  const consensus = buildConsensusTable(overview);
  const [leader, title] = consensus === null ? [primary, 'primary (leader)'] : [consensus.leader?.name, 'leader'];
  return (
    <div class="members">
      {members.map((member, id) => {
        const { name, state, votes } = member;
        const rows = Object.entries(ROWS).map(([row, cell]) => [row, cell(member, overview) ?? false] as const);
        const waits = noQuorum && state === 'not-voting';
        const isWell = state === 'voting' || waits;
        const share = votes?.of ? votes.heard / votes.of : Number(isWell);

        return (
          <section key={name} class="sheet" aria-label={name} style={{ '--c': replicaColour(id) }}>
            <div class="title">
              <h2 title={`Public key ${member.publicKey}`}>
                <MemberLabel id={id} name={name} down={!isWell} />
              </h2>
              <p class={isWell ? 'soft' : 'alarm'}>
                {name === leader && `${title}, `}
                {member.isAuxiliary && 'auxiliary, '}
                {waits || (consensus !== null && state === 'voting') ? 'answers' : STATES[state]}
              </p>
            </div>
            <div class="share">
              <div style={{ width: `${100 * share}%` }} />
            </div>
            <dl class="small">
              {rows
                .filter(([, value]) => value !== false)
                .map(([row, value]) => (
                  <div key={row}>
                    <dt>{row}</dt>
                    <dd>{value}</dd>
                  </div>
                ))}
            </dl>
          </section>
        );
      })}
    </div>
  );
}
