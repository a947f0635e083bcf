// The addresses that a caller gives to `connect`. A replica is a member, whose key comes from the epoch's document.
// A source is any other node, such as an observer, so only the caller can name its key.

export interface ReplicaAddress {
  /** As in the genesis document, or in a later epoch. */
  readonly name: string;
  /** `ws://host:port` or `wss://host:port`. */
  readonly url: string;
}

export interface SourceAddress extends ReplicaAddress {
  /**
   * [AUTH-10] The key that must answer, in hex. A browser, or a `wss://` address, needs it to read from a closed node.
   */
  readonly publicKey?: string | undefined;
}
