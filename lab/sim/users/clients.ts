// Simulated clients. `SimClient` only signs the bundles of one session, and tests use it too.
// `PatientClient` is the load of a run: it retransmits its bundles to random running replicas until one shows that the
// bundles are decided.
//
// A patient client never gives up, so a run may demand that all its transactions are ordered. If a bundle expires, or
// the replicas forget the session, the client signs the waiting transactions again in a new session. It also replays
// decided bundles on purpose, and these must never be ordered twice.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { bundleSigningBytes, hasExpired, type SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { encodeBundlePayload } from '../../../protocol/wire/codec.ts';
import type { Random } from '../random.ts';
import { keyPair } from '../world/signatures.ts';

const encoder = new TextEncoder();

/** Returns a long validity, in blocks, that the chain allows. */
export const validForIn = ({ initial }: Genesis): number => Math.min(3_000, initial.parameters.validUntilHorizon >> 1);

interface BundleOptions {
  readonly validUntil?: number;
  readonly sequence?: number;
  readonly expiresAt?: number | undefined;
}

/** A client's bundles, in sequence. */
export class SimClient {
  readonly key: SimulationKey;
  readonly #genesis: Genesis;
  readonly #session: number;
  #sequence = 0;

  constructor(genesis: Genesis, name: string, session = 1, key: SimulationKey = keyPair(name)) {
    this.#genesis = genesis;
    this.key = key;
    this.#session = session;
  }

