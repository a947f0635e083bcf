// Decides whether a control transaction may end an epoch, and computes the next epoch. An epoch change is a
// reconfiguration: it changes members, keys, parameters, the protocol or the application. Read this file first in
// protocol/epoch/.
//
// The problem. All replicas must switch at the same block, and a client that knows only the genesis document must be
// able to follow. So a change is a transaction that operators sign, and that the old members order like any other. Its
// block is the last one of the epoch. The next epoch is a pure function of the old document, the transaction and that
// block. Admission, voting and offline verifiers all call this code, so they get the same answer (EPO-7).
//
// `judgeControl` checks, in this order:
//   1. The transaction names this chain and epoch, and has not expired.
//   2. Its signers are operators, and as many as the policy requires.
//   3. Each change applies, in order, to a draft of the next epoch.
//   4. The draft is valid, and its operators will be able to end it again.
//   5. At most f members leave or change their keys, and each new replica key has signed at a recent height.
// It only counts signers, so its result grants nothing. `verifyControl` also verifies the signatures. The chain state
// and the verifiers take the next epoch only from that function (BLK-12).
//
// There are two special cases:
//   - A single-operator change. One operator alone may change its own member's replica key or address. Such a change
//     does not void the signatures that others are collecting, or one operator could block every change (EPO-34).
//     lone-changes.ts limits how often an operator may do so.
//   - A recovery. If too many members are lost to order anything, a quorum of operators ends the epoch outside the log
//     (`judgeRecovery`). Check 5 is relaxed, and every node must be told to accept the result.
//
// Example: epoch 2 has four members, and three of their operators sign `add-member` for a fifth, whose key signs too.
// The transaction is decided in block 500. Epoch 3 has five members, starts from block 500, and decides block 501.
//
// The other files: control.ts has the transaction's format and signatures, and document.ts the result.
// handover.ts states that result for verifiers without these rules. control-verdict.ts orders the checks so that junk
// is cheap to refuse. rules.ts and address.ts serve upgrades and moves.
//
// SIGNATURES
//
// Operator keys are separate from replica keys. If replica keys could change the membership, a break-in on f+1 machines
// would be permanent.
//
// The policy is a quorum by default. Below f+1, a coalition that the protocol tolerates could take over the network, so
// operators must choose that explicitly.
//
// A member's operator may replace its replica key and address alone, within limits (ADR 26). The operator key cannot
// replace itself alone, because a thief could then take over the member permanently.
//
// A new key signs its own admission, with the height that it has reached. Otherwise a mistyped key would silently use
// up one of the f tolerated failures. The height is in the transaction, so all voters judge it alike. The new key signs
// last, because the operators' signatures take days.
//
// At most f members leave or change their key at once (EPO-6). So a replica that missed the end still knows the key of
// an honest member that has decided it.
//
// Three rules let signatures outlive single-operator changes (ADR 26):
//   - The content decides what is a single-operator change, not the number of signers. Anybody can remove signatures,
//     and could otherwise run one change twice.
//   - The document keeps each member's last single-operator change. That prevents replays, and needs no list that
//     grows. Such a change voids earlier ones for the member's key or address, which its operator could undo anyway.
//   - Only two hashes are compared, those of the agreed epoch and the current one. The epochs between them have the
//     same operators, parameters and policy.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { unreachable } from '../base/assert.ts';
import { isByzantine, isProtocol, membersMin, quorumsOf } from '../base/modes.ts';
import { encodeMsgpack } from '../base/msgpack.ts';
import { asEpoch, asHash, asReplicaId, type Epoch, type Hash, type Height, type Member } from '../base/types.ts';
import { appField, appValues } from '../chain/app.ts';
import { type BlockHeader, blockHash, decodeHeader, NO_HANDOVER } from '../chain/block.ts';
import { type Genesis, type GenesisProblem, issuersField, parameterProblem } from '../chain/genesis.ts';
import { MEMBERS_MAX } from '../wire/fields.ts';
import {
  type Change,
  type Control,
  type ControlBody,
  type ControlFlaw,
  controlFlaw,
  patchStartHeight,
  type Recovery,
  recoveryIn,
} from './control.ts';
import type { ControlCode, ControlRefusal } from './control-refusal.ts';
import {
  acceptsSignaturesOfEpoch,
  type EpochDocument,
  epochDocument,
  lastAgreedEpoch,
  memberValues,
  type OwnChanges,
  signaturesNeeded,
} from './document.ts';
import { encodeHandover } from './handover.ts';
import { checkLoneChange } from './lone-changes.ts';

