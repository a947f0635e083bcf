// Fetches a certified checkpoint and the chain state at that height from any node, for a node that cannot catch up from
// blocks. The source needs no trust: the certificate proves the state's digest, and each chunk comes with a Merkle
// proof that leads to the digest. Several chunks are requested at once, to hide the round trips.

import type { Bytes } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import type { Height } from '../../protocol/base/types.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import type { FetchedState } from '../../protocol/engine/observer.ts';
import { verifyCheckpointProof } from '../../protocol/verify/verify.ts';
import type { CheckpointHere, StateHere } from '../../protocol/wire/client-messages.ts';
import { Conversation, type ConversationRequest } from './conversation.ts';

/** Chunks requested at once: at least, and at most. Each may have almost a megabyte. */
const [IN_FLIGHT_MIN, IN_FLIGHT_MAX] = [4, 32];
/** [PBFT-CU-8] Between those numbers, the requested chunks have about this size together. */
const IN_FLIGHT_BYTES = 1 << 20;

export interface CheckpointRequest extends ConversationRequest {
  /** The checkpoint must be above this height. */
  readonly above: Height;
}

/** [EPO-20] [WIRE-36] Returns the state at the node's newest stable checkpoint, or a refusal. Never rejects. */
export function fetchCheckpoint(request: CheckpointRequest): Promise<FetchedState | { readonly refused: string }> {
  return new Promise((resolve) => {
    const { crypto, epochs, above } = request;
    let proof: CheckpointHere['proof'] = null;
    const chunks = new Map<number, Bytes>();
    let [next, largest] = [0, 0];
    const askMore = () => {
      // Only the chunks after the first have similar sizes.
      const fit = chunks.size < 2 ? 0 : Math.min(IN_FLIGHT_MAX, IN_FLIGHT_BYTES / largest);
      for (; proof !== null && next < STATE_CHUNKS && next - chunks.size < Math.max(IN_FLIGHT_MIN, fit); next++)
        talk.ask({ kind: 'query-state', height: proof.checkpoint.height, chunk: next });
    };
    /** Returns an error code if the proof is not valid. */
    const took = (given: CheckpointHere['proof']): string | undefined => {
      if (given === null) return 'checkpoint-none';
      const { checkpoint } = given;
      if (checkpoint.height <= above) return 'checkpoint-below';
      const signers = epochs.signersOf(checkpoint.epoch);
      const document = epochs.at(checkpoint.epoch);
      if (signers === undefined || document === undefined) return 'certificate-epoch';
      const problem = verifyCheckpointProof(
        { kind: 'checkpoint-proof', ...given },
        { ...signers, parameters: document.parameters, document },
      );
      proof = given;
      return problem?.refused;
    };
    const tookChunk = ({ height, chunk, found }: StateHere): string | undefined => {
      if (proof === null || height !== proof.checkpoint.height || chunk >= next || chunks.has(chunk))
        return 'state-unasked';
      // A newer checkpoint has replaced this one meanwhile.
      if (found === null) return 'state-gone';
      const leaf = leafHash(crypto.sha256, found.bytes);
      const position = {
        leaf,
        index: chunk,
        size: STATE_CHUNKS,
        proof: found.proof,
        root: proof.checkpoint.stateDigest,
      };
      if (!verifyInclusion({ sha256: crypto.sha256, ...position })) return 'state-chunk-proof';
      chunks.set(chunk, found.bytes);
      largest = Math.max(largest, found.bytes.length);
      return undefined;
    };
    const talk = new Conversation(request, {
      ready: () => talk.ask({ kind: 'query-checkpoint' }),
      message: (message) => {
        // An epoch has begun meanwhile, and the node notifies every client.
        if (message.kind === 'epochs') return;
        const problem =
          message.kind === 'checkpoint-here' && proof === null
            ? took(message.proof)
            : message.kind === 'state-here'
              ? tookChunk(message)
              : 'frame-kind';
        if (problem !== undefined) return talk.end(problem);
        if (chunks.size === STATE_CHUNKS) talk.end(null);
        else askMore();
      },
      ended: (code) => {
        if (code !== null || proof === null) return resolve({ refused: code ?? 'closed' });
        const { checkpoint: certificate, headerBytes } = proof;
        // [EPO-30] The client may have learned the end of this epoch during the download.
        const isOver = epochs.endOf(certificate.epoch) !== undefined;
        resolve(isOver ? { refused: 'certificate-span' } : { certificate, headerBytes, chunks });
      },
    });
  });
}