  /** Returns the session's next bundle, or the one with the given sequence number. */
  bundle(
    transactions: readonly Bytes[],
    { validUntil = 1_000, sequence, expiresAt }: BundleOptions = {},
  ): SignedBundle {
    const bundle = {
      client: this.key.publicKey,
      session: this.#session,
      sequence: sequence ?? ++this.#sequence,
      validUntil: asHeight(validUntil),
      expiresAt,
      transactions,
    };
    const payload = encodeBundlePayload(bundle);
    const digest = asHash(native.sha256(payload));
    const signature = this.key.sign(bundleSigningBytes(this.#genesis.chainId, digest));
    return { payload, digest, signature, leaves: transactions.map((tx) => leafHash(native.sha256, tx)), ...bundle };
  }
}

/** The cluster, as clients use it. */
export interface Service {
  readonly genesis: Genesis;
  after(ms: number, run: () => void): void;
  live(): number[];
  submit(to: number, bundle: SignedBundle): void;
  height(id: number): number;
  /** Returns the time of the block at this height in the shared chain; 0 if there is none. */
  timeAt?(height: number): number;
  /** Returns the true time. */
  now?(): number;
  /** Returns the bundle's height in the shared chain; undefined if it is not decided. */
  positionOf(digest: string): number | undefined;
  acknowledge(digest: string, height: number): void;
}

export interface Habits {
  readonly clients: number;
  /** Mean time between two polls for results. */
  readonly everyMs: number;
  /** Bundles in flight per client. */
  readonly ahead: number;
  /** Bytes of a transaction, at least (default: 1) and at most. */
  readonly bytesMin?: number;
  readonly bytesMax: number;
  /** `validUntil` minus the current height. The client replaces a bundle that expires. */
  readonly validFor: number;
  /** [SES-12] The longest time from signing to `expiresAt` (default: no expiry by time). */
  readonly lifetimeMs?: number | undefined;
  /** How often a client sends an old bundle again. */
  readonly replay: number;
  /** How often a client gives each of its bundles to a replica of its own (default: never). */
  readonly spread?: number;
  /** Bundles per session; then the client starts a new session. */
  readonly sessionBundles: number;
}

interface Open {
  bundle: SignedBundle;
  digest: string;
  sequence: number;
  readonly transactions: readonly Bytes[];
}

/** Decided bundles that a client keeps for replays. */
const OLD_MAX = 32;

/** A client that never gives up. Each of its bundles, or a replacement, is eventually ordered. */
export class PatientClient {
  readonly #service: Service;
  readonly #random: Random;
  readonly #habits: Habits;
  readonly #name: string;
  readonly #key: SimulationKey;
  #client: SimClient;
  #session = 1;
  #sequence = 0;
  /** [SES-3] The last height at which replicas know the session; null: none of its bundles is decided. */
  #knownUntil: number | null = null;
  #count = 0;
  #open: Open[] = [];
  readonly #old: SignedBundle[] = [];
  #stopped = false;

  constructor(
    service: Service,
    { name, key, random, habits }: { name: string; key: SimulationKey; random: Random; habits: Habits },
  ) {
    this.#service = service;
    this.#name = name;
    this.#key = key;
    this.#random = random;
    this.#habits = habits;
    this.#client = new SimClient(service.genesis, name, this.#session, key);
    service.after(random.between(0, habits.everyMs), () => this.#look());
  }

  /**
   * Stops creating bundles. Bundles in flight are still retransmitted. Their replacements do not expire by time, because
   * a short lifetime may end again and again before a slow client finds a working replica.
   */
  stop(): void {
    this.#stopped = true;
  }

  /** Bundles that no replica has shown to be decided. */
  get open(): number {
    return this.#open.length;
  }

  /** True once a bundle of this client was acknowledged. */
  get isServed(): boolean {
    return this.#old.length > 0;
  }

  #look(): void {
    const live = this.#service.live();
    this.#settle(live);
    if (!this.#stopped) while (this.#open.length < this.#habits.ahead && this.#begin()) {}
    const asked = live.length === 0 ? undefined : this.#random.pick(live);
    const { spread = 0 } = this.#habits;
    // [LINK-40] A client that spreads its bundles gives the replicas early ones.
    const spreads = spread > 0 && this.#random.chance(spread);
    if (asked !== undefined)
      for (const { bundle } of this.#open) this.#service.submit(spreads ? this.#random.pick(live) : asked, bundle);
    if (asked !== undefined && this.#old.length > 0 && this.#random.chance(this.#habits.replay))
      this.#service.submit(asked, this.#random.pick(this.#old));
    if (this.#stopped && this.#open.length === 0) return;
    this.#service.after(1 + this.#random.exponential(this.#habits.everyMs), () => this.#look());
  }

  /** Acknowledges the bundles that a running replica has decided. */
  #settle(live: readonly number[]): void {
    const height = Math.max(0, ...live.map((id) => this.#service.height(id)));
    this.#open = this.#open.filter((open) => {
      const at = this.#service.positionOf(open.digest);
      if (at === undefined) return true;
      const { session, validUntil } = open.bundle;
      if (session === this.#session) this.#knownUntil = Math.max(this.#knownUntil ?? 0, validUntil);
      if (at > height) return true;
      this.#service.acknowledge(open.digest, at);
      this.#old.push(open.bundle);
      if (this.#old.length > OLD_MAX) this.#old.splice(this.#random.between(0, OLD_MAX - 1), 1);
      return false;
    });
    const waiting = this.#open.filter(({ digest }) => this.#service.positionOf(digest) === undefined);
    const isForgotten = this.#knownUntil !== null && this.#knownUntil <= height;
    const head = { height, time: this.#service.timeAt?.(height) ?? 0 };
    if (!isForgotten && !waiting.some(({ bundle }) => hasExpired(bundle, head))) return;
    // If the session is forgotten (SES-3) or a bundle has expired, the rest cannot be ordered (SES-1).
    // Resend all in a new session.
    this.#beginSession();
    for (const open of waiting) {
      open.sequence = ++this.#sequence;
      open.bundle = this.#bundle(open.sequence, open.transactions, height);
      open.digest = toHex(open.bundle.digest);
    }
  }

  #beginSession(): void {
    this.#session += 1;
    this.#sequence = 0;
    this.#knownUntil = null;
    this.#client = new SimClient(this.#service.genesis, this.#name, this.#session, this.#key);
  }

  /** Creates a bundle. False if the session is full and still has bundles in flight. */
  #begin(): boolean {
    if (this.#sequence >= this.#habits.sessionBundles) {
      if (this.#open.length > 0) return false;
      this.#beginSession();
    }
    this.#sequence += 1;
    this.#count += 1;
    const size = this.#random.between(this.#habits.bytesMin ?? 1, this.#habits.bytesMax);
    const transactions = [encoder.encode(`${this.#name} ${this.#count} `.padEnd(size, '.'))];
    const height = Math.max(0, ...this.#service.live().map((id) => this.#service.height(id)));
    const bundle = this.#bundle(this.#sequence, transactions, height);
    this.#open.push({ bundle, digest: toHex(bundle.digest), sequence: this.#sequence, transactions });
    return true;
  }

  #bundle(sequence: number, transactions: readonly Bytes[], height: number): SignedBundle {
    const validUntil = height + Math.min(this.#habits.validFor, validForIn(this.#service.genesis));
    const lifetimeMs = this.#stopped ? undefined : this.#habits.lifetimeMs;
    // Each bundle has a lifetime of its own, so one can expire before or after its predecessor.
    const signedAt = Math.max(this.#service.now?.() ?? 0, this.#service.timeAt?.(height) ?? 0);
    const expiresAt = lifetimeMs && Math.floor(signedAt) + this.#random.between(0, lifetimeMs);
    return this.#client.bundle(transactions, { sequence, validUntil, expiresAt });
  }
}
