// crypto/: every published Ed25519 edge case on both implementations, SHA-2, Merkle trees against the definitions of
// RFC 9162 written out naively, notes, base64 and UTF-8, encryption.
// Suite: long, every Node, no build.

import {
  createHash,
  createPrivateKey,
  createPublicKey,
  type KeyObject,
  verify as opensslVerify,
  sign,
} from 'node:crypto';
import { readFileSync } from 'node:fs';
import { Point } from '@noble/ed25519';
import t from 'tap';
import { fromBase64, toBase64 } from '../../crypto/base64.ts';
import { ascii, type Bytes, concat, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { decryptEnvelope, encrypt } from '../../crypto/encrypt.ts';
import {
  emptyRoot,
  Frontier,
  inclusionProof,
  leafHash,
  merkleRoot,
  nodeHash,
  verifyInclusion,
  verifyRange,
} from '../../crypto/merkle.ts';
import { native, openssl } from '../../crypto/native.ts';
import {
  checkpointText,
  formatNote,
  type NoteSignature,
  noteCharsMax,
  noteKeyId,
  noteSignaturesMax,
  parseCheckpointText,
  parseNote,
} from '../../crypto/note.ts';
import { portable } from '../../crypto/portable.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { isCanonical, isScalarInRange, isSmallOrder } from '../../crypto/rule.ts';
import { MerkleTree } from '../../crypto/tree.ts';
import { encodeUtf8, isWellFormed } from '../../crypto/utf8.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { fc } from '../support/property.ts';
import { rangeProof } from '../support/wire/range-proof.ts';

const implementations: readonly Crypto[] = [portable, openssl, native];
const sha256 = native.sha256;
const L = Point.CURVE().n;
const p = Point.CURVE().p;

/** One vector's verdict, which must be the same on all implementations. */
function verdict(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
  const [a, ...others] = implementations.map((crypto) => crypto.verify(publicKey, message, signature));
  if (others.some((b) => a !== b))
    throw new Error(`implementations differ: key ${toHex(publicKey)} signature ${toHex(signature)}`);
  return a === true;
}

/**
 * Newer Nodes refuse small-order keys and R by themselves (24.21 does; 22.23 with the same OpenSSL does not). Fewer
 * vectors then depend on our rule alone. The probe uses the identity as key and as R, which any equation accepts.
 */
const rawRefusesSmallOrder = !opensslVerify(
  null,
  ascii('anything'),
  publicKeyObject(Point.ZERO.toBytes()),
  concat(Point.ZERO.toBytes(), new Uint8Array(32)),
);

function hex(text: string): Bytes {
  const bytes = fromHex(text);
  if (bytes === undefined) throw new Error('not hex');
  return bytes;
}

// The files are fixed and published: a cast stands for a schema, and a wrong one fails the tests.
function vectors<T>(name: string): T {
  return JSON.parse(readFileSync(projectPath(`test/vectors/${name}`), 'utf8')) as T;
}

// --- Ed25519 -----------------------------------------------------------------------------------------------------

interface Wycheproof {
  readonly testGroups: readonly {
    readonly publicKey: { readonly pk: string };
    readonly tests: readonly {
      readonly tcId: number;
      readonly msg: string;
      readonly sig: string;
      readonly result: string;
    }[];
  }[];
}

t.test('Wycheproof: our verdict is the published one for all 151', async (t) => {
  let accepted = 0;
  let total = 0;
  for (const group of vectors<Wycheproof>('wycheproof_ed25519_test.json').testGroups) {
    for (const { tcId, msg, sig, result } of group.tests) {
      total += 1;
      const got = verdict(hex(group.publicKey.pk), hex(msg), hex(sig));
      if (got) accepted += 1;
      if (got !== (result === 'valid')) t.fail(`test case ${tcId}: ${result} but ${got}`);
    }
  }
  t.equal(total, 151);
  t.equal(accepted, 88);
});

t.test('RFC 8032 known answers: signature and verdict', async (t) => {
  const cases = vectors<readonly { priv: string; pub: string; msg: string; sig: string }[]>('rfc8032-ed25519.json');
  t.ok(cases.length >= 4);
  for (const { priv, pub, msg, sig } of cases) {
    t.equal(toHex(sign(null, hex(msg), privateKey(hex(priv)))), sig);
    t.equal(verdict(hex(pub), hex(msg), hex(sig)), true);
    t.equal(verdict(hex(pub), concat(hex(msg), Uint8Array.of(0)), hex(sig)), false);
  }
});

interface Cctv {
  readonly key: string;
  readonly sig: string;
  readonly msg: string;
  readonly flags: readonly string[] | null;
}

t.test('CCTV: only the vector without a flag is accepted, and admission follows the flags', async (t) => {
  const cases = vectors<readonly Cctv[]>('cctv_ed25519vectors.json');
  t.equal(cases.length, 914);
  let accepted = 0;
  let acceptedByOpenssl = 0;
  for (const { key, sig, msg, flags } of cases) {
    const A = hex(key);
    const M = ascii(msg);
    const signature = hex(sig);
    const got = verdict(A, M, signature);
    if (got) accepted += 1;
    if (got !== (flags === null)) t.fail(`${flags} but ${got}: ${key} ${sig}`);
    const refusals = [
      ['non_canonical_A', 'key-not-canonical'],
      ['low_order_A', 'key-small-order'],
      ['low_order_component_A', 'key-torsion'],
    ] as const;
    const expected = refusals.find(([flag]) => flags?.includes(flag))?.[1] ?? 'ok';
    if (portable.admitKey(A) !== expected || native.admitKey(A) !== expected) t.fail(`${flags}: ${native.admitKey(A)}`);
    if (opensslVerify(null, M, publicKeyObject(A), signature)) acceptedByOpenssl += 1;
  }
  t.equal(accepted, 1);
  // This shows that the rule matters: without it, OpenSSL accepts many of these vectors.
  t.ok(acceptedByOpenssl > (rawRefusesSmallOrder ? 40 : 100), `${acceptedByOpenssl} accepted by OpenSSL alone`);
});

t.test('parts of the published edge cases, mixed at random: the same verdict on all', async (t) => {
  const cases = vectors<readonly Cctv[]>('cctv_ed25519vectors.json');
  const points = [...new Set(cases.flatMap(({ key, sig }) => [key, sig.slice(0, 64)]))].map(hex);
  const scalars = [...new Set(cases.map(({ sig }) => sig.slice(64)))].map(hex);
  scalars.push(new Uint8Array(32), littleEndian(L), littleEndian(L - 1n), littleEndian(1n));
  const message = fc.constantFrom(...cases.slice(0, 50).map(({ msg }) => ascii(msg)));
  const from = (pool: readonly Bytes[]) => fc.constantFrom(...pool);
  fc.assert(
    fc.property(from(points), message, from(points), from(scalars), (key, m, R, S) => {
      verdict(key, m, concat(R, S)); // throws if the implementations differ
      return native.admitKey(key) === portable.admitKey(key);
    }),
    { numRuns: 500 },
  );
  t.equal(points.length, 30);
});

t.test('ZIP 215: every key is of small order, so none is accepted', async (t) => {
  const cases = vectors<readonly { vk_bytes: string; sig_bytes: string }[]>('zip215.json');
  t.equal(cases.length, 196);
  const admissions = new Map<string, number>();
  for (const { vk_bytes, sig_bytes } of cases) {
    t.equal(verdict(hex(vk_bytes), ascii('Zcash'), hex(sig_bytes)), false);
    const admission = native.admitKey(hex(vk_bytes));
    admissions.set(admission, (admissions.get(admission) ?? 0) + 1);
  }
  t.same(Object.fromEntries(admissions), { 'key-small-order': 112, 'key-not-canonical': 84 });
});

t.test('Taming the many EdDSAs: the 12 cases', async (t) => {
  const cases = vectors<readonly { message: string; pub_key: string; signature: string }[]>('speccheck_cases.json');
  const got = cases.map(({ message, pub_key, signature }) => ({
    admission: native.admitKey(hex(pub_key)),
    accepted: verdict(hex(pub_key), hex(message), hex(signature)),
  }));
  t.same(
    got.map(({ admission, accepted }) => `${admission} ${accepted}`),
    [
      'key-small-order false', // 0 and 1: A of small order
      'key-small-order false',
      // 2 to 5: A of mixed order; R small, mixed, and two that only the cofactored equation accepts
      'key-torsion false',
      'key-torsion false',
      'key-torsion false',
      'key-torsion false',
      'ok false', // 6 and 7: S above L
      'ok false',
      'key-torsion false', // 8 and 9: a non-canonical R
      'key-torsion false',
      'key-not-canonical false', // 10 and 11: a non-canonical A
      'key-not-canonical false',
    ],
  );
});

t.test('the eight points of small order, and no other, are listed', async (t) => {
  // A point of order 8, made without the table: L times a point outside the subgroup.
  const seen = new Set<string>();
  for (let y = 2n; seen.size < 8; y += 1n) {
    let point: Point;
    try {
      point = Point.fromBytes(littleEndian(y));
    } catch {
      continue;
    }
    const torsion = timesL(point);
    let multiple = torsion;
    for (let i = 0; i < 8; i++, multiple = multiple.add(torsion)) seen.add(multiple.toHex());
  }
  t.equal(seen.size, 8);
  for (const encoding of seen) {
    t.ok(isSmallOrder(hex(encoding)), encoding);
    t.ok(isCanonical(hex(encoding)), encoding);
  }
  t.notOk(isSmallOrder(Point.BASE.toBytes()));
});

t.test('canonical encodings: exactly what RFC 8032 section 5.1.3 decodes', async (t) => {
  for (let y = p - 3n; y < 2n ** 255n; y += 1n) {
    for (const sign of [0, 0x80]) {
      const encoding = littleEndian(y);
      encoding[31]! |= sign;
      const negativeZero = sign !== 0 && (y === 1n || y === p - 1n);
      t.equal(isCanonical(encoding), y < p && !negativeZero, toHex(encoding));
    }
  }
  const negativeOne = littleEndian(1n);
  negativeOne[31]! |= 0x80;
  t.notOk(isCanonical(negativeOne));
  t.equal(portable.admitKey(negativeOne), 'key-not-canonical');
  t.ok(isCanonical(littleEndian(1n)));
});

t.test('scalar bound: L - 1 passes, L and above do not', async (t) => {
  const withScalar = (s: bigint) => concat(new Uint8Array(32), littleEndian(s));
  for (const s of [0n, 1n, L - 1n, L - 2n ** 128n]) t.ok(isScalarInRange(withScalar(s)));
  for (const s of [L, L + 1n, L + 2n ** 128n, 2n ** 253n, 2n ** 256n - 1n]) t.notOk(isScalarInRange(withScalar(s)));
});

t.test('key admission: one key per verdict', async (t) => {
  const torsion = pointOfOrder8();
  let offCurve = 2n;
  while (decodes(littleEndian(offCurve))) offCurve += 1n;
  for (const crypto of implementations) {
    t.equal(crypto.admitKey(signer(1).publicKey), 'ok');
    t.equal(crypto.admitKey(new Uint8Array(31)), 'key-length');
    t.equal(crypto.admitKey(new Uint8Array(33)), 'key-length');
    t.equal(crypto.admitKey(littleEndian(p)), 'key-not-canonical');
    t.equal(crypto.admitKey(littleEndian(offCurve)), 'key-not-on-curve');
    t.equal(crypto.admitKey(torsion.toBytes()), 'key-small-order');
    t.equal(crypto.admitKey(Point.BASE.add(torsion).toBytes()), 'key-torsion');
    t.equal(crypto.admitKey(Point.BASE.toBytes()), 'ok', 'the second answer comes from the cache');
    t.equal(crypto.admitKey(Point.BASE.toBytes()), 'ok');
  }
});

t.test('key admission: libsodium and the portable points give every key the same verdict', async (t) => {
  // Every 32 bytes of hex in the published files: keys, the points of signatures, scalars, and parts of messages.
  const files = ['cctv_ed25519vectors', 'rfc8032-ed25519', 'speccheck_cases', 'wycheproof_ed25519_test', 'zip215'];
  const published = files.flatMap((name) => hexIn(vectors<unknown>(`${name}.json`)));
  const torsion = pointOfOrder8();
  const components = [Point.ZERO];
  for (let i = 1; i < 8; i++) components.push(components[i - 1]!.add(torsion));
  const mixed = [0n, 1n, 2n, 8n, L - 1n, 123456789n].flatMap((scalar) =>
    components.map((component) => Point.BASE.multiplyUnsafe(scalar).add(component).toBytes()),
  );
  const notCanonical: Uint8Array[] = [];
  for (let y = p - 3n; y < 2n ** 255n; y += 1n) notCanonical.push(littleEndian(y));
  notCanonical.push(littleEndian(1n));
  const negative = (encoding: Bytes) => Uint8Array.from(encoding, (byte, i) => (i === 31 ? byte ^ 0x80 : byte));
  const random = Array.from({ length: 300 }, (_, i) => sha256(ascii(`random ${i}`)));

  const verdicts = new Map<string, number>();
  for (const key of [...published, ...mixed, ...notCanonical, ...random].flatMap((each) => [each, negative(each)])) {
    const admitted = native.admitKey(key);
    const expected = portable.admitKey(key);
    if (admitted !== expected) t.fail(`${toHex(key)}: ${admitted}, and ${expected} by the portable points`);
    verdicts.set(admitted, (verdicts.get(admitted) ?? 0) + 1);
  }
  t.same([...verdicts.keys()].sort(), [
    'key-not-canonical',
    'key-not-on-curve',
    'key-small-order',
    'key-torsion',
    'ok',
  ]);
  t.comment(JSON.stringify(Object.fromEntries(verdicts)));
});

t.test('crafted signatures: each breaks one part of the rule', async (t) => {
  const message = ascii('crafted');
  const a = 123456789n;
  const A = Point.BASE.multiply(a);
  const torsion = pointOfOrder8();
  const r = 987654321n;
  const R = Point.BASE.multiply(r);
  const respond = (key: Point, commitment: Bytes, nonce: bigint, m: Bytes) =>
    concat(commitment, littleEndian((nonce + challenge(commitment, key.toBytes(), m) * a) % L));

  const honest = respond(A, R.toBytes(), r, message);
  t.equal(verdict(A.toBytes(), message, honest), true);

  // (a)
  t.equal(verdict(A.toBytes(), message, honest.slice(0, 63)), false);
  t.equal(verdict(A.toBytes(), message, concat(honest, Uint8Array.of(0))), false);
  t.equal(verdict(A.toBytes().slice(0, 31), message, honest), false);
  t.equal(verdict(new Uint8Array(0), message, new Uint8Array(0)), false);

  // (b) A key with a torsion component: valid for OpenSSL whenever the challenge is a multiple of 8.
  const mixed = A.add(torsion);
  let ground = message;
  for (let i = 0; challenge(R.toBytes(), mixed.toBytes(), ground) % 8n !== 0n; i++) ground = ascii(`crafted ${i}`);
  const onMixed = respond(mixed, R.toBytes(), r, ground);
  t.equal(opensslVerify(null, ground, publicKeyObject(mixed.toBytes()), onMixed), true);
  t.equal(verdict(mixed.toBytes(), ground, onMixed), false);
  t.equal(verdict(mixed.toBytes(), ground, onMixed), false, 'also when the refusal is remembered');

  // (c) the same scalar, one order higher
  const scalar = BigInt(`0x${toHex(honest.slice(32).reverse())}`);
  t.equal(verdict(A.toBytes(), message, concat(R.toBytes(), littleEndian(scalar + L))), false);

  // (d) R the identity
  const identity = respond(A, Point.ZERO.toBytes(), 0n, message);
  t.equal(opensslVerify(null, message, publicKeyObject(A.toBytes()), identity), !rawRefusesSmallOrder);
  t.equal(verdict(A.toBytes(), message, identity), false);

  // (e) R with a torsion component satisfies the cofactored equation only; a non-canonical R never matches
  t.equal(verdict(A.toBytes(), message, respond(A, R.add(torsion).toBytes(), r, message)), false);
  t.equal(verdict(A.toBytes(), message, respond(A, littleEndian(p + 1n), 0n, message)), false);
});

t.test('every torsion component on the key and on R: accepted without any, and only then', async (t) => {
  const torsion = pointOfOrder8();
  const parts = [Point.ZERO];
  for (let i = 1; i < 8; i++) parts.push(parts[i - 1]!.add(torsion));
  let cofactorless = 0;
  for (const [a, r] of [
    [11n, 13n],
    [0n, 13n],
    [11n, 0n],
    [0n, 0n],
    [L - 1n, 1n],
  ] as const) {
    for (const [i, onKey] of parts.entries()) {
      for (const [j, onR] of parts.entries()) {
        const key = Point.BASE.multiplyUnsafe(a).add(onKey).toBytes();
        const R = Point.BASE.multiplyUnsafe(r).add(onR).toBytes();
        const message = ascii(`${i} and ${j}`);
        const signature = concat(R, littleEndian((r + challenge(R, key, message) * a) % L));
        const expected = i === 0 && j === 0 && a !== 0n && r !== 0n;
        if (verdict(key, message, signature) !== expected) t.fail(`${a} ${r} ${i} ${j}`);
        if (opensslVerify(null, message, publicKeyObject(key), signature)) cofactorless += 1;
      }
    }
  }
  // This shows that the rule matters: the equation alone holds for many more than the two clean cases.
  t.ok(cofactorless > (rawRefusesSmallOrder ? 10 : 20), `${cofactorless} accepted by OpenSSL alone`);
});

t.test('random signatures, and every one with a bit flipped anywhere', async () => {
  const position = fc.tuple(fc.constantFrom('key', 'message', 'signature'), fc.nat(1_000_000));
  fc.assert(
    fc.property(fc.nat(5), fc.uint8Array({ minLength: 1, maxLength: 200 }), position, (who, message, [where, at]) => {
      const { publicKey, key } = signer(who);
      const signature = Uint8Array.from(sign(null, message, key));
      if (!verdict(publicKey, message, signature)) return false;
      const parts = { key: publicKey.slice(), message: message.slice(), signature };
      const part = parts[where];
      part[Math.floor(at / 8) % part.length]! ^= 1 << (at % 8);
      return !verdict(parts.key, parts.message, parts.signature);
    }),
    { numRuns: 60 },
  );
});

t.test('verify takes views and buffers', async (t) => {
  const { publicKey, key } = signer(1);
  const message = ascii('a view');
  const frame = concat(publicKey, message, sign(null, message, key));
  const at = 32 + message.length;
  for (const bytes of [frame, Buffer.from(frame)]) {
    t.equal(verdict(bytes.subarray(0, 32), bytes.subarray(32, at), bytes.subarray(at)), true);
  }
});

t.test('the bounded cache forgets the least used and never exceeds its size', async (t) => {
  const cache = new BoundedCache<number>(8);
  for (let i = 0; i < 100; i++) {
    cache.set(`k${i}`, i);
    t.equal(cache.get('k0'), 0, 'what is used stays');
    t.ok(cache.size <= 8);
  }
  t.equal(cache.get('k1'), undefined);
  t.equal(cache.get('k99'), 99);
});

// --- SHA-2 -------------------------------------------------------------------------------------------------------

t.test('SHA-2: known answers and random inputs, the same on both', async (t) => {
  for (const crypto of implementations) {
    const abc = ascii('abc');
    t.equal(toHex(crypto.sha256(abc)), 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad');
    t.equal(
      toHex(crypto.sha512(abc)),
      'ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a' +
        '2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f',
    );
    t.equal(
      toHex(crypto.sha256(new Uint8Array(0))),
      'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855',
    );
  }
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 5000 }), (bytes) => {
      const oracle256 = createHash('sha256').update(bytes).digest();
      const oracle512 = createHash('sha512').update(bytes).digest();
      return implementations.every(
        (crypto) => equalBytes(crypto.sha256(bytes), oracle256) && equalBytes(crypto.sha512(bytes), oracle512),
      );
    }),
    { numRuns: 300 },
  );
});

