// Values that a JavaScript caller may give in place of bytes. Most have a length of 32, like a hash or a seed.

export const notBytes = [
  '1250',
  '7'.repeat(32),
  32,
  Array(32).fill(7),
  new Uint16Array(32),
  new ArrayBuffer(32),
  new DataView(new ArrayBuffer(32)),
  { length: 32, [Symbol.toStringTag]: 'Uint8Array' },
] as never[];
