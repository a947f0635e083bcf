// The one way in which a node asks other nodes, as a client of theirs. This file knows their addresses and keys, and
// owns the connections (line.ts). No node is trusted, so the caller verifies every answer.
//
//   lasting connection    One to each node, for small questions, such as statements and challenges.
//   temporary connection  Lasts for one piece of work.
//   transfer              Long work that any node can serve. The nodes take turns, each on a temporary connection
//                         (transfer.ts).
//
// A transfer does not use the lasting connection. A node answers in order, so a user's proof would wait behind the
// megabytes. Also, closing the connection is the only way to take back the open questions to a slow node.
// Reports use a temporary connection too, so that a member with a hanging application does not look silent.
//
// A member's catch-up does not come through here: it is part of the pure core (protocol/engine/catch-up.ts).

import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { backoffMs } from '../../client/net/backoff.ts';
import { ANSWER_MS_MAX, askAll, Deadline } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { isLate, type Learnt, learnEpochs, learnEpochsInTurn } from '../../client/net/epochs.ts';
import { keyHintFor } from '../../client/net/key-hint.ts';
import { type OpenSocket, openWebSocket } from '../../client/net/socket.ts';
import { fromHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import { type KnownNode, Line } from './line.ts';
import { type Lateness, Transfer, type TransferOptions, type TransferSources } from './transfer.ts';

/**
 * The time between two dials of one address.
 * It doubles while connections end early, but a question waits only for the minimum.
 */
const REDIAL_BACKOFF = { firstMs: 250, maxMs: 8_000 };

export interface NodesParts {
  /** Returns the nodes that can be asked now. Absent if the caller always names the node. */
  readonly list?: () => readonly KnownNode[];
  readonly epochs: EpochChain;
  /** Returns the key with which to read. Default: a temporary key, which is enough for epoch proofs. */
  readonly key?: () => SecretKey;
  /** Ends all connections and transfers. */
  readonly signal?: AbortSignal | undefined;
  /** The time for a handshake, and for each answer. Default: 3 s. */
  readonly answerMs?: number;
  readonly openSocket?: OpenSocket;
}

type Addresses = Pick<NodeConfig, 'member' | 'peers' | 'sources'>;

/** [EPO-25] Returns the other members of the last known epoch, and the former members that the config lists. */
export function addressesOf({ peers, member: own }: Omit<Addresses, 'sources'>, epochs: EpochChain): KnownNode[] {
  const names = new Set(epochs.documents.flatMap(({ members }) => members.map(({ name }) => name)));
  return [...names].flatMap((name) => (name === own ? [] : memberAt(name, peers, epochs)));
}

function memberAt(name: string, peers: Addresses['peers'], epochs: EpochChain): KnownNode[] {
  const member = epochs.last.members.find((each) => each.name === name);
  const url = addressOf(member?.address, givenByConfig(epochs, name, peers.get(name)));
  return url === undefined ? [] : [{ name, url, expected: member?.publicKey }];
}

const sourcesOf = ({ sources }: Addresses): KnownNode[] =>
  sources.map(({ name, url, publicKey }) => ({ name, url, expected: publicKey ? fromHex(publicKey) : undefined }));

interface LastingConnection {
  readonly line: Line;
  /** The epoch and the time of the dial. */
  readonly epoch: number;
  readonly at: number;
  /** How many connections before this one have ended early. */
  readonly failures: number;
}

export class Nodes implements TransferSources {
  readonly epochs: EpochChain;
  readonly signal: AbortSignal | undefined;
  readonly #parts: NodesParts;
  /** By address. */
  readonly #lines = new Map<string, LastingConnection>();
  /** [NET-8] By the name of the work, of which the code has a few. */
  readonly #lateness = new Map<string, Lateness>();
  readonly #epochDeadline: Deadline;

  constructor(parts: NodesParts) {
    this.#parts = parts;
    this.epochs = parts.epochs;
    this.signal = parts.signal;
    this.#epochDeadline = this.#newDeadline();
    // Each connection listens.
    if (parts.signal) setMaxListeners(0, parts.signal);
  }

  /** Returns the other members and the sources of the node with this config. */
  static of(config: Addresses, epochs: EpochChain, key: () => SecretKey, signal?: AbortSignal): Nodes {
    const members = () =>
      epochs.last.members.flatMap(({ name }) => (name === config.member ? [] : memberAt(name, config.peers, epochs)));
    return new Nodes({ list: () => [...members(), ...sourcesOf(config)], epochs, key, signal });
  }

  /** Like `of`, but with the former members that the config lists. They may have old blocks. */
  static withFormer(config: Addresses, epochs: EpochChain, key: () => SecretKey, signal?: AbortSignal): Nodes {
    return new Nodes({ list: () => [...addressesOf(config, epochs), ...sourcesOf(config)], epochs, key, signal });
  }

  /** Each address counts once. */
  get all(): KnownNode[] {
    const all = this.#parts.list?.() ?? [];
    return all.filter((node, index) => all.findIndex(({ url }) => url === node.url) === index);
  }

  /** The lasting connections, of which some may have ended. */
  get lines(): Line[] {
    return [...this.#lines.values()].map(({ line }) => line);
  }

  /**
   * Returns the lasting connection to this address. Dials if that has ended, and the last dial was at least `restMs`
   * ago. Undefined if the address is no longer listed.
   */
  line(url: string, restMs = REDIAL_BACKOFF.firstMs): Line | undefined {
    const last = this.#lines.get(url);
    const { epoch } = this.epochs.last;
    const now = performance.now();
    if (last?.epoch === epoch && (last.line.isOpen || now < last.at + restMs)) return last.line;

    // A new epoch may change the key of either end.
    last?.line.end();
    const node = this.all.find((each) => each.url === url);
    if (node === undefined || this.signal?.aborted) return undefined;

    const line = this.#dial(node, { isRedial: last !== undefined });
    const isFailing = last?.epoch === epoch && now < last.at + 2 * REDIAL_BACKOFF.maxMs;
    this.#lines.set(url, { line, epoch, at: now, failures: isFailing ? last.failures + 1 : 0 });
    return line;
  }

  /** Dials the nodes that have no connection, and closes those to former addresses. Call this every second. */
  keepLines(): void {
    const urls = this.all.map(({ url }) => url);
    for (const url of urls) this.line(url, backoffMs(REDIAL_BACKOFF, this.#lines.get(url)?.failures ?? 0));

    for (const [url, { line }] of this.#lines) {
      if (urls.includes(url)) continue;
      line.end();
      this.#lines.delete(url);
    }
  }

  /** Holds a connection of its own while `use` runs. */
  async visit<Result>(node: KnownNode, use: (line: Line) => Promise<Result>, answerMs?: number): Promise<Result> {
    const line = this.#dial(node, { answerMs });
    return await use(line).finally(() => line.end());
  }

  /** [NET-8] Runs `use` for all nodes at once. If most are late, retries those with more time. */
  async visitAll<Result>(use: (line: Line) => Promise<Result>): Promise<Result[]> {
    const visit = (node: KnownNode, answerMs: number) =>
      this.visit(node, async (line) => ({ result: await use(line), code: line.code }), answerMs);
    const visits = await askAll(this.all, this.#newDeadline(), visit, isLate);
    return visits.map(({ result }) => result);
  }

  /** Begins long work that any node can serve. Keep the result while the work lasts: it remembers each node's speed. */
  transfer(options: TransferOptions): Transfer {
    const transfer = new Transfer(this, options, this.#lateness.get(options.what));
    this.#lateness.set(options.what, transfer.lateness);
    return transfer;
  }

  /** Adds the epochs that this node proves. If the node is late, the next call gets more time. */
  learnEpochs(node: KnownNode): Promise<Learnt> {
    return learnEpochsInTurn(this.#epochRequest(node), this.#epochDeadline);
  }

  /** Asks all nodes for their epochs at once, and then the nodes that those epochs name. Returns a map by address. */
  async learnFromAll(): Promise<Map<string, Learnt>> {
    const answers = new Map<string, Learnt>();
    const ask = async (node: KnownNode, timeoutMs: number) => {
      const answer = await learnEpochs({ ...this.#epochRequest(node), timeoutMs });
      answers.set(node.url, answer);
      return answer;
    };

    for (let left = this.all; left.length > 0; left = this.all.filter(({ url }) => !answers.has(url)))
      await askAll(left, this.#newDeadline(), ask, isLate);
    return answers;
  }

  /** Uses no known key, because a later epoch may have replaced either one. */
  #epochRequest({ url }: KnownNode) {
    const { epochs, signal, openSocket = openWebSocket } = this.#parts;
    return { url, epochs, crypto: native, openSocket, signal };
  }

  #newDeadline(): Deadline {
    return new Deadline(this.#parts.answerMs ?? FIRST_ANSWER_MS, ANSWER_MS_MAX);
  }

  /** [NET-3] Like the SDK, sends a key hint only when it dials again. */
  #dial({ url, expected }: KnownNode, how: { answerMs?: number | undefined; isRedial?: boolean }): Line {
    const { epochs, key, answerMs = FIRST_ANSWER_MS, openSocket: open = openWebSocket } = this.#parts;
    const signer = key && clientSigner(key(), epochs.last.chainId);
    const keyHint =
      how.isRedial && expected && signer
        ? keyHintFor(expected, { ...signer, key: signer.publicKey, nonce: () => randomBytes(32) })
        : undefined;
    const openSocket: OpenSocket = (url, events) => open(url, events, keyHint);

    const timeoutMs = how.answerMs ?? answerMs;
    return new Line({ url, expected, timeoutMs, epochs, crypto: native, signer, openSocket, signal: this.signal });
  }
}