t.test('a digest is not overwritten by the next', async (t) => {
  for (const crypto of implementations) {
    const first = crypto.sha256(ascii('first'));
    const before = toHex(first);
    crypto.sha256(ascii('second'));
    leafHash(crypto.sha256, ascii('third'));
    t.equal(toHex(first), before);
  }
});

// --- Merkle ------------------------------------------------------------------------------------------------------

const sizesMax = 70;
const tree = Array.from({ length: sizesMax }, (_, i) => leafHash(sha256, ascii(`leaf ${i}`)));

/** RFC 9162 section 2.1.1, letter by letter. */
function naiveRoot(leaves: readonly Bytes[]): Bytes {
  if (leaves.length === 0) return sha256(new Uint8Array(0));
  if (leaves.length === 1) return leaves[0]!;
  const k = split(leaves.length);
  return sha256(concat(Uint8Array.of(1), naiveRoot(leaves.slice(0, k)), naiveRoot(leaves.slice(k))));
}

/** RFC 9162 section 2.1.3.1. */
function naivePath(index: number, leaves: readonly Bytes[]): Bytes[] {
  if (leaves.length <= 1) return [];
  const k = split(leaves.length);
  return index < k
    ? [...naivePath(index, leaves.slice(0, k)), naiveRoot(leaves.slice(k))]
    : [...naivePath(index - k, leaves.slice(k)), naiveRoot(leaves.slice(0, k))];
}

