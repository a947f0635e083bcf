// The trial of a recovery: a network loses its quorum, its operators recover it, and old members return at any time.
// This is the main file of its folder. run.ts plays the trial for the fault `lost-quorum`, on a network of its own.
//
// A recovery splits a chain into two histories, which may use the same heights and the same epoch numbers. All other
// checks assume one chain. So each history is a cluster of its own, with all the usual checks, and the two share only
// the time. The recovered cluster begins with the old chain up to the base. A member moves there with its disk when its
// operator accepts the recovery.
//
// The steps:
//   1. The old history orders, under faults. Backups are made, and some members stop early. The others go on, often
//      into another epoch. Then all hosts stop.
//   2. The operators freeze the members that they have, restore the others, and sign a recovery (draft.ts).
//   3. The members accept it one by one, under faults. Meanwhile old hosts return, and may go on with the old history.
//      Both histories may change their epochs. Frames cross between the two (crossing.ts).
//   4. The faults end, and the recovered history must order everything, beside the old hosts that still run.
//   5. The remaining members rejoin, and all mains must reach one head. An offline client verifies every log.
//
// Example: node-0 stops in epoch 0, and node-1 and node-2 enter epoch 1. node-2 is lost, and node-1 is away. The
// recovery ends epoch 0 at the head of node-0. node-1 returns in the old epoch 1, where no recovery can stop it. It
// connects to node-0, and neither may count the other's votes. In step 5 node-1 gets a new key and an empty log.
//
// The other files of this folder:
//   script.ts   draws what happens to each member
//   history.ts  the users, operators and faults of one history
//   hosts.ts    replicas that can be lost, and that can pass the base of a recovery

import type { Bytes } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { encodeUtf8 } from '../../../../crypto/utf8.ts';
import { isByzantine, type Protocol } from '../../../../protocol/base/modes.ts';
import { asReplicaId } from '../../../../protocol/base/types.ts';
import { describeGaps } from '../../../../protocol/chain/gaps.ts';
import { Observer } from '../../../../protocol/engine/observer.ts';
import { CheckFailure, fail } from '../../failure.ts';
import type { Plan } from '../../plan.ts';
import { Random } from '../../random.ts';
import type { ClusterOptions } from '../../world/cluster.ts';
import { SimDisk } from '../../world/disk.ts';
import { checkStoredLogs } from '../offline.ts';
import { Crossing } from './crossing.ts';
import { draftRecovery, freezeKey, type MemberFolder, type SignedRecovery } from './draft.ts';
import { SimHistory } from './history.ts';
import { HistoryCluster, latestEpochOn, RecoveredHost, SwitchedHost } from './hosts.ts';
import { drawRecoveryScript, type RecoveryScript, TURMOIL_MS } from './script.ts';

export interface RecoveryTrialOptions {
  readonly protocol: Protocol;
  /** Gives the network's size, parameters, retention and speed. */
  readonly plan: Plan;
  readonly seed: number;
  readonly onLine?: ((line: string) => void) | undefined;
}

/** The longest time of the old history before and after the early stops, without the wait for a change. */
const STAGE_MS_MAX = 2_000;
/** How long the old history may take to begin an epoch, before it stops without that change. */
const CHANGE_MS_MAX = 4_000;
/** The limit of each wait for the healed, recovered history. */
const ORDERS_MS_MAX = 120_000;
/** Blocks on either side of the base whose bundles the users submit again. */
const RESUBMITTED_BLOCKS = 4;

/** Plays the trial, and returns a hash of all that has happened in it. @throws CheckFailure */
export function checkRecovery(options: RecoveryTrialOptions): { readonly digest: Bytes } {
  const random = new Random(options.seed);
  const script = drawRecoveryScript(random, options.protocol, options.plan.n);
  const old = new SimHistory('old', createCluster(options, 'old', { Replica: SwitchedHost }), options.plan, random);
  try {
    const recovery = loseQuorumAndDraft(old, script, random);
    const digests = new Aftermath(options, { script, random, old, ...recovery }).play();
    return { digest: native.sha256(encodeUtf8(digests.join())) };
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    const check = error instanceof CheckFailure ? error.check : 'no-invariant-breaks';
    const where = `in the trial of a recovery, at ${old.cluster.clockText().trim()} s`;
    fail(check, `${where}: ${error.message}`, error.cause ?? error);
  }
}

