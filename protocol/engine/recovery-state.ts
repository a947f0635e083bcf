// [REC-33] Encodes and verifies the certified checkpoint that travels in the file of a recovery.
//
// If the chain is pruned, a new member needs a checkpoint, and the new epoch has none until that member votes. Peers
// cannot supply an older one, because only the operator may vouch for it (EPO-30). So the recovery brings one along,
// and a node installs it if no peer offers one.
//
// A node normally turns to a checkpoint when a peer says that the next block is pruned. An auxiliary of Cheap Paxos
// never says that (CHP-11). So if blocks below the checkpoint are lost, the state also names the last of them.

import { type Bytes, equalBytes, isBytes } from '../../crypto/bytes.ts';
import { leafHash, merkleRoot } from '../../crypto/merkle.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { isByzantine } from '../base/modes.ts';
import { decodeMsgpack, encodeMsgpack } from '../base/msgpack.ts';
import { type EpochChain, signersOf } from '../verify/epoch-chain.ts';
import { verifyCheckpointProof } from '../verify/verify.ts';
import { decodeCheckpointCertificate, encodeCheckpointCertificate, isRefusal } from '../wire/codec.ts';
import { STATE_CHUNKS } from './chain-state.ts';
import type { FetchedState } from './observer.ts';

/** More than a full table of sessions. */
export const STATE_BYTES_MAX = 80 << 20;

export interface RecoveryState extends FetchedState {
  /** [REC-44] The highest block up to the checkpoint that is lost, or 0. Nobody signs this number. */
  readonly gapEnd: number;
}

/** A stable checkpoint as a log stores it, with all its chunks in order. */
export interface StoredState {
  readonly certificate: Bytes;
  readonly header: Bytes;
  readonly chunks: readonly Bytes[];
}

export const encodeRecoveryState = ({ certificate, header, chunks }: StoredState, gapEnd = 0): Bytes =>
  encodeMsgpack([certificate, header, ...chunks, ...(gapEnd > 0 ? [gapEnd] : [])]);

/** Encodes a verified state again, with this last lost block. */
export function encodeWithGapEnd({ certificate, headerBytes, chunks }: FetchedState, gapEnd: number): Bytes {
  const stored = { certificate: encodeCheckpointCertificate(certificate), header: headerBytes };
  return encodeRecoveryState({ ...stored, chunks: [...chunks.values()] }, gapEnd);
}

/**
 * Returns the state if a quorum has signed it, in the epoch that the recovery ends or in the one before. Otherwise
 * null. The keys of older epochs do not count, because they may have been stolen since.
 */
export function verifyRecoveryState(
  bytes: Bytes | null,
  epochs: EpochChain,
  ended: number,
  crypto: Crypto,
): RecoveryState | null {
  const limits = { bytesMax: STATE_BYTES_MAX, depthMax: 1, valuesMax: 4 + STATE_CHUNKS };
  const decoded = bytes && decodeMsgpack(bytes, limits);
  const parts: unknown[] = decoded && 'value' in decoded && Array.isArray(decoded.value) ? decoded.value : [];
  const [signed, headerBytes, ...chunks] = parts.filter(isBytes);
  if (signed === undefined || headerBytes === undefined || chunks.length !== STATE_CHUNKS) return null;

  const certificate = decodeCheckpointCertificate(signed);
  if (isRefusal(certificate) || certificate.epoch < ended - 1 || certificate.epoch > ended) return null;
  const document = epochs.at(certificate.epoch);
  if (document === undefined || epochs.rulesOutBlock(certificate)) return null;

  const context = { ...signersOf(document, crypto), parameters: document.parameters, document };
  const problem = verifyCheckpointProof({ kind: 'checkpoint-proof', checkpoint: certificate, headerBytes }, context);
  const leaves = chunks.map((chunk) => leafHash(crypto.sha256, chunk));
  if (problem !== null || !equalBytes(merkleRoot(crypto.sha256, leaves), certificate.stateDigest)) return null;

  // Under PBFT, whoever has passed the file on may have added the number, to make a node skip blocks that exist.
  const claimed = isByzantine((epochs.documents[ended] ?? document).protocol)
    ? 0
    : (parts.find((part) => typeof part === 'number') ?? 0);
  const gapEnd = Math.min(claimed, certificate.height);
  return { certificate, headerBytes, chunks: new Map(chunks.entries()), gapEnd };
}

/** [REC-44] True if a log at this height would wait for a lost block, and so must install the state at once. */
export const mustSkipTo = (state: RecoveryState, height: number): boolean => height < state.gapEnd;
