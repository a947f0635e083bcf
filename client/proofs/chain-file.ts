// Reads a chain file: a range of decided blocks that proves itself against the genesis document. `synod
// audit export` writes the file. `verify`, `audit`, `recover draft` and `app check` read it.
//
// The format is a stream, so memory does not grow with the number of blocks:
//   prefix   a tag of 16 bytes, then the chain id (32 bytes)
//   records  each has one byte for its type, three bytes for its length, and its content:
//            first the epoch proofs that the first block needs, then one record for each block
//
// The reader trusts nothing in the file:
//   - A block is yielded only after a quorum's certificate covers it, directly or through the hashes of later blocks.
//   - Every block must have its body. Headers alone would verify, and an archive without transactions would pass.
//   - If the last block's epoch is known to have ended, the file must show that this block lies below that end. The
//     keys of an ended epoch may have leaked, so their signatures alone prove nothing (WIRE-41), unless
//     those keys are still in force (PRF-5).
// The last rule is checked at the end of the file. So a caller must read to the end before it trusts any block.
// In a long file, other threads verify the signatures of the next records (certificate-lookahead.ts).
//
// Example: a file has the blocks 1,000 to 2,000, and block 1,000 is in epoch 2. The file begins with the proofs that
// ended the epochs 0 and 1, from which the reader computes the members of epoch 2. If block 1,500 ends epoch 2, the
// reader learns the next members from that block.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import type { SignatureCache } from '../../protocol/base/signature-cache.ts';
import { asEpoch, asHeight } from '../../protocol/base/types.ts';
import { type BlockHeader, decodeHeader } from '../../protocol/chain/block.ts';
import { FRAME_BYTES_MAX, type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import { isCertificateStillValid } from '../../protocol/verify/in-force.ts';
import { ChainVerifier, EpochChain, type ProvenBlock } from '../../protocol/verify/verify.ts';
import type { FollowBlocks } from '../../protocol/wire/client-messages.ts';
import { decodeFollowBlocks } from '../../protocol/wire/client-payloads.ts';
import { EPOCH_PROOF_BYTES_MAX, LINKS_MAX } from '../../protocol/wire/limits.ts';
import { isRefusal, type WireRefusal } from '../../protocol/wire/refusal.ts';
import { CertificateLookahead } from '../certificate-lookahead.ts';
import { CHAIN_TAG, RECORD_TYPES } from './chain-records.ts';
import { LeadingProofs } from './file-proofs.ts';

const CHAIN_ID_BYTES = 32;
const PREFIX_BYTES = CHAIN_TAG.length + CHAIN_ID_BYTES;
/** One byte for the type of a record, and three for its length. */
const RECORD_HEAD_BYTES = 4;
const RECORD_BYTES_MAX = { block: FRAME_BYTES_MAX, proof: EPOCH_PROOF_BYTES_MAX } as const;
/** The most records that are decoded before the first of them is verified. */
const BATCH_RECORDS_MAX = 512;
/** A batch also ends when it has this many bytes. */
const BATCH_BYTES_MAX = 1 << 20;

/** The bytes of a file, in order. */
export type Chunks = AsyncIterable<Bytes> | Iterable<Bytes>;

/** True if a file with these first bytes claims to be a chain file. */
export const isChainFile = (start: Bytes): boolean => equalBytes(start.subarray(0, CHAIN_TAG.length), CHAIN_TAG);

/** Codes: `chain-file-malformed`, `chain-file-other-chain`, and those of epoch proofs and of following. */
export interface ChainFileProblem {
  readonly refused: string;
  readonly problem: string;
}

/** Creates the verifier for a file when its first block is read. */
export type OpenVerifier = (
  epochs: EpochChain,
  first: BlockHeader,
) => Pick<ChainVerifier, 'feed' | 'pending' | 'lacksInclusion'>;

/**
 * Yields the blocks in order, and a final problem if it stops early. [WIRE-41] Nothing is proven until the file ends
 * without a problem. In an ended epoch, the last blocks may show that the first ones are forged.
 * @param epochs receives the epochs that the file proves
 */
export async function* readChain(
  chunks: Chunks,
  genesis: Genesis,
  epochs: EpochChain = new EpochChain({ genesis, crypto: native }),
  openVerifier?: OpenVerifier,
): AsyncGenerator<ProvenBlock | ChainFileProblem> {
  const malformed = (problem: string): ChainFileProblem => ({ refused: 'chain-file-malformed', problem });
  // A caller's own verifier would not use the threads' verdicts.
  const lookahead = new CertificateLookahead(epochs, openVerifier === undefined ? undefined : 0);
  const proofs = new LeadingProofs(epochs);
  let verifier: ReturnType<OpenVerifier> | undefined;
  let height = 0;
  let certificate: Certificate | null = null;

  for await (const record of readRecords(chunks, lookahead)) {
    if ('problem' in record) return yield malformed(`${record.problem} after block ${height}`);

    if (record.sort === 'prefix') {
      if (!isChainFile(record.bytes)) return yield malformed('not a chain file');
      if (equalBytes(record.bytes.subarray(CHAIN_TAG.length), genesis.chainId)) continue;
      return yield {
        refused: 'chain-file-other-chain',
        problem: 'the file and the genesis document belong to different chains',
      };
    }

    if (record.sort === 'proof') {
      if (verifier !== undefined) return yield malformed(`an epoch proof after block ${height}`);
      const problem = proofs.verifyNext(record.bytes);
      if (problem !== null) return yield problem;
      continue;
    }

    const { message } = record;
    if (isRefusal(message)) return yield malformed(`${message.refused} ${message.field} after block ${height}`);
    const block = message.blocks.length === 1 ? message.blocks[0] : undefined;
    const header = block === undefined ? undefined : decodeHeader(block.headerBytes);
    if (block === undefined || header === undefined) return yield malformed(`not one block after block ${height}`);
    // Headers alone would verify, so an archive without its transactions would pass.
    if (block.bundles === null) return yield malformed(`a block without its body after block ${height}`);

    // An audit also reads forged files that begin with genuine epoch proofs.
    const isNeeded =
      proofs.count === 0 ||
      proofs.count === header.epoch ||
      (proofs.count > header.epoch && endsWithRecovery(epochs, proofs));
    if (verifier === undefined && openVerifier === undefined && !isNeeded)
      return yield malformed(`${proofs.count} epoch proofs before a block of epoch ${header.epoch}`);

    verifier ??= openVerifier?.(epochs, header) ?? createChainVerifier(epochs, header, lookahead);
    const proven = verifier.feed(block);
    if ('refused' in proven) {
      // [REC-24] After the base of a recovery, the verifier expects the next epoch. A dropped block has a known one.
      const endHeight = epochs.endBlockOf(header.epoch)?.height ?? header.height;
      const isPastEnd = proven.refused === 'certificate-epoch' && header.height > endHeight;
      const refused = isPastEnd ? 'certificate-span' : proven.refused;
      return yield { ...proven, refused, problem: `${proven.field} at block ${header.height}` };
    }

    height = header.height;
    // [PRF-1] Keys in force excuse a missing inclusion proof, but not a false one.
    certificate = block.inclusion ? null : block.certificate;
    yield* proven;
  }

  if (verifier === undefined) yield malformed('no block in it');
  else if (verifier.pending > 0) yield malformed(`the last ${verifier.pending} blocks have no certificate`);
  else if (verifier.lacksInclusion && !(certificate && isCertificateStillValid(epochs, certificate)))
    yield { refused: 'inclusion-unproven', problem: `block ${height} is of an epoch that has ended since` };
}

/** [WIRE-37] True if the last epoch proof is a recovery, which no block proves. */
const endsWithRecovery = (epochs: EpochChain, { count }: LeadingProofs): boolean =>
  epochs.endBlockOf(asEpoch(count - 1))?.recovery !== undefined;

/**
 * Returns the verifier for a file that begins with this header. From height 1 on, the chain must extend the genesis
 * block. A file that begins later is trusted by its first certificate, whose epoch must be known.
 */
function createChainVerifier(epochs: EpochChain, header: BlockHeader, seen: SignatureCache): ChainVerifier {
  const initial = epochs.at(asEpoch(0))!; // always known
  const { parameters } = epochs.at(header.epoch) ?? initial;
  const trusted = header.height <= 1 ? initial.start : { height: asHeight(header.height - 1), hash: header.parent };
  const signers = epochs.signersOf(header.epoch) ?? epochs.signersOf(asEpoch(0))!; // as above
  return new ChainVerifier({
    ...signers,
    parameters,
    trusted,
    pendingMax: LINKS_MAX,
    epochs,
    seen,
    inclusionLater: true,
  });
}

type Record =
  | { readonly sort: 'prefix'; readonly bytes: Bytes }
  | { readonly sort: 'proof'; readonly bytes: Bytes }
  | { readonly sort: 'block'; readonly message: FollowBlocks | WireRefusal }
  | { readonly problem: string };

function recordTypeOf(byte: number): keyof typeof RECORD_TYPES | undefined {
  if (byte === RECORD_TYPES.block) return 'block';
  return byte === RECORD_TYPES.proof ? 'proof' : undefined;
}

/** Yields the records in order. While the caller verifies a record, the threads work on the rest of its batch. */
async function* readRecords(chunks: Chunks, lookahead: CertificateLookahead): AsyncGenerator<Record> {
  for await (const batch of readBatches(chunks)) {
    const started = lookahead.maybeStart(batch.flatMap(blocksIn));
    try {
      yield* batch;
    } finally {
      started?.end();
    }
  }
}

const blocksIn = (record: Record): FollowBlocks['blocks'] =>
  'message' in record && !isRefusal(record.message) ? record.message.blocks : [];

/** Yields the records that are complete, in batches. Never waits for a further chunk to fill a batch. */
async function* readBatches(chunks: Chunks): AsyncGenerator<Record[]> {
  let buffered: Bytes = new Uint8Array(0);
  let first = true;
  for await (const chunk of chunks) {
    buffered = concat(buffered, chunk);
    const batch: Record[] = [];
    let batchBytes = 0;
    while (buffered.length >= (first ? PREFIX_BYTES : RECORD_HEAD_BYTES)) {
      const start = first ? 0 : RECORD_HEAD_BYTES;
      const sort = first ? 'block' : recordTypeOf(buffered[0]!); // four bytes are here
      const length = first ? PREFIX_BYTES : new DataView(buffered.buffer, buffered.byteOffset).getUint32(0) % 2 ** 24;
      if (sort === undefined) return yield [...batch, { problem: 'a record of an unknown type' }];
      if (length > RECORD_BYTES_MAX[sort]) return yield [...batch, { problem: `a record of ${length} bytes` }];
      if (buffered.length < start + length) break;

      // A copy: proven blocks must not pin the chunk.
      batch.push(decodeRecord(first ? 'prefix' : sort, Uint8Array.from(buffered.subarray(start, start + length))));
      batchBytes += length;
      buffered = buffered.subarray(start + length);
      first = false;

      if (batch.length < BATCH_RECORDS_MAX && batchBytes < BATCH_BYTES_MAX) continue;
      yield batch.splice(0);
      batchBytes = 0;
    }
    yield batch;
  }
  if (buffered.length > 0) yield [{ problem: 'it ends in the middle of a record' }];
}

function decodeRecord(sort: 'prefix' | keyof typeof RECORD_TYPES, bytes: Bytes): Record {
  if (sort !== 'block') return { sort, bytes };
  // The epoch is not known yet. The verifier enforces its limits.
  return { sort, message: decodeFollowBlocks(bytes, { sha256: native.sha256, parameters: storedParameters }) };
}
