// What a node does with the notices of honest and of hostile nodes. The nodes have real folders, and no network.

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { Notices } from '../../../daemon/access/notices.ts';
import { labelOf, NO_END, REVOCATION, sealClaim } from '../../../daemon/access/token-claims.ts';
import { TokenHolders } from '../../../daemon/access/token-holders.ts';
import { idOf } from '../../../daemon/access/token-record.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { decodeNotice, type NoticeContent, signNotice } from '../../../keys/notice.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { NOTICE_FINGERPRINT_BYTES, NOTICES_MAX } from '../../../protocol/wire/limits.ts';
import { eventually } from '../../support/eventually.ts';
import { testdir } from '../../support/testdir.ts';
import * as fixture from '../../support/wire/fixtures.ts';

const epochs = new EpochChain({ genesis: fixture.genesisWith(), crypto: native });
const { chainId } = epochs.last;
const root = testdir(t);
let folders = 0;

function createNode(t: Test, member: string, { secret = SecretKey.generate(), isKnown = true } = {}) {
  const dataDir = join(root, String(folders++));
  mkdirSync(dataDir);
  const reader = SecretKey.generate().publicKey;
  const logger = { info() {}, warn: (fields: object) => t.fail('a warning', fields) } as never;
  const parts = { config: { dataDir, member }, keys: [secret], reader, epochs, isKnownReader: () => isKnown, logger };

  const start = () => {
    const notices = new Notices(parts);
    notices.start();
    t.teardown(() => notices.close());
    return notices;
  };
  return { secret, reader, start, tokens: new TokenStore(dataDir), holders: new TokenHolders(dataDir) };
}

function forge(content: Partial<NoticeContent>, secret = SecretKey.generate()): Bytes {
  const readers = [secret.publicKey, secret.publicKey] as const;
  return signNotice(secret, chainId, { serial: 1, readers, name: 'liar', claims: new Uint8Array(), ...content }).bytes;
}

t.test('AUTH-26: a node without the record can neither end a token, nor pose as its holder', async (t) => {
  const node = createNode(t, 'north');
  const { token } = await node.tokens.create('shop', ['read']);
  const other = await node.tokens.create('other', ['read']);
  const [id, otherId] = ['shop', 'other'].map((name) => idOf(node.tokens.readRecord(name)!)) as [string, string];
  const notices = node.start();

  const liar = SecretKey.generate();
  const liarKey = toHex(liar.publicKey);
  const label = Buffer.from(labelOf(id), 'hex');
  const guesses = [token, labelOf(id), otherId].map((guess) => sealClaim(guess, liarKey, REVOCATION).subarray(16));
  const claims = concat(
    ...guesses.map((guess) => concat(label, guess)),
    decodeNotice(notices.own[0]!)!.claims,
    sealClaim(id, toHex(node.secret.publicKey), REVOCATION),
    sealClaim(otherId, liarKey, REVOCATION),
  );
  t.ok(notices.receive([forge({ claims }, liar)]));

  await eventually('the one genuine claim is applied', () => node.tokens.authenticate(other.token) === null);
  await eventually('the notice is saved', () => node.holders.compare(new Map([[otherId, []]])).all.length > 0);
  t.not(node.tokens.authenticate(token), null);
  t.strictSame(node.holders.compare(new Map([[id, [REVOCATION]]])).all, []);
});

t.test('AUTH-26: no claim prolongs a token, and a missed rotation still counts', async (t) => {
  const north = createNode(t, 'north');
  const second = createNode(t, 'second', { isKnown: false });
  const { token: first } = await north.tokens.create('shop', ['read']);
  await second.tokens.import(north.tokens.export());
  const rotate = async (oldToken: string, overlapMs: number) =>
    ((await north.tokens.rotate('shop', { oldToken, overlapMs, until: Infinity })) as { token: string }).token;
  await rotate(await rotate(first, 0), 3_600_000);

  const notices = second.start();
  notices.receive(north.start().own);
  await eventually('the first token has ended', () => second.tokens.check(first).status === 'expired');

  const thief = SecretKey.generate();
  const id = idOf(north.tokens.readRecord('shop')!);
  notices.receive([forge({ claims: sealClaim(id, toHex(thief.publicKey), { created: NO_END, end: NO_END }) }, thief)]);
  await eventually('the claim is seen', () => second.holders.compare(new Map([[id, []]])).all.includes('liar'));
  t.equal(second.tokens.check(first).status, 'expired');
});

