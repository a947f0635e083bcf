// Predicts the effects of an epoch change before operators sign it. `--plan`, `change show` and
// `change sign` print the result. The functions are pure: they use only the epoch, the change and the heights that
// replicas have reported.
//
// A valid change can still stop a network, for example if too few of the next members run. And an unsigned change is
// always invalid, which would hide its real problems. So `planEpochChange` runs the replicas' own rules twice:
//   1. On the change as it is. This finds what is still missing, such as signatures.
//   2. If that is refused, on a copy with a dummy signature of every operator and every new key. This finds the next
//      epoch, or a problem that no signature can fix. In the second case `after` is null.
// The dummy signatures never leave this file.
//
// A plan separates two kinds of findings:
//   - A refusal comes from the protocol's rules, or from the check of a patch in app-plan.ts.
//   - A warning is advice about a valid change, such as "afterwards fewer members may fail". Warnings may rest on the
//     members' reports, and never block a change.
//
// Example: four PBFT members add a fifth, and one operator has signed. The first run is refused for lack of signatures.
// The second gives five members with a quorum of four. The plan lists the missing signatures, and warns that five
// members tolerate no more failures than four do.

import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { LONE_LIMIT_REMEDY } from '../../daemon/inspect/reports/network-checks.ts';
import { isAuxiliaryIn, isByzantine, type Protocol, quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight, type Height, type Member } from '../../protocol/base/types.ts';
import { countOwnEpochs, hasReachedLoneLimit } from '../../protocol/epoch/lone-changes.ts';
import { soleChangedMember } from '../../protocol/epoch/successor.ts';
import {
  type Change,
  type Control,
  controlFlaw,
  type EpochDocument,
  JOIN_INTERVALS_MAX,
  judgeControl,
  judgeRecovery,
  recoveryIn,
  type Successor,
  signaturesNeeded,
} from '../../protocol/verify/verify.ts';
import { commandLine } from '../shared/output.ts';
import type { PartyFile } from '../shared/party-files.ts';
import type { GrantLists } from '../shared/replica-http.ts';
import { settingWarnings } from '../shared/setting-warnings.ts';
import { appWarnings, findPatchProblem, type ReportedApp } from './app-plan.ts';
import { issuerWarnings, type PlannedIssuer, planIssuers } from './issuer-plan.ts';
import { describeRetainedAccess } from './leavers.ts';

/** A replica's reported height. */
export interface ReportedHeight extends ReportedApp {
  /** Null: it did not answer. */
  readonly height: number | null;
}

/** The same replicas, asked once more. */
export interface SecondSample {
  /** Since they were asked first. */
  readonly seconds: number;
  readonly reported: readonly ReportedHeight[];
}

/** What this machine knows about the issuers and their grants. */
export interface AccessSurvey {
  /** From epoch 0 to the one that the change ends. */
  readonly documents: readonly EpochDocument[];
  /** Those that this machine keeps, and the given ones. */
  readonly partyFiles: readonly PartyFile[];
  /** Absent on an open chain, and if no HTTP API has shown them. */
  readonly grants?: GrantLists | undefined;
}

/** The catch-up progress of a replica with a new key, from two samples. */
export interface CatchUpProgress {
  readonly name: string;
  /** In blocks; null: it was not asked, did not answer, or no member did. */
  readonly distance: number | null;
  /** Blocks a second by which the distance shrinks; null: not known. */
  readonly gain: number | null;
  /** The time until the replica is close enough. Null if unknown, or if the distance does not shrink. */
  readonly seconds: number | null;
  readonly asked: 'answers' | 'silent' | 'no-http-api' | 'no-member-answers';
}

export interface QuorumSizes {
  readonly protocol: Protocol;
  readonly members: readonly string[];
  readonly n: number;
  readonly f: number;
  readonly quorum: number;
}

type SignatureThreshold = ReturnType<typeof signaturesNeeded>;

