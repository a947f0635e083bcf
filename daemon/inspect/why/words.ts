// Turns a diagnosis into text: one sentence for each cause and action, without the full stop. The commands, the HTTP
// API and the pages all use these sentences. Programs read the codes instead, so a sentence may change.
//
// A report is untrusted, and its text could hold control characters for a terminal. So names and kinds are made
// printable here, and a list shows at most twelve names.

import type { Protocol } from '../../../protocol/base/modes.ts';
import { printable } from '../../../protocol/base/printable.ts';
import { asReplicaId, type Millis, type ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation, PeerView, Wait } from '../../../protocol/explanation.ts';
import { combineActivity, hasRecentSuccess } from './activity.ts';
import type { Action, ActionCode, Cause } from './causes.ts';
import type { Reason, ReasonCode } from './connection-failures.ts';
import { describeDamage, remedyFor } from './damage.ts';
import type { Diagnosis, ReplicaState } from './diagnosis.ts';
import { findViewChangeWait, isFault, isStoppedByLowDisks } from './diagnosis.ts';
import type { FailureMargin } from './margin.ts';
import { codeRemedies, pauseSentences } from './pauses.ts';
import { formatDuration, joinNames, NAMES_MAX, pluralize } from './phrases.ts';
import type { AppTrouble } from './schema.ts';
import type { Activity, ServiceFigures } from './service.ts';
import { formatView, isCrashFault, type Vocabulary, vocabularyOf } from './vocabulary.ts';

export { formatDuration, joinNames, pluralize };

/** The context for building sentences. */
export interface Formatter {
  nameOf(replica: ReplicaId): string;
  readonly vocabulary: Vocabulary;
  /** Ages are counted from here. */
  readonly at: Millis;
  /** Returns when the last message from this replica arrived; null if none has. */
  heardAt(replica: ReplicaId): Millis | null;
  /** True if the causes are those of an observer. */
  readonly isObserver?: boolean;
}

export const memberNameLookup =
  (names: readonly string[]): Formatter['nameOf'] =>
  (replica) =>
    printable(names[replica] ?? `replica ${replica}`);

/** `protocol` is needed only for another member's report, because release 0.5 does not name its protocol. */
export function createFormatter(
  explanation: Explanation,
  names: readonly string[],
  protocol: Protocol | undefined = explanation.consensus?.protocol,
): Formatter {
  const { at, self, peers } = explanation;
  // An observer has no place among the members.
  const isObserver = peers.length === 0 && self >= names.length;
  return {
    at,
    isObserver,
    vocabulary: vocabularyOf(protocol, isObserver ? names.length : peers.length + 1),
    nameOf: (replica) => (isObserver && replica === self ? 'this node' : memberNameLookup(names)(replica)),
    heardAt: (replica) => (replica === self ? at : (peers.find((peer) => peer.replica === replica)?.heardAt ?? null)),
  };
}

const states: Record<ReplicaState, string> = {
  idle: 'idle',
  ordering: 'ordering',
  'view-change': 'between views',
  'catching-up': 'catching up',
  quarantine: 'in quarantine',
  'cut-off': 'cut off',
  draining: 'shutting down',
};

const describeState = (state: ReplicaState, { vocabulary }: Formatter): string =>
  state === 'view-change' && isCrashFault(vocabulary) ? 'in an election' : states[state];

/** The one line that says how a replica is: `healthy`, `idle`, or its first cause. */
export function replicaHeadline(
  diagnosis: Diagnosis,
  explanation: Explanation,
  formatter: Formatter,
  service?: ServiceFigures,
): string {
  const { state, causes, margin } = diagnosis;
  const first = causes[0];
  const isAtWork = state === 'idle' || state === 'ordering';
  if (first !== undefined && isStoppedByLowDisks(first))
    return `nothing is ordered: ${describeCause(first, formatter)}`;
  if (first !== undefined && isFault(first))
    return `${isAtWork ? 'degraded' : describeState(state, formatter)}: ${describeCause(first, formatter)}`;

  const position = formatter.isObserver
    ? `observing at height ${explanation.height}`
    : describeHealthy(state, explanation, formatter, margin);
  return describeFaultless(service && combineActivity([service]), position, first && describeCause(first, formatter));
}

/**
 * [WHY-26] Returns the headline of a node or a network without a fault. `limit` describes a capacity that is used up.
 * A simulated or recorded core has no users to count, and so has no `activity`.
 */
