// Lost blocks in `backup`, its rotation, `backup --check`, `restore` and `node repair`.
// Suite: wide.

import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { findNewestBackup, readManifest } from '../../cli/node/backup-folder.ts';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { setField } from '../../lab/bench/harness/cluster.ts';
import { type ForgePlan, forgeBlocks } from '../../lab/bench/harness/forge.ts';
import { logFilesIn } from '../../storage/damage/preserve-files.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import { fileNameOf, parseFileNames } from '../../storage/segments/names.ts';
import { filesIn, harms } from '../support/chaos/damage-net.ts';
import { eventually } from '../support/eventually.ts';
import { Program, synod } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const BLOCKS = 330;
const NODE = 'net/node-0';
const BACK_UP = `backup ${NODE} --out backups --keep 1 --check`;

/** A stopped member that has the only copy of its blocks. Most of them are in segments. */
async function createArchive(t: Test, plan: Partial<ForgePlan> = {}) {
  const cwd = testdir(t);
  const at = (...parts: string[]) => join(cwd, ...parts);
  const run = (line: string) => synod(line.split(' '), { cwd });
  await run('init net --unencrypted');

  const transactions: Uint8Array[] = [];
  await forgeBlocks(at('net'), {
    blocks: BLOCKS,
    transactionBytes: 100,
    segmentBytes: 50_000,
    ...plan,
    onBlock: (height, bundle) => {
      transactions[height] = bundle.transactions[0]!;
    },
  });

  /** Inverts a byte of a block's body, which no checksum can correct. Returns the damaged file. */
  const destroyBlock = (folder: string, height: number): string => {
    const body = Buffer.from(transactions[height]!);
    const paths = filesIn(at(folder, 'data/log')).map((name) => at(folder, 'data/log', name));
    const path = paths.findLast((each) => readFileSync(each).includes(body))!;
    const bytes = readFileSync(path);
    bytes[bytes.indexOf(body)]! ^= 0xff;
    // A new file, because backups share their segments.
    rmSync(path);
    writeFileSync(path, bytes);
    return path;
  };

  const segments = parseFileNames(await segmentFolderOf(at(NODE, 'data/log')).list());
  const lostInBackup = () => readManifest(join(findNewestBackup(at('backups')), 'data'))!.log!.lost;
  return { cwd, at, run, destroyBlock, segments, lostInBackup };
}

t.test('[DMG-13] a lost block is a gap for every command, and the advice brings it back', async (t) => {
  const { cwd, at, run, destroyBlock, lostInBackup } = await createArchive(t);
  await run(`backup ${NODE} --out older --with-log`);
  const path = destroyBlock(NODE, 100);

  const stdout = /blocks 1 to 330.*block 100 is lost.*would restore/;
  for (let day = 0; day < 2; day++)
    t.match(await run(BACK_UP), { code: 0, stdout, stderr: /block 100 is lost.*\[blocks-lost\]/ });
  t.ok(existsSync(path.replace(/segment$/, 'damaged')), 'the node is told');

  const reported = { code: 9, stdout: /blocks 1 to 330/, stderr: /block 100 is lost.*\[blocks-lost\]/ };
  t.match(await run('backup --check backups'), reported);
  t.match(await run('restore backups --to restored --new-key'), reported);
  await run('backup net/node-1 --out keys --without-log');
  t.match(await run('restore keys --to other --new-key --history backups'), reported);
  for (const node of [NODE, 'restored']) {
    const repair = await run(`node repair ${node}`);
    t.match(repair, { code: 1, stdout: /log: damaged, blocks 1 to 330; block 100 is lost.*only a backup has/s });
    t.notMatch(repair.stdout, '--log');
  }

  cpSync(path.replace(at(NODE), at('older')), path);
  setField(at(NODE, 'config.json'), 'scrub', { percent: 50, pauseSeconds: 1 });
  const node = new Program(['start', NODE], { cwd });
  await eventually('the log is healed', () => existsSync(at(NODE, 'data/damage/log.healed')));
  await node.end('SIGTERM');
  t.match(await run(BACK_UP), { code: 0 });
  t.same(lostInBackup(), [], 'the damaged copy of the last backup is not reused');
});

