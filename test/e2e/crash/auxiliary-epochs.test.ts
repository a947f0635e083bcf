// An auxiliary of Cheap Paxos across epochs, with real processes. It fetches no blocks, opens no hole in the log of a
// main, and fetches the whole log when it becomes a main. Every node's config names an application.
// Suite: wide.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { loadEpochs } from '../../../cli/shared/epochs-file.ts';
import { findGenesis } from '../../../cli/shared/network.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { UserKey } from '../../../keys/user-key.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const names = ['node-0', 'node-1', 'node-2'] as const;
const [first, second, auxiliary] = names;
const operators = [first, second].map((name) => `net/operators/${name}.key`);

t.test('CHP-9 CHP-10 CHP-11: an auxiliary changes epochs without blocks, and opens no hole', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { synod, ok, start, kill, api, inEpoch } = net;
  await net.init({ protocol: 'cheap-paxos', parameters: { viewTimeoutMs: 1_000, checkpointInterval: 16 } });
  const app = modulePath('test/support/ledgers/echo.ts');
  for (const name of names) {
    writeFileSync(join(dir, 'net', name, 'config.json'), JSON.stringify({ ...net.config(name), app, recorderMiB: 0 }));
    start(name);
  }
  net.forbidExits();
  await inEpoch(0, names);

  const { genesis } = findGenesis({ network: join(dir, 'net/genesis.json') });
  const user = new UserKey(new Uint8Array(32));
  let serial = 0;
  const order = async (at: string, count: number) => {
    for (let i = 0; i < count; i++) {
      const body = user.sign(genesis.chainId, {}, { id: `${serial++}`, expires: Date.now() + 1_800_000 });
      const request = { method: 'POST', body, headers: { 'content-type': 'application/octet-stream' } };
      await eventually(`${at} orders`, async () => (await fetch(`${api(at)}/v1/transactions`, request)).ok);
    }
  };
  const statusOf = (name: string) => eventually(`${name} answers`, () => net.status(name));
  const change = async (...args: string[]) =>
    net.submit(first, await net.change(first, operators, ['change', 'param', ...args]));
  const planOf = async (protocol: string) =>
    (await synod('change', 'param', 'protocol', protocol, ...(await net.known(first)), '--plan')).stdout;

  step(t, 'one main ends the epoch alone, and the auxiliary follows');
  await order(first, 20);
  await net.isClose(second, first);
  await kill([second]);
  await order(first, 20);
  await change('set', 'blockBundlesMax=1000');
  // The lone main is not ready, because no majority signs the application's state.
  await inEpoch(1, [auxiliary]);
  const { height, gaps } = await statusOf(auxiliary);
  t.same(gaps, [{ from: 1, to: height }], 'the auxiliary has no block');

  step(t, 'that main dies, and the other one returns');
  await kill([first]);
  start(second);
  const url = `ws://127.0.0.1:${net.config(auxiliary).listen.port}`;
  const epochs = loadEpochs(genesis, join(dir, 'net', auxiliary, 'data/epochs'));
  const key = SecretKey.generate();
  await new RemoteNodes({ epochs, key: () => key, answerMs: 120_000 }).withConnection(
    { name: auxiliary, url },
    async (connection) => {
      const checkpoint = await connection.query({ kind: 'query-checkpoint' }, 'checkpoint-here');
      t.equal(checkpoint?.message.proof, null);
      const state = await connection.query({ kind: 'query-state', height: asHeight(height), chunk: 0 }, 'state-here');
      t.equal(state?.message.found, null);
      const { value: end } = await connection.followBlocks(asHeight(1), asHeight(height)).next();
      t.match(end, { kind: 'follow-end', code: 'draining' });
    },
  );
  t.equal((await fetch(`${api(auxiliary)}/v1/log/checkpoint`)).status, 404);

  const waiting = await eventually(`${second} votes in its old epoch, and hears the auxiliary`, async () => {
    const now = await net.status(second);
    return now !== null && now.node.observer !== true && now.peers.some(({ connected }) => connected) && now;
  });
  t.match(waiting, { epoch: 0, gaps: { length: 0 } });

  start(first);
  await inEpoch(1, names);
  await order(second, 1);
  t.match(await statusOf(second), { lowest: 1, gaps: { length: 0 } });
  const { stdout, stderr } = net.nodes.get(second)!; // it was started
  t.notMatch(stdout + stderr, /checkpoint-installed|checkpoint was taken/, 'it has skipped no block');
  t.notMatch((await synod('status', '--network', 'net')).stdout, /missing/);

  step(t, "the auxiliary's backup holds no history");
  await ok('backup', `net/${auxiliary}`, '--out', 'of-auxiliary', '--with-log', '--check');
  await ok('backup', `net/${first}`, '--out', 'of-main', '--without-log');
  const refused = await synod('restore', 'of-main', '--to', 'restored', '--new-key', '--history', 'of-auxiliary');
  t.match(refused, { code: 2, stderr: /\[backup-of-auxiliary\]/ });

  step(t, 'the auxiliary misses two epochs');
  await kill([auxiliary]);
  await change('set', 'blockBundlesMax=1001');
  await change('set', 'blockBundlesMax=1002');
  start(auxiliary);
  await inEpoch(3, names);
  const returned = await statusOf(auxiliary);
  t.same(returned.gaps, [{ from: 1, to: returned.height }]);

  step(t, 'the auxiliary becomes a main, and fetches the log for its application');
  t.match(await planOf('raft'), /beware: node-2 is an auxiliary now, and becomes a main/);
  await change('protocol', 'raft');
  await inEpoch(4, names);
  await eventually('it has every block', async () => (await net.status(auxiliary))?.gaps.length === 0);
  await order(auxiliary, 1);
  await eventually('it executes', async () => {
    const why = JSON.parse(await (await fetch(`${api(auxiliary)}/v1/why`)).text());
    return why.appState?.executed > returned.height;
  });

  step(t, 'it becomes an auxiliary again, and gets no more blocks');
  t.match(await planOf('cheap-paxos'), /beware: node-2 is a main now, and becomes an auxiliary/);
  await change('protocol', 'cheap-paxos');
  await inEpoch(5, names);
  const kept = (await statusOf(auxiliary)).height;
  await order(first, 3);
  await change('set', 'blockBundlesMax=1003');
  await inEpoch(6, names);
  const last = await statusOf(auxiliary);
  t.same(last.gaps, [{ from: kept + 1, to: last.height }]);
});
