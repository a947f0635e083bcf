// Asks other nodes about their applications, as a client of theirs. No answer is trusted.

import type { z } from 'zod';
import type { ReplicaAddress } from '../../client/connect.ts';
import {
  confirming,
  parseAs,
  type StateAtHeight,
  type StateStatement,
  statementSchema,
} from '../../client/ledger/state-statement.ts';
import { Conversation } from '../../client/net/conversation.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { QueryApp } from '../../protocol/wire/client-messages.ts';
import { expectedKey, type NodeConfig } from '../config.ts';
import { deferred } from '../deferred.ts';

const STATEMENT_MS_MAX = 3_000;

/** Returns null if the node has no answer. Ask one question at a time. */
export type Ask = (what: QueryApp['what'], height: number, part?: number) => Promise<Bytes | null>;

export const decodeAs = <Value>(schema: z.ZodType<Value>, bytes: Bytes | null): Value | null =>
  bytes && parseAs(schema, Buffer.from(bytes).toString());

interface Line {
  readonly ask: Ask;
  readonly expected?: Bytes | undefined;
  end(): void;
  isOpen(): boolean;
}

export class Peers {
  /** By address: the open connections without an unanswered question, and the number of the others. */
  readonly #lines = new Map<string, { readonly idle: Line[]; busy: number }>();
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

  /** Returns the state that so many members confirm that no other one can get a quorum. At least one of them is honest. */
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

  /**
   * Returns the verified statement of the member at this address. The connection stays open for a while, for the next question.
   * Returns null at once if `linesMax` questions to that member are open.
   */
  async statement(url: string, height: number, document: EpochDocument, linesMax = Number.POSITIVE_INFINITY) {
    const lines = this.#lines.get(url) ?? { idle: [], busy: 0 };
    this.#lines.set(url, lines);
    if (lines.busy >= linesMax) return null;
    let line = lines.idle.pop();
    while (line?.isOpen() === false) line = lines.idle.pop();
    lines.busy += 1;
    line ??= await this.#open(url, STATEMENT_MS_MAX);
    const found = decodeAs(statementSchema, await line.ask('statement', height));
    lines.busy -= 1;
    if (line.isOpen()) lines.idle.push(line);
    // A liar could pass on a statement that another member signed before its repair.
    const key = line.expected === undefined ? found?.key : toHex(line.expected);
    const member = document.members.find(({ publicKey }) => toHex(publicKey) === key);
    if (member === undefined || found?.height !== height || found.key !== key) return null;
    return confirming(native, document, found, [found]).length > 0 ? { ...found, replica: member.id } : null;
  }

  /** Holds a connection while `use` runs. */
  async talk<Result>(url: string, timeoutMs: number, use: (ask: Ask) => Promise<Result>): Promise<Result> {
    const { ask, end } = await this.#open(url, timeoutMs);
    return await use(ask).finally(end);
  }

  /** The connection ends by itself `timeoutMs` after the last question. */
  async #open(url: string, timeoutMs: number): Promise<Line> {
    const node = this.#nodes.find((each) => each.url === url);
    // A member may have been removed since the caller got its address.
    if (node === undefined || this.#signal.aborted)
      return { ask: async () => null, end: () => {}, isOpen: () => false };
    let answer = deferred<Bytes | null>();
    let isOver = false;
    const epochs = this.#epochs;
    const expected = expectedKey(node, this.#config, epochs.last);
    const end = () => talk.end(null);
    const talk = new Conversation(
      {
        url,
        expected,
        timeoutMs,
        epochs,
        crypto: native,
        signer: clientSigner(this.#key(), epochs.last.chainId),
        openSocket: openWebSocket,
      },
      {
        ready: () => answer.resolve(null),
        message: (message) => {
          if (message.kind === 'app-here') answer.resolve(message.found);
        },
        ended: () => {
          isOver = true;
          this.#signal.removeEventListener('abort', end);
          answer.resolve(null);
        },
      },
    );
    this.#signal.addEventListener('abort', end);
    await answer.promise;
    const ask: Ask = async (what, height, part = 0) => {
      if (isOver) return null;
      answer = deferred();
      talk.ask({ kind: 'query-app', what, height: asHeight(height), part });
      return await answer.promise;
    };
    return { ask, end, expected, isOpen: () => !isOver };
  }
}

const KEPT_MAX = 64;
/** Open questions to one member. A silent member must not use up this node's sockets. */
const QUESTIONS_MAX = 8;
/** A failed collection is not repeated for this long. */
const REST_MS = 200;

type Collection = Promise<StateStatement[] | null>;

/** [APP-43] Collects a quorum's statements of one state, for clients that can reach only this node. All askers of a height share the work. */
export class Certifier {
  readonly #peers: Pick<Peers, 'urls' | 'statement'>;
  readonly #kept = new Map<string, Collection>();

  constructor(peers: Pick<Peers, 'urls' | 'statement'>) {
    this.#peers = peers;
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

  /** Returns as soon as a quorum agrees, so slow members delay nothing. */
  #collect(state: StateAtHeight, document: EpochDocument, own: Promise<StateStatement | null>): Collection {
    const { promise, resolve } = deferred<StateStatement[] | null>();
    const found = new Map<string, StateStatement>();
    const take = (statement: StateStatement | null) => {
      if (statement?.hash !== state.hash || statement.blockHash !== state.blockHash) return;
      const { epoch, key, signature } = statement;
      if (epoch === document.epoch) found.set(key, { ...state, epoch, key, signature });
      if (found.size === quorumsOf(document).quorum) resolve([...found.values()]);
    };
    const answers = [
      own,
      ...this.#peers.urls.map((url) => this.#peers.statement(url, state.height, document, QUESTIONS_MAX)),
    ];
    void Promise.allSettled(answers.map((answer) => answer.then(take))).then(() => resolve(null));
    return promise;
  }
}
