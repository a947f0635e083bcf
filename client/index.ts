// The main entry point of the packages `synod` and `synod-client`: the client SDK, for Node and for browsers.
// Only what is exported here is public. Begin reading at client.ts for ordering, and at ledger/certified-state.ts for
// the state of an application. docs/reference/sdk.md is the guide.

/**
 * The client SDK: submit transactions, get proofs, and follow the decided blocks. It trusts no single replica.
 *
 * Use {@link connect} to have bytes ordered, and {@link LedgerClient} to use a ledger through one node.
 * Failures are a {@link ClientError} with a stable `code` and an `action`, unless a function names another error.
 *
 * @example Submit a transaction, and verify its receipt offline
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { connect, verifyReceipt } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json'); // from `synod init`
 * const members: { name: string; address: string }[] = JSON.parse(genesis.toString()).members;
 * const replicas = members.map(({ name, address }) => ({ name, url: address }));
 * const client = await connect({ genesis, replicas, key: readFileSync('net/client.key') });
 *
 * const receipt = await client.submit(new TextEncoder().encode('pay bob 5'));
 * console.log(verifyReceipt(JSON.stringify(receipt), genesis).height);
 * await client.close();
 * ```
 *
 * @module
 */

export { type UserEnvelope, UserKey } from '../keys/user-key.ts';
export type { ProvenTransaction, TransactionReceipt } from '../protocol/verify/verify.ts';
export type { ReplicaAddress, SourceAddress } from './addresses.ts';
export { LIST_LIMITS } from './app-forms.ts';
export { type Accepted, Client, type ClientHead } from './client.ts';
export { type ConnectRequest, connect } from './connect.ts';
export { ClientError, type ClientErrorCode, type ErrorAction, type ErrorDetails } from './errors.ts';
export type { ClientEventName, ClientEvents, Listener } from './events.ts';
export type { DeliveredTransaction, DeliverRequest } from './follow/delivery.ts';
export type { FollowRequest, FollowStream } from './follow/follow.ts';
export type { FollowedBlock } from './follow/stream-verifier.ts';
export { chainIdOf, dropEpochs, verifyReceipt } from './genesis.ts';
export type { NodeAddress } from './ledger/ask-node.ts';
export {
  type CertifiedQuery,
  certifiedQuery,
  fetchOutcomeProof,
  fetchValueProof,
  type OutcomeRequest,
  type ValueRequest,
} from './ledger/certified-query.ts';
export { type CertifiedState, type KnownHistory, verifyState } from './ledger/certified-state.ts';
export type {
  ConflictFate,
  ExecutedFate,
  Fate,
  NeverFate,
  ProvenFate,
  PrunedFate,
  UnknownFate,
} from './ledger/fate.ts';
export type { ReadOptions } from './ledger/freshness.ts';
export { LedgerClient, type LedgerRequest, type WithProof } from './ledger/ledger-client.ts';
export type { BodyOf, ByKey, StoredAt, Typed, ValueAt } from './ledger/ledger-types.ts';
export type { KeyRange, ListPage, ListRange } from './ledger/list-page.ts';
export { compareKeys, MerkleMap, verifyMapProof } from './ledger/merkle-map.ts';
export type { LedgerOutcome, ProvedAt, ProvenOutcome } from './ledger/outcome-log.ts';
export type { OutcomesRequest, StreamStatus } from './ledger/outcome-stream.ts';
export { verifyFateProof } from './ledger/proven-fate.ts';
export { type ProvenList, verifyListProof } from './ledger/proven-list.ts';
export {
  verifyOutcomeProof,
  verifyOutcomesProof,
} from './ledger/proven-outcome.ts';
export { type ProvenValue, verifyValueProof } from './ledger/proven-value.ts';
export type { Refusal } from './ledger/refusal.ts';
export type { SendOptions, Signer, UserSender } from './ledger/sender.ts';
export { readSigned, type Signed, type TransactionReader } from './ledger/user-transaction.ts';
export type { ReplicaStatus } from './net/replica-connection.ts';
export { type MessageSocket, type OpenSocket, openWebSocket, type SocketEvents } from './net/socket.ts';
export type { ClientOptions } from './options.ts';
export { type RenewRequest, renewProof } from './proofs/renew-proof.ts';
export { splitSharedProof } from './proofs/shared-proof.ts';
export { type ProvenFacts, verifyProof } from './proofs/verify-proof.ts';
export type { Ordered, OrderStatus, Prepared, Validity } from './submit/find.ts';
export { Outbox, type OutboxStorage } from './submit/outbox.ts';
export { BundleReceipt, Receipt, verifyReceiptFile } from './submit/receipt.ts';
export { isGrant, isNoOp } from './transaction-kinds.ts';