function split(n: number): number {
  let k = 1;
  while (k * 2 < n) k *= 2;
  return k;
}

const flip = (hash: Bytes, at: number) =>
  hash.map((byte, i) => (i === at % hash.length ? byte ^ (1 << (at % 8)) : byte));
const hashes = (...list: readonly string[]) => list.map(hex);

t.test("Certificate Transparency's reference tree", async (t) => {
  const inputs = ['', '00', '10', '2021', '3031', '40414243', '5051525354555657', '606162636465666768696a6b6c6d6e6f'];
  const roots = [
    'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855',
    '6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d',
    'fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125',
    'aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77',
    'd37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7',
    '4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4',
    '76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef',
    'ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c',
    '5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328',
  ];
  for (const crypto of implementations) {
    const leaves = inputs.map((input) => leafHash(crypto.sha256, hex(input)));
    for (const [size, root] of roots.entries()) {
      t.equal(toHex(merkleRoot(crypto.sha256, leaves.slice(0, size))), root);
    }
    const proofOf = (index: number, size: number) => inclusionProof(crypto.sha256, leaves.slice(0, size), index);
    const n01 = 'fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125';
    const l1 = '96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7';
    const n23 = '5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e';
    const n47 = '6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4';
    const l4 = 'bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b';
    const n67 = 'ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0';
    const n03 = 'd37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7';
    t.same(proofOf(0, 1), []);
    t.same(proofOf(0, 8), hashes(l1, n23, n47));
    t.same(proofOf(5, 8), hashes(l4, n67, n03));
    t.same(proofOf(2, 3), hashes(n01));
  }
});

