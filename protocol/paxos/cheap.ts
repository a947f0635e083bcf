// Cheap Paxos: Lamport and Massa (2004). It extends Multi-Paxos (multi.ts), and mainly changes the quorums.
//
// Tolerating f crashes takes 2f+1 acceptors, but while nothing fails, f+1 are enough. So f+1 *mains* do all the work,
// and keep the log. The f *auxiliaries* can be small machines: they help only after a main fails, and then forget their
// values.
//
// The leader orders new values with a *working set* of healthy mains. All members of the set must accept each value,
// and no auxiliary is asked. Each ballot goes through these stages:
//   1. Phase 1. The leader needs promises from a majority, and from one member of the latest working set that they
//      report.
//   2. The leader completes the open slots with any majority, auxiliaries included.
//   3. The leader announces a new working set. The set's *cutoff* is the leader's decided height. Each member records
//      the set when it has decided up to the cutoff. Then the others record it, and the auxiliaries forget their
//      values.
//   4. When all its members and a majority have recorded the set, it is *in force*, and new values are proposed.
//
// If a member fails, or a main returns, the leader starts a new ballot.
//
// A working set may be smaller than a majority, and this is still safe. A majority has recorded the set before it
// chooses anything, so the promises to any later leader report that set or a newer one. The later leader then needs the
// promise of a member, and every member holds all that the set has chosen. The price: if the set has shrunk to one main
// and that main fails, the chain waits for it.
//
// An auxiliary decides no block, so it changes its epoch in another way than a main (daemon/loop/auxiliary.ts).
//
// In the paper a command in the log changes the working set. Here the replicas record the set instead, because a block
// has no room for such a command.
//
// Example: node-0 and node-1 are mains, and node-2 is the auxiliary. node-1 crashes while slot 7 is open. node-0 starts
// a new ballot, and completes slot 7 with node-2. Both record a working set of node-0 alone, with the cutoff 7. node-2
// forgets slot 7, and node-0 goes on alone.

