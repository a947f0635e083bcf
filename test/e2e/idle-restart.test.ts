// A network whose last block is a checkpoint, after a start of all members. Real processes.
// Suite: wide.

import t from 'tap';
import { namesOf, RecoveryNet } from '../support/hosts/recovery-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const INTERVAL = 16;

t.test("[LOG-22] the members prove their head, so a new client's bundle has not expired", async (t) => {
  const net = new RecoveryNet(t, testdir(t));
  const four = namesOf(4);
  await net.init({ parameters: { checkpointInterval: INTERVAL, window: 2, validUntilHorizon: 64 } });
  for (const name of four) net.start(name);

  // A client that knows no head signs for the first 32 blocks.
  let height = await net.write('node-0', 3 * INTERVAL - 2);
  while (height % INTERVAL !== 0) height = await net.write('node-0');
  for (const name of four) await net.isClose(name, 'node-0');
  await net.kill();

  for (const name of four) net.start(name);
  await net.inEpoch(0, four);
  t.match(await net.synod('submit', 'next', '--network', 'net', '--timeout', '180s'), { code: 0 });
});