export interface EpochPlan {
  readonly chainId: string;
  readonly epoch: number;
  /** The hash of the payload, which is what operators sign. */
  readonly digest: string;
  /** The last height at which the change can be ordered. */
  readonly validUntil: number;
  /** [REC-21] Each member accepts a recovery locally; it is never ordered. */
  readonly isRecovery: boolean;
  readonly changes: readonly string[];
  readonly before: QuorumSizes;
  /** Null if the change is refused even with all signatures; see `refusals`. */
  readonly after: QuorumSizes | null;
  readonly parameters: readonly { readonly name: string; readonly before: number; readonly after: number }[];
  readonly signatures: { readonly have: readonly string[]; readonly need: number };
  readonly soleSigner: string | null;
  /** The required and total numbers of operators. Null unless the change affects them or the policy. */
  readonly policy: { readonly before: SignatureThreshold; readonly after: SignatureThreshold } | null;
  /** New replica keys, and how far behind each holder was when it signed (null if it has not signed). */
  readonly joins: readonly { readonly name: string; readonly behind: number | null; readonly behindMax: number }[];
  readonly catchUp: readonly CatchUpProgress[];
  /** The current refusals, in the order of the checks. The first one applies. */
  readonly refusals: readonly { readonly code: string; readonly field: string; readonly problem: string }[];
  /** Of the next epoch's members, those that were asked. */
  readonly live: {
    readonly answer: readonly string[];
    readonly silent: readonly string[];
    readonly unknown: readonly string[];
  } | null;
  /** The issuers of this epoch and the next, with their firms. */
  readonly issuers: readonly PlannedIssuer[];
  /** Lines that name each issuer's firm, and say what removed, suspended or rekeyed members keep. */
  readonly kept: readonly string[];
  /** Facts that an operator should know before signing. */
  readonly warnings: readonly string[];
}

/**
 * Returns what the change would do, and why it would be refused. `height` is that of the block that might contain the
 * change.
 */
export function planEpochChange(
  epoch: EpochDocument,
  control: Control,
  height: Height,
  reported: readonly ReportedHeight[] | null,
  later: SecondSample | null = null,
  { documents, partyFiles, grants }: AccessSurvey = { documents: [epoch], partyFiles: [] },
): EpochPlan {
  const { f, quorum } = quorumsOf(epoch);

  // A recovery is never ordered, and needs a quorum of operators whatever the policy says (REC-21).
  const isRecovery = recoveryIn(control.body) !== null;
  const asIs = validateSignedChange(epoch, control, height);
  // Assume all signatures, to find the effects and problems of the change itself.
  const signed =
    'refused' in asIs ? validateChangeOrRecovery(epoch, withDummySignatures(epoch, control, height), height) : asIs;
  const successor = 'refused' in signed ? null : signed;

  const refusals = ['refused' in signed ? signed : null, 'refused' in asIs ? asIs : null]
    .filter((each) => each !== null)
    .map(({ refused, field, problem }) => ({ code: refused, field, problem }))
    .filter(({ code }, i, all) => all.findIndex((other) => other.code === code) === i);
  const problem = successor && reported && findPatchProblem(epoch, control.body.changes, reported);
  const stale = problem === null ? [] : [{ code: 'app-patch-refused', field: 'changes', problem }];

  const after = successor && quorumSizesOf(successor);
  const live = successor === null || reported === null ? null : groupByReachability(successor.members, reported);
  const loneLimit = describeLoneLimit(epoch, control);
  const issuers = successor === null ? [] : planIssuers(documents, successor, partyFiles);

  return {
    chainId: toHex(control.body.chainId),
    epoch: epoch.epoch,
    digest: toHex(control.digest),
    validUntil: control.body.validUntil,
    isRecovery,
    changes: control.body.changes.map(describeChange),
    before: quorumSizesOf(epoch),
    after,
    parameters: successor === null ? [] : diffParameters(epoch, successor),
    signatures: { have: signersOf(epoch, control), need: isRecovery ? quorum : signaturesNeeded(epoch).need },
    soleSigner: soleSignerOf(epoch, control, height),
    policy: successor === null ? null : diffSignaturePolicy(epoch, successor, control.body.changes),
    joins: successor === null ? [] : joinStatusesOf(epoch, successor, control, height),
    catchUp: successor === null || isRecovery ? [] : estimateCatchUps(epoch, successor, reported, later),
    refusals: [...stale, ...refusals],
    issuers,
    kept: successor === null ? [] : describeRetainedAccess(epoch, successor, issuers, grants),
    live,
    warnings:
      successor === null
        ? refusedWarnings(refusals)
        : [
            ...nextEpochWarnings(epoch, successor, f, live),
            ...auxiliaryWarnings(epoch, successor),
            ...issuerWarnings(issuers),
            ...(loneLimit === null ? [] : [loneLimit]),
            ...(isRecovery && !isByzantine(epoch.protocol) ? CRASH_FAULT_RECOVERY_WARNINGS : []),
            ...control.body.changes.flatMap((change) => rulesWarnings(change, f)),
            ...control.body.changes.flatMap((change) => appWarnings(epoch, change, reported)),
          ],
  };
}

