// The one way in which a node asks other nodes, as a client of theirs. This file knows their addresses and keys, and
// owns the connections (node-connection.ts). No node is trusted, so the caller verifies every answer.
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
import { AdaptiveDeadline, ANSWER_MS_MAX, queryAllWithRetry } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type EpochSyncResult, isLate, learnEpochs, learnEpochsWithDeadline } from '../../client/net/epochs.ts';
import { keyHintFor } from '../../client/net/key-hint.ts';
import { type OpenSocket, openWebSocket } from '../../client/net/socket.ts';
import { fromHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { chooseDialAddress, configuredAddress } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import { type KnownNode, NodeConnection, nodeIdOf } from './node-connection.ts';
import { type TimeoutHistory, Transfer, type TransferOptions, type TransferSources } from './transfer.ts';

/**
 * The time between two dials of one address.
 * It doubles while connections end early, but a question waits only for the minimum.
 */
const REDIAL_BACKOFF = { firstMs: 250, maxMs: 8_000 };

export interface RemoteNodesParts {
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
export function listOtherMembers({ peers, member: own }: Omit<Addresses, 'sources'>, epochs: EpochChain): KnownNode[] {
  const names = new Set(epochs.documents.flatMap(({ members }) => members.map(({ name }) => name)));
  return [...names].flatMap((name) => (name === own ? [] : resolveMemberAddress(name, peers, epochs)));
}

function resolveMemberAddress(name: string, peers: Addresses['peers'], epochs: EpochChain): KnownNode[] {
  const member = epochs.last.members.find((each) => each.name === name);
  const url = chooseDialAddress(member?.address, configuredAddress(epochs, name, peers.get(name)));
  return url === undefined ? [] : [{ name, url, expected: member?.publicKey }];
}

const configuredSources = ({ sources }: Addresses): KnownNode[] =>
  sources.map(({ name, url, publicKey }) => ({ name, url, expected: publicKey ? fromHex(publicKey) : undefined }));

interface LastingConnection {
  readonly connection: NodeConnection;
  /** The epoch and the time of the dial. */
  readonly epoch: number;
  readonly at: number;
  /** How many connections before this one have ended early. */
  readonly failures: number;
}

export class RemoteNodes implements TransferSources {
  readonly epochs: EpochChain;
  readonly signal: AbortSignal | undefined;
  readonly #parts: RemoteNodesParts;
  /** By `nodeIdOf`. */
  readonly #connections = new Map<string, LastingConnection>();
  /** [NET-8] By the name of the work, of which the code has a few. */
  readonly #lateness = new Map<string, TimeoutHistory>();
  readonly #epochDeadline: AdaptiveDeadline;
  /** The addresses that accepted no connection when all were last asked for their epochs. */
  #unreachable: ReadonlySet<string> = new Set();

  constructor(parts: RemoteNodesParts) {
    this.#parts = parts;
    this.epochs = parts.epochs;
    this.signal = parts.signal;
    this.#epochDeadline = this.#newDeadline();
    // Each connection listens.
    if (parts.signal) setMaxListeners(0, parts.signal);
  }

  /** Returns the other members and the sources of the node with this config. */
  static fromConfig(config: Addresses, epochs: EpochChain, key: () => SecretKey, signal?: AbortSignal): RemoteNodes {
    const members = () =>
      epochs.last.members.flatMap(({ name }) =>
        name === config.member ? [] : resolveMemberAddress(name, config.peers, epochs),
      );
    return new RemoteNodes({ list: () => [...members(), ...configuredSources(config)], epochs, key, signal });
  }

  /** Like `fromConfig`, but with the former members that the config lists. They may have old blocks. */
  static withFormerMembers(
    config: Addresses,
    epochs: EpochChain,
    key: () => SecretKey,
    signal?: AbortSignal,
  ): RemoteNodes {
    return new RemoteNodes({
      list: () => [...listOtherMembers(config, epochs), ...configuredSources(config)],
      epochs,
      key,
      signal,
    });
  }

  /** [EPO-41] An address counts once for each key that is expected there. */
  get all(): KnownNode[] {
    return [...this.#nodesById().values()];
  }

  /** The `nodeIdOf` of each node in `all`. */
  get ids(): string[] {
    return [...this.#nodesById().keys()];
  }

  #nodesById(): Map<string, KnownNode> {
    const nodes = new Map<string, KnownNode>();
    for (const node of this.#parts.list?.() ?? []) {
      const id = nodeIdOf(node);
      if (!nodes.has(id)) nodes.set(id, node);
    }
    return nodes;
  }

  /** Returns the lasting connection to the given node, which may have ended. Never dials. */
  existingConnectionTo(id: string): NodeConnection | undefined {
    return this.#connections.get(id)?.connection;
  }

  /** The lasting connections, of which some may have ended. */
  get connections(): NodeConnection[] {
    return [...this.#connections.values()].map(({ connection }) => connection);
  }

  /**
   * Returns the lasting connection to the given node. Dials if that has ended, and the last dial was at least
   * `redialDelayMs` ago. Undefined if the node is no longer listed.
   */
  connectionTo(id: string, redialDelayMs = REDIAL_BACKOFF.firstMs): NodeConnection | undefined {
    const last = this.#connections.get(id);
    const { epoch } = this.epochs.last;
    const now = performance.now();
    if (last?.epoch === epoch && (last.connection.isOpen || now < last.at + redialDelayMs)) return last.connection;

    // A new epoch may change the key of either end.
    last?.connection.close();
    const node = this.#nodesById().get(id);
    if (node === undefined || this.signal?.aborted) return undefined;

    const line = this.#dial(node, { isRedial: last !== undefined });
    const isFailing = last?.epoch === epoch && now < last.at + 2 * REDIAL_BACKOFF.maxMs;
    this.#connections.set(id, { connection: line, epoch, at: now, failures: isFailing ? last.failures + 1 : 0 });
    return line;
  }

  /** Dials the nodes that have no connection, and closes those to former nodes. Call this every second. */
  maintainConnections(): void {
    const { ids } = this;
    for (const id of ids) this.connectionTo(id, backoffMs(REDIAL_BACKOFF, this.#connections.get(id)?.failures ?? 0));

    for (const [id, { connection }] of this.#connections) {
      if (ids.includes(id)) continue;
      connection.close();
      this.#connections.delete(id);
    }
  }

  /** Holds a connection of its own while `use` runs. */
  async withConnection<Result>(
    node: KnownNode,
    use: (line: NodeConnection) => Promise<Result>,
    answerMs?: number,
  ): Promise<Result> {
    const line = this.#dial(node, { answerMs });
    return await use(line).finally(() => line.close());
  }

  /** [NET-8] Runs `use` for all nodes at once. If most are late, retries those with more time. */
  async withConnectionToEach<Result>(use: (line: NodeConnection) => Promise<Result>): Promise<Result[]> {
    const visit = (node: KnownNode, answerMs: number) =>
      this.withConnection(node, async (line) => ({ result: await use(line), code: line.code }), answerMs);
    const visits = await queryAllWithRetry(this.all, this.#newDeadline(), visit, isLate);
    return visits.map(({ result }) => result);
  }

  /** Begins long work that any node can serve. Keep the result while the work lasts: it remembers each node's speed. */
  createTransfer(options: TransferOptions): Transfer {
    const transfer = new Transfer(this, options, this.#lateness.get(options.what));
    this.#lateness.set(options.what, transfer.timeoutHistory);

    // [EPO-43] Each node behind a firewall would cost a timeout, before the first useful turn.
    for (const node of this.all)
      if (this.#unreachable.has(node.url)) transfer.timeoutHistory.lateNodes.add(nodeIdOf(node));
    return transfer;
  }

  /** Adds the epochs that this node proves. If the node is late, the next call gets more time. */
  fetchEpochsFrom(node: KnownNode): Promise<EpochSyncResult> {
    return learnEpochsWithDeadline(this.#epochRequest(node), this.#epochDeadline);
  }

  /**
   * Asks all nodes for their epochs at once, and then the nodes that those epochs name. Returns a map by address.
   * [EPO-43] If one of `sources` answers, the link works. A node that has not accepted the connection by then is
   * probably behind a firewall, and gets no retry.
   */
  async fetchEpochsFromAll(sources: readonly { readonly url: string }[] = []): Promise<Map<string, EpochSyncResult>> {
    const answers = new Map<string, EpochSyncResult>();
    const unreachable = new Set<string>();
    const fetchEpochs = async (node: KnownNode, timeoutMs: number) => {
      const request = this.#epochRequest(node);
      const openSocket: OpenSocket = (url, events) =>
        request.openSocket(url, {
          ...events,
          open(binding) {
            unreachable.delete(url);
            events.open(binding);
          },
        });

      unreachable.add(node.url);
      const answer = await learnEpochs({ ...request, openSocket, timeoutMs });
      answers.set(node.url, answer);
      return { ...answer, url: node.url };
    };

    const deservesRetry = (answer: EpochSyncResult & { readonly url: string }) => {
      const hasSourceAnswered = sources.some(({ url }) => answers.get(url)?.code === null);
      return isLate(answer) && !(hasSourceAnswered && unreachable.has(answer.url));
    };

    // The request uses no key, so nodes that share an address need only one.
    const listUnasked = () => {
      const byAddress = new Map(this.all.map((node) => [node.url, node]));
      return [...byAddress.values()].filter(({ url }) => !answers.has(url));
    };

    for (let unasked = listUnasked(); unasked.length > 0; unasked = listUnasked())
      await queryAllWithRetry(unasked, this.#newDeadline(), fetchEpochs, deservesRetry);
    this.#unreachable = unreachable;
    return answers;
  }

  /** Uses no known key, because a later epoch may have replaced either one. */
  #epochRequest({ url }: KnownNode) {
    const { epochs, signal, openSocket = openWebSocket } = this.#parts;
    return { url, epochs, crypto: native, openSocket, signal };
  }

  #newDeadline(): AdaptiveDeadline {
    return new AdaptiveDeadline(this.#parts.answerMs ?? FIRST_ANSWER_MS, ANSWER_MS_MAX);
  }

  /** [NET-3] Like the SDK, sends a key hint only when it dials again. */
  #dial({ url, expected }: KnownNode, how: { answerMs?: number | undefined; isRedial?: boolean }): NodeConnection {
    const { epochs, key, answerMs = FIRST_ANSWER_MS, openSocket: open = openWebSocket } = this.#parts;
    const signer = key && clientSigner(key(), epochs.last.chainId);
    const keyHint =
      how.isRedial && expected && signer
        ? keyHintFor(expected, { ...signer, key: signer.publicKey, newNonce: () => randomBytes(32) })
        : undefined;
    const openSocket: OpenSocket = (url, events) => open(url, events, keyHint);

    const timeoutMs = how.answerMs ?? answerMs;
    return new NodeConnection({
      url,
      expected,
      timeoutMs,
      epochs,
      crypto: native,
      signer,
      openSocket,
      signal: this.signal,
    });
  }
}
