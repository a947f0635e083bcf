// The geometry of the pictures in which replicas stand in a circle. The pages and the SVG film of `npm run sim` share
// it, so that they draw the same figure.
//
// Coordinates are those of SVG: y grows downwards. Member 0 is at the top, or just left of it if the number of members
// is even, and the other members follow clockwise.

export type Point = readonly [x: number, y: number];

/** The area of the replicas' centres. `reach` is the largest distance from the middle. */
export interface Area {
  readonly middle: number;
  readonly reach: number;
  readonly top: number;
  readonly bottom: number;
}

/** The playground's picture, and the positions of Alice and of the two wallets in it. */
export const STAGE = { width: 400, height: 408, middle: 200, reach: 128, top: 140, bottom: 328, rim: 38 } as const;
export const PEOPLE: Readonly<Record<'alice' | 'left' | 'right', Point>> = {
  alice: [200, 26],
  left: [62, 26],
  right: [338, 26],
};

/** Returns a member's point on the unit circle. A fraction gives a point between two members. */
export function onCircle(position: number, members: number): Point {
  const angle = (2 * Math.PI * (position - (members % 2 === 0 ? 0.5 : 0))) / members;
  return [Math.sin(angle), -Math.cos(angle)];
}

/** Stretches a regular polygon over the area. */
export function positionsOf(members: number, { middle, reach, top, bottom }: Area): Point[] {
  const corners = Array.from({ length: members }, (_, id) => onCircle(id, members));
  const ys = corners.map(([, y]) => y);
  const low = Math.min(...ys);
  const high = Math.max(...ys);
  const scale = reach / Math.max(...corners.map(([x]) => x));
  return corners.map(([x, y]) => [middle + x * scale, top + ((y - low) / (high - low)) * (bottom - top)]);
}

/** Returns a point between the rims of two replicas. `aside` separates the two directions. */
export function along([ax, ay]: Point, [bx, by]: Point, share: number, aside = 0, rim = 46): Point {
  const length = Math.hypot(bx - ax, by - ay);
  const dx = (bx - ax) / length;
  const dy = (by - ay) / length;
  const way = rim + share * (length - 2 * rim);
  return [ax + dx * way - dy * aside, ay + dy * way + dx * aside];
}
