// Bounds the memory of the answers that one group of routes is sending. A slow reader keeps its answer in memory.
//
// An answer with all epoch proofs has no size limit (WIRE-54), so it may be larger than the whole room. Such an
// oversized answer has a place of its own, for one answer at a time. So it does not wait for ordinary answers, and
// ordinary answers do not wait for it (HTTP-5).

export class ResponseMemory {
  readonly #bytesMax: number;
  /** Of the answers that are not oversized. */
  #bytes = 0;
  #oversizedAnswers = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** True if an answer of this many bytes may be sent now. */
  hasRoom(bytes: number): boolean {
    return bytes > this.#bytesMax ? this.#oversizedAnswers === 0 : this.#bytes + bytes <= this.#bytesMax;
  }

  /** Counts an answer, and returns the function that releases it. Needs no room, because a refusal is sent too. */
  reserve(bytes: number): () => void {
    this.#adjustUsage(bytes, 1);
    return () => this.#adjustUsage(bytes, -1);
  }

  #adjustUsage(bytes: number, change: 1 | -1): void {
    if (bytes > this.#bytesMax) this.#oversizedAnswers += change;
    else this.#bytes += change * bytes;
  }
}