function validateSignedChange(epoch: EpochDocument, control: Control, height: Height) {
  const flaw = controlFlaw(native, epoch.chainId, control);
  if (flaw !== null) return { ...flaw, problem: 'not valid' };
  return validateChangeOrRecovery(epoch, control, height);
}

const validateChangeOrRecovery = (epoch: EpochDocument, control: Control, height: Height) =>
  recoveryIn(control.body) === null
    ? judgeControl(epoch, control, height)
    : judgeRecovery(native.sha256, epoch, control);

/** Adds an all-zero signature for every operator and new key. Use the result only for checks that verify none. */
function withDummySignatures(epoch: EpochDocument, control: Control, height: Height): Control {
  const signature = new Uint8Array(64);
  const old = new Set(epoch.members.map(({ publicKey }) => toHex(publicKey)));
  const fresh = new Map(
    control.body.changes.flatMap((change) =>
      'publicKey' in change && !old.has(toHex(change.publicKey))
        ? [[toHex(change.publicKey), change.publicKey] as const]
        : [],
    ),
  );

  // A key needs no signature if a later change in the same transaction removes it.
  const needed = [...fresh.values()].filter((key) => isKeyStillAssigned(control.body.changes, key));
  return {
    ...control,
    signatures: epoch.members.flatMap(({ operatorKey }) =>
      operatorKey === undefined ? [] : [{ operatorKey, signature }],
    ),
    joins: needed.map((publicKey) => ({ publicKey, height, signature })),
  };
}

/** True unless a later change of the list removes the member that gets this key, or replaces the key again. */
function isKeyStillAssigned(changes: readonly Change[], key: Uint8Array): boolean {
  const at = changes.findIndex((change) => 'publicKey' in change && toHex(change.publicKey) === toHex(key));
  const name = at < 0 ? undefined : (changes[at] as Extract<Change, { publicKey: Uint8Array }>).name; // it has a key
  return !changes
    .slice(at + 1)
    .some(
      (change) =>
        (change.change === 'remove-member' || change.change === 'replace-replica-key') && change.name === name,
    );
}

function quorumSizesOf({ members, protocol }: Pick<Successor, 'members' | 'protocol'>): QuorumSizes {
  const { n, f, quorum } = quorumsOf({ protocol, members });
  return { protocol, members: members.map(({ name }) => name), n, f, quorum };
}

function signersOf(epoch: EpochDocument, { signatures }: Control): string[] {
  return signatures.map(({ operatorKey }) => {
    const member = epoch.members.find(
      (each) => each.operatorKey !== undefined && toHex(each.operatorKey) === toHex(operatorKey),
    );
    return member?.name ?? toHex(operatorKey);
  });
}

function diffParameters(epoch: EpochDocument, { parameters }: Successor) {
  // The cast: the names of the parameters are their keys.
  return (Object.keys(parameters) as (keyof typeof parameters)[])
    .filter((name) => parameters[name] !== epoch.parameters[name])
    .map((name) => ({ name, before: epoch.parameters[name], after: parameters[name] }));
}

function diffSignaturePolicy(
  epoch: EpochDocument,
  successor: Successor,
  changes: readonly Change[],
): EpochPlan['policy'] {
  const before = signaturesNeeded(epoch);
  const after = signaturesNeeded(successor);
  const same = before.need === after.need && before.operators === after.operators;
  return same && !changes.some(({ change }) => change === 'set-policy') ? null : { before, after };
}

const membersWithNewKeys = (epoch: EpochDocument, { members }: Successor): Member[] =>
  members.filter(({ publicKey }) => !epoch.members.some((old) => toHex(old.publicKey) === toHex(publicKey)));

const joinLagLimitOf = ({ parameters }: EpochDocument) => JOIN_INTERVALS_MAX * parameters.checkpointInterval;

/** [EPO-3] Returns the member whose operator may sign this change alone, at this height. */
function soleSignerOf(epoch: EpochDocument, control: Control, height: Height): string | null {
  const owner = soleChangedMember(control.body.changes);
  const operatorKey = epoch.members.find(({ name }) => name === owner)?.operatorKey;
  const signatures = operatorKey ? [{ operatorKey, signature: new Uint8Array(64) }] : [];
  const alone = validateChangeOrRecovery(epoch, { ...withDummySignatures(epoch, control, height), signatures }, height);
  return 'refused' in alone ? null : owner;
}