function createCluster<Host extends SwitchedHost>(
  { protocol, plan, seed, onLine }: RecoveryTrialOptions,
  name: string,
  more: ConstructorParameters<typeof HistoryCluster<Host>>[0],
): HistoryCluster<Host> {
  const { n, parameters, realSignatures, rules } = plan;
  const setting: ClusterOptions = { n, seed, protocol, parameters, realSignatures, rules, operators: true };
  const cluster = new HistoryCluster<Host>({ ...setting, history: false, ...more });
  if (onLine !== undefined) cluster.trace.sink = (line) => onLine(`${name} |${line}`);
  return cluster;
}

/** Plays steps 1 and 2. Afterwards every host is off. */
function loseQuorumAndDraft(old: SimHistory, { members, hasApp }: RecoveryScript, random: Random) {
  const { cluster } = old;
  const backups = new Map<number, SimDisk>();
  const backUp = (time: 'early' | 'late') => {
    // [REC-29] The log in an auxiliary's backup counts as empty.
    for (const id of old.mains) if (members[id]!.backup === time) backups.set(id, cluster.hostOf(id).disk.copy());
  };
  const runStage = (changeShare: number) => {
    const { epoch } = cluster.latestEpoch;
    const hasChange = random.chance(changeShare);
    cluster.run(random.between(0, STAGE_MS_MAX));
    if (!hasChange) return;
    if (random.chance(0.25)) old.rotateKey(random.between(0, members.length - 1));
    else old.changeWindow();
    cluster.until(() => cluster.latestEpoch.epoch > epoch, CHANGE_MS_MAX);
    cluster.run(random.pick([0, 10, STAGE_MS_MAX / 2]));
  };

  old.startUsers();
  if (!cluster.until(() => old.mains.every((id) => cluster.hostOf(id).disk.head > 0), ORDERS_MS_MAX))
    fail('everything-is-ordered', `a new network orders nothing; ${old.describeStatus()}`);
  old.maybeInjectFaults(2 * STAGE_MS_MAX);
  runStage(0.25);
  backUp('early');
  for (const [id, { leavesEarly }] of members.entries()) if (leavesEarly) cluster.switchOff(id);
  runStage(0.75);
  backUp('late');
  for (const id of members.keys()) cluster.switchOff(id);
  old.heal();
  cluster.remark(`the quorum is lost: ${members.map(({ part }, id) => `node-${id} ${part}`).join(', ')}`);

  const folders = members.flatMap(({ part }, id): MemberFolder[] => {
    const { disk, keyring } = cluster.hostOf(id);
    if (part !== 'replaced') return part === 'survivor' ? [{ id, disk, keyring }] : [];
    const restored = backups.get(id) ?? new SimDisk();
    restored.retain = disk.retain;
    return [{ id, disk: restored, keyring: null }];
  });
  return { folders, recovery: draftRecovery(old, folders, hasApp) };
}

interface DraftedRecovery {
  readonly script: RecoveryScript;
  readonly random: Random;
  readonly old: SimHistory;
  readonly folders: readonly MemberFolder[];
  readonly recovery: SignedRecovery;
}

/** Steps 3 to 5: the time in which both histories exist. */
class Aftermath {
  readonly #drafted: DraftedRecovery;
  readonly #old: SimHistory;
  readonly #recovered: SimHistory<RecoveredHost>;
  readonly #crossing: Crossing;

  constructor(options: RecoveryTrialOptions, drafted: DraftedRecovery) {
    const { old, random, recovery } = drafted;
    const { epochs, blocks, plan, proof } = recovery;
    const recoveries = epochs.recoveriesUpTo(epochs.last.epoch);
    const { timeline } = old.cluster;
    const cluster = createCluster(options, 'new', { Replica: RecoveredHost, timeline, recoveries });
    this.#drafted = drafted;
    this.#old = old;
    this.#recovered = new SimHistory('new', cluster, options.plan, random);
    this.#crossing = new Crossing(old.cluster, cluster, random);

    // The two histories are one up to the base.
    for (const block of blocks) cluster.checks.followed(asReplicaId(0), block);
    for (const [epoch, end] of old.cluster.checks.ends)
      if (epoch < plan.epoch.epoch) cluster.checks.ends.set(epoch, end);
    cluster.checks.ends.set(plan.epoch.epoch, proof);
    for (const document of epochs.documents) {
      cluster.epochs.know(document);
      for (const key of document.members.flatMap(({ publicKey }) => old.cluster.epochs.keyOf(publicKey) ?? []))
        cluster.epochs.bringKey(key);
    }
    const named = plan.lostBlocks.length === 0 ? '' : `; the plan says: ${describeGaps(plan.lostBlocks)}`;
    cluster.remark(
      `a recovery ends epoch ${plan.epoch.epoch} at block ${blocks.length} of ${old.cluster.chain.size}${named}`,
    );
  }

