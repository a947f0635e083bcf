// Writes an observer's records while the next blocks are verified, so that the disk and the processor work in parallel.
// Records that arrive during a write share the next write. They stay in memory until then, so their number is bounded.

import type { LogRecord } from '../../protocol/chain/log-records.ts';
import { bulkBytesMin } from '../../storage/bulk.ts';
import { isDamage } from '../../storage/errors.ts';
import { MinorGcTrigger } from '../transport/minor-gc.ts';

/** Records that wait for a disk that does not keep up. */
const UNWRITTEN_RECORDS_MAX = 1_024;
/** Payload bytes of the blocks among them. */
const UNWRITTEN_BYTES_MAX = 16 << 20;
/**
 * The size of a write while the observer is far behind.
 * Small writes are slow, because each step waits for a busy thread.
 */
const BULK_BYTES = 4 * bulkBytesMin;
const BULK_RECORDS = UNWRITTEN_RECORDS_MAX / 2;

export class ObserverWriter {
  /** The records of the next write. */
  readonly unwritten: LogRecord[] = [];
  readonly #writeRecords: (records: readonly LogRecord[]) => Promise<unknown>;
  readonly #isBehind: () => boolean;
  readonly #gcTrigger = new MinorGcTrigger();
  /** Payload bytes of the blocks that wait or are being written. */
  #bytes = 0;
  #writing: Promise<unknown> | null = null;

  constructor(write: (records: readonly LogRecord[]) => Promise<unknown>, isBehind: () => boolean) {
    this.#writeRecords = write;
    this.#isBehind = isBehind;
  }

  /** Takes records that must be written together. Resolves when there is room for more. */
  async add(records: readonly LogRecord[], payloadBytes: number): Promise<void> {
    this.unwritten.push(...records);
    this.#bytes += payloadBytes;
    // The frames arrived in chunks, which are garbage now.
    this.#gcTrigger.countGarbage(payloadBytes);
    this.#startWriteIfDue();

    const isFull = () => this.unwritten.length > UNWRITTEN_RECORDS_MAX || this.#bytes > UNWRITTEN_BYTES_MAX;
    while (this.#writing !== null && isFull()) await this.#writing;
  }

  /** Resolves when all records are durable. */
  async flush(): Promise<void> {
    for (this.#maybeStartWrite(); this.#writing !== null; this.#maybeStartWrite()) await this.#writing;
  }

  /** When the observer is far behind, waits until the blocks are worth their own files. */
  #startWriteIfDue(): void {
    if (!this.#isBehind() || this.#bytes >= BULK_BYTES || this.unwritten.length > BULK_RECORDS) this.#maybeStartWrite();
  }

  #maybeStartWrite(): void {
    if (this.#writing !== null || this.unwritten.length === 0) return;

    const taken = this.#bytes;
    this.#writing = this.#writeRecords(this.unwritten.splice(0)).finally(() => {
      this.#bytes -= taken;
      this.#writing = null;
      this.#startWriteIfDue();
    });
    // The healer knows of the damage, and ends this role [DMG-3].
    this.#writing.catch((error) => isDamage(error) || Promise.reject(error));
  }
}
