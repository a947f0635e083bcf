// Predicts from round trips how long a receipt takes under each primary, and finds the better primaries (PLACE-2,
// PLACE-3). The prediction is that of AWARE (Berger et al., IEEE TDSC 2022, section 4.3). placement.ts gathers the
// figures, and acts on the result.
//
// A receipt takes four delays: to the primary, and then the proposal, the prepares and the commits. A member passes
// each of the two phases of votes when the last vote of its nearest quorum arrives.
//
// A liar can make its own round trips longer, and can claim any load. So a better primary must pass two tests:
//   1. The mean receipt is clearly faster. Liars can bend this figure either way.
//   2. The way from the users to the primary is shorter, even without the f members that gain most. The way on to the
//      primary's quorum counts too, if it is certainly shorter. The test then holds for the honest members, because a
//      liar can raise only its own term.
//
// So liars can prevent a move, but cannot cause one that shortens no way of the honest users. The price: the load of
// only f members never attracts the lead, because that load may be invented.

/** The members, by id, as one replica knows them. */
export interface Geography {
  /** The round trip between each two members, in ms. */
  readonly trips: readonly (readonly number[])[];
  /** Each member's share of the users, in any unit. */
  readonly weights: readonly number[];
  readonly quorum: number;
  readonly f: number;
}

/** A better primary saves at least this share of the mean time. */
const GAIN_SHARE_MIN = 0.1;

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
const sortedAscending = (values: readonly number[]): number[] => [...values].sort((a, b) => a - b);

/**
 * [PLACE-2] Returns, for each member, the ms from a bundle's arrival there to its decision there.
 * Only the network counts.
 */
export function predictReceiptTimes({ trips, quorum }: Geography, primary: number): number[] {
  const proposedAt = trips[primary]!.map((trip) => trip / 2); // a member's id, as are all indexes in this file

  /** Each member votes at its own time. Returns when each member has the proposal and a quorum of those votes. */
  const quorumArrivalTimes = (votedAt: readonly number[]) =>
    trips.map((row, member) => {
      const arrivals = sortedAscending(row.map((trip, voter) => votedAt[voter]! + trip / 2));
      return Math.max(proposedAt[member]!, arrivals[quorum - 1]!);
    });

  const preparedAt = quorumArrivalTimes(proposedAt);
  return quorumArrivalTimes(preparedAt).map((decidedAt, member) => proposedAt[member]! + decidedAt);
}

/** [PLACE-2] Returns the mean of `predictReceiptTimes` over all users. */
export function meanReceiptMs(geography: Geography, primary: number): number {
  const { weights } = geography;
  return sum(predictReceiptTimes(geography, primary).map((ms, member) => ms * weights[member]!)) / sum(weights);
}

/**
 * [PLACE-3] Returns the best of the candidates that pass both tests against `primary`, or null.
 * @param noiseMs the difference between two round trips that means nothing
 */
export function findBetterPrimary(
  geography: Geography,
  primary: number,
  candidates: readonly number[],
  noiseMs: number,
): number | null {
  const { trips, weights, quorum, f } = geography;
  const isNearer = (candidate: number) => {
    // f liars can push the primary's quorum out by f positions, and can bring the candidate's no nearer.
    const quorumGain =
      sortedAscending(trips[primary]!)[quorum - 1 - f]! - sortedAscending(trips[candidate]!)[quorum - 1]!;
    const commonGain = Math.max(0, quorumGain) - noiseMs;
    const gains = trips.map((row, member) => weights[member]! * (row[primary]! - row[candidate]! + commonGain));
    return sum(sortedAscending(gains).slice(0, gains.length - f)) > 0;
  };

  const nearer = candidates.filter(isNearer);
  if (nearer.length === 0) return null;

  const means = nearer.map((candidate) => meanReceiptMs(geography, candidate));
  const bestMs = Math.min(...means);
  if (bestMs > (1 - GAIN_SHARE_MIN) * meanReceiptMs(geography, primary)) return null;

  // Of nearly equal candidates the first one wins, so that replicas with slightly different figures agree.
  return nearer[means.findIndex((ms) => ms <= bestMs + noiseMs)]!;
}