export function describeFaultless(activity: Activity | undefined, position: string, limit?: string): string {
  if (activity && !hasRecentSuccess(activity)) return `idle: ${limit ?? position}; ${describeActivity(activity)}`;
  return limit === undefined ? `healthy: ${position}` : `at capacity: ${limit}`;
}

export function describeActivity({ lastSuccessMsAgo, refusals }: Activity): string {
  const success =
    lastSuccessMsAgo === null
      ? 'no user request has succeeded since the last start'
      : `the last success was ${formatDuration(lastSuccessMsAgo)} ago`;
  const answers = refusals.map(
    ({ code, count, lastMsAgo }) =>
      `\`${code}\` (at least ${pluralize(count, 'time')}, last ${formatDuration(lastMsAgo)} ago)`,
  );
  return answers.length === 0 ? success : `${success}; refused since then: ${answers.join(', ')}`;
}

export function describeHealthy(
  state: ReplicaState,
  explanation: Explanation,
  formatter: Formatter,
  margin: FailureMargin,
): string {
  const votes = explanation.peers.length === 0 ? '' : `${describeMargin(margin)}; `; // empty for a non-member
  return `${votes}${describeState(state, formatter)} ${describePosition(explanation, formatter)}${describeChainAhead(explanation)}`;
}

/** `4 of 4 vote; 1 more may fail`. */
export function describeMargin(margin: FailureMargin): string {
  const { voting, members, votesCounted } = margin;
  return `${voting.length} of ${members} ${votesCounted ? 'vote' : 'answer'}; ${describeMayFail(margin)}`;
}

export const describeMayFail = ({ mayFail }: FailureMargin): string =>
  mayFail === 0 ? 'no further replica may fail' : `${mayFail} more may fail`;

/** An addition to a headline while blocks are ordered; empty if the chain is not ahead. */
function describeChainAhead(explanation: Explanation): string {
  const aheadMs = explanation.clock?.chainAheadMs ?? 0;
  return aheadMs === 0 ? '' : `; the chain is ${formatDuration(aheadMs)} ahead of the clocks, and goes on`;
}

/** Returns the replica's position: `at height 9 in view 2 under east`. */
export function describePosition(explanation: Explanation, formatter: Formatter): string {
  const { height, view, primary } = explanation;
  const { vocabulary, nameOf } = formatter;
  if (!vocabulary.hasLeader) return `at height ${height}`;

  const between = findViewChangeWait(explanation);
  if (between === undefined) return `at height ${height} in ${formatView(view, vocabulary)} under ${nameOf(primary)}`;
  if (between.what === 'leader') return `at height ${height}, without a leader`;
  const request = isCrashFault(vocabulary) ? 'as a candidate in' : 'asking for';
  return `at height ${height}, ${request} ${formatView(between.view, vocabulary)}`;
}

/** A sentence gives at most this many reasons. */
const REASONS_MAX = 3;

export function describeCause(cause: Cause, formatter: Formatter): string {
  const reasons = (cause.reasons ?? []).slice(0, REASONS_MAX).map((reason) => describeReason(reason, formatter));
  return [describeWithoutReasons(cause, formatter), ...reasons].join('; ');
}

/** Says why connections fail. If the reason is not confirmed, names the members that claim it. */
function describeReason({ code, who, by, isConfirmed, builds }: Reason, formatter: Formatter): string {
  const them = joinMemberNames(who, formatter);
  const reporters = joinMemberNames(by, formatter);
  const versions = builds?.map((build, i) => `${formatter.nameOf((i === 0 ? who : by)[0]!)} runs ${printable(build)}`);
  const words = {
    'unknown-recovery': `a recovery that the operators signed is not accepted at ${reporters}`,
    'wire-format': `no wire format is shared with ${them}${versions ? `: ${versions.join(', ')}` : ''}`,
    'other-chain': `another chain answers at the address of ${them}`,
    'other-history': `the history of ${them} differs from that of ${reporters}`,
    'wrong-key': `another key answers at the address of ${them}`,
    'key-refused': `the key of ${reporters} is not accepted by ${them}`,
    'name-unknown': `the host name of ${them} is not found`,
    'certificate-expired': `the TLS certificate of ${them} has expired`,
    'certificate-invalid': `the TLS certificate of ${them} is not accepted`,
    'small-frames': `the network to ${them} loses large packets, and only small frames pass`,
    refused: `connections to ${them} are refused`,
    'no-answer': `connections to ${them} time out`,
    'no-address': `no address of ${them} is known`,
  }[code];
  return isConfirmed ? words : `${words} (according to ${reporters})`;
}

