// Encodes and decodes any message, by dispatching to the replica, client or handshake codec.

import type { Bytes } from '../../crypto/bytes.ts';
import type { ClientMessage, GatewayMessage } from './client-messages.ts';
import { decodeGatewayPayload, decodeSubmit, encodeGatewayPayload } from './client-payloads.ts';
import type { WireContext } from './encode-bundle.ts';
import type { Frame } from './frame.ts';
import { decodeHandshakePayload, encodeHandshakePayload, type HandshakeMessage } from './handshake.ts';
import { isReplicaKind, type Kind } from './kinds.ts';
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
      return encodeHandshakePayload(message);
    case 'submit':
    case 'follow':
    case 'credit':
    case 'query-head':
    case 'query-bundle':
    case 'query-epochs':
    case 'query-checkpoint':
    case 'query-state':
    case 'admissions':
    case 'receipts':
    case 'follow-blocks':
    case 'follow-end':
    case 'head':
    case 'epochs':
    case 'checkpoint-here':
    case 'state-here':
    case 'query-explain':
    case 'explain-here':
    case 'query-app':
    case 'app-here':
    case 'app-statement':
      return encodeGatewayPayload(message);
    default:
      return encodeReplicaPayload(message);
  }
}

/** Decodes a payload. A submit's bundle also needs the frame's signature, so use decodeMessage for that kind. */
export function decodePayload(
  kind: Exclude<Kind, 'submit'>,
  payload: Bytes,
  context: WireContext,
): Message | WireRefusal {
  if (kind === 'hello' || kind === 'auth' || kind === 'rekey') return decodeHandshakePayload(kind, payload);
  return isReplicaKind(kind)
    ? decodeReplicaPayload(kind, payload, context)
    : decodeGatewayPayload(kind, payload, context);
}

/** Decodes the message in a frame of any kind. Checks only the form, and no signatures. */
export function decodeMessage({ kind, payload, signature }: Frame, context: WireContext): Message | WireRefusal {
  return kind === 'submit' ? decodeSubmit({ payload, signature }, context) : decodePayload(kind, payload, context);
}
