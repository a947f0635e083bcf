// The sign-state file at its edges: every layout, the longest content, torn or damaged slots, and writes that wait or fail.

import { crc32 } from 'node:zlib';
import t, { type Test } from 'tap';
import { type Bytes, concat } from '../../crypto/bytes.ts';
import { checkpointsMax, type HeightMarks, type Marks } from '../../keys/guard/marks.ts';
import {
  contentBytesMax,
  decodeSignState,
  encodeSignState,
  firstState,
  fits,
  type SignState,
  withoutLog,
} from '../../keys/guard/sign-state.ts';
import { SlotFile } from '../../keys/guard/slot-file.ts';
import { decodeFile, encodeSlot, FILE_BYTES, offsetOf } from '../../keys/guard/slots.ts';
import { asHeight, asView } from '../../protocol/base/types.ts';
import { A, B, chainId, epoch, freshGuard, prepare, promise, secret, sign } from '../support/guard-kit.ts';

function stateWith(marks: Partial<Marks>, more: Partial<SignState> = {}): SignState {
  const first = firstState({ publicKey: Uint8Array.from(secret.publicKey), chainId }, epoch, false);
  return { ...first, marks: { ...first.marks, ...marks }, ...more };
}

const voted = (marks: HeightMarks) => stateWith({ votes: new Map([[asHeight(1), marks]]) });
const mark = { view: asView(0), height: asHeight(4), digest: A };

/** Each state has one trace of a signature. */
const used: readonly SignState[] = [
  stateWith({ view: asView(1) }),
  stateWith({ led: asView(0) }),
  stateWith({ viewChange: { view: mark.view, digest: A } }),
  stateWith({ newView: { view: mark.view, digest: A } }),
  stateWith({ checkpoints: [{ height: mark.height, digest: A }] }),
  stateWith({ heightFloor: asHeight(1) }),
  stateWith({}, { lock: A }),
  stateWith({}, { floor: { sequence: 1, hash: A } }),
  voted({ prepare: A, commit: null }),
  voted({ prepare: null, commit: A }),
  voted({ prepare: A, commit: A }),
  voted({ prepare: A, commit: B }),
];

t.test('REC-6: a lost log costs a key its view, unless the key has never signed', async (t) => {
  t.equal(withoutLog(stateWith({})).marks.abstainedView, null);
  t.strictSame(
    used.map((state) => withoutLog(state).marks.abstainedView),
    used.map(({ marks }) => marks.view),
  );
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

t.test('REC-12: the digest of the replaced memory ends with the quarantine', async (t) => {
  t.strictSame(decodeSignState(encodeSignState(stateWith({}, { replaced: A }))), stateWith({}));
});

t.test('GRD-18, PBFT-B-1: the longest view-change that fits fills the slot', async (t) => {
  const asking = (bytes: number) =>
    stateWith({ request: new Uint8Array(bytes), checkpoints: Array(checkpointsMax).fill(mark) }, { lock: A });
  const room = contentBytesMax - encodeSignState(asking(0)).length;
  t.same([fits(asking(room)), fits(asking(room + 1))], [true, false]);
});

const SECTOR = 512;

/** Writes a generation, by default of three sectors. If `only` is given, no other sector reaches the disk. */
function write(
  file: Buffer,
  number: number,
  { only, bytes = 1_200, fill = 7 }: { only?: number; bytes?: number; fill?: number } = {},
): Buffer {
  const slot = encodeSlot({ number, content: new Uint8Array(bytes).fill(fill) });
  const from = (only ?? 0) * SECTOR;
  file.set(only === undefined ? slot : slot.subarray(from, from + SECTOR), offsetOf(number) + from);
  return file;
}

const fileOf = (...numbers: number[]) =>
  numbers.reduce<Buffer>((file, number) => write(file, number), Buffer.alloc(FILE_BYTES));
const newest = (file: Bytes) => decodeFile(file)?.number ?? 'damaged';

/** Changes a sector of slot 0, and gives it the checksum of its new bytes. */
function forged(file: Buffer, index: number, change: (sector: Buffer) => unknown): Buffer {
  const sector = file.subarray(index * SECTOR, (index + 1) * SECTOR);
  change(sector);
  sector.writeUInt32BE(crc32(sector.subarray(4), index));
  return file;
}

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

/** Opens a guard, with `create`, over a file in memory that exists already. */
async function guardInMemory(t: Test) {
  const file = { write: async () => {}, close: async () => {} };
  const opens = t.capture(SlotFile, 'open', async () => ({ file, content: encodeSignState(stateWith({})) }));
  return { file, opens, guard: await freshGuard() };
}

t.test('GRD-16: an existing file is opened once, because its own lock would refuse a second attempt', async (t) => {
  const { opens } = await guardInMemory(t);
  t.equal(opens().length, 1);
});

t.test('GRD-1: the promises that come during a write share the next one', async (t) => {
  const { file, guard } = await guardInMemory(t);
  const writes = t.capture(file, 'write', async () => {});
  const pledges = [1, 2, 3].map((height) => prepare(0, height, A));
  await Promise.all(pledges.map((pledge) => promise(guard, pledge).then(() => sign(guard, pledge))));
  t.equal(writes().length, 2);
});

t.test('GRD-14: after a failed write every call names the failure', async (t) => {
  const { file, guard } = await guardInMemory(t);
  const cause = new Error('the disk is gone');
  file.write = () => Promise.reject(cause);
  for (const height of [1, 2])
    await t.rejects(promise(guard, prepare(0, height, A)), { code: 'guard-poisoned', cause });
});
