// [LOG-18] Fills the gaps of a node's log in the background.
//
// A node that is far behind takes a checkpoint and goes on from there (state transfer). It can vote again at once, but
// its log lacks the blocks that it has skipped. Followers and receipts need those blocks, so this file fetches them
// afterwards.
//
// The nodes take turns (remote/transfer.ts), and the log keeps each piece.
//
// Invariants:
//   - No node is trusted. Like a follower with the client SDK, this file verifies every block against
//     the members of its epoch. The log also checks that the blocks link to its own, and that it can prove them.
//   - No vote waits for this file. After each write it rests three times as long as those blocks took, up to a second.
//   - Nothing is fetched while disk space is short, or after the retention has passed the gap.
//
// Users are told to retry while a gap may still be filled (gateway/finality.ts). A gap counts as *unavailable* if all
// nodes say that they have pruned it. A node may be gone for ever, so several futile rounds count too, if f+1 members
// or one source have said in each round that they lack the blocks. The search goes on all the same.
//
// Example: the log lacks blocks 100 to 900. The first node has pruned everything below 500, and serves 500 to 900. The
// gap is now 100 to 499, and the next node is asked for that.
//
// The daemon fetches as a client, because the SDK's stream already verifies blocks across epochs, proves a key to
// closed nodes, and is charged to a budget. So members and observers share one method, and the core knows nothing of
// it. The price: the simulator keeps gaps and never fills them. After the end of its epoch, a block below a gap may
// lack its inclusion proof until the gap is filled.

import { setTimeout as pause } from 'node:timers/promises';
import { ClientError } from '../../client/errors.ts';
import type { FollowedBlock } from '../../client/follow/stream-verifier.ts';
import { StreamVerifier } from '../../client/follow/stream-verifier.ts';
import { native } from '../../crypto/native.ts';
import { isAuxiliaryIn, mainMembers, quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import { type Gap, gapAt } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCertificate, reuseOrEncodeBody } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { FilledBlock } from '../../storage/port.ts';
import type { UnavailableBlocks } from '../gateway/finality.ts';
import type { Logger } from '../ports.ts';
import type { KnownNode } from '../remote/node-connection.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';
import { SourceFault, type SourceTurn, type Transfer } from '../remote/transfer.ts';
import type { DamageRecord } from '../shared/damage-record.ts';

/** The interval between two looks at the gaps, and the longest rest. */
const POLL_MS = 1_000;
/** A write holds this much, and the blocks up to the next certificate. */
const WRITE_BYTES = 1 << 20;
const WRITE_BLOCKS = 128;
/** The pause after a write, as a multiple of the time that its blocks took. */
const REST_FACTOR = 3;
/** With this many gaps none is split any more, so a node cannot break the log into pieces. */
const SPLIT_GAPS_MAX = 64;
/** These rounds take over half a minute with their pauses, so a node that only restarts is asked again. */
const DENIED_ROUNDS_MIN = 6;

/** A node's claim about the blocks that it has not sent. With `not-now`, the node may get some of them later. */
type Denial = 'pruned' | 'not-now';

export interface BackfillParts {
  readonly unavailableBlocks?: UnavailableBlocks;
  readonly log: Pick<LogStore, 'gaps' | 'fill'>;
  readonly genesis: Genesis;
  readonly nodes: RemoteNodes;
  readonly disk: { readonly isShort: boolean };
  readonly damage?: Pick<DamageRecord, 'recordDamage'>;
  readonly logger: Pick<Logger, 'info' | 'warn' | 'debug'>;
}

export interface GapOwner {
  readonly config: { readonly member: string };
  readonly epochs: Pick<EpochChain, 'last'>;
  readonly log: Pick<LogStore, 'gaps' | 'damaged' | 'head'>;
  readonly damage: Pick<DamageRecord, 'has'>;
}

/** [CHP-10] Returns the gaps that this node fills. An auxiliary only repairs the blocks that it has kept. */
export function gapsToFill({ config, epochs, log, damage }: GapOwner): readonly Gap[] {
  if (!isAuxiliaryIn(epochs.last, config.member)) return log.gaps;
  if (!damage.has('log')) return [];
  return log.damaged.length > 0 ? log.damaged : log.gaps.filter(({ to }) => to < log.head);
}

export class Backfill {
  readonly #parts: BackfillParts;
  readonly #closing = new AbortController();
  readonly #ended: Promise<void>;
  /** The number of rounds in a row that have brought credible denials, and no block. */
  #deniedRounds = 0;