export const connectionRemedies: Record<ReasonCode, string> = {
  'unknown-recovery': 'compare the recovery with the published hash, and run `synod recover accept` at {any}',
  'wire-format': 'give {any} and the others versions that share a wire format (docs/manual/upgrade.md)',
  'other-chain': 'check the address of {any}, and compare the genesis documents',
  'other-history':
    'find out whether {any} or the others have missed a recovery, and stop those that have (docs/manual/recover.md)',
  'wrong-key': 'check the address of {any}, and that both ends are in the same epoch',
  'key-refused': 'check that {any} and the others are in the same epoch',
  'name-unknown': 'correct the host name of {any}, or its DNS record',
  'certificate-expired': 'renew the TLS certificate of {any}',
  'certificate-invalid': 'check the name and the issuer of the TLS certificate of {any}',
  'small-frames': 'check the MTU on the paths to {any}, and let ICMP pass',
  refused: 'check the address, the port and the firewall of {any}',
  'no-answer': 'fix the network between {any} and the others',
  'no-address': 'add the address of {any} to `peers`',
};

function describeWithoutReasons(cause: Cause, formatter: Formatter): string {
  const memberNames = () => joinMemberNames(cause.who, formatter);
  const lasting = cause.since === null ? '' : ` for ${formatDuration(formatter.at - cause.since)}`;
  switch (cause.code) {
    case 'draining':
      return `${memberNames()} ${cause.who.length === 1 ? 'is' : 'are'} shutting down`;
    case 'quarantine': {
      const lost = `${memberNames()} has not voted${lasting}, because it does not know what its key has signed`;
      if (cause.stage === 'view') return `${lost}; it votes again when the others have entered view ${cause.view}`;
      return cause.stage === 'readmission'
        ? `${lost}; it votes again when block ${cause.height} is decided`
        : `${lost}; ${cause.have} of the ${cause.need} required replicas have reported their progress, missing ${joinMemberNames(cause.from, formatter)}`;
    }
    case 'no-quorum':
      return `${cause.have} of ${cause.of} replicas answer, ${cause.need} are needed; ${describeLastContact(cause.who, formatter)}`;
    case 'observer-cut-off':
      return `this observer accepts no transactions: ${cause.have} of ${cause.of} members answer it, ${cause.need} are needed, and no source reaches them`;
    case 'working-set': {
      const any = joinMemberNames(cause.who, formatter, 'or');
      const why = 'only the latest working set knows what was chosen';
      return cause.from.length === 0
        ? `nothing can be ordered${lasting} until ${any} is back: ${why}`
        : `nothing can be ordered${lasting} until ${any} promises: ${why}; ${joinMemberNames(cause.from, formatter)} ${answersOrAnswer(cause.from)} and ${hasOrHave(cause.from)} not promised`;
    }
    case 'view-change': {
      if (cause.stage === 'opening')
        return cause.who.length === 0
          ? `no view is active: view ${cause.view} is being opened${lasting}`
          : `no view is active: ${memberNames()} has not opened view ${cause.view}${lasting}`;
      if (cause.stage !== 'asked') return describeElection(cause, lasting, formatter);
      const short = `no view is active${lasting}: ${cause.have} of ${cause.of} replicas ask for view ${cause.view}, ${cause.need} are needed`;
      return cause.who.length === 0
        ? short
        : `${short}; ${memberNames()} ${answersOrAnswer(cause.who)} and ${hasOrHave(cause.who)} not asked`;
    }
    case 'catching-up': {
      const asks = cause.from.length === 0 ? '' : `, asks ${joinMemberNames(cause.from, formatter)}`;
      const gained =
        cause.since === null ? '' : `, last made progress ${formatDuration(formatter.at - cause.since)} ago`;
      return `${memberNames()} is catching up: at height ${cause.height} of ${cause.to}${describeChunkProgress(cause)}${asks}${gained}`;
    }
    case 'behind': {
      const stuck = `${memberNames()} is behind: at height ${cause.height} of ${cause.to}${describeChunkProgress(cause)}, and no data has arrived${lasting}`;
      // An observer has no peers to name. If too few members answered it, the cause would be `observer-cut-off`.
      if (formatter.isObserver)
        return `${stuck}; its connection is too slow for the next blocks, or its source withholds them`;
      const ahead = `${answersOrAnswer(cause.from)} and ${cause.from.length === 1 ? 'is' : 'are'} ahead`;
      return cause.from.length === 0
        ? `${stuck}; no replica that is ahead answers`
        : `${stuck}; ${joinMemberNames(cause.from, formatter)} ${ahead}`;
    }
    case 'block-missing': {
      const isValue = isCrashFault(formatter.vocabulary);
      const signed =
        cause.from.length === 0
          ? ''
          : `; ${joinMemberNames(cause.from, formatter)} ${isValue ? 'accepted' : 'signed for'} it`;
      return `${memberNames()} lacks the ${isValue ? 'value of' : 'certified'} block ${cause.height}${lasting}${signed}`;
    }
    case 'batch-missing':
      return describeMissingBatch(cause, lasting, formatter);
    case 'damaged':
      return describeDamage(cause, memberNames());
    case 'log-pinned':
      return cause.stage === 'whole'
        ? `the whole log of ${memberNames()} is kept, whatever its limits say, because the application has no snapshots and no export`
        : `the log of ${memberNames()} exceeds its limits, because the application has not stored the blocks${cause.who.length === 1 ? ` above height ${cause.height}` : ''}`;
    case 'application':
      if (cause.pauseReason !== undefined)
        return `the application of ${memberNames()} ${pauseSentences[cause.pauseReason]}`;
      if (cause.mismatch !== undefined)
        return `the application's state at ${memberNames()} ${mismatchTexts[cause.mismatch]}`;
      return describeAppTrouble(cause, memberNames(), cause.who.length === 1);
    case 'app-slow':
      return `the application is slow at ${memberNames()}: work waits ${formatDuration(cause.ms)} for it`;
    case 'unproved':
      return `too few members sign the state of ${memberNames()}`;
    case 'not-signing':
      return `${memberNames()} ${answersOrAnswer(cause.who)} and ${hasOrHave(cause.who)} not signed the state recently`;
    case 'app-split':
      return describeSplit(cause, formatter);
    case 'app-code':
      return `the application's code at ${memberNames()} differs from that of the others, and the chain names no application`;
    case 'app-missing':
      return `no state can ever be certified: ${describeMissingApplication(cause.who, formatter)}, and ${cause.need} of ${cause.of} members must run one`;
    case 'disk-slow':
      return `the ${cause.who.length === 1 ? `disk of ${memberNames()} is` : `disks of ${memberNames()} are`} slow: a synced write takes ${formatDuration(cause.ms)}`;
    case 'disk-low': {
      const disks = cause.who.length === 1 ? `the disk of ${memberNames()} is` : `the disks of ${memberNames()} are`;
      return isStoppedByLowDisks(cause)
        ? `${disks} nearly full, so all but control and grant transactions are refused`
        : `${disks} nearly full; with ${cause.lowMax + 1} such disks, submissions are refused`;
    }
    case 'clock-off': {
      const blocks = 'block timestamps follow the other clocks';
      return cause.who.length === 1
        ? `the clock of ${memberNames()} is ${describeClockOffset(cause.offMs)} those of the others; ${blocks}`
        : `the clocks of ${memberNames()} differ from those of the others; ${blocks}`;
    }
    case 'proposal-misdated':
      return `block ${cause.height}, as ${memberNames()} proposes it, is ${describeClockOffset(cause.offMs)} the clocks, so nobody votes for it`;
    case 'votes-missing': {
      const [votes, done] = describeVotes(cause.phase, formatter);
      return `block ${cause.height} has ${cause.have} of ${cause.of} ${votes}${lasting}, ${cause.need} are needed; ${memberNames()} ${answersOrAnswer(cause.who)} and ${hasOrHave(cause.who)} not ${done}`;
    }
    case 'leader-suspected':
      return describeSuspicion(cause, formatter);
    case 'proposal-missing':
      return `${pluralize(cause.bundles, 'bundle')} ${cause.bundles === 1 ? 'waits' : 'wait'}, and block ${cause.height} has not come from ${memberNames()}, the ${formatter.vocabulary.leader},${lasting}`;
    case 'checkpoint-missing':
      return `nothing is proposed before the checkpoint at ${cause.height}, which has ${cause.have} of ${cause.of} signatures${lasting}, ${cause.need} are needed; ${memberNames()} ${answersOrAnswer(cause.who)} and ${hasOrHave(cause.who)} not signed`;
    case 'primary-silent':
      return `${memberNames()}, the primary of view ${cause.view}, has sent no message${lasting}`;
    case 'primary-slow':
      return `${memberNames()}, the primary of view ${cause.view}, lets bundles wait too long: it was late for ${formatDuration(cause.lateMs)}, and at ${formatDuration(cause.lateMsMax)} it is suspected`;
    case 'stalled':
      return cause.what === 'disk'
        ? `the disk of ${memberNames()} itself took ${formatDuration(cause.ms)}${describeTimeAgo(cause.since, formatter)}: that delay is not counted against other members`
        : `${memberNames()} itself stalled for ${formatDuration(cause.ms)}${describeTimeAgo(cause.since, formatter)} (event loop): that delay is not counted against other members`;
    case 'two-proposals':
      return `${memberNames()}, the primary, has proposed two blocks for height ${cause.height}: ${joinMemberNames(cause.from, formatter)} ${cause.from.length === 1 ? 'votes' : 'vote'} for another one`;
    case 'proven-faulty':
      return `${memberNames()} ${cause.who.length === 1 ? 'is' : 'are'} proven faulty: the proof is two signed statements that contradict each other (\`synod audit evidence\`)`;
    case 'duplicate-process': {
      const at = cause.addresses.map(printable).join(' and ') || 'addresses that the replicas see differently';
      return `two processes use the key of ${memberNames()}, at ${at}`;
    }
    case 'throttled':
      return `the messages of ${memberNames()} cost more than a member's share, and are throttled`;
    case 'uplink-full':
      return `the ${cause.who.length === 1 ? `uplink of ${memberNames()} is` : `uplinks of ${memberNames()} are`} full`;
    case 'uplink-slow':
      return `the uplink of ${memberNames()} carries only ${cause.mbit.toFixed(1)} Mbit/s, and \`uplinkMbit\` is ${cause.needMbit}`;
    case 'not-voting':
      return `${memberNames()} ${answersOrAnswer(cause.who)} and ${cause.who.length === 1 ? 'does' : 'do'} not vote${lasting}`;
    case 'asks-alone':
      return `only ${memberNames()} ${cause.who.length === 1 ? 'asks' : 'ask'} for view ${cause.view}, and ${cause.who.length === 1 ? 'does' : 'do'} not vote meanwhile`;
    case 'member-away':
      return `${describeLastContact(cause.who, formatter)}; ${cause.have} of ${cause.of} answer, ${cause.need} are needed`;
    case 'recording-missing':
      return `no report comes from ${memberNames()}, but the peers receive messages from ${cause.who.length === 1 ? 'it' : 'them'}`;
    case 'cut-off':
      return `${memberNames()} ${cause.who.length === 1 ? 'runs and does' : 'run and do'} not reach a quorum${lasting}; the others do, ${cause.have} of ${cause.of}`;
    case 'split':
      return `${cause.have} of ${cause.of} replicas run, and no ${cause.need} of them reach each other${lasting}: ${describeGroups(cause.groups, formatter)}`;
    case 'link-down':
      return cause.pairs
        .map(([a, b]) => `${formatter.nameOf(a)} and ${formatter.nameOf(b)} cannot reach each other`)
        .join(', ');
    case 'unreachable':
      return `${memberNames()} cannot be reached`;
  }
}

