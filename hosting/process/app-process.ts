// [APP-1] The node's end of one run of an application, which is a child process here or behind a supervisor's socket.
//
// Calls may be pipelined. The process answers in order, so each answer belongs to the oldest open call.
// The application is not trusted: every message is checked against return-schemas.ts before it is used.
// The first failure kills the process, and rejects all open and later calls. A failure is an exception, a malformed
// answer, an exit, or a call that takes longer than `callMsMax`. Nothing here restarts; executor.ts does that.
//
// `AppConnection` carries the calls. `AppProcess` has a method for each call, and exists only after `open` has returned.

import { resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Bytes } from '../../crypto/bytes.ts';
import type { AppCode } from '../../daemon/inspect/why/schema.ts';
import { toNamedVersion } from '../../protocol/chain/app.ts';
import type {
  Answer,
  Executed,
  Lack,
  OrderedBlock,
  Position,
  Refusal,
  Result,
  Snapshot,
} from '../contract/application.ts';
import {
  type Call,
  type OpenFacts,
  packKeys,
  packTransactions,
  type Submitted,
  type ToApp,
  unpackTransactions,
} from './calls.ts';
import { type AppRun, LAST_SEEN, launchChild, markAppLines, WATCHED } from './launch.ts';
import { areValidResultCodes, printableText, returnSchema, returnSchemas } from './return-schemas.ts';

export interface AppProcessOptions {
  /** The path of the application's module. */
  readonly module: string;
  readonly chain: OpenFacts;
  /** The application's local options. */
  readonly options?: readonly string[] | undefined;
  /**
   * [APP-40] Takes the first few of the application's own transactions, and never rejects. Absent: it cannot submit.
   */
  readonly submit?: (transactions: readonly Bytes[]) => Promise<Submitted>;
  /** Returns the quorum's clock, or null while it is unknown. */
  readonly quorumTime?: () => number | null;
  readonly whyNotReady?: () => string | null;
  /** True if the chain has ever had issuers. */
  readonly isPermissioned?: () => boolean;
  /** Code with another hash is not loaded. */
  readonly pinned?: string | undefined;
  /** A call that takes longer counts as a hang. Default: 30 seconds. */
  readonly callMsMax?: number | undefined;
  /** If given, a child process opens its debugger on this port. A supervisor's process never does. */
  readonly debuggerPort?: number;
  /** Receives the application's output. Default: standard error. */
  readonly output?: (text: string) => void;
  /** Called when a supervisor answers, and when a long call, such as `open`, reports progress. */
  readonly progress?: () => void;
  /** Ends the process. */
  readonly signal?: AbortSignal;
}

export class AppError extends Error {
  override readonly name = 'AppError';
  readonly code: 'app-failed' | 'app-hung';
  /** The block that the application was executing, if any. */
  height: number | undefined;
  /** The last transaction that `chain.executing` has named in a watched block: a hash in hex, or null. */
  executing: string | null | undefined;

  constructor(code: AppError['code'], reason: string) {
    super(`${code}: ${reason}`);
    this.code = code;
  }
}

/** Receives the time that the application spent on a call. */
export type ChargeTime = (micros: number) => void;
/** `codes` holds the results as one text, which `parseResults` decodes. */
export type CompactExecuted = Position & {
  readonly codes: string | undefined;
  readonly durable: number;
  readonly timerThrew?: true;
  readonly debtSeconds?: number;
};

export const parseResults = (codes: string): Result[] =>
  JSON.parse(codes).map((code: 0 | string) => (code === 0 ? 'applied' : { refused: code }));

interface PendingCall {
  readonly method: Call['method'];
  /** Set if the call executes a block. */
  readonly height: number | undefined;
  onReturn(value: unknown, micros: number): void;
  reject(error: AppError): void;
}

const CHUNK_PAUSE_MS = 20;
/** The timeout of a call is counted in ticks of a timer, so that a stall of the node itself uses up only one tick. */
const TICKS_PER_TIMEOUT = 10;
/** The application gets a reading of the quorum's clock this often. */
const CLOCK_MS = 250;
const CLOSED = 'the application was closed';
/** Anybody can choose the input of these calls, so no progress extends their time. */
const hasFixedTimeout = (method: Call['method']): boolean => method === 'admit' || method === 'query';

