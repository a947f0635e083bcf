// [LOG-18] Fills the gaps of a node's log in the background.
//
// A node that is far behind takes a checkpoint and goes on from there (state transfer). It can vote again at once, but
// its log lacks the blocks that it has skipped. Followers and receipts need those blocks, so this file fetches them
// afterwards.
//
// The work goes in rounds. A round asks every known node once, in a random order, for at most ten seconds each. The
// pause between rounds doubles while no node has a missing block.
//
// Invariants:
//   - No node is trusted. This file follows one node at a time with the client SDK, so every block is verified against
//     the members of its epoch. The log also checks that the blocks link to its own, and that it can prove them.
//   - No vote waits for this file. After each write it rests three times as long as those blocks took, up to a second.
//   - Nothing is fetched while disk space is short, or after the retention has passed the gap.
//
// Example: the log lacks blocks 100 to 900. The first node has pruned everything below 500, and serves 500 to 900. The
// gap is now 100 to 499, and the next node is asked for that.

import { randomInt } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import type { SourceAddress } from '../../client/connect.ts';
import { type Client, ClientError, connect, type FollowedBlock } from '../../client/index.ts';
import { native } from '../../crypto/native.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import { gapAt } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { SEGMENT_MAX } from '../../protocol/chain/provable.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { bodyOf, encodeCertificate } from '../../protocol/wire/codec.ts';
import { reasonOf } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { FilledBlock } from '../../storage/port.ts';
import type { DamageRecord } from '../damage.ts';
import type { Logger } from '../ports.ts';

/** The pause between two rounds over all nodes. It doubles while no node has a missing block. */
const ROUND_MS = { min: 1_000, max: 30_000 };
const CONNECT_MS_MAX = 3_000;
/** The time that one node gets in a round, so that a slow one cannot keep the others from serving. */
const NODE_MS_MAX = 10_000;
/** A write holds this much, and the blocks up to the next certificate. */
const WRITE_BYTES = 1 << 20;
const WRITE_BLOCKS = 128;
/** The pause after a write, as a multiple of the time that its blocks took. */
const REST_FACTOR = 3;
/** With this many gaps none is split any more, so a node cannot break the log into pieces. */
const SPLIT_GAPS_MAX = 64;

export interface BackfillParts {
  readonly log: Pick<LogStore, 'gaps' | 'fill'>;
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  readonly nodes: () => readonly SourceAddress[];
  readonly key: () => SecretKey;
  readonly disk: { readonly isShort: boolean; filled(headers: readonly BlockHeader[]): void };
  readonly damage?: Pick<DamageRecord, 'found'>;
  readonly logger: Pick<Logger, 'info' | 'warn' | 'debug'>;
}

export class Backfill {
  readonly #parts: BackfillParts;
  readonly #closing = new AbortController();
  readonly #ended: Promise<void>;
  #roundMs = ROUND_MS.min;

  constructor(parts: BackfillParts) {
    this.#parts = parts;
    this.#ended = this.#run();
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#ended;
  }

