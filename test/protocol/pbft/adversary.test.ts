// Tests the rows of docs/explain/adversary.md on whole clusters in virtual time. The attacker controls some keys, the
// network, the power or a clock. Time bounds come from the chain's parameters (test/support/core/cluster-world.ts).
// Tests with real processes are in e2e/adversaries.test.ts.
// Suite: long, background.

import t, { type Test } from 'tap';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { Rivals, spoilt } from '../../../lab/sim/faults/rivals.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { type Cluster, calm } from '../../../lab/sim/world/cluster.ts';
import { asView, asWallTime, hexOf } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { MEMPOOL_LIMITS } from '../../../protocol/engine/mempool-limits.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { batch } from '../../support/core/batches.ts';
import {
  begin,
  boundsOf,
  clientOf,
  culprits,
  everywhere,
  faultsOf,
  msUntil,
  orders,
  others,
  retained,
  silent,
  started,
  text,
  views,
} from '../../support/core/cluster-world.ts';
import { LIES, type LieName, lieIn, NEW_VIEW_FORGERIES } from '../../support/liars.ts';
import { compactBlock, epoch, hashOf } from '../../support/wire/fixtures.ts';

// These tests take seconds on an idle machine, but much longer on a busy one.
t.setTimeout(0);

/** Asserts that the time bound was met, and reports the margin. */
function within(t: Test, ms: number | null, bound: number, what: string): void {
  if (ms === null) t.fail(`${what}: not within ${bound} ms`);
  else t.pass(`${what}: after ${ms} of ${bound} ms`);
}

const prepared = (cluster: Cluster, view: number) =>
  new Set(
    cluster.events
      .filter(({ type, detail }) => type === 'prepared' && detail.includes(`"view":${view},`))
      .map(({ at }) => at),
  );

const heights = (cluster: Cluster, ids: readonly number[]) => ids.map((id) => Number(cluster.height(id)));

/** Submits a bundle to replica `at`, and asserts that the replicas `ids` order it within the bound. */
function ordered(
  t: Test,
  cluster: Cluster,
  {
    client,
    at,
    ids,
    bound,
    what,
  }: { client: SimClient; at: number; ids: readonly number[]; bound: number; what: string },
): SignedBundle {
  const bundle = client.bundle([text(what)], { validUntil: cluster.chain.size + 1_000 });
  cluster.submit(at, bundle);
  within(
    t,
    msUntil(cluster, () => everywhere(cluster, bundle, ids), bound),
    bound,
    what,
  );
  return bundle;
}

// ---- primaries ------------------------------------------------------------------------------------------------------

t.test('A1 two blocks to two halves: at most one is prepared, and the primary is convicted and replaced', async (t) => {
  // PBFT-PP-4, ACC-5. Each half gets one block, so no replica sees both at first.
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { heartbeat, VC } = boundsOf(cluster);
    lieIn(cluster, 0, LIES.equivocates);
    const ids = others(cluster, 0);
    const bundle = ordered(t, cluster, { client, at: 0, ids, bound: 2 * heartbeat + VC(0), what: `n = ${n}` });
    const hashes = new Set(
      ids.flatMap(
        (id) =>
          cluster.checks.signedBy(cluster.nodes[id]!.id, `commit 0 ${cluster.positionOf(toHex(bundle.digest))}`) ?? [],
      ),
    );
    t.ok(hashes.size <= 1, `n = ${n}: commits for ${hashes.size} blocks`);
    t.ok(
      views(cluster, ids).every((view) => view >= 1),
      `n = ${n}: another primary`,
    );
    t.ok(orders(cluster, client, { at: 1, ids }), `n = ${n}: and it goes on`);
    t.strictSame(culprits(cluster), [0], `n = ${n}: who is proved guilty`);
  }
});

t.test('A1 both blocks to everybody: the evidence ends the view at once', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { VC } = boundsOf(cluster);
    // Keep the first block undecided until the second arrives. After a decision, the second would only be evidence.
    cluster.tamper = (_, __, message) => (message.kind === 'commit' && message.view === 0 ? null : message);
    lieIn(cluster, 0, LIES.contradicts);
    const ids = others(cluster, 0);
    ordered(t, cluster, { client, at: 0, ids, bound: VC(0), what: `n = ${n}` });
    t.strictSame(culprits(cluster), [0]);
    t.strictSame([...new Set(cluster.evidence.map(({ at }) => Number(at)))].sort(), ids, 'each of them has it');
  }
});

