// Sends the HTTP requests of fetch-bounded.ts under Node; a browser gets http-web.ts instead.
// Node's `fetch` takes no `lookup`, and goes on connecting after its signal has aborted. A dead host or name server
// would then keep a command from ending. This file uses `node:http` with the options of dial-options.ts.

import { setMaxListeners } from 'node:events';
import { Agent as HttpAgent, request as http } from 'node:http';
import { Agent as HttpsAgent, request as https } from 'node:https';
import type { TLSSocket } from 'node:tls';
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
  /** The SHA-256 fingerprint of one more certificate to accept, whatever its issuer, names and dates. */
  readonly fingerprint?: string;
}

/** The code of the error if a request with `fingerprint` meets a certificate that it does not accept. */
export const OTHER_CERTIFICATE = 'OTHER_CERTIFICATE';

/** Works like `fetch`. Follows no redirect, because that could take a token to another node behind the same proxy. */
export function fetchFromNode(url: string, { body, fingerprint, ...options }: NodeRequest): Promise<Response> {
  return new Promise((resolve, reject) => {
    // The requests to all members may share one signal.
    setMaxListeners(0, options.signal);
    const target = new URL(url);
    const [send, agent] = target.protocol === 'https:' ? [https, agents.https] : [http, agents.http];

    // Only a new connection without a resumed session shows its certificate.
    const connection = fingerprint === undefined ? { agent } : { agent: new HttpsAgent(), rejectUnauthorized: false };

    const request = send(target, { ...options, ...connection, ...dialOptions(options.signal) }, (answer) => {
      const status = answer.statusCode ?? 0;
      // Node takes a stream as a body, which the types of a browser do not know.
      if (status === 200 || status === 202 || (status >= 400 && status < 600))
        resolve(new Response(answer as never, { status }));
      else request.destroy(new Error(`unexpected status ${status}`));
    });
    request.on('error', reject);
    if (fingerprint === undefined) return void request.end(body);

    // Node writes no header before `end`.
    const sendIfAccepted = (socket: TLSSocket) => {
      if (socket.authorized || socket.getPeerCertificate().fingerprint256 === fingerprint) request.end(body);
      else request.destroy(Object.assign(new Error('another certificate'), { code: OTHER_CERTIFICATE }));
    };
    request.once('socket', (socket) => socket.once('secureConnect', () => sendIfAccepted(socket as TLSSocket)));
  });
}
