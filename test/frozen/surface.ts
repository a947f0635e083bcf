// The record of a build's API and signed layouts, and the comparison of two records.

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
 * Returns the record of this build.
 * @param scratch an empty folder
 */
export async function surfaceOf(scratch: string) {
  const { paths, components } = schemaIn('docs/reference/openapi.json');
  const entries: Record<string, string> = {};
  for (const [name, path] of Object.entries<string>(JSON.parse(read('package.json')).exports))
    entries[name] = projectPath(path.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts'));
  return {
    http: { paths, components },
    config: schemaIn('docs/reference/config.schema.json'),
    sdk: typesOf(entries),
    tags: sources.flatMap(({ text }) => text.match(/(?<=domainTag\(')[^']+/g) ?? []),
    frames: samples.map((message) => `${message.kind} ${toHex(encodeFrame(frameOf(message)))}`),
    abci: await abciBlocks(scratch),
  };
}

/** The keys that lead to a place in a record. For a lost name or code of a list, the last key is that name. */
export type Place = readonly string[];

/** Returns the places at which `now` lacks or changes something of `old`, or demands something new. */
export function breaksOf(old: unknown, now: unknown, place: Place = []): Place[] {
  if (!isObject(old) || !isObject(now)) return old === now ? [] : [place];
  if (Array.isArray(old) && Array.isArray(now)) return old.flatMap((item) => breaksOfItem(item, now, place));

  const demanded = demandsOf(now).filter((name) => !demandsOf(old).includes(name));
  return [
    ...demanded.map((name) => [...place, 'required', name]),
    ...Object.entries(old).flatMap(([key, value]) => breaksOf(value, Reflect.get(now, key), [...place, key])),
  ];
}

const isObject = (value: unknown): value is object => typeof value === 'object' && value !== null;

/** The order of a list means nothing. So an item is compared with the most similar one of the new list. */
function breaksOfItem(item: unknown, list: readonly unknown[], place: Place): Place[] {
  if (!isObject(item)) return list.includes(item) ? [] : [[...place, String(item)]];

  // The parameters of a route have names.
  const { name } = item as { name?: unknown };
  const isNamed = typeof name === 'string';
  const ownPlace = isNamed ? [...place, name] : place;
  const candidates = list.filter(isObject).filter((other) => !isNamed || Reflect.get(other, 'name') === name);

  // A field that has gone from many places is one change.
  const countChanges = (breaks: readonly Place[]) => new Set(breaks.map((each) => each.at(-1))).size;
  let fewest: Place[] | undefined;
  for (const other of candidates) {
    const breaks = breaksOf(item, other, ownPlace);
    if (breaks.length === 0) return [];
    if (fewest === undefined || countChanges(breaks) < countChanges(fewest)) fewest = breaks;
  }
  return fewest ?? [ownPlace];
}

/** The keys of a JSON Schema that describe a field, and are not its name. */
const KEYWORDS =
  /^(type|format|default|pattern|const|enum|(any|one|all)Of|items|schema|additionalProperties|\$ref|m(in|ax)(imum|Items|Length))$/;

/** Returns the breaks whose field, code, route, setting or export the text does not name in backticks. */
export function omitAnnounced(breaks: readonly Place[], text: string): Place[] {
  // The span `service.users` names the field `users`.
  const spans = [...text.matchAll(/`([^`\n]+)`/g)].map(([, span]) => span!);
  const names = new Set(spans.flatMap((span) => [span, span.split('.').at(-1)]));
  return breaks.filter((place) => !names.has(place.findLast((key) => !KEYWORDS.test(key))));
}

/** Returns the required fields of a JSON schema, or the required parameters of a route. */
function demandsOf({ required, parameters }: { required?: unknown; parameters?: unknown }): string[] {
  if (Array.isArray(required)) return required;
  return Array.isArray(parameters) ? parameters.flatMap((each) => (each.required ? each.name : [])) : [];
}
