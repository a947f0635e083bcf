// The bytes of a chain file: a 16-byte tag, the chain id, the epoch proofs up to the first block's epoch, and one
// record for each block (docs/reference/wire.md). `synod audit export` and the explorer page both write such files with
// these functions. chain-file.ts reads them.
//
// A block's record is the payload of a `follow-blocks` message with the block and its certificate. So a reader verifies
// a file as a client verifies a stream from a replica, and needs to trust only the genesis document.

import { type Bytes, concat } from '../../crypto/bytes.ts';
import { domainTag, LayoutWriter } from '../../protocol/base/layout.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { encodeFollowBlocks } from '../../protocol/wire/client-payloads.ts';

export const CHAIN_TAG = domainTag('synod-v1:chain');
/** Each record has a prefix: one byte for its type, and three for its length. */
export const RECORD_TYPES = { block: 0, proof: 1 } as const;

const encodeRecord = (sort: keyof typeof RECORD_TYPES, bytes: Bytes): Bytes =>
  concat(new LayoutWriter(4).u32(RECORD_TYPES[sort] * 2 ** 24 + bytes.length).done(), bytes);

export const encodeProofRecord = (proof: Bytes): Bytes => encodeRecord('proof', proof);

export function encodeChainBlockRecord({ headerBytes, bundles, certificate, inclusion }: StreamedBlock): Bytes {
  if (bundles === null) throw new Error('export: a block without its body');
  return encodeRecord('block', encodeFollowBlocks([{ headerBytes, bundles, certificate, inclusion }]));
}
