// One connection to another node, which several callers may use at once. Only remote-nodes.ts dials.
//
// The node answers the questions of one kind in order, and pushes other messages in between. Nothing is verified here.
// If an answer is late, the connection ends, and every open question gets null. No method rejects.

import type { Query } from '../../client/net/authenticator.ts';
import { QueryConnection, type QueryConnectionOptions, type Received } from '../../client/net/conversation.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { FollowBlocks, FollowEnd, GatewayMessage, QueryApp } from '../../protocol/wire/client-messages.ts';
import { type Deferred, deferred } from '../shared/deferred.ts';

/** A node pings its clients every two seconds. A connection that gets no ping for this long is dead. */
const SILENCE_MS_MAX = 10_000;
/** The blocks that a node may send ahead of the reader. */
const CREDIT = 64;

/** A node that can be dialled. */
export interface KnownNode {
  readonly name: string;
  readonly url: string;
  /** [AUTH-10] The key that must answer. Default: any. */
  readonly expected?: Bytes | undefined;
}

/**
 * [EPO-41] Returns the text under which a node is kept in a map. The address alone is not enough, because an operator
 * can give its own member the address of another node.
 */
export const nodeIdOf = ({ url, expected }: Omit<KnownNode, 'name'>): string =>
  expected === undefined ? url : `${url} ${toHex(expected)}`;

/** Returns null if the node has no answer. */
export type AskApp = (what: QueryApp['what'], height: number, part?: number) => Promise<Bytes | null>;

type Kind = GatewayMessage['kind'];

export class NodeConnection {
  readonly request: QueryConnectionOptions;
  /** Gets each message that answers no question, and null at the end. */
  onPush: (received: Received | null) => void = () => {};
  /** The unanswered questions, oldest first, each with the kind of its answer. */
  readonly pendingQueries: { readonly kind: Kind; readonly answer: Deferred<Received | null> }[] = [];
  readonly #connection: QueryConnection;

  /** The connection ends if the handshake or an answer takes longer than `request.timeoutMs`. */
  constructor(request: QueryConnectionOptions) {
    this.request = request;
    const timeoutMs = Math.max(request.timeoutMs, SILENCE_MS_MAX);
    this.#connection = new QueryConnection({ ...request, timeoutMs, staysOpen: true });
    void this.#awaitOrDisconnect(this.#connection.ready);
    void this.#receiveUntilClosed();
  }

  get isOpen(): boolean {
    return this.#connection.isOpen;
  }

  /** Why the connection has ended. */
  get code(): string {
    return this.#connection.code;
  }

  get build(): QueryConnection['build'] {
    return this.#connection.build;
  }

  get key(): QueryConnection['key'] {
    return this.#connection.key;
  }

  get epoch(): QueryConnection['epoch'] {
    return this.#connection.epoch;
  }

  /** Resolves after the handshake, or at the end if that comes first. */
  get ready(): Promise<void> {
    return this.#connection.ready;
  }

  close(code?: string): void {
    this.#connection.end(code);
  }

  /** Returns the answer, which is of this kind. Null if the connection ends first. */
  async query<Wanted extends Kind>(query: Query, kind: Wanted): Promise<Received<Wanted> | null> {
    if (!this.isOpen) return null;

    const answer = deferred<Received | null>();
    const before = this.pendingQueries.findLast((question) => question.kind === kind);
    this.pendingQueries.push({ kind, answer });
    await this.send(query);

    // The time for an answer begins when it is the next one.
    await before?.answer.promise;
    // The cast is safe: #onMessage compares the kinds.
    return (await this.#awaitOrDisconnect(answer.promise)) as Received<Wanted> | null;
  }

  readonly askApp: AskApp = async (what, height, part = 0) =>
    (await this.query({ kind: 'query-app', what, height: asHeight(height), part }, 'app-here'))?.message.found ?? null;

  /** Yields a stream of blocks until the connection ends. Read up to `to` before you begin another stream. */
  async *followBlocks(from: Height, to: Height): AsyncGenerator<FollowBlocks | FollowEnd> {
    const inbox: (FollowBlocks | FollowEnd)[] = [];
    let arrival = deferred<void>();
    this.onPush = (received) => {
      const message = received?.message;
      // An empty frame would restart the timeout at no cost.
      if (message?.kind === 'follow-blocks' && message.blocks.length === 0) return;
      if (message?.kind === 'follow-blocks' || message?.kind === 'follow-end') inbox.push(message);
      // The ends of this stream and of the one before need no credit.
      if (inbox.length > CREDIT + 2) this.close('follow-credit');
      arrival.resolve();
    };

    await this.send({ kind: 'follow', from, to, headersOnly: false, credit: CREDIT }, CREDIT);
    while (this.isOpen || inbox.length > 0) {
      const message = inbox.shift();
      arrival = deferred();
      if (message === undefined) await this.#awaitOrDisconnect(arrival.promise);
      else yield message;
      if (message?.kind === 'follow-blocks') await this.send({ kind: 'credit', blocks: message.blocks.length }, CREDIT);
    }
  }

  /** Sends a query whose answers go to `onPush`. `due` is the number of frames that the node then owes. */
  async send(query: Query, due = this.pendingQueries.length): Promise<void> {
    await this.#connection.ready;
    this.#connection.send(query, due);
  }

  /** Receives messages until the connection ends. Then every open question gets null. */
  async #receiveUntilClosed(): Promise<void> {
    for await (const received of this.#connection.messages()) this.#onMessage(received);

    this.onPush(null);
    for (const { answer } of this.pendingQueries.splice(0)) answer.resolve(null);
  }

  #onMessage({ message, frame }: Received): void {
    const queryIndex = this.pendingQueries.findIndex(({ kind }) => kind === message.kind);
    if (queryIndex >= 0) this.pendingQueries.splice(queryIndex, 1)[0]?.answer.resolve({ message, frame });
    else this.onPush({ message, frame });
  }

  #awaitOrDisconnect<Result>(promise: Promise<Result>): Promise<Result> {
    const timer = setTimeout(() => this.close('silent'), this.request.timeoutMs);
    return promise.finally(() => clearTimeout(timer));
  }
}
