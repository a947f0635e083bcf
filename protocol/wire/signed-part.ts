// Says which bytes a frame's signature covers. For most kinds that is the payload itself.
//
// Ed25519 hashes its input twice, and SHA-512 has no hardware support. For half a megabyte of bundles, that would
// dominate the cost of signing. Bundles and blocks are hashed once anyway, so their hashes are signed instead. The
// receiver computes those hashes from the bytes that arrived, so the signature still covers all of the content.
//
// A client's query may also be signed with the connection's id and a counter, so that nobody can replay it.

import type { Bytes } from '../../crypto/bytes.ts';
import { LayoutWriter, pooledBytes } from '../base/layout.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { encodedBodySize } from './encode-block.ts';
import type { RemoteEnd } from './handshake.ts';
import type { Message } from './payload.ts';

/**
 * [WIRE-18] Returns the payload itself.
 * If it holds bundles, returns a layout of its content, with hashes in place of bundles and blocks.
 */
export function signedPart(message: Message, payload: Bytes): Bytes {
  switch (message.kind) {
    case 'batch': {
      // The head is a whole MessagePack value, so its end is certain.
      return appendBundleDigests(
        payload.subarray(0, payload.length - encodedBodySize(message.bundles)),
        message.bundles,
      );
    }
    case 'accept':
    case 'fast-accept':
      return new LayoutWriter(8 + 32).u64(message.ballot).bytes(message.value.hash, 32).done();
    case 'append-entries': {
      const { epoch, term, prev, prevTerm, decided, entry } = message;
      if (entry === null) return payload;
      const layout = new LayoutWriter(6 * 8 + 32, pooledBytes);
      for (const count of [epoch, term, prev, prevTerm, decided, entry.term]) layout.u64(count);
      return layout.bytes(entry.value.hash, 32).done();
    }
    default:
      return payload;
  }
}

function appendBundleDigests(head: Bytes, bundles: readonly SignedBundle[]): Bytes {
  const layout = new LayoutWriter(head.length + bundles.length * 96, pooledBytes).bytes(head, head.length);
  for (const { digest, signature } of bundles) layout.bytes(digest, 32).bytes(signature, 64);
  return layout.done();
}

/** Returns the bytes that the signature of a client's next query covers. Call it once for each query, in order. */
export type SignedPart = (payload: Bytes) => Bytes;

/**
 * [WIRE-52] Begins the queries of a connection.
 * If they are bound to the session, each signature is valid once, and only there.
 */
export function createQueryBinder({ boundTo, session }: RemoteEnd): SignedPart {
  if (boundTo !== 'session') return (payload) => payload;
  let count = 0;
  return (payload) =>
    new LayoutWriter(32 + 8 + payload.length).bytes(session, 32).u64(count++).bytes(payload, payload.length).done();
}