t.test('[DMG-14] [DMG-18] an earlier backup supplies what the node has lost, until the block is pruned', async (t) => {
  const { at, run, destroyBlock, segments, lostInBackup } = await createArchive(t);
  const segmentPath = (index: number, kind?: 'pruned') =>
    at(NODE, 'data/log/segments', fileNameOf(segments[index]!, kind));
  const rotate = async () => {
    t.match(await run(BACK_UP), { code: 0 });
    return readdirSync(at('backups')).map((name) => Number(name.slice(-6)));
  };

  await rotate();
  destroyBlock(NODE, segments[3]!.from + 1);
  rmSync(segmentPath(0));
  t.same([await rotate(), lostInBackup()], [[2], []]);

  step(t, 'a backup that lacks those blocks displaces none that has them');
  await run(`backup ${NODE} --out backups/backup-000003`);
  t.match(lostInBackup(), [segments[0], {}]);
  t.same([await rotate(), lostInBackup()], [[4], []]);

  rmSync(segmentPath(1));
  rmSync(segmentPath(2));
  writeFileSync(segmentPath(2, 'pruned'), '');
  t.same([await rotate(), lostInBackup()], [[5], []], 'a pruned block is not lost');
  t.match(await run('backup --check backups'), { code: 0, stdout: `blocks ${segments[3]!.from} to 330` });
});

t.test('[DMG-11] [DMG-14] a log that lacks its state or its newest blocks replaces no backup', async (t) => {
  const { cwd, at, run } = await createArchive(t);
  await run(BACK_UP);
  for (const name of logFilesIn(at(NODE, 'data/log'))) rmSync(at(NODE, 'data/log', name));

  const node = new Program(['start', NODE], { cwd });
  await node.printed('has lost its state');
  await node.end('SIGTERM');
  t.match(await run(BACK_UP), { code: 1, stderr: /lacks its state.*\[storage-damaged\]/ });
  t.same(readdirSync(at('backups')), ['backup-000001']);

  step(t, 'the node begins again with an empty log');
  rmSync(at(NODE, 'data/log'), { recursive: true });
  await forgeBlocks(at('net'), { blocks: 10, transactionBytes: 100 });
  t.match(await run(BACK_UP), { code: 0, stderr: /backup-000001 is kept/ });
  await forgeBlocks(at('net'), { blocks: BLOCKS - 10, transactionBytes: 100 });
  await run(BACK_UP);
  t.same(readdirSync(at('backups')), ['backup-000003']);
});

