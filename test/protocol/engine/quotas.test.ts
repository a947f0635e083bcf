// No client may use up the table of sessions, or the disks.
// Suite: long, background.

import t from 'tap';
import { compareBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { Random } from '../../../lab/sim/random.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { LayoutReader } from '../../../protocol/base/layout.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeGrant } from '../../../protocol/chain/grant.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import {
  BUCKET_SESSIONS_MAX,
  type ClientSession,
  homeBucketOf,
  SESSION_BYTES,
  SessionTable,
  sessionKey,
  validBlocksMax,
} from '../../../protocol/engine/client-sessions.ts';
import { begin, boundsOf, clientOf, everywhere, started, text } from '../../support/core/cluster-world.ts';
import { fillOtherBuckets } from '../../support/core/full-table.ts';

t.setTimeout(0);

const { sha256 } = native;

const changeOf = (cluster: Cluster) =>
  new Operators(cluster, false).bundle([{ change: 'set-parameter', parameter: 'window', value: 5 }], [], [0, 1, 2, 3]);

function chainStateOf({ crypto, genesis }: Cluster) {
  const chainState = new ChainState({ crypto, genesis });
  const build = (...bundles: SignedBundle[]) =>
    chainState.build([], { bundles, time: asWallTime(0), proposer: asReplicaId(0) });
  return { chainState, build };
}

t.test('SES-2: long validity is earned by use', async (t) => {
  const { cluster, client } = begin();
  t.same(
    [1, 64, 65, 1e9].map((sequence) => validBlocksMax(sequence, cluster.genesis.initial.parameters)),
    [4_096, 4_096, 8_192, 100_000],
  );
  const { build } = chainStateOf(cluster);
  t.ok(build(client.bundle([text('x')], { sequence: 1, validUntil: 4_097 })));
  t.equal(build(client.bundle([text('x')], { sequence: 1, validUntil: 4_098 })), null);
});

t.test('SES-7: a flood of new sessions delays no newcomer, and no primary is blamed', async (t) => {
  const { cluster, client } = begin();
  const flood = Array.from({ length: 1_500 }, (_, i) =>
    new SimClient(cluster.genesis, 'mallory', i + 1, standInKey(`mallory ${i % 100}`)).bundle([text('x')]),
  );
  const honest = client.bundle([text('hello')]);
  for (const bundle of [...flood, honest]) for (const id of cluster.live()) cluster.submit(id, bundle);
  t.ok(cluster.until(() => cluster.checks.executed.size > flood.length && everywhere(cluster, honest), 10_000));
  t.equal(Math.max(...cluster.checks.headers.map(({ bundleCount }) => bundleCount)), 64);
  t.equal(cluster.executedAt(0, honest), 2);
  t.same(started(cluster), []);
  t.equal(
    chainStateOf(cluster).build(...flood.slice(0, 65))?.block.bundles.length,
    64,
    'the chain state keeps the rule too',
  );
});

t.test('SES-8: operators need no entry in the table', async (t) => {
  const { cluster, client } = begin({ operators: true });
  const { chainState, build } = chainStateOf(cluster);
  const change = changeOf(cluster);
  const template = client.bundle([text('x')]);
  const bucket = homeBucketOf(sha256, change);
  const crowd = [] as SignedBundle[];
  for (let session = 1; crowd.length <= BUCKET_SESSIONS_MAX; session++)
    if (homeBucketOf(sha256, { client: template.client, session }) === bucket) crowd.push({ ...template, session });
  while (crowd.length > 1) chainState.apply(build(...crowd.splice(0, 64))!);
  t.ok(build(...crowd), 'SES-5: one full bucket keeps nobody out');
  fillOtherBuckets(t, bucket);
  t.equal(build(...crowd), null);
  t.notOk(chainState.isSessionTableFull(change, chainState.height));
  t.match(chainState.extend([], build(change)!.block), { next: { epoch: 1 } });
});

t.test('SES-3, SES-4: a chunk that was changed many times holds the live sessions, in order', async (t) => {
  const random = new Random(1);
  const live = new Map<string, ClientSession>();
  let table = new SessionTable();
  for (let height = 16; height < 1_000; height += 16) {
    for (let i = 0; i < 12; i++) {
      const name = { client: new Uint8Array(32).fill(random.between(0, 5)), session: random.between(240, 270) };
      const expires = asHeight(Math.max(live.get(sessionKey(name))?.expires ?? 0, height + random.between(-3, 150)));
      const session = {
        ...name,
        expires,
        lastSequence: i,
        height: asHeight(height),
        firstTransaction: 0,
        transactionCount: 1,
      };
      live.set(sessionKey(name), session);
      table.set(sessionKey(name), { bucket: 0, session });
    }
    table.evictExpired(asHeight(height));
    for (const [key, { expires }] of live) if (expires < height) live.delete(key);
    const restored = new SessionTable();
    const { bytes } = table.drainChangedBuckets()[0]!;
    restored.restoreBucket(0, bytes);
    const wanted = [...live.values()].sort((a, b) => compareBytes(a.client, b.client) || a.session - b.session);
    const found = Array.from({ length: bytes.length / SESSION_BYTES }, (_, i) => {
      const row = new LayoutReader(bytes.subarray(i * SESSION_BYTES));
      return restored.get(sessionKey({ client: row.bytes(32), session: row.u64() }))!.session;
    });
    const plain = (all: ClientSession[]) =>
      all.map((each) => `${sessionKey(each)} ${each.expires} ${each.lastSequence}`).join();
    t.equal(plain(found), plain(wanted));
    if (random.chance(0.1)) table = restored;
  }
});

t.test('DISK-2: while f+1 disks are low, only operators are served', async (t) => {
  for (const protocol of protocols) {
    const { cluster } = begin({ protocol, operators: true });
    const { T } = boundsOf(cluster);
    const disk = (id: number, isLow: boolean) => {
      cluster.nodes[id]!.input({ type: 'disk', isLow });
      cluster.run(2 * T);
    };
    const isOrdered = (bundle: SignedBundle) => {
      for (const id of cluster.live()) cluster.submit(id, bundle);
      return cluster.until(() => cluster.has(0, bundle), 6 * T);
    };
    const from = (name: string) => clientOf(cluster, name).bundle([text(name)]);
    disk(1, true);
    t.ok(isOrdered(from('a')), `${protocol}: one member may lie`);
    const views = started(cluster).length;
    disk(2, true);
    t.notOk(isOrdered(from('b')));
    disk(1, false);
    t.ok(isOrdered(from('b')));
    disk(0, true);
    t.equal(started(cluster).length, views);
    t.ok(isOrdered(changeOf(cluster)), `${protocol}: a change of the epoch`);
  }
});

t.test('DISK-2: a revocation does not wait for low disks', async (t) => {
  const { publicKey: issuer, sign } = standInKey('issuer');
  const { cluster, client } = begin({ issuers: [toHex(issuer)] });
  for (const node of cluster.nodes) node.input({ type: 'disk', isLow: true });
  cluster.run(boundsOf(cluster).T);
  const change = { issuer, client: standInKey('alice').publicKey, epoch: 0, serial: 1, share: 0, end: 0 };
  const bundle = client.bundle([encodeGrant(cluster.genesis.chainId, change, sign)]);
  cluster.submit(1, bundle);
  t.ok(cluster.until(() => cluster.has(0, bundle), boundsOf(cluster).T));
});
