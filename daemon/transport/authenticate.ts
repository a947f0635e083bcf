// Runs the handshake over one connection, for the side that dialled and for the side that accepted. The rules are a
// pure state machine in protocol/wire/handshake.ts; this file decodes, signs, sends, and closes on failure.
//
// Everything runs in the connection's callbacks, without a promise. So no frame can arrive between the end of the
// handshake and the next handler. `whenAdmitted` lets the server postpone the signature checks until the caller's time
// account can pay for them. There is no timer here: the caller enforces the deadline.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Epoch, Hash, Member } from '../../protocol/base/types.ts';
import { ConnectionEpochs } from '../../protocol/wire/announce.ts';
import { decodeFrame, encodeFrame, type Frame } from '../../protocol/wire/frame.ts';
import {
  decodeHandshakePayload,
  encodeHandshakePayload,
  Handshake,
  type HandshakeMessage,
  type RemoteEnd,
} from '../../protocol/wire/handshake.ts';
import { ConnectionKeys } from '../../protocol/wire/rekey.ts';
import { ownBuild } from '../process/version.ts';
import { type Connection, closeCode } from './connection.ts';
import { processStampOf } from './processes.ts';

/** This replica's identity, and the members that it accepts. */
export interface Credentials {
  readonly crypto: Crypto;
  readonly chainId: Hash;
  /** Called for every handshake. */
  readonly epoch: () => Epoch;
  /**
   * [REC-42] Returns the hash of the current epoch, or of an earlier one if its proof is known.
   * It is never called for a later epoch. Absent in a node that has no peers.
   */
  readonly epochHashOf?: (epoch: Epoch) => Hash | undefined;
  /** Returns the members of the current epoch. Called for every handshake. */
  readonly members: () => readonly Member[];
  /** True if the key belonged to a member in an earlier epoch. Default: false. */
  readonly isRetired?: (key: Bytes) => boolean;
  /** This replica's public key, 32 bytes. */
  readonly key: Bytes;
  /** The guard's function for signing statements that are not votes. Returns 64 bytes. */
  readonly signStatement: (kind: string, payload: Bytes) => Bytes;
  /** Called when the other end has proved its key and its build, even if that build is refused. */
  readonly onPeerIdentified?: (peer: RemoteEnd) => void;
  /** 32 bytes that nobody can predict. */
  readonly newNonce: () => Bytes;
}

/** What the ends of a connection have proved to each other. Both parts follow later changes. */
export interface Session {
  readonly keys: ConnectionKeys;
  readonly epochs: ConnectionEpochs;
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
   * Calls `proceed` now, later or never. Default: now.
   */
  readonly whenAdmitted?: (key: Bytes, proceed: () => void) => void;
  /** Called once on success. The callee then owns the connection's handlers. */
  readonly onAuthenticated: (peer: RemoteEnd, session: Session) => void;
  /** Called once on failure, after the connection is closed. */
  readonly onRefused: (code: string) => void;
}

export function runHandshake({
  connection,
  credentials,
  side,
  expected,
  isBound,
  whenAdmitted = (_, proceed) => proceed(),
  onAuthenticated,
  onRefused,
}: AuthenticateOptions): void {
  const { crypto, chainId, epoch, members, isRetired, key, newNonce } = credentials;
  const own = { crypto, chainId, epoch: epoch(), side, key };
  const binding = isBound ? connection.tlsBinding() : null;
  const handshake = new Handshake({
    binding,
    ...own,
    epochHash: credentials.epochHashOf?.(own.epoch),
    members: members(),
    ...(isRetired === undefined ? {} : { isRetired }),
    role: 'replica',
    build: ownBuild(),
    nonce: newNonce(),
    expected,
  });

  const refuseHandshake = (code: string): void => {
    connection.onClose = () => {};
    connection.close(closeCode.handshake, code);
    onRefused(code);
  };

  if (isBound && binding === null) return refuseHandshake('tls-required');
  connection.onClose = onRefused;

  /** Passes each well-formed frame to `handle`. */
  const setFrameHandler = (handle: (frame: Frame) => void): void => {
    connection.onFrame = (bytes) => {
      const frame = decodeFrame(bytes);
      return 'refused' in frame ? refuseHandshake(frame.refused) : handle(frame);
    };
  };

  setFrameHandler((first) => {
    // The other end must wait for an answer to its hello.
    setFrameHandler(() => refuseHandshake('handshake-order'));
    whenAdmitted(first.sender, () => {
      if (!connection.isOpen) return;
      setFrameHandler(onHandshakeFrame);
      onHandshakeFrame(first);
    });
  });

  const onHandshakeFrame = (frame: Frame): void => {
    const step = handshake.receive(frame);
    const reached = 'refused' in step ? step.proved : step;
    for (const message of reached?.send ?? []) connection.send(signHandshakeFrame(message, credentials));
    if (reached?.peer) credentials.onPeerIdentified?.(reached.peer);
    if ('refused' in step) return refuseHandshake(step.refused);

    const hello = frame.kind === 'hello' ? decodeHandshakePayload(frame.kind, frame.payload) : null;
    if (hello !== null && 'nonce' in hello) connection.stamp = processStampOf(hello.nonce);
    if (step.peer === null) return;

    connection.markAuthenticated();
    connection.onFrame = () => {};
    connection.onClose = () => {};
    onAuthenticated(step.peer, {
      keys: new ConnectionKeys(own, step.peer),
      epochs: new ConnectionEpochs(own, step.peer),
    });
  };

  for (const message of handshake.start()) connection.send(signHandshakeFrame(message, credentials));
}

/**
 * [EPO-23] Returns the frame that must precede any use of the current key.
 * Null if the other end already knows this key.
 */
export function takeRekeyFrame({ keys }: Session, credentials: Credentials): Bytes | null {
  const message = keys.changeOwnKey({ key: credentials.key, epoch: credentials.epoch() });
  return message === null ? null : signHandshakeFrame(message, credentials);
}

/** [REC-42] Returns the frame that must precede any frame of the current epoch. Null if the other end needs none. */
export function takeNewEpochFrame({ epochs }: Session, credentials: Credentials): Bytes | null {
  const epoch = credentials.epoch();
  const hash = credentials.epochHashOf?.(epoch);
  const message = hash === undefined ? null : epochs.changeOwnEpoch({ epoch, hash });
  return message === null ? null : signHandshakeFrame(message, credentials);
}

function signHandshakeFrame(message: HandshakeMessage, { key, signStatement }: Credentials): Bytes {
  const payload = encodeHandshakePayload(message);
  const signature = signStatement(message.kind, payload);
  return encodeFrame({ kind: message.kind, payload, sender: key, signature });
}
