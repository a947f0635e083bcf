// Submits transactions from HTTP as bundles, signed with one client key (submitters.ts). The submitter does
// for an HTTP user what the SDK does for its caller. Requests that arrive together share a bundle and its signature.
//
// A request is a `Job`. It waits in the queue, is then *in flight* in a signed bundle, and ends in one of three ways:
//   - Delivered: the bundle is decided, and the job has its receipt.
//   - Refused: the transactions certainly were not ordered and never will be. A refused client will retry, so nothing
//     less than certainty allows a refusal. The exception is `app-refused` at an observer, which invites no retry.
//   - Unknown: the bundle may be in blocks that this replica lacks. The client is told where to ask for the receipt,
//     and the session is abandoned.
//
// Each session has at most one bundle in flight. So a refused bundle leaves no gap: the next bundle reuses its sequence
// number, and nothing is submitted twice. More bundles in flight need more sessions.
//
// Eight bundles may be in flight, and more if they are full. That suits short paths and full uplinks, which need few
// and large bundles. On a long path a light load would wait until one of the eight is decided, so further bundles are
// *paced*: one leaves in each gap. Their number follows the shortest flight, which has met no queue. So distance
// allows more bundles, and congestion does not.
//
// Example: four members, and a shortest flight of 200 ms. A bundle may leave every 10 ms, and 40 may be in flight.

import { randomSessionId } from '../../client/runtime.ts';
import {
  bundleValidityBlocks,
  isCapacityRefusal,
  isSessionNearExpiry,
  type NoRoom,
} from '../../client/submit/session-rules.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { assert } from '../../protocol/base/assert.ts';
import { asHash, asHeight, type Hash } from '../../protocol/base/types.ts';
import { type Gathering, newGathering, recordDecision, updateHold } from '../../protocol/engine/gathering.ts';
import { type AccessProblem, isSelfAuthorised } from '../../protocol/engine/grants.ts';
import { isControlValid } from '../../protocol/verify/verify.ts';
import { decodeBundle, encodeBundlePayload, isRefusal } from '../../protocol/wire/codec.ts';
import type { AddressQuota } from '../gateway/address-quota.ts';
import type { DecidedBundle } from '../gateway/receipt-maker.ts';
import type { Lifetime, ReceiptTracker, ReceiptWaiter, TrackerCode } from '../gateway/receipt-tracker.ts';
import type { BundleSender, UplinkQueue } from '../gateway/uplink-queue.ts';
import { checkWriteAccess } from '../gateway/write-access.ts';
import type { ReplicaPort } from '../ports.ts';
import { nextBlockTime } from '../shared/quorum-clock.ts';
import { type QueuedRequest, RequestQueue } from './request-queue.ts';
import type { Submission } from './submission.ts';

/** Bundles in flight that need not be full. Later requests wait, and so share a signature. */
const flightsUsual = 8;
/** Paced bundles in flight. Each one has a session, which takes an entry in every replica's table. */
const flightsPacedMax = 64;
/** Pacing goes on while flights take up to this many times as long as the shortest. */
const pacedSlack = 2;
/** Small bundles on a long path need this many to keep the uplink busy. */
const flightsMax = 256;
/** Keeps large bundles within this replica's part of the mempools. */
const flightBytesMax = 16 << 20;
/** A bundle that takes longer is waiting in some queue, and more bundles would only lengthen that queue. */
const flightMsMax = 3_000;
/** The part of its time limit that a request may spend in the queue. The rest is for ordering it. */
const queuedPartMax = 0.75;
/** Control and grant transactions share this name instead of an address, so that a full share does not stop them. */
const URGENT = 'urgent';
/** How long a bundle is valid, in blocks. An expired bundle is never ordered, so its transactions may be sent again. */
const validBlocksWanted = 3584;
/** [SES-12] A bundle also expires by time, because a quiet chain may never reach that height. */
const EXPIRY_SECONDS = 60;
/** New sessions tried for one request before it is given up. */
const attemptsMax = 3;

/** Why transactions were not taken, or will never be ordered. */
export type SubmitRefusal =
  'busy' | 'draining' | NoRoom | AccessProblem | 'control-refused' | 'not-ordered' | 'app-refused';

