// Bundles that are signed before they are sent, and the search for their outcome. Only verified blocks count: a receipt proves the bytes
// of a transaction, but not its bundle, so a lying replica could show the receipt of an equal transaction.

import { fromHex, toHex } from '../crypto/bytes.ts';
import type { Client } from './client.ts';
import { ClientError } from './errors.ts';
import type { ReplicaConnection } from './replica-connection.ts';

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

export type Outcome = Ordered | { readonly status: 'never' | 'pending' | 'outcome-unknown' };

/** Retransmits the bundle to all replicas until the search ends. */
export async function send(
  client: Client,
  prepared: Prepared,
  links: readonly ReplicaConnection[],
  retryMs: number,
): Promise<Outcome> {
  const frame = fromHex(String(prepared.frame));
  if (frame === undefined) throw new ClientError('option-invalid', { option: 'frame' });
  const transmit = () => {
    for (const link of links) if (link.open) link.sendFrame(frame);
  };
  transmit();
  const timer = setInterval(transmit, retryMs);
  return await search(client, prepared.digest, prepared, prepared.validUntil).finally(() => clearInterval(timer));
}

/** [SES-9] Searches the blocks up to `height`, and waits for those that are not decided yet. */
export async function search(
  client: Client,
  digest: string,
  { signedAt, validUntil }: Validity,
  height: number,
): Promise<Outcome> {
  if (!/^[0-9a-f]{64}$/.test(digest)) throw new ClientError('option-invalid', { option: 'digest' });
  if (!(signedAt < validUntil)) throw new ClientError('option-invalid', { option: 'validUntil' });
  const to = Math.min(height, validUntil);
  let from = signedAt + 1;
  while (from <= to) {
    try {
      for await (const { header, bundles } of client.follow({ from, to })) {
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
        const rest = from > last ? null : await search(client, digest, { signedAt: from - 1, validUntil }, last);
        return rest?.status === 'ordered' ? rest : { status: 'outcome-unknown' };
      }
    }
  }
  if (from > signedAt + 1) return { status: 'outcome-unknown' };
  return { status: to === validUntil ? 'never' : 'pending' };
}
