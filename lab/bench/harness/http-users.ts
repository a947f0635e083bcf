// Users of the HTTP API of synod, CometBFT or etcd, in their own process, for sweeps.ts. Each user has one connection
// and one transaction in flight. They write to raw sockets, because Node's HTTP client costs about as much as the
// servers that it would measure.
//
// A transaction counts when it is committed, in all three systems. CometBFT answers earlier, so its users also wait
// until their transaction is in a block. A refused transaction is sent again, and its latency counts from the first
// attempt. A phase begins and ends at a commit, so that a slow system's rate does not depend on where its blocks fall.
//
// In a closed loop, a user sends again as soon as it has its answer. In an open loop, requests fall due at random
// times, whatever the system does. A free user takes the next one, and the latency counts from when it was due. So a
// stall counts in full, even if it keeps all users busy.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { get } from 'node:http';
import { connect, type Socket } from 'node:net';
import { json } from 'node:stream/consumers';
import type { Address } from '../../../daemon/config.ts';
import { Histogram, type Quantiles } from './histogram.ts';
import { SeededInputs } from './inputs.ts';
import { pause } from './pause.ts';
import type { Report } from './worker-report.ts';

export interface UserApi extends Address {
  /** With a token, users of synod follow its guides: they send the token, and each gets a receipt or a delivery. */
  readonly token?: string;
}

export interface UsersTask {
  readonly kind: 'users';
  readonly dialect: 'synod' | 'cometbft' | 'etcd';
  /** The users are spread evenly over these. */
  readonly apis: readonly UserApi[];
  /** If true, a transaction counts only when one reader has got it from `/v1/deliver` of the first API. */
  readonly awaitsDelivery?: boolean;
  readonly users: number;
  /** The requests that fall due in a second, in an open loop. Absent: a closed loop. */
  readonly rate?: number;
  /** At least 32. */
  readonly transactionBytes: number;
  readonly warmupMs: number;
  readonly ms: number;
}

export interface UsersResult {
  readonly transactions: number;
  readonly seconds: number;
  /** Counted from the first attempt, or from when the request was due, so refusals add to it. */
  readonly latencyMs: Quantiles;
  /** Refusals and broken connections, from the warm-up on. */
  readonly refusals: number;
  /** CometBFT's rounds that decided nothing, from the warm-up on. */
  readonly failedRounds: number;
}

/** The most by which a phase is prolonged, and the longest wait for the last answers. */
export const PATIENCE_MS = 20_000;
const RETRY_MS = 20;
const POLL_MS = 3;
/** A transaction begins with a unique name. A multiple of 3 bytes can be turned into base64 apart from the rest. */
const NAME_BYTES = 24;

