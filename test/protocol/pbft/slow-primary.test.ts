// Slow and unfair primaries and a replica's own stalls (docs/explain/adversary.md, A4, A5 and A32), each against its
// bound, on clusters in virtual time. suspicion.test.ts and stalls.test.ts have the single rules.
// Suite: release, background.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { Dawdler } from '../../../lab/sim/faults/dawdler.ts';
import { Random } from '../../../lab/sim/random.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { fair } from '../../../lab/sim/world/network.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { Input } from '../../../protocol/core.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { T, viewChange } from '../../support/core/solo.ts';

// Takes much longer when the whole suite runs in parallel.
t.setTimeout(0);

interface Load {
  readonly clients: number;
  /** Bundles in flight per client. */
  readonly ahead: number;
  readonly bytes?: number;
}

/** Clients in a closed loop, each at a replica of its own; `done` counts what was decided. */
function busy(cluster: Cluster, { clients, ahead, bytes = 32 }: Load, seed = 1) {
  const random = new Random(seed);
  const n = cluster.nodes.length;
  const tally = { done: 0, of: new Map<string, number>() };
  for (let i = 0; i < clients; i++) {
    const name = `client-${i}`;
    const client = new SimClient(cluster.genesis, name);
    const open: string[] = [];
    const look = () => {
      for (const digest of [...open]) {
        if (cluster.positionOf(digest) === undefined) continue;
        open.splice(open.indexOf(digest), 1);
        tally.done += 1;
        tally.of.set(name, (tally.of.get(name) ?? 0) + 1);
      }
      while (open.length < ahead) {
        const bundle = client.bundle([Buffer.alloc(bytes, i)], { validUntil: 4_000 });
        open.push(toHex(bundle.digest));
        cluster.submit(1 + (i % (n - 1)), bundle);
      }
      cluster.after(1 + random.exponential(4), look);
    };
    cluster.after(20 + i, look);
  }
  return tally;
}

function begin({
  n = 4,
  seed = 1,
  load = { clients: 6, ahead: 1 },
  parameters = {},
}: {
  n?: number;
  seed?: number;
  load?: Load;
  parameters?: GenesisDocument['parameters'];
} = {}) {
  const cluster = new Cluster({ n, seed, parameters });
  cluster.faults = { delayMs: [1, 5], loss: 0, repeat: 0, writeMs: [1, 4], inOrder: true };
  const tally = busy(cluster, load, seed);
  cluster.run(300);
  return { cluster, tally };
}

const started = (cluster: Cluster) => cluster.events.filter(({ type }) => type === 'view-change-started');
const reasons = (cluster: Cluster) => started(cluster).map(({ detail }) => detail);
const hasLeft = (cluster: Cluster, slow: number) =>
  cluster.nodes.every(({ id, core }) => {
    const now = core?.explain();
    return id === slow || now === undefined || (now.primary !== slow && now.phase !== 'view-change');
  });

// ---- A4 -------------------------------------------------------------------------------------------------------------

/** The first bound of progress, for one faulty primary. */
const BOUND_MS = 20 * T;
/** A light load, because these runs are long. */
const FEW: Load = { clients: 3, ahead: 1 };

t.test(
  'A4, PACE-1, PACE-2: a primary that is always late is replaced within 20 T, and one that is often late within 120 T',
  async (t) => {
    for (const [n, dawdling, bound] of [
      // [LANE-8] A batch settles in 0.4 T here, so this primary is late for half of the time.
      [4, { how: 'constant', ms: 2 * T }, 120 * T],
      [4, { how: 'trickle', ms: 0.5 * T }, BOUND_MS],
      [7, { how: 'trickle', ms: 0.5 * T }, BOUND_MS],
    ] as const) {
      const { cluster, tally } = begin({ n });
      new Dawdler(cluster, 0, dawdling);
      const at = cluster.now;
      const isReplaced = cluster.until(() => hasLeft(cluster, 0), bound);
      t.ok(isReplaced, `n = ${n}, ${JSON.stringify(dawdling)}: after ${cluster.now - at} ms`);
      t.ok(isStable(cluster, tally));
      t.ok(started(cluster).length <= n, 'each replica asks once');
    }
  },
);

