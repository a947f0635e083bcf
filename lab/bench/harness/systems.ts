// Starts synod, CometBFT or etcd on given hosts, behind one interface, for the comparisons of sweeps.ts and
// distance.ts. A rival is used only if its program is on the PATH.
//
// synod runs with the defaults of a new chain. CometBFT runs without the pauses and rate limits of its defaults, which
// would otherwise decide the comparison. docs/explain/benchmarks.md gives the reasons for the settings. Every system
// keeps its files in a fresh directory on the same disk.

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { CONFIG_FILE } from '../../../cli/shared/network-files.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { makeObserver } from './changes.ts';
import { BenchCluster, makeDirectory, removeDirectory, setField } from './cluster.ts';
import { type Host, hostAndPort } from './hosts.ts';
import type { UserApi } from './http-users.ts';
import { pause } from './pause.ts';
import { type Usage, usageOf } from './process-stats.ts';

export type Rival = 'cometbft' | 'etcd';

export interface System {
  /** Where users submit. */
  readonly apis: readonly UserApi[];
  usage(): Usage[];
  /** Returns the current view or term. CometBFT has none, so its users count the failed rounds. */
  view(): Promise<number>;
  stop(): Promise<void>;
}

const READY_MS_MAX = 60_000;

/** Returns the version of each rival that is on the PATH. */
export function findRivals(): Map<Rival, string> {
  const found = new Map<Rival, string>();
  for (const name of ['cometbft', 'etcd'] as const) {
    const { stdout } = spawnSync(name, [name === 'etcd' ? '--version' : 'version'], { encoding: 'utf8' });
    const version = /\d+\.\d+\.\d+/.exec(stdout ?? '');
    if (version !== null) found.set(name, version[0]);
  }
  return found;
}

/** Resolves when every node is ready. With `hasObserver`, all users of synod get one observer. */
export async function startSystem(
  name: Protocol | Rival,
  hosts: readonly Host[],
  hasObserver = false,
): Promise<System> {
  if (name === 'cometbft' || name === 'etcd') return await startRival(name, hosts);
  const cluster = await BenchCluster.start({
    replicas: hosts,
    protocol: name,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [],
  });
  const memberApi = async ({ api }: Host, i: number) => ({
    ...api,
    token: await cluster.createToken(cluster.names[i]!),
  });
  return {
    apis: await Promise.all(hasObserver ? [startObserver(cluster, hosts)] : hosts.map(memberApi)),
    usage: () => [...cluster.usage().values()],
    view: async () => (await cluster.lead()).view,
    stop: () => cluster.stop(),
  };
}

/** Returns a new observer's HTTP API. Like a user, the observer reaches the members without a limit. */
async function startObserver(cluster: BenchCluster, hosts: readonly Host[]): Promise<UserApi> {
  const name = 'observer';
  const peers = hosts.map(({ api, listen }, i) => [cluster.names[i], `ws://${api.host}:${listen.port}`]);
  try {
    await makeObserver(cluster, name);
    setField(join(cluster.directory, name, CONFIG_FILE), 'peers', Object.fromEntries(peers));
    cluster.startReplica(name, ['--observe']);
    await cluster.ready([name]);
  } catch (error) {
    await cluster.stop();
    throw error;
  }

  const { hostname, port } = new URL(cluster.api(name));
  return { host: hostname, port: Number(port), token: await cluster.createToken(name) };
}

