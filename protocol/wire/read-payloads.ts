// The payloads of reads in crash-fault mode, field by field as in docs/reference/wire.md, "Kinds".

import type { Bytes } from '../../crypto/bytes.ts';
import { encodeMsgpack } from '../base/msgpack.ts';
import type { Fields } from './fields.ts';
import type { ReadMessage } from './replica-messages.ts';

export function encodeReadPayload(message: ReadMessage): Bytes {
  const { kind, epoch, ballot, round } = message;
  return encodeMsgpack(kind === 'read-query' ? [epoch, ballot, round] : [epoch, ballot, round, message.height]);
}

export function readRead(kind: ReadMessage['kind'], fields: (count: number) => Fields): ReadMessage {
  const f = fields(kind === 'read-query' ? 3 : 4);
  const head = { epoch: f.epoch('epoch'), ballot: f.view('ballot', 1), round: f.uint('round', undefined, 1) };
  return kind === 'read-query' ? { kind, ...head } : { kind, ...head, height: f.height('height') };
}