/** Returns the name of a phase's votes, and the verb for casting one. */
function describeVotes(phase: 'prepare' | 'promise' | 'commit', { vocabulary }: Formatter): [string, string] {
  if (phase === 'promise') return ['promises', 'promised'];
  if (!isCrashFault(vocabulary)) return [`${phase}s`, 'voted'];
  return vocabulary.period === 'term' ? ['acknowledgements', 'appended it'] : ['acceptances', 'accepted it'];
}

function describeSuspicion(
  { who, from, need, view, stage }: Extract<Cause, { code: 'leader-suspected' }>,
  formatter: Formatter,
): string {
  const leader = `${joinMemberNames(who, formatter)}, the leader of ${formatView(view, formatter.vocabulary)}`;
  const others = from.filter((id) => !who.includes(id));
  const suspecting = joinNames([...others.map(formatter.nameOf), ...(others.length < from.length ? ['itself'] : [])]);
  const outlook =
    stage === 'deciding'
      ? 'blocks are still decided, so it may only be overloaded or far away'
      : `no block is decided, and it steps down if ${need} other members suspect it`;
  return `${leader}, is suspected by ${suspecting}, because work waits too long; ${outlook}`;
}

/** Names the batch by its first eight digits, with its owner if that is known. */
function describeMissingBatch(
  { stage, who, batch, height, primary, owner, ownerClaimedBy }: Extract<Cause, { code: 'batch-missing' }>,
  lasting: string,
  formatter: Formatter,
): string {
  const members = joinMemberNames(who, formatter);
  const state =
    stage === 'lacking'
      ? `which ${members} ${who.length === 1 ? 'lacks' : 'lack'}`
      : `which has reached too few members for a vote of ${members}`;

  const source = ownerClaimedBy === undefined ? '' : ` (according to ${joinMemberNames(ownerClaimedBy, formatter)})`;
  const origin =
    owner === null
      ? `its owner is unknown, and the primary ${formatter.nameOf(primary)} has named it`
      : `its owner is ${formatter.nameOf(owner)}${source}`;
  return `block ${height} has waited${lasting} for the batch ${batch.slice(0, 8)}, ${state}; ${origin}`;
}

