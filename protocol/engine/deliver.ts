// The two ways in which a running core gets a new head, in every protocol. `deliver` applies the next decided block,
// and `adoptState` installs the state of a checkpoint from peers. Both change the chain state, and add the matching log
// records to the same Ready.
//
// The functions do not check that a block is decided: the protocol or catch-up.ts has done that. If the block ends its
// epoch, `endEpoch` adds the next epoch's state to the same write. So no crash can leave the log between two epochs.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { isFrontierKept } from '../../crypto/sparse-tree.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import { hexOf, type Millis } from '../base/types.ts';
import type { Block, BlockHeader } from '../chain/block.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { LogRecord } from '../chain/log-records.ts';
import type { Admission, Decided, EpochEnd } from '../core.ts';
import { encodeCertificate, encodeCheckpointCertificate, encodeCheckpointContent } from '../wire/codec.ts';
import type { CheckpointCertificate } from '../wire/replica-messages.ts';
import type { ChainState, Extension } from './chain-state.ts';
import { type Checkpoints, logTreeRecord, takeUnsignedCheckpoint } from './checkpoints.ts';
import { anyGrantEndsBetween } from './grants.ts';
import type { Mempool, MempoolHost } from './mempool.ts';
import type { SendQueue } from './traffic-state.ts';

export interface DeliveryHost {
  readonly now: Millis;
  readonly parameters: Parameters;
  readonly chainState: ChainState;
  readonly chain: readonly Extension[];
  readonly mempool: Mempool;
  /** Absent at an observer. */
  readonly queue?: SendQueue;
  readonly checkpoints: Checkpoints;
  readonly out: { readonly records: LogRecord[]; readonly deliver: Decided[]; readonly admissions: Admission[] };
}

/**
 * Makes a decided block the head, records and delivers it, and removes its bundles from the mempool. The block's bytes
 * must be in the log or among the records. If a checkpoint is due, the caller takes it.
 */
export function deliver(s: DeliveryHost, extension: Extension, certificate: Certificate | null): void {
  const { block } = extension;
  const endsGrant = anyGrantEndsBetween(s.chainState.grants(), s.chainState.head.header.time, block.header.time);
  s.chainState.apply(extension);

  s.out.records.push({
    type: 'decided',
    height: block.header.height,
    hash: block.hash,
    certificate: certificate === null ? null : encodeCertificate(certificate),
    bundles: block.bundles.map((bundle) => bundle.digest),
  });
  if (isFrontierKept(s.chainState.height)) s.out.records.push(logTreeRecord(s.chainState));

  if (s.queue?.sent.size) for (const { digest } of block.bundles) s.queue.sent.delete(hexOf(digest));
  s.out.deliver.push({ block, certificate });
  s.out.admissions.push(...s.mempool.removeDecided(block.bundles, s.now));

  // [GRANT-7] If a grant has ended or changed, sweep now, so that its client learns of the refusal at once.
  if (endsGrant || extension.grants !== null) s.out.admissions.push(...s.mempool.evictInvalid(s.chainState, s.chain));
}

interface SweepHost {
  readonly mempool: Mempool;
  readonly out: { readonly admissions: Admission[] };
  sweptAt: Millis;
}

/** [REQ-3] Periodically drops and reports the bundles that can no longer be ordered. */
export function maybeSweepMempool(s: MempoolHost & SweepHost): void {
  if (s.now - s.sweptAt < s.parameters.viewTimeoutMs) return;
  s.sweptAt = s.now;
  s.out.admissions.push(...s.mempool.evictInvalid(s.chainState, s.chain), ...s.mempool.sweepEarlyBundles(s));
}

interface EndingHost {
  readonly chainState: ChainState;
  readonly mempool: Mempool;
  readonly out: { readonly records: LogRecord[]; ended: EpochEnd | null };
}

/**
 * [EPO-12] Ends the epoch, and this core's work, at the block just delivered.
 * The next epoch's state is written with the decision.
 */
export function endEpoch(
  s: EndingHost,
  { headerBytes }: Block,
  certificate: Certificate | null,
  endsQuarantine = false,
): void {
  assert(s.chainState.ended !== null, 'the block ends the epoch');
  const { next, control } = s.chainState.ended;
  s.out.records.push(...takeUnsignedCheckpoint(s.chainState.beginNextEpoch()));

  s.out.ended = {
    next,
    proof: { headerBytes, certificate, control },
    waiting: [...s.mempool.pooledBundles()],
    ...(endsQuarantine && { endsQuarantine }),
  };
}

/** The state at a stable checkpoint, every chunk proved against its digest. */
export interface CheckpointState {
  readonly certificate: CheckpointCertificate;
  readonly header: BlockHeader;
  readonly headerBytes: Bytes;
  readonly chunks: ReadonlyMap<number, Bytes>;
}

/** [PBFT-CU-3] Moves the chain state and the log up to the checkpoint. The log keeps its decided blocks (LOG-10). */
export function adoptState(s: DeliveryHost, { certificate, header, headerBytes, chunks }: CheckpointState): void {
  const { height } = certificate;
  assert(height > s.chainState.height, 'a checkpoint is installed only above the head');
  s.chainState.restore(header, certificate.hash, chunks);
  assert(equalBytes(s.chainState.stateDigest, certificate.stateDigest), 'proved chunks make up the signed digest');

  for (const [chunk, bytes] of chunks)
    if (bytes.length > 0) s.out.records.push({ type: 'state-chunk', height, chunk, bytes });
  s.out.records.push(logTreeRecord(s.chainState), {
    type: 'reset-to-checkpoint',
    height,
    header: headerBytes,
    content: encodeCheckpointContent(certificate),
    certificate: encodeCheckpointCertificate(certificate),
  });

  s.checkpoints.adoptStable(certificate);
}
