// The decision which states a member signs, at the boundary of each rule. test/sim/ledger.test.ts tries histories.

import t from 'tap';
import {
  EMPTY_RECORD,
  type ExecutedState,
  type HighWaterMark,
  highWaterMarksOf,
  mayExecuteBlock,
  SIGNED_MARKS_MAX,
  type SigningRecord,
  statePauseReason,
  stepSigningRecord,
  withoutEndedMarks,
} from '../../../protocol/app/signing.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';

const at = (height: number, epoch = 0, hash = `h${height}`) => ({ epoch, height, hash });
const recordOf = (certified: number | null, ...signed: number[]): SigningRecord => ({
  certified: certified === null ? null : at(certified),
  signed: signed.map((height) => ({ ...at(height), lowest: height })),
  doubted: [],
});
const heights = (record: SigningRecord | null) => record && highWaterMarksOf(record).map(({ height }) => height);
const appAt = (height: number, more: Partial<ExecutedState> = {}): ExecutedState => ({
  height,
  states: { get: at },
  noted: 0,
  floor: 0,
  ...more,
});
const named = (from: number, version = 2, settings = '{}') => ({ name: 'app', code: '', version, settings, from });
/** Returns epoch 0, and a further epoch after each of these blocks. */
const chain = (...ends: [number, object?][]) =>
  [[0], ...ends].map(([height, app], epoch) => ({ epoch, start: { height }, app })) as unknown as EpochDocument[];
const sign = (record: SigningRecord, state: HighWaterMark, app = appAt(200), documents = chain()) =>
  stepSigningRecord(record, { type: 'sign', state, key: 'key', app }, documents);

t.test('SIGN-1: each signed state above the certified one gets one mark', async (t) => {
  const record = recordOf(3, 7);
  t.strictSame(sign(EMPTY_RECORD, at(0)), recordOf(null, 0));
  t.strictSame(sign(record, at(4)), recordOf(3, 4, 7));
  for (const height of [2, 3, 7]) t.equal(sign(record, at(height)), record);
  t.strictSame(sign(record, at(7, 1), appAt(7), chain([7]))?.signed, [{ ...at(7, 1), lowest: 7 }]);
});

t.test('SIGN-1: a member signs only in the latest epoch that it has known', async (t) => {
  t.equal(sign(EMPTY_RECORD, at(5), appAt(9, { noted: 1 })), null);
  t.equal(sign(EMPTY_RECORD, at(5), appAt(9), chain([9])), null);
  t.equal(sign({ ...recordOf(null, 4), certified: at(3, 1) }, at(5)), null);
});

t.test('APP-33: a signed state is the own one, and descends from all marks', async (t) => {
  const signable = (record: SigningRecord, app: ExecutedState) =>
    [4, 5, 6, 7].filter((height) => sign(record, at(height), app));
  t.same(signable(EMPTY_RECORD, appAt(6, { floor: 5 })), [5, 6]);
  t.same(signable(recordOf(3, 7), appAt(6)), [], 'a hash from before a crash does not count');
  t.same(signable(recordOf(5), appAt(7, { states: new Map() })), [6, 7]);
  t.same(signable({ ...recordOf(null, 4), certified: at(3, 0, 'other') }, appAt(7)), []);
  t.equal(sign(EMPTY_RECORD, at(5, 0, 'other')), null);
  t.equal(sign(EMPTY_RECORD, at(9, 1), appAt(9), chain([9, named(5)])), null, 'an overtaken state');
});

t.test('SIGN-2: only an unrevoked and newer certified state replaces marks', async (t) => {
  const record = recordOf(3, 5, 7);
  const learn = (state: HighWaterMark, documents = chain(), from = record) =>
    stepSigningRecord(from, { type: 'certified', state }, documents);
  t.same(
    [2, 4, 5, 8].map((height) => heights(learn(at(height)))),
    [null, [4, 5, 7], [5, 7], [8]],
  );
  t.same(
    [5, 6].map((height) => heights(learn(at(height), chain([9, named(6)])))),
    [[5], null],
  );
  t.equal(learn(at(3)), record);
  t.equal(learn(at(7), chain([7]), sign(record, at(7, 1), appAt(7), chain([7]))!), null);
  t.same(learn(at(3, 1), chain([3]))?.certified, at(3, 1));
  t.same(heights(learn(at(0), chain(), EMPTY_RECORD)), [0]);
});

t.test(
  'SIGN-2: a patch ends the signed marks from its first block on, and a recovery those above its base',
  async (t) => {
    const after = (...ends: [number, object?][]) => heights(withoutEndedMarks(recordOf(3, 5, 7), chain(...ends)));
    t.same(
      [2, 5, 6, 8].map((from) => after([9, named(from)])),
      [[3], [3], [3, 5], [3, 5, 7]],
    );
    t.same(after([8], [9, named(6, 1)]), [3, 5], 'also later, and with the same version');
    t.same(
      [2, 3, 6, 7].map((base) => after([base])),
      [[], [3], [3, 5], [3, 5, 7]],
    );
    const since = { ...EMPTY_RECORD, signed: [{ ...at(9, 1), lowest: 9 }] };
    t.same(heights(withoutEndedMarks(since, chain([8, named(2)], [9, named(2)], [10, named(2)]))), [9]);
    t.same(heights(withoutEndedMarks(recordOf(null, 0), chain([9, named(1)]))), [0]);
  },
);

