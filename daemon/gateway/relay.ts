// Passes the bundles that an observer takes on to the members, unchanged. The client
// API, the HTTP API and the application all submit through `ReplicaPort.submit`, so this one relay serves all three.
//
// The problem: a refusal tells a user that a retry is safe. But a faulty member can refuse a bundle, keep its bytes,
// and have it ordered later. So the relay believes no member's refusal. It admits bundles into a mempool of its
// own, against the observer's verified chain state, and only that state ends a bundle for certain. Receipts come from
// the blocks that the observer follows (receipt-tracker.ts).
//
// The nodes that get the bundles are the *carriers*: the members while a quorum of them answers, and otherwise the
// configured sources that reach such a quorum themselves. A bundle is in one of two states:
//   sent   The primary and f other members have got it. After a pause it also goes to each carrier that has refused it
//          or has never got it. The pauses double.
//   held   f+1 members, or one source, say that they have pooled it. Only now does the user hear `pooled`. An honest
//          member reports a bundle that it drops (REQ-3). Then, or if a connection ends, the bundle is `sent` again.
//
// Invariants:
//   - The bytes never change, so the members order all copies at most once, and in the sequence of their session.
//   - A carrier gets a second copy on one connection only after it has refused the first, or in a new epoch.
//   - The mempool bounds the memory, and the relay gives a bundle up after a minute. It then answers `busy`, which
//     promises nothing.
//   - A source counts only if it reaches the members directly. So observers cannot keep each other ready in a circle.
//
// A proxy for HTTP requests would need tokens at the members, and would believe one member's answer. The SDK sends to
// the primary alone at first, but a 202 should mean that an honest member holds the bundle, and a dead or lying member
// should cost no timeout. The price is that f+1 members check each bundle, and each sends it to all its peers. A
// bundle passes at most two observers.
//
// Example with four members: the primary says `pooled` and drops the bundle, and the second carrier is frozen. After a
// pause the other two members get the bundle and mempool it. They spread it, and replace a primary that ignores it.

import type { Client } from '../../client/client.ts';
import type { ReplicaConnection } from '../../client/net/replica-connection.ts';
import { isForbidden } from '../../client/submit/session-rules.ts';
import { toHex } from '../../crypto/bytes.ts';
import { mainsOf, quorumsOf } from '../../protocol/base/modes.ts';
import type { Hash, Millis } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { ChainState } from '../../protocol/engine/chain-state.ts';
import { Mempool } from '../../protocol/engine/mempool.ts';
import type { UplinkLoad } from '../../protocol/explanation.ts';
import type { BundleAdmission } from '../../protocol/wire/client-messages.ts';
import { encodeFrame } from '../../protocol/wire/codec.ts';
import type { AdmissionResult, Meter, Reach } from '../ports.ts';

/** A tick looks at every bundle of the mempool. */
const TICK_MS = 100;
/** The pause before a bundle goes to further carriers. It doubles each time. */
const PAUSE_MS = { first: 100, max: 3_200 };
/** By default, a bundle of the HTTP API has expired after this time. The SDK retransmits its own. */
const KEEP_MS = 60_000;
/** A carrier with more unsent bytes gets no further bundles. */
const UNSENT_BYTES_MAX = 8 << 20;
/** While this many bytes have no answer, further bundles wait in the fair queue of uplink-queue.ts. */
const UNANSWERED_BYTES_MAX = 1 << 20;
/** With these figures, that queue tops the unanswered bytes up to their limit. */
const UPLINK = { wasFull: false, lagMs: 0, bundleBytes: 64 << 10, bytesPerSecond: 10 * UNANSWERED_BYTES_MAX };

type Answer = Pick<BundleAdmission, 'code' | 'height'>;

interface Relayed {
  readonly bundle: SignedBundle;
  readonly since: number;
  /** By the serial of a connection on which the bundle was sent: the last answer, or null. */
  readonly answers: Map<number, Answer | null>;
  /** The bundle's part of the unanswered bytes. */
  unanswered: number;
  pauseMs: number;
  dueAt: number;
}

export interface RelayParts {
  /** The observer's state after its last block. An epoch or a checkpoint replaces the object. */
  readonly chainState: () => ChainState;
  readonly admission: (digest: Hash, code: AdmissionResult) => void;
  readonly meter: Meter;
  readonly now: () => Millis;
}

