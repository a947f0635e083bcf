// Finds free ports for a network on this machine, and tells `synod doctor` whether a port is taken.
//
// A port is tested by listening on it for a moment. The first port of a range is random, so two networks that are
// created at the same time rarely collide. To rule collisions out, give each network its own range in SYNOD_PORTS.
//
// Development networks also exclude each other, even while a replica is down and its ports are free. Each binds the
// UDP ports with the same numbers as a lock, which the system releases however the process ends.

import { createSocket, type Socket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { type Address, toListenOptions } from '../../daemon/config.ts';
import { CommandError } from './errors.ts';
import { parseOrThrow, parsePortRange, portOf } from './values.ts';

/** Below the ephemeral range, so that no outgoing connection takes a chosen port. */
export const PORTS = [20_000, 31_900] as const;
const attemptsMax = 50;

/**
 * Returns the first of `count` consecutive ports that are free at this moment. If SYNOD_PORTS is set, such as
 * `20000-25000`, searches only that range.
 */
export async function findFreePortRange(
  host: string,
  count: number,
  reserved: readonly number[] = [],
): Promise<number> {
  return searchPortRange(host, count, reserved, (base) => arePortsFree(host, base, count));
}

/** Like `findFreePortRange` on an IPv4 host. No other call of this function gets the ports until this process ends. */
export function claimFreePortRange(host: string, count: number, reserved: readonly number[] = []): Promise<number> {
  return searchPortRange(host, count, reserved, (base) => tryClaimPorts(host, base, count));
}

/** Takes the lock first, because a test of a port would disturb the network that has claimed it. */
async function tryClaimPorts(host: string, base: number, count: number): Promise<boolean> {
  const locks: Socket[] = [];
  let isLocked = true;
  for (let port = base; isLocked && port < base + count; port++) {
    const lock = createSocket('udp4').unref();
    locks.push(lock);
    const bound = once(lock, 'listening').then(
      () => true,
      () => false,
    );
    lock.bind({ address: host, port, exclusive: true });
    isLocked = await bound;
  }

  if (isLocked && (await arePortsFree(host, base, count))) return true;
  for (const lock of locks) lock.close();
  return false;
}

async function searchPortRange(
  host: string,
  count: number,
  reserved: readonly number[],
  tryRange: (base: number) => Promise<boolean>,
): Promise<number> {
  // A port is also free while its replica restarts. Networks that are made side by side need ranges of their own.
  const given = process.env.SYNOD_PORTS;
  const [lowest, highest] = given ? parseOrThrow('SYNOD_PORTS', given, parsePortRange) : PORTS;

  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const base = lowest + Math.floor(Math.random() * (highest - lowest - count));
    const avoidsReserved = reserved.every((port) => port < base || port >= base + count);
    if (avoidsReserved && (await tryRange(base))) return base;
  }

  throw new CommandError({
    code: 'no-free-ports',
    sentence: `found no ${count} free ports in a row on ${host}`,
    remedy: 'Give a range with --base-port, or another --host.',
  });
}

/** Returns the ports that these replicas will take, for `reserved`. */
export const portsOf = (replicas: readonly { url: string; http: string | null }[]): number[] =>
  replicas.flatMap(({ url, http }) => [url, http ?? url]).map((url) => portOf(new URL(url)));

export async function arePortsFree(host: string, base: number, count: number): Promise<boolean> {
  for (let port = base; port < base + count; port++)
    if ((await probeListenError({ host, port })) !== null) return false;
  return true;
}

/** Returns the system's code if this process cannot listen there, or null. */
export async function probeListenError(address: Address): Promise<string | null> {
  const server = createServer((socket) => socket.destroy()).listen({ ...toListenOptions(address), exclusive: true });
  try {
    await once(server, 'listening');
  } catch (error) {
    return (error as NodeJS.ErrnoException).code ?? 'failed';
  }
  await once(server.close(), 'close');
  return null;
}
