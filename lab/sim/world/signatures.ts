// The signatures of simulated replicas and clients. Real ones are Ed25519, which is slow for so many messages. A
// stand-in is a SHA-256 of the key's secret and the message, and is 50 times cheaper. The real verifier
// (protocol/verify/verify.ts) checks both through the interface in crypto/provider.ts.
//
// A stand-in binds the key to the bytes, and cannot be forged without the secret. The verifier looks the secret up in a
// table of this process, and the secret follows from the key's name. So stand-ins protect nothing outside a simulation,
// whose adversaries use only their own keys.

import { ascii, type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { type SimulationKey, simulationKey } from '../../../keys/simulation-key.ts';

interface Registered {
  readonly real: SimulationKey;
  /** 32 bytes that are hashed before the message. */
  readonly secret: Bytes;
}

const SECRET_BYTES = 32;
const SIGNATURE_BYTES = 64;

/** Limits the names of clients and replicas in one process. More names mean a bug in the simulator. */
const NAMES_MAX = 100_000;
const byName = new Map<string, Registered>();
const secretOf = new Map<string, Bytes>();

function registered(name: string): Registered {
  let found = byName.get(name);
  if (found === undefined) {
    if (byName.size >= NAMES_MAX) throw new Error('more names than a simulation should have');
    const real = simulationKey(name);
    found = { real, secret: native.sha256(ascii(`stand-in ${name}`)) };
    byName.set(name, found);
    secretOf.set(nameOf(real.publicKey), found.secret);
  }
  return found;
}

/** The real key of a name. */
export const keyPair = (name: string): SimulationKey => registered(name).real;

/** Returns a key with the same public key that makes stand-in signatures. */
export function standInKey(name: string): SimulationKey {
  const { real, secret } = registered(name);
  return { publicKey: real.publicKey, sign: (bytes) => standIn(secret, bytes) };
}

/** Accepts stand-in signatures of every registered key, and real signatures. */
export const standInCrypto: Crypto = {
  ...native,
  name: 'stand-in',
  verify: (publicKey, message, signature) => {
    const secret = secretFor(publicKey);
    if (signature.length !== SIGNATURE_BYTES) return false;
    return (
      (secret !== undefined && equalBytes(standIn(secret, message), signature)) ||
      native.verify(publicKey, message, signature)
    );
  },
};

/** Caches by identity, because callers nearly always pass the same array. */
const secretOfArray = new WeakMap<Bytes, Bytes>();

function secretFor(publicKey: Bytes): Bytes | undefined {
  let secret = secretOfArray.get(publicKey);
  if (secret !== undefined) return secret;
  secret = secretOf.get(nameOf(publicKey));
  if (secret !== undefined) secretOfArray.set(publicKey, secret);
  return secret;
}

/** Reused, since the hash keeps no reference to its input. */
let input = new Uint8Array(1024);

function standIn(secret: Bytes, bytes: Bytes): Bytes {
  const length = SECRET_BYTES + bytes.length;
  if (input.length < length) input = new Uint8Array(2 * length);
  input.set(secret);
  input.set(bytes, SECRET_BYTES);
  const digest = native.sha256(input.subarray(0, length));
  const signature = new Uint8Array(SIGNATURE_BYTES);
  signature.set(digest);
  signature.set(digest, 32);
  return signature;
}

const nameOf = (publicKey: Bytes): string => String.fromCharCode(...publicKey);

/** Kinds of messages that contain no proofs to verify. */
export const PLAIN_KINDS: ReadonlySet<string> = new Set([
  'prepare',
  'commit',
  'status',
  'checkpoint',
  'state-chunk',
  'fetch-block',
  'fetch-blocks',
  'fetch-checkpoint',
  'fetch-state',
  'fetch-standing',
  'distances',
  'echo',
  'paxos-prepare',
  'promise',
  'accepted',
  'configure',
  'configured',
  'open-round',
  'fast-accepted',
  'reject',
  'take-over',
  'accept-again',
  'value-missing',
  'request-vote',
  'vote',
  'appended',
  'raft-reject',
  'timeout-now',
  'read-query',
  'read-reply',
]);
