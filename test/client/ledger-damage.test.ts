// Damage to a ledger's file, and outcomes from sources that lie. SYNOD_FLIPS sets the number of random flips.
// Suite: long, every Node.

import assert from 'node:assert/strict';
import { hash as sha } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import t from 'tap';
import { type Answer, Ledger, openSqlite } from '../../apps/ledger/index.ts';
import { encodeIndexEntry, TransactionIndex } from '../../apps/ledger/transaction-index.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { OWN_PATHS } from '../../client/app-forms.ts';
import type { Signed } from '../../client/index.ts';
import { fateQuestion, readTransaction } from '../../client/ledger/fate.ts';
import { encodeLogHead, outcomeLeafHash, parseLogHead } from '../../client/ledger/outcome-log.ts';
import { NOT_NOW } from '../../hosting/contract/values.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const root = testdir(t);
const chainId = new Uint8Array(32);
const NONE = new Uint8Array();
const DAMAGED = { code: 'state-damaged' };
const BLOCKS = 5;
const PER_BLOCK = 40;
const SIZE = BLOCKS * PER_BLOCK;
const upTo = (count: number) => [...Array(count).keys()];
const payment = (serial: number) => Buffer.from(`${serial}`);

/** A transaction is its serial. This ledger swallows every error, as a careless author might. */
class Careless extends Ledger<number> {
  readonly file = join(mkdtempSync(join(root, 'state-')), 'state.sqlite');

  static from(bytes: Uint8Array = NONE, damage?: string): Careless {
    const ledger = new Careless();
    writeFileSync(ledger.file, bytes);
    if (damage !== undefined) openSqlite(ledger.file).exec(damage);
    const node = { submit: async () => 0, tick: async () => 0 };
    ledger.open({ chainId, name: 'test', directory: join(ledger.file, '..'), node });
    return ledger;
  }

  override read(bytes: Uint8Array) {
    return { signer: 'user', id: `${Buffer.from(bytes)}`, start: 0, expires: 1, body: {} };
  }

  apply({ id }: Signed) {
    const serial = Number(id);
    try {
      for (const key of [`a/${serial % SIZE}`, `b/${serial}`]) this.state.set(key, (this.state.get(key) ?? 0) + serial);
    } catch {}
    return { value: serial };
  }

  block(height: number, time = 0) {
    const transactions = upTo(PER_BLOCK).map((at) => payment((height - 1) * PER_BLOCK + at));
    return this.execute({ height, hash: chainId, time, version: 1, settings: '{}', transactions, submitters: [] }).hash;
  }

  ask = async (path: string, text: string | number) => this.query(path, Buffer.from(`${text}`));
  outcome = async (serial: number) => this.query(OWN_PATHS.outcome, sha('sha256', payment(serial), 'buffer'));
  fate = (serial: number) =>
    this.query(OWN_PATHS.fate, fateQuestion(readTransaction(payment(serial), chainId, this.read)));
  batch = async (end: number) => Buffer.from(((await this.ask(OWN_PATHS.batch, end)) as Answer).value!);
  copy = async () => this.snapshots.chunk(await this.snapshots.take(), 0);

  /** Returns the outcomes that are lacking after a whole pass. */
  async scrub() {
    for (let cursor: string | null = ''; cursor !== null;) cursor = await this.healing.scrub(cursor);
    return this.healing.fill(NONE, 0);
  }
}

const source = Careless.from();
for (let height = 1; height < BLOCKS; height++) source.block(height);
// The earlier blocks go into the tables, and the last one stays in the journal.
await source.copy();
source.block(BLOCKS);
openSqlite(source.file).exec('VACUUM; PRAGMA wal_checkpoint(TRUNCATE)');
const sound = readFileSync(source.file);

async function restored(origin = source): Promise<Careless> {
  const ledger = Careless.from();
  const snapshot = await origin.snapshots.take();
  async function* chunks() {
    yield await origin.snapshots.chunk(snapshot, 0);
  }
  await ledger.snapshots.restore(snapshot, chunks());
  return ledger;
}

t.test('[HEAL-1] no flipped bit changes an answer or a hash, and a scrub finds what a read finds', async (t) => {
  const uses: ((ledger: Careless) => unknown)[] = [
    ...upTo(SIZE / 8).map((at) => (ledger: Careless) => ledger.outcome(8 * at)),
    ...upTo(BLOCKS).map((at) => (ledger: Careless) => ledger.ask(OWN_PATHS.results, at + 1)),
    ...upTo(BLOCKS).map((at) => (ledger: Careless) => ledger.fate(at * PER_BLOCK)),
    (ledger) => ledger.block(BLOCKS + 1),
    (ledger) => ledger.copy(),
    (ledger) => ledger.ask(OWN_PATHS.list, '{"limit":1000}'),
  ];
  const expected: unknown[] = [];
  const reference = Careless.from(sound);
  t.equal(await reference.scrub(), null);
  for (const use of uses) expected.push(await use(reference));
  const isDamage = (error: unknown) => Object(error).code === DAMAGED.code || Promise.reject(error);
  const readFinds = async (bytes: Uint8Array) => {
    const ledger = Careless.from(bytes);
    for (const [index, use] of uses.entries()) {
      const answer = await use(ledger);
      if (answer === NOT_NOW) return true;
      assert.ok(isDeepStrictEqual(answer, expected[index]), String(use));
    }
    return false;
  };
  const scrubFinds = async (bytes: Uint8Array) => (await Careless.from(bytes).scrub()) !== null;
  const random = seededRandom('flips');
  const filled = upTo(sound.length).filter((at) => sound[at] !== 0);
  const count = Number(process.env.SYNOD_FLIPS ?? 60);
  let found = 0;
  for (let round = 0; round < count; round++) {
    // Every third flip hits the header of one of SQLite's pages. A read may be the first to meet that damage.
    const isHeader = round % 3 === 0;
    const at = isHeader ? 8_192 * random(sound.length / 8_192) + random(24) : filled[random(filled.length)]!;
    const bytes = Uint8Array.from(sound).with(at, sound[at]! ^ (1 << random(8)));
    const byRead = await readFinds(bytes).catch(isDamage);
    const byScrub = await scrubFinds(bytes).catch(isDamage);
    assert.ok(byScrub || !byRead || isHeader, `byte ${at}`);
    found += Number(byScrub);
  }
  t.ok(found > count / 2, `${found} of ${count} flips hit data`);
});

