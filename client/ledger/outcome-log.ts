// The log of a ledger's outcomes, and the proof of a range of it (docs/reference/wire.md, "Formats of the Ledger class").
// An outcome says whether a transaction was applied or refused. Keeping each outcome in the state would make it grow
// for ever. So outcomes are the leaves of an append-only Merkle tree, and one entry of the state holds the tree's
// frontier: the few hashes that are needed to append. The application hash thus covers every outcome, and a snapshot
// carries the log on. A proof leads from the outcomes to the frontier, and from that entry to the application hash.
//
// That entry's key is a list, and a ledger's keys are strings, so no user can write it. Statements, snapshots, backups
// and patches thus need no second hash. A second root in each statement would have to be kept equal to the state
// through every crash and restore.

import { type Bytes, concat, fromHex, toHex } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { Frontier, type FrontierState, verifyRange } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import { LayoutReader, LayoutWriter } from '../../protocol/base/layout.ts';
import type { Trust } from '../../protocol/base/modes.ts';
import { textHash, verifyMapProof } from './merkle-map.ts';

export const LOG_KEY = ['outcomes'] as const;
/** A leaf of the log is this as JSON. An outcome with neither `transaction` nor `timer` is that of the block's hook. */
export interface LedgerOutcome {
  /** The block that has executed it, and that block's time in milliseconds since 1970. */
  readonly height: number;
  readonly time: number;
  /** SHA-256 of the transaction, in hex. */
  readonly transaction?: string | undefined;
  /** The transaction's signer, its id, and the last block time at which the ledger surely knows that id. */
  readonly signer?: string | undefined;
  readonly id?: string | undefined;
  readonly keptUntil?: number | undefined;
  /** A hash of the body, which all its encodings share. */
  readonly bodyHash?: string | undefined;
  readonly timer?: string | undefined;
  /** The code of the refusal. Absent if the transaction was applied. */
  readonly refused?: string | undefined;
  readonly value?: unknown;
  readonly events?: readonly unknown[] | undefined;
}

export interface ProvenOutcome extends LedgerOutcome {
  readonly status: 'applied' | 'refused';
  /** The position in the ledger's log of outcomes, from 0. */
  readonly number: number;
  readonly provedAt: ProvedAt;
}

/** The certified state that proves an event. It may be much later than the event, and differs between two proofs. */
export type ProvedAt = {
  readonly height: number;
  /** The time of the block at `height`, in ms since 1970. */
  readonly time: number;
  /** The epoch whose members have signed. */
  readonly epoch: number;
  readonly trust: Trust;
};

export interface RangeProof {
  /** The number of the first outcome. The log's first has the number 0. */
  readonly first: number;
  /** The hashes that lead from the outcomes to the log's root. */
  readonly range: readonly Bytes[];
  /** The state's text at `LOG_KEY`, or '' if the log is empty; and the proof of that entry. */
  readonly head: string;
  readonly mapProof: Bytes;
}

const HEAD_BYTES = 8 + 1 + 4;
const { sha256 } = native;

/** Returns the outcome with its status, its number in the log, and the facts of its proof. */
export function toProvenOutcome(outcome: LedgerOutcome, number: number, provedAt: ProvedAt): ProvenOutcome {
  return { status: outcome.refused === undefined ? 'applied' : 'refused', ...outcome, number, provedAt };
}

export const outcomeLeafHash = (line: string): Bytes => textHash(`\0${line}`);

export const encodeLogHead = ({ size, hashes }: FrontierState): string => JSON.stringify([size, ...hashes.map(toHex)]);

/** The text must come from `encodeLogHead`. */
export function parseLogHead(head: string | undefined): Frontier {
  const [size, ...hashes] = JSON.parse(head || '[0]');
  return Frontier.restore(sha256, { size, hashes: hashes.map(fromHex) })!;
}

export const encodeRangeProof = (proof: RangeProof): Bytes =>
  concat(encodeRangeStart(proof), new TextEncoder().encode(proof.head), proof.mapProof);

/** Returns the bytes of a proof that come before its head. */
export function encodeRangeStart({ first, range, head }: Omit<RangeProof, 'mapProof'>): Bytes {
  const lengths = new LayoutWriter(HEAD_BYTES).u64(first).u8(range.length).u32(head.length).done();
  return concat(lengths, ...range);
}

/** Checks nothing. A head that is no text becomes one that no state has. */
export function decodeRangeProof(proof: Bytes): RangeProof {
  const reader = new LayoutReader(proof);
  const first = reader.u64();
  const count = reader.u8();
  const headBytes = reader.u32();

  const range = Array.from({ length: count }, (_, i) => proof.subarray(HEAD_BYTES + 32 * i, HEAD_BYTES + 32 * i + 32));
  const rest = proof.subarray(HEAD_BYTES + 32 * count);
  return { first, range, head: decodeUtf8(rest.subarray(0, headBytes)) ?? '?', mapProof: rest.subarray(headBytes) };
}

/**
 * [OUT-2] Returns the outcomes and their position in the log.
 * Null unless the proof leads from them to this application hash.
 */
export function verifyOutcomes(hash: Bytes, lines: Bytes, proof: Bytes) {
  if (proof.length < HEAD_BYTES) return null;
  const { first, range, head, mapProof } = decodeRangeProof(proof);

  // The first proof leads from the head of the log to the application hash. An empty log has no head in the state.
  const storedHead = head === '' ? null : new TextEncoder().encode(head);
  if (!verifyMapProof(hash, LOG_KEY, storedHead, mapProof)) return null;

  // The second proof leads from the outcomes to that head. An empty page is true only beyond the end of the log.
  const log = parseLogHead(head);
  const texts = lines.length === 0 ? [] : (decodeUtf8(lines) ?? '').split('\n');
  const claim = { sha256, leaves: texts.map(outcomeLeafHash), start: first, size: log.size, proof: range };
  const isProved = texts.length === 0 ? first >= log.size : verifyRange({ ...claim, root: log.root() });
  if (!isProved) return null;

  return { first, size: log.size, outcomes: texts.map((text): LedgerOutcome => JSON.parse(text)) };
}
