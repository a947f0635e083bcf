// Epochs on whole clusters in virtual time: a change is decided with blocks in flight, during a view change, over
// crashes at every point of a write; keys are replaced, limits change, and every check of the simulator holds over all
// of it. SEED=n replays one seed, SEEDS=500 runs more.
// Suite: long, background.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { CHANGE_KINDS, Changes } from '../../../lab/sim/faults/changes.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster, type ClusterOptions, calm } from '../../../lab/sim/world/cluster.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import type { CrashPoint } from '../../../lab/sim/world/replica.ts';
import { quorumsOf } from '../../../protocol/base/modes.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { type Change, decodeControl, signaturesNeeded } from '../../../protocol/verify/verify.ts';
import { VotesAboveEnds } from '../../support/core/said.ts';
import { load, torment } from '../../support/core/torment.ts';
import { wipe } from '../../support/readmission.ts';

t.setTimeout(0);
const text = (value: string) => Buffer.from(value);
const only = process.env.SEED === undefined ? null : Number(process.env.SEED);
const seeds = (from: number, count: number) =>
  only === null ? Array.from({ length: count }, (_, i) => from + i) : [only];

const set = (
  parameter:
    | 'window'
    | 'checkpointInterval'
    | 'viewTimeoutMs'
    | 'blockBundlesMax'
    | 'bundleBytesMax'
    | 'transactionBytesMax',
  value: number,
): Change => ({
  change: 'set-parameter',
  parameter,
  value,
});

function begin(options: ClusterOptions = {}) {
  const cluster = new Cluster({ operators: true, ...options });
  const operators = new Operators(cluster, options.realSignatures);
  const client = new SimClient(cluster.genesis, 'alice');
  const order = (name: string, to = 0) => {
    const bundle = client.bundle([text(name)], { validUntil: 4_000 });
    cluster.submit(to, bundle);
    return bundle;
  };
  const everywhere = (bundle: SignedBundle, ms = 5_000) =>
    cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), ms);
  const epochs = () => cluster.live().map((id) => Number(cluster.nodes[id]!.epoch.epoch));
  const inEpoch = (epoch: number, ms = 10_000) => cluster.until(() => epochs().every((each) => each === epoch), ms);
  return { cluster, operators, client, order, everywhere, epochs, inEpoch };
}

/**
 * Runs `start` while no node is reachable.
 * A replica that starts then learns of no later epoch, and so is a member at once (EPO-35).
 */
function unaware<T>(cluster: Cluster, start: () => T): T {
  cluster.partition = [];
  const result = start();
  cluster.partition = null;
  return result;
}

/** Submits repeatedly to all replicas, until the current epoch ends or the cluster reaches the time limit. */
function submitUntilTaken(cluster: Cluster, operators: Operators, bundle: SignedBundle, untilMs: number): void {
  const { epoch } = operators.epoch;
  const again = () => {
    if (operators.epoch.epoch !== epoch) return;
    for (const id of cluster.live()) cluster.submit(id, bundle);
    if (cluster.now - cluster.start < untilMs) cluster.after(400, again);
  };
  again();
}

t.test('[EPO-12] a change of the limits: every replica begins the next epoch, and ordering continues', async (t) => {
  for (const realSignatures of [false, true]) {
    const { cluster, operators, order, everywhere, inEpoch } = begin({ realSignatures });
    cluster.run(20);
    t.ok(everywhere(order('before')));
    const change = operators.bundle([set('window', 2), set('checkpointInterval', 16)]);
    cluster.submit(1, change);
    t.ok(inEpoch(1), 'all of them');
    for (const { epoch } of cluster.nodes) t.equal(epoch.parameters.window, 2);
    t.equal(cluster.nodes[0]!.epoch.start.height, cluster.positionOf(toHex(change.digest)));
    t.ok(everywhere(order('after')));
    t.ok(
      cluster.until(() => cluster.nodes.every(({ disk }) => disk.stable === 2), 2_000),
      'the new members have signed the checkpoint that the epoch starts from',
    );
    t.strictSame(cluster.refusals, [], 'nobody is blamed for being ahead or behind');
    t.equal(cluster.viewChanges, 0);
  }
});

