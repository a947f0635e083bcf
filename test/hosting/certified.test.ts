// The code that a node runs, and the states that it remembers outside the state's folder.

import { mkdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { StateAtHeight } from '../../client/app-forms.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import {
  CERTIFIED_FILE,
  findSigningRecordProblem,
  HighWaterMarks,
  readCertifiedState,
  WITNESS_FILE,
} from '../../hosting/execution/certified.ts';
import { HeightCache } from '../../hosting/execution/height-cache.ts';
import { AppPauses, codePauseReason } from '../../hosting/execution/pauses.ts';
import {
  maybeAdoptPendingSnapshot,
  pendingSnapshotFolder,
  writeSavedState,
} from '../../hosting/execution/saved-state.ts';
import { streamChunks } from '../../hosting/execution/snapshots.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { testdir } from '../support/testdir.ts';

const at = (height: number) => ({ height, epoch: 0, blockHash: 'b'.repeat(64), hash: 'a'.repeat(64) });
const open = (dataDir: string, ...starts: number[]) =>
  new HighWaterMarks(dataDir, { documents: [0, ...starts].map((height) => ({ start: { height } })) } as never);
const heights = ({ all }: HighWaterMarks) => all.map(({ height }) => height);
const certify = (marks: HighWaterMarks, height: number, epoch = 0) =>
  marks.tryApply({ type: 'certified', state: { ...at(height), epoch, statements: [] } });

/** Resolves to true when the statement may leave. */
async function sign(marks: HighWaterMarks, height: number): Promise<boolean> {
  const app = { height: 99, states: { get: at }, noted: 0, floor: 0 };
  const isSigned = marks.tryApply({ type: 'sign', state: at(height), key: 'key', app });
  await marks.flush();
  return isSigned;
}

t.test('APP-33: the marks are kept, until a recovery drops their blocks', async (t) => {
  const dataDir = testdir(t);
  const highWaterMarks = open(dataDir);
  for (const height of [5, 3]) certify(highWaterMarks, height);
  void sign(highWaterMarks, 9);
  await sign(highWaterMarks, 4);
  t.same(
    [heights(open(dataDir)), readCertifiedState(dataDir)?.height],
    [[5, 9], 5],
    'a lower state waits for the write too',
  );
  t.same([highWaterMarks.floor, open(dataDir).floor], [0, 9]);
  t.same([heights(open(dataDir, 9)), heights(open(dataDir, 8)), open(dataDir, 4).floor], [[5, 9], [5], 0]);
});

t.test("a backup's snapshot is not restored if a recovery has dropped its block", async (t) => {
  const dataDir = testdir(t);
  const state = { ...at(9), statements: [], chunks: 0 };
  await writeSavedState(pendingSnapshotFolder(dataDir), state, streamChunks(state, null as never));
  const host = { start: () => Promise.reject(new Error('the restore begins')) };
  const adoptAfter = (height: number) =>
    maybeAdoptPendingSnapshot(host as never, {} as never, dataDir, { documents: [{}, { start: { height } }] } as never);
  await t.rejects(adoptAfter(9), /the restore begins/);
  t.equal(await adoptAfter(8), null);
  const asHigh = { start: async () => ({ position: { height: 9 }, close: async () => null }) };
  const adopted = await maybeAdoptPendingSnapshot(asHigh as never, {} as never, dataDir, { documents: [{}] } as never);
  t.equal(adopted, null, 'nor if the state is as high');
});

t.test('APP-33: a write that has failed is repeated', async (t) => {
  const dataDir = testdir(t);
  const highWaterMarks = open(dataDir);
  const obstacle = join(dataDir, `${CERTIFIED_FILE}.partial`);
  mkdirSync(obstacle);
  for (const height of [2, 2]) await t.rejects(sign(highWaterMarks, height));
  rmdirSync(obstacle);
  await sign(highWaterMarks, 2);
  t.same(heights(open(dataDir)), [2]);
});

