// The block: a header of 288 bytes in a fixed layout, and a body of bundles. Its format is
// the same in every protocol. Read this file first in protocol/chain/, which defines the data of a chain.
//
// The hash of a block is the hash of its header alone, and votes sign that hash. The header commits to everything else:
//   bodyHash         the bundles, with their clients' signatures
//   transactionRoot  a Merkle tree (RFC 6962) over the transactions, so that a receipt needs no body
//   parent           the previous block, so that a certificate also proves all blocks below it
//   logRoot          the log tree, with one leaf for each block up to this one, so that an old block has a short proof
//   chainId, epoch, memberSetHash: the chain, and the members who may certify the block
//   handoverHash     in the last block of an epoch, the next members
//
// Example: to prove one transaction, a replica shows its path to `transactionRoot`, the header, and a commit
// certificate for the header's hash. The verifier needs nothing else but the members' keys.
//
// This file only encodes and hashes. engine/chain-state.ts decides whether a block is valid.
//
// The other files:
//   genesis.ts, genesis-block.ts  the document that founds a chain, and the block at height 0
//   bundle.ts, grant.ts           what clients and issuers sign
//   transaction-tree.ts           the header fields that follow from a body
//   log-records.ts, gaps.ts       what a core writes to its log, and which heights a log holds
//   app.ts                        which version of the application executes a block