import { mainMemberIds } from '../base/modes.ts';
import { asHeight, type Hash, type Height, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { Audience, Input, MainsPosition, Ready } from '../core.ts';
import { describeWait, nextHeightOf, type ProtocolState } from '../crash/explain.ts';
import { inFlightAllowanceMs } from '../crash/flow-control.ts';
import { isPeerHealthy } from '../crash/leadership-transfer.ts';
import type { ReadContext } from '../crash/reads.ts';
import { recordOwnStepDown } from '../crash/step-down.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Explanation, Wait } from '../explanation.ts';
import { PROMISED_SLOTS_MAX } from '../wire/limits.ts';
import type { Configure, ReplicaMessage, ReplicaPledge, Verified, WorkingSet } from '../wire/replica-messages.ts';
import { describeAcceptanceWait } from './explain.ts';
import type { Acceptance } from './learner.ts';
import { MultiPaxos } from './multi.ts';
import type { Promises } from './proposer.ts';

/** The kinds of message that auxiliaries receive too. */
const FOR_ALL: ReadonlySet<string> = new Set([
  'status',
  'paxos-prepare',
  'promise',
  'configure',
  'configured',
  'reject',
  // [CHP-2] An auxiliary may be the only one that holds a value which a new leader must propose.
  'fetch-block',
  'value-missing',
  // [CFT-S-2] A main that suspects the leader sends its late bundle to all.
  'batch',
]);
/** A dropped main is used again after a pause: T, doubled with each drop, at most this many times. */
const DOUBLINGS_MAX = 4;

/**
 * [GEN-3] The working set that a leader has asked the others to note.
 * It counts in its ballot only: see `#requestedSet`.
 */
interface RequestedWorkingSet extends WorkingSet {
  readonly confirmedBy: Set<ReplicaId>;
  /** The leader proposes new values only if this is true. */
  inForce: boolean;
}

export class CheapPaxos extends MultiPaxos {
  readonly #mains: readonly ReplicaId[];
  readonly #isAuxiliary: boolean;
  #lastRequestedSet: RequestedWorkingSet | null = null;
  /** When the working set was last requested. */
  #requestedAt: Millis;
  /** Since when proposals have been pending. */
  #openSince: Millis;
  /**
   * The latest working set in the promises, if none of its members has promised (CHP-2). Cleared when a leader appears.
   */
  #unreachableSet: { readonly members: readonly ReplicaId[]; readonly since: Millis } | null = null;
  #suspendedMains = new Map<ReplicaId, { readonly until: Millis; readonly times: number }>();

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    this.#mains = mainMemberIds(this.s.chainState.document);
    this.#isAuxiliary = !this.#mains.includes(options.self);
    this.#requestedAt = now;
    this.#openSince = now;
  }

  // ---- an auxiliary -------------------------------------------------------------------------------------------------

  /** [CHP-1] True for a main that is not excluded at the moment. An auxiliary has no log, so it never leads. */
  protected override mayLead(replica: ReplicaId): boolean {
    return this.#mains.includes(replica) && this.s.now >= (this.#suspendedMains.get(replica)?.until ?? 0);
  }

  protected override get keepsLog(): boolean {
    return !this.#isAuxiliary;
  }

  /**
   * [CHP-6] An auxiliary's head does not advance,
   * so it takes a bounded number of slots above its head and the working set's cutoff.
   */
  protected override isSlotInRange(slot: Height): boolean {
    if (!this.#isAuxiliary) return super.isSlotInRange(slot);
    const { working } = this.acceptor;
    return (
      slot > Math.max(working?.cutoff ?? 0, this.s.chainState.height) &&
      this.acceptor.openSlotCount < PROMISED_SLOTS_MAX
    );
  }

  /** An auxiliary decides nothing, so it has no read points. */
  protected override get readContext(): ReadContext | null {
    return this.#isAuxiliary ? null : super.readContext;
  }

  protected override countAcceptance(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    if (!this.#isAuxiliary) super.countAcceptance(slot, ballot, hash, from);
  }

  /** [CHP-9] At an auxiliary: where the live mains are, by their statuses. Null at a main. */
  get mainsPosition(): MainsPosition | null {
    if (!this.#isAuxiliary) return null;

    const { peers, now, parameters, epoch } = this.s;
    let isAnyHere = false;
    let isAnyAhead = false;
    for (const [replica, { connected, heardAt, status }] of peers) {
      if (!connected || heardAt === null || now - heardAt > parameters.viewTimeoutMs) continue;
      if (status === null || status.epoch <= epoch) isAnyHere ||= this.#mains.includes(replica);
      // Another auxiliary names no height, and has no checkpoint to give (CHP-11).
      else isAnyAhead ||= status.height > 0;
    }

    if (isAnyAhead) return isAnyHere ? 'split' : 'ahead';
    return isAnyHere ? 'here' : 'silent';
  }

  // ---- quorums ------------------------------------------------------------------------------------------------------

  /**
   * [CHP-2] Requires a majority that includes a member of the latest reported working set.
   * That member holds all that the set chose.
   */
  protected override isPromiseQuorum(promises: Promises): boolean {
    if (!super.isPromiseQuorum(promises)) return false;

    let latest: WorkingSet | null = null;
    for (const { working } of promises.values())
      if (working !== null && (latest === null || working.ballot > latest.ballot)) latest = working;

    if (latest === null || latest.members.some((member) => promises.has(member))) return true;
    if (!this.isLeader)
      this.#unreachableSet = { members: latest.members, since: this.#unreachableSet?.since ?? this.s.now };
    return false;
  }

  protected override onLeaderMessage(ballot: View): void {
    super.onLeaderMessage(ballot);
    this.#unreachableSet = null;
  }

  /** [CHP-8] Requires a majority, or the whole working set in force: a new leader needs one of its members (CHP-2). */
  protected override isReadQuorum(backers: ReadonlySet<ReplicaId>): boolean {
    if (super.isReadQuorum(backers)) return true;
    return this.#inForce && (this.#requestedSet?.members.every((member) => backers.has(member)) ?? false);
  }

  /** [CHP-4] Requires a majority, or the ballot's whole working set if the slot is above its cutoff. */
  protected override isAcceptQuorum(voters: readonly ReplicaId[], slot: Height, cast: Acceptance): boolean {
    if (super.isAcceptQuorum(voters, slot, cast)) return true;
    const { working } = this.acceptor;
    if (working === null || working.ballot !== cast.ballot || slot <= working.cutoff) return false;
    return working.members.every((member) => voters.includes(member));
  }

  // ---- the working set ----------------------------------------------------------------------------------------------

  /** The working set requested in the current ballot, or null. */
  get #requestedSet(): RequestedWorkingSet | null {
    return this.#lastRequestedSet?.ballot === this.proposer.ballot ? this.#lastRequestedSet : null;
  }

  get #inForce(): boolean {
    return this.#requestedSet?.inForce ?? false;
  }

  protected override startElection(reason: string): void {
    this.#requestedAt = this.s.now;
    super.startElection(reason);
  }

  /**
   * [CHP-3] Once all open slots are decided, requests a working set of the healthy mains. Its members are asked first.
   */
  #maybeRequestWorkingSet(): void {
    const { s } = this;
    if (!this.canProposeNewValues || this.proposer.proposals.size > 0) return;

    const members = this.#mains.filter((main) => main === s.self || this.#isUsableMain(main));
    const { ballot } = this.proposer;
    this.#lastRequestedSet = { ballot, cutoff: s.chainState.height, members, confirmedBy: new Set(), inForce: false };
    this.#requestedAt = s.now;
    this.acceptor.recordWorkingSet(s, this.#lastRequestedSet, s.self);
    this.#sendConfigure();
  }

  #sendConfigure(): void {
    const { s } = this;
    if (this.#requestedSet === null || this.#inForce) return;
    const { ballot, cutoff, members, confirmedBy } = this.#requestedSet;
    const membersNoted = members.every((member) => confirmedBy.has(member));

    // An auxiliary forgets its values when it records the set, so ask it only after all members have confirmed.
    const missing = s.members.map(({ id }) => id).filter((id) => id !== s.self && !confirmedBy.has(id));
    const to = missing.filter((id) => membersNoted || members.includes(id));
    for (const id of to) s.out.sendTo(id, { kind: 'configure', epoch: s.epoch, ballot, cutoff, members });
  }

  /** [CHP-3] Counts a confirmation of the working set. The set is in force with all its members and a majority. */
  #onConfigured(ballot: View, from: ReplicaId): void {
    const asked = this.#requestedSet;
    if (asked?.ballot !== ballot || asked.confirmedBy.has(from)) return;

    const haveAllConfirmed = () => asked.members.every((member) => asked.confirmedBy.has(member));
    const before = haveAllConfirmed();
    asked.confirmedBy.add(from);
    if (!haveAllConfirmed()) return;
    if (!before) this.#sendConfigure();

    if (asked.inForce || asked.confirmedBy.size < this.s.quorums.quorum) return;
    asked.inForce = true;
    this.#openSince = this.s.now;
    this.s.mayPropose = true;
  }

  /** [CHP-3] Records the leader's working set. An auxiliary then forgets its values up to the cutoff. */
  #onConfigure(message: Configure, sender: ReplicaId): void {
    const { s, acceptor } = this;
    this.onBallotSeen(message.ballot);
    // A member records the set only when it has decided up to the cutoff. Until then the leader retransmits.
    if (message.members.includes(s.self) && s.chainState.height < message.cutoff) return;
    if (!acceptor.recordWorkingSet(s, message, sender)) return this.sendReject(sender);

    this.onLeaderMessage(message.ballot);
    this.learner.recount(this.isChosen);

    if (!this.#isAuxiliary) return;
    acceptor.deleteAcceptedUpTo(s, message.cutoff);
    for (const [key, { block }] of s.known) if (block.header.height <= message.cutoff) s.known.delete(key);
  }

  #isUsableMain(main: ReplicaId): boolean {
    return isPeerHealthy(this.s, main) && this.mayLead(main);
  }

  #isDisconnected(main: ReplicaId): boolean {
    return main !== this.s.self && !this.peerState(main).connected;
  }

  #suspendMain(main: ReplicaId): void {
    const times = (this.#suspendedMains.get(main)?.times ?? 0) + 1;
    const pause = this.s.parameters.viewTimeoutMs * 2 ** Math.min(times, DOUBLINGS_MAX);
    this.#suspendedMains.set(main, { until: plus.millis(this.s.now, pause), times });
  }

  /** [CHP-5] Starts a new ballot if a member is missing or a main is back. */
  #maintainWorkingSet(): void {
    const { s } = this;
    const { viewTimeoutMs: timeout } = s.parameters;
    if (this.#requestedSet === null) return this.#maybeRequestWorkingSet();

    const { members, confirmedBy } = this.#requestedSet;
    if (this.proposer.proposals.size === 0) this.#openSince = s.now;
    const isLate = s.now - Math.max(this.#openSince, s.decidedAt) > timeout + inFlightAllowanceMs(s);
    const isSilent = (main: ReplicaId) => {
      const { heardAt } = this.peerState(main);
      return this.#isDisconnected(main) || heardAt === null || s.now - heardAt > timeout;
    };
    const isUnanswered = s.now - this.#requestedAt > timeout + inFlightAllowanceMs(s);
    // An acceptance from an earlier ballot does not count for this working set.
    const nextSlotAcceptors = () =>
      this.learner.votesAt(nextHeightOf(s)).flatMap(([by, { ballot }]) => (ballot === this.proposer.ballot ? by : []));

    const missing = !this.#inForce
      ? members.filter((member) => !confirmedBy.has(member) && (isUnanswered || this.#isDisconnected(member)))
      : members.filter(
          (member) => member !== s.self && (isSilent(member) || (isLate && !nextSlotAcceptors().includes(member))),
        );

    // A leader cannot leave itself out of the working set, so it steps down instead.
    const isSelfLate = missing.includes(s.self) || (isLate && this.#inForce && !nextSlotAcceptors().includes(s.self));
    if (isSelfLate) recordOwnStepDown(s, 'own-write-late');
    if (isSelfLate) return this.abandonBallot();

    for (const member of missing) this.#suspendMain(member);
    if (missing.length > 0) return this.startElection('a main of the working set is missing');

    const isMainBack = this.#inForce && this.#mains.some((main) => !members.includes(main) && this.#isUsableMain(main));
    if (isMainBack) this.startElection('a main is back');
  }

  // ---- other overrides of Multi-Paxos -------------------------------------------------------------------------------

  protected override isConsensusMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean {
    switch (message.kind) {
      case 'configure':
        return this.ownerOf(message.ballot) === sender;
      case 'configured':
        return this.#requestedSet?.ballot === message.ballot;
      case 'accepted':
        return !this.#isAuxiliary && super.isConsensusMessageUseful(message, sender);
      default:
        return super.isConsensusMessageUseful(message, sender);
    }
  }

  protected override onConsensusMessage(signed: Verified<ReplicaMessage>): void {
    const { message, sender } = signed;
    if (message.kind === 'configure') return this.#onConfigure(message, sender);
    if (message.kind === 'configured') return this.#onConfigured(message.ballot, sender);
    super.onConsensusMessage(signed);
  }

  protected override onOwnPledge(signed: Verified<ReplicaPledge>): void {
    if (signed.message.kind === 'configured') return this.#onConfigured(signed.message.ballot, signed.sender);
    super.onOwnPledge(signed);
  }

  protected override checkTimers(): void {
    super.checkTimers();
    if (this.isLeader) this.#maintainWorkingSet();
  }

  protected override propose(): void {
    if (this.isLeader && this.#inForce) super.propose();
  }

  protected override extendTimers(lateMs: number): void {
    super.extendTimers(lateMs);
    this.#requestedAt = this.shiftByStall(this.#requestedAt, lateMs);
    this.#openSince = this.shiftByStall(this.#openSince, lateMs);
    if (this.#unreachableSet !== null)
      this.#unreachableSet = { ...this.#unreachableSet, since: this.shiftByStall(this.#unreachableSet.since, lateMs) };
  }

  protected override get hasPendingWork(): boolean {
    return super.hasPendingWork || (this.isLeader && !this.#inForce);
  }

  protected override retransmit(to: ReplicaId | 'all'): void {
    super.retransmit(to);
    if (this.isLeader) this.#sendConfigure();
  }

  protected override explainState(): ProtocolState {
    const { working } = this.acceptor;
    const workingSet = working && { ballot: working.ballot, members: working.members };
    return { ...super.explainState(), ...(this.#isAuxiliary && { roles: ['acceptor'] }), workingSet };
  }

  protected override explainWaits(): Wait[] {
    const waits = super.explainWaits();
    if (!this.active && this.#unreachableSet !== null) {
      const { members: missing, since } = this.#unreachableSet;
      waits.push(
        describeWait(this.s, this.ballot, { what: 'working-set', height: nextHeightOf(this.s), missing, since }),
      );
    }

    if (!this.isLeader || this.#requestedSet === null || this.#inForce) return waits;
    const { members, confirmedBy } = this.#requestedSet;
    const have = [...confirmedBy].sort((a, b) => a - b);
    const short = members.filter((member) => !confirmedBy.has(member));
    const asked = { what: 'noted', height: nextHeightOf(this.s), have, since: this.#requestedAt } as const;
    // The other replicas record the set after its members.
    return [...waits, describeWait(this.s, this.ballot, short.length > 0 ? { ...asked, missing: short } : asked)];
  }

  /** While a working set is in force all of it must accept, and nobody else is asked. */
  protected override explainAcceptanceWait(slot: Height, since: Millis): Wait {
    if (this.#requestedSet === null || !this.#inForce) return super.explainAcceptanceWait(slot, since);
    const { members: among } = this.#requestedSet;
    return describeAcceptanceWait(this.s, this.ballot, this.acceptancesAt(slot), {
      slot,
      need: among.length,
      among,
      since,
    });
  }

  override explain(): Explanation {
    const explained = super.explain();
    if (!this.#isAuxiliary) return explained;
    return { ...explained, phase: explained.phase === 'ordering' ? 'idle' : explained.phase, highestSeen: asHeight(0) };
  }

  /** Runs a step, and removes the auxiliaries from the recipients of the messages that they do not need. */
  override step(inputs: readonly Input[], now: Millis): Ready {
    const ready = super.step(inputs, now);
    const { pledges, send, resend } = ready;
    return {
      ...ready,
      pledges: pledges.map((each) =>
        each.broadcast ? { ...each, to: this.#filterRecipients(each.pledge, each.to ?? 'all') } : each,
      ),
      send: send
        .map((each) => ({ ...each, to: this.#filterRecipients(each.message, each.to) }))
        .filter(({ to }) => hasRecipients(to)),
      resend: resend
        .map((each) => ({ ...each, to: this.#filterRecipients(each.signed.message, each.to) }))
        .filter(({ to }) => hasRecipients(to)),
    };
  }

  /**
   * [CHP-1] While a working set is in force, auxiliaries receive only FOR_ALL.
   * A proposal is judged by the set of its own ballot (GEN-3).
   */
  #filterRecipients(message: ReplicaMessage, to: Audience): Audience {
    const last = this.#lastRequestedSet;
    const isInForce = (ballot: View) => last?.ballot === ballot && last.inForce;
    const isProposal = message.kind === 'accept' || message.kind === 'accept-again';
    if (FOR_ALL.has(message.kind) || (isProposal && !isInForce(message.ballot))) return to;

    const mains = this.#mains.filter((main) => main !== this.s.self);
    if (to === 'all') return mains;
    return (typeof to === 'number' ? [to] : to).filter((one) => mains.includes(one));
  }

  override dump() {
    return {
      ...super.dump(),
      lastRequestedSet: this.#lastRequestedSet,
      requestedAt: this.#requestedAt,
      openSince: this.#openSince,
      unreachableSet: this.#unreachableSet,
      suspendedMains: this.#suspendedMains,
    };
  }

  override load(fields: ReturnType<CheapPaxos['dump']>): void {
    super.load(fields);
    this.#lastRequestedSet = fields.lastRequestedSet;
    this.#requestedAt = fields.requestedAt;
    this.#openSince = fields.openSince;
    this.#unreachableSet = fields.unreachableSet;
    this.#suspendedMains = fields.suspendedMains;
  }
}

const hasRecipients = (to: Audience): boolean => to === 'all' || typeof to === 'number' || to.length > 0;
