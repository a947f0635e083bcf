// Measured distances between cloud regions, and the physical limit that they set for a decision. distance.ts delays its
// relay by these distances.
//
// No protocol can decide before a quorum has heard of a transaction and answered. So the limit for a member is the
// round trip to the farthest member of its nearest quorum, in which the member itself counts.

import { byzantineQuorums } from '../../../protocol/base/quorum.ts';

/**
 * Median round trips in ms between AWS regions, measured by cloudping.co in July 2025,
 * both directions averaged. Columns follow the rows.
 */
const ROUND_TRIPS = {
  Frankfurt: [4, 18, 12, 23, 27, 13, 10, 93, 104, 143, 93, 205, 227, 161, 251, 129],
  London: [18, 3, 11, 31, 14, 27, 20, 78, 88, 129, 79, 187, 213, 170, 266, 117],
  Paris: [12, 11, 3, 32, 20, 21, 12, 84, 95, 135, 86, 196, 219, 167, 280, 109],
  Stockholm: [23, 31, 32, 3, 40, 32, 28, 112, 123, 155, 106, 223, 247, 181, 271, 149],
  Dublin: [27, 14, 20, 40, 3, 36, 28, 70, 80, 118, 69, 178, 202, 179, 256, 126],
  Milan: [13, 27, 21, 32, 36, 3, 8, 102, 112, 152, 102, 213, 218, 152, 242, 110],
  Zurich: [10, 20, 12, 28, 28, 8, 3, 92, 103, 143, 94, 203, 222, 155, 246, 116],
  Virginia: [93, 78, 84, 112, 70, 102, 92, 6, 16, 64, 17, 115, 150, 219, 200, 191],
  Ohio: [104, 88, 95, 123, 80, 112, 103, 16, 5, 51, 27, 126, 136, 204, 188, 202],
  Oregon: [143, 129, 135, 155, 118, 152, 143, 64, 51, 3, 61, 175, 98, 161, 141, 222],
  Montreal: [93, 79, 86, 106, 69, 102, 94, 17, 27, 61, 4, 126, 147, 215, 198, 192],
  SaoPaulo: [205, 187, 196, 223, 178, 213, 203, 115, 126, 175, 126, 3, 259, 328, 312, 301],
  Tokyo: [227, 213, 219, 247, 202, 218, 222, 150, 136, 98, 147, 259, 3, 71, 106, 134],
  Singapore: [161, 170, 167, 181, 179, 152, 155, 219, 204, 161, 215, 328, 71, 4, 95, 64],
  Sydney: [251, 266, 280, 271, 256, 242, 246, 200, 188, 141, 198, 312, 106, 95, 4, 155],
  Mumbai: [129, 117, 109, 149, 126, 110, 116, 191, 202, 222, 192, 301, 134, 64, 155, 3],
} as const;

export type Region = keyof typeof ROUND_TRIPS;
export const REGIONS = Object.keys(ROUND_TRIPS) as Region[]; // the keys of a literal

export const roundTripMs = (from: Region, to: Region): number => ROUND_TRIPS[from][REGIONS.indexOf(to)]!;

export const mean = (values: readonly number[]): number => values.reduce((sum, each) => sum + each, 0) / values.length;

/** Returns the round trip from a member to its nearest quorum under PBFT, as a mean over the members, in ms. */
export function limitMs(regions: readonly Region[]): number {
  const tripsOf = (from: Region, self: number) => regions.map((to, i) => (i === self ? 0 : roundTripMs(from, to)));
  const { quorum } = byzantineQuorums(regions.length);
  return mean(regions.map(tripsOf).map((trips) => trips.sort((a, b) => a - b)[quorum - 1]!));
}
