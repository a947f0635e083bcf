// An observer as the APIs and the metrics see it. This class implements the same `ReplicaPort` as a member does, so the
// gateway and the HTTP API serve both roles with the same code. observer.ts reports each block that it has verified.
//
// An observer has no core and no peers. It gives bundles to its relay (gateway/relay.ts), and `explain` fills in
// neutral values: only the epoch, the heights, the mempool and the progress of catching up have a meaning.

import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import type { Hash, Height, Millis, ReplicaId } from '../../protocol/base/types.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Grant } from '../../protocol/chain/grant.ts';
import type { Decided } from '../../protocol/core.ts';
import type { Proven } from '../../protocol/engine/crash-proof.ts';
import { activeGrantAt, type Grants } from '../../protocol/engine/grants.ts';
import type { Observer } from '../../protocol/engine/observer.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { BundleExplanation, Explanation, HeightExplanation, UplinkLoad } from '../../protocol/explanation.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { Relay } from '../gateway/relay.ts';
import type { MemberReachability, Meter, OwnBundle, ReplicaEvents, ReplicaPort } from '../ports.ts';
import { nextBlockTime, QuorumClock } from '../shared/quorum-clock.ts';
import { readHeadCertificate } from './own-log.ts';

/** A refused observer tries again sooner than this. An idle chain sends no block that would show its success. */
const READ_REFUSED_MS = 10_000;

export interface ObserverPortParts {
  readonly observer: Observer;
  readonly genesis: Genesis;
  readonly log: LogStore;
  readonly meter: Meter;
  readonly now: () => Millis;
  /** [CHP-10] An auxiliary follows no blocks, so it keeps no connection to the members. Default: false. */
  readonly isAuxiliary?: () => boolean;
}

/** [EPO-21] Serves the blocks that an observer has followed, and passes submissions on. */
export class ObserverPort implements ReplicaPort {
  readonly crypto = native;
  readonly log: LogStore;
  readonly relay: Relay;
  readonly #parts: ObserverPortParts;
  readonly #subscribers = new Set<ReplicaEvents>();
  readonly #clock = new QuorumClock(() => this.relay.medianSignedTime());
  #head: { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null };
  #highestSeen: Height = asHeight(0);
  /** The first height that the observer has heard of since its start. */
  #firstSeen: Height | undefined;
  /** When the observer last received a block, or fell behind. Null if it is not behind. */
  #behindSince: Millis | null = null;
  #writingSince: Millis | null = null;
  #readRefusedAt: Millis | null = null;

  /**
   * [EPO-21] Returns a port whose head has its certificate from the log.
   * A follower leaves a silent source only if another node shows a certificate for the next block.
   */
  static async open(parts: ObserverPortParts): Promise<ObserverPort> {
    return new ObserverPort(parts, await readHeadCertificate(parts.log));
  }

