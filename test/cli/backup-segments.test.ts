// Daily backups of a log with segments: what they link, what they check again, and what they refuse.
// Suite: wide.

import { cpSync, linkSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findNewestBackup, listNumberedBackups, readManifest } from '../../cli/node/backup-folder.ts';
import { copySegments, hashFile, segmentPath } from '../../cli/node/backup-segments.ts';
import { findNetwork } from '../../cli/shared/network.ts';
import { forgeBlocks, logDirOf } from '../../lab/bench/harness/forge.ts';
import { segmentFolderOf } from '../../storage/segments/folder.ts';
import {
  decodeHead,
  decodeLengths,
  encodeHead,
  type RecordHead,
  TrailerBuilder,
} from '../../storage/segments/format.ts';
import { type HeightRange, parseFileNames } from '../../storage/segments/names.ts';
import { filesIn, harms } from '../support/chaos/damage-net.ts';
import { synod as run } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const network = join(cwd, 'net');
const nodeLog = logDirOf(network, 'node-0');
const synod = (...args: string[]) => run(args, { cwd });
const grow = (blocks: number) => forgeBlocks(network, { blocks, transactionBytes: 100, segmentBytes: 50_000 });
const backUp = () => synod('backup', 'net/node-0', '--out', 'backups', '--keep', '2', '--check');

const newest = () => findNewestBackup(join(cwd, 'backups'));
const segmentsOf = (backup: string) => readManifest(join(backup, 'data'))!.segments!.files;
const pathIn = (backup: string, file: HeightRange) => segmentPath(join(backup, 'data/log'), file);

const kept = () => listNumberedBackups(join(cwd, 'backups'));
const inodesOf = (folder: string) => filesIn(folder).map((name) => statSync(join(folder, name)).ino);
const checkKept = () => Promise.all(kept().map(async (backup) => (await synod('backup', '--check', backup)).code));

function countSharedFiles(): number {
  const inodes = [...kept(), nodeLog].flatMap(inodesOf);
  return inodes.length - new Set(inodes).size;
}

await synod('init', 'net', '--unencrypted');
await grow(330);

t.test('[DMG-18] a backup links to the one before last, names what it has not read, and restores alone', async (t) => {
  t.match(await backUp(), { code: 0, stdout: /blocks 1 to 330.*it would restore/ });
  const inherited = segmentsOf(newest()).map((file) => statSync(pathIn(newest(), file)).ino);

  await grow(130);
  t.match(await backUp(), { code: 0, stdout: /blocks 1 to 460.*it would restore/ });
  t.equal(countSharedFiles(), 0);

  const { code, stdout } = await backUp();
  const files = segmentsOf(newest());
  t.ok(inherited.length > 4 && files.length > inherited.length && files.every(({ isProved }) => isProved));
  t.match(
    files.map((file) => statSync(pathIn(newest(), file)).ino),
    inherited,
  );
  t.same([code, countSharedFiles()], [0, 0]);
  t.notMatch(stdout, 'it would restore');
  t.match(stdout, `not read: blocks ${files[4]!.from} to ${files[inherited.length - 1]!.to},`);

  t.match(await synod('restore', 'backups', '--to', 'restored', '--force'), {
    code: 0,
    stderr: /^(?!.*taken as it is)/s,
  });
  t.match(await synod('node', 'repair', 'restored'), { stdout: /valid, blocks 1 to 460/ });
});

t.test('[DMG-18] damage spoils one backup, until the rotating check replaces the file', async (t) => {
  // This backup has hashed the first four files again, so the fourth is not the next one's turn.
  harms.flip(pathIn(newest(), segmentsOf(newest())[3]!), 0.5);
  t.same(await checkKept(), [0, 9]);

  for (let day = 0; day < 3; day++) t.notMatch((await backUp()).stderr, /is damaged/);
  t.same(await checkKept(), [9, 0]);
  t.match(await backUp(), { code: 0, stderr: /\.segment is damaged/ });
  t.same(await checkKept(), [0, 0]);
});

