// Finds the height at which several chain files fork, for `synod audit forks` (audit.ts).
//
// The files may be large, and may cover different ranges. So each file gets a cursor, and the cursors advance together,
// lowest height first. The first height with two different hashes is the fork. Memory does not grow with the number of
// blocks: only the epoch proofs, and the blocks just above a fork or an epoch's end, are kept.
//
// After a fork, the branches may have different members. So each file is verified against its own epoch proofs, and
// files of two histories may both be valid.
//
// A fork can show in three ways:
//   1. Two certified blocks have the same height and different hashes (`compareChainFiles`). The block in an epoch
//      proof counts too.
//   2. Two valid epoch proofs end the same epoch differently (`findForkInEpochProofs`).
//   3. A certified block of an epoch lies above the certified end of that epoch (`findForkAboveEpochEnd`).
// The last two need no common height. If a file stops below the end of its epoch, it cannot be compared with that end,
// and `findGapsBelowEpochEnds` names the missing blocks.
//
// Example: one file has the blocks 1 to 100, and another 60 to 150. The first cursor reads alone up to block 59, then
// both read together. If their hashes differ at 80, both read on for a bounded number of blocks, to collect the
// certificates that cover block 80.

import { AuditBlockRuns, AuditChainReader } from '../../client/proofs/audit-reader.ts';
import { type Chunks, readChain } from '../../client/proofs/chain-file.ts';
import type { EvidenceFileProblem } from '../../client/proofs/evidence-file.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Branch, Continuation, Fork, Need } from '../../protocol/verify/audit.ts';
import { decodeEpochProof, EpochChain, type ProvenBlock } from '../../protocol/verify/verify.ts';

/** Blocks above a fork whose certificates are looked at. */
const ABOVE_FORK_MAX = 256;

export interface ComparedChains {
  /** The range read from each file: to its end, or to just above the fork. */
  readonly files: readonly { readonly file: string; readonly from: number; readonly to: number }[];
  readonly fork: Fork | null;
  /** Certificates close above the fork in files that begin higher up. */
  readonly certificates: readonly { readonly certificate: Certificate; readonly epochs: EpochChain }[];
  /** For each file the epochs that it proves and the blocks around their ends, as far as the file was read. */
  readonly epochs: readonly ChainSource[];
}

/** A file whose bytes can be read once. */
export interface OpenedFile {
  readonly file: string;
  readonly chunks: Chunks;
}

export interface Source {
  readonly file: string;
  readonly epochs: EpochChain;
}

export interface ChainSource extends Source {
  readonly runs: AuditBlockRuns;
  /** Heights of its first and its last block, as far as it was read. */
  readonly from: number;
  readonly to: number;
  /** The hashes of the block before its first one, and of its last one, in hex. */
  readonly parentHash: string;
  readonly lastHash: string;
}

const openTestimonyVerifier = (...of: ConstructorParameters<typeof AuditChainReader>) => new AuditChainReader(...of);

/** One chain file, block by block. */
class ChainCursor {
  readonly file: string;
  readonly #blocks: ReturnType<typeof readChain>;
  readonly epochs: EpochChain;
  current: ProvenBlock | null = null;
  problem: EvidenceFileProblem | null = null;
  from = 0;
  to = 0;
  parentHash = '';
  lastHash = '';
  readonly runs = new AuditBlockRuns();

  constructor({ file, chunks }: OpenedFile, genesis: Genesis) {
    this.file = file;
    this.epochs = new EpochChain({ genesis, crypto: native });
    this.#blocks = readChain(chunks, genesis, this.epochs, openTestimonyVerifier);
  }

  async advance(): Promise<void> {
    const { value, done } = await this.#blocks.next();
    this.current = null;
    if (done === true || value === undefined) return;
    if ('refused' in value) {
      // A file that continues after an epoch's end may lead to unknown members. The blocks proven so far are enough.
      if (!this.runs.goesOn) this.problem = value;
      return;
    }

    this.runs.add(value);
    this.current = value;
    this.to = value.header.height;
    this.lastHash = toHex(value.hash);
    if (this.from > 0) return;
    this.from = this.to;
    this.parentHash = toHex(value.header.parent);
  }

