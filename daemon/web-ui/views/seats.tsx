// A row with a seat for each member, and a line at the quorum, for the console and the incident viewer. The caller
// decides whose vote counts.
//
// Filled seats come first, so the seats are not in the order of ids. Filled seats beyond the line are the members that
// may still fail, and an empty seat before the line means that there is no quorum.

import { replicaColour, symbolsOf } from '../format.ts';
import type { SeatView } from '../model.ts';

/** `words` replaces the caption, for protocols whose margin is not a simple count. */
export function Seats({ seats, quorum, words }: { seats: readonly SeatView[]; quorum: number; words?: string }) {
  const voting = seats.filter(({ counts }) => counts);
  const symbols = symbolsOf(seats.map(({ name }) => name));
  const spare = voting.length - quorum;
  const margin = spare < 0 ? `${-spare} too few` : `${spare || 'no'} more may fail`;

  return (
    <div class="seats">
      <ul aria-label="Members">
        {[...voting, ...seats.filter(({ counts }) => !counts)].map(({ id, name, counts }, index) => (
          <li
            key={id}
            class={`${counts ? '' : 'empty'} ${index === quorum - 1 ? 'last' : ''}`}
            style={{ '--c': replicaColour(id) }}
            title={name}
          >
            <span aria-hidden="true">{symbols[seats.findIndex((seat) => seat.id === id)]}</span>
            <span class="unseen">{`${name} ${counts ? 'votes' : 'does not vote'}`}</span>
          </li>
        ))}
      </ul>
      <p class="soft">{words ?? `${voting.length} of ${seats.length} vote, a quorum is ${quorum}: ${margin}`}</p>
    </div>
  );
}

/** A replica's name with its colour. */
export function MemberLabel({ id, name, down = false }: { id: number; name: string; down?: boolean }) {
  return (
    <span class={down ? 'who down' : 'who'} style={{ '--c': replicaColour(id) }}>
      {name}
    </span>
  );
}