t.test('SIGN-4: every flipped bit and every truncation is detected', async (t) => {
  const dataDir = testdir(t);
  await sign(open(dataDir), 5);
  const sound = readFileSync(join(dataDir, CERTIFIED_FILE));
  const passes = (bytes: Uint8Array) => {
    rmSync(join(dataDir, CERTIFIED_FILE));
    writeFileSync(join(dataDir, CERTIFIED_FILE), bytes);
    return findSigningRecordProblem(dataDir) === undefined;
  };
  const damaged = [...sound.entries()].flatMap(([index, byte]) => [
    sound.subarray(0, index),
    ...Array.from({ length: 8 }, (_, bit) => sound.with(index, byte ^ (1 << bit))),
  ]);
  t.same([damaged.filter(passes), passes(sound)], [[], true]);
});

const harms: Record<string, (path: string, older: Buffer) => void> = {
  checksum: (path) => writeFileSync(path, readFileSync(path, 'utf8').replace('"height":7', '"height":6')),
  missing: (path) => rmSync(path),
  'not as it was written': (path, older) => writeFileSync(path, older),
};

async function harmed(dataDir: string, problem: string): Promise<HighWaterMarks> {
  const marks = open(dataDir);
  await sign(marks, 5);
  const older = readFileSync(join(dataDir, CERTIFIED_FILE));
  await sign(marks, 7);
  harms[problem]!(join(dataDir, CERTIFIED_FILE), older);
  return marks;
}

for (const problem of Object.keys(harms))
  t.test(`SIGN-4: a running node heals its record: ${problem}`, async (t) => {
    const dataDir = testdir(t);
    const marks = await harmed(dataDir, problem);
    const damage = new DamageRecord(dataDir);
    const found = t.capture(damage, 'recordDamage', damage.recordDamage);
    await marks.checkAndRepairFile(damage, 'key');
    t.same([heights(open(dataDir)), damage.has('signed-states')], [[5, 7], false]);
    await Promise.all([
      sign(marks, 8),
      marks.checkAndRepairFile(damage, 'key'),
      sign(marks, 9),
      marks.checkAndRepairFile(damage, 'key'),
    ]);
    t.same(found.args(), [['signed-states', `${CERTIFIED_FILE}: ${problem}`]], 'a write is no damage');
    rmSync(join(dataDir, WITNESS_FILE));
    await marks.checkAndRepairFile(damage, 'key');
    rmSync(join(dataDir, CERTIFIED_FILE));
    t.match(findSigningRecordProblem(dataDir), /missing/, 'the witness is written again');
  });

for (const problem of ['checksum', 'missing'])
  t.test(`SIGN-4: a record that is lost at the start is not begun anew: ${problem}`, async (t) => {
    const dataDir = testdir(t);
    await harmed(dataDir, problem);
    const marks = open(dataDir);
    await marks.checkAndRepairFile(new DamageRecord(dataDir), 'key');
    certify(marks, 8);
    t.same([await sign(marks, 9), new DamageRecord(dataDir).has('signed-states')], [false, true]);
    t.equal(findSigningRecordProblem(dataDir), `${CERTIFIED_FILE}: ${problem}`);
  });

/** A node that has signed height 5 before its start, on a chain that names no application. */
async function node(dataDir: string) {
  await sign(open(dataDir), 5);
  const documents: object[] = [{ epoch: 0, start: { height: 0 } }];
  const highWaterMarks = new HighWaterMarks(dataDir, { documents } as never);
  const executor = { height: 0, states: new HeightCache<StateAtHeight>(99) };
  const notes = new Map<string, Uint8Array>();
  const pauses = new AppPauses({
    host: { readNote: async (name: string) => notes.get(name) ?? null, writeNote: notes.set.bind(notes) },
    epochs: {
      documents,
      get last() {
        return documents.at(-1);
      },
    },
    highWaterMarks,
    executor: () => executor,
  } as never);
  const opened = () => pauses.onAppOpened({ code: { name: 'app', versions: [1, 2], hash: 'code' } });
  await opened();
  const mayExecute = (height: number) =>
    pauses.tryPrepareToExecute({ header: { height, epoch: 0 }, bundles: [] } as never);
  const run = async (to: number, hash = at(0).hash) => {
    while (executor.height < to && (await mayExecute(executor.height + 1)))
      executor.states.set(++executor.height, { ...at(executor.height), time: 0, hash });
    return executor.height;
  };
  const signable = () =>
    [4, 5, 6, 7].filter((height) =>
      highWaterMarks.tryApply({
        type: 'sign',
        state: { ...at(height), ...executor.states.get(height), epoch: documents.length - 1 },
        key: 'key',
        app: pauses.execution,
      }),
    );
  const patch = (from: number) =>
    documents.push({
      epoch: documents.length,
      start: { height: 9 },
      app: { name: 'app', version: 2, code: 'code', settings: '{}', from },
    });
  return { highWaterMarks, pauses, opened, mayExecute, run, signable, patch };
}

