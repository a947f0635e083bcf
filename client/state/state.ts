// The durable state of a ledger, with proofs and snapshots. See docs/reference/ledger.md.

import type { Bytes } from '../../crypto/bytes.ts';
import { ClientError } from '../errors.ts';
import type { Executed, OpenedState, OrderedBlock, Result, Snapshots } from '../ledger/application.ts';
import { misused, type StateContext, Store } from './store.ts';
import { flawOf, isLocalFault, LEDGER_LIMITS, textOf } from './values.ts';

export const [NONCES, TIMERS] = ['nonce/', 'timer/'];

export interface ScanRange {
  /** Default: every key. */
  readonly prefix?: string;
  /** Only keys after this one. Give the last key of one scan to get the next entries. */
  readonly after?: string;
  /** 1 to 1,000 entries. Default: 100. */
  readonly limit?: number;
}

/** Maps strings to JSON values. */
export class State<Value = unknown> {
  readonly snapshots: Snapshots;
  readonly #store: Store;

  constructor(store = new Store()) {
    this.#store = store;
    this.snapshots = store.snapshots;
  }

  open(chain: StateContext): OpenedState {
    return this.#store.open(chain);
  }

  get chainId(): Bytes {
    return this.#store.parts.chain.chainId;
  }

  /** Returns a copy of the value. Only `set` changes the state. */
  get(key: string): Value | undefined {
    try {
      this.#store.trim();
      const text = typeof key === 'string' ? this.#store.parts.map.get(key) : undefined;
      return text === undefined ? undefined : JSON.parse(text);
    } catch (error) {
      this.#store.fault ??= error;
      throw error;
    }
  }

  /** @throws ClientError value-invalid, in a `Ledger`: the value is not plain JSON, or is beyond `LEDGER_LIMITS` */
  set(key: string, value: Value): void {
    this.#checkKey(key);
    const isLax = this.#store.rules === 'lax';
    this.#store.write(key, isLax ? textOf(value) : checkedText(this.#store, value, LEDGER_LIMITS.valueChars));
  }

  delete(key: string): void {
    this.#checkKey(key);
    this.#store.write(key, undefined);
  }

  /** Returns entries in the order of their keys' code points, with the writes of the current block. */
  scan({ prefix = '', after, limit = 100 }: ScanRange = {}): [key: string, value: Value][] {
    const isCounted = Number.isInteger(limit) && limit >= 1 && limit <= LEDGER_LIMITS.scanEntries;
    if (
      !isCounted ||
      typeof prefix !== 'string' ||
      /[\ud800-\udbff]$/.test(prefix) ||
      typeof (after ?? '') !== 'string'
    )
      throw misused(`scan with strings, and with a limit from 1 to ${LEDGER_LIMITS.scanEntries}`);
    try {
      return this.#store.parts.map.keys(prefix, after ?? undefined, limit).map((key) => [key, this.get(key)!]);
    } catch (error) {
      this.#store.fault ??= error;
      throw error;
    }
  }

  /**
   * Executes a block without a `Ledger`: no nonces, no certified outcomes, and no limits for values. Undoes the writes of each refusal.
   * An exception in `apply` stops the application. After an exception, open a new State.
   */
  execute(block: OrderedBlock, apply: (transaction: Bytes) => Result): Executed {
    const store = this.#store;
    store.rules = 'lax';
    const step = (transaction: Bytes) => {
      const result = apply(transaction);
      if (result === 'applied') return result;
      if (typeof result?.refused !== 'string') throw misused("return 'applied' or { refused }, not a promise");
      store.undo(0);
      return result;
    };
    return store.execute(block, () => block.transactions.map((each, place) => store.step(place, () => step(each))));
  }

  /** Answers the queries of the SDK. The path `state` has a key in UTF-8 as its data, and `OWN_PATHS` has the others. */
  query(path: string, data: Bytes) {
    return this.#store.query(path, data);
  }

  #checkKey(key: string): void {
    const { rules } = this.#store;
    if (typeof key !== 'string') throw misused('write only string keys');
    if (rules !== 'lax' && key.length > LEDGER_LIMITS.keyChars)
      throw new ClientError('value-invalid', { problem: `a key of more than ${LEDGER_LIMITS.keyChars} characters` });
    // [OUT-1] A transaction that could reset a nonce could get two outcomes.
    if (rules === 'strict' && (key.startsWith(NONCES) || key.startsWith(TIMERS)))
      throw new ClientError('value-invalid', { problem: `only init and begin may write ${NONCES} and ${TIMERS}` });
  }
}

/** [MAP-6] Returns the value as JSON. @throws ClientError value-invalid */
export function checkedText(store: Store, value: unknown, charsMax: number): string {
  if (Number.isSafeInteger(value)) return String(value);
  try {
    const problem = flawOf(value, LEDGER_LIMITS.valueDepth, charsMax);
    const text = problem === null ? JSON.stringify(value) : '';
    if (problem === null && text.length <= charsMax) return text;
    throw new ClientError('value-invalid', { problem: problem ?? `more than ${charsMax} characters` });
  } catch (error) {
    // If the stack is full, even the call below throws, and the fault stays.
    const before = store.fault;
    store.fault ??= error;
    if (!isLocalFault(error)) store.fault = before;
    throw error;
  }
}
