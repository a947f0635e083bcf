// Starts a stock geth for the EVM driver, and calls it through its IPC socket, which serves every namespace.
// Only the driver may move the chain. So geth gets no peers and no RPC port, and users come through front.ts.
// Operators may add flags, except those that would change the chain. Another version of geth might build other
// blocks, so only tested versions start by default.

import { execFile } from 'node:child_process';
import { open, readdir, readFile, writeFile } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { connect } from 'node:net';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { LocalOptions } from '../../../hosting/contract/driver.ts';
import type { AppContext } from '../../ledger/index.ts';
import { connectTo, createPrivateSocketPath } from '../shared/program.ts';

/** The versions that the tests have run, the newest first. */
export const GETH_VERSIONS = ['1.17.11'];
/** Flags that the driver sets, or that would change the chain. */
const OWN_FLAG =
  /^--?(datadir|ipc\w+|authrpc\..*|(http|ws)(\.(api|addr|port))?|override\..*|dev|syncmode|cache\.gc|state\.scheme|history\.chain|blobpool\..*|txpool\.(nolocals|pricebump))(=|$)/;
/** senders.ts needs two thirds of this. With less, a member would take valid signatures for invalid ones. */
const CALL_GAS_MIN = 2_000_000;
const THREADS_MIN = 64;
/** In the state's folder: the timestamp of the first block of Amsterdam. */
const FORK_FILE = 'amsterdam-time';
/** A longer answer, such as a huge trace, becomes an error. */
const ANSWER_BYTES_MAX = 128 << 20;

/** An error of JSON-RPC. */
export class GethError extends Error {
  readonly code: number;

  constructor(message: string, code = -32_000) {
    super(message);
    this.code = code;
  }
}

/** @throws GethError if geth answers with an error */
export type Geth = <Result>(method: string, ...params: unknown[]) => Promise<Result>;

export type Withdrawal = Readonly<Record<'index' | 'validatorIndex' | 'address' | 'amount', string>>;

/**
 * A block without its transactions. Numbers are in hex. `extraData` is the height of the block of synod that has sealed
 * this one, and `mixHash` is its hash.
 */
export type EvmHead = Readonly<
  Record<'hash' | 'number' | 'timestamp' | 'gasUsed' | 'gasLimit' | 'baseFeePerGas' | 'extraData' | 'mixHash', string>
> & { readonly withdrawals: readonly Withdrawal[]; readonly slotNumber?: string };

export const synodHeightOf = ({ number, extraData }: EvmHead): number => (Number(number) === 0 ? 0 : Number(extraData));
export const isAmsterdam = ({ slotNumber }: EvmHead): boolean => slotNumber !== undefined;

/** Returns the base fee of the next block (EIP-1559). */
export function baseFeeAfter({ baseFeePerGas, gasUsed, gasLimit }: EvmHead): bigint {
  const target = BigInt(gasLimit) / 2n;
  const change = (BigInt(baseFeePerGas) * (BigInt(gasUsed) - target)) / target / 8n;
  return BigInt(baseFeePerGas) + (BigInt(gasUsed) > target && change === 0n ? 1n : change);
}

export const hex = ({ buffer, byteOffset, length }: Uint8Array): string =>
  `0x${Buffer.from(buffer, byteOffset, length).toString('hex')}`;
export const fromPrefixedHex = (text: string): Buffer => Buffer.from(text.slice(2), 'hex');
export const toHexQuantity = (value: number | bigint): string => `0x${value.toString(16)}`;

/** Returns the last value that the operator has given to one of geth's flags. */
export function gethFlagValue({ command }: LocalOptions, name: string): string | undefined {
  const words = command.flatMap((word) => /^-?(-[\w.]+)=(.*)$/.exec(word)?.slice(1) ?? word.replace(/^--/, '-'));
  return words.includes(`-${name}`) ? words[words.lastIndexOf(`-${name}`) + 1] : undefined;
}

export const isArchive = (options: LocalOptions): boolean => gethFlagValue(options, 'gcmode') === 'archive';

