// Answers catch-up requests from the log: blocks, the stable checkpoint, and the chunks of its state. It serves peers
// (engine/catch-up.ts) and clients. The log may be asynchronous, as in the daemon, or synchronous, as in the simulator
// (read-steps.ts).
//
// The core is not needed, because the receiver can verify every answer:
//   - A range of blocks ends with a certified block. If no such block fits into the frame, the answer has a *tail*: the
//     headers up to the next certified block, and its certificate.
//   - A single block is requested by its hash.
//   - A checkpoint has its certificate, and each chunk has a Merkle proof against the checkpoint's digest.
//
// A request for a checkpoint or a chunk also sets a retention pin, so that the log keeps that state during the
// transfer.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { leafHash } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { MerkleTree } from '../../crypto/tree.ts';
import { asHeight, type Hash, type Height } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { type Extent, isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { BlockBytes, StoredBlock, StoredCheckpoint } from '../../protocol/chain/log-records.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import type { WireContext } from '../../protocol/wire/codec.ts';
import {
  certifiedBlockBytes,
  decodeCertificate,
  decodeCheckpointCertificate,
  decodeCheckpointContent,
  decodeStoredBlock,
  isRefusal,
  LINKS_MAX,
  PAYLOAD_BYTES_MAX,
} from '../../protocol/wire/codec.ts';
import type {
  Blocks,
  CertifiedBlock,
  CheckpointProof,
  FetchBlocks,
  FetchState,
  StateChunk,
} from '../../protocol/wire/replica-messages.ts';
import type { FetchAnswer, FetchRequest } from './kinds.ts';
import { awaitRead, type MaybePromise, type ReadSteps, runReads } from './read-steps.ts';

/** Blocks in one answer; the frame is the tighter bound for all but tiny ones. */
const BLOCKS_PER_ANSWER_MAX = 256;
/** The space reserved for the header of the list of blocks. */
const LIST_HEADER_BYTES = 16;
/** The space reserved for a tail's headers and certificate. */
const TAIL_BYTES_MAX = 32 << 10;

/** State trees kept in memory: more than the transfers that usually run at once. */
const TREES_MAX = 8;

/** The part of a log that the server reads (storage/port.ts). */
export interface ServedLog extends Extent {
  readBlock(height: Height, hash: Hash): MaybePromise<BlockBytes | undefined>;
  readDecidedRange(query: {
    readonly from: Height;
    readonly to: Height;
    readonly bytesMax: number;
    readonly headersOnly?: boolean;
    readonly toCertificate?: boolean;
  }): MaybePromise<{ readonly blocks: readonly StoredBlock[] }>;
  readCheckpoint(height?: Height): MaybePromise<(StoredCheckpoint & { readonly header: Bytes | null }) | undefined>;
  readStateChunk(checkpointHeight: Height, chunk: number): MaybePromise<Bytes | undefined>;
  pin(owner: Requester, height: Height): void;
}

/** A member's number, or the address or key of a client. */
type Requester = number | string;

interface FetchServerParts {
  readonly log: ServedLog;
  readonly sha256: Sha256;
  readonly wire: WireContext;
  /** True if this node counts as an auxiliary for a checkpoint at this height. Default: never. */
  readonly isAuxiliaryAt?: ((height: Height) => boolean) | undefined;
}

export class FetchServer {
  readonly #isAuxiliaryAt: (height: Height) => boolean;
  readonly #log: ServedLog;
  readonly #sha256: Sha256;
  readonly #wire: WireContext;
  /** The state trees of the most recently requested checkpoints. A transfer requests all chunks of one. */
  readonly #trees = new Map<Height, MaybePromise<MerkleTree | null>>();

  constructor({ log, sha256, wire, isAuxiliaryAt = () => false }: FetchServerParts) {
    this.#isAuxiliaryAt = isAuxiliaryAt;
    this.#log = log;
    this.#sha256 = sha256;
    this.#wire = wire;
  }

  /**
   * Returns the answer, or null if this replica lacks the data. Rejects only if the log does. [LOG-20] The log pins a
   * requested checkpoint for `asker`.
   */
  answer(request: FetchRequest, asker?: Requester, bytesMax?: number): MaybePromise<FetchAnswer | null> {
    return runReads(this.answerInSteps(request, asker, bytesMax));
  }

  /**
   * Computes the same answer as `answer`, for a caller that runs the steps itself. `bytesMax` shortens a range of
   * blocks.
   */
  *answerInSteps(
    request: FetchRequest,
    asker?: Requester,
    bytesMax = PAYLOAD_BYTES_MAX,
  ): ReadSteps<FetchAnswer | null> {
    switch (request.kind) {
      case 'fetch-blocks':
        return yield* this.#readBlocks(request, Math.min(bytesMax, PAYLOAD_BYTES_MAX));
      case 'fetch-block': {
        const bytes = yield* awaitRead(this.#log.readBlock(request.height, request.hash));
        return bytes === undefined ? null : { kind: 'block-data', block: this.#decodeBlock(bytes) };
      }
      case 'fetch-checkpoint':
        return yield* this.#readCheckpointProof(asker);
      case 'fetch-state':
        if (this.#withholdsCheckpointAt(request.height)) return null;
        if (asker !== undefined) this.#log.pin(asker, request.height);
        return yield* this.#readProvedChunk(request);
    }
  }

  /**
   * Returns the first blocks of the range that fit into a frame, are of one epoch, and are covered by a certificate.
   */
  *#readBlocks({ from, to }: FetchBlocks, bytesMax: number): ReadSteps<Blocks> {
    const last = asHeight(Math.min(to, from + BLOCKS_PER_ANSWER_MAX - 1));
    const range = yield* awaitRead(this.#log.readDecidedRange({ from, to: last, bytesMax, toCertificate: true }));

    const blocks: CertifiedBlock[] = [];
    let bytes = LIST_HEADER_BYTES;
    for (const stored of range.blocks) {
      const certificate = stored.certificate === null ? null : decodeCertificate(stored.certificate);
      if (certificate !== null && isRefusal(certificate))
        throw new Error(`the log holds a malformed certificate at ${stored.height}`);
      const entry: CertifiedBlock = { block: this.#decodeBlock(stored.bytes), certificate };

      // [EPO-14] An answer is verified against the members of one epoch.
      if (blocks.length > 0 && entry.block.header.epoch !== blocks[0]!.block.header.epoch) break;
      bytes += certifiedBlockBytes(entry);
      if (bytes > PAYLOAD_BYTES_MAX) break;
      blocks.push(entry);
    }

    // The answer ends with its last certified block. If it has none, a tail must prove its blocks.
    const certified = blocks.findLastIndex((entry) => entry.certificate !== null);
    if (certified >= 0 || blocks.length === 0)
      return { kind: 'blocks', blocks: blocks.slice(0, certified + 1), tail: null };
    return yield* this.#withProofTail(blocks);
  }

  /**
   * Used if no block that fits has its own certificate.
   * Adds the headers up to the next certified block, and drops blocks to make room.
   */
  *#withProofTail(blocks: CertifiedBlock[]): ReadSteps<Blocks> {
    let bytes = blocks.reduce((sum, entry) => sum + certifiedBlockBytes(entry), TAIL_BYTES_MAX);
    // The first block always stays, so `pop` returns a block.
    while (blocks.length > 1 && bytes > PAYLOAD_BYTES_MAX) bytes -= certifiedBlockBytes(blocks.pop()!);

    const last = blocks.at(-1)!; // never emptied
    const from = asHeight(last.block.header.height + 1);
    const to = asHeight(last.block.header.height + LINKS_MAX);
    const { blocks: above } = yield* awaitRead(
      this.#log.readDecidedRange({ from, to, bytesMax: PAYLOAD_BYTES_MAX, headersOnly: true }),
    );

    const end = above.findIndex((stored) => stored.certificate !== null);
    const stored = above[end]?.certificate ?? null;
    const certificate = stored === null ? null : decodeCertificate(stored);
    if (certificate === null || isRefusal(certificate)) return { kind: 'blocks', blocks: [], tail: null };

    return {
      kind: 'blocks',
      blocks,
      tail: { links: above.slice(0, end + 1).map((each) => each.bytes.header), certificate },
    };
  }

  /** [CHP-11] True at an auxiliary that lacks the checkpoint's block. The asker would skip blocks that a main has. */
  #withholdsCheckpointAt(height: Height): boolean {
    return this.#isAuxiliaryAt(height) && isBlockMissing(this.#log, height);
  }

  *#readCheckpointProof(asker: Requester | undefined): ReadSteps<CheckpointProof | null> {
    const stored = yield* awaitRead(this.#log.readCheckpoint());
    if (stored === undefined || stored.certificate === null || stored.header === null) return null;
    if (this.#withholdsCheckpointAt(stored.height)) return null;
    if (asker !== undefined) this.#log.pin(asker, stored.height);

    const checkpoint = decodeCheckpointCertificate(stored.certificate);
    if (isRefusal(checkpoint)) throw new Error(`the log holds a malformed checkpoint at ${stored.height}`);
    return { kind: 'checkpoint-proof', checkpoint, headerBytes: stored.header };
  }

  *#readProvedChunk({ height, chunk }: FetchState): ReadSteps<StateChunk | null> {
    if (chunk >= STATE_CHUNKS) return null;
    const checkpoint = yield* awaitRead(this.#log.readCheckpoint(height));
    if (checkpoint?.certificate == null) return null;

    const content = decodeCheckpointContent(checkpoint.content);
    if (isRefusal(content)) throw new Error(`the log holds a malformed checkpoint at ${height}`);

    const tree = yield* awaitRead(this.#stateTreeAt(height, content.stateDigest));
    const bytes = yield* this.#readChunkBytes(height, chunk);

    // The log may have deleted this state during the read, so the bytes are compared with their leaf.
    if (tree === null || !equalBytes(leafHash(this.#sha256, bytes), tree.leaf(chunk))) return null;
    return { kind: 'state-chunk', height, chunk, bytes, proof: tree.inclusionProof(chunk) };
  }

  #stateTreeAt(height: Height, digest: Hash): MaybePromise<MerkleTree | null> {
    const cached = this.#trees.get(height);
    if (cached !== undefined) return cached;

    const tree = runReads(this.#buildStateTree(height, digest));
    this.#trees.set(height, tree);
    // A failed read must not answer the later requests too.
    if (tree instanceof Promise) tree.catch(() => this.#trees.delete(height));

    for (const older of [...this.#trees.keys()].slice(0, -TREES_MAX)) this.#trees.delete(older);
    return tree;
  }

  /** Returns null if the log deleted this state during the read, because a newer checkpoint became stable. */
  *#buildStateTree(height: Height, digest: Hash): ReadSteps<MerkleTree | null> {
    const leaves: Bytes[] = [];
    for (let i = 0; i < STATE_CHUNKS; i++) leaves.push(leafHash(this.#sha256, yield* this.#readChunkBytes(height, i)));
    const tree = new MerkleTree(this.#sha256, leaves);
    return equalBytes(tree.root(), digest) ? tree : null;
  }

  /** A chunk that was never written is empty. */
  *#readChunkBytes(height: Height, chunk: number): ReadSteps<Bytes> {
    return (yield* awaitRead(this.#log.readStateChunk(height, chunk))) ?? new Uint8Array(0);
  }

  #decodeBlock(bytes: BlockBytes): Block {
    const block = decodeStoredBlock(bytes, this.#wire);
    if (isRefusal(block)) throw new Error(`the log holds a malformed block: ${block.refused} ${block.field}`);
    return block;
  }
}