t.test('A1 another block to one replica: [ACC-5] [ACC-6] every honest member gets the proof', async (t) => {
  const stories: Record<string, (block: Block, rival: Block) => ReplicaMessage> = {
    'a valid block': (_, block) => ({ kind: 'pre-prepare', epoch, view: asView(0), block }),
    // The victim casts no vote for these two, so only the victim can notice.
    'an invalid block': (block) => ({ kind: 'pre-prepare', epoch, view: asView(0), block: spoilt(block) }),
    'a compact block': (block) => ({ ...compactBlock(spoilt(block)), references: [hexOf(block.hash)] }),
  };
  for (const [story, tell] of Object.entries(stories))
    for (const [n, lateMs] of [
      [4, 0],
      [7, 0],
      [4, 100],
    ] as const) {
      const what = `${story}, n = ${n}, heard ${lateMs} ms late`;
      const { cluster, client } = begin({ n });
      const { VC, heartbeat } = boundsOf(cluster);
      const rivals = new Rivals(cluster.genesis);
      const victim = n - 1;
      const absent = n === 7 ? [2] : [];
      for (const id of absent) cluster.crash(id);
      // The liar helps nobody: the victim gets one message from it, and nobody gets its view-change.
      cluster.tamper = (from, to, message) => {
        if (from !== 0 || message.kind === 'status') return message;
        if (message.kind === 'view-change' || message.kind === 'shown-votes') return null;
        if (to !== victim) return message;
        return message.kind === 'pre-prepare' ? tell(message.block, rivals.of(message.block, 0)!) : null;
      };
      // The others have decided the block before they hear the victim.
      const send = cluster.network.send.bind(cluster.network);
      cluster.network.send = (from, to, signed) =>
        cluster.after(from === victim ? lateMs : 0, () => send(from, to, signed));
      const first = client.bundle([text(story)]);
      cluster.submit(0, first);
      const ids = () => cluster.live().filter((id) => id !== 0);
      const isProven = () => ids().every((id) => cluster.nodes[id]!.core!.explain().proven.join() === '0');
      const bound = 2 * heartbeat + lateMs + VC(0);
      within(t, msUntil(cluster, isProven, bound), bound, what);
      // A mempool refuses the second bundle of a session that the chain does not know yet.
      const end = cluster.now + bound + 4 * lateMs;
      cluster.until(() => cluster.has(1, first), end - cluster.now);
      t.ok(orders(cluster, client, { at: 1, ids: ids(), ms: end - cluster.now }), `${what}: the chain goes on`);
      t.strictSame([...new Set(views(cluster, ids()))], [1], `${what}: the victim is not left alone`);
      for (const id of absent) cluster.boot(id);
      within(t, msUntil(cluster, isProven, bound), bound, `${what}: a member that was away`);
      t.strictSame(culprits(cluster), [0]);
    }
});

t.test('A1 a backup claims other blocks: [ACC-5] nobody is accused, and it gets few answers', async (t) => {
  const { cluster, client } = begin({ n: 4 });
  const shown: string[] = [];
  cluster.tamper = (from, to, message) => {
    if (message.kind === 'shown-votes') shown.push(`${from} to ${to}`);
    return from === 3 && message.kind === 'prepare' ? { ...message, hash: hashOf(message.height) } : message;
  };
  const began = cluster.now;
  for (let i = 0; i < 30; i++) t.ok(orders(cluster, client));
  const most = 1 + (cluster.now - began) / boundsOf(cluster).heartbeat;
  t.ok(most < 30 && shown.filter((each) => each === '1 to 3').length <= most);
  t.strictSame([...new Set(shown)].sort(), ['1 to 3', '2 to 3']);
  t.strictSame([culprits(cluster), started(cluster)], [[], []]);
});

t.test('A1 no liar and no loss: nobody is accused', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    for (let i = 0; i < 10; i++) t.ok(orders(cluster, client));
    t.strictSame([culprits(cluster), started(cluster)], [[], []]);
  }
});

t.test('A2 a silent primary is replaced, idle or loaded', async (t) => {
  // PBFT-VC-1, PBFT-HB-1
  for (const n of [4, 7])
    for (const loaded of [false, true]) {
      const { cluster, client } = begin({ n });
      const { T, VC, heartbeat } = boundsOf(cluster);
      t.ok(orders(cluster, client));
      lieIn(cluster, 0, LIES.silent);
      const ids = others(cluster, 0);
      const bundle = client.bundle([text('y')]);
      if (loaded) cluster.submit(2, bundle);
      const at = cluster.now;
      const replaced = msUntil(cluster, () => views(cluster, ids).every((view) => view === 1), T + 2 * heartbeat);
      within(t, replaced, T + 2 * heartbeat, `n = ${n}, ${loaded ? 'loaded' : 'idle'}: another primary`);
      t.ok(cluster.now - at > T - heartbeat, 'and not much sooner');
      if (loaded)
        within(
          t,
          msUntil(cluster, () => everywhere(cluster, bundle, ids), VC(0)),
          VC(0),
          'ordered',
        );
    }
});

t.test('A2 a primary that sends heartbeats but proposes nothing is replaced', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n });
    const { idle, VC } = boundsOf(cluster);
    cluster.tamper = (from, _, message) => (from === 0 && message.kind === 'pre-prepare' ? null : message);
    ordered(t, cluster, { client, at: 2, ids: others(cluster, 0), bound: idle + VC(0), what: `n = ${n}` });
  }
});

