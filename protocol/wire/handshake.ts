// The handshake that opens every connection: both sides prove their keys over fresh nonces. The connection is bound to
// the chain, both epochs, both keys and its direction (docs/reference/wire.md, "Handshake"; attacks A10 and A27 in
// docs/explain/adversary.md). The code is pure; the daemon and the client supply the sockets, and sign.
//
//   initiator                     responder
//   hello  ------------------------->
//          <-------------------------  hello
//   auth   ------------------------->             signs the transcript as direction 1
//          <-------------------------  auth       signs the transcript as direction 2
//
// Each side passes through the states new, hello, auth and done. The two in the middle name the frame that it expects
// next. Any other frame, and any refusal, ends the handshake.
//
// Each message is a signed frame, but a hello proves nothing, because anybody can replay one. The proof is the auth:
//   - Its transcript covers both keys and both hellos with their nonces. So it is valid for one peer and one
//     connection.
//   - Its direction prevents an attacker from sending an auth back to its signer (reflection).
//   - Under TLS it also covers the connection's exporter, between replicas and for a client that asks for that. A man
//     in the middle has two TLS connections with different exporters, so a relayed auth does not match.

import { type Bytes, concat, equalBytes, isBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { domainTag, LayoutWriter } from '../base/layout.ts';
import { decodeMsgpack, encodeMsgpack } from '../base/msgpack.ts';
import { asHash, type Epoch, type Hash, type Member, type ReplicaId } from '../base/types.ts';
import { type Build, commonWireVersion, thisBuild, VERSION_PATTERN } from '../base/versions.ts';
import { Fields, FirstError } from './fields.ts';
import { type Frame, frameSigningBytes } from './frame.ts';
import type { HandshakeKind } from './kinds.ts';
import { isRefusal, refuse, type WireRefusal } from './refusal.ts';

const HELLO_FIELDS = 8;
/** [VER-2] These limits leave room for the fields that later builds append to a hello. */
const LIMITS = { bytesMax: 1024, depthMax: 4, valuesMax: 64 };

export type PeerRole = 'replica' | 'client';

/**
 * [WIRE-51] Says what binds a client's later frames to its handshake: the TLS connection, or the session id in each
 * query's signature.
 */
export type BoundTo = 'session' | 'tls';

export interface Hello {
  readonly kind: 'hello';
  readonly build: Build;
  readonly chainId: Hash;
  /** The sender's epoch. A difference does not close the connection, because the lagging side must catch up. */
  readonly epoch: Epoch;
  /** [WIRE-55] The hash of that epoch. Only in a member's hello, and optional there. */
  readonly epochHash?: Hash | undefined;
  readonly role: PeerRole;
  /** 32 random bytes, never used before. */
  readonly nonce: Bytes;
  /** Only in a client's hello. */
  readonly boundTo?: BoundTo;
  /** [AUTH-12] Only after `boundTo`. The handshake does not check them. */
  readonly passes?: Bytes | undefined;
}

export interface Auth {
  readonly kind: 'auth';
  /** The result of `transcript` for the sender's direction. */
  readonly transcript: Hash;
}

/** Announces after the handshake that this end now uses the frame's sender key (rekey.ts). */
export interface Rekey {
  readonly kind: 'rekey';
  /** The first epoch in which the sender uses the key. */
  readonly epoch: Epoch;
  /** The result of `rekeyTranscript` for the sender's direction. */
  readonly transcript: Hash;
}

/** Announces after the handshake that this end's later frames belong to this epoch (announce.ts). */
export interface NewEpoch {
  readonly kind: 'new-epoch';
  readonly epoch: Epoch;
  readonly hash: Hash;
  /** The connection's id. */
  readonly session: Hash;
}

export type HandshakeMessage = Hello | Auth | Rekey | NewEpoch;

export type HandshakeCode =
  | WireRefusal['refused']
  | 'handshake-order'
  | 'handshake-version'
  | 'handshake-chain'
  | 'handshake-self'
  | 'handshake-not-a-member'
  | 'handshake-key-retired'
  | 'handshake-not-a-replica'
  | 'handshake-unexpected-peer'
  | 'handshake-signature'
  | 'handshake-transcript'
  | 'handshake-key-changed';

const numberOfRole: Record<PeerRole, number> = { replica: 1, client: 2 };
const numberOfBinding: Record<BoundTo, number> = { session: 1, tls: 2 };
export const sessionTag = domainTag('synod-v1:session');

export function encodeHandshakePayload(message: HandshakeMessage): Bytes {
  if (message.kind === 'auth') return encodeMsgpack([message.transcript]);
  if (message.kind === 'rekey') return encodeMsgpack([message.epoch, message.transcript]);
  if (message.kind === 'new-epoch') return encodeMsgpack([message.epoch, message.hash, message.session]);
  const { build, chainId, epoch, epochHash, role, nonce, boundTo, passes } = message;
  return encodeMsgpack([
    build.wireMin,
    chainId,
    epoch,
    numberOfRole[role],
    nonce,
    build.wireMax,
    build.rules,
    build.version,
    ...(epochHash === undefined ? [] : [epochHash]),
    ...(boundTo === undefined ? [] : [numberOfBinding[boundTo], ...(passes ? [passes] : [])]),
  ]);
}

export function decodeHandshakePayload(kind: HandshakeKind, payload: Bytes): HandshakeMessage | WireRefusal {
  const decoded = decodeMsgpack(payload, LIMITS);
  if ('refused' in decoded) return refuse('payload-malformed', kind, '', decoded.refused);
  const problem = new FirstError();
  const message = readers[kind](decoded.value, problem);
  return problem.first === undefined ? message : refuse(problem.first.code, kind, problem.first.field);
}

const readers = { hello: readHello, auth: readAuth, rekey: readRekey, 'new-epoch': readNewEpoch };

function readNewEpoch(value: Parameters<typeof Fields.of>[0], problem: FirstError): NewEpoch {
  const f = Fields.of(value, 3, '', problem);
  return { kind: 'new-epoch', epoch: f.epoch('epoch'), hash: f.hash('hash'), session: f.hash('session') };
}

function readRekey(value: Parameters<typeof Fields.of>[0], problem: FirstError): Rekey {
  const f = Fields.of(value, 2, '', problem);
  return { kind: 'rekey', epoch: f.epoch('epoch'), transcript: f.hash('transcript') };
}

function readAuth(value: Parameters<typeof Fields.of>[0], problem: FirstError): Auth {
  return { kind: 'auth', transcript: Fields.of(value, 1, '', problem).hash('transcript') };
}

function readHello(value: Parameters<typeof Fields.of>[0], problem: FirstError): Hello {
  const f = Fields.of(Array.isArray(value) ? value.slice(0, HELLO_FIELDS) : value, HELLO_FIELDS, '', problem);
  const wireMin = f.uint('wireMin');

  // The ninth field is a client's binding, or a member's epoch hash.
  const [ninth, passes] = Array.isArray(value) ? value.slice(HELLO_FIELDS) : [];
  const boundTo = (['session', 'tls'] as const).find((each) => numberOfBinding[each] === ninth);
  const isEpochHash = isBytes(ninth) && ninth.length === 32;

  return {
    kind: 'hello',
    chainId: f.hash('chainId'),
    epoch: f.epoch('epoch'),
    role: f.uint('role', 2, 1) === 1 ? 'replica' : 'client',
    nonce: f.copiedBytes('nonce', 32),
    build: { wireMin, wireMax: f.uint('wireMax'), rules: f.uint('rules'), version: f.text('version', VERSION_PATTERN) },
    ...(isEpochHash && { epochHash: asHash(new Uint8Array(ninth)) }),
    ...(boundTo && { boundTo }),
    ...(boundTo && isBytes(passes) && { passes: new Uint8Array(passes) }),
  };
}

/** 1 if the initiator sends, 2 if the responder sends. */
export type Direction = 1 | 2;

export interface Transcript {
  readonly chainId: Hash;
  readonly initiatorKey: Bytes;
  readonly responderKey: Bytes;
  /** Payloads of the two hellos, byte for byte. */
  readonly initiatorHello: Bytes;
  readonly responderHello: Bytes;
}

/** [WIRE-13] Returns the hash that an auth of this direction carries. The hash covers 177 bytes. */
export function transcript(sha256: Crypto['sha256'], direction: Direction, t: Transcript): Hash {
  return asHash(
    sha256(
      new LayoutWriter(16 + 32 + 1 + 4 * 32)
        .bytes(sessionTag, 16)
        .bytes(t.chainId, 32)
        .u8(direction)
        .bytes(t.initiatorKey, 32)
        .bytes(t.responderKey, 32)
        .bytes(sha256(t.initiatorHello), 32)
        .bytes(sha256(t.responderHello), 32)
        .done(),
    ),
  );
}

export interface HandshakeOptions extends Pick<Hello, 'epochHash' | 'passes'> {
  readonly crypto: Crypto;
  readonly chainId: Hash;
  readonly epoch: Epoch;
  /**
   * The current members, who may connect as replicas. Null for a client, which names its node in `expected`.
   */
  readonly members: readonly Member[] | null;
  /**
   * True if a key belonged to a member in an earlier epoch. Such a key is refused with its own code. Default: false.
   */
  readonly isRetired?: (key: Bytes) => boolean;
  /** Default: `thisBuild`. */
  readonly build?: Build | undefined;
  /** Whether this side opened the connection. */
  readonly side: 'initiator' | 'responder';
  readonly role: PeerRole;
  /** This side's public key. */
  readonly key: Bytes;
  /** 32 bytes fresh from the system's random source. */
  readonly nonce: Bytes;
  /** [NET-1] The TLS exporter of the connection, 32 bytes. If absent or null, the handshake is not bound to TLS. */
  readonly binding?: Bytes | null;
  /** [WIRE-52] True if this client signs the session into its queries when there is no `binding`. Default: false. */
  readonly bindsQueries?: boolean;
  /** The key that must answer, when dialling a specific replica. Null accepts any key that the rules allow. */
  readonly expected: Bytes | null;
}

/** The other end of the connection. */
export interface RemoteEnd extends Pick<Hello, 'epochHash' | 'passes'> {
  readonly role: PeerRole;
  readonly key: Bytes;
  /** The index in the member list. Null for a client. */
  readonly replica: ReplicaId | null;
  readonly epoch: Epoch;
  readonly build: Build;
  /** The wire format of the connection. Null only in the refusal `handshake-version`. */
  readonly wire: number | null;
  /** Null between replicas, and if the client binds nothing. */
  readonly boundTo: BoundTo | null;
  /** The connection's unique id, equal at both ends: the transcript of the initiator's auth. */
  readonly session: Hash;
}

export type HandshakeStep =
  /** Sign and send these messages in order. If `peer` is set, the connection is then established. */
  | { readonly send: readonly HandshakeMessage[]; readonly peer: RemoteEnd | null }
  /**
   * Close the connection. If only the versions differ, `proved` has the peer, and the messages to send before closing.
   */
  | {
      readonly refused: HandshakeCode;
      readonly proved?: { readonly send: readonly HandshakeMessage[]; readonly peer: RemoteEnd };
    };

/** One side of a handshake. Call `start` once, then `receive` for each frame until it returns a peer or a refusal. */
export class Handshake {
  readonly #options: HandshakeOptions;
  readonly #hello: Hello;
  #state: 'new' | 'hello' | 'auth' | 'done' = 'new';
  #peerHello: { readonly peer: Omit<RemoteEnd, 'session'>; readonly payload: Bytes } | undefined;

  constructor(options: HandshakeOptions) {
    this.#options = options;
    const { chainId, epoch, epochHash, role, nonce, build = thisBuild, binding, bindsQueries, passes } = options;
    const boundTo = role === 'client' && (binding ? 'tls' : bindsQueries && 'session');
    const ofRole: Partial<Hello> | undefined = boundTo ? { boundTo, passes } : epochHash && { epochHash };
    this.#hello = { kind: 'hello', build, chainId, epoch, role, nonce, ...ofRole };
  }

  /** Returns the initiator's hello. A responder sends nothing until it receives a hello. */
  start(): readonly HandshakeMessage[] {
    if (this.#state !== 'new') return [];
    this.#state = 'hello';
    return this.#options.side === 'initiator' ? [this.#hello] : [];
  }

  /** [WIRE-14] Handles the next frame. Refuses a frame that is out of order or arrives after the end. */
  receive(frame: Frame): HandshakeStep {
    const step = this.#handleFrame(frame);
    if ('refused' in step) this.#state = 'done';
    return step;
  }

  #handleFrame(frame: Frame): HandshakeStep {
    const { kind, payload, sender, signature } = frame;
    if (kind !== this.#state || (kind !== 'hello' && kind !== 'auth')) return { refused: 'handshake-order' };
    const message = decodeHandshakePayload(kind, payload);
    if (isRefusal(message)) return { refused: message.refused };
    if (message.kind !== 'hello' && message.kind !== 'auth') return { refused: 'handshake-order' };

    const refused = message.kind === 'hello' ? this.#checkHello(message, sender) : this.#checkAuth(message, sender);
    if (refused !== undefined) return { refused };

    const { crypto, chainId } = this.#options;
    // The signature is checked last, since that is the only expensive part.
    if (!crypto.verify(sender, frameSigningBytes(chainId, kind, payload), signature))
      return { refused: 'handshake-signature' };
    return message.kind === 'hello' ? this.#onHello(message, frame) : this.#onAuth();
  }

  #checkHello({ chainId, role }: Hello, sender: Bytes): HandshakeCode | undefined {
    const { key, members, side, expected, isRetired } = this.#options;
    if (!equalBytes(chainId, this.#options.chainId)) return 'handshake-chain';
    if (equalBytes(sender, key)) return 'handshake-self';
    if (expected !== null && !equalBytes(sender, expected)) return 'handshake-unexpected-peer';

    // Clients dial replicas, and nobody dials a client.
    if (side === 'initiator' && role !== 'replica') return 'handshake-not-a-replica';
    if (role !== 'replica' || members === null || findMemberByKey(members, sender) !== undefined) return undefined;
    return isRetired?.(sender) === true ? 'handshake-key-retired' : 'handshake-not-a-member';
  }

  #checkAuth({ transcript: claimed }: Auth, sender: Bytes): HandshakeCode | undefined {
    if (this.#peerHello === undefined || !equalBytes(sender, this.#peerHello.peer.key)) return 'handshake-key-changed';
    const theirDirection = this.#options.side === 'initiator' ? 2 : 1;
    return equalBytes(claimed, this.#transcriptHash(theirDirection)) ? undefined : 'handshake-transcript';
  }

  #onHello(hello: Hello, { payload, sender }: Frame): HandshakeStep {
    const { role, epoch, epochHash, build, passes } = hello;
    const member = findMemberByKey(this.#options.members ?? [], sender);
    const replica = role === 'replica' && member !== undefined ? member.id : null;
    const wire = commonWireVersion(this.#hello.build, build);
    const client = [this.#hello, hello].find((each) => each.role === 'client');
    // [VER-3] Builds without a common format may bind differently, and must still finish the handshake.
    const boundTo = wire === null ? null : (client?.boundTo ?? null);

    const optional = { ...(epochHash && { epochHash }), ...(passes && { passes }) };

    // Copy the bytes, because they outlive the frame.
    this.#peerHello = {
      peer: { role, key: new Uint8Array(sender), replica, epoch, build, wire, boundTo, ...optional },
      payload: new Uint8Array(payload),
    };
    this.#state = 'auth';
    return { send: [this.#options.side === 'initiator' ? this.#buildAuth() : this.#hello], peer: null };
  }

  #onAuth(): HandshakeStep {
    this.#state = 'done';
    const send = this.#options.side === 'initiator' ? [] : [this.#buildAuth()];
    const proved = { send, peer: { ...this.#peerHello!.peer, session: this.#transcriptHash(1) } }; // after their hello
    // [VER-3] Refuse only now. A hello alone may be a replay, and would not show which build the peer runs today.
    return proved.peer.wire === null ? { refused: 'handshake-version', proved } : proved;
  }

  #buildAuth(): Auth {
    return { kind: 'auth', transcript: this.#transcriptHash(this.#options.side === 'initiator' ? 1 : 2) };
  }

  #transcriptHash(direction: Direction): Hash {
    const { crypto, chainId, key, side, role, binding = null } = this.#options;
    // This runs only after the peer's hello, so both values are known.
    const { key: theirKey, role: theirRole, boundTo } = this.#peerHello!.peer;
    const theirHello = this.#peerHello!.payload;
    const ourHello = encodeHandshakePayload(this.#hello);

    const unbound = transcript(
      crypto.sha256,
      direction,
      side === 'initiator'
        ? { chainId, initiatorKey: key, responderKey: theirKey, initiatorHello: ourHello, responderHello: theirHello }
        : { chainId, initiatorKey: theirKey, responderKey: key, initiatorHello: theirHello, responderHello: ourHello },
    );

    const signsTls = boundTo === 'tls' || (role === 'replica' && theirRole === 'replica');
    return binding === null || !signsTls ? unbound : asHash(crypto.sha256(concat(unbound, binding)));
  }
}

const findMemberByKey = (members: readonly Member[], key: Bytes): Member | undefined =>
  members.find(({ publicKey }) => equalBytes(publicKey, key));
