// Warns of operators that end epochs alone (protocol/epoch/lone-changes.ts). `synod why` and the console show the
// warnings. They follow from verified epoch proofs, so no member's report can cause or hide one.
//
//   proofs-swell       Under rules 5, an operator has by itself exceeded a limit of rules 6. The warning lasts until
//                      the network has rules 6, or until that operator key is gone.
//   own-changes-limit  Under rules 6, at least half of the own changes between two agreed epochs are used up.

import { equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { assert } from '../../../protocol/base/assert.ts';
import { commandLine } from '../../../protocol/base/command-line.ts';
import type { Member } from '../../../protocol/base/types.ts';
import { lastAgreedEpoch } from '../../../protocol/epoch/document.ts';
import {
  countOwnEpochs,
  hasOwnChange,
  LONE_ENTRIES_MAX,
  LONE_LIMITS_RULES,
  OWN_EPOCHS_MAX,
} from '../../../protocol/epoch/lone-changes.ts';
import {
  decodeControl,
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  signaturesNeeded,
} from '../../../protocol/verify/verify.ts';
import { joinNames, pluralize } from '../why/words.ts';
import type { Finding } from './feed.ts';

/** The remedy for an operator that has reached the limit. */
export const LONE_LIMIT_REMEDY =
  'have more operators sign; any change of another kind, such as `synod change param set`, starts the count again';

/** [WHY-25] Returns the warnings for the epoch `document`, which `epochs` must prove. */
export function loneOperatorWarnings(epochs: EpochChain, document: EpochDocument): Finding[] {
  return document.rules < LONE_LIMITS_RULES ? proofGrowthWarnings(epochs, document) : ownChangeLimitWarnings(document);
}

function ownChangeLimitWarnings(document: EpochDocument): Finding[] {
  const count = countOwnEpochs(document);
  const { need } = signaturesNeeded(document);
  const who = document.members.filter((member) => hasOwnChange(document, member)).map(({ name }) => name);
  if (count < OWN_EPOCHS_MAX / 2 || need === 1) return [];

  const when = count < OWN_EPOCHS_MAX ? `after ${OWN_EPOCHS_MAX - count} more, ` : '';
  const words =
    `the last ${count} epochs began with own changes of ${joinNames(who)}; ${when}a further change of ` +
    `${joinNames(who, 'or')} needs a quorum of ${need} operators, also to revoke a stolen key: ${LONE_LIMIT_REMEDY}`;
  return [{ code: 'own-changes-limit', who, words }];
}

function proofGrowthWarnings(epochs: EpochChain, document: EpochDocument): Finding[] {
  const all = epochs.documents.slice(1, document.epoch + 1).flatMap((begun) => findLoneChange(epochs, begun) ?? []);

  return document.members.flatMap(({ name, operatorKey }) => {
    const changes = all.filter(({ owner }) => owner.name === name && isSameKey(owner.operatorKey, operatorKey));
    if (!exceedsLimits(changes)) return [];

    const kB = Math.ceil(changes.reduce((sum, { proofBytes }) => sum + proofBytes, 0) / 1_000);
    const words =
      `the operator of ${name} has ended ${pluralize(changes.length, 'epoch')} alone, and so added ${kB} kB to ` +
      `everybody's epoch proofs; rules ${document.rules} set no limit: upgrade all nodes and clients, and run ` +
      `\`${commandLine`synod change param rules ${LONE_LIMITS_RULES}`}\`, or remove that operator with ` +
      `\`${commandLine`synod change member operator ${name} --key none`}\``;
    return [{ code: 'proofs-swell', who: [name], words }];
  });
}

const isSameKey = (a: Member['operatorKey'], b: Member['operatorKey']): boolean =>
  a !== undefined && b !== undefined && equalBytes(a, b);

/** True if one operator's changes, oldest first, break a limit of rules 6 without any other operator's changes. */
function exceedsLimits(changes: readonly LoneChange[]): boolean {
  return changes.some(
    ({ entries, agreedEpoch }, index) =>
      entries > LONE_ENTRIES_MAX || changes[index - OWN_EPOCHS_MAX]?.agreedEpoch === agreedEpoch,
  );
}

interface LoneChange {
  readonly owner: Member;
  /** The last agreed epoch before the change. */
  readonly agreedEpoch: number;
  readonly entries: number;
  readonly proofBytes: number;
}

/** A node builds an overview every second, and a history may have thousands of proofs. Each is decoded only once. */
const loneChangeCache = new WeakMap<EpochDocument, LoneChange | null>();

/** Returns the lone change that began this epoch, or null if enough operators have signed for the epoch. */
function findLoneChange({ proofs }: EpochChain, begun: EpochDocument): LoneChange | null {
  const cached = loneChangeCache.get(begun);
  if (cached !== undefined) return cached;

  const owner = begun.members.find(({ id }) => begun.ownChanges?.changedIn[id] === begun.epoch);
  if (owner === undefined) return null;

  const bytes = proofs[begun.epoch - 1]!; // every later epoch has its proof
  const proof = decodeEpochProof(native.sha256, bytes);
  const control = 'refused' in proof ? proof : decodeControl(native.sha256, proof.control);
  assert(!('refused' in control), 'a verified proof decodes');

  // An own change keeps the operators and the policy.
  const isLone = control.signatures.length < signaturesNeeded(begun).need;
  const entries = control.body.changes.length;
  const change = isLone
    ? { owner, agreedEpoch: lastAgreedEpoch(begun).epoch, entries, proofBytes: bytes.length }
    : null;
  loneChangeCache.set(begun, change);
  return change;
}