t.test('leaves and nodes of any size are hashed under their prefix', async (t) => {
  for (const length of [0, 1, 63, 64, 4094, 4095, 4096, 4097, 20_000]) {
    const data = new Uint8Array(length).fill(7);
    t.same(leafHash(sha256, data), sha256(concat(Uint8Array.of(0), data)));
  }
  t.same(nodeHash(sha256, tree[0]!, tree[1]!), sha256(concat(Uint8Array.of(1), tree[0]!, tree[1]!)));
  t.throws(() => nodeHash(sha256, tree[0]!, new Uint8Array(31)), RangeError);
  t.same(emptyRoot(sha256), sha256(new Uint8Array(0)));
});

t.test('roots and frontiers of every size', async (t) => {
  const frontier = Frontier.empty(sha256);
  for (let size = 0; size <= sizesMax; size++) {
    const leaves = tree.slice(0, size);
    const root = naiveRoot(leaves);
    t.same(merkleRoot(sha256, leaves), root);
    t.same(frontier.root(), root);
    t.equal(frontier.size, size);
    const state = frontier.state();
    t.same(Frontier.restore(sha256, state)?.root(), root);
    t.equal(
      Frontier.restore(sha256, { size: size + 1, hashes: state.hashes }) === undefined,
      bits(size) !== bits(size + 1),
    );
    if (size === sizesMax) break;
    const trial = frontier.clone();
    trial.append(tree[size]!);
    t.same(frontier.root(), root, 'a clone is independent');
    t.same(frontier.state(), state);
    frontier.append(tree[size]!);
    t.same(trial.root(), frontier.root());
    t.equal(state.size, size, 'a state does not move on');
  }
});

t.test('frontiers refuse malformed states and end at 2^53 - 1', async (t) => {
  const h = tree[0]!;
  const bad: { size: number; hashes: readonly Bytes[] }[] = [
    { size: -1, hashes: [] },
    { size: 0.5, hashes: [] },
    { size: Number.NaN, hashes: [] },
    { size: 2 ** 53, hashes: [h] },
    { size: 1, hashes: [] },
    { size: 3, hashes: [h] },
    { size: 0, hashes: [h] },
    { size: 1, hashes: [h.slice(1)] },
    { size: 1, hashes: [concat(h, h)] },
  ];
  for (const state of bad) t.equal(Frontier.restore(sha256, state), undefined);
  t.throws(() => Frontier.empty(sha256).append(h.slice(1)), RangeError);

  const almost = Frontier.restore(sha256, { size: 2 ** 53 - 2, hashes: tree.slice(0, 52) });
  if (almost === undefined) return t.fail('a frontier of 2^53 - 2 leaves');
  almost.append(h);
  t.equal(almost.size, 2 ** 53 - 1);
  t.equal(almost.state().hashes.length, 53);
  t.throws(() => almost.append(h), RangeError);
  const full = Frontier.restore(sha256, { size: 2 ** 52 - 1, hashes: tree.slice(0, 52) });
  full?.append(h);
  t.equal(full?.size, 2 ** 52);
  t.equal(full?.state().hashes.length, 1, 'a carry through all 52 bits');

  // The last leaf's siblings are the frontier: sizes beyond 32 bits work in the verifiers too.
  const claim = {
    sha256,
    size: 2 ** 53 - 1,
    proof: tree.slice(0, 52).reverse(),
    root: almost.root(),
  };
  t.ok(verifyInclusion({ ...claim, leaf: h, index: 2 ** 53 - 2 }));
  t.notOk(verifyInclusion({ ...claim, leaf: h, index: 2 ** 53 - 3 }));
  t.ok(verifyRange({ ...claim, leaves: [h], start: 2 ** 53 - 2 }));
  t.notOk(verifyRange({ ...claim, leaves: [h], start: 2 ** 52 - 2 }));
});