const isHolding = ({ code }: Answer): boolean => code === 'pooled' || code === 'known';

export class Relay {
  readonly mempool = new Mempool();
  readonly #parts: RelayParts;
  /** The bundles of the mempool, by digest in hex, oldest first. */
  readonly #relayed = new Map<string, Relayed>();
  readonly #timer = setInterval(() => this.#tick(), TICK_MS).unref();
  #client: Client | null = null;
  #unanswered = 0;
  #diskLowUntil = 0;

  constructor(parts: RelayParts) {
    this.#parts = parts;
  }

  /** Sends through this client's connections from now on. A closed client has none that are open. */
  use(client: Client): void {
    this.#client = client;
    client.onAdmission((connection, answer) => this.#answered(connection, answer));
    // An answer may be lost at the end of an epoch.
    client.on('epoch', () => {
      for (const { answers } of this.#relayed.values()) answers.clear();
    });
  }

  /** [RLY-2] Returns the nodes that get bundles now, the primary first. Empty if the observer is cut off. */
  #carriers(): ReplicaConnection[] {
    const { have, need } = this.reach();
    const primary = this.#client?.head().primary;
    return this.#usable()
      .filter(({ member }) => (member !== null) === have >= need)
      .sort((a, b) => Number(b.name === primary) - Number(a.name === primary));
  }

  #usable(): ReplicaConnection[] {
    return this.#client?.nodes.filter(({ open, claim }) => open && claim?.quarantined === false) ?? [];
  }

  reach(): Reach {
    const document = this.#client?.epochs.last ?? this.#parts.chainState().document;
    const { n, quorum, oneHonest } = quorumsOf(document);
    const of = mainsOf(document).length;
    const usable = this.#usable();
    const have = usable.filter(({ member }) => member !== null).length;
    // Clients do not dial the auxiliaries of Cheap Paxos, so those count as present.
    const need = Math.max(oneHonest, quorum - (n - of));
    return { have, need, of, isCutOff: have < need && usable.length === have };
  }

  /**
   * [BLK-11] Returns the median of the times in a quorum's signed heads, which lies between those of honest members.
   * Without a quorum, returns the median of the sources' times. Null if no source knows the time either.
   */
  signedTime(): number | null {
    const nodes = this.#client?.nodes.filter(({ claimedTime }) => claimedTime !== null) ?? [];
    const members = nodes.filter(({ member }) => member !== null);
    const counted = members.length >= this.reach().need ? members : nodes.filter(({ member }) => member === null);
    const times = counted.flatMap(({ claimedTime }) => claimedTime ?? []).sort((a, b) => a - b);
    return times[(times.length - 1) >> 1] ?? null;
  }

