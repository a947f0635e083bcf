// A hash of a run: runs with the same hash are identical, message by message. Optionally also writes readable lines.

export class Trace {
  /** Four lanes of 32 bits: enough against accidental collisions, but not against an adversary. */
  readonly #lanes = Uint32Array.of(0x9e3779b9, 0x243f6a88, 0xb7e15162, 0x8aed2a6b);
  #turn = 0;
  /** If set, receives each line. */
  sink: ((line: string) => void) | null = null;

  /** Adds one number, of 53 bits at most. */
  add(value: number): void {
    this.#mix(value | 0);
    this.#mix(Math.floor(value / 0x1_0000_0000) | 0);
  }

  /** Adds the first eight bytes of a value that is already a digest. */
  addDigest(bytes: Uint8Array): void {
    this.#mix((bytes[0]! << 24) | (bytes[1]! << 16) | (bytes[2]! << 8) | bytes[3]!);
    this.#mix((bytes[4]! << 24) | (bytes[5]! << 16) | (bytes[6]! << 8) | bytes[7]!);
  }

  #mix(word: number): void {
    const lanes = this.#lanes;
    const i = this.#turn & 3;
    this.#turn += 1;
    let h = Math.imul(lanes[i]! ^ word, 0x85ebca6b);
    h = Math.imul(h ^ (h >>> 15), 0xc2b2ae35) ^ lanes[(i + 1) & 3]!;
    lanes[i] = h ^ (h >>> 13);
  }

  /** 32 characters of hex. */
  digest(): string {
    return [...this.#lanes].map((lane) => lane.toString(16).padStart(8, '0')).join('');
  }
}
