// The main file of this folder: `Ledger`, the base class for an application with signed transactions. An author writes
// `apply`, and gets safe repeats, timers, storage, snapshots, and outcomes that users can prove. See
// docs/applications/first-application.md.
//
// A block runs the hook `begin`, then the timers that are due, and then each transaction in these steps:
//   1. Check the signature, the times, and that the id is unused. Otherwise nothing changes, and there is no outcome.
//   2. Use up the id.
//   3. Call `apply`. If it refuses or throws, undo its writes, but keep the id used.
//   4. Append the outcome, applied or refused, to the log of outcomes, which the application hash covers.
// A transaction that the operators have signed to skip takes the same steps, but reaches no code of the author.
// Its outcome is the refusal `skipped`.
//
// Invariants:
//   - A signed transaction has at most one outcome, because only the copy that uses the id gets one.
//   - Only a transaction uses an id, and its outcome names the signer and the id. Proofs that a transaction will
//     never be applied rest on this (client/ledger/fate.ts).
//   - An exception that every member gets alike becomes the refusal `app-threw`, so no transaction can halt the chain.
//   - Nothing is cut short. A transaction that passes a limit is refused with a code that names the limit.
//   - An error that another host might not have, such as a full disk or stack, stops the application instead.
//     Treating that error as a refusal would give this member another hash than the others.
//
// A provable refusal of a copy, or of a forgery with the same body, would be true, and would still mislead. The price
// is that a wrong signature has only a node's claim as its answer.
// A passed limit refuses the transaction even if the ledger catches the error. Otherwise a `catch` around a loop would
// apply half of a refund, and report success.
// The application's code decides how a block is executed, and the epoch's rules do not. A switch by those rules would
// split the members whose applications bring their own copy of synod.
//
// Example: Alice signs a payment with the id `rent-may`, and it is applied. Somebody submits the same bytes again.
// The copy is refused as `id-used`, without an outcome. Nobody can prove that her payment was refused.
//
// The other files: state.ts is the author's view of the data, and values.ts limits the values. store.ts makes one
// database transaction of each block, over stored-map.ts (the Merkle map) and archive.ts (old outcomes).
// used-ids.ts keeps the ids, and signature-threads.ts checks signatures on the other cores.
// snapshot-writer.ts writes snapshots, keep-time.ts makes blocks for timers, and test-chain.ts runs a ledger in a unit
// test.

import { APP_FAILURES, LEDGER_LIMITS, refusalCodeForLimit } from '../../client/app-forms.ts';
import { encodeIdUse, FOR_EVER, findIdUse, hashSignerAndId } from '../../client/ledger/id-bucket.ts';
import {
  bodyHashOf,
  isSameEnvelope,
  parseSignedTransaction,
  parseUserEnvelope,
  readSigned,
  type Signed,
} from '../../client/ledger/user-transaction.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { isWellFormed } from '../../crypto/utf8.ts';
import type {
  Application,
  Executed,
  OrderedBlock,
  Refusal,
  Result,
  TracedStep,
} from '../../hosting/contract/application.ts';
import { SKIPPED, transactionHashHex, withoutSkipped } from '../../hosting/contract/skips.ts';
import { hasValidLifetime, isValidTransactionId, LIFETIME_MS } from '../../keys/user-key.ts';
import type { OutcomeLine } from './archive.ts';
import { IDLE_LAG_MS, keepTime } from './keep-time.ts';
import { startSignatureChecks } from './signature-threads.ts';
import { State, stringifyWithinLimit, TIMER_KEY_PREFIX } from './state.ts';
import { misuseError, type StateContext, Store } from './store.ts';
import { loadIdBucket, storeBucket, sweepExpiredIds, updateKeptIds, withoutExpiredIds } from './used-ids.ts';
import { findJsonProblem, isLocalFault, TOO_DEEP } from './values.ts';

/** Nothing, or `applied`, means applied without a value. A refusal's code has 1 to 64 characters of printable ASCII. */
// biome-ignore lint/suspicious/noConfusingVoidType: a method may end without `return`
export type Effect<Value = unknown, Event = unknown> = void | 'applied' | Refusal | Applied<Value, Event>;
type Applied<Value, Event> = { readonly value?: Value; readonly events?: readonly Event[] };

