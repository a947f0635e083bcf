// Encodes and decodes the payload of any message, by passing it to the codec for its kind: handshake.ts,
// replica-payloads.ts, client-payloads.ts or layouts.ts.
//
// A payload does not name its kind, which is in the frame. A `submit` is special: its payload is the bundle itself, and
// the frame's signature is the bundle's. So only `decodeMessage`, which has the whole frame, can decode that kind.

import type { Bytes } from '../../crypto/bytes.ts';
import type { ClientMessage, GatewayMessage } from './client-messages.ts';
import { decodeFollowBlocks, decodeSubmit, encodeFollowBlocks } from './client-payloads.ts';
import type { WireContext } from './encode-bundle.ts';
import type { Frame } from './frame.ts';
import { decodeHandshakePayload, encodeHandshakePayload, type HandshakeMessage } from './handshake.ts';
import { isHandshakeKind, isReplicaKind, type Kind } from './kinds.ts';
import { decodeFlat, encodeFlat } from './layouts.ts';
import type { WireRefusal } from './refusal.ts';
import type { ReplicaMessage } from './replica-messages.ts';
import { decodeReplicaPayload, encodeReplicaPayload } from './replica-payloads.ts';

/** Everything that can be the payload of a frame. */
export type Message = ReplicaMessage | ClientMessage | GatewayMessage | HandshakeMessage;

/** Returns the bytes to sign and send. Throws if the message is invalid. */
export function encodePayload(message: Message): Bytes {
  switch (message.kind) {
    case 'hello':
    case 'auth':
    case 'rekey':
    case 'new-epoch':
      return encodeHandshakePayload(message);
    case 'submit':
      // The bundle as it was signed; the frame's sender and signature are the bundle's.
      return message.bundle.payload;
    case 'follow-blocks':
      return encodeFollowBlocks(message.blocks);
    default:
      return isReplicaMessage(message) ? encodeReplicaPayload(message) : encodeFlat(message);
  }
}

const isReplicaMessage = (message: Message): message is ReplicaMessage => isReplicaKind(message.kind);

/** Decodes a payload. A submit's bundle also needs the frame's signature, so use decodeMessage for that kind. */
export function decodePayload(
  kind: Exclude<Kind, 'submit'>,
  payload: Bytes,
  context: WireContext,
): Message | WireRefusal {
  if (isHandshakeKind(kind)) return decodeHandshakePayload(kind, payload);
  if (kind === 'follow-blocks') return decodeFollowBlocks(payload, context);
  return isReplicaKind(kind) ? decodeReplicaPayload(kind, payload, context) : decodeFlat(kind, payload);
}

/** Decodes the message in a frame of any kind. Checks only the form, and no signatures. */
export function decodeMessage({ kind, payload, signature }: Frame, context: WireContext): Message | WireRefusal {
  return kind === 'submit' ? decodeSubmit({ payload, signature }, context) : decodePayload(kind, payload, context);
}
