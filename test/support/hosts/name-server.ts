// A name server on 127.0.0.1 for tests that have a network namespace of their own.

import { createSocket } from 'node:dgram';
import { once } from 'node:events';

/**
 * `silent`: no answer at all. `ipv4-only`: 127.0.0.4, and no answer for IPv6. A name without an entry does not exist.
 */
export type Zone = Map<string, '::1' | `127.${string}` | 'silent' | 'ipv4-only'>;

const A = 1;
const AAAA = 28;

export async function nameServer(zone: Zone) {
  /** The names of the questions for IPv4 addresses, without retransmissions. */
  const asked: string[] = [];
  const seen = new Set<string>();
  const socket = createSocket('udp4').on('message', (query, from) => {
    const labels: string[] = [];
    let at = 12;
    for (; query[at] !== 0; at += query[at]! + 1) labels.push(query.toString('latin1', at + 1, at + 1 + query[at]!));
    const name = labels.join('.').toLowerCase();
    const type = query.readUInt16BE(at + 1);
    const id = `${name} ${query.readUInt16BE(0)}`;
    if (type === A && !seen.has(id)) asked.push(name);
    seen.add(id);
    const entry = zone.get(name);
    if (entry === 'silent' || (entry === 'ipv4-only' && type === AAAA)) return;
    const address = entry === 'ipv4-only' ? '127.0.0.4' : entry;
    const bytes = address === '::1' ? [...new Array(15).fill(0), 1] : (address?.split('.').map(Number) ?? []);
    const isFound = bytes.length === (type === A ? 4 : 16);
    const head = [query[0], query[1], 0x81, entry === undefined ? 0x83 : 0x80, 0, 1, 0, Number(isFound), 0, 0, 0, 0];
    const record = isFound ? [0xc0, 12, 0, type, 0, 1, 0, 0, 0, 1, 0, bytes.length, ...bytes] : [];
    socket.send(Buffer.from([...head, ...query.subarray(12, at + 5), ...record]), from.port, from.address);
  });
  await once(socket.bind(53, '127.0.0.1').unref(), 'listening');
  return { asked };
}
