// An observer (non-voting node) turns certified blocks and checkpoints into log records. Nodes use it to follow a chain
// before they join, or after they have missed the end of an epoch. Offline commands use it to find the head of a log.
//
// The caller fetches the blocks, verifies their certificates, and writes the records. The observer applies the blocks
// to the same chain state as every core, so a member's core can start from an observer's log. A core ends with its
// epoch, but an observer goes on across epochs, whoever their members are.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { isFrontierKept } from '../../crypto/sparse-tree.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Hash, Height } from '../base/types.ts';
import { type Block, blockHash, decodeHeader } from '../chain/block.ts';
import { type Genesis, storedParameters } from '../chain/genesis.ts';
import type { LogRecord, RecoveredLog } from '../chain/log-records.ts';
import { type EpochDocument, genesisEpoch } from '../epoch/document.ts';
import type { EpochChain } from '../verify/epoch-chain.ts';
import type { TrustedHead } from '../verify/verify-chain.ts';
import {
  decodeStoredBlock,
  encodeCertificate,
  encodeCheckpointCertificate,
  encodeCheckpointContent,
  isRefusal,
  reuseOrEncodeBody,
} from '../wire/codec.ts';
import type { CheckpointCertificate, CheckpointContent } from '../wire/replica-messages.ts';
import { epochOfLog } from './begin-epoch.ts';
import { ChainState, epochInLogChunk } from './chain-state.ts';
import { logTreeRecord, takeUnsignedCheckpoint } from './checkpoints.ts';
import type { Grants } from './grants.ts';

/**
 * A stable checkpoint and its state.
 * Each chunk was verified against the digest that a quorum signed (verify/verify-message.ts).
 */
export interface FetchedState {
  readonly certificate: CheckpointCertificate;
  readonly headerBytes: Bytes;
  /** All chunks. Empty ones may be left out. */
  readonly chunks: ReadonlyMap<number, Bytes>;
}

/** [DMG-11] A checkpoint that this node has computed from its own blocks. Nobody has signed it. */
export interface OwnState extends Omit<FetchedState, 'certificate'> {
  readonly content: CheckpointContent;
}

export class Observer {
  readonly #crypto: Crypto;
  readonly #genesis: Genesis;
  #chainState: ChainState;

  /** Starts from the recovered log, which is null if empty. Throws if the log's content is invalid. */
  constructor({ crypto, genesis }: { crypto: Crypto; genesis: Genesis }, log: RecoveredLog | null) {
    this.#crypto = crypto;
    this.#genesis = genesis;
    const document = epochOfLog(crypto.sha256, genesis, log);
    this.#chainState = new ChainState({ crypto, genesis, document });
    if (log !== null) this.#restoreFromLog(log);
  }

  /** The height of the last applied block. */
  get height(): Height {
    return this.#chainState.height;
  }

  /** The hash of the last applied block. */
  get hash(): Hash {
    return this.#chainState.head.hash;
  }