type OpenedApp = Pick<AppProcess, 'position' | 'binding' | 'durable' | 'code' | 'has'>;

export class AppProcess {
  /** The application's position after the last call that has returned. */
  position: Position;
  /** The chain and the last block that `open` has named, in hex. */
  readonly binding: { readonly chainId?: string | undefined; readonly blockHash?: string | undefined };
  /** The durable height that `open` has named. */
  readonly durable: number;
  readonly code: AppCode;
  /** The optional parts that the application implements. */
  readonly has: Readonly<Record<'admit' | 'query' | 'snapshots' | 'verify' | 'healing', boolean>>;
  /** Resolves to the reason when the process is gone. */
  readonly ended: Promise<AppError>;
  /** Runs when a block has been sent. A call that is made here sees the state of exactly that height. */
  afterBlock: ((height: number) => void) | undefined;
  readonly #connection: AppConnection;

  /**
   * Starts the process, and resolves when the application has opened its state.
   * @throws AppError if it fails or hangs before that.
   */
  static async start(options: AppProcessOptions, launch = launchChild): Promise<AppProcess> {
    options.signal?.throwIfAborted();
    const connection = new AppConnection(options, launch);
    try {
      const opened = await connection.call<OpenedApp>({
        method: 'open',
        module: resolve(options.module),
        pinned: options.pinned,
        options: options.options ?? [],
        maySubmit: options.submit !== undefined,
        chain: options.chain,
      });
      return new AppProcess(connection, opened);
    } catch {
      throw await connection.ended;
    }
  }

  private constructor(connection: AppConnection, opened: OpenedApp) {
    this.#connection = connection;
    this.ended = connection.ended;
    this.position = opened.position;
    this.binding = opened.binding;
    this.durable = opened.durable;
    this.code = opened.code;
    this.has = opened.has;
  }

  /** The number of calls that have not returned. */
  get backlog(): number {
    return this.#connection.pendingCalls.length;
  }

  /** How long the process has worked on its present call, or 0 if it has none. */
  get busyMs(): number {
    return this.backlog === 0 ? 0 : performance.now() - this.#connection.busySince;
  }

  async execute(block: OrderedBlock): Promise<Executed> {
    const { codes, ...position } = await this.executeCompact(block);
    return codes === undefined ? position : { ...position, results: parseResults(codes) };
  }

  async executeCompact(
    { height, transactions, submitters, indexes, version, keepsIds, ...block }: OrderedBlock,
    chargeTime?: ChargeTime,
    node: { readonly lowest?: number; readonly isWatched?: boolean } = {},
  ): Promise<CompactExecuted> {
    const packed = {
      packed: packTransactions(transactions),
      submitters: packKeys(submitters),
      indexes: JSON.stringify(indexes),
    };
    const done = await this.#connection.call<CompactExecuted>(
      { method: 'execute', height, version: toNamedVersion({ version, keepsIds }), ...block, ...packed, ...node },
      chargeTime,
      () => this.afterBlock?.(height),
    );
    if (done.codes !== undefined && !areValidResultCodes(done.codes, transactions.length))
      throw this.#connection.killWithError('execute: the results are malformed');

