// Bundles that are signed before they are sent, and the search for their order status. This is behind `Client.send` and
// `Client.find`, for callers that store a bundle first, so that they can ask about it after their own crash.
//
// A bundle can only be in the blocks between its signing and its last valid height. The search reads those blocks from
// a verified stream. It answers `never` only if it has seen all of them, and `outcome-unknown` if some were pruned.
// Receipts do not count here: a receipt proves the bytes of a transaction but not its bundle, so a lying replica could
// show the receipt of an equal transaction.

import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import type { BundleAdmission } from '../../protocol/wire/client-messages.ts';
import { ClientError } from '../errors.ts';
import type { ReplicaConnection } from '../net/replica-connection.ts';
import type { RefusalQuorum } from './refusal-tracker.ts';
import { isGrantRefusal } from './session-rules.ts';

/** Only blocks above `signedAt`, up to `validUntil`, can hold the bundle. */
export interface Validity {
  readonly signedAt: number;
  readonly validUntil: number;
}

/** A signed bundle of one transaction, in its own session. Bytes are in hex, so the value can be stored as JSON. */
export interface Prepared extends Validity {
  readonly digest: string;
  readonly frame: string;
}

export interface Ordered {
  readonly status: 'ordered';
  readonly height: number;
  /** The index in the block of the bundle's first transaction. */
  readonly index: number;
}

export type OrderStatus = Ordered | { readonly status: 'never' | 'pending' | 'outcome-unknown' };

/** The part of a `Client` that sending and searching need. */
interface ChainAccess {
  readonly nodes: readonly ReplicaConnection[];
  head(): { readonly height: number };
  follow(range: { from: number; to: number }): AsyncIterable<SearchedBlock> & { fail(error: ClientError): void };
}

/** The fields of a verified block that a search reads. */
interface SearchedBlock {
  readonly header: { readonly height: number };
  readonly bundles: readonly { readonly digest: Bytes; readonly transactions: readonly Bytes[] }[] | null;
}

/** Sends prepared bundles, and counts the replicas that refuse them. */
export class PreparedBundleSender {
  readonly listeners = new Set<PreparedBundleSender['onAdmission']>();

  onAdmission(connection: ReplicaConnection, admission: BundleAdmission): void {
    for (const listener of this.listeners) listener(connection, admission);
  }

  /** Retransmits the bundle to all nodes until the search ends, or f+1 of them refuse the bundle. */
  async send(
    client: ChainAccess,
    prepared: Prepared,
    refusalQuorum: () => RefusalQuorum,
    retryMs: number,
  ): Promise<OrderStatus> {
    const { digest, validUntil } = prepared;
    checkDigestAndValidity(digest, prepared);
    const frame = fromHex(String(prepared.frame));
    if (frame === undefined) throw new ClientError('option-invalid', { option: 'frame' });

    const answers = new Map<ReplicaConnection, BundleAdmission>();
    const refusal = new AbortController();
    let refusedAt = 0;
    const listener: PreparedBundleSender['onAdmission'] = (connection, admission) => {
      const { code } = admission;
      if (isGrantRefusal(code) && admission.height < prepared.signedAt) return;
      const isFinalRefusal = code === 'app-refused' || code === 'bundle-invalid' || isGrantRefusal(code);
      if (!isFinalRefusal || toHex(admission.digest) !== digest) return;

      answers.set(connection, admission);
      const { nodes, needed, areMembers } = refusalQuorum();
      const equal = nodes.flatMap((each) => answers.get(each) ?? []).filter((each) => each.code === code);
      if (equal.length < needed) return;

      // Among f+1 members, an honest one has reached the lowest of these heights. A source's height may be false.
      if (areMembers) refusedAt = Math.min(...equal.map(({ height }) => height));
      refusal.abort(new ClientError(code, { digest, validUntil }));
    };

    const sendToAllNodes = () => {
      for (const connection of client.nodes) if (connection.open) connection.sendFrame(frame);
    };
    this.listeners.add(listener);
    const timer = setInterval(sendToAllNodes, retryMs);
    try {
      sendToAllNodes();
      return await searchLogForBundle(client, digest, prepared, validUntil, refusal.signal);
    } catch (error) {
      if (error !== refusal.signal.reason) throw error;
    } finally {
      clearInterval(timer);
      this.listeners.delete(listener);
    }

    // Replicas also refuse a bundle that is already in the log. A refusal is never the outcome `never`:
    // a faulty primary may ignore it.
    const outcome = await searchLogForBundle(client, digest, prepared, Math.max(refusedAt, client.head().height));
    if (outcome.status === 'pending') throw refusal.signal.reason;
    return outcome;
  }
}

/** A database may return heights as text. Arithmetic on those would skip blocks, and end in a false `never`. */
function checkDigestAndValidity(digest: string, { signedAt, validUntil }: Validity): void {
  if (!/^[0-9a-f]{64}$/.test(digest)) throw new ClientError('option-invalid', { option: 'digest' });
  if (!Number.isSafeInteger(signedAt) || signedAt < 0) throw new ClientError('option-invalid', { option: 'signedAt' });
  if (typeof validUntil !== 'number' || !(signedAt < validUntil))
    throw new ClientError('option-invalid', { option: 'validUntil' });
}

/** [SES-9] Searches the blocks up to `height`, and waits for those that are not decided yet. */
export async function searchLogForBundle(
  client: ChainAccess,
  digest: string,
  { signedAt, validUntil }: Validity,
  height: number,
  signal?: AbortSignal,
): Promise<OrderStatus> {
  checkDigestAndValidity(digest, { signedAt, validUntil });

  const to = Math.min(height, validUntil);
  let from = signedAt + 1;
  while (from <= to) {
    signal?.throwIfAborted();
    const stream = client.follow({ from, to });
    signal?.addEventListener('abort', () => stream.fail(signal.reason));

    try {
      for await (const { header, bundles } of stream) {
        let index = 0;
        for (const bundle of bundles ?? []) {
          if (toHex(bundle.digest) === digest) return { status: 'ordered', height: header.height, index };
          index += bundle.transactions.length;
        }
      }
      break;
    } catch (error) {
      if (!(error instanceof ClientError) || error.code !== 'pruned') throw error;
      const { lowest } = error.details;
      from = Math.max(from + 1, Number(lowest));

      // The bundle may be in a pruned block, so waiting for new blocks might never end.
      const last = Math.min(to, client.head().height);
      if (last < to) {
        const rest =
          from > last ? null : await searchLogForBundle(client, digest, { signedAt: from - 1, validUntil }, last);
        return rest?.status === 'ordered' ? rest : { status: 'outcome-unknown' };
      }
    }
  }

  if (from > signedAt + 1) return { status: 'outcome-unknown' };
  return { status: to === validUntil ? 'never' : 'pending' };
}
