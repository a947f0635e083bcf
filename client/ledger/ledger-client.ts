// A user's view of a `Ledger`, through nodes that need not be honest. It runs in browsers too.
// Every outcome and value that it returns is verified (certified-state.ts), and comes with a proof that others can
// check. Values and lists are linearizable by default (freshness.ts), so the node can only refuse to answer.
// The client also remembers the highest height that it has verified, and accepts no older answer. So even with stale
// reads, a user who has seen her payment applied never reads a balance from before it.

import type { Bytes } from '../../crypto/bytes.ts';
import { type UserEnvelope, UserKey } from '../../keys/user-key.ts';
import { namesKeptIds } from '../../protocol/chain/app.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { OWN_PATHS } from '../app-forms.ts';
import { ClientError, refuseUnknownOptions } from '../errors.ts';
import { HOLD_MS, type NodeAddress, NodeUnavailable } from './ask-node.ts';
import { awaitFate, type FateSource } from './await-fate.ts';
import { fetchVerifiedAnswer, type verifyAnswer } from './certified-query.ts';
import { chainOf, type KnownHistory } from './certified-state.ts';
import { encodeBucketQuery, type Fate, fateQuestion, type ParsedTransaction, readTransaction } from './fate.ts';
import { newReadChallenge, type ReadOptions } from './freshness.ts';
import { hashSignerAndId, type IdBucket, KEPT_IDS_KEY, type KeptIds } from './id-bucket.ts';
import { KeptIdsCache, type ProvenKeptIds } from './kept-ids.ts';
import type { StoredAt, Typed } from './ledger-types.ts';
import type { ListRange } from './list-page.ts';
import { NodeList } from './node-list.ts';
import type { ProvenOutcome } from './outcome-log.ts';
import { type OutcomesRequest, streamOutcomes } from './outcome-stream.ts';
import { extractProvenBucket, extractProvenFate } from './proven-fate.ts';
import { encodeListQuery, extractProvenList, type ProvenList } from './proven-list.ts';
import { extractProvenOutcomes, extractSoleOutcome, hashOfTransaction } from './proven-outcome.ts';
import { encodeKeyQuery, extractProvenValue, type ProvenValue } from './proven-value.ts';
import {
  earliestStart,
  expiresInFirstHour,
  type Order,
  requireLastingId,
  requireSafeAttempt,
  requireStartAllowed,
} from './safe-repeat.ts';
import { ChainTimeCache, parseSendArguments, type SendOptions, type Signer, type UserSender } from './sender.ts';
import { SubmissionBatcher } from './submissions.ts';
import { isSameEnvelope, parseSignedTransaction, type TransactionReader } from './user-transaction.ts';

export interface LedgerRequest extends Partial<NodeAddress>, KnownHistory {
  /**
   * Further nodes, or all of them. The client takes the next one if a node fails or lies. A plain URL gets `token`
   * and `ca`.
   */
  readonly urls?: readonly (string | NodeAddress)[];
  /** If true, tokens are also sent over `http://` beyond loopback. It is the default for each of `urls`. */
  readonly allowHttp?: boolean | undefined;
  /** The genesis document, from a source that the user trusts. */
  readonly genesis: Bytes;
  /** Each call retries for this long while the node is unavailable. Default: 60 seconds. */
  readonly timeoutMs?: number;
  /** For a ledger that overrides `read`: the same function. Default: `readSigned`. */
  readonly read?: TransactionReader;
}

/** `proof` is a file for `synod verify`, `verifyOutcomeProof` or `verifyValueProof`. */
export type WithProof<Facts> = Facts & { readonly proof: string };

type Verified = ReturnType<typeof verifyAnswer>;
type LongPollRead = ReadOptions & { readonly seen?: number | undefined };
type PrefixRange<Prefix> = ListRange & { readonly prefix?: Prefix | undefined };

