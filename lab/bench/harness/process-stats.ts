// Reads a process's processor time and resident memory from /proc, so the measured process need not cooperate. That is
// why the same figures exist for CometBFT, etcd and geth.
//
// The time covers all threads of the process, but not its children. It advances in clock ticks, usually of 10 ms, so
// measure over seconds. Linux only; elsewhere the columns stay empty.

import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';

export interface Usage {
  /** User and system time since its start, all threads. */
  readonly cpuSeconds: number;
  readonly residentBytes: number;
}

export interface MemoryTrail {
  readonly maxBytes: number;
  /** Median of the last quarter over the median of the second: 1 is flat. The first quarter is warm-up. */
  readonly growth: number;
}

const ticksPerSecond = clockTicks();

/** Null: no such process, or no /proc. */
export function usageOf(pid: number | undefined): Usage | null {
  if (pid === undefined) return null;
  try {
    const fields = readStatFields(pid);
    const resident = /^VmRSS:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'));
    if (resident === null) return null;
    return {
      cpuSeconds: (Number(fields[11]) + Number(fields[12])) / ticksPerSecond,
      residentBytes: Number(resident[1]) * 1024,
    };
  } catch {
    return null;
  }
}

/** Returns the processor time of all children of this process that have ended. 0 without /proc. */
export function endedChildrenCpuSeconds(): number {
  if (!existsSync('/proc/self/stat')) return 0;
  const fields = readStatFields(process.pid);
  return (Number(fields[13]) + Number(fields[14])) / ticksPerSecond;
}

/** Returns the fields after the name of the process, which may hold anything, spaces and brackets included. */
function readStatFields(pid: number): string[] {
  const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}

/** Returns the bytes that a process has read and written, with those of sockets and caches. 0 if that is unknown. */
export function ioBytesOf(pid: number | undefined): number {
  try {
    const counters = readFileSync(`/proc/${pid}/io`, 'latin1').matchAll(/^[rw]char: (\d+)/gm);
    return [...counters].reduce((sum, [, bytes]) => sum + Number(bytes), 0);
  } catch {
    return 0;
  }
}

/** Returns the first child that a process has started and that still runs. */
export function childOf(pid: number | undefined): number | undefined {
  const file = `/proc/${pid}/task/${pid}/children`;
  return (existsSync(file) && Number.parseInt(readFileSync(file, 'latin1'), 10)) || undefined;
}

function clockTicks(): number {
  try {
    return (
      Number(execFileSync('getconf', ['CLK_TCK'], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })) || 100
    );
  } catch {
    return 100;
  }
}
