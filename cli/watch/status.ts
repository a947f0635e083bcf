// `synod status`: shows each replica's position, and what the stuck ones wait for.

import { buildInWords } from '../../daemon/version.ts';
import { printable } from '../../protocol/base/printable.ts';
import { gapsInWords } from '../../protocol/chain/gaps.ts';
import { openClient } from '../shared/clients.ts';
import { Complaint } from '../shared/errors.ts';
import { type Endpoint, findNetwork, type Network, networkCommand } from '../shared/network.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { paletteFor, table, writeLine } from '../shared/output.ts';
import { fetchStatus, type NodeStatus } from '../shared/replica-http.ts';

const define = () =>
  networkCommand('status')
    .description('show the status of every replica, and what it waits for')
    .option('--json', 'for programs')
    .addOption(timeoutOption('for each replica', '3s'))
    .addHelpText(
      'after',
      `
Asks each replica's HTTP API if its address is known, otherwise its gateway.
Exit code 4 if no replica answers.

Examples:
  $ synod status
  $ synod status --network net
  $ synod status --network genesis.json --replica node-0=ws://10.0.0.1:7000 --replica node-1=ws://10.0.0.2:7000`,
    );

type Options = OptionsOf<typeof define>;

export const statusCommand = () => define().action(status);

interface Row {
  readonly name: string;
  readonly address: string;
  /** Null: no answer. */
  readonly status: Pick<NodeStatus, 'view' | 'height' | 'lowest'> | null;
  readonly detail: NodeStatus | null;
}

async function status(options: Options): Promise<void> {
  const network = findNetwork(options);
  const answers = await Promise.all(network.endpoints.map((endpoint) => askHttp(endpoint, options.timeout)));
  const byHttp = new Map(answers.flatMap((row) => (row === null ? [] : [[row.name, row]])));
  const isComplete = network.replicas.every(({ name }) => byHttp.has(name));
  const rows = [
    ...new Map<string, Row>([
      ...network.replicas.map(({ name, url }) => [name, { name, address: url, status: null, detail: null }] as const),
      ...(isComplete ? [] : await askGateways(network, options.timeout)),
      ...byHttp,
    ]).values(),
  ];
  if (options.json === true) await writeLine(JSON.stringify({ replicas: rows.map(jsonOf) }));
  else await print(rows);
  if (rows.every((row) => row.status === null))
    throw new Complaint({
      code: 'no-replica-answers',
      sentence: `none of ${rows.length} replicas answered within ${options.timeout} ms`,
      remedy: 'Are they running, and is this the right network?',
    });
}

async function askHttp({ name, http }: Endpoint, timeout: number): Promise<Row | null> {
  if (http === null) return null;
  const detail = await fetchStatus(http, timeout);
  return detail === null ? null : { name: name ?? detail.node.name, address: http, status: detail, detail };
}

/** Asks the gateways as a client. This needs f+1 replicas and gives less detail, but works from anywhere. */
async function askGateways(network: Network, timeout: number): Promise<Map<string, Row>> {
  const rows = new Map<string, Row>();
  try {
    const client = await openClient({ network, options: { connectTimeoutMs: timeout } });
    // The client connected with f+1 replicas. Give the others a moment.
    await new Promise((resolve) => setTimeout(resolve, Math.min(300, timeout)));
    for (const { name, url, claimedHeight, claimedView, lowest } of client.status())
      if (claimedHeight !== null && claimedView !== null)
        rows.set(name, {
          name,
          address: url,
          status: { height: claimedHeight, view: claimedView, lowest: lowest ?? 0 },
          detail: null,
        });
    await client.close();
  } catch {
    // Too few answered: the rows say so.
  }
  return rows;
}

function jsonOf({ name, address, status: standing, detail }: Row) {
  return { name, address, answers: standing !== null, ...(standing ?? {}), ...(detail ?? {}) };
}

/** [WHY-8] Returns the share of a member's recent votes that its peers received, as their median. */
function votesOf(name: string, rows: readonly Row[]): string {
  const shares = rows.flatMap(({ detail }) => {
    const votes = detail?.peers.find((peer) => peer.name === name)?.votes ?? null;
    return votes === null || votes.of === 0 ? [] : [votes.heard / votes.of];
  });
  const median = shares.sort((a, b) => a - b)[shares.length >> 1];
  return median === undefined ? '-' : `${Math.round(100 * median)} %`;
}

async function print(rows: readonly Row[]): Promise<void> {
  const { red, yellow, green, dim } = paletteFor(process.stdout);
  const lines = table([
    ['replica', 'view', 'primary', 'phase', 'height', 'stable', 'pool', 'peers', 'votes', 'address', 'version'],
    ...rows.map(({ name, address, status: standing, detail }) => [
      name,
      String(standing?.view ?? '-'),
      detail?.primary.name ?? '-',
      standing === null ? 'no answer' : (detail?.phase ?? 'answers'),
      String(standing?.height ?? '-'),
      String(detail?.stable ?? '-'),
      detail === null ? '-' : String(detail.pool.bundles),
      detail === null ? '-' : `${detail.peers.filter((peer) => peer.connected).length}/${detail.peers.length}`,
      votesOf(name, rows),
      address,
      detail?.node.formats ? printable(buildInWords({ ...detail.node, ...detail.node.formats })) : '-',
    ]),
  ]);
  for (const [index, line] of lines.entries()) {
    const row = rows[index - 1];
    const paint = row === undefined ? dim : row.status === null ? red : row.detail?.ready === false ? yellow : green;
    await writeLine(paint(line));
  }
  if (rows.some(({ detail }) => detail?.chain.access === 'open'))
    await writeLine(dim('the chain is open: anybody who reaches a replica may write'));
  for (const { name, detail } of rows) {
    if (detail !== null && detail.gaps.length > 0)
      await writeLine(`${name}: ${gapsInWords(detail.gaps)}; the node asks the others for them`);
    if (detail?.reason !== null && detail !== null)
      await writeLine(`${name}: not ready, ${detail.reason.message} [${detail.reason.code}]`);
  }
}
