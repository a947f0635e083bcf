// `node repair --log` after a recovery, which may have left out blocks of the segments. Real processes.
// Suite: wide.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { copyForgedLog, forgeBlocks } from '../../../lab/bench/harness/forge.ts';
import { logFilesIn } from '../../../storage/damage/preserve-files.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { lacksNamespaces } from '../../support/advice/site.ts';
import { eventually } from '../../support/eventually.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const BASE = 40;
const LEFT_OUT = 45;
const four = namesOf(4);
const others = four.slice(1);

/** Returns a network that has gone on without node-0, beyond the blocks that only node-0 has. */
async function createRecoveredNet(t: Test): Promise<RecoveryNet> {
  const net = new RecoveryNet(t, testdir(t));
  await net.init({ parameters: { checkpointInterval: 16, window: 2 } });
  const forge = (blocks: number) =>
    forgeBlocks(net.path('net'), { blocks, transactionBytes: 100, segmentBytes: 5_000 });
  await forge(BASE);
  copyForgedLog(net.path('net'), others);
  await forge(30);

  net.separateHosts(four);
  for (const name of others) await net.freeze(name);
  await net.signRecovery(others, [], others);
  for (const name of others) await net.accept(name);
  for (const name of others) net.start(name);
  await net.write('node-1', 45);
  return net;
}

/** Starts node-0, and follows the remedy of its error. */
async function assertStopsAndReturns(t: Test, net: RecoveryNet): Promise<void> {
  net.start('node-0');
  t.match(await net.exitOf('node-0'), { code: 2, stderr: /\[history-fork\]\n.*node repair --log/ });

  // If this machine allows it, the log is a mount point, which cannot be renamed.
  const script = 'mount --bind "$0" "$0" && exec "$@"';
  const mount = ['unshare', '--map-root-user', '--mount', 'sh', '-c', script, net.path('net/node-0/data/log')];
  const through = lacksNamespaces ? [] : mount;
  const repair = await synod(['node', 'repair', net.path('net/node-0'), '--log'], { through });
  t.match(repair, { code: 0, stdout: 'all files are moved' });
  net.start('node-0');
  await net.inEpoch(1, four);

  const hashAt = (name: string) =>
    eventually(`${name} has the block`, async () => {
      const response = await fetch(`${net.api(name)}/v1/blocks/${LEFT_OUT}`);
      return response.ok && JSON.parse(await response.text()).header.hash;
    });
  t.equal(await hashAt('node-0'), await hashAt('node-1'));
}

t.test('[DMG-11] [REC-24] after `repair --log`, a node stops if a recovery has left out its segments', async (t) => {
  const net = await createRecoveredNet(t);
  await t.rejects(net.accept('node-0'), /recovery-loses/);
  await net.ok('node', 'repair', 'net/node-0', '--log');
  await net.accept('node-0');
  await assertStopsAndReturns(t, net);
});

t.test('[DMG-11] [REC-24] a node without its engine also stops if only its peers know the recovery', async (t) => {
  const net = await createRecoveredNet(t);
  const logDir = net.path('net/node-0/data/log');
  for (const name of logFilesIn(logDir)) rmSync(join(logDir, name));
  const { digest } = readControlFile(net.path('recovery.json'));
  await net.ok('recover', 'accept', toHex(digest), '--network', 'net/node-0');
  await assertStopsAndReturns(t, net);
});

t.test('[DMG-3] a key that has never voted is no reason to set the segments aside after a recovery', async (t) => {
  const net = new RecoveryNet(t, testdir(t));
  const three = namesOf(3);
  await net.init({ protocol: 'raft', parameters: { checkpointInterval: 16, window: 2 } });
  net.separateHosts(three);
  for (const name of three) net.start(name);
  await net.write('node-0', BASE);
  await Promise.all(three.map(net.stop));
  for (const name of three) await net.freeze(name);
  await net.signRecovery(three, [], three);
  await net.accept('node-0');

  const { config, genesis } = await loadNodeFiles(net.path('net/node-0'));
  const chain = { sha256: native.sha256, chainId: genesis.chainId, floor: null };
  const { log } = await openLogStore(await openStore(config.logDir), {
    ...chain,
    retainBlocks: 'all',
    segmentBytes: 2_000,
  });
  await log.seal();
  await log.close();

  const { stdout } = await net.ok('node', 'repair', 'net/node-0', '--new-key', '--log');
  t.match(stdout, 'the replica keeps its segments');
});
