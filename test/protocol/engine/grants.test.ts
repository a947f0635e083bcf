// Permissioned chains (docs/manual/access.md):
// grants and issuers, the chain state, one core, simulated clusters and both APIs.
// Suite: long.

import t from 'tap';
import { isForApp } from '../../../client/system.ts';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { TimeBudget } from '../../../daemon/access/budget.ts';
import { ClientSlots } from '../../../daemon/transport/client-slots.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { fillWhileQuiet } from '../../../lab/sim/users/no-ops.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { keyPair } from '../../../lab/sim/world/signatures.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { asHeight, asMillis, asReplicaId, asWallTime, type Hash } from '../../../protocol/base/types.ts';
import type { Bundle, SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeGrant, type GrantChange, grantChangeIn, NO_END, SHARE_MAX } from '../../../protocol/chain/grant.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { BLOCK_OPENINGS_MAX } from '../../../protocol/engine/client-sessions.ts';
import {
  accessProblem,
  activeGrantAt,
  anyGrantEndsBetween,
  type Grants,
  grantsAtStart,
  ISSUER_GRANTS_MAX,
  isSelfAuthorised,
  withGrantChange,
} from '../../../protocol/engine/grants.ts';
import { Mempool } from '../../../protocol/engine/mempool.ts';
import { noOpAt } from '../../../protocol/engine/no-op.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { controlFlaw } from '../../../protocol/epoch/control.ts';
import { decodeEpoch, encodeEpoch } from '../../../protocol/epoch/document.ts';
import { judgeControl, nextEpoch } from '../../../protocol/epoch/successor.ts';
import { decodeKeyframe, encodeKeyframe } from '../../../protocol/recording/keyframe.ts';
import { verifyBundle } from '../../../protocol/verify/verify.ts';
import { controlFor, EpochWorld, opened, replicaKey, sha256, start } from '../../support/core/epoch-world.ts';
import { codes, other, proposal, Solo, small, T, text } from '../../support/core/solo.ts';
import { wipe } from '../../support/readmission.ts';
import { apiKey, bundleOf, world } from '../../support/sockets/gateway-world.ts';

t.setTimeout(300_000);

const north = keyPair('north');
const south = keyPair('south');
const alice = keyPair('alice');
const issuers = [toHex(north.publicKey), toHex(south.publicKey)];
const usual = { issuer: north.publicKey, client: alice.publicKey, epoch: 0, serial: 1, share: 10, end: NO_END };
const grant = ({ chainId }: { chainId: Hash }, more: Partial<GrantChange> = {}, by = north) =>
  encodeGrant(chainId, { ...usual, issuer: by.publicKey, ...more }, by.sign);
const byPrimary = { time: asWallTime(start), proposer: asReplicaId(0) };

function closed() {
  const w = new EpochWorld(undefined, { issuers });
  const { client } = w.bundle('x');
  return {
    w,
    change: (more: Partial<GrantChange> = {}, by = north) => w.bundle(grant(w.genesis, { client, ...more }, by)),
    problem: (bundle = w.bundle('x')) => w.chainState.accessProblem([], bundle),
    setIssuers(...keys: Bytes[]) {
      w.decide(
        w.bundle(controlFor(w.epoch, { changes: [{ change: 'set-issuers', issuers: keys }], by: ['a', 'b', 'c'] })),
      );
    },
  };
}

const epochWorld = new EpochWorld();
const { epoch } = epochWorld;
const issuer = replicaKey('issuer').publicKey;
const client = replicaKey('client').publicKey;
const usualChange: GrantChange = { issuer, client, epoch: 0, serial: 1, share: 1, end: NO_END };
const encoded = (fields: Partial<GrantChange> = {}) =>
  encodeGrant(epoch.chainId, { ...usualChange, ...fields }, () => new Uint8Array(64));
const listOf = (fields: Partial<GrantChange>): Grants =>
  withGrantChange([{ issuer, since: 0, serial: 0, grants: new Map() }], { ...usualChange, ...fields }, 0);

