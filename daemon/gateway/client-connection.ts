// One authenticated client of the gateway. The connection checks the client's frames one by one, and reports what
// becomes of its bundles. client-queries.ts answers its queries, and request-counter.ts counts its requests.
//
// The transport only queues a frame here. round-robin.ts calls `handleNextFrame`, which handles one frame. The
// connection stops reading its socket if too many frames wait, if its time account owes too much time, or if the client
// does not read its answers. Further frames then wait in the client's memory, not in ours.
//
// A bundle is in one of three states:
//   - The application is checking it. The bundle already counts against the client's share of the mempool.
//   - It waits for the uplink (uplink-queue.ts). The client has been told `queued`.
//   - The replica has it. The connection waits for the receipt or a final refusal from receipt-tracker.ts.
//
// Invariants:
//   - No input causes a throw. A frame that no honest client sends closes the connection with a code.
//     A bug also closes only this connection (failures.ts).
//   - The replica gets only bundles with a verified signature. Its peers would punish it for a forged one.
//   - Anybody may relay a bundle, but every other frame must be signed by the key that this connection has proved.
//   - A fault of the frame never causes a signed refusal of the bundle. Otherwise a relay could damage the signature,
//     and show the refusal to the bundle's client.
//   - The right to read is checked again before each answer, because a query or a stream can outlast a revocation.
//
// Example: a client sends a bundle twice, because the receipt is late. The second copy equals the first byte for byte,
// so it is neither hashed nor verified again. The connection still has one entry for the bundle, and sends one receipt.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { asHash, type Hash, type Height } from '../../protocol/base/types.ts';
import { hasNotices } from '../../protocol/base/versions.ts';
import { bundleSigningBytes, type SignedBundle } from '../../protocol/chain/bundle.ts';
import { gapAt, isBlockMissing } from '../../protocol/chain/gaps.ts';
import { isSelfAuthorised } from '../../protocol/engine/grants.ts';
import { controlVerdict } from '../../protocol/verify/verify.ts';
import type { BundleAdmission, Follow, FollowEnd } from '../../protocol/wire/client-messages.ts';
import {
  decodeBundle,
  decodeFrame,
  decodePayload,
  type Frame,
  frameSigningBytes,
  isClientKind,
  isRefusal,
} from '../../protocol/wire/codec.ts';
import { CLAIM_BYTES } from '../../protocol/wire/limits.ts';
import { StorageError } from '../../storage/errors.ts';
import { needsReadPermission } from '../access/access.ts';
import type { TimeAccount } from '../access/budget.ts';
import { ABANDONED, RequestScope } from '../access/scheduling.ts';
import { classifyAppAnswer } from '../telemetry/service-meter.ts';
import type { ClientSocket, ClientSocketEvents } from '../transport/client.ts';
import { quotaCostOf } from './address-quota.ts';
import type { AppVerdict, StatementSubscription } from './app-gate.ts';
import { ClientQueries } from './client-queries.ts';
import { runCatching } from './failures.ts';
import type { RefusalBasis } from './finality.ts';
import { BlockStream } from './follow-stream.ts';
import type { GatewayParts } from './gateway-parts.ts';
import type { DecidedBundle } from './receipt-maker.ts';
import type { ReceiptWaiter, TrackerCode } from './receipt-tracker.ts';
import { RequestCounter } from './request-counter.ts';
import type { Worker } from './round-robin.ts';
import { AnswerQueue } from './send-queue.ts';
import type { BundleSender } from './uplink-queue.ts';
import { checkWriteAccess } from './write-access.ts';

/** Also tells the gateway that a connection has closed. */
export interface ClientConnectionParts extends GatewayParts {
  onConnectionClosed(connection: ClientConnection): void;
}

