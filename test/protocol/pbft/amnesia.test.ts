// A19: a replica loses the record of its signatures (docs/reference/spec.md, REC; docs/explain/adr/0006-amnesia.md), on
// whole clusters in virtual time. The replica follows without voting, ends its quarantine by itself, and never signs
// conflicting messages across restarts.
//
// SEED=n one seed instead of the fixed ones; SEEDS=n that many.
// Suite: long, background.

import t from 'tap';
import { decodeSignState, encodeSignState, initialSignState } from '../../../keys/guard/sign-state.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster, calm, type Tamper } from '../../../lab/sim/world/cluster.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { asEpoch, asHeight, asView } from '../../../protocol/base/types.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { heard, join, proposal, Solo, vote } from '../../support/core/solo.ts';
import { load } from '../../support/core/torment.ts';
import { rollBack, snapshot, type Witness, wipe, witness } from '../../support/readmission.ts';

t.setTimeout(0);

const only = process.env.SEED === undefined ? null : Number(process.env.SEED);
const seeds = (count: number) => (only === null ? Array.from({ length: count }, (_, i) => i + 1) : [only]);
const parameters = { window: 2, checkpointInterval: 8 };
const phaseOf = (cluster: Cluster, id: number) => cluster.nodes[id]?.core?.explain().phase;
const votesOf = (watching: Witness, id: number) => watching.said.get(id)?.length ?? 0;

t.test(
  'REC-1 REC-2 REC-3 REC-4 REC-5: a wiped replica sends no pledge, ends its quarantine by itself, and then votes',
  async (t) => {
    const cluster = new Cluster({ parameters, seed: 5, realSignatures: true });
    const watching = witness(cluster);
    const sent = load(cluster, { clients: 3, everyMs: 120, untilMs: 60_000 });
    cluster.until(() => cluster.height(0) >= 30, 20_000);
    const guard = wipe(cluster, 3);
    const before = votesOf(watching, 3);
    const { signedHeight } = highest(watching, 3);
    cluster.run(150);
    t.equal(phaseOf(cluster, 3), 'quarantine');
    t.ok(
      cluster.until(() => cluster.events.some(({ at, type }) => at === 3 && type === 'quarantine-bounded'), 5_000),
      'the others answer',
    );
    const [wait] = cluster.nodes[3]!.core!.explain().waits;
    t.match(wait, { what: 'readmission', missing: [] }, 'it says what it waits for');
    t.ok(Number(wait?.height) > signedHeight, 'nothing that it ever signed stands above the bound');
    t.equal(votesOf(watching, 3), before, 'no binding message');
    t.ok(
      cluster.until(() => !guard.quarantined, 20_000),
      'readmitted',
    );
    t.equal(votesOf(watching, 3), before, 'no binding message until then');
    t.ok(guard.abstained.height >= signedHeight);
    t.ok(cluster.height(3) > guard.abstained.height, 'it stands above what it abstains from');
    t.ok(
      cluster.until(() => phaseOf(cluster, 3) !== 'quarantine' && isActive(cluster, 3), 60_000),
      'in a view of its own',
    );
    cluster.crash(1);
    const height = cluster.height(0);
    t.ok(
      cluster.until(() => cluster.height(0) > height + 10, 30_000),
      'nothing is decided without its vote, and much is',
    );
    t.ok(votesOf(watching, 3) > before);
    t.strictSame(watching.doubles, []);
    t.ok(sent.length > 0);
  },
);

t.test(
  'REC-2 REC-3: a replica waits for a quorum of answers to its own request, from peers that are not in quarantine',
  async (t) => {
    const cluster = new Cluster({ parameters, seed: 6 });
    load(cluster, { clients: 3, everyMs: 120, untilMs: 60_000 });
    let silent = true;
    let stale: ReplicaMessage | null = null;
    witness(cluster, (from, to, message) => {
      if (message.kind !== 'standing' || to !== 3) return message;
      if (from === 1 && silent) return null;
      stale ??= { ...message, nonce: new Uint8Array(32) };
      return message;
    });
    cluster.until(() => cluster.height(0) >= 10, 20_000);
    const guard = wipe(cluster, 3);
    cluster.run(4_000);
    t.match(cluster.nodes[3]!.core!.explain().waits, [{ what: 'standing', have: 2, need: 3, missing: [1] }]);
    cluster.inject(1, 3, stale!);
    cluster.run(100);
    t.match(cluster.nodes[3]!.core!.explain().waits, [{ what: 'standing', have: 2 }], 'an answer to another question');
    t.ok(guard.quarantined);
    const other = wipe(cluster, 1);
    silent = false;
    cluster.run(4_000);
    t.match(cluster.nodes[3]!.core!.explain().waits, [{ what: 'standing', have: 2 }], 'nobody in quarantine answers');
    t.ok(
      other.quarantined && guard.quarantined,
      'two memories lost are more than four replicas bear: neither votes again',
    );
  },
);