  get height(): number {
    return this.current?.header.height ?? Number.POSITIVE_INFINITY;
  }

  async close(): Promise<void> {
    await this.#blocks.return(undefined);
  }
}

/** If a chain is invalid, the returned problem names its file. `others` are further proofs of epochs. */
export async function compareChainFiles(
  files: readonly OpenedFile[],
  genesis: Genesis,
  others: readonly Source[],
): Promise<ComparedChains | (EvidenceFileProblem & { readonly file: string })> {
  const cursors = files.map((file) => new ChainCursor(file, genesis));
  try {
    for (const cursor of cursors) await cursor.advance();
    const ends = epochEndsByHeight([...cursors, ...others]);

    for (;;) {
      const bad = cursors.find(({ problem }) => problem !== null);
      if (bad?.problem != null) return { file: bad.file, ...bad.problem };

      const height = Math.min(...cursors.map((cursor) => cursor.height));
      const here = cursors.filter((cursor) => cursor.height === height);
      if (!Number.isFinite(height))
        return {
          files: cursors.map(heightRangeOf),
          fork: findForkInEpochProofs(cursors),
          certificates: [],
          epochs: cursors,
        };

      const hashes = new Set(here.map(({ current }) => toHex(current!.hash))); // it is at this height
      for (const end of ends.get(height) ?? []) hashes.add(toHex(end.hash));
      if (hashes.size > 1) return await collectForkBranches(height, cursors, ends.get(height) ?? []);

      for (const cursor of here) await cursor.advance();
    }
  } finally {
    for (const cursor of cursors) await cursor.close();
  }
}

/**
 * The last blocks of the epochs whose ends are known before any block is read, by height.
 * They are blocks of the chain like any other.
 */
function epochEndsByHeight(sources: readonly Source[]): ReadonlyMap<number, readonly Branch[]> {
  const ends = new Map<number, Branch[]>();
  for (const source of sources)
    for (let epoch = 0; epoch < source.epochs.proofs.length; epoch++) {
      const end = lastBlockOfEpoch(source, epoch);
      const height = end?.certificates[0]?.height;
      if (end !== null && height !== undefined) ends.set(height, [...(ends.get(height) ?? []), end]);
    }
  return ends;
}

async function collectForkBranches(
  height: number,
  cursors: readonly ChainCursor[],
  ends: readonly Branch[],
): ReturnType<typeof compareChainFiles> {
  const overlapsBelowFork = cursors.filter((cursor) => cursor.height === height && cursor.from < height).length > 1;
  const branches = new Map<
    string,
    { sources: string[]; hash: Bytes; certificates: Certificate[]; headers: Bytes[]; epochs: EpochChain }
  >();
  const others: ComparedChains['certificates'][number][] = [];

  for (const cursor of cursors) {
    const start = cursor.height === height ? cursor.current : null;
    const certificates: Certificate[] = [];
    const headers: Bytes[] = [];
    while (cursor.current !== null && cursor.height <= height + ABOVE_FORK_MAX) {
      headers.push(cursor.current.headerBytes);
      if (cursor.current.certificate !== null) certificates.push(cursor.current.certificate);
      await cursor.advance();
    }

    // The earlier blocks are still proven, but an invalid file is not used as evidence.
    if (cursor.problem !== null) return { file: cursor.file, ...cursor.problem };
    if (start === null) {
      others.push(...certificates.map((certificate) => ({ certificate, epochs: cursor.epochs })));
      continue;
    }

    const branch = branches.get(toHex(start.hash)) ?? {
      sources: [],
      hash: start.hash,
      certificates: [],
      headers: [],
      epochs: cursor.epochs,
    };
    branch.sources.push(cursor.file);
    for (const certificate of certificates)
      if (!branch.certificates.some((known) => hasSameVotes(known, certificate))) branch.certificates.push(certificate);
    // Files of one branch may diverge later. Keep the headers of the longest.
    if (headers.length > branch.headers.length) branch.headers = headers;
    branches.set(toHex(start.hash), branch);
  }

  for (const { hash, sources, headers, certificates, epochs } of ends)
    if (!branches.has(toHex(hash)) && epochs !== undefined)
      branches.set(toHex(hash), {
        sources: [...sources],
        hash,
        certificates: [...certificates],
        headers: [...headers],
        epochs,
      });

  const sorted = [...branches.values()].map(
    ({ sources, hash, certificates, headers, epochs }): Branch => ({
      sources,
      headers,
      hash: asHash(hash),
      certificates: certificates.sort((a, b) => a.height - b.height || a.view - b.view),
      epochs,
    }),
  );

  // If the files overlap only above the fork, their epoch proofs may locate it.
  const below = overlapsBelowFork ? null : findForkInEpochProofs(cursors);
  const fork = { height: asHeight(height), branches: alignToEarliestEpoch(sorted) };
  return {
    files: cursors.map(heightRangeOf),
    fork: below !== null && below.height < height ? below : fork,
    certificates: others,
    epochs: cursors,
  };
}

