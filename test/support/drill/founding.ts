// The good days: four parties found a permissioned network, and it grows old.

import assert from 'node:assert/strict';
import { basename } from 'node:path';
import { eventually } from '../eventually.ts';
import { foundingCommand } from '../hosts/founding-page.ts';
import { type Consortium, everywhere, hexIn } from './consortium.ts';
import type { Said } from './machines.ts';
import { filled, pages } from './pages.ts';
import { configOptions, ledgerCode, type Party, RETAINED_BLOCKS } from './party.ts';

/** With one bundle in a block, the chain soon outgrows the logs. Rare heartbeats save processor time. */
const PARAMETERS =
  '--param viewTimeoutMs=2000 --param blockBundlesMax=1 --param checkpointInterval=16 --param heartbeatMs=600';

/** The drill's days carry the backups off the hosts themselves, from the default folder. */
const $ELSEWHERE = '/var/backups/synod';

export const chainIdIn = ({ stdout }: Said): string => /^chain id (\w+)/m.exec(stdout)![1]!;

/** Runs the ceremony of the founding's page, with an application, and without TLS. */
export async function found(net: Consortium): Promise<void> {
  const { members, software } = net;
  await everywhere(members, (party) => party.boot(net.newAddress(), software));
  const unpacked = { 'synod-VERSION-linux-x64': `/media/${basename(software.release.folder)}` };
  const install = filled(foundingCommand('install.sh', '--tls'), unpacked);
  await everywhere(members, ({ host }) => host.root.run(install));
  await everywhere(members, makeKeys);
  await assemble(net);
  await acceptAndStart(net);
  await saveAndLook(net);
}

async function makeKeys(party: Party): Promise<void> {
  const { name, address, host, laptop, passphrase } = party;
  const { stdout } = await laptop.run(foundingCommand('generate operator.key'));
  const [$OPERATOR = '', $ISSUER = ''] = stdout.match(/^\w+/gm) ?? [];
  party.issuerKey = $ISSUER;

  const forNode = filled(foundingCommand('--operator'), { $NAME: name, $ADDRESS: address, $OPERATOR, $ISSUER });
  await host.root.run(`SYNOD_PASSPHRASE='${passphrase}' ${forNode}`);
  host.root.send(pages.found('/var/lib/synod/party.json'), laptop, 'party.json');
  await laptop.run(foundingCommand('genesis sign'));
}

/** The drill's users are customers of all parties, so a common issuer admits them. */
async function assemble({ members, issuer }: Consortium): Promise<void> {
  const common = hexIn(await issuer.run('synod keys generate issuer.key'));
  for (const { name, laptop } of members) laptop.send('party.json', issuer, `${name}.json`);
  await issuer.write('ledger.js', ledgerCode(1));

  const command = foundingCommand('genesis assemble');
  await issuer.run(`${command} --issuer ${common} ${pages.application('--app ledger.js')} ${PARAMETERS}`);
}

async function acceptAndStart(net: Consortium): Promise<void> {
  const show = foundingCommand('genesis show');
  const accept = foundingCommand('genesis accept', '--http');
  const enable = `${filled(foundingCommand('enable.sh'), { $ELSEWHERE })} ledger.js`;
  await everywhere(net.members, async ({ host: { root }, laptop }) => {
    await net.introduce(laptop);
    await net.introduce(root);
    await root.run(`${filled(accept, { $CHAIN: chainIdIn(await root.run(show)) })} ${configOptions()}`);
  });
  const start = ({ host, passphrase }: Party) => host.root.run(`echo '${passphrase}' | ${enable}`);

  // The first party mistypes its passphrase, and then starts without a quorum.
  const [first, ...others] = net.members as [Party, ...Party[]];
  const { root } = first.host;
  assert.match((await root.attempt(`echo mistyped | ${enable}`)).text, /\[enable-start\]/);
  await start(first);
  await everywhere(others, start);

  assert.match((await root.quietly(filled(enable, { 'ledger.js': 'genesis.json' }))).text, /\[enable-other-code\]/);
  const modes = await root.quietly('stat -c "%U %a" /etc/synod/passphrase /srv/ledger /srv/ledger/main.js');
  assert.equal(modes.text, 'root 600\nroot 755\nroot 644\n');
  assert.equal(
    (await root.quietly('systemctl is-enabled synod synod-app synod-backup.timer')).text,
    'enabled\n'.repeat(3),
  );
}

async function saveAndLook({ members }: Consortium): Promise<void> {
  const why = foundingCommand('synod why');
  await everywhere(members, async (party) => {
    const { root } = party.host;
    root.send($ELSEWHERE, party.laptop, 'backups');
    party.backedUpTo = 0;
    const isWell = async () => {
      const { ok, stdout, text } = await root.attempt(why);
      assert(stdout !== '', text);
      return ok;
    };
    await eventually(`${party.name} hears that all is well`, isWell, { pauseMs: 3_000 });
  });
}

/**
 * Prunes the logs, and ends one epoch or two. Two members make their last backup at different times in between, and the
 * others have only that of the founding.
 */
export async function age(net: Consortium): Promise<void> {
  const { shop } = net;
  const set = (parameter: string) =>
    pages.change('synod change param set blockBytesMax=786432 --out larger.json', {
      'blockBytesMax=786432': parameter,
    });
  const [first, second] = net.random.shuffled(net.members) as [Party, Party];
  await shop.growChain(RETAINED_BLOCKS * 1.25);
  await first.backUp(shop.height);
  await net.change(net.anyone(), set('uplinkMbit=4'));
  await second.backUp(shop.height);
  if (net.random.chance(0.3)) await net.change(net.anyone(), set('blockBytesMax=786432'));
  for (const member of net.members)
    await eventually(`${member.name} has pruned its log`, async () => (await member.isReady()).lowest > 1);
}

/**
 * Before a bad day some members make a backup, and all for which one is due. The logs may then move beyond it.
 */
export async function quietDays(net: Consortium): Promise<void> {
  const { random, shop } = net;
  const due = net.members.filter(({ backedUpTo }) => backedUpTo === null || random.chance(0.15));
  await everywhere(due, (member) => member.backUp(shop.height));
  if (random.chance(0.3)) await shop.growChain(RETAINED_BLOCKS * 1.5);
}
