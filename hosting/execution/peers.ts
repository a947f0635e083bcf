// Gets statements from the applications of other nodes, as a client of theirs. No answer is trusted.
//
// A proved outcome needs the statements of a quorum about one state. A question takes two delays, and a new connection
// eight more. So a node keeps one connection to each other node, and subscribes to statements before
// it needs them.
//
// Example: a user submits at height 100. The node subscribes to the heights 101 to 180, which takes one delay. The
// decision takes longer. Each member executes block 101, signs the state, stores that it has signed, and pushes the
// statement. One delay later the node has a quorum. If no user follows, the pushes end at height 180.
//
// A subscription is not permanent, because each pushed statement costs a signature and a durable write.
// A request for a proof or an outcome subscribes. So does any other submission, unless 64 have come since the last such
// request. A push is only a shortcut. If it is missing, 500 ms late or wrong, the node asks that member.
// A connection holds only the first statement for each height that it has subscribed to.
// A signature is checked only when a proof needs it.

import type { z } from 'zod';
import {
  type SignedConfirmation,
  type StateAtHeight,
  type StateStatement,
  statementSchema,
} from '../../client/app-forms.ts';
import { tryParseJsonAs } from '../../client/json.ts';
import { filterValidStatements } from '../../client/ledger/state-statement.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { NodeConnection } from '../../daemon/remote/node-connection.ts';
import type { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch, type Epoch } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { Pushes } from './pushes.ts';

export const decodeJsonAs = <Value>(schema: z.core.$ZodType<Value>, bytes: Bytes | null): Value | null =>
  bytes && tryParseJsonAs(schema, Buffer.from(bytes).toString());

/** [APP-8] Returns how many members must confirm a snapshot: one is honest, and no other state can get a quorum. */
export function stateConfirmersNeeded(document: EpochDocument): number {
  const { n, quorum, oneHonest } = quorumsOf(document);
  return Math.max(oneHonest, n - quorum + 1);
}

export class AppPeers {
  readonly nodes: RemoteNodes;
  readonly #pushes = new WeakMap<NodeConnection, Pushes>();
  /** For each connection, the last epoch that its node has proved to share with this node. */
  readonly #sharedEpochs = new WeakMap<NodeConnection, Epoch>();

  constructor(nodes: RemoteNodes) {
    this.nodes = nodes;
  }

  /** The `nodeIdOf` of each other member and of each source. */
  get nodeIds(): string[] {
    return this.nodes.ids;
  }

  /**
   * Returns the state at this height, if so many members confirm it that no other state can get a quorum.
   * At least one of those members is honest.
   */
  async fetchConfirmedState(height: number): Promise<StateAtHeight | null> {
    const answers = await this.nodes.withConnectionToEach((line) => line.askApp('statement', height));
    const { last } = this.nodes.epochs;
    const statements = answers.flatMap((bytes) => decodeJsonAs(statementSchema, bytes) ?? []);

    const isConfirmed = (state: StateAtHeight) => {
      const equal = statements.filter(({ hash }) => hash === state.hash);
      return filterValidStatements(native, last, state, equal).length >= stateConfirmersNeeded(last);
    };
    return statements.find((state) => state.height === height && isConfirmed(state)) ?? null;
  }

  /** Subscribes to the statements of all nodes, from this height on. */
  subscribeToStatements(height: number): void {
    for (const connection of this.nodes.connections) this.#pushesOf(connection).subscribeToStatements(height);
  }

  #pushesOf(connection: NodeConnection): Pushes {
    const pushes = this.#pushes.get(connection) ?? new Pushes(connection);
    this.#pushes.set(connection, pushes);
    return pushes;
  }

  /**
   * Returns the statement that the given node pushes, unverified.
   * Null if the height is not subscribed, or the connection ends. May never resolve.
   */
  async awaitPushedStatement(nodeId: string, height: number): Promise<StateStatement | null> {
    const connection = this.nodes.existingConnectionTo(nodeId);
    return connection ? await this.#pushesOf(connection).awaitStatement(height) : null;
  }

  /**
   * Asks for a statement, and returns it unverified. Returns null at once if `openMax` questions to that node are open.
   */
  async requestStatement(
    nodeId: string,
    height: number,
    openMax = Number.POSITIVE_INFINITY,
  ): Promise<StateStatement | null> {
    const line = this.nodes.connectionTo(nodeId);
    if (line === undefined || line.pendingQueries.length >= openMax) return null;

    const statement = decodeJsonAs(statementSchema, await line.askApp('statement', height));
    if (statement?.height !== height) return null;

    // Accept only the node's own statement. A liar could pass on one that another member signed before its patch.
    const { expected } = line.request;
    const isFromThatNode = expected === undefined || statement.key === toHex(expected);
    return isFromThatNode ? statement : null;
  }

  /** Returns the confirmation of a root by the given node, unverified. Null for another history. May never resolve. */
  async challenge(nodeId: string, root: Bytes): Promise<SignedConfirmation | null> {
    const connection = this.nodes.connectionTo(nodeId);
    if (connection === undefined) return null;

    const confirmation = await this.#pushesOf(connection).sendChallenge(root);
    return (await this.#confirmSharedEpoch(connection, asEpoch(confirmation.epoch))) ? confirmation : null;
  }

  /**
   * [REC-42] Returns true if the node proves the same epoch under this number as this node does. A statement names its
   * epoch's hash, but a confirmation names only the number. After a success, the node is not asked about it again.
   */
  async #confirmSharedEpoch(connection: NodeConnection, epoch: Epoch): Promise<boolean> {
    const { epochs } = this.nodes;
    if (epoch === 0 || this.#sharedEpochs.get(connection) === epoch) return true;
    if (epoch > epochs.last.epoch) return false;

    const [proof] = (await connection.query({ kind: 'query-epochs', from: epoch }, 'epochs'))?.message.proofs ?? [];
    const proved = proof && epochs.add(proof);
    const isShared = proved !== undefined && !('refused' in proved) && proved.epoch === epoch;
    if (isShared) this.#sharedEpochs.set(connection, epoch);
    return isShared;
  }

  /** Returns the verified statement of the given member. */
  async fetchVerifiedStatement(nodeId: string, height: number, document: EpochDocument) {
    const statement = await this.requestStatement(nodeId, height);
    const member = document.members.find(({ publicKey }) => toHex(publicKey) === statement?.key);
    if (statement === null || member === undefined) return null;

    const isValid = filterValidStatements(native, document, statement, [statement]).length > 0;
    return isValid ? { ...statement, replica: member.id } : null;
  }
}

