// Submits transactions from HTTP as bundles, signed with one client key (submitters.ts). Requests that arrive together share a bundle and
// its signature.
//
// Each of a few sessions has at most one bundle in flight. So a refused bundle leaves no gap: the next bundle reuses its sequence, and
// nothing is submitted twice. A refused client will retry. So a request is refused only if its transactions certainly were not ordered and
// never will be.

import { randomSession } from '../../client/runtime.ts';
import { isSoonForgotten, lacksRoom, type NoRoom, validBlocksOf } from '../../client/submit/session-rules.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { assert } from '../../protocol/base/assert.ts';
import { asHash, asHeight, type Hash, type Height } from '../../protocol/base/types.ts';
import { type AccessProblem, isSelfAuthorised } from '../../protocol/engine/grants.ts';
import { isControlSound } from '../../protocol/verify/verify.ts';
import { decodeBundle, encodeBundlePayload, isRefusal } from '../../protocol/wire/codec.ts';
import { deferred } from '../deferred.ts';
import type { Delivered } from '../gateway/block-source.ts';
import type { PoolShares } from '../gateway/pool-shares.ts';
import type { ReceiptTracker, ReceiptWaiter, TrackerCode } from '../gateway/receipt-tracker.ts';
import { writeProblem } from '../gateway/write-access.ts';
import type { ReplicaPort } from '../ports.ts';
import type { Submission } from './submission.ts';

const sessionsMax = 8;
/** How long a bundle is valid, in blocks. An expired bundle is never ordered, so its transactions may be sent again. */
const validBlocksWanted = 3584;
/** New sessions tried for one request before it is given up. */
const attemptsMax = 3;

/** Why transactions were not taken, or will never be ordered. */
export type SubmitRefusal = 'busy' | 'draining' | NoRoom | AccessProblem | 'control-refused' | 'not-ordered';

/** The bundle that carries the transactions of a request. */
export interface CarryingBundle {
  readonly digest: Hash;
  /** Index in the bundle of the request's first transaction. */
  readonly firstInBundle: number;
}

export interface CommittedJob extends CarryingBundle {
  /** Null if the bundle may be in blocks that this replica lacks. If there is a receipt, another replica has it. */
  readonly delivered: Delivered | null;
}

type Outcome<T> = T | { readonly refused: SubmitRefusal };

/** The pending transactions of one request. Both promises always resolve, unless the replica makes no more progress. */
export interface Job {
  readonly transactions: readonly Bytes[];
  readonly accepted: Promise<Outcome<CarryingBundle>>;
  readonly committed: Promise<Outcome<CommittedJob>>;
  /** Set when the job's bundle is signed. Null until then. */
  readonly placed: CarryingBundle | null;
}

interface OpenJob extends Job {
  placed: CarryingBundle | null;
  readonly address: string;
  readonly bundleBytes: number;
  attempts: number;
  accept(outcome: Outcome<CarryingBundle>): void;
  commit(outcome: Outcome<CommittedJob>): void;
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
  /** The decided height at signing. The bundle can only be in a higher block. */
  readonly above: Height;
  /** True once the bundle was pooled. From then on, other replicas may have it. */
  isOut: boolean;
}

interface Landed extends Flight {
  readonly session: Session;
}

export class Submitter implements ReceiptWaiter {
  readonly #replica: ReplicaPort;
  readonly #tracker: ReceiptTracker;
  readonly #signer: ClientSigner;
  readonly #sessions: Session[] = Array.from({ length: sessionsMax }, newSession);
  readonly #byDigest = new Map<string, Session>();
  #queue: OpenJob[] = [];
  readonly #shares: PoolShares;
  #scheduled = false;
  #draining = false;

  constructor(options: {
    readonly replica: ReplicaPort;
    readonly tracker: ReceiptTracker;
    readonly signer: ClientSigner;
    /** The bytes of queued requests, by address. */
    readonly shares: PoolShares;
  }) {
    this.#replica = options.replica;
    this.#tracker = options.tracker;
    this.#signer = options.signer;
    this.#shares = options.shares;
  }