/** A refusal, or the JSON object with the value and the events. */
type EncodedEffect = Refusal | string;

/** A transaction of a block, with its position among all that synod has given. */
type Entry = { readonly transaction: Bytes; readonly position: number; readonly isSkipped: boolean };

/** The block that is being executed. */
interface Execution {
  /** Without its skipped transactions. */
  readonly block: OrderedBlock;
  readonly outcomes: OutcomeLine[];
  /** The number of the block's first outcome. */
  readonly first: number;
  readonly keptUntil: number;
  /** True if the block drops no id. */
  readonly keepsEveryId: boolean;
  /** Says whether the signature at a position is valid. Undefined if the ledger has its own `read`. */
  readonly isSignatureValid: ((position: number) => boolean) | undefined;
}

const DAY_MS = 86_400_000;
const TIME_DIGITS = 16;
const NAME_AT = TIMER_KEY_PREFIX.length + TIME_DIGITS + 1;
const dueTimeOf = (key: string): number => Number(key.slice(TIMER_KEY_PREFIX.length, NAME_AT - 1));

/**
 * The base class of a ledger. Write `apply`, and perhaps `init`, `begin` and `timer`. No method may be async.
 * `Value` is the type of all stored values, or a `ByKey`. `Body` is the type that honest clients send. `apply` never
 * gets that type, because a stranger can sign any JSON.
 *
 * @example Names that belong to the first user who claims them
 * ```ts
 * import type { Signed } from 'synod';
 * import { type Effect, Ledger } from 'synod/ledger';
 *
 * export default class Names extends Ledger<string> {
 *   apply({ signer, body: { name } }: Signed): Effect {
 *     if (typeof name !== 'string' || !/^[a-z]{1,32}$/.test(name)) return { refused: 'bad-name' };
 *     if (this.state.get(`name/${name}`) !== undefined) return { refused: 'name-taken' };
 *     this.state.set(`name/${name}`, signer);
 *     return { events: [{ claimed: name }] };
 *   }
 * }
 * ```
 */
