// The verification context of every epoch that a replica has reached: its members' keys, and cached results. All
// replicas of a cluster share one instance, so a message is verified once for each epoch, and not once for each
// receiver.
//
// The contexts are the daemon's (daemon/loop/frame-decoder.ts). This file also fetches and verifies the blocks and
// checkpoints that a simulated observer takes from other nodes.

import { toHex } from '../../../crypto/bytes.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { verifyContextOf } from '../../../daemon/loop/frame-decoder.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { isAuxiliaryAt } from '../../../protocol/base/modes.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { gapAt } from '../../../protocol/chain/gaps.ts';
import { STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import type { FetchedState } from '../../../protocol/engine/observer.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import type { VerifyContext } from '../../../protocol/verify/verify.ts';
import {
  type SeenSignatures,
  verifyCertificate,
  verifyCheckpoint,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import type { CertifiedBlock, ReplicaMessage, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import { asVerified } from '../../../protocol/wire/replica-messages.ts';
import { originOf, signingFactsOf } from '../signing-facts.ts';
import type { SimReplica } from './replica.ts';

type Verification = ReturnType<typeof verifyMessage>;

interface KnownEpoch {
  readonly context: VerifyContext;
  /** A message that travels as an object is verified once per epoch, not once per receiver. */
  readonly results: WeakMap<SignedMessage<ReplicaMessage>, Verification>;
}

export class KnownEpochs {
  readonly #crypto: Crypto;
  /** All replicas share one cache of valid signatures. */
  readonly #seen: SeenSignatures | undefined;
  readonly #epochs = new Map<number, KnownEpoch>();
  /** Replacement keys, by public key. */
  readonly #newKeys = new Map<string, SimulationKey>();

  constructor(crypto: Crypto, seen: SeenSignatures | undefined) {
    this.#crypto = crypto;
    this.#seen = seen;
  }

  know(document: EpochDocument): void {
    const { epoch } = document;
    if (this.#epochs.has(epoch)) return;
    const context = verifyContextOf(document, this.#crypto, this.#seen);
    this.#epochs.set(epoch, { context, results: new WeakMap() });
  }

  /** Undefined if no replica has reached the epoch. */
  contextOf(epoch: number): VerifyContext | undefined {
    return this.#epochs.get(epoch)?.context;
  }

  /** [CHP-11] True if the node has skipped this block as an auxiliary. It never calls that block pruned. */
  hasSkippedAsAuxiliary({ id, disk }: SimReplica, height: number): boolean {
    const gap = gapAt(disk.gaps, height);
    const documents = [...this.#epochs.values()].map(({ context }) => context.document);
    return gap !== undefined && isAuxiliaryAt(documents, `node-${id}`, gap.to);
  }

  /** Registers a future key of a replica. */
  bringKey(key: SimulationKey): void {
    this.#newKeys.set(toHex(key.publicKey), key);
  }

  keyOf(publicKey: Uint8Array): SimulationKey | undefined {
    return this.#newKeys.size === 0 ? undefined : this.#newKeys.get(toHex(publicKey));
  }

  /** Returns the public key that signed a message. */
  senderKey(signed: SignedMessage<ReplicaMessage>): Uint8Array | undefined {
    return this.contextOf(originOf(signed) ?? 0)?.members[signed.sender]?.publicKey;
  }

  /** Returns what `verifyMessage` returns in this epoch, which some replica must have reached. */
  verify(epoch: number, signed: SignedMessage<ReplicaMessage>): Verification {
    const facts = signingFactsOf(signed);
    if (facts?.trusted === true && facts.epoch === epoch) return asVerified(signed);

    const { context, results } = this.#epochs.get(epoch)!; // as required
    const result = results.get(signed) ?? verifyMessage(signed, context);
    results.set(signed, result);
    return result;
  }

  /** [EPO-17] Blocks from this height on; their last certificate is checked, as a client does. */
  certified(node: SimReplica, from: number): readonly CertifiedBlock[] {
    const blocks: CertifiedBlock[] = [];
    // With a wide window, the next certificate may lie beyond one answer.
    while ((blocks.at(-1)?.certificate ?? null) === null) {
      const next = from + blocks.length;
      const answer = node.answer({ kind: 'fetch-blocks', from: asHeight(next), to: asHeight(next + 20) });
      if (answer?.kind !== 'blocks' || answer.blocks.length === 0) return [];
      blocks.push(...answer.blocks);
    }
    const certificate = blocks.at(-1)?.certificate ?? null;
    const context = certificate === null ? undefined : this.contextOf(certificate.epoch);
    return context !== undefined && certificate !== null && verifyCertificate(certificate, context) === null
      ? blocks
      : [];
  }

  /**
   * [EPO-20] Returns the node's stable checkpoint with its state. Verifies the signatures;
   * the installer verifies the digest.
   */
  certifiedState(node: SimReplica): FetchedState | null {
    const proof = node.answer({ kind: 'fetch-checkpoint' });
    if (proof?.kind !== 'checkpoint-proof') return null;
    const { checkpoint: certificate, headerBytes } = proof;
    const context = this.contextOf(certificate.epoch);
    if (context === undefined || verifyCheckpoint(certificate, context) !== null) return null;
    const chunks = new Map<number, Uint8Array>();
    for (let chunk = 0; chunk < STATE_CHUNKS; chunk++) {
      const answer = node.answer({ kind: 'fetch-state', height: certificate.height, chunk });
      if (answer?.kind !== 'state-chunk') return null;
      chunks.set(chunk, answer.bytes);
    }
    return { certificate, headerBytes, chunks };
  }
}
