// An outbox outlasts a recovery that drops some of its transactions. Real processes.
// Suite: wide.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { connect, Outbox } from '../../../client/index.ts';
import { FileStorage } from '../../../client/submit/outbox-file.ts';
import { ascii, toHex } from '../../../crypto/bytes.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { eventually } from '../../support/eventually.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('[SES-9] after a recovery, each id is in the log once, at the position that the outbox returns', async (t) => {
  const net = new RecoveryNet(t, testdir(t));
  const three = namesOf(3);
  await net.init({ protocol: 'raft', parameters: { viewTimeoutMs: 1_000 } });
  net.separateHosts(three);

  const genesis = readFileSync(net.path('net/genesis.json'));
  const replicas = three.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const key = SecretKey.generate();
  const storage = new FileStorage(net.path('outbox'));
  const startAndConnect = async (names: string[], recoveries: string[] = []) => {
    for (const name of names) net.start(name);
    await net.inEpoch(recoveries.length, names);
    const client = await connect({ genesis, replicas, key, recoveries });
    t.teardown(() => client.close());
    return { client, submit: (id: string) => new Outbox(client, storage).submit(id, ascii(id)) };
  };

  // node-0 is the one that survives, and misses all later blocks.
  const first = await startAndConnect(three);
  const kept = await first.submit('kept');
  await eventually('node-0 has the block', async () => ((await net.status('node-0'))?.height ?? 0) >= kept.height);
  await net.stop('node-0');
  await first.submit('dropped');
  await first.submit('dropped later');
  await first.client.close();
  await Promise.all(three.slice(1).map(net.stop));

  for (const name of three.slice(1)) await net.replaceHost(name);
  await net.freeze('node-0');
  await net.signRecovery(['node-0'], three.slice(1), ['node-0', 'node-1']);
  for (const name of three) t.match(await net.tryAccept(name, '--force'), { code: 0 }, name);

  const { client, submit } = await startAndConnect(three, [toHex(readControlFile(net.path('recovery.json')).digest)]);
  const ids = ['kept', 'dropped later', 'dropped', 'new'];
  const heights: number[] = [];
  for (const id of [...ids, ...ids]) heights.push((await submit(id)).height);

  const logged = [];
  for await (const { data, height } of client.deliver({ after: 'start', to: client.head().height }))
    logged.push([Buffer.from(data).toString(), height]);
  t.strictSame(
    logged,
    ids.map((id, at) => [id, heights[at]]),
  );
  t.strictSame(heights.slice(ids.length), heights.slice(0, ids.length));
});