/**
 * How many checkpoint intervals a new member or key may lag.
 * Checkpoint votes are kept for that many (engine/checkpoints.ts).
 */
export const JOIN_INTERVALS_MAX = 16;

/** The next epoch, without its starting block. */
export type Successor = Pick<
  EpochDocument,
  'protocol' | 'members' | 'issuers' | 'app' | 'skips' | 'parameters' | 'policy' | 'rules' | 'ownChanges'
>;

/**
 * [EPO-7] Returns the next epoch if this control transaction is valid at `height`, otherwise a refusal. If `height` is
 * null, the rules about heights are skipped, so a refusal applies to every height. It verifies no signature:
 * `verifyControl` does.
 *
 * Never throws. The codes of a refusal:
 * - not for this epoch: `control-chain`, `control-epoch`, `control-expired`, `control-recovery`
 * - the signers: `control-signer-unknown`, `control-unauthorised`, `control-too-soon`
 * - the changes: `control-name-unknown`, `control-name-taken`, `control-key-taken`, `control-member-count`,
 *   `control-parameter`, `control-policy`, `control-protocol-unknown`, `control-rules`, `control-rules-unconfirmed`,
 *   `control-too-many-leave`, `control-nothing`
 * - the new keys: `control-join-missing`, `control-join-unneeded`, `control-join-far`
 */
export function judgeControl(
  epoch: EpochDocument,
  control: Control,
  height: Height | null,
): Successor | ControlRefusal {
  return judgeAuthority(epoch, control, height) ?? computeSuccessor(epoch, control, height);
}

/**
 * [EPO-7] Returns the next epoch if `judgeControl` accepts the transaction, and all its signatures and new keys are
 * valid. A transaction that no operator has signed costs at most one signature check.
 *
 * Never throws. A refusal has a code of `judgeControl`, or `control-signature` or `control-key`.
 */
export function verifyControl(
  crypto: Crypto,
  epoch: EpochDocument,
  control: Control,
  height: Height,
): Successor | ControlRefusal | ControlFlaw {
  const successor = judgeControl(epoch, control, height);
  if ('refused' in successor) return successor;
  return controlFlaw(crypto, epoch.chainId, control) ?? successor;
}

/**
 * [REC-21] Returns the next epoch if this recovery may end the epoch at its base, otherwise a refusal. A quorum of
 * operators must sign, regardless of the policy. Any number of members may leave or change keys, and a new key's
 * replica may still be empty. It verifies neither the signatures nor the base's certificate.
 *
 * Never throws. The codes of a refusal:
 * - not a recovery of this epoch: `control-recovery`, `control-chain`, `control-epoch`, `control-expired`
 * - the signers: `control-signer-unknown`, `control-unauthorised`
 * - the changes: `control-name-unknown`, `control-name-taken`, `control-key-taken`, `control-member-count`,
 *   `control-parameter`, `control-policy`, `control-protocol-unknown`, `control-rules`, `control-rules-unconfirmed`,
 *   `control-too-many-leave`
 * - the new keys: `control-join-missing`, `control-join-unneeded`
 */