/** If a branch is already in a later epoch, represents it by its proof of the earlier epoch's end. */
function alignToEarliestEpoch(branches: readonly Branch[]): readonly Branch[] {
  const epoch = Math.min(...branches.map(({ certificates }) => certificates[0]?.epoch ?? 0)); // never empty
  return branches.map((branch) => {
    if (branch.certificates[0]?.epoch === epoch) return branch;
    const { sources, epochs } = branch;
    const end = epochs === undefined ? null : lastBlockOfEpoch({ file: sources[0] ?? '', epochs }, epoch);
    return end === null
      ? branch
      : { ...branch, headers: [], certificates: [...end.certificates, ...branch.certificates] };
  });
}

/** [EPO-11] Returns a fork if two valid proofs end one epoch differently, even if no two files share a height. */
export function findForkInEpochProofs(sources: readonly Source[]): Fork | null {
  const last = Math.max(0, ...sources.map(({ epochs }) => epochs.last.epoch));
  for (let epoch = 0; epoch < last; epoch++) {
    const ends = new Map<string, Branch>();
    for (const source of sources) {
      const end = lastBlockOfEpoch(source, epoch);
      if (end === null) continue;
      const known = ends.get(toHex(end.hash));
      ends.set(toHex(end.hash), known === undefined ? end : { ...known, sources: [...known.sources, source.file] });
    }
    if (ends.size < 2) continue;

    const branches = [...ends.values()];
    const heights = branches.map(({ certificates }) => certificates[0]!.height); // one of each
    const height = Math.min(...heights);
    return {
      height: asHeight(height),
      branches: branches.map((branch, i) => (heights[i] === height ? branch : { ...branch, headers: [] })),
    };
  }
  return null;
}

/**
 * Returns the fork made by a certified block above the certified end of its epoch. The files need not share a height.
 * The audit checks whether the block builds on that end.
 */
export function findForkAboveEpochEnd(sources: readonly Source[], files: readonly ChainSource[]): Fork | null {
  for (const end of [...epochEndsByHeight(sources).values()].flat())
    for (const { file, epochs, runs } of files)
      for (const { headers, certificates } of runs.all) {
        const { epoch, height: ended } = end.certificates[0]!; // one of each end
        const first = headers[0] === undefined ? undefined : decodeHeader(headers[0]);
        const isAboveEnd = first !== undefined && first.epoch === epoch && first.height > ended;
        if (!isAboveEnd || certificates.length === 0) continue;

        const hash = blockHash(native.sha256, headers[0]!);
        const beyond = { sources: [file], hash, certificates, headers, epochs };
        return { height: first.height, branches: [{ ...end, headers: [] }, beyond] };
      }
  return null;
}

/**
 * Returns the missing ranges between a file's last block and the end of its epoch.
 * Without them, the two cannot be compared.
 */