t.test('SIGN-2: the highest states share a mark, which ends only as a whole', async (t) => {
  let record: SigningRecord = EMPTY_RECORD;
  for (let height = 1; height <= 100; height++) {
    record = sign(record, at(height))!;
    if (height === 80) record = stepSigningRecord(record, { type: 'differs', height }, chain())!;
  }
  t.strictSame(record.signed.slice(SIGNED_MARKS_MAX - 1), [{ ...at(100), lowest: 64, isDisputed: true }]);
  const highest = (...end: [number, object?]) => heights(withoutEndedMarks(record, chain(end)))?.at(-1);
  t.same([highest(101, named(64)), highest(101, named(65)), highest(90)], [63, 100, 63]);
  record = stepSigningRecord(record, { type: 'certified', state: at(70) }, chain())!;
  t.same([highest(101, named(71)), highest(101, named(72))], [70, 100]);
});

t.test('APP-32: a patch pauses a state that it changes', async (t) => {
  const pause = (app: object, noted: number | null = 0) =>
    statePauseReason([at(3), at(5)], appAt(7, { noted }), chain([9, app]));
  t.same(
    [5, 6, 7, 8].map((from) => pause(named(from))),
    ['patch', 'overtaken', 'overtaken', undefined],
  );
  t.same([pause(named(5, 1)), pause(named(5, 1, '[]'))], [undefined, 'patch']);
  t.same([pause(named(7), 1), pause(named(7), null)], [undefined, 'overtaken']);
  t.equal(statePauseReason([], appAt(9, { noted: null }), chain([9, named(7)], [10, named(7)])), undefined);
  t.equal(statePauseReason([], appAt(8, { noted: 1 }), chain([8, named(7)], [9, named(10, 3)])), undefined);
  t.equal(statePauseReason([], appAt(7), chain([8, named(9)], [9, named(7, 3)])), 'overtaken');
  t.same(
    [8, 9].map((height) => mayExecuteBlock([], appAt(7), chain([9, named(8)]), height)),
    [true, false],
  );
});

t.test('APP-33: no block passes a mark before the comparison', async (t) => {
  const next = (app: ExecutedState, hash?: string) =>
    [6, 7].map((height) => mayExecuteBlock([at(2), at(6, 0, hash)], app, chain(), height));
  t.same(
    [next(appAt(5)), next(appAt(6)), next(appAt(6), 'other')],
    [
      [true, false],
      [true, true],
      [false, false],
    ],
  );
  t.equal(statePauseReason([at(6)], appAt(6, { states: new Map() }), chain()), undefined);
});

t.test('APP-33: a snapshot does not take a member to the other side of a split', async (t) => {
  const record = recordOf(3, 4, 5, 7);
  const differs = (from: SigningRecord, height: number) =>
    stepSigningRecord(from, { type: 'differs', height }, chain())!;
  const disputed = differs(record, 5);
  const pause = (of: SigningRecord, height: number, noted: number | null = null) =>
    statePauseReason(highWaterMarksOf(of), appAt(height, { noted }), chain());
  t.equal(pause(disputed, 6), 'contradicts');
  t.same([pause(record, 6), pause(disputed, 5), pause(disputed, 6, 0)], [undefined, undefined, undefined]);
  for (const height of [5, 8]) t.equal(differs(disputed, height), disputed);
});

t.test('SIGN-5: a key in doubt signs nothing until its own state is certified above a fresh read', async (t) => {
  const doubt = (record: SigningRecord, key = 'key') => stepSigningRecord(record, { type: 'doubt', key }, chain())!;
  const doubted = doubt(recordOf(5));
  t.equal(doubt(doubted), doubted);
  t.same([sign(doubt(doubted, 'next'), at(6)), heights(sign(doubt(recordOf(5), 'old'), at(6)))], [null, [5, 6]]);
  const fresh = (height: number, app = appAt(5), documents = chain(), record = doubted) =>
    stepSigningRecord(record, { type: 'fresh', height, app }, documents);
  t.strictSame(fresh(5), recordOf(5));
  t.equal(fresh(6), null);
  t.equal(fresh(5, appAt(5, { states: new Map([[5, { hash: 'other' }]]) })), null);
  t.equal(fresh(5, appAt(5), chain([5])), null);
  t.equal(fresh(0, appAt(5), chain(), doubt(EMPTY_RECORD)), null);
});

t.test('APP-47: a member treats a skip as any patch', async (t) => {
  const skipping = (...undone: boolean[]) =>
    chain(...undone.map((): [number] => [9])).map((document, epoch) =>
      epoch === 0 ? document : { ...document, skips: [{ transaction: 'a', from: 6, isUndo: undone[epoch - 1]! }] },
    );
  t.equal(statePauseReason([at(5)], appAt(5), skipping(false)), undefined);
  t.equal(statePauseReason([at(5)], appAt(6), skipping(false)), 'overtaken');
  t.equal(statePauseReason([at(6)], appAt(6), skipping(false)), 'patch');
  t.equal(statePauseReason([at(6)], appAt(6), skipping(false, true)), undefined, 'the skip is undone');
  t.same(heights(withoutEndedMarks(recordOf(3, 5, 6), skipping(false))), [3, 5]);
});
