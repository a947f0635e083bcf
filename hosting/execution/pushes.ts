// The statements and confirmations that another node pushes on one lasting connection. Nothing is verified here.
// peers.ts explains the subscription.

import type { SignedConfirmation, StateStatement } from '../../client/app-forms.ts';
import type { Received } from '../../client/net/conversation.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { NodeConnection } from '../../daemon/remote/node-connection.ts';
import { type Deferred, deferred } from '../../daemon/shared/deferred.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';

/** A subscription reaches at least `ahead` blocks beyond this node's state, and grows by at least `step`. */
const SUBSCRIPTION = { ahead: 64, step: 16 };
/** The heights for which one connection holds or awaits a statement. */
const PUSHES_MAX = 256;
/** The latest challenges for which one connection takes an answer. */
const CHALLENGES_MAX = 256;

export class Pushes {
  /** By height, in rising order. The statements are not verified. */
  readonly #statements = new Map<number, Deferred<StateStatement | null>>();
  /** By root in hex, oldest first. */
  readonly #challenges = new Map<string, (confirmation: SignedConfirmation) => void>();
  readonly #connection: NodeConnection;
  /** The first height above the subscription. */
  #subscribedTo = 0;

  constructor(connection: NodeConnection) {
    this.#connection = connection;
    connection.onPush = (received) => (received === null ? this.#onEnd() : this.#onMessage(received));
  }

  /** Sends nothing if the subscription reaches far enough. */
  subscribeToStatements(height: number): void {
    const { ahead, step } = SUBSCRIPTION;
    if (!this.#connection.isOpen || height + ahead <= this.#subscribedTo) return;

    const from = Math.max(height, this.#subscribedTo);
    this.#subscribedTo = height + ahead + step;
    for (let each = from; each < this.#subscribedTo; each++) this.#statements.set(each, deferred());
    while (this.#statements.size > PUSHES_MAX) this.#statements.delete(this.#statements.keys().next().value!);

    void this.#connection.send({ kind: 'follow-app', from: asHeight(from), count: this.#subscribedTo - from });
  }

  /** Returns null if the height is not subscribed, or the connection ends. May never resolve. */
  async awaitStatement(height: number): Promise<StateStatement | null> {
    return (await this.#statements.get(height)?.promise) ?? null;
  }

  /** Returns the node's confirmation, unverified. Never resolves if the node sends none. */
  sendChallenge(root: Bytes): Promise<SignedConfirmation> {
    if (this.#challenges.size >= CHALLENGES_MAX) this.#challenges.delete(this.#challenges.keys().next().value!);
    void this.#connection.send({ kind: 'challenge', root: asHash(root) });
    return new Promise((resolve) => this.#challenges.set(toHex(root), resolve));
  }

  #onEnd(): void {
    for (const { resolve } of this.#statements.values()) resolve(null);
  }

  #onMessage({ message, frame: { sender, signature } }: Received): void {
    if (message.kind !== 'app-statement' && message.kind !== 'confirmation') return;
    const signed = { epoch: message.epoch, height: message.height, key: toHex(sender), signature: toHex(signature) };
    if (message.kind === 'confirmation') return this.#challenges.get(toHex(message.root))?.(signed);

    const state = { time: message.time, blockHash: toHex(message.blockHash), hash: toHex(message.hash) };
    const epoch = { epochHash: toHex(message.epochHash), epochStart: toHex(message.epochStart) };
    this.#statements.get(message.height)?.resolve({ ...signed, ...state, ...epoch });
  }
}
