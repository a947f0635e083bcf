// Signs and verifies for each replica, with its key of its current epoch. cluster.ts gives these functions to the
// replicas.
//
// With real signatures, every message is encoded as the daemon's frame, and each receiver decodes and verifies it. With
// stand-in signatures (signatures.ts), messages are passed as objects and verified once for each epoch. Verification is
// skipped only for an object that a member of the receiver's epoch signed here, and that contains no proofs. So a
// liar's forged certificate still meets the real verifier.

import type { Bytes } from '../../../crypto/bytes.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { decidedSigningBytes } from '../../../protocol/base/certificate.ts';
import type { Hash, ReplicaId } from '../../../protocol/base/types.ts';
import { openFrame, signingBytes, type VerifyContext, verifyMessage } from '../../../protocol/verify/verify.ts';
import { decodeFrame, encodeFrame, encodePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import {
  asVerified,
  type ReplicaMessage,
  type SignedMessage,
  type Verified,
} from '../../../protocol/wire/replica-messages.ts';
import { numberedIn, withSigningFacts } from '../signing-facts.ts';
import type { KnownEpochs } from './epochs.ts';
import type { SimReplica, Surroundings } from './replica.ts';
import { PLAIN_KINDS } from './signatures.ts';

export interface SignersOptions {
  readonly epochs: KnownEpochs;
  readonly chainId: Hash;
  readonly isReal: boolean;
  /** The initial keys, by node number. */
  readonly keys: readonly SimulationKey[];
  /** Undefined while the nodes are being made. */
  readonly nodeOf: (id: number) => SimReplica | undefined;
  readonly refused: (at: ReplicaId, from: ReplicaId, code: string, kind: string) => void;
}

export class Signers {
  readonly #options: SignersOptions;

  constructor(options: SignersOptions) {
    this.#options = options;
  }

  /** Returns the signers of other hosts with the same names: each host signs and checks in its own epoch. */
  among(hostOf: SignersOptions['nodeOf']): Signers {
    return new Signers({ ...this.#options, nodeOf: (id) => hostOf(id) ?? this.#options.nodeOf(id) });
  }

  get surroundings(): Pick<Surroundings, 'sign' | 'verify' | 'verifyBytes' | 'signDecided'> {
    return {
      sign: (id, message, payload, bytes) => this.sign(id, message, payload, bytes),
      verify: (id, signed) => this.verified(id, signed),
      verifyBytes: (id, bytes) => this.verifiedBytes(id, bytes),
      signDecided: (id, position) => this.keyOf(id).sign(decidedSigningBytes(this.#options.chainId, position)),
    };
  }

  /** The key of a node in its epoch. */
  keyOf(id: number): SimulationKey {
    const { nodeOf, epochs, keys } = this.#options;
    const { epoch, member } = nodeOf(id)!;
    const publicKey = member === null ? undefined : epoch.members[member]?.publicKey;
    return (publicKey && epochs.keyOf(publicKey)) ?? keys[id]!;
  }

  sign<M extends ReplicaMessage>(
    id: ReplicaId,
    message: M,
    payload = encodePayload(message),
    bytes = signingBytes(this.#options.chainId, message, payload),
  ): Verified<M> {
    const { isReal, nodeOf } = this.#options;
    const signature = this.keyOf(id).sign(bytes);
    const { member } = nodeOf(id)!;
    const { epoch } = this.#contextAt(id);
    // The receiver gets this same object, so it need not verify a member's signature.
    const trusted = !isReal && member !== null && PLAIN_KINDS.has(message.kind);
    return withSigningFacts(asVerified({ sender: member ?? id, message, payload, signature }), { epoch, trusted });
  }

  frameOf(signed: SignedMessage<ReplicaMessage>): Bytes {
    const { message, payload, sender, signature } = signed;
    const key = this.#options.epochs.senderKey(signed) ?? this.keyOf(sender).publicKey;
    return encodeFrame({ kind: message.kind, payload, sender: key, signature });
  }

  verified(at: ReplicaId, signed: SignedMessage<ReplicaMessage>): Verified<ReplicaMessage> | null {
    const { epochs, isReal, refused } = this.#options;
    if (isReal) return this.verifiedBytes(at, this.frameOf(signed));
    const result = epochs.verify(this.#contextAt(at).epoch, signed);
    if (typeof result !== 'string') return result;
    refused(at, signed.sender, result, signed.message.kind);
    return null;
  }

  verifiedBytes(at: ReplicaId, bytes: Bytes): Verified<ReplicaMessage> | null {
    const context = this.#contextAt(at);
    const frame = decodeFrame(bytes);
    const signed = isRefusal(frame) ? frame : openFrame(frame, context);
    const verified = isRefusal(signed) ? signed : verifyMessage(signed, context);
    if (!isRefusal(verified)) return numberedIn(context.epoch, verified);
    const from = isRefusal(signed) ? at : signed.sender;
    const kind = isRefusal(frame) ? 'frame' : frame.kind;
    this.#options.refused(at, from, verified.refused, kind);
    return null;
  }

  /** Returns the verification context of this node's epoch. */
  #contextAt(id: number): VerifyContext {
    const { epochs, nodeOf } = this.#options;
    return epochs.contextOf(nodeOf(id)?.epoch.epoch ?? 0)!; // the node has reached this epoch
  }
}