t.test('GRANT-2: a grant is signed for this chain, and carries nothing else', async (t) => {
  const { w } = closed();
  const holds = (...all: (Bytes | string)[]) =>
    verifyBundle(w.bundle(...all), { crypto: native, chainId: w.epoch.chainId });
  const good = grant(w.genesis);
  t.ok(holds(good));
  t.notOk(holds(good, 'smuggled'));
  t.notOk(holds(concat(good, text('smuggled'))));
  t.notOk(holds(grant({ chainId: other(1) })));
  t.notOk(holds(grant(w.genesis, { issuer: north.publicKey }, alice)));
  t.notOk(holds(grant(w.genesis, { share: 101 })));
  t.notOk(isForApp(good));
});

t.test('GRANT-2: a grant has its tag, its exact length, and every number in range', async (t) => {
  t.ok(grantChangeIn({ transactions: [encoded({ share: SHARE_MAX })] }));
  const malformed = {
    tag: encoded().fill(0, 1, 2),
    length: concat(encoded(), Uint8Array.of(0)),
    epoch: encoded().fill(0xff, 48, 56),
    serial: encoded({ serial: 0 }),
    name: encoded({ name: 'a\n' }),
    padding: encoded({ name: 'a\0b' }),
    end: encoded({ end: NO_END + 1 }),
  };
  for (const [field, bytes] of Object.entries(malformed))
    t.equal(grantChangeIn({ transactions: [bytes] }), null, field);
});

t.test('GRANT-3 GRANT-4 GRANT-5: each change runs once, in the list of its issuer', async (t) => {
  const { w, change, problem } = closed();
  t.equal(problem(), 'not-granted');
  t.equal(problem(change({}, alice)), 'grant-refused');
  t.equal(w.decide(change(), change(), w.bundle('too early')).bundles.length, 1);
  w.decide(change({ share: 0 }, south));
  t.equal(problem(), null, 'another issuer revokes nothing');
  w.decide(change({ serial: 2, share: 0 }));
  t.same([problem(), problem(change())], ['not-granted', 'grant-refused']);
  w.decide(change({ serial: 9, end: start + 5 }));
  t.same([problem(), problem(change({ serial: 2, share: 0 }))], [null, 'grant-refused']);
  w.decide(w.bundle('last'));
  t.equal(problem(), 'not-granted', 'the grant has ended');
});

t.test('GRANT-3: a full list takes a revocation of an unknown client, but no grant', async (t) => {
  const grants = new Map(
    Array.from({ length: ISSUER_GRANTS_MAX }, (_, i) => [toHex(Uint8Array.of(i >> 8, i)), usualChange]),
  );
  const problem = (share: number) =>
    accessProblem([{ issuer, since: 0, serial: 0, grants }], epoch, epochWorld.chainState.head.header, {
      ...epochWorld.bundle('x'),
      transactions: [encoded({ share })],
    });
  t.strictSame([0, 1].map(problem), [null, 'grant-refused']);
});

t.test('GRANT-4: a full list takes no new client until a grant ends', async (t) => {
  const { w, change, problem } = closed();
  const nth = (serial: number) => ({ ...usual, serial, client: sha256(text(`${serial}`)) });
  let grants = w.chainState.grants();
  for (let i = 1; i <= ISSUER_GRANTS_MAX; i++) grants = withGrantChange(grants, nth(i), 0);
  w.chainState.load({ ...w.chainState.dump(), grants });
  t.same([problem(change({ serial: 900 })), problem(change({}, south))], ['grant-refused', null]);
  w.decide(change({ ...nth(1), serial: 800, end: start }));
  w.decide(change({ serial: 900 }));
  t.equal(w.chainState.grants()[0]!.grants.size, ISSUER_GRANTS_MAX);
});

t.test('GRANT-4: a grant is gone at its end, and a revocation leaves no row', async (t) => {
  const lists = listOf({ end: 10 });
  t.strictSame(
    [8, 9, 10].map((from) => anyGrantEndsBetween(lists, from, from + 1)),
    [false, true, false],
  );
  const revocation = { ...usualChange, client: issuer, serial: 2, share: 0 };
  t.strictSame(
    [9, 10].map((time) => withGrantChange(lists, revocation, time)[0]!.grants.size),
    [1, 0],
  );
});

