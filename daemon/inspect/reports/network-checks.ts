// The checks of the whole network. Each announces a trouble, and leaves the status green. Their findings are the
// `warnings` of an overview, which `synod why` and the console show.
//
// The checks of ../why/checks.ts judge one node by its own facts, and that node reports their results. The checks here
// need the epoch, or the reports of all members. So the health checker runs them, even if it has no node. No member's
// report can cause or hide a finding that follows from the epoch alone.

import { commandLine } from '../../../protocol/base/command-line.ts';
import { isValidAddress } from '../../../protocol/epoch/address.ts';
import {
  countOwnEpochs,
  hasOwnChange,
  LONE_LIMITS_RULES,
  OWN_EPOCHS_MAX,
} from '../../../protocol/epoch/lone-changes.ts';
import { type EpochDocument, signaturesNeeded } from '../../../protocol/verify/verify.ts';
import { describeDamage } from '../why/damage.ts';
import { joinNames, pluralize } from '../why/words.ts';
import { latestWorkingSetOf } from './consensus-table.ts';
import type { Finding, MemberStatus } from './feed.ts';
import type { SelfReport } from './self-report.ts';

/** A disk that has lost data once deserves a look, so a healed part is shown for a day. */
const HEALED_WARNING_MS = 86_400_000;

/** The remedy for an operator that has reached the limit of single-operator changes. */
export const LONE_LIMIT_REMEDY =
  'have more operators sign; any change of another kind, such as `synod change param set`, starts the count again';

interface NetworkFacts {
  readonly document: EpochDocument;
  /** In the order of their ids. */
  readonly members: readonly MemberStatus[];
  readonly reports: readonly SelfReport[];
}

type Findings = Omit<Finding, 'code'>[];

export const networkChecks = {
  healed: findHealedDamage,
  'one-disk': findSingleDisk,
  'address-invalid': findInvalidAddresses,
  versions: findMixedVersions,
  keys: findNoSpareOperatorKey,
  'proofs-swell': findUnlimitedLoneChanges,
  'own-changes-limit': findLoneChangesNearLimit,
} satisfies Record<string, (facts: NetworkFacts) => Findings>;

/** Returns the findings of all checks. `facts.document` must be a verified epoch. */
export const runNetworkChecks = (facts: NetworkFacts): Finding[] =>
  Object.entries(networkChecks).flatMap(([code, find]) => find(facts).map((finding) => ({ code, ...finding })));

function findHealedDamage({ members, reports }: NetworkFacts): Findings {
  return members.flatMap(({ name }, id) => {
    const own = reports.find(({ explanation }) => explanation.self === id && explanation.peers.length > 0);
    return (own?.damage ?? [])
      .filter((damage) => damage.isHealed && (own?.wallClock ?? 0) - damage.at < HEALED_WARNING_MS)
      .map((damage) => ({ who: [name], words: describeDamage(damage, name) }));
  });
}

/** [WHY-29] A working set acknowledges a block when all its members have it. */
function findSingleDisk({ members }: NetworkFacts): Findings {
  const working = latestWorkingSetOf(members.map(({ own }) => own?.consensus))?.members ?? [];
  if (working.length !== 1) return [];

  const others = members.filter(({ name, isAuxiliary }) => !isAuxiliary && name !== working[0]).map(({ name }) => name);
  const words =
    `acknowledged blocks lie on one disk: the working set is ${working[0]} alone; if that disk is lost before ` +
    `${joinNames(others, 'or')} is back in the set, they are lost too`;
  return [{ who: [...working], words }];
}

/** [EPO-40] */
function findInvalidAddresses({ document }: NetworkFacts): Findings {
  return document.members.flatMap(({ name, address }) => {
    if (address === undefined || isValidAddress(address)) return [];

    const problem = `the address of ${name}, ${address}, is not a valid URL, and counts as no address`;
    const remedy = commandLine`its operator can correct it with \`synod change member address ${name} URL\``;
    return { who: [name], words: `${problem}: ${remedy}` };
  });
}

function findMixedVersions({ members }: NetworkFacts): Findings {
  const versions = [...new Set(members.flatMap(({ version }) => version ?? []))];
  if (versions.length <= 1) return [];

  return [{ who: [], words: `the members run different versions: ${versions.join(', ')}` }];
}

function findNoSpareOperatorKey({ document }: NetworkFacts): Findings {
  const { need, operators } = signaturesNeeded(document);
  if (need < operators) return [];

  const words = `a change of members needs ${pluralize(need, 'operator key')} and ${operators} exist, so none may be lost`;
  return [{ who: [], words }];
}

/** [WHY-25] If one signature suffices for every change, the later rules limit nothing either. */
function findUnlimitedLoneChanges({ document }: NetworkFacts): Findings {
  const { need, operators } = signaturesNeeded(document);
  if (document.rules >= LONE_LIMITS_RULES || need === 1 || operators < need) return [];

  const command = commandLine`synod change param rules ${LONE_LIMITS_RULES}`;
  const words =
    `under rules ${document.rules}, one operator can enlarge everybody's epoch proofs without limit: ` +
    `upgrade all nodes and clients, and run \`${command}\``;
  return [{ who: [], words }];
}

/** [WHY-25] Warns when half of the single-operator changes between two agreed epochs are used up. */
function findLoneChangesNearLimit({ document }: NetworkFacts): Findings {
  const count = countOwnEpochs(document);
  const { need } = signaturesNeeded(document);
  if (document.rules < LONE_LIMITS_RULES || need === 1 || count < OWN_EPOCHS_MAX / 2) return [];

  const who = document.members.filter((member) => hasOwnChange(document, member)).map(({ name }) => name);
  const when = count < OWN_EPOCHS_MAX ? `after ${OWN_EPOCHS_MAX - count} more, ` : '';
  const words =
    `the last ${count} epochs began with single-operator changes of ${joinNames(who)}; ${when}a further change of ` +
    `${joinNames(who, 'or')} needs a quorum of ${need} operators, also to revoke a stolen key: ${LONE_LIMIT_REMEDY}`;
  return [{ who, words }];
}
