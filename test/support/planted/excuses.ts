// A scene for each excuse of the judge (lab/sim/checks/excuses.ts), with a planted fault beside the excuse.
// test/sim/excuses.test.ts plays the scenes. T is the view timeout.
//
// A scene throws a `CheckFailure` if its judge fails. The search and the grid only return a verdict, so their scenes
// throw it as `keeps-ordering`.
//
// Many scenes stand in for a slow product by losing messages for a chosen time.
// That puts the delay just inside or just outside of what the excuse allows, whatever the protocol's own timers are.

import { native } from '../../../crypto/native.ts';
import { boundsOf, type MemberService, slowingOf } from '../../../lab/sim/checks/bounds-of-progress.ts';
import type { Excuse } from '../../../lab/sim/checks/excuses.ts';
import { checkLostBlocks } from '../../../lab/sim/checks/lost-blocks.ts';
import { fail } from '../../../lab/sim/failure.ts';
import { Changes } from '../../../lab/sim/faults/changes.ts';
import type { Fault } from '../../../lab/sim/faults/faults.ts';
import { Injector } from '../../../lab/sim/faults/injector.ts';
import { Random } from '../../../lab/sim/random.ts';
import type { AttackSetting, Lie } from '../../../lab/sim/search/attack.ts';
import { CELLS, nameOfCell, tryCell } from '../../../lab/sim/search/grid.ts';
import { BOUNDS, tryAttack } from '../../../lab/sim/search/trial.ts';
import { checkChangeWithoutLanes } from '../../../lab/sim/trials/lossy-lanes.ts';
import { checkLostTails } from '../../../lab/sim/trials/lost-tails.ts';
import { watchPasses } from '../../../lab/sim/trials/passes.ts';
import { checkProgress } from '../../../lab/sim/trials/progress.ts';
import { checkChange, checkReturn } from '../../../lab/sim/trials/promises.ts';
import { checkTruthfulLiar } from '../../../lab/sim/trials/served.ts';
import { checkRate } from '../../../lab/sim/trials/slowed.ts';
import { checkTurnout } from '../../../lab/sim/trials/turnout.ts';
import { failIfBroken, watchWaits } from '../../../lab/sim/trials/waits.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Courier } from '../../../lab/sim/users/courier.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster, type ClusterOptions, calm } from '../../../lab/sim/world/cluster.ts';
import { fair } from '../../../lab/sim/world/network.ts';
import { SimReplica } from '../../../lab/sim/world/replica.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { patched, Wrong } from './pbft.ts';
import { ChangeWaitsForLanes, WEAKENINGS } from './weakenings.ts';

export const T = 500;
export const FOR_EVER = 1e9;

/** A cluster whose links keep their order, with the acts that scenes need. All times are in T. */
export class Stage extends Cluster {
  #sessions = 0;

  constructor(options: ClusterOptions = {}) {
    super({ history: false, ...options });
    this.faults = { ...calm, inOrder: true };
    this.pass(2);
  }

  pass(timeouts: number): void {
    this.run(timeouts * T);
  }

