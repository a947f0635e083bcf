// The bounds of the loop around the core (loop.ts).
//
// The limits on frames apply to each peer separately, so a faulty peer can fill only its own queues. A
// dropped frame costs time and never safety, because every protocol retransmits.

/** Every queue of the loop has its bound. */
export const LOOP_LIMITS = {
  /**
   * Frames of one peer that wait for the loop, in each of its queues, and their bytes in all.
   * At half of either, its bulk channel is not read.
   */
  framesPerPeerMax: 1024,
  frameBytesPerPeerMax: 16 << 20,
  /** Frames kept for the next epoch: enough for two blocks. */
  earlyFramesPerPeerMax: 256,
  earlyBytesPerPeerMax: 2 << 20,
  /** After this time a turn takes no more frames, so that timers and writes are not delayed. */
  turnMsMax: 20,
  /** Block bytes on their way to a disk that does not keep up. */
  unwrittenBytesMax: 64 << 20,
  bundlesMax: 8192,
  bundleBytesMax: 64 << 20,
} as const;
