// Runs a ledger in a unit test, without a network. The test makes the blocks, and sets their time and version.
// The ledger uses its real storage, in a temporary folder. One thing differs from a real chain on purpose: if the
// ledger throws, the test gets the exception, where a node would only record the refusal `app-threw`.
// Fates and outcomes have the shapes that a `LedgerClient` returns. Nobody signs the state, so each `proof` is empty.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { deriveFate, type ExecutedFate, type Fate, readTransaction } from '../../client/ledger/fate.ts';
import {
  FOR_EVER,
  findIdUse,
  hashSignerAndId,
  ID_KEY_PREFIX,
  type IdBucket,
  isIdKeptAt,
  parseIdBucket,
  toBitString,
} from '../../client/ledger/id-bucket.ts';
import type { BodyOf, Typed } from '../../client/ledger/ledger-types.ts';
import { type LedgerOutcome, type ProvenOutcome, toProvenOutcome } from '../../client/ledger/outcome-log.ts';
import { requireLastingId, requireSafeAttempt } from '../../client/ledger/safe-repeat.ts';
import { parseSendArguments, type SendOptions } from '../../client/ledger/sender.ts';
import { takeByteList, takeBytes } from '../../client/take-bytes.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { stringifyPortable } from '../../crypto/exact-json.ts';
import type { OrderedBlock, TracedStep } from '../../hosting/contract/application.ts';
import type { UserKey } from '../../keys/user-key.ts';
import type { Ledger } from './ledger.ts';

/** The part of a ledger that a test needs. It fits a ledger with any types. */
type Tested = Pick<Ledger, 'open' | 'execute' | 'read' | 'safeRepeatMs'> & {
  readonly state: { get(key: string): unknown };
};