export function judgeRecovery(sha256: Sha256, epoch: EpochDocument, control: Control): Successor | ControlRefusal {
  const recovery = recoveryIn(control.body);
  const base = recovery === null ? undefined : decodeHeader(recovery.header);
  if (recovery === null || base === undefined) return refuse('control-recovery', 'changes.0', 'not a recovery');

  const isOfEpoch = base.epoch === epoch.epoch && equalBytes(base.memberSetHash, epoch.hash);
  // [REC-31] No quorum has certified the genesis block.
  const isStart = epoch.epoch > 0 && equalBytes(blockHash(sha256, recovery.header), epoch.start.hash);
  if (!isStart && (!isOfEpoch || !equalBytes(base.chainId, epoch.chainId) || base.height <= epoch.start.height))
    return refuse('control-recovery', 'changes.0.header', `not a block of epoch ${epoch.epoch}`);

  const mismatch = epochMismatch(epoch, control, base.height);
  if (mismatch !== null) return mismatch;

  const signers = signingMembers(epoch, control);
  if ('refused' in signers) return signers;
  const { quorum } = quorumsOf(epoch);
  if (signers.length < quorum)
    return refuse('control-unauthorised', 'signatures', `${signers.length} of ${quorum}, for a recovery`);

  const next = computeSuccessor(epoch, control, null);
  if ('refused' in next || equalBytes(recovery.handoverHash, recoveryHandoverHash(sha256, epoch, next))) return next;
  return refuse('control-recovery', 'changes.0.handoverHash', 'not the members that the changes lead to');
}

/** [PRF-2] The height of the base has no effect on the handover of a recovery. */
const recoveryHandoverHash = (sha256: Sha256, epoch: EpochDocument, next: Successor): Hash =>
  asHash(sha256(encodeHandover(epoch, { next, height: epoch.start.height, isRecovery: true })));

/**
 * [PRF-2] Returns all changes of a recovery at this base: `recover`, with the hash of the handover, and then the given
 * ones. If those are invalid, the hash is zeros, and `judgeRecovery` names the problem.
 */
export function recoveryChanges(
  sha256: Sha256,
  epoch: EpochDocument,
  { header, certificate }: Pick<Recovery, 'header' | 'certificate'>,
  changes: readonly Change[],
): Change[] {
  const recovery: Recovery = { change: 'recover', header, handoverHash: NO_HANDOVER, certificate };
  const next = draftNextEpoch(epoch, { epoch: epoch.epoch, changes: [recovery, ...changes] });
  const handoverHash = 'refused' in next ? NO_HANDOVER : recoveryHandoverHash(sha256, epoch, next);
  return [{ ...recovery, handoverHash }, ...changes];
}

/**
 * The cheap part of `judgeControl`.
 * Returns null if the transaction is for this epoch and names operators who may end it.
 */
export function judgeAuthority(epoch: EpochDocument, control: Control, height: Height | null): ControlRefusal | null {
  return epochMismatch(epoch, control, height) ?? checkAuthorisation(epoch, control, height);
}

/**
 * [EPO-1] Returns the epoch that starts from this block. The caller must have validated the block's control
 * transaction. Never throws for a successor that `judgeControl` or `judgeRecovery` has returned.
 */
export function nextEpoch(
  sha256: Sha256,
  epoch: EpochDocument,
  { protocol, members, issuers, app, skips, parameters, policy, rules, ownChanges }: Successor,
  { header, hash }: { readonly header: Pick<BlockHeader, 'height' | 'proposer'>; readonly hash: Hash },
): EpochDocument {
  const { chainId } = epoch;
  const start = { height: header.height, hash };

  // [PBFT-VC-8] The proposer of the last block goes on leading. If it leaves, the next member that stays leads.
  const fromProposer = [...epoch.members.slice(header.proposer), ...epoch.members];
  const staying = fromProposer.flatMap(({ name }) => members.find((member) => member.name === name) ?? []);

  return epochDocument(sha256, {
    rules,
    chainId,
    epoch: asEpoch(epoch.epoch + 1),
    start,
    firstPrimary: asReplicaId(isByzantine(protocol) ? (staying[0]?.id ?? 0) : 0),
    protocol,
    members,
    ...issuersField(issuers),
    ...appField(app && { ...app, from: Math.min(app.from, start.height + 1) }),
    ...(skips === undefined ? {} : { skips }),
    parameters,
    policy,
    ...(ownChanges === undefined ? {} : { ownChanges }),
  });
}

