// Decides which web pages may use a server: the HTTP API, a command's page, or a driver's RPC. An open port trusts
// anyone who reaches it. A browser on the same host or behind the same firewall reaches it too, and runs untrusted pages.
//
// Two checks stop such a page. The `Origin` header must be the server's own, or have a name that the operator has given,
// which stops requests across sites. The `Host` header must be an IP address or a name of the server, which stops DNS
// rebinding. Neither check is authentication, because a program other than a browser can send any header.

import { isIP } from 'node:net';

export class SitePolicy {
  readonly #host: string;
  readonly #names: ReadonlySet<string>;

  /** `host` is the listening address, and `names` are further names that the operator has given. */
  constructor(host: string, names: readonly string[]) {
    this.#host = host.toLowerCase();
    this.#names = new Set(names.map((name) => name.toLowerCase()));
  }

  /**
   * [HTTP-1] Returns the name in this `Host` header if it is not one of this server's, or else null. A program that
   * sends no such header is not a browser. An IP address needs no check, because a page can rebind only a name.
   */
  findForeignName(host = ''): string | null {
    const name = parseHostName(host);
    if (name === '' || isIP(name) !== 0 || name === 'localhost' || name.endsWith('.localhost')) return null;
    return name === this.#host || this.#names.has(name) ? null : name;
  }

  /** [HTTP-2] True if a page of this origin may ask the server under this `Host`. */
  isAllowedOrigin(origin: string, host = ''): boolean {
    if (!URL.canParse(origin)) return false;
    const page = new URL(origin);
    return page.host === host.toLowerCase() || this.#names.has(page.hostname);
  }
}

/** Returns `node-0` for `Node-0.:8080`, and `::1` for `[::1]:8080`. */
function parseHostName(authority: string): string {
  const [, address, name = ''] = /^(?:\[([^\]]*)\]|([^:]*))(?::\d*)?$/.exec(authority) ?? [
    undefined,
    undefined,
    authority,
  ];
  return (address ?? name).toLowerCase().replace(/\.$/, '');
}
