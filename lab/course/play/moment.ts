// Reads one moment out of a finished run (play.ts): each replica's role and state, the messages in flight, and who is
// paid. The playground and the SVG film of `npm run sim` both draw from these functions, so they show the same.
//
// Every function depends only on the run and a time, so a viewer can jump to any moment. The functions translate into
// the words of each protocol's paper, and add nothing that did not happen.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { hasLeader, isByzantine, type Protocol, quorumsAmong } from '../../../protocol/base/modes.ts';
import { fastQuorum } from '../../../protocol/base/quorum.ts';
import type { CompactBlock, ReplicaMessage, ReplicaPledge } from '../../../protocol/wire/replica-messages.ts';
import { blockName, payeeOf, shortNameOf } from './payments.ts';
import { DELAY_MS, type Flight, FRAME_MS, type PlayFrame, type Run, SILENCE_MS } from './play.ts';

/** A timer is shown once a heartbeat is overdue. An auxiliary counts as awake for as long after a vote. */
const QUIET_MS = 300;
/** A message of the leader with one of these kinds sets a follower's timer back. */
const SIGNS_OF_LIFE = ['status', 'pre-prepare', 'compact-block', 'new-view', 'accept', 'append-entries'];

export const nameOf = (id: number): string => `node-${id}`;
export const frameAt = ({ frames }: Run, at: number): PlayFrame => frames[Math.floor(at / FRAME_MS)] ?? frames.at(-1)!;
export const flightsAt = ({ flights }: Run, at: number) => flights.filter((each) => each.at <= at && at < each.until);
export const contentOf = ({ names }: Run, hash: Bytes): string => names.get(toHex(hash)) ?? 'a block';

/**
 * Returns the block that a PBFT message proposes, or null. An honest primary sends a compact block, and the thief a
 * block.
 */
export function proposedIn(message: ReplicaMessage): Pick<CompactBlock, 'view' | 'header' | 'hash'> | null {
  if (message.kind === 'pre-prepare') return { view: message.view, ...message.block };
  return message.kind === 'compact-block' ? message : null;
}

export interface ReplicaMoment {
  /** In the words of the protocol's paper. */
  readonly role: string;
  readonly state: string;
  /** The content of the block on which the replica votes, or else of its last decided block. */
  readonly block: string;
  readonly isDecided: boolean;
  readonly prepares: readonly number[];
  readonly commits: readonly number[];
  /** The part of the timeout that is left, from 1 to 0. Null while the leader is heard. */
  readonly timer: number | null;
}