t.test('inclusion: every index of every size, and every single mutation refused', async (t) => {
  for (let size = 1; size <= sizesMax; size++) {
    const leaves = tree.slice(0, size);
    const root = naiveRoot(leaves);
    for (let index = 0; index < size; index++) {
      const proof = inclusionProof(sha256, leaves, index);
      if (size <= 20) t.same(proof, naivePath(index, leaves));
      const claim = { sha256, leaf: leaves[index]!, index, size, proof, root };
      const refused = [
        { ...claim, leaf: flip(claim.leaf, index) },
        { ...claim, root: flip(root, index) },
        { ...claim, proof: [...proof, root] },
        { ...claim, proof: proof.slice(1) },
        { ...claim, proof: proof.slice(0, -1) },
        { ...claim, proof: [...proof].reverse() },
        ...proof.map((_, i) => ({ ...claim, proof: proof.map((hash, j) => (i === j ? flip(hash, index + i) : hash)) })),
        ...leaves.map((_, other) => ({ ...claim, index: other })),
        { ...claim, index: size },
        { ...claim, index: -1 },
        { ...claim, size: index },
        { ...claim, size: 2 * size + 1 },
      ].filter(
        (wrong) => wrong.index !== index || wrong.size !== size || wrong.leaf !== claim.leaf || different(wrong),
      );
      function different(wrong: typeof claim): boolean {
        const same = wrong.proof.length === proof.length && wrong.proof.every((hash, i) => equalBytes(hash, proof[i]!));
        return !same || wrong.root !== root;
      }
      if (!verifyInclusion(claim)) t.fail(`refused: ${index} of ${size}`);
      for (const wrong of refused) if (verifyInclusion(wrong)) t.fail(`accepted: a mutation of ${index} of ${size}`);
      // A root does not fix its size: another size passes if and only if its path looks the same.
      for (let other = index + 1; other <= sizesMax; other++) {
        if (verifyInclusion({ ...claim, size: other }) !== (sides(index, other) === sides(index, size))) {
          t.fail(`size ${other} in place of ${size} for ${index}`);
        }
      }
    }
  }
  t.throws(() => inclusionProof(sha256, tree, sizesMax), RangeError);
  t.throws(() => inclusionProof(sha256, tree, -1), RangeError);
  t.throws(() => inclusionProof(sha256, [], 0), RangeError);
});

t.test('range: every range of many sizes, and every single mutation refused', async (t) => {
  for (const size of [1, 2, 3, 4, 5, 7, 8, 9, 13, 16, 17, 31, 32, 33, 70]) {
    const leaves = tree.slice(0, size);
    const root = naiveRoot(leaves);
    for (let start = 0; start < size; start++) {
      for (let end = start + 1; end <= size; end++) {
        const proof = rangeProof(sha256, leaves, start, end);
        if (proof.length > 2 * Math.ceil(Math.log2(size))) t.fail('a proof beyond 2 log n');
        const claim = { sha256, leaves: leaves.slice(start, end), start, size, proof, root };
        if (!verifyRange(claim)) t.fail(`refused: [${start}, ${end}) of ${size}`);
        const refused = [
          { ...claim, root: flip(root, start) },
          { ...claim, proof: [...proof, root] },
          { ...claim, start: start + 1 },
          { ...claim, start: start - 1 },
          { ...claim, leaves: claim.leaves.slice(1) },
          { ...claim, leaves: claim.leaves.slice(0, -1) },
          { ...claim, leaves: [...claim.leaves, leaves[end] ?? root] },
          {
            ...claim,
            leaves: claim.leaves.map((leaf, i) => (i === start % claim.leaves.length ? flip(leaf, end) : leaf)),
          },
          { ...claim, size: end - 1 },
          ...(proof.length > 0
            ? [
                { ...claim, proof: proof.slice(1) },
                { ...claim, proof: proof.slice(0, -1) },
              ]
            : []),
          ...(claim.leaves.length > 1 ? [{ ...claim, leaves: [...claim.leaves].reverse() }] : []),
          ...proof.map((_, i) => ({ ...claim, proof: proof.map((hash, j) => (i === j ? flip(hash, end + i) : hash)) })),
        ];
        for (const wrong of refused) {
          if (verifyRange(wrong)) t.fail(`accepted: a mutation of [${start}, ${end}) of ${size}`);
        }
      }
    }
  }
  t.same(rangeProof(sha256, tree, 0, sizesMax), []);
  // The order that wire.md gives: left siblings from the leaves up, then right ones.
  const at = (from: number, to: number) => naiveRoot(tree.slice(from, to));
  t.same(rangeProof(sha256, tree.slice(0, 13), 3, 6), [at(2, 3), at(0, 2), at(6, 8), at(8, 13)]);
  t.throws(() => new MerkleTree(sha256, tree).rangeProof(3, 3), RangeError);
  t.throws(() => new MerkleTree(sha256, tree).rangeProof(3, sizesMax + 1), RangeError);
});

t.test('verifiers answer false to anything at all', async () => {
  const anyBytes = fc.oneof(fc.uint8Array({ maxLength: 40 }), fc.uint8Array({ minLength: 32, maxLength: 32 }));
  // The types forbid such values; a caller's own parser may be wrong about them.
  const any = fc.oneof(anyBytes, fc.integer(), fc.double(), fc.anything()) as fc.Arbitrary<never>;
  const list = fc.oneof(fc.array(anyBytes, { maxLength: 120 }), fc.anything()) as fc.Arbitrary<never>;
  fc.assert(
    fc.property(any, any, any, any, list, list, (a, b, c, d, proof, leaves) => {
      return !(
        verifyInclusion({ sha256, leaf: a, index: b, size: c, proof, root: d }) ||
        verifyRange({ sha256, leaves, start: b, size: c, proof, root: d })
      );
    }),
    { numRuns: 2000 },
  );
});

// --- text --------------------------------------------------------------------------------------------------------

