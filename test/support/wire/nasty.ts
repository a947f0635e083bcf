// Inputs that careless code changes, for the tests of entrances and displays.

/** Different byte strings, many of which a lossy decoder or a terminal would make equal. None has a line feed. */
export const LOOKALIKES: readonly Buffer[] = [
  ...['M\xfcller', 'M\xf6ller', '\xc0\x80', '\xed\xa0\x80', '\xff', 'pay\xe2\x80'].map((text) =>
    Buffer.from(text, 'latin1'),
  ),
  ...[
    ...['Müller', 'Möller', 'M\ufffdller', 'ff', '\\xff', '😀'],
    ...['pay', 'pay ', ' pay', 'pay\t', '\ufeffpay', 'pay\0', 'p\u200bay', 'pay\ufe0f', 'pay\u3164', 'pay\u{e0041}'],
    ...['pay 5', 'pay\u00a05', 'pay\r5', 'pay\\r5', 'pay\u20285', 'pay\u00855', 'pay\u202e5', 'pay\\u{202e}5'],
    ...['\u001b[2Kpay', '\u009b2Kpay', '{"wei":1000000000000000065}', '{"wei":1000000000000000100}'],
  ].map((text) => Buffer.from(text)),
];

/** `JSON.parse` changes these objects. */
export const INEXACT_JSON: readonly string[] = [
  '{"wei":1000000000000000065}',
  '{"wei":-9007199254740993}',
  '{"part":0.1000000000000000001}',
  '{"part":1e-400}',
  '{"wei":1e999}',
  '{"to":"bob","to":"eve"}',
  '{"to":"bob","list":[{}],"\\u0074o":"eve"}',
  '{"inner":[{"a":1, "a" :1}]}',
];

/** JavaScript reads these objects exactly, but other languages may not. */
export const UNPORTABLE_JSON: readonly string[] = [
  '{"wei":9007199254740992}',
  '{"wei":-1e+21}',
  '{"name":"\\ud800"}',
  '{"\\udc00":1}',
];
