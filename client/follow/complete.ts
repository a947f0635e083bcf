// Completes a receipt that was made before its epoch ended: it lacks the proof that its block belongs to the history that ended the epoch.

import { equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import { certificateForm, placeForm, type TransactionReceipt } from '../../protocol/verify/verify.ts';
import { LINKS_MAX } from '../../protocol/wire/codec.ts';
import type { Client } from '../client.ts';
import { ClientError } from '../errors.ts';

/** [WIRE-42] The stream verifies each header against the known end of the epoch, so the serving node needs no trust. */
export async function completeReceipt(
  client: Pick<Client, 'epochs' | 'follow'>,
  receipt: TransactionReceipt,
  { sha256 }: Crypto,
): Promise<TransactionReceipt> {
  const headerBytes = fromHex(receipt.header);
  const header = headerBytes === undefined ? undefined : decodeHeader(headerBytes);
  if (headerBytes === undefined || header === undefined || header.height < 1) throw new ClientError('receipt-invalid');
  const { epoch, height } = header;
  const end = client.epochs.endOf(epoch);
  if (end === undefined || height === end.height) return receipt;
  if (height > end.height) throw new ClientError('history-fork', { height });
  const links: string[] = [];
  const last = Math.min(end.height, height + LINKS_MAX);
  for await (const block of client.follow({ from: height, to: last, headersOnly: true })) {
    const { certificate, place } = block;
    if (block.header.height > height) links.push(toHex(block.headerBytes));
    else if (!equalBytes(block.hash, blockHash(sha256, headerBytes))) throw new ClientError('history-fork', { height });
    // The receipt's own certificate stays valid.
    else if (place !== null) return { ...receipt, place: placeForm(place) };
    if (certificate === null || (place === null && block.header.height < end.height)) continue;
    const { place: _, ...rest } = receipt;
    const proven = { ...rest, links, certificate: certificateForm(certificate) };
    return place === null ? proven : { ...proven, place: placeForm(place) };
  }
  throw new ClientError('pruned', { height });
}