/** Throws unless the options name a geth that can serve. */
export async function checkGeth({ command: [program = 'geth', ...flags], anyVersion }: LocalOptions): Promise<void> {
  const own = flags.find((flag) => OWN_FLAG.test(flag));
  if (own !== undefined) throw new Error(`geth's ${own} is the driver's to set; for the address, give --rpc HOST:PORT`);

  const remedy = `run \`go install github.com/ethereum/go-ethereum/cmd/geth@v${GETH_VERSIONS[0]}\`, or get that version from https://geth.ethereum.org/downloads, and put it on the PATH`;
  const { stdout } = await promisify(execFile)(program, ['version']).catch((error) => {
    throw new Error(`${program} ${error.code === 'ENOENT' ? 'is not installed' : 'does not run'}; ${remedy}`);
  });

  const version = /^Version: (\S+)/m.exec(stdout)?.[1] ?? 'unknown';
  if (!anyVersion && !GETH_VERSIONS.some((tested) => version === `${tested}-stable`))
    throw new Error(
      `${program} has version ${version}, which synod's tests have not run; ${remedy}. To use it all the same, test it with \`npm run test:geth\`, and give the local option --any-version`,
    );
}

/** Returns geth's flags. Of two values the later one counts, so an operator can replace only the defaults. */
function buildGethFlags(directory: string, options: LocalOptions, socket: string): string[] {
  const defaults = {
    ...{ config: join(directory, 'geth.toml'), verbosity: 2, cache: 512, 'miner.gasprice': 1 },
    // geth counts these in blocks, and assumes twelve seconds for each. Its year of history would be 27 days here.
    ...{ 'history.transactions': 0, 'history.logs': 0, 'gpo.blocks': 100 },
    ...(isArchive(options) && { 'history.state': 0, 'history.trienode': 0 }),
    // A balancer brings one sender's transactions out of order. Each that waits may take four slots of the pool.
    ...{ 'txpool.accountqueue': 2_048, 'txpool.globalqueue': 2_048, 'txpool.globalslots': 8_192 },
    // Keyless deployments name no chain.
    'rpc.allow-unprotected-txs': true,
  };

  const fixed = {
    ...{ datadir: join(directory, 'geth'), 'override.genesis': join(directory, 'genesis.json'), syncmode: 'full' },
    ...{ 'cache.gc': 0, ipcpath: socket, 'authrpc.port': 0, nodiscover: true, maxpeers: 0, nat: 'none' },
    // With locals, geth returns a hash for a transaction that its pool has refused.
    ...{ 'txpool.nolocals': true, 'blobpool.datacap': 1, http: false, ws: false, graphql: false },
  };

  const asFlags = (values: object) => Object.entries(values).map(([name, value]) => `--${name}=${value}`);
  return [...asFlags(defaults), ...options.command.slice(1), ...asFlags(fixed)];
}

/** One geth, which may be started again with another time of the fork. */
export class GethProcess {
  /** The driver's own connection. It is replaced when geth starts again. */
  own!: Ipc;
  /** The time from which this geth follows Amsterdam's rules. */
  amsterdamTime: number | undefined;
  readonly #chain: AppContext;
  readonly #options: LocalOptions;
  readonly #genesis: { readonly config: object };
  readonly #path = createPrivateSocketPath();
  #stop: (() => Promise<void>) | undefined;

  constructor(chain: AppContext, options: LocalOptions, genesis: { readonly config: object }) {
    this.#chain = chain;
    this.#options = options;
    this.#genesis = genesis;
  }

  call: Geth = async (method, ...params) => {
    const { result, error } = JSON.parse(`{${await this.own.request(method, params)}`);
    if (error !== undefined) throw new GethError(error.message, error.code);
    return result;
  };

