// A knock names the caller's key in the first bytes of a connection, before TLS and the handshake. So a known key never waits behind
// strangers, even from the same address. A knock only gives admission: the handshake still follows.

import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, concat } from '../../crypto/bytes.ts';

export const KNOCK_MARK = 'synod-knock.';

export interface Knocker {
  readonly key: Bytes;
  readonly nonce: () => Bytes;
  readonly signStatement: (kind: string, payload: Bytes) => Bytes;
}

/** No hello has this payload: a hello is a MessagePack array. */
export const knockPayload = (called: Bytes, nonce: Bytes): Bytes =>
  concat(new TextEncoder().encode(KNOCK_MARK), called, nonce);

/** [NET-3] Returns the text that goes into the first bytes of a connection to the node with this key. */
export function knockFor(called: Bytes, { key, nonce, signStatement }: Knocker): string {
  const fresh = nonce();
  const base64 = toBase64(concat(key, fresh, signStatement('hello', knockPayload(called, fresh))));
  return KNOCK_MARK + base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}