t.test('[EPO-9] blocks in flight are decided with the change or after it, without loss or duplicates', async (t) => {
  const { cluster, operators, client, inEpoch } = begin({ parameters: { window: 8, blockBundlesMax: 2 } });
  cluster.faults = { ...calm, delayMs: [5, 60], writeMs: [1, 20] };
  cluster.run(20);
  const bundles = Array.from({ length: 60 }, (_, i) => client.bundle([text(`${i}`)], { validUntil: 4_000 }));
  const change = operators.bundle([set('window', 4)]);
  for (const [i, bundle] of bundles.entries()) {
    cluster.submit(0, bundle);
    if (i === 30) cluster.submit(0, change);
  }
  t.ok(inEpoch(1));
  t.ok(cluster.until(() => bundles.every((bundle) => cluster.live().every((id) => cluster.has(id, bundle))), 20_000));
  const at = cluster.positionOf(toHex(change.digest))!;
  t.ok(
    bundles.some((bundle) => cluster.positionOf(toHex(bundle.digest))! > at),
    'some of them in the next epoch, out of the mempool',
  );
  t.equal(cluster.positionOf(toHex(bundles[59]!.digest))! > at, true);
});

t.test(
  '[EPO-14] a replica that missed the change fetches the rest of its epoch, and continues in the next',
  async (t) => {
    const { cluster, operators, order, everywhere, inEpoch, epochs } = begin();
    cluster.run(20);
    cluster.crash(3);
    t.ok(everywhere(order('one')));
    cluster.submit(0, operators.bundle([set('window', 4)]));
    t.ok(inEpoch(1));
    t.ok(everywhere(order('two')));
    cluster.submit(1, operators.bundle([set('blockBundlesMax', 7)]));
    t.ok(inEpoch(2));
    t.ok(everywhere(order('three')));
    unaware(cluster, () => cluster.boot(3));
    t.strictSame(epochs(), [2, 2, 2, 0]);
    t.ok(inEpoch(2), 'through both');
    t.ok(cluster.until(() => cluster.height(3) === cluster.height(0), 5_000));
    t.ok(everywhere(order('four', 3)));
  },
);

t.test('[EPO-12] a replica that is cut off votes in its own epoch, and hurts nobody', async (t) => {
  const { cluster, operators, order, everywhere, inEpoch } = begin();
  cluster.run(20);
  cluster.partition = [[0, 1, 2], [3]];
  cluster.submit(0, operators.bundle([set('window', 4)]));
  t.ok(cluster.until(() => [0, 1, 2].every((id) => cluster.nodes[id]!.epoch.epoch === 1), 10_000));
  cluster.run(5_000);
  t.equal(cluster.nodes[3]!.epoch.epoch, 0);
  cluster.partition = null;
  t.ok(inEpoch(1));
  t.ok(everywhere(order('together')));
});

t.test('[EPO-16] a key is replaced while the others order: the old one is refused from then on', async (t) => {
  for (const realSignatures of [false, true]) {
    const { cluster, operators, order, everywhere, inEpoch } = begin({ realSignatures });
    cluster.run(20);
    const old = cluster.keyOf(2);
    t.ok(everywhere(order('before')));
    cluster.submit(0, operators.rekey(2));
    t.ok(inEpoch(1));
    t.notSame(cluster.keyOf(2).publicKey, old.publicKey);
    t.ok(everywhere(order('after')));
    // With another replica down, the replica with the new key must vote.
    cluster.crash(1);
    t.ok(everywhere(order('with the new key')));
    cluster.boot(1);
    t.ok(inEpoch(1));
    const { epoch } = cluster.nodes[0]!;
    const vote = {
      kind: 'prepare',
      epoch: epoch.epoch,
      view: 0,
      height: cluster.chain.size + 1,
      hash: new Uint8Array(32),
    };
    const before = cluster.refusals.length;
    const forged = cluster.sign(cluster.nodes[2]!.id, vote as Parameters<Cluster['sign']>[1]);
    cluster.nodes[0]!.arrive(cluster.nodes[2]!.id, { ...forged, signature: old.sign(forged.payload) });
    cluster.run(epoch.parameters.heartbeatMs); // [LOOP-1] it may wait
    if (!realSignatures) t.equal(cluster.refusals.at(-1)?.code, 'signature-invalid');
    else t.ok(cluster.refusals.length > before);
  }
});

