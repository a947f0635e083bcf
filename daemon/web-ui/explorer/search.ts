// Finds what a visitor has typed: the page that a search means, and the place of a hash in the chain.
//
// A node finds any bundle by its digest, but a transaction's hash only in its mempool, its newest blocks and its
// application's index. It finds no block by its hash. So if the node finds nothing, the browser reads the blocks itself,
// from the newest one down. One round of that search is bounded, and its result names the blocks that it has read.
//
// Nothing here is proved. The page verifies the block that a search has found, and marks a miss as the node's claim.
//
// Example: a chain has 3,000 blocks, and the transaction is in block 1,500. The first round reads the blocks 3,000 to
// 1,977. The visitor goes on, and the second round finds the transaction.

import * as z from 'zod';
import { isPosition } from '../../../client/position.ts';
import { fromBase64 } from '../../../crypto/base64.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { followExplanation, type RequestFailure } from '../console/source.ts';
import { explorerAddress, parseHash } from '../format.ts';
import { type ExploredChain, fetchExtent, fetchJson, notFoundError } from './chain.ts';

const ROUND = { blocksMax: 1024, msMax: 15_000, blocksAtOnce: 4 } as const;
const NUMBER = /^(\d{1,15}|0x[0-9a-f]{1,12})$/i;

export const evidenceSchema = z.object({
  evidence: z.array(z.object({ id: z.string(), culprit: z.object({ name: z.string() }) })),
});
const progressSchema = z.object({
  stage: z.string(),
  words: z.string(),
  height: z.int().nullable(),
  location: z.string().optional(),
});
const contentSchema = z.object({
  header: z.object({ hash: z.string() }),
  bundles: z.array(z.object({ digest: z.string(), transactions: z.array(z.base64()) })),
});

export const hashOf = (bytes: Bytes): string => toHex(native.sha256(bytes));

/** Returns the number in a text, which may be hexadecimal after `0x`. Throws a message for the visitor otherwise. */
export function parseNumber(text: string, noun: string): number {
  if (NUMBER.test(text.trim())) return Number(text);
  throw notFoundError(`"${text}" is not ${noun}. Give a whole number, such as 7`);
}

/** Returns a position or an id as synod writes it. */
export const normalizeHex = (text: string): string => text.trim().toLowerCase().replace(/^0x/, '');

/**
 * Returns the address of the page that a search means.
 * A hash may also be a key, so the node's claim decides between those.
 */
export async function resolveSearch(text: string, chain?: ExploredChain): Promise<string> {
  const [, word, name] = /^\s*(block|bundle|transaction|outcome|key|list|epoch|evidence) (.*)$/is.exec(text) ?? [];
  if (word !== undefined) return explorerAddress(word.toLowerCase().replace('bundle', 'transaction'), name!);

  const term = normalizeHex(text);
  if (isPosition(term) || /^\d+\/\d+$/.test(term)) return explorerAddress('transaction', term);
  if (NUMBER.test(text.trim())) return explorerAddress('block', Number(text));

  // If a request fails, the page reports that.
  if (parseHash(text) !== undefined) {
    const progress = await fetchJson(`v1/explain/${term}`, progressSchema).catch(() => null);
    const state = progress?.stage === 'unknown' ? await chain?.ledger.value(text).catch(() => null) : null;
    return state?.value === undefined ? explorerAddress('transaction', term) : explorerAddress('key', text);
  }

  const list = /^[0-9a-f]{32}$/.test(term) ? await fetchJson('v1/evidence', evidenceSchema).catch(() => null) : null;
  return list?.evidence.some(({ id }) => id === term)
    ? explorerAddress('evidence', term)
    : explorerAddress('key', text);
}

export type HashPlace =
  /** The block at this height has the hash, or holds a bundle or transaction with it. */
  | { readonly is: 'decided'; readonly height: number }
  | { readonly is: 'undecided'; readonly words: string; readonly isWaiting: boolean }
  /** The round has covered the heights `from` to `to`, but the node lacks `lacking` of those blocks. */
  | {
      readonly is: 'not-found';
      readonly from: number;
      readonly to: number;
      readonly lacking: number;
      readonly lowest: number;
    };

/** Runs one round of the search, until the visitor leaves the page. A later round begins below the height `below`. */
export async function locateHash(hash: string, below?: number): Promise<HashPlace> {
  const address = location.hash;
  const isWanted = () => location.hash === address;

  if (below === undefined) {
    const fetchProgress = (path: string) => fetchJson(path, progressSchema);
    const { stage, height, words } = await followExplanation(hash, fetchProgress, isWanted);
    if (stage === 'decided') return { is: 'decided', height: height ?? 0 };
    if (stage !== 'unknown') return { is: 'undecided', words, isWaiting: stage !== 'refused' && stage !== 'expired' };
  }

  const { head, lowest } = await fetchExtent();
  const to = Math.min(head, (below ?? Infinity) - 1);
  const floor = Math.max(1, lowest, to - ROUND.blocksMax + 1);
  const deadline = performance.now() + ROUND.msMax;
  let from = to + 1;
  let lacking = 0;
  while (from > floor && performance.now() < deadline && isWanted()) {
    const heights = Array.from({ length: Math.min(ROUND.blocksAtOnce, from - floor) }, (_, i) => from - 1 - i);
    for (const result of await Promise.all(heights.map((height) => searchBlock(hash, height)))) {
      if (typeof result === 'object') return result;
      if (result === 'pruned') lacking += 1;
    }
    from -= heights.length;
  }
  return { is: 'not-found', from, to, lacking, lowest: Math.max(1, lowest) };
}

async function searchBlock(hash: string, height: number): Promise<HashPlace | 'absent' | 'pruned'> {
  const block = await fetchJson(`v1/blocks/${height}?encoding=base64`, contentSchema).catch((error: RequestFailure) =>
    error.code === 'block-pruned' ? null : Promise.reject(error),
  );
  if (block === null) return 'pruned';

  const hashes = block.bundles.flatMap(({ digest, transactions }) => [
    digest,
    ...transactions.map((text) => hashOf(fromBase64(text) ?? new Uint8Array())),
  ]);
  return block.header.hash === hash || hashes.includes(hash) ? { is: 'decided', height } : 'absent';
}
