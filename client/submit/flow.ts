// Flow control for the pipeline: fits a client's load to the members' network links. Nothing here affects safety.
//
// `ByteWindow` limits the bytes in flight, and sets the size of a bundle. It allows as many bytes as the network orders
// in the time of a lone bundle plus one second. More would only wait in queues, and cause retransmissions.
//
// `CarrierBalancer` matters when the links are full. The member that gets a bundle must send it to all others, so one
// member's uplink would limit the whole network. The client then spreads its bundles over all members, and gives a
// smaller share to a member for which it has had to wait.
// For example, two more seconds of waiting halve a member's share.
//
// A member cannot keep a bundle for long. If a bundle stays the oldest for too long, all bundles of its carrier go to
// one other member. If a carrier refuses a bundle or loses its connection, the bundle goes to the primary at once.

/** How much longer than a lone bundle the bundles in flight may wait, in ms. */
const QUEUE_MS = 1_000;
/** Small, because many clients may start at once, before any member can say that its uplink is full. */
const WINDOW_BYTES_FIRST = 64 << 10;
const WINDOW_BYTES_MIN = 32 << 10;
/** On full links the window holds this many bundles, so that every member carries several at a time. */
const WINDOW_BUNDLES = 64;
const BUNDLE_BYTES_MIN = 4 << 10;

/**
 * The limit on a client's bytes in flight.
 * It follows the rate of receipts, as the window of FAST TCP does (Wei and others, 2006).
 */
export class ByteWindow {
  bytesMax = WINDOW_BYTES_FIRST;
  /** The time for a receipt if this client has no queue, in ms. */
  #baseMs = Number.POSITIVE_INFINITY;

  /** Returns the size for a new bundle, in bytes. */
  targetBundleBytes(areLinksFull: boolean): number {
    return Math.max(BUNDLE_BYTES_MIN, this.bytesMax / (areLinksFull ? WINDOW_BUNDLES : 2));
  }

  /** Notes a receipt that took `ms`. `ahead` is the bytes that were already in flight when its bundle was sent. */
  recordReceipt(bytes: number, ahead: number, ms: number): void {
    // A bundle that waited behind almost nothing shows the present path, even if that has become longer.
    this.#baseMs = ahead < WINDOW_BYTES_MIN ? ms : Math.min(this.#baseMs, ms);

    const allowedMs = this.#baseMs + QUEUE_MS;
    const fitting = ((ahead + bytes) * allowedMs) / ms;
    const least = Math.max(WINDOW_BYTES_MIN, this.bytesMax - (ms > allowedMs ? bytes / 2 : 0));
    this.bytesMax = Math.max(least, Math.min(fitting, this.bytesMax + bytes));
  }
}

/** A member's share halves for each such time that the client has waited for it longer than for the best member. */
const HALVING_MS = 2_000;
/**
 * It also halves for so many bundles that wait for the member's uplink now.
 * Without this quick signal the shares oscillate.
 */
const HALVING_QUEUED = 4;
/** The halvings for a bundle that a member refused, or kept for too long. */
const FAULT_HALVINGS = { refused: 1, kept: 8 } as const;
/** Limits the blame, so that a member that has recovered is tried again. */
const HALVINGS_MAX = 16;

/**
 * Divides bundles among the members. A session is ordered in sequence, so a slow member delays the receipts
 * of all others too. Therefore only the wait for the oldest bundle counts.
 * The shares settle when the client waits equally long for each member.
 */
export class CarrierBalancer<Member extends { readonly id: number }> {
  /** By member number. `credit` is the bytes that are due to the member. */
  readonly #accounts = new Map<number, { blameMs: number; credit: number }>();

  /**
   * Returns the member that carries the next `bytes`, by smooth weighted round robin.
   * Undefined if there are no members.
   */
  pickCarrier(
    members: readonly Member[],
    bytes: number,
    countQueuedAt: (member: Member) => number = () => 0,
  ): Member | undefined {
    if (members.length === 0) return undefined;

    const accounts = members.map((member) => this.#getOrCreateAccount(member));
    const weights = accounts.map(
      ({ blameMs }, at) =>
        2 ** -(blameMs / HALVING_MS + Math.min(countQueuedAt(members[at]!) / HALVING_QUEUED, HALVINGS_MAX)),
    );

    const total = weights.reduce((sum, weight) => sum + weight);
    for (const [at, account] of accounts.entries()) account.credit += (bytes * weights[at]!) / total;
    const due = accounts.reduce((best, account) => (account.credit > best.credit ? account : best));
    due.credit -= bytes;
    return members[accounts.indexOf(due)];
  }

  /** Notes that the oldest bundle was with this member for `ms`. `members` are all that could have carried it. */
  recordWait(member: Member, ms: number, members: readonly Member[]): void {
    this.#getOrCreateAccount(member).blameMs += ms;
    const least = Math.min(...[member, ...members].map((each) => this.#getOrCreateAccount(each).blameMs));
    for (const account of this.#accounts.values())
      account.blameMs = Math.max(0, Math.min(account.blameMs - least, HALVINGS_MAX * HALVING_MS));
  }

  penalize(member: Member, fault: keyof typeof FAULT_HALVINGS): void {
    const account = this.#getOrCreateAccount(member);
    account.blameMs = Math.min(account.blameMs + FAULT_HALVINGS[fault] * HALVING_MS, HALVINGS_MAX * HALVING_MS);
    account.credit = Math.min(account.credit, 0);
  }

  #getOrCreateAccount({ id }: Member) {
    // In a new account the credit is a random byte, so that different clients begin with different members.
    const account = this.#accounts.get(id) ?? { blameMs: 0, credit: Math.random() };
    this.#accounts.set(id, account);
    return account;
  }
}