const refuse = (refused: ControlCode, field: string, problem: string): ControlRefusal => ({ refused, field, problem });

/** [EPO-2] Returns why the transaction is not for this chain, epoch or height. Otherwise null. */
export function epochMismatch(
  epoch: EpochDocument,
  { body }: Pick<Control, 'body'>,
  height: Height | null,
): ControlRefusal | null {
  if (!equalBytes(body.chainId, epoch.chainId)) return refuse('control-chain', 'chainId', 'of another chain');
  if (!isChangeStillOpen(epoch, body))
    return refuse('control-epoch', 'epoch', `it ends epoch ${body.epoch}, and this is epoch ${epoch.epoch}`);

  // The epochs between these two have the same operators, and the document does not keep their hashes.
  const named = [epoch, lastAgreedEpoch(epoch)].find((each) => each.epoch === body.epoch);
  if (named !== undefined && !equalBytes(body.epochHash, named.hash))
    return refuse('control-epoch', 'epochHash', `not the epoch ${body.epoch} of this chain`);

  if (height !== null && body.validUntil < height)
    return refuse('control-expired', 'validUntil', `valid up to height ${body.validUntil}, and this is ${height}`);
  return null;
}

/** [EPO-34] True if the body names this epoch, or if no epoch since the named one has voided the change. */
function isChangeStillOpen(epoch: EpochDocument, body: ControlBody): boolean {
  if (recoveryIn(body) !== null) return body.epoch === epoch.epoch;
  const owner = epoch.members.find(({ name }) => name === soleChangedMember(body.changes));
  return (
    acceptsSignaturesOfEpoch(epoch, body.epoch) && (owner === undefined || !hasChangedSince(epoch, owner, body.epoch))
  );
}

const hasChangedSince = ({ ownChanges }: EpochDocument, { id }: Member, since: Epoch): boolean =>
  (ownChanges?.changedIn[id] ?? 0) > since;

/**
 * [EPO-33] Returns the single-operator changes up to the next epoch, or null if that epoch is agreed. Only the content
 * of a change counts, because anybody can remove signatures from a transaction.
 */
function ownChangesAfter(epoch: EpochDocument, { changes }: Pick<ControlBody, 'changes'>): OwnChanges | null {
  const owner = soleChangedMember(changes);
  if (owner === null) return null;

  const { epoch: agreed, hash } = lastAgreedEpoch(epoch);
  const changedIn = epoch.members.map(({ id, name }) =>
    name === owner ? asEpoch(epoch.epoch + 1) : (epoch.ownChanges?.changedIn[id] ?? agreed),
  );
  return { agreed: { epoch: agreed, hash }, changedIn };
}

/**
 * [EPO-3] Requires as many operators as the policy demands.
 * A member's own operator is enough to change its replica key or address, within the limits of lone-changes.ts.
 */
function checkAuthorisation(epoch: EpochDocument, control: Control, height: Height | null): ControlRefusal | null {
  const { body } = control;
  // [REC-21] A recovery names the epoch's last block, so no block may hold it.
  if (recoveryIn(body) !== null)
    return refuse('control-recovery', 'changes.0', 'a recovery is not ordered: each operator applies it locally');

  const signers = signingMembers(epoch, control);
  if ('refused' in signers) return signers;

  const { need, operators } = signaturesNeeded(epoch);
  if (signers.length >= need) return null;

  const own = signers.find(({ name }) => name === soleChangedMember(body.changes));
  if (own === undefined)
    return refuse('control-unauthorised', 'signatures', `${signers.length} of ${need} (${operators} operators)`);
  return checkLoneChange(epoch, own, body, height);
}

/** The members whose operators have signed. */
function signingMembers(epoch: EpochDocument, { signatures }: Control): Member[] | ControlRefusal {
  const signers: Member[] = [];
  for (const [index, { operatorKey }] of signatures.entries()) {
    const member = epoch.members.find(
      (each) => each.operatorKey !== undefined && equalBytes(each.operatorKey, operatorKey),
    );
    if (member === undefined)
      return refuse('control-signer-unknown', `signatures.${index}`, `${toHex(operatorKey)} is not an operator key`);
    signers.push(member);
  }
  return signers;
}

