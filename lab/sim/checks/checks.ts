// The safety properties that must hold at every step, whatever fails. This is the main file of checks/.
// world/cluster.ts reports all that honest replicas send, store and decide, and the first violation throws
// (failure.ts).
//
// A buggy replica would give a wrong account of itself. So the checks keep their own history, which no crash or lost
// disk erases, and never trust a replica's counting. They compute the base of a view and the order of a session
// themselves, and verify certificates as a third party would.
//
// The history has two parts:
//   - For each replica: what it has signed at each position (such as phase, view and height), the views that it has
//     left, and its highest commit. A replica must never contradict these, even after a restart.
//   - For the cluster: one shared chain. The first honest decision at a height defines the block, and every later
//     decision must equal it. No bundle is in the chain twice, and each session is in sequence.
//
// Example: node-2 sends a prepare for block A at view 1, height 5, and crashes. A bug loses the record of that vote,
// and after the restart node-2 prepares block B there. The chain would fork only with more bad luck, but the checks
// fail at the second message.
//
// There are three exceptions. Liars are not checked. A replica that unknowingly runs on an older disk may contradict
// what it forgot (`saidUnknowing`). With more than f liars, a fork is recorded instead of failing the run (`mayFork`).
//
// The other files of this folder:
//   durable.ts             a pledge (a message that binds its sender) is on disk before it is sent
//   ballot-checks.ts       the messages of Paxos and Raft
//   model-checks.ts        each PBFT message is a step of the proved model
//   linearizability.ts     the order of the clients' reads and writes
//   stored-logs.ts         after a run, each log convinces an offline client
//   lost-blocks.ts         a recovery loses only the blocks that its plan names
//   bounds-of-progress.ts  the numbers that trials/ and search/ measure against
//   excuses.ts             the cases in which a check rests, or allows more than usual
//   coverage.ts            for how long a run has checked each bound of progress

