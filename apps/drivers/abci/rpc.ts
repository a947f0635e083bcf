// The part of CometBFT's RPC that clients such as cosmjs need to send and to query: JSON-RPC by POST, and the same
// methods by GET. Submissions go to mempool.ts, queries to the program, and blocks and results come from results.ts.
// synod has no validators in CometBFT's sense, so their fields are placeholders, and CometBFT's light client cannot
// work. No caller is trusted, so requests, batches, pages and connections all have limits.

import type { IncomingMessage, Server } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';
import type { LocalOptions } from '../../../hosting/contract/driver.ts';
import { type AppNode, decodeUtf8, parseExact } from '../../ledger/index.ts';
import { mayBeEmbeddedRequest, PAGE_REFUSED } from '../shared/pages.ts';
import { parseOrThrow } from '../shared/setup.ts';
import { ConnectionWorkLimit, createSerialQueue, isReplaying, REPLAYING, serveUsers } from '../shared/users.ts';
import type { Abci } from './connection.ts';
import type { AbciMempool, Added } from './mempool.ts';
import { type AbciBlock, base64, type ResultStore, resultJson, upperHex } from './results.ts';

/** Clients choose their dialect by this. */
export const VERSIONS = { version: '0.38.27', blockVersion: 11n, p2pVersion: 8n, abciVersion: '2.0.0' };
const LIMITS = {
  bodyBytes: 1_000_000,
  batch: 32,
  batchBytes: 4 << 20,
  commitMs: 10_000,
  perPage: 100,
};
/** There is no proposer and no validator. */
export const NOBODY = new Uint8Array(20);

export interface RpcParts {
  readonly chainId: string;
  readonly node: AppNode;
  readonly query: Abci;
  readonly mempool: AbciMempool;
  readonly store: ResultStore;
}

/** The parts as one connection sees them. */
interface UserParts extends RpcParts {
  addToMempool(tx: Uint8Array): Promise<Added>;
}

/** [EXACT-1] GET gives bytes, and JSON gives text in this encoding. `Buffer.from` alone would skip wrong letters. */
const bytesSchema = (encoding: 'base64' | 'hex') =>
  z.union([z.instanceof(Buffer), z.string()], `bytes in ${encoding}`).transform((given, context) => {
    const found = typeof given === 'string' ? decodeExactly(given, encoding) : given;
    if (found === undefined) context.addIssue(`write the bytes in ${encoding}`);
    return found ?? z.NEVER;
  });
const text = z.preprocess(
  (value) => (value instanceof Buffer ? (decodeUtf8(value) ?? null) : value),
  z.string('UTF-8'),
);

function decodeExactly(text: string, encoding: 'base64' | 'hex'): Buffer | undefined {
  const found = Buffer.from(text, encoding);
  return found.toString(encoding) === (encoding === 'hex' ? text.toLowerCase() : text) ? found : undefined;
}

const wholeNumberSchema = z.preprocess(
  (value) => (value === null ? undefined : Number(String(value))),
  z.int().min(0).optional(),
);
const txParams = z.object({ tx: bytesSchema('base64') });
const heightParams = z.object({ height: wholeNumberSchema.optional() });

const defineMethod =
  <Params>(schema: z.ZodType<Params>, answer: (params: Params, parts: UserParts) => unknown) =>
  (params: unknown, parts: UserParts) =>
    answer(parseOrThrow(schema, Array.isArray(params) && params.length === 0 ? {} : (params ?? {}), 'params'), parts);

async function broadcast({ tx }: z.output<typeof txParams>, { addToMempool }: UserParts) {
  const { check, hash } = await addToMempool(tx);
  return { code: check.code, data: upperHex(check.data), log: check.log, codespace: check.codespace, hash };
}

