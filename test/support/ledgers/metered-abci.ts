// An ABCI program with a gas meter for each block, as the Cosmos SDK has. No stock example has one.
// The transaction `GAS/anything` wants that much gas, and fails with code 11 if its block has less left.
// The transaction `GAS/fail` always fails, with code 1.
// The transaction `0/limit=N` sets `max_gas`. Arguments: the socket, and perhaps a `max_gas` for InitChain to set.

import { createHash } from 'node:crypto';
import { createServer } from 'node:net';
import { BinaryReader, BinaryWriter } from 'cosmjs-types/binary';
import type { DeepPartial } from 'cosmjs-types/helpers';
import { Request, type RequestFinalizeBlock, Response } from 'cosmjs-types/tendermint/abci/types';

const [socket = '', ownLimit] = process.argv.slice(2);
const state = createHash('sha256');
let block = { maxBytes: -1n, maxGas: -1n };

const gasOf = (tx: Uint8Array): bigint => BigInt(/^\d+/.exec(Buffer.from(tx).toString())?.[0] ?? 0);

function finalize({ txs }: RequestFinalizeBlock): DeepPartial<Response> {
  let used = 0n;
  const txResults = txs.map((tx) => {
    used += gasOf(tx);
    state.update(tx);
    if (Buffer.from(tx).toString().endsWith('/fail')) return { code: 1 };
    return { code: block.maxGas > 0n && used > block.maxGas ? 11 : 0 };
  });

  const limit = /^0\/limit=(\d+)$/m.exec(txs.map((tx) => Buffer.from(tx)).join('\n'))?.[1];
  if (limit !== undefined) block = { ...block, maxGas: BigInt(limit) };
  const updates = limit === undefined ? {} : { consensusParamUpdates: { block } };
  return { finalizeBlock: { txResults, appHash: state.copy().digest(), ...updates } };
}

function answer(request: Request): DeepPartial<Response> {
  if (request.initChain) {
    block = { ...request.initChain.consensusParams!.block!, ...(ownLimit && { maxGas: BigInt(ownLimit) }) };
    return { initChain: ownLimit ? { consensusParams: { block } } : {} };
  }
  if (request.checkTx) return { checkTx: { gasWanted: gasOf(request.checkTx.tx) } };
  if (request.prepareProposal) return { prepareProposal: { txs: request.prepareProposal.txs } };
  if (request.processProposal) return { processProposal: { status: 1 } };
  if (request.finalizeBlock) return finalize(request.finalizeBlock);
  return { [Object.entries(request).find(([, value]) => value !== undefined)![0]]: {} };
}

createServer((connection) => {
  let rest = Buffer.alloc(0);
  connection.on('error', () => undefined);
  connection.on('data', (chunk: Buffer) => {
    for (rest = Buffer.concat([rest, chunk]); rest.some((byte) => byte < 0x80);) {
      const reader = new BinaryReader(rest);
      const end = reader.uint32() + reader.pos;
      if (rest.length < end) return;

      const response = Response.fromPartial(answer(Request.decode(rest.subarray(reader.pos, end))));
      connection.write(Response.encode(response, new BinaryWriter().fork()).ldelim().finish());
      rest = rest.subarray(end);
    }
  });
}).listen(socket.replace('unix://', ''));
