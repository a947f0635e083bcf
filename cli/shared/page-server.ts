// The web server of `synod console`. It serves the built page, and the routes that the caller
// adds.
//
// [AUTH-19] The console reads with the operator's key and tokens, so other users of the machine must not use it.
// Each path therefore begins with a random token, which only the printed URL has. The page uses relative paths and
// sends no referrer, so the token survives a reload and reaches no other site. A cookie would reach every local port.
// The server also listens only on loopback, and refuses other host names, which stops DNS rebinding.

import { randomBytes, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Option } from 'commander';
import { TimeBudget } from '../../daemon/access/budget.ts';
import { RequestScope } from '../../daemon/access/scheduling.ts';
import { isProblem, problemReply, type Route, writeReply } from '../../daemon/http/exchange.ts';
import { OriginPolicy } from '../../daemon/http/origin-policy.ts';
import { pageRoutes } from '../../daemon/http/page.ts';
import { parseQuery } from '../../daemon/http/parameters.ts';
import { httpProblem } from '../../daemon/http/problem.ts';
import { matchRoute } from '../../daemon/http/router.ts';
import { integerParser } from './values.ts';

const HOST = '127.0.0.1';
const CONNECTIONS_MAX = 128;

export const portOption = () =>
  new Option('--port <number>', `serve the page on this port of ${HOST}`)
    .argParser(integerParser(0, 65_535))
    .default(0, 'any free port');

/** Serves the page and these routes until the process ends. Returns the URL, with its token. */
export async function servePage(port: number, extraRoutes: readonly Route[] = []): Promise<string> {
  const routes = [...extraRoutes, ...pageRoutes()];
  const hostNames = new OriginPolicy(HOST, []);
  const account = new TimeBudget({ isBusy: () => false }).accountOfAddress(HOST, 'http');

  const prefix = `/token-${randomBytes(16).toString('hex')}`;

  const handleRequest = async (request: IncomingMessage, owner: RequestScope) => {
    const refusal = hostNames.checkHostAndOrigin(request.headers);
    if (refusal !== null) return refusal;
    if (!startsWithSecret(request.url ?? '', `${prefix}/`))
      return httpProblem('token-missing', 'open the whole URL that `synod console` has printed');

    request.url = request.url?.slice(prefix.length);
    const matched = matchRoute(routes, request.method ?? '', request.url ?? '');
    if (!('route' in matched)) return matched.problem;

    // A route without parameters ignores the query, or relays it.
    const query = matched.route.query.length === 0 ? new Map() : parseQuery(matched.search, matched.route.query);
    if (isProblem(query)) return query;

    const exchange = { request, path: matched.path, query, address: HOST, account, owner };
    return await matched.route.handle(exchange);
  };

  const server = createServer((request, response) => {
    const owner = new RequestScope(request.socket);
    response.once('close', owner.cancel);
    void handleRequest(request, owner)
      .catch((error) => httpProblem('internal', String(error)))
      .then((reply) => writeReply(response, isProblem(reply) ? problemReply(reply, 'GET') : reply));
  });
  server.maxConnections = CONNECTIONS_MAX;

  await once(server.listen(port, HOST), 'listening');
  return `http://${HOST}:${(server.address() as AddressInfo).port}${prefix}/`; // a TCP server has a port
}

function startsWithSecret(text: string, secret: string): boolean {
  const expected = Buffer.from(secret);
  const given = Buffer.from(text).subarray(0, expected.length);
  return given.length === expected.length && timingSafeEqual(given, expected);
}