t.test(
  'REC-4: a replica that asked for a distant view before it lost its memory joins no lower view afterwards',
  async (t) => {
    const cluster = new Cluster({ parameters, seed: 7 });
    load(cluster, { clients: 3, everyMs: 120, untilMs: 90_000 });
    const watching = witness(cluster);
    cluster.until(() => cluster.height(0) >= 10, 20_000);
    // The replica's last message is a view-change for a distant view, which one peer holds.
    const view = asView(3);
    cluster.crash(3);
    cluster.inject(3, 1, { kind: 'view-change', epoch: asEpoch(0), view, commit: null, prepared: null });
    cluster.run(50);
    const guard = wipe(cluster, 3);
    t.ok(
      cluster.until(() => !guard.quarantined, 90_000),
      'readmitted',
    );
    t.equal(guard.abstained.view, 2, 'its own signature counts, whoever shows it');
    t.ok(cluster.nodes[3]!.core!.explain().view >= 3, 'in a view that the others have entered');
    t.strictSame(watching.doubles, []);
  },
);

t.test('REC-4 REC-5: readmitted while its votes are lost, then wiped again: no conflicting signatures', async (t) => {
  const cluster = new Cluster({ parameters, seed: 9 });
  load(cluster, { clients: 3, everyMs: 120, untilMs: 200_000 });
  let isHeard = true;
  const watching = witness(cluster, (from, _to, message) => {
    const binds = ['prepare', 'commit', 'view-change', 'new-view', 'checkpoint', 'pre-prepare'].includes(message.kind);
    return from === 3 && binds && !isHeard ? null : message;
  });
  cluster.until(() => cluster.height(0) >= 10, 20_000);
  for (let round = 0; round < 3; round++) {
    isHeard = false;
    const guard = wipe(cluster, 3);
    t.ok(
      cluster.until(() => !guard.quarantined, 90_000),
      `round ${round}: readmitted`,
    );
    const { view } = cluster.nodes[3]!.core!.explain();
    // Only a liar receives the messages that the replica signs now.
    cluster.run(300);
    isHeard = true;
    t.ok(Number(guard.abstained.view) < view);
  }
  t.ok(votesOf(watching, 3) > 0);
  t.strictSame(watching.doubles, []);
});

t.test('REC-4: a restart in quarantine, and one right after it', async (t) => {
  const cluster = new Cluster({ parameters, seed: 8 });
  load(cluster, { clients: 3, everyMs: 120, untilMs: 90_000 });
  const watching = witness(cluster);
  cluster.until(() => cluster.height(0) >= 10, 20_000);
  const guard = wipe(cluster, 3);
  cluster.run(60);
  t.ok(guard.quarantined);
  cluster.crash(3);
  cluster.boot(3);
  t.equal(phaseOf(cluster, 3), 'quarantine', 'it does not end by a restart');
  t.ok(cluster.until(() => !guard.quarantined, 30_000));
  cluster.crash(3);
  cluster.run(100);
  cluster.boot(3);
  t.ok(
    cluster.until(() => isActive(cluster, 3), 60_000),
    'asks for a view that it can vote in',
  );
  t.ok(cluster.nodes[3]!.core!.explain().view > Number(guard.abstained.view));
  t.strictSame(watching.doubles, []);
});

t.test('REC-1 PBFT-PP-9: a replica in quarantine leaves no view, even if its chain is contradicted', async (t) => {
  const nonce = new Uint8Array(32);
  const solo = new Solo({
    recovery: {
      log: null,
      guard: { view: asView(0), led: null, lock: null },
      quarantine: { nonce, abstained: { view: null, height: asHeight(0) } },
    },
  }).connect();
  const mine = solo.block();
  solo.chain.pop();
  const theirs = solo.block({ bundles: [new SimClient(solo.genesis, 'bob').bundle([Buffer.from('theirs')])] });
  solo.hear(0, proposal(mine));
  t.equal(solo.core.explain().inFlight, 1, 'it follows the proposal');
  const { evidence } = solo.hear(0, vote('prepare', theirs));
  t.match(evidence, [{ culprit: 0 }], 'evidence against others it gives like any other');
  solo.all(...[0, 1, 2].map((id) => heard(id, vote('commit', theirs))));
  solo.wait(1_000);
  solo.hear(Number(solo.asked.get('fetch-block')), { kind: 'block-data', block: theirs });
  t.equal(solo.core.explain().height, 1, 'decided, and not what it followed');
  solo.wait(3_000);
  t.match(solo.core.explain(), { phase: 'quarantine', view: 0, viewChanges: 0 });
  t.strictSame(solo.pledged, []);
});

