// The submitting side of a client: signs bundles in order, keeps several in flight, and tracks each one until
// its result is certain. The primary may drop a bundle, and any replica may lie about it, so a timeout proves nothing.
//
// Each bundle has a session, a sequence number and a last valid height. Replicas order a session's bundles in sequence,
// and each at most once. So retransmitting is always safe, and the pipeline never signs a transaction a second time.
//
// A bundle passes through these states:
//   queued      Its transactions wait in queue.ts.
//   in flight   It is signed, and sent to the primary, to a nearer member (nearest.ts), or on full links to a carrier
//               (flow.ts). Without a receipt it also goes to f+1 backups, which then time the primary; later to all.
//   disputed    A replica claims that the bundle can never be ordered. The client asks the others (refusal-tracker.ts).
//   committed   A receipt has arrived, and its proof is valid (receipt-verifier.ts). The callers' promises resolve.
//   rejected    f+1 replicas confirm the claim, so at least one honest replica does. The promises reject.
//
// Invariants:
//   - Only a valid receipt, f+1 equal answers or `close` ends a bundle. In all other cases the client asks again.
//     A client with only sources (observers) takes their common answer instead, but never as a proof.
//   - If a bundle's sequence number stays unused, no later bundle of the session can be ordered. Those bundles and the
//     queued transactions fail too, and a new session begins. So a transaction never overtakes an earlier one silently.
//   - Only a replica that the client currently sends to can slow the client down.
//
// Example: the primary drops bundle 7. After `escalateMs` the client sends the same bytes to f+1 backups. If the
// primary still does not order the bundle, the backups change the view. The client retransmits to the new primary, and
// gets one receipt. Two more files serve callers that may crash themselves: find.ts and outbox.ts.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { transferMs } from '../../protocol/base/send-window.ts';
import { asHeight, type Height, plus } from '../../protocol/base/types.ts';
import { controlVerdict, decodeControl, isControl } from '../../protocol/verify/verify.ts';
import type { BundleAdmission, Receipts } from '../../protocol/wire/client-messages.ts';
import { ClientError } from '../errors.ts';
import { Backoff, backoffMs, withJitter } from '../net/backoff.ts';
import type { ChainView } from '../net/chain-view.ts';
import type { ReplicaConnection } from '../net/replica-connection.ts';
import type { Settings } from '../options.ts';
import { randomSessionId, runAtEndOfTurn } from '../runtime.ts';
import { digestKey } from './digest-key.ts';
import type { Prepared } from './find.ts';
import { ByteWindow, CarrierBalancer } from './flow.ts';
import { type FinalRefusalCode, type InFlightBundle, type RefusalClaim, signBundle } from './in-flight.ts';
import { NearMemberSelector } from './nearest.ts';
import { type QueuedBundle, SubmitQueue } from './queue.ts';
import type { CommittedBundle, ReceiptVerifier } from './receipt-verifier.ts';
import { type RefusalQuorum, RefusalTracker } from './refusal-tracker.ts';
import { bundleValidityBlocks, isCapacityRefusal, isGrantRefusal, isSessionNearExpiry } from './session-rules.ts';

/** Bundles retransmitted while there is no progress. The rest follows when progress resumes. */
const retryBundlesMax = 16;
/** Unsent bytes on a connection above which no new bundle is signed for it. */
const unsentBytesMax = 8 << 20;
/** The pause after a refusal for lack of room. */
const REFUSAL_BACKOFF = { firstMs: 7, maxMs: 1_400 };
/** The pause between retries grows by at most this factor. */
const RETRY_FACTOR_MAX = 16;
/**
 * One in so many retries without progress also goes to replicas that should hold the bundle:
 * a refusal may have been lost.
 */
const fullRetryEvery = 3;
/**
 * In units of `retryMs`:
 * how long links count as full after a member has said so, and the longest patience then.
 */
const fullRetries = 16;
const fullPatienceRetries = 8;

export interface PipelineContext {
  readonly settings: Settings;
  readonly crypto: Crypto;
  readonly signer: ClientSigner;
  readonly chain: ChainView;
  readonly receiptVerifier: ReceiptVerifier;
  /** All given replicas, in the order of the member list. */
  readonly connections: readonly ReplicaConnection[];
  /** Observers, which get bundles if too few members are connected. */
  readonly sources: readonly ReplicaConnection[];
  readonly refusalQuorum: () => RefusalQuorum;
  readonly onNewSession: (session: number) => void;
  /** Reports a receipt of an unknown epoch. */
  readonly onNewerEpoch: (connection: ReplicaConnection) => void;
}