  get #isWanted(): boolean {
    const { log, disk } = this.#parts;
    return log.gaps.length > 0 && !disk.isShort && !this.#closing.signal.aborted;
  }

  async #run(): Promise<void> {
    const { log, logger } = this.#parts;
    const { signal } = this.#closing;
    while (await pause(this.#roundMs, true, { signal, ref: false }).catch(() => false)) {
      if (!this.#isWanted) continue;
      if (this.#roundMs === ROUND_MS.min) logger.warn({ gaps: log.gaps }, 'the log lacks blocks: asking other nodes');
      this.#roundMs = Math.min(2 * this.#roundMs, ROUND_MS.max);
      await this.#round().catch((error: unknown) => logger.debug({ error: reasonOf(error) }, 'no node can be reached'));
      if (log.gaps.length > 0) continue;
      this.#roundMs = ROUND_MS.min;
      logger.info({}, 'the log has no gap any more');
    }
  }

  /** Asks every node once, in a random order. */
  async #round(): Promise<void> {
    const { genesis, nodes, key, logger } = this.#parts;
    // A client adds the epochs that it hears of. The node must not learn them from one source (EPO-30).
    const epochs = new EpochChain({ genesis, crypto: native });
    for (const proof of this.#parts.epochs.proofs) epochs.add(proof);
    const sources = nodes();
    const options = { connectTimeoutMs: CONNECT_MS_MAX };
    const client = await connect({ genesis, epochs, replicas: [], sources, key: key(), options });
    try {
      for (const left = [...sources]; left.length > 0 && this.#isWanted; ) {
        const { name } = left.splice(randomInt(left.length), 1)[0]!; // not empty
        if (client.status().findLast((node) => node.name === name)?.state === 'waiting') continue;
        await this.#ask(client, name).catch((error: unknown) =>
          logger.debug({ name, error: reasonOf(error) }, 'no further missing block from this node'),
        );
      }
    } finally {
      await client.close();
    }
  }

  /** Takes the missing blocks that this node has. Rejects if the node fails, or if its time is up. */
  async #ask(client: Client, source: string): Promise<void> {
    const { log } = this.#parts;
    const { signal } = this.#closing;
    const endsAt = performance.now() + NODE_MS_MAX;
    for (let from = 1, isChasing = false; this.#isWanted && performance.now() < endsAt; ) {
      const gap = log.gaps.find(({ from: first, to }) => (log.gaps.length < SPLIT_GAPS_MAX ? to : first) >= from);
      if (gap === undefined) return;
      from = Math.max(from, gap.from);
      // [LOG-22] The certificate that proves the gap's last blocks may lie above the gap.
      const stream = client.follow({ from, to: gap.to + SEGMENT_MAX, source });
      const end = () => stream.fail(new ClientError('closed'));
      const timer = setTimeout(end, endsAt - performance.now());
      signal.addEventListener('abort', end);
      try {
        from = (await this.#take(stream)) + 1;
        isChasing = false;
      } catch (error) {
        if (!(error instanceof ClientError) || error.code !== 'pruned') throw error;
        const lowest = Math.max(from + 1, Number(error.details.lowest));
        // If the node prunes while a request travels, its lowest block is always gone on arrival. So aim ahead of it.
        from = isChasing ? lowest + 2 * (lowest - from) : lowest;
        isChasing = true;
      } finally {
        clearTimeout(timer);
        signal.removeEventListener('abort', end);
      }
    }
  }

  /** Stores the stream's blocks while they are wanted. Returns the last height. */
  async #take(stream: AsyncIterable<FollowedBlock>): Promise<number> {
    const unwritten: FollowedBlock[] = [];
    let last = 0;
    let bytes = 0;
    let began = performance.now();
    try {
      for await (const block of stream) {
        unwritten.push(block);
        last = block.header.height;
        bytes += block.header.payloadBytes;
        if (block.certificate === null) continue;
        // The gap ends here, or retention has passed this height meanwhile.
        if (!this.#isWanted || gapAt(this.#parts.log.gaps, last + 1) === undefined) break;
        if (bytes < WRITE_BYTES && unwritten.length < WRITE_BLOCKS) continue;
        await this.#store(unwritten.splice(0));
        const restMs = Math.min(REST_FACTOR * (performance.now() - began), ROUND_MS.min);
        await pause(restMs, null, { signal: this.#closing.signal });
        [bytes, began] = [0, performance.now()];
      }
      return last;
    } finally {
      await this.#store(unwritten);
    }
  }

  async #store(blocks: readonly FollowedBlock[]): Promise<void> {
    const { log, disk, logger } = this.#parts;
    if (blocks.length === 0) return;
    const { gaps } = log;
    const result = await log.fill(blocks.map(filledOf));
    if (result === 'unlinked') {
      logger.warn(
        { code: 'history-fork', height: blocks[0]?.header.height },
        'certified blocks do not link to this log',
      );
      await this.#parts.damage?.found('fork', `a fork: the certified block ${blocks[0]?.header.height} does not fit`);
      throw new ClientError('history-fork');
    }
    const isNew = ({ height }: BlockHeader) => gapAt(gaps, height) && !gapAt(log.gaps, height);
    disk.filled(blocks.map(({ header }) => header).filter(isNew));
    if (result === 'unprovable') throw new Error('the log cannot prove the last blocks from this node');
    this.#roundMs = ROUND_MS.min;
  }
}

function filledOf({ header, headerBytes, hash, bundles, certificate }: FollowedBlock): FilledBlock {
  if (bundles === null) throw new Error('a stream of whole blocks has bodies');
  return {
    height: header.height,
    hash,
    bytes: { header: headerBytes, body: bodyOf(bundles) },
    certificate: certificate === null ? null : encodeCertificate(certificate),
    bundles: bundles.map(({ digest }) => digest),
  };
}
