// Proves the chain state (sessions, grants and epoch) in the log of another member, for `restore --history`.
//
// A node starts from the newest checkpoint of its log, which only that node may have computed. No block commits to that
// state. So a member could hand out true blocks with a false state, such as a grant for itself. After a recovery, all
// members would then agree on that state.
//
// The check computes the state a second time: from the newest checkpoint that a quorum has signed, or from the genesis
// document, and the blocks above it.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { next } from '../../protocol/base/types.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import { type FetchedState, Observer } from '../../protocol/engine/observer.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { verifyCheckpoint } from '../../protocol/verify/verify-certificate.ts';
import {
  decodeCertificate,
  decodeCheckpointCertificate,
  decodeStoredBlock,
  isRefusal,
} from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';

/**
 * [REC-29] True if a quorum's signatures and the log's blocks lead to the state of `stored`, which started from that
 * log. Verify the blocks first. Do not use `stored` afterwards.
 *
 * @throws if the chunks are not those of the signed checkpoint, or if a block does not fit that state
 */
export async function verifyChainState(stored: Observer, log: LogStore, genesis: Genesis, epochs: EpochChain) {
  const { sha256 } = native;
  const proved = new Observer({ crypto: native, genesis }, null);
  const signed = await readCertifiedCheckpoint(log, epochs);
  if (signed !== null) proved.install(signed);

  while (proved.height < log.head) {
    proved.applyRecoveries(epochs);
    const height = next.height(proved.height);
    const decided = await log.readDecided(height);
    if (!decided) return false;
    const block = decodeStoredBlock(decided.bytes, { sha256, parameters: storedParameters });
    const certificate = decided.certificate && decodeCertificate(decided.certificate);
    if (isRefusal(block) || (certificate && isRefusal(certificate))) return false;
    proved.take(block, certificate, epochs.recoveredAt(proved.document.epoch, { height, hash: block.hash }));
  }

  const computeStateDigest = (observer: Observer) => {
    observer.applyRecoveries(epochs);
    return observer.chainState.checkpoint().stateDigest;
  };
  return equalBytes(proved.hash, stored.hash) && equalBytes(computeStateDigest(proved), computeStateDigest(stored));
}

async function readCertifiedCheckpoint(log: LogStore, epochs: EpochChain): Promise<FetchedState | null> {
  const stable = await log.readCheckpoint();
  if (!stable?.certificate || stable.header === null) return null;

  const certificate = decodeCheckpointCertificate(stable.certificate);
  if (isRefusal(certificate)) return null;
  const signers = epochs.signersOf(certificate.epoch);
  // The epoch may have ended just before the backup.
  if (!signers || verifyCheckpoint(certificate, { ...signers, span: { ...signers.span, end: null } })) return null;

  const chunks = new Map<number, Bytes>();
  for (let chunk = 0; chunk < STATE_CHUNKS; chunk++)
    chunks.set(chunk, (await log.readStateChunk(stable.height, chunk)) ?? new Uint8Array());
  return { certificate, headerBytes: stable.header, chunks };
}