import type { Bytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { domainTag, LayoutReader, LayoutWriter, pooledBytes } from '../base/layout.ts';
import type { Epoch, Hash, Height, Member, ReplicaId, WallTime } from '../base/types.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asWallTime } from '../base/types.ts';
import type { SignedBundle } from './bundle.ts';

export interface BlockHeader {
  /** SHA-256 of the genesis document: which history this block belongs to. */
  readonly chainId: Hash;
  readonly epoch: Epoch;
  readonly height: Height;
  /** Hash of the block at height - 1. */
  readonly parent: Hash;
  /** By the clocks of the members (BLK-9); never below the parent's (BLK-4). */
  readonly time: WallTime;
  readonly proposer: ReplicaId;
  /** RFC 6962 root over the transactions of this block, in order; over nothing for the genesis block. */
  readonly transactionRoot: Hash;
  /**
   * RFC 6962 root over one leaf per block, this one included: the log tree. Its size is the height. One leaf per block,
   * and not per transaction, so that a block costs O(log height) hashes here, whatever it carries.
   */
  readonly logRoot: Hash;
  /** Transactions in the whole log, this block's included. */
  readonly transactionTotal: number;
  readonly memberSetHash: Hash;
  /** SHA-256 over the digests and signatures of the bundles (BLK-5). */
  readonly bodyHash: Hash;
  readonly bundleCount: number;
  readonly transactionCount: number;
  /** Sum of the payload bytes of the bundles. */
  readonly payloadBytes: number;
  /** [PRF-2] If the block ends its epoch, the SHA-256 of the handover (epoch/handover.ts). Otherwise zeros. */
  readonly handoverHash: Hash;
}

/** The header fields that describe the body. */
export type BodyMarks = Pick<
  BlockHeader,
  'transactionRoot' | 'bodyHash' | 'bundleCount' | 'transactionCount' | 'payloadBytes'
>;

/** A header as it travels and is stored: 288 bytes, tag included. */
export const HEADER_BYTES = 16 + 32 + 8 + 8 + 32 + 8 + 4 + 32 + 32 + 8 + 32 + 32 + 4 + 4 + 4 + 32;

/** The `handoverHash` of a block that does not end its epoch. */
export const NO_HANDOVER = asHash(new Uint8Array(32));

export interface Block {
  readonly header: BlockHeader;
  /** The layout bytes of the header; `hash` is their SHA-256. */
  readonly headerBytes: Bytes;
  readonly hash: Hash;
  readonly bundles: readonly SignedBundle[];
}

const headerTag = domainTag('synod-v1:header');
const bodyTag = domainTag('synod-v1:body');
const membersTag = domainTag('synod-v1:members');
const logLeafTag = domainTag('synod-v1:log');

export function encodeHeader(header: BlockHeader): Bytes {
  return new LayoutWriter(HEADER_BYTES)
    .bytes(headerTag, 16)
    .bytes(header.chainId, 32)
    .u64(header.epoch)
    .u64(header.height)
    .bytes(header.parent, 32)
    .u64(header.time)
    .u32(header.proposer)
    .bytes(header.transactionRoot, 32)
    .bytes(header.logRoot, 32)
    .u64(header.transactionTotal)
    .bytes(header.memberSetHash, 32)
    .bytes(header.bodyHash, 32)
    .u32(header.bundleCount)
    .u32(header.transactionCount)
    .u32(header.payloadBytes)
    .bytes(header.handoverHash, 32)
    .done();
}

/** The header in these bytes, or undefined: length, tag and the range of every integer are checked, nothing else. */
export function decodeHeader(bytes: Bytes): BlockHeader | undefined {
  if (bytes.length !== HEADER_BYTES) return undefined;
  for (let i = 0; i < 16; i++) if (bytes[i] !== headerTag[i]) return undefined;

  const reader = new LayoutReader(bytes);
  reader.bytes(16);
  const header: BlockHeader = {
    chainId: asHash(reader.bytes(32)),
    epoch: asEpoch(reader.u64()),
    height: asHeight(reader.u64()),
    parent: asHash(reader.bytes(32)),
    time: asWallTime(reader.u64()),
    proposer: asReplicaId(reader.u32()),
    transactionRoot: asHash(reader.bytes(32)),
    logRoot: asHash(reader.bytes(32)),
    transactionTotal: reader.u64(),
    memberSetHash: asHash(reader.bytes(32)),
    bodyHash: asHash(reader.bytes(32)),
    bundleCount: reader.u32(),
    transactionCount: reader.u32(),
    payloadBytes: reader.u32(),
    handoverHash: asHash(reader.bytes(32)),
  };

  const integers = [header.epoch, header.height, header.time, header.transactionTotal];
  return integers.every(Number.isSafeInteger) ? header : undefined;
}

/** [BLK-1] The hash of a block is the SHA-256 of its header's layout. */
export function blockHash(sha256: Sha256, headerBytes: Bytes): Hash {
  return asHash(sha256(headerBytes));
}

/** [BLK-5] Hashes each bundle's digest and signature, in order. */
export function bodyHash(sha256: Sha256, bundles: readonly Pick<SignedBundle, 'digest' | 'signature'>[]): Hash {
  const layout = new LayoutWriter(16 + bundles.length * 96, pooledBytes).bytes(bodyTag, 16);
  for (const bundle of bundles) layout.bytes(bundle.digest, 32).bytes(bundle.signature, 64);
  return asHash(sha256(layout.done()));
}

/** Hashes the keys that may sign blocks of this epoch. */
export function memberSetHash(sha256: Sha256, epoch: Epoch, members: readonly Member[]): Hash {
  const layout = new LayoutWriter(16 + 8 + 4 + members.length * 32)
    .bytes(membersTag, 16)
    .u64(epoch)
    .u32(members.length);
  for (const member of members) layout.bytes(member.publicKey, 32);
  return asHash(sha256(layout.done()));
}

/** The length of a leaf's data in the log tree. */
export const LOG_LEAF_BYTES = 16 + 8 + 32 + 8 + 32 + 32 + 8;

/** The hash of the parent that a log leaf names; `leaf` has LOG_LEAF_BYTES bytes. */
export function parentInLogLeaf(leaf: Bytes): Bytes {
  return leaf.subarray(24, 56);
}

/**
 * The data of a block's leaf in the log tree. It names what a reader of the log wants to prove (height, time,
 * transactions) and cannot name the block's own hash, since the header carries the root that includes this leaf.
 */
export function logLeafData(header: Omit<BlockHeader, 'logRoot'>): Bytes {
  return new LayoutWriter(LOG_LEAF_BYTES)
    .bytes(logLeafTag, 16)
    .u64(header.height)
    .bytes(header.parent, 32)
    .u64(header.time)
    .bytes(header.transactionRoot, 32)
    .bytes(header.bodyHash, 32)
    .u64(header.transactionTotal)
    .done();
}

/** Proves a block's position in an epoch that has ended. */
export interface EpochInclusion {
  /** The data of the next block's leaf in the log tree: LOG_LEAF_BYTES bytes (logLeafData). */
  readonly nextLeaf: Bytes;
  /**
   * RFC 6962 inclusion proof of that leaf under the log root of the epoch's last header, from the leaf up;
   * at most 53 hashes.
   */
  readonly path: readonly Hash[];
}
