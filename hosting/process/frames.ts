// [APP-15] Frames for the messages between a node, a supervisor and an application. The other end may be hostile.
//
// A frame is its length, the length of its JSON, the JSON, and then the byte strings that the JSON refers to.
// For example, `{ hash }` becomes `{"hash":{"$bytes":32}}` and 32 bytes. Long texts travel as bytes too, because
// parsing JSON is slow. Both lengths are checked before any memory is allocated. A reader that spends more than a
// quarter of its time on frames pauses the stream, so a flood of messages cannot starve the replica.
//
// V8's serialization is not used, because it would let the sender choose what the node allocates.

import type { Duplex } from 'node:stream';
import { isWellFormed } from '../../crypto/utf8.ts';

const HEAD_BYTES = 8;
/** Holds the results of a block in which every transaction is refused with the longest code. */
const FRAME_BYTES_MAX = 32 << 20;
export const ANSWER_JSON_MAX = 8 << 10;
export const CALL_JSON_MAX = 1 << 20;
const INLINE_CHARS_MAX = 256;
/** A reader spends at most one part in this many of its time on frames, after a burst. */
const TIME_PARTS = 4;
const BURST_MS = 200;

export function sendFrame(stream: Duplex, message: object, sent?: (error?: Error | null) => void): void {
  const parts: Uint8Array[] = [];
  const addAttachment = (kind: string, bytes: Uint8Array) => {
    parts.push(bytes);
    return { [kind]: bytes.length };
  };
  const extractAttachments = (value: unknown): unknown => {
    if (value instanceof Uint8Array) return addAttachment('$bytes', value);
    if (typeof value === 'string' && value.length > INLINE_CHARS_MAX && isWellFormed(value))
      return addAttachment('$text', Buffer.from(value));
    // Data that looks like a reference must not be taken for one.
    const escapeKey = (name: string) => (name.startsWith('$') ? `$${name}` : name);
    return mapChildren(value, extractAttachments, escapeKey);
  };

  const json = Buffer.from(JSON.stringify(extractAttachments(message)));
  const frame = Buffer.concat([Buffer.alloc(HEAD_BYTES), json, ...parts]);
  frame.writeUInt32BE(frame.length - HEAD_BYTES, 0);
  frame.writeUInt32BE(json.length, 4);
  stream.write(frame, sent);
}

/**
 * Calls `onMessage` for each message.
 * A malformed frame, or an exception in `onMessage`, destroys the stream with an error.
 */
export function readFrames(stream: Duplex, jsonMax: number, onMessage: (message: unknown) => void): void {
  let target = Buffer.alloc(HEAD_BYTES);
  let filled = 0;
  /** Zero while `target` is a head. */
  let jsonBytes = 0;
  let paidUntil = 0;

  const onBufferFilled = () => {
    if (jsonBytes > 0) {
      onMessage(decodeMessage(target, jsonBytes));
      [jsonBytes, target] = [0, Buffer.alloc(HEAD_BYTES)];
      return;
    }

    const bytes = target.readUInt32BE(0);
    jsonBytes = target.readUInt32BE(4);
    if (jsonBytes === 0 || jsonBytes > Math.min(bytes, jsonMax) || bytes > FRAME_BYTES_MAX)
      throw new Error('a frame is malformed or too large');
    target = Buffer.alloc(bytes);
  };

  stream.on('data', (chunk: Buffer) => {
    const began = performance.now();
    try {
      for (let at = 0; at < chunk.length && !stream.destroyed;) {
        const copied = chunk.copy(target, filled, at);
        at += copied;
        filled = (filled + copied) % target.length;
        if (filled === 0) onBufferFilled();
      }
    } catch (error) {
      stream.destroy(error as Error);
    }

    paidUntil = Math.max(paidUntil, began) + TIME_PARTS * Math.min(performance.now() - began, BURST_MS);
    if (paidUntil - began < BURST_MS) return;
    stream.pause();
    setTimeout(() => stream.resume(), paidUntil - began - BURST_MS / 2);
  });
}

function decodeMessage(frame: Buffer, jsonBytes: number): unknown {
  let at = jsonBytes;
  const takeBytes = (length: number) => {
    if (!Number.isInteger(length) || length < 0 || at + length > frame.length) throw new Error('a frame is malformed');
    at += length;
    return frame.subarray(at - length, at);
  };
  const restoreAttachments = (value: unknown): unknown => {
    const { $bytes, $text } = Object(value);
    if ($bytes !== undefined) return new Uint8Array(takeBytes($bytes));
    if ($text !== undefined) return takeBytes($text).toString();
    return mapChildren(value, restoreAttachments, (name) => name.replace(/^\$/, ''));
  };

  return restoreAttachments(JSON.parse(frame.toString('utf8', 0, jsonBytes)));
}

function mapChildren(value: unknown, map: (value: unknown) => unknown, mapKey: (name: string) => string): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map(map);
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [mapKey(name), map(each)]));
}
