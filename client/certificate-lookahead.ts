// Has other threads verify the certificates of blocks that a reader will soon give to its `ChainVerifier`. Streams and
// chain files use it, because signatures are the largest cost of a small block.
//
// The verifier still makes every check, in the same order. It gets this object as its cache of valid signatures, and so
// finds a signature's verdict instead of computing it. A hit needs the same key, message and signature as the thread
// has verified. Anything else is a miss, also a false signature, and the verifier then verifies that signature itself.
// So a forged block is refused with the same code, at the same height, with or without threads.

import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import type { SignatureCheck, SignatureJob } from '../crypto/provider.ts';
import { startSignatureJob, THREADS_MAX } from '../crypto/signature-pool.ts';
import { voteSigningBytes } from '../protocol/base/certificate.ts';
import type { SignatureCache } from '../protocol/base/signature-cache.ts';
import type { EpochChain } from '../protocol/verify/verify.ts';
import type { StreamedBlock } from '../protocol/wire/client-messages.ts';

/** A reader verifies this many signatures by itself. They cost about as much as the start of a thread. */
const FIRST_SIGNATURES = 1_000;
/** Fewer signatures at once are verified in place. So a reader at the head keeps no thread busy. */
const JOB_SIGNATURES_MIN = 64;

/** Blocks whose signatures are with the threads. */
export interface Lookahead {
  /** Forgets these signatures, and stops the work on them. Call it when the blocks are verified or dropped. */
  end(): void;
}

export class CertificateLookahead implements SignatureCache {
  readonly #epochs: EpochChain;
  readonly #threadsMax: number;
  /** The checks of all lookaheads that have not ended, by the signature's object in its certificate. */
  readonly #started = new Map<Bytes, { check: SignatureCheck; job: SignatureJob; position: number }>();
  #signatureCount = 0;

  constructor(epochs: EpochChain, threadsMax: number = THREADS_MAX) {
    this.#epochs = epochs;
    this.#threadsMax = threadsMax;
  }

  /** Gives the blocks' signatures to the threads. Returns null if there is no thread, or too little work for one. */
  maybeStart(blocks: readonly StreamedBlock[]): Lookahead | null {
    const count = blocks.reduce((sum, { certificate }) => sum + (certificate?.signatures.length ?? 0), 0);
    this.#signatureCount += count;
    if (this.#threadsMax === 0 || count < JOB_SIGNATURES_MIN || this.#signatureCount <= FIRST_SIGNATURES) return null;

    const checks = blocks.flatMap((block) => this.#checksOf(block));
    const job = startSignatureJob(checks, { threadsMax: this.#threadsMax });
    for (const [position, check] of checks.entries()) this.#started.set(check[2], { check, job, position });
    return {
      end: () => {
        job.cancel();
        for (const [, , signature] of checks) this.#started.delete(signature);
      },
    };
  }

  has(publicKey: Bytes, message: Bytes, signature: Bytes): boolean {
    const started = this.#started.get(signature);
    if (started === undefined) return false;
    const { check, job, position } = started;
    return equalBytes(check[0], publicKey) && equalBytes(check[1], message) && job.isValid(position);
  }

  /** Keeps nothing, because a reader sees each certificate once. */
  add(): void {}

  /** Leaves out the signatures of an unknown epoch or member. The verifier handles those by itself. */
  #checksOf({ certificate }: StreamedBlock): SignatureCheck[] {
    const document = certificate === null ? undefined : this.#epochs.at(certificate.epoch);
    if (certificate === null || document === undefined) return [];

    const message = voteSigningBytes(document.chainId, certificate);
    return certificate.signatures.flatMap(({ replica, signature }): SignatureCheck[] => {
      const member = document.members[replica];
      return member === undefined ? [] : [[member.publicKey, message, signature]];
    });
  }
}