t.test(
  'A4, PACE-2: a primary that adapts its delay to the delay counters keeps the median wait within T',
  async (t) => {
    const { cluster } = begin({ load: { clients: 0, ahead: 0 } });
    new Dawdler(cluster, 0, { how: 'adaptive' });
    const clients = [1, 2, 3].map((at) => new SimClient(cluster.genesis, `client-${at}`));
    const open = new Map<string, number>();
    const waits: number[] = [];
    for (let i = 0; i < 1_200; i++) {
      const bundle = clients[i % 3]!.bundle([Buffer.from('x')], { validUntil: 4_000 });
      cluster.submit(1 + (i % 3), bundle);
      open.set(toHex(bundle.digest), cluster.now);
      cluster.run(T / 10);
      for (const [digest, at] of open)
        if (cluster.positionOf(digest) !== undefined && open.delete(digest)) waits.push(cluster.now - at);
    }
    waits.sort((a, b) => a - b);
    t.ok(waits.length > 1_100 && waits.at(-1)! <= BOUND_MS, `${waits.length} decided, within ${waits.at(-1)} ms`);
    const median = waits[waits.length >> 1]!;
    t.ok(median <= T, `a median of ${median} ms`);
  },
);

t.test('A4, PBFT-VC-7: one replica alone cannot have a primary replaced by calling it slow', async (t) => {
  const { cluster } = begin({ load: FEW });
  cluster.tamper = (from, _, message) =>
    from === 2 && message.kind === 'status' ? { ...message, suspects: true } : message;
  for (const to of [0, 1, 3]) cluster.inject(2, to, viewChange(1));
  cluster.run(10 * T);
  t.same(started(cluster), []);
});

// ---- A5 -------------------------------------------------------------------------------------------------------------

t.test('A5, LANE-8: a primary that leaves out one client is replaced, at any rate and size of blocks', async (t) => {
  for (const load of [FEW, { clients: 2, ahead: 4 }, { clients: 12, ahead: 1 }]) {
    const { cluster, tally } = begin({ load });
    new Dawdler(cluster, 0, { how: 'censor' });
    const at = cluster.now;
    t.ok(
      cluster.until(() => hasLeft(cluster, 0), BOUND_MS),
      `${JSON.stringify(load)}: after ${cluster.now - at} ms`,
    );
    const before = new Map(tally.of);
    cluster.run(2 * T);
    for (const [name, count] of tally.of) t.ok(count > (before.get(name) ?? 0), `${name} is ordered`);
  }
});

t.test('A5, PACE-1: a primary that always delays one session of a client is replaced', async (t) => {
  const { cluster } = begin({ load: { clients: 1, ahead: 1 } });
  const slow = [1, 2].map((session) => new SimClient(cluster.genesis, 'victim', session));
  // Every batch with a bundle of the second session is delayed by 3 T.
  const node = cluster.nodes[0]!;
  const delayed = new Set<Input>();
  node.inputFilter = (inputs) =>
    inputs.filter((input) => {
      if (input.type !== 'message' || input.signed.kind !== 'batch' || delayed.delete(input)) return true;
      if (!input.signed.message.bundles.some(({ session }) => session === 2)) return true;
      delayed.add(input);
      cluster.after(3 * T, () => node.input(input));
      return false;
    });
  const open: (string | null)[] = [null, null];
  const more = () => {
    for (const [i, client] of slow.entries()) {
      const waiting = open[i] ?? null;
      if (waiting !== null && cluster.positionOf(waiting) === undefined) continue;
      const bundle = client.bundle([Buffer.from('v')], { validUntil: 4_000 });
      open[i] = toHex(bundle.digest);
      for (const at of [1, 2, 3]) cluster.submit(at, bundle);
    }
    cluster.after(10, more);
  };
  more();
  const at = cluster.now;
  t.ok(
    cluster.until(() => hasLeft(cluster, 0), 40 * T),
    `after ${cluster.now - at} ms`,
  );
});