/** Further calls of one client wait for their turn, and their `timeoutMs` counts from then. */
const PAYMENTS_MAX = 2_048;
/** Limits the concurrent queries for fates, because after a node's failure all open payments ask at once. */
const FATE_QUESTIONS_MAX = 16;
const NO_DATA = new Uint8Array();
const encoder = new TextEncoder();

/** Reads what a `UserKey` has just signed in this process. Only the signature of a wallet needs a check. */
const readOwnTransaction: TransactionReader = (transaction) => parseSignedTransaction(transaction, true);

/**
 * Uses a `Ledger` through one node at a time, and verifies every answer.
 * With the ledger's class as `L`, from a type-only import, bodies, values and events have that ledger's types.
 *
 * @example Pay, and read the balance
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { LedgerClient, UserKey } from 'synod-client';
 *
 * const ledger = new LedgerClient({ genesis: readFileSync('net/genesis.json'), url: 'http://127.0.0.1:8000' });
 * const bank = new UserKey(new Uint8Array(32).fill(1)); // the demo keys of apps/examples/accounts
 * const alice = new UserKey(new Uint8Array(32).fill(2));
 *
 * const fate = await ledger.as(bank).send({ to: alice.id, amount: 5 }, { id: 'invoice-17' });
 * console.log(fate.status, (await ledger.value<number>(alice.id)).value);
 * ```
 */
