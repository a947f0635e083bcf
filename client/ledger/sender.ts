// Sends a user's transactions so that each intended one happens at most once: `ledger.as(user).send(body)`.
//
// The problem: a payment needs a nonce, and a second click, a second tab or a lagging node can take that nonce away.
// Signing again repairs that, but pays twice if the first transaction was applied after all.
//
// An *intent* is one payment that the user wants. It has an id, a body and an expiry. An *attempt* is one signed
// transaction for an intent. The journal holds the attempts, in memory or in a storage such as `localStorage`.
//
// Invariants:
//   - An attempt is in the journal before it is sent. So a reload finds every transaction that may have been applied.
//   - A new attempt is signed only if every attempt of the intent in the journal is proved to be never applied.
//   - Later attempts have the intent's expiry. So `until` holds for the whole intent, and its `never` is final.
//   - The expiry comes from a proved block time. The user's clock plays no part.
//   - An attempt leaves a shared journal only a day after its expiry, and only if a caller has got its fate.
//   - `send` throws only if the intent has no attempt. So an exception always means that nothing can be applied.
//
// Tabs share the journal without a lock. Each attempt has its own key, so no write replaces another. A tab looks at the
// journal between signing and writing. If two tabs still miss each other's write, they have read their nonces before
// either attempt was sent. Then the nonces are equal, or the lower one is already used, so at most one attempt is
// applied. The loser learns that only after a block, finds the winner in the journal, and returns the winner's fate.
//
// The calls of one user wait for each other. With several nonces in flight, one lost transaction would block all later
// ones until they expire.
//
// Example: a user clicks "Pay" with the id `order-7`, and reloads the page while the node is silent. The new page calls
// `resume`, which submits the same bytes again, and gets their proved fate. Another click with `order-7` gets it too.

import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { stringifyPortable } from '../../crypto/exact-json.ts';
import { LIFETIME_MS } from '../../keys/user-key.ts';
import { ClientError, refuseUnknown } from '../errors.ts';
import { randomBytes } from '../runtime.ts';
import type { Fate, ReadTransaction } from './fate.ts';
import type { BodyOf, Typed } from './ledger-types.ts';

type Body = Readonly<Record<string, unknown>>;

/** A `UserKey`, or a wallet that signs in another way. */
export interface Signer {
  /** The name that the ledger's `read` returns as `signer`. */
  readonly id: string;
  sign(chainId: Bytes, body: Body, envelope: { nonce: number; expires: number }): Bytes | Promise<Bytes>;
}

/** The part of the Web Storage API that the journal needs. A write must be durable when `setItem` returns. */
export interface JournalStorage {
  readonly length: number;
  key(index: number): string | null;
  getItem(key: string): string | null;
  setItem(key: string, value: string): void;
  removeItem(key: string): void;
}

export interface SendOptions {
  /**
   * Names the intent, such as an order's number, in up to 128 characters. All calls with one id get the same fate, also
   * `never`, and at most one transaction is applied. Without an id, each call is a payment of its own.
   */
  readonly id?: string;
  /** The time from now to the expiry: 10 seconds to 24 hours. Default: 60,000. */
  readonly lifetimeMs?: number;
}

/** The fate of an intent. If it is `unknown`, call `send` again with this `id`, or `resume`. */
export type SentFate = Fate & { readonly id: string; readonly body: Body };

/** The next nonce of a signer, and the time of the block that shows it. */
interface Next {
  readonly nonce: number;
  readonly time: number;
}

/** What a sender needs from its `LedgerClient`. */
export interface SenderParts {
  readonly chainId: Bytes;
  readonly storage: JournalStorage | undefined;
  /** Throws if the bytes cannot be submitted. */
  check(bytes: Bytes): ReadTransaction;
  next(signer: string): Promise<Next>;
  submit(bytes: Bytes): Promise<Fate>;
}

