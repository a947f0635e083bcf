// Restores the decided part of a replica's state when a core starts, in every protocol. Each protocol then restores its
// own undecided part, as pbft/recover.ts does.
//
// `recoverChainState` loads the log's last checkpoint, checks its digest, and replays the decided blocks above it
// through the usual validation. If the same process has just ended the previous epoch, `inheritChainState` takes that
// state from memory instead. The log holds only what this replica has written, so invalid data is a bug or damage, and
// the start throws.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import { LayoutReader } from '../base/layout.ts';
import type { Epoch, Height } from '../base/types.ts';
import { type Block, blockHash, decodeHeader } from '../chain/block.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { BlockBytes, RecoveredLog } from '../chain/log-records.ts';
import type { WireContext } from '../wire/codec.ts';
import {
  decodeCertificate,
  decodeCheckpointCertificate,
  decodeCheckpointContent,
  decodeStoredBlock,
  isRefusal,
} from '../wire/codec.ts';
import type { ChainState } from './chain-state.ts';
import { type CheckpointHost, type Checkpoints, checkpointContentOf } from './checkpoints.ts';

export interface RestartHost extends CheckpointHost {
  readonly sha256: Sha256;
  readonly parameters: Parameters;
  readonly checkpoints: Checkpoints;
  lowest: Height;
}

/**
 * [EPO-12] An epoch's initial state, as the previous core left it in memory.
 * Equals the log after the write that ended the previous epoch.
 */
export interface Inheritance {
  /** The chain state of the new epoch. */
  readonly chainState: ChainState;
  /** As in RecoveredLog. */
  readonly lowest: Height;
}

/**
 * [EPO-12] Gives the same state as reading the log, without any read.
 * The simulator compares the two at the end of each epoch.
 */
export function inheritChainState(s: RestartHost, { chainState, lowest }: Inheritance): void {
  assert(s.chainState === chainState, 'the chain state of this epoch');
  s.checkpoints.scheduleVote(checkpointContentOf(chainState));
  s.lowest = lowest;
}

/**
 * Restores the last checkpoint, then validates and replays the decided blocks above it.
 * Calls `onCertificate` for each certificate.
 */
export function recoverChainState(
  s: RestartHost,
  log: RecoveredLog,
  onCertificate: (certificate: Certificate) => void,
): void {
  if (log.stable !== null) {
    assert(log.stable.certificate !== null, 'a stable checkpoint has its certificate');
    const stable = assertDecoded(decodeCheckpointCertificate(log.stable.certificate));
    // Skip a certificate of another epoch, because no member of this epoch could check it.
    if (stable.epoch === s.epoch) s.checkpoints.adoptStable(stable);
  }

  if (log.checkpoint !== null) {
    const header = decodeHeader(log.checkpoint.header);
    assert(header !== undefined, 'a stored header is well formed');
    s.chainState.restore(header, blockHash(s.sha256, log.checkpoint.header), log.checkpoint.chunks);

    const content = assertDecoded(decodeCheckpointContent(log.checkpoint.content));
    assert(
      equalBytes(content.stateDigest, s.chainState.stateDigest),
      'the stored state has the digest of its checkpoint',
    );
    if (log.checkpoint.height > s.checkpoints.stableHeight) s.checkpoints.scheduleVote(content);
  }

  for (const stored of log.decided) {
    const extension = s.chainState.extend([], decodeOwnBlock(stored.bytes, s));
    assert(!('refused' in extension), () => `a decided block is valid: ${JSON.stringify(extension)}`);
    s.chainState.apply(extension);
    if (stored.certificate !== null) onCertificate(assertDecoded(decodeCertificate(stored.certificate)));
  }

  s.lowest = log.lowest;
}

/**
 * [EPO-12] Returns the hard state if it belongs to this epoch, otherwise null. Every protocol's format starts with a
 * version, which identifies the protocol, and then the epoch.
 */
export function hardStateOfEpoch({ hardState }: Pick<RecoveredLog, 'hardState'>, epoch: Epoch): Bytes | null {
  if (hardState === null) return null;
  return new LayoutReader(hardState.subarray(1)).u64() === epoch ? hardState : null;
}

/**
 * [EPO-12] True if the block was accepted in an ended epoch.
 * Such a block was never decided, and may follow other limits.
 */
export function isOfOtherEpoch(s: Pick<RestartHost, 'epoch'>, { header }: BlockBytes): boolean {
  return decodeHeader(header)?.epoch !== s.epoch;
}

export function decodeOwnBlock(bytes: BlockBytes, context: WireContext): Block {
  return assertDecoded(decodeStoredBlock(bytes, context));
}

/**
 * Asserts that a value that this replica wrote, and the log checked, has decoded.
 * A failure means a bug or a newer format.
 */
export function assertDecoded<T extends object>(value: T): Exclude<T, { readonly refused: string }> {
  assert(!isRefusal(value), () => `a stored value decodes: ${JSON.stringify(value)}`);
  return value as Exclude<T, { readonly refused: string }>; // not a refusal, as just asserted
}
