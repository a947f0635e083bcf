// A replica's memory under full load, as one budget of 320 MiB.
//
// About 270 MiB cannot be chosen: Node itself, the code, long-lived objects, and the buffers of messages under way.
// This table divides the rest among the parts that fill whatever room they get. Each has a default of its own, and
// those add up to more than 300 MiB. To give one part more, take it from another.
// Queues that only a crowd or an attack fills have their own limits, and an application is another process.

/** In bytes. */
export const MEMORY_BUDGET = {
  /** Both halves of V8's young generation (daemon/process/heap.ts). */
  youngObjects: 16 << 20,
  /** The storage engine holds two of these while it writes one out. */
  writeBuffer: 8 << 20,
  /** The system caches the engine's files too. */
  engineCache: 8 << 20,
  /** Decided blocks, for nodes that are slightly behind. */
  recentBlocks: 8 << 20,
} as const;
