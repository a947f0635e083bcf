// The bench's part `delays`: measures how many message delays a decision takes, with real processes and sockets.
// docs/protocols/playground.md counts the same in the simulator.
//
// A relay adds 40 ms between any two replicas, which outweighs all work. So the time of a request, divided by 40 ms, is
// about the number of messages in sequence. The cluster tolerates two faults. One bundle at a time is sent by HTTP,
// without added delay, and awaited.

import { isByzantine, mainMembers, type Protocol } from '../../protocol/base/modes.ts';
import { BenchCluster } from './harness/cluster.ts';
import { median } from './harness/histogram.ts';
import { behindRelay } from './harness/hosts.ts';
import { pause } from './harness/pause.ts';

export interface DelaysResult {
  readonly protocol: Protocol;
  readonly n: number;
  readonly delayMs: number;
  /**
   * Median times from request to answer, at the leader and at another replica. Without a leader both measure the same.
   */
  readonly leaderMs: number;
  readonly elsewhereMs: number;
}

/** Much longer than the few milliseconds of work, and much shorter than a view timeout. */
const delayMs = 40;
const warmupRequests = 30;

export async function measureDelays(options: {
  readonly protocol: Protocol;
  readonly requests: number;
  readonly recorderMiB: readonly number[];
}): Promise<DelaysResult> {
  const { protocol, requests, recorderMiB } = options;
  const n = isByzantine(protocol) ? 7 : 5;
  const cluster = await BenchCluster.start({
    replicas: await behindRelay(new Array(n).fill(Number.POSITIVE_INFINITY), () => delayMs),
    protocol,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 2_000,
    recorderMiB,
  });
  try {
    const { primary } = await cluster.lead();
    const elsewhere = mainMembers(cluster.genesis.initial).findLast(({ name }) => name !== primary)!; // of several
    const leaderMs = await ask(cluster.api(primary), requests);
    return { protocol, n, delayMs, leaderMs, elsewhereMs: await ask(cluster.api(elsewhere.name), requests) };
  } finally {
    await cluster.stop();
  }
}

async function ask(api: string, requests: number): Promise<number> {
  const times: number[] = [];
  for (let i = -warmupRequests; i < requests; i++) {
    const since = performance.now();
    const answer = await fetch(`${api}/v1/transactions?receipts=none`, {
      method: 'POST',
      headers: { 'content-type': 'application/octet-stream' },
      body: Buffer.from(`${api} ${i} ${since}`),
    });
    if (!answer.ok) throw new Error(`bench: ${api} answered ${answer.status}: ${await answer.text()}`);
    await answer.arrayBuffer();
    if (i >= 0) times.push(performance.now() - since);
    // Let the remaining messages of this decision arrive before the next request.
    await pause(delayMs);
  }
  return median(times);
}
