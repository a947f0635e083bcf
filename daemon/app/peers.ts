// Asks other nodes about their applications, as a client of theirs. No answer is trusted.

import type { z } from 'zod';
import type { ReplicaAddress } from '../../client/connect.ts';
import { confirming, parseAs, type StateAtHeight, statementSchema } from '../../client/ledger/state-statement.ts';
import { Conversation } from '../../client/net/conversation.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { QueryApp } from '../../protocol/wire/client-messages.ts';
import { expectedKey, type NodeConfig } from '../config.ts';
import { deferred } from '../deferred.ts';

const STATEMENT_MS_MAX = 3_000;

/** Returns null if the node has no answer. Ask one question at a time. */
export type Ask = (what: QueryApp['what'], height: number, part?: number) => Promise<Bytes | null>;

export const decodeAs = <Value>(schema: z.ZodType<Value>, bytes: Bytes | null): Value | null =>
  bytes && parseAs(schema, Buffer.from(bytes).toString());

export class Peers {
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

  /** Holds a connection while `use` runs. */
  async talk<Result>(url: string, timeoutMs: number, use: (ask: Ask) => Promise<Result>): Promise<Result> {
    const node = this.#nodes.find((each) => each.url === url);
    // A member may have been removed since the caller got its address.
    if (node === undefined || this.#signal.aborted) return use(async () => null);
    let answer = deferred<Bytes | null>();
    let isOver = false;
    const epochs = this.#epochs;
    const talk = new Conversation(
      {
        url,
        expected: expectedKey(node, this.#config, epochs.last),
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
          answer.resolve(null);
        },
      },
    );
    const end = () => talk.end(null);
    this.#signal.addEventListener('abort', end);
    try {
      await answer.promise;
      return await use(async (what, height, part = 0) => {
        if (isOver) return null;
        answer = deferred();
        talk.ask({ kind: 'query-app', what, height: asHeight(height), part });
        return await answer.promise;
      });
    } finally {
      this.#signal.removeEventListener('abort', end);
      end();
    }
  }
}