  /** [RLY-1] Admits the bundle and sends it, or reports why the observer's own state refuses it. */
  submit(bundle: SignedBundle): void {
    const { digest, payload } = bundle;
    const code = this.mempool.admit(bundle, this.#host());
    const known = this.#relayed.get(toHex(digest));
    if (known !== undefined) return this.#report(known);
    if (code !== 'pooled') return this.#parts.admission(digest, code);
    const since = this.#parts.now();
    const pauses = { pauseMs: PAUSE_MS.first, dueAt: since + PAUSE_MS.first };
    const relayed: Relayed = { bundle, since, answers: new Map(), unanswered: payload.length, ...pauses };
    this.#relayed.set(toHex(digest), relayed);
    this.#unanswered += payload.length;
    this.#send(relayed, this.#carriers().slice(0, this.#oneHonest), 'first');
  }

  /** Call this after the chain state has applied the block of these bundles. */
  decided(bundles: readonly SignedBundle[]): void {
    if (this.#relayed.size === 0) return;
    for (const { digest } of bundles) this.#forget(digest);
    for (const { digest, code } of this.mempool.settle(bundles, this.#parts.now())) this.#end(digest, code);
  }

  /** Reports the unanswered bytes as a backlog, so that the APIs queue further bundles fairly. */
  uplink(): UplinkLoad {
    return { ...UPLINK, waitingBytes: this.#unanswered, isFull: this.#unanswered >= UNANSWERED_BYTES_MAX };
  }

  /** Gives all bundles up. The members may still order them. */
  close(): void {
    clearInterval(this.#timer);
    for (const { bundle } of this.#relayed.values()) this.#giveUp(bundle, 'busy');
  }

  #host() {
    const chainState = this.#parts.chainState();
    return { now: this.#parts.now(), chainState, chain: [], parameters: chainState.document.parameters };
  }

  get #oneHonest(): number {
    return quorumsOf(this.#parts.chainState().document).oneHonest;
  }

  /** [RLY-5] Sends the bundle to those of these carriers that have refused it, or have never got it. */
  #send({ bundle, answers }: Relayed, carriers: readonly ReplicaConnection[], attempt: 'first' | 'later'): void {
    const { payload, client: sender, signature } = bundle;
    for (const carrier of carriers) {
      const answer = answers.get(carrier.serial);
      const hasIt = answer === null || (answer !== undefined && (isHolding(answer) || answer.code === 'queued'));
      if (hasIt || carrier.unsentBytes > UNSENT_BYTES_MAX) continue;
      answers.set(carrier.serial, null);
      carrier.sendFrame(encodeFrame({ kind: 'submit', payload, sender, signature }));
      this.#parts.meter.count('synod_relayed_bundles_total', { attempt });
    }
  }

  #answered({ serial }: ReplicaConnection, { digest, code, height }: BundleAdmission): void {
    const relayed = this.#relayed.get(toHex(digest));
    if (relayed === undefined || !relayed.answers.has(serial)) return;
    const wasHeld = this.#isAgreed(relayed, isHolding);
    relayed.answers.set(serial, { code, height });
    if (code === 'queued') return;
    this.#unanswered -= relayed.unanswered;
    relayed.unanswered = 0;
    if (!wasHeld) this.#report(relayed);
  }

  /** [RLY-3] Tells the bundle's users if it is held. */
  #report(relayed: Relayed): void {
    if (this.#isAgreed(relayed, isHolding)) this.#parts.admission(relayed.bundle.digest, 'pooled');
  }

  /** True if f+1 members, or one source, have given such an answer on a connection that is still open. */
  #isAgreed({ answers }: Relayed, isSuch: (answer: Answer) => boolean): boolean {
    const agreeing = this.#usable().filter(({ serial }) => {
      const answer = answers.get(serial);
      return answer && isSuch(answer);
    });
    return agreeing.length >= this.#oneHonest || agreeing.some(({ member }) => member === null);
  }

  #tick(): void {
    const host = this.#host();
    // [RLY-4] After a new grant, a member could still order its copy. So a lost grant is no certain end.
    for (const { digest, code } of [...this.mempool.sweep(host.chainState), ...this.mempool.sweepEarly(host)])
      this.#end(digest, isForbidden(code) ? 'busy' : code);
    this.mempool.takeFresh();
    for (const relayed of this.#relayed.values())
      if (host.now >= relayed.dueAt) this.#retry(relayed, host.now, host.chainState.height);
    this.mempool.controlOnly = host.now < this.#diskLowUntil;
  }

  #retry(relayed: Relayed, now: number, ownHeight: number): void {
    relayed.pauseMs = Math.min(2 * relayed.pauseMs, PAUSE_MS.max);
    relayed.dueAt = now + relayed.pauseMs;
    // [DISK-2] The chain state does not show the members' disks. Refuse new bundles until the next retry is answered.
    if (this.#isAgreed(relayed, ({ code }) => code === 'disk-low')) this.#diskLowUntil = relayed.dueAt + PAUSE_MS.first;
    // A member that is ahead may refuse a bundle because it has ordered it.
    const isRefused = this.#isAgreed(relayed, ({ code, height }) => code === 'app-refused' && height <= ownHeight);
    if (isRefused) this.#giveUp(relayed.bundle, 'app-refused');
    else if (now - relayed.since > KEEP_MS) this.#giveUp(relayed.bundle, 'busy');
    else if (!this.#isAgreed(relayed, isHolding)) this.#send(relayed, this.#carriers(), 'later');
  }

  #giveUp(bundle: SignedBundle, code: AdmissionResult): void {
    this.mempool.drop(bundle.digest);
    this.#end(bundle.digest, code);
  }

  #end(digest: Hash, code: AdmissionResult): void {
    this.#forget(digest);
    this.#parts.admission(digest, code);
  }

  #forget(digest: Hash): void {
    this.#unanswered -= this.#relayed.get(toHex(digest))?.unanswered ?? 0;
    this.#relayed.delete(toHex(digest));
  }
}