export class LedgerClient<L = unknown> {
  /** The epochs that this client knows. Give `epochs.proofs` to the next client, so that old keys cannot deceive it. */
  readonly epochs: EpochChain;
  /** The highest height that was proved so far. No later answer is older. */
  height = 0;
  readonly #nodes: NodeList;
  readonly #reader: TransactionReader | undefined;
  readonly #submissions: SubmissionBatcher;
  readonly #chainTime = new ChainTimeCache(() =>
    this.#queryWithRetry(OWN_PATHS.time, NO_DATA, {}, ({ state }) => state.time),
  );
  readonly #keptIds = new KeptIdsCache(() => this.#fetchKeptIds());
  readonly #withPaymentSlot = createConcurrencyLimiter(PAYMENTS_MAX);
  readonly #withFateQuerySlot = createConcurrencyLimiter(FATE_QUESTIONS_MAX);

  /**
   * Reads the genesis document and the known epochs. Opens no connection.
   *
   * @throws {@link ClientError} `option-unknown`, `option-invalid`, `genesis-invalid` or `genesis-older`.
   * @throws {@link ClientError} `state-uncertified`, `epoch-fork`, `recovery-unknown` or `rules-unknown` if the given
   *   `epochs` cannot be followed.
   */
  constructor(request: LedgerRequest) {
    const known = { epochs: true, recoveries: true, urls: true, read: true, ca: true, allowHttp: true } as const;
    refuseUnknownOptions(request, { genesis: true, url: true, token: true, key: true, timeoutMs: true, ...known });

    const { url = [], urls = [], token, ca, key, allowHttp, timeoutMs = 60_000 } = request;
    const nodes = [url, urls]
      .flat()
      .map((node) => (typeof node === 'string' ? { url: node, token, ca, key, allowHttp } : { allowHttp, ...node }));
    this.#nodes = new NodeList(nodes, timeoutMs);

    this.epochs = chainOf(request.genesis, request);
    this.#reader = request.read;
    this.#submissions = new SubmissionBatcher(this.epochs);
  }

  /** Users sign for this chain. */
  get chainId(): Bytes {
    return new Uint8Array(this.epochs.last.chainId);
  }

  /**
   * Returns the sender of this user's transactions: `ledger.as(user).send(body)` signs, submits and returns a fate.
   *
   * @throws {@link ClientError} `option-invalid` if the client's URL is no HTTP address.
   */
  as(user: Signer): UserSender<L> {
    this.#requireHttpUrls();
    return { send: (body, options) => this.#signAndSubmit(user, body, options) as never };
  }

  /**
   * On success, which is the status `applied`, the ledger is proved to have applied this transaction once.
   * The call submits the signed bytes through the HTTP API, until their fate is proved or `timeoutMs` has passed.
   * Repeating the call is safe. A timeout, or a node's refusal, gives the status `unknown`, and no exception.
   *
   * @throws {@link ClientError} only if this call has sent nothing: `transaction-invalid`, `transaction-too-large`, or
   *   `option-invalid` if the client's URL is no HTTP address.
   */
  async submit(transaction: Bytes): Promise<Typed<Fate, L, 'apply'>> {
    this.#requireHttpUrls();
    const sent = this.#parseAndCheckSize(transaction);
    return (await this.#withPaymentSlot(() => this.#submitAndAwaitFate(sent))) as never;
  }

  /**
   * On success, which is a fate with a `proof`, that fate of the signed bytes is proved. The call submits nothing.
   * If no node answers within `timeoutMs`, the status is `unknown`, with an `error`.
   *
   * @throws {@link ClientError} `transaction-invalid`
   */
  async fate(transaction: Bytes): Promise<Typed<Fate, L, 'apply'>> {
    return (await this.#awaitFate(this.#parseTransaction(transaction))) as never;
  }

  /**
   * On success, the returned outcome is proved to be that of this transaction. Give the transaction as its bytes, or as
   * their SHA-256 in hex. The call waits until the node has executed `height`.
   *
   * @throws {@link ClientError} `no-outcome` if the node knows none, or stays unavailable. The transaction may still
   *   get one later.
   * @throws {@link ClientError} `outcome-unproven` or `state-uncertified` if the node's answer proves nothing.
   * @throws {@link ClientError} `option-invalid` for a malformed hash.
   * @throws {@link ClientError} `read-refused`, `epoch-fork`, `recovery-unknown`, `recovery-missing` or
   *   `rules-unknown` if this client cannot read the chain.
   */
  async outcome(
    transaction: Bytes | string,
    { height = 0 } = {},
  ): Promise<Typed<WithProof<ProvenOutcome>, L, 'apply'>> {
    const hash = hashOfTransaction(transaction);
    return await this.#queryWithRetry(OWN_PATHS.outcome, hash, { height, consistency: 'stale' }, ({ state, file }) => {
      const { outcomes, outcome } = extractSoleOutcome(state, hash);
      return { ...outcome, proof: JSON.stringify({ outcomes, ...file }) } as never;
    });
  }

  /**
   * On success, each yielded outcome is proved, and none from the number `from` on is left out.
   * The stream waits for new outcomes. To resume, give the last `number` plus one.
   * A node that is cut off, or hides outcomes, never passes for a quiet chain: see {@link OutcomesRequest.onStatus}.
   *
   * @throws {@link ClientError} with the action `retry` after an outage of `timeoutMs`, unless `onStatus` is given.
   * @throws {@link ClientError} `pruned` if the node no longer has the next outcome.
   * @throws {@link ClientError} `outcome-unproven` or `state-uncertified` if the node's answer proves nothing.
   * @throws {@link ClientError} with the action `fix-credential` or `fix-config` for a wrong setup.
   */
  outcomes(request: OutcomesRequest = {}): AsyncGenerator<Typed<WithProof<ProvenOutcome>, L>, void> {
    refuseUnknownOptions(request, { from: true, signal: true, onStatus: true });
    const nodes = this.#nodes;
    const ask = (from: number, isHeartbeat: boolean, seen?: number) => {
      const read = { seen, consistency: isHeartbeat ? 'linearizable' : 'stale' } as const;
      const attempt = async (node: NodeAddress, signal: AbortSignal) => {
        const askedAt = performance.now();
        const { state, file } = await this.#queryNode(
          node,
          OWN_PATHS.outcomes,
          encoder.encode(`${from}`),
          read,
          signal,
        );

        const { first, size, outcomes, proven } = extractProvenOutcomes(state);
        // An empty page before the end would let a node stall the stream with true answers.
        if (first !== from || (proven.length === 0 && from < size))
          throw new ClientError('outcome-unproven', { number: from });

        if (from + proven.length < size) nodes.recordBacklogWait(node, performance.now() - askedAt);
        const proof = JSON.stringify({ outcomes, ...file });
        return { size, height: state.height, outcomes: proven.map((each) => ({ ...each, proof })) };
      };
      return nodes.tryEachNode(
        attempt,
        () => nodes.readDeadline.ms + (seen === undefined ? 0 : HOLD_MS),
        request.signal,
      );
    };

    return streamOutcomes(ask, request, nodes.timeoutMs) as never;
  }

  /**
   * On success, the returned value of the key is proved. If the key is proved to be absent, `value` is undefined.
   * The read is linearizable, unless `options.consistency` is `stale`.
   *
   * @throws {@link ClientError} `state-not-fresh` if the node's answer may be older than the call.
   * @throws {@link ClientError} `value-unproven` or `state-uncertified` if the node's answer proves nothing. The second
   *   code also means that the node stays unavailable.
   * @throws {@link ClientError} `read-refused`, `epoch-fork`, `recovery-unknown`, `recovery-missing` or
   *   `rules-unknown` if this client cannot read the chain.
   */
  async value<Value = never, Key extends string = string>(
    key: Key,
    options: ReadOptions = {},
  ): Promise<WithProof<ProvenValue<StoredAt<L, Key, NoInfer<Value>>>>> {
    return await this.#queryWithRetry('state', encodeKeyQuery(key), options, ({ state, file }) => ({
      ...extractProvenValue<never>(state, key),
      proof: JSON.stringify(file),
    }));
  }

  /**
   * On success, the page is proved to have the first entries of the prefix or range, and to lack none (MAP-9).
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
    return await this.#queryWithRetry(OWN_PATHS.list, encodeListQuery(range), options, ({ state, file }) => {
      const list = extractProvenList<never>(state, range);
      return { ...list, proof: JSON.stringify({ entries: list.entries, next: list.next, ...file }) };
    });
  }

  /**
   * On success, the proved pages cover the whole range, in the order of the keys. No key appears twice.
   * An entry that exists from the call to the last page appears for certain.
   * Each page is complete at its own `height`, which never falls. If the heights differ, the pages are no snapshot.
   *
   * @throws {@link ClientError} with a code of {@link LedgerClient.list}.
   */
  async *pages<Value = never, Prefix extends string = string>(
    range: PrefixRange<Prefix> = {},
    options: ReadOptions = {},
  ) {
    for (let after: string | undefined | null = range.after; after !== null;) {
      const page: WithProof<ProvenList<StoredAt<L, `${Prefix}${string}`, NoInfer<Value>>>> = await this.list<
        Value,
        Prefix
      >({ ...range, after }, options);
      after = page.next;
      yield page;
    }
  }

  /** [FATE-6] Signs a body with a proved block time, submits it, and returns its fate. */
  async #signAndSubmit(user: Signer, given: unknown, options?: SendOptions): Promise<Fate> {
    const { id, isOwnId, body, firstAttemptAt, lifetimeMs } = parseSendArguments(given, options);
    return await this.#withPaymentSlot(async () => {
      const envelope =
        firstAttemptAt === undefined
          ? { id, ...(await this.#chainTime.validityPeriod(lifetimeMs)) }
          : await this.#prepareSafeEnvelope({ signer: user.id, id, firstAttemptAt }, lifetimeMs);
      if (isOwnId && firstAttemptAt === undefined) await this.#requireLastingId({ signer: user.id, ...envelope });

      const signsWithUserKey = user.sign === UserKey.prototype.sign;
      const reader = this.#reader ?? (signsWithUserKey ? readOwnTransaction : undefined);
      const sent = this.#parseAndCheckSize(await user.sign(this.chainId, body, envelope), reader);
      if (!isSameEnvelope(sent, { signer: user.id, ...envelope }))
        throw new ClientError('transaction-invalid', { because: 'sign the given id, start and expiry' });

      const fate = await this.#submitAndAwaitFate(sent);

      // Without an outcome, the chain's time may have jumped past the expiry. The next call then asks for it again.
      const hasOutcome = 'number' in fate;
      if (!hasOutcome) this.#chainTime.invalidate();
      return fate;
    });
  }

  /** [FATE-11] Returns the envelope of an order's next attempt, or throws if that attempt is not safe. */
  async #prepareSafeEnvelope(order: Order, lifetimeMs: number): Promise<UserEnvelope> {
    let span = await this.#chainTime.validityPeriod(lifetimeMs);
    if (span.start < earliestStart(order.firstAttemptAt)) {
      await this.#fetchLaterChainTime(order);
      span = await this.#chainTime.validityPeriod(lifetimeMs);
    }
    requireStartAllowed(span.start, order.firstAttemptAt);

    const attempt = { ...order, ...span };
    if (!expiresInFirstHour(attempt)) requireSafeAttempt(attempt, await this.#fetchIdBucket(hashSignerAndId(order)));
    return { id: order.id, ...span };
  }

  /** [FATE-13] Throws unless the ledger protects this id for ever. */
  async #requireLastingId(attempt: UserEnvelope & { readonly signer: string }): Promise<void> {
    const kept = await this.#keptIds.keptSince(attempt.start);
    if (kept === 'all') return;

    const bucket = await this.#fetchIdBucket(hashSignerAndId(attempt));
    // A switch may add the entry at any time.
    if (kept === undefined) this.#keptIds.invalidate();
    requireLastingId(attempt, bucket, kept === 'new');
  }

  /** Reads the entry of the kept ids, in a state that has executed a block of the latest switch if that keeps ids. */
  #fetchKeptIds(): Promise<ProvenKeptIds> {
    return this.#nodes.retryUntilTimeout(async (node, signal) => {
      const { state } = await this.#queryNode(node, 'state', encodeKeyQuery(KEPT_IDS_KEY), {}, signal);
      const { value: kept, time, height } = extractProvenValue<KeptIds>(state, KEPT_IDS_KEY);
      const { app } = this.epochs.last;
      if (kept !== undefined || app === undefined || !namesKeptIds(app) || height >= app.from) return { kept, time };

      // On a quiet chain, the question for the time causes that block.
      await this.#queryNode(node, OWN_PATHS.time, NO_DATA, {}, signal);
      throw new NodeUnavailable('no block since the application was named', 'node-unavailable');
    });
  }

  /**
   * Asks each node once for the chain's time, until the order may start at that time.
   * On a quiet chain a faulty node can prove an old time, so one answer does not show that the caller's clock is ahead.
   */
  async #fetchLaterChainTime({ firstAttemptAt }: Order): Promise<void> {
    const askTime = async (node: NodeAddress, signal: AbortSignal) => {
      const { state } = await this.#queryNode(node, OWN_PATHS.time, NO_DATA, {}, signal);
      this.#chainTime.update(state.time);
      requireStartAllowed(state.time, firstAttemptAt);
    };
    await this.#nodes.tryEachNode(askTime, () => this.#nodes.attemptMs);
  }

  /** A stale read is enough, because this client accepts no older state than the one that has proved the start. */
  #fetchIdBucket(name: string): Promise<IdBucket> {
    return this.#nodes.retryUntilTimeout(async (node, signal) => {
      const { state } = await this.#queryFate(node, encodeBucketQuery(name), { consistency: 'stale' }, signal);
      const bucket = extractProvenBucket(name, state);
      if (bucket === null)
        throw new ClientError('value-unproven', { because: 'the answer is not a bucket of this id' });
      return bucket;
    });
  }

  #parseTransaction(transaction: Bytes): ParsedTransaction {
    return readTransaction(transaction, this.chainId, this.#reader);
  }

  #submitAndAwaitFate(sent: ParsedTransaction): Promise<Fate> {
    return this.#awaitFate(sent, async (node, ms) => {
      const reply = await this.#submissions.submit(node, sent, ms);
      const isProvedFate = typeof reply === 'object' && 'provedAt' in reply;
      if (isProvedFate) this.height = Math.max(this.height, reply.provedAt.height);
      return reply;
    });
  }

  #awaitFate(sent: ParsedTransaction, submit?: FateSource['submit']): Promise<Fate> {
    const ask: FateSource['queryFate'] = async (node, height, ms) => {
      // An old proof of a fate is still true. Only `unknown` can be out of date, and a submission then asks again.
      const read = { height, consistency: submit ? 'stale' : 'linearizable' } as const;
      const { state, file } = await this.#queryFate(node, fateQuestion(sent), read, AbortSignal.timeout(ms));
      return extractProvenFate(sent, state, file);
    };
    return awaitFate(sent, { nodes: this.#nodes, submit, queryFate: ask });
  }

  #queryFate(node: NodeAddress, data: Bytes, read: ReadOptions, signal: AbortSignal): Promise<Verified> {
    return this.#withFateQuerySlot(async () => {
      if (signal.aborted) throw new NodeUnavailable('no answer in time', 'node-unreachable');
      return await this.#queryNode(node, OWN_PATHS.fate, data, read, signal);
    });
  }

  /** Reads a transaction, and throws if no node could order it. */
  #parseAndCheckSize(transaction: Bytes, reader = this.#reader): ParsedTransaction {
    const sent = readTransaction(transaction, this.chainId, reader);
    const max = this.epochs.last.parameters.transactionBytesMax;
    if (transaction.length > max) throw new ClientError('transaction-too-large', { bytes: transaction.length, max });
    return sent;
  }

  #requireHttpUrls(): void {
    if (!this.#nodes.all.every(({ url }) => url.startsWith('http')))
      throw new ClientError('option-invalid', { option: 'url', need: 'http' });
  }

  /** Returns what `verify` finds in a certified answer. If it throws, the next node is asked. */
  #queryWithRetry<Value>(
    path: string,
    data: Bytes,
    read: ReadOptions,
    verify: (found: Verified) => Value,
  ): Promise<Value> {
    return this.#nodes.retryUntilTimeout((node, signal) =>
      this.#queryNode(node, path, data, read, signal).then(verify),
    );
  }

  async #queryNode(node: NodeAddress, path: string, data: Bytes, read: LongPollRead, signal: AbortSignal) {
    const { height = 0, consistency, seen } = read;
    const question = {
      path,
      data,
      seen,
      height: Math.max(height, this.height),
      challenge: newReadChallenge(consistency),
    };

    const answer = await fetchVerifiedAnswer(node, question, this.epochs, signal);
    if ('refused' in answer) throw errorForRefusedQuery(path, answer.refused);

    this.height = Math.max(this.height, answer.state.height);
    return answer;
  }
}

function errorForRefusedQuery(path: string, because: string): ClientError {
  if (path === OWN_PATHS.outcomes && because.startsWith('pruned')) return new ClientError('pruned', { because });
  return new ClientError(path.startsWith(OWN_PATHS.outcome) ? 'no-outcome' : 'query-refused', { because });
}

/** Returns a function that runs at most `max` pieces of work at once, in the order of the calls. */
function createConcurrencyLimiter(max: number) {
  const waiting = new Map<number, () => void>();
  let calls = 0;
  let admitted = max;
  return async <Value>(work: () => Promise<Value>): Promise<Value> => {
    const call = calls++;
    if (call >= admitted) await new Promise<void>((start) => waiting.set(call, start));
    waiting.delete(call);
    return await work().finally(() => waiting.get(admitted++)?.());
  };
}