/** The bundle that carries the transactions of a request. */
export interface CarryingBundle {
  readonly digest: Hash;
  /** Index in the bundle of the request's first transaction. */
  readonly firstInBundle: number;
  readonly lifetime: Lifetime;
}

export interface CommittedJob extends Pick<CarryingBundle, 'firstInBundle'> {
  /** Null if the bundle may be in blocks that this replica lacks. If there is a receipt, another replica has it. */
  readonly delivered: DecidedBundle | null;
}

export interface Refused {
  readonly refused: SubmitRefusal;
  readonly retryAfterSeconds?: number;
}

/** The end of a job. */
export type JobResult = CommittedJob | Refused;

/** The sender of a request, and what it waits for. */
export interface JobOwner {
  readonly address: string;
  readonly connection?: object | undefined;
  /** How long the request may take. */
  readonly limitMs: number;
  /** [RLY-5] True if the owner also waits until a mempool has the bundle. */
  readonly awaitsAcceptance?: boolean;
  /**
   * Gets the result once, unless the job is withdrawn or the replica makes no more progress. With `awaitsAcceptance`,
   * may get `accepted` before that. It is called outside the submitter's own steps, and must not throw.
   */
  onProgress(progress: JobResult | 'accepted'): void;
}

/** The pending transactions of one request. */
export interface Job {
  readonly transactions: readonly Bytes[];
  /** Set when the job's bundle is signed. Null until then. */
  readonly position: CarryingBundle | null;
  /** Set this before a user learns `position`. The job then never moves to another bundle. */
  isPinnedToBundle?: true;
}

interface OpenJob extends Job, QueuedRequest {
  readonly owner: JobOwner;
  position: CarryingBundle | null;
  attempts: number;
}

interface Session {
  id: number;
  /** The sequence of the bundle in flight, or of the next one. */
  sequence: number;
  /** Height at which the replicas may forget this session (SES-3). */
  validUntil: number;
  flight: Flight | null;
}

interface Flight {
  readonly digest: Hash;
  readonly jobs: readonly OpenJob[];
  readonly lifetime: Lifetime;
  readonly sentAt: number;
  /** True if no other bundle was in flight when this one left. */
  readonly isLone: boolean;
  /** True once the bundle was pooled. From then on, other replicas may have it. */
  wasPooled: boolean;
}

interface EndedFlight extends Flight {
  readonly session: Session;
}

export interface SubmitterParts {
  readonly replica: ReplicaPort;
  readonly tracker: ReceiptTracker;
  readonly uplink: UplinkQueue;
  readonly signer: ClientSigner;
  /** The memory of queued requests, by address. */
  readonly memoryQuota: AddressQuota;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly expirySeconds?: number | undefined;
}

export class Submitter implements ReceiptWaiter, BundleSender {
  readonly #parts: SubmitterParts;
  readonly #replica: ReplicaPort;
  readonly #tracker: ReceiptTracker;
  readonly #signer: ClientSigner;
  readonly #sessions: Session[] = [];
  /** The sessions with a bundle in flight, oldest bundle first. */
  readonly #inFlight = new Map<string, Session>();
  readonly #queue: RequestQueue<OpenJob>;
  readonly #urgentQueue: RequestQueue<OpenJob>;
  /** The shortest flight since the last lone one, and when the last bundle left. */
  #shortestMs = 0;
  #sentAt = 0;
  #gapTimer: NodeJS.Timeout | undefined;
  /** [PACE-7] Counts requests. */
  readonly #gathering: Gathering = newGathering();
  #scheduled = false;
  #draining = false;
  /** False once members have refused what this node has admitted. One request would then spoil the others' bundle. */
  #sharesBundles = true;

  constructor(parts: SubmitterParts) {
    this.#parts = parts;
    this.#replica = parts.replica;
    this.#tracker = parts.tracker;
    this.#signer = parts.signer;
    this.#queue = new RequestQueue(parts.memoryQuota, parts.now);
    this.#urgentQueue = new RequestQueue(parts.memoryQuota, parts.now);
  }

