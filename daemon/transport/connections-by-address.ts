// A set of connections, grouped by the address that they come from. handshake-slots.ts and client-slots.ts use it to
// find the address that must give up a connection slot: the one that has most.
//
// An entry is filed under its `host`. To change the host, delete the entry first and add it again afterwards.

export class ConnectionsByAddress<Entry extends { readonly host: string }> {
  /** Each set has its oldest entry first. */
  readonly #byHost = new Map<string, Set<Entry>>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add(entry: Entry): void {
    this.#byHost.set(entry.host, (this.#byHost.get(entry.host) ?? new Set<Entry>()).add(entry));
    this.#size += 1;
  }

  delete(entry: Entry): void {
    const entries = this.#byHost.get(entry.host);
    if (entries?.delete(entry) !== true) return;
    this.#size -= 1;
    if (entries.size === 0) this.#byHost.delete(entry.host);
  }

  fromAddress(host: string): ReadonlySet<Entry> {
    return this.#byHost.get(host) ?? new Set();
  }

  /** Returns the entries of the address that holds most. */
  largestGroup(): ReadonlySet<Entry> {
    let largest = new Set<Entry>();
    for (const entries of this.#byHost.values()) if (entries.size > largest.size) largest = entries;
    return largest;
  }
}