export abstract class Ledger<Value = unknown, Body = Signed['body']> implements Application {
  /** Only for the compiler, which takes the types of a `LedgerClient` from here. It has no value. */
  declare readonly ledgerTypes: { readonly stored: Value; readonly body: Body };
  readonly #store = new Store();
  readonly state = new State<Value>(this.#store);
  readonly snapshots = this.#store.snapshots;
  readonly healing = this.#store.healing;
  readonly refusesSkipped = true;
  readonly canKeepIds = true;
  /** The time of the earliest timer. */
  #dueAt = Number.POSITIVE_INFINITY;
  #loggedHeight = 0;
  /** In the block that is being executed. */
  #timerThrew = false;

  /**
   * Judges a transaction whose signature and times are right, and whose id is unused.
   * A refusal or an exception undoes its writes, but uses up its id.
   */
  abstract apply(signed: Signed, block: OrderedBlock): Effect;

  /** Writes the first state, from the settings in the genesis document. */
  init?(settings: Readonly<Record<string, unknown>>): void;

  /** Runs first in each block. An exception here stops the application. */
  begin?(block: OrderedBlock): Effect;

  /**
   * Runs once for each timer that is due, before the block's transactions. A refusal or an exception undoes its writes.
   */
  timer?(name: string, block: OrderedBlock): Effect;

  /**
   * Override this for other signatures, and give the same function to the `LedgerClient` as `read`.
   * The result must depend only on the bytes, and the signature must cover all of it.
   * Each signer needs a name of its own, in up to 256 characters of valid Unicode.
   */
  read(transaction: Bytes): Signed | Refusal {
    return readSigned(transaction, this.state.chainId);
  }

  /**
   * [FATE-2] Returns for how many milliseconds after this block a user may safely repeat an id that the block has used.
   * The default is `Infinity` if the chain keeps ids (`block.keepsIds`), and otherwise a day.
   * Override this for another time. On a running chain, change it by `block.version`.
   */
  safeRepeatMs(block: OrderedBlock): number {
    return block.keepsIds ? Number.POSITIVE_INFINITY : DAY_MS;
  }

  /**
   * [OUT-5] Sets a timer for a time in milliseconds since 1970. Timers run by time, then by name. A repeated call
   * changes nothing.
   *
   * @throws {@link ClientError} `limit-passed` if the name has more than 233 characters.
   * @throws {@link ClientError} `state-misused` if the time is no whole number from 0 on, the class has no method
   *   `timer`, or no block and no `init` is running.
   */
  schedule(name: string, time: number): void {
    const key = `${TIMER_KEY_PREFIX}${String(time).padStart(TIME_DIGITS, '0')}/${name}`;
    if (typeof name !== 'string' || !Number.isSafeInteger(time) || time < 0)
      throw misuseError('schedule a name for a whole number of milliseconds');
    if (key.length > LEDGER_LIMITS.keyChars) throw this.#store.recordExceededLimit('keyChars');
    if (this.timer === undefined) throw misuseError('write the method timer');
    this.#store.write(key, 'true');
  }

  /**
   * Opens the stored state, and returns its position. If no block is stored yet, runs `init`. synod calls this.
   *
   * @throws {@link ClientError} `sqlite-missing`, `state-format` or `state-damaged`; and whatever `init` throws.
   */
  open(chain: StateContext) {
    const store = this.#store;
    store.hook = 'init';
    const opened = store.open(chain, () => {
      storeBucket(store.parts.map, { prefix: '', since: 0, records: [] });
      store.runStep('init', () => this.init?.(JSON.parse(chain.settings ?? '{}')));
    });

    this.#updateNextDueTime();
    if (chain.node !== undefined && this.timer !== undefined)
      void keepTime(chain.node, () => ({ height: store.height, dueAt: this.#dueAt + IDLE_LAG_MS }));
    return opened;
  }

  /**
   * Executes a block, and stores it atomically. synod calls this, and restarts the application after an exception.
   *
   * @throws {@link ClientError} `state-damaged`, or `state-misused` if a method of the ledger is async.
   * @throws whatever `begin` throws, and any error of the disk, the stack or the memory.
   */
  execute(block: OrderedBlock): Executed {
    const { kept, isSkipped } = withoutSkipped(block);
    const usesDefaultRead = this.read === Ledger.prototype.read;
    const isValid = usesDefaultRead ? startSignatureChecks(block.transactions, this.state.chainId) : undefined;
    this.#timerThrew = false;

    const executed = this.#store.executeBlock(block, (outcomes, first) => {
      const keptUntil = this.#idRetentionEnd(kept);
      // Without `keepsIds`, a promise for ever must give the hashes that earlier releases have computed [FATE-12].
      const keepsEveryId = block.keepsIds === true && keptUntil === FOR_EVER;
      const execution = { block: kept, outcomes, first, keptUntil, keepsEveryId, isSignatureValid: isValid };
      updateKeptIds(this.#store.parts.map, keepsEveryId, first > 0);
      if (!keepsEveryId) sweepExpiredIds(this.#store.parts.map, block);

      this.#runBeginHook(kept, outcomes);
      this.#store.hook = null;
      for (const key of this.#earliestTimerKeys(LEDGER_LIMITS.timersPerBlock))
        if (dueTimeOf(key) <= block.time) this.#runTimer(key, kept, outcomes);

      return block.transactions.map((transaction, position) => {
        const entry = { transaction, position, isSkipped: isSkipped[position] === true };
        return this.#store.runStep(position, (traced) => this.#executeTransaction(entry, execution, traced));
      });
    });

    this.#updateNextDueTime();
    return this.#timerThrew ? { ...executed, timerThrew: true } : executed;
  }

  /**
   * Answers the queries of the SDK. The path `state` has a key in UTF-8 as its data, and `OWN_PATHS` has the others.
   *
   * @throws {@link ClientError} `state-damaged`, or `state-misused` before `open`.
   */
  query(path: string, data: Bytes) {
    return this.#store.query(path, data);
  }

  /** [FATE-2] A repeat that is signed at the end of the safe time may be held back for a whole lifetime. */
  #idRetentionEnd(block: OrderedBlock): number {
    const ms = typeof this.safeRepeatMs === 'function' ? this.safeRepeatMs(block) : undefined;
    if (typeof ms !== 'number' || !(ms >= 0))
      throw misuseError('make safeRepeatMs a method that returns 0 to Infinity');
    return Math.min(FOR_EVER, block.time + Math.ceil(ms) + LIFETIME_MS.max);
  }

  /** Returns the keys of the earliest timers. */
  #earliestTimerKeys(limit: number): string[] {
    return this.timer === undefined
      ? []
      : this.#store.parts.map.scan({ prefix: TIMER_KEY_PREFIX }, limit).map(([key]) => key);
  }

  /** Notes when the next timer is due, for `keepTime`. */
  #updateNextDueTime(): void {
    this.#dueAt = Math.min(...this.#earliestTimerKeys(1).map(dueTimeOf));
  }

  #runBeginHook(block: OrderedBlock, outcomes: OutcomeLine[]): void {
    if (this.begin === undefined) return;
    this.#store.hook = 'begin';
    this.#store.runStep('begin', (traced) => {
      const encodedEffect = this.#encodeEffect(this.begin?.(block));
      if (encodedEffect !== '{}')
        outcomes.push({
          line: this.#finalizeOutcome({ height: block.height, time: block.time }, encodedEffect, 0, traced),
        });
    });
  }

  #runTimer(key: string, block: OrderedBlock, outcomes: OutcomeLine[]): void {
    const timer = key.slice(NAME_AT);
    this.#store.runStep(`timer ${timer}`, (traced) => {
      this.#store.write(key, undefined);
      const encodedEffect = this.#runOrRefuse(block, traced, () => this.#encodeEffect(this.timer?.(timer, block)));
      this.#timerThrew ||= typeof encodedEffect !== 'string' && APP_FAILURES.includes(encodedEffect.refused);
      const start = { height: block.height, time: block.time, timer };
      outcomes.push({ line: this.#finalizeOutcome(start, encodedEffect, 1, traced) });
    });
  }

  /**
   * [OUT-1] Executes one transaction, in the four steps of the opening comment.
   * Only the occurrence that uses the id has an outcome, so no copy can prove that a paid payment was refused.
   */
  #executeTransaction(entry: Entry, execution: Execution, traced: TracedStep): Result {
    const { transaction, position, isSkipped } = entry;
    const { block, outcomes, keptUntil, isSignatureValid } = execution;
    const { height, time } = block;

    const signed = isSignatureValid
      ? parseSignedTransaction(transaction, isSignatureValid(position))
      : this.#runCustomRead(entry, block, traced);
    if ('refused' in signed) return isSkipped ? SKIPPED : signed;

    // A transaction can have an effect only from its start to its expiry, and only with an unused id [FATE-1].
    if (time < signed.start) return { refused: 'too-early' };
    if (time > signed.expires) return { refused: 'expired' };
    const { signer, id } = signed;
    if (!this.#tryUseId(signed, execution)) return { refused: 'id-used' };

    // The body is hashed before `apply` runs, because `apply` may change it [FATE-8].
    const flaw = findJsonProblem(signed.body, LEDGER_LIMITS.bodyDepth, Number.POSITIVE_INFINITY);
    const bodyHash = flaw === null ? bodyHashOf(signed) : undefined;
    const effect =
      flaw === null
        ? this.#runOrRefuse(block, traced, () => (isSkipped ? SKIPPED : this.#encodeEffect(this.apply(signed, block))))
        : { refused: flaw === TOO_DEEP ? refusalCodeForLimit('bodyDepth') : 'malformed' };

    // The id is used now, so the transaction gets an outcome, whether it was applied or refused.
    const hash = transactionHashHex(transaction);
    const fields = { height, time, transaction: hash, signer, id, keptUntil, bodyHash };
    outcomes.push({ line: this.#finalizeOutcome(fields, effect, 0, traced), position, hash });
    return typeof effect === 'string' ? 'applied' : effect;
  }

  /** Records that the block's next outcome uses this id. Returns false, and writes nothing, if the id is in use. */
  #tryUseId(signed: Signed, { block: { time }, outcomes, first, keptUntil, keepsEveryId }: Execution): boolean {
    const { map } = this.#store.parts;
    const name = hashSignerAndId(signed);
    const stored = loadIdBucket(map, name);
    const bucket = keepsEveryId ? stored : withoutExpiredIds(stored, time);
    if (findIdUse(bucket, name) !== undefined) return false;

    const record = encodeIdUse(name, { time, keptUntil, number: first + outcomes.length });
    storeBucket(map, { ...bucket, records: [...bucket.records, record] });
    return true;
  }

  #runCustomRead({ transaction, isSkipped }: Entry, block: OrderedBlock, traced: TracedStep): Signed | Refusal {
    // A skipped transaction must not reach the ledger's own `read`, which may be the code that fails [APP-48].
    if (isSkipped) return readSigned(transaction, this.state.chainId);

    const signed = this.#runOrRefuse(block, traced, () => this.read(transaction));
    this.#store.undoWritesAfter(0);
    return 'refused' in signed || this.#isValidReadResult(transaction, signed) ? signed : { refused: 'malformed' };
  }

  /**
   * [FATE-3] False if the ledger's own `read` has returned no envelope, or another one than a `UserKey` has signed.
   * A verifier reads such bytes with `readSigned`, so it would look for their fate under the wrong id.
   */
  #isValidReadResult(transaction: Bytes, signed: Signed): boolean {
    const { signer, id } = signed;
    if (typeof signer !== 'string' || !isWellFormed(signer) || signer.length > LEDGER_LIMITS.keyChars) return false;
    if (!isValidTransactionId(id) || !hasValidLifetime(signed)) return false;

    const usual = parseUserEnvelope(transaction);
    if (usual === null || isSameEnvelope(usual, signed)) return true;
    return 'refused' in readSigned(transaction, this.state.chainId);
  }

  /** Returns the outcome as JSON, given its first fields. For a refusal, undoes all but the first few writes. */
  #finalizeOutcome(fields: object, effect: EncodedEffect, writesKept: number, traced: TracedStep): string {
    const unclosedFields = JSON.stringify(fields).slice(0, -1);
    const isRefused = typeof effect !== 'string';
    if (isRefused) this.#store.undoWritesAfter(writesKept);

    // The effect is JSON already, so the two objects are merged as text.
    const effectJson = isRefused ? JSON.stringify(effect) : effect;
    traced.outcome = effectJson === '{}' ? `${unclosedFields}}` : `${unclosedFields},${effectJson.slice(1)}`;
    return traced.outcome;
  }

  /**
   * [MAP-7] Returns the result of `work`, or the refusal for a passed limit, or the refusal `app-threw`.
   * Rethrows an error that another host might not have.
   * The message of an error may differ between versions of Node, so every other error has the same code.
   */
  #runOrRefuse<Value>(block: OrderedBlock, traced: TracedStep, work: () => Value): Value | Refusal {
    try {
      const value = work();
      this.#store.rethrowCaughtError();
      return value;
    } catch (error) {
      if (isLocalFault(error) || this.#store.fault !== undefined) throw this.#store.fault ?? error;

      const { exceededLimit } = this.#store;
      this.#store.exceededLimit = undefined;
      if (exceededLimit !== undefined) return { refused: exceededLimit.refused };

      traced.error = error instanceof Error ? String(error.stack) : 'a value that is not an Error';
      // Only the first exception of a block is logged, because strangers choose how often this happens.
      if (this.#loggedHeight < block.height && this.#store.parts.chain.trace === undefined)
        process.stderr.write(`block ${block.height}: refused as app-threw: ${traced.error.slice(0, 2_000)}\n`);
      this.#loggedHeight = block.height;
      return { refused: 'app-threw' };
    }
  }

  /** Returns a copy of a method's result, which later steps cannot change. Throws if the result has another form. */
  #encodeEffect(effect: Effect): EncodedEffect {
    if (effect === undefined || effect === 'applied') return '{}';
    if (effect instanceof Promise) this.#store.fault ??= misuseError('no method of a Ledger may be async');

    const { refused, value, events } = Object(effect);
    if (typeof refused === 'string' && refused.length > LEDGER_LIMITS.refusalChars)
      throw this.#store.recordExceededLimit('refusalChars');
    if (typeof refused === 'string' && /^[ -~]+$/.test(refused)) return { refused };

    const isKnown =
      typeof effect === 'object' && Object.keys(effect ?? [0]).every((name) => name === 'value' || name === 'events');
    if (!isKnown || !Array.isArray(events ?? [])) throw misuseError('return nothing, { refused } or { value, events }');
    return stringifyWithinLimit(this.#store, { value, events }, 'outcomeChars');
  }
}
