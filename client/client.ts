// The main file of the SDK. A `Client` submits transactions and follows the decided blocks, and trusts no single
// replica.
//
// The problem: up to f replicas may lie, stay silent or pretend to be ahead. So the client believes only two things:
// a proof that it has verified against the genesis document, and a claim that f+1 replicas have signed, because one of
// those is honest. In crash-fault mode one replica is enough.
//
// This class owns the connections to all members, and passes their messages to these parts:
//   net/chain-view.ts    the highest certified block and the current primary
//   net/epochs.ts        later epochs, each proved by the epoch before it
//   submit/pipeline.ts   signs bundles of transactions, and tracks each until its result is certain
//   submit/find.ts       `prepare`, `send` and `find`, for callers that must survive their own crash
//   follow/follow.ts     streams of verified blocks, each on a connection of its own
// connect.ts creates a client. The folder ledger/ is independent of this class: it proves an application's state.
//
// Invariants:
//   - A height or a receipt reaches the caller only after its certificate was verified, and with that very
//     certificate.
//   - `#connections` has only members of the epoch that the client has entered. The pipeline and the streams share
//     that array, so an epoch change edits it in place, and then tells them.
//   - One timer calls `tick` on all parts, which check their deadlines there.
//   - After `close`, every pending promise is settled, and no connection is dialled again.
//
// Example: a member is replaced while a bundle is in flight. A replica sends the epoch proof. The client verifies it,
// closes the old member's connection, dials the new member, and retransmits the same signed bundle. The caller's
// `submit` resolves as usual.

import { type Bytes, equalBytes, fromHex } from '../crypto/bytes.ts';
import type { Crypto } from '../crypto/provider.ts';
import { type ClientSigner, clientSigner } from '../keys/client-key.ts';
import { SecretKey } from '../keys/keypair.ts';
import type { Certificate } from '../protocol/base/certificate.ts';
import type { Hash, Height, View } from '../protocol/base/types.ts';
import { decodeHeader } from '../protocol/chain/block.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import { chooseDialAddress, type GivenAddress } from '../protocol/epoch/address.ts';
import {
  type EpochChain,
  type EpochDocument,
  mainMembers,
  type TransactionReceipt,
} from '../protocol/verify/verify.ts';
import { receiptBase, verifyTransactionReceipt } from '../protocol/verify/verify-receipt.ts';
import { copyBytes } from '../protocol/wire/bytes.ts';
import type { GatewayMessage } from '../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../protocol/wire/codec.ts';
import type { ReplicaAddress, SourceAddress } from './addresses.ts';
import { ClientError, refuseUnknownOptions } from './errors.ts';
import { type ClientEventName, Emitter, type Listener } from './events.ts';
import { type DeliveredTransaction, type DeliverRequest, deliverTransactions } from './follow/delivery.ts';
import { type FollowRequest, FollowStream } from './follow/follow.ts';
import { ChainView, copyHead } from './net/chain-view.ts';
import { addNewEpochProofs, closedError, EpochLearner, newEpochQueryDeadline } from './net/epochs.ts';
import {
  type ConnectionEvents,
  type ConnectionOptions,
  ReplicaConnection,
  type ReplicaStatus,
} from './net/replica-connection.ts';
import { setupFaultOf } from './net/setup-fault.ts';
import { checkSubmitOptions, type Settings } from './options.ts';
import {
  type OrderStatus,
  type Prepared,
  PreparedBundleSender,
  searchLogForBundle,
  type Validity,
} from './submit/find.ts';
import { Pipeline } from './submit/pipeline.ts';
import type { BundleReceipt, Receipt } from './submit/receipt.ts';
import { ReceiptVerifier } from './submit/receipt-verifier.ts';
import type { RefusalQuorum } from './submit/refusal-tracker.ts';
import { bundleReceiptOf, CommittedWaiter, type ReceiptFactory, receiptOf, type Waiter } from './submit/waiter.ts';
import { takeByteList, takeBytes } from './take-bytes.ts';

/**
 * One replica reports that it holds the bundle. This is no proof:
 * the client tracks the bundle until the outcome is certain.
 */
export interface Accepted<R> {
  /** The replica that accepted the bundle. Null if the receipt arrived first. */
  readonly replica: string | null;
  /** As `submit` with `wait: 'committed'`. */
  readonly committed: Promise<R>;
}