  /** Gives a member one bundle of a new session. */
  submitAt(member: number): void {
    const client = new SimClient(this.genesis, '', ++this.#sessions, standInKey('users'));
    this.submit(member, client.bundle([Uint8Array.of(1)], { validUntil: this.chain.size + 3_000 }));
  }

  /** Gives these members a bundle each, again and again. */
  keepSubmitting(members: readonly number[], gapTimeouts: number): void {
    for (const member of members) this.submitAt(member);
    this.after(gapTimeouts * T, () => this.keepSubmitting(members, gapTimeouts));
  }

  /** For this time, loses the messages of this kind: those of one sender, or by default those of all. */
  lose(kind: ReplicaMessage['kind'], timeouts: number, sender?: number): void {
    const end = this.now + timeouts * T;
    this.tamper = (from, _to, message) =>
      this.now < end && message.kind === kind && from === (sender ?? from) ? null : message;
  }

  /** Plants a standstill that no replica notices: a bundle waits at node-1, and no batch travels. */
  plantStandstill(): void {
    this.lose('batch', FOR_EVER);
    this.submitAt(1);
  }

  /** Sets the mean delay of all links of these members, in ms. */
  slowLinksOf(members: readonly number[], delayMs: number): void {
    for (const member of members)
      for (const { id } of this.nodes) {
        this.setWeather(member, id, { ...fair, delayMs });
        this.setWeather(id, member, { ...fair, delayMs });
      }
  }

  /** Makes all replicas hang for this time, once the chain has grown by this many blocks. */
  stallAfter(blocks: number, timeouts: number): void {
    const height = this.chain.size + blocks;
    const poll = () => {
      if (this.chain.size < height) return this.after(T / 10, poll);
      for (const node of this.nodes) node.stalledUntil = this.now + timeouts * T;
    };
    poll();
  }

  /** Starts the checks of bounds 1 and 5, and waits until they know that the running members have caught up. */
  judgeWaits(...faulty: readonly number[]): void {
    watchWaits(this, new Set(faulty));
    this.pass(1);
  }
}

export interface Scene {
  /** The planted fault. */
  readonly fault: string;
  /** Matches the failure that the planted fault causes: the name of the check, and its message. */
  readonly caughtBy: RegExp;
  /** True if the scene takes seconds, so that only a release plays it. */
  readonly isSlow?: true;
  play(isPlanted: boolean): void;
}

const ALL = [0, 1, 2, 3];
const STANDSTILL = /^standstill-ends/;

// ---- bounds 1 and 5 -------------------------------------------------------------------------------------------------

const REST_SCENES = {
  'too-many-away': {
    fault: 'the chain still stands when only f members are away',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits(3);
      for (const id of [2, 3]) stage.crash(id);
      if (isPlanted) stage.plantStandstill();
      else stage.submitAt(1);
      stage.pass(10);
      stage.boot(2);
      stage.pass(10);
    },
  },
  'catching-up': {
    fault: 'the chain still stands when the restarted member has caught up',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits(3);
      for (const id of [2, 3]) stage.crash(id);
      stage.dialMs = () => 10 * T;
      stage.boot(2);
      if (isPlanted) stage.plantStandstill();
      else stage.submitAt(1);
      stage.pass(20);
    },
  },
  'faulty-ahead': {
    fault: 'the bundle of the restarted main still waits when that main has caught up with the faulty leader',
    caughtBy: /^nobody-waits-long/,
    play(isPlanted) {
      // The leader is the whole working set, so no other member has its blocks.
      const stage = new Stage({ protocol: 'cheap-paxos', n: 3 });
      stage.crash(1);
      stage.judgeWaits(0);
      stage.keepSubmitting([0], 0.5);
      stage.pass(10);

      stage.lose('blocks', 15);
      stage.boot(1);
      stage.submitAt(1);
      stage.pass(40);
      if (isPlanted) stage.plantStandstill();
      stage.pass(15);
    },
  },
  'left-behind': {
    fault: 'the chain stands although the member that is left behind is the only one away',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage({ operators: true, parameters: { window: 2, checkpointInterval: 4 } });
      for (const { disk } of stage.nodes) disk.retain = 4;
      stage.judgeWaits();
      stage.partition = [[0, 1, 2], [3]];
      stage.submit(0, new Operators(stage).bundle([{ change: 'set-parameter', parameter: 'window', value: 1 }]));
      for (let i = 0; i < 20; i++) {
        stage.pass(0.1);
        stage.submitAt(0);
      }
      stage.pass(1);

      if (isPlanted) stage.plantStandstill();
      else stage.submitAt(3);
      stage.pass(10);
    },
  },
  quarantine: {
    fault: 'the chain stands although the member in quarantine is the only one away',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits();
      if (!isPlanted) stage.crash(3);
      stage.crash(2);
      stage.nodes[2]!.keyring.lose();
      stage.boot(2);
      if (isPlanted) stage.plantStandstill();
      else stage.submitAt(1);
      stage.pass(20);
    },
  },
  'draining-links': {
    fault: "the chain still stands when only a faulty member's links are blocked",
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits(3);
      stage.slowLinksOf(ALL, 3_000);
      stage.pass(2);
      stage.slowLinksOf(ALL, 0);
      stage.slowLinksOf([3], 1_000);
      if (isPlanted) stage.plantStandstill();
      else stage.submitAt(1);
      stage.pass(80);
    },
  },
  'slow-honest-link': {
    fault: 'the chain stands for much longer than the slow links explain',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits();
      stage.slowLinksOf([2, 3], 1_000);
      stage.pass(4);
      if (isPlanted) stage.plantStandstill();
      else stage.keepSubmitting([1], 10);
      stage.pass(isPlanted ? 200 : 60);
    },
  },
  unorderable: {
    fault: 'an orderable bundle waits behind the unorderable one',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits();
      const client = new SimClient(stage.genesis, 'alice');
      for (const sequence of [1, 3]) {
        stage.submit(1, client.bundle([Uint8Array.of(1)], { sequence }));
        stage.pass(1);
      }
      if (isPlanted) stage.plantStandstill();
      stage.pass(8);
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

const WAIT_SCENES = {
  settling: {
    fault: "a member's bundle still waits 20 T after the tenth block",
    caughtBy: /^nobody-waits-long/,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits();
      stage.keepSubmitting([2], 2);
      stage.lose('batch', isPlanted ? FOR_EVER : 24, 1);
      stage.submitAt(1);
      stage.pass(44);
    },
  },
  'absent-primary': {
    fault: 'a bundle waits for more than 40 T behind one faulty primary',
    caughtBy: /^nobody-waits-long/,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits(0);
      stage.keepSubmitting([2], 1);
      stage.pass(11);
      stage.lose('batch', isPlanted ? FOR_EVER : 24, 1);
      stage.submitAt(1);
      stage.pass(44);
    },
  },
  'view-changes': {
    fault: 'view after view fails',
    caughtBy: /^standstill-ends: under 2 primaries/,
    play(isPlanted) {
      const stage = new Stage();
      stage.judgeWaits();
      stage.lose('commit', isPlanted ? FOR_EVER : 14);
      stage.submitAt(2);
      stage.pass(isPlanted ? 80 : 30);
    },
  },
  'doubled-timeout': {
    fault: 'the chain stands for longer than the largest timeout explains',
    caughtBy: STANDSTILL,
    play(isPlanted) {
      const stage = new Stage();
      stage.lose('commit', FOR_EVER);
      for (const id of ALL) stage.submitAt(id);
      stage.until(() => stage.nodes.every(({ core }) => core!.explain().timeoutMs >= 8 * T), 200 * T);

      // The outage ends, and the primary of that moment fails.
      const { primary } = stage;
      stage.crash(primary);
      if (!isPlanted) stage.tamper = null;
      stage.judgeWaits(primary);
      stage.pass(isPlanted ? 120 : 30);
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

// ---- bounds 2 to 4 --------------------------------------------------------------------------------------------------

/** Judges the service to one of `n` near members. By default the load is light, and every user is served at once. */
function judgeService(n: number, service: Partial<MemberService>): void {
  const bounds = boundsOf(new Cluster({ n }).latestEpoch, 10, 200);
  const served = { member: 1, ms: 120 * T, gapMs: 100, decided: 600, early: 300, medianMs: 50, behindMs: 0 };
  failIfBroken('nobody-is-slowed', slowingOf(bounds, { ...served, ...service }));
}

const SERVICE_SCENES = {
  'imitated-distance': {
    fault: 'the median wait exceeds even that of a far network',
    caughtBy: /^nobody-is-slowed: the median/,
    play: (isPlanted) => judgeService(7, { gapMs: 200, medianMs: isPlanted ? 3_500 : 2_900 }),
  },
  'high-load': {
    fault: 'an overloaded member gets less than its rate',
    caughtBy: /^nobody-is-slowed: node-1 decides/,
    play(isPlanted) {
      const overload = { gapMs: 1, early: 30_000, medianMs: 20_000 };
      judgeService(4, { ...overload, decided: 10_000 });
      if (isPlanted) judgeService(4, { ...overload, decided: 1_000 });
    },
  },
  'member-behind': {
    fault: 'the median wait is longer than being behind explains',
    caughtBy: /^nobody-is-slowed: the median/,
    play: (isPlanted) => judgeService(4, { behindMs: 2_000, medianMs: isPlanted ? 4_000 : 3_500 }),
  },
  'slow-primary-replaced': {
    fault: 'the users are never served, and the slow primary stays',
    caughtBy: /^nobody-is-slowed/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage();
      stage.lose('batch', isPlanted ? FOR_EVER : 24);
      checkRate(stage, { how: 'censor' }, { members: ALL, key: standInKey('users'), random: new Random(1) });
    },
  },
  'short-sample': {
    fault: 'the waits stay long for more than half of the 120 T',
    caughtBy: /^nobody-is-slowed: the median/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage();
      // The slow primary falls after about 16 T. Until `slowUntil`, each bundle also reaches its member 8 T late.
      // The planted delay ends so early that the judge would miss it if it dropped the waits of the first 24 T.
      const slowUntil = stage.now + (isPlanted ? 80 : 30) * T;
      const submit = stage.submit.bind(stage);
      stage.submit = (member, bundle) => stage.after(stage.now < slowUntil ? 8 * T : 0, () => submit(member, bundle));
      checkRate(stage, { how: 'censor' }, { members: ALL, key: standInKey('users'), random: new Random(1) });
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

// ---- the other trials -----------------------------------------------------------------------------------------------

/** Makes a replica report this phase, and nothing about its peers. */
function hidePeers({ core }: SimReplica, phase?: 'view-change'): void {
  const explain = core!.explain.bind(core);
  core!.explain = () => ({ ...explain(), peers: [], ...(phase && { phase }) });
}

/** Accepts no bundle after the first epoch. */
class DeafAfterChange extends SimReplica {
  override input(...[input]: Parameters<SimReplica['input']>): void {
    if (input.type !== 'bundle' || this.epoch.epoch === 0) super.input(input);
  }
}

const TRIAL_SCENES = {
  recovering: {
    fault: 'the chain pauses again after the tenth block',
    caughtBy: /^keeps-ordering: .* after it had recovered/,
    play(isPlanted) {
      const stage = new Stage();
      stage.keepSubmitting([1], 0.2);
      stage.stallAfter(isPlanted ? 11 : 5, 10);
      checkProgress(stage, ALL);
    },
  },
  'faulty-members': {
    fault: 'the chain pauses for longer than one faulty member explains',
    caughtBy: /^keeps-ordering/,
    play(isPlanted) {
      const stage = new Stage();
      stage.keepSubmitting([1], 0.2);
      stage.stallAfter(11, isPlanted ? 13 : 10);
      checkProgress(stage, [0, 1, 2]);
    },
  },
  'changing-view': {
    fault: 'a replica in an active view does not notice a silent member',
    caughtBy: /^silence-is-known: .* wrong: node-1 of node-3$/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage();
      stage.keepSubmitting([0], 0.2);
      hidePeers(stage.nodes[2]!, 'view-change');
      if (isPlanted) hidePeers(stage.nodes[1]!);
      checkTurnout(stage, ALL, 3);
    },
  },
  'within-window': {
    fault: 'the member stays more than a window below the head',
    caughtBy: /^member-returns: node-3 is at height/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ parameters: { window: 8 } });
      stage.keepSubmitting([0], 0.4);
      const delayMs = isPlanted ? 5 * T : T;
      stage.network.distanceMs = (_from, to) => (to === 3 ? delayMs : 0);
      checkReturn(stage, [3], new Random(1), { blocks: [2], msMax: 4 * T });
    },
  },
  'voided-change': {
    fault: 'the second change is never decided',
    caughtBy: /^signed-is-ordered: a change of epoch 1 is not decided/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ operators: true, ...(isPlanted && { Replica: DeafAfterChange }) });
      stage.submit(0, new Operators(stage).bundle([{ change: 'set-parameter', parameter: 'window', value: 3 }]));
      stage.run(5);
      const changes = new Changes(stage, { broken: new Set(), realSignatures: false });
      checkChange(stage, changes, new Courier(stage, standInKey('courier')), new Random(1));
    },
  },
  'only-source': {
    fault: 'the returning member gets no blocks from a source that answers at once',
    caughtBy: /^member-returns/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ protocol: 'cheap-paxos', n: 3 });
      stage.keepSubmitting([0], 0.2);
      if (isPlanted) stage.lose('fetch-blocks', FOR_EVER);
      // This draw selects the shape `slow` if that shape is allowed.
      const random = Object.assign(new Random(0), { next: () => 0.7 });
      checkTruthfulLiar(stage, [0, 1], random, new Set());
    },
  },
  'damaged-logs': {
    fault: 'the chain never goes on after the damage',
    caughtBy: /^damage-heals/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage();
      const faulty = new Set<number>();
      watchWaits(stage, faulty);
      stage.keepSubmitting([1], 4);
      stage.pass(2);
      stage.lose('commit', isPlanted ? FOR_EVER : 80);
      checkLostTails(stage, ALL, new Random(1), faulty);
    },
  },
  'signed-in-later-epoch': {
    fault: 'the end of the epoch never gets from the whole log to the other replicas',
    caughtBy: /^damage-heals/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ operators: true });
      const change = new Operators(stage).bundle([{ change: 'set-parameter', parameter: 'window', value: 3 }]);
      stage.keepSubmitting([1], 4);
      stage.pass(2);

      // With this draw, the logs are copied 60 ms apart. So the epoch ends between the last copy and the damage.
      const random = Object.assign(new Random(1), { next: () => 0.999 });
      stage.after(181, () => stage.submit(0, change));
      stage.after(210, () => stage.submitAt(0));
      if (isPlanted)
        stage.after(239, () => {
          stage.partition = [[0], [1, 2, 3]];
        });
      checkLostTails(stage, ALL, random);
    },
  },
  'locked-far-above': {
    fault: 'the lost blocks never get from the whole log to the other replicas',
    caughtBy: /^damage-heals/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ parameters: { window: 1, blockBundlesMax: 1 } });
      stage.faults = { ...stage.faults, delayMs: [1, 1], writeMs: [0, 0] };
      stage.keepSubmitting([1], 4);
      stage.pass(2);

      // With this draw, the logs are copied 60 ms apart. So eight blocks follow the last copy.
      const random = Object.assign(new Random(1), { next: () => 0.999 });
      for (let i = 0; i < 8; i++) stage.after(181, () => stage.submitAt(0));
      if (isPlanted)
        stage.after(239, () => {
          stage.partition = [[0], [1, 2, 3]];
        });
      checkLostTails(stage, ALL, random);
    },
  },
  'blocked-main': {
    fault: 'the remaining main stops again after it has taken over',
    caughtBy: /^keeps-ordering: .* after it had recovered/,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ protocol: 'cheap-paxos', n: 3 });
      const faults: Fault[] = [
        { kind: 'slow-link', at: 0, lasts: 4 * T, node: 1, meanMs: 20 * T },
        { kind: 'crash', at: 28 * T, lasts: null, node: 0, point: 'now', log: 'lost', guard: 'lost' },
      ];
      const injector = new Injector(stage, { faults, f: 1, seed: 1, noticeMs: null, changes: null });
      stage.keepSubmitting([0, 1], 2);
      stage.pass(4);
      stage.run(injector.heal() + 25 * T);
      if (isPlanted) stage.stallAfter(12, 20);
      checkProgress(stage, [1]);
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

