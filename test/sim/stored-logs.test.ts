// The offline client of the simulator (lab/sim/checks/stored-logs.ts) refuses a bad log without help from other checks.

import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { checkStoredLogs } from '../../lab/sim/trials/offline.ts';
import { Courier } from '../../lab/sim/users/courier.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { Cluster, type ClusterOptions } from '../../lab/sim/world/cluster.ts';
import type { SimDisk } from '../../lab/sim/world/disk.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { encodeGrant, NO_END } from '../../protocol/chain/grant.ts';

const flipped = (bytes: Uint8Array) => bytes.with(-1, bytes.at(-1)! ^ 1);

function decide(cluster: Cluster, bundle: SignedBundle): void {
  cluster.submitToAll(bundle);
  if (!cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), 10_000)) throw new Error('undecided');
}

/** Returns a cluster in epoch 1. Node 1 has pruned its log, and node 2 has skipped the change by a checkpoint. */
function clusterWithHistory(options: ClusterOptions): Cluster {
  const cluster = new Cluster({ operators: true, parameters: { checkpointInterval: 16 }, ...options });
  const courier = new Courier(cluster, standInKey('alice'));
  const addBlocks = (count: number) => {
    for (let i = 0; i < count; i++) decide(cluster, courier.wrap(Uint8Array.of(i)));
  };
  for (const { id, disk } of cluster.nodes) Object.assign(disk, { retain: id === 2 ? Infinity : 4, archive: [] });

  addBlocks(3);
  cluster.run(100);
  cluster.crash(2);
  decide(cluster, new Operators(cluster).bundle([{ change: 'set-parameter', parameter: 'window', value: 2 }]));
  addBlocks(34);
  cluster.boot(2);
  cluster.until(() => cluster.height(2) === cluster.chain.size, 30_000);
  addBlocks(2);
  cluster.run(100);
  return cluster;
}

function rewriteHead(disk: SimDisk, part: 'header' | 'body'): void {
  const { height, hash, bytes } = disk.storedBlocks().at(-1)!;
  disk.write([{ type: 'block', height, hash, bytes: { ...bytes, [part]: flipped(bytes[part]) } }]);
}

function replaceCertificate(disk: SimDisk, replace: (certificate: Uint8Array) => Uint8Array | null): void {
  const { hash, certificate } = disk.decided.get(disk.head)!;
  disk.decided.set(disk.head, { hash, certificate: replace(certificate!) });
}

const DAMAGES: Readonly<Record<string, (disk: SimDisk) => void>> = {
  'a changed body': (disk) => rewriteHead(disk, 'body'),
  'a changed header': (disk) => rewriteHead(disk, 'header'),
  'a false certificate': (disk) => replaceCertificate(disk, flipped),
  'no last certificate': (disk) => replaceCertificate(disk, () => null),
};

for (const protocol of ['pbft', 'raft'] as const)
  t.test(`${protocol}: true logs verify, also if pruned or with a gap, and damaged logs do not`, async (t) => {
    const cluster = clusterWithHistory({ protocol });
    const pruned = cluster.nodes[1]!.disk;
    const skipping = cluster.nodes[2]!.disk;
    t.ok(pruned.lowest > 4 && skipping.gaps.length > 0, 'the history has both');
    t.doesNotThrow(() => checkStoredLogs(cluster));

    for (const disk of [pruned, skipping])
      for (const [what, damage] of Object.entries(DAMAGES)) {
        const intact = disk.copy();
        damage(disk);
        t.throws(() => checkStoredLogs(cluster), /an offline client refuses the log/, what);
        disk.become(intact);
      }

    const [first, ...rest] = pruned.archive!;
    pruned.archive = [{ ...first!, bytes: { ...first!.bytes, body: flipped(first!.bytes.body) } }, ...rest];
    t.throws(() => checkStoredLogs(cluster), /node-1: block 1:/, 'a block that retention has deleted');
    pruned.archive = null;
    t.doesNotThrow(() => checkStoredLogs(cluster), 'without an archive, the log begins in epoch 1');
  });

t.test('signatures that the replicas have taken on trust are verified', async (t) => {
  // In crash-fault mode only the gateway checks a client's signature, and the simulator has no gateway.
  const cluster = new Cluster({ protocol: 'raft', n: 3 });
  const bundle = new Courier(cluster, standInKey('alice')).wrap(Uint8Array.of(1));
  decide(cluster, { ...bundle, signature: new Uint8Array(64) });
  cluster.run(100);
  t.throws(() => checkStoredLogs(cluster), /a client's or an issuer's signature/);
});

t.test('[GRANT-5] a bundle of a client without a grant is refused', async (t) => {
  const issuer = standInKey('issuer');
  const cluster = new Cluster({ protocol: 'raft', n: 3, issuers: [toHex(issuer.publicKey)] });
  const alice = standInKey('alice');
  const change = { issuer: issuer.publicKey, client: alice.publicKey, epoch: 0, serial: 1, share: 1, end: NO_END };
  const courier = new Courier(cluster, alice);
  decide(cluster, courier.wrap(encodeGrant(cluster.genesis.chainId, change, (bytes) => issuer.sign(bytes))));
  decide(cluster, courier.wrap(Uint8Array.of(1)));
  cluster.run(100);
  t.doesNotThrow(() => checkStoredLogs(cluster));

  // A bug in all replicas gives Alice's grant to Mallory too.
  const mallory = standInKey('mallory');
  for (const { core } of cluster.nodes) {
    const { grants } = core!.grants()[0]!;
    Map.prototype.set.call(grants, toHex(mallory.publicKey), grants.get(toHex(alice.publicKey)));
  }
  decide(cluster, new Courier(cluster, mallory).wrap(Uint8Array.of(2)));
  cluster.run(100);
  t.throws(() => checkStoredLogs(cluster), /not-granted/);
});