t.test('GRANT-1 GRANT-8: epochs, observers and keyframes', async (t) => {
  const { w, change, problem, setIssuers } = closed();
  w.decide(change({ serial: 7 }));
  setIssuers(alice.publicKey, north.publicKey);
  t.equal(problem(), null, 'the issuer stays');
  w.decide(change({ serial: 8, share: 3, name: 'a-shop' }));
  t.has([...w.chainState.grants()[1]!.grants.values()], [{ name: 'a-shop' }], 'signed for epoch 0');
  const observer = new Observer({ crypto: native, genesis: w.genesis }, null);
  observer.install(w.checkpoint());
  t.same(observer.grants(), w.chainState.grants());
  const copy = new ChainState({ crypto: native, genesis: w.genesis, document: w.epoch });
  const keyframe = decodeKeyframe(encodeKeyframe(w.chainState.dump()), { sha256, parameters: w.epoch.parameters });
  copy.load((keyframe as { value: ReturnType<ChainState['dump']> }).value);
  t.same(copy.grants(), w.chainState.grants());
  setIssuers(south.publicKey);
  t.equal(problem(), 'not-granted', 'the issuer has left');
  setIssuers();
  t.same([problem(), problem(change({ epoch: 3 }))], [null, 'grant-refused'], 'open');
  setIssuers(north.publicKey);
  t.same(
    [problem(), problem(change({ serial: 7 }))],
    ['not-granted', 'grant-refused'],
    'nothing returns with the issuer',
  );
});

t.test('GRANT-6: a member may write without a grant', async (t) => {
  const { w, problem } = closed();
  t.same([problem({ ...w.bundle('x'), client: replicaKey('a').publicKey }), problem()], [null, 'not-granted']);
});

const by = ['a', 'b', 'c'];
const fromKey = (w: EpochWorld, name: string) => ({ ...w.bundle('x'), client: replicaKey(name).publicKey });
const rotation = { change: 'replace-replica-key', name: 'a', publicKey: replicaKey('a2').publicKey } as const;

t.test('GRANT-11: a suspended member may write its no-op, and nothing else', async (t) => {
  const { w, change, problem } = closed();
  const suspend = [{ change: 'suspend-member', name: 'a' }] as const;
  const resume = [{ change: 'resume-member', name: 'a' }] as const;
  const judged = (draft: Parameters<typeof controlFor>[1]) =>
    judgeControl(w.epoch, opened(controlFor(w.epoch, draft)), null);
  w.end({ changes: suspend, by });
  t.strictSame(decodeEpoch(sha256, encodeEpoch(w.epoch)), w.epoch);
  t.has(judged({ changes: suspend, by }), { refused: 'control-nothing' });
  t.has(judged({ changes: resume, by: ['a'] }), { refused: 'control-unauthorised' });
  const noOp = noOpAt(w.height, replicaKey('a').publicKey);
  const result = (more: Partial<Bundle>) => problem({ ...w.bundle('x'), ...noOp, ...more });
  t.equal(result({}), null);
  for (const more of [
    { client: alice.publicKey },
    { sequence: 2 },
    { validUntil: asHeight(99) },
    { transactions: [text('x')] },
    { transactions: [...noOp.transactions, ...noOp.transactions] },
    noOpAt(asHeight(w.height + 1), noOp.client),
  ])
    t.equal(result(more), 'not-granted');
  w.decide(change({ epoch: 1, client: noOp.client }));
  t.same([problem(fromKey(w, 'a')), problem(fromKey(w, 'b'))], ['not-granted', null], 'despite a grant');
  w.end({ changes: [rotation, { change: 'set-issuers', issuers: [] }], by, joins: { a2: 0 } });
  t.equal(problem(fromKey(w, 'a2')), 'not-granted', 'despite a new key and an open chain');
  w.end({ changes: resume, by });
  t.equal(problem(fromKey(w, 'a2')), null);
});

t.test('GRANT-8: a replaced key loses the grant with which it had caught up', async (t) => {
  const { w, change, problem } = closed();
  w.decide(change({ client: replicaKey('a').publicKey }), change({ serial: 2 }));
  w.end({ changes: [rotation], by, joins: { a2: 0 } });
  t.same([problem(fromKey(w, 'a')), problem(fromKey(w, 'a2')), problem()], ['not-granted', null, null]);
});