export async function runUsers(task: UsersTask, tell: (report: Report) => void): Promise<UsersResult> {
  const arrivals = new Arrivals();
  const blocks = task.dialect === 'cometbft' ? new CometBlocks(task.apis[0]!, arrivals) : null;
  if (task.awaitsDelivery) await startReader(task.apis[0]!, arrivals);
  const hasReader = blocks !== null || task.awaitsDelivery;

  const prefix = randomBytes(4).toString('hex');
  const latency = new Histogram();
  const schedule = task.rate === undefined ? null : new PoissonSchedule(task.rate);
  let serial = 0;
  let commits = 0;
  let refusals = 0;
  let isMeasuring = false;
  let isOver = false;
  let onCommit = () => {};
  const user = async (connection: Connection) => {
    const requestOf = requestsOf(task, connection.api);
    while (!isOver) {
      const since = schedule === null ? performance.now() : await schedule.waitForNextRequest();
      if (isOver) return;

      const name = prefix + String(serial++).padStart(NAME_BYTES - prefix.length, '0');
      const inBlock = hasReader ? arrivals.expect(name) : null;
      while (!isTaken(task, await connection.ask(requestOf(name)))) {
        if (isOver) return;
        refusals += 1;
        await pause(RETRY_MS);
      }
      await inBlock;
      commits += 1;
      onCommit();
      if (isMeasuring) latency.record(performance.now() - since);
    }
  };
  // A block answers many users at once, so a phase ends at a commit.
  // It also lasts until there are as many commits as users.
  const phase = (ms: number, mark: 'begin' | 'end') =>
    new Promise<number>((resolve) => {
      const due = performance.now() + ms;
      const enough = commits + task.users;
      const finish = () => {
        onCommit = () => {};
        isMeasuring = mark === 'begin';
        tell({ type: 'mark', name: mark });
        resolve(performance.now());
      };
      const timer = setTimeout(finish, ms + PATIENCE_MS);
      onCommit = () => {
        if (commits < enough || performance.now() < due) return;
        onCommit = () => {};
        clearTimeout(timer);
        // The other answers of this block belong to this phase too.
        setImmediate(finish);
      };
    });
  const connections = Array.from({ length: task.users }, (_, i) => new Connection(task.apis[i % task.apis.length]!));
  // One at a time, so that no server's backlog overflows.
  for (const connection of connections) await once(connection.open(), 'connect');
  const users = Promise.all(connections.map(user));
  const began = await phase(task.warmupMs, 'begin');
  const seconds = ((await phase(task.ms, 'end')) - began) / 1_000;
  isOver = true;
  // The next load must not inherit a queue.
  await Promise.race([users, pause(PATIENCE_MS)]);
  const latencyMs = latency.quantiles();
  return { transactions: latencyMs.count, seconds, latencyMs, refusals, failedRounds: blocks?.failedRounds ?? 0 };
}

/** The times at which the requests of an open loop fall due. All systems get the same times for one rate. */
class PoissonSchedule {
  readonly #meanGapMs: number;
  readonly #inputs: SeededInputs;
  #lastDueAt: number | null = null;

  constructor(rate: number) {
    this.#meanGapMs = 1_000 / rate;
    this.#inputs = new SeededInputs(`arrivals ${rate}`);
  }