interface Attempt {
  readonly id: string;
  readonly body: Body;
  readonly expires: number;
  readonly transaction: string;
  readonly hex: string;
  /** False if nobody can ask for the intent again: its id is random, and no other tab sees the journal. */
  readonly isKept: boolean;
  /** The status that a caller has got last. */
  readonly told: Fate['status'];
}

/** How long after its expiry the journal knows an intent whose fate was told. */
const ID_KEPT_MS = 24 * 3_600_000;
const LIFETIME_RANGE = { min: 10_000, max: ID_KEPT_MS };
const ID_CHARS_MAX = 128;
/** The attempts of one signer in the journal. */
const ATTEMPTS_MAX = 10_000;
/** The calls of one client that wait for their turn. */
const WAITING_MAX = 10_000;

const isOpen = (status: Fate['status']): boolean => status === 'unknown' || status === 'pruned';

/** The attempts of all signers of one client, and the queues of their calls. */
export class AttemptJournal {
  /** By signer, then by the transaction's hash. Used only without a storage. */
  readonly #memory = new Map<string, Map<string, Attempt>>();
  readonly #turns = new Map<string, Promise<unknown>>();
  readonly #parts: SenderParts;
  #waiting = 0;

  constructor(parts: SenderParts) {
    this.#parts = parts;
  }

