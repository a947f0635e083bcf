// A synthetic chain for the tests of segments, and the check that a log has all of it.

import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { ascii, type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { Frontier, inclusionProof, leafHash } from '../../crypto/merkle.ts';
import { isFrontierKept } from '../../crypto/sparse-tree.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { decodeHeader, logLeafData } from '../../protocol/chain/block.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { KeyValueStore } from '../../storage/kv.ts';
import { addChecksum, keys } from '../../storage/layout.ts';
import { type LogOptions, type LogStore, openLogStore } from '../../storage/log-store.ts';
import type { FilledBlock } from '../../storage/port.ts';
import { MemoryVolume } from './memory-segments.ts';
import {
  accepted,
  chain,
  chainId,
  checkpoint,
  chunk,
  decided,
  digestsOf,
  hardState,
  options,
  sha256,
} from './storage-compliance.ts';

export const HEAD = 200;
export const blocks = chain(HEAD + 1);
const leaves = blocks.map(({ bytes }) => leafHash(sha256, logLeafData(decodeHeader(bytes.header)!)));

/** Only the even blocks have a certificate. */
const certificateAt = (height: number): Bytes | null => (height % 2 === 0 ? ascii(`c${height}`) : null);

/** A segment has about 40 blocks. */
export const openLog = async (kv: KeyValueStore, more: Partial<LogOptions> = {}): Promise<LogStore> =>
  (await openLogStore(kv, options({ segmentBytes: 20_000, recentBytesMax: 0, ...more }))).log;

export function frontierRecord(height: number): LogRecord {
  const frontier = Frontier.empty(sha256);
  for (const leaf of leaves.slice(0, height)) frontier.append(leaf);
  return { type: 'log-tree', height: asHeight(height), hashes: frontier.state().hashes.map(asHash) };
}

/** Writes the chain up to an even height, with a checkpoint every ten blocks, and a promise for the next block. */
export async function writeChain(log: LogStore, to = HEAD, areStable = true): Promise<void> {
  const records: LogRecord[] = [];
  for (const block of blocks.slice(log.head, to)) {
    const { height } = block;
    records.push(block, decided(block, certificateAt(height)));
    if (isFrontierKept(height)) records.push(frontierRecord(height));
    if (height % 10 === 0) records.push(chunk(height, 0), checkpoint(height, areStable ? undefined : null));
    if (height % 10 === 0) await log.write(records.splice(0));
  }
  await log.write([...records, blocks[to]!, accepted(blocks[to]!), hardState('promised')]);
}

/** Returns a closed log with the whole chain. */
export async function createVolume(more: Partial<LogOptions> = {}): Promise<MemoryVolume> {
  const volume = new MemoryVolume();
  const log = await openLog(volume.open(), more);
  await writeChain(log);
  await log.seal();
  await log.close();
  return volume.afterCrash();
}

/** Returns a closed log as release 0.4 would have written it. */
export async function createOldVolume(): Promise<MemoryVolume> {
  const volume = await createVolume({ keepsSegments: true });
  volume.engine.set(keys.meta, addChecksum(keys.meta, Uint8Array.of(0, 0, 0, 7), chainId).value);
  return volume;
}

/** Returns blocks as a peer would supply them, up to the next certificate. */
export const peerBlocks = (from: number, to: number): FilledBlock[] =>
  blocks
    .slice(from - 1, to + (to % 2))
    .map((block) => ({ ...block, certificate: certificateAt(block.height), bundles: digestsOf(block.height) }));

export async function scrub(log: LogStore): Promise<void> {
  for await (const _ of log.scrub());
}

/**
 * Does what a node does: finds the damage, fills the gaps in pieces, and seals. Returns the number of missing blocks.
 */
export async function heal(log: LogStore): Promise<number> {
  await scrub(log);
  const { gaps } = log;
  for (const { from, to } of gaps)
    for (let next = from; next <= to; next += 16)
      strictEqual(await log.fill(peerBlocks(next, Math.min(to, next + 15))), 'stored');
  await log.seal();
  return gaps.reduce((sum, { from, to }) => sum + to - from + 1, 0);
}

/** Throws unless the log has the promises, and every block from `lowest` on with its bundles and proofs. */
export async function assertWhole(log: LogStore, lowest = 1, { hasLogTree = true } = {}): Promise<void> {
  const query = { from: asHeight(lowest), to: asHeight(HEAD), bytesMax: Infinity, toCertificate: true };
  const stored = (await log.readDecidedRange(query)).blocks;
  strictEqual(stored.length, HEAD - lowest + 1);

  for (const { height, hash, bytes, certificate } of stored) {
    const written = blocks[height - 1]!;
    ok(equalBytes(hash, written.hash) && equalBytes(bytes.body, written.bytes.body), `block ${height}`);
    ok(height % 2 === 1 || equalBytes(certificate!, certificateAt(height)!), `the certificate of ${height}`);
    strictEqual(await log.findBundle(digestsOf(height)[height % 3]!), height);
    if ((height - lowest) % 31 !== 0 || height === HEAD) continue;

    const proof = await log.readInclusionProof(height, asHeight(HEAD));
    if (proof === undefined && !hasLogTree) continue;
    const expected = inclusionProof(sha256, leaves.slice(0, HEAD), height);
    deepStrictEqual(proof?.path.map(toHex), expected.map(toHex), `the inclusion proof of ${height}`);
  }

  const recovered = await log.recover();
  strictEqual(Buffer.from(recovered.hardState!).toString(), 'promised');
  deepStrictEqual(
    recovered.accepted.map(({ height }) => height),
    [HEAD + 1],
  );
  deepStrictEqual(log.gaps, []);
}