t.test('[EPO-16] each key is replaced in turn, including the primary’s, while ordering continues', async (t) => {
  const { cluster, operators, order, everywhere, inEpoch } = begin();
  cluster.run(20);
  for (const member of [0, 1, 2, 3]) {
    cluster.submit((member + 1) % 4, operators.rekey(member));
    t.ok(inEpoch(member + 1), `node-${member}`);
    t.ok(everywhere(order(`after ${member}`, member)));
  }
  t.equal(new Set(cluster.nodes.map(({ id }) => toHex(cluster.keyOf(id).publicKey))).size, 4);
});

t.test('[EPO-15] a waiting bundle stays in the mempool under the new limits, or its client is told', async (t) => {
  const { cluster, operators, client, inEpoch } = begin();
  cluster.faults = { ...calm, writeMs: [30, 60] };
  cluster.run(20);
  const large = client.bundle([Buffer.alloc(3_000, 1)], { validUntil: 4_000 });
  const other = new SimClient(cluster.genesis, 'bob');
  const small = other.bundle([text('small')], { validUntil: 4_000 });
  cluster.submit(0, operators.bundle([set('bundleBytesMax', 2_600), set('transactionBytesMax', 2_000)]));
  // The bundles arrive after the change is proposed.
  cluster.run(3);
  for (const bundle of [large, small]) cluster.submit(0, bundle);
  t.ok(inEpoch(1));
  t.ok(cluster.until(() => cluster.live().every((id) => cluster.has(id, small)), 5_000));
  t.equal(cluster.positionOf(toHex(large.digest)), undefined);
});

t.test('[EPO-17] from four to seven and back to four under load: all original members leave', async (t) => {
  for (const realSignatures of [false, true]) {
    const { cluster, operators } = begin({ spare: 4, realSignatures });
    cluster.run(20);
    const drive = { clients: 3, everyMs: 20, untilMs: Number.POSITIVE_INFINITY };
    const sent = load(cluster, drive);
    const isIncluded = (bundle: SignedBundle) => cluster.positionOf(toHex(bundle.digest)) !== undefined;
    /** A client's bundle above this height, at every member. */
    const ordered = (above: number) =>
      cluster.until(
        () => sent.some((bundle) => operators.members.every((id) => (cluster.executedAt(id, bundle) ?? 0) > above)),
        20_000,
      );
    t.ok(ordered(0), 'four');
    let epoch = 0;
    const changed = (bundle: SignedBundle) => {
      epoch += 1;
      const { members } = operators;
      t.ok(
        cluster.until(() => !sent.every(isIncluded), 1_000),
        'orders are under way when it comes',
      );
      for (const id of cluster.live()) cluster.submit(id, bundle);
      const all = () =>
        operators.members.every((id) => cluster.nodes[id]!.epoch.epoch === epoch && cluster.live().includes(id));
      t.ok(cluster.until(all, 20_000), `epoch ${epoch}, after ${members}`);
      t.ok(ordered(operators.epoch.start.height), `in epoch ${epoch}`);
    };
    for (const node of [4, 5, 6]) changed(operators.add(node));
    t.strictSame(operators.members, [0, 1, 2, 3, 4, 5, 6]);
    // Remove the primary first, which lowers the numbers of all later members.
    for (const node of [0, 2, 1]) changed(operators.remove(node));
    t.strictSame(operators.members, [3, 4, 5, 6]);
    changed(operators.add(7));
    changed(operators.remove(3));
    t.strictSame(operators.members, [4, 5, 6, 7]);
    t.strictSame(cluster.live(), [4, 5, 6, 7]);
    drive.untilMs = 0;
    t.ok(
      cluster.until(() => sent.every(isIncluded), 5_000),
      'none is lost',
    );
    // Removed members keep observing until the end.
    t.ok(cluster.until(() => [0, 1, 2, 3].every((id) => cluster.nodes[id]!.disk.head === cluster.chain.size), 5_000));
  }
});

