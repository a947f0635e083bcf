// Builds the last release from its commit, and rolls a loaded network from it to the working tree, and back.
// The working tree plays a made-up next release, which knows one more wire format, and later rules.
// Suite: release, 90 s.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../../daemon/own-files.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { fixtureOf, releases } from '../../frozen/releases.ts';
import { constant, MixedNet, patchedBuild } from '../../support/hosts/builds.ts';
import { SteadyLoad } from '../../support/hosts/steady-load.ts';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** Returns the main module. The release installs the packages of its own lockfile. */
async function buildRelease(folder: string): Promise<string> {
  const commit = readFileSync(fixtureOf(releases().at(-1)!, 'commit'), 'utf8').trim();
  execFileSync('git', ['clone', '--quiet', '--no-checkout', projectPath('.'), folder]);
  execFileSync('git', ['checkout', '--quiet', commit], { cwd: folder });
  const { code, stdout, stderr } = await synod([], { main: join(folder, 'tools/setup.mjs') });
  if (code !== 0) throw new Error(`${commit} does not build: ${stdout}${stderr}`);
  return join(folder, 'dist/cli/main.js');
}

t.test('VER-1: four replicas roll forward to the next release and back', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const released = await buildRelease(join(net.dir, 'released'));
  const next = patchedBuild(join(net.dir, 'next'), '50.0.0', [
    constant('WIRE_MAX', thisBuild.wireMax + 1),
    constant('RULES_MAX', thisBuild.rules + 1),
  ]);
  await net.command(released, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, released);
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
  await load.lightDuring(roll(next));
  t.match(await net.command(next, '--version'), `wire ${thisBuild.wireMin}-${thisBuild.wireMax + 1}`);
  await net.command(next, 'submit', '--network', 'net', 'from a client of the next release');
  await load.lightDuring(roll(released));
  await load.end();
  await net.together(load.height);
  t.strictSame(await load.wrongs(client), [], `${load.receipts.size} transactions, each once and in its place`);
  t.strictSame(net.penalties, []);
});
