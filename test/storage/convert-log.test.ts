// storage/convert.ts and `synod node convert-log`, on real files.
// Suite: long, every Node, no build.

import { spawnSync } from 'node:child_process';
import { readdirSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { loadNodeFiles, withSignStateLocks } from '../../cli/shared/node-files.ts';
import { toHex } from '../../crypto/bytes.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { asHash } from '../../protocol/base/types.ts';
import { type ConvertOptions, convertLog } from '../../storage/convert.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { lockEngine, openStore } from '../../storage/open.ts';
import { needsRocks } from '../support/backends.ts';
import { synod } from '../support/program.ts';
import { block, collect, decided, options } from '../support/storage-compliance.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const convert = (path: string, to: Backend, more: Partial<ConvertOptions> = {}) =>
  convertLog(path, { ...options(), to, progress: () => {}, ...more });

/** Makes a RocksDB log with blocks of these sizes. A body of 3 MiB goes into a file. */
async function makeLog(t: Test, sizes = [100, 3 << 20, 100]): Promise<string> {
  const path = join(testdir(t), 'log');
  const { log } = await openLogStore(await openStore(path, { backend: 'rocksdb' }), options());
  let parent = asHash(new Uint8Array(32));
  for (const [index, bytes] of sizes.entries()) {
    const next = block(index + 1, parent, { bytes });
    await log.write([next, decided(next)]);
    parent = next.hash;
  }
  await log.close();
  return path;
}

async function contents(path: string, backend: Backend): Promise<string[]> {
  const kv = await openStore(path, { backend });
  const all = await collect(kv, { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff, 0xff) });
  await kv.close();
  return all.map(({ key, value }) => `${toHex(key)} ${toHex(options().sha256(value))}`);
}

const filesOf = (backend: Backend) => ['BACKEND', 'FORMAT', 'bodies-0000000001', backend];

t.test('a conversion keeps every record, in both directions', needsRocks, async (t) => {
  const path = await makeLog(
    t,
    [3, 1, 1, 1, 1, 1].map((mib) => mib << 20),
  );
  const before = await contents(path, 'rocksdb');
  for (const to of ['classic-level', 'rocksdb'] as const) {
    await convert(path, to);
    t.strictSame(await contents(path, to), before);
    t.strictSame(readdirSync(path).sort(), filesOf(to));
  }
  const kv = await openStore(path);
  t.ok((await kv.sizeBytes()) > 8 << 20, 'the size counts the engine and the bodies');
  await kv.close();
  rmSync(join(path, 'BACKEND'));
  await t.rejects(openStore(path), { code: 'storage-damaged' }, 'a lost mark does not make an empty log');
});

for (const phase of ['copying', 'verifying', 'switching', 'cleaning'])
  t.test(`a kill while ${phase} leaves a whole log, and a second run finishes`, needsRocks, async (t) => {
    const path = await makeLog(t);
    const before = await contents(path, 'rocksdb');
    const script = `
        import { convertLog } from '${moduleUrl('storage/convert.ts')}';
        import { native } from '${moduleUrl('crypto/native.ts')}';
        await convertLog(process.argv[1], {
          to: 'classic-level', sha256: native.sha256, chainId: Uint8Array.of(${options().chainId.join()}),
          progress: ({ phase }) => phase === '${phase}' && process.kill(process.pid, 'SIGKILL'),
        });`;
    t.equal(spawnSync(process.execPath, ['--input-type=module', '-e', script, path]).signal, 'SIGKILL');
    t.strictSame(await contents(path, phase === 'cleaning' ? 'classic-level' : 'rocksdb'), before);
    await convert(path, 'classic-level');
    t.strictSame(await contents(path, 'classic-level'), before);
    t.strictSame(readdirSync(path).sort(), filesOf('classic-level'));
  });

t.test('a copy that fails the verification is removed, and the log stays', needsRocks, async (t) => {
  const path = await makeLog(t);
  const before = await contents(path, 'rocksdb');
  const copy = join(path, 'classic-level');
  const loseWrites: ConvertOptions['progress'] = ({ phase }) => {
    if (phase === 'copying')
      for (const name of readdirSync(copy)) if (name.endsWith('.log')) truncateSync(join(copy, name));
  };
  await t.rejects(convert(path, 'classic-level', { progress: loseWrites }), { code: 'storage-write-failed' });
  await t.rejects(convert(path, 'classic-level', { chainId: asHash(new Uint8Array(32).fill(0xab)) }), {
    code: 'storage-wrong-chain',
  });
  t.notOk(readdirSync(path).includes('classic-level'));
  t.strictSame(await contents(path, 'rocksdb'), before);
});

t.test('a start that read the mark before the switch does not get the old engine', needsRocks, async (t) => {
  const path = await makeLog(t);
  const before = await contents(path, 'rocksdb');
  await convert(path, 'classic-level');
  await t.rejects(lockEngine(path, { backend: 'rocksdb', folder: path }), { code: 'storage-locked' });
  t.strictSame(await contents(path, 'classic-level'), before);
});

t.test('the command converts the log of a stopped node, or says what to do', needsRocks, async (t) => {
  const net = join(testdir(t), 'net');
  await synod(['init', net, '--unencrypted']);
  const config = join(net, 'node-0/config.json');
  const path = join(net, 'node-0/data/log');
  t.match(await synod(['node', 'convert-log', config]), { stderr: /\[no-log\]/ });
  const whileRunning = await withSignStateLocks((await loadNodeFiles(config)).keys, () =>
    synod(['node', 'convert-log', config]),
  );
  t.match(whileRunning, { stderr: /\[guard-locked\]/ }, 'a replica excludes a conversion');
  const kv = await openStore(path);
  t.match(await synod(['node', 'convert-log', config]), { code: 1, stderr: /\[storage-locked\]/ });
  await kv.close();
  t.match(await synod(['node', 'convert-log', config]), {
    code: 0,
    stdout: /from rocksdb to classic-level/,
    stderr: /^copying.*\nverifying/,
  });
});