t.test('A3 f faulty primaries in a row, silent or opening no view', async (t) => {
  // PBFT-VC-4
  for (const n of [4, 7, 10])
    for (const mute of [true, false]) {
      const bad = Array.from({ length: faultsOf(n) }, (_, id) => id);
      const { cluster, client } = begin({ n });
      const { idle, VC } = boundsOf(cluster);
      const ids = others(cluster, ...bad);
      // The second kind votes and sends heartbeats, but never leads.
      cluster.tamper = mute
        ? silent(...bad)
        : (from, _, message) =>
            bad.includes(from) && (message.kind === 'pre-prepare' || message.kind === 'new-view') ? null : message;
      const what = `n = ${n}, ${mute ? 'silent' : 'leading nothing'}`;
      ordered(t, cluster, { client, at: n - 1, ids, bound: mute ? VC(bad.length) : idle + VC(bad.length - 1), what });
      t.strictSame([...new Set(views(cluster, ids))], [bad.length], what);
    }
});

t.test('A6 a proposal kept from f replicas is fetched from the others', async (t) => {
  // PBFT-NV-4, PBFT-CU-1. A replica first waits two heartbeats, because a missing block is usually only late.
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { delta, heartbeat } = boundsOf(cluster);
    lieIn(cluster, 0, LIES.selective);
    let fetched = 0;
    const { tamper } = cluster;
    cluster.tamper = (from, to, message) => {
      if (message.kind === 'fetch-block' || message.kind === 'fetch-blocks') fetched += 1;
      return tamper!(from, to, message);
    };
    const bound = 2 * heartbeat + 3 * delta;
    for (let i = 0; i < 3; i++) ordered(t, cluster, { client, at: 1, ids: cluster.live(), bound, what: `n = ${n}` });
    t.ok(fetched >= faultsOf(n));
    t.strictSame([...new Set(views(cluster))], [0], 'without a view change');
  }
});

t.test('A6 a proposal kept from f + 1 replicas causes a view change', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { idle, VC } = boundsOf(cluster);
    cluster.tamper = (from, to, message) =>
      from === 0 && message.kind === 'pre-prepare' && to >= n - faultsOf(n) - 1 ? null : message;
    ordered(t, cluster, { client, at: 1, ids: others(cluster, 0), bound: idle + VC(0), what: `n = ${n}` });
  }
});

t.test('A8 a new-view that leaves out, cherry-picks or invents is refused, and the next view goes on', async (t) => {
  // PBFT-NV-1, PBFT-NV-2
  for (const n of [4, 7])
    for (const { name, refused, forge } of NEW_VIEW_FORGERIES) {
      const { cluster, client } = begin({ n, realSignatures: true });
      const { T, VC, heartbeat } = boundsOf(cluster);
      t.ok(orders(cluster, client), name);
      // Every second vote is lost, so that there is something prepared to hide.
      cluster.tamper = (_, to, message) => (message.kind === 'commit' && to % 2 === 0 ? null : message);
      const pending = client.bundle([text('pending')]);
      cluster.submit(0, pending);
      cluster.run(50);
      cluster.tamper = (from, _, message) => {
        if (from === 0) return null;
        if (from !== 1) return message;
        // The liar lies whenever it can, and sends nothing else.
        if (message.kind === 'new-view') return forge(message);
        return message.kind === 'view-change' ? message : null;
      };
      const ids = others(cluster, 0, 1);
      cluster.run(T + 3 * heartbeat);
      const what = `n = ${n}: ${name}`;
      t.ok(
        cluster.refusals.some((refusal) => refusal.code === refused && refusal.kind === 'new-view'),
        `${what}: ${refused}`,
      );
      t.notOk(
        cluster.events.some(
          ({ at, type, detail }) => at >= 2 && type === 'view-entered' && detail.includes('"view":1'),
        ),
        `${what}: nobody enters`,
      );
      if (n === 4) {
        // The first primary returns, because the two remaining replicas are no quorum.
        const { tamper } = cluster;
        cluster.tamper = (from, to, message) => (from === 0 ? message : tamper!(from, to, message));
      }
      const next = msUntil(cluster, () => views(cluster, ids).every((view) => view === 2), 2 * T);
      within(t, next, 2 * T, `${what}: the next view`);
      within(
        t,
        msUntil(cluster, () => everywhere(cluster, pending, ids), VC(0)),
        VC(0),
        what,
      );
    }
});

