// The hosts in the trial of a recovery (recovery.ts). They are simulated replicas (world/replica.ts) with what a
// recovery adds to a node.
//
// Every host can be switched off, and then no fault's end starts it again. A host of the recovered history also has the
// recovery's proof, and passes the base as daemon/node/own-log.ts and daemon/node/observer.ts do.

import { type Bytes, equalBytes } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { asEpoch, type Epoch, type ReplicaId } from '../../../../protocol/base/types.ts';
import type { Genesis } from '../../../../protocol/chain/genesis.ts';
import type { LogRecord, RecoveredLog } from '../../../../protocol/chain/log-records.ts';
import type { Core } from '../../../../protocol/core.ts';
import { acceptedBlocksUpTo } from '../../../../protocol/engine/accepted-chain.ts';
import { epochOfLog } from '../../../../protocol/engine/begin-epoch.ts';
import { type FetchedState, Observer } from '../../../../protocol/engine/observer.ts';
import { startBlockOfEpoch } from '../../../../protocol/engine/recovery-plan.ts';
import { mustSkipTo, type RecoveryState } from '../../../../protocol/engine/recovery-state.ts';
import type { CoreRecovery } from '../../../../protocol/engine/start.ts';
import type { EpochDocument } from '../../../../protocol/epoch/document.ts';
import type { EpochChain } from '../../../../protocol/verify/epoch-chain.ts';
import type { CertifiedBlock, ReplicaMessage, SignedMessage } from '../../../../protocol/wire/replica-messages.ts';
import { memberIn } from '../../membership.ts';
import { Cluster, type ClusterOptions } from '../../world/cluster.ts';
import type { SimDisk } from '../../world/disk.ts';
import { SimReplica } from '../../world/replica.ts';

/** A signed recovery, as a node has it after `synod recover accept`. */
export interface AcceptedRecovery {
  /** Its last epoch is the one that the recovery begins. */
  readonly epochs: EpochChain;
  /** [REC-33] The checkpoint in the recovery's file. */
  readonly state: RecoveryState | null;
}

/** Returns the latest epoch that the log or the epochs file knows. */
export function latestEpochOn(disk: SimDisk, genesis: Genesis): EpochDocument {
  const own = epochOfLog(native.sha256, genesis, disk.recover());
  const { latestEpoch } = disk;
  return latestEpoch !== null && latestEpoch.epoch > own.epoch ? latestEpoch : own;
}

export class SwitchedHost extends SimReplica {
  isOff = false;
  /** Called before a process starts. It may switch the host off. */
  beforeStart: () => void = () => {};
  /** Called with each message that the core takes. */
  onMessage: (signed: SignedMessage<ReplicaMessage>) => void = () => {};

  override boot(...from: Parameters<SimReplica['boot']>): void {
    if (!this.isOff && !this.isUp) this.beforeStart();
    if (!this.isOff) super.boot(...from);
  }

  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const step = core.step.bind(core);
    core.step = (inputs, now) => {
      for (const input of inputs) if (input.type === 'message') this.onMessage(input.signed);
      return step(inputs, now);
    };
    return core;
  }
}

export class RecoveredHost extends SwitchedHost {
  override isOff = true;
  /** The member's keys that stayed on a lost host. */
  lostKeys: readonly Bytes[] = [];
  // `accept` sets these two before the host can start.
  #recovery!: AcceptedRecovery;
  #cluster!: Cluster;

  /** Stores the recovery's proof, and switches the host on. */
  accept(recovery: AcceptedRecovery, cluster: Cluster): void {
    this.#recovery = recovery;
    this.#cluster = cluster;
    this.disk.latestEpoch = recovery.epochs.last;
    this.isOff = false;
  }

  protected override memberNumberIn(document: EpochDocument): ReplicaId | null {
    const member = memberIn(document, this.id);
    const isLost = (key: Bytes) => member !== null && equalBytes(key, document.members[member]!.publicKey);
    return this.lostKeys.some(isLost) ? null : member;
  }

