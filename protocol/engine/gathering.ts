// [PACE-7] Decides when to wait for the users that a decision has just answered. A proposer gathers their transactions
// for one block (pacing.ts), and the HTTP API for one bundle (daemon/http/submitter.ts). This affects only speed.
//
// The problem. Many users send their next transaction as soon as they have their answer. If the first of them leaves
// alone, the users split into groups and stay split. Each group then pays for its own signatures, votes and writes.
// But other users come at their own pace, and a wait only delays those.
//
// A count of arrivals cannot tell the two kinds apart, because a steady stream also fills a block in time. The
// difference shows after the wait: if all users are in the gathered block, nobody else arrives until it is decided.
// So each wait is judged at the next decision, and the waits go on only while they pay.
//
// The stages:
//   resting    Nothing waits. The rest lasts for some decisions, and grows after each failed trial.
//   expecting  A decision has answered some users. Their next transactions wait until all have come, or arrivals pause.
//   released   A wait has ended. The next decision judges it.
//
// Example: ten users, and a round of 5 ms. All are back 2 ms after a decision, and none arrives in the next round. So
// the wait has paid. A stream of 1,000 transactions a second also brings five in 5 ms, but then five more during the
// round. That wait has failed, and soon only one decision in 128 is followed by a trial.

/** A wait ends after a round without an arrival, and after so many rounds at the latest. */
const ROUNDS_MAX = 4;
/** A wait has paid if transactions arrived at least so many times as fast as in the round after it. */
const BURST_FACTOR = 3;
/**
 * A wait that has paid earns one credit, and any other wait costs one. It costs a whole trial's credit if many
 * transactions came after it. A trial may so take two waits, because its first one must also unite the groups.
 */
const CREDIT = { trial: 2, max: 8 } as const;
/** A wait has missed many transactions if they are more than this part of the gathered ones. */
const LATE_PART = 1 / 4;
/** In decisions. Those for a lone user do not count, because such a user has nobody to wait for. */
const REST = { min: 4, first: 32, max: 128 } as const;

interface Resting {
  readonly name: 'resting';
  decisionsLeft: number;
}

interface Expecting {
  readonly name: 'expecting';
  /** The transactions that were unanswered just before the decision. */
  readonly expected: number;
  /** Those of them that were never answered since. The others have to come back. */
  carried: number;
  readonly since: number;
  readonly roundMs: number;
  readonly deadline: number;
  /** When the number of unanswered transactions last changed. Null if no transaction has waited yet. */
  progressAt: number | null;
}

interface Released {
  readonly name: 'released';
  readonly at: number;
  readonly gathered: number;
  /** The transactions that arrived in each ms of the wait. */
  readonly arrivalRate: number;
}

/** Plain values, because a core's keyframe holds them. */
export interface Gathering {
  stage: Resting | Expecting | Released;
  /** The transactions that wait or are undecided, as far as the caller has shown them. */
  unanswered: number;
  credit: number;
  nextRest: number;
}

export interface AnsweredRound {
  /** The number of decided transactions. */
  readonly answered: number;
  /** The usual time from sending to the decision. */
  readonly roundMs: number;
  /** 0 forbids a wait. */
  readonly waitMsMax: number;
}

export interface Unanswered {
  /** The transactions that could leave now. */
  readonly waiting: number;
  readonly undecided: number;
}

export const newGathering = (): Gathering => ({
  stage: { name: 'resting', decisionsLeft: REST.first },
  unanswered: 0,
  credit: CREDIT.trial,
  nextRest: REST.min,
});

/** Judges the last wait, and begins to expect the answered users, unless waits have stopped paying. */
export function recordDecision(g: Gathering, { answered, roundMs, waitMsMax }: AnsweredRound, now: number): void {
  const expected = g.unanswered;
  if (g.stage.name === 'released') judgeWait(g, g.stage, now);
  g.unanswered = Math.max(0, expected - answered);

  const { stage } = g;
  if (stage.name === 'resting' && stage.decisionsLeft > 0) {
    if (expected > 1) stage.decisionsLeft -= 1;
    return;
  }

  // A running wait keeps its deadline. It goes on for the users of this decision too.
  if (stage.name === 'expecting' && stage.progressAt !== null) {
    stage.progressAt = now;
    stage.carried = Math.max(0, stage.carried - answered);
    return;
  }

  const deadline = now + Math.min(waitMsMax, ROUNDS_MAX * roundMs);
  g.stage = { name: 'expecting', expected, carried: g.unanswered, since: now, roundMs, deadline, progressAt: null };
}

function judgeWait(g: Gathering, { at, gathered, arrivalRate }: Released, now: number): void {
  // One more arrival is assumed, because a short round without any arrival proves little.
  const late = Math.max(0, g.unanswered - gathered);
  const hasPaid = arrivalRate >= (BURST_FACTOR * (late + 1)) / Math.max(1, now - at);
  const cost = late > LATE_PART * gathered ? CREDIT.trial : 1;

  g.credit = hasPaid ? Math.min(CREDIT.max, g.credit + 1) : g.credit - cost;
  if (g.credit === CREDIT.max) g.nextRest = REST.min;
  if (g.credit > 0) return;

  g.stage = { name: 'resting', decisionsLeft: g.nextRest };
  g.credit = CREDIT.trial;
  g.nextRest = Math.min(REST.max, 4 * g.nextRest);
}

/** Notes the backlog, and returns until when its waiting transactions are held. `now` means that they may leave. */
export function updateHold(g: Gathering, { waiting, undecided }: Unanswered, now: number): number {
  const { stage } = g;
  const hasArrivals = waiting + undecided > g.unanswered;
  g.unanswered = waiting + undecided;
  if (stage.name !== 'expecting') return now;

  const progressAt = hasArrivals ? now : (stage.progressAt ?? now);
  const until = Math.ceil(Math.min(stage.deadline, progressAt + stage.roundMs));
  if (waiting < stage.expected && now < until) {
    stage.progressAt = progressAt;
    return until;
  }

  // If nothing has been held, there is no wait to judge.
  const arrivalRate = (g.unanswered - stage.carried) / Math.max(1, now - stage.since);
  g.stage =
    stage.progressAt === null
      ? { name: 'resting', decisionsLeft: 0 }
      : { name: 'released', at: now, gathered: g.unanswered, arrivalRate };
  return now;
}
