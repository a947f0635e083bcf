// Gives the members of a cluster their hosts on this machine, in one of three ways:
//   loopback    no limits
//   relay       limited uplinks and delays, imitated in user space (relay.ts); works everywhere
//   namespaces  limited uplinks with real TCP behind the kernel's token bucket; needs Linux, root and iproute2
//
// All three return the same `Host`, so synod, CometBFT and etcd run on any of them. Only the traffic between members is
// limited, and users reach each member directly. The namespaces exist only inside a private copy of this command, so
// the machine's own network is never changed.

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import type { Address } from '../../../daemon/config.ts';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { relayTo, SHAPE, Uplink } from './relay.ts';

export interface Host {
  /** The command that runs a program on this host. Empty: none is needed. */
  readonly launcher: readonly string[];
  readonly listen: Address;
  readonly api: Address;
  /** The addresses at which this host reaches every member, itself included. */
  readonly peers: readonly Address[];
}

export const hostAndPort = ({ host, port }: Address): string => `${host}:${port}`;

export async function onLoopback(count: number): Promise<Host[]> {
  const host = '127.0.0.1';
  const base = await findFreePortRange(host, 2 * count);
  const peers = Array.from({ length: count }, (_, i) => ({ host, port: base + i }));
  return peers.map((listen) => ({ launcher: [], listen, api: { host, port: listen.port + count }, peers }));
}

/**
 * Returns a host for each uplink in `mbit`.
 * `delayMs` gives the delay between two hosts, which is added in each direction.
 */
export async function behindRelay(
  mbit: readonly number[],
  delayMs: (from: number, to: number) => number,
): Promise<Host[]> {
  const uplinks = mbit.map((each) => new Uplink(each));
  const hosts: Host[] = [];
  for (const [i, host] of (await onLoopback(mbit.length)).entries()) {
    const peers = host.peers.map((target, j) => relayTo(target, uplinks[i]!, uplinks[j]!, delayMs(i, j)));
    hosts.push({ ...host, peers: await Promise.all(peers) });
  }
  return hosts;
}

const tokenBucket = (device: string, mbit: number) =>
  `tc qdisc add dev ${device} root tbf rate ${mbit}mbit burst ${SHAPE.burstBytes} latency ${SHAPE.queueMs}ms`;

/** True if `isolate` started this process. */
export const isIsolated = process.env.SYNOD_BENCH_ISOLATED === '1';

/**
 * Runs this command again in a private network, which vanishes with it, and returns the exit code.
 * Returns null if that is not possible: it needs Linux, root and iproute2.
 */
export async function isolate(): Promise<number | null> {
  const prepare = 'mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip link set lo up';
  const probe = `${prepare} && ip netns add h && ip link add wan type bridge && ip link add type veth && ${tokenBucket('wan', 1)}`;
  if (spawnSync('unshare', ['-nm', 'sh', '-c', probe]).status !== 0) return null;
  const env = { ...process.env, SYNOD_BENCH_ISOLATED: '1' };
  const child = spawn(
    'unshare',
    ['-nm', 'sh', '-c', `${prepare} && exec "$@"`, 'sh', process.execPath, NO_DEBUGGER, ...process.argv.slice(1)],
    {
      stdio: 'inherit',
      env,
    },
  );
  process.on('exit', () => child.kill());
  const [code] = await once(child, 'exit');
  return code ?? 1;
}

/**
 * Returns a host for each uplink in `mbit`, with real TCP behind the kernel's token bucket.
 * Call it once, and only if `isIsolated`.
 */
export function inNamespaces(mbit: readonly number[]): Host[] {
  const run = (...commands: string[]) => execFileSync('sh', ['-ec', commands.join('\n')]);
  const peers = mbit.map((_, i) => ({ host: `10.77.0.${i + 1}`, port: 7_000 }));
  run('ip link add wan up type bridge');
  return peers.map((listen, i) => {
    const launcher = ['ip', 'netns', 'exec', `h${i}`];
    run(
      `ip netns add h${i}`,
      `ip link add w${i} up master wan type veth peer name uplink netns h${i}`,
      `ip link add u${i} up type veth peer name users netns h${i}`,
      `ip addr add 10.88.${i}.1/24 dev u${i}`,
      `ip -n h${i} addr add 10.88.${i}.2/24 dev users`,
      `ip -n h${i} addr add ${listen.host}/24 dev uplink`,
      ...['lo', 'users', `uplink gso_max_size ${SHAPE.pieceBytes}`].map((link) => `ip -n h${i} link set ${link} up`),
      `${launcher.join(' ')} ${tokenBucket('uplink', mbit[i]!)}`,
    );
    return { launcher, listen, api: { host: `10.88.${i}.2`, port: 8_000 }, peers };
  });
}
