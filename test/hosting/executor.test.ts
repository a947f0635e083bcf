// The executor with a real application, on a log and with peers that fail.
// Suite: long, every Node.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { native } from '../../crypto/native.ts';
import { LogReader } from '../../daemon/gateway/log-reader.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { detectLostBlocks, writeChainBinding, writeDurableHeight } from '../../hosting/execution/chain-binding.ts';
import { Executor } from '../../hosting/execution/executor.ts';
import { ChildHost } from '../../hosting/process/host.ts';
import { StorageError } from '../../storage/errors.ts';
import { listFolderContent } from '../../storage/files.ts';
import { eventually } from '../support/eventually.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('[HEAL-3] the executor waits for a damaged block, and keeps a state that it cannot replace', async (t) => {
  const dataDir = testdir(t);
  const hash = new Uint8Array(32);
  const nothing = async () => {};
  let reads = 0;
  t.capture(LogReader.prototype, 'readCertifiedBlock', async () => {
    if (++reads < 3) throw new StorageError('storage-damaged');
    if (log.head === 2) throw new StorageError('storage-read-failed');
    return { block: { header: { height: 1, time: 1 }, hash, bundles: [] } };
  });
  const errors: string[] = [];
  const pins: number[] = [];
  const empty = { readDecided: nothing, readCheckpoint: nothing };
  const log = { ...empty, head: 0, lowest: 1, gaps: [], retainFrom: (height: number) => pins.push(height) };
  const genesis = { chainId: hash, name: 'test', createdAt: 0, initial: {} };
  const host = new ChildHost(modulePath('test/support/ledgers/balances.ts'), join(dataDir, 'app'));
  const damage = new DamageRecord(dataDir);
  const closing = new AbortController();
  const executor = new Executor({
    ...{ host, damage, signal: closing.signal, config: { dataDir, limits: {} }, epochs: { documents: [] } },
    ...{ onAppOpened: nothing, onStateExecuted: nothing, submitter: {}, fairQueue: { onBlockExecuted: nothing } },
    meter: { count: nothing, gauge: nothing },
    logger: { info: nothing, warn: nothing, error: ({ error }: { error: string }) => errors.push(error) },
    replica: {
      log,
      genesis,
      document: {},
      crypto: native,
      quorumTime: () => null,
      head: () => ({ height: log.head, hash }),
      subscribe: () => nothing,
    },
    pauses: { onAppOpened: nothing, tryPrepareToExecute: async () => true },
    peers: { nodes: { all: [] } },
    fallback: { restore: async () => false },
  } as never);
  t.teardown(() => {
    closing.abort();
    return executor.ended;
  });
  const reach = (height: number) => executor.waitForHeight(height, executor.ended);
  await reach(0);
  const app = executor.process!;
  log.head = 1;
  await reach(1);
  t.same([reads, executor.process === app], [3, true]);

  log.lowest = 2;
  writeFileSync(join(dataDir, 'app/witness'), '');
  await app.kill('state-damaged: an entry');
  await eventually('the executor has a new process', () => executor.process !== app);
  await reach(1);
  t.same(
    [damage.has('state'), listFolderContent(join(dataDir, 'app')).includes('witness'), Math.max(...pins)],
    [true, true, log.lowest],
  );

  log.head = 2;
  await eventually('a failed read that no healer knows of is logged', () => errors.includes('storage-read-failed'));
});

t.test('[HEAL-1] a lost folder is damage for any application, and a state in memory is none', async (t) => {
  const dataDir = testdir(t, { app: {} });
  const host = new ChildHost('', join(dataDir, 'app'));
  const lost = (healing: boolean) =>
    detectLostBlocks(dataDir, host, { has: { healing }, position: { height: 0 } } as never);
  await writeDurableHeight(dataDir, 5);
  t.match(await lost(false), /from height 5 to 0/);
  await writeChainBinding(host, new Uint8Array(32), { height: 5, blockHash: '00'.repeat(32) });
  t.equal(await lost(false), undefined);
  t.match(await lost(true), /from height 5 to 0/);
});