  /** Returns a new connection, for one user. */
  connect(): Ipc {
    const ipc = new Ipc(connect({ path: this.#path }).on('error', () => undefined));
    ipc.socket.on('close', () => ipc.close());
    return ipc;
  }

  /** Starts geth as it last ran. Without the fork's time, geth would take back the blocks after the fork. */
  async open(): Promise<void> {
    await checkGeth(this.#options);
    // With one thread for each core, a block's short calls would each wait behind all long calls of the users.
    process.env.GOMAXPROCS ??= String(Math.max(THREADS_MIN, availableParallelism()));
    this.amsterdamTime =
      Number(await readFile(join(this.#chain.directory, FORK_FILE), 'latin1').catch(() => '')) || undefined;
    await this.start(this.amsterdamTime);
  }

  async start(amsterdamTime: number | undefined): Promise<void> {
    const chain = this.#chain;
    await this.#stop?.();

    // No block depends on the new time yet, so a crash during this write loses nothing.
    if (amsterdamTime !== this.amsterdamTime)
      await writeFile(join(chain.directory, FORK_FILE), `${amsterdamTime ?? ''}`, { flush: true });
    this.amsterdamTime = amsterdamTime;
    const genesis = { ...this.#genesis, config: { ...this.#genesis.config, amsterdamTime } };
    await writeFile(join(chain.directory, 'genesis.json'), `${JSON.stringify(genesis, null, 2)}\n`);
    // No flag closes the port for peers.
    await writeFile(join(chain.directory, 'geth.toml'), '[Node.P2P]\nListenAddr = ""\n');

    const path = this.#path;
    const flags = buildGethFlags(chain.directory, this.#options, path);
    const quiet = chain.node === undefined ? ['--metrics=false', '--pprof=false'] : [];
    const program = await chain.start([this.#options.command[0] ?? 'geth', ...flags, ...quiet]);
    // After a crash, geth may repair its database for a long time.
    this.own = new Ipc(await connectTo({ path }, chain, chain.progress));
    this.#stop = () => Promise.all([this.own.close(), program.stop()]).then(() => {});

    const gasLeft = await this.call<string>('eth_call', { input: '0x5a5f5260205ff3' }, 'latest').catch(() => 0);
    if (Number(gasLeft) < CALL_GAS_MIN) throw new Error(`geth's --rpc.gascap must be above ${CALL_GAS_MIN}`);
    // The base fee is enough, since a tip buys nothing here. No flag goes below one wei.
    await this.call('miner_setGasPrice', '0x0');
  }

  /** geth never syncs the write-ahead log of its database, and the kernel may wait for minutes. */
  async sync(): Promise<void> {
    const folder = join(this.#chain.directory, 'geth/geth/chaindata');
    const logs = (await readdir(folder)).filter((name) => name.endsWith('.log'));
    if (logs.length === 0) throw new Error(`${folder} has no write-ahead log`);
    for (const name of logs) {
      const file = await open(join(folder, name));
      await file.datasync().finally(() => file.close());
    }
  }
}

/** Returns the end of an answer, in the form of `Ipc.request`. */
export const errorTail = ({ code, message }: GethError): string =>
  JSON.stringify({ error: { code, message } }).slice(1);

/** JSON-RPC over geth's socket. Answers stay text, because most go to a user unread. */
export class Ipc {
  /** Gets the messages of all subscriptions. */
  onNotice: (message: string) => void = () => {};
  readonly socket: Socket;
  readonly #calls = new Map<number, (tail: string) => void>();
  #lastId = 0;
  #line: Buffer[] = [];
  #lineBytes = 0;

  constructor(socket: Socket) {
    this.socket = socket.on('data', (chunk: Buffer) => this.#onData(chunk));
  }

  /** Returns the answer's text after its id, such as `"result":"0x1"}`. */
  request(method: string, params: unknown): Promise<string> {
    return new Promise((resolve) => {
      if (this.socket.destroyed) return resolve(errorTail(new GethError('geth starts again')));
      this.#calls.set(++this.#lastId, resolve);
      this.socket.write(JSON.stringify({ jsonrpc: '2.0', id: this.#lastId, method, params }));
    });
  }

  /** Ends the connection without a restart of the driver. */
  close(): void {
    this.socket.removeAllListeners('close').destroy();
    for (const answer of this.#calls.values()) answer(errorTail(new GethError('geth starts again')));
  }

  #onData(chunk: Buffer): void {
    for (let at = 0; at < chunk.length;) {
      const end = chunk.indexOf('\n', at) + 1 || chunk.length;
      this.#lineBytes += end - at;
      if (this.#lineBytes <= ANSWER_BYTES_MAX) this.#line.push(chunk.subarray(at, end));
      at = end;
      if (chunk[end - 1] !== 0x0a) continue;
      this.#onLine(Buffer.concat(this.#line.splice(0)).toString(), this.#lineBytes > ANSWER_BYTES_MAX);
      this.#lineBytes = 0;
    }
  }

  #onLine(line: string, isCut: boolean): void {
    const [start = '', id] = /^\{"jsonrpc":"2.0","id":(\d+),/.exec(line) ?? [];
    if (id === undefined) return this.onNotice(line);
    const tooLarge = errorTail(new GethError('response too large', -32_003));
    this.#calls.get(Number(id))?.(isCut ? tooLarge : line.slice(start.length).trimEnd());
    this.#calls.delete(Number(id));
  }
}
