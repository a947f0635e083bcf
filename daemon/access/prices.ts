// The prices of work for a client or a stranger, in microseconds. budget.ts charges them.
//
// Three operations are timed when the process starts: a signature check, a small hash and a large hash. Every price is
// a multiple of one of them, so the prices follow the speed of the host. The steps themselves are not timed, because a
// stopwatch would bill clients for the load of the host.

import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asHash } from '../../protocol/base/types.ts';
import { bundleSigningBytes } from '../../protocol/chain/bundle.ts';

export interface Prices {
  /** To read a small frame, check its signature and answer it. */
  readonly frame: number;
  /** To admit a key that was never seen. */
  readonly key: number;
  /** For one replica: to check, pool and order a bundle, perhaps in a block of its own, and to keep its new session. */
  readonly session: number;
  /** To look something up in the log. */
  readonly lookup: number;
  /** The socket from its start to its end, and the WebSocket upgrade. */
  readonly upgrade: number;
  /** A new key, two checks and two signatures, and a client's connection slot. */
  readonly handshake: number;
  readonly tls: number;
  /** To decode one transaction and hash it into a tree. */
  readonly transaction: number;
  /** To hash or copy one byte. */
  readonly byte: number;
}

/** The fastest try counts, because load on the host can only add time. */
const TRIES = 24;
const HASHES = 32;

/** Takes about ten milliseconds. */
export function calibrate(): Prices {
  const digest = asHash(new Uint8Array(32));
  const signer = clientSigner(SecretKey.generate(), digest);
  const signed = bundleSigningBytes(digest, digest);
  const signature = signer.signBundle(digest);
  const bytes = new Uint8Array(32 << 10);

  const check = measureMicros(() => native.verify(signer.publicKey, signed, signature));
  const hashes = measureMicros(() => {
    for (let i = 0; i < HASHES; i++) native.sha256(digest);
  });

  return {
    frame: 1.5 * check,
    key: 2 * check,
    session: 32 * check,
    lookup: 2 * check,
    upgrade: 10 * check,
    handshake: 20 * check,
    tls: 20 * check,
    transaction: (2 * hashes) / HASHES,
    byte: measureMicros(() => native.sha256(bytes)) / bytes.length,
  };
}

function measureMicros(work: () => unknown): number {
  let least = Number.POSITIVE_INFINITY;
  for (let i = 0; i < TRIES; i++) {
    const began = performance.now();
    work();
    least = Math.min(least, performance.now() - began);
  }
  return 1_000 * least;
}