  attempts(signer: string): Attempt[] {
    const { storage } = this.#parts;
    if (storage === undefined) return [...(this.#memory.get(signer)?.values() ?? [])];
    const prefix = this.#keyOf(signer, '');
    const keys = new Set<string | null>();
    // From the end, so that a removal by another tab hides no key.
    for (let index = storage.length - 1; index >= 0; index--) keys.add(storage.key(index));
    return [...keys].flatMap((key) => (key?.startsWith(prefix) && JSON.parse(storage.getItem(key) ?? 'null')) || []);
  }

  put(signer: string, attempt: Attempt): void {
    const { storage } = this.#parts;
    if (storage !== undefined) storage.setItem(this.#keyOf(signer, attempt.transaction), JSON.stringify(attempt));
    else this.#memory.set(signer, (this.#memory.get(signer) ?? new Map()).set(attempt.transaction, attempt));
  }

  /** Removes the attempts that need not be kept at this block time. Returns the number of the others. */
  sweep(signer: string, time: number): number {
    const all = this.attempts(signer);
    const old = all.filter(
      ({ told, isKept, expires }) => told !== 'unknown' && (!isKept || expires + ID_KEPT_MS < time),
    );
    for (const { transaction } of old) {
      this.#parts.storage?.removeItem(this.#keyOf(signer, transaction));
      this.#memory.get(signer)?.delete(transaction);
    }
    if (old.length === all.length) this.#memory.delete(signer);
    return all.length - old.length;
  }

  /**
   * [FATE-9] Returns what a caller may be told about a transaction whose own fate is `fate`.
   * An attempt that has lost its nonce may be signed again, so its `never` must not invite a second payment.
   */
  async ofIntent(sent: ReadTransaction, fate: Fate, ask: (bytes: Bytes) => Promise<Fate>): Promise<Fate> {
    if (fate.status !== 'never') return fate;
    const { signer, transaction, bytes, expires } = sent;
    const all = this.attempts(signer);
    const own = all.find((attempt) => attempt.transaction === transaction);
    if (own === undefined) return fate;
    if (fate.time <= expires) return { status: 'unknown', transaction, bytes, until: expires };
    for (const { hex } of all.filter((attempt) => attempt.id === own.id && attempt !== own)) {
      const other = await ask(fromHex(hex)!);
      if (other.status !== 'never') return other;
    }
    return fate;
  }

  /** Runs the work after the signer's earlier calls, so that quick clicks do not compete for a nonce. */
  async inTurn<Value>(signer: string, work: () => Promise<Value>): Promise<Value> {
    if (this.#waiting >= WAITING_MAX) throw new ClientError('client-queue-full', { max: WAITING_MAX });
    const turn = (this.#turns.get(signer) ?? Promise.resolve()).then(work, work);
    this.#turns.set(signer, turn);
    this.#waiting += 1;
    return await turn.finally(() => {
      this.#waiting -= 1;
      if (this.#turns.get(signer) === turn) this.#turns.delete(signer);
    });
  }

  #keyOf(signer: string, transaction: string): string {
    return `synod ${toHex(this.#parts.chainId)} ${JSON.stringify(signer)} ${transaction}`;
  }
}

/** Sends the transactions of one user. {@link LedgerClient.as} returns it. */
export class UserSender<L = unknown> {
  readonly #user: Signer;
  readonly #parts: SenderParts;
  readonly #journal: AttemptJournal;

  /** @internal Only a `LedgerClient` creates a sender. */
  constructor(user: Signer, parts: SenderParts, journal: AttemptJournal) {
    this.#user = user;
    this.#parts = parts;
    this.#journal = journal;
  }

  /**
   * [FATE-6] Signs the body, submits it, and returns its fate. The calls for one user run one after another.
   * If another transaction takes the nonce, and that is proved, signs the body again.
   * If no fate is proved within the client's `timeoutMs`, the status is `unknown`: do not pay again with another id.
   *
   * @throws {@link ClientError} only if this call has sent nothing: `option-invalid`, `option-unknown`, `id-reused`,
   *   `client-queue-full`, `transaction-too-large`, `transaction-invalid`, or a code of {@link LedgerClient.value}.
   * @throws whatever the signer or the storage throws, also before anything is sent.
   */
  async send(body: BodyOf<L>, options: SendOptions = {}): Promise<Typed<SentFate, L, 'apply'>> {
    refuseUnknown(options, { id: true, lifetimeMs: true });
    const { id = toHex(randomBytes(16)), lifetimeMs = LIFETIME_MS } = options;
    if (typeof id !== 'string' || id.length > ID_CHARS_MAX) throw new ClientError('option-invalid', { option: 'id' });
    if (!Number.isInteger(lifetimeMs) || lifetimeMs < LIFETIME_RANGE.min || lifetimeMs > LIFETIME_RANGE.max)
      throw new ClientError('option-invalid', { option: 'lifetimeMs', ...LIFETIME_RANGE });
    // A copy, because the caller may change the object while this call waits.
    const intent = { id, body: copyOf(body), lifetimeMs, isNamed: options.id !== undefined };
    return (await this.#journal.inTurn(this.#user.id, () => this.#pursue(intent))) as never;
  }

  /**
   * Goes on with every intent whose proved fate no caller has got, and returns the fates.
   * Call it when a page loads, and after a fate was `unknown`. To survive a reload, the client needs a `storage`.
   *
   * @throws {@link ClientError} `client-queue-full`
   */
  resume(): Promise<Typed<SentFate, L, 'apply'>[]> {
    return this.#journal.inTurn(this.#user.id, async () => {
      const untold = this.#journal.attempts(this.#user.id).filter(({ told }) => isOpen(told));
      const intents = new Map(untold.sort((a, b) => a.expires - b.expires).map(({ id, body }) => [id, body]));
      const fates: SentFate[] = [];
      for (const [id, body] of intents) if (this.#attempts(id).length > 0) fates.push(await this.#pursue({ id, body }));
      return fates as never;
    });
  }

  #attempts(id: string): Attempt[] {
    return this.#journal.attempts(this.#user.id).filter((attempt) => attempt.id === id);
  }

  /** Follows the intent's attempts until one is not `never`, or the intent has expired. */
  async #pursue(intent: Intent): Promise<SentFate> {
    const { id, body } = intent;
    /** The attempts that are proved to be never applied. */
    const dead = new Map<string, [Attempt, Fate]>();
    for (;;) {
      const open = this.#attempts(id).find(({ transaction }) => !dead.has(transaction));
      if (open !== undefined) {
        if (JSON.stringify(open.body) !== JSON.stringify(body)) throw new ClientError('id-reused', { id });
        const fate = await this.#parts.submit(fromHex(open.hex)!);
        if (fate.status !== 'never') return this.#tell(intent, fate);
        dead.set(open.transaction, [open, fate]);
        continue;
      }
      const [last, fate] = [...dead.values()].sort(([a], [b]) => a.expires - b.expires).at(-1) ?? [];
      if (fate?.status === 'never' && fate.reason === 'expired') return this.#tell(intent, fate);
      try {
        const isOver = await this.#sign(intent, last, dead);
        if (isOver) return this.#tell(intent, fate!);
      } catch (error) {
        if (fate === undefined) throw error;
        // Another tab, or a later call, may still sign for this intent.
        const { transaction, bytes } = fate;
        return this.#tell(intent, {
          status: 'unknown',
          transaction,
          bytes,
          until: last!.expires,
          error: error as Error,
        });
      }
    }
  }

  /** Adds an attempt to the journal, unless another tab has just done so. Returns true if the intent has expired. */
  async #sign(intent: Intent, last: Attempt | undefined, dead: ReadonlyMap<string, unknown>): Promise<boolean> {
    const { id, body, isNamed, lifetimeMs = 0 } = intent;
    const { chainId, storage, next, check } = this.#parts;
    const { nonce, time } = await next(this.#user.id);
    const expires = last?.expires ?? time + lifetimeMs;
    const bytes = time > expires ? null : await this.#user.sign(chainId, body, { nonce, expires });
    if (this.#attempts(id).some(({ transaction }) => !dead.has(transaction))) return false;
    if (bytes === null) return true;
    const { transaction, ...read } = check(bytes);
    // The invariants hold only for the envelope that was asked for, and only a salt keeps equal payments apart.
    if (read.signer !== this.#user.id || read.nonce !== nonce || read.expires !== expires || read.salt === undefined)
      throw new ClientError('transaction-invalid', { because: 'sign the given id, nonce and expiry, and a salt' });
    if (this.#journal.sweep(this.#user.id, time) >= ATTEMPTS_MAX)
      throw new ClientError('client-queue-full', { max: ATTEMPTS_MAX });
    const isKept = isNamed === true || storage !== undefined;
    this.#journal.put(this.#user.id, { id, body, expires, transaction, hex: toHex(bytes), isKept, told: 'unknown' });
    return false;
  }

  /** Notes that the caller gets this fate, and returns it. */
  #tell({ id, body }: Intent, fate: Fate): SentFate {
    // A tab may have slept for so long that another one has ended the intent, and has removed it.
    if (fate.status === 'never' && this.#attempts(id).length === 0)
      return { status: 'pruned', transaction: fate.transaction, bytes: fate.bytes, id, body };
    try {
      // A caller who gets an open fate may ask for its id again.
      const isKept = isOpen(fate.status) || this.#attempts(id).some((attempt) => attempt.isKept);
      for (const attempt of this.#attempts(id))
        this.#journal.put(this.#user.id, { ...attempt, isKept, told: fate.status });
      this.#journal.sweep(this.#user.id, 0);
    } catch {
      // A full storage must not hide a fate. At worst, `resume` returns the same fate again.
    }
    return { ...fate, id, body };
  }
}

interface Intent {
  readonly id: string;
  readonly body: Body;
  /** Absent if the intent is resumed, and so has an expiry. */
  readonly lifetimeMs?: number;
  /** True if the caller has chosen the id. */
  readonly isNamed?: boolean;
}

/** [EXACT-1] @throws ClientError `option-invalid` if JSON would change the body */
function copyOf(body: unknown) {
  try {
    return JSON.parse(stringifyPortable(body));
  } catch (error) {
    throw new ClientError('option-invalid', { option: 'body', because: Object(error).message });
  }
}
