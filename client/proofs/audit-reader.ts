// Reads a chain file for `synod audit forks` (cli/audit/forks.ts). A client asks whether a block can be trusted, but an
// audit asks who signed it. So an audit also accepts blocks that old keys certified after their epoch ended, and a
// second end of one epoch. Signatures and hash links are still verified.
//
// Never use `AuditChainReader` to decide whether a block is in the chain. `AuditBlockRuns` keeps the few headers and
// certificates that the audit needs later, so that a long file is not held in memory.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight, type Epoch } from '../../protocol/base/types.ts';
import { type BlockHeader, decodeHeader } from '../../protocol/chain/block.ts';
import type { Continuation } from '../../protocol/verify/audit.ts';
import { controlIn, signersOf } from '../../protocol/verify/epoch-chain.ts';
import {
  ChainVerifier,
  type EpochChain,
  type EpochDocument,
  type ProvenBlock,
  type TrustedHead,
  type VerifyRefusal,
} from '../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../protocol/wire/codec.ts';

/** Checks each block by the members of the epoch that it names, and does not ask whether that epoch has ended. */
export class AuditChainReader {
  readonly #epochs: EpochChain;
  #verifier: ChainVerifier;
  /** An audit requires no proof that a block is in the chain: it looks for blocks that are not. */
  readonly lacksInclusion = false;

  constructor(epochs: EpochChain, first: BlockHeader) {
    this.#epochs = epochs;
    const epochZero = epochs.documents[0]!; // always known
    const isWhole = first.height <= 1;
    const below = isWhole ? epochZero.start : { height: asHeight(first.height - 1), hash: first.parent };
    this.#verifier = createAuditVerifier(epochs.at(first.epoch) ?? epochZero, below);
  }

  get pending(): number {
    return this.#verifier.pending;
  }

  /** Verifies the file's next block. Returns the blocks that are proved now, or the refusal. */
  feed(block: StreamedBlock): readonly ProvenBlock[] | VerifyRefusal {
    this.#enterEpochOf(decodeHeader(block.headerBytes));
    const proven = this.#verifier.feed(block);
    if ('refused' in proven) return proven;

    const last = proven.at(-1);
    const control = controlTransactionOf(last);
    if (last === undefined || last.certificate === null || control === null) return proven;

    const { headerBytes, certificate } = last;
    const next = this.#epochs.addEnd({ headerBytes, certificate, control });
    // A second end of the same epoch does not invalidate the file. The audit looks for exactly that.
    return 'refused' in next && next.refused !== 'epoch-fork' ? next : proven;
  }

  #enterEpochOf(header: BlockHeader | undefined): void {
    const { head, pending } = this.#verifier;
    const next = header === undefined ? undefined : this.#epochs.at(header.epoch);
    if (next === undefined || head === null || pending > 0) return;
    if (next.start.height === head.height && equalBytes(next.start.hash, head.hash))
      this.#verifier = createAuditVerifier(next, head);
  }
}

const createAuditVerifier = (document: EpochDocument, trusted: TrustedHead): ChainVerifier =>
  new ChainVerifier({
    ...signersOf(document, native),
    parameters: document.parameters,
    trusted,
    pendingMax: LINKS_MAX,
    goesPastEnd: true,
  });

const controlTransactionOf = (block: ProvenBlock | undefined): Bytes | null =>
  block === undefined || block.bundles === null ? null : controlIn(block.bundles);

/** Headers that are kept of a run: enough to reach the first certificate above the end of an epoch (EVD-6). */
const RUN_MAX = LINKS_MAX + 1;

/** Blocks of one file, in ascending order. */
export interface BlockRun {
  readonly headers: Bytes[];
  readonly certificates: Certificate[];
}

/**
 * The blocks that an audit keeps: a file's first ones, and those after each possible end of an epoch.
 * The size does not grow with the file.
 */
export class AuditBlockRuns {
  readonly all: BlockRun[] = [{ headers: [], certificates: [] }];
  /** The blocks with a control transaction. */
  readonly ends: Continuation['end'][] = [];
  #endedEpoch: Epoch | null = null;
  /** True if the file continues an epoch above the block that ended it. */
  goesOn = false;
  /** The last block's epoch. */
  epoch: Epoch | null = null;

  add(block: ProvenBlock): void {
    const { header, headerBytes, certificate } = block;
    if (header.epoch === this.#endedEpoch) this.goesOn = true;
    this.epoch = header.epoch;

    const run = this.all.at(-1)!; // never empty
    if (run.headers.length < RUN_MAX) {
      run.headers.push(headerBytes);
      if (certificate !== null) run.certificates.push(certificate);
    }

    const control = controlTransactionOf(block);
    if (control === null) return;
    this.#endedEpoch = header.epoch;
    this.ends.push({ headerBytes, control });
    this.all.push({ headers: [], certificates: [] });
  }
}