/** The bundles of a closed connection are still in the mempool. They count against its address for this long. */
const LEFT_BEHIND_MS = 5_000;
/** The handshake has paid for this many sessions. */
const SESSIONS_FREE = 1;
/** Clients ask for the head once a second. A query that comes sooner than this pays the surcharge. */
const POLL_MS_MIN = 900;
/** A transaction costs two hashes however small it is. Below this size its bytes do not pay for them. */
const TRANSACTION_BYTES_USUAL = 8;
/** The least size of an encoded transaction. */
const TRANSACTION_BYTES_MIN = 3;
/**
 * [REC-54] A node that lacks an accepted recovery takes only these. A recovery's steps ask for its head and epochs, and
 * each command in a node's folder sends notices first.
 */
const KINDS_ABOUT_NODE: readonly Frame['kind'][] = [
  'query-head',
  'query-epochs',
  'query-explain',
  'query-detail',
  'query-notices',
  'notices',
];

export class ClientConnection implements ClientSocketEvents, Worker, ReceiptWaiter, BundleSender {
  readonly account: TimeAccount;
  servedCount = 0;
  readonly #owner = new RequestScope(this);
  /** The owner of the mempool share that this client uses: its address, or its key if that is named or granted. */
  readonly #quotaOwner: string;
  /** The bundles of `#awaitingReceipt`, by signature. */
  readonly #verifiedBySignature = new Map<string, SignedBundle>();
  readonly #socket: ClientSocket;
  readonly #gateway: ClientConnectionParts;
  readonly #sendQueue: AnswerQueue;
  readonly #requestCounter: RequestCounter;
  readonly #queries: ClientQueries;
  readonly #statements: StatementSubscription | undefined;
  #frames: Bytes[] = [];
  #framesBytes = 0;
  #paused = false;
  #isOpen = true;
  /** [AUTH-28] True while a returning node cannot judge this client's read credential. */
  #awaitsNotices: boolean;
  /** By digest in hex: the bundles whose receipt is outstanding. */
  readonly #awaitingReceipt = new Map<string, SignedBundle>();
  /** The bundles of `#awaitingReceipt` that wait for the uplink, oldest first. */
  readonly #awaitingUplink = new Map<string, SignedBundle>();
  #stream: BlockStream | null = null;
  /** Bundles that wait for the application's verdict. */
  #pendingAppVerdicts = 0;
  #sessions = 0;
  #polledAt = Number.NEGATIVE_INFINITY;