/** Describes what a leader or candidate waits for, in crash-fault mode. */
function describeElection(
  { stage, who, view, have, need, of }: Extract<Cause, { code: 'view-change' }>,
  lasting: string,
  formatter: Formatter,
): string {
  const describeMissingStep = (done: string) =>
    who.length === 0
      ? ''
      : `; ${joinMemberNames(who, formatter)} ${answersOrAnswer(who)} and ${hasOrHave(who)} not ${done}`;
  const owner = formatter.nameOf(asReplicaId(view % of)); // in crash-fault mode, member 0 owns view 0 of every epoch
  if (stage === 'noted')
    return `nothing new is ordered before the working set of ballot ${view} is noted by all its members, and by ${need} of ${of} replicas${lasting}: ${have} ${have === 1 ? 'has' : 'have'} done so${describeMissingStep('noted it')}`;
  if (stage === 'leader') {
    const said = `${have} of ${of} replicas ${have === 1 ? 'says' : 'say'}`;
    if (who.length > 0)
      return `${joinMemberNames(who, formatter)} reaches no leader${lasting}, and others do: ${said} so, ${need} must for another to be elected`;
    const next = have >= need ? 'enough to start an election' : `${need} must for one to be elected`;
    return `no leader is reachable${lasting}: ${said} so, ${next}`;
  }
  const [votes, done] = stage === 'vote' ? ['votes', 'voted'] : ['promises', 'promised'];
  return `no leader is elected: ${owner} is a candidate in ${formatView(view, formatter.vocabulary)} and has ${have} of ${of} ${votes}${lasting}, ${need} are needed${describeMissingStep(done)}`;
}

