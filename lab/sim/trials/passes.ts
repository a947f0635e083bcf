// [LANE-5] The check `passes-are-true`: while the network is timely, an honest member passes a batch first only if each
// honest peer has that batch, or gets it within T. T is the view timeout.
//
// If passes are false, blocks are ordered faster than a member can get them, and an honest primary gets the blame. But
// that takes many false passes in a row, so this check catches the first one. A member passes *first* if it does not
// just join f+1 passers.
//
// The check reads from the cores only who has passed a batch, and which batches a peer has. A peer also has a batch if
// it has decided all bundles that the passer still wants ordered.

import { native } from '../../../crypto/native.ts';
import { allBatches, nameOf } from '../../../protocol/pbft/lanes.ts';
import type { HeldBatch } from '../../../protocol/pbft/lanes-state.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import type { ReplicaMessage, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import { isExcused } from '../checks/excuses.ts';
import { pbftStateOf } from '../checks/lane-checks.ts';
import { fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import type { Cluster } from '../world/cluster.ts';
import type { SimReplica } from '../world/replica.ts';

/** A peer that is more than this many blocks behind wants no batches. */
const BEHIND_BLOCKS_MAX = 256;
/** A debt is due T after its pass, and the pass may rest on a status of the T before. */
const CAUGHT_UP_TIMEOUTS = 2;
/**
 * For this many T after an outage or a start, a pass may rest on a report or a relay that was lost or forgotten in it.
 */
const RESTART_TIMEOUTS = 10;
/** A copy may wait on its link behind a large relay, but for no more than this many T after the pass. */
const QUEUED_TIMEOUTS_MAX = 8;

/** A peer that lacked a batch when a member passed it. */
interface Debt {
  readonly passer: number;
  readonly passedAt: number;
  readonly epoch: number;
  readonly batch: HeldBatch;
  readonly digests: readonly string[];
  /** True if the peer had reported the batch, or had been sent it. */
  readonly wasServed: boolean;
}

class PassChecks {
  readonly #cluster: Cluster;
  readonly #faulty: ReadonlySet<number>;
  readonly #passed = new WeakSet<HeldBatch>();
  /** By node. */
  readonly #debts: Set<Debt>[];
  /** By node: the batches that honest members have sent to it, and that have not arrived. */
  readonly #copiesInTransit: Set<SignedMessage<ReplicaMessage>>[];
  readonly #starts: { crashes: number; at: number }[];
  /** The height and the epoch at the node's last step, and when it was last far behind. */
  readonly #lags: { height: number; epoch: number; farBehindAt: number }[];
  isOver = false;

  constructor(cluster: Cluster, faulty: ReadonlySet<number>, outageEnd: number) {
    this.#cluster = cluster;
    this.#faulty = faulty;
    this.#debts = cluster.nodes.map(() => new Set());
    this.#starts = cluster.nodes.map(({ crashes }) => ({ crashes, at: outageEnd }));
    this.#lags = cluster.nodes.map(({ id, epoch: { epoch } }) => ({
      height: cluster.height(id),
      epoch,
      farBehindAt: -Infinity,
    }));
    this.#copiesInTransit = cluster.nodes.map(() => new Set());
    cluster.network.taps.push({
      sent: (from, to, signed) => {
        if (signed.message.kind === 'batch' && !faulty.has(from)) this.#copiesInTransit[to]!.add(signed);
      },
      arrived: (_from, to, signed) => this.#copiesInTransit[to]!.delete(signed),
    });
  }

  checkStep(replica: SimReplica): void {
    const { id, crashes } = replica;
    if (crashes !== this.#starts[id]!.crashes) this.#starts[id] = { crashes, at: this.#cluster.now };
    const s = pbftStateOf(replica.core);
    if (s === null || this.isOver || this.#faulty.has(id)) return;

    this.#recordLag(replica);
    const debts = this.#debts[id]!;
    for (const debt of debts) if (this.#has(replica, debt)) debts.delete(debt);

    for (const batch of allBatches(s)) {
      if (batch.owner === s.self || !batch.passers.has(s.self) || this.#passed.has(batch)) continue;
      this.#passed.add(batch);
      if (batch.passers.size - 1 <= s.quorums.f) this.#recordFirstPass(replica, s, batch);
    }
  }

  /** Judges the position before this step, because a checkpoint or a time as an observer ends a lag at once. */
  #recordLag({ id, epoch: { epoch, parameters } }: SimReplica): void {
    const cluster = this.#cluster;
    const lag = this.#lags[id]!;
    // [EPO-22] A member keeps only the first messages of the next epoch.
    const blocksMax = lag.epoch < cluster.latestEpoch.epoch ? parameters.window : BEHIND_BLOCKS_MAX;
    if (lag.height + blocksMax < cluster.chain.size) lag.farBehindAt = cluster.now;
    lag.height = cluster.height(id);
    lag.epoch = epoch;
  }

  #recordFirstPass(passer: SimReplica, s: PbftState, batch: HeldBatch): void {
    const digests = [...batch.openBundles.keys()];
    for (const member of s.peers.keys()) {
      const peer = this.#cluster.nodes[nodeOf(passer.epoch, member)]!;
      const wasServed = batch.reportedAt.has(member) || batch.relayedAt.has(member);
      const debt = { passer: passer.id, passedAt: this.#cluster.now, epoch: s.epoch, batch, digests, wasServed };
      if (this.#faulty.has(peer.id) || this.#has(peer, debt)) continue;

      this.#debts[peer.id]!.add(debt);
      this.#cluster.after(s.parameters.viewTimeoutMs, () => this.#demand(peer, debt));
    }
  }

  #has({ id, core }: SimReplica, { batch, digests }: Debt): boolean {
    const isDecided = (digest: string) => (this.#cluster.positionOf(digest) ?? Infinity) <= this.#cluster.height(id);
    return pbftStateOf(core)?.lanes.held.has(batch.name) === true || digests.every(isDecided);
  }

  #demand(peer: SimReplica, debt: Debt): void {
    const cluster = this.#cluster;
    const { passer, epoch, batch, wasServed } = debt;
    const isOwed = this.#debts[peer.id]!.delete(debt) && !this.#has(peer, debt);
    if (!isOwed || this.isOver || this.#faulty.has(peer.id) || this.#faulty.has(passer)) return;

    const isCutOff = [peer.id, passer].some((id) => this.#wasAway(id)) || cluster.network.isDraining([peer.id, passer]);
    if (isExcused('restarted-peer', isCutOff)) return;
    const T = peer.epoch.parameters.viewTimeoutMs;
    const wasFarBehind = cluster.now - this.#lags[peer.id]!.farBehindAt < CAUGHT_UP_TIMEOUTS * T;
    if (isExcused('far-behind-peer', wasFarBehind || peer.epoch.epoch < epoch)) return;
    if (isExcused('ended-epoch', peer.epoch.epoch > epoch)) return; // EPO-15
    if (isExcused('pushed-out', wasServed && this.#faulty.size >= 2)) return;

    const mayWait = cluster.now < debt.passedAt + QUEUED_TIMEOUTS_MAX * T;
    if (isExcused('queued-copy', mayWait && this.#isInTransit(peer.id, batch))) {
      this.#debts[peer.id]!.add(debt);
      return cluster.after(T, () => this.#demand(peer, debt));
    }

    fail('passes-are-true', `node-${passer} has passed the batch ${batch.name}, which node-${peer.id} lacks T later`);
  }

  #isInTransit(to: number, { name }: HeldBatch): boolean {
    return [...this.#copiesInTransit[to]!].some(
      ({ sender, message }) => message.kind === 'batch' && nameOf(native, sender, message) === name,
    );
  }

  /** True if the node is no running member, or has lately been down. */
  #wasAway(id: number): boolean {
    const { core, epoch } = this.#cluster.nodes[id]!;
    return (
      core === null || this.#cluster.now - this.#starts[id]!.at < RESTART_TIMEOUTS * epoch.parameters.viewTimeoutMs
    );
  }
}

/**
 * From now on, fails the run if a pass is false. Returns a function that ends the check.
 * @param faulty may change while the run goes on
 * @param outageEnd the time at which the last outage has ended; by default there was none
 */
export function watchPasses(cluster: Cluster, faulty: ReadonlySet<number>, outageEnd = -Infinity): () => void {
  const checks = new PassChecks(cluster, faulty, outageEnd);
  cluster.stepTaps.push((replica) => checks.checkStep(replica));
  return () => {
    checks.isOver = true;
  };
}