export function replicaAt(run: Run, id: number, at: number): ReplicaMoment {
  const { protocol } = run.script;
  const { replicas, stolen, members, refusing } = frameAt(run, at);
  const none = { state: '', block: '', isDecided: false, prepares: [], commits: [], timer: null };
  const replica = replicas[id];
  if (!replica) return { ...none, role: 'down', state: refusing.includes(id) ? 'refuses to start' : '' };
  const { phase, primary, height, timeoutMs, baseTimeoutMs, waits } = replica.explanation;
  const { quorum } = quorumsAmong(protocol, members);
  const decided = run.decisions.findLast((each) => each.id === id && each.at <= at && each.height <= height + 1);
  const voted = run.pledges.findLast((each) => each.id === id && each.at <= at && describePledge(run, each.pledge));
  const { candidates } = replica.next;
  const isFresh = decided === undefined || decided.height <= height;
  const candidate = isFresh ? (candidates.find(({ accepted }) => accepted) ?? candidates[0]) : undefined;
  const isDecided =
    candidate === undefined && decided !== undefined && decided.at > 0 && decided.at >= (voted?.at ?? 0);
  const { prepares = [], commits = isDecided ? decided.commits : [] } = candidate ?? {};
  const leads = hasLeader(run.script) && primary === id && phase !== 'view-change';
  const waitsFor = (...kinds: string[]) => waits.some(({ what }) => kinds.includes(what));

  if (protocol === 'cheap-paxos' && id >= quorum) {
    const isAwake = voted !== undefined && voted.at > Math.max(0, at - QUIET_MS);
    return { ...none, role: 'auxiliary', state: isAwake ? describePledge(run, voted.pledge) : 'asleep' };
  }
  const proposes = waitsFor('phase-1', 'promise', 'vote') || (protocol === 'basic-paxos' && waitsFor('commit'));
  const role = roleOf(protocol, { leads, proposes, isDecided });
  const patienceMs = (SILENCE_MS * timeoutMs) / baseTimeoutMs;
  const isWaiting = phase !== 'view-change' || (!isByzantine(protocol) && !proposes);
  const silentMs = hasLeader(run.script) && !leads && isWaiting ? at - heardAt(run, primary, id, at) : 0;
  const timer = silentMs > QUIET_MS && silentMs <= patienceMs ? 1 - silentMs / patienceMs : null;

  let state = voted && (voted.at > 0 || !isByzantine(protocol)) ? describePledge(run, voted.pledge) : '';
  if (isByzantine(protocol) && candidate && phase !== 'view-change')
    state = commits.length > 0 ? `${commits.length} of ${quorum} commits` : `${prepares.length} of ${quorum} votes`;
  if (isDecided) state = { pbft: 'decided', raft: 'committed' }[protocol as string] ?? 'learned';
  if (timer !== null) state = `timer: ${((timer * patienceMs) / 1000).toFixed(1)} s`;
  else if (phase === 'view-change' && !isByzantine(protocol) && !proposes && (voted?.at ?? 0) < at - QUIET_MS)
    state = hasLeader(run.script) ? 'no leader' : 'no majority';
  if (phase === 'quarantine') state = 'may not vote yet';
  if (protocol === 'raft') state = `term ${termAt(run, id, at)}${state && `, ${state}`}`;
  const decidedName = isDecided ? decided.name : '';
  // A learner that has only heard of a value does not know what it holds.
  const block = candidate?.accepted ? contentOf(run, candidate.hash) : decidedName;
  return { role: stolen.includes(id) ? `lying ${role}` : role, state, block, isDecided, prepares, commits, timer };
}

/**
 * Returns when a replica last had a sign of life from the leader, or 0 if it had none up to `at`. A core may read a
 * heartbeat later than it arrives, and its timer begins only then.
 */
export function heardAt(run: Run, leader: number, id: number, at: number): number {
  const arrived = run.flights.findLast(
    ({ from, to, until, lost, signed }) =>
      from === leader && to === id && until <= at && !lost && SIGNS_OF_LIFE.includes(signed.message.kind),
  );
  const peer = frameAt(run, at).replicas[id]?.explanation.peers.find(({ replica }) => replica === leader);
  return Math.max(arrived?.until ?? 0, (peer?.heardAt ?? 0) - run.start);
}

/** Returns a running replica's role, in the words of the protocol's paper. */
function roleOf(
  protocol: Protocol,
  { leads, proposes, isDecided }: Record<'leads' | 'proposes' | 'isDecided', boolean>,
): string {
  switch (protocol) {
    case 'pbft':
      return leads ? 'primary' : 'follower';
    case 'raft':
      if (leads) return 'leader';
      return proposes ? 'candidate' : 'follower';
    case 'basic-paxos':
      if (proposes) return 'proposer';
      return isDecided ? 'learner' : 'acceptor';
    case 'multi-paxos':
      if (leads) return 'leader';
      return proposes ? 'proposer' : 'acceptor';
    case 'cheap-paxos':
      return leads ? 'leader' : 'main';
    case 'fast-paxos':
      return leads ? 'coordinator' : 'acceptor';
  }
}

function termAt({ pledges }: Run, id: number, at: number): number {
  const terms = pledges.flatMap((each) =>
    each.id === id && each.at <= at && 'term' in each.pledge ? each.pledge.term : [],
  );
  return terms.at(-1) ?? 0;
}

/** Returns '' for a vote that the picture leaves out. */
function describePledge({ script }: Run, pledge: ReplicaPledge): string {
  if (pledge.kind === 'promise') return script.protocol === 'fast-paxos' ? 'ready' : `promised ${pledge.ballot}`;
  if (pledge.kind === 'accepted') return `accepted in ballot ${pledge.ballot}`;
  if (pledge.kind === 'view-change') return `asks for view ${pledge.view}`;
  const words = { 'fast-accepted': 'accepted', configured: 'noted the mains', vote: 'voted', appended: 'stored' };
  return words[pledge.kind as keyof typeof words] ?? '';
}

