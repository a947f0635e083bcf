// Notices beside release 0.6.0, which has none. Builds that release from its commit.
// Suite: release.

import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, MixedNet } from '../../support/hosts/builds.ts';
import { program, synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const released = await buildRelease(testdir(t), '0.6.0');

t.test('VER-9: a node of 0.6.0 gets no notice, cannot confirm, and keeps its commands', async (t) => {
  const net = new MixedNet(t, testdir(t));
  await net.generateKey('issuer.key');
  await net.init({ protocol: 'raft', issuer: 'issuer.key', parameters: { viewTimeoutMs: 5_000 } });
  const token = (main: string, line: string, input = '') =>
    synod(['node', 'token', ...line.split(' ')], { main, cwd: net.dir, input });
  const run = async (name: string, main: string) => {
    await net.run(name, main);
    await eventually(`${name} runs`, async () => (await fetch(`${net.api(name)}/healthz`).catch(() => null))?.ok);
  };
  const readsIn = (name: string, main: string) =>
    eventually(`the commands of ${name} read`, async () => {
      const { stdout, stderr } = await synod(['follow', '--network', `net/${name}`, '--from', '1', '--to', '1'], {
        main,
        cwd: net.dir,
      });
      return /^1 /m.test(stdout) && stderr === '';
    });

  const created = await token(released, 'create shop net/node-0 --role read,metrics --json');
  const headers = { authorization: `Bearer ${JSON.parse(created.stdout).token}` };
  await token(program, 'import net/node-1', (await token(released, 'export net/node-0')).stdout);
  await Promise.all([run('node-0', released), run('node-1', program)]);
  await net.ok('grant', 'add', 'net/client.key', '--key', 'issuer.key', '--network', 'net', '--timeout', '180s');
  await readsIn('node-0', released);
  await readsIn('node-1', program);

  step(t, 'the older holder cannot confirm, and has refused nothing');
  t.match(await token(program, 'revoke shop net/node-1'), { code: 4, stderr: /unnamed-exporter may still accept/ });
  const metrics = await (await fetch(`${net.api('node-0')}/metrics`, { headers })).text();
  t.match(metrics, 'synod_client_frames_total');
  t.notMatch(metrics, /frame-kind-unknown|payload-malformed/);
  t.match(await token(released, 'import net/node-0', (await token(program, 'export net/node-1')).stdout), { code: 0 });

  step(t, 'after its upgrade, it confirms');
  await run('node-0', program);
  await eventually('the repeat succeeds', async () => (await token(program, 'revoke shop net/node-1')).code === 0);

  step(t, 'after its rollback, its commands read at the newer node, also while it is down');
  await run('node-0', released);
  await eventually('the newer node has seen the rollback', () =>
    readdirSync(join(net.dir, 'net/node-1/data/notices')).some((file) => file.endsWith('.rolled-back')),
  );
  await net.stop('node-0');

  const { stdout } = await synod(['why', '--network', 'net/node-0', '--json'], { main: released, cwd: net.dir });
  t.notMatch(stdout, 'read-refused');
  t.strictSame(net.penalties, []);
});
