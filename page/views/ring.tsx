// The votes that a replica has counted, as arcs that are arranged like the voters around it.

import { onCircle } from '../../inspect/circle.ts';
import { hue } from '../format.ts';

interface Props {
  readonly radius: number;
  readonly members: number;
  readonly voters: readonly number[];
  readonly colourOf?: (id: number) => string;
}

export function Ring({ radius, members, voters, colourOf = hue }: Props) {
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