t.test('GRANT-3 GRANT-8: a recovery ends the rights of a replaced key, and voids signed grants', async (t) => {
  const { w, change, problem } = closed();
  w.decide(change({ client: replicaKey('a').publicKey }), change({ serial: 2 }));
  const members = w.epoch.members.with(0, { ...w.epoch.members[0]!, publicKey: rotation.publicKey });
  w.recover(nextEpoch(sha256, w.epoch, { ...w.epoch, members }, w.chainState.head));
  t.same([problem(fromKey(w, 'a')), problem(fromKey(w, 'a2')), problem()], ['not-granted', null, null]);
  t.same([problem(change({ serial: 3 })), problem(change({ epoch: 1 }))], ['grant-refused', null]);
});

function backup() {
  const solo = new Solo({ issuers }).connect();
  const courier = new SimClient(solo.genesis, 'courier');
  const change = (more: Partial<GrantChange> = {}) =>
    solo.block({ bundles: [courier.bundle([grant(solo.genesis, more)])] });
  return { solo, change };
}

t.test("GRANT-5: a backup refuses a stranger's bundle, and judges by undecided blocks", async (t) => {
  for (const isRevoked of [false, true]) {
    const { solo, change } = backup();
    const blocks = isRevoked ? [change(), solo.block(), change({ serial: 2, share: 0 })] : [];
    for (const block of blocks) solo.hear(0, proposal(block));
    const { issuers: _, ...initial } = solo.genesis.initial;
    const faulty = new ChainState({ crypto: native, genesis: { ...solo.genesis, initial } });
    const chain = solo.chain.map((each) => ({ ...each, grants: null }));
    const { block } = faulty.build(chain, { bundles: [solo.client.bundle([text('x')])], ...byPrimary })!;
    t.same(codes(solo.hear(0, proposal(block))), ['block-not-granted']);
    t.equal(solo.prepares().length, blocks.length);
  }
});

t.test('GRANT-5: a grant that a view change gives up admits nobody', async (t) => {
  const { solo, change } = backup();
  const submit = () => solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) }).admissions[0]?.code;
  solo.hear(0, proposal(change()));
  t.equal(submit(), 'pooled');
  solo.hear(1, solo.newView(1));
  t.equal(submit(), 'not-granted');
});

t.test('GRANT-5: only a single grant carries its own authority', async (t) => {
  const bundles = [[], [encoded()], [encoded(), encoded()]].map((transactions) => ({ transactions }));
  t.strictSame(bundles.map(isSelfAuthorised), [false, true, false]);
});

t.test('GRANT-7: the bundle of a revoked client is dropped, and the primary is not late for it', async (t) => {
  for (const more of [{ share: 0 }, { share: 5 }]) {
    const { solo, change } = backup();
    solo.decide(change());
    solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) });
    const dropped = solo.decide(change({ serial: 2, ...more })).admissions.map(({ code }) => code);
    solo.wait(3 * T);
    const isLate = solo.core.explain().pace!.lateMs > 0;
    t.same([dropped, isLate], more.share === 0 ? [['not-granted'], false] : [[], true]);
  }
});

t.test('GRANT-7: no primary owes a forbidden bundle', async (t) => {
  const { w, change } = closed();
  w.decide(change());
  const mempool = new Mempool();
  const now = asMillis(1);
  const { chainState } = w;
  const { parameters } = w.epoch;
  const bundle = w.bundle('x');
  mempool.admit(bundle, { now, chainState, chain: [], parameters });
  const revoking = chainState.build([], { bundles: [change({ serial: 2, share: 0 })], ...byPrimary })!;
  t.not(mempool.explain(chainState, now).oldest, null);
  t.same([chainState.draft([])(bundle), chainState.draft([revoking])(bundle) !== null], [null, true]);
  t.same(mempool.pick([revoking], chainState, parameters), []);
  chainState.apply(revoking);
  t.equal(mempool.explain(chainState, now).oldest, null);
});

t.test('GRANT-7: copies of a grant leave room for other clients', async (t) => {
  const { w, change } = closed();
  w.decide(change());
  const mempool = new Mempool();
  const { chainState } = w;
  const { parameters } = w.epoch;
  const copy = grant(w.genesis, { serial: 2 });
  const copies = Array.from({ length: BLOCK_OPENINGS_MAX }, () => w.bundle(copy));
  const others = [w.bundle('x'), change({ serial: 3 }), change({}, south)];
  for (const bundle of [...copies, ...others])
    mempool.admit(bundle, { now: asMillis(1), chainState, chain: [], parameters });
  const sessions = (bundles: SignedBundle[]) => bundles.map(({ session }) => session);
  t.same(sessions(mempool.pick([], chainState, parameters)), sessions([copies[0]!, ...others]));
});

