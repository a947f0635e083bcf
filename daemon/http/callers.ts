// Finds out who makes an HTTP request, and begins to count the request for that caller. A caller is one of these:
//   a user      It holds a token of this node. Its results decide the node's status (telemetry/own-users.ts).
//   a guest      It needs no token, or holds the commands' token.
//   a browser    Either of them, when it looks at single blocks or uses the web page. That decides nothing.
//   a stranger   It is refused, and only its refusal is noted, unless it uses the web page.

import type { IncomingMessage } from 'node:http';
import type { Access } from '../access/access.ts';
import { describeExpiry, type ExpiredToken, type TokenHolder } from '../access/tokens.ts';
import { BROWSING_HEADER } from '../inspect/browsing.ts';
import type { RequestKind } from '../inspect/why/service.ts';
import type { Caller, OpenRequest, ServiceMeter } from '../telemetry/service-meter.ts';
import { type ApiRoute, isProblem } from './exchange.ts';
import type { Problem } from './problem.ts';

interface CallerParts {
  readonly access?: Pick<Access, 'checkToken'>;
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

const isFromPage = ({ request }: Call): boolean => request.method === 'GET' && BROWSING_HEADER in request.headers;
const isBrowsing = (call: Call): boolean => isFromPage(call) || /^\/v1\/(blocks|results)/.test(call.route.path);

/**
 * [WHY-31] Authorizes the request. `counted` is undefined for a stranger, and for a route that serves operators.
 * `findRefusal` authorizes the request again, because a token can end during a long wait.
 */
export function identifyCaller(parts: CallerParts, call: Call) {
  const authorize = () => {
    const result = call.authorize();
    if (isProblem(result)) maybeRecordExpiry(parts, call);
    return result;
  };
  const findRefusal = () => {
    const result = authorize();
    return isProblem(result) ? result : null;
  };

  const bearer = authorize();
  return { bearer, findRefusal, counted: beginRequest(parts, call, bearer) };
}

function beginRequest(parts: CallerParts, call: Call, bearer: TokenHolder | Problem | null): OpenRequest | undefined {
  const { kind } = call;
  if (kind === undefined) return undefined;

  const { service } = parts.feed;
  const caller = findCaller(parts, call, bearer);
  if (caller !== null) return service.beginRequest(isBrowsing(call) ? 'browser' : caller, kind);

  if (isProblem(bearer) && !isFromPage(call)) service.recordRefusal(bearer.code);
  return undefined;
}

/** Returns null for a stranger. A valid token counts also if its request is refused, or if its role is open. */
function findCaller({ access }: CallerParts, { request }: Call, bearer: TokenHolder | Problem | null): Caller | null {
  const isUnchecked = bearer === null || isProblem(bearer);
  const check = isUnchecked
    ? access?.checkToken(request.headers.authorization)
    : { status: 'valid' as const, holder: bearer };
  if (check?.status === 'valid')
    return check.holder.isOfCommands ? 'guest' : { name: check.holder.name, hasSentAll: () => request.complete };
  if (bearer === null) return 'guest';

  // An unreadable record is never the caller's fault. The name in the token is unproved.
  return check?.status === 'unreadable' ? { name: 'a-token-holder' } : null;
}

function maybeRecordExpiry({ access, feed }: CallerParts, call: Call): void {
  const { route, kind, request } = call;
  if (kind === undefined || isBrowsing(call)) return;

  const token = access?.checkToken(request.headers.authorization);
  if (token?.status !== 'expired' || !token.roles.some((role) => role === route.role)) return;
  feed.service.judge.recordExpiry(token.name, {
    kind,
    expiry: { words: describeExpiry(token), remedy: remedyFor(token) },
  });
}

function remedyFor({ name, isReplaced }: ExpiredToken): string {
  return isReplaced
    ? 'give the program the token that `synod node token rotate` has printed'
    : `run \`synod node token rotate ${name}\` with the expired token on standard input, and give the program the new token; if the program is retired, revoke the token`;
}
