// A user's view of a `Ledger`, through one node that need not be honest. It runs in browsers too.
// Every outcome and value that it returns is verified (certified-state.ts), and comes with a proof that others can
// check. Values and lists are linearizable by default (freshness.ts), so the node can only refuse to answer.
// The client also remembers the highest height that it has verified, and accepts no older answer. So even with stale
// reads, a user who has seen her payment applied never reads a balance from before it.

import type { Bytes } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError, refuseUnknown } from '../errors.ts';
import { checkAddress, type NodeAddress, NodeUnavailable } from './ask-node.ts';
import { awaitFate, type FateSource } from './await-fate.ts';
import { ANSWER_MS, askCertified } from './certified-query.ts';
import { chainOf, type KnownHistory } from './certified-state.ts';
import { type Fate, fateQuestion, type ReadTransaction, readTransaction } from './fate.ts';
import { challengeFor, type ReadOptions } from './freshness.ts';
import type { StoredAt, Typed } from './ledger-types.ts';
import type { ListRange } from './list-page.ts';
import { NONCES, OWN_PATHS } from './outcome-log.ts';
import { type OutcomesRequest, streamOutcomes } from './outcome-stream.ts';
import { fateIn } from './proven-fate.ts';
import { listIn, listQuestion, type ProvenList } from './proven-list.ts';
import { hashOfTransaction, outcomesIn, type ProvenOutcome, soleOutcomeIn } from './proven-outcome.ts';
import { keyQuestion, type ProvenValue, valueIn } from './proven-value.ts';
import { AttemptJournal, type JournalStorage, type SenderParts, type Signer, UserSender } from './sender.ts';
import type { TransactionReader } from './user-transaction.ts';

export interface LedgerRequest extends NodeAddress, KnownHistory {
  /** The genesis document, from a source that the user trusts. */
  readonly genesis: Bytes;
  /** Each call retries for this long while the node is unavailable. Default: 60 seconds. */
  readonly timeoutMs?: number;
  /** Keeps the transactions of `as(user).send` across reloads and tabs: give `localStorage`. Default: memory. */
  readonly storage?: JournalStorage;
  /** For a ledger that overrides `read`: the same function. Default: `readSigned`. */
  readonly read?: TransactionReader;
}

/** `proof` is a file for `synod verify`, `verifyOutcomeProof` or `verifyValueProof`. */
export type WithProof<Facts> = Facts & { readonly proof: string };

type PrefixRange<Prefix> = ListRange & { readonly prefix?: Prefix | undefined };

const RETRY_MS = 500;
const encoder = new TextEncoder();

/**
 * Uses a `Ledger` through one node, and verifies every answer.
 * With the ledger's class as `L`, from a type-only import, bodies, values and events have that ledger's types.
 *
 * @example Pay, and read the balance
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { LedgerClient, UserKey } from 'synod-client';
 *
 * const ledger = new LedgerClient({ genesis: readFileSync('net/genesis.json'), url: 'http://127.0.0.1:8000' });
 * const bank = new UserKey(new Uint8Array(32).fill(1)); // the demo keys of examples/accounts
 * const alice = new UserKey(new Uint8Array(32).fill(2));
 *
 * const fate = await ledger.as(bank).send({ to: alice.id, amount: 5 });
 * console.log(fate.status, (await ledger.value<number>(alice.id)).value);
 * ```
 */
export class LedgerClient<L = unknown> {
  /** Users sign for this chain. */
  readonly chainId: Bytes;
  /** The epochs that this client knows. Give `epochs.proofs` to the next client, so that old keys cannot deceive it. */
  readonly epochs: EpochChain;
  /** The highest height that was proved so far. No later answer is older. */
  height = 0;
  readonly #node: LedgerRequest;
  readonly #sending: SenderParts;
  readonly #journal: AttemptJournal;
  readonly #timeoutMs: number;

