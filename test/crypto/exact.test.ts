// The shared functions of exact input and output, and a check that no entrance or display goes around them.
// test/e2e/ledger/exact.test.ts feeds the same inputs to real processes.

import t from 'tap';
import { parseExact, parsePortable } from '../../crypto/exact-json.ts';
import { bytesForDisplay, decodeUtf8, escapeForDisplay, jsonForDisplay } from '../../crypto/exact-text.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { INEXACT_JSON, LOOKALIKES, UNPORTABLE_JSON } from '../support/wire/nasty.ts';

const REMEDY = /; (write it as a string|remove one|write valid Unicode)$/;

t.test('[EXACT-1] JSON is read exactly, or refused', async (t) => {
  for (const text of INEXACT_JSON)
    for (const parse of [parseExact, parsePortable]) t.throws(() => parse(text), REMEDY, text);
  for (const text of UNPORTABLE_JSON) {
    t.strictSame(parseExact(text), JSON.parse(text));
    t.throws(() => parsePortable(text), REMEDY, text);
  }
  for (const text of [
    '[0, -0, 0.0, 0e9, 0.1, 1.50, 1E3, 1e-7, 5e-324, -9007199254740991, 0.30000000000000004, 1000.000]',
    '{"a": {"a": 1, "b": [{"a": 2}, {"a": 3}]}, "b": "a"}',
    '{"\\\\": "\\":{1e999", "\\\\\\"": "1000000000000000065", "__proto__": "\\ud83d\\ude00"}',
  ])
    t.strictSame(parsePortable(text), JSON.parse(text), text);
  t.throws(() => parseExact('{"a":'), SyntaxError);
  t.throws(() => parseExact('{"wei":1000000000000000065}'), /"1000000000000000065" .* write it as a string/);
});

t.test('[EXACT-1] no size or depth overflows the stack', async (t) => {
  const size = 1 << 20;
  t.ok(parsePortable(`${'{"a":'.repeat(size / 8)}1${'}'.repeat(size / 8)}`));
  t.ok(parsePortable(`"${'\\\\'.repeat(size)}"`));
  t.equal(parsePortable(`1.${'0'.repeat(size)}`), 1);
  t.throws(() => parsePortable(`1.${'0'.repeat(size)}1`), /"1\.0+\.\.\." is too large or too precise/);
});

t.test('[EXACT-1] text has the very bytes that it came from', async (t) => {
  for (const bytes of LOOKALIKES) {
    const text = decodeUtf8(bytes);
    t.equal(text !== undefined, Buffer.from(bytes.toString()).equals(bytes));
    if (text !== undefined) t.strictSame(Buffer.from(text), bytes);
  }
});

t.test('different inputs are shown differently, and a cut is marked', async (t) => {
  const texts = [...LOOKALIKES.flatMap((bytes) => decodeUtf8(bytes) ?? []), '\ud800', '\ud801'];
  for (const shown of [
    LOOKALIKES.map((bytes) => bytesForDisplay(bytes)),
    texts.map(escapeForDisplay),
    texts.map((text) => jsonForDisplay(text)),
  ]) {
    t.equal(new Set(shown).size, shown.length);
    // Without the letters that have a shape, only ASCII is left, and no blank at an end.
    for (const line of shown) t.match(line.replace(/[üö\ufffd😀]/gu, '.'), /^[!-~]([ -~]*[!-~])?$/);
  }
  t.strictSame(JSON.parse(jsonForDisplay({ texts }, 2)), { texts });
  t.equal(bytesForDisplay(Buffer.from('abcd'), 4), 'abcd');
  t.equal(bytesForDisplay(Buffer.from('abcdü'), 4), 'abcd... (6 bytes)');
  t.equal(bytesForDisplay(Buffer.of(255, 1), 4), '\\xff01');
  t.equal(bytesForDisplay(Buffer.of(255, 1, 2), 4), '\\xff01... (3 bytes)');
  t.strictSame(['abcdef', 'abcdefg'].map(printableUpTo(6)), ['abcdef', 'abc...']);
});
