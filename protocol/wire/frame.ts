// The frame is the envelope of every message: [version, kind, payload, sender, signature], one for each WebSocket
// message (docs/reference/wire.md, "Frame").
//
// The payload is a byte string, not a nested value. So a receiver can see the kind and the sender before it decodes the
// payload, and can check the signature against the bytes that arrived. The signed bytes include the chain id and the
// kind, so a frame cannot be replayed on another chain or as another kind. Votes, proposals and bundles are signed in
// layouts of their own instead. `decodeFrame` does not verify the signature.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { domainTag, LayoutWriter, pooledBytes } from '../base/layout.ts';
import type { Hash } from '../base/types.ts';
import { FRAME_BYTES_MAX } from '../chain/genesis.ts';
import { asPlainBytes } from './bytes.ts';
import { Cursor, encodedBinSize, encodedUintSize, Writer } from './cursor.ts';
import { type Kind, kindNumbers, kindOfNumber } from './kinds.ts';
import { refuse, type WireRefusal } from './refusal.ts';

export const FRAME_VERSION = 1;

export interface Frame {
  readonly kind: Kind;
  /** The exact bytes that were signed, directly or through their content. */
  readonly payload: Bytes;
  /** Ed25519 public key, 32 bytes. Untrusted until the signature is checked. */
  readonly sender: Bytes;
  /** 64 bytes; what it covers depends on the kind (verify.ts, signingBytes). */
  readonly signature: Bytes;
}

/** The most bytes that a frame adds to its payload: array, version, kind, three bin headers, key and signature. */
export const FRAME_OVERHEAD_BYTES = 1 + 1 + 2 + 5 + encodedBinSize(32) + encodedBinSize(64);
/** The largest payload that fits into any frame. */
export const PAYLOAD_BYTES_MAX = FRAME_BYTES_MAX - FRAME_OVERHEAD_BYTES;

const frameTag = domainTag('synod-v1:frame');

/**
 * Returns the bytes that a frame's sender signs.
 * Pre-prepare, votes, checkpoint and submit have their own layouts instead.
 */
export function frameSigningBytes(chainId: Hash, kind: Kind, payload: Bytes): Bytes {
  return new LayoutWriter(16 + 32 + 1 + payload.length, pooledBytes)
    .bytes(frameTag, 16)
    .bytes(chainId, 32)
    .u8(kindNumbers[kind])
    .bytes(payload, payload.length)
    .done();
}

/** A payload that is not written yet. */
export interface UnwrittenPayload {
  readonly bytes: number;
  /** Writes exactly `bytes` bytes. */
  write(writer: Writer): void;
}

/**
 * Returns the bytes of a frame. Throws if it is invalid or too large. That is a bug, because senders split their
 * answers at PAYLOAD_BYTES_MAX.
 */
export function encodeFrame({ payload, ...rest }: Frame): Bytes {
  return writeFrame({ ...rest, payload: { bytes: payload.length, write: (writer) => writer.raw(payload) } });
}

/** Like `encodeFrame`, for a large unsigned payload. Writes the payload directly into the frame, to avoid a copy. */
export function writeFrame(frame: Omit<Frame, 'payload'> & { readonly payload: UnwrittenPayload }): Bytes {
  const { kind, payload, sender, signature } = frame;
  assert(sender.length === 32 && signature.length === 64, 'a key and a signature');
  assert(payload.bytes <= PAYLOAD_BYTES_MAX, `a ${kind} of ${payload.bytes} bytes does not fit into a frame`);

  const number = kindNumbers[kind];
  const writer = new Writer(
    2 + encodedUintSize(number) + encodedBinSize(payload.bytes) + encodedBinSize(32) + encodedBinSize(64),
  )
    .array(5)
    .uint(FRAME_VERSION)
    .uint(number)
    .binHeader(payload.bytes);
  payload.write(writer);
  return writer.bin(sender).bin(signature).done();
}

/** Returns the kind that a frame claims, without checking the rest. */
export function kindInFrame(bytes: Bytes): Kind | undefined {
  if (bytes.length < 4 || bytes[0] !== ARRAY_OF_FIVE || bytes[1] !== FRAME_VERSION) return undefined;
  return kindOfNumber(bytes[2] === UINT8 ? bytes[3]! : bytes[2]!);
}

/** The MessagePack tags for an array of five and for an integer from 128 to 255. */
const ARRAY_OF_FIVE = 0x95;
const UINT8 = 0xcc;

/** [WIRE-7] Decodes a frame that fills `bytes` exactly. Returns views, and does not check the payload. */
export function decodeFrame(bytes: Bytes): Frame | WireRefusal {
  if (bytes.length > FRAME_BYTES_MAX) return refuse('frame-too-large', null);

  const cursor = new Cursor(asPlainBytes(bytes));
  if (cursor.readArrayLength() !== 5) return refuse('frame-malformed', null);
  const version = cursor.readUint();
  // Check the version first, to distinguish a newer frame from garbage.
  if (version !== FRAME_VERSION) return refuse(version < 0 ? 'frame-malformed' : 'frame-version', null, 'version');

  const number = cursor.readUint();
  const kind = kindOfNumber(number);
  if (kind === undefined) return refuse(number < 0 ? 'frame-malformed' : 'frame-kind-unknown', null, 'kind');

  const payload = cursor.readBytes();
  const sender = cursor.readBytes();
  const signature = cursor.readBytes();
  if (payload === undefined) return refuse('frame-malformed', kind, 'payload');
  if (payload.length > PAYLOAD_BYTES_MAX) return refuse('frame-too-large', kind, 'payload');
  if (sender?.length !== 32) return refuse('frame-malformed', kind, 'sender');
  if (signature?.length !== 64) return refuse('frame-malformed', kind, 'signature');
  if (!cursor.isFullyRead()) return refuse('frame-malformed', kind);
  return { kind, payload, sender, signature };
}