  constructor(parts: BackfillParts) {
    this.#parts = parts;
    this.#ended = this.#fillGapsUntilClosed();
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#ended;
  }

  get #shouldFetch(): boolean {
    const { log, disk } = this.#parts;
    return log.gaps.length > 0 && !disk.isShort && !this.#closing.signal.aborted;
  }

  async #fillGapsUntilClosed(): Promise<void> {
    const { log, nodes, genesis, logger } = this.#parts;
    const { signal } = this.#closing;
    let transfer: Transfer | undefined;
    while (await pause(POLL_MS + (transfer?.pauseMs ?? 0), true, { signal, ref: false }).catch(() => false)) {
      if (this.#shouldFetch) {
        if (transfer === undefined) logger.warn({ gaps: log.gaps }, 'the log lacks blocks: asking other nodes');
        transfer ??= nodes.createTransfer({ what: 'old blocks', progress: () => ({ gaps: log.gaps }), logger, signal });

        // A stream adds the epochs that it proves. The node must not learn them from one source (EPO-30).
        const epochs = new EpochChain({ genesis, crypto: native });
        for (const proof of nodes.epochs.proofs) epochs.add(proof);
        await this.#runFetchRound(transfer, epochs);
      }

      if (transfer === undefined || log.gaps.length > 0) continue;
      transfer = undefined;
      this.#deniedRounds = 0;
      logger.info({}, 'the log has no gap any more');
    }
  }

  /** [FINAL-1] Asks each node once, and notes whether the remaining gaps are unavailable. */
  async #runFetchRound(transfer: Transfer, epochs: EpochChain): Promise<void> {
    const { log, nodes, unavailableBlocks } = this.#parts;
    const { gaps } = log;
    const denials = new Map<KnownNode, Denial>();
    await transfer.tryEachSource(async (turn) => {
      const denial = await this.#fetchGapsFrom(turn, epochs);
      if (denial !== null) denials.set(turn.node, denial);
      return !this.#shouldFetch;
    });

    const isDenied = transfer.futileRounds > 0 && this.#areDenialsCredible([...denials.keys()]);
    this.#deniedRounds = isDenied ? this.#deniedRounds + 1 : 0;
    const pruned = [...denials.values()].filter((denial) => denial === 'pruned');
    const haveAllPruned = isDenied && pruned.length >= nodes.all.length;
    const isUnavailable = haveAllPruned || this.#deniedRounds >= DENIED_ROUNDS_MIN;
    if (unavailableBlocks) unavailableBlocks.gaps = isUnavailable ? gaps : [];
  }

  /** True for f+1 members, one source, or all nodes. An auxiliary or a former member is neither (CHP-11). */
  #areDenialsCredible(deniers: readonly KnownNode[]): boolean {
    const { epochs, all } = this.#parts.nodes;
    const names = new Set(deniers.map(({ name }) => name));
    const wasMember = (name: string) =>
      epochs.documents.some(({ members }) => members.some((each) => each.name === name));

    const members = mainMembers(epochs.last).filter(({ name }) => names.has(name));
    const includesSource = ![...names].every(wasMember);
    const includesAll = deniers.length >= Math.max(1, all.length);
    return members.length >= quorumsOf(epochs.last).oneHonest || includesSource || includesAll;
  }

  /** Takes the missing blocks that this node has. Returns null if the turn ends early. Rejects if the node fails. */
  async #fetchGapsFrom(turn: SourceTurn, epochs: EpochChain): Promise<Denial | null> {
    const { log } = this.#parts;
    let denial: Denial = 'pruned';
    for (let from = 1, isChasing = false; this.#shouldFetch && !turn.isTurnOver();) {
      const gap = log.gaps.find(({ from: first, to }) => (log.gaps.length < SPLIT_GAPS_MAX ? to : first) >= from);
      if (gap === undefined) return denial;
      from = Math.max(from, gap.from);

      try {
        if ((await this.#storeStream(turn, streamCertifiedRuns(turn, epochs, from, gap.to))) < gap.to) return null;
        [from, isChasing] = [gap.to + 1, false];
      } catch (error) {
        if (!(error instanceof ClientError) || error.code !== 'pruned') throw error;
        if (error.details.end !== 'pruned') denial = 'not-now';

        const lowest = Math.max(from + 1, Number(error.details.lowest));
        // If the node prunes while a request travels, its lowest block is always gone on arrival. So aim ahead of it.
        from = isChasing ? lowest + 2 * (lowest - from) : lowest;
        isChasing = true;
      }
    }
    return null;
  }

  /** Stores the stream's blocks while they are wanted. Returns the last height. */
  async #storeStream(turn: SourceTurn, stream: AsyncIterable<FollowedBlock>): Promise<number> {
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
        if (!this.#shouldFetch || gapAt(this.#parts.log.gaps, last + 1) === undefined) break;
        if (bytes < WRITE_BYTES && unwritten.length < WRITE_BLOCKS) continue;

        await this.#storeBlocks(turn, unwritten.splice(0));
        const restMs = Math.min(REST_FACTOR * (performance.now() - began), POLL_MS);
        await pause(restMs, null, { signal: this.#closing.signal });
        [bytes, began] = [0, performance.now()];
      }
      return last;
    } finally {
      await this.#storeBlocks(turn, unwritten);
    }
  }

  async #storeBlocks(turn: SourceTurn, blocks: readonly FollowedBlock[]): Promise<void> {
    const { log, logger, unavailableBlocks } = this.#parts;
    if (blocks.length === 0) return;

    const { gaps } = log;
    const result = await log.fill(blocks.map(toFilledBlock));
    if (result === 'unlinked') {
      logger.warn(
        { code: 'history-fork', height: blocks[0]?.header.height },
        'certified blocks do not link to this log',
      );
      await this.#parts.damage?.recordDamage(
        'fork',
        `a fork: the certified block ${blocks[0]?.header.height} does not fit`,
      );
      throw new SourceFault('history-fork');
    }

    const isNew = ({ height }: BlockHeader) => gapAt(gaps, height) && !gapAt(log.gaps, height);
    const filled = blocks.map(({ header }) => header).filter(isNew);
    turn.recordProgress(filled.length);
    if (filled.length > 0 && unavailableBlocks) unavailableBlocks.gaps = [];
    if (result === 'unprovable') throw new SourceFault(result);
  }
}

