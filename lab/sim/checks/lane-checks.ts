// Checks that a replay changes nothing in a lane (LANE-11). T is the view timeout.
//
// A replay does harm only when hundreds of them work together, and chance will hardly assemble such an attack. So these
// checks catch its first step:
//   - A batch enters an honest member's lane, its reports, or its own frames only with a reason. The member has just
//     made the batch, or the owner has sent it directly, or f+1 members have lately reported it. If the member drops
//     the batch, it needs a new reason. So no batch that all honest members have dropped returns without its owner.
//   - Only the owner's copies take the owner's room. If there are few, the next batch of an honest owner enters.
//   - A batch that was dropped while it was settled and undecided is never due again.
//   - A member acknowledges only the flights that have arrived from their owner.
//
// The reasons come from the network: these checks see each frame that arrives, and the connection that brings it. They
// read from a core only which batches it holds, and which of those are in a lane, settled or due.

import { native } from '../../../crypto/native.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Core, Ready } from '../../../protocol/core.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import type { HeldBatch } from '../../../protocol/pbft/lanes-state.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { epochOfMessage } from '../../../protocol/verify/verify.ts';
import type { BatchName, BundleBatch, ReplicaMessage, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import { fail } from '../failure.ts';
import { memberIn, nodeOf } from '../membership.ts';
import { originOf } from '../signing-facts.ts';

/** In T: for how long a reason counts. LANE-11 allows 20 T, and the rest is for a frame's wait in the inbox. */
const REASON_TIMEOUTS = 22;
/** A lane surely has room while its owner's copies stay below all of these. */
const ROOMY = { batches: 4, bundles: 32, bytes: 64 << 10 } as const;

/** Returns the state of a PBFT core, and null for any other. */
export const pbftStateOf = (core: Core | null): PbftState | null =>
  core instanceof Pbft ? Reflect.get(core, 's') : null;

/** A replica, as these checks see it. */
interface Replica {
  readonly id: ReplicaId;
  readonly core: Core | null;
  readonly epoch: EpochDocument;
  /** Set while a fault holds back the replica's inputs, as that of a slow primary does. */
  readonly inputFilter: object | null;
}

/** The cluster, as these checks see it. */
interface Network {
  readonly byzantine: ReadonlySet<number>;
  readonly epochs: { contextOf(epoch: number): { readonly document: EpochDocument } | undefined };
}

/** A frame that has arrived since the receiver's last step. */
interface Arrival {
  readonly from: number;
  readonly message: ReplicaMessage;
  /** The node that has signed the frame. */
  readonly signer: number;
  /** If set, this core must put the batch into its lane. */
  readonly owedBy: Core | null;
}

/** The history of one batch at one member. Times are by the clock of the member's core. */
class BatchHistory {
  directAt = Number.NEGATIVE_INFINITY;
  /** True once the member has sent or received the batch's bundles. */
  hasHadBundles = false;
  readonly reportedAt = new Map<number, number>();
  /** The member's copy for which there was a reason. A batch that is dropped and stored again is another object. */
  admitted: HeldBatch | undefined;
  /** The copy that was due last, and the lanes that it belongs to. */
  due: { readonly batch: HeldBatch; readonly lanes: PbftState['lanes'] } | undefined;
}

class MemberHistory {
  arrivals: Arrival[] = [];
  readonly batches = new Map<BatchName, BatchHistory>();
  /** By node: the flights that have arrived from it. */
  readonly flights = new Map<number, Set<number>>();

  of(name: BatchName): BatchHistory {
    const history = this.batches.get(name) ?? new BatchHistory();
    this.batches.set(name, history);
    return history;
  }
}

export class LaneChecks {
  readonly #network: Network;
  readonly #members = new Map<number, MemberHistory>();
  readonly #names = new WeakMap<BundleBatch, { readonly owner: ReplicaId; readonly name: BatchName }>();
  /** The batches that honest members have made. */
  readonly #made = new Set<BatchName>();

  /** The lanes from which a fault has kept batches. Their reasons arrive later than the network shows. */
  readonly #filtered = new WeakSet<PbftState['lanes']>();

  /** Must see the cluster from its start. */
  constructor(network: Network) {
    this.#network = network;
  }

  /** Records a frame that arrives on the connection of the node `from`. A damaged frame is a reason, but no duty. */
  recordArrival(from: number, to: Replica, signed: SignedMessage<ReplicaMessage>, isIntact: boolean): void {
    const { message, sender } = signed;
    const { byzantine, epochs } = this.#network;
    const isOfLanes = message.kind === 'batch' || (message.kind === 'status' && message.report !== undefined);
    const s = pbftStateOf(to.core);
    const origin = epochs.contextOf(originOf(signed) ?? to.epoch.epoch)?.document;
    if (!isOfLanes || origin === undefined || byzantine.has(to.id)) return;

    // [EPO-22] A frame can arrive under another protocol, and wait for an epoch with lanes. A batch of the ending epoch
    // waits too.
    if (s === null && message.kind !== 'batch' && !isForLaterEpoch(message, to.epoch.epoch)) return;

    const member = this.#historyOf(to.id);
    const signer = nodeOf(origin, sender);
    const isHonestCopy = isIntact && signer === from && !byzantine.has(from) && origin.epoch === s?.epoch;
    const isOwed = isHonestCopy && message.kind === 'batch' && this.#isOwedRoom(s, member, { from, sender, message });
    member.arrivals.push({ from, message, signer, owedBy: isOwed ? to.core : null });
  }

  /** True if the batch is new, and the owner's earlier copies surely leave room for it. */
  #isOwedRoom(
    { lanes }: PbftState,
    member: MemberHistory,
    { from, sender, message }: { from: number; sender: ReplicaId; message: BundleBatch },
  ): boolean {
    const wasAdmitted = member.batches.get(this.#nameOf(sender, message))?.admitted !== undefined;
    const isQueued = member.arrivals.some((other) => other.from === from && other.message.kind === 'batch');
    if (message.bundles.length === 0 || wasAdmitted || isQueued) return false;

    const direct = lanes.all[sender]!.names.filter((name) => Number.isFinite(member.of(name).directAt));
    if (direct.length >= ROOMY.batches) return false;
    const bundles = direct.flatMap((name) => lanes.held.get(name)?.bundles ?? []);
    return (
      bundles.length < ROOMY.bundles && bundles.reduce((sum, { payload }) => sum + payload.length, 0) < ROOMY.bytes
    );
  }

  /** Checks a replica after a step. */
  checkStep(replica: Replica, ready: Ready): void {
    const s = pbftStateOf(replica.core);
    if (this.#network.byzantine.has(replica.id)) return;
    const member = this.#historyOf(replica.id);

    const epoch = s?.epoch ?? replica.epoch.epoch;
    const taken = member.arrivals;
    member.arrivals = taken.filter(({ message }) => isForLaterEpoch(message, epoch) || ready.ended !== null);
    if (s === null) return;

    if (replica.inputFilter !== null) this.#filtered.add(s.lanes);
    if (this.#filtered.has(s.lanes)) return;

    for (const arrival of taken) this.#takeArrival(replica, s, arrival, ready.ended === null);

    for (const { to, message } of ready.send) {
      if (message.kind === 'batch') this.#checkOwnBatch(replica, s, message);
      if (message.kind === 'ack' && typeof to === 'number') this.#checkAck(replica, to, message.flight);
      if (message.kind !== 'status' || message.report === undefined) continue;
      for (const name of [...message.report.held, ...message.report.passed])
        this.#demandReason(replica, s, name, 'reports');
    }

    for (const { names } of s.lanes.all)
      for (const name of names) {
        this.#demandReason(replica, s, name, 'has in a lane');
        this.#checkDueOnce(replica, s, name);
        // [EPO-15] The next epoch may drop the batch before it has had its turn.
        if (ready.ended !== null) member.of(name).due = undefined;
      }
  }

  #takeArrival(replica: Replica, s: PbftState, { from, message, signer, owedBy }: Arrival, isRunning: boolean): void {
    const member = this.#historyOf(replica.id);
    if (message.kind === 'status' && signer === from)
      for (const name of [...(message.report?.held ?? []), ...(message.report?.passed ?? [])]) {
        member.of(name).reportedAt.set(from, s.now);
        admitIfJustified(s, name, member.of(name));
      }

    const owner = memberIn(replica.epoch, signer);
    if (message.kind !== 'batch' || owner === null) return;
    if (signer === from) member.flights.set(from, (member.flights.get(from) ?? new Set<number>()).add(message.flight));
    if (message.bundles.length === 0) return;

    const name = this.#nameOf(owner, message);
    member.of(name).hasHadBundles = true;
    if (signer === from) member.of(name).directAt = s.now;
    admitIfJustified(s, name, member.of(name));

    if (owedBy !== replica.core || !isRunning) return;
    const batch = s.lanes.held.get(name);
    const hasEntered = batch !== undefined && (s.lanes.all[owner]!.names.includes(name) || isSettled(s, batch));
    if (!hasEntered) failAt(replica, `turns away the new batch ${name} of node-${from}, whose own copies leave room`);
  }

  #checkOwnBatch(replica: Replica, s: PbftState, message: BundleBatch): void {
    if (message.bundles.length === 0) return;
    const name = this.#nameOf(s.self, message);
    const history = this.#historyOf(replica.id).of(name);

    // A name has its owner's number, which another member may have had in an earlier epoch. If both pack the same
    // bundles in the same millisecond, their batches have one name. A member cannot replay what it has never had.
    const isNew = !this.#made.has(name) || !history.hasHadBundles;
    if (isNew) history.directAt = s.now;
    history.hasHadBundles = true;
    this.#made.add(name);

    this.#demandReason(replica, s, name, 'sends as its own');
  }

  #checkAck(replica: Replica, to: ReplicaId, flight: number): void {
    const peer = nodeOf(replica.epoch, to);
    if (this.#historyOf(replica.id).flights.get(peer)?.has(flight) !== true)
      failAt(replica, `acknowledges flight ${flight} of node-${peer}, which has not come from that node`);
  }

  #demandReason(replica: Replica, s: PbftState, name: BatchName, act: string): void {
    const history = this.#historyOf(replica.id).of(name);
    const batch = s.lanes.held.get(name);
    // The step may have dropped a batch after reporting it.
    if (history.admitted !== undefined && history.admitted === (batch ?? history.admitted)) return;
    if (admitIfJustified(s, name, history)) return;
    failAt(replica, `${act} the batch ${name}, which neither its owner has sent lately nor f+1 members have reported`);
  }

  #checkDueOnce(replica: Replica, s: PbftState, name: BatchName): void {
    const batch = s.lanes.held.get(name)!; // a lane names only held batches
    const history = this.#historyOf(replica.id).of(name);
    const { due } = history;
    const hasBeenDue = batch.dueAt !== null || batch.stuckAt !== null;
    if (!hasBeenDue || due?.batch === batch) return;

    const hasHadTurn = due?.lanes === s.lanes && isSettled(s, due.batch) && due.batch.openBundles.size > 0;
    if (hasHadTurn) failAt(replica, `times the batch ${name} again, which it had dropped after its turn`);
    history.due = { batch, lanes: s.lanes };
  }

  #historyOf(node: number): MemberHistory {
    const member = this.#members.get(node) ?? new MemberHistory();
    this.#members.set(node, member);
    return member;
  }

  /** Caches the name, because all receivers of a frame get the same object. */
  #nameOf(owner: ReplicaId, message: BundleBatch): BatchName {
    let known = this.#names.get(message);
    if (known?.owner !== owner) {
      known = { owner, name: nameOf(native, owner, message) };
      this.#names.set(message, known);
    }
    return known.name;
  }
}

/**
 * [EPO-22] True if a frame waits for a later epoch than this one. The inbox may open a frame only after the current
 * epoch has ended, so a frame of the epoch after the next can wait too.
 */
const isForLaterEpoch = (message: ReplicaMessage, epoch: number): boolean =>
  [epoch + 1, epoch + 2].includes(epochOfMessage(message) ?? Number.NaN);

const isSettled = (s: PbftState, { passers }: HeldBatch): boolean => passers.size >= s.quorums.quorum;

/** If there is a reason for the batch now, notes that the member's copy has one, and returns true. */
function admitIfJustified(s: PbftState, name: BatchName, history: BatchHistory): boolean {
  const since = s.now - REASON_TIMEOUTS * s.parameters.viewTimeoutMs;
  let reporters = 0;
  for (const at of history.reportedAt.values()) if (at >= since) reporters += 1;
  if (history.directAt < since && reporters <= s.quorums.f) return false;

  history.admitted = s.lanes.held.get(name) ?? history.admitted;
  return true;
}

function failAt({ id }: Replica, act: string): never {
  return fail('replay-changes-nothing', `node-${id} ${act}`);
}
