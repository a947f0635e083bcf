// Protects the drivers' RPC from web pages, by the rules of the HTTP API (client/net/site-policy.ts). The operator's
// names come from `--rpc-name`. The RPC differs from the HTTP API in two ways:
//   - A wallet is a browser extension, which its user has installed. So such an origin is allowed.
//   - CometBFT's RPC takes a transaction by GET. A page can send that as an image or a link, which has no `Origin`.

import type { IncomingHttpHeaders } from 'node:http';
import type { SitePolicy } from '../../../hosting/contract/driver.ts';

export interface PageRefusal {
  readonly status: 403 | 421;
  readonly text: string;
}

export const PAGE_REFUSED: PageRefusal = {
  status: 403,
  text: "pages of other sites may not call this RPC; if this one may, give its host name as the driver's --rpc-name\n",
};

/** [DRV-34] Returns why these headers are refused, or null. `isListed` names further origins that are allowed. */
export function checkPage(
  policy: SitePolicy,
  { host, origin }: IncomingHttpHeaders,
  isListed?: (origin: string) => boolean,
): PageRefusal | null {
  if (policy.findForeignName(host) !== null)
    return {
      status: 421,
      text: "this RPC does not answer under that name; use its IP address, or give the name as the driver's --rpc-name\n",
    };

  if (origin === undefined || /^[\w-]+-extension:/.test(origin)) return null;
  return policy.isAllowedOrigin(origin, host) || isListed?.(origin) ? null : PAGE_REFUSED;
}

/** [DRV-34] True if a browser may have sent this request for a page of another site, without naming its origin. */
export function mayBeEmbeddedRequest(headers: IncomingHttpHeaders): boolean {
  if (headers.origin !== undefined) return false;

  const site = headers['sec-fetch-site'];
  if (site !== undefined) return site !== 'none' && site !== 'same-origin';

  // A browser sends that header only over TLS or to loopback. No page can remove these two.
  return headers['user-agent']?.startsWith('Mozilla/') === true && headers['accept-language'] !== undefined;
}