// ---- A32 ------------------------------------------------------------------------------------------------------------

/** True if ordering has resumed and the view changes have stopped. */
function isStable(cluster: Cluster, tally: { readonly done: number }): boolean {
  const before = tally.done;
  const views = started(cluster).length;
  cluster.run(T);
  return tally.done - before >= 10 && started(cluster).length === views;
}

/**
 * Makes one follower hang for a while under load.
 * Returns the replicas that suspected the primary, and the delay counter that the follower keeps.
 */
function hangs(seed: number) {
  const { cluster } = begin({ seed });
  const suspects = new Set<number>();
  cluster.tamper = (from, _, message) => {
    if (message.kind === 'status' && message.suspects) suspects.add(from);
    return message;
  };
  for (let i = 0; i < 3; i++) {
    cluster.nodes[2]!.stalledUntil = cluster.now + 4 * T;
    cluster.run(4 * T + 300);
  }
  return { cluster, suspects, lateMs: cluster.nodes[2]!.core!.explain().pace!.lateMs };
}

t.test('A32, STALL-1: a backup that hangs, or whose disk does, starts no view change', async (t) => {
  for (let seed = 1; seed <= 5; seed++) {
    const { cluster, suspects, lateMs } = hangs(seed);
    t.ok(lateMs < T, `${lateMs} ms late`);
    t.same([...suspects, ...reasons(cluster)], [], `seed ${seed}`);
    t.ok(cluster.nodes[2]!.core!.explain().stalls.loopMs > 8 * T, 'and it knows');
  }
  const { cluster, tally } = begin();
  let until = cluster.now + 8 * T;
  cluster.slowMs = (id) => (id === 2 ? Math.max(0, until - cluster.now) : 0);
  cluster.run(8 * T + 100);
  t.same(reasons(cluster), []);
  const { disk, diskMs } = cluster.nodes[2]!.core!.explain().stalls;
  t.ok(disk !== null && diskMs > 6 * T, `its disk took ${disk?.ms} ms`);
  until = 0;
  t.ok(isStable(cluster, tally));
});

t.test('A32, PBFT-VC-1: a primary that stalls is replaced at most once, and all is well within 3 T', async (t) => {
  for (const what of ['loop', 'disk'] as const) {
    const { cluster, tally } = begin();
    const until = cluster.now + 3 * T;
    if (what === 'loop') cluster.nodes[0]!.stalledUntil = until;
    else cluster.slowMs = (id) => (id === 0 ? Math.max(0, until - cluster.now) : 0);
    cluster.run(3 * T);
    t.ok(
      cluster.until(() => isStable(cluster, tally), 3 * T),
      what,
    );
    t.ok(started(cluster).length <= 4, `${what}: ${reasons(cluster)}`);
  }
});

t.test('A32, STALL-1: if all replicas stall, there is no storm of view changes', async (t) => {
  const { cluster, tally } = begin();
  const random = new Random(5);
  for (const node of cluster.nodes) {
    const hang = () => {
      node.stalledUntil = cluster.now + 150 + random.exponential(60);
      cluster.after(500 + random.exponential(200), hang);
    };
    cluster.after(random.between(1, 500), hang);
  }
  cluster.run(30 * T);
  const first = started(cluster).length;
  cluster.run(30 * T);
  const more = started(cluster).length - first;
  t.ok(first <= 6 * 4, `${first} requests in 30 T`);
  t.ok(more <= 3 * 4, `and ${more} in 30 more`);
  t.ok(tally.done > 100);
});

t.test('A32, BLK-9, STALL-3: a clock that jumps affects no timer and no block time', async (t) => {
  for (const [id, offMs] of [
    [0, 60_000],
    [0, -60_000],
    [2, -60_000],
  ] as const) {
    const load = { clients: 3, ahead: 1 };
    const { cluster, tally } = begin({ load, parameters: { timeDriftMsMax: 400 } });
    cluster.nodes[id]!.clock.offsetMs = offMs;
    cluster.run(5_000);
    t.ok(isStable(cluster, tally), `${offMs} at ${id}`);
    t.same(reasons(cluster), [], `${offMs} at ${id}`);
    const { header } = cluster.delivered[0]!.at(-1)!.block;
    t.ok(Math.abs(header.time - cluster.now) < 400, `${offMs} at ${id}: ${header.time - cluster.now}`);
  }
});