const describeChunkProgress = ({ chunks }: Extract<Cause, { code: 'catching-up' | 'behind' }>): string =>
  chunks === null ? '' : ` (${chunks.have} of ${chunks.need} chunks of a checkpoint)`;

/** `{all}` stands for the action's members, `{any}` for as many as are needed, and `{how}` for its detail. */
const remedies: Record<ActionCode, string> = {
  start: "bring back {any}; `synod why` in a node's folder quotes its last fatal error; if one runs, {how}",
  connect: '{how}',
  code: '{how}',
  'start-app': 'read the log of `synod app serve` at {all}, and restart it',
  look: 'look at the log of {any}',
  disk: 'look at the disk of {all}: a vote is sent only when it is durable',
  free: 'free some space on {any}: enlarge the volume, delete other files, or lower `retainMiB`',
  clock: 'set the clock of {all} (NTP)',
  replace:
    'replace {all}: add another member first, then remove {all} (`synod change member add`, `synod change member remove`)',
  stop: 'stop the second process of {all}; if its operator did not start it, replace the key (`synod change member rotate`)',
  widen: 'nothing is broken; for more throughput, give {all} more bandwidth, or submit through other members',
  uplink: 'give {all} more bandwidth, or lower the parameter (`synod change param set uplinkMbit=N`)',
  rebuild:
    'give {all} the same deterministic application as the others (`synod app check`); then stop {all}, run `synod app set-aside`, and start again',
  compare:
    'compare the versions of the application, and run `synod app check`; then stop each member whose state is wrong, and run `synod app set-aside` there; when those run again, have `synod change app switch VERSION --patch` signed',
  'set-aside':
    'stop {all}, run `synod app set-aside` there, and start again; a state that is only ahead needs nothing if its node catches up',
  export:
    'enlarge the volume of {all} and set `retainBlocks` to "all" without `retainMiB`, or give the application `export` and `import`; `pruneWithoutSnapshots` frees space too, but then no backup holds the state',
  repair: 'at {all}, {how}',
  store:
    "enlarge the volume of {all}, or repair the application (see the node's log); lower retention limits free no space until then",
  run: 'start {any} with the application (`appSocket`, or `--app` in development)',
  submit: 'submit transactions if the network is idle: new blocks end the quarantine',
  wait: 'nothing yet: this will resolve itself, or another cause will appear',
};