t.test('A8 a primary that hides what it prepared itself cannot undo what was decided', async (t) => {
  // PBFT-NV-2, PBFT-VC-2: the primary can falsify its own view-change,
  // but one honest view-change in each quorum shows the certificate.
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { VC } = boundsOf(cluster);
    const only = n - 1;
    cluster.tamper = (_, to, message) => (message.kind === 'commit' && to !== only ? null : message);
    const bundle = client.bundle([text('decided by one')]);
    cluster.submit(0, bundle);
    t.ok(cluster.until(() => cluster.has(only, bundle), 200));
    const hash = cluster.chain.get(1);
    // The first primary is cut off, and nothing of its view is retransmitted. A replica that has decided votes and
    // asks, but serves no block.
    const speaks = ['view-change', 'prepare', 'commit'];
    cluster.tamper = (from, _, message) =>
      from === 0 ||
      (message.kind === 'commit' && message.view === 0) ||
      (from === only && !speaks.includes(message.kind))
        ? null
        : message;
    lieIn(cluster, 1, LIES['forges-new-views']);
    const lying = cluster.tamper;
    // Only the view-change is a lie: the new-views are correct.
    cluster.tamper = (from, to, message) => {
      if (from !== 1 || message.kind !== 'new-view') return lying(from, to, message);
      const viewChanges = message.viewChanges.map((each) =>
        each.sender === 1 ? cluster.sign(each.sender, { ...each.message, commit: null, prepared: null }) : each,
      );
      return { ...message, viewChanges };
    };
    // If n = 4, the replica that has decided is needed for a quorum. If n = 7, it is absent.
    if (n === 7) cluster.partition = [[only], others(cluster, only)];
    const ids = others(cluster, 0, 1, only);
    within(
      t,
      msUntil(cluster, () => heights(cluster, ids).every((h) => h >= 1), VC(1)),
      VC(1),
      `n = ${n}`,
    );
    t.equal(cluster.chain.get(1), hash);
    for (const id of ids) t.equal(toHex(cluster.delivered[id]![0]!.block.hash), hash, 'the block that one had decided');
    t.ok(
      views(cluster, ids).every((view) => view >= 1),
      `in a later view: ${views(cluster, ids)}`,
    );
    t.ok(
      culprits(cluster).every((id) => id === 1),
      'and nobody else is accused',
    );
  }
});

t.test('A18 a clock that is an hour off: as primary it is replaced, as backup it harms nobody', async (t) => {
  // BLK-4
  for (const n of [4, 7])
    for (const id of [0, 2]) {
      const { cluster, client } = begin({ n });
      const { T, VC } = boundsOf(cluster);
      lieIn(cluster, id, LIES['clock-ahead']);
      const ids = others(cluster, id);
      ordered(t, cluster, { client, at: 3, ids, bound: 2 * T + VC(0), what: `n = ${n}, replica ${id}` });
      ordered(t, cluster, {
        client,
        at: 3,
        ids: cluster.live(),
        bound: VC(1),
        what: 'and it gets what the others decide',
      });
      for (const { block } of cluster.delivered[3]!) t.ok(Math.abs(block.header.time - cluster.now) < 60_000);
    }
});

t.test('A18 a block whose time goes backwards is refused by all replicas, and ends the view', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n });
    const { VC } = boundsOf(cluster);
    for (let i = 0; i < 2; i++) t.ok(orders(cluster, client));
    cluster.tamper = (from, _, message) => {
      if (from !== 0 || message.kind !== 'pre-prepare') return message;
      const { header } = message.block;
      return {
        ...message,
        block: spoilt({ ...message.block, header: { ...header, time: asWallTime(header.time - 1_000) } }),
      };
    };
    ordered(t, cluster, { client, at: 1, ids: others(cluster, 0), bound: VC(0), what: `n = ${n}` });
    t.ok(
      cluster.refusals.some(({ code }) => code === 'block-time-runs-back'),
      JSON.stringify(cluster.refusals[0]),
    );
    let last = 0;
    for (const { block } of cluster.delivered[1]!) {
      t.ok(block.header.time >= last);
      last = block.header.time;
    }
  }
});

// ---- prepared and decided blocks

t.test("A7 of two prepared certificates the later view's wins", async (t) => {
  // PBFT-VC-2, PBFT-NV-2
  const { cluster, client } = begin({ n: 7, realSignatures: true });
  const { T, VC } = boundsOf(cluster);
  // View 0 prepares a block only at replicas 0 and 2.
  // View 1 does not know that block, and prepares another only at 3 and 4.
  const bundle = client.bundle([text('x')]);
  cluster.tamper = (_, to, message) => {
    if (message.kind === 'commit') return null;
    if (message.kind === 'prepare' && message.view === 0) return to === 0 || to === 2 ? message : null;
    if (message.kind === 'prepare' && message.view === 1) return to === 3 || to === 4 ? message : null;
    return message;
  };
  cluster.submit(0, bundle);
  cluster.run(100);
  t.strictSame([...prepared(cluster, 0)].map(Number).sort(), [0, 2]);
  const rest = [1, 3, 4, 5, 6];
  cluster.partition = [rest, [0, 2]];
  within(
    t,
    msUntil(cluster, () => views(cluster, rest).every((view) => view === 1), VC(1)),
    VC(1),
    'without them',
  );
  cluster.submit(1, bundle);
  t.ok(
    cluster.until(() => prepared(cluster, 1).size === 2, T),
    'another block is prepared',
  );
  const later = [...cluster.nodes[3]!.disk.accepted.values()].at(-1)!.hash;
  const earlier = cluster.nodes[0]!.guard.lock!;
  t.notOk(equalBytes(later, earlier.hash));
  cluster.partition = null;
  cluster.tamper = null;
  within(
    t,
    msUntil(cluster, () => everywhere(cluster, bundle), VC(3)),
    VC(3),
    'together again',
  );
  t.equal(cluster.chain.get(1), toHex(later), "the later view's");
});

