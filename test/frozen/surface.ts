// The record of a build's API and signed layouts, and the comparison of two records. A later build may only add.

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { BinaryReader, BinaryWriter } from 'cosmjs-types/binary';
import { Request, Response } from 'cosmjs-types/tendermint/abci/types';
import AbciDriver from '../../apps/drivers/abci/driver.ts';
import { toHex } from '../../crypto/bytes.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import type { AppContext } from '../../hosting/contract/application.ts';
import { encodeFrame } from '../../protocol/wire/codec.ts';
import { sources } from '../support/sources.ts';
import { filled, frameOf } from '../support/wire/fixtures.ts';
import { samples } from '../support/wire/samples.ts';
import { splitExperimental } from './experimental.ts';
import { typesOf } from './sdk-types.ts';

const read = (path: string) => readFileSync(projectPath(path), 'utf8');
const isProse = (key: string, value: unknown) =>
  ['description', 'summary', 'title'].includes(key) && typeof value === 'string';
const schemaIn = (path: string) => JSON.parse(read(path), (key, value) => (isProse(key, value) ? undefined : value));

/** An ABCI program whose hash covers every byte of InitChain and FinalizeBlock. It rejects `bad`, and fails `no`. */
function answerAbci(socket: Socket): void {
  const hash = createHash('sha256');
  socket.unref().on('data', (chunk) => {
    for (const reader = new BinaryReader(chunk); reader.pos < reader.len;) {
      const bytes = reader.bytes();
      const request = Request.decode(bytes);
      const [method, { txs = [] }] = Object.entries(request).find(([, value]) => value !== undefined)!;
      const texts: string[] = txs.map((tx: Uint8Array) => Buffer.from(tx).toString());
      if (request.initChain || request.finalizeBlock) hash.update(bytes);
      const txResults = texts.map((text) => ({ code: Number(text === 'no') }));
      const answer = { appHash: hash.copy().digest(), status: texts.includes('bad') ? 2 : 1, txResults };
      socket.write(
        Response.encode(Response.fromPartial<object>({ [method]: answer }), new BinaryWriter().fork())
          .ldelim()
          .finish(),
      );
    }
  });
}

/** Returns the hashes and results of two blocks. test/e2e/drivers/geth.test.ts pins those of the EVM. */
async function abciBlocks(directory: string): Promise<string[]> {
  const sockets: Socket[] = [];
  const server = createServer(answerAbci).on('connection', (socket) => sockets.push(socket));
  const start = (command: readonly string[]) => once(server.listen(Number(command[1]), '127.0.0.1'), 'listening');
  const settings = '{"refusePattern":":"}';
  const chain = {
    name: 'frozen',
    directory,
    settings,
    options: [process.execPath, '{port}'],
    start,
    fail() {},
    progress() {},
  };
  const driver = new AbciDriver();
  await driver.open(chain as unknown as AppContext); // the driver uses no more without a node
  const transactions = ['a', 'bad', 'a', 'b:c', 'no', 'd'].map((text) => Buffer.from(text));
  const block = {
    time: 1_800_000_000_123,
    version: 1,
    settings,
    transactions,
    submitters: transactions.map((_, at) => filled(at % 2)),
  };
  const lines = [];
  for (const height of [1, 2]) {
    const { hash, results } = await driver.execute({ ...block, height, hash: filled(height) });
    lines.push(JSON.stringify([toHex(hash), results]));
  }
  server.close();
  for (const socket of sockets) socket.end();
  return lines;
}

/**
 * Returns the frozen record, and the paths of the experimental things that it leaves out.
 * @param scratch an empty folder
 */
export async function surfaceOf(scratch: string) {
  const { paths, components } = schemaIn('docs/reference/openapi.json');
  const entries: Record<string, string> = {};
  for (const [name, path] of Object.entries<string>(JSON.parse(read('package.json')).exports))
    entries[name] = projectPath(path.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts'));
  return splitExperimental({
    http: { paths, components },
    config: schemaIn('docs/reference/config.schema.json'),
    sdk: typesOf(entries),
    tags: sources.flatMap(({ text }) => text.match(/(?<=domainTag\(')[^']+/g) ?? []),
    frames: samples.map((message) => `${message.kind} ${toHex(encodeFrame(frameOf(message)))}`),
    abci: await abciBlocks(scratch),
  });
}

/** Returns the places at which `now` lacks or changes something of `old`, or demands something new. */
export function breaksOf(old: unknown, now: unknown, path = ''): string[] {
  if (typeof old !== 'object' || old === null || typeof now !== 'object' || now === null)
    return old === now ? [] : [path];
  if (Array.isArray(old) && Array.isArray(now)) {
    if (old.length === 1 && now.length === 1) return breaksOf(old[0], now[0], path);
    const lost = old.filter((each) => now.every((other) => breaksOf(each, other).length > 0));
    return lost.map((each) => `${path}: ${JSON.stringify(each).slice(0, 60)}`);
  }
  const demanded = demandsOf(now).filter((name) => !demandsOf(old).includes(name));
  return [
    ...demanded.map((name) => `${path} demands ${name}`),
    ...Object.entries(old).flatMap(([key, value]) => breaksOf(value, Reflect.get(now, key), `${path}/${key}`)),
  ];
}

/** Returns the required fields of a JSON schema, or the required parameters of a route. */
function demandsOf({ required, parameters }: { required?: unknown; parameters?: unknown }): string[] {
  if (Array.isArray(required)) return required;
  return Array.isArray(parameters) ? parameters.flatMap((each) => (each.required ? each.name : [])) : [];
}