t.test('[DMG-13] damage to a backup costs its blocks, but a damaged key or manifest is refused', async (t) => {
  const { at, run, destroyBlock, segments } = await createArchive(t);
  await run(`backup ${NODE} --out sound --with-log`);
  const segment = `data/log/segments/${fileNameOf(segments[1]!)}`;
  const spoilHash = (path: string, name: RegExp) =>
    writeFileSync(path, readFileSync(path, 'utf8').replace(name, '$&0'));

  const cases: [name: string, harm: (backup: string) => unknown, code: number, stderr: RegExp][] = [
    ['block', (backup) => destroyBlock(backup, 100), 9, /block 100 is lost/],
    ['cut', (backup) => harms.truncate(at(backup, segment), 0.5), 9, RegExp(`to ${segments[1]!.to} are lost`)],
    ['gone', (backup) => rmSync(at(backup, segment)), 9, RegExp(`blocks ${segments[1]!.from} to \\d+ are lost`)],
    ['trailer', (backup) => harms.flip(at(backup, segment), 0.9999), 0, /its sound blocks are used/],
    ['engine', (backup) => destroyBlock(backup, BLOCKS), 9, /330 (is|are) lost/],
    ['current', (backup) => rmSync(at(backup, 'data/log/CURRENT')), 0, /its sound blocks are used/],
    ['key', (backup) => harms.flip(at(backup, 'replica.key'), 0.9), 2, /replica\.key/],
    ['hash', (backup) => spoilHash(at(backup, 'data/backup.json'), /"sha256": "/), 2, /segment.*backup-damaged/],
    ['log-hash', (backup) => spoilHash(at(backup, 'data/backup.json'), /"log": "/), 2, /log .*backup-damaged/],
  ];
  for (const [name, harm, code, stderr] of cases) {
    cpSync(at('sound'), at(name), { recursive: true });
    harm(name);
    t.match(await run(`backup --check ${name}`), { code, stderr }, `${name}: check`);
    t.match(await run(`restore ${name} --to ${name}-node --new-key`), { code, stderr }, `${name}: restore`);
    t.equal(existsSync(at(`${name}-node`)), code !== 2);
  }
  t.match((await run('node repair current-node')).stdout, /log: valid, blocks 1 to 330/);

  step(t, "without the chain's state, only a forced restore goes on");
  cpSync(at('sound'), at('ruin'), { recursive: true });
  for (const name of filesIn(at('ruin/data/log')).filter((each) => /\.(sst|ldb|log)$/.test(each)))
    rmSync(at('ruin/data/log', name));
  t.match(await run('backup --check ruin'), { code: 3, stderr: /would not restore/ });
  t.match(await run('restore ruin --to ruin-node --new-key'), { code: 2, stderr: /--force/ });
  t.match(await run('restore ruin --to ruin-node --force'), { code: 0 });
  const node = new Program(['start', at('ruin-node')]);
  await node.printed('"started"');
  await node.end();
});

for (const backend of ['rocksdb', 'classic-level'] as const)
  t.test(`[DMG-13] ${backend}: a backup keeps the sound blocks of a damaged engine`, async (t) => {
    // Each body fills a checksummed unit of the engine's table.
    const plan = { backend, transactionBytes: 5_000, segmentBytes: 500_000 };
    const { cwd, at, run, destroyBlock, segments, lostInBackup } = await createArchive(t, plan);
    await run(BACK_UP);
    const height = segments.at(-1)!.to + 2;
    t.notMatch(destroyBlock(NODE, height), /segment$/);

    t.match(await run(BACK_UP), { code: 0, stdout: /blocks 1 to 3\d\d.*lost.*it would restore/ });
    t.same(lostInBackup(), [{ from: height, to: height }]);
    t.same(readdirSync(at('backups')), ['backup-000001', 'backup-000002']);
    t.same(readdirSync(at(NODE, 'data/damage')), ['log']);
    t.match(await run('restore backups --to restored --new-key'), { code: 9 });

    step(t, "the block is still lost after the node's own repair");
    const first = new Program(['start', NODE], { cwd });
    await first.printed('"started"');
    await eventually('the node has a new engine', () => first.stdout.includes('the new log is built'));
    await first.end('SIGTERM');
    t.match(await run(`node repair ${NODE}`), { code: 1, stdout: `block ${height} is lost` });
    t.match(await run(BACK_UP), { code: 0, stderr: `block ${height} is lost` });

    step(t, 'an observer from the older backup supplies the block');
    await run('restore backups/backup-000001 --to source --new-key');
    const port = await findFreePortRange('127.0.0.1', 1);
    setField(at('source/config.json'), 'listen', { host: '127.0.0.1', port });
    setField(at('source/config.json'), 'http', null);
    setField(at(NODE, 'config.json'), 'sources', { backup: `ws://127.0.0.1:${port}` });
    const nodes = [new Program(['start', 'source', '--observe'], { cwd }), new Program(['start', NODE], { cwd })];
    await eventually('the log is healed', () => existsSync(at(NODE, 'data/damage/log.healed')));
    for (const node of nodes) await node.end('SIGTERM');
    t.match(await run(BACK_UP), { code: 0 });
    t.same([lostInBackup(), readdirSync(at('backups'))], [[], ['backup-000004']]);
  });

t.test('[DMG-13] an application without snapshots does not fail the backup of the other blocks', async (t) => {
  const { at, run, destroyBlock } = await createArchive(t);
  setField(at(NODE, 'config.json'), 'app', modulePath('test/support/export-app.ts'));
  mkdirSync(at(NODE, 'data/app'));
  writeFileSync(at(NODE, 'data/app/plain'), '');
  destroyBlock(NODE, 100);
  t.match(await run(BACK_UP), { code: 0, stdout: /builds its state only below the lost blocks/ });
  t.match(await run(`backup ${NODE} --check backups`), { code: 9, stdout: /state up to block 99/ });
  t.match(await run(`app set-aside ${NODE}`), { code: 1, stderr: /\[app-no-source\]/ }, 'the log cannot rebuild it');
});

t.test('[DMG-13] a checked backup does not inherit the damage of an unchecked one', async (t) => {
  const { run, destroyBlock, segments } = await createArchive(t);
  await run(`backup ${NODE} --out backups --keep 1`);
  // The rotating hash begins with the first four files.
  destroyBlock('backups/backup-000001', segments[4]!.from + 1);
  t.match(await run(BACK_UP), { code: 0, stderr: /gets its own copy/ });
  t.match(await run('backup --check backups'), { code: 0 });
});