// ---- the lanes ------------------------------------------------------------------------------------------------------

/**
 * Makes the passes of a new batch false for node-3: that member's reports say that it holds every batch, and it gets
 * neither batches nor blocks. After the check has had its time, the network works again.
 * @param copyTimeouts if given, the copies of the batch are not lost, but take this many T
 */
function passFalsely(stage: Stage, { copyTimeouts }: { copyTimeouts?: number } = {}): void {
  const names: string[] = [];
  stage.tamper = (from, to, message) => {
    if (from === 0 && message.kind === 'batch') names.push(nameOf(native, NODE_0, message));
    if (message.kind === 'batch' && copyTimeouts !== undefined) return message;
    if (to === 3 && ['batch', 'compact-block', 'blocks', 'block-data'].includes(message.kind)) return null;
    if (from !== 3 || message.kind !== 'status' || message.report === undefined) return message;
    return { ...message, report: { ...message.report, held: names.slice(0, 1), wanted: [] } };
  };
  // No block is decided, so the batch stays open.
  stage.network.intercepts = (from, to, signed) => {
    const isDelayed = to === 3 && signed.message.kind === 'batch';
    if (isDelayed) stage.after((copyTimeouts ?? 0) * T, () => stage.network.carry(from, to, signed));
    return isDelayed || signed.message.kind === 'commit';
  };
  stage.submitAt(0);
  stage.pass(1.5 + (copyTimeouts ?? 0));

  stage.tamper = null;
  stage.network.intercepts = null;
  stage.pass(10);
}