export interface ClientHead {
  /** The highest height that a verified certificate proves; 0 on a new chain. */
  readonly height: Height;
  readonly hash: Hash | null;
  readonly certificate: Certificate | null;
  /** The current view as far as the client knows, and its primary. */
  readonly view: View;
  readonly primary: string;
}

/** Streams of one client, each with a connection of its own. */
const streamsMax = 32;
/** How long `connect` waits for the remaining replicas, if enough others have answered. */
const stragglerWaitMs = 1_000;

/** The timer ticks this often within the shortest timeout, but keeps to the range in ms. */
const tick = { perTimeout: 8, msMin: 2, msMax: 50 };
/** While receipts arrive, the interval between queries for the head is this many times as long. */
const informedHeadFactor = 8;

/** Returns the caller's key, or a temporary one. */
function toSecretKey(key: SecretKey | Bytes | undefined): SecretKey {
  if (key === undefined) return SecretKey.generate();
  return key instanceof SecretKey ? key : SecretKey.fromSeed(key);
}

export interface ClientParts {
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  readonly settings: Settings;
  readonly crypto: Crypto;
  /** The most other threads that verify a stream's signatures. Default: as many as the machine allows. */
  readonly threadsMax?: number | undefined;
  readonly key: SecretKey | Bytes | undefined;
  readonly replicas: readonly ReplicaAddress[];
  readonly sources: readonly SourceAddress[];
  /** The epoch that the caller knew when it chose the addresses in `replicas`. Default: the last one. */
  readonly addressedIn?: EpochDocument | undefined;
}

/**
 * A connection to all members of a network. Create it with {@link connect}, and end it with {@link Client.close}.
 *
 * @example Submit two transactions in order, and read their blocks
 * ```ts
 * import type { Client } from 'synod-client';
 *
 * declare const client: Client; // from `connect`, with a key
 *
 * const encoder = new TextEncoder();
 * const [first, second] = await Promise.all([
 *   client.submit(encoder.encode('open account')),
 *   client.submit(encoder.encode('pay bob 5')),
 * ]);
 * for await (const { header } of client.follow({ from: first.height, to: second.height }))
 *   console.log(header.height, header.transactionCount);
 * ```
 */
