// `synod sim --explain`: charts the messages of real cores in the simulator (chart.ts). Shows one decision, the leader's crash, the next
// decision, and the leader's return. No other fault occurs.

import { hasLeader, mainsOf, membersMin, type Protocol, quorumsOf } from '../../protocol/base/modes.ts';
import { describeMessage } from '../../protocol/wire/describe.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { SimClient } from '../../sim/users/clients.ts';
import { Cluster, calm } from '../../sim/world/cluster.ts';
import { Chart } from './chart.ts';
import { SimPicture } from './picture.ts';

/** The duration of each message and each synced write. */
const STEP_MS = 10;
/** Sent even if nothing is ordered. */
const QUIET: ReadonlySet<ReplicaMessage['kind']> = new Set(['status', 'checkpoint']);
const DEADLINE_MS = 60_000;
/** Extra time for replicas that learn a decision later. */
const AFTER_MS = 8 * STEP_MS;

export interface ExplainOptions {
  readonly protocol: Protocol;
  /** Default: the minimum that tolerates one fault. */
  readonly n?: number | undefined;
  /** Draws the first decision and the failover as SVG. */
  readonly svg?: boolean | undefined;
}

/** Writes the chart, line by line. The same every time. */
export function explainProtocol(
  { protocol, n = membersMin(protocol), svg = false }: ExplainOptions,
  write: (line: string) => void,
): void {
  const cluster = new Cluster({ n, protocol, seed: 3 });
  const { genesis } = cluster;
  const client = new SimClient(genesis, 'client');
  const mains = mainsOf(genesis.initial).map(Number);
  const names = cluster.nodes.map(({ id }) => `node-${id}`);
  const chart = svg ? new SimPicture(names, STEP_MS, write) : new Chart(names, write);
  const order = (to: number, what: string) => {
    const bundle = client.bundle([Buffer.from(what)]);
    chart.did(ms(), to, `node-${to} is given a bundle by a client`);
    cluster.submit(to, bundle);
    const isIn = () => cluster.live().every((id) => !mains.includes(id) || cluster.has(id, bundle));
    if (!cluster.until(isIn, DEADLINE_MS)) throw new Error(`${protocol}: not ordered`);
    cluster.run(AFTER_MS);
  };
  let began = cluster.now;
  const ms = () => cluster.now - began;
  const section = (words: string) => {
    began = cluster.now;
    chart.section(words);
  };

  // The first ones open sessions, rounds and connections.
  cluster.run(3_000);
  for (let i = 0; i < 5; i++) {
    const bundle = client.bundle([Buffer.from(`before ${i}`)]);
    cluster.submit(cluster.primary, bundle);
    cluster.until(() => mains.every((id) => cluster.has(id, bundle)), DEADLINE_MS);
    // Keep the last pause short, because messages after an idle period are retransmitted.
    cluster.run(i < 4 ? 700 : 60);
  }
  cluster.faults = { ...calm, delayMs: [STEP_MS, STEP_MS], writeMs: [STEP_MS, STEP_MS] };
  listen(cluster, chart, ms);

  const { f, quorum } = quorumsOf(genesis.initial);
  const leader = cluster.primary;
  const other = mains.find((id) => id !== leader)!; // a network that tolerates a fault has another main
  if (svg) {
    section(`A decision: node-${leader} proposes a block, and the replicas vote on it`);
    order(leader, 'first');
    section(`A failover: node-${leader} crashes, and the others decide the next block`);
    cluster.crash(leader);
    order(other, 'second');
    chart.end();
    return;
  }
  write(
    `${protocol}: ${n} replicas, which tolerate ${f} that ${protocol === 'pbft' ? 'may do anything' : 'fall silent'}; a quorum is ${quorum}.`,
  );
  write(
    `A message takes ${STEP_MS} ms, a synced write too. ● sends a message to ▶ and ◀; ◆ does something. Statuses and checkpoints are left out, and so are`,
  );
  write('the heartbeats of a leader while nothing is ordered.');
  section(
    hasLeader({ protocol })
      ? `A decision, asked of node-${leader}, which leads.`
      : `A decision, asked of node-${leader}. Nobody leads.`,
  );
  order(leader, 'first');
  section(`The same, asked of node-${other}.`);
  order(other, 'second');
  section(
    `node-${leader} crashes, and node-${other} is given a bundle. The view timeout is ${genesis.initial.parameters.viewTimeoutMs} ms.`,
  );
  cluster.crash(leader);
  order(other, 'third');
  section(`node-${leader} comes back.`);
  cluster.boot(leader);
  const height = () => cluster.height(leader);
  const newest = Math.max(...cluster.live().map((id) => cluster.height(id)));
  if (!cluster.until(() => height() >= newest, DEADLINE_MS)) throw new Error(`${protocol}: it does not come back`);
  cluster.run(AFTER_MS);
  chart.end();
}

/** Adds all further messages and events to the chart. */
function listen(cluster: Cluster, chart: Chart | SimPicture, ms: () => number): void {
  cluster.tamper = (from, to, message) => {
    if (!QUIET.has(message.kind) && !isBeat(message)) chart.said(ms(), { from, to, text: describeMessage(message) });
    return message;
  };
  cluster.trace.sink = (line) => {
    const [, id, text = ''] = /^\s*\S+ node-(\d+) (.*)$/.exec(line) ?? [];
    if (id === undefined || text.startsWith('hears ')) return;
    if (text.startsWith('crashes')) chart.did(ms(), Number(id), `node-${id} crashes`, '✕');
    else if (text.startsWith('starts ')) chart.did(ms(), Number(id), `node-${id} ${text}`, '●');
    else if (!text.startsWith('checkpoint-stable')) chart.did(ms(), Number(id), `node-${id} ${inWords(text)}`);
  };
}

/** Removes the JSON punctuation from `view-entered {"view":1,"primary":1}`. */
const inWords = (event: string): string => event.replace(/[{}"]/g, '').replace(/:/g, ' ').replace(/,/g, ', ');

/** True for a leader's heartbeat. */
const isBeat = (message: ReplicaMessage): boolean => message.kind === 'append-entries' && message.entry === null;
