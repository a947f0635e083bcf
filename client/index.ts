// The entry point `synod`: the client SDK, for Node and for browsers. See docs/reference/sdk.md.

export { UserKey } from '../keys/user-key.ts';
export { isGrant } from '../protocol/chain/grant.ts';
export { isFiller } from '../protocol/engine/filler.ts';
export type { ProvenTransaction, TransactionReceipt } from '../protocol/verify/verify.ts';
export { type Accepted, Client, type ClientHead } from './client.ts';
export { type ConnectRequest, connect, type ReplicaAddress, type SourceAddress } from './connect.ts';
export { ClientError, type ClientErrorCode, type ErrorDetails } from './errors.ts';
export type { ClientEventName, ClientEvents, Listener } from './events.ts';
export type { FollowRequest, FollowStream } from './follow/follow.ts';
export type { FollowedBlock } from './follow/follow-chain.ts';
export { chainIdOf, dropEpochs, verifyReceipt } from './genesis.ts';
export type { NodeAddress } from './ledger/ask-node.ts';
export {
  type CertifiedQuery,
  type CertifiedState,
  certifiedQuery,
  type KnownHistory,
  verifyState,
} from './ledger/certified-state.ts';
export { LedgerClient, type LedgerRequest, type WithProof } from './ledger/ledger-client.ts';
export { MerkleMap, verifyMapProof } from './ledger/merkle-map.ts';
export type { LedgerOutcome } from './ledger/outcome-log.ts';
export {
  fetchOutcomeProof,
  type OutcomeRequest,
  type ProvenOutcome,
  verifyOutcomeProof,
  verifyOutcomesProof,
} from './ledger/proven-outcome.ts';
export { fetchValueProof, type ProvenValue, type ValueRequest, verifyValueProof } from './ledger/proven-value.ts';
export type { Refusal } from './ledger/refusal.ts';
export { readSigned, type Signed } from './ledger/user-transaction.ts';
export type { ReplicaStatus } from './net/replica-connection.ts';
export { type MessageSocket, type OpenSocket, openWebSocket, type SocketEvents } from './net/socket.ts';
export type { ClientOptions } from './options.ts';
export type { Ordered, OrderStatus, Prepared, Validity } from './submit/find.ts';
export { Outbox, type OutboxStorage } from './submit/outbox.ts';
export { BundleReceipt, Receipt, verifyReceiptFile } from './submit/receipt.ts';
