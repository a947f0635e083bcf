// The mempool: the undecided bundles for which this member is responsible. A bundle is a client's signed list
// of transactions. The mempool holds the bundles of this member's own clients, and at a crash-fault leader those of its
// peers. It is in memory only, and the mempools of two members differ.
//
//   admit ──▶ pooled ──▶ decided (`removeDecided`)
//     │         └──────▶ dropped with a code (`removeDecided`, `evictInvalid`, `sweepEarlyBundles`)
//     └─────▶ refused with a code
//
// A bundle stays pooled while it is sent and proposed, so a failed primary or a view change loses nothing. New bundles
// leave through send-queue.ts. A crash-fault proposer fills its blocks with `pick`. A PBFT primary uses the lanes of
// pbft/lanes.ts instead.
//
// Invariants:
//   - An admitted bundle never vanishes silently: it is decided, or its client gets a code (REQ-3).
//   - The mempool holds one bundle for each sequence number of a session. If a block decides a rival bundle with that
//     number, the pooled one is dropped.
//   - The number of bundles and their memory are limited, in total and for each client (REQ-4).
//   - A bundle is *early* if an earlier bundle of its session is missing. It may never be ordered, so early bundles get
//     only a quarter of the room, for a limited time (LINK-40).
//
// Example: a session's last decided bundle is number 4, and number 6 arrives. The mempool admits it as early. If number
// 5 arrives here, or is decided through another member, number 6 is sent again and ordered. If the session does not
// advance for eight view timeouts, number 6 is dropped with `sequence-gap`.

