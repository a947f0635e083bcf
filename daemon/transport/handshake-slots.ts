// Connection slots for sockets that have not finished their handshake. server.ts adds every accepted socket here.
//
// Until the handshake ends, a member looks like any stranger. If a full table refused
// newcomers, a few hundred idle sockets would lock the members out. So a newcomer always gets a slot, and another
// socket loses its slot. The loser comes from the newcomer's own address if that is at its limit, and otherwise from
// the most crowded address.
//
// A socket is in one of three states:
//   - Stranger: it counts against its address, and other strangers can displace it.
//   - Member: its first bytes had a member's signed key hint. It has one of that member's four slots, and only that
//     member's own connections can displace it.
//   - Authenticated: it has left these slots. A client then needs a slot of client-slots.ts.
// A socket in the first two states is closed at its deadline.
//
// Example: an attacker opens sockets from the address of a member, behind the same NAT, and sends nothing. The
// attacker's new sockets displace its own silent ones. The member sends its key hint in its first packet, and is safe
// from then on.

import type { Socket } from 'node:net';
import { ConnectionsByAddress } from './connections-by-address.ts';
import type { TransportOptions } from './options.ts';

type AdmissionLimits = Pick<
  TransportOptions,
  'unauthenticatedMax' | 'unauthenticatedPerAddressMax' | 'handshakeMsMax' | 'sweepMs'
>;

/** The reserved slots of one member: for two channels, and a second try of each. */
export const HANDSHAKES_PER_MEMBER_MAX = 4;

interface Entry {
  readonly key: string;
  readonly socket: Socket;
  /** The remote address, or the member's name after a key hint. */
  host: string;
  readonly deadline: number;
}

export class HandshakeSlots {
  readonly #limits: AdmissionLimits;
  readonly #sockets = new Set<Socket>();
  /**
   * Oldest first, by `address:port` of the other end. That is the same on a TLS socket and on the TCP socket under it.
   */
  readonly #pendingHandshakes = new Map<string, Entry>();
  readonly #strangers = new ConnectionsByAddress<Entry>();
  readonly #members = new ConnectionsByAddress<Entry>();
  #sweptAt = 0;
  readonly #onRefused: (code: string) => void;

  constructor(limits: AdmissionLimits, onRefused: (code: string) => void) {
    this.#limits = limits;
    this.#onRefused = onRefused;
  }

  get openSockets(): number {
    return this.#sockets.size;
  }

  get unauthenticated(): number {
    return this.#pendingHandshakes.size;
  }

  /** [NET-4] Admits a new TCP connection. Displaces another stranger if necessary. */
  add(socket: Socket, now: number): void {
    const host = addressGroup(socket.remoteAddress);
    const key = remoteEndpointOf(socket);
    // The socket is already closed.
    if (host === undefined || this.#pendingHandshakes.has(key)) return void socket.destroy();

    const { unauthenticatedMax, unauthenticatedPerAddressMax, handshakeMsMax } = this.#limits;
    const neighbours = this.#strangers.fromAddress(host);
    if (neighbours.size >= unauthenticatedPerAddressMax) this.#evictOldest(neighbours, 'address-unauthenticated-max');
    if (this.#strangers.size >= unauthenticatedMax)
      this.#evictOldest(this.#strangers.largestGroup(), 'unauthenticated-max');

    const entry: Entry = { key, socket, host, deadline: now + handshakeMsMax };
    this.#sockets.add(socket);
    this.#pendingHandshakes.set(key, entry);
    this.#strangers.add(entry);

    socket.once('close', () => {
      this.#sockets.delete(socket);
      this.#removeEntry(entry);
    });
  }

  /** [NET-3] Moves the socket to a slot of this member, where only the member's own connections can displace it. */
  reserveMemberSlot(socket: Socket, member: string): void {
    const entry = this.#pendingHandshakes.get(remoteEndpointOf(socket));
    if (entry === undefined) return;

    const own = this.#members.fromAddress(member);
    if (own.size >= HANDSHAKES_PER_MEMBER_MAX) this.#evictOldest(own, 'member-unauthenticated-max');

    this.#strangers.delete(entry);
    entry.host = member;
    this.#members.add(entry);
  }

  hasReservedSlot(socket: Socket): boolean {
    const entry = this.#pendingHandshakes.get(remoteEndpointOf(socket));
    return entry !== undefined && this.#members.fromAddress(entry.host).has(entry);
  }

  /** Stops tracking the handshake of a socket that now counts as a member or a client. */
  releaseSlot(socket: Socket): void {
    const entry = this.#pendingHandshakes.get(remoteEndpointOf(socket));
    if (entry !== undefined) this.#removeEntry(entry);
  }

  /** Closes sockets whose handshake has taken too long. */
  closeTimedOut(now: number): void {
    const stalled = now - this.#sweptAt > 2 * this.#limits.sweepMs;
    this.#sweptAt = now;
    // This process stalled. First read the data that arrived meanwhile.
    if (stalled) return;

    for (const entry of this.#pendingHandshakes.values()) {
      if (entry.deadline > now) return;
      this.#refuseAndClose(entry, 'handshake-timeout');
    }
  }

  destroyAll(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Closes the oldest silent socket, or else the oldest. Spares the younger half, which has had no time to send. */
  #evictOldest(among: ReadonlySet<Entry>, code: string): void {
    const older = [...among].slice(0, Math.ceil(among.size / 2));
    const entry = older.find(({ socket }) => socket.bytesRead === 0) ?? older[0];
    if (entry !== undefined) this.#refuseAndClose(entry, code);
  }

  #refuseAndClose(entry: Entry, code: string): void {
    this.#onRefused(code);
    this.#removeEntry(entry);
    entry.socket.destroy();
  }

  #removeEntry(entry: Entry): void {
    // A port number may be reused before the previous socket's close event arrives.
    if (this.#pendingHandshakes.get(entry.key) === entry) this.#pendingHandshakes.delete(entry.key);
    this.#strangers.delete(entry);
    this.#members.delete(entry);
  }
}

function remoteEndpointOf(socket: Socket): string {
  return `${socket.remoteAddress}:${socket.remotePort}`;
}

/** Returns the addresses that count as one host: an IPv4 address, or an IPv6 /64 network. */
export function addressGroup(address: string | undefined): string | undefined {
  if (address === undefined || !address.includes(':')) return address;

  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(address);
  if (mapped !== null) return mapped[1];

  const [head = '', tail] = address.replace(/%.*$/, '').split('::');
  const groups = head === '' ? [] : head.split(':');
  const after = tail === undefined || tail === '' ? 0 : tail.split(':').length;
  while (tail !== undefined && groups.length + after < 8) groups.push('0');

  return `${groups
    .slice(0, 4)
    .map((group) => group.toLowerCase().padStart(4, '0'))
    .join(':')}/64`;
}