t.test('[HEAL-1] a lost row, a changed format and a lost file are damage', async (t) => {
  const tables = ['head', 'journal', 'new_positions', 'results', 'pages'];
  const lost = tables.flatMap((name) =>
    ['min', 'max'].map((end) => `DELETE FROM ${name} WHERE id = (SELECT ${end}(id) FROM ${name})`),
  );
  for (const damage of [...lost, 'PRAGMA user_version = 2', "UPDATE items SET value = '1' WHERE key = 'sb/99'"])
    await t.rejects(async () => Careless.from(sound, damage).scrub(), DAMAGED, damage);
  await t.rejects(Careless.from(sound, "UPDATE items SET value = '98' WHERE key = 'sb/99'").copy(), DAMAGED);
  const running = Careless.from(sound);
  await running.scrub();
  rmSync(running.file);
  await t.rejects(running.scrub(), DAMAGED);

  const database = openSqlite(':memory:');
  const index = new TransactionIndex(database);
  const name = sha('sha256', 'paid');
  index.add(1, Array<string>(1 << 17).fill(encodeIndexEntry(name, true, 1, 0, 0)), 0);
  database.exec("UPDATE places SET text = ''");
  t.throws(() => index.find(name), DAMAGED, 'the index does not call a transaction unknown');
});

t.test('two ledgers with other damaged outcomes go on, and repair each other', async (t) => {
  const one = Careless.from(sound, "UPDATE outcomes SET text = replace(text, 'user', 'uses') WHERE id IN (0, 72, 80)");
  const other = Careless.from(sound, 'DELETE FROM outcomes WHERE id IN (40, 192)');
  t.same([await one.outcome(75), await one.fate(75)], [NOT_NOW, NOT_NOW]);
  t.same(await one.outcome(199), await source.outcome(199));
  t.same(await one.scrub(), { end: 112, isDamaged: true });
  for (const [ledger, peer] of [
    [one, other],
    [other, one],
  ] as const) {
    for (let lack = await ledger.scrub(), left = 3; lack !== null && left > 0; left--)
      lack = await ledger.healing.fill(await peer.batch(lack.end), 0);
    t.equal(await ledger.scrub(), null);
    t.same(await ledger.ask(OWN_PATHS.outcomes, 0), await source.ask(OWN_PATHS.outcomes, 0));
  }
});

t.test('a restored ledger takes only true outcomes, however a liar cuts them', async (t) => {
  const ledger = await restored();
  const fill = (...lines: string[]) => ledger.healing.fill(Buffer.from(`0\n\n${lines.join('\n')}`), 0);
  t.same(
    [await ledger.outcome(7), await ledger.fate(7), await ledger.ask(OWN_PATHS.outcomes, 7)],
    Array(3).fill(NOT_NOW),
  );
  t.same(await ledger.fate(SIZE), await source.fate(SIZE), 'an open fate needs no old outcome');
  const [head = '', ...lines] = String(await source.batch(0))
    .split('\n\n')[1]!
    .split('\n');
  const later = parseLogHead(head);
  later.append(outcomeLeafHash(lines[0]!));
  const lies = [
    [head, ...lines.toReversed()],
    [head, ...lines.slice(1)],
    [head, ...lines.map((line) => line.replace('"value"', '"refused"'))],
    [head.replace(/"[0-9a-f]{8}/, '"00000000'), ...lines],
    ['[3]', ...lines],
    ['{'],
  ];
  for (const lie of lies) t.same(await fill(...lie), { end: SIZE, isDamaged: false });
  t.has(await fill(encodeLogHead(later.state()), ...lines.slice(1)), { end: later.size });
  t.equal(await ledger.healing.fill(await source.batch(later.size), 0), null);
  for (const serial of upTo(SIZE))
    assert.deepEqual(
      [await ledger.outcome(serial), await ledger.fate(serial)],
      Array(2).fill(await source.outcome(serial)),
    );
  t.equal(await ledger.scrub(), null);
});

t.test('a ledger fills in no more than its retention wants', async (t) => {
  const ledger = await restored();
  t.equal(await ledger.healing.fill(await source.batch(0), 4), null);
  t.same(await ledger.outcome(3 * PER_BLOCK), await source.outcome(3 * PER_BLOCK));
  t.same(await ledger.outcome(2 * PER_BLOCK), { refused: 'unknown' });
});

t.test('[FINAL-1] the fate of a dropped id is not pruned while its outcome may still arrive', async (t) => {
  const aged = Careless.from(sound);
  for (let days = 1; days <= 8; days++) aged.block(BLOCKS + days, 2 * days * 86_400_000);
  const ledger = await restored(aged);
  t.equal(await ledger.fate(7), NOT_NOW);

  await ledger.healing.fill(await aged.batch(0), 0);
  t.same(await ledger.fate(7), await aged.outcome(7));
});