t.test('APP-33: a replay signs nothing until it has reached the signed state, and stops at another one', async (t) => {
  const same = await node(testdir(t));
  t.same([await same.run(4), same.signable()], [4, []]);
  t.notOk(await same.mayExecute(6), 'no block overtakes the comparison');
  t.same([await same.run(7), same.signable(), same.pauses.pauseReason], [7, [5, 6, 7], undefined]);
  const changed = await node(testdir(t));
  t.same([await changed.run(7, 'other'), changed.signable(), changed.pauses.pauseReason], [5, [], 'contradicts']);
});

t.test('APP-33: a state passes a contradicted mark only when no crash can bring the mark back', async (t) => {
  const { run, highWaterMarks } = await node(testdir(t));
  certify(highWaterMarks, 9);
  t.equal(await run(7, 'other'), 5);
  await highWaterMarks.flush();
  t.equal(await run(7, 'other'), 7);
});

t.test('APP-32: a patch ends a state that has run beyond it, and is refused below a certified one', async (t) => {
  const results = [];
  for (const from of [5, 7, 8]) {
    const { run, patch, opened, pauses, signable, highWaterMarks } = await node(testdir(t));
    certify(highWaterMarks, 5);
    await run(7);
    patch(from);
    await opened();
    results.push([await run(9), pauses.pauseReason, signable().length]);
  }
  t.same(results, [
    [7, 'patch', 0],
    [7, 'overtaken', 0],
    [9, undefined, 3],
  ]);
  const { run, patch, pauses, highWaterMarks } = await node(testdir(t));
  await run(7);
  certify(highWaterMarks, 5);
  patch(5);
  certify(highWaterMarks, 9, 1);
  t.equal(pauses.pauseReason, 'overtaken', 'the others have followed');
});

t.test('the hash covers imported files and the versions of packages, but not the path or synod', async (t) => {
  const files = {
    'main.js': `import { fee } from './lib/fee.js'; import 'synod/ledger'; // import('./gone.js')`,
    lib: {
      'fee.js': `export * from "../main.js"; import pad from '@some/pad/left'; await import('./rate.cjs');`,
      'rate.cjs': '1',
    },
    'notes.txt': '',
    node_modules: {
      '@some': { pad: { 'package.json': '{"version":"1"}' } },
      synod: { 'package.json': '{"version":"1"}' },
    },
  };
  const directory = testdir(t, { one: files, other: structuredClone(files) });
  const hashOf = (name: string) => codeHashOf(join(directory, name, 'main.js'));
  t.equal(hashOf('one'), hashOf('other'));
  const counts = (file: string) => {
    const before = hashOf('one');
    writeFileSync(join(directory, 'one', file), '{"version":"2"}');
    return hashOf('one') !== before;
  };
  const edited = [
    'lib/rate.cjs',
    'node_modules/@some/pad/package.json',
    'node_modules/synod/package.json',
    'notes.txt',
  ];
  t.same(edited.map(counts), [true, true, false, false]);
});

t.test("APP-31: the named code runs, or the block's own, or the same application with a higher version", async (t) => {
  const named = (version: number, from: number) => ({
    app: { name: 'app', version, code: `v${version}`, settings: '{}', from },
  });
  const at = (name: string, versions: number[], hash: string) =>
    [9, 10].map((height) => codePauseReason({ name, versions, hash }, [named(1, 1), named(2, 10)] as never, height));
  t.same(at('app', [1], 'v1'), [undefined, 'version']);
  t.same(at('app', [2], 'v2'), ['version', undefined]);
  t.same(at('app', [1, 2], 'edited'), ['code', 'code']);
  t.same(at('app', [1, 2, 3], 'new'), [undefined, undefined]);
  t.same(at('other', [1, 2, 3], 'new'), ['code', 'code']);
});
