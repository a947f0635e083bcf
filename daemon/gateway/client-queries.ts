// Answers the queries of one client connection: for bundles, states, proofs and confirmations.
//
// Queries are answered in order, and a client with too many open queries is disconnected. Only a confirmation does not
// queue, because it may wait for a decision. The right to read is checked again before each answer, because a query can
// outlast a revocation.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type {
  QueryApp,
  QueryBundle,
  QueryCheckpoint,
  QueryDetail,
  QueryProof,
  QueryState,
} from '../../protocol/wire/client-messages.ts';
import { type TimeAccount, yieldToEventLoop } from '../access/budget.ts';
import { ABANDONED, RequestScope } from '../access/scheduling.ts';
import { kindOfQuery, WITHDRAWN } from '../telemetry/service-meter.ts';
import type { OnFailure } from './failures.ts';
import type { GatewayParts } from './gateway-parts.ts';
import { confirmReadHeight } from './read-height.ts';
import type { RequestCounter } from './request-counter.ts';
import type { AnswerQueue } from './send-queue.ts';

/** Each byte of an answer for one client is charged as this many hashed bytes. Signing alone hashes it twice. */
const ANSWER_PASSES = 4;
/** Challenges of one connection that may wait for a decision. Further ones get no answer. */
const CHALLENGES_MAX = 32;
/** The deadline of a proof. */
const PROOF_MS_MAX = 20_000;

/** The parts of a connection that its queries use. */
interface QueryingClient {
  /** Identifies the connection to the scheduler of reads. */
  readonly connection: object;
  /** The key that the connection has proved. */
  readonly key: Bytes;
  readonly account: TimeAccount;
  /** Is cancelled when the connection closes. */
  readonly owner: RequestScope;
  readonly quotaOwner: string;
  readonly sendQueue: AnswerQueue;
  readonly requestCounter: RequestCounter;
  isOpen(): boolean;
  mayRead(): boolean;
  send(frame: Bytes): void;
  sendIfMayRead(frame: Bytes): void;
  disconnect(code: string): void;
  readonly onFailure: OnFailure;
}

export class ClientQueries {
  readonly #gateway: GatewayParts;
  readonly #client: QueryingClient;
  /** The owner of the proof that is being made. */
  #proofScope: RequestScope | undefined;
  /** Queries for stored bundles are answered in order. */
  #queries: Promise<void> = Promise.resolve();
  #queriesOpen = 0;
  #challengesOpen = 0;

  constructor(gateway: GatewayParts, client: QueryingClient) {
    this.#gateway = gateway;
    this.#client = client;
  }

  /** Stops the work on the proof that is being made. */
  cancelProof(): void {
    this.#proofScope?.cancel();
  }

  /** Looks a bundle up. Even a revoked client may ask for its own bundles, to learn which were ordered. */
  onBundleQuery({ question, digest }: QueryBundle): void {
    const { limits, tracker } = this.#gateway;
    if (this.#queriesOpen >= limits.queriesMax) return this.#client.disconnect('queries-too-many');
    this.#queriesOpen += 1;

    const runQuery = async () => {
      if (!this.#client.isOpen()) return;
      const { found, lowest, height } = await tracker.answerBundleQuery(digest, this.#client.account);
      this.#queriesOpen -= 1;
      if (!this.#client.isOpen()) return;

      const isOfOtherClient = found !== null && !equalBytes(found.bundle.client, this.#client.key);
      if (isOfOtherClient && !this.#client.mayRead())
        return this.#client.sendQueue.sendEmptyQueryAnswer({ kind: 'query-bundle', question, digest }, height);

      this.#client.sendQueue.sendQueryAnswer({ question, digest, lowest, height }, found?.receipt ?? null);
      if (found !== null) this.#gateway.meter.count('synod_receipts_sent_total', { source: 'query' });
    };

    this.#queries = this.#queries.then(runQuery).catch(this.#client.onFailure);
  }

  /**
   * Queues the query behind all earlier ones.
   * A state is large, so it must not be read faster than the client receives it.
   */
  onStateQuery(question: QueryApp | QueryCheckpoint | QueryDetail | QueryProof | QueryState): void {
    const { limits, answerStateQuery, app, signer, answerDetailQuery } = this.#gateway;
    const account = this.#client.account.scopedTo(this.#client.owner, 'history');

    const buildAnswer = async () => {
      if (question.kind === 'query-detail') return answerDetailQuery(question, account);
      if (question.kind === 'query-checkpoint' || question.kind === 'query-state')
        return answerStateQuery(question, this.#client.quotaOwner);
      const found =
        question.kind === 'query-proof'
          ? this.#answerProofQuery(question)
          : app?.answerQuery(question, account, this.#client.key);
      return signer.signFrame({ kind: 'app-here', found: (await found) ?? null });
    };

    if (this.#queriesOpen >= limits.queriesMax) return this.#client.disconnect('queries-too-many');
    this.#queriesOpen += 1;

    const answerQuery = async () => {
      await yieldToEventLoop();
      if (!this.#client.isOpen()) return;

      const answer = await buildAnswer();
      this.#queriesOpen -= 1;
      if (!this.#client.isOpen()) return;
      if (!this.#client.mayRead()) return this.#client.disconnect('read-refused');
      this.chargeAndSend(answer, account);
    };

    // These queries run jobs of their own. A time account runs one job at a time, so a nested job would never start.
    const isBatch = question.kind === 'query-app' && question.what === 'outcomes';
    const hasJobs = isBatch || question.kind === 'query-detail' || question.kind === 'query-proof';
    const runQuery = () =>
      hasJobs ? account.runExclusive(yieldToEventLoop).then(answerQuery) : account.runExclusive(answerQuery);
    this.#queries = this.#queries.then(runQuery).catch(this.#client.onFailure);
  }

  /** [BUD-7] Returns the answer with its proof. Null if there is none now, if the queue is full, or at the deadline. */
  async #answerProofQuery(question: QueryProof): Promise<Bytes | null> {
    const { app, time } = this.#gateway;
    const path = Buffer.from(question.path).toString();
    // An observer asks for a block in this way, also on a chain without an application.
    if (app === undefined) return (await time?.maybeAdvanceForQuery(path, question.data).then(() => null)) ?? null;

    const counted = this.#client.requestCounter.beginRequest(kindOfQuery(path), this.#client.key);
    const owner = new RequestScope(this.#client.connection);
    this.#proofScope = owner;

    try {
      return await owner.withTimeout(
        PROOF_MS_MAX,
        app.answerQuery(question, this.#client.account.scopedTo(owner, 'read'), this.#client.key, counted),
      );
    } catch (error) {
      counted?.end(error === ABANDONED ? WITHDRAWN : 'internal');
      if (error === ABANDONED) return null;
      throw error;
    }
  }

  /** Sends an answer that was read and signed for this client alone, and charges for it. */
  chargeAndSend(frame: Bytes, account = this.#client.account): void {
    account.surcharge(ANSWER_PASSES * frame.length * account.prices.byte);
    this.#client.send(frame);
  }

  /** [FRESH-2] A confirmation may wait for a decision, so it does not queue with the other answers. */
  async answerChallenge(root: Hash): Promise<void> {
    const { replica, signer } = this.#gateway;
    if (this.#challengesOpen >= CHALLENGES_MAX) return;

    this.#challengesOpen += 1;
    const found = await confirmReadHeight(replica);
    this.#challengesOpen -= 1;

    if (found !== null && this.#client.isOpen())
      this.#client.sendIfMayRead(signer.signFrame({ kind: 'confirmation', ...found, root }));
  }
}
