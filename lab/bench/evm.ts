// The bench's part `evm`, which needs geth and runs only if it is named. It measures two things on four members.
//
// The first is the processor time for a transfer in the replica and the EVM driver, beside geth's own. The second is
// the time until a lone transfer is final: on a quiet chain, and beside a flood of well-signed transactions that can
// never be valid. The flood shows whether junk can delay an honest user.

import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { fromPrefixedHex } from '../../apps/drivers/evm/geth.ts';
import { callRpc } from '../../apps/drivers/shared/setup.ts';
import { checkDriver } from '../../cli/shared/drivers.ts';
import { findNetwork } from '../../cli/shared/network.ts';
import { CONFIG_FILE } from '../../cli/shared/network-files.ts';
import { formatTable } from '../../cli/shared/output.ts';
import { findFreePortRange, portsOf } from '../../cli/shared/ports.ts';
import { connect } from '../../client/index.ts';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { BenchCluster, setField } from './harness/cluster.ts';
import { CHAIN_ID, EthAccount, funding, transactionHash } from './harness/ethereum.ts';
import { median } from './harness/histogram.ts';
import { pause } from './harness/pause.ts';
import { childOf, usageOf } from './harness/process-stats.ts';

const RATE = 500;
const FLOOD_RATE = 10_000;
const SLICES_PER_SECOND = 10;
const SENDERS = 40;
const PATIENCE_MS = 120_000;

export async function measureEvm(seconds: number, say: (what: string) => void): Promise<string> {
  await checkDriver(resolveAppModule('evm'));
  const lone = new LoneSender();
  const senders = Array.from({ length: SENDERS }, (_, index) => new EthAccount(`sender ${index}`));
  const transfers = Array.from({ length: 2 * RATE * seconds }, (_, index) =>
    senders[index % SENDERS]!.sign({ nonce: Math.floor(index / SENDERS) }),
  );
  const urls: string[] = [];
  const settings = JSON.stringify({ chainId: CHAIN_ID, idleSeconds: 1, alloc: funding([lone.account, ...senders]) });
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 5_000,
    recorderMiB: [],
    app: { name: 'evm', version: 1, code: codeHashOf(resolveAppModule('evm')), settings },
    args: ['--app', 'evm'],
    async prepare({ directory, names }) {
      const port = await findFreePortRange(
        '127.0.0.1',
        names.length,
        portsOf(findNetwork({ network: directory }).replicas),
      );
      for (const [index, name] of names.entries()) {
        urls[index] = `http://127.0.0.1:${port + index}`;
        setField(join(directory, name, CONFIG_FILE), 'appOptions', ['--rpc', `127.0.0.1:${port + index}`]);
      }
    },
  });
  try {
    for (const url of urls) await until(async () => Number(await callRpc(url, 'eth_blockNumber')) > 0);
    say(`evm: ${RATE} transfers a second`);
    await send(urls, transfers.splice(0, RATE * seconds));
    const before = secondsOf(cluster);
    await send(urls, transfers);
    const [replica = 0, driver = 0, geth = 0] = secondsOf(cluster).map(
      (after, kind) => (1_000 * (after - before[kind]!)) / transfers.length / urls.length,
    );
    say('evm: a lone transfer');
    const quiet = await lone.probe(urls[1]!, seconds);
    say(`evm: ${FLOOD_RATE} invalid transactions a second`);
    const [flooded, rate] = await Promise.all([lone.probe(urls[1]!, seconds), flood(cluster, senders[0]!, seconds)]);
    return formatTable([
      ['four members with geth', 'measured', 'target'],
      ['processor ms for a transfer: geth', geth.toFixed(2), ''],
      ['  replica and driver', `${replica.toFixed(2)} + ${driver.toFixed(2)}`, 'less than geth'],
      ['a lone transfer is final: median, most', quiet.ms, 'at most 1250 ms'],
      [`  beside ${rate.toFixed(0)} invalid transactions/s`, flooded.ms, ''],
      ['  in blocks, at most', String(flooded.blocks), 'at most 2'],
    ]).join('\n');
  } finally {
    await cluster.stop();
  }
}

