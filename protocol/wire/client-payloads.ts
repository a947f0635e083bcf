// Encodes and decodes the two payloads of the client API that hold bundles or blocks: `submit` and `follow-blocks`.
// layouts.ts has the others.
//
// A stream of blocks can fill a frame, so the encoder computes its size first and writes directly into the frame. The
// decoder leaves the bodies as unchecked views. verify/verify-chain.ts compares them with their headers.

import type { Bytes } from '../../crypto/bytes.ts';
import { encodeMsgpack } from '../base/msgpack.ts';
import { HEADER_BYTES } from '../chain/block.ts';
import { certificate, encodeCertificate } from './certificate.ts';
import type { FollowBlocks, StreamedBlock, Submit } from './client-messages.ts';
import { arrayHeaderSize, encodedBinSize, Writer } from './cursor.ts';
import { encodedBodySize, readBundleItem, writeBody } from './encode-block.ts';
import { type BundleBytes, decodeBundle, type WireContext } from './encode-bundle.ts';
import type { UnwrittenPayload } from './frame.ts';
import { frameLimits, inclusion } from './layouts.ts';
import { BLOCKS_MAX } from './limits.ts';
import { isRefusal, type WireRefusal } from './refusal.ts';
import { decodeFields } from './table.ts';

const encodeInclusion = (proof: StreamedBlock['inclusion']): Bytes => encodeMsgpack(inclusion.write(proof ?? null));

/** The payload of a `follow-blocks`, for a frame (writeFrame). */
export function followBlocksPayload(blocks: readonly StreamedBlock[]): UnwrittenPayload {
  const nil = encodeMsgpack(null);
  const proofs = blocks.map(({ certificate, inclusion: proof }) => [
    certificate === null ? nil : encodeCertificate(certificate),
    proof ? encodeInclusion(proof) : nil,
  ]);

  let size = 1 + arrayHeaderSize(blocks.length);
  for (const [index, { bundles }] of blocks.entries())
    size +=
      1 +
      encodedBinSize(HEADER_BYTES) +
      (bundles === null ? 1 : encodedBodySize(bundles)) +
      totalLength(proofs[index]!);

  return {
    bytes: size,
    write(writer) {
      writer.array(1).array(blocks.length);
      for (const [index, { headerBytes, bundles }] of blocks.entries()) {
        writer.array(4).bin(headerBytes);
        if (bundles === null) writer.raw(nil);
        else writeBody(writer, bundles);
        for (const proof of proofs[index]!) writer.raw(proof);
      }
    },
  };
}

const totalLength = (parts: readonly Bytes[]): number => parts.reduce((sum, { length }) => sum + length, 0);

export function encodeFollowBlocks(blocks: readonly StreamedBlock[]): Bytes {
  const payload = followBlocksPayload(blocks);
  const writer = new Writer(payload.bytes);
  payload.write(writer);
  return writer.done();
}

/**
 * Decodes a `follow-blocks`. Bodies are not copied, because they are most of the frame and the verifier decodes them
 * next.
 */
export function decodeFollowBlocks(payload: Bytes, { parameters }: WireContext): FollowBlocks | WireRefusal {
  return decodeFields('follow-blocks', payload, frameLimits, 1, (f) => ({
    kind: 'follow-blocks',
    blocks: f.tuples('blocks', { max: BLOCKS_MAX }, 4, (item) => ({
      headerBytes: item.copiedBytes('headerBytes', HEADER_BYTES),
      bundles: item.nullable(() => item.tuples('bundles', { max: parameters.blockBundlesMax }, 2, readBundleItem)),
      certificate: item.nullable(() => certificate.read(item, 'certificate')),
      inclusion: inclusion.read(item, 'inclusion', null),
    })),
  }));
}

/** The bundle of a submit: the frame's payload and signature are the bundle's own. */
export function decodeSubmit(bundleBytes: BundleBytes, context: WireContext): Submit | WireRefusal {
  const bundle = decodeBundle(bundleBytes, context);
  return isRefusal(bundle) ? { ...bundle, kind: 'submit' } : { kind: 'submit', bundle };
}