t.test('[EPO-3] simulated operators submit each kind of change, with no more signatures than needed', async (t) => {
  const { cluster } = begin({ spare: 3, parameters: { checkpointInterval: 16 } });
  const changes = new Changes(cluster, { broken: new Set(), realSignatures: false });
  load(cluster, { clients: 2, everyMs: 25, untilMs: Number.POSITIVE_INFINITY });
  cluster.run(500);
  const kinds = new Set<string>();
  const policies = new Set<number | 'quorum'>();
  const first = new Set(cluster.operators.map(({ publicKey }) => toHex(publicKey)));
  let alone = 0;
  let exact = 0;
  let renewed = 0;
  let without = 0;
  for (let pick = 0; pick < 63; pick++) {
    const what = CHANGE_KINDS[pick % CHANGE_KINDS.length]!;
    const { epoch } = cluster.nodes[changes.members[0]!]!;
    changes.submit({ kind: 'change', what, pick: 7919 * pick });
    const ended = () => changes.members.every((id) => cluster.nodes[id]!.epoch.epoch > epoch.epoch);
    // A change is refused if it has no effect, or if no later change could be signed.
    if (!cluster.until(ended, 600)) continue;
    // Time for an epoch in which one operator alone is enough.
    cluster.run(400);
    const next = cluster.nodes[changes.members[0]!]!.epoch;
    const { block } = cluster.delivered[0]!.concat(...cluster.delivered).find(
      (each) => each.block.header.height === next.start.height,
    )!;
    const control = decodeControl(native.sha256, block.bundles[0]!.transactions[0]!);
    if ('refused' in control) throw new Error(control.refused);
    const { need } = signaturesNeeded(epoch);
    if (control.signatures.length === need) exact += 1;
    else {
      t.equal(control.signatures.length, 1);
      t.ok(what === 'rekey' || what === 'address', what);
      alone += 1;
    }
    if (control.signatures.some(({ operatorKey }) => !first.has(toHex(operatorKey)))) renewed += 1;
    if (next.members.some(({ operatorKey }) => operatorKey === undefined)) without += 1;
    for (const { change } of control.body.changes) kinds.add(change);
    const { signatures } = next.policy;
    policies.add(signatures);
    if (what === 'policy' && signatures !== 'quorum') t.ok(signatures > quorumsOf(next).f, `${signatures} signatures`);
  }
  t.same(
    kinds,
    new Set([
      ...['add-member', 'remove-member', 'replace-replica-key', 'replace-operator-key'],
      ...['change-address', 'set-parameter', 'set-policy', 'set-app'],
    ]),
  );
  t.ok(policies.size > 2, [...policies].join());
  t.ok(exact > 25 && alone > 3 && renewed > 15 && without > 0, `${exact}, ${alone}, ${renewed}, ${without}`);
  t.comment(`${exact} signed by as many as needed, ${alone} by one, ${renewed} with new keys, ${without} without all`);
});

t.test('[EPO-17] a member joins while another is down', async (t) => {
  const { cluster, operators, order, everywhere } = begin({ spare: 1 });
  cluster.run(20);
  t.ok(everywhere(order('four')));
  cluster.crash(2);
  cluster.submit(0, operators.add(4));
  t.ok(cluster.until(() => [0, 1, 3, 4].every((id) => cluster.nodes[id]!.epoch.epoch === 1), 20_000));
  t.ok(everywhere(order('four of five')));
  cluster.boot(2);
  t.ok(cluster.until(() => cluster.live().length === 5 && cluster.nodes[2]!.epoch.epoch === 1, 20_000));
  t.ok(everywhere(order('five')));
});

const points: readonly CrashPoint[] = ['write-begun', 'log-written', 'guard-written', 'spoken', 'epoch-ended'];

