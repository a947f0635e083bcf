// Tracks the frame boundaries of a WebSocket byte stream (RFC 6455 section 5.2). connection.ts must limit how long a
// message stays unfinished, and how many control frames arrive. The parser of the `ws` library reports neither.
//
// The meter sees the same chunks as that parser, and a chunk may end anywhere, even inside a header. The meter reads
// the headers and skips the payloads, so it copies nothing. It validates nothing either: the parser refuses malformed
// frames.

import type { Bytes } from '../../crypto/bytes.ts';

const FIN = 0x80;
const CONTROL = 0x08;
const MASKED = 0x80;
const LENGTH = 0x7f;
const MASK_BYTES = 4;

/** Returns how many further bytes hold the payload's length. Two values of the short length field announce them. */
function extendedLengthBytes(shortLength: number): number {
  if (shortLength === 126) return 2;
  return shortLength === 127 ? 8 : 0;
}

export class FrameMeter {
  /** Control frames whose header has been seen. Only grows. */
  controlFrames = 0;
  /**
   * The current frame's header: bytes read, total size (known from the second byte), and the end of the length field.
   */
  #headerRead = 0;
  #headerLength = 2;
  #lengthEnd = 2;
  #firstByte = 0;
  /** The payload length as it is being read, then what is left of the payload. */
  #payload = 0;
  /** A data message has begun and its last frame has not ended. */
  #isInMessage = false;
  /** Payload bytes of the open message. */
  #messageBytes = 0;
  /** Counts messages and lone control frames, to distinguish one unfinished message from the next. */
  #started = 0;
  /** The message that was unfinished after the last chunk, when its timer started, and its size at that time. */
  #unfinished: { readonly started: number; readonly since: number; readonly bytes: number } | undefined;

  /** Bytes received of the unfinished message. They stay in memory until it is complete. */
  get messageBytes(): number {
    return this.#isInMessage ? this.#messageBytes : 0;
  }

  /** Returns for how long the unfinished message has been arriving, in ms; 0 if there is none. */
  messageAgeMs(now: number): number {
    return this.#isInMessage ? now - (this.#unfinished?.since ?? now) : 0;
  }

  push(chunk: Bytes, now: number): void {
    this.#scanChunk(chunk);
    if (!this.#isInMessage && this.#headerRead === 0) this.#unfinished = undefined;
    else if (this.#unfinished?.started !== this.#started) this.restartMessageTimer(now);
  }

  /** Restarts the timer of an unfinished message, after this side has paused reading. */
  restartMessageTimer(now: number): void {
    if (this.#isInMessage || this.#headerRead > 0)
      this.#unfinished = { started: this.#started, since: now, bytes: this.#messageBytes };
  }

  /**
   * True if the current message arrives slower than `bytesPerSecond`, after `graceMs`.
   * Pings inside the message do not count.
   */
  isMessageTooSlow(now: number, bytesPerSecond: number, graceMs: number): boolean {
    if (this.#unfinished === undefined) return false;
    const counted = now - this.#unfinished.since - graceMs;
    return counted > 0 && (this.#messageBytes - this.#unfinished.bytes) * 1000 < counted * bytesPerSecond;
  }

  #scanChunk(chunk: Bytes): void {
    let at = 0;
    while (at < chunk.length) {
      if (this.#headerRead < this.#headerLength) {
        this.#readHeaderByte(chunk[at]!);
        at += 1;
        if (this.#headerRead < this.#headerLength) continue;
      } else {
        const taken = Math.min(this.#payload, chunk.length - at);
        this.#payload -= taken;
        at += taken;
        if ((this.#firstByte & CONTROL) === 0) this.#messageBytes += taken;
      }

      if (this.#payload === 0) this.#onFrameEnd();
    }
  }

  #readHeaderByte(byte: number): void {
    this.#headerRead += 1;
    if (this.#headerRead === 1) {
      this.#firstByte = byte;
      if (!this.#isInMessage) {
        this.#started += 1;
        this.#messageBytes = 0;
      }

      if ((byte & CONTROL) !== 0) this.controlFrames += 1;
      else this.#isInMessage = true;
    } else if (this.#headerRead === 2) {
      const length = byte & LENGTH;
      const extended = extendedLengthBytes(length);
      this.#lengthEnd = 2 + extended;
      this.#headerLength = this.#lengthEnd + ((byte & MASKED) !== 0 ? MASK_BYTES : 0);
      this.#payload = extended === 0 ? length : 0;
    } else if (this.#headerRead <= this.#lengthEnd) {
      // A length beyond 2^53 loses precision here; the parser has refused the message by then.
      this.#payload = this.#payload * 256 + byte;
    }
  }

  #onFrameEnd(): void {
    this.#headerRead = 0;
    this.#headerLength = 2;
    if ((this.#firstByte & CONTROL) === 0 && (this.#firstByte & FIN) !== 0) this.#isInMessage = false;
  }
}
