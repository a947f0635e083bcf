// Finds out who makes an HTTP request, and begins to count the request for that user. A caller is one of these:
//   an own user  It holds a valid token of this node. Its results decide the node's status (telemetry/own-users.ts).
//   a user       It needs no token, holds the commands' token, or held a valid token a moment ago. It counts for the
//                network's status.
//   a stranger   It is refused, and only its refusal is noted.

import { createHash } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Access } from '../access/access.ts';
import type { TokenHolder } from '../access/tokens.ts';
import type { RequestKind } from '../inspect/why/service.ts';
import { ANONYMOUS, type OpenRequest, type ServiceMeter } from '../telemetry/service-meter.ts';
import { type ApiRoute, isProblem } from './exchange.ts';
import type { Problem } from './problem.ts';

interface CallerParts {
  readonly access?: Pick<Access, 'checkToken' | 'findTokenHolder'>;
  readonly feed: { readonly service: ServiceMeter };
}

interface Call {
  readonly route: ApiRoute;
  /** Undefined if the route serves operators. */
  readonly kind: RequestKind | undefined;
  readonly request: IncomingMessage;
  /** Returns the holder of the request's token, null if the request may pass without one, or a refusal. */
  authorize(): TokenHolder | Problem | null;
}

/** A look at single blocks serves no ledger. So it neither causes an outage nor hides one. */
export const isExplorerRoute = ({ path }: ApiRoute): boolean => path.startsWith('/v1/blocks');

/** [WHY-31] Authorizes the request. `counted` is undefined for a stranger, and for a route that serves operators. */
export function identifyCaller(parts: CallerParts, call: Call) {
  const bearer = call.authorize();

  // An unreadable record is never the caller's fault. The name in the token is unproved.
  const isDamaged = isProblem(bearer) && bearer.code === 'damaged';
  if (call.kind && isDamaged && parts.access?.checkToken(call.request.headers.authorization).status === 'unreadable')
    return { bearer, counted: parts.feed.service.beginOwnRequest('a-token-holder', call.kind) };

  return { bearer, counted: beginRequestMetric(parts, call, bearer) };
}

function beginRequestMetric(
  { access, feed: { service } }: CallerParts,
  { route, kind, request: { headers } }: Call,
  bearer: TokenHolder | Problem | null,
): OpenRequest | undefined {
  if (kind === undefined) return undefined;

  // A valid token counts also if its request is refused, or if its role is open.
  const holder = bearer === null || isProblem(bearer) ? access?.findTokenHolder(headers.authorization) : bearer;
  const isOwn = holder && !holder.isOfCommands && !isExplorerRoute(route);
  if (bearer === null && !isOwn) return service.beginRequest(ANONYMOUS, kind);

  const credential = createHash('sha256')
    .update(headers.authorization ?? '')
    .digest('hex');
  const name = service.resolveUserName(credential, holder?.name);
  if (name !== undefined) return isOwn ? service.beginOwnRequest(name, kind) : service.beginRequest(name, kind);

  if (isProblem(bearer)) service.recordRefusal(bearer.code);
  return undefined;
}
