// Asks other nodes about their applications, as a client of theirs. No answer is trusted.

import type { z } from 'zod';
import type { ReplicaAddress } from '../../client/connect.ts';
import { confirming, parseAs, type StateAtHeight, statementSchema } from '../../client/ledger/state-statement.ts';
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
  /** By address: an open connection without an unanswered question. */
  readonly #idle = new Map<string, Line>();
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

  /** Returns the verified statement of the member at this address. The connection stays open for a while, for the next question. */
  async statement(url: string, height: number, document: EpochDocument) {
    const idle = this.#idle.get(url);
    this.#idle.delete(url);
    const line = idle ?? (await this.#open(url, STATEMENT_MS_MAX));
    const found = decodeAs(statementSchema, await line.ask('statement', height));
    this.#idle.get(url)?.end();
    if (line.isOpen()) this.#idle.set(url, line);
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
          if (this.#idle.get(url)?.end === end) this.#idle.delete(url);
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
