// The folder of a node that has obeyed a forged change, as release 0.4.0 leaves it: `start` and `doctor`.
// Suite: long.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { decodeEpochsFile, encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { addEpoch, addEpochsFromLog, readEpochs } from '../../daemon/node/epoch-files.ts';
import { FolderLock } from '../../daemon/node/folder-lock.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { type Change, decodeEpochProof, EpochChain } from '../../protocol/verify/verify.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { acceptsAll, controlFor, EpochWorld, sha256, withoutSignatures } from '../support/core/epoch-world.ts';
import { eventually } from '../support/eventually.ts';
import { freePort } from '../support/hosts/epoch-net.ts';
import { MemoryDisk } from '../support/memory-disk.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';
import { must } from '../support/wire/fixtures.ts';

t.setTimeout(0);

const by = ['a', 'b', 'c'];
const quiet = { debug() {}, info() {}, warn() {}, error() {} };
const windowOf = (value: number): Change[] => [{ change: 'set-parameter', parameter: 'window', value }];

/** Returns a history in epoch 2, whose members are on this host. Epoch 1 is always valid. */
function history({ isForged }: { isForged: boolean }): EpochWorld {
  const world = new EpochWorld(undefined, {}, acceptsAll);
  const local = world.epoch.members.map(
    ({ name }): Change => ({ change: 'change-address', name, address: 'ws://127.0.0.1:9' }),
  );
  world.idle(1).end({ changes: local, by });
  const control = controlFor(world.epoch, { changes: windowOf(4), by });
  world.decide(world.bundle(isForged ? withoutSignatures(control) : control));
  return world.idle(1);
}