  /** Returns the digests of both traces. */
  play(): string[] {
    const recovered = this.#recovered;
    this.#scheduleTurmoil();
    recovered.cluster.run(TURMOIL_MS);
    this.#old.heal();
    recovered.heal();
    this.#resubmitBundlesAroundBase();
    this.#checkOrders('beside the old history');

    this.#old.stopUsers();
    for (const { id } of recovered.cluster.nodes) if (recovered.cluster.hostOf(id).isOff) this.#rejoin(id);
    this.#checkOrders('with all its members');
    const { cluster } = recovered;
    this.#await('reach one head', () => recovered.mains.every((id) => cluster.height(id) === cluster.chain.size));
    for (const id of recovered.mains) cluster.checks.atEnd(asReplicaId(id), cluster.height(id));

    return [this.#old, recovered].map((history) => {
      checkStoredLogs(history.cluster);
      return history.cluster.trace.digest();
    });
  }

  #scheduleTurmoil(): void {
    const { script, random, folders } = this.#drafted;
    const { cluster } = this.#recovered;
    for (const [id, { returnsAt, acceptsAt }] of script.members.entries()) {
      const folder = folders.find((each) => each.id === id);
      if (returnsAt !== null) cluster.after(returnsAt, () => this.#startOldHost(id));
      if (acceptsAt !== null) cluster.after(acceptsAt, () => (folder ? this.#accept(folder) : this.#tryAcceptLate(id)));
    }
    cluster.after(script.apartUntil, () => {
      this.#crossing.isOpen = true;
    });

    for (const history of [this.#old, this.#recovered]) {
      history.maybeInjectFaults(TURMOIL_MS);
      const changeIfRunning = () => history.cluster.live().length > 0 && history.changeWindow();
      if (random.chance(0.4)) cluster.after(random.between(TURMOIL_MS / 4, TURMOIL_MS), changeIfRunning);
    }
    this.#recovered.startUsers();
  }

  // ---- old hosts ----------------------------------------------------------------------------------------------------

  /** An old host starts by itself, and asks for later epochs at each start and now and then (EPO-32). */
  #startOldHost(id: number): void {
    const { cluster } = this.#old;
    const host = cluster.hostOf(id);
    const scout = () => {
      if (host.isUp) this.#stopIfEpochRecovered(id);
      if (!host.isOff) cluster.after(this.#drafted.script.scoutMs, scout);
    };
    host.isOff = false;
    host.beforeStart = () => this.#stopIfEpochRecovered(id);
    cluster.boot(id);
    scout();
  }

  /** [REC-35] A member in crash-fault mode ends if a reachable node shows a recovery of its latest known epoch. */
  #stopIfEpochRecovered(id: number): void {
    const { cluster } = this.#old;
    const { disk, keyring } = cluster.hostOf(id);
    const isShown = this.#crossing.isOpen && this.#recovered.cluster.nodes.some((node) => node.isUp && node.id !== id);
    if (!isShown || isByzantine(cluster.latestEpoch.protocol)) return;

    const latest = latestEpochOn(disk, cluster.genesis);
    const epochs = this.#old.proveEpochsTo(latest.epoch);
    for (const proof of this.#drafted.recovery.epochs.proofs.slice(latest.epoch)) epochs.add(proof);
    if (epochs.unacceptedRecovery === null) return;

    cluster.remark(`node-${id} sees the recovery, and freezes its key`);
    cluster.switchOff(id);
    freezeKey(id, keyring, latest);
  }

  // ---- members that join the recovered history ----------------------------------------------------------------------

  /** Runs `synod recover accept` on the member's folder, follows its remedies, and starts the node. */
  #accept({ id, disk, keyring }: MemberFolder): void {
    const { recovery, folders } = this.#drafted;
    const { plan, epochs, newKeys } = recovery;
    const { cluster } = this.#recovered;
    const host = cluster.hostOf(id);

    // The draft says to restore the supplier's history at a main that can fetch neither blocks nor a checkpoint.
    const needsHistory = plan.state === null && plan.cutOff.includes(`node-${id}`);
    const log = (needsHistory && folders.find((each) => `node-${each.id}` === plan.supplier)?.disk) || disk;
    if (this.#fitsRecovery(log)) host.disk.become(log);

    const keys = epochs.documents.slice(0, -1).map(({ members }) => members[id]!.publicKey);
    if (keyring === null || newKeys.has(id)) host.lostKeys = keys;
    else {
      for (const key of keys) host.keyring.guardOf(key).file = keyring.guardOf(key).file;
      if (log !== disk || !this.#fitsRecovery(log)) host.keyring.giveUpLog(); // REC-38
    }

    cluster.remark(`node-${id} accepts the recovery, with a log up to height ${host.disk.head}`);
    host.accept(recovery, cluster);
    cluster.boot(id);
  }

  /** [REC-24] False if the log has a block or an epoch that the recovery leaves out. */
  #fitsRecovery(disk: SimDisk): boolean {
    const { epochs } = this.#drafted.recovery;
    const { document, height, hash } = new Observer(this.#old.cluster, disk.recover());
    // The old history may be in an epoch whose number the recovered one has not reached.
    if (document.epoch > epochs.last.epoch) return false;

    return !epochs.rulesOutEpoch(document) && !epochs.rulesOutBlock({ epoch: document.epoch, height, hash });
  }

  /** Lets an absent member accept the recovery with its own key. False if it knows a later epoch of the old history. */
  #tryAcceptLate(id: number): boolean {
    const { cluster } = this.#old;
    const { disk, keyring } = cluster.hostOf(id);
    const ended = this.#drafted.recovery.plan.epoch;
    if (latestEpochOn(disk, cluster.genesis).epoch > ended.epoch) return false;

    cluster.switchOff(id);
    freezeKey(id, keyring, ended);
    this.#accept({ id, disk, keyring });
    return true;
  }

  /** Brings an absent member into the recovered history, if need be on an empty host with a new key. */
  #rejoin(id: number): void {
    if (this.#tryAcceptLate(id)) return;
    const recovered = this.#recovered;
    const { cluster } = recovered;
    this.#await('begin its latest epoch', () => !cluster.checks.ends.has(cluster.latestEpoch.epoch));
    this.#accept({ id, disk: new SimDisk(), keyring: null });

    // A change from the turmoil may come first, and void the rotation.
    const key = recovered.newKey(id);
    while (cluster.epochs.keyOf(cluster.latestEpoch.members[id]!.publicKey) !== key) {
      const { epoch } = cluster.latestEpoch;
      recovered.rotateKey(id, key);
      this.#await(`give node-${id} a new key`, () => cluster.latestEpoch.epoch > epoch);
    }
  }

  // ---- progress -----------------------------------------------------------------------------------------------------

  /** A user cannot know on which side of the base its bundle is. The bundles below must not be ordered again. */
  #resubmitBundlesAroundBase(): void {
    const { chain } = this.#old.cluster;
    const base = this.#drafted.recovery.blocks.length;
    const last = chain.get(Math.min(chain.size, base + RESUBMITTED_BLOCKS))!; // the old history has blocks
    for (const { bundles } of this.#old.blocksUpTo(last).slice(-2 * RESUBMITTED_BLOCKS))
      for (const bundle of bundles) this.#recovered.cluster.submitToAll(bundle);
  }

  /** Fails unless the recovered history orders all that its users have submitted, and serves new users. */
  #checkOrders(when: string): void {
    const recovered = this.#recovered;
    recovered.startUsers();
    this.#await(`serve new users ${when}`, () => recovered.isEveryUserServed);
    recovered.stopUsers();
    this.#await(`order everything ${when}`, () => recovered.isEverythingOrdered);
  }

  #await(goal: string, condition: () => boolean): void {
    const recovered = this.#recovered;
    if (recovered.cluster.until(condition, ORDERS_MS_MAX)) return;
    fail('recovered-chain-orders', `the recovered history does not ${goal}; ${recovered.describeStatus()}`);
  }
}
