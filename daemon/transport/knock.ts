// Checks the knock in the first bytes of a connection (client/net/knock.ts).

import { KNOCK_MARK, knockPayload } from '../../client/net/knock.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import type { Credentials } from './authenticate.ts';

/** Key, nonce and signature: 128 bytes in base64url. */
const KNOCK_LETTERS = 171;
/** An honest member dials two lanes, with pauses. Beyond this it waits like a stranger. */
const KNOCKS_PER_SECOND_MAX = 16;
const NONCES_MAX = 4096;

export class Knocks {
  readonly #isKnown: (key: Bytes) => boolean;
  readonly #nonces = new BoundedCache<true>(NONCES_MAX);
  /** By key in hex, in `#second`. */
  readonly #counts = new Map<string, number>();
  #second = 0;

  /** `isKnown` is true for the keys that may knock, besides those of members. */
  constructor(isKnown: (key: Bytes) => boolean = () => false) {
    this.#isKnown = isKnown;
  }

  /** [NET-3] Returns the key whose fresh knock is in these bytes, and its member's name, or null. Checks one signature at most. */
  callerIn(
    first: Buffer,
    { crypto, chainId, key, members }: Pick<Credentials, 'crypto' | 'chainId' | 'key' | 'members'>,
    now: number,
  ): { key: Bytes; member: string | undefined } | null {
    const at = first.indexOf(KNOCK_MARK) + KNOCK_MARK.length;
    if (at < KNOCK_MARK.length) return null;
    const knock = Buffer.from(first.toString('latin1', at, at + KNOCK_LETTERS), 'base64url');
    const [sender, nonce, signature] = [knock.subarray(0, 32), knock.subarray(32, 64), knock.subarray(64)];
    if (signature.length !== 64 || this.#nonces.get(toHex(nonce))) return null;
    const member = members().find(({ publicKey }) => equalBytes(publicKey, sender))?.name;
    if (member === undefined && !this.#isKnown(sender)) return null;
    const second = Math.floor(now / 1_000);
    if (second !== this.#second) this.#counts.clear();
    this.#second = second;
    const count = this.#counts.get(toHex(sender)) ?? 0;
    if (count >= KNOCKS_PER_SECOND_MAX) return null;
    if (!crypto.verify(sender, frameSigningBytes(chainId, 'hello', knockPayload(key, nonce)), signature)) return null;
    this.#nonces.set(toHex(nonce), true);
    this.#counts.set(toHex(sender), count + 1);
    return { key: sender, member };
  }
}
