// A client's connection after the handshake: the interface between the transport and the gateway. The gateway gets a
// `ClientSocket`, and returns the `ClientSocketEvents` that the transport calls.
//
// Unlike a channel to a peer, a client's connection has no queue that drops frames. The gateway watches `bufferedBytes`
// and slows down, and a client that lets too many bytes pile up is disconnected.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Build } from '../../protocol/base/versions.ts';
import type { RemoteEnd } from '../../protocol/wire/handshake.ts';
import { createQueryBinder, type SignedPart } from '../../protocol/wire/signed-part.ts';
import { type Connection, closeCode } from './connection.ts';

export interface ClientSocket {
  /** The key that the client has proved, 32 bytes. */
  readonly clientKey: Bytes;
  /** [AUTH-12] The key whose right to read the client has: `clientKey`, or the sponsor of its read credential. */
  readonly readsAs: Bytes;
  /** What the client says about its program. */
  readonly build?: Build;
  /** [WIRE-51] False if another host may have relayed that proof, and may replay the client's frames. */
  readonly isBound: boolean;
  readonly signedPart: SignedPart;
  /** For display only. */
  readonly address: string;
  /** The IPv4 address or IPv6 network that it comes from. */
  readonly host: string;
  /** Bytes given to `send` that the system has not taken yet. */
  readonly bufferedBytes: number;
  /**
   * Never throws, and does nothing after the close. Announces a new key of this replica before using it. Above
   * client.socketBytesMax, closes the connection with `reader-stalled`.
   */
  send(frame: Bytes): void;
  /** Ends the connection with a stable code; `onClose` follows. */
  close(code: string): void;
  /** Stops and restarts reading from the socket. Up to 64 KiB that were already read still arrive. */
  pause(): void;
  resume(): void;
}

/** The transport's callbacks for one client. They must not throw or block. */
export interface ClientSocketEvents {
  /** Receipts and blocks that the client has been given. If slots are short, the client with the fewest leaves. */
  readonly servedCount?: number;
  /** Bytes of received frames that wait to be handled. */
  readonly queuedBytes?: number;
  /** A whole frame, not yet decoded. The memory belongs to the receiver. */
  onFrame(bytes: Bytes): void;
  /** Called when `bufferedBytes` falls to zero after a backlog. */
  onDrain(): void;
  /** Called exactly once. */
  onClose(): void;
}

export interface ClientSocketParts {
  readonly connection: Connection;
  readonly peer: RemoteEnd;
  readonly readsAs: Bytes;
  readonly bufferedBytesMax: number;
  /** [EPO-23] Returns a frame that must be sent before any other, or null. */
  readonly takePendingRekey: () => Bytes | null;
  readonly onClient: (socket: ClientSocket) => ClientSocketEvents;
  readonly onClose: () => void;
}

export function attachClientSocket({
  connection,
  peer,
  readsAs,
  bufferedBytesMax,
  takePendingRekey,
  onClient,
  onClose,
}: ClientSocketParts): ClientSocketEvents {
  const socket: ClientSocket = {
    clientKey: peer.key,
    readsAs,
    build: peer.build,
    isBound: peer.boundTo !== null,
    signedPart: createQueryBinder(peer),
    address: connection.address,
    host: connection.host,
    get bufferedBytes() {
      return connection.bufferedBytes;
    },
    send(frame) {
      const rekey = takePendingRekey();
      if (rekey !== null) connection.send(rekey);
      connection.send(frame);
      if (connection.bufferedBytes > bufferedBytesMax) connection.terminate('reader-stalled');
    },
    close: (code) => connection.close(closeCode.policy, code),
    pause: () => connection.pauseReading('owner'),
    resume: () => connection.resumeReading('owner'),
  };

  const events = onClient(socket);
  connection.onClose = () => {
    onClose();
    events.onClose();
  };
  connection.onFrame = (frame) => events.onFrame(frame);
  connection.onDrain = () => events.onDrain();
  return events;
}