t.test('base64: as Buffer writes it, and one text per byte string', async (t) => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
      const text = toBase64(bytes);
      const back = fromBase64(text);
      return text === Buffer.from(bytes).toString('base64') && back !== undefined && equalBytes(back, bytes);
    }),
  );
  fc.assert(
    fc.property(
      fc.string({ unit: fc.constantFrom('A', 'B', 'w', 'Q', '/', '+', '=', '-', ' '), maxLength: 12 }),
      (text) => {
        const bytes = fromBase64(text);
        return bytes === undefined || toBase64(bytes) === text;
      },
    ),
    { numRuns: 5000 },
  );
  for (const bad of [
    'A',
    'AA',
    'AAA',
    'AA=',
    'A===',
    '====',
    'AB==',
    'AAB=',
    'AA==AAAA',
    'AA-_',
    'AAAA\n',
    ' AAA',
    'AA=A',
  ]) {
    t.equal(fromBase64(bad), undefined, JSON.stringify(bad));
  }
});

t.test('UTF-8: as TextEncoder writes it', async (t) => {
  fc.assert(
    fc.property(fc.string({ unit: 'binary' }), (text) => equalBytes(encodeUtf8(text), new TextEncoder().encode(text))),
    { numRuns: 500 },
  );
  for (const code of [0, 0x7f, 0x80, 0x7ff, 0x800, 0xd7ff, 0xe000, 0xffff, 0x10000, 0x10ffff]) {
    const text = String.fromCodePoint(code);
    t.ok(equalBytes(encodeUtf8(text), new TextEncoder().encode(text)), code.toString(16));
  }
  t.ok(isWellFormed('a\u{1F600}b'));
  for (const bad of ['\uD800', '\uDC00', 'a\uD83Db', '\uDE00\uD83D', '\uD83D\uD83D\uDE00']) {
    t.notOk(isWellFormed(bad));
    t.throws(() => encodeUtf8(bad));
  }
});

// --- notes -------------------------------------------------------------------------------------------------------

t.test('a published note verifies', async (t) => {
  // The example of golang.org/x/mod/sumdb/note.
  const key = fromBase64('ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW')!;
  const publicKey = key.slice(1);
  const text =
    'If you think cryptography is the answer to your problem,\n' + "then you don't know what your problem is.\n";
  const line =
    '\u2014 PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpRZb6KE6RyyBwJnAM=\n';
  const note = parseNote(`${text}\n${line}`);
  if ('refused' in note) return t.fail(note.refused);
  t.equal(note.text, text);
  const [signature] = note.signatures;
  t.equal(signature?.name, 'PeterNeumann');
  t.same(signature?.keyId, noteKeyId(sha256, 'PeterNeumann', publicKey));
  t.equal(verdict(publicKey, encodeUtf8(note.text), signature!.signature), true);
  t.equal(verdict(publicKey, encodeUtf8(`${note.text}\n`), signature!.signature), false);
});

t.test('a checkpoint with a quorum of signatures survives a round trip', async (t) => {
  const text = checkpointText({
    origin: 'example.org/log',
    size: 2 ** 53 - 1,
    root: tree[0]!,
    extensions: ['epoch 3', 'x y'],
  });
  t.equal(text, `example.org/log\n9007199254740991\n${toBase64(tree[0]!)}\nepoch 3\nx y\n`);
  const signatures: NoteSignature[] = [1, 2, 3].map((id) => {
    const { publicKey, key } = signer(id);
    const name = `replica-${id}`;
    return { name, keyId: noteKeyId(sha256, name, publicKey), signature: sign(null, encodeUtf8(text), key) };
  });
  const note = formatNote(text, signatures);
  const parsed = parseNote(note);
  if ('refused' in parsed) return t.fail(parsed.refused);
  t.equal(formatNote(parsed.text, parsed.signatures), note);
  for (const [i, { name, signature }] of parsed.signatures.entries()) {
    t.equal(name, `replica-${i + 1}`);
    t.equal(verdict(signer(i + 1).publicKey, encodeUtf8(parsed.text), signature), true);
  }
  const checkpoint = parseCheckpointText(parsed.text);
  if ('refused' in checkpoint) return t.fail(checkpoint.refused);
  t.equal(checkpointText(checkpoint), text);
  t.equal(checkpoint.size, 2 ** 53 - 1);
  t.same(checkpoint.root, tree[0]);
  t.same(checkpoint.extensions, ['epoch 3', 'x y']);
});

t.test('notes: a hostile corpus', async (t) => {
  const line = `\u2014 n ${toBase64(new Uint8Array(68))}\n`;
  const named = (name: string) => `\u2014 ${name} ${toBase64(new Uint8Array(68))}\n`;
  const corpus: readonly (readonly [string, string])[] = [
    ['', 'note-no-signature'],
    ['text\n', 'note-no-signature'],
    ['text\n\n', 'note-no-signature'],
    ['\n\n', 'note-text'],
    [`\n\n${line}`, 'note-text'],
    [`text\n${line}`, 'note-no-signature'],
    [`text\n\n${line.slice(0, -1)}`, 'note-signature-line'],
    [`text\n\n${line}more\n`, 'note-signature-line'],
    [`text\n\n${line}\n`, 'note-no-signature'],
    [`text\n\n- n ${toBase64(new Uint8Array(68))}\n`, 'note-signature-line'],
    [`text\n\n\u2014 n\n`, 'note-signature-line'],
    [`text\n\n\u2014  n ${toBase64(new Uint8Array(68))}\n`, 'note-signature-line'],
    [`text\n\n\u2014 n AAAA\n`, 'note-signature-line'],
    [`text\n\n\u2014 n AAAAAA==\n`, 'note-signature-line'],
    [`text\n\n\u2014 n AAAAAAB=\n`, 'note-signature-line'],
    [`text\n\n\u2014 n ${toBase64(new Uint8Array(9000))}\n`, 'note-signature-line'],
    [`text\n\n${named('a+b')}`, 'note-signature-line'],
    [`text\n\n${named('a\u00a0b')}`, 'note-signature-line'],
    [`text\n\n${named('a\u0085b')}`, 'note-signature-line'],
    [`text\n\n${named('n'.repeat(256))}`, 'note-signature-line'],
    [`text\n\n${line}${line}`, 'note-duplicate-signature'],
    [`te\u0000xt\n\n${line}`, 'note-text'],
    [`te\txt\n\n${line}`, 'note-text'],
    [`text\r\n\r\n${line}`, 'note-text'],
    [`te\uD800xt\n\n${line}`, 'note-text'],
    [`${'x'.repeat(noteCharsMax)}\n\n${line}`, 'note-too-large'],
    [
      `text\n\n${Array.from({ length: noteSignaturesMax + 1 }, (_, i) => named(`n${i}`)).join('')}`,
      'note-too-many-signatures',
    ],
  ];
  for (const [note, code] of corpus) t.same(parseNote(note), { refused: code }, JSON.stringify(note.slice(0, 40)));
  // The text may hold blank lines and lines that look like signatures; only the last block counts.
  const nested = parseNote(`a\n\n${line}\n${named('m')}`);
  t.equal('refused' in nested ? nested.refused : nested.text, `a\n\n${line}`);
  const other = parseNote(`text\n\n\u2014 n AAAAAAA=\n`);
  t.equal('refused' in other ? other.refused : other.signatures[0]?.signature.length, 1);

  const good = { name: 'n', keyId: new Uint8Array(4), signature: new Uint8Array(64) };
  t.ok(formatNote('text\n', [good]));
  t.throws(() => formatNote('text', [good]));
  t.throws(() => formatNote('', [good]));
  t.throws(() => formatNote('text\n', []));
  t.throws(() => formatNote('text\n', [good, good]));
  t.throws(() => formatNote('text\n', [{ ...good, name: 'a b' }]));
  t.throws(() => formatNote('text\n', [{ ...good, keyId: new Uint8Array(5) }]));
  t.throws(() => formatNote('text\n', [{ ...good, name: `n AAAAAAA=\n\u2014 m` }]));
  t.throws(() => formatNote('text\n', [{ ...good, name: `n AAAAAAA=\n\n\u2014 m` }]));

  fc.assert(
    fc.property(
      fc.string({ unit: fc.constantFrom('\n', '\u2014', ' ', 'n', 'A', '=', '+', '1'), maxLength: 60 }),
      (text) => {
        const parsed = parseNote(text);
        return 'refused' in parsed || formatNote(parsed.text, parsed.signatures) === text;
      },
    ),
    { numRuns: 5000 },
  );
});