t.test('GRANT-7: a bundle stays if its grant is the second of two that are decided together', async (t) => {
  const { solo, change } = backup();
  const first = change({ client: south.publicKey });
  const second = change({ serial: 2 });
  for (const block of [first, second]) solo.hear(0, proposal(block));
  t.equal(solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) }).admissions[0]?.code, 'pooled');
  const { deliver, admissions } = solo.decide(second);
  t.same([deliver.length, admissions], [2, []]);
});

for (const protocol of protocols)
  t.test(`GRANT-8: ${protocol} keeps its grants through crashes and a state transfer`, async (t) => {
    const cluster = new Cluster({
      protocol,
      issuers,
      parameters: small,
      realSignatures: true,
      n: protocol === 'pbft' ? 4 : 3,
    });
    const { genesis, nodes } = cluster;
    const courier = new SimClient(genesis, 'courier');
    const client = new SimClient(genesis, 'alice');
    const isOrdered = (bundle: SignedBundle, tries = 30): boolean => {
      for (const id of cluster.live()) cluster.submit(id, bundle);
      return cluster.until(() => cluster.has(1, bundle), 500) || (tries > 1 && isOrdered(bundle, tries - 1));
    };
    const isGranted = () => activeGrantAt(nodes[0]!.core!.grants(), alice.publicKey, 0) !== null;
    for (const { disk } of nodes) disk.retain = 2;
    cluster.crash(0);
    t.ok(isOrdered(courier.bundle([grant(genesis)])));
    t.ok(Array.from({ length: 11 }, () => isOrdered(client.bundle([text('x')]))).every(Boolean));
    cluster.boot(0);
    t.ok(cluster.until(isGranted, 20_000));
    if (protocol !== 'cheap-paxos') t.not(cluster.delivered[0]![0]?.block.header.height, 1, 'from a state');
    t.ok(isOrdered(courier.bundle([grant(genesis, { serial: 2, share: 0 })])));
    for (const { id } of nodes) cluster.crash(id);
    for (const { id } of nodes) cluster.boot(id);
    t.ok(isOrdered(courier.bundle([grant(genesis, { client: south.publicKey }, south)])));
    t.notOk(isOrdered(client.bundle([text('x')]), 1));
    t.notOk(isOrdered(courier.bundle([grant(genesis)]), 1));
    if (protocol !== 'pbft') return;
    fillWhileQuiet(cluster, keyPair);
    const guard = wipe(cluster, 3);
    t.ok(
      cluster.until(() => !guard.quarantined, 60_000),
      'GRANT-6: no-ops end a quarantine',
    );
  });

t.test('both APIs refuse strangers, ended grants and forged grants', async (t) => {
  const { replica, url, client, gateway } = await world(t);
  replica.document = { ...replica.document, issuers: [north.publicKey] };
  const connection = await client();
  const post = (body: Bytes) =>
    fetch(`${url}/v1/transactions?wait=accepted`, {
      method: 'POST',
      headers: { 'content-type': 'application/octet-stream' },
      body,
    });
  const answers = async (share: number, end: number) => {
    replica.lists = [connection.key, apiKey].reduce(
      (lists, { publicKey }) => withGrantChange(lists, { ...usual, client: publicKey, share, end }, 0),
      grantsAtStart(replica.document),
    );
    connection.submit(bundleOf());
    const { status, headers } = await post(text('x'));
    return [
      (await connection.admission()).code,
      status,
      headers.has('retry-after'),
      gateway.budget.isKnownKey(apiKey.publicKey),
    ];
  };
  t.same(await answers(0, NO_END), ['not-granted', 403, false, false]);
  t.same(await answers(1, start), ['not-granted', 403, false, false]);
  t.equal((await post(grant(replica.genesis, { issuer: north.publicKey }, alice))).status, 422);
  t.same(replica.submitted, []);
  t.equal((await post(grant(replica.genesis))).status, 202);
  t.same(await answers(1, NO_END), ['pooled', 202, false, true]);
});

t.test('AUTH-5: a forged bundle does not show whether its key has a grant', async (t) => {
  const { replica, client } = await world(t);
  replica.document = { ...replica.document, issuers: [north.publicKey] };
  const connection = await client();
  connection.submit({ ...bundleOf(), signature: new Uint8Array(64) });
  await t.rejects(connection.admission(), /bundle-signature/);
});