t.test('[EPO-12] any replica crashes at any point of a write around the end of an epoch', async (t) => {
  for (const point of points)
    for (const victim of [0, 2])
      for (const [kept, isAware] of [
        ['lost', false],
        ['kept', false],
        ['lost', true],
        ['kept', true],
      ] as const)
        for (let nth = 1; nth <= 4; nth++) {
          const { cluster, operators, order, everywhere, inEpoch } = begin();
          cluster.run(20);
          everywhere(order('before'));
          let seen = 0;
          let struck = false;
          cluster.strikes = (replica, at) => {
            if (replica.id !== victim || at !== point || struck) return false;
            seen += 1;
            if (seen < nth) return false;
            struck = true;
            cluster.crash(victim, { log: kept, guard: kept === 'kept' ? 'lost' : 'kept' });
            cluster.after(700, () => (isAware ? cluster.boot(victim) : unaware(cluster, () => cluster.boot(victim))));
            return true;
          };
          cluster.submit(1, operators.bundle([set('window', 4)]));
          if (process.env.WHERE !== undefined && process.env.WHERE !== `${point} ${nth} ${victim} ${kept}`) continue;
          if (process.env.WHERE !== undefined) cluster.trace.sink = (line) => t.comment(line);
          const where = `${point} ${nth} of node-${victim}, log ${kept}${isAware ? '' : ', unaware'}`;
          if (
            !cluster.until(
              () => cluster.live().length === 4 && cluster.nodes.every(({ epoch }) => epoch.epoch === 1),
              30_000,
            )
          )
            t.fail(`${where}: ${cluster.nodes.map(({ epoch }) => epoch.epoch)}`);
          // The crash may come later.
          cluster.run(2_000);
          t.ok(inEpoch(1) && everywhere(order('after', 3), 20_000), where);
        }
});

t.test(
  '[EPO-9] [EPO-12] the last block is prepared when the primary fails, and decided in the next view',
  async (t) => {
    // Three cases: one backup has prepared the block, all have, or only the failing primary has decided it.
    for (const how of ['one', 'all', 'decided'] as const)
      for (const realSignatures of [false, true]) {
        const { cluster, operators, order, everywhere, inEpoch } = begin({ realSignatures });
        cluster.run(20);
        t.ok(everywhere(order('before')));
        // This also delays the earlier blocks in flight.
        cluster.tamper = (_, to, message) => {
          if (message.kind === 'commit' && message.view === 0) return how === 'decided' && to === 0 ? message : null;
          return message.kind === 'prepare' && message.view === 0 && how === 'one' && to !== 3 ? null : message;
        };
        const inFlight = order('in flight');
        const proposed = () => cluster.nodes[1]!.core?.explainBundle(inFlight.digest).height ?? null;
        t.ok(cluster.until(() => proposed() !== null, 100));
        const change = operators.bundle([set('window', 4)]);
        cluster.submit(0, change);
        const heldBy = (id: number) => {
          const { core } = cluster.nodes[id]!;
          const at = core?.explainBundle(change.digest).height ?? null;
          return core === null || at === null ? null : core.explainHeight(at);
        };
        const prepared = () => [1, 2, 3].filter((id) => heldBy(id)?.stage === 'prepared');
        const gone = () => how !== 'decided' || cluster.nodes[0]!.epoch.epoch === 1;
        t.ok(
          cluster.until(() => prepared().length >= (how === 'one' ? 1 : 3) && gone(), 400),
          how,
        );
        t.strictSame(prepared(), how === 'one' ? [3] : [1, 2, 3]);
        t.strictSame(
          [1, 2, 3].map((id) => Number(cluster.nodes[id]!.epoch.epoch)),
          [0, 0, 0],
          'nobody else has decided it',
        );
        const last = heldBy(3)!;
        t.equal(last.view, 0);
        cluster.crash(0);
        t.ok(inEpoch(1), 'the others end the epoch without it');
        t.ok(cluster.viewChanges > 0);
        for (const id of [1, 2, 3]) {
          const { start } = cluster.nodes[id]!.epoch;
          t.strictSame(
            [start.height, toHex(start.hash)],
            [last.height, toHex(last.candidates[0]!.hash)],
            'that very block',
          );
          const end = cluster.delivered[id]!.find(({ block }) => block.header.height === last.height);
          t.ok((end?.certificate?.view ?? 0) > 0, 'and in a later view');
        }
        t.ok(cluster.positionOf(toHex(inFlight.digest))! < last.height);
        cluster.boot(0);
        t.ok(inEpoch(1), 'all of them');
        t.ok(everywhere(order('after', 2)));
      }
  },
);

