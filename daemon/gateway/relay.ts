// Passes the bundles that an observer takes on to the members, unchanged. The client
// API, the HTTP API and the application all submit through `ReplicaPort.submit`, so this one relay serves all three.
//
// The problem: a refusal tells a user that a retry is safe. But a faulty member can refuse a bundle, keep its bytes,
// and have it ordered later. So the relay believes no member's refusal. It admits bundles into a mempool of its
// own, against the observer's verified chain state, and only that state ends a bundle for certain. Receipts come from
// the blocks that the observer follows (receipt-tracker.ts).
//
// The nodes that get the bundles are the *carriers*: the members while a quorum of them answers, and otherwise the
// configured sources that reach such a quorum themselves. Under PBFT each member sends its bundles to all peers, so a
// second copy doubles the cost on the uplinks. A bundle is therefore in one of two states:
//   assigned  One carrier has got it, which balancer.ts chooses. The open bundles of a session share their carrier.
//   hedged    It goes to f+1 carriers, of which one is honest. A carrier that refuses it or stays silent is replaced.
// An assigned bundle is hedged if it is late or refused, or if its connection ends. A bundle is hedged from the start
// if its user waits for `accepted`, or if the load is so light that copies do no harm. The user gets `pooled` only
// when f+1 members, or one source, say so. An honest member reports a bundle that it drops (REQ-3).
//
// A send window keeps about a second of bundles at the members. The rest waits in this node's fair queues, where it
// cannot become late. A bundle leaves the window when it is decided, or when f+1 members have pooled or refused it.
//
// Invariants:
//   - The bytes never change, so the members order all copies at most once, and in the sequence of their session.
//   - A carrier gets a second copy on one connection only after it has refused the first, or in a new epoch.
//   - A carrier gets the open bundles of a session in their order.
//   - The mempool bounds the memory, and the relay gives a bundle up after a minute. It then answers `busy`, which
//     promises nothing.
//   - A source counts only if it reaches the members directly. So observers cannot keep each other ready in a circle.
//
// A proxy for HTTP requests would need tokens at the members, and would believe one member's answer. A bundle passes at
// most two observers.
//
// Example with four members: one says `pooled`, and drops its bundles. After a second each of them also goes to another
// member, which has it ordered. New bundles are then divided among the three other members.

import type { Client } from '../../client/client.ts';
import { Backoff } from '../../client/net/backoff.ts';
import type { ReplicaConnection } from '../../client/net/replica-connection.ts';
import { ByteWindow } from '../../client/submit/flow.ts';
import { isGrantRefusal } from '../../client/submit/session-rules.ts';
import { toHex } from '../../crypto/bytes.ts';
import { isByzantine, mainMemberIds, quorumsOf } from '../../protocol/base/modes.ts';
import type { Hash, Millis } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { ChainState } from '../../protocol/engine/chain-state.ts';
import { type SessionKey, sessionKey } from '../../protocol/engine/client-sessions.ts';
import { isSelfAuthorised } from '../../protocol/engine/grants.ts';
import { Mempool } from '../../protocol/engine/mempool.ts';
import { WORTHWHILE_BYTES } from '../../protocol/engine/send-queue.ts';
import type { UplinkLoad } from '../../protocol/explanation.ts';
import type { BundleAdmission } from '../../protocol/wire/client-messages.ts';
import { encodeFrame } from '../../protocol/wire/codec.ts';
import type { AdmissionResult, MemberReachability, Meter, OwnBundle } from '../ports.ts';
import { type Assignment, Balancer, broadcastMs } from './balancer.ts';
import { BACKLOG_SECONDS } from './uplink-queue.ts';

/** A tick looks at every bundle of the mempool. */
const TICK_MS = 100;
/** The pause before a hedged bundle goes to further carriers. */
const RETRY_BACKOFF = { firstMs: 100, maxMs: 3_200 };
/** After this time without an answer, a carrier of a hedged bundle is replaced. The longest round trip is shorter. */
const SILENCE_MS = 500;
/** By default, a bundle of the HTTP API has expired after this time. The SDK retransmits its own. */
const KEEP_MS = 60_000;
/** A carrier with more unsent bytes gets no further bundles. */
const UNSENT_BYTES_MAX = 8 << 20;
/** A load is light if it takes at most this part of the least uplink, after a burst of this length. */
const LIGHT_LOAD = { uplinkPart: 1 / 16, burstMs: 1_000 };
/** The size of this node's own bundles while senders queue, unless the members' uplinks are full. */
const BUNDLE_BYTES = 64 << 10;