/** Returns a member's name if the changes affect only its replica key or address. Otherwise null. */
export function soleChangedMember(changes: readonly Change[]): string | null {
  let owner: string | null = null;
  for (const change of changes) {
    if (change.change !== 'replace-replica-key' && change.change !== 'change-address') return null;
    if (owner !== null && owner !== change.name) return null;
    owner = change.name;
  }
  return owner;
}

type Draft = { -readonly [K in keyof Successor]: Successor[K] };

function computeSuccessor(epoch: EpochDocument, control: Control, height: Height | null): Successor | ControlRefusal {
  const draft = draftNextEpoch(epoch, control.body);
  return 'refused' in draft ? draft : (checkContinuity(epoch, draft, control, height) ?? draft);
}

/** Returns the epoch's settings after the changes, if each change applies and the result is well formed. */
function draftNextEpoch(epoch: EpochDocument, body: Pick<ControlBody, 'epoch' | 'changes'>): Draft | ControlRefusal {
  const draft: Draft = {
    rules: epoch.rules,
    protocol: epoch.protocol,
    members: [...epoch.members],
    ...issuersField(epoch.issuers),
    ...appField(epoch.app),
    parameters: epoch.parameters,
    policy: epoch.policy,
  };
  const ownChanges = ownChangesAfter(epoch, body);
  if (ownChanges !== null) draft.ownChanges = ownChanges;

  const hasChanged = (member: Member) => hasChangedSince(epoch, member, body.epoch);
  const isRecovery = recoveryIn(body) !== null;
  for (const [index, change] of body.changes.entries()) {
    if (isRecovery && index === 0) continue;
    // [PRF-4] An epoch without blocks could otherwise sign a patched state that no later handover revokes.
    if (isRecovery && patchStartHeight(change) !== null)
      return refuse('control-recovery', `changes.${index}`, 'a patch must be ordered after the recovery');
    if (change.change === 'set-rules' && body.changes.length > 1)
      return refuse('control-rules', `changes.${index}`, 'a change of the rules must be the only change');

    const at = `changes.${index}`;
    const refused =
      change.change === 'set-rules' ? raiseRules(draft, change, at, hasChanged) : applyChange(draft, change, at);
    if (refused !== null) return refused;
  }

  draft.members = draft.members.map((member, id) => ({ ...member, id: asReplicaId(id) }));
  return checkWellFormed(draft) ?? draft;
}

function applyChange(
  draft: Draft,
  change: Exclude<Change, { change: 'set-rules' }>,
  at: string,
): ControlRefusal | null {
  switch (change.change) {
    case 'add-member': {
      const { name, publicKey, operatorKey, address } = change;
      if (draft.members.some((member) => member.name === name))
        return refuse('control-name-taken', `${at}.name`, `${name} is a member`);
      const member = {
        id: asReplicaId(draft.members.length),
        name,
        publicKey,
        ...(operatorKey === null ? {} : { operatorKey }),
        ...(address === null ? {} : { address }),
      };
      draft.members = [...draft.members, member];
      return null;
    }
    case 'remove-member':
      return replaceMember(draft, change.name, at, () => []);
    case 'replace-replica-key':
      return replaceMember(draft, change.name, at, (member) => [{ ...member, publicKey: change.publicKey }]);
    case 'replace-operator-key':
      return replaceMember(draft, change.name, at, ({ operatorKey: _, ...member }) => [
        change.operatorKey === null ? member : { ...member, operatorKey: change.operatorKey },
      ]);
    case 'change-address':
      return replaceMember(draft, change.name, at, ({ address: _, ...member }) => [
        change.address === null ? member : { ...member, address: change.address },
      ]);
    case 'suspend-member':
      return replaceMember(draft, change.name, at, (member) => [{ ...member, isSuspended: true }]);
    case 'resume-member':
      return replaceMember(draft, change.name, at, ({ isSuspended: _, ...member }) => [member]);
    case 'set-issuers':
      if (new Set(change.issuers.map(toHex)).size < change.issuers.length)
        return refuse('control-key-taken', `${at}.issuers`, 'an issuer appears twice');
      draft.issuers = change.issuers;
      return null;
    case 'set-app': {
      const isSame = draft.app && appValues(draft.app).join() === appValues(change.app).join();
      // [APP-28] `nextEpoch` lowers the height to the epoch's first block.
      if (change.from !== null || !isSame) draft.app = { ...change.app, from: change.from ?? Number.POSITIVE_INFINITY };
      return null;
    }
    case 'skip-transaction': {
      const { change: _, ...skip } = change;
      draft.skips = [...(draft.skips ?? []), skip];
      return null;
    }
    case 'set-parameter':
      draft.parameters = { ...draft.parameters, [change.parameter]: change.value };
      return null;
    case 'set-policy':
      draft.policy = change.policy;
      return null;
    case 'set-protocol':
      if (!isProtocol(change.protocol))
        return refuse(
          'control-protocol-unknown',
          `${at}.protocol`,
          `${change.protocol} is not a protocol that this chain runs`,
        );
      draft.protocol = change.protocol;
      return null;
    case 'recover':
      return refuse('control-recovery', at, 'a recovery must be the first change');
    default:
      return unreachable(change);
  }
}

