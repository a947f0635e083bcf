// Skipped transactions in an application's real process, and how a node finds the transaction at which that fails.
// Suite: long.

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { type OrderedBlock, transactionHash } from '../../apps/ledger/index.ts';
import { transactionHashHex } from '../../hosting/contract/skips.ts';
import { FailingBlock } from '../../hosting/execution/culprit.ts';
import { ChildHost } from '../../hosting/process/host.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Appends its transactions to a file, but not those of block 1. Its first option says how it differs. */
const source = `
import fs from 'node:fs';
export default class {
  open(chain) {
    this.chain = chain;
    this.file = (chain.options[1] ?? chain.directory) + '/state';
    return { height: fs.existsSync(this.file) ? Number(fs.readFileSync(this.file, 'utf8')[0]) : 0, hash: chain.chainId };
  }
  execute({ height, hash, transactions, skipped = [] }) {
    const [kind] = this.chain.options;
    const texts = transactions.map((each) => String(Buffer.from(each)));
    if (kind === 'broken' && height === 2) throw new Error('while executing ' + 'a'.repeat(64) + ': no database');
    for (const [position, text] of texts.entries()) {
      if (kind === 'names') this.chain.executing(text === 'seal' ? Buffer.from('deferred') : position);
      if (text === 'hang') for (fs.writeSync(1, 'hangs'); ; );
      if (text === 'seal') throw new Error('the seal fails');
    }
    if (height > 1) fs.writeFileSync(this.file, [height, ...texts].join());
    if (texts.includes('die')) process.kill(process.pid, 'SIGKILL');
    return { height, hash, results: texts.map((text) => (text === 'no' ? { refused: 'no' + skipped.length } : 'applied')) };
  }
}`;
const chainId = new Uint8Array(32);
const options = { chain: { chainId, name: 'test' }, output: () => {}, callMsMax: 600_000 };
const hashOf = (text: string) => transactionHashHex(Buffer.from(text));
const blockOf = (height: number, texts: readonly string[]): OrderedBlock => ({
  ...{ height, hash: chainId, time: 0, version: 1, settings: '{}' },
  transactions: texts.map((text) => Buffer.from(text)),
  submitters: texts.map(() => chainId),
});
function hostOf(t: Test, kind: string, isOutside = false) {
  const dir = testdir(t, { 'app.mjs': source, state: '1', app: {} });
  const host = new ChildHost(join(dir, 'app.mjs'), join(dir, 'app'), isOutside ? [kind, dir] : [kind]);
  return { host, folder: join(dir, 'app') };
}

t.test('APP-48: an application gets no copy of a skipped transaction, and each copy has a result', async (t) => {
  const { host, folder } = hostOf(t, 'plain');
  const app = await host.start('state', options);
  t.teardown(() => app.kill());
  await app.execute(blockOf(1, []));
  const skipped = [transactionHash(Buffer.from('die'))];
  const { results } = await app.execute({ ...blockOf(2, ['die', 'a', 'die', 'no', 'die']), skipped });
  const skip = { refused: 'skipped' };
  t.same(results, [skip, 'applied', skip, { refused: 'no1' }, skip]);
  t.equal(readFileSync(join(folder, 'state'), 'utf8'), '2,a,no');
});

t.test('a watched block names the last transaction, however the process ends', async (t) => {
  const many = Array.from({ length: 5_000 }, (_, index) => `${index}`);
  for (const [kind, texts, wanted] of [
    ['names', [...many, 'die'], hashOf('die')],
    ['names', ['a', 'hang', 'b'], hashOf('hang')],
    ['names', ['a', 'seal'], hashOf('deferred')],
    ['broken', ['a'], undefined],
  ] as const) {
    const output = (text: string) => text.includes('hangs') && void app.kill();
    const app = await hostOf(t, kind).host.start('state', { ...options, output });
    await app.execute(blockOf(1, []));
    await t.rejects(app.executeCompact(blockOf(2, texts), undefined, { isWatched: true }));
    const { height, executing } = await app.ended;
    t.strictSame({ height, executing }, { height: 2, executing: wanted }, `${kind} ${texts.at(-1)}`);
  }
});

t.test('only the second failure is reported, and only silence starts a search', async (t) => {
  for (const executing of [undefined, null, 'ab']) {
    const failing = new FailingBlock(2, 0);
    t.equal(failing.report, undefined);
    t.same(
      [failing.recordRepeatedFailure({ executing }), failing.recordRepeatedFailure({ executing })],
      [executing === undefined, false],
    );
    t.strictSame(failing.report, { height: 2, transaction: executing ?? undefined });
  }
});

t.test('a search names only a transaction that makes the block fail, and leaves the state alone', async (t) => {
  const search = async ({ host, folder }: ReturnType<typeof hostOf>, texts: string[]) => {
    const failing = new FailingBlock(2, 0);
    failing.recordRepeatedFailure({ executing: undefined });
    const blockAt = async (height: number) => blockOf(height, height === 2 ? texts : []);
    await failing.bisectForCulprit({ host, options, blockAt, isCancelled: () => false });
    t.same(readdirSync(folder), []);
    return failing.report?.transaction;
  };
  t.equal(await search(hostOf(t, 'plain'), ['a', 'b', 'die', 'c', 'seal']), hashOf('die'), 'it dies after its write');
  t.equal(await search(hostOf(t, 'plain'), ['a']), undefined, 'the copy does not fail');
  t.equal(await search(hostOf(t, 'broken'), ['a']), undefined, 'the empty block fails');
  await t.rejects(search(hostOf(t, 'plain', true), ['die']), /outside its directory/);
});
