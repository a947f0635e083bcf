// [SHARE-1] Times the work that a peer has caused, so that daemon/loop/shares.ts can charge the peer for it.
//
// A peer must not pay for the load of the host: if the system suspends this process in the middle of the work, the
// clock runs on. So long work counts by processor time. Short work counts by the clock, which is finer and cheaper to
// read.
//
// A peer must not gain from the load of the host either. So its share shrinks if this process gets little processor
// time, and `processorPart` measures that.

/** Some systems count processor time in coarse ticks, so shorter times are taken from the clock. */
const TICK_MS = 2;

/**
 * The last reading of the processor time. A reading is a system call, so all work that begins within a tick shares one.
 */
let reading = { at: Number.NEGATIVE_INFINITY, usage: process.cpuUsage() };

/**
 * Returns a function that tells the processor time since this call, in milliseconds.
 * It may tell about a tick too much, never too little.
 */
export function stopwatch(): () => number {
  const began = performance.now();
  if (began - reading.at > TICK_MS) reading = { at: began, usage: process.cpuUsage() };
  const before = reading.usage;

  return () => {
    const ms = performance.now() - began;
    if (ms <= TICK_MS) return ms;

    const { user, system } = process.cpuUsage(before);
    // The processor time includes other threads.
    return Math.min(ms, Math.max(TICK_MS, (user + system) / 1_000));
  };
}

/** `processorPart` is measured at these intervals, and the older measurements lose this part of their weight. */
const SAMPLING = { intervalMs: 250, decay: 1 / 4 } as const;

const readUsage = () => ({
  at: performance.now(),
  processor: process.cpuUsage(),
  busyMs: performance.eventLoopUtilization().active,
});

let lastUsage = readUsage();
const recent = { processorMs: 0, busyMs: 0 };

/** Returns the part of a processor that this process has lately had while its event loop was busy, from 0 to 1. */
export function processorPart(): number {
  if (performance.now() - lastUsage.at >= SAMPLING.intervalMs) {
    const { user, system } = process.cpuUsage(lastUsage.processor);
    const usage = readUsage();
    recent.processorMs = recent.processorMs * (1 - SAMPLING.decay) + (user + system) / 1_000;
    recent.busyMs = recent.busyMs * (1 - SAMPLING.decay) + usage.busyMs - lastUsage.busyMs;
    lastUsage = usage;
  }

  // The processor time includes other threads, so it can exceed the busy time.
  return recent.busyMs > recent.processorMs ? recent.processorMs / recent.busyMs : 1;
}
