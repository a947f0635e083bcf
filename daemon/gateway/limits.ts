// All limits of the gateway, with their defaults. They are local to this replica, and decide nothing about the validity
// of a block. Limits that all replicas must share are in the genesis document.
//
// A running node replaces `connectionsMax` and `bufferedBytesMax` by values that follow from its config file and its
// limit of open files (node/socket-limits.ts).

import { MEMPOOL_LIMITS } from '../../protocol/engine/mempool-limits.ts';

export interface GatewayLimits {
  /** Client connections served at once. */
  readonly connectionsMax: number;
  /** Frames of one connection that wait to be handled. Above this number, the socket is not read. */
  readonly queuedFramesMax: number;
  /** Bytes of those frames. */
  readonly queuedBytesMax: number;
  /** Bundles of one connection whose receipt is outstanding. */
  readonly connectionBundlesMax: number;
  /**
   * Bundles of all connections whose receipt is outstanding;
   * above half of it a connection gets no more than its even share.
   */
  readonly waitingBundlesMax: number;
  /** Bytes of mempool memory for all clients of this replica. Other replicas forward their clients' bundles too. */
  readonly mempoolRoom: number;
  /** Time that client frames may take in one turn of the event loop, before the frames of peers are read again. */
  readonly turnMsMax: number;
  /** Above this many unsent bytes, no blocks or frames are read for a connection. */
  readonly bufferedBytesHigh: number;
  /**
   * Above this many unsent bytes, a connection is closed as stalled.
   * Lower than the transport's limit, which sends no code.
   */
  readonly bufferedBytesMax: number;
  /** Bytes of block bodies in one frame of a stream, or one read of the log. */
  readonly followBytesMax: number;
  /** Blocks in one frame of a stream. */
  readonly followBlocksMax: number;
  /** Recently decided blocks kept for all streams together. */
  readonly recentBlocksMax: number;
  readonly recentBytesMax: number;
  /** Open queries for stored bundles, per connection. */
  readonly queriesMax: number;
}

export const defaultGatewayLimits: GatewayLimits = {
  connectionsMax: 1024,
  queuedFramesMax: 256,
  queuedBytesMax: 2 << 20,
  connectionBundlesMax: 8192,
  waitingBundlesMax: 65_536,
  mempoolRoom: MEMPOOL_LIMITS.mempoolCostMax / 4,
  turnMsMax: 4,
  bufferedBytesHigh: 1 << 20,
  bufferedBytesMax: 6 << 20,
  followBytesMax: 768 << 10,
  followBlocksMax: 256,
  recentBlocksMax: 256,
  recentBytesMax: 6 << 20,
  queriesMax: 64,
};