export class Client {
  /** Identifies the chain. The members and parameters in force are in `epochs.last`. */
  readonly genesis: Genesis;
  /** The epochs that this client knows, each with its proof. It adds those that it learns. */
  readonly epochs: EpochChain;
  /** The addresses that the caller gave, by name. */
  readonly #givenAddresses = new Map<string, GivenAddress>();
  readonly #epochLearner: EpochLearner;
  readonly #settings: Settings;
  readonly #crypto: Crypto;
  readonly #threadsMax: number | undefined;
  readonly #signer: ClientSigner;
  readonly #maySubmit: boolean;
  /** Connections to the members of the current epoch, by number. The pipeline and the streams share this array. */
  readonly #connections: ReplicaConnection[] = [];
  /** Connections to nodes that are not members. They serve streams, and pass bundles on. */
  readonly #sources: readonly ReplicaConnection[];
  readonly #connectionEvents: ConnectionEvents;
  readonly #chain: ChainView;
  readonly #pipeline: Pipeline;
  readonly #preparedSender = new PreparedBundleSender();
  readonly #streams = new Set<FollowStream>();
  readonly #emitter = new Emitter();
  readonly #ticker: ReturnType<typeof setInterval>;
  #pendingConnect: {
    readonly waitForAllUntil: number;
    readonly resolve: () => void;
    readonly reject: (error: ClientError) => void;
  } | null = null;
  #closed = false;
  #knownHeight: Height;
  #knownView: View;

  /** @internal Only `connect` creates a client. */
  constructor({ genesis, epochs, settings, crypto, threadsMax, key, replicas, sources, addressedIn }: ClientParts) {
    this.genesis = genesis;
    this.epochs = epochs;
    this.#settings = settings;
    this.#crypto = crypto;
    this.#threadsMax = threadsMax;

    const secret = toSecretKey(key);
    this.#maySubmit = key !== undefined;
    this.#signer = clientSigner(secret, genesis.chainId);

    this.#connectionEvents = {
      onOpened: (connection) => this.#onConnected(connection),
      onEnded: (connection, code) => this.#onDisconnected(connection, code),
      onRefused: (connection, code) => this.#emitter.emit('refused', { replica: connection.name, code }),
      onSuspected: (connection, code) => this.#emitter.emit('suspected', { replica: connection.name, code }),
      onMessage: (connection, message) => this.#onMessage(connection, message),
      onNewerEpoch: (connection) => this.#onNewerEpoch(connection),
    };

    this.#epochLearner = new EpochLearner({
      epochs,
      crypto,
      openSocket: settings.openSocket,
      deadline: newEpochQueryDeadline(settings),
      pauseMs: settings.reconnectMsMax,
      onEpochsLearned: () => this.#onChainProgress(),
      onInvalidProof: (replica, code) => this.#emitter.emit('refused', { replica, code }),
    });

    this.#chain = new ChainView(epochs);
    const listed = [...(addressedIn?.members ?? []), ...epochs.last.members];
    const addressInEpoch = (name: string) => listed.find((member) => member.name === name)?.address;
    for (const { name, url } of replicas)
      this.#givenAddresses.set(name, { url, documentAddress: addressInEpoch(name) });
    this.#updateMemberConnections();
    this.#sources = sources.map(({ name, url, publicKey }) =>
      this.#createConnection(
        { member: null, name, url, publicKey: publicKey === undefined ? undefined : fromHex(publicKey) },
        this.#createSourceHandlers(),
      ),
    );

    this.#knownHeight = this.#chain.height;
    this.#knownView = this.#chain.view;
    this.#pipeline = new Pipeline({
      settings,
      crypto,
      signer: this.#signer,
      chain: this.#chain,
      receiptVerifier: new ReceiptVerifier(genesis, crypto, this.#chain, epochs),
      connections: this.#connections,
      sources: this.#sources,
      refusalQuorum: this.#refusalQuorum,
      onNewSession: (session) => this.#emitter.emit('session', { session }),
      onNewerEpoch: (connection) => this.#onNewerEpoch(connection),
    });

    const { retryMs, withholdMs, headIntervalMs } = settings;
    const shortestMs = Math.min(retryMs, withholdMs, headIntervalMs);
    const tickMs = Math.max(tick.msMin, Math.min(tick.msMax, Math.floor(shortestMs / tick.perTimeout)));
    this.#ticker = setInterval(() => this.#tick(), tickMs);
  }

  /**
   * Dials all nodes, and resolves when enough of them have reported their heads. Only `connect` calls this, once.
   * @internal
   */
  ready(): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => this.#pendingConnect?.reject(this.#connectError()),
        this.#settings.connectTimeoutMs,
      );
      const clearPendingConnect = () => {
        clearTimeout(timer);
        this.#pendingConnect = null;
      };

      this.#pendingConnect = {
        waitForAllUntil: performance.now() + Math.min(stragglerWaitMs, this.#settings.connectTimeoutMs / 2),
        resolve: () => {
          clearPendingConnect();
          resolve();
        },
        reject: (error) => {
          clearPendingConnect();
          reject(error);
        },
      };

      for (const connection of this.nodes) connection.start();
    });
  }

  #connectError(): ClientError {
    const oneHonest = this.#hasOnlySources ? 1 : this.#chain.quorums.oneHonest;
    const replicas = this.nodes.map(
      ({ name, state, lastCode }) => `${name} ${state}${lastCode === null ? '' : ` (${lastCode})`}`,
    );
    return new ClientError(this.#findSetupFault() ?? 'connect-timeout', { needed: oneHonest, replicas });
  }

  /** Returns the fault if so many of the given addresses have one that the rest cannot be enough. */
  #findSetupFault() {
    const given = this.#hasOnlySources ? this.#sources : this.#connections;
    const faults = given.flatMap(({ lastCode }) => setupFaultOf(lastCode) ?? []);
    const needed = this.#hasOnlySources ? 1 : this.#chain.quorums.oneHonest;
    return given.length - faults.length < needed ? faults[0] : undefined;
  }

  /** The public key under which this client submits, 32 bytes. */
  get publicKey(): Bytes {
    return copyBytes(this.#signer.publicKey);
  }

  /** The id of the session in which new bundles are signed (docs/reference/sdk.md, "Submitting"). */
  get session(): number {
    return this.#pipeline.session;
  }

  /** True if the queue has room for another transaction. */
  get writable(): boolean {
    return this.#pipeline.queue.writable;
  }

  /** Transactions that wait to be signed, and bundles that wait for their receipt. */
  get pending(): { readonly transactions: number; readonly bundles: number } {
    return { transactions: this.#pipeline.queue.size, bundles: this.#pipeline.inFlight };
  }

  /** Resolves when the queue is at most half full; at once if it is. Never rejects. */
  drained(): Promise<void> {
    return this.#pipeline.queue.drained();
  }

  /**
   * On success, the log holds these bytes, after all earlier transactions of this client, and the receipt proves that.
   * There is no time limit. The call copies the bytes, so the caller may reuse its buffer at once.
   *
   * @throws {@link ClientError} if nothing was sent: `no-key`, `option-unknown`, `option-invalid`, `transaction-empty`,
   *   `transaction-too-large`, `client-queue-full` or `control-refused`.
   * @throws {@link ClientError} if the replicas will not order the bundle: `expired`, `session-ended`, `bundle-invalid`
   *   or `sequence-passed`.
   * @throws {@link ClientError} if the replicas refuse the bundle, although it may still be ordered: `app-refused`,
   *   `not-granted` or `grant-refused`.
   * @throws {@link ClientError} if the result is not known: `outcome-unknown`, `closed` or `rules-unknown`.
   */
  submit(transaction: Bytes, options?: { readonly wait?: 'committed' }): Promise<Receipt>;
  /**
   * On success, one replica claims to hold the transaction. The proof follows in `committed`.
   *
   * @throws {@link ClientError} with the codes of the other form of `submit`. After the acceptance, `committed` rejects
   *   with them instead.
   */
  submit(transaction: Bytes, options: { readonly wait: 'accepted' }): Promise<Accepted<Receipt>>;
  submit(
    transaction: Bytes,
    options?: { readonly wait?: 'accepted' | 'committed' },
  ): Promise<Receipt | Accepted<Receipt>> {
    return this.#submit(
      (waiter) => this.#pipeline.queue.push(takeBytes(transaction, 'transaction'), waiter),
      receiptOf,
      options,
    );
  }

  /**
   * On success, one block holds exactly these transactions next to each other. They are never ordered in part.
   *
   * @throws {@link ClientError} `bundle-empty`, `bundle-too-large`, or a code of {@link Client.submit}.
   */
  submitBundle(transactions: readonly Bytes[], options?: { readonly wait?: 'committed' }): Promise<BundleReceipt>;
  /**
   * On success, one replica claims to hold the bundle. The proof follows in `committed`.
   *
   * @throws {@link ClientError} with the codes of the other form of `submitBundle`. After the acceptance, `committed`
   *   rejects with them instead.
   */
  submitBundle(
    transactions: readonly Bytes[],
    options: { readonly wait: 'accepted' },
  ): Promise<Accepted<BundleReceipt>>;
  submitBundle(
    transactions: readonly Bytes[],
    options?: { readonly wait?: 'accepted' | 'committed' },
  ): Promise<BundleReceipt | Accepted<BundleReceipt>> {
    return this.#submit(
      (waiter) => this.#pipeline.queue.pushBundle(takeByteList(transactions, 'transactions'), waiter),
      bundleReceiptOf,
      options,
    );
  }

  /**
   * On success, the result is a signed bundle of these bytes, and nothing was sent. Store the result, and then
   * {@link Client.send} it.
   *
   * @throws {@link ClientError} `no-key`, `option-invalid`, `transaction-empty`, `transaction-too-large`, or
   *   `control-refused` for any control transaction.
   */
  prepare(transaction: Bytes): Prepared {
    if (!this.#maySubmit) throw new ClientError('no-key');
    return this.#pipeline.prepare(takeBytes(transaction, 'transaction'));
  }

  /**
   * On success, verified blocks show the returned status of the prepared bundle, which is not `pending`. The call
   * sends the bundle until then, and any process may repeat it.
   *
   * @throws {@link ClientError} `app-refused`, `bundle-invalid`, `not-granted` or `grant-refused` if f+1 replicas
   *   refuse the bundle. A faulty primary may still order it.
   * @throws {@link ClientError} with a code of {@link Client.find}.
   */
  send(prepared: Prepared): Promise<OrderStatus> {
    return this.#preparedSender.send(this, prepared, this.#refusalQuorum, this.#settings.retryMs);
  }

  /**
   * On success, the verified blocks up to the known head show the returned status of the bundle. Without `validity`,
   * the call searches the whole log, and cannot answer `never`.
   *
   * @throws {@link ClientError} `option-invalid` if an argument is malformed, or 32 streams are open.
   * @throws {@link ClientError} `read-refused`, `history-fork`, `closed` or `rules-unknown` if the blocks cannot be
   *   read.
   */
  find(digest: string, validity: Validity = { signedAt: 0, validUntil: Infinity }): Promise<OrderStatus> {
    return searchLogForBundle(this, digest, validity, this.#chain.height);
  }

  /** Returns a promise that `run` settles. If `run` throws, the promise rejects. */
  #runIfMaySubmit<R>(run: (resolve: (value: R) => void, reject: (error: ClientError) => void) => void): Promise<R> {
    if (this.#closed) return Promise.reject(closedError(this.epochs));
    if (!this.#maySubmit) return Promise.reject(new ClientError('no-key'));
    return new Promise(run);
  }

  #submit<R>(
    push: (waiter: Waiter) => void,
    view: ReceiptFactory<R>,
    options?: { wait?: string },
  ): Promise<R | Accepted<R>> {
    return this.#runIfMaySubmit((resolve, reject) => {
      checkSubmitOptions(options);
      if (options?.wait !== 'accepted') return push(new CommittedWaiter<R>(view, resolve, reject));

      const committed = new Promise<R>((settle, fail) => {
        const waiter = new CommittedWaiter(
          view,
          (receipt: R) => {
            settle(receipt);
            // A receipt may arrive before the admission, and implies it.
            resolve({ replica: null, committed });
          },
          fail,
        );
        waiter.onAccepted = (replica) => resolve({ replica, committed });
        push(waiter);
      });

      // Callers that await only acceptance must not crash on an unhandled rejection.
      // Errors of `push` still reject the outer promise.
      committed.catch(reject);
    });
  }

  /**
   * On success, the stream yields each decided block from a height on: verified, in order, and once. A `break` out of
   * the loop, or `return()`, ends the stream.
   *
   * @throws {@link ClientError} at once: `option-unknown`, `closed`, `rules-unknown`, or `option-invalid`, which also
   *   means that 32 streams are open.
   * @throws {@link ClientError} from the stream: `pruned`, `read-refused`, `history-fork`, `closed` or `rules-unknown`.
   */
  follow(request: FollowRequest): FollowStream {
    if (this.#closed) throw closedError(this.epochs);
    refuseUnknownOptions(request, {
      from: true,
      to: true,
      headersOnly: true,
      after: true,
      source: true,
      onStatus: true,
    });

    const { source } = request;
    const sources = this.#sources.filter(({ name }) => source === undefined || name === source);
    if (source !== undefined && sources.length === 0) throw new ClientError('option-invalid', { option: 'source' });
    if (this.#streams.size >= streamsMax) throw new ClientError('option-invalid', { option: 'follow', streamsMax });

    const stream = new FollowStream(
      {
        epochs: this.epochs,
        settings: this.#settings,
        threadsMax: this.#threadsMax,
        chain: this.#chain,
        connections: source === undefined ? this.#connections : [],
        sources,
        createConnection: ({ member, name, url, expected }, events) =>
          this.#createConnection({ member, name, url, publicKey: expected }, events),
        onNewerEpoch: (connection) => this.#onNewerEpoch(connection),
        onOtherMessage: (connection, message) => this.#onHeadOrEpochs(connection, message),
        onCertificate: () => this.#onChainProgress(),
        onDeadlineMissed: ({ name }, nextDeadlineMs) => this.#emitter.emit('late', { replica: name, nextDeadlineMs }),
        onStreamEnded: (each) => this.#streams.delete(each),
      },
      request,
    );

    this.#streams.add(stream);
    return stream;
  }

  /**
   * On success, the stream yields each user's transaction after a position: verified, in order, and once. It waits for
   * new ones. The client stores no position: save each one together with the effect of its transaction.
   *
   * @throws {@link ClientError} `position-invalid`, `position-foreign`, or a code of {@link Client.follow}.
   */
  deliver(request: DeliverRequest): AsyncGenerator<DeliveredTransaction, void> {
    refuseUnknownOptions(request, { after: true, to: true, onStatus: true });
    return deliverTransactions(this, request);
  }

  /**
   * On success, the result is a valid receipt of the same transaction [WIRE-42]. A receipt gets a new proof of its
   * block if its epoch has ended, or if its certificate is spoiled. Otherwise it is returned unchanged.
   * After the end of an epoch, the new proof shows that the block leads to that end.
   *
   * @throws {@link ClientError} `receipt-invalid` if the header is malformed or above the known head, or if the block
   *   does not hold the transaction.
   * @throws {@link ClientError} `history-fork` if the block is not in the chain, or a code of {@link Client.follow}.
   */
  async complete(receipt: TransactionReceipt): Promise<TransactionReceipt> {
    const headerBytes = fromHex(receipt.header);
    const header = headerBytes === undefined ? undefined : decodeHeader(headerBytes);
    if (headerBytes === undefined || header === undefined || header.height < 1)
      throw new ClientError('receipt-invalid');

    const context = { genesis: this.genesis, crypto: this.#crypto, epochs: this.epochs };
    const verify = (file: TransactionReceipt) => verifyTransactionReceipt(JSON.stringify(file), context);
    const { epoch, height } = header;
    const end = this.epochs.endBlockOf(epoch);
    if (end !== undefined && height > end.height) throw new ClientError('history-fork', { height });

    if (end === undefined || height === end.height) {
      const proven = verify(receipt);
      if (!('refused' in proven)) return receipt;
      // A stream would wait for such a block, perhaps for ever.
      if (height > this.#chain.height) throw new ClientError('receipt-invalid', { reason: proven.refused });
    }

    const { index, proof, transaction } = receipt;
    const completed = { ...(await this.#fetchBlockProof(headerBytes, height, end?.height)), index, proof, transaction };
    const proven = verify(completed);
    if ('refused' in proven) throw new ClientError('receipt-invalid', { reason: proven.refused });
    return completed;
  }

  /** Returns the fields of a receipt that prove this block. `endHeight` is the end of its epoch, if that is known. */
  async #fetchBlockProof(headerBytes: Bytes, height: Height, endHeight: Height | undefined) {
    const context = { crypto: this.#crypto, epochs: this.epochs };
    const links: Bytes[] = [];
    const to = Math.min(endHeight ?? Number.POSITIVE_INFINITY, height + LINKS_MAX);

    // The stream verifies each header, so the serving node needs no trust.
    for await (const block of this.follow({ from: height, to, headersOnly: true })) {
      const { certificate, inclusion } = block;
      if (block.header.height > height) links.push(block.headerBytes);
      else if (!equalBytes(block.headerBytes, headerBytes)) throw new ClientError('history-fork', { height });

      const isEnough = endHeight === undefined || inclusion !== null || block.header.height === endHeight;
      if (certificate !== null && isEnough) return receiptBase({ headerBytes, links, certificate, inclusion }, context);
    }
    throw new ClientError('pruned', { height });
  }

  /** The highest certified head that this client knows of. */
  head(): ClientHead {
    const { head, view, primary } = this.#chain;
    return { ...copyHead(head), view, primary: this.epochs.last.members[primary]?.name ?? '' };
  }

  /**
   * The connections to the members and the sources. An observer passes bundles on through them.
   * @internal
   */
  get nodes(): readonly ReplicaConnection[] {
    return [...this.#connections, ...this.#sources];
  }

  /**
   * Reports each node's answers to bundles, also to those that this client has not signed.
   * @internal
   */
  onAdmission(listener: PreparedBundleSender['onAdmission']): void {
    this.#preparedSender.listeners.add(listener);
  }

  /** Returns the state of the connection to each member and source, with the head that each one claims. */
  status(): readonly ReplicaStatus[] {
    return this.nodes.map(({ status }) => status);
  }

  /**
   * Adds a listener, and returns the function that removes it. A listener must not throw, because the error would
   * interrupt the client's own code.
   *
   * @throws RangeError if the event has 64 listeners already.
   */
  on<Name extends ClientEventName>(name: Name, listener: Listener<Name>): () => void {
    return this.#emitter.on(name, listener);
  }

  /**
   * Closes all connections and streams. Pending submissions reject with `closed`, but may still be ordered. Never
   * rejects.
   */
  close(): Promise<void> {
    if (this.#closed) return Promise.resolve();
    this.#closed = true;
    clearInterval(this.#ticker);

    const error = closedError(this.epochs);
    this.#pendingConnect?.reject(error);
    this.#pipeline.close(error);
    for (const stream of [...this.#streams]) stream.fail(error);

    this.#epochLearner.close();
    for (const connection of this.nodes) connection.close();
    return Promise.resolve();
  }

  // ---- members, of this epoch and the next --------------------------------------------------------------------------

  #createConnection(
    to: Pick<ConnectionOptions, 'member' | 'name' | 'url' | 'publicKey'>,
    events: ConnectionEvents,
  ): ReplicaConnection {
    return new ReplicaConnection({
      ...to,
      currentEpoch: () => this.#chain.document,
      settings: this.#settings,
      crypto: this.#crypto,
      signer: this.#maySubmit ? this.#signer : undefined,
      events,
    });
  }

  /**
   * [EPO-25] Keeps the connections to members that stay.
   * The caller's address is used until a later epoch names another.
   */
  #updateMemberConnections(): void {
    const before = this.#connections.splice(0);
    for (const member of mainMembers(this.epochs.last)) {
      const { name, address } = member;
      const given = this.#givenAddresses.get(name);
      const url = chooseDialAddress(address, given);
      // In the first epoch, use only the replicas that the caller gave.
      if (url === undefined || (given === undefined && this.epochs.last.epoch === 0)) continue;

      const reused = before.find(
        (connection) => connection.url === url && connection.name === name && connection.tryUpdateMember(member),
      );
      this.#connections.push(reused ?? this.#createConnection({ member, name, url }, this.#connectionEvents));
    }

    for (const connection of before) if (!this.#connections.includes(connection)) connection.close();
  }

  /** [EPO-18] Switches to the members of the latest epoch, learned from epoch proofs or from the blocks of a stream. */
  #enterEpoch(): void {
    const { epoch, members } = this.epochs.last;
    const forked = this.#chain.enterLatestEpoch();
    if (forked !== null) {
      this.#knownHeight = this.#chain.height;
      this.#emitter.emit('fork', { epoch: forked.epoch, height: forked.height });
    }

    this.#updateMemberConnections();
    for (const connection of this.#connections) connection.start();
    for (const stream of this.#streams) stream.enterEpoch();
    this.#pipeline.enterEpoch();

    this.#emitter.emit('epoch', { epoch, members: members.map(({ name }) => name) });
    this.#emitter.emit('view', { view: this.#chain.view, primary: this.head().primary });
    this.#knownView = this.#chain.view;
    this.#maybeFinishConnect();
  }

  /** Handles a block of an unknown epoch from `connection`. If that is null, the epoch is known but not entered yet. */
  #onNewerEpoch(connection: ReplicaConnection | null): void {
    if (connection === null) return this.#onChainProgress();
    const { name, url, open, expected } = connection;
    // [AUTH-10] A known key gets in ahead of strangers, but only a node that has proved the expected key may see it.
    const isProved = this.#maySubmit && open && expected !== undefined;
    this.#epochLearner.requestEpochs(name, isProved ? { url, expected, signer: this.#signer } : { url });
  }

  /** [WIRE-35] Handles epoch proofs. They arrive before anything that the new members have signed. */
  #onEpochProofs(connection: ReplicaConnection, proofs: readonly Bytes[]): void {
    const refused = addNewEpochProofs(this.epochs, proofs);
    if (refused?.code === 'certificate-epoch') return this.#onNewerEpoch(connection);
    if (refused !== null && this.epochs.beyond === null) return connection.disconnectAsFaulty(refused.code);
    this.#onChainProgress();
  }

  get #hasOnlySources(): boolean {
    return this.#givenAddresses.size === 0;
  }

  /** [RLY-7] Returns the nodes whose refusals count, and how many of them must agree. */
  readonly #refusalQuorum = (): RefusalQuorum => {
    if (!this.#hasOnlySources)
      return { nodes: this.#connections, needed: this.#chain.quorums.oneHonest, areMembers: true };
    const nodes = this.#sources.filter(({ open }) => open);
    return { nodes, needed: Math.max(1, nodes.length), areMembers: false };
  };

  /** Returns the handlers for nodes that are not members. Only the certified part of their heads counts. */
  #createSourceHandlers(): ConnectionEvents {
    const message = (connection: ReplicaConnection, received: GatewayMessage) => {
      if (received.kind === 'admissions' || received.kind === 'receipts') return this.#onMessage(connection, received);
      this.#onHeadOrEpochs(connection, received);
      this.#pipeline.updateTargetsAndResend();
      this.#maybeFinishConnect();
    };
    return { ...this.#connectionEvents, onMessage: message };
  }

  #onHeadOrEpochs(connection: ReplicaConnection, message: GatewayMessage): void {
    if (message.kind === 'epochs') return this.#onEpochProofs(connection, message.proofs);
    if (message.kind !== 'head') return;
    if (connection.member !== null) return this.#onMemberHead(connection, message);

    if (message.epoch > this.#chain.epoch) return;
    const code = this.#chain.verifyAndRecordHead(message);
    if (code !== undefined) connection.disconnectAsFaulty(code);
    else this.#onChainProgress();
  }

  // ---- what happens on the connections ------------------------------------------------------------------------------

  #onConnected(connection: ReplicaConnection): void {
    // [REC-49] A head names its epoch only by number, and the history that a recovery has ended may reach that number.
    // The node answers these queries before it reports a head, and another proof of such an epoch ends the connection.
    for (const from of this.epochs.recoveredEpochs) connection.send({ kind: 'query-epochs', from });
    this.#emitter.emit('connected', { replica: connection.name });
  }

  #onDisconnected(connection: ReplicaConnection, code: string): void {
    this.#emitter.emit('disconnected', { replica: connection.name, code });
    this.#pipeline.updateTargetsAndResend();
  }

  #onMessage(connection: ReplicaConnection, message: GatewayMessage): void {
    switch (message.kind) {
      case 'admissions':
        for (const admission of message.admissions) this.#pipeline.onAdmission(connection, admission);
        for (const admission of message.admissions) this.#preparedSender.onAdmission(connection, admission);
        return;
      case 'receipts':
        this.#pipeline.onReceipts(connection, message);
        return this.#onChainProgress();
      case 'head':
        return this.#onMemberHead(connection, message);
      case 'epochs':
        return this.#onEpochProofs(connection, message.proofs);
      case 'follow-blocks':
      case 'follow-end':
      case 'checkpoint-here':
      case 'state-here':
        // The client never requests these on this connection.
        return connection.disconnectAsFaulty('follow-unasked');
    }
  }

  #onMemberHead(connection: ReplicaConnection, message: Extract<GatewayMessage, { kind: 'head' }>): void {
    const code = this.#chain.recordReportedHead(connection.id, message);
    if (code !== undefined) return connection.disconnectAsFaulty(code);
    this.#onChainProgress();
    this.#pipeline.updateTargetsAndResend();
    this.#maybeFinishConnect();
  }

  /**
   * [EPO-30] Ends `connect` when enough replicas have reported their heads. Also waits briefly for the others: they may
   * know a later epoch, in which the first answers prove nothing.
   */
  #maybeFinishConnect(): void {
    if (this.#pendingConnect === null) return;

    const { epoch, quorums } = this.#chain;
    const [connections, needed] = this.#hasOnlySources ? [this.#sources, 1] : [this.#connections, quorums.oneHonest];
    const answered = connections.filter(({ claim }) => claim !== null && claim.epoch <= epoch);
    const isSettled = connections.every((connection) => answered.includes(connection) || connection.lastCode !== null);
    if (answered.length >= needed && (isSettled || performance.now() >= this.#pendingConnect.waitForAllUntil))
      this.#pendingConnect.resolve();
  }

  /** Enters a newly proved epoch, and emits the events for a higher head or view. Closes at unknown rules. */
  #onChainProgress(): void {
    if (this.epochs.beyond !== null) return void this.close();
    if (this.#closed) return;
    if (this.epochs.last.epoch > this.#chain.epoch) this.#enterEpoch();

    const { height, view } = this.#chain;
    if (height > this.#knownHeight) {
      this.#knownHeight = height;
      this.#emitter.emit('head', { height });
    }

    if (view > this.#knownView) {
      this.#knownView = view;
      this.#emitter.emit('view', { view, primary: this.head().primary });
      this.#pipeline.enterView();
    }
  }

  /** Lets every part check its deadlines. */
  #tick(): void {
    if (this.#pendingConnect !== null && this.#findSetupFault()) this.#pendingConnect.reject(this.#connectError());
    const now = performance.now();
    this.#maybeFinishConnect();

    const { headIntervalMs } = this.#settings;
    // A receipt also proves a head. Streams compare the heads of all replicas, to notice one that withholds blocks.
    const hasRecentReceipt = now - this.#pipeline.receiptAt < 2 * headIntervalMs && this.#streams.size === 0;
    for (const connection of this.nodes)
      connection.tick(now, headIntervalMs * (hasRecentReceipt ? informedHeadFactor : 1));

    this.#pipeline.tick(now);
    for (const stream of this.#streams) stream.tick(now);
  }
}
