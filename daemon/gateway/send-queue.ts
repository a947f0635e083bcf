// Collects one connection's admissions and receipts during a turn of the event loop, and sends them in as few frames as
// possible, because a frame can cost a signature.
//
// A flush sends the admissions before the receipts. The answer to a query flushes first, so it never overtakes a
// receipt that was made earlier.

import type { Bytes } from '../../crypto/bytes.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import type { BundleAdmission, QueryAnswer, QueryBundle, WireReceipt } from '../../protocol/wire/client-messages.ts';
import { ADMISSIONS_MAX, certificateBytesMax, RECEIPTS_MAX } from '../../protocol/wire/codec.ts';
import { type OnFailure, runCatching } from './failures.ts';
import type { FrameSigner } from './frame-signer.ts';

/** The receipts of one message fill at most half a frame, so that the first one arrives early. */
const receiptsBytesMax = 512 << 10;

export class AnswerQueue {
  readonly #signer: FrameSigner;
  readonly #send: (frame: Bytes) => void;
  readonly #onFailure: OnFailure;
  #admissions: BundleAdmission[] = [];
  #receipts: WireReceipt[] = [];
  #scheduled: NodeJS.Immediate | null = null;

  constructor(options: {
    readonly signer: FrameSigner;
    readonly send: (frame: Bytes) => void;
    readonly onFailure: OnFailure;
  }) {
    this.#onFailure = options.onFailure;
    this.#signer = options.signer;
    this.#send = options.send;
  }

  queueAdmission(admission: BundleAdmission): void {
    this.#admissions.push(admission);
    this.#scheduleFlush();
  }

  queueReceipts(receipts: readonly WireReceipt[]): void {
    for (const receipt of receipts) this.#receipts.push(receipt);
    this.#scheduleFlush();
  }

  /** Sends the answer to a query at once, after all queued messages. */
  sendQueryAnswer(answer: QueryAnswer, receipt: WireReceipt | null): void {
    this.flush();
    this.#send(this.#signer.signFrame({ kind: 'receipts', answer, receipts: receipt === null ? [] : [receipt] }));
  }

  /**
   * [AUTH-5] Answers that no block was searched.
   * The connection stays open, because a client that may not read may still await receipts.
   */
  sendEmptyQueryAnswer({ question, digest }: QueryBundle, height: Height): void {
    this.sendQueryAnswer({ question, digest, lowest: asHeight(height + 1), height }, null);
  }

  flush(): void {
    runCatching(() => this.#sendAllQueued(), this.#onFailure);
  }

  #sendAllQueued(): void {
    if (this.#scheduled !== null) clearImmediate(this.#scheduled);
    this.#scheduled = null;

    const admissions = this.#admissions;
    const receipts = this.#receipts;
    this.#admissions = [];
    this.#receipts = [];

    for (let start = 0; start < admissions.length; start += ADMISSIONS_MAX) {
      const some = admissions.slice(start, start + ADMISSIONS_MAX);
      this.#send(this.#signer.signFrame({ kind: 'admissions', admissions: some }));
    }

    for (let start = 0; start < receipts.length;) {
      let end = start;
      for (let bytes = 0; end < receipts.length && end - start < RECEIPTS_MAX; end++) {
        bytes += receiptBytesMax(receipts[end]!);
        if (bytes > receiptsBytesMax && end > start) break;
      }

      this.#send(this.#signer.signFrame({ kind: 'receipts', answer: null, receipts: receipts.slice(start, end) }));
      start = end;
    }
  }

  clear(): void {
    if (this.#scheduled !== null) clearImmediate(this.#scheduled);
    this.#scheduled = null;
    this.#admissions = [];
    this.#receipts = [];
  }

  #scheduleFlush(): void {
    this.#scheduled ??= setImmediate(() => this.flush());
  }
}

/** Upper bounds of the encoding: a receipt's digest and numbers, the prefix of a header, and a hash with its prefix. */
const RECEIPT_FIXED_BYTES = 64;
const HEADER_PREFIX_BYTES = 3;
const ENCODED_HASH_BYTES = 34;

function receiptBytesMax({ links, certificate, proof }: WireReceipt): number {
  const certified = certificateBytesMax(certificate.signatures.length);
  const headers = (links.length + 1) * (HEADER_BYTES + HEADER_PREFIX_BYTES);
  return RECEIPT_FIXED_BYTES + headers + certified + proof.length * ENCODED_HASH_BYTES;
}
