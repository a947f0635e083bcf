// Signs for each replica with its key of its current epoch, and gives it the daemon's frame decoder
// (daemon/loop/frame-decoder.ts) for the messages that it receives. cluster.ts gives these functions to the replicas.
//
// With real signatures, every message is encoded as the daemon's frame, and each receiver decodes and verifies
// it. Stand-in signatures (signatures.ts) allow two shortcuts, but only within the epoch in which a message was signed:
//   - The message is passed as an object, without decoding, and is verified once for all receivers.
//   - Verification is skipped for an object that a member signed here, and that contains no proofs.
// So a liar's forged certificate meets the real verifier, and a message of another epoch meets the real decoder too.

import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { createFrameDecoder } from '../../../daemon/loop/frame-decoder.ts';
import type { FrameDecoder } from '../../../daemon/loop/inbox.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { decidedSigningBytes } from '../../../protocol/base/certificate.ts';
import { asReplicaId, type Hash, type ReplicaId } from '../../../protocol/base/types.ts';
import { signingBytes, type VerifyContext, verifyMessage } from '../../../protocol/verify/verify.ts';
import { encodeFrame, encodePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import {
  asVerified,
  type ReplicaMessage,
  type SignedMessage,
  type Verified,
} from '../../../protocol/wire/replica-messages.ts';
import { memberIn, nodeOf as nodeIn } from '../membership.ts';
import { numberedIn, originOf, withSigningFacts } from '../signing-facts.ts';
import type { KnownEpochs } from './epochs.ts';
import type { SimFrame, SimReplica, Surroundings } from './replica.ts';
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

  get surroundings(): Pick<Surroundings, 'sign' | 'createDecoderFor' | 'newKeyOf' | 'hasRetiredKey' | 'signDecided'> {
    return {
      sign: (id, message, payload, bytes) => this.sign(id, message, payload, bytes),
      createDecoderFor: (replica) => this.#createDecoderFor(replica),
      newKeyOf: (replica, from, signed) => this.#newKeyOf(replica, from, signed),
      hasRetiredKey: (replica, signed) => this.#hasRetiredKey(replica, signed),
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

  #createDecoderFor({ id, epoch: document }: SimReplica): FrameDecoder<SimFrame> {
    const { epochs, isReal, refused } = this.#options;
    const { epoch } = document;
    epochs.know(document);
    const decoder = createFrameDecoder({
      verify: epochs.contextOf(epoch)!, // known now
      onRefused: (from, code, kind) => refused(id, asReplicaId(nodeIn(document, from)), code, kind),
      runVerification: (signed, context, key) =>
        key === undefined ? epochs.verify(epoch, signed) : verifyMessage(signed, context, key),
    });

    return {
      ...decoder,
      sizeOf: (frame) => ('message' in frame ? frame.payload.length : decoder.sizeOf(frame)),
      kindOf: (frame) => ('message' in frame ? frame.message.kind : decoder.kindOf(frame)),
      decode: ({ frame, ...sender }) => {
        const needsNoDecoding = !isReal && 'message' in frame && (originOf(frame) ?? epoch) === epoch;
        if (needsNoDecoding) return frame;

        const opened = decoder.decode({ ...sender, frame: 'message' in frame ? this.frameOf(frame) : frame });
        return 'message' in opened ? numberedIn(epoch, opened) : opened;
      },
    };
  }

  /** [EPO-23] Returns the key of a peer that is in a later epoch, if the receiver knows that peer by another key. */
  #newKeyOf({ epoch: own }: SimReplica, from: ReplicaId, signed: SignedMessage<ReplicaMessage>): Bytes | undefined {
    const origin = originOf(signed) ?? own.epoch;
    if (origin <= own.epoch) return undefined;

    const later = this.#options.epochs.contextOf(origin)!.document; // the signer has reached it
    const [known, current] = [own, later].map((epoch) => epoch.members[memberIn(epoch, from) ?? -1]?.publicKey);
    return known === undefined || current === undefined || equalBytes(known, current) ? undefined : current;
  }

  /** [EPO-14] True if the signer's key was a member's in an earlier epoch only, and the signature is valid. */
  #hasRetiredKey({ epoch: own }: SimReplica, signed: SignedMessage<ReplicaMessage>): boolean {
    const { epochs } = this.#options;
    const origin = originOf(signed) ?? own.epoch;
    const key = origin < own.epoch ? epochs.senderKey(signed) : undefined;
    if (key === undefined || own.members.some(({ publicKey }) => equalBytes(publicKey, key))) return false;
    return !isRefusal(epochs.verify(origin, signed));
  }

  /** Returns the verification context of this node's epoch. */
  #contextAt(id: number): VerifyContext {
    const { epochs, nodeOf } = this.#options;
    return epochs.contextOf(nodeOf(id)?.epoch.epoch ?? 0)!; // the node has reached this epoch
  }
}