async function startRival(name: Rival, hosts: readonly Host[]): Promise<System> {
  const directory = makeDirectory();
  // Each is detached like a replica, because Linux may share the processors between sessions first.
  const children = (name === 'etcd' ? etcdCommands : cometCommands)(hosts, directory).map((command, i) =>
    spawn('env', [...hosts[i]!.launcher, 'env', ...command], { stdio: 'ignore', detached: true }),
  );
  const exits = Promise.all(children.map((child) => once(child, 'exit')));
  const kill = () => {
    for (const child of children) child.kill('SIGKILL');
  };
  process.on('exit', kill);
  const ask = ({ api }: Host, path: string) =>
    fetch(`http://${hostAndPort(api)}${path}`, { signal: AbortSignal.timeout(5_000) }).then((answer) => answer.text());
  const [path, ready] = name === 'etcd' ? ['/health', '"health":"true"'] : ['/block?height=1', '"block_id"'];
  const deadline = performance.now() + READY_MS_MAX;
  for (const host of hosts)
    while (!(await ask(host, path).catch(() => '')).includes(ready)) {
      if (performance.now() > deadline) throw new Error(`bench: ${name} did not start; its files are in ${directory}`);
      await pause(100);
    }
  const leadersSeen = /^etcd_server_leader_changes_seen_total (\d+)/m;
  return {
    apis: hosts.map(({ api }) => api),
    usage: () => children.flatMap(({ pid }) => usageOf(pid) ?? []),
    view: async () => (name === 'etcd' ? Number(leadersSeen.exec(await ask(hosts[0]!, '/metrics'))?.[1]) : 0),
    stop: async () => {
      kill();
      process.off('exit', kill);
      await exits;
      removeDirectory(directory);
    },
  };
}

/** Without the pauses, rate limits and indexes of the default, and with room for all users. */
const COMET_SETTINGS = `PROXY_APP=kvstore LOG_LEVEL=error TX_INDEX_INDEXER=null STORAGE_DISCARD_ABCI_RESPONSES=true
  CONSENSUS_TIMEOUT_COMMIT=0s CONSENSUS_SKIP_TIMEOUT_COMMIT=true CONSENSUS_CREATE_EMPTY_BLOCKS=false
  CONSENSUS_PEER_GOSSIP_SLEEP_DURATION=5ms MEMPOOL_SIZE=20000 MEMPOOL_CACHE_SIZE=400000 MEMPOOL_RECHECK=false
  P2P_FLUSH_THROTTLE_TIMEOUT=5ms P2P_SEND_RATE=512000000 P2P_RECV_RATE=512000000 P2P_MAX_PACKET_MSG_PAYLOAD_SIZE=65536
  P2P_PEX=false P2P_ADDR_BOOK_STRICT=false P2P_ALLOW_DUPLICATE_IP=true RPC_MAX_OPEN_CONNECTIONS=0 RPC_PPROF_LADDR=`;

function cometCommands(hosts: readonly Host[], directory: string): string[][] {
  const comet = (...args: string[]) => execFileSync('cometbft', args, { encoding: 'utf8' }).trim();
  const homes = hosts.map((_, i) => join(directory, `node${i}`));
  comet('testnet', '--v', `${hosts.length}`, '--o', directory, '--home', directory);
  const ids = homes.map((home) => comet('show-node-id', '--home', home));
  return hosts.map(({ listen, api, peers }, i) => [
    ...COMET_SETTINGS.split(/\s+/).map((setting) => `CMT_${setting}`),
    ...['cometbft', 'start', `--home=${homes[i]}`],
    `--rpc.laddr=tcp://${hostAndPort(api)}`,
    `--p2p.laddr=tcp://${hostAndPort(listen)}`,
    `--p2p.persistent_peers=${peers.flatMap((peer, j) => (j === i ? [] : `${ids[j]}@${hostAndPort(peer)}`)).join()}`,
  ]);
}

function etcdCommands(hosts: readonly Host[], directory: string): string[][] {
  // All members must know a member by one URL, so a relay charges both directions to the listener. That is right for
  // etcd's streams, whose messages flow from the listener to the dialer.
  const urls = hosts.map(({ peers }, i) => `http://${hostAndPort(peers[i]!)}`);
  return hosts.map(({ listen, api }, i) => [
    ...['etcd', `--name=m${i}`, `--data-dir=${join(directory, `m${i}`)}`, '--log-level=error'],
    `--listen-client-urls=http://${hostAndPort(api)}`,
    `--advertise-client-urls=http://${hostAndPort(api)}`,
    `--listen-peer-urls=http://${hostAndPort(listen)}`,
    `--initial-advertise-peer-urls=${urls[i]}`,
    `--initial-cluster=${urls.map((url, j) => `m${j}=${url}`).join()}`,
  ]);
}
