// All limits and timeouts of the transport, with their defaults. Limits for strangers are
// tight. Limits for peers are generous, because a member has proved its key. A peer that exceeds its rate is throttled,
// not punished.
//
// A running node takes the numbers of connection slots from node/socket-limits.ts, which fits them to the limit of open
// files.

import { HANDSHAKE_MS } from '../../client/net/dial-times.ts';
import { FRAME_BYTES_MAX } from '../../protocol/chain/genesis.ts';
import type { Channel } from '../ports.ts';

/** The limits of one connection. There is a set for each channel, and one for clients. */
export interface ConnectionLimits {
  /** A connection is closed if the other end neither reads nor answers pings for this long. */
  readonly silenceMsMax: number;
  /** [NET-9] For so many bytes ahead of a ping, its pong gets `silenceMsMax` once more. Default: no extra time. */
  readonly bytesPerSilence?: number;
  /** Beyond these the connection is not read until the second is over: a flood waits in its sender's own buffers. */
  readonly ingressFramesPerSecondMax: number;
  readonly ingressBytesPerSecondMax: number;
  /**
   * Above this many buffered bytes, frames are queued (channels) or the connection is closed (clients).
   * One turn may exceed it.
   */
  readonly socketBytesMax: number;
}

/** Each channel queues frames while its socket is full. Above these limits, the oldest frame is dropped. */
export interface ChannelLimits extends ConnectionLimits {
  readonly queueFramesMax: number;
  readonly queueBytesMax: number;
}

export interface TransportOptions {
  /**
   * The largest WebSocket message: the largest frame, plus room for a changed envelope.
   * A larger one closes the connection.
   */
  readonly messageBytesMax: number;
  /** Fragments of one message. Ours are sent whole. */
  readonly messageFragmentsMax: number;
  /** Pieces that an unfinished frame may arrive in. A frame of 1 MiB through a path MTU of 576 takes 1,957. */
  readonly messageChunksMax: number;
  /** An HTTP request's head, in both directions. */
  readonly headerBytesMax: number;
  /** From the TCP connection to the end of the handshake, in both directions; TCP, TLS and HTTP included. */
  readonly handshakeMsMax: number;
  /** The largest message before authentication. */
  readonly handshakeMessageBytesMax: number;
  /** The time that a peer has to prove its new key after an epoch switch. */
  readonly rekeyMsMax: number;
  /** The timeout of the closing handshake. */
  readonly closeMsMax: number;

  /** Clients per address, except those that the operator has named. */
  readonly connectionsPerAddressMax: number;
  /** Sockets that have not finished the handshake; a newcomer beyond it displaces one of them. */
  readonly unauthenticatedMax: number;
  /** The same for one address. */
  readonly unauthenticatedPerAddressMax: number;
  /** Clients after their handshake. */
  readonly clientsMax: number;
  /** Strangers cannot displace a client that has been served and has been connected for this long. */
  readonly regularAfterMs: number;

  /** Unfinished messages of all clients together. Above this, the connections with the largest ones are closed. */
  readonly clientUnfinishedBytesMax: number;
  /** The same for whole frames that wait to be handled or sent. */
  readonly clientWaitingBytesMax: number;

  /** The interval for checking silence, ingress rates and handshake deadlines, and for updating metrics. */
  readonly sweepMs: number;
  readonly pingIntervalMs: number;
  /** Ping, pong and close frames of one connection. Ours sends fewer than one per second. */
  readonly controlFramesPerSecondMax: number;
  /** After the grace period, a message that arrives slower than this counts as a slow-loris attack. */
  readonly ingressBytesPerSecondMin: number;
  readonly ingressGraceMs: number;
  /** How long an old connection has to answer when its peer asks for a second one. */
  readonly probeMsMax: number;

  readonly vote: ChannelLimits;
  readonly bulk: ChannelLimits;
  readonly client: ConnectionLimits;
  /** How often to check whether the replica takes a peer's frames again. That channel is not read meanwhile. */
  readonly overloadPollMs: number;

  /** The side with the higher replica id leaves the first dial to the other one for this long. */
  readonly secondDialMs: number;
  /** Reconnection delays grow exponentially between these. Each is random within the upper half of its step. */
  readonly backoffMsMin: number;
  readonly backoffMsMax: number;
  /** A connection that lived this long resets the back-off: the next dial follows at once. */
  readonly stableMs: number;
  /** The least time between a peer's connections on one channel. Earlier ones are refused. */
  readonly connectionMsMin: number;
  /** `banPeer`: the first refusal lasts this long, each further one twice as long as the one before. */
  readonly punishMsMin: number;
  readonly punishMsMax: number;
  /** A punished peer that behaves for this long starts again at punishMsMin. */
  readonly punishForgetMs: number;

  /** Log lines about refused strangers; the rest is counted only. */
  readonly refusalLogsPerSecondMax: number;
}

export const defaultOptions: TransportOptions = {
  messageBytesMax: FRAME_BYTES_MAX + 4096,
  messageFragmentsMax: 16,
  messageChunksMax: 2048,
  headerBytesMax: 8192,
  handshakeMsMax: HANDSHAKE_MS,
  handshakeMessageBytesMax: 8192,
  rekeyMsMax: 2000,
  closeMsMax: 1000,

  connectionsPerAddressMax: 2048,
  unauthenticatedMax: 256,
  unauthenticatedPerAddressMax: 192,
  clientsMax: 4096,
  regularAfterMs: 60_000,
  clientUnfinishedBytesMax: 64 << 20,
  clientWaitingBytesMax: 1 << 30,

  sweepMs: 250,
  pingIntervalMs: 2000,
  controlFramesPerSecondMax: 64,
  ingressBytesPerSecondMin: 8192,
  ingressGraceMs: 2000,
  probeMsMax: 1000,

  vote: {
    silenceMsMax: 6000,
    ingressFramesPerSecondMax: 200_000,
    ingressBytesPerSecondMax: 64 << 20,
    socketBytesMax: 512 << 10,
    queueFramesMax: 8192,
    queueBytesMax: 4 << 20,
  },
  bulk: {
    silenceMsMax: 30_000,
    ingressFramesPerSecondMax: 100_000,
    ingressBytesPerSecondMax: 256 << 20,
    socketBytesMax: 2 << 20,
    queueFramesMax: 2048,
    queueBytesMax: 16 << 20,
  },
  client: {
    silenceMsMax: 15_000,
    bytesPerSilence: 256 << 10,
    ingressFramesPerSecondMax: 20_000,
    ingressBytesPerSecondMax: 64 << 20,
    socketBytesMax: 32 << 20,
  },
  overloadPollMs: 10,

  secondDialMs: 100,
  backoffMsMin: 50,
  backoffMsMax: 5000,
  stableMs: 5000,
  connectionMsMin: 100,
  punishMsMin: 1000,
  punishMsMax: 300_000,
  punishForgetMs: 600_000,

  refusalLogsPerSecondMax: 10,
};

export const channels: readonly Channel[] = ['vote', 'bulk'];
