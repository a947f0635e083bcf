// Connection slots for clients that have proved a key. Keys cost nothing, so a proved key alone earns no slot. If slots
// are short, this file chooses the client that must leave. Members need none of these slots.
//
// Clients have four ranks:
//   - Named in the config file: never displaced.
//   - Granted, which means any other known key: never displaced while the key stays known. This rank has at most 40 %
//     of the slots, and four for each key. Further connections of such keys count as strangers.
//   - Regular: a stranger that has been served, and has been connected for a minute. Only a named or granted client
//     displaces a regular one, and only if no stranger is left. An attacker can wait too, so regulars get at most half
//     of the slots.
//   - Stranger: any newcomer can displace it.
//
// The client that leaves comes from the most crowded address, or from the newcomer's address if that is at its limit.
// Among those clients it has been given the fewest receipts and frames of blocks.
//
// Example: all slots are taken, most of them by idle connections from one address. A user connects from another
// address, and the oldest of those idle connections is closed.

import { ConnectionsByAddress } from './connections-by-address.ts';
import type { TransportOptions } from './options.ts';

export interface SlotClient {
  readonly host: string;
  readonly isNamed: boolean;
  /** Set if the client had a grant when it connected. */
  readonly grant?: { readonly key: string; isValid(): boolean } | undefined;
  readonly since: number;
  /** Receipts and blocks that it has been given. */
  servedCount(): number;
}

/** Connections of one granted key that count as named. Without a limit, one client could take all slots. */
const GRANTED_CONNECTIONS_MAX = 4;
/** Regulars may take half of the slots. Some must stay for strangers, since an issuer needs one to revoke. */
const GRANTED_PART_MAX = 0.4;

type Limits = Pick<TransportOptions, 'clientsMax' | 'connectionsPerAddressMax' | 'regularAfterMs'>;

export class ClientSlots<Client extends SlotClient> {
  readonly all = new Set<Client>();
  readonly #limits: Limits;
  readonly #granted = new Set<Client>();
  readonly #regulars = new ConnectionsByAddress<Client>();
  readonly #strangers = new ConnectionsByAddress<Client>();

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  /**
   * [NET-4] Returns the client that must leave for this one; null if there is room.
   * Returns the newcomer itself if all others come first.
   */
  add(client: Client): Client | null {
    const isGranted = this.#canTakeGrantedSlot(client);
    const evictee = this.#chooseEvictee(client, client.isNamed || isGranted);
    if (evictee === client) return client;
    if (evictee !== null) this.delete(evictee);

    this.all.add(client);
    if (isGranted) this.#granted.add(client);
    else if (!client.isNamed) this.#strangers.add(client);
    return evictee;
  }

  /** True if the client has a grant, and both its key and all granted clients have room for one more slot. */
  #canTakeGrantedSlot({ isNamed, grant }: Client): boolean {
    if (isNamed || grant === undefined || this.#granted.size >= GRANTED_PART_MAX * this.#limits.clientsMax)
      return false;
    return [...this.#granted].filter((other) => other.grant?.key === grant.key).length < GRANTED_CONNECTIONS_MAX;
  }

  #chooseEvictee(client: Client, isNamed: boolean): Client | null {
    const { clientsMax, connectionsPerAddressMax } = this.#limits;
    const neighbours = this.#strangers.fromAddress(client.host);
    if (!isNamed && neighbours.size + this.#regulars.fromAddress(client.host).size >= connectionsPerAddressMax)
      return leastServedOf(neighbours) ?? client;

    if (this.all.size < clientsMax) return null;
    const candidates = this.#strangers.size === 0 && isNamed ? this.#regulars : this.#strangers;
    return leastServedOf(candidates.largestGroup()) ?? client;
  }

  delete(client: Client): void {
    this.all.delete(client);
    this.#granted.delete(client);
    this.#regulars.delete(client);
    this.#strangers.delete(client);
  }

  /**
   * Makes regulars of strangers that have been served for a while.
   * An attacker can wait too, so regulars get only half of the slots.
   */
  updateRanks(now: number): void {
    const { clientsMax, connectionsPerAddressMax, regularAfterMs } = this.#limits;
    for (const client of this.#granted) {
      if (client.grant?.isValid() === true) continue;
      this.#granted.delete(client);
      this.#strangers.add(client);
    }

    for (const client of this.all) {
      if (now - client.since < regularAfterMs || this.#regulars.size + 1 > clientsMax / 2) return;
      if (client.servedCount() === 0 || !this.#strangers.fromAddress(client.host).has(client)) continue;
      if (this.#regulars.fromAddress(client.host).size + 1 > connectionsPerAddressMax / 2) continue;

      this.#strangers.delete(client);
      this.#regulars.add(client);
    }
  }
}

/** Returns the client that has been served least. On a tie, returns the oldest. */
function leastServedOf<Client extends SlotClient>(clients: Iterable<Client>): Client | undefined {
  let idlest: Client | undefined;
  for (const client of clients)
    if (idlest === undefined || client.servedCount() < idlest.servedCount()) idlest = client;
  return idlest;
}
