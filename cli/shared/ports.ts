// Finds free ports for a network on this machine, and tells `synod doctor` whether a port is taken.
//
// A port is tested by listening on it for a moment, and nothing reserves it afterwards. The first port of a range is
// random, so two networks that are created at the same time rarely collide. To rule collisions out, give each network
// its own range in SYNOD_PORTS.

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
  // A port is also free while its replica restarts. Networks that are made side by side need ranges of their own.
  const given = process.env.SYNOD_PORTS;
  const [lowest, highest] = given ? parseOrThrow('SYNOD_PORTS', given, parsePortRange) : PORTS;

  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const base = lowest + Math.floor(Math.random() * (highest - lowest - count));
    const avoidsReserved = reserved.every((port) => port < base || port >= base + count);
    if (avoidsReserved && (await arePortsFree(host, base, count))) return base;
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
