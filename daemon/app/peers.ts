// Gets statements and snapshots from the applications of other nodes, as a client of theirs. No answer is trusted.
//
// A proved outcome needs the statements of a quorum about one state. A question takes two delays, and a new connection
// eight more. So a node keeps one connection, a line, to each other node, and subscribes to statements before
// it needs them.
//
// Example: a user submits at height 100. The node subscribes to the heights 101 to 180, which takes one delay. The
// decision takes longer. Each member executes block 101, signs the state, stores that it has signed, and pushes the
// statement. One delay later the node has a quorum. If no user follows, the pushes end at height 180.
//
// A subscription is not permanent, because each pushed statement costs a signature and a durable write.
// A request for a proof or an outcome subscribes. So does any other submission, unless 64 have come since the last such
// request. A push is only a shortcut. If it is missing, 500 ms late or wrong, the node asks that member.
// A line holds only the first statement for each height that it has subscribed to.
// A signature is checked only when a proof needs it.

import { randomBytes } from 'node:crypto';
import type { z } from 'zod';
import type { ReplicaAddress } from '../../client/connect.ts';
import type { SignedConfirmation } from '../../client/ledger/freshness.ts';
import { OWN_PATHS } from '../../client/ledger/outcome-log.ts';
import {
  confirming,
  parseAs,
  type StateAtHeight,
  type StateStatement,
  statementSchema,
} from '../../client/ledger/state-statement.ts';
import type { Query } from '../../client/net/caller.ts';
import { Conversation, type ConversationRequest } from '../../client/net/conversation.ts';
import { keyHintFor } from '../../client/net/key-hint.ts';
import { type OpenSocket, openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { GatewayMessage, QueryApp } from '../../protocol/wire/client-messages.ts';
import type { Frame } from '../../protocol/wire/codec.ts';
import { expectedKey, type NodeConfig } from '../config.ts';
import { type Deferred, deferred } from '../deferred.ts';

const STATEMENT_MS_MAX = 3_000;
/** A node pings its clients every two seconds. A line that gets no ping for this long is dead. */
const SILENCE_MS_MAX = 10_000;
/**
 * The time between two dials of one address.
 * It doubles while lines end early, but a question waits only for the minimum.
 */
const REDIAL_MS = { min: 250, max: 8_000 };
/** A subscription reaches at least `ahead` blocks beyond this node's state, and grows by at least `step`. */
const SUBSCRIPTION = { ahead: 64, step: 16 };
/** The heights for which one line holds or awaits a statement. */
const PUSHES_MAX = 256;
/** The latest challenges for which one line takes an answer. */
const CHALLENGES_MAX = 256;

/** Returns null if the node has no answer. */
export type Ask = (what: QueryApp['what'], height: number, part?: number) => Promise<Bytes | null>;

export const decodeAs = <Value>(schema: z.ZodType<Value>, bytes: Bytes | null): Value | null =>
  bytes && parseAs(schema, Buffer.from(bytes).toString());

/** One connection. The node answers its questions in order, and pushes statements in between. */
class Line {
  readonly request: ConversationRequest;
  /** The unanswered questions, oldest first. */
  readonly questions: Deferred<Bytes | null>[] = [];
  /** By height, in rising order. The statements are not verified. */
  readonly pushes = new Map<number, Deferred<StateStatement | null>>();
  /** By root in hex, oldest first. */
  readonly #challenges = new Map<string, (found: SignedConfirmation) => void>();
  readonly #talk: Conversation;
  /** The first height above the subscription. */
  #subscribedTo = 0;

  /** The line ends if the handshake or an answer takes longer than `request.timeoutMs`. */
  constructor(request: ConversationRequest, signal: AbortSignal) {
    this.request = request;
    const timeoutMs = Math.max(request.timeoutMs, SILENCE_MS_MAX);
    this.#talk = new Conversation({ ...request, timeoutMs, staysOpen: true });
    void this.#inTime(this.#talk.ready);
    void this.#read(signal);
  }

  get isOpen(): boolean {
    return this.#talk.isOpen;
  }

  readonly end = (): void => this.#talk.end();

  readonly ask: Ask = (what, height, part = 0) =>
    this.query({ kind: 'query-app', what, height: asHeight(height), part });

  async query(query: Query): Promise<Bytes | null> {
    if (!this.isOpen) return null;
    const answer = deferred<Bytes | null>();
    this.questions.push(answer);
    await this.#send(query);
    return await this.#inTime(answer.promise);
  }

  /** Sends nothing if the subscription reaches far enough. */
  subscribe(height: number): void {
    const { ahead, step } = SUBSCRIPTION;
    if (!this.isOpen || height + ahead <= this.#subscribedTo) return;
    const from = Math.max(height, this.#subscribedTo);
    this.#subscribedTo = height + ahead + step;
    for (let each = from; each < this.#subscribedTo; each++) this.pushes.set(each, deferred());
    while (this.pushes.size > PUSHES_MAX) this.pushes.delete(this.pushes.keys().next().value!);
    void this.#send({ kind: 'follow-app', from: asHeight(from), count: this.#subscribedTo - from });
  }

  /** Returns the node's confirmation, unverified. Never resolves if the node sends none. */
  challenge(root: Bytes): Promise<SignedConfirmation> {
    if (this.#challenges.size >= CHALLENGES_MAX) this.#challenges.delete(this.#challenges.keys().next().value!);
    void this.#send({ kind: 'challenge', root: asHash(root) });
    return new Promise((resolve) => this.#challenges.set(toHex(root), resolve));
  }

  async #send(query: Query): Promise<void> {
    await this.#talk.ready;
    this.#talk.send(query);
  }

  /** Takes the node's messages until the line ends. Then every open question and awaited statement gets null. */
  async #read(signal: AbortSignal): Promise<void> {
    signal.addEventListener('abort', this.end);
    for await (const { message, frame } of this.#talk.messages()) this.#take(message, frame);
    signal.removeEventListener('abort', this.end);
    for (const { resolve } of [...this.questions.splice(0), ...this.pushes.values()]) resolve(null);
  }

  #take(message: GatewayMessage, { sender, signature }: Frame): void {
    if (message.kind === 'app-here') this.questions.shift()?.resolve(message.found);
    if (message.kind !== 'app-statement' && message.kind !== 'confirmation') return;
    const signed = { epoch: message.epoch, height: message.height, key: toHex(sender), signature: toHex(signature) };
    if (message.kind === 'confirmation') return this.#challenges.get(toHex(message.root))?.(signed);
    const state = { time: message.time, blockHash: toHex(message.blockHash), hash: toHex(message.hash) };
    const epoch = { epochHash: toHex(message.epochHash), epochStart: toHex(message.epochStart) };
    this.pushes.get(message.height)?.resolve({ ...signed, ...state, ...epoch });
  }

  #inTime<Result>(promise: Promise<Result>): Promise<Result> {
    const timer = setTimeout(this.end, this.request.timeoutMs);
    return promise.finally(() => clearTimeout(timer));
  }
}

export class Peers {
  /** By address: the last line, the epoch and the time of its dial, and the time until the next dial. */
  readonly #lines = new Map<string, { line: Line; epoch: number; at: number; restMs: number }>();
  readonly #config: NodeConfig;
  readonly #epochs: EpochChain;
  readonly #signal: AbortSignal;
  readonly #key: () => SecretKey;

  constructor(config: NodeConfig, epochs: EpochChain, key: () => SecretKey, signal: AbortSignal) {
    this.#config = config;
    this.#epochs = epochs;
    this.#signal = signal;
    this.#key = key;
  }

  /** The addresses of the other members and of the sources. */
  get urls(): string[] {
    return [...new Set(this.#nodes.map(({ url }) => url))];
  }

  get #nodes(): ReplicaAddress[] {
    const { member, peers, sources } = this.#config;
    const others = this.#epochs.last.members.flatMap(({ name, address }) => {
      const url = addressOf(address, givenByConfig(this.#epochs, name, peers.get(name)));
      return name === member || url === undefined ? [] : [{ name, url }];
    });
    return [...others, ...sources];
  }

  /**
   * Returns the state that so many members confirm that no other one can get a quorum. At least one of them is honest.
   */
  async stateAt(height: number): Promise<StateAtHeight | null> {
    const answers = await Promise.all(
      this.urls.map((url) => this.talk(url, STATEMENT_MS_MAX, (ask) => ask('statement', height))),
    );
    const { last } = this.#epochs;
    const { n, quorum, oneHonest } = quorumsOf(last);
    const statements = answers.flatMap((bytes) => decodeAs(statementSchema, bytes) ?? []);
    const isConfirmed = (state: StateAtHeight) => {
      const equal = statements.filter(({ hash }) => hash === state.hash);
      return confirming(native, last, state, equal).length >= Math.max(oneHonest, n - quorum + 1);
    };
    return statements.find((state) => state.height === height && isConfirmed(state)) ?? null;
  }

  /** Dials the nodes that have no line, and ends the lines to former addresses. Call this every second. */
  keepLines(): void {
    const { urls } = this;
    for (const url of urls) this.#line(url, this.#lines.get(url)?.restMs);
    for (const [url, { line }] of this.#lines) {
      if (urls.includes(url)) continue;
      line.end();
      this.#lines.delete(url);
    }
  }

  /** Asks every node a question that needs a recent block, and ignores the answers. */
  askForTime(): void {
    const question = {
      path: Buffer.from(OWN_PATHS.nonce),
      data: new Uint8Array(),
      height: asHeight(0),
      challenge: null,
    };
    for (const url of this.urls) void this.#line(url)?.query({ kind: 'query-proof', ...question });
  }

  /** Subscribes to the statements of all nodes, from this height on. */
  subscribe(height: number): void {
    for (const { line } of this.#lines.values()) line.subscribe(height);
  }

  /**
   * Returns the statement that this node pushes, unverified.
   * Null if the height is not subscribed, or the line ends. May never resolve.
   */
  async pushed(url: string, height: number): Promise<StateStatement | null> {
    return (await this.#lines.get(url)?.line.pushes.get(height)?.promise) ?? null;
  }

  /**
   * Asks for a statement, and returns it unverified. Returns null at once if `openMax` questions to that node are open.
   */
  async asked(url: string, height: number, openMax = Number.POSITIVE_INFINITY): Promise<StateStatement | null> {
    const line = this.#line(url);
    if (line === undefined || line.questions.length >= openMax) return null;
    const found = decodeAs(statementSchema, await line.ask('statement', height));
    // A liar could pass on a statement that another member signed before its repair.
    const { expected } = line.request;
    return found?.height === height && (expected === undefined || found.key === toHex(expected)) ? found : null;
  }

  /** Returns this node's confirmation of a root, unverified. May never resolve. */
  async challenge(url: string, root: Bytes): Promise<SignedConfirmation | null> {
    return (await this.#line(url)?.challenge(root)) ?? null;
  }

  /** Returns the verified statement of the member at this address. */
  async statement(url: string, height: number, document: EpochDocument) {
    const found = await this.asked(url, height);
    const member = document.members.find(({ publicKey }) => toHex(publicKey) === found?.key);
    if (found === null || member === undefined) return null;
    return confirming(native, document, found, [found]).length > 0 ? { ...found, replica: member.id } : null;
  }

  /** Holds a connection of its own while `use` runs. */
  async talk<Result>(url: string, timeoutMs: number, use: (ask: Ask) => Promise<Result>): Promise<Result> {
    const line = this.#dial(url, timeoutMs, false);
    return await use(line?.ask ?? (async () => null)).finally(line?.end);
  }

  /** Returns the line to this address. Dials if that has ended, and the last dial was at least `restMs` ago. */
  #line(url: string, restMs = REDIAL_MS.min): Line | undefined {
    const last = this.#lines.get(url);
    const { epoch } = this.#epochs.last;
    const now = performance.now();
    if (last?.epoch === epoch && (last.line.isOpen || now < last.at + restMs)) return last.line;
    // A new epoch may change the key of either end.
    last?.line.end();
    const line = this.#dial(url, STATEMENT_MS_MAX, last !== undefined);
    const isFailing = last?.epoch === epoch && now < last.at + 2 * REDIAL_MS.max;
    const next = isFailing ? Math.min(2 * last.restMs, REDIAL_MS.max) : REDIAL_MS.min;
    if (line !== undefined) this.#lines.set(url, { line, epoch, at: now, restMs: next });
    return line;
  }

  /** [NET-3] Like the SDK, sends a key hint only when it dials again. */
  #dial(url: string, timeoutMs: number, keyHints: boolean): Line | undefined {
    const node = this.#nodes.find((each) => each.url === url);
    // A member may have been removed since the caller got its address.
    if (node === undefined || this.#signal.aborted) return undefined;
    const epochs = this.#epochs;
    const expected = expectedKey(node, this.#config, epochs.last);
    const signer = clientSigner(this.#key(), epochs.last.chainId);
    const hintSigner = { key: signer.publicKey, nonce: () => randomBytes(32), signStatement: signer.signStatement };
    const keyHint = keyHints && expected !== undefined ? keyHintFor(expected, hintSigner) : undefined;
    const openSocket: OpenSocket = (url, events) => openWebSocket(url, events, keyHint);
    return new Line({ url, expected, timeoutMs, epochs, crypto: native, signer, openSocket }, this.#signal);
  }
}

const KEPT_MAX = 64;
/** Open questions to one member. A silent member must not fill this node's memory. */
const QUESTIONS_MAX = 8;
/** A failed collection is not repeated for this long. */
const REST_MS = 200;
/** A member is asked if its push is missing for this long. That is more than one delay between any two continents. */
const PUSH_MS_MAX = 500;

type Collection = Promise<StateStatement[] | null>;

/**
 * Collects a quorum's statements of one state, for clients that can reach only this node.
 * All askers of a height share the work.
 */
export class Certifier {
  readonly #peers: Pick<Peers, 'urls' | 'pushed' | 'asked'>;
  readonly #pushMsMax: number;
  readonly #kept = new Map<string, Collection>();

  constructor(peers: Pick<Peers, 'urls' | 'pushed' | 'asked'>, pushMsMax = PUSH_MS_MAX) {
    this.#peers = peers;
    this.#pushMsMax = pushMsMax;
  }

  /** Returns null if too few members confirm the state now. */
  certify(state: StateAtHeight, document: EpochDocument, own: () => Promise<StateStatement | null>): Collection {
    const name = `${document.epoch} ${state.height} ${state.hash}`;
    const known = this.#kept.get(name);
    if (known !== undefined) return known;
    const collection = this.#collect(state, document, own());
    this.#kept.set(name, collection);
    if (this.#kept.size > KEPT_MAX) this.#kept.delete(this.#kept.keys().next().value!);
    void collection.then((found) => found ?? setTimeout(() => this.#kept.delete(name), REST_MS).unref());
    return collection;
  }

  /** Returns as soon as a quorum agrees, so slow members delay nothing. Checks no signature after that. */
  #collect(state: StateAtHeight, document: EpochDocument, own: Promise<StateStatement | null>): Collection {
    const { promise, resolve } = deferred<StateStatement[] | null>();
    const { quorum } = quorumsOf(document);
    const found = new Map<string, StateStatement>();
    /** Returns true if the sender need not be asked. */
    const take = (statement: StateStatement | null, isOwn = false): boolean => {
      if (found.size === quorum) return true;
      if (statement?.hash !== state.hash || statement.blockHash !== state.blockHash) return false;
      const { epoch, key } = statement;
      if (epoch !== document.epoch) return false;
      if (found.has(key)) return true;
      if (!isOwn && confirming(native, document, state, [statement]).length === 0) return false;
      found.set(key, statement);
      if (found.size === quorum) resolve([...found.values()]);
      return true;
    };
    const late = deferred<boolean>();
    const timer = setTimeout(() => late.resolve(found.size === quorum), this.#pushMsMax).unref();
    const answers = this.#peers.urls.map(async (url) => {
      const isTaken = await Promise.race([this.#peers.pushed(url, state.height).then(take), late.promise]);
      if (!isTaken) take(await this.#peers.asked(url, state.height, QUESTIONS_MAX));
    });
    void Promise.allSettled([own.then((statement) => take(statement, true)), ...answers]).then(() => resolve(null));
    return promise.finally(() => clearTimeout(timer));
  }
}
