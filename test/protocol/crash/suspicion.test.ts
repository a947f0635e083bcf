// A sick leader is replaced, and a healthy one stays: whole clusters in virtual time, with users who stay at one node.
// test/e2e/crash/sick-leader.test.ts does the same with real processes.
// Suite: long.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { SimClient, validForIn } from '../../../lab/sim/users/clients.ts';
import { StickyUsers } from '../../../lab/sim/users/sticky-users.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { BYTES_PER_MS_OF_MBIT } from '../../../lab/sim/world/uplink.ts';
import { mainMemberIds, type Protocol } from '../../../protocol/base/modes.ts';
import { asHeight, asReplicaId } from '../../../protocol/base/types.ts';
import { type CrashSolo, connected, heard, status } from '../../support/core/crash-solo.ts';
import { bundleOf, follower, HEARTBEAT, leader, leading, submit, viewOf } from '../../support/core/raft-solo.ts';
import { epoch, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const LED = ['multi-paxos', 'cheap-paxos', 'fast-paxos', 'raft'] as const satisfies readonly Protocol[];
const ALL = ['basic-paxos', ...LED] as const;
const PACKET_BYTES = 1_200;
const FEW_KB = 4_000;
const LARGE_BYTES = 500_000;

/** A cluster that has a leader, and under Cheap Paxos all mains in its working set. */
class Scene {
  readonly cluster: Cluster;
  readonly users: StickyUsers;
  readonly mains: readonly number[];
  readonly leader: number;
  readonly followers: readonly number[];
  readonly #sicknesses: ((from: number, to: number) => boolean)[] = [];
  readonly #eventsBefore: number;

  constructor(protocol: Protocol, n = 3) {
    const parameters = { bundleBytesMax: 524_288, transactionBytesMax: LARGE_BYTES };
    const cluster = new Cluster({ seed: 1, n, protocol, parameters });
    cluster.faults = { delayMs: [5, 8], loss: 0, repeat: 0, writeMs: [2, 2], inOrder: true };
    cluster.network.intercepts = (from, to, { payload }) =>
      payload.length > PACKET_BYTES && this.#sicknesses.some((isLost) => isLost(from, to));
    cluster.run(20 * T);

    this.cluster = cluster;
    this.users = new StickyUsers(cluster, standInKey('users'));
    this.mains = mainMemberIds(cluster.genesis.initial);
    this.leader = cluster.primary;
    this.followers = this.mains.filter((id) => id !== this.leader);
    this.#eventsBefore = cluster.events.length;
  }

  makeSick(id: number, sickness: Sickness): void {
    if (sickness === 'a hung disk') this.cluster.slowMs = (node) => (node === id ? 1_000 * T : 0);
    if (sickness === 'lost outgoing packets') this.#sicknesses.push((from) => from === id);
    if (sickness === 'lost incoming packets') this.#sicknesses.push((_, to) => to === id);
  }

  keepBusy(nodes: readonly number[], bytes: number, pauseMs = 100): void {
    const write = (node: number) => this.users.write(node, bytes, () => this.cluster.after(pauseMs, () => write(node)));
    for (const node of nodes) write(node);
  }

  /** Returns the longest wait of some writes in a row, in T. Gives up after 100 T. */
  longestWait(node: number, { bytes = FEW_KB, writes = 4 } = {}): number {
    const waits = Array.from({ length: writes }, () => {
      const request = this.users.write(node, bytes);
      this.cluster.until(() => request.isServed, 100 * T);
      return (this.cluster.now - request.since) / T;
    });
    return Math.max(...waits);
  }

  limitUplinks(mbit: number): void {
    for (const uplink of this.cluster.network.uplinks) uplink.bytesPerMs = mbit * BYTES_PER_MS_OF_MBIT;
  }

  /** True unless another replica has started an election. Cheap and Fast Paxos start new ballots while they lead. */
  get hasLeaderStayed(): boolean {
    const events = this.cluster.events.slice(this.#eventsBefore);
    return events.every(({ type, at }) => type !== 'view-change-started' || at === this.leader);
  }
}

const SICKNESSES = ['a hung disk', 'lost outgoing packets', 'lost incoming packets'] as const;
type Sickness = (typeof SICKNESSES)[number];

for (const protocol of ALL)
  t.test(
    `CFT-S-1 CFT-S-2 CFT-S-3 CFT-S-6 PXS-B-2 PXS-P-4: ${protocol} survives a sick leader within 10 T`,
    async (t) => {
      for (const sickness of SICKNESSES)
        for (const load of ['none', 'large writes at the leader', 'small writes everywhere'] as const) {
          const scene = new Scene(protocol);
          if (load === 'large writes at the leader') scene.keepBusy([scene.leader], FEW_KB, 20);
          if (load === 'small writes everywhere') scene.keepBusy(scene.mains, 8, 50);
          scene.cluster.run(T);

          scene.makeSick(scene.leader, sickness);
          const wait = scene.longestWait(scene.followers[0]!);
          t.ok(wait <= 10, `${sickness}, load: ${load}: ${wait} T`);
        }
    },
  );

for (const protocol of LED) {
  t.test(`CFT-S-6 CHP-5: ${protocol} replaces a sick leader while one member of five is down`, async (t) => {
    const scene = new Scene(protocol, 5);
    scene.cluster.crash(scene.followers.at(-1)!);
    scene.keepBusy([scene.leader, scene.followers[0]!], FEW_KB);
    scene.cluster.run(6 * T);

    scene.makeSick(scene.leader, 'lost outgoing packets');
    scene.makeSick(scene.leader, 'lost incoming packets');
    t.ok(scene.longestWait(scene.followers[0]!) <= 10);
  });

  t.test(`CFT-S-4: ${protocol} replaces a sick leader that alone knows of the last decision`, async (t) => {
    for (const down of [0, 1]) {
      const scene = new Scene(protocol, 5);
      const { cluster, leader, followers } = scene;
      cluster.crash(followers[down]!);
      cluster.run(3 * T);

      const { intercepts } = cluster.network;
      cluster.network.intercepts = (from, _, { message }) => from === leader && message.kind === 'accepted';
      const last = scene.users.write(leader, FEW_KB);
      cluster.until(() => last.isServed, T);
      cluster.network.intercepts = intercepts;

      scene.makeSick(leader, 'lost outgoing packets');
      scene.makeSick(leader, 'lost incoming packets');
      const wait = scene.longestWait(followers[1 - down]!);
      t.ok(wait <= 10, `${wait} T`);
    }
  });

  t.test(`CFT-S-6: under ${protocol} no client keeps a sick leader in place with small bundles`, async (t) => {
    for (const small of ['behind the late bundle', 'at the leader too'] as const) {
      const scene = new Scene(protocol);
      const { cluster, leader } = scene;
      const node = scene.followers[0]!;
      const [user, other] = [1, 2].map((session) => new SimClient(cluster.genesis, '', session, standInKey('client')));
      const sign = (client: SimClient, bytes: number) =>
        client.bundle([new Uint8Array(bytes)], { validUntil: cluster.chain.size + validForIn(cluster.genesis) });
      cluster.submit(node, sign(user!, 8));
      cluster.run(T);

      scene.makeSick(leader, 'lost incoming packets');
      const late = sign(user!, FEW_KB);
      cluster.submit(node, late);
      const submitAtBoth = () => {
        const bundle = sign(other!, 8);
        for (const id of [node, leader]) cluster.submit(id, bundle);
        cluster.after(T, submitAtBoth);
      };
      cluster.after(20, small === 'at the leader too' ? submitAtBoth : () => cluster.submit(node, sign(user!, 8)));

      cluster.run(10 * T);
      t.ok(cluster.positionOf(toHex(late.digest)), small);
    }
  });

  t.test(`CFT-S-6: under ${protocol} a distant leader stays`, async (t) => {
    const scene = new Scene(protocol);
    const { cluster } = scene;
    // A sudden delay would look like silence.
    for (let ms = T / 10; ms <= T; ms += T / 10) {
      cluster.faults = { ...cluster.faults, delayMs: [ms, ms + 3] };
      cluster.run(T);
    }
    scene.keepBusy(scene.followers, FEW_KB, 6 * T);
    cluster.run(60 * T);
    t.ok(scene.hasLeaderStayed);
  });

  t.test(`CFT-S-7: ${protocol} replaces two sick leaders in a row within 20 T`, async (t) => {
    for (const sickness of ['lost outgoing packets', 'lost incoming packets'] as const) {
      const scene = new Scene(protocol, 5);
      for (const id of [scene.leader, scene.followers[0]!]) scene.makeSick(id, sickness);
      const wait = scene.longestWait(scene.followers[1]!);
      t.ok(wait <= 20, `${sickness}: ${wait} T`);
    }
  });

  t.test(`CFT-S-2 CFT-S-4: under ${protocol} a sick follower deposes nobody`, async (t) => {
    for (const sickness of SICKNESSES) {
      const scene = new Scene(protocol);
      scene.keepBusy([scene.followers[0]!], FEW_KB);
      scene.makeSick(scene.followers[0]!, sickness);
      scene.cluster.run(30 * T);
      t.ok(scene.longestWait(scene.leader) <= 10, sickness);
      t.ok(scene.hasLeaderStayed, sickness);
    }
  });

  t.test(`CFT-S-4 PXS-M-8: under ${protocol} the leader stays if its peers' disks are slow`, async (t) => {
    for (const isLeaderSlow of [true, false]) {
      const scene = new Scene(protocol);
      scene.cluster.slowMs = (id) => (isLeaderSlow || id !== scene.leader ? 8 * T : 0);
      scene.keepBusy(scene.mains, FEW_KB);
      scene.cluster.run(100 * T);
      t.ok(scene.cluster.chain.size > 0);
      t.ok(scene.hasLeaderStayed);
    }
  });

  t.test(`CFT-S-6: under ${protocol} an overloaded leader stays`, async (t) => {
    const scene = new Scene(protocol);
    let hasSuspected = false;
    scene.cluster.network.taps.push({
      sent(_from, _to, { message }) {
        hasSuspected ||= message.kind === 'status' && message.suspects;
      },
    });
    scene.limitUplinks(5);
    // The leader serves its clients in turn, so a crowd of clients lets some bundle wait long.
    for (let i = 0; i < 120; i++) {
      const users = new StickyUsers(scene.cluster, standInKey(`user-${i}`));
      const write = () => users.write(scene.mains[i % scene.mains.length]!, 20_000, write);
      write();
    }
    scene.cluster.run(40 * T);
    t.ok(hasSuspected, 'a follower has waited too long');
    t.ok(scene.hasLeaderStayed);
  });
}

for (const protocol of ALL)
  t.test(`CFT-S-5 LINK-11: ${protocol} sends one large block over a thin link only once`, async (t) => {
    // At 1 Mbit/s each copy takes 8.4 T. A follower's copy to the leader and the leader's two copies make three.
    for (const [at, copies] of [
      ['leader', 2],
      ['follower', 3],
    ] as const) {
      const scene = new Scene(protocol);
      scene.limitUplinks(1);
      const node = at === 'leader' ? scene.leader : scene.followers[0]!;
      const wait = scene.longestWait(node, { bytes: LARGE_BYTES, writes: 1 });
      // Cheap Paxos drops the slow main, and then needs the auxiliary for that slot.
      t.ok(wait < 8.4 * (copies + (protocol === 'cheap-paxos' ? 2 : 0.5)), `at the ${at}: ${wait} T`);
      t.ok(scene.hasLeaderStayed);
    }
  });

t.test('LINK-13: an election ends although every write takes longer than two view timeouts', async (t) => {
  for (const protocol of ['basic-paxos', 'multi-paxos', 'raft'] as const) {
    const scene = new Scene(protocol);
    const [candidate, voter] = scene.followers;
    scene.cluster.slowMs = (id) => (id === voter ? 5 * T : 0);
    scene.cluster.crash(scene.leader);
    t.ok(scene.longestWait(candidate!, { writes: 1 }) < 100, protocol);
  }
});

// ---- one Raft core: replica 2 of three ------------------------------------------------------------------------------

const suspects = (solo: CrashSolo) => solo.sent('status').at(-1)?.suspects === true;

/** Returns after how many T the follower suspects this leader. */
function timeoutsUntilSuspicion(solo: CrashSolo, ...inputs: Parameters<CrashSolo['take']>): number {
  const since = solo.now;
  do solo.wait(HEARTBEAT, ...inputs);
  while (!suspects(solo) && solo.now - since < 10 * T);
  solo.outs.splice(0, solo.outs.length - 1);
  return Math.floor((solo.now - since) / T);
}

t.test('CFT-S-7: each replaced leader doubles the wait, until a calm period', async (t) => {
  const solo = follower();
  solo.take(submit(solo));
  t.equal(timeoutsUntilSuspicion(solo, leading(0, 1)), 2);
  t.equal(timeoutsUntilSuspicion(solo, leading(1, 2)), 4);
  t.equal(timeoutsUntilSuspicion(solo, leading(0, 3)), 8);

  solo.fetch(solo.value(1, 0, [bundleOf(solo)]));
  solo.wait(17 * T, leading(0, 3), status(1));
  solo.take(submit(solo, 2));
  t.equal(timeoutsUntilSuspicion(solo, leading(0, 3)), 2);
});

t.test('CFT-S-4: a follower that gets no blocks does not blame the leader for its bundle', async (t) => {
  const solo = follower();
  solo.take(submit(solo));
  const ahead = status(0, { view: viewOf(0, 1), active: true, height: asHeight(9) });
  t.equal(timeoutsUntilSuspicion(solo, ahead), 10);
});

t.test('CFT-S-6: a leader that decides stays only if the late bundle of a suspecting peer reaches it', async (t) => {
  const staysWith = (...evidence: Parameters<CrashSolo['take']>) => {
    const solo = leader();
    solo.fetch(solo.value(1, 2));
    solo.take(submit(solo));
    solo.fetch(solo.value(2, 2, [bundleOf(solo)]));
    const { view } = solo.sent('status').at(-1)!;
    const against = [0, 1].map((id) => status(id, { view, active: true, suspects: true }));
    solo.take(connected(0), connected(1));
    solo.wait(4 * T, ...against, ...evidence);
    return solo.isActive;
  };
  const forwarded = (sequence: number) =>
    heard(0, { kind: 'batch', epoch, number: 0, flight: 0, bundles: [bundleOf(follower(), sequence)] });

  t.notOk(staysWith());
  t.ok(staysWith(forwarded(1)), 'a decided bundle, of which the peer has not heard yet');
  t.notOk(staysWith(forwarded(5)), 'a bundle behind a gap');
  t.ok(staysWith({ type: 'receiving', peer: asReplicaId(0) }));
});
