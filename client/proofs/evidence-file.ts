// An evidence file holds signed messages for `synod verify` and `synod audit forks`.
//
// The file has a 16-byte tag, the chain id, and then records (docs/reference/wire.md, "Evidence files"). A record is a
// type byte, a 4-byte big-endian length, and one of these:
//   proof     an epoch proof. These come first, because they establish the keys that signed the other records.
//   evidence  a piece of evidence, which convicts one member by its own signatures.
//   frame     a statement: one signed message. It proves nothing alone, but an audit may find its contradiction.
//
// The file may come from anybody, so the reader trusts none of it. `decodeEvidenceFile` checks only the format.
// `readEvidenceFile` verifies every record against the members of its epoch, and one invalid record refuses the whole
// file. A file is small enough to be read whole.
//
// Example: in epoch 2, a member signs two prepares for one view and height. The file holds the proofs of epochs 1 and
// 2, and then one piece with both prepares. The reader goes from the genesis document to the members of epoch 2, and
// then checks the two signatures.

import { type Bytes, concatAll, equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { domainTag, LayoutReader, LayoutWriter } from '../../protocol/base/layout.ts';
import { asEpoch, type Epoch, type Hash } from '../../protocol/base/types.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import { signersOf } from '../../protocol/verify/epoch-chain.ts';
import {
  decodeEvidence,
  EpochChain,
  type ProvenEvidence,
  type VerifyContext,
  verifyEvidence,
  verifyFrame,
} from '../../protocol/verify/verify.ts';
import { decodeFrame } from '../../protocol/wire/frame.ts';
import { isReplicaKind } from '../../protocol/wire/kinds.ts';
import { isRefusal } from '../../protocol/wire/refusal.ts';
import type { ReplicaMessage, Verified } from '../../protocol/wire/replica-messages.ts';
import { decodeReplicaPayload } from '../../protocol/wire/replica-payloads.ts';
import { LeadingProofs } from './file-proofs.ts';

const tag = domainTag('synod-v1:witness');
const PREFIX_BYTES = 16 + 32;
const SIGNATURE_BYTES = 64;
const HEAD_BYTES = 1 + 4;
/** The size limit of one file. */
export const EVIDENCE_FILE_BYTES_MAX = 256 << 20;

/** Epoch proofs (`proof`) come first in a file, because the other records depend on them. */
const RECORD_TYPES = { evidence: 1, frame: 2, proof: 3 } as const;

export interface EvidenceRecord {
  readonly sort: keyof typeof RECORD_TYPES;
  readonly bytes: Bytes;
}

/** The verified content of a file. Every piece is valid, and every statement is valid and signed by its sender. */
export interface EvidenceFile {
  readonly pieces: readonly { readonly bytes: Bytes; readonly proven: ProvenEvidence }[];
  readonly statements: readonly { readonly frame: Bytes; readonly signed: Verified<ReplicaMessage> }[];
}

export interface EvidenceFileProblem {
  readonly refused: string;
  readonly problem: string;
}

/** True if these bytes start with the tag of an evidence file. */
export const isEvidenceFile = (start: Bytes): boolean => equalBytes(start.subarray(0, tag.length), tag);

export function encodeEvidenceFile(chainId: Hash, records: readonly EvidenceRecord[]): Bytes {
  const parts = records.flatMap(({ sort, bytes }) => [
    new LayoutWriter(HEAD_BYTES).u8(RECORD_TYPES[sort]).u32(bytes.length).done(),
    bytes,
  ]);
  return concatAll([tag, chainId, ...parts]);
}

/** Returns the bytes that these epoch proofs take in a file. */
export const proofRecordsBytes = (proofs: readonly Bytes[]): number =>
  proofs.reduce((sum, { length }) => sum + HEAD_BYTES + length, 0);

/** [EVD-4] Returns the records of a file. Checks only the format and the chain id. */
export function decodeEvidenceFile(bytes: Bytes, chainId: Hash): readonly EvidenceRecord[] | EvidenceFileProblem {
  const malformed = (problem: string): EvidenceFileProblem => ({ refused: 'witness-file-malformed', problem });
  if (bytes.length < PREFIX_BYTES || !isEvidenceFile(bytes)) return malformed('not an evidence file');
  if (!equalBytes(bytes.subarray(16, PREFIX_BYTES), chainId))
    return { refused: 'chain-mismatch', problem: 'the file is of another chain than the genesis document' };

  const records: EvidenceRecord[] = [];
  for (let at = PREFIX_BYTES; at < bytes.length;) {
    const left = bytes.length - at - HEAD_BYTES;
    if (left < 0) return malformed(`it ends in the middle of record ${records.length + 1}`);

    const head = new LayoutReader(bytes.subarray(at, at + HEAD_BYTES));
    const number = head.u8();
    const length = head.u32();
    const sort = recordTypeOf(number);
    if (sort === undefined) return malformed(`record ${records.length + 1} has an unknown type`);
    if (length > left) return malformed(`it ends in the middle of record ${records.length + 1}`);
    // Millions of empty records would take far more memory than their file.
    if (length < SIGNATURE_BYTES) return malformed(`record ${records.length + 1} is too short to hold a signature`);

    at += HEAD_BYTES;
    records.push({ sort, bytes: bytes.subarray(at, at + length) });
    at += length;
  }
  return records.length === 0 ? malformed('nothing is in it') : records;
}

const recordTypeOf = (number: number): EvidenceRecord['sort'] | undefined =>
  (['evidence', 'frame', 'proof'] as const).find((sort) => RECORD_TYPES[sort] === number);

/** Returns the epoch of a piece or a statement. Null if the record has none or is malformed. */
export function epochOfRecord({ sort, bytes }: EvidenceRecord, { sha256 }: Crypto): Epoch | null {
  if (sort === 'proof') return null;
  if (sort === 'evidence') {
    const piece = decodeEvidence(bytes);
    return isRefusal(piece) ? null : piece.epoch;
  }

  const frame = decodeFrame(bytes);
  if (isRefusal(frame) || !isReplicaKind(frame.kind)) return null;
  const message = decodeReplicaPayload(frame.kind, frame.payload, { sha256, parameters: storedParameters });
  return !isRefusal(message) && 'epoch' in message ? message.epoch : null;
}

/**
 * [WIRE-37] Encodes the records together with the epoch proofs that they need, as far as those are known.
 * [WIRE-54] If the proofs would make the file too large for a reader, they are left out.
 */
export function encodeProvenEvidenceFile(
  { chainId }: Genesis,
  records: readonly EvidenceRecord[],
  { epochs, crypto }: { readonly epochs: EpochChain; readonly crypto: Crypto },
): Bytes {
  const others = records.filter(({ sort }) => sort !== 'proof');
  const last = Math.max(0, ...others.map((record) => epochOfRecord(record, crypto) ?? 0));
  const proofs = epochs.proofs.slice(0, last).map((proof): EvidenceRecord => ({ sort: 'proof', bytes: proof }));

  const all = [...proofs, ...others];
  const size = all.reduce((sum, { bytes }) => sum + HEAD_BYTES + bytes.length, PREFIX_BYTES);
  return encodeEvidenceFile(chainId, size > EVIDENCE_FILE_BYTES_MAX ? others : all);
}

/**
 * [EVD-4] Verifies every record. Returns the content, or the problem of the first invalid record.
 * @param epochs the known epochs; those that the file proves are added
 */
export function readEvidenceFile(
  bytes: Bytes,
  genesis: Genesis,
  crypto: Crypto,
  epochs: EpochChain = new EpochChain({ genesis, crypto }),
): EvidenceFile | EvidenceFileProblem {
  const records = decodeEvidenceFile(bytes, genesis.chainId);
  if ('refused' in records) return records;

  const pieces: EvidenceFile['pieces'][number][] = [];
  const statements: EvidenceFile['statements'][number][] = [];
  const proofs = new LeadingProofs(epochs);
  for (const [index, record] of records.entries()) {
    const refuse = ({ refused, field }: { readonly refused: string; readonly field: string }): EvidenceFileProblem => ({
      refused,
      problem: `record ${index + 1}${field === '' ? '' : `: ${field}`}`,
    });

    if (record.sort === 'proof') {
      if (index > proofs.count)
        return refuse({ refused: 'witness-file-malformed', field: 'an epoch proof after other records' });
      const problem = proofs.verifyNext(record.bytes);
      if (problem !== null) return refuse({ refused: problem.refused, field: problem.problem });
      continue;
    }

    if (record.sort === 'evidence') {
      const proven = verifyEvidence(record.bytes, { genesis, crypto, epochs });
      if ('refused' in proven) return refuse(proven);
      pieces.push({ bytes: record.bytes, proven });
      continue;
    }

    const frame = decodeFrame(record.bytes);
    if (isRefusal(frame)) return refuse(frame);
    const signed = verifyFrame(frame, verifyContextFor(record, epochs, crypto));
    if (isRefusal(signed)) return refuse(signed);
    statements.push({ frame: record.bytes, signed });
  }
  return { pieces, statements };
}

/**
 * Returns the context of the statement's epoch.
 * If that is unknown, returns the first epoch's, which refuses the statement.
 */
function verifyContextFor(record: EvidenceRecord, epochs: EpochChain, crypto: Crypto): VerifyContext {
  const epoch = epochOfRecord(record, crypto);
  const document = (epoch === null ? epochs.last : epochs.at(epoch)) ?? epochs.at(asEpoch(0))!; // always known
  return { ...signersOf(document, crypto), parameters: document.parameters, document };
}
