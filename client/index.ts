// The client SDK: submit transactions, get proofs, follow the order. See docs/client.md.

export { UserKey } from '../keys/user-key.ts';
export { isGrant } from '../protocol/chain/grant.ts';
export { isFiller } from '../protocol/engine/filler.ts';
export type { ProvenTransaction, TransactionReceipt } from '../protocol/verify/verify.ts';
export type * from './application.ts';
export {
  type CertifiedQuery,
  type CertifiedState,
  certifiedQuery,
  type KnownHistory,
  verifyState,
} from './certified-state.ts';
export { type Accepted, Client, type ClientHead } from './client.ts';
export { type ConnectRequest, connect, type ReplicaAddress, type SourceAddress } from './connect.ts';
export { ClientError, type ClientErrorCode, type ErrorDetails } from './errors.ts';
export type { ClientEventName, ClientEvents, Listener } from './events.ts';
export type { Ordered, Outcome, Prepared, Validity } from './find.ts';
export type { FollowRequest, FollowStream } from './follow.ts';
export type { FollowedBlock } from './follow-chain.ts';
export { MerkleMap, verifyMapProof } from './merkle-map.ts';
export type { ClientOptions } from './options.ts';
export { Outbox, type OutboxStorage } from './outbox.ts';
export { type ProvenValue, provenValue, proveValue, type ValueRequest } from './proven-value.ts';
export { BundleReceipt, Receipt, verifyReceiptFile } from './receipt.ts';
export type { ReplicaStatus } from './replica-connection.ts';
export { type MessageSocket, type OpenSocket, openWebSocket, type SocketEvents } from './socket.ts';
export { chainIdOf, readSigned, type Signed } from './user-transaction.ts';
export { verifyReceipt } from './verify-receipt.ts';