t.test('REC-4: a replica comes back only with both certificates above the bound', async (t) => {
  const nonce = new Uint8Array(32);
  const standing = { kind: 'standing', epoch: asEpoch(0), nonce, commit: null, prepared: null, stable: null } as const;
  const others = [0, 1, 2];
  // [prepared, decided]: the highest of each. Everything up to 4 may be signed already.
  for (const [prepared, decided, isEnough] of [
    [4, 5, false],
    [5, 4, false],
    [5, 5, true],
  ] as const) {
    const solo = new Solo({
      parameters: { window: 1 },
      recovery: {
        log: null,
        guard: { view: asView(0), led: null, lock: null },
        quarantine: { nonce, abstained: { view: null, height: asHeight(0) } },
      },
    }).connect();
    const bounded = solo.all(...others.map((id) => heard(id, { ...standing, asked: null })));
    t.match(bounded.events.at(-1), { type: 'quarantine-bounded', height: 4 });
    for (let height = 1; height <= 5; height++) {
      const block = solo.block();
      solo.hear(0, proposal(block));
      if (height === prepared) solo.all(...[1, 2].map((id) => heard(id, vote('prepare', block))));
      if (height <= decided) solo.all(...others.map((id) => heard(id, vote('commit', block))));
    }
    t.equal(solo.core.explain().height, decided);
    const { readmit } = join(solo.hear(1, solo.newView(1)), solo.wait(1_000));
    t.match(readmit, isEnough ? { height: 4, view: 0, prepared: { height: 5 } } : null, `${prepared}, ${decided}`);
  }
});

t.test('REC-9: a replica stops if it sees its own signature without a matching mark', async (t) => {
  for (const changeView of [false, true]) {
    const cluster = new Cluster({ parameters, seed: 9 });
    load(cluster, { clients: 3, everyMs: 120, untilMs: 90_000 });
    const watching = witness(cluster);
    cluster.until(() => cluster.height(0) >= 10, 20_000);
    const old = snapshot(cluster, 3);
    if (changeView) cluster.crash(0);
    cluster.run(3_000);
    t.ok(cluster.height(3) > 20);
    t.throws(
      () => {
        rollBack(cluster, 3, old);
        cluster.run(3_000);
      },
      { check: 'no-invariant-breaks', message: /^node-3: guard-behind: / },
      changeView ? 'in a view that it had entered meanwhile' : 'in the same view',
    );
    t.strictSame(watching.doubles, [], 'it has not said two things before');
  }
});

t.test('REC-9, ACC-1: the step that stops a replica still returns its evidence against others', async (t) => {
  const solo = new Solo({ self: 2 }).connect();
  const mine = solo.block();
  solo.chain.pop();
  const theirs = solo.block({ bundles: [new SimClient(solo.genesis, 'bob').bundle([Buffer.from('theirs')])] });
  solo.hear(0, proposal(mine));
  t.strictSame(solo.core.unreportedEvidence, []);
  // Two blocks of one primary, and then a view-change of its own key that it has never sent.
  t.throws(() => solo.all(heard(0, proposal(theirs)), heard(1, solo.newView(5))), { message: /^guard-behind: / });
  t.match(solo.core.unreportedEvidence, [{ culprit: 0 }]);
});

t.test('A20: one key on two hosts: the others agree, and hold evidence only against that key', async (t) => {
  const culprits = new Set<number>();
  // In few runs does one peer receive both messages. adversary.test.ts forces that case.
  for (const seed of only === null ? [1, 2, 10, 12] : [only]) {
    const cluster = new Cluster({ parameters, seed });
    load(cluster, { clients: 3, everyMs: 120, untilMs: 20_000 });
    cluster.until(() => cluster.height(0) >= 10, 20_000);
    cluster.byzantine.add(3);
    const second = cluster.hosts.double(3);
    cluster.boot(3, second);
    const move = (peer: number) => {
      cluster.disconnect(3, peer);
      cluster.hosts.move(3, peer);
      cluster.connect(3, peer);
    };
    move(0);
    const height = cluster.height(0);
    for (let round = 0; round < 40; round++) {
      cluster.run(cluster.between([50, 600]));
      move(cluster.between([0, 2]));
      // Force view changes, because the two hosts then differ in their blocks, view-changes and new-views.
      if (round % 4 === 1) cluster.crash((round >> 2) % 3);
      if (round % 4 === 3) cluster.boot((round >> 2) % 3);
      // A host that detects its twin exits (REC-9), and its operator restarts it.
      if (cluster.nodes[3]!.core === null) cluster.boot(3);
      if (second.core === null) cluster.boot(3, second);
    }
    t.ok(cluster.height(0) > height + 10, `seed ${seed}: the three go on`);
    for (const { culprit } of cluster.evidence) culprits.add(culprit);
  }
  t.strictSame([...culprits], [3], 'what it contradicts itself in is shown to them');
});

