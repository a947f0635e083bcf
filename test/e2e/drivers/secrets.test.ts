// The secret of a driver's RPC on real nodes, under `synod dev`. The ABCI program is a small one in TypeScript.

import { join } from 'node:path';
import t from 'tap';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { shortFolder } from '../../support/ledgers/programs.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';

t.setTimeout(0);

const statusOf = async (url: string) => (await fetch(url).catch(() => null))?.status;

t.test('DRV-35: the RPC closes when the chain gets an issuer, and then needs a secret', { timeout: 0 }, async (t) => {
  let dev: Program | undefined;
  const cwd = shortFolder(t, () => dev?.end('SIGINT'));
  const net = new EpochNet(t, cwd);
  const program = [process.execPath, modulePath('test/support/ledgers/metered-abci.ts'), '{socket}'];
  const restart = async (...options: string[]) => {
    await dev?.end('SIGINT');
    const words = 'dev --network net --protocol raft --app abci --'.split(' ');
    dev = new Program([...words, ...options, ...program], { cwd });
    await dev.printed(/^ready$/m);
    return /^RPC: (\S+)/m.exec(dev.stdout)![1]!;
  };
  const broadcast = (url: string, tx: string) =>
    eventually(`${tx} is ordered`, () =>
      callRpc<{ height: string }>(url, 'broadcast_tx_commit', { tx: btoa(`${tx}/${Date.now()}`) }).catch(() => null),
    );

  step(t, 'an open chain needs no secret');
  const open = await restart();
  await broadcast(open, 'public');

  step(t, 'the first issuer closes the running RPC');
  await net.generateKey('issuer.key');
  await net.ok('change', 'param', 'issuers', 'issuer.key', '--network', 'net/node-0', '--out', 'change');
  await net.sign(
    'change',
    ['node-0', 'node-1'].map((name) => join('net/operators', `${name}.key`)),
  );
  await net.ok('change', 'submit', 'change', '--network', 'net/node-0', '--timeout', '180s');
  await eventually('the RPC refuses a caller', async () => (await statusOf(`${open}/block`)) === 401);
  await eventually('the node is ready', async () => (await statusOf(open)) === 200);

  step(t, '`synod dev` gives a permissioned network a secret');
  const url = await restart();
  const { origin } = new URL(url);
  const { height } = await broadcast(url, 'salary');
  t.equal(await statusOf(`${url}/block?height=${height}`), 200);
  for (const path of [`block?height=${height}`, 'broadcast_tx_commit?tx="stranger"'])
    t.equal(await statusOf(`${origin}/${path}`), 401, path);

  step(t, 'the operator opens it');
  t.equal(await statusOf(`${await restart('--rpc-open')}/block?height=${height}`), 200);
});
