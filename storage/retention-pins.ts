// [LOG-20] Retention pins. While another node fetches a checkpoint, a pin keeps the checkpoint's state and the blocks
// above it from being deleted. Without pins, a busy chain deletes a state faster than a distant node can fetch it, and
// that node never catches up.
//
// A reader may be faulty, so pins are bounded: each owner has one, and a pin ends when it is idle or too far below the
// head. Pins are not durable. If one is lost, the reader at worst starts again from a newer checkpoint.

/** A member's number, or the address or key of a client. */
export type PinOwner = number | string;

export const PIN_LIMITS = {
  /** A pin ends if nobody has used it for this long. */
  idleMsMax: 10_000,
  /** A pin ends when the head is this far above its checkpoint, so that a faulty reader cannot fill the disk. */
  blocksMax: 32_768,
  /** A client gets no new pin while the log has this many. A member always gets one. */
  pinsMax: 8,
} as const;

export class RetentionPins {
  readonly #now: () => number;
  readonly #pins = new Map<PinOwner, { readonly height: number; usedAt: number }>();

  /** @param now milliseconds of any clock */
  constructor(now: () => number) {
    this.#now = now;
  }

  /**
   * Begins or renews the owner's only pin. Does nothing if the state is gone:
   * `log` has the heights of its last two stable checkpoints.
   */
  set(owner: PinOwner, height: number, log: { head: number; stable: number; previousStable: number }): void {
    const pinned = this.expireAndListHeights(log.head);
    if (height !== log.stable && height !== log.previousStable && !pinned.includes(height)) return;
    if (typeof owner === 'string' && !this.#pins.has(owner) && pinned.length >= PIN_LIMITS.pinsMax) return;
    if (height > 0) this.#pins.set(owner, { height, usedAt: this.#now() });
  }

  /** Notes a read of a block that the retention alone would not keep. Renews the pins below that block. */
  renewBelow(height: number): void {
    for (const pin of this.#pins.values()) if (pin.height < height) pin.usedAt = this.#now();
  }

  /** Returns the heights of the pinned checkpoints, and forgets the pins that have ended. */
  expireAndListHeights(head: number): number[] {
    for (const [owner, { height, usedAt }] of this.#pins)
      if (this.#now() - usedAt > PIN_LIMITS.idleMsMax || head - height > PIN_LIMITS.blocksMax) this.#pins.delete(owner);
    return [...this.#pins.values()].map(({ height }) => height);
  }
}
