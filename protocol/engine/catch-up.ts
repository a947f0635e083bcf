// Catch-up (block sync and state sync): a lagging replica fetches decided blocks, or the state of a checkpoint. All
// protocols share this code, and daemon/loop/fetch-server.ts answers its requests. See Castro and Liskov, OSDI 1999,
// sections 4.4 and 6.2 (state transfer).
//
// This file verifies the answers, and decides their blocks. fetch-scheduler.ts chooses the peers and the deadlines.
//
// The core calls `tick` in every step, which compares this replica's height with the statuses of its peers:
//
//   level ──a peer is ahead──▶ behind ──▶ fetching ranges of blocks ──▶ level
//                                            │              ▲
//                    the next block is gone  ▼              │  installed
//                            fetching a checkpoint ──▶ fetching its 257 chunks
//
// Apart from all this, the protocol can request one block by its hash, such as the base of a new view.
//
// Invariants:
//   - A peer's claim can cause a request, but never a decision. A fetched block needs a certificate that covers it, and
//     must extend the head. A chunk needs a Merkle proof against the digest in the checkpoint's certificate.
//   - Blocks are decided in whole certified runs (chain/provable.ts). If an answer ends below its certificate, its last
//     blocks wait here with that certificate, because the next peer may have its certificates at other heights.
//
// Example: a replica returns at height 100. Its peers are at 5,000, and have pruned all blocks below 3,000. The replica
// fetches the certificate of the checkpoint at 4,992, and then the chunks from all peers in parallel. It installs that
// state, and fetches the blocks from 4,993 on.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { asHeight, type Hash, type Height, type Hex, type ReplicaId } from '../base/types.ts';
import { type Block, type BlockHeader, blockHash, decodeHeader } from '../chain/block.ts';
import type { LogRecord } from '../chain/log-records.ts';
import { unprovableBlocksIn } from '../chain/provable.ts';
import type { CoreEvent } from '../core.ts';
import type { CatchUpView } from '../explanation.ts';
import type {
  BlockData,
  Blocks,
  CheckpointCertificate,
  CheckpointProof,
  ReplicaMessage,
  StateChunk,
  Verified,
} from '../wire/replica-messages.ts';
import { type ChainState, STATE_CHUNKS } from './chain-state.ts';
import type { Checkpoints } from './checkpoints.ts';
import {
  FetchScheduler,
  type RequestHost,
  type SchedulerHost,
  type TransferProgress,
  type WantedBlock,
} from './fetch-scheduler.ts';

/** The part of a core that catch-up uses. */
export interface CatchUpHost extends SchedulerHost {
  readonly sha256: Sha256;
  readonly chainState: ChainState;
  readonly checkpoints: Checkpoints;
  readonly known: Map<Hex, { readonly block: Block; stored: boolean }>;
  readonly out: RequestHost['out'] & {
    readonly records: LogRecord[];
    readonly events: CoreEvent[];
    refuse(from: ReplicaId, kind: string, code: string): void;
  };
}

export interface CatchUpActions {
  /** Reports a verified commit certificate. Its block may be missing. */
  onCertificate(certificate: Certificate): void;
  /** The block follows the head and a commit certificate covers it. */
  decideFetched(block: Block, certificate: Certificate | null): void;
  /** Installs the state of a stable checkpoint above the head. Every chunk has been verified. */
  installState(state: {
    certificate: CheckpointCertificate;
    header: BlockHeader;
    headerBytes: Bytes;
    chunks: ReadonlyMap<number, Bytes>;
  }): void;
}

interface Transfer extends TransferProgress {
  readonly certificate: CheckpointCertificate;
  readonly header: BlockHeader;
  readonly headerBytes: Bytes;
  readonly chunks: Map<number, Bytes>;
}

interface RangeAnswer extends Pick<Blocks, 'blocks'> {
  readonly peer: ReplicaId;
  /** The certificate of the answer's tail, if it has one. */
  readonly tailCertificate: Certificate | null;
}

export class CatchUp {
  readonly #actions: CatchUpActions;
  readonly #scheduler = new FetchScheduler<RangeAnswer>((host) => this.#nextHeightToFetch(host));
  /** [LOG-22] The fetched blocks right above the head that wait for the end of their certified run. At most 64. */
  #certifiedRun: (Pick<RangeAnswer, 'tailCertificate'> & { readonly block: Block })[] = [];
  #transfer: Transfer | null = null;

  constructor(actions: CatchUpActions) {
    this.#actions = actions;
  }

  /** True during a long catch-up or a state transfer. A brief lag does not count. */
  get active(): boolean {
    return this.#scheduler.isAnnounced || this.#transfer !== null;
  }

  /** [PBFT-NV-4] Requests a block by its hash. `holders` are the replicas that voted for it. */
  requestBlockByHash(
    host: RequestHost,
    height: Height,
    hash: Hash,
    holders: readonly ReplicaId[],
    inTransit = false,
  ): void {
    this.#scheduler.requestBlockByHash(host, height, hash, holders, inTransit);
  }

