// Says in one sentence what happens at a moment of a run, in the words of the protocol's paper. The sentence is the
// caption of the playground's picture and of the SVG film.
//
// Many things happen at once, so `narrationAt` takes the first that applies: a fork or failure, a lie, a decision, a
// message in flight, a client's submission, a running timer, a waiting payment. No sentence is scripted: each is
// derived from the recorded run.

import { hasLeader, isByzantine, type Protocol } from '../../../protocol/base/modes.ts';
import { contentOf, flightsAt, frameAt, lookOf, nameOf, replicaAt, submissionsAt, walletsAt } from './moment.ts';
import { describeEnding, type Flight, type Run, WRITE_MS } from './play.ts';

/** A sentence stays while the receivers write, so that it does not flicker. */
const LINGER_MS = WRITE_MS + 1;
const DECIDED: Partial<Record<Protocol, string>> = { pbft: 'decided', raft: 'committed' };

export const isBrokenAt = (run: Run, at: number): boolean =>
  at >= run.ms && (run.fork !== null || run.failure !== null);

export function narrationAt(run: Run, at: number): string {
  if (isBrokenAt(run, at)) return describeEnding(run);
  const flights = [...flightsAt(run, at - LINGER_MS), ...flightsAt(run, at)].filter((each) => !each.isRepeat);
  const lie = flights.find((each) => lookOf(run, each).isInvented);
  if (lie && lookOf(run, lie).detail === '')
    return `${nameOf(lie.from)} lies: it shows ${nameOf(lie.to)} “pay Eve” in place of the real payment.`;
  const decided = run.decisions.find((each) => each.payments.length > 0 && each.at <= at && at < each.at + LINGER_MS);
  if (decided) return `“${decided.name}” is ${DECIDED[run.script.protocol] ?? 'chosen'}, and goes into the log.`;
  // A proposal says more than the votes that travel beside it.
  const labelled = flights.filter((each) => lookOf(run, each).label !== '');
  const told = [...flights, ...labelled].map((each) => describeFlight(run, each)).findLast((words) => words !== null);
  if (told !== undefined) return told;
  const [submission] = submissionsAt(run, at);
  if (submission !== undefined)
    return `${submission.coin === null ? 'The operators hand' : 'Alice hands'} “${submission.name}” to ${nameOf(submission.to)}.`;
  const { replicas } = frameAt(run, at);
  if (replicas.some((_, id) => replicaAt(run, id, at).timer !== null))
    return `The ${isByzantine(run.script.protocol) ? 'primary' : 'leader'} is silent, and timers run out.`;
  const running = replicas.filter((each) => each !== null);
  if (run.transactions.some((each) => each.at <= at && (each.doneAt ?? Number.POSITIVE_INFINITY) > at)) {
    const isLeaderless = hasLeader(run.script) && running.every((each) => each.explanation.phase === 'view-change');
    return `A payment waits. ${running.length} of ${replicas.length} replicas run${isLeaderless ? ', and none of them leads' : ''}.`;
  }
  const [first] = walletsAt(run, at).filter(({ state }) => state === 'paid');
  return first === undefined ? 'The replicas wait for a payment.' : `${first.owner} is paid.`;
}

function describeFlight(run: Run, { from, signed: { message, sender: signer } }: Flight): string | null {
  const sender = nameOf(from);
  const isFast = run.script.protocol === 'fast-paxos';
  switch (message.kind) {
    case 'batch':
      if (message.bundles.length === 0) return null;
      return `${sender} passes the payment on to ${isByzantine(run.script.protocol) ? 'the other replicas' : 'the leader'}.`;
    case 'paxos-prepare':
      return `Phase 1: the proposer ${sender} asks the acceptors for promises, in ballot ${message.ballot}.`;
    case 'promise':
      return `Phase 1: an acceptor promises to accept nothing below ballot ${message.ballot}, and reports what it has accepted.`;
    case 'reject':
      return `An acceptor refuses, because it has promised ballot ${message.ballot}.`;
    case 'accept':
      return `${isFast ? 'In a classic round, the coordinator' : 'Phase 2:'} ${sender} asks the acceptors to accept “${contentOf(run, message.value.hash)}”.`;
    case 'fast-accept':
      return `In the fast round, ${sender} sends “${contentOf(run, message.value.hash)}” straight to the acceptors.`;
    case 'accepted':
    case 'fast-accepted':
      return 'Acceptors tell the learners what they have accepted.';
    case 'configure':
    case 'configured':
      return 'The leader has the replicas note which mains work from now on.';
    case 'request-vote':
      return `${sender} is a candidate in term ${message.term}, and asks for votes.`;
    case 'vote':
      return `A follower votes for ${nameOf(message.candidate)} in term ${message.term}.`;
    case 'append-entries':
      return message.entry === null
        ? 'The leader tells its followers how far the log is committed.'
        : `The leader of term ${message.term} appends “${contentOf(run, message.entry.value.hash)}” to the followers’ logs.`;
    case 'appended':
      return 'Followers confirm that their logs match the leader’s.';
    case 'blocks':
      return `${sender} sends decided blocks to a replica that lacks them.`;
    case 'pre-prepare':
      return `The primary ${sender} proposes “${contentOf(run, message.block.hash)}”.`;
    case 'compact-block':
      return `The primary ${nameOf(signer)} proposes “${contentOf(run, message.hash)}”.`;
    case 'prepare':
      return 'First vote: each replica signs the block that it was shown.';
    case 'commit':
      return 'Second vote: replicas that hold a certificate say so.';
    case 'view-change':
      return `Replicas ask for view ${message.view}, each with its latest certificate.`;
    case 'new-view':
      return `${sender} opens view ${message.view}, and goes on from the latest certificate.`;
    default:
      return null;
  }
}
