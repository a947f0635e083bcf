// Cuts the proofs of some outcomes from the proof of a page of consecutive outcomes.
//
// A page has every hash that the proof of any part of it needs. A node cuts each request's part from the page of a
// block, and the SDK cuts each payment's file from that part. The result equals the ledger's own proof, byte for byte.
// Cutting verifies nothing: a part is true if the page is.

import type * as z from 'zod/mini';
import { toHex } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import { rangeProver } from '../../crypto/sparse-tree.ts';
import { OWN_PATHS, type pageAnswerSchema } from '../app-forms.ts';
import { hexToBytes } from '../json.ts';
import {
  decodeRangeProof,
  encodeRangeStart,
  type LedgerOutcome,
  outcomeLeafHash,
  parseLogHead,
} from './outcome-log.ts';

export type PageAnswer = z.output<typeof pageAnswerSchema>;

const LINE_BREAK = 0x0a;

export class ProofPage {
  readonly outcomes: readonly LedgerOutcome[];
  /** True if the log had no later outcome. */
  readonly endsLog: boolean;
  readonly #answer: PageAnswer;
  /** The byte at which each outcome begins in the value, and at which one more would begin. */
  readonly #starts = [0];
  readonly #encodeProofForRange: (start: number, end: number) => string;

  /** Throws if the answer is malformed, or has no outcome. */
  constructor(answer: PageAnswer) {
    this.#answer = answer;
    const value = hexToBytes(answer.value ?? '');
    const lines = (decodeUtf8(value) ?? '').split('\n');
    this.outcomes = lines.map((line) => Object(JSON.parse(line)));
    for (let at = value.indexOf(LINE_BREAK); at >= 0; at = value.indexOf(LINE_BREAK, at + 1)) this.#starts.push(at + 1);
    this.#starts.push(value.length + 1);

    const proof = answer.proof ?? '';
    const { first, range, head } = decodeRangeProof(hexToBytes(proof));
    const { size } = parseLogHead(head);
    this.endsLog = first + lines.length >= size;

    // The proofs of all parts end alike: with the head of the log, and the proof of that head.
    const sharedEnd = proof.slice(2 * encodeRangeStart({ first, range, head }).length);
    const proveRange = rangeProver({
      sha256: native.sha256,
      leaves: lines.map(outcomeLeafHash),
      start: first,
      size,
      proof: range,
    });
    this.#encodeProofForRange = (start, end) =>
      toHex(encodeRangeStart({ first: first + start, range: proveRange(first + start, first + end), head })) +
      sharedEnd;
  }

  /** Returns the answer for the outcomes from the offset `start` up to, but without, `end`. */
  slice(start: number, end: number): PageAnswer {
    const { height, time, blockHash, hash, value, statements } = this.#answer;
    const lines = value!.slice(2 * this.#starts[start]!, 2 * (this.#starts[end]! - 1));
    return { height, time, blockHash, hash, value: lines, proof: this.#encodeProofForRange(start, end), statements };
  }

  /** Returns the same file as the query `synod/outcome` gives for the outcome at this offset. */
  proofFileAt(offset: number, epochs: string[]) {
    const outcome = this.outcomes[offset]!;
    const question = { kind: 'outcomes' as const, path: OWN_PATHS.outcome, data: outcome.transaction ?? '' };
    return { outcomes: [outcome], ...question, ...this.slice(offset, offset + 1), epochs };
  }
}

/** Returns null if the answer is malformed, or has no outcome. */
export function parsePage(answer: PageAnswer): ProofPage | null {
  try {
    return new ProofPage(answer);
  } catch {
    return null;
  }
}
