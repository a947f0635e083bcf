// Reads each replica's chain through its own gateway, and checks it. The SDK verifies every certificate.

import { setTimeout as pause } from 'node:timers/promises';
import type { Network } from '../../../cli/shared/network.ts';
import { type Client, connect, type FollowedBlock, openWebSocket, verifyReceiptFile } from '../../../client/index.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { isNoOp } from '../../../protocol/engine/no-op.ts';
import { eventually } from '../eventually.ts';
import { isOfFlood } from './flood.ts';
import { type Acknowledged, connectTimeoutMs, readText, type Submitter, textOf } from './load.ts';

export interface ReadChain {
  /** The first block's height; 0 if there is none. */
  from: number;
  /** One for each block: the header's bytes, and every bundle's payload and signature. */
  readonly digests: string[];
  /** The position of each transaction, by its text. For duplicates (`twice`), the last position. */
  readonly positions: Map<string, { readonly height: number; readonly index: number; readonly order: number }>;
  readonly twice: string[];
  /** Sequences that do not rise by one in a session. */
  readonly gaps: string[];
}

/** A stream that has begun and then brings no block for this long has lost its next block to pruning. */
const stuckMs = 10_000;

/**
 * Reads from the oldest stored block. Begins again if the node prunes meanwhile, as it does when a hold has ended
 * (LOG-20), or if the node still fills a gap (LOG-18).
 */
export async function readChain(network: Network, name: string, to: number): Promise<ReadChain> {
  const client = await connectTo(network, name);
  const members = new Set(network.genesis.initial.members.map(({ publicKey }) => toHex(publicKey)));
  const read = () => readOnce(client, to, members);
  return eventually(`${name} serves its blocks up to ${to}`, read).finally(() => client.close());
}

/** Returns null if the stream gets stuck. */
async function readOnce(client: Client, to: number, members: ReadonlySet<string>): Promise<ReadChain | null> {
  const chain: ReadChain = { from: 0, digests: [], positions: new Map(), twice: [], gaps: [] };
  const sequences = new Map<string, number>();
  const stream = client.follow({ from: 'oldest', to });
  let step: IteratorResult<FollowedBlock> | null = await stream.next();
  while (step !== null) {
    if (step.done) return chain;
    if (chain.from === 0) chain.from = step.value.header.height;
    addBlock(chain, step.value, sequences, members);
    step = await Promise.race([stream.next(), pause(stuckMs, null, { ref: false })]);
  }
  await stream.return?.();
  return null;
}

/** @param members the members' public keys, in hex */
function addBlock(
  chain: ReadChain,
  { header, headerBytes, bundles }: FollowedBlock,
  sequences: Map<string, number>,
  members: ReadonlySet<string>,
) {
  const parts: Bytes[] = [headerBytes];
  let index = 0;
  for (const { client, session, sequence, transactions, payload, signature } of bundles ?? []) {
    parts.push(payload, signature);
    const key = `${toHex(client)} ${session}`;
    const last = sequences.get(key) ?? (chain.from === 1 ? 0 : sequence - 1);
    if (sequence !== last + 1) chain.gaps.push(`${key}: ${sequence} after ${last} at height ${header.height}`);
    sequences.set(key, sequence);
    for (const transaction of transactions) {
      const position = { height: header.height, index, order: chain.positions.size };
      index += 1;
      if (isOfFlood(transaction)) continue;
      // [REC-13] A member in quarantine submits no-ops whenever the chain is quiet for a moment.
      if (isNoOp(transaction) && members.has(toHex(client))) continue;
      const text = textOf(transaction);
      if (chain.positions.has(text)) chain.twice.push(text);
      chain.positions.set(text, position);
    }
  }
  chain.digests.push(toHex(native.sha256(Buffer.concat(parts))));
}

/** A client whose streams can come from this replica alone: a second connection to any other one yields nonsense. */
async function connectTo(network: Network, name: string): Promise<Client> {
  const { genesis, replicas } = network;
  const open = new Map<string, number>();
  const target = replicas.find((replica) => replica.name === name)?.url;
  return connect({
    genesis,
    replicas: replicas.map((replica) => ({ name: replica.name, url: replica.url })),
    options: {
      connectTimeoutMs,
      openSocket: (url, events) => {
        const others = open.get(url) ?? 0;
        if (others > 0 && url !== target) {
          queueMicrotask(() => {
            events.open();
            events.message(Uint8Array.of(0));
          });
          return { send: () => undefined, bufferedBytes: 0, close: () => undefined };
        }
        open.set(url, others + 1);
        const closed = (reason: string) => {
          open.set(url, (open.get(url) ?? 1) - 1);
          events.closed(reason);
        };
        return openWebSocket(url, { ...events, closed });
      },
    },
  });
}

/** Returns the first few transactions for which the chain contradicts the answers to the submitters. */
export function brokenPromises(chain: ReadChain, submitters: readonly Submitter[]): string[] {
  const broken: string[] = [];
  const known = new Set<string>();
  for (const { acknowledged, left } of submitters) {
    for (const text of left) known.add(text);
    for (const each of acknowledged) {
      known.add(each.text);
      const problem = problemOf(chain, each);
      if (problem !== null) broken.push(`${each.text}: ${problem}`);
    }
  }
  for (const text of chain.positions.keys()) if (!known.has(text)) broken.push(`${text}: never submitted`);
  return [...broken, ...chain.twice.map((text) => `${text}: twice`), ...chain.gaps, ...outOfOrder(chain)];
}

function problemOf(chain: ReadChain, { text, height, index }: Acknowledged): string | null {
  if (height < chain.from) return null;
  const position = chain.positions.get(text);
  if (position === undefined) return `acknowledged at ${height}/${index} and missing`;
  if (position.height !== height || position.index !== index)
    return `acknowledged at ${height}/${index}, stands at ${position.height}/${position.index}`;
  return null;
}

/** Checks that the numbers in each session rise without gaps. */
function outOfOrder(chain: ReadChain): string[] {
  const last = new Map<string, number>();
  const wrong: string[] = [];
  for (const text of chain.positions.keys()) {
    const { stream, number } = readText(text);
    const before = last.get(stream) ?? (chain.from === 1 ? 0 : number - 1);
    if (number !== before + 1) wrong.push(`${text}: after number ${before}`);
    last.set(stream, number);
  }
  return wrong;
}

/** Heights at which the chains differ; they need not begin at the same height. */
export function differences(chains: readonly ReadChain[]): number[] {
  const from = Math.max(...chains.map((chain) => chain.from));
  const tails = chains.map((chain) => chain.digests.slice(from - chain.from));
  const length = Math.max(...tails.map((tail) => tail.length));
  return Array.from({ length }, (_, at) => at)
    .filter((at) => new Set(tails.map((tail) => tail[at])).size !== 1)
    .map((at) => from + at);
}

/** Verifies receipt files with the genesis alone. Returns the transactions whose receipts fail. */
export function unproven({ genesis }: Network, submitters: readonly Submitter[]): string[] {
  return submitters.flatMap(({ receipts }) =>
    receipts.flatMap((receipt) => {
      const file = JSON.stringify(receipt);
      const proven = verifyReceiptFile(file, { genesis, crypto: native });
      const text = textOf(receipt.transaction);
      if ('refused' in proven) return [`${text}: ${proven.refused}`];
      const isSame = Buffer.compare(proven.transaction, receipt.transaction) === 0;
      return isSame && proven.height === receipt.height ? [] : [`${text}: proves something else`];
    }),
  );
}