const suspicionRemedies: Record<NonNullable<Action['leaderIs']>, string> = {
  deciding:
    'check the load of {all}, and its connections to the members that suspect it; if it is only overloaded, another leader would not help',
  stuck: 'check the disk of {all}, and the MTU on the paths between it and the members that suspect it',
};

export function describeAction(action: Action, formatter: Formatter): string {
  const { code, who, count } = action;
  const all = joinMemberNames(who, formatter);
  const some = count === 1 ? joinMemberNames(who, formatter, 'or') : `any ${count} of ${all}`;
  const remedy = action.leaderIs === undefined ? remedies[code] : suspicionRemedies[action.leaderIs];
  const text = remedy.replace('{how}', describeActionDetail(action));
  return text.replace(/{all}|{any}/g, (mark) => (mark === '{any}' && count < who.length ? some : all));
}

function describeActionDetail({ code, reason, about, part, transaction = '' }: Action): string {
  if (about !== undefined) return codeRemedies[about].replace('{transaction}', transaction);
  if (part !== undefined) return remedyFor(part);
  if (code === 'connect') return connectionRemedies[reason ?? 'no-answer'];
  return reason ? 'check its address and port' : 'it hangs or its network is broken';
}

/** Describes a peer's last message, and how many of its recent votes arrived. */
export function describePeer(peer: PeerView, formatter: Formatter): string {
  const { replica, connected, heardAt, heard, height, view, votes } = peer;
  const share = votes === null || votes.of === 0 ? '' : `, ${votes.heard} of ${votes.of} votes received`;
  const connection = connected ? share : ', not connected';
  if (heardAt === null) return `${formatter.nameOf(replica)}: no message was ever received${connection}`;
  const kind = printable(heard ?? 'a message');
  const { vocabulary } = formatter;
  const period = vocabulary.hasLeader ? ` in ${formatView(view, vocabulary)}` : '';
  return `${formatter.nameOf(replica)}: ${kind} ${formatDuration(formatter.at - heardAt)} ago, at height ${height}${period}${connection}`;
}

const ofView: readonly string[] = ['view-change', 'new-view', 'lead', 'promise', 'vote', 'noted'];

/** The kinds of wait that Paxos and Raft call differently. */
const waitNames: Record<Vocabulary['period'], Partial<Record<Wait['what'], string>>> = {
  view: {},
  ballot: { 'pre-prepare': 'proposal', commit: 'acceptance', 'phase-1': 'promise' },
  term: { 'pre-prepare': 'entry', commit: 'acknowledgement' },
};

export function describeWait(
  { what, height, view, have, need, missing, since }: Explanation['waits'][number],
  formatter: Formatter,
): string {
  const lasting = `for ${formatDuration(formatter.at - since)}`;
  if (what === 'readmission') return `readmission: until block ${height} is decided, ${lasting}`;
  if (what === 'standing')
    return `standing: ${have} of ${need} answers needed, missing ${joinMemberNames(missing, formatter)}, ${lasting}`;
  if (what === 'leader')
    return `leader: none is reachable, as ${have} say and ${need} must, missing ${joinMemberNames(missing, formatter)}, ${lasting}`;
  const { vocabulary } = formatter;
  const where = ofView.includes(what) ? formatView(view, vocabulary) : `block ${height}`;
  return `${waitNames[vocabulary.period][what] ?? what} for ${where}: ${have} of ${need} needed, missing ${joinMemberNames(missing, formatter)}, ${lasting}`;
}