t.test('PBFT-VC-7: a primary that cannot send joins the suspicions of the others', async (t) => {
  const { cluster, tally } = begin();
  for (const to of [1, 2, 3]) cluster.setWeather(0, to, { ...fair, cut: true });
  t.ok(cluster.until(() => started(cluster).some(({ at }) => at === 0), 2 * T));
  for (const to of [1, 2, 3]) cluster.setWeather(0, to, fair);
  t.ok(cluster.until(() => isStable(cluster, tally), 3 * T));
});

// ---- honest clusters ------------------------------------------------------------------------------------------------

const CALM_MS = 1_500;

/** Runs an honest cluster under hard conditions: load, slow replicas, long distances, bursts, and f replicas down. */
function honestLife(seed: number, n: number): { readonly cluster: Cluster; readonly what: string } {
  const random = new Random(1_000 * n + seed);
  const parameters = { window: random.pick([1, 4, 8]), blockBundlesMax: random.pick([4, 64, 1024]) };
  const cluster = new Cluster({ n, seed, parameters });
  const delay = random.pick([2, 20, 80]);
  const write = random.pick([3, 30, 120]);
  cluster.faults = { delayMs: [1, delay], loss: 0, repeat: 0, writeMs: [1, write], inOrder: true };
  const load = { clients: random.pick([1, 4, 12]), ahead: random.pick([1, 4, 16]), bytes: random.pick([32, 4_000]) };
  cluster.run(100);
  const down = random.chance(0.3) ? Math.floor((n - 1) / 3) : 0;
  for (let id = n - down; id < n; id++) cluster.crash(id);
  // One follower is slow, and the quorum may need it.
  if (random.chance(0.3)) {
    const slow = random.between(1, n - 1 - down);
    cluster.slowMs = (id) => (id === slow ? random.exponential(60) : 0);
  }
  const reachable = n - down;
  const tally = { clients: load.clients, open: 0 };
  const bursts = random.chance(0.3);
  for (let i = 0; i < load.clients; i++) {
    const client = new SimClient(cluster.genesis, `client-${i}`);
    const open: string[] = [];
    const look = () => {
      for (const digest of [...open])
        if (cluster.positionOf(digest) !== undefined) open.splice(open.indexOf(digest), 1);
      const nextBurst = () => (open.length === 0 && random.chance(0.05) ? 4 * load.ahead : 0);
      const count = bursts ? nextBurst() : load.ahead - open.length;
      for (let k = 0; k < count; k++) {
        const bundle = client.bundle([Buffer.alloc(load.bytes, i)], { validUntil: 4_000 });
        open.push(toHex(bundle.digest));
        cluster.submit(i % reachable, bundle);
      }
      cluster.after(2 + random.exponential(5), look);
    };
    cluster.after(random.between(1, 50), look);
  }
  cluster.run(CALM_MS);
  return { cluster, what: JSON.stringify({ n, seed, ...parameters, delay, write, ...load, down, bursts, ...tally }) };
}

for (const n of [4, 7])
  t.test(`A4, PACE-2: honest and loaded: no view change in 32 runs of ${n} replicas`, async (t) => {
    for (let seed = 1; seed <= 32; seed++) {
      const { cluster, what } = honestLife(seed, n);
      t.same(reasons(cluster), [], what);
      t.ok(cluster.chain.size > 2, what);
    }
  });

// ---- planted bugs ---------------------------------------------------------------------------------------------------

t.test('A32: planted: a replica blames the primary for its own stall: caught by the first seed', async (t) => {
  t.capture(Pbft.prototype as unknown as { onOwnStall(): void }, 'onOwnStall'); // the method is protected
  t.ok(hangs(1).lateMs >= T);
});
