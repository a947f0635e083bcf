// The seeds whose runs begin with the oldest rules, unless they draw a hostile operator (plan.ts).
//
// The chain id covers the rules, so other rules give a seed another run. Tests and pages name these seeds for what
// happens in their runs. Any other seed begins with the newest rules, unless its operators activate them.
// The list is closed: a seed that fails today has today's run, and a test can name it without an entry here.

/** The ranges of the tests and of the pages end here. */
const RANGE_END = 10_000;

const SINGLE_SEEDS: ReadonlySet<number> = new Set([
  100_838, 101_822, 440_570, 772_021, 4_450_101, 7_310_010, 7_310_106, 7_900_064, 7_900_107, 11_536_921, 61_700_075,
  72_020_165, 81_030_101, 81_030_163, 86_001_033, 951_343_168, 1_169_422_743, 1_340_134_379, 3_090_342_384,
  3_392_133_752, 3_499_385_142, 3_527_456_302,
]);

export const isPinnedSeed = (seed: number): boolean => seed <= RANGE_END || SINGLE_SEEDS.has(seed);