  constructor(socket: ClientSocket, gateway: ClientConnectionParts) {
    this.#socket = socket;
    this.#gateway = gateway;
    this.account = gateway.budget.accountOfClient(socket.host, socket.clientKey, socket.readsAs).scopedTo(this.#owner);
    this.#quotaOwner = gateway.budget.isKnownKey(socket.clientKey) ? toMapKey(socket.clientKey) : socket.host;

    this.#sendQueue = new AnswerQueue({
      signer: gateway.signer,
      send: (frame) => this.send(frame),
      onFailure: this.#onFailure,
    });
    this.#requestCounter = new RequestCounter(gateway);
    this.#queries = new ClientQueries(gateway, {
      connection: this,
      key: socket.clientKey,
      account: this.account,
      owner: this.#owner,
      quotaOwner: this.#quotaOwner,
      sendQueue: this.#sendQueue,
      requestCounter: this.#requestCounter,
      isOpen: () => this.#isOpen,
      mayRead: () => this.#mayRead(),
      send: (frame) => this.send(frame),
      sendIfMayRead: (frame) => this.#sendIfMayRead(frame),
      disconnect: (code) => this.#disconnect(code),
      onFailure: this.#onFailure,
    });
    this.#statements = gateway.app?.streamStatements(
      this.account,
      (frame) => this.#sendIfMayRead(frame),
      this.#onFailure,
    );

    if (socket.isBound && socket.build && !hasNotices(socket.build))
      gateway.notices?.recordOlderBuild(socket.clientKey);
    const wait = gateway.findReaderWait?.(socket);
    this.#awaitsNotices = wait !== undefined;
    void wait?.then(() => {
      this.#awaitsNotices = false;
      this.onDrain();
    });
  }

  /** Runs work for this client. If the work throws or rejects, ends the connection. */
  runOrDisconnect<Result>(work: () => Result): Result | undefined {
    return runCatching(work, this.#onFailure);
  }

  readonly #onFailure = (error: unknown): void => {
    if (error === ABANDONED) return this.#disconnect('queries-too-many');
    this.#gateway.onError(error);
    this.#disconnect(error instanceof StorageError ? 'log-read-failed' : 'internal');
  };

  // ---- from the transport ----

  get queuedBytes(): number {
    return this.#framesBytes;
  }

  onFrame(bytes: Bytes): void {
    if (!this.#isOpen) return;

    this.#frames.push(bytes);
    this.#framesBytes += bytes.length;
    this.#gateway.roundRobin.add(this);
    if (this.#isFrameQueueFull()) this.#pauseReading();
  }

  onDrain(): void {
    this.#stream?.resumeSending();
    if (this.#frames.length > 0) this.#gateway.roundRobin.add(this);
    else this.#resumeReading();
  }

  onClose(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#owner.cancel();
    this.#queries.cancelProof();

    this.#frames = [];
    this.#framesBytes = 0;
    this.#stopStream();
    this.#statements?.stop();
    this.#sendQueue.clear();

    let room = 0;
    for (const bundle of this.#awaitingReceipt.values()) {
      this.#gateway.tracker.removeWaiter(bundle.digest, this);
      room += quotaCostOf(bundle);
    }
    if (room > 0)
      setTimeout(() => this.#gateway.mempoolQuota.adjustUsage(this.#quotaOwner, -room), LEFT_BEHIND_MS).unref();

    this.#requestCounter.withdrawSubmissions();
    this.#verifiedBySignature.clear();
    this.#awaitingReceipt.clear();
    this.#awaitingUplink.clear();

    this.#gateway.uplink.removeSender(this);
    this.#gateway.roundRobin.remove(this);
    this.#gateway.onConnectionClosed(this);
  }

  // ---- from the round robin ----

  /** Handles one frame. Returns true if more are waiting. */
  handleNextFrame(): boolean {
    if (!this.#isOpen) return false;

    // Stop reading from a client that does not read its answers, or whose time account owes too much.
    // Further frames wait in the client's memory, until `onDrain` resumes reading.
    if (this.#awaitsNotices || !this.#isWritable() || this.account.deferIfOverdrawn(this.#onSolvent)) {
      this.#pauseReading();
      return false;
    }

    const bytes = this.#frames.shift();
    if (bytes === undefined) return false;
    this.#framesBytes -= bytes.length;
    this.runOrDisconnect(() => this.#handleFrame(bytes));

    if (!this.#isOpen) return false;
    if (this.#frames.length === 0) this.#resumeReading();
    return this.#frames.length > 0;
  }

  readonly #onSolvent = (): void => this.onDrain();

  /** Charges for one frame, decodes and authenticates it, and passes it to its handler. */
  #handleFrame(bytes: Bytes): void {
    const { prices } = this.account;
    this.account.charge(prices.frame + bytes.length * prices.byte);

    const frame = decodeFrame(bytes);
    if (isRefusal(frame)) return this.#disconnect(frame.refused);
    if (!isClientKind(frame.kind)) return this.#disconnect('kind-not-for-replicas');
    this.#gateway.meter.count('synod_client_frames_total', { kind: frame.kind });

    if (this.#gateway.lacksRecovery?.() && !KINDS_ABOUT_NODE.includes(frame.kind))
      return this.#disconnect('recovery-missing');

    // Only bundles may be relayed. Other frames must come from the key that the connection has proved [WIRE-20].
    if (frame.kind === 'submit') return this.#onSubmitFrame(frame);
    if (!equalBytes(frame.sender, this.#socket.clientKey)) return this.#disconnect('sender-not-the-client');

    const message = decodePayload(frame.kind, frame.payload, this.#gateway.wire);
    if (isRefusal(message)) return this.#disconnect(message.refused);

    const { crypto, genesis } = this.#gateway.replica;
    const signedBytes = frameSigningBytes(genesis.chainId, frame.kind, this.#socket.signedPart(frame.payload));
    if (!crypto.verify(frame.sender, signedBytes, frame.signature)) return this.#disconnect('frame-signature');

    // Every client polls the head, so a poll at the usual rate pays no surcharge.
    const isRegularPoll = message.kind === 'query-head' && this.#restartPollTimer() >= POLL_MS_MIN;
    if (!isRegularPoll) this.account.surcharge(prices.frame);

    // A query for a bundle is checked later, because any client may ask for its own bundles.
    const needsReadAccess = needsReadPermission[frame.kind] && message.kind !== 'query-bundle';
    if (needsReadAccess && !this.#mayRead()) return this.#refuseReader(message.kind);

    switch (message.kind) {
      case 'follow':
        return this.#startBlockStream(message);
      case 'credit':
        this.#stream?.addCredit(message.blocks);
        return;
      case 'follow-app':
        return this.#statements?.subscribe(message);
      case 'challenge':
        return void this.#queries.answerChallenge(message.root).catch(this.#onFailure);
      case 'query-head':
        this.send(this.#gateway.headFrame());
        return;
      case 'query-bundle':
        return this.#queries.onBundleQuery(message);
      case 'query-checkpoint':
      case 'query-state':
      case 'query-app':
      case 'query-detail':
      case 'query-proof':
        return this.#queries.onStateQuery(message);
      case 'query-explain': {
        const { signer, encodedReport } = this.#gateway;
        return this.#queries.chargeAndSend(
          signer.signFrame({ kind: 'explain-here', nonce: message.nonce, report: encodedReport() }),
        );
      }
      case 'query-epochs':
        return this.#queries.chargeAndSend(this.#gateway.epochsFrame(message.from));
      case 'query-notices':
        return this.#answerNoticesQuery(message.known);
      case 'notices':
        return this.#receiveNotices(message.notices);
      default:
        // isClientKind allows only the kinds above, but the types cannot express that.
        return this.#disconnect('kind-not-for-replicas');
    }
  }

  /**
   * [AUTH-5] True if the client may read now.
   * Ask before each answer, because a query can wait until after a revocation.
   */
  #mayRead(): boolean {
    return this.#gateway.mayRead(this.#socket);
  }

  /** [AUTH-24] A stranger gets only the fingerprints, and can then show that it shares a token. */
  #answerNoticesQuery(theirs: Bytes): void {
    const { notices, signer } = this.#gateway;
    const { clientKey, isBound } = this.#socket;
    if (isBound) notices?.recordContact(clientKey, theirs);

    const isEntitled = this.#mayRead() || (isBound && notices?.hasNoticeOf(clientKey));
    const missing = notices && isEntitled ? notices.listMissing(theirs) : [];
    const known = notices?.known ?? new Uint8Array();
    this.account.charge((known.length + theirs.length) * this.account.prices.transaction);
    this.#queries.chargeAndSend(signer.signFrame({ kind: 'notices-here', known, notices: missing }));
  }

  #receiveNotices(notices: readonly Bytes[]): void {
    const { prices } = this.account;
    for (const { length } of notices) this.account.surcharge(prices.key + (length / CLAIM_BYTES) * prices.transaction);
    if (this.#gateway.notices?.receive(notices) === false) this.#disconnect('notice-invalid');
  }

  /** Records a query for the head, and returns the milliseconds since the previous one. */
  #restartPollTimer(): number {
    const previousAt = this.#polledAt;
    this.#polledAt = this.#gateway.now();
    return this.#polledAt - previousAt;
  }

  /** Decodes a submitted bundle, and charges for that work. */
  #onSubmitFrame(frame: Frame): void {
    const { replica, wire, mempoolQuota } = this.#gateway;
    const hashPayload = () => asHash(replica.crypto.sha256(frame.payload));

    // A retransmission is compared with the first copy, and neither hashed nor verified again.
    const firstCopy = this.#verifiedBySignature.get(toMapKey(frame.signature));
    const isRetransmission =
      firstCopy !== undefined &&
      equalBytes(firstCopy.client, frame.sender) &&
      Buffer.compare(firstCopy.payload, frame.payload) === 0;
    if (isRetransmission) return this.#submitToReplica(firstCopy, toMapKey(firstCopy.digest));

    if (!mempoolQuota.hasRoom(this.#quotaOwner)) return this.#sendAdmission(hashPayload(), 'busy');

    const { prices } = this.account;
    const isRelayed = !equalBytes(frame.sender, this.#socket.clientKey);
    if (isRelayed) this.#chargeExtra(frame.sender, prices.key);

    const bundle = decodeBundle(frame, wire);
    if (isRefusal(bundle)) {
      // The fault may have shown only after the last transaction, so charge for as many as fit.
      const transactionsThatFit = frame.payload.length / TRANSACTION_BYTES_MIN;
      this.account.charge(Math.min(transactionsThatFit, wire.parameters.bundleTransactionsMax) * prices.transaction);
      this.#countRefusal(bundle.refused);

      // This verdict depends only on the bytes, not on the sender, so it may be signed.
      return this.#sendAdmission(hashPayload(), 'bundle-invalid');
    }
    this.account.charge(bundle.transactions.length * prices.transaction);

    // A wrong sender or signature is a fault of the frame, not of the bundle. Do not sign a refusal of the digest:
    // a relay could show that refusal to the bundle's client.
    if (!equalBytes(frame.sender, bundle.client)) return this.#disconnect('bundle-sender');
    this.#verifyAndAdmitBundle(bundle);
  }

  /** Checks the limits, the signature and the client's rights, and then asks the application. */
  #verifyAndAdmitBundle(bundle: SignedBundle): void {
    const { replica, limits } = this.#gateway;
    const { digest } = bundle;
    if (this.#gateway.isDraining()) return this.#sendAdmission(digest, 'busy');

    const key = toMapKey(digest);
    const bundlesMax = Math.min(limits.connectionBundlesMax, this.#gateway.bundleLimitPerConnection());
    const isAtLimit = this.#awaitingReceipt.size + this.#pendingAppVerdicts >= bundlesMax;
    if (isAtLimit && !this.#awaitingReceipt.has(key)) return this.#sendAdmission(digest, 'busy');

    // A bad signature closes the connection: the check is expensive, and no honest client or relay fails it.
    const signedBytes = bundleSigningBytes(replica.genesis.chainId, digest);
    if (!replica.crypto.verify(bundle.client, signedBytes, bundle.signature))
      return this.#disconnect('bundle-signature');

    // A relayed bundle counts for its signer (RLY-6).
    const user = this.#isRelayingFor(bundle.client) ? bundle.client : this.#socket.clientKey;
    this.#requestCounter.beginSubmission(key, user);

    // The grant is checked after the signature. Otherwise a forged bundle would show which keys have grants.
    const accessProblem = checkWriteAccess(replica, bundle);
    if (accessProblem !== null) {
      this.#requestCounter.countRefusalOfStranger(key, accessProblem);
      return this.#sendAdmission(digest, this.#isRefusalFinal('chain') ? accessProblem : 'busy');
    }
    this.#chargeReplicationCost(bundle);

    const control = controlVerdict(bundle, replica.crypto, replica.document);
    if (control !== 'valid')
      return this.#sendAdmission(digest, control === 'invalid' ? 'bundle-invalid' : 'control-refused');

    this.#requestAppVerdict(bundle, key);
  }

  #requestAppVerdict(bundle: SignedBundle, key: string): void {
    const { app, mempoolQuota } = this.#gateway;
    const verdict = app?.admit(bundle.transactions, this.account) ?? 'valid';
    if (!(verdict instanceof Promise)) return this.#onAppVerdict(bundle, key, verdict);

    // While the application checks the bundle, the bundle already counts against the client's limits.
    this.#pendingAppVerdicts += 1;
    mempoolQuota.adjustUsage(this.#quotaOwner, quotaCostOf(bundle));
    const releaseRoom = () => {
      this.#pendingAppVerdicts -= 1;
      mempoolQuota.adjustUsage(this.#quotaOwner, -quotaCostOf(bundle));
    };

    verdict
      .finally(releaseRoom)
      .then((result) => this.#isOpen && this.#onAppVerdict(bundle, key, result))
      .catch(this.#onFailure);
  }

  /** Passes the bundle on if the application has admitted it. Otherwise sends the refusal to the client. */
  #onAppVerdict(bundle: SignedBundle, key: string, verdict: AppVerdict): void {
    if (verdict === 'valid') return this.#submitToReplica(bundle, key);

    this.#requestCounter.endSubmission(
      key,
      verdict === 'busy' ? 'app-unavailable' : classifyAppAnswer(verdict.refused),
    );
    const isRefusedForGood = verdict !== 'busy' && this.#isRefusalFinal('application');
    this.#sendAdmission(bundle.digest, isRefusedForGood ? 'app-refused' : 'busy');
  }

  #isRefusalFinal(basis: RefusalBasis): boolean {
    return !this.#gateway.finality?.reasonToRetry(basis);
  }

  /** [FINAL-1] Ends the connection of a key that may not read. A diagnosis needs the plain refusal in an outage too. */
  #refuseReader(kind: string): void {
    const isUserRead = kind === 'follow' || kind === 'query-proof';
    this.#disconnect(isUserRead && !this.#isRefusalFinal('chain') ? 'catching-up' : 'read-refused');
  }

  /** [RLY-6] True if a known key, such as an observer's, passes on a bundle of this other client. */
  #isRelayingFor(client: Bytes): boolean {
    const { clientKey } = this.#socket;
    return !equalBytes(client, clientKey) && this.#gateway.budget.isKnownKey(clientKey);
  }

  /** [RLY-6] An observer has already taken the surcharge from each of its users, so it pays the plain price. */
  #chargeExtra(client: Bytes, micros: number): void {
    if (this.#isRelayingFor(client)) this.account.charge(micros);
    else this.account.surcharge(micros);
  }

  /** Charges the sender for what all replicas spend on a new session or on tiny transactions, which cost it little. */
  #chargeReplicationCost({ client, sequence, payload, transactions }: SignedBundle): void {
    const { prices } = this.account;
    const opensSession = sequence === 1;
    if (opensSession) this.#sessions += 1;
    const sessionMicros = opensSession && this.#sessions > SESSIONS_FREE ? prices.session : 0;

    const tinyTransactions = Math.max(0, transactions.length - payload.length / TRANSACTION_BYTES_USUAL);
    const microsPerMember = sessionMicros + 2 * tinyTransactions * prices.transaction;
    this.#chargeExtra(client, this.#gateway.replica.document.members.length * microsPerMember);
  }

  /** Registers for the bundle's receipt, and gives the bundle to the replica, or queues it for the uplink. */
  #submitToReplica(bundle: SignedBundle, key: string): void {
    const { replica, tracker, uplink } = this.#gateway;
    // Register with the tracker first, because the verdict may come before submit returns.
    if (!tracker.tryAddWaiter(bundle, this)) return this.#sendAdmission(bundle.digest, 'busy');

    if (this.#awaitingReceipt.has(key)) {
      // This is a retransmission. If the replica is busy, the connection keeps waiting for the first copy.
      if (!this.#awaitingUplink.has(key) && !replica.submit(bundle)) this.#sendAdmission(bundle.digest, 'busy');
      return;
    }

    this.#awaitingReceipt.set(key, bundle);
    this.#verifiedBySignature.set(toMapKey(bundle.signature), bundle);
    this.#gateway.mempoolQuota.adjustUsage(this.#quotaOwner, quotaCostOf(bundle));

    if (uplink.isFree || this.#isUrgent(bundle)) {
      if (!replica.submit(bundle)) this.#refuseAsBusy(bundle);
      return;
    }

    // The uplink is full, so the bundle waits here. A refusal would make the client send the bundle again, and a
    // socket that is not read would look dead to the client [LINK-35].
    this.#awaitingUplink.set(key, bundle);
    uplink.addSender(this);
    this.#sendAdmission(bundle.digest, 'queued');
  }

  /** [LINK-34] True for a control or grant transaction, unless it must follow a queued bundle of its session. */
  #isUrgent(bundle: SignedBundle): boolean {
    return (
      isSelfAuthorised(bundle) &&
      ![...this.#awaitingUplink.values()].some((queued) => queued.session === bundle.session)
    );
  }

  sendBundle(): number {
    const { replica } = this.#gateway;
    const [bundle] = this.#awaitingUplink.values();
    if (bundle === undefined) return 0;

    this.#awaitingUplink.delete(toMapKey(bundle.digest));
    if (!replica.submit(bundle)) this.runOrDisconnect(() => this.#refuseAsBusy(bundle));
    return bundle.payload.length;
  }

  /** Answers `busy` for a bundle that the replica did not get. */
  #refuseAsBusy({ digest }: SignedBundle): void {
    this.#untrackBundle(toMapKey(digest));
    this.#gateway.tracker.removeWaiter(digest, this);
    this.#sendAdmission(digest, 'busy');
  }

  #untrackBundle(key: string): void {
    const bundle = this.#awaitingReceipt.get(key);
    if (bundle === undefined) return;

    this.#awaitingReceipt.delete(key);
    this.#awaitingUplink.delete(key);
    this.#verifiedBySignature.delete(toMapKey(bundle.signature));
    this.#gateway.mempoolQuota.adjustUsage(this.#quotaOwner, -quotaCostOf(bundle));
  }

  // ---- the streams ----

  /** [AUTH-5] Sends a statement or a confirmation. A request can last until after a revocation. */
  #sendIfMayRead(frame: Bytes): void {
    if (this.#mayRead()) this.send(frame);
    else this.#disconnect('read-refused');
  }

  #startBlockStream(request: Follow): void {
    this.#stopStream();
    if (this.#gateway.isDraining())
      return this.#sendStreamEnd('draining', this.#gateway.followSource.lowestAvailableHeight());

    this.#gateway.adjustStreamCount(1);
    this.#stream = new BlockStream({
      request,
      source: this.#gateway.followSource,
      account: this.account.scopedTo(this.#owner, 'history'),
      shouldRetryMissingBlock: (height) => this.#shouldRetryMissingBlock(height),
      isWritable: () => this.#isWritable(),
      send: (frame, blocks) => {
        if (!this.#mayRead()) return this.#disconnect('read-refused');
        this.send(frame);
        this.servedCount += 1;
        this.#gateway.meter.count('synod_followed_blocks_total', {}, blocks);
      },
      onEnd: (code, lowest) => {
        this.#stopStream();
        this.#sendStreamEnd(code, lowest);
      },
      onFailure: this.#onFailure,
    });
    this.#stream.resumeSending();
  }

  /**
   * [FINAL-1] True if this client should ask again for a missing block.
   * A member must not wait for that block, because a quorum may need its vote. It takes a checkpoint instead.
   * [CHP-11] But nobody may skip a block only because this node has skipped it as an auxiliary.
   */
  #shouldRetryMissingBlock(height: number): boolean {
    const { replica, finality, isAuxiliaryAt } = this.#gateway;
    const { log } = replica;
    if (isBlockMissing(log, log.head) && isAuxiliaryAt(log.head)) return true;

    const isMember = this.#gateway.latestMembers().some(({ publicKey }) => equalBytes(publicKey, this.#socket.readsAs));
    const gap = gapAt(log.gaps, height);
    const mayWait = !isMember || (gap !== undefined && isAuxiliaryAt(gap.to));
    return mayWait && finality?.isFetchingBlocks({ from: height, to: height }) === true;
  }

  /** Called when new blocks are available. */
  onNewBlocks(): void {
    this.#stream?.resumeSending();
  }

  #sendStreamEnd(code: FollowEnd['code'], lowest: Height): void {
    this.send(this.#gateway.signer.signFrame({ kind: 'follow-end', code, lowest }));
  }

  #stopStream(): void {
    if (this.#stream === null) return;
    this.#stream.stop();
    this.#stream = null;
    this.#gateway.adjustStreamCount(-1);
  }

  // ---- from the tracker ----

  onReceipts(bundles: readonly DecidedBundle[], source: 'live' | 'stored'): void {
    for (const delivered of bundles) {
      const key = toMapKey(delivered.bundle.digest);
      if (!this.#awaitingReceipt.has(key)) continue;
      this.#untrackBundle(key);
      this.servedCount += 1;

      this.#requestCounter.endWithReceipt(key, delivered);
    }

    this.#gateway.meter.count('synod_receipts_sent_total', { source }, bundles.length);
    this.#sendQueue.queueReceipts(bundles.map(({ receipt }) => receipt));
  }

  onAdmission(digest: Hash, code: TrackerCode, final: boolean): void {
    if (final) this.#untrackBundle(toMapKey(digest));
    this.#sendAdmission(digest, code);
  }

  // ---- out ----

  /** Sends a signed frame. Closes the connection instead if too many bytes are unread. */
  send(frame: Bytes): void {
    if (!this.#isOpen) return;
    if (this.#socket.bufferedBytes > this.#gateway.limits.bufferedBytesMax) return this.#disconnect('reader-stalled');
    this.#socket.send(frame);
  }

  flushReceipts(): void {
    this.#sendQueue.flush();
  }

  drain(): void {
    for (const bundle of this.#awaitingUplink.values()) this.#refuseAsBusy(bundle);
    this.#stream?.drain();
    this.#sendQueue.flush();
  }

  close(code: string): void {
    this.#disconnect(code);
  }

  #sendAdmission(digest: Hash, code: BundleAdmission['code']): void {
    const { replica } = this.#gateway;
    const key = toMapKey(digest);
    if (!this.#awaitingReceipt.has(key)) this.#requestCounter.endWithAdmission(key, code);

    const isNewlyAccepted = code === 'pooled' || code === 'queued';
    if (!isNewlyAccepted) this.account.surcharge(this.account.prices.frame);

    // A state from peers may put the core above the delivered head, and may be the reason for these two verdicts.
    const needsCoreHeight = code === 'expired' || code === 'sequence-passed';
    const { height } = needsCoreHeight ? replica.explain() : replica.head();
    this.#sendQueue.queueAdmission({ digest, code, height });
  }

  #countRefusal(code: string): void {
    this.#gateway.meter.count('synod_client_refusals_total', { code });
  }

  #disconnect(code: string): void {
    if (!this.#isOpen) return;
    this.#countRefusal(code);

    // Earlier answers are still valid, so send them.
    if (code !== 'reader-stalled') this.#sendQueue.flush();
    this.#socket.close(code);
    this.onClose();
  }

  #isWritable(): boolean {
    return this.#socket.bufferedBytes <= this.#gateway.limits.bufferedBytesHigh;
  }

  #isFrameQueueFull(): boolean {
    const { queuedFramesMax, queuedBytesMax } = this.#gateway.limits;
    return this.#frames.length >= queuedFramesMax || this.#framesBytes >= queuedBytesMax;
  }

  #pauseReading(): void {
    if (this.#paused) return;
    this.#paused = true;
    this.#socket.pause();
  }

  #resumeReading(): void {
    if (!this.#paused || !this.#isOpen) return;
    this.#paused = false;
    this.#socket.resume();
  }
}

function toMapKey(digest: Bytes): string {
  return Buffer.from(digest.buffer, digest.byteOffset, digest.length).toString('latin1');
}