const methods: Record<string, ReturnType<typeof defineMethod>> = {
  health: () => ({}),
  status: (_, parts) => statusOf(parts),
  async abci_info(_, { query }) {
    const { data, version, appVersion, lastBlockHeight, lastBlockAppHash } = await query('info', VERSIONS);
    const last = { last_block_height: lastBlockHeight, last_block_app_hash: base64(lastBlockAppHash) };
    return { response: { data, version, app_version: appVersion, ...last } };
  },
  abci_query: defineMethod(
    heightParams.extend({ path: text.default(''), data: bytesSchema('hex').optional(), prove: z.unknown().optional() }),
    async ({ path, data = new Uint8Array(0), height = 0, prove }, { query }) => {
      const found = await query('query', { path, data, height: BigInt(height), prove: String(prove) === 'true' });
      const ops = found.proofOps?.ops.map(({ type, key, data }) => ({ type, key: base64(key), data: base64(data) }));
      return {
        response: { ...found, key: base64(found.key), value: base64(found.value), proofOps: ops ? { ops } : null },
      };
    },
  ),
  broadcast_tx_sync: defineMethod(txParams, broadcast),
  broadcast_tx_async: defineMethod(txParams, broadcast),
  broadcast_tx_commit: defineMethod(txParams, async ({ tx }, { addToMempool, store }) => {
    const { check, hash, left } = await addToMempool(tx).catch(({ message }) => {
      throw new Error(`error on broadcastTxCommit: ${message}`);
    });
    const answer = { check_tx: resultJson(check), hash };
    if (left === undefined) return { ...answer, tx_result: {}, height: '0' };

    const reason = await Promise.race([
      left,
      pause(LIMITS.commitMs, 'timed out waiting for tx to be included in a block'),
    ]);
    const found = reason === null ? store.getTx(answer.hash) : undefined;
    if (found === undefined) throw new Error(reason ?? 'the transaction has failed a later CheckTx');
    return { ...answer, tx_result: found.tx_result, height: found.height };
  }),
  tx: defineMethod(z.object({ hash: bytesSchema('base64') }), ({ hash }, { store }) => {
    const found = store.getTx(upperHex(hash));
    if (found === undefined) throw new Error(`tx (${upperHex(hash)}) not found`);
    return found;
  }),
  tx_search: defineMethod(
    z.object({
      query: text,
      page: wholeNumberSchema.optional(),
      per_page: wholeNumberSchema.optional(),
      order_by: text.optional(),
    }),
    ({ query, page, per_page, order_by }, { store }) => {
      const count = Math.min(per_page || 30, LIMITS.perPage);
      const { txs, total } = store.search(query, {
        from: ((page || 1) - 1) * count,
        count,
        isDescending: order_by === 'desc',
      });
      return { txs, total_count: String(total) };
    },
  ),
  block: defineMethod(heightParams, ({ height }, parts) => blockJson(blockAt(height, parts), parts)),
  block_results: defineMethod(heightParams, ({ height }, parts) => {
    const block = blockAt(height, parts);
    return {
      height: String(block.height),
      txs_results: parts.store.txsAt(block.height).map(({ tx_result }) => tx_result),
      finalize_block_events: block.events,
      app_hash: base64(Buffer.from(block.appHash, 'hex')),
    };
  }),
};

function blockAt(height: number | undefined, { store }: UserParts): AbciBlock {
  const block = store.getBlock(height ?? store.height);
  if (block === undefined) throw new Error(`height ${height} is not available; the current height is ${store.height}`);
  return block;
}

function statusOf({ chainId, store, node }: UserParts) {
  const { hash = '00', appHash = '', time = 0 } = store.getBlock(store.height) ?? {};
  const id = upperHex(NOBODY);
  const names = { id, listen_addr: 'none', network: chainId, moniker: 'synod', channels: '', other: {} };
  return {
    node_info: { ...names, version: VERSIONS.version, protocol_version: { p2p: '8', block: '11', app: '0' } },
    sync_info: {
      latest_block_hash: hash,
      // cosmjs refuses an empty one.
      latest_app_hash: appHash || '00',
      latest_block_height: String(store.height),
      latest_block_time: new Date(time).toISOString(),
      catching_up: Boolean(node.whyNotReady?.()),
    },
    validator_info: {
      address: id,
      pub_key: { type: 'tendermint/PubKeyEd25519', value: base64(new Uint8Array(32)) },
      voting_power: '0',
    },
  };
}

/** The fields that only a light client reads are empty. */
function blockJson({ height, hash, time }: AbciBlock, { chainId, store }: UserParts) {
  const blockIdOf = (hash = '') => ({ hash, parts: { total: 1, hash } });
  const before = store.getBlock(height - 1);
  const empty = ['last_commit', 'data', 'validators', 'next_validators', 'consensus', 'last_results', 'evidence'];
  const header = {
    ...Object.fromEntries(empty.map((name) => [`${name}_hash`, ''])),
    version: { block: '11' },
    chain_id: chainId,
    height: String(height),
    time: new Date(time).toISOString(),
    last_block_id: blockIdOf(before?.hash),
    app_hash: before?.appHash ?? '',
    proposer_address: upperHex(NOBODY),
  };

  const data = { txs: store.txsAt(height).map(({ tx }) => tx) };
  const last_commit = { height: String(height - 1), round: 0, block_id: blockIdOf(before?.hash), signatures: [] };
  return { block_id: blockIdOf(hash), block: { header, data, evidence: { evidence: [] }, last_commit } };
}

