// A chain with operators, for the tests of epochs:
// its keys, its control transactions, and blocks that its members certify.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { inclusionProof, leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { type SimulationKey, simulationKey } from '../../../keys/simulation-key.ts';
import { inclusionIn } from '../../../lab/sim/faults/old-keys.ts';
import { type Certificate, decidedSigningBytes, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { asHash, asHeight, asReplicaId, asView, asWallTime, type Height } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import type { Block, EpochInclusion } from '../../../protocol/chain/block.ts';
import { decodeHeader } from '../../../protocol/chain/block.ts';
import { bundleSigningBytes, type SignedBundle } from '../../../protocol/chain/bundle.ts';
import { type Genesis, type GenesisDocument, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { ChainState, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import type { FetchedState } from '../../../protocol/engine/observer.ts';
import { encodeHandover } from '../../../protocol/epoch/handover.ts';
import { rulesPayload } from '../../../protocol/epoch/rules.ts';
import {
  type Change,
  type Control,
  type ControlBody,
  checkpointSigningBytes,
  controlSigningBytes,
  decodeControl,
  type EpochDocument,
  type EpochProof,
  encodeControl,
  encodeControlBody,
  encodeEpochProof,
  joinSigningBytes,
  judgeControl,
  judgeRecovery,
  recoveryChanges,
  recoveryIn,
  type Successor,
} from '../../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../../protocol/wire/certificate.ts';
import type { StateHere } from '../../../protocol/wire/client-messages.ts';
import { decodeBundle, encodeBundlePayload, frameSigningBytes } from '../../../protocol/wire/codec.ts';

export const { sha256 } = native;
export const start = 1_700_000_000_000;

export const replicaKey = (name: string): SimulationKey => simulationKey(`replica ${name}`);
export const operatorKey = (name: string): SimulationKey => simulationKey(`operator ${name}`);

/** A genesis document of these members, each with an operator. */
export function genesisWith(
  names: readonly string[],
  more: Partial<Omit<GenesisDocument, 'synod' | 'name' | 'createdAt'>> = {},
): { readonly genesis: Genesis; readonly document: Uint8Array } {
  const text = JSON.stringify({
    synod: 1,
    name: 'epochs',
    protocol: 'pbft',
    rules: thisBuild.rules,
    createdAt: start,
    members: names.map((name, i) => ({
      name,
      publicKey: toHex(replicaKey(name).publicKey),
      operatorKey: toHex(operatorKey(name).publicKey),
      address: `ws://10.0.0.${i + 1}:7000`,
    })),
    ...more,
  } satisfies GenesisDocument);
  const document = Buffer.from(text);
  const genesis = parseGenesis(native, document, text);
  if ('refused' in genesis) throw new Error(`${genesis.field}: ${genesis.problem}`);
  return { genesis, document };
}

export interface Draft {
  readonly changes: readonly Change[];
  /** Names of operators. */
  readonly by: readonly string[];
  /** Replica keys that sign for it, by name, at these heights. */
  readonly joins?: Readonly<Record<string, number>>;
  readonly body?: Partial<ControlBody>;
}

/** The bytes of a control transaction for this epoch. */
export function controlFor(epoch: EpochDocument, { changes, by, joins = {}, body = {} }: Draft): Bytes {
  const payload = encodeControlBody({
    chainId: epoch.chainId,
    epoch: epoch.epoch,
    epochHash: epoch.hash,
    validUntil: asHeight(1_000_000),
    changes,
    ...body,
  });
  const digest = asHash(sha256(payload));
  return encodeControl({
    payload,
    signatures: by.map((name) => {
      const key = operatorKey(name);
      return { operatorKey: key.publicKey, signature: key.sign(controlSigningBytes(epoch.chainId, digest)) };
    }),
    joins: Object.entries(joins).map(([name, at]) => {
      const height = asHeight(at);
      const key = replicaKey(name);
      return { publicKey: key.publicKey, height, signature: key.sign(joinSigningBytes(epoch.chainId, digest, height)) };
    }),
  });
}

export function opened(transaction: Bytes): Control {
  const control = decodeControl(sha256, transaction);
  if ('refused' in control) throw new Error(`${control.refused} ${control.field}`);
  return control;
}

/** Returns the same control transaction with zeros in place of the operators' signatures. */
export function withoutSignatures(transaction: Bytes): Bytes {
  const control = opened(transaction);
  const signatures = control.signatures.map((each) => ({ ...each, signature: new Uint8Array(64) }));
  return encodeControl({ ...control, signatures });
}

/** Accepts every signature and key. A chain state with it builds the blocks of faulty members. */
export const acceptsAll: Crypto = { ...native, verify: () => true, admitKey: () => 'ok' };

/** The changes of a recovery at this block, with the hash of their handover. */
export const recovering = (epoch: EpochDocument, header: Bytes, certificate: Certificate, ...changes: Change[]) =>
  recoveryChanges(sha256, epoch, { header, certificate: encodeCertificate(certificate) }, changes);

/** Encodes a proof of this epoch's end. An invalid control transaction gets a handover that changes nothing. */
export function encodeEnd(epoch: EpochDocument, proof: EpochProof): Bytes {
  const control = decodeControl(sha256, proof.control);
  const isRecovery = !('refused' in control) && recoveryIn(control.body) !== null;
  let next: Successor | { readonly refused: string } = epoch;
  if (!('refused' in control))
    next = isRecovery ? judgeRecovery(sha256, epoch, control) : judgeControl(epoch, control, null);
  const height = decodeHeader(proof.headerBytes)?.height ?? 0;
  const handover = encodeHandover(epoch, { next: 'refused' in next ? epoch : next, height, isRecovery });
  return encodeEpochProof({ ...proof, handover });
}

export const adding = (name: string): Change => ({
  change: 'add-member',
  name,
  publicKey: replicaKey(name).publicKey,
  operatorKey: operatorKey(name).publicKey,
  address: null,
});

export const rekey = (name: string, to: string): Change => ({
  change: 'replace-replica-key',
  name,
  publicKey: replicaKey(to).publicKey,
});

/** Returns a change to these rules, with a statement of every member for this agreed epoch. */
export function raisingRules({ chainId, epoch, members }: EpochDocument, rules: number): Change {
  const message = frameSigningBytes(chainId, 'hello', rulesPayload(epoch, rules));
  const statements = members.map(({ publicKey }) => ({
    publicKey,
    known: rules,
    signature: signerOf(publicKey).sign(message),
  }));
  return { change: 'set-rules', rules, statements, behind: [] };
}

/** One history, decided by the members of each epoch. Every block has its own certificate. */
export class EpochWorld {
  readonly genesis: Genesis;
  readonly document: Uint8Array;
  readonly blocks: { readonly block: Block; readonly certificate: Certificate; readonly epoch: EpochDocument }[] = [];
  readonly #client = simulationKey('client alice');
  /** Every epoch so far. */
  readonly documents: EpochDocument[] = [];
  /** Called when a bundle is submitted to a node (sockets/epoch-nodes.ts). */
  onBundle: ((bundle: SignedBundle) => void) | undefined;
  chainState: ChainState;
  /** The proposer of the next blocks. */
  proposer = asReplicaId(0);
  /** Added to the time of the next blocks. */
  pausedMs = 0;
  #session = 0;

  constructor(
    names: readonly string[] = ['a', 'b', 'c', 'd'],
    more: Parameters<typeof genesisWith>[1] = {},
    crypto: Crypto = native,
  ) {
    const { genesis, document } = genesisWith(names, more);
    this.genesis = genesis;
    this.document = document;
    this.chainState = new ChainState({ crypto, genesis });
    this.documents.push(this.epoch);
  }

  get epoch(): EpochDocument {
    return this.chainState.document;
  }

  get height(): Height {
    return this.chainState.height;
  }

  /** A bundle in a session of its own. */
  bundle(...transactions: readonly (Bytes | string)[]): SignedBundle {
    this.#session += 1;
    const payload = encodeBundlePayload({
      client: this.#client.publicKey,
      session: this.#session,
      sequence: 1,
      validUntil: asHeight(this.height + 60),
      transactions: transactions.map((each) => (typeof each === 'string' ? Buffer.from(each) : each)),
    });
    const signature = this.#client.sign(bundleSigningBytes(this.genesis.chainId, asHash(sha256(payload))));
    const context = { sha256, parameters: this.epoch.parameters };
    const bundle = decodeBundle({ payload, signature }, context);
    if ('refused' in bundle) throw new Error(`${bundle.refused} ${bundle.field}`);
    return bundle;
  }

  /** Decides a block of these bundles. If the block ends the epoch, the next epoch begins. */
  decide(...bundles: readonly SignedBundle[]): Block {
    const extension = this.chainState.build([], {
      bundles,
      time: asWallTime(start + this.pausedMs + this.height + 1),
      proposer: this.proposer,
    });
    if (extension === null) throw new Error('none of these bundles may stand there');
    const again = this.chainState.extend([], extension.block);
    if ('refused' in again) throw new Error(again.refused);
    const { block } = extension;
    this.blocks.push({ block, certificate: this.certify(block), epoch: this.epoch });
    this.chainState.apply(again);
    if (this.chainState.ended === null) return block;
    this.chainState = this.chainState.beginNextEpoch();
    this.documents.push(this.epoch);
    return block;
  }

  /** The newest checkpoint, signed by a quorum of its epoch; with its state. */
  state: FetchedState | null = null;
  readonly #chunks = new Map<number, Bytes>();

  /** Takes a checkpoint at the head. */
  checkpoint(): FetchedState {
    const { document, head, height } = this.chainState;
    const { stateDigest, logRoot, changed } = this.chainState.checkpoint();
    for (const { chunk, bytes } of changed) this.#chunks.set(chunk, bytes);
    const position = {
      epoch: document.epoch,
      height,
      hash: head.hash,
      logRoot,
      memberSetHash: document.hash,
      stateDigest,
    };
    const message = checkpointSigningBytes(document.chainId, position);
    const { quorum } = quorumsOf(document);
    const signatures = document.members.slice(0, quorum).map(({ id, publicKey }) => ({
      replica: id,
      signature: signerOf(publicKey).sign(message),
    }));
    const { headerBytes } = this.blocks.at(-1)!.block;
    this.state = { certificate: { ...position, signatures }, headerBytes, chunks: new Map(this.#chunks) };
    return this.state;
  }

  /** Returns a chunk of the state, as a node serves it. */
  chunk({ height, chunk }: Pick<StateHere, 'height' | 'chunk'>): StateHere {
    const { state } = this;
    if (state === null || state.certificate.height !== height)
      return { kind: 'state-here', height, chunk, found: null };
    const bytesAt = (at: number) => state.chunks.get(at) ?? new Uint8Array(0);
    const leaves = Array.from({ length: STATE_CHUNKS }, (_, at) => leafHash(sha256, bytesAt(at)));
    const proof = inclusionProof(sha256, leaves, chunk);
    return { kind: 'state-here', height, chunk, found: { bytes: bytesAt(chunk), proof } };
  }

  /** Ordinary blocks. */
  idle(count: number): this {
    for (let i = 0; i < count; i++) this.decide(this.bundle(`transaction ${this.height + 1}`));
    return this;
  }

  /** Ends the epoch with this control transaction. */
  end(draft: Draft): EpochDocument {
    this.decide(this.bundle(controlFor(this.epoch, draft)));
    return this.epoch;
  }

  /** [REC-24] Continues after the block at which a recovery ended the epoch; discards the blocks above it. */
  recover(next: EpochDocument): void {
    this.blocks.length = next.start.height;
    const chainState = new ChainState({ crypto: native, genesis: this.genesis });
    for (const { block } of this.blocks) {
      const extension = chainState.extend([], block);
      if ('refused' in extension) throw new Error(extension.refused);
      chainState.apply(extension);
    }
    this.chainState = chainState.beginNextEpoch(next);
    this.documents.push(next);
  }

  /** Returns a certificate signed by the first q members of the epoch. */
  certify(block: Block, epoch: EpochDocument = this.epoch, view = 0): Certificate {
    if (isByzantine(epoch.protocol)) return this.#signed('commit', block, epoch, view);
    // In crash-fault mode one member states the decision (CFT-PR-1).
    const position = { epoch: epoch.epoch, height: block.header.height, hash: block.hash };
    const signature = signerOf(epoch.members[0]!.publicKey).sign(decidedSigningBytes(epoch.chainId, position));
    return { phase: 'decided', view: asView(0), ...position, signatures: [{ replica: asReplicaId(0), signature }] };
  }

  prepare(block: Block, epoch: EpochDocument = this.epoch, view = 0): Certificate {
    return this.#signed('prepare', block, epoch, view);
  }

  #signed(phase: 'prepare' | 'commit', { header, hash }: Block, epoch: EpochDocument, view: number): Certificate {
    const position = { phase, epoch: epoch.epoch, view: asView(view), height: header.height, hash };
    const message = voteSigningBytes(epoch.chainId, position);
    const { quorum } = quorumsOf(epoch);
    return {
      ...position,
      signatures: epoch.members.slice(0, quorum).map(({ id, publicKey }) => ({
        replica: id,
        signature: signerOf(publicKey).sign(message),
      })),
    };
  }

  /** [EPO-28] Returns a block's place, given the epoch proofs up to `known`. Null if none is needed or possible. */
  inclusionAt(height: number, known: number = this.epoch.epoch): EpochInclusion | null {
    const end = this.documents[this.blocks[height - 1]!.epoch.epoch + 1];
    if (end === undefined || end.epoch > known || end.start.height === height) return null;
    return inclusionIn(
      this.blocks.slice(0, end.start.height).map(({ block }) => block.header),
      height,
    );
  }

  /** The encoded proofs of all ended epochs. */
  get links(): Bytes[] {
    return this.blocks.flatMap(({ block, certificate, epoch }) => {
      const control = block.bundles[0]?.transactions[0];
      const isEnd =
        control !== undefined && Buffer.from(control).subarray(0, 16).toString('latin1') === 'synod-v1:control';
      return isEnd ? [encodeEnd(epoch, { headerBytes: block.headerBytes, certificate, control })] : [];
    });
  }
}

const known = new Map<string, SimulationKey>();
for (const name of [...'abcdefghijklmnop'].flatMap((letter) => [letter, `${letter}2`, `${letter}3`]))
  known.set(toHex(replicaKey(name).publicKey), replicaKey(name));

/** Returns a replica's secret key. Knows the names a to p, with suffixes 2 and 3 for later keys. */
export function signerOf(publicKey: Bytes): SimulationKey {
  const key = known.get(toHex(publicKey));
  if (key === undefined) throw new Error('a key of no name');
  return key;
}

const abc = ['a', 'b', 'c'];
export const remove = (name: string): Change => ({ change: 'remove-member', name });
export const set = (
  parameter: 'blockBytesMax' | 'heartbeatMs' | 'checkpointInterval' | 'transactionBytesMax',
  value: number,
): Change => ({
  change: 'set-parameter',
  parameter,
  value,
});

/** Four members, then five, then other keys, then four: a history of five epochs. */
export function longWorld(): EpochWorld {
  const world = new EpochWorld();
  world.idle(2).end({ changes: [adding('e')], by: abc, joins: { e: 1 } });
  world.idle(1).end({ changes: [rekey('a', 'a2')], by: ['a', 'b', 'c', 'd'], joins: { a2: 3 } });
  world.end({ changes: [remove('b'), set('blockBytesMax', 262_144)], by: ['a', 'c', 'd', 'e'] });
  world.idle(2).end({ changes: [{ change: 'set-policy', policy: { signatures: 2 } }], by: ['a', 'c', 'd'] });
  world.idle(1);
  return world;
}