  /** True if this answer was requested from this peer. */
  awaitsAnswer(kind: 'blocks' | 'checkpoint-proof', sender: ReplicaId): boolean {
    return this.#scheduler.awaitsAnswer(kind, sender);
  }

  awaitsChunk(chunk: number, sender: ReplicaId): boolean {
    return this.#transfer !== null && this.#scheduler.awaitsChunk(chunk, sender);
  }

  awaitsBlock(hash: Hash): boolean {
    return this.#scheduler.awaitsBlock(hash);
  }

  /** [SHARE-1] True if the message ends an open request, and has blocks or state that this replica lacks. */
  isMissingAnswer({ chainState }: CatchUpHost, message: ReplicaMessage, sender: ReplicaId): boolean {
    switch (message.kind) {
      case 'block-data':
        return this.awaitsBlock(message.block.hash);
      case 'state-chunk':
        return message.height === this.#transfer?.certificate.height && this.awaitsChunk(message.chunk, sender);
      case 'blocks': {
        // A liar can claim to be ahead, and then answer with blocks that this replica has decided meanwhile.
        const from = message.blocks[0]?.block.header.height ?? 0;
        return from > chainState.height && this.#scheduler.awaitsRange(from, sender);
      }
      default:
        return false;
    }
  }

  onBlockData(host: CatchUpHost, signed: Verified<BlockData>): void {
    const { block } = signed.message;
    const key = toHex(block.hash) as Hex; // toHex of 32 bytes is what Hex means
    if (!this.#scheduler.tryEndWant(key, signed.sender)) return;

    if (block.header.height > host.chainState.height) host.known.set(key, { block, stored: false });
  }

  /**
   * [PBFT-CU-1] Compares heads and asks for what is missing. Called at every step.
   * @param awaitsBodies true if the next block lacks only batches
   */
  tick(host: CatchUpHost, awaitsBodies = false): void {
    this.#scheduler.enforceDeadlines(host);
    if (this.#scheduler.hasRanges || this.#certifiedRun.length > 0) this.#decideRanges(host);

    if (host.chainState.ended !== null) return;
    if (this.#transfer !== null) return this.#requestChunks(host, this.#transfer);

    this.#scheduler.requestMissing(host, awaitsBodies);
  }

  /** Returns the highest height that a certificate proves, or that at least one honest peer claims. */
  trustedHeight(host: RequestHost): Height {
    return this.#scheduler.trustedHeight(host);
  }

  /** Returns the lowest height whose block is still to be fetched. */
  #nextHeightToFetch(host: RequestHost): Height {
    return asHeight(Math.max(host.chainState.height, this.#certifiedRun.at(-1)?.block.header.height ?? 0) + 1);
  }

  /**
   * [PBFT-CU-2] Takes an answer with consecutive blocks, and decides those that follow the head. The caller has checked
   * their hash links and certificates (verify/verify.ts).
   */
  onBlocks(host: CatchUpHost, { sender: peer, message, payload }: Verified<Blocks>): void {
    const { blocks, tail } = message;
    const first = blocks[0]?.block.header.height;
    if (!this.#scheduler.tryEndRangeRequest(host, peer, first, payload.length)) return;

    if (tail !== null) this.#actions.onCertificate(tail.certificate);

    // Only the blocks below the first unproved one are of use.
    const from = first ?? asHeight(0);
    const firstUnproved = unprovableBlocksIn(message)[0]?.block.header.height ?? from + blocks.length;
    const count = firstUnproved - from;
    if (count === 0) {
      this.#scheduler.skipPeer(host, peer);
    } else {
      const meanBytes = Math.ceil(payload.length / blocks.length);
      const largestBytes = Math.max(...blocks.map(({ block }) => block.header.payloadBytes));
      const answer = { peer, blocks: blocks.slice(0, count), tailCertificate: tail?.certificate ?? null };
      this.#scheduler.bufferAnswer(host, { from, count, meanBytes, largestBytes }, answer);
    }

    this.#decideRanges(host);
  }

  /** Decides the answers that follow the head. */
  #decideRanges(host: CatchUpHost): void {
    this.#certifiedRun = this.#certifiedRun.filter(({ block }) => block.header.height > host.chainState.height);
    this.#scheduler.drainDueAnswers(host, (answer) => this.#decideFetchedBlocks(host, answer));
  }

  /** Appends the answer's blocks to the certified run, and decides the run whenever a certificate completes it. */
  #decideFetchedBlocks(host: CatchUpHost, { peer, blocks, tailCertificate }: RangeAnswer): void {
    for (const { block, certificate } of blocks) {
      const { height, parent } = block.header;
      if (height < this.#nextHeightToFetch(host)) continue;

      const previous = this.#certifiedRun.at(-1)?.block ?? host.chainState.head;
      if (!equalBytes(parent, previous.hash)) {
        host.out.refuse(peer, 'blocks', 'blocks-not-linked');
        return this.#scheduler.skipPeer(host, peer);
      }

      this.#scheduler.recordFetchedBlock(host, { block, certificate });
      this.#certifiedRun.push({ block, tailCertificate });

      // The block's certificate may have come as the tail of an earlier answer.
      const proof =
        certificate ??
        this.#certifiedRun.find((each) => each.tailCertificate && equalBytes(each.tailCertificate.hash, block.hash))
          ?.tailCertificate;
      if (!proof) continue;

      for (const each of this.#certifiedRun.splice(0))
        this.#actions.decideFetched(each.block, each.block === block ? proof : null);
    }
  }

  /**
   * Takes a peer's stable checkpoint. If it is above the head and this replica may skip to it, begins to fetch its
   * state.
   */
  onCheckpointProof(host: CatchUpHost, signed: Verified<CheckpointProof>): void {
    if (!this.#scheduler.tryEndCheckpointRequest(signed.sender)) return;

    const { checkpoint, headerBytes } = signed.message;
    const header = decodeHeader(headerBytes);
    const isHeaderValid =
      header !== undefined &&
      equalBytes(blockHash(host.sha256, headerBytes), checkpoint.hash) &&
      header.height === checkpoint.height;
    if (!isHeaderValid) {
      host.out.refuse(signed.sender, 'checkpoint-proof', 'checkpoint-header-mismatch');
      return this.#scheduler.skipPeer(host, signed.sender);
    }

    // A checkpoint at or below the head may become stable here, but does not help a replica that is behind.
    if (checkpoint.height <= host.chainState.height) {
      host.checkpoints.learnStable(host, checkpoint);
      return this.#scheduler.skipPeerIfBehind(host, signed.sender);
    }

    if (!this.#scheduler.tryBeginTransfer(host, signed.sender, checkpoint.height)) return;

    this.#transfer = {
      certificate: checkpoint,
      header,
      headerBytes: Uint8Array.from(headerBytes),
      chunks: new Map(),
      chunkBytes: null,
      silentPeers: new Set(),
    };
    this.#requestChunks(host, this.#transfer);
  }

  #requestChunks(host: CatchUpHost, transfer: Transfer): void {
    if (this.#scheduler.requestChunks(host, transfer) === 'dropped') this.#transfer = null;
  }

  /** Verifies a chunk against the checkpoint's digest, and installs the state when all chunks are here. */
  onStateChunk(host: CatchUpHost, signed: Verified<StateChunk>): void {
    const transfer = this.#transfer;
    const { height, chunk, bytes, proof } = signed.message;
    if (transfer === null || height !== transfer.certificate.height) return;
    if (!this.awaitsChunk(chunk, signed.sender)) return;

    this.#scheduler.endChunkRequest(host, signed.sender, chunk, bytes.length);
    const leaf = leafHash(host.sha256, bytes);
    const root = transfer.certificate.stateDigest;
    const isProved = verifyInclusion({ sha256: host.sha256, leaf, index: chunk, size: STATE_CHUNKS, proof, root });

    if (!isProved) {
      host.out.refuse(signed.sender, 'state-chunk', 'state-chunk-proof');
      this.#scheduler.recordFalseChunk(host, transfer, signed.sender);
    } else {
      transfer.chunks.set(chunk, Uint8Array.from(bytes));
      this.#scheduler.recordTrueChunk(host, transfer, signed.sender, bytes.length);
    }

    if (transfer.chunks.size < STATE_CHUNKS) return this.#requestChunks(host, transfer);
    this.#finishTransfer(host, transfer);
  }

  /** Installs the complete state, unless blocks that have arrived meanwhile make the checkpoint unnecessary. */
  #finishTransfer(host: CatchUpHost, transfer: Transfer): void {
    this.#transfer = null;
    this.#scheduler.endTransfer(transfer);
    if (transfer.certificate.height <= host.chainState.height || !this.#scheduler.mayTakeCheckpoint(host)) return;

    this.#actions.installState(transfer);
    this.#scheduler.recordInstalled(host, transfer.certificate.height);
    host.out.events.push({ type: 'checkpoint-installed', height: transfer.certificate.height });
  }

  /** Returns the open requests and the time of the last progress. Null unless this replica is behind. */
  explain(host: RequestHost): CatchUpView | null {
    return this.#scheduler.explain(host, this.#transfer);
  }

  /** Returns the blocks that are requested by hash. */
  wantedBlocks(): readonly Pick<WantedBlock, 'height' | 'hash' | 'holders' | 'since'>[] {
    return this.#scheduler.wantedBlocks();
  }

  dump() {
    return { ...this.#scheduler.dump(), certifiedRun: this.#certifiedRun, transfer: this.#transfer };
  }

  load(fields: ReturnType<CatchUp['dump']>): void {
    this.#scheduler.load(fields);
    this.#certifiedRun = fields.certifiedRun;
    this.#transfer = fields.transfer;
  }
}