import { toHex } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { type Hash, type Hex, type Millis, plus, type ReplicaId } from '../base/types.ts';
import { type AdmissionCode, hasExpired, isWithinLimits, type SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import { grantChangeIn } from '../chain/grant.ts';
import { type MempoolExplanation, POOLED_CONTROLS_MAX } from '../explanation.ts';
import { controlIn } from '../verify/epoch-chain.ts';
import type { Extension, ReadonlyChainState } from './chain-state.ts';
import { BLOCK_OPENINGS_MAX, type SessionKey, sessionKey, validBlocksMax } from './client-sessions.ts';
import { isSelfAuthorised } from './grants.ts';
import { MEMPOOL_LIMITS, memoryCostOf } from './mempool-limits.ts';

export interface MempoolEntry {
  readonly bundle: SignedBundle;
  readonly client: MempoolClient;
  readonly session: MempoolSession;
  readonly arrivedAt: Millis;
  /** The peer that sent the bundle. Null for a client of this replica. */
  readonly source: ReplicaId | null;
  /**
   * [LINK-40] True from admission behind a gap in its session until a sweep finds the gap closed.
   * The primary may have refused it.
   */
  isEarly: boolean;
}

export interface MempoolSession {
  readonly key: SessionKey;
  readonly bySequence: Map<number, MempoolEntry>;
  /** When the session last advanced. Its next bundle could not be ordered earlier. */
  advancedAt: Millis | null;
}

export interface MempoolClient {
  readonly name: Hex;
  readonly sessions: Map<SessionKey, MempoolSession>;
  bundles: number;
  cost: number;
}

const digestKey = (digest: Hash): Hex => toHex(digest) as Hex; // toHex of 32 bytes is what Hex means

/**
 * [GRANT-7] Returns why the grants forbid the bundle, if they do so both at the head and after the accepted blocks. A
 * follower may decide a grant before the primary does, so the primary must not refuse a client that its accepted blocks
 * allow.
 */
const grantProblem = (chainState: ReadonlyChainState, chain: readonly Extension[], bundle: SignedBundle) =>
  chainState.accessProblem([], bundle) && chainState.accessProblem(chain, bundle);

/** [LINK-40] True if a bundle is missing between the session's `next` sequence and this one. */
const followsGap = (session: MempoolSession, { sequence }: SignedBundle, next: number) =>
  sequence > next && (session.bySequence.get(sequence - 1)?.isEarly ?? true);

type DroppedBundle = { readonly digest: Hash; readonly code: AdmissionCode };

export interface MempoolHost {
  readonly now: Millis;
  readonly chainState: ReadonlyChainState;
  readonly chain: readonly Extension[];
  readonly parameters: Parameters;
}

export class Mempool {
  /**
   * [DISK-2] While true, all but control and grant transactions are refused.
   * Waiting ones are paused, and no primary is blamed for them.
   */
  controlOnly = false;
  readonly #entries = new Map<Hex, MempoolEntry>();
  /** The entries that hold a control transaction, oldest first. */
  readonly #controls = new Set<MempoolEntry>();
  /** In round-robin order: a client that was served moves to the end. */
  readonly #clients = new Map<Hex, MempoolClient>();
  /** Admitted since drainNewBundles was last called. */
  #newEntries: MempoolEntry[] = [];
  readonly #sources = new Map<ReplicaId | null, { bundles: number; cost: number }>();
  #bytes = 0;
  #cost = 0;
  readonly #limits = MEMPOOL_LIMITS;

  get bundles(): number {
    return this.#entries.size;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Bytes of memory. */
  get cost(): number {
    return this.#cost;
  }

  /** The arrival time of the oldest bundle. Null if the mempool is empty. */
  get oldestAt(): Millis | null {
    return this.#entries.values().next().value?.arrivedAt ?? null;
  }

  /** Takes linear time. */
  explain(chainState: ReadonlyChainState, now: Millis): MempoolExplanation {
    const controls = [];
    for (const { bundle } of this.#controls) if (controls.push(bundle.transactions[0]!) === POOLED_CONTROLS_MAX) break; // its only transaction

    const oldest = this.#oldestOrderable(chainState);
    const oldestMs = oldest ? now - Math.max(oldest.arrivedAt, oldest.session.advancedAt ?? 0) : null;
    return { oldestMs, oldest: oldest?.bundle.digest ?? null, controls };
  }

  /** [REQ-2] Returns the oldest bundle that the next block could hold. Takes linear time. */
  oldestOrderableBundle(chainState: ReadonlyChainState): SignedBundle | undefined {
    return this.#oldestOrderable(chainState)?.bundle;
  }

  #oldestOrderable(chainState: ReadonlyChainState): MempoolEntry | undefined {
    for (const entry of this.#entries.values())
      if (!entry.isEarly && !this.isPaused(entry.bundle) && chainState.draft([])(entry.bundle) === null) return entry;
    return undefined;
  }

  /** [LANE-14] Returns the bundles that hold a control transaction, oldest first. */
  controlEntries(): Iterable<Pick<MempoolEntry, 'bundle' | 'arrivedAt'>> {
    return this.#controls;
  }

  *pooledBundles(): Generator<SignedBundle> {
    for (const { bundle } of this.#entries.values()) yield bundle;
  }

  /**
   * Returns a bundle's arrival time and the number of bundles ahead of it. Undefined if it is not pooled.
   * Takes linear time.
   */
  queuePosition(digest: Hash): { readonly since: Millis; readonly ahead: number } | undefined {
    const entry = this.#entries.get(digestKey(digest));
    if (entry === undefined) return undefined;

    let ahead = 0;
    for (const other of this.#entries.values()) {
      if (other === entry) break;
      ahead += 1;
    }
    return { since: entry.arrivedAt, ahead };
  }

  /** Returns the part of the mempool that came from this peer, or from clients. */
  usageBySource(source: ReplicaId | null): { bundles: number; cost: number } {
    const used = this.#sources.get(source) ?? { bundles: 0, cost: 0 };
    this.#sources.set(source, used);
    return used;
  }

  /** [LINK-40] True if the bundle waits behind a gap in its session. */
  isEarly(digest: Hash): boolean {
    return this.#entries.get(digestKey(digest))?.isEarly === true;
  }

  has(digest: Hash): boolean {
    return this.#entries.has(digestKey(digest));
  }

  get(digest: Hash): SignedBundle | undefined {
    return this.#entries.get(digestKey(digest))?.bundle;
  }

  /**
   * Returns why the chain state rules the bundle out, or null.
   * The answer depends on no signature and on no other pooled bundle.
   */
  chainStateProblem(
    bundle: SignedBundle,
    { chainState, chain, parameters }: Omit<MempoolHost, 'now'>,
  ): AdmissionCode | null {
    const nextHeight = plus.height(chainState.height, 1);
    if (hasExpired(bundle, chainState.head.header)) return 'expired';
    if (bundle.validUntil > chainState.height + validBlocksMax(bundle.sequence, parameters))
      return 'valid-until-too-far';

    const nextSequence = chainState.nextSequence([], bundle, nextHeight);
    if (bundle.sequence < nextSequence) return 'sequence-passed';

    const problem = grantProblem(chainState, chain, bundle);
    if (problem !== null) return problem;
    return bundle.sequence >= nextSequence + this.#limits.sessionWindowMax ? 'sequence-gap' : null;
  }

  /**
   * [REQ-3] Admits the bundle ('pooled'), or returns the reason for refusing it. Its form and its client's
   * signature have been checked, but possibly in an earlier epoch.
   */
  admit(bundle: SignedBundle, host: MempoolHost, source: ReplicaId | null = null): AdmissionCode {
    const { now, chainState, chain, parameters } = host;
    if (this.has(bundle.digest)) return 'known';
    const problem = this.chainStateProblem(bundle, host);
    if (problem !== null) return problem;
    if (!isWithinLimits(bundle, parameters)) return 'bundle-invalid';

    const nextHeight = plus.height(chainState.height, 1);
    const nextSequence = chainState.nextSequence([], bundle, nextHeight);
    const name = toHex(bundle.client) as Hex; // as above
    const client = this.#clients.get(name) ?? { name, sessions: new Map(), bundles: 0, cost: 0 };
    const key = sessionKey(bundle);
    const session = client.sessions.get(key) ?? { key, bySequence: new Map<number, MempoolEntry>(), advancedAt: null };
    if (session.bySequence.has(bundle.sequence)) return 'sequence-taken';

    const nextAfterAccepted = chainState.nextSequence(chain, bundle, nextHeight);
    const isEarly = followsGap(session, bundle, nextAfterAccepted);
    // [LINK-40] If the session has not begun, it was probably forgotten, and its client must learn that at once.
    if (isEarly && nextAfterAccepted === 1) return 'sequence-gap';

    if (nextSequence === 1 && chainState.isSessionTableFull(bundle, nextHeight)) return 'sessions-full';
    if (chainState.controlProblem(bundle, nextHeight) !== null) return 'control-refused'; // EPO-7
    if (this.isPaused(bundle)) return 'disk-low';

    const cost = memoryCostOf(bundle);
    const { mempoolBundlesMax, mempoolCostMax, earlyShare } = this.#limits;
    const exceedsShare = (used: { bundles: number; cost: number }, part: number) =>
      used.bundles >= mempoolBundlesMax * part || used.cost + cost > mempoolCostMax * part;
    if (exceedsShare(this, 1)) return 'mempool-full';

    // [REQ-4] A client that floods the mempool must leave room for the others.
    const share = parameters.clientMempoolPercent / 100;
    // [LINK-40] Early bundles may never be ordered.
    // They must leave room for all others, and for the bundle that closes their gap.
    if (isEarly && (exceedsShare(this, earlyShare) || exceedsShare(client, share * earlyShare))) return 'sequence-gap';

    // Always allow one bundle. Otherwise a bundle larger than the share would be refused forever.
    if (exceedsShare(client, share) && client.bundles > 0) return 'client-quota';

    const entry: MempoolEntry = { bundle, client, session, arrivedAt: now, source, isEarly };
    this.#clients.set(name, client);
    client.sessions.set(key, session);
    this.#addEntry(entry);
    this.#newEntries.push(entry);
    return 'pooled';
  }

  /**
   * [REQ-4] In crash-fault mode, returns bundles for the next block on top of `chain`: clients in rotation, each
   * session in order, within the block's limits. Each call moves the rotation on, so the picked bundles lose their turn.
   */
  pick(chain: readonly Extension[], chainState: ReadonlyChainState, parameters: Parameters): SignedBundle[] {
    const height = plus.height(chainState.height, chain.length + 1);
    const picked: SignedBundle[] = [];
    const transactionsMax = blockTransactionsMax(parameters);
    let bytes = 0;
    let transactions = 0;
    const nextSequences = new Map<SessionKey, number>();
    let openings = 0;
    /** The first client whose new session found no room. */
    let postponed: MempoolClient | undefined;
    /**
     * [GRANT-7] The last picked serial of each issuer.
     * Without it, copies of one grant would displace other bundles, and then be left out of the block.
     */
    const serials = new Map<string, number>();

    const isEligible = ({ bundle, client }: MempoolEntry): boolean => {
      if (!this.#mayFollow(chain, chainState, bundle)) return false;

      const change = grantChangeIn(bundle);
      if (change !== null && change.serial <= (serials.get(toHex(change.issuer)) ?? 0)) return false;

      if (bundle.sequence > 1) return true;
      if (openings < BLOCK_OPENINGS_MAX) return !chainState.isSessionTableFull(bundle, height); // SES-7
      postponed ??= client;
      return false;
    };

    // An ineligible bundle stays so for this block. Checking it in each round would decode a change again and again.
    const ineligible = new Set<MempoolEntry>();
    const checkEligibleOnce = (entry: MempoolEntry): boolean => {
      if (ineligible.has(entry)) return false;
      if (isEligible(entry)) return true;
      ineligible.add(entry);
      return false;
    };

    // In each round, every client that still has an eligible bundle adds one.
    let round = [...this.#clients.values()];
    while (round.length > 0) {
      const nextRound: MempoolClient[] = [];
      for (const client of round) {
        const entry = this.#nextEligibleEntry(
          client,
          nextSequences,
          (bundle) => chainState.nextSequence(chain, bundle, height),
          checkEligibleOnce,
        );
        if (entry === undefined) continue;

        const { bundle, session } = entry;
        const isBlockFull =
          picked.length >= parameters.blockBundlesMax ||
          (picked.length > 0 && bytes + bundle.payload.length > parameters.blockBytesMax) ||
          transactions + bundle.transactions.length > transactionsMax;
        if (isBlockFull) {
          // The client that was left out comes first next time.
          this.#rotateClientsTo(client);
          return picked;
        }

        picked.push(bundle);
        bytes += bundle.payload.length;
        transactions += bundle.transactions.length;
        nextSequences.set(session.key, bundle.sequence + 1);
        if (bundle.sequence === 1) openings += 1;
        const change = grantChangeIn(bundle);
        if (change !== null) serials.set(toHex(change.issuer), change.serial);

        // Sessions rotate too, so that one session of a client never starves another.
        client.sessions.delete(session.key);
        client.sessions.set(session.key, session);
        nextRound.push(client);
      }
      round = nextRound;
    }

    if (postponed !== undefined) this.#rotateClientsTo(postponed);
    return picked;
  }

  /** [REQ-4] True if `pick` would find a bundle for the block above the head. The rotation stays as it is. */
  hasBundleToPick(chainState: ReadonlyChainState): boolean {
    const height = plus.height(chainState.height, 1);
    const nextSequenceOnChain = (bundle: SignedBundle) => chainState.nextSequence([], bundle, height);
    const isEligible = ({ bundle }: MempoolEntry) =>
      this.#mayFollow([], chainState, bundle) &&
      (bundle.sequence > 1 || !chainState.isSessionTableFull(bundle, height));

    for (const client of this.#clients.values())
      if (this.#nextEligibleEntry(client, new Map(), nextSequenceOnChain, isEligible) !== undefined) return true;
    return false;
  }

  /** True if the bundle is neither expired, paused nor refused in a block on top of `chain`. */
  #mayFollow(chain: readonly Extension[], chainState: ReadonlyChainState, bundle: SignedBundle): boolean {
    if (hasExpired(bundle, (chain.at(-1)?.block ?? chainState.head).header) || this.isPaused(bundle)) return false;
    if (chainState.accessProblem(chain, bundle) !== null) return false;
    // A change may have expired since its admission. Until the next sweep, it must not take the room of others.
    return chainState.controlProblem(bundle, plus.height(chainState.height, chain.length + 1)) === null;
  }

  /** Returns the client's next bundle that the block may take, from the first of its sessions that has one. */
  #nextEligibleEntry(
    client: MempoolClient,
    nextSequences: Map<SessionKey, number>,
    nextSequenceOnChain: (bundle: SignedBundle) => number,
    isEligible: (entry: MempoolEntry) => boolean,
  ): MempoolEntry | undefined {
    for (const session of client.sessions.values()) {
      let sequence = nextSequences.get(session.key);
      if (sequence === undefined) {
        const anyEntry = session.bySequence.values().next().value;
        if (anyEntry === undefined) continue;
        sequence = nextSequenceOnChain(anyEntry.bundle);
        nextSequences.set(session.key, sequence);
      }

      const entry = session.bySequence.get(sequence);
      if (entry !== undefined && isEligible(entry)) return entry;
    }
    return undefined;
  }

  /** [DISK-2] True if the bundle must wait until the disks have room. */
  isPaused(bundle: SignedBundle): boolean {
    return this.controlOnly && !isSelfAuthorised(bundle);
  }

  #rotateClientsTo(first: MempoolClient): void {
    for (const client of [...this.#clients.values()]) {
      if (client === first) return;
      this.#clients.delete(client.name);
      this.#clients.set(client.name, client);
    }
  }

  /** [RLY-4] Removes a bundle that an observer gives up. The caller tells the client. */
  drop(digest: Hash): void {
    const entry = this.#entries.get(digestKey(digest));
    if (entry !== undefined) this.#removeEntry(entry);
  }

  /** Removes a decided block's bundles. Also drops and returns the bundles that conflict with them (REQ-3). */
  removeDecided(bundles: readonly SignedBundle[], now: Millis): DroppedBundle[] {
    const dropped: DroppedBundle[] = [];
    for (const bundle of bundles) {
      const own = this.#entries.get(digestKey(bundle.digest));
      if (own !== undefined) this.#removeEntry(own);

      const client = this.#clients.get(toHex(bundle.client) as Hex); // as above
      const session = client?.sessions.get(sessionKey(bundle));
      if (session === undefined) continue;
      session.advancedAt = now;

      const rival = session.bySequence.get(bundle.sequence);
      if (rival === undefined) continue;
      this.#removeEntry(rival);
      dropped.push({ digest: rival.bundle.digest, code: 'sequence-passed' });
    }
    return dropped;
  }

  /**
   * Drops bundles that have expired or whose sequence number is used.
   * Takes linear time, so it runs periodically and not for each block.
   */
  evictInvalid(chainState: ReadonlyChainState, chain: readonly Extension[] = []): DroppedBundle[] {
    const nextHeight = plus.height(chainState.height, 1);
    const dropped: DroppedBundle[] = [];
    const drop = (entry: MempoolEntry, code: AdmissionCode) => {
      this.#removeEntry(entry);
      dropped.push({ digest: entry.bundle.digest, code });
    };

    for (const entry of [...this.#entries.values()]) {
      // The entry may have been dropped together with an earlier bundle of its session.
      const { bundle, session } = entry;
      if (!this.#entries.has(digestKey(bundle.digest))) continue;

      const problem = hasExpired(bundle, chainState.head.header) ? 'expired' : grantProblem(chainState, chain, bundle);
      if (bundle.sequence < chainState.nextSequence([], bundle, nextHeight)) {
        drop(entry, 'sequence-passed');
        continue;
      }

      const isValid = problem === null && chainState.controlProblem(bundle, nextHeight) === null;
      if (isValid) continue;
      drop(entry, problem ?? 'control-refused');

      // The later bundles of this session now follow a gap that will never be filled.
      for (let next = bundle.sequence + 1; ; next++) {
        const follower = session.bySequence.get(next);
        if (follower === undefined) break;
        drop(follower, 'sequence-gap');
      }
    }
    return dropped;
  }

  /**
   * [LINK-40] Ends the wait of early bundles:
   * sends them again if their gap is closed, or drops them if their session stands still.
   */
  sweepEarlyBundles({ now, chainState, chain, parameters }: MempoolHost): DroppedBundle[] {
    const nextHeight = plus.height(chainState.height, 1);
    const early = [...this.#entries.values()].filter(({ isEarly }) => isEarly);
    const dropped: DroppedBundle[] = [];

    for (const entry of early.sort((a, b) => a.bundle.sequence - b.bundle.sequence)) {
      const { bundle, session } = entry;
      const waitedMs = now - Math.max(entry.arrivedAt, session.advancedAt ?? 0);
      entry.isEarly = followsGap(session, bundle, chainState.nextSequence(chain, bundle, nextHeight));

      if (!entry.isEarly) {
        session.advancedAt = now;
        this.#newEntries.push(entry);
      } else if (waitedMs > this.#limits.earlyTimeoutsMax * parameters.viewTimeoutMs) {
        this.#removeEntry(entry);
        dropped.push({ digest: bundle.digest, code: 'sequence-gap' });
      }
    }
    return dropped;
  }

  /** Returns the bundles that were admitted since the last call and are still pooled. */
  drainNewBundles(): SignedBundle[] {
    const fresh = this.#newEntries.filter((entry) => this.#entries.get(digestKey(entry.bundle.digest)) === entry);
    this.#newEntries = [];
    return fresh.map(({ bundle }) => bundle);
  }

  /**
   * Lists entries by arrival, clients and sessions in the order of their rotation, and fresh entries by index.
   * `load` recomputes the totals.
   */
  dump() {
    const entries = [...this.#entries.values()];
    const positions = new Map(entries.map((entry, at) => [entry, at]));
    const clients = [...this.#clients.values()].map(({ name, sessions }) => ({
      name,
      sessions: [...sessions.values()].map(({ key, advancedAt }) => ({ key, advancedAt })),
    }));

    // Skip the entries that drainNewBundles would skip: their bundles were removed, or readmitted as later entries.
    const fresh = this.#newEntries.flatMap((entry) => positions.get(entry) ?? []);
    return {
      // Entries share their clients and sessions, so those are listed separately.
      entries: entries.map(({ client: _client, session: _session, ...fields }) => fields),
      clients,
      fresh,
      controlOnly: this.controlOnly,
    };
  }

  load({ entries, clients, fresh, controlOnly }: ReturnType<Mempool['dump']>): void {
    this.#entries.clear();
    this.#controls.clear();
    this.#clients.clear();
    this.#sources.clear();
    this.#bytes = 0;
    this.#cost = 0;

    for (const { name, sessions } of clients) {
      const queues = sessions.map(({ key, advancedAt }): [SessionKey, MempoolSession] => [
        key,
        { key, advancedAt, bySequence: new Map() },
      ]);
      this.#clients.set(name, { name, sessions: new Map(queues), bundles: 0, cost: 0 });
    }

    const loaded = entries.map((fields): MempoolEntry => {
      const { bundle } = fields;
      const client = this.#clients.get(toHex(bundle.client) as Hex); // as above
      const session = client?.sessions.get(sessionKey(bundle));
      assert(client !== undefined && session !== undefined, 'a pooled bundle has its client and its session');
      const entry = { ...fields, client, session };
      this.#addEntry(entry);
      return entry;
    });

    const entryAt = (at: number): MempoolEntry => {
      const entry = loaded[at];
      assert(entry !== undefined, 'what is fresh is in the mempool');
      return entry;
    };
    this.#newEntries = fresh.map(entryAt);
    this.controlOnly = controlOnly;
  }

  #addEntry(entry: MempoolEntry): void {
    const { bundle, client, session } = entry;
    session.bySequence.set(bundle.sequence, entry);

    const cost = memoryCostOf(bundle);
    for (const used of [client, this.usageBySource(entry.source)]) {
      used.bundles += 1;
      used.cost += cost;
    }
    this.#cost += cost;
    this.#bytes += bundle.payload.length;
    this.#entries.set(digestKey(bundle.digest), entry);
    if (controlIn([bundle]) !== null) this.#controls.add(entry);
  }

  #removeEntry(entry: MempoolEntry): void {
    const key = digestKey(entry.bundle.digest);
    this.#entries.delete(key);
    this.#controls.delete(entry);

    const cost = memoryCostOf(entry.bundle);
    this.#bytes -= entry.bundle.payload.length;
    this.#cost -= cost;
    for (const used of [entry.client, this.usageBySource(entry.source)]) {
      used.bundles -= 1;
      used.cost -= cost;
    }

    entry.session.bySequence.delete(entry.bundle.sequence);
    if (entry.session.bySequence.size === 0) entry.client.sessions.delete(entry.session.key);
    if (entry.client.sessions.size === 0) this.#clients.delete(entry.client.name);
  }
}