t.test('A9 a block that one honest replica has decided keeps its height through f view changes', async (t) => {
  // PBFT-NV-3, PBFT-C-3
  for (const n of [4, 7]) {
    const f = faultsOf(n);
    const { cluster, client } = begin({ n, realSignatures: true });
    const { late, VC } = boundsOf(cluster);
    const only = n - 1;
    // All replicas prepare the block. Only the last one receives the commits, and then it fails.
    cluster.tamper = (_, to, message) => (message.kind === 'commit' && to !== only ? null : message);
    const bundle = client.bundle([text('x')]);
    cluster.submit(0, bundle);
    t.ok(cluster.until(() => cluster.has(only, bundle), 200));
    const decided = cluster.chain.get(1);
    t.ok(heights(cluster, others(cluster, only)).every((height) => height === 0));
    cluster.crash(only);
    // The commits of f views are lost. Each view times out, and passes its prepared block to the next.
    cluster.tamper = (_, __, message) => (message.kind === 'commit' && message.view < f ? null : message);
    const ids = cluster.live();
    const bound = f * late + VC(f);
    within(
      t,
      msUntil(cluster, () => ids.every((id) => cluster.height(id) >= 1), bound),
      bound,
      `n = ${n}`,
    );
    t.ok(
      views(cluster, ids).every((view) => view >= f),
      `n = ${n}: views ${views(cluster, ids)}`,
    );
    cluster.tamper = null;
    for (let id = 0; id < n; id++) if (cluster.nodes[id]!.core === null) cluster.boot(id);
    t.ok(orders(cluster, client, { at: n - 2, ms: VC(f) }), 'and they go on');
    for (const id of ids)
      t.equal(toHex(cluster.delivered[id]![0]!.block.hash), decided, `n = ${n}: the same block at ${id}`);
  }
});

t.test('A24 a replica locked in an old view is unlocked by the certificate in the new-view', async (t) => {
  // PBFT-NV-5, PBFT-VC-2
  for (const n of [4, 7]) {
    const f = faultsOf(n);
    const { cluster, client } = begin({ n, realSignatures: true });
    const { late, VC } = boundsOf(cluster);
    t.ok(orders(cluster, client));
    // Only f replicas prepare the block. Then the others continue without them.
    const locked = Array.from({ length: f }, (_, i) => n - 1 - i);
    const rest = others(cluster, ...locked);
    cluster.tamper = (_, to, message) =>
      message.kind === 'commit' || (message.kind === 'prepare' && !locked.includes(to)) ? null : message;
    cluster.submit(0, client.bundle([text('locked')]));
    cluster.run(60);
    t.ok(locked.every((id) => cluster.nodes[id]!.guard.lock?.height === 2));
    cluster.partition = [rest, locked];
    cluster.tamper = (_, __, message) =>
      (message.kind === 'prepare' || message.kind === 'commit') && message.view === 0 ? null : message;
    within(
      t,
      msUntil(cluster, () => views(cluster, rest).every((view) => view >= 1), late + VC(0)),
      late + VC(0),
      `n = ${n}: without them`,
    );
    const after = new SimClient(cluster.genesis, 'bob');
    ordered(t, cluster, { client: after, at: 1, ids: rest, bound: VC(1), what: 'they go on' });
    const view = Math.max(...views(cluster, rest));
    cluster.partition = null;
    cluster.tamper = null;
    const caughtUp = () =>
      views(cluster).every((v) => v >= view) && new Set(heights(cluster, cluster.live())).size === 1;
    within(t, msUntil(cluster, caughtUp, VC(f)), VC(f), 'unlocked');
    t.ok(orders(cluster, after));
  }
});

// ---- senders and recipients