/** Returns one call, or a batch. In a URL, bytes are `0xHEX` or `"text"`. */
async function readRpcCalls(request: IncomingMessage): Promise<unknown> {
  if (request.method === 'GET') {
    const { pathname, search } = new URL(request.url ?? '', 'http://host');
    const params: Record<string, Buffer> = Object.create(null);
    // With `%25` for `%`, the parser keeps the escapes. It would replace those that are not UTF-8.
    for (const [name, escaped] of new URLSearchParams(search.replaceAll('%', '%25'))) {
      const text = escaped.replace(/%([0-9a-f]{2})/gi, (_, code) => String.fromCharCode(Number(`0x${code}`)));
      const value = text.startsWith('0x')
        ? decodeExactly(text.slice(2), 'hex')
        : Buffer.from(text.replace(/^"(.*)"$/s, '$1'), 'latin1');
      if (value === undefined || name in params) throw new Error(`give ${name} once, as 0xHEX or as "text"`);
      params[name] = value;
    }
    return { id: -1, method: pathname.slice(1), params };
  }

  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of request) {
    size += chunk.length;
    if (size > LIMITS.bodyBytes) throw new Error(`a request has at most ${LIMITS.bodyBytes} bytes`);
    chunks.push(chunk);
  }

  const body = decodeUtf8(Buffer.concat(chunks));
  if (body === undefined) throw new Error('the body is not UTF-8');
  const calls = parseExact(body);
  if (Array.isArray(calls) && calls.length > LIMITS.batch) throw new Error(`a batch has at most ${LIMITS.batch} calls`);
  return calls;
}

const rpcError = (id: unknown, code: number, message: string, data: unknown) => ({
  jsonrpc: '2.0',
  id,
  error: { code, message, data: data instanceof Error ? data.message : data },
});

async function handleCall(call: unknown, parts: UserParts) {
  const { id: given, method: name, params } = Object(call);
  const id = typeof given === 'string' || typeof given === 'number' ? given : null;
  if (typeof name !== 'string' || !Object.hasOwn(methods, name))
    return rpcError(id, -32_601, 'Method not found', `the methods are ${Object.keys(methods).join(', ')}`);

  try {
    if (isReplaying(parts.node)) throw new Error(REPLAYING);
    return { jsonrpc: '2.0', id, result: await methods[name]?.(params, parts) };
  } catch (error) {
    return rpcError(id, -32_603, 'Internal error', error);
  }
}

const stringifyWithBigInts = (json: unknown): string =>
  JSON.stringify(json, (_, value) => (typeof value === 'bigint' ? String(value) : value));

async function handleCalls(calls: unknown, parts: UserParts): Promise<string> {
  if (!Array.isArray(calls)) return stringifyWithBigInts(await handleCall(calls, parts));
  let text = '';
  for (const call of calls) {
    if (text.length > LIMITS.batchBytes) throw new Error('the answers are too large for one batch');
    text += `,${stringifyWithBigInts(await handleCall(call, parts))}`;
  }
  return `[${text.slice(1)}]`;
}

/** The program answers one call at a time, so connections take turns, and a user who has left loses its turn. */
export async function serveRpc(options: LocalOptions, parts: RpcParts): Promise<Server> {
  const runSerially = createSerialQueue();
  const { server } = await serveUsers(options, parts.node, (socket) => {
    const allowance = new ConnectionWorkLimit();
    let room: Promise<void> | undefined;

    const throwIfUserLeft = () => {
      if (socket.destroyed) throw new Error('the user has left');
    };
    const query: Abci = (name, request) =>
      runSerially(() => {
        throwIfUserLeft();
        return parts.query(name, request);
      });

    const add = async (tx: Uint8Array) => {
      await room;
      const added = await parts.mempool.add(tx, parts.node, throwIfUserLeft);
      room = added.left && allowance.addAndWaitForRoom(added.left, tx.length);
      return added;
    };

    return async (request, response) => {
      // [DRV-34] Such a page cannot read an answer, so only a broadcast can do harm.
      const addToMempool = mayBeEmbeddedRequest(request.headers) ? refusePage : add;
      async function refusePage(): Promise<never> {
        response.statusCode = PAGE_REFUSED.status;
        throw new Error('a link or an image of a web page may not broadcast; use POST, or a program such as curl');
      }

      const text = await readRpcCalls(request)
        .then((calls) => handleCalls(calls, { ...parts, query, addToMempool }))
        .catch((error) => stringifyWithBigInts(rpcError(null, -32_600, 'Invalid Request', error)));
      response.setHeader('content-type', 'application/json').end(text);
    };
  });
  return server;
}
