// A small chain for the tests of the wire and of the verifiers: keys from fixed seeds, bundles, blocks, certificates.

import { createPrivateKey, createPublicKey, type KeyObject, sign } from 'node:crypto';
import { type Bytes, concat, fromHex } from '../../../crypto/bytes.ts';
import { Frontier, leafHash, merkleRoot } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { type Certificate, type VotePhase, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import {
  asEpoch,
  asHash,
  asHeight,
  asMillis,
  asReplicaId,
  asView,
  asWallTime,
  type Hash,
  type Member,
  type Millis,
  type ReplicaId,
} from '../../../protocol/base/types.ts';
import { RULES_MIN } from '../../../protocol/base/versions.ts';
import {
  type Block,
  type BlockHeader,
  blockHash,
  bodyHash,
  encodeHeader,
  logLeafData,
  memberSetHash,
  NO_HANDOVER,
} from '../../../protocol/chain/block.ts';
import { bundleSigningBytes, type SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { EpochSettings, Genesis, Parameters } from '../../../protocol/chain/genesis.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import { checkpointSigningBytes } from '../../../protocol/verify/checkpoint-text.ts';
import { firstSpan, genesisEpoch, signingBytes, type VerifyContext } from '../../../protocol/verify/verify.ts';
import type { WireReceipt } from '../../../protocol/wire/client-messages.ts';
import {
  decodeBundle,
  encodeBundlePayload,
  encodePayload,
  type Frame,
  type Message,
  type WireContext,
} from '../../../protocol/wire/codec.ts';
import type {
  BundleBatch,
  CheckpointCertificate,
  CheckpointContent,
  CompactBlock,
  ReplicaMessage,
  ShownVotes,
  SignedMessage,
  ViewChange,
} from '../../../protocol/wire/replica-messages.ts';
import { rangeProof } from './range-proof.ts';

export const sha256 = native.sha256;

export interface TestKey {
  readonly publicKey: Bytes;
  sign(message: Bytes): Bytes;
}

/** PKCS 8 in front of an Ed25519 seed (RFC 8410). */
const pkcs8 = fromHex('302e020100300506032b657004220420')!;

export function keyOf(seed: Bytes): TestKey {
  const key: KeyObject = createPrivateKey({ key: Buffer.from(concat(pkcs8, seed)), format: 'der', type: 'pkcs8' });
  const spki = createPublicKey(key).export({ format: 'der', type: 'spki' });
  return {
    publicKey: new Uint8Array(spki.subarray(spki.length - 32)),
    sign: (message) => new Uint8Array(sign(null, message, key)),
  };
}

/** 32 bytes of one value. */
export const filled = (value: number, length = 32): Uint8Array => new Uint8Array(length).fill(value);
export const hashOf = (value: number): Hash => asHash(filled(value));

export const parameters: Parameters = {
  blockBytesMax: 524_288,
  blockBundlesMax: 1024,
  bundleBytesMax: 262_144,
  bundleTransactionsMax: 1024,
  transactionBytesMax: 131_072,
  window: 8,
  checkpointInterval: 64,
  validUntilHorizon: 100_000,
  timeDriftMsMax: 10_000,
  viewTimeoutMs: 500,
  heartbeatMs: 100,
  leaseMs: 0,
  retainBlocksMin: 0,
  clientMempoolPercent: 50,
  uplinkMbit: 5,
};

/** Bytes 00 01 ... 1f. */
export const chainId = asHash(Uint8Array.from({ length: 32 }, (_, i) => i));
export const epoch = asEpoch(0);
/** Seeds of 32 times 01, 02, 03, 04. */
export const replicas: readonly TestKey[] = [1, 2, 3, 4].map((value) => keyOf(filled(value)));
export const members: readonly Member[] = replicas.map(({ publicKey }, i) => ({
  id: asReplicaId(i),
  name: `replica-${i}`,
  publicKey,
}));
/** Seed of 32 times 65. */
export const client = keyOf(filled(0x65));
export const { quorum } = byzantineQuorums(4);
export const wire: WireContext = { sha256, parameters };
/** Returns the genesis of these members, with some settings of epoch 0 changed. */
export const genesisWith = (changes: Partial<EpochSettings> = {}): Genesis => ({
  chainId,
  name: 'fixtures',
  createdAt: asMillis(0),
  initial: {
    rules: RULES_MIN,
    protocol: 'pbft',
    members,
    parameters,
    policy: { signatures: 'quorum' },
    ...changes,
  },
});
/** Has no `createdAt`, because the blocks of `chain` do not descend from a genesis block. */
export const genesis = { chainId, initial: genesisWith().initial };
export const document = genesisEpoch(sha256, genesisWith());
const signers = { crypto: native, chainId, epoch, span: firstSpan, members, quorum };
export const verifyContext: VerifyContext = { ...signers, parameters, document };

export const text = (value: string): Uint8Array => new TextEncoder().encode(value);

/** Returns the value, or throws if it is a refusal. */
export function must<T extends object>(value: T): Exclude<T, { readonly refused: string }> {
  if ('refused' in value) throw new Error(`refused: ${JSON.stringify(value)}`);
  return value as Exclude<T, { readonly refused: string }>;
}

export function bundle(
  sequence: number,
  transactions: readonly Bytes[],
  key: TestKey = client,
  session = 2 ** 40 + 7,
): SignedBundle {
  const payload = encodeBundlePayload({
    client: key.publicKey,
    session,
    sequence,
    validUntil: asHeight(1000),
    transactions,
  });
  const signature = key.sign(bundleSigningBytes(chainId, asHash(sha256(payload))));
  return must(decodeBundle({ payload, signature }, wire));
}

/** A block at `height` on `parent`, with a log tree over made-up leaves below. */
export function block(
  bundles: readonly SignedBundle[],
  {
    height = 1,
    parent = hashOf(9),
    ...changes
  }: Partial<{ -readonly [K in keyof BlockHeader]: BlockHeader[K] | number }> = {},
): Block {
  const leaves = bundles.flatMap((each) => each.leaves);
  const fields = {
    chainId,
    epoch,
    height: asHeight(Number(height)),
    parent: asHash(parent as Hash),
    time: asWallTime(1_700_000_000_000 + Number(height)),
    proposer: asReplicaId(Number(height) % 4),
    transactionRoot: asHash(merkleRoot(sha256, leaves)),
    transactionTotal: 1000 + leaves.length,
    memberSetHash: memberSetHash(sha256, epoch, members),
    handoverHash: NO_HANDOVER,
    bodyHash: bodyHash(sha256, bundles),
    bundleCount: bundles.length,
    transactionCount: leaves.length,
    payloadBytes: bundles.reduce((sum, { payload }) => sum + payload.length, 0),
  };
  const log = Frontier.empty(sha256);
  for (let i = 1; i < Number(height); i++) log.append(leafHash(sha256, Uint8Array.of(i)));
  log.append(leafHash(sha256, logLeafData(fields)));
  const header = { ...fields, logRoot: asHash(log.root()), ...changes } as BlockHeader;
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
}

/** Blocks from height 1 on, each with one bundle of `transactions` transactions. */
export function chain(length: number, transactions = 3): Block[] {
  const blocks: Block[] = [];
  for (let height = 1; height <= length; height++) {
    const list = Array.from({ length: transactions }, (_, i) => text(`transaction ${height}.${i}`));
    const parent = blocks.at(-1)?.hash ?? hashOf(9);
    blocks.push(block([bundle(height, list)], { height, parent }));
  }
  return blocks;
}

export function certificate(
  of: Block,
  phase: VotePhase = 'commit',
  view = 0,
  signers: readonly number[] = [0, 1, 3],
): Certificate {
  const position = { phase, epoch: of.header.epoch, view: asView(view), height: of.header.height, hash: of.hash };
  const message = voteSigningBytes(chainId, position);
  return {
    ...position,
    signatures: signers.map((i) => ({ replica: asReplicaId(i), signature: replicas[i]!.sign(message) })),
  };
}

export const batch = (bundles: readonly SignedBundle[], more: Partial<BundleBatch> = {}): BundleBatch => ({
  kind: 'batch',
  epoch,
  number: 1,
  flight: 0,
  bundles,
  ...more,
});

/** Returns the compact block of a block whose bundles are one `batch` of replica 0. */
export function compactBlock({ header, headerBytes, hash, bundles }: Block, view = 0): CompactBlock {
  const batches = bundles.length === 0 ? [] : [nameOf({ sha256 }, asReplicaId(0), batch(bundles))];
  const picks = bundles.map((_, index) => index);
  return { kind: 'compact-block', epoch: header.epoch, view: asView(view), header, headerBytes, hash, batches, picks };
}

/** Returns the prepares of this replica for these blocks of one height. */
export function shownVotes(blocks: readonly Block[], signer = 0): ShownVotes {
  const { epoch, height } = blocks[0]!.header;
  const votes = blocks.map((of) => ({
    hash: of.hash,
    signature: certificate(of, 'prepare', 0, [signer]).signatures[0]!.signature,
  }));
  return { kind: 'shown-votes', epoch, signer: asReplicaId(signer), phase: 'prepare', view: asView(0), height, votes };
}

export function positionOf({ header, hash }: Block): CheckpointContent {
  const { height, logRoot } = header;
  return { epoch, height, hash, logRoot, memberSetHash: header.memberSetHash, stateDigest: hashOf(0x5d) };
}

export function checkpoint(of: Block, signers: readonly number[] = [0, 1, 3]): CheckpointCertificate {
  const position = positionOf(of);
  const message = checkpointSigningBytes(chainId, position);
  return {
    ...position,
    signatures: signers.map((i) => ({ replica: asReplicaId(i), signature: replicas[i]!.sign(message) })),
  };
}

/** The message as that replica sends it. */
export function signed<M extends ReplicaMessage>(message: M, sender = 0): SignedMessage<M> {
  const payload = encodePayload(message);
  const signature = replicas[sender]!.sign(signingBytes(chainId, message, payload));
  return { sender: asReplicaId(sender), message, payload, signature };
}

export function frameOf(message: Message, key: TestKey = replicas[0]!): Frame {
  const payload = encodePayload(message);
  const signature =
    message.kind === 'submit' ? message.bundle.signature : key.sign(signingBytes(chainId, message, payload));
  return { kind: message.kind, payload, sender: key.publicKey, signature };
}

export function viewChange(view: number, sender: number, of: Block | null): SignedMessage<ViewChange> {
  return signed(
    {
      kind: 'view-change',
      epoch,
      view: asView(view),
      commit: of && certificate(of),
      prepared: of && certificate(of, 'prepare'),
    },
    sender,
  );
}

/** The receipt of one bundle of a block, under the certificate of the last of `above`, or its own. */
export function receipt(of: Block, index: number, above: readonly Block[] = []): WireReceipt {
  const leaves = of.bundles.flatMap((each) => each.leaves);
  const chosen = of.bundles[index]!;
  const first = of.bundles.slice(0, index).reduce((sum, each) => sum + each.leaves.length, 0);
  return {
    digest: chosen.digest,
    headerBytes: of.headerBytes,
    links: above.map(({ headerBytes }) => headerBytes),
    certificate: certificate(above.at(-1) ?? of),
    firstTransaction: first,
    transactionCount: chosen.leaves.length,
    proof: rangeProof(sha256, leaves, first, first + chosen.leaves.length),
    inclusion: null,
  };
}

/** Returns the explanation of a healthy replica in a network of four. */
export function calm(self: ReplicaId, at: Millis = asMillis(1)): Explanation {
  return {
    at,
    epoch,
    view: asView(0),
    primary: asReplicaId(0),
    self,
    phase: 'idle',
    height: asHeight(0),
    hash: hashOf(9),
    stable: asHeight(0),
    highestSeen: asHeight(0),
    mempool: { bundles: 0, bytes: 0 },
    inFlight: 0,
    waits: [],
    viewChanges: 0,
    timeoutMs: 500,
    baseTimeoutMs: 500,
    quorum,
    window: parameters.window,
    catchUp: null,
    clock: null,
    pace: { lateMs: 0, lateMsMax: 1_000, allowedMs: 25, owedSince: null },
    stalls: { loop: null, disk: null, loopMs: 0, diskMs: 0 },
    proven: [],
    disks: { low: [], lowMax: 1 },
    peers: members
      .filter(({ id }) => id !== self)
      .map(({ id }) => ({
        replica: id,
        connected: true,
        height: asHeight(0),
        view: asView(0),
        heardAt: at,
        heard: 'status',
        votes: { heard: 0, of: 0, silentSince: null },
      })),
  };
}

/** Returns the code of a refusal, or `ok` for any other result. */
export const codeOf = (result: object | null) =>
  result !== null && 'refused' in result ? String(result.refused) : 'ok';