t.test('a client keeps its share while others flood from the same address', async (t) => {
  let now = 0;
  const shares = new Map([
    [north.publicKey, 20],
    [south.publicKey, 9],
  ]);
  const budget = new TimeBudget({ isBusy: () => true, now: () => now, shareOf: (key) => shares.get(key) });
  const accounts = [north, south, alice].map(({ publicKey }) => budget.accountOfClient('a', publicKey));
  const nothing = () => {};
  const percents = () => {
    const got = [0, 0, 0];
    for (let ms = 0; ms < 1_500; ms += 5, now += 5)
      for (const [i, account] of accounts.entries())
        for (; !account.deferIfOverdrawn(nothing); account.charge(500)) if (ms >= 500) got[i]! += 500;
    return got.map((micros) => Math.round(micros / 10_000));
  };
  t.same(percents(), [40, 18, 2]);
  shares.delete(north.publicKey);
  t.equal(percents()[1], 54, 'a revoked key is a stranger at once');
});

t.test('a granted key has a few protected connections, while its grant lasts', async (t) => {
  const slots = new ClientSlots({ clientsMax: 20, connectionsPerAddressMax: 2, regularAfterMs: 10 });
  let isRevoked = false;
  const from = (key: string) => ({
    host: 'a',
    isNamed: false,
    since: 0,
    servedCount: () => 0,
    grant: { key, isValid: () => key !== 'calm' || !isRevoked },
  });
  const flood = () => Array.from({ length: 30 }, () => slots.add(from('flooder')));
  const calm = from('calm');
  slots.add(calm);
  t.same([flood().includes(calm), slots.all.size], [false, 1 + 4 + 2]);
  isRevoked = true;
  slots.updateRanks(0);
  t.ok(flood().includes(calm));
  const crowded = new ClientSlots({ clientsMax: 20, connectionsPerAddressMax: 2, regularAfterMs: 10 });
  for (let key = 0; key < 30; key++) crowded.add(from(`${key}`));
  t.equal(crowded.all.size, 8 + 2, 'all granted keys together get 40 % of the slots');
});

t.test('both APIs serve a granted key while its address has no time left', async (t) => {
  const secret = SecretKey.generate();
  const admit = () => ({ name: 'shop', roles: [], clientKey: toHex(secret.publicKey), deriveSecretKey: () => secret });
  // The clock stands still, so no debt is ever paid.
  const { replica, url, client, gateway } = await world(t, { now: () => 0, access: { authorize: admit } });
  const connection = await client();
  replica.document = { ...replica.document, issuers: [north.publicKey] };
  replica.lists = grantsAtStart(replica.document);
  for (const { publicKey } of [secret, connection.key])
    replica.lists = withGrantChange(replica.lists, { ...usual, client: publicKey }, 0);
  gateway.budget.accountOfAddress('127.0.0.1', 'http').charge(1e9);
  gateway.budget.accountOfClient('127.0.0.1', south.publicKey).charge(1e9);
  connection.submit(bundleOf());
  t.equal((await connection.admission()).code, 'pooled');
  const headers = { 'content-type': 'application/octet-stream' };
  t.equal((await fetch(`${url}/v1/transactions?wait=accepted`, { method: 'POST', headers, body: 'x' })).status, 202);
});

t.test('the first of the largest shares counts', async (t) => {
  const lists = [1, 3, 3, 2].flatMap((share, index) => listOf({ share, end: 10 + index }));
  t.has(activeGrantAt(lists, client, 0), { share: 3, end: 11 });
});

t.test('issuers are whole, valid and distinct keys', async (t) => {
  const control = (...issuers: Bytes[]) =>
    controlFor(epoch, { changes: [{ change: 'set-issuers', issuers }], by: ['a', 'b', 'c'] });
  t.throws(() => control(issuer.subarray(1)), /within its bounds/, 'the encoder checks its result with the decoder');
  t.has(controlFlaw(native, epoch.chainId, opened(control(new Uint8Array(32)))), { refused: 'control-key' });
  t.has(judgeControl(epoch, opened(control(issuer, issuer)), null), { refused: 'control-key-taken' });
  t.ok('refused' in decodeEpoch(sha256, Uint8Array.of(1)), 'a document that is not a list');
});