  /** Returns why the grants forbid these transactions under this submitter's key, or null. */
  forbids({ transactions }: Pick<Submission, 'transactions'>): AccessProblem | null {
    return writeProblem(this.#replica, { client: this.#signer.publicKey, transactions });
  }

  submit({ transactions, bundleBytes }: Submission, address: string): Job | { readonly refused: SubmitRefusal } {
    if (this.#draining) return { refused: 'draining' };
    if (!this.#shares.hasRoom(address)) return { refused: 'busy' };
    // Peers would punish this replica for an invalid control transaction, as for a bad signature.
    if (!isControlSound({ transactions }, this.#replica.crypto, this.#replica.document))
      return { refused: 'control-refused' };
    const forbidden = this.forbids({ transactions });
    if (forbidden !== null) return { refused: forbidden };
    const job = openJob(transactions, bundleBytes, address);
    this.#queue.push(job);
    this.#shares.hold(address, bundleBytes);
    this.#schedule();
    return job;
  }

  /** Withdraws a queued request. Returns false if it is already in a bundle. */
  withdraw(job: Job): boolean {
    const index = this.#queue.findIndex(({ committed }) => committed === job.committed);
    if (index < 0) return false;
    for (const queued of this.#queue.splice(index, 1)) {
      this.#shares.hold(queued.address, -queued.bundleBytes);
      // Answer the requests that joined this job, and free its Idempotency-Key.
      refuse(queued, 'busy');
    }
    return true;
  }

  drain(): void {
    this.#draining = true;
    for (const job of this.#queue) refuse(job, 'draining');
    this.#queue = [];
  }

  /**
   * [EPO-15] Called when the epoch has ended. Bundles in flight continue in the next epoch, without this submitter. Their clients are told
   * at once where to ask for the receipt.
   */
  handOver(): void {
    this.drain();
    for (const { flight } of this.#sessions) {
      const landed = flight === null ? null : this.#land(flight.digest);
      if (landed !== null) this.#elsewhere(landed);
    }
  }

  // ---- from the tracker ----

  delivered(bundles: readonly Delivered[]): void {
    for (const delivered of bundles) {
      const landed = this.#land(delivered.bundle.digest);
      if (landed === null) continue;
      landed.session.sequence += 1;
      for (const job of landed.jobs) {
        const placed = placeOf(job);
        job.accept(placed);
        job.commit({ ...placed, delivered });
      }
    }
    this.#schedule();
  }

  admission(digest: Hash, code: TrackerCode, final: boolean): void {
    const flight = this.#byDigest.get(toHex(digest))?.flight;
    if (flight === undefined || flight === null) return;
    if (!final) {
      flight.isOut = true;
      for (const job of flight.jobs) if (job.placed !== null) job.accept(job.placed);
      return;
    }
    // Keep the session occupied until the lookup ends. Otherwise the next bundle would get the same sequence.
    if (code === 'expired') return void this.#expired(digest);
    const landed = this.#land(digest);
    if (landed === null) return;
    switch (code) {
      case 'sequence-passed':
      case 'busy':
        // Passed: only this process has the key, and it abandons a session if a bundle's outcome is unknown. So this same bundle was
        // ordered, in blocks that a state transfer skipped. Busy: the tracker could not check whether the bundle was ordered.
        return this.#elsewhere(landed);
      case 'not-granted':
      case 'grant-refused':
        // After a change of the grants, another replica could still order its copy.
        return landed.isOut ? this.#elsewhere(landed) : this.#refuseAll(landed.jobs, code);
      case 'sequence-gap':
      case 'sequence-taken':
        // The replicas forgot the session. Retry in a new one.
        renew(landed.session);
        return this.#again(landed.jobs);
      default:
        return this.#refuseAll(landed.jobs, lacksRoom(code) || code === 'control-refused' ? code : 'not-ordered');
    }
  }

  /** Refuses an expired bundle only if all blocks that could hold it were searched. After a state transfer, some may be missing. */
  async #expired(digest: Hash): Promise<void> {
    const looked = await this.#tracker.look(digest).catch(() => null);
    if (looked?.found) return this.delivered([looked.found]);
    const landed = this.#land(digest);
    if (landed === null) return;
    const { session, above, jobs } = landed;
    if (looked === null || looked.lowest > above + 1 || looked.height < session.validUntil)
      return this.#elsewhere(landed);
    this.#refuseAll(jobs, 'not-ordered');
  }

  /** Tells the clients where to ask for the receipt. The bundle may be in blocks that this replica lacks, so a retry could order it twice. */
  #elsewhere({ session, jobs }: Landed): void {
    renew(session);
    for (const job of jobs) {
      const placed = placeOf(job);
      job.accept(placed);
      job.commit({ ...placed, delivered: null });
    }
    this.#schedule();
  }

  // ---- out ----

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      this.#fill();
    });
  }

  #fill(): void {
    for (const session of this.#sessions) {
      if (this.#queue.length === 0) return;
      if (session.flight === null) this.#send(session, this.#takeJobs());
    }
  }

  /** Takes as many queued requests as fit into one bundle, at least one. */
  #takeJobs(): OpenJob[] {
    const { bundleBytesMax, bundleTransactionsMax } = this.#replica.document.parameters;
    let bytes = 0;
    let transactions = 0;
    let count = 0;
    for (const job of this.#queue) {
      bytes += job.bundleBytes;
      transactions += job.transactions.length;
      // [EPO-8] A control or grant transaction gets its own bundle, so that no other request is refused with it.
      const isAlone = isSelfAuthorised(job);
      if (count > 0 && (bytes > bundleBytesMax || transactions > bundleTransactionsMax || isAlone)) break;
      this.#shares.hold(job.address, -job.bundleBytes);
      count += 1;
      if (isAlone) break;
    }
    return this.#queue.splice(0, count);
  }

