// Measures the message delays of a decision, with real processes and sockets. The cluster tolerates two faults, and the delay between
// replicas outweighs all work. One bundle at a time is sent by HTTP, without added delay, and awaited. docs/explain/protocols.md counts the same in
// the simulator.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { CONFIG_FILE } from '../cli/shared/network-files.ts';
import { isByzantine, mainMembers, type Protocol } from '../protocol/base/modes.ts';
import { BenchCluster } from './harness/cluster.ts';
import { median } from './harness/histogram.ts';
import { SlowLink } from './harness/slow-links.ts';
import { pause } from './harness/task.ts';

export interface DelaysResult {
  readonly protocol: Protocol;
  readonly n: number;
  readonly delayMs: number;
  /** Median times from request to answer, at the leader and at another replica. Without a leader both measure the same. */
  readonly leaderMs: number;
  readonly elsewhereMs: number;
}

/** Much longer than the few milliseconds of work, and much shorter than a view timeout. */
const delayMs = 40;
const warmupRequests = 30;
const peersSchema = z.looseObject({
  listen: z.looseObject({ port: z.int() }),
  peers: z.record(z.string(), z.string()),
});

export async function measureDelays(options: {
  readonly protocol: Protocol;
  readonly requests: number;
  readonly recorderMiB: readonly number[];
}): Promise<DelaysResult> {
  const { protocol, requests, recorderMiB } = options;
  const n = isByzantine(protocol) ? 7 : 5;
  const links: SlowLink[] = [];
  const cluster = await BenchCluster.start({
    replicas: n,
    protocol,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 2_000,
    recorderMiB,
    prepare: async (made) => {
      for (const link of links.splice(0)) link.close();
      links.push(...(await slowDown(made)));
    },
  });
  try {
    const { primary } = await cluster.lead();
    const elsewhere = mainMembers(cluster.genesis.initial).findLast(({ name }) => name !== primary)!; // of several
    const leaderMs = await ask(cluster.api(primary), requests);
    return { protocol, n, delayMs, leaderMs, elsewhereMs: await ask(cluster.api(elsewhere.name), requests) };
  } finally {
    await cluster.stop();
    for (const link of links) link.close();
  }
}

/** Makes every replica reach its peers through relays. */
async function slowDown(cluster: BenchCluster): Promise<SlowLink[]> {
  const paths = cluster.names.map((name) => join(cluster.directory, name, CONFIG_FILE));
  const configs = paths.map((path) => peersSchema.parse(JSON.parse(readFileSync(path, 'utf8'))));
  const links = await Promise.all(configs.map(({ listen }) => SlowLink.before(listen.port, delayMs)));
  const urls = new Map(cluster.names.map((name, i) => [name, `ws://127.0.0.1:${links[i]!.port}`]));
  for (const [i, path] of paths.entries()) {
    const peers = Object.fromEntries(Object.keys(configs[i]!.peers).map((name) => [name, urls.get(name)]));
    writeFileSync(path, JSON.stringify({ ...configs[i], peers }));
  }
  return links;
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