type Answer = Pick<BundleAdmission, 'code' | 'height'>;

interface RelayedBundle {
  readonly bundle: SignedBundle;
  readonly since: number;
  /** The open bundles of the same session, by sequence number. */
  readonly session: Map<number, RelayedBundle>;
  /** By the serial of a connection on which the bundle was sent: the last answer, or null. */
  readonly answers: Map<number, Answer | null>;
  /** The bytes in the send window before this bundle. */
  readonly bytesAhead: number;
  readonly backoff: Backoff;
  /** Null if the bundle was hedged from the start. */
  assignment: Assignment | null;
  isHedged: boolean;
  /** The assigned carrier, if it has refused or lost the bundle. */
  failedCarrier: ReplicaConnection | null;
  /** When the last carrier got its first copy. */
  sentAt: number;
  retryAt: number;
}

export interface RelayParts {
  /** The observer's state after its last block. An epoch or a checkpoint replaces the object. */
  readonly chainState: () => ChainState;
  readonly onAdmission: (digest: Hash, code: AdmissionResult) => void;
  readonly meter: Meter;
  readonly now: () => Millis;
}

const isPooledAnswer = ({ code }: Answer): boolean => code === 'pooled' || code === 'known';
const isRefusal = (answer: Answer): boolean => !isPooledAnswer(answer) && answer.code !== 'queued';
const predecessorOf = ({ session, bundle }: RelayedBundle): RelayedBundle | undefined =>
  session.get(bundle.sequence - 1);
const hasSendBufferRoom = ({ unsentBytes }: ReplicaConnection): boolean => unsentBytes <= UNSENT_BYTES_MAX;

export class Relay {
  readonly mempool = new Mempool();
  readonly #parts: RelayParts;
  /** The bundles of the mempool, by digest in hex, oldest first. */
  readonly #relayed = new Map<string, RelayedBundle>();
  readonly #sessions = new Map<SessionKey, RelayedBundle['session']>();
  readonly #balancer: Balancer;
  readonly #window = new ByteWindow();
  readonly #inWindow = new Set<RelayedBundle>();
  readonly #timer = setInterval(() => this.#expireAndRetryBundles(), TICK_MS).unref();
  #client: Client | null = null;
  #bytesInWindow = 0;
  /** When the rate of a light load will have paid for the bundles so far (a leaky bucket). */
  #loadPaidAt = 0;
  #diskLowUntil = 0;

