// Draws what happens to each member in the trial of a recovery (recovery.ts), and when.
//
// The draws favour the hard case: the surviving logs are stale, because their members had left before the last blocks
// and the last epoch change. Only then do two histories share the number of an epoch, and only then can an auxiliary of
// Cheap Paxos be ahead of every main.
//
// A script always permits a recovery. The members that take part are a quorum, and one of them has a log with blocks.

import { isAuxiliary, type Protocol, quorumsAmong } from '../../../../protocol/base/modes.ts';
import type { Random } from '../../random.ts';

/**
 * What the operators do about a member:
 *   survivor  They freeze it, and it accepts the recovery with its own key and log.
 *   replaced  They give it a new host and a new key. The old host is thought to be lost.
 *   absent    They cannot reach it, and leave its key in the recovered epoch.
 */
export type MemberPart = 'survivor' | 'replaced' | 'absent';

/** The times are in milliseconds after the draft. */
export interface MemberScript {
  readonly part: MemberPart;
  /** True if the member stops while the others go on. */
  readonly leavesEarly: boolean;
  /** For a replaced member: whether its backup is from before or after the early stops. Null if it has none. */
  readonly backup: 'early' | 'late' | null;
  /** When the old host starts again. Null if it never does. */
  readonly returnsAt: number | null;
  /** When the member's operator accepts the recovery. Null for an absent member that does so only at the end. */
  readonly acceptsAt: number | null;
}

export interface RecoveryScript {
  /** By node number. */
  readonly members: readonly MemberScript[];
  /** Whether the plan must assume that the members run an application. */
  readonly hasApp: boolean;
  /** Until this time no old host reaches a recovered one. */
  readonly apartUntil: number;
  /** The interval at which an old member asks for later epochs. */
  readonly scoutMs: number;
}

/** For this long after the draft, members accept the recovery, old hosts return, and faults strike. */
export const TURMOIL_MS = 5_000;
const STALE_SHARE = 2 / 3;
/** In this share of the scripts no main survives, so that the recovery begins from backups. */
const ONLY_BACKUPS_SHARE = 1 / 5;

export function drawRecoveryScript(random: Random, protocol: Protocol, n: number): RecoveryScript {
  const isStale = random.chance(STALE_SHARE);
  const isMain = (id: number) => !isAuxiliary(protocol, n, id);
  const parts = drawParts(random, { protocol, n, isStale });
  const hasSurvivingLog = parts.some((part, id) => part === 'survivor' && isMain(id));

  const members = parts.map((part, id): MemberScript => {
    const hasBackup = part === 'replaced' && (!hasSurvivingLog || random.chance(0.5));
    const backup = random.chance(isStale ? 0.9 : 0.5) ? 'early' : 'late';
    const returns = part === 'absent' || (part === 'replaced' && random.chance(0.6));
    const returnsAt = random.between(0, TURMOIL_MS);
    const lateAcceptance = random.chance(0.3) ? random.between(returnsAt, TURMOIL_MS) : null;
    return {
      part,
      leavesEarly: isStale && part === 'survivor' && isMain(id),
      backup: hasBackup ? backup : null,
      returnsAt: returns ? returnsAt : null,
      acceptsAt: part === 'absent' ? lateAcceptance : random.between(0, TURMOIL_MS / 4),
    };
  });
  return {
    members,
    hasApp: random.chance(1 / 3),
    apartUntil: random.pick([0, random.between(0, TURMOIL_MS)]),
    scoutMs: random.pick([500, 3_000, 30_000]),
  };
}

/** Returns each member's part. The survivors alone cannot order, and at most f members are absent. */
function drawParts(random: Random, { protocol, n, isStale }: { protocol: Protocol; n: number; isStale: boolean }) {
  const { f, quorum } = quorumsAmong(protocol, n);
  const ids = random.shuffled(Array.from({ length: n }, (_, id) => id));
  const auxiliaries = ids.filter((id) => isAuxiliary(protocol, n, id));
  const mains = ids.filter((id) => !auxiliaries.includes(id));

  // The others must be able to go on without the stale survivors.
  const survivorsMax = Math.min(isStale ? f : quorum - 1, mains.length - 1);
  const survivors = mains.slice(0, random.chance(ONLY_BACKUPS_SHARE) ? 0 : random.between(1, survivorsMax));
  // [CHP-2] Without a main of the working set, no number of auxiliaries can order.
  for (const id of auxiliaries)
    if ((isStale || survivors.length < quorum - 1) && random.chance(0.7)) survivors.push(id);

  const absent = ids.filter((id) => !survivors.includes(id)).slice(0, random.chance(0.3) ? 0 : random.between(1, f));
  return Array.from({ length: n }, (_, id): MemberPart => {
    if (survivors.includes(id)) return 'survivor';
    return absent.includes(id) ? 'absent' : 'replaced';
  });
}