t.test('[REC-10] a quarantine continues in the next epoch, and ends there', async (t) => {
  for (const log of ['kept', 'wiped'] as const) {
    const { cluster, operators, order, everywhere, inEpoch } = begin();
    load(cluster, { clients: 2, everyMs: 40, untilMs: 60_000 });
    t.ok(everywhere(order('before')));
    const node = cluster.nodes[3]!;
    cluster.crash(3);
    node.keyring.lose();
    if (log === 'wiped') node.disk.become(new SimDisk());
    // The answers do not arrive in the first epoch.
    cluster.tamper = (_from, _to, message) => (message.kind === 'standing' && message.epoch === 0 ? null : message);
    cluster.boot(3);
    cluster.submit(0, operators.bundle([set('window', 4)]));
    t.ok(inEpoch(1), log);
    t.ok(node.guard.quarantined, 'the end of the epoch does not end it');
    t.equal(node.guard.marks.epoch, 1);
    const { height } = node.epoch.start;
    t.ok(
      cluster.until(() => !node.guard.quarantined, 60_000),
      'it ends by the terms of the new one',
    );
    t.ok(node.guard.marks.abstainedHeight >= height + 4 * 4, 'which lie above the block that it starts from');
    // The quarantine has ended, and does not return in the next epoch.
    cluster.submit(0, operators.bundle([set('window', 2)]));
    t.ok(inEpoch(2));
    t.notOk(node.guard.quarantined);
    t.ok(
      cluster.until(() => node.guard.marks.votes.size > 0 || node.guard.lock !== null, 10_000),
      'and it votes',
    );
  }
});

t.test('[REC-14] a quarantine ends although one operator ends an epoch in every checkpoint interval', async (t) => {
  const { cluster, operators } = begin({ parameters: { window: 2, checkpointInterval: 16 } });
  load(cluster, { clients: 2, everyMs: 40, untilMs: 60_000 });
  const move = () => {
    const address = `ws://node-2:${1 + operators.epoch.epoch}`;
    cluster.submit(0, operators.bundle([{ change: 'change-address', name: 'node-2', address }], [], [2]));
    cluster.after(50, move);
  };
  move();
  cluster.until(() => operators.epoch.epoch === 2, 10_000);
  const guard = unaware(cluster, () => wipe(cluster, 3));
  t.ok(cluster.until(() => !guard.quarantined, 10_000));
  cluster.crash(1);
  const { epoch } = operators.epoch;
  t.ok(
    cluster.until(() => operators.epoch.epoch > epoch + 1, 10_000),
    'the chain needs its votes now',
  );
});

t.test('[REC-14] an end that was decided before the loss of memory ends no quarantine', async (t) => {
  const { cluster, operators, order, everywhere, inEpoch } = begin();
  t.ok(everywhere(order('before')));
  const { disk, keyring, guard } = cluster.nodes[3]!;
  const backup = disk.copy();
  // The others have prepared the end, and only node-3 learns that it is decided.
  cluster.tamper = (from, to, message) => {
    if (message.kind === 'commit') return to === 3 ? message : null;
    return from === 3 && message.kind === 'status' ? null : message;
  };
  cluster.submit(0, operators.bundle([set('window', 4)]));
  t.ok(cluster.until(() => cluster.nodes[3]!.epoch.epoch === 1, 400));
  cluster.crash(3);
  keyring.lose();
  disk.become(backup);
  cluster.boot(3);
  t.ok(cluster.until(() => cluster.events.some(({ type }) => type === 'quarantine-bounded'), 400));
  cluster.tamper = null;
  t.ok(inEpoch(1));
  t.ok(guard.quarantined);
});

t.test('[REC-14] a seed in which the key had voted above the block that ends the epoch', async (t) => {
  const { failure, readmissions } = simulate({ seed: 100_838, n: null, ms: 30_000, realSignatures: null });
  t.equal(failure, null);
  t.ok(readmissions > 0);
});