export interface MessageLook {
  /**
   * A `first` vote is a prepare of PBFT. `aside` is a view-change to another replica than the next primary,
   * or a batch beside its proposal. `minor` is for heartbeats, probes, repeats and requests for copies.
   */
  readonly shape: 'label' | 'refusal' | 'first' | 'vote' | 'aside' | 'minor';
  /** Two lines of words, each of at most 22 characters. Either may be empty. */
  readonly label: string;
  readonly detail: string;
  /** The value that the message carries or votes for. Empty if there is none. */
  readonly value: string;
  readonly isInvented: boolean;
}

/** True if a proposal leaves for the same replica at the same moment. One arrow then stands for both messages. */
const isBesideProposal = ({ flights }: Run, { signed, to, at }: Pick<Flight, 'signed' | 'to' | 'at'>): boolean =>
  flights.some(
    (each) =>
      each.at === at && each.to === to && each.signed.sender === signed.sender && proposedIn(each.signed.message),
  );

export function lookOf(run: Run, flight: Pick<Flight, 'signed' | 'isRepeat' | 'to' | 'at'>): MessageLook {
  const { message } = flight.signed;
  const look = (shape: MessageLook['shape'], label = '', hash?: Bytes, detail = ''): MessageLook => ({
    ...{ shape, label, detail, value: hash === undefined ? '' : contentOf(run, hash) },
    isInvented: shape === 'label' && hash !== undefined && run.invented.has(toHex(hash)),
  });
  const proposal = (verb: string, hash: Bytes) => look('label', `${verb}${contentOf(run, hash)}`, hash);
  const carrying = (verb: string, value: string) => ({ ...look('label', `${verb}${value}`), value });
  if (flight.isRepeat) return look('minor');
  if (message.kind === 'view-change' && flight.to !== message.view % frameAt(run, flight.at).members)
    return look('aside');
  switch (message.kind) {
    case 'batch':
      if (message.bundles.length === 0) return look('minor');
      return isBesideProposal(run, flight) ? look('aside') : carrying('', blockName(message));
    case 'paxos-prepare':
      return look('label', `prepare ${message.ballot}`);
    case 'promise': {
      const label = `promise ${message.ballot}`;
      const [first] = message.accepted;
      if (first === undefined) return look('label', label);
      // Fast Paxos reports a round, and each ballot has two rounds.
      const ballot = run.script.protocol === 'fast-paxos' ? Math.floor(first.ballot / 2) : first.ballot;
      return look('label', label, first.hash, `has ${shortNameOf(contentOf(run, first.hash))}, ballot ${ballot}`);
    }
    case 'reject':
      return look('refusal', `no: promised ${message.ballot}`);
    case 'accept':
      return proposal(`accept ${message.ballot}: `, message.value.hash);
    case 'fast-accept':
      return proposal('', message.value.hash);
    case 'configure':
      return look('label', `mains: ${message.members.join(', ')}`);
    case 'request-vote':
      return look('label', `elect me, term ${message.term}`);
    case 'vote':
      return look('label', 'vote');
    case 'append-entries':
      return message.entry === null ? look('label', 'committed') : proposal('append ', message.entry.value.hash);
    case 'blocks':
      return message.blocks[0] ? carrying('copy of ', blockName(message.blocks[0].block)) : look('minor');
    case 'pre-prepare':
      return proposal('', message.block.hash);
    case 'compact-block':
      return proposal('', message.hash);
    case 'view-change':
    case 'new-view': {
      const asked = message.kind === 'new-view' ? message.viewChanges.map((each) => each.message) : [message];
      const [latest] = asked
        .flatMap(({ prepared }) => prepared ?? [])
        .sort((a, b) => b.view - a.view || b.height - a.height);
      if (latest === undefined) return look('label', `view ${message.view}`);
      const verb = message.kind === 'new-view' ? 'keep' : `view ${message.view}:`;
      const signers = latest.signatures.map(({ replica }) => replica).join(', ');
      return look('label', `${verb} ${contentOf(run, latest.hash)}`, latest.hash, `signed by ${signers}`);
    }
    case 'prepare':
    case 'commit':
      return look(message.kind === 'prepare' ? 'first' : 'vote', '', message.hash);
    case 'accepted':
    case 'fast-accepted':
      return look('vote', '', message.positions[0]?.hash);
    default:
      return look(['appended', 'configured'].includes(message.kind) ? 'vote' : 'minor');
  }
}