t.test('AUTH-24: an older notice changes nothing, and a forged one is refused', async (t) => {
  const notices = createNode(t, 'north').start();
  const sponsor = SecretKey.generate();
  const old = SecretKey.generate().publicKey;
  const current = SecretKey.generate().publicKey;
  const naming = (reader: Bytes, serial: number) => forge({ serial, readers: [reader, reader] }, sponsor);
  t.notOk(notices.isOutdated(sponsor.publicKey, old));

  t.ok(notices.receive([naming(old, 1), naming(current, 2), naming(old, 1), naming(old, 2)]));
  const forged = Buffer.from(naming(old, 1));
  forged[39] = 3;
  for (const bytes of [forged, forged.subarray(1), new Uint8Array(1)]) t.notOk(notices.receive([bytes]));
  t.strictSame(
    [old, current].map((reader) => notices.isOutdated(sponsor.publicKey, reader)),
    [true, false],
  );
});

t.test(
  'AUTH-24: a restored node with a slow clock outdates its earlier notice, and learns its revocations',
  async (t) => {
    const node = createNode(t, 'north');
    const { token } = await node.tokens.create('shop', ['read']);
    const claims = sealClaim(idOf(node.tokens.readRecord('shop')!), toHex(node.secret.publicKey), REVOCATION);
    await node.tokens.hold(Buffer.from(JSON.stringify(node.tokens.export())));
    const notices = node.start();

    const serial = Date.now() + 1e9;
    notices.receive([forge({ serial, claims, name: 'north' }, node.secret)]);
    await eventually('the serial has risen', () => decodeNotice(notices.own[0]!)!.serial > serial);
    t.strictSame([node.tokens.authenticate(token), node.tokens.readHeld().size], [null, 0]);
  },
);

t.test('AUTH-24: strangers get no room, and a flood of known keys displaces nobody', async (t) => {
  const countOf = ({ known }: Notices) => known.length / NOTICE_FINGERPRINT_BYTES;
  const closed = createNode(t, 'south', { isKnown: false }).start();
  closed.receive([forge({})]);
  t.equal(countOf(closed), 1);

  const north = createNode(t, 'north');
  const second = createNode(t, 'second');
  await north.tokens.create('shop', ['read']);
  await second.tokens.import(north.tokens.export());
  const notices = north.start();
  for (let sent = 0; sent < NOTICES_MAX; sent++) notices.receive([forge({})]);
  t.equal(countOf(notices), NOTICES_MAX - 1);
  t.ok(notices.isOutdated(SecretKey.generate().publicKey, second.reader), 'without room, no credential counts');

  notices.receive(second.start().own);
  t.strictSame([countOf(notices), notices.hasNoticeOf(second.secret.publicKey)], [NOTICES_MAX - 1, true]);
});

t.test('AUTH-28: a returning node delays only the tokens that it shares', async (t) => {
  const north = createNode(t, 'north');
  const second = createNode(t, 'second');
  await north.tokens.create('shared', ['read']);
  await second.tokens.import(north.tokens.export());
  await north.tokens.create('own', ['read']);
  const before = north.start();
  const peer = second.start();
  before.receive(peer.own);
  await eventually('the notice is saved', () => north.holders.listSharedIds('shared').length > 0);
  await before.close();

  const notices = north.start();
  t.equal(notices.findTokenWait('own'), undefined);
  const wait = notices.findTokenWait('shared');
  t.type(wait, Promise);
  notices.recordContact(second.secret.publicKey, peer.known);
  await wait;
});
