// Times the work that a peer is charged for (SHARE-1).

/** Some systems count processor time in coarse ticks, so shorter times are taken from the clock. */
const TICK_MS = 2;

/** Returns a function that tells the processor time since this call, in milliseconds. A peer must not pay for the load of the host. */
export function stopwatch(): () => number {
  const [began, before] = [performance.now(), process.cpuUsage()];
  return () => {
    const ms = performance.now() - began;
    if (ms <= TICK_MS) return ms;
    const { user, system } = process.cpuUsage(before);
    // The processor time includes other threads.
    return Math.min(ms, Math.max(TICK_MS, (user + system) / 1_000));
  };
}