t.test('checkpoints: a hostile corpus', async (t) => {
  const root = toBase64(tree[0]!);
  const corpus: readonly (readonly [string, string])[] = [
    ['', 'checkpoint-text'],
    ['o', 'checkpoint-text'],
    ['o\n', 'checkpoint-text'],
    [`o\n1\n${root}`, 'checkpoint-text'],
    [`\n1\n${root}\n`, 'checkpoint-origin'],
    [`${'o'.repeat(5000)}\n1\n${root}\n`, 'checkpoint-origin'],
    [`o\n\n${root}\n`, 'checkpoint-size'],
    [`o\n01\n${root}\n`, 'checkpoint-size'],
    [`o\n-1\n${root}\n`, 'checkpoint-size'],
    [`o\n+1\n${root}\n`, 'checkpoint-size'],
    [`o\n1e3\n${root}\n`, 'checkpoint-size'],
    [`o\n0x1\n${root}\n`, 'checkpoint-size'],
    [`o\n1 \n${root}\n`, 'checkpoint-size'],
    [`o\n9007199254740992\n${root}\n`, 'checkpoint-size'],
    [`o\n99999999999999999999\n${root}\n`, 'checkpoint-size'],
    [`o\n1\n${root.slice(0, -1)}\n`, 'checkpoint-root'],
    [`o\n1\n${toBase64(new Uint8Array(31))}\n`, 'checkpoint-root'],
    [`o\n1\n${toBase64(new Uint8Array(33))}\n`, 'checkpoint-root'],
    [`o\n1\n${root}\n\n`, 'checkpoint-extensions'],
    [`o\n1\n${root}\na\n\nb\n`, 'checkpoint-extensions'],
    [`o\n1\n${root}\n${'a\n'.repeat(65)}`, 'checkpoint-extensions'],
    [`o\n1\n${root}\n${'a'.repeat(5000)}\n`, 'checkpoint-extensions'],
    [`o\n1\n${root}\n\u0001\n`, 'checkpoint-text'],
    [`o\r\n1\r\n${root}\r\n`, 'checkpoint-text'],
  ];
  for (const [text, code] of corpus)
    t.same(parseCheckpointText(text), { refused: code }, JSON.stringify(text.slice(0, 40)));
  const good = { origin: 'o', size: 1, root: tree[0]!, extensions: [] };
  t.equal(checkpointText({ ...good, size: 0 }), `o\n0\n${root}\n`);
  for (const size of [-1, 0.5, 2 ** 53, Number.NaN, 1e21]) t.throws(() => checkpointText({ ...good, size }));
  t.throws(() => checkpointText({ ...good, origin: '' }));
  t.throws(() => checkpointText({ ...good, origin: `o\n1\n${root}` }));
  t.throws(() => checkpointText({ ...good, extensions: ['a\nb'] }));
  t.throws(() => checkpointText({ ...good, extensions: [''] }));
  t.throws(() => checkpointText({ ...good, root: new Uint8Array(31) }));
});

// --- encryption -----------------------------------------------------------------------------------------------------

const weak = { allowWeakCost: true } as const;
const weakCost = { n: 16, r: 1, p: 1 };
const secret = ascii('thirty-two bytes of seed, say so');

t.test('encryption at the default cost', async (t) => {
  const envelope = await encrypt({ secret, passphrase: 'correct horse', context: 'replica 1' });
  t.same(envelope.kdf, { name: 'scrypt', n: 2 ** 17, r: 8, p: 1 });
  const text = JSON.stringify(envelope);
  t.notMatch(text, toBase64(secret));
  t.same(await decryptEnvelope(JSON.parse(text), { passphrase: 'correct horse', context: 'replica 1' }), {
    secret: Buffer.from(secret),
  });
  t.same(await decryptEnvelope(JSON.parse(text), { passphrase: 'correct hors', context: 'replica 1' }), {
    refused: 'decrypt-wrong-passphrase-or-damaged',
  });
});

t.test('encryption: round trips, wrong passphrases and contexts', async (t) => {
  const passphrase = 'p\u00e4ss';
  const envelope = await encrypt({ secret, passphrase, context: 'c', cost: weakCost, ...weak });
  const again = await encrypt({ secret, passphrase, context: 'c', cost: weakCost, ...weak });
  t.not(envelope.salt, again.salt);
  t.not(envelope.nonce, again.nonce);
  t.not(envelope.ciphertext, again.ciphertext);
  const attempt = (p: string, context: string) => decryptEnvelope(envelope, { passphrase: p, context, ...weak });
  t.same(await attempt(passphrase, 'c'), { secret: Buffer.from(secret) });
  t.same(await attempt('pa\u0308ss', 'c'), { secret: Buffer.from(secret) }, 'the same text, composed otherwise');
  const refusal = { refused: 'decrypt-wrong-passphrase-or-damaged' };
  for (const wrong of ['', 'pass', `${passphrase} `, '\uD800']) t.same(await attempt(wrong, 'c'), refusal);
  t.same(await attempt(passphrase, 'd'), refusal);
  t.same(await attempt(passphrase, ''), refusal);
  t.same(
    await decryptEnvelope(envelope, { passphrase, context: 'c' }),
    { refused: 'decrypt-cost' },
    'weak only where allowed',
  );

  const options = { secret, passphrase, context: 'c', cost: weakCost };
  await t.rejects(encrypt(options), RangeError);
  await t.rejects(encrypt({ ...options, ...weak, passphrase: '' }));
  await t.rejects(encrypt({ ...options, ...weak, secret: new Uint8Array(0) }), RangeError);
  await t.rejects(encrypt({ ...options, ...weak, secret: new Uint8Array(70_000) }), RangeError);
  await t.rejects(encrypt({ ...options, ...weak, cost: { n: 17, r: 1, p: 1 } }), RangeError);
});