  /** Returns why the grants forbid these transactions under this submitter's key, or null. */
  checkGrant({ transactions }: Pick<Submission, 'transactions'>): AccessProblem | null {
    return checkWriteAccess(this.#replica, { client: this.#signer.publicKey, transactions });
  }

  /** Queues a request, or refuses it. */
  submit({ transactions, bundleBytes }: Submission, owner: JobOwner): Job | Refused {
    const { connection, limitMs } = owner;
    if (this.#draining) return { refused: 'draining' };

    // Refuse at once if the request would time out in the queue. After `excessMs`, the queue is short enough.
    const address = isSelfAuthorised({ transactions }) ? URGENT : owner.address;
    const excessMs = this.#queueOf(address).estimateWaitMs(address) - queuedPartMax * limitMs;
    if (excessMs > 0) return { refused: 'busy', retryAfterSeconds: Math.ceil(excessMs / 1000) };
    if (!this.#parts.memoryQuota.hasRoom(address)) return { refused: 'busy' };

    // Peers would punish this replica for an invalid control transaction, as for a bad signature.
    if (!isControlValid({ transactions }, this.#replica.crypto, this.#replica.document))
      return { refused: 'control-refused' };

    const forbidden = this.checkGrant({ transactions });
    if (forbidden !== null) return { refused: forbidden };

    const job: OpenJob = { transactions, bundleBytes, address, connection, owner, position: null, attempts: 0 };
    this.#queueOf(address).add(job);
    this.#scheduleSend();
    return job;
  }

  #queueOf(address: string): RequestQueue<OpenJob> {
    return address === URGENT ? this.#urgentQueue : this.#queue;
  }

  /** Withdraws a request, and returns true. Returns false if the request is in a bundle, or has ended. */
  tryWithdraw(job: Job): boolean {
    const open = job as OpenJob; // `submit` makes every job
    return this.#queueOf(open.address).delete(open);
  }

  drain(): void {
    this.#draining = true;
    for (const queue of [this.#urgentQueue, this.#queue])
      notifyRefused(queue.takeBatch(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY), 'draining');
  }

  /**
   * [EPO-15] Called when the epoch has ended. Bundles in flight continue in the next epoch, without this submitter.
   * Their clients are told at once where to ask for the receipt.
   */
  onEpochEnded(): void {
    this.drain();
    for (const { flight } of this.#sessions) {
      const ended = flight === null ? null : this.#endFlight(flight.digest);
      if (ended !== null) this.#resolveAsUnknown(ended);
    }
  }

  // ---- from the tracker ----

  onReceipts(bundles: readonly DecidedBundle[]): void {
    const now = this.#parts.now();
    let answered = 0;
    let roundMs = 0;
    for (const delivered of bundles) {
      const ended = this.#endFlight(delivered.bundle.digest);
      if (ended === null) continue;
      ended.session.sequence += 1;
      // A lone bundle shows the present path, even if that has become longer.
      const flightMs = now - ended.sentAt;
      if (ended.isLone || flightMs < this.#shortestMs) this.#shortestMs = flightMs;
      notifyCommitted(ended.jobs, delivered);
      answered += ended.jobs.length;
      roundMs = Math.max(roundMs, flightMs);
    }

    if (answered > 0) recordDecision(this.#gathering, { answered, roundMs, waitMsMax: this.#gatheringMsMax() }, now);
    this.#scheduleSend();
  }

  /** [PACE-7] Returns how long a bundle may wait for returning users. On a long path, bundles are paced instead. */
  #gatheringMsMax(): number {
    const { heartbeatMs } = this.#replica.document.parameters;
    return this.#shortestMs <= heartbeatMs && this.#parts.uplink.isFree ? heartbeatMs / 2 : 0;
  }

  onAdmission(digest: Hash, code: TrackerCode, final: boolean): void {
    const flight = this.#inFlight.get(toHex(digest))?.flight;
    if (flight === undefined || flight === null) return;

    if (!final) {
      flight.wasPooled = true;
      return notifyAccepted(flight.jobs);
    }

    // Keep the session occupied until the lookup ends. Otherwise the next bundle would get the same sequence.
    if (code === 'expired') return void this.#onBundleExpired(flight);

    const ended = this.#endFlight(digest);
    if (ended === null) return;
    switch (code) {
      case 'sequence-passed':
        // Only this process has the key, and it abandons a session if it does not know whether a bundle was ordered.
        // So this same bundle was ordered, in blocks that a state transfer skipped.
        notifyAccepted(ended.jobs);
        return this.#resolveAsUnknown(ended);
      case 'busy':
        // The tracker has closed or could not check whether the bundle was ordered, or an observer has given it up.
        return this.#resolveAsUnknown(ended);
      case 'not-granted':
      case 'grant-refused':
        // After a change of the grants, another replica could still order its copy.
        return ended.wasPooled ? this.#resolveAsUnknown(ended) : this.#refuseJobs(ended.jobs, code);
      case 'app-refused':
        // Only an observer gets this code. A faulty member may still use the bundle's sequence number [RLY-4].
        renewSession(ended.session);
        this.#sharesBundles = false;
        return this.#refuseJobs(ended.jobs, code);
      case 'sequence-gap':
      case 'sequence-taken':
        // The replicas forgot the session. Retry in a new one.
        renewSession(ended.session);
        return this.#requeueJobs(ended.jobs);
      default:
        return this.#refuseJobs(
          ended.jobs,
          isCapacityRefusal(code) || code === 'control-refused' ? code : 'not-ordered',
        );
    }
  }

  /**
   * Refuses an expired bundle only if all blocks that could hold it were searched.
   * After a state transfer, some may be missing.
   */
  async #onBundleExpired({ digest, lifetime }: Flight): Promise<void> {
    const fate = await this.#tracker.findFate(digest, lifetime).catch(() => null);
    if (fate?.is === 'decided') return this.onReceipts([fate.found]);

    const ended = this.#endFlight(digest);
    if (ended === null) return;
    if (fate?.is === 'never') this.#refuseJobs(ended.jobs, 'not-ordered');
    else this.#resolveAsUnknown(ended);
  }

  /**
   * Tells the clients where to ask for the receipt.
   * The bundle may be in blocks that this replica lacks, so a retry could order it twice. This is not an acceptance (RLY-3).
   */
  #resolveAsUnknown({ session, jobs }: EndedFlight): void {
    renewSession(session);
    notifyCommitted(jobs, null);
    this.#scheduleSend();
  }

  // ---- out ----

  #scheduleSend(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      this.#sendQueuedJobs();
    });
  }

  #sendQueuedJobs(): void {
    // A control or grant transaction skips the fair queues. It gets its own bundle, so that no other request is
    // refused with it [EPO-8] [LINK-34].
    while (this.#urgentQueue.bytes > 0 && this.#inFlight.size < flightsMax + flightsUsual)
      this.#signAndSubmitBundle(this.#urgentQueue.takeBatch(0, 0));

    if (this.#queue.size === 0) return;
    const now = this.#parts.now();
    const heldUntil = this.#updateHold(now);
    if (heldUntil > now) return this.#sendAgainAt(heldUntil);

    const { uplink } = this.#parts;
    while (this.#queue.bytes > 0 && uplink.isFree) {
      const sentBytes = this.sendBundle();
      if (sentBytes === 0) return this.#sendAgainAt(this.#nextPacedSendAt());
    }

    // If requests are left, the uplink is full. Its queue calls `sendBundle` when this submitter is next.
    if (this.#queue.bytes > 0) uplink.addSender(this);
  }

  /** [PACE-7] Notes the backlog, and returns until when the queued requests wait for returning users. */
  #updateHold(now: number): number {
    let undecided = 0;
    for (const { flight } of this.#inFlight.values()) undecided += flight?.jobs.length ?? 0;
    const heldUntil = updateHold(this.#gathering, { waiting: this.#queue.size, undecided }, now);

    const isBundleSmall = this.#queue.bytes < this.#replica.document.parameters.bundleBytesMax / 2;
    return isBundleSmall ? heldUntil : now;
  }

  #sendAgainAt(time: number): void {
    const waitMs = time - this.#parts.now();
    clearTimeout(this.#gapTimer);
    if (Number.isFinite(waitMs))
      this.#gapTimer = setTimeout(() => this.#sendQueuedJobs(), Math.max(1, Math.ceil(waitMs))).unref();
  }

  /** Returns when a paced bundle may leave. Infinity if it must wait until another flight has ended. */
  #nextPacedSendAt(): number {
    const spanMs = pacedSlack * this.#shortestMs;
    const gapMs = Math.max(
      this.#parts.uplink.pacingGapMs(this.#replica.document.members.length),
      spanMs / flightsPacedMax,
    );
    const hasPacedSlot = this.#inFlight.size + 1 <= spanMs / gapMs;
    return hasPacedSlot ? this.#sentAt + gapMs : Number.POSITIVE_INFINITY;
  }

  sendBundle(): number {
    const { bundleBytesMax, bundleTransactionsMax } = this.#replica.document.parameters;
    const bytesMax = Math.min(bundleBytesMax, this.#parts.uplink.bundleBytes);
    const queuedBytes = this.#queue.bytes;
    if (queuedBytes === 0 || !this.#canSendAnotherBundle(bytesMax)) return 0;

    // With a limit of 0 bytes, the queue gives exactly one request.
    const jobs = this.#queue.takeBatch(this.#sharesBundles ? bytesMax : 0, bundleTransactionsMax);
    this.#signAndSubmitBundle(jobs);
    return queuedBytes - this.#queue.bytes;
  }

  /** True if one more bundle of this size may be in flight. */
  #canSendAnotherBundle(bundleBytes: number): boolean {
    const inFlight = this.#inFlight.size;
    if (inFlight < flightsUsual || this.#parts.now() >= this.#nextPacedSendAt()) return true;

    // Beyond those, only a full bundle may leave, and only while the oldest one is not stuck in some queue.
    const [oldest] = this.#inFlight.values();
    const oldestFlightMs = this.#parts.now() - (oldest?.flight?.sentAt ?? 0);
    const canFillBundle = this.#queue.bytes >= bundleBytes;
    const isBelowLimit = inFlight < Math.min(flightsMax, flightBytesMax / bundleBytes);
    return canFillBundle && isBelowLimit && oldestFlightMs < flightMsMax;
  }

  /** Signs one bundle for these jobs, and gives it to the replica. */
  #signAndSubmitBundle(jobs: readonly OpenJob[]): void {
    const { height } = this.#replica.head();
    const session = this.#acquireIdleSession(height);
    const validUntil = height + this.#validBlocksFor(session.sequence);
    const expiresAt = nextBlockTime(this.#replica) + 1_000 * (this.#parts.expirySeconds ?? EXPIRY_SECONDS);
    const lifetime = { above: height, validUntil, expiresAt };

    // The bundle can be invalid, because its transactions may have been checked against an earlier epoch's limits.
    const bundle = this.#buildSignedBundle(jobs, session, lifetime);
    if (isRefusal(bundle)) return this.#refuseJobs(jobs, 'not-ordered');
    this.#beginFlight(bundle.digest, jobs, session, lifetime);

    const awaitsAcceptance = jobs.some(isAcceptanceAwaited);
    const isSubmitted =
      this.#tracker.tryAddWaiter(bundle, this, lifetime.above) && this.#replica.submit(bundle, { awaitsAcceptance });
    if (isSubmitted) return;

    // The bundle has not left this node, so a refusal is safe.
    this.#tracker.removeWaiter(bundle.digest, this);
    this.#endFlight(bundle.digest);
    this.#refuseJobs(jobs, 'busy');
  }

  /** Returns a session without a bundle in flight. Renews that session if the replicas may soon forget it. */
  #acquireIdleSession(height: number): Session {
    const areAllBusy = this.#sessions.length === this.#inFlight.size;
    if (areAllBusy) this.#sessions.push(newSession());
    const session = this.#sessions.find(({ flight }) => flight === null);
    assert(session !== undefined, 'there are more sessions than bundles in flight');

    const { sequence, validUntil } = session;
    const expiresSoon = sequence > 1 && isSessionNearExpiry(validUntil - height, this.#validBlocksFor(sequence - 1));
    if (expiresSoon) renewSession(session);
    return session;
  }

  /** Returns for how many blocks a bundle with this sequence number is valid. */
  #validBlocksFor(sequence: number): number {
    return bundleValidityBlocks(sequence, validBlocksWanted, this.#replica.document.parameters);
  }

  /** Returns the bundle as the replicas will decode it, or their refusal. */
  #buildSignedBundle(jobs: readonly OpenJob[], session: Session, { validUntil, expiresAt }: Lifetime) {
    const { crypto, document } = this.#replica;
    const payload = encodeBundlePayload({
      client: this.#signer.publicKey,
      session: session.id,
      sequence: session.sequence,
      validUntil: asHeight(validUntil),
      expiresAt,
      transactions: jobs.flatMap((job) => job.transactions),
    });

    const signature = this.#signer.signBundle(asHash(crypto.sha256(payload)));
    return decodeBundle({ payload, signature }, { sha256: crypto.sha256, parameters: document.parameters });
  }

  /** Gives each job its position in the bundle, and occupies the session. */
  #beginFlight(digest: Hash, jobs: readonly OpenJob[], session: Session, lifetime: Lifetime): void {
    let firstInBundle = 0;
    for (const job of jobs) {
      job.position = { digest, firstInBundle, lifetime };
      firstInBundle += job.transactions.length;
    }

    session.validUntil = lifetime.validUntil;
    this.#sentAt = this.#parts.now();
    const isLone = this.#inFlight.size === 0;
    session.flight = { digest, jobs, lifetime, sentAt: this.#sentAt, isLone, wasPooled: false };
    this.#inFlight.set(toHex(digest), session);
  }

  /** Ends a bundle's flight, and frees its session. Returns null if the bundle is not in flight. */
  #endFlight(digest: Hash): EndedFlight | null {
    const key = toHex(digest);
    const session = this.#inFlight.get(key);
    const flight = session?.flight ?? null;
    if (session === undefined || flight === null) return null;

    this.#inFlight.delete(key);
    session.flight = null;
    return { ...flight, session };
  }

  #requeueJobs(jobs: readonly OpenJob[]): void {
    for (const job of jobs) {
      job.attempts += 1;
      const mayRetry = job.attempts < attemptsMax && !this.#draining && !job.isPinnedToBundle;
      if (mayRetry) {
        job.position = null;
        this.#queueOf(job.address).add(job);
      } else notifyRefused([job], 'not-ordered');
    }
    this.#scheduleSend();
  }

  #refuseJobs(jobs: readonly OpenJob[], refused: SubmitRefusal): void {
    notifyRefused(jobs, refused);
    this.#scheduleSend();
  }
}

function newSession(): Session {
  // Random, so that two processes with the same key never share a session.
  return { id: randomSessionId(), sequence: 1, validUntil: 0, flight: null };
}

function renewSession(session: Session): void {
  Object.assign(session, newSession());
}

/** Tells the owners in one microtask. So the replica first ends its step, and an owner may call the submitter. */
function notifyOwners(jobs: readonly OpenJob[], progressOf: (job: OpenJob) => JobResult | 'accepted'): void {
  queueMicrotask(() => {
    for (const job of jobs) job.owner.onProgress(progressOf(job));
  });
}

const notifyAccepted = (jobs: readonly OpenJob[]) => notifyOwners(jobs.filter(isAcceptanceAwaited), () => 'accepted');
const isAcceptanceAwaited = ({ owner }: OpenJob): boolean => owner.awaitsAcceptance === true;
const notifyRefused = (jobs: readonly OpenJob[], refused: SubmitRefusal) => notifyOwners(jobs, () => ({ refused }));

function notifyCommitted(jobs: readonly OpenJob[], delivered: DecidedBundle | null): void {
  notifyOwners(jobs, ({ position }) => {
    assert(position !== null, 'a job that has ended in a bundle has its position');
    return { firstInBundle: position.firstInBundle, delivered };
  });
}