  private constructor(parts: ObserverPortParts, certificate: Certificate | null) {
    this.#parts = parts;
    this.log = parts.log;
    this.#head = { height: parts.observer.height, hash: parts.observer.hash, certificate };
    this.relay = new Relay({
      ...parts,
      chainState: () => parts.observer.chainState,
      onAdmission: (digest, code) => {
        for (const each of this.#subscribers) each.onAdmission?.(digest, code);
      },
    });
  }

  get genesis(): Genesis {
    return this.#parts.genesis;
  }

  get document(): EpochDocument {
    return this.#parts.observer.document;
  }

  /** A number that no member has. */
  get self(): ReplicaId {
    return asReplicaId(this.#parts.observer.document.members.length);
  }

  /** Records the highest height for which a certificate was seen. */
  recordSeenHeight(height: Height): void {
    this.#firstSeen ??= height;
    if (height <= this.#highestSeen) return;
    this.#highestSeen = height;
    if (height > this.#head.height) this.#behindSince ??= this.#parts.now();
  }

  /** Reports a followed certified run (LOG-22), in the same order as the log gets it. */
  onBlocksApplied(certifiedRun: readonly Decided[]): void {
    const { block, certificate } = certifiedRun.at(-1)!; // never empty
    const { height } = block.header;
    this.#head = { height, hash: block.hash, certificate };
    this.#readRefusedAt = null;
    for (const each of certifiedRun) this.relay.onBundlesDecided(each.block.bundles);

    if (height > this.#highestSeen) this.#highestSeen = height;
    this.#behindSince = height < this.#highestSeen ? this.#parts.now() : null;

    for (const each of this.#subscribers) each.onDecided?.(certifiedRun as Proven[]); // verified by the follower
  }

  /** Reports that a checkpoint has replaced all earlier state. */
  onCheckpointInstalled(height: Height): void {
    this.#head = { height, hash: this.#parts.observer.hash, certificate: null };
    this.#behindSince = height < this.#highestSeen ? this.#parts.now() : null;
    for (const each of this.#subscribers) each.onCoreEvent?.({ type: 'checkpoint-installed', height });
  }

  recordReadRefused(): void {
    this.#readRefusedAt = this.#parts.now();
  }

  isReadRefused(): boolean {
    return this.#readRefusedAt !== null && this.#parts.now() - this.#readRefusedAt < READ_REFUSED_MS;
  }

  setWriting(underWay: boolean): void {
    this.#writingSince = underWay ? this.#parts.now() : null;
  }

  // ---- for the APIs -------------------------------------------------------------------------------------------------

  /** [RLY-2] Takes nothing while the bundle could not reach the members, or its receipt could not come back. */
  submit(bundle: SignedBundle, own?: OwnBundle): boolean {
    if (this.#isBehind || this.memberReachability().isCutOff) return false;
    this.relay.submit(bundle, own);
    return true;
  }

  memberReachability(): MemberReachability {
    const reach = this.relay.countReachableMembers();
    return this.#parts.isAuxiliary?.() ? { ...reach, isCutOff: false } : reach;
  }

  uplinkLoad(): UplinkLoad {
    return this.relay.uplinkLoad();
  }

  /**
   * True if more than a window of certified blocks is missing, or if a missing block has not come for a view timeout.
   * After a start even a few missing blocks may be old, and hold a user's grant.
   */
  get #isBehind(): boolean {
    const { viewTimeoutMs, window } = this.document.parameters;
    const waitedMs = this.#behindSince === null ? 0 : this.#parts.now() - this.#behindSince;
    const { height } = this.#head;
    return height < (this.#firstSeen ?? 0) || this.#highestSeen > height + window || waitedMs > viewTimeoutMs;
  }

  /** Always refuses, because no member would confirm an observer's read. */
  readPoint(): ReturnType<ReplicaPort['readPoint']> {
    return Promise.resolve({ refused: 'reads-unsupported' });
  }

  explain(): Explanation {
    const { document } = this.#parts.observer;
    const { viewTimeoutMs, window } = document.parameters;
    const { height, hash } = this.#head;
    const isBehind = this.#isBehind;
    const since = this.#behindSince;

    return {
      at: this.#parts.now(),
      epoch: document.epoch,
      view: asView(0),
      primary: document.firstPrimary,
      self: this.self,
      phase: isBehind ? 'catching-up' : 'idle',
      height,
      hash,
      stable: asHeight(0),
      highestSeen: asHeight(Math.max(this.#highestSeen, height)),
      mempool: { bundles: this.relay.mempool.bundles, bytes: this.relay.mempool.bytes },
      inFlight: 0,
      waits: [],
      viewChanges: 0,
      timeoutMs: viewTimeoutMs,
      baseTimeoutMs: viewTimeoutMs,
      // An observer does not vote.
      quorum: 0,
      window,
      catchUp: since === null || !isBehind ? null : { since, what: 'blocks', asked: [], skipped: [], chunks: null },
      clock: null,
      pace: null,
      stalls: { loop: null, disk: null, loopMs: 0, diskMs: 0 },
      proven: [],
      disks: { low: [], lowMax: 0 },
      peers: [],
    };
  }

  chainTime(): number {
    return this.#parts.observer.chainState.head.header.time;
  }

  quorumTime(): number | null {
    return this.#clock.now();
  }

  grants(): Grants {
    return this.#parts.observer.grants();
  }

  grantOf(key: Uint8Array): Grant | null {
    return activeGrantAt(this.grants(), key, nextBlockTime(this));
  }

  explainHeight(height: Height): HeightExplanation {
    return { height, stage: this.#stageOf(height), view: asView(0), candidates: [] };
  }

  #stageOf(height: Height): HeightExplanation['stage'] {
    if (height > this.#head.height) return 'unknown';
    return isBlockMissing(this.log, height) ? 'pruned' : 'decided';
  }

  explainBundle(): BundleExplanation {
    return { digest: null, transaction: null, height: null, mempool: null };
  }

  currentWriteMs(): number {
    return this.#writingSince === null ? 0 : this.#parts.now() - this.#writingSince;
  }

  head(): { readonly height: Height; readonly hash: Hash; readonly certificate: Certificate | null } {
    return this.#head;
  }

  subscribe(events: ReplicaEvents): () => void {
    this.#subscribers.add(events);
    return () => this.#subscribers.delete(events);
  }

  drain(): Promise<void> {
    this.relay.close();
    return Promise.resolve();
  }
}

export const monotonicNow = (): Millis => asMillis(Math.floor(performance.now()));
