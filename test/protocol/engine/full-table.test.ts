// Sessions expire by height, so a full table must not keep a chain from making blocks
// (docs/explain/adr/0026-no-veto.md).
// Suite: long.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { fillWhileQuiet } from '../../../lab/sim/users/no-ops.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { BUCKET_SESSIONS_MAX, SessionTable } from '../../../protocol/engine/client-sessions.ts';
import { isMemberNoOp, noOpAt } from '../../../protocol/engine/no-op.ts';
import { begin, type Options, text } from '../../support/core/cluster-world.ts';
import { EpochWorld, start } from '../../support/core/epoch-world.ts';

const POSITIONS = 6;
const VALID_BLOCKS = 60;
const parameters = { window: 2, checkpointInterval: 8 };

// Only the first bucket has room, and only for a few sessions.
const { bucketSize } = SessionTable.prototype;
SessionTable.prototype.bucketSize = function (bucket) {
  return BUCKET_SESSIONS_MAX + (bucket === 0 ? bucketSize.call(this, bucket) - POSITIONS : 0);
};

const firstOf = (
  { genesis }: Pick<Cluster, 'genesis'>,
  session: number,
  validUntil: number,
  transaction: Uint8Array = text('x'),
) => new SimClient(genesis, 'alice', session, standInKey('alice')).bundle([transaction], { validUntil });

/** Returns a quiet cluster whose table is full, and a function that tries a new session. */
function filled(options: Options) {
  const { cluster } = begin({ parameters, ...options });
  let session = 0;
  const isServed = (transaction?: Uint8Array) => {
    const bundle = firstOf(cluster, ++session, cluster.chain.size + VALID_BLOCKS, transaction);
    cluster.submit(1, bundle);
    return cluster.until(() => cluster.has(1, bundle), 3_000);
  };
  const { publicKey, sign } = standInKey('issuer');
  const change = {
    issuer: publicKey,
    client: standInKey('alice').publicKey,
    epoch: 0,
    serial: 1,
    share: 1,
    end: NO_END,
  };
  if (options?.issuers !== undefined) isServed(encodeGrant(cluster.genesis.chainId, change, sign));
  while (isServed());
  return { cluster, isServed };
}

t.test('SES-11: a full table empties by itself, and then the no-ops stop', async (t) => {
  const closed = { issuers: [toHex(standInKey('issuer').publicKey)] };
  for (const options of [...protocols.map((protocol) => ({ protocol })), closed]) {
    const { cluster, isServed } = filled(options);
    t.equal(cluster.checks.executed.size, POSITIONS);
    fillWhileQuiet(cluster, standInKey);
    cluster.run(10_000);
    const height = cluster.chain.size;
    cluster.run(2_000);
    t.equal(cluster.chain.size, height);
    t.ok(isServed(), JSON.stringify(options));
  }
});

t.test('SES-11: a primary that omits the no-ops is replaced', async (t) => {
  const { cluster, isServed } = filled({});
  cluster.byzantine.add(0);
  cluster.tamper = (from, _to, message) => (from === 0 && message.kind !== 'status' ? null : message);
  fillWhileQuiet(cluster, standInKey);
  cluster.run(10_000);
  t.ok(isServed());
});

t.test('SES-10: only in its last block does a bundle need no entry, and only once', async (t) => {
  const w = new EpochWorld().idle(POSITIONS);
  const next = w.height + 1;
  const last = firstOf(w, 1, next);
  const twin = firstOf(w, 1, next, text('y'));
  const later = firstOf(w, 2, next + 1);
  const built = w.chainState.build([], {
    bundles: [later, last, last, twin],
    time: asWallTime(start),
    proposer: asReplicaId(0),
  });
  t.same(built?.block.bundles, [last]);
  t.equal(w.chainState.needsNoOps, true);
  const noOp = noOpAt(asHeight(3), w.epoch.members[0]!.publicKey, 'full-table');
  t.equal(isMemberNoOp(noOp, w.epoch, w.height), true);
});