/**
 * [VER-7] Raises the rules of the draft, or returns a refusal. The result must not depend on the rules that this build
 * knows, or builds would disagree about one block.
 */
function raiseRules(
  draft: Draft,
  { rules, statements, behind }: Extract<Change, { change: 'set-rules' }>,
  at: string,
  hasChanged: (member: Member) => boolean,
): ControlRefusal | null {
  if (rules <= draft.rules)
    return refuse('control-rules', `${at}.rules`, `rules only rise, and this epoch has rules ${draft.rules}`);

  const stranger = behind.find((name) => !draft.members.some((member) => member.name === name));
  if (stranger !== undefined) return refuse('control-name-unknown', `${at}.behind`, `${stranger} is not a member`);
  const { f } = quorumsOf(draft);
  if (behind.length > f)
    return refuse('control-too-many-leave', `${at}.behind`, `${behind.length} are left behind; at most ${f} may be`);

  const ready = new Set(statements.filter(({ known }) => known >= rules).map(({ publicKey }) => toHex(publicKey)));
  const missing = draft.members.filter(({ name, publicKey }) => !ready.has(toHex(publicKey)) && !behind.includes(name));
  // A member cannot void its statement by replacing its key: the statement of the former key stands for the member.
  const former = [...ready].filter((key) => !draft.members.some(({ publicKey }) => toHex(publicKey) === key));
  if (missing.length > former.length || !missing.every(hasChanged)) {
    const names = missing.map(({ name }) => name).join(', ');
    return refuse('control-rules-unconfirmed', `${at}.statements`, `no statement for rules ${rules} from ${names}`);
  }

  if (ready.size < statements.length || statements.length + behind.length !== draft.members.length)
    return refuse('control-rules', `${at}.statements`, 'each member must appear exactly once');

  draft.rules = rules;
  return null;
}

function replaceMember(
  draft: Draft,
  name: string,
  at: string,
  replacementOf: (member: Member) => Member[],
): ControlRefusal | null {
  if (!draft.members.some((member) => member.name === name))
    return refuse('control-name-unknown', `${at}.name`, `${name} is not a member`);
  draft.members = draft.members.flatMap((member) => (member.name === name ? replacementOf(member) : [member]));
  return null;
}

/** Returns a problem if a genesis document breaks a rule that every later epoch must meet. Otherwise null. */
export function foundingProblem({ initial }: Genesis): GenesisProblem | null {
  const refusal = checkWellFormed(initial);
  if (refusal === null) return null;
  const field = refusal.refused === 'control-parameter' ? `parameters.${refusal.field}` : 'members';
  return { refused: 'genesis-invalid', field, problem: refusal.problem };
}

