// The votes that a replica has counted, as a ring of arcs around it, for the pictures of the playground and the
// incident viewer.
//
// The arcs are arranged like the members in the picture (lab/course/play/circle.ts), and by default a voter's arc has
// the voter's colour. So a grey arc shows at a glance whose vote is missing.

import { replicaColour } from '../../../daemon/web-ui/format.ts';
import { onCircle } from '../play/circle.ts';

interface Props {
  readonly radius: number;
  readonly members: number;
  readonly voters: readonly number[];
  readonly colourOf?: (id: number) => string;
}

export function Ring({ radius, members, voters, colourOf = replicaColour }: Props) {
  const end = (position: number) => onCircle(position, members).map((value) => value * radius);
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
