// The web server of `synod console`. It serves the built page, and the routes that the caller
// adds.
//
// The server has no authentication, and the console uses the operator's key and tokens. So the server listens only on
// the loopback interface, and refuses requests for other host names, which stops DNS rebinding.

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

/** Serves the page and these routes until the process ends. Returns the URL. */
export async function servePage(port: number, extraRoutes: readonly Route[] = []): Promise<string> {
  const routes = [...extraRoutes, ...pageRoutes()];
  const hostNames = new OriginPolicy(HOST, []);
  const account = new TimeBudget({ isBusy: () => false }).accountOfAddress(HOST, 'http');

  const handleRequest = async (request: IncomingMessage, owner: RequestScope) => {
    const matched = matchRoute(routes, request.method ?? '', request.url ?? '');
    if (!('route' in matched)) return matched.problem;

    // A route without parameters ignores the query, or relays it.
    const query = matched.route.query.length === 0 ? new Map() : parseQuery(matched.search, matched.route.query);
    if (isProblem(query)) return query;

    const exchange = { request, path: matched.path, query, address: HOST, account, owner };
    return hostNames.checkHostAndOrigin(request.headers) ?? (await matched.route.handle(exchange));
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
  return `http://${HOST}:${(server.address() as AddressInfo).port}/`; // a TCP server has a port
}
