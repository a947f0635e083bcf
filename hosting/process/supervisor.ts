// [APP-14] Runs an application under another user than its node, so that it cannot read the node's keys.
// `Supervisor` is the server of `synod app serve`, on a Unix socket. `SocketHost` is the node's end of that socket.
//
// One connection carries one request about the state's folder, or one whole run of the application:
//   supervisor: greeting with the protocol number
//   node:       the request, such as `start`
//   both:       for a run, the calls and their returns; then the node may send `stop`
//   supervisor: `ended`, with the result or the reason of a failure
//
// The application has the supervisor's user, so it can take the supervisor's place. The node therefore believes nothing
// that arrives here: it checks every message, and has a deadline for every wait. The only thing that the node does
// on request is to submit the application's transactions. The supervisor, not the node, chooses the module and folder.
//
// All members run the same application, so one bad dependency in a child process would take all n keys. Node's
// permission model does not cover native code or other programs, and a node that changes users would need privileges.
// So the operating system separates two services. The price is a second unit, and one more copy of each call. Both
// services still share the host's memory and, by default, a disk.
// No path and no file descriptor crosses the socket, so the two need no common folder but the socket's.
// The supervisor speaks first, so a link from the socket to another service makes the node send nothing there.

import { createConnection, createServer, type Server, type Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';
import type { Bytes } from '../../crypto/bytes.ts';
import { escapeControls } from '../../crypto/exact-text.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { AppError, AppProcess } from './app-process.ts';
import type { ToApp } from './calls.ts';
import { ANSWER_JSON_MAX, CALL_JSON_MAX, readFrames, sendFrame } from './frames.ts';
import type { AppHost, ChildHost, Slot, StartOptions } from './host.ts';
import { type AppListener, type AppRun, CLOSE_MS_MAX, launchChild, markAppLines } from './launch.ts';
import { bytesSchemaUpTo, printableText } from './return-schemas.ts';

/** Raise this if a node and a supervisor of different releases would misunderstand each other. */
const PROTOCOL = 3;
const NOTE_BYTES_MAX = 64 << 10;
/** More than the calls that can wait at one time. */
const UNREAD_BYTES_MAX = 64 << 20;
const KILL_MS_MAX = 2_000;
const GREETING_MS_MAX = 5_000;
/** Adopting a draft deletes the old state, which may be large. */
const REQUEST_MS_MAX = 600_000;
const NOTE_MS_MAX = 30_000;

const slot = z.enum(['state', 'draft', 'trial', 'damaged', 'probe']);
const name = z.templateLiteral(['synod-', z.string().regex(/[a-z-]{1,64}/)]);
const note = bytesSchemaUpTo(NOTE_BYTES_MAX).nullable();
const requestSchema = z.discriminatedUnion('request', [
  z.object({ request: z.literal('start'), slot }),
  z.object({ request: z.literal('clearDraft'), slot: slot.exclude(['state']) }),
  z.object({ request: z.literal(['adoptDraft', 'copyState', 'setAside', 'setDamagedAside']) }),
  z.object({ request: z.literal('readNote'), name, slot }),
  z.object({ request: z.literal('writeNote'), name, slot, note }),
]);
type HostRequest = z.output<typeof requestSchema>;
/** The last message of a connection. */
const endSchema = z.object({ ended: printableText.nullable(), value: z.unknown().optional() });

/** True if a run has ended, or could not begin, because the supervisor is stopped. That is no crash. */
export const isSupervisorStopped = (reason: string): boolean =>
  /^app-failed: (\w+: )?(the supervisor stops$|no supervisor at .* \((ENOENT|ECONNREFUSED)\))/.test(reason);

export class SocketHost implements AppHost {
  readonly #path: string;
  readonly #openRequests = new Set<AppRun>();
  #msMax = Number.POSITIVE_INFINITY;

  constructor(path: string) {
    this.#path = path;
  }

  start(slot: Slot, options: StartOptions): Promise<AppProcess> {
    // The supervisor decides the module, its options and the folder.
    const blank = { ...options, module: '', chain: { ...options.chain, directory: '' } };
    return AppProcess.start(blank, ({ message }) =>
      this.#connect({ request: 'start', slot }, message, options.progress),
    );
  }

  clearDraft = (slot: Exclude<Slot, 'state'> = 'draft') => this.#sendRequest({ request: 'clearDraft', slot }, z.void());
  adoptDraft = () => this.#sendRequest({ request: 'adoptDraft' }, z.void());
  copyState = () => this.#sendRequest({ request: 'copyState' }, z.void());
  setAside = () => this.#sendRequest({ request: 'setAside' }, printableText);
  setDamagedAside = () => this.#sendRequest({ request: 'setDamagedAside' }, z.void());
  readNote = (name: `synod-${string}`, slot: Slot = 'state') =>
    this.#sendRequest({ request: 'readNote', name, slot }, note, NOTE_MS_MAX);
  writeNote = (name: `synod-${string}`, note: Bytes | null, slot: Slot = 'state') =>
    this.#sendRequest({ request: 'writeNote', name, slot, note }, z.void(), NOTE_MS_MAX);

  shortenTimeouts(): void {
    this.#msMax = KILL_MS_MAX;
    for (const run of this.#openRequests) setTimeout(run.kill, KILL_MS_MAX).unref();
  }

  async #sendRequest<Value>(request: HostRequest, schema: z.ZodType<Value>, msMax = REQUEST_MS_MAX): Promise<Value> {
    const run = this.#connect(request, () => run.kill());
    const timer = setTimeout(run.kill, Math.min(msMax, this.#msMax));
    this.#openRequests.add(run);
    const problem = await run.ended;
    this.#openRequests.delete(run);
    clearTimeout(timer);

    const { success, data } = schema.safeParse(run.value());
    if (problem === null && success) return data;
    throw new AppError('app-failed', `${request.request}: ${problem ?? 'the answer is malformed'}`);
  }

  /** Sends nothing before the greeting, because the socket's owner could link it to any other service. */
  #connect(
    request: HostRequest,
    receive: AppListener['message'],
    onConnected?: () => void,
  ): AppRun & { value(): unknown } {
    const ended = deferred<string | null>();
    const cancellation = new AbortController();
    let last: z.output<typeof endSchema> | undefined;
    let socket: Socket | undefined;
    let waiting: object[] | null = [request];

    const endConnection = (reason: string | null) => {
      ended.resolve(reason);
      cancellation.abort();
      socket?.destroy();
    };
    const endConnectionAfter = (ms: number, reason: () => string | false) =>
      pause(ms, null, { signal: cancellation.signal }).then(
        () => reason() && endConnection(String(reason())),
        () => undefined,
      );

    const send = (message: object) => {
      if (socket === undefined || waiting !== null) return waiting?.push(message);
      sendFrame(socket, message);
      if (socket.writableLength > UNREAD_BYTES_MAX) endConnection('the supervisor does not read its calls');
    };

    const onMessage = (message: unknown) => {
      if (waiting !== null) {
        if (Object(message).supervisor !== PROTOCOL)
          return endConnection(`the supervisor at ${this.#path} is of another release: restart it and the node`);
        const first = waiting;
        waiting = null;
        first.forEach(send);
        onConnected?.();
      } else if ('ended' in Object(message)) {
        last = endSchema.parse(message);
        endConnection(last.ended);
      } else receive(message);
    };

    let problem = 'no greeting';
    const dial = () => {
      if (cancellation.signal.aborted) return;
      socket = createConnection(this.#path);
      readFrames(socket, ANSWER_JSON_MAX, onMessage);
      socket.on('end', () => endConnection('the supervisor has closed the connection'));
      socket.on('error', (error: NodeJS.ErrnoException) => {
        problem = error.code ?? printableText.parse(error.message);
        // The supervisor may be starting.
        if (error.syscall === 'connect') setTimeout(dial, 250).unref();
        else endConnection(`the connection to the supervisor has failed: ${problem}`);
      });
    };
    dial();

    const describeRemedy = () =>
      problem === 'EACCES' ? "run this as the node's user" : 'start `synod app serve`, or the unit synod-app';
    void endConnectionAfter(
      GREETING_MS_MAX,
      () => waiting !== null && `no supervisor at ${this.#path} (${problem}): ${describeRemedy()}`,
    );

    const stop = (how: 'close' | 'kill', ms: number) => {
      if (waiting !== null) return endConnection('the supervisor has not answered');
      send({ stop: how });
      void endConnectionAfter(ms, () => 'the supervisor has not answered');
    };
    return {
      send,
      close: () => stop('close', CLOSE_MS_MAX + KILL_MS_MAX),
      kill: () => stop('kill', KILL_MS_MAX),
      ended: ended.promise,
      value: () => last?.value,
    };
  }
}

/** Serves a host to those who may open the socket. */
export class Supervisor {
  readonly server: Server = createServer((socket) => this.#serveConnection(socket));
  readonly #runs = new Set<AppRun>();
  readonly #host: ChildHost;
  readonly #log: (line: string) => void;

  /** `log` gets one line at a time, without its end and without control characters. */
  constructor(host: ChildHost, log: (line: string) => void) {
    this.#host = host;
    this.#log = log;
  }

  /** Resolves when every application has closed. */
  async close(): Promise<void> {
    this.server.close();
    for (const run of this.#runs) run.close();
    await Promise.all([...this.#runs].map(({ ended }) => ended));
  }

  #serveConnection(socket: Socket): void {
    const sendResultAndClose = (ended: string | null, value?: unknown) => {
      if (ended !== null) this.#log(`synod: ${escapeControls(ended)}`);
      sendFrame(socket, { ended, value }, () => socket.end());
    };

    // The calls wait here until the run has begun.
    const calls = new PassThrough({ objectMode: true });
    let isFirst = true;
    socket.on('error', () => undefined).on('close', () => calls.end());
    readFrames(socket, CALL_JSON_MAX, (message) => {
      if (!isFirst) return void calls.write(message);
      isFirst = false;
      const request = requestSchema.parse(message);
      const done =
        request.request === 'start'
          ? this.#runApp(request.slot, socket, calls).then(sendResultAndClose)
          : this.#handleRequest(request).then((value) => sendResultAndClose(null, value));
      done.catch((error) => sendResultAndClose(errorMessageOf(error)));
    });

    sendFrame(socket, { supervisor: PROTOCOL });
  }

  async #handleRequest(request: Exclude<HostRequest, { request: 'start' }>): Promise<unknown> {
    switch (request.request) {
      case 'clearDraft':
        return this.#host.clearDraft(request.slot);
      case 'readNote':
        return this.#host.readNote(request.name, request.slot);
      case 'writeNote':
        return this.#host.writeNote(request.name, request.note, request.slot);
      default:
        return this.#host[request.request]();
    }
  }

  #runApp(slot: Slot, socket: Socket, calls: PassThrough): Promise<string | null> {
    return this.#host.withSlotsLocked([slot], async (directory) => {
      if (!this.server.listening || socket.destroyed) return 'the supervisor stops';

      const { module, pinned, options } = this.#host;
      const run = launchChild({
        message: (message) => sendFrame(socket, Object(message)),
        output: (text) => {
          for (const line of markAppLines(text)) this.#log(line);
        },
      });
      this.#runs.add(run);

      // If the node is gone, the application still gets its clean stop.
      calls.on('end', run.close).on('data', (call: ToApp | { readonly stop: 'close' | 'kill' }) => {
        if ('stop' in call) return call.stop === 'kill' ? run.kill() : run.close();
        const isOpen = 'method' in call && call.method === 'open';
        run.send(isOpen ? { ...call, module, pinned, options, chain: { ...call.chain, directory } } : call);
      });

      const ended = await run.ended;
      this.#runs.delete(run);
      return ended ?? (this.server.listening ? null : 'the supervisor stops');
    });
  }
}