/** A payment with a new id always has an outcome of its own. */
interface TestSender<L> {
  send(body: BodyOf<L>): Typed<ExecutedFate, L, 'apply'>;
  send(body: BodyOf<L>, options: SendOptions): Typed<Fate, L, 'apply'>;
}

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
 * const fate = chain.as(new UserKey(new Uint8Array(32))).send({ text: 'hello' });
 * console.log(fate.status, fate.value); // applied hello
 * ```
 */
export class TestChain<L extends Tested = Ledger> {
  /** The time and the version of the next block. Set them as you need, but time never goes back. */
  time = Date.UTC(2030, 0);
  version = 1;
  /** True, as on a new chain. Set it to false for a chain that forgets ids after a day by default. */
  keepsIds = true;
  readonly #ledger: Tested;
  readonly #settings: string;
  #steps: readonly TracedStep[] = [];
  #height = 0;
  /** The time of the last block. */
  #lastBlockTime = 0;
  /** They last as long as the test. */
  readonly #outcomes: LedgerOutcome[] = [];

  /**
   * Opens the ledger on a new state, which is deleted when the process ends.
   *
   * @throws {@link ClientError} `sqlite-missing`; and whatever the ledger's `init` throws.
   */
  constructor(ledger: L, settings: object = {}) {
    if (folder === undefined) process.once('exit', () => rmSync(folder!, { recursive: true, force: true }));
    folder ??= mkdtempSync(join(tmpdir(), 'synod-test-'));

    this.#ledger = ledger;
    this.#settings = stringifyPortable(settings);
    const facts = { chainId: this.chainId, name: 'test', directory: mkdtempSync(join(folder, 'state-')) };
    ledger.open({ ...facts, settings: this.#settings, trace: (steps) => (this.#steps = steps) });
  }

  /** Users sign for this chain. */
  get chainId() {
    return new Uint8Array(32).fill(1);
  }

  /**
   * Returns an object whose `send` signs a body, executes it in a block of its own, and
   * returns its fate. `send` throws if a method of the ledger has thrown, or its `read` refuses the transaction.
   * `send` refuses an unsafe id or repeat as a `LedgerClient` does. `firstAttemptAt` is in the milliseconds of `time`.
   */
  as(user: Pick<UserKey, 'id' | 'sign'>) {
    const send = (given: BodyOf<L>, options?: SendOptions) => {
      const { id, isOwnId, body, firstAttemptAt, lifetimeMs } = parseSendArguments(given, options);
      const envelope = { id, start: this.time, expires: this.time + lifetimeMs };
      if (isOwnId) {
        const attempt = { ...envelope, signer: user.id };
        const bucket = this.#findIdBucket(hashSignerAndId(attempt));
        if (firstAttemptAt !== undefined) requireSafeAttempt({ ...attempt, firstAttemptAt }, bucket);
        else requireLastingId(attempt, bucket, this.#ledger.safeRepeatMs(this.#nextBlock([])) >= FOR_EVER);
      }

      const fate = this.submit(user.sign(this.chainId, body, envelope)) as Fate;
      if ('number' in fate || isOwnId) return fate;
      throw new Error("the ledger's method `read` does not return the signer, the id and the times as signed");
    };
    return { send } as TestSender<L>;
  }

  /**
   * Executes a signed transaction in a block of its own, and returns its fate.
   *
   * @throws Error if a method of the ledger has thrown; {@link ClientError} `transaction-invalid`.
   */
  submit(transaction: Bytes): Typed<Fate, L, 'apply'> {
    this.block([takeBytes(transaction, 'transaction', 'transaction-invalid')]);
    return this.fate(transaction);
  }

  /**
   * Returns the fate of a signed transaction, as of the last block.
   *
   * @throws {@link ClientError} `transaction-invalid` if the ledger's `read` refuses the bytes.
   */
  fate(transaction: Bytes): Typed<Fate, L, 'apply'> {
    const sent = readTransaction(transaction, this.chainId, (bytes) => this.#ledger.read(bytes));
    const name = hashSignerAndId(sent);
    const bucket = this.#findIdBucket(name);
    const use = findIdUse(bucket, name);

    const own = this.#outcomes.findLastIndex((each) => each.transaction === sent.transaction);
    const number = use && isIdKeptAt(use, sent.expires) ? use.number : own;
    return deriveFate(sent, number < 0 ? bucket : this.#provenOutcomeAt(number), this.#provedAt, () => '') as never;
  }

  #findIdBucket(name: string): IdBucket {
    let key = ID_KEY_PREFIX;
    while (this.#ledger.state.get(key) === undefined) key += toBitString(name)[key.length - ID_KEY_PREFIX.length];
    return parseIdBucket(JSON.stringify(this.#ledger.state.get(key)));
  }

  #nextBlock(transactions: readonly Bytes[]): OrderedBlock {
    const { chainId, time, version, keepsIds } = this;
    const facts = { height: this.#height + 1, hash: chainId, time, version, keepsIds, settings: this.#settings };
    return { ...facts, transactions, submitters: transactions.map(() => chainId) };
  }

  get #provedAt() {
    return { height: this.#height, time: this.#lastBlockTime, epoch: 0, trust: 'byzantine' } as const;
  }

  #provenOutcomeAt(number: number): ProvenOutcome {
    return toProvenOutcome(this.#outcomes[number]!, number, this.#provedAt);
  }

  /**
   * Executes a block, and returns its outcomes, those of timers too.
   *
   * @throws Error if a method of the ledger has thrown.
   */
  block(transactions: readonly Bytes[] = []): Typed<ProvenOutcome, L>[] {
    const block = this.#nextBlock(takeByteList(transactions, 'transactions'));
    const { time } = this;
    if (time < this.#lastBlockTime) throw new Error('the time of a chain never goes back');
    this.#lastBlockTime = time;

    this.#height = block.height;
    this.#ledger.execute(block);

    const error = this.#steps.find((step) => step.error !== undefined)?.error;
    if (error !== undefined) throw new Error(`the ledger has thrown: ${error}`);
    const outcomes: LedgerOutcome[] = this.#steps.flatMap(({ outcome }) => (outcome ? JSON.parse(outcome) : []));
    return outcomes.map((outcome) => this.#provenOutcomeAt(this.#outcomes.push(outcome) - 1)) as never;
  }
}
