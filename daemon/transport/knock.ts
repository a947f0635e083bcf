// A knock identifies a member in the first bytes of a connection, before TLS and the handshake. So a member never waits behind strangers,
// even from the same address. A knock only gives admission: the handshake still follows.

import { type Bytes, concat, equalBytes, toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import type { Credentials } from './authenticate.ts';

const MARK = 'synod-knock.';
/** Key, nonce and signature: 128 bytes in base64url. */
const KNOCK_LETTERS = 171;
/** An honest member dials two lanes, with pauses. Beyond this it waits like a stranger. */
const KNOCKS_PER_SECOND_MAX = 16;
const NONCES_MAX = 4096;

/** No hello has this payload: a hello is a MessagePack array. */
const payloadOf = (called: Bytes, nonce: Bytes): Bytes => concat(Buffer.from(MARK), called, nonce);

/** [NET-3] Returns the text that goes into the first bytes of a connection to the member with this key. */
export function knockFor(called: Bytes, { key, nonce, signStatement }: Credentials): string {
  const fresh = nonce();
  return MARK + Buffer.concat([key, fresh, signStatement('hello', payloadOf(called, fresh))]).toString('base64url');
}

export class Knocks {
  readonly #nonces = new BoundedCache<true>(NONCES_MAX);
  /** By member's name, in `#second`. */
  readonly #counts = new Map<string, number>();
  #second = 0;

  /** [NET-3] Returns the name of the member whose fresh knock is in these bytes, or null. Checks one signature at most. */
  memberIn(first: Buffer, { crypto, chainId, key, members }: Credentials, now: number): string | null {
    const at = first.indexOf(MARK) + MARK.length;
    if (at < MARK.length) return null;
    const knock = Buffer.from(first.toString('latin1', at, at + KNOCK_LETTERS), 'base64url');
    const [sender, nonce, signature] = [knock.subarray(0, 32), knock.subarray(32, 64), knock.subarray(64)];
    const member = members().find(({ publicKey }) => equalBytes(publicKey, sender));
    if (member === undefined || signature.length !== 64 || this.#nonces.get(toHex(nonce))) return null;
    const second = Math.floor(now / 1_000);
    if (second !== this.#second) this.#counts.clear();
    this.#second = second;
    const count = this.#counts.get(member.name) ?? 0;
    if (count >= KNOCKS_PER_SECOND_MAX) return null;
    if (!crypto.verify(sender, frameSigningBytes(chainId, 'hello', payloadOf(key, nonce)), signature)) return null;
    this.#nonces.set(toHex(nonce), true);
    this.#counts.set(member.name, count + 1);
    return member.name;
  }
}
