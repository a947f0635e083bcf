// Starts a stock geth for the EVM driver, and calls it through its IPC socket, which serves every namespace.
// Only the driver may move the chain. So geth gets no peers, and the users' RPC gets no namespace that can write a
// block. Operators may add flags, except those that would change the chain. Another version of geth might build other
// blocks, so only tested versions start by default.

import { execFile } from 'node:child_process';
import { open, readdir, writeFile } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import type { AppContext } from '../../ledger/index.ts';
import { connectTo, withSocketPath } from '../shared/program.ts';
import type { LocalOptions } from '../shared/setup.ts';

/** [DRV-3] The versions that the tests have run, the newest first. */
export const GETH_VERSIONS = ['1.17.11'];
/** The other namespaces would let a user write a block, or move the head. */
const USER_NAMESPACES = 'eth,net,web3,txpool';
/** Flags that the driver sets, or that would change the chain. */
const OWN_FLAG =
  /^--?(datadir|ipc\w+|authrpc\..*|(http|ws)(\.(api|addr|port))?|override\..*|dev|syncmode|cache\.gc|gcmode|state\.scheme|history\.chain|blobpool\..*)(=|$)/;

/** geth has answered a call with an error. */
export class GethError extends Error {}

export type Geth = <Result>(method: string, ...params: unknown[]) => Promise<Result>;

/**
 * Numbers are in hex. `extraData` is the height of the block of synod that has sealed this one,
 * and `mixHash` is its hash.
 */
export type Header = Readonly<
  Record<'hash' | 'number' | 'timestamp' | 'gasUsed' | 'gasLimit' | 'extraData' | 'mixHash', string>
>;

export const heightOf = ({ number, extraData }: Header): number => (Number(number) === 0 ? 0 : Number(extraData));

export const hex = ({ buffer, byteOffset, length }: Uint8Array): string =>
  `0x${Buffer.from(buffer, byteOffset, length).toString('hex')}`;
export const bytesOf = (text: string): Buffer => Buffer.from(text.slice(2), 'hex');
export const quantity = (value: number): string => `0x${value.toString(16)}`;

/** [DRV-3] Throws unless the options name a geth that can serve. */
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
      `${program} has version ${version}, which synod's tests have not run; ${remedy}. The local option --any-version accepts the risk of a fork`,
    );
}

/** @param notified is called for each event of a subscription */
export async function startGeth(chain: AppContext, options: LocalOptions, genesis: object, notified: () => void) {
  await checkGeth(options);
  const [program = 'geth', ...flags] = options.command;
  const genesisFile = join(chain.directory, 'genesis.json');
  const configFile = join(chain.directory, 'geth.toml');
  await writeFile(genesisFile, `${JSON.stringify(genesis, null, 2)}\n`);
  // No flag closes the port for peers.
  await writeFile(configFile, '[Node.P2P]\nListenAddr = ""\n');
  const rpc = (kind: string) => ({
    [kind]: chain.node !== undefined,
    [`${kind}.addr`]: options.host,
    [`${kind}.port`]: options.port,
    [`${kind}.api`]: USER_NAMESPACES,
  });
  const asFlags = (values: object) => Object.entries(values).map(([name, value]) => `--${name}=${value}`);
  const defaults = { config: configFile, verbosity: 2, cache: 512, 'miner.gasprice': 1 };
  return withSocketPath(async (path) => {
    const fixed = {
      ...{ datadir: join(chain.directory, 'geth'), 'override.genesis': genesisFile, syncmode: 'full', 'cache.gc': 0 },
      ...{ ipcpath: path, 'authrpc.port': 0, nodiscover: true, maxpeers: 0, nat: 'none' },
      // A blob transaction is never included, so it would fill each build from the pool for nothing.
      'blobpool.datacap': 1,
      ...rpc('http'),
      ...rpc('ws'),
      ...(chain.node === undefined && { metrics: false, pprof: false, graphql: false }),
    };
    // Of two values the later one counts.
    await chain.start([program, ...asFlags(defaults), ...flags, ...asFlags(fixed)]);
    // After a crash, geth may repair its database for a long time.
    return callsOver(await connectTo({ path }, chain, chain.progress), notified);
  });
}

/** geth never syncs the write-ahead log of its database, and the kernel may wait for minutes. */
export async function syncGeth(directory: string): Promise<void> {
  const folder = join(directory, 'geth/geth/chaindata');
  const logs = (await readdir(folder)).filter((name) => name.endsWith('.log'));
  if (logs.length === 0) throw new Error(`${folder} has no write-ahead log`);
  for (const name of logs) {
    const file = await open(join(folder, name));
    await file.datasync().finally(() => file.close());
  }
}

function callsOver(socket: Socket, notified: () => void): Geth {
  const calls = new Map<number, { resolve(result: never): void; reject(error: Error): void }>();
  let last = 0;
  const receive = (line: string) => {
    // If geth is killed, the last line may be cut.
    if (socket.readableEnded) return;
    const { id, result, error } = JSON.parse(line);
    if (id === undefined) return notified();
    if (error === undefined) calls.get(id)?.resolve(result as never);
    else calls.get(id)?.reject(new GethError(error.message));
    calls.delete(id);
  };
  createInterface({ input: socket })
    .on('line', receive)
    .on('error', () => undefined);
  return (method, ...params) =>
    new Promise((resolve, reject) => {
      calls.set(++last, { resolve, reject });
      socket.write(JSON.stringify({ jsonrpc: '2.0', id: last, method, params }));
    });
}