async function until(isDone: () => Promise<unknown>, lookMs = 100): Promise<void> {
  for (const end = performance.now() + PATIENCE_MS; !(await isDone().catch(() => false)); await pause(lookMs))
    if (performance.now() > end) throw new Error('bench: the EVM network does not get on');
}

const receiptOf = (url: string, raw: string) =>
  callRpc<{ blockNumber: string } | null>(url, 'eth_getTransactionReceipt', [transactionHash(raw)]);

/** Returns the processor time of all replicas, of their drivers, and of those drivers' geths. */
function secondsOf(cluster: BenchCluster): number[] {
  const replicas = cluster.names.map((name) => cluster.pidOf(name));
  return [replicas, replicas.map(childOf), replicas.map(childOf).map(childOf)].map((pids) =>
    pids.reduce((sum: number, pid) => sum + (usageOf(pid)?.cpuSeconds ?? Number.NaN), 0),
  );
}

/** Calls `each` several times a second, without waiting for its result. */
async function paced(slices: number, each: (slice: number) => Promise<unknown>): Promise<void> {
  const began = performance.now();
  const all = [] as Promise<unknown>[];
  for (let slice = 0; slice < slices; slice++) {
    await pause(Math.max(0, began + (1_000 * slice) / SLICES_PER_SECOND - performance.now()));
    all.push(each(slice));
  }
  await Promise.all(all);
}

/** Each sender stays with one member. Resolves when all members have all transfers. */
async function send(urls: readonly string[], transfers: readonly string[]): Promise<void> {
  const size = RATE / SLICES_PER_SECOND;
  const post = (url: string, member: number, slice: number) => {
    const own = transfers.filter((_, index) => Math.floor(index / size) === slice && index % urls.length === member);
    const calls = own.map((raw, id) => ({ jsonrpc: '2.0', id, method: 'eth_sendRawTransaction', params: [raw] }));
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(calls) };
    return fetch(url, request).then((response) => response.text());
  };
  await paced(transfers.length / size, (slice) => Promise.all(urls.map((url, member) => post(url, member, slice))));
  for (const url of urls) for (const raw of transfers.slice(-SENDERS)) await until(() => receiptOf(url, raw));
}

/** One key orders well-signed transactions that can never be valid. Returns how many were ordered in a second. */
async function flood(cluster: BenchCluster, signer: EthAccount, seconds: number): Promise<number> {
  const size = FLOOD_RATE / SLICES_PER_SECOND;
  const template = fromPrefixedHex(signer.sign({ nonce: 1e6, value: 1n << 63n }));
  // Another value makes another sender, so no two are alike.
  const at = template.indexOf(Buffer.of(0x88, 0x80)) + 2;
  const junk = () => Buffer.concat([template.subarray(0, at), randomBytes(7), template.subarray(at + 7)]);
  const { genesis, replicas } = findNetwork({ network: cluster.directory });
  const client = await connect({ genesis, replicas, key: randomBytes(32), options: { queueTransactionsMax: 1e6 } });
  const began = performance.now();
  await paced(seconds * SLICES_PER_SECOND, () => client.submitBundle(Array.from({ length: size }, junk)));
  await client.close();
  return (1_000 * FLOOD_RATE * seconds) / (performance.now() - began);
}

class LoneSender {
  readonly account = new EthAccount('lone');
  #nonce = 0;

  /** Sends one transfer after another, at random moments. */
  async probe(url: string, seconds: number) {
    const times: number[] = [];
    const blocks: number[] = [];
    for (const end = performance.now() + 1_000 * seconds; performance.now() < end;) {
      await pause(1_000 * Math.random());
      const raw = this.account.sign({ nonce: this.#nonce++ });
      const head = Number(await callRpc(url, 'eth_blockNumber'));
      const began = performance.now();
      await callRpc(url, 'eth_sendRawTransaction', [raw]);
      await until(() => receiptOf(url, raw), 10);
      times.push(performance.now() - began);
      blocks.push(Number((await receiptOf(url, raw))?.blockNumber) - head);
    }
    return { ms: `${median(times).toFixed(0)}, ${Math.max(...times).toFixed(0)} ms`, blocks: Math.max(...blocks) };
  }
}