/**
 * [EPO-39] Returns the reason and the remedy if this is a single-operator change whose operator has reached the limit.
 */
export function describeLoneLimit(epoch: EpochDocument, { body, signatures }: Control): string | null {
  const owner = epoch.members.find(({ name }) => name === soleChangedMember(body.changes));
  const { need } = signaturesNeeded(epoch);
  const lacksSignatures = need > 1 && signatures.length < need;
  if (owner === undefined || !lacksSignatures || !hasReachedLoneLimit(epoch, owner)) return null;

  return (
    `the operator of ${owner.name} may no longer sign alone, because the last ${countOwnEpochs(epoch)} epochs began ` +
    `with single-operator changes, so this change needs a quorum of ${need} operators: ${LONE_LIMIT_REMEDY}`
  );
}

function joinStatusesOf(
  epoch: EpochDocument,
  successor: Successor,
  { joins }: Control,
  height: Height,
): EpochPlan['joins'] {
  const behindMax = joinLagLimitOf(epoch);
  return membersWithNewKeys(epoch, successor).map(({ name, publicKey }) => {
    const join = joins.find((each) => toHex(each.publicKey) === toHex(publicKey));
    return { name, behind: join === undefined ? null : Math.max(0, height - join.height), behindMax };
  });
}

function estimateCatchUps(
  epoch: EpochDocument,
  successor: Successor,
  reported: readonly ReportedHeight[] | null,
  later: SecondSample | null,
): CatchUpProgress[] {
  const behindMax = joinLagLimitOf(epoch);
  return membersWithNewKeys(epoch, successor).map(({ name }): CatchUpProgress => {
    const unknown = { name, distance: null, gain: null, seconds: null };
    const own = (reported ?? []).find((each) => each.name === name);
    if (own === undefined) return { ...unknown, asked: 'no-http-api' };
    if (own.height === null) return { ...unknown, asked: 'silent' };

    const first = blocksBehindOf(epoch, name, reported ?? []);
    if (first === null) return { ...unknown, asked: 'no-member-answers' };
    const second = later === null ? null : blocksBehindOf(epoch, name, later.reported);
    const gain = later === null || second === null ? null : (first - second) / later.seconds;
    const distance = Math.max(0, second ?? first);
    return { name, distance, gain, seconds: secondsToGain(distance - behindMax, gain), asked: 'answers' };
  });
}

/** Returns the time that a replica needs to gain this many blocks. Null if it does not gain, or if that is unknown. */
function secondsToGain(blocks: number, gain: number | null): number | null {
  if (blocks <= 0) return 0;
  return gain !== null && gain > 0 ? blocks / gain : null;
}

/** Returns how far the replica is behind the highest other member. Null if either height is unknown. */
function blocksBehindOf({ members }: EpochDocument, name: string, reported: readonly ReportedHeight[]): number | null {
  const own = reported.find((each) => each.name === name)?.height ?? null;
  const heights = reported.flatMap((each) =>
    each.height !== null && each.name !== name && members.some((member) => member.name === each.name)
      ? [each.height]
      : [],
  );
  return own === null || heights.length === 0 ? null : Math.max(...heights) - own;
}

function groupByReachability(
  members: readonly Member[],
  reported: readonly ReportedHeight[],
): NonNullable<EpochPlan['live']> {
  const reportOf = (name: string) => reported.find((each) => each.name === name);
  const names = members.map(({ name }) => name);
  return {
    answer: names.filter((name) => typeof reportOf(name)?.height === 'number'),
    silent: names.filter((name) => reportOf(name)?.height === null),
    unknown: names.filter((name) => reportOf(name) === undefined),
  };
}

