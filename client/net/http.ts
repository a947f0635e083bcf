// Sends the HTTP requests of fetch-bounded.ts under Node; a browser gets http-web.ts instead.
// Node's `fetch` takes no `lookup`, and goes on connecting after its signal has aborted. A dead host or name server
// would then keep a command from ending. This file uses `node:http` with the options of dial-options.ts.

import { setMaxListeners } from 'node:events';
import { Agent as HttpAgent, request as http } from 'node:http';
import { Agent as HttpsAgent, request as https } from 'node:https';
import { dialOptions } from './dial-options.ts';

const POOL_OPTIONS = { keepAlive: true, timeout: 5_000 };
/** Node's global agents would use a forward proxy if the environment says so, which no WebSocket of synod does. */
const agents = { http: new HttpAgent(POOL_OPTIONS), https: new HttpsAgent(POOL_OPTIONS) };

export interface NodeRequest {
  readonly method?: 'POST';
  readonly headers?: Record<string, string>;
  readonly body?: Uint8Array | string;
  readonly signal: AbortSignal;
  /** The certificate authorities to trust, in PEM format. Default: those of Node. */
  readonly ca?: string | undefined;
  /** If false, the server's certificate is not checked. */
  readonly rejectUnauthorized?: boolean;
}

/** Works like `fetch`. Follows no redirect, because that could take a token to another node behind the same proxy. */
export function fetchFromNode(url: string, { body, ...options }: NodeRequest): Promise<Response> {
  return new Promise((resolve, reject) => {
    // The requests to all members may share one signal.
    setMaxListeners(0, options.signal);
    const target = new URL(url);
    const [send, agent] = target.protocol === 'https:' ? [https, agents.https] : [http, agents.http];

    const request = send(target, { ...options, agent, ...dialOptions(options.signal) }, (answer) => {
      const status = answer.statusCode ?? 0;
      // Node takes a stream as a body, which the types of a browser do not know.
      if (status === 200 || status === 202 || (status >= 400 && status < 600))
        resolve(new Response(answer as never, { status }));
      else request.destroy(new Error(`unexpected status ${status}`));
    });
    request.on('error', reject).end(body);
  });
}