t.test('A12 a bundle with an invalid signature is refused by all replicas alike', async (t) => {
  // REQ-3, PBFT-PP-3: signatures are public, so there is nothing that is valid for some replicas only.
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { idle, VC } = boundsOf(cluster);
    const good = client.bundle([text('good')]);
    const bad: SignedBundle = { ...good, signature: good.signature.map((byte, i) => (i === 5 ? byte ^ 1 : byte)) };
    // A faulty follower sends the bundle to all replicas.
    for (const to of others(cluster, 2)) cluster.inject(2, to, batch([bad]));
    // [LOOP-1] A follower verifies a small batch with its next step.
    cluster.run(50 + boundsOf(cluster).heartbeat);
    t.equal(cluster.refusals.filter(({ code, kind }) => code === 'bundle-signature' && kind === 'batch').length, n - 1);
    t.strictSame(started(cluster), [], 'nobody is blamed for not ordering it');
    // A faulty primary puts the bundle into a block.
    cluster.tamper = (from, _, message) =>
      from === 0 && message.kind === 'pre-prepare'
        ? { ...message, block: { ...message.block, bundles: [bad] } }
        : message;
    ordered(t, cluster, {
      client: new SimClient(cluster.genesis, 'bob'),
      at: 1,
      ids: others(cluster, 0),
      bound: idle + VC(0),
      what: `n = ${n}`,
    });
    const refused = cluster.refusals.filter(({ kind }) => kind === 'pre-prepare');
    t.ok(refused.length >= n - 1, JSON.stringify(refused[0]));
    t.equal(new Set(refused.map(({ code }) => code)).size, 1, 'with one code');
  }
});

t.test('A13 a replayed bundle executes once, before and after its session is forgotten', async (t) => {
  // SES-3, SES-6
  const { cluster, client } = begin({ parameters: { checkpointInterval: 16, validUntilHorizon: 64 } });
  const { T } = boundsOf(cluster);
  const first = client.bundle([text('once')], { validUntil: 10 });
  const replay = () => {
    for (const id of cluster.live()) cluster.submit(id, first);
  };
  replay();
  replay();
  t.ok(cluster.until(() => everywhere(cluster, first), 200));
  replay();
  cluster.run(2 * T);
  t.equal(cluster.height(0), 1, 'not a second time');
  const other = new SimClient(cluster.genesis, 'bob');
  const more = (to: number) => {
    while (cluster.height(0) < to) {
      const bundle = other.bundle([text('more')], { validUntil: cluster.height(0) + 20 });
      cluster.submit(1, bundle);
      if (!cluster.until(() => everywhere(cluster, bundle), 500)) return t.fail('stuck');
      replay();
    }
    return undefined;
  };
  more(9);
  more(11);
  more(33); // two checkpoints later, the session is forgotten
  cluster.run(2 * T);
  t.equal(started(cluster).length, 0, 'and nobody is blamed for not ordering it');
  t.ok(
    cluster.nodes.every(({ id }) => cluster.executedAt(id, first) === 1),
    'the cluster checks that nothing stands twice',
  );
});

t.test('A14 a client that floods leaves the others at least half their throughput; all bounds hold', async (t) => {
  // REQ-4, LANE-8
  for (const n of [4, 7]) {
    const count = (flooding: boolean) => {
      const { cluster, client } = begin({ n, parameters: { blockBundlesMax: 4 } });
      const mallory = clientOf(cluster, 'mallory');
      const flood = () => {
        for (let i = 0; i < (n === 4 ? 25 : 15); i++) {
          const bundle = mallory.bundle([text('f'.repeat(64))], { validUntil: 4_000 });
          for (const id of cluster.live()) cluster.submit(id, bundle);
        }
        cluster.after(10, flood);
      };
      if (flooding) flood();
      cluster.run(500);
      let ordered = 0;
      let mempoolMax = 0;
      const end = cluster.now + 1_000;
      while (cluster.now < end) {
        if (orders(cluster, client, { at: 1, ids: [1], ms: end - cluster.now })) ordered += 1;
        mempoolMax = Math.max(
          mempoolMax,
          ...cluster.live().map((id) => cluster.nodes[id]!.core!.explain().mempool.bundles),
        );
      }
      t.strictSame(started(cluster), [], 'no primary is blamed');
      return { ordered, mempoolMax };
    };
    const alone = count(false);
    const beside = count(true);
    t.ok(beside.mempoolMax > 100, `n = ${n}: a flood (${beside.mempoolMax} bundles wait)`);
    t.ok(beside.mempoolMax <= MEMPOOL_LIMITS.mempoolBundlesMax / 2 + 4, 'within its quota');
    t.ok(beside.ordered >= alone.ordered / 2, `n = ${n}: ${beside.ordered} of ${alone.ordered}`);
  }
});

// ---- replicas that fall behind