t.test('[DMG-18] backups that share their files get a second copy, also of what the node has lost', async (t) => {
  const [older, newer] = kept() as [string, string];
  const files = segmentsOf(newer);
  for (const file of files) {
    rmSync(pathIn(newer, file));
    linkSync(pathIn(older, file), pathIn(newer, file));
  }
  const [damaged, gone] = [1, 2].map((i) => segmentPath(nodeLog, files[i]!)) as [string, string];
  harms.flip(damaged, 0.5);
  rmSync(gone);

  const stderr = `blocks ${files[1]!.from} to ${files[2]!.to} come from an earlier backup`;
  t.match(await backUp(), { code: 0, stdout: /blocks 1 to 460.*it would restore/, stderr });
  t.same([countSharedFiles(), await checkKept()], [0, [0, 0]]);
  t.match(await synod('node', 'repair', 'net/node-0'), { code: 1 }, 'the node is still damaged');

  step(t, 'a backup that has lost a file does not count as the last one');
  rmSync(join(newest(), 'data/log/FORMAT'));
  t.match(await backUp(), { code: 0 });
  rmSync(kept()[1]!, { recursive: true });
  t.same([countSharedFiles(), await checkKept()], [0, [0, 0]]);
  for (const file of files.slice(1, 3)) cpSync(pathIn(newest(), file), segmentPath(nodeLog, file));
});

/** Returns a copy of the newest backup, whose second segment is changed under checksums and hashes that fit. */
async function forgeBackup(change: (head: RecordHead) => RecordHead): Promise<string> {
  const backup = join(cwd, 'forged');
  cpSync(newest(), backup, { recursive: true });
  const manifest = readManifest(join(backup, 'data'))!;
  const file = manifest.segments!.files[1]!;

  const builder = new TrailerBuilder();
  const parts: Uint8Array[] = [];
  for (let rest = readFileSync(pathIn(backup, file)); builder.blocks <= file.to - file.from;) {
    const { headBytes, bodyBytes } = decodeLengths(rest)!;
    const head = change(decodeHead(rest.subarray(0, headBytes))!);
    builder.addRecord(encodeHead(head), head);
    parts.push(encodeHead(head), rest.subarray(headBytes, headBytes + bodyBytes));
    rest = rest.subarray(headBytes + bodyBytes);
  }
  parts.push(builder.build(findNetwork({ network }).genesis.chainId, file.from).trailer);

  writeFileSync(pathIn(backup, file), Buffer.concat(parts));
  file.sha256 = (await hashFile(pathIn(backup, file)))!;
  writeFileSync(join(backup, 'data/backup.json'), JSON.stringify(manifest));
  return backup;
}

t.test("[SEG-4] the check of an existing backup does not believe its manifest, or its segments' index", async (t) => {
  for (const [change, stderr] of [
    [(head: RecordHead) => ({ ...head, digests: new Uint8Array(32) }), /the index of block \d+ is false/],
    [(head: RecordHead) => ({ ...head, certificate: Buffer.from(head.certificate!).fill(0, 90, 99) }), /no quorum/],
  ] as const)
    t.match(await synod('backup', '--check', await forgeBackup(change)), { stderr });

  const backup = await forgeBackup((head) => head);
  t.match(await synod('backup', '--check', backup), { code: 0 });
  writeFileSync(pathIn(backup, { from: 900, to: 950 }), 'blocks that a repair could take over');
  t.match(await synod('backup', '--check', backup), { stderr: /0950\.segment.*backup-damaged/s });
});

t.test('if the node prunes during the copy, the backup begins above the pruned segments', async (t) => {
  const names = await segmentFolderOf(nodeLog).list();
  const all = parseFileNames(names);
  const logDir = join(cwd, 'overtaken');
  let copies = 0;
  const requireRoom = async () => {
    if (++copies === 2) for (const file of all.slice(0, 3)) rmSync(segmentPath(nodeLog, file));
  };

  await copySegments({ nodeLogDir: nodeLog, logDir, names, earlier: { all: [] }, requireRoom });
  const copied = await segmentFolderOf(logDir).list();
  t.same([parseFileNames(copied), parseFileNames(copied, 'pruned')], [all.slice(3), [all[2]]]);
});
