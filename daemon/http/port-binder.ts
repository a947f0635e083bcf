// Binds the ports of the HTTP API, and tries each one again until it has that port.
//
// [HTTP-19] Votes use none of these ports. So a port that another program holds, or an address that the host does not
// have yet, must not end the node or delay its start. The ports are independent: a taken port of the metrics leaves the
// users served. The node's checks report the ports that are missing (../node/health-facts.ts).
//
// Example: an exporter takes the port of the metrics while the node restarts. The node votes and serves its users, and
// `synod why` names the port. A second after the exporter has stopped, the node serves its metrics.

import { once } from 'node:events';
import type { Server } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import { errnoOf } from '../../keys/errors.ts';
import type { HttpListener } from '../access/roles.ts';
import { toListenOptions } from '../config.ts';
import { deferred } from '../shared/deferred.ts';

const RETRY_MS = 1_000;
/** The start waits this long for a host name to be resolved. */
const FIRST_ATTEMPT_MS_MAX = 1_000;

export interface UnboundPort extends HttpListener {
  /** The system's code, such as EADDRINUSE. */
  readonly error: string;
  /** False for a port that has only the probes, the metrics or the public routes. */
  readonly isForUsers: boolean;
}

const isForUsers = ({ serves }: HttpListener): boolean => serves.has('read') || serves.has('submit');

export class PortBinder {
  readonly #servers: ReadonlyMap<HttpListener, Server>;
  readonly #errors = new Map<HttpListener, string>();
  readonly #userPortsBound = deferred<void>();
  readonly #closing = new AbortController();

  constructor(servers: ReadonlyMap<HttpListener, Server>) {
    this.#servers = servers;
  }

  /** Resolves after the first attempt at each port. Never rejects. `onError` gets the later errors of a bound port. */
  async start(backlog: number, onError: (error: unknown) => void): Promise<void> {
    const attempts = [...this.#servers].map(
      ([listener, server]) =>
        new Promise<void>((onAttempted) => {
          void this.#bindWithRetries(listener, server, backlog, onAttempted).then(() => server.on('error', onError));
        }),
    );
    await Promise.race([Promise.all(attempts), pause(FIRST_ATTEMPT_MS_MAX, undefined, { ref: false })]);
  }

  get unbound(): UnboundPort[] {
    return [...this.#errors].map(([listener, error]) => ({ ...listener, error, isForUsers: isForUsers(listener) }));
  }

  get lacksUserPort(): boolean {
    return [...this.#errors.keys()].some(isForUsers);
  }

  /** Resolves when every port for users is bound. */
  get userPortsBound(): Promise<void> {
    return this.#userPortsBound.promise;
  }

  /** True if this node listens at each address of its config that has this port. */
  holds(port: number): boolean {
    const servers = [...this.#servers].filter(([listener]) => listener.port === port);
    return servers.length > 0 && servers.every(([, server]) => server.listening);
  }

  /** Ends the retries. The owner closes the servers. */
  close(): void {
    this.#closing.abort();
  }

  async #bindWithRetries(listener: HttpListener, server: Server, backlog: number, onAttempted: () => void) {
    const { signal } = this.#closing;
    const listen = async () => once(server.listen({ ...toListenOptions(listener), backlog }), 'listening');

    // This code stands until the name server has answered.
    this.#errors.set(listener, 'EAI_AGAIN');
    while (!signal.aborted && !server.listening) {
      await listen().then(
        () => this.#errors.delete(listener),
        (error) => this.#errors.set(listener, errnoOf(error) ?? 'EINVAL'),
      );
      onAttempted();
      if (!server.listening) await pause(RETRY_MS, undefined, { signal }).catch(() => undefined);
    }

    // A slow name server may answer after the API has closed.
    if (signal.aborted) server.close();
    else if (!this.lacksUserPort) this.#userPortsBound.resolve();
  }
}
