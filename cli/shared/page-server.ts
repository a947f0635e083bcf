// The web server of `synod console`. It serves the built page, and the routes that the caller
// adds.
//
// The server has no authentication, and the console uses the operator's key and tokens. So the server listens only on
// the loopback interface, and refuses requests for other host names, which stops DNS rebinding.

import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Option } from 'commander';
import { Budget } from '../../daemon/access/budget.ts';
import { Owner } from '../../daemon/access/turns.ts';
import { isFault, problemReply, type Route, writeReply } from '../../daemon/http/exchange.ts';
import { HostNames } from '../../daemon/http/host-names.ts';
import { pageRoutes } from '../../daemon/http/page.ts';
import { problem } from '../../daemon/http/problem.ts';
import { matchRoute } from '../../daemon/http/router.ts';
import { wholeNumber } from './options.ts';

const HOST = '127.0.0.1';
const CONNECTIONS_MAX = 128;

export const portOption = () =>
  new Option('--port <number>', `serve the page on this port of ${HOST}`)
    .argParser(wholeNumber(0, 65_535))
    .default(0, 'any free port');

/** Serves the page and these routes until the process ends. Returns the URL. */
export async function servePage(port: number, more: readonly Route[] = []): Promise<string> {
  const routes = [...more, ...pageRoutes()];
  const names = new HostNames(HOST, []);
  const account = new Budget({ isBusy: () => false }).ofAddress(HOST, 'http');

  const answer = async (request: IncomingMessage, owner: Owner) => {
    const matched = matchRoute(routes, request.method ?? '', request.url ?? '');
    if (!('route' in matched)) return matched.problem;
    const exchange = { request, path: matched.path, query: new Map(), address: HOST, account, owner };
    return names.refuse(request.headers) ?? (await matched.route.answer(exchange));
  };

  const server = createServer((request, response) => {
    const owner = new Owner(request.socket);
    response.once('close', owner.leave);
    void answer(request, owner)
      .catch((error) => problem('internal', String(error)))
      .then((reply) => writeReply(response, isFault(reply) ? problemReply(reply, 'GET') : reply));
  });
  server.maxConnections = CONNECTIONS_MAX;

  await once(server.listen(port, HOST), 'listening');
  return `http://${HOST}:${(server.address() as AddressInfo).port}/`; // a TCP server has a port
}
