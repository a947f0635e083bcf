// Submits each transaction exactly once, across crashes of the caller, and among several processes (an outbox pattern).
//
// The problem: after a crash, a caller does not know whether its last transaction was ordered. Signing it again might
// order it twice. So the outbox stores each signed bundle before it sends the bundle, under the caller's id:
//   0:ID, 1:ID, ...   the attempts, each a signed bundle
//   done:ID           the position at which one attempt was ordered
//   done-1:ID, ...    the next position, if a recovery has dropped the last one
//
// Invariants:
//   - An attempt is durable before it is sent, and sending the same bundle again is harmless.
//   - The next attempt is made only after verified blocks have shown that the last one can never be ordered.
//   - Records are written once and never change. If two processes race, both use the first record, and need no lock.
//   - A record names the recoveries that its writer knew. Above the base of any other one, its heights prove nothing.
//
// Example: a process stores attempt 0 of "invoice-7", sends it, and crashes. After the restart it submits "invoice-7"
// again. The outbox finds attempt 0, finds that bundle in block 312, stores `done`, and returns that position.

import { type Bytes, concat, toHex } from '../../crypto/bytes.ts';
import { portable } from '../../crypto/portable.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import type { Client } from '../client.ts';
import { ClientError } from '../errors.ts';
import { takeBytes } from '../take-bytes.ts';
import type { Ordered, Prepared } from './find.ts';

/** A write-once map. Both methods return only values that are durable. */
export interface OutboxStorage {
  get(key: string): Promise<string | undefined>;
  /** Stores the value unless the key has one, atomically among all users. Returns the key's value. */
  putIfAbsent(key: string, value: string): Promise<string>;
}

interface OutboxRecord<Value> {
  /** The hash of the chain id and the transaction. */
  readonly content: string;
  readonly value: Value;
  /** The hashes of the recoveries that the writer knew. Absent if there was none. */
  readonly recoveries?: readonly string[];
}

/**
 * Submits each transaction exactly once, even if the caller crashes and repeats the call.
 *
 * @example
 * ```ts
 * import { type Client, Outbox } from 'synod-client';
 * import { FileStorage } from 'synod-client/outbox-file';
 *
 * declare const client: Client; // from `connect`, with a key
 *
 * const outbox = new Outbox(client, new FileStorage('payments.outbox'));
 * const { height, index } = await outbox.submit('invoice-17', new TextEncoder().encode('pay bob 5'));
 * console.log(height, index); // the same after any crash and repeat
 * ```
 */
export class Outbox {
  readonly #client: Client;
  readonly #storage: OutboxStorage;
  #lastSubmission: Promise<unknown> = Promise.resolve();

  constructor(client: Client, storage: OutboxStorage) {
    this.#client = client;
    this.#storage = storage;
  }

  /**
   * On success, the log holds these bytes exactly once for this id, at the returned position. If a recovery has dropped
   * them, they are ordered again. Calls run one at a time, in order.
   * After any error it is safe to repeat the call with the same id and bytes.
   *
   * @throws {@link ClientError} `option-invalid` for an empty id, or a transaction that is not a Uint8Array.
   * @throws {@link ClientError} `outbox-id-reused` if the id belongs to other bytes or to another chain.
   * @throws {@link ClientError} `outcome-unknown` if blocks that could hold the transaction are pruned.
   * @throws {@link ClientError} with a code of {@link Client.prepare} or {@link Client.send}.
   * @throws any error of the storage, such as `outbox-storage` from `FileStorage`.
   */
  async submit(id: string, transaction: Bytes): Promise<Ordered> {
    const copy = takeBytes(transaction, 'transaction');
    const result = this.#lastSubmission.then(() => this.#submitExactlyOnce(id, copy));
    this.#lastSubmission = result.catch(() => undefined);
    return await result;
  }

  /** [SES-9] An attempt is durable before it is sent. The next one exists only if this one can never be ordered. */
  async #submitExactlyOnce(id: string, transaction: Bytes): Promise<Ordered> {
    if (typeof id !== 'string' || id === '') throw new ClientError('option-invalid', { option: 'id' });

    const client = this.#client;
    const storage = this.#storage;
    const content = toHex(portable.sha256(concat(client.genesis.chainId, transaction)));
    const parseRecord = <Value>(text: string): OutboxRecord<Value> => {
      const record: OutboxRecord<Value> = JSON.parse(text);
      if (record.content !== content) throw new ClientError('outbox-id-reused', { id });
      return record;
    };
    const storeIfAbsent = (key: string, value: Prepared | Ordered) => {
      const recoveries = this.#listRecoveries().map(({ hash }) => hash);
      return storage.putIfAbsent(key, JSON.stringify({ content, value, ...(recoveries.length > 0 && { recoveries }) }));
    };

    let doneKey = `done:${id}`;
    for (let dropped = 1; ; dropped++) {
      const text = await storage.get(doneKey);
      if (text === undefined) break;
      const done = parseRecord<Ordered>(text);
      if (done.value.height <= this.#lastKeptHeight(done)) return done.value;
      doneKey = `done-${dropped}:${id}`;
    }

    for (let attempt = 0; ; attempt++) {
      if ((await storage.get(`${attempt + 1}:${id}`)) !== undefined) continue;

      const key = `${attempt}:${id}`;
      const record = parseRecord<Prepared>(
        (await storage.get(key)) ?? (await storeIfAbsent(key, client.prepare(transaction))),
      );
      // After a recovery, the bundle may be ordered below the height at which it was signed.
      const prepared = { ...record.value, signedAt: Math.min(record.value.signedAt, this.#lastKeptHeight(record)) };
      const outcome = await client.send(prepared);
      if (outcome.status === 'ordered') return parseRecord<Ordered>(await storeIfAbsent(doneKey, outcome)).value;

      const { digest, signedAt, validUntil } = prepared;
      if (outcome.status !== 'never') throw new ClientError('outcome-unknown', { id, digest, signedAt, validUntil });
    }
  }

  /** Returns the recoveries of the client's chain, each with the height of the last block that it has kept. */
  #listRecoveries(): { readonly hash: string; readonly base: number }[] {
    const { epochs } = this.#client;
    return epochs.recoveredEpochs.map((epoch) => {
      const { recovery, height } = epochs.endBlockOf(asEpoch(epoch - 1))!; // a recovery has ended that epoch
      return { hash: toHex(recovery!), base: height };
    });
  }

  /** [SES-9] Returns the height up to which the chain is still the one that the record's writer saw. */
  #lastKeptHeight({ recoveries: known = [] }: OutboxRecord<unknown>): number {
    return Math.min(...this.#listRecoveries().flatMap(({ hash, base }) => (known.includes(hash) ? [] : base)));
  }
}