t.test('encryption: every flipped bit of the file is refused', async (t) => {
  const text = Buffer.from(
    JSON.stringify(await encrypt({ secret, passphrase: 'p', context: 'c', cost: weakCost, ...weak })),
    'latin1',
  );
  let opened = 0;
  for (let bit = 0; bit < text.length * 8; bit++) {
    const damaged = Buffer.from(text);
    damaged[bit >> 3]! ^= 1 << (bit & 7);
    let envelope: unknown;
    try {
      envelope = JSON.parse(damaged.toString('latin1'));
    } catch {
      continue;
    }
    if (!('refused' in (await decryptEnvelope(envelope, { passphrase: 'p', context: 'c', ...weak })))) opened += 1;
  }
  t.equal(opened, 0);
});

t.test('encryption: costs and forms out of bounds', async (t) => {
  const envelope = await encrypt({ secret, passphrase: 'p', context: 'c', cost: weakCost, ...weak });
  const withCost = (n: unknown, r: unknown, p: unknown) => ({ ...envelope, kdf: { name: 'scrypt', n, r, p } });
  const costs: readonly (readonly [number, number, number])[] = [
    [2 ** 14, 8, 1],
    [2 ** 21, 8, 1],
    [2 ** 30, 8, 1],
    [2 ** 17, 1024, 1],
    [2 ** 17, 8, 1000],
    [2 ** 17 + 1, 8, 1],
    [2 ** 18, 1, 1],
    [0, 8, 1],
    [1, 8, 1],
    [2 ** 17, 0, 1],
    [2 ** 17, 8, 0],
    [-(2 ** 17), -8, 1],
    [2 ** 17, 8.5, 1],
    [2, 2 ** 40, 1],
    [2, 1, 2 ** 40],
  ];
  for (const [n, r, p] of costs) {
    t.same(
      await decryptEnvelope(withCost(n, r, p), { passphrase: 'p', context: 'c' }),
      { refused: 'decrypt-cost' },
      `${n} ${r} ${p}`,
    );
  }
  for (const [n, r, p] of costs.slice(1)) {
    t.same(await decryptEnvelope(withCost(n, r, p), { passphrase: 'p', context: 'c', ...weak }), {
      refused: 'decrypt-cost',
    });
  }
  const { salt: _, ...saltless } = envelope;
  const forms: readonly unknown[] = [
    undefined,
    null,
    0,
    'text',
    [],
    {},
    saltless,
    { ...envelope, extra: 1 },
    { ...envelope, version: 2 },
    { ...envelope, version: '1' },
    { ...envelope, cipher: 'aes-256-gcm' },
    { ...envelope, kdf: null },
    { ...envelope, kdf: { ...envelope.kdf, name: 'pbkdf2' } },
    { ...envelope, kdf: { ...envelope.kdf, extra: 1 } },
    withCost('16', 1, 1),
    withCost(undefined, 1, 1),
    { ...envelope, salt: toBase64(new Uint8Array(31)) },
    { ...envelope, nonce: toBase64(new Uint8Array(11)) },
    { ...envelope, nonce: `${envelope.nonce}\n` },
    { ...envelope, ciphertext: '' },
    { ...envelope, ciphertext: toBase64(new Uint8Array(16)) },
    { ...envelope, ciphertext: toBase64(new Uint8Array(70_000)) },
    { ...envelope, ciphertext: 7 },
  ];
  for (const form of forms) {
    t.same(await decryptEnvelope(form, { passphrase: 'p', context: 'c', ...weak }), { refused: 'decrypt-format' });
  }
});

// --- helpers -----------------------------------------------------------------------------------------------------

function bits(n: number): number {
  return n.toString(2).replaceAll('0', '').length;
}

/** Returns the side of each sibling on the path to the root. An inclusion proof depends on this shape. */
function sides(index: number, size: number): string {
  if (size === 1) return '';
  const k = split(size);
  return index < k ? `${sides(index, k)}r` : `${sides(index - k, size - k)}l`;
}

function littleEndian(value: bigint): Uint8Array {
  return hex(value.toString(16).padStart(64, '0')).slice().reverse();
}

function challenge(R: Bytes, A: Bytes, message: Bytes): bigint {
  return (
    BigInt(
      `0x${toHex(
        native
          .sha512(concat(R, A, message))
          .slice()
          .reverse(),
      )}`,
    ) % L
  );
}

function timesL(point: Point): Point {
  return point.multiplyUnsafe(L - 1n).add(point);
}

/** Returns the distinct 32-byte values at the start and the end of each hex string in a file of vectors. */
function hexIn(value: unknown): Bytes[] {
  const found = new Set<string>();
  JSON.stringify(value, (_, item: unknown) => {
    const isHex = typeof item === 'string' && item.length >= 64 && fromHex(item) !== undefined;
    if (isHex) for (const part of [item.slice(0, 64), item.slice(-64)]) found.add(part);
    return item;
  });
  return [...found].map(hex);
}

function pointOfOrder8(): Point {
  return Point.fromHex('26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05');
}

function decodes(encoding: Bytes): boolean {
  try {
    Point.fromBytes(encoding);
    return true;
  } catch {
    return false;
  }
}

function privateKey(seed: Bytes): KeyObject {
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), seed]);
  return createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
}

function publicKeyObject(publicKey: Bytes): KeyObject {
  const der = Buffer.concat([Buffer.from('302a300506032b6570032100', 'hex'), publicKey]);
  return createPublicKey({ key: der, format: 'der', type: 'spki' });
}

function signer(id: number): { readonly publicKey: Uint8Array; readonly key: KeyObject } {
  const key = privateKey(native.sha256(ascii(`signer ${id}`)));
  return { publicKey: Uint8Array.from(createPublicKey(key).export({ format: 'der', type: 'spki' }).subarray(12)), key };
}
