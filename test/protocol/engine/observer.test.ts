// An observer keeps the log that a member can start from, across epochs and recoveries.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { FRONTIER_INTERVAL } from '../../../crypto/sparse-tree.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { epochOfLog } from '../../../protocol/engine/begin-epoch.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { EpochWorld, longWorld, sha256, start } from '../../support/core/epoch-world.ts';
import { block, chainOf, genesis, recoveryProof, stateAt4, world } from '../../support/core/three-epochs.ts';

const heightsOf = (records: readonly LogRecord[], type: LogRecord['type']) =>
  records.flatMap((record) => (record.type === type && 'height' in record ? [record.height] : []));

t.test('[EPO-17] an observer keeps the log that a member starts from, through every epoch', async (t) => {
  const world = longWorld();
  world.idle(20);
  const disk = new SimDisk();
  const begin = () =>
    new Observer({ crypto: native, genesis: world.genesis }, disk.writes === 0 ? null : disk.recover());
  let observer = begin();
  for (const [i, { block, certificate, epoch }] of world.blocks.entries()) {
    // The observer restarts now and then, as after a crash.
    if (i % 5 === 3) observer = begin();
    t.equal(observer.document.epoch, epoch.epoch, `block ${block.header.height}`);
    disk.write(observer.take(block, certificate));
    t.equal(observer.height, block.header.height);
  }
  t.same(observer.document.hash, world.epoch.hash);
  const recovered = disk.recover();
  t.same(epochOfLog(sha256, world.genesis, recovered).hash, world.epoch.hash, 'the log says which epoch goes on');
  const { epoch } = world;
  const core = new Pbft(
    { genesis: world.genesis, document: epoch, self: asReplicaId(1), crypto: native },
    { log: recovered, guard: { view: asView(0), led: null, lock: null } },
    asMillis(start + 1_000),
  );
  t.match(core.explain(), { epoch: epoch.epoch, height: world.height, view: 0, phase: 'idle' });
  const { pledges } = core.step([], asMillis(start + 1_000));
  const [pledge] = pledges;
  t.match(
    pledge?.pledge,
    { kind: 'checkpoint', epoch: epoch.epoch },
    'it signs the checkpoint of its epoch, and no vote',
  );
  t.equal(pledges.length, 1);

  const foreign = new EpochWorld();
  foreign.idle(1);
  t.throws(
    () => begin().take(foreign.blocks[0]!.block, null),
    InvariantViolation,
    'what does not follow is a bug of the caller',
  );
});

t.test('[EPO-17] an observer keeps certificates, and writes a checkpoint at each interval and each end', async (t) => {
  const observer = new Observer({ crypto: native, genesis }, null);
  const records: LogRecord[] = [];
  const epochs = [observer.head.epoch];
  for (const { block, certificate } of world.blocks) {
    records.push(...observer.take(block, block.header.height < 4 ? null : certificate));
    epochs.push(observer.head.epoch);
  }
  t.strictSame(epochs, [0, 0, 0, 0, 0, 1, 1, 1, 2], 'an end belongs to the epoch that it ends');
  t.strictSame(heightsOf(records, 'checkpoint'), [4, 6, 7]);
  const certified = records.filter((record) => record.type === 'decided' && record.certificate !== null);
  t.strictSame(heightsOf(certified, 'decided'), [4, 5, 6, 7, 8]);
});

t.test('[EPO-17] an observer keeps the frontiers of the log tree', async (t) => {
  const { genesis, blocks } = new EpochWorld().idle(FRONTIER_INTERVAL);
  const observer = new Observer({ crypto: native, genesis }, null);
  const records = blocks.flatMap(({ block }) => observer.take(block, null));
  t.strictSame(heightsOf(records, 'log-tree'), [FRONTIER_INTERVAL - 1]);
});

t.test('[EPO-20] an observer installs the state of a later epoch, and goes on there', async (t) => {
  const observer = new Observer({ crypto: native, genesis }, null);
  const all = Array.from(
    { length: 257 },
    (_, chunk) => [chunk, stateAt4.chunks.get(chunk) ?? new Uint8Array(0)] as const,
  );
  const records = observer.install({ ...stateAt4, chunks: new Map(all) });
  const written = records.map((record) => (record.type === 'state-chunk' ? record.chunk : record.type));
  const used = all.filter(([, bytes]) => bytes.length > 0).map(([chunk]) => chunk);
  t.strictSame(written, [...used, 'log-tree', 'reset-to-checkpoint']);
  observer.take(block(5), null);
  t.has(observer.head, { height: 5, epoch: 1 });
});

t.test('[REC-24] an observer at the base enters the next epoch when it learns of the recovery', async (t) => {
  const observer = new Observer({ crypto: native, genesis }, null);
  for (const height of [1, 2]) observer.take(block(height), null);
  t.strictSame(heightsOf(observer.applyRecoveries(chainOf(recoveryProof)), 'checkpoint'), [2]);
  t.equal(observer.document.epoch, 1);
});
