// Runs the handshake over one connection, for the side that dialled and for the side that accepted. The rules are a
// pure state machine in protocol/wire/handshake.ts; this file decodes, signs, sends, and closes on failure.
//
// Everything runs in the connection's callbacks, without a promise. So no frame can arrive between the end of the
// handshake and the next handler. `admit` lets the server postpone the signature checks until the caller's time account
// can pay for them. There is no timer here: the caller enforces the deadline.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Epoch, Hash, Member } from '../../protocol/base/types.ts';
import { decodeFrame, encodeFrame, type Frame } from '../../protocol/wire/frame.ts';
import {
  decodeHandshakePayload,
  encodeHandshakePayload,
  Handshake,
  type HandshakeMessage,
  type RemoteEnd,
} from '../../protocol/wire/handshake.ts';
import { ConnectionKeys } from '../../protocol/wire/rekey.ts';
import { ownBuild } from '../version.ts';
import { type Connection, closeCode } from './connection.ts';
import { stampOf } from './processes.ts';

/** This replica's identity, and the members that it accepts. */
export interface Credentials {
  readonly crypto: Crypto;
  readonly chainId: Hash;
  /** Called for every handshake. */
  readonly epoch: () => Epoch;
  /** Returns the members of the current epoch. Called for every handshake. */
  readonly members: () => readonly Member[];
  /** True if the key belonged to a member in an earlier epoch. Default: false. */
  readonly isRetired?: (key: Bytes) => boolean;
  /** This replica's public key, 32 bytes. */
  readonly key: Bytes;
  /** The guard's function for signing statements that are not votes. Returns 64 bytes. */
  readonly signStatement: (kind: string, payload: Bytes) => Bytes;
  /** Called when the other end has proved its key and its build, even if that build is refused. */
  readonly met?: (peer: RemoteEnd) => void;
  /** 32 bytes that nobody can predict. */
  readonly nonce: () => Bytes;
}

export interface AuthenticateOptions {
  readonly connection: Connection;
  readonly credentials: Credentials;
  readonly side: 'initiator' | 'responder';
  /** The key that must answer; null: any that the rules allow. */
  readonly expected: Bytes | null;
  /**
   * [NET-1] True if the handshake must sign the TLS connection under it. A client's hello can decline that (WIRE-51).
   */
  readonly isBound: boolean;
  /**
   * Gets the key that the first frame claims, before any signature is checked.
   * Calls `goOn` now, later or never. Default: now.
   */
  readonly admit?: (key: Bytes, goOn: () => void) => void;
  /** Called once on success. The callee then owns the connection's handlers. */
  readonly done: (peer: RemoteEnd, session: ConnectionKeys) => void;
  /** Called once on failure, after the connection is closed. */
  readonly refused: (code: string) => void;
}

export function authenticate({
  connection,
  credentials,
  side,
  expected,
  isBound,
  admit = (_, goOn) => goOn(),
  done,
  refused,
}: AuthenticateOptions): void {
  const { crypto, chainId, epoch, members, isRetired, key, nonce } = credentials;
  const own = { crypto, chainId, epoch: epoch(), side, key };
  const binding = isBound ? connection.binding() : null;
  const handshake = new Handshake({
    binding,
    ...own,
    members: members(),
    ...(isRetired === undefined ? {} : { isRetired }),
    role: 'replica',
    build: ownBuild(),
    nonce: nonce(),
    expected,
  });

  const refuse = (code: string): void => {
    connection.onClose = () => {};
    connection.close(closeCode.handshake, code);
    refused(code);
  };

  if (isBound && binding === null) return refuse('tls-required');
  connection.onClose = refused;

  /** Passes each well-formed frame to `handle`. */
  const listen = (handle: (frame: Frame) => void): void => {
    connection.onFrame = (bytes) => {
      const frame = decodeFrame(bytes);
      return 'refused' in frame ? refuse(frame.refused) : handle(frame);
    };
  };

  listen((first) => {
    // The other end must wait for an answer to its hello.
    listen(() => refuse('handshake-order'));
    admit(first.sender, () => {
      if (!connection.open) return;
      listen(receive);
      receive(first);
    });
  });

  const receive = (frame: Frame): void => {
    const step = handshake.receive(frame);
    const reached = 'refused' in step ? step.proved : step;
    for (const message of reached?.send ?? []) connection.send(signedFrame(message, credentials));
    if (reached?.peer) credentials.met?.(reached.peer);
    if ('refused' in step) return refuse(step.refused);

    const hello = frame.kind === 'hello' ? decodeHandshakePayload(frame.kind, frame.payload) : null;
    if (hello !== null && 'nonce' in hello) connection.stamp = stampOf(hello.nonce);
    if (step.peer === null) return;

    connection.authenticated();
    connection.onFrame = () => {};
    connection.onClose = () => {};
    done(step.peer, new ConnectionKeys(own, step.peer));
  };

  for (const message of handshake.start()) connection.send(signedFrame(message, credentials));
}

/**
 * [EPO-23] Returns the frame that must precede any use of the current key.
 * Null if the other end already knows this key.
 */
export function rekeyFrame(session: ConnectionKeys, credentials: Credentials): Bytes | null {
  const message = session.renew({ key: credentials.key, epoch: credentials.epoch() });
  return message === null ? null : signedFrame(message, credentials);
}

function signedFrame(message: HandshakeMessage, { key, signStatement }: Credentials): Bytes {
  const payload = encodeHandshakePayload(message);
  const signature = signStatement(message.kind, payload);
  return encodeFrame({ kind: message.kind, payload, sender: key, signature });
}