export class Pipeline {
  readonly queue: SubmitQueue;
  /** When the last valid receipt came. */
  receiptAt = Number.NEGATIVE_INFINITY;
  readonly #context: PipelineContext;
  /** By digest, in the order of their sequences; at most bundlesInFlightMax. */
  readonly #inFlight = new Map<string, InFlightBundle>();
  readonly #refusals: RefusalTracker;
  readonly #latency = new LatencyEstimator();
  readonly #nearest: NearMemberSelector<ReplicaConnection>;
  /**
   * `used` is true once this client has signed a bundle in the session, and `begun` once it has a receipt.
   * `validUntil` is that of the last bundle.
   */
  #session: { readonly id: number; next: number; validUntil: Height; used: boolean; begun?: true };
  readonly #byteWindow = new ByteWindow();
  #bytesInFlight = 0;
  #carriers = new CarrierBalancer<ReplicaConnection>();
  /**
   * When a member last said that its uplink is full, when receipts were last slow,
   * and when a target last refused an early bundle.
   */
  #fullAt = Number.NEGATIVE_INFINITY;
  #slowAt = Number.NEGATIVE_INFINITY;
  #gapAt = Number.NEGATIVE_INFINITY;
  /** Since when the oldest bundle is the oldest, and with its present carrier. */
  #oldestSince = 0;
  /** Bundles that may be in flight now: halved when replicas lack room, grown by one with each receipt. */
  #bundleWindow: number;
  /** Set while nothing is sent, since a replica has no room. */
  #pauseTimer: ReturnType<typeof setTimeout> | undefined;
  readonly #refusalBackoff = new Backoff(REFUSAL_BACKOFF);
  /** The time of the last check of the oldest bundle, and the oldest bundle then. */
  #watchedAt = Number.NEGATIVE_INFINITY;
  #watched: InFlightBundle | undefined;
  /** When the oldest bundles are sent again; each time without progress doubles the wait. */
  #retryAt = Number.POSITIVE_INFINITY;
  #retries = 0;
  #isSendScheduled = false;
  #closed = false;