export function findGapsBelowEpochEnds(sources: readonly Source[], files: readonly ChainSource[]): MissingBlocks[] {
  // one of each end
  const ends = [...epochEndsByHeight(sources).values()].flat().map(({ certificates }) => certificates[0]!);
  return files.flatMap(({ file, runs, to: last }) => {
    const reached = highestReachableHeight(last, files);
    const end = ends.find(({ epoch, height }) => epoch === runs.epoch && height > reached);
    if (end === undefined) return [];
    return [{ file, what: 'blocks', epoch: end.epoch, from: asHeight(reached), to: end.height } as const];
  });
}

/** Returns the missing ranges between files that neither overlap nor continue each other, and so were not compared. */
export function findGapsBetweenFiles(files: readonly ChainSource[]): MissingBlocks[] {
  const sorted = files.toSorted((a, b) => a.from - b.from);
  return sorted.slice(1).flatMap(({ file, from, parentHash }, index) => {
    const below = sorted.slice(0, index + 1).reduce((a, b) => (b.to > a.to ? b : a));
    if (from <= below.to || parentHash === below.lastHash) return [];
    const epoch = below.runs.epoch!; // a valid file has a block
    return [{ file, what: 'blocks', epoch, from: asHeight(below.to), to: asHeight(from) } as const];
  });
}

/** Returns the highest block reachable from this height through overlapping or adjacent files. */
function highestReachableHeight(height: number, files: readonly ChainSource[]): number {
  const farther = files.find(({ from, to }) => from <= height + 1 && to > height);
  return farther === undefined ? height : highestReachableHeight(farther.to, files);
}

export type MissingBlocks = Extract<Need, { readonly what: 'blocks' }> & { readonly file: string };

/**
 * Yields the runs that build on a block with a control transaction but stay in its epoch.
 * The end may come from another file.
 */
export function* findRunsPastEpochEnds(sources: readonly Source[], files: readonly ChainSource[]) {
  const ends = new Map<string, Continuation['end'] & Pick<Source, 'epochs'>>();
  for (const { epochs } of sources)
    for (const bytes of epochs.proofs) {
      const proof = decodeEpochProof(native.sha256, bytes);
      if (!('refused' in proof)) ends.set(toHex(proof.certificate.hash), { ...proof, epochs });
    }
  for (const { epochs, runs } of files)
    for (const end of runs.ends) ends.set(toHex(native.sha256(end.headerBytes)), { ...end, epochs });

  for (const { runs } of files)
    for (const { headers } of runs.all) {
      const first = headers[0] === undefined ? undefined : decodeHeader(headers[0]);
      const end = first === undefined ? undefined : ends.get(toHex(first.parent));
      if (end === undefined || decodeHeader(end.headerBytes)?.epoch !== first?.epoch) continue;
      const { headerBytes, control, epochs } = end;
      yield { continuation: { end: { headerBytes, control }, headers }, epochs };
    }
}

/** Returns an epoch's last block, from the epoch proof. Null if the end is unknown. */
function lastBlockOfEpoch({ file, epochs }: Pick<Source, 'file' | 'epochs'>, epoch: number): Branch | null {
  const bytes = epochs.proofs[epoch];
  const proof = bytes === undefined ? null : decodeEpochProof(native.sha256, bytes);
  if (proof === null || 'refused' in proof) return null; // verified proofs always decode
  const { certificate, headerBytes } = proof;
  return { sources: [file], hash: certificate.hash, certificates: [certificate], headers: [headerBytes], epochs };
}

const heightRangeOf = ({ file, from, to }: ChainCursor) => ({ file, from, to });

/** True if both certificates hold the same votes. Signers differ between files, and each signer matters. */
function hasSameVotes(a: Certificate, b: Certificate): boolean {
  return (
    a.view === b.view &&
    a.height === b.height &&
    a.signatures.length === b.signatures.length &&
    a.signatures.every(({ replica, signature }, i) => {
      const other = b.signatures[i]!; // of the same length
      return replica === other.replica && equalBytes(signature, other.signature);
    })
  );
}
