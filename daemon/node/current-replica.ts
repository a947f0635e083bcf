// A process runs one replica for each epoch (epoch-run.ts). This class presents them as one to the transport, the APIs
// and the metrics (EPO-12, ADR 10). So connections and subscriptions survive an epoch change.
//
// Nearly every method only delegates. The work is in `enter`, which switches synchronously, and passes on the input
// that the old replica has not used. daemon/loop/carry-over-queue.ts takes the bundles, and
// daemon/loop/next-epoch.ts readdresses the frames.

import type { Crypto } from '../../crypto/provider.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import type { Hash, Height, ReplicaId } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Grant } from '../../protocol/chain/grant.ts';
import type { EpochEnd } from '../../protocol/core.ts';
import { type Grants, grantAt } from '../../protocol/engine/grants.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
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
import { nextBlockTime, QuorumClock } from '../quorum-clock.ts';
import type { EvidenceBook } from '../replica/evidence-book.ts';
import type { Replica } from '../replica/replica.ts';

export class CurrentReplica implements ReplicaPort, PeerEvents {
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  readonly log: LogStore;
  #now: Replica;
  readonly #subscribers = new Set<ReplicaEvents>();
  /** Bundles that are invalid in the next epoch are refused permanently, and their clients are told. */
  readonly #carryOver = new CarryOverQueue({
    refuse: (digest, code) => {
      for (const each of this.#subscribers) each.admission?.(digest, code);
    },
    now: () => performance.now(),
    defer: (run) => setImmediate(run),
  });

  readonly #evidence: EvidenceBook | undefined;
  readonly #clock = new QuorumClock(() => {
    const { core, clock } = this.#now.view;
    const aheadMs = core.quorumAheadMs;
    return aheadMs === null ? null : clock.now() + aheadMs;
  });

  constructor(first: Replica, evidence?: EvidenceBook) {
    ({ genesis: this.genesis, crypto: this.crypto, log: this.log } = first.view);
    this.#now = first;
    this.#evidence = evidence;
    this.#listen(first);
  }

  /**
   * [EPO-15] [EPO-22] Switches to the next replica at once, with the connections, the pooled bundles, and all input
   * since the epoch ended.
   */
  enter(next: Replica, transport: PeerTransport, waiting: readonly SignedBundle[]): void {
    const ended = this.#now.document;
    const { bundles, frames } = this.#now.leave();

    this.#now = next;
    this.#listen(next);
    next.start(transport);

    const destination = { to: next.document, crypto: this.crypto, submit: next.submit.bind(next) };
    this.#carryOver.begin([...waiting, ...bundles], ended.protocol, destination);
    for (const { from, frame } of readdressFrames({ ended, next: next.document }, frames)) next.frame(from, frame);
  }

  #listen(replica: Replica): void {
    const all = this.#subscribers;
    replica.subscribe({
      decided: (blocks) => {
        for (const each of all) each.decided?.(blocks);
      },
      admission: (digest, code) => {
        for (const each of all) each.admission?.(digest, code);
      },
      event: (event) => {
        for (const each of all) each.event?.(event);
      },
      fatal: (error) => {
        for (const each of all) each.fatal?.(error);
      },
    });
  }

  /** Tells the subscribers that the epoch has ended, and that this node is no member of the next one. */
  over(end: EpochEnd): void {
    for (const each of this.#subscribers) each.ended?.(end, Promise.resolve(true));
  }

  // ---- from the transport -------------------------------------------------------------------------------------------

  frame(from: ReplicaId, bytes: Uint8Array, key?: Uint8Array): void {
    this.#now.frame(from, bytes, key);
  }
  connected(peer: ReplicaId): void {
    this.#now.connected(peer);
  }
  disconnected(peer: ReplicaId): void {
    this.#now.disconnected(peer);
  }
  overloaded(peer: ReplicaId, channel: Channel): boolean {
    return this.#now.overloaded(peer, channel);
  }

  // ---- for the APIs -------------------------------------------------------------------------------------------------

  get document(): EpochDocument {
    return this.#now.document;
  }
  get self(): ReplicaId {
    return this.#now.view.self;
  }
  submit(bundle: SignedBundle): boolean {
    return this.#carryOver.isOpen ? this.#carryOver.follow(bundle, this.document.protocol) : this.#now.submit(bundle);
  }
  readPoint(): ReturnType<ReplicaPort['readPoint']> {
    return isByzantine(this.document.protocol) ? Promise.resolve({ refused: 'reads-unsupported' }) : this.readHeight();
  }
  readHeight(): ReturnType<ReplicaPort['readPoint']> {
    return this.#now.readHeight();
  }
  /** Adds the culprits from the evidence on disk. A core knows only those that it has found itself. */
  explain(): Explanation {
    const explanation = this.#now.view.core.explain();
    const kept = this.#evidence?.guiltyAmong(this.document.members) ?? [];
    if (kept.length === 0) return explanation;
    return { ...explanation, proven: [...new Set([...explanation.proven, ...kept])].sort((a, b) => a - b) };
  }
  evidence(): Uint8Array[] {
    return this.#evidence?.against(this.document.members) ?? [];
  }
  grants(): Grants {
    return this.#now.view.core.grants();
  }

  grantOf(key: Uint8Array): Grant | null {
    return grantAt(this.grants(), key, nextBlockTime(this));
  }

  explainHeight(height: Height): HeightExplanation {
    return this.#now.view.core.explainHeight(height);
  }
  chainTime(): number {
    return this.#now.view.core.chainTime;
  }

  quorumTime(): number | null {
    return this.#clock.now();
  }

  explainMempool(): MempoolExplanation {
    return this.#now.view.core.explainMempool();
  }

  uplink(): UplinkLoad {
    return this.#now.view.core.uplink();
  }

  explainBundle(digest: Hash): BundleExplanation {
    return this.#now.view.core.explainBundle(digest);
  }
  throttled(): ReplicaId[] {
    return this.#now.throttled();
  }
  isUplinkFull(): boolean {
    return this.#now.isUplinkFull();
  }
  writingMs(): number {
    return this.#now.writingMs();
  }
  head(): ReturnType<ReplicaPort['head']> {
    return this.#now.head();
  }
  queueDepths(): ReturnType<Replica['queueDepths']> {
    return this.#now.queueDepths();
  }
  subscribe(events: ReplicaEvents): () => void {
    this.#subscribers.add(events);
    return () => this.#subscribers.delete(events);
  }
  drain(): Promise<void> {
    return this.#now.drain();
  }
}
