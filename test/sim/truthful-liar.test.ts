// A member catches up from a peer that sends only true blocks, in each of its worst shapes.
// Suite: long, background.

import t from 'tap';
import { type AnswerShape, reshapeIn, SHAPES } from '../../lab/sim/faults/truthful-liar.ts';
import { Random } from '../../lab/sim/random.ts';
import { simulate } from '../../lab/sim/run.ts';
import { checkServed } from '../../lab/sim/trials/served.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { SimDisk } from '../../lab/sim/world/disk.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import { CatchUp } from '../../protocol/engine/catch-up.ts';
import { patched } from '../support/planted/pbft.ts';

t.setTimeout(0);

const HEAD = 200;
const VICTIM = 3;

/** Returns a cluster that has decided so many blocks while its last member was down. */
function withVictimBehind(protocol: Protocol, n: number, head: number): { cluster: Cluster; client: SimClient } {
  const cluster = new Cluster({ protocol, n });
  const client = new SimClient(cluster.genesis, 'alice', 1, standInKey('alice'));
  cluster.crash(n - 1);
  for (let height = 1; height <= head; height++) {
    cluster.submit(0, client.bundle([Uint8Array.of(1)], { validUntil: 3_000 }));
    cluster.until(() => cluster.height(0) >= height, 10_000);
  }
  cluster.run(1_000);
  return { cluster, client };
}

/** Returns the cluster after node 3 has caught up, or has had 20 seconds for that. Node 0 lies, and is asked first. */
function catchUp(shapes: readonly AnswerShape[], protocol: Protocol = 'pbft'): Cluster {
  const { cluster } = withVictimBehind(protocol, VICTIM + 1, HEAD);
  const alone = cluster.now + 1_000;
  cluster.tamper = (from, to, message) => (from !== 0 && to === VICTIM && cluster.now < alone ? null : message);
  reshapeIn(cluster, 0, shapes, new Random(1));
  cluster.boot(VICTIM);
  cluster.until(() => cluster.nodes[VICTIM]!.disk.head >= HEAD, 20_000);
  checkServed(cluster);
  return cluster;
}

for (const shape of SHAPES)
  t.test(`LOG-22: a member gets all blocks, and serves them, if a peer's answers are ${shape}`, async (t) => {
    t.equal(catchUp([shape]).nodes[VICTIM]!.disk.decided.size, HEAD);
  });

// The slow peer got every second range, and each of those held up the later ones for almost T. So seed 1169422743 of
// Cheap Paxos left a member behind a busy chain.
t.test('PBFT-CU-10: in crash-fault mode, one slow source of two keeps no member behind a busy chain', async (t) => {
  const { cluster, client } = withVictimBehind('raft', 3, 300);
  const fastFrom = cluster.now + 1_500;
  cluster.tamper = (from, to, message) => (from === 0 && to === 2 && cluster.now < fastFrom ? null : message);
  reshapeIn(cluster, 1, ['slow'], new Random(1));

  const submitForEver = () => {
    cluster.submit(0, client.bundle([Uint8Array.of(1)], { validUntil: 3_000 }));
    cluster.after(20, submitForEver);
  };
  submitForEver();
  cluster.boot(2);

  const isLevel = () => cluster.height(2) + 8 >= cluster.chain.size;
  t.ok(cluster.until(isLevel, 12_000), `at ${cluster.height(2)} of ${cluster.chain.size}`);
});

t.test('LOG-22: the same holds in crash-fault mode', async (t) => {
  t.ok(catchUp(SHAPES, 'raft').nodes[VICTIM]!.disk.decided.size >= HEAD);
});

t.test("blocks-are-served catches: catch-up forgets a tail's certificate, which only a liar shows", async (t) => {
  const { onBlocks } = CatchUp.prototype;
  const plant = patched(CatchUp, {
    onBlocks(this: CatchUp, host, signed) {
      onBlocks.call(this, host, signed);
      const fields = this.dump();
      this.load({
        ...fields,
        certifiedRun: fields.certifiedRun.map(({ block }) => ({ block, tailCertificate: null })),
      });
    },
  });
  t.teardown(plant());
  t.doesNotThrow(() => catchUp(['padded']));
  t.throws(() => catchUp(['joined']), { check: 'blocks-are-served', message: /node-3 writes/ });
});

t.test('blocks-are-served catches at the end: a log keeps only the last certificate of a write', async (t) => {
  const { write } = SimDisk.prototype;
  const plant = patched(SimDisk, {
    write(this: SimDisk, records) {
      const last = records.findLast(({ type }) => type === 'decided');
      const stripped = records.map((each) =>
        each.type === 'decided' && each !== last ? { ...each, certificate: null } : each,
      );
      write.call(this, stripped);
    },
  });
  t.teardown(plant());
  t.throws(() => catchUp(['padded']), { check: 'blocks-are-served', message: /node-3 keeps/ });
});

t.test("the liar's answer with a lone block is valid, so a chain that needs the member goes on", async (t) => {
  const run = { seed: 3499385142, protocol: 'multi-paxos', n: null, ms: 30_000, realSignatures: null } as const;
  t.equal(simulate(run).failure, null);
});