t.test('[REC-10] a lost log in a later epoch: no vote until the log reaches the epoch of the marks', async (t) => {
  const { cluster, operators, order, everywhere, inEpoch } = begin();
  t.ok(everywhere(order('before')));
  cluster.submit(0, operators.bundle([set('window', 4)]));
  t.ok(inEpoch(1));
  t.ok(everywhere(order('in the next one')));
  const node = cluster.nodes[2]!;
  cluster.crash(2);
  node.keyring.giveUpLog();
  node.disk.become(new SimDisk());
  cluster.boot(2);
  t.equal(node.core, null, 'it follows');
  t.ok(inEpoch(1));
  t.ok(
    cluster.until(() => node.core !== null, 5_000),
    'and is a member again',
  );
  t.ok(everywhere(order('all of them')));
});

t.test('[REC-3] [REC-10] seeds in which the bound left out the block that the epoch starts from', async (t) => {
  for (const seed of [22, 41, 67]) {
    const { failure, readmissions } = simulate({
      seed,
      n: null,
      ms: 15_000,
      realSignatures: null,
      changes: true,
      coreOnly: true,
    });
    t.equal(failure, null, `seed ${seed}`);
    t.ok(readmissions > 0);
  }
});

t.test(
  '[EPO-19] a liar proves the block that ends the epoch, and no other replica has counted its votes',
  async (t) => {
    // Three of five have sent their commits and stopped voting in that epoch. The liar has the fourth commit, and the
    // others follow its proof.
    const { failure } = simulate({
      seed: 135,
      n: null,
      ms: 60_000,
      realSignatures: null,
      changes: true,
      coreOnly: true,
    });
    t.equal(failure, null);
  },
);

t.test('[EPO-12] everybody crashes at the end of the epoch', async (t) => {
  for (const point of points) {
    const { cluster, operators, order, everywhere, inEpoch } = begin();
    cluster.run(20);
    everywhere(order('before'));
    const struck = new Set<number>();
    let armed = false;
    cluster.strikes = (replica, at) => {
      if (!armed || at !== point || struck.has(replica.id)) return false;
      struck.add(replica.id);
      cluster.crash(replica.id);
      cluster.after(500, () => cluster.boot(replica.id));
      return true;
    };
    armed = true;
    const change = operators.bundle([set('window', 4)]);
    cluster.submit(1, change);
    // The client retries, because mempools are not durable.
    const again = () => {
      if (cluster.positionOf(toHex(change.digest)) !== undefined) return;
      for (const id of cluster.live()) cluster.submit(id, change);
      cluster.after(1_000, again);
    };
    cluster.after(1_000, again);
    t.ok(
      cluster.until(() => cluster.live().length === 4 && cluster.nodes.every(({ epoch }) => epoch.epoch === 1), 60_000),
      point,
    );
    cluster.run(2_000);
    t.ok(cluster.until(() => cluster.live().length === 4, 5_000) && inEpoch(1), point);
    t.ok(everywhere(order('after', 3), 20_000), point);
  }
});

t.test('[EPO-17] members join and leave under faults of all kinds, from seeds', async (t) => {
  let epochs = 0;
  let crashes = 0;
  for (const seed of seeds(1, Number(process.env.SEEDS ?? 10))) {
    const { cluster, operators } = begin({ seed, spare: 3, parameters: { checkpointInterval: 16 } });
    const untilMs = 25_000;
    const sent = load(cluster, { clients: 2, everyMs: 200, untilMs });
    torment(cluster, { untilMs, blackouts: false });
    const change = () => {
      if (cluster.now - cluster.start > untilMs) return;
      const { members } = operators;
      const outside = cluster.nodes.map(({ id }) => Number(id)).filter((id) => !members.includes(id));
      const grows = outside.length > 0 && (members.length === 4 || cluster.random.next() < 0.5);
      const from = grows ? outside : members;
      const node = from[Math.floor(cluster.random.next() * from.length)]!;
      const bundle = grows ? operators.add(node) : operators.remove(node);
      submitUntilTaken(cluster, operators, bundle, untilMs + 20_000);
      cluster.after(cluster.between([500, 4_000]), change);
    };
    cluster.after(1_000, change);
    cluster.run(untilMs + 500);
    cluster.partition = null;
    cluster.faults = calm;
    for (const { id, core, member } of cluster.nodes) if (core === null && member !== null) cluster.boot(id);
    const settled = () => {
      const { members, epoch } = operators;
      return (
        members.every((id) => cluster.live().includes(id) && cluster.nodes[id]!.epoch.epoch === epoch.epoch) &&
        new Set(members.map((id) => cluster.height(id))).size === 1 &&
        sent.every((bundle) => cluster.positionOf(toHex(bundle.digest)) !== undefined)
      );
    };
    const standing = () =>
      cluster.nodes.map((node) => `${node.epoch.epoch}:${node.core === null ? 'o' : cluster.height(node.id)}`);
    t.ok(cluster.until(settled, 60_000), `SEED=${seed}: members ${operators.members}, ${standing()}`);
    epochs += operators.epoch.epoch;
    crashes += cluster.nodes.reduce((sum, node) => sum + node.crashes, 0);
  }
  t.comment(`${epochs} epochs, ${crashes} crashes`);
  if (only === null) t.ok(epochs > 40 && crashes > 40, `${epochs} epochs, ${crashes} crashes`);
});