  /**
   * Reads the genesis document and the known epochs. Opens no connection.
   *
   * @throws {@link ClientError} `option-unknown`, `option-invalid`, `genesis-invalid` or `genesis-older`.
   * @throws {@link ClientError} `state-uncertified`, `epoch-fork`, `recovery-unknown` or `rules-unknown` if the given
   *   `epochs` cannot be followed.
   */
  constructor(request: LedgerRequest) {
    const known = { epochs: true, recoveries: true, storage: true, read: true } as const;
    refuseUnknown(request, { genesis: true, url: true, token: true, key: true, timeoutMs: true, ...known });
    checkAddress(request);
    this.epochs = chainOf(request.genesis, request);
    this.chainId = this.epochs.last.chainId;
    this.#node = request;
    this.#timeoutMs = request.timeoutMs ?? 60_000;
    this.#sending = {
      chainId: this.chainId,
      storage: request.storage,
      check: (bytes) => this.#check(bytes),
      next: (signer) => this.#next(signer),
      submit: (bytes) => this.#awaitFate(this.#read(bytes), { submitTo: request }),
    };
    this.#journal = new AttemptJournal(this.#sending);
  }

  /**
   * Returns the sender of this user's transactions: `ledger.as(user).send(body)` signs, submits and returns a fate.
   *
   * @throws {@link ClientError} `option-invalid` if the client's URL is no HTTP address.
   */
  as(user: Signer): UserSender<L> {
    this.#demandHttp();
    return new UserSender<L>(user, this.#sending, this.#journal);
  }

  /**
   * Submits signed bytes through the HTTP API, until their fate is proved or `timeoutMs` has passed.
   * Repeating the call is safe. A timeout, or a node's refusal, gives the status `unknown`, and no exception.
   *
   * @throws {@link ClientError} only if this call has sent nothing: `transaction-invalid`, `transaction-too-large`, or
   *   `option-invalid` if the client's URL is no HTTP address.
   */
  async submit(transaction: Bytes): Promise<Typed<Fate, L, 'apply'>> {
    this.#demandHttp();
    return (await this.#fateOfIntent(this.#check(transaction), { submitTo: this.#node })) as never;
  }

  /**
   * Returns the fate of signed bytes, and does not submit them. If no node answers within `timeoutMs`, the status is
   * `unknown`, with an `error`. For bytes from this client's `send`, the fate is that of the whole intent.
   *
   * @throws {@link ClientError} `transaction-invalid`
   */
  async fate(transaction: Bytes): Promise<Typed<Fate, L, 'apply'>> {
    return (await this.#fateOfIntent(this.#read(transaction))) as never;
  }

  /**
   * Returns the outcome of a transaction, given as its bytes or as their SHA-256 in hex. Waits until the node has
   * executed `height`.
   *
   * @throws {@link ClientError} `no-outcome` if the node knows none, or stays unavailable. The transaction may still
   *   get one later.
   * @throws {@link ClientError} `outcome-unproven` or `state-uncertified` if the node's answer proves nothing.
   * @throws {@link ClientError} `option-invalid` for a malformed hash.
   * @throws {@link ClientError} `read-refused`, `epoch-fork`, `recovery-unknown` or `rules-unknown` if this client
   *   cannot read the chain.
   */
  async outcome(
    transaction: Bytes | string,
    { height = 0 } = {},
  ): Promise<Typed<WithProof<ProvenOutcome>, L, 'apply'>> {
    const hash = hashOfTransaction(transaction);
    const { state, file } = await this.#patiently((signal) =>
      this.#ask(OWN_PATHS.outcome, hash, { height, consistency: 'stale' }, signal),
    );
    const { outcomes, outcome } = soleOutcomeIn(state, hash);
    return { ...outcome, proof: JSON.stringify({ outcomes, ...file }) } as never;
  }

  /**
   * Yields every outcome from the number `from` on, and waits for new ones. To resume, give the last `number` plus one.
   * A node that is cut off, or hides outcomes, never passes for a quiet chain: see {@link OutcomesRequest.onStatus}.
   *
   * @throws {@link ClientError} with the action `retry` after an outage of `timeoutMs`, unless `onStatus` is given.
   * @throws {@link ClientError} `pruned` if the node no longer has the next outcome.
   * @throws {@link ClientError} `outcome-unproven` or `state-uncertified` if the node's answer proves nothing.
   * @throws {@link ClientError} with the action `fix-credential` or `fix-config` for a wrong setup.
   */
  outcomes(request: OutcomesRequest = {}): AsyncGenerator<Typed<WithProof<ProvenOutcome>, L>, void> {
    refuseUnknown(request, { from: true, signal: true, onStatus: true });
    const ask = async (from: number, wait: { readonly height: number; readonly ms: number } | null) => {
      const read: ReadOptions = wait === null ? {} : { height: wait.height, consistency: 'stale' };
      const attempt = (signal: AbortSignal) => this.#ask(OWN_PATHS.outcomes, encoder.encode(`${from}`), read, signal);
      const found = await tried(attempt, wait?.ms ?? Math.min(ANSWER_MS, this.#timeoutMs), request.signal);
      if (found instanceof Error) return found;
      const { first, size, outcomes, proven } = outcomesIn(found.state);
      const proof = JSON.stringify({ outcomes, ...found.file });
      return { first, size, height: found.state.height, outcomes: proven.map((each) => ({ ...each, proof })) };
    };
    return streamOutcomes(ask, request, this.#timeoutMs) as never;
  }

  /**
   * Returns the value of a key. If the key is proved to be absent, `value` is undefined.
   * The read is linearizable, unless `options.consistency` is `stale`.
   *
   * @throws {@link ClientError} `state-not-fresh` if the node's answer may be older than the call.
   * @throws {@link ClientError} `value-unproven` or `state-uncertified` if the node's answer proves nothing. The second
   *   code also means that the node stays unavailable.
   * @throws {@link ClientError} `read-refused`, `epoch-fork`, `recovery-unknown` or `rules-unknown` if this client
   *   cannot read the chain.
   */
  async value<Value = never, Key extends string = string>(
    key: Key,
    options: ReadOptions = {},
  ): Promise<WithProof<ProvenValue<StoredAt<L, Key, NoInfer<Value>>>>> {
    const ask = (signal: AbortSignal) => this.#ask('state', keyQuestion(key), options, signal);
    const { state, file } = await this.#patiently(ask);
    return { ...valueIn<never>(state, key), proof: JSON.stringify(file) };
  }

  /**
   * [MAP-9] Returns the first entries of a prefix or a range, with the proof that none is missing.
   * Unless `next` is null, the range has more entries: ask again with `after: next`, or use {@link LedgerClient.pages}.
   * A page may have fewer entries than `limit`, although the range has more.
   *
   * @throws {@link ClientError} `list-unproven` if the node's answer omits, adds or changes an entry.
   * @throws {@link ClientError} `option-invalid` for a malformed range, or a code of {@link LedgerClient.value}.
   */
  async list<Value = never, Prefix extends string = string>(
    range: PrefixRange<Prefix> = {},
    options: ReadOptions = {},
  ): Promise<WithProof<ProvenList<StoredAt<L, `${Prefix}${string}`, NoInfer<Value>>>>> {
    const data = listQuestion(range);
    const ask = (signal: AbortSignal) => this.#ask(OWN_PATHS.list, data, options, signal);
    const { state, file } = await this.#patiently(ask);
    const list = listIn<never>(state, range);
    return { ...list, proof: JSON.stringify({ entries: list.entries, next: list.next, ...file }) };
  }

  /**
   * Yields every page of a range, in the order of the keys. No key appears twice.
   * An entry that exists from the call to the last page appears for certain.
   * Each page is complete at its own `height`, which never falls. If the heights differ, the pages are no snapshot.
   *
   * @throws {@link ClientError} with a code of {@link LedgerClient.list}.
   */
  async *pages<Value = never, Prefix extends string = string>(
    range: PrefixRange<Prefix> = {},
    options: ReadOptions = {},
  ) {
    for (let after: string | undefined | null = range.after; after !== null; ) {
      const page: WithProof<ProvenList<StoredAt<L, `${Prefix}${string}`, NoInfer<Value>>>> = await this.list<
        Value,
        Prefix
      >({ ...range, after }, options);
      after = page.next;
      yield page;
    }
  }

  /**
   * Returns the nonce of this signer's next transaction. {@link LedgerClient.as} handles nonces for you.
   *
   * @throws {@link ClientError} with a code of {@link LedgerClient.value}.
   */
  async nonce(signer: string): Promise<number> {
    return (await this.value<number>(NONCES + signer)).value ?? 0;
  }

  /** Returns the signer's next nonce, and a recent block time. */
  async #next(signer: string) {
    const ask = (signal: AbortSignal) => this.#ask(OWN_PATHS.nonce, encoder.encode(signer), {}, signal);
    const { state } = await this.#patiently(ask);
    return { nonce: valueIn<number>(state, NONCES + signer).value ?? 0, time: state.time };
  }

  #read(transaction: Bytes): ReadTransaction {
    return readTransaction(transaction, this.chainId, this.#node.read);
  }

  async #fateOfIntent(sent: ReadTransaction, more?: Pick<FateSource, 'submitTo'>): Promise<Fate> {
    const fate = await this.#awaitFate(sent, more);
    return this.#journal.ofIntent(sent, fate, (bytes) => this.#awaitFate(this.#read(bytes)));
  }

  #awaitFate(sent: ReadTransaction, more: Pick<FateSource, 'submitTo'> = {}): Promise<Fate> {
    const ask = async (height: number, signal: AbortSignal) => {
      // A proved fate never changes. Only `unknown` can be out of date, and a submission then asks again.
      const consistency = more.submitTo ? 'stale' : 'linearizable';
      const { state, file } = await this.#ask(OWN_PATHS.fate, fateQuestion(sent), { height, consistency }, signal);
      return fateIn(sent, state, file);
    };
    return awaitFate(sent, { ...more, ask, timeoutMs: this.#timeoutMs });
  }

  /** Reads a transaction, and throws if no node could order it. */
  #check(transaction: Bytes): ReadTransaction {
    const sent = this.#read(transaction);
    const max = this.epochs.last.parameters.transactionBytesMax;
    if (transaction.length > max) throw new ClientError('transaction-too-large', { bytes: transaction.length, max });
    return sent;
  }

  #demandHttp(): void {
    if (!this.#node.url.startsWith('http')) throw new ClientError('option-invalid', { option: 'url', need: 'http' });
  }

  async #ask(path: string, data: Bytes, { height = 0, consistency }: ReadOptions, signal: AbortSignal) {
    const question = { path, data, height: Math.max(height, this.height), challenge: challengeFor(consistency) };
    const found = await askCertified(this.#node, question, this.epochs, signal);
    if ('refused' in found && path === OWN_PATHS.outcomes && found.refused.startsWith('pruned'))
      throw new ClientError('pruned', { because: found.refused });
    if ('refused' in found)
      throw new ClientError(path.startsWith(OWN_PATHS.outcome) ? 'no-outcome' : 'query-refused', {
        because: found.refused,
      });
    this.height = Math.max(this.height, found.state.height);
    return found;
  }

  /** Repeats the attempt while the node is unavailable. After the client's timeout, throws the node's last failure. */
  async #patiently<Value>(attempt: (signal: AbortSignal) => Promise<Value>): Promise<Value> {
    const deadline = performance.now() + this.#timeoutMs;
    for (let last: Error | undefined; ; ) {
      const found = await tried(attempt, Math.min(ANSWER_MS, deadline - performance.now()));
      if (!(found instanceof Error)) return found;
      // The attempt that the deadline has cut off says least.
      if (performance.now() >= deadline) throw last ?? found;
      last = found;
    }
  }
}

/**
 * Runs one attempt for at most `ms`. If a retry may help, returns the error after a pause, instead of throwing it.
 * It has a timer of its own, because Node 20 may collect a timeout inside `AbortSignal.any` before that fires.
 */
async function tried<Value>(attempt: (signal: AbortSignal) => Promise<Value>, ms: number, signal?: AbortSignal) {
  const ending = new AbortController();
  const end = () => ending.abort();
  const timer = setTimeout(end, ms);
  signal?.addEventListener('abort', end);
  try {
    return await attempt(ending.signal);
  } catch (error) {
    if (!(error instanceof NodeUnavailable)) throw error;
    return await new Promise<ClientError>((resolve) => setTimeout(resolve, RETRY_MS, error));
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', end);
  }
}