function nextEpochWarnings(epoch: EpochDocument, successor: Successor, f: number, live: EpochPlan['live']): string[] {
  const { quorum, f: nextF, n } = quorumsOf(successor);
  const warnings: string[] = [];

  if (nextF < f) warnings.push(`afterwards ${nextF} may fail, not ${f} as now`);
  const isByzantineMode = isByzantine(successor.protocol);
  const least = (isByzantineMode ? 3 : 2) * nextF + 1;
  if (n !== least) warnings.push(`${n} members tolerate no more failures than ${least} do`);
  if (isByzantine(epoch.protocol) && !isByzantineMode)
    warnings.push(
      'from then on no member may lie: one that does can fork the chain, and receipts say so, also of later epochs',
    );

  const fresh = membersWithNewKeys(epoch, successor);
  const stayingCount = n - fresh.length;
  if (stayingCount < quorum)
    warnings.push(
      `the ${stayingCount} that stay are not a quorum of ${n}: nothing is ordered until ${quorum - stayingCount} of the new ones take part`,
    );

  const silent = live?.silent.length ?? 0;
  if (live !== null && live.answer.length < quorum)
    warnings.push(
      `${live.answer.length} of the next members answer, ${live.unknown.length === 0 ? '' : `${live.unknown.length} could not be asked, `}and a quorum is ${quorum}: the chain might stand still at the switch`,
    );
  else if (silent > 0)
    warnings.push(
      `${silent} of the next members do not answer now: ${Math.max(0, nextF - silent)} more may fail afterwards`,
    );

  const { need, operators } = signaturesNeeded(successor);
  // Faulty members alone must not be able to sign a change (protocol/epoch/successor.ts).
  if (need <= nextF)
    warnings.push(
      `${need} of the operators can change everything, and ${nextF} of the members may be faulty: with fewer than ${nextF + 1} signatures the faulty members can take the network over`,
    );
  if (operators - need < 1)
    warnings.push('the next change will need every operator: one lost operator key ends all changes');

  const old = settingWarnings(epoch);
  return [...warnings, ...settingWarnings(successor).filter((warning) => !old.includes(warning))];
}

/** [CHP-1] The order of the members and the protocol decide who is an auxiliary, so a change of either can swap roles. */
function auxiliaryWarnings(epoch: EpochDocument, successor: Successor): string[] {
  return successor.members.flatMap(({ name }) => {
    const isAuxiliary = isAuxiliaryIn(successor, name);
    if (isAuxiliary === isAuxiliaryIn(epoch, name)) return [];

    if (!isAuxiliary)
      return (
        `${name} is an auxiliary now, and becomes a main: it will fetch the log, so it needs the disk, memory and ` +
        'application of a main; keep the other mains running until `synod status` shows that it misses no blocks'
      );
    if (epoch.members.some((member) => member.name === name))
      return (
        `${name} is a main now, and becomes an auxiliary: it will store no new blocks, run no application and serve ` +
        'no users, so move its clients and the backups of the log to a main'
      );
    return `${name} joins as an auxiliary: it will store no new blocks, run no application and serve no users`;
  });
}
/** [REC-35] [REC-37] */
const CRASH_FAULT_RECOVERY_WARNINGS = [
  'a signed recovery can stop the network, also in a rehearsal: each member that sees it never votes in this epoch again',
  'every node, observer, SDK and verifier must be upgraded to release 0.6.0 or later, or it may refuse this recovery, and all later receipts, with `epoch-control`',
];

function rulesWarnings(change: Change, f: number): string[] {
  if (change.change !== 'set-rules') return [];
  const { rules, behind } = change;
  return [
    `this cannot be undone: replicas, clients and verifiers that do not know rules ${rules} will stop`,
    ...(behind.length === 0 ? [] : [`until the upgrade of ${joinNames(behind)}, ${f - behind.length} more may fail`]),
  ];
}

/** Explains refusal codes that are not obvious. */
const refusedWarnings = (refusals: EpochPlan['refusals']): string[] =>
  refusals.some(({ code }) => code === 'control-policy')
    ? ['more signatures than there would be operators: nobody could ever change the network again']
    : [];

const joinNames = (names: readonly string[]) => (names.length === 0 ? 'nobody' : names.join(', '));
const formatThreshold = ({ need, operators }: SignatureThreshold) => `${need} of ${operators}`;
const formatSizes = ({ protocol, n, f, quorum, members }: QuorumSizes) =>
  `${protocol}, ${n} members, quorum ${quorum}, tolerates ${f} ${isByzantine(protocol) ? 'faulty' : 'silent'}: ${members.join(', ')}`;

const formatRate = (blocks: number) => (blocks < 10 ? blocks.toFixed(1) : blocks.toFixed(0));

function describeCatchUp({ name, distance, gain, seconds, asked }: CatchUpProgress, behindMax: number): string {
  if (asked === 'no-http-api')
    return `${name} was not asked how far it has come, so its catch-up time is unknown: its HTTP address is unknown (--replica)`;
  if (asked === 'silent') return `${name} does not say how far it has come, so its catch-up time is unknown: no answer`;
  if (distance === null) return `how far ${name} has to come is not known: no other member answers`;

  const behind = `${name} is ${distance} blocks behind, ${behindMax} may be`;
  if (seconds === 0) return `${behind}: it is close`;
  if (gain === null) return `${behind}; it did not answer twice, so its speed is unknown; its catch-up time is unknown`;
  const end = seconds === null ? 'so it will not catch up' : `close in ${Math.ceil(seconds)} s`;
  return `${behind}; ${describeGain(gain)}; ${end}`;
}

