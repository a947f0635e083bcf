// Keeps a node's epoch proofs in the file `epochs` of the data directory. With the genesis document, these proofs show
// who the members of every epoch are. Clients need them all, even after the log has pruned the blocks that they came
// from.
//
// Only the log determines the epoch in which the replica starts (EPO-12). The file may be behind the log after a crash,
// and is then completed from the log at the next start. It may also be ahead, if the node has learnt of later epochs
// from others. If the file and the log disagree about the last block of an epoch, the node refuses to start.
//
// The node adds each proof as a client would, also the proofs from its own log and its own core. If the file or the log
// shows that an epoch began with an invalid change, the node refuses to start, and writes nothing over that evidence.
// A proof that is only damaged or missing is a warning, because other nodes can supply it.

import { decodeEpochsFile, encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { assert } from '../../protocol/base/assert.ts';
import { asHeight, type Epoch, type Height } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { lowestContiguousHeight, nextStoredHeight } from '../../protocol/chain/gaps.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import type { EpochEnd } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { controlIn, isForgedEnd } from '../../protocol/verify/epoch-chain.ts';
import type { EpochProof } from '../../protocol/verify/epoch-proof.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { decodeCertificate, decodeStoredBlock, isRefusal } from '../../protocol/wire/codec.ts';
import { writeFileAtomically } from '../../storage/files.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import type { Logger } from '../ports.ts';
import { forgedEpochError, historyForkError, recoveryUnacceptedError, unknownRulesError } from './history-error.ts';

export interface EpochsOptions {
  readonly path: string;
  readonly genesis: Genesis;
  readonly log: LogStore;
  /** The epoch that the replica starts in. */
  readonly document: EpochDocument;
  readonly logger: Logger;
}

/**
 * [EPO-11] Returns the known epochs. Completes the file from the log, up to this epoch if possible.
 * @throws HistoryError epoch-forged, history-fork or rules-unknown
 */
export async function loadAndUpdateEpochs({
  path,
  genesis,
  log,
  document,
  logger,
}: EpochsOptions): Promise<EpochChain> {
  const chain = (await readEpochs(path, genesis, logger)) ?? new EpochChain({ genesis, crypto: native });
  const before = chain.last.epoch;

  await addEpochsFromLog(chain, log, document);
  const { epoch } = chain.last;
  if (epoch < document.epoch)
    logger.warn({ epoch, path }, 'the proof of the end of this epoch is missing: no later proofs are served');

  if (epoch > before) await writeEpochs(path, chain, genesis);
  return chain;
}

/**
 * [EPO-38] Extends the chain with the log's proofs, up to the log's epoch `own`. Stops at a missing proof.
 * @throws HistoryError epoch-forged, or history-fork if the log does not belong to the chain's epochs
 */
export async function addEpochsFromLog(chain: EpochChain, log: LogStore, own: EpochDocument): Promise<void> {
  // The file is written after the log, so it may be several epochs behind.
  while (chain.last.epoch < own.epoch) {
    const { epoch } = chain.last;
    const proof = await readEpochProof(log, epoch);
    if (proof === null) break;

    const added = chain.addEnd(proof);
    if ('refused' in added && isForgedEnd(native.sha256, proof, added)) throw forgedEpochError(epoch + 1, 'the log');
    // For an epoch without blocks, the log gives the proof of the epoch before (REC-31).
    if (chain.last.epoch === epoch) break;
  }

  await assertLogMatchesEpochs(log, chain, own);
  if (chain.rulesOutEpoch(own)) throw historyForkError(own.epoch - 1, own.start.height);
}

/** [EPO-30] Throws if the log and a known epoch proof disagree about the last block of an epoch. */
async function assertLogMatchesEpochs(log: LogStore, chain: EpochChain, own: EpochDocument): Promise<void> {
  const isOwnProved = chain.last.epoch >= own.epoch && !chain.rulesOutEpoch(own);
  for (const { epoch, start } of chain.documents) {
    const { height, hash } = start;
    // [SEG-9] The log's own epoch names an end, whose hash covers all earlier blocks. Only a gap breaks that chain.
    const isImplied = isOwnProved && epoch <= own.epoch && height >= lowestContiguousHeight(log);
    if (isImplied) continue;

    if (height < Math.max(1, log.lowest) || height > log.head) continue;
    const { blocks } = await log.readDecidedRange({ from: height, to: height, bytesMax: 0, headersOnly: true });
    const header = blocks[0]?.bytes.header;
    if (header !== undefined && !equalBytes(native.sha256(header), hash)) throw historyForkError(epoch - 1, height);
  }
}

/**
 * [EPO-37] Adds the epoch that this node's core has just begun.
 * @throws HistoryError history-fork if another end of the last epoch is already known
 */
export function addEpoch(
  chain: EpochChain,
  { next, proof: { certificate, ...proof } }: EpochEnd,
  logger: Logger,
): void {
  assert(certificate !== null, 'the caller of a core has put its proof in');
  // If earlier epoch proofs are missing, this one proves nothing. loadAndUpdateEpochs has logged that.
  if (chain.last.epoch < next.epoch - 1)
    return logger.warn({ epoch: next.epoch }, 'this epoch is not added to those that are served');

  const added = chain.addEnd({ ...proof, certificate });
  if ('refused' in added && added.refused === 'epoch-fork') throw historyForkError(next.epoch - 1, next.start.height);
  assert(!('refused' in added), () => `a client accepts the proof of a decided epoch: ${JSON.stringify(added)}`);
}

/**
 * Returns null if the file is missing or damaged.
 * `isStart` says that `genesis` has just been read, and so knows every accepted recovery.
 * @throws HistoryError epoch-forged or rules-unknown, and at a start also recovery-unknown
 */
export async function readEpochs(
  path: string,
  genesis: Genesis,
  logger: Pick<Logger, 'warn'>,
  { isStart = false } = {},
): Promise<EpochChain | null> {
  let bytes: Bytes;
  try {
    ({ bytes } = await readStoredFile(path));
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return null;
    throw error;
  }

  const chain = decodeEpochsFile(bytes, genesis);
  if (chain instanceof EpochChain) return chain;

  if (chain.beyond !== undefined) throw unknownRulesError(chain.beyond);
  if (chain.forged !== undefined) throw forgedEpochError(chain.forged, path);
  // [REC-23] The proofs are sound, and the node could verify no later state without them.
  if (isStart && chain.refused === 'recovery-unknown') throw recoveryUnacceptedError(path);
  logger.warn({ path, code: chain.refused, problem: chain.problem }, 'the epochs file is invalid');
  return null;
}

/**
 * Builds an epoch proof from the epoch's last block, certificate and control transaction. Null if the log lacks them.
 */
async function readEpochProof(log: LogStore, epoch: Epoch): Promise<EpochProof | null> {
  const height = await findLastHeightOfEpoch(log, epoch);
  const { blocks } = await log.readDecidedRange({ from: height, to: height, bytesMax: 1 << 20 });
  const stored = blocks[0];
  if (stored === undefined || stored.certificate === null) return null;

  const block = decodeStoredBlock(stored.bytes, { sha256: native.sha256, parameters: storedParameters });
  const certificate = decodeCertificate(stored.certificate);
  if (isRefusal(block) || isRefusal(certificate)) return null;
  const control = controlIn(block.bundles);
  return control === null ? null : { headerBytes: block.headerBytes, certificate, control };
}

/** Returns the highest stored height in this epoch or an earlier one. Epochs rise with the height. */
async function findLastHeightOfEpoch(log: LogStore, epoch: Epoch): Promise<Height> {
  let from: number = log.lowest;
  let to: number = log.head;
  while (from < to) {
    const middle = Math.ceil((from + to) / 2);
    const height = nextStoredHeight(log, middle);
    const { blocks } = await log.readDecidedRange({ from: height, to: height, bytesMax: 0, headersOnly: true });
    const header = blocks[0] === undefined ? undefined : decodeHeader(blocks[0].bytes.header);
    if (header === undefined || header.epoch > epoch) to = middle - 1;
    else from = height;
  }
  return asHeight(from);
}

/** Durably writes the epochs that are known now. */
export const writeEpochs = (path: string, chain: EpochChain, { chainId }: Genesis): Promise<void> =>
  writeFileAtomically(path, encodeEpochsFile(chainId, chain.proofs));
