// Runs a ledger in a unit test, without a network. The test makes the blocks, and sets their time and version.
// The ledger uses its real storage, in a temporary folder. One thing differs from a real chain on purpose: if the
// ledger throws, the test gets the exception, where a node would only record the refusal `app-threw`.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { LedgerOutcome } from '../client/ledger/outcome-log.ts';
import type { Bytes } from '../crypto/bytes.ts';
import type { UserKey } from '../keys/user-key.ts';
import type { TracedStep } from './application.ts';
import type { Ledger } from './ledger.ts';
import { NONCES } from './state.ts';

let folder: string | undefined;

/**
 * Runs a ledger in a unit test, without a network.
 *
 * @example
 * ```ts
 * import { type Signed, UserKey } from 'synod';
 * import { Ledger, TestChain } from 'synod/ledger';
 *
 * class Echo extends Ledger {
 *   apply({ body }: Signed) {
 *     return { value: body.text };
 *   }
 * }
 *
 * const chain = new TestChain(new Echo());
 * console.log(chain.submit(new UserKey(new Uint8Array(32)), { text: 'hello' })?.value); // hello
 * ```
 */
export class TestChain {
  readonly chainId = new Uint8Array(32).fill(1);
  /** The time and the version of the next block. Set them as you need. */
  time = Date.UTC(2030, 0);
  version = 1;
  readonly #ledger: Ledger<unknown>;
  readonly #settings: string;
  #steps: readonly TracedStep[] = [];
  #height = 0;

  /**
   * Opens the ledger on a new state, which is deleted when the process ends.
   *
   * @throws {@link ClientError} `sqlite-missing`; and whatever the ledger's `init` throws.
   */
  constructor(ledger: Ledger<unknown>, settings: object = {}) {
    if (folder === undefined) process.once('exit', () => rmSync(folder!, { recursive: true, force: true }));
    folder ??= mkdtempSync(join(tmpdir(), 'synod-test-'));
    this.#ledger = ledger;
    this.#settings = JSON.stringify(settings);
    const facts = { chainId: this.chainId, name: 'test', directory: mkdtempSync(join(folder, 'state-')) };
    ledger.open({ ...facts, settings: this.#settings, trace: (steps) => (this.#steps = steps) });
  }

  /**
   * Signs the body with the user's next nonce, executes it in a block of its own, and returns its outcome.
   *
   * @throws Error if a method of the ledger has thrown.
   */
  submit(user: UserKey, body: Readonly<Record<string, unknown>>): LedgerOutcome | undefined {
    const nonce = this.#ledger.state.get(NONCES + user.id) ?? 0;
    return this.block([user.sign(this.chainId, { nonce, ...body })]).find(({ transaction }) => transaction);
  }

  /**
   * Executes a block, and returns its outcomes, those of timers too.
   *
   * @throws Error if a method of the ledger has thrown.
   */
  block(transactions: readonly Bytes[] = []): LedgerOutcome[] {
    const { chainId, time, version } = this;
    const facts = { height: ++this.#height, hash: chainId, time, version, settings: this.#settings };
    this.#ledger.execute({ ...facts, transactions, submitters: transactions.map(() => chainId) });
    const error = this.#steps.find((step) => step.error !== undefined)?.error;
    if (error !== undefined) throw new Error(`the ledger has thrown: ${error}`);
    return this.#steps.flatMap(({ outcome }) => (outcome === undefined ? [] : JSON.parse(outcome)));
  }
}