  /** Reserves the next request, and waits until it is due. Returns the time from which its latency counts. */
  async waitForNextRequest(): Promise<number> {
    const gapMs = -Math.log(1 - this.#inputs.fraction()) * this.#meanGapMs;
    const dueAt = (this.#lastDueAt ?? performance.now()) + gapMs;
    this.#lastDueAt = dueAt;

    if (dueAt > performance.now()) await pause(dueAt - performance.now());
    // A timer may fire up to a millisecond early.
    return Math.min(dueAt, performance.now());
  }
}

/** Returns a function that makes the request for the transaction of a name. */
function requestsOf(
  { dialect, transactionBytes, awaitsDelivery }: UsersTask,
  { token }: UserApi,
): (name: string) => string {
  // The stores of CometBFT and etcd take the name as a key, and the rest as its value.
  const rest = '='.padEnd(transactionBytes - NAME_BYTES, 'x');
  const rest64 = btoa(rest);
  const authorization = token === undefined ? '' : `Authorization: Bearer ${token}\r\n`;
  const post = (path: string, type: string, body: string) =>
    `POST ${path} HTTP/1.1\r\nHost: localhost\r\n${authorization}Content-Type: application/${type}\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  const receipts = token === undefined || awaitsDelivery ? 'none' : 'each';
  if (dialect === 'synod') return (name) => post(`/v1/transactions?receipts=${receipts}`, 'octet-stream', name + rest);
  if (dialect === 'etcd') return (name) => post('/v3/kv/put', 'json', `{"key":"${btoa(name)}","value":"${rest64}"}`);
  return (name) =>
    post('/', 'json', `{"jsonrpc":"2.0","id":1,"method":"broadcast_tx_sync","params":{"tx":"${btoa(name)}${rest64}"}}`);
}

/** CometBFT refuses with status 200 too. If a connection broke, it may have the transaction already. */
const isTaken = ({ dialect }: UsersTask, answer: string): boolean =>
  answer.startsWith('HTTP/1.1 200') && (dialect !== 'cometbft' || /"code":0|already exists/.test(answer));

const readBuffer = Buffer.alloc(65_536);

class Connection {
  readonly api: UserApi;
  #socket: Socket | null = null;
  #answer = '';
  #resolve = (_answer: string) => {};

  constructor(api: UserApi) {
    this.api = api;
  }

  open(): Socket {
    const onread = { buffer: readBuffer, callback: (bytes: number) => this.#read(bytes) };
    this.#socket = connect({ ...this.api, noDelay: true, onread });
    return this.#socket
      .on('error', () => undefined)
      .on('close', () => {
        this.#socket = null;
        this.#resolve('');
      });
  }

  /** Resolves to the answer with its head, or to '' if the connection breaks. */
  ask(request: string): Promise<string> {
    this.#answer = '';
    (this.#socket ?? this.open()).write(request, 'latin1');
    return new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  #read(bytes: number): true {
    this.#answer += readBuffer.toString('latin1', 0, bytes);
    const headEnd = this.#answer.indexOf('\r\n\r\n');
    const length = /content-length: (\d+)/i.exec(this.#answer)?.[1];
    const isWhole = length ? this.#answer.length >= headEnd + 4 + Number(length) : this.#answer.endsWith('0\r\n\r\n');
    if (headEnd >= 0 && isWhole) this.#resolve(this.#answer);
    return true;
  }
}

/** The users that wait until a reader has seen their transactions. */
class Arrivals {
  readonly #waiting = new Map<string, () => void>();

  expect(name: string): Promise<void> {
    return new Promise((resolve) => this.#waiting.set(btoa(name), resolve));
  }

  note(transactionBase64: string): void {
    const name = transactionBase64.slice(0, (NAME_BYTES * 4) / 3);
    this.#waiting.get(name)?.();
    this.#waiting.delete(name);
  }
}

/** Reads `/v1/deliver` as a ledger does, until the process ends. Resolves when the reader has its first position. */
async function startReader({ token, ...api }: UserApi, arrivals: Arrivals): Promise<void> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  /** Reads one page, and returns the position after it. */
  const readPage = async (query: string): Promise<string> => {
    for (; ; await pause(RETRY_MS)) {
      const [response] = await once(get({ ...api, headers, path: `/v1/deliver?${query}` }), 'response');
      // The cast: the status is checked below.
      const page = (await json(response)) as { next: string; transactions: { data: string }[] };
      if (response.statusCode === 503) continue;
      if (response.statusCode !== 200) throw new Error(`bench: /v1/deliver answers ${JSON.stringify(page)}`);

      for (const { data } of page.transactions) arrivals.note(data);
      return page.next;
    }
  };

  const readFrom = async (position: string): Promise<never> => {
    for (let after = position; ;) after = await readPage(`after=${after}`);
  };
  void readFrom(await readPage('from=newest&timeout=0'));
}

interface CometAnswer {
  readonly result?: {
    readonly block: { header: { height: string }; data: { txs: string[] }; last_commit: { round: number } };
  };
}

/** CometBFT answers before it orders, so its users wait until their transaction stands in a block. */
class CometBlocks {
  failedRounds = 0;

  constructor(api: Address, arrivals: Arrivals) {
    void this.#follow(api, arrivals);
  }

  async #follow(api: Address, arrivals: Arrivals): Promise<never> {
    for (let path = '/block'; ; await pause(POLL_MS)) {
      const [response] = await once(get({ ...api, path }), 'response');
      // The cast: another shape throws below, and ends the run.
      const block = ((await json(response)) as CometAnswer).result?.block;
      if (block === undefined) continue;
      path = `/block?height=${Number(block.header.height) + 1}`;
      this.failedRounds += block.last_commit.round;
      for (const transaction of block.data.txs) arrivals.note(transaction);
    }
  }
}