    this.position = { height, hash: done.hash };
    return {
      ...this.position,
      codes: done.codes,
      durable: Math.min(done.durable, height),
      ...(done.timerThrew && { timerThrew: true }),
      ...(done.debtSeconds !== undefined && { debtSeconds: done.debtSeconds }),
    };
  }

  /** Returns the first refusal, if there is one. */
  admit(
    transactions: readonly Bytes[],
    chargeTime?: ChargeTime,
  ): Promise<'valid' | (Refusal & { readonly index?: number })> {
    return this.#connection.call({ method: 'admit', packed: packTransactions(transactions) }, chargeTime);
  }

  query(path: string, data: Bytes, chargeTime?: ChargeTime): Promise<(Answer & Position) | Refusal> {
    return this.#connection.call({ method: 'query', path, data }, chargeTime);
  }

  scrub(cursor: string): Promise<string | null> {
    return this.#connection.call({ method: 'scrub', cursor });
  }

  /** Without a batch, only returns which outcomes are lacking. */
  fillOutcomes(lowest: number, batch: Bytes | null = new Uint8Array()): Promise<Lack | null> {
    return this.#connection.call({ method: 'fill', batch, lowest });
  }

  takeSnapshot(kept: readonly number[] = [], chargeTime?: ChargeTime): Promise<Snapshot> {
    return this.#connection.call({ method: 'take', kept }, chargeTime);
  }

  verifyChunk({ height, hash }: Position, chunk: Bytes, previous: Bytes | null): Promise<'more' | 'last' | 'wrong'> {
    return this.#connection.call({ method: 'verify', certified: { height, hash }, chunk, previous });
  }

  /**
   * Other calls go on while the chunk is not ready.
   * Throws as soon as `isStillWanted` returns false.
   */
  async readChunk(
    snapshot: Snapshot,
    index: number,
    chargeTime?: ChargeTime,
    isStillWanted = () => true,
  ): Promise<Bytes> {
    for (; isStillWanted(); await pause(CHUNK_PAUSE_MS)) {
      const chunk = await this.#connection.call<Bytes | null>(
        { method: 'chunk', snapshot, index, mayPostpone: true },
        chargeTime,
      );
      if (chunk !== null) return chunk;
    }
    throw new Error('the snapshot is gone, or its chunk is late');
  }

  /** Make no other call until this one has returned. */
  async restore(snapshot: Snapshot, chunks: AsyncIterable<Bytes> | Iterable<Bytes>): Promise<Position> {
    for await (const chunk of chunks) await this.#connection.call({ method: 'restore', snapshot, chunk });
    const position = await this.#connection.call<Position | undefined>({ method: 'restore', snapshot, chunk: null });
    if (position === undefined) throw this.#connection.killWithError('restore: the answer is malformed');
    this.position = position;
    return this.position;
  }

  kill(reason?: string): Promise<void> {
    return this.#connection.kill(reason);
  }

  /** Lets the application close. Returns the reason if it has failed, then or earlier. */
  close(): Promise<AppError | null> {
    return this.#connection.close();
  }
}

class AppConnection {
  readonly ended: Promise<AppError>;
  readonly #process: AppRun;
  readonly pendingCalls: PendingCall[] = [];
  #failure: AppError | null = null;
  #isClosing = false;
  #isSubmitting = false;
  readonly #options: AppProcessOptions;
  /** As the last status has said. */
  #isPermissioned = false;
  /** The ticks for which the oldest call has waited. */
  #ticks = 0;
  /** When the process began the oldest call. */
  busySince = 0;