  /** The last applied block, with its epoch. */
  get head(): TrustedHead {
    return { height: this.height, hash: this.hash, epoch: this.#chainState.head.header.epoch };
  }

  /** The epoch of the next block. */
  get document(): EpochDocument {
    return this.#chainState.document;
  }

  /** The state after the last applied block, for reading only. An epoch or a checkpoint replaces the object. */
  get chainState(): ChainState {
    return this.#chainState;
  }

  grants(): Grants {
    return this.#chainState.grants();
  }

  #restoreFromLog({ checkpoint, decided }: RecoveredLog): void {
    if (checkpoint !== null) {
      const header = decodeHeader(checkpoint.header);
      assert(header !== undefined, 'a stored header is well formed');
      this.#chainState.restore(header, blockHash(this.#crypto.sha256, checkpoint.header), checkpoint.chunks);
    }

    const context = { sha256: this.#crypto.sha256, parameters: storedParameters };
    for (const { bytes } of decided) {
      const block = decodeStoredBlock(bytes, context);
      assert(!isRefusal(block), 'a stored block decodes');
      this.#applyBlock(block);
    }
  }

  /**
   * [EPO-17] Applies the next certified block (verify/verify-chain.ts), and returns its records.
   * Write the records of a whole certified run together (chain/provable.ts).
   * If the block ends its epoch, the records include the next epoch's state, and `document` moves to that epoch.
   * @param recovered [REC-24] the next epoch, if a recovery has ended this one at this block
   */
  take(block: Block, certificate: Certificate | null, recovered: EpochDocument | null = null): LogRecord[] {
    const { hash } = block;
    const { height } = block.header;
    this.#applyBlock(block);

    const records: LogRecord[] = [
      { type: 'block', height, hash, bytes: { header: block.headerBytes, body: reuseOrEncodeBody(block.bundles) } },
      {
        type: 'decided',
        height,
        hash,
        certificate: certificate === null ? null : encodeCertificate(certificate),
        bundles: block.bundles.map(({ digest }) => digest),
      },
    ];
    if (isFrontierKept(height)) records.push(logTreeRecord(this.#chainState));

    const next = recovered ?? this.#chainState.ended?.next ?? null;
    if (next !== null) {
      assert(certificate !== null, 'nothing extends the block that ends an epoch, so its certificate is its own');
      this.#chainState = this.#chainState.beginNextEpoch(recovered);
    }

    const isCheckpoint = height % this.#chainState.document.parameters.checkpointInterval === 0;
    return next !== null || isCheckpoint ? [...records, ...takeUnsignedCheckpoint(this.#chainState)] : records;
  }

  /** [REC-24] [REC-31] Passes every recovery whose base is the last applied block. Returns the records to write. */
  applyRecoveries(epochs: Pick<EpochChain, 'recoveredAt'>): LogRecord[] {
    const next = epochs.recoveredAt(this.document.epoch, this);
    if (next === null) return [];

    this.#chainState = this.#chainState.beginNextEpoch(next);
    return [...takeUnsignedCheckpoint(this.#chainState), ...this.applyRecoveries(epochs)];
  }

  /**
   * [EPO-20] Installs a checkpoint above the head, from any epoch. Returns the records for one synced write.
   */
  install(state: FetchedState | OwnState): LogRecord[] {
    const { headerBytes, chunks } = state;
    const content = 'content' in state ? state.content : state.certificate;
    const { height } = content;
    assert(height > this.height, 'a checkpoint is installed only above the head');

    const header = decodeHeader(headerBytes);
    const log = chunks.get(0);
    assert(header !== undefined && log !== undefined, 'a certified checkpoint has its header and its log chunk');
    const document = epochInLogChunk(this.#crypto.sha256, log) ?? genesisEpoch(this.#crypto.sha256, this.#genesis);
    assert(document.epoch === content.epoch, 'a state is of the epoch whose members have signed for it');

    this.#chainState = new ChainState({ crypto: this.#crypto, genesis: this.#genesis, document });
    this.#chainState.restore(header, content.hash, chunks);
    assert(equalBytes(this.#chainState.stateDigest, content.stateDigest), 'proved chunks make up the signed digest');

    const records: LogRecord[] = [];
    for (const [chunk, bytes] of chunks)
      if (bytes.length > 0) records.push({ type: 'state-chunk', height, chunk, bytes });
    records.push(logTreeRecord(this.#chainState), {
      type: 'reset-to-checkpoint',
      height,
      header: headerBytes,
      content: encodeCheckpointContent(content),
      certificate: 'content' in state ? null : encodeCheckpointCertificate(state.certificate),
    });
    return records;
  }

  #applyBlock(block: Block): void {
    const extension = this.#chainState.extend([], block);
    assert(!('refused' in extension), () => `a certified block is valid: ${JSON.stringify(extension)}`);
    this.#chainState.apply(extension);
  }
}
