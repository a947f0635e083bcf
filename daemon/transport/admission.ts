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
import { Crowd } from './crowd.ts';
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

export class HandshakeAdmission {
  readonly #limits: AdmissionLimits;
  readonly #sockets = new Set<Socket>();
  /**
   * Oldest first, by `address:port` of the other end. That is the same on a TLS socket and on the TCP socket under it.
   */
  readonly #waiting = new Map<string, Entry>();
  readonly #strangers = new Crowd<Entry>();
  readonly #members = new Crowd<Entry>();
  #sweptAt = 0;
  readonly #refused: (code: string) => void;

  constructor(limits: AdmissionLimits, refused: (code: string) => void) {
    this.#limits = limits;
    this.#refused = refused;
  }

  get open(): number {
    return this.#sockets.size;
  }

  get unauthenticated(): number {
    return this.#waiting.size;
  }

  /** [NET-4] Admits a new TCP connection. Displaces another stranger if necessary. */
  add(socket: Socket, now: number): void {
    const host = addressGroup(socket.remoteAddress);
    const key = keyOf(socket);
    // The socket is already closed.
    if (host === undefined || this.#waiting.has(key)) return void socket.destroy();

    const { unauthenticatedMax, unauthenticatedPerAddressMax, handshakeMsMax } = this.#limits;
    const neighbours = this.#strangers.at(host);
    if (neighbours.size >= unauthenticatedPerAddressMax) this.#displace(neighbours, 'address-unauthenticated-max');
    if (this.#strangers.size >= unauthenticatedMax) this.#displace(this.#strangers.largest(), 'unauthenticated-max');

    const entry: Entry = { key, socket, host, deadline: now + handshakeMsMax };
    this.#sockets.add(socket);
    this.#waiting.set(key, entry);
    this.#strangers.add(entry);

    socket.once('close', () => {
      this.#sockets.delete(socket);
      this.#remove(entry);
    });
  }

  /** [NET-3] Moves the socket to a slot of this member, where only the member's own connections can displace it. */
  reserveSlot(socket: Socket, member: string): void {
    const entry = this.#waiting.get(keyOf(socket));
    if (entry === undefined) return;

    const own = this.#members.at(member);
    if (own.size >= HANDSHAKES_PER_MEMBER_MAX) this.#displace(own, 'member-unauthenticated-max');

    this.#strangers.delete(entry);
    entry.host = member;
    this.#members.add(entry);
  }

  hasReservedSlot(socket: Socket): boolean {
    const entry = this.#waiting.get(keyOf(socket));
    return entry !== undefined && this.#members.at(entry.host).has(entry);
  }

  /** Stops tracking the handshake of a socket that now counts as a member or a client. */
  authenticated(socket: Socket): void {
    const entry = this.#waiting.get(keyOf(socket));
    if (entry !== undefined) this.#remove(entry);
  }

  /** Closes sockets whose handshake has taken too long. */
  sweep(now: number): void {
    const stalled = now - this.#sweptAt > 2 * this.#limits.sweepMs;
    this.#sweptAt = now;
    // This process stalled. First read the data that arrived meanwhile.
    if (stalled) return;

    for (const entry of this.#waiting.values()) {
      if (entry.deadline > now) return;
      this.#drop(entry, 'handshake-timeout');
    }
  }

  destroyAll(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Closes the oldest silent socket, or else the oldest. Spares the younger half, which has had no time to send. */
  #displace(among: ReadonlySet<Entry>, code: string): void {
    const older = [...among].slice(0, Math.ceil(among.size / 2));
    const entry = older.find(({ socket }) => socket.bytesRead === 0) ?? older[0];
    if (entry !== undefined) this.#drop(entry, code);
  }

  #drop(entry: Entry, code: string): void {
    this.#refused(code);
    this.#remove(entry);
    entry.socket.destroy();
  }

  #remove(entry: Entry): void {
    // A port number may be reused before the previous socket's close event arrives.
    if (this.#waiting.get(entry.key) === entry) this.#waiting.delete(entry.key);
    this.#strangers.delete(entry);
    this.#members.delete(entry);
  }
}

function keyOf(socket: Socket): string {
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