  constructor(options: AppProcessOptions, launch: typeof launchChild) {
    const {
      callMsMax = 30_000,
      output = (text) => process.stderr.write(`${markAppLines(text).join('\n')}\n`),
      signal,
    } = options;
    this.#options = options;
    this.#process = launch(
      { output, message: (message) => this.#onMessage(message, options) },
      { debuggerPort: options.debuggerPort },
    );

    const timer = setInterval(() => {
      const method = this.pendingCalls[0]?.method;
      if (method === undefined || ++this.#ticks <= TICKS_PER_TIMEOUT) return;
      const remedy = `raise limits.appCallMsMax${hasFixedTimeout(method) ? '' : ', or call chain.progress()'}`;
      this.killWithError(`${method}: no answer within ${callMsMax} ms; if it is only slow, ${remedy}`, 'app-hung');
    }, callMsMax / TICKS_PER_TIMEOUT);

    const clock = setInterval(() => this.#sendStatus(), CLOCK_MS);

    // An application that has not opened has nothing to close.
    const abort = () => void (this.pendingCalls[0]?.method === 'open' ? this.kill() : this.close());
    signal?.addEventListener('abort', abort);

    this.ended = this.#process.ended.then((reason) => {
      clearInterval(timer);
      clearInterval(clock);
      signal?.removeEventListener('abort', abort);

      const failure = this.#rejectPendingCalls(
        new AppError('app-failed', printableText.parse(reason?.replace(WATCHED, '') ?? CLOSED)),
      );
      const named = WATCHED.exec(reason ?? '')?.[1];
      failure.executing = named === 'nothing' ? null : named;
      if (failure.code === 'app-hung') failure.message += LAST_SEEN.exec(reason ?? '')?.[0] ?? '';
      return failure;
    });
  }

  async kill(reason = 'the process was killed'): Promise<void> {
    this.killWithError(reason);
    await this.ended;
  }

  async close(): Promise<AppError | null> {
    if (!this.#isClosing && this.#failure === null) this.#process.close();
    this.#isClosing = true;
    const error = await this.ended;
    return error.message.endsWith(CLOSED) ? null : error;
  }

  call<Value>(call: Call, chargeTime?: ChargeTime, onSent?: () => void): Promise<Value> {
    return new Promise((resolve, reject) => {
      if (this.#failure !== null || this.#isClosing) return reject(this.#failure ?? new AppError('app-failed', CLOSED));

      // [DRV-35] The application must have closed its ports before it gets a block of a permissioned epoch.
      if (!this.#isPermissioned && this.#options.isPermissioned?.()) this.#sendStatus();

      const sentAt = performance.now();
      const done = (value: unknown, micros: number) => {
        // The application's claim must not put a client into a debt that it cannot have caused.
        chargeTime?.(Math.min(micros, 1_000 * (performance.now() - sentAt)));
        resolve(value as Value); // checked by `returnSchemas`
      };

      const height = call.method === 'execute' ? call.height : undefined;
      if (this.pendingCalls.push({ method: call.method, height, onReturn: done, reject }) === 1)
        this.busySince = sentAt;
      this.#process.send(call);
      onSent?.();
    });
  }

  #onMessage(message: unknown, { progress, submit }: AppProcessOptions): void {
    if (this.#failure !== null) return;

    const { data: result } = returnSchema.safeParse(message);
    const [call] = this.pendingCalls;
    if (result !== undefined && 'error' in result) return void this.killWithError(result.error);
    if (result !== undefined && 'submit' in result) return this.#onAppSubmission(result.submit, submit);
    if (result !== undefined && 'progress' in result) {
      if (call === undefined || hasFixedTimeout(call.method)) return;
      this.#ticks = 0;
      return progress?.();
    }

    if (result === undefined || call === undefined) return void this.killWithError('a message answers no call');
    const { success, data } = returnSchemas[call.method].safeParse(result.value);
    if (!success) return void this.killWithError(`${call.method}: the answer is malformed`);

    this.#ticks = 0;
    this.pendingCalls.shift();
    this.busySince = performance.now();
    call.onReturn(data, result.micros);
  }

  #onAppSubmission(packed: Bytes, submit: AppProcessOptions['submit']): void {
    if (submit === undefined || this.#isSubmitting) return void this.killWithError('a submission comes out of turn');
    this.#isSubmitting = true;
    void submit(unpackTransactions(packed)).then((submitted) => {
      this.#isSubmitting = false;
      this.#notifyApp({ submitted });
    });
  }

  #sendStatus(): void {
    const { submit, quorumTime, whyNotReady, isPermissioned } = this.#options;
    this.#isPermissioned ||= isPermissioned?.() ?? false;
    const time = quorumTime?.() ?? null;
    if (submit || time !== null)
      this.#notifyApp({ quorumTime: time, notReady: whyNotReady?.() ?? null, isPermissioned: this.#isPermissioned });
  }

  #notifyApp(message: Exclude<ToApp, Call>): void {
    if (this.#failure === null && !this.#isClosing) this.#process.send(message);
  }

  killWithError(reason: string, code: AppError['code'] = 'app-failed'): AppError {
    if (this.#failure === null) this.#process.kill();
    return this.#rejectPendingCalls(new AppError(code, reason));
  }

  #rejectPendingCalls(error: AppError): AppError {
    this.#failure ??= Object.assign(error, { height: this.pendingCalls[0]?.height });
    for (const { reject } of this.pendingCalls.splice(0)) reject(this.#failure);
    return this.#failure;
  }
}
