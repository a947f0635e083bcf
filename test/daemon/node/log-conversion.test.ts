// [DMG-12] The conversion of a log, by the command and at a start without RocksDB, on the files of real nodes.
// Suite: long, every Node.

import { cpSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { loadNodeFiles, withCheckedLog, withNodeLog, withSignStateLocks } from '../../../cli/shared/node-files.ts';
import { convertLog } from '../../../daemon/node/log-conversion.ts';
import { type ForgePlan, forgeBlocks } from '../../../lab/bench/harness/forge.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { isWriteAhead } from '../../../storage/damage/engine-files.ts';
import { setLogAside } from '../../../storage/damage/preserve-files.ts';
import type { LogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { needsRocks } from '../../support/backends.ts';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { Program, synod } from '../../support/program.ts';

t.setTimeout(0);

const NODE = 'net/node-0';
const logOf = (net: DamageNet, ...parts: string[]) => net.path('node-0', 'data/log', ...parts);
const backendOf = (net: DamageNet) => readFileSync(logOf(net, 'BACKEND'), 'utf8').replace(/\/?\n/, '');
const snapshotOf = (net: DamageNet) => filesIn(logOf(net)).map((name) => [name, readFileSync(logOf(net, name))]);

/** The options of a process that finds no binary of RocksDB. */
function withoutRocks({ dir }: DamageNet) {
  mkdirSync(join(dir, 'no-binary'), { recursive: true });
  return { cwd: dir, env: { ROCKSDB_PREBUILD: join(dir, 'no-binary') } };
}

/** Returns the blocks and the promises of node-0. */
async function contentsOf(net: DamageNet) {
  return withNodeLog(await loadNodeFiles(net.path('node-0')), null, async ({ log, recovered }) => {
    const { blocks } = await log.readDecidedRange({ from: log.lowest, to: log.head, bytesMax: 1 << 30 });
    const { hardState, accepted } = recovered;
    const contents = { head: log.head, gaps: log.gaps, blocks, hardState, accepted };
    return JSON.stringify(contents, (_, value) => (value instanceof Uint8Array ? [...value] : (value?.data ?? value)));
  });
}

/** Returns a running network of Raft, in which node-0 has voted, and is stopped. */
async function createRaftNet(t: Test): Promise<DamageNet> {
  const net = new DamageNet(t);
  await net.found('raft', false, []);
  for (let i = 0; i < 20; i++) await net.order('node-0', `payment ${i}`);
  await net.stop('node-0');
  return net;
}

async function assertVotes(t: Test, net: DamageNet): Promise<void> {
  await net.whole(['node-0']);
  await net.stop('node-1');
  t.ok(await net.order('node-0', 'with its vote'));
  t.equal((await net.get('node-0', '/v1/blocks/1')).status, 200);
  await net.up(['node-1']);
  await net.stop('node-0');
}

t.test('a member of Raft keeps every block and promise, in both directions and at a start', needsRocks, async (t) => {
  const net = await createRaftNet(t);
  const before = await contentsOf(net);
  const converted = await synod(['node', 'convert-log', NODE], withoutRocks(net));
  t.match(converted, { code: 0, stdout: /from rocksdb to classic-level/ });
  t.equal(await contentsOf(net), before);
  t.same(readdirSync(logOf(net)).sort(), ['BACKEND', 'FORMAT', 'classic-level']);

  const refused = await synod(['node', 'convert-log', NODE, '--to', 'rocksdb'], withoutRocks(net));
  t.match(refused, { code: 1, stderr: /storage-backend-unavailable/ });
  await net.ok('node', 'convert-log', NODE, '--to', 'rocksdb');
  t.same([backendOf(net), await contentsOf(net)], ['rocksdb', before]);

  net.nodes.set('node-0', new Program(['start', NODE], withoutRocks(net)));
  await net.whole(['node-0']);
  t.same([backendOf(net), await net.damage('node-0')], ['classic-level', []]);
  await assertVotes(t, net);
});

t.test('the segments stay, and a command reads the log without RocksDB', needsRocks, async (t) => {
  const net = new DamageNet(t);
  await net.init();
  await forgeBlocks(net.path('.'), { blocks: 300, transactionBytes: 100, segmentBytes: 30_000 });
  const identify = () => filesIn(logOf(net, 'segments')).map((name) => statSync(logOf(net, 'segments', name)).mtimeMs);
  const before = await contentsOf(net);
  const segments = identify();

  const files = snapshotOf(net);
  t.match(await synod(['node', 'repair', NODE], withoutRocks(net)), { code: 0, stdout: /valid, blocks 1 to 300/ });
  t.match(await synod(['backup', NODE, '--out', 'backup', '--with-log'], withoutRocks(net)), { code: 0 });
  t.match(await synod(['backup', '--check', 'backup'], withoutRocks(net)), { code: 0 });
  t.same(snapshotOf(net), files, 'reading converts nothing');

  rmSync(
    join(
      net.dir,
      'backup/data/log/segments',
      filesIn(logOf(net, 'segments')).find((name) => name.endsWith('.segment'))!,
    ),
  );
  t.match(await synod(['backup', '--check', 'backup'], withoutRocks(net)), {
    code: 9,
    stderr: /blocks 1 to \d+ are lost/,
  });

  await net.ok('node', 'convert-log', NODE);
  t.ok(segments.length > 2);
  t.same([await contentsOf(net), identify()], [before, segments]);
  await withNodeLog(await loadNodeFiles(net.path('node-0')), null, async ({ log }) =>
    t.ok(await log.readInclusionProof(asHeight(3), asHeight(299)), 'old blocks can be proved'),
  );
});

t.test(
  '[SEG-5] a healed block survives, although its damaged segment is not written again yet',
  needsRocks,
  async (t) => {
    const net = new DamageNet(t);
    await net.init();
    const bodies: Uint8Array[] = [];
    const onBlock: ForgePlan['onBlock'] = (_, { transactions }) => void bodies.push(transactions[0]!);
    await forgeBlocks(net.path('.'), { blocks: 150, transactionBytes: 100, segmentBytes: 50_000, onBlock });

    const files = await loadNodeFiles(net.path('node-0'));
    const height = asHeight(10);
    const withLog = <Result>(use: (log: LogStore) => Promise<Result>) =>
      withCheckedLog(files, null, ({ log }) => use(log), { onDamage() {} });
    const copy = await withLog(async (log) => {
      const block = (await log.readDecided(height))!;
      return { ...block, bundles: (await log.readBundleDigests([block])).map(asHash) };
    });

    // No node has block 20, so the file cannot be written again.
    const path = logOf(net, 'segments', filesIn(logOf(net, 'segments')).find((name) => name.endsWith('.segment'))!);
    const bytes = readFileSync(path);
    for (const lost of [10, 20]) bytes[bytes.indexOf(bodies[lost - 1]!)]! ^= 0xff;
    writeFileSync(path, bytes);
    t.equal(await withLog((log) => log.fill([copy])), 'stored');

    await net.ok('node', 'convert-log', NODE);
    t.same(await withLog(async (log) => log.gaps), [{ from: 20, to: 20 }]);
  },
);

t.test('a log that would lose anything stays, and the advice leads to its repair', needsRocks, async (t) => {
  const net = await createRaftNet(t);
  harms.truncate(logOf(net, readdirSync(logOf(net)).findLast(isWriteAhead)!), 0.9);
  const files = snapshotOf(net);
  for (const command of [['node', 'convert-log'], ['start']])
    t.match(await synod([...command, NODE], withoutRocks(net)), {
      code: 1,
      stderr: /last writes are missing.*storage-conversion-failed.*synod node repair/s,
    });
  t.same(snapshotOf(net), files);

  t.match(await synod(['node', 'repair', NODE], withoutRocks(net)), { code: 1, stdout: /next: synod start/ });
  net.nodes.set('node-0', new Program(['start', NODE], withoutRocks(net)));
  await eventually('node-0 serves its blocks', async () => (await net.get('node-0', '/v1/blocks/20')).status === 200);
  t.match(await net.status('node-0'), { node: { observer: true } }, '[DMG-7] without its promises, it does not vote');
});

t.test('a start finishes a conversion that was interrupted during the switch', needsRocks, async (t) => {
  const net = await createRaftNet(t);
  const data = net.path('node-0', 'data');
  const outside = ['sign-state', 'last-write'];
  for (const hasMovedIn of [false, true]) {
    await net.ok('node', 'convert-log', NODE, '--to', 'rocksdb');
    const old = join(net.dir, `old-${hasMovedIn}`);
    cpSync(data, old, { recursive: true });
    const aside = await setLogAside(join(old, 'log'));

    await net.ok('node', 'convert-log', NODE);
    for (const name of outside) writeFileSync(join(data, name), readFileSync(join(old, name)));
    renameSync(aside, aside.replace(old, data));
    rmSync(logOf(net, 'BACKEND'));
    if (!hasMovedIn) rmSync(logOf(net, 'classic-level'), { recursive: true });

    t.match(await net.synod('node', 'convert-log', NODE), { code: 1, stderr: /storage-damaged/ });
    net.start('node-0');
    await assertVotes(t, net);
  }
});

t.test('the copy of a killed conversion goes at the next try, and at the next start', needsRocks, async (t) => {
  const net = new DamageNet(t);
  await net.init();
  await forgeBlocks(net.path('.'), { blocks: 10, transactionBytes: 100 });
  const abandonCopy = () => mkdirSync(logOf(net, '.synod-copy-killed/log'), { recursive: true });
  const listCopies = () => readdirSync(logOf(net)).filter((name) => name.startsWith('.synod-copy-'));

  abandonCopy();
  const files = await loadNodeFiles(net.path('node-0'));
  const withoutRoom = { ...files, config: { ...files.config, diskReserveMiB: 2 ** 40 } };
  await t.rejects(convertLog(withoutRoom, [], 'classic-level'), { code: 'storage-no-room' });
  t.same(listCopies(), [], 'before the room is measured');

  abandonCopy();
  net.start('node-0');
  await eventually('node-0 answers', () => net.status('node-0'));
  t.same(listCopies(), []);
});

t.test('nothing is converted while a process uses the log', needsRocks, async (t) => {
  const net = new DamageNet(t);
  await net.init();
  t.match(await net.synod('node', 'convert-log', NODE), { stderr: /\[no-log\]/ });
  const { keys } = await loadNodeFiles(net.path('node-0'));
  t.match(await withSignStateLocks(keys, () => net.synod('node', 'convert-log', NODE)), { stderr: /\[guard-locked\]/ });

  const kv = await openStore(logOf(net));
  for (const command of [['node', 'convert-log'], ['start']])
    t.match(await synod([...command, NODE], withoutRocks(net)), { code: 1, stderr: /\[storage-locked\]/ });
  await kv.close();
  t.match(await net.synod('node', 'convert-log', NODE), { code: 0, stdout: /from rocksdb to classic-level/ });
});