const COLLECTIONS_MAX = 64;
/** Open questions to one member. A silent member must not fill this node's memory. */
const QUESTIONS_MAX = 8;
/** A failed collection is not repeated for this long. */
const RETRY_AFTER_MS = 200;
/** A member is asked if its push is missing for this long. That is more than one delay between any two continents. */
const PUSH_MS_MAX = 500;

type Collection = Promise<StateStatement[] | null>;

/**
 * Collects a quorum's statements of one state, for clients that can reach only this node.
 * All askers of a height share the work.
 */
export class Certifier {
  readonly #peers: Pick<AppPeers, 'nodeIds' | 'awaitPushedStatement' | 'requestStatement'>;
  readonly #pushMsMax: number;
  readonly #collections = new Map<string, Collection>();

  constructor(peers: Pick<AppPeers, 'nodeIds' | 'awaitPushedStatement' | 'requestStatement'>, pushMsMax = PUSH_MS_MAX) {
    this.#peers = peers;
    this.#pushMsMax = pushMsMax;
  }

  /** Returns a quorum's statements about the state. Null if too few members confirm the state now. */
  certify(
    state: StateAtHeight,
    document: EpochDocument,
    signOwnStatement: () => Promise<StateStatement | null>,
  ): Collection {
    const cacheKey = `${document.epoch} ${state.height} ${state.hash}`;
    const cached = this.#collections.get(cacheKey);
    if (cached !== undefined) return cached;

    const collection = this.#collectQuorum(state, document, signOwnStatement());
    this.#collections.set(cacheKey, collection);
    if (this.#collections.size > COLLECTIONS_MAX) this.#collections.delete(this.#collections.keys().next().value!);

    // A failure stays cached for a moment, so that retries do not flood the members.
    void collection.then((statements) => {
      if (statements === null) setTimeout(() => this.#collections.delete(cacheKey), RETRY_AFTER_MS).unref();
    });
    return collection;
  }

  /** Returns as soon as a quorum agrees, so slow members delay nothing. Checks no signature after that. */
  #collectQuorum(state: StateAtHeight, document: EpochDocument, own: Promise<StateStatement | null>): Collection {
    const { promise, resolve } = deferred<StateStatement[] | null>();
    const { quorum } = quorumsOf(document);
    const statementsByKey = new Map<string, StateStatement>();

    /** Returns true if the sender need not be asked: its statement counts, or the quorum is already complete. */
    const tryAddStatement = (statement: StateStatement | null, isOwn = false): boolean => {
      if (statementsByKey.size === quorum) return true;

      const isSameState = statement?.hash === state.hash && statement.blockHash === state.blockHash;
      if (!isSameState || statement.epoch !== document.epoch) return false;
      if (statementsByKey.has(statement.key)) return true;

      const isValid = isOwn || filterValidStatements(native, document, state, [statement]).length > 0;
      if (!isValid) return false;

      statementsByKey.set(statement.key, statement);
      if (statementsByKey.size === quorum) resolve([...statementsByKey.values()]);
      return true;
    };

    // Wait for each member's push, and ask the member only if its push is missing, late or wrong.
    const pushTimeout = deferred<boolean>();
    const timer = setTimeout(() => pushTimeout.resolve(statementsByKey.size === quorum), this.#pushMsMax).unref();
    const answers = this.#peers.nodeIds.map(async (nodeId) => {
      const isDone = await Promise.race([
        this.#peers.awaitPushedStatement(nodeId, state.height).then(tryAddStatement),
        pushTimeout.promise,
      ]);
      if (!isDone) tryAddStatement(await this.#peers.requestStatement(nodeId, state.height, QUESTIONS_MAX));
    });

    // The collection has failed if all members have answered, and there is still no quorum.
    const ownAnswer = own.then((statement) => tryAddStatement(statement, true));
    void Promise.allSettled([ownAnswer, ...answers]).then(() => resolve(null));
    return promise.finally(() => clearTimeout(timer));
  }
}
