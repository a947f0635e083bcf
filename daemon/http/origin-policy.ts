// Protects the HTTP API from web pages. An open role trusts anyone who reaches its port. A browser on the same host or
// behind the same firewall reaches the port too, and runs untrusted pages.
//
// Two checks stop such a page. The `Origin` header must be this node's own, or have a name from `http.names`, which
// stops requests across sites. The `Host` header must be an IP address or a name of this node, which stops DNS
// rebinding. Neither check is authentication, because a program other than a browser can send any header.

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import type { Reply } from './exchange.ts';
import { httpProblem, type Problem } from './problem.ts';

export class OriginPolicy {
  readonly #host: string;
  readonly #names: ReadonlySet<string>;

  /** `host` is the listening address, and `names` are further names from the config file. */
  constructor(host: string, names: readonly string[]) {
    this.#host = host.toLowerCase();
    this.#names = new Set(names.map((name) => name.toLowerCase()));
  }

  /**
   * [HTTP-1] [HTTP-2] Returns why these headers are refused, or null. A program that sends neither header is not a
   * browser. An IP address needs no check, because a page can rebind only a name to this host.
   */
  checkHostAndOrigin({ host = '', origin }: IncomingHttpHeaders): Problem | null {
    const name = parseHostName(host);
    if (name !== '' && !this.#isOwnHostName(name))
      return httpProblem(
        'host-unknown',
        `this replica does not answer as ${JSON.stringify(name.slice(0, 255))}. Ask it by IP address, or add the name to http.names in its config file and restart it`,
        { field: 'host' },
      );

    if (origin === undefined || this.#isAllowedOrigin(origin, host)) return null;
    return httpProblem(
      'origin-refused',
      'pages of other sites may not ask this replica. If this one may, add the host name of the page to http.names in the config file and restart the replica',
      { field: 'origin' },
    );
  }

  /**
   * [HTTP-2] Returns the headers that let a page of a named site read the answer.
   * No cookie counts here, so none is allowed.
   * Any other page may read only its refusal at /v1/genesis.
   * Without that, the page cannot tell a refusal from an outage.
   */
  corsHeaders({ method, url, headers: { host = '', origin } }: IncomingMessage): [name: string, value: string][] {
    if (origin === undefined) return [];
    if (!this.#isAllowedOrigin(origin, host))
      return method === 'GET' && url === '/v1/genesis' ? [['access-control-allow-origin', '*']] : [];
    return [
      ['access-control-allow-origin', origin],
      ['access-control-expose-headers', 'location, retry-after'],
    ];
  }

  #isOwnHostName(name: string): boolean {
    if (isIP(name) !== 0 || name === 'localhost' || name.endsWith('.localhost')) return true;
    return name === this.#host || this.#names.has(name);
  }

  #isAllowedOrigin(origin: string, host: string): boolean {
    if (!URL.canParse(origin)) return false;
    const page = new URL(origin);
    return page.host === host.toLowerCase() || this.#names.has(page.hostname);
  }
}

/**
 * Returns the answer to a browser's question before a request, or null for other requests.
 * A browser sends no token with it.
 */
export function preflightReply({ method, headers }: IncomingMessage): Reply | null {
  if (method !== 'OPTIONS' || headers.origin === undefined) return null;
  const allowed = {
    'access-control-allow-headers': 'authorization, content-type',
    'access-control-allow-private-network': 'true',
    'access-control-max-age': '600',
  };
  return { status: 200, contentType: 'text/plain', body: '', headers: allowed };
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
