// Chooses the base of a recovery: the block at which the operators end a stuck epoch (recover.ts). Also lists the
// certified blocks that would be lost. The functions are pure.
//
// The rule is that of a PBFT view change: take the latest certificate, by view and then by height. A block that may
// have been decided is never replaced in a later view, so the latest certificate's chain contains it. A certificate
// counts only if its signatures are valid. It can be the base only if some log also leads to its block.
//
// In crash-fault mode only decided blocks have certificates, all in view 0, so the base is the highest decided block.
// Values that are only accepted are dropped, because no survivor knows whether they were chosen.
//
// Example: the logs end at block 500, but a client's receipt proves block 503. The base is block 500, and block 503 is
// listed as lost. `recover draft` then refuses, unless it is forced.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import { type EpochChain, signersOf } from '../../protocol/verify/epoch-chain.ts';
import { decodeEpochProof } from '../../protocol/verify/epoch-proof.ts';
import { type EpochDocument, verifyCertificate } from '../../protocol/verify/verify.ts';
import type { CertificateWithHeader, Memory } from './memory-file.ts';

/** The certificates in one file. */
export interface FileCertificates {
  readonly file: string;
  /** The member that wrote this file and the epoch that it froze, if any. */
  readonly frozen: { readonly member: string; readonly epoch: number } | null;
  readonly found: readonly CertificateWithHeader[];
  /** Absent for a receipt or a chain file. */
  readonly memory?: Memory;
}

export interface RecoveryBase {
  readonly certificate: Certificate;
  readonly header: Uint8Array;
}

export interface RecoveryPlan {
  /** Null if no certificate of this epoch has an available block. */
  readonly base: RecoveryBase | null;
  /** Files with invalid certificates. */
  readonly refused: readonly { readonly file: string; readonly code: string }[];
  /** Members that remember what they have signed, and sign nothing more in this epoch. */
  readonly frozen: readonly string[];
  /** If this many members are frozen, one of them knows of each decision, and the others cannot form a quorum. */
  readonly frozenMin: number;
  /** Certified blocks above or beside the base that no available log leads to. */
  readonly lost: readonly { readonly file: string; readonly height: number; readonly hash: string }[];
}

/**
 * [REC-21] The base is the latest certificate, by view and then height, whose block is available.
 * [REC-31] If there is none, it is the block that began the epoch (`start`).
 */
export function planRecovery(
  epoch: EpochDocument,
  evidence: readonly FileCertificates[],
  crypto: Crypto = native,
  start: RecoveryBase | null = null,
): RecoveryPlan {
  const signers = signersOf(epoch, crypto);
  const refused: { file: string; code: string }[] = [];
  const valid = evidence.flatMap(({ file, found }) =>
    found.flatMap(({ certificate, header }) => {
      if (certificate.epoch !== epoch.epoch) return [];
      const problem = verifyCertificate(certificate, signers);
      if (problem !== null) refused.push({ file, code: problem.refused });
      const isHeader = header !== null && equalBytes(blockHash(native.sha256, header), certificate.hash);
      return problem === null ? [{ file, certificate, header: isHeader ? header : null }] : [];
    }),
  );

  valid.sort((a, b) => compareByViewAndHeight(b.certificate, a.certificate));
  const base = valid.find(({ header }) => header !== null);
  const fallback = evidence.some((file) => hasBlock(file, epoch.start.hash)) ? start : null;

  const { n, quorum } = quorumsOf(epoch);
  const isLost = ({ certificate }: { readonly certificate: Certificate }) =>
    base === undefined ||
    (compareByViewAndHeight(certificate, base.certificate) > 0 &&
      !equalBytes(certificate.hash, base.certificate.hash)) ||
    (certificate.phase === 'commit' && certificate.height > base.certificate.height);

  return {
    base: base?.header ? { certificate: base.certificate, header: base.header } : fallback,
    refused,
    frozen: [...new Set(evidence.flatMap(({ frozen }) => (frozen?.epoch === epoch.epoch ? frozen.member : [])))],
    // [REC-37] In crash-fault mode, a member that has accepted a value may never learn that the value was decided.
    frozenMin: isByzantine(epoch.protocol) ? n - quorum + 1 : n,
    lost: valid.filter(isLost).map(({ file, certificate: { height, hash } }) => ({ file, height, hash: toHex(hash) })),
  };
}

/** True if the log behind this file leads to the block. */
export const hasBlock = ({ found }: FileCertificates, hash: Uint8Array): boolean =>
  found.some(({ header }) => header !== null && equalBytes(blockHash(native.sha256, header), hash));

/** Returns the block that began this epoch, from the epoch's proof. Null for the first epoch. */
export function startBlockOfEpoch({ proofs }: EpochChain, epoch: number): RecoveryBase | null {
  const proof = decodeEpochProof(native.sha256, proofs[epoch - 1] ?? new Uint8Array(0));
  return 'refused' in proof ? null : { certificate: proof.certificate, header: proof.headerBytes };
}

/** Plans for the latest epoch that a log reaches. The changes that began later epochs are lost. */
export function planLatestRecovery(epochs: EpochChain, evidence: readonly FileCertificates[]) {
  const lost: RecoveryPlan['lost'][number][] = [];
  for (const epoch of epochs.documents.toReversed()) {
    const plan = planRecovery(epoch, evidence, native, startBlockOfEpoch(epochs, epoch.epoch));
    lost.push(...plan.lost);
    if (plan.base !== null) return { ...plan, base: plan.base, lost, epoch };

    const { height, hash } = epoch.start;
    if (height > 0) lost.push({ file: `the proof of epoch ${epoch.epoch}`, height, hash: toHex(hash) });
  }
  return { base: null, lost };
}

const compareByViewAndHeight = (a: Certificate, b: Certificate): number => a.view - b.view || a.height - b.height;
