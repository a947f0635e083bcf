// A process runs one replica for each epoch (epoch-run.ts). This class presents them as one to the transport, the APIs
// and the metrics (EPO-12, ADR 10). So connections and subscriptions survive an epoch change.
//
// Nearly every method only delegates. The work is in `switchTo`, which switches synchronously, and passes on the input
// that the old replica has not used. daemon/loop/carry-over-queue.ts takes the bundles, and
// daemon/loop/next-epoch.ts readdresses the frames.

import type { Crypto } from '../../crypto/provider.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import type { Hash, Height, ReplicaId } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Grant } from '../../protocol/chain/grant.ts';
import type { EpochEnd } from '../../protocol/core.ts';
import { activeGrantAt, type Grants } from '../../protocol/engine/grants.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochId } from '../../protocol/epoch/history.ts';
import type {
  BundleExplanation,
  Explanation,
  HeightExplanation,
  MempoolExplanation,
  UplinkLoad,
} from '../../protocol/explanation.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { CarryOverQueue } from '../loop/carry-over-queue.ts';
import { readdressFrames } from '../loop/next-epoch.ts';
import type { Channel, PeerEvents, PeerTransport, ReplicaEvents, ReplicaPort } from '../ports.ts';
import type { EvidenceStore } from '../replica/evidence-store.ts';
import type { Replica } from '../replica/replica.ts';
import { nextBlockTime, QuorumClock } from '../shared/quorum-clock.ts';

export class CurrentReplica implements ReplicaPort, PeerEvents {
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  readonly log: LogStore;
  #replica: Replica;
  readonly #subscribers = new Set<ReplicaEvents>();
  /** Bundles that are invalid in the next epoch are refused permanently, and their clients are told. */
  readonly #carryOver = new CarryOverQueue({
    refuse: (digest, code) => {
      for (const each of this.#subscribers) each.onAdmission?.(digest, code);
    },
    now: () => performance.now(),
    defer: (run) => setImmediate(run),
  });

  readonly #evidence: EvidenceStore | undefined;
  readonly #clock = new QuorumClock(() => {
    const { core, clock } = this.#replica.view;
    const aheadMs = core.quorumAheadMs;
    return aheadMs === null ? null : clock.now() + aheadMs;
  });

  constructor(first: Replica, evidence?: EvidenceStore) {
    ({ genesis: this.genesis, crypto: this.crypto, log: this.log } = first.view);
    this.#replica = first;
    this.#evidence = evidence;
    this.#forwardEventsOf(first);
  }

  /**
   * [EPO-15] [EPO-22] Switches to the next replica at once, with the connections, the pooled bundles, and all input
   * since the epoch ended.
   */
  switchTo(next: Replica, transport: PeerTransport, waiting: readonly SignedBundle[]): void {
    const ended = this.#replica.document;
    const { bundles, frames } = this.#replica.stopAndTakeInputs();

    this.#replica = next;
    this.#forwardEventsOf(next);
    next.start(transport);

    const destination = { to: next.document, crypto: this.crypto, submit: next.submit.bind(next) };
    this.#carryOver.begin([...waiting, ...bundles], ended.protocol, destination);
    for (const { from, frame, sentIn } of readdressFrames({ ended, next: next.document }, frames))
      next.onFrame(from, frame, undefined, sentIn);
  }

  #forwardEventsOf(replica: Replica): void {
    const subscribers = this.#subscribers;
    replica.subscribe({
      onDecided: (blocks) => {
        for (const each of subscribers) each.onDecided?.(blocks);
      },
      onAdmission: (digest, code) => {
        for (const each of subscribers) each.onAdmission?.(digest, code);
      },
      onCoreEvent: (event) => {
        for (const each of subscribers) each.onCoreEvent?.(event);
      },
      onFatalError: (error) => {
        for (const each of subscribers) each.onFatalError?.(error);
      },
    });
  }

  /** Tells the subscribers that the epoch has ended, and that this node is no member of the next one. */
  notifyEpochEnded(end: EpochEnd): void {
    for (const each of this.#subscribers) each.onEpochEnded?.(end, Promise.resolve(true));
  }

  // ---- from the transport -------------------------------------------------------------------------------------------

  onFrame(from: ReplicaId, bytes: Uint8Array, key?: Uint8Array, sentIn?: EpochId): void {
    this.#replica.onFrame(from, bytes, key, sentIn);
  }
  onSlowFrame(from: ReplicaId): void {
    this.#replica.onSlowFrame(from);
  }
  onConnected(peer: ReplicaId): void {
    this.#replica.onConnected(peer);
  }
  onDisconnected(peer: ReplicaId): void {
    this.#replica.onDisconnected(peer);
  }
  isOverloaded(peer: ReplicaId, channel: Channel): boolean {
    return this.#replica.overloaded(peer, channel);
  }

  // ---- for the APIs -------------------------------------------------------------------------------------------------

  get document(): EpochDocument {
    return this.#replica.document;
  }
  get self(): ReplicaId {
    return this.#replica.view.self;
  }
  submit(bundle: SignedBundle): boolean {
    return this.#carryOver.hasWaitingBundles
      ? this.#carryOver.tryEnqueue(bundle, this.document.protocol)
      : this.#replica.submit(bundle);
  }
  readPoint(): ReturnType<ReplicaPort['readPoint']> {
    return isByzantine(this.document.protocol) ? Promise.resolve({ refused: 'reads-unsupported' }) : this.readHeight();
  }
  readHeight(): ReturnType<ReplicaPort['readPoint']> {
    return this.#replica.readHeight();
  }
  /** Adds the culprits from the evidence on disk. A core knows only those that it has found itself. */
  explain(): Explanation {
    const explanation = this.#replica.view.core.explain();
    const storedCulprits = this.#evidence?.guiltyAmong(this.document.members) ?? [];
    if (storedCulprits.length === 0) return explanation;
    return { ...explanation, proven: [...new Set([...explanation.proven, ...storedCulprits])].sort((a, b) => a - b) };
  }
  evidence(): Uint8Array[] {
    return this.#evidence?.piecesAgainst(this.document.members) ?? [];
  }
  grants(): Grants {
    return this.#replica.view.core.grants();
  }

  grantOf(key: Uint8Array): Grant | null {
    return activeGrantAt(this.grants(), key, nextBlockTime(this));
  }

  explainHeight(height: Height): HeightExplanation {
    return this.#replica.view.core.explainHeight(height);
  }
  chainTime(): number {
    return this.#replica.view.core.chainTime;
  }

  quorumTime(): number | null {
    return this.#clock.now();
  }

  explainMempool(): MempoolExplanation {
    return this.#replica.view.core.explainMempool();
  }

  uplinkLoad(): UplinkLoad {
    return this.#replica.view.core.uplinkLoad();
  }

  explainBundle(digest: Hash): BundleExplanation {
    return this.#replica.view.core.explainBundle(digest);
  }
  throttledPeers(): ReplicaId[] {
    return this.#replica.throttledPeers();
  }
  isUplinkFull(): boolean {
    return this.#replica.isUplinkFull();
  }
  currentWriteMs(): number {
    return this.#replica.currentWriteMs();
  }
  head(): ReturnType<ReplicaPort['head']> {
    return this.#replica.head();
  }
  queueDepths(): ReturnType<Replica['queueDepths']> {
    return this.#replica.queueDepths();
  }
  subscribe(events: ReplicaEvents): () => void {
    this.#subscribers.add(events);
    return () => this.#subscribers.delete(events);
  }
  drain(): Promise<void> {
    return this.#replica.drain();
  }
}
