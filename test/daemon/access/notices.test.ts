// What a node does with the notices of honest and of hostile nodes. The nodes have real folders, and no network.

import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { TimeBudget } from '../../../daemon/access/budget.ts';
import { createLocalCredentials, readOwnReaderKey } from '../../../daemon/access/local-credentials.ts';
import { noticeFolderOf, readStoredNotices } from '../../../daemon/access/notice-board.ts';
import { Notices } from '../../../daemon/access/notices.ts';
import { labelOf, NO_END, openClaims, REVOCATION, sealClaim } from '../../../daemon/access/token-claims.ts';
import { TokenHolders } from '../../../daemon/access/token-holders.ts';
import { idOf } from '../../../daemon/access/token-record.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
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

function createNode(t: Test, member: string, { isKnownReader = (_: Bytes): boolean => true, chain = epochs } = {}) {
  const dataDir = join(root, String(folders++));
  mkdirSync(dataDir);
  const secret = SecretKey.generate();
  const reader = SecretKey.generate().publicKey;
  const logger = { info() {}, warn: (fields: object) => t.fail('a warning', fields) } as never;
  const parts = { config: { dataDir, member }, keys: [secret], reader, epochs: chain, isKnownReader, logger };

  const start = () => {
    const notices = new Notices(parts);
    notices.start();
    t.teardown(() => notices.close());
    return notices;
  };
  return { dataDir, secret, reader, start, tokens: new TokenStore(dataDir), holders: new TokenHolders(dataDir) };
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
  const second = createNode(t, 'second', { isKnownReader: () => false });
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

  t.ok(notices.receive([naming(old, 1), naming(current, 2), naming(old, 1)]));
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
  const closed = createNode(t, 'south', { isKnownReader: () => false }).start();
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

t.test('AUTH-24: nodes agree on one of two notices with the same serial, and then pass on neither', async (t) => {
  const liar = SecretKey.generate();
  const north = createNode(t, 'north').start();
  const south = createNode(t, 'south').start();
  north.receive([forge({ name: 'one' }, liar)]);
  south.receive([forge({ name: 'two' }, liar)]);

  south.receive(north.listMissing(south.known));
  north.receive(south.listMissing(north.known));
  t.strictSame([north.listMissing(south.known), south.listMissing(north.known)], [[], []]);
});

t.test('AUTH-24: a full board has room again when the keys of a flood have lost their grants', async (t) => {
  const observer = createNode(t, 'second');
  const { own } = observer.start();
  const key = observer.secret.publicKey;
  let isFloodGranted = true;
  const isKnownReader = (each: Bytes) => isFloodGranted || toHex(each) === toHex(key);
  const notices = createNode(t, 'north', { isKnownReader }).start();
  for (let sent = 0; sent < NOTICES_MAX; sent++) notices.receive([forge({})]);
  const reads = () => notices.receive(own) && !notices.isOutdated(key, observer.reader);
  t.notOk(reads());

  isFloodGranted = false;
  await eventually("the observer's commands read", reads);
  t.equal(notices.known.length / NOTICE_FINGERPRINT_BYTES, NOTICES_MAX - 1);
});

t.test("AUTH-24: a flood of notices gets one write a second, and does not delay a holder's", async (t) => {
  const north = createNode(t, 'north');
  const second = createNode(t, 'second');
  await north.tokens.create('shop', ['read']);
  await second.tokens.import(north.tokens.export());
  const startedAt = performance.now();
  const notices = north.start();
  const listSaved = () => readStoredNotices(north.dataDir).map(({ name }) => name);

  for (let sent = 0; sent < 400; sent++) notices.receive([forge({})]);
  await eventually('the burst is used up', () => listSaved().length > 33);
  notices.receive(second.start().own);
  await eventually("the holder's notice is saved", () => listSaved().includes('second'));
  t.ok(readdirSync(noticeFolderOf(north.dataDir)).length <= 35 + (performance.now() - startedAt) / 1_000);
});

t.test('AUTH-24: a node that stops saves the notices that it has just got', async (t) => {
  const north = createNode(t, 'north');
  const notices = north.start();
  await setImmediate();
  notices.receive([forge({})]);
  await notices.close();
  t.equal(readStoredNotices(north.dataDir).length, 1);
});

t.test('AUTH-26: a notice with many wrong seals is not read to its end', async (t) => {
  const id = 'ab'.repeat(32);
  const liar = SecretKey.generate();
  const copied = sealClaim(id, 'another key', REVOCATION);
  const countAfter = (wrong: number) => {
    const claims = concat(...Array(wrong).fill(copied), sealClaim(id, toHex(liar.publicKey), REVOCATION));
    return openClaims(decodeNotice(forge({ claims }, liar))!, new Map([[labelOf(id), id]])).size;
  };
  t.strictSame([countAfter(1), countAfter(1_000)], [1, 0]);
});

t.test("AUTH-27: a member's replaced key no longer counts as a holder", async (t) => {
  const [first, ...rest] = epochs.last.members;
  const second = createNode(t, first!.name);
  const before = { ...epochs.last, members: [{ ...first, publicKey: second.secret.publicKey }, ...rest] };
  const chain = { last: before as object, documents: [before as object] };
  const north = createNode(t, 'north', { chain: chain as never });
  await north.tokens.create('shop', ['read']);
  await second.tokens.import(north.tokens.export());
  const revocation = new Map([[idOf(north.tokens.readRecord('shop')!), [REVOCATION]]]);
  const countUnconfirmed = () => north.holders.compare(revocation).unconfirmed.length;

  const notices = north.start();
  const { own } = second.start();
  notices.receive(own);
  await eventually('the old key counts', () => countUnconfirmed() === 1);

  chain.last = { ...epochs.last, epoch: epochs.last.epoch + 1 };
  chain.documents.push(chain.last);
  await eventually('the old key is dropped', () => countUnconfirmed() === 0);
  t.ok(notices.receive(own));
  t.notOk(notices.hasNoticeOf(second.secret.publicKey), 'a replay does not bring it back');
});

t.test('AUTH-28: a token that was imported while the node was down waits for the first round', async (t) => {
  const north = createNode(t, 'north');
  const second = createNode(t, 'second');
  const before = second.start();
  before.receive(north.start().own);
  await eventually('the notice is saved', () => readStoredNotices(second.dataDir).length > 0);
  await before.close();

  await north.tokens.create('shop', ['read']);
  await second.tokens.import(north.tokens.export());
  await second.holders.markImported(idOf(north.tokens.readRecord('shop')!), 'shop', 'north');
  const notices = second.start();
  const wait = notices.findTokenWait('shop');
  t.type(wait, Promise);
  notices.endFirstRound();
  await wait;
});

t.test("AUTH-25: an outdated read credential spends nothing of its sponsor's budget", async (t) => {
  const sponsor = SecretKey.generate().publicKey;
  const reader = SecretKey.generate().publicKey;
  let isOutdated = false;
  const named = new Set([toHex(sponsor)]);
  const budget = new TimeBudget({ isBusy: () => true, named, isOutdated: () => isOutdated });
  const own = budget.accountOfClient('10.0.0.1', sponsor);
  const copy = budget.accountOfClient('10.0.0.2', reader, sponsor);
  t.equal(copy.share.name, own.share.name);

  isOutdated = true;
  t.not(copy.share.name, own.share.name);
  t.strictSame([budget.payerOf(reader, sponsor), budget.payerOf(sponsor, sponsor)], [reader, sponsor]);
});

t.test('AUTH-25: a start that cannot write its read credential leaves no outdated one', async (t) => {
  const { dataDir, secret } = createNode(t, 'north');
  const start = () => createLocalCredentials({ dataDir } as NodeConfig, [secret], chainId, [], { warn() {} } as never);
  await start();
  t.not(readOwnReaderKey({ dataDir } as NodeConfig), null);

  mkdirSync(join(dataDir, 'reader.json.partial'));
  await start();
  t.equal(readOwnReaderKey({ dataDir } as NodeConfig), null, 'so the commands use the replica key');
});