export interface Wallet {
  readonly owner: string;
  /** `refused` means that the coin went to the other owner first. A question of the course hides it as `unknown`. */
  readonly state: 'waiting' | 'paid' | 'refused' | 'unknown';
}

export const WALLET_LABELS = { waiting: 'waiting', paid: '✓ paid', refused: 'not paid', unknown: '?' } as const;

/**
 * Returns the wallet that waits for the latest coin, and that of Eve if the coin is spent twice. A contested coin stays
 * in view. A wallet believes any replica's chain, except that of a liar in PBFT: such a replica cannot show a
 * certificate for an invented block.
 */
export function walletsAt(run: Run, at: number, among: (id: number) => boolean = () => true): Wallet[] {
  const decisions = run.decisions.filter(
    (each) => each.at <= at && among(each.id) && !(each.isLiar && isByzantine(run.script.protocol)),
  );
  const known = [...run.submissions.filter((each) => each.at <= at), ...run.doubles.filter((each) => each.at <= at)];
  const contested = known.filter(({ name }) => name === 'pay Eve').map(({ coin }) => coin ?? 0);
  const coin = Math.max(0, ...(contested.length > 0 ? contested : known.map((each) => each.coin ?? 0)));
  const winners = new Map<number, string>();
  for (const { id, payments } of decisions)
    for (const each of payments) if (each.coin === coin && !winners.has(id)) winners.set(id, each.name);
  const unpaid = winners.size > 0 ? 'refused' : 'waiting';
  return [payeeOf(coin), ...(contested.length > 0 ? ['Eve'] : [])].map((owner) => ({
    owner,
    state: [...winners.values()].includes(`pay ${owner}`) ? 'paid' : unpaid,
  }));
}

/** True if this wallet shows a payment at the end of the run. */
export const isPaid = (run: Run, name: string): boolean =>
  walletsAt(run, run.ms).some(({ owner, state }) => owner === name && state === 'paid');

/** Returns the voters for each value in the first round of the first slot, and the number that a value needs. */
export function tallyAt(run: Run, at: number): { readonly need: number; readonly votes: Map<string, number[]> } {
  const { protocol, n } = run.script;
  const { stolen } = frameAt(run, at);
  const votes = new Map<string, number[]>();
  const acceptance = protocol === 'fast-paxos' ? 'fast-accepted' : 'accepted';
  const counted = isByzantine(protocol) ? 'prepare' : acceptance;
  for (const { from, to, at: sentAt, signed } of run.flights) {
    const { message } = signed;
    // The thief rewrites what a victim tells a liar.
    if (sentAt > at || (stolen.includes(to) && !stolen.includes(from))) continue;
    const block = proposedIn(message);
    const ofKind = message.kind === counted ? message : null;
    const cast = ofKind !== null && 'positions' in ofKind ? ofKind.positions[0] : ofKind;
    // A proposal counts as its primary's prepare.
    const vote = block === null ? cast : { height: block.header.height, hash: block.hash };
    if (!vote || !('hash' in vote) || ('slot' in vote ? vote.slot : vote.height) !== 1) continue;
    const name = contentOf(run, vote.hash);
    votes.set(name, [...new Set([...(votes.get(name) ?? []), from])]);
  }
  return { need: protocol === 'fast-paxos' ? fastQuorum(n) : quorumsAmong(protocol, n).quorum, votes };
}

export const submissionsAt = ({ submissions }: Run, at: number) =>
  submissions.filter((each) => each.at <= at && at < each.at + DELAY_MS);
