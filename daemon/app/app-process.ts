// [APP-1] One run of an application in a child process. Calls may be pipelined. The first failure ends the process and rejects all calls.

import { type ChildProcess, fork } from 'node:child_process';
import { resolve } from 'node:path';
import type {
  Answer,
  ChainFacts,
  Executed,
  OrderedBlock,
  Position,
  Refusal,
  Result,
  Snapshot,
} from '../../client/ledger/application.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { deferred } from '../deferred.ts';
import { modulePath } from '../own-files.ts';
import { NO_DEBUGGER } from '../signals.ts';
import { type Call, pack, type Return } from './calls.ts';

export interface AppProcessOptions {
  /** The path of the application's module. */
  readonly module: string;
  readonly chain: ChainFacts;
  /** A call that takes longer counts as a hang. Default: 30 seconds. */
  readonly callMsMax?: number | undefined;
  /** Receives the application's output. Default: standard error. */
  readonly output?: (text: string) => void;
  /** Kills the process. */
  readonly signal?: AbortSignal;
}

export class AppError extends Error {
  override readonly name = 'AppError';
  readonly code: 'app-failed' | 'app-hung';

  constructor(code: AppError['code'], reason: string) {
    super(`${code}: ${reason}`);
    this.code = code;
  }
}

/** Receives the time that the application spent on a call. */
export type Bill = (micros: number) => void;
/** `codes` holds the results as one text, which `resultsOf` decodes. */
export type CompactExecuted = Position & { readonly codes: string | undefined; readonly durable: number };

export const resultsOf = (codes: string): Result[] =>
  JSON.parse(codes).map((code: 0 | string) => (code === 0 ? 'applied' : { refused: code }));

export class AppProcess {
  /** After the last call that has returned. */
  position!: Position;
  /** What the state said of its chain when it was opened, in hex. */
  tie!: { readonly chainId?: string | undefined; readonly blockHash?: string | undefined };
  /** The optional parts that the application implements. */
  has!: Readonly<Record<'admit' | 'query' | 'snapshots', boolean>>;
  /** Resolves to the reason when the process is gone. */
  readonly ended: Promise<AppError>;
  readonly #child: ChildProcess;
  readonly #calls: { done(value: unknown, micros: number): void; reject(error: AppError): void }[] = [];
  #failure: AppError | null = null;
  /** Tenths of the timeout that the oldest call has used. A stall of the daemon counts as one. */
  #ticks = 0;

  /** @throws AppError */
  static async start(options: AppProcessOptions): Promise<AppProcess> {
    options.signal?.throwIfAborted();
    const app = new AppProcess(options);
    try {
      return Object.assign(
        app,
        await app.#call<object>({ method: 'open', module: resolve(options.module), chain: options.chain }),
      );
    } catch {
      throw await app.ended;
    }
  }

  private constructor({
    callMsMax = 30_000,
    output = (text) => process.stderr.write(text),
    signal,
  }: AppProcessOptions) {
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^SYNOD_|PASSPHRASE/i.test(name)));
    const child = fork(modulePath('daemon/app/child.ts'), [String(process.pid)], {
      env,
      execArgv: [NO_DEBUGGER],
      serialization: 'advanced',
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    });
    this.#child = child;
    for (const stream of [child.stdout, child.stderr]) stream?.setEncoding('utf8').on('data', output);
    const timer = setInterval(() => {
      if (this.#calls.length > 0 && ++this.#ticks > 10) this.#fail(`no answer within ${callMsMax} ms`, 'app-hung');
    }, callMsMax / 10);
    const abort = () => void this.kill();
    signal?.addEventListener('abort', abort);
    const ended = deferred<AppError>();
    this.ended = ended.promise;
    const end = (reason: string) => {
      clearInterval(timer);
      signal?.removeEventListener('abort', abort);
      ended.resolve(this.#fail(reason));
    };
    child.on('exit', (code, signal) => end(`the process ended with ${signal ?? code}`));
    child.on('error', ({ message }) => (child.pid === undefined ? end(message) : this.#fail(message)));
    child.on('message', (result: Return) => {
      // Some libraries send messages of their own to a parent.
      if (typeof result !== 'object' || result === null) return;
      if ('error' in result) this.#fail(result.error);
      if (!('micros' in result)) return;
      this.#ticks = 0;
      this.#calls.shift()?.done(result.value, result.micros);
    });
  }

  /** The number of calls that have not returned. */
  get backlog(): number {
    return this.#calls.length;
  }

  async execute(block: OrderedBlock): Promise<Executed> {
    const { codes, ...position } = await this.executeCompact(block);
    return codes === undefined ? position : { ...position, results: resultsOf(codes) };
  }

  async executeCompact({ height, hash, time, transactions }: OrderedBlock, bill?: Bill): Promise<CompactExecuted> {
    const done = await this.#call<CompactExecuted>(
      { method: 'execute', height, hash, time, packed: pack(transactions) },
      bill,
    );
    // The copy frees the buffer of the whole message.
    this.position = { height, hash: new Uint8Array(done.hash) };
    return { ...this.position, codes: done.codes, durable: done.durable };
  }

  /** Returns the first refusal, if there is one. */
  admit(transactions: readonly Bytes[], bill?: Bill): Promise<'sound' | (Refusal & { readonly index?: number })> {
    return this.#call({ method: 'admit', packed: pack(transactions) }, bill);
  }

  query(path: string, data: Bytes, bill?: Bill): Promise<(Answer & Position) | Refusal> {
    return this.#call({ method: 'query', path, data }, bill);
  }

  take(bill?: Bill): Promise<Snapshot> {
    return this.#call({ method: 'take' }, bill);
  }

  chunk(snapshot: Snapshot, index: number, bill?: Bill): Promise<Bytes> {
    return this.#call({ method: 'chunk', snapshot, index }, bill);
  }

  /** Make no other call until this one has returned. */
  async restore(snapshot: Snapshot, chunks: AsyncIterable<Bytes> | Iterable<Bytes>): Promise<Position> {
    for await (const chunk of chunks) await this.#call({ method: 'restore', snapshot, chunk });
    this.position = await this.#call({ method: 'restore', snapshot, chunk: null });
    return this.position;
  }

  async kill(): Promise<void> {
    this.#fail('the process was killed');
    await this.ended;
  }

  /** Lets the process exit, and kills it after a second. */
  async close(): Promise<void> {
    if (this.#child.connected) this.#child.disconnect();
    const timer = setTimeout(() => void this.kill(), 1_000);
    await this.ended;
    clearTimeout(timer);
  }

  #call<Value>(call: Call, bill?: Bill): Promise<Value> {
    return new Promise((resolve, reject) => {
      if (this.#failure !== null) return reject(this.#failure);
      const done = (value: Value, micros: number) => {
        bill?.(micros);
        resolve(value);
      };
      this.#calls.push({ done, reject });
      this.#child.send(call);
    });
  }

  #fail(reason: string, code: AppError['code'] = 'app-failed'): AppError {
    this.#failure ??= new AppError(code, reason);
    this.#child.kill('SIGKILL');
    for (const { reject } of this.#calls.splice(0)) reject(this.#failure);
    return this.#failure;
  }
}