function describeGain(gain: number): string {
  if (gain > 0) return `it gains ${formatRate(gain)} a second`;
  return gain < 0 ? `it falls back by ${formatRate(-gain)} a second` : 'it does not gain';
}

function describeJoin({ name, behind, behindMax }: EpochPlan['joins'][number], isRecovery: boolean): string {
  if (behind === null) return `${name} has not signed yet that it is there (\`synod change member promote\`)`;
  if (isRecovery) return `${name} has signed that it is there`;
  return `${name} was ${behind} blocks behind when it signed; ${behindMax} may be`;
}

function describeReachability({ answer, silent, unknown }: NonNullable<EpochPlan['live']>): string {
  const parts = [`of the next members ${joinNames(answer)} answer`];
  if (silent.length > 0) parts.push(`${joinNames(silent)} do not`);
  if (unknown.length > 0) parts.push(`${joinNames(unknown)} could not be asked`);
  return parts.join('; ');
}

/** Returns the effects of a change, and then whether the change would be refused. */
export const describePlan = (plan: EpochPlan): string[] => [...describeEffects(plan), ...describeVerdict(plan)];

/** Returns the lines that an operator reads before signing. */
export function describeEffects(plan: EpochPlan): string[] {
  const { before, after, signatures, policy, joins, catchUp, live, warnings, parameters, isRecovery } = plan;
  const lines = [`ends epoch ${plan.epoch}:`, ...plan.changes.map((change) => `  ${change}`)];

  lines.push(`chain  ${plan.chainId}`);
  lines.push(`hash   ${plan.digest}${isRecovery ? '' : `, valid up to block ${plan.validUntil}`}`);
  lines.push(`now    ${formatSizes(before)}`);
  if (after !== null) lines.push(`then   ${formatSizes(after)}`);
  if (!isRecovery) {
    const afterwards = after === null ? '' : `; from its block on ${after.f}, of the new members`;
    lines.push(`while it is decided ${before.f} may fail${afterwards}`);
  }
  for (const each of parameters) lines.push(`${each.name}: ${each.before} now, ${each.after} then`);
  if (policy !== null)
    lines.push(
      `a change needs ${formatThreshold(policy.before)} signatures now, ${formatThreshold(policy.after)} then`,
    );

  lines.push(`signed by ${joinNames(signatures.have)}; ${signatures.need} operators are needed`);
  if (plan.soleSigner !== null) lines.push(`the operator of ${plan.soleSigner} may also sign alone`);
  for (const join of joins) lines.push(describeJoin(join, isRecovery));
  for (const each of catchUp)
    lines.push(describeCatchUp(each, joins.find(({ name }) => name === each.name)?.behindMax ?? 0));
  if (live !== null) lines.push(describeReachability(live));

  lines.push(...plan.kept);
  for (const warning of warnings) lines.push(`beware: ${warning}`);
  return lines;
}

function describeVerdict({ refusals, isRecovery }: EpochPlan): string[] {
  if (refusals.length > 0)
    return refusals.map(({ code, field, problem }) => `refused as it is: ${field}: ${problem} [${code}]`);
  return [
    isRecovery
      ? 'it may be accepted as it is (`synod recover accept`)'
      : 'it can be ordered in the next block as it is',
  ];
}

/** Returns what a change still lacks after an operator has signed it. A missing signature is no refusal here. */
export function describeNextStep({ refusals: [first], isRecovery }: EpochPlan, file: string): string {
  if (first === undefined)
    return isRecovery
      ? commandLine`next, at each node: synod recover accept ${file} --network NODE`
      : commandLine`next, at any member: synod change submit ${file}`;
  if (first.code === 'control-unauthorised') return `next: give ${file} to another operator`;
  if (first.code === 'control-join-missing' || first.code === 'control-join-far')
    return commandLine`next, each new key: synod change member promote ${file} --key REPLICA.key --at ${isRecovery ? '0' : 'HEIGHT'}`;
  return `beware: the file is not valid yet: ${first.field}: ${first.problem} [${first.code}]`;
}

export const nextHeight = (reported: readonly ReportedHeight[] | null): Height =>
  asHeight(Math.max(0, ...(reported ?? []).map(({ height }) => height ?? 0)) + 1);