/** [LOG-22] Yields the verified blocks from `from` to `to`, and those above up to the certificate that proves them. */
async function* streamCertifiedRuns(
  turn: SourceTurn,
  epochs: EpochChain,
  from: number,
  to: number,
): AsyncGenerator<FollowedBlock> {
  const certified = yield* streamVerifiedBlocks(turn, epochs, asHeight(from), asHeight(to));
  if (certified > to) yield* streamVerifiedBlocks(turn, epochs, asHeight(to + 1), asHeight(certified));
}

/**
 * Yields verified blocks while the turn lasts, and returns the height of the last certificate.
 * Throws `pruned`, or the node's fault.
 */
async function* streamVerifiedBlocks(
  { connection, isTurnOver }: SourceTurn,
  epochs: EpochChain,
  from: Height,
  to: Height,
) {
  const chain = new StreamVerifier({ epochs, from, to, headersOnly: false });
  for await (const message of connection.followBlocks(from, to)) {
    if (message.kind === 'follow-end') {
      const { code, lowest } = message;
      const lacksBlock = code === 'pruned' || (code === 'draining' && lowest > chain.nextHeight);
      if (lacksBlock) throw new ClientError('pruned', { height: chain.nextHeight, lowest, end: code });
      // Before the first block, this is the end of the previous stream.
      if (message.code === 'reached' && chain.nextHeight + chain.unprovedCount === from) continue;
      throw new SourceFault(message.code);
    }
    const firstUnproved = chain.nextHeight;
    for (const block of message.blocks) {
      const proved = chain.verifyBlock(block);
      if ('refused' in proved) throw new SourceFault(proved.refused);
      yield* proved;
      if (chain.nextHeight > to) return chain.nextHeight - 1;
    }

    // A turn ends only after a whole frame with a certificate: on a thin link, that frame may be all of the turn.
    // The frames that came before the end of a connection still count.
    const hasProved = chain.nextHeight > firstUnproved;
    if (hasProved && connection.isOpen && isTurnOver()) return chain.nextHeight - 1;
  }
  throw new SourceFault(connection.code);
}

function toFilledBlock({ header, headerBytes, hash, bundles, certificate }: FollowedBlock): FilledBlock {
  if (bundles === null) throw new Error('a stream of whole blocks has bodies');
  return {
    height: header.height,
    hash,
    bytes: { header: headerBytes, body: reuseOrEncodeBody(bundles) },
    certificate: certificate === null ? null : encodeCertificate(certificate),
    bundles: bundles.map(({ digest }) => digest),
  };
}