  constructor(context: PipelineContext) {
    this.#context = context;
    const { settings, chain, refusalQuorum } = context;
    this.#refusals = new RefusalTracker({
      refusalQuorum,
      queryIntervalMs: () => chain.parameters.viewTimeoutMs,
      answerMsMax: settings.silenceMsMax,
      sendBundle: (connection, bundle) => this.#sendBundle(connection, bundle),
      rejectBundle: (bundle, code) => this.#rejectBundle(bundle, code),
    });
    this.#nearest = new NearMemberSelector(settings);

    const { id, firstSequence } = settings.session ?? { id: randomSessionId(), firstSequence: 1 };
    this.#session = { id, next: firstSequence, validUntil: chain.height, used: false };
    this.#bundleWindow = settings.bundlesInFlightMax;
    this.queue = new SubmitQueue(chain.parameters, settings, () => this.scheduleSend());
  }

  /** Switches to the members and limits of a new epoch. Bundles in flight go to the new members unchanged. */
  enterEpoch(): void {
    const { chain } = this.#context;
    this.queue.setParameters(chain.parameters);

    // [EPO-2] A control transaction for the finished epoch cannot be in any later block.
    for (const bundle of this.#inFlight.values())
      if (bundle.batch.transactions.some(isControl)) bundle.lastHeight = minHeight(bundle.lastHeight, chain.height);
    for (const bundle of this.#inFlight.values()) Object.assign(bundle, { mayBeLost: true, carrier: null });

    this.#refusals.resetForNewEpoch();
    this.#resetRetryTimer(performance.now());
    this.enterView();
  }

  get session(): number {
    return this.#session.id;
  }

  get inFlight(): number {
    return this.#inFlight.size;
  }

  /** Signs and sends at the end of this turn, so that all submissions of the turn go together. */
  scheduleSend(): void {
    if (this.#isSendScheduled || this.#closed) return;
    this.#isSendScheduled = true;
    runAtEndOfTurn(() => {
      this.#isSendScheduled = false;
      this.#sendQueuedBundles();
    });
  }

  /** Signs a bundle in its own session, so that its outcome depends on no other bundle. */
  prepare(transaction: Bytes): Prepared {
    this.queue.checkTransaction(transaction);
    if (isControl(transaction)) throw new ClientError('control-refused');

    const { chain, signer, crypto } = this.#context;
    const validity = { signedAt: chain.height, validUntil: plus.height(chain.height, this.#validityInBlocks(1)) };
    const batch = { transactions: [transaction], waiters: [], bytes: transaction.length };
    const { digest, frame } = signBundle(
      { batch, session: randomSessionId(), sequence: 1, sentAt: 0, ...validity },
      signer,
      crypto,
    );
    return { digest: toHex(digest), frame: toHex(frame), ...validity };
  }

  /** Signs and sends queued bundles, until the queue is empty or a window is full. */
  #sendQueuedBundles(): void {
    const now = performance.now();
    const targets = this.#targetConnections();
    const isPaused = this.#pauseTimer !== undefined;
    if (this.#closed || targets.length === 0 || isPaused) return;

    const carriers = this.#possibleCarriers(now);
    const queued = carriers.length === 0 ? [] : [...this.#inFlight.values()].filter(({ isQueued }) => isQueued);
    const countQueuedAt = (member: ReplicaConnection) => queued.filter(({ carrier }) => carrier === member).length;

    while (this.#canSendMore(targets)) {
      const isIdle = this.#inFlight.size === 0;
      const batch = this.queue.takeBundle(isIdle, this.#byteWindow.targetBundleBytes(this.#areLinksFull(now)));
      if (batch === undefined) return;

      const lastHeight = this.#lastOrderableHeight(batch.transactions);
      if (lastHeight === 'invalid-control') {
        for (const waiter of batch.waiters) waiter.onFailed(new ClientError('control-refused'));
        continue;
      }

      const bundle = this.#signNextBundle(batch, lastHeight, now);
      this.#addInFlight(bundle, now);

      // Members refuse the early bundles of a session that has not begun, so those get no carrier [LINK-40].
      if (this.#session.begun)
        bundle.carrier = this.#carriers.pickCarrier(carriers, batch.bytes, countQueuedAt) ?? null;
      const recipients = bundle.carrier === null ? targets : [bundle.carrier];
      for (const connection of recipients) this.#sendBundle(connection, bundle);
      this.#maybeBroadcastChange(bundle);
    }
  }

  /** True if the window of bundles, the window of bytes and each target's socket all have room. */
  #canSendMore(targets: readonly ReplicaConnection[]): boolean {
    return (
      this.#inFlight.size < Math.floor(this.#bundleWindow) &&
      this.#bytesInFlight < this.#byteWindow.bytesMax &&
      targets.every((connection) => connection.unsentBytes <= unsentBytesMax)
    );
  }

  /** Signs the transactions under the session's next sequence number, and uses that number up. */
  #signNextBundle(batch: QueuedBundle, lastHeight: Height, now: number): InFlightBundle {
    const { chain, signer, crypto } = this.#context;
    const { id: session, next: sequence } = this.#getOrRenewSession();
    const validUntil = plus.height(chain.height, this.#validityInBlocks(sequence));

    const request = { batch, session, sequence, validUntil, signedAt: chain.height, sentAt: now };
    const bundle = signBundle(request, signer, crypto);
    bundle.lastHeight = minHeight(lastHeight, validUntil);

    this.#session.next += 1;
    this.#session.validUntil = validUntil;
    this.#session.used = true;
    return bundle;
  }

  /** Tracks a signed bundle. If no other bundle is in flight, also starts the timers for the oldest one. */
  #addInFlight(bundle: InFlightBundle, now: number): void {
    if (this.#inFlight.size === 0) this.#oldestSince = now;
    this.#inFlight.set(bundle.key, bundle);

    bundle.bytesAhead = this.#bytesInFlight;
    this.#bytesInFlight += bundle.batch.bytes;
    if (this.#inFlight.size === 1) this.#resetRetryTimer(now);
  }

  /**
   * [EPO-7] Returns the last height at which these transactions can be ordered, unless they contain an invalid control
   * transaction. That bundle must get no sequence number: replicas would always refuse it, and order nothing after it.
   */
  #lastOrderableHeight(transactions: readonly Bytes[]): Height | 'invalid-control' {
    const control = transactions.find(isControl);
    if (control === undefined) return asHeight(Number.MAX_SAFE_INTEGER);

    const { crypto, chain } = this.#context;
    const verdict = controlVerdict({ transactions }, crypto, chain.document, plus.height(chain.height, 1));
    if (verdict !== 'valid') return 'invalid-control';

    const decoded = decodeControl(crypto.sha256, control);
    return 'refused' in decoded ? 'invalid-control' : decoded.body.validUntil;
  }

  /** Returns the session for the next bundle. An idle session that replicas will soon forget is replaced first. */
  #getOrRenewSession(): { readonly id: number; readonly next: number } {
    const { validUntil, next } = this.#session;
    const soonForgotten = isSessionNearExpiry(
      validUntil - this.#context.chain.height,
      this.#validityInBlocks(next - 1),
    );
    if (this.#session.used && this.#inFlight.size === 0 && soonForgotten) this.#startNewSession();
    return this.#session;
  }

  #validityInBlocks(sequence: number): number {
    const { chain, settings } = this.#context;
    return bundleValidityBlocks(sequence, settings.validBlocks, chain.parameters);
  }

  #startNewSession(): void {
    this.#session = { id: randomSessionId(), next: 1, validUntil: this.#context.chain.height, used: false };
    this.#context.onNewSession(this.#session.id);
  }

  /**
   * Returns the near member, or else the primary.
   * If the primary is unreachable or suspected, returns f+1 others, the next leaders first.
   */
  #targetConnections(): ReplicaConnection[] {
    const primary = this.#primaryConnection();
    const near = this.#nearest.member;
    if (primary?.trusted === true) return [near?.trusted ? near : primary];
    return this.#backupConnections().slice(0, this.#context.chain.quorums.oneHonest);
  }

  #primaryConnection(): ReplicaConnection | undefined {
    const { chain, connections } = this.#context;
    return connections.find(({ id }) => id === chain.primary);
  }

  /**
   * Looks for a near member after a receipt from the primary.
   * Raft's followers hear of decisions from the leader, so they save nothing.
   */
  #maybeChooseNearMember(from: ReplicaConnection, ms: number, now: number): void {
    const { chain, connections } = this.#context;
    if (this.#nearest.member !== null || from !== this.#primaryConnection() || chain.document.protocol === 'raft')
      return;
    this.#nearest.maybeChooseMember(from, connections, Math.max(ms, this.#latency.meanMs), now);
    if (this.#nearest.member !== null) runAtEndOfTurn(() => this.updateTargetsAndResend());
  }

  /** If the near member has failed, the primary gets all bundles at once. */
  #maybeDropNearMember(now: number): void {
    if (this.#nearest.member === null) return;
    this.#nearest.maybeDropMember(this.#latency.meanMs, now - (this.#oldestBundle()?.sentAt ?? now), now);
    if (this.#nearest.member === null) this.updateTargetsAndResend();
  }

  #areLinksFull(now: number): boolean {
    return now - this.#fullAt < fullRetries * this.#context.settings.retryMs;
  }

  /** Returns the members over which bundles are spread now. None if bundles go to the targets. */
  #possibleCarriers(now: number): ReplicaConnection[] {
    const { chain, connections, settings } = this.#context;
    if (!this.#areLinksFull(now) || !isByzantine(chain.document.protocol)) return [];

    const since = now - fullRetries * settings.retryMs;
    const wasSlowLately = this.#slowAt > since;
    const hadGapLately = this.#gapAt > since;
    return wasSlowLately && !hadGapLately ? connections.filter(({ trusted }) => trusted) : [];
  }

  /**
   * Returns the open connections to backups, in the order in which they would lead. Suspected ones come last.
   * [RLY-7] If fewer than f+1 members are connected, the sources count as backups.
   */
  #backupConnections(): ReplicaConnection[] {
    const { chain, connections } = this.#context;
    const isShort = connections.filter(({ open }) => open).length < chain.quorums.oneHonest;
    const viewsAhead = ({ id }: ReplicaConnection) => (id - chain.primary + chain.quorums.n) % chain.quorums.n;
    return [...connections, ...(isShort ? this.#preferredSources() : [])]
      .filter((connection) => connection.open && connection.id !== chain.primary)
      .sort((a, b) => Number(b.trusted) - Number(a.trusted) || viewsAhead(a) - viewsAhead(b));
  }

  /** Returns the sources that reach the members directly (RLY-2), or else all. One that is cut off answers `busy`. */
  #preferredSources(): readonly ReplicaConnection[] {
    const direct = this.#context.sources.filter(({ claim }) => claim?.quarantined === false);
    return direct.length > 0 ? direct : this.#context.sources;
  }

  #sendBundle(connection: ReplicaConnection, bundle: InFlightBundle): void {
    if (!bundle.sentOn.includes(connection.serial)) bundle.sentOn.push(connection.serial);
    connection.sendFrame(bundle.frame);
  }

  /**
   * Sends each target, in order, the bundles in flight that were not sent on its current connection,
   * and that no carrier holds.
   */
  #sendMissingBundles(targets: readonly ReplicaConnection[]): void {
    for (const connection of targets) {
      for (const bundle of this.#inFlight.values()) {
        const isHeldByCarrier = bundle.carrier?.trusted && bundle.sentOn.includes(bundle.carrier.serial);
        if (!isHeldByCarrier) bundle.carrier = null;
        if (bundle.carrier === null && !bundle.sentOn.includes(connection.serial)) this.#sendBundle(connection, bundle);
      }
    }
  }

  /**
   * If the bundle opens its session with a change of the network, sends it to every connected member that lacks it.
   * The change may remove the very member that would otherwise be the only one to get it.
   */
  #maybeBroadcastChange(bundle: InFlightBundle): void {
    if (bundle.sequence !== 1 || !bundle.batch.transactions.some(isControl)) return;
    for (const connection of this.#context.connections)
      if (connection.open && !bundle.sentOn.includes(connection.serial)) this.#sendBundle(connection, bundle);
  }

  /** Restarts the retry timer after progress. */
  #resetRetryTimer(now: number): void {
    this.#retries = 0;
    this.#retryAt = now + this.#receiptTimeoutMs(this.#context.settings.retryMs);
  }

  /** Returns the larger of `leastMs` and the time that a receipt may take now. */
  #receiptTimeoutMs(leastMs: number): number {
    const { chain, settings } = this.#context;
    const { timeoutMs } = this.#latency;

    if (this.#areLinksFull(performance.now())) {
      const mostMs = fullPatienceRetries * settings.retryMs;
      return Math.max(leastMs, settings.retryMs, Math.min(timeoutMs ?? mostMs, mostMs));
    }

    return Math.max(
      leastMs,
      Math.min(timeoutMs ?? transferMs(this.#bytesInFlight), TIMEOUTS_MAX * chain.parameters.viewTimeoutMs),
    );
  }

  /** Called when the view changes. The members that carried bundles then were not to blame for the wait. */
  enterView(): void {
    this.#carriers = new CarrierBalancer();
    this.#nearest.member = null;
    this.updateTargetsAndResend();
  }

  /** Updates the targets after a change of connections or of the leader. */
  updateTargetsAndResend(): void {
    if (this.#closed) return;
    if (this.#pauseTimer === undefined) this.#sendMissingBundles(this.#targetConnections());
    const oldest = this.#oldestBundle();
    if (oldest !== undefined) this.#maybeBroadcastChange(oldest);
    this.scheduleSend();
  }

  /** Called by the client every few milliseconds. */
  tick(now: number): void {
    this.#maybeDropNearMember(now);
    if (this.#inFlight.size === 0) return;

    for (const bundle of this.#inFlight.values()) {
      if (bundle.lastHeight > this.#context.chain.height) break;
      this.#refusals.recordExpiry(bundle);
    }
    this.#refusals.tick(now);

    // On full links a retry would only add copies.
    const mayRetry = !this.#areLinksFull(now) || this.#oldestBundle()?.mayBeLost === true;
    if (mayRetry && now >= this.#retryAt) this.#retransmitOldest(now);
    else if (now >= this.#watchedAt + this.#receiptTimeoutMs(this.#context.settings.escalateMs))
      this.#maybeEscalateToBackups(now);
  }

  #oldestBundle(): InFlightBundle | undefined {
    return this.#inFlight.values().next().value;
  }

  /**
   * Sends a bundle to backups, once, if it was also the oldest at the last check.
   * Backups cannot time a bundle that only the primary has.
   */
  #maybeEscalateToBackups(now: number): void {
    const oldest = this.#oldestBundle();
    const before = this.#watched;
    this.#watched = oldest;
    this.#watchedAt = now;

    const isStuck = oldest !== undefined && oldest === before;
    if (!isStuck || this.#tryReassignCarrier(oldest, now)) return;

    for (const connection of this.#backupConnections().slice(0, this.#context.chain.quorums.oneHonest))
      if (!oldest.sentOn.includes(connection.serial)) this.#sendBundle(connection, oldest);
  }

  /**
   * Gives all bundles of the oldest bundle's carrier to one other member.
   * Returns false if there is no such member.
   */
  #tryReassignCarrier({ carrier, sentOn }: InFlightBundle, now: number): boolean {
    const untried = this.#possibleCarriers(now).filter(({ serial }) => !sentOn.includes(serial));
    const bundles = [...this.#inFlight.values()].filter((bundle) => bundle.carrier === carrier);
    const next = this.#carriers.pickCarrier(
      untried,
      bundles.reduce((sum, { batch }) => sum + batch.bytes, 0),
    );
    if (next === undefined) return false;

    for (const failed of carrier === null ? this.#targetConnections() : [carrier])
      this.#carriers.penalize(failed, 'kept');
    this.#oldestSince = now;
    for (const bundle of bundles) {
      bundle.carrier = next;
      if (!bundle.sentOn.includes(next.serial)) this.#sendBundle(next, bundle);
    }
    return true;
  }

  /** Retries after a short pause, since the replica must first decide the end of the epoch. */
  #retrySoon(): void {
    this.#retryAt = Math.min(this.#retryAt, performance.now() + this.#retryPauseMs(this.#context.settings.escalateMs));
  }

  #retryPauseMs(firstMs: number): number {
    return backoffMs({ firstMs, maxMs: RETRY_FACTOR_MAX * firstMs }, this.#retries);
  }

  /**
   * Sends the oldest bundles to replicas that lack them.
   * A replica that drops a bundle reports that (REQ-3), or loses its connection.
   */
  #retransmitOldest(now: number): void {
    const { settings, chain } = this.#context;
    this.#retries += 1;
    this.#retryAt = now + this.#retryPauseMs(this.#receiptTimeoutMs(settings.retryMs));

    const others = this.#backupConnections();
    const primary = this.#context.connections.filter(
      (connection) => connection.open && connection.id === chain.primary,
    );
    const recipients = [...primary, ...(this.#retries === 1 ? others.slice(0, chain.quorums.oneHonest) : others)];

    let count = 0;
    for (const bundle of this.#inFlight.values()) {
      const isFullRetry = bundle.mayBeLost || this.#retries % fullRetryEvery === 0;
      const lacking = recipients.filter((connection) => isFullRetry || !bundle.sentOn.includes(connection.serial));

      // The oldest bundle may be ordered already, with only its receipt lost.
      if (count === 0) for (const connection of lacking) this.#refusals.maybeQueryReceipt(connection, bundle, now);
      count += 1;
      if (count > retryBundlesMax) return;
      for (const connection of lacking) this.#sendBundle(connection, bundle);
    }
  }

  // ---- answers of replicas ------------------------------------------------------------------------------------------

  onAdmission(connection: ReplicaConnection, { digest, code, height }: BundleAdmission): void {
    const bundle = this.#inFlight.get(digestKey(digest));
    if (bundle === undefined) return;

    const isAccepted = code === 'pooled' || code === 'known' || code === 'queued';
    if (connection === bundle.carrier && !isAccepted) {
      // The targets get the bundle, and their answer counts as if there had been no carrier.
      this.#carriers.penalize(connection, 'refused');
      bundle.carrier = null;
      this.updateTargetsAndResend();
    }

    if (code === 'busy' || isCapacityRefusal(code)) return this.#backOffAfterRefusal(connection, bundle, true);
    switch (code) {
      case 'queued':
        // This answer counts once for each bundle, so that no member can postpone the client's retries for ever.
        if (bundle.isQueued !== null) return;
        if (connection !== bundle.carrier && !this.#targetConnections().includes(connection)) return;
        bundle.isQueued = true;
        this.#fullAt = performance.now();
        return;
      case 'pooled':
      case 'known':
        bundle.isQueued &&= false;
        for (const waiter of bundle.batch.waiters) {
          waiter.onAccepted?.(connection.name);
          waiter.onAccepted = null;
        }
        return;
      case 'sequence-gap':
        // The replica lacks an earlier bundle, even if it admitted that one. Retransmit all in order, after a pause.
        for (const earlier of this.#inFlight.values()) markNotSentOn(earlier, connection.serial);
        if (this.#targetConnections().includes(connection)) {
          // The primary has no room for early bundles.
          this.#gapAt = performance.now();
          for (const each of this.#inFlight.values()) each.carrier = null;
        }
        this.#backOffAfterRefusal(connection, bundle, false);
        return;
      case 'control-refused':
        // This depends on the replica's epoch and height, so it is not final.
        // Retries end at the bundle's valid-until at the latest.
        this.#backOffAfterRefusal(connection, bundle, false);
        return;
      case 'valid-until-too-far':
        // The chain's head is certified, so this replica is far behind; others are not.
        markNotSentOn(bundle, connection.serial);
        return;
      case 'sequence-taken':
        // Somebody else signs with this key and session. Which of the two is ordered is not decided yet.
        this.#backOffAfterRefusal(connection, bundle, false);
        return;
      case 'expired':
        // Only a replica that has reached the bundle's last height can know that the bundle has expired.
        if (height >= bundle.lastHeight) this.#onFinalRefusal(connection, bundle, { code, height });
        return;
      case 'not-granted':
      case 'grant-refused':
        // A replica that is behind may not know the grant yet.
        if (height < bundle.signedAt) this.#backOffAfterRefusal(connection, bundle, false);
        else this.#onFinalRefusal(connection, bundle, { code, height });
        return;
      case 'sequence-passed':
      case 'app-refused':
      case 'bundle-invalid':
        this.#onFinalRefusal(connection, bundle, { code, height });
        return;
    }
  }

  #backOffAfterRefusal(connection: ReplicaConnection, bundle: InFlightBundle, shrinksWindow: boolean): void {
    markNotSentOn(bundle, connection.serial);

    // Only a current target may slow the client down.
    if (this.#pauseTimer !== undefined || !this.#targetConnections().includes(connection)) return;
    this.#pauseTimer = setTimeout(() => {
      this.#pauseTimer = undefined;
      this.updateTargetsAndResend();
    }, withJitter(this.#refusalBackoff.takePauseMs()));
    if (shrinksWindow) this.#bundleWindow = Math.max(1, this.#bundleWindow / 2);
  }

  /** Verifies a replica's receipts, and resolves the submissions that they prove. */
  onReceipts(connection: ReplicaConnection, { answer, receipts }: Receipts): void {
    const deniesReceipt = answer !== null && receipts.length === 0;
    if (deniesReceipt) return this.#refusals.onNoReceipt(connection, answer);

    for (const receipt of receipts) {
      // If the bundle is no longer in flight, another replica's receipt has usually arrived first.
      const bundle = this.#inFlight.get(digestKey(receipt.digest));
      if (bundle === undefined) continue;
      this.#refusals.closeQuery(connection, bundle);

      const { batch, digest, signedAt } = bundle;
      const { transactions } = batch;
      const result = this.#context.receiptVerifier.verifyReceipt({ receipt, digest, transactions, signedAt });
      if (!('refused' in result)) {
        this.#onBundleCommitted(connection, bundle, result);
        continue;
      }
      bundle.mayBeLost = true;

      // The signers are not known yet. The client asks again after it has learned their epoch.
      if (result.refused === 'certificate-epoch') return this.#context.onNewerEpoch(connection);

      // The replica has made the receipt before it knew the end of the epoch, which is no fault.
      // The client asks that replica again, and others too [EPO-28].
      if (result.refused === 'inclusion-unproven') {
        this.#retrySoon();
        continue;
      }

      return connection.disconnectAsFaulty(result.refused);
    }

    this.scheduleSend();
  }

  /** Ends a bundle whose receipt is valid: updates flow control, and then resolves the callers' promises. */
  #onBundleCommitted(connection: ReplicaConnection, bundle: InFlightBundle, committed: CommittedBundle): void {
    const { chain, settings } = this.#context;
    const { batch, carrier } = bundle;
    const now = performance.now();

    // Later bundles wait for the oldest one, so only the wait for that one counts against a carrier.
    if (bundle === this.#oldestBundle()) {
      if (carrier !== null) this.#carriers.recordWait(carrier, now - this.#oldestSince, this.#possibleCarriers(now));
      this.#oldestSince = now;
    }

    this.#removeInFlight(bundle);
    if (bundle.session === this.#session.id) this.#session.begun = true;

    // The latency decides how many bytes may be in flight, and which members get the next bundles.
    const latencyMs = now - bundle.sentAt;
    this.#byteWindow.recordReceipt(batch.bytes, bundle.bytesAhead, latencyMs);
    this.receiptAt = now;
    const meanMs = this.#latency.addSample(latencyMs);
    if (meanMs >= chain.parameters.viewTimeoutMs / 2) this.#slowAt = now;
    this.#maybeChooseNearMember(connection, latencyMs, now);

    // A receipt is progress, so both backoffs start over, and one more bundle may be in flight.
    this.#resetRetryTimer(now);
    this.#bundleWindow = Math.min(this.#bundleWindow + 1, settings.bundlesInFlightMax);
    this.#refusalBackoff.reset();

    for (const [position, waiter] of batch.waiters.entries()) waiter.onCommitted(committed, position);
  }

  #removeInFlight(bundle: InFlightBundle): void {
    if (this.#inFlight.delete(bundle.key)) this.#bytesInFlight -= bundle.batch.bytes;
    this.#refusals.forgetBundle(bundle);
    if (this.#inFlight.size === 0) this.#retryAt = Number.POSITIVE_INFINITY;
  }

  // ---- final refusals -----------------------------------------------------------------------------------------------

  #onFinalRefusal(
    connection: ReplicaConnection,
    bundle: InFlightBundle,
    claim: Pick<RefusalClaim, 'code' | 'height'>,
  ): void {
    if (!this.#refusals.recordRefusal(connection, bundle, claim)) return;
    // One claim proves nothing. The other replicas either accept the bundle or confirm the claim.
    for (const other of this.#backupConnections())
      if (!bundle.sentOn.includes(other.serial)) this.#sendBundle(other, bundle);
  }

  /** Fails a bundle whose refusal enough nodes have confirmed, and all bundles that depend on it. */
  #rejectBundle(bundle: InFlightBundle, code: FinalRefusalCode): void {
    const { session, sequence, validUntil } = bundle;
    const mayStillBeOrdered = code === 'app-refused' || isGrantRefusal(code);
    const endsSession = code === 'expired' || code === 'bundle-invalid' || mayStillBeOrdered;
    const later = endsSession
      ? [...this.#inFlight.values()].filter((other) => other.session === session && other.sequence > sequence)
      : [];
    this.#removeInFlight(bundle);

    // Only members can show that a bundle will never be ordered, because all sources may lie [RLY-7].
    const isProved = !mayStillBeOrdered && this.#context.refusalQuorum().areMembers;
    const reportedCode = isProved || mayStillBeOrdered ? code : 'outcome-unknown';
    const error = new ClientError(reportedCode, { session, sequence, validUntil });
    for (const waiter of bundle.batch.waiters) waiter.onFailed(error);

    // If another bundle has this sequence, the session continues. If none ever will, no later bundle of the session can
    // be ordered. Queued transactions were meant to follow this bundle, so they fail too, and the caller decides.
    if (endsSession) {
      const ended = new ClientError('session-ended', { session, sequence, because: code });
      for (const other of later) {
        this.#removeInFlight(other);
        // A faulty primary may still order a bundle that the application refuses, and then the later ones too.
        for (const waiter of other.batch.waiters) waiter.onFailed(isProved ? ended : error);
      }

      this.queue.failAll(ended);
      if (this.#session.id === session) this.#startNewSession();
    }

    this.scheduleSend();
  }

  close(error: ClientError): void {
    this.#closed = true;
    clearTimeout(this.#pauseTimer);

    for (const bundle of [...this.#inFlight.values()]) {
      this.#removeInFlight(bundle);
      for (const waiter of bundle.batch.waiters) waiter.onFailed(error);
    }
    this.queue.failAll(error);
  }
}

const minHeight = (a: Height, b: Height): Height => (a < b ? a : b);

function markNotSentOn(bundle: InFlightBundle, serial: number): void {
  bundle.sentOn = bundle.sentOn.filter((other) => other !== serial);
}

/** Limits the estimate, in view timeouts, so that one slow receipt cannot stop a client's retries. */
const TIMEOUTS_MAX = 8;

/**
 * How long receipts currently take, smoothed as RFC 6298 smooths round-trip times. On a busy network all receipts are
 * slow. Retransmitting after a fixed time would then triple a load that is already too high.
 */
class LatencyEstimator {
  #meanMs: number | null = null;
  #deviationMs = 0;

  /** Returns the new mean. */
  addSample(ms: number): number {
    if (this.#meanMs === null) {
      this.#meanMs = ms;
      this.#deviationMs = ms / 2;
      return ms;
    }
    this.#deviationMs += (Math.abs(ms - this.#meanMs) - this.#deviationMs) / 4;
    this.#meanMs += (ms - this.#meanMs) / 8;
    return this.#meanMs;
  }

  /** 0 before the first receipt. */
  get meanMs(): number {
    return this.#meanMs ?? 0;
  }

  /** Returns the time in ms after which a receipt is late; null before the first receipt. */
  get timeoutMs(): number | null {
    return this.#meanMs === null ? null : this.#meanMs + 4 * this.#deviationMs;
  }
}
