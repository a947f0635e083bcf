// The bad days, and how a seed draws a sequence of them.

import assert from 'node:assert/strict';
import type { Random } from '../../../sim/random.ts';
import type { Consortium } from './consortium.ts';
import { allHostsBurnt, hostAndBackupBurnt, hostBurnt, twoHostsBurnt } from './fires.ts';
import { keyStolen, memberAdded, memberMoved, memberRemoved } from './members.ts';
import { diskFull, wrongClocks } from './troubles.ts';
import { applicationUpgraded, synodUpgraded } from './upgrades.ts';

/** Each day does the damage, and then the repair. */
export const badDays = {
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
} satisfies Record<string, (net: Consortium) => Promise<void>>;

export type Day = keyof typeof badDays;
const allDays = Object.keys(badDays) as Day[];

/** Returns the days that `wanted` names, or draws that many. The network always has four members or five. */
export function daysOf(wanted: string, random: Random): Day[] {
  if (!/^\d+$/.test(wanted)) {
    const named = wanted.split(',') as Day[];
    for (const day of named) assert(allDays.includes(day), `${day} is none of ${allDays.join(', ')}`);
    return named;
  }
  const days: Day[] = [];
  while (days.length < Number(wanted)) {
    const hasFifth = days.lastIndexOf('member-added') > days.lastIndexOf('member-removed');
    days.push(random.pick(allDays.filter((day) => day !== (hasFifth ? 'member-added' : 'member-removed'))));
  }
  return days;
}
