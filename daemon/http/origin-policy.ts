// Protects the HTTP API from web pages: gives the refusals and the CORS headers for the rules of
// client/net/site-policy.ts. The operator's names are `http.names` in the config.

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { SitePolicy } from '../../client/net/site-policy.ts';
import type { Reply } from './exchange.ts';
import { httpProblem, type Problem } from './problem.ts';

export class OriginPolicy extends SitePolicy {
  /** [HTTP-1] [HTTP-2] Returns why these headers are refused, or null. */
  checkHostAndOrigin({ host, origin }: IncomingHttpHeaders): Problem | null {
    const name = this.findForeignName(host);
    if (name !== null)
      return httpProblem(
        'host-unknown',
        `this replica does not answer as ${JSON.stringify(name.slice(0, 255))}. Ask it by IP address, or add the name to http.names in its config file and restart it`,
        { field: 'host' },
      );

    if (origin === undefined || this.isAllowedOrigin(origin, host)) return null;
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
    if (!this.isAllowedOrigin(origin, host))
      return method === 'GET' && url === '/v1/genesis' ? [['access-control-allow-origin', '*']] : [];
    return [
      ['access-control-allow-origin', origin],
      ['access-control-expose-headers', 'location, retry-after'],
    ];
  }
}

/**
 * Returns the answer to a browser's question before a request, or null for other requests.
 * A browser sends no token with it.
 */
export function preflightReply({ method, headers }: IncomingMessage): Reply | null {
  if (method !== 'OPTIONS' || headers.origin === undefined) return null;
  const allowed = {
    // A page that sends an idempotency key must be able to read why that is refused.
    'access-control-allow-headers': 'authorization, content-type, idempotency-key, x-idempotency-key',
    'access-control-allow-private-network': 'true',
    'access-control-max-age': '600',
  };
  return { status: 200, contentType: 'text/plain', body: '', headers: allowed };
}