  #send(session: Session, jobs: readonly OpenJob[]): void {
    const { crypto, document } = this.#replica;
    const { height } = this.#replica.head();
    const validBlocks = (sequence: number) => validBlocksOf(sequence, validBlocksWanted, document.parameters);
    if (session.sequence > 1 && isSoonForgotten(session.validUntil - height, validBlocks(session.sequence - 1)))
      renew(session);
    const validUntil = height + validBlocks(session.sequence);
    const payload = encodeBundlePayload({
      client: this.#signer.publicKey,
      session: session.id,
      sequence: session.sequence,
      validUntil: asHeight(validUntil),
      transactions: jobs.flatMap((job) => job.transactions),
    });
    const digest = asHash(crypto.sha256(payload));
    const signature = this.#signer.signBundle(digest);
    const bundle = decodeBundle({ payload, signature }, { sha256: crypto.sha256, parameters: document.parameters });
    // The transactions were checked against the limits of an earlier epoch.
    if (isRefusal(bundle)) return this.#refuseAll(jobs, 'not-ordered');
    let firstInBundle = 0;
    for (const job of jobs) {
      job.placed = { digest, firstInBundle };
      firstInBundle += job.transactions.length;
    }
    session.validUntil = validUntil;
    session.flight = { digest, jobs, above: height, isOut: false };
    this.#byDigest.set(toHex(digest), session);
    if (this.#tracker.wait(digest, this) && this.#replica.submit(bundle)) return;
    this.#tracker.forget(digest, this);
    this.#land(digest);
    this.#refuseAll(jobs, 'busy');
  }

  /** The bundle is no longer in flight. */
  #land(digest: Hash): Landed | null {
    const key = toHex(digest);
    const session = this.#byDigest.get(key);
    const flight = session?.flight ?? null;
    if (session === undefined || flight === null) return null;
    this.#byDigest.delete(key);
    session.flight = null;
    return { ...flight, session };
  }

  #again(jobs: readonly OpenJob[]): void {
    const retried: OpenJob[] = [];
    for (const job of jobs) {
      job.attempts += 1;
      if (job.attempts >= attemptsMax || this.#draining) refuse(job, 'not-ordered');
      else {
        job.placed = null;
        this.#shares.hold(job.address, job.bundleBytes);
        retried.push(job);
      }
    }
    this.#queue = [...retried, ...this.#queue];
    this.#schedule();
  }

  #refuseAll(jobs: readonly OpenJob[], refused: SubmitRefusal): void {
    for (const job of jobs) refuse(job, refused);
    this.#schedule();
  }
}

function newSession(): Session {
  // Random, so that two processes with the same key never share a session.
  return { id: randomSession(), sequence: 1, validUntil: 0, flight: null };
}

function renew(session: Session): void {
  Object.assign(session, newSession());
}

function openJob(transactions: readonly Bytes[], bundleBytes: number, address: string): OpenJob {
  const accepted = deferred<Outcome<CarryingBundle>>();
  const committed = deferred<Outcome<CommittedJob>>();
  return {
    transactions,
    bundleBytes,
    address,
    placed: null,
    attempts: 0,
    accepted: accepted.promise,
    committed: committed.promise,
    accept: accepted.resolve,
    commit: committed.resolve,
  };
}

function placeOf({ placed }: OpenJob): CarryingBundle {
  assert(placed !== null, 'a job in flight has its place');
  return placed;
}

function refuse(job: OpenJob, refused: SubmitRefusal): void {
  job.accept({ refused });
  job.commit({ refused });
}
