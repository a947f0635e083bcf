// Grants and issuers at their edges: the range of each field, the moment of an end, and a full list.

import t from 'tap';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { encodeGrant, type GrantChange, grantIn, NO_END, SHARE_MAX } from '../../../protocol/chain/grant.ts';
import {
  accessProblem,
  endsBetween,
  type Grants,
  grantAt,
  ISSUER_GRANTS_MAX,
  isSelfAuthorised,
  withChange,
} from '../../../protocol/engine/grants.ts';
import { controlFlaw } from '../../../protocol/epoch/control.ts';
import { decodeEpoch } from '../../../protocol/epoch/document.ts';
import { judgeControl } from '../../../protocol/epoch/successor.ts';
import { controlFor, EpochWorld, opened, replicaKey, sha256 } from '../../support/core/epoch-world.ts';

const world = new EpochWorld();
const { epoch } = world;
const issuer = replicaKey('issuer').publicKey;
const client = replicaKey('client').publicKey;
const usual: GrantChange = { issuer, client, epoch: 0, serial: 1, share: 1, end: NO_END };
const encoded = (fields: Partial<GrantChange> = {}) =>
  encodeGrant(epoch.chainId, { ...usual, ...fields }, () => new Uint8Array(64));
const listOf = (fields: Partial<GrantChange>): Grants =>
  withChange([{ issuer, serial: 0, grants: new Map() }], { ...usual, ...fields }, 0);

t.test('GRANT-2: a grant has its tag, its exact length, and every number in range', async (t) => {
  t.ok(grantIn({ transactions: [encoded({ share: SHARE_MAX })] }));
  const malformed = {
    tag: encoded().fill(0, 1, 2),
    length: concat(encoded(), Uint8Array.of(0)),
    epoch: encoded().fill(0xff, 48, 56),
    serial: encoded({ serial: 0 }),
    end: encoded({ end: NO_END + 1 }),
  };
  for (const [field, bytes] of Object.entries(malformed)) t.equal(grantIn({ transactions: [bytes] }), null, field);
});

t.test('GRANT-5: only a single grant carries its own authority', async (t) => {
  const bundles = [[], [encoded()], [encoded(), encoded()]].map((transactions) => ({ transactions }));
  t.strictSame(bundles.map(isSelfAuthorised), [false, true, false]);
});

t.test('GRANT-4: a grant is gone at its end, and a revocation leaves no row', async (t) => {
  const lists = listOf({ end: 10 });
  t.strictSame(
    [8, 9, 10].map((from) => endsBetween(lists, from, from + 1)),
    [false, true, false],
  );
  const revocation = { ...usual, client: issuer, serial: 2, share: 0 };
  t.strictSame(
    [9, 10].map((time) => withChange(lists, revocation, time)[0]!.grants.size),
    [1, 0],
  );
});

t.test('the first of the largest shares counts', async (t) => {
  const lists = [1, 3, 3, 2].flatMap((share, index) => listOf({ share, end: 10 + index }));
  t.has(grantAt(lists, client, 0), { share: 3, end: 11 });
});

t.test('GRANT-3: a full list takes a revocation of an unknown client, but no grant', async (t) => {
  const grants = new Map(Array.from({ length: ISSUER_GRANTS_MAX }, (_, i) => [toHex(Uint8Array.of(i >> 8, i)), usual]));
  const problem = (share: number) =>
    accessProblem([{ issuer, serial: 0, grants }], epoch, world.chainState.head.header, {
      ...world.bundle('x'),
      transactions: [encoded({ share })],
    });
  t.strictSame([0, 1].map(problem), [null, 'grant-refused']);
});

t.test('issuers are whole, valid and distinct keys', async (t) => {
  const control = (...issuers: Bytes[]) =>
    controlFor(epoch, { changes: [{ change: 'set-issuers', issuers }], by: ['a', 'b', 'c'] });
  t.throws(() => control(issuer.subarray(1)), /within its bounds/, 'the encoder checks its result with the decoder');
  t.has(controlFlaw(native, epoch.chainId, opened(control(new Uint8Array(32)))), { refused: 'control-key' });
  t.has(judgeControl(epoch, opened(control(issuer, issuer)), null), { refused: 'control-key-taken' });
  t.ok('refused' in decodeEpoch(sha256, Uint8Array.of(1)), 'a document that is not a list');
});