t.test('[EPO-12] [ACC-4] changes and faults of all kinds together, from seeds', async (t) => {
  let inFlight = 0;
  let epochs = 0;
  let crashes = 0;
  let viewChanges = 0;
  for (const seed of seeds(1, Number(process.env.SEEDS ?? 10))) {
    const { cluster, operators } = begin({ seed, parameters: { checkpointInterval: 16 } });
    const votes = new VotesAboveEnds(cluster);
    const untilMs = 25_000;
    const sent = load(cluster, { clients: 3, everyMs: 150, untilMs });
    torment(cluster, { untilMs, blackouts: seed % 4 === 0 });
    const parameterChange = (roll: number) => {
      const { window, checkpointInterval, viewTimeoutMs } = operators.epoch.parameters;
      if (roll === 2) return set('window', 1 + ((window + 2) % 8));
      if (roll === 3) return set('checkpointInterval', checkpointInterval === 16 ? 32 : 16);
      return set('viewTimeoutMs', viewTimeoutMs === 500 ? 400 : 500);
    };
    const change = () => {
      if (cluster.now - cluster.start > untilMs) return;
      const roll = Math.floor(cluster.random.next() * 5);
      const bundle =
        roll < 2
          ? // Two keep their keys, so a replica that is several epochs behind still knows a peer (EPO-6).
            operators.rekey(2 + Math.floor(cluster.random.next() * 2))
          : operators.bundle([parameterChange(roll)]);
      submitUntilTaken(cluster, operators, bundle, untilMs + 20_000);
      cluster.after(cluster.between([500, 4_000]), change);
    };
    cluster.after(1_000, change);
    cluster.run(untilMs + 500);
    cluster.partition = null;
    cluster.faults = calm;
    for (const { id, core } of cluster.nodes) if (core === null) cluster.boot(id);
    const last = () => operators.epoch.epoch;
    const settled = () =>
      cluster.live().length === 4 &&
      cluster.nodes.every(({ epoch }) => epoch.epoch === last()) &&
      new Set(cluster.nodes.map(({ id }) => cluster.height(id))).size === 1 &&
      sent.every((bundle) => cluster.positionOf(toHex(bundle.digest)) !== undefined);
    t.ok(
      cluster.until(settled, 60_000),
      `SEED=${seed}: epochs ${cluster.nodes.map(({ epoch }) => epoch.epoch)}, heights ${cluster.nodes.map(({ id }) => cluster.height(id))}`,
    );
    epochs += last();
    crashes += cluster.nodes.reduce((sum, node) => sum + node.crashes, 0);
    viewChanges += cluster.viewChanges;
    const said = votes.end();
    inFlight += said.inFlight;
    t.strictSame([said.guilty, cluster.evidence], [[], []], `SEED=${seed}: nobody is accused`);
  }
  t.comment(
    `${epochs} epochs, ${crashes} crashes, ${viewChanges} view changes, ${inFlight} blocks in flight above an end`,
  );
  if (only === null)
    t.ok(
      epochs > 50 && crashes > 50 && viewChanges > 25,
      `${epochs} epochs, ${crashes} crashes, ${viewChanges} view changes`,
    );
});
