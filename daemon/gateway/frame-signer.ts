// Encodes and signs the frames for clients. A message that proves itself, such as a certified block, carries zeros
// instead of a signature.
//
// A signature takes about 50 us, the most expensive part of an answer. So callers put the output of one turn of the
// event loop into one message (send-queue.ts). The node's key signs these frames as statements, which the vote guard
// need not record.

import type { Bytes } from '../../crypto/bytes.ts';
import { type GatewayMessage, needsNoSignature } from '../../protocol/wire/client-messages.ts';
import { followBlocksPayload } from '../../protocol/wire/client-payloads.ts';
import { encodeFrame, writeFrame } from '../../protocol/wire/frame.ts';
import { encodePayload } from '../../protocol/wire/payload.ts';

/** [WIRE-18] Stands in for the signature of a frame whose content proves itself. */
const unsigned = new Uint8Array(64);

/** The guard's function for signing statements that are not votes. */
export type SignStatement = (kind: string, payload: Bytes) => Bytes;

export interface FrameSigner {
  signFrame(message: GatewayMessage): Bytes;
}

export function createFrameSigner(options: {
  /** Called for each frame, because the key may change with the epoch. */
  readonly publicKey: () => Bytes;
  readonly signStatement: SignStatement;
}): FrameSigner {
  const { publicKey, signStatement } = options;
  return {
    signFrame(message) {
      const { kind } = message;
      if (kind === 'follow-blocks')
        return writeFrame({
          kind,
          payload: followBlocksPayload(message.blocks),
          sender: publicKey(),
          signature: unsigned,
        });

      const payload = encodePayload(message);
      return encodeFrame({
        kind: message.kind,
        payload,
        sender: publicKey(),
        signature: needsNoSignature(message) ? unsigned : signStatement(message.kind, payload),
      });
    },
  };
}
