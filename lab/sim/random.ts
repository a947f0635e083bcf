// Seeded random numbers, identical on every machine. Nothing in this folder calls Math.random. The numbers are
// predictable, and must never be used for keys.
//
// Each user of randomness gets a stream of its own from `seedOf(seed, STREAM.name)`. An extra draw in one stream then
// changes no other stream. Tests pin seeds, so a change to these functions changes what those tests cover.

/**
 * The number of each random stream of a run, for `seedOf`. A new stream gets an unused number. Never change a number.
 */
export const STREAM = {
  // The cluster and the injector.
  network: 1,
  writeTimes: 2,
  slowDisks: 3,
  twins: 4,
  dialling: 5,
  links: 7,
  // The plan.
  plan: 100,
  faults: 101,
  slowPrimary: 102,
  forgetting: 103,
  changes: 104,
  readPlan: 105,
  leadershipTransfers: 106,
  wrongClocks: 107,
  quietEnd: 108,
  wideWindow: 109,
  longTrouble: 110,
  aroundCore: 111,
  insider: 130,
  spread: 140,
  lifetimes: 144,
  sabotage: 169,
  rules: 156,
  damage: 171,
  rulesChange: 172,
  lossyLanes: 173,
  lostQuorum: 174,
  // Clients and trials.
  clients: 200,
  trialClients: 201,
  readers: 202,
  oldKeys: 203,
  promises: 204,
  openLoad: 205,
  truthfulLiar: 206,
  ending: 207,
  ledger: 245,
  // The search.
  probes: 300,
} as const;

/** Returns a generator of numbers in [0, 1). It uses mulberry32, which is small, fast and portable. */
export function randomFrom(seed: number): () => number {
  let a = seed >>> 0;
  return () => {
    a = (a + 0x6d2b79f5) >>> 0;
    let t = a;
    t = Math.imul(t ^ (t >>> 15), t | 1);
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61);
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296;
  };
}

/** Derives a separate seed for each use, so that an extra draw in one stream changes no other stream. */
export function seedOf(...parts: readonly number[]): number {
  let h = 0x811c9dc5;
  for (const part of parts) {
    h = Math.imul(h ^ (part >>> 0), 0x85ebca6b);
    h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
    h ^= h >>> 16;
  }
  return h >>> 0;
}

/** Draws of the kinds that the simulator needs. */
export class Random {
  readonly next: () => number;

  constructor(seed: number) {
    this.next = randomFrom(seed);
  }

  chance(probability: number): boolean {
    return this.next() < probability;
  }

  /** A whole number, both ends included. */
  between(low: number, high: number): number {
    return low + Math.floor(this.next() * (high - low + 1));
  }

  /** Returns whole milliseconds, exponentially distributed, and capped at 20 times the mean. */
  exponential(mean: number): number {
    return Math.floor(Math.min(20, -Math.log(1 - this.next())) * mean);
  }

  /** @param values not empty */
  pick<Value>(values: readonly Value[]): Value {
    return values[Math.floor(this.next() * values.length)]!;
  }

  shuffled<Value>(values: readonly Value[]): Value[] {
    const out = [...values];
    for (let i = out.length - 1; i > 0; i--) {
      const j = this.between(0, i);
      [out[i], out[j]] = [out[j]!, out[i]!];
    }
    return out;
  }
}