t.test('A16 catch-up by checkpoint skips peers that lie or withhold data', async (t) => {
  // PBFT-CU-3, PBFT-CP-3, A13
  const parameters = { checkpointInterval: 16, window: 4 };
  const { cluster, client } = begin({ realSignatures: true, parameters, n: 7 });
  const { T } = boundsOf(cluster);
  for (const node of cluster.nodes) node.disk.retain = 4;
  cluster.crash(6);
  for (let i = 0; i < 36; i++) t.ok(orders(cluster, client, { ids: [0, 1, 2, 3, 4, 5] }));
  lieIn(cluster, 4, LIES['withholds-transfer']);
  lieIn(cluster, 5, LIES['lies-in-transfer']);
  cluster.boot(6);
  for (const node of cluster.nodes) retained(cluster, node.id);
  within(
    t,
    msUntil(cluster, () => cluster.height(6) === cluster.height(0), 8 * T),
    8 * T,
    'caught up',
  );
  t.ok(cluster.events.some(({ at, type }) => at === 6 && type === 'checkpoint-installed'));
  const lies = cluster.refusals.filter(({ code, from }) => code === 'state-chunk-proof' && from === 5);
  t.equal(lies.length, 1, 'the liar is asked for one chunk');
  t.ok(orders(cluster, client));

  // A13: a replica that never saw the block of a bundle below the checkpoint does not execute the bundle again.
  const old = cluster.delivered[0]![0]!.block.bundles[0]!;
  const height = cluster.height(6);
  for (const id of cluster.live()) cluster.submit(id, old);
  cluster.run(2 * T);
  t.equal(cluster.height(6), height);
  t.equal(started(cluster).length, 0);
  cluster.crash(6);
  cluster.boot(6);
  t.ok(orders(cluster, client, { ms: 8 * T }), 'and after a restart it goes on from there');
});

t.test('A17 f wrong checkpoint votes change nothing', async (t) => {
  // PBFT-CP-2
  for (const n of [4, 7]) {
    const f = faultsOf(n);
    const { cluster, client } = begin({ n, realSignatures: true, parameters: { checkpointInterval: 16 } });
    const { delta } = boundsOf(cluster);
    for (let id = n - f; id < n; id++) lieIn(cluster, id, LIES['wrong-checkpoints']);
    for (let i = 0; i < 16; i++) t.ok(orders(cluster, client));
    const honest = Array.from({ length: n - f }, (_, id) => id);
    const isStable = (height: number) => () =>
      honest.every((id) => cluster.nodes[id]!.core!.explain().stable === height);
    within(t, msUntil(cluster, isStable(16), 2 * delta), 2 * delta, `n = ${n}: stable, of ${n - f} equal ones`);
    for (let i = 0; i < 16; i++) t.ok(orders(cluster, client));
    within(t, msUntil(cluster, isStable(32), 2 * delta), 2 * delta, 'and the next one');
  }
});

// ---- power and disks ------------------------------------------------------------------------------------------------

t.test(
  'A22 a replica whose disk fails exits before it sends; the others continue; it returns when the disk works',
  async (t) => {
    // PBFT-P-1, GRD-14
    for (const n of [4, 7])
      for (const who of [0, n - 1]) {
        const { cluster, client } = begin({ n });
        const { VC } = boundsOf(cluster);
        t.ok(orders(cluster, client, { at: 1 }));
        let spoken = 0;
        let failed = false;
        cluster.strikes = ({ id }, point) => {
          if (id !== who || point !== 'write-begun' || failed) return false;
          failed = true;
          cluster.crash(who);
          cluster.tamper = (from, _, message) => {
            if (from === who && message.kind !== 'status') spoken += 1;
            return message;
          };
          return true;
        };
        const ids = others(cluster, who);
        ordered(t, cluster, { client, at: 1, ids, bound: VC(1), what: `n = ${n}, without ${who}` });
        t.ok(failed && cluster.nodes[who]!.core === null, 'it ended in its write');
        t.equal(spoken, 0, 'and said nothing of it');
        cluster.tamper = null;
        cluster.boot(who);
        ordered(t, cluster, { client, at: 1, ids: cluster.live(), bound: VC(1), what: 'and with it again' });
      }
  },
);

t.test('A23 a power cut everywhere at once: decided blocks survive, and ordering continues', async (t) => {
  for (const n of [4, 7])
    for (const all of [true, false]) {
      const f = faultsOf(n);
      const { cluster, client } = begin({ n, parameters: { checkpointInterval: 16 } });
      const { VC } = boundsOf(cluster);
      for (let i = 0; i < 20; i++) t.ok(orders(cluster, client));
      const pending = client.bundle([text('pending')]);
      cluster.submit(0, pending);
      cluster.run(7);
      const before = new Map(cluster.chain);
      const height = cluster.chain.size;
      for (let id = 0; id < n; id++) cluster.crash(id);
      cluster.run(1_000);
      // Either a quorum without the first primaries restarts, or all replicas do.
      for (let id = all ? 0 : f; id < n; id++) cluster.boot(id);
      cluster.submit(n - 1, pending);
      const bound = VC(all ? 1 : f);
      const ms = msUntil(
        cluster,
        () => cluster.live().every((id) => cluster.height(id) >= Math.max(21, height)),
        bound,
      );
      within(t, ms, bound, `n = ${n}, ${all ? 'all' : 'a quorum'} up again`);
      for (const [at, hash] of before) t.equal(cluster.chain.get(at), hash);
    }
});

