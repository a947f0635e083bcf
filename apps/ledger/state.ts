// The durable state of a ledger, as the author's methods read and write it: a map from strings to JSON values.
// See docs/applications/ledger-class.md. This class checks keys and values, and store.ts keeps them.
// Values are stored as text, and `get` returns a copy. So changing an object changes nothing until `set` is called.
// A failure of the database is also recorded in the store, so that the block fails even if the ledger catches the
// error. A passed limit is recorded too, so that the transaction is refused.

import { LEDGER_LIMITS } from '../../client/app-forms.ts';
import { ClientError } from '../../client/errors.ts';
import { ID_KEY_PREFIX } from '../../client/ledger/id-bucket.ts';
import type { ValueAt } from '../../client/ledger/ledger-types.ts';
import { findInvalidRangeOption, type KeyRange } from '../../client/ledger/list-page.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { misuseError, type Store } from './store.ts';
import { findJsonProblem, isLocalFault, TOO_DEEP, TOO_LARGE } from './values.ts';

export const TIMER_KEY_PREFIX = 'timer/';

export interface ScanRange extends KeyRange {
  /** Only the first 1 to 1,000 entries. Default: all entries, of which there must be no more than 1,000. */
  readonly limit?: number | undefined;
}

/**
 * The durable state of a ledger, as `this.state`: a map from strings to JSON values.
 *
 * @example
 * ```ts
 * import type { State } from 'synod/ledger';
 *
 * declare const state: State<number>; // `this.state`, inside a method of a Ledger
 *
 * state.set('money/alice', (state.get('money/alice') ?? 0) + 5);
 * for (const [key, balance] of state.scan({ prefix: 'money/', limit: 10 })) console.log(key, balance);
 * ```
 */
export class State<Value = unknown> {
  readonly #store: Store;

  /** @internal Only a `Ledger` creates a state. */
  constructor(store: Store) {
    this.#store = store;
  }

  /**
   * The id for which users sign their transactions.
   *
   * @throws {@link ClientError} `state-misused` before the ledger is open.
   */
  get chainId(): Bytes {
    return this.#store.parts.chain.chainId;
  }

  /**
   * Returns a copy of the value, or undefined if the key is absent. Only `set` and `delete` change the state.
   *
   * @throws {@link ClientError} `state-damaged` if the stored entry does not match its hash, or `state-misused` before
   *   the ledger is open.
   */
  get<Key extends string>(key: Key): ValueAt<Value, Key> | undefined {
    try {
      this.#store.maybeFreeCache();
      const text = typeof key === 'string' ? this.#store.parts.map.get(key) : undefined;
      return text === undefined ? undefined : JSON.parse(text);
    } catch (error) {
      this.#store.fault ??= error;
      throw error;
    }
  }

  /**
   * Stores a copy of the value.
   *
   * @throws {@link ClientError} `limit-passed` if the key or the value is beyond {@link LEDGER_LIMITS}.
   * @throws {@link ClientError} `value-invalid` if the value is not plain JSON. Nobody may write under `synod/id/`,
   *   and only `init` and `begin` under `timer/`.
   * @throws {@link ClientError} `state-misused` if the key is no string, or no block and no `init` is running; or
   *   `state-damaged`.
   */
  set<Key extends string>(key: Key, value: ValueAt<Value, Key>): void {
    this.#checkKey(key);
    this.#store.write(key, stringifyWithinLimit(this.#store, value, 'valueChars'));
  }

  /**
   * Removes the key, if it is present.
   *
   * @throws {@link ClientError} with a code of {@link State.set}.
   */
  delete(key: string): void {
    this.#checkKey(key);
    this.#store.write(key, undefined);
  }

  /**
   * [MAP-6] Returns the entries of a range in the order of their keys' code points, with the writes of the current
   * block. The result lacks an entry of the range only if you have given a `limit`.
   *
   * @throws {@link ClientError} `limit-passed` if `limit`, or without it the range, has more than 1,000 entries.
   * @throws {@link ClientError} `state-misused` if the range is malformed, or `state-damaged`.
   */
  scan<Prefix extends string = string>(
    range: ScanRange & { readonly prefix?: Prefix | undefined } = {},
  ): [key: string, value: ValueAt<Value, `${Prefix}${string}`>][] {
    const { scanEntries } = LEDGER_LIMITS;
    const { limit } = range;
    if (typeof limit === 'number' && limit > scanEntries) throw this.#store.recordExceededLimit('scanEntries');
    const flaw = findInvalidRangeOption(range, scanEntries);
    if (flaw !== null) throw misuseError(`in a scan, ${flaw.option} needs ${flaw.need}`);

    const entries = this.#scanEntries(range, limit ?? scanEntries + 1);
    if (entries.length > scanEntries) throw this.#store.recordExceededLimit('scanEntries');
    return entries;
  }

  #scanEntries(range: KeyRange, limit: number): [key: string, value: never][] {
    try {
      this.#store.maybeFreeCache();
      return this.#store.parts.map.scan(range, limit).map(([key, text]) => [key, JSON.parse(text) as never]);
    } catch (error) {
      this.#store.fault ??= error;
      throw error;
    }
  }

  #checkKey(key: string): void {
    if (typeof key !== 'string') throw misuseError('write only string keys');
    if (key.length > LEDGER_LIMITS.keyChars) throw this.#store.recordExceededLimit('keyChars');
    // [FATE-2] An id that comes or goes in another way would make a proved fate false.
    if (key.startsWith(ID_KEY_PREFIX))
      throw new ClientError('value-invalid', { problem: `only synod may write ${ID_KEY_PREFIX}` });
    if (key.startsWith(TIMER_KEY_PREFIX) && this.#store.hook === null)
      throw new ClientError('value-invalid', { problem: `only init and begin may write ${TIMER_KEY_PREFIX}` });
  }
}

/** [MAP-6] Returns the value as JSON. @throws ClientError value-invalid, limit-passed */
export function stringifyWithinLimit(store: Store, value: unknown, limit: 'valueChars' | 'outcomeChars'): string {
  const charsMax = LEDGER_LIMITS[limit];
  if (Number.isSafeInteger(value)) return String(value);

  try {
    const problem = findJsonProblem(value, LEDGER_LIMITS.valueDepth, charsMax);
    const text = problem === null ? JSON.stringify(value) : '';
    if (problem === null && text.length <= charsMax) return text;
    if (problem === null || problem === TOO_LARGE) throw store.recordExceededLimit(limit);
    throw problem === TOO_DEEP
      ? store.recordExceededLimit('valueDepth')
      : new ClientError('value-invalid', { problem });
  } catch (error) {
    // If the stack is full, even the call below throws, and the fault stays.
    const before = store.fault;
    store.fault ??= error;
    if (!isLocalFault(error)) store.fault = before;
    throw error;
  }
}