const FALSE_PASS = /^passes-are-true: .* node-3 lacks/;

const LANE_SCENES = {
  'restarted-peer': {
    fault: 'a pass is false more than 10 T after the restart',
    caughtBy: FALSE_PASS,
    play(isPlanted) {
      const stage = new Stage();
      watchPasses(stage, new Set());
      stage.crash(3);
      stage.boot(3);
      stage.pass(1);
      passFalsely(stage);
      if (isPlanted) passFalsely(stage);
    },
  },
  'far-behind-peer': {
    fault: 'a pass is false when the peer has caught up',
    caughtBy: FALSE_PASS,
    isSlow: true,
    play(isPlanted) {
      const stage = new Stage({ parameters: { blockBundlesMax: 1 } });
      stage.tamper = (_from, to, message) => (to === 3 && message.kind !== 'status' ? null : message);
      for (let i = 0; i < 260; i++) stage.submitAt(0);
      stage.until(() => stage.chain.size === 260, 200 * T);
      stage.pass(25);

      watchPasses(stage, new Set());
      passFalsely(stage);
      if (isPlanted) passFalsely(stage);
    },
  },
  'ended-epoch': {
    fault: 'a pass of the next epoch is false',
    caughtBy: FALSE_PASS,
    play(isPlanted) {
      const stage = new Stage({ operators: true });
      watchPasses(stage, new Set());

      // Only node-3 learns at once that the epoch has ended, and it gets no batch of that epoch any more.
      stage.network.intercepts = (_from, to, { message }) => ['commit', 'blocks'].includes(message.kind) && to !== 3;
      stage.submit(0, new Operators(stage).bundle([{ change: 'set-parameter', parameter: 'window', value: 3 }]));
      stage.pass(0.1);
      stage.tamper = (from, to, message) => (from === 3 || (to === 3 && message.kind === 'batch') ? null : message);
      stage.submitAt(0);
      stage.pass(2.5);

      stage.tamper = null;
      stage.network.intercepts = null;
      stage.pass(12);
      if (isPlanted) passFalsely(stage);
    },
  },
  'queued-copy': {
    fault: 'the copy is still on its link after 8 T',
    caughtBy: FALSE_PASS,
    play(isPlanted) {
      const stage = new Stage();
      watchPasses(stage, new Set());
      passFalsely(stage, { copyTimeouts: isPlanted ? 9 : 3 });
    },
  },
  'pushed-out': {
    fault: 'a pass is false when only one member is faulty',
    caughtBy: FALSE_PASS,
    play(isPlanted) {
      const stage = new Stage({ n: 7 });
      const faulty = new Set([5, 6]);
      watchPasses(stage, faulty);
      passFalsely(stage);
      faulty.delete(5);
      if (isPlanted) passFalsely(stage);
    },
  },
  'lying-primary-without-lanes': {
    fault: 'the change also waits while an honest member leads',
    caughtBy: /^change-needs-no-lane/,
    isSlow: true,
    play(isPlanted) {
      // With this draw the lanes lose everything, so no backup times the primary.
      const random = Object.assign(new Random(1), { pick: <Value>(values: readonly Value[]) => values.at(-1)! });
      const stage = new Stage({ operators: true, Replica: ChangeWaitsForLanes });
      const changes = new Changes(stage, { broken: new Set(), realSignatures: false });
      const courier = new Courier(stage, standInKey('courier'));
      stage.lose('batch', FOR_EVER);
      stage.nodes[0]!.inputFilter = (inputs) => inputs.filter(({ type }) => type !== 'bundle');
      const tryChange = () =>
        checkChangeWithoutLanes(stage, { members: [1, 2, 3], key: standInKey('users'), random }, courier, () =>
          changes.signed(new Random(1)),
        );

      stage.byzantine.add(0);
      tryChange();
      stage.byzantine.delete(0);
      if (isPlanted) tryChange();
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

// ---- the search and the grid ----------------------------------------------------------------------------------------

/** Plays an attack, and throws if it breaks a bound. By default the first of four near members is faulty. */
function judgeAttack(
  setting: Partial<AttackSetting>,
  lies: readonly Pick<Lie, 'how' | 'subject'>[],
  Replica = SimReplica,
): void {
  const network = { n: 4, layout: 'near', mbit: 100, faultyMbit: 100, loadPercent: 0.1, users: 'spread' } as const;
  const always = { by: 'all', role: 'any', victims: 'all', rotateMs: 0, spellMs: 0, ms: 200 } as const;
  const attack = {
    setting: { ...network, firstFaulty: 0, ...setting },
    lies: lies.map((lie) => ({ ...always, firstVictim: 0, bytes: 100, ...lie })),
  };

  const { harm } = tryAttack(attack, { Replica });
  const broken = BOUNDS.filter((bound) => harm[bound].share > 1);
  if (broken.length > 0) fail('keeps-ordering', broken.map((bound) => `${bound}: ${harm[bound].sentence}`).join('; '));
}

const DEPOSED = / deposed: /;
const PROPOSES_NOTHING = { how: 'withhold', subject: 'proposals' } as const;
const SUSPECTS_ALL = { how: 'claim-suspicion', subject: 'statuses' } as const;
const JoinsLiars = WEAKENINGS['PBFT-VC-7: f suspicions are joined'];

/** Returns a replica that suspects the primaries of these views after 20 T, without a reason. */
const tiringOf = (views: readonly number[]): typeof SimReplica =>
  class extends Wrong {
    protected override spoil({ view, now }: PbftState): void {
      if (views.includes(view.number) && now - view.since > 20 * T) view.suspected = { reason: 'planted', at: now };
    }
  };

const SEARCH_SCENES = {
  'faulty-primary': {
    fault: 'the faulty member then deposes honest primaries',
    caughtBy: DEPOSED,
    isSlow: true,
    play: (isPlanted) => judgeAttack({}, [PROPOSES_NOTHING, SUSPECTS_ALL], isPlanted ? JoinsLiars : SimReplica),
  },
  'far-primary': {
    fault: 'the near primary after the far one falls too',
    caughtBy: DEPOSED,
    isSlow: true,
    play(isPlanted) {
      // The lead goes from the liars to node-2, which is far, and falls before it can begin a move.
      const Replica = tiringOf(isPlanted ? [2, 3] : [2]);
      judgeAttack({ n: 7, layout: 'one-far' }, [PROPOSES_NOTHING], Replica);
    },
  },
  'better-placed': {
    fault: 'the better placed primary then falls',
    caughtBy: DEPOSED,
    isSlow: true,
    // The lead goes from the liars to node-2, which moves it to node-4.
    play: (isPlanted) =>
      judgeAttack({ n: 7, layout: 'scattered' }, [PROPOSES_NOTHING], isPlanted ? tiringOf([4]) : SimReplica),
  },
  readmission: {
    fault: 'the liar gets one view change after the other',
    caughtBy: DEPOSED,
    isSlow: true,
    play(isPlanted) {
      const Replica = isPlanted ? WEAKENINGS['PBFT-VC-6: readmissions follow each other without a gap'] : SimReplica;
      judgeAttack({ firstFaulty: 3 }, [{ how: 'claim-quarantine', subject: 'statuses' }], Replica);
    },
  },
  'crashed-primary': {
    fault: 'the next primary does not open its view',
    caughtBy: /asks for view 2/,
    isSlow: true,
    play(isPlanted) {
      const { crash } = Cluster.prototype;
      const takeOut = patched(Cluster, {
        crash(this: Cluster, id) {
          crash.call(this, id);
          if (isPlanted)
            this.tamper = (from, _to, message) => (from === 1 && message.kind === 'new-view' ? null : message);
        },
      })();
      try {
        const { failure } = tryCell(CELLS.find((cell) => nameOfCell(cell) === '4,5,5,near,64000,40')!); // a cell
        if (failure !== null) fail('keeps-ordering', failure);
      } finally {
        takeOut();
      }
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

// ---- safety ---------------------------------------------------------------------------------------------------------

const NODE_0 = asReplicaId(0);
const hashOf = (byte: number) => asHash(new Uint8Array(32).fill(byte));

/** Returns node-0's prepare for another block at height 1, where that replica has already voted. */
function rivalPrepare(stage: Stage) {
  const position = { epoch: asEpoch(0), view: asView(0), height: asHeight(1) };
  return stage.sign(NODE_0, { kind: 'prepare', ...position, hash: hashOf(1) });
}

/** Returns a stage that has decided one block. */
function stageWithBlock(): Stage {
  const stage = new Stage({ history: true });
  stage.submitAt(0);
  stage.pass(1);
  return stage;
}

const SAFETY_SCENES = {
  'named-as-lost': {
    fault: 'the block after the named one is in no log either',
    caughtBy: /^losses-are-named: the decided block 2 is in no log/,
    play(isPlanted) {
      const stage = stageWithBlock();
      stage.submitAt(0);
      stage.pass(1);
      const isStored = (height: number) => height === 2 && !isPlanted;
      checkLostBlocks({ decided: stage.chain, recovered: stage.chain, isStored, named: [{ from: 1, to: 1 }] });
    },
  },
  'older-log': {
    fault: 'a replica that has lost nothing starts in an old epoch',
    caughtBy: /^views-never-run-back/,
    play(isPlanted) {
      const { checks } = new Stage();
      checks.booted(NODE_0, 0, 1);
      checks.booted(NODE_0, 0, 0, true);
      if (isPlanted) checks.booted(NODE_0, 0, 0, false);
    },
  },
  'older-disk': {
    fault: 'after the repair, the replica signs at the position that it has contradicted',
    caughtBy: /^one-vote-per-position/,
    play(isPlanted) {
      const stage = stageWithBlock();
      const rival = rivalPrepare(stage);
      stage.checks.saidUnknowing(NODE_0, rival);
      const { hash } = stage.delivered[0]![0]!.block;
      if (isPlanted) stage.checks.said(NODE_0, stage.sign(NODE_0, { ...rival.message, hash }));
    },
  },
  'too-many-liars': {
    fault: 'an honest replica also skips a height',
    caughtBy: /^in-order/,
    play(isPlanted) {
      const stage = stageWithBlock();
      const { block } = stage.delivered[0]![0]!;
      stage.checks.mayFork = true;
      stage.checks.followed(NODE_0, { ...block, hash: hashOf(1) });
      if (isPlanted) stage.checks.followed(NODE_0, { ...block, header: { ...block.header, height: asHeight(3) } });
    },
  },
} satisfies Partial<Record<Excuse, Scene>>;

export const SCENES: Record<Excuse, Scene> = {
  ...LANE_SCENES,
  ...REST_SCENES,
  ...WAIT_SCENES,
  ...SERVICE_SCENES,
  ...TRIAL_SCENES,
  ...SEARCH_SCENES,
  ...SAFETY_SCENES,
};