/** The room that an epoch must leave for the transaction that ends it: for a small change, and for each signature. */
const CONTROL_BASE_BYTES = 1024;
const CONTROL_SIGNATURE_BYTES = 128;

/** [EPO-5] Checks the members and parameters of an epoch, and that its operators will be able to end it. */
function checkWellFormed(draft: Draft): ControlRefusal | null {
  const { members, parameters, policy, protocol } = draft;
  const least = membersMin(protocol);
  if (members.length < least || members.length > MEMBERS_MAX)
    return refuse(
      'control-member-count',
      'changes',
      `${members.length} members; ${least} to ${MEMBERS_MAX} can run ${protocol}`,
    );

  const keys = new Set<string>();
  for (const { name, publicKey, operatorKey } of members)
    for (const key of [publicKey, operatorKey]) {
      if (key === undefined) continue;
      if (keys.has(toHex(key)))
        return refuse('control-key-taken', 'changes', `${toHex(key)} of ${name} is another member's, or its other key`);
      keys.add(toHex(key));
    }

  const problem = parameterProblem(parameters, protocol);
  if (problem !== null) return refuse('control-parameter', problem.field, problem.problem);

  const { need, operators } = signaturesNeeded(draft);
  if (need > operators)
    return refuse(
      'control-policy',
      'changes',
      `${policy.signatures} needs ${need} signatures of ${operators} operators`,
    );

  const bytes = CONTROL_BASE_BYTES + CONTROL_SIGNATURE_BYTES * need;
  if (parameters.transactionBytesMax < bytes)
    return refuse('control-parameter', 'transactionBytesMax', `at least ${bytes}, or nobody could end the epoch again`);
  return null;
}

/**
 * Returns a refusal if the next epoch might be unable to continue the chain, or if nothing changes. [EPO-6] At most f
 * members may leave or change keys. [EPO-4] Every new replica key must have signed, at a height close to the head.
 */
function checkContinuity(
  epoch: EpochDocument,
  draft: Draft,
  { joins, body }: Control,
  height: Height | null,
): ControlRefusal | null {
  const isRecovery = recoveryIn(body) !== null;
  const stays = (member: Member) => draft.members.some((each) => equalBytes(each.publicKey, member.publicKey));
  const leaving = epoch.members.filter((member) => !stays(member)).length;
  const { f } = quorumsOf(epoch);
  if (leaving > f && !isRecovery)
    return refuse('control-too-many-leave', 'changes', `${leaving} members leave or change keys; at most ${f} may`);

  const old = new Set(epoch.members.map(({ publicKey }) => toHex(publicKey)));
  const fresh = new Set(draft.members.map(({ publicKey }) => toHex(publicKey)).filter((key) => !old.has(key)));
  for (const [index, { publicKey }] of joins.entries())
    if (!fresh.has(toHex(publicKey)))
      return refuse('control-join-unneeded', `joins.${index}`, `${toHex(publicKey)} is not a new key`);

  const farthest = JOIN_INTERVALS_MAX * epoch.parameters.checkpointInterval;
  for (const key of fresh) {
    const join = joins.find(({ publicKey }) => toHex(publicKey) === key);
    if (join === undefined) return refuse('control-join-missing', 'joins', `${key} has not signed the change`);
    if (height !== null && height - join.height > farthest)
      return refuse('control-join-far', 'joins', `${key} is ${height - join.height} blocks behind; limit: ${farthest}`);
  }

  return !isRecovery && hasSameSettings(epoch, draft)
    ? refuse('control-nothing', 'changes', 'they change nothing')
    : null;
}

function hasSameSettings(epoch: EpochDocument, draft: Draft): boolean {
  const fingerprint = ({ protocol, members, issuers, app, parameters, policy }: Successor) =>
    JSON.stringify([
      protocol,
      toHex(encodeMsgpack(members.map(memberValues))),
      (issuers ?? []).map(toHex).sort(),
      app && [...appValues(app), app.from],
      Object.entries(parameters).sort(),
      policy.signatures,
    ]);

  return draft.skips === undefined && epoch.rules === draft.rules && fingerprint(epoch) === fingerprint(draft);
}
