// An unreadable sector whose zeros no checksum would show: at the end of a log, or in a file that only marks a state.
// Suite: wide.

import { existsSync, rmSync, statSync, writeFileSync } from 'node:fs';
import t from 'tap';
import { DamageRecord } from '../../../daemon/shared/damage-record.ts';
import { isWriteAhead } from '../../../storage/damage/engine-files.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { badSectorMark, lacksMockDisk, mountMockDisk, SECTOR_BYTES } from '../../support/chaos/mock-disk.ts';
import { eventually } from '../../support/eventually.ts';

t.setTimeout(0);

const options = { skip: lacksMockDisk() };
if (!options.skip) t.teardown(mountMockDisk());

const patient = 'node-2';

t.test('[DMG-17] the end of a write-ahead log', options, async (t) => {
  const net = new DamageNet(t);
  await net.writeFiles('raft', false, []);
  // With only one other member, each block needs the patient's acceptance.
  const running = ['node-0', patient];
  await net.up(running);
  await net.order(patient, 'first');
  await net.order(patient, 'second'.padEnd(SECTOR_BYTES, '.'));
  const head = await net.order(patient, 'last'.padEnd(3 * SECTOR_BYTES, '.'));
  await net.kill(running);

  // The sector is in the batch that has accepted the last block.
  const writeAhead = net.path(patient, filesIn(net.path(patient)).findLast(isWriteAhead)!);
  const { size } = statSync(writeAhead);
  for (let at = size - 2 * SECTOR_BYTES; at < size + SECTOR_BYTES; at += SECTOR_BYTES)
    harms.unreadable(writeAhead, Math.min(at, size - 1) / size);

  await t.test('[DMG-13] a backup says that it may lack the last blocks', async (t) => {
    t.match(await net.synod('backup', net.path(patient), '--out', 'backup', '--check'), {
      code: 0,
      stderr: new RegExp(`blocks above (?!${head}\\b)\\d+ may be lost.*\\[blocks-lost\\]`),
    });
    t.ok(new DamageRecord(net.path(patient, 'data')).has('log'));
  });

  await t.test('[DMG-7] after a power cut, the member does not vote without that acceptance', async (t) => {
    rmSync(net.path(patient, 'data/last-write'));
    net.start(patient);
    const status = await eventually('the node answers', () => net.status(patient));
    t.ok(status.node.observer);
    const promises = new DamageRecord(net.path(patient, 'data')).all.find(({ part }) => part === 'promises');
    t.match(promises, { isHealed: false, what: 'no vote before the next epoch' });
  });
});

t.test('[DMG-17] small files', options, async (t) => {
  const net = new DamageNet(t);
  await net.writeFiles('raft', false, []);
  const folder = net.path(patient);

  await t.test('[AUTH-15] the revocation of an unreadable record says where it holds', async (t) => {
    await net.ok('node', 'token', 'create', 'alice', folder, '--role', 'read');
    harms.unreadable(net.path(patient, 'data/tokens/alice'), 0);
    t.match(await net.synod('node', 'token', 'revoke', 'alice', folder), {
      code: 0,
      stderr: /ends every earlier token of that name, at each node that imports it/,
    });
  });

  await t.test('[DMG-13] no backup is written with zeros for the epoch proofs', async (t) => {
    const epochs = net.path(patient, 'data/epochs');
    writeFileSync(epochs, badSectorMark());
    const { code, stdout } = await net.synod('backup', folder, '--out', 'backup', '--without-log');
    t.same([code === 0, stdout, existsSync(`${net.dir}/backup/config.json`)], [false, '', false]);
    rmSync(epochs);
  });

  await t.test('[DMG-9] a recorded rollback keeps the node from starting', async (t) => {
    await new DamageRecord(net.path(patient, 'data')).recordDamage('rollback', 'the sign-state is behind the log');
    harms.unreadable(net.path(patient, 'data/damage/rollback'), 0);
    t.match(await net.synod('node', 'repair', folder), { code: 1, stdout: /guard-behind/ });
  });
});
