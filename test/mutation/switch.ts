// Selects the active mutant. Every file that `npm run test:mutants` has instrumented asks this module at each mutated
// place.

/** `plant` finds about 3,600. */
export const placesMax = 1 << 16;

/** Places that were asked about since they were last set to 0. */
export const reached = new Uint8Array(placesMax);

const none = -1;
let chosen = none;
let calls = 0;
/** Processor time of this process, in microseconds. */
let endsAt = 0;

/** True if the mutant at this place is active. */
export function isWrong(place: number): boolean {
  reached[place] = 1;
  calls = (calls + 1) & 0xffff;
  // A mutant may make a loop endless, and nothing else stops that.
  if (calls === 0 && chosen !== none && process.cpuUsage().user > endsAt) process.exit(1);
  return place === chosen;
}

/** Activates this mutant for at most this processor time. Null activates none. */
export function choose(place: number | null, millis = 0): void {
  chosen = place ?? none;
  endsAt = process.cpuUsage().user + 1000 * millis;
}
