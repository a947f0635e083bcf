// The patch of RocksDB's binary, and the choice of an engine if the binary is missing, unknown or unable to load.
// A process loads one binary for good, so each case runs in its own process.
// Suite: long, every Node, no build.

import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { moduleUrl, projectPath } from '../../daemon/process/project-files.ts';
import { openStore } from '../../storage/open.ts';
import { GLIBC_BINARY, patchRocksBinary } from '../../storage/rocks-patch.ts';
import { needsRocks } from '../support/backends.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const originalPath = projectPath(`node_modules/rocksdb/${GLIBC_BINARY}`);
const original = readFileSync(originalPath);
const patched = patchRocksBinary(original);

/** Returns the variable with which the package rocksdb finds this binary, or no binary. */
function installBinary(folder: string, binary: Buffer | null) {
  const path = join(folder, GLIBC_BINARY);
  mkdirSync(dirname(path), { recursive: true });
  if (binary !== null) writeFileSync(path, binary);
  return { ROCKSDB_PREBUILD: folder };
}

/** Opens a store in a new process, and returns the output. That process starts `trialNode` to try the binary. */
function openInProcess(path: string, env: Record<string, string>, trialNode = process.execPath): string {
  const script = `
    import { openStore } from '${moduleUrl('storage/open.ts')}';
    process.execPath = process.argv[2];
    try {
      const kv = await openStore(process.argv[1], { onFallback: console.log });
      console.log(kv.name);
      await kv.close();
    } catch (error) {
      console.log(error.message);
    }`;
  const args = ['--input-type=module', '-e', script, path, trialNode];
  const { signal, stdout } = spawnSync(process.execPath, args, { env, encoding: 'utf8' });
  return signal ?? stdout.trim();
}

async function createRocksLog(path: string): Promise<string> {
  await (await openStore(path, { backend: 'rocksdb' })).close();
  return path;
}

t.test('the patch changes nine bytes of a copy, and refuses any other file', async (t) => {
  t.equal(patched.filter((byte, index) => byte !== original[index]).length, 9);
  t.throws(() => patchRocksBinary(patched), /has the SHA-256/);
});

for (const { name, binary, reason } of [
  { name: 'missing', binary: null, reason: 'has no binary for linux-x64' },
  { name: 'truncated', binary: patched.subarray(0, 1 << 20), reason: 'has the unknown SHA-256' },
  { name: 'crashing', binary: patched, reason: 'crashes under Node .*SIGABRT' },
])
  t.test(`with a ${name} binary, a new log gets LevelDB, and a RocksDB log is refused`, needsRocks, async (t) => {
    const root = testdir(t);
    const env = installBinary(root, binary);
    const crashingNode = join(root, 'node');
    writeFileSync(crashingNode, '#!/bin/sh\nulimit -c 0\nkill -ABRT $$', { mode: 0o755 });
    const open = (path: string) => openInProcess(path, env, crashingNode);

    t.match(open(join(root, 'new')), new RegExp(`${reason}.*\nclassic-level$`));
    t.equal(open(join(root, 'new')), 'classic-level', 'only a new log reports the fallback');

    const existing = await createRocksLog(join(root, 'existing'));
    const files = readdirSync(existing);
    t.match(open(existing), new RegExp(`^storage-backend-unavailable .*${reason}`));
    t.strictSame(readdirSync(existing), files);
  });

t.test('a RocksDB log without its mark is refused too, and gets no file', async (t) => {
  const root = testdir(t);
  for (const name of ['IDENTITY', 'OPTIONS-000005', '000007.sst']) {
    const path = join(root, name);
    mkdirSync(path);
    for (const file of [name, 'CURRENT']) writeFileSync(join(path, file), '');
    t.match(openInProcess(path, installBinary(root, null)), /^storage-backend-unavailable/);
    t.equal(readdirSync(path).length, 2);
  }
});

// The unpatched binary stands for those of macOS and musl. It loads under Node 20, and aborts under later versions.
t.test('a published binary opens an existing log if it loads, and never creates one', needsRocks, async (t) => {
  const root = testdir(t);
  const env = installBinary(root, original);
  const loads = spawnSync(process.execPath, [originalPath], { cwd: root }).status === 0;

  const existing = await createRocksLog(join(root, 'existing'));
  t.match(openInProcess(existing, env), loads ? /^rocksdb$/ : /^storage-backend-unavailable .*crashes/);
  t.match(openInProcess(join(root, 'new'), env), /is not the patched binary.*\nclassic-level$/);
});

t.test('if no trial can start, only the tested binary loads', needsRocks, async (t) => {
  const root = testdir(t);
  const existing = await createRocksLog(join(root, 'existing'));
  const openWith = (binary: Buffer) => openInProcess(existing, installBinary(root, binary), join(root, 'no-node'));
  t.equal(openWith(patched), 'rocksdb');
  t.match(openWith(original), /^storage-backend-unavailable .*ENOENT/);
});

t.test('a node logs the fallback', async (t) => {
  const cwd = testdir(t);
  const options = { cwd, env: installBinary(cwd, null) };
  await synod(['init', 'net', '--unencrypted'], options);

  const node = new Program(['start', 'net/node-1'], options);
  await node.printed('the new log uses LevelDB');
  await node.end('SIGTERM');
});
