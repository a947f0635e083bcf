// Describes the subject of `synod why` and /v1/explain, which is one height or one bundle.
// The sentence says how far the subject has come, and what it waits for. No I/O: daemon/http/why.ts collects the facts.
//
// The facts are those of one replica. If the subject is undecided and that replica's diagnosis has a cause, the
// sentence ends with "Why not yet" and the cause.

import { printable } from '../../protocol/base/printable.ts';
import type { Hash, Height, Millis, ReplicaId } from '../../protocol/base/types.ts';
import type { AdmissionCode } from '../../protocol/chain/bundle.ts';
import { describeMissingBlock, type Gap } from '../../protocol/chain/gaps.ts';
import type { CandidateBlock, HeightExplanation, PooledBundleView } from '../../protocol/explanation.ts';
import type { Diagnosis } from './why/diagnosis.ts';
import { formatView, isCrashFault } from './why/vocabulary.ts';
import { describeCause, type Formatter, formatDuration, joinMemberNames, pluralize } from './why/words.ts';

/** A decided block, as read from the log. */
export interface DecidedFacts {
  readonly hash: Hash;
  /** By the proposer's clock. */
  readonly time: Millis;
  readonly proposer: ReplicaId;
  readonly bundles: number;
  readonly transactions: number;
  /** The commit certificate that covers it: its own, or that of a later block. */
  readonly certified: { readonly height: Height; readonly view: number; readonly signers: readonly ReplicaId[] };
}

export interface HeightFacts {
  readonly explanation: HeightExplanation;
  /** Null: not decided, not kept, or not yet in the log. */
  readonly decided: DecidedFacts | null;
  readonly head: Height;
  readonly lowest: Height;
  readonly gaps?: readonly Gap[];
  readonly quorum: number;
  readonly members: number;
  /** True in crash-fault mode. Values are then "accepted", and two rival values prove no fault. */
  readonly trusted: boolean;
  /** The diagnosis of the answering replica, which explains why a block is undecided. */
  readonly diagnosis: Diagnosis;
}

export interface BundleFacts {
  readonly stage: BundleStage;
  /** The transaction's index in the bundle, if the query was a transaction's digest. */
  readonly transaction: number | null;
  /**
   * The height of the bundle's block.
   * `index` is the position there of the requested transaction, or of the bundle's first.
   */
  readonly height: Height | null;
  readonly index: number | null;
  /** The application's result for a decided transaction, if the application gives one. */
  readonly result?: 'applied' | { readonly refused: string } | undefined;
  readonly mempool: PooledBundleView | null;
  /** The last answer to its submission at this replica, and when. */
  readonly refused: { readonly code: AdmissionCode; readonly at: Millis } | null;
  /** Set if the search of the log has stopped early. It goes on below the height `below`. */
  readonly search?: { readonly searched: readonly Gap[]; readonly below: number };
  /** How far its block has come. */
  readonly block: HeightFacts | null;
  readonly diagnosis: Diagnosis;
  /** Null: no view is active here. */
  readonly primary: ReplicaId | null;
  readonly self: ReplicaId;
}

export type BundleStage =
  'unknown' | 'refused' | 'expired' | 'pooled' | 'proposed' | 'prepared' | 'committed' | 'decided';

export function describeHeight(facts: HeightFacts, formatter: Formatter): string {
  const { explanation, decided, head, lowest, gaps = [], trusted } = facts;
  const { height, stage, candidates, view } = explanation;
  const { vocabulary } = formatter;
  switch (stage) {
    case 'pruned':
      return `block ${height} is decided, but no longer stored: ${describeMissingBlock({ lowest, gaps }, height)}`;
    case 'decided':
      return decided === null ? `block ${height} is decided` : describeDecided(height, decided, formatter);
    case 'committed':
      return `block ${height} ${trusted ? 'is accepted by a majority' : 'has a commit certificate'}, and is not decided here: it, or a block below it, has not come; the last decided one is ${head}${describeBlockingCause(facts, formatter)}`;
    case 'unknown':
      return `block ${height} is not proposed${vocabulary.hasLeader ? ` in ${formatView(view, vocabulary)}` : ''}: the last decided one is ${head}${describeBlockingCause(facts, formatter)}`;
    case 'proposed':
    case 'prepared': {
      const each = candidates.map((candidate) => describeCandidate(facts, candidate, formatter));
      const faulty = trusted ? '' : ', a replica is faulty';
      const rivals = candidates.length > 1 ? `${candidates.length} rival blocks were seen${faulty}: ` : '';
      return `block ${height} is ${stage}, not decided: ${rivals}${each.join('; ')}${describeBlockingCause(facts, formatter)}`;
    }
  }
}

function describeDecided(
  height: Height,
  { bundles, transactions, time, proposer, certified }: DecidedFacts,
  formatter: Formatter,
) {
  const own = certified.height === height ? '' : `, by the certificate of block ${certified.height}`;
  const contents = `${pluralize(transactions, 'transaction')} in ${pluralize(bundles, 'bundle')}`;
  // In crash-fault mode a proof names no ballot or term.
  const when = isCrashFault(formatter.vocabulary) ? 'that a majority has decided it' : `in view ${certified.view}`;
  return `block ${height} is decided${own}: ${joinMemberNames(certified.signers, formatter)} signed ${when}; ${contents}, proposed by ${formatter.nameOf(proposer)} at ${new Date(time).toISOString()}`;
}