  /** [REC-24] A log that has all blocks up to the base decides them, and enters the next epoch. */
  protected override recoverLog(): RecoveredLog {
    const { disk, world } = this;
    const { epochs } = this.#recovery;
    const recovered = disk.recover();
    const { epoch } = epochOfLog(native.sha256, world.genesis, recovered);
    if (!this.#isBehindRecovery(epoch)) return recovered;

    // A later epoch is known, so this one has an end and a proof.
    const blocks = acceptedBlocksUpTo(native.sha256, epochs.endBlockOf(epoch)!, { log: disk, recovered });
    if (blocks === null) return recovered;
    const { certificate } = startBlockOfEpoch(epochs, epoch + 1, world.crypto)!;
    const certified = blocks.map((block) => ({ block, certificate: block === blocks.at(-1) ? certificate : null }));
    disk.write(this.applyBlocks(new Observer(world, recovered), certified));
    return disk.recover();
  }

  protected override fetchBlocks(observer: Observer): readonly CertifiedBlock[] {
    return this.#mustSkip(observer) ? [] : super.fetchBlocks(observer);
  }

  /** [EPO-30] [REC-33] A checkpoint of an ended epoch counts only if it is in the recovery's file. */
  protected override fetchState(observer: Observer, skipsTo: Epoch | null): FetchedState | null {
    const { epochs, state } = this.#recovery;
    if (this.#mustSkip(observer)) return state;
    if (skipsTo === null && !this.#isPrunedAtAPeer(observer.height + 1)) return null;

    const fetched = super.fetchState(observer, asEpoch(Math.max(skipsTo ?? 0, epochs.last.epoch)));
    const isUsable = state !== null && this.#isRecovering(observer) && state.certificate.height > observer.height;
    return fetched ?? (isUsable ? state : null);
  }

  protected override applyBlocks(observer: Observer, blocks: readonly CertifiedBlock[]): LogRecord[] {
    const { epochs } = this.#recovery;
    const records = blocks.flatMap(({ block, certificate }) => {
      const { epoch, height } = block.header;
      return observer.take(block, certificate, epochs.recoveredAt(epoch, { height, hash: block.hash }));
    });
    return [...records, ...observer.applyRecoveries(epochs)];
  }

  /** [REC-34] */
  protected override mayReturnTo(epoch: Epoch): boolean {
    return !this.#isBehindRecovery(epoch);
  }

  #isBehindRecovery(epoch: Epoch): boolean {
    return epoch < this.#recovery.epochs.last.epoch;
  }

  /** True if the log is behind the recovery, and no later epoch is known. */
  #isRecovering({ document }: Observer): boolean {
    return this.#isBehindRecovery(document.epoch) && this.disk.latestEpoch?.epoch === this.#recovery.epochs.last.epoch;
  }

  #mustSkip(observer: Observer): boolean {
    const { state } = this.#recovery;
    return state !== null && this.#isRecovering(observer) && mustSkipTo(state, observer.height);
  }

  /** [CHP-11] True if a reachable node answers that it has pruned this block. */
  #isPrunedAtAPeer(height: number): boolean {
    const { nodes, network, epochs } = this.#cluster;
    return nodes.some((node) => {
      const isReachable = node !== this && node.isUp && !network.isCut(node.id, this.id);
      const isGone = node.disk.head >= height && !node.disk.decided.has(height);
      return isReachable && isGone && !epochs.hasSkippedAsAuxiliary(node, height);
    });
  }
}

/** The hosts of one history. Each history is a cluster of its own, with its own checks. */
export class HistoryCluster<Host extends SwitchedHost = SwitchedHost> extends Cluster {
  constructor(options: ClusterOptions & { readonly Replica: new (...args: never[]) => Host }) {
    super(options);
  }

  hostOf(id: number): Host {
    return this.nodes[id] as Host; // made from the option `Replica`
  }

  /** Stops the host, and keeps it down. */
  switchOff(id: number): void {
    this.hostOf(id).isOff = true;
    this.crash(id);
  }
}
