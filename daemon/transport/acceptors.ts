// Accepts a burst of HTTP connections at a busy node.
//
// Since libuv 1.45, a listening handle accepts one connection in each turn of the event loop. A busy replica has long
// turns, and was seen to need minutes for a few thousand users. With turns of 20 ms, 3,000 users need a minute. So 32
// further handles listen on copies of the same socket, and each accepts one connection in a turn. Every copy passes its
// connections to the one HTTP server.
//
// Node has no dup(2), but a handle that is sent to another process and back is a copy. So a short-lived child process
// echoes the handle 32 times. http/http-api.ts starts that only when the node first has more than 32 connections.
//
// Measured under Node 20.20, 22.24 and 24.24 (libuv 1.46, 1.51 and 1.52): 330 waiting connections are accepted in about
// 330 turns without the copies, and in 10 turns with them.
//
// The child must get the bare handle, `server._handle`: given the server itself, the child would accept connections
// too. No version of Node documents that field, but Node's own cluster module sends it in the same way, and it works in
// the three versions above. A test of bursts fails if a later Node breaks it. If copying fails with an error, the
// node logs that error, and goes on accepting one connection in a turn.

import { spawn } from 'node:child_process';
import { createServer, type Server } from 'node:net';
import { NO_DEBUGGER } from '../process/debugger.ts';

export const ACCEPTORS = 32;
/** Node has no dup(2), but a handle that comes back from another process is a copy. */
const ECHO = `process.on('message', (count, handle) => { while (count-- > 0) process.send(count, handle); });`;

export class Acceptors {
  readonly #listenerCopies: Server[] = [];
  #killChild: (() => void) | null = null;

  /** Adds the handles in the background, once. After an error, the server accepts as before. */
  start(server: Server, backlog: number, onError: (error: unknown) => void): void {
    if (this.#killChild !== null) return;
    this.#killChild = () => {};

    try {
      const child = spawn(process.execPath, [NO_DEBUGGER, '-e', ECHO], {
        env: {},
        stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
      });
      this.#killChild = () => child.kill();

      child.on('error', onError).on('message', (left, handle) => {
        const copy = createServer({ noDelay: true, allowHalfOpen: true }, (socket) =>
          server.emit('connection', socket),
        );
        this.#listenerCopies.push(copy.on('error', onError).listen(handle, backlog));
        if (!server.listening) copy.close();
        if (left === 0) child.kill();
      });

      // Given the server itself, the child would accept connections too.
      // Node's cluster module also sends the bare handle.
      child.send(ACCEPTORS, (server as Server & { _handle: Server })._handle);
    } catch (error) {
      onError(error);
    }
  }

  /** Stops accepting, and resolves when the connections of these handles have ended. */
  async close(): Promise<void> {
    this.#killChild?.();
    await Promise.all(this.#listenerCopies.map((copy) => new Promise((resolve) => copy.close(resolve))));
  }
}
