// Places for sockets that have not finished their handshake. Strangers displace only strangers; each member that has knocked has places of its own.

import type { Socket } from 'node:net';
import { Crowd } from './crowd.ts';
import type { TransportOptions } from './options.ts';

type AdmissionLimits = Pick<
  TransportOptions,
  'unauthenticatedMax' | 'unauthenticatedPerAddressMax' | 'handshakeMsMax' | 'sweepMs'
>;

/** Two lanes, and a second try of each. */
export const HANDSHAKES_PER_MEMBER_MAX = 4;

interface Entry {
  readonly key: string;
  readonly socket: Socket;
  /** Its address; after a knock, the member's name. */
  host: string;
  readonly deadline: number;
}

export class Admission {
  readonly #limits: AdmissionLimits;
  readonly #sockets = new Set<Socket>();
  /** Oldest first, by `address:port` of the other end. That is the same on a TLS socket and on the TCP socket under it. */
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

  /** [NET-4] A TCP connection has come. It always gets a place, if need be that of another stranger. */
  add(socket: Socket, now: number): void {
    const host = addressGroup(socket.remoteAddress);
    const key = keyOf(socket);
    // Gone before it was looked at.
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

  /** [NET-3] From now on only this member's own connections can displace the socket. */
  knocked(socket: Socket, member: string): void {
    const entry = this.#waiting.get(keyOf(socket));
    if (entry === undefined) return;
    const own = this.#members.at(member);
    if (own.size >= HANDSHAKES_PER_MEMBER_MAX) this.#displace(own, 'member-unauthenticated-max');
    this.#strangers.delete(entry);
    entry.host = member;
    this.#members.add(entry);
  }

  hasKnocked(socket: Socket): boolean {
    const entry = this.#waiting.get(keyOf(socket));
    return entry !== undefined && this.#members.at(entry.host).has(entry);
  }

  /** It has proved who it is, and has a place as a member or as a client. */
  authenticated(socket: Socket): void {
    const entry = this.#waiting.get(keyOf(socket));
    if (entry !== undefined) this.#remove(entry);
  }

  /** Ends those whose handshake has taken too long. */
  sweep(now: number): void {
    const stalled = now - this.#sweptAt > 2 * this.#limits.sweepMs;
    this.#sweptAt = now;
    // This process stood still: what they sent meanwhile is read first.
    if (stalled) return;
    for (const entry of this.#waiting.values()) {
      if (entry.deadline > now) return;
      this.#drop(entry, 'handshake-timeout');
    }
  }

  destroyAll(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Ends the oldest socket that is silent, or else the oldest. The younger half has had no time to speak. */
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
    // The number of a port may be in use again before its last owner's close is heard of.
    if (this.#waiting.get(entry.key) === entry) this.#waiting.delete(entry.key);
    this.#strangers.delete(entry);
    this.#members.delete(entry);
  }
}

function keyOf(socket: Socket): string {
  return `${socket.remoteAddress}:${socket.remotePort}`;
}

/** What one host may own: an IPv4 address, or an IPv6 network of 64 bits. */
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
