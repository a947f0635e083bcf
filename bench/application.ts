// The bench's part `application`: the cost of an application. It runs the same transfers on four replicas, without and
// with examples/accounts, and compares the rate and the time of one commit.
//
// A replica may order faster than its application executes. So with the application, the clock stops only when every
// replica has executed the last block, and the run fails if the last sender's nonce shows a refused transfer. The
// users' signatures are not checked (unsigned-accounts.ts).

import { randomBytes } from 'node:crypto';
import { findNetwork } from '../cli/shared/network.ts';
import { table } from '../cli/shared/output.ts';
import { connect } from '../client/index.ts';
import { modulePath } from '../daemon/own-files.ts';
import { BODY_AT, ENVELOPE_AT } from '../keys/user-key.ts';
import { BenchCluster } from './harness/cluster.ts';
import { median } from './harness/histogram.ts';
import { pause } from './harness/task.ts';
import { ACCOUNTS, idOf } from './unsigned-accounts.ts';

const BUNDLE = 500;
const OUTSTANDING = 48;
const PATIENCE_MS = 300_000;

export async function measureApplication(seconds: number): Promise<string> {
  const bare = await measure(seconds, false);
  const loaded = await measure(seconds, true);
  return table([
    [`${ACCOUNTS} accounts`, `transfers/s, bundles of ${BUNDLE}`, 'median commit of one, ms'],
    ['no application', bare.rate.toFixed(0), bare.ms.toFixed(2)],
    ['examples/accounts', loaded.rate.toFixed(0), loaded.ms.toFixed(2)],
    ['ratio, difference', (loaded.rate / bare.rate).toFixed(2), (loaded.ms - bare.ms).toFixed(2)],
    ['target', 'at least 0.50', 'at most 1.00'],
  ]).join('\n');
}

async function measure(seconds: number, withApplication: boolean): Promise<{ rate: number; ms: number }> {
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 5_000,
    recorderMiB: [],
    args: withApplication ? ['--app', modulePath('bench/unsigned-accounts.ts')] : [],
  });
  try {
    const { genesis, replicas } = findNetwork({ network: cluster.directory });
    const options = { connectTimeoutMs: 60_000, queueTransactionsMax: 1_000_000 };
    const client = await connect({ genesis, replicas, key: randomBytes(32), options });
    // Each has the layout of a signed transfer, without a signature and a nonce.
    const unsigned = Array.from({ length: ACCOUNTS }, (_, i) => {
      const bytes = Buffer.concat([Buffer.alloc(BODY_AT), Buffer.from(`{"to":"${idOf(7 * i + 1)}","amount":1}`)]);
      bytes.write(idOf(i), 'hex');
      bytes.writeBigUInt64BE(BigInt(Number.MAX_SAFE_INTEGER), ENVELOPE_AT + 8);
      return bytes;
    });
    let sent = 0;
    let height = 0;
    const transfer = () => {
      const bytes = Buffer.from(unsigned[sent % ACCOUNTS]!);
      bytes.writeUInt32BE(Math.floor(sent++ / ACCOUNTS), ENVELOPE_AT + 4);
      return bytes;
    };
    const phase = async (bundle: number, outstanding: number, ms: number) => {
      const started = performance.now();
      const latencies: number[] = [];
      const loop = async () => {
        for (let due = started; due < started + ms; due = performance.now()) {
          const receipt = await client.submitBundle(Array.from({ length: bundle }, transfer));
          height = Math.max(height, receipt.height);
          latencies.push(performance.now() - due);
        }
      };
      await Promise.all(Array.from({ length: outstanding }, loop));
      // The rate counts executed transfers, not only ordered ones.
      if (withApplication) await Promise.all(cluster.names.map((name) => executed(cluster.api(name), height, sent)));
      return { rate: (1000 * bundle * latencies.length) / (performance.now() - started), ms: median(latencies) };
    };
    try {
      await phase(BUNDLE, OUTSTANDING, 200 * seconds);
      const { rate } = await phase(BUNDLE, OUTSTANDING, 1000 * seconds);
      await phase(1, 1, 2000 * seconds);
      return { rate, ms: (await phase(1, 1, 1000 * seconds)).ms };
    } finally {
      await client.close();
    }
  } finally {
    await cluster.stop();
  }
}

/**
 * Waits until the application has reached the height. Throws unless it has applied every transfer of the last sender.
 */
async function executed(url: string, height: number, sent: number): Promise<void> {
  const query = `${url}/v1/query/state?data=${Buffer.from(`nonce/${idOf(sent - 1)}`).toString('hex')}&height=${height}`;
  for (const end = performance.now() + PATIENCE_MS; performance.now() < end; await pause(20)) {
    const response = await fetch(query);
    const { value } = (await response.json()) as { value: string };
    if (!response.ok) continue;
    if (JSON.parse(Buffer.from(value, 'hex').toString()) === Math.ceil(sent / ACCOUNTS)) return;
    throw new Error('bench: the application has refused transfers');
  }
  throw new Error(`bench: the application did not reach height ${height}`);
}