import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { heightsMax } from '../../../keys/guard/marks.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { proofKindOf } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Block, BlockHeader } from '../../../protocol/chain/block.ts';
import type { Decided, Ready } from '../../../protocol/core.ts';
import { sessionKey } from '../../../protocol/engine/client-sessions.ts';
import { MEMPOOL_LIMITS } from '../../../protocol/engine/mempool-limits.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { controlIn } from '../../../protocol/verify/epoch-chain.ts';
import type { EpochProof } from '../../../protocol/verify/epoch-proof.ts';
import {
  type VerifyContext,
  verifyCertificate,
  verifyCheckpoint,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import { decodeCheckpointCertificate, isRefusal } from '../../../protocol/wire/codec.ts';
import type {
  NewView,
  ReplicaMessage,
  SignedMessage,
  ViewChange,
  Vote,
} from '../../../protocol/wire/replica-messages.ts';
import { fail } from '../failure.ts';
import { originOf, signingFactsOf } from '../signing-facts.ts';
import { BallotChecks, inEpoch } from './ballot-checks.ts';
import { type Durable, isAbove, mustBeDurable, type ViewAndHeight } from './durable.ts';
import { isExcused } from './excuses.ts';
import { Linearizability } from './linearizability.ts';

export { CHECKS, CheckFailure, type CheckName, fail } from '../failure.ts';

/** Limits the undecided blocks on a disk. Failed views leave some behind until their height is decided. */
const UNDECIDED_ON_DISK_MAX = 4096;

/** The history of one replica's messages, across restarts. */
interface Said {
  readonly votes: Map<string, string>;
  /** The replica has abandoned the views below this one, and must not vote in them. */
  givenUp: number;
  /** The epoch of `givenUp` and `committed`. */
  epoch: number;
  /** The last epoch in which the replica signed a binding message. */
  boundIn: number;
  /** The highest height of any vote. */
  votedTo: number;
  /** The highest commit it signed. */
  committed: { readonly view: number; readonly height: number } | null;
  /** The highest view that the replica has reported since its last restart. */
  statusView: number;
  deliveredTo: number;
}

interface SessionSeen {
  readonly last: number;
  readonly expires: number;
}

export class Checks {
  /**
   * Set if more than f replicas lie.
   * Honest replicas may then decide two chains, but must never produce evidence against themselves.
   */
  mayFork = false;
  /** Heights at which an honest replica's decision differs from the first decision. */
  readonly forks: { readonly replica: ReplicaId; readonly height: number }[] = [];
  /** The chain that all honest replicas share, in hex, by height. */
  readonly chain = new Map<number, string>();
  /** The height of each bundle, by digest in hex. */
  readonly executed = new Map<string, number>();
  /** The headers of the shared chain, from height 1. */
  readonly headers: BlockHeader[] = [];
  /** By epoch: the proof of its end, as an honest replica has decided it. */
  readonly ends = new Map<number, EpochProof>();
  readonly #blocks = new Map<number, Bytes>();
  readonly #contextOf: (epoch: number) => VerifyContext | undefined;
  readonly #durable: (replica: ReplicaId) => Durable;
  readonly #said: Said[];
  readonly #sessions = new Map<string, SessionSeen>();
  /** The base of each view with an honest primary, computed from its new-view. */
  readonly #bases = new Map<string, Certificate | null>();
  readonly #certified = new Map<string, string>();
  /** Caches the last verified certificate by phase and height: most replicas build identical ones. */
  readonly #proved = new Map<Certificate['phase'], Map<number, Certificate>>();
  readonly #ballots = new BallotChecks((replica, position, what) => this.#mark(replica, position, what));
  /** The results that clients saw, in order of time. */
  readonly history = new Linearizability(() => this.chain.size);
  readonly #acknowledged = new Map<string, number>();
  #highestAcknowledged = 0;
  /** The latest time of any block in the shared chain. */
  #latestTime = 0;

  /** @param contextOf returns an epoch's verification context; undefined if no replica has reached the epoch */
  constructor(
    contextOf: (epoch: number) => VerifyContext | undefined,
    n: number,
    durable: (replica: ReplicaId) => Durable,
  ) {
    this.#contextOf = contextOf;
    this.#durable = durable;
    this.#said = Array.from({ length: n }, () => ({
      votes: new Map(),
      epoch: 0,
      boundIn: 0,
      givenUp: 0,
      votedTo: 0,
      committed: null,
      statusView: 0,
      deliveredTo: 0,
    }));
  }

  /** Records a restart. The replica's status may fall back to its durable state, but its signatures stay binding. */
  booted(replica: ReplicaId, height: number, epoch: number, forgets = false): void {
    const said = this.#said[replica]!;
    // [EPO-19] A replica with an older log may start, without voting, in an epoch that it had left.
    if (epoch < said.epoch && !isExcused('older-log', forgets))
      fail('views-never-run-back', `node-${replica} starts in epoch ${epoch}, after ${said.epoch}`);
    // In a new epoch views restart, and the locked block is decided.
    if (epoch > said.epoch) {
      said.epoch = epoch;
      said.givenUp = 0;
      said.committed = null;
    }
    said.statusView = 0;
    said.deliveredTo = height;
  }

  /** [REC-6] Without its log, a replica knows only the epochs in which its guard has signed. */
  lostLog(replica: ReplicaId): void {
    const said = this.#said[replica]!;
    said.epoch = said.boundIn;
  }

  /** Records an installed checkpoint. Deliveries continue above it. */
  installed(replica: ReplicaId, height: number): void {
    this.#said[replica]!.deliveredTo = height;
  }

  /** Checks a message that an honest replica sends. */
  said(replica: ReplicaId, signed: SignedMessage<ReplicaMessage>, isOwn = signed.sender === replica): void {
    const facts = isOwn ? signingFactsOf(signed) : undefined;
    if (!isOwn || facts?.looked === true) return;
    if (facts !== undefined) facts.looked = true;
    const { message, payload } = signed;
    const said = this.#said[replica]!;
    this.#isDurable(replica, message);
    switch (message.kind) {
      case 'status':
        if (message.view < said.statusView)
          fail('views-never-run-back', `node-${replica} reports view ${message.view}, after ${said.statusView}`);
        said.statusView = message.view;
        return;
      case 'pre-prepare': {
        const { header, hash } = message.block;
        const { epoch, height } = header;
        return this.#vote(replica, { kind: 'prepare', epoch, view: message.view, height, hash });
      }
      case 'prepare':
      case 'commit':
        return this.#vote(replica, message);
      case 'checkpoint':
        return this.#mark(replica, `checkpoint ${message.height}`, toHex(message.hash) + toHex(message.stateDigest));
      case 'view-change':
      case 'new-view':
        this.#mark(replica, `${inEpoch(message)}${message.kind} ${message.view}`, toHex(payload));
        this.#verifyContent(replica, signed);
        if (message.kind === 'view-change') return this.#givesUp(replica, message);
        this.#bases.set(`${inEpoch(message)}${message.view}`, baseOf(message));
        return;
      case 'blocks':
      case 'checkpoint-proof':
        return this.#verifyContent(replica, signed);
      default:
        return this.#ballots.said(replica, message, said);
    }
  }

  /**
   * Records a message of a rolled-back replica.
   * The message may contradict forgotten ones, but later messages must not contradict it.
   */
  saidUnknowing(replica: ReplicaId, { message, payload }: SignedMessage<ReplicaMessage>): void {
    const said = this.#said[replica]!;
    const epoch = 'epoch' in message ? Number(message.epoch) : 0; // every binding message has one
    const at = inEpoch({ epoch });
    const isOfNow = epoch === said.epoch;
    const note = (position: string, what: string) => {
      if (!isExcused('older-disk')) return this.#mark(replica, position, what);
      const before = said.votes.get(position);
      // After two different values, any further signature at this position fails the check.
      said.votes.set(position, before === undefined || before === what ? what : 'two things');
    };
    switch (message.kind) {
      case 'pre-prepare': {
        const { header, hash } = message.block;
        said.votedTo = Math.max(said.votedTo, header.height);
        return note(`${at}prepare ${message.view} ${header.height}`, toHex(hash));
      }
      case 'prepare':
      case 'commit': {
        const { kind, view, height, hash } = message;
        said.votedTo = Math.max(said.votedTo, height);
        note(`${at}${kind} ${view} ${height}`, toHex(hash));
        if (isOfNow && kind === 'commit' && (said.committed === null || isAbove(message, said.committed)))
          said.committed = { view, height };
        return;
      }
      case 'checkpoint':
        return note(`checkpoint ${message.height}`, toHex(message.hash) + toHex(message.stateDigest));
      case 'view-change':
        if (isOfNow) said.givenUp = Math.max(said.givenUp, message.view);
        return note(`${at}view-change ${message.view}`, toHex(payload));
      case 'new-view':
        // A faulty primary can build two valid new-views from different view-changes (PBFT-NV-2).
        this.#bases.delete(`${inEpoch(message)}${message.view}`);
        return note(`${at}new-view ${message.view}`, toHex(payload));
      default:
        return;
    }
  }

  /**
   * [REC-3] [REC-4] Checks at the end of a quarantine that the replica's abstention covers all that its key ever
   * signed.
   */
  readmitted(replica: ReplicaId, { view, height }: ViewAndHeight): void {
    const { votedTo, givenUp } = this.#said[replica]!;
    if (votedTo > height)
      fail('readmitted-above-votes', `node-${replica} votes again above height ${height}, and has voted at ${votedTo}`);
    // [REC-4] The replica may have requested the next view.
    // It enters that view on the others' requests, and does not request it again.
    if (givenUp > view + 1)
      fail('readmitted-above-votes', `node-${replica} votes again above view ${view}, and has asked for ${givenUp}`);
  }

  /** Checks that a core's own pledge is durable when the core counts it. A sent pledge was checked already. */
  counted(replica: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    if (signingFactsOf(signed)?.looked !== true) this.#isDurable(replica, signed.message);
  }

  #isDurable(replica: ReplicaId, message: ReplicaMessage): void {
    const protocol = this.#contextOf(this.#said[replica]!.epoch)?.protocol;
    mustBeDurable(replica, message, this.#durable(replica), { ballots: this.#ballots, protocol });
  }

  /**
   * Checks a prepare or a commit against the views that the replica has left, the base of its view,
   * and its earlier votes.
   */
  #vote(replica: ReplicaId, vote: Omit<Vote, 'epoch'> & { readonly epoch: number }): void {
    const { kind: phase, epoch, view, height, hash } = vote;
    const said = this.#said[replica]!;
    // [EPO-12] A retransmission after the next epoch has begun. The views of its epoch no longer count.
    if (epoch < said.epoch) return this.#mark(replica, `${inEpoch(vote)}${phase} ${view} ${height}`, toHex(hash));
    if (view < said.givenUp)
      fail('views-never-run-back', `node-${replica} votes in view ${view}, which it gave up for ${said.givenUp}`);
    const base = this.#bases.get(`${inEpoch(vote)}${view}`) ?? null;
    if (base !== null && (height < base.height || (height === base.height && !equalBytes(hash, base.hash))))
      fail(
        'base-is-kept',
        `node-${replica} votes at height ${height} of view ${view}, against its base at ${base.height}`,
      );
    this.#mark(replica, `${inEpoch(vote)}${phase} ${view} ${height}`, toHex(hash));
    said.votedTo = Math.max(said.votedTo, height);
    if (phase === 'commit' && (said.committed === null || isAbove({ view, height }, said.committed)))
      said.committed = { view, height };
  }

  /** Records what the replica has signed at a position. Fails if it has signed something else there before. */
  #mark(replica: ReplicaId, position: string, what: string): void {
    const said = this.#said[replica]!;
    const { votes } = said;
    said.boundIn = said.epoch;
    const before = votes.get(position);
    if (before !== undefined && before !== what)
      fail('one-vote-per-position', `node-${replica} signed two different things at one position: ${position}`);
    votes.set(position, what);
  }

  /**
   * Returns what an honest replica signed at a position, if anything. Example: `prepare 1 2` for view 1 and height 2.
   */
  signedBy(replica: ReplicaId, position: string): string | undefined {
    return this.#said[replica]!.votes.get(position);
  }

  /** PBFT-VC-2: a replica that signed a commit must show its prepared certificate, or a later one. */
  #givesUp(replica: ReplicaId, { view, prepared, commit }: ViewChange): void {
    const said = this.#said[replica]!;
    said.givenUp = Math.max(said.givenUp, view);
    if (said.committed !== null && (prepared === null || isAbove(said.committed, prepared))) {
      const { height, view: at } = said.committed;
      fail(
        'lock-is-kept',
        `node-${replica} asks for view ${view} and hides that it prepared height ${height} in view ${at}`,
      );
    }
    for (const certificate of [prepared, commit]) if (certificate !== null) this.#certificate(certificate);
  }

  /** Fails unless a third party could verify the message, with all the proofs inside it. */
  #verifyContent(replica: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    // [EPO-14] A replica may serve blocks or a checkpoint of an earlier epoch. These name their epoch.
    const { message } = signed;
    const own = originOf(signed) ?? this.#said[replica]!.epoch;
    const served = message.kind === 'blocks' ? message.blocks[0]?.block.header : undefined;
    const context = this.#contextOf((message.kind === 'checkpoint-proof' ? message.checkpoint : served)?.epoch ?? own);
    if (context === undefined) return;
    // [EPO-14] The sender signs with its current key, whatever key and number it had in that epoch.
    const key = this.#contextOf(own)?.members[signed.sender]?.publicKey;
    const result = verifyMessage({ ...signed, sender: context.members[0]!.id }, context, key);
    // [REC-22] Only a member that has missed the recovery asks for its base, and that member rightly refuses the proof.
    const isExpected = isRefusal(result) && result.refused === 'certificate-phase' && this.#endsAtPreparedBase(message);
    if (isRefusal(result) && !isExpected)
      fail(
        'certificates-verify',
        `node-${replica} sends a ${signed.message.kind} that does not verify: ${result.refused}`,
      );
  }

  /** True for blocks whose only prepared certificate is the one with which a recovery has ended their epoch. */
  #endsAtPreparedBase(message: ReplicaMessage): boolean {
    if (message.kind !== 'blocks') return false;
    const certificates = [...message.blocks, ...(message.tail ? [message.tail] : [])].map(
      ({ certificate }) => certificate,
    );
    const [prepared, ...others] = certificates.filter((certificate) => certificate?.phase === 'prepare');
    const base = prepared && this.ends.get(prepared.epoch)?.certificate;
    return !!prepared && !!base && others.length === 0 && isSame(base, prepared);
  }

  /** Checks that all certificates of one position name the same block. */
  #certificate({ phase, epoch, view, height, hash }: Certificate): void {
    const position = phase === 'prepare' ? `prepare ${inEpoch({ epoch })}${view} ${height}` : `decided ${height}`;
    const before = this.#certified.get(position);
    const name = toHex(hash);
    if (isExcused('too-many-liars', this.mayFork)) return;
    if (before !== undefined && before !== name)
      fail('one-certificate-per-position', `two certificates for different blocks: ${position}`);
    this.#certified.set(position, name);
  }

  /** Checks that the certificates which an honest replica stores are valid. */
  kept(replica: ReplicaId, { lock, records }: Ready): void {
    const check = (what: string, problem: { readonly refused: string } | null) => {
      if (problem !== null)
        fail('certificates-verify', `node-${replica} keeps ${what} that does not verify: ${problem.refused}`);
    };
    if (lock !== null) {
      check('a prepared certificate', this.#verifyCertificate(lock));
      this.#certificate(lock);
    }
    for (const record of records) {
      if ((record.type !== 'checkpoint' && record.type !== 'reset-to-checkpoint') || record.certificate === null)
        continue;
      check('a checkpoint', this.#verifyCheckpoint(record.certificate));
    }
  }

  /** Returns why an encoded checkpoint certificate is invalid, or null. */
  #verifyCheckpoint(bytes: Bytes): { readonly refused: string } | null {
    const certificate = decodeCheckpointCertificate(bytes);
    if (isRefusal(certificate)) return certificate;
    const context = this.#contextOf(certificate.epoch);
    return context === undefined ? { refused: 'certificate-epoch' } : verifyCheckpoint(certificate, context);
  }

  #verifyCertificate(certificate: Certificate): { readonly refused: string } | null {
    const { phase, epoch, height } = certificate;
    const known = this.#proved.get(phase)?.get(height);
    if (known !== undefined && isSame(known, certificate)) return null;
    const context = this.#contextOf(epoch);
    const problem = context === undefined ? { refused: 'certificate-epoch' } : verifyCertificate(certificate, context);
    if (problem === null) this.#proved.set(phase, (this.#proved.get(phase) ?? new Map()).set(height, certificate));
    return problem;
  }

  /** Checks a decision of an honest replica. */
  decided(replica: ReplicaId, { block, certificate }: Decided): void {
    const said = this.#said[replica]!;
    const { height } = block.header;
    if (height !== said.deliveredTo + 1)
      fail('in-order', `node-${replica} delivers height ${height} after ${said.deliveredTo}`);
    said.deliveredTo = height;
    if (certificate !== null) {
      const problem = this.#verifyCertificate(certificate);
      if (problem !== null)
        fail(
          'certificates-verify',
          `node-${replica} decides height ${height} by a certificate that does not verify: ${problem.refused}`,
        );
      if (
        certificate.phase !== proofKindOf({ protocol: this.#contextOf(certificate.epoch)?.protocol }).phase ||
        certificate.height !== height ||
        !equalBytes(certificate.hash, block.hash)
      )
        fail('certificates-verify', `node-${replica} decides height ${height} by a certificate of another position`);
      this.#certificate(certificate);
      const control = controlIn(block.bundles);
      if (control !== null) this.ends.set(certificate.epoch, { headerBytes: block.headerBytes, certificate, control });
    }
    this.followed(replica, block);
  }

  /**
   * Checks a block that an honest replica received with its proof.
   * If only a liar counted the votes, the block may be new here.
   */
  followed(replica: ReplicaId, block: Block): void {
    const { height } = block.header;
    const before = this.#blocks.get(height);
    const isFork = before !== undefined && !equalBytes(before, block.hash);
    if (isFork && isExcused('too-many-liars', this.mayFork)) this.forks.push({ replica, height });
    else if (isFork)
      fail('one-block-per-height', `two blocks decided at height ${height}: node-${replica} has another one`);
    if (before !== undefined) return;
    if (height !== this.chain.size + 1)
      fail('in-order', `node-${replica} decides height ${height}, and nobody has decided ${height - 1}`);
    this.#blocks.set(height, block.hash);
    this.chain.set(height, toHex(block.hash));
    this.headers.push(block.header);
    const latest = this.#latestTime;
    this.#latestTime = Math.max(latest, block.header.time);
    // Above a fork there is no shared chain to check.
    if (this.forks.length > 0) return;
    for (const bundle of block.bundles) {
      const name = toHex(bundle.digest);
      const at = this.executed.get(name);
      if (at !== undefined) fail('exactly-once', `a bundle was ordered twice, at ${at} and ${height}`);
      this.executed.set(name, height);
      const key = sessionKey(bundle);
      const session = this.#sessions.get(key);
      const last = session !== undefined && session.expires >= height ? session.last : 0;
      if (bundle.sequence !== last + 1)
        fail('session-order', `sequence ${bundle.sequence} of a session follows ${last} at height ${height}`);
      if (bundle.validUntil < height)
        fail('session-order', `a bundle valid until ${bundle.validUntil} is ordered at ${height}`);
      // [SES-12] A node that has any earlier block from after the expiry has said "never".
      if ((bundle.expiresAt ?? latest) < latest)
        fail('session-order', `a bundle that expired at ${bundle.expiresAt} follows a block of the time ${latest}`);
      const expires = Math.max(last === 0 ? 0 : (session?.expires ?? 0), bundle.validUntil);
      this.#sessions.set(key, { last: bundle.sequence, expires });
    }
  }

  /** A client was shown that its bundle is decided. */
  acknowledged(digest: string, height: number): void {
    if (this.executed.get(digest) !== height)
      fail('acknowledged-stays', `a client was told that its bundle is at height ${height}, but it is not`);
    this.history.acknowledged(digest, height);
    this.#acknowledged.set(digest, height);
    this.#highestAcknowledged = Math.max(this.#highestAcknowledged, height);
  }

  get acknowledgedCount(): number {
    return this.#acknowledged.size;
  }

  /** Checks at the end that a healed replica has every acknowledged block. */
  atEnd(replica: ReplicaId, height: number): void {
    if (height < this.#highestAcknowledged)
      fail(
        'acknowledged-stays',
        `node-${replica} ends at height ${height}, and clients were told of ${this.#highestAcknowledged}`,
      );
  }

  /** Checks a replica's use of resources. Called periodically. */
  bounds(replica: ReplicaId, use: ResourceUse): void {
    const { explanation, undecidedOnDisk, marks, inbox, inboxMax } = use;
    const within = (what: string, value: number, max: number) => {
      if (value > max) fail('within-bounds', `node-${replica} holds ${value} ${what}, at most ${max} are allowed`);
    };
    within('bundles in its mempool', explanation.mempool.bundles, MEMPOOL_LIMITS.mempoolBundlesMax);
    within('bytes in its mempool', explanation.mempool.bytes, MEMPOOL_LIMITS.mempoolCostMax);
    within('blocks in flight', explanation.inFlight, use.inFlightMax);
    within('undecided blocks on its disk', undecidedOnDisk, UNDECIDED_ON_DISK_MAX);
    within('marks in its guard', marks, heightsMax);
    within('messages in its inbox', inbox, inboxMax);
    within('decided blocks on its disk', use.decidedOnDisk, use.decidedMax);
  }
}

/** A replica's use of resources, and the limits. */
export interface ResourceUse {
  readonly explanation: Explanation;
  readonly inFlightMax: number;
  readonly undecidedOnDisk: number;
  readonly decidedOnDisk: number;
  readonly decidedMax: number;
  readonly marks: number;
  readonly inbox: number;
  readonly inboxMax: number;
}

/** True if the two certificates are equal, including their signatures and the order of those. */
const isSame = (a: Certificate, b: Certificate): boolean =>
  a.phase === b.phase &&
  a.epoch === b.epoch &&
  a.view === b.view &&
  a.height === b.height &&
  equalBytes(a.hash, b.hash) &&
  a.signatures.length === b.signatures.length &&
  a.signatures.every(({ replica, signature }, i) => {
    const other = b.signatures[i]!; // equal lengths
    return replica === other.replica && equalBytes(signature, other.signature);
  });

/** Recomputes PBFT-NV-2 independently: returns the latest certificate by view, then height. */
function baseOf({ viewChanges }: NewView): Certificate | null {
  let base: Certificate | null = null;
  for (const { message } of viewChanges)
    for (const certificate of [message.commit, message.prepared])
      if (certificate !== null && (base === null || isAbove(certificate, base))) base = certificate;
  return base;
}
