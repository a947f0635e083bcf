// The interface through which every layer hashes and verifies signatures. Read this file first in crypto/.
//
// The problem. Replicas, clients and browsers must agree on whether a signature is valid. If two libraries differ on
// one crafted signature, a faulty member can make a certificate that only half of the network accepts. So rule.ts
// states one rule for Ed25519, and every implementation of `Crypto` gives the same answer for every byte string:
//   portable.ts  the reference, in plain JavaScript on the @noble packages. It runs in any engine.
//   native.ts    for Node: node:crypto hashes, and libsodium (sodium.ts) or OpenSSL verifies.
// Both check public keys with admission.ts. Code in protocol/ receives a `Crypto` or a `Sha256` as an argument, and so
// depends on no platform.
//
// Nothing in this folder signs: that is the work of keys/. A function that verifies untrusted bytes returns false or a
// code, and never throws.
//
// The other files:
//   merkle.ts, merkle-node.ts  Merkle trees as in Certificate Transparency (RFC 6962), and the verifiers of proofs
//   tree.ts                    the same tree with all its levels, for many proofs from one block
//   frontier.ts                the same tree with only its right edge, to append to the log
//   sparse-tree.ts             proofs from leaves and a few stored frontiers
//   note.ts                    the signed text format of checkpoints
//   encrypt.ts                 encryption of a secret key under a passphrase
//   signature-pool.ts          verification of many signatures on other threads
//   crc32.ts                   the checksum against faults of disks; portable-crc32.ts needs no zlib
//   bytes.ts, base64.ts, codecs.ts, utf8.ts, cache.ts: helpers
// "Portable" in a file's comment means that it also runs in a browser.

import type { Bytes } from './bytes.ts';

/** SHA-256 (FIPS 180-4): 32 bytes out. Synchronous, and keeps no reference to its input. */
export type Sha256 = (bytes: Bytes) => Bytes;

/**
 * Why a public key may or may not be a member's or a client's key; stable codes.
 * `key-not-canonical`: y >= p, or x = 0 with the sign bit set (RFC 8032 section 5.1.3 refuses both).
 * `key-torsion`: on the curve, but outside the prime-order subgroup.
 */
export type KeyVerdict =
  'ok' | 'key-length' | 'key-not-canonical' | 'key-not-on-curve' | 'key-small-order' | 'key-torsion';

export interface Crypto {
  /** For logs and benches only; no behaviour may depend on it. */
  readonly name: string;
  /** 32 bytes. */
  sha256(bytes: Bytes): Bytes;
  /** 64 bytes. */
  sha512(bytes: Bytes): Bytes;
  /** Checks a key by rule (b), with a bounded cache. An uncached key takes 0.1 ms with libsodium, and 1 ms without. */
  admitKey(publicKey: Bytes): KeyVerdict;
  /**
   * Ed25519 by the one rule of rule.ts, the key's admission included. Never throws, whatever the bytes.
   * @param publicKey 32 bytes, any other length is false
   * @param signature 64 bytes R || S, any other length is false
   */
  verify(publicKey: Bytes, message: Bytes, signature: Bytes): boolean;
}

/** The arguments of `Crypto.verify`. */
export type SignatureCheck = readonly [publicKey: Bytes, message: Bytes, signature: Bytes];

/** A list of checks that other threads may be working on (signature-pool.ts). */
export interface SignatureJob {
  /** Returns the verdict of the check at this position. Never waits: a missing verdict is computed on this thread. */
  isValid(position: number): boolean;
  /** Stops the other threads' work on this job. `isValid` still answers. */
  cancel(): void;
}