/** Writes the folder of the member `a`, with this file of proofs. A pruned log has only the last checkpoint. */
async function folderOf(t: Test, world: EpochWorld, proofs: readonly Bytes[], { isPruned = false } = {}) {
  const dir = testdir(t);
  const { genesis } = world;
  writeFileSync(join(dir, 'genesis.json'), world.document);
  await synod(['keys', 'generate', 'replica.key', '--unencrypted', '--sign-state', 'genesis.json'], { cwd: dir });
  const listen = { host: '127.0.0.1', port: await freePort() };
  const http = { host: '127.0.0.1', port: await freePort() };
  const config = { genesis: 'genesis.json', member: 'a', key: 'replica.key', dataDir: 'data', listen, http, peers: {} };
  writeFileSync(join(dir, 'config.json'), JSON.stringify(config));

  mkdirSync(join(dir, 'data'), { mode: 0o700 });
  const epochsFile = join(dir, 'data', 'epochs');
  writeFileSync(epochsFile, encodeEpochsFile(genesis.chainId, proofs));

  const kv = await openStore(join(dir, 'data', 'log'));
  const { log } = await openLogStore(kv, { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' });
  const observer = new Observer({ crypto: acceptsAll, genesis }, null);
  if (isPruned) await log.write(observer.install(world.checkpoint()));
  else for (const { block, certificate } of world.blocks) await log.write(observer.take(block, certificate));
  await log.close();
  await kv.close();

  const doctor = async (timeout = '100ms') => {
    const { stdout } = await synod(['doctor', '--json', '--timeout', timeout], { cwd: dir });
    return JSON.parse(stdout).checks.find(({ check }: { check: string }) => check === 'epoch');
  };
  return { dir, listen, http, epochsFile, doctor, run: (...args: string[]) => synod(args, { cwd: dir }) };
}

for (const [what, proofs] of [
  ['with the forged proof', 2],
  ['after a restart has cut the forged proof off', 1],
] as const)
  t.test(`[EPO-38] ${what}, a node refuses to start, and keeps the evidence`, async (t) => {
    const world = history({ isForged: true });
    const { epochsFile, doctor, run } = await folderOf(t, world, world.links.slice(0, proofs));
    const evidence = readFileSync(epochsFile);

    for (const role of [[], ['--observe']])
      t.match(await run('start', ...role), { code: 2, stderr: /epoch 2 is forged.*\[epoch-forged\]/ });
    t.match(await doctor(), { result: 'fail', found: /^epoch 2 is forged/, remedy: /nothing after epoch 1/ });
    t.strictSame(readFileSync(epochsFile), evidence);

    rmSync(epochsFile);
    t.match(await doctor(), { result: 'fail', found: /^epoch 2 is forged: the log/ }, 'the log has kept its block');
  });

t.test('[EPO-38] the doctor completes the proofs from the log, and fails if none reach the epoch', async (t) => {
  const valid = history({ isForged: false });
  const behind = await folderOf(t, valid, valid.links.slice(0, 1));
  t.match(await behind.doctor(), { result: 'ok', found: 'epoch 2 is proved from the genesis document' });

  const forged = history({ isForged: true });
  const pruned = await folderOf(t, forged, forged.links.slice(0, 1), { isPruned: true });
  t.match(await pruned.doctor(), { result: 'fail', found: /^epoch 2 is not proved.*end at epoch 1$/ });
});

t.test('[EPO-38] the doctor compares a running node with the proved epoch, and leaves its log alone', async (t) => {
  const valid = history({ isForged: false });
  const world = history({ isForged: true });
  world.decide(world.bundle(controlFor(world.epoch, { changes: windowOf(2), by })));
  valid.end({ changes: windowOf(2), by });
  const { dir, listen, http, epochsFile, doctor } = await folderOf(t, world, world.links.slice(0, 1), {
    isPruned: true,
  });

  const node = new Program(['start', '--observe'], { cwd: dir });
  t.teardown(() => node.end());
  await eventually('the node answers', () => fetch(`http://${http.host}:${http.port}/v1/status`).catch(() => null));
  t.match(await doctor('60s'), { result: 'fail', found: /^epoch 3 is not proved/ });
  writeFileSync(epochsFile, encodeEpochsFile(valid.genesis.chainId, valid.links));
  t.match(await doctor('60s'), { result: 'fail', found: /history-fork/ }, 'the proofs of another epoch 3');
  await node.end();

  const silent = createServer((socket) => socket.destroy()).listen(listen);
  t.teardown(() => void silent.close());
  t.match(await doctor(), { result: 'fail', found: /history-fork/ }, 'a taken port is no node, so the log is read');

  const lock = await FolderLock.tryTake(join(dir, 'data'));
  t.teardown(() => (lock === 'held' ? undefined : lock.release()));
  t.match(await doctor(), { result: 'warn', remedy: /^stop the node/ }, 'a node that does not answer');
});

t.test('[EPO-11] a file that repeats a proof is malformed', async (t) => {
  const { genesis, links } = history({ isForged: false });
  const repeated = encodeEpochsFile(genesis.chainId, [links[0]!, links[0]!]);
  t.has(decodeEpochsFile(repeated, genesis), { refused: 'epochs-file-malformed' });
});

t.test('[EPO-38] no flipped bit makes a valid proof look forged', async (t) => {
  const { genesis, links } = history({ isForged: false });
  const path = join(testdir(t), 'epochs');
  const bytes = encodeEpochsFile(genesis.chainId, links.slice(0, 1));
  const results = new Set<EpochChain | null>();
  for (let at = 0; at < bytes.length; at++) {
    writeFileSync(path, bytes.with(at, bytes[at]! ^ 1));
    results.add(await readEpochs(path, genesis, quiet));
  }
  t.strictSame([...results], [null]);
});

t.test('[EPO-37] [EPO-38] a node does not go on in an epoch if the proofs show another one', async (t) => {
  const own = history({ isForged: true });
  const { genesis } = own;
  const other = history({ isForged: false });
  const proved = new EpochChain({ genesis, crypto: native });
  for (const link of other.links) must(proved.add(link));

  const options = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all' } as const;
  const { log } = await openLogStore(new MemoryDisk().open(), options);
  await log.write(new Observer({ crypto: native, genesis }, null).install(own.checkpoint()));
  await t.rejects(addEpochsFromLog(proved, log, own.epoch), { code: 'history-fork' }, 'also with a pruned log');

  const rival = new EpochWorld();
  const endOf = (world: EpochWorld, epoch: number) => ({
    next: world.documents[epoch + 1]!,
    proof: must(decodeEpochProof(sha256, world.links[epoch]!)),
    waiting: [],
  });
  rival.end({ changes: windowOf(2), by });
  t.throws(() => addEpoch(proved, endOf(rival, 0), quiet), { code: 'history-fork' });
  t.throws(() => addEpoch(proved, endOf(own, 1), quiet), /epoch-control/);
});