function describeCandidate(
  { quorum, members, explanation, trusted }: HeightFacts,
  candidate: CandidateBlock,
  formatter: Formatter,
): string {
  const { prepares, commits, acceptedAt, preparedAt, block } = candidate;
  const all = Array.from({ length: members }, (_, id) => id as ReplicaId); // members are numbered from 0
  const describeVotes = (phase: string, voted: readonly ReplicaId[], since: Millis | null) => {
    const missing = all.filter((id) => !voted.includes(id));
    const lasting = since === null ? '' : ` for ${formatDuration(formatter.at - since)}`;
    const who = voted.length === 0 ? '' : ` (${joinMemberNames(voted, formatter)})`;
    return `${voted.length} of ${members} ${phase}s${who}, ${quorum} are needed, missing ${joinMemberNames(missing, formatter)}${lasting}`;
  };

  const here = block === null ? 'the block itself is not here, ' : '';
  if (trusted) return `${here}${describeVotes('acceptance', commits, acceptedAt)}`;
  return explanation.stage === 'prepared' && (preparedAt !== null || prepares.length >= quorum)
    ? `${here}${describeVotes('commit', commits, preparedAt)}`
    : `${here}${describeVotes('prepare', prepares, acceptedAt)}`;
}

export function describeBundle(facts: BundleFacts, formatter: Formatter): string {
  const { stage, transaction, height, index, mempool, refused, block } = facts;
  const it = transaction === null ? 'this bundle' : `this transaction, number ${transaction} of its bundle,`;
  switch (stage) {
    case 'unknown':
      if (facts.search !== undefined)
        return `no bundle or transaction of this digest is found so far, but the blocks below ${facts.search.below} are not searched yet`;
      return 'neither a bundle nor a transaction of this digest waits here, is in an undecided block or among the searched blocks, or was refused recently';
    case 'expired':
      return `${it} has expired${describeRefusalAge(refused, formatter)}: its last height has passed, and no block that is kept here holds it`;
    case 'refused':
      return `${it} was refused${describeRefusalAge(refused, formatter)}: ${refused === null ? '' : admissionTexts[refused.code]}`;
    case 'decided':
      return `${it} is decided: block ${height}, index ${index}${describeResult(facts)}`;
    case 'pooled':
      return mempool === null ? `${it} waits` : `${it} ${describePooled(facts, mempool, formatter)}`;
    default:
      return `${it} is in a block that is not decided yet: ${block === null ? `block ${height}` : describeHeight(block, formatter)}`;
  }
}

const describeResult = ({ result }: BundleFacts): string =>
  result === undefined
    ? ''
    : `; the application has ${result === 'applied' ? 'applied it' : `refused it: ${printable(result.refused)}`}`;

function describePooled(facts: BundleFacts, mempool: PooledBundleView, formatter: Formatter): string {
  const waits = `waits in the mempool for ${formatDuration(formatter.at - mempool.since)}, behind ${pluralize(mempool.ahead, 'bundle')}, valid until block ${mempool.validUntil}`;
  const first =
    mempool.sequence > mempool.nextSequence
      ? `; its session needs number ${mempool.nextSequence} first, this is ${mempool.sequence}`
      : '';
  return `${waits}${first}; ${describeForwarding(facts, mempool, formatter)}${describeBlockingCause(facts, formatter)}`;
}

/** Says whether the primary has been given the bundle. */
function describeForwarding(
  { primary, self }: BundleFacts,
  { forwardedAt }: PooledBundleView,
  formatter: Formatter,
): string {
  const { vocabulary } = formatter;
  const { leader } = vocabulary;
  if (!vocabulary.hasLeader) return 'there is no leader, so this member proposes it';
  if (primary === null)
    return isCrashFault(vocabulary) ? 'there is no leader' : 'no view is active, so there is no primary';
  const name = formatter.nameOf(primary);
  if (primary === self) return `${name} is the ${leader} and has not proposed it`;
  if (forwardedAt === null) return `not sent to ${name}, the ${leader}`;
  return `sent to ${name}, the ${leader}, ${formatDuration(formatter.at - forwardedAt)} ago`;
}

const describeRefusalAge = (refused: BundleFacts['refused'], formatter: Formatter): string =>
  refused === null ? '' : ` ${formatDuration(formatter.at - refused.at)} ago`;

/** Returns the cause that blocks this replica, if any. */
function describeBlockingCause({ diagnosis }: { readonly diagnosis: Diagnosis }, formatter: Formatter): string {
  const cause = diagnosis.causes.find(({ code }) => code !== 'member-away');
  return cause === undefined ? '' : `. Why not yet: ${describeCause(cause, formatter)} [${printable(cause.code)}]`;
}

/** The answers to a submission, in words. Those that are not refusals are listed only for completeness. */
export const admissionTexts: Record<AdmissionCode, string> = {
  pooled: 'it was accepted',
  known: 'it is already in the mempool',
  'disk-low': 'the disks of too many members were nearly full; it may be sent again',
  'mempool-full': 'too many bundles waited; it may be sent again',
  'client-quota': 'too many bundles of this client waited; it may be sent again',
  'sequence-passed': 'its session has passed this number: another bundle has its place',
  'sequence-gap': 'the bundle before it in its session is neither decided nor waiting here',
  'sequence-taken': 'another bundle of its session with this number waits',
  expired: 'its last height has passed',
  'valid-until-too-far': 'it would be valid for longer than the chain allows',
  'not-granted': 'its client has no grant on this permissioned chain, or is a suspended member',
  'grant-refused': 'its grant transaction is outdated, or its issuer is unknown or has a full list',
  'sessions-full': 'the chain has no room for another session',
  'control-refused': 'it would change the epoch, and this change is not valid in this epoch',
  'bundle-invalid': 'it was made under limits of an earlier epoch, and goes beyond those of this one',
};