export const joinMemberNames = (
  who: readonly ReplicaId[],
  { nameOf }: Pick<Formatter, 'nameOf'>,
  last?: 'or',
): string => joinNames(who.map(nameOf), last);

/** A core reads its clock only when it takes a step, so a shorter silence has no reliable length. */
const SILENCE_MS_MIN = 1_000;

function describeLastContact(who: readonly ReplicaId[], formatter: Formatter): string {
  const texts = who.slice(0, NAMES_MAX).map((id) => {
    const at = formatter.heardAt(id);
    const name = formatter.nameOf(id);
    if (at === null) return `${name} was never seen`;

    const silentMs = formatter.at - at;
    return silentMs < SILENCE_MS_MIN
      ? `${name} has just stopped answering`
      : `${name} was last seen ${formatDuration(silentMs)} ago`;
  });
  if (who.length > NAMES_MAX) texts.push(`${who.length - NAMES_MAX} more are unreachable`);
  return texts.join(', ');
}

const describeTimeAgo = (at: Millis | null, formatter: Formatter): string =>
  at === null ? '' : `, ${formatDuration(formatter.at - at)} ago`;
const describeClockOffset = (offMs: number): string =>
  `${formatDuration(Math.abs(offMs))} ${offMs > 0 ? 'ahead of' : 'behind'}`;
const answersOrAnswer = (who: readonly ReplicaId[]): string => (who.length === 1 ? 'answers' : 'answer');
const hasOrHave = (who: readonly ReplicaId[]): string => (who.length === 1 ? 'has' : 'have');

/** Names the one member whose application differs, or else lists the groups with equal hashes. */
function describeSplit(
  { who, groups, height, without }: Extract<Cause, { code: 'app-split' }>,
  formatter: Formatter,
): string {
  const first = `first seen at height ${height}`;
  const idle = without.length === 0 ? '' : `; ${describeMissingApplication(without, formatter)}`;
  const others = groups.find((group) => !group.some((id) => who.includes(id)));
  return who.length === 1 && groups.length === 2 && others !== undefined
    ? `the application of ${joinMemberNames(who, formatter)} differs from ${others.length === 1 ? 'that' : 'those'} of ${joinMemberNames(others, formatter)}, ${first}${idle}`
    : `the applications differ, ${first}; their hashes form the groups ${describeGroups(groups, formatter)}${idle}`;
}

const describeGroups = (groups: readonly (readonly ReplicaId[])[], formatter: Formatter): string =>
  groups.map((group) => `{${joinMemberNames(group, formatter)}}`).join(' ');

const describeMissingApplication = (who: readonly ReplicaId[], formatter: Formatter): string =>
  `${joinMemberNames(who, formatter)} ${who.length === 1 ? 'runs' : 'run'} no application`;

const mismatchTexts = {
  foreign: 'is of another chain or history, so it is refused (`app-state-foreign`)',
  ahead: 'is ahead of the log, so submissions are refused there',
};

/** The sentence about several members names no height, because each has its own, unless all name one transaction. */
function describeAppTrouble({ stage, height, failing, fetched }: AppTrouble, who: string, isOne: boolean): string {
  if (failing !== undefined && (isOne || failing.transaction !== undefined)) {
    const where = `in block ${failing.height}${failing.transaction ? `, at transaction ${failing.transaction}` : ''}`;
    return `the application of ${who} keeps ${stage === 'hung' ? 'hanging' : 'failing'} ${where}, and is restarted with a backoff of up to 10 s`;
  }
  const heightPhrase = (words: string) => (isOne ? `${words} height ${height}` : '');
  const trouble = {
    starting: 'is still starting',
    stopped: 'does not answer at its socket',
    failed: `has failed${heightPhrase(' after')}, and is restarted`,
    hung: `hangs${heightPhrase(' after')}, and is restarted if that lasts`,
    behind: `is far behind${heightPhrase(', at')}, so submissions are refused there`,
    restoring: `lacks blocks${heightPhrase(' above')}, and ${isOne && fetched ? `has fetched ${fetched.chunks} of the ${fetched.of} chunks of` : 'waits for'} a snapshot`,
    stranded: `lacks blocks${heightPhrase(' above')} and has no snapshots, so it needs a node or a backup that has those blocks`,
    diverged: `differs from the others${heightPhrase(', first seen at')}`,
  }[stage];
  return `the application of ${who} ${trouble}`;
}
