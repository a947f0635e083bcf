// The sign-state file: its layouts, its longest content, torn or damaged slots, and its lock.
// Suite: long, every Node, no build.

import { readFile, stat, writeFile } from 'node:fs/promises';
import { inspect } from 'node:util';
import { crc32 } from 'node:zlib';
import t from 'tap';
import { type Bytes, concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import { checkpointsMax, heightsMax } from '../../../keys/guard/marks.ts';
import type { PledgePayload } from '../../../keys/guard/rules.ts';
import {
  contentBytesMax,
  decodeSignState,
  encodeSignState,
  fitsInSlot,
  lockBytesMax,
} from '../../../keys/guard/sign-state.ts';
import { decodeSlotFile, encodeSlot, FILE_BYTES, SLOT_BYTES, slotOffsetOf } from '../../../keys/guard/slots.ts';
import { asView } from '../../../protocol/base/types.ts';
import { guardInMemory, mark, stateWith, used } from '../../support/guard-bench.ts';
import {
  A,
  B,
  checkpoint,
  commit,
  freshGuard,
  guardChild,
  newPath,
  newView,
  none,
  optionsFor,
  prepare,
  promise,
  promiseAndSign,
  Script,
  seed,
  url,
  viewChange,
} from '../../support/guard-kit.ts';

t.setTimeout(0);

const SECTOR = 512;

/** Writes a generation, by default of three sectors. If `only` is given, no other sector reaches the disk. */
function write(
  file: Buffer,
  number: number,
  { only, bytes = 1_200, fill = 7 }: { only?: number; bytes?: number; fill?: number } = {},
): Buffer {
  const slot = encodeSlot({ number, content: new Uint8Array(bytes).fill(fill) });
  const from = (only ?? 0) * SECTOR;
  file.set(only === undefined ? slot : slot.subarray(from, from + SECTOR), slotOffsetOf(number) + from);
  return file;
}

const fileOf = (...numbers: number[]) =>
  numbers.reduce<Buffer>((file, number) => write(file, number), Buffer.alloc(FILE_BYTES));
const newest = (file: Bytes) => decodeSlotFile(file)?.number ?? 'damaged';

t.test('GRD-15: a missing or damaged file is not replaced and not guessed at', async (t) => {
  const path = newPath();
  await t.rejects(openGuard(optionsFor(path)), { name: 'GuardError', code: 'guard-missing' });
  const guard = await freshGuard(path);
  t.equal((await stat(path)).mode & 0o777, 0o600);
  t.equal((await stat(path)).size, FILE_BYTES);
  await promise(guard, prepare(0, 1, A));
  await t.rejects(openGuard(optionsFor(path)), { code: 'guard-locked' }, 'also inside one process');
  await guard.close();
  const again = await openGuard(optionsFor(path, { create: true }));
  await t.rejects(promise(again, prepare(0, 1, B)), { code: 'guard-conflict' }, 'create keeps what is there');
  await again.close();

  const image = await readFile(path);
  const damaged: [string, Bytes][] = [
    ['empty', none],
    ['short', image.subarray(0, FILE_BYTES - 1)],
    ['long', Buffer.concat([image, Buffer.alloc(1)])],
    ['zeros', Buffer.alloc(FILE_BYTES)],
    ['one slot gone', Buffer.concat([image.subarray(0, SLOT_BYTES), Buffer.alloc(SLOT_BYTES)])],
    ['the other gone', Buffer.concat([Buffer.alloc(SLOT_BYTES), image.subarray(SLOT_BYTES)])],
    ['slots exchanged', Buffer.concat([image.subarray(SLOT_BYTES), image.subarray(0, SLOT_BYTES)])],
  ];
  for (const [what, bytes] of damaged) {
    const bad = newPath();
    await writeFile(bad, bytes);
    for (const create of [false, true]) {
      await t.rejects(openGuard(optionsFor(bad, { create })), { code: 'guard-damaged' }, what);
    }
    t.ok(equalBytes(await readFile(bad), bytes), 'evidence is left as it is');
  }
});

t.test(
  'GRD-15: the older slot counts only if the next write was torn, never if the disk lost that write',
  async (t) => {
    const fileOf = (...generations: { number: number; content: Bytes }[]): Buffer => {
      const file = Buffer.alloc(FILE_BYTES);
      for (const generation of generations) file.set(encodeSlot(generation), slotOffsetOf(generation.number));
      return file;
    };
    const content = (length: number, byte: number) => new Uint8Array(length).fill(byte);
    const older = { number: 8, content: content(2600, 8) };
    const old = { number: 9, content: content(1700, 9) };
    const fresh = { number: 10, content: content(3300, 10) };
    const read = (file: Bytes) => decodeSlotFile(file)?.number;

    t.equal(read(fileOf(old, older)), 9);
    t.equal(read(fileOf(old, fresh)), 10);
    t.equal(read(fileOf({ number: 1, content: none })), 1, 'as it was made');
    t.equal(read(fileOf(old)), undefined, 'a slot that was never written beside one of a later generation');
    t.equal(read(fileOf({ number: 7, content: none }, fresh)), undefined, 'a generation is missing');
    const stale = fileOf(old, { number: 6, content: content(2600, 6) });
    stale.set(encodeSlot(older).subarray(0, 512), slotOffsetOf(8));
    t.equal(read(stale), undefined, 'a cut-off write that is older than the newest');

    // Every way in which a disk can cut off the write: each sector old or new, in any order.
    const before = fileOf(older, old);
    const written = encodeSlot(fresh);
    const sectors = written.length / 512;
    for (let subset = 0; subset < 2 ** sectors; subset++) {
      const torn = Buffer.from(before);
      for (let i = 0; i < sectors; i++) {
        if (subset & (2 ** i)) torn.set(written.subarray(512 * i, 512 * (i + 1)), slotOffsetOf(10) + 512 * i);
      }
      const got = decodeSlotFile(torn);
      const expected = subset === 2 ** sectors - 1 ? fresh : old;
      if (got?.number !== expected.number || !equalBytes(got.content, expected.content)) t.fail(`sectors ${subset}`);
    }
    t.pass(`${2 ** sectors} torn writes`);
    // A torn generation is written again and torn again, so its sectors have one number but two contents.
    const first = encodeSlot({ number: 10, content: content(3300, 1) });
    for (let i = 1; i < sectors; i++) {
      const torn = fileOf(old);
      torn.set(first, slotOffsetOf(10));
      torn.set(written.subarray(0, 512 * i), slotOffsetOf(10));
      t.equal(read(torn), 9);
    }

    // After any bit flip, a read gives the newest content or nothing, never the previous content.
    const valid = fileOf(old, fresh);
    for (let at = 0; at < FILE_BYTES; at += at % SLOT_BYTES < written.length ? 3 : 997) {
      const rotten = Buffer.from(valid);
      rotten.writeUInt8(rotten.readUInt8(at) ^ (1 << (at % 8)), at);
      const got = decodeSlotFile(rotten);
      const inUse = at < SLOT_BYTES ? at < written.length : at - SLOT_BYTES < encodeSlot(old).length;
      const right = inUse ? got === undefined : got?.number === 10 && equalBytes(got.content, fresh.content);
      if (!right) t.fail(`a flipped bit at ${at} gives ${got?.number}`);
    }
    t.pass('flipped bits');
    // A sector from another position is not valid here.
    const misplaced = Buffer.from(valid);
    misplaced.copyWithin(512 * 2, 512 * 3, 512 * 4);
    t.equal(read(misplaced), undefined);
    t.throws(() => encodeSlot({ number: 1, content: content(contentBytesMax + 1, 0) }));
    t.equal(read(fileOf({ number: 1, content: content(contentBytesMax, 1) })), 1, 'the largest content fits');
    t.equal(decodeSignState(content(100, 1)), undefined);
    t.equal(decodeSignState(none), undefined);
  },
);

t.test('GRD-15: the content is read back unchanged, also at its largest size', async (t) => {
  const path = newPath();
  const guard = await freshGuard(path);
  const pledges: PledgePayload[] = [viewChange(9, A), newView(9, B)];
  for (let height = 1; height <= heightsMax; height++) pledges.push(prepare(9, height, A), commit(9, height, B));
  for (let i = 1; i <= checkpointsMax; i++) pledges.push(checkpoint(64 * i, A));
  await guard.recordPledges({
    pledges,
    lock: new Uint8Array(lockBytesMax).fill(1),
    log: { sequence: 2 ** 53 - 1, hash: A },
  });
  await guard.recordLead(asView(9));
  const { state } = guard;
  await guard.close();
  const content = decodeSlotFile(await readFile(path))?.content ?? none;
  t.equal(content.length, contentBytesMax);
  const decoded = decodeSignState(content);
  t.ok(decoded !== undefined && equalBytes(encodeSignState(decoded), content));
  t.equal(decodeSignState(content.subarray(0, -1)), undefined);
  t.equal(decodeSignState(Buffer.concat([content, none, A])), undefined);
  const again = await openGuard(optionsFor(path));
  t.strictSame(inspect({ ...again.state, burned: null }, { depth: 9 }), inspect(state, { depth: 9 }));
  await again.close();
});

t.test('GRD-15: a content is read as it was written, and not with a byte more or less', async (t) => {
  const quarantined = [null, A].map((replaced) => stateWith({}, { quarantined: true, replaced }));
  for (const state of [...used, ...quarantined, stateWith({ request: A })]) {
    const content = encodeSignState(state);
    const read = [content, content.subarray(0, -1), concat(content, Uint8Array.of(0))].map(decodeSignState);
    t.strictSame(read, [state, undefined, undefined]);
  }
});

t.test('GRD-15: a content of an unknown layout is refused', async (t) => {
  const rest = encodeSignState(stateWith({})).subarray(1);
  for (const layout of [0, 5]) t.equal(decodeSignState(concat(Uint8Array.of(layout), rest)), undefined);
});

t.test('GRD-15: whole slots count only if no generation is missing', async (t) => {
  t.same([fileOf(1), fileOf(1, 2), fileOf(2, 3)].map(newest), [1, 2, 3]);
  const longer = concat(fileOf(1), Uint8Array.of(0));
  t.same([fileOf(), fileOf(2), fileOf(3), fileOf(1, 4), longer].map(newest), Array(5).fill('damaged'));
  t.equal(newest(write(fileOf(1), 2, { bytes: contentBytesMax })), 2);
});

t.test('GRD-15: the older slot counts only if the very next write was cut off', async (t) => {
  for (const only of [0, 1, 2]) {
    t.equal(newest(write(fileOf(1), 2, { only })), 1);
    t.equal(newest(write(fileOf(1, 2), 3, { only })), 2);
    t.equal(newest(write(fileOf(1, 2), 5, { only })), 'damaged');
    t.equal(newest(write(fileOf(), 1, { only })), 'damaged');
  }
  t.equal(newest(write(fileOf(1, 2), 2, { only: 1, fill: 8 })), 1, 'sectors of two attempts at one generation');
});

/** Changes a sector of slot 0, and gives it the checksum of its new bytes. */
function forged(file: Buffer, index: number, change: (sector: Buffer) => unknown): Buffer {
  const sector = file.subarray(index * SECTOR, (index + 1) * SECTOR);
  change(sector);
  sector.writeUInt32BE(crc32(sector.subarray(4), index));
  return file;
}

t.test('GRD-15: a sector that no write makes is damage, whatever its checksum says', async (t) => {
  const after = (index: number, change: (sector: Buffer) => unknown) => newest(forged(fileOf(1, 2), index, change));
  t.equal(
    after(1, () => {}),
    2,
  );
  t.equal(
    after(0, (sector) => sector.write('x', 12)),
    'damaged',
    'another magic',
  );
  t.equal(
    after(0, (sector) => sector.writeUInt32BE(contentBytesMax + 1, 20)),
    'damaged',
    'too long',
  );
  t.equal(
    after(1, (sector) => sector.writeUInt32BE(0, 8)),
    'damaged',
    'generation 0',
  );
  t.equal(
    after(1, (sector) => sector.writeUInt32BE(1, 8)),
    'damaged',
    'a generation of the other slot',
  );
  t.equal(newest(fileOf(2 ** 53 - 1, 2 ** 53)), 'damaged', 'no safe integer');
});

t.test('GRD-15: damage counts only in the sectors that a content fills', async (t) => {
  const damagedAt = (index: number) => newest(fileOf(1, 2).fill(0xff, index * SECTOR + 100, index * SECTOR + 101));
  t.same([0, 2, 3].map(damagedAt), ['damaged', 'damaged', 2]);
});

t.test('GRD-16: one process per file, and a killed one leaves no lock behind', async (t) => {
  const path = newPath();
  const holder = guardChild(path, `console.log('open');`);
  t.equal(await holder.line(), 'open');
  await t.rejects(openGuard(optionsFor(path)), { code: 'guard-locked' });
  const rival = new Script(`
    const { openGuard } = await import(${url('keys/guard/guard.ts')});
    const { SecretKey } = await import(${url('keys/keypair.ts')});
    const secret = SecretKey.fromSeed(Buffer.from('${toHex(seed)}', 'hex'));
    const chainId = new Uint8Array(32).fill(0xc1);
    const options = { path: ${JSON.stringify(path)}, secret, chainId, epoch: 0, create: true };
    try { await openGuard(options); console.log('open'); } catch (error) { console.log(error.code); }
  `);
  t.equal(await rival.line(), 'guard-locked');
  await rival.end();
  await holder.end();
  const guard = await openGuard(optionsFor(path));
  await promiseAndSign(guard, prepare(0, 1, A));
  await guard.close();
});

t.test('GRD-16: without a lock there is no guard', async (t) => {
  const path = newPath();
  await (await freshGuard(path)).close();
  const child = new Script(`
    const { openGuard } = await import(${url('keys/guard/guard.ts')});
    const { SecretKey } = await import(${url('keys/keypair.ts')});
    const secret = SecretKey.fromSeed(Buffer.from('${toHex(seed)}', 'hex'));
    const chainId = new Uint8Array(32).fill(0xc1);
    process.env.PATH = '/nowhere';
    const options = { path: ${JSON.stringify(path)}, secret, chainId, epoch: 0, create: false };
    try { await openGuard(options); console.log('open'); } catch (error) { console.log(error.code); }
  `);
  t.equal(await child.line(), 'guard-lock-unavailable');
  await child.end();
});

t.test('GRD-16: an existing file is opened once, because its own lock would refuse a second attempt', async (t) => {
  const { opens } = await guardInMemory(t);
  t.equal(opens().length, 1);
});

t.test('GRD-18, PBFT-B-1: the longest view-change that fits fills the slot', async (t) => {
  const asking = (bytes: number) =>
    stateWith({ request: new Uint8Array(bytes), checkpoints: Array(checkpointsMax).fill(mark) }, { lock: A });
  const room = contentBytesMax - encodeSignState(asking(0)).length;
  t.same([fitsInSlot(asking(room)), fitsInSlot(asking(room + 1))], [true, false]);
});
