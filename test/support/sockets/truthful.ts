// A liar that tells only the truth, in the worst shape. It stands between an honest node and one connection, and
// changes only messages that prove themselves, so every signature and proof stays valid.
//
//   cut        One epoch proof for each answer, and a certificate only for every hundredth block.
//   joined     As many blocks in one frame as have come, with only the last certificate.
//   padded     Empty messages before each answer, and one epoch proof many times.
//   repeated   Everything twice.
//   slow       One message for each `PACE_MS`, which no timeout notices.
//   spread     The connection ends after a few answers.

import { type OpenSocket, openWebSocket } from '../../../client/net/socket.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { storedParameters } from '../../../protocol/chain/genesis.ts';
import type { GatewayMessage, StreamedBlock } from '../../../protocol/wire/client-messages.ts';
import {
  decodeFrame,
  decodePayload,
  encodeFrame,
  encodePayload,
  isGatewayKind,
  isRefusal,
} from '../../../protocol/wire/codec.ts';

export const shapes = ['cut', 'joined', 'padded', 'repeated', 'slow', 'spread'] as const;
export type Shape = (typeof shapes)[number];

const PACE_MS = 150;
const ANSWERS_MAX = 20;

const stripped = (block: StreamedBlock): StreamedBlock => ({ ...block, certificate: null, inclusion: null });

function cut(message: GatewayMessage): GatewayMessage {
  if (message.kind === 'epochs') return { ...message, proofs: message.proofs.slice(0, 1) };
  if (message.kind !== 'follow-blocks') return message;
  const blocks = message.blocks.map((block) =>
    (block.certificate?.height ?? 0) % 100 === 0 ? block : stripped(block),
  );
  return { ...message, blocks };
}

function padded(message: GatewayMessage): GatewayMessage[] {
  if (message.kind === 'follow-blocks') return [{ ...message, blocks: [] }, message];
  if (message.kind !== 'epochs') return [{ kind: 'epochs', from: asEpoch(1), proofs: [] }, message];
  return [{ ...message, proofs: message.proofs.map(() => message.proofs[0]!) }];
}

/** Returns the function that takes the honest node's frames for one connection. */
export function truthful(shape: Shape, deliver: (frame: Bytes) => void, close: () => void): (frame: Bytes) => void {
  const held: StreamedBlock[] = [];
  let answers = 0;
  let dueAt = 0;
  return (bytes) => {
    const frame = decodeFrame(bytes);
    // The handshake and the heads pass, so the liar looks alive.
    if (isRefusal(frame) || !isGatewayKind(frame.kind) || frame.kind === 'head') return deliver(bytes);
    const context = { sha256: native.sha256, parameters: storedParameters };
    const message = decodePayload(frame.kind, frame.payload, context) as GatewayMessage;
    const send = (each: GatewayMessage) =>
      deliver(encodeFrame({ ...frame, kind: each.kind, payload: encodePayload(each) }));
    const sendHeld = () => {
      const blocks = held.splice(0);
      send({ kind: 'follow-blocks', blocks: [...blocks.slice(0, -1).map(stripped), ...blocks.slice(-1)] });
    };
    switch (shape) {
      case 'cut':
        return send(cut(message));
      case 'joined':
        if (message.kind !== 'follow-blocks') return deliver(bytes);
        if (held.length === 0) queueMicrotask(sendHeld);
        return void held.push(...message.blocks);
      case 'padded':
        return padded(message).forEach(send);
      case 'repeated':
        return [message, message].forEach(send);
      case 'slow':
        dueAt = Math.max(dueAt, performance.now()) + PACE_MS;
        return void setTimeout(() => deliver(bytes), dueAt - performance.now()).unref();
      case 'spread':
        return ++answers > ANSWERS_MAX ? close() : deliver(bytes);
    }
  };
}

/** Returns sockets through which any real node becomes this liar. */
export const truthfulSockets =
  (shape: Shape): OpenSocket =>
  (url, events) => {
    const socket = openWebSocket(url, { ...events, message: truthful(shape, events.message, () => socket.close()) });
    return socket;
  };
