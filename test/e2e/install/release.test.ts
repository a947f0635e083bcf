// Builds the last release from git, and rolls its network forward to this build and back, under load.
// Suite: long, 40 s.

import { join } from 'node:path';
import t from 'tap';
import { buildCommit, findRelease, MixedNet } from '../../support/hosts/builds.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

const RELEASE = '0.1.0';

t.setTimeout(0);
const commit = findRelease(RELEASE);
const skip = commit === null && `this copy lacks the git history with release ${RELEASE}`;

t.test('VER-1: four replicas roll forward from the release and back', { skip }, async (t) => {
  const net = new MixedNet(t, testdir(t));
  const release = buildCommit(commit!, join(net.dir, 'release'));
  await net.command(release, 'init', 'net', '--unsealed', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, release);
  await net.together(0);
  const client = await net.client();
  t.teardown(() => client.close());
  const load = new SteadyLoad([client]);
  const roll = async (main: string) => {
    for (const name of net.names) {
      await net.stop(name);
      t.equal(net.nodes.get(name)?.child.exitCode, 0, `${name} stops cleanly`);
      // The quorum now needs all three others, so both builds must vote.
      const { height } = await client.submit(Buffer.from(`without ${name}`));
      await net.run(name, main);
      await net.together(height);
    }
  };
  await load.lightDuring(roll(program));
  await net.command(release, 'submit', '--network', 'net', 'from a client of the release');
  await load.lightDuring(roll(release));
  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
});