// ---- one key, two processes -----------------------------------------------------------------------------------------

t.test('A20 one key on two hosts: safe while the faulty are at most f, and the peers hold evidence', async (t) => {
  // ACC-1, PBFT-PP-4
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n, realSignatures: true });
    const { T, VC } = boundsOf(cluster);
    const twin = cluster.twin(0);
    const ids = others(cluster, 0);
    // Both lead view 0, and each has something else to propose.
    const x = client.bundle([text('x')]);
    const y = new SimClient(cluster.genesis, 'bob').bundle([text('y')]);
    cluster.submit(0, x);
    twin.input({ type: 'bundle', bundle: y });
    within(
      t,
      msUntil(cluster, () => cluster.evidence.some(({ culprit }) => culprit === 0), 2 * T),
      2 * T,
      `n = ${n}: evidence`,
    );
    // Ordering continues although both twins keep running.
    for (const bundle of [x, y]) cluster.submit(1, bundle);
    const bound = 2 * T + VC(1);
    within(
      t,
      msUntil(cluster, () => everywhere(cluster, x, ids) && everywhere(cluster, y, ids), bound),
      bound,
      `n = ${n}: both ordered`,
    );
    t.strictSame(culprits(cluster), [0]);
    for (let i = 0; i < 10; i++) t.ok(orders(cluster, client, { at: 1, ids, ms: VC(1) }));
  }
});

t.test('A20 twins that are kept apart, each with a half of the others: one chain', async (t) => {
  for (const [n, seed] of [
    [4, 1],
    [4, 2],
    [7, 3],
    [7, 4],
  ] as const) {
    const { cluster, client } = begin({ n, seed });
    const { VC } = boundsOf(cluster);
    const twins = Array.from({ length: faultsOf(n) }, (_, id) => id);
    for (const id of twins)
      cluster.twin(id, (other, which) => twins.includes(other) || (other % 2 === 0) === (which === 'first'));
    const ids = others(cluster, ...twins);
    // The two halves receive different messages. The cluster's checks see every honest decision.
    for (let i = 0; i < 12; i++) {
      const bundle = client.bundle([text(`${i}`)]);
      for (const id of ids) cluster.submit(id, bundle);
      within(
        t,
        msUntil(cluster, () => everywhere(cluster, bundle, ids), VC(2)),
        VC(2),
        `n = ${n}, bundle ${i}`,
      );
    }
    t.ok(culprits(cluster).every((id) => twins.includes(id)));
  }
});

// ---- every lie at once ----------------------------------------------------------------------------------------------

t.test('A8 A10 A16 no message that one replica signs can break another replica: GEN-1', async (t) => {
  for (const seed of [1, 2, 3, 4, 5, 6]) {
    const { cluster, client } = begin({ seed, realSignatures: true, parameters: { checkpointInterval: 16 } });
    const bad = seed % 4;
    lieIn(cluster, bad, LIES.mutates);
    const honest = others(cluster, bad);
    for (let i = 0; i < 24; i++) {
      const bundle = client.bundle([text(`${i}`)]);
      for (const id of honest) cluster.submit(id, bundle);
      if (cluster.until(() => everywhere(cluster, bundle, honest), 20_000)) continue;
      t.fail(`seed ${seed}: bundle ${i} was not ordered`);
      break;
    }
    t.ok(cluster.refusals.length > 0, `seed ${seed}`);
    t.ok(
      culprits(cluster).every((id) => id === bad),
      'and accuses nobody else',
    );
  }
});

t.test('f independent liars use every lie on a lossy network: one chain, and everything is ordered', async (t) => {
  for (const [index, name] of (Object.keys(LIES) as LieName[]).entries()) {
    for (const n of [4, 7]) {
      const { cluster, client } = begin({ n, seed: index + n, parameters: { checkpointInterval: 16 } });
      cluster.faults = { ...calm, delayMs: [1, 20], loss: 0.02 };
      // The primary is one of the liars, because it has the most ways to lie.
      const liars = Array.from({ length: faultsOf(n) }, (_, i) => 2 * i);
      for (const id of liars) lieIn(cluster, id, LIES[name]);
      const ids = others(cluster, ...liars);
      for (let i = 0; i < 20; i++) {
        const bundle = client.bundle([text(`${i}`)]);
        for (const id of ids) cluster.submit(id, bundle);
        if (cluster.until(() => everywhere(cluster, bundle, ids), 30_000)) continue;
        t.fail(`${name}, n = ${n}: bundle ${i} was not ordered`);
        break;
      }
      if (name === 'equivocates' || name === 'contradicts')
        t.ok(n === 7 || culprits(cluster).length === 1, `${name}, n = ${n}`);
      t.ok(
        culprits(cluster).every((id) => liars.includes(id)),
        `${name}, n = ${n}: accused ${culprits(cluster)}`,
      );
    }
  }
});
