// Stores evidence against other replicas. A piece of evidence is a pair of conflicting
// statements that one key has signed. The core finds such pairs, but forgets them at a restart. Operators need them
// later, for `synod verify` and `synod audit forks`.
//
// The directory has one file for each piece. Each new-view that this replica entered also gets a file, which an audit
// needs if the chain forked across a view change.
//
// Invariants:
//   - Every piece is verified before it is stored, and again when it is loaded. So a bug or a damaged file accuses
//     nobody.
//   - A faulty member can make any amount of evidence, so the room for each member is bounded. The oldest pieces stay,
//     because later offences prove nothing more. Of the new-views, the newest stay.
//   - A file is written whole or not at all.
//   - No vote waits for these writes. A disk error is only logged here, because the log's own writes will stop the
//     replica.
//
// Example: node-2 signs prepares for two different blocks at one view and height. The core reports the pair, and the
// store saves it under the piece's hash. A third prepare for that view and height is only counted. After a restart,
// `synod why` still names node-2.

import { mkdir, readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import {
  decodeEvidenceFile,
  EVIDENCE_FILE_BYTES_MAX,
  encodeEvidenceFile,
  encodeProvenEvidenceFile,
  readEvidenceFile,
} from '../../client/proofs/evidence-file.ts';
import { describeOffence } from '../../client/proofs/offences.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Epoch, ReplicaId, View } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { Evidence } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { decodeHardState } from '../../protocol/pbft/hard-state.ts';
import { EpochChain } from '../../protocol/verify/epoch-chain.ts';
import { buildEvidence, type Conflict, encodeEvidence, verifyEvidence } from '../../protocol/verify/verify.ts';
import { encodeFrame } from '../../protocol/wire/codec.ts';
import { writeFileAtomically } from '../../storage/files.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import { REPORTED_EVIDENCE_BYTES_MAX } from '../inspect/reports/self-report.ts';
import type { Logger, Meter } from '../ports.ts';

/**
 * [ACC-2] The oldest pieces are kept, because later offences prove nothing more. Of the new-views, the newest are kept.
 */
export const EVIDENCE_LIMITS = {
  piecesPerMemberMax: 16,
  bytesPerMemberMax: 4 << 20,
  newViewsMax: 64,
  newViewBytesMax: 16 << 20,
} as const;

export interface StoredEvidence {
  /** Names the piece and its file: the first 16 bytes of its SHA-256, in hex. */
  readonly id: string;
  /** The culprit's number in the epoch of the conflict. */
  readonly culprit: ReplicaId;
  /** The culprit's name. In another epoch the number may belong to another member. */
  readonly name: string;
  /** The key that signed both statements. */
  readonly publicKey: Bytes;
  readonly conflict: Conflict;
  /** The size of the file. */
  readonly bytes: number;
  /** When the piece was stored, in milliseconds since 1970. */
  readonly keptAt: number;
}

export interface StoredNewView {
  readonly id: string;
  readonly epoch: Epoch;
  readonly view: View;
  readonly bytes: number;
}

/** The evidence that the HTTP API serves. */
export interface EvidenceSource {
  readonly pieces: readonly StoredEvidence[];
  readonly newViews: readonly StoredNewView[];
  /** Returns the evidence file with this id, or null. */
  read(id: string): Promise<Bytes | null>;
}

export interface EvidenceOptions {
  readonly directory: string;
  readonly genesis: Genesis;
  /** The current epoch. */
  readonly document: EpochDocument;
  /** Needed to verify evidence from earlier epochs. */
  readonly epochs?: EpochChain | undefined;
  readonly crypto: Crypto;
  readonly meter: Meter;
  readonly logger: Logger;
}

/** Only completely written files have this suffix. */
export const EVIDENCE_SUFFIX = '.witness';
/** View numbers restart in each epoch. */
const newViewId = (epoch: number, view: View): string => `new-view-${epoch === 0 ? '' : `${epoch}-`}${view}`;

export class EvidenceStore implements EvidenceSource {
  #options: EvidenceOptions;
  readonly #pieces = new Map<string, StoredEvidence>();
  /** The offences that are already proven. One piece is kept for each member, offence and position. */
  readonly #provenOffences = new Set<string>();
  /** By key in hex: the smallest piece against it, if that fits into a report. */
  readonly #smallest = new Map<string, Bytes>();
  /** By id. */
  readonly #newViews = new Map<string, StoredNewView>();
  #writes: Promise<void> = Promise.resolve();

  private constructor(options: EvidenceOptions) {
    this.#options = options;
  }

  /**
   * Loads the stored files. An invalid file is logged and left unchanged.
   * @throws a system error if the directory is not accessible
   */
  static async open(options: EvidenceOptions): Promise<EvidenceStore> {
    const book = new EvidenceStore(options);
    await mkdir(options.directory, { recursive: true, mode: 0o700 });
    await book.#loadFiles();
    return book;
  }

  /** Enters the next epoch. New evidence refers to its members. */
  enterEpoch(document: EpochDocument): void {
    this.#options = { ...this.#options, document };
  }

  get pieces(): readonly StoredEvidence[] {
    return [...this.#pieces.values()];
  }

  /** Returns the members against whose current key evidence is stored. */
  guiltyAmong(members: EpochDocument['members']): ReplicaId[] {
    const keys = new Set(this.pieces.map(({ publicKey }) => toHex(publicKey)));
    return keys.size === 0 ? [] : members.flatMap(({ id, publicKey }) => (keys.has(toHex(publicKey)) ? [id] : []));
  }

  /** [CON-10] Returns one piece against each guilty member, the smallest first, as far as they fit into a report. */
  piecesAgainst(members: EpochDocument['members']): Bytes[] {
    const pieces = members.flatMap(({ publicKey }) => this.#smallest.get(toHex(publicKey)) ?? []);
    let bytes = 0;
    return pieces
      .sort((a, b) => a.length - b.length)
      .filter(({ length }) => {
        bytes += length;
        return bytes <= REPORTED_EVIDENCE_BYTES_MAX;
      });
  }

  get newViews(): readonly StoredNewView[] {
    return [...this.#newViews.values()].sort((a, b) => a.epoch - b.epoch || a.view - b.view);
  }

  /**
   * [ACC-2] Stores a pair of conflicting statements.
   * If the offence is already proven or there is no room, only counts it.
   */
  storeEvidence({ culprit, first, second }: Evidence): void {
    const { genesis, document, epochs, crypto, meter, logger } = this.#options;
    const peer = document.members[culprit]?.name ?? String(culprit);
    meter.count('synod_evidence_total', { peer });

    const piece = encodeEvidence(buildEvidence(document, first, second));
    const proven = verifyEvidence(piece, { genesis, crypto, epochs });
    if ('refused' in proven) {
      // This is our own bug, but no reason to stop a working replica.
      logger.error({ peer, code: proven.refused, field: proven.field }, 'invalid evidence was reported');
      return;
    }

    const fields = { peer, ...proven.conflict };
    if (this.#provenOffences.has(offenceKey(culprit, proven.conflict)))
      return logger.debug(fields, 'the same evidence again');

    const content = encodeEvidenceFile(genesis.chainId, [{ sort: 'evidence', bytes: piece }]);
    const id = toHex(crypto.sha256(piece).subarray(0, 16));
    const { publicKey } = proven.culprit;
    const bytes = content.length;
    const stored = { id, culprit, name: peer, publicKey, conflict: proven.conflict, bytes, keptAt: Date.now() };

    // Pieces against a member's former keys, or large ones, must not keep out the piece that a report needs.
    const isNeeded = !this.#smallest.has(toHex(publicKey)) && piece.length <= REPORTED_EVIDENCE_BYTES_MAX;
    if (!isNeeded && !this.#hasRoom(stored))
      return logger.warn(fields, 'more evidence against this replica than is kept');

    logger.error({ ...fields, id }, `a replica ${describeOffence(proven.conflict)}`);
    this.#indexPiece(stored, piece);
    this.#queueWrite({ id, content, at: stored.keptAt, onFailure: () => this.#unindexPiece(stored) });
  }

  /** Stores each new-view with which this replica entered a view. Takes them from the log records. */
  storeNewViews(records: readonly LogRecord[]): void {
    const { genesis, document } = this.#options;
    for (const record of records) {
      const state = record.type === 'hard-state' ? decodeHardState(record.bytes) : undefined;
      if (state?.mode !== 'active' || state.newView === null) continue;

      const { epoch, view } = state;
      const id = newViewId(epoch, view);
      if (this.#newViews.has(id)) continue;

      const { sender, payload, signature } = state.newView;
      const frame = encodeFrame({ kind: 'new-view', payload, sender: document.members[sender]!.publicKey, signature });
      const content = encodeEvidenceFile(genesis.chainId, [{ sort: 'frame', bytes: frame }]);
      this.#newViews.set(id, { id, epoch, view, bytes: content.length });
      this.#queueWrite({ id, content, at: Date.now(), onFailure: () => this.#newViews.delete(id) });
      this.#dropOldNewViews();
    }
  }

  async read(id: string): Promise<Bytes | null> {
    const isKnown = this.#pieces.has(id) || this.newViews.some((kept) => kept.id === id);
    if (!isKnown) return null;

    await this.#writes;
    const file = await readStoredFile(this.#pathOf(id)).catch(() => null);
    return file === null || file.unreadableSectors > 0 ? null : this.#withEpochProofs(file.bytes);
  }

  /**
   * [WIRE-37] Adds the epoch proofs, for a reader that has only the genesis document.
   * On disk they are stored once, in the epochs file.
   */
  #withEpochProofs(bytes: Bytes): Bytes {
    const { genesis, epochs, crypto } = this.#options;
    const records = epochs === undefined ? [] : decodeEvidenceFile(bytes, genesis.chainId);
    if (epochs === undefined || 'refused' in records) return bytes;
    return encodeProvenEvidenceFile(genesis, records, { epochs, crypto });
  }

  /** Resolves when everything found until now is on disk. */
  async flush(): Promise<void> {
    await this.#writes;
  }

  // ---- bounds -----------------------------------------------------------------------------------------------------

  #hasRoom({ name, bytes }: StoredEvidence): boolean {
    const { piecesPerMemberMax, bytesPerMemberMax } = EVIDENCE_LIMITS;
    const theirs = this.pieces.filter((kept) => kept.name === name);
    return (
      theirs.length < piecesPerMemberMax &&
      theirs.reduce((sum, stored) => sum + stored.bytes, bytes) <= bytesPerMemberMax
    );
  }

  #indexPiece(stored: StoredEvidence, piece: Bytes): void {
    const key = toHex(stored.publicKey);
    // The piece is copied, because it may be a view into a large file.
    if (piece.length <= (this.#smallest.get(key)?.length ?? REPORTED_EVIDENCE_BYTES_MAX))
      this.#smallest.set(key, Uint8Array.from(piece));

    this.#pieces.set(stored.id, stored);
    this.#provenOffences.add(offenceKey(stored.culprit, stored.conflict));
    this.#updateGauge(stored.name);
  }

  #unindexPiece(stored: StoredEvidence): void {
    this.#pieces.delete(stored.id);
    this.#provenOffences.delete(offenceKey(stored.culprit, stored.conflict));
    this.#updateGauge(stored.name);
  }

  #updateGauge(peer: string): void {
    const count = this.pieces.filter(({ name }) => name === peer).length;
    this.#options.meter.gauge('synod_evidence_kept', count, { peer });
  }

  #dropOldNewViews(): void {
    const { newViewsMax, newViewBytesMax } = EVIDENCE_LIMITS;
    const stored = this.newViews;
    let bytes = stored.reduce((sum, each) => sum + each.bytes, 0);

    // The newest stays, however large.
    for (const [index, oldest] of stored.slice(0, -1).entries()) {
      if (stored.length - index <= newViewsMax && bytes <= newViewBytesMax) return;
      bytes -= oldest.bytes;
      this.#newViews.delete(oldest.id);
      this.#writes = this.#writes.then(() => rm(this.#pathOf(oldest.id), { force: true })).catch(() => undefined);
    }
  }

  // ---- files ------------------------------------------------------------------------------------------------------

  #pathOf(id: string): string {
    return join(this.#options.directory, `${id}${EVIDENCE_SUFFIX}`);
  }

  #queueWrite({ id, content, at, onFailure }: Write): void {
    this.#writes = this.#writes
      .then(() => writeFileAtomically(this.#pathOf(id), content, new Date(at)))
      .catch((error: unknown) => {
        onFailure();
        this.#options.logger.error({ id, error: String(error) }, 'evidence could not be written');
      });
  }

  async #loadFiles(): Promise<void> {
    const { directory, genesis, epochs, crypto, logger } = this.#options;
    for (const { id, bytes, at } of await readEvidenceFiles(directory)) {
      const evidence = readEvidenceFile(bytes, genesis, crypto, epochs);
      if ('refused' in evidence) {
        logger.warn({ id, code: evidence.refused, problem: evidence.problem }, 'this evidence file is invalid');
        continue;
      }

      for (const { proven, bytes: piece } of evidence.pieces) {
        const { culprit, conflict } = proven;
        const { id: number, name, publicKey } = culprit;
        this.#indexPiece({ id, culprit: number, name, publicKey, conflict, bytes: bytes.length, keptAt: at }, piece);
      }

      for (const { signed } of evidence.statements) {
        if (signed.message.kind !== 'new-view') continue;
        const { epoch, view } = signed.message;
        if (id === newViewId(epoch, view)) this.#newViews.set(id, { id, epoch, view, bytes: bytes.length });
      }
    }
  }
}

const offenceKey = (culprit: ReplicaId, { offence, epoch, view, height }: Conflict): string =>
  `${culprit} ${offence} ${epoch} ${view ?? '-'} ${height ?? '-'}`;

interface Write {
  readonly id: string;
  readonly content: Bytes;
  /** The modification time to give the file, in milliseconds since 1970. */
  readonly at: number;
  readonly onFailure: () => void;
}

interface StoredFile {
  readonly id: string;
  readonly bytes: Bytes;
  readonly at: number;
}

/** Returns the evidence files of a directory, oldest first. Skips temporary files that a crash has left. */
async function readEvidenceFiles(directory: string): Promise<readonly StoredFile[]> {
  const files: StoredFile[] = [];
  for (const name of await readdir(directory)) {
    if (!name.endsWith(EVIDENCE_SUFFIX)) continue;
    const path = join(directory, name);
    const { mtimeMs, size } = await stat(path);
    if (size > EVIDENCE_FILE_BYTES_MAX) continue;
    const { bytes } = await readStoredFile(path);
    files.push({ id: name.slice(0, -EVIDENCE_SUFFIX.length), bytes, at: Math.round(mtimeMs) });
  }
  return files.sort((a, b) => a.at - b.at || (a.id < b.id ? -1 : 1));
}

/** Returns all of a replica's evidence as one evidence file, or null if there is none. The replica may be running. */
export async function collectEvidenceFile(
  directory: string,
  genesis: Genesis,
  epochs: EpochChain = new EpochChain({ genesis, crypto: native }),
  onDamagedFile: (problem: string) => void = () => {},
): Promise<Bytes | null> {
  const files = await readEvidenceFiles(directory).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return []; // the replica has never started
    throw error;
  });

  const records = files.flatMap(({ bytes }) => {
    const decoded = decodeEvidenceFile(bytes, genesis.chainId);
    if (!('refused' in decoded)) return decoded;
    onDamagedFile(`${decoded.problem} [${decoded.refused}]`);
    return [];
  });
  return records.length === 0 ? null : encodeProvenEvidenceFile(genesis, records, { epochs, crypto: native });
}
