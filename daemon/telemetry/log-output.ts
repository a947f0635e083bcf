// Writes log lines to a file or a pipe without blocking the event loop. The lines of one turn share one write. If the
// reader stalls or the disk is full, up to 4 MiB wait and further lines are lost, but no vote is delayed.
//
// Pending lines must not keep a failed process alive, because it is restarted only after it exits. So the retry timer
// does not hold the process, and the final `flush` gives up after a second.

import { write, writeSync } from 'node:fs';

/** The buffer limit for a stalled reader. Further lines are dropped. */
const waitingBytesMax = 4 << 20;
/** How long the last lines may take, once the process ends. */
const flushMsMax = 1_000;
const retryMs = 10;

export class LogOutput {
  readonly #file: number;
  #waiting: Buffer[] = [];
  #bytes = 0;
  #scheduled = false;

  constructor(file: number) {
    this.#file = file;
  }

  write(line: string): void {
    const bytes = Buffer.from(line);
    if (this.#bytes + bytes.length > waitingBytesMax) return;
    this.#waiting.push(bytes);
    this.#bytes += bytes.length;

    if (this.#scheduled) return;
    this.#scheduled = true;
    // All lines of a turn go in one write. If the process ends in this turn, `flush` still has them.
    setImmediate(() => this.#writeBuffered());
  }

  #writeBuffered(): void {
    const bytes = this.#takeBufferedBytes();
    if (bytes.length === 0) {
      this.#scheduled = false;
      return;
    }

    write(this.#file, bytes, (error, written) => {
      this.#requeueUnwritten(bytes.subarray(error === null ? written : 0));
      if (error === null) this.#writeBuffered();
      else if (isPipeFull(error)) setTimeout(() => this.#writeBuffered(), retryMs).unref();
      // No reader, or no space: the next line tries again.
      else this.#scheduled = false;
    });
  }

  /** Writes the remaining lines just before the process exits. Gives up on an error or a timeout. */
  flush(): void {
    const end = performance.now() + flushMsMax;
    let bytes = this.#takeBufferedBytes();
    while (bytes.length > 0 && performance.now() < end) {
      try {
        bytes = bytes.subarray(writeSync(this.#file, bytes));
      } catch (error) {
        if (!isPipeFull(error)) return;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retryMs);
      }
    }
  }

  #takeBufferedBytes(): Buffer {
    const bytes = Buffer.concat(this.#waiting);
    this.#waiting = [];
    this.#bytes = 0;
    return bytes;
  }

  #requeueUnwritten(bytes: Buffer): void {
    if (bytes.length === 0) return;
    this.#waiting.unshift(bytes);
    this.#bytes += bytes.length;
  }
}

/** True if the error comes from a pipe with a slow reader. */
const isPipeFull = (error: unknown): boolean => error instanceof Error && 'code' in error && error.code === 'EAGAIN';
