// Daily backups of a log with segments: what they link, what they check again, and what they refuse.
// Suite: wide.

import { cpSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findNewestBackup, readManifest } from '../../cli/node/backup-folder.ts';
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
import { harms } from '../support/chaos/damage-net.ts';
import { synod as run } from '../support/program.ts';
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

await synod('init', 'net', '--unencrypted');
await grow(330);

t.test("a second backup links the first one's segments, and restores alone", async (t) => {
  t.match(await backUp(), { code: 0, stdout: /blocks 1 to 330.*it would restore/ });
  const first = newest();
  const inherited = segmentsOf(first).length;

  await grow(130);
  t.match(await backUp(), { code: 0, stdout: /blocks 1 to 460.*it would restore/ });
  const files = segmentsOf(newest());
  t.ok(inherited >= 4 && files.length > inherited && files.every(({ isProved }) => isProved));
  t.same(
    files.map((file) => statSync(pathIn(newest(), file)).nlink),
    files.map((_, i) => (i < inherited ? 2 : 1)),
  );
  t.ok(
    files.every((file) => statSync(segmentPath(nodeLog, file)).nlink === 1),
    "the node's files are never linked",
  );

  rmSync(first, { recursive: true });
  t.match(await synod('restore', 'backups', '--to', 'restored', '--force'), {
    code: 0,
    stderr: /^(?!.*taken as it is)/s,
  });
  t.match(await synod('node', 'repair', 'restored'), { stdout: /valid, blocks 1 to 460/ });
});

t.test('the rotating check reaches every old segment, and replaces a damaged one', async (t) => {
  // The last backup has hashed the first four files again, so the fourth is not the next one's turn.
  harms.flip(pathIn(newest(), segmentsOf(newest())[3]!), 0.5);
  t.match(await synod('backup', '--check', 'backups'), { code: 9, stderr: /\.segment is missing, or not as/ });

  t.notMatch((await backUp()).stderr, /is damaged/);
  t.match(await backUp(), { code: 0, stderr: /\.segment is damaged/ });
  t.match(await synod('backup', '--check', 'backups'), { code: 0 });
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

  await copySegments({ nodeLogDir: nodeLog, logDir, names, previous: null, requireRoom });
  const copied = await segmentFolderOf(logDir).list();
  t.same([parseFileNames(copied), parseFileNames(copied, 'pruned')], [all.slice(3), [all[2]]]);
});
