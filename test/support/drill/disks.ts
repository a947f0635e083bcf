// The day on which disks return other bytes than were written. e2e/damage/ tries every file; this day shows what the
// users and the operators notice meanwhile.

import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { Damage } from '../../../daemon/inspect/why/damage.ts';
import { damages } from '../chaos/damage.ts';
import { filesIn, harms } from '../chaos/damage-net.ts';
import { eventually } from '../eventually.ts';
import type { Consortium } from './consortium.ts';
import { pages } from './pages.ts';
import type { Party } from './party.ts';

/** Three members in turn: a log and a state heal by themselves, and a sign-state needs its operator. */
export async function disksDamaged(net: Consortium): Promise<void> {
  const [first, second, third] = net.random.shuffled(net.members) as [Party, Party, Party];
  await healsItself(net, first, 'data/log');
  await healsItself(net, second, pages.application('/var/lib/synod-app'));
  await loseSignState(net, third);
}

/** Damages the largest file of a folder. */
async function healsItself(net: Consortium, victim: Party, folder: string): Promise<void> {
  await victim.stop();
  const path = victim.shell.path(folder);
  const files = filesIn(path).map((name) => join(path, name));
  const file = files.reduce((largest, each) => (statSync(each).size > statSync(largest).size ? each : largest));
  const harm = net.random.pick(['flip', 'sector', 'truncate'] as const);
  net.site.tell(`the disk of ${victim.name} does this to ${file}: ${harm}`);
  // A single place may hold nothing that is in use.
  for (let left = harm === 'truncate' ? 1 : 32; left > 0; left--) harms[harm](file, net.random.between(0, 899) / 1000);
  await victim.start();
  await net.isServed();
  const isHealed = async () => {
    const found: Damage[] = JSON.parse(`${await victim.get('/v1/why')}`)?.damage ?? [];
    return found.length > 0 && found.every((damage) => damage.isHealed);
  };
  await eventually(`${victim.name} has found the damage, and healed`, isHealed, { pauseMs: 1_000 });
  await net.isHealthy();
}

async function loseSignState(net: Consortium, victim: Party): Promise<void> {
  const damage = net.random.pick(damages);
  const { root } = victim.host;
  await victim.stop();
  net.site.tell(`at ${victim.name}, ${damage.name}`);
  damage.do(victim.shell.path('data'));
  await root.run('systemctl start synod');
  const isRefused = async () => damage.code.test((await root.quietly('journalctl -u synod -n 20')).text);
  await eventually('the start is refused', isRefused, { pauseMs: 1_000 });
  await victim.stop();
  await net.isServed();
  await victim.shell.runWithVotes(pages.recover('synod node repair --readmit'));
  await victim.start();
  await net.shortenQuarantine(victim);
}