/** Liars answer a replica in quarantine with less than they know, or not at all. */
const lies: Tamper = (from, to, message) =>
  message.kind === 'standing' && from !== to
    ? { ...message, commit: null, prepared: null, stable: null, asked: null }
    : message;

interface Life {
  readonly doubles: readonly string[];
  readonly readmitted: boolean;
  readonly height: number;
}

/** Runs faults, a loss of memory, delayed old messages and f liars, and then a period without faults. */
function simulate(seed: number, { n, quarantine }: { n: number; quarantine: boolean }): Life {
  const cluster = new Cluster({ parameters, n, seed });
  const f = Math.floor((n - 1) / 3);
  const liars = Array.from({ length: f }, (_, i) => (seed + i) % n);
  const victim = (seed + f) % n;
  const watching = witness(cluster, (from, to, message) => (liars.includes(from) ? lies(from, to, message) : message));
  load(cluster, { clients: 4, everyMs: 150, untilMs: 120_000 });
  const disturb = () => {
    cluster.faults = {
      delayMs: [1, 1 + Math.floor(cluster.random.next() * 60)],
      loss: cluster.random.next() * 0.15,
      repeat: cluster.random.next() * 0.1,
      writeMs: [1, 1 + Math.floor(cluster.random.next() * 15)],
    };
    const ids = cluster.nodes.map(({ id }) => Number(id)).sort(() => cluster.random.next() - 0.5);
    cluster.partition = cluster.random.next() < 0.3 ? [ids.slice(0, f), ids.slice(f)] : null;
  };
  for (let round = 0; round < 8; round++) {
    disturb();
    cluster.run(cluster.between([100, 700]));
  }
  const old = [...(watching.said.get(victim) ?? [])];
  if (quarantine) wipe(cluster, victim);
  else forget(cluster, victim);
  for (let round = 0; round < 10; round++) {
    disturb();
    // The network or a liar delivers messages that the replica signed before the wipe.
    for (const forgotten of old.slice(-40))
      if (cluster.random.next() < 0.2) cluster.inject(victim, Math.floor(cluster.random.next() * n), forgotten);
    cluster.run(cluster.between([100, 700]));
    if (quarantine && cluster.random.next() < 0.2) {
      cluster.crash(victim);
      cluster.boot(victim);
    }
  }
  cluster.faults = calm;
  cluster.partition = null;
  const { guard } = cluster.nodes[victim]!;
  const isReadmitted = () => !guard.quarantined && isActive(cluster, victim);
  const readmitted = cluster.until(isReadmitted, quarantine ? 90_000 : 1_000);
  return { doubles: watching.doubles, readmitted, height: cluster.height(victim) };
}

t.test(
  'REC-1 REC-3 REC-4, A19: random faults, f liars and late messages: no conflicting signatures, and the replica returns',
  async (t) => {
    for (const seed of seeds(Number(process.env.SEEDS ?? 12))) {
      const life = simulate(seed, { n: seed % 3 === 0 ? 7 : 4, quarantine: true });
      t.strictSame(life.doubles, [], `seed ${seed}: says one thing at a position`);
      t.ok(life.readmitted, `seed ${seed}: readmitted, at height ${life.height}`);
    }
  },
);

t.test('the witness sees what a wiped replica does without a quarantine', { skip: only !== null }, async (t) => {
  const caught = seeds(24).find((seed) => {
    try {
      return simulate(seed, { n: 4, quarantine: false }).doubles.length > 0;
    } catch {
      return true; // two blocks were decided at one height, or an invariant broke
    }
  });
  t.ok(caught !== undefined, `caught at seed ${caught}`);
});

/** A wiped replica that simply starts again. */
function forget(cluster: Cluster, id: number): void {
  cluster.crash(id);
  const { disk, guard } = cluster.nodes[id]!;
  disk.become(new SimDisk());
  guard.file = encodeSignState(initialSignState(decodeSignState(guard.file)!, asEpoch(0), false));
  cluster.boot(id);
}

function isActive(cluster: Cluster, id: number): boolean {
  const phase = phaseOf(cluster, id);
  return phase === 'idle' || phase === 'ordering';
}

function highest(watching: Witness, id: number): { readonly signedHeight: number } {
  const heights = (watching.said.get(id) ?? []).map((said) => ('height' in said ? said.height : asHeight(0)));
  return { signedHeight: Math.max(0, ...heights) };
}
