// A key hint names the caller's key in the first bytes of a connection, before TLS and the handshake. So a known key
// never waits behind strangers, even from the same address.
// The hint is the caller's key, a nonce, and a signature that covers the called node's key. It is therefore useless at
// any other node. A hint only gives admission: the handshake still follows, and only the handshake authenticates.
// Members send a hint, and so do Node's SDK when it dials a node again, and a node that wants statements.
// An attacker on the path sees the key in a hint, and can use the hint up. A browser cannot send one.

import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, concat } from '../../crypto/bytes.ts';

export const KEY_HINT_MARK = 'synod-knock.';

export interface HintSigner {
  readonly key: Bytes;
  readonly newNonce: () => Bytes;
  readonly signStatement: (kind: string, payload: Bytes) => Bytes;
}

/** No hello has this payload: a hello is a MessagePack array. */
export const keyHintPayload = (called: Bytes, nonce: Bytes): Bytes =>
  concat(new TextEncoder().encode(KEY_HINT_MARK), called, nonce);

/** [NET-3] Returns the text that goes into the first bytes of a connection to the node with this key. */
export function keyHintFor(called: Bytes, { key, newNonce, signStatement }: HintSigner): string {
  const fresh = newNonce();
  const base64 = toBase64(concat(key, fresh, signStatement('hello', keyHintPayload(called, fresh))));
  return KEY_HINT_MARK + base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}