  constructor(parts: RelayParts) {
    this.#parts = parts;
    this.#balancer = new Balancer({
      carriers: () => this.#currentCarriers(),
      document: () => this.#document,
      now: parts.now,
    });
  }

  /** Sends through this client's connections from now on. A closed client has none that are open. */
  attachClient(client: Client): void {
    this.#client = client;
    client.onAdmission((connection, answer) => this.#onCarrierAnswer(connection, answer));
    // An answer may be lost at the end of an epoch.
    client.on('epoch', () => {
      for (const { answers } of this.#relayed.values()) answers.clear();
    });
  }

  /** [RLY-2] Returns the nodes that get bundles now, by name. Empty if the observer is cut off. */
  #currentCarriers(): ReplicaConnection[] {
    const { have, need } = this.countReachableMembers();
    return this.#usableConnections()
      .filter(({ member }) => (member !== null) === have >= need)
      .sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  #usableConnections(): ReplicaConnection[] {
    return this.#client?.nodes.filter(({ open, claim }) => open && claim?.quarantined === false) ?? [];
  }

  countReachableMembers(): MemberReachability {
    const document = this.#client?.epochs.last ?? this.#parts.chainState().document;
    const { n, quorum, oneHonest } = quorumsOf(document);
    const of = mainMemberIds(document).length;
    const usable = this.#usableConnections();
    const have = usable.filter(({ member }) => member !== null).length;

    // Clients do not dial the auxiliaries of Cheap Paxos, so those count as present.
    const need = Math.max(oneHonest, quorum - (n - of));
    return { have, need, of, isCutOff: have < need && usable.length === have };
  }

  /**
   * [BLK-11] Returns the median of the times in a quorum's signed heads, which lies between those of honest members.
   * Without a quorum, returns the median of the sources' times. Null if no source knows the time either.
   */
  medianSignedTime(): number | null {
    const nodes = this.#client?.nodes.filter(({ claimedTime }) => claimedTime !== null) ?? [];
    const members = nodes.filter(({ member }) => member !== null);
    const counted =
      members.length >= this.countReachableMembers().need ? members : nodes.filter(({ member }) => member === null);
    const times = counted.flatMap(({ claimedTime }) => claimedTime ?? []).sort((a, b) => a - b);
    return times[(times.length - 1) >> 1] ?? null;
  }

  /** [RLY-1] Admits the bundle and sends it, or reports why the observer's own state refuses it. */
  submit(bundle: SignedBundle, own?: OwnBundle): void {
    const { digest, payload } = bundle;
    const code = this.mempool.admit(bundle, this.#mempoolContext());
    const known = this.#relayed.get(toHex(digest));
    if (known !== undefined) return this.#maybeReportPooled(known);
    if (code !== 'pooled') return this.#parts.onAdmission(digest, code);

    // In crash-fault mode every bundle must reach the leader, and one carrier is a whole hedge [RLY-5].
    const relayed = this.#trackBundle(bundle);
    const prefersPrimary =
      this.#recordAndClassifyLoad(payload.length) === 'light' || !isByzantine(this.#document.protocol);
    const ranked = this.#balancer.rankCarriersFor(bundle.session).filter(hasSendBufferRoom);
    if (prefersPrimary) return this.#sendHedged(relayed, this.#withPrimaryFirst(ranked));

    // A change may remove the very member that would get it.
    const needsHedge = own?.awaitsAcceptance || isSelfAuthorised(bundle) || this.#isBlockedByPredecessor(relayed);
    const carrier = own ? this.#balancer.leastLoaded(ranked) : this.#carrierOfSession(relayed, ranked);
    if (needsHedge || carrier === undefined) return this.#sendHedged(relayed, ranked);

    relayed.assignment = this.#balancer.assign(carrier, payload.length);
    this.#sendInOrder(relayed, carrier, 'first');
  }

  /** Call this after the chain state has applied the block of these bundles. */
  onBundlesDecided(bundles: readonly SignedBundle[]): void {
    if (this.#relayed.size === 0) return;
    const now = this.#parts.now();
    for (const { digest, payload } of bundles) {
      const relayed = this.#relayed.get(toHex(digest));
      if (relayed === undefined) continue;

      this.#window.recordReceipt(payload.length, relayed.bytesAhead, now - relayed.since);
      // Only the block shows that a refusal was not the user's fault [RLY-8].
      if (relayed.failedCarrier !== null) this.#balancer.avoidCarrier(relayed.failedCarrier);
      else if (relayed.assignment !== null) this.#balancer.recordDecided(relayed.assignment);
      this.#untrackBundle(digest);
    }

    for (const { digest, code } of this.mempool.removeDecided(bundles, now)) this.#untrackAndNotify(digest, code);
  }

  /** Reports the send window as the backlog of an uplink, so that the APIs queue further bundles fairly. */
  uplinkLoad(): UplinkLoad {
    const waitingBytes = this.#bytesInWindow;
    // However large the bundles are, each member may have one.
    const hasIdleMember = this.#inWindow.size < this.#document.members.length;
    const bytesMax = Math.max(this.#window.bytesMax, hasIdleMember ? waitingBytes + 1 : 0);

    const wasFull = this.#areUplinksFull();
    return {
      waitingBytes,
      isFull: waitingBytes >= bytesMax,
      wasFull,
      bytesPerSecond: bytesMax / BACKLOG_SECONDS,
      bundleBytes: wasFull ? Math.max(2 * WORTHWHILE_BYTES, this.#window.targetBundleBytes(true)) : BUNDLE_BYTES,
      lagMs: 0,
    };
  }

  /** Gives all bundles up. The members may still order them. */
  close(): void {
    clearInterval(this.#timer);
    for (const { bundle } of this.#relayed.values()) this.#abandonBundle(bundle, 'busy');
  }

  #mempoolContext() {
    const chainState = this.#parts.chainState();
    return { now: this.#parts.now(), chainState, chain: [], parameters: chainState.document.parameters };
  }

  get #document() {
    return this.#parts.chainState().document;
  }

  get #oneHonest(): number {
    return quorumsOf(this.#document).oneHonest;
  }

  #trackBundle(bundle: SignedBundle): RelayedBundle {
    const now = this.#parts.now();
    const key = sessionKey(bundle);
    const backoff = new Backoff(RETRY_BACKOFF);
    const relayed: RelayedBundle = {
      bundle,
      since: now,
      session: this.#sessions.get(key) ?? new Map(),
      answers: new Map(),
      bytesAhead: this.#bytesInWindow,
      backoff,
      assignment: null,
      isHedged: false,
      failedCarrier: null,
      sentAt: now,
      retryAt: now + backoff.takePauseMs(),
    };

    this.#relayed.set(toHex(bundle.digest), relayed);
    this.#sessions.set(key, relayed.session.set(bundle.sequence, relayed));
    this.#inWindow.add(relayed);
    this.#bytesInWindow += bundle.payload.length;
    return relayed;
  }

  /** Counts a new bundle's bytes, and returns the kind of the present load. */
  #recordAndClassifyLoad(bytes: number): 'light' | 'heavy' {
    const { uplinkPart, burstMs } = LIGHT_LOAD;
    const now = this.#parts.now();
    const debtMs = Math.max(0, this.#loadPaidAt - now) + broadcastMs(this.#document, bytes) / uplinkPart;
    this.#loadPaidAt = now + Math.min(debtMs, 2 * burstMs);
    return debtMs <= burstMs && !this.#areUplinksFull() ? 'light' : 'heavy';
  }

  /** True under PBFT if an honest carrier has lately had a full uplink. */
  #areUplinksFull(): boolean {
    const saturated = this.#usableConnections().filter((carrier) => this.#balancer.isSaturated(carrier));
    return isByzantine(this.#document.protocol) && this.#includesHonest(saturated);
  }

  /** True if the bundle waits for an earlier one that is missing or refused. No carrier is to blame for that. */
  #isBlockedByPredecessor({ bundle, session }: RelayedBundle): boolean {
    const [oldest] = session.values();
    const followsRefusal = oldest?.isHedged === true && this.#doEnoughCarriersAnswer(oldest, isRefusal);
    return followsRefusal || this.mempool.isEarly(bundle.digest);
  }

  /** Returns the carrier of the session's previous bundle if that is still good, and otherwise a new one. */
  #carrierOfSession(relayed: RelayedBundle, ranked: readonly ReplicaConnection[]): ReplicaConnection | undefined {
    const previous = predecessorOf(relayed)?.assignment?.carrier;
    const usable = ranked.filter((carrier) => !this.#balancer.isAvoided(carrier));
    if (previous !== undefined && usable.includes(previous)) return previous;

    // The rank alone spreads many sessions well, but a few sessions would often share a carrier.
    return this.#balancer.findIdleCarrier(usable) ?? ranked[0];
  }

  #withPrimaryFirst(carriers: ReplicaConnection[]): ReplicaConnection[] {
    const primary = this.#client?.head().primary;
    return carriers.sort((a, b) => Number(b.name === primary) - Number(a.name === primary));
  }

  /** Sends a new bundle to the first f+1 of these carriers. */
  #sendHedged(relayed: RelayedBundle, carriers: readonly ReplicaConnection[]): void {
    relayed.isHedged = true;
    for (const carrier of carriers.slice(0, this.#oneHonest)) this.#sendInOrder(relayed, carrier, 'first');
  }

  /** [RLY-5] Sends a hedged bundle to further carriers, until f+1 have it or may still answer. */
  #sendToMoreCarriers(relayed: RelayedBundle, now: number): void {
    const { answers, bundle, sentAt } = relayed;
    const mayAnswer = now - sentAt < SILENCE_MS + broadcastMs(this.#document, bundle.payload.length);
    // No block takes a blocked bundle out of the send window, so one liar's `queued` must not keep the bundle there.
    const believesQueued = !this.#isBlockedByPredecessor(relayed) || this.#areUplinksFull();

    const untried: ReplicaConnection[] = [];
    const refusing: ReplicaConnection[] = [];
    let missing = this.#oneHonest;
    for (const carrier of this.#balancer.rankCarriersFor(bundle.session)) {
      const answer = answers.get(carrier.serial);
      if (answer === undefined) untried.push(carrier);
      else if (answer !== null && isRefusal(answer)) refusing.push(carrier);
      else if (mayAnswer || (answer !== null && (believesQueued || isPooledAnswer(answer)))) missing -= 1;
    }
    if (missing <= 0) return;

    // Ask all that have refused, because only some of them may ever take the bundle.
    const fresh = untried.filter(hasSendBufferRoom).slice(0, missing);
    const repeated = fresh.length < missing ? refusing.filter(hasSendBufferRoom) : [];
    for (const carrier of [...fresh, ...repeated]) this.#sendInOrder(relayed, carrier, 'later');
  }

  /** Sends the bundle, after those earlier bundles of its session that the carrier has never got. */
  #sendInOrder(relayed: RelayedBundle, carrier: ReplicaConnection, attempt: 'first' | 'later'): void {
    const earlier: RelayedBundle[] = [];
    for (let each = predecessorOf(relayed); each && !each.answers.has(carrier.serial); each = predecessorOf(each))
      earlier.push(each);

    for (const each of earlier.reverse()) this.#maybeSend(each, carrier, 'later');
    this.#maybeSend(relayed, carrier, attempt);
  }

  #maybeSend(relayed: RelayedBundle, carrier: ReplicaConnection, attempt: 'first' | 'later'): void {
    if (!hasSendBufferRoom(carrier)) return;
    if (!relayed.answers.has(carrier.serial)) relayed.sentAt = this.#parts.now();
    relayed.answers.set(carrier.serial, null);

    const { payload, client: sender, signature } = relayed.bundle;
    carrier.sendFrame(encodeFrame({ kind: 'submit', payload, sender, signature }));
    this.#parts.meter.count('synod_relayed_bundles_total', { attempt });
  }

  #onCarrierAnswer(carrier: ReplicaConnection, { digest, code, height }: BundleAdmission): void {
    const relayed = this.#relayed.get(toHex(digest));
    if (relayed === undefined || !relayed.answers.has(carrier.serial)) return;

    const wasHeld = this.#doEnoughCarriersAnswer(relayed, isPooledAnswer);
    relayed.answers.set(carrier.serial, { code, height });
    if (code === 'queued') return this.#balancer.markSaturated(carrier);

    if (this.#doEnoughCarriersAnswer(relayed, (answer) => answer.code !== 'queued'))
      this.#removeFromSendWindow(relayed);
    if (!wasHeld) this.#maybeReportPooled(relayed);
  }

  /** [RLY-3] Tells the bundle's users if it is held. */
  #maybeReportPooled(relayed: RelayedBundle): void {
    if (this.#doEnoughCarriersAnswer(relayed, isPooledAnswer)) this.#parts.onAdmission(relayed.bundle.digest, 'pooled');
  }

  /** True if f+1 members, or one source, have given such an answer on a connection that is still open. */
  #doEnoughCarriersAnswer({ answers }: RelayedBundle, matches: (answer: Answer) => boolean): boolean {
    const agreeing = this.#usableConnections().filter(({ serial }) => {
      const answer = answers.get(serial);
      return answer && matches(answer);
    });
    return this.#includesHonest(agreeing);
  }

  /** True for f+1 members, or for one source, which the operator trusts for progress. */
  #includesHonest(nodes: readonly ReplicaConnection[]): boolean {
    return nodes.length >= this.#oneHonest || nodes.some(({ member }) => member === null);
  }

  #expireAndRetryBundles(): void {
    const host = this.#mempoolContext();
    // After a new grant, a member could still order its copy. So a lost grant is no certain end [RLY-4].
    for (const { digest, code } of [
      ...this.mempool.evictInvalid(host.chainState),
      ...this.mempool.sweepEarlyBundles(host),
    ])
      this.#untrackAndNotify(digest, isGrantRefusal(code) ? 'busy' : code);
    this.mempool.drainNewBundles();

    const carriers = this.#currentCarriers();
    const late = this.#balancer.findLateAssignments();
    for (const relayed of this.#relayed.values()) {
      this.#maybeEndAssignment(relayed, carriers, late);
      if (relayed.isHedged && host.now >= relayed.retryAt) this.#retryBundle(relayed, host.now, host.chainState.height);
    }
    this.mempool.controlOnly = host.now < this.#diskLowUntil;
  }

  /** [RLY-5] [RLY-8] Marks an assigned bundle as hedged if its carrier may never have it ordered. */
  #maybeEndAssignment(
    relayed: RelayedBundle,
    carriers: readonly ReplicaConnection[],
    late: ReadonlySet<Assignment>,
  ): void {
    const { assignment, answers, bundle } = relayed;
    if (assignment === null || relayed.isHedged) return;

    const { carrier } = assignment;
    const answer = answers.get(carrier.serial);
    const isLost = answer === undefined || !carriers.includes(carrier);
    const isRefused = Boolean(answer && isRefusal(answer));
    const isLate = late.has(assignment);
    if (!isLost && !isRefused && !isLate && !this.#isBlockedByPredecessor(relayed)) return;
    relayed.isHedged = true;
    this.#balancer.release(assignment);

    // The carrier is not to blame if an earlier bundle is open. An honest member may also lag behind the session's
    // first block.
    if (predecessorOf(relayed) !== undefined) return;
    const mayBeBehind = answer?.code === 'sequence-gap' && bundle.sequence === 2;
    const hasEpochEnded = answers.size === 0;
    const hasFailed = isRefused ? !mayBeBehind : isLost && !hasEpochEnded;
    if (hasFailed) relayed.failedCarrier = carrier;
    if (isLate) this.#balancer.avoidCarrier(carrier);
  }

  #retryBundle(relayed: RelayedBundle, now: number, ownHeight: number): void {
    relayed.retryAt = now + relayed.backoff.takePauseMs();
    // The chain state does not show the members' disks. Refuse new bundles until the next retry is answered [DISK-2].
    if (this.#doEnoughCarriersAnswer(relayed, ({ code }) => code === 'disk-low'))
      this.#diskLowUntil = relayed.retryAt + TICK_MS;

    // A member that is ahead may refuse a bundle because it has ordered it.
    const isRefused = this.#doEnoughCarriersAnswer(
      relayed,
      ({ code, height }) => code === 'app-refused' && height <= ownHeight,
    );
    if (isRefused) this.#abandonBundle(relayed.bundle, 'app-refused');
    else if (now - relayed.since > KEEP_MS) this.#abandonBundle(relayed.bundle, 'busy');
    else if (!this.#doEnoughCarriersAnswer(relayed, isPooledAnswer)) this.#sendToMoreCarriers(relayed, now);
  }

  #abandonBundle(bundle: SignedBundle, code: AdmissionResult): void {
    this.mempool.drop(bundle.digest);
    this.#untrackAndNotify(bundle.digest, code);
  }

  #untrackAndNotify(digest: Hash, code: AdmissionResult): void {
    this.#untrackBundle(digest);
    this.#parts.onAdmission(digest, code);
  }

  #untrackBundle(digest: Hash): void {
    const relayed = this.#relayed.get(toHex(digest));
    if (relayed === undefined) return;

    const { bundle, session, assignment } = relayed;
    this.#relayed.delete(toHex(digest));
    if (session.get(bundle.sequence) === relayed) session.delete(bundle.sequence);
    if (session.size === 0) this.#sessions.delete(sessionKey(bundle));
    if (assignment !== null) this.#balancer.release(assignment);
    this.#removeFromSendWindow(relayed);
  }

  #removeFromSendWindow(relayed: RelayedBundle): void {
    if (this.#inWindow.delete(relayed)) this.#bytesInWindow -= relayed.bundle.payload.length;
  }
}
