// The bad days, and how a seed draws a sequence of them.

import assert from 'node:assert/strict';
import type { Random } from '../../../lab/sim/random.ts';
import { applicationsSlow, applicationsThrow, transactionSkipped } from './applications.ts';
import type { Consortium } from './consortium.ts';
import { disksDamaged } from './disks.ts';
import { hostTakenOver, memberFaulty } from './faulty.ts';
import { allHostsBurnt, hostAndBackupBurnt, hostBurnt, twoHostsBurnt } from './fires.ts';
import { keyStolen, memberAdded, memberMoved, memberRemoved } from './members.ts';
import { observerBurnt } from './observer.ts';
import { crowdComes, diskFull, wrongClocks } from './troubles.ts';
import { applicationUpgraded, rollingRestart, synodUpgraded } from './upgrades.ts';

/** Each day does the damage, and then the repair. */
export const badDays = {
  'disks-damaged': disksDamaged,
  'member-faulty': memberFaulty,
  'rolling-restart': rollingRestart,
  'applications-slow': applicationsSlow,
  'applications-throw': applicationsThrow,
  'transaction-skipped': transactionSkipped,
  'host-burnt': hostBurnt,
  'host-and-backup-burnt': hostAndBackupBurnt,
  'two-hosts-burnt': twoHostsBurnt,
  'all-hosts-burnt': allHostsBurnt,
  'disk-full': diskFull,
  'wrong-clocks': wrongClocks,
  'key-stolen': keyStolen,
  'member-added': memberAdded,
  'member-moved': memberMoved,
  'member-removed': memberRemoved,
  'synod-upgraded': synodUpgraded,
  'application-upgraded': applicationUpgraded,
  'crowd-comes': crowdComes,
  'host-taken-over': hostTakenOver,
  'observer-burnt': observerBurnt,
} satisfies Record<string, (net: Consortium) => Promise<void>>;

export type Day = keyof typeof badDays;
const allDays = Object.keys(badDays) as Day[];

/**
 * Returns the days that `wanted` names, or at least that many. The network always has four members or five.
 * Consecutive seeds begin with consecutive days, and the further days are drawn.
 */
export function daysOf(wanted: string, seed: number, random: Random): Day[] {
  if (!/^\d+$/.test(wanted)) {
    const named = wanted.split(',') as Day[];
    for (const day of named) assert(allDays.includes(day), `${day} is none of ${allDays.join(', ')}`);
    return named;
  }
  const first = allDays.at((seed - 1) % allDays.length)!;
  const days: Day[] = first === 'member-removed' ? ['member-added', first] : [first];
  while (days.length < Number(wanted)) {
    const hasFifth = days.lastIndexOf('member-added') > days.lastIndexOf('member-removed');
    days.push(random.pick(allDays.filter((day) => day !== (hasFifth ? 'member-added' : 'member-removed'))));
  }
  return days;
}
