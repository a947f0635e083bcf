// Days on which an intruder has a member's host.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { transformSync } from 'esbuild';
import { projectPath } from '../../../daemon/process/project-files.ts';
import type { Consortium } from './consortium.ts';
import { returnWithNewKey } from './fires.ts';
import type { Lie } from './liar.ts';
import { laptop } from './machines.ts';
import { replaceKey } from './members.ts';
import { blockOf, filled, pages } from './pages.ts';

const MAIN = '/opt/synod/lib/dist/cli/main.js';

/** Returns liar.ts as a module that imports from the installed release. */
function liarCode(): string {
  const source = readFileSync(projectPath('test/support/drill/liar.ts'), 'utf8');
  return transformSync(source.replace(/'\.\.\/\.\.\/(.*)\.ts'/g, "'$1.js'"), { loader: 'ts' }).code;
}

export async function memberFaulty(net: Consortium): Promise<void> {
  const liar = net.anyone();
  const honest = net.anyone(liar);
  const { root } = liar.host;
  const tell = (lie: Lie) => root.run(`printf ${lie} >/etc/lie`);
  net.faulty = liar;
  await root.run(`touch /etc/lie; cp ${MAIN} /honest.js`);
  await root.write(MAIN, liarCode());
  await liar.restart();

  for (const lie of net.random.shuffled<Lie>(['withholds-votes', 'cries-wolf'])) {
    await tell(lie);
    await net.hearsWhy(honest, lie === 'cries-wolf' ? /by its own report/ : /not-voting/);
    await net.witness.looks(5);
    await net.isServed();
    await root.run(': >/etc/lie');
    await net.isHealthy();
  }

  await tell('votes-twice');
  await net.hearsWhy(honest, /proven-faulty/);
  await net.isServed();
  await honest.shell.attempt(pages.evidence('synod audit evidence --offline --out north.evidence'));
  const { text } = await honest.shell.run(pages.evidence('synod verify north.evidence --network .'));
  assert(text.includes(liar.name), text);
  await honest.shell.quietly('rm north.evidence');

  const values = { east: liar.name };
  await net.change(honest, pages.access('synod change member suspend east --out suspend.json', values));
  await net.isServed();
  await root.run(`mv /honest.js ${MAIN}`);
  await replaceKey(net, liar);
  net.faulty = null;
  await net.change(honest, pages.access('synod change member resume east --out resume.json', values));
}

/**
 * The thief's program never ends, and keeps the stolen key. Its operator follows the page, and asks nobody at first.
 */
export async function hostTakenOver(net: Consortium): Promise<void> {
  const victim = net.anyone();
  const honest = net.anyone(victim);
  const taken = victim.host;
  const online = laptop(net.site, victim.name, net.software.release.folder, victim.operatorPassphrase, {
    isOnline: true,
  });
  net.faulty = victim;
  // The thief starts again and again from a copy of the old epoch, in which the key is still a member's.
  const again = 'systemctl stop synod; rm -rf data/log data/epochs; cp -a /loot/. data; systemctl start synod';
  await taken.root.run('systemctl stop synod; cp -a /var/lib/synod/data /loot; systemctl start synod');
  await net.tellRecoveries(victim.laptop);
  await online.quietly('rm -f revoke.json');
  const recipe = filled(blockOf('takeover', 'sh'), { west: victim.name, $OTHER: `${honest.name}=${honest.address}` });
  for (const command of recipe.trim().split('\n')) await online.run(command);
  await taken.root.run(`systemd-run --working-directory /var/lib/synod sh -c 'while :; do ${again}; sleep 30; done'`);
  await net.isServed();
  const { key } = JSON.parse(taken.synod.read('config.json'));
  const { text } = await taken.synod.attempt(`synod audit export --key ${key} --out loot.chain`);
  assert(text.includes(pages.tokens('read-refused')), text);

  victim.passphrase += ', after a theft';
  await victim.getHost(net.newAddress(), net.software);
  await returnWithNewKey(net, victim, true);
  net.faulty = null;
  await net.isHealthy();
  await taken.burn();
}
