// Starts an ABCI program, and speaks the socket protocol of ABCI 2.0 with it: protobuf messages, each after its length
// as a varint. The operator's command names the address and the folder as `{socket}` or `{port}`, and `{dir}`.
// Answers have no ids, and come in the order of the requests. If the program reports an exception, the driver restarts.

import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { BinaryReader, BinaryWriter } from 'cosmjs-types/binary';
import type { DeepPartial } from 'cosmjs-types/helpers';
import { Request, Response } from 'cosmjs-types/tendermint/abci/types';
import type { AppContext } from '../../ledger/index.ts';
import { connectTo, createPrivateSocketPath } from '../shared/program.ts';

type Method = keyof Request & keyof Response;
export type Abci = <Name extends Method>(
  method: Name,
  request?: DeepPartial<Request[Name]>,
) => Promise<NonNullable<Response[Name]>>;

/** Returns the three connections that an ABCI program expects. */
export async function startProgram(chain: AppContext, command: readonly string[]) {
  const dir = join(chain.directory, 'program');
  await mkdir(dir, { recursive: true });

  const port = command.some((argument) => argument.includes('{port}')) ? await freePort() : undefined;
  const path = createPrivateSocketPath();
  const values: Record<string, unknown> = { socket: `unix://${path}`, port, dir };
  await chain.start(
    command.map((argument) => argument.replace(/\{(socket|port|dir)\}/g, (_, name) => `${values[name]}`)),
  );

  const openConnection = async () =>
    createAbciClient(await connectTo(port ? { host: '127.0.0.1', port } : { path }, chain), chain);
  return { consensus: await openConnection(), mempool: await openConnection(), query: await openConnection() };
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

const encodeRequestFrame = (request: object): Uint8Array =>
  Request.encode(Request.fromPartial(request), new BinaryWriter().fork()).ldelim().finish();
/** Servers in Go answer only after this. */
const FLUSH = encodeRequestFrame({ flush: {} });

/** Answers come in the order of the requests. */
function createAbciClient(socket: Socket, chain: AppContext): Abci {
  const waiting: ((response: Response) => void)[] = [];
  readMessages(socket, (message) => {
    const response = Response.decode(message);
    if (response.exception) chain.fail(`the program has failed: ${response.exception.error}`);
    else if (!response.flush) waiting.shift()?.(response);
  });

  return async (method, request) => {
    socket.write(Buffer.concat([encodeRequestFrame({ [method]: request ?? {} }), FLUSH]));
    const answer = (await new Promise<Response>((resolve) => waiting.push(resolve)))[method];
    if (answer === undefined) throw new Error(`the program has not answered ${method}; it must speak ABCI 2.0`);
    return answer;
  };
}

function readMessages(socket: Socket, receive: (message: Uint8Array) => void): void {
  let chunks: Buffer[] = [];
  let bytes = 0;
  let needed = 1;
  socket.on('data', (chunk: Buffer) => {
    chunks.push(chunk);
    bytes += chunk.length;
    if (bytes < needed) return;

    let rest = Buffer.concat(chunks);
    for (needed = 1; rest.some((byte) => byte < 0x80); needed = 1) {
      const reader = new BinaryReader(rest);
      needed = reader.uint32() + reader.pos;
      if (rest.length < needed) break;
      receive(rest.subarray(reader.pos, needed));
      rest = rest.subarray(needed);
    }
    [chunks, bytes] = [[rest], rest.length];
  });
}
