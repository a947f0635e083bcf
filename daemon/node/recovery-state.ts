// [REC-33] Packs and verifies the certified checkpoint that travels in the file of a recovery.
//
// If the chain is pruned, a new member needs a checkpoint, and the new epoch has none until that member votes. Peers
// cannot supply an older one, because only the operator may vouch for it (EPO-30). So `synod recover accept` stores the
// checkpoint in the data directory. The observer installs it if no node offers one, after `verifyRecoveryState` has
// checked the signatures and the state's digest.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { leafHash, merkleRoot } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import { decodeMsgpack, encodeMsgpack } from '../../protocol/base/msgpack.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import type { FetchedState } from '../../protocol/engine/observer.ts';
import { type EpochChain, signersOf } from '../../protocol/verify/epoch-chain.ts';
import { verifyCheckpointProof } from '../../protocol/verify/verify.ts';
import { decodeCheckpointCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { NodeConfig } from '../config.ts';

/** More than a full table of sessions. */
export const STATE_BYTES_MAX = 80 << 20;

export const recoveryStatePath = ({ dataDir }: Pick<NodeConfig, 'dataDir'>): string => join(dataDir, 'recovery-state');

/** Returns the state that `synod recover accept` has stored, or null. */
export const readRecoveryState = (config: Pick<NodeConfig, 'dataDir'>): Promise<Bytes | null> =>
  readFile(recoveryStatePath(config)).catch(() => null);

/** Returns the certificate, the header and the chunks of the log's newest stable checkpoint. Null if it has none. */
export async function packRecoveryState(
  log: Pick<LogStore, 'readCheckpoint' | 'readStateChunk'>,
): Promise<Bytes | null> {
  const stable = await log.readCheckpoint();
  if (!stable?.certificate || stable.header === null) return null;

  const parts = [stable.certificate, stable.header];
  for (let chunk = 0; chunk < STATE_CHUNKS; chunk++)
    parts.push((await log.readStateChunk(stable.height, chunk)) ?? new Uint8Array(0));
  return encodeMsgpack(parts);
}

/**
 * Returns the state if a quorum has signed it, in the epoch that the recovery ends or in the one before. Otherwise
 * null. The keys of older epochs do not count, because they may have been stolen since.
 */
export function verifyRecoveryState(bytes: Bytes | null, epochs: EpochChain, ended: number): FetchedState | null {
  const limits = { bytesMax: STATE_BYTES_MAX, depthMax: 1, valuesMax: 3 + STATE_CHUNKS };
  const decoded = bytes && decodeMsgpack(bytes, limits);
  const parts: unknown[] = decoded && 'value' in decoded && Array.isArray(decoded.value) ? decoded.value : [];
  const [signed, headerBytes, ...chunks] = parts.filter((part) => part instanceof Uint8Array);
  if (signed === undefined || headerBytes === undefined || chunks.length !== STATE_CHUNKS) return null;

  const certificate = decodeCheckpointCertificate(signed);
  if (isRefusal(certificate) || certificate.epoch < ended - 1 || certificate.epoch > ended) return null;
  const document = epochs.at(certificate.epoch);
  if (document === undefined || epochs.rulesOutBlock(certificate)) return null;

  const context = { ...signersOf(document, native), parameters: document.parameters, document };
  const problem = verifyCheckpointProof({ kind: 'checkpoint-proof', checkpoint: certificate, headerBytes }, context);
  const leaves = chunks.map((chunk) => leafHash(native.sha256, chunk));
  const isProved = problem === null && equalBytes(merkleRoot(native.sha256, leaves), certificate.stateDigest);
  return isProved ? { certificate, headerBytes, chunks: new Map(chunks.entries()) } : null;
}
